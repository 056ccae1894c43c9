//! Applies a change atomically to all matches of a path.

use super::{NO_KEY, NO_PATH, budget, document_mut, error, parse_path};
use crate::common::memory_check::MemoryCheck;
use crate::common::prelude::*;
use json::{CopyMode, JsonValueView, Value, ValueLocation};
use protocol::ReplyWriter;

/// What a command does with each match.
pub(super) struct MatchUpdate<'a> {
    pub key: &'a [u8],
    pub path: &'a [u8],
    /// Whether a match has the type that the command operates on.
    pub applies_to: fn(JsonValueView<'_>) -> bool,
    /// The number of bytes by which each match grows.
    pub added_bytes: usize,
    /// Whether the change appends to strings, which may require copying each string. An append can fail only on the
    /// first match, so it needs no rollback.
    pub appends_text: bool,
    /// Whether the change shifts array elements. If so, matches are processed in [`ValueLocation::change_order`], so that
    /// the remaining locations stay valid.
    pub moves_elements: bool,
}

/// The result for each match, in order. A match of the wrong type has `None`.
pub(super) struct MatchResults<R> {
    pub all: Vec<Option<R>>,
    /// The index of the last match that was changed. The reply for a legacy path (one that does not start with `$`)
    /// contains only this result.
    last: Option<usize>,
    pub is_legacy: bool,
}

impl<'a> MatchUpdate<'a> {
    pub(super) fn new(
        key: &'a [u8],
        path: &'a [u8],
        applies_to: fn(JsonValueView<'_>) -> bool,
    ) -> MatchUpdate<'a> {
        MatchUpdate { key, path, applies_to, added_bytes: 0, appends_text: false, moves_elements: false }
    }

    /// Calls `change` for each match accepted by `applies_to`. If any call fails, the document is left unchanged.
    ///
    /// Requires: `change` does not modify the value when it returns an error.
    pub(super) fn run<R>(
        &self,
        cx: &mut Cx<'_>,
        mut change: impl FnMut(&mut Value, &ValueLocation, CopyMode) -> Result<R, ReplyError>,
    ) -> Result<MatchResults<R>, ReplyError> {
        let room = MemoryCheck::of(cx);
        let mut budget = budget::of(cx);
        let mut document = document_mut(&mut cx.keys, self.key)?.ok_or(NO_KEY)?;
        let root = document.root_mut();
        let path = parse_path(self.path)?;
        let locations = path.locate(root, budget.with(root)).map_err(error)?;
        let mut order: Vec<_> = (0..locations.len())
            .filter(|&index| root.at(&locations[index]).is_some_and(self.applies_to))
            .collect();
        if self.moves_elements {
            order.sort_by(|&left, &right| locations[left].change_order(&locations[right]));
        }
        let further = order.get(1..).unwrap_or_default();
        let added_bytes = further.len().saturating_mul(self.added_bytes);
        if self.appends_text {
            let copied = further
                .iter()
                .filter_map(|&index| root.at(&locations[index]))
                .map(JsonValueView::memory_bytes);
            room.for_copies(copied.fold(added_bytes, usize::saturating_add) as u64)?;
        }
        let copies = budget::pay_for_copies(&mut budget, room, added_bytes, 0)?;

        let mut all: Vec<_> = locations.iter().map(|_| None).collect();
        // Keep a copy-on-write clone for rollback.
        let before = (order.len() > 1 && !self.appends_text).then(|| root.clone());
        let outcome = order.iter().try_for_each(|&index| {
            let location = &locations[index];
            all[index] =
                Some(root.update(location, |value| change(value, location, copies)).ok_or(NO_PATH)??);
            Ok(())
        });
        if let (Err(_), Some(before)) = (&outcome, before) {
            *root = before;
        }
        outcome.map(|()| MatchResults { all, last: order.last().copied(), is_legacy: path.is_legacy() })
    }

    /// Counts the change and publishes the keyspace event, if the change was applied to at least one match.
    pub(super) fn announce<R>(&self, cx: &mut Cx<'_>, results: &MatchResults<R>, event: &str) {
        cx.keys.changed_by(results.last.is_some().into(), self.key, EventClasses::MODULE, event);
    }
}

impl<R> MatchResults<R> {
    pub(super) fn last(&self) -> Option<&R> {
        self.all[self.last?].as_ref()
    }

    /// Replies with one result for a legacy path, or an array otherwise. `no_match` is the error for a legacy path
    /// without a match.
    pub(super) fn reply(
        &self,
        reply: &mut ReplyWriter<'_>,
        no_match: ReplyError,
        write: impl Fn(&mut ReplyWriter<'_>, &R),
    ) -> HandlerResult {
        if self.is_legacy {
            write(reply, self.last().ok_or(no_match)?);
        } else {
            self.reply_all(reply, write);
        }
        Ok(())
    }

    pub(super) fn reply_all(&self, reply: &mut ReplyWriter<'_>, write: impl Fn(&mut ReplyWriter<'_>, &R)) {
        reply.array(self.all.len());
        for result in &self.all {
            match result {
                Some(result) => write(reply, result),
                None => reply.null(),
            }
        }
    }
}

pub(super) fn reply_length(reply: &mut ReplyWriter<'_>, length: &usize) {
    reply.integer(*length as i64);
}
