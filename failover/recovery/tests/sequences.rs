//! Tries every short sequence of events on a shard of two nodes, with a crash or a restart before each step.
//!
//! The model knows which writes each node really has, and what the operator meant. It checks each sync:
//!
//! * `no-false-refusal`: a replica refuses only because of an unused marker, an import, or a restart of its master.
//! * `accident-is-refused`: a replica that has kept running refuses a master that has lost writes in a restart.
//! * `marker-wins`: a replica with the newest restore marker refuses its master.
//! * `only-copy-is-kept`: a replica preserves the writes that its master lacks, and does not label them superseded.
//!
//! Three gaps are exempt, and are listed in `docs/internals/newest-data.md`: a crash before a promotion is recorded, a
//! crash before the end of a restore is, and a backup that a replica loads for the second time.
//!
//! Elections and confirmations can happen whenever the cluster or the Sentinels might allow them. `BALAS_SEQUENCE_LENGTH`
//! sets the number of events. `old-bugs`, beside this file, checks that the test finds the bugs of earlier releases.

use balas_recovery::sim::{SimulatedServer, StartAs};
use balas_recovery::{
    Address, Event, Facts, FileFacts, FileOrigin, LineageTerm, PreserveReason, Provenance, RestartRecord,
    RestartRules, Startup, StartupFiles,
};
use std::collections::HashSet;
use std::hash::{DefaultHasher, Hash, Hasher};

const LENGTH: usize = 5;
const NAMES: [&str; 2] = ["a:1", "b:1"];
const RULES: RestartRules =
    RestartRules { confirmations: 2, keeps_data: true, replicas: 1, down_after_ms: 0 };

/// A set of writes, one per bit.
type Writes = u32;
const IMPORTED: Writes = 1 << 31;

#[derive(Clone, Copy, Debug)]
enum Action {
    Write,
    /// The voters or Sentinels let the master serve.
    Confirm,
    Save,
    SaveRecord,
    /// The replica connects to its master.
    Sync,
    Failover,
    /// The master learns that it was replaced.
    Demote,
    /// `recover --data-from`.
    Recover,
    Crash(Dir),
    Restart(Dir),
}

/// What happens to the data directory while the node is down.
#[derive(Clone, Copy, PartialEq, Debug)]
enum Dir {
    Untouched,
    FilesLost,
    Backup,
    MarkedBackup,
    OtherShard,
    /// Under Sentinel, the configuration file is written again, with the node's first role.
    FirstConfig,
}

fn actions() -> Vec<Action> {
    use {Action::*, Dir::*};
    let dirs = [Untouched, FilesLost, Backup, MarkedBackup, OtherShard, FirstConfig];
    let restarts = dirs.into_iter().flat_map(|dir| [Crash(dir), Restart(dir)]);
    [Write, Confirm, Save, SaveRecord, Sync, Failover, Demote, Recover].into_iter().chain(restarts).collect()
}

#[derive(Clone, Hash)]
struct DataFile {
    writes: Writes,
    point: Option<LineageTerm>,
    /// `Some` for an AOF: whether it ends at `point`.
    is_sealed: Option<bool>,
    is_other_shard: bool,
}

#[derive(Clone, Hash)]
struct Node {
    server: SimulatedServer,
    writes: Writes,
    file: Option<DataFile>,
    /// The writes that the node would have if no restart had lost any by accident.
    intended: Writes,
    /// The writes that the node need not preserve, until its record says that it is a master.
    exempt: Writes,
    /// An earlier process has had exactly the backup's writes.
    had_backup: bool,
    /// This process has been elected or chosen, or has accepted a write.
    has_led: bool,
    /// This process has synced, and has been a replica since.
    is_copy: bool,
    /// When an operator last declared this process's dataset authoritative.
    chosen_ms: Option<i64>,
    has_unused_marker: bool,
    /// The marked dataset exists only here.
    awaits_restore: bool,
}

#[derive(Clone, Hash)]
struct Shard {
    nodes: [Node; 2],
    is_cluster: bool,
    /// The shard had no data at first.
    is_new: bool,
    /// The master with the newest epoch.
    owner: usize,
    backup: DataFile,
    write_count: u32,
}

impl Node {
    fn is_replica(&self) -> bool {
        self.server.recovery.is_replica()
    }

    /// Updates the AOF, which gets seals only while other nodes know the replication ID.
    fn append(&mut self, is_final: bool) {
        let (history, facts) = (self.server.recovery.history(), &self.server.facts);
        let Some(file) = self.file.as_mut().filter(|_| facts.has_aof) else { return };
        let seal = history.point(facts.offset, true).filter(|_| history.is_shared || is_final);
        file.is_sealed = Some(seal.is_some() || file.is_sealed == Some(true) && file.writes == self.writes);
        file.point = seal.or(file.point.take());
        file.writes = self.writes;
    }

