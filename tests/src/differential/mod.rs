//! A differential run: random commands to stock Redis and Balas, whose replies and datasets must agree.

mod contents;
mod dataset;
mod findings;
pub mod newer;
mod peer;
mod random;
pub mod transfers;

use crate::compare::{Compare, agree};
use crate::generate::{Generator, Step};
use crate::known;
use crate::resp::{Client, Value};
use crate::server::{Kind, Server, stock_is_7_0};
use dataset::with_key;
use std::collections::{BTreeSet, VecDeque};
use std::fmt;
use std::io;

/// Commands between two comparisons of all keys.
const CHECK_EVERY: usize = 5_000;
/// Steps that are sent together, as a pipeline.
const PIPELINE: usize = 32;
/// Commands that are remembered, so that a failure can show those before it that have the same keys.
const HISTORY: usize = 400;
/// How many of them a failure shows, and how many lines of the log of Balas.
const SHOWN: usize = 40;
const LOG_LINES: usize = 30;

/// Makes random commands create values in the encodings of large collections too.
const LOW_THRESHOLDS: &[&str] = &[
    "hash-max-listpack-entries 8",
    "hash-max-listpack-value 16",
    "set-max-intset-entries 8",
    "zset-max-listpack-entries 8",
    "zset-max-listpack-value 16",
    "list-max-listpack-size 4",
    "stream-node-max-entries 5",
    "hll-sparse-max-bytes 300",
];

/// Directives of both servers. Without compression, because DUMP is compared and compressors differ. With a high `hz`,
/// because stock Redis may notice the timeout of a blocked client only in its cron.
const COMMON: &[&str] = &["rdbcompression no", "hz 500"];

/// Balas writes an AOF, which is loaded at the end.
const AOF: &[&str] = &["appendonly yes", "appendfsync no"];

/// Without the percentiles of hundreds of commands, an unoptimized server answers INFO much sooner.
const QUICK_INFO: &str = "latency-tracking no";

type Argv = Vec<Vec<u8>>;

/// At which sizes collections change their encodings.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Thresholds {
    /// The defaults. Random commands create only small collections.
    Default,
    /// So low that random commands create collections below and above them.
    Low,
}

/// How much a run has compared.
#[derive(Clone, Copy, Default, Debug)]
pub struct Counts {
    pub commands: usize,
    /// Including each reply in that of EXEC, and those of the checks of all keys.
    pub replies: usize,
    /// Keys whose DUMP had to be equal.
    pub keys_by_dump: usize,
    /// Keys that were compared only by commands such as HGETALL.
    pub keys_by_reads: usize,
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Counts { commands, replies, keys_by_dump, keys_by_reads } = self;
        write!(
            f,
            "{commands} commands, {replies} replies; keys: {keys_by_dump} by DUMP, {keys_by_reads} by reads"
        )
    }
}

/// Balas moves all keys and values again and again, in steps that end inside of them.
const DEFRAGMENTATION: &[&str] =
    &["active-defrag-always yes", "active-defrag-cycle-max 50", "active-defrag-max-scan-fields 5"];

/// Sends `commands` random commands to both servers. Panics at the first difference, and names the seed.
pub fn run(seed: u64, commands: usize, resp: u8, thresholds: Thresholds) -> Counts {
    let (shared, newer): (&[&str], &[&str]) = match thresholds {
        Thresholds::Default => (&[], &[]),
        Thresholds::Low => (LOW_THRESHOLDS, known::SINCE_7_2),
    };
    let of_stock = if stock_is_7_0() { &[] } else { newer };
    let stock = Server::start(Kind::Stock, &[shared, COMMON, of_stock].concat());
    let balas = Server::start(Kind::Balas, &[shared, COMMON, newer, AOF, DEFRAGMENTATION].concat());
    let mut pair = Pair {
        stock: stock.client(),
        balas: balas.client(),
        server: balas,
        newer: Kind::Valkey9.is_installed().then(|| Server::start(Kind::Valkey9, &[])),
        generator: match thresholds {
            Thresholds::Default => Generator::new(seed),
            Thresholds::Low => Generator::new(seed).without_sort_store(),
        },
        pending: Vec::new(),
        recent: VecDeque::new(),
        counts: Counts::default(),
        run: format!("seed {seed}, RESP{resp}, thresholds {thresholds:?}"),
    };
    let hello = words(&["HELLO", &resp.to_string()]);
    pair.both(&hello);
    while pair.counts.commands < commands {
        let before = pair.counts.commands;
        pair.next();
        if before / CHECK_EVERY != pair.counts.commands / CHECK_EVERY {
            pair.check_everything(true);
        }
    }
    pair.check_everything(true);
    assert!(commands < CHECK_EVERY || pair.server.info_number("active_defrag_hits") > 0);
    // The AOF must contain the same dataset.
    pair.server.restart();
    pair.balas = pair.server.client();
    pair.both(&hello);
    pair.check_everything(false);
    pair.counts
}

