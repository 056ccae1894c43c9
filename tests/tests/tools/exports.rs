//! RDB files as managed services export them: padded, gzipped, or with Redis Enterprise's opcodes.

use super::manager::balas;
use balas_tests::dir::TempDir;
use balas_tests::missing;
use balas_tests::output::{assert_output, text};
use balas_tests::server::{Kind, Server};
use std::fs;
use std::process::Command;

/// The keys `a` and `b`, after the opcodes 121 and 107. The expiry time of `b` precedes its opcode. There is no checksum.
const EXPORT: &[u8] = b"REDIS0012\xfe\x00\x79\x05\x6b\x40\x43\x00\x01a\x011\
    \xfc\x00\x00\x00\x00\x00\x04\x00\x00\x6b\x32\x00\x01b\x012\xff\0\0\0\0\0\0\0\0";

fn gzipped(bytes: &[u8]) -> Vec<u8> {
    let dir = TempDir::new();
    fs::write(dir.join("plain"), bytes).unwrap();
    Command::new("gzip").args(["-c", &dir.file("plain")]).output().unwrap().stdout
}

fn padded(bytes: &[u8], len: usize) -> Vec<u8> {
    [bytes, &vec![0; len - bytes.len()]].concat()
}

#[test]
fn every_tool_reads_every_form_of_an_export() {
    let mut server = Server::new(Kind::Balas, &[]);
    fs::write(server.dir.join("dump.rdb"), padded(EXPORT, 512)).unwrap();
    server.restart();
    assert_eq!(server.ask_line("PEXPIRETIME b"), (4_u64 << 40).to_string());
    let (file, address) = (server.dir.file("export"), server.address());
    for bytes in [
        padded(EXPORT, 512),
        gzipped(&padded(EXPORT, 1 << 20)),
        padded(&gzipped(EXPORT), 512),
        [gzipped(&EXPORT[..20]), gzipped(&EXPORT[20..])].concat(),
    ] {
        fs::write(&file, bytes).unwrap();
        assert_output(balas(&format!("check-rdb {file}")), 0, "Redis 7.4: after Balas has saved it");
        assert_output(balas(&format!("memory {file}")), 0, "string");
        assert_output(balas(&format!("diff {file} {address}")), 0, "A and B are equal");
        server.ok(&["FLUSHALL"]);
        assert_output(balas(&format!("restore {file} {address}")), 0, "Restored 2 keys");
    }
    fs::write(&file, [&padded(EXPORT, 1 << 16), EXPORT].concat()).unwrap();
    assert_output(balas(&format!("restore {file} {address} --merge")), 1, "unexpected data follows");
}

#[test]
fn check_rdb_finds_damage_in_a_gzipped_file() {
    let (dir, intact) = (TempDir::new(), gzipped(EXPORT));
    let mut wrong_checksum = intact.clone();
    wrong_checksum[intact.len() - 8] ^= 1;
    for bytes in [&wrong_checksum[..], &intact[..intact.len() - 1], &intact[..20], &gzipped(b"no RDB file")] {
        fs::write(dir.join("export"), bytes).unwrap();
        assert_output(balas(&format!("check-rdb {}", dir.file("export"))), 1, "ERROR DETECTED");
    }
}

#[test]
fn unpacking_stops_before_the_temporary_directory_is_full() {
    let dir = TempDir::new();
    fs::write(dir.join("export"), gzipped(&padded(EXPORT, 4 << 20))).unwrap();
    let with_small_directory = |line: &str| {
        let script =
            format!("mkdir -p small; mount -t tmpfs -o size=2m none small; TMPDIR=$PWD/small {line}");
        let mut command = missing::tool("unshare");
        command.args(["--map-root-user", "--mount", "sh", "-ec", &script]).arg(Kind::Balas.program());
        text(command.current_dir(&dir).output().unwrap())
    };
    if with_small_directory("true").0 != Some(0) {
        return missing::leave_out_anywhere("a mount namespace");
    }
    assert_output(with_small_directory(r#""$0" memory export"#), 1, "would become full. Set TMPDIR");
    assert_output(with_small_directory(r#""$0" check-rdb export"#), 0, "2 keys read");
}
