//! Determines statically which keys a script or function can access, for any arguments and data.

use command_table::{BeginSearch, Command, FindKeys, Flags, KeyFlags, KeySpec, table};
use lua::{CommandCall, InferredArgument};
use protocol::number::parse_u64;

/// The flags that mark a command as unbounded, meaning that it can access more than the keys named in its arguments.
pub const UNBOUNDED: Flags = Flags::EXCLUSIVE
    .union(Flags::WALKS)
    .union(Flags::TWO_DATABASES)
    .union(Flags::PATTERNS)
    .union(Flags::COUNTS_KEYS);

/// An upper bound on the keys that a script can access.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub enum KeyAccessScope {
    /// Only the keys passed in KEYS.
    #[default]
    DeclaredKeys,
    /// Any key in the selected database, but only through commands that name their keys.
    NamedKeys,
    /// Anything: the analysis failed, or the script can call an [unbounded](UNBOUNDED) command.
    Everything,
}

impl KeyAccessScope {
    /// Whether a script running without exclusive access to the keyspace may call a command with these flags. This is a
    /// safety check, which fails only if the analysis was wrong.
    ///
    /// `needs_more_slots` means that the command uses a hash slot that the script has not locked yet. Locking it now
    /// would break the lock order, which could deadlock unless there is only one IO thread.
    pub fn allows_call(self, flags: Flags, needs_more_slots: bool, io_threads: usize) -> bool {
        !flags.intersects(UNBOUNDED)
            && (!needs_more_slots || self >= KeyAccessScope::NamedKeys && io_threads == 1)
    }

    pub(crate) fn of_call(call: &CommandCall<'_>) -> KeyAccessScope {
        let of_name = |name| match name {
            InferredArgument::Text(name) => {
                table().find(name).map(|command| KeyAccessScope::of_command(command, call))
            }
            _ => Some(KeyAccessScope::Everything),
        };
        call.argument(0).filter_map(of_name).max().unwrap_or_default()
    }

    fn of_command(command: &Command, call: &CommandCall<'_>) -> KeyAccessScope {
        let spec = command.spec;
        // Treat NOSCRIPT commands as unbounded too, because DEBUG can allow scripts to call them.
        if spec.flags.intersects(UNBOUNDED | Flags::NOSCRIPT) {
            return KeyAccessScope::Everything;
        }
        let is_proven = spec.finder.is_none() && spec.keys.iter().all(|keys| are_declared(keys, call));
        let own = if is_proven { KeyAccessScope::DeclaredKeys } else { KeyAccessScope::NamedKeys };
        let subcommands = command.subcommands.iter().filter(|sub| can_be(call, 1, sub.spec.name));
        subcommands.map(|sub| KeyAccessScope::of_command(sub, call)).fold(own, KeyAccessScope::max)
    }
}

/// Whether the text contains a word starting with `FT.`, and so may call a search command. This is only a heuristic.
pub fn names_search_command(text: &[u8]) -> bool {
    let begins_word = |at: usize| text[..at].last().is_none_or(|byte| !byte.is_ascii_alphanumeric());
    text.windows(3).enumerate().any(|(at, start)| start.eq_ignore_ascii_case(b"ft.") && begins_word(at))
}

fn can_be(call: &CommandCall<'_>, position: usize, word: &str) -> bool {
    call.argument(position).any(|argument| match argument {
        InferredArgument::Text(text) => text.eq_ignore_ascii_case(word.as_bytes()),
        InferredArgument::Number(_) => false,
        InferredArgument::DeclaredKey | InferredArgument::Unknown => true,
    })
}

/// Whether each argument that a key spec can select is a declared key.
fn are_declared(keys: &KeySpec, call: &CommandCall<'_>) -> bool {
    match keys.begin {
        _ if keys.flags.contains(KeyFlags::NOT_KEY) => true,
        BeginSearch::Index(begin) => are_declared_from(begin, keys.find, call),
        BeginSearch::Keyword(word, from @ 0..) => {
            let found = (from as usize..call.uniform_from()).find(|&at| can_be(call, at, word));
            let is_certain =
                |at| matches!(Vec::from_iter(call.argument(at))[..], [InferredArgument::Text(_)]);
            found.is_some_and(|at| is_certain(at) && are_declared_from(at + 1, keys.find, call))
        }
        BeginSearch::Keyword(..) | BeginSearch::Unknown => false,
    }
}

fn are_declared_from(begin: usize, find: FindKeys, call: &CommandCall<'_>) -> bool {
    let (first, end, step) = match find {
        FindKeys::Range { last: last @ 0.., step, .. } => (begin, Some(begin + last as usize + 1), step),
        FindKeys::Range { last: -1, step, limit: limit @ 2.. } => {
            (begin, call.exact_count().map(|count| begin + count.saturating_sub(begin) / limit), step)
        }
        FindKeys::Range { last, step, .. } => {
            (begin, call.exact_count().map(|count| count.saturating_add_signed(last as isize + 1)), step)
        }
        FindKeys::KeyNum { index, first, step } => {
            let most = call.argument(begin + index).try_fold(0, |most: usize, count| match count {
                InferredArgument::Number(count) => Some(most.max(count as usize)),
                InferredArgument::Text(count) => Some(most.max(parse_u64(count)? as usize)),
                InferredArgument::DeclaredKey | InferredArgument::Unknown => None,
            });
            (begin + first, most.and_then(|most| most.checked_mul(step)?.checked_add(begin + first)), step)
        }
        FindKeys::Unknown => return false,
    };
    let end = end.unwrap_or(usize::MAX).min(call.uniform_from().max(first) + step);
    (first..end).step_by(step).all(|at| call.argument(at).all(|key| key == InferredArgument::DeclaredKey))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_call_beyond_the_proof_is_not_allowed() {
        for reach in [KeyAccessScope::DeclaredKeys, KeyAccessScope::NamedKeys] {
            assert!(reach.allows_call(Flags::WRITE, false, 2));
            assert!(!reach.allows_call(Flags::WRITE, true, 2));
            assert_eq!(reach.allows_call(Flags::WRITE, true, 1), reach == KeyAccessScope::NamedKeys);
            assert!(UNBOUNDED.iter().all(|flag| !reach.allows_call(flag, false, 1)));
        }
    }
}
