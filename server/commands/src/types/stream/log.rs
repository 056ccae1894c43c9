//! Propagates consumer group changes. In this module, to *log* a command means to append it to the AOF and the
//! replication stream. The logged commands set the resulting state directly, so replay does not depend on the current
//! time.

use super::*;
use keyspace::types::stream::{AcksByGroup, ConsumerGroup, TrimResult};
use persistence::aof::wrapped::CommandWrapper;

/// The maximum number of IDs in a logged XCLAIM.
const CLAIMED_MAX: usize = 1000;

/// The state of a pending entry after a command.
pub(super) struct PendingEntryState<'a> {
    pub consumer: &'a [u8],
    pub id: StreamId,
    pub delivery_time_ms: i64,
    pub delivery_count: u64,
    /// The group's last delivered ID.
    pub last_id: StreamId,
}

/// How far a group has read.
#[derive(Clone, Copy)]
pub(super) struct GroupPosition {
    pub last_id: StreamId,
    entries_read: Option<i64>,
}

impl GroupPosition {
    pub(super) fn of(group: &ConsumerGroup) -> GroupPosition {
        GroupPosition { last_id: group.last_id(), entries_read: group.entries_read() }
    }

    /// Calls `log` with the XGROUP SETID command that moves a group to this position.
    fn with_command(self, key: &[u8], group: &[u8], log: impl FnOnce(&[&[u8]])) {
        let mut id = [0; StreamId::TEXT_LEN];
        let mut read = itoa::Buffer::new();
        let read = read.format(self.entries_read.unwrap_or(-1).max(-1)).as_bytes();
        log(&[b"XGROUP", b"SETID", key, group, self.last_id.text(&mut id), b"ENTRIESREAD", read]);
    }
}

/// Logs an XCLAIM that sets a pending entry's owner, delivery time and delivery count. If the entry has been deleted
/// from the stream, the XCLAIM removes it from the pending entries list instead.
pub(super) fn claim(cx: &mut Cx<'_>, key: &[u8], group: &[u8], owned: &PendingEntryState<'_>) {
    if !cx.keys.is_logged() {
        return;
    }
    cx.keys.log_also(&[
        b"XCLAIM",
        key,
        group,
        owned.consumer,
        b"0",
        owned.id.text(&mut [0; StreamId::TEXT_LEN]),
        b"TIME",
        itoa::Buffer::new().format(owned.delivery_time_ms).as_bytes(),
        b"RETRYCOUNT",
        itoa::Buffer::new().format(owned.delivery_count).as_bytes(),
        b"FORCE",
        b"JUSTID",
        b"LASTID",
        owned.last_id.text(&mut [0; StreamId::TEXT_LEN]),
    ]);
}

/// Logs the first delivery of entries, which makes them pending.
///
/// Each entry is logged as an XCLAIM. A Balas replica infers the group's `entries-read` counter from those commands,
/// but a Redis replica does not, so an XGROUP SETID follows to set it.
pub(super) fn delivery(
    cx: &mut Cx<'_>,
    key: &[u8],
    (group, consumer): (&[u8], &[u8]),
    ids: &[StreamId],
    progress: GroupPosition,
) {
    let db = cx.keys.db();
    cx.keys.effects().withdraw_follow_up(db, &[b"XGROUP", b"SETID", key, group]);
    for &id in ids {
        let owned =
            PendingEntryState { consumer, id, delivery_time_ms: cx.now_ms, delivery_count: 1, last_id: id };
        claim(cx, key, group, &owned);
    }
    progress.with_command(key, group, |command| cx.keys.effects().follow_up(db, command));
}

/// Logs the delivery times and counts of redelivered entries. Adjacent entries with the same count share a command.
pub(super) fn redelivery(cx: &mut Cx<'_>, key: &[u8], (name, consumer): (&[u8], &[u8]), ids: &[StreamId]) {
    let Some(group) = cx.keys.held_stream(key).and_then(|stream| stream.group(name)) else { return };
    let counts: Vec<_> = ids.iter().filter_map(|&id| Some((id, group.pending(id)?.delivery_count))).collect();
    let mut time = itoa::Buffer::new();
    let mut count = itoa::Buffer::new();
    let time = time.format(cx.now_ms).as_bytes();
    for run in counts.chunk_by(|a, b| a.1 == b.1).flat_map(|run| run.chunks(CLAIMED_MAX)) {
        let mut texts = vec![[0; StreamId::TEXT_LEN]; run.len()];
        let mut command: Vec<&[u8]> = vec![b"XCLAIM", key, name, consumer, b"0"];
        command.extend(run.iter().zip(&mut texts).map(|((id, _), text)| id.text(text)));
        command.extend([
            b"TIME",
            time,
            b"RETRYCOUNT",
            count.format(run[0].1).as_bytes(),
            b"FORCE",
            b"JUSTID",
        ]);
        cx.keys.log_also(&command);
    }
}

