//! BITOP, which combines strings bit by bit. Shorter strings are treated as padded with zeros.

use super::len_of;
use crate::common::prelude::*;
use keyspace::StringRef;
use multiversion::multiversion;
use std::borrow::Cow;

/// The number of bytes combined per step, small enough for the result to stay in the CPU cache. It equals the maximum
/// length of a compressed string, so each such string is decompressed only once.
const PIECE: usize = *keyspace::compression::LENGTHS.end();

#[derive(Clone, Copy, PartialEq)]
enum BitOperation {
    And,
    Or,
    Xor,
    Not,
    /// Bits set in the first source but in no other source.
    Diff,
    /// Bits clear in the first source but set in at least one other source.
    Diff1,
    /// Bits set in the first source and in at least one other source.
    AndOr,
    /// Bits set in exactly one source.
    One,
}

const OPERATIONS: [(&str, BitOperation); 8] = [
    ("AND", BitOperation::And),
    ("OR", BitOperation::Or),
    ("XOR", BitOperation::Xor),
    ("NOT", BitOperation::Not),
    ("DIFF", BitOperation::Diff),
    ("DIFF1", BitOperation::Diff1),
    ("ANDOR", BitOperation::AndOr),
    ("ONE", BitOperation::One),
];

/// The value of a source key. Sources are read piece by piece, so that compressed strings need not all be decompressed
/// at the same time.
enum SourceString<'v> {
    String(StringRef<'v>),
    Integer(String),
}

impl<'v> SourceString<'v> {
    /// Treats a missing key as an empty string.
    fn of(value: Option<ValueRef<'v>>) -> SourceString<'v> {
        match value {
            None | Some(ValueRef::Object(_)) => SourceString::String(StringRef::from(&[][..])),
            Some(ValueRef::String(string)) => SourceString::String(string),
            Some(ValueRef::Int(n)) => SourceString::Integer(n.to_string()),
        }
    }

    /// Returns the bytes in `start..end`, clamped to the string's length.
    fn piece(&self, start: usize, end: usize) -> Cow<'_, [u8]> {
        let string = match self {
            SourceString::String(string) => *string,
            SourceString::Integer(text) => text.as_bytes().into(),
        };
        if start < string.len() { string.range(start..end.min(string.len())) } else { Cow::default() }
    }
}

impl BitOperation {
    /// Combines strings of up to `len` bytes.
    fn all(self, sources: &[SourceString<'_>], len: usize) -> Vec<u8> {
        let mut result = Vec::with_capacity(len);
        for start in (0..len).step_by(PIECE) {
            let end = len.min(start + PIECE);
            self.extend(&mut result, end, sources.iter().map(|source| source.piece(start, end)));
        }
        result
    }

    /// Extends `result` to the length `end` with the combination of one piece of each source.
    fn extend<'s>(self, result: &mut Vec<u8>, end: usize, mut pieces: impl Iterator<Item = Cow<'s, [u8]>>) {
        let start = result.len();
        match self {
            BitOperation::And => fold(result, end, pieces, |a, b| a & b),
            BitOperation::Or => fold(result, end, pieces, |a, b| a | b),
            BitOperation::Xor => fold(result, end, pieces, |a, b| a ^ b),
            BitOperation::Diff => fold(result, end, pieces, |a, b| a & !b),
            BitOperation::Not => pieces.for_each(|piece| append(result, &piece, &piece, |a, _| !a)),
            BitOperation::Diff1 | BitOperation::AndOr => {
                let first = pieces.next().unwrap_or_default();
                fold(result, end, pieces, |a, b| a | b);
                if self == BitOperation::Diff1 {
                    merge(&mut result[start..], &first, |any, first| any & !first);
                } else {
                    merge(&mut result[start..], &first, |any, first| any & first);
                }
            }
            BitOperation::One => {
                result.resize(end, 0);
                let mut repeated = vec![0; end - start];
                pieces.for_each(|piece| note_bits(&mut result[start..], &mut repeated, &piece));
                merge(&mut result[start..], &repeated, |seen, repeated| seen & !repeated);
            }
        }
    }

    /// Whether every Redis and Valkey version supports this operation. DIFF, DIFF1, ANDOR and ONE were added in Redis
    /// 8.2.
    fn is_classic(self) -> bool {
        matches!(self, BitOperation::And | BitOperation::Or | BitOperation::Xor | BitOperation::Not)
    }
}

