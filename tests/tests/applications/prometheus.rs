//! Prometheus must scrape nodes and Sentinels, and the files of `deploy/monitoring/` must work with their metrics.

use balas_tests::certificates::Authority;
use balas_tests::cluster::Cluster;
use balas_tests::dir::TempDir;
use balas_tests::http::{self, open_port};
use balas_tests::missing::tool;
use balas_tests::process::Process;
use balas_tests::sentinel::{self, MASTER};
use balas_tests::server::{Kind, Server, free_port};
use balas_tests::wait::{SOON, wait_until};
use serde_json::Value;
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::net::TcpStream;

const RULES: &str = include_str!("../../../deploy/monitoring/rules.yml");
const DASHBOARD: &str = include_str!("../../../deploy/monitoring/grafana-dashboard.json");
/// The metrics of redis_exporter's dashboards for Grafana, and of common alerts.
const OF_EXPORTER_USERS: &str = "redis_up redis_uptime_in_seconds redis_connected_clients redis_blocked_clients \
    redis_memory_used_bytes redis_memory_max_bytes redis_total_system_memory_bytes redis_commands_total \
    redis_commands_processed_total redis_commands_duration_seconds_total redis_keyspace_hits_total \
    redis_keyspace_misses_total redis_net_input_bytes_total redis_net_output_bytes_total redis_db_keys \
    redis_db_keys_expiring redis_expired_keys_total redis_evicted_keys_total redis_cluster_state \
    redis_cluster_slots_assigned redis_cluster_slots_fail redis_cluster_slots_pfail redis_connected_slaves";

struct Prometheus {
    _process: Process,
    port: u16,
    _dir: TempDir,
}

impl Prometheus {
    /// Starts Prometheus with the shipped rules, whose alerts fire without a delay.
    fn start(targets: &[u16]) -> Prometheus {
        let (dir, port) = (TempDir::new(), free_port());
        let rules: Vec<&str> = RULES.lines().filter(|line| !line.trim_start().starts_with("for:")).collect();
        fs::write(dir.join("rules.yml"), rules.join("\n")).unwrap();
        let targets: Vec<String> = targets.iter().map(|port| format!("127.0.0.1:{port}")).collect();
        let config = serde_json::json!({
            "global": { "scrape_interval": "1s", "evaluation_interval": "500ms" },
            "rule_files": ["rules.yml"],
            "scrape_configs": [{ "job_name": "cache", "static_configs": [{ "targets": targets }] }],
        });
        fs::write(dir.join("prometheus.yml"), config.to_string()).unwrap();
        let mut command = tool("prometheus");
        command
            .args(["--config.file=prometheus.yml", "--storage.tsdb.path=data", "--log.level=error"])
            .arg(format!("--web.listen-address=127.0.0.1:{port}"))
            .current_dir(&dir);
        Prometheus { _process: Process::start(&mut command).expect("Prometheus starts"), port, _dir: dir }
    }

    /// Returns the series of an expression; none while Prometheus starts.
    #[track_caller]
    fn query(&self, expression: &str) -> Vec<Value> {
        let Ok(stream) = TcpStream::connect(("127.0.0.1", self.port)) else { return Vec::new() };
        let encoded: String = expression.bytes().map(|byte| format!("%{byte:02x}")).collect();
        let response = http::get_with(stream, &format!("/api/v1/query?query={encoded}"), &[]);
        if response.status == 503 {
            return Vec::new();
        }
        assert_eq!(response.status, 200, "{expression}: {}", response.body);
        let reply: Value = serde_json::from_str(&response.body).unwrap();
        reply["data"]["result"].as_array().expect("a vector").clone()
    }

    #[track_caller]
    fn wait_for(&self, expression: &str) {
        wait_until(expression, SOON, || !self.query(expression).is_empty());
    }

    #[track_caller]
    fn wait_for_alert(&self, name: &str, port: u16) {
        self.wait_for(&format!(
            r#"ALERTS{{alertname="{name}", alertstate="firing", instance="127.0.0.1:{port}"}}"#
        ));
    }
}

/// Returns the names of the metrics in a text.
fn metrics_in(text: &str) -> BTreeSet<&str> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    words
        .filter(|word| {
            (word.starts_with("redis_") || word.starts_with("balas_")) && *word != "redis_exporter"
        })
        .collect()
}

/// Checks metrics with promtool. It may object only to the style of names, and only to those of redis_exporter.
fn assert_promtool_accepts(port: u16) {
    let dir = TempDir::new();
    fs::write(dir.join("metrics"), http::get(port, "/metrics").body).unwrap();
    let metrics = File::open(dir.join("metrics")).unwrap();
    let output = tool("promtool").args(["check", "metrics"]).stdin(metrics).output().unwrap();
    for remark in String::from_utf8_lossy(&output.stderr).lines() {
        let is_style =
            ["\"_total\" suffix", "abbreviated units", "use base unit"].iter().any(|of| remark.contains(of));
        assert!(remark.starts_with("redis_") && is_style, "{remark}");
    }
}