    fn snapshot(&self) -> DataFile {
        let (history, facts) = (self.server.recovery.history(), &self.server.facts);
        let has_offset = (facts.is_logging || self.is_replica()) && !history.is_unknown();
        let point = has_offset.then(|| LineageTerm::new(&history.ids.replid, facts.offset));
        DataFile { writes: self.writes, point, is_sealed: None, is_other_shard: false }
    }

    fn save(&mut self) {
        let file = self.snapshot();
        let uncounted = self.server.recovery.history().uncounted_point();
        self.server.dump_point = Some(file.point.clone().unwrap_or(uncounted));
        self.file = Some(file);
    }

    fn lead(&mut self) {
        (self.has_led, self.is_copy, self.intended) = (true, false, self.writes);
    }

    fn confirm(&mut self, is_cluster: bool) {
        (self.server.facts.is_confirmed, self.server.facts.has_lease) = (true, is_cluster);
        self.server.facts.has_waited = true;
        self.server.step(Event::Serving);
        self.server.step(Event::ConfirmationChecked);
        (self.has_unused_marker, self.awaits_restore) = (false, false);
    }

    fn promote(&mut self) {
        self.server.step(Event::Promoted { heard_ms: 0, timeout_ms: i64::MAX });
    }
}

impl Shard {
    /// Returns a master and its replica. With `has_data`, the master has made a backup and written again.
    fn new(is_cluster: bool, has_aof: bool, has_data: bool) -> Shard {
        let facts = Facts { has_aof, has_save_points: !has_aof, ..Facts::default() };
        let nodes = [0, 1].map(|at| Node {
            server: SimulatedServer::new(NAMES[at].to_owned(), at, is_cluster, facts),
            writes: 0,
            file: None,
            intended: 0,
            exempt: 0,
            had_backup: false,
            has_led: false,
            is_copy: false,
            chosen_ms: None,
            has_unused_marker: false,
            awaits_restore: false,
        });
        let point = Some(LineageTerm::new("elsewhere", 7));
        let backup = DataFile { writes: IMPORTED, point, is_sealed: None, is_other_shard: false };
        let mut shard = Shard { nodes, is_cluster, is_new: !has_data, owner: 0, backup, write_count: 0 };
        (0..2).for_each(|at| shard.start(at, at == 1, Dir::Untouched));
        shard.run(&[(0, Action::Confirm), (1, Action::Sync)]);
        if has_data {
            shard.run(&[(0, Action::Write), (0, Action::Save)]);
            shard.backup = shard.nodes[0].snapshot();
            shard.run(&[(0, Action::Write), (1, Action::Sync)]);
        }
        shard.run(&[(0, Action::SaveRecord), (1, Action::SaveRecord)]);
        shard
    }

    fn run(&mut self, steps: &[(usize, Action)]) {
        for &(at, action) in steps {
            if self.allows(at, action) {
                self.apply(at, action).expect("the first steps are harmless");
            }
        }
    }

    fn allows(&self, at: usize, action: Action) -> bool {
        let node = &self.nodes[at];
        let is_master = !node.is_replica();
        match action {
            // Under Sentinel, a replaced master can continue until it is demoted.
            Action::Write => {
                is_master && (at == self.owner || !self.is_cluster && node.server.facts.is_confirmed)
            }
            Action::Confirm => is_master && at == self.owner,
            Action::Save => !node.server.facts.has_aof,
            Action::Sync => !is_master && !self.nodes[1 - at].is_replica(),
            Action::Failover => {
                let recovery = &node.server.recovery;
                recovery.origin(0).is_of_shard() || recovery.refused().is_some()
            }
            Action::Demote => is_master && at != self.owner,
            Action::Crash(dir) | Action::Restart(dir) if dir == Dir::OtherShard => {
                self.is_cluster && is_master
            }
            Action::Crash(dir) | Action::Restart(dir) if dir == Dir::FirstConfig => {
                !self.is_cluster && is_master != (at == 0)
            }
            _ => true,
        }
    }

    /// Advances the clocks, and returns the new time.
    fn pass_time(&mut self) -> i64 {
        self.nodes.iter_mut().for_each(|node| node.server.facts.now_ms += 10_000);
        self.nodes[0].server.facts.now_ms
    }

