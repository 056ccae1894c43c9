//! JSON writes in the AOF, the replication stream and slot migrations get the rules of the server that has run them.
//!
//! Most tests need no module: DEBUG REPLICATE lets a stock master send any command, and others are appended to its AOF.

use super::valkey_json::{AS_VALKEY, documents, module, random};
use balas_tests::cluster::Cluster;
use balas_tests::generate::json::JsonGenerator;
use balas_tests::resp::{Client, encode, split_line};
use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, wait_until};
use persistence::aof::{AofReader, Record};
use std::fs::{self, File};
use std::io::Write;
use std::path::PathBuf;

/// Without syncs, no reply is ahead of the file.
const AOF: &str = "appendonly yes\nappendfsync no";
/// Each of these has another result in Redis than in Valkey.
const WRITES: [&str; 3] =
    [r#"JSON.SET k $ {"s":"x","a":[1,2]}"#, "JSON.CLEAR k $.s", "JSON.ARRTRIM k $.a -1 5"];
const IN_VALKEY: &str = r#"{"s":"","a":[1,2]}"#;
const IN_REDIS: &str = r#"{"s":"x","a":[2]}"#;
const EMPTYING: [&str; 3] =
    [r#"JSON.SET cart $ {"apple":1}"#, "JSON.DEL cart $.apple", "JSON.SET cart $.pear 2"];

fn increment(server: &Server) -> PathBuf {
    let files = fs::read_dir(server.folder.join("appendonlydir")).unwrap().map(|file| file.unwrap().path());
    files.filter(|path| path.to_string_lossy().ends_with(".incr.aof")).max().unwrap()
}

/// Appends commands, and annotations as they are, to the AOF of a server that is not running.
fn append(server: &Server, lines: &[&str]) {
    let mut bytes = Vec::new();
    for line in lines {
        if line.starts_with('#') {
            bytes.extend(format!("{line}\r\n").bytes());
        } else {
            encode(&split_line(line), &mut bytes);
        }
    }
    File::options().append(true).open(increment(server)).unwrap().write_all(&bytes).unwrap();
}

/// Returns a Balas server, not started yet, in the directory of a server that has logged these commands.
fn after(kind: Kind, directives: &[&str], lines: &[&str]) -> Server {
    let mut server = Server::start(kind, &[&[AOF], directives].concat());
    server.kill();
    append(&server, lines);
    server.kind = Kind::Balas;
    server
}

fn run(server: &Server, lines: &[&str]) {
    let mut client = server.client();
    lines.iter().for_each(|line| assert!(!client.call_line(line).is_error(), "{line}"));
}

#[track_caller]
fn assert_refuses(server: &mut Server) {
    server.launch();
    assert_eq!(server.wait_for_exit(), Some(1));
    assert!(server.log().contains("BGREWRITEAOF") && server.log().contains("json-log-rules valkey"));
}

#[test]
fn an_aof_that_valkey_has_begun_keeps_its_rules_when_balas_continues_it() {
    let mut server = after(Kind::Valkey9, &[], &[&WRITES[..], &["MULTI"], &EMPTYING, &["EXEC"]].concat());
    server.restart();
    run(&server, &WRITES.map(|line| line.replace(" k ", " own ")).each_ref().map(String::as_str));
    for is_killed in [true, false, false] {
        let found = ["k", "cart", "own"].map(|key| server.ask(&["JSON.GET", key]));
        assert_eq!(found, [IN_VALKEY, r#"{"pear":2}"#, IN_REDIS]);
        if is_killed {
            server.kill();
        }
        server.restart_with(&[AS_VALKEY]);
    }
    // Valkey may have continued it again, or an earlier release.
    server.terminate();
    append(&server, &WRITES);
    assert_refuses(&mut server);
}

#[test]
fn an_unknown_writer_stops_the_start_only_if_the_rules_differ() {
    const COMMANDS: &str = "aof-use-rdb-preamble no";
    let alike = [WRITES[0], "JSON.ARRAPPEND k $.a 3", "JSON.MERGE k $.n 1", "JSON.DEL k $.s"];
    let mut server = after(Kind::Balas, &[COMMANDS], &alike);
    server.restart();
    assert_eq!(server.ask_line("JSON.GET k"), r#"{"n":1,"a":[1,2,3]}"#);
    for (rules, expected) in [("json-log-rules valkey", IN_VALKEY), ("json-log-rules redis", IN_REDIS)] {
        let mut server = after(Kind::Balas, &[COMMANDS], &WRITES);
        assert_refuses(&mut server);
        for directives in [&[rules][..], &[]] {
            server.restart_with(directives);
            assert_eq!(server.ask_line("JSON.GET k"), expected);
            server.kill();
        }
    }
}

#[test]
fn the_base_of_a_valkey_replica_does_not_show_the_writer() {
    let master = Server::start(Kind::Balas, &[]);
    let mut server = Server::start(Kind::Valkey9, &[AOF]);
    master.ok(&["SET", "copied", "1"]);
    server.replicate(master.port);
    server.wait_until_in_sync(&master);
    server.ok(&["REPLICAOF", "NO", "ONE"]);
    server.terminate();
    assert!(server.log().contains("as AOF base file"));
    append(&server, &WRITES);
    server.kind = Kind::Balas;
    assert_refuses(&mut server);
}

#[test]
fn a_document_that_is_not_utf8_is_named() {
    let mut server = Server::start(Kind::Balas, &["rdbcompression no", "rdbchecksum no"]);
    server.ok(&["JSON.SET", "latin", "$", r#""caf#""#]);
    server.ok(&["SAVE"]);
    server.kill();
    let path = server.folder.join("dump.rdb");
    let mut bytes = fs::read(&path).unwrap();
    let at = bytes.windows(4).position(|word| word == b"caf#").unwrap();
    bytes[at + 3] = 0xe9;
    fs::write(path, bytes).unwrap();
    server.launch();
    assert_eq!(server.wait_for_exit(), Some(1));
    assert!(server.log().contains("'latin'") && server.log().contains("not UTF-8"));
}

#[test]
fn writes_of_earlier_releases_keep_the_rules_of_redis() {
    let seal = format!("#balas-repl:{} 0 0", "1".repeat(40));
    for lines in [[&WRITES[..], &[&seal]].concat(), [&[&*seal][..], &WRITES].concat()] {
        let mut server = after(Kind::Valkey9, &[], &lines);
        server.restart_with(&[AS_VALKEY]);
        assert_eq!(server.ask_line("JSON.GET k"), IN_REDIS);
    }
}

#[test]
fn a_write_of_a_stock_server_is_never_skipped_or_guessed() {
    let nested = [r#"JSON.SET k $ [[1,[2,3]]]"#, "JSON.ARRPOP k $..* 0"];
    assert_refuses(&mut after(Kind::Valkey9, &[], &nested));
    assert_refuses(&mut after(Kind::Valkey9, &[], &[WRITES[0], "JSON.MERGE k $.n 1"]));
    assert_refuses(&mut after(Kind::Valkey9, &[], &EMPTYING[2..]));
    assert_refuses(&mut after(Kind::Redis74, &[], &EMPTYING[..2]));
    assert_refuses(&mut after(Kind::Redis8, &[], &EMPTYING));
    let mut server = after(Kind::Redis8, &[], &[&WRITES[..], &EMPTYING[..2]].concat());
    server.restart_with(&[AS_VALKEY]);
    assert_eq!([server.ask_line("JSON.GET k"), server.ask_line("DBSIZE")], [IN_REDIS, "1"]);
}

fn replicate(master: &Server, lines: &[&str]) {
    lines.iter().for_each(|line| assert_eq!(master.ask_line(&format!("DEBUG REPLICATE {line}")), "OK"));
}

/// Returns a connection that is a replica with this introduction, at the end of the stream of `master`.
fn follow(master: &Server, introduction: &str) -> Client {
    let mut client = master.client();
    client.call_line(&format!("REPLCONF listening-port 1 capa psync2 {introduction}"));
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
    let others = ["capa balas", "capa rdb-channel-repl"].map(|introduction| follow(&replica, introduction));
    replicate(&master, &[&WRITES[..], &["MULTI", "SET plain 1"], &EMPTYING, &["EXEC"]].concat());
    wait_until("the writes have arrived", SOON, || next.ask_line("EXISTS cart") == "1");
    // Replicas with the rules of Redis get only what means the same for them.
    for names in others.map(json_names) {
        assert!(names.is_empty() || names == ["JSON.SET"], "{names:?}");
    }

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
    let mut replicas = vec![Server::start_for_replication(Kind::Balas, &[])];
    replicas.extend(module().map(|module| Server::start_for_replication(Kind::Valkey9, &[&module])));
    for replica in &replicas {
        replica.replicate(master.port);
        replica.wait_until_linked();
    }
    let (mut client, (mut generator, count)) = (master.client(), random());
    let mut readers = Vec::from_iter(replicas.iter().map(Server::client));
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
        client.call(&["WAIT", &readers.len().to_string(), "0"]);
        let expected = documents(&mut client);
        assert_eq!(documents(&mut readers[0]), expected, "{commands:?}");
        if let Some(valkey) = readers.get_mut(1) {
            assert_eq!(unordered(documents(valkey)), unordered(expected), "{commands:?}");
        }
    }
    assert_eq!(master.syncs(), (replicas.len() as i64, 0));
    let expected = documents(&mut client);
    master.kill();
    master.restart();
    assert_eq!(documents(&mut master.client()), expected);
}

/// Sorts the characters of each document, which hides the order of its members.
fn unordered(documents: [(String, String); 3]) -> [(Vec<char>, String); 3] {
    documents.map(|(text, expiry)| {
        let mut characters = Vec::from_iter(text.chars());
        characters.sort_unstable();
        (characters, expiry)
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
        while let Some(Record::Command(logged)) = records.next().unwrap() {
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
fn write(client: &mut Client, generator: &mut JsonGenerator, count: usize) -> Vec<Vec<String>> {
    let commands = Vec::from_iter((0..count).map(|_| generator.write()));
    let replies = if count > 1 {
        client.ok(&["MULTI"]);
        commands.iter().for_each(|command| drop(client.call(command)));
        client.call(&["EXEC"]).items().to_vec()
    } else {
        vec![client.call(&commands[0])]
    };
    for (command, reply) in commands.iter().zip(replies) {
        // Valkey can fail after changing some of the matches, and does not log that.
        let is_partial = match &*command[0] {
            "JSON.ARRINSERT" => reply.to_string().starts_with("-OUTOFBOUNDARIES"),
            _ => reply.to_string().starts_with("-OVERFLOW"),
        };
        if is_partial {
            client.ok(&generator.reset(&command[1]));
        }
    }
    commands
}

#[test]
fn random_writes_to_valkey_leave_equal_documents_on_replicas_and_from_its_aof() {
    let Some(module) = module() else { return };
    let mut master = Server::start_for_replication(Kind::Valkey9, &[&module, AOF]);
    let [mut replica, next] = [(); 2].map(|()| Server::start_for_replication(Kind::Balas, &[AOF]));
    for (server, port) in [(&replica, master.port), (&next, replica.port)] {
        server.replicate(port);
        server.wait_until_linked();
    }
    let (mut client, mut reader, (mut generator, count)) = (master.client(), replica.client(), random());
    for round in 0..count / 5 {
        let commands = write(&mut client, &mut generator, if round.is_multiple_of(2) { 1 } else { 9 });
        client.call(&["WAIT", "1", "0"]);
        assert_eq!(documents(&mut reader), documents(&mut client), "{commands:?}");
    }
    let expected = documents(&mut client);
    next.wait_until_in_sync(&master);
    assert_eq!([master.syncs(), replica.syncs()], [(1, 0); 2]);
    master.terminate();
    replica.kill();
    replica.restart();
    master.restart_as(Kind::Balas);
    for server in [&master, &replica, &next] {
        assert_eq!(documents(&mut server.client()), expected);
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
