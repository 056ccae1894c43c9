//! The scenario of a run: drills (scripted incidents), random faults and their repair, and finally a master crash.

use super::check::Violation;
use super::drill;
use super::network::Proxy;
use super::world::{DOWN_AFTER_MS, Host, HostState, MASTER_NAME, World};

/// The settings of a run.
#[derive(Clone, Debug)]
pub struct Plan {
    pub servers: usize,
    pub sentinels: usize,
    /// How many Sentinels must agree that the master is down. Elections need a majority regardless of this value.
    pub quorum: usize,
    pub drills: usize,
    pub faults: usize,
    /// Print the events of the Sentinels.
    pub verbose: bool,
}

impl Default for Plan {
    fn default() -> Plan {
        Plan { servers: 3, sentinels: 3, quorum: 2, drills: 4, faults: 8, verbose: false }
    }
}

impl Plan {
    /// Returns the shell command that reproduces a run.
    pub fn command(&self, seed: u64) -> String {
        let Plan { servers, sentinels, quorum, drills, faults, .. } = self;
        format!(
            "cargo run -p balas-sentinel --example simulate_sentinels -- --seed {seed} --servers {servers} \
             --sentinels {sentinels} --quorum {quorum} --drills {drills} --faults {faults} --verbose true"
        )
    }
}

/// The result of a run without a violation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Outcome {
    /// The time from the final master crash until a majority of the Sentinels reported a new master.
    pub failover_ms: i64,
    pub elections_won: usize,
    pub steps: u64,
}

/// The time limit for all Sentinels and servers to agree after the faults. It allows for TILT mode, the delay between
/// failover attempts, and the delay before misconfigured replicas are reconfigured.
const SETTLE_MS: i64 = 240_000;

/// A scheduled action that undoes a fault.
#[derive(Clone, Copy)]
enum Repair {
    Process { host: Host, old_file: bool },
    Unblock { from: Host, to: Host },
    Network { host: Host },
}

/// Runs a scenario.
pub fn run(seed: u64, plan: &Plan) -> Result<Outcome, Violation> {
    let mut world = World::new(seed, plan.servers, plan.sentinels, plan.quorum, DOWN_AFTER_MS);
    world.verbose = plan.verbose;
    if !seed.is_multiple_of(3) {
        world.wait_for_replicas();
    }
    // Let the Sentinels discover each other first, so that they compute the majority from the full count.
    world.pass(15_000)?;
    settle(&mut world)?;

    for _ in 0..plan.drills {
        drill::run(&mut world)?;
    }

    let mut repairs: Vec<(i64, Repair)> = Vec::new();
    for _ in 0..plan.faults {
        inject(&mut world, &mut repairs)?;
        let next_ms = world.now_ms + world.rng.i64(0..12_000);
        repairs.sort_by_key(|(at_ms, _)| *at_ms);
        while repairs.first().is_some_and(|(at_ms, _)| *at_ms <= next_ms) {
            let (at_ms, repair) = repairs.remove(0);
            pass_until(&mut world, at_ms)?;
            apply(&mut world, repair);
        }
        pass_until(&mut world, next_ms)?;
    }
    for (at_ms, repair) in repairs {
        pass_until(&mut world, at_ms)?;
        apply(&mut world, repair);
    }
    settle(&mut world)?;
    let failover_ms = crash_the_master(&mut world)?;
    settle(&mut world)?;
    Ok(Outcome { failover_ms, elections_won: world.checker.elections_won, steps: world.steps })
}

/// Runs a scenario for each seed. The error contains the commands that reproduce the failed runs.
pub fn run_many(seeds: std::ops::Range<u64>, plan: &Plan) -> Result<Vec<Outcome>, String> {
    let mut outcomes = Vec::new();
    let mut failures = Vec::new();
    for seed in seeds {
        match run(seed, plan) {
            Ok(outcome) => outcomes.push(outcome),
            Err(violation) => {
                failures.push(format!("seed {seed}: {violation}\nto repeat: {}", plan.command(seed)));
            }
        }
    }
    if failures.is_empty() { Ok(outcomes) } else { Err(failures.join("\n")) }
}

fn pass_until(world: &mut World, at_ms: i64) -> Result<(), Violation> {
    world.pass((at_ms - world.now_ms).max(0))
}

/// Waits until all Sentinels report the same master, and all other servers replicate from it.
pub(super) fn settle(world: &mut World) -> Result<(), Violation> {
    let begun_ms = world.now_ms;
    while let Some(detail) = world.unsettled() {
        if world.now_ms - begun_ms > SETTLE_MS {
            return Err(Violation { checker: "replicas-follow", at_ms: world.now_ms, detail });
        }
        world.pass(500)?;
    }
    Ok(())
}

