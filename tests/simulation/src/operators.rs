//! An operator seeds, empties, rolls back and clones the directories of a shard, and restarts whole deployments.
//!
//! These guarantees of `docs/reference/failover.md` are checked, in a cluster and under Sentinel:
//!
//! 4. A restarted master is overruled only by a node with writes that it has lost, and a shard that never had a key yields to a dump.
//! 5. No write waits silently, and no shard waits for data that cannot exist.
//! 6. A node that starts as a master keeps the files that it has loaded, and the advice in its log brings them back.
//! 7. The operator can make the data of any node win, in any state, and the latest choice holds.

pub(crate) mod files;
mod recoveries;
pub(crate) mod shard;

use crate::plan::operators::{Action, Load, Step};
use crate::plan::{Cause, Fault, Plan};
use crate::report::{self, note, violation};
use crate::servers::{Servers, fail, wait_at_most, wait_for};
use fastrand::Rng;
use files::Keys;
use shard::{PROBE, Running, Shard};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::thread::sleep;
use std::time::Duration;

/// A master that is stopped in order keeps its role if it starts at least this long before the timeout.
const GRACE_MARGIN_MS: u64 = 1000;
const BACKUP_MARK: &str = "this-backup-is-right";

pub(crate) fn run(plan: &Plan, servers: &Servers) {
    let running = Running::default();
    std::thread::scope(|scope| {
        let shard = Shard::form(plan, servers, &running, scope);
        let mut operator = Operator { shard, is_blank: true, loaded: BTreeMap::new() };
        for timed in &plan.faults {
            let Fault::Operate(action) = &timed.fault else { unreachable!("this plan has no other faults") };
            note(&format!("{action:?}"));
            operator.perform(action);
        }
        operator.shard.end();
    });
}

struct Operator<'s, 'e> {
    shard: Shard<'s, 'e>,
    /// The shard has never had a key.
    is_blank: bool,
    /// The keys that nodes have loaded as masters during this action.
    loaded: BTreeMap<usize, Keys>,
}

fn expect_keys(found: &Keys, allowed: &[&Keys], when: &str) {
    if !allowed.contains(&found) {
        violation(&format!("{when}, the shard has {found:?} instead of one of {allowed:?}"));
    }
}

impl Operator<'_, '_> {
    fn perform(&mut self, action: &Action) {
        match *action {
            Action::Write => self.write(),
            Action::FailOver => self.shard.fail_over(),
            Action::Import { ms, empties_directory, stops_replicas, has_offset, load } => {
                self.import(ms, empties_directory, stops_replicas, has_offset, load);
            }
            Action::Empty { node, cause, ms } => self.empty(self.shard.node(node), cause, ms),
            Action::RollBack { nodes, fails_over, flushes, order } => {
                self.roll_back(nodes, fails_over, flushes, order)
            }
            Action::Clone { node } => self.clone_directory(self.shard.node(node)),
            Action::AbandonRestore { node, ms } => self.abandon_restore(self.shard.node(node), ms),
            Action::RecoverTwice { node, cause, writes } => self.recover_twice(node, cause, writes),
            Action::MoveSlot { node, cause, fails_over } => {
                self.move_slot_without(self.shard.node(node), cause, fails_over)
            }
            Action::Retire => self.retire(),
            Action::RestartAll { cause, new_server_files, new_sentinel_files, order } => {
                self.restart_all(cause, [new_server_files, new_sentinel_files], order);
            }
            Action::BringBack => self.bring_back(),
            Action::LoseSuccessor { cause } => self.lose_successor(cause),
            Action::Wreck { ref steps, winner } => self.wreck(steps, winner),
        }
        self.check_kept_files();
    }

    fn dir(&self, node: usize) -> PathBuf {
        self.shard.servers.dir(node).to_owned()
    }

    fn snapshot_dir(&self, node: usize) -> PathBuf {
        self.dir(node).with_extension("snapshot")
    }

    fn start(&mut self, node: usize) {
        self.note_loaded(node, false);
        self.shard.start(node);
    }

