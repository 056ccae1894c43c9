//! Internal search commands that nodes send to each other. [`indexing`] documents the forms of FT._SHARD.

use super::common::{delete_documents, deletes_in_steps, find, merge, refusal, reply_later};
use super::permissions::IndexOperation;
use crate::common::prelude::*;
use crate::common::search_thread::{NOT_IN_TRANSACTION, reply_from_lane};
use cluster_bus::SlotSet;
use indexing::{
    Deadline, JobKind, LabelListQuery, PreparedQuery, ProfileRequest, SearchError, SeriesQuery, ShardRequest,
};
use persistence::index_catalog::IndexCatalog;
use protocol::{ArgVec, ReplyWriter, RespVersion};
use search::{AggregationPlan, SearchRequest, SpellCheckRequest, TagValsRequest};
use std::collections::BTreeSet;
use std::sync::Arc;
use store::{IndexerLockMode, LiveIndex};

fn shard(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let set = cx.server.data.indexes().current();
    if args.flag("DIGEST") {
        return Ok(cx.server.searches.answer_about_catalog(args, &mut cx.reply)?);
    }
    if args.flag("TEMPORARY") {
        cx.reply.integer(set.get(args.bytes()?).and_then(|index| index.definition.idle_max_ms).unwrap_or(0));
        return Ok(());
    }
    if args.flag("DEFINITION") {
        let words = set.get(args.bytes()?).map(|index| index.definition.arguments()).unwrap_or_default();
        cx.reply.array(words.len());
        words.iter().for_each(|word| cx.reply.bulk(word));
        return Ok(());
    }
    if cx.server.cluster.is_none() {
        return Err(ReplyError::CLUSTER_DISABLED);
    }
    if !cx.may_wait() {
        return Err(NOT_IN_TRANSACTION);
    }
    if cx.batch.role_is_replica {
        return Err(SearchError::Unsettled.into());
    }
    let answer = match &*String::from_utf8_lossy(args.bytes()?).to_ascii_uppercase() {
        SeriesQuery::NAME => return answer_series(cx, args),
        LabelListQuery::NAME => return answer_labels(cx, args),
        "INFO" => answer_info,
        AggregationPlan::NAME => answer::<AggregationPlan>,
        SearchRequest::NAME => answer::<SearchRequest>,
        TagValsRequest::NAME => answer::<TagValsRequest>,
        SpellCheckRequest::NAME => answer::<SpellCheckRequest>,
        ProfileRequest::NAME => answer::<ProfileRequest>,
        _ => return Err(ReplyError::SYNTAX),
    };
    let name = args.bytes()?;
    let version = args.u64()?;
    let index =
        set.get(name).filter(|index| index.version == version).ok_or(SearchError::OtherIndex)?.clone();
    answer(cx, args, index)
}

fn answer_info(cx: &mut Cx<'_>, _: &mut Args<'_>, index: Arc<LiveIndex>) -> HandlerResult {
    reply_later(cx, JobKind::ThisNode, Some(&index.clone()), move |searches, out| {
        indexing::write_info(out, &searches.stats_here(&index, IndexerLockMode::Background));
        Ok(())
    })
}

type Scope = (Deadline, Option<SlotSet>, BTreeSet<Vec<u8>>);

/// Reads the timeout, the slots and the excluded keys.
fn parse_scope(cx: &mut Cx<'_>, args: &mut Args<'_>) -> Result<Scope, ReplyError> {
    let deadline = Deadline::of_client(cx.session, args.u64()?);
    let slots = match args.bytes()? {
        b"" => None,
        text => Some(SlotSet::parse(&String::from_utf8_lossy(text), ',').ok_or(ReplyError::SYNTAX)?),
    };
    let count = usize::try_from(args.u64()?).map_err(|_| ReplyError::SYNTAX)?;
    Ok((deadline, slots, args.take(count).ok_or(ReplyError::SYNTAX)?.iter().map(Vec::from).collect()))
}

fn parse_database(cx: &mut Cx<'_>, args: &mut Args<'_>) -> Result<usize, ReplyError> {
    let db = crate::common::database(args.bytes()?, cx.settings.databases)?;
    super::permissions::check_database(cx, args, db)?;
    Ok(db)
}

