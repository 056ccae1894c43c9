//! KEYS, SCAN and RANDOMKEY, which read keys that are not among their arguments.
//!
//! These commands lock one slot at a time. When a reply must reflect the whole database at one point in time, they take
//! exclusive access, which stops the other IO threads. In a transaction, they always have exclusive access, and release
//! the transaction's slot locks first.

use crate::common::prelude::*;
use crate::common::{ScanElementKind, ScanOptions, readable_patterns, reply_cursor, scan_cursor};
use crate::exec::permissions::restricted_user;
use keyspace::table::TableItem;
use protocol::{ReplyWriter, RespVersion, Slot, glob};
use std::ops::RangeInclusive;

/// The keys of the selected database whose names a client may see: those that it may read or write.
pub(crate) struct VisibleKeys(Option<Vec<Box<[u8]>>>);

impl VisibleKeys {
    pub(crate) fn of(cx: &Cx<'_>) -> VisibleKeys {
        VisibleKeys(
            restricted_user(cx.session).and_then(|user| user.rules().accessible_patterns(cx.keys.db())),
        )
    }

    #[inline]
    pub(crate) fn contains(&self, key: &[u8]) -> bool {
        self.0.as_ref().is_none_or(|patterns| patterns.iter().any(|pattern| glob::matches(pattern, key)))
    }
}

/// Returns the only slot that can hold matching keys, if `pattern` is a literal or has a hash tag before any wildcard.
pub(crate) fn slot_of_pattern(pattern: &[u8]) -> Option<Slot> {
    let literal = pattern.split(|b| b"*?[\\".contains(b)).next().unwrap_or_default();
    let after_brace = literal.splitn(2, |&b| b == b'{').nth(1).unwrap_or_default();
    let has_tag = after_brace.iter().position(|&b| b == b'}').is_some_and(|len| len > 0);
    (has_tag || literal.len() == pattern.len()).then(|| Slot::of(literal))
}

/// Returns the slots that can hold keys matching `pattern`.
fn slots_of(pattern: Option<&[u8]>) -> RangeInclusive<Slot> {
    pattern.and_then(slot_of_pattern).map_or(Slot::FIRST..=Slot::LAST, |slot| slot..=slot)
}

fn keys(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let pattern = args.bytes()?;
    cx.stop_other_threads()?;
    cx.keys.unlock();
    let start = cx.reply.out.len();
    let mut count = 0;
    let visible = VisibleKeys::of(cx);
    let rules = *cx.keys.rules();
    let Some(db) = cx.server.data.keyspace().db(cx.keys.db()) else { return Err(ReplyError::INVALID_DB) };
    for slot in db.visible_slots(slots_of(Some(pattern))) {
        db.lock(slot).for_each(|entry| {
            let is_live = || rules.ignores_expiry || !entry.is_expired(rules.now_ms);
            if glob::matches(pattern, entry.key()) && is_live() && visible.contains(entry.key()) {
                cx.reply.bulk(entry.key());
                count += 1;
            }
        });
    }
    cx.reply.insert_at(start, |reply| reply.array(count));
    Ok(())
}

fn scan(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let cursor = scan_cursor(args)?;
    let sample = args.flag("USAGE").then(|| MemoryUsageSampler::parse(cx, args)).transpose()?;
    let options = ScanOptions::parse(args, ScanElementKind::Keys, cx.settings.identity)?;
    if cursor == 0 {
        // A scan that starts at cursor 0 may finish in one call, and its reply must then be a point-in-time view of the
        // database. Later calls need no such view, because keys can change between calls anyway.
        cx.stop_other_threads()?;
    }
    let slots = slots_of(options.pattern);
    let found = match sample {
        Some(mut sample) => {
            // Do not count hidden keys that match a filter, or their names could be guessed letter by letter.
            let has_filter = options.pattern.is_some() || options.type_name.is_some();
            let visible = if has_filter { VisibleKeys::of(cx) } else { VisibleKeys(None) };
            scan_with(cx, cursor, slots, (&options, &visible), |entry, reply| sample.write(entry, reply))?
        }
        None => scan_keys(cx, cursor, slots, &options)?,
    };
    reply_cursor(&mut cx.reply, found.cursor, found.count, &found.replies);
    Ok(())
}

