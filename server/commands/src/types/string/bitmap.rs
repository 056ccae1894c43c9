//! The bitmap commands. Bit 0 is the most significant bit of the first byte.

use super::{len_of, with_pieces, with_range};
use crate::common::prelude::*;
use command_table::KeyFlags;
use multiversion::multiversion;
use protocol::Argv;
use protocol::number::parse_i64;
use std::ops::Range;

const OFFSET: ReplyError = ReplyError::fixed("ERR bit offset is not an integer or out of range");

/// Parses the offset of a bit. If `width` is given, `#n` means the n-th field of that width.
fn offset(cx: &Cx<'_>, text: &[u8], width: Option<u32>) -> Result<u64, ReplyError> {
    let offset = match (text, width) {
        ([b'#', rest @ ..], Some(width)) => parse_i64(rest).map(|n| n.wrapping_mul(i64::from(width))),
        _ => parse_i64(text),
    };
    let max_bytes = cx.settings.proto_max_bulk_len;
    let is_allowed = |offset: &i64| *offset >= 0 && (cx.session.must_obey() || offset >> 3 < max_bytes);
    offset.filter(is_allowed).map(|offset| offset as u64).ok_or(OFFSET)
}

/// Returns the byte range that contains bits `first..=last`, clamped to `len` bytes.
fn bytes_of((first, last): (u64, u64), len: usize) -> Range<usize> {
    len.min((first / 8) as usize)..len.min((last / 8) as usize + 1)
}

/// Modifies the string at `key`, creating or extending it as needed to include bit `last_changed`.
///
/// Each item of `steps` pairs an inclusive bit range with an operation. `change` is called with the operation and the
/// bytes that cover its range, clamped to the string's length, and returns the number of changes it made. If no step
/// changes anything, extending the string still counts as one change.
fn change_bits<T>(
    cx: &mut Cx<'_>,
    key: &[u8],
    last_changed: u64,
    steps: impl IntoIterator<Item = ((u64, u64), T)>,
    mut change: impl FnMut(T, &mut [u8]) -> usize,
) -> HandlerResult {
    let min_len = (last_changed / 8) as usize + 1;
    let changes = if cx.keys.exists(key) {
        let changes = cx.keys.edit_string(key, |entry| {
            let len = len_of(Some(entry.value())).ok()?;
            let changes = steps.into_iter().map(|(bits, step)| match bytes_of(bits, len.max(min_len)) {
                range if range.is_empty() => Some(change(step, &mut [])),
                range => entry.edit_string(range, |bytes| change(step, bytes)),
            });
            Some(changes.sum::<Option<usize>>()?.max(usize::from(len < min_len)))
        });
        changes.flatten().ok_or(ReplyError::WRONG_TYPE)?
    } else {
        let mut bytes = keyspace::types::string::zeros(min_len);
        let changes = steps.into_iter().map(|(bits, step)| change(step, &mut bytes[bytes_of(bits, min_len)]));
        let changes = changes.sum::<usize>().max(1);
        cx.keys.insert(key, NewValue::made(&mut bytes), None);
        changes
    };
    cx.keys.changed_by(changes, key, EventClasses::STRING | EventClasses::BITMAP, "setbit");
    Ok(())
}

fn bit_at(bytes: &[u8], at: u64) -> bool {
    bytes.get((at / 8) as usize).is_some_and(|byte| byte >> (7 - at % 8) & 1 == 1)
}

fn put_bit(bytes: &mut [u8], at: u64, bit: bool) {
    let mask = 1 << (7 - at % 8);
    let byte = &mut bytes[(at / 8) as usize];
    *byte = if bit { *byte | mask } else { *byte & !mask };
}

fn setbit(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let key = args.key()?;
    let at = offset(cx, args.bytes()?, None)?;
    let bit = args.i64_in(0..=1, ReplyError::fixed("ERR bit is not an integer or out of range"))? == 1;
    let mut before = false;
    change_bits(cx, key, at, [((at, at), ())], |(), bytes| {
        before = bit_at(bytes, at % 8);
        put_bit(bytes, at % 8, bit);
        usize::from(before != bit)
    })?;
    cx.reply.integer(i64::from(before));
    Ok(())
}

