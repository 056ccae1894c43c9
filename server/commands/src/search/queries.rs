//! The commands that read an index, other than aggregations. They run on search threads, unless a transaction or script
//! calls them.

use super::aggregations::{hybrid_query, reply_hybrid};
use super::common::{find, query, query_of, refusal, run};
use super::permissions::{self, IndexOperation};
use super::syntax;
use crate::common::prelude::*;
use indexing::{Deadline, PreparedQuery, SearchError, SearchService, ShardScope};
use persistence::index_catalog::RecordKind;
use protocol::{ReplyWriter, RespVersion};
use search::{AggregationPlan, SearchRequest, SpellCheckRequest, TagValsRequest};
use std::slice;

fn search(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let query = query::<SearchRequest>(cx, args)?;
    let resp = cx.reply.resp;
    run(cx, &query.index.clone(), move |searches, place, out| reply_page(searches, &query, place, out, resp))
}

fn reply_page(
    searches: &SearchService,
    query: &PreparedQuery,
    place: ShardScope,
    out: &mut Vec<u8>,
    resp: RespVersion,
) -> Result<(), SearchError> {
    let mut page = searches.search(query, place)?;
    query.request.mark_up(&query.index.definition, &mut page, &|| query.deadline.has_passed())?;
    query.request.reply(&page, out, resp == RespVersion::V3);
    Ok(())
}

fn explain<const AS_LINES: bool>(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    // This needs `Inspect` permission, because the query tree reveals synonyms.
    let index = find(cx, args, IndexOperation::Inspect)?;
    let query = query_of::<SearchRequest>(cx, args, index)?;
    let resp = cx.reply.resp;
    run(cx, &query.index.clone(), move |_, _, out| {
        let text = query.request.explain(&query.index.definition, &|| query.deadline.has_passed())?;
        let mut reply = ReplyWriter::new(out, resp);
        if AS_LINES {
            reply.array(text.split(['\r', '\n']).count());
            text.split(['\r', '\n']).for_each(|line| reply.simple(line));
        } else {
            reply.bulk(text.as_bytes());
        }
        Ok(())
    })
}

fn profile(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let index = find(cx, args, IndexOperation::Inspect)?;
    let resp = cx.reply.resp;
    index.note_use();
    let kind = args.bytes()?.to_ascii_uppercase();
    // LIMITED is accepted and ignored, because profiles never list the terms that a pattern expands to.
    args.flag("LIMITED");
    if !args.flag("QUERY") {
        return Err(ReplyError::fixed("The QUERY keyword is expected"));
    }
    let no_cursor = || Err(refusal(search::Error::Unsupported("WITHCURSOR in FT.PROFILE".into())));
    match &kind[..] {
        b"SEARCH" => {
            let query = query_of(cx, args, index.clone())?;
            run(cx, &index, move |searches, place, out| {
                searches.profile::<SearchRequest>(
                    &query,
                    slice::from_ref(&query.args),
                    place,
                    (out, resp),
                    |out| reply_page(searches, &query, place, out, resp),
                )
            })
        }
        b"AGGREGATE" => match query_of::<AggregationPlan>(cx, args, index.clone())? {
            query if query.request.cursor.is_some() => no_cursor(),
            query => run(cx, &index, move |searches, place, out| {
                searches.profile::<AggregationPlan>(
                    &query,
                    slice::from_ref(&query.args),
                    place,
                    (out, resp),
                    |out| {
                        Ok(searches
                            .aggregate(&query, place)?
                            .reply(out, resp == RespVersion::V3, &|| query.deadline.has_passed())?)
                    },
                )
            }),
        },
        b"HYBRID" => match hybrid_query(cx, args, index.clone())? {
            query if query.request.cursor.is_some() => no_cursor(),
            query => run(cx, &index, move |searches, place, out| {
                searches.profile::<SearchRequest>(
                    &query,
                    &query.request.searches,
                    place,
                    (out, resp),
                    |out| reply_hybrid(searches, &query, place, out, resp),
                )
            }),
        },
        _ => Err(ReplyError::fixed("No `SEARCH`, `AGGREGATE` or `HYBRID` provided")),
    }
}

fn tag_values(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let query = query::<TagValsRequest>(cx, args)?;
    let is_resp3 = cx.reply.resp == RespVersion::V3;
    run(cx, &query.index.clone(), move |searches, place, out| {
        searches.ask(&query, place).map(|shards| TagValsRequest::reply(shards, out, is_resp3))
    })
}