    fn apply(&mut self, at: usize, action: Action) -> Result<(), &'static str> {
        let node = &mut self.nodes[at];
        match action {
            Action::Write => {
                node.confirm(self.is_cluster);
                node.writes |= 1 << self.write_count;
                if !node.server.record.as_ref().is_some_and(|record| record.was_master) {
                    node.exempt |= 1 << self.write_count;
                }
                self.write_count += 1;
                node.server.write(1);
                node.lead();
                node.server.step(Event::Tick);
            }
            Action::Confirm => node.confirm(self.is_cluster),
            Action::Save => node.save(),
            Action::SaveRecord => node.server.save_record(FileFacts::default()),
            Action::Sync => self.sync(at)?,
            Action::Failover => {
                node.promote();
                if !self.is_cluster {
                    node.server.step(Event::Elected);
                    node.awaits_restore = false;
                }
                node.lead();
                self.owner = at;
            }
            Action::Demote => {
                node.server.facts =
                    Facts { is_confirmed: false, has_lease: false, synced_replicas: 0, ..node.server.facts };
                node.server.step(Event::Followed { master: NAMES[1 - at], is_successor: true, heard_ms: 0 });
            }
            Action::Recover => {
                let now_ms = self.pass_time();
                let node = &mut self.nodes[at];
                node.promote();
                node.server.step(Event::Recovered { replicas: &[] });
                node.lead();
                (node.chosen_ms, node.has_unused_marker, node.awaits_restore) = (Some(now_ms), false, false);
                self.owner = at;
            }
            Action::Crash(dir) | Action::Restart(dir) => {
                let is_replica = if dir == Dir::FirstConfig { at == 1 } else { node.is_replica() };
                if matches!(action, Action::Restart(_)) {
                    if node.server.facts.has_aof {
                        node.append(true)
                    } else {
                        node.save()
                    }
                    let is_followed = self.nodes[1 - at].is_copy;
                    let replicas = Vec::from_iter(Address::parse(NAMES[1 - at]).filter(|_| is_followed));
                    self.nodes[at].server.stop(true, replicas);
                }
                self.start(at, is_replica, dir);
            }
        }
        for node in &mut self.nodes {
            node.append(false);
            if node.server.record.as_ref().is_some_and(|record| record.was_master) {
                node.exempt = 0;
            }
        }
        Ok(())
    }

    fn start(&mut self, at: usize, is_replica: bool, dir: Dir) {
        let marker_ms = (dir == Dir::MarkedBackup).then(|| self.pass_time());
        let node = &mut self.nodes[at];
        node.had_backup |= node.writes == self.backup.writes;
        match dir {
            Dir::Untouched | Dir::FirstConfig => {}
            Dir::FilesLost => node.file = None,
            Dir::Backup | Dir::MarkedBackup => {
                node.file = Some(self.backup.clone());
                node.intended = self.backup.writes;
            }
            Dir::OtherShard => {
                let point = Some(LineageTerm::new("other-shard", 9));
                node.file = Some(DataFile { writes: 0, point, is_sealed: None, is_other_shard: true });
            }
        }
        let files = node.file.clone().map_or(StartupFiles::Missing, |file| match file.is_sealed {
            None => StartupFiles::Dump { point: file.point, provenance: Provenance::Unknown },
            Some(is_sealed) => {
                StartupFiles::Aof { point: file.point, quiet: is_sealed.then_some(0..0), is_damaged: false }
            }
        });
        node.writes = node.file.as_ref().map_or(0, |file| file.writes);
        let is_settled =
            |record: &RestartRecord| record.was_master && record.lineage.origin == FileOrigin::Own;
        if !node.server.record.as_ref().is_some_and(is_settled) {
            node.intended = node.writes;
        }
        // A replica whose record already describes the backup does not preserve it. The operator has a copy.
        if node.writes == self.backup.writes && std::mem::replace(&mut node.had_backup, true) && is_replica {
            node.exempt |= node.writes;
        }
        let has_foreign_keys = node.file.as_ref().is_some_and(|file| file.is_other_shard);
        let is_other_shard = has_foreign_keys && !is_replica;
        let role = match (is_replica, self.is_cluster) {
            (false, _) => StartAs::Master,
            (true, true) => StartAs::ClusterReplica,
            (true, false) => StartAs::ReplicaOf(NAMES[1 - at]),
        };
        let startup = Startup { files, marker_ms, is_other_shard, ..Startup::default() };
        node.server.start(role, &startup, node.writes != 0 || has_foreign_keys);
        if is_replica && self.is_cluster {
            node.server.step(Event::Followed { master: NAMES[1 - at], is_successor: true, heard_ms: 0 });
        }
        node.server.facts.rules = (!self.is_cluster).then_some(RULES);
        if node.server.facts.has_aof && node.file.as_ref().is_none_or(|file| file.is_sealed.is_none()) {
            node.file = Some(DataFile {
                writes: node.writes,
                point: None,
                is_sealed: Some(false),
                is_other_shard: false,
            });
        }
        node.server.save_record(FileFacts::default());
        // A master deletes the keys of other shards.
        node.server.facts.has_data &= !is_other_shard;
        (node.has_led, node.is_copy, node.chosen_ms) = (false, false, marker_ms);
        (node.has_unused_marker, node.awaits_restore) = (marker_ms.is_some(), marker_ms.is_some());
    }

    fn sync(&mut self, at: usize) -> Result<(), &'static str> {
        let [replica, master] = self.nodes.get_disjoint_mut([at, 1 - at]).expect("two nodes");
        if master.chosen_ms > replica.chosen_ms {
            (replica.has_unused_marker, replica.awaits_restore) = (false, false);
        }
        let (unique, missing) = (replica.writes & !master.writes, master.writes & !replica.writes);
        let Some(lineage) = replica.server.check(&mut master.server) else {
            let is_import = self.is_new
                && master.writes == 0
                && master.chosen_ms.is_none()
                && replica.server.facts.has_data;
            // Under Sentinel, a successor without writes of its own also refuses its predecessor.
            let is_only_behind = self.is_cluster && unique == 0 && missing != 0;
            let may_have_lost = !master.has_led && master.chosen_ms.is_none() && !is_only_behind;
            return if replica.has_unused_marker || is_import || may_have_lost {
                Ok(())
            } else {
                Err("no-false-refusal")
            };
        };
        if replica.awaits_restore {
            return Err("marker-wins");
        }
        if replica.is_copy && unique != 0 && missing == 0 && unique & !master.intended == 0 {
            return Err("accident-is-refused");
        }
        let is_full = !replica.server.can_continue(&master.server);
        let plan = replica.server.recovery.preserve_plan(
            &replica.server.facts,
            &lineage,
            is_full.then_some(u64::MAX),
        );
        if unique & !replica.exempt != 0
            && (!is_full || plan.is_none_or(|plan| plan.reason == PreserveReason::Superseded))
        {
            return Err("only-copy-is-kept");
        }
        let offset = master.server.facts.offset;
        replica.server.sync(&mut master.server, &lineage, is_full.then_some(offset));
        replica.server.write(offset - replica.server.facts.offset);
        (replica.writes, replica.intended, replica.is_copy) = (master.writes, master.writes, true);
        if is_full && !replica.server.facts.has_aof {
            replica.save();
        }
        (master.server.facts.synced_replicas, master.intended, master.awaits_restore) =
            (1, master.writes, false);
        Ok(())
    }

    fn fingerprint(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        self.hash(&mut hasher);
        hasher.finish()
    }
}