fn getbit(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let key = args.key()?;
    let at = offset(cx, args.bytes()?, None)?;
    let range = |len| bytes_of((at, at), len);
    let bit = with_range(cx.keys.get(key).map(Entry::value), range, |bytes| bit_at(bytes, at % 8))?;
    cx.reply.integer(i64::from(bit));
    Ok(())
}

// ---- Ranges ----------------------------------------------------------------------------------------------

/// Parses the optional range unit. Returns true for `BIT`, and false for `BYTE` or no unit.
fn counts_bits(args: &mut Args<'_>) -> Result<bool, ReplyError> {
    if args.is_empty() || args.flag("BYTE") {
        Ok(false)
    } else if args.flag("BIT") {
        Ok(true)
    } else {
        Err(ReplyError::SYNTAX)
    }
}

/// Converts a range of bits or bytes to its first and last bit; `None` if it is empty.
fn bit_range(len: usize, start: i64, end: i64, by_bits: bool) -> Option<(u64, u64)> {
    let unit = if by_bits { 1 } else { 8 };
    let total = len as i64 * 8 / unit;
    let from_end = |n: i64| if n < 0 { (total + n).max(0) } else { n };
    let start = from_end(start);
    let end = from_end(end).min(total - 1);
    (start <= end).then(|| ((start * unit) as u64, (end * unit + unit - 1) as u64))
}

/// Calls `visit` with each contiguous piece of the string that overlaps bits `first..=last`, along with the overlapping
/// range relative to that piece. Stops as soon as `visit` returns a bit position, and converts it to a position in the
/// whole string.
fn search_pieces(
    entry: &Entry,
    (first, last): (u64, u64),
    mut visit: impl FnMut(&[u8], (u64, u64)) -> Option<u64>,
) -> Result<Option<u64>, ReplyError> {
    with_pieces(Some(entry.value()), bytes_of((first, last), usize::MAX), |pieces| {
        let mut start = first / 8 * 8;
        for piece in pieces {
            let end = start + 8 * piece.len() as u64;
            if let Some(found) = visit(piece, (first.saturating_sub(start), last.min(end - 1) - start)) {
                return Some(start + found);
            }
            start = end;
        }
        None
    })
}

/// Adds three words at each bit position separately. Returns the low bits and the high bits of the 64 sums.
#[inline(always)]
fn carry_save_add(a: u64, b: u64, c: u64) -> (u64, u64) {
    (a ^ b ^ c, (a & b) | ((a ^ b) & c))
}

/// Counts the set bits. Carry-save addition reduces every seven words to three before they are counted.
#[multiversion(targets(
    "x86_64+avx512f+avx512vpopcntdq+popcnt",
    "x86_64+avx2+popcnt",
    "x86_64+sse4.2+popcnt"
))]
fn count_ones(bytes: &[u8]) -> u64 {
    // Reading several regions in parallel gives higher memory bandwidth than one sequential scan.
    const PARTS: usize = 7;
    const CACHE_LINE_WORDS: usize = 8;
    let (words, rest) = bytes.as_chunks::<8>();
    let per_part = words.len() / (PARTS * CACHE_LINE_WORDS) * CACHE_LINE_WORDS;
    let word = |part: usize, at: usize| u64::from_ne_bytes(words[part * per_part..][..per_part][at]);
    let mut count = 0;
    for at in 0..per_part {
        let (ones, twos_a) = carry_save_add(word(0, at), word(1, at), word(2, at));
        let (ones, twos_b) = carry_save_add(ones, word(3, at), word(4, at));
        let (ones, twos_c) = carry_save_add(ones, word(5, at), word(6, at));
        let (twos, fours) = carry_save_add(twos_a, twos_b, twos_c);
        count += u64::from(ones.count_ones())
            + 2 * u64::from(twos.count_ones())
            + 4 * u64::from(fours.count_ones());
    }
    for word in &words[PARTS * per_part..] {
        count += u64::from(u64::from_ne_bytes(*word).count_ones());
    }
    count + rest.iter().map(|byte| u64::from(byte.count_ones())).sum::<u64>()
}

