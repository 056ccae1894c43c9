//! Rewrites a command before it is propagated to the AOF and replicas, if some Redis or Valkey versions would reject
//! its original form.

use super::prelude::*;
use keyspace::types::number::{append_double, parse_double_bound};
use protocol::request::{ParseOutcome, RequestLimits, RequestParser};
use protocol::{ArgVec, Argv};

/// Whether `text` is a number or range bound that only servers using `strtod` accept: it is hexadecimal or empty, or
/// contains whitespace or NUL. Subnormal numbers also count, because Redis 7 refuses to sort them.
pub(crate) fn is_unusual_number(text: &[u8]) -> bool {
    unusual_number(text).is_some() || parse_double_bound(text).is_some_and(f64::is_subnormal)
}

fn unusual_number(text: &[u8]) -> Option<f64> {
    let number = text.strip_prefix(b"(").unwrap_or(text);
    let is_unusual = number.is_empty() || number.iter().any(|&byte| matches!(byte, 0..=b' ' | b'x' | b'X'));
    is_unusual.then(|| parse_double_bound(number))?
}

/// Runs `write`. If it changes data, propagates the command with unusually formatted numbers, such as hexadecimal ones,
/// rewritten in plain decimal. `is_number` selects the numeric arguments by index.
#[inline]
pub(crate) fn with_decimal_numbers(
    cx: &mut Cx<'_>,
    argv: Argv<'_>,
    is_number: impl Fn(usize) -> bool,
    write: impl FnOnce(&mut Cx<'_>) -> HandlerResult,
) -> HandlerResult {
    let changes_before = cx.keys.changes();
    write(cx)?;
    let number_at = |at| is_number(at).then(|| unusual_number(argv.get(at)))?;
    if cx.keys.is_logged()
        && cx.keys.changes() > changes_before
        && (2..argv.len()).any(|at| number_at(at).is_some())
    {
        let mut words = ArgVec::default();
        for (at, word) in argv.iter().enumerate() {
            let decimal = number_at(at).map(|number| {
                let mut text = word[..usize::from(word.starts_with(b"("))].to_vec();
                append_double(&mut text, number);
                text
            });
            words.push(decimal.as_deref().unwrap_or(word));
        }
        cx.keys.rewrite_with(&[], words.as_argv());
    }
    Ok(())
}

/// Propagates the new value of `key` instead of the running command, as a DEL followed by commands that rebuild the
/// value.
pub(crate) fn log_contents(cx: &mut Cx<'_>, key: &[u8]) {
    const LIMITS: RequestLimits = RequestLimits { bulk_max: u32::MAX as i64, unauthenticated: false };
    if !cx.keys.is_logged() {
        return;
    }
    let mut commands = Vec::new();
    if let Some(entry) = cx.keys.held(key) {
        persistence::rebuild::entry(&mut commands, entry);
    }
    cx.keys.rewrite(&[b"DEL", key]);
    let mut rest = &commands[..];
    let mut progress = RequestParser::default();
    while let Ok(ParseOutcome::Command { consumed }) = progress.advance(rest, &LIMITS) {
        cx.keys.rewrite_with(&[], Argv::new(rest, &progress.ranges));
        rest = &rest[consumed..];
        progress.reset();
    }
}

/// Propagates the flag of BLESS, if `key` has it. Needed after commands that create the key anew on replicas.
pub(crate) fn log_blessing(cx: &mut Cx<'_>, key: &[u8]) {
    if cx.keys.held(key).is_some_and(Entry::is_blessed) {
        cx.keys.rewrite(&persistence::rebuild::blessing(key));
    }
}
