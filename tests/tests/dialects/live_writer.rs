//! A client that writes while servers are replaced, and checks afterward that no confirmed write is lost.

use super::sample::LATER;
use balas_tests::load::Router;
use balas_tests::output::{assert_output, text};
use balas_tests::resp::split_line;
use balas_tests::server::{Kind, Server, run_ours};
use balas_tests::wait::{SOON, wait_until};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

/// The beginning of the keys that the writer writes.
pub(super) const LIVE: &str = "live:";

/// A write, a command that reads its effect, and the reply to that.
type Write = (&'static str, &'static str, &'static str);

const WRITES: &[Write] = &[
    ("SET KEY:string v PXAT LATER", "PEXPIRETIME KEY:string", "LATER"),
    ("HSETEX KEY:hash PXAT LATER FIELDS 1 f 1", "HGET KEY:hash f", "1"),
    ("HINCRBYFLOAT KEY:float f 1.5", "HGET KEY:float f", "1.5"),
    ("RPUSH KEY:list a b", "LLEN KEY:list", "2"),
    ("SADD KEY:set a", "SCARD KEY:set", "1"),
    ("ZADD KEY:zset 2 a", "ZSCORE KEY:zset a", "2"),
    ("XGROUP CREATE KEY:stream g 0 MKSTREAM", "TYPE KEY:stream", "stream"),
    ("XADD KEY:stream * a 1", "XLEN KEY:stream", "1"),
    ("XREADGROUP GROUP g c STREAMS KEY:stream >", "XGROUP CREATECONSUMER KEY:stream g c", "0"),
];

/// A listpack entry of this value has a length that some versions encode differently.
const LONG_VALUE: Write = ("XADD KEY:long 1-1 a LONG", "XRANGE KEY:long - +", "1-1\na\nLONG");
const LONG_BYTES: usize = 16_378;

/// A read must have the same reply whether or not the later writes were confirmed.
const WRITES_OF_REDIS_8_12: &[Write] = &[
    LONG_VALUE,
    ("BLESS SET KEY:string NO-EVICT", "BLESS GET KEY:string", "NO-EVICT"),
    ("SADDEX KEY:timed PXAT LATER MEMBERS 2 a b", "SPEXPIRETIME KEY:timed MEMBERS 1 b", "LATER"),
    ("SMOVE KEY:timed KEY:set a", "SPEXPIRETIME KEY:set MEMBERS 1 a", "LATER"),
    ("RPUSH KEY:from a b c", "LINDEX KEY:from -1", "c"),
    ("LMOVEM KEY:from KEY:to LEFT LEFT COUNT 2 OBO", "LRANGE KEY:to 0 -1", "b\na"),
    ("ZADD KEY:scores 1 a 2 b", "ZSCORE KEY:scores b", "2"),
    ("ZMOVE KEY:scores KEY:least MIN", "ZSCORE KEY:least a", "1"),
    ("ARSET KEY:array 7 a", "ARGET KEY:array 7", "a"),
    ("BF.ADD KEY:filter a", "BF.EXISTS KEY:filter a", "1"),
    ("CMS.INITBYDIM KEY:sketch 9 2 CELL_SIZE 2", "CMS.QUERY KEY:sketch none", "0"),
    ("CMS.INCRBY KEY:sketch a 5 a -2", "CMS.QUERY KEY:sketch a", "3"),
    ("TS.ADD KEY:series 1 2", "TS.GET KEY:series", "1\n2"),
    ("HIMPORT PREPARE person name age", "PING", "PONG"),
    ("HIMPORT SET KEY:person person ada 36", "HGET KEY:person age", "36"),
];

const WRITES_OF_VALKEY_9_2: &[Write] = &[
    LONG_VALUE,
    ("INCREX KEY:counter NX BYINT 5 PXAT LATER", "GET KEY:counter", "5"),
    ("PHSET KEY:paths a/b FIELDS 1 f 1", "PHGET KEY:paths a/b f", "1"),
    ("PHMSET KEY:paths a FIELDS 1 f 2 c FIELDS 1 g 3", "PHGET KEY:paths c g", "3"),
];

/// Ends each round of a fast writer, many times. It keeps the servers busy without adding keys, which are compared after
/// each step. A lost increment leaves a smaller number than that of the confirmed ones.
const INCREMENT: Write = ("INCR KEY:count", "GET KEY:count", "");
const INCREMENTS: usize = 300;

pub(super) struct Writer {
    writes: Vec<Write>,
    /// The time between two rounds of writes.
    pause: Duration,
    is_stopped: AtomicBool,
    /// Locked during each round.
    turn: Mutex<()>,
    rounds: AtomicUsize,
}

impl Writer {
    /// Returns a writer that sends only what both Redis 8 and Valkey 9 have.
    pub(super) fn for_all_forks() -> Writer {
        Writer::new(WRITES.to_vec(), Duration::from_millis(300))
    }

    /// Returns a faster writer that also uses the new features of a Redis 8.12 or Valkey 9.2 server, and of its modules.
    pub(super) fn for_newest(server: &Server) -> Writer {
        let newest = if server.kind == Kind::Redis812 { WRITES_OF_REDIS_8_12 } else { WRITES_OF_VALKEY_9_2 };
        let commands = server.call(&["COMMAND", "LIST"]).texts();
        let is_known = |(write, ..): &&Write| {
            commands.iter().any(|name| name.eq_ignore_ascii_case(split_line(write)[0]))
        };
        let writes = WRITES.iter().chain(newest).filter(is_known).copied();
        Writer::new(writes.chain([INCREMENT; INCREMENTS]).collect(), Duration::from_millis(10))
    }

    fn new(writes: Vec<Write>, pause: Duration) -> Writer {
        Writer {
            writes,
            pause,
            is_stopped: AtomicBool::new(false),
            turn: Mutex::new(()),
            rounds: AtomicUsize::new(0),
        }
    }

    /// Writes during `steps`, and then asserts that all confirmed writes can be read. `connect` finds the masters.
    pub(super) fn assert_nothing_lost_in(&self, connect: impl Fn() -> Router + Sync, steps: impl FnOnce()) {
        let confirmed = std::thread::scope(|scope| {
            let writing = scope.spawn(|| self.run(&connect));
            let stop = StopsWriter(self);
            steps();
            self.wait_for_more();
            drop(stop);
            writing.join().unwrap()
        });
        let mut router = connect();
        for repeated in confirmed.chunk_by(|one, other| one == other) {
            let (key, (write, read, reply)) = &repeated[0];
            let found = router.call(key, &split_line(&filled(read, key))).to_string();
            let is_there = if *write == INCREMENT.0 {
                found.parse().is_ok_and(|count: usize| count >= repeated.len())
            } else {
                found == filled(reply, key)
            };
            assert!(is_there, "{write} is lost for {key}: {read} replies {found:.100}");
        }
        println!("All {} confirmed writes are there.", confirmed.len());
    }

    /// Returns the confirmed writes, each with its key.
    fn run(&self, connect: impl Fn() -> Router) -> Vec<(String, Write)> {
        let (mut router, mut confirmed, mut last_error) = (connect(), Vec::new(), String::new());
        for key in
            (0..).map(|n| format!("{LIVE}{{{n}}}")).take_while(|_| !self.is_stopped.load(Ordering::Relaxed))
        {
            let turn = self.hold();
            let round = self.writes.iter().try_for_each(|write| {
                match router.try_call(&key, &split_line(&filled(write.0, &key))) {
                    Ok(reply) if !reply.is_error() => confirmed.push((key.clone(), *write)),
                    failure => return Err(format!("{}: {failure:?}", write.0)),
                }
                Ok(())
            });
            drop(turn);
            self.rounds.fetch_add(usize::from(round.is_ok()), Ordering::Relaxed);
            if let Err(error) = round {
                router = connect();
                if std::mem::replace(&mut last_error, error) != last_error {
                    println!("{last_error}");
                }
            }
            std::thread::sleep(self.pause);
        }
        confirmed
    }

    /// Keeps the writer from writing until the guard is dropped.
    pub(super) fn hold(&self) -> MutexGuard<'_, ()> {
        self.turn.lock().unwrap()
    }

    pub(super) fn wait_for_more(&self) {
        let enough = self.rounds.load(Ordering::Relaxed) + 1;
        wait_until("more writes are confirmed", SOON, || self.rounds.load(Ordering::Relaxed) >= enough);
    }

    /// Asserts that `balas diff` finds a replica equal to its master, with the writer held.
    pub(super) fn assert_no_diff(&self, master: &Server, replica: &Server) {
        let _held = self.hold();
        replica.wait_until_in_sync(master);
        assert_output(text(run_ours(&["diff", &master.address(), &replica.address()])), 0, "are equal");
    }
}

/// Stops the writer, also if the test fails.
struct StopsWriter<'a>(&'a Writer);

impl Drop for StopsWriter<'_> {
    fn drop(&mut self) {
        self.0.is_stopped.store(true, Ordering::Relaxed);
    }
}

fn filled(line: &str, key: &str) -> String {
    line.replace("KEY", key).replace("LATER", LATER).replace("LONG", &"x".repeat(LONG_BYTES))
}
