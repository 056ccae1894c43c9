//! Tests of one Sentinel. The test answers for all other instances.

mod conf_file;
mod confirmation;
mod empty_servers;
mod fast_failover;
mod handover;
mod hellos;
mod histories;
mod names;
mod silent_peers;

use super::*;
use crate::hosts::HostCache;
use crate::notice::{AssignedRole, SentinelMessage, SentinelNotice};
use crate::settings::MasterOptions;
use crate::timing::TimingConfig;
use protocol::link::EndpointsDigest;
use std::collections::{BTreeSet, VecDeque};

const SELF: &str = "5e1f5e1f5e1f5e1f5e1f5e1f5e1f5e1f5e1f5e1f";
const MASTER: &str = "10.0.0.1";
const OLD_REPLICA: &str = "10.0.0.2";
const NEW_REPLICA: &str = "10.0.0.3";

/// How the other Sentinels vote.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Votes {
    ForUs,
    /// They say that the master is down until they are asked for their votes.
    ForUsWithoutAgreement,
    ForThemselves,
    None,
}

/// A Sentinel with a master, two replicas and two other Sentinels, `aaaa` and `bbbb`.
struct Bench {
    machine: SentinelMachine,
    rng: fastrand::Rng,
    hosts: HostCache,
    steady_ms: i64,
    unix_ms: i64,
    links: BTreeMap<LinkId, Address>,
    /// Hosts that do not answer.
    dead: BTreeSet<String>,
    /// Dead hosts refuse connections.
    refuses: bool,
    /// The master sees other addresses than the Sentinel.
    has_proxy: bool,
    /// The reply to INFO of each host.
    infos: BTreeMap<String, String>,
    /// The replies of other Sentinels to SENTINEL IS-MASTER-DOWN-BY-ADDR, if they agree and vote for this one.
    votes: Votes,
    /// The reply to SENTINEL SENTINELS of each host. The default is an empty list.
    peer_lists: BTreeMap<String, InstanceReply>,
    /// Whether the master refuses FAILOVER, as Redis before 6.2 does.
    refuses_handover: bool,
    /// All events as `channel text`.
    events: Vec<String>,
    /// All commands as `host command`, without PING, INFO and PUBLISH.
    commands: Vec<String>,
    /// The verdicts that were sent to the master.
    verdicts: Vec<AssignedRole>,
    /// All published messages, with their hosts.
    published: Vec<(String, SentinelMessage)>,
    saves: usize,
    /// Actions that follow, in this order.
    todo: VecDeque<SentinelAction>,
    performing: bool,
}

fn address(host: &str) -> Address {
    Address::new(host, 6379)
}

fn replica_info(master: &str, offset: u64, priority: i64) -> String {
    format!(
        "role:slave\nmaster_host:{master}\nmaster_port:6379\nmaster_link_status:up\n\
         slave_repl_offset:{offset}\nslave_priority:{priority}\n"
    )
}

impl Bench {
    fn new() -> Bench {
        let mut master = MasterConf::new("m", address(MASTER), 2);
        master.options = MasterOptions { down_after_ms: 5000, failover_timeout_ms: 20_000, ..master.options };
        for (id, host) in [("aaaa", "10.0.1.1"), ("bbbb", "10.0.1.2")] {
            master.sentinels.insert(id.to_owned(), Address::new(host, 26379));
        }
        let conf =
            SentinelConf { my_id: Some(SELF.to_owned()), masters: vec![master], ..SentinelConf::default() };
        let (mut rng, mut out) = (fastrand::Rng::with_seed(1), Vec::new());
        let (timing, hosts) = (TimingConfig::default(), HostCache::default());
        let (steady_ms, unix_ms) = (0, 1_000_000);
        let mut cx = Cx { steady_ms, unix_ms, timing: &timing, hosts: &hosts, rng: &mut rng, out: &mut out };
        let machine = SentinelMachine::new(&mut cx, conf, 26379, None);
        let master_info =
            format!("role:master\nslave0:ip={OLD_REPLICA},port=6379\nslave1:ip={NEW_REPLICA},port=6379\n");
        let infos = [
            (MASTER, master_info),
            (OLD_REPLICA, replica_info(MASTER, 100, 100)),
            (NEW_REPLICA, replica_info(MASTER, 200, 100)),
        ];
        Bench {
            machine,
            rng,
            hosts,
            steady_ms: 0,
            unix_ms: 1_000_000,
            links: BTreeMap::new(),
            dead: BTreeSet::new(),
            refuses: false,
            has_proxy: false,
            infos: infos.map(|(host, info)| (host.to_owned(), info)).into(),
            votes: Votes::ForUs,
            peer_lists: BTreeMap::new(),
            refuses_handover: false,
            events: Vec::new(),
            commands: Vec::new(),
            verdicts: Vec::new(),
            published: Vec::new(),
            saves: 0,
            todo: VecDeque::new(),
            performing: false,
        }
    }

