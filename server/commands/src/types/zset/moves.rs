//! ZMOVE, BZMOVE and ZMOVEMEMBER. They are propagated as ZREM and ZADD, which all replicas support.

use super::pop::{PopEnd, end_to_pop};
use super::range::NOT_SCORES;
use crate::common::prelude::*;
use crate::common::{count_to_pop, counted_members, deadline_ms, score};
use crate::exec::wait::{must_queue, wait};
use crate::types::string::options::existence;
use keyspace::types::number::append_double;
use keyspace::types::zset::{AddOptions, AddOutcome, ScoreRange, ScoredMember, ZSetValue};
use protocol::ArgVec;
use session::BlockedOn;

type SelectedMembers = Vec<(Vec<u8>, f64)>;

fn first<'z>(count: usize, members: impl Iterator<Item = ScoredMember<'z>>) -> SelectedMembers {
    members.take(count).map(|(member, score)| (member.to_vec(), score)).collect()
}

fn outermost(zset: &ZSetValue, end: PopEnd, count: usize) -> SelectedMembers {
    if end == PopEnd::Min { first(count, zset.iter()) } else { first(count, zset.iter().rev()) }
}

/// Moves members to another sorted set, and replies with the moved members and their scores. `choose` selects the
/// distinct members, given the source and destination sets. `event` is published for the source.
fn move_members(
    cx: &mut Cx<'_>,
    (from, to): (&[u8], &[u8]),
    event: &str,
    choose: impl FnOnce(&ZSetValue, Option<&ZSetValue>) -> SelectedMembers,
) -> HandlerResult {
    let mut chosen = Vec::new();
    if cx.keys.find_typed::<ZSetValue>(from)?.is_some() && from != to {
        let exists = cx.keys.find_typed::<ZSetValue>(to)?.is_some();
        let target = cx.keys.held_typed::<ZSetValue>(to).filter(|_| exists);
        chosen =
            cx.keys.held_typed::<ZSetValue>(from).map_or(chosen, |source| choose(&source, target.as_deref()));
    }
    if chosen.is_empty() {
        cx.reply.null_array();
        return Ok(());
    }
    let mut target = cx.keys.get_or_create::<ZSetValue>(to)?;
    let mut has_changed = false;
    cx.reply.array(chosen.len());
    for (member, value) in &chosen {
        let outcome = target.add(member, *value, AddOptions::default(), &cx.settings.limits);
        has_changed |= matches!(outcome, Ok(AddOutcome::New(_) | AddOutcome::Updated(_)));
        cx.reply.array(2);
        cx.reply.bulk(member);
        score(&mut cx.reply, *value);
    }
    drop(target);
    if !has_changed {
        cx.keys.unchanged();
    }
    let mut source = cx.keys.get_or_create::<ZSetValue>(from)?;
    chosen.iter().for_each(|(member, _)| _ = source.remove(member));
    drop(source);
    cx.keys.changed_by(chosen.len(), from, EventClasses::ZSET, event);
    cx.keys.remove_if_empty(from);
    if has_changed {
        cx.keys.changed_by(chosen.len(), to, EventClasses::ZSET, "zadd");
    }
    if cx.keys.is_logged() {
        log(cx, (from, to), &chosen);
    }
    Ok(())
}

fn log(cx: &mut Cx<'_>, (from, to): (&[u8], &[u8]), moved: &SelectedMembers) {
    let mut members = ArgVec::default();
    let mut pairs = ArgVec::default();
    let mut text = Vec::new();
    for (member, score) in moved {
        text.clear();
        append_double(&mut text, *score);
        pairs.push(&text);
        pairs.push(member);
        members.push(member);
    }
    cx.keys.rewrite_with(&[b"ZREM", from], members.as_argv());
    cx.keys.rewrite_with(&[b"ZADD", to], pairs.as_argv());
}

fn zmove(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let keys = (args.key()?, args.key()?);
    if args.left() >= 3 && args.flag("BYSCORE") {
        let range = ScoreRange::parse(args.bytes()?, args.bytes()?).ok_or(NOT_SCORES)?;
        let count = if args.is_empty() { usize::MAX } else { count_to_pop(args)? };
        return move_members(cx, keys, "zrem", |source, _| {
            first(count, source.range(source.ranks_by_score(&range)))
        });
    }
    let end = end_to_pop(args)?;
    let count = count_to_pop(args)?;
    move_members(cx, keys, end.event(), |source, _| outermost(source, end, count))
}

fn bzmove(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let from = args.key()?;
    let to = args.key()?;
    let end = end_to_pop(args)?;
    let deadline_ms = deadline_ms(args.bytes()?, cx.now_ms)?;
    let count = count_to_pop(args)?;
    let is_empty = cx.keys.find_typed::<ZSetValue>(from)?.is_none();
    if from != to && cx.may_wait() && (is_empty || must_queue(cx, BlockedOn::SortedSet, from)) {
        wait(cx, BlockedOn::SortedSet, &[from], deadline_ms, cx.argv.into());
        return Ok(());
    }
    move_members(cx, (from, to), end.event(), |source, _| outermost(source, end, count))
}

fn zmovemember(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let keys = (args.key()?, args.key()?);
    let mut must_exist = None;
    let mut members = None;
    while let Some(word) = args.next_opt() {
        if members.is_none() && word.eq_ignore_ascii_case(b"MEMBERS") {
            members = Some(counted_members(args)?);
        } else {
            must_exist = Some(existence(word, must_exist).ok_or(ReplyError::SYNTAX)?);
        }
    }
    let members = members.ok_or(ReplyError::SYNTAX)?;
    move_members(cx, keys, "zrem", |source, target| {
        let exists = |member| target.is_some_and(|target| target.contains(member));
        let mut seen = foldhash::HashSet::default();
        let distinct = members.iter().filter(|&member| members.len() == 1 || seen.insert(member));
        let allowed = distinct.filter(|&member| must_exist.is_none_or(|must| must == exists(member)));
        allowed.filter_map(|member| Some((member.to_vec(), source.score(member)?))).collect()
    })
}

const KEYS: &[KeySpec] =
    &[KeySpec::index(1).flags(key!(RW | ACCESS | DELETE)), KeySpec::index(2).flags(key!(RW | UPDATE))];
const COMPLEXITY: &str = "O(K*log(N)) for K members, where N is the size of the larger sorted set.";

pub(super) const COMMANDS: &[CommandSpec] = &[
    row::sorted_set("zmove", -4, flags!(WRITE | DENYOOM), zmove)
        .keys(KEYS)
        .since("8.12.0")
        .summary("Moves members to another sorted set by score.")
        .complexity(COMPLEXITY)
        .syntax(
            "source:key destination:key#1 \
             selection(MIN|MAX|score-range{BYSCORE score-min:double score-max:double}) [COUNT=count:integer]",
        ),
    row::sorted_set("bzmove", -5, flags!(WRITE | DENYOOM | BLOCKING), bzmove)
        .keys(KEYS)
        .since("8.12.0")
        .summary(
            "Moves the lowest or highest members to another sorted set. Blocks while the source is empty.",
        )
        .complexity(COMPLEXITY)
        .syntax("source:key destination:key#1 where(MIN|MAX) timeout:double [COUNT=count:integer]"),
    row::sorted_set("zmovemember", -6, flags!(WRITE | DENYOOM), zmovemember)
        .keys(KEYS)
        .since("8.12.0")
        .summary("Moves members to another sorted set by name.")
        .complexity(COMPLEXITY)
        .syntax(
            "source:key destination:key#1 [condition(NX|XX)] MEMBERS=members{num-members:integer member...}",
        ),
];
