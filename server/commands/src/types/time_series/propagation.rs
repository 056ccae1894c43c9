//! Propagates writes so that every reader of the write log gets the same series.
//!
//! Redis 8.8 and Balas 0.6.0 have other [semantics](Semantics) for the same commands. A write with exact semantics is therefore
//! *marked* by the capitalization of its name, such as `tS.ADD`, and an unmarked one from a master or an AOF is replayed with
//! legacy semantics. Those servers ignore the mark, so the write is followed by each bucket that they may compute differently.
//! The same holds for Balas 0.7.0, which knows the mark but has no summaries of expired samples.

use super::series_of;
use crate::common::prelude::*;
use protocol::Argv;
use series::{Direction, KeyName, Semantics, append_value};

const MARK: &[u8] = b"tS.";

/// What a write command must propagate.
pub(super) struct Propagation {
    pub(super) semantics: Semantics,
    /// Whether the result can depend on the semantics.
    pub(super) needs_mark: bool,
    pub(super) buckets: Vec<LoggedBucket>,
}

/// A bucket whose value must follow the command.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct LoggedBucket {
    pub(super) key: KeyName,
    pub(super) time: u64,
    /// Whether an append has closed the bucket.
    pub(super) is_closed: bool,
}

impl Propagation {
    #[inline]
    pub(super) fn of(cx: &Cx<'_>, argv: Argv<'_>) -> Propagation {
        let is_legacy = cx.session.must_obey() && !argv.name().starts_with(MARK);
        let semantics = if is_legacy { Semantics::Legacy } else { Semantics::Exact };
        Propagation { semantics, needs_mark: false, buckets: Vec::new() }
    }

    #[inline]
    pub(super) fn is_marked(&self) -> bool {
        self.needs_mark && self.semantics == Semantics::Exact
    }

    /// Returns the name to propagate for a command such as `TS.ADD`.
    pub(super) fn name<const LEN: usize>(&self, name: &[u8; LEN]) -> [u8; LEN] {
        let mut name = *name;
        if self.is_marked() {
            name[..MARK.len()].copy_from_slice(MARK);
        }
        name
    }

    /// Propagates the command with its own arguments.
    pub(super) fn log_as<const LEN: usize>(&self, cx: &mut Cx<'_>, name: &[u8; LEN], argv: Argv<'_>) {
        let (name, db) = (self.name(name), cx.keys.db());
        let words = (0..argv.len()).map(|at| if at == 0 { &name[..] } else { argv.get(at) });
        cx.keys.effects().rewrite_from(db, words);
    }

    /// Propagates the current values of the buckets. Requires: the command has been propagated with its mark.
    #[inline]
    pub(super) fn log_buckets(mut self, cx: &mut Cx<'_>) {
        if self.is_marked() && cx.keys.is_logged() {
            self.buckets.sort_unstable();
            self.buckets.dedup();
            self.buckets.iter().for_each(|bucket| log_bucket(cx, bucket));
        }
    }
}

fn log_bucket(cx: &mut Cx<'_>, bucket: &LoggedBucket) {
    let (key, time) = (&*bucket.key, bucket.time);
    let series = series_of(cx.keys.held(key)).ok().filter(|series| time >= series.earliest_time());
    let Some(series) = series else { return };
    let sample = series.iter(time..=time, Direction::Forward).next();
    let is_last = series.samples.last().is_some_and(|last| last.time == time);
    let ignores = series.settings.ignored_time > 0 || series.settings.ignored_value > 0.0;
    let mut buffer = itoa::Buffer::new();
    let time = buffer.format(time).as_bytes();
    match sample {
        None => cx.keys.rewrite(&[b"tS.DEL", key, time, time]),
        Some(sample) if sample.value.is_finite() => {
            // If a late sample creates the last bucket, Redis does not notice that it is the last, and would store it twice.
            // And IGNORE, which applies only with the policy LAST, could drop the last bucket's value.
            let is_deleted = is_last && (!bucket.is_closed || ignores);
            if is_deleted {
                cx.keys.rewrite(&[b"tS.DEL", key, time, time]);
            }
            let policy: &[u8] = if is_deleted { b"FIRST" } else { b"LAST" };
            let mut value = Vec::new();
            append_value(&mut value, sample.value);
            cx.keys.rewrite(&[b"TS.ADD", key, time, &value, b"ON_DUPLICATE", policy]);
        }
        // No command can write a result that has overflowed.
        Some(_) => {}
    }
}
