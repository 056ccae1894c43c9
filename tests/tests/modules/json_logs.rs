//! JSON writes in the AOF, the replication stream and slot migrations get the rules of the server that has run them.
//!
//! The tests need no module: they use recordings, or DEBUG REPLICATE, which lets a stock master send any command.

use super::recorded_valkey::{Documents, RecordedValkey, random};
use super::valkey_json::{AS_VALKEY, documents, normalized};
use balas_tests::cluster::Cluster;
use balas_tests::generate::json::JsonGenerator;
use balas_tests::resp::{Client, split_line};
use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, wait_until};
use persistence::aof::{AofReader, AofRecord};
use std::fs::{self, File};
use std::path::PathBuf;

/// Without syncs, no reply is ahead of the file.
pub(super) const AOF: &str = "appendonly yes\nappendfsync no";
/// Each of these has another result in Redis than in Valkey.
pub(super) const WRITES: [&str; 3] =
    [r#"JSON.SET k $ {"s":"x","a":[1,2]}"#, "JSON.CLEAR k $.s", "JSON.ARRTRIM k $.a -1 5"];
pub(super) const IN_VALKEY: &str = r#"{"s":"","a":[1,2]}"#;
pub(super) const IN_REDIS: &str = r#"{"s":"x","a":[2]}"#;
pub(super) const EMPTYING: [&str; 3] =
    [r#"JSON.SET cart $ {"apple":1}"#, "JSON.DEL cart $.apple", "JSON.SET cart $.pear 2"];

pub(super) fn increment(server: &Server) -> PathBuf {
    let files = fs::read_dir(server.dir.join("appendonlydir")).unwrap().map(|file| file.unwrap().path());
    files.filter(|path| path.to_string_lossy().ends_with(".incr.aof")).max().unwrap()
}

pub(super) fn run(server: &Server, lines: &[&str]) {
    let mut client = server.client();
    lines.iter().for_each(|line| assert!(!client.call_line(line).is_error(), "{line}"));
}

#[test]
fn a_document_that_is_not_utf8_is_named() {
    let mut server = Server::start(Kind::Balas, &["rdbcompression no", "rdbchecksum no"]);
    server.ok(&["JSON.SET", "latin", "$", r#""caf#""#]);
    server.ok(&["SAVE"]);
    server.kill();
    let path = server.dir.join("dump.rdb");
    let mut bytes = fs::read(&path).unwrap();
    let at = bytes.windows(4).position(|word| word == b"caf#").unwrap();
    bytes[at + 3] = 0xe9;
    fs::write(path, bytes).unwrap();
    server.launch();
    assert_eq!(server.wait_for_exit(), Some(1));
    assert!(server.log().contains("'latin'") && server.log().contains("not UTF-8"));
}

fn replicate(master: &Server, lines: &[&str]) {
    lines.iter().for_each(|line| assert_eq!(master.ask_line(&format!("DEBUG REPLICATE {line}")), "OK"));
}

/// Returns a connection that is a replica with this introduction, at the end of the stream of `master`.
fn follow(master: &Server, introduction: &str) -> Client {
    let mut client = master.client();
    client.call_line(&format!("REPLCONF listening-port {} capa psync2 {introduction}", master.port));
    let offset = master.info_number("master_repl_offset") + 1;
    assert!(client.psync(&master.info("master_replid"), &offset.to_string()).contains("CONTINUE"));
    client
}

/// Returns the names of the JSON commands that a replica receives until it is disconnected.
fn json_names(mut replica: Client) -> Vec<String> {
    let names = std::iter::from_fn(|| Some(replica.try_receive().ok()?.texts().first()?.to_uppercase()));
    names.filter(|name| name.starts_with("JSON.")).collect()
}

#[test]
fn the_stream_of_valkey_keeps_its_rules_in_the_aof_and_for_further_replicas() {
    let master = Server::start_for_replication(Kind::Valkey9, &["repl-ping-replica-period 3600"]);
    let [mut replica, next, late] = [(); 3].map(|()| Server::start_for_replication(Kind::Balas, &[AOF]));
    replica.replicate(master.port);
    replica.wait_until_linked();
    for server in [&next, &late] {
        server.replicate(replica.port);
        server.wait_until_linked();
    }
    late.replicate(1);
    let redis = follow(&replica, "capa rdb-channel-repl");
    replicate(&master, &[&WRITES[..], &["MULTI", "SET plain 1"], &EMPTYING, &["EXEC"]].concat());
    wait_until("the writes have arrived", SOON, || next.ask_line("EXISTS cart") == "1");
    // A Redis replica gets only what means the same for it.
    let names = json_names(redis);
    assert!(names.is_empty() || names == ["JSON.SET"], "{names:?}");

    run(&replica, &["REPLICAOF NO ONE"]);
    run(&replica, &WRITES.map(|line| line.replace(" k ", " own ")).each_ref().map(String::as_str));
    late.replicate(replica.port);
    [&next, &late].iter().for_each(|server| server.wait_until_in_sync(&replica));
    assert_eq!(replica.syncs().0, 2);
    replica.restart();
    for server in [&replica, &next, &late] {
        let found = ["k", "cart", "own"].map(|key| server.ask(&["JSON.GET", key]));
        assert_eq!(found, [IN_VALKEY, r#"{"pear":2}"#, IN_REDIS]);
    }
}

#[test]
fn a_replica_of_redis_has_its_rules_under_any_identity() {
    for (kind, full_syncs) in [(Kind::Redis8, 1), (Kind::Redis74, 2)] {
        let master = Server::start_for_replication(kind, &[]);
        let replica = Server::start_for_replication(Kind::Balas, &[AS_VALKEY]);
        replica.replicate(master.port);
        replica.wait_until_in_sync(&master);
        replicate(&master, &[&WRITES[..], &EMPTYING[..1]].concat());
        wait_until("the writes have arrived", SOON, || replica.ask_line("EXISTS cart") == "1");
        assert_eq!(replica.ask_line("JSON.GET k"), IN_REDIS);
        // An earlier Redis may keep the key, so the replica asks for its data.
        replicate(&master, &EMPTYING[1..2]);
        wait_until("the key is gone", SOON, || replica.ask_line("EXISTS cart") == "0");
        assert_eq!(master.syncs().0, full_syncs);
    }
}

#[test]
fn random_writes_under_both_identities_reach_replicas_and_the_aof() {
    let mut master = Server::start_for_replication(Kind::Balas, &[AOF, AS_VALKEY]);
    let replica = Server::start_for_replication(Kind::Balas, &[]);
    replica.replicate(master.port);
    replica.wait_until_linked();
    let (mut valkey, mut stream) = (RecordedValkey::open("replica"), follow(&master, "version 9.1.0"));
    let (mut client, mut reader, (mut generator, count)) =
        (master.client(), replica.client(), valkey.random());
    for round in 0..count / 10 {
        client.ok(&[
            "CONFIG",
            "SET",
            "server-identity",
            if round.is_multiple_of(3) { "redis" } else { "valkey" },
        ]);
        let commands = Vec::from_iter((0..10).map(|_| generator.write()));
        for command in &commands {
            let script = ["EVAL", "return redis.pcall(unpack(ARGV))", "0"].map(str::to_owned);
            client.call(&[if round.is_multiple_of(5) { &script[..] } else { &[] }, command].concat());
        }
        client.ok(&["SET", "round", "ended"]);
        client.call(&["WAIT", "1", "0"]);
        loop {
            let command = stream.receive().texts();
            match &*command[0].to_uppercase() {
                "SET" => break,
                "PING" | "REPLCONF" | "SELECT" | "MULTI" | "EXEC" => {}
                _ => assert!(!valkey.call(&command).starts_with('-'), "{command:?}"),
            }
        }
        stream.send(&["REPLCONF", "ACK", "0"]);
        let expected = documents(&mut client);
        assert_eq!(documents(&mut reader), expected, "{commands:?}");
        assert_eq!(unordered(normalized(&valkey.documents)), unordered(expected), "{commands:?}");
    }
    assert_eq!(master.syncs(), (1, 1));
    let expected = documents(&mut client);
    master.kill();
    master.restart();
    assert_eq!(documents(&mut master.client()), expected);
}

/// Sorts the characters of each document, which hides the order of its members.
fn unordered(documents: Documents) -> [Vec<char>; 3] {
    documents.map(|text| {
        let mut characters = Vec::from_iter(text.chars());
        characters.sort_unstable();
        characters
    })
}

/// Redis and earlier releases ignore the marks, as the commands of a client do.
#[test]
fn the_log_of_the_identity_valkey_means_the_same_with_the_rules_of_redis() {
    let (writer, reader) = (Server::start(Kind::Balas, &[AOF, AS_VALKEY]), Server::start(Kind::Balas, &[]));
    let (mut to_writer, mut to_reader) = (writer.client(), reader.client());
    let (mut log, (mut generator, count)) = (File::open(increment(&writer)).unwrap(), random());
    for _ in 0..count {
        let (before, command) = (documents(&mut to_writer), generator.write());
        to_writer.call(&command);
        let mut records = AofReader::new(&mut log, 0);
        while let Some(AofRecord::Command(logged)) = records.next().unwrap() {
            assert!(!to_reader.call(&Vec::from_iter(logged.iter())).is_error(), "{command:?} for {before:?}");
        }
        assert_eq!(documents(&mut to_reader), documents(&mut to_writer), "{command:?} for {before:?}");
    }
}

#[test]
fn a_large_object_keeps_its_order_without_being_logged() {
    let mut server = Server::start(Kind::Balas, &[AOF, AS_VALKEY]);
    let object = |members: &mut dyn Iterator<Item = usize>| {
        format!("{{{}}}", Vec::from_iter(members.map(|at| format!(r#""m{at}":{at}"#))).join(","))
    };
    server.ok(&["JSON.SET", "k", "$", &object(&mut (0..1000))]);
    let size = fs::metadata(increment(&server)).unwrap().len();
    run(&server, &["JSON.DEL k $.m5", "JSON.DEL k $['m0','m700']", "JSON.NUMINCRBY k .m999 0"]);
    assert!(fs::metadata(increment(&server)).unwrap().len() < size + 500);
    let many = Vec::from_iter((100..200).map(|at| format!("'m{at}'"))).join(",");
    assert_eq!(server.ask(&["JSON.DEL", "k", &format!("$[{many}]")]), "100");
    let expected = object(&mut (0..1000).filter(|at| !matches!(at, 0 | 5 | 100..200 | 700)));
    assert_eq!(server.ask_line("JSON.GET k"), expected);
    server.restart();
    assert_eq!(server.ask_line("JSON.GET k"), expected);
}

/// Sends random writes, several in a transaction, and returns them.
fn write(valkey: &mut RecordedValkey, generator: &mut JsonGenerator, count: usize) -> Vec<Vec<String>> {
    let commands = Vec::from_iter((0..count).map(|_| generator.write()));
    let replies = if count > 1 {
        valkey.call(&["MULTI"]);
        commands.iter().for_each(|command| drop(valkey.call(command)));
        valkey.call(&["EXEC"])
    } else {
        valkey.call(&commands[0])
    };
    for command in &commands {
        // Valkey can fail after changing some of the matches, and does not log that.
        let may_be_partial = match &*command[0] {
            "JSON.ARRINSERT" => replies.contains("-OUTOFBOUNDARIES"),
            _ => replies.contains("-OVERFLOW"),
        };
        if may_be_partial {
            valkey.call(&generator.reset(&command[1]));
        }
    }
    commands
}

#[test]
fn random_writes_to_valkey_leave_equal_documents_on_replicas_and_from_its_aof() {
    let mut valkey = RecordedValkey::open("master");
    let [mut replica, next] = [(); 2].map(|()| Server::start_for_replication(Kind::Balas, &[AOF]));
    let (base, mut log) = (valkey.base(), String::new());
    let mut link = replica.replicate_test(&base, b"");
    replica.wait_until_linked();
    next.replicate(replica.port);
    next.wait_until_linked();
    let (mut reader, (mut generator, count)) = (replica.client(), valkey.random());
    for round in 0..count / 5 {
        let commands = write(&mut valkey, &mut generator, if round.is_multiple_of(2) { 1 } else { 9 });
        let logged = valkey.take_log();
        link.send_bytes(logged.as_bytes());
        log += &logged;
        wait_until("the writes have arrived", SOON, || {
            replica.info_number("master_repl_offset") == log.len() as i64
        });
        assert_eq!(documents(&mut reader), normalized(&valkey.documents), "{commands:?}");
    }
    next.wait_until_in_sync(&replica);
    assert_eq!(replica.syncs(), (1, 0));
    wait_until("the replica's AOF is complete", SOON, || replica.info("aof_rewrite_in_progress") == "0");
    replica.kill();
    replica.restart();

    let mut successor = Server::start(Kind::Balas, &[AOF]);
    successor.kill();
    fs::write(successor.dir.join("appendonlydir/appendonly.aof.1.base.rdb"), base).unwrap();
    fs::write(increment(&successor), log).unwrap();
    successor.restart();
    for server in [&successor, &replica, &next] {
        assert_eq!(documents(&mut server.client()), normalized(&valkey.documents));
    }
}

/// Valkey refuses atomic migrations while it has valkey-json, so the test plays the source.
#[test]
fn writes_from_a_stock_source_of_slots_have_the_rules_of_valkey() {
    let cluster = Cluster::start(&[Kind::Balas; 2], &[AOF]);
    cluster.form(2);
    let owner = cluster.owner_of("k");
    let (source, target) = (&cluster.nodes[owner], &cluster.nodes[1 - owner]);
    let (slot, name, mut link) = (source.ask_line("CLUSTER KEYSLOT k"), "1".repeat(40), target.client());
    let establish =
        format!("CLUSTER SYNCSLOTS ESTABLISH SOURCE {} NAME {name} SLOTSRANGE {slot} {slot}", source.id());
    link.ok(&split_line(&establish));
    ["CLUSTER SYNCSLOTS ACK", WRITES[0], WRITES[1]].iter().for_each(|line| link.send(&split_line(line)));
    // The keys are hidden until the migration ends.
    wait_until("the string is cleared", SOON, || {
        fs::read_to_string(increment(target)).unwrap().contains("$['s']\r\n$2\r\n\"\"\r\n")
    });
}
