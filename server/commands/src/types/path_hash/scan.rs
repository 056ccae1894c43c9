//! The commands that iterate over the paths of a path hash, or over the fields of one path.

use super::{READS, option_number};
use crate::common::prelude::*;
use crate::common::{ScanOptions, reply_empty_scan, reply_scan, scan_cursor};
use keyspace::types::path_hash::PathHashValue;

const DEFAULT_COUNT: usize = 10;
/// A cursor of PHPATHSCAN is 0, or this tag and the last returned path in hexadecimal.
const CURSOR_TAG: &str = "1:";

/// Reads COUNT, and the option named `filter`. Neither may be repeated.
fn scan_options<'a>(args: &mut Args<'a>, filter: &str) -> Result<(usize, Option<&'a [u8]>), ReplyError> {
    let (mut count, mut text) = (None, None);
    while !args.is_empty() {
        if count.is_none() && args.flag("COUNT") {
            count = Some(option_number(args, 1)?);
        } else if text.is_none() && args.flag(filter) {
            text = Some(args.next_opt().ok_or(ReplyError::SYNTAX)?);
        } else {
            return Err(ReplyError::SYNTAX);
        }
    }
    Ok((count.unwrap_or(DEFAULT_COUNT), text))
}

fn phscan(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let (key, path) = (args.key()?, args.bytes()?);
    // Redis' scans accept these cursors, but Valkey's do not.
    if matches!(args.peek(), Some([] | [b'-', b'1'..=b'9', ..])) {
        return Err(ReplyError::INVALID_CURSOR);
    }
    let cursor = scan_cursor(args)?;
    let (count, pattern) = scan_options(args, "MATCH")?;
    let value = cx.keys.typed::<PathHashValue>(key)?;
    let Some(fields) = value.as_ref().and_then(|value| value.get(path)) else {
        reply_empty_scan(&mut cx.reply);
        return Ok(());
    };
    let options = ScanOptions { count, pattern, type_name: None, only_names: false };
    reply_scan(&mut cx.reply, &options, cursor, |cursor, found| {
        fields.stored().scan(cursor, |name, value| {
            if found.offer(name) {
                found.push(value);
            }
        })
    });
    Ok(())
}

/// Returns the least path that a scan with this cursor can return.
fn scan_start(cursor: &[u8], prefix: &[u8]) -> Result<Vec<u8>, ReplyError> {
    if cursor == b"0" {
        return Ok(prefix.to_vec());
    }
    let last =
        cursor.strip_prefix(CURSOR_TAG.as_bytes()).and_then(|hex| base16ct::mixed::decode_vec(hex).ok());
    let mut start = last.ok_or(ReplyError::INVALID_CURSOR)?;
    if !start.starts_with(prefix) {
        return Err(ReplyError::fixed("ERR cursor does not belong to the requested prefix"));
    }
    start.push(0);
    Ok(start)
}

fn phpathscan(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let (key, cursor) = (args.key()?, args.bytes()?);
    let (count, prefix) = scan_options(args, "PREFIX")?;
    let prefix = prefix.unwrap_or_default();
    let start = scan_start(cursor, prefix)?;
    let Some(value) = cx.keys.typed::<PathHashValue>(key)? else {
        reply_empty_scan(&mut cx.reply);
        return Ok(());
    };
    let (mut paths, header_at) = (value.paths_from(&start), cx.reply.out.len());
    let (mut found, mut last, mut next_cursor) = (0, Vec::new(), None);
    while let Some((path, _)) = paths.advance().filter(|(path, _)| path.starts_with(prefix)) {
        if found == count {
            next_cursor = Some([CURSOR_TAG, &base16ct::lower::encode_string(&last)].concat());
            break;
        }
        cx.reply.bulk(path);
        found += 1;
        if found == count {
            last = path.to_vec();
        }
    }
    cx.reply.insert_at(header_at, |reply| {
        reply.array(2);
        reply.bulk(next_cursor.as_deref().unwrap_or("0").as_bytes());
        reply.array(found);
    });
    Ok(())
}

pub(super) const COMMANDS: &[CommandSpec] = &[
    row::path_hash("phscan", -4, flags!(READONLY), phscan)
        .keys(READS)
        .since("9.2.0")
        .summary("Returns the next batch of fields under one path of a path hash.")
        .complexity("O(L+C) per call, for a path of L bytes and a COUNT of C.")
        .syntax("key:key path cursor:integer [MATCH=pattern:pattern] [COUNT=count:integer]")
        .tips(&[CommandTip::NondeterministicOutput]),
    row::path_hash("phpathscan", -3, flags!(READONLY), phpathscan)
        .keys(READS)
        .since("9.2.0")
        .summary("Returns the next batch of the sorted paths of a path hash.")
        .complexity("O(L+R) per call, for a cursor of L bytes and a reply of R bytes.")
        .syntax("key:key cursor [PREFIX=prefix] [COUNT=count:integer]"),
];
