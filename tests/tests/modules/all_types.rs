//! Takes an empty, a small and a large value of every type through everything that handles keys of any type.
//! `memory::churn` walks the types too.

use balas_tests::cluster::{Cluster, start_migration};
use balas_tests::dataset::dataset;
use balas_tests::dir::TempDir;
use balas_tests::operate::wait_for;
use balas_tests::output::{assert_output, text};
use balas_tests::resp::Client;
use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, wait_until};
use keyspace::Type;
use std::process::Command;

/// The commands for a type. In them, `@` is the key, `#` the number of an element, and `%` a size.
struct Sample {
    /// Creates an empty value. Empty if the type has none.
    create: &'static str,
    add: &'static str,
    read: &'static str,
}

fn sample(of: Type) -> Sample {
    let (create, add, read) = match of {
        Type::String => ("SET @ ", "APPEND @ text-#", "STRLEN @"),
        Type::List => ("", "RPUSH @ element-#", "LLEN @"),
        Type::Set => ("", "SADD @ member-#", "SCARD @"),
        Type::ZSet => ("", "ZADD @ # member-#", "ZCARD @"),
        Type::Hash => ("", "HSET @ a-compressible-field-# #", "HLEN @"),
        Type::Stream => ("XGROUP CREATE @ group 0 MKSTREAM", "XADD @ #-1 field compressible-#", "XLEN @"),
        Type::Bloom => ("BF.RESERVE @ 0.01 %", "BF.ADD @ item-#", "BF.EXISTS @ item-1"),
        Type::Json => ("JSON.SET @ $ []", "JSON.ARRAPPEND @ $ #", "JSON.ARRLEN @"),
        Type::Cuckoo => ("CF.RESERVE @ % EXPANSION 2", "CF.ADD @ item-#", "CF.COUNT @ item-1"),
        Type::CountMin => ("CMS.INITBYDIM @ % 2", "CMS.INCRBY @ item-# #", "CMS.QUERY @ item-1"),
        Type::TopK => ("TOPK.RESERVE @ 9 % 2 0.9", "TOPK.INCRBY @ item-# 3 other-# 1", "TOPK.LIST @"),
        Type::TDigest => ("TDIGEST.CREATE @ COMPRESSION 200", "TDIGEST.ADD @ #.5 -#", "TDIGEST.CDF @ 7"),
        Type::Array => ("", "ARMSET @ # element-# #000000 #", "ARCOUNT @"),
        Type::VectorSet => ("", "VADD @ VALUES 3 # 700 -1 member-# EF 8 SETATTR {\"n\":#}", "VCARD @"),
        Type::TimeSeries => ("TS.CREATE @ LABELS size %", "TS.ADD @ # #.25", "TS.RANGE @ 0 9"),
        Type::PathHash => ("", "PHMSET @ /# FIELDS 1 f value-# / FIELDS 1 # 1", "PHPREFIXES @ /12"),
    };
    Sample { create, add, read }
}

/// The name, the size and the number of elements of each value. The large sketches have several segments.
const SIZES: [(&str, usize, usize); 3] = [("empty", 8, 0), ("small", 8, 12), ("large", 1 << 20, 1500)];

/// All keys are in slot 0.
fn key(of: Type, size: &str) -> String {
    format!("{{06S}}{of:?}:{size}")
}

fn words(template: &str, key: &str, number: usize) -> Vec<String> {
    let line = template.replace('@', key).replace(['#', '%'], &number.to_string());
    line.split(' ').map(str::to_owned).collect()
}

fn send(client: &mut Client, commands: &[Vec<String>]) {
    for some in commands.chunks(200) {
        client.send_all(some);
        some.iter().for_each(|command| assert!(!client.receive().is_error(), "{command:?}"));
    }
}

