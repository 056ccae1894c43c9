//! The directives and configuration files of Redis 7.4, Redis 8 and Valkey.

use super::sample::NEWER;
use balas_tests::known::OTHER_DEFAULTS;
use balas_tests::missing::tool;
use balas_tests::output::{assert_output, text};
use balas_tests::resp::{Client, Value};
use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, wait_until};
use cluster_bus::wire::HEADER_LEN;
use std::collections::BTreeMap;
use std::fs;
use std::io::{Read, Write};
use std::net::TcpListener;
use std::os::unix::fs::MetadataExt;

fn installed_peers() -> impl Iterator<Item = Kind> {
    NEWER.into_iter().filter(|kind| kind.is_installed())
}

pub(super) fn parameters(server: &Server) -> BTreeMap<String, String> {
    let reply = server.call(&["CONFIG", "GET", "*"]);
    reply.items().chunks(2).map(|pair| (pair[0].to_string(), pair[1].to_string())).collect()
}

#[test]
fn config_get_shows_every_parameter_of_the_peers_with_its_default() {
    /// Balas reloads certificates by default, and allows a cluster bus without TLS.
    const OTHER_VALUES: [&str; 4] =
        ["port", "dir", "tls-auto-reload-interval", "cluster-bus-port-protected-mode"];
    let forks =
        ["redis", "valkey"].map(|fork| Server::start(Kind::Balas, &[&format!("server-identity {fork}")]));
    let [as_redis, as_valkey] = forks.each_ref().map(parameters);
    for kind in installed_peers() {
        let theirs = parameters(&Server::start(kind, &[]));
        let missing: Vec<&String> = theirs.keys().filter(|name| !as_redis.contains_key(*name)).collect();
        assert!(missing.is_empty(), "{kind:?}: {missing:?}");
        let ours = if kind.is_valkey() { &as_valkey } else { &as_redis };
        let is_same = |name: &str| !OTHER_VALUES.contains(&name) && !OTHER_DEFAULTS.contains(&name);
        for (name, value) in theirs.iter().filter(|(name, _)| is_same(name)) {
            assert_eq!(ours[name], *value, "{kind:?}: {name}");
        }
    }
}

#[test]
fn a_file_with_all_directives_of_a_peer_goes_to_balas_and_back() {
    let lines =
        ["enable-debug-command yes", "masterauth secret", "slowlog-max-len 64", "user app on >a ~* +@read"];
    for kind in installed_peers() {
        let mut server = Server::start(kind, &lines);
        server.ok(&["DEBUG", "CONFIG-REWRITE-FORCE-ALL"]);
        let (before, users) = (parameters(&server), server.ask(&["ACL", "LIST"]));
        server.kind = Kind::Balas;
        server.restart_with(if kind.is_valkey() { &["server-identity valkey"] } else { &[] });
        assert_eq!(server.client().config("slowlog-max-len"), "64");
        // The default of this directive is a restriction that Balas does not enforce.
        for warning in server.log().lines().filter(|line| line.contains("no effect")) {
            assert!(warning.ends_with("Balas: lua-enable-deprecated-api."), "{warning}");
        }
        server.ok(&["CONFIG", "REWRITE"]);
        server.restart_as(kind);
        assert_eq!(parameters(&server), before, "{kind:?}");
        assert_eq!(server.ask(&["ACL", "LIST"]), users);
    }
}

#[test]
fn a_directive_without_effect_is_named_in_the_log() {
    let server = Server::start(Kind::Balas, &["socket-mark-id 7", "lookahead 16", "mptcp yes"]);
    assert!(server.log().contains("no effect in Balas: mptcp, socket-mark-id."), "{}", server.log());
    server.ok(&["CONFIG", "SET", "rdma-port", "1", "timeout", "1"]);
    assert!(server.log().contains("no effect in Balas: rdma-port."), "{}", server.log());
}

#[test]
fn the_values_of_the_newest_servers_are_kept_for_the_way_back() {
    let lines = [
        "cluster-enabled yes",
        "cluster-bus-port-protected-mode no",
        "off-cpu-tracking yes",
        "rdbcompression zstd",
        "repl-compression no",
        "forkless-policy prefer-forkless",
        "maxclients-reserved 100",
        "maxmemory-scripts 5%",
        "priority-subnets \"127.0.0.0/8 ::1\"",
        "preload-file \"\"",
    ];
    let server = Server::start(Kind::Balas, &lines);
    assert!(!server.log().contains("no effect"), "{}", server.log());
    server.ok(&["CONFIG", "REWRITE"]);
    let saved = fs::read_to_string(server.dir.join("redis.conf")).unwrap();
    assert!(saved.starts_with(&lines.join("\n")), "{saved}");
    ["22", "lz4"].into_iter().for_each(|value| server.ok(&["CONFIG", "SET", "repl-compression", value]));
    assert!(server.log().contains("no effect in Balas: repl-compression."), "{}", server.log());
}