fn words(words: &[&str]) -> Argv {
    words.iter().map(|word| word.as_bytes().to_vec()).collect()
}

/// A command as a failure shows it.
fn line(argv: &Argv) -> String {
    let words = argv.iter().map(|word| format!("\"{}\"", word.escape_ascii()));
    words.collect::<Vec<_>>().join(" ")
}

/// Commands that are sent in the next pipeline.
enum Pending {
    One(Step),
    /// The commands between MULTI and EXEC.
    Transaction(Vec<Step>),
}

/// Connections to both servers.
struct Pair {
    stock: Client,
    balas: Client,
    /// The server of `balas`.
    server: Server,
    /// A later stock server, without keys. It tells which errors in arguments come first.
    newer: Option<Server>,
    generator: Generator,
    pending: Vec<Pending>,
    recent: VecDeque<Argv>,
    counts: Counts,
    /// The parameters of this run, for error messages.
    run: String,
}

impl Pair {
    /// Runs the next random command or transaction.
    fn next(&mut self) {
        let sorted_key = |step: &Step| step.argv.get(1).filter(|_| known::is_sort(&step.argv)).cloned();
        let sorted;
        if self.generator.wants_transaction() {
            let mut steps = self.generator.queue();
            steps.retain(|step| !known::is_only_in_valkey(&step.argv));
            steps.truncate(
                steps.iter().position(|step| known::is_sort(&step.argv)).map_or(usize::MAX, |at| at + 1),
            );
            sorted = steps.last().and_then(sorted_key);
            self.counts.commands += steps.len() + 2;
            self.pending.push(Pending::Transaction(steps));
        } else {
            let step = self.generator.step();
            sorted = sorted_key(&step);
            self.counts.commands += 1;
            match step.compare {
                _ if known::is_only_in_valkey(&step.argv) => {}
                Compare::Random(choice) => self.random(choice, &step.argv),
                Compare::Scan { pairs } => self.scan(&step.argv, pairs),
                _ => self.pending.push(Pending::One(step)),
            }
        }
        if let Some(key) = sorted {
            self.undo_conversion(&key);
        } else if self.pending.len() >= PIPELINE {
            self.run_pending();
        }
    }

    /// Lets stock Redis load a sorted set again if SORT has just made it a skiplist, so that encodings remain comparable.
    /// For this, SORT is always the last command of a pipeline.
    fn undo_conversion(&mut self, key: &[u8]) {
        let (stock, balas) = self.both(&with_key(key, &["OBJECT", "ENCODING", "KEY"]));
        if stock.bytes() == Some(b"skiplist") && balas.bytes() == Some(b"listpack") {
            let at_ms = self.stock.call(&with_key(key, &["PEXPIRETIME", "KEY"])).as_i64().expect("a time");
            let dump = self.stock.call(&with_key(key, &["DUMP", "KEY"]));
            let mut restore =
                with_key(key, &["RESTORE", "KEY", &at_ms.max(0).to_string(), "ABSTTL", "REPLACE"]);
            restore.insert(3, dump.bytes().expect("a payload").to_vec());
            self.stock.ok(&restore);
            // RESTORE counts as a change of the key.
            self.both(&words(&["UNWATCH"]));
        }
    }

    /// Sends the pending commands to both servers, and compares the replies.
    fn run_pending(&mut self) {
        let pending = std::mem::take(&mut self.pending);
        let (multi, exec) = (words(&["MULTI"]), words(&["EXEC"]));
        let mut all: Vec<&Argv> = Vec::new();
        for pending in &pending {
            match pending {
                Pending::One(step) => all.push(&step.argv),
                Pending::Transaction(steps) => {
                    all.push(&multi);
                    all.extend(steps.iter().map(|step| &step.argv));
                    all.push(&exec);
                }
            }
        }
        let done =
            [&mut self.stock, &mut self.balas].into_iter().try_for_each(|client| client.try_send_all(&all));
        if let Err(error) = done {
            self.fail(&multi, &error.to_string());
        }
        for pending in &pending {
            match pending {
                Pending::One(step) => {
                    let (stock, balas) = self.replies(&step.argv);
                    self.expect(step.compare, &step.argv, &stock, &balas);
                }
                Pending::Transaction(steps) => self.transaction(steps),
            }
        }
    }

