//! Checks that each master has room for the result of a restore.

use super::changes::Changes;
use super::checkpoint::Checkpoint;
use super::headroom::{Headroom, Limit};
use super::index_size;
use super::target::{Master, Target};
use super::{Job, Mode};
use crate::contents::SlotUse;
use client::Info;
use persistence::Dialect;
use persistence::rdb::Recipient;
use protocol::Slot;
use records::CHECKPOINT_KEY;
use survey::{Error, table};

/// What a master needs for the commands that wait, and for its replicas and its AOF.
pub const BUFFER_BYTES: u64 = 4 << 20;
/// MEMORY USAGE omits a key's share of its table.
const TABLE_BYTES_PER_KEY: u64 = 18;
const LIMITS: [&str; 3] = ["maxmemory", "container_memory_limit", "total_system_memory"];

/// Returns the masters whose `maxmemory` is raised. `earlier` are the limits in the checkpoint.
pub fn check(
    target: &mut Target,
    job: &Job,
    changes: &Changes,
    earlier: &[Limit],
) -> Result<Vec<Headroom>, Error> {
    let indexes = index_size::measure(target, job, &changes.indexes)?;
    let has_checkpoint = Checkpoint::read(target)?.is_some();
    let mut headrooms = Vec::new();
    for master in &mut target.masters {
        let Some((name, limit)) = lowest_limit(&master.info, &LIMITS) else { continue };
        let left = Headroom::left_on(master.address(), &master.info, earlier);
        let limit = left.as_ref().map_or(limit, Headroom::normal_bytes);
        let checkpoints = u64::from(has_checkpoint && master.slots.contains(Slot::of(CHECKPOINT_KEY)));
        let lost_keys = changes.census.of(master.slots.numbers()).keys;
        let keeps_keys = !job.empties(master) && master.info.keys() > lost_keys + checkpoints;
        // The freed memory of single keys is known only without the rounding.
        let is_rounded = !keeps_keys && master.recipient == Recipient::Balas;
        let slots = master.slots.numbers().map(|slot| &job.contents.slots[usize::from(slot)]);
        let added = slots
            .map(|slot| needed_bytes(slot, master, is_rounded))
            .chain(master.slots.numbers().filter_map(|slot| indexes.get(&slot).copied()).map(allocated))
            .fold(0, u64::saturating_add);
        let used = used_bytes(&master.info);
        let all = used.saturating_sub(master.info.number("used_memory_startup").unwrap_or(0));
        let (freed, margin) = match job.mode {
            _ if job.empties(master) || !keeps_keys && lost_keys > 0 => (all, BUFFER_BYTES),
            // A merge that runs out of memory has deleted no key, so its estimate need not err on the safe side.
            Mode::Merge => (freed_bytes(master, changes), BUFFER_BYTES / 4),
            _ => (freed_bytes(master, changes).min(all), BUFFER_BYTES),
        };
        let needed = added.saturating_add(added.min(margin));
        let free = limit.saturating_add(freed).saturating_sub(used);
        // The estimate can be too low by a third, or too high by an eighth. Keys that stay must not risk an eviction.
        let may_be_full = !keeps_keys && needed > free / 3 * 2 && added - added / 8 <= free;
        if may_be_full
            && let Some(mut headroom) = Headroom::of(master, earlier)
            && needed.saturating_sub(free) <= headroom.raised_bytes - headroom.normal_bytes()
        {
            headroom.is_required = needed > free;
            headrooms.push(headroom);
        } else if needed <= free {
            headrooms.extend(left);
        } else {
            return Err(Error::Usage(format!(
                "{} needs about {} while it gets its keys{}, and has {} free ({name}). Raise the limit until the restore has ended, \
                 add shards, or give --no-memory-check",
                master.address(),
                table::bytes(needed),
                if indexes.is_empty() { "" } else { " and indexes them" },
                table::bytes(free),
            )));
        }
    }
    Ok(headrooms)
}

/// Returns the memory that counts towards `maxmemory`.
pub fn used_bytes(info: &Info) -> u64 {
    let number = |name| info.number(name).unwrap_or(0);
    number("used_memory").saturating_sub(number("mem_not_counted_for_evict"))
}

/// Returns the memory of the container or machine.
pub fn usable_bytes(info: &Info) -> u64 {
    lowest_limit(info, &LIMITS[1..]).map_or(u64::MAX, |(_, limit)| limit)
}

/// Returns the memory of the keys that are deleted or overwritten, with their share of the indexes and expiry times.
fn freed_bytes(master: &Master, changes: &Changes) -> u64 {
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
    let (_, per_expiry, _) = overheads(master);
    let expiries = share(expiring.sum::<u64>() * per_expiry, lost.keys, master.info.keys());
    lost.bytes.saturating_add(indexes).saturating_add(expiries + lost.keys * TABLE_BYTES_PER_KEY)
}

/// An index takes about an eighth more memory than it counts itself.
fn allocated(index_bytes: u64) -> u64 {
    index_bytes.saturating_add(index_bytes / 8)
}

/// Returns what a key, its expiry and an element of a large collection need beyond the bytes of an entry of Balas.
fn overheads(master: &Master) -> (u64, u64, u64) {
    match master.recipient {
        Recipient::Balas => (18, 12, 0),
        Recipient::Stock(Dialect::Redis70 | Dialect::Redis72 | Dialect::Redis74) => (64, 40, 48),
        Recipient::Stock(Dialect::Redis88 | Dialect::Redis812) => (44, 32, 32),
        Recipient::Stock(_) => (24, 24, 16),
    }
}

fn needed_bytes(slot: &SlotUse, master: &Master, is_rounded: bool) -> u64 {
    let (per_key, per_expiry, per_element) = overheads(master);
    let overhead =
        slot.keys * per_key + slot.expiring_keys * per_expiry + slot.memory.unpacked_elements * per_element;
    slot.memory.bytes.saturating_add(overhead + if is_rounded { slot.rounding_bytes } else { 0 })
}

fn lowest_limit(info: &Info, names: &[&'static str]) -> Option<(&'static str, u64)> {
    let limits = names.iter().filter_map(|&name| Some((name, info.number(name)?)));
    limits.filter(|(_, limit)| *limit > 0).min_by_key(|(_, limit)| *limit)
}
