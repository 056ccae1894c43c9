//! Model checking of the data structures that the server's threads share: the gate, the mailboxes, the write log and
//! others.
//!
//! This crate compiles the server's own source files, with locks, atomics and wakers of [`loom`] instead of those in
//! the server's `sync.rs`. Loom runs each test many times, in all possible orders of the threads' steps, and lets
//! atomic loads return every value that their memory orderings allow.
//!
//! | variable | meaning |
//! |---|---|
//! | `BALAS_MODEL_PREEMPTIONS` | how often the threads may be interrupted in one execution: 3 by default, which takes seconds; 4 takes minutes; `all` for no limit |
//! | `LOOM_LOCATION` | if set, a deadlock is reported with the location of each thread; slow |
//!
//! Loom treats `SeqCst` as acquire and release. Code that needs the stronger guarantee fails here.

// The files of the write log get their locks from the crate `threads`.
extern crate self as threads;

// `threads` and `write-log` are links to the server's directories, so that the package of this crate contains the files.
#[path = "threads/wake_signal.rs"]
pub mod wake_signal;
#[path = "threads/gate.rs"]
pub mod gate;
#[path = "write-log/lanes.rs"]
pub mod lanes;
#[path = "threads/mailbox.rs"]
pub mod mailbox;
#[path = "threads/ordered.rs"]
pub mod ordered;
#[path = "write-log/reply_gate.rs"]
pub mod reply_gate;
pub mod sync;
#[path = "write-log/log.rs"]
pub mod write_log;

pub use gate::{ExclusiveProof, IoThreadGate};
use loom::model::Builder;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

const PREEMPTIONS: usize = 3;

/// Runs `model` in all orders of its threads' steps, up to the limit. Apart from the order, it must be deterministic.
pub fn check(model: impl Fn() + Send + Sync + 'static) {
    let mut builder = Builder::new();
    builder.preemption_bound = match std::env::var("BALAS_MODEL_PREEMPTIONS") {
        Err(_) => Some(PREEMPTIONS),
        Ok(all) if all == "all" => None,
        Ok(number) => Some(number.parse().expect("BALAS_MODEL_PREEMPTIONS is a number, or `all`")),
    };
    let runs = Arc::new(AtomicUsize::new(0));
    let counted = runs.clone();
    builder.check(move || {
        counted.fetch_add(1, Relaxed);
        model();
    });
    let runs = runs.load(Relaxed);
    println!("{runs} orders");
    assert!(runs > 1, "this model has only one order");
}

/// Records that something has happened in at least one order. Asserting this shows that a model covers the case.
#[derive(Clone, Default)]
pub struct Seen(Arc<AtomicUsize>);

impl Seen {
    pub fn note(&self) {
        self.0.fetch_add(1, Relaxed);
    }

    pub fn has_happened(&self) -> bool {
        self.0.load(Relaxed) > 0
    }
}