    /// Compares the replies to a transaction. Each item in the reply of EXEC must agree as the reply of its command.
    fn transaction(&mut self, steps: &[Step]) {
        self.exactly(&words(&["MULTI"]));
        let mut queued = Vec::new();
        for step in steps {
            if self.exactly(&step.argv).bytes() == Some(b"QUEUED") {
                queued.push(step);
            }
        }
        let exec = words(&["EXEC"]);
        let (stock, balas) = self.replies(&exec);
        if stock.items().len() != queued.len() || balas.items().len() != queued.len() {
            return self.expect(Compare::Exactly, &exec, &stock, &balas);
        }
        for (step, (stock, balas)) in queued.iter().zip(stock.items().iter().zip(balas.items())) {
            self.expect(step.compare, &step.argv, stock, balas);
        }
    }

    fn exactly(&mut self, argv: &Argv) -> Value {
        let (stock, balas) = self.replies(argv);
        self.expect(Compare::Exactly, argv, &stock, &balas);
        balas
    }

    /// Runs a command on both servers, after the pending ones. Returns the replies of stock and Balas.
    fn both(&mut self, argv: &Argv) -> (Value, Value) {
        self.run_pending();
        if let Err(error) = self.stock.try_send(argv).and_then(|()| self.balas.try_send(argv)) {
            self.fail(argv, &error.to_string());
        }
        self.replies(argv)
    }

    /// Receives the replies of both servers to this command, which was sent before.
    fn replies(&mut self, argv: &Argv) -> (Value, Value) {
        let read = |client: &mut Client, name: &str| {
            client.try_receive().map_err(|error| io::Error::new(error.kind(), format!("{name}: {error}")))
        };
        let replies =
            read(&mut self.stock, "stock").and_then(|stock| Ok((stock, read(&mut self.balas, "balas")?)));
        let replies = replies.unwrap_or_else(|error| self.fail(argv, &error.to_string()));
        self.recent.push_back(argv.clone());
        if self.recent.len() > HISTORY {
            self.recent.pop_front();
        }
        replies
    }

    /// Fails if the replies to a command do not agree as required.
    fn expect(&mut self, how: Compare, argv: &Argv, stock: &Value, balas: &Value) {
        self.counts.replies += 1;
        if !agree(how, stock, balas) && !self.is_accepted(argv, stock, balas) {
            self.fail(argv, &format!("stock: {stock:?}\nbalas: {balas:?}"));
        }
        if how == Compare::Dump
            && let Value::Blob(_, payload) = stock
        {
            self.generator.keep_payload(payload);
        }
    }

    /// Whether the difference between two replies is an accepted one.
    fn is_accepted(&mut self, argv: &Argv, stock: &Value, balas: &Value) -> bool {
        if known::is_decided_before_arguments(argv, stock, balas) {
            self.newer.as_ref().is_none_or(|newer| newer.client().call(argv) == *balas)
        } else if let Some(key) = argv.get(1).filter(|_| known::is_sort(argv)) {
            let encoding = self.stock.call(&with_key(key, &["OBJECT", "ENCODING", "KEY"]));
            known::is_open_order(argv, &encoding, stock, balas)
        } else {
            known::is_known(argv, stock, balas)
        }
    }

    fn fail(&self, argv: &Argv, what: &str) -> ! {
        let keys: BTreeSet<_> = argv.iter().skip(1).filter(|word| Generator::is_key(word)).collect();
        let related = self.recent.iter().filter(|recent| {
            recent.len() < 2 || recent.iter().any(|word| keys.contains(word)) || keys.is_empty()
        });
        let history: Vec<_> = related.map(line).collect();
        let from = history.len().saturating_sub(SHOWN);
        let log = self.server.log();
        // The report of a crash begins with the reason.
        let crash = log.find("BUG REPORT START").unwrap_or_default();
        let log: Vec<&str> = log[crash..].lines().take(LOG_LINES).collect();
        panic!(
            "{}\n{}\n{}\n{what}\nThe log of Balas:\n{}",
            self.run,
            history[from..].join("\n"),
            line(argv),
            log.join("\n")
        );
    }
}
