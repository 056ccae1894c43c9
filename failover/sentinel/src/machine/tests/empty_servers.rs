//! Servers that have lost their data, and would be promoted for lack of a better one.

use super::*;

const KEYS: &str = "db0:keys=5\n";

/// Returns the INFO of a server that has started as a replica of `source`, and has never synced.
fn unsynced_replica(source: &str, more: &str) -> String {
    format!(
        "run_id:{}\nrole:slave\nmaster_host:{source}\nmaster_port:6379\nmaster_link_status:down\n\
         slave_repl_offset:0\nmaster_replid:unrelated\n{more}",
        "b".repeat(40)
    )
}

/// Restarts the master as a replica of `source`, after `change` has been applied. No replica is eligible. Returns
/// whether the master is promoted again.
fn is_restored(source: &str, more: &str, change: impl FnOnce(&mut Bench)) -> bool {
    let mut bench = Bench::new();
    bench.infos.entry(MASTER.to_owned()).and_modify(|info| info.push_str("master_replid:served\n"));
    for host in [OLD_REPLICA, NEW_REPLICA] {
        bench.infos.insert(host.to_owned(), replica_info(MASTER, 200, 0));
    }
    bench.pass(12_000);
    change(&mut bench);
    bench.infos.insert(MASTER.to_owned(), unsynced_replica(source, more));
    bench.pass(60_000);
    let elections = bench.events.iter().filter(|event| event.starts_with("+try-failover")).count();
    let is_restored = bench.commands.contains(&format!("{MASTER} SLAVEOF NO ONE"));
    assert!(is_restored || elections <= 2, "{elections} elections without a result");
    is_restored
}

fn stop_replica(bench: &mut Bench) {
    bench.dead.insert(OLD_REPLICA.to_owned());
}

#[test]
fn an_empty_master_is_restored_only_if_all_servers_answer_and_are_empty() {
    assert!(is_restored(OLD_REPLICA, "", |_| {}));
    assert!(!is_restored(OLD_REPLICA, "", stop_replica));
    assert!(!is_restored("10.9.9.9", "", |_| {}));
    for state in [KEYS, "loading:1\n"] {
        let change = |bench: &mut Bench| {
            bench.infos.insert(NEW_REPLICA.to_owned(), replica_info(MASTER, 200, 0) + state);
        };
        assert!(!is_restored(OLD_REPLICA, "", change), "{state}");
    }
}

#[test]
fn a_master_that_has_lost_nothing_is_restored_without_its_replica() {
    let stopped_cache = "sentinel_watch:role=settled,offset=0,stopped_cache=1\n";
    for state in [KEYS, "master_replid:served\n", stopped_cache] {
        assert!(is_restored(OLD_REPLICA, state, stop_replica), "{state}");
    }
}

/// A Balas server that follows itself would win an early election, which is repeated without a pause.
#[test]
fn an_empty_master_causes_no_early_election() {
    let watch = "sentinel_watch:role=settled,offset=0\n";
    assert!(is_restored(MASTER, watch, |_| {}));
    assert!(!is_restored(MASTER, watch, stop_replica));
}

#[test]
fn a_former_master_that_returns_empty_does_not_replace_its_failed_successor() {
    for (state, is_promoted) in [(KEYS, true), ("", false)] {
        let mut bench = Bench::new();
        bench.infos.insert(
            MASTER.to_owned(),
            format!("role:master\nmaster_replid:served\nslave0:{NEW_REPLICA},6379\n"),
        );
        bench.pass(12_000);
        bench.hello(&format!("10.0.1.1,26379,aaaa,1,m,{NEW_REPLICA},6379,1"));
        bench.dead.insert(NEW_REPLICA.to_owned());
        bench.infos.insert(MASTER.to_owned(), unsynced_replica(NEW_REPLICA, state));
        bench.pass(15_000);
        assert_eq!(bench.commands.contains(&format!("{MASTER} SLAVEOF NO ONE")), is_promoted, "{state}");
    }
}