/// Logs how far a group has read.
pub(super) fn progress(cx: &mut Cx<'_>, key: &[u8], group: &[u8], progress: GroupPosition) {
    if cx.keys.is_logged() {
        progress.with_command(key, group, |command| cx.keys.log_also(command));
    }
}

/// Logs how far each group of a stream has read.
pub(super) fn progress_of_all(cx: &mut Cx<'_>, key: &[u8]) {
    let groups = cx.keys.held_stream(key).into_iter().flat_map(StreamValue::groups);
    let groups: Vec<_> = groups.map(|(name, group)| (name.to_vec(), GroupPosition::of(group))).collect();
    groups.into_iter().for_each(|(name, group)| progress(cx, key, &name, group));
}

/// Logs the command formed by appending `ids` to `head`. Does nothing if `ids` is empty.
pub(super) fn with_ids(cx: &mut Cx<'_>, head: &[&[u8]], ids: &[StreamId]) {
    if cx.keys.is_logged() && !ids.is_empty() {
        StreamId::with_texts(ids, |ids| cx.keys.log_also(&[head, ids].concat()));
    }
}

pub(super) fn acknowledged(cx: &mut Cx<'_>, key: &[u8], acknowledged: &AcksByGroup) {
    acknowledged.iter().for_each(|(group, ids)| with_ids(cx, &[b"XACK", key, group], ids));
}

/// Logs a trim after which the stream has `len` entries.
pub(super) fn trim(cx: &mut Cx<'_>, key: &[u8], trimmed: &TrimResult, len: usize) {
    if trimmed.from_front > 0 {
        let len = len + trimmed.from_middle.len();
        cx.keys.log_also(&[b"XTRIM", key, b"MAXLEN", itoa::Buffer::new().format(len).as_bytes()]);
    }
    acknowledged(cx, key, &trimmed.acknowledged);
    wrapped(cx, key, |log| log.trim_acknowledged(&trimmed.from_middle));
}

/// Logs entries released by XNACK, with their delivery counts. Adjacent entries with the same state share a command.
pub(super) fn release(cx: &mut Cx<'_>, key: &[u8], group: &[u8], released: &[(StreamId, u64)]) {
    if !cx.keys.is_logged() {
        return;
    }
    let Some(mut entries) = cx.keys.held_stream(key).map(StreamValue::finder) else { return };
    let states: Vec<_> =
        released.iter().map(|&(id, count)| (id, (count, entries.find(id).is_some()))).collect();
    for run in states.chunk_by(|a, b| a.1 == b.1) {
        let (ids, (count, exist)): (Vec<_>, _) = (run.iter().map(|&(id, _)| id).collect(), run[0].1);
        wrapped(cx, key, |log| log.release(group, &ids, count, exist));
    }
}

/// After RESTORE, logs the stream state that was added in Redis 8, such as idempotency records. A Redis 8 replica
/// cannot read that state from the logged payload.
pub(super) fn log_restored_state(cx: &mut Cx<'_>, key: &[u8]) {
    let Some(stream) = cx.keys.held_stream(key).filter(|stream| stream.is_extended()).cloned() else {
        return;
    };
    // The payload gives released entries to an unnamed consumer. Deleting it drops them, and only those that are still in
    // the stream can be added again.
    let exist = stream.groups().all(|(_, group)| group.released().all(|(id, _)| stream.contains(id)));
    for (name, group) in stream.groups() {
        if exist && group.released_len() > 0 && group.consumer(b"").is_none() {
            cx.keys.log_also(&[b"XGROUP", b"DELCONSUMER", key, name, b""]);
        }
    }
    wrapped(cx, key, |log| log.whole_state(&stream, exist));
}

type WrappingLog<'a> = CommandWrapper<'a, &'a mut dyn FnMut(&[&[u8]])>;

/// Calls `log` to emit commands wrapped in EVAL, so that servers that lack them can skip them. Does nothing if writes
/// are not being logged.
pub(super) fn wrapped(cx: &mut Cx<'_>, key: &[u8], log: impl FnOnce(&mut WrappingLog<'_>)) {
    if cx.keys.is_logged() {
        log(&mut CommandWrapper { key, emit: &mut |command| cx.keys.log_also(command) });
    }
}

/// Logs the creation of a consumer. This is unnecessary if an XCLAIM is logged for the consumer, because XCLAIM creates
/// it implicitly.
pub(super) fn new_consumer(cx: &mut Cx<'_>, key: &[u8], group: &[u8], consumer: &[u8]) {
    cx.keys.log_also(&[b"XGROUP", b"CREATECONSUMER", key, group, consumer]);
}