/// Extends `result` to the length `end` with `pieces`, combined from left to right.
fn fold<'s>(
    result: &mut Vec<u8>,
    end: usize,
    pieces: impl Iterator<Item = Cow<'s, [u8]>>,
    combine: impl Fn(u8, u8) -> u8,
) {
    let start = result.len();
    let mut pieces = pieces.peekable();
    let first = pieces.next().unwrap_or_default();
    // Reading two sources in one pass is about twice as fast as copying the first.
    match pieces.next_if(|second| second.len() == first.len()) {
        Some(second) => append(result, &first, &second, &combine),
        None => result.extend_from_slice(&first),
    }
    result.resize(end, 0);
    pieces.for_each(|piece| merge(&mut result[start..], &piece, &combine));
}

/// Appends the combination of two sources of the same length.
#[multiversion(targets("x86_64+avx2"))]
fn append<F: Fn(u8, u8) -> u8>(result: &mut Vec<u8>, first: &[u8], second: &[u8], combine: F) {
    result.extend(first.iter().zip(second).map(|(&a, &b)| combine(a, b)));
}

/// Combines `source`, padded with zeros, into `result`. Requires: `source` is not longer than `result`.
#[multiversion(targets("x86_64+avx2"))]
fn merge<F: Fn(u8, u8) -> u8>(result: &mut [u8], source: &[u8], combine: F) {
    let (common, rest) = result.split_at_mut(source.len());
    common.iter_mut().zip(source).for_each(|(a, b)| *a = combine(*a, *b));
    if combine(u8::MAX, 0) == 0 {
        rest.fill(0);
    }
}

/// Adds the bits of `source` to `seen`, or to `repeated` if they have been seen before.
#[multiversion(targets("x86_64+avx2"))]
fn note_bits(seen: &mut [u8], repeated: &mut [u8], source: &[u8]) {
    for ((seen, repeated), byte) in seen.iter_mut().zip(repeated).zip(source) {
        *repeated |= *seen & byte;
        *seen |= byte;
    }
}

fn bitop(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    store(cx, args, true)
}

/// Implements BITROAROP, which Redis 8.12 propagates in place of a BITOP whose result is a Roaring bitmap.
fn bitroarop(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    store(cx, args, false)
}

/// Implements BITCONVERT, which Redis 8.12 propagates when a key becomes a Roaring bitmap. Balas stores all bitmaps as
/// strings, so this only creates the key if it is missing.
fn bitconvert(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let key = args.key()?;
    match cx.keys.find(key).map(Entry::type_of) {
        Some(Type::String) => {}
        Some(_) => return Err(ReplyError::WRONG_TYPE),
        None => {
            cx.keys.insert(key, NewValue::Str(b""), None);
            cx.keys.changed(key, EventClasses::STRING, "set");
            cx.keys.rewrite(&[b"SET", key, b""]);
        }
    }
    cx.reply.ok();
    Ok(())
}

/// Runs BITOP and stores the result. `is_portable` is false for BITROAROP, which replicas may not support, so its
/// result is propagated instead.
fn store(cx: &mut Cx<'_>, args: &mut Args<'_>, is_portable: bool) -> HandlerResult {
    let &(name, combine) = OPERATIONS.iter().find(|(name, _)| args.flag(name)).ok_or(ReplyError::SYNTAX)?;
    let target = args.key()?;
    if combine == BitOperation::Not && args.left() != 1 {
        return Err(ReplyError::fixed("ERR BITOP NOT must be called with a single source key."));
    }
    if matches!(combine, BitOperation::Diff | BitOperation::Diff1 | BitOperation::AndOr) && args.left() < 2 {
        return Err(ReplyError::new(format!(
            "ERR BITOP {name} must be called with at least two source keys."
        )));
    }
    // The first pass counts hits and misses and checks all types. The second one reads the values in place.
    let mut found = Vec::with_capacity(args.left());
    let mut len = 0;
    for key in args.rest() {
        let value = cx.keys.get(key).map(Entry::value);
        found.push(value.is_some());
        len = len.max(len_of(value)?);
    }
    let held = |key, found: bool| if found { cx.keys.held(key).map(Entry::value) } else { None };
    let keys = args.argv().tail(3);
    let sources: Vec<_> =
        keys.iter().zip(found).map(|(key, found)| SourceString::of(held(key, found))).collect();
    let mut result = combine.all(&sources, len);
    drop(sources);
    if !(is_portable && combine.is_classic()) {
        log_result(cx, target, &result);
    }
    if len == 0 {
        crate::common::delete(cx, target);
    } else {
        cx.keys.insert(target, NewValue::made(&mut result), None);
        cx.keys.changed(target, EventClasses::STRING | EventClasses::BITMAP, "set");
    }
    cx.reply.integer(len as i64);
    Ok(())
}