fn assert_dashboard_has_valid_queries(prometheus: &Prometheus) {
    let variables = [("$job", "cache"), ("$instance", ".*"), ("$__rate_interval", "1m"), ("$__range", "1h")];
    let text = variables.iter().fold(DASHBOARD.to_owned(), |text, (name, value)| text.replace(name, value));
    let dashboard: Value = serde_json::from_str(&text).unwrap();
    let targets =
        dashboard["panels"].as_array().unwrap().iter().filter_map(|panel| panel["targets"].as_array());
    let with_data =
        targets.flatten().filter(|target| !prometheus.query(target["expr"].as_str().unwrap()).is_empty());
    assert!(with_data.count() > 20);
}

/// Starts a master with a certificate, and a Sentinel of it. Returns them with their HTTP ports.
fn start_monitored_master(authority: &Authority) -> [(Server, u16); 2] {
    let directives =
        [authority.directives(), vec![format!("tls-port {}", free_port()), "http-tls no".into()]].concat();
    let master = Server::start(Kind::Balas, &directives.iter().map(String::as_str).collect::<Vec<_>>());
    let ports = [open_port(&master), free_port()];
    let lines = [
        format!("http-port {}", ports[1]),
        format!("sentinel monitor {MASTER} 127.0.0.1 {} 2", master.port),
        format!("sentinel down-after-milliseconds {MASTER} 1000"),
    ];
    let mut sentinel = Server::new(Kind::Balas, &lines.each_ref().map(String::as_str));
    sentinel::launch(&mut sentinel);
    sentinel.wait_until_ready();
    [(master, ports[0]), (sentinel, ports[1])]
}

#[test]
fn each_cause_that_clients_suffer_from_fires_one_alert() {
    let cases = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/tests/applications/alerts.yml");
    let output = tool("promtool").args(["test", "rules", cases]).output().unwrap();
    balas_tests::output::assert_output(balas_tests::output::text(output), 0, "SUCCESS");
}

#[test]
fn alerts_fire_when_a_master_is_killed() {
    let (mut cluster, authority) = (Cluster::start(&[Kind::Balas; 6], &[]), Authority::new());
    let ports: Vec<u16> = cluster.nodes.iter().map(open_port).collect();
    let [(mut monitored, of_monitored), (_sentinel, of_sentinel)] = start_monitored_master(&authority);
    let prometheus = Prometheus::start(&[&ports[..], &[of_monitored, of_sentinel]].concat());
    cluster.form(3);
    cluster.nodes[1].call(&["NO-SUCH-COMMAND"]);
    cluster.nodes[1].ok(&["REPLCONF", "backup-time", &i64::MAX.to_string()]);
    [ports[0], ports[3], of_monitored, of_sentinel].into_iter().for_each(assert_promtool_accepts);
    let rules = concat!(env!("CARGO_MANIFEST_DIR"), "/deploy/monitoring/rules.yml");
    let checked = tool("promtool").args(["check", "rules", rules]).output().unwrap();
    assert!(checked.status.success(), "{checked:?}");
    prometheus
        .wait_for("sum(redis_up) == 8 and sum(redis_cluster_state) == 6 and sum(redis_master_link_up) == 3");
    prometheus.wait_for(r#"absent(ALERTS{alertname!~"BalasSentinel.*"})"#);

    monitored.kill();
    cluster.nodes[0].kill();
    prometheus.wait_for_alert("BalasNodeDown", ports[0]);
    prometheus.wait_for("count(redis_up == 0) == 2");
    prometheus.wait_for(r#"count(ALERTS{alertname="BalasClusterNodeFailed", alertstate="firing"}) == 1"#);
    prometheus.wait_for_alert("BalasFailover", ports[3]);
    prometheus.wait_for_alert("BalasMasterWithoutReplica", ports[3]);
    cluster.nodes[3].kill();
    prometheus.wait_for(r#"count(ALERTS{alertname="BalasClusterDown", alertstate="firing"}) == 1"#);
    wait_until("each node knows it", SOON, || cluster.nodes[1].info("cluster_state") == "fail");
    assert_eq!(http::get(ports[1], "/readyz").brief(), (503, "the cluster is down"));
    for alert in ["BalasSentinelMasterDown", "BalasSentinelNoQuorum", "BalasSentinelMasterWithoutReplica"] {
        prometheus.wait_for_alert(alert, of_sentinel);
    }

    assert_dashboard_has_valid_queries(&prometheus);
    for name in [RULES, DASHBOARD, OF_EXPORTER_USERS].into_iter().flat_map(metrics_in) {
        assert!(
            !prometheus.query(&format!("last_over_time({name}[1h])")).is_empty(),
            "there is no metric {name}"
        );
    }
}
