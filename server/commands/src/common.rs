//! Helpers shared by the command families, such as parsers for bounded numbers and SCAN options, and replies for
//! collection elements.

pub(crate) mod digest;
pub(crate) mod expiry;
pub(crate) mod help;
pub(crate) mod portable;
pub(crate) mod memory_check;
pub(crate) mod optional_types;
pub(crate) mod row;
pub(crate) mod search_thread;
pub(crate) mod type_commands;

/// Names that every family imports.
pub(crate) mod prelude {
    pub(crate) use super::row;
    pub(crate) use crate::exec::Cx;
    pub(crate) use crate::exec::handlers::{CommandSpec, HandlerResult};
    pub(crate) use command_table::CommandTip;
    pub(crate) use command_table::{DatabaseSpec, KeySpec};
    pub(crate) use config::{EventClasses, Identity};
    pub(crate) use keyspace::{Entry, NewValue, Object, Type, ValueRef};
    pub(crate) use protocol::{Args, ErrorKind, ReplyError};
    pub(crate) use session::SessionFlags;
}

use crate::common::prelude::*;
use crate::exec::permissions::{database_scope, deny, restricted_user};
use acl::{AclLogContext, DenialReason};
use keyspace::listpack::Element;
use keyspace::types::number::{DoubleText, double_as_i64, parse_double};
use os::clock;
use protocol::number::parse_i64;
use protocol::{Argv, Module, ReplyWriter, RespVersion, glob};

/// Replies with an element of a collection as a bulk string.
#[inline]
pub(crate) fn element(reply: &mut ReplyWriter<'_>, element: Element<'_>) {
    reply.bulk(element.text(&mut itoa::Buffer::new()));
}

/// Replies with the score of a sorted set's member.
#[inline]
pub(crate) fn score(reply: &mut ReplyWriter<'_>, score: f64) {
    match double_as_i64(score) {
        // Most scores are integers, which need no copy. Zero can have a sign.
        Some(integer) if integer != 0 => reply.double_text(itoa::Buffer::new().format(integer).as_bytes()),
        _ => reply.double_text(&DoubleText::of(score)),
    }
}

/// Replies with a map of integers, whose names are simple strings.
pub(crate) fn numbers_by_name(reply: &mut ReplyWriter<'_>, fields: &[(&str, u64)]) {
    reply.map(fields.len());
    for (name, number) in fields {
        reply.simple(name);
        reply.integer(*number as i64);
    }
}

/// Reads an integer from `min` to `max`. The error names both bounds.
pub(crate) fn bounded(args: &mut Args<'_>, min: i64, max: i64) -> Result<i64, ReplyError> {
    let n = args.i64()?;
    if (min..=max).contains(&n) {
        return Ok(n);
    }
    Err(ReplyError::new(format!("ERR value is out of range, value must between {min} and {max}")))
}

/// Reads how many random elements to return. If negative, an element may be returned several times.
/// `i64::MIN` is refused, because it has no absolute value.
pub(crate) fn random_count(args: &mut Args<'_>) -> Result<i64, ReplyError> {
    bounded(args, -i64::MAX, i64::MAX)
}

/// Reads a non-negative element count. Negative and non-integer arguments produce the same error.
pub(crate) fn positive(args: &mut Args<'_>) -> Result<usize, ReplyError> {
    args.i64_in(0..=i64::MAX, ReplyError::MUST_BE_POSITIVE).map(|n| n as usize)
}

/// Reads an integer of at least `min`. Returns `error` for any other argument.
pub(crate) fn at_least(args: &mut Args<'_>, min: i64, error: &'static str) -> Result<i64, ReplyError> {
    args.i64_in(min..=i64::MAX, ReplyError::fixed(error))
}

pub(crate) const NUMKEYS: &str = "ERR numkeys should be greater than 0";
pub(crate) const COUNT: &str = "ERR count should be greater than 0";

