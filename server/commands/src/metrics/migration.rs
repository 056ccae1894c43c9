//! The Migration section of INFO: atomic slot migrations.

use super::MetricsContext;
use migration::{MigrationJob, MigrationService};

metrics! {
    pub struct Migration(source: &MetricsContext<'_>, migrations: &MigrationService) with {
        let running = migrations.running();
        let totals = migrations.totals();
    } {
        /// Atomic slot migrations in which this node is the source or the target.
        slot_migrations_running: usize = running.len() => gauge("balas_slot_migrations_running");
        /// Atomic slot migrations that completed successfully.
        slot_migrations_succeeded: u64 = totals.succeeded => counter("balas_slot_migrations_succeeded_total");
        /// Atomic slot migrations that failed or were canceled.
        slot_migrations_failed: u64 = totals.failed => counter("balas_slot_migrations_failed_total");
        /// Bytes sent and received by atomic slot migrations.
        slot_migration_bytes: u64 = totals.bytes => counter("balas_slot_migration_bytes_total");
        /// How long the last outgoing migration paused commands for its slots.
        slot_migration_last_hold_us: u64 = totals.last_hold_micros
            => gauge("balas_slot_migration_last_hold_seconds").divided_by(1e6);
        jobs: Vec<RunningMigration> = running.iter().enumerate().map(|(index, job)| RunningMigration::read(source, index, job)).collect();
    }

    pub struct RunningMigration(source: &MetricsContext<'_>, index: usize, job: &MigrationJob) {
        #[serde(skip)]
        number: usize = index => plain().names_line("slot_migration");
        name: String = job.name().to_string();
        operation: &'static str = job.operation().into_str();
        peer: String = job.peer().to_string();
        state: &'static str = job.status().state.into_str();
        slots: usize = job.slots().len();
        keys: u64 = job.keys();
        keys_total: u64 = job.keys_total();
        bytes: u64 = job.bytes();
        elapsed_ms: i64 = (source.now_ms - job.created_ms()).max(0);
    }
}

impl Migration {
    /// Returns the Migration section, or `None` outside cluster mode.
    pub fn of(source: &MetricsContext<'_>) -> Option<Migration> {
        source.server.migrations.as_ref().map(|migrations| Migration::read(source, migrations))
    }
}