    /// Notes what a node is about to load as a master. A cache does not load each file.
    fn note_loaded(&mut self, node: usize, has_new_dump: bool) {
        self.loaded.remove(&node);
        if self.shard.starts_as_master(node) && (self.shard.persists() || has_new_dump) {
            self.loaded.insert(node, files::keys_in(&self.dir(node)));
        }
    }

    /// Checks that the nodes that have started as masters, and are replicas now, still have their files.
    fn check_kept_files(&mut self) {
        for (node, keys) in std::mem::take(&mut self.loaded) {
            if keys.is_empty() || !self.shard.is_running(node) || self.shard.is_master(node) {
                continue;
            }
            let sets = files::old_sets(&self.dir(node));
            if !sets.iter().any(|set| files::keys_in(set).is_superset(&keys))
                || report::find_in_logs(BACKUP_MARK).is_none()
            {
                violation(&format!(
                    "server {node} has loaded {keys:?} as a master, and has not kept them: {sets:?}"
                ));
            }
        }
    }

    fn write(&mut self) {
        self.is_blank = false;
        let written = self.shard.write();
        if written.is_empty()
            || !self.shard.heal("the replicas do not get the writes").1.is_superset(&written)
        {
            violation("a healthy shard has refused or lost a write");
        }
    }

    /// Gives a stopped node the RDB file of another server. Returns its keys.
    fn insert_dump(&mut self, node: usize, has_offset: bool) -> Keys {
        let keys = self.shard.new_keys();
        // As in Redis, an AOF has priority. That of a shard that has never had a key does not count.
        if !self.is_blank {
            files::remove_aof(&self.dir(node));
        }
        files::write_dump(&self.dir(node), &keys, has_offset);
        keys
    }

    fn import(
        &mut self,
        ms: u64,
        empties_directory: bool,
        stops_replicas: bool,
        has_offset: bool,
        load: Load,
    ) {
        let (master, before) = self.shard.heal("the shard is not ready");
        let replicas = Vec::from_iter(
            self.shard.running_nodes().into_iter().filter(|node| stops_replicas && *node != master),
        );
        replicas.iter().chain([&master]).for_each(|node| self.shard.stop(*node, Cause::Shutdown));
        if empties_directory {
            files::empty(&self.dir(master), &["nodes."]);
        }
        if load.fails_first {
            self.fail_to_load(master);
        }
        let dump = self.insert_dump(master, has_offset);
        sleep(Duration::from_millis(ms));
        self.note_loaded(master, true);
        self.shard.start_slowly(master, Duration::from_millis(load.ms / dump.len() as u64));
        replicas.into_iter().for_each(|node| self.start(node));
        let (_, found) = self.shard.heal("the shard does not serve after an import");
        // A synchronous shard keeps acknowledged writes, and so does a replica that has taken over.
        let stays_master = Duration::from_millis(ms + GRACE_MARGIN_MS) <= self.shard.timeout()
            && self.shard.setting("replication-mode") != "sync";
        let allowed: &[&Keys] =
            if self.is_blank || stays_master { &[&dump] } else { &[&dump, &before, &Keys::new()] };
        expect_keys(&found, allowed, "after an import");
        self.is_blank = false;
    }

    fn empty(&mut self, node: usize, cause: Cause, ms: u64) {
        let (_, before) = self.shard.heal("the shard is not ready");
        self.shard.stop(node, cause);
        files::empty(&self.dir(node), &["nodes."]);
        sleep(Duration::from_millis(ms));
        self.start(node);
        let (_, found) = self.shard.heal("the shard does not serve after a directory was emptied");
        expect_keys(&found, &[&before], "after a directory was emptied");
    }

    /// Copies the directories of the running nodes, as snapshots of their disks would.
    fn take_snapshots(&self) {
        for node in self.shard.running_nodes() {
            if self.shard.persists() && !self.shard.has_aof() {
                wait_for("a node does not save", || self.shard.servers.call(node, &["SAVE"]));
            }
            files::copy(&self.dir(node), &self.snapshot_dir(node));
        }
    }

