//! The live side of a diff: a running server, Sentinel group or cluster.

use super::args::{DiffArgs, SideConnectionSettings};
use super::definitions::LibrariesAndIndexes;
use super::progress::DiffProgress;
use crate::deployment::{Deployment, ShardLayout};
use crate::save::owners::{self, SlotOwnership};
use crate::scanning::{AbortFlag, ScannedNode, check_layout, in_few_threads};
use crate::timeout::{RetryDeadline, sleep};
use client::{Client, printable};
use common::parallel::in_parallel;
use common::progress::counted;
use common::{Error, print_line};
use operations::cluster::{require_one_node, view_of};
use protocol::Slot;
use protocol::slot_set::SlotSet;
use records::{ComparisonScope, KeyObservation, KeySummaries, KeySummary, RateLimiter};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use survey::DeploymentKind;

/// The maximum number of scan attempts. A scan restarts if masters or slots change.
const SCANS_MAX: usize = 4;
const RESCAN_PAUSE_MS: u64 = 1000;

pub(super) struct LiveDiffSide {
    pub deployment: Deployment,
    /// Whether to read only the node that the user specified, rather than its whole cluster.
    pub only_node: bool,
    /// The connected nodes. Cleared after an error, so that the next attempt reconnects.
    pub nodes: Vec<ScannedNode>,
    /// The databases that were not read completely, with the reasons.
    pub gaps: BTreeMap<u64, String>,
    /// Warnings about nodes that evicted keys while being read. They are moved here when `nodes` is cleared, so that
    /// they survive a reconnect.
    evictions: Vec<String>,
    owners: SlotOwnership,
    pace: Arc<RateLimiter>,
    wait_s: u32,
}

impl LiveDiffSide {
    pub(super) fn find(
        own: SideConnectionSettings,
        other_has_tls: bool,
        args: &DiffArgs,
    ) -> Result<LiveDiffSide, Error> {
        let seed = own.access.address();
        let mut logins = args.login.load_for(own.access, other_has_tls)?;
        logins.sentinels.password =
            own.sentinel_password.map(String::into_bytes).or(logins.sentinels.password);
        let mut deployment = Deployment::at(&seed, logins, own.master.clone())?;
        if own.master.is_none() {
            deployment.master_name.clone_from(&args.master);
        }
        let only_node = args.only_node && deployment.kind == DeploymentKind::Cluster;
        if only_node {
            require_one_node(&seed, deployment.auth())?;
        }
        let pace = Arc::new(RateLimiter::new(args.rate, crate::timeout::has_signal));
        let wait_s = args.wait;
        let (nodes, gaps, owners) = Default::default();
        Ok(LiveDiffSide { deployment, only_node, nodes, gaps, evictions: Vec::new(), owners, pace, wait_s })
    }

    /// Returns the IDs of the nodes of the cluster.
    pub(super) fn members(&self) -> Result<BTreeSet<String>, Error> {
        if self.deployment.kind != DeploymentKind::Cluster {
            return Ok(BTreeSet::new());
        }
        let view = view_of(&mut Client::open(&self.deployment.seed, self.deployment.auth())?)?;
        Ok(view.members().map(|node| node.id.clone()).collect())
    }

    fn layout(&mut self) -> Result<ShardLayout, Error> {
        if self.only_node { owners::of_one_node(&self.deployment) } else { self.deployment.layout() }
    }

    fn connect(&mut self) -> Result<(), Error> {
        if self.nodes.is_empty() {
            let layout = self.layout()?;
            if !self.only_node {
                self.owners = SlotOwnership::check(&self.deployment, &layout, false)?;
            }
            let auth = self.deployment.auth();
            self.nodes =
                in_parallel(&layout.shards, |shard| ScannedNode::open(shard, auth, &self.pace, self.wait_s))?;
            if layout.view.is_none() && !self.only_node {
                self.nodes.iter_mut().try_for_each(ScannedNode::require_all_keys)?;
            }
        }
        Ok(())
    }

