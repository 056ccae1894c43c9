//! Unions, intersections and differences of sorted sets. Plain sets are accepted too.

use crate::common::portable::{is_unusual_number, log_contents};
use crate::common::prelude::*;
use crate::common::{at_least, element, score, store_result};
use crate::types::source::{SetOperand, subtract};
use foldhash::fast::RandomState;
use indexmap::IndexMap;
use keyspace::listpack::Element;
use keyspace::types::number::parse_double;
use keyspace::types::zset::ZSetValue;
use protocol::RespVersion;
use std::borrow::Cow;
use std::cell::Cell;
use std::ops::ControlFlow;
use store::KeyspaceAccess;

#[derive(Clone, Copy, PartialEq, Eq)]
enum SetOperation {
    Unite,
    Intersect,
    Subtract,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ScoreAggregation {
    Sum,
    Min,
    Max,
    /// A sum in which all scores count as 1.
    Count,
}

impl ScoreAggregation {
    /// Returns one input's contribution to a member's score.
    fn weigh(self, score: f64, weight: f64) -> f64 {
        if self == ScoreAggregation::Count { weight } else { weight * score }
    }

    fn of(self, sum: f64, value: f64) -> f64 {
        match self {
            ScoreAggregation::Sum | ScoreAggregation::Count => nan_to_zero(sum + value),
            ScoreAggregation::Min if value < sum => value,
            ScoreAggregation::Max if value > sum => value,
            ScoreAggregation::Min | ScoreAggregation::Max => sum,
        }
    }
}

/// Replaces NaN with zero. NaN results from infinity minus infinity, and from infinity times zero.
fn nan_to_zero(value: f64) -> f64 {
    if value.is_nan() { 0.0 } else { value }
}

/// The parsed arguments of ZUNION, ZINTER, ZDIFF or one of their variants.
struct CombineArgs<'a> {
    operation: SetOperation,
    names: Vec<&'a [u8]>,
    weights: Vec<f64>,
    aggregate: ScoreAggregation,
    /// True if the arguments include AGGREGATE COUNT, even if a later AGGREGATE overrides it. Replicas older than Redis
    /// 8.8 cannot parse that option, so the result is propagated instead of the command.
    names_count: bool,
    with_scores: bool,
    /// LIMIT of ZINTERCARD; 0 for no limit.
    limit: i64,
    identity: Identity,
    /// An intersection has multiplied zero by infinity, in a place where servers disagree about the result.
    is_disputed: Cell<bool>,
}

/// What the command does with the result, which determines the valid options.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ResultMode {
    Reply,
    Store,
    Count,
}

