//! Access to the series that compaction connects with a key, although the command does not name them.
//!
//! In a cluster, they share the key's slot, and thus its lock. Elsewhere, a command tries to lock them before it changes
//! anything, and otherwise runs again with exclusive access. A transaction or script cannot run again, so it asks
//! [`reaches_other_locks`] first.

use super::propagation::{LoggedBucket, Propagation};
use super::{edit, series_of};
use crate::common::prelude::*;
use crate::exec::permissions::{database_scope, restricted_user};
use acl::{CommandToCheck, DenialReason};
use command_table::{Acl, Command, Flags};
use keyspace::types::time_series::TimeSeriesValue;
use protocol::{Argv, DataType, Slot};
use series::{Compaction, DestinationWrite, KeyName, RuleWrite, Sample, TimeSeries};

const SPLIT: ReplyError = ReplyError::fixed(
    "TRYAGAIN The slot is being migrated, and a series of this compaction rule may be on the other node",
);
const CONTENDED: ReplyError =
    ReplyError::fixed("TRYAGAIN Another client is using a series of this compaction rule");

/// Whether commands whose keys are locked may need other series too, while other threads could be holding those.
pub(super) fn reaches_other_locks<'a>(
    cx: &Cx<'_>,
    mut calls: impl Iterator<Item = (&'a Command, Argv<'a>)>,
) -> bool {
    let has_policy = !cx.settings.series_policy.is_empty();
    if cx.server.cluster.is_some()
        || cx.server.gate.threads() == 1
        || !(has_policy || cx.keys.may_hold(DataType::TimeSeries))
    {
        return false;
    }
    calls.any(|(command, argv)| {
        let mut reaches =
            has_policy && (command.spec.acl.contains(Acl::TIMESERIES) || command.has(Flags::RUNS_SCRIPT));
        let _ = command.spec.each_key(argv, |at, _| {
            reaches |= cx
                .keys
                .held_typed::<TimeSeriesValue>(argv.get(at))
                .is_some_and(|series| series.links.is_some());
        });
        reaches
    })
}

/// Locks `other`, and returns whether `key` can be linked with it.
///
/// Requires: the command has changed nothing, unless it has locked `other` before.
pub(super) fn lock(cx: &mut Cx<'_>, key: &[u8], other: &[u8]) -> Result<bool, ReplyError> {
    let place = (cx.keys.db(), Slot::of(other));
    if cx.server.cluster.is_some() {
        return Ok(place.1 == Slot::of(key));
    }
    if cx.exclusive.is_some() || cx.keys.try_lock_more(place) {
        return Ok(true);
    }
    if cx.server.gate.threads() > 1 {
        return Err(if cx.in_transaction { CONTENDED } else { ReplyError::NEEDS_EXCLUSIVE });
    }
    // Only a background thread can hold the slot, and it waits for no other.
    cx.keys.lock_more(place);
    Ok(true)
}

/// Locks `other`, and calls `read` with the series at `key` and at `other`, if both exist.
fn with_linked<R>(
    cx: &mut Cx<'_>,
    (key, other): (&[u8], &[u8]),
    read: impl FnOnce(&TimeSeries, &TimeSeries) -> Option<R>,
) -> Result<Option<R>, ReplyError> {
    if !lock(cx, key, other)? {
        return Ok(None);
    }
    if !cx.keys.exists(other) {
        let (slot, routing) = (Slot::of(key), cx.batch.routing.as_ref().filter(|_| !cx.session.must_obey()));
        let is_moving = routing
            .is_some_and(|routing| routing.migrating_to(slot).or(routing.importing_from(slot)).is_some());
        return if is_moving { Err(SPLIT) } else { Ok(None) };
    }
    let [own, linked] = [key, other].map(|key| cx.keys.held_typed::<TimeSeriesValue>(key));
    Ok(own.zip(linked).and_then(|(own, linked)| read(&own, &linked)))
}

/// Locks the destinations of the series at `key`. Returns, for each rule, its destination if the rule has an effect.
pub(super) fn destinations(cx: &mut Cx<'_>, key: &[u8]) -> Result<Vec<Option<KeyName>>, ReplyError> {
    let names =
        Vec::from_iter(series_of(cx.keys.held(key))?.rules().iter().map(|rule| rule.destination.clone()));
    let is_fed =
        |source: &TimeSeries, linked: &TimeSeries| source.rule_for(linked).map(|_| linked.name.clone());
    names.iter().map(|name| with_linked(cx, (key, name), is_fed)).collect()
}

/// Like [`destinations`], and checks that the user may change them.
pub(super) fn writable_destinations(
    cx: &mut Cx<'_>,
    argv: Argv<'_>,
    key: &[u8],
) -> Result<Vec<Option<KeyName>>, ReplyError> {
    let all = destinations(cx, key)?;
    all.iter().flatten().try_for_each(|name| check_writable(cx, argv, name)).map(|()| all)
}

/// Whether [`writable_destinations`] can fail for a series: because of a migration, another thread or a permission.
pub(super) fn may_refuse_destinations(cx: &Cx<'_>) -> bool {
    cx.server.cluster.is_some() || cx.server.gate.threads() > 1 || restricted_user(cx.session).is_some()
}

