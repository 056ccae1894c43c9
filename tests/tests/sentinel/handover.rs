//! What the clients and replicas of a master see when it gives up its role.

use balas_tests::server::{Kind, Server, both, free_port};
use balas_tests::wait::{SOON, wait_until};

#[test]
fn only_a_monitored_master_closes_blocked_clients_without_an_error() {
    for (name, expected) in [("application", Some("-UNBLOCKED")), ("sentinel-0123abcd-cmd", None)] {
        let server = Server::start(Kind::Balas, &[]);
        let [mut named, mut popping, mut waiting, mut redirected] = [(); 4].map(|()| server.client());
        named.ok(&["CLIENT", "SETNAME", name]);
        redirected.ok(&["CLIENT", "CAPA", "REDIRECT"]);
        popping.send(&["BRPOP", "jobs", "0"]);
        redirected.send(&["BRPOP", "jobs", "0"]);
        waiting.send(&["WAIT", "1", "0"]);
        wait_until("the clients are blocked", SOON, || server.info("blocked_clients") == "3");
        server.ok(&["REPLICAOF", "127.0.0.1", &free_port().to_string()]);
        assert!(redirected.receive().to_string().starts_with("-REDIRECT"));
        wait_until("no client is blocked", SOON, || server.info("blocked_clients") == "0");
        for mut client in [popping, waiting] {
            let reply = client.try_receive().ok().map(|reply| reply.to_string());
            assert_eq!(reply.as_deref().and_then(|reply| reply.split(' ').next()), expected);
            assert!(client.try_call(&["PING"]).is_err());
        }
    }
}

#[test]
fn failover_needs_no_periodic_acknowledgement() {
    for kind in both() {
        let master = Server::start_for_replication(Kind::Balas, &[]);
        let replica = Server::start_for_replication(kind, &["enable-debug-command yes"]);
        replica.replicate(master.port);
        master.ok(&["SET", "k", "1"]);
        replica.wait_until_in_sync(&master);
        replica.ok(&["DEBUG", "PAUSE-CRON", "1"]);
        master.ok(&["SET", "k", "2"]);
        master.ok(&["FAILOVER"]);
        master.wait_until_linked();
        assert_eq!([replica.ask_line("GET k"), replica.info("sync_full")], ["2", "0"]);
    }
}
