//! Drills: scripted incidents that are typical of container deployments, applied to a healthy group (a master, its
//! replicas and their Sentinels). Three checkers verify the expected outcome of each drill:
//!
//! * `data-is-kept`: the final master has every write that was at all times present on a running server. In drills
//!   where Redis would lose no writes, it has every accepted write.
//! * `one-writer`: in drills where Redis would lose no writes, two servers never accept writes at the same time.
//! * `master-accepts-writes`: a write outage lasts no longer than with Redis, plus the time that a restarted master
//!   waits for its Sentinels. There is no outage if the drill does not affect the master.

use super::check::Violation;
use super::data::Data;
use super::network::{Barrier, Proxy};
use super::scenario::settle;
use super::server::Dir;
use super::world::{DOWN_AFTER_MS, Host, World};
use crate::watch::HOLD_MS;

/// The time allowed for a client to find a writable master.
const CLIENT_MS: i64 = 1000;
/// The maximum write outage for a standard Redis Sentinel failover, allowing for a second election.
const FAILOVER_MS: i64 = DOWN_AFTER_MS + 5000;
/// The maximum write outage if the master reports itself as a replica, which Redis Sentinel tolerates for two extra
/// INFO periods.
const WRONG_ROLE_MS: i64 = FAILOVER_MS + 30_000;

/// The expected outcome of a drill.
struct Expected {
    outage_ms: i64,
    /// The writes that must survive, or `None` if all accepted writes must.
    kept: Option<Data>,
}

type Drill = fn(&mut World, Host) -> Result<Expected, Violation>;

const DRILLS: [(&str, Drill); 16] = [
    ("the master restarts", restart_master),
    ("the master restarts without data", restart_master_without_data),
    ("the master restarts while replicas lag", restart_master_with_lagging_replicas),
    ("the successor crashes, too", crash_successor_too),
    ("all servers restart, the master without data", restart_all_servers),
    ("rolling restart with the first configuration", rolling_restart),
    ("rolling restart without masterauth", rolling_restart_without_masterauth),
    ("all but the master are disturbed", disturb_the_others),
    ("repeated failovers", repeat_failovers),
    ("the master gets a new address", move_master),
    ("two servers exchange their addresses", exchange_addresses),
    ("a firewall or a proxy cuts the master off", isolate_master),
    ("a master that was cut off returns after its failover", replace_isolated_master),
    ("the master restarts behind a firewall", restart_master_behind_firewall),
    ("the container of the master vanishes", remove_container),
    ("the master hangs", pause_master),
];

/// Runs a random drill. Requires: all Sentinels and servers agree on the master.
pub(super) fn run(world: &mut World) -> Result<(), Violation> {
    world.pass(2500)?;
    let (name, drill) = DRILLS[world.rng.usize(..DRILLS.len())];
    if world.verbose {
        println!("drill: {name}");
    }
    (world.clients.accepted, world.clients.outage_ms) = (Vec::new(), 0);
    world.clients.two_writers_ms = None;
    let expected = drill(world, world.master())?;
    settle(world)?;
    world.pass(CLIENT_MS)?;
    world.clients.fixed = None;

    let violation = |checker, detail| {
        Err(Violation { checker, at_ms: world.now_ms, detail: format!("{name}: {detail}") })
    };
    if let Some(at_ms) = world.clients.two_writers_ms.filter(|_| expected.kept.is_none()) {
        return violation("one-writer", format!("two servers accept writes at {at_ms} ms"));
    }
    let data = world.server(world.master()).data;
    let kept = expected.kept.as_ref().map_or(&world.clients.accepted[..], std::slice::from_ref);
    if let Some(lost) = kept.iter().find(|write| !world.writes.contains(data, **write)) {
        return violation("data-is-kept", format!("write {} is lost", world.writes.offset(*lost)));
    }
    if world.clients.outage_ms > expected.outage_ms + CLIENT_MS {
        return violation("master-accepts-writes", format!("no write for {} ms", world.clients.outage_ms));
    }
    Ok(())
}

/// Crashes servers, and restarts them before Redis Sentinels would consider them down. Returns the downtime in
/// milliseconds.
fn restart(world: &mut World, hosts: &[Host], dir: Dir) -> Result<i64, Violation> {
    let longest_ms = if world.rng.bool() { 600 } else { DOWN_AFTER_MS - 1500 };
    let away_ms = world.rng.i64(0..longest_ms);
    hosts.iter().for_each(|&host| world.crash(host));
    world.pass(away_ms)?;
    hosts.iter().for_each(|&host| world.start_server(host, dir));
    Ok(away_ms)
}

fn replicas(world: &World, master: Host) -> Vec<Host> {
    world.servers().filter(|&host| host != master).collect()
}

