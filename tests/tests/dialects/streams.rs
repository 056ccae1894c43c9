//! Released entries, the records of IDMP and XREADGROUP CLAIM: in files, in payloads, on replicas, and as time passes.

use balas_tests::compare::{without_fields, without_times};
use balas_tests::resp::{Client, Value};
use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, wait_until};

/// Makes the stream `s`. Its IDs are in the future, so `*` is predictable.
const HISTORY: &[&str] = &[
    "XADD s 9000000000000-1 n 1",
    "XCFGSET s IDMP-MAXSIZE 3 IDMP-DURATION 500",
    "XADD s IDMP p a * n 2",
    "XADD s IDMPAUTO q * n 3 m 3",
    "XADD s IDMP p a * n 2",
    "XADD s * n 4",
    "XADD s * n 5",
    "XADD s * n 6",
    "XADD s * n 7",
    "XGROUP CREATE s g 0",
    "XREADGROUP GROUP g alice STREAMS s >",
    "MULTI",
    "XADD s IDMP p b * n 8",
    "XNACK s g FAIL IDS 2 9000000000000-5 9000000000000-1",
    "XNACK s g FATAL IDS 1 9000000000000-3",
    "EXEC",
    "XACKDEL s g ACKED IDS 1 9000000000000-6",
    "XACK s g 9000000000000-4",
    "XTRIM s MAXLEN 0 ACKED",
    "XDELEX s DELREF IDS 1 9000000000000-7",
];

fn make_stream(server: &Server) {
    let mut client = server.client();
    for line in HISTORY {
        let reply = client.call_line(line);
        assert!(!reply.is_error(), "{line}: {reply}");
    }
}

/// Returns XINFO STREAM FULL without these fields and without times.
fn state(server: &Server, ignored: &[&str]) -> Value {
    without_fields(&without_times(&server.call(&["XINFO", "STREAM", "s", "FULL"])), ignored)
}

/// Asserts that the server recognizes the messages of [`HISTORY`], and has the order of its released entries.
#[track_caller]
fn assert_remembers(server: &Server) {
    assert_eq!(server.ask_line("XADD s IDMP p b * other fields"), "9000000000000-8");
    assert_eq!(server.ask_line("XADD s IDMPAUTO q * m 3 n 3"), "9000000000000-3");
    let read = server.ask_line("XREADGROUP GROUP g bob COUNT 3 CLAIM 100000 STREAMS s >");
    let claimed: Vec<_> = read.lines().filter_map(|line| line.strip_prefix("9000000000000-")).collect();
    assert_eq!(claimed, ["5", "1", "3"]);
}

/// Asserts that a server without XNACK has the entries and the pending entries of `model`.
#[track_caller]
fn assert_has_entries(model: &Server, old: &Server) {
    assert_eq!(old.ask_line("XRANGE s - +"), model.ask_line("XRANGE s - +"), "{:?}", old.kind);
    let pending = |server: &Server| without_times(&server.call(&["XPENDING", "s", "g", "-", "+", "10"]));
    assert_eq!(pending(old), pending(model), "{:?}", old.kind);
}

fn installed<const N: usize>(kinds: [Kind; N]) -> Vec<Kind> {
    kinds.into_iter().filter(|kind| kind.is_installed()).collect()
}

#[test]
fn xinfo_has_new_fields_only_for_a_stream_that_uses_them() {
    let server = Server::start(Kind::Balas, &[]);
    server.ask_line("XADD s * n 1");
    assert_eq!(server.call(&["XINFO", "STREAM", "s"]).items().len(), 20);
    server.ask_line("XADD s IDMP p a * n 2");
    assert_eq!(server.call(&["XINFO", "STREAM", "s"]).items().len(), 32);
}

#[test]
fn a_restart_loses_nothing() {
    for directives in [
        &["rdb-dialect auto"][..],
        &["appendonly yes"],
        &["appendonly yes", "aof-use-rdb-preamble no", "auto-aof-rewrite-percentage 0"],
    ] {
        let mut server = Server::start(Kind::Balas, directives);
        make_stream(&server);
        // No command sets these.
        let is_rewritten = directives.len() == 3;
        let ignored: &[&str] = if is_rewritten { &["iids-duplicates"] } else { &[] };
        let before = state(&server, ignored);
        if is_rewritten {
            server.call(&["BGREWRITEAOF"]);
            wait_until("the rewrite ends", SOON, || {
                server.info("aof_rewrites") == "1" && server.info("aof_rewrite_in_progress") == "0"
            });
        }
        server.ok(&["SAVE"]);
        server.restart();
        assert_eq!(state(&server, ignored), before, "{directives:?}");
        assert_remembers(&server);
    }
}

