//! The FT._SHARD requests between nodes, and their responses.
//!
//! ```text
//! FT._SHARD DIGEST                                                              ─▶ the digest of the catalog
//! FT._SHARD TEMPORARY index                                                     ─▶ the idle limit in ms, or 0
//! FT._SHARD DEFINITION index                                                    ─▶ the arguments of FT.CREATE
//! FT._SHARD INFO index version                                                  ─▶ [statistics, fraction scanned]
//! FT._SHARD question index version timeout slots count key… count pattern… argument…
//! FT._SHARD SERIES database timeout slots count key… command argument…
//! FT._SHARD LABELS database timeout slots count key… count pattern… argument…
//!                                                              ─▶ [part, [first last … nanos], [target slot …], [key …]]
//! ```
//!
//! `balas restore` uses TEMPORARY and DEFINITION. `question` is the kind of request, such as SEARCH or AGGREGATE.
//!
//! In the request, an empty `slots` selects the receiver's own slots. The listed keys are excluded from the search,
//! because another shard has already counted them. The patterns are the user's ACL key patterns; their count is -1 if
//! the user may read all keys.
//!
//! The response contains the shard's partial result, the slot ranges that it searched, its migrating slots with their
//! targets, and the keys that it counted in those slots. `nanos` is the CPU time spent on the response.

use crate::cpu;
use crate::shard_request::{KeySet, ShardQuery};
use cluster_bus::{NodeId, SlotSet};
use peers::command;
use protocol::{ReplyWriter, RespVersion, Slot, Value};
use search::IndexStats;
use std::ops::RangeInclusive;
use store::LiveIndex;

pub(crate) fn ask_info(index: &LiveIndex) -> Vec<u8> {
    command(&[b"FT._SHARD", b"INFO", index.definition.name(), index.version.to_string().as_bytes()])
}

pub(crate) fn ask(query: &impl ShardQuery, slots: Option<&SlotSet>, excluded: &KeySet) -> Vec<u8> {
    let texts = [
        query.deadline().left_ms().unwrap_or(0).to_string(),
        slots.map(|slots| slots.text(",")).unwrap_or_default(),
        excluded.len().to_string(),
    ];
    let (head, tail) = query.words();
    let mut words: Vec<&[u8]> = vec![b"FT._SHARD"];
    words.extend(head.iter().map(Vec::as_slice));
    words.extend(texts.iter().map(String::as_bytes));
    words.extend(excluded.iter().chain(&tail).map(Vec::as_slice));
    command(&words)
}

pub fn write_info(out: &mut Vec<u8>, (stats, scanned): &(IndexStats, f64)) {
    out.extend(command(&[&stats.encode(), scanned.to_string().as_bytes()]));
}

pub(crate) fn read_info(value: &Value) -> Option<(IndexStats, f64)> {
    let [stats, scanned] = value.items() else { return None };
    Some((IndexStats::decode(stats.bytes()?)?, scanned.text().parse().ok()?))
}

/// A shard's part of a result.
pub(crate) struct ShardResponse<Q: ShardQuery> {
    pub(crate) part: Q::Part,
    /// The slots that the shard searched.
    pub(crate) ranges: Vec<RangeInclusive<u16>>,
    /// The searched slots that are being migrated key by key, with their targets.
    pub(crate) migrating: Vec<(NodeId, Slot)>,
    /// The keys in migrating slots that the shard has already counted.
    pub(crate) counted: KeySet,
}

impl<Q: ShardQuery> ShardResponse<Q> {
    pub(crate) fn write(&self, question: &Q, cpu_nanos: u64, out: &mut Vec<u8>) {
        let mut reply = ReplyWriter::new(out, RespVersion::V2);
        reply.array(4);
        reply.bulk(&question.encode(&self.part));
        reply.array(2 * self.ranges.len() + 1);
        self.ranges
            .iter()
            .flat_map(|range| [range.start(), range.end()])
            .for_each(|&end| reply.integer(end.into()));
        reply.integer(cpu_nanos as i64);
        reply.array(2 * self.migrating.len());
        for (target, slot) in &self.migrating {
            reply.bulk(target.as_bytes());
            reply.integer(slot.get().into());
        }
        reply.array(self.counted.len());
        self.counted.iter().for_each(|key| reply.bulk(key));
    }

    pub(crate) fn read(question: &Q, value: &Value) -> Option<ShardResponse<Q>> {
        let [part, ranges, migrating, counted] = value.items() else { return None };
        let (ranges, rest) = ranges.items().as_chunks();
        if let [nanos] = rest {
            cpu::count_other_node(nanos.integer()?.try_into().ok()?);
        }
        let slot = |value: &Value| Slot::new(value.integer()?.try_into().ok()?);
        let range = |[first, last]: &[Value; 2]| Some(slot(first)?.get()..=slot(last)?.get());
        let target = |[node, number]: &[Value; 2]| NodeId::parse(node.bytes()?).zip(slot(number));
        Some(ShardResponse {
            part: question.decode(part.bytes()?)?,
            ranges: ranges.iter().map(range).collect::<Option<_>>()?,
            migrating: migrating.items().as_chunks().0.iter().map(target).collect::<Option<_>>()?,
            counted: counted.items().iter().map(|key| key.bytes().map(Vec::from)).collect::<Option<_>>()?,
        })
    }
}
