//! redis_exporter must read single nodes and clusters without errors, and its metrics must agree with INFO and with
//! `/metrics`.

use balas_tests::cluster::Cluster;
use balas_tests::http::{self, Metrics};
use balas_tests::load::Router;
use balas_tests::missing::tool;
use balas_tests::process::Process;
use balas_tests::sentinel::{self, Group};
use balas_tests::server::{Kind, Server, free_port};
use balas_tests::wait::{SOON, wait_until};
use std::collections::BTreeMap;
use std::net::TcpStream;
use std::path::Path;

/// The name in Debian's package.
const PROGRAM: &str = "prometheus-redis-exporter";

struct Exporter {
    _process: Process,
    port: u16,
    log: std::path::PathBuf,
}

impl Exporter {
    fn start(dir: &Path, options: &[&str]) -> Exporter {
        let (port, log) = (free_port(), dir.join("exporter.log"));
        let mut command = tool(PROGRAM);
        command
            .args(["-web.listen-address", &format!("127.0.0.1:{port}"), "-connection-timeout", "30s"])
            .args(["-include-system-metrics", "-export-client-list"])
            .args(options);
        let _process = Process::with_log(&mut command, &log).expect("the exporter starts");
        wait_until("the exporter listens", SOON, || TcpStream::connect(("127.0.0.1", port)).is_ok());
        Exporter { _process, port, log }
    }

    /// The metrics of a node.
    fn scrape(&self, node: &Server) -> Metrics {
        // The exporter expects INFO in the command statistics, which an INFO has only after an earlier one.
        node.ask(&["INFO"]);
        let mut metrics =
            http::get(self.port, &format!("/scrape?target=redis://{}", node.address())).metrics();
        metrics.retain(|name, _| name.starts_with("redis_"));
        assert_eq!(metrics.get("redis_up"), Some(&1.0), "{metrics:?}");
        assert_eq!(metrics.get("redis_exporter_last_scrape_error{err=\"\"}"), Some(&0.0), "{metrics:?}");
        metrics
    }

    /// The warnings and errors in the log.
    fn warnings(&self) -> Vec<String> {
        let log = std::fs::read_to_string(&self.log).expect("a log");
        log.lines().filter(|line| !line.contains("level=info")).map(str::to_owned).collect()
    }
}

/// Metrics that must be equal to a field of INFO. A scrape does not change these fields.
const EQUAL: &[(&str, &str)] = &[
    ("redis_blocked_clients", "blocked_clients"),
    ("redis_connected_slaves", "connected_slaves"),
    ("redis_memory_max_bytes", "maxmemory"),
    ("redis_expired_keys_total", "expired_keys"),
    ("redis_evicted_keys_total", "evicted_keys"),
    ("redis_rejected_connections_total", "rejected_connections"),
    ("redis_aof_enabled", "aof_enabled"),
    ("redis_cluster_enabled", "cluster_enabled"),
    ("redis_loading_dump_file", "loading"),
    ("redis_process_id", "process_id"),
    ("redis_rdb_bgsave_in_progress", "rdb_bgsave_in_progress"),
    ("redis_rdb_last_save_timestamp_seconds", "rdb_last_save_time"),
    ("redis_repl_backlog_is_active", "repl_backlog_active"),
    ("redis_replication_backlog_bytes", "repl_backlog_size"),
    ("redis_replica_resyncs_full", "sync_full"),
    ("redis_pubsub_channels", "pubsub_channels"),
    ("redis_rdb_changes_since_last_save", "rdb_changes_since_last_save"),
    ("redis_number_of_cached_scripts", "number_of_cached_scripts"),
];

/// Metrics that must be greater than 0.
const POSITIVE: &[&str] = &[
    "redis_connected_clients",
    "redis_memory_used_bytes",
    "redis_memory_used_peak_bytes",
    "redis_memory_used_rss_bytes",
    "redis_commands_processed_total",
    "redis_connections_received_total",
    "redis_net_input_bytes_total",
    "redis_net_output_bytes_total",
    "redis_total_system_memory_bytes",
    "redis_start_time_seconds",
    "redis_commands_total{cmd=\"config|get\"}",
    "redis_commands_duration_seconds_total{cmd=\"info\"}",
];

/// The fields of INFO.
fn fields_of(node: &Server) -> BTreeMap<String, String> {
    let text = node.ask(&["INFO", "all"]);
    text.lines().filter_map(|line| line.split_once(':')).map(|(k, v)| (k.into(), v.trim().into())).collect()
}

fn number(fields: &BTreeMap<String, String>, name: &str) -> f64 {
    fields.get(name).unwrap_or_else(|| panic!("no field {name}")).parse().expect("a number")
}

/// A number in the text of a field, as in `keys=3,expires=1`.
fn part(text: &str, name: &str) -> f64 {
    let part = text.split(',').find_map(|part| part.strip_prefix(name)?.strip_prefix('='));
    part.unwrap_or_else(|| panic!("no {name} in {text}")).parse().expect("a number")
}

