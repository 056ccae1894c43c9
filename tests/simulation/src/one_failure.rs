//! A shard with the default `replication-mode`, in a cluster, under Sentinel or without voters.
//!
//! Each round begins when the master reports its `failover_protection`, and has one failure while clients write. Afterward,
//! the shard must recover with every acknowledged write. A failed replica may pause writes only briefly.

mod writes;

use crate::operators::files;
use crate::operators::shard::{Running, Shard};
use crate::plan::one_failure::{Direction, Failure, FailureKind, Files};
use crate::plan::{Fault, Plan};
use crate::report::{self, note, violation};
use crate::servers::{Servers, fail, wait_at_most, wait_for};
use fastrand::Rng;
use std::thread::{self, sleep};
use std::time::Duration;
use writes::Writes;

/// The clients write for this long before a failure.
const WARM_UP: Duration = Duration::from_millis(300);
/// The clients write for this long after a failure, because its end can still cause an election.
const COOL_DOWN: Duration = Duration::from_millis(2500);
/// The longest pause of writes if only a replica fails, apart from the delays of clients, network and disks.
const LONGEST_PAUSE: Duration = Duration::from_secs(1);
/// A replica that has stalled repeatedly must keep up for some seconds before it is awaited again.
const LONGEST_REJOIN: Duration = Duration::from_secs(20);

pub(crate) fn run(plan: &Plan, servers: &Servers) {
    let (running, writes, rng) = (Running::default(), Writes::default(), &mut Rng::with_seed(plan.seed));
    thread::scope(|scope| {
        let mut shard = Shard::form(plan, servers, &running, scope);
        let mut master = wait_until_protected(&shard);
        for timed in &plan.faults {
            let Fault::Single(failure) = &timed.fault else { unreachable!("this plan has no other faults") };
            run_round(&mut shard, &writes, master, failure, rng);
            shard.heal("the shard does not recover");
            master = wait_until_protected(&shard);
            writes.check(servers, master, &shard.nodes);
        }
        shard.end();
    });
}

/// Returns the master as soon as it promises to survive a failure. In `async`, the checks run without that promise.
fn wait_until_protected(shard: &Shard) -> usize {
    wait_at_most(LONGEST_REJOIN, "the shard is not protected", || {
        let master = shard.check_health()?;
        let expected = if shard.voters.is_empty() { "crash" } else { "full" };
        match shard.info(master).text("failover_protection") {
            level if level == expected || shard.plan.is_asynchronous() => Ok(master),
            level => fail(format!("server {master} has failover_protection:{level}")),
        }
    })
}

fn run_round(shard: &mut Shard, writes: &Writes, master: usize, failure: &Failure, rng: &mut Rng) {
    let (servers, nodes) = (shard.servers, shard.nodes.clone());
    let replicas = nodes.iter().copied().filter(|node| *node != master);
    let positions = Vec::from_iter([master].into_iter().chain(replicas).chain(shard.voters.clone()));
    note(&format!("the positions are {positions:?}"));
    if failure.kind.files() == Some(Files::Old) {
        take_snapshot(shard, positions[failure.victims[0]]);
    }
    // Long failures would otherwise take most of the time.
    let pause = Duration::from_millis((failure.ms / 200).max(20));
    let mut repaired = Duration::ZERO;
    let longest_pause = writes.during(servers, &nodes, pause, rng.fork(), || {
        sleep(WARM_UP + Duration::from_micros(rng.u64(0..200_000)));
        note(&format!("{failure:?}"));
        repaired = cause(shard, failure, &positions);
        note("the failure is over");
        sleep(COOL_DOWN);
    });
    // Without its record, a master does not know that it has Sentinels. It acknowledges writes until one of them tells it.
    if failure.kind.files() == Some(Files::NoRecord) && failure.victims[0] == 0 && !shard.is_cluster() {
        writes.forget_since(master, repaired);
    }
    let is_only_replica = matches!(failure.victims[..], [position] if position != 0);
    // A replica that can only send may still acknowledge earlier writes, which counts as progress.
    let may_send = matches!(failure.kind, FailureKind::Partition { direction: Direction::Received, .. });
    let allowed = LONGEST_PAUSE * (1 + u32::from(may_send)) + pause + shard.plan.longest_commit();
    if is_only_replica && longest_pause > allowed {
        violation(&format!("writes have paused for {longest_pause:?} during {failure:?}"));
    }
}

fn take_snapshot(shard: &Shard, node: usize) {
    if shard.persists() && !shard.has_aof() {
        wait_for("a node does not save", || shard.servers.call(node, &["SAVE"]));
    }
    let dir = shard.servers.dir(node);
    files::copy(dir, &dir.with_extension("snapshot"));
}

/// Causes a failure, and repairs it. Returns when the repair began.
fn cause(shard: &mut Shard, failure: &Failure, positions: &[usize]) -> Duration {
    let at = |chosen: &[usize]| Vec::from_iter(chosen.iter().map(|position| positions[*position]));
    let (servers, victims, duration) =
        (shard.servers, at(&failure.victims), Duration::from_millis(failure.ms));
    match failure.kind {
        FailureKind::Pause => thread::scope(|scope| {
            for &victim in &victims {
                scope.spawn(move || servers.host(victim).stop_for(duration));
            }
        }),
        FailureKind::Partition { ref peers, direction, filter } => {
            servers.filter(&ways(&victims, &at(peers), direction), filter, duration);
        }
        FailureKind::Restart { cause, files } => {
            victims.iter().for_each(|victim| shard.stop(*victim, cause));
            sleep(duration);
            return start_again(shard, &victims, files);
        }
        FailureKind::Reboot { files, offline_ms } => {
            victims.iter().for_each(|victim| shard.cut_power(*victim));
            sleep(duration);
            let connect = || victims.iter().for_each(|victim| servers.host(*victim).set_online());
            if offline_ms == 0 {
                connect();
            }
            let started = start_again(shard, &victims, files);
            sleep(Duration::from_millis(offline_ms));
            connect();
            return started;
        }
    }
    report::elapsed()
}

/// Gives the first victim these files, and starts all victims. Returns the time before the first start.
fn start_again(shard: &mut Shard, victims: &[usize], files: Files) -> Duration {
    let dir = shard.servers.dir(victims[0]);
    match files {
        Files::Intact => {}
        Files::Old => {
            files::copy(&dir.with_extension("snapshot"), dir);
            files::sync(dir);
        }
        Files::NoData => files::empty(dir, &["nodes.", "replication-"]),
        Files::NoRecord => files::empty(dir, &["nodes."]),
    }
    let started = report::elapsed();
    victims.iter().for_each(|victim| shard.start(*victim));
    started
}

/// Returns the sender and the receiver of each link that a partition cuts.
fn ways(victims: &[usize], peers: &[usize], direction: Direction) -> Vec<(usize, usize)> {
    let pairs = victims.iter().flat_map(|&victim| peers.iter().map(move |&peer| (victim, peer)));
    let sent = pairs.clone().filter(|_| direction != Direction::Received);
    let received = pairs.map(|(victim, peer)| (peer, victim)).filter(|_| direction != Direction::Sent);
    sent.chain(received).collect()
}