    fn call<R>(&mut self, f: impl FnOnce(&mut SentinelMachine, &mut Cx<'_>) -> R) -> R {
        let (timing, mut out) = (TimingConfig::default(), Vec::new());
        let Bench { steady_ms, unix_ms, rng, hosts, .. } = self;
        let (steady_ms, unix_ms) = (*steady_ms, *unix_ms);
        let mut cx = Cx { steady_ms, unix_ms, timing: &timing, hosts, rng, out: &mut out };
        let result = f(&mut self.machine, &mut cx);
        self.todo.extend(out);
        if !self.performing {
            self.performing = true;
            while let Some(action) = self.todo.pop_front() {
                self.perform(action);
            }
            self.performing = false;
        }
        result
    }

    fn perform(&mut self, action: SentinelAction) {
        match action {
            SentinelAction::Connect { link, address, .. } if self.dead.contains(&address.host) => {
                let event = if self.refuses {
                    SentinelInput::ConnectRefused { link }
                } else {
                    SentinelInput::LinkDown { link, end: CloseKind::Broken }
                };
                self.call(|machine, cx| machine.step(cx, event));
            }
            SentinelAction::Connect { link, address, .. } => {
                self.links.insert(link, address);
                let endpoints = EndpointsDigest::from_bits(link.number()).expect("IDs begin at 1");
                self.call(|machine, cx| {
                    machine.step(cx, SentinelInput::LinkUp { link, local_ip: "10.0.1.3".into(), endpoints })
                });
            }
            SentinelAction::Send { link, command } => self.answer(link, &command),
            SentinelAction::Emit { channel, text, .. } => self.events.push(format!("{channel} {text}")),
            SentinelAction::SaveConfig => self.saves += 1,
            _ => {}
        }
    }

    fn answer(&mut self, link: LinkId, command: &[String]) {
        let host = self.links[&link].host.clone();
        if self.dead.contains(&host) {
            return;
        }
        let reply = match command[0].as_str() {
            "PING" => InstanceReply::Status("PONG".to_owned()),
            "SUBSCRIBE" => InstanceReply::Array(Vec::new()),
            "INFO" => InstanceReply::Text(self.infos.get(&host).cloned().unwrap_or_default()),
            "PUBLISH" => {
                self.published
                    .extend(SentinelMessage::parse(&command[2]).map(|message| (host.clone(), message)));
                let notice = SentinelNotice::parse(&command[2]).filter(|_| host == MASTER);
                let link = notice.as_ref().and_then(|notice| notice.link).filter(|_| !self.has_proxy);
                self.verdicts.extend(notice.map(|notice| notice.verdict));
                let info = self.infos.get(&host).and_then(|info| crate::InfoReply::parse(info).watch_state);
                info.map_or(InstanceReply::Integer(1), |watch_state| {
                    InstanceReply::Text(watch_state.for_sentinel(link).to_string())
                })
            }
            "SENTINEL" if command[1] == "SENTINELS" => {
                self.peer_lists.get(&host).cloned().unwrap_or(InstanceReply::Array(Vec::new()))
            }
            "SENTINEL" if command[1] == "MASTER" => InstanceReply::Error("NOPERM".to_owned()),
            "SENTINEL" => {
                let leader = match self.votes {
                    _ if command[5] == "*" => "*",
                    Votes::None => "*",
                    Votes::ForUs | Votes::ForUsWithoutAgreement => SELF,
                    Votes::ForThemselves => &host,
                };
                let epoch = command[4].parse::<u64>().expect("an epoch") as i64;
                let is_down = self.votes != Votes::ForUsWithoutAgreement || leader == "*";
                InstanceReply::Array(vec![
                    InstanceReply::Integer(is_down.into()),
                    InstanceReply::Text(leader.to_owned()),
                    InstanceReply::Integer(epoch),
                ])
            }
            _ => {
                self.commands.push(format!("{host} {}", command.join(" ")));
                if command.join(" ") == "SLAVEOF NO ONE" {
                    self.infos.insert(host, "role:master\n".to_owned());
                }
                match command[0].as_str() {
                    "EXEC"
                        if self.refuses_handover
                            && self
                                .commands
                                .iter()
                                .rev()
                                .nth(1)
                                .is_some_and(|last| last.contains("FAILOVER")) =>
                    {
                        InstanceReply::Error("EXECABORT".to_owned())
                    }
                    _ => InstanceReply::Status("OK".to_owned()),
                }
            }
        };
        self.call(|machine, cx| machine.step(cx, SentinelInput::Reply { link, reply }));
    }

    /// Runs the Sentinel for this time.
    fn pass(&mut self, ms: i64) {
        for _ in 0..ms / 100 {
            self.steady_ms += 100;
            self.unix_ms += 100;
            self.call(|machine, cx| machine.step(cx, SentinelInput::Tick));
        }
    }

    fn hello(&mut self, text: &str) {
        self.call(|machine, cx| machine.step(cx, SentinelInput::Hello { link: None, message: text.into() }));
    }

    fn has_event(&self, event: &str) -> bool {
        self.events.iter().any(|other| other == event)
    }
}

#[test]
fn a_failover_emits_the_events_of_redis() {
    let mut bench = Bench::new();
    bench.pass(12_000);
    bench.events.clear();
    bench.dead.insert(MASTER.to_owned());
    bench.pass(8000);
    let replica = format!("slave {NEW_REPLICA}:6379 {NEW_REPLICA} 6379 @ m {MASTER} 6379");
    let other = format!("slave {OLD_REPLICA}:6379 {OLD_REPLICA} 6379 @ m {MASTER} 6379");
    let master = format!("master m {MASTER} 6379");
    let expected = [
        format!("+sdown {master}"),
        format!("+odown {master} #quorum 2/2"),
        "+new-epoch 1".to_owned(),
        format!("+try-failover {master}"),
        format!("+vote-for-leader {SELF} 1"),
        format!("+elected-leader {master}"),
        format!("+failover-state-select-slave {master}"),
        format!("+selected-slave {replica}"),
        format!("+failover-state-send-slaveof-noone {replica}"),
        format!("+failover-state-wait-promotion {replica}"),
        format!("-role-change {replica} new reported role is master"),
        format!("+promoted-slave {replica}"),
        format!("+failover-state-reconf-slaves {master}"),
        format!("+switch-master m {MASTER} 6379 {NEW_REPLICA} 6379"),
        format!("+slave-reconf-sent {other}"),
    ];
    let shown = bench.events.len().min(expected.len());
    assert_eq!(bench.events[..shown], expected);
    assert_eq!(bench.machine.master_address("m"), Some(&address(NEW_REPLICA)));
    assert_eq!(bench.machine.conf().masters[0].config_epoch, 1);
    let view = bench.call(|machine, cx| machine.master_view(cx, "m")).expect("the master");
    assert_eq!((&*view[1].1, &*view[4].1), (NEW_REPLICA, "master,failover_in_progress"));

    bench.infos.insert(OLD_REPLICA.to_owned(), replica_info(NEW_REPLICA, 300, 100));
    bench.pass(2000);
    assert!(bench.has_event(&format!("+slave-reconf-done {other}")), "{:#?}", bench.events);
    assert!(bench.has_event(&format!("+failover-end {master}")));
    assert_eq!(bench.events.iter().filter(|event| event.starts_with("+switch-master")).count(), 1);
    let old = format!("+slave slave {MASTER}:6379 {MASTER} 6379 @ m {NEW_REPLICA} 6379");
    assert!(bench.has_event(&old), "the old master is monitored as a replica");
}

#[test]
fn another_sentinel_at_the_own_address_is_forgotten_when_it_falls_silent() {
    let mut bench = Bench::new();
    let hello = |id: &str| format!("10.0.1.3,26379,{id},0,m,{MASTER},6379,0");
    let earlier = "e".repeat(40);
    for round in 0..10 {
        if round < 5 {
            bench.hello(&hello(&earlier));
        }
        bench.pass(1900);
        bench.hello(&hello(SELF));
        assert_eq!(bench.machine.masters["m"].sentinels.contains_key(&earlier), round < 7, "round {round}");
    }
}

#[test]
fn without_votes_there_is_no_failover() {
    let mut bench = Bench::new();
    bench.votes = Votes::None;
    bench.pass(12_000);
    bench.dead.insert(MASTER.to_owned());
    bench.pass(20_000);
    assert!(bench.has_event(&format!("-failover-abort-not-elected master m {MASTER} 6379")));
    assert!(!bench.commands.iter().any(|command| command.contains("SLAVEOF")));
}

#[test]
fn replicas_with_priority_0_are_never_promoted() {
    let mut bench = Bench::new();
    bench.infos.insert(NEW_REPLICA.to_owned(), replica_info(MASTER, 200, 0));
    bench.pass(12_000);
    assert_eq!(bench.call(|machine, cx| machine.failover(cx, "m", false)), Ok(()));
    bench.pass(4000);
    assert_eq!(bench.machine.master_address("m"), Some(&address(OLD_REPLICA)));

    let mut bench = Bench::new();
    for host in [OLD_REPLICA, NEW_REPLICA] {
        bench.infos.insert(host.to_owned(), replica_info(MASTER, 200, 0));
    }
    bench.pass(12_000);
    let refused = bench.call(|machine, cx| machine.failover(cx, "m", false));
    assert_eq!(refused, Err(CommandError::NoGoodReplica));
}

#[test]
fn one_vote_per_epoch_which_is_saved_first() {
    let mut bench = Bench::new();
    let mut ask = |epoch, candidate: &'static str| {
        let saves = bench.saves;
        let opinion = bench
            .call(|machine, cx| machine.is_master_down_by_addr(cx, &address(MASTER), epoch, Some(candidate)));
        (opinion.vote, bench.saves - saves)
    };
    assert_eq!(ask(4, "aaaa"), (Some(("aaaa".to_owned(), 4)), 1));
    assert_eq!(ask(4, "bbbb"), (Some(("aaaa".to_owned(), 4)), 0));
    assert_eq!(ask(3, "bbbb"), (Some(("aaaa".to_owned(), 4)), 0));
    assert_eq!(ask(5, "bbbb"), (Some(("bbbb".to_owned(), 5)), 1));

