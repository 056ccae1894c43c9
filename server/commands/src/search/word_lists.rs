//! The commands for synonyms, and for the dictionaries of FT.SPELLCHECK.

use super::change::{change, change_index};
use super::common::find;
use super::permissions::{self, IndexOperation};
use crate::common::prelude::*;
use persistence::index_catalog::RecordKind;

const FULL: ReplyError = ReplyError::fixed(
    "ERR A dictionary or an index's synonyms are limited to about 16 MB, and a synonym group to 256 KB",
);

fn synupdate(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let _index = args.bytes()?;
    let group = args.bytes()?.to_vec();
    // Accept and ignore SKIPINITIALSCAN: synonyms are expanded at query time, so there is no scan to skip.
    args.flag("SKIPINITIALSCAN");
    let terms: Vec<_> = args.rest().map(|term| search::lower_case(term.to_vec())).collect();
    change_index(cx, args, move |catalog, definition| {
        catalog.list(RecordKind::Synonyms, definition.name()).adding_synonyms(&group, &terms).ok_or(FULL)
    })
}

fn syndump(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let index = find(cx, args, IndexOperation::Inspect)?;
    let list = cx.server.data.indexes().current().catalog.list(RecordKind::Synonyms, index.definition.name());
    let terms = list.groups_by_term();
    cx.reply.map(terms.len());
    for (term, groups) in terms {
        cx.reply.bulk(term);
        cx.reply.array(groups.len());
        groups.iter().for_each(|group| cx.reply.bulk(group));
    }
    Ok(())
}

fn change_dictionary(cx: &mut Cx<'_>, args: &mut Args<'_>, adds: bool) -> HandlerResult {
    let name = args.bytes()?.to_vec();
    let terms = Vec::from_iter(args.rest().map(Vec::from));
    permissions::check_prefixes(cx, args, std::slice::from_ref(&name), IndexOperation::Change)?;
    change(cx, args, &[], move |set| {
        let (edits, count) =
            set.catalog.list(RecordKind::Dictionary, &name).changing_terms(&terms, adds).ok_or(FULL)?;
        Ok((edits, Some(count)))
    })
}

fn dictdump(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let name = args.bytes()?;
    permissions::check_prefixes(cx, args, &[name.to_vec()], IndexOperation::Inspect)?;
    let list = cx.server.data.indexes().current().catalog.list(RecordKind::Dictionary, name);
    let mut terms = Vec::from_iter(list.terms());
    terms.sort_unstable();
    cx.reply.set(terms.len());
    terms.iter().for_each(|term| cx.reply.bulk(term));
    Ok(())
}

pub(crate) const COMMANDS: &[CommandSpec] = &[
    row::search("ft.synupdate", -4, flags!(WRITE | DENYOOM | EXCLUSIVE), synupdate)
        .since("1.2.0")
        .summary("Adds terms to a synonym group.")
        .complexity("O(N) for N synonyms.")
        .syntax("index group [SKIPINITIALSCAN] term..."),
    row::search("ft.syndump", 2, flags!(READONLY), syndump)
        .acl(acl!(SEARCH | READ))
        .since("1.2.0")
        .summary("Lists the synonyms of an index with their groups.")
        .complexity("O(N) for N synonyms.")
        .syntax("index"),
    row::search("ft.dictadd", -3, flags!(WRITE | DENYOOM | EXCLUSIVE), |cx, args| {
        change_dictionary(cx, args, true)
    })
    .since("1.4.0")
    .summary("Adds terms to a dictionary.")
    .complexity("O(N) for N terms in the dictionary.")
    .syntax("dict term..."),
    row::search("ft.dictdel", -3, flags!(WRITE | EXCLUSIVE), |cx, args| change_dictionary(cx, args, false))
        .since("1.4.0")
        .summary("Removes terms from a dictionary.")
        .complexity("O(N) for N terms in the dictionary.")
        .syntax("dict term..."),
    row::search("ft.dictdump", 2, flags!(READONLY), dictdump)
        .acl(acl!(SEARCH | READ))
        .since("1.4.0")
        .summary("Lists the terms of a dictionary.")
        .complexity("O(N) for N terms in the dictionary.")
        .syntax("dict"),
];
