//! Subcommands that start, list and cancel atomic slot migrations: Valkey's MIGRATESLOTS family and Redis' CLUSTER
//! MIGRATION.

use super::arguments::slot;
use super::machine::{refused, require_cluster, settled_for_change, step};
use crate::common::prelude::*;
use crate::exec::import::SlotImportApplier;
use cluster_bus::{CommandError, ID_LEN, MigrationId, NodeId, SlotSet};
use config::text_of;
use migration::{MigrationDirection, MigrationJob, MigrationService, MigrationState};
use protocol::Slot;
use protocol::number::parse_i64;
use session::{DeferredConnAction, WaitCondition};
use std::sync::Arc;

fn migrations<'a>(cx: &Cx<'a>) -> Result<&'a Arc<MigrationService>, ReplyError> {
    cx.server.migrations.as_ref().ok_or(ReplyError::CLUSTER_DISABLED)
}

fn error(text: impl std::fmt::Display) -> ReplyError {
    ReplyError::new(format!("ERR {text}"))
}

/// Consumes slot ranges from the front of `words`, up to the first non-numeric word. Returns the slots and the ranges
/// formatted as text.
fn take_ranges(cx: &Cx<'_>, words: &mut &[&[u8]]) -> Result<(SlotSet, String), ReplyError> {
    let routing = require_cluster(cx)?.routing();
    let mut slots = SlotSet::default();
    let mut ranges = Vec::<(Slot, Slot)>::new();
    let mut owner = None;
    while let [first, rest @ ..] = *words
        && parse_i64(first).is_some()
    {
        let first = slot(first)?;
        let last = slot(rest.first().ok_or_else(|| error("No end slot for final slot range"))?)?;
        if first > last {
            return Err(error(format_args!(
                "Start slot number {first} is greater than end slot number {last}."
            )));
        }
        for slot in (first.get()..=last.get()).filter_map(Slot::new) {
            let own = routing
                .owner_index(slot)
                .ok_or_else(|| error(format_args!("Slot {slot} has no node served.")))?;
            if *owner.get_or_insert(own) != own {
                return Err(error("Requested slots span multiple shards"));
            }
            if !slots.insert(slot)
                && let Some((from, to)) = ranges.iter().find(|(from, to)| (*from..=*to).contains(&slot))
            {
                return Err(error(format_args!(
                    "Slot range {first}-{last} overlaps with previous range {from}-{to}."
                )));
            }
        }
        ranges.push((first, last));
        *words = &rest[1..];
    }
    let text: Vec<String> = ranges.iter().map(|(first, last)| format!("{first}-{last}")).collect();
    if slots.is_empty() { Err(error("No slot ranges specified")) } else { Ok((slots, text.join(" "))) }
}

/// Consumes the next word if it matches. Ignores a trailing NUL, which `valkey-cli` appends to SLOTSRANGE.
fn take_word(words: &mut &[&[u8]], word: &str) -> bool {
    words
        .first()
        .is_some_and(|first| first.strip_suffix(b"\0").unwrap_or(first).eq_ignore_ascii_case(word.as_bytes()))
        && words.split_off_first().is_some()
}

pub(super) fn migrateslots(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let cluster = settled_for_change(cx)?;
    let migrations = migrations(cx)?;
    cluster.view(|machine| machine.check_migrations()).map_err(refused)?;
    let all: Vec<&[u8]> = args.rest().collect();
    let routing = cluster.routing();
    let mut words = &all[..];
    let mut exports = Vec::<((SlotSet, String), _, _)>::new();
    while !words.is_empty() {
        if !take_word(&mut words, "SLOTSRANGE") {
            return Err(ReplyError::SYNTAX);
        }
        let (slots, text) = take_ranges(cx, &mut words)?;
        if !slots.iter().all(|slot| routing.is_mine(slot)) {
            return Err(refused(CommandError::NotServedHere));
        }
        if exports.iter().any(|((others, _), ..)| slots.iter().any(|slot| others.contains(slot))) {
            return Err(error("Slot ranges in migrations overlap"));
        }
        let id = take_word(&mut words, "NODE")
            .then(|| words.split_off_first())
            .flatten()
            .ok_or(ReplyError::SYNTAX)?;
        let problem = if id.len() == ID_LEN { "Unknown" } else { "Invalid" };
        let target = NodeId::parse(id)
            .ok_or_else(|| error(format_args!("{problem} node name: {}", id.escape_ascii())))?;
        cluster.view(|machine| machine.check_export(&slots, &target)).map_err(refused)?;
        let mut login = None;
        if take_word(&mut words, "AUTH") {
            let [user, password, rest @ ..] = words else { return Err(ReplyError::SYNTAX) };
            login = Some((text_of(user), text_of(password)));
            words = rest;
        }
        exports.push(((slots, text), target, login));
    }
    for (slots, target, login) in exports {
        migrations.export(MigrationService::new_name(), slots, target, login).map_err(refused)?;
    }
    cx.reply.ok();
    Ok(())
}

