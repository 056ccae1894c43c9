//! FT.SEARCH and FT.INFO. Other threads run them, except in a transaction or script.

use super::common::{find, query, run};
use super::rights::Use;
use crate::common::prelude::*;
use indexing::{Deadline, Place};
use protocol::Resp;
use search::Request;

fn search(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let (query, is_resp3) = (query::<Request>(cx, args)?, cx.reply.resp == Resp::V3);
    run(cx, &query.index.clone(), move |searches, place, out| {
        query.request.reply(&searches.search(&query, place)?, out, is_resp3);
        Ok(())
    })
}

fn info(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let index = find(cx, args, Use::Inspect)?;
    let (is_resp3, deadline) =
        (cx.reply.resp == Resp::V3, Deadline::of_client(cx.session, cx.settings.search_timeout_ms));
    run(cx, &index.clone(), move |searches, place, out| {
        let (stats, scanned) = match place {
            Place::Here(access) => searches.stats_here(&index, access),
            Place::AllShards { .. } => searches.stats_of_shards(&index, &deadline)?,
        };
        search::info(&index.definition, &stats, scanned, out, is_resp3);
        Ok(())
    })
}

pub const COMMANDS: &[CommandSpec] = &[
    row::search("ft.search", -3, flags!(READONLY | WALKS), search)
        .acl(acl!(SEARCH | READ))
        .since("1.0.0")
        .summary("Finds the keys of an index that match a query.")
        .complexity("O(N) where N is the number of matches")
        .syntax("index query [option...]"),
    row::search("ft.info", 2, flags!(READONLY | WALKS), info)
        .since("1.0.0")
        .summary("Tells the definition and the figures of an index.")
        .complexity("O(1)")
        .syntax("index"),
];
