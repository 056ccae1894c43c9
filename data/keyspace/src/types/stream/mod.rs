//! Streams.
//!
//! Entries are stored in [`node`]s of up to `stream-node-max-entries` entries. A tree indexes the nodes by their
//! *master ID*, the ID of the first entry added to each. Consumer groups ([`ConsumerGroup`]) hold only IDs. See [`read`] for
//! reading and claiming, [`lag`] for group lag, [`references`] for group-aware deletion, and [`idempotency`] for
//! deduplicating messages.
//!
//! With [`EncodingLimits::compresses_streams`], the *interior* nodes are [`compressed`]: all but the first and the last.
//! Most commands touch only those two.
//!
//! Unlike other collections, a stream keeps its key when it becomes empty.

mod compressed;
mod group;
mod id;
mod idempotency;
mod lag;
mod names;
mod node;
mod nodes;
mod queue;
mod radix;
mod range;
mod read;
mod references;

pub use group::{Consumer, ConsumerGroup, ConsumerId, GroupLoadError, GroupLoader, PendingEntry};
pub use id::{IdError, StreamId, XaddIdSpec};
pub use idempotency::{IdmpCounters, IdmpKey, IdmpLimits, IdmpState, content_id};
pub use node::{FieldIter, StreamEntry, StreamNode};
pub use range::EntryFinder;
pub use read::{AutoClaimOptions, AutoClaimResult, ClaimOptions, ClaimOutcome, DeletedEntry, NackMode};
pub use references::{AcksByGroup, ReferencePolicy, TrimResult};

use super::{CorruptEncoding, EncodingLimits};
use crate::defragmenter::{Defragmenter, MAX_TREE_LEN};
use crate::types::listpack::Listpack;
use crate::types::value_type::ValueType;
use names::NameMap;
use nodes::NodeMap;
use std::fmt;
use triomphe::Arc;

/// The maximum total length of the fields and values of an entry.
const MAX_ENTRY_BYTES: usize = 1 << 30;
/// Counters saturate at this value, because they are sent to replicas and the AOF as signed arguments.
const MAX_COUNT: u64 = i64::MAX as u64;
/// The maximum number of bytes preallocated for a new node.
const MAX_RESERVED_BYTES: usize = 4096;
/// The last node is preallocated only in a stream with more nodes than this, where it is a small share of the memory.
const FEW_NODES: usize = 4;

#[derive(Clone, Default, Debug)]
pub struct StreamValue {
    /// Boxed, so that a stream is no larger than the other value types, which take three words.
    inner: Box<StreamInner>,
}

#[derive(Clone, Default, Debug)]
struct StreamInner {
    /// The nodes that hold the entries, shared copy-on-write with clones of the stream.
    nodes: NodeMap,
    /// The number of nodes that Redis' radix tree would have for this stream. Reported by XINFO STREAM.
    radix_nodes: u64,
    groups: NameMap<Box<ConsumerGroup>>,
    metadata: StreamMetadata,
    /// The deduplication state for XADD IDMP. `None` means default limits and no records.
    idempotency: Option<Box<IdmpState>>,
}

/// The metadata of a stream.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct StreamMetadata {
    /// The number of entries.
    pub len: u64,
    /// The ID of the entry that was added last, even if it was deleted.
    pub last_id: StreamId,
    /// The ID of the first entry; 0-0 if there is none.
    pub first_id: StreamId,
    /// The highest ID that XDEL has deleted; 0-0 if there is none.
    pub max_deleted_id: StreamId,
    /// The number of entries that were ever added.
    pub entries_added: u64,
}

/// The reason why an entry was not added.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AppendError {
    /// The last possible ID is in use.
    Exhausted,
    /// The ID is 0-0.
    Zero,
    /// The ID is not greater than the last one.
    NotGreater,
    /// The fields and values are too long.
    TooLarge,
}

impl fmt::Display for AppendError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            AppendError::Exhausted => {
                "The stream has exhausted the last possible ID, unable to add more items"
            }
            AppendError::Zero => "The ID specified in XADD must be greater than 0-0",
            AppendError::NotGreater => {
                "The ID specified in XADD is equal or smaller than the target stream top item"
            }
            AppendError::TooLarge => "Elements are too large to be stored",
        })
    }
}

impl std::error::Error for AppendError {}

/// The entries that XTRIM keeps.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TrimStrategy {
    MaxLen(u64),
    MinId(StreamId),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TrimOptions {
    pub to: TrimStrategy,
    /// Remove only whole nodes.
    pub approximate: bool,
    /// The maximum number of entries to remove. 0 means no limit.
    pub limit: u64,
}

