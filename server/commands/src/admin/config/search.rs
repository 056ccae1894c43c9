//! FT.CONFIG, the legacy interface to the `search-*` directives.

use super::config_set;
use crate::common::prelude::*;
use crate::exec::handlers::Handler;
use config::{SEARCH_OPTIONS, row_of, search_directive};
use protocol::{ArgVec, RespVersion, glob};

fn set(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let directive = search_directive(args.bytes()?).ok_or(ReplyError::fixed("Invalid option"))?;
    let value: &[u8] = if args.flag("true") {
        b"yes"
    } else if args.flag("false") {
        b"no"
    } else {
        args.bytes()?
    };
    args.finish()?;
    config_set(cx, &mut Args::new(ArgVec::from_iter([directive.as_bytes(), value]).as_argv(), 0))
}

fn get(cx: &mut Cx<'_>, args: &mut Args<'_>, explains: bool) -> HandlerResult {
    let pattern = args.bytes()?;
    let is_resp3 = cx.reply.resp == RespVersion::V3;
    let found = Vec::from_iter(
        SEARCH_OPTIONS.iter().filter(|(name, _)| glob::matches_any_case(pattern, name.as_bytes())),
    );
    if is_resp3 {
        cx.reply.map(found.len())
    } else {
        cx.reply.array(found.len())
    }
    for (name, directive) in found {
        if !is_resp3 {
            cx.reply.array(if explains { 5 } else { 2 });
        }
        cx.reply.text(name);
        if explains {
            if is_resp3 {
                cx.reply.map(2);
            }
            ["Description", directive, "Value"].into_iter().for_each(|text| cx.reply.text(text));
        }
        cx.reply.text(&cx.server.config.text_of(row_of(directive).expect("each option is a directive")));
    }
    Ok(())
}

const fn subcommand(name: &'static str, handler: Handler) -> CommandSpec {
    row::search(name, -3, flags!(ADMIN | NOSCRIPT | EXCLUSIVE), handler)
        .acl(acl!(SEARCH | ADMIN))
        .since("1.0.0")
        .complexity("O(1)")
}

const CONFIG: &[CommandSpec] = &[
    subcommand("get", |cx, args| get(cx, args, false)).summary("Returns search parameters.").syntax("option"),
    subcommand("help", |cx, args| get(cx, args, true))
        .summary("Returns search parameters with their directives.")
        .syntax("option"),
    subcommand("set", set)
        .acl(acl!(SEARCH | ADMIN | DANGEROUS))
        .summary("Changes a search parameter.")
        .syntax("option value"),
];

pub(crate) const COMMANDS: &[CommandSpec] = &[row::container("ft.config", flags!(), CONFIG)
    .since("1.0.0")
    .summary("Reads and changes search parameters.")];
