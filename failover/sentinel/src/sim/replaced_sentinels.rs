//! Scenarios in which the list of Sentinels changes: replaced Sentinels, and partitions that last long enough for one
//! side to forget the other.

use super::check::Violation;
use super::scenario::settle;
use super::world::{DOWN_AFTER_MS, Host, MASTER_NAME, World};
use crate::{InstanceFields, InstanceReply};

/// How long the Sentinels may need to forget a peer after the timeout.
const FORGET_MS: i64 = 3000;
/// The time limit for writes to continue after the loss of a machine.
const FAILOVER_MS: i64 = DOWN_AFTER_MS + 15_000;

pub(super) fn reply_of(fields: InstanceFields) -> InstanceReply {
    let texts = fields.into_iter().flat_map(|(name, value)| [name.to_owned(), value]);
    InstanceReply::Array(texts.map(InstanceReply::Text).collect())
}

impl World {
    /// Runs SENTINEL SENTINELS.
    pub(super) fn list_sentinels(&mut self, host: Host) -> InstanceReply {
        let peers = self.call(host, |machine, cx| machine.sentinels_view(cx, MASTER_NAME));
        InstanceReply::Array(peers.expect("the only master").into_iter().map(reply_of).collect())
    }

    fn known_sentinels(&self, host: Host) -> usize {
        self.machine(host).map_or(0, |machine| machine.conf().masters[0].sentinels.len() + 1)
    }

    pub(super) fn violation<T>(&self, checker: &'static str, detail: String) -> Result<T, Violation> {
        Err(Violation { checker, at_ms: self.now_ms, detail })
    }

    pub(super) fn check_acknowledged_writes(&self) -> Result<(), Violation> {
        let data = self.server(self.master()).data;
        match self.clients.acknowledged.iter().find(|(write, _)| !self.writes.contains(data, *write)) {
            Some((write, _)) => self.violation(
                "no-acknowledged-write-is-lost",
                format!("write {} is lost", self.writes.offset(*write)),
            ),
            None => Ok(()),
        }
    }
}

/// Returns a master that waits for its replica, Sentinels with a quorum of two, and a client of that master.
fn protected_group(seed: u64, sentinels: usize) -> Result<World, Violation> {
    let mut world = World::new(seed, 2, sentinels, 2, DOWN_AFTER_MS);
    world.wait_for_replicas();
    world.clients.fixed = Some(world.address(0));
    world.pass(15_000)?;
    Ok(world)
}

/// Replaces three Sentinels one at a time by new ones at other addresses, and then stops a server together with a
/// Sentinel. Checks:
///
/// * `replaced-sentinels-are-forgotten`: each Sentinel soon counts three again.
/// * `writes-continue`: the remaining server accepts writes.
/// * `no-acknowledged-write-is-lost`.
pub fn replace_sentinels(seed: u64) -> Result<(), Violation> {
    let mut world = protected_group(seed, 3)?;
    for _ in 0..world.rng.usize(1..=3) {
        let mut hosts = Vec::from_iter(world.sentinels());
        world.rng.shuffle(&mut hosts);
        for host in hosts {
            world.crash(host);
            world.lose_sentinel_conf(host);
            world.give_new_address(host);
            let (absent_ms, gap_ms) = (world.rng.i64(0..8000), world.rng.i64(3000..12_000));
            world.pass(absent_ms)?;
            world.repair(host, false);
            world.pass(gap_ms)?;
        }
        world.pass(DOWN_AFTER_MS + FORGET_MS)?;
        let counts = Vec::from_iter(world.sentinels().map(|host| world.known_sentinels(host)));
        if counts != [3; 3] {
            return world.violation("replaced-sentinels-are-forgotten", format!("they count {counts:?}"));
        }
    }
    let (server, sentinel) = (world.rng.usize(..2), world.rng.usize(world.sentinels()));
    world.crash(server);
    world.crash(sentinel);
    world.clients.fixed = Some(world.address(1 - server));
    world.pass(FAILOVER_MS)?;
    let before = world.clients.acknowledged.len();
    world.pass(1000)?;
    if world.clients.acknowledged.len() == before {
        return world.violation("writes-continue", format!("hosts {server} and {sentinel} have failed"));
    }
    world.check_acknowledged_writes()
}

/// Splits five Sentinels into those beside the master, those beside the replica, and those that reach the replica and
/// all Sentinels. Checks `no-acknowledged-write-is-lost`. Returns whether a Sentinel has forgotten a peer.
pub fn partition_sentinels(seed: u64) -> Result<bool, Violation> {
    let mut world = protected_group(seed, 5)?;
    let mut hosts = Vec::from_iter(world.sentinels());
    world.rng.shuffle(&mut hosts);
    let (beside_master, beside_replica) = [(2, 2), (3, 2), (2, 1), (1, 2), (2, 3), (4, 1)][seed as usize % 6];
    let near = [&[0], &hosts[..beside_master]].concat();
    let far = [&[1], &hosts[5 - beside_replica..]].concat();
    let between = hosts[beside_master..5 - beside_replica].iter().map(|&host| (0, host));
    for (one, other) in near.iter().flat_map(|&one| far.iter().map(move |&other| (one, other))).chain(between)
    {
        world.blocked.extend([(one, other), (other, one)]);
    }
    world.pass(6 * DOWN_AFTER_MS)?;
    let has_forgotten = world.sentinels().any(|host| world.known_sentinels(host) < 5);
    world.blocked.clear();
    world.pass(20_000)?;
    settle(&mut world)?;
    if let Some(host) = world.sentinels().find(|&host| world.known_sentinels(host) != 5) {
        return world.violation("returning-sentinels-are-added", format!("host {host} lacks a peer"));
    }
    world.check_acknowledged_writes().map(|()| has_forgotten)
}