/// Reads `numkeys key [key …]` of LMPOP and ZMPOP. At least one more argument must follow.
pub(crate) fn keys_to_pop<'a>(args: &mut Args<'a>) -> Result<Vec<&'a [u8]>, ReplyError> {
    let numkeys = at_least(args, 1, NUMKEYS)?;
    if numkeys >= args.left() as i64 {
        return Err(ReplyError::SYNTAX);
    }
    (0..numkeys).map(|_| args.key()).collect()
}

/// Reads `[COUNT n]`, the last arguments of LMPOP and ZMPOP. The default is 1.
pub(crate) fn count_to_pop(args: &mut Args<'_>) -> Result<usize, ReplyError> {
    let mut count = None;
    while !args.is_empty() {
        if count.is_some() || !args.flag("COUNT") || args.is_empty() {
            return Err(ReplyError::SYNTAX);
        }
        count = Some(at_least(args, 1, COUNT)?);
    }
    Ok(count.unwrap_or(1) as usize)
}

/// Reads `nummembers member …`, which follow the word MEMBERS.
pub(crate) fn counted_members<'a>(args: &mut Args<'a>) -> Result<protocol::Argv<'a>, ReplyError> {
    let count = at_least(args, 1, "ERR Number of members must be a positive integer")?;
    args.take(count as usize)
        .ok_or(ReplyError::fixed("ERR The `nummembers` parameter must match the number of arguments"))
}

/// Parses a blocking command's timeout and returns its deadline on the [`clock::steady_ms`] clock. Returns `None` for a
/// timeout of 0, which means no deadline.
pub(crate) fn deadline_ms(seconds: &[u8], now_ms: i64) -> Result<Option<i64>, ReplyError> {
    let seconds = parse_double(seconds).ok_or(ReplyError::TIMEOUT_NOT_FLOAT)?;
    let timeout_ms = seconds * 1000.0;
    if timeout_ms > i64::MAX as f64 {
        return Err(ReplyError::TIMEOUT_OUT_OF_RANGE);
    }
    deadline(timeout_ms.ceil() as i64, now_ms)
}

/// Like [`deadline_ms`], but takes a timeout in milliseconds.
pub(crate) fn deadline(timeout_ms: i64, now_ms: i64) -> Result<Option<i64>, ReplyError> {
    match timeout_ms {
        ..0 => Err(ReplyError::TIMEOUT_NEGATIVE),
        0 => Ok(None),
        // Match Redis, which rejects a timeout that overflows when added to the wall-clock time.
        _ if timeout_ms.checked_add(now_ms).is_none() => Err(ReplyError::TIMEOUT_OUT_OF_RANGE),
        // Add 1 ms so that the timeout never fires early: part of the current millisecond has already passed.
        _ => Ok(Some((clock::steady_ms() + 1).saturating_add(timeout_ms))),
    }
}

/// The options of HRANDFIELD and ZRANDMEMBER.
pub(crate) struct RandomMemberOptions {
    pub count: i64,
    /// WITHVALUES or WITHSCORES.
    pub pairs: bool,
}

impl RandomMemberOptions {
    /// Reads the options; `word` is WITHVALUES or WITHSCORES. Returns `None` if there is no count: the reply
    /// is then a single element, not an array.
    pub(crate) fn parse(args: &mut Args<'_>, word: &str) -> Result<Option<RandomMemberOptions>, ReplyError> {
        if args.is_empty() {
            return Ok(None);
        }
        let count = random_count(args)?;
        let pairs = args.flag(word);
        args.finish()?;
        if pairs && !(-i64::MAX / 2..=i64::MAX / 2).contains(&count) {
            return Err(ReplyError::OUT_OF_RANGE);
        }
        Ok(Some(RandomMemberOptions { count, pairs }))
    }

    /// Writes the array header for `len` elements. In RESP2 a pair is two elements of that array.
    pub(crate) fn head(&self, reply: &mut ReplyWriter<'_>, len: usize) {
        reply.array(if self.pairs && reply.resp == RespVersion::V2 { 2 * len } else { len });
    }

