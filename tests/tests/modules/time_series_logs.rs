//! Time series in the AOF and the replication stream, whose writers and readers can have legacy semantics.

use super::assert_replies;
use balas_tests::dataset::dataset;
use balas_tests::server::{Kind, Server};
use fastrand::Rng;

const INCREMENT: &str = "appendonlydir/appendonly.aof.1.incr.aof";
const LOGGING: &[&str] = &["appendonly yes", "auto-aof-rewrite-percentage 0", "enable-debug-command yes"];
const AGGREGATORS: [&str; 9] = ["sum", "count", "min", "range", "first", "last", "avg", "std.s", "twa"];

/// Starts a server from an AOF with these commands.
fn replayed(commands: &[u8]) -> Server {
    let mut server = Server::start(Kind::Balas, LOGGING);
    server.kill();
    let path = server.dir.join(INCREMENT);
    std::fs::write(&path, [&std::fs::read(&path).unwrap(), commands].concat()).unwrap();
    server.restart();
    server
}

fn encoded(lines: &[&str]) -> Vec<u8> {
    let mut log = Vec::new();
    for line in lines {
        protocol::reply::write_command(
            &mut log,
            Vec::from_iter(line.split(' ').map(str::as_bytes)).into_iter(),
        );
    }
    log
}

/// Returns writes to a series whose retention is shorter than the buckets of its rule.
fn history(aggregator: &str, has_mistakes: bool, rng: &mut Rng) -> Vec<String> {
    let mut lines =
        vec!["TS.CREATE @ RETENTION 30 DUPLICATE_POLICY LAST".to_owned(), "TS.CREATE @:rule".to_owned()];
    lines.push(format!("TS.CREATERULE @ @:rule AGGREGATION {aggregator} {}", [10, 50][rng.usize(..2)]));
    let mut clock = 100;
    for _ in 0..400 {
        clock += rng.u64(1..4);
        let (late, value) = (clock - rng.u64(..30), 1_000_000_000 + rng.u64(..99));
        match rng.u8(..100) {
            0..15 => lines.push(format!("TS.ADD @ {late} {value}")),
            15..25 => lines.push(format!("TS.MADD @ {clock} {value} @ {late} {value}.5")),
            25..30 => lines.extend(vec![format!("TS.INCRBY @ 1 TIMESTAMP {clock}"); 2]),
            30..33 => lines.push(format!("TS.DEL @ {late} {}", late + 3)),
            33 if has_mistakes => {
                lines.extend(["TS.ADD @ 99999 1", "TS.DEL @ 99999 99999"].map(str::to_owned));
                lines.push(format!("TS.ADD @ {clock} {value}"));
            }
            _ => lines.push(format!("TS.ADD @ {clock} {value}")),
        }
    }
    lines.iter().map(|line| line.replace('@', &format!("{aggregator}#"))).collect()
}

#[test]
fn all_readers_of_the_log_get_the_buckets_of_the_master() {
    let mut master = Server::start_for_replication(Kind::Balas, LOGGING);
    let (replica, mut rng, mut keys) = (Server::start(Kind::Balas, &[]), Rng::with_seed(1), Vec::new());
    replica.replicate(master.port);
    replica.wait_until_linked();
    for (number, aggregator) in AGGREGATORS.iter().cycle().take(3 * AGGREGATORS.len()).enumerate() {
        // Deleting a mistaken time shows a legacy reader expired samples again, so its buckets can differ.
        let has_mistakes = number < AGGREGATORS.len();
        let lines = history(aggregator, has_mistakes, &mut rng)
            .into_iter()
            .map(|line| line.replace('#', &number.to_string()));
        let commands = Vec::from_iter(lines.map(|line| Vec::from_iter(line.split(' ').map(str::to_owned))));
        let mut client = master.client();
        client.send_all(&commands);
        let refused = commands.iter().filter(|_| client.receive().is_error()).count();
        assert!(refused < 100, "{aggregator} has refused {refused} writes");
        keys.extend((!has_mistakes).then(|| format!("{aggregator}{number}:rule")));
    }
    replica.wait_until_in_sync(&master);
    let expected = dataset(&mut master.client());
    assert_eq!(dataset(&mut replica.client()), expected);
    assert_eq!(replica.info_number("unexpected_error_replies"), 0);
    master.kill();
    let log = String::from_utf8(std::fs::read(master.dir.join(INCREMENT)).unwrap()).unwrap();
    master.restart();
    assert_eq!(dataset(&mut master.client()), expected);

    // Redis and Balas 0.6.0 ignore the marks.
    assert!(log.contains("tS.ADD"));
    let commands: String =
        log.replace("tS.", "TS.").split_inclusive('\n').filter(|line| !line.starts_with('#')).collect();
    let legacy = replayed(commands.as_bytes());
    for key in &keys {
        let closed = ["TS.RANGE", key, "-", "+"];
        assert_eq!(legacy.call(&closed), master.call(&closed), "{key}");
    }
}