fn spell_check(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let query = query::<SpellCheckRequest>(cx, args)?;
    let is_resp3 = cx.reply.resp == RespVersion::V3;
    let set = cx.server.data.indexes().current();
    let dictionary = |name: &Vec<u8>| {
        permissions::check_prefixes(cx, args, std::slice::from_ref(name), IndexOperation::Inspect)?;
        let list = Some(set.catalog.list(RecordKind::Dictionary, name)).filter(|list| !list.is_empty());
        list.ok_or_else(|| ReplyError::new([b"Dict does not exist: ", &name[..]].concat()))
    };
    let included = query.request.included.iter().map(dictionary).collect::<Result<Vec<_>, _>>()?;
    let excluded = query.request.excluded.iter().map(dictionary).collect::<Result<Vec<_>, _>>()?;
    run(cx, &query.index.clone(), move |searches, place, out| {
        let shards = searches.ask(&query, place)?;
        let is_timed_out = || query.deadline.has_passed();
        let included = Vec::from_iter(included.iter().flat_map(|list| list.terms()));
        let is_excluded = |word: &[u8]| excluded.iter().any(|list| list.contains(word));
        Ok(query.request.reply(shards, &included, &is_excluded, &is_timed_out, out, is_resp3)?)
    })
}

fn info(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let index = find(cx, args, IndexOperation::Inspect)?;
    let is_resp3 = cx.reply.resp == RespVersion::V3;
    let deadline = Deadline::of_client(cx.session, cx.settings.search_timeout_ms);
    // Hide the last indexing error unless the user may run FT.SEARCH. The error can quote a stored value, and a user
    // without the `@read` ACL category can still run FT.INFO.
    let shows_values = permissions::may_run(cx, "ft.search", &index.definition, IndexOperation::Inspect);
    run(cx, &index.clone(), move |searches, place, out| {
        let (mut stats, scanned) = match place {
            ShardScope::Here(access) => searches.stats_here(&index, access),
            ShardScope::AllShards { .. } => searches.stats_of_shards(&index, &deadline)?,
        };
        stats.last_failure.take_if(|_| !shows_values);
        search::info(&index.definition, &stats, scanned, out, is_resp3);
        Ok(())
    })
}

pub(crate) const COMMANDS: &[CommandSpec] = &[
    row::search("ft.search", -3, flags!(READONLY | WALKS), search)
        .acl(acl!(SEARCH | READ))
        .since("1.0.0")
        .summary("Returns the documents that match a query.")
        .complexity("O(N) for N matches.")
        .syntax(syntax::SEARCH),
    row::search("ft.explain", -3, flags!(READONLY | WALKS), explain::<false>)
        .acl(acl!(SEARCH | READ))
        .since("1.0.0")
        .summary("Returns the parsed form of a query.")
        .complexity("O(L) for a query of L bytes.")
        .syntax("index query [search-option...]"),
    row::search("ft.explaincli", -3, flags!(READONLY | WALKS), explain::<true>)
        .acl(acl!(SEARCH | READ))
        .since("1.0.0")
        .summary("Returns the parsed form of a query, as a list of lines.")
        .complexity("O(L) for a query of L bytes.")
        .syntax("index query [search-option...]"),
    row::search("ft.profile", -5, flags!(READONLY | WALKS), profile)
        .acl(acl!(SEARCH | READ))
        .since("2.2.0")
        .summary("Runs a query, and returns its results with a profile of each shard.")
        .complexity("O(N) for N matches.")
        .syntax("index command(SEARCH|AGGREGATE|HYBRID) [LIMITED] QUERY=argument..."),
    row::search("ft.tagvals", 3, flags!(READONLY | WALKS), tag_values)
        .acl(acl!(SEARCH | READ | SLOW | DANGEROUS))
        .since("1.0.0")
        .summary("Returns the distinct tags of a field.")
        .complexity("O(N) for N tags.")
        .syntax("index field"),
    row::search("ft.spellcheck", -3, flags!(READONLY | WALKS), spell_check)
        .acl(acl!(SEARCH | READ))
        .since("1.4.0")
        .summary("Suggests corrections for the unknown words of a query.")
        .complexity("O(N) for N words in the index.")
        .syntax(
            "index query [DISTANCE=edits:integer] [TERMS=terms{use(INCLUDE|EXCLUDE) dict}+...] \
             [DIALECT=dialect:integer]",
        ),
    row::search("ft.info", 2, flags!(READONLY | WALKS), info)
        .since("1.0.0")
        .summary("Returns the definition and the statistics of an index.")
        .complexity("O(1)")
        .syntax("index"),
];
