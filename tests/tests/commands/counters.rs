//! The counters of INFO and `/metrics`.

use ::commands::{MetricDescriptor, MetricGroup, MetricKind, Metrics, PrometheusExposure};
use balas_tests::http;
use balas_tests::resp::split_line;
use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, wait_until};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// The fields of INFO that only grow, but are not exported as counters.
const OTHER_COUNTERS: &str = "uptime_in_seconds used_memory_peak used_memory_peak_time sync_full sync_partial_ok \
    sync_partial_err rdb_saves lazyfreed_objects active_defrag_hits total_active_defrag_time total_client_processing_events \
    master_repl_offset eventloop_duration_aof_sum eventloop_duration_cron_sum eventloop_duration_max";

/// Adds the names of all counters, both in INFO and in Prometheus.
fn add_counters(rows: &[MetricDescriptor], names: &mut BTreeSet<&'static str>) {
    for row in rows {
        if let PrometheusExposure::Metric { name, kind: MetricKind::Counter, .. } = row.role.prometheus {
            names.extend([row.name, name]);
        }
        add_counters(row.members, names);
    }
}

/// Returns the counters from a new connection's INFO and from `/metrics`.
fn read(server: &Server, port: u16, names: &BTreeSet<&str>) -> BTreeMap<String, f64> {
    let mut values = http::get(port, "/metrics").metrics();
    values.retain(|series, _| series.split('{').next().is_some_and(|name| names.contains(name)));
    for (field, value) in
        server.ask_line("INFO everything debug").lines().filter_map(|line| line.split_once(':'))
    {
        let parts = value.split(',').map(|part| part.split_once('=').unwrap_or((field, part)));
        let counters = parts.filter(|(name, _)| names.contains(name));
        values.extend(
            counters.filter_map(|(name, number)| Some((format!("{field} {name}"), number.parse().ok()?))),
        );
    }
    values
}

#[test]
fn no_counter_ever_decreases() {
    const WORK: &str = "SET brief 1 PX 1; HSETEX hash PX 1 FIELDS 1 a 1; GET brief; INCR hash; BLPOP none 0.001; KEYS none; \
        MULTI; DBSIZE; EXEC; BGSAVE; AUTH nobody wrong; NONSENSE";
    let mut names = BTreeSet::from_iter(OTHER_COUNTERS.split(' '));
    add_counters(Metrics::METRICS, &mut names);
    let directives = ["io-threads 4", "appendonly yes", "maxmemory 8mb", "maxmemory-policy allkeys-lru"];
    let server = Server::start(Kind::Balas, &directives);
    let port = http::open_port(&server);
    // One thread gets much more CPU time than the others.
    server.call(&["EVAL", "for i = 1, 3e6 do end", "0"]);
    let is_done = &AtomicBool::new(false);
    let readings = std::thread::scope(|scope| {
        let mut client = server.client();
        scope.spawn(move || {
            for round in (0..10_000).take_while(|_| !is_done.load(Relaxed)) {
                client.call(&["SET", &format!("key:{round}"), &"x".repeat(200_000)]);
                WORK.split("; ").for_each(|line| drop(client.call_line(line)));
            }
        });
        let mut readings = Vec::new();
        for threads in [4, 1, 3] {
            server.ok(&["CONFIG", "SET", "io-threads", &threads.to_string()]);
            wait_until("the threads are in use", SOON, || server.info_number("io_threads_in_use") == threads);
            readings.extend((0..12).map(|_| read(&server, port, &names)));
        }
        is_done.store(true, Relaxed);
        readings
    });
    let mut last = BTreeMap::new();
    for (name, value) in readings.into_iter().flatten() {
        let before = last.insert(name.clone(), value).unwrap_or(0.0);
        assert!(value >= before, "{name} fell from {before} to {value}");
    }
    assert!(
        last.len() > 150 && last["used_cpu_user_main_thread used_cpu_user_main_thread"] > 0.0,
        "{last:?}"
    );
}

#[test]
fn the_counters_of_redis_8_count_the_same_events() {
    const FIELDS: [&str; 7] = [
        "expired_keys",
        "expired_keys_active",
        "expired_subkeys",
        "expired_subkeys_active",
        "slowlog_commands_count",
        "io_threaded_total_prefetch_batches",
        "io_threaded_total_prefetch_entries",
    ];
    const LINES: &str = "SET active 1 PX 1; SET lazy 1 PX 1; HSETEX hash PX 1 FIELDS 2 a 1 b 1; DEBUG SLEEP 0.01; GET lazy; \
        CONFIG SET slowlog-log-slower-than 0; CONFIG SET slowlog-log-slower-than -1; SLOWLOG RESET; DEBUG SET-ACTIVE-EXPIRE 1";
    for kind in [Kind::Balas, Kind::Redis8].into_iter().filter(|kind| kind.is_installed()) {
        let server = Server::start(kind, &["enable-debug-command yes", "slowlog-log-slower-than -1"]);
        let mut client = server.client();
        client.ok(&["DEBUG", "SET-ACTIVE-EXPIRE", "0"]);
        LINES.split("; ").for_each(|line| assert!(!client.call_line(line).is_error(), "{line}"));
        client.send_all(&["GET a", "GET b", "GET c"].map(split_line));
        (0..3).for_each(|_| drop(client.receive()));
        let counts = || FIELDS.map(|field| server.info_number(field));
        wait_until("the events are counted", SOON, || counts() == [2, 1, 2, 2, 1, 1, 3]);
        let pipelines = client.ask(&["INFO", "stats"]);
        let number = |name| pipelines.lines().find_map(|line| line.strip_prefix(name)?.parse::<i64>().ok());
        assert!(number("avg_pipeline_length_sum:") > number("avg_pipeline_length_cnt:"), "{kind:?}");
        wait_until("one client is left", SOON, || {
            client.ask(&["INFO", "threads"]).contains("io_thread_0:clients=1,")
        });
        wait_until("a client is active", SOON, || {
            !client.ask(&["INFO", "clients"]).contains("active_clients:0")
        });
        assert!(server.info_number("used_memory_peak_time") > 1_700_000_000);
        server.ok(&["CONFIG", "RESETSTAT"]);
        assert_eq!(counts(), [0; 7], "{kind:?}");
    }
}
