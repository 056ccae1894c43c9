//! With `value-compression`, the same keys need the same memory wherever they are loaded, and the tools predict it.
//!
//! `BALAS_COMPRESSION_SEED` selects the random dataset, and `BALAS_COMPRESSION_MB` sets its uncompressed size.

use super::compression::{DEBUG, ON, balas, key, record, wait_until_compressed, write};
use balas_tests::operate::wait_for;
use balas_tests::output::assert_output;
use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, wait_until};
use fastrand::Rng;

const DEFAULT_MB: u64 = 64;
const SETTINGS: [&str; 5] =
    [ON, DEBUG, "repl-backlog-size 64kb", "repl-diskless-sync-delay 0", "rdbcompression no"];

fn start(more: &[&str]) -> Server {
    Server::start(Kind::Balas, &[&SETTINGS[..], more].concat())
}

fn restored(file: &str, directives: &[&str]) -> Server {
    let target = start(directives);
    assert_output(balas(&["restore", file, &target.address()]), 0, "The restore is complete");
    target
}

/// Writes values of 100 bytes to 64 KB: a few common layouts, some rare ones, and random bytes.
fn write_random_dataset(server: &Server, rng: &mut Rng, total_bytes: usize) {
    let words = Vec::from_iter(
        (0..500).map(|_| String::from_iter((0..rng.usize(4..24)).map(|_| rng.alphanumeric()))),
    );
    let layouts = Vec::from_iter(
        (0..8).map(|_| String::from_iter((0..16_384).map(|_| &*words[rng.usize(..words.len())]))),
    );
    let (incompressible_percent, field_distance) = (rng.u32(5..20), rng.usize(60..600));
    let (mut client, mut number, mut bytes) = (server.client(), 0, 0);
    while bytes < total_bytes {
        let commands = Vec::from_iter((0..20).map(|_| {
            let len = (100.0 * 655.36_f64.powf(rng.f64())) as usize;
            // Each layout is half as common as the previous one.
            let mut value = layouts[rng.u8(1..).leading_zeros() as usize].as_bytes()[..len].to_vec();
            if rng.u32(..100) < incompressible_percent {
                rng.fill(&mut value);
            }
            value.chunks_exact_mut(field_distance).for_each(|field| rng.fill(&mut field[..6]));
            (number, bytes) = (number + 1, bytes + len);
            let mut command = vec![b"SET".to_vec(), format!("key:{number}").into_bytes(), value];
            if rng.bool() {
                command.extend([b"EX".to_vec(), b"99999".to_vec()]);
            }
            command
        }));
        client.send_all(&commands);
        commands.iter().for_each(|_| assert!(!client.receive().is_error()));
    }
}

/// Returns the memory that counts for `maxmemory`, at one moment.
fn counted_bytes(server: &Server) -> i64 {
    let info = server.ask_line("INFO memory");
    let number = |name| info.lines().find_map(|line| line.strip_prefix(name)?.parse::<i64>().ok()).unwrap();
    number("used_memory:") - number("mem_not_counted_for_evict:")
}

#[track_caller]
fn assert_within(percent: i64, what: &str, bytes: i64, expected: i64) {
    println!("{what}: {bytes} bytes, {:.3} of {expected}", bytes as f64 / expected as f64);
    assert!((bytes - expected).abs() <= expected * percent / 100, "{what} differs by more than {percent}%");
}