/// Creates the values, and returns their types and keys.
fn fill(server: &Server) -> Vec<(Type, String)> {
    let (mut keys, mut commands) = (Vec::new(), Vec::new());
    for (&of, (name, size, elements)) in Type::ALL.iter().flat_map(|of| SIZES.map(|size| (of, size))) {
        let (Sample { create, add, .. }, key) = (sample(of), key(of, name));
        let before = commands.len();
        // A Count-Min sketch or Top-K list has two rows of larger cells.
        let size = if matches!(of, Type::CountMin | Type::TopK) { size / 6 } else { size };
        commands.extend((!create.is_empty()).then(|| words(create, &key, size)));
        commands.extend((1..=elements).map(|number| words(add, &key, number)));
        keys.extend((commands.len() > before).then_some((of, key)));
    }
    send(&mut server.client(), &commands);
    if server.info("compression_mode") == "all" {
        assert!(
            ["compression_hashes", "compression_stream_nodes"]
                .iter()
                .all(|name| server.info_number(name) > 0)
        );
    }
    keys
}

/// Adds an element to each value that is not empty, and reads it. `round` must grow from call to call.
fn change(server: &Server, round: usize) {
    let keys = Type::ALL.iter().flat_map(|&of| ["small", "large"].map(|size| (sample(of), key(of, size))));
    let commands =
        keys.flat_map(|(sample, key)| [sample.add, sample.read].map(|it| words(it, &key, 5000 + round)));
    send(&mut server.client(), &Vec::from_iter(commands));
}

/// Asserts that two datasets are equal, without printing their large values.
macro_rules! assert_same {
    ($server:expr, $expected:expr, $step:expr) => {{
        let (found, expected) = (dataset(&mut $server.client()), &$expected);
        let wrong = Vec::from_iter(expected.keys().filter(|key| found.get(*key) != expected.get(*key)));
        assert!(wrong.is_empty() && found.len() == expected.len(), "{}: {wrong:?}", $step);
    }};
}

fn tool(line: &str) -> (Option<i32>, String) {
    text(Command::new(Kind::Balas.program()).args(line.split(' ')).output().unwrap())
}