fn assert_metrics_agree_with_info(node: &Server, metrics: &Metrics) {
    let metric = |name: &str| *metrics.get(name).unwrap_or_else(|| panic!("{} has no {name}", node.port));
    let fields = fields_of(node);
    for (name, field) in EQUAL {
        assert_eq!(metric(name), number(&fields, field), "{name} of {}", node.port);
    }
    let fork_usec = (metric("redis_latest_fork_seconds") * 1e6).round();
    assert_eq!(fork_usec, number(&fields, "latest_fork_usec"), "latest_fork_usec of {}", node.port);
    for name in POSITIVE {
        assert!(metric(name) > 0.0, "{name} of {} is {}", node.port, metric(name));
    }
    let keys = fields.get("db0").map_or("keys=0,expires=0", String::as_str);
    assert_eq!(metric("redis_db_keys{db=\"db0\"}"), part(keys, "keys"), "keys of {}", node.port);
    assert_eq!(metric("redis_db_keys_expiring{db=\"db0\"}"), part(keys, "expires"), "of {}", node.port);
    // The exporter may read keys after INFO.
    assert!(metric("redis_keyspace_hits_total") <= number(&fields, "keyspace_hits"));
    let of_instance = format!(
        "redis_instance_info{{maxmemory_policy=\"{}\",os=\"{}\",process_id=\"{}\",redis_build_id=\"{}\",redis_mode=\"{}\",redis_version=\"{}\",role=\"{}\",run_id=\"{}\",tcp_port=\"{}\"}}",
        fields["maxmemory_policy"],
        fields["os"],
        fields["process_id"],
        fields["redis_build_id"],
        fields["redis_mode"],
        fields["redis_version"],
        fields["role"],
        fields["run_id"],
        node.port
    );
    assert_eq!(metric(&of_instance), 1.0);
}

fn assert_metrics_of_keys(metrics: &Metrics) {
    let of_key = |metric: &str, key: &str| {
        let name = format!("{metric}{{db=\"db0\",key=\"{key}\"}}");
        *metrics.get(&name).unwrap_or_else(|| panic!("no {name}"))
    };
    assert_eq!(of_key("redis_key_size", "{metrics}:list"), 3.0);
    assert_eq!(of_key("redis_key_size", "{metrics}:text"), 5.0);
    let of_stream = |metric: &str| {
        let name = format!("{metric}{{db=\"db0\",stream=\"{{metrics}}:stream\"}}");
        *metrics.get(&name).unwrap_or_else(|| panic!("no {name}"))
    };
    assert_eq!(of_stream("redis_stream_length"), 2.0);
    assert_eq!(of_stream("redis_stream_groups"), 1.0);
    let pending =
        "redis_stream_group_messages_pending{db=\"db0\",group=\"group\",stream=\"{metrics}:stream\"}";
    assert_eq!(metrics.get(pending), Some(&1.0));
}

/// Beginnings of the exporter's metrics that `/metrics` does not have: about the exporter, single clients and keys.
const ONLY_OF_EXPORTER: &[&str] = &[
    "redis_exporter_",
    "redis_target_",
    "redis_connected_clients_details",
    "redis_key_",
    "redis_last_key_",
    "redis_stream_",
    // The exporter takes each line of INFO keysizes for a number, which it cannot parse and exports as 0.
    "redis_db0_distrib_",
];

/// Parts of the names of gauges that rise and fall by themselves, or because the exporter connects.
const UNSTEADY: &[&str] = &[
    "_mem_",
    "_memory_used_",
    "_allocator_",
    "_client_recent_",
    "_connected_clients",
    "_latency_percentiles_usec{",
    "_lag_",
    "_seconds_ago",
    "_avg_ttl_",
    "_start_time_",
    "_main_thread_",
    "_bio_fsync",
    "_aof_buffer_",
    "_expired_stale_",
    "_last_slow_execution_",
];

/// Sorts the labels of each series, and removes empty ones, and one that old exporters lack.
fn normalised(metrics: &Metrics) -> Metrics {
    let normalise = |series: &String| {
        let Some((name, labels)) = series.strip_suffix("\"}").and_then(|rest| rest.split_once('{')) else {
            return series.clone();
        };
        let is_kept = |label: &&str| !label.ends_with("=\"") && !label.starts_with("master_replid=");
        let mut labels: Vec<&str> = labels.split("\",").filter(is_kept).collect();
        labels.sort_unstable();
        format!("{name}{{{}\"}}", labels.join("\","))
    };
    metrics.iter().map(|(series, &value)| (normalise(series), value)).collect()
}

/// Checks that `/metrics` has each series of the exporter, whose value must be between ours before and after it.
fn assert_same_as_exporter(exporter: &Exporter, node: &Server, port: u16) {
    let ours = || normalised(&http::get(port, "/metrics").metrics());
    let (before, mut theirs, after) = (ours(), normalised(&exporter.scrape(node)), ours());
    // The exporter invents empty databases for a Sentinel.
    theirs.retain(|name, _| !name.starts_with("redis_db_") || !after.contains_key("redis_sentinel_masters"));
    let mut compared = 0;
    for (series, value) in
        theirs.iter().filter(|(name, _)| !ONLY_OF_EXPORTER.iter().any(|only| name.starts_with(only)))
    {
        let last = *after.get(series).unwrap_or_else(|| panic!("/metrics lacks {series}"));
        let first = before.get(series).copied().unwrap_or(0.0);
        if !UNSTEADY.iter().any(|part| series.contains(part)) {
            assert!(
                (first.min(last)..=first.max(last)).contains(value),
                "{series}: {first}, {value}, {last}"
            );
            compared += 1;
        }
    }
    assert!(compared > 50, "{compared}");
}

