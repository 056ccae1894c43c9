//! Compares random queries with a scan of all keys, during writes, expiry, migrations and a failover.

use super::{CREATE, found, run};
use balas_tests::cluster::{Cluster, start_migration};
use balas_tests::load::Router;
use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, wait_until};
use fastrand::Rng;
use std::collections::BTreeMap;
use std::time::Duration;

const SEED: u64 = 1;
/// The slots of these hash tags are 3300, 7365 and 15495.
const HASH_TAGS: [&str; 3] = ["b", "c", "a"];
const TAGS: [&str; 3] = ["red", "green", "blue"];

type Fields = BTreeMap<String, String>;
type Test = Box<dyn Fn(&Fields) -> bool>;

/// Returns a query, and a test for the fields of a hash with the same meaning.
fn query(rng: &mut Rng, depth: u32) -> (String, Test) {
    let kind = rng.u32(..if depth == 0 { 2 } else { 5 });
    if kind == 0 {
        let tag = TAGS[rng.usize(..TAGS.len())];
        return (
            format!("@tag:{{{tag}}}"),
            Box::new(move |hash| hash.get("tag").is_some_and(|own| own == tag)),
        );
    }
    if kind == 1 {
        let range = rng.u32(..10)..=rng.u32(10..20);
        let text = format!("@n:[{} {}]", range.start(), range.end());
        return (
            text,
            Box::new(move |hash| hash.get("n").is_some_and(|n| range.contains(&n.parse().unwrap()))),
        );
    }
    let [(a, is_a), (b, is_b)] = [(); 2].map(|()| query(rng, depth - 1));
    match kind {
        2 => (format!("(-{a})"), Box::new(move |hash| !is_a(hash))),
        3 => (format!("({a} {b})"), Box::new(move |hash| is_a(hash) && is_b(hash))),
        _ => (format!("({a} | {b})"), Box::new(move |hash| is_a(hash) || is_b(hash))),
    }
}

struct Run {
    cluster: Cluster,
    router: Router,
    rng: Rng,
}

impl Run {
    fn write(&mut self) {
        let rng = &mut self.rng;
        let key = &*format!("doc:{{{}}}{}", HASH_TAGS[rng.usize(..3)], rng.u32(..15));
        let (tag, n) = (TAGS[rng.usize(..TAGS.len())], &*rng.u32(..20).to_string());
        let command: &[&str] = match rng.u32(..10) {
            0 => &["DEL", key],
            1 => &["HDEL", key, "tag"],
            2 => &["PEXPIRE", key, "1"],
            3 => &["HPEXPIRE", key, "1", "FIELDS", "1", "n"],
            4 => &["HSET", key, "n", n],
            _ => &["HSET", key, "n", n, "tag", tag],
        };
        let reply = self.router.call(key, command);
        assert!(!reply.is_error(), "{command:?}: {reply}");
        if command[0].ends_with("EXPIRE") {
            std::thread::sleep(Duration::from_millis(3));
        }
    }

    fn scan(&mut self) -> BTreeMap<String, Fields> {
        let masters = self.cluster.running().filter(|node| node.is_master());
        let keys: Vec<String> = masters.flat_map(|node| node.call(&["KEYS", "*"]).texts()).collect();
        let read = |key: String| {
            let words = self.router.call(&key, &["HGETALL", &key]).texts();
            (key, words.chunks(2).map(|pair| (pair[0].clone(), pair[1].clone())).collect::<Fields>())
        };
        keys.into_iter().map(read).filter(|(_, fields)| !fields.is_empty()).collect()
    }

    /// Writes, and compares. The search comes first, because the scan removes expired keys.
    fn rounds(&mut self, count: usize) {
        for _ in 0..count {
            (0..4).for_each(|_| self.write());
            let (text, matches) = query(&mut self.rng, 2);
            let result = self.search(&text);
            let keys: Vec<_> =
                self.scan().into_iter().filter(|(_, hash)| matches(hash)).map(|(key, _)| key).collect();
            assert_eq!(result, format!("{} {}", keys.len(), keys.join(" ")).trim(), "{text}, seed {SEED}");
        }
    }

    fn search(&mut self, text: &str) -> String {
        let nodes: Vec<&Server> = self.cluster.running().collect();
        found(&mut nodes[self.rng.usize(..nodes.len())].client(), "idx", text)
    }

    /// Counts the keys until `work` has ended. Keys that it moves must count once.
    fn count_during(&mut self, work: impl FnOnce(&Cluster) + Send) {
        let (count, cluster) = (self.scan().len().to_string(), &self.cluster);
        let mut client = cluster.nodes[2].client();
        std::thread::scope(|scope| {
            let worker = scope.spawn(|| work(cluster));
            while !worker.is_finished() {
                for command in ["FT.SEARCH idx *", "FT.AGGREGATE idx *", "FT.AGGREGATE idx * LOAD 1 tag"] {
                    let reply = client.call_line(&format!("{command} LIMIT 0 0")).to_string();
                    assert!(
                        reply == count || reply.starts_with("-TRYAGAIN"),
                        "{reply} of {count}, seed {SEED}"
                    );
                }
            }
        });
    }
}

fn move_keys(source: &Server, target: &Server, count: &str) {
    for key in source.call(&["CLUSTER", "GETKEYSINSLOT", "3300", count]).texts() {
        source.call(&["MIGRATE", "127.0.0.1", &target.port.to_string(), &key, "0", "60000"]);
    }
}

#[test]
fn searches_agree_with_a_scan() {
    let cluster = Cluster::start(&[Kind::Balas; 4], &["cluster-allow-replica-migration no"]);
    cluster.form(3);
    run(&mut cluster.nodes[1].client(), CREATE);
    wait_until("all have the index", SOON, || {
        cluster.running().all(|node| node.ask_line("FT._LIST") == "idx")
    });
    let mut run = Run { router: Router::new(cluster.ports()), cluster, rng: Rng::with_seed(SEED) };
    run.rounds(25);

    start_migration(3300, &run.cluster.nodes[0], &run.cluster.nodes[1]);
    run.count_during(|cluster| move_keys(&cluster.nodes[0], &cluster.nodes[1], "5"));
    run.rounds(10);
    run.count_during(|cluster| {
        move_keys(&cluster.nodes[0], &cluster.nodes[1], "100");
        for node in [1, 0] {
            cluster.nodes[node].ok(&["CLUSTER", "SETSLOT", "3300", "NODE", &cluster.nodes[1].id()]);
        }
        cluster.wait_ok();
    });
    run.rounds(5);

    run.count_during(|cluster| {
        let [target, source, ..] = &cluster.nodes[..] else { unreachable!() };
        source.ok(&["CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", "7365", "7365", "NODE", &target.id()]);
        wait_until("the keys have left", SOON, || source.ask_line("CLUSTER COUNTKEYSINSLOT 7365") == "0");
        cluster.wait_ok();
    });
    run.rounds(10);

    run.cluster.nodes[3].wait_until_in_sync(&run.cluster.nodes[0]);
    run.cluster.kill_in_view_of_all(0);
    run.cluster.wait_promoted(3, SOON);
    run.cluster.wait_ok();
    run.router = Router::new(run.cluster.running().map(|node| node.port).collect());
    run.rounds(15);
}