/// Declares a test without compression and one with it, for each of these functions.
macro_rules! in_both_modes {
    ($($test:ident,)*) => {
        mod plain {
            $(#[test] fn $test() { super::$test("value-compression no") })*
        }
        mod compressed {
            $(#[test] fn $test() { super::$test("value-compression all") })*
        }
    };
}

in_both_modes! {
    values_are_dumped_copied_and_defragmented,
    values_survive_a_kill_with_each_kind_of_file,
    values_reach_a_replica_by_full_and_partial_sync,
    restored_and_copied_values_reach_the_aof_and_replicas,
    values_move_with_their_slot_in_both_ways,
    values_are_protected_tracked_and_evicted,
    the_tools_handle_all_values,
}

fn values_are_dumped_copied_and_defragmented(mode: &str) {
    let (server, other) = (Server::start(Kind::Balas, &[mode]), Server::start(Kind::Balas, &[mode]));
    let keys = fill(&server);
    let expected = dataset(&mut server.client());
    for (of, key) in &keys {
        assert_eq!(server.ask(&["TYPE", key]), of.name());
        server.call(&words(sample(*of).read, key, 0));
        assert_eq!(server.ask(&["COPY", key, "copy", "REPLACE"]), "1");
        let payload = server.call(&["DUMP", "copy"]);
        other.ok(&[b"RESTORE", key.as_bytes(), b"0", payload.bytes().unwrap()]);
        server.call(&words(sample(*of).add, "copy", 9999));
    }
    server.call(&["DEL", "copy"]);
    assert_same!(server, expected, "after reads, and writes to copies");
    assert_same!(other, expected, "RESTORE");
    let defrag = "CONFIG SET activedefrag yes active-defrag-ignore-bytes 1 active-defrag-threshold-lower 0";
    assert_eq!(server.ask_line(defrag), "OK");
    wait_until("a pass has seen all keys", SOON, || {
        server.info_number("active_defrag_key_hits") + server.info_number("active_defrag_key_misses")
            >= keys.len() as i64
    });
    assert_same!(server, expected, "defragmentation");
}

fn values_survive_a_kill_with_each_kind_of_file(mode: &str) {
    for preamble in ["aof-use-rdb-preamble yes", "aof-use-rdb-preamble no"] {
        let mut server =
            Server::start(Kind::Balas, &[mode, "appendonly yes", "auto-aof-rewrite-percentage 0", preamble]);
        fill(&server);
        server.ok(&["CONFIG", "SET", "rdb-key-save-delay", "5000"]);
        server.call(&["BGREWRITEAOF"]);
        (0..20).for_each(|round| change(&server, round));
        wait_for(&server, "aof_rewrite_in_progress", "0");
        let expected = dataset(&mut server.client());
        server.kill();
        server.launch();
        server.wait_until_ready();
        assert_same!(server, expected, preamble);

        server.ok(&["CONFIG", "SET", "rdb-key-save-delay", "5000"]);
        server.call(&["BGSAVE"]);
        (20..40).for_each(|round| change(&server, round));
        wait_for(&server, "rdb_bgsave_in_progress", "0");
        server.kill();
        std::fs::remove_dir_all(server.dir.join("appendonlydir")).expect("the AOF");
        server.restart();
        assert_same!(server, expected, "a snapshot under writes");
    }
}

fn values_reach_a_replica_by_full_and_partial_sync(mode: &str) {
    let (master, replica) =
        (Server::start_for_replication(Kind::Balas, &[mode]), Server::start(Kind::Balas, &[mode]));
    fill(&master);
    replica.replicate(master.port);
    (0..20).for_each(|round| change(&master, round));
    replica.wait_until_linked();
    replica.wait_until_in_sync(&master);
    // Reads on only one side must not make the two differ.
    Type::ALL.iter().for_each(|&of| _ = replica.call(&words(sample(of).read, &key(of, "large"), 0)));
    master.ask_line("CLIENT KILL TYPE replica");
    (20..40).for_each(|round| change(&master, round));
    wait_for(&master, "sync_partial_ok", "1");
    replica.wait_until_in_sync(&master);
    assert_same!(replica, dataset(&mut master.client()), "the replica");
}

const LOGGING: &[&str] = &["appendonly yes", "auto-aof-rewrite-percentage 0", "repl-diskless-sync-delay 0"];

fn restored_and_copied_values_reach_the_aof_and_replicas(mode: &str) {
    let [source, replica] = [(); 2].map(|()| Server::start(Kind::Balas, &[mode]));
    let mut master = Server::start(Kind::Balas, &[LOGGING, &[mode]].concat());
    replica.replicate(master.port);
    replica.wait_until_linked();
    for (_, key) in fill(&source) {
        master.ok(&[b"RESTORE", key.as_bytes(), b"0", source.call(&["DUMP", &key]).bytes().unwrap()]);
        assert_eq!(master.ask(&["COPY", &key, &format!("{key}:copy")]), "1");
        master.ok(&["RENAME", &key, &format!("{key}:renamed")]);
    }
    replica.wait_until_in_sync(&master);
    let expected = dataset(&mut master.client());
    assert_same!(replica, expected, "the replica");
    // A replica that cannot apply a command repairs itself with a full sync.
    assert_eq!(replica.info_number("unexpected_error_replies"), 0);
    master.kill();
    master.restart();
    assert_same!(master, expected, "the AOF");
}

#[test]
fn migrated_values_reach_the_replicas_of_the_target() {
    let cluster = Cluster::start(&[Kind::Balas; 4], LOGGING);
    cluster.form(2);
    let (first, second, replica) = (&cluster.nodes[0], &cluster.nodes[1], &cluster.nodes[3]);
    let keys = fill(first);
    first.ok(&["CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", "0", "0", "NODE", &second.id()]);
    wait_until("the slot has moved", SOON, || {
        first.ask_line("DBSIZE") == "0" && second.ask(&["EXISTS", &keys[0].1]) == "1"
    });
    replica.wait_until_in_sync(second);
    assert_eq!(replica.ask_line("DEBUG DIGEST"), second.ask_line("DEBUG DIGEST"));
    assert_eq!(replica.info_number("unexpected_error_replies"), 0);
}

#[test]
fn a_stock_replica_has_each_value_or_the_client_gets_an_error() {
    for kind in [Kind::Stock, Kind::Redis8, Kind::Valkey9].into_iter().filter(|kind| kind.is_installed()) {
        let [master, replica] = [Kind::Balas, kind].map(|kind| Server::start_for_replication(kind, &[]));
        replica.replicate(master.port);
        replica.wait_until_in_sync(&master);
        let mut client = master.client();
        for &of in Type::ALL {
            let (Sample { create, add, .. }, key) = (sample(of), key(of, "small"));
            let first = words(if create.is_empty() { add } else { create }, &key, 8);
            client.ok(&["MULTI"]);
            client.call(&["SET", &format!("beside {key}"), "1"]);
            client.call(&first);
            let reply = format!("{:?}", client.call(&["EXEC"]));
            let is_missing =
                of.optional().is_some() && replica.ask(&["COMMAND", "INFO", &first[0]]).len() < 9;
            assert_eq!(reply.contains("runs a release without"), is_missing, "{kind:?}, {of:?}: {reply}");
        }
        assert_eq!(client.call_line("WAIT 1 0").as_i64(), Some(1));
        assert_eq!(replica.ask_line("DBSIZE"), master.ask_line("DBSIZE"), "{kind:?}");
    }
}

/// The limit on one argument or unfinished command in `values_above_the_size_of_a_command_move_in_parts`.
const COMMAND_BYTES: usize = 1 << 20;

/// Creates a value whose DUMP payload exceeds `COMMAND_BYTES`, if the type has elements that allow it quickly.
fn fill_beyond_a_command(client: &mut Client, of: Type, key: &str) -> bool {
    let rng = &mut fastrand::Rng::with_seed(1);
    let mut text = |len| String::from_iter((0..len).map(|_| rng.alphanumeric()));
    let Sample { create, add, .. } = sample(of);
    let many = |head: &str, part: &mut dyn FnMut(usize) -> String| {
        let command =
            |round: usize| (0..500).fold(head.to_owned(), |line, at| line + " " + &part(500 * round + at));
        Vec::from_iter((0..400).map(command))
    };
    let scattered = |number: usize| (number as u64).wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 11;
    let (create, lines) = match of {
        // A string is restored whole, and a t-digest is as small as its compression.
        Type::String | Type::TDigest => return false,
        Type::Bloom => ("BF.RESERVE @ 0.000000001 300000", many("BF.MADD @", &mut |at| at.to_string())),
        Type::Cuckoo => ("CF.RESERVE @ 16000000", many("CF.INSERT @ ITEMS", &mut |at| at.to_string())),
        Type::CountMin => (
            "CMS.INITBYDIM @ 300000 2",
            many("CMS.INCRBY @", &mut |at| format!("{at} {}", scattered(at) >> 26)),
        ),
        Type::TopK => ("TOPK.RESERVE @ 9 200000 2 0.9", many("TOPK.ADD @", &mut |at| at.to_string())),
        Type::TimeSeries => (create, many("TS.MADD", &mut |at| format!("@ {at} {}", scattered(at)))),
        Type::Json => {
            (create, Vec::from_iter((0..400).map(|_| format!("JSON.ARRAPPEND @ $ \"{}\"", text(5000)))))
        }
        Type::Stream => (create, Vec::from_iter((0..400).map(|_| format!("XADD @ * field {}", text(5000))))),
        _ => {
            let line = |at: usize| add.replace("-#", &text(5000)).replace('#', &at.to_string());
            (create, Vec::from_iter((1..400).map(line)))
        }
    };
    let lines =
        Some(create).filter(|line| !line.is_empty()).into_iter().chain(lines.iter().map(String::as_str));
    send(client, &Vec::from_iter(lines.map(|line| words(line, key, 8))));
    client.call(&["EXPIRE", key, "99999"]);
    true
}

#[test]
fn values_above_the_size_of_a_command_move_in_parts() {
    let cluster = Cluster::start(&[Kind::Balas; 4], LOGGING);
    cluster.form(2);
    let (first, second, replica) = (&cluster.nodes[0], &cluster.nodes[1], &cluster.nodes[3]);
    replica.wait_until_in_sync(second);
    let filled = |of: &&Type| fill_beyond_a_command(&mut first.client(), **of, &key(**of, "huge"));
    let (types, expected) = (Vec::from_iter(Type::ALL.iter().filter(filled)), dataset(&mut first.client()));
    first.ok(&["CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", "0", "0", "NODE", &second.id()]);
    wait_until("the slot has moved", SOON, || {
        first.ask_line("DBSIZE") == "0" && second.ask(&["EXISTS", &key(*types[0], "huge")]) == "1"
    });
    assert_same!(second, expected, "atomic migration");
    replica.wait_until_in_sync(second);
    assert_eq!(replica.ask_line("DEBUG DIGEST"), second.ask_line("DEBUG DIGEST"));
    assert_eq!(replica.info_number("unexpected_error_replies"), 0);
    assert!(!replica.ask_line("INFO commandstats").contains("cmdstat_restore:"));

    let limit = format!("proto-max-bulk-len {COMMAND_BYTES}");
    let (mut target, dir) = (Server::start(Kind::Balas, &[LOGGING, &[&limit]].concat()), TempDir::new());
    assert_output(tool(&format!("backup {} {}", first.address(), dir.file("backup"))), 0, "Saved");
    assert_output(tool(&format!("restore {} {}", dir.file("backup"), target.address())), 0, "is complete");
    target.kill();
    target.restart();
    target.ok(&["CONFIG", "SET", "proto-max-bulk-len", "512mb"]);
    assert_same!(target, expected, "a restore, and its AOF");
}

fn values_move_with_their_slot_in_both_ways(mode: &str) {
    let cluster = Cluster::start(&[Kind::Balas; 2], &[mode]);
    cluster.form(2);
    let (first, second) = (&cluster.nodes[0], &cluster.nodes[1]);
    let keys = fill(first);
    let expected = dataset(&mut first.client());
    first.ok(&["CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", "0", "0", "NODE", &second.id()]);
    wait_until("the slot has moved", SOON, || {
        first.ask_line("DBSIZE") == "0" && second.ask(&["EXISTS", &keys[0].1]) == "1"
    });
    assert_same!(second, expected, "atomic migration");
    start_migration(0, second, first);
    for (_, key) in &keys {
        second.ok(&["MIGRATE", "127.0.0.1", &first.port.to_string(), key, "0", "60000"]);
    }
    [first, second].iter().for_each(|node| node.ok(&["CLUSTER", "SETSLOT", "0", "NODE", &first.id()]));
    assert_same!(first, expected, "MIGRATE");
}

fn values_are_protected_tracked_and_evicted(mode: &str) {
    let server = Server::start(
        Kind::Balas,
        &[mode, "user reader on nopass %R~* +@all", "user writer on nopass %W~* +@all"],
    );
    fill(&server);
    let mut tracker = server.client();
    tracker.call_line("HELLO 3");
    tracker.ok(&["CLIENT", "TRACKING", "ON"]);
    for &of in Type::ALL {
        let (Sample { add, .. }, key) = (sample(of), key(of, "small"));
        let (add, dump) = (words(add, &key, 9999), words("DUMP @", &key, 0));
        for (user, command) in [("reader", &add), ("writer", &dump)] {
            let reply = server.ask(&[&words("ACL DRYRUN @", user, 0)[..], command].concat());
            assert!(reply.contains("no permissions"), "{command:?}: {reply}");
        }
        tracker.call(&words(sample(of).read, &key, 0));
        server.call(&add);
        assert_eq!(tracker.receive().items()[1].texts(), [key]);
    }
    drop(tracker);
    let full_bytes = server.info_number("used_memory");
    assert_eq!(server.ask_line("CONFIG SET maxmemory-policy allkeys-lru maxmemory 1"), "OK");
    wait_until("all is evicted", SOON, || {
        server.ask_line("DBSIZE") == "0" && server.info_number("used_memory") < full_bytes - (5 << 20)
    });
}

/// Returns commands that link the key `@` with others, and commands that then use it without naming it.
fn indirect_uses(of: Type) -> (&'static [&'static str], &'static [&'static str]) {
    if !of.can_link() {
        return (&[], &[]);
    }
    assert_eq!(of, Type::TimeSeries, "the type needs commands here");
    let links = &["TS.CREATE source", "TS.CREATERULE source @ AGGREGATION sum 10"];
    let uses = &[
        "TS.ADD source 10000 1",
        "TS.ADD source 10001 1",
        "TS.INCRBY source 1 TIMESTAMP 10001",
        "TS.MADD source 10002 1",
        "TS.ADD source 10010 1",
        "TS.ADD source 10003 1",
        "TS.DEL source 10003 10003",
        "TS.MGET FILTER size=8",
        "TS.MRANGE - + LATEST FILTER size=8",
        "TS.MREVRANGE - + FILTER size=8 GROUPBY size REDUCE max",
    ];
    (links, uses)
}