/// The expected replies are those of Balas 0.6.0.
#[test]
fn unmarked_writes_keep_the_results_that_their_writer_had() {
    let server = replayed(&encoded(&[
        "TS.CREATE a RETENTION 10 DUPLICATE_POLICY SUM",
        "TS.CREATE a:sum",
        "TS.CREATE a:avg",
        "TS.CREATERULE a a:sum AGGREGATION sum 100",
        "TS.CREATERULE a a:avg AGGREGATION avg 100",
        "TS.MADD a 1 1000 a 95 1 a 95 1 a 101 1 a 96 4",
        "TS.ALTER a RETENTION 0",
        "TS.CREATE b",
        "TS.CREATE b:twa",
        "TS.CREATE b:var",
        "TS.CREATERULE b b:twa AGGREGATION twa 10",
        "TS.CREATERULE b b:var AGGREGATION var.p 100",
        "TS.MADD b 5 0 b 15 40 b 25 0",
        "TS.DEL b 15 15",
        "TS.DELETERULE b b:twa",
        "TS.CREATE c",
        "TS.CREATE c:twa",
        "TS.CREATERULE c c:twa AGGREGATION twa 10",
        "TS.MADD c 5 0 c 15 0 c 8 40 c 25 0",
        "TS.MADD b 101 1000000000001 b 102 1000000000003 b 201 0",
    ]));
    assert_replies(
        &server,
        "TS.RANGE a:sum - + => *[*[:0, +6]]
         TS.RANGE a:avg - + => *[*[:0, +3]]
         TS.RANGE a - 50 => *[*[:1, +1000]]
         TS.RANGE b:twa - + => *[*[:0, +10]]
         TS.RANGE c:twa 10 10 => *[*[:10, +0]]
         TS.RANGE b:var 100 100 => *[*[:100, +0]]",
    );
}

#[test]
fn a_restart_keeps_what_a_rule_knows_of_expired_samples() {
    let server = Server::start(Kind::Balas, LOGGING);
    for (key, retention) in [("short", 10), ("extended", 10), ("whole", 0)] {
        let aggregator = if key == "whole" { "var.p" } else { "sum" };
        let mut lines = vec![
            format!("TS.CREATE {key} RETENTION {retention} DUPLICATE_POLICY SUM"),
            format!("TS.CREATE {key}:rule"),
        ];
        lines.push(format!("TS.CREATERULE {key} {key}:rule AGGREGATION {aggregator} 1000"));
        let value = |time: u64| if key == "whole" { 1_000_000_000_000 + time % 2 * 2 } else { 1 };
        lines.push(
            (0..1000).fold("TS.MADD".to_owned(), |line, time| format!("{line} {key} {time} {}", value(time))),
        );
        lines.iter().for_each(|line| assert!(!server.ask_line(line).contains("ERR")));
    }
    assert_replies(
        &server,
        "TS.ALTER extended RETENTION 5000 => +OK
         DEBUG RELOAD => +OK
         TS.RANGE extended - + COUNT 1 => *[*[:989, +1]]
         TS.MADD short 999 1 extended 995 1 => *[:999, :995]
         TS.MADD short 1000 1 extended 1000 1 whole 1000 1 => *[:1000, :1000, :1000]
         DEBUG RELOAD => +OK
         TS.ADD short 995 1 => :995
         TS.GET short:rule => *[:0, +1002]
         TS.GET extended:rule => *[:0, +1001]
         TS.GET whole:rule => *[:0, +1]",
    );
}

