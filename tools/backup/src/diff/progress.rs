//! Progress output for a diff: the number of keys read from both sides, and the number being rechecked.

use crate::scanning::AbortFlag;
use common::clock::Stopwatch;
use common::{Error, print_error, progress};
use indicatif::ProgressBar;
use std::sync::atomic::{AtomicU64, Ordering};

pub(super) struct DiffProgress {
    pub bar: ProgressBar,
    /// Set when either side has failed permanently.
    pub abort: AbortFlag,
    /// The timer that limits progress lines to one per second. `None` without `--progress`.
    watch: Option<Stopwatch>,
    next_line_s: AtomicU64,
}

impl DiffProgress {
    pub(super) fn new(prints_lines: bool) -> DiffProgress {
        let bar = if prints_lines { ProgressBar::hidden() } else { progress::of_keys("reading", 0) };
        bar.set_length(0);
        DiffProgress {
            bar,
            abort: AbortFlag::default(),
            watch: prints_lines.then(Stopwatch::start),
            next_line_s: AtomicU64::new(0),
        }
    }

    pub(super) fn advance(&self, keys: u64) -> Result<(), Error> {
        self.bar.inc(keys);
        let done = self.bar.position();
        // Raise the total as needed: the key count of a plain RDB file is not known in advance.
        let total = self.bar.length().unwrap_or(0).max(done);
        self.bar.set_length(total);
        self.line(|| format!("Read {done} of about {total} keys from both sides."));
        self.abort.check()
    }

    /// Prints at most one line per second.
    pub(super) fn line(&self, text: impl FnOnce() -> String) {
        let Some(now_s) = self.watch.map(|watch| watch.elapsed_ms() / 1000) else { return };
        if self.next_line_s.fetch_max(now_s + 1, Ordering::Relaxed) <= now_s {
            print_error!("{}", text());
        }
    }
}
