//! The peak of resident memory while a dataset is loaded or replicated. It must fit where the running node has fitted.

use super::usage::peak_megabytes;
use balas_tests::server::{Kind, Server};

const MAXMEMORY_BYTES: usize = 48 << 20;
const CACHE: [&str; 2] = ["maxmemory 48mb", "maxmemory-policy allkeys-lru"];

fn start(directives: &[&str]) -> Server {
    Server::start_for_replication(Kind::Balas, &[&CACHE, directives].concat())
}

/// Writes `percent` of `maxmemory`, in new keys with values of one size.
fn fill(server: &Server, value_bytes: usize, percent: usize) {
    let (mut client, value) = (server.client(), "v".repeat(value_bytes));
    for batch in 0..MAXMEMORY_BYTES / 100 * percent / (value_bytes + 50) / 100 {
        let set = |key| ["SET".to_owned(), format!("{value_bytes}:{batch}:{key}"), value.clone()];
        client.send_all(&Vec::from_iter((0..100).map(set)));
        (0..100).for_each(|_| assert_eq!(client.receive().to_string(), "OK"));
    }
}

#[test]
fn a_full_sync_needs_no_room_for_two_datasets() {
    for mode in ["disabled", "flush-before-load"] {
        let (master, replica) = (start(&[]), start(&[&format!("repl-diskless-load {mode}")]));
        fill(&replica, 500, 90);
        fill(&master, 4000, 90);
        let before = peak_megabytes(&replica);
        replica.replicate(master.port);
        replica.wait_until_in_sync(&master);
        assert_eq!(replica.ask(&["DBSIZE"]), master.ask(&["DBSIZE"]));
        let growth = peak_megabytes(&replica) - before;
        assert!(growth < 12, "{mode}: {growth} MB");
    }
}

#[test]
fn the_gaps_of_evictions_are_closed_while_the_aof_is_loaded() {
    // With LRU, the gaps would depend on how many seconds the writes take.
    let mut server =
        start(&["appendonly yes", "auto-aof-rewrite-percentage 0", "maxmemory-policy allkeys-random"]);
    // Each size leaves most pages of the last one with a few keys. Without defragmentation, they add up.
    for value_bytes in [1000, 2000, 4000, 8000] {
        fill(&server, value_bytes, 100);
    }
    server.ok(&["CONFIG", "SET", "maxmemory-policy", "noeviction"]);
    let digest = server.ask(&["DEBUG", "DIGEST"]);
    let mut peak_with = |directive| {
        server.restart_with(&[directive, "maxmemory-policy noeviction"]);
        let peak = peak_megabytes(&server);
        println!("{directive}: {peak} MB");
        assert_eq!(server.ask(&["DEBUG", "DIGEST"]), digest);
        peak
    };
    let (without, with) = (peak_with("activedefrag no"), peak_with("activedefrag yes"));
    assert!(with + 8 < without, "{with} MB, and {without} MB without");
}