    let conf = bench.machine.conf();
    let restarted = bench.call(|_, cx| SentinelMachine::new(cx, conf, 26379, None));
    bench.machine = restarted;
    let again =
        bench.call(|machine, cx| machine.is_master_down_by_addr(cx, &address(MASTER), 5, Some("aaaa")));
    assert_eq!(again.vote, None);
}

#[test]
fn a_hello_message_with_a_greater_config_epoch_changes_the_master() {
    let mut bench = Bench::new();
    bench.pass(1000);
    bench.hello(&format!("10.0.1.1,26379,aaaa,3,m,{NEW_REPLICA},6379,3"));
    assert_eq!(bench.machine.master_address("m"), Some(&address(NEW_REPLICA)));
    let from = format!("+config-update-from sentinel aaaa 10.0.1.1 26379 @ m {MASTER} 6379");
    assert!(bench.has_event(&from), "{:#?}", bench.events);
    bench.hello(&format!("10.0.1.2,26379,bbbb,3,m,{MASTER},6379,2"));
    assert_eq!(bench.machine.master_address("m"), Some(&address(NEW_REPLICA)));
}

#[test]
fn a_replica_that_the_leader_has_left_with_the_former_master_is_corrected_soon() {
    let mut bench = Bench::new();
    let run = |id: &str| format!("run_id:{}\n", id.repeat(40));
    bench.infos.insert(OLD_REPLICA.to_owned(), run("b") + &replica_info(MASTER, 100, 100));
    bench.pass(12_000);
    bench.infos.insert(NEW_REPLICA.to_owned(), run("c") + "role:master\n");
    bench.infos.insert(MASTER.to_owned(), run("a") + &replica_info(NEW_REPLICA, 100, 100));
    bench.hello(&format!("10.0.1.1,26379,aaaa,3,m,{NEW_REPLICA},6379,3"));
    bench.pass(15_000);
    let correction = format!("{OLD_REPLICA} SLAVEOF {NEW_REPLICA} 6379");
    assert!(bench.commands.contains(&correction), "{:#?}", bench.commands);
}

