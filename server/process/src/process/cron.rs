//! The periodic work of the server: expiry, statistics, save points.

use crate::net::IoPool;
use keyspace::expire::{ExpireCycle, FieldCycle, StreamCycle};
use node::client::Mail;
use node::config::Settings;
use node::data::tracking::Invalidations;
use node::os::clock;
use node::os::surplus::Surplus;
use node::server::Server;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// How often the thread checks if there is much free memory.
const SURPLUS_INTERVAL_MS: i64 = 300;

/// Runs until the process ends.
pub fn run(server: &Arc<Server>, mut pool: IoPool) {
    let (mut expiry, mut field_expiry) = (ExpireCycle::default(), FieldCycle::default());
    let (mut idmp_expiry, mut idmp_second) = (StreamCycle::default(), 0);
    let stats = server.stats.thread();
    let (mut own_expiry, mut second) = (None, 0);
    let (mut surplus, mut surplus_check) = (Surplus::default(), 0);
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
        if now_ms / SURPLUS_INTERVAL_MS != surplus_check {
            surplus_check = now_ms / SURPLUS_INTERVAL_MS;
            node::data::lazyfree::return_memory(&mut surplus, &server.mailboxes);
        }
        let _one_broadcast = server.data.tracking().begin_round(&server.mailboxes);
        let maxmemory_bytes = Some(settings.maxmemory_bytes).filter(|&bytes| bytes > 0);
        let unfinished_bytes = maxmemory_bytes.filter(|_| server.data.eviction().is_unfinished());
        if let Some(limit_bytes) = server.data.ceiling().bytes().into_iter().chain(unfinished_bytes).min() {
            evict_while_idle(server, &settings, limit_bytes, now_ms, period / 4);
        }
        if server.data.tracking().is_untidy(settings.tracking_table_max_keys) {
            let _no_exclusive = server.gate.enter_background();
            let max_keys = settings.tracking_table_max_keys;
            let mut given_up = server.data.tracking().tidy(server.data.keyspace(), max_keys, period / 10);
            server.data.send_invalidations(&mut given_up);
        }
        if server.active_expire.load(Ordering::Relaxed) {
            stats.expired.add(server.data.expire(&mut expiry, now_ms, period / 4));
            server.data.expire_fields(&mut field_expiry, now_ms, period / 4);
        }
        if idmp_second != second && server.data.expire_idmp_records(&mut idmp_expiry, now_ms, period / 4) {
            idmp_second = second;
        }
        server.data.retry_waiters(now_ms);
        if server.data.is_replica() {
            stats.expired.add(server.data.expire_own(&mut own_expiry, now_ms));
        } else if own_expiry.take().is_some() || server.data.own_expiries().count() > 0 {
            server.data.own_expiries().forget();
        }
        // Sends what this thread has written, and disconnects replicas that lag too much.
        server.replication.feed(server.data.log(), &settings, now_ms, &stats);
        let took = began.elapsed();
        stats.cron_nanos.add(took.as_nanos() as u64);
        stats.cycles.end(&stats, took);
    }
}

/// Evicts keys for at most `budget`, in short steps, if no command arrives that would do it. While a script is
/// running, no key is evicted, so that the script finds the same keys until its end.
fn evict_while_idle(server: &Server, settings: &Settings, limit_bytes: u64, now_ms: i64, budget: Duration) {
    let started = clock::monotonic();
    let is_idle = || (0..server.gate.threads()).all(|thread| !server.gate.is_in_batch(thread));
    while node::os::memory::used_bytes() > limit_bytes && is_idle() && started.elapsed() < budget {
        let Some(_exclusive) = server.gate.try_enter_exclusive() else { return };
        let (mut told, evicted) = (Invalidations::default(), server.data.eviction().evicted_keys());
        node::data::room::make_room(&server.data, settings, now_ms, &mut told);
        server.data.send_invalidations(&mut told);
        if server.data.eviction().evicted_keys() == evicted {
            return;
        }
    }
    if node::os::memory::used_bytes() <= settings.maxmemory_bytes {
        server.data.eviction().set_unfinished(false);
    }
}
