//! Path hashes. The expected replies, the payload and the digest are those of Valkey 9.2.2.

use super::{OLD_REPLICA, assert_replies, assert_replies_to, from_hex};
use balas_tests::dataset::dataset;
use balas_tests::dir::TempDir;
use balas_tests::mutate::with_footer_of;
use balas_tests::output::{assert_output, text};
use balas_tests::resp::Value;
use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, wait_until};
use fastrand::Rng;
use std::collections::BTreeMap;
use std::process::Command;

fn tool(line: String) -> (Option<i32>, String) {
    text(Command::new(Kind::Balas.program()).args(line.split(' ')).output().unwrap())
}

#[test]
fn replies_are_those_of_valkey() {
    let server = Server::start(Kind::Balas, &[]);
    assert_replies(
        &server,
        r#"PHSET k a FXX FIELDS 1 f 1 => $-1
        EXISTS k => :0
        PHSET k a FNX FIELDS 2 f 1 g 2 => +OK
        PHSET k a FNX FIELDS 2 f 9 h 9 => $-1
        PHSET k a FXX FIELDS 2 f 9 h 9 => $-1
        PHMSET k '' FIELDS 1 f root abc FIELDS 2 f 0 f 3 b FIELDS 1 g 4 => +OK
        TYPE k => +pathhash
        OBJECT ENCODING k => $"pathhash"
        SCAN 0 TYPE PATHHASH COUNT 99999 => *[$"0", *[$"k"]]
        PHMGET k a FIELDS 2 g h no FIELDS 1 f abc FIELDS 1 f => *[$"2", $-1, $-1, $"3"]
        PHPREFIXES k abcd => *[$"abc", $"a", $""]
        PHPREFIXES k abc EXCLUDESELF LENGTHS WITHVALUES COUNT 1 => *[*[:1, *[$"f", $"1", $"g", $"2"]]]
        PHPREFIXES k abc MAXPATHLEN 0 FIELDS 2 g f => *[*[$"", *[$-1, $"root"]]]
        PHPREFIXES k '' EXCLUDESELF => *[]
        PHSCAN k a 0 MATCH g COUNT 1 => *[$"0", *[$"g", $"2"]]
        PHPATHSCAN k 0 COUNT 1 => *[$"1:", *[$""]]
        PHPATHSCAN k 1: COUNT 2 => *[$"1:616263", *[$"a", $"abc"]]
        PHPATHSCAN k 1:61 PREFIX a COUNT 1 => *[$"0", *[$"abc"]]
        PHPATHSCAN k 1:61 PREFIX b => -ERR cursor does not belong to the requested prefix
        PHPATHSCAN k 1:6 => -ERR invalid cursor
        PHPATHSCAN no 0 COUNT 1 COUNT 1 => -ERR syntax error
        PHSCAN no a 0 NOVALUES => -ERR syntax error
        PHSET k a FIELDS 1 f 1 g => -ERR syntax error
        PHSET k a FIELDS 0 f 1 => -ERR value is out of range, value must between 1 and 9223372036854775807
        PHMSET k new FIELDS 1 f 1 other FIELDS 9223372036854775807 f 1 => -ERR syntax error
        PHPREFIXES k a WITHVALUES FIELDS 1 f => -ERR syntax error
        PHPATHCOUNT k PREFIX => -ERR syntax error
        PHPATHDEL k a WITHSUBPATHS a => -ERR syntax error
        PHPATHCOUNT k => :4
        SET s 1 => +OK
        PHSET s a FXX FIELDS 1 f 1 => -WRONGTYPE Operation against a key holding the wrong kind of value"#,
    );
    let mut client = server.client();
    client.call_line("HELLO 3");
    assert_replies_to(
        &mut client,
        r#"PHGETALL k b => %[$"g", $"4"]
        PHGETALL k no => %[]
        PHPREFIXES k b COUNT 1 WITHVALUES => *[*[$"b", %[$"g", $"4"]]]"#,
    );
}

type Model = BTreeMap<String, BTreeMap<String, String>>;