    fn disconnect(&mut self) {
        self.evictions.extend(self.nodes.drain(..).filter_map(|mut node| node.eviction_warning()));
    }

    /// Disconnects, and returns a warning for each node that evicted keys while it was being read.
    pub(super) fn finish(&mut self) -> Vec<String> {
        for node in &mut self.nodes {
            // Update the eviction count. If the node is unreachable, keep the last known value.
            let _ = node.reader.refresh();
        }
        self.disconnect();
        std::mem::take(&mut self.evictions)
    }

    /// Runs `step` on the current masters. After a transient error, rediscovers the masters and retries.
    pub(super) fn retry<T>(
        &mut self,
        mut step: impl FnMut(&mut LiveDiffSide) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let mut timeout = RetryDeadline::new(self.wait_s);
        loop {
            let error = match self.connect().and_then(|()| step(self)) {
                Ok(result) => return Ok(result),
                Err(error) => error,
            };
            self.disconnect();
            timeout.wait(error)?;
        }
    }

    pub(super) fn slots(&self) -> SlotSet {
        self.nodes.iter().fold(SlotSet::default(), |all, node| all.or(&node.slots))
    }

    /// Returns how far the clock of the slot's owner is ahead of the local clock.
    pub(super) fn clock_offset_ms(&self, slot: Slot) -> i64 {
        self.nodes.iter().find(|node| node.slots.contains(slot)).map_or(0, |node| node.reader.clock_offset_ms)
    }

    pub(super) fn description(&self) -> String {
        let programs = BTreeSet::from_iter(self.nodes.iter().filter_map(|node| node.info.program()));
        let what = match (self.deployment.kind, &self.nodes[..]) {
            (DeploymentKind::Cluster, nodes) if !self.only_node => {
                format!("a cluster of {}", counted(nodes.len() as u64, "master", "masters"))
            }
            (DeploymentKind::Sentinel, [node]) => format!("a Sentinel whose master is {}", node.address()),
            (_, [node]) if !node.info.is_master() => "a replica".to_owned(),
            _ => "a master".to_owned(),
        };
        printable(format!("{}, {what} ({}).", self.deployment.seed, Vec::from_iter(programs).join(", ")))
    }

    /// Reads all keys in `scope`. Restarts the scan if it may have missed keys because slots moved or a node was
    /// replaced.
    pub(super) fn read(
        &mut self,
        scope: &ComparisonScope,
        progress: &DiffProgress,
    ) -> Result<Vec<KeySummaries>, Error> {
        let mut timeout = RetryDeadline::new(self.wait_s);
        let mut scans = 0;
        timeout.bar = progress.bar.clone();
        loop {
            let mut has_read = false;
            let error = match self.connect().and_then(|()| self.scan(scope, progress, &mut has_read)) {
                Ok(inventories) => return Ok(inventories),
                Err(error) => error,
            };
            self.disconnect();
            progress.abort.check()?;
            scans += usize::from(has_read);
            if !has_read {
                timeout.wait(error)?;
            } else if scans == SCANS_MAX || !error.is_temporary() || self.wait_s == 0 {
                return Err(error);
            } else {
                progress.bar.suspend(|| print_line!("Reading {} again: {error}", self.deployment.seed));
                timeout.renew();
                sleep(RESCAN_PAUSE_MS);
            }
        }
    }

