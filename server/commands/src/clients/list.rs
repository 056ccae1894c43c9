//! CLIENT INFO, LIST and KILL.

use super::filter::ClientFilter;
use crate::common::prelude::*;
use config::Identity;
use protocol::number::parse_i64;
use session::ClientView;
use std::ops::Range;

fn info(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    let mut line = String::new();
    ClientView::asking(cx.session, cx.argv).append_line(cx.real_ms(), cx.settings.identity, &mut line);
    line.push('\n');
    cx.reply.verbatim("txt", line.as_bytes());
    Ok(())
}

/// CLIENT LIST lines, stored in one buffer. `ranges` holds each line's client ID and byte range, sorted by ID.
struct ClientListLines {
    text: String,
    ranges: Vec<(u64, Range<usize>)>,
}

impl ClientListLines {
    fn of(cx: &mut Cx<'_>, is_wanted: impl Fn(&ClientView<'_>) -> bool) -> ClientListLines {
        let now_ms = cx.real_ms();
        let identity = cx.settings.identity;
        let mut text = String::new();
        let mut ranges = Vec::new();
        cx.each_client(cx.proof(), |view| {
            if is_wanted(&view) {
                let start = text.len();
                view.append_line(now_ms, identity, &mut text);
                text.push('\n');
                ranges.push((view.session.id(), start..text.len()));
            }
        });
        ranges.sort_by_key(|(id, _)| *id);
        ClientListLines { text, ranges }
    }

    fn all(&self) -> String {
        self.ranges.iter().map(|(_, range)| &self.text[range.clone()]).collect()
    }

    fn line_of(&self, id: i64) -> Option<&str> {
        let at = self.ranges.binary_search_by_key(&(id as u64), |(id, _)| *id).ok()?;
        Some(&self.text[self.ranges[at].1.clone()])
    }
}

fn list(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let is_by_id = args.left() > 1 && args.peek().is_some_and(|word| word.eq_ignore_ascii_case(b"ID"));
    let filter = ClientFilter::parse(cx, &mut Args::new(args.argv(), args.position()), false);
    let ids: Option<Vec<i64>> = args.rest().skip(1).map(parse_i64).collect();
    let text = match (is_by_id && cx.settings.identity == Identity::Redis, ids, filter) {
        // As in Redis, list clients in the order of the given IDs, and repeat a line if its ID is repeated.
        (true, Some(ids), _) => {
            let lines = ClientListLines::of(cx, |view| ids.contains(&(view.session.id() as i64)));
            ids.iter().filter_map(|id| lines.line_of(*id)).collect()
        }
        (true, None, Err(_)) => return Err(ReplyError::fixed("ERR Invalid client ID")),
        (_, _, filter) => {
            let filter = filter?;
            ClientListLines::of(cx, |view| filter.matches(view)).all()
        }
    };
    cx.reply.verbatim("txt", text.as_bytes());
    Ok(())
}

fn kill(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    // The old form takes only an address, and may close the caller's connection too.
    if args.left() == 1 {
        if close_all(cx, &ClientFilter::of_address(cx, args.bytes()?)) == 0 {
            return Err(ReplyError::fixed("ERR No such client"));
        }
        cx.reply.ok();
        return Ok(());
    }
    let killed = close_all(cx, &ClientFilter::parse(cx, args, true)?);
    cx.reply.integer(killed);
    Ok(())
}

/// Closes the connections that match `filter`, and returns how many were closed.
fn close_all(cx: &mut Cx<'_>, filter: &ClientFilter<'_>) -> i64 {
    let mut killed = 0;
    let server = cx.server.clone();
    let proof = cx.proof();
    cx.each_other_client(proof, |thread, conn| {
        if filter.matches(&ClientView::of(conn)) {
            server.data.close_asap(proof, thread, conn);
            server.replication.connection_ended(conn);
            killed += 1;
        }
    });
    if filter.matches(&ClientView::own(cx.session)) {
        cx.session.close_after_reply();
        killed += 1;
    }
    killed
}

pub(super) const INFO: CommandSpec =
    row::connection("info", 2, flags!(NOSCRIPT | LOADING | STALE | SENTINEL), info)
        .since("6.2.0")
        .summary("Returns the details of this connection.")
        .complexity("O(1)")
        .tips(&[CommandTip::NondeterministicOutput]);