impl<'a> CombineArgs<'a> {
    /// Parses the arguments after the destination key. Checks the types of the keys before it reads the
    /// options.
    fn parse(
        cx: &mut Cx<'_>,
        args: &mut Args<'a>,
        operation: SetOperation,
        purpose: ResultMode,
    ) -> Result<CombineArgs<'a>, ReplyError> {
        let numkeys = args.i64()?;
        if numkeys < 1 {
            let text = format!("ERR at least 1 input key is needed for '{}' command", cx.name());
            return Err(ReplyError::new(text));
        }
        if numkeys > args.left() as i64 {
            return Err(ReplyError::SYNTAX);
        }
        let names = (0..numkeys).map(|_| args.key()).collect::<Result<Vec<_>, _>>()?;
        look_up(&mut cx.keys, &names)?;
        let weights = vec![1.0; names.len()];
        let mut query = CombineArgs {
            operation,
            names,
            weights,
            aggregate: ScoreAggregation::Sum,
            names_count: false,
            with_scores: false,
            limit: 0,
            identity: cx.settings.identity,
            is_disputed: Cell::new(false),
        };
        while !args.is_empty() {
            query.option(args, purpose)?;
        }
        Ok(query)
    }

    fn option(&mut self, args: &mut Args<'_>, purpose: ResultMode) -> HandlerResult {
        let combines = self.operation != SetOperation::Subtract && purpose != ResultMode::Count;
        if combines && args.left() > self.names.len() && args.flag("WEIGHTS") {
            for weight in &mut self.weights {
                *weight = parse_double(args.bytes()?)
                    .ok_or(ReplyError::fixed("ERR weight value is not a float"))?;
            }
        } else if combines && args.left() >= 2 && args.flag("AGGREGATE") {
            self.aggregate = if args.flag("SUM") {
                ScoreAggregation::Sum
            } else if args.flag("MIN") {
                ScoreAggregation::Min
            } else if args.flag("MAX") {
                ScoreAggregation::Max
            } else if args.flag("COUNT") {
                self.names_count = true;
                ScoreAggregation::Count
            } else {
                return Err(ReplyError::SYNTAX);
            };
        } else if purpose == ResultMode::Reply && args.flag("WITHSCORES") {
            self.with_scores = true;
        } else if purpose == ResultMode::Count && args.left() >= 2 && args.flag("LIMIT") {
            self.limit = at_least(args, 0, "ERR LIMIT can't be negative")?;
        } else {
            return Err(ReplyError::SYNTAX);
        }
        Ok(())
    }

    /// Returns the result, ordered by score and member.
    fn run<'k>(&self, sources: &[Option<SetOperand<'k>>]) -> Vec<(Cow<'k, [u8]>, f64)> {
        let mut result = match self.operation {
            SetOperation::Unite => self.unite(sources),
            SetOperation::Subtract => {
                subtract(sources).into_iter().map(|(member, score)| (member.to_text(), score)).collect()
            }
            SetOperation::Intersect => {
                let mut result = Vec::new();
                self.intersect(sources, |member, score| {
                    result.push((member.to_text(), score));
                    ControlFlow::Continue(())
                });
                result
            }
        };
        ZSetValue::sort(&mut result);
        result
    }

    /// Returns the inputs that exist, with their weights, sorted by ascending size. The order affects the resulting
    /// scores, because floating-point addition is not associative.
    fn weighted<'k>(&self, sources: &[Option<SetOperand<'k>>]) -> Vec<(SetOperand<'k>, f64)> {
        let mut weighted: Vec<_> = sources
            .iter()
            .zip(&self.weights)
            .filter_map(|(source, &weight)| source.map(|source| (source, weight)))
            .collect();
        weighted.sort_by_key(|(source, _)| source.len());
        weighted
    }

    fn unite<'k>(&self, sources: &[Option<SetOperand<'k>>]) -> Vec<(Cow<'k, [u8]>, f64)> {
        let weighted = self.weighted(sources);
        let largest = weighted.last().map_or(0, |(source, _)| source.len());
        // The map keeps the order of the inputs, which leaves less to sort.
        let mut scores = IndexMap::with_capacity_and_hasher(largest, RandomState::default());
        for (source, weight) in weighted {
            source.each(|(member, score)| {
                let score = nan_to_zero(self.aggregate.weigh(score, weight));
                scores
                    .entry(member.to_text())
                    .and_modify(|sum: &mut f64| *sum = self.aggregate.of(*sum, score))
                    .or_insert(score);
                ControlFlow::Continue(())
            });
        }
        scores.into_iter().collect()
    }

    fn intersect<'k>(
        &self,
        sources: &[Option<SetOperand<'k>>],
        mut show: impl FnMut(Element<'k>, f64) -> ControlFlow<()>,
    ) {
        if sources.iter().any(Option::is_none) {
            return;
        }
        let weighted = self.weighted(sources);
        let Some((&(smallest, weight), others)) = weighted.split_first() else { return };
        let second = others.first().map_or(smallest, |&(source, _)| source);
        smallest.each_shared_with(second, self.limit > 0, |(member, first), in_second| {
            let mut sum = nan_to_zero(self.aggregate.weigh(first, weight));
            for &(source, weight) in others {
                let score = if source.is(second) { Some(in_second) } else { source.score(member) };
                let Some(score) = score else { return ControlFlow::Continue(()) };
                let mut value = self.aggregate.weigh(score, weight);
                if value.is_nan() {
                    // Valkey counts the product as 0. Redis skips it in MIN and MAX, and restarts a sum at 0.
                    self.is_disputed.set(true);
                    value = if self.identity == Identity::Valkey { 0.0 } else { value };
                }
                sum = self.aggregate.of(sum, value);
            }
            show(member, sum)
        });
    }
}

