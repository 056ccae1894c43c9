//! The periodic work of the server: expiry, statistics, save points.

use crate::net::IoPool;
use keyspace::expire::{ExpireCycle, StreamCycle};
use node::client::Mail;
use node::data::expire::Budget;
use node::os::clock;
use node::server::Server;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Runs until the process ends.
pub fn run(server: &Arc<Server>, mut pool: IoPool) {
    let mut expiry = ExpireCycle::new(node::os::random::seed());
    let (mut idmp_expiry, mut idmp_second) = (StreamCycle::default(), 0);
    let stats = server.stats.thread();
    let (mut own_expiry, mut second) = (None, 0);
    loop {
        let settings = server.settings();
        let period = Duration::from_millis(1000 / settings.hz);
        std::thread::sleep(period);
        if server.config.switches.cron_paused.load(Ordering::Relaxed) {
            continue;
        }
        let (began, now_ms) = (clock::monotonic(), clock::now_ms());
        server.stats.sample(now_ms);
        server.stats.peak_memory_bytes.fetch_max(node::os::memory::used_bytes(), Ordering::Relaxed);
        if let Err(error) = web::start_if_needed(server) {
            node::os::log::warning(&format!("Can't serve the HTTP port: {error}"));
        }
        server.replication.continue_failover();
        pool.adjust(settings.io_threads);
        server.replication.watched().inspect(|watched| watched.cron(&settings));
        server.replication.start_full_sync_if_due();
        server.disk.start_scheduled_save();
        if now_ms / 1000 != second {
            second = now_ms / 1000;
            server.mailboxes.post_all(|| Mail::Sweep);
            server.tls.cron(&server.config, second);
            server.replication.cron(second as u64);
            server.disk.cron(&settings, now_ms);
        }
        let budget = || Budget::starting_now(period / 4);
        let _one_broadcast = server.data.tracking().begin_round(&server.mailboxes);
        if server.data.tracking().is_untidy(settings.tracking_table_max_keys) {
            let _no_exclusive = server.gate.enter_background();
            let max_keys = settings.tracking_table_max_keys;
            let mut given_up = server.data.tracking().tidy(server.data.keyspace(), max_keys, period / 10);
            server.data.send_invalidations(&mut given_up);
        }
        if server.active_expire.load(Ordering::Relaxed) {
            stats.expired.add(server.data.expire(&mut expiry, now_ms, budget()));
            server.data.expire_fields(now_ms, budget());
            stats.expired.add(server.data.expire_own(&mut own_expiry, now_ms, budget()));
        }
        if idmp_second != second && server.data.expire_idmp_records(&mut idmp_expiry, now_ms, budget()) {
            idmp_second = second;
        }
        server.data.retry_waiters(now_ms);
        if !server.data.is_replica()
            && (own_expiry.take().is_some() || server.data.own_expiries().count() > 0)
        {
            server.data.own_expiries().forget();
        }
        // Sends what this thread has written, and disconnects replicas that lag too much.
        server.replication.feed(server.data.log(), &settings, now_ms, &stats);
        let took = began.elapsed();
        stats.cron_nanos.add(took.as_nanos() as u64);
        stats.cycles.end(&stats, took);
    }
}
