//! The periodic work of the server: expiry, statistics, save points.

use crate::net::IoPool;
use config::Config;
use keyspace::expire::IdmpExpireCycle;
use node::Server;
use os::{clock, data_clock};
use session::IoThreadMessage;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use store::{Dataset, ExpireCycleCursors};

/// The time slice for each expire cycle while catching up between ticks. Replicas and tracking clients are notified
/// after each slice.
const EXPIRE_SLICE: Duration = Duration::from_millis(5);

/// Runs until the process ends.
pub fn run(server: &Arc<Server>, mut pool: IoPool) {
    let mut expiry = ExpireCycleCursors::new(os::random::seed());
    let mut idmp_expiry = IdmpExpireCycle::default();
    let mut idmp_second = 0;
    let stats = server.stats.thread();
    let mut is_behind = false;
    let mut second = 0;
    let is_paused = || server.config.switches.cron_paused.load(Ordering::Relaxed);
    loop {
        let period = Duration::from_millis(1000 / server.settings().hz);
        let left = catch_up_within(period, std::mem::take(&mut is_behind), || {
            if is_paused() {
                return false;
            }
            let began = clock::monotonic();
            let _one_broadcast = server.data.tracking().begin_broadcast_batch(&server.mailboxes);
            let is_behind = expire(&server.config, &server.data, &mut expiry, EXPIRE_SLICE.min(period / 4));
            server.replication.feed(server.data.log(), &server.settings(), clock::now_ms(), &stats);
            stats.cron_nanos.add(began.elapsed().as_nanos() as u64);
            is_behind
        });
        server.replication.drive_failover_for(left);
        if is_paused() {
            continue;
        }
        // Read the settings after the wait, so that a job does not start once CONFIG SET has turned it off.
        let settings = server.settings();
        let began = clock::monotonic();
        let now_ms = clock::now_ms();
        let data_ms = data_clock::now_ms();
        server.stats.sample(now_ms);
        server.stats.note_memory(os::memory::used_bytes());
        if let Err(error) = web::start_if_needed(server) {
            os::log::warning(&format!("Can't serve the HTTP port: {error}"));
        }
        pool.adjust(settings.io_threads);
        let is_serving = || server.stalls.service() == node::ServiceLevel::Normal;
        server.replication.watched().inspect(|watched| watched.cron(is_serving()));
        server.replication.expire_marker_if_confirmed();
        server.replication.start_full_sync_if_due();
        server.disk.start_scheduled_save();
        server.disk.save_restored(&settings);
        if let Some(cluster) = &server.cluster {
            cluster.stream_open_slots();
        }
        if let Some(migrations) = &server.migrations {
            migrations.cron();
        }
        if server.searches.demote_foreign_catalog() {
            server.replication.replace_dump_soon();
        }
        server.searches.cron();
        if now_ms / 1000 != second {
            second = now_ms / 1000;
            server.mailboxes.post_all(|| IoThreadMessage::Sweep);
            server.tls.cron(&server.config, second);
            server.replication.cron(second as u64);
            server.disk.cron(&settings, now_ms);
        }
        let _one_broadcast = server.data.tracking().begin_broadcast_batch(&server.mailboxes);
        if server.data.tracking().needs_tidying(settings.tracking_table_max_keys) {
            let _no_exclusive = server.gate.enter_background();
            let max_keys = settings.tracking_table_max_keys;
            let mut given_up = server.data.tracking().tidy(server.data.keyspace(), max_keys, period / 10);
            server.data.send_invalidations(&mut given_up);
        }
        is_behind = expire(&server.config, &server.data, &mut expiry, period / 4);
        if idmp_second != second && server.data.expire_idmp_records(&mut idmp_expiry, data_ms, period / 4) {
            idmp_second = second;
        }
        server.data.retry_waiters(data_ms);
        if !server.data.is_replica() && server.data.own_expiries().count() > 0 {
            server.data.own_expiries().forget();
        }
        // Send this thread's replication log entries, such as deletions of expired keys, to the replicas. This also
        // disconnects replicas that lag too far behind.
        server.replication.feed(server.data.log(), &settings, now_ms, &stats);
        let took = began.elapsed();
        stats.cron_nanos.add(took.as_nanos() as u64);
        stats.cycles.end(&stats, took);
    }
}

/// Calls `catch_up` for up to `period` while it reports that expiry is behind. Returns the unused time.
///
/// This extra work is needed because writers run in parallel with expiry. If expiry got only a fixed share of each
/// tick, keys could expire faster than they are deleted.
fn catch_up_within(period: Duration, mut is_behind: bool, mut catch_up: impl FnMut() -> bool) -> Duration {
    let began = clock::monotonic();
    while is_behind && began.elapsed() < period {
        is_behind = catch_up();
    }
    period.saturating_sub(began.elapsed())
}

/// Runs the expire cycles for one time slice. Returns whether they are still behind.
fn expire(config: &Config, data: &Dataset, cycles: &mut ExpireCycleCursors, length: Duration) -> bool {
    !config.switches.expiry_paused.load(Ordering::Relaxed) && data.expire(cycles, length)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_between_ticks_goes_to_expiry_only_while_it_is_behind() {
        let turns = |is_behind, needed: u64| {
            let mut turns = 0;
            catch_up_within(Duration::from_millis(200), is_behind, || {
                turns += 1;
                turns < needed
            });
            turns
        };
        assert_eq!([turns(false, 3), turns(true, 3)], [0, 3]);
        assert!(turns(true, u64::MAX) > 3, "the tick comes although the backlog stays");
    }
}
