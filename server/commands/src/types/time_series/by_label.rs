//! The commands that select series by their labels. In a cluster, they answer for all shards, or fail.

use super::read::{BoundedReply, entry_of, map_or_list, write_labels, write_row};
use super::refusal;
use crate::common::prelude::*;
use crate::common::readable_patterns;
use crate::common::search_thread::{NOT_IN_TRANSACTION, reply_from_lane};
use indexing::{Deadline, JobKind, LabelListQuery, SearchError, SearchService, SeriesQuery, ShardScope};
use protocol::{ReplyWriter, RespVersion};
use series::{
    Aggregator, LabelChoice, LabelList, LabelQuery, Labels, QueryOutput, RangeQuery, SeriesGroup, SeriesMatch,
};
use store::IndexerLockMode;

fn query(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let readable = readable_patterns(cx, args);
    let words = Vec::from_iter([cx.name().as_bytes()].into_iter().chain(args.rest()));
    let touch_seed = cx.keys.rules().touches.then(|| cx.keys.rng().u64(..));
    let query = SeriesQuery::parse(cx.session.db(), &words, deadline_of(cx), touch_seed)
        .map_err(|error| refusal(cx, error))?;
    ask_shards(cx, move |searches, place, bounded, out| {
        let matches = searches.find_series(&query, place, readable.as_deref())?;
        bounded.write(out, |reply| write_matches(reply, &query.request, &matches))
    })
}

fn query_labels(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let readable = readable_patterns(cx, args);
    let query =
        LabelListQuery::parse(cx.session.db(), &Vec::from_iter(args.rest()), deadline_of(cx), readable)
            .map_err(|error| refusal(cx, error))?;
    ask_shards(cx, move |searches, place, bounded, out| {
        let LabelList(list) = searches.list_labels(&query, place)?;
        bounded.write(out, |reply| {
            reply.set(list.len());
            list.iter().for_each(|text| reply.bulk(text));
        })
    })
}

fn deadline_of(cx: &mut Cx<'_>) -> Deadline {
    match cx.server.cluster {
        Some(_) => Deadline::of_client(cx.session, cx.settings.search_timeout_ms),
        None => Deadline::after(0),
    }
}

/// Runs `job` on another thread in a cluster, and otherwise immediately.
fn ask_shards(
    cx: &mut Cx<'_>,
    job: impl FnOnce(&SearchService, ShardScope, &BoundedReply, &mut Vec<u8>) -> Result<(), SearchError>
    + Send
    + 'static,
) -> HandlerResult {
    let bounded = BoundedReply::of(cx);
    if cx.server.cluster.is_some() {
        if !cx.may_wait() {
            return Err(NOT_IN_TRANSACTION);
        }
        let place = ShardScope::AllShards { reads_here: cx.session.is(SessionFlags::READONLY) };
        return reply_from_lane(cx, JobKind::OtherNodes, Some(SeriesQuery::LANE), move |searches, out| {
            job(searches, place, &bounded, out)
        });
    }
    cx.stop_other_threads()?;
    cx.keys.unlock();
    let place = ShardScope::Here(IndexerLockMode::Transaction { mark: 0 });
    Ok(bounded.memory.run(|| job(&cx.server.searches, place, &bounded, cx.reply.out))?)
}

fn write_matches(reply: &mut ReplyWriter<'_>, query: &LabelQuery, matches: &[SeriesMatch]) {
    match &query.output {
        QueryOutput::Keys => {
            reply.set(matches.len());
            matches.iter().for_each(|found| reply.bulk(&found.key));
        }
        QueryOutput::Last { .. } => {
            map_or_list(reply, matches.len());
            for SeriesMatch { key, labels, cells } in matches {
                entry_of(reply, key, 2);
                write_chosen(reply, &query.labels, labels);
                if cells.is_empty() { reply.array(0) } else { write_cells(reply, cells) }
            }
        }
        QueryOutput::Range { range, grouping: None } => {
            map_or_list(reply, matches.len());
            for SeriesMatch { key, labels, cells } in matches {
                let is_resp3 = reply.resp == RespVersion::V3;
                entry_of(reply, key, 2 + usize::from(is_resp3));
                write_chosen(reply, &query.labels, labels);
                if is_resp3 {
                    write_list(
                        reply,
                        "aggregators",
                        range.aggregators().iter().map(|it| it.name().as_bytes()),
                    );
                }
                write_rows(reply, cells, query.row_len());
            }
        }
        QueryOutput::Range { range, grouping: Some((label, reducer)) } => {
            let groups = SeriesGroup::all(matches, label);
            map_or_list(reply, groups.len());
            groups
                .iter()
                .for_each(|group| write_group(reply, (&query.labels, range), (label, *reducer), group));
        }
    }
}

