//! FT.DEL and FT.MGET. Redis has deprecated them, but client libraries have methods that send them.

use super::common::{delete_document, find};
use super::permissions::IndexOperation;
use crate::common::element;
use crate::common::prelude::*;

fn del(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    find(cx, args, IndexOperation::Inspect)?.note_use();
    let key = args.key()?;
    args.flag("DD");
    args.finish()?;
    let has_deleted = delete_document(cx, key);
    cx.reply.integer(has_deleted.into());
    Ok(())
}

fn mget(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let index = find(cx, args, IndexOperation::Search)?;
    cx.reply.array(args.left());
    for key in args.rest() {
        let Some(hash) = cx.keys.hash(key).ok().flatten().filter(|_| index.definition.covers(key)) else {
            cx.reply.null();
            continue;
        };
        cx.reply.array(2 * hash.fields().len());
        hash.fields().iter().flat_map(<[_; 2]>::from).for_each(|part| element(&mut cx.reply, part));
    }
    Ok(())
}

pub(crate) const COMMANDS: &[CommandSpec] = &[
    row::search("ft.del", -3, flags!(WRITE), del)
        .keys(&[KeySpec::index(2).flags(key!(RM | DELETE))])
        .acl(acl!(SEARCH | WRITE))
        .since("1.0.0")
        .summary("Deletes a key.")
        .complexity("O(1)")
        .syntax("index key:key [DD]"),
    row::search("ft.mget", -3, flags!(READONLY), mget)
        .keys(&[KeySpec::index(2).range(-1, 1, 0).flags(key!(RO | ACCESS))])
        .acl(acl!(SEARCH | READ))
        .since("1.0.0")
        .summary("Returns hashes whose key names match an index's prefixes.")
        .complexity("O(N) for N fields.")
        .syntax("index key:key..."),
];
