//! Checks that each master has enough memory for the restored data.

use super::calibration::{self, KeyMemory, LONG_PROBE_BYTES_MAX};
use super::changes::RestoreChanges;
use super::checkpoint::RestoreCheckpoint;
use super::compression::{CompressedSizesByMaster, DictionaryCandidates, DictionarySource};
use super::large::BUFFERED_BYTES_MAX;
use super::target::{RestoreTarget, TargetMaster};
use super::{ExistingKeysPolicy, RestoreJob, compression, index_size};
use crate::args::RestoreArgs;
use client::InfoReply;
use common::approval::PlanApproval;
use common::parallel::in_parallel;
use common::progress::counted;
use common::{Error, print_error, print_line, table};
use protocol::Slot;
use protocol::slot_set::SlotSet;
use records::CHECKPOINT_KEY;
use records::RATIO_MAX;
use std::collections::BTreeMap;

/// The memory that a master needs for pending commands, replication and AOF buffers.
const BUFFER_BYTES: u64 = 4 << 20;
/// The memory that a master needs for this tool's connection.
const QUERY_BYTES: u64 = 256 << 10;
/// The space of a key and of an expiry time in a server's tables, which neither MEMORY USAGE nor the base size includes.
const TABLE_BYTES_PER_KEY: u64 = 16;
const TABLE_BYTES_PER_EXPIRY: u64 = 12;
/// The restored keys may exceed `maxmemory` by up to `maxmemory / EXCESS_DIVISOR`.
const EXCESS_DIVISOR: u64 = 32;
const LIMITS: [&str; 3] = ["maxmemory", "container_memory_limit", "total_system_memory"];

/// How far the masters may exceed `maxmemory` during a restore.
#[derive(Default)]
pub(super) struct MemoryAllowance {
    /// The extra memory needed to receive the largest value.
    value_bytes: u64,
    /// The slots of masters that keep none of their existing keys. Exceeding `maxmemory` there cannot evict existing
    /// data.
    emptied: SlotSet,
    is_unchecked: bool,
    /// Whether some keys were not measured, so that the check must be repeated once the plan is approved.
    pub is_rough: bool,
    /// Streams larger than this are sent in parts.
    pub stream_bytes_max: u64,
    /// The measured compressed sizes. Empty if the keys fit without compression.
    pub measurements: CompressedSizesByMaster,
    /// What the check has to tell the user, and whether it is a warning.
    notes: Vec<(String, bool)>,
}

impl MemoryAllowance {
    pub(super) fn spare_bytes(&self, master: &TargetMaster) -> u64 {
        let limit = master.info.number("maxmemory").filter(|_| self.is_unchecked || self.empties(master));
        self.value_bytes.saturating_add(limit.map_or(0, overshoot_bytes))
    }

    pub(super) fn empties(&self, master: &TargetMaster) -> bool {
        master.slots.without(&self.emptied).is_empty()
    }
}

/// Returns the number of bytes by which `limit` may be exceeded while loading. Without this allowance, a backup of a
/// full server would leave no room for the buffers needed to load it.
fn overshoot_bytes(limit: u64) -> u64 {
    limit / 4 + BUFFER_BYTES
}

/// Fails with [`Error::Usage`] if the keys do not fit. Writes nothing to the target without `approval`.
pub(super) fn check(
    target: &mut RestoreTarget,
    job: &RestoreJob,
    changes: &RestoreChanges,
    args: &RestoreArgs,
    approval: Option<&PlanApproval>,
) -> Result<MemoryAllowance, Error> {
    let is_unchecked = args.no_memory_check;
    let indexes =
        if is_unchecked { Default::default() } else { index_size::measure(target, job, &changes.indexes)? };
    let sizes = MemorySizes {
        indexes,
        keys: measure_keys(target, job, args, approval)?,
        is_final: approval.is_some(),
    };
    let mut room = find_room(target, job, changes, &sizes, CompressedSizesByMaster::default(), is_unchecked);
    for candidates in [DictionaryCandidates::Saved, DictionaryCandidates::SavedAndTrained] {
        if matches!(room, Err(Error::Usage(_)))
            && let Some(measurements) = measure_compressed(target, job, changes, candidates)?
        {
            // Reconnect for fresh INFO, because measuring can take a long time.
            target.reconnect()?;
            room = find_room(target, job, changes, &sizes, measurements, is_unchecked);
        }
    }
    for (note, is_warning) in room.iter().flat_map(|room| &room.notes) {
        if *is_warning { print_error!("Warning: {note}") } else { print_line!("{note}") }
    }
    room
}

