//! Queues in lists, sorted sets and streams: each item must be received exactly once. A counter must return each
//! number once.

use super::{Connection, Run};
use balas_tests::server::Server;
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicI64, AtomicUsize, Ordering};
use std::thread::{Scope, ScopedJoinHandle};

const PRODUCERS: usize = 3;
const CONSUMERS: usize = 4;
const KEYS: [&str; 3] = ["queue:a", "queue:b", "queue:c"];
const DUE: [&str; 2] = ["due:a", "due:b"];
const STREAM: &str = "tasks";
const GROUP: &str = "workers";
/// Producers pause when so many items are in all queues together.
const BACKLOG: i64 = 3000;

/// Counts the sent and received items of a queue.
#[derive(Default)]
struct Ledger {
    /// How often each item was received.
    received: Mutex<BTreeMap<String, usize>>,
    sent_count: AtomicUsize,
    received_count: AtomicUsize,
}

impl Ledger {
    fn receive(&self, item: String) {
        *self.received.lock().expect("no thread panics").entry(item).or_default() += 1;
        self.received_count.fetch_add(1, Ordering::Relaxed);
    }

    fn waiting(&self) -> i64 {
        self.sent_count.load(Ordering::Relaxed) as i64 - self.received_count.load(Ordering::Relaxed) as i64
    }

    /// Asserts that each item was received once.
    fn check(&self, what: &str, seed: u64) {
        let received = self.received.lock().expect("no thread panics");
        let repeated: Vec<_> = received.iter().filter(|(_, times)| **times != 1).collect();
        assert!(repeated.is_empty(), "seed {seed}: {what} were received twice: {repeated:?}");
        assert_eq!(received.len(), self.sent_count.load(Ordering::Relaxed), "seed {seed}: {what}");
    }
}

pub(crate) struct Queues {
    items: Ledger,
    due: Ledger,
    tasks: Ledger,
    /// The replies of INCR.
    numbers: Ledger,
    /// The number of running producers.
    producing: AtomicI64,
}

impl Queues {
    pub(crate) fn new() -> Queues {
        let ledgers = Ledger::default;
        Queues {
            items: ledgers(),
            due: ledgers(),
            tasks: ledgers(),
            numbers: ledgers(),
            producing: AtomicI64::new(PRODUCERS as i64),
        }
    }