/// Looks up the keys, and checks that each one holds either a sorted set or a plain set without member TTLs.
fn look_up(keys: &mut KeyspaceAccess<'_>, names: &[&[u8]]) -> HandlerResult {
    for name in names {
        let Some(entry) = keys.get(name) else { continue };
        if SetOperand::of(&entry.value()).is_none() {
            return Err(ReplyError::WRONG_TYPE);
        }
        if entry.timed_fields().is_some() && !keys.rules().ignores_expiry {
            return Err(ReplyError::of_state("ERR operation not supported on a set with member expirations"));
        }
    }
    Ok(())
}

/// Returns the values of keys that were looked up before; `None` for those that do not exist.
fn values<'k>(keys: &'k KeyspaceAccess<'_>, names: &[&[u8]]) -> Vec<Option<ValueRef<'k>>> {
    // `look_up` rejects a set with member TTLs, unless all its members have expired, in which case the key appears to
    // be missing. Such a set may still be stored, so treat it as missing here too.
    let is_gone = |entry: &Entry| entry.is_expired(keys.rules().now_ms) || entry.timed_fields().is_some();
    let visible = |entry: &&Entry| keys.rules().ignores_expiry || !is_gone(entry);
    names.iter().map(|name| keys.held(name).filter(visible).map(Entry::value)).collect()
}

