//! COMMANDLOG, CLUSTER SLOT-STATS and HOTKEYS.

use super::assert_same_replies;
use balas_tests::cluster::Cluster;
use balas_tests::operate::wait_for;
use balas_tests::resp::{Client, Value};
use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, wait_until};

/// Starts a stock server and Balas, each as a cluster of one node.
fn lone_masters(stock: Kind, directives: &[&str]) -> [Server; 2] {
    let servers = [stock, Kind::Balas].map(|kind| Cluster::start(&[kind], directives).nodes.remove(0));
    servers.iter().for_each(|server| server.ok(&["CLUSTER", "ADDSLOTSRANGE", "0", "16383"]));
    servers.iter().for_each(|server| wait_for(server, "cluster_state", "ok"));
    servers
}

/// Returns the value of a field in a map.
fn field<'v>(map: &'v Value, name: &str) -> &'v Value {
    let pair = map.items().chunks(2).find(|pair| pair[0].to_string() == name);
    &pair.unwrap_or_else(|| panic!("no {name} in {map:?}"))[1]
}

fn field_names(map: &Value) -> Vec<String> {
    map.items().iter().step_by(2).map(Value::to_string).collect()
}

#[test]
fn large_commands_are_logged_with_the_sizes_of_valkey() {
    let servers = [Kind::Valkey9, Kind::Balas].map(|kind| Server::start(kind, &[]));
    let [mut stock, mut balas] = servers.each_ref().map(Server::client);
    let errors = "COMMANDLOG GET -2 slow;COMMANDLOG GET 1 x;COMMANDLOG GET x x;COMMANDLOG LEN x;COMMANDLOG RESET x;\
        CONFIG GET commandlog-execution-slower-than;CONFIG SET commandlog-slow-execution-max-len 7;CONFIG GET slowlog-max-len";
    assert_same_replies(&mut stock, &mut balas, errors);
    let large = "x".repeat(2 << 20);
    let lines = format!(
        "SET large {large};SET small 1;GET large;GETRANGE large 0 100000;MGET large small;\
         CONFIG SET commandlog-request-larger-than 200 commandlog-large-request-max-len 2;\
         SET a {0};AUTH nobody {0};SET b {1}",
        &large[..200],
        &large[..100]
    );
    let [stock_logs, balas_logs] = [&mut stock, &mut balas].map(|client| {
        lines.split(';').for_each(|line| drop(client.call_line(line)));
        ["large-request", "large-reply"].map(|kind| {
            let entries = client.call(&["COMMANDLOG", "GET", "-1", kind]);
            entries
                .items()
                .iter()
                .map(|entry| [0, 2, 3].map(|at| entry.items()[at].clone()))
                .collect::<Vec<_>>()
        })
    });
    assert_eq!(balas_logs, stock_logs);
    assert_eq!(balas_logs.map(|log| log.len()), [2, 2]);
    let lines = "COMMANDLOG RESET large-reply;COMMANDLOG LEN large-reply;COMMANDLOG LEN large-request";
    assert_same_replies(&mut stock, &mut balas, lines);
}

/// Returns the metrics of the slot of the key `a`.
fn metrics_of_a(client: &mut Client) -> Value {
    client.call_line("CLUSTER SLOT-STATS SLOTSRANGE 15495 15495").items()[0].items()[1].clone()
}

#[test]
fn slots_count_the_traffic_that_valkey_counts() {
    let servers = lone_masters(Kind::Valkey9, &[]);
    servers[1].ok(&["CONFIG", "SET", "server-identity", "valkey"]);
    let [mut stock, mut balas] = servers.each_ref().map(Server::client);
    let queries = "slotsrange 15494 15496;orderby key-count;orderby key-count limit 2 asc;orderby cpu-usec;orderby x;\
        orderby key-count limit 0;orderby key-count limit;orderby key-count asc desc;slotsrange 2 1;slotsrange 1 x;\
        slotsrange 1 1 1;x y";
    assert_same_replies(&mut stock, &mut balas, "MSET {b}1 1 {b}2 2;SET a 1");
    for query in queries.split(';') {
        assert_same_replies(&mut stock, &mut balas, &format!("CLUSTER SLOT-STATS {query}"));
    }
    assert_same_replies(&mut stock, &mut balas, "CONFIG SET cluster-slot-stats-enabled yes");
    let large = format!("SET a {};GET a", "x".repeat(100_000));
    let reassign = "CLUSTER DELSLOTS 15495;CLUSTER ADDSLOTS 15495";
    for lines in ["SET a 12;GET a;PING;GET b", "MGET a {a}x", "EVAL return 1 a", &large, reassign] {
        assert_same_replies(&mut stock, &mut balas, lines);
        let [stock, balas] = [&mut stock, &mut balas].map(metrics_of_a);
        assert_eq!(field_names(&balas), field_names(&stock));
        for name in ["key-count", "network-bytes-in", "network-bytes-out"] {
            assert_eq!(field(&balas, name), field(&stock, name), "{name} after {lines:.40}");
        }
    }
}

