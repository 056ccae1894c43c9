use super::*;

const REFUSED: &str = "has not proved this node's password";
/// The replica that is replaced, and the place of the process that has its nodes.conf.
const REPLICA: usize = 3;
const COPY: usize = 4;

/// Returns three masters and a replica with these passwords.
fn with_passwords(passwords: [Option<u8>; 4]) -> Cluster {
    let mut cluster = Cluster::connected(4, 3);
    cluster.passwords = passwords.to_vec();
    cluster.replica_of(REPLICA, 0);
    cluster
}

/// Starts a process at place `at` from the nodes.conf of `from`. It announces the ports of place `announced`.
fn start(cluster: &mut Cluster, at: usize, from: usize, announced: usize) {
    let conf = NodesConf::parse(cluster.machines[from].nodes_conf_text().as_bytes(), false).unwrap();
    let config = BusConfig {
        tcp_port: 7000 + announced as u16,
        bus_port: 17000 + announced as u16,
        ..BusConfig::for_node_timeout(1000)
    };
    let mut out = Vec::new();
    let machine =
        BusStateMachine::restore(&mut Cx::new(cluster.now_ms, &mut cluster.rng, &mut out), config, &conf);
    disconnect(cluster, at);
    if at == cluster.machines.len() {
        cluster.machines.push(machine);
    } else {
        cluster.machines[at] = machine;
    }
}

fn disconnect(cluster: &mut Cluster, at: usize) {
    let ends: Vec<_> = cluster.links.extract_if(.., |(a, b)| a.0 == at || b.0 == at).collect();
    for (peer, link) in ends.into_iter().flat_map(|(a, b)| [a, b]) {
        cluster.call(peer, |m, cx| m.step(cx, BusEvent::LinkDown { link }));
    }
}

fn stop_replica(cluster: &mut Cluster) {
    cluster.absent.push(REPLICA);
    disconnect(cluster, REPLICA);
}

fn restart_masters(cluster: &mut Cluster) {
    (0..3).for_each(|at| start(cluster, at, at, at));
}

/// Returns the number of masters that have any link to the replica's ID on which it has been heard.
fn masters_that_accept(cluster: &Cluster) -> usize {
    let id = cluster.machines[REPLICA].my_id();
    let accepts = |m: &&BusStateMachine| m.answered_links(m.nodes.find(&id).unwrap()).next().is_some();
    cluster.machines[..3].iter().filter(accepts).count()
}

#[test]
fn a_copy_without_the_password_needs_an_introduction() {
    for (password, announced, restarts) in
        [(None, COPY, false), (Some(2), COPY, false), (None, REPLICA, false), (None, COPY, true)]
    {
        let mut cluster = with_passwords([Some(1); 4]);
        stop_replica(&mut cluster);
        if restarts {
            restart_masters(&mut cluster);
        }
        cluster.passwords.push(password);
        start(&mut cluster, COPY, REPLICA, announced);
        cluster.tick(30);
        assert_eq!(masters_that_accept(&cluster), 0, "{password:?} {announced} {restarts}");
        if announced == COPY {
            assert!(cluster.logged(1, REFUSED));
            cluster.call(1, |m, cx| m.meet(cx, "127.0.0.1", 7004, 17004)).unwrap();
            cluster.tick(30);
            assert_eq!(masters_that_accept(&cluster), 3);
        }
    }
}

#[test]
fn a_copy_at_the_address_of_another_node_is_refused() {
    let mut cluster = with_passwords([Some(1); 4]);
    stop_replica(&mut cluster);
    cluster.passwords[2] = None;
    start(&mut cluster, 2, REPLICA, 2);
    cluster.tick(30);
    let (machine, id) = (&cluster.machines[0], cluster.machines[REPLICA].my_id());
    assert_eq!(machine.nodes[machine.nodes.find(&id).unwrap()].address.bus_port, 17003);
}

#[test]
fn a_node_moves_if_it_has_the_password_or_never_had_it() {
    for password in [Some(1), None] {
        let mut cluster = with_passwords([Some(1), Some(1), Some(1), password]);
        stop_replica(&mut cluster);
        restart_masters(&mut cluster);
        cluster.passwords.push(password);
        start(&mut cluster, COPY, REPLICA, COPY);
        cluster.tick(30);
        assert_eq!(masters_that_accept(&cluster), 3, "{password:?}");
    }
}

#[test]
fn a_node_returns_at_its_address_with_any_password_and_is_exempt_until_it_proves_ours() {
    let mut cluster = with_passwords([Some(1); 4]);
    for password in [None, Some(1), Some(2), Some(1)] {
        cluster.passwords[REPLICA] = password;
        start(&mut cluster, REPLICA, REPLICA, REPLICA);
        cluster.tick(5);
        for machine in &cluster.machines {
            assert_eq!(machine.links().len(), 6, "{password:?}");
        }
        let proved = cluster.machines[0].nodes_conf().with_password;
        assert_eq!(proved.len(), if password == Some(1) { 3 } else { 2 });
        assert!(!cluster.logged(0, REFUSED));
    }
}

/// The masters' files are like those of Redis, which never checks a password on the bus.
#[test]
fn a_node_that_has_never_proved_the_password_may_return_at_a_new_address() {
    let mut cluster = with_passwords([None; 4]);
    stop_replica(&mut cluster);
    cluster.passwords = vec![Some(1), Some(1), Some(1), None, None];
    restart_masters(&mut cluster);
    start(&mut cluster, COPY, REPLICA, COPY);
    cluster.tick(30);
    assert_eq!(masters_that_accept(&cluster), 3);
}
