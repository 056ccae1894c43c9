//! CLUSTERSCAN: a scan of the whole cluster, slot by slot.
//!
//! The cursor is `origin-{tag}-position`. It is routed like a key, and its hash tag selects the slot. The position is
//! valid only for the hash tables of the process identified by `origin`. Any other process restarts the scan of that
//! slot.
//!
//! A slot that is being migrated is scanned first on the source node and then on the target, so that no key is missed.

use super::arguments::slot;
use super::machine::require_cluster;
use crate::common::prelude::*;
use crate::common::{ScanElementKind, ScanOptions};
use crate::keys::scan::{scan_keys, slot_of_pattern};
use cluster::{Routing, redirect_target};
use config::Identity;
use protocol::number::parse_i64;
use protocol::{ArgVec, SLOT_COUNT, Slot, tags};

/// The `origin` of a cursor that points to the start of a slot, and is therefore valid in any process.
const NO_ORIGIN: &[u8] = b"0";
/// Length of the run ID prefix that identifies this process in a mid-slot cursor.
const ORIGIN_LEN: usize = 8;
/// A cursor prefix for a slot that is being migrated: the source node has been scanned, and the scan continues on the
/// target.
const ON_TARGET: &[u8] = b">";

/// A parsed cursor: the point at which a scan resumes.
#[derive(Clone, Copy)]
struct ClusterScanCursor {
    slot: Slot,
    position: u64,
    is_on_target: bool,
}

impl ClusterScanCursor {
    fn at(slot: Slot) -> ClusterScanCursor {
        ClusterScanCursor { slot, position: 0, is_on_target: false }
    }

    fn parse(text: &[u8], own_origin: &[u8]) -> Option<ClusterScanCursor> {
        let open = text.iter().position(|&b| b == b'{')?;
        let close = open + text[open..].iter().position(|&b| b == b'}')?;
        let origin = text[..open].strip_suffix(b"-")?;
        let position = u64::try_from(parse_i64(text[close + 1..].strip_prefix(b"-")?)?).ok()?;
        let on_target = origin.strip_prefix(ON_TARGET);
        let is_own = on_target.unwrap_or(origin) == own_origin;
        let position = if is_own && position.checked_mul(SLOT_COUNT as u64).is_some() { position } else { 0 };
        Some(ClusterScanCursor { slot: Slot::of(text), position, is_on_target: on_target.is_some() })
    }

    fn text(self, own_origin: &[u8]) -> Vec<u8> {
        let mark = if self.is_on_target { ON_TARGET } else { b"" };
        let origin = if self.position == 0 { NO_ORIGIN } else { own_origin };
        let tag = tags::of(self.slot);
        let tag = tag.split(|&b| b == b'}').next().unwrap_or_default();
        [mark, origin, b"-{", tag, b"}-", self.position.to_string().as_bytes()].concat()
    }
}

/// Splits the arguments into the SLOT value and the options shared with SCAN.
fn split_options(args: &mut Args<'_>) -> Result<(Option<Slot>, ArgVec), ReplyError> {
    let mut only = None;
    let mut others = ArgVec::default();
    while !args.is_empty() {
        if args.left() < 2 {
            others.push(args.bytes()?);
        } else if !args.flag("SLOT") {
            others.push(args.bytes()?);
            others.push(args.bytes()?);
        } else if only.replace(slot(args.bytes()?)?).is_some() {
            return Err(ReplyError::fixed("ERR SLOT option can only be specified once"));
        }
    }
    Ok((only, others))
}

fn clusterscan(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let routing = require_cluster(cx)?.routing();
    let origin = &cx.server.run_id.as_bytes()[..ORIGIN_LEN];
    let text = args.bytes()?;
    let (only, others) = split_options(args)?;
    let options =
        ScanOptions::parse(&mut Args::new(others.as_argv(), 0), ScanElementKind::Keys, Identity::Valkey)?;
    let cursor = (text != b"0")
        .then(|| ClusterScanCursor::parse(text, origin).ok_or(ReplyError::fixed("ERR Invalid cursor")));
    let cursor = cursor.transpose()?;
    if only.zip(cursor).is_some_and(|(only, cursor)| only != cursor.slot) {
        return Err(ReplyError::fixed("ERR Cursor slot mismatch with SLOT argument"));
    }
    // Compute the range of slots left to scan. It is empty if SLOT and MATCH select different slots.
    let bounds = [only, options.pattern.and_then(slot_of_pattern)].into_iter().flatten().map(Slot::get);
    let first = bounds.clone().chain(cursor.map(|cursor| cursor.slot.get())).max().unwrap_or(0);
    let last = bounds.min().unwrap_or(SLOT_COUNT as u16 - 1);
    let (next, items, found) = match cursor {
        _ if first > last => (None, 0, Vec::new()),
        Some(cursor) if cursor.slot.get() == first => scan_from(cx, &routing, cursor, last, &options)?,
        _ => (Slot::new(first).map(ClusterScanCursor::at), 0, Vec::new()),
    };
    cx.reply.array(2);
    cx.reply.bulk(&next.map_or(b"0".to_vec(), |next| next.text(origin)));
    cx.reply.array(items);
    cx.reply.raw(&found);
    Ok(())
}

/// Scans this node's consecutive slots from `cursor` up to `last`. Returns the next cursor, the number of keys found,
/// and the keys encoded as RESP.
fn scan_from(
    cx: &mut Cx<'_>,
    routing: &Routing,
    cursor: ClusterScanCursor,
    last: u16,
    options: &ScanOptions<'_>,
) -> Result<(Option<ClusterScanCursor>, usize, Vec<u8>), ReplyError> {
    let first = cursor.slot;
    let target = routing.migrating_to(first);
    if let Some(target) = target.filter(|_| cursor.is_on_target) {
        let (host, port) = redirect_target(cx.settings, cx.session, target);
        return Err(ReplyError::ask(first, &host, port));
    }
    let is_plain = |slot: &Slot| routing.is_in_my_shard(*slot) && !routing.is_moving(*slot);
    let end = (first.get()..=last).filter_map(Slot::new).take_while(is_plain).last().unwrap_or(first);
    let slot_count = SLOT_COUNT as u64;
    let start = cursor.position * slot_count + u64::from(first.get());
    let found = scan_keys(cx, start, first..=end, options)?;
    let next = match Slot::new((found.cursor % slot_count) as u16).filter(|_| found.cursor != 0) {
        Some(slot) => {
            let is_on_target = routing.importing_from(slot).is_some();
            Some(ClusterScanCursor { slot, position: found.cursor / slot_count, is_on_target })
        }
        None if target.is_some() => {
            Some(ClusterScanCursor { is_on_target: true, ..ClusterScanCursor::at(first) })
        }
        None => Slot::new(end.get() + 1).filter(|slot| slot.get() <= last).map(ClusterScanCursor::at),
    };
    Ok((next, found.count, found.replies))
}

pub(super) const CLUSTERSCAN: CommandSpec =
    row::cluster("clusterscan", -2, flags!(READONLY | WALKS), clusterscan)
        .keys(&[KeySpec::index(1).flags(key!(NOT_KEY))])
        .acl(acl!(KEYSPACE))
        .since("9.1.0")
        .summary("Iterates over the keys of the whole cluster.")
        .complexity("O(COUNT) per call. Empty slots are skipped.")
        .syntax("cursor [MATCH=match-pattern:pattern] [COUNT=count:integer] [TYPE=type] [SLOT=slot:integer]")
        .tips(&[CommandTip::NondeterministicOutput, CommandTip::SpecialRequest, CommandTip::SpecialResponse]);