    /// Writes the array header of one pair, which only RESP3 has.
    pub(crate) fn pair(&self, reply: &mut ReplyWriter<'_>) {
        if self.pairs && reply.resp == RespVersion::V3 {
            reply.array(2);
        }
    }
}

/// Calls `write` in batches to reply with `count` random elements. Stops early if the reply would exceed its size
/// limit.
pub(crate) fn random_rounds(
    reply: &mut ReplyWriter<'_>,
    count: usize,
    mut write: impl FnMut(&mut ReplyWriter<'_>, usize),
) {
    const ROUND: usize = 1024;
    let mut left = count;
    while left > 0 && reply.room_for(left.saturating_mul(b"$0\r\n\r\n".len())).is_some() {
        write(reply, left.min(ROUND));
        left = left.saturating_sub(ROUND);
    }
}

/// Returns the patterns of the keys that the client may read with this command, or `None` for all keys.
pub(crate) fn readable_patterns(cx: &Cx<'_>, args: &Args<'_>) -> Option<Vec<Box<[u8]>>> {
    let scope = database_scope(&cx.server.config, cx.session);
    restricted_user(cx.session)?.rules().readable_patterns(&acl::CommandToCheck::new(
        cx.command,
        args.argv(),
        scope,
    ))
}

/// Logs a denial that a handler has found, and returns the error. The second part of `denial` names what was denied.
pub(crate) fn refuse(cx: &Cx<'_>, argv: Argv<'_>, denial: (DenialReason, &[u8])) -> ReplyError {
    let context = match (cx.in_script, cx.in_transaction) {
        (true, _) => AclLogContext::Lua,
        (false, true) => AclLogContext::Multi,
        (false, false) => AclLogContext::Toplevel,
    };
    acl::no_perm(&deny(cx.server, cx.session, (cx.command, argv), context, denial))
}

/// Reads the cursor of a SCAN command. The syntax is that of C's `strtoul`, but leading whitespace is rejected.
pub(crate) fn scan_cursor(args: &mut Args<'_>) -> Result<u64, ReplyError> {
    let text = args.bytes()?;
    let (negative, digits) = match text {
        [b'-', rest @ ..] => (true, rest),
        [b'+', rest @ ..] => (false, rest),
        _ => (false, text),
    };
    if text.is_empty() {
        return Ok(0);
    }
    if digits.is_empty() || !digits.iter().all(u8::is_ascii_digit) {
        return Err(ReplyError::INVALID_CURSOR);
    }
    let value = std::str::from_utf8(digits).ok().and_then(|digits| digits.parse::<u64>().ok());
    let value = value.ok_or(ReplyError::INVALID_CURSOR)?;
    Ok(if negative { value.wrapping_neg() } else { value })
}

/// The kind of elements that a SCAN command iterates over. It determines the available options.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ScanElementKind {
    Keys,
    /// The fields of a hash.
    Fields,
    /// The members of a set.
    Members,
    /// The members of a sorted set.
    Scored,
}

/// The options of SCAN, HSCAN, SSCAN and ZSCAN.
pub(crate) struct ScanOptions<'a> {
    pub count: usize,
    pub pattern: Option<&'a [u8]>,
    /// SCAN's TYPE.
    pub type_name: Option<&'a [u8]>,
    /// NOVALUES of HSCAN, or NOSCORES of ZSCAN.
    pub only_names: bool,
}