/// What each shard needs, keyed by its first slot.
struct MemorySizes {
    /// The search indexes, in bytes.
    indexes: BTreeMap<u16, u64>,
    /// Omits the shards that have ample room.
    keys: BTreeMap<u16, KeyMemory>,
    /// Whether every way to measure the keys has been tried.
    is_final: bool,
}

fn base_bytes(master: &TargetMaster, job: &RestoreJob) -> u64 {
    master.slots.iter().map(|slot| job.contents.slots[slot.index()].base_bytes).fold(0, u64::saturating_add)
}

fn free_bytes(master: &TargetMaster) -> u64 {
    lowest_limit(&master.info, &LIMITS)
        .map_or(u64::MAX, |(_, limit)| limit.saturating_sub(master.info.counted_bytes()))
}

/// Measures the keys on each master that they might not fit.
fn measure_keys(
    target: &mut RestoreTarget,
    job: &RestoreJob,
    args: &RestoreArgs,
    approval: Option<&PlanApproval>,
) -> Result<BTreeMap<u16, KeyMemory>, Error> {
    let is_tight =
        |master: &TargetMaster| base_bytes(master, job).saturating_mul(RATIO_MAX) > free_bytes(master);
    if args.no_memory_check || !target.masters.iter().any(is_tight) {
        return Ok(BTreeMap::new());
    }
    target.allow(MemoryAllowance { value_bytes: 3 * LONG_PROBE_BYTES_MAX, ..MemoryAllowance::default() })?;
    let sizes = target.retry(|target| {
        in_parallel(target.masters.iter_mut().filter(|master| is_tight(master)), |master| {
            // The samples' payloads count toward `maxmemory`. Their values exist only while no key can be evicted.
            // A dry run claims nothing.
            let claimed = master.claimable_bytes.filter(|_| !args.consent.dry_run).unwrap_or(0);
            let for_arguments = match master.info.text("maxmemory_policy") {
                "noeviction" => u64::MAX,
                _ => free_bytes(master).saturating_add(claimed).saturating_sub(QUERY_BYTES),
            };
            let for_values = usable_bytes(&master.info).saturating_sub(master.info.counted_bytes());
            let limit_bytes = (for_arguments / 3).min(for_values / RATIO_MAX);
            let first_slot = master.slots.numbers().next().unwrap_or(0);
            Ok((first_slot, calibration::measure(master, job, limit_bytes, approval)?))
        })
    })?;
    target.allow(MemoryAllowance::default())?;
    Ok(BTreeMap::from_iter(sizes))
}

fn measure_compressed(
    target: &mut RestoreTarget,
    job: &RestoreJob,
    changes: &RestoreChanges,
    candidates: DictionaryCandidates,
) -> Result<Option<CompressedSizesByMaster>, Error> {
    let has_checkpoint = RestoreCheckpoint::in_key(target)?.is_some();
    let deletes_keys = deletes_keys(target, job, changes);
    compression::measure(target, job, candidates, |master| {
        if !deletes_keys {
            // An attempt deletes nothing, so assume that a master's own dictionary would be as good as ours.
            return Ok(DictionarySource::Tool);
        }
        let keeps_keys = keeps_keys(master, job, changes, has_checkpoint);
        DictionarySource::ask(master, keeps_keys)
    })
}

/// Whether the restore deletes keys on any master before it loads the new ones.
fn deletes_keys(target: &RestoreTarget, job: &RestoreJob, changes: &RestoreChanges) -> bool {
    let loses_keys = |master: &TargetMaster| {
        (job.empties(master) && master.info.keys() > 0) || changes.census.of(master.slots.numbers()).keys > 0
    };
    job.mode == ExistingKeysPolicy::Replace && target.masters.iter().any(loses_keys)
}

/// Whether any of the master's existing keys remain after the restore. The checkpoint key does not count.
fn keeps_keys(
    master: &TargetMaster,
    job: &RestoreJob,
    changes: &RestoreChanges,
    has_checkpoint: bool,
) -> bool {
    let checkpoints = u64::from(has_checkpoint && master.slots.contains(Slot::of(CHECKPOINT_KEY)));
    !job.empties(master) && master.info.keys() > changes.census.of(master.slots.numbers()).keys + checkpoints
}