impl TrimOptions {
    pub fn exact(to: TrimStrategy) -> Self {
        TrimOptions { to, approximate: false, limit: 0 }
    }

    /// Creates an approximate trim. As in Redis, `limit` defaults to the number of entries in 100 full nodes.
    pub fn approximate(to: TrimStrategy, limit: Option<u64>, limits: &EncodingLimits) -> Self {
        let hundred_nodes = (limits.stream_node_max_entries as u64).saturating_mul(100);
        let default = if hundred_nodes == 0 { 10_000 } else { hundred_nodes.min(1_000_000) };
        TrimOptions { to, approximate: true, limit: limit.unwrap_or(default) }
    }
}

/// The reason why XSETID failed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SetIdError {
    BelowMaxDeleted,
    BelowTop,
    AddedBelowLen,
}

impl fmt::Display for SetIdError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            SetIdError::BelowMaxDeleted => {
                "The ID specified in XSETID is smaller than current max_deleted_entry_id"
            }
            SetIdError::BelowTop => "The ID specified in XSETID is smaller than the target stream top item",
            SetIdError::AddedBelowLen => {
                "The entries_added specified in XSETID is smaller than the target stream length"
            }
        })
    }
}

impl std::error::Error for SetIdError {}

impl StreamInner {
    fn insert_node(&mut self, master: StreamId, node: StreamNode) {
        self.radix_nodes += radix::nodes_for(&self.nodes, master);
        self.nodes.insert(master, Arc::new(node));
    }

    fn remove_node(&mut self, master: StreamId) {
        self.nodes.remove(&master);
        self.radix_nodes -= radix::nodes_for(&self.nodes, master);
        if self.nodes.len() <= FEW_NODES
            && let Some(last) = self.nodes.last_mut().and_then(|(_, last)| Arc::get_mut(last))
        {
            last.shrink();
        }
    }
}

// ---- Size and metadata -----------------------------------------------------------------------------------

impl StreamValue {
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns the number of entries.
    pub fn len(&self) -> usize {
        self.inner.metadata.len as usize
    }

    pub fn is_empty(&self) -> bool {
        self.inner.metadata.len == 0
    }

    pub fn metadata(&self) -> &StreamMetadata {
        &self.inner.metadata
    }
}

impl ValueType for StreamValue {
    fn encoding_name(&self) -> &'static str {
        "stream"
    }

    fn len(&self) -> usize {
        StreamValue::len(self)
    }

    /// Returns the memory usage in bytes, estimated from a sample of the nodes.
    fn memory_bytes(&self) -> usize {
        self.memory_bytes_by(StreamNode::memory_bytes)
    }

    fn unshared_bytes(&self) -> usize {
        let nodes = &self.inner.nodes;
        let unshared = nodes.values().filter(|node| node.is_unique());
        nodes.len() * size_of::<(StreamId, Arc<StreamNode>)>() * 3 / 2
            + unshared.map(|node| size_of::<StreamNode>() + node.memory_bytes()).sum::<usize>()
            + self.inner.groups.values().map(|group| group.unshared_bytes()).sum::<usize>()
    }

    fn free_effort(&self) -> usize {
        let pending = self.inner.groups.values().map(|group| 1 + group.pending_len() / 16);
        let records = self.idempotency().map_or(0, IdmpState::record_count);
        1 + self.inner.nodes.len() + pending.sum::<usize>() + records
    }

    /// Defragments the nodes and consumer groups. Skips IDMP records, because they are short-lived.
    fn defragment(&mut self, defragmenter: &mut Defragmenter) {
        let StreamInner { nodes, groups, .. } = defragmenter.boxed(&mut self.inner);
        defragmenter.once(|defragmenter| nodes.defragment(defragmenter));
        defragmenter.part(|defragmenter, at| {
            let mut rest = nodes.range_mut(StreamId { ms: (at >> 64) as u64, seq: at as u64 }..);
            if let Some(node) = defragmenter.shared(rest.next()?.1) {
                node.defragment(defragmenter);
            }
            rest.next().map(|(id, _)| u128::from(id.ms) << 64 | u128::from(id.seq))
        });
        defragmenter.once(|defragmenter| groups.defragment(defragmenter));
        // Each group tracks its pending entries in several B+ trees, which are moved one leaf at a time. The resume
        // position `at` packs the group's index (top 32 bits), the tree's index (next 32 bits) and a rank in that tree
        // (low 64 bits).
        defragmenter.part(|defragmenter, at| {
            let number = (at >> 96) as usize;
            let position = ((at >> 64) as u32 as usize, at as u64 as usize);
            defragmenter.spend(number / 16);
            let group = groups.values_mut().take(MAX_TREE_LEN).nth(number)?;
            let group = if position == (0, 0) { defragmenter.boxed(group) } else { group };
            let (number, (index, rank)) = group
                .defragment_leaf(defragmenter, position)
                .map_or((number + 1, (0, 0)), |next| (number, next));
            Some((number as u128) << 96 | (index as u128) << 64 | rank as u128)
        });
    }
}