/// SCAN's `USAGE one-in bytes` option, which lets `balas memory` sample keys without counting keyspace hits. Larger
/// keys are more likely to be sampled.
struct MemoryUsageSampler {
    /// The smallest keys are sampled with probability `1 / one_in`.
    one_in: u64,
    /// Keys of at least this size are always sampled.
    certain_bytes: u64,
    /// The ACL patterns of the keys that the client may read, or `None` if it may read all keys.
    readable: Option<Vec<Box<[u8]>>>,
    rng: fastrand::Rng,
}

impl MemoryUsageSampler {
    /// Key names in the reply are truncated to this length.
    const NAME_BYTES_MAX: usize = 1024;

    fn parse(cx: &mut Cx<'_>, args: &mut Args<'_>) -> Result<MemoryUsageSampler, ReplyError> {
        let mut number = || args.i64_in(1..=i64::MAX, ReplyError::SYNTAX).map(|number| number as u64);
        let one_in = number()?;
        let certain_bytes = number()?;
        let readable = readable_patterns(cx, args);
        Ok(MemoryUsageSampler { one_in, certain_bytes, readable, rng: cx.keys.rng().fork() })
    }

    /// If the key is sampled, writes its name, type, size, expiry time and sampling weight, and returns true. Writes an
    /// empty array instead if the client may not read the key.
    fn write(&mut self, entry: &Entry, reply: &mut ReplyWriter<'_>) -> bool {
        let name = entry.key();
        let bytes = entry.memory_bytes() as u64;
        let is_readable =
            self.readable.as_ref().is_none_or(|all| all.iter().any(|pattern| glob::matches(pattern, name)));
        // An unreadable key is sampled at a fixed rate, so that its size does not leak.
        let weight =
            if is_readable { (self.certain_bytes / bytes.max(1)).clamp(1, self.one_in) } else { self.one_in };
        if self.rng.u64(..weight) != 0 {
            return false;
        }
        if is_readable {
            reply.array(5);
            reply.bulk(&name[..name.len().min(Self::NAME_BYTES_MAX)]);
            reply.simple(entry.type_of().name());
            reply.integer(bytes as i64);
            reply.integer(entry.expire_at_ms().unwrap_or(-1));
            reply.integer(weight as i64);
        } else {
            reply.array(0);
        }
        true
    }
}

/// The result of one SCAN call.
pub(crate) struct KeyScanPage {
    /// The next cursor, or 0 if the scan is complete.
    pub cursor: u64,
    pub count: usize,
    /// The keys, encoded as replies.
    pub replies: Vec<u8>,
}

/// Continues a scan of `slots`. In cluster mode, `cursor % SLOT_COUNT` is the current slot.
pub(crate) fn scan_keys(
    cx: &mut Cx<'_>,
    cursor: u64,
    slots: RangeInclusive<Slot>,
    options: &ScanOptions<'_>,
) -> Result<KeyScanPage, ReplyError> {
    scan_with(cx, cursor, slots, (options, &VisibleKeys::of(cx)), |entry, reply| {
        reply.bulk(entry.key());
        true
    })
}