#[test]
fn a_clock_that_is_set_causes_tilt_mode() {
    let mut bench = Bench::new();
    bench.pass(12_000);
    bench.unix_ms -= 3_600_000;
    bench.dead.insert(MASTER.to_owned());
    bench.pass(25_000);
    assert!(bench.has_event("+tilt #tilt mode entered"));
    assert!(!bench.events.iter().any(|event| event.starts_with("+sdown")), "{:#?}", bench.events);
    bench.pass(10_000);
    assert!(bench.has_event("-tilt #tilt mode exited"));
    assert!(bench.has_event(&format!("+sdown master m {MASTER} 6379")));
}

#[test]
fn replicas_of_another_master_are_corrected() {
    let mut bench = Bench::new();
    bench.infos.insert(OLD_REPLICA.to_owned(), replica_info("10.9.9.9", 100, 100));
    bench.infos.insert(NEW_REPLICA.to_owned(), "role:master\n".to_owned());
    bench.pass(45_000);
    for host in [OLD_REPLICA, NEW_REPLICA] {
        let command = format!("{host} SLAVEOF {MASTER} 6379");
        assert!(bench.commands.contains(&command), "{command} in {:#?}", bench.commands);
    }
}

#[test]
fn a_sentinel_with_a_new_address_stays_the_same_one() {
    let mut bench = Bench::new();
    bench.hello(&format!("10.0.1.7,26379,aaaa,0,m,{MASTER},6379,0"));
    let sentinels = bench.machine.conf().masters.remove(0).sentinels;
    assert_eq!(sentinels.len(), 2);
    assert_eq!(sentinels["aaaa"], Address::new("10.0.1.7", 26379));
    // Another ID at a known address replaces the old one.
    bench.hello(&format!("10.0.1.7,26379,cccc,0,m,{MASTER},6379,0"));
    let sentinels = bench.machine.conf().masters.remove(0).sentinels;
    assert_eq!(sentinels.into_keys().collect::<Vec<_>>(), ["bbbb", "cccc"]);
}