impl<'a> ScanOptions<'a> {
    pub(crate) fn parse(
        args: &mut Args<'a>,
        scanned: ScanElementKind,
        identity: Identity,
    ) -> Result<ScanOptions<'a>, ReplyError> {
        let mut options = ScanOptions { count: 10, pattern: None, type_name: None, only_names: false };
        while !args.is_empty() {
            if args.flag("NOVALUES") {
                if scanned != ScanElementKind::Fields {
                    return Err(ReplyError::fixed("ERR NOVALUES option can only be used in HSCAN"));
                }
                options.only_names = true;
                continue;
            }
            if args.flag("NOSCORES") {
                match (scanned, identity) {
                    (ScanElementKind::Scored, _) => options.only_names = true,
                    (_, Identity::Redis) => return Err(ReplyError::SYNTAX),
                    _ => return Err(ReplyError::fixed("ERR NOSCORES option can only be used in ZSCAN")),
                }
                continue;
            }
            if args.left() < 2 {
                return Err(ReplyError::SYNTAX);
            }
            if args.flag("COUNT") {
                let count = args.i64()?;
                options.count = usize::try_from(count).ok().filter(|&n| n > 0).ok_or(ReplyError::SYNTAX)?;
            } else if args.flag("MATCH") {
                options.pattern = Some(args.bytes()?);
            } else if scanned == ScanElementKind::Keys && args.flag("TYPE") {
                options.type_name = Some(type_name(args, identity)?);
            } else {
                return Err(ReplyError::SYNTAX);
            }
        }
        Ok(options)
    }

    pub(crate) fn admits(&self, name: &[u8]) -> bool {
        self.pattern.is_none_or(|pattern| glob::matches(pattern, name))
    }
}

/// Reads the argument of SCAN's TYPE option. An unknown type is an error when emulating Valkey; in Redis, it just
/// matches no keys.
fn type_name<'a>(args: &mut Args<'a>, identity: Identity) -> Result<&'a [u8], ReplyError> {
    let name = args.bytes()?;
    if identity == Identity::Valkey
        && !Type::ALL.iter().any(|kind| name.eq_ignore_ascii_case(kind.name().as_bytes()))
    {
        return Err(ReplyError::new([b"ERR unknown type name '", name, b"'"].concat()));
    }
    Ok(name)
}

/// The elements that one call of HSCAN, SSCAN or ZSCAN has found.
pub(crate) struct ScanPage<'a> {
    options: &'a ScanOptions<'a>,
    visited: usize,
    items: usize,
    encoded: Vec<u8>,
}

impl ScanPage<'_> {
    /// Adds a field or member if it matches the pattern. Returns whether its value or score must follow.
    #[inline]
    pub(crate) fn offer(&mut self, name: Element<'_>) -> bool {
        self.visited += 1;
        let matches = self.options.admits(name.text(&mut itoa::Buffer::new()));
        if matches {
            self.push(name);
        }
        matches && !self.options.only_names
    }

    pub(crate) fn push(&mut self, item: Element<'_>) {
        element(&mut ReplyWriter::new(&mut self.encoded, RespVersion::V2), item);
        self.items += 1;
    }
}

