//! Autocomplete suggestions. Like GEO data, they are stored in a sorted set, which any server can load and replicate.
//!
//! ```text
//! member: the text in lower case | 0 | the text | 0 | the weight, a little-endian f32 | the payload       score: 0
//! ```

use crate::common::prelude::*;
use crate::exec::handlers::Handler;
use command_table::{CommandGroup, Flags};
use keyspace::listpack::Element;
use keyspace::types::number::parse_double;
use keyspace::types::zset::{LexBound, LexRange, ZSetValue};
use protocol::Module;
use search::lower_case;
use std::ops::Range;

/// The score of a suggestion that is equal to the prefix.
const EXACT_SCORE: f32 = 2_147_483_648.0;
/// The score multiplier for a fuzzy match.
const FUZZY_FACTOR: f32 = 0.135;
/// The maximum prefix length with FUZZY, whose running time is quadratic in that length.
const FUZZY_BYTES_MAX: usize = 1024;

struct Suggestion<'m> {
    member: &'m [u8],
    folded: &'m [u8],
    text: &'m [u8],
    weight: f32,
    payload: &'m [u8],
}

impl<'m> Suggestion<'m> {
    fn read((element, score): (Element<'m>, f64)) -> Option<Suggestion<'m>> {
        let (Element::Bytes(member), 0.0) = (element, score) else { return None };
        let mut parts = member.splitn(3, |&byte| byte == 0);
        let folded = parts.next()?;
        let text = parts.next()?;
        let (weight, payload) = parts.next()?.split_first_chunk()?;
        Some(Suggestion { member, folded, text, weight: f32::from_le_bytes(*weight), payload })
    }

    fn score(&self, prefix: &[u8]) -> f32 {
        let factor = if self.folded.starts_with(prefix) { 1.0 } else { FUZZY_FACTOR };
        let weight = if self.folded == prefix { EXACT_SCORE } else { self.weight };
        factor * weight / ((1 + self.folded.len().abs_diff(prefix.len())) as f32).sqrt()
    }
}

/// Returns WRONGTYPE if the sorted set does not hold suggestions.
fn checked(set: &ZSetValue) -> Result<&ZSetValue, ReplyError> {
    let is_foreign = set.by_rank(0).is_some_and(|first| Suggestion::read(first).is_none());
    if is_foreign { Err(ReplyError::WRONG_TYPE) } else { Ok(set) }
}

/// Returns the member prefix that identifies the suggestion `text`.
fn head_of(text: &[u8]) -> Vec<u8> {
    [&lower_case(text.to_vec())[..], b"\0", text, b"\0"].concat()
}

/// Returns the rank range of the members that start with `prefix`.
fn ranks_of(set: &ZSetValue, prefix: &[u8]) -> Range<usize> {
    let end =
        prefix.iter().rposition(|&byte| byte < u8::MAX).map(|at| [&prefix[..at], &[prefix[at] + 1]].concat());
    let max = end.as_deref().map_or(LexBound::Highest, LexBound::Exclusive);
    set.ranks_by_lex(&LexRange { min: LexBound::Inclusive(prefix), max })
}

fn find<'s>(set: &'s ZSetValue, text: &[u8]) -> Option<Suggestion<'s>> {
    set.range(ranks_of(set, &head_of(text)))
        .next()
        .and_then(Suggestion::read)
        .filter(|found| found.text == text)
}

/// Splits `text` after its first UTF-8 character.
fn split_letter(text: &[u8]) -> (&[u8], &[u8]) {
    text.split_at(text.first().map_or(0, |byte| byte.leading_ones().max(1) as usize).min(text.len()))
}