fn count_bits(bytes: &[u8], (first, last): (u64, u64)) -> u64 {
    let bytes = &bytes[(first / 8) as usize..=(last / 8) as usize];
    let before = bytes[0] & !(0xff >> (first % 8));
    let after = bytes[bytes.len() - 1] & ((1 << (7 - last % 8)) - 1);
    count_ones(bytes) - u64::from(before.count_ones()) - u64::from(after.count_ones())
}

fn bitcount(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let key = args.key()?;
    let (start, end) = match args.left() {
        0 => (0, Ok(-1)),
        1 => (args.i64()?, Ok(-1)),
        2 | 3 => (args.i64()?, args.i64()),
        _ => return Err(ReplyError::SYNTAX),
    };
    // If both `end` and the unit are invalid, Valkey reports the unit, whereas Redis reports `end`.
    let (end, by_bits) = match (end, counts_bits(args)) {
        (_, Err(error)) if cx.settings.identity == Identity::Valkey => return Err(error),
        (end, by_bits) => (end?, by_bits?),
    };
    let is_reversed = start < 0 && end < 0 && start > end;
    let mut count = 0;
    if let Some(found) = cx.keys.get(key)
        && let Some(range) = bit_range(len_of(Some(found.value()))?, start, end, by_bits)
        && !is_reversed
    {
        search_pieces(found, range, |bytes, range| {
            count += count_bits(bytes, range);
            None
        })?;
    }
    cx.reply.integer(count as i64);
    Ok(())
}

/// Returns the first position in a range where the bit has the value `bit`.
fn find_bit(bytes: &[u8], (first, last): (u64, u64), bit: bool) -> Option<u64> {
    let (first_byte, last_byte) = ((first / 8) as usize, (last / 8) as usize);
    // Returns a mask of the bits in byte `at` that equal `bit` and lie within the range.
    let sought = |at: usize| {
        let mut byte = if bit { bytes[at] } else { !bytes[at] };
        if at == first_byte {
            byte &= 0xff >> (first % 8);
        }
        if at == last_byte {
            byte &= 0xff << (7 - last % 8);
        }
        byte
    };
    let position = |at: usize| at as u64 * 8 + u64::from(sought(at).leading_zeros());
    if sought(first_byte) != 0 {
        return Some(position(first_byte));
    }
    let rest = &bytes[first_byte + 1..=last_byte];
    let at = first_byte + 1 + first_other(rest, if bit { 0 } else { 0xff })?;
    (sought(at) != 0).then(|| position(at))
}

/// Returns the index of the first byte that differs from `byte`.
fn first_other(bytes: &[u8], byte: u8) -> Option<usize> {
    let (blocks, _) = bytes.as_chunks::<32>();
    let start = blocks.iter().take_while(|block| **block == [byte; 32]).count() * 32;
    bytes[start..].iter().position(|other| *other != byte).map(|at| start + at)
}

fn bitpos(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let key = args.key()?;
    let bit = match args.i64()? {
        0 => false,
        1 => true,
        _ => return Err(ReplyError::fixed("ERR The bit argument must be 1 or 0.")),
    };
    let (start, has_end) = match args.left() {
        0 => (0, false),
        left @ 1..=3 => (args.i64()?, left > 1),
        _ => return Err(ReplyError::SYNTAX),
    };
    let end = if has_end { args.bytes()? } else { b"-1" };
    let by_bits = counts_bits(args)?;
    let end = parse_i64(end).ok_or(ReplyError::NOT_INTEGER)?;
    let Some(found) = cx.keys.get(key) else {
        cx.reply.integer(if bit { -1 } else { 0 });
        return Ok(());
    };
    let Some(range) = bit_range(len_of(Some(found.value()))?, start, end, by_bits) else {
        cx.reply.integer(-1);
        return Ok(());
    };
    let pos = match search_pieces(found, range, |bytes, range| find_bit(bytes, range, bit))? {
        Some(at) => at as i64,
        // If no end was given, treat the string as padded on the right with zeros.
        None if !bit && !has_end => range.1 as i64 + 1,
        None => -1,
    };
    cx.reply.integer(pos);
    Ok(())
}