/// Replies to HSCAN, SSCAN or ZSCAN. `visit` passes the elements at a cursor to [`ScanPage::offer`], and returns the
/// next cursor.
pub(crate) fn reply_scan(
    reply: &mut ReplyWriter<'_>,
    options: &ScanOptions<'_>,
    mut cursor: u64,
    mut visit: impl FnMut(u64, &mut ScanPage<'_>) -> u64,
) {
    let mut found = ScanPage { options, visited: 0, items: 0, encoded: Vec::new() };
    // Limit the number of steps, because a sparse hash table can have long runs of empty buckets.
    for _ in 0..options.count.saturating_mul(10) {
        cursor = visit(cursor, &mut found);
        if cursor == 0 || found.visited >= options.count {
            break;
        }
    }
    reply_cursor(reply, cursor, found.items, &found.encoded);
}

/// Writes the reply to a SCAN command: the next cursor and an array. `found` holds the array's RESP-encoded elements,
/// and `items` is their count.
pub(crate) fn reply_cursor(reply: &mut ReplyWriter<'_>, cursor: u64, items: usize, found: &[u8]) {
    reply.array(2);
    reply.bulk(cursor.to_string().as_bytes());
    reply.array(items);
    reply.raw(found);
}

/// Replies to HSCAN, SSCAN or ZSCAN of a key that does not exist.
pub(crate) fn reply_empty_scan(reply: &mut ReplyWriter<'_>) {
    reply_cursor(reply, 0, 0, b"");
}

/// Parses a signed 32-bit integer.
pub(crate) fn int(text: &[u8]) -> Result<i32, ReplyError> {
    let n = parse_i64(text).ok_or(ReplyError::NOT_INTEGER)?;
    i32::try_from(n).map_err(|_| {
        let text = format!("ERR value is out of range, value must between {} and {}", i32::MIN, i32::MAX);
        ReplyError::new(text)
    })
}

/// Parses the index of a database.
pub(crate) fn database(text: &[u8], databases: usize) -> Result<usize, ReplyError> {
    let index = usize::try_from(int(text)?).ok();
    index.filter(|&index| index < databases).ok_or(ReplyError::DB_OUT_OF_RANGE)
}

/// Ends a STORE command: stores the collection at `key`, or deletes the key if the collection is empty.
/// Replies with the number of elements.
pub(crate) fn store_result<T: type_commands::TypeCommands>(
    cx: &mut Cx<'_>,
    key: &[u8],
    value: T,
    event: &str,
) {
    let class = T::EVENTS;
    let object = value.into_object();
    let len = object.len();
    cx.reply.integer(len as i64);
    if len == 0 {
        delete(cx, key);
        return;
    }
    cx.keys.insert(key, NewValue::Object(object), None);
    cx.keys.changed(key, class, event);
}

/// Deletes `key` and publishes the event `del`. Returns whether the key existed.
pub(crate) fn delete(cx: &mut Cx<'_>, key: &[u8]) -> bool {
    match cx.keys.remove(key) {
        Some(entry) => {
            store::lazyfree::drop_entry(entry);
            cx.keys.changed(key, EventClasses::GENERIC, "del");
            true
        }
        None => false,
    }
}

/// Replies with the modules, for MODULE LIST and HELLO. A Sentinel has none.
pub(crate) fn reply_modules(cx: &mut Cx<'_>) {
    let modules = if cx.server.sentinel.is_some() { &[] } else { &Module::ALL[..] };
    let reply = &mut cx.reply;
    reply.array(modules.len());
    for module in modules {
        reply.map(4);
        reply.text("name");
        reply.text(module.name());
        reply.text("ver");
        reply.integer(module.version());
        reply.text("path");
        reply.text("");
        reply.text("args");
        reply.array(0);
    }
}

/// The maximum number of rows of a sketch that a client creates. Each item is hashed once for every row.
const SKETCH_DEPTH_MAX: u32 = 1024;

/// Fails if a new sketch would have too many rows. `family` is the prefix of the error.
pub(crate) fn check_sketch_depth(cx: &prelude::Cx<'_>, family: &str, depth: u32) -> prelude::HandlerResult {
    if depth > SKETCH_DEPTH_MAX && !cx.session.must_obey() {
        return Err(prelude::ReplyError::new(format!(
            "{family}: the depth is limited to {SKETCH_DEPTH_MAX}"
        )));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::ArgVec;

    #[test]
    fn cursors_are_parsed_as_by_strtoul() {
        let parse = |text: &str| {
            let argv: ArgVec = [text.as_bytes()].into_iter().collect();
            scan_cursor(&mut Args::new(argv.as_argv(), 0)).ok()
        };
        for (text, value) in [
            ("0", Some(0)),
            ("18446744073709551615", Some(u64::MAX)),
            ("-1", Some(u64::MAX)),
            ("+7", Some(7)),
            ("007", Some(7)),
            ("", Some(0)),
            (" 1", None),
            ("1 ", None),
            ("-", None),
            ("18446744073709551616", None),
        ] {
            assert_eq!(parse(text), value, "{text:?}");
        }
    }
}
