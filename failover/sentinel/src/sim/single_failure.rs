//! Masters that wait for their replicas, and a scenario that checks `no-acknowledged-write-is-lost` in one failure.

use super::check::Violation;
use super::data::Data;
use super::scenario::{Plan, settle};
use super::server::Dir;
use super::world::{DOWN_AFTER_MS, Host, World};
use roster::DropConfirmation;
use std::collections::{BTreeSet, VecDeque};

/// How long a master waits for a replica before it decides to drop it.
const DROP_AFTER_MS: i64 = 600;
/// The longest wait for a write if only a replica fails. This allows for the slowest simulated messages.
const REPLICA_FAILURE_MS: i64 = DROP_AFTER_MS + 1000;

/// A master's wait for its replicas.
#[derive(Default)]
pub(super) struct Roster {
    awaited: BTreeSet<Host>,
    /// The awaited replicas whose drop is not yet confirmed.
    dropped: BTreeSet<Host>,
    /// The writes that are not yet acknowledged, with their times.
    pub pending: VecDeque<(Data, i64)>,
}

impl World {
    /// Acknowledges the writes that all awaited replicas have, and drops replicas that lag.
    pub(super) fn acknowledge(&mut self, host: Host) {
        let mut roster = std::mem::take(&mut self.server_mut(host).roster);
        let server = self.server(host);
        if server.master.is_some() {
            return;
        }
        if server.watch.drop_confirmation() != DropConfirmation::Pending || self.skips_confirmation {
            std::mem::take(&mut roster.dropped).iter().for_each(|replica| _ = roster.awaited.remove(replica));
        }
        let linked = self.linked_replicas(host);
        for &replica in linked.iter().filter(|&&replica| self.server(replica).data == server.data) {
            roster.awaited.insert(replica);
            roster.dropped.remove(&replica);
        }
        while let Some(&(write, at_ms)) = roster.pending.front() {
            let lacks_write = |replica: &Host| !self.writes.contains(self.server(*replica).data, write);
            let lagging = BTreeSet::from_iter(roster.awaited.iter().copied().filter(lacks_write));
            if !lagging.is_empty() {
                if self.now_ms - at_ms >= DROP_AFTER_MS && !lagging.is_subset(&roster.dropped) {
                    roster.dropped = lagging;
                    self.server_mut(host).watch.request_confirmation();
                    self.deliver(host, &self.server(host).watch_state(self.now_ms).to_string());
                }
                break;
            }
            roster.pending.pop_front();
            self.clients.acknowledged.push((write, self.now_ms - at_ms));
        }
        self.server_mut(host).roster = roster;
    }
}

/// Runs one failure in a healthy group, while a client keeps writing to the first master. With `skips_confirmation`,
/// masters drop replicas by themselves. Returns whether the master was replaced.
pub fn fail_once(seed: u64, plan: &Plan, skips_confirmation: bool) -> Result<bool, Violation> {
    let mut world = World::new(seed, plan.servers, plan.sentinels, plan.quorum, DOWN_AFTER_MS);
    (world.verbose, world.skips_confirmation) = (plan.verbose, skips_confirmation);
    world.wait_for_replicas();
    world.clients.fixed = Some(world.address(0));
    world.pass(15_000)?;
    // Half of the failures end at about the time of an election.
    let durations = [0..DOWN_AFTER_MS, 4500..8000, 4500..8000, 8000..90_000];
    let duration_ms = world.rng.i64(durations[seed as usize % 4].clone());
    let failed = world.rng.usize(..4) / 3;
    inject(&mut world, failed);
    world.pass(duration_ms)?;
    world.blocked.clear();
    if world.started(failed) > 0 {
        world.start_server(failed, Dir::Intact);
    }
    world.repair(failed, false);
    world.pass(3000)?;
    settle(&mut world)?;

    let violation = |checker, detail| Err(Violation { checker, at_ms: world.now_ms, detail });
    let data = world.server(world.master()).data;
    for &(write, waited_ms) in &world.clients.acknowledged {
        let offset = world.writes.offset(write);
        if !world.writes.contains(data, write) {
            return violation("no-acknowledged-write-is-lost", format!("write {offset} is lost"));
        }
        if failed != 0 && waited_ms > REPLICA_FAILURE_MS {
            return violation("drops-are-confirmed", format!("write {offset} has waited for {waited_ms} ms"));
        }
    }
    Ok(world.master() != 0)
}

/// Crashes or pauses a server, or partitions it from random hosts in one or both directions.
fn inject(world: &mut World, failed: Host) {
    let hosts = 0..world.sentinels().end;
    let kind = world.rng.u8(..8);
    let far = Vec::from_iter(hosts.clone().filter(|&host| host != failed && world.rng.u8(..3) > 0));
    let near = match kind {
        0 => return world.crash(failed),
        1 => return world.pause(failed),
        // The hosts that reach the master lose the others, too.
        2 | 3 if failed == 0 => Vec::from_iter(hosts.filter(|host| !far.contains(host))),
        _ => vec![failed],
    };
    for (near, far) in near.iter().flat_map(|&near| far.iter().map(move |&far| (near, far))) {
        world.blocked.extend((kind != 4).then_some((near, far)));
        world.blocked.extend((kind != 5).then_some((far, near)));
    }
}
