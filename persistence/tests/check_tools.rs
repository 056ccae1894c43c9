//! Compares the output and exit codes of the check tools with those of Redis.

#[macro_use]
extern crate balas_tests;

use balas_persistence::check::{AofCheckAction, RdbCheckScope, check_aof, check_aof_command, check_rdb};
use balas_tests::dir::TempDir;
use balas_tests::missing::tool;
use balas_tests::process::Process;
use balas_tests::runner::main;
use std::fs;
use std::path::{Path, PathBuf};

/// Runs a check tool of Redis with `answer` as its input. Returns its output and exit code.
fn stock(name: &str, arguments: &[&str], answer: &str) -> (String, i32) {
    let output = Process::run(tool(name).args(arguments), answer);
    (String::from_utf8_lossy(&output.stdout).into_owned(), output.status.code().unwrap())
}

fn fixtures() -> Vec<PathBuf> {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures");
    let mut files: Vec<_> = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()).collect();
    files.retain(|path| path.extension().is_some_and(|extension| extension == "rdb"));
    files.sort();
    assert!(files.len() >= 7);
    files
}

/// Removes the parts of the output that differ intentionally: line numbers in the source code of Redis, and its log
/// line at the end.
fn without_source_lines(text: &str) -> String {
    let internal = |line: &str| match (line.find("] Internal error"), line.find("-> ")) {
        (Some(start), Some(what)) => format!("{} {}", &line[..start], &line[what..]),
        _ => line.to_owned(),
    };
    let lines = text.lines().filter(|line| !line.contains("# Terminating server"));
    // Redis 7.0 has no name for this type.
    lines.map(|line| internal(line).replace("stream-v2", "unknown") + "\n").collect()
}

#[test]
fn rdb_reports_are_those_of_redis() {
    let dir = TempDir::new();
    for path in fixtures() {
        let whole = fs::read(&path).unwrap();
        let mut variants = vec![whole.clone()];
        // The first variants are truncated files. In the others, one byte is changed.
        let step = 31.max(whole.len() / 40);
        variants.extend((0..whole.len()).step_by(step).map(|len| whole[..len].to_vec()));
        let cut = variants.len();
        for at in (9..whole.len()).step_by(2 * step) {
            let mut damaged = whole.clone();
            damaged[at] ^= 0x55;
            variants.push(damaged);
        }
        for (index, bytes) in variants.iter().enumerate() {
            let file = dir.join("x.rdb");
            fs::write(&file, bytes).unwrap();
            let mut ours = Vec::new();
            let code = check_rdb(&file, RdbCheckScope::Validity, 1_900_000_000_000, &mut ours).unwrap();
            let ours = without_source_lines(&String::from_utf8(ours).unwrap());
            let (theirs, their_code) = stock("redis-check-rdb", &[file.to_str().unwrap()], "");
            let story = format!("{} variant {index}", path.display());
            // For a truncated stream, Redis reports the part of the stream.
            if index < cut && !theirs.contains("-> Stream") {
                assert_eq!((&ours, code), (&without_source_lines(&theirs), their_code), "{story}");
            } else {
                // Damage inside a value can be detected at another offset, and Redis accepts some invalid scores.
                assert!(code >= their_code, "{story}\n{ours}\n{theirs}");
            }
        }
    }
}

const SET: &str = "*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1\r\nv\r\n";
const MULTI: &str = "*1\r\n$5\r\nMULTI\r\n";
const EXEC: &str = "*1\r\n$4\r\nEXEC\r\n";

fn aof_samples() -> Vec<String> {
    let whole = format!("#TS:1000\r\n{SET}{MULTI}{SET}{EXEC}#TS:2000\r\n{SET}");
    let mut samples: Vec<String> = (0..=whole.len()).step_by(5).map(|len| whole[..len].to_owned()).collect();
    for odd in [
        "garbage\r\n",
        "*0\r\n",
        "*-1\r\n",
        "*x\r\n",
        "*1\n",
        "*1\r\n:5\r\n",
        "*1\r\n$1\r\nkk\r\n",
        "*1\r\n$-1\r\n",
        "*1\r\n$99999999999999999999\r\n",
        EXEC,
        MULTI,
        "\r\n",
        "# a note\r\n",
        "#no end",
    ] {
        samples.push(odd.to_owned());
        samples.push(format!("{SET}{odd}{SET}"));
        samples.push(format!("{SET}{MULTI}{odd}"));
    }
    samples
}