    fn roll_back(&mut self, bits: u8, fails_over: bool, flushes: bool, order: u64) {
        let (_, snapshot) = self.shard.heal("the shard is not ready");
        self.take_snapshots();
        if fails_over {
            self.shard.fail_over();
        }
        self.write();
        if flushes {
            self.shard.servers.tell(self.shard.heal("the shard is not ready").0, &["FLUSHALL"]);
        }
        let (master, latest) = self.shard.heal("the shard is not ready");
        let mut nodes = self.shard.nodes.clone();
        nodes.sort_by_key(|node| *node == master);
        nodes.iter().for_each(|node| self.shard.stop(*node, Cause::Shutdown));
        let rolled_back = Vec::from_iter(nodes.iter().copied().filter(|node| bits & 1 << node != 0));
        rolled_back.iter().for_each(|node| files::copy(&self.snapshot_dir(*node), &self.dir(*node)));
        let mut rng = Rng::with_seed(order);
        rng.shuffle(&mut nodes);
        for &node in &nodes {
            self.start(node);
            sleep(Duration::from_millis(rng.choice([0, 0, 300, 1000]).expect("choices")));
        }
        let (_, found) = self.shard.heal("the shard does not serve after a rollback");
        if self.shard.persists() {
            let allowed: &[&Keys] =
                if rolled_back.len() == nodes.len() { &[&snapshot] } else { &[&snapshot, &latest] };
            expect_keys(&found, allowed, "after a rollback");
        }
    }

    fn clone_directory(&mut self, original: usize) {
        let (spare, shard) = (self.shard.voters.end, &mut self.shard);
        let (master, _) = shard.heal("the shard is not ready");
        files::copy(shard.servers.dir(original), shard.servers.dir(spare));
        shard.write_first_configuration(spare);
        shard.start(spare);
        let ip = shard.servers.address(spare).ip().to_string();
        for _ in 0..40 {
            sleep(Duration::from_millis(200));
            let is_known =
                |voter| shard.is_cluster() && shard.known_ips(voter).is_ok_and(|ips| ips.contains(&ip));
            if shard.voters.clone().any(is_known) || shard.check_health().ok() != Some(master) {
                violation(&format!(
                    "a clone of server {original} disturbs the shard: {:?}",
                    shard.check_health()
                ));
            }
        }
        if shard.is_cluster() {
            let info = shard.info(spare);
            if info.text("restart_wait") != "duplicate-id" || info.text("master_link_status") == "up" {
                violation("a clone does not know what it is");
            }
        } else {
            shard.servers.tell(spare, &["REPLICAOF", "NO", "ONE"]);
            shard.servers.connect_when_ready(spare).ok(&["SET", "staging", "1"]);
        }
        shard.stop(spare, Cause::Crash);
    }

    fn retire(&mut self) {
        let (master, _) = self.shard.heal("the shard is not ready");
        if let Some(at) = self
            .shard
            .nodes
            .iter()
            .rposition(|node| *node != master)
            .filter(|at| *at > 0 && self.shard.nodes.len() > 2)
        {
            let retired = self.shard.nodes.remove(at);
            self.shard.stop(retired, Cause::Shutdown);
            sleep(self.shard.timeout() + Duration::from_secs(5));
        }
    }