#[test]
fn a_late_sample_is_exact_after_a_restart() {
    assert_replies(
        &Server::start(Kind::Balas, LOGGING),
        "TS.CREATE a RETENTION 10 DUPLICATE_POLICY LAST => +OK
         TS.CREATE a:var => +OK
         TS.CREATERULE a a:var AGGREGATION var.p 100 => +OK
         TS.MADD a 1 1 a 50 2 => *[:1, :50]
         TS.CREATE b RETENTION 30 DUPLICATE_POLICY LAST => +OK
         TS.CREATE b:twa => +OK
         TS.CREATERULE b b:twa AGGREGATION twa 100 => +OK
         TS.MADD b 80 80 b 90 80 b 130 0 b 150 0 => *[:80, :90, :130, :150]
         TS.ALTER b RETENTION 1000 => +OK
         DEBUG RELOAD => +OK
         TS.MADD a 50 5 b 130 80 b 150 80 => *[:50, :130, :150]
         TS.GET a:var LATEST => *[:0, +4]
         TS.RANGE b:twa - + LATEST => *[*[:0, +80], *[:100, +80]]",
    );
}

#[test]
fn a_rule_does_not_count_samples_that_expired_before_it() {
    let master = Server::start_for_replication(Kind::Balas, &[]);
    let replica = Server::start(Kind::Balas, &[]);
    replica.replicate(master.port);
    replica.wait_until_linked();
    assert_replies(
        &master,
        "TS.CREATE s RETENTION 10 => +OK
         TS.CREATE sums => +OK
         TS.MADD s 1 1 s 50 2 => *[:1, :50]
         TS.CREATERULE s sums AGGREGATION sum 100 => +OK
         TS.ADD s 45 4 => :45",
    );
    replica.wait_until_in_sync(&master);
    [master, replica].iter().for_each(|server| assert_replies(server, "TS.GET sums LATEST => *[:0, +6]"));
}

/// Redis would otherwise store the bucket twice.
#[test]
fn a_bucket_that_a_late_sample_creates_last_is_deleted_before_it_is_logged() {
    [30, 0].into_iter().for_each(assert_last_bucket_is_deleted);
}

fn assert_last_bucket_is_deleted(retention: u64) {
    let mut server = Server::start(Kind::Balas, LOGGING);
    server.ok(&["TS.CREATE", "s", "RETENTION", &retention.to_string()]);
    assert_replies(
        &server,
        "TS.CREATE sums => +OK
         TS.CREATERULE s sums AGGREGATION sum 100 => +OK
         TS.ADD s 110 1 => :110
         TS.ADD s 90 2 => :90",
    );
    server.kill();
    let log = std::fs::read(server.dir.join(INCREMENT)).unwrap();
    let expected = encoded(&["tS.ADD s 90 2", "tS.DEL sums 0 0", "TS.ADD sums 0 2 ON_DUPLICATE FIRST"]);
    assert!(log.windows(expected.len()).any(|bytes| bytes == expected), "{}", String::from_utf8_lossy(&log));
}

#[test]
fn a_logged_bucket_is_not_ignored() {
    let mut server = Server::start(Kind::Balas, LOGGING);
    assert_replies(
        &server,
        "TS.CREATE s => +OK
         TS.CREATE d DUPLICATE_POLICY LAST IGNORE 100 5 => +OK
         TS.CREATERULE s d AGGREGATION twa 100 => +OK
         TS.MADD s 0 10 s 100 10 s 200 10 => *[:0, :100, :200]
         TS.ADD s 190 12 => :190
         TS.ADD s 300 50 => :300",
    );
    let buckets = server.ask_line("TS.RANGE d - +");
    assert_eq!(buckets.lines().count(), 6);
    server.terminate();
    server.restart();
    assert_eq!(server.ask_line("TS.RANGE d - +"), buckets);
}

#[test]
fn a_rule_that_began_inside_a_bucket_does_not_count_as_expiry_after_a_restart() {
    assert_replies(
        &Server::start(Kind::Balas, LOGGING),
        "TS.CREATE sums => +OK
         TS.ADD s 10 1 => :10
         TS.CREATERULE s sums AGGREGATION sum 100 => +OK
         TS.MADD s 20 2 s 30 4 s 100 0 => *[:20, :30, :100]
         DEBUG RELOAD => +OK
         TS.ADD s 5 8 => :5
         TS.GET sums => *[:0, +15]",
    );
}

#[test]
fn the_aof_of_redis_keeps_a_counter_whose_timestamps_it_lacks() {
    let lines = ["TS.CREATE c", "TS.INCRBY c 1", "TS.INCRBY c 2 TIMESTAMP 5", "TS.ADD k 1 1", "TS.ADD k 1 2"];
    let server = replayed(&encoded(&lines));
    assert_eq!(server.call(&["TS.GET", "c"]).texts()[1], "3");
    assert_replies(&server, "TS.GET k => *[:1, +2]");
}