    fn scan(
        &mut self,
        scope: &ComparisonScope,
        progress: &DiffProgress,
        has_read: &mut bool,
    ) -> Result<Vec<KeySummaries>, Error> {
        let gaps = Mutex::new(BTreeMap::new());
        let read_keys = Mutex::new(0);
        let abort = AbortFlag::default();
        let expected = self.nodes.iter().map(|node| node.info.keys()).sum();
        progress.bar.inc_length(expected);
        let advance = |keys| {
            *read_keys.lock().expect("no thread panics") += keys;
            progress.advance(keys).and_then(|()| abort.check())
        };
        let wanted = self.nodes.iter_mut().filter(|node| node.slots.count_common(&scope.slots) > 0);
        let outcome = in_few_threads(wanted.collect(), &abort, |inventory: &mut KeySummaries, node| {
            let scope = ComparisonScope { slots: scope.slots.and(&node.slots), ..scope.clone() };
            while let Some(db) = node.next_database(scope.db)? {
                let reader = &mut node.reader;
                let reason =
                    match reader.select(db).and_then(|()| inventory.add_live(reader, db, &scope, &advance)) {
                        Ok(None) => continue,
                        Ok(Some(shortfall)) => format!("{} {shortfall}", node.address()),
                        Err(Error::Node(error)) if error.cause.is_unavailable() => error.to_string(),
                        Err(error) => return Err(error),
                    };
                gaps.lock().expect("no thread panics").insert(db, reason);
            }
            Ok(())
        });
        let read_keys = read_keys.into_inner().expect("no thread panics");
        progress.bar.inc_length(read_keys);
        progress.bar.dec_length(expected);
        *has_read = read_keys > 0;
        self.gaps = gaps.into_inner().expect("no thread panics");
        let inventories = outcome?;
        self.check_layout().map(|()| inventories)
    }

    fn check_layout(&mut self) -> Result<(), Error> {
        self.owners.check_again()?;
        let layout = self.layout()?;
        check_layout(&self.nodes, &layout, &self.deployment.seed)
    }

    /// Reads the given `(database, key)` pairs, and returns the results in the same order.
    pub(super) fn read_keys(&mut self, keys: &[(u64, &[u8])]) -> Result<Vec<KeyObservation>, Error> {
        self.retry(|LiveDiffSide { nodes, .. }| {
            let mut groups = BTreeMap::<_, Vec<usize>>::new();
            for (at, (db, key)) in keys.iter().enumerate() {
                let slot = Slot::of(key);
                groups
                    .entry((nodes.iter().position(|node| node.slots.contains(slot)), *db))
                    .or_default()
                    .push(at);
            }
            let mut readings = Vec::new();
            for ((node, db), numbers) in groups {
                let names = Vec::from_iter(numbers.iter().map(|&at| keys[at].1));
                let found = match node {
                    Some(node) => read_in(&mut nodes[node], db, &names)?,
                    None => same(Some(KeySummary::unreadable("the slot has no master".into())), names.len()),
                };
                readings.extend(numbers.into_iter().zip(found));
            }
            readings.sort_by_key(|(at, _)| *at);
            Ok(readings.into_iter().map(|(_, reading)| reading).collect())
        })
    }

    pub(super) fn definitions(&mut self) -> Result<Vec<LibrariesAndIndexes>, Error> {
        self.retry(|servers| in_parallel(&mut servers.nodes, LibrariesAndIndexes::of_node))
    }
}

fn same(summary: Option<KeySummary>, count: usize) -> Vec<KeyObservation> {
    (0..count)
        .map(|_| KeyObservation { summary: summary.clone(), position: Default::default(), is_large: false })
        .collect()
}

fn read_in(node: &mut ScannedNode, db: u64, names: &[&[u8]]) -> Result<Vec<KeyObservation>, Error> {
    match node.reader.select(db) {
        // The node may not support this database, for example in cluster mode. Treat the keys as absent, unless INFO
        // shows that the database has keys.
        Err(Error::Node(error)) if error.cause.is_unavailable() => {
            let has_keys = node.reader.client.info()?.databases().any(|(number, _)| number == db);
            Ok(same(
                has_keys.then(|| KeySummary::unreadable(format!("SELECT {db} was rejected"))),
                names.len(),
            ))
        }
        selected => selected.and_then(|()| records::read_summaries(&mut node.reader, names)),
    }
}
