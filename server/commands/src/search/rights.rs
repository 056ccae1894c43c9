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
    let context = match (cx.in_script, cx.in_transaction) {
        (true, _) => Context::Lua,
        (false, true) => Context::Multi,
        (false, false) => Context::Toplevel,
    };
    let pattern = [denied, b"*"].concat();
    Err(no_perm(&deny(
        cx.server,
        cx.session,
        (cx.command, args.argv()),
        context,
        (DenialReason::AllKeys, &pattern),
    )))
}