fn restart_master(world: &mut World, master: Host) -> Result<Expected, Violation> {
    world.clients.fixed = Some(world.address(master));
    // Sometimes take one or all of the Sentinels down too, so that they miss the restart.
    let mut absent: Vec<Host> = world.sentinels().collect();
    absent.truncate([0, 0, 1, usize::MAX][world.rng.usize(..4)]);
    absent.iter().for_each(|&host| world.crash(host));
    let away_ms = restart(world, &[master], Dir::Intact)?;
    world.pass(1000)?;
    absent.iter().for_each(|&host| world.repair(host, false));
    Ok(Expected { outage_ms: away_ms + HOLD_MS + 1000, kept: None })
}

fn restart_master_without_data(world: &mut World, master: Host) -> Result<Expected, Violation> {
    let kept = Some(world.server(master).data);
    let dir = [Dir::Behind(20), Dir::WithoutData, Dir::Lost][world.rng.usize(..3)];
    world.clients.fixed = Some(world.address(master));
    let away_ms = restart(world, &[master], dir)?;
    // A master that has lost its directory does not know that it must wait for its Sentinels, so the writes that it
    // accepts after the restart may be lost.
    Ok(Expected { outage_ms: away_ms + HOLD_MS, kept: kept.filter(|_| dir == Dir::Lost) })
}

fn restart_master_with_lagging_replicas(world: &mut World, master: Host) -> Result<Expected, Violation> {
    let replicas = replicas(world, master);
    replicas.iter().for_each(|&host| world.pause(host));
    let lag_ms = world.rng.i64(200..2000);
    world.pass(lag_ms)?;
    world.crash(master);
    replicas.iter().for_each(|&host| world.repair(host, false));
    let away_ms = restart(world, &[master], Dir::Intact)?;
    Ok(Expected { outage_ms: away_ms + HOLD_MS, kept: None })
}

/// Crashes the master, and then all replicas before Redis Sentinels would have failed over. The replicas restart either
/// before the master without their data, or after the master with their data.
fn crash_successor_too(world: &mut World, master: Host) -> Result<Expected, Violation> {
    let (kept, replicas) = (Some(world.server(master).data), replicas(world, master));
    world.crash(master);
    let gap_ms = world.rng.i64(0..DOWN_AFTER_MS / 3);
    world.pass(gap_ms)?;
    let return_empty = world.rng.bool();
    replicas.iter().for_each(|&host| world.crash(host));
    if return_empty {
        replicas.iter().for_each(|&host| world.start_server(host, Dir::WithoutData));
    }
    world.pass(gap_ms)?;
    world.start_server(master, Dir::Intact);
    world.pass(2 * FAILOVER_MS)?;
    if !return_empty {
        replicas.iter().for_each(|&host| world.start_server(host, Dir::Intact));
    }
    Ok(Expected { outage_ms: FAILOVER_MS + HOLD_MS, kept })
}

fn restart_all_servers(world: &mut World, master: Host) -> Result<Expected, Violation> {
    world.crash(master);
    let away_ms = restart(world, &replicas(world, master), Dir::Intact)?;
    world.start_server(master, Dir::WithoutData);
    Ok(Expected {
        outage_ms: away_ms + FAILOVER_MS,
        kept: Some(world.server(replicas(world, master)[0]).data),
    })
}

/// Restarts the master and then its replicas. The configuration files are read-only, so each server starts in its
/// original role.
fn rolling_restart(world: &mut World, master: Host) -> Result<Expected, Violation> {
    let first_ms = restart(world, &[master], Dir::Intact)?;
    settle(world)?;
    world.pass(2500)?;
    let replicas = replicas(world, master);
    for &host in &replicas {
        world.crash(host);
        world.server_mut(host).master = Some(world.address(master));
    }
    let second_ms = restart(world, &replicas, Dir::Intact)?;
    Ok(Expected { outage_ms: first_ms.max(second_ms) + HOLD_MS, kept: None })
}

fn rolling_restart_without_masterauth(world: &mut World, master: Host) -> Result<Expected, Violation> {
    world.server_mut(master).can_log_in = false;
    world.pass(2500)?;
    let away_ms = restart(world, &[master], Dir::Intact)?;
    world.pass(15_000)?;
    restart(world, &replicas(world, master), Dir::Intact)?;
    world.pass(5000)?;
    world.server_mut(master).can_log_in = true;
    Ok(Expected { outage_ms: away_ms + HOLD_MS, kept: None })
}

/// Restarts the replicas and one Sentinel, some with new addresses or without their files.
fn disturb_the_others(world: &mut World, master: Host) -> Result<Expected, Violation> {
    let sentinels = world.sentinels();
    let sentinel = world.rng.usize(sentinels);
    world.crash(sentinel);
    let replicas = replicas(world, master);
    replicas.iter().for_each(|&host| world.crash(host));
    // Change the Sentinel's ID or its address, but not both: as in Redis, its peers would then count it twice when
    // computing the majority.
    if world.rng.bool() && world.sentinels().len() > 1 {
        world.lose_sentinel_conf(sentinel);
    } else {
        world.give_new_address(sentinel);
        world.give_new_address(replicas[0]);
    }
    let dir = if world.rng.bool() { Dir::Lost } else { Dir::Intact };
    restart(world, &replicas, dir)?;
    world.repair(sentinel, false);
    world.pass(15_000)?;
    Ok(Expected { outage_ms: 0, kept: None })
}