#[test]
fn older_servers_load_the_files() {
    for (kind, directive) in
        installed([Kind::Stock, Kind::Valkey9]).into_iter().zip(["appendonly yes", "appendonly no"])
    {
        if kind == Kind::Stock && balas_tests::server::stock_is_7_0() {
            continue;
        }
        let (model, mut server) = (Server::start(Kind::Balas, &[]), Server::start(Kind::Balas, &[directive]));
        make_stream(&model);
        make_stream(&server);
        server.ok(&["SAVE"]);
        server.restart_as(kind);
        assert_has_entries(&model, &server);
    }
}

#[test]
fn all_replicas_follow_the_log_and_a_full_sync() {
    assert_replicas_follow(false);
}

#[test]
fn all_replicas_follow_a_restore() {
    assert_replicas_follow(true);
}

fn assert_replicas_follow(is_restored: bool) {
    let master = Server::start_for_replication(Kind::Balas, &[]);
    let kinds = installed([Kind::Balas, Kind::Redis8, Kind::Stock, Kind::Valkey9]);
    let directives = [&format!("replicaof 127.0.0.1 {}", master.port), "propagation-error-behavior panic"];
    let mut replicas = Server::start_all(&kinds, &directives);
    replicas.iter().for_each(Server::wait_until_linked);
    make_stream(&master);
    if is_restored {
        let payload = master.call(&["DUMP", "s"]);
        master.ok(&[b"RESTORE", &b"s"[..], b"0", payload.bytes().unwrap(), b"REPLACE"]);
    }
    replicas.extend(Server::start_all(&kinds, &directives));
    for replica in &replicas {
        replica.wait_until_in_sync(&master);
        assert_has_entries(&master, replica);
        if matches!(replica.kind, Kind::Balas | Kind::Redis8) {
            // No command sets the count of duplicates.
            let ignored = if is_restored { &["lag", "iids-duplicates"][..] } else { &["lag"] };
            assert_eq!(state(replica, ignored), state(&master, ignored), "{:?}", replica.kind);
            replica.ok(&["REPLICAOF", "NO", "ONE"]);
            assert_remembers(replica);
        }
    }
    assert_eq!(master.syncs().0, replicas.len() as i64);
}

#[test]
fn a_replica_of_redis_8_has_its_state() {
    let master = Server::start_for_replication(Kind::Redis8, &[]);
    let directives = [&format!("replicaof 127.0.0.1 {}", master.port)[..]];
    let early = Server::start(Kind::Balas, &directives);
    early.wait_until_linked();
    make_stream(&master);
    for replica in [early, Server::start(Kind::Balas, &directives)] {
        replica.wait_until_in_sync(&master);
        assert_eq!(state(&replica, &["lag"]), state(&master, &["lag"]));
        replica.ok(&["REPLICAOF", "NO", "ONE"]);
        assert_remembers(&replica);
    }
}

#[test]
fn a_payload_is_complete_for_balas_and_valid_for_stock() {
    let source = Server::start(Kind::Balas, &[]);
    make_stream(&source);
    let payload = source.call(&["DUMP", "s"]);
    for target in Server::start_all(&installed([Kind::Balas, Kind::Stock, Kind::Valkey9]), &[]) {
        target.ok(&[b"RESTORE", &b"s"[..], b"0", payload.bytes().unwrap()]);
        assert_has_entries(&source, &target);
        if target.kind == Kind::Balas {
            assert_eq!(state(&target, &[]), state(&source, &[]));
            assert_remembers(&target);
        }
    }
    // A copy is independent of its original.
    assert_eq!(source.ask_line("COPY s copy"), "1");
    source.ask_line("XCFGSET copy IDMP-MAXSIZE 1");
    source.ask_line("XREADGROUP GROUP g bob CLAIM 0 STREAMS copy >");
    assert_remembers(&source);
}

#[test]
fn damaged_payloads_do_not_panic() {
    let source = Server::start(Kind::Balas, &[]);
    make_stream(&source);
    let limits = keyspace::types::EncodingLimits::default();
    let old = source.call(&["DUMP", "s"]).bytes().unwrap().to_vec();
    let entry = persistence::rdb::restore(&old, &limits).unwrap().into_entry(b"s", None);
    let new = persistence::rdb::dump_as(entry.value(), persistence::Dialect::Redis88, false);
    assert_eq!((old[0], new[0]), (19, 27));
    for payload in [old, new] {
        let mut refused = 0;
        for (at, byte) in (0..payload.len() - 10).flat_map(|at| [0, 1, 0x7f, 0x81].map(|byte| (at, byte))) {
            let mut damaged = payload.clone();
            damaged[at] = byte;
            refused += usize::from(persistence::rdb::restore_unverified(&damaged, &limits).is_err());
        }
        assert!(refused > payload.len());
    }
}