fn sources<'k>(values: &'k [Option<ValueRef<'_>>]) -> Vec<Option<SetOperand<'k>>> {
    values.iter().map(|value| value.as_ref().and_then(SetOperand::of)).collect()
}

fn reply_result(cx: &mut Cx<'_>, args: &mut Args<'_>, operation: SetOperation) -> HandlerResult {
    let query = CombineArgs::parse(cx, args, operation, ResultMode::Reply)?;
    let keys = &cx.keys;
    let reply = &mut cx.reply;
    let values = values(keys, &query.names);
    let result = query.run(&sources(&values));
    let nested = query.with_scores && reply.resp == RespVersion::V3;
    reply.array(if query.with_scores && !nested { 2 * result.len() } else { result.len() });
    for (member, value) in result {
        if nested {
            reply.array(2);
        }
        element(reply, Element::Bytes(&member));
        if query.with_scores {
            score(reply, value);
        }
    }
    Ok(())
}

fn zunion(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    reply_result(cx, args, SetOperation::Unite)
}

fn zinter(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    reply_result(cx, args, SetOperation::Intersect)
}

fn zdiff(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    reply_result(cx, args, SetOperation::Subtract)
}

fn store(cx: &mut Cx<'_>, args: &mut Args<'_>, operation: SetOperation, event: &str) -> HandlerResult {
    let to = args.key()?;
    let query = CombineArgs::parse(cx, args, operation, ResultMode::Store)?;
    let limits = &cx.settings.limits;
    let values = values(&cx.keys, &query.names);
    let zset = ZSetValue::from_sorted(&query.run(&sources(&values)), limits);
    store_result(cx, to, zset, event);
    if query.names_count
        || query.is_disputed.get()
        || args.argv().tail(3 + query.names.len()).iter().any(is_unusual_number)
    {
        log_contents(cx, to);
    }
    Ok(())
}

fn zunionstore(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    store(cx, args, SetOperation::Unite, "zunionstore")
}

fn zinterstore(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    store(cx, args, SetOperation::Intersect, "zinterstore")
}

fn zdiffstore(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    store(cx, args, SetOperation::Subtract, "zdiffstore")
}

fn zintercard(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let query = CombineArgs::parse(cx, args, SetOperation::Intersect, ResultMode::Count)?;
    let mut count = 0;
    let values = values(&cx.keys, &query.names);
    query.intersect(&sources(&values), |_, _| {
        count += 1;
        if count == query.limit { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    });
    cx.reply.integer(count);
    Ok(())
}

pub(super) const COMMANDS: &[CommandSpec] = &[
    row::sorted_set("zunion", -3, flags!(READONLY), zunion)
        .keys(&[KeySpec::index(1).keynum(0, 1, 1).flags(key!(RO | ACCESS))])
        .since("6.2.0")
        .summary("Returns the union of sorted sets.")
        .complexity("O(T + R log R) to read T members and sort the R results.")
        .syntax(
            "numkeys:integer key:key... [WEIGHTS=weight:integer...] [AGGREGATE=aggregate(SUM|MIN|MAX|COUNT@8.8.0)] \
             [WITHSCORES]",
        ),
    row::sorted_set("zinter", -3, flags!(READONLY), zinter)
        .keys(&[KeySpec::index(1).keynum(0, 1, 1).flags(key!(RO | ACCESS))])
        .since("6.2.0")
        .summary("Returns the intersection of sorted sets.")
        .complexity(
            "O(S*K + R log R) to look up the S members of the smallest of K sets, and sort the R results.",
        )
        .syntax(
            "numkeys:integer key:key... [WEIGHTS=weight:integer...] [AGGREGATE=aggregate(SUM|MIN|MAX|COUNT@8.8.0)] \
             [WITHSCORES]",
        ),
    row::sorted_set("zdiff", -3, flags!(READONLY), zdiff)
        .keys(&[KeySpec::index(1).keynum(0, 1, 1).flags(key!(RO | ACCESS))])
        .since("6.2.0")
        .summary("Returns the members of the first sorted set that are in none of the others.")
        .complexity("O(T + R log R) to read T members and sort the R results.")
        .syntax("numkeys:integer key:key... [WITHSCORES]"),
    row::sorted_set("zunionstore", -4, flags!(WRITE | DENYOOM), zunionstore)
        .keys(&[
            KeySpec::index(1).flags(key!(OW | UPDATE)),
            KeySpec::index(2).keynum(0, 1, 1).flags(key!(RO | ACCESS)),
        ])
        .since("2.0.0")
        .summary("Stores the union of sorted sets in a key.")
        .complexity("O(T + R log R) to read T members and sort the R results.")
        .syntax(
            "destination:key numkeys:integer key:key#1... [WEIGHTS=weight:integer...] \
             [AGGREGATE=aggregate(SUM|MIN|MAX|COUNT@8.8.0)]",
        ),
    row::sorted_set("zinterstore", -4, flags!(WRITE | DENYOOM), zinterstore)
        .keys(&[
            KeySpec::index(1).flags(key!(OW | UPDATE)),
            KeySpec::index(2).keynum(0, 1, 1).flags(key!(RO | ACCESS)),
        ])
        .since("2.0.0")
        .summary("Stores the intersection of sorted sets in a key.")
        .complexity(
            "O(S*K + R log R) to look up the S members of the smallest of K sets, and sort the R results.",
        )
        .syntax(
            "destination:key numkeys:integer key:key#1... [WEIGHTS=weight:integer...] \
             [AGGREGATE=aggregate(SUM|MIN|MAX|COUNT@8.8.0)]",
        ),
    row::sorted_set("zdiffstore", -4, flags!(WRITE | DENYOOM), zdiffstore)
        .keys(&[
            KeySpec::index(1).flags(key!(OW | UPDATE)),
            KeySpec::index(2).keynum(0, 1, 1).flags(key!(RO | ACCESS)),
        ])
        .since("6.2.0")
        .summary("Stores the difference of sorted sets in a key.")
        .complexity("O(T + R log R) to read T members and sort the R results.")
        .syntax("destination:key numkeys:integer key:key#1..."),
    row::sorted_set("zintercard", -3, flags!(READONLY), zintercard)
        .keys(&[KeySpec::index(1).keynum(0, 1, 1).flags(key!(RO | ACCESS))])
        .since("7.0.0")
        .summary("Returns the size of the intersection of sorted sets.")
        .complexity(
            "O(S*K): the S members of the smallest of K sets are looked up in the others. LIMIT ends the \
             search early.",
        )
        .syntax("numkeys:integer key:key... [LIMIT=limit:integer]"),
];