#[test]
fn every_use_of_a_key_counts_once_for_eviction() {
    // With these settings, the frequency is a plain counter. LRU has the same rules for what is a use.
    let counting = ["maxmemory-policy allkeys-lfu", "lfu-log-factor 0", "lfu-decay-time 0"];
    let server = Server::start(Kind::Balas, &[&counting[..], &["io-threads 1"]].concat());
    fill(&server);
    for &of in Type::ALL {
        let (Sample { add, read, .. }, (links, uses), key) =
            (sample(of), indirect_uses(of), key(of, "small"));
        let run = |line: &str| send(&mut server.client(), &[words(line, &key, 9999)]);
        let frequency = || server.ask(&["OBJECT", "FREQ", &key]).parse::<u32>().unwrap();
        links.iter().for_each(|line| run(line));
        for line in [add, read].iter().chain(uses) {
            let before = frequency();
            run(line);
            assert_eq!(frequency(), before + 1, "{line}");
        }
    }
}

fn the_tools_handle_all_values(mode: &str) {
    let ([server, target], dir) = ([(); 2].map(|()| Server::start(Kind::Balas, &[mode])), TempDir::new());
    let keys = fill(&server);
    let (address, expected) = (server.address(), dataset(&mut server.client()));
    for (name, option) in [("snapshot", ""), ("scan", " --scan")] {
        assert_output(tool(&format!("backup {address} {}{option}", dir.file(name))), 0, "Saved");
        assert_output(
            tool(&format!("restore {} {} --replace", dir.file(name), target.address())),
            0,
            "is complete",
        );
        assert_same!(target, expected, name);
    }
    let diff = || tool(&format!("diff {} {address}", dir.file("snapshot")));
    assert_output(diff(), 0, &format!("equal: {} keys", keys.len()));
    for source in [dir.file("snapshot"), address.clone()] {
        let (_, report) = tool(&format!("memory {source} --json"));
        Type::ALL
            .iter()
            .for_each(|of| assert!(report.contains(&format!("\"{}\"", of.name())), "{of:?}: {report}"));
    }
    change(&server, 0);
    let (code, report) = diff();
    assert_eq!(code, Some(1));
    assert!(report.contains(&format!("{} differ", 2 * Type::ALL.len())), "{report}");
}
