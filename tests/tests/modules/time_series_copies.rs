//! Seeded writes to a series with rules, which is copied in every possible way between them. Its destinations must agree
//! with the queries of a series that keeps every sample, and `data/series` compares those with their definitions.

use balas_tests::cluster::Cluster;
use balas_tests::dir::TempDir;
use balas_tests::output::{assert_output, text};
use balas_tests::resp::Value;
use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, wait_until};
use fastrand::Rng;
use std::process::Command;

/// Both are in slot 0.
const SOURCE: &str = "{06S}raw";
const ALL_SAMPLES: &str = "{06S}all";
const AGGREGATORS: &str =
    "min max sum avg count first last range std.p std.s var.p var.s twa countnan countall";
/// Shorter and longer than the retention.
const DURATIONS: [u64; 2] = [20, 700];
const RETENTIONS: [u64; 3] = [40, 60, 100];

fn rules() -> impl Iterator<Item = (String, &'static str, u64)> {
    let rules = AGGREGATORS.split(' ').flat_map(|name| DURATIONS.map(|duration| (name, duration)));
    rules.map(|(name, duration)| (format!("{{06S}}{name}:{duration}"), name, duration))
}

fn run(server: &Server, lines: &[String]) {
    let mut client = server.client();
    client.send_all(&Vec::from_iter(lines.iter().map(|line| Vec::from_iter(line.split(' ')))));
    for line in lines {
        let reply = client.receive();
        assert!(!reply.is_error(), "{line}: {reply}");
    }
}

struct Writer {
    rng: Rng,
    clock: u64,
    retention: u64,
    /// No sample has expired from this time on.
    horizon: u64,
}

impl Writer {
    fn new(server: &Server, seed: u64) -> Writer {
        let mut rng = Rng::with_seed(seed);
        // The label makes the series migrate in parts.
        let label = String::from_iter((0..300_000).map(|_| rng.alphanumeric()));
        let mut lines = vec![
            format!(
                "TS.CREATE {SOURCE} RETENTION {} DUPLICATE_POLICY LAST LABELS large {label}",
                RETENTIONS[0]
            ),
            format!("TS.CREATE {ALL_SAMPLES} DUPLICATE_POLICY LAST"),
        ];
        for (key, aggregator, duration) in rules() {
            lines.push(format!("TS.CREATE {key}"));
            lines.push(format!("TS.CREATERULE {SOURCE} {key} AGGREGATION {aggregator} {duration}"));
        }
        run(server, &lines);
        Writer { rng, clock: 1000, retention: RETENTIONS[0], horizon: 0 }
    }

    /// Writes to both series, and compares them.
    fn write(&mut self, server: &Server) {
        let mut lines = Vec::new();
        for _ in 0..self.rng.u32(20..120) {
            let (late, odds) =
                (self.rng.u64(self.horizon.max(self.clock - 100)..=self.clock), self.rng.u8(..100));
            // Redis' formula for the variance fails for these values.
            let number = 1_000_000_000 + self.rng.u32(..1000);
            let value = if self.rng.u8(..8) == 0 { "nan".to_owned() } else { number.to_string() };
            let line = match odds {
                0..20 => format!("TS.ADD @ {late} {value}"),
                20..30 => format!("TS.ADD @ {} {value}", self.clock),
                // As in Redis, a deletion fails if its bucket begins before the retention.
                30..40 if late - late % DURATIONS[1] >= self.horizon => {
                    format!("TS.DEL @ {late} {}", late + 3)
                }
                40..42 => {
                    self.retention = RETENTIONS[self.rng.usize(..RETENTIONS.len())];
                    lines.push(format!("TS.ALTER {SOURCE} RETENTION {}", self.retention));
                    format!("TS.ADD @ {} {value}", self.clock)
                }
                _ => {
                    self.clock += self.rng.u64(1..8);
                    format!("TS.ADD @ {} {value}", self.clock)
                }
            };
            self.horizon = self.horizon.max(self.clock - self.retention);
            lines.extend([SOURCE, ALL_SAMPLES].map(|key| line.replace('@', key)));
        }
        run(server, &lines);
        assert_buckets_are_right(server);
    }
}

