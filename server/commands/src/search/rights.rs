//! The rights on an index. They follow from the rights on all keys that it can have, which its prefixes tell.

use crate::common::prelude::*;
use crate::exec::rights::{database_scope, deny, restricted_user};
use acl::{Context, DenialReason, no_perm};
use search::Definition;

/// What a command does with an index.
#[derive(Clone, Copy)]
pub enum Use {
    /// Finds only keys that the client may read.
    Search,
    /// Shows something of any key.
    Inspect,
    /// Creates, changes or drops the index or an alias, or deletes its keys.
    Change,
}

pub fn check(cx: &Cx<'_>, args: &Args<'_>, definition: &Definition, purpose: Use) -> HandlerResult {
    check_prefixes(cx, args, definition.prefixes(), purpose)
}

pub fn check_prefixes(cx: &Cx<'_>, args: &Args<'_>, prefixes: &[Vec<u8>], purpose: Use) -> HandlerResult {
    let (user, flags) = match (restricted_user(cx.session), purpose) {
        (None, _) | (_, Use::Search) => return Ok(()),
        (Some(user), Use::Inspect) => (user, key!(ACCESS)),
        (Some(user), Use::Change) => (user, key!(UPDATE)),
    };
    let (rules, scope) = (user.rules(), database_scope(&cx.server.config, cx.session));
    let of_all_keys = prefixes.is_empty().then_some(&b""[..]);
    let mut prefixes = prefixes.iter().map(Vec::as_slice).chain(of_all_keys);
    let call = acl::Call::new(cx.command, args.argv(), scope);
    let Some(denied) = prefixes.find(|prefix| !rules.allows_prefix(&call, prefix, flags)) else {
        return Ok(());
    };
    Err(refuse(cx, args, (DenialReason::AllKeys, &[denied, b"*"].concat())))
}

/// FT.CREATE is not in `@write`, but a temporary index deletes its keys. So a user who may only read cannot create one.
pub fn check_creation(cx: &Cx<'_>, args: &Args<'_>, definition: &Definition) -> HandlerResult {
    if definition.idle_max_ms.is_some()
        && restricted_user(cx.session).is_some_and(|user| !user.rules().has_write_command())
    {
        return Err(refuse(cx, args, (DenialReason::Command, cx.command.full_name.as_bytes())));
    }
    check(cx, args, definition, Use::Change)
}

fn refuse(cx: &Cx<'_>, args: &Args<'_>, denial: (DenialReason, &[u8])) -> ReplyError {
    let context = match (cx.in_script, cx.in_transaction) {
        (true, _) => Context::Lua,
        (false, true) => Context::Multi,
        (false, false) => Context::Toplevel,
    };
    no_perm(&deny(cx.server, cx.session, (cx.command, args.argv()), context, denial))
}