pub(super) fn check_writable(cx: &Cx<'_>, argv: Argv<'_>, key: &[u8]) -> HandlerResult {
    let Some(user) = restricted_user(cx.session) else { return Ok(()) };
    let call = CommandToCheck::new(cx.command, argv, database_scope(&cx.server.config, cx.session));
    if user.rules().allows_key(&call, key, key!(UPDATE)) {
        return Ok(());
    }
    Err(crate::common::refuse(cx, argv, (DenialReason::Key(1), key)))
}

/// Locks the source of the series at `key`, and calls `read` with the destination and the source.
fn with_source<R>(
    cx: &mut Cx<'_>,
    key: &[u8],
    read: impl FnOnce(&TimeSeries, &TimeSeries) -> Option<R>,
) -> Result<Option<R>, ReplyError> {
    let source = series_of(cx.keys.held(key))?.source().cloned();
    source.map_or(Ok(None), |source| with_linked(cx, (key, &source), read))
}

/// Returns the key whose rule feeds the series at `key`.
pub(super) fn source(cx: &mut Cx<'_>, key: &[u8]) -> Result<Option<KeyName>, ReplyError> {
    with_source(cx, key, |series, source| source.rule_for(series).map(|_| source.name.clone()))
}

/// Returns the open bucket of the rule that feeds the series at `key`. That is a use of the source.
pub(super) fn latest(cx: &mut Cx<'_>, key: &[u8]) -> Result<Option<Sample>, ReplyError> {
    let found =
        with_source(cx, key, |series, source| Some((series.latest_from(source)?, source.name.clone())))?;
    Ok(found.map(|(latest, source)| {
        cx.keys.find(&source);
        latest
    }))
}

/// Counts a write to `key` as a use of a destination that it does not reach. A destination whose lock is taken is skipped.
pub(super) fn touch(cx: &mut Cx<'_>, key: &[u8], destination: &[u8]) {
    let place = (cx.keys.db(), Slot::of(destination));
    let is_locked = match cx.server.cluster {
        Some(_) => place.1 == Slot::of(key),
        None => cx.exclusive.is_some() || cx.keys.try_lock_more(place),
    };
    if is_locked {
        cx.keys.find(destination);
    }
}

/// Calls `write` with the series at `key`, and applies the results of its rules. `names` is the result of
/// [`writable_destinations`].
pub(super) fn write_through<R>(
    cx: &mut Cx<'_>,
    (key, names): (&[u8], &[Option<KeyName>]),
    propagation: &mut Propagation,
    write: impl FnOnce(&mut TimeSeries, &mut Compaction) -> Result<R, ReplyError>,
) -> Result<R, ReplyError> {
    let mut compaction = Compaction { semantics: propagation.semantics, writes: Vec::new() };
    let result = edit(cx, key, |series| write(series, &mut compaction))??;
    let Compaction { semantics, mut writes } = compaction;
    cx.keys.count_changes(1);
    for (at, name) in names.iter().enumerate().filter_map(|(at, name)| Some((at, name.as_ref()?))) {
        // Each destination is used once, whether it changes or not.
        cx.keys.find(name);
        for RuleWrite { write, is_portable, .. } in writes.extract_if(.., |write| write.rule == at) {
            let (time, is_closed) = (write.time(), matches!(write, DestinationWrite::Close(_)));
            let is_appended = edit(cx, name, |series| {
                let last_time = |series: &TimeSeries| series.samples.last().map(|last| last.time);
                let before = last_time(series);
                series.apply(write, semantics);
                last_time(series) > before
            })?;
            // If a late sample creates the last bucket, Redis would append later ones out of order.
            propagation.buckets.extend((!is_portable || is_appended && !is_closed).then(|| LoggedBucket {
                key: name.clone(),
                time,
                is_closed,
            }));
            cx.keys.count_changes(1);
            if is_closed {
                cx.keys.event(EventClasses::MODULE, "ts.add:dest", name);
            }
        }
    }
    Ok(result)
}

/// Removes the rules of a series that have no effect. `destinations` is the result of [`destinations`].
pub(super) fn keep_rules(rules: &mut Vec<series::Rule>, destinations: &[Option<KeyName>]) {
    rules.retain(|rule| destinations.iter().flatten().any(|name| *name == rule.destination));
}

/// Gives a series the name `to`, also in the series that are linked with it. The caller then moves the key.
pub(super) fn rename(cx: &mut Cx<'_>, from: &[u8], to: &[u8]) -> HandlerResult {
    let (mut destinations, mut source) = (destinations(cx, from)?, source(cx, from)?);
    // The key that is overwritten is no longer part of a rule.
    destinations.iter_mut().chain([&mut source]).for_each(|name| _ = name.take_if(|name| **name == *to));
    let name = KeyName::from(to);
    for destination in destinations.iter().flatten() {
        edit(cx, destination, |series| series.edit_links(|links| links.source = Some(name.clone())))?;
    }
    if let Some(source) = &source {
        edit(cx, source, |series| {
            series.edit_links(|links| {
                links.rules.retain(|rule| rule.destination != name);
                let own = links.rules.iter_mut().filter(|rule| *rule.destination == *from);
                own.for_each(|rule| rule.destination = name.clone());
            })
        })?;
    }
    edit(cx, from, |series| {
        series.name = name;
        series.edit_links(|links| {
            links.source = source;
            keep_rules(&mut links.rules, &destinations);
        });
    })
}