#[test]
fn reset_forgets_replicas_and_sentinels() {
    let mut bench = Bench::new();
    bench.pass(1000);
    assert_eq!(bench.call(|machine, cx| machine.reset(cx, "x*")), 0);
    assert_eq!(bench.call(|machine, cx| machine.reset(cx, "*")), 1);
    let master = bench.machine.conf().masters.remove(0);
    assert!(master.replicas.is_empty() && master.sentinels.is_empty());
}

/// The leader has promoted a replica, and still reconfigures the others, when a later election returns the role to the
/// old master.
#[test]
fn a_later_election_overrides_a_failover_in_progress() {
    let mut bench = Bench::new();
    bench.pass(12_000);
    bench.dead.insert(MASTER.to_owned());
    bench.pass(8000);
    assert_eq!(bench.machine.master_address("m"), Some(&address(NEW_REPLICA)));
    bench.hello(&format!("10.0.1.1,26379,aaaa,2,m,{MASTER},6379,2"));
    assert_eq!(bench.machine.master_address("m"), Some(&address(MASTER)));
    assert!(bench.has_event(&format!("+switch-master m {NEW_REPLICA} 6379 {MASTER} 6379")));
}

#[test]
fn a_master_that_was_restarted_as_a_replica_returns_if_no_replica_is_suitable() {
    let mut bench = Bench::new();
    for host in [OLD_REPLICA, NEW_REPLICA] {
        bench.infos.insert(host.to_owned(), replica_info(MASTER, 200, 0));
    }
    bench.pass(12_000);
    bench.infos.insert(MASTER.to_owned(), replica_info(OLD_REPLICA, 200, 100));
    bench.pass(45_000);
    assert!(bench.commands.contains(&format!("{MASTER} SLAVEOF NO ONE")), "{:#?}", bench.events);
}

#[test]
fn check_quorum_counts_sentinels_that_are_up() {
    let mut bench = Bench::new();
    bench.pass(1000);
    let text = |bench: &Bench| bench.machine.check_quorum("m").map(|check| check.to_string());
    let ok = "OK 3 usable Sentinels. Quorum and failover authorization can be reached";
    assert_eq!(text(&bench), Ok(ok.to_owned()));
    bench.dead.extend(["10.0.1.1".to_owned(), "10.0.1.2".to_owned()]);
    bench.pass(7000);
    let error = "NOQUORUM 1 usable Sentinels. That is below the quorum of this master. That is not the \
        majority that a failover needs";
    assert_eq!(text(&bench), Ok(error.to_owned()));
    assert_eq!(bench.machine.check_quorum("x"), Err(CommandError::UnknownMaster));
}