/// Tries all sequences of up to `length` events, shortest first, and then a sync. Returns the number of distinct states.
fn explore(first: Shard, length: usize) -> Result<usize, String> {
    let actions = actions();
    let mut seen = HashSet::from([first.fingerprint()]);
    let mut states = vec![(first, Vec::new())];
    for left in (0..length).rev() {
        let mut next = Vec::new();
        for (shard, path) in &states {
            for (at, action) in (0..2).flat_map(|at| actions.iter().map(move |action| (at, *action))) {
                // Only a sync can fail, so no other event is worth trying last.
                if !shard.allows(at, action) || left == 0 && !matches!(action, Action::Sync) {
                    continue;
                }
                let mut shard = shard.clone();
                let path = [&path[..], &[(NAMES[at], action)]].concat();
                shard.apply(at, action).map_err(|check| format!("{check} fails after {path:?}"))?;
                if seen.insert(shard.fingerprint()) {
                    next.push((shard, path));
                }
            }
        }
        states = next;
    }
    Ok(seen.len())
}

fn check(is_cluster: bool, has_aof: bool) {
    let length =
        std::env::var("BALAS_SEQUENCE_LENGTH").map_or(LENGTH, |text| text.parse().expect("a number"));
    for has_data in [true, false] {
        let states = explore(Shard::new(is_cluster, has_aof, has_data), length);
        let states = states.unwrap_or_else(|failure| panic!("has_data={has_data}: {failure}"));
        println!("has_data={has_data}: {states} states within {length} events");
    }
}

#[test]
fn a_cluster_with_an_aof() {
    check(true, true);
}

#[test]
fn a_cluster_with_save_points() {
    check(true, false);
}

#[test]
fn sentinels_with_an_aof() {
    check(false, true);
}

#[test]
fn sentinels_with_save_points() {
    check(false, false);
}
