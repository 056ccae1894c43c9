//! The commands that read an array by index.

use super::{IndexRange, READS, index, limit, reply_found, reply_index};
use crate::common::element;
use crate::common::prelude::*;
use keyspace::ValueType;
use keyspace::listpack::Element;
use keyspace::types::array::numbers::{ElementNumber, Reduction};
use keyspace::types::array::{ArrayValue, INDEX_MAX};
use protocol::ReplyWriter;

/// The maximum length of an ARGETRANGE reply. It has a null for each gap, so the array's size does not limit it.
const RANGE_MAX: u64 = 1_000_000;

#[inline]
fn element_or_null(reply: &mut ReplyWriter<'_>, value: Option<Element<'_>>) {
    match value {
        Some(value) => element(reply, value),
        None => reply.null(),
    }
}

/// Writes a value or a null for each index in the range.
fn reply_places(reply: &mut ReplyWriter<'_>, array: Option<&ArrayValue>, range: IndexRange) {
    let mut written = 0;
    for (index, value) in range.of(array) {
        (written..index.abs_diff(range.start)).for_each(|_| reply.null());
        element(reply, value);
        written = index.abs_diff(range.start) + 1;
    }
    (written..=range.end.abs_diff(range.start)).for_each(|_| reply.null());
}

fn arget(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let array = cx.keys.typed::<ArrayValue>(args.key()?)?;
    let index = index(args.bytes()?)?;
    element_or_null(&mut cx.reply, array.as_deref().and_then(|array| array.get(index)));
    Ok(())
}

fn armget(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let array = cx.keys.typed::<ArrayValue>(args.key()?)?;
    args.clone().rest().try_for_each(|text| index(text).map(drop))?;
    cx.reply.array(args.left());
    for index in args.rest().flat_map(index) {
        element_or_null(&mut cx.reply, array.as_deref().and_then(|array| array.get(index)));
    }
    Ok(())
}

fn argetrange(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let (key, range) = (args.key()?, IndexRange::parse(args)?);
    let array = cx.keys.typed::<ArrayValue>(key)?;
    let len = range.end.abs_diff(range.start) + 1;
    if len > RANGE_MAX {
        return Err(ReplyError::new(format!("ERR range exceeds maximum of {RANGE_MAX} items")));
    }
    cx.reply.array(len as usize);
    reply_places(&mut cx.reply, array.as_deref(), range);
    Ok(())
}

fn arlastitems(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let key = args.key()?;
    if args.left() > 2 {
        return Err(ReplyError::arity("arlastitems"));
    }
    let Ok(count @ 1..) = usize::try_from(args.i64().map_err(|_| ReplyError::fixed("ERR invalid COUNT"))?)
    else {
        cx.reply.array(0);
        return Ok(());
    };
    let is_newest_first = args.flag("REV");
    args.finish()?;
    let Some(array) = cx.keys.typed::<ArrayValue>(key)? else {
        cx.reply.array(0);
        return Ok(());
    };
    cx.reply.array(count.min(array.len()));
    let mut write = |start, end| reply_places(&mut cx.reply, Some(&array), IndexRange { start, end });
    if is_newest_first {
        array.latest_places(count).for_each(|places| write(*places.end(), *places.start()));
    } else {
        array.latest_places(count).rev().for_each(|places| write(*places.start(), *places.end()));
    }
    Ok(())
}

fn arscan(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let (key, range) = (args.key()?, IndexRange::parse(args)?);
    let limit = match args.left() {
        0 => usize::MAX,
        2 if args.flag("LIMIT") => limit(args)?,
        2 => return Err(ReplyError::SYNTAX),
        _ => return Err(ReplyError::arity("arscan")),
    };
    let array = cx.keys.typed::<ArrayValue>(key)?;
    reply_found(&mut cx.reply, range.of(array.as_deref()).take(limit), true);
    Ok(())
}

#[derive(Clone, Copy)]
enum Aggregate<'a> {
    Numeric(Reduction),
    And,
    Or,
    Xor,
    Match(&'a [u8]),
    Used,
}

