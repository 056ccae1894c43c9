//! Moves slots with CLUSTER MIGRATESLOTS: one migration per pair of nodes, with several running concurrently.
//!
//! The nodes do the work themselves, and a failed migration leaves nothing to repair. This module starts the migrations
//! and determines the outcome of each:
//!
//! | state after the source ends the migration | outcome |
//! |---|---|
//! | the target owns the slots | they have moved |
//! | a node is gone, or has been replaced | an error after which [`super::job`] tries again |
//! | the target rejected the source's connection or commands | the slots move key by key, with the user's credentials |
//! | anything else | [`Error::Migration`] |

use crate::cluster::{ConnectedCluster, ConnectedNode};
use crate::event::{EventCallback, OperationEvent};
use crate::slot_mover::{GOSSIP_TIMEOUT_MS, SlotMove, SlotMover};
use crate::steady;
use client::topology::{ClusterNode, SlotRange};
use client::{Address, InfoReply};
use common::clock::{Stopwatch, pause, wait_until_solved};
use common::{Error, InterruptCounter};
use survey::migration::{MigrationProgress, MigrationStatus};

/// The maximum number of concurrent migrations per node.
const PER_NODE_MAX: usize = 4;
/// The poll interval is the migration's elapsed time divided by this, clamped to [`PAUSE_MS`].
const PAUSE_DIVISOR: u64 = 25;
const PAUSE_MS: (u64, u64) = (2, 100);
/// The interval between progress checks.
const PROGRESS_MS: u64 = 250;
/// How long to wait for the target to notice that the source has ended a migration.
const TARGET_TIMEOUT_MS: u64 = 5000;
const MSETEX_WARNING: &str = "clients use MSETEX, which Valkey 9.1.0 does not forward to the target. It does not redirect MSETEX either, so \
    clients must refresh their slot maps themselves";

/// Whether both nodes support atomic migration, it is safe to use, and our user is allowed to monitor it.
pub(crate) fn is_available(
    cluster: &mut ConnectedCluster,
    step: &SlotMove,
    observer: EventCallback<'_>,
) -> Result<bool, Error> {
    for member in [step.source, step.target] {
        match cluster.members[member].migrations() {
            Ok(_) => {}
            Err(Error::Node(error)) if error.cause.code() == "ERR" => return Ok(false),
            Err(Error::Node(error)) if error.cause.code() == "NOPERM" => {
                observer(key_by_key(cluster, step, &error.to_string()));
                return Ok(false);
            }
            Err(error) => return Err(error),
        }
    }
    if has_valkey_and_databases(cluster, step)? {
        observer(key_by_key(cluster, step, "Valkey can lose writes if databases other than 0 have keys"));
        return Ok(false);
    }
    if loses_msetex(&mut cluster.members[step.source])? {
        observer(key_by_key(cluster, step, MSETEX_WARNING));
        return Ok(false);
    }
    Ok(true)
}

/// Whether the source is a Valkey server that has run MSETEX. Valkey 9.1.0 treats that command as having no slot, so it
/// does not forward those writes to the target.
fn loses_msetex(source: &mut ConnectedNode) -> Result<bool, Error> {
    let info = InfoReply::parse(&source.request(&["INFO", "server", "commandstats"])?.text());
    Ok(!info.is_balas() && !info.text("cmdstat_msetex").is_empty())
}

/// Whether this move could trigger a Valkey 9.1 bug: when several databases are in use, an atomic migration makes the
/// Valkey node and its replicas lose writes, even to slots that are not moving.
fn has_valkey_and_databases(cluster: &mut ConnectedCluster, step: &SlotMove) -> Result<bool, Error> {
    let mut has_valkey = false;
    let mut has_databases = false;
    for member in cluster.pair(step.source, step.target) {
        let info = InfoReply::parse(&member.request(&["INFO", "server"])?.text());
        has_valkey |= !info.is_balas();
        has_databases |= member.databases()?.iter().any(|&db| db != 0);
    }
    Ok(has_valkey && has_databases)
}

fn key_by_key(cluster: &ConnectedCluster, step: &SlotMove, reason: &str) -> OperationEvent<'static> {
    let from = &cluster.node(step.source).address;
    let to = &cluster.node(step.target).address;
    OperationEvent::Notice(format!(
        "The slots of {from} move to {to} key by key, because they cannot move atomically: {reason}"
    ))
}