// ---- Entries ---------------------------------------------------------------------------------------------

impl StreamValue {
    /// Resolves XADD's ID argument to the ID that an entry appended at `now_ms` would get.
    pub fn resolve(&self, id: XaddIdSpec, now_ms: u64) -> Result<StreamId, AppendError> {
        let last = self.inner.metadata.last_id;
        if id == XaddIdSpec::Exact(StreamId::MIN) {
            return Err(AppendError::Zero);
        }
        if last == StreamId::MAX {
            return Err(AppendError::Exhausted);
        }
        let resolved = match id {
            XaddIdSpec::Exact(id) => Some(id),
            XaddIdSpec::AutoSeq(ms) if ms == last.ms => {
                last.seq.checked_add(1).map(|seq| StreamId { ms, seq })
            }
            XaddIdSpec::AutoSeq(ms) => Some(StreamId { ms, seq: 0 }),
            XaddIdSpec::Auto if now_ms > last.ms => Some(StreamId { ms: now_ms, seq: 0 }),
            XaddIdSpec::Auto => last.next(),
        };
        resolved.filter(|&id| id > last).ok_or(AppendError::NotGreater)
    }

    /// Appends an entry.
    pub fn append<F: AsRef<[u8]>, V: AsRef<[u8]>>(
        &mut self,
        id: XaddIdSpec,
        fields: &[(F, V)],
        now_ms: u64,
        limits: &EncodingLimits,
    ) -> Result<StreamId, AppendError> {
        let id = self.resolve(id, now_ms)?;
        let lens = fields.iter().map(|(name, value)| name.as_ref().len() + value.as_ref().len());
        let bytes = lens.fold(0usize, usize::saturating_add);
        if bytes > MAX_ENTRY_BYTES {
            return Err(AppendError::TooLarge);
        }
        let node_count = self.inner.nodes.len();
        match self.inner.nodes.last_mut() {
            Some((master, node)) if !node.is_full_for(bytes, limits) => {
                Arc::make_mut(node).append(master, id, fields);
            }
            full => {
                // Preallocate the size of the previous node: the new node will probably grow just as large.
                let mut capacity_bytes = 0;
                if let Some((_, full)) = full {
                    let is_interior = node_count > 1;
                    match (limits.compresses_streams && is_interior).then(|| full.compressed()).flatten() {
                        Some(compressed) => *full = Arc::new(compressed),
                        // Do not copy a node that is shared with a snapshot just to shrink it.
                        None => Arc::get_mut(full).into_iter().for_each(StreamNode::shrink_to_fit),
                    }
                    if node_count >= FEW_NODES {
                        capacity_bytes = full.plain_memory_bytes().min(MAX_RESERVED_BYTES);
                    }
                }
                let mut node = StreamNode::new(fields, capacity_bytes);
                node.append(id, id, fields);
                self.inner.insert_node(id, node);
            }
        }
        let metadata = &mut self.inner.metadata;
        metadata.len += 1;
        metadata.entries_added = metadata.entries_added.min(MAX_COUNT - 1) + 1;
        metadata.last_id = id;
        if metadata.len == 1 {
            metadata.first_id = id;
        }
        Ok(id)
    }

    /// Deletes entries, for XDEL. Returns how many existed.
    pub fn delete_all(&mut self, ids: &[StreamId]) -> usize {
        let deleted = ids.iter().filter(|&&id| self.delete(id)).count();
        if deleted > 0 && (self.is_empty() || ids.contains(&self.inner.metadata.first_id)) {
            self.find_first();
        }
        deleted
    }

