//! `value-compression`. The large datasets of these tests fit into `maxmemory` only compressed.

use balas_tests::cluster::Cluster;
use balas_tests::dir::TempDir;
use balas_tests::operate::wait_for;
use balas_tests::output::{assert_output, text};
use balas_tests::resp::Client;
use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, wait_until};
use fastrand::Rng;
use std::ops::Range;
use std::process::Command;

pub(super) const ON: &str = "value-compression yes";
pub(super) const DEBUG: &str = "enable-debug-command yes";
const LIMIT_BYTES: i64 = 10 << 20;
const LIMITED: [&str; 6] = [
    ON,
    DEBUG,
    "maxmemory 10mb",
    "repl-backlog-size 64kb",
    "repl-diskless-sync-delay 0",
    "rdbcompression no",
];
/// They take 15 MB without compression.
const KEYS: u64 = 3600;

/// Returns 4 KB that only a dictionary can compress, and only one that was trained with records of the same `kind`.
pub(super) fn record(kind: u64, number: u64) -> String {
    let (mut names, mut values) = (Rng::with_seed(kind), Rng::with_seed(number ^ 1 << 40));
    let mut field =
        || format!("\"{}\":{},", String::from_iter((0..90).map(|_| names.alphanumeric())), values.u32(..));
    (0..38).map(|_| field()).collect()
}

/// All keys are in slot 0.
pub(super) fn key(number: u64) -> String {
    format!("{{06S}}:{number}")
}

#[track_caller]
pub(super) fn write(client: &mut Client, kind: u64, numbers: Range<u64>) {
    for some in Vec::from_iter(numbers).chunks(20) {
        client.send_all(&Vec::from_iter(some.iter().map(|&n| ["SET".to_owned(), key(n), record(kind, n)])));
        some.iter().for_each(|number| assert!(!client.receive().is_error(), "key {number} is refused"));
    }
}

/// Writes one kind of records to database 0, and then another to database 1. Returns the digest.
#[track_caller]
fn write_two_kinds(server: &Server) -> String {
    let mut client = server.client();
    write(&mut client, 1, 0..KEYS / 2);
    client.ok(&["SELECT", "1"]);
    write(&mut client, 2, 0..KEYS / 2);
    server.ask_line("DEBUG DIGEST")
}

#[track_caller]
fn assert_fits(server: &Server, digest: &str) {
    assert_eq!(server.ask_line("DEBUG DIGEST"), digest);
    assert!(server.info_number("used_memory") + server.info_number("compression_saved_bytes") > LIMIT_BYTES);
    let peak_bytes = server.info_number("used_memory_peak");
    assert!(peak_bytes < LIMIT_BYTES * 3 / 2, "{peak_bytes} bytes at the peak");
    server.ok(&["SET", &key(KEYS), "fits"]);
    assert_eq!(server.ask(&["DEL", &key(KEYS)]), "1");
    assert_eq!(server.info_number("evicted_keys"), 0);
}

pub(super) fn wait_until_compressed(server: &Server, strings: i64) {
    wait_until("the strings are compressed with one dictionary", SOON, || {
        ["compression_strings", "compression_dictionaries", "compression_converting"]
            .map(|name| server.info_number(name))
            == [strings, 1, 0]
    });
}

pub(super) fn balas(args: &[&str]) -> (Option<i32>, String) {
    text(Command::new(Kind::Balas.program()).args(args).output().unwrap())
}

#[test]
fn commands_cannot_tell() {
    const LINES: &str = "GET k; MGET k none; STRLEN k; GETRANGE k 5 -7; GETRANGE k 9 3; GETBIT k 77; BITCOUNT k 3 90; BITPOS k 0; \
        BITFIELD_RO k GET u16 50; TYPE k; OBJECT ENCODING k; DUMP k; DIGEST k; DEBUG DIGEST-VALUE k; LCS k short; INCR k; \
        INCRBYFLOAT k 1; LPUSH k x; SORT k; SINTER k; PFCOUNT k; SORT list BY nosort GET *; BITOP XOR other k short; BITOP ONE other short k k; BITOP DIFF1 other short k; \
        \
        APPEND k more; SETRANGE k 3 new; SETRANGE k 9000 far; SETBIT k 9 1; BITFIELD k INCRBY u8 8 1; GETEX k EXAT 9999999999; \
        GETDEL k; GETSET k new; SET k new GET; SET k new IFEQ VALUE; DELEX k IFEQ VALUE; COPY k other; RENAME k other; MOVE k 1; \
        DEBUG RELOAD";
    let servers = [&[ON, DEBUG][..], &[DEBUG]].map(|directives| Server::start(Kind::Balas, directives));
    let mut clients = servers.each_ref().map(Server::client);
    // In its entry, outside of it, and an argument that the connection shares.
    for value in ["abc".repeat(50), record(1, 1).repeat(2), record(1, 1).repeat(10)] {
        for line in LINES.split("; ") {
            let argv = Vec::from_iter(
                line.split_whitespace().map(|word| if word == "VALUE" { &value } else { word }),
            );
            for client in &mut clients {
                client.ok(&["FLUSHALL", "SYNC"]);
                client.ok(&["MSET", "k", &value, "short", "abc"]);
                client.call_line("RPUSH list k");
            }
            assert_eq!(servers[0].info_number("compression_strings"), 1);
            let [ours, plain] =
                clients.each_mut().map(|client| [client.call(&argv), client.call_line("DEBUG DIGEST")]);
            assert!(ours == plain, "{line} for {} bytes: {ours:?}", value.len());
        }
    }
    // A HyperLogLog is compressed when it is loaded.
    let [ours, plain] = clients.each_mut().map(|client| {
        let lines = [
            "PFADD h a b c",
            "PFDEBUG TODENSE h",
            "DEBUG RELOAD",
            "PFCOUNT h none",
            "PFADD h d",
            "PFCOUNT h",
        ];
        lines.map(|line| client.call_line(line))
    });
    assert!(ours == plain, "{ours:?}");
}

