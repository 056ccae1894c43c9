//! LMOVEM and BLMOVEM, which move several elements between lists. They are propagated as a pop and a push, because
//! older replicas lack these commands.

use super::{end, pop_event, push_event, wait};
use crate::common::prelude::*;
use crate::common::{COUNT, at_least, deadline_ms};
use crate::exec::wait::{must_queue, wait};
use keyspace::types::list::{ListEnd, ListValue};
use session::BlockedOn;

/// The number and order of the elements to move, parsed from `[<COUNT n | EXACTLY n> <OBO | BULK>]`.
struct MoveCount {
    least: usize,
    most: usize,
    /// True for BULK, which preserves the elements' order. False for OBO (one by one), which pushes them in the order
    /// in which they are popped.
    keeps_order: bool,
}

impl MoveCount {
    fn parse(args: &mut Args<'_>) -> Result<MoveCount, ReplyError> {
        if args.is_empty() {
            return Ok(MoveCount { least: 1, most: 1, keeps_order: false });
        }
        let is_exact = args.flag("EXACTLY");
        if !(is_exact || args.flag("COUNT")) || args.left() != 2 {
            return Err(ReplyError::SYNTAX);
        }
        let most = at_least(args, 1, COUNT)? as usize;
        let keeps_order = args.flag("BULK");
        if !(keeps_order || args.flag("OBO")) {
            return Err(ReplyError::SYNTAX);
        }
        Ok(MoveCount { least: if is_exact { most } else { 1 }, most, keeps_order })
    }
}

struct MoveArgs<'a> {
    from: &'a [u8],
    to: &'a [u8],
    from_end: ListEnd,
    to_end: ListEnd,
}

impl<'a> MoveArgs<'a> {
    fn parse(args: &mut Args<'a>) -> Result<Self, ReplyError> {
        Ok(MoveArgs { from: args.key()?, to: args.key()?, from_end: end(args)?, to_end: end(args)? })
    }

    fn is_possible(&self, cx: &mut Cx<'_>, amount: &MoveCount) -> Result<bool, ReplyError> {
        Ok(cx.keys.find_typed::<ListValue>(self.from)?.is_some_and(|list| list.len() >= amount.least))
    }

    /// Moves the elements, and replies with them in the order in which they appear in the destination.
    fn run(&self, cx: &mut Cx<'_>, amount: &MoveCount) -> HandlerResult {
        let &MoveArgs { from, to, from_end, to_end } = self;
        let limits = &cx.settings.limits;
        if !self.is_possible(cx, amount)? {
            cx.reply.null_array();
            return Ok(());
        }
        cx.keys.find_typed::<ListValue>(to)?;
        // Record the write to the destination before changing the source, so that clients are notified about the two
        // keys in the same order as for LMOVE.
        cx.keys.note_write(cx.keys.db(), to);
        let mut source = cx.keys.get_or_create::<ListValue>(from)?;
        let mut moved: Vec<_> =
            std::iter::from_fn(|| source.pop(from_end, limits)).take(amount.most).collect();
        let is_all = source.is_empty();
        drop(source);
        if amount.keeps_order && from_end == to_end {
            moved.reverse();
        }
        cx.keys.get_or_create::<ListValue>(to)?.push_all(to_end, &moved, limits);
        cx.keys.event(EventClasses::LIST, push_event(to_end), to);
        cx.keys.changed_by(moved.len(), from, EventClasses::LIST, pop_event(from_end));
        cx.keys.remove_if_empty(from);
        self.log(cx, &moved, is_all);
        if to_end == ListEnd::Head {
            moved.reverse();
        }
        cx.reply.array(moved.len());
        moved.iter().for_each(|element| cx.reply.bulk(element));
        Ok(())
    }

    /// Propagates the move as a pop and a push. `is_all` is true if all of the source's elements were moved.
    fn log(&self, cx: &mut Cx<'_>, pushed: &[Vec<u8>], is_all: bool) {
        let (name, far_end) =
            if self.to_end == ListEnd::Head { (b"LPUSH", ListEnd::Tail) } else { (b"RPUSH", ListEnd::Head) };
        let push: Vec<&[u8]> = [name, self.to].into_iter().chain(pushed.iter().map(Vec::as_slice)).collect();
        let count = pushed.len().to_string();
        let pop = |end| vec![wait::name(end), self.from, count.as_bytes()];
        // When a whole list moves onto itself, push first. Popping first would briefly empty the list on a replica,
        // which would delete the key and lose its expiry.
        let commands =
            if is_all && self.from == self.to { [push, pop(far_end)] } else { [pop(self.from_end), push] };
        commands.iter().for_each(|command| cx.keys.rewrite(command));
    }
}

fn lmovem(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    MoveArgs::parse(args)?.run(cx, &MoveCount::parse(args)?)
}

fn blmovem(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let lists = MoveArgs::parse(args)?;
    let deadline_ms = deadline_ms(args.bytes()?, cx.now_ms)?;
    let amount = MoveCount::parse(args)?;
    if !cx.may_wait() || lists.is_possible(cx, &amount)? && !must_queue(cx, BlockedOn::List, lists.from) {
        return lists.run(cx, &amount);
    }
    let awaits = if amount.least > 1 { BlockedOn::LongerList } else { BlockedOn::List };
    wait(cx, awaits, &[lists.from], deadline_ms, cx.argv.into());
    Ok(())
}

const KEYS: &[KeySpec] =
    &[KeySpec::index(1).flags(key!(RW | ACCESS | DELETE)), KeySpec::index(2).flags(key!(RW | INSERT))];

pub(super) const COMMANDS: &[CommandSpec] = &[
    row::list("lmovem", -5, flags!(WRITE | DENYOOM), lmovem)
        .keys(KEYS)
        .since("8.10.0")
        .summary("Moves several elements from one list to another.")
        .complexity("O(M) for M moved elements.")
        .syntax(
            "source:key destination:key#1 wherefrom(LEFT|RIGHT) whereto(LEFT|RIGHT) \
             [how-many{selector(COUNT=count:integer|EXACTLY=exactly:integer) ordering(OBO|BULK)}]",
        ),
    row::list("blmovem", -6, flags!(WRITE | DENYOOM | BLOCKING), blmovem)
        .keys(KEYS)
        .since("8.10.0")
        .summary("Moves several elements from one list to another. Blocks until enough are available.")
        .complexity("O(M) for M moved elements.")
        .syntax(
            "source:key destination:key#1 wherefrom(LEFT|RIGHT) whereto(LEFT|RIGHT) timeout:double \
             [how-many{selector(COUNT=count:integer|EXACTLY=exactly:integer) ordering(OBO|BULK)}]",
        ),
];