/// Removes the byte that Redis prints from behind the end of a line in its buffer.
fn without_garbage(text: &str) -> String {
    const END: &str = "Expected \\r\\n, got: 00";
    let line = |line: &str| match line.find(END) {
        Some(at) => line[..at + END.len()].to_owned(),
        None => line.to_owned(),
    };
    text.lines().map(|text| line(text) + "\n").collect()
}

/// Removes the explanations that Balas words differently: the advice for an invalid file, and what follows the
/// offset of an impossible length.
fn without_explanations(text: &str) -> String {
    let line = |line: &str| match (line.split_once(" is not valid."), line.split_once(": ")) {
        (Some((file, _)), _) => format!("{file} is not valid."),
        (_, Some((offset, error))) if error.ends_with(" range") => format!("{offset}: range"),
        _ => line.to_owned(),
    };
    text.lines().map(|text| line(text) + "\n").collect()
}

#[test]
fn aof_reports_and_truncated_files_are_those_of_redis() {
    let dir = TempDir::new();
    let file = dir.join("x.aof");
    let name = file.to_str().unwrap();
    let modes: [(&[&str], AofCheckAction, &str); 5] = [
        (&[], AofCheckAction::Check, ""),
        (&["--fix"], AofCheckAction::Fix, "y\n"),
        (&["--fix"], AofCheckAction::Fix, "n\n"),
        (&["--truncate-to-timestamp", "1500"], AofCheckAction::TruncateToTimestamp(1500), ""),
        (&["--truncate-to-timestamp", "500"], AofCheckAction::TruncateToTimestamp(500), ""),
    ];
    for sample in aof_samples() {
        for (flags, mode, answer) in modes {
            fs::write(&file, &sample).unwrap();
            let mut ours = Vec::new();
            let code = check_aof(name, mode, 0, &mut answer.as_bytes(), &mut ours).unwrap();
            let our_file = fs::read(&file).unwrap();
            fs::write(&file, &sample).unwrap();
            let arguments: Vec<_> = flags.iter().copied().chain([name]).collect();
            let (theirs, their_code) = stock("redis-check-aof", &arguments, answer);
            let their_file = fs::read(&file).unwrap();
            let story = format!("{sample:?} {flags:?} {answer:?}");
            let ours = String::from_utf8(ours).unwrap();
            let [ours, theirs] = [ours, theirs].map(|text| without_explanations(&without_garbage(&text)));
            assert_eq!(ours, theirs, "{story}");
            assert_eq!((code, our_file), (their_code, their_file), "{story}");
        }
    }
}

#[test]
fn reports_of_multi_part_aofs_are_those_of_redis() {
    let dir = TempDir::new();
    let base =
        fs::read(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures/list-quicklist.rdb")).unwrap();
    let manifest = dir.join("a.manifest");
    let name = manifest.to_str().unwrap();
    let torn = &SET[..20];
    for (base, first, second) in [
        (&base[..], SET, SET),
        (SET.as_bytes(), "", SET),
        (&base[..], SET, torn),
        (&base[..], torn, SET),
        (&base[..100], SET, SET),
        (b"", "", ""),
    ] {
        for (flags, mode) in [(&[][..], AofCheckAction::Check), (&["--fix"][..], AofCheckAction::Fix)] {
            let write = || {
                fs::write(dir.join("b"), base).unwrap();
                fs::write(dir.join("i1"), first).unwrap();
                fs::write(dir.join("i2"), second).unwrap();
                fs::write(&manifest, "file b seq 1 type b\nfile i1 seq 1 type i\nfile i2 seq 2 type i\n")
                    .unwrap();
            };
            write();
            let mut ours = Vec::new();
            let code = check_aof(name, mode, 0, &mut &b"y\n"[..], &mut ours).unwrap();
            write();
            let arguments: Vec<_> = flags.iter().copied().chain([name]).collect();
            let (theirs, their_code) = stock("redis-check-aof", &arguments, "y\n");
            // Redis 7.0 prints the name of the base without its directory, and Redis 7.2 with it.
            let path = format!("RDB file {}", dir.join("b").display());
            assert_eq!(
                without_explanations(&String::from_utf8_lossy(&ours)).replace(&path, "RDB file b"),
                without_explanations(&theirs).replace(&path, "RDB file b")
            );
            assert_eq!(code, their_code);
        }
    }
}

#[test]
fn the_usage_text_is_that_of_redis() {
    let mut out = Vec::new();
    let code = check_aof_command("redis-check-aof", &[], 0, &mut &b""[..], &mut out).unwrap();
    let (theirs, their_code) = stock("redis-check-aof", &[], "");
    assert_eq!((String::from_utf8(out).unwrap(), code), (theirs, their_code));
}
