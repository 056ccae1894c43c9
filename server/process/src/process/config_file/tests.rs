//! Directives in files and on the command line.

use super::*;

fn loaded(text: &str) -> Result<ParsedConfig, String> {
    let mut loaded = ParsedConfig::default();
    loaded.read_text(text, "test.conf").map_err(|error| error.to_string())?;
    Ok(loaded)
}

#[test]
fn old_names_quotes_comments_and_several_saves() {
    let loaded =
        loaded("# comment\n\n slave-read-only no\nsave 900 1\nsave 300 10\nrequirepass \"a b\"\n").unwrap();
    assert!(!Settings::from_values(&loaded.values).replica_read_only);
    assert_eq!(loaded.values.text("save"), "900 1 300 10");
    assert_eq!(loaded.values.text("requirepass"), "a b");
}

#[test]
fn errors_contain_the_invalid_line() {
    let error = loaded("port 1\nnonsense 3\n").err().unwrap();
    assert!(error.contains("at line 2") && error.contains("'nonsense 3'"), "{error}");
    assert!(error.ends_with("Bad directive or wrong number of arguments"), "{error}");
}

#[test]
fn the_command_line_is_split_into_directives() {
    let words = |line: &[&str]| -> Vec<Vec<String>> {
        let args: Vec<String> = line.iter().map(|s| (*s).to_owned()).collect();
        directives(&args).into_iter().map(|directive| directive.words).collect()
    };
    assert_eq!(words(&["--port", "1", "--bind", "a", "b"]), [vec!["port", "1"], vec!["bind", "a", "b"]]);
    assert_eq!(
        words(&["--port 1", "--save", "--appendonly", "yes"]),
        [vec!["port", "1"], vec!["save", ""], vec!["appendonly", "yes"]]
    );
    assert_eq!(words(&["--requirepass", "--x"]), [vec!["requirepass", "--x"]]);
    assert_eq!(words(&["--port", "--loglevel", "verbose"]), [vec!["port", "--loglevel", "verbose"]]);
}

#[test]
fn passwords_on_the_command_line_are_found() {
    let line = "file --requirepass --x --port 1 --user a on >p --bind b";
    let mut args: Vec<String> = line.split(' ').map(str::to_owned).collect();
    args.extend(["--masterauth 'a b'", "--masterauth=y"].map(str::to_owned));
    assert_eq!(secret_args(&args), ["--x", "a", "on", ">p", "--masterauth 'a b'", "--masterauth=y"]);
}

#[test]
fn comments_and_order_stay_and_the_result_reads_back() {
    let old = "# my node\nport 7000\nsave 900 1\nsave 300 10\n\nslave-read-only yes\n";
    let mut loaded = ParsedConfig::default();
    loaded.read_text(old, "old").unwrap();
    for (name, value) in [("port", "7001"), ("requirepass", "a \"b\""), ("save", "1 2 3 4")] {
        loaded.values.set(config::row_of(name).unwrap(), &[value.to_owned()]).unwrap();
    }
    let new = config::rewritten(old, &loaded.values, &[]);
    assert!(new.starts_with("# my node\nport 7001\nsave 1 2\nsave 3 4\n\nreplica-read-only yes\n"), "{new}");
    let mut back = ParsedConfig::default();
    back.read_text(&new, "new").unwrap();
    for (row, param) in config::PARAMS.iter().enumerate() {
        assert_eq!(back.values.get(row), loaded.values.get(row), "{}", param.name);
    }
    assert_eq!(config::rewritten(&new, &back.values, &[]), new);
}

/// Returns a text that some parameter may accept.
fn random_value(random: &mut fastrand::Rng) -> String {
    const PIECES: [&[u8]; 28] = [
        b"0",
        b"1",
        b"1 1",
        b"60",
        b"-1",
        b"99999999999999999999",
        b"yes",
        b"no",
        b"gb",
        b"%",
        b"a",
        b"KEA",
        b"pubsub 1 ",
        b"now",
        b" ",
        b" ",
        b"\"",
        b"'",
        b"\\",
        b"#",
        b"\n",
        b"\r",
        b"\t",
        b"\0",
        b"\x0b",
        b"\xff",
        b"\xc2\xa0",
        b"\xe2\x80\xa8",
    ];
    text_of(
        &(0..random.usize(0..5))
            .flat_map(|_| PIECES[random.usize(..PIECES.len())])
            .copied()
            .collect::<Vec<u8>>(),
    )
}

/// Tries values for each parameter but `dir`, which must exist.
fn set_randomly(values: &mut ParamValues, random: &mut fastrand::Rng) {
    for row in (0..PARAMS.len()).filter(|&row| PARAMS[row].name != "dir") {
        match random.u8(..3) {
            0 => _ = (0..100).find(|_| values.set(row, &[random_value(random)]).is_ok()),
            1 => _ = values.set(row, &[PARAMS[row].default_value().to_text(&PARAMS[row])]),
            _ => {}
        }
    }
    // No server can listen on such an address.
    if values.text("bind").contains('#') {
        values.set(row_of("bind").unwrap(), &[]).unwrap();
    }
}

#[test]
fn any_accepted_values_are_the_same_after_a_rewrite() {
    let dir = balas_tests::dir::TempDir::new();
    let write = |name: &str, text: &str| std::fs::write(dir.join(name), bytes_of(text)).unwrap();
    for seed in 0..100 {
        let mut random = fastrand::Rng::with_seed(seed);
        let [first, included, last] = [(); 3].map(|()| {
            let mut values = ParamValues::default();
            set_randomly(&mut values, &mut random);
            config::rewritten("", &values, &[])
        });
        write("included.conf", &included);
        let mut text = format!("{first}include {}\n{last}", dir.file("included.conf"));
        let mut expected: Option<ParamValues> = None;
        for _ in 0..3 {
            write("redis.conf", &text);
            let mut loaded = ParsedConfig::default();
            loaded.read_file(&dir.join("redis.conf")).unwrap_or_else(|error| panic!("seed {seed}: {error}"));
            for (row, param) in PARAMS.iter().enumerate() {
                let read = loaded.values.get(row);
                assert_eq!(
                    read,
                    expected.as_ref().map_or(read, |values| values.get(row)),
                    "seed {seed}: {}",
                    param.name
                );
            }
            set_randomly(&mut loaded.values, &mut random);
            text = config::rewritten(&text, &loaded.values, &[]);
            expected = Some(loaded.values);
        }
    }
}