/// Returns the rank ranges for all prefixes within one edit of `prefix`. Only characters that some member has at the
/// edited position are tried.
fn fuzzy_ranks(set: &ZSetValue, prefix: &[u8]) -> Vec<Range<usize>> {
    let mut found = Vec::new();
    let mut rest = prefix;
    while !rest.is_empty() {
        let head = &prefix[..prefix.len() - rest.len()];
        let after = split_letter(rest).1;
        found.push(ranks_of(set, &[head, after].concat()));
        let mut ranks = ranks_of(set, head);
        while let Some(next) = ranks.next().and_then(|rank| Suggestion::read(set.by_rank(rank)?)) {
            let letter = split_letter(next.folded.get(head.len()..).unwrap_or_default()).0;
            if !letter.is_empty() {
                found.extend([rest, after].map(|tail| ranks_of(set, &[head, letter, tail].concat())));
                ranks.start = ranks.start.max(ranks_of(set, &[head, letter].concat()).end);
            }
        }
        rest = after;
    }
    found
}

/// Returns the `count` highest-scoring suggestions in `ranges`. The rank ranges may overlap.
fn best<'s>(
    set: &'s ZSetValue,
    mut ranges: Vec<Range<usize>>,
    prefix: &[u8],
    count: usize,
) -> Vec<(f32, Suggestion<'s>)> {
    let mut best = Vec::new();
    let mut end = 0;
    let trim = |best: &mut Vec<(f32, _)>| {
        best.sort_by(|a, b| b.0.total_cmp(&a.0));
        best.truncate(count);
    };
    ranges.sort_by_key(|ranks| ranks.start);
    for ranks in ranges {
        let start = end.max(ranks.start);
        end = start.max(ranks.end);
        for suggestion in set.range(start..end).filter_map(Suggestion::read) {
            best.push((suggestion.score(prefix), suggestion));
            if best.len() / 2 > count {
                trim(&mut best);
            }
        }
    }
    trim(&mut best);
    best
}

fn sugadd(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    const INVALID_SCORE: ReplyError = ReplyError::fixed("ERR invalid score");
    let (key, text) = (args.key()?, args.bytes()?);
    let mut weight = parse_double(args.bytes()?).ok_or(INVALID_SCORE)? as f32;
    let increments = args.flag("INCR");
    let payload = args.flag("PAYLOAD").then(|| args.bytes()).transpose()?;
    let increments = increments || args.flag("INCR");
    args.finish()?;
    if text.contains(&0) {
        return Err(ReplyError::fixed("ERR A suggestion cannot contain a zero byte"));
    }
    let (old, new) = {
        let set = cx.keys.find_typed::<ZSetValue>(key)?;
        let old = set.as_deref().map(checked).transpose()?.and_then(|set| find(set, text));
        weight += old.as_ref().filter(|_| increments).map_or(0.0, |old| old.weight);
        let payload = payload.or(old.as_ref().map(|old| old.payload)).unwrap_or_default();
        let new = [&head_of(text)[..], &weight.to_le_bytes(), payload].concat();
        (old.map(|old| old.member.to_vec()).filter(|old| *old != new), new)
    };
    if weight.is_nan() {
        return Err(INVALID_SCORE);
    }
    let mut set = cx.keys.get_or_create::<ZSetValue>(key)?;
    set.insert(&new, 0.0, &cx.settings.limits);
    if let Some(old) = &old {
        set.remove(old);
    }
    cx.reply.integer(set.len() as i64);
    drop(set);
    cx.keys.changed(key, EventClasses::ZSET, "zadd");
    // Propagate ZADD before ZREM. In the other order, replacing the only member would briefly empty the set on a
    // replica, which would delete the key and lose its expiry.
    cx.keys.effects().rewrite(cx.session.db(), &[b"ZADD", key, b"0", &new]);
    if let Some(old) = &old {
        cx.keys.effects().rewrite(cx.session.db(), &[b"ZREM", key, old]);
    }
    Ok(())
}

fn sugdel(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let (key, text) = (args.key()?, args.bytes()?);
    let removed = match cx.keys.find_typed::<ZSetValue>(key)? {
        Some(set) => find(checked(&set)?, text).map(|found| found.member.to_vec()),
        None => None,
    };
    if let Some(member) = &removed {
        cx.keys.get_or_create::<ZSetValue>(key)?.remove(member);
        cx.keys.changed(key, EventClasses::ZSET, "zrem");
        cx.keys.remove_if_empty(key);
        cx.keys.effects().rewrite(cx.session.db(), &[b"ZREM", key, member]);
    }
    cx.reply.integer(removed.is_some().into());
    Ok(())
}

