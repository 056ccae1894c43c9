//! Changes all matches of a path, or none of them.

use super::{NO_KEY, NO_PATH, document_mut, error, parse_path};
use crate::common::prelude::*;
use crate::common::room::Room;
use json::{Location, Value, View};
use protocol::Reply;

/// What a command does with each match.
pub struct Change<'a> {
    pub key: &'a [u8],
    pub path: &'a [u8],
    /// Whether a match has the type of the command.
    pub applies_to: fn(View<'_>) -> bool,
    /// The memory that each match grows by.
    pub added_bytes: usize,
    /// The change builds a longer copy of each match. The old one may be shared, so its memory may stay in use.
    pub copies_match: bool,
    /// The change moves elements, so the matches are changed in [`Location::change_order`].
    pub moves_elements: bool,
}

/// The results of the matches, in their order. A match of another type has none.
pub struct Results<R> {
    pub all: Vec<Option<R>>,
    /// The index of the match that was changed last. A path of the older dialect gets only its result.
    last: Option<usize>,
    pub is_legacy: bool,
}

impl<'a> Change<'a> {
    pub fn new(key: &'a [u8], path: &'a [u8], applies_to: fn(View<'_>) -> bool) -> Change<'a> {
        Change { key, path, applies_to, added_bytes: 0, copies_match: false, moves_elements: false }
    }

    /// Calls `change` for each match that it applies to. If a call fails, the document stays as it was.
    ///
    /// Requires: a call that fails has not changed its value.
    pub fn run<R>(
        &self,
        cx: &mut Cx<'_>,
        mut change: impl FnMut(&mut Value, &Location) -> Result<R, ReplyError>,
    ) -> Result<Results<R>, ReplyError> {
        let room = Room::of(cx);
        let mut document = document_mut(&mut cx.keys, self.key)?.ok_or(NO_KEY)?;
        let (root, path) = (document.root_mut(), parse_path(self.path)?);
        let locations = path.locate(root).map_err(error)?;
        let mut order: Vec<_> = (0..locations.len())
            .filter(|&index| root.at(&locations[index]).is_some_and(self.applies_to))
            .collect();
        if self.moves_elements {
            order.sort_by(|&left, &right| locations[left].change_order(&locations[right]));
        }
        // The first match is admitted like any write.
        let needed = order.iter().skip(1).map(|&index| self.needed_bytes(root, &locations[index]));
        room.check(needed.fold(0, usize::saturating_add) as u64)?;

        let mut all: Vec<_> = locations.iter().map(|_| None).collect();
        // A clone shares all blocks, and keeps those that change.
        let before = (order.len() > 1).then(|| root.clone());
        let outcome = order.iter().try_for_each(|&index| {
            let location = &locations[index];
            all[index] = Some(root.update(location, |value| change(value, location)).ok_or(NO_PATH)??);
            Ok(())
        });
        if let (Err(_), Some(before)) = (&outcome, before) {
            *root = before;
        }
        outcome.map(|()| Results { all, last: order.last().copied(), is_legacy: path.is_legacy() })
    }

    fn needed_bytes(&self, root: &Value, location: &Location) -> usize {
        let copied = self.copies_match.then(|| root.at(location)).flatten();
        self.added_bytes + copied.map_or(0, View::memory_bytes)
    }

    /// Counts the change and publishes the event, if the command has applied to a match.
    pub fn announce<R>(&self, cx: &mut Cx<'_>, results: &Results<R>, event: &str) {
        cx.keys.changed_by(results.last.is_some().into(), self.key, Classes::MODULE, event);
    }
}

impl<R> Results<R> {
    pub fn last(&self) -> Option<&R> {
        self.all[self.last?].as_ref()
    }

    /// Replies as the dialect of the path requires. `no_match` is the error of the older one.
    pub fn reply(
        &self,
        reply: &mut Reply<'_>,
        no_match: ReplyError,
        write: impl Fn(&mut Reply<'_>, &R),
    ) -> HandlerResult {
        if self.is_legacy {
            write(reply, self.last().ok_or(no_match)?);
        } else {
            self.reply_all(reply, write);
        }
        Ok(())
    }

    pub fn reply_all(&self, reply: &mut Reply<'_>, write: impl Fn(&mut Reply<'_>, &R)) {
        reply.array(self.all.len());
        for result in &self.all {
            match result {
                Some(result) => write(reply, result),
                None => reply.null(),
            }
        }
    }
}

pub fn reply_length(reply: &mut Reply<'_>, length: &usize) {
    reply.integer(*length as i64);
}
