//! `/metrics` and `/figures`. `applications/` has the tests with redis_exporter and Prometheus.

use super::start;
use balas_tests::dir::TempDir;
use balas_tests::http::{connect, get, open_port};
use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, wait_until};
use std::io::{Read, Write};
use std::process::Command;

#[test]
fn metrics_are_compressed_on_request() {
    let (_server, port) = start(&[]);
    assert!(!get(port, "/metrics").head.contains("content-encoding"));
    let (mut stream, mut response) = (connect(port), Vec::new());
    stream
        .write_all(b"GET /metrics HTTP/1.0\r\nHost: localhost\r\nAccept-Encoding: br, gzip\r\n\r\n")
        .unwrap();
    stream.read_to_end(&mut response).unwrap();
    let (head, body) = response.split_at(response.windows(4).position(|end| end == b"\r\n\r\n").unwrap() + 4);
    assert!(String::from_utf8_lossy(head).contains("content-encoding: gzip\r\n"));
    let dir = TempDir::new();
    std::fs::write(dir.join("metrics.gz"), body).unwrap();
    let output = Command::new("gzip").arg("-dc").arg(dir.join("metrics.gz")).output().unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    assert!(output.status.success() && text.contains("\nredis_up 1\n"), "{text}");
    assert!(3 * body.len() < text.len(), "{} of {} bytes", body.len(), text.len());
}

#[test]
fn names_of_users_stay_labels_and_keys_do_not_appear() {
    let (server, port) = start(&["slowlog-log-slower-than 0", "latency-tracking-info-percentiles 50 50"]);
    let long = "x".repeat(10_000);
    let names: [&[u8]; 6] =
        [br#"a"}\"#, b"a\xff", b"a\xfe", br"a\xff", long.as_bytes(), &long.as_bytes()[1..]];
    for name in names {
        server.ok(&[b"ACL", &b"SETUSER"[..], name]);
    }
    server.ok(&["SET", "secret-key", "secret-value"]);
    server.call(&["LPUSH", "secret-key", "secret-value"]);
    let response = get(port, "/metrics");
    let metrics = response.metrics();
    assert_eq!(metrics[r#"balas_user_connections{user="a\"}\\"}"#], 0.0);
    assert_eq!(metrics.keys().filter(|name| name.starts_with("balas_user_connections")).count(), 7);
    assert!(metrics.keys().all(|name| name.len() < 500));
    assert!(!response.body.contains("secret-") && !get(port, "/figures").body.contains("secret-"));
}

#[test]
fn the_number_of_series_has_a_limit() {
    let (server, port) = start(&["databases 2000"]);
    let mut client = server.client();
    (0..600).for_each(|user| client.ok(&["ACL", "SETUSER", &format!("user-{user}")]));
    let metrics = get(port, "/metrics").metrics();
    let count = |prefix: &str| metrics.keys().filter(|name| name.starts_with(prefix)).count();
    assert_eq!((count("balas_user_commands_total"), count("redis_db_keys{")), (500, 16));
    assert_eq!(metrics["balas_omitted_elements"], 101.0);
}

#[test]
fn info_json_and_metrics_show_the_same_figures() {
    let (server, port) = start(&["appendonly yes", "maxmemory 1gb"]);
    server.ok(&["SET", "key", "value", "EX", "1000"]);
    let json: serde_json::Value = serde_json::from_str(&get(port, "/figures").body).unwrap();
    let info =
        server.ask(&["INFO", "server", "clients", "memory", "persistence", "stats", "replication", "cpu"]);
    for section in info.split("# ").skip(1) {
        let (title, fields) = section.split_once("\r\n").unwrap();
        let names = fields.lines().filter_map(|line| Some(line.split_once(':')?.0));
        for name in names.filter(|name| !name.starts_with("listener")) {
            assert!(!json[title.to_lowercase()][name].is_null(), "JSON lacks {name} in {title}");
        }
    }
    assert_eq!(json["server"]["run_id"], server.info("run_id"));
    assert_eq!(json["memory"]["maxmemory"], 1 << 30);
    assert_eq!(json["keyspace"]["databases"][0]["expires"], 1);

    let metrics = get(port, "/metrics").metrics();
    assert_eq!(metrics["redis_memory_max_bytes"], f64::from(1 << 30));
    assert_eq!(metrics[r#"redis_db_keys_expiring{db="db0"}"#], 1.0);
    let buckets =
        metrics.keys().filter(|name| name.starts_with(r#"redis_commands_latencies_usec_bucket{cmd="set""#));
    assert_eq!(buckets.count(), 22, "each command has all buckets, so that they can be added");
    assert_eq!(metrics[r#"redis_commands_latencies_usec_bucket{cmd="set",le="+Inf"}"#], 1.0);
}

#[test]
fn metrics_show_the_progress_of_a_full_sync() {
    let directives = ["enable-debug-command yes", "repl-diskless-sync-delay 0", "rdb-key-save-delay 10000"];
    let (master, of_master) = start(&directives);
    master.ok(&["DEBUG", "POPULATE", "10000", "key", "1000"]);
    let replica = Server::start(Kind::Balas, &[&format!("replicaof 127.0.0.1 {}", master.port)]);
    let of_replica = open_port(&replica);
    wait_until("a part is written", SOON, || {
        get(of_master, "/metrics").metrics()["balas_snapshot_written_keys"] > 0.0
    });
    let metrics = get(of_master, "/metrics").metrics();
    assert_eq!(metrics["balas_snapshot_keys"], 10_000.0);
    assert!((0.0001..1.0).contains(&metrics["balas_snapshot_progress_ratio"]));
    master.ok(&["CONFIG", "SET", "rdb-key-save-delay", "0"]);
    let link = format!(r#"redis_master_link_up{{master_host="127.0.0.1",master_port="{}"}}"#, master.port);
    wait_until("the replica is in sync", SOON, || get(of_replica, "/metrics").metrics()[&link] == 1.0);
}

#[test]
fn replicas_with_one_address_have_one_series() {
    let (master, port) = start(&["repl-diskless-sync-delay 1000"]);
    let mut replicas = [master.client(), master.client()];
    for replica in &mut replicas {
        replica.ok(&["REPLCONF", "capa", "eof"]);
        replica.send(&["PSYNC", "?", "-1"]);
    }
    wait_until("both are replicas", SOON, || master.info("connected_slaves") == "2");
    let metrics = get(port, "/metrics").metrics();
    assert_eq!(metrics.keys().filter(|name| name.starts_with("redis_connected_slave_lag")).count(), 1);
}
