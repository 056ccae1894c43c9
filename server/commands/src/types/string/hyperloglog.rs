//! The HyperLogLog commands.

use crate::common::prelude::*;
use keyspace::EntryMut;
use keyspace::types::hyperloglog::{self as hll, HllEncoding, HllRegisters};
use std::borrow::Cow;

const NOT_A_HYPERLOGLOG: ReplyError =
    ReplyError::of_state("WRONGTYPE Key is not a valid HyperLogLog string value.");
const CORRUPT: ReplyError = ReplyError::of_state("INVALIDOBJ Corrupted HLL object detected");

/// Returns a HyperLogLog's bytes and encoding. Fails unless the value is a string with a valid HyperLogLog header.
fn bytes(value: ValueRef<'_>) -> Result<(Cow<'_, [u8]>, HllEncoding), ReplyError> {
    let bytes = match value {
        ValueRef::String(string) => string.to_bytes(),
        ValueRef::Int(_) => return Err(NOT_A_HYPERLOGLOG),
        ValueRef::Object(_) => return Err(ReplyError::WRONG_TYPE),
    };
    let encoding = hll::encoding(&bytes).ok_or(NOT_A_HYPERLOGLOG)?;
    Ok((bytes, encoding))
}

/// Checks that the entry holds a HyperLogLog, then calls `edit` on its bytes.
fn change<R>(entry: &mut EntryMut<'_>, edit: impl FnOnce(&mut Vec<u8>) -> R) -> Result<R, ReplyError> {
    bytes(entry.value())?;
    entry.string_mut(edit).ok_or(ReplyError::WRONG_TYPE)
}

fn pfadd(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let key = args.key()?;
    let sparse_max_bytes = cx.settings.limits.hll_sparse_max_bytes;
    let elements = args.rest();
    // Adds the elements, stopping if the HyperLogLog turns out to be corrupt. Returns the number of changes and the
    // index of the element that failed, if any.
    let add_all = |hll: &mut Vec<u8>, mut changes: usize| {
        let corrupt_at = elements.clone().position(|element| {
            hll::add(hll, element, sparse_max_bytes).map(|is_new| changes += usize::from(is_new)).is_err()
        });
        if changes > 0 {
            hll::outdate(hll);
        }
        (changes, corrupt_at)
    };
    let (changes, corrupt_at) = match cx.keys.edit_string(key, |entry| change(entry, |hll| add_all(hll, 0))) {
        Some(added) => added?,
        None => {
            let mut hll = hll::empty();
            // Creating the key counts as a change.
            let added = add_all(&mut hll, 1);
            insert(cx, key, hll);
            added
        }
    };
    cx.keys.changed_by(changes, key, EventClasses::STRING, "pfadd");
    if let Some(added) = corrupt_at {
        // As in Redis, the elements added before the error are kept, so propagate a PFADD of just those elements.
        if changes > 0 {
            let words = [&b"PFADD"[..], key].into_iter().chain(elements.take(added));
            cx.keys.rewrite(&Vec::from_iter(words));
        }
        return Err(CORRUPT);
    }
    cx.reply.integer(i64::from(changes > 0));
    Ok(())
}

/// Stores a new HyperLogLog at `key`.
fn insert(cx: &mut Cx<'_>, key: &[u8], hll: Vec<u8>) {
    let value = if hll.len() > keyspace::entry::INLINE_MAX {
        NewValue::Object(Object::string(hll))
    } else {
        NewValue::Raw(&hll)
    };
    cx.keys.insert(key, value, None);
}

fn pfcount(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    if args.left() > 1 {
        let mut registers = HllRegisters::new();
        merge_all(cx, args, &mut registers)?;
        cx.reply.integer(registers.cardinality() as i64);
        return Ok(());
    }
    let key = args.key()?;
    let Some(found) = cx.keys.get(key) else {
        cx.reply.integer(0);
        return Ok(());
    };
    let (hll, _) = bytes(found.value())?;
    let cardinality = match hll::cached_cardinality(&hll) {
        Some(kept) => kept,
        None => {
            let counted = hll::cardinality(&hll).map_err(|_| CORRUPT)?;
            store_cardinality(cx, key, counted)?;
            counted
        }
    };
    cx.reply.integer(cardinality as i64);
    Ok(())
}