#[test]
fn a_random_dataset_needs_the_predicted_memory_everywhere() {
    let variable = |name, default| std::env::var(name).map_or(default, |text| text.parse::<u64>().unwrap());
    let (seed, megabytes) =
        (variable("BALAS_COMPRESSION_SEED", 1), variable("BALAS_COMPRESSION_MB", DEFAULT_MB));
    println!("BALAS_COMPRESSION_SEED={seed} BALAS_COMPRESSION_MB={megabytes}");
    let timeout = SOON * (1 + megabytes / DEFAULT_MB) as u32;
    let wait_for_field =
        |server: &Server, name, value: &str| wait_until(name, timeout, || server.info(name) == value);
    let save = |server: &Server| {
        server.call(&["BGSAVE"]);
        wait_for_field(server, "rdb_bgsave_in_progress", "0");
    };
    let mut server = Server::start(Kind::Balas, &SETTINGS[1..]);
    write_random_dataset(&server, &mut Rng::with_seed(seed), (megabytes << 20) as usize);
    let (plain, file) = (counted_bytes(&server), server.dir.file("dump.rdb"));
    let predict = |source: &str| {
        let report: serde_json::Value =
            serde_json::from_str(&balas(&["memory", source, "--json"]).1).unwrap();
        plain - report["compression"]["possible_saving_bytes"].as_i64().unwrap()
    };
    let live_estimate = predict(&server.address());

    server.ok(&["CONFIG", "SET", "value-compression", "yes"]);
    wait_until("the conversion begins", timeout, || server.info_number("compression_strings") > 0);
    wait_for_field(&server, "compression_converting", "0");
    let original = counted_bytes(&server);
    assert!(original < plain * 2 / 3, "{original} of {plain} bytes");
    let reported = original + server.info_number("compression_saved_bytes");
    assert_within(2, "the reported plain size", reported, plain);
    assert!(reported >= plain - plain / 1000);
    save(&server);
    assert_within(15, "the estimate for the server", live_estimate, original);
    assert_within(15, "the estimate for the file", predict(&file), original);

    let limit = format!("maxmemory {}", original + original / 20);
    let replica = start(&[&limit]);
    replica.replicate(server.port);
    wait_for_field(&replica, "master_link_status", "up");
    assert_within(5, "after a full sync", counted_bytes(&replica), original);
    drop(replica);
    server.terminate();
    server.launch_with(&[ON, &limit]);
    wait_for_field(&server, "loading", "0");
    assert_within(5, "after a restart", counted_bytes(&server), original);
    // The target reviews the restored keys, and may find a better dictionary.
    let after_restore = counted_bytes(&restored(&file, &[&limit]));
    assert_within(if after_restore > original { 5 } else { 15 }, "after a restore", after_restore, original);
}

/// Returns a server whose dictionary cannot be trained again, because too few keys of each layout are left.
fn server_with_rare_layouts() -> Server {
    let server = Server::start(Kind::Balas, &SETTINGS[1..]);
    let mut client = server.client();
    (0..200).for_each(|number| client.ok(&["SET", &key(number), &record(number % 8, number)]));
    server.ok(&["CONFIG", "SET", "value-compression", "yes"]);
    wait_until_compressed(&server, 200);
    client.call(&Vec::from_iter(["DEL".to_owned()].into_iter().chain((32..200).map(key))));
    server
}

fn footprint(server: &Server) -> [String; 2] {
    [server.ask_line("DEBUG DIGEST"), server.info("compression_stored_bytes")]
}

#[test]
fn the_dictionary_travels_in_snapshots() {
    let mut server = server_with_rare_layouts();
    let (expected, file) = (footprint(&server), server.dir.file("dump.rdb"));
    for load in ["disabled", "swapdb"] {
        let replica = start(&[&format!("repl-diskless-load {load}")]);
        replica.replicate(server.port);
        replica.wait_until_in_sync(&server);
        assert_eq!(footprint(&replica), expected, "{load}");
    }
    server.ok(&["CONFIG", "SET", "key-load-delay", "5000"]);
    server.ok(&["DEBUG", "RELOAD"]);
    assert_eq!(footprint(&server), expected);
    assert_eq!(footprint(&restored(&file, &[])), expected);
    server.restart_with(&[ON, "rdbchecksum no"]);
    assert_eq!(footprint(&server), expected);

    server.ok(&["CONFIG", "SET", "value-compression", "no"]);
    server.ok(&["SAVE"]);
    let mut bytes = std::fs::read(&file).unwrap();
    assert!(!String::from_utf8_lossy(&bytes).contains("balas-dictionary"));

    // An AUX field with an unknown format follows the header.
    bytes.splice(9..9, *b"\xfa\x10balas-dictionary\x02\x09x");
    std::fs::write(&file, bytes).unwrap();
    server.restart_with(&[ON, "rdbchecksum no"]);
    assert_eq!(server.ask_line("DEBUG DIGEST"), expected[0]);
    assert!(server.log().contains("Skipping the compression dictionary"));
}