#[test]
fn a_directive_that_cannot_be_obeyed_or_ignored_is_refused() {
    let running = Server::start(Kind::Balas, &["cluster-enabled yes"]);
    for (line, reason) in [
        ("cluster-bus-port-protected-mode yes", "needs tls-cluster yes"),
        ("preload-file rdb:other.rdb", "copy the files there"),
        ("json-auto-create-deep-paths yes", "would be lost"),
    ] {
        let mut server = Server::new(Kind::Balas, &["cluster-enabled yes", line]);
        server.launch();
        assert_eq!(server.wait_for_exit(), Some(1));
        assert!(server.log().contains(reason), "{}", server.log());
        assert!(running.ask_line(&format!("CONFIG SET {line}")).contains(reason));
    }
    Server::start(Kind::Balas, &["cluster-bus-port-protected-mode yes"]);
}

#[test]
fn maxmemory_scripts_evicts_only_scripts_of_eval() {
    let server = Server::start(Kind::Balas, &["maxmemory-scripts 250k"]);
    let script = |number: usize, bytes: usize| format!("return {number} --{}", "x".repeat(bytes));
    let loaded = server.ask(&["SCRIPT", "LOAD", &script(0, 300_000)]);
    for (number, bytes, cached) in [(1, 100_000, 2), (2, 100_000, 3), (3, 100_000, 3), (4, 300_000, 2)] {
        assert_eq!(server.ask(&["EVAL", &script(number, bytes), "0"]), number.to_string());
        assert_eq!(server.info_number("number_of_cached_scripts"), cached);
    }
    assert_eq!(server.ask(&["EVALSHA", &loaded, "0"]), "0");
}

#[test]
fn directives_of_modules_need_a_module() {
    let server =
        Server::start(Kind::Balas, &["search-timeout 5", "loadmodule search.so", "json.max-path-limit 9"]);
    server.ok(&["CONFIG", "REWRITE"]);
    assert!(fs::read_to_string(server.dir.join("redis.conf")).unwrap().starts_with("search-timeout 5\n"));
    let mut server = Server::new(Kind::Balas, &["tls.port 1"]);
    server.launch();
    assert_eq!(server.wait_for_exit(), Some(1));
    assert!(server.log().contains("Bad directive"), "{}", server.log());
}

#[test]
fn the_log_hides_data_of_users() {
    let lines = ["hide-user-data-from-log yes", "client-query-buffer-limit 1mb", "log-format json"];
    let server = Server::start(Kind::Balas, &lines);
    let mut client = server.client();
    client.ok(&["CLIENT", "SETNAME", "private"]);
    assert!(client.try_call(&["SET", "private", &"x".repeat(2 << 20)]).is_err());
    wait_until("the client is logged", SOON, || server.log().contains("max query buffer length"));
    let log = server.log();
    assert!(log.contains(" name=*redacted* ") && !log.contains("private"), "{log}");
    assert!(log.lines().all(|line| line.starts_with("{\"pid\":")), "{log}");
}

#[test]
fn nodes_with_one_hash_seed_scan_in_the_same_order() {
    let [first, second, other] = [("a", 16), ("a", 256), ("b", 16)].map(|(seed, databases)| {
        let (seed, databases) = (format!("hash-seed {seed}"), format!("databases {databases}"));
        let server = Server::start(Kind::Balas, &[&seed, &databases, "enable-debug-command yes"]);
        server.ok(&["DEBUG", "POPULATE", "200", "{tag}"]);
        server.call(&["SCAN", "0", "COUNT", "50"])
    });
    assert_eq!(first, second);
    assert_ne!(first, other);
}

#[test]
fn the_unix_socket_gets_its_group_or_the_server_does_not_start() {
    let id = |option| {
        String::from_utf8(std::process::Command::new("id").arg(option).output().unwrap().stdout).unwrap()
    };
    let server =
        Server::start(Kind::Balas, &["unixsocket socket", &format!("unixsocketgroup {}", id("-gn").trim())]);
    assert_eq!(fs::metadata(server.dir.join("socket")).unwrap().gid().to_string(), id("-g").trim());
    let mut server = Server::new(Kind::Balas, &["unixsocket socket", "unixsocketgroup no-such-group"]);
    server.launch();
    assert_eq!(server.wait_for_exit(), Some(1));
    assert!(server.log().contains("chown error for group 'no-such-group'"), "{}", server.log());
}

