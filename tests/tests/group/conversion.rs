//! Single servers and Sentinel deployments become groups, and go back, as the manual describes it.

use balas_tests::group::{GROUP, Members};
use balas_tests::sentinel::launch;
use balas_tests::server::{Kind, Server, both};
use balas_tests::wait::{SOON, wait_until};
use std::fs;

#[test]
fn a_running_server_becomes_a_group_and_takes_its_data_back() {
    for kind in both() {
        let single = Server::start_for_replication(kind, &["bind 127.0.0.1"]);
        single.ok(&["SET", "key", "old"]);
        let mut members = Members::new(3, &[&format!("replicaof 127.0.0.1 {}", single.port)]);
        members.servers.iter_mut().for_each(Server::restart);
        members.servers.iter().for_each(|member| member.wait_until_in_sync(&single));
        assert_eq!(members.field(0, "group-state").as_deref(), Some("joining"));
        single.ok(&["FAILOVER", "TO", "127.0.0.1", &members.servers[1].port.to_string()]);
        assert_eq!(members.wait_for_master(), 1);
        members.servers[1].ok(&["SET", "key", "new"]);

        single.wait_until_in_sync(&members.servers[1]);
        assert_eq!(members.voter(1).call(&["SENTINEL", "REPLICAS", GROUP]).items().len(), 2);
        members.servers[1].ok(&["FAILOVER", "TO", "127.0.0.1", &single.port.to_string()]);
        wait_until("the single server is the master", SOON, || single.info("role") == "master");
        members.servers.iter_mut().for_each(|member| _ = member.terminate());
        assert_eq!(single.ask_line("GET key"), "new");
    }
}

#[test]
fn a_member_logs_in_to_an_outsider_with_its_own_password() {
    let single = Server::start_for_replication(Kind::Balas, &["requirepass secret"]);
    let mut members =
        Members::new(3, &["requirepass secret", &format!("replicaof 127.0.0.1 {}", single.port)]);
    members.servers[0].restart();
    wait_until("it has synced", SOON, || members.server(0).ask(&["ROLE"]).contains("connected"));
}

#[test]
fn servers_that_were_stopped_around_a_failover_form_a_group() {
    let mut members = Members::start(&["appendonly yes"]);
    members.server(0).ok(&["SET", "key", "old"]);
    members.servers[0].terminate();
    let master = members.wait_for_master();
    members.server(master).ok(&["SET", "key", "new"]);
    members.servers[1..].iter_mut().for_each(|server| _ = server.terminate());
    for server in &mut members.servers {
        fs::remove_file(server.dir.join(format!("group-{}.conf", server.port))).unwrap();
        server.launch();
    }
    assert_eq!(members.server(members.wait_for_master()).ask(&["GET", "key"]), "new");
}

/// Restarts a server as a replica of `master`, with the `group-` lines if there are any.
fn restart(server: &mut Server, kind: Kind, group_lines: &[&str], master: u16) {
    if server.is_running() {
        server.terminate();
    }
    let path = server.dir.join("redis.conf");
    let conf = fs::read_to_string(&path).unwrap();
    let kept = conf.lines().filter(|line| {
        !["group-", "replicaof", "replication-mode"].iter().any(|name| line.starts_with(name))
    });
    fs::write(&path, Vec::from_iter(kept.chain(group_lines.iter().copied())).join("\n") + "\n").unwrap();
    if master != server.port {
        server.add_directives(&[&format!("replicaof 127.0.0.1 {master}")]);
    }
    server.restart_as(kind);
}

/// Starts a Sentinel on the port of a member's voter.
fn start_sentinel(members: &Members, member: usize, kind: Kind, master: u16) -> Server {
    let monitor = format!("sentinel monitor {GROUP} 127.0.0.1 {master} 2");
    let mut sentinel = Server::on_port(kind, members.voter_port(member), &["bind 127.0.0.1", &monitor]);
    launch(&mut sentinel);
    sentinel.wait_until_ready();
    sentinel
}

fn wait_for_peers(members: &Members) {
    wait_until("the first Sentinel knows the others", SOON, || {
        members.field(0, "num-other-sentinels").as_deref() == Some("2")
    });
}

/// Lets a Sentinel replace the master. Returns the new one.
fn fail_over(members: &Members, sentinel: usize, old: usize) -> usize {
    wait_until("the failover begins", SOON, || {
        members.voter(sentinel).ask(&["SENTINEL", "FAILOVER", GROUP]) == "OK"
    });
    let is_done = |new: usize| {
        let port = members.servers[new].port.to_string();
        new != old && (0..3).all(|at| at == new || members.servers[at].info("master_port") == port)
    };
    wait_until("the others follow the new master", SOON, || members.named_by(sentinel).is_some_and(is_done));
    members.named_by(sentinel).expect("a master")
}

#[test]
fn a_sentinel_deployment_becomes_a_group_and_goes_back() {
    for kind in both() {
        let mut members = Members::new(3, &["appendonly yes"]);
        let conf = fs::read_to_string(members.servers[0].dir.join("redis.conf")).unwrap();
        let group_lines = Vec::from_iter(conf.lines().filter(|line| line.starts_with("group-")));
        let first = members.servers[0].port;
        members.servers.iter_mut().for_each(|server| restart(server, kind, &[], first));
        members.servers[1..].iter().for_each(Server::wait_until_linked);
        let mut sentinels = [0, 1, 2].map(|member| start_sentinel(&members, member, kind, first));
        wait_for_peers(&members);
        let mut writes = 0;
        let mut write = |members: &Members, master: usize| {
            writes += 1;
            assert_eq!(members.servers[master].ask_line("INCR writes"), writes.to_string());
        };

        for member in [1, 2] {
            sentinels[member].ok(&["SENTINEL", "REMOVE", GROUP]);
            sentinels[member].terminate();
            members.servers[member].terminate();
            write(&members, 0);
            restart(&mut members.servers[member], Kind::Balas, &group_lines, first);
            members.servers[member].wait_until_in_sync(&members.servers[0]);
        }
        let second = fail_over(&members, 0, 0);
        let second_port = members.servers[second].port;
        sentinels[0].terminate();
        write(&members, second);
        restart(&mut members.servers[0], Kind::Balas, &group_lines, second_port);
        assert_eq!(members.wait_for_master(), second);
        write(&members, second);

        members.servers[second].ok(&["CONFIG", "SET", "replication-mode", "async"]);
        for member in (0..3).filter(|&member| member != second) {
            restart(&mut members.servers[member], kind, &[], second_port);
            write(&members, second);
            members.servers[member].wait_until_in_sync(&members.servers[second]);
            sentinels[member] = start_sentinel(&members, member, kind, second_port);
        }
        wait_for_peers(&members);
        let third = fail_over(&members, 0, second);
        let third_port = members.servers[third].port;
        restart(&mut members.servers[second], kind, &[], third_port);
        sentinels[second] = start_sentinel(&members, second, kind, third_port);
        write(&members, third);
        assert_eq!(members.wait_for_master(), third);
    }
}
