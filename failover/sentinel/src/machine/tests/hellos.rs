//! Hello messages that arrive through a server, where any application may have published them.

use super::*;

const STRANGER: &str = "10.9.9.9";

impl Bench {
    /// Delivers a hello message of `aaaa` on a connection to the master.
    fn relay_new_master(&mut self, host: &str) {
        let link = self.links.iter().find(|(_, address)| address.host == MASTER).map(|(link, _)| *link);
        let message = format!("10.0.1.1,26379,aaaa,100,m,{host},6379,100");
        self.call(|machine, cx| machine.step(cx, SentinelInput::Hello { link, message }));
    }
}

#[test]
fn only_a_direct_hello_can_name_an_unknown_master() {
    let mut bench = Bench::new();
    bench.pass(1000);
    bench.relay_new_master(STRANGER);
    bench.pass(3000);
    assert!(!bench.links.values().any(|address| address.host == STRANGER));
    let conf = bench.machine.conf();
    assert_eq!((conf.current_epoch, conf.masters[0].config_epoch), (0, 0));

    bench.hello(&format!("10.0.1.1,26379,aaaa,1,m,{STRANGER},6379,1"));
    assert_eq!(bench.machine.master_address("m"), Some(&address(STRANGER)));
}

#[test]
fn a_relayed_hello_can_name_a_known_replica() {
    let mut bench = Bench::new();
    bench.pass(1000);
    bench.relay_new_master(NEW_REPLICA);
    assert_eq!(bench.machine.master_address("m"), Some(&address(NEW_REPLICA)));
}

/// A new Sentinel's file names a former master, which lists no replicas.
#[test]
fn a_relayed_hello_can_name_the_server_that_the_configured_master_follows() {
    let mut bench = Bench::new();
    bench.infos.insert(MASTER.to_owned(), replica_info(NEW_REPLICA, 200, 100));
    bench.pass(1000);
    bench.relay_new_master(NEW_REPLICA);
    assert_eq!(bench.machine.master_address("m"), Some(&address(NEW_REPLICA)));
}

#[test]
fn a_relayed_hello_gains_no_trust_by_waiting_for_a_name_lookup() {
    let mut bench = Bench::new();
    bench.machine.shared.options.resolve_hostnames = true;
    bench.pass(1000);
    bench.relay_new_master("stranger.test");
    bench.hosts.resolved("stranger.test", vec![STRANGER.parse().expect("an IP address")]);
    bench.call(|machine, cx| machine.step(cx, SentinelInput::NameResolved));
    assert_eq!(bench.machine.master_address("m"), Some(&address(MASTER)));
}