/// Computes the memory allowance, or fails with [`Error::Usage`] if a master has too little memory.
fn find_room(
    target: &mut RestoreTarget,
    job: &RestoreJob,
    changes: &RestoreChanges,
    MemorySizes { indexes, keys, is_final }: &MemorySizes,
    measurements: CompressedSizesByMaster,
    is_unchecked: bool,
) -> Result<MemoryAllowance, Error> {
    let has_checkpoint = RestoreCheckpoint::in_key(target)?.is_some();
    let mut room = MemoryAllowance {
        is_unchecked,
        measurements,
        stream_bytes_max: BUFFERED_BYTES_MAX,
        ..MemoryAllowance::default()
    };
    let deletes_keys = deletes_keys(target, job, changes);
    for master in &mut target.masters {
        let (name, limit) = lowest_limit(&master.info, &LIMITS).unwrap_or(("", u64::MAX));
        let lost_keys = changes.census.of(master.slots.numbers()).keys;
        let keeps_keys = keeps_keys(master, job, changes, has_checkpoint);
        let slots = Vec::from_iter(master.slots.iter().map(|slot| &job.contents.slots[slot.index()]));
        let measured = room.measurements.of(master).cloned().unwrap_or_default();
        let memory = master.slots.numbers().next().and_then(|slot| keys.get(&slot));
        let likely = memory.map_or_else(|| base_bytes(master, job), |memory| memory.likely_bytes);
        let estimated = slots
            .iter()
            .map(|slot| slot.keys * TABLE_BYTES_PER_KEY + slot.expiring_keys * TABLE_BYTES_PER_EXPIRY)
            .chain(master.slots.numbers().filter_map(|slot| indexes.get(&slot).copied()).map(allocated))
            .fold(likely, u64::saturating_add)
            .saturating_sub(measured.plain_bytes);
        let added = estimated.saturating_add(measured.compressed_bytes);
        let used = master.info.counted_bytes();
        let all = used.saturating_sub(master.info.number("used_memory_startup").unwrap_or(0));
        let (freed, margin) = match job.mode {
            _ if job.empties(master) || !keeps_keys && lost_keys > 0 => (all, BUFFER_BYTES),
            // Use a smaller safety margin for a merge: it deletes no keys up front, so running out of memory is less
            // harmful.
            ExistingKeysPolicy::Merge => (freed_bytes(master, changes), BUFFER_BYTES / 4),
            _ => (freed_bytes(master, changes).min(all), BUFFER_BYTES),
        };
        let free = limit.saturating_add(freed).saturating_sub(used);
        let claimable = master.claimable_bytes.unwrap_or(0);
        // Leave room for the largest value that is sent whole, because it briefly coexists with the value that it
        // overwrites.
        let whole = slots.iter().map(|slot| slot.whole_bytes).max().unwrap_or(0);
        let arriving = if keeps_keys { whole.saturating_sub(claimable) } else { 0 };
        let needed = added.saturating_add(added.min(margin)).saturating_add(arriving);
        // Allow some tolerance: the estimate can be an eighth too high, and the keys of a full cache can slightly
        // exceed the limit.
        let tolerance = estimated / 8 + measured.compressed_bytes / EXCESS_DIVISOR;
        let may_overshoot = !keeps_keys && added - tolerance <= free;
        let spare = if may_overshoot { overshoot_bytes(limit).min(claimable) } else { 0 };
        // A rough estimate can be several times too high, so then only its lower bound counts.
        let doubt = memory.and_then(|memory| Some((memory.doubt.as_ref()?, memory)));
        let fits = needed <= free.saturating_add(spare);
        let may_fit = doubt
            .is_some_and(|(_, memory)| added.saturating_sub(likely - memory.least_bytes) / 8 * 7 <= free);
        if !fits && !may_fit && !is_unchecked {
            return Err(Error::Usage(format!(
                "{} needs about {} while it loads its keys{}, but has {} free ({name}). Raise the limit until the \
                 restore finishes, add shards, or pass --no-memory-check",
                master.address(),
                table::bytes(needed),
                if indexes.is_empty() { "" } else { " and indexes them" },
                table::bytes(free),
            )));
        }
        let [node, added_text, free_text] =
            [master.address().to_string(), table::bytes(added), table::bytes(free)];
        if let Some((reason, memory)) = doubt {
            let note = format!(
                "{node} has {free_text} free, and its keys need roughly {added_text}. They could not be measured there, \
                 because {reason}."
            );
            let is_risky = deletes_keys && needed.saturating_add(memory.most_bytes - likely) > free;
            if is_risky && *is_final {
                return Err(Error::Usage(format!(
                    "{note} They may not fit, so --replace has deleted nothing. Remove that obstacle, raise the limit, \
                     or pass --no-memory-check"
                )));
            }
            room.is_rough = true;
            let risk = if is_risky {
                " If that is still so after approval, --replace will refuse to delete keys."
            } else {
                ""
            };
            room.notes.push((note + risk, *is_final && !fits));
        } else if memory.is_some() {
            room.notes
                .push((format!("{node} has {free_text} free, and its keys need about {added_text}."), false));
        }
        let stream = slots.iter().map(|slot| slot.stream_bytes.min(BUFFERED_BYTES_MAX)).max().unwrap_or(0);
        if stream > 0 {
            let fitting = free
                .saturating_sub(needed)
                .max(claimable)
                .min(master.command_limit()?.map_or(u64::MAX, |(limit, _)| limit));
            room.stream_bytes_max = room.stream_bytes_max.min(fitting / 2);
        }
        room.value_bytes = room.value_bytes.max(whole.max(stream).saturating_add(QUERY_BYTES));
        room.emptied.extend(master.slots.iter().filter(|_| !keeps_keys));
    }
    Ok(room)
}

