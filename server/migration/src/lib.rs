//! Atomic slot migration: moves the keys in a set of slots to another master, using Valkey's protocol. Slot ownership
//! is transferred separately, by the cluster bus state machine. `docs/internals/slot-migration.md` describes both.
//!
//! [`MigrationService`] manages a node's migrations. Each is a [`MigrationJob`] with its own thread, so IO threads never encode, apply
//! or delete migrated keys. Start with [`MigrationService::export`] for the source side, and [`MigrationService::import`] for the
//! target side, which runs commands through a [`CommandApplier`].
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod save_after_import;
mod job;
mod backpressure;
mod ending;
mod stream;
mod walk;
mod memory_check;
mod link;
mod import;
mod request;
mod usage;
mod writes;
mod export;

pub use import::{ApplyResult, CommandApplier};
pub use job::{MigrationDirection, MigrationJob, MigrationState};

use backpressure::Backoff;
use cluster::Cluster;
use cluster_bus::{CommandError, MigrationId, NodeId, SlotSet, SlotTransfer, TransferStage};
use config::{Config, Settings};
use disk::Disk;
use job::MigrationError;
use os::{ReloadableTlsContext, Socket, clock};
use parking_lot::Mutex;
use protocol::Slot;
use replication::Replication;
use save_after_import::PostImportSaveScheduler;
use session::{IoThreadGate, SharedHandles};
use stats::{Stats, ThreadStats};
use std::collections::VecDeque;
use std::sync::Arc;
use store::Dataset;

/// The migrations of this node.
pub struct MigrationService {
    data: Arc<Dataset>,
    config: Arc<Config>,
    stats: Arc<Stats>,
    gate: Arc<IoThreadGate>,
    tls: Arc<ReloadableTlsContext>,
    replication: Arc<Replication>,
    disk: Arc<Disk>,
    cluster: Arc<Cluster>,
    /// The jobs, newest first. Lock order: take this lock before the cluster state machine's lock.
    jobs: Mutex<VecDeque<Arc<MigrationJob>>>,
    /// Per-thread statistics counters from finished migration threads, kept for reuse.
    idle_stats: Mutex<Vec<Arc<ThreadStats>>>,
    gains: Mutex<PostImportSaveScheduler>,
    totals: Mutex<MigrationTotals>,
}

#[derive(Clone, Copy, Default)]
pub struct MigrationTotals {
    pub succeeded: u64,
    pub failed: u64,
    /// The bytes that migrations have sent and received.
    pub bytes: u64,
    /// How long commands were paused during the handover of the last export.
    pub last_hold_micros: u64,
}

/// The context of a job's thread: the job, and the server components that it uses.
struct JobContext<'a> {
    migrations: &'a MigrationService,
    data: &'a Dataset,
    config: &'a Config,
    gate: &'a IoThreadGate,
    disk: &'a Disk,
    replication: &'a Replication,
    cluster: &'a Cluster,
    job: &'a MigrationJob,
    stats: Arc<ThreadStats>,
}

impl MigrationService {
    pub fn new(
        shared: &SharedHandles,
        data: Arc<Dataset>,
        tls: Arc<ReloadableTlsContext>,
        disk: Arc<Disk>,
        replication: Arc<Replication>,
        cluster: Arc<Cluster>,
    ) -> MigrationService {
        MigrationService {
            data,
            config: shared.config.clone(),
            stats: shared.stats.clone(),
            gate: shared.gate.clone(),
            tls,
            replication,
            gains: Mutex::new(PostImportSaveScheduler::new(cluster.routing())),
            disk,
            cluster,
            jobs: Mutex::default(),
            idle_stats: Mutex::default(),
            totals: Mutex::default(),
        }
    }

    /// Returns the running and recently finished migrations, newest first.
    pub fn jobs(&self) -> Vec<Arc<MigrationJob>> {
        self.jobs.lock().iter().cloned().collect()
    }

    pub fn totals(&self) -> MigrationTotals {
        *self.totals.lock()
    }

    pub fn running(&self) -> Vec<Arc<MigrationJob>> {
        self.jobs.lock().iter().filter(|job| job.is_running()).cloned().collect()
    }

    /// Takes per-thread counters from the pool. They are never freed, so the caller must [return
    /// them](MigrationService::return_stats).
    pub fn borrow_stats(&self) -> Arc<ThreadStats> {
        self.idle_stats.lock().pop().unwrap_or_else(|| self.stats.thread())
    }