/// Caches the cardinality in the HyperLogLog's header. This counts as a write, so the PFCOUNT is propagated and
/// replicas update their cached value too.
fn store_cardinality(cx: &mut Cx<'_>, key: &[u8], cardinality: u64) -> HandlerResult {
    let store = |hll: &mut Vec<u8>| hll::cache_cardinality(hll, cardinality);
    if cx.keys.edit_string(key, |entry| change(entry, store)).transpose()?.is_some() {
        cx.keys.count_changes(1);
    }
    Ok(())
}

/// Merges the values of all remaining keys into `registers`. Returns whether one of them has the dense
/// encoding.
fn merge_all(cx: &mut Cx<'_>, args: &mut Args<'_>, registers: &mut HllRegisters) -> Result<bool, ReplyError> {
    let mut any_dense = false;
    for key in args.rest() {
        if let Some(found) = cx.keys.get(key) {
            let (hll, encoding) = bytes(found.value())?;
            any_dense |= encoding == HllEncoding::Dense;
            registers.merge(&hll).map_err(|_| CORRUPT)?;
        }
    }
    Ok(any_dense)
}

fn pfmerge(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let sparse_max_bytes = cx.settings.limits.hll_sparse_max_bytes;
    let mut registers = HllRegisters::new();
    // Merge every key, including the destination, which is also a source.
    let any_dense = merge_all(cx, &mut args.clone(), &mut registers)?;
    let write = |hll: &mut Vec<u8>| -> HandlerResult {
        if any_dense {
            registers.make_dense(hll);
        } else {
            registers.write_to(hll, sparse_max_bytes).map_err(|_| CORRUPT)?;
        }
        hll::outdate(hll);
        Ok(())
    };
    let target = args.key()?;
    cx.keys.begin_next_use();
    match cx.keys.edit_string(target, |entry| change(entry, write)) {
        Some(written) => written??,
        None => {
            let mut hll = hll::empty();
            write(&mut hll)?;
            insert(cx, target, hll);
        }
    }
    cx.keys.changed(target, EventClasses::STRING, "pfadd");
    cx.reply.ok();
    Ok(())
}

// ---- For tests -------------------------------------------------------------------------------------------

fn pfdebug(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let (word, key) = (args.bytes()?, args.key()?);
    let Some(mut entry) = cx.keys.get_mut(key) else {
        return Err(ReplyError::of_state("ERR The specified key does not exist"));
    };
    // As in Redis, PFDEBUG converts the string to the encoding `raw`.
    let held = change(&mut entry, |hll| hll.clone())?;
    cx.keys.unchanged();
    let (hll, encoding) = bytes(ValueRef::String(held[..].into()))?;
    match &word.to_ascii_lowercase()[..] {
        b"getreg" => {
            let mut registers = HllRegisters::new();
            registers.merge(&hll).map_err(|_| CORRUPT)?;
            make_dense(cx, key)?;
            cx.reply.array(registers.iter().len());
            registers.iter().for_each(|rank| cx.reply.integer(i64::from(rank)));
        }
        b"decode" => {
            let runs = hll::runs(&hll).ok_or(ReplyError::of_state("ERR HLL encoding is not sparse"))?;
            let words: Vec<String> = runs.map(describe).collect();
            cx.reply.text(&words.join(" "));
        }
        b"encoding" => cx.reply.simple(if encoding == HllEncoding::Dense { "dense" } else { "sparse" }),
        b"todense" => {
            let changed = make_dense(cx, key)?;
            cx.reply.integer(i64::from(changed));
        }
        _ => {
            return Err(ReplyError::new([b"ERR Unknown PFDEBUG subcommand '", word, b"'"].concat()));
        }
    }
    Ok(())
}

fn describe(run: hll::RegisterRun) -> String {
    match run {
        hll::RegisterRun { rank: 0, len, is_long: true } => format!("Z:{len}"),
        hll::RegisterRun { rank: 0, len, .. } => format!("z:{len}"),
        hll::RegisterRun { rank, len, .. } => format!("v:{rank},{len}"),
    }
}