/// Applies a random command to the model. Returns the command, and its reply with all arrays flattened.
fn step(model: &mut Model, rng: &mut Rng) -> (String, Vec<String>) {
    let path = String::from_iter((0..rng.usize(1..6)).map(|_| rng.char('a'..='c')));
    let (name, value) = (rng.u8(..4).to_string(), rng.u32(..).to_string());
    let below = Vec::from_iter(model.keys().filter(|known| known.starts_with(&path)).cloned());
    let number = |number: usize| vec![number.to_string()];
    match rng.u8(..20) {
        0 if path.len() > 2 => {
            model.retain(|known, _| !known.starts_with(&path));
            (format!("PHPATHDEL k {path} WITHSUBPATHS"), number(below.len()))
        }
        0 | 1 => (format!("PHPATHDEL k {path}"), number(model.remove(&path).iter().count())),
        2..5 => {
            let removed = model.get_mut(&path).and_then(|fields| fields.remove(&name));
            model.retain(|_, fields| !fields.is_empty());
            (format!("PHDEL k {path} {name} missing"), number(removed.iter().count()))
        }
        5 | 6 => (format!("PHPATHCOUNT k PREFIX {path}"), number(below.len())),
        7 | 8 => {
            let hex =
                |path: &String| path.bytes().fold("1:".to_owned(), |hex, byte| format!("{hex}{byte:x}"));
            let cursor = if below.len() > 3 { hex(&below[2]) } else { "0".to_owned() };
            let reply = [cursor].into_iter().chain(below.into_iter().take(3));
            (format!("PHPATHSCAN k 0 PREFIX {path} COUNT 3"), reply.collect())
        }
        9..12 => {
            let matches = model.iter().rev().filter(|(known, _)| path.starts_with(*known)).take(2);
            let reply = matches.flat_map(|(known, fields)| {
                [known.clone(), fields.get(&name).map_or("-1", String::as_str).to_owned()]
            });
            (format!("PHPREFIXES k {path} COUNT 2 FIELDS 1 {name}"), reply.collect())
        }
        _ => {
            let line = format!("PHSET k {path} FIELDS 1 {name} {value}");
            model.entry(path).or_default().insert(name, value);
            (line, vec!["OK".to_owned()])
        }
    }
}

fn flattened(reply: &Value) -> Vec<String> {
    match reply {
        Value::List(_, items) => items.iter().flat_map(flattened).collect(),
        Value::Line(_, bytes) | Value::Blob(_, bytes) => vec![String::from_utf8_lossy(bytes).into_owned()],
    }
}

#[test]
fn random_commands_agree_with_a_model() {
    for (seed, directive) in [(1, "hash-max-listpack-entries 2"), (2, "aof-use-rdb-preamble no")] {
        let mut server = Server::start(Kind::Balas, &["appendonly yes", directive]);
        let (rng, model) = (&mut Rng::with_seed(seed), &mut Model::new());
        for _ in 0..2 {
            let mut client = server.client();
            for turn in 0..1500 {
                if turn == 1000 {
                    client.call(&["BGREWRITEAOF"]);
                }
                let (line, expected) = step(model, rng);
                assert_eq!(flattened(&client.call_line(&line)), expected, "seed {seed}: {line}");
            }
            server.restart();
            let mut client = server.client();
            assert_eq!(client.ask(&["PHPATHCOUNT", "k"]), model.len().to_string());
            for (path, fields) in &*model {
                let found = client.call(&["PHGETALL", "k", path]).texts();
                let found = found.as_chunks().0.iter().map(|[name, value]| (name.clone(), value.clone()));
                assert_eq!(&BTreeMap::from_iter(found), fields, "seed {seed}: {path}");
            }
        }
    }
}

#[test]
fn writes_publish_events_of_their_own_class() {
    let server = Server::start(Kind::Balas, &["notify-keyspace-events Kpg"]);
    assert_eq!(server.client().config("notify-keyspace-events"), "gpK");
    let mut subscriber = server.client();
    subscriber.call_line("SUBSCRIBE __keyspace@0__:k");
    let lines = "PHSET k a FIELDS 1 f 1; PHSET k a FNX FIELDS 1 f 1; PHMSET k ab FIELDS 1 f 1; PHDEL k a g; \
        PHDEL k a; PHPATHDEL k a; PHPATHDEL k a WITHSUBPATHS";
    lines.split("; ").for_each(|line| _ = server.ask_line(line));
    let events = [(); 5].map(|()| subscriber.receive().texts().remove(2));
    assert_eq!(events, ["phset", "phmset", "phdel", "phpathdel", "del"]);
}

#[test]
fn payloads_and_digests_are_those_of_valkey() {
    let server = Server::start(Kind::Balas, &["enable-debug-command yes"]);
    let payload = from_hex("17020001016604726f6f74026162020167c007016604746578745100907fa09d85fcfaee");
    server.ok(&[b"RESTORE", &b"k"[..], b"0", &payload]);
    assert_eq!(server.ask_line("PHMSET same ab FIELDS 2 g 7 f text '' FIELDS 1 f root"), "OK");
    for key in ["k", "same"] {
        assert_eq!(server.call(&["DUMP", key]).bytes(), Some(&payload[..]));
        assert_eq!(
            server.call(&["DEBUG", "DIGEST-VALUE", key]).texts(),
            ["9614ae5c42f3eb1d2212c55592ccf0040860383d"]
        );
    }
    // No paths, no fields, a repeated path, and a repeated field.
    for value in ["00", "01016100", "020161010166017601610101670176", "010161020166017601660177"] {
        let payload = with_footer_of(81, from_hex(&format!("17{value}")));
        assert_eq!(server.ask(&[b"RESTORE", &b"bad"[..], b"0", &payload]), "-ERR Bad data format", "{value}");
    }
}