fn apply(world: &mut World, repair: Repair) {
    match repair {
        Repair::Process { host, old_file } => world.repair(host, old_file),
        Repair::Unblock { from, to } => {
            world.blocked.remove(&(from, to));
        }
        Repair::Network { host } => {
            world.network.barriers.remove(&host);
            world.set_proxy(host, Proxy::None);
        }
    }
}

/// Injects a random fault, and schedules its repair.
fn inject(world: &mut World, repairs: &mut Vec<(i64, Repair)>) -> Result<(), Violation> {
    let hosts = world.sentinels().end;
    let host = world.rng.usize(0..hosts);
    let longest_ms = [500, DOWN_AFTER_MS, 25_000, 25_000][world.rng.usize(..4)];
    let end_ms = world.now_ms + world.rng.i64(0..longest_ms);
    let is_server = world.servers().contains(&host);
    match world.rng.u8(0..12) {
        0..=2 => {
            world.crash(host);
            // Only servers restart with an old configuration file here, because a Sentinel would forget its votes.
            // `restart_with_old_file` covers that case.
            let old_file = is_server && world.rng.bool();
            repairs.push((end_ms, Repair::Process { host, old_file }));
        }
        3 | 4 => {
            world.pause(host);
            repairs.push((end_ms, Repair::Process { host, old_file: false }));
        }
        5 | 6 => {
            // Block traffic in one direction between this host and either one peer or all peers.
            let all = world.rng.bool();
            let one = world.rng.usize(0..hosts);
            let outgoing = world.rng.bool();
            for other in (0..hosts).filter(|&other| other != host && (all || other == one)) {
                let (from, to) = if outgoing { (host, other) } else { (other, host) };
                world.blocked.insert((from, to));
                repairs.push((end_ms, Repair::Unblock { from, to }));
            }
        }
        7 => {
            let change_ms = world.rng.i64(-4_000_000..4_000_000);
            let sentinels = world.sentinels();
            let host = world.rng.usize(sentinels);
            world.set_clock(host, change_ms);
        }
        8 => {
            let priority = if world.rng.bool() { 100 } else { world.rng.i64(1..200) };
            let servers = world.servers();
            let host = world.rng.usize(servers);
            world.set_priority(host, priority);
        }
        9 | 10 => {
            let servers = world.servers();
            let host = world.rng.usize(servers);
            let proxy = [Proxy::None, Proxy::Changing, Proxy::Transparent][world.rng.usize(..3)];
            world.set_proxy(host, proxy);
            world.pass(2000)?;
            let barrier = world.random_barrier();
            world.isolate(host, barrier);
            repairs.push((end_ms + 2000, Repair::Network { host }));
        }
        _ => {
            let is_calm = world.blocked.is_empty()
                && world.network.barriers.is_empty()
                && (0..hosts).all(|host| world.state(host) == HostState::Running)
                && world.unsettled().is_none();
            if is_calm {
                restart_with_old_file(world)?;
                fail_over(world)?;
            }
        }
    }
    Ok(())
}

/// Restarts a Sentinel with an old sentinel.conf. The Sentinel has forgotten which epochs it voted in, so it is given
/// time to learn the current epoch before the next election.
fn restart_with_old_file(world: &mut World) -> Result<(), Violation> {
    let sentinels = world.sentinels();
    let host = world.rng.usize(sentinels);
    world.crash(host);
    world.pass(1000)?;
    world.repair(host, true);
    world.pass(15_000)?;
    settle(world)
}

/// Simulates an operator running SENTINEL FAILOVER. Requires: no election is in progress.
fn fail_over(world: &mut World) -> Result<(), Violation> {
    let sentinels = world.sentinels();
    let host = world.rng.usize(sentinels);
    // Ignore errors: the request is refused if no replica is suitable.
    let _ = world.call(host, |machine, cx| machine.failover(cx, MASTER_NAME, false));
    settle(world)
}

/// Crashes the master. Returns the time in milliseconds until a majority of the Sentinels report a new master.
fn crash_the_master(world: &mut World) -> Result<i64, Violation> {
    let names = |world: &World| -> Vec<Host> {
        let machines = world.sentinels().filter_map(|host| world.machine(host));
        machines.filter_map(|machine| world.host_of(machine.master_address(MASTER_NAME)?)).collect()
    };
    let old = names(world)[0];
    world.crash(old);
    let begun_ms = world.now_ms;
    loop {
        world.pass(50)?;
        let named = names(world);
        let elsewhere = named.iter().filter(|host| **host != old).count();
        let passed_ms = world.now_ms - begun_ms;
        if elsewhere > named.len() / 2 {
            return Ok(passed_ms);
        }
        if passed_ms > SETTLE_MS {
            let detail = format!("host {old} has crashed, and was not replaced");
            return Err(Violation { checker: "failover", at_ms: world.now_ms, detail });
        }
    }
}
