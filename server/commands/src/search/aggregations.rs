//! FT.AGGREGATE, FT.HYBRID and FT.CURSOR.

use super::common::{deadline, find, query, refusal, run};
use super::permissions::IndexOperation;
use super::syntax;
use crate::common::prelude::*;
use crate::common::readable_patterns;
use indexing::{
    AggregateCursor, CursorOwner, Deadline, PreparedQuery, SearchError, SearchService, ShardScope,
};
use os::clock;
use protocol::{ArgVec, ReplyWriter, RespVersion};
use search::{AggregationPlan, HybridSearch, ResultTable};
use std::sync::Arc;
use store::LiveIndex;

fn owner(cx: &Cx<'_>) -> CursorOwner {
    let limit_bytes = cx.session.metered_usage().map_or(0, |usage| usage.limit(acl::LimitedResource::Memory));
    CursorOwner { name: cx.session.user_name().to_vec(), limit_bytes }
}

fn aggregate(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let query = query::<AggregationPlan>(cx, args)?;
    let user = owner(cx);
    let resp = cx.reply.resp;
    run(cx, &query.index.clone(), move |searches, place, out| {
        let Some(options) = query.request.cursor else {
            let table = searches.aggregate(&query, place)?;
            return Ok(table.reply(out, resp == RespVersion::V3, &|| query.deadline.has_passed())?);
        };
        let cursor = searches.open_cursor(&query, &user, options, place)?;
        reply_page(searches.read_cursor(cursor, &query, None, place)?, &query.deadline, out, resp)
    })
}

fn reply_page(
    (page, id): (ResultTable, u64),
    deadline: &Deadline,
    out: &mut Vec<u8>,
    resp: RespVersion,
) -> Result<(), SearchError> {
    ReplyWriter::new(out, resp).array(2);
    page.reply(out, resp == RespVersion::V3, &|| deadline.has_passed())?;
    ReplyWriter::new(out, resp).integer(id as i64);
    Ok(())
}

pub(crate) fn hybrid_query(
    cx: &mut Cx<'_>,
    args: &mut Args<'_>,
    index: Arc<LiveIndex>,
) -> Result<PreparedQuery<HybridSearch>, ReplyError> {
    let patterns = readable_patterns(cx, args);
    let request =
        HybridSearch::parse(&index.definition, &args.rest().collect::<Vec<_>>()).map_err(refusal)?;
    Ok(PreparedQuery {
        deadline: deadline(cx, request.timeout_ms),
        index,
        request: request.with_options(indexing::pattern_options(cx.settings)),
        args: ArgVec::default(),
        patterns,
    })
}

pub(crate) fn reply_hybrid(
    searches: &SearchService,
    query: &PreparedQuery<HybridSearch>,
    place: ShardScope,
    out: &mut Vec<u8>,
    resp: RespVersion,
) -> Result<(), SearchError> {
    let start = clock::monotonic();
    let table = searches.hybrid(query, place)?;
    let time_ms = (clock::monotonic() - start).as_secs_f64() * 1e3;
    Ok(table.reply_as_hybrid(time_ms, out, resp, &|| query.deadline.has_passed())?)
}

fn hybrid(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let index = find(cx, args, IndexOperation::Search)?;
    let query = hybrid_query(cx, args, index)?;
    let user = owner(cx);
    let resp = cx.reply.resp;
    run(cx, &query.index.clone(), move |searches, place, out| {
        let is_timed_out = &|| query.deadline.has_passed();
        let Some(options) = query.request.cursor else {
            return reply_hybrid(searches, &query, place, out, resp);
        };
        // With WITHCURSOR, the text search and the vector search each get a cursor, and their rankings are not
        // combined. Redis does the same.
        let pages = searches.search_both(&query, place)?;
        let mut reply = ReplyWriter::new(out, resp);
        reply.map(3);
        let mut last_id = None;
        for (search, name) in ["SEARCH", "VSIM"].into_iter().enumerate() {
            let table = query.request.table(search, &pages[search], is_timed_out)?;
            reply.simple(name);
            let close_first =
                |_: &SearchError| drop(last_id.map(|id| searches.take_cursor(&query, &user, id)));
            let id = searches
                .keep_cursor(AggregateCursor::new(&query, &user, options, table))
                .inspect_err(close_first)?;
            reply.integer(id as i64);
            last_id = Some(id);
        }
        reply.simple("warnings");
        reply.array(0);
        Ok(())
    })
}