/// Runs the moves atomically, and returns any that must be done key by key instead. No new migration starts after an
/// error. The first interrupt signal cancels the running migrations and waits for them to end; a second one stops
/// waiting.
pub(crate) fn run(
    cluster: &mut ConnectedCluster,
    mut waiting: Vec<SlotMove>,
    mover: &mut SlotMover<'_>,
) -> Result<Vec<SlotMove>, Error> {
    let mut running: Vec<AtomicMigration> = Vec::new();
    let mut refused = Vec::new();
    let mut errors = MigrationErrors::default();
    loop {
        while errors.first.is_none()
            && mover.interrupt.count() == 0
            && let Some(next) = waiting.iter().position(|step| may_begin(step, &running))
        {
            let step = waiting.remove(next);
            match begin(cluster, &step, mover) {
                Ok(Ok(name)) => running.push(AtomicMigration::new(step, name)),
                Ok(Err(reason)) => {
                    (mover.observer)(key_by_key(cluster, &step, &reason));
                    refused.push(step);
                }
                Err(error) => errors.add(error),
            }
        }
        let Some(newest) = running.last() else { break };
        let pause_ms = (newest.watch.elapsed_ms() / PAUSE_DIVISOR).clamp(PAUSE_MS.0, PAUSE_MS.1);
        pause(pause_ms, &InterruptCounter::default())?;
        let signals = mover.interrupt.count();
        for mut migration in std::mem::take(&mut running) {
            match migration.poll_unless_lost(cluster, &mut errors, mover) {
                Some(MigrationState::Running) => running.push(migration),
                Some(MigrationState::Refused(reason)) => {
                    (mover.observer)(key_by_key(cluster, &migration.step, &reason));
                    refused.push(migration.step);
                }
                Some(MigrationState::Moved) | None => {}
            }
        }
        if signals > 1 {
            break;
        }
    }
    mover.interrupt.check()?;
    errors.first.map_or(Ok(refused), Err)
}

/// Whether `step` can start now.
///
/// A node must not be a source and a target at the same time. Finishing an import bumps its config epoch, which applies
/// to all slots that it still claims. Its claim to the slots that it is exporting could then override that of their new
/// owner.
fn may_begin(step: &SlotMove, running: &[AtomicMigration]) -> bool {
    let exports = |member| running.iter().filter(|other| other.step.source == member).count();
    let imports = |member| running.iter().filter(|other| other.step.target == member).count();
    imports(step.source) + exports(step.target) == 0
        && exports(step.source).max(imports(step.target)) < PER_NODE_MAX
}

#[derive(Default)]
struct MigrationErrors {
    first: Option<Error>,
    /// The nodes whose connections cannot be used any more.
    lost: Vec<Address>,
}

impl MigrationErrors {
    fn add(&mut self, error: Error) {
        if let Error::Node(failure) = &error
            && !error.is_reply()
        {
            self.lost.push(failure.address.clone());
        }
        self.first.get_or_insert(error);
    }

    fn has_lost(&self, node: &ClusterNode) -> bool {
        self.lost.contains(&node.address)
    }
}

/// A migration that the source has accepted.
struct AcceptedMigration {
    name: String,
    /// The number of commands that the target's ACL rules had denied before the migration. If the migration fails, an
    /// increase suggests that the source's commands were denied.
    denials: u64,
}

/// Starts a migration. The inner error is the reason why the slots must move key by key.
fn begin(
    cluster: &mut ConnectedCluster,
    step: &SlotMove,
    mover: &SlotMover<'_>,
) -> Result<Result<AcceptedMigration, String>, Error> {
    mover.wait_until_mutually_known(cluster, step.source, step.target)?;
    let [source, target] = cluster.pair(step.source, step.target);
    wait_ready(source, target, &step.slots, mover.interrupt)?;
    // Fall back to MIGRATE if the target already has keys in these slots, because only MIGRATE detects a key that
    // exists on both nodes.
    if target.count_keys(&step.slots)?.iter().any(|&keys| keys > 0) {
        return Ok(Err(format!("{} has keys in these slots", target.node.address)));
    }
    let earlier = source.migrations()?;
    let denials = denials(target)?;
    let ranges = SlotRange::join(step.slots.iter().copied());
    let mut command = ["CLUSTER", "MIGRATESLOTS", "SLOTSRANGE"].map(String::from).to_vec();
    command.extend(ranges.iter().flat_map(|range| [range.first.to_string(), range.last.to_string()]));
    command.extend(["NODE".to_owned(), target.node.id.clone()]);
    match source.client.request(&command) {
        Err(error) if matches!(error.cause.code(), "ERR" | "NOPERM") => return Ok(Err(error.to_string())),
        reply => drop(reply?),
    }
    let is_new = |entry: &MigrationStatus| {
        entry.is_export && entry.slots == ranges && earlier.iter().all(|old| old.name != entry.name)
    };
    // If the source does not list the migration, it has already ended, and the target knows the outcome.
    let name = migrations_of_source(source)?.into_iter().find(is_new).map(|entry| entry.name);
    Ok(Ok(AcceptedMigration { name: name.unwrap_or_default(), denials }))
}