    /// Clients write to each node that accepts it, between any two steps. None of their writes may be lost after an orderly stop,
    /// so no two nodes may accept any.
    fn restart_all(&mut self, cause: Cause, [new_server_files, new_sentinel_files]: [bool; 2], order: u64) {
        let (_, mut written) = self.shard.heal("the shard is not ready");
        let (mut rng, mut all) = (Rng::with_seed(order), self.shard.all());
        rng.shuffle(&mut all);
        // A stop can take so long that a replica takes over. No host misses another one for the timeout during the start.
        let longest_gap_ms =
            if cause == Cause::Shutdown { rng.choice([0, 500, 4500]).expect("choices") } else { 0 };
        for &node in &all {
            self.shard.stop(node, cause);
            if longest_gap_ms > 0 && rng.bool() {
                sleep(Duration::from_millis(longest_gap_ms));
                written.extend(self.shard.write());
            }
        }
        for &node in &all {
            if if self.shard.voters.contains(&node) { new_sentinel_files } else { new_server_files } {
                self.shard.write_first_configuration(node);
            }
        }
        rng.shuffle(&mut all);
        for &node in &all {
            self.shard.start(node);
            sleep(Duration::from_millis(rng.u64(0..400)));
            written.extend(self.shard.write());
        }
        let (_, found) = self.shard.heal("the shard does not serve after a restart of all processes");
        self.is_blank &= written.is_empty();
        let has_all_files = self.shard.has_aof() || self.shard.persists() && cause == Cause::Shutdown;
        if has_all_files && !found.is_superset(&written) {
            violation(&format!("a restart of all processes has lost {:?}", &written - &found));
        }
    }

    fn bring_back(&mut self) {
        let sets = |node: &usize| {
            files::old_sets(&self.dir(*node)).into_iter().map(|set| (*node, set)).collect::<Vec<_>>()
        };
        let sets =
            self.shard.nodes.iter().flat_map(sets).map(|(node, set)| (node, files::keys_in(&set), set));
        let Some((node, mut keys, set)) = sets.rev().find(|(_, keys, _)| !keys.is_empty()) else { return };
        // Its slot has returned to the shard since.
        keys.extend(files::has_key(&set, recoveries::MOVED_KEY).then(|| recoveries::MOVED_KEY.to_owned()));
        files::touch(&set.join(BACKUP_MARK));
        self.shard.stop(node, Cause::Shutdown);
        self.shard.start(node);
        let (_, found) = self.shard.heal("the shard does not serve after files were brought back");
        expect_keys(&found, &[&keys], "after files were brought back");
    }

    fn lose_successor(&mut self, cause: Cause) {
        let (master, _) = self.shard.heal("the shard is not ready");
        self.shard.stop(master, Cause::Shutdown);
        let successor = wait_for("no replica takes over", || self.shard.check_health());
        self.shard.stop(successor, cause);
        self.start(successor);
        if !self.shard.persists() {
            let limit = self.shard.timeout() + Duration::from_secs(10);
            wait_at_most(limit, "a cache waits for a node that has no data", || self.shard.check_health());
        }
        self.recover(successor, &[]);
    }

    fn wreck(&mut self, steps: &[Step], winner: usize) {
        self.take_snapshots();
        let replicas =
            Vec::from_iter(self.shard.nodes.iter().copied().filter(|node| !self.shard.is_master(*node)));
        if winner.is_multiple_of(2) {
            self.shard.fail_over();
        }
        // The end of this action may have to start all nodes.
        let reserve = self.shard.nodes.len();
        let (mut unrelated, mut has_reset) = (Vec::new(), false);
        for &step in steps {
            note(&format!("{step:?}"));
            match step {
                Step::Stop(node, cause) => self.shard.stop(self.shard.node(node), cause),
                Step::Start(node)
                    if !self.shard.is_running(self.shard.node(node))
                        && self.shard.starts_left() > reserve =>
                {
                    self.start(self.shard.node(node));
                }
                Step::RollBack(node) | Step::Empty(node) | Step::Import(node) => {
                    let node = self.shard.node(node);
                    self.shard.stop(node, Cause::Shutdown);
                    match step {
                        Step::RollBack(_) => files::copy(&self.snapshot_dir(node), &self.dir(node)),
                        Step::Empty(_) => files::empty(&self.dir(node), &["nodes."]),
                        _ => drop(self.insert_dump(node, false)),
                    }
                    // The files of a replica with the configuration of a master mean that it was taken out of its group.
                    let has_left = replicas.contains(&node) && self.shard.starts_as_master(node);
                    unrelated.extend((has_left || !matches!(step, Step::RollBack(_))).then_some(node));
                }
                Step::Write if !self.shard.write().is_empty() => {
                    // The files that a master has loaded are part of the shard's history now.
                    self.loaded.clear();
                    self.is_blank = false;
                }
                Step::ResetSentinels
                    if !self.shard.is_cluster()
                        && self.shard.starts_left() >= reserve + self.shard.voters.len() =>
                {
                    self.shard.voters.clone().for_each(|node| self.shard.stop(node, Cause::Shutdown));
                    has_reset = true;
                    for node in self.shard.voters.clone() {
                        self.shard.write_first_configuration(node);
                        self.shard.start(node);
                    }
                }
                Step::Wait { ms } => sleep(Duration::from_millis(ms)),
                Step::Start(_) | Step::Write | Step::ResetSentinels => {}
            }
            if has_reset {
                self.shard.note_absent_nodes();
            }
        }
        let winner = self.shard.node(winner);
        if !self.shard.is_running(winner) {
            self.start(winner);
        }
        self.recover(winner, &unrelated);
    }