pub(super) fn getslotmigrations(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    let jobs = migrations(cx)?.jobs();
    cx.reply.array(jobs.len());
    for job in jobs {
        let status = job.status();
        let operation = job.operation().into_str().to_uppercase();
        cx.reply.map(12);
        reply_texts(
            cx,
            [
                ("name", job.name().as_str()),
                ("operation", &operation),
                ("slot_ranges", job.ranges()),
                ("target_node", job.target().as_str()),
                ("source_node", job.source().as_str()),
            ],
        );
        reply_numbers(
            cx,
            [
                ("create_time", job.created_ms() / 1000),
                ("last_update_time", status.changed_ms / 1000),
                ("last_ack_time", job.acked_ms() / 1000),
            ],
        );
        reply_texts(cx, [("state", status.state.into_str()), ("message", &status.message())]);
        reply_numbers(
            cx,
            [("cow_size", job.copied_bytes() as i64), ("remaining_repl_size", job.lag_bytes() as i64)],
        );
    }
    Ok(())
}

fn reply_texts<const N: usize>(cx: &mut Cx<'_>, fields: [(&str, &str); N]) {
    fields.iter().flat_map(|(name, text)| [name, text]).for_each(|word| cx.reply.bulk(word.as_bytes()));
}

fn reply_numbers<const N: usize>(cx: &mut Cx<'_>, fields: [(&str, i64); N]) {
    for (name, number) in fields {
        cx.reply.bulk(name.as_bytes());
        cx.reply.integer(number);
    }
}

pub(super) fn cancelslotmigrations(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    let cluster = settled_for_change(cx)?;
    let migrations = migrations(cx)?;
    let mut exports = migrations.running();
    exports.retain(|job| job.operation() == MigrationDirection::Export);
    if exports.is_empty() {
        return Err(error("No migrations ongoing"));
    }
    exports.iter().for_each(|job| _ = migrations.cancel(job));
    step(cx, cluster, |_, _| ());
    cx.reply.ok();
    Ok(())
}

/// Handles CLUSTER SYNCSLOTS from another master. ESTABLISH hands the connection over to an import job. EXPORT asks
/// this node to start exporting slots.
pub(in crate::admin) fn syncslots(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let cluster = require_cluster(cx)?;
    let migrations = migrations(cx)?;
    let subcommand = args.bytes()?.to_ascii_uppercase();
    let peer_word = match &subcommand[..] {
        b"ESTABLISH" if cx.may_wait() => "SOURCE",
        b"EXPORT" => "TARGET",
        // CAPA has no reply.
        b"CAPA" if cx.may_wait() => return Ok(()),
        b"ACK" | b"SNAPSHOT-EOF" | b"REQUEST-PAUSE" | b"PAUSED" | b"REQUEST-FAILOVER"
        | b"FAILOVER-GRANTED" => {
            return Err(error(format_args!(
                "CLUSTER SYNCSLOTS {} should only be used by slot migration clients",
                subcommand.escape_ascii()
            )));
        }
        _ => return Err(ReplyError::SYNTAX),
    };
    cluster.view(|machine| machine.check_migrations()).map_err(refused)?;
    let all: Vec<&[u8]> = args.rest().collect();
    let mut words = &all[..];
    let mut name = None;
    let mut peer = None;
    let mut slots = None;
    while !words.is_empty() {
        if name.is_none() && take_word(&mut words, "NAME") {
            name = Some(
                words.split_off_first().and_then(|id| MigrationId::parse(id)).ok_or(ReplyError::SYNTAX)?,
            );
        } else if peer.is_none() && take_word(&mut words, peer_word) {
            peer = Some(words.split_off_first().and_then(|id| NodeId::parse(id)).ok_or(ReplyError::SYNTAX)?);
        } else if slots.is_none() && take_word(&mut words, "SLOTSRANGE") {
            slots = Some(take_ranges(cx, &mut words)?);
        } else {
            return Err(ReplyError::SYNTAX);
        }
    }
    let (Some(name), Some(peer), Some(slots)) = (name, peer, slots) else { return Err(ReplyError::SYNTAX) };
    if subcommand == b"EXPORT" {
        migrations.export(name, slots, peer, None).map_err(refused)?;
        cx.reply.ok();
        return Ok(());
    }
    cluster.view(|machine| machine.check_import(&slots.0, &peer)).map_err(refused)?;
    let (migrations, importer) =
        (migrations.clone(), Box::new(SlotImportApplier::new(cx.server.clone(), migrations, cx.session)));
    let import = move |socket| migrations.import((name, peer), slots, socket, importer);
    cx.session.ask(DeferredConnAction::ShareSocket(Box::new(import)));
    cx.wait = Some(WaitCondition::HandedOver);
    Ok(())
}