#[test]
fn the_dictionary_travels_in_an_aof_that_stock_servers_can_load() {
    let source = server_with_rare_layouts();
    source.ok(&["SAVE"]);
    let expected = footprint(&source);
    for preamble in [None, Some("yes"), Some("no")] {
        // The source's own AOF would have the deleted keys, from which a loader can train a better dictionary.
        let mut server = Server::start(Kind::Balas, &[&SETTINGS[1..], &["appendonly yes"]].concat());
        server.ok(&["CONFIG", "SET", "value-compression", "yes"]);
        let restore = balas(&["restore", &source.dir.file("dump.rdb"), &server.address()]);
        assert_output(restore, 0, "The restore is complete");
        if let Some(preamble) = preamble {
            server.ok(&["CONFIG", "SET", "aof-use-rdb-preamble", preamble]);
            server.call(&["BGREWRITEAOF"]);
            wait_for(&server, "aof_rewrite_in_progress", "0");
        }
        for kind in [Kind::Stock, Kind::Valkey9].into_iter().filter(|kind| kind.is_installed()) {
            server.restart_as(kind);
            assert_eq!(server.ask_line("DEBUG DIGEST"), expected[0]);
        }
        server.restart_as(Kind::Balas);
        server.restart_with(&[ON]);
        assert_eq!(footprint(&server), expected, "{preamble:?}");
    }
}

#[test]
fn replace_measures_with_the_dictionary_that_the_target_will_use() {
    // Half of the keys have one of ten layouts that a small sample misses.
    let source = Server::start(Kind::Balas, &SETTINGS[1..]);
    let mut client = source.client();
    write(&mut client, 0, 0..500);
    (10..20).for_each(|kind| write(&mut client, kind, kind * 50..(kind + 1) * 50));
    source.ok(&["SAVE"]);
    let file = source.dir.file("dump.rdb");

    let target = Server::start(Kind::Balas, &SETTINGS[1..]);
    write(&mut target.client(), 99, 0..64);
    target.ok(&["SET", "kept", &record(99, 0)]);
    let limit = (counted_bytes(&target) + 1_200_000).to_string();
    target.ok(&["CONFIG", "SET", "value-compression", "yes", "maxmemory", &limit]);
    wait_until_compressed(&target, 65);
    let replace =
        |more: &[&str]| balas(&[&["restore", &file, &target.address(), "--replace", "--yes"], more].concat());
    let matching = ["--match", "{06S}:*"];
    assert_output(replace(&matching), 1, "free (maxmemory)");
    target.ok(&["ACL", "SETUSER", "default", "-restore-state|dictionary"]);
    assert_output(replace(&[]), 1, "free (maxmemory)");
    assert_eq!(target.ask_line("DBSIZE"), "65");

    target.ok(&["ACL", "SETUSER", "default", "+@all"]);
    assert_output(replace(&[]), 0, "The restore is complete");
    // The target's dictionary now suits the backup.
    target.ok(&["CONFIG", "SET", "maxmemory", "5mb"]);
    target.ok(&["SET", "kept", "value"]);
    assert_output(replace(&matching), 0, "The restore is complete");

    target.ok(&["ACL", "SETUSER", "default", "resetkeys", "%W~*"]);
    assert!(target.call(&["RESTORE-STATE", "DICTIONARY"]).is_error());
}