    fn delete(&mut self, id: StreamId) -> bool {
        let StreamInner { nodes, metadata, .. } = &mut *self.inner;
        let Some((&master, node)) = nodes.range_mut(..=id).next_back() else { return false };
        if Arc::make_mut(node).delete_sorted(master, &[id]) == 0 {
            return false;
        }
        let is_empty = node.live() == 0;
        metadata.len -= 1;
        metadata.max_deleted_id = metadata.max_deleted_id.max(id);
        if is_empty {
            self.inner.remove_node(master);
            self.inner.nodes.decompress_ends();
        }
        true
    }

    fn find_first(&mut self) {
        self.inner.metadata.first_id = self.inner.nodes.first_id_from(StreamId::MIN).unwrap_or(StreamId::MIN);
    }

    /// Removes the oldest entries, and returns how many. An approximate trim removes only whole nodes. An exact trim
    /// also marks the excess entries in the first remaining node as deleted.
    pub fn trim(&mut self, trim: &TrimOptions) -> u64 {
        let mut removed = 0;
        let mut has_new_first = false;
        while let Some((&master, node)) = self.inner.nodes.first() {
            let len = self.inner.metadata.len;
            let live = node.live();
            if matches!(trim.to, TrimStrategy::MaxLen(max) if len <= max) {
                break;
            }
            if trim.limit > 0 && removed + live > trim.limit {
                break;
            }
            let whole = match trim.to {
                TrimStrategy::MaxLen(max) => len - live >= max,
                TrimStrategy::MinId(min) => self.inner.nodes.ends_before(master, node, min),
            };
            if whole {
                self.inner.remove_node(master);
                self.inner.metadata.len -= live;
                removed += live;
                has_new_first = true;
                continue;
            }
            if !trim.approximate {
                removed += self.trim_first_node(trim.to);
            }
            break;
        }
        if has_new_first {
            self.inner.nodes.decompress_ends();
        }
        if removed > 0 {
            self.find_first();
        }
        removed
    }

    fn trim_first_node(&mut self, to: TrimStrategy) -> u64 {
        let StreamInner { nodes, metadata, .. } = &mut *self.inner;
        let Some((&master, first)) = nodes.range_mut(..).next() else { return 0 };
        let mut excess = match to {
            TrimStrategy::MaxLen(max) => metadata.len - max,
            TrimStrategy::MinId(_) => 0,
        };
        let removed = Arc::make_mut(first).delete_front(master, |entry| match to {
            TrimStrategy::MinId(min) => entry.id < min,
            TrimStrategy::MaxLen(_) if excess == 0 => false,
            TrimStrategy::MaxLen(_) => {
                excess -= u64::from(!entry.is_deleted());
                true
            }
        });
        metadata.len -= removed;
        removed
    }

    /// Sets the metadata, for XSETID. Returns whether the groups' `entries-read` counters were reset, which happens if
    /// they might contradict the new metadata.
    pub fn set_id(
        &mut self,
        last_id: StreamId,
        entries_added: Option<u64>,
        max_deleted_id: Option<StreamId>,
    ) -> Result<bool, SetIdError> {
        let top = self.top_id();
        let metadata = &mut self.inner.metadata;
        if last_id < metadata.max_deleted_id {
            return Err(SetIdError::BelowMaxDeleted);
        }
        if top.is_some_and(|top| last_id < top) {
            return Err(SetIdError::BelowTop);
        }
        if top.is_some() && entries_added.is_some_and(|added| added < metadata.len) {
            return Err(SetIdError::AddedBelowLen);
        }
        let before = *metadata;
        metadata.last_id = last_id;
        metadata.entries_added = entries_added.unwrap_or(metadata.entries_added);
        metadata.max_deleted_id =
            max_deleted_id.filter(|&id| id != StreamId::MIN).unwrap_or(metadata.max_deleted_id);
        let forgets = metadata.entries_added != before.entries_added
            || metadata.last_id < before.last_id
            || metadata.max_deleted_id < before.max_deleted_id;
        if forgets {
            self.inner.groups.values_mut().for_each(|group| group.set_id(group.last_id, None));
        }
        Ok(forgets)
    }
}

// ---- Compression -----------------------------------------------------------------------------------------

impl StreamValue {
    /// Compresses interior nodes, starting at the master ID `from`, until it has visited about `bytes` bytes. Skips
    /// nodes that a clone shares, because replacing them would free nothing.
    pub(crate) fn compress(&mut self, from: StreamId, bytes: usize) -> CompressionProgress {
        /// The amount that a skipped node counts toward `bytes`, so that a call visits a bounded number of nodes.
        const VISIT_BYTES: usize = 64;
        let mut progress = CompressionProgress::default();
        let mut visited_bytes = 0;
        for (&master, node) in self.inner.nodes.interior_mut(from) {
            if visited_bytes >= bytes {
                progress.next = Some(master);
                break;
            }
            visited_bytes += VISIT_BYTES;
            match Arc::get_mut(node) {
                Some(node) if !node.is_compressed() => {
                    visited_bytes += node.memory_bytes();
                    if let Some(compressed) = node.compressed() {
                        progress.freed_bytes += node.memory_bytes().saturating_sub(compressed.memory_bytes());
                        *node = compressed;
                    }
                }
                Some(_) => {}
                None => progress.has_skipped |= !node.is_compressed(),
            }
        }
        progress
    }

