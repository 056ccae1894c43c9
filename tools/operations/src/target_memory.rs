//! Estimates how much the target of a slot migration must evict, and splits large migrations into rounds.
//!
//! A target cannot evict keys that it is still importing atomically. One large migration would therefore displace even
//! its hottest keys, or not fit at all. After each round, the imported keys become evictable like any others.

use crate::cluster::{ConnectedCluster, ConnectedNode};
use crate::load;
use crate::slot_mover::SlotMove;
use client::{Address, attribute};
use common::{Error, InterruptCounter, table};
use std::collections::BTreeMap;
use survey::compression::{self, CompressionMode, CompressionTotals};

/// A round displaces at most `1 / ROUND_DIVISOR` of a target's evictable memory, unless that would take more than
/// [`ROUNDS_MAX`] rounds.
const ROUND_DIVISOR: u64 = 4;
const ROUNDS_MAX: u64 = 16;
const LIST_DEPTH: &str = "list-compress-depth";

/// A source member's index, a target member's index, and the slots that move between them.
pub type PlannedSlotMove<'s> = (usize, usize, &'s [u16]);

/// A target that may have less free memory than its new keys need.
pub struct MemoryShortage {
    memory: NodeMemory,
    /// The memory usage of each incoming slot, in bytes.
    slots: BTreeMap<u16, u64>,
    /// The incoming bytes that the target's policy cannot evict.
    lasting_bytes: u64,
}

/// A node's memory state, derived from INFO.
struct NodeMemory {
    policy: String,
    /// The bytes left below the memory limit, or `u64::MAX` if there is no limit.
    free_bytes: u64,
    dataset_bytes: u64,
    /// The fraction of `dataset_bytes` in keys that have an expiration time.
    volatile_share: f64,
    compression: CompressionMode,
    /// Whether `list-compress-depth` is known to be 0.
    has_plain_lists: bool,
    savings: CompressionTotals,
}

impl NodeMemory {
    /// Reads a node's memory state. For a migration source, `evicted_by` is the target's eviction policy, which will
    /// apply to the keys after they move. If it is `None`, the node's own policy is used.
    fn of(member: &mut ConnectedNode, evicted_by: Option<&str>) -> Result<NodeMemory, Error> {
        let info = member.client.info()?;
        let number = |name| info.number(name).unwrap_or(0);
        let used = info.counted_bytes();
        let planned = |name: &str| member.planned.get(name).map(String::as_str);
        let maxmemory =
            planned("maxmemory").and_then(|bytes| bytes.parse().ok()).unwrap_or(number("maxmemory"));
        let limits = [maxmemory, number("container_maxmemory")].into_iter().filter(|limit| *limit > 0);
        let volatile =
            info.numbered("db").filter_map(|(_, line)| attribute(line, ',', "expires")?.parse::<f64>().ok());
        let (volatile_keys, dataset_bytes) = (volatile.sum::<f64>(), number("used_memory_dataset"));
        let policy = client::printable(planned("maxmemory-policy").unwrap_or(info.text("maxmemory_policy")));
        let compression = planned("value-compression").and_then(CompressionMode::named);
        let compression = compression.or(compression::mode_of(&info)).unwrap_or_default();
        let list_depth = match planned(LIST_DEPTH) {
            Some(depth) => Some(depth.to_owned()),
            None => {
                let reply = member.client.ask(&["CONFIG", "GET", LIST_DEPTH])?.ok();
                reply.and_then(|reply| Some(client::field(&reply, LIST_DEPTH)?.text()))
            }
        };
        let is_mixed = (1.0..info.keys() as f64).contains(&volatile_keys);
        let volatile_share = match is_mixed && evicted_by.unwrap_or(&policy).starts_with("volatile") {
            true => load::volatile_bytes(member, &info)? as f64 / dataset_bytes.max(1) as f64,
            false => volatile_keys.min(1.0),
        };
        Ok(NodeMemory {
            policy,
            free_bytes: limits.min().map_or(u64::MAX, |limit| limit.saturating_sub(used)),
            dataset_bytes,
            volatile_share,
            compression,
            has_plain_lists: list_depth.as_deref() == Some("0"),
            savings: compression::savings_of(&info),
        })
    }

    /// Returns the factor by which this node's keys grow on `target`, if that compresses less.
    fn growth_on(&self, target: &NodeMemory) -> f64 {
        let list_bytes = if target.has_plain_lists { self.savings.saved_list_bytes } else { 0 };
        let lost_bytes = self.savings.lost_bytes(target.compression).saturating_add(list_bytes);
        1.0 + lost_bytes as f64 / self.dataset_bytes.max(1) as f64
    }

    /// Given `bytes` worth of this node's keys, estimates how many of those bytes `policy` could evict.
    fn evictable(&self, bytes: u64, policy: &str) -> u64 {
        match policy.split('-').next() {
            Some("allkeys") => bytes,
            Some("volatile") => bytes.min((bytes as f64 * self.volatile_share) as u64),
            _ => 0,
        }
    }
}

impl MemoryShortage {
    fn missing_bytes(&self) -> u64 {
        sum(self.slots.values()).saturating_sub(self.memory.free_bytes)
    }

    /// Returns how many bytes can safely be imported without eviction. Leaves a margin, because sizes are estimates and
    /// imported keys also fill the replication backlog.
    fn sure_bytes(&self) -> u64 {
        self.memory.free_bytes / 2
    }

