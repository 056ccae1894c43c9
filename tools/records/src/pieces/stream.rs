//! Reads a stream in pieces, with its consumer groups and pending entries.

use super::{PIECE_ELEMENTS_MAX, PieceError, PieceReader, Result, bytes, invalid_reply, number};
use crate::monitor::unix_ms;
use client::{Value, field};
use keyspace::types::stream::{ConsumerGroup, GroupLoader, IdmpLimits, StreamId, StreamValue, XaddIdSpec};
use std::collections::BTreeMap;

fn required<'v>(pairs: &'v Value, name: &str) -> Result<&'v Value> {
    field(pairs, name).ok_or_else(invalid_reply)
}

/// Returns `None` for a field that is null, negative, or missing in an older server.
fn optional_number(pairs: &Value, name: &str) -> Option<u64> {
    number(field(pairs, name)?).ok()
}

fn stream_id(reply: &Value) -> Result<StreamId> {
    StreamId::parse(bytes(reply)?, 0).ok_or_else(invalid_reply)
}

/// Maps an error from rebuilding the stream to `Changed`, because inconsistent replies mean that it was modified
/// between commands.
fn changed<E>(_: E) -> PieceError {
    PieceError::Changed
}

impl PieceReader<'_> {
    pub(super) fn stream(&mut self) -> Result<StreamValue> {
        let mut stream = self.stream_entries()?;
        let info = self.call("XINFO STREAM", &[])?;
        // Give up if the stream tracks idempotent producers, because only DUMP returns their records.
        if optional_number(&info, "pids-tracked") > Some(0) {
            return Err(PieceError::Indivisible);
        }
        if let Some(duration_seconds) = optional_number(&info, "idmp-duration")
            && let Some(max_size) = optional_number(&info, "idmp-maxsize")
        {
            stream.idempotency_mut().set_limits(IdmpLimits { duration_seconds, max_size });
        }
        let last_id = stream_id(required(&info, "last-generated-id")?)?;
        let max_deleted_id = field(&info, "max-deleted-entry-id").map(stream_id).transpose()?;
        stream.set_id(last_id, optional_number(&info, "entries-added"), max_deleted_id).map_err(changed)?;
        for group in self.call("XINFO GROUPS", &[])?.items() {
            let name = bytes(required(group, "name")?)?;
            stream.insert_group(name, self.group(name, group)?);
        }
        Ok(stream)
    }

    fn stream_entries(&mut self) -> Result<StreamValue> {
        let mut stream = StreamValue::new();
        let mut sizer = self.sizer("XLEN", 0)?;
        while sizer.unread_elements > 0 {
            let start = stream.metadata().last_id.next().ok_or(PieceError::Changed)?.to_string();
            let count = sizer.next_count(self.monitor.pipeline_bytes()).to_string();
            let reply = self.call("XRANGE", &[start.as_bytes(), b"+", b"COUNT", count.as_bytes()])?;
            if reply.items().is_empty() {
                self.has_changed = true;
                break;
            }
            for entry in reply.items() {
                let [id, items] = entry.items() else { return Err(invalid_reply()) };
                let mut fields = Vec::new();
                for (name, value) in client::pairs(items) {
                    fields.push((bytes(name)?, bytes(value)?));
                }
                stream
                    .append(XaddIdSpec::Exact(stream_id(id)?), &fields, 0, &self.limits)
                    .map_err(changed)?;
            }
            sizer.record(reply.items().len(), &reply);
        }
        Ok(stream)
    }

    /// Reads a consumer group with its consumers and pending entries. `info` is its entry in XINFO GROUPS.
    fn group(&mut self, name: &[u8], info: &Value) -> Result<ConsumerGroup> {
        let entries_read = field(info, "entries-read").and_then(Value::integer);
        let mut loader = GroupLoader::new(stream_id(required(info, "last-delivered-id")?)?, entries_read);
        let consumers = self.call("XINFO CONSUMERS", &[name])?;
        let mut consumer_ids = BTreeMap::new();
        for consumer in consumers.items() {
            let name = bytes(required(consumer, "name")?)?;
            let seen_ms = self.time_before(number(required(consumer, "idle")?)?);
            let active_ms = optional_number(consumer, "inactive").map(|ms| self.time_before(ms));
            consumer_ids.insert(name, loader.consumer(name, seen_ms, active_ms).map_err(changed)?);
        }
        let count = PIECE_ELEMENTS_MAX.to_string();
        let mut next = Some(StreamId::MIN);
        while let Some(start) = next.take() {
            let reply =
                self.call("XPENDING", &[name, start.to_string().as_bytes(), b"+", count.as_bytes()])?;
            for pending in reply.items() {
                let [id, owner, idle_ms, deliveries] = pending.items() else { return Err(invalid_reply()) };
                // Give up if an entry has no idle time. XNACK has released it, and only DUMP preserves the order of
                // released entries.
                let idle_ms = number(idle_ms).map_err(|_| PieceError::Indivisible)?;
                let owner = consumer_ids.get(bytes(owner)?).ok_or(PieceError::Changed)?;
                let id = stream_id(id)?;
                loader.pending(id, self.time_before(idle_ms), number(deliveries)?).map_err(changed)?;
                loader.owned(*owner, id).map_err(changed)?;
                next = id.next();
            }
        }
        loader.finish().map_err(changed)
    }

    /// Converts an idle time to a Unix timestamp in milliseconds on the node's clock.
    fn time_before(&self, idle_ms: u64) -> i64 {
        (unix_ms() + self.clock_offset_ms).saturating_sub_unsigned(idle_ms)
    }
}