fn suglen(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let len =
        cx.keys.typed::<ZSetValue>(args.key()?)?.map_or(Ok(0), |set| checked(&set).map(ZSetValue::len))?;
    cx.reply.integer(len as i64);
    Ok(())
}

fn sugget(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let key = args.key()?;
    let prefix = lower_case(args.bytes()?.to_vec());
    let mut is_fuzzy = false;
    let mut with_scores = false;
    let mut with_payloads = false;
    let mut count = 5;
    while let Some(option) = args.next_opt() {
        match &option.to_ascii_uppercase()[..] {
            b"FUZZY" if prefix.len() > FUZZY_BYTES_MAX => {
                return Err(ReplyError::fixed("ERR The prefix is too long for FUZZY"));
            }
            b"FUZZY" => is_fuzzy = true,
            b"WITHSCORES" => with_scores = true,
            b"WITHPAYLOADS" => with_payloads = true,
            b"MAX" => count = args.u64()? as usize,
            _ => return Err(ReplyError::SYNTAX),
        }
    }
    let Some(set) = cx.keys.typed::<ZSetValue>(key)? else {
        cx.reply.array(0);
        return Ok(());
    };
    let set = checked(&set)?;
    let mut ranges = if is_fuzzy { fuzzy_ranks(set, &prefix) } else { Vec::new() };
    ranges.push(ranks_of(set, &prefix));
    let best = best(set, ranges, &prefix, count);
    cx.reply.array(best.len() * (1 + usize::from(with_scores) + usize::from(with_payloads)));
    for (score, suggestion) in best {
        cx.reply.bulk(suggestion.text);
        if with_scores {
            crate::common::score(&mut cx.reply, score.into());
        }
        if with_payloads {
            cx.reply.bulk_or_null(Some(suggestion.payload).filter(|payload| !payload.is_empty()));
        }
    }
    Ok(())
}

/// Declares a suggestion command. Unlike indexes, suggestion keys can be in any database.
const fn keyed(name: &'static str, arity: i32, flags: Flags, handler: Handler) -> CommandSpec {
    CommandSpec::new(CommandGroup::Module(Module::Search), name, arity, flags, handler)
}

pub(crate) const COMMANDS: &[CommandSpec] = &[
    keyed("ft.sugadd", -4, flags!(WRITE | DENYOOM), sugadd)
        .keys(&[KeySpec::index(1).flags(key!(RW | UPDATE))])
        .acl(acl!(SEARCH | WRITE))
        .since("1.0.0")
        .summary("Adds a suggestion, or changes its score.")
        .complexity("O(log N) for N suggestions.")
        .syntax("key:key string score [INCR] [PAYLOAD=payload]"),
    keyed("ft.sugdel", 3, flags!(WRITE), sugdel)
        .keys(&[KeySpec::index(1).flags(key!(RW | DELETE))])
        .acl(acl!(SEARCH | WRITE))
        .since("1.0.0")
        .summary("Removes a suggestion.")
        .complexity("O(log N) for N suggestions.")
        .syntax("key:key string"),
    keyed("ft.sugget", -3, flags!(READONLY), sugget)
        .keys(&[KeySpec::index(1).flags(key!(RO | ACCESS))])
        .acl(acl!(SEARCH | READ))
        .since("1.0.0")
        .summary("Returns the best suggestions for a prefix.")
        .complexity("O(N) for N suggestions with the prefix.")
        .syntax("key:key prefix [FUZZY] [WITHSCORES] [WITHPAYLOADS] [MAX=max]"),
    keyed("ft.suglen", 2, flags!(READONLY), suglen)
        .keys(&[KeySpec::index(1).flags(key!(RO | ACCESS))])
        .acl(acl!(SEARCH | READ))
        .since("1.0.0")
        .summary("Returns the number of suggestions.")
        .complexity("O(1)")
        .syntax("key:key"),
];