#[test]
fn stored_strings_follow_the_data_and_flushall_drops_the_dictionary() {
    let server = Server::start(Kind::Balas, &[DEBUG]);
    let mut client = server.client();
    write(&mut client, 1, 0..100);
    let (digest, plain_bytes) = (server.ask_line("DEBUG DIGEST"), server.ask(&["MEMORY", "USAGE", &key(0)]));
    client.ok(&["WATCH", &key(0)]);
    server.ok(&["CONFIG", "SET", "value-compression", "yes"]);
    wait_until_compressed(&server, 100);
    assert_eq!(server.ask_line("DEBUG DIGEST"), digest);
    assert!(server.call(&["MEMORY", "USAGE", &key(0)]).as_i64().unwrap() * 4 < plain_bytes.parse().unwrap());
    client.ok(&["MULTI"]);
    client.call(&["PING"]);
    assert_eq!(client.call(&["EXEC"]).texts(), ["PONG"]);

    write(&mut client, 2, 0..300);
    wait_until_compressed(&server, 300);
    assert!(server.info_number("compression_trainings") > 1);
    assert_eq!(server.ask(&["GET", &key(7)]), record(2, 7));

    server.ok(&["FLUSHALL", "SYNC"]);
    wait_for(&server, "compression_dictionaries", "0");
    assert_eq!(
        ["compression_strings", "compression_saved_bytes"].map(|name| server.info_number(name)),
        [0, 0]
    );
}

#[test]
fn a_dataset_fits_after_a_restart() {
    let mut server =
        Server::start(Kind::Balas, &[&LIMITED[..], &["appendonly yes", "appendfsync no"]].concat());
    let digest = write_two_kinds(&server);
    server.restart();
    assert_fits(&server, &digest);
    server.ok(&["SAVE"]);
    server.restart_with(&["appendonly no", "maxmemory-policy allkeys-lru"]);
    assert_fits(&server, &digest);

    server.ok(&["CONFIG", "SET", "value-compression", "no"]);
    assert_fits(&server, &digest);
    assert!(server.log().contains("WARNING: value-compression is off"));
}

#[test]
fn a_dataset_fits_after_a_full_sync_and_a_failover() {
    let master = Server::start(Kind::Balas, &LIMITED);
    let digest = write_two_kinds(&master);
    let replica = Server::start(Kind::Balas, &[&LIMITED[..], &["repl-diskless-load swapdb"]].concat());
    let plain = Server::start(Kind::Balas, &LIMITED[1..]);
    for server in [&replica, &plain] {
        server.replicate(master.port);
    }
    [&replica, &plain].iter().for_each(|server| server.wait_until_in_sync(&master));
    assert_eq!(plain.ask_line("DEBUG DIGEST"), digest);
    replica.ok(&["REPLICAOF", "NO", "ONE"]);
    assert_fits(&replica, &digest);
}

#[test]
fn slots_fit_only_into_a_node_that_compresses() {
    let cluster =
        Cluster::start(&[Kind::Balas; 2], &[&LIMITED[..], &["maxmemory-policy allkeys-lru"]].concat());
    cluster.form(2);
    let (source, target) = (&cluster.nodes[0], &cluster.nodes[1]);
    source.ok(&["CONFIG", "SET", "maxmemory-policy", "noeviction"]);
    write(&mut source.client(), 1, 0..KEYS);
    wait_until_compressed(source, KEYS as i64);
    let digest = source.ask_line("DEBUG DIGEST");
    for (compresses, state) in [("no", "failed"), ("yes", "success")] {
        target.ok(&["CONFIG", "SET", "value-compression", compresses]);
        crate::cluster::migration::start_moving(source, target);
        crate::cluster::migration::assert_ends(source, state);
    }
    assert_fits(target, &digest);
}

