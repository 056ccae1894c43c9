//! Compares a string with a value or a digest. Implements DELEX, DELIFEQ, DIGEST and SET's comparison options.

use super::with_bytes;
use crate::common::delete;
use crate::common::prelude::*;
use command_table::KeyFlags;
use protocol::Argv;
use twox_hash::XxHash3_64;

const DIGEST_LEN: usize = 16;

/// Returns the 64-bit XXH3 of a string, in hexadecimal digits.
fn digest_of(bytes: &[u8]) -> [u8; DIGEST_LEN] {
    let hash = XxHash3_64::oneshot(bytes);
    std::array::from_fn(|at| b"0123456789abcdef"[(hash >> (60 - 4 * at) & 0xf) as usize])
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ValueConditionKind {
    Equal,
    NotEqual,
    DigestEqual,
    DigestNotEqual,
}

impl ValueConditionKind {
    fn of(word: &[u8]) -> Option<ValueConditionKind> {
        const WORDS: [(&str, ValueConditionKind); 4] = [
            ("IFEQ", ValueConditionKind::Equal),
            ("IFNE", ValueConditionKind::NotEqual),
            ("IFDEQ", ValueConditionKind::DigestEqual),
            ("IFDNE", ValueConditionKind::DigestNotEqual),
        ];
        WORDS.iter().find(|(name, _)| word.eq_ignore_ascii_case(name.as_bytes())).map(|(_, kind)| *kind)
    }
}

/// IFEQ, IFNE, IFDEQ or IFDNE with its argument.
#[derive(Clone, Copy)]
pub(super) struct ValueCondition<'a> {
    kind: ValueConditionKind,
    operand: &'a [u8],
}

impl<'a> ValueCondition<'a> {
    pub(super) fn of(word: &[u8], operand: &'a [u8]) -> Option<ValueCondition<'a>> {
        ValueConditionKind::of(word).map(|kind| ValueCondition { kind, operand })
    }

    /// Whether `word` is IFEQ, IFNE, IFDEQ or IFDNE.
    pub(super) fn is_word(word: &[u8]) -> bool {
        ValueConditionKind::of(word).is_some()
    }

    pub(super) fn kind(self) -> ValueConditionKind {
        self.kind
    }

    /// Whether the condition is true for a missing key, which is unequal to every value and digest.
    pub(super) fn holds_without_key(self) -> bool {
        matches!(self.kind, ValueConditionKind::NotEqual | ValueConditionKind::DigestNotEqual)
    }

    pub(super) fn holds_for(self, value: &[u8]) -> Result<bool, ReplyError> {
        match self.kind {
            ValueConditionKind::Equal => Ok(value == self.operand),
            ValueConditionKind::NotEqual => Ok(value != self.operand),
            _ if self.operand.len() != DIGEST_LEN => {
                Err(ReplyError::fixed("ERR must be exactly 16 hexadecimal characters"))
            }
            kind => Ok(digest_of(value).eq_ignore_ascii_case(self.operand)
                == (kind == ValueConditionKind::DigestEqual)),
        }
    }
}

fn digest(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    match cx.keys.get(args.key()?).map(Entry::value) {
        None => cx.reply.null(),
        value => cx.reply.bulk(&with_bytes(value, digest_of)?),
    }
    Ok(())
}

/// Deletes a key if `is_allowed`, and replies whether it was deleted.
fn delete_if(cx: &mut Cx<'_>, key: &[u8], is_allowed: bool) {
    let is_deleted = is_allowed && delete(cx, key);
    if is_deleted {
        cx.keys.rewrite(&[b"DEL", key]);
    }
    cx.reply.integer(i64::from(is_deleted));
}

fn delex(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let key = args.key()?;
    if args.left() >= 2 && cx.checks_like_valkey() {
        let comparison = ValueCondition::of(args.bytes()?, args.bytes()?).ok_or(ReplyError::SYNTAX)?;
        args.finish()?;
        return delete_string(cx, key, comparison);
    }
    let is_allowed = match args.left() {
        0 => true,
        2 => exists_and_compares(cx, key, ValueCondition::of(args.bytes()?, args.bytes()?))?,
        _ => return Err(ReplyError::arity(cx.name())),
    };
    delete_if(cx, key, is_allowed);
    Ok(())
}

/// Deletes a string if the comparison holds, with Valkey's errors.
fn delete_string(cx: &mut Cx<'_>, key: &[u8], comparison: ValueCondition<'_>) -> HandlerResult {
    let is_allowed = with_bytes(cx.keys.find(key).map(Entry::value), |bytes| comparison.holds_for(bytes))??;
    delete_if(cx, key, is_allowed);
    Ok(())
}

/// Evaluates the condition of Redis' DELEX. `comparison` is `None` for an unrecognized condition, which is reported only if
/// the key holds a string.
fn exists_and_compares(
    cx: &mut Cx<'_>,
    key: &[u8],
    comparison: Option<ValueCondition<'_>>,
) -> Result<bool, ReplyError> {
    let Some(entry) = cx.keys.get(key) else { return Ok(false) };
    if entry.type_of() != Type::String {
        return Err(ReplyError::of_state("ERR Key should be of string type if conditions are specified"));
    }
    let comparison =
        comparison.ok_or(ReplyError::fixed("ERR Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE"))?;
    with_bytes(Some(entry.value()), |bytes| comparison.holds_for(bytes))?
}

/// Returns the key flags for a DELEX call. With a condition, the key is read as well as deleted.
fn delex_key_flags(argv: Argv<'_>) -> KeyFlags {
    if argv.iter().skip(2).any(ValueCondition::is_word) { key!(RW | DELETE) } else { key!(RM | DELETE) }
}

fn delifeq(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let (key, operand) = (args.key()?, args.bytes()?);
    delete_string(cx, key, ValueCondition { kind: ValueConditionKind::Equal, operand })
}

pub(super) const COMMANDS: &[CommandSpec] = &[
    row::string("digest", 2, flags!(READONLY | FAST), digest)
        .keys(&[KeySpec::index(1).flags(key!(RO | ACCESS))])
        .since("8.4.0")
        .summary("Returns the XXH3 hash of a string.")
        .complexity("O(B) for a string of B bytes.")
        .syntax("key:key"),
    row::string("delex", -2, flags!(WRITE | FAST), delex)
        .keys(&[KeySpec::index(1).flags(key!(RW | DELETE | VARIABLE_FLAGS))])
        .variable_flags(delex_key_flags)
        .since("8.4.0")
        .summary("Deletes a key if its value or digest meets a condition.")
        .complexity("O(B) to compare or hash B bytes.")
        .syntax(
            "key:key [condition(IFEQ=ifeq-value|IFNE=ifne-value|IFDEQ=ifdeq-digest:integer|\
             IFDNE=ifdne-digest:integer)]",
        ),
    row::string("delifeq", 3, flags!(WRITE | FAST), delifeq)
        .keys(&[KeySpec::index(1).flags(key!(RM | DELETE))])
        .since("9.0.0")
        .summary("Deletes a string if it equals a given value.")
        .complexity("O(B) to compare B bytes.")
        .syntax("key:key value"),
];