#[test]
fn records_expire_without_a_command_and_after_a_rename() {
    let server = Server::start(Kind::Balas, &["stream-idmp-duration 1"]);
    let first = server.ask_line("XADD old IDMP p a * n 1");
    server.ok(&["RENAME", "old", "s"]);
    wait_until("the record expires", SOON, || {
        server.ask_line("XINFO STREAM s").contains("pids-tracked\n0\n")
    });
    assert_ne!(server.ask_line("XADD s IDMP p a * n 1"), first);
}

fn block(server: &Server, line: &str) -> Client {
    let mut client = server.client();
    client.send(&line.split(' ').collect::<Vec<_>>());
    wait_until("the client is blocked", SOON, || server.info("blocked_clients") == "1");
    client
}

#[test]
fn a_blocked_claim_gets_entries_that_become_idle_or_are_released() {
    let server = Server::start(Kind::Balas, &[]);
    server.ask_line("XGROUP CREATE s g 0 MKSTREAM");
    let mut reader = block(&server, "XREADGROUP GROUP g bob BLOCK 0 CLAIM 200 STREAMS s >");
    let mut other = server.client();
    for line in ["MULTI", "XADD s 1-1 n 1", "XREADGROUP GROUP g alice STREAMS s >", "EXEC"] {
        other.call_line(line);
    }
    let reply = reader.receive().to_string();
    let idle_ms = reply.strip_prefix("s\n1-1\nn\n1\n").and_then(|rest| rest.strip_suffix("\n1")).unwrap();
    assert!(idle_ms.parse::<u64>().unwrap() >= 200);
    for line in ["XNACK s g FAIL IDS 1 1-1", "XCLAIM s g alice 0 1-1 IDLE 100000000"] {
        let mut reader = block(&server, "XREADGROUP GROUP g carol BLOCK 0 CLAIM 100000000 STREAMS s >");
        other.call_line(line);
        assert!(reader.receive().to_string().starts_with("s\n1-1\n"), "{line}");
    }
}

#[test]
fn xread_plus_returns_the_last_entry_and_does_not_block_a_script() {
    let server = Server::start(Kind::Balas, &[]);
    let script = "return redis.call('XREAD', 'BLOCK', 0, 'STREAMS', 's', '+') == false";
    assert_eq!(server.ask(&["EVAL", script, "0"]), "1");
    let mut reader = block(&server, "XREAD BLOCK 0 STREAMS s +");
    server.ask(&["EVAL", "for n = 1, 3 do redis.call('XADD', 's', n, 'n', n) end", "0"]);
    assert_eq!(reader.receive().to_string(), "s\n3-0\nn\n3");
    server.ask_line("XDEL s 3");
    assert_eq!(server.ask_line("XREAD COUNT 5 STREAMS s +"), "s\n2-0\nn\n2");
}

#[test]
fn records_expire_although_their_entries_are_ahead_of_the_clock() {
    let node = Server::start(Kind::Balas, &["enable-debug-command yes"]);
    node.ask_line("XADD s 9000000000000-1 n 1");
    node.ask_line("XCFGSET s IDMP-DURATION 1");
    let send = |producer: &str| node.ask_line(&format!("XADD s IDMP {producer} a * n 2"));
    let loaded = send("loaded");
    node.ok(&["DEBUG", "RELOAD"]);
    let made = send("made");
    wait_until("the record from the file has expired", SOON, || send("loaded") != loaded);
    wait_until("the new record has expired", SOON, || send("made") != made);
}

#[test]
fn a_trim_with_delref_leaves_nothing_pending_in_its_range() {
    let [master, replica] = [(); 2].map(|()| Server::start_for_replication(Kind::Balas, &[]));
    replica.replicate(master.port);
    replica.wait_until_in_sync(&master);
    (1..=9).for_each(|id| drop(master.ask_line(&format!("XADD s {id} n 1"))));
    master.ask_line("XGROUP CREATE s g 0");
    master.ask_line("XREADGROUP GROUP g alice STREAMS s >");
    master.ask_line("XDEL s 1 3 6 8");
    for (trim, removed, summary) in [
        ("MINID 2", "0", "8\n2-0"),
        ("MAXLEN 3", "2", "5\n5-0"),
        ("MINID 7", "1", "3\n7-0"),
        ("MAXLEN 0", "2", "0\n"),
    ] {
        assert_eq!(master.ask_line(&format!("XTRIM s {trim} DELREF")), removed, "{trim}");
        let pending = master.ask_line("XPENDING s g");
        assert!(pending.starts_with(summary), "{trim}: {pending}");
        wait_until("the replica has the same", SOON, || replica.ask_line("XPENDING s g") == pending);
    }
}