/// Commands that write the measured keys.
const WRITES: &[&[&str]] = &[
    &["RPUSH", "{metrics}:list", "a", "b", "c"],
    &["SET", "{metrics}:text", "value", "EX", "10000"],
    &["XADD", "{metrics}:stream", "1-1", "field", "value"],
    &["XADD", "{metrics}:stream", "2-1", "field", "value"],
    &["XGROUP", "CREATE", "{metrics}:stream", "group", "0"],
    &["XREADGROUP", "GROUP", "group", "consumer", "COUNT", "1", "STREAMS", "{metrics}:stream", ">"],
    &["EVAL", "return redis.call('GET', KEYS[1])", "1", "{metrics}:text"],
    &["PFADD", "{metrics}:counted", "a", "b"],
];

#[test]
fn the_exporter_reads_a_single_node() {
    let node = Server::start(Kind::Balas, &["appendonly yes", "maxmemory 1gb", "io-threads 2"]);
    let mut options = vec!["-check-single-keys", "db0={metrics}:list,db0={metrics}:text"];
    options.extend(["-check-single-streams", "db0={metrics}:stream"]);
    let exporter = Exporter::start(&node.dir, &options);
    for argv in WRITES {
        assert!(!node.call(argv).is_error(), "{argv:?}");
    }
    let metrics = exporter.scrape(&node);
    assert_metrics_of_keys(&metrics);
    assert_metrics_agree_with_info(&node, &metrics);
    assert_same_as_exporter(&exporter, &node, http::open_port(&node));
    assert_eq!(exporter.warnings(), Vec::<String>::new());
}

#[test]
fn the_exporter_reads_every_node_of_a_cluster() {
    let cluster = Cluster::of_six(&[]);
    let mut router = Router::new(cluster.ports());
    for argv in WRITES {
        router.call("{metrics}", argv);
    }
    // The replicas must have the keys too.
    assert_eq!(router.call("{metrics}", &["WAIT", "1", "30000"]).to_string(), "1");
    let exporter = Exporter::start(&cluster.nodes[0].dir, &[]);
    for (n, node) in cluster.nodes.iter().enumerate() {
        let metrics = exporter.scrape(node);
        assert_metrics_agree_with_info(node, &metrics);
        assert_same_as_exporter(&exporter, node, http::open_port(node));
        for (name, value) in [
            ("redis_cluster_state", 1.0),
            ("redis_cluster_known_nodes", 6.0),
            ("redis_cluster_size", 3.0),
            ("redis_cluster_slots_assigned", 16384.0),
            ("redis_cluster_slots_ok", 16384.0),
            ("redis_cluster_slots_fail", 0.0),
        ] {
            assert_eq!(metrics.get(name), Some(&value), "{name} of {}", node.port);
        }
        let link = metrics.iter().find(|(name, _)| name.starts_with("redis_master_link_up"));
        assert_eq!(link.map(|(_, &up)| up), (n >= 3).then_some(1.0), "{}", node.port);
        let lag = metrics.keys().filter(|name| name.starts_with("redis_connected_slave_lag_seconds")).count();
        assert_eq!(lag, usize::from(n < 3), "{}", node.port);
    }
    assert_eq!(exporter.warnings(), Vec::<String>::new());
}

#[test]
fn a_sentinel_has_the_metrics_of_the_exporter_and_counts_failovers() {
    let mut group = Group::start(&[Kind::Balas; 2], &[Kind::Balas], &["down-after-milliseconds 3000"]);
    let (watcher, port) = (&mut group.sentinels[0], free_port());
    watcher.ok(&["SENTINEL", "FLUSHCONFIG"]);
    watcher.terminate();
    watcher.launch_with(&["sentinel", &format!("http-port {port}")]);
    watcher.wait_until_ready();
    assert_eq!(http::get(port, "/readyz").brief(), (200, "ok"));
    let exporter = Exporter::start(&watcher.dir, &[]);
    assert_same_as_exporter(&exporter, watcher, port);

    let of_master = |name: &str| {
        let metrics = http::get(port, "/metrics").metrics();
        metrics.get(&format!("{name}{{master_name=\"{}\"}}", sentinel::MASTER)).copied()
    };
    assert_eq!(of_master("balas_sentinel_failovers_total"), Some(0.0));
    wait_until("a failover begins", SOON, || {
        !watcher.call(&["SENTINEL", "FAILOVER", sentinel::MASTER]).is_error()
    });
    wait_until("the failover is counted", SOON, || of_master("balas_sentinel_failovers_total") == Some(1.0));
    assert!(of_master("balas_sentinel_last_failover_duration_seconds").is_some_and(|seconds| seconds < 60.0));
}