fn repeat_failovers(world: &mut World, _: Host) -> Result<Expected, Violation> {
    for _ in 0..3 {
        let master = world.master();
        world.crash(master);
        settle(world)?;
        world.clients.fixed = Some(world.address(master));
        world.start_server(master, Dir::Intact);
        settle(world)?;
    }
    Ok(Expected { outage_ms: FAILOVER_MS, kept: None })
}

/// Restarts the master at a new address. As with Helm charts, it starts as a replica of the master that the Sentinels
/// report.
fn move_master(world: &mut World, master: Host) -> Result<Expected, Violation> {
    world.crash(master);
    world.pass(100)?;
    world.give_new_address(master);
    settle(world)?;
    world.server_mut(master).master = Some(world.address(world.master()));
    world.start_server(master, Dir::Intact);
    world.pass(15_000)?;
    Ok(Expected { outage_ms: FAILOVER_MS, kept: None })
}

fn exchange_addresses(world: &mut World, master: Host) -> Result<Expected, Violation> {
    let replica = replicas(world, master)[0];
    [master, replica].into_iter().for_each(|host| world.crash(host));
    world.exchange_addresses(master, replica);
    restart(world, &[master, replica], Dir::Intact)?;
    Ok(Expected { outage_ms: WRONG_ROLE_MS, kept: None })
}

/// Isolates the running master, and restores connectivity before Redis Sentinels would replace it.
fn isolate_master(world: &mut World, master: Host) -> Result<Expected, Violation> {
    let proxy = [Proxy::None, Proxy::Changing, Proxy::Transparent][world.rng.usize(..3)];
    world.clients.fixed = Some(world.address(master));
    world.set_proxy(master, proxy);
    world.pass(4000)?;
    let barrier = world.random_barrier();
    world.isolate(master, barrier);
    let away_ms = world.rng.i64(0..DOWN_AFTER_MS - 2500);
    world.pass(away_ms)?;
    world.network.barriers.clear();
    world.pass(2 * DOWN_AFTER_MS)?;
    world.set_proxy(master, Proxy::None);
    Ok(Expected { outage_ms: if proxy == Proxy::Transparent { away_ms + HOLD_MS } else { 0 }, kept: None })
}

/// Isolates the master long enough for a failover, and checks that it stops accepting writes soon after it is reachable
/// again. Redis Sentinels would wait another eight seconds before demoting it.
fn replace_isolated_master(world: &mut World, master: Host) -> Result<Expected, Violation> {
    let kept = Some(world.server(master).data);
    world.isolate(master, Barrier::Refuses);
    world.pass(FAILOVER_MS)?;
    world.network.barriers.clear();
    world.pass(2 * CLIENT_MS)?;
    if world.master() != master && world.server(master).accepts_writes(world.now_ms) {
        let detail = "a replaced master that can be reached accepts writes".to_owned();
        return Err(Violation { checker: "one-writer", at_ms: world.now_ms, detail });
    }
    Ok(Expected { outage_ms: FAILOVER_MS, kept })
}

/// Restarts the master immediately, but keeps its Sentinels from reaching it for longer than it initially waits for
/// them (`HOLD_MS`).
fn restart_master_behind_firewall(world: &mut World, master: Host) -> Result<Expected, Violation> {
    world.clients.fixed = Some(world.address(master));
    world.network.barriers.insert(master, Barrier::Refuses);
    world.crash(master);
    world.start_server(master, Dir::Intact);
    world.pass(HOLD_MS + 500)?;
    world.network.barriers.clear();
    Ok(Expected { outage_ms: 2 * HOLD_MS, kept: None })
}

/// Removes the master's container: the process exits, and connection attempts time out instead of being refused.
fn remove_container(world: &mut World, master: Host) -> Result<Expected, Violation> {
    world.network.barriers.insert(master, Barrier::Drops);
    world.crash(master);
    world.pass(2 * DOWN_AFTER_MS)?;
    world.network.barriers.clear();
    world.start_server(master, Dir::Intact);
    Ok(Expected { outage_ms: HOLD_MS, kept: None })
}

/// Pauses the master long enough for a failover. As in Redis, once resumed it accepts writes until a Sentinel reaches
/// it, and those writes may be lost.
fn pause_master(world: &mut World, master: Host) -> Result<Expected, Violation> {
    let kept = Some(world.server(master).data);
    world.pause(master);
    world.pass(2 * DOWN_AFTER_MS)?;
    world.repair(master, false);
    Ok(Expected { outage_ms: DOWN_AFTER_MS + 1200, kept })
}