#[test]
fn the_time_of_a_pipeline_is_spread_over_its_slots() {
    let server = Cluster::start(&[Kind::Balas], &["cluster-slot-stats-enabled cpu mem"]).nodes.remove(0);
    server.ok(&["CLUSTER", "ADDSLOTSRANGE", "0", "16383"]);
    wait_for(&server, "cluster_state", "ok");
    let mut client = server.client();
    let commands: Vec<[&str; 3]> = (0..4000).map(|n| ["SET", ["a", "b", "c", "d"][n % 4], "1"]).collect();
    client.send_all(&commands);
    commands.iter().for_each(|_| drop(client.receive()));
    let rows = client.call_line("CLUSTER SLOT-STATS ORDERBY cpu-usec LIMIT 5");
    let micros: Vec<i64> =
        rows.items().iter().filter_map(|row| field(&row.items()[1], "cpu-usec").as_i64()).collect();
    assert!(micros[3] > 0 && micros[4] == 0, "{micros:?}");
    let stats = server.info("cmdstat_set");
    let total: i64 = stats.split(',').find_map(|part| part.strip_prefix("usec=")?.parse().ok()).unwrap();
    assert!((total - 4..=total).contains(&micros.iter().sum()), "{micros:?} of {total}");
    let metrics = metrics_of_a(&mut client);
    assert_eq!(field_names(&metrics), ["key-count", "memory-bytes", "cpu-usec"]);
    assert_eq!(field(&metrics, "memory-bytes"), &client.call_line("MEMORY USAGE a"));
    client.ok(&["CONFIG", "RESETSTAT"]);
    assert_eq!(field(&metrics_of_a(&mut client), "cpu-usec").as_i64(), Some(0));
}

#[test]
fn hotkeys_reply_as_in_redis_8() {
    let servers = lone_masters(Kind::Redis8, &[]);
    let [mut stock, mut balas] = servers.each_ref().map(Server::client);
    assert_same_replies(
        &mut stock,
        &mut balas,
        "HOTKEYS GET;HOTKEYS STOP;HOTKEYS RESET;HOTKEYS START;INFO hotkeys",
    );
    let invalid = "0 cpu;3 cpu net cpu;2 cpu;2 net net;1 x;1 cpu net;1 cpu count 65;1 cpu count;1 cpu duration 0;\
        1 cpu sample 0;1 cpu slots 0 1;1 cpu slots 2 1;1 cpu slots 2 1 1;1 cpu slots 1 x;1 cpu slots 1 1 slots 1 2";
    for options in invalid.split(';') {
        assert_same_replies(&mut stock, &mut balas, &format!("HOTKEYS START METRICS {options}"));
    }
    for options in ["2 cpu net count 2", "1 net slots 4 1 2 3300 15495", "1 cpu sample 2 slots 1 15495"] {
        let lines = format!(
            "HOTKEYS START METRICS {options};HOTKEYS START METRICS 1 cpu;HOTKEYS RESET;SET a 123456789;GET a;PING;\
             SET b 1;GET c;HOTKEYS STOP;GET a;HOTKEYS STOP"
        );
        assert_same_replies(&mut stock, &mut balas, &lines);
        let [stock, balas] =
            [&mut stock, &mut balas].map(|client| client.call_line("HOTKEYS GET").items()[0].clone());
        assert_eq!(field_names(&balas), field_names(&stock));
        let varies =
            |name: &str| ["-us", "-ms"].iter().any(|unit| name.ends_with(unit)) || name.contains("sampled");
        for name in field_names(&stock).iter().filter(|name| !varies(name)) {
            assert_eq!(field(&balas, name), field(&stock, name), "{name} with {options}");
        }
    }
    assert_same_replies(&mut stock, &mut balas, "HOTKEYS RESET;HOTKEYS GET");
}

#[test]
fn hotkeys_end_after_their_duration() {
    let server = Server::start(Kind::Balas, &["io-threads 2"]);
    server.ok(&["HOTKEYS", "START", "METRICS", "1", "CPU", "DURATION", "1"]);
    wait_until("the survey has ended", SOON, || server.info("hotkeys-tracking-active") == "0");
    server.call(&["GET", "late"]);
    let survey = server.call(&["HOTKEYS", "GET"]).items()[0].clone();
    assert_eq!(field(&survey, "collection-duration-ms").as_i64(), Some(1000));
    assert!(field(&survey, "by-cpu-time-us").items().is_empty());
}