/// Propagates the result instead of the command. Must be called before the result is stored.
fn log_result(cx: &mut Cx<'_>, target: &[u8], result: &[u8]) {
    // Always look up the target first. If it has expired, the lookup propagates its deletion, which must precede the
    // SET.
    let exists = cx.keys.exists(target);
    if !result.is_empty() {
        cx.keys.rewrite(&[b"SET", target, result]);
    } else if exists {
        cx.keys.rewrite(&[b"DEL", target]);
    }
}

const KEYS: &[KeySpec] =
    &[KeySpec::index(2).flags(key!(OW | UPDATE)), KeySpec::index(3).range(-1, 1, 0).flags(key!(RO | ACCESS))];
const SYNTAX: &str = "operation(AND|OR|XOR|NOT|DIFF|DIFF1|ANDOR|ONE) destkey:key key:key#1...";

pub(super) const COMMANDS: &[CommandSpec] = &[
    row::bitmap("bitop", -4, flags!(WRITE | DENYOOM), bitop)
        .keys(KEYS)
        .since("2.6.0")
        .summary("Stores the result of a bitwise operation on strings.")
        .complexity("O(K*B) for K strings of up to B bytes.")
        .syntax(SYNTAX),
    row::bitmap("bitroarop", -4, flags!(WRITE | DENYOOM), bitroarop)
        .keys(KEYS)
        .since("8.12.0")
        .summary("Applies BITOP from a Redis replication stream or AOF (internal).")
        .complexity("O(K*B) for K strings of up to B bytes.")
        .syntax(SYNTAX),
    row::bitmap("bitconvert", 2, flags!(WRITE | DENYOOM), bitconvert)
        .keys(&[KeySpec::index(1).flags(key!(RW | ACCESS | UPDATE))])
        .since("8.12.0")
        .summary("Creates an empty bitmap, unless the key exists (internal).")
        .complexity("O(1)")
        .syntax("key:key"),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sources_of_any_length_are_padded_with_zeros() {
        let mut rng = fastrand::Rng::with_seed(1);
        let lens = [0, 1, 100, PIECE, PIECE + 70];
        let strings = lens.map(|len| Vec::from_iter((0..len).map(|_| rng.u8(..))));
        for (name, operation) in OPERATIONS.repeat(12) {
            let count = if operation == BitOperation::Not { 1 } else { rng.usize(1..=4) };
            let chosen = Vec::from_iter((0..count).map(|_| &strings[rng.usize(..strings.len())][..]));
            let len = chosen.iter().map(|string| string.len()).max().unwrap();
            let expected = (0..len).map(|at| {
                let mut bytes = chosen.iter().map(|string| string.get(at).copied().unwrap_or(0));
                let first = bytes.next().unwrap();
                let any = bytes.clone().fold(0, |a, b| a | b);
                match operation {
                    BitOperation::And => bytes.fold(first, |a, b| a & b),
                    BitOperation::Or => first | any,
                    BitOperation::Xor => bytes.fold(first, |a, b| a ^ b),
                    BitOperation::Not => !first,
                    BitOperation::Diff => first & !any,
                    BitOperation::Diff1 => !first & any,
                    BitOperation::AndOr => first & any,
                    BitOperation::One => {
                        bytes.fold((first, first), |(one, any), b| (one & !b | b & !any, any | b)).0
                    }
                }
            });
            let sources = Vec::from_iter(chosen.iter().map(|&string| SourceString::String(string.into())));
            assert!(operation.all(&sources, len).into_iter().eq(expected), "{name}");
        }
    }
}