    /// Estimates the memory that compression would save for each interior node, from a sample of the full nodes.
    pub fn possible_saving_per_node_bytes(&self) -> usize {
        const STEP: usize = 16;
        let full = self.inner.nodes.values().take(self.node_count().saturating_sub(1));
        let savings = full.step_by(STEP).map(|node| {
            node.compressed().map_or(0, |new| new.plain_memory_bytes().saturating_sub(new.memory_bytes()))
        });
        let (count, bytes) = savings.fold((0, 0), |(count, sum), bytes| (count + 1, sum + bytes));
        bytes / usize::max(count, 1)
    }

    /// Like [`ValueType::memory_bytes`], but as if no node were compressed.
    pub fn plain_memory_bytes(&self) -> usize {
        self.memory_bytes_by(StreamNode::plain_memory_bytes)
    }

    fn memory_bytes_by(&self, of_node: impl Fn(&StreamNode) -> usize) -> usize {
        let nodes = &self.inner.nodes;
        let per_node =
            size_of::<(StreamId, Arc<StreamNode>)>() * 4 / 3 + size_of::<usize>() + size_of::<StreamNode>();
        let groups = self.inner.groups.iter();
        size_of::<StreamInner>()
            + self.idempotency().map_or(0, IdmpState::memory_bytes)
            + nodes.len() * per_node
            + nodes.estimate(of_node)
            + groups
                .map(|(name, group)| name.len() + size_of::<ConsumerGroup>() + group.memory_bytes())
                .sum::<usize>()
    }

    #[cfg(test)]
    pub(crate) fn stored(&self) -> Vec<super::listpack::Element<'_>> {
        self.inner.nodes.values().flat_map(|node| node.stored()).collect()
    }
}

/// The result of [`StreamValue::compress`].
#[derive(Default)]
pub(crate) struct CompressionProgress {
    /// Where to continue, unless the last interior node was reached.
    pub next: Option<StreamId>,
    pub freed_bytes: usize,
    /// Whether a node stayed plain because it is shared.
    pub has_skipped: bool,
}

// ---- Groups ----------------------------------------------------------------------------------------------

impl StreamValue {
    pub fn group_count(&self) -> usize {
        self.inner.groups.len()
    }

    /// Returns the groups, sorted by name.
    pub fn groups(&self) -> impl Iterator<Item = (&[u8], &ConsumerGroup)> {
        self.inner.groups.iter().map(|(name, group)| (name, &**group))
    }

    /// Returns the groups, sorted by name.
    pub fn groups_mut(&mut self) -> impl Iterator<Item = &mut ConsumerGroup> {
        self.inner.groups.values_mut().map(Box::as_mut)
    }

    pub fn group(&self, name: &[u8]) -> Option<&ConsumerGroup> {
        self.inner.groups.get(name).map(Box::as_ref)
    }

    pub fn group_mut(&mut self, name: &[u8]) -> Option<&mut ConsumerGroup> {
        self.inner.groups.get_mut(name).map(Box::as_mut)
    }

    /// Adds a group. Returns `false` if the name is already taken.
    pub fn create_group(&mut self, name: &[u8], last_id: StreamId, entries_read: Option<i64>) -> bool {
        self.insert_group(name, ConsumerGroup::new(last_id, entries_read))
    }

    /// Adds a loaded group. Returns `false` if the name is already taken.
    pub fn insert_group(&mut self, name: &[u8], group: ConsumerGroup) -> bool {
        self.inner.groups.insert(name, Box::new(group))
    }

    /// Removes a group. Returns `false` if it does not exist.
    pub fn destroy_group(&mut self, name: &[u8]) -> bool {
        self.inner.groups.remove(name).is_some()
    }
}

// ---- Idempotency -----------------------------------------------------------------------------------------