/// Calls `visit` with each position in a range where the bit has the value `bit`, until it returns false. Returns that
/// position.
fn each_bit(
    bytes: &[u8],
    (first, last): (u64, u64),
    bit: bool,
    mut visit: impl FnMut(u64) -> bool,
) -> Option<u64> {
    let mut from = first;
    while from <= last {
        // Skip to the next match, and then take all matches in the word that begins with its byte.
        let found = find_bit(bytes, (from, last), bit)?;
        let (start, rest) = (found / 8 * 8, &bytes[(found / 8) as usize..]);
        let word = u64::from_be_bytes(std::array::from_fn(|at| rest.get(at).copied().unwrap_or(0)));
        let mut matches = (if bit { word } else { !word }).reverse_bits() & u64::MAX << (found - start);
        while matches != 0 {
            let at = start + u64::from(matches.trailing_zeros());
            if at > last {
                return None;
            }
            if !visit(at) {
                return Some(at);
            }
            matches &= matches - 1;
        }
        from = start + 64;
    }
    None
}

fn bitrangeintarray(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let (key, start, end) = (args.key()?, args.i64()?, args.i64()?);
    let (mut by_bits, mut bit, mut limit) = (false, true, usize::MAX);
    while !args.is_empty() {
        if args.flag("ZEROS") {
            bit = false;
        } else if args.left() > 1 && args.flag("LIMIT") {
            limit =
                usize::try_from(args.i64()?).map_err(|_| ReplyError::fixed("ERR LIMIT can't be negative"))?;
        } else {
            by_bits = counts_bits(args)?;
        }
    }
    let is_reversed = start < 0 && end < 0 && start > end;
    let (reply, mut count) = (&mut cx.reply, 0);
    let reply_start = reply.out.len();
    if let Some(found) = cx.keys.get(key)
        && let Some(range) = bit_range(len_of(Some(found.value()))?, start, end, by_bits)
        && !is_reversed
        && limit > 0
    {
        let mut list = |range: (u64, u64), limit: usize| {
            let mut piece_start = range.0 / 8 * 8;
            search_pieces(found, range, |bytes, range| {
                let stopped_at = each_bit(bytes, range, bit, |at| {
                    reply.integer((piece_start + at) as i64);
                    count += 1;
                    count < limit && reply.overflow.is_none()
                });
                piece_start += 8 * bytes.len() as u64;
                stopped_at
            })
        };
        // In a range of bytes, the byte that reaches the limit is completed.
        if let Some(last) = list(range, limit)?.filter(|last| !by_bits && last % 8 < 7) {
            list((last + 1, last | 7), usize::MAX)?;
        }
    }
    reply.insert_at(reply_start, |reply| reply.array(count));
    Ok(())
}

// ---- BITFIELD --------------------------------------------------------------------------------------------

#[derive(Clone, Copy)]
enum OverflowMode {
    Wrap,
    Saturate,
    Fail,
}

/// An integer field of BITFIELD.
#[derive(Clone, Copy)]
struct BitfieldSpec {
    signed: bool,
    /// The width in bits: 1 to 64 if signed, and 1 to 63 if unsigned.
    width: u32,
    at: u64,
}

enum BitfieldOp {
    Get,
    Set(i64, OverflowMode),
    Add(i64, OverflowMode),
}

impl BitfieldSpec {
    fn parse(cx: &Cx<'_>, args: &mut Args<'_>) -> Result<BitfieldSpec, ReplyError> {
        const TYPE: ReplyError = ReplyError::fixed(
            "ERR Invalid bitfield type. Signed types are i1 to i64, and unsigned types are u1 to u63.",
        );
        let (signed, width) = match args.bytes()? {
            [b'i', width @ ..] => (true, width),
            [b'u', width @ ..] => (false, width),
            _ => return Err(TYPE),
        };
        let most = if signed { 64 } else { 63 };
        let width = parse_i64(width).filter(|width| (1..=most).contains(width)).ok_or(TYPE)? as u32;
        Ok(BitfieldSpec { signed, width, at: offset(cx, args.bytes()?, Some(width))? })
    }