#[test]
fn a_backup_fits_only_into_a_node_that_compresses() {
    let (source, dir) = (Server::start(Kind::Balas, &[DEBUG, LIMITED[4], LIMITED[5]]), TempDir::new());
    let (digest, backup) = (write_two_kinds(&source), dir.file("backup"));
    assert_output(balas(&["backup", &source.address(), &backup]), 0, "Saved");
    let target = Server::start(Kind::Balas, &LIMITED[1..]);
    assert_output(balas(&["restore", &backup, &target.address()]), 1, "free (maxmemory)");
    target.ok(&["CONFIG", "SET", "value-compression", "yes"]);
    assert_output(balas(&["restore", &backup, &target.address()]), 0, "The restore is complete");
    assert_fits(&target, &digest);
}

#[test]
fn a_restore_that_does_not_fit_deletes_nothing() {
    let source = Server::start(Kind::Balas, &[LIMITED[5]]);
    let (mut client, mut rng) = (source.client(), Rng::with_seed(1));
    for number in 0..500 {
        // Only the beginning is compressible.
        let mut value = vec![b'a'; 40_000];
        rng.fill(&mut value[17_000..]);
        client.ok(&[&b"SET"[..], key(number).as_bytes(), &value]);
    }
    source.ok(&["SAVE"]);
    let target = Server::start(Kind::Balas, &LIMITED);
    target.ok(&["SET", "old", "value"]);
    let restore =
        || balas(&["restore", &source.dir.file("dump.rdb"), &target.address(), "--replace", "--yes"]);
    assert_output(restore(), 1, "free (maxmemory)");
    assert_eq!(target.ask_line("GET old"), "value");
    target.ok(&["CONFIG", "SET", "maxmemory", "15mb"]);
    assert_output(restore(), 0, "The restore is complete");
}

#[test]
fn balas_memory_evicts_nothing_for_long_strings() {
    for kind in balas_tests::server::both() {
        let server = Server::start(kind, &["maxmemory-policy allkeys-lru", "latency-tracking no"]);
        let mut client = server.client();
        (0..150).for_each(|number| client.ok(&["SET", &key(number), &"a".repeat(60_000)]));
        let limit_bytes = server.info_number("used_memory") + (512 << 10);
        server.ok(&["CONFIG", "SET", "maxmemory", &limit_bytes.to_string()]);
        assert_output(balas(&["memory", &server.address()]), 0, "Balas would save about");
        assert_eq!(server.info_number("evicted_keys"), 0);
    }
}

#[test]
fn the_check_names_a_replica_that_needs_the_plain_size() {
    let cluster = Cluster::start(&[Kind::Balas; 2], &[ON, LIMITED[4]]);
    cluster.form(1);
    let (master, replica) = (&cluster.nodes[0], &cluster.nodes[1]);
    let mut client = master.client();
    (0..200).for_each(|number| client.ok(&["SET", &key(number), &"a".repeat(60_000)]));
    let check = || balas(&["cluster", "check", &master.address()]).1;
    replica.ok(&["CONFIG", "SET", "maxmemory", "10mb"]);
    assert!(!check().contains("compress"), "{}", check());
    replica.wait_until_in_sync(master);
    let plan = balas(&["change", "set", "value-compression", "no", &master.address(), "--dry-run"]);
    assert_output(plan, 0, "more than maxmemory");
    replica.ok(&["CONFIG", "SET", "value-compression", "no"]);
    let report = check();
    assert!(
        report.contains(&format!("{} has value-compression off, so it needs", replica.address())),
        "{report}"
    );
}

#[test]
fn balas_memory_estimates_the_saving() {
    let metric = |source: &str, name: &str| {
        let (code, output) = balas(&["memory", source, "--json"]);
        assert_eq!(code, Some(0), "{output}");
        serde_json::from_str::<serde_json::Value>(&output).unwrap()["compression"][name].as_i64().unwrap()
    };
    for kind in balas_tests::server::both() {
        let server =
            Server::start(kind, &["maxmemory-policy allkeys-lfu", "lfu-log-factor 0", "lfu-decay-time 0"]);
        write(&mut server.client(), 1, 0..100);
        server.ok(&["SAVE"]);
        let (frequency, hits) =
            (server.ask(&["OBJECT", "FREQ", &key(0)]), server.info_number("keyspace_hits"));
        let estimates = [server.address(), server.dir.file("dump.rdb")]
            .map(|source| metric(&source, "possible_saving_bytes"));
        assert!(estimates.iter().all(|bytes| (70_000..170_000).contains(bytes)), "{estimates:?}");
        if kind == Kind::Balas {
            assert_eq!(server.info_number("keyspace_hits"), hits);
            assert_eq!(server.ask(&["OBJECT", "FREQ", &key(0)]), frequency);
            assert_output(
                balas(&["memory", &server.address()]),
                0,
                "With value-compression, Balas would save about",
            );
            server.ok(&["CONFIG", "SET", "value-compression", "yes"]);
            wait_until_compressed(&server, 100);
            let overhead_bytes = metric(&server.address(), "saved_bytes") - estimates[0];
            assert!(overhead_bytes.abs_diff(224 << 10) < 40_000, "{overhead_bytes}");
            assert_eq!(metric(&server.address(), "possible_saving_bytes"), 0);
        }
    }
}