pub(super) const LIST: CommandSpec = row::connection(
    "list",
    -2,
    flags!(ADMIN | NOSCRIPT | LOADING | STALE | SENTINEL | EXCLUSIVE | CHANGES_NOTHING),
    list,
)
.since("2.4.0")
.summary("Returns the details of all or some connections.")
.complexity("O(N) for N connections.")
.syntax(
    "[TYPE=client-type(NORMAL|MASTER|REPLICA|PUBSUB)@5.0.0] [ID=client-id:integer...@6.2.0] \
         [USER=username@8.1.0] [ADDR=addr/ip:port@8.1.0] [LADDR=laddr/ip:port@8.1.0] \
         [SKIPME=skipme(YES|NO)@8.1.0] [MAXAGE=maxage:integer@8.1.0] \
         [NAME=name@9.0.0] [IDLE=idle:integer@9.0.0] [FLAGS=flags@9.0.0] \
         [LIB-NAME=lib-name@9.0.0] [LIB-VER=lib-ver@9.0.0] [DB=db:integer@9.0.0] [CAPA=capa@9.0.0] \
         [IP=ip@9.0.0] [NOT-TYPE=not-client-type(NORMAL|MASTER|PRIMARY|SLAVE|REPLICA|PUBSUB)@9.0.0] \
         [NOT-ID=not-client-id:integer...@9.0.0] [NOT-USER=not-username@9.0.0] \
         [NOT-ADDR=not-addr/ip:port@9.0.0] [NOT-LADDR=not-laddr/ip:port@9.0.0] [NOT-NAME=not-name@9.0.0] \
         [NOT-FLAGS=not-flags@9.0.0] [NOT-LIB-NAME=not-lib-name@9.0.0] [NOT-LIB-VER=not-lib-ver@9.0.0] \
         [NOT-DB=not-db:integer@9.0.0] [NOT-CAPA=not-capa@9.0.0] [NOT-IP=not-ip@9.0.0]",
)
.tips(&[CommandTip::NondeterministicOutput]);

pub(super) const KILL: CommandSpec =
    row::connection("kill", -3, flags!(ADMIN | NOSCRIPT | LOADING | STALE | SENTINEL | EXCLUSIVE), kill)
        .since("2.4.0")
        .summary("Closes the connections that match filters.")
        .complexity("O(N) for N connections.")
        .syntax(
            "filter(old-format/ip:port!2.8.12|new-format([ID=client-id:integer...@2.8.12]|\
         [TYPE=client-type(NORMAL|MASTER@3.2.0|PRIMARY@8.0.0|SLAVE|REPLICA@5.0.0|PUBSUB)@2.8.12]|\
         [USER=username]|[ADDR=addr/ip:port]|[LADDR=laddr/ip:port@6.2.0]|[SKIPME=skipme(YES|NO)]|\
         [MAXAGE=maxage:integer@8.0.0]|\
         [NAME=name@9.0.0]|[IDLE=idle:integer@9.0.0]|[FLAGS=flags@9.0.0]|\
         [LIB-NAME=lib-name@9.0.0]|[LIB-VER=lib-ver@9.0.0]|[DB=db:integer@9.0.0]|[CAPA=capa@9.0.0]|\
         [IP=ip@9.0.0]|[NOT-TYPE=not-client-type(NORMAL|MASTER|PRIMARY|SLAVE|REPLICA|PUBSUB)@9.0.0]|\
         [NOT-ID=not-client-id:integer...@9.0.0]|[NOT-USER=not-username@9.0.0]|\
         [NOT-ADDR=not-addr/ip:port@9.0.0]|[NOT-LADDR=not-laddr/ip:port@9.0.0]|[NOT-NAME=not-name@9.0.0]|\
         [NOT-FLAGS=not-flags@9.0.0]|[NOT-LIB-NAME=not-lib-name@9.0.0]|[NOT-LIB-VER=not-lib-ver@9.0.0]|\
         [NOT-DB=not-db:integer@9.0.0]|[NOT-CAPA=not-capa@9.0.0]|[NOT-IP=not-ip@9.0.0])...)",
        );