/// Fails if the restored keys exceed `maxmemory` by more than a small tolerance.
pub(super) fn check_result(target: &RestoreTarget) -> Result<(), Error> {
    for master in target.masters.iter().filter(|master| master.is_claimed && target.room.empties(master)) {
        let limit = master.info.number("maxmemory").unwrap_or(0);
        let excess = master.info.counted_bytes().saturating_sub(limit);
        if limit > 0 && excess > limit / EXCESS_DIVISOR + BUFFER_BYTES / 2 {
            let node = master.address();
            let excess = table::bytes(excess);
            return Err(Error::Unhealthy(format!(
                "{node} needs {excess} more than its maxmemory, so it evicts keys or rejects writes"
            )));
        }
    }
    Ok(())
}

/// Returns the eviction count of each master that lacks RESTORE-STATE, keyed by run ID. That Balas command lets a
/// restore exceed `maxmemory` temporarily. Masters without it may evict keys during the restore if the memory estimate
/// was too low.
pub(super) fn evictions(target: &RestoreTarget) -> BTreeMap<String, u64> {
    let masters = target.masters.iter().filter(|master| master.is_claimed && !master.has_state());
    masters
        .filter_map(|TargetMaster { info, .. }| Some((info.run_id().into(), info.number("evicted_keys")?)))
        .collect()
}

pub(super) fn warn_of_evictions(target: &RestoreTarget, before: &BTreeMap<String, u64>) {
    let keys = evictions(target).iter().filter_map(|(id, now)| now.checked_sub(*before.get(id)?)).sum();
    if keys > 0 {
        print_error!("Warning: the target evicted {} during the restore.", counted(keys, "key", "keys"));
    }
}

/// Returns the container's memory limit or the machine's memory size, whichever is lower.
pub fn usable_bytes(info: &InfoReply) -> u64 {
    lowest_limit(info, &LIMITS[1..]).map_or(u64::MAX, |(_, limit)| limit)
}

/// Returns the memory freed by deleting or overwriting keys, including their share of the search indexes and expiration
/// times.
fn freed_bytes(master: &TargetMaster, changes: &RestoreChanges) -> u64 {
    let (lost, number) =
        (changes.census.of(master.slots.numbers()), |name| master.info.number(name).unwrap_or(0));
    let share =
        |bytes: u64, part: u64, all: u64| (bytes as f64 * (part as f64 / all.max(1) as f64).min(1.0)) as u64;
    let documents = master.info.number("search_documents").unwrap_or(master.info.keys());
    let indexes = share(allocated(number("search_used_memory_indexes")), lost.documents, documents);
    let expiring = master
        .info
        .numbered("db")
        .filter_map(|(_, line)| client::attribute(line, ',', "expires")?.parse::<u64>().ok());
    let expiries = share(expiring.sum::<u64>() * TABLE_BYTES_PER_EXPIRY, lost.keys, master.info.keys());
    lost.bytes.saturating_add(indexes).saturating_add(expiries + lost.keys * TABLE_BYTES_PER_KEY)
}

/// Estimates the real memory usage of an index, which is about an eighth more than it reports.
fn allocated(index_bytes: u64) -> u64 {
    index_bytes.saturating_add(index_bytes / 8)
}

fn lowest_limit(info: &InfoReply, names: &[&'static str]) -> Option<(&'static str, u64)> {
    let limits = names.iter().filter_map(|&name| Some((name, info.number(name)?)));
    limits.filter(|(_, limit)| *limit > 0).min_by_key(|(_, limit)| *limit)
}