#[test]
fn sentinels_that_do_not_exist_use_limited_memory() {
    let mut bench = Bench::new();
    for number in 0..10_000 {
        bench.hello(&format!(
            "10.1.{}.{},26379,{number:040},0,m,{MASTER},6379,0",
            number / 250,
            number % 250
        ));
    }
    assert_eq!(bench.machine.conf().masters[0].sentinels.len(), 100);
    // A message of an ignored Sentinel has no effect.
    bench.hello(&format!("10.2.0.1,26379,ffff,9,m,{OLD_REPLICA},6379,9"));
    assert_eq!(bench.machine.master_address("m"), Some(&address(MASTER)));
}

#[test]
fn set_changes_options_up_to_the_first_error() {
    let mut bench = Bench::new();
    let mut set = |line: &str| {
        let words: Vec<&str> = line.split(' ').collect();
        let result = bench.call(|machine, cx| machine.set(cx, "m", &words, |_| false));
        result.map_err(|error| error.to_string())
    };
    assert_eq!(set("quorum 3 auth-pass secret rename-command config CFG"), Ok(()));
    assert_eq!(
        set("failover-timeout 7 parallel-syncs x"),
        Err("Invalid argument 'x' for SENTINEL SET 'parallel-syncs'".to_owned())
    );
    let unknown = "Unknown option or number of arguments for SENTINEL SET 'quorum'";
    assert_eq!(set("quorum"), Err(unknown.to_owned()));
    assert!(set("notification-script /x").is_err_and(|text| text.starts_with("Reconfiguration of scripts")));
    let options = bench.machine.conf().masters.remove(0).options;
    assert_eq!((options.quorum, options.failover_timeout_ms, options.parallel_syncs), (3, 7, 1));
    assert_eq!((options.auth_pass.as_deref(), options.command("CONFIG")), (Some("secret"), "CFG"));
    assert!(bench.has_event(&format!("+set master m {MASTER} 6379 auth-pass ******")), "{:#?}", bench.events);
}

#[test]
fn a_coordinated_failover_lets_the_master_hand_over_its_role() {
    let mut bench = Bench::new();
    bench.pass(12_000);
    assert_eq!(bench.call(|machine, cx| machine.failover(cx, "m", true)), Ok(()));
    bench.pass(1000);
    let sent: Vec<&String> = bench.commands.iter().filter(|command| command.contains("FAILOVER")).collect();
    assert_eq!(sent, [&format!("{MASTER} FAILOVER TO {NEW_REPLICA} 6379 TIMEOUT 10000")]);
    assert!(!bench.commands.iter().any(|command| command.contains("SLAVEOF")));
    bench.infos.insert(NEW_REPLICA.to_owned(), "role:master\n".to_owned());
    bench.infos.insert(MASTER.to_owned(), replica_info(NEW_REPLICA, 200, 100));
    bench.pass(3000);
    assert_eq!(bench.machine.master_address("m"), Some(&address(NEW_REPLICA)));
    assert!(bench.commands.contains(&format!("{MASTER} CLIENT KILL TYPE normal")), "{:#?}", bench.commands);
}

#[test]
fn a_coordinated_failover_needs_votes() {
    let mut bench = Bench::new();
    bench.votes = Votes::None;
    bench.pass(12_000);
    assert_eq!(bench.call(|machine, cx| machine.failover(cx, "m", true)), Ok(()));
    bench.pass(15_000);
    assert!(!bench.commands.iter().any(|command| command.contains("FAILOVER")), "{:#?}", bench.commands);
    assert!(bench.events.iter().any(|event| event.starts_with("-failover-abort-not-elected")));
}

#[test]
fn the_old_master_becomes_a_replica_at_once() {
    let mut bench = Bench::new();
    bench.refuses_handover = true;
    bench.pass(12_000);
    assert_eq!(bench.call(|machine, cx| machine.failover(cx, "m", false)), Ok(()));
    bench.pass(500);
    let demotion = format!("{MASTER} SLAVEOF {NEW_REPLICA} 6379");
    assert!(bench.commands.contains(&demotion), "{:#?}", bench.commands);
}
