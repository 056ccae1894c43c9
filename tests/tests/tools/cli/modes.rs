//! The modes in which the CLI chooses the commands.

use super::*;
use balas_tests::dir::TempDir;
use balas_tests::server::Server;
use std::io::{BufRead, BufReader};
use std::net::TcpListener;

#[test]
fn pipe_counts_replies_and_errors_like_stock() {
    let server = Server::start(Kind::Balas, &[]);
    for input in
        ["", "ping", "set a b\r\nincr a\r\nkeys *\r\n", &"*2\r\n$4\r\nincr\r\n$1\r\nn\r\n".repeat(50_000)]
    {
        assert_like_stock(server.port, "--pipe", input);
    }
    assert_eq!(server.ask(&["GET", "n"]), "100000");
}

#[test]
fn pipe_gives_up_on_an_incomplete_command() {
    let server = Server::start(Kind::Balas, &[]);
    let (code, output, errors) = cli(server.port, "--pipe --pipe-timeout 0.1", "*1\r\n$1000\r\n");
    assert_eq!((code, errors.as_str()), (Some(1), "No replies for 0.1 seconds: exiting.\n"));
    assert!(output.ends_with("errors: 1, replies: 0\n"), "{output}");
}

#[test]
fn keys_are_listed_and_measured_like_stock() {
    let server = Server::start(Kind::Balas, &["maxmemory-policy allkeys-lfu", "lfu-decay-time 0"]);
    let keys = (1..200).map(|n| format!("setrange s{n} {n} x\nrpush l{} x\nhset h{} {n} x\n", n % 7, n % 5));
    cli(server.port, "--pipe", &keys.collect::<String>());
    for line in ["--scan", "--scan --pattern l* --no-raw"] {
        assert_like_stock(server.port, line, "");
    }
    // The order of the types depends on the version of redis-cli. Lines with `#` are its own introduction.
    let sorted = |kind, option| {
        let (code, output, errors) = finish(program(kind, server.port).arg(option), b"");
        let mut lines: Vec<String> =
            output.lines().filter(|line| !line.starts_with('#')).map(str::to_owned).collect();
        if option != "--hotkeys" {
            lines.sort();
        }
        (code, lines, errors)
    };
    for option in ["--bigkeys", "--memkeys", "--hotkeys"] {
        assert_eq!(sorted(Kind::Balas, option), sorted(Kind::Stock, option));
    }
}

#[test]
fn keystats_shows_the_largest_keys_and_the_lengths() {
    let server = Server::start(Kind::Balas, &[]);
    cli(
        server.port,
        "--pipe",
        "setrange big 99999 x\nsetrange mid 2399 x\nrpush list a b c\nrpush other a\n",
    );
    let (code, output, errors) = cli(server.port, "--keystats --top 2 --cursor 0", "");
    assert_eq!((code, errors.as_str()), (Some(0), ""));
    let top =
        output.split("--- Top 2 key sizes ---\n").nth(1).unwrap().lines().take_while(|line| !line.is_empty());
    assert_eq!(top.map(|line| &line[13..]).collect::<Vec<_>>(), ["string     \"big\"", "string     \"mid\""]);
    for expected in [
        "100.00% keys scanned\nKeys sampled: 4\n",
        "list       \"list\" has 3 items\n",
        "             5B  100.0000%           4\nTotal key length is 15B (3B avg)\n",
        "            4 items        2.00\n",
        "            100.00K      50.00K\n",
    ] {
        assert!(output.contains(expected), "{expected} is not in {output}");
    }
}

#[test]
fn a_connection_can_have_a_name() {
    let server = Server::start(Kind::Balas, &[]);
    assert_eq!(cli(server.port, "--name job client getname", ""), success("job\n"));
}

#[test]
fn a_snapshot_replaces_a_longer_file_and_can_be_loaded() {
    for diskless in ["repl-diskless-sync yes", "repl-diskless-sync no"] {
        let server = Server::start(Kind::Balas, &[diskless, "repl-diskless-sync-delay 0"]);
        server.ok(&["SET", "key", "value"]);
        let mut restored = Server::new(Kind::Balas, &[]);
        let path = restored.dir.file("dump.rdb");
        std::fs::write(&path, [0; 10_000]).unwrap();
        let (code, _, errors) = cli(server.port, &format!("--rdb {path}"), "");
        assert!(code == Some(0) && errors.contains("Transfer finished with success"), "{errors}");
        assert!(std::fs::metadata(&path).unwrap().len() < 1000);
        restored.restart();
        assert_eq!(restored.ask(&["GET", "key"]), "value");
    }
}

#[test]
fn latency_prints_one_result_to_a_pipe() {
    let server = Server::start(Kind::Balas, &[]);
    let (code, output, _) = cli(server.port, "--latency --csv -i 0.05", "");
    let metrics: Vec<f64> = output.trim_end().split(',').map(|metric| metric.parse().unwrap()).collect();
    let [min, max, average, samples] = metrics[..] else { panic!("{output}") };
    assert!(code == Some(0) && min <= average && average <= max && samples >= 1.0, "{output}");
}

#[test]
fn a_transfer_that_breaks_off_leaves_the_earlier_snapshot() {
    let (listener, dir) = (TcpListener::bind("127.0.0.1:0").unwrap(), TempDir::new());
    let (port, path) = (listener.local_addr().unwrap().port(), dir.file("backup.rdb"));
    std::fs::write(&path, "earlier").unwrap();
    let server = std::thread::spawn(move || {
        let (mut socket, _) = listener.accept().unwrap();
        socket.write_all(b"+OK\r\n+OK\r\n$100\r\nREDIS").unwrap();
        assert!(BufReader::new(&socket).lines().any(|line| line.unwrap() == "SYNC"));
    });
    assert_eq!(cli(port, &format!("--rdb {path}"), "").0, Some(1));
    server.join().unwrap();
    assert_eq!(std::fs::read(&path).unwrap(), b"earlier");
    assert_eq!(std::fs::read_dir(&dir).unwrap().count(), 1);
}