impl<'a> Aggregate<'a> {
    fn parse(args: &mut Args<'a>) -> Result<Aggregate<'a>, ReplyError> {
        if args.flag("MATCH") {
            let value = args.next_opt().filter(|_| args.is_empty());
            return value
                .map(Aggregate::Match)
                .ok_or(ReplyError::fixed("ERR MATCH requires a value argument"));
        }
        let named = [
            ("SUM", Aggregate::Numeric(Reduction::Sum)),
            ("MIN", Aggregate::Numeric(Reduction::Min)),
            ("MAX", Aggregate::Numeric(Reduction::Max)),
            ("AND", Aggregate::And),
            ("OR", Aggregate::Or),
            ("XOR", Aggregate::Xor),
            ("USED", Aggregate::Used),
        ];
        let found = named.into_iter().find(|(name, _)| args.flag(name));
        let (_, aggregate) = found.ok_or(ReplyError::fixed("ERR unknown operation"))?;
        if args.is_empty() { Ok(aggregate) } else { Err(ReplyError::arity("arop")) }
    }

    fn reply(self, reply: &mut ReplyWriter<'_>, array: Option<&ArrayValue>, range: IndexRange) {
        let values = || array.into_iter().flat_map(|array| array.values(range.ascending()));
        let integers = || values().filter_map(|value| ElementNumber::of(value)?.truncated());
        let number = match self {
            Aggregate::Match(text) => {
                let wanted = Element::of(text);
                return reply.integer(values().filter(|&value| value == wanted).count() as i64);
            }
            Aggregate::Used => {
                return reply.integer(array.map_or(0, |array| array.count(range.ascending())) as i64);
            }
            Aggregate::And => return integer_or_null(reply, integers().reduce(|all, it| all & it)),
            Aggregate::Or => return integer_or_null(reply, integers().reduce(|all, it| all | it)),
            Aggregate::Xor => return integer_or_null(reply, integers().reduce(|all, it| all ^ it)),
            // The direction affects how a sum is rounded.
            Aggregate::Numeric(reduction) if range.end < range.start => reduction.of(values().rev()),
            Aggregate::Numeric(reduction) => reduction.of(values()),
        };
        reply.bulk_or_null(number.map(ElementNumber::text).as_deref().map(str::as_bytes));
    }
}

fn integer_or_null(reply: &mut ReplyWriter<'_>, integer: Option<i64>) {
    match integer {
        Some(integer) => reply.integer(integer),
        None => reply.null(),
    }
}

fn arop(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let (key, range) = (args.key()?, IndexRange::parse(args)?);
    let aggregate = Aggregate::parse(args)?;
    let array = cx.keys.typed::<ArrayValue>(key)?;
    aggregate.reply(&mut cx.reply, array.as_deref(), range);
    Ok(())
}

fn arlen(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let span = cx.keys.typed::<ArrayValue>(args.key()?)?.map_or(0, |array| array.span());
    reply_index(&mut cx.reply, span);
    Ok(())
}

fn arcount(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let count = cx.keys.typed::<ArrayValue>(args.key()?)?.map_or(0, |array| array.len());
    cx.reply.integer(count as i64);
    Ok(())
}

fn arnext(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    match cx.keys.typed::<ArrayValue>(args.key()?)?.map_or(0, |array| array.next_index()) {
        index @ ..=INDEX_MAX => reply_index(&mut cx.reply, index),
        _ => cx.reply.null(),
    }
    Ok(())
}

/// ARINFO. The fields about slices describe Balas' leaves.
fn arinfo(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let (key, is_full) = (args.key()?, args.flag("FULL"));
    args.finish()?;
    let array = cx.keys.typed::<ArrayValue>(key)?.ok_or(ReplyError::NO_SUCH_KEY)?;
    let leaves = array.leaf_count() as u64;
    let mut counts = vec![
        ("count", array.len() as u64),
        ("len", array.span()),
        ("next-insert-index", if array.next_index() <= INDEX_MAX { array.next_index() } else { 0 }),
        ("slices", leaves),
        ("directory-size", leaves),
        ("super-dir-entries", 0),
        ("slice-size", cx.settings.array_slice_size),
    ];
    let mut averages = Vec::new();
    if is_full {
        let dense = array.leaf_shapes().filter(|&(_, is_dense)| is_dense);
        let (dense, dense_len) = dense.fold((0, 0), |(count, sum), (len, _)| (count + 1, sum + len));
        let average = |len: usize, leaves: u64| len as f64 / leaves.max(1) as f64;
        counts.extend([("dense-slices", dense), ("sparse-slices", leaves - dense)]);
        averages = vec![
            ("avg-dense-size", average(dense_len, dense)),
            ("avg-dense-fill", average(dense_len, dense_len as u64)),
            ("avg-sparse-size", average(array.len() - dense_len, leaves - dense)),
        ];
    }
    cx.reply.map(counts.len() + averages.len());
    for (name, count) in counts {
        cx.reply.text(name);
        reply_index(&mut cx.reply, count);
    }
    for (name, average) in averages {
        cx.reply.text(name);
        crate::common::score(&mut cx.reply, average);
    }
    Ok(())
}

pub(super) const COMMANDS: &[CommandSpec] = &[
    row::array("arget", 3, flags!(READONLY | FAST), arget)
        .keys(READS)
        .since("8.8.0")
        .summary("Returns one element of an array.")
        .complexity("O(log(N)) for N elements.")
        .syntax("key:key index:integer"),
    row::array("armget", -3, flags!(READONLY | FAST), armget)
        .keys(READS)
        .since("8.8.0")
        .summary("Returns several elements of an array.")
        .complexity("O(M*log(N)) for M indexes and N elements.")
        .syntax("key:key index:integer..."),
    row::array("argetrange", 4, flags!(READONLY), argetrange)
        .keys(READS)
        .since("8.8.0")
        .summary("Returns a range of an array, with a null for each gap.")
        .complexity("O(log(N)+M) for N elements and M indexes.")
        .syntax("key:key start:integer end:integer"),
    row::array("arlastitems", -3, flags!(READONLY), arlastitems)
        .keys(READS)
        .since("8.8.0")
        .summary("Returns the elements just before an array's cursor.")
        .complexity("O(log(N)+M) for N elements, of which M are returned.")
        .syntax("key:key count:integer [REV]"),
    row::array("arscan", -4, flags!(READONLY), arscan)
        .keys(READS)
        .since("8.8.0")
        .summary("Returns the indexes and values in a range of an array, without the gaps.")
        .complexity("O(log(N)+M) for N elements, of which M are returned.")
        .syntax("key:key start:integer end:integer [LIMIT=limit:integer]"),
    row::array("arop", -5, flags!(READONLY), arop)
        .keys(READS)
        .since("8.8.0")
        .summary("Reduces a range of an array to one number.")
        .complexity("O(log(N)+M) for N elements, of which M are in the range.")
        .syntax("key:key start:integer end:integer operation(SUM|MIN|MAX|AND|OR|XOR|MATCH=value|USED)"),
    row::array("arlen", 2, flags!(READONLY | FAST), arlen)
        .keys(READS)
        .since("8.8.0")
        .summary("Returns the length of an array, including its gaps.")
        .complexity("O(log(N)) for N elements.")
        .syntax("key:key"),
    row::array("arcount", 2, flags!(READONLY | FAST), arcount)
        .keys(READS)
        .since("8.8.0")
        .summary("Counts the elements of an array.")
        .complexity("O(1)")
        .syntax("key:key"),
    row::array("arnext", 2, flags!(READONLY | FAST), arnext)
        .keys(READS)
        .since("8.8.0")
        .summary("Returns the position of an array's cursor.")
        .complexity("O(1)")
        .syntax("key:key"),
    row::array("arinfo", -2, flags!(READONLY), arinfo)
        .keys(READS)
        .since("8.8.0")
        .summary("Describes an array's size and storage.")
        .complexity("O(log(N)) for N elements, or O(N) with FULL.")
        .syntax("key:key [FULL]"),
];
