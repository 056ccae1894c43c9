//! The set commands that combine several sets: intersections, unions and differences.

use crate::common::prelude::*;
use crate::common::{NUMKEYS, at_least, element, store_result};
use crate::types::field_expiry::log_all_times;
use crate::types::source::{SetOperand, subtract};
use keyspace::Ref;
use keyspace::listpack::Element;
use keyspace::types::set::{LiveMembers, SetBuilder, SetValue};
use keyspace::types::{EncodingLimits, ExpiringFields};
use std::ops::ControlFlow;
use store::KeyspaceAccess;

/// Looks up the sets at `names`; `None` for a key that does not exist. Fails if one of the keys has another
/// type.
fn sets<'k>(
    keys: &'k mut KeyspaceAccess<'_>,
    names: &[&[u8]],
) -> Result<Vec<Option<Ref<'k, SetValue>>>, ReplyError> {
    let mut present = Vec::with_capacity(names.len());
    for name in names {
        keys.focus_on(name);
        let found = keys.typed::<SetValue>(name).map(|set| set.is_some());
        keys.focus(None);
        present.push(found?);
    }
    let keys = &*keys;
    let held = names.iter().zip(present).map(
        |(name, present)| {
            if present { keys.held_typed::<SetValue>(name) } else { None }
        },
    );
    Ok(held.collect())
}

/// Returns the unexpired members of each set. If the first key is repeated, all its occurrences get the same reference,
/// so that [`intersect`] can detect them by address and avoid intersecting a set with itself.
fn live<'k>(
    sets: &'k [Option<Ref<'_, SetValue>>],
    names: &[&[u8]],
    now_ms: i64,
) -> Vec<Option<LiveMembers<'k>>> {
    let sets = sets.iter().zip(names).map(|(set, name)| if *name == names[0] { &sets[0] } else { set });
    sets.map(|set| Some(set.as_ref()?.live(now_ms))).collect()
}