    /// Returns the memory left for evictable keys after the moves, or `None` if the non-evictable keys do not fit.
    fn cache_bytes(&self) -> Option<u64> {
        let memory = &self.memory;
        let evictable_bytes = memory.evictable(memory.dataset_bytes, &memory.policy);
        evictable_bytes.saturating_add(memory.free_bytes).checked_sub(self.lasting_bytes)
    }

    /// Describes the shortage for the plan, or returns `None` if the keys are expected to fit.
    pub fn describe(&self, target: &Address) -> Option<String> {
        let bytes = table::bytes(self.missing_bytes());
        let policy = &self.memory.policy;
        (self.missing_bytes() > 0).then(|| match self.cache_bytes() {
            Some(_) => format!("{target} will evict about {bytes} of keys to make room ({policy})."),
            None => format!(
                "Warning: {target} is short of about {bytes} of memory and cannot evict that much ({policy})."
            ),
        })
    }

    /// Assigns each slot to a round. If the keys cannot fit even with eviction, all slots share one round, so that the
    /// target rejects them before evicting anything.
    fn rounds(&self) -> impl Iterator<Item = (u16, u64)> {
        let total_bytes = sum(self.slots.values());
        let least_bytes = (total_bytes - self.sure_bytes()).div_ceil(ROUNDS_MAX);
        let rounds_help = self.missing_bytes() > 0 || self.lasting_bytes < total_bytes;
        let round_bytes =
            self.cache_bytes().filter(|_| rounds_help).map(|bytes| least_bytes.max(bytes / ROUND_DIVISOR));
        self.slots.iter().scan(0_u64, move |sum, (&slot, &bytes)| {
            *sum = sum.saturating_add(bytes);
            Some((slot, round_bytes.map_or(0, |bytes| sum.saturating_sub(self.sure_bytes()).div_ceil(bytes))))
        })
    }
}

fn sum<'b>(bytes: impl IntoIterator<Item = &'b u64>) -> u64 {
    bytes.into_iter().copied().fold(0, u64::saturating_add)
}

/// Returns the shortage of each target. Skips targets if the nodes reject the measurement commands.
pub fn shortages(
    cluster: &mut ConnectedCluster,
    flows: &[PlannedSlotMove<'_>],
    interrupt: &InterruptCounter,
) -> Result<BTreeMap<usize, MemoryShortage>, Error> {
    let mut found = BTreeMap::new();
    for target in (0..cluster.members.len()).filter(|member| flows.iter().any(|(_, to, _)| to == member)) {
        match shortage(cluster, target, flows, interrupt) {
            Err(error)
                if error.is_reply() || matches!(error, Error::Refused { .. } | Error::NotReady { .. }) => {}
            result => found.extend(result?.map(|shortage| (target, shortage))),
        }
    }
    Ok(found)
}

fn shortage(
    cluster: &mut ConnectedCluster,
    target: usize,
    flows: &[PlannedSlotMove<'_>],
    interrupt: &InterruptCounter,
) -> Result<Option<MemoryShortage>, Error> {
    let memory = NodeMemory::of(&mut cluster.members[target], None)?;
    if memory.free_bytes == u64::MAX {
        return Ok(None);
    }
    let mut shortage = MemoryShortage { memory, slots: BTreeMap::new(), lasting_bytes: 0 };
    for &(source, _, slots) in flows.iter().filter(|(_, to, _)| *to == target) {
        let source = &mut cluster.members[source];
        let mut bytes = load::memory_of_slots(source, slots, interrupt, |_| {})?;
        let policy = &shortage.memory.policy;
        let of_source = NodeMemory::of(source, Some(policy))?;
        let growth = of_source.growth_on(&shortage.memory);
        bytes.iter_mut().for_each(|bytes| *bytes = (*bytes as f64 * growth) as u64);
        let lasting_bytes = sum(&bytes) - of_source.evictable(sum(&bytes), policy);
        shortage.lasting_bytes = shortage.lasting_bytes.saturating_add(lasting_bytes);
        shortage.slots.extend(slots.iter().copied().zip(bytes));
    }
    Ok(Some(shortage).filter(|shortage| sum(shortage.slots.values()) > shortage.sure_bytes()))
}

/// Divides moves into rounds, each of which must end before the next one begins.
pub fn in_rounds(
    cluster: &mut ConnectedCluster,
    moves: &[SlotMove],
    interrupt: &InterruptCounter,
) -> Result<Vec<Vec<SlotMove>>, Error> {
    let flows = Vec::from_iter(moves.iter().map(|step| (step.source, step.target, &step.slots[..])));
    let round_of =
        BTreeMap::from_iter(shortages(cluster, &flows, interrupt)?.values().flat_map(MemoryShortage::rounds));
    let round = |slot: &u16| round_of.get(slot).copied().unwrap_or(0);
    let mut rounds: BTreeMap<u64, Vec<SlotMove>> = BTreeMap::new();
    for step in moves {
        let mut keys = step.keys.iter().copied();
        for slots in step.slots.chunk_by(|one, next| round(one) == round(next)) {
            let part =
                SlotMove { slots: slots.to_vec(), keys: keys.by_ref().take(slots.len()).collect(), ..*step };
            rounds.entry(round(&slots[0])).or_default().push(part);
        }
    }
    Ok(rounds.into_values().collect())
}