    fn last(&self) -> u64 {
        self.at + u64::from(self.width) - 1
    }

    /// Converts the lowest `width` bits to a number.
    fn value_of(&self, bits: u64) -> i64 {
        let unused = 64 - self.width;
        if self.signed { ((bits << unused) as i64) >> unused } else { (bits << unused >> unused) as i64 }
    }

    fn get(&self, bytes: &[u8]) -> i64 {
        let bits = (self.at..=self.last()).fold(0, |bits, at| bits << 1 | u64::from(bit_at(bytes, at)));
        self.value_of(bits)
    }

    fn put(&self, bytes: &mut [u8], value: i64) {
        for (index, at) in (self.at..=self.last()).rev().enumerate() {
            put_bit(bytes, at, value >> index & 1 == 1);
        }
    }

    /// Adds `more` to `value`. If the sum does not fit into the field, the result depends on `overflow`;
    /// `None` means that the field is not changed.
    fn fit(&self, value: i64, more: i64, overflow: OverflowMode) -> Option<i64> {
        let (value, more) = match self.signed {
            true => (i128::from(value), i128::from(more)),
            // For an unsigned field, reinterpret a negative value as a `u64`.
            false => (i128::from(value as u64), i128::from(more)),
        };
        let values = 1i128 << self.width;
        let (min, max) = if self.signed { (-values / 2, values / 2 - 1) } else { (0, values - 1) };
        let sum = value + more;
        // Match a Redis quirk: if `max - value` overflows an `i64`, SAT yields the maximum even though the value is
        // below the minimum.
        let distance_overflows = self.signed && self.width < 64 && max - value > i128::from(i64::MAX);
        match overflow {
            _ if (min..=max).contains(&sum) => Some(sum as i64),
            OverflowMode::Wrap => Some(self.value_of(sum as u64)),
            OverflowMode::Saturate => Some(if sum > max || distance_overflows { max } else { min } as i64),
            OverflowMode::Fail => None,
        }
    }
}

fn parse_ops(cx: &Cx<'_>, args: &mut Args<'_>) -> Result<Vec<(BitfieldSpec, BitfieldOp)>, ReplyError> {
    let mut ops = Vec::new();
    let mut overflow = OverflowMode::Wrap;
    while !args.is_empty() {
        if args.left() >= 3 && args.flag("GET") {
            ops.push((BitfieldSpec::parse(cx, args)?, BitfieldOp::Get));
        } else if args.left() >= 4 && args.flag("SET") {
            ops.push((BitfieldSpec::parse(cx, args)?, BitfieldOp::Set(args.i64()?, overflow)));
        } else if args.left() >= 4 && args.flag("INCRBY") {
            ops.push((BitfieldSpec::parse(cx, args)?, BitfieldOp::Add(args.i64()?, overflow)));
        } else if args.left() >= 2 && args.flag("OVERFLOW") {
            overflow = if args.flag("WRAP") {
                OverflowMode::Wrap
            } else if args.flag("SAT") {
                OverflowMode::Saturate
            } else if args.flag("FAIL") {
                OverflowMode::Fail
            } else {
                return Err(ReplyError::fixed("ERR Invalid OVERFLOW type specified"));
            };
        } else {
            return Err(ReplyError::SYNTAX);
        }
    }
    Ok(ops)
}

/// Runs the operations in order, appends their results to `replies`, and returns the number of changes. A result is
/// `None` if the operation overflowed under OVERFLOW FAIL.
fn run_ops(ops: &[(BitfieldSpec, BitfieldOp)], bytes: &mut [u8], replies: &mut Vec<Option<i64>>) -> usize {
    let mut changes = 0;
    let mut run = |field: &BitfieldSpec, op: &BitfieldOp| {
        let old = field.get(bytes);
        let (new, reply_new) = match *op {
            BitfieldOp::Get => return Some(old),
            BitfieldOp::Set(value, overflow) => (field.fit(value, 0, overflow)?, false),
            BitfieldOp::Add(more, overflow) => (field.fit(old, more, overflow)?, true),
        };
        field.put(bytes, new);
        changes += usize::from(old != new);
        Some(if reply_new { new } else { old })
    };
    replies.extend(ops.iter().map(|(field, op)| run(field, op)));
    changes
}

