mod confirmation;
mod duplicates;
mod elections;
mod in_sync;
mod lost_slots;
mod lost_winner;
mod open_slots;
mod password;
mod preferences;
mod replica_migration;
mod shard_id;
mod transfers;

use super::*;
use crate::id::NodeIp;
use crate::wire::{HeartbeatKind, Message, MessageBody, MessageType, ShortMessage};
use crate::{NodeFlags, NodesConf};
use protocol::Slot;
use protocol::link::EndpointsDigest;

/// Gets the sender, the receiver and a message, which it may change. Returns whether that arrives.
type Filter = dyn Fn(usize, usize, &mut Message<'_>) -> bool;

/// State machines without a network: messages arrive at once.
struct Cluster {
    now_ms: i64,
    rng: fastrand::Rng,
    machines: Vec<BusStateMachine>,
    /// The two ends of each connection, as (machine, link).
    links: Vec<((usize, LinkId), (usize, LinkId))>,
    actions: Vec<(usize, BusAction)>,
    incoming: u64,
    /// The attempts of this machine to connect fail.
    cannot_connect: Option<usize>,
    /// This machine can send messages, but gets none.
    deaf: Option<usize>,
    /// Only lease messages arrive.
    loses_heartbeats: bool,
    /// These machines get no ticks, and cannot be reached.
    absent: Vec<usize>,
    /// The two sides of a link see different addresses.
    has_proxy: bool,
    filter: Option<Box<Filter>>,
    /// Each machine's password. If this is not empty, a machine also learns when its peer closes a link.
    passwords: Vec<Option<u8>>,
}

impl Cluster {
    fn new(count: usize) -> Cluster {
        let mut cluster = Cluster {
            now_ms: 1_000_000,
            rng: fastrand::Rng::with_seed(42),
            machines: Vec::new(),
            links: Vec::new(),
            actions: Vec::new(),
            incoming: 0,
            cannot_connect: None,
            deaf: None,
            loses_heartbeats: false,
            absent: Vec::new(),
            has_proxy: false,
            filter: None,
            passwords: Vec::new(),
        };
        for at in 0..count {
            let mut out = Vec::new();
            let config = BusConfig {
                tcp_port: 7000 + at as u16,
                bus_port: 17000 + at as u16,
                ..BusConfig::for_node_timeout(1000)
            };
            let machine =
                BusStateMachine::new(&mut Cx::new(cluster.now_ms, &mut cluster.rng, &mut out), config);
            cluster.machines.push(machine);
        }
        cluster
    }

    fn call<T>(&mut self, at: usize, f: impl FnOnce(&mut BusStateMachine, &mut Cx<'_>) -> T) -> T {
        let mut out = Vec::new();
        let result = f(&mut self.machines[at], &mut Cx::new(self.now_ms, &mut self.rng, &mut out));
        for action in out {
            // This can cause further actions, which are stored after this one.
            self.actions.push((at, action.clone()));
            self.carry_out(at, &action);
        }
        result
    }

    fn carry_out(&mut self, at: usize, action: &BusAction) {
        match action {
            BusAction::Connect { link, bus_port, .. }
                if self.cannot_connect == Some(at)
                    || self.absent.contains(&usize::from(*bus_port - 17000)) =>
            {
                self.call(at, |m, cx| m.step(cx, BusEvent::LinkDown { link: *link }));
            }
            BusAction::Connect { link, bus_port, .. } => {
                let peer = usize::from(*bus_port - 17000);
                self.incoming += 1;
                let theirs = LinkId::incoming(self.incoming);
                self.links.push(((at, *link), (peer, theirs)));
                let ip = NodeIp::new("127.0.0.1").unwrap();
                let [endpoints, seen] =
                    [1, 1 + u64::from(self.has_proxy)].map(|bits| EndpointsDigest::from_bits(bits).unwrap());
                self.call(peer, |m, cx| {
                    m.step(
                        cx,
                        BusEvent::IncomingOpened { link: theirs, peer_ip: ip, local_ip: ip, endpoints: seen },
                    );
                });
                self.call(at, |m, cx| m.step(cx, BusEvent::LinkUp { link: *link, endpoints }));
            }
            BusAction::Send { frame, .. }
                if self.loses_heartbeats && ShortMessage::decode(frame).is_none() => {}
            BusAction::Send { link, frame } => {
                let ends = self.links.iter().find_map(|(a, b)| match (at, *link) {
                    end if end == *a => Some(*b),
                    end if end == *b => Some(*a),
                    _ => None,
                });
                if let Some((peer, theirs)) = ends.filter(|(peer, _)| self.deaf != Some(*peer)) {
                    let frame = match (&self.filter, Message::decode(frame)) {
                        (Some(passes), Ok(mut message)) => {
                            passes(at, peer, &mut message).then(|| message.encode_shared())
                        }
                        _ => Some(frame.clone()),
                    };
                    let Some(frame) = &frame else { return };
                    let [own, other] = [peer, at].map(|at| self.passwords.get(at).copied().flatten());
                    let proof = match own {
                        None => PasswordProof::NotNeeded,
                        Some(_) if own == other => PasswordProof::Proved,
                        Some(_) => PasswordProof::Missing,
                    };
                    self.machines[peer].set_password_proof(theirs, proof);
                    self.call(peer, |m, cx| m.step(cx, BusEvent::Packet { link: theirs, frame }));
                }
            }
            BusAction::Close { link } => {
                let end = (at, *link);
                let closed = self.links.extract_if(.., |(a, b)| end == *a || end == *b).next();
                if let Some((a, b)) = closed.filter(|_| !self.passwords.is_empty()) {
                    let (peer, link) = if end == a { b } else { a };
                    self.call(peer, |m, cx| m.step(cx, BusEvent::LinkDown { link }));
                }
            }
            _ => {}
        }
    }

    fn tick(&mut self, times: usize) {
        for _ in 0..times {
            self.now_ms += 100;
            for at in 0..self.machines.len() {
                if !self.absent.contains(&at) {
                    self.call(at, |m, cx| m.step(cx, BusEvent::Tick));
                }
            }
        }
    }

    fn id(&self, at: usize) -> String {
        self.machines[at].my_id().to_string()
    }

    /// Creates a cluster of nodes that know each other. The first `masters` nodes have the slots.
    fn connected(count: usize, masters: usize) -> Cluster {
        let mut cluster = Cluster::new(count);
        cluster.form(masters);
        cluster
    }

    fn form(&mut self, masters: usize) {
        let (count, cluster) = (self.machines.len(), self);
        for at in 0..masters {
            let share = 16384 / masters * at..16384 / masters * (at + 1);
            let end = if at + 1 == masters { 16384 } else { share.end };
            let slots: Vec<Slot> = (share.start..end).filter_map(|n| Slot::new(n as u16)).collect();
            cluster.call(at, |m, cx| m.add_slots(cx, &slots)).unwrap();
        }
        for at in 1..count {
            cluster.call(at, |m, cx| m.meet(cx, "127.0.0.1", 7000, 17000)).unwrap();
        }
        cluster.tick(80);
        assert!(cluster.machines.iter().all(|m| m.known_nodes() == count && m.is_state_ok()));
    }

    fn replica_of(&mut self, at: usize, master: usize) {
        let id = self.id(master);
        self.call(at, |m, cx| m.replicate(cx, id.as_bytes(), true)).unwrap();
        self.tick(20);
    }

    fn logged(&self, at: usize, text: &str) -> bool {
        self.actions.iter().any(|(who, action)| {
            *who == at && matches!(action, BusAction::Log { text: logged, .. } if logged.contains(text))
        })
    }
}

#[test]
fn a_cluster_forms_and_epochs_become_distinct() {
    let cluster = Cluster::connected(3, 3);
    let mut epochs: Vec<Epoch> = cluster.machines.iter().map(BusStateMachine::config_epoch).collect();
    epochs.sort();
    epochs.dedup();
    assert_eq!(epochs.len(), 3);
    let routing = cluster.machines[0].routing();
    assert!(routing.state_ok && routing.is_settled());
    assert!(routing.is_mine(Slot::new(0).unwrap()));
    assert_eq!(routing.owner(Slot::new(16383).unwrap()).unwrap().id, cluster.machines[2].my_id());
}

#[test]
fn the_founders_of_a_cluster_agree_without_waiting_for_regular_pings() {
    let mut cluster = Cluster::new(4);
    for at in 0..4 {
        let slots: Vec<Slot> =
            (0..16384).filter(|n| usize::from(n % 3) == at).filter_map(Slot::new).collect();
        cluster.call(at, |m, cx| m.add_slots(cx, &slots)).unwrap();
        cluster.call(at, |m, cx| m.set_config_epoch(cx, Epoch(at as u64 + 1))).unwrap();
        for other in 0..at as i64 {
            cluster.call(at, |m, cx| m.meet(cx, "127.0.0.1", 7000 + other, 17000 + other)).unwrap();
        }
    }
    cluster.tick(3);
    assert!(cluster.machines.iter().all(BusStateMachine::is_state_ok));
    let (master, replica) = (cluster.id(0), cluster.machines[3].my_id());
    cluster.call(3, |m, cx| m.replicate(cx, master.as_bytes(), true)).unwrap();
    assert!(cluster.machines.iter().all(|m| !m.node(&replica).unwrap().is_master()));
    // `redis-cli --cluster fix` removes a slot for a moment.
    let slot = [Slot::new(0).unwrap()];
    cluster.call(0, |m, cx| m.del_slots(cx, &slot)).unwrap();
    assert!(!cluster.machines[0].is_state_ok());
    cluster.call(0, |m, cx| m.add_slots(cx, &slot)).unwrap();
    assert!(cluster.machines[0].is_state_ok());
}

/// The first heartbeats on a link arrive while the voter does not know the sender yet.
#[test]
fn a_new_master_gets_its_lease_without_waiting_for_regular_pings() {
    for seed in 0..20 {
        let mut cluster = Cluster::new(3);
        cluster.rng.seed(seed);
        for at in 0..3 {
            let slots: Vec<Slot> =
                (0..16384).filter(|n| usize::from(n % 3) == at).filter_map(Slot::new).collect();
            let config = BusConfig { node_timeout_ms: 15_000, ..cluster.machines[at].config.clone() };
            cluster.machines[at].config = config;
            cluster.call(at, |m, cx| m.add_slots(cx, &slots)).unwrap();
            cluster.call(at, |m, cx| m.set_config_epoch(cx, Epoch(at as u64 + 1))).unwrap();
            cluster.call(at, |m, cx| m.meet(cx, "127.0.0.1", 7000, 17000)).unwrap();
        }
        let mut ticks_without_lease = 0;
        for _ in 0..100 {
            cluster.tick(1);
            let lacks_lease = |m: &BusStateMachine| m.is_state_ok() && m.writes_until_ms() <= cluster.now_ms;
            ticks_without_lease += usize::from(cluster.machines.iter().any(lacks_lease));
        }
        assert!(cluster.machines.iter().all(BusStateMachine::is_state_ok), "seed {seed}");
        assert!(ticks_without_lease <= 2, "seed {seed}: {ticks_without_lease} ticks");
    }
}

#[test]
fn the_offset_is_sent_only_after_all_writes_have_ended() {
    let mut cluster = Cluster::connected(4, 3);
    cluster.replica_of(3, 0);
    cluster.call(3, |m, cx| m.failover(cx, FailoverMode::Graceful)).unwrap();
    cluster.tick(5);
    assert!(cluster.actions.iter().any(|(at, a)| *at == 0 && matches!(a, BusAction::PauseWrites { .. })));
    // A write is still running, so the offset must not be sent yet.
    assert!(!cluster.logged(3, "Received replication offset for paused master"));
    cluster.call(0, |m, cx| m.step(cx, BusEvent::WritesPaused { repl_offset: 500 }));
    assert!(cluster.logged(3, "Received replication offset for paused master manual failover: 500"));
    assert!(cluster.machines[3].wants_offsets());
    cluster.tick(5);
    assert!(!cluster.machines[3].is_master(), "the replica has not processed the last 500 bytes");
    let facts = ReplicationStatus {
        repl_offset: 500,
        provenance: DatasetOrigin::Copy,
        ..ReplicationStatus::default()
    };
    cluster.call(3, |m, cx| m.step(cx, BusEvent::Replication(facts)));
    cluster.tick(5);
    assert!(cluster.machines[3].is_master() && !cluster.machines[0].is_master());
    let ends = |a: &(usize, BusAction)| a.0 == 0 && a.1 == BusAction::ResumeWrites;
    assert!(cluster.actions.iter().any(ends), "the old master did not resume writes");
}

#[test]
fn a_replaced_master_resumes_writes_after_its_role_and_its_routing_have_changed() {
    let mut cluster = Cluster::connected(4, 3);
    cluster.replica_of(3, 0);
    cluster.call(3, |m, cx| m.failover(cx, FailoverMode::Graceful)).unwrap();
    cluster.actions.clear();
    cluster.call(0, |m, cx| m.step(cx, BusEvent::WritesPaused { repl_offset: 0 }));
    cluster.tick(5);
    let changes = cluster.actions.iter().filter(|(at, _)| *at == 0).filter_map(|(_, action)| match action {
        BusAction::ReplicateFrom { .. } => Some("role"),
        BusAction::RoutingChanged => Some("routing"),
        BusAction::ResumeWrites => Some("resume"),
        _ => None,
    });
    let changes: Vec<_> = changes.skip_while(|change| *change == "routing").take(3).collect();
    assert_eq!(changes, ["role", "routing", "resume"]);
}

#[test]
fn facts_from_before_the_pause_do_not_lower_the_paused_offset() {
    let mut cluster = Cluster::connected(4, 3);
    cluster.replica_of(3, 0);
    cluster.call(3, |m, cx| m.failover(cx, FailoverMode::Graceful)).unwrap();
    cluster.loses_heartbeats = true;
    cluster.call(0, |m, cx| m.step(cx, BusEvent::WritesPaused { repl_offset: 500 }));
    cluster.loses_heartbeats = false;
    let facts = ReplicationStatus { repl_offset: 470, ..ReplicationStatus::default() };
    cluster.call(0, |m, cx| m.step(cx, BusEvent::Replication(facts)));
    cluster.tick(1);
    assert!(cluster.logged(3, "Received replication offset for paused master manual failover: 500"));
}

#[test]
fn a_manual_failover_times_out() {
    let mut cluster = Cluster::connected(4, 3);
    cluster.replica_of(3, 0);
    cluster.call(3, |m, cx| m.failover(cx, FailoverMode::Graceful)).unwrap();
    cluster.tick(60);
    assert!(
        cluster.logged(0, "Manual failover timed out.") && cluster.logged(3, "Manual failover timed out.")
    );
    assert!(cluster.actions.contains(&(0, BusAction::ResumeWrites)));
}

#[test]
fn a_master_that_has_not_heard_of_its_replica_yet_follows_its_failover() {
    let mut cluster = Cluster::connected(4, 3);
    let master = cluster.id(0);
    cluster.loses_heartbeats = true;
    cluster.call(3, |m, cx| m.replicate(cx, master.as_bytes(), true)).unwrap();
    cluster.loses_heartbeats = false;
    cluster.call(3, |m, cx| m.failover(cx, FailoverMode::Graceful)).unwrap();
    assert!(cluster.machines[0].is_in_manual_failover());
}

#[test]
fn a_link_is_closed_when_the_one_that_replaced_it_is_gone() {
    let mut cluster = Cluster::connected(3, 3);
    let in_use = cluster.links.iter().find(|(from, to)| (from.0, to.0) == (1, 0)).unwrap().1.1;
    let ping = cluster.actions.iter().rev().find_map(|(at, action)| match action {
        BusAction::Send { frame, .. } if *at == 1 && Message::decode(frame).is_ok() => Some(frame.clone()),
        _ => None,
    });
    // Node 1 looks for another node at the address of node 0, and closes this link when it gets the answer.
    let (link, ip) = (LinkId::incoming(1000), NodeIp::new("127.0.0.1").unwrap());
    let endpoints = EndpointsDigest::from_bits(1).unwrap();
    cluster.call(0, |m, cx| {
        m.step(cx, BusEvent::IncomingOpened { link, peer_ip: ip, local_ip: ip, endpoints });
        m.step(cx, BusEvent::Packet { link, frame: &ping.unwrap() });
        m.step(cx, BusEvent::LinkDown { link });
    });
    cluster.actions.clear();
    cluster.call(0, |m, cx| m.step(cx, BusEvent::Tick));
    assert!(cluster.actions.contains(&(0, BusAction::Close { link: in_use })));
}

#[test]
fn takeover_requests_no_votes() {
    let mut cluster = Cluster::connected(4, 3);
    cluster.replica_of(3, 0);
    cluster.call(3, |m, cx| m.failover(cx, FailoverMode::Takeover)).unwrap();
    assert!(cluster.machines[3].is_master());
    cluster.tick(10);
    assert!(!cluster.machines[0].is_master());
    let sent = |m: &BusStateMachine| m.stats().sent(MessageType::AuthRequest);
    assert_eq!(sent(&cluster.machines[3]), 0);
}

#[test]
fn a_vote_is_saved_before_it_is_sent() {
    let mut cluster = Cluster::connected(4, 3);
    cluster.replica_of(3, 0);
    cluster.call(3, |m, cx| m.failover(cx, FailoverMode::Force)).unwrap();
    let acks: Vec<usize> = (0..cluster.actions.len())
        .filter(|at| matches!(&cluster.actions[*at].1, BusAction::Send { frame, .. } if frame[13] == 6))
        .collect();
    assert!(!acks.is_empty());
    for at in acks {
        let voter = cluster.actions[at].0;
        let before = cluster.actions[..at].iter().rev().filter(|(who, _)| *who == voter);
        let saved = before.take(3).any(|(_, action)| *action == BusAction::SaveConfig { fsync: true });
        assert!(saved, "a vote was sent before it was on disk");
    }
}

/// While a node cannot store an epoch, it sends nothing.
#[test]
fn lost_pings_are_repeated_although_lease_messages_arrive() {
    let mut cluster = Cluster::connected(3, 3);
    cluster.loses_heartbeats = true;
    cluster.tick(8);
    let unanswered = |m: &BusStateMachine| m.nodes.iter().filter(|(_, node)| node.ping_sent_ms != 0).count();
    assert!(cluster.machines.iter().all(|m| unanswered(m) == 2));
    cluster.loses_heartbeats = false;
    let since_ms = cluster.now_ms;
    cluster.tick(30);
    for machine in &cluster.machines {
        let others = machine.nodes.iter().filter(|(idx, _)| *idx != machine.me);
        assert_eq!(others.filter(|(_, node)| node.pong_received_ms > since_ms).count(), 2);
    }
}

/// It connects again after each node timeout, and sends a ping.
#[test]
fn the_node_timeout_counts_from_the_first_ping_to_a_node_that_receives_nothing() {
    let mut cluster = Cluster::connected(4, 3);
    cluster.replica_of(3, 0);
    cluster.deaf = Some(3);
    cluster.tick(8);
    let id = cluster.id(3);
    let ping_sent_ms = |m: &BusStateMachine| m.nodes[m.lookup(id.as_bytes()).unwrap()].ping_sent_ms;
    let first_ms = ping_sent_ms(&cluster.machines[0]);
    assert_ne!(first_ms, 0);
    cluster.tick(50);
    assert_eq!(ping_sent_ms(&cluster.machines[0]), first_ms);
}

#[test]
fn a_message_on_an_idle_link_restarts_the_node_timeout() {
    let mut cluster = Cluster::connected(3, 3);
    let is_on_idle_link = |(_, action): &&(usize, BusAction)| {
        let BusAction::Send { frame, .. } = action else { return false };
        Message::decode(frame).is_ok_and(|message| message.header.balas.is_some_and(|f| f.is_on_idle_link))
    };
    let (sender, ping) = cluster.actions.iter().find(is_on_idle_link).cloned().unwrap();
    cluster.now_ms += 50;
    cluster.carry_out(sender, &ping);
    let id = cluster.machines[sender].my_id();
    let has_heard =
        |m: &BusStateMachine| m.nodes[m.nodes.find(&id).unwrap()].data_received_ms == cluster.now_ms;
    assert!(cluster.machines.iter().any(has_heard));
}

#[test]
fn gossip_does_not_add_a_forgotten_node() {
    let mut cluster = Cluster::connected(3, 3);
    let id = cluster.id(2);
    cluster.call(0, |m, cx| m.forget(cx, id.as_bytes())).unwrap();
    cluster.call(0, |m, cx| m.forget(cx, id.as_bytes())).expect("the second FORGET succeeds too");
    // The other node is informed by a ping extension, and gossip does not add the node again.
    cluster.tick(100);
    assert_eq!([0, 1].map(|at| cluster.machines[at].known_nodes()), [2, 2]);
}

#[test]
fn a_restored_machine_writes_the_same_file() {
    let mut cluster = Cluster::connected(4, 3);
    cluster.replica_of(3, 0);
    let (slot, peer) = (Slot::new(1).unwrap(), cluster.id(1));
    cluster.call(0, |m, cx| m.set_slot_migrating(cx, slot, peer.as_bytes())).unwrap();
    let text = cluster.machines[0].nodes_conf_text();
    let conf = NodesConf::parse(text.as_bytes(), false).unwrap();
    let config = cluster.machines[0].config().clone();
    let mut out = Vec::new();
    let again =
        BusStateMachine::restore(&mut Cx::new(cluster.now_ms, &mut cluster.rng, &mut out), config, &conf);
    assert_eq!(again.current_epoch(), cluster.machines[0].current_epoch());
    assert_eq!(again.last_vote_epoch(), cluster.machines[0].last_vote_epoch());
    // Only times and connections differ.
    let strip = |text: &str| -> Vec<String> {
        let words = |line: &str| {
            let kept = line.split(' ').enumerate().filter(|(at, _)| !matches!(at, 4 | 5 | 7));
            kept.map(|(_, word)| word.to_owned()).collect::<Vec<_>>().join(" ")
        };
        text.lines().map(words).collect()
    };
    assert_eq!(strip(&again.nodes_conf_text()), strip(&text));
}

#[test]
fn redis_7_0_gets_no_unknown_extensions() {
    let mut cluster = Cluster::connected(2, 2);
    let link = cluster.machines[0].links().into_iter().map(|l| l.link).find(|l| !l.is_incoming()).unwrap();
    // The other node replies like Redis 7.0, without a shard ID.
    let plain = |frame: &[u8]| {
        let mut message = Message::decode(frame).unwrap();
        let MessageBody::Heartbeat { kind, extensions, .. } = &mut message.body else { panic!() };
        *kind = HeartbeatKind::Pong;
        extensions.clear();
        message.encode()
    };
    let heartbeat = |actions: &[(usize, BusAction)], from: usize| {
        actions.iter().rev().find_map(|(at, action)| match action {
            BusAction::Send { frame, .. } if *at == from && frame[13] <= 1 => Some(frame.clone()),
            _ => None,
        })
    };
    let pong = plain(&heartbeat(&cluster.actions, 1).unwrap());
    cluster.call(0, |m, cx| m.step(cx, BusEvent::Packet { link, frame: &pong }));
    cluster.actions.clear();
    let mut out = Vec::new();
    cluster.now_ms += 2000;
    cluster.machines[0].step(&mut Cx::new(cluster.now_ms, &mut cluster.rng, &mut out), BusEvent::Tick);
    let out: Vec<_> = out.into_iter().map(|action| (0, action)).collect();
    let ping = heartbeat(&out, 0).expect("a ping is due");
    let MessageBody::Heartbeat { extensions, .. } = Message::decode(&ping).unwrap().body else { panic!() };
    assert_eq!(extensions, []);
    // Redis 7.2.11 looks the same until it has seen this flag.
    assert!(Message::decode(&ping).unwrap().header.message_flags.ext_data);
}

/// A MEET arrived, but the handshake of the receiver failed because a link was closed. So only one of the two nodes
/// knew the other.
#[test]
fn meet_is_repeated_if_the_handshake_failed() {
    let mut cluster = Cluster::new(2);
    cluster.cannot_connect = Some(1);
    cluster.call(0, |m, cx| m.meet(cx, "127.0.0.1", 7001, 17001)).unwrap();
    cluster.tick(8);
    assert_eq!(cluster.machines[0].known_nodes(), 2);
    cluster.tick(5);
    assert_eq!(cluster.machines[1].known_nodes(), 1, "its handshake must have timed out");
    cluster.cannot_connect = None;
    cluster.tick(30);
    let (first, second) = (cluster.machines[0].my_id(), cluster.machines[1].my_id());
    assert!(cluster.machines[0].node(&second).is_some() && cluster.machines[1].node(&first).is_some());
}

/// `redis-cli --cluster rebalance` sends four commands per slot, which would be slow if each waited for the disk.
#[test]
fn importing_a_slot_syncs_only_a_new_epoch() {
    let mut cluster = Cluster::connected(2, 2);
    let greatest =
        if cluster.machines[0].config_epoch() > cluster.machines[1].config_epoch() { 0 } else { 1 };
    let (me, other) = (cluster.id(greatest), cluster.id(1 - greatest));
    let slot = if greatest == 0 { Slot::new(16383) } else { Slot::new(0) }.unwrap();
    cluster.call(greatest, |m, cx| m.set_slot_importing(cx, slot, other.as_bytes())).unwrap();
    cluster.actions.clear();
    let before = cluster.machines[greatest].config_epoch();
    cluster.call(greatest, |m, cx| m.set_slot_node(cx, slot, me.as_bytes(), 0)).unwrap();
    assert_eq!(cluster.machines[greatest].config_epoch(), before);
    assert_eq!(cluster.actions[0], (greatest, BusAction::SaveConfig { fsync: false }));
    let slot = if greatest == 0 { Slot::new(0) } else { Slot::new(16383) }.unwrap();
    cluster.call(1 - greatest, |m, cx| m.set_slot_importing(cx, slot, me.as_bytes())).unwrap();
    cluster.actions.clear();
    cluster.call(1 - greatest, |m, cx| m.set_slot_node(cx, slot, other.as_bytes(), 0)).unwrap();
    assert_eq!(cluster.actions[0], (1 - greatest, BusAction::SaveConfig { fsync: true }));
}

/// Slots were migrated in quick succession, and messages of their old owners arrived after the migration. The old
/// owners had greater epochs by then, so the new owner returned the slot. But its old owner had been informed that it
/// was migrated, so each of the two nodes considered the other as the owner.
#[test]
fn an_imported_slot_is_kept_despite_older_messages() {
    let mut cluster = Cluster::connected(2, 2);
    let (slot, ids) = (Slot::new(0).unwrap(), [cluster.id(0), cluster.id(1)]);
    let logged = cluster.actions.iter().rev().find_map(|(at, action)| match action {
        BusAction::Send { frame, .. } if *at == 0 && frame[13] <= 1 => Some(frame.clone()),
        _ => None,
    });
    let logged = logged.expect("a heartbeat of the former owner");
    let mut late = Message::decode(&logged).unwrap();
    late.header.config_epoch = Epoch(50);
    late.header.current_epoch = Epoch(50);
    let late = late.encode();
    cluster.call(1, |m, cx| m.set_slot_importing(cx, slot, ids[0].as_bytes())).unwrap();
    cluster.call(1, |m, cx| m.set_slot_node(cx, slot, ids[1].as_bytes(), 0)).unwrap();
    let link = cluster.machines[1].links().into_iter().map(|l| l.link).find(|l| !l.is_incoming()).unwrap();
    cluster.call(1, |m, cx| m.step(cx, BusEvent::Packet { link, frame: &late }));
    assert!(cluster.machines[1].routing().is_mine(slot) && cluster.machines[1].config_epoch() > Epoch(50));
    assert!(!cluster.machines[0].routing().is_mine(slot), "the old owner must accept the greater epoch");

    // Later, the greater epoch gets the slot again.
    cluster.tick(30);
    let mut later = Message::decode(&logged).unwrap();
    later.header.config_epoch = Epoch(90);
    later.header.current_epoch = Epoch(90);
    let later = later.encode();
    let link = cluster.machines[1].links().into_iter().map(|l| l.link).find(|l| !l.is_incoming()).unwrap();
    cluster.call(1, |m, cx| m.step(cx, BusEvent::Packet { link, frame: &later }));
    assert!(!cluster.machines[1].routing().is_mine(slot));
}

/// Otherwise, the slot would have no owner here, and this master would refuse all commands until an administrator helps.
#[test]
fn a_slot_is_imported_from_the_successor_of_its_owner() {
    let mut cluster = Cluster::connected(4, 3);
    cluster.replica_of(3, 0);
    let (slot, old) = (Slot::new(0).unwrap(), cluster.id(0));
    cluster.call(1, |m, cx| m.set_slot_importing(cx, slot, old.as_bytes())).unwrap();
    for (successor, id) in [(3, cluster.id(3)), (0, old)] {
        cluster.call(successor, |m, cx| m.failover(cx, FailoverMode::Takeover)).unwrap();
        cluster.tick(20);
        let routing = cluster.machines[1].routing();
        assert!(routing.state_ok);
        assert_eq!(routing.owner(slot).map(|node| node.id.to_string()), Some(id.clone()));
        assert_eq!(routing.importing_from(slot).map(|node| node.id.to_string()), Some(id));
    }
}

#[test]
fn an_abandoned_import_does_not_hide_the_next_owner_of_its_slot() {
    let mut cluster = Cluster::connected(3, 3);
    let (slot, [old, new]) = (Slot::new(0).unwrap(), [0, 2].map(|at| cluster.id(at)));
    for at in [1, 2] {
        cluster.call(at, |m, cx| m.set_slot_importing(cx, slot, old.as_bytes())).unwrap();
    }
    cluster.call(2, |m, cx| m.set_slot_node(cx, slot, new.as_bytes(), 0)).unwrap();
    cluster.tick(20);
    assert!(cluster.machines.iter().all(|m| m.routing().owner(slot).unwrap().id.to_string() == new));
    assert!(cluster.machines[1].routing().importing_from(slot).is_some());
}

/// A compromised member could otherwise make all further elections impossible.
#[test]
fn no_message_raises_the_epoch_by_much() {
    let mut cluster = Cluster::connected(3, 3);
    let logged = cluster.actions.iter().rev().find_map(|(at, action)| match action {
        BusAction::Send { frame, .. } if *at == 0 && frame[13] <= 1 => Some(frame.clone()),
        _ => None,
    });
    let logged = logged.expect("a heartbeat");
    let mut message = Message::decode(&logged).unwrap();
    message.header.current_epoch = Epoch(u64::MAX);
    message.header.config_epoch = Epoch(u64::MAX);
    let message = message.encode();
    let (before, owner) = (
        cluster.machines[1].current_epoch().0,
        cluster.machines[1].routing().is_mine(Slot::new(6000).unwrap()),
    );
    for _ in 0..100 {
        let link = cluster.machines[1].links().into_iter().map(|l| l.link).find(|l| l.is_incoming()).unwrap();
        cluster.call(1, |m, cx| m.step(cx, BusEvent::Packet { link, frame: &message }));
    }
    let raised = cluster.machines[1].current_epoch().0 - before;
    assert!((1..1 << 30).contains(&raised), "raised by {raised}");
    assert_eq!(cluster.machines[1].routing().is_mine(Slot::new(6000).unwrap()), owner);
}

/// A master that was stopped reads all messages since then at once, and first those of one connection. If it believed
/// that its successor is a replica again, no node would own the slots.
#[test]
fn a_promoted_replica_stays_a_master_when_an_older_message_arrives() {
    let mut cluster = Cluster::connected(3, 2);
    cluster.replica_of(2, 1);
    let as_replica = cluster.actions.iter().rev().find_map(|(at, action)| match action {
        BusAction::Send { frame, .. } if *at == 2 && frame[13] <= 1 => Some(frame.clone()),
        _ => None,
    });
    cluster.call(2, |m, cx| m.failover(cx, FailoverMode::Takeover)).unwrap();
    cluster.tick(20);
    let slot = Slot::new(16383).unwrap();
    for at in 0..2 {
        let owner =
            |cluster: &Cluster| cluster.machines[at].routing().owner(slot).map(|node| node.id.to_string());
        assert_eq!(owner(&cluster), Some(cluster.id(2)));
        let links = cluster.machines[at].links();
        let link = links.into_iter().find(|link| link.node.to_string() == cluster.id(2)).unwrap().link;
        cluster.call(at, |m, cx| m.step(cx, BusEvent::Packet { link, frame: as_replica.as_ref().unwrap() }));
        assert_eq!(owner(&cluster), Some(cluster.id(2)));
    }
}

#[test]
fn damaged_messages_do_not_panic() {
    let mut cluster = Cluster::connected(3, 3);
    let links: Vec<LinkId> = cluster.machines[0].links().into_iter().map(|l| l.link).collect();
    let frames: Vec<_> = cluster
        .actions
        .iter()
        .filter_map(
            |(_, action)| if let BusAction::Send { frame, .. } = action { Some(frame.clone()) } else { None },
        )
        .take(200)
        .collect();
    let mut rng = fastrand::Rng::with_seed(7);
    for frame in frames {
        let mut noisy = frame.to_vec();
        for _ in 0..rng.usize(1..6) {
            let at = rng.usize(8..noisy.len());
            noisy[at] = rng.u8(..);
        }
        let link = links[rng.usize(..links.len())];
        let mut out = Vec::new();
        let cx = &mut Cx::new(cluster.now_ms, &mut cluster.rng, &mut out);
        cluster.machines[0].step(cx, BusEvent::Packet { link, frame: &noisy });
        cluster.machines[0].step(cx, BusEvent::Tick);
    }
}

/// The master is marked as FAIL although it is running and connected.
#[test]
fn a_replica_is_elected_only_after_its_master_has_stopped() {
    elect_while_the_master_runs(false);
}

/// The master has not answered with its final offset, so this is no manual failover yet.
#[test]
fn a_requested_failover_does_not_make_the_election_earlier() {
    elect_while_the_master_runs(true);
}

fn elect_while_the_master_runs(failover_is_requested: bool) {
    let mut cluster = Cluster::connected(4, 3);
    cluster.replica_of(3, 0);
    assert!(cluster.machines[0].writes_until_ms() > cluster.now_ms);
    let master_link = MasterLinkState::Up { last_interaction_ms: cluster.now_ms };
    let facts = ReplicationStatus { master_link, ..ReplicationStatus::default() };
    cluster.call(3, |m, cx| m.step(cx, BusEvent::Replication(facts)));
    if failover_is_requested {
        cluster.call(3, |m, cx| m.failover(cx, FailoverMode::Graceful)).unwrap();
    }
    let id = cluster.machines[0].my_id();
    for at in [1, 2] {
        cluster.call(at, |m, cx| {
            let failing = m.nodes.find(&id).unwrap();
            m.broadcast_fail(cx, failing);
        });
    }
    let mut writes_until_ms = 0;
    for _ in 0..100 {
        if cluster.machines[0].is_master() {
            writes_until_ms = cluster.machines[0].writes_until_ms();
            cluster.tick(1);
        }
    }
    assert!(cluster.machines[3].is_master());
    assert!(writes_until_ms <= cluster.now_ms, "{writes_until_ms} is after {}", cluster.now_ms);
}

/// It may have the latest writes. If it left, a replica with fewer would be elected.
#[test]
fn a_replica_stays_while_its_master_does_not_answer() {
    let mut cluster = Cluster::connected(5, 1);
    (2..5).for_each(|replica| cluster.replica_of(replica, 0));
    let (slot, orphaned) = (Slot::new(0).unwrap(), cluster.id(1));
    for at in [1, 0] {
        cluster.call(at, |m, cx| m.set_slot_node(cx, slot, orphaned.as_bytes(), 0)).unwrap();
    }
    let mut tick_with = |master_link| {
        for at in 2..5 {
            let facts = ReplicationStatus { master_link, ..ReplicationStatus::default() };
            cluster.call(at, |m, cx| m.step(cx, BusEvent::Replication(facts)));
        }
        cluster.tick(70);
        (2..5).filter(|&at| cluster.logged(at, "Migrating to orphaned master")).count()
    };
    assert_eq!(tick_with(MasterLinkState::Down { since_ms: 0 }), 0);
    assert_eq!(tick_with(MasterLinkState::Up { last_interaction_ms: 0 }), 1);
}

#[test]
fn without_replica_migration_a_master_that_loses_its_last_slot_stays_a_master() {
    let mut cluster = Cluster::new(2);
    let config = BusConfig { allow_replica_migration: false, ..cluster.machines[0].config().clone() };
    cluster.call(0, |m, cx| m.reconfigure(cx, config));
    let (slot, ids) = (Slot::new(0).unwrap(), [cluster.id(0), cluster.id(1)]);
    cluster.call(0, |m, cx| m.add_slots(cx, &[slot])).unwrap();
    cluster.call(1, |m, cx| m.meet(cx, "127.0.0.1", 7000, 17000)).unwrap();
    cluster.tick(20);
    cluster.call(1, |m, cx| m.set_slot_importing(cx, slot, ids[0].as_bytes())).unwrap();
    cluster.call(1, |m, cx| m.set_slot_node(cx, slot, ids[1].as_bytes(), 0)).unwrap();
    cluster.tick(20);
    assert!(cluster.machines[0].is_master() && !cluster.machines[0].routing().is_mine(slot));
}

#[test]
fn a_replica_uses_the_tls_port_as_soon_as_it_is_told_to() {
    let mut cluster = Cluster::connected(2, 1);
    cluster.replica_of(1, 0);
    let config = BusConfig { tls_port: 8000, ..cluster.machines[0].config().clone() };
    cluster.call(0, |m, cx| m.reconfigure(cx, config));
    cluster.tick(20);
    cluster.actions.clear();
    let config = BusConfig { tls_replication: true, ..cluster.machines[1].config().clone() };
    cluster.call(1, |m, cx| m.reconfigure(cx, config));
    assert!(
        matches!(cluster.actions[..], [(1, BusAction::ReplicateFrom { port: 8000, .. })]),
        "{:?}",
        cluster.actions
    );
}

#[test]
fn a_voter_knows_that_its_link_is_direct_as_soon_as_a_new_master_asks_for_a_lease() {
    let mut cluster = Cluster::new(6);
    for at in 0..6 {
        cluster.machines[at].config.node_timeout_ms = 60_000;
        let slots: Vec<Slot> = Slot::all().skip(at).step_by(6).collect();
        cluster.call(at, |m, cx| m.add_slots(cx, &slots)).unwrap();
    }
    (1..6).for_each(|at| cluster.call(at, |m, cx| m.meet(cx, "127.0.0.1", 7000, 17000)).unwrap());
    let mut checked = 0;
    for _ in 0..100 {
        cluster.tick(1);
        for machine in &cluster.machines {
            for (_, node) in machine.nodes.iter() {
                let links = [node.link, node.inbound].map(|link| machine.links.get(link?));
                if let [Some(outgoing), Some(incoming)] = links
                    && incoming.is_used_by_master
                {
                    assert!(outgoing.is_direct(), "{outgoing:?}");
                    checked += 1;
                }
            }
        }
    }
    assert!(checked > 0);
}