    /// Checks that a master which does not serve says why. Then makes the data of a node win, and returns its keys.
    fn choose(&self, winner: usize) -> Keys {
        sleep(Duration::from_secs(6));
        for node in self.shard.running_nodes() {
            wait_at_most(Duration::from_secs(6), "a master refuses writes without naming the cause", || {
                let (info, reply) = (self.shard.info(node), self.shard.servers.call(node, &PROBE));
                let is_explained = reply.as_ref().is_err_and(|error| error.to_string().contains("'balas "));
                // A master that has lost both its replica and its voters sends the same error as Redis.
                let is_unconfirmed = info.text("protection_cause") == "unconfirmed"
                    && reply.as_ref().is_err_and(|error| error.to_string().contains("-NOREPLICAS"));
                match info.text("role") != "master"
                    || reply.is_ok()
                    || is_unconfirmed
                    || is_explained && !info.text("restart_wait").is_empty()
                {
                    true => Ok(()),
                    false => fail(format!("server {node}: {reply:?}")),
                }
            });
        }
        note(&format!("the data of server {winner} is to win"));
        // A sync may be replacing the keys.
        let keys = wait_for("a node does not answer", || {
            match self.shard.info(winner).text("master_sync_in_progress") {
                "1" => fail("a full sync"),
                // A synchronous master shows no keys while it waits, and has taken no writes since its start.
                _ if self.shard.is_in_doubt(winner) => {
                    let has_keys = !self.shard.servers.info(winner, "keyspace")?.text("db0").is_empty();
                    Ok(if has_keys { files::keys_in(&self.dir(winner)) } else { Keys::new() })
                }
                _ => self.shard.keys_of(winner),
            }
        });
        self.shard.recover(winner);
        wait_at_most(Duration::from_secs(8), "the chosen node does not serve", || {
            self.shard.servers.call(winner, &PROBE)
        });
        self.expect_winner(winner, &keys, "after the recovery");
        keys
    }

    fn expect_winner(&self, winner: usize, keys: &Keys, when: &str) {
        let (master, found) = self.shard.heal(&format!("the shard does not serve {when}"));
        expect_keys(&found, &[keys], when);
        if master != winner {
            violation(&format!("{when}, server {master} is the master instead of server {winner}"));
        }
    }

    /// Makes the data of a node win, and starts the absent nodes. The `unrelated` nodes have lost the shard's history, or their
    /// list of its servers.
    fn recover(&mut self, winner: usize, unrelated: &[usize]) {
        let keys = self.choose(winner);
        for node in self.shard.nodes.clone() {
            if !self.shard.is_running(node) {
                // If neither the Sentinels nor a common history link it to the winner, it cannot be told from a server of another
                // group. The manual asks for REPLICAOF.
                let is_stranger = wait_for("a Sentinel does not answer", || self.shard.is_unknown(node))
                    && [node, winner].iter().any(|one| unrelated.contains(one));
                self.start(node);
                if is_stranger {
                    self.shard.repoint(node, winner);
                }
            }
        }
        self.expect_winner(winner, &keys, "after the return of the absent nodes");
    }
}