/// An inclusive bit range, and the BITFIELD operations that fall within it.
type BitfieldOpGroup<'a> = ((u64, u64), &'a [(BitfieldSpec, BitfieldOp)]);

/// Groups consecutive operations with nearby offsets. Field offsets become relative to the first byte of their group.
///
/// Each group is edited as one byte range. If the string is shared copy-on-write, for example with a snapshot, editing
/// a range copies it, so separate groups avoid copying the untouched bytes between them.
fn steps(ops: &mut [(BitfieldSpec, BitfieldOp)]) -> impl Iterator<Item = BitfieldOpGroup<'_>> {
    const NEAR_BITS: u64 = 8 * keyspace::entry::INLINE_MAX as u64;
    ops.chunk_by_mut(|(a, _), (b, _)| a.at.abs_diff(b.at) <= NEAR_BITS).map(|ops| {
        let first = ops.iter().map(|(field, _)| field.at).min().unwrap_or(0);
        let last = ops.iter().map(|(field, _)| field.last()).max().unwrap_or(0);
        ops.iter_mut().for_each(|(field, _)| field.at -= first / 8 * 8);
        ((first, last), &*ops)
    })
}

fn bitfield_of(cx: &mut Cx<'_>, args: &mut Args<'_>, read_only: bool) -> HandlerResult {
    let key = args.key()?;
    let mut ops = parse_ops(cx, args)?;
    let last =
        ops.iter().filter(|(_, op)| !matches!(op, BitfieldOp::Get)).map(|(field, _)| field.last()).max();
    let mut replies = Vec::new();
    match last {
        Some(_) if read_only => {
            return Err(ReplyError::fixed("ERR BITFIELD_RO only supports the GET subcommand"));
        }
        Some(last) => {
            change_bits(cx, key, last, steps(&mut ops), |ops, bytes| run_ops(ops, bytes, &mut replies))?
        }
        None => {
            let found = cx.keys.get(key);
            let len = len_of(found.map(Entry::value))?;
            for (bits, ops) in steps(&mut ops) {
                let read = |bytes: &[u8]| replies.extend(ops.iter().map(|(field, _)| Some(field.get(bytes))));
                with_range(found.map(Entry::value), |_| bytes_of(bits, len), read)?;
            }
        }
    }
    cx.reply.array(replies.len());
    for reply in replies {
        match reply {
            Some(n) => cx.reply.integer(n),
            None => cx.reply.null(),
        }
    }
    Ok(())
}

fn bitfield(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    bitfield_of(cx, args, false)
}

fn bitfield_ro(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    bitfield_of(cx, args, true)
}

/// Returns the key flags for a BITFIELD call, which is read-only unless it contains SET or INCRBY.
fn bitfield_key_flags(argv: Argv<'_>) -> KeyFlags {
    let has = |word: &[u8]| argv.iter().skip(2).any(|arg| arg.eq_ignore_ascii_case(word));
    if has(b"SET") || has(b"INCRBY") { key!(RW | ACCESS | UPDATE) } else { key!(RO | ACCESS) }
}