/// Reads the key patterns of the user who asks. `None` stands for all keys.
fn parse_patterns(args: &mut Args<'_>) -> Result<Option<Vec<Box<[u8]>>>, ReplyError> {
    let Ok(count) = usize::try_from(args.i64()?) else { return Ok(None) };
    Ok(Some(args.take(count).ok_or(ReplyError::SYNTAX)?.iter().map(Box::from).collect()))
}

fn answer_labels(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let db = parse_database(cx, args)?;
    let (deadline, slots, excluded) = parse_scope(cx, args)?;
    let patterns = parse_patterns(args)?;
    let query = LabelListQuery::parse(db, &Vec::from_iter(args.rest()), deadline, patterns)
        .map_err(|_| ReplyError::SYNTAX)?;
    reply_from_lane(cx, JobKind::ThisNode, Some(SeriesQuery::LANE), move |searches, out| {
        searches.write_answer(&query, slots.as_ref(), &excluded, out)
    })
}

fn answer_series(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let db = parse_database(cx, args)?;
    let (deadline, slots, excluded) = parse_scope(cx, args)?;
    let words = Vec::from_iter(args.rest());
    let touch_seed = Some(cx.keys.rng().u64(..));
    let query = SeriesQuery::parse(db, &words, deadline, touch_seed).map_err(|_| ReplyError::SYNTAX)?;
    reply_from_lane(cx, JobKind::ThisNode, Some(SeriesQuery::LANE), move |searches, out| {
        searches.write_answer(&query, slots.as_ref(), &excluded, out)
    })
}

fn answer<Q: ShardRequest>(cx: &mut Cx<'_>, args: &mut Args<'_>, index: Arc<LiveIndex>) -> HandlerResult {
    index.note_use();
    let (deadline, slots, excluded) = parse_scope(cx, args)?;
    let patterns = parse_patterns(args)?;
    let request = Q::parse(&index.definition, &args.rest().collect::<Vec<_>>()).map_err(refusal)?;
    let query = PreparedQuery { index, request, args: ArgVec::default(), patterns, deadline };
    reply_later(cx, JobKind::ThisNode, Some(&query.index.clone()), move |searches, out| {
        searches.write_answer(&query, slots.as_ref(), &excluded, out)
    })
}

/// Implements FT._MERGE, which merges another node's index definitions into the local catalog.
///
/// The command normally runs with all other IO threads stopped. From the master or the AOF, it arrives
/// [wrapped](persistence::aof::wrapped) in an EVAL, which does not stop them. This is safe because no other client is
/// writing.
fn merge_catalog(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    match args.bytes()? {
        b"" if cx.session.must_obey() => cx.server.data.indexes().clear(),
        bytes => {
            merge(cx, IndexCatalog::decode(bytes).ok_or(ReplyError::fixed("ERR Invalid catalog of indexes"))?)
        }
    }
    cx.reply.ok();
    Ok(())
}

fn purge(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let index = find(cx, args, IndexOperation::Change)?;
    if deletes_in_steps(cx, &index) {
        return reply_later(cx, JobKind::ThisNode, None, move |searches, out| {
            searches
                .purge_here(&index, store::RemovalReason::Deleted)
                .map(|()| ReplyWriter::new(out, RespVersion::V2).ok())
        });
    }
    delete_documents(cx, &index);
    cx.reply.ok();
    Ok(())
}

pub(crate) const COMMANDS: &[CommandSpec] = &[
    row::search("ft._shard", -2, flags!(READONLY | SKIP_MONITOR), shard)
        .all_keys(key!(ACCESS))
        .acl(acl!(ADMIN | DANGEROUS))
        .since("8.2.0")
        .summary("Runs one shard's part of a search for another node (internal).")
        .complexity("O(N) for N matches.")
        .syntax("argument..."),
    row::search("ft._merge", 2, flags!(WRITE | EXCLUSIVE), merge_catalog)
        .all_keys(key!(UPDATE))
        .acl(acl!(ADMIN | DANGEROUS))
        .since("8.2.0")
        .summary("Sends index definitions to another node (internal).")
        .complexity("O(N) for N indexes.")
        .syntax("catalog"),
    row::search("ft._purge", 2, flags!(WRITE | EXCLUSIVE), purge)
        .all_keys(key!(DELETE))
        .acl(acl!(ADMIN | DANGEROUS))
        .since("8.2.0")
        .summary("Deletes the keys of an index on one shard (internal).")
        .complexity("O(N) for N keys in the index.")
        .syntax("index"),
];