/// Waits until the target sees the source as the owner of `slots`, and no running migration involves any of those
/// slots.
fn wait_ready(
    source: &mut ConnectedNode,
    target: &mut ConnectedNode,
    slots: &[u16],
    interrupt: &InterruptCounter,
) -> Result<(), Error> {
    let overlaps = |entry: &MigrationStatus| {
        entry.is_running()
            && entry
                .slots
                .iter()
                .flat_map(|range| range.slots())
                .any(|slot| slots.binary_search(&slot).is_ok())
    };
    let mut obstacle = || {
        for member in [&mut *source, &mut *target] {
            if member.migrations()?.iter().any(overlaps) {
                return Ok(Some(format!("{} has another migration of these slots", member.node.address)));
            }
            member.refresh()?;
        }
        if !owns_all(&source.node, slots) {
            return Err(Error::not_ready(
                &source.node.address,
                "lost slots that it was supposed to hand over",
            ));
        }
        let is_known = target.view.by_id(&source.node.id).is_some_and(|line| owns_all(line, slots));
        Ok((!is_known).then(|| format!("{} does not know the owner of the slots", target.node.address)))
    };
    wait_until_solved("a migration to start", GOSSIP_TIMEOUT_MS, PAUSE_MS.1, interrupt, || {
        match obstacle() {
            Ok(Some(obstacle)) => Err(obstacle),
            other => Ok(other.map(drop)),
        }
    })?
}

fn owns_all(node: &ClusterNode, slots: &[u16]) -> bool {
    node.is_master() && slots.iter().all(|&slot| node.owns(slot))
}

/// Returns how many commands the ACL rules of a node have refused.
fn denials(member: &mut ConnectedNode) -> Result<u64, Error> {
    let info = InfoReply::parse(&member.request(&["INFO", "stats"])?.text());
    let counters = ["acl_access_denied_cmd", "acl_access_denied_key", "acl_access_denied_db"];
    Ok(counters.into_iter().filter_map(|name| info.number(name)).fold(0, u64::saturating_add))
}

/// Lists the source's migrations. Treats LOADING and MASTERDOWN as an empty list, because a source that gave away its
/// last slot may now be a syncing replica.
fn migrations_of_source(source: &mut ConnectedNode) -> Result<Vec<MigrationStatus>, Error> {
    match source.migrations() {
        Err(Error::Node(error)) if matches!(error.cause.code(), "LOADING" | "MASTERDOWN") => Ok(Vec::new()),
        entries => entries,
    }
}

enum MigrationState {
    Running,
    Moved,
    /// The slots must move key by key, for this reason.
    Refused(String),
}

struct AtomicMigration {
    step: SlotMove,
    accepted: AcceptedMigration,
    watch: Stopwatch,
    /// The number of keys already reported to the observer.
    reported_keys: u64,
    progress_due_ms: u64,
    hand_over_began_ms: Option<u64>,
    ended_on_source_ms: Option<u64>,
}

impl AtomicMigration {
    fn new(step: SlotMove, accepted: AcceptedMigration) -> AtomicMigration {
        AtomicMigration {
            step,
            accepted,
            watch: Stopwatch::start(),
            reported_keys: 0,
            progress_due_ms: PROGRESS_MS,
            hand_over_began_ms: None,
            ended_on_source_ms: None,
        }
    }