/// CLUSTER MIGRATION: Redis' interface for starting, canceling and listing atomic slot migrations.
pub(super) fn migration(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let migrations = migrations(cx)?;
    if args.flag("IMPORT") {
        return import(cx, args);
    }
    let is_status = args.flag("STATUS");
    if !is_status && !args.flag("CANCEL") {
        return Err(error("unknown argument"));
    }
    let id = match () {
        () if args.flag("ALL") => None,
        () if args.flag("ID") => Some(args.next_opt().ok_or_else(|| ReplyError::arity(cx.name()))?),
        () => return Err(error("unknown argument")),
    };
    args.finish().map_err(|_| ReplyError::arity(cx.name()))?;
    let mut jobs = migrations.jobs();
    jobs.retain(|job| id.is_none_or(|id| id == job.name().as_bytes()));
    if is_status {
        cx.reply.array(jobs.len());
        jobs.iter().for_each(|job| reply_task(cx, job));
    } else {
        cx.reply.integer(jobs.iter().filter(|job| migrations.cancel(job)).count() as i64);
    }
    Ok(())
}

fn import(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let cluster = require_cluster(cx)?;
    let migrations = migrations(cx)?;
    let slots: SlotSet = super::slots::parse_distinct_ranges(cx, args)?;
    let routing = cluster.routing();
    if !routing.myself().is_master {
        return Err(error("slot migration not allowed on replica."));
    }
    let mut first = None;
    for slot in slots.iter() {
        let owner = routing.owner(slot).ok_or_else(|| error(format_args!("slot has no owner: {slot}")))?.id;
        if *first.get_or_insert(owner) != owner {
            return Err(error("slots belong to different source nodes"));
        }
    }
    let source = first.ok_or(ReplyError::SYNTAX)?;
    if source == routing.myself().id {
        return Err(error("this node is already the owner of the slot range"));
    }
    cluster.view(|machine| machine.check_import(&slots, &source)).map_err(refused)?;
    let overlaps = |job: &Arc<MigrationJob>| {
        job.status().state == MigrationState::Connecting
            && slots.iter().any(|slot| job.slots().contains(slot))
    };
    if migrations.running().iter().any(overlaps) {
        return Err(refused(CommandError::AlreadyImporting));
    }
    cx.reply.bulk(migrations.request(slots, source).as_bytes());
    Ok(())
}

/// Replies with a job in the task format of Redis' CLUSTER MIGRATION STATUS.
fn reply_task(cx: &mut Cx<'_>, job: &MigrationJob) {
    let status = job.status();
    let state = match status.state {
        MigrationState::Success => "completed",
        MigrationState::Cancelled => "canceled",
        state => state.into_str(),
    };
    cx.reply.map(12);
    reply_texts(
        cx,
        [
            ("id", job.name().as_str()),
            ("slots", &job.slots().text(" ")),
            ("source", job.source().as_str()),
            ("dest", job.target().as_str()),
            ("operation", if job.operation() == MigrationDirection::Export { "migrate" } else { "import" }),
            ("state", state),
            ("last_error", &status.message()),
        ],
    );
    reply_numbers(
        cx,
        [
            ("retries", 0),
            ("create_time", job.created_ms()),
            ("start_time", job.created_ms()),
            ("end_time", if status.state.is_final() { status.changed_ms } else { -1 }),
            ("write_pause_ms", (job.hold_micros() / 1000) as i64),
        ],
    );
}
