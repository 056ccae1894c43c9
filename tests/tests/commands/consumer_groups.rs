//! Consumer groups: their lag, their state on replicas and after a restart, and their blocked readers.

use balas_tests::cluster::Cluster;
use balas_tests::compare::without_fields;
use balas_tests::resp::{Client, Value};
use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, wait_until};

const STREAMS: [&str; 3] = ["s0", "s1", "s2"];
const GROUPS: [&str; 2] = ["g0", "g1"];

fn field<'v>(map: &'v Value, name: &str) -> &'v Value {
    let pair = map.items().chunks(2).find(|pair| pair[0].bytes() == Some(name.as_bytes()));
    &pair.unwrap_or_else(|| panic!("no {name} in {map:?}"))[1]
}

/// Random commands that change streams and their groups.
struct Commands {
    rng: fastrand::Rng,
    /// No entry has a later ID.
    top: u64,
}

impl Commands {
    fn id(&mut self) -> u64 {
        self.top.saturating_sub(self.rng.u64(0..25))
    }

    fn next(&mut self) -> String {
        let (key, group) = (STREAMS[self.rng.usize(..STREAMS.len())], GROUPS[self.rng.usize(..GROUPS.len())]);
        let (consumer, count) = (format!("c{}", self.rng.u8(..6)), self.rng.u8(1..4));
        let (id, other_id, kept) = (self.id(), self.id(), self.rng.u8(..12));
        let read = format!("XREADGROUP GROUP {group} {consumer} COUNT {count}");
        let claim = format!("XCLAIM {key} {group} {consumer}");
        self.top += 1;
        let top = self.top;
        match self.rng.u8(..50) {
            0..14 => format!("XADD {key} {top} f v"),
            14 => format!("XADD {key} MAXLEN {kept} {top} f v"),
            15 => format!("XADD {key} MAXLEN ~ {kept} {top} f v"),
            16 => format!("XTRIM {key} MINID {id}"),
            17 => format!("XTRIM {key} MAXLEN {kept}"),
            18..21 => format!("XDEL {key} {id} {other_id} {}", top - 1),
            21..29 => format!("{read} STREAMS {key} >"),
            29 => format!("{read} STREAMS s0 s1 > >"),
            30..32 => format!("{read} NOACK STREAMS {key} >"),
            32..35 => format!("{read} STREAMS {key} 0"),
            35 => format!("XACK {key} {group} {id} {other_id}"),
            36 => format!("{claim} 0 {id} {other_id}"),
            37 => format!("{claim} 0 {id} {other_id} FORCE RETRYCOUNT {}", i64::MAX),
            38 => format!("{claim} 0 {id} LASTID {other_id}"),
            39 => format!("{claim} 1000000 {id}"),
            40 => format!("XAUTOCLAIM {key} {group} {consumer} 0 {id} COUNT {count}"),
            41 => format!("XAUTOCLAIM {key} {group} {consumer} 1000000 0"),
            42 => format!("XGROUP SETID {key} {group} {id}"),
            43..45 => format!("XGROUP DELCONSUMER {key} {group} {consumer}"),
            45 if count == 1 => format!("XGROUP DESTROY {key} {group}"),
            46 if count == 1 => format!("XSETID {key} {top} ENTRIESADDED {}", 2 * top),
            47 => format!("XGROUP CREATE {key} {group} $ MKSTREAM"),
            _ => format!("XGROUP CREATE {key} {group} 0 MKSTREAM"),
        }
    }

    /// Runs one command, or a transaction. Returns what it has run.
    fn run(&mut self, client: &mut Client) -> Vec<String> {
        let mut lines = vec![self.next()];
        if self.rng.u8(..5) == 0 {
            lines = vec!["MULTI".into(), self.next(), self.next(), self.next(), "EXEC".into()];
        }
        lines.iter().for_each(|line| drop(client.call_line(line)));
        lines
    }
}

/// Asserts that the lag of each group is the number of entries after its last ID, or unknown while there are
/// some. Returns how many lags are known and how many are not.
fn check_lags(client: &mut Client, history: &[String]) -> (usize, usize) {
    let (mut known, mut unknown) = (0, 0);
    for key in STREAMS {
        for group in client.call(&["XINFO", "GROUPS", key]).items() {
            let after = format!("({}", field(group, "last-delivered-id"));
            let unread = client.call(&["XRANGE", key, &after, "+"]).items().len() as i64;
            let lag = field(group, "lag").as_i64();
            let is_right = lag == Some(unread) || lag.is_none() && unread > 0;
            assert!(is_right, "{unread} unread in {key}: {group:?} after {history:#?}");
            *(if lag.is_some() { &mut known } else { &mut unknown }) += 1;
        }
    }
    (known, unknown)
}