/// Calls `show` for each member that is in all sets, until it returns `Break`. `wanted` is the expected number of calls.
fn intersect<'k>(
    sets: &[Option<LiveMembers<'k>>],
    wanted: usize,
    show: impl FnMut(Element<'k>) -> ControlFlow<()>,
) {
    let Some(mut sets) = sets.iter().copied().collect::<Option<Vec<_>>>() else { return };
    // Move the three smallest sets to the front. Few candidates remain after intersecting those, so the order of the
    // other sets does not matter.
    for first in 0..sets.len().min(3) {
        let smallest = (first..sets.len()).min_by_key(|&at| sets[at].len()).unwrap_or(first);
        sets.swap(first, smallest);
    }
    let Some(&smallest) = sets.first() else { return };
    sets.retain(|live| !std::ptr::eq(live.set, smallest.set));
    select(smallest, &sets, wanted, show);
}

/// Calls `show` for each member of `set` that is in all `others`.
///
/// Members are checked in batches, one set at a time, for better cache locality.
fn select<'k>(
    set: LiveMembers<'k>,
    others: &[LiveMembers<'_>],
    wanted: usize,
    mut show: impl FnMut(Element<'k>) -> ControlFlow<()>,
) {
    const BATCH_MAX: usize = 512;
    let mut batch_len = wanted.min(set.len()).min(BATCH_MAX);
    let mut members = set.iter();
    let mut batch = Vec::with_capacity(batch_len);
    loop {
        batch.extend(members.by_ref().take(batch_len));
        batch_len = BATCH_MAX.min(2 * batch_len);
        if batch.is_empty() {
            return;
        }
        for other in others {
            if batch.is_empty() {
                break;
            }
            other.set.prefetch(batch.iter().copied());
            batch.retain(|member| other.contains_element(*member));
        }
        for member in batch.drain(..) {
            if show(member).is_break() {
                return;
            }
        }
    }
}

/// The maximum number of sets for which `unite` finds duplicates by looking each member up in the preceding sets. With
/// more sets, it is faster to build the union as a new set.
const FEW_SETS: usize = 3;

/// Calls `show` once for each member that is in any of the sets.
fn unite(sets: &[Option<LiveMembers<'_>>], limits: &EncodingLimits, mut show: impl FnMut(Element<'_>)) {
    let mut sets: Vec<_> = sets.iter().flatten().copied().collect();
    if sets.len() > FEW_SETS {
        return union_of(&sets, limits).iter().for_each(show);
    }
    let mut seen: Vec<LiveMembers<'_>> = Vec::new();
    // Put the largest set first, because the first set's members need no lookups.
    sets.sort_by_key(|set| std::cmp::Reverse(set.len()));
    for set in sets {
        for member in set.iter() {
            if !seen.iter().any(|seen| seen.contains_element(member)) {
                show(member);
            }
        }
        seen.push(set);
    }
}

/// Returns a set with the members of all sets.
fn union_of(sets: &[LiveMembers<'_>], limits: &EncodingLimits) -> SetValue {
    let mut union = SetBuilder::default();
    // Skip repeated sets, because the builder keeps duplicates until `build`.
    let mut seen = foldhash::HashSet::default();
    let distinct =
        sets.iter().filter(|live| sets.len() <= FEW_SETS || seen.insert(std::ptr::from_ref(live.set)));
    distinct.flat_map(|set| set.iter()).for_each(|member| union.push(member, limits));
    union.build(limits)
}

#[derive(Clone, Copy)]
enum SetOperation {
    Intersect,
    Unite,
    Subtract,
}

type ExpiryByMember = foldhash::HashMap<Vec<u8>, i64>;

impl SetOperation {
    /// Returns the expiry time that each member of the result inherits from the input sets: the latest for a union, and
    /// otherwise the earliest. A set that has the member without a TTL does not count.
    fn expiries(self, result: &SetValue, sets: &[Option<LiveMembers<'_>>]) -> ExpiryByMember {
        let choose = if matches!(self, SetOperation::Unite) { i64::max } else { i64::min };
        let mut expiries = ExpiryByMember::default();
        for live in sets.iter().flatten().filter(|live| live.set.timed_fields().is_some()) {
            let smaller = if live.len() < result.len() { live.iter() } else { result.iter() };
            for member in smaller.map(|member| member.to_text()) {
                if let Some(at_ms) = live.expires_at(&member).filter(|_| result.contains(&member)) {
                    expiries
                        .entry(member.into())
                        .and_modify(|old| *old = choose(*old, at_ms))
                        .or_insert(at_ms);
                }
            }
        }
        expiries
    }

    fn run(
        self,
        sets: &[Option<LiveMembers<'_>>],
        limits: &EncodingLimits,
        mut show: impl FnMut(Element<'_>),
    ) {
        match self {
            SetOperation::Unite => unite(sets, limits, show),
            SetOperation::Subtract => {
                let sources: Vec<_> = sets.iter().map(|set| set.map(SetOperand::Set)).collect();
                subtract(&sources).into_iter().for_each(|(member, _)| show(member));
            }
            SetOperation::Intersect => intersect(sets, usize::MAX, |member| {
                show(member);
                ControlFlow::Continue(())
            }),
        }
    }

    /// Counts the members of the result, up to `limit`. Requires: `limit` is not 0.
    fn count_up_to(self, limit: usize, sets: &[Option<LiveMembers<'_>>]) -> usize {
        match self {
            SetOperation::Unite => {
                let mut seen = foldhash::HashSet::default();
                let members = sets.iter().flatten().flat_map(|set| set.iter());
                members.filter(|member| seen.insert(member.to_text())).take(limit).count()
            }
            SetOperation::Subtract => {
                let Some((Some(first), others)) = sets.split_first() else { return 0 };
                let is_in_other = |member| others.iter().flatten().any(|set| set.contains_element(member));
                first.iter().filter(|&member| !is_in_other(member)).take(limit).count()
            }
            SetOperation::Intersect => {
                let mut count = 0;
                intersect(sets, limit, |_| {
                    count += 1;
                    if count == limit { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
                });
                count
            }
        }
    }
}

fn reply_members(cx: &mut Cx<'_>, args: &mut Args<'_>, operation: SetOperation) -> HandlerResult {
    let names: Vec<&[u8]> = args.rest().collect();
    let (keys, reply) = (&mut cx.keys, &mut cx.reply);
    let now_ms = keys.hides_before_ms();
    let held = sets(keys, &names)?;
    let sets = live(&held, &names, now_ms);
    let start = reply.out.len();
    let mut count = 0;
    operation.run(&sets, &cx.settings.limits, |member| {
        element(reply, member);
        count += 1;
    });
    reply.insert_at(start, |reply| reply.set(count));
    Ok(())
}

fn sinter(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    reply_members(cx, args, SetOperation::Intersect)
}

fn sunion(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    reply_members(cx, args, SetOperation::Unite)
}

fn sdiff(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    reply_members(cx, args, SetOperation::Subtract)
}

fn store(cx: &mut Cx<'_>, args: &mut Args<'_>, operation: SetOperation, event: &str) -> HandlerResult {
    let to = args.key()?;
    let names: Vec<&[u8]> = args.rest().collect();
    let limits = &cx.settings.limits;
    let now_ms = cx.keys.hides_before_ms();
    let held = sets(&mut cx.keys, &names)?;
    let sets = live(&held, &names, now_ms);
    let result = match operation {
        SetOperation::Unite => union_of(&sets.iter().flatten().copied().collect::<Vec<_>>(), limits),
        operation => {
            let mut result = SetBuilder::default();
            operation.run(&sets, limits, |member| result.push(member, limits));
            result.build(limits)
        }
    };
    if sets.iter().flatten().all(|live| live.set.timed_fields().is_none()) {
        store_result(cx, to, result, event);
        return Ok(());
    }
    let expiries = operation.expiries(&result, &sets);
    store_timed(cx, to, result, &expiries, event)
}

/// Stores a result computed from sets with member TTLs, and propagates that result instead of the command. The inputs
/// may still hold expired members, which were skipped here. Replicas and AOF replay ignore expiry, so rerunning the
/// command would include those members.
#[cold]
fn store_timed(
    cx: &mut Cx<'_>,
    key: &[u8],
    result: SetValue,
    expiries: &ExpiryByMember,
    event: &str,
) -> HandlerResult {
    let is_logged = (cx.keys.exists(key) || !result.is_empty()) && cx.keys.is_logged();
    if is_logged {
        cx.keys.rewrite(&[b"UNLINK", key]);
        super::log_members(cx, b"SADD", key, &Vec::from_iter(result.iter().map(|member| member.to_vec())));
    }
    store_result(cx, key, result, event);
    if !expiries.is_empty() {
        cx.keys.note_field_expiry(key);
        let mut set = cx.keys.get_or_create_timed::<SetValue>(key, [])?;
        expiries
            .iter()
            .for_each(|(member, &at_ms)| _ = set.set_expiry(member, Some(at_ms), &cx.settings.limits));
    }
    if is_logged {
        log_all_times::<SetValue>(cx, key);
        crate::common::portable::log_blessing(cx, key);
    }
    Ok(())
}

fn sinterstore(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    store(cx, args, SetOperation::Intersect, "sinterstore")
}

fn sunionstore(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    store(cx, args, SetOperation::Unite, "sunionstore")
}

fn sdiffstore(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    store(cx, args, SetOperation::Subtract, "sdiffstore")
}

fn reply_count(cx: &mut Cx<'_>, args: &mut Args<'_>, operation: SetOperation) -> HandlerResult {
    let numkeys = at_least(args, 1, NUMKEYS)?;
    if numkeys > args.left() as i64 {
        return Err(ReplyError::fixed("ERR Number of keys can't be greater than number of args"));
    }
    let names = (0..numkeys).map(|_| args.key()).collect::<Result<Vec<_>, _>>()?;
    let mut limit = 0;
    while !args.is_empty() {
        // APPROX is accepted and ignored, because the exact count is a valid estimate.
        if matches!(operation, SetOperation::Unite) && args.flag("APPROX") {
            continue;
        }
        if args.left() < 2 || !args.flag("LIMIT") {
            return Err(ReplyError::SYNTAX);
        }
        limit = at_least(args, 0, "ERR LIMIT can't be negative")?;
    }
    let now_ms = cx.keys.hides_before_ms();
    let held = sets(&mut cx.keys, &names)?;
    let sets = live(&held, &names, now_ms);
    let mut count = 0;
    match limit {
        0 => operation.run(&sets, &cx.settings.limits, |_| count += 1),
        _ => count = operation.count_up_to(limit as usize, &sets),
    }
    cx.reply.integer(count as i64);
    Ok(())
}

fn sintercard(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    reply_count(cx, args, SetOperation::Intersect)
}

fn sunioncard(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    reply_count(cx, args, SetOperation::Unite)
}

fn sdiffcard(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    reply_count(cx, args, SetOperation::Subtract)
}

pub(super) const COMMANDS: &[CommandSpec] = &[
    row::set("sinter", -2, flags!(READONLY), sinter)
        .keys(&[KeySpec::index(1).range(-1, 1, 0).flags(key!(RO | ACCESS))])
        .since("1.0.0")
        .summary("Returns the intersection of sets.")
        .complexity("O(S*K): the S members of the smallest of K sets are looked up in the others.")
        .syntax("key:key...")
        .tips(&[CommandTip::NondeterministicOrder]),
    row::set("sunion", -2, flags!(READONLY), sunion)
        .keys(&[KeySpec::index(1).range(-1, 1, 0).flags(key!(RO | ACCESS))])
        .since("1.0.0")
        .summary("Returns the union of sets.")
        .complexity("O(T) for T members in all sets together.")
        .syntax("key:key...")
        .tips(&[CommandTip::NondeterministicOrder]),
    row::set("sdiff", -2, flags!(READONLY), sdiff)
        .keys(&[KeySpec::index(1).range(-1, 1, 0).flags(key!(RO | ACCESS))])
        .since("1.0.0")
        .summary("Returns the members of the first set that are in none of the others.")
        .complexity("O(T) at most, for T members in all sets together.")
        .syntax("key:key...")
        .tips(&[CommandTip::NondeterministicOrder]),
    row::set("sinterstore", -3, flags!(WRITE | DENYOOM), sinterstore)
        .keys(&[
            KeySpec::index(1).flags(key!(OW | UPDATE)),
            KeySpec::index(2).range(-1, 1, 0).flags(key!(RO | ACCESS)),
        ])
        .since("1.0.0")
        .summary("Stores the intersection of sets in a key.")
        .complexity("O(S*K): the S members of the smallest of K sets are looked up in the others.")
        .syntax("destination:key key:key#1..."),
    row::set("sunionstore", -3, flags!(WRITE | DENYOOM), sunionstore)
        .keys(&[
            KeySpec::index(1).flags(key!(OW | UPDATE)),
            KeySpec::index(2).range(-1, 1, 0).flags(key!(RO | ACCESS)),
        ])
        .since("1.0.0")
        .summary("Stores the union of sets in a key.")
        .complexity("O(T) for T members in all sets together.")
        .syntax("destination:key key:key#1..."),
    row::set("sdiffstore", -3, flags!(WRITE | DENYOOM), sdiffstore)
        .keys(&[
            KeySpec::index(1).flags(key!(OW | UPDATE)),
            KeySpec::index(2).range(-1, 1, 0).flags(key!(RO | ACCESS)),
        ])
        .since("1.0.0")
        .summary("Stores the difference of sets in a key.")
        .complexity("O(T) at most, for T members in all sets together.")
        .syntax("destination:key key:key#1..."),
    row::set("sintercard", -3, flags!(READONLY), sintercard)
        .keys(&[KeySpec::index(1).keynum(0, 1, 1).flags(key!(RO | ACCESS))])
        .since("7.0.0")
        .summary("Returns the size of the intersection of sets.")
        .complexity(
            "O(S*K): the S members of the smallest of K sets are looked up in the others. LIMIT ends the \
             search early.",
        )
        .syntax("numkeys:integer key:key... [LIMIT=limit:integer]"),
    row::set("sunioncard", -3, flags!(READONLY), sunioncard)
        .keys(&[KeySpec::index(1).keynum(0, 1, 1).flags(key!(RO | ACCESS))])
        .since("8.10.0")
        .summary("Returns the size of the union of sets.")
        .complexity("O(T) for T members in all sets together. LIMIT ends the search early.")
        .syntax("numkeys:integer key:key... [APPROX] [LIMIT=limit:integer]"),
    row::set("sdiffcard", -3, flags!(READONLY), sdiffcard)
        .keys(&[KeySpec::index(1).keynum(0, 1, 1).flags(key!(RO | ACCESS))])
        .since("8.10.0")
        .summary("Returns the size of the difference of sets.")
        .complexity(
            "O(T) for T members in all sets together. With LIMIT, up to K lookups for each member of the \
             first of K sets.",
        )
        .syntax("numkeys:integer key:key... [LIMIT=limit:integer]"),
];