    pub fn return_stats(&self, stats: Arc<ThreadStats>) {
        self.idle_stats.lock().push(stats);
    }

    /// Returns a name for a new migration.
    pub fn new_name() -> MigrationId {
        MigrationId::random(&mut fastrand::Rng::with_seed(os::random::seed()))
    }

    /// Starts exporting slots to another master. `slots` pairs the set with its display text. `login` is the user and
    /// password for the target, if they are not `masteruser` and `masterauth`.
    pub fn export(
        self: &Arc<Self>,
        name: MigrationId,
        slots: (SlotSet, String),
        target: NodeId,
        login: Option<(String, String)>,
    ) -> Result<(), CommandError> {
        let job = MigrationJob::new(name, MigrationDirection::Export, slots, (self.own_id(), target));
        *job.login.lock() = login;
        let mut jobs = self.jobs.lock();
        let exports = jobs.iter().filter(|other| other.operation == MigrationDirection::Export);
        let waiting = exports.filter(|other| other.status().state == MigrationState::Connecting);
        if let Some(slot) =
            waiting.flat_map(|other| other.slots.iter()).find(|slot| job.slots.contains(*slot))
        {
            return Err(CommandError::AlreadyExporting(slot));
        }
        match self
            .cluster
            .with(|machine, cx| machine.begin_transfer(cx, job.transfer(TransferStage::Exporting)))
        {
            Ok(()) => self.start(&mut jobs, job, |task| task.export()),
            Err(CommandError::EarlierMigration) => {
                self.start(&mut jobs, job, |task| match task.begin(TransferStage::Exporting) {
                    Ok(()) => task.export(),
                    Err(failure) => task.fail(failure),
                })
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Asks another master to send slots to this one.
    pub fn request(self: &Arc<Self>, slots: SlotSet, source: NodeId) -> MigrationId {
        let name = MigrationService::new_name();
        let ranges = slots.text(" ");
        let job =
            MigrationJob::new(name, MigrationDirection::Import, (slots, ranges), (source, self.own_id()));
        self.start(&mut self.jobs.lock(), job, |task| task.request());
        name
    }

    /// Starts importing slots over a client connection that is still waiting for the reply to CLUSTER SYNCSLOTS
    /// ESTABLISH. Drops `applier` when it is time to close the connection.
    pub fn import(
        self: &Arc<Self>,
        (name, source): (MigrationId, NodeId),
        slots: (SlotSet, String),
        socket: Socket,
        applier: Box<dyn CommandApplier + Send>,
    ) {
        let mut jobs = self.jobs.lock();
        let job = MigrationJob::new(name, MigrationDirection::Import, slots, (source, self.own_id()));
        job.set_state(MigrationState::WaitingForAck);
        // End the job that requested these slots, if there is one.
        if let Some(at) = jobs
            .iter()
            .position(|other| other.name == name && other.status().state == MigrationState::Connecting)
            && let Some(request) = jobs.remove(at)
        {
            request.hand_over_to(&job);
        }
        self.start(&mut jobs, job, move |task| task.import(socket, applier));
    }

    /// Cancels a job. Returns false if it has already finished, or its slots are being handed over.
    pub fn cancel(&self, job: &MigrationJob) -> bool {
        self.stop(job, MigrationError::Cancelled)
    }

    /// Fails the migrations affected by a flush. Must be called whenever a slot or a whole database is flushed. For a
    /// database, pass `None`.
    pub fn note_flush(&self, slot: Option<Slot>) {
        self.running()
            .iter()
            .filter(|job| slot.is_none_or(|slot| job.slots.contains(slot)))
            .for_each(|job| _ = self.stop(job, MigrationError::Flushed));
    }

    fn stop(&self, job: &MigrationJob, why: MigrationError) -> bool {
        job.is_running()
            && self.cluster.with(|machine, cx| {
                let is_stopped =
                    machine.stage_of(&job.name).is_none() || machine.give_up_transfer(cx, &job.name);
                if is_stopped {
                    job.fail(why);
                }
                is_stopped
            })
    }

    /// Starts a job to finish each inherited migration (one that a restart or failover left unfinished), and prunes old
    /// jobs.
    pub fn cron(self: &Arc<Self>) {
        let settings = self.config.settings_shared();
        self.gains.lock().cron(self.cluster.routing(), &settings, &self.data, &self.disk);
        let mut jobs = self.jobs.lock();
        let most = settings.slot_migration_log_max_len;
        while jobs.len() > most
            && let Some(oldest) = jobs.iter().rposition(|job| !job.is_running())
        {
            jobs.remove(oldest);
        }
        if !self.cluster.has_transfers() || self.data.is_replica() || self.data.loading().is_alone() {
            return;
        }
        // The cluster state machine records each migration as a transfer, and a transfer without a running job counts
        // as inherited. Read the jobs first: in the opposite order, a migration that finished between the two reads
        // would look inherited. This order is safe because a job outlives its transfer.
        let running: Vec<MigrationId> =
            jobs.iter().filter(|job| job.is_running()).map(|job| job.name).collect();
        let mut inherited: Vec<SlotTransfer> =
            self.cluster.view(|machine| machine.transfers().cloned().collect());
        inherited.retain(|transfer| !running.contains(&transfer.name));
        for SlotTransfer { name, stage, peer, slots, .. } in inherited {
            let (operation, nodes) = match stage.is_source_side() {
                true => (MigrationDirection::Export, (self.own_id(), peer)),
                false => (MigrationDirection::Import, (peer, self.own_id())),
            };
            let ranges = slots.text(" ");
            let job = MigrationJob::new(name, operation, (slots, ranges), nodes);
            job.set_state(MigrationState::FailoverGranted);
            self.start(&mut jobs, job, |task| {
                task.job.fail(MigrationError::Inherited);
                task.conclude();
            });
        }
    }

    fn start(
        self: &Arc<Self>,
        jobs: &mut VecDeque<Arc<MigrationJob>>,
        job: MigrationJob,
        work: impl FnOnce(&JobContext<'_>) + Send + 'static,
    ) {
        let job = Arc::new(job);
        jobs.push_front(job.clone());
        let migrations = self.clone();
        let own = job.clone();
        let spawned = std::thread::Builder::new().name("migration".into()).spawn(move || {
            let migrations = &*migrations;
            let job = &*own;
            let stats = migrations.borrow_stats();
            let MigrationService { data, config, gate, disk, replication, cluster, .. } = migrations;
            let task = JobContext { migrations, data, config, gate, disk, replication, cluster, job, stats };
            work(&task);
            migrations.return_stats(task.stats);
        });
        if let Err(error) = spawned {
            // The next `cron` call cleans up the state machine's transfer.
            self.stop(&job, MigrationError::Other(format!("Unable to start a thread: {error}")));
            job.end(false);
            self.totals.lock().failed += 1;
        }
    }

    fn own_id(&self) -> NodeId {
        self.cluster.routing().myself().id
    }
}

impl JobContext<'_> {
    /// Registers the migration with the state machine, first waiting for any earlier migration of its slots.
    fn begin(&self, stage: TransferStage) -> Result<(), MigrationError> {
        let until_ms = clock::steady_ms() + self.settings().repl_timeout_seconds as i64 * 1000;
        let mut backoff = Backoff::default();
        loop {
            self.job.failure().map_or(Ok(()), Err)?;
            match self.cluster.with(|machine, cx| machine.begin_transfer(cx, self.job.transfer(stage))) {
                Err(CommandError::EarlierMigration) if clock::steady_ms() < until_ms => backoff.sleep(),
                result => return result.map_err(|error| MigrationError::Other(error.to_string())),
            }
        }
    }

    /// Returns the migration's stage, and whether the replicas have confirmed it. `None` if this node has become a
    /// replica.
    fn stage(&self) -> Option<(TransferStage, bool)> {
        self.cluster.view(|machine| machine.stage_of(&self.job.name)).filter(|_| !self.data.is_replica())
    }

    /// Returns an error if the migration can no longer succeed.
    fn check(&self) -> Result<(), MigrationError> {
        match (self.job.failure(), self.stage(), self.job.operation) {
            (Some(failure), ..) => Err(failure),
            (_, None, _) => Err(MigrationError::Demoted),
            (_, Some((TransferStage::Withdrawn | TransferStage::Left, _)), _) => {
                Err(MigrationError::SlotsLost)
            }
            (_, Some((TransferStage::Abandoned, _)), _) => Err(MigrationError::SourceLostSlots),
            _ => Ok(()),
        }
    }

    fn settings(&self) -> Arc<Settings> {
        self.config.settings_shared()
    }
}