pub(super) const COMMANDS: &[CommandSpec] = &[
    row::bitmap("bitcount", -2, flags!(READONLY), bitcount)
        .keys(&[KeySpec::index(1).flags(key!(RO | ACCESS))])
        .since("2.6.0")
        .summary("Returns the number of set bits in a string.")
        .complexity("O(B) for a range of B bytes.")
        .syntax("key:key [range{start:integer [end-unit-block{end:integer [unit(BYTE|BIT)@7.0.0]}]}]"),
    row::bitmap("bitpos", -3, flags!(READONLY), bitpos)
        .keys(&[KeySpec::index(1).flags(key!(RO | ACCESS))])
        .since("2.8.7")
        .summary("Returns the offset of the first 0 or 1 bit in a string.")
        .complexity("O(B) for B bytes up to that bit.")
        .syntax(
            "key:key bit:integer [range{start:integer [end-unit-block{end:integer [unit(BYTE|BIT)@7.0.0]}]}]",
        ),
    row::bitmap("bitrangeintarray", -4, flags!(READONLY), bitrangeintarray)
        .keys(&[KeySpec::index(1).flags(key!(RO | ACCESS))])
        .since("8.12.0")
        .summary("Returns the offsets of the 1 or 0 bits in a part of a string.")
        .complexity("O(B+N) for B bytes up to the last of N offsets.")
        .syntax("key:key start:integer end:integer [unit(BYTE|BIT)] [LIMIT=count:integer] [ZEROS]"),
    row::bitmap("getbit", 3, flags!(READONLY | FAST), getbit)
        .keys(&[KeySpec::index(1).flags(key!(RO | ACCESS))])
        .since("2.2.0")
        .summary("Returns the bit at an offset in a string.")
        .complexity("O(1)")
        .syntax("key:key offset:integer"),
    row::bitmap("setbit", 4, flags!(WRITE | DENYOOM), setbit)
        .keys(&[KeySpec::index(1).flags(key!(RW | ACCESS | UPDATE))])
        .since("2.2.0")
        .summary("Sets or clears the bit at an offset in a string.")
        .complexity("O(1), plus the zeros that extend the string up to the offset.")
        .syntax("key:key offset:integer value:integer"),
    row::bitmap("bitfield", -2, flags!(WRITE | DENYOOM), bitfield)
        .keys(&[KeySpec::index(1).flags(key!(RW | UPDATE | ACCESS | VARIABLE_FLAGS))])
        .variable_flags(bitfield_key_flags)
        .since("3.2.0")
        .summary("Gets, sets and increments integers of any width within a string.")
        .complexity("O(N) for N operations.")
        .syntax(
            "key:key [operation(GET=get-block{encoding offset:integer}|write{[OVERFLOW=overflow-block(WRAP|\
             SAT|FAIL)] write-operation(SET=set-block{encoding offset:integer value:integer}|\
             INCRBY=incrby-block{encoding offset:integer increment:integer})})...]",
        ),
    row::bitmap("bitfield_ro", -2, flags!(READONLY | FAST), bitfield_ro)
        .keys(&[KeySpec::index(1).flags(key!(RO | ACCESS))])
        .since("6.0.0")
        .summary("Returns integers of any width from a string.")
        .complexity("O(N) for N operations.")
        .syntax("key:key [GET=get-block{encoding offset:integer}+...]"),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn count_ones_equals_the_sum_over_all_bytes() {
        let mut random = vec![0; 2500];
        fastrand::Rng::with_seed(7).fill(&mut random);
        for bytes in [random, vec![0xff; 2500]] {
            let mut expected = 0;
            for start in (0..bytes.len()).rev() {
                expected += u64::from(bytes[start].count_ones());
                assert_eq!(count_ones(&bytes[start..]), expected, "from byte {start}");
            }
        }
    }

    #[test]
    fn find_bit_finds_the_same_as_a_search_bit_by_bit() {
        let mut rng = fastrand::Rng::with_seed(7);
        for _ in 0..20_000 {
            let fill = if rng.bool() { 0 } else { 0xff };
            let mut bytes = vec![fill; rng.usize(1..100)];
            for _ in 0..rng.usize(0..3) {
                let at = rng.usize(0..bytes.len());
                bytes[at] = rng.u8(..);
            }
            let first = rng.u64(0..bytes.len() as u64 * 8);
            let last = rng.u64(first..bytes.len() as u64 * 8);
            for bit in [false, true] {
                let expected = (first..=last).find(|&at| bit_at(&bytes, at) == bit);
                assert_eq!(find_bit(&bytes, (first, last), bit), expected, "{bytes:?} {first} {last} {bit}");
                let mut all = Vec::new();
                each_bit(&bytes, (first, last), bit, |at| {
                    all.push(at);
                    true
                });
                assert_eq!(all, Vec::from_iter((first..=last).filter(|&at| bit_at(&bytes, at) == bit)));
            }
        }
    }
}