#[test]
fn an_earlier_release_is_not_sent_a_path_hash() {
    let master = Server::start_for_replication(Kind::Balas, &[]);
    master.ask_line("PHSET k a FIELDS 1 f 1");
    let (payload, mut old) = (master.call(&["DUMP", "k"]), master.client());
    old.call_line(OLD_REPLICA);
    let refusal = old.psync("?", "-1");
    assert!(refusal.contains("the key 'k' needs support for path hashes"), "{refusal}");

    master.ask_line("DEL k");
    let mut old = master.client();
    old.call_line(OLD_REPLICA);
    assert!(old.psync("?", "-1").contains("FULLRESYNC"));
    let restore = master.ask(&[b"RESTORE", &b"k"[..], b"0", payload.bytes().unwrap()]);
    for reply in
        [master.ask_line("PHSET k a FIELDS 1 f 1"), master.ask_line("PHMSET k a FIELDS 1 f 1"), restore]
    {
        assert!(reply.contains("runs a release without path hashes"), "{reply}");
    }
}

#[test]
fn a_valkey_replica_needs_version_9_2() {
    let master = Server::start_for_replication(Kind::Balas, &[]);
    master.ask_line("PHSET k a FIELDS 1 f 1");
    for (version, expected) in [("9.1.0", "needs support for path hashes"), ("9.2.2", "FULLRESYNC")] {
        let mut replica = master.client();
        replica.call_line("REPLCONF listening-port 1 capa eof");
        replica.ok(&["REPLCONF", "version", version]);
        let reply = replica.psync("?", "-1");
        assert!(reply.contains(expected), "{version}: {reply}");
    }
}

#[test]
fn a_file_holds_path_hashes_beside_the_types_of_redis() {
    let (mut server, dir) = (Server::start_for_replication(Kind::Balas, &[]), TempDir::new());
    let verdict = |server: &Server| {
        server.ok(&["SAVE"]);
        tool(format!("check-rdb {}", server.dir.file("dump.rdb")))
    };
    for line in ["PHSET m a FIELDS 1 f 1", "HSETEX a EX 9999 FIELDS 1 f 1", "HSETEX z EX 9999 FIELDS 1 f 1"] {
        assert!(!server.client().call_line(line).is_error(), "{line}");
    }
    assert_output(verdict(&server), 0, "Valkey 9.2: yes\n");
    assert_output(verdict(&server), 0, "Valkey 9: no, the pathhash 'm'");
    server.ask_line("SADDEX set EX 9999 MEMBERS 1 a");
    server.ask_line("ARSET array 5 a");
    assert_output(verdict(&server), 0, "Valkey 9.2: no");
    let digest = server.ask_line("DEBUG DIGEST");
    server.restart();
    let replica = Server::start(Kind::Balas, &["enable-debug-command yes"]);
    replica.replicate(server.port);
    replica.wait_until_in_sync(&server);
    assert_eq!([&server, &replica].map(|node| node.ask_line("DEBUG DIGEST")), [digest.as_str(); 2]);
    assert_output(tool(format!("backup {} {} --scan", server.address(), dir.file("scan"))), 0, "Saved");
    assert_output(tool(format!("diff {} {}", dir.file("scan"), server.address())), 0, "equal: 5 keys");

    // The directory has kept its own dialect.
    server.ask_line("DEL m set array a z");
    assert_output(verdict(&server), 0, "Redis 7.2: yes");
}

#[test]
fn the_tools_handle_a_large_path_hash() {
    let (source, dir) = (Server::start(Kind::Balas, &["rdbcompression no"]), TempDir::new());
    let fill = "for i = 1, 900 do redis.call('PHSET', 'k', i % 3 * i, 'FIELDS', 1, i, ('x'):rep(2000)) end";
    source.call(&["EVAL", fill, "0"]);
    assert_output(tool(format!("cli -p {} --bigkeys", source.port)), 0, "451 paths");
    assert_output(tool(format!("check-move {}", source.address())), 0, "");
    let backup = dir.file("backup");
    assert_output(tool(format!("backup {} {backup}", source.address())), 0, "Saved");
    let target = Server::start(Kind::Balas, &["proto-max-bulk-len 1mb"]);
    assert_output(tool(format!("restore {backup} {}", target.address())), 0, "is complete");
    assert!(dataset(&mut target.client()) == dataset(&mut source.client()));
    let older = Server::start(Kind::Stock, &[]);
    assert_output(tool(format!("restore {backup} {}", older.address())), 1, "needs Valkey 9.2");

    // Without free memory for its payload, the value is read in pieces.
    source.ok(&["CONFIG", "SET", "maxmemory", "1"]);
    source.ok(&["ACL", "SETUSER", "default", "-dump"]);
    assert_output(tool(format!("diff {backup} {}", source.address())), 0, "equal");
    target.ask_line("PHSET k 0 FIELDS 1 3 other");
    assert_output(tool(format!("diff {backup} {}", target.address())), 1, "1 differ");
    target.ask_line("UNLINK k");
    wait_until("it is freed in the background", SOON, || target.info_number("lazyfreed_objects") > 0);
}