impl StreamValue {
    /// Applies the currently configured IDMP limits to a new stream.
    pub fn inherit_idmp_limits(&mut self, limits: &EncodingLimits) {
        let duration_seconds = limits.stream_idmp_duration_seconds;
        let max_size = limits.stream_idmp_max_size;
        let limits =
            Some(IdmpLimits { duration_seconds, max_size }).filter(|&limits| limits != IdmpLimits::DEFAULT);
        self.inner.idempotency = limits.map(|limits| Box::new(IdmpState::new(limits)));
    }

    pub fn idmp_limits(&self) -> IdmpLimits {
        self.inner.idempotency.as_ref().map_or(IdmpLimits::DEFAULT, |idempotency| idempotency.limits())
    }

    /// Returns the deduplication state, or `None` if neither IDMP nor XCFGSET has been used on this stream.
    pub fn idempotency(&self) -> Option<&IdmpState> {
        self.inner.idempotency.as_deref().filter(|idempotency| idempotency.is_used)
    }

    /// Returns the IDMP state, creating it if necessary. This makes the stream [extended](StreamValue::is_extended).
    pub fn idempotency_mut(&mut self) -> &mut IdmpState {
        let new = || Box::new(IdmpState::new(IdmpLimits::DEFAULT));
        let idempotency = self.inner.idempotency.get_or_insert_with(new);
        idempotency.is_used = true;
        idempotency
    }

    /// Returns whether the stream is *extended*: it has IDMP state or entries released by XNACK. Redis 7 and Valkey
    /// support neither.
    pub fn is_extended(&self) -> bool {
        self.idempotency().is_some() || self.inner.groups.values().any(|group| group.released_len() > 0)
    }
}

// ---- Storing and loading ---------------------------------------------------------------------------------

impl StreamValue {
    pub fn node_count(&self) -> usize {
        self.inner.nodes.len()
    }

    /// Returns the number of nodes that Redis' radix tree would have, for XINFO STREAM.
    pub fn radix_node_count(&self) -> u64 {
        self.inner.radix_nodes.max(1)
    }

    /// Returns the nodes in ID order, encoded for an RDB file. Skips nodes whose entries are all marked as deleted,
    /// because Redis 8 refuses to load them.
    pub fn nodes(&self) -> impl Iterator<Item = (StreamId, Listpack)> {
        self.inner
            .nodes
            .range(..)
            .filter(|(_, node)| node.live() > 0)
            .map(|(&id, node)| (id, node.to_listpack()))
    }

    /// Returns whether any node to be saved has an element whose listpack encoding differs between Redis versions. See
    /// [`crate::listpack::is_ambiguous`].
    pub fn has_ambiguous_element(&self) -> bool {
        self.inner.nodes.values().any(|node| node.live() > 0 && node.has_ambiguous_element())
    }

    /// Returns the number of nodes that [`StreamValue::nodes`] returns.
    pub fn stored_node_count(&self) -> usize {
        self.inner.nodes.values().filter(|node| node.live() > 0).count()
    }

    /// Creates a stream from untrusted nodes. `metadata` is `None` for the oldest format (RDB type 15), which
    /// contains only the last ID. The length is computed from the nodes.
    ///
    /// Fails if a node's entry count is wrong, or if an ID is out of order or greater than `last_id`.
    pub fn from_nodes(
        nodes: impl IntoIterator<Item = (StreamId, StreamNode)>,
        last_id: StreamId,
        metadata: Option<StreamMetadata>,
    ) -> Result<Self, CorruptEncoding> {
        let mut stream = StreamValue::new();
        let mut newest = None;
        for (master, node) in nodes {
            let mut live = 0;
            for entry in node.read(master).entries().filter(|entry| !entry.is_deleted()) {
                if newest >= Some(entry.id) || entry.id > last_id {
                    return Err(CorruptEncoding { offset: 0 });
                }
                newest = Some(entry.id);
                live += 1;
            }
            if live != node.live() {
                return Err(CorruptEncoding { offset: 0 });
            }
            stream.inner.metadata.len += live;
            let is_last = stream.inner.nodes.range(master..).next().is_none();
            if !is_last {
                return Err(CorruptEncoding { offset: 0 });
            }
            stream.inner.insert_node(master, node);
        }
        let len = stream.inner.metadata.len;
        match metadata {
            Some(metadata) => stream.inner.metadata = StreamMetadata { len, last_id, ..metadata },
            None => {
                stream.inner.metadata =
                    StreamMetadata { len, last_id, entries_added: len, ..StreamMetadata::default() };
                stream.find_first();
            }
        }
        Ok(stream)
    }
}

#[cfg(test)]
mod tests;