fn write_group(
    reply: &mut ReplyWriter<'_>,
    (choice, range): (&LabelChoice, &RangeQuery),
    (label, reducer): (&[u8], Aggregator),
    group: &SeriesGroup<'_>,
) {
    let (is_resp3, reducer_name) = (reply.resp == RespVersion::V3, reducer.name().as_bytes());
    let keys = Vec::from_iter(group.members.iter().map(|member| &*member.key));
    let sources = keys.join(&b',');
    let labels = [(label, group.value), (b"__reducer__", reducer_name), (b"__source__", &sources)];
    // RESP3 has fields of its own for the last two.
    let shown = if is_resp3 && matches!(choice, LabelChoice::All) { 1 } else { labels.len() };
    entry_of(reply, &[label, b"=", group.value].concat(), if is_resp3 { 4 } else { 2 });
    write_chosen(reply, choice, &Labels::of(labels.into_iter().take(shown)));
    if is_resp3 {
        write_list(reply, "reducers", [reducer_name].into_iter());
        write_list(reply, "sources", keys.into_iter());
    }
    write_rows(reply, &group.reduce(range, reducer), 2);
}

fn write_chosen(reply: &mut ReplyWriter<'_>, choice: &LabelChoice, labels: &Labels) {
    match choice {
        LabelChoice::None => map_or_list(reply, 0),
        LabelChoice::All => write_labels(reply, labels.iter().map(|(name, value)| (name, Some(value)))),
        LabelChoice::Named(names) => {
            let found = names
                .iter()
                .map(|name| labels.find(name).map_or((&name[..], None), |(own, value)| (own, Some(value))));
            write_labels(reply, found)
        }
    }
}

/// Writes a map with one entry, which is a list.
fn write_list<'a>(reply: &mut ReplyWriter<'_>, name: &str, items: impl ExactSizeIterator<Item = &'a [u8]>) {
    reply.map(1);
    reply.text(name);
    reply.array(items.len());
    items.for_each(|item| reply.bulk(item));
}

fn write_rows(reply: &mut ReplyWriter<'_>, cells: &[u64], row_len: usize) {
    reply.array(cells.len() / row_len);
    cells.chunks_exact(row_len).for_each(|row| write_cells(reply, row));
}

fn write_cells(reply: &mut ReplyWriter<'_>, row: &[u64]) {
    write_row(reply, row[0], row[1..].iter().map(|&bits| f64::from_bits(bits)));
}

const RANGES_COMPLEXITY: &str = "That of TS.QUERYINDEX, plus that of TS.RANGE for each match.";
const RANGES_SYNTAX: &str = "from to [LATEST] [FILTER_BY_TS=timestamp:integer...] [FILTER_BY_VALUE=values{min:double max:double}] \
    [WITHLABELS] [SELECTED_LABELS=name...] [COUNT=count:integer] [ALIGN=alignment] \
    [AGGREGATION=aggregation{aggregators duration:integer [BUCKETTIMESTAMP=position] [EMPTY]}] [EXCLUDEEMPTY@8.10.0] \
    FILTER=filter... [grouping{GROUPBY=label REDUCE=reducer}]";

pub(super) const COMMANDS: &[CommandSpec] = &[
    row::time_series("ts.queryindex", -2, flags!(READONLY | WALKS), query)
        .tips(&[CommandTip::DontCache])
        .since("8.0.0")
        .summary("Lists the time series whose labels match a filter.")
        .complexity("O(log(N)+M) for N series, of which M meet the most selective condition.")
        .syntax("filter..."),
    row::time_series("ts.querylabels", -2, flags!(READONLY | WALKS), query_labels)
        .tips(&[CommandTip::DontCache])
        .since("8.10.0")
        .summary("Lists the label names of time series, or the values of one label.")
        .complexity("That of TS.QUERYINDEX. Without a filter, O(L) for L labels of all series.")
        .syntax("what(LABELS|VALUES=label) [FILTER=filter...]"),
    row::time_series("ts.mget", -3, flags!(READONLY | WALKS), query)
        .tips(&[CommandTip::DontCache])
        .since("8.0.0")
        .summary("Returns the last sample of each time series whose labels match a filter.")
        .complexity("That of TS.QUERYINDEX.")
        .syntax("[LATEST] [WITHLABELS] [SELECTED_LABELS=name...] FILTER=filter..."),
    row::time_series("ts.mrange", -4, flags!(READONLY | WALKS), query)
        .tips(&[CommandTip::DontCache])
        .since("8.0.0")
        .summary("Returns a range of each time series whose labels match a filter, oldest first.")
        .complexity(RANGES_COMPLEXITY)
        .syntax(RANGES_SYNTAX),
    row::time_series("ts.mrevrange", -4, flags!(READONLY | WALKS), query)
        .tips(&[CommandTip::DontCache])
        .since("8.0.0")
        .summary("Returns a range of each time series whose labels match a filter, newest first.")
        .complexity(RANGES_COMPLEXITY)
        .syntax(RANGES_SYNTAX),
];