/// Returns all streams with their groups, except for the times of consumers, which no command can set.
fn state(server: &Server, ignored: &[&str]) -> Vec<Value> {
    let ignored =
        [&["seen-time", "active-time", "radix-tree-keys", "radix-tree-nodes"][..], ignored].concat();
    let full = |key| server.call(&["XINFO", "STREAM", key, "FULL", "COUNT", "0"]);
    STREAMS.iter().map(|&key| without_fields(&full(key), &ignored)).collect()
}

fn seed() -> u64 {
    let seed = std::env::var("BALAS_DIFF_SEED").map_or(1, |seed| seed.parse().expect("a number"));
    println!("seed {seed}");
    seed
}

#[test]
fn lag_is_the_number_of_unread_entries() {
    let server = Server::start(Kind::Balas, &["stream-node-max-entries 4"]);
    let (mut client, mut commands) =
        (server.client(), Commands { rng: fastrand::Rng::with_seed(seed()), top: 0 });
    let (mut known, mut unknown) = (0, 0);
    for _ in 0..10 {
        client.ok(&["FLUSHALL"]);
        let mut history = Vec::new();
        for _ in 0..200 {
            history.extend(commands.run(&mut client));
            let counts = check_lags(&mut client, &history);
            (known, unknown) = (known + counts.0, unknown + counts.1);
        }
    }
    assert!(known > 2 * unknown, "{known} known, {unknown} unknown");
}

/// Redis 8 leaves a counter null in more cases than Balas. After XSETID and LASTID, its lag is wrong.
#[test]
fn counters_that_redis_8_knows_are_the_same() {
    let servers = Server::start_all(&[Kind::Redis8, Kind::Balas], &["stream-node-max-entries 4"]);
    let mut clients = [servers[0].client(), servers[1].client()];
    let (mut commands, mut compared) = (Commands { rng: fastrand::Rng::with_seed(seed()), top: 0 }, 0);
    for _ in 0..10 {
        let mut history = vec!["FLUSHALL".to_owned()];
        for _ in 0..200 {
            clients.iter_mut().for_each(|client| drop(client.call_line(history.last().unwrap())));
            for key in STREAMS {
                let [stock, balas] = clients.each_mut().map(|client| client.call(&["XINFO", "GROUPS", key]));
                assert_eq!(stock.items().len(), balas.items().len(), "{history:#?}");
                for (stock, balas) in stock.items().iter().zip(balas.items()) {
                    for name in ["entries-read", "lag"] {
                        let Some(expected) = field(stock, name).as_i64() else { continue };
                        let is_same = field(balas, name).as_i64() == Some(expected);
                        assert!(is_same, "{key}: {stock:?} and {balas:?} after {history:#?}");
                        compared += 1;
                    }
                }
            }
            let is_comparable = |line: &String| !line.starts_with("XSETID") && !line.contains("LASTID");
            history.extend(std::iter::repeat_with(|| commands.next()).find(is_comparable));
        }
    }
    assert!(compared > 5000, "{compared}");
}

#[test]
fn groups_are_the_same_on_replicas_and_after_restarts() {
    let directives = ["appendonly yes", "aof-use-rdb-preamble no", "stream-node-max-entries 4"];
    let mut master = Server::start_for_replication(Kind::Balas, &directives);
    let replicas = Server::start_all(&[Kind::Balas, Kind::Stock], &[]);
    replicas.iter().for_each(|replica| replica.replicate(master.port));
    let mut commands = Commands { rng: fastrand::Rng::with_seed(seed()), top: 0 };
    let [ours, stock] = &replicas[..] else { unreachable!() };
    replicas.iter().for_each(Server::wait_until_linked);
    for _ in 0..20 {
        let mut client = master.client();
        let history: Vec<String> = (0..50).flat_map(|_| commands.run(&mut client)).collect();
        replicas.iter().for_each(|replica| replica.wait_until_in_sync(&master));
        assert_eq!(state(ours, &[]), state(&master, &[]), "after {history:#?}");
        // Stock calculates the lag in its own way.
        assert_eq!(state(stock, &["lag"]), state(&master, &["lag"]), "after {history:#?}");
    }
    assert_eq!(ours.info("unexpected_error_replies"), "0");
    let (expected, expected_of_stock) = (state(&master, &[]), state(&master, &["lag"]));
    drop(replicas);
    master.restart();
    assert_eq!(state(&master, &[]), expected, "from the commands in the AOF");
    master.call(&["BGREWRITEAOF"]);
    wait_until("the AOF is rewritten", SOON, || master.info("aof_rewrites") == "1");
    master.restart();
    assert_eq!(state(&master, &[]), expected, "from the rewritten AOF");
    master.restart_as(Kind::Stock);
    assert_eq!(state(&master, &["lag"]), expected_of_stock, "from the rewritten AOF, in stock");
}