    /// Polls the migration. If polling fails, or another migration has lost the connection to either node, tries to
    /// cancel this migration and returns `None`.
    fn poll_unless_lost(
        &mut self,
        cluster: &mut ConnectedCluster,
        errors: &mut MigrationErrors,
        mover: &mut SlotMover<'_>,
    ) -> Option<MigrationState> {
        let [source, target] = cluster.pair(self.step.source, self.step.target);
        if !errors.has_lost(&source.node) && !errors.has_lost(&target.node) {
            match self.poll(source, target, mover) {
                Ok(outcome) => return Some(outcome),
                Err(error) => errors.add(error),
            }
        }
        if !errors.has_lost(&source.node) {
            self.cancel(source).unwrap_or_else(|error| errors.add(error));
        }
        None
    }

    fn poll(
        &mut self,
        source: &mut ConnectedNode,
        target: &mut ConnectedNode,
        mover: &mut SlotMover<'_>,
    ) -> Result<MigrationState, Error> {
        if mover.interrupt.count() > 0 {
            self.cancel(source)?;
        }
        let export = self.own(migrations_of_source(source)?);
        let Some(export) = export.as_ref().filter(|export| export.is_running()) else {
            return self.conclude(source, target, export, mover.observer);
        };
        let now_ms = self.watch.elapsed_ms();
        if export.is_handing_over()
            && now_ms - *self.hand_over_began_ms.get_or_insert(now_ms) >= steady::TIMEOUT_MS
        {
            let waited_for =
                format!("{} to hand its slots over to {}", source.node.address, target.node.address);
            return Err(Error::TimedOut { waited_for, waited_s: steady::TIMEOUT_MS / 1000 });
        }
        if now_ms >= self.progress_due_ms {
            match self.sent_keys(source, target) {
                Ok(keys) => self.report_keys(keys, mover.observer),
                // Ignore an error reply: the next poll will detect any real failure.
                Err(error) if error.is_reply() => {}
                Err(error) => return Err(error),
            }
            self.progress_due_ms = self.watch.elapsed_ms() + PROGRESS_MS;
        }
        Ok(MigrationState::Running)
    }

    fn own(&self, entries: Vec<MigrationStatus>) -> Option<MigrationStatus> {
        entries.into_iter().find(|entry| entry.name == self.accepted.name)
    }

    /// Cancels all of the source's outgoing migrations, if this one is still running. Does nothing during the final
    /// ownership handover: Valkey would resume writes, and lose them when the target takes the slots.
    fn cancel(&self, source: &mut ConnectedNode) -> Result<(), Error> {
        let entries = migrations_of_source(source)?;
        if !entries.iter().any(MigrationStatus::is_handing_over)
            && self.own(entries).is_some_and(|own| own.is_running())
        {
            // Ignore an error reply: either the migration has just ended, or our user may not cancel it.
            source.pipeline([["CLUSTER", "CANCELSLOTMIGRATIONS"]])?;
        }
        Ok(())
    }

    /// Returns the number of keys sent so far. Fails early if the target has failed, been forgotten or become a
    /// replica, because the source could take a minute to time out.
    fn sent_keys(&self, source: &mut ConnectedNode, target: &mut ConnectedNode) -> Result<u64, Error> {
        source.refresh()?;
        require_master(source, target)?;
        // Prefer the target's count, because the source also counts keys in transit.
        for member in [&mut *target, &mut *source] {
            let info = InfoReply::parse(&member.request(&["INFO", "migration"])?.text());
            if info.number("slot_migrations_running").is_some() {
                let own = MigrationProgress::parse_all(&info)
                    .into_iter()
                    .find(|line| line.name == self.accepted.name);
                return Ok(own.map_or(0, |line| line.keys));
            }
        }
        // Fall back to COUNTKEYSINSLOT, the only place where Valkey reports keys that are being imported.
        let counts = target.count_in_databases(&source.databases()?, &self.step.slots)?;
        Ok(counts.into_iter().fold(0, u64::saturating_add))
    }

    fn report_keys(&mut self, keys: u64, observer: EventCallback<'_>) {
        let keys = keys.clamp(self.reported_keys, self.step.key_count());
        observer(OperationEvent::KeysMoved((keys - self.reported_keys) as usize));
        self.reported_keys = keys;
    }

