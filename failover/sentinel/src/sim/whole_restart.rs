//! Stops and then restarts all servers and Sentinels in random order. Their configuration files are either kept or
//! reset to the initial contents.

use super::check::{Checker, Violation};
use super::scenario::settle;
use super::server::Dir;
use super::world::{Host, World};
use protocol::link::grace_period_ms;

/// The Sentinels' `down-after-milliseconds`, chosen to exceed the time that it takes to stop, or to start, all hosts.
const DOWN_AFTER_MS: i64 = 60_000;
/// The time limit for the group to recover after the last host has started.
const HEALS_MS: i64 = 15_000;

/// Stops and restarts the whole group once. Returns whether a failover occurred during the shutdown. Checks:
///
/// * `data-is-kept`: no accepted write is lost.
/// * `group-heals`: all servers follow one master that accepts writes.
pub fn restart_whole_group(seed: u64, verbose: bool) -> Result<bool, Violation> {
    let mut world = World::new(seed, 2 + seed as usize % 2, 3, 2, DOWN_AFTER_MS);
    world.verbose = verbose;
    world.clients.fixed = Some(world.address(0));
    world.pass(15_000)?;
    settle(&mut world)?;
    let is_master_first = world.rng.usize(..4) == 0;
    if is_master_first {
        // Stop the master and wait out its grace period, so that the other hosts stop just before, during or after the
        // election.
        world.stop(0);
        world.pass(grace_period_ms(DOWN_AFTER_MS))?;
    }
    in_any_order(&mut world, |world, host| {
        if host != 0 || !is_master_first {
            world.stop(host);
        }
    })?;
    let has_failed_over = world.servers().skip(1).any(|host| world.server(host).master.is_none());
    if world.rng.bool() {
        for host in world.servers() {
            world.server_mut(host).master = (host != 0).then(|| world.address(0));
        }
    }
    if world.rng.bool() {
        world.sentinels().for_each(|host| world.lose_sentinel_conf(host));
        world.checker = Checker::new(world.sentinels().len());
    }
    in_any_order(&mut world, |world, host| match world.servers().contains(&host) {
        true => world.start_server(host, Dir::Intact),
        false => world.repair(host, false),
    })?;
    world.pass(HEALS_MS)?;

    let violation = |checker, detail| Err(Violation { checker, at_ms: world.now_ms, detail });
    if let Some(detail) = world.unsettled() {
        return violation("group-heals", detail);
    }
    let data = world.server(world.master()).data;
    match world.clients.accepted.iter().find(|write| !world.writes.contains(data, **write)) {
        Some(lost) => violation("data-is-kept", format!("write {} is lost", world.writes.offset(*lost))),
        None => Ok(has_failed_over),
    }
}

fn in_any_order(world: &mut World, step: impl Fn(&mut World, Host)) -> Result<(), Violation> {
    let mut hosts = Vec::from_iter(0..world.sentinels().end);
    world.rng.shuffle(&mut hosts);
    let longest_ms = [100, 3000, 10_000, 10_000][world.rng.usize(..4)];
    for host in hosts {
        let gap_ms = world.rng.i64(0..longest_ms);
        world.pass(gap_ms)?;
        step(world, host);
    }
    Ok(())
}
