//! Commands that set the stream state introduced in Redis 8.8. They are always [wrapped](crate::aof::wrapped) in an
//! EVAL that ignores errors, because they may reach an older server through the AOF or a chain of replicas. Such a
//! server can still use the stream without that state.

use crate::aof::wrapped::{CommandWrapper, IDS_MAX};
use keyspace::types::stream::{IdmpKey, IdmpLimits, StreamId, StreamValue};

impl<F: FnMut(&[&[u8]])> CommandWrapper<'_, F> {
    /// Emits the commands that restore a stream's IDMP (idempotency) records and the pending entries released by XNACK.
    /// If `with_fallback` is set, a server without XNACK assigns the released entries to a consumer with an empty name.
    pub fn whole_state(&mut self, stream: &StreamValue, with_fallback: bool) {
        for (name, group) in stream.groups() {
            let released: Vec<_> =
                group.released().map(|(id, pending)| (id, pending.delivery_count)).collect();
            for run in released.chunk_by(|a, b| a.1 == b.1) {
                self.release(
                    name,
                    &run.iter().map(|&(id, _)| id).collect::<Vec<_>>(),
                    run[0].1,
                    with_fallback,
                );
            }
        }
        let Some(records) = stream.idempotency() else { return };
        self.set_limits(records.limits());
        for (name, producer) in records.producers() {
            for (idempotent_id, entry) in producer.records() {
                self.record(IdmpKey { producer: name, idempotent_id }, entry);
            }
        }
    }

    pub fn set_limits(&mut self, limits: IdmpLimits) {
        let key = self.key;
        let duration = limits.duration_seconds.to_string();
        let size = limits.max_size.to_string();
        self.attempt(&[
            b"XCFGSET",
            key,
            b"IDMP-DURATION",
            duration.as_bytes(),
            b"IDMP-MAXSIZE",
            size.as_bytes(),
        ]);
    }

    /// Emits XIDMPRECORD, which records that an idempotent message was added as `entry`, so that a retry is recognized
    /// as a duplicate.
    pub fn record(&mut self, message: IdmpKey<'_>, entry: StreamId) {
        let key = self.key;
        let text = &mut [0; StreamId::TEXT_LEN];
        self.attempt(&[b"XIDMPRECORD", key, message.producer, message.idempotent_id, entry.text(text)]);
    }

    /// Emits a command that increments the stream's IDMP duplicate counter by repeating `message`, which is already
    /// stored as `entry`.
    pub fn count_duplicate(&mut self, message: IdmpKey<'_>, entry: StreamId) {
        self.repeat(message.producer, message.idempotent_id, entry.text(&mut [0; StreamId::TEXT_LEN]));
    }

    /// Emits XNACK to release pending entries and set their delivery count. If `with_fallback` is set, a server without
    /// XNACK instead claims them for a consumer with an empty name and delivery time 0. That fallback works only for
    /// entries that are still in the stream.
    pub fn release(&mut self, group: &[u8], ids: &[StreamId], delivery_count: u64, with_fallback: bool) {
        let key = self.key;
        let count = delivery_count.to_string();
        let options: [&[u8]; 3] = [b"RETRYCOUNT", count.as_bytes(), b"FORCE"];
        for ids in ids.chunks(IDS_MAX) {
            StreamId::with_texts(ids, |ids| {
                let len = ids.len().to_string();
                let nack = [&[b"XNACK", key, group, b"FAIL", b"IDS", len.as_bytes()], ids, &options].concat();
                let claim = [&[b"XCLAIM", key, group, b"", b"0"], ids, &options, &[b"TIME", b"0", b"JUSTID"]];
                if with_fallback { self.either(&nack, &claim.concat()) } else { self.attempt(&nack) }
            });
        }
    }

    /// Emits the commands that remove `ids`, which a trim with the ACKED option removed on this server. Such a trim
    /// keeps unacknowledged entries, so it can remove entries from the middle of the stream. Servers without ACKED fall
    /// back to XDEL, which has the side effect of changing `max-deleted-entry-id`.
    ///
    /// Requires: `ids` is sorted.
    pub fn trim_acknowledged(&mut self, ids: &[StreamId]) {
        let key = self.key;
        for ids in ids.chunks(IDS_MAX) {
            let end = ids[ids.len() - 1].next().map(|end| end.to_string());
            let to: [&[u8]; 2] = end.as_ref().map_or([b"MAXLEN", b"0"], |end| [b"MINID", end.as_bytes()]);
            StreamId::with_texts(ids, |ids| {
                self.either(&[b"XTRIM", key, to[0], to[1], b"ACKED"], &[&[b"XDEL", key], ids].concat())
            });
        }
    }
}