fn assert_buckets_are_right(server: &Server) {
    let mut client = server.client();
    let row = |row: &Value| (row.items()[0].as_i64(), row.texts()[1].parse::<f64>().unwrap());
    for (key, aggregator, duration) in rules() {
        // A rule reports an open bucket without values, and a query does not.
        let [found, expected] =
            [format!("{key} - + LATEST"), format!("{ALL_SAMPLES} - + AGGREGATION {aggregator} {duration}")]
                .map(|query| client.call_line(&format!("TS.RANGE {query}")))
                .map(|reply| {
                    Vec::from_iter(reply.items().iter().map(row).filter(|&(_, value)| value != 0.0))
                });
        let agrees = |(a, b): (&(_, f64), &(_, f64))| a.0 == b.0 && (a.1 / b.1 - 1.0).abs() < 1e-12;
        assert!(
            found.len() == expected.len() && found.iter().zip(&expected).all(agrees),
            "{key}: {found:?} instead of {expected:?}"
        );
    }
}

fn restart_from_aof(server: &mut Server, preamble: &str) {
    server.ok(&["CONFIG", "SET", "aof-use-rdb-preamble", preamble]);
    wait_until("a rewrite starts", SOON, || server.ask_line("BGREWRITEAOF").contains("started"));
    wait_until("the AOF is rewritten", SOON, || server.info("aof_rewrite_in_progress") == "0");
    server.kill();
    server.restart();
}

#[test]
fn buckets_stay_right_across_restarts_failovers_and_backups() {
    let directives = ["appendonly yes", "enable-debug-command yes"];
    let [mut master, mut other] = [(); 2].map(|()| Server::start_for_replication(Kind::Balas, &directives));
    let (mut writer, dir) = (Writer::new(&master, 1), TempDir::new());
    let tool = |args: &[&str]| text(Command::new(Kind::Balas.program()).args(args).output().unwrap());
    let mut steps = Vec::from_iter(0..14);
    writer.rng.shuffle(&mut steps);
    for step in steps {
        writer.write(&master);
        println!("step {step}");
        match step % 7 {
            0 => master.ok(&["DEBUG", "RELOAD"]),
            1 => restart_from_aof(&mut master, "yes"),
            2 => restart_from_aof(&mut master, "no"),
            3 => {
                let payload = master.call(&["DUMP", SOURCE]);
                master.ok(&[b"RESTORE", SOURCE.as_bytes(), b"0", payload.bytes().unwrap(), b"REPLACE"]);
            }
            4 => run(&master, &[format!("RENAME {SOURCE} renamed"), format!("RENAME renamed {SOURCE}")]),
            5 => {
                other.replicate(master.port);
                other.wait_until_in_sync(&master);
                writer.write(&master);
                other.wait_until_in_sync(&master);
                other.ok(&["REPLICAOF", "NO", "ONE"]);
                std::mem::swap(&mut master, &mut other);
            }
            _ => {
                let backup = dir.file(&step.to_string());
                assert_output(tool(&["backup", &master.address(), &backup]), 0, "Saved");
                master.ok(&["FLUSHALL"]);
                assert_eq!(tool(&["restore", &backup, &master.address()]).0, Some(0));
            }
        }
    }
    writer.write(&master);
}

#[test]
fn buckets_stay_right_across_slot_migrations() {
    let cluster = Cluster::start(&[Kind::Balas; 2], &[]);
    cluster.form(2);
    let (mut source, mut target) = (&cluster.nodes[0], &cluster.nodes[1]);
    let mut writer = Writer::new(source, 2);
    for _ in 0..6 {
        (0..2).for_each(|_| writer.write(source));
        source.ok(&["CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", "0", "0", "NODE", &target.id()]);
        wait_until("the slot has moved", SOON, || {
            target.ask(&["EXISTS", SOURCE]) == "1" && source.ask(&["CLUSTER", "COUNTKEYSINSLOT", "0"]) == "0"
        });
        std::mem::swap(&mut source, &mut target);
    }
    writer.write(source);
}
