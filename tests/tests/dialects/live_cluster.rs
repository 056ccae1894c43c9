//! A cluster moves from Redis to Valkey and back, node by node and through Balas, while clients write.

use super::sample::{Contents, LATER, LIBRARY, assert_follows, fill_common, fill_timed};
use balas_tests::cluster::Cluster;
use balas_tests::load::Router;
use balas_tests::resp::split_line;
use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, wait_until};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

const SHARDS: usize = 3;
/// The beginning of the keys that clients write.
const LIVE: &str = "live:";

/// Writes, each with a command that reads its effect, and the reply to that.
const WRITES: &[(&str, &str, &str)] = &[
    ("SET KEY:string v PXAT LATER", "PEXPIRETIME KEY:string", "LATER"),
    ("HSETEX KEY:hash PXAT LATER FIELDS 1 f 1", "HGET KEY:hash f", "1"),
    ("HINCRBYFLOAT KEY:float f 1.5", "HGET KEY:float f", "1.5"),
    ("RPUSH KEY:list a b", "LLEN KEY:list", "2"),
    ("SADD KEY:set a", "SCARD KEY:set", "1"),
    ("ZADD KEY:zset 2 a", "ZSCORE KEY:zset a", "2"),
    ("XGROUP CREATE KEY:stream g 0 MKSTREAM", "TYPE KEY:stream", "stream"),
    ("XADD KEY:stream * a 1", "XLEN KEY:stream", "1"),
    ("XREADGROUP GROUP g c STREAMS KEY:stream >", "XGROUP CREATECONSUMER KEY:stream g c", "0"),
];

/// A client that writes until it is stopped, and can be held.
#[derive(Default)]
struct Writer {
    is_stopped: AtomicBool,
    /// Locked during each round of writes.
    turn: std::sync::Mutex<()>,
    rounds: AtomicUsize,
}

impl Writer {
    /// Returns the confirmed writes: their key, and their index in [`WRITES`].
    fn run(&self, ports: Vec<u16>) -> Vec<(String, usize)> {
        let (mut router, mut confirmed) = (Router::new(ports), Vec::new());
        for key in
            (0..).map(|n| format!("{LIVE}{{{n}}}")).take_while(|_| !self.is_stopped.load(Ordering::Relaxed))
        {
            let turn = self.turn.lock().unwrap();
            let is_confirmed = |at: &usize| {
                let reply = router.try_call(&key, &split_line(&filled(WRITES[*at].0, &key)));
                reply.is_ok_and(|reply| !reply.is_error())
            };
            let count = (0..WRITES.len()).take_while(is_confirmed).count();
            drop(turn);
            confirmed.extend((0..count).map(|at| (key.clone(), at)));
            self.rounds.fetch_add(usize::from(count == WRITES.len()), Ordering::Relaxed);
            // Limits the number of keys, which are compared after each step.
            std::thread::sleep(Duration::from_millis(300));
        }
        confirmed
    }

    fn wait_for_more(&self) {
        let enough = self.rounds.load(Ordering::Relaxed) + 1;
        wait_until("more writes are confirmed", SOON, || self.rounds.load(Ordering::Relaxed) >= enough);
    }
}

/// Stops the writer, also if the test fails.
struct StopsWriter<'a>(&'a Writer);

impl Drop for StopsWriter<'_> {
    fn drop(&mut self) {
        self.0.is_stopped.store(true, Ordering::Relaxed);
    }
}

fn filled(line: &str, key: &str) -> String {
    line.replace("KEY", key).replace("LATER", LATER)
}

/// Starts another program in the directory of a replica.
fn replace(node: &mut Server, kind: Kind) {
    if kind != Kind::Balas {
        node.ok(&[
            "CONFIG",
            "SET",
            "rdb-dialect",
            if kind == Kind::Valkey9 { "valkey-9" } else { "redis-8.8" },
        ]);
    }
    node.restart_as(kind);
    node.wait_until_linked();
}

/// Replaces the replicas, promotes them, and replaces the former masters.
fn replace_all(cluster: &mut Cluster, kind: Kind, writer: &Writer) {
    let (masters, replicas): (Vec<usize>, Vec<usize>) =
        (0..2 * SHARDS).partition(|&at| cluster.nodes[at].is_master());
    replicas.iter().for_each(|&at| replace(&mut cluster.nodes[at], kind));
    cluster.wait_ok();
    for &at in &replicas {
        writer.wait_for_more();
        cluster.nodes[at].ok(&["CLUSTER", "FAILOVER"]);
        cluster.wait_promoted(at, SOON);
        cluster.wait_ok();
    }
    writer.wait_for_more();
    masters.iter().for_each(|&at| replace(&mut cluster.nodes[at], kind));
    cluster.wait_ok();
}

/// Returns the contents of the masters, without the keys of the writer.
fn sample_in(cluster: &Cluster) -> Contents {
    let masters = cluster.nodes.iter().filter(|node| node.is_master());
    masters.map(Contents::of).fold(Contents::default(), Contents::join).without(LIVE)
}

#[test]
fn a_cluster_moves_through_all_forks_under_load() {
    // No node may be taken for dead while it is replaced.
    let mut cluster =
        Cluster::start(&[Kind::Redis8; 2 * SHARDS], &["save 3600 1", "cluster-node-timeout 10000"]);
    cluster.form(SHARDS);
    let mut router = Router::new(cluster.ports());
    fill_common(4, |key, argv| router.call(key, argv));
    fill_timed(4, |key, argv| router.call(key, argv));
    cluster.nodes[..SHARDS].iter().for_each(|node| drop(node.call(&["FUNCTION", "LOAD", LIBRARY])));
    let (expected, writer, ports) = (sample_in(&cluster), Writer::default(), cluster.ports());
    let confirmed = std::thread::scope(|scope| {
        let writing = scope.spawn(|| writer.run(ports));
        let stop = StopsWriter(&writer);
        for kind in [Kind::Balas, Kind::Valkey9, Kind::Balas, Kind::Redis8] {
            replace_all(&mut cluster, kind, &writer);
            let _held = writer.turn.lock().unwrap();
            expected.assert_same(&format!("the cluster of {kind:?}"), &sample_in(&cluster));
            for (one, other) in cluster.nodes.iter().zip(&cluster.nodes[SHARDS..]) {
                if one.is_master() { assert_follows(one, other) } else { assert_follows(other, one) }
            }
        }
        drop(stop);
        writing.join().unwrap()
    });
    let mut router = Router::new(cluster.ports());
    for (key, at) in confirmed {
        let (write, read, reply) = WRITES[at];
        let found = router.call(&key, &split_line(&filled(read, &key))).to_string();
        assert_eq!(found, filled(reply, &key), "{} is lost", filled(write, &key));
    }
}