#[test]
fn a_replica_counts_reads_that_its_master_does_not_report() {
    let master = Server::start_for_replication(Kind::Stock, &[]);
    let replica = Server::start(Kind::Balas, &[]);
    replica.replicate(master.port);
    replica.wait_until_linked();
    (1..=5).for_each(|id| drop(master.ask_line(&format!("XADD s {id} f v"))));
    master.ask_line("XGROUP CREATE s g 0 ENTRIESREAD 0");
    master.ask_line("XREADGROUP GROUP g c COUNT 3 STREAMS s >");
    replica.wait_until_in_sync(&master);
    let groups = replica.call(&["XINFO", "GROUPS", "s"]);
    let counters = ["entries-read", "lag"].map(|name| field(&groups.items()[0], name).as_i64());
    assert_eq!(counters, [Some(3), Some(2)]);
}

#[test]
fn a_node_without_entries_is_not_stored() {
    let server = Server::start(Kind::Balas, &[]);
    for line in ["XADD s 1 f v", "XADD s 2 f v", "XDEL s 2", "XTRIM s MINID 2"] {
        server.ask_line(line);
    }
    server.ok(&[&b"RESTORE"[..], b"copy", b"0", server.call(&["DUMP", "s"]).bytes().unwrap()]);
    let copy = server.call(&["XINFO", "STREAM", "copy"]);
    assert_eq!(
        ["radix-tree-keys", "last-generated-id"].map(|name| field(&copy, name).to_string()),
        ["0", "2-0"]
    );
}

/// Sends a command on a new connection, and waits until it is blocked.
fn block(server: &Server, line: &str) -> Client {
    let (mut client, before) = (server.client(), server.info_number("blocked_clients"));
    client.send(&line.split(' ').collect::<Vec<_>>());
    wait_until("the client is blocked", SOON, || server.info_number("blocked_clients") > before);
    client
}

#[test]
fn blocked_readers_follow_a_stream_that_migrates() {
    let cluster = Cluster::start(&[Kind::Balas; 2], &[]);
    cluster.form(2);
    let [source, target] = &cluster.nodes[..] else { unreachable!() };
    for key in ["{b}moves", "{b}stays"] {
        source.ok(&["XGROUP", "CREATE", key, "g", "$", "MKSTREAM"]);
    }
    let mut of_one = block(source, "XREADGROUP GROUP g a BLOCK 0 STREAMS {b}moves >");
    let mut of_both = block(source, "XREADGROUP GROUP g b BLOCK 0 STREAMS {b}stays {b}moves > >");
    target.ok(&["CLUSTER", "SETSLOT", "3300", "IMPORTING", &source.id()]);
    source.ok(&["CLUSTER", "SETSLOT", "3300", "MIGRATING", &target.id()]);
    source.ok(&["MIGRATE", "127.0.0.1", &target.port.to_string(), "{b}moves", "0", "30000"]);
    assert_eq!(of_one.receive().to_string(), format!("-ASK 3300 {}", target.address()));
    assert!(of_both.receive().to_string().starts_with("-TRYAGAIN"));

    // ASKING lasts as long as the command is blocked.
    let mut asking = target.client();
    asking.ok(&["ASKING"]);
    asking.send(&["XREADGROUP", "GROUP", "g", "a", "BLOCK", "0", "STREAMS", "{b}moves", ">"]);
    wait_until("the client is blocked", SOON, || target.info("blocked_clients") == "1");
    let mut writer = target.client();
    writer.ok(&["ASKING"]);
    writer.call_line("XADD {b}moves 1-1 f v");
    assert_eq!(asking.receive().to_string(), "{b}moves\n1-1\nf\nv");
}

#[test]
fn a_blocked_command_is_checked_again_when_it_is_served() {
    let server = Server::start(Kind::Balas, &[]);
    for (setting, value, error) in [("min-replicas-to-write", "1", "-NOREPLICAS"), ("maxmemory", "1", "-OOM")]
    {
        let mut blocked = block(&server, "BLMOVE from to LEFT LEFT 0");
        let mut client = server.client();
        for line in ["MULTI", "RPUSH from x", &format!("CONFIG SET {setting} {value}"), "EXEC"] {
            client.call_line(line);
        }
        let reply = blocked.receive().to_string();
        assert!(reply.starts_with(error), "{reply}");
        client.ok(&["CONFIG", "SET", setting, "0"]);
        assert_eq!(client.ask(&["LPOP", "from"]), "x");
    }
}