/// Calls `write` for each key that matches the options. `write` returns whether it wrote an item.
fn scan_with(
    cx: &mut Cx<'_>,
    cursor: u64,
    slots: RangeInclusive<Slot>,
    (options, visible): (&ScanOptions<'_>, &VisibleKeys),
    mut write: impl FnMut(&Entry, &mut ReplyWriter<'_>) -> bool,
) -> Result<KeyScanPage, ReplyError> {
    let is_valkey = cx.settings.identity == Identity::Valkey;
    cx.keys.unlock();
    let mut found = Vec::new();
    let mut items = 0;
    let mut expired_keys = Vec::new();
    let rules = *cx.keys.rules();
    let Some(db) = cx.server.data.keyspace().db(cx.keys.db()) else { return Err(ReplyError::INVALID_DB) };
    let next = db.scan(cursor, &slots, options.count, |entry| {
        let of_type =
            options.type_name.is_none_or(|name| name.eq_ignore_ascii_case(entry.type_of().name().as_bytes()));
        if !rules.ignores_expiry && entry.is_expired(rules.now_ms) {
            // When emulating Valkey, only remove expired keys that match the TYPE filter.
            if rules.removes_expired && (of_type || !is_valkey) && options.admits(entry.key()) {
                expired_keys.push(entry.key().to_vec());
            }
            return;
        }
        if of_type && options.admits(entry.key()) && visible.contains(entry.key()) {
            items += usize::from(write(entry, &mut ReplyWriter::new(&mut found, RespVersion::V2)));
        }
    });
    for key in expired_keys {
        cx.keys.exists_for_scan(&key).map_err(|_| cx.server.data.busy().refusal())?;
    }
    Ok(KeyScanPage { cursor: next, count: items, replies: found })
}

fn randomkey(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    /// The maximum number of draws that find a hidden key, or an expired key on a replica, which never removes them.
    const ATTEMPTS_MAX: usize = 100;
    /// The number of keys that are then searched for a visible one.
    const SEARCHED_KEYS: usize = 25_000;
    cx.stop_other_threads()?;
    cx.keys.unlock();
    let rules = *cx.keys.rules();
    let Some(db) = cx.server.data.keyspace().db(cx.keys.db()) else { return Err(ReplyError::INVALID_DB) };
    let visible = VisibleKeys::of(cx);
    for attempt in 1.. {
        let drawn =
            db.random(cx.keys.rng(), |_, entry| (entry.key().to_vec(), entry.is_expired(rules.now_ms)));
        let Some((key, expired)) = drawn else { break };
        if !visible.contains(&key) {
            if attempt < ATTEMPTS_MAX {
                continue;
            }
            // The visible keys are rare, so choose among those in the first part of the database, by reservoir sampling.
            let (mut chosen, mut seen) = (None, 0);
            let cursor = db.scan(0, &slots_of(None), SEARCHED_KEYS, |entry| {
                if visible.contains(entry.key()) && (rules.ignores_expiry || !entry.is_expired(rules.now_ms))
                {
                    seen += 1;
                    if cx.keys.rng().u64(..seen) == 0 {
                        chosen = Some(entry.key().to_vec());
                    }
                }
            });
            if chosen.is_none() && cursor != 0 {
                // Null would claim that the user has no keys.
                return Err(ReplyError::fixed(
                    "NOPERM RANDOMKEY has found only keys of other users. Use SCAN",
                ));
            }
            let Some(key) = chosen else { break };
            cx.reply.bulk(&key);
            return Ok(());
        }
        if !expired || rules.ignores_expiry || !rules.removes_expired && attempt >= ATTEMPTS_MAX {
            cx.reply.bulk(&key);
            return Ok(());
        }
        if rules.removes_expired {
            cx.keys.exists_for_scan(&key).map_err(|_| cx.server.data.busy().refusal())?;
        }
    }
    cx.reply.null();
    Ok(())
}

pub(crate) const COMMANDS: &[CommandSpec] = &[
    row::generic("keys", 2, flags!(READONLY | WALKS), keys)
        .acl(acl!(KEYSPACE | DANGEROUS))
        .since("1.0.0")
        .summary("Lists the keys that match a glob pattern.")
        .complexity(
            "O(N) pattern matches for N keys. If the pattern has a fixed hash tag, only the table of that \
             slot is read.",
        )
        .syntax("pattern:pattern")
        .tips(&[CommandTip::ToAllShards, CommandTip::NondeterministicOrder]),
    row::generic("scan", -2, flags!(READONLY | WALKS | TOUCHES_ARBITRARY_KEYS), scan)
        .since("2.8.0")
        .summary("Iterates over the keys of the database.")
        .complexity("O(COUNT) per call. Empty slots are skipped.")
        .syntax("cursor:integer [MATCH=pattern:pattern] [COUNT=count:integer] [TYPE=type@6.0.0]")
        .tips(&[CommandTip::NondeterministicOutput, CommandTip::SpecialRequest, CommandTip::SpecialResponse]),
    row::generic("randomkey", 1, flags!(READONLY | WALKS | TOUCHES_ARBITRARY_KEYS), randomkey)
        .since("1.0.0")
        .summary("Returns a random key name.")
        .complexity("O(1).")
        .tips(&[CommandTip::ToAllShards, CommandTip::SpecialResponse, CommandTip::NondeterministicOutput]),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_has_a_slot_if_no_wildcard_can_change_it() {
        for (pattern, key) in [("a", "a"), ("{a}*", "a"), ("x{a}?{b}", "a"), ("{}a", "{}a")] {
            assert_eq!(slot_of_pattern(pattern.as_bytes()), Some(Slot::of(key.as_bytes())), "{pattern}");
        }
        for pattern in ["*", "a*", "*{a}", "{a*}", "{}*", "{}{a}*", "[{]a}", "\\{a}*"] {
            assert_eq!(slot_of_pattern(pattern.as_bytes()), None, "{pattern}");
        }
    }
}
