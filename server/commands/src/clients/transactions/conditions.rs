//! The conditions of EXEC: IFEQ, IFNE, NX and XX.

use crate::common::prelude::*;
use crate::types::string::options::existence;
use crate::types::string::with_bytes;
use command_table::KeyFlags;
use protocol::Argv;

#[derive(Clone, Copy)]
enum KeyTest<'a> {
    /// IFEQ or IFNE. A missing key is unequal to every value.
    Value { operand: &'a [u8], must_equal: bool },
    /// NX or XX.
    Existence { must_exist: bool },
}

/// Yields each condition's key position and test. Invalid syntax yields `None`, as the last item.
fn parse(argv: Argv<'_>) -> impl Iterator<Item = Option<(usize, KeyTest<'_>)>> {
    let mut at = 1;
    std::iter::from_fn(move || {
        let word = (at < argv.len()).then(|| argv.get(at))?;
        let must_equal = word.eq_ignore_ascii_case(b"IFEQ");
        let key_at = at + 1;
        let (test, next) = match existence(word, None) {
            Some(must_exist) if key_at < argv.len() => (Some(KeyTest::Existence { must_exist }), at + 2),
            None if key_at + 1 < argv.len() && (must_equal || word.eq_ignore_ascii_case(b"IFNE")) => {
                (Some(KeyTest::Value { operand: argv.get(key_at + 1), must_equal }), at + 3)
            }
            _ => (None, argv.len()),
        };
        at = next;
        Some(test.map(|test| (key_at, test)))
    })
}

pub(super) fn are_valid(argv: Argv<'_>) -> bool {
    parse(argv).all(|condition| condition.is_some())
}

/// Reports the keys of the conditions. With invalid syntax there are none, because EXEC then reads no key.
pub(super) fn find_keys(argv: Argv<'_>, found: &mut dyn FnMut(usize, KeyFlags)) {
    if are_valid(argv) {
        parse(argv).flatten().for_each(|(at, _)| found(at, key!(RO | ACCESS)));
    }
}

/// Whether all conditions hold. The lookups count neither as hits or misses, nor as uses for eviction.
///
/// Requires: the slots of the keys are locked.
pub(super) fn hold(cx: &mut Cx<'_>, argv: Argv<'_>) -> Result<bool, ReplyError> {
    if !are_valid(argv) {
        return Err(ReplyError::fixed("ERR invalid check condition syntax"));
    }
    for (at, test) in parse(argv).flatten() {
        let value = cx.keys.peek(argv.get(at)).map(Entry::value);
        let holds = match test {
            KeyTest::Existence { must_exist } => value.is_some() == must_exist,
            KeyTest::Value { operand, must_equal } => {
                (value.is_some() && with_bytes(value, |bytes| bytes == operand)?) == must_equal
            }
        };
        if !holds {
            return Ok(false);
        }
    }
    Ok(true)
}