/// Parses an index name and a cursor ID into a query whose `request` is the ID.
fn cursor_query(cx: &mut Cx<'_>, args: &mut Args<'_>) -> Result<PreparedQuery<u64>, ReplyError> {
    let index = find(cx, args, IndexOperation::Search)?;
    let patterns = readable_patterns(cx, args);
    let request = args.u64().map_err(|_| ReplyError::fixed("Bad cursor ID"))?;
    // If the name is an alias, use the cursor's own index: the alias may have moved since the cursor was opened.
    let is_alias = args.argv().get(2) != index.definition.name();
    let index = cx.server.searches.index_of_cursor(request).filter(|_| is_alias).unwrap_or(index);
    Ok(PreparedQuery { index, request, args: ArgVec::default(), patterns, deadline: deadline(cx, None) })
}

fn read_cursor(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let query = cursor_query(cx, args)?;
    let user = owner(cx);
    let resp = cx.reply.resp;
    // Accept and ignore MAXIDLE, because some clients repeat the WITHCURSOR options here.
    if args.flag("MAXIDLE") {
        args.u64()?;
    }
    let count = if args.flag("COUNT") { Some(args.u64()? as usize).filter(|&count| count > 0) } else { None };
    if args.rest().next().is_some() {
        return Err(ReplyError::SYNTAX);
    }
    run(cx, &query.index.clone(), move |searches, place, out| {
        let cursor =
            searches.take_cursor(&query, &user, query.request).ok_or(SearchError::NoCursor(query.request))?;
        reply_page(searches.read_cursor(cursor, &query, count, place)?, &query.deadline, out, resp)
    })
}

fn delete_cursor(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let query = cursor_query(cx, args)?;
    let cursor = cx.server.searches.take_cursor(&query, &owner(cx), query.request);
    cursor.map(|_| cx.reply.ok()).ok_or(ReplyError::fixed("Cursor does not exist"))
}

fn expire_cursors(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    cursor_query(cx, args)?;
    cx.reply.integer(cx.server.searches.expire_cursors() as i64);
    Ok(())
}

const CURSOR: &[CommandSpec] = &[
    row::search("read", -4, flags!(READONLY | WALKS), read_cursor)
        .acl(acl!(SEARCH | READ))
        .since("1.1.0")
        .summary("Returns the next rows of an aggregation.")
        .complexity("O(N) for N returned rows.")
        .syntax("index cursor [MAXIDLE=milliseconds:integer] [COUNT=rows:integer]"),
    row::search("del", 4, flags!(READONLY), delete_cursor)
        .acl(acl!(SEARCH | READ))
        .since("1.1.0")
        .summary("Deletes a cursor.")
        .complexity("O(1)")
        .syntax("index cursor"),
    row::search("gc", 4, flags!(READONLY), expire_cursors)
        .acl(acl!(SEARCH | READ))
        .since("1.1.0")
        .summary("Deletes expired cursors.")
        .complexity("O(N) for N cursors.")
        .syntax("index cursor"),
];

pub(crate) const COMMANDS: &[CommandSpec] = &[
    row::search("ft.aggregate", -3, flags!(READONLY | WALKS), aggregate)
        .acl(acl!(SEARCH | READ))
        .since("1.1.0")
        .summary("Groups, transforms and sorts the matches of a query.")
        .complexity("O(N) for N matches.")
        .syntax(syntax::AGGREGATE),
    row::search("ft.hybrid", -7, flags!(READONLY | WALKS), hybrid)
        .acl(acl!(SEARCH | READ))
        .since("8.4.0")
        .summary("Combines the rankings of a text search and a vector search.")
        .complexity("O(N) for N matches.")
        .syntax(syntax::HYBRID),
    row::container("ft.cursor", flags!(), CURSOR)
        .since("1.1.0")
        .summary("Reads and deletes aggregation cursors."),
];
