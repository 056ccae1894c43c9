//! The Persistence section of INFO.

use super::MetricsContext;
use super::values::{Decimal, HealthStatus};
use config::JournalState;
use std::sync::atomic::Ordering::Relaxed;
use store::RestoreState;
use threads::LoadingMode;

metrics! {
    pub struct Persistence(source: &MetricsContext<'_>) with {
        let MetricsContext { server, settings, .. } = source;
        let saves = server.disk.saves();
        let aof = server.disk.aof();
        let progress = &server.disk.snapshots().progress;
        let snapshot = progress.now();
        let restore = server.data.restore().state();
        let (rdb_seconds, rdb_copied_bytes) = progress.last(false);
        let (aof_seconds, aof_copied_bytes) = progress.last(true);
        let preserved = server.disk.preserved();
    } {
        /// Whether commands fail because the dataset is being loaded.
        loading: bool = source.loading == LoadingMode::Alone => gauge("redis_loading_dump_file");
        /// Whether a new dataset is being loaded while the old one is served.
        async_loading: bool = source.loading == LoadingMode::Beside => gauge("redis_async_loading");
        current_cow_peak: u64 = snapshot.copied_peak_bytes;
        /// Copy-on-write data for the current snapshot.
        current_cow_size: u64 = snapshot.copied_bytes => gauge("balas_snapshot_copied_bytes");
        current_cow_size_age: u64 = 0;
        /// The progress of the current snapshot, from 0 to 1. Saves, AOF rewrites and full syncs all use snapshots.
        current_fork_perc: Decimal<2> = Decimal(snapshot.percent())
            => gauge("balas_snapshot_progress_ratio").divided_by(100.0);
        /// Keys written so far by the current snapshot.
        current_save_keys_processed: u64 = snapshot.keys_processed => gauge("balas_snapshot_written_keys");
        /// Total keys in the current snapshot, or 0 if none is running.
        current_save_keys_total: u64 = snapshot.keys_total => gauge("balas_snapshot_keys");
        /// Changes not yet saved to the RDB file.
        rdb_changes_since_last_save: u64 = server.data.changes().saturating_sub(saves.changes_at_save())
            => gauge("redis_rdb_changes_since_last_save");
        /// Whether an RDB file or a full sync is being written.
        rdb_bgsave_in_progress: bool = saves.is_saving() || server.replication.full_syncs().is_running()
            => gauge("redis_rdb_bgsave_in_progress");
        /// The Unix time of the last save.
        rdb_last_save_time: i64 = saves.last_save_ms() / 1000
            => gauge("redis_rdb_last_save_timestamp_seconds");
        /// 0 if the last save failed, otherwise 1.
        rdb_last_bgsave_status: HealthStatus = HealthStatus::ok_or_err(saves.last_bgsave_ok())
            => gauge("redis_rdb_last_bgsave_status");
        /// The duration of the last background save, or -1.
        rdb_last_bgsave_time_sec: i64 = rdb_seconds => gauge("redis_rdb_last_bgsave_duration_sec");
        /// The duration of the running save, or -1.
        rdb_current_bgsave_time_sec: i64 = if rdb_bgsave_in_progress { snapshot.seconds } else { -1 }
            => gauge("redis_rdb_current_bgsave_duration_sec");
        /// Saves since startup.
        rdb_saves: u64 = saves.saves() => gauge("redis_rdb_saves_total");
        /// Background saves that have failed since the last successful save.
        rdb_saves_consecutive_failures: u64 = saves.failures() => gauge("balas_rdb_saves_consecutive_failures");
        /// Copy-on-write data for the last RDB save.
        rdb_last_cow_size: u64 = rdb_copied_bytes => gauge("redis_rdb_last_cow_size_bytes");
        /// Keys that had already expired in the last file loaded.
        rdb_last_load_keys_expired: u64 = saves.loaded_expired() => gauge("redis_rdb_last_load_expired_keys");
        /// Keys that were loaded from the last file.
        rdb_last_load_keys_loaded: u64 = saves.loaded_keys() => gauge("redis_rdb_last_load_loaded_keys");
        /// Whether the AOF is enabled. The journal does not count.
        aof_enabled: bool = settings.aof_enabled => gauge("redis_aof_enabled");
        /// Whether the AOF is being rewritten.
        aof_rewrite_in_progress: bool = aof.is_rewriting() => gauge("redis_aof_rewrite_in_progress");
        /// Whether an AOF rewrite is scheduled.
        aof_rewrite_scheduled: bool = aof.is_scheduled(settings) => gauge("redis_aof_rewrite_scheduled");
        /// The duration of the last rewrite, or -1.
        aof_last_rewrite_time_sec: i64 = aof_seconds => gauge("redis_aof_last_rewrite_duration_sec");
        /// The duration of the running rewrite, or -1.
        aof_current_rewrite_time_sec: i64 = if aof_rewrite_in_progress { snapshot.seconds } else { -1 }
            => gauge("redis_aof_current_rewrite_duration_sec");
        /// 0 if the last AOF rewrite failed, otherwise 1.
        aof_last_bgrewrite_status: HealthStatus = HealthStatus::ok_or_err(!aof.last_rewrite_failed.load(Relaxed))
            => gauge("redis_aof_last_bgrewrite_status");
        /// AOF rewrites.
        aof_rewrites: u64 = aof.rewrites.load(Relaxed) => counter("balas_aof_rewrites_total");
        aof_rewrites_consecutive_failures: u64 = server.stats.failed_rewrites.load(Relaxed);
        /// 0 if the last AOF write failed, otherwise 1.
        aof_last_write_status: HealthStatus = HealthStatus::ok_or_err(saves.aof_write_ok())
            => gauge("redis_aof_last_write_status");
        /// Copy-on-write data for the last AOF rewrite.
        aof_last_cow_size: u64 = aof_copied_bytes => gauge("redis_aof_last_cow_size_bytes");
        /// Always 0, because there are no modules.
        module_fork_in_progress: bool = false => gauge("redis_module_fork_in_progress");
        /// Always 0, because there are no modules.
        module_fork_last_cow_size: u64 = 0 => gauge("redis_module_fork_last_cow_size");
        /// The Unix time at which the last complete backup started, or 0 if a backup series has not succeeded since startup.
        last_backup_time: Option<i64> = server.replication.last_backup_ms().map(|ms| ms / 1000)
            => gauge("balas_last_backup_timestamp_seconds");
        /// Whether a restore is running, was interrupted, or is waiting for the disk.
        restore_in_progress: bool = restore != RestoreState::None => gauge("balas_restore_in_progress");
        restore_state: &'static str = restore.name();
        journal_status: &'static str = match settings.journal {
            JournalState::Off => "off",
            JournalState::On if aof.durable_offset().is_none() => "starting",
            JournalState::On => "on",
            JournalState::Suspended => "suspended",
        };
        /// Whether the journal cannot be written, so that a crash loses the writes since the last save.
        journal_suspended: bool = settings.journal == JournalState::Suspended => gauge("balas_journal_suspended");
        /// Sets of preserved data files, in `replaced-data-*` directories.
        preserved_sets: u64 = preserved.sets => gauge("balas_preserved_sets");
        /// Preserved sets that may contain the only copy of some data.
        preserved_unique_sets: u64 = preserved.unique_sets => gauge("balas_preserved_unique_sets");
        /// The total size of the preserved files.
        preserved_bytes: u64 = preserved.bytes => gauge("balas_preserved_bytes");
        #[serde(flatten)]
        append_only_file: Option<Aof> = aof_enabled.then(|| Aof::read(source));
        #[serde(flatten)]
        load: Option<LoadProgress> = (source.loading != LoadingMode::No).then(|| LoadProgress::read(source));
    }

    pub struct Aof(source: &MetricsContext<'_>) with {
        let aof = source.server.disk.aof();
    } {
        /// The total size of the AOF files.
        aof_current_size: u64 = aof.current_bytes.load(Relaxed) => gauge("redis_aof_current_size_bytes");
        /// The AOF size at startup or after the last rewrite.
        aof_base_size: u64 = aof.base_bytes.load(Relaxed) => gauge("redis_aof_base_size_bytes");
        /// Whether an AOF rewrite is scheduled.
        aof_pending_rewrite: bool = aof.is_scheduled(source.settings) => gauge("redis_aof_pending_rewrite");
        /// Bytes waiting to be written to the AOF.
        aof_buffer_length: u64 = source.server.data.aof_behind_bytes() => gauge("redis_aof_buffer_length");
        /// Whether the AOF is being synced.
        aof_pending_bio_fsync: bool = aof.is_syncing() => gauge("redis_aof_pending_bio_fsync");
        /// Delayed AOF fsync calls.
        aof_delayed_fsync: u64 = aof.delayed_syncs.load(Relaxed) => gauge("redis_aof_delayed_fsync");
    }

    /// How much of the dataset has been loaded.
    pub struct LoadProgress(source: &MetricsContext<'_>) with {
        let progress = source.server.disk.saves().loading();
        let began_ms = progress.began_ms();
        let loaded = progress.loaded_bytes();
        let elapsed_s = (source.now_ms - began_ms).max(0) as u64 / 1000;
    } {
        loading_start_time: i64 = began_ms / 1000;
        /// The size of the dataset being loaded. If the size is unknown, this is the number of bytes loaded plus one.
        loading_total_bytes: u64 = match progress.total_bytes() {
            0 => loaded + 1,
            total => total,
        } => gauge("balas_loading_size_bytes");
        loading_rdb_used_mem: u64 = progress.used_memory_bytes();
        /// Bytes of the dataset loaded so far.
        loading_loaded_bytes: u64 = loaded => gauge("balas_loading_loaded_bytes");
        loading_loaded_perc: Decimal<2> = Decimal(loaded as f64 * 100.0 / loading_total_bytes as f64);
        /// The estimated time until the dataset is loaded.
        loading_eta_seconds: u64 = (elapsed_s * loading_total_bytes.saturating_sub(loaded)).checked_div(loaded).unwrap_or(1)
            => gauge("balas_loading_remaining_seconds");
    }
}