#[test]
fn a_damaged_end_of_the_aof_is_removed_only_up_to_the_limit() {
    const DAMAGE: &[u8] = b"*1\r\n$5\r\nMULTI\r\n*3\r\n$3\r\nSET\r\n$1\r\na\r\n$1\r\n2\r\nnonsense\r\n";
    let mut server = Server::start(Kind::Balas, &["appendonly yes"]);
    server.ok(&["SET", "a", "1"]);
    server.terminate();
    let path = server.dir.join("appendonlydir/appendonly.aof.1.incr.aof");
    fs::write(&path, [&fs::read(&path).unwrap(), DAMAGE].concat()).unwrap();
    server.launch_with(&[&format!("aof-load-corrupt-tail-max-size {}", DAMAGE.len() - 1)]);
    assert_eq!(server.wait_for_exit(), Some(1));
    server.restart_with(&[&format!("aof-load-corrupt-tail-max-size {}", DAMAGE.len())]);
    server.restart();
    assert_eq!(server.ask(&["GET", "a"]), "1");
}

#[test]
fn under_lrm_only_a_write_makes_a_key_recent() {
    let server = Server::start(Kind::Balas, &["maxmemory-policy allkeys-lrm"]);
    server.ok(&["SET", "key", "1"]);
    let dump = server.call(&["DUMP", "key"]);
    server.ok(&[&b"RESTORE"[..], b"key", b"0", dump.bytes().unwrap(), b"REPLACE", b"IDLETIME", b"1000"]);
    let idle_seconds = || server.call(&["OBJECT", "IDLETIME", "key"]).as_i64().unwrap();
    server.call(&["GET", "key"]);
    assert!(idle_seconds() >= 1000);
    server.call(&["INCR", "key"]);
    assert!(idle_seconds() < 1000);
}

/// Runs a command, and returns the channels and messages that it has caused.
fn events(server: &Server, subscriber: &mut Client, line: &str) -> Vec<Value> {
    server.ask_line(line);
    server.call(&["PUBLISH", "end", ""]);
    std::iter::repeat_with(|| subscriber.receive())
        .take_while(|message| message.texts()[2] != "end")
        .collect()
}

#[test]
fn the_events_of_redis_8_are_published() {
    const COMMANDS: &str = "set a 1, set a 2, incr a, getset a 3, mset a 1 b 2, lpush l 1, set l x, sadd s 1, \
        sunionstore a s, rename l a, copy s a replace, bitop not a b, sort s store a, setex a 100 1, pfadd p 1, \
        pfadd p 2, pfmerge p p, incrbyfloat b 1, setbit b 1 1, append b x, zadd z 1 a, zrangestore a z 0 -1, \
        hset h a 1 bb 2 a 3, hsetnx h c 1, hincrby h c 1, hincrbyfloat h c 1, hsetex h ex 99 fields 2 d 1 e 1, \
        hsetex h exat 1 fields 1 f 1, hgetex h ex 99 fields 2 a no, hgetex h persist fields 2 a bb, \
        hgetex h exat 1 fields 2 a no, hexpire h 99 fields 2 bb no, hpersist h fields 2 bb c, \
        hexpireat h 1 fields 2 bb no, hgetdel h fields 2 c no, hdel h d d no e";
    if !Kind::Redis8.is_installed() {
        return;
    }
    let servers = Server::start_all(&[Kind::Redis8, Kind::Balas], &["notify-keyspace-events EAnocSTIV"]);
    let mut subscribers: Vec<Client> = servers.iter().map(Server::client).collect();
    for subscriber in &mut subscribers {
        subscriber.call(&["PSUBSCRIBE", "*"]);
    }
    for line in COMMANDS.split(", ") {
        let [stock, balas] = [0, 1].map(|at| events(&servers[at], &mut subscribers[at], line));
        assert_eq!(balas, stock, "{line}");
    }
}

#[test]
fn bgsave_cancel_leaves_no_file_and_no_error() {
    let server = Server::start(Kind::Balas, &["rdb-key-save-delay 1000000000"]);
    assert_eq!(
        server.ask_line("BGSAVE CANCEL"),
        "-ERR Background saving is currently not in progress or scheduled"
    );
    server.ok(&["SET", "key", "value"]);
    server.ask_line("BGSAVE");
    assert_eq!(server.ask_line("BGSAVE CANCEL"), "Background saving cancelled");
    wait_until("the save ends", SOON, || server.info("rdb_bgsave_in_progress") == "0");
    assert_eq!(server.info("rdb_last_bgsave_status"), "ok");
    assert!(!server.dir.join("dump.rdb").exists());
    server.ask_line("BGREWRITEAOF");
    assert_eq!(server.ask_line("BGSAVE SCHEDULE"), "Background saving scheduled");
    assert_eq!(server.ask_line("BGSAVE CANCEL"), "Scheduled background saving cancelled");
}