    /// Determines the migration's outcome. `export` is the source's entry for it.
    fn conclude(
        &mut self,
        source: &mut ConnectedNode,
        target: &mut ConnectedNode,
        export: Option<MigrationStatus>,
        observer: EventCallback<'_>,
    ) -> Result<MigrationState, Error> {
        let import = self.own(target.migrations()?);
        target.refresh()?;
        if owns_all(&target.node, &self.step.slots) {
            self.report_success(source, target, export, observer)?;
            return Ok(MigrationState::Moved);
        }
        let now_ms = self.watch.elapsed_ms();
        source.refresh()?;
        require_master(source, target)?;
        require_master(target, source)?;
        if import.as_ref().is_some_and(MigrationStatus::is_running)
            && now_ms - *self.ended_on_source_ms.get_or_insert(now_ms) < TARGET_TIMEOUT_MS
        {
            return Ok(MigrationState::Running);
        }
        let is_owner =
            target.view.by_id(&source.node.id).is_some_and(|line| owns_all(line, &self.step.slots));
        let Some(export) = export.filter(|export| is_owner && export.state != "success") else {
            return Err(Error::not_ready(&source.node.address, "has lost its migration or its slots"));
        };
        self.explain_failure(source, target, export, import)
    }

    fn report_success(
        &mut self,
        source: &mut ConnectedNode,
        target: &ConnectedNode,
        export: Option<MigrationStatus>,
        observer: EventCallback<'_>,
    ) -> Result<(), Error> {
        self.report_keys(self.step.key_count(), observer);
        let (from, to) = (&source.node.address, &target.node.address);
        for (&slot, &keys) in self.step.slots.iter().zip(&self.step.keys) {
            observer(OperationEvent::SlotMoved { slot, keys, source: from, target: to });
        }
        if let Some(MigrationStatus { state, message, .. }) =
            export.filter(|export| export.state != "success")
        {
            observer(OperationEvent::Notice(format!(
                "{to} took the slots after {from} had ended the migration, so their last writes may be lost: {state} {message}"
            )));
        }
        if loses_msetex(source)? {
            observer(OperationEvent::Notice(format!(
                "Writes to {} may be lost: {MSETEX_WARNING}",
                source.node.address
            )));
        }
        source.refresh().or_else(|error| if error.is_reply() { Ok(()) } else { Err(error) })
    }

    /// Determines why the migration failed, and whether to fall back to MIGRATE. Requires: both nodes still have their
    /// original roles and slots.
    fn explain_failure(
        &self,
        source: &ConnectedNode,
        target: &mut ConnectedNode,
        export: MigrationStatus,
        import: Option<MigrationStatus>,
    ) -> Result<MigrationState, Error> {
        let (from, to) = (source.node.address.clone(), target.node.address.clone());
        let (witness, reason) = match import {
            _ if export.state == "cancelled" => {
                (from.clone(), "it was canceled by CLUSTER CANCELSLOTMIGRATIONS".to_owned())
            }
            None => return Ok(MigrationState::Refused(export.message)),
            // If the target's ACL denial count has risen, it probably denied the commands that the source sent as
            // `masteruser`. Fall back to MIGRATE, which uses our credentials instead. Never do so after an OOM error:
            // the denials may be from other clients, and MIGRATE would make a full target evict keys.
            Some(import) if !import.message.contains("OOM") && denials(target)? > self.accepted.denials => {
                return Ok(MigrationState::Refused(format!(
                    "the ACL rules on {to} deny masteruser's commands"
                )));
            }
            // Use the message from the node that caused the failure. The other node sees only a closed connection.
            Some(import) if import.message.is_empty() || import.message.starts_with("Connection lost") => {
                (from.clone(), export.message)
            }
            Some(import) => (to.clone(), import.message),
        };
        Err(Error::Migration { from, to, witness, reason })
    }
}

/// Fails if `subject` is no longer a master, or if `observer` has forgotten it or sees it as failed or as a replica.
fn require_master(observer: &ConnectedNode, subject: &ConnectedNode) -> Result<(), Error> {
    let reason = match observer.view.by_id(&subject.node.id) {
        None => "has been forgotten",
        Some(line) if line.is("fail") => "has failed",
        Some(line) if !line.is_master() || !subject.node.is_master() => "has become a replica",
        Some(_) => return Ok(()),
    };
    Err(Error::not_ready(&subject.node.address, format!("{reason} during the migration")))
}
