//! Creates and deletes compaction rules.

use super::propagation::Propagation;
use super::{edit, links, refusal, series_of};
use crate::common::prelude::*;
use series::{Aggregator, Buckets, Rule, Semantics, parse_rule};

fn state_error(text: &'static str) -> HandlerResult {
    Err(ReplyError::of(ErrorKind::State, text))
}

/// Requires: both series exist, and `destination` is in no other rule.
pub(super) fn link(
    cx: &mut Cx<'_>,
    (source, destination): (&[u8], &[u8]),
    aggregator: Aggregator,
    buckets: Buckets,
    semantics: Semantics,
) -> HandlerResult {
    let rule = Rule::new(destination.into(), aggregator, buckets);
    edit(cx, source, |series| {
        series.edit_links(|links| links.source = None);
        series.add_rule(rule, semantics);
    })?;
    edit(cx, destination, |series| {
        series.edit_links(|links| (links.source, links.rules) = (Some(source.into()), Vec::new()))
    })
}

fn create_rule(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let (source, destination) = (args.key()?, args.key()?);
    let (aggregator, buckets) =
        parse_rule(&Vec::from_iter(args.rest())).map_err(|error| refusal(cx, error))?;
    if source == destination {
        return Err(ReplyError::fixed("ERR TSDB: the source key and destination key should be different"));
    }
    series_of(cx.keys.find(source))?;
    if links::source(cx, source)?.is_some() {
        return state_error("ERR TSDB: the source key already has a source rule");
    }
    series_of(cx.keys.find(destination))?;
    if links::destinations(cx, destination)?.iter().any(Option::is_some) {
        return state_error("ERR TSDB: the destination key already has a dst rule");
    }
    if links::source(cx, destination)?.is_some() {
        return state_error("ERR TSDB: the destination key already has a src rule");
    }
    let others = links::destinations(cx, source)?;
    let propagation = Propagation { needs_mark: true, ..Propagation::of(cx, args.argv()) };
    edit(cx, source, |series| series.edit_links(|links| links::keep_rules(&mut links.rules, &others)))?;
    link(cx, (source, destination), aggregator, buckets, propagation.semantics)?;
    propagation.log_as(cx, b"TS.CREATERULE", args.argv());
    cx.keys.changed(source, EventClasses::MODULE, "ts.createrule:src");
    cx.keys.event(EventClasses::MODULE, "ts.createrule:dest", destination);
    cx.reply.ok();
    Ok(())
}

fn delete_rule(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let (source, destination) = (args.key()?, args.key()?);
    series_of(cx.keys.find(source))?;
    let is_present = cx.keys.find(destination).is_some();
    let [own, other] =
        [source, destination].map(|key| series_of(cx.keys.held(key)).ok().filter(|_| is_present));
    if own.zip(other).is_none_or(|(own, other)| own.rule_for(&other).is_none()) {
        return state_error("ERR TSDB: compaction rule does not exist");
    }
    edit(cx, source, |series| {
        series.edit_links(|links| links.rules.retain(|rule| *rule.destination != *destination))
    })?;
    edit(cx, destination, |series| series.edit_links(|links| links.source = None))?;
    cx.keys.changed(source, EventClasses::MODULE, "ts.deleterule:src");
    cx.keys.event(EventClasses::MODULE, "ts.deleterule:dest", destination);
    cx.reply.ok();
    Ok(())
}

/// A rule copies data from its source, so it needs permission to read it.
const BOTH: &[KeySpec] =
    &[KeySpec::index(1).flags(key!(RW | ACCESS | UPDATE)), KeySpec::index(2).flags(key!(RW | UPDATE))];

pub(super) const COMMANDS: &[CommandSpec] = &[
    row::time_series("ts.createrule", -5, flags!(WRITE | FAST), create_rule)
        .keys(BOTH)
        .since("8.0.0")
        .summary("Makes a time series write the aggregate of each completed bucket to another.")
        .complexity("O(R) for R rules.")
        .syntax("source:key destination:key#1 AGGREGATION=aggregator duration:integer [alignment:integer]"),
    row::time_series("ts.deleterule", 3, flags!(WRITE), delete_rule)
        .keys(BOTH)
        .acl(acl!(TIMESERIES | FAST))
        .since("8.0.0")
        .summary("Deletes a compaction rule, and keeps its destination.")
        .complexity("O(R) for R rules.")
        .syntax("source:key destination:key#1"),
];