    pub(crate) fn start<'scope>(
        &'scope self,
        scope: &'scope Scope<'scope, '_>,
        run: &'scope Run,
    ) -> Vec<ScopedJoinHandle<'scope, ()>> {
        run.connect().ask(&["XGROUP", "CREATE", STREAM, GROUP, "0", "MKSTREAM"]);
        run.count("items of each queue", 0);
        let mut threads = Vec::new();
        for n in 0..PRODUCERS {
            threads.push(scope.spawn(move || self.produce(run, n)));
        }
        for n in 0..CONSUMERS {
            threads.push(scope.spawn(move || self.pop(run, n)));
            threads.push(scope.spawn(move || self.pop_due(run, n)));
            threads.push(scope.spawn(move || self.read_tasks(run, n)));
        }
        threads
    }

    /// Whether there are more items, or will be.
    fn has_more(&self, ledger: &Ledger) -> bool {
        self.producing.load(Ordering::Acquire) > 0 || ledger.waiting() > 0
    }

    fn produce(&self, run: &Run, number: usize) {
        let (mut c, mut rng) = (run.connect(), run.rng("producer", number));
        let mut made = 0;
        let mut item = || {
            made += 1;
            format!("{number}-{made}")
        };
        while run.is_running() {
            if self.items.waiting() + self.due.waiting() + self.tasks.waiting() > BACKLOG {
                std::thread::yield_now();
                continue;
            }
            let key = KEYS[rng.usize(..KEYS.len())];
            let items: Vec<String> = (0..rng.usize(1..4)).map(|_| item()).collect();
            push(&mut c, &mut rng, key, &items);
            self.items.sent_count.fetch_add(items.len(), Ordering::Relaxed);

            let score = rng.u32(..1000).to_string();
            assert_eq!(c.int(&["ZADD", DUE[rng.usize(..2)], &score, &item()]), 1);
            self.due.sent_count.fetch_add(1, Ordering::Relaxed);
            c.ask(&["XADD", STREAM, "*", "task", &item()]);
            self.tasks.sent_count.fetch_add(1, Ordering::Relaxed);

            let counted = match rng.u8(..2) {
                0 => c.int(&["INCR", "counted"]),
                _ => c
                    .script("return redis.call('INCR', KEYS[1])", &["counted"], &[])
                    .ok()
                    .and_then(|value| value.as_i64())
                    .expect("a number"),
            };
            self.numbers.sent_count.fetch_add(1, Ordering::Relaxed);
            self.numbers.receive(counted.to_string());
            run.count("items of each queue", 1);
        }
        self.producing.fetch_sub(1, Ordering::Release);
    }

    fn pop(&self, run: &Run, number: usize) {
        let (mut c, mut rng) = (run.connect(), run.rng("consumer", number));
        while self.has_more(&self.items) {
            let key = KEYS[rng.usize(..KEYS.len())];
            let reply = match rng.u8(..5) {
                0 => c.ask(&["BLPOP", KEYS[0], KEYS[1], KEYS[2], "0.05"]),
                1 => c.ask(&["BRPOP", KEYS[2], KEYS[0], KEYS[1], "0.05"]),
                2 => c.ask(&["BLMPOP", "0.05", "3", KEYS[1], KEYS[2], KEYS[0], "LEFT", "COUNT", "4"]),
                3 => c.ask(&["LMPOP", "2", KEYS[0], KEYS[2], "RIGHT", "COUNT", "2"]),
                _ => c.ask(&["LPOP", key, "2"]),
            };
            match reply.items() {
                [_, popped] if !popped.items().is_empty() => {
                    popped.items().iter().for_each(|item| self.items.receive(item.to_string()));
                }
                // Some commands return a key and an element, others only elements.
                [name, item] if name.to_string().starts_with("queue:") => {
                    self.items.receive(item.to_string())
                }
                items => items.iter().for_each(|item| self.items.receive(item.to_string())),
            }
        }
    }

    fn pop_due(&self, run: &Run, number: usize) {
        let (mut c, mut rng) = (run.connect(), run.rng("due", number));
        while self.has_more(&self.due) {
            let reply = match rng.u8(..3) {
                0 => c.ask(&["BZPOPMIN", DUE[0], DUE[1], "0.05"]),
                1 => c.ask(&["BZPOPMAX", DUE[1], DUE[0], "0.05"]),
                _ => c.ask(&["BZMPOP", "0.05", "2", DUE[0], DUE[1], "MIN", "COUNT", "3"]),
            };
            match reply.items() {
                [_, popped] => {
                    popped.items().iter().for_each(|pair| self.due.receive(pair.items()[0].to_string()));
                }
                [_, item, _score] => self.due.receive(item.to_string()),
                _ => {}
            }
        }
    }

    fn read_tasks(&self, run: &Run, number: usize) {
        let mut c = run.connect();
        let name = format!("worker {number}");
        while self.has_more(&self.tasks) {
            let argv =
                ["XREADGROUP", "GROUP", GROUP, &name, "COUNT", "5", "BLOCK", "50", "STREAMS", STREAM, ">"];
            for stream in c.ask(&argv).items() {
                for entry in stream.items()[1].items() {
                    self.tasks.receive(entry.items()[1].items()[1].to_string());
                    assert_eq!(c.int(&["XACK", STREAM, GROUP, &entry.items()[0].to_string()]), 1);
                }
            }
        }
    }

    pub(crate) fn check(&self, run: &Run, node: &Server) {
        let seed = run.seed;
        self.items.check("items", seed);
        self.due.check("due items", seed);
        self.tasks.check("tasks", seed);
        self.numbers.check("numbers", seed);
        let mut c = run.connect();
        for key in KEYS.iter().chain(&DUE) {
            assert_eq!(c.int(&["EXISTS", key]), 0, "seed {seed}: {key}");
        }
        let counted = c.ask(&["GET", "counted"]).to_string();
        assert_eq!(counted, self.numbers.sent_count.load(Ordering::Relaxed).to_string(), "seed {seed}");
        assert_eq!(
            c.int(&["XLEN", STREAM]) as usize,
            self.tasks.sent_count.load(Ordering::Relaxed),
            "seed {seed}"
        );
        let pending = c.ask(&["XPENDING", STREAM, GROUP]);
        assert_eq!(pending.items()[0].as_i64(), Some(0), "seed {seed}");
        assert_eq!(node.info_number("blocked_clients"), 0, "seed {seed}");
    }
}

fn push(c: &mut Connection, rng: &mut fastrand::Rng, key: &str, items: &[String]) {
    let command = ["LPUSH", "RPUSH"][rng.usize(..2)];
    let mut argv = vec![command, key];
    argv.extend(items.iter().map(String::as_str));
    match rng.u8(..4) {
        0 => {
            let each: Vec<[&str; 3]> = items.iter().map(|item| [command, key, item]).collect();
            let each: Vec<&[&str]> = each.iter().map(<[_; 3]>::as_slice).collect();
            c.transaction(&each).expect("this client is not killed");
        }
        1 => {
            let args: Vec<&str> = items.iter().map(String::as_str).collect();
            let script = "for _, item in ipairs(ARGV) do redis.call('RPUSH', KEYS[1], item) end";
            c.script(script, &[key], &args).expect("this client is not killed");
        }
        _ => drop(c.ask(&argv)),
    }
}