#[test]
fn shutdown_safe_does_not_end_a_master_with_slots() {
    let mut server = Server::start(Kind::Balas, &["cluster-enabled yes", "shutdown-on-sigterm safe"]);
    server.ok(&["CLUSTER", "ADDSLOTS", "1"]);
    server.signal("TERM");
    wait_until("the signal is refused", SOON, || server.log().contains("Errors trying to shut down"));
    assert_eq!(server.ask_line("SHUTDOWN SAFE"), "-ERR Errors trying to SHUTDOWN. Check logs.");
    server.ok(&["CLUSTER", "DELSLOTS", "1"]);
    assert_eq!(server.sigterm(), Some(0));
}

/// Valkey 9.2 sends its message 11, a refused vote, only to nodes with this flag.
const KNOWS_REFUSED_VOTES: u16 = 1 << 14;

#[test]
fn the_nodes_file_and_the_messages_of_valkey_9_2_are_accepted() {
    let bus = TcpListener::bind("127.0.0.1:0").unwrap();
    let mut server = Server::new(Kind::Balas, &["cluster-enabled yes", "cluster-node-timeout 600000"]);
    let (own, peer, port) = ("a".repeat(40), "b".repeat(40), bus.local_addr().unwrap().port());
    let nodes = format!(
        "{own} :0@0,,replica-priority=3 myself,master - 0 0 1 connected 0-16383\n\
         {peer} 127.0.0.1:{port}@{port},,replica-priority=7,later=x master - 0 0 0 connected\n\
         vars currentEpoch 1 lastVoteEpoch 0\n"
    );
    fs::write(server.dir.join("nodes.conf"), nodes).unwrap();
    server.restart();
    let (mut link, mut header) = (bus.accept().unwrap().0, [0u8; HEADER_LEN]);
    link.read_exact(&mut header).unwrap();
    assert_eq!(u16::from_be_bytes([header[2250], header[2251]]) & KNOWS_REFUSED_VOTES, 0);

    let priority_extension = [0, 0, 0, 16, 0, 9, 0, 0, 0, 0, 0, 7, 0, 0, 0, 0];
    for (message_type, body) in [(11, [0; 16]), (1, priority_extension)] {
        let mut frame = [&[0u8; HEADER_LEN][..], &body].concat();
        let mut put = |at: usize, bytes: &[u8]| frame[at..at + bytes.len()].copy_from_slice(bytes);
        put(0, &header[..12]);
        put(4, &(HEADER_LEN as u32 + 16).to_be_bytes());
        put(13, &[message_type]);
        put(16, &9u64.to_be_bytes());
        put(40, peer.as_bytes());
        put(2215, &[1]);
        put(2250, &(KNOWS_REFUSED_VOTES | 2048 | 1).to_be_bytes());
        put(2253, &[4]);
        link.write_all(&frame).unwrap();
    }
    wait_until("the PONG is read", SOON, || server.ask_line("CLUSTER INFO").contains("current_epoch:9"));
}

#[test]
fn the_comparison_of_two_programs_lists_what_the_first_lacks() {
    if !Kind::Redis8.is_installed() {
        return;
    }
    let missing = |kinds: [Kind; 2]| {
        let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/compare/missing");
        text(tool(script).args(kinds.map(Kind::program)).output().unwrap())
    };
    assert_output(missing([Kind::Balas, Kind::Balas]), 0, "Missing commands: 0");
    let output = missing([Kind::Stock, Kind::Redis8]);
    for name in ["VADD", "SET IFEQ", "repl-rdb-channel", "maxmemory-policy allkeys-lrm", "expired_subkeys"] {
        assert_output(output.clone(), 1, &format!("  {name}\n"));
    }
}

#[test]
fn commands_that_only_other_servers_have_can_be_renamed() {
    let lines =
        ["VADD", "ARSET", "BACKUP", "TS.ADD", "JSON.GET"].map(|name| format!("rename-command {name} ''"));
    let server = Server::start(Kind::Balas, &lines.each_ref().map(String::as_str));
    assert!(server.ask_line("JSON.GET key").starts_with("-ERR unknown command"));
}