/// Converts the HyperLogLog at `key` to the dense encoding. Returns whether it was sparse.
fn make_dense(cx: &mut Cx<'_>, key: &[u8]) -> Result<bool, ReplyError> {
    let Some(mut entry) = cx.keys.get_mut(key) else { return Ok(false) };
    let changed = change(&mut entry, hll::make_dense)?.map_err(|_| CORRUPT)?;
    cx.keys.changed_metadata(usize::from(changed));
    Ok(changed)
}

/// Adds the same elements to a sparse and a dense HyperLogLog, and checks that both give the same estimate and that it
/// is close to the true count.
fn pfselftest(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    const ELEMENTS: u64 = 1_000_000;
    let failed = |text: String| ReplyError::new(format!("TESTFAILED {text}"));
    let sparse_max_bytes = cx.settings.limits.hll_sparse_max_bytes;
    let seed = cx.keys.rng().u64(..);
    let mut sparse = hll::empty();
    let mut dense = hll::empty();
    hll::make_dense(&mut dense).map_err(|_| CORRUPT)?;
    let mut checkpoint = 1;
    for n in 1..=ELEMENTS {
        let element = (n ^ seed).to_le_bytes();
        for hll in [&mut sparse, &mut dense] {
            hll::add(hll, &element, sparse_max_bytes).map_err(|_| CORRUPT)?;
        }
        if n != checkpoint {
            continue;
        }
        if n < sparse_max_bytes as u64 / 2 && hll::encoding(&sparse) != Some(HllEncoding::Sparse) {
            return Err(failed("sparse encoding not used".into()));
        }
        let counted = hll::cardinality(&dense).map_err(|_| CORRUPT)?;
        if hll::cardinality(&sparse) != Ok(counted) {
            return Err(failed("dense/sparse disagree".into()));
        }
        // Allow six standard errors. With 16,384 registers, the relative standard error is 1.04 / 128.
        let allowed = (n as f64 * 6.0 * 1.04 / 128.0).ceil() as u64;
        if counted.abs_diff(n) > allowed {
            let error = counted.abs_diff(n);
            return Err(failed(format!("Too big error. card:{n} abserr:{error}")));
        }
        checkpoint *= 10;
    }
    cx.reply.ok();
    Ok(())
}

pub(super) const COMMANDS: &[CommandSpec] = &[
    row::hyperloglog("pfadd", -2, flags!(WRITE | DENYOOM | FAST), pfadd)
        .keys(&[KeySpec::index(1).flags(key!(RW | INSERT))])
        .since("2.8.9")
        .summary("Adds elements to a HyperLogLog.")
        .complexity("O(M) for M elements.")
        .syntax("key:key [element...]"),
    row::hyperloglog("pfcount", -2, flags!(READONLY | MAY_REPLICATE), pfcount)
        .keys(&[KeySpec::index(1).range(-1, 1, 0).flags(key!(RW | ACCESS))])
        .since("2.8.9")
        .summary("Estimates the number of distinct elements in one or more HyperLogLogs.")
        .complexity(
            "One pass over 16,384 registers per key. For a single key, the result is cached until it changes.",
        )
        .syntax("key:key..."),
    row::hyperloglog("pfmerge", -2, flags!(WRITE | DENYOOM), pfmerge)
        .keys(&[
            KeySpec::index(1).flags(key!(RW | ACCESS | INSERT)),
            KeySpec::index(2).range(-1, 1, 0).flags(key!(RO | ACCESS)),
        ])
        .since("2.8.9")
        .summary("Merges HyperLogLogs into one key.")
        .complexity("One pass over 16,384 registers per key.")
        .syntax("destkey:key [sourcekey:key#1...]"),
    row::hyperloglog("pfdebug", 3, flags!(WRITE | DENYOOM | ADMIN), pfdebug)
        .keys(&[KeySpec::index(2).flags(key!(RW | ACCESS))])
        .since("2.8.9")
        .internal()
        .summary("Inspects the encoding of a HyperLogLog, for tests.")
        .complexity("At most one pass over 16,384 registers.")
        .syntax("subcommand key:key"),
    row::hyperloglog("pfselftest", 1, flags!(ADMIN | CHANGES_NOTHING), pfselftest)
        .since("2.8.9")
        .internal()
        .summary("Runs a self-test of the HyperLogLog code.")
        .complexity("A fixed amount of work, which does not depend on the dataset."),
];
