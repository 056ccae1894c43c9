//! How the replies of stock Redis and Balas to the same command must agree.

use crate::known::{dumps_must_be_equal, same_contents};
use crate::resp::Value;

/// How two replies must agree.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Compare {
    Exactly,
    /// The same list, in any order.
    AnyOrder,
    /// The same list of pairs, in any order: a map, or keys and values alternately.
    PairsInAnyOrder,
    /// The same nested lists, each in any order.
    AnyOrderWithin,
    /// Integers, or lists of them, that differ by at most this number.
    Near(i64),
    /// Replies of DUMP: the same bytes, for encodings in which the bytes depend only on the commands that made the
    /// value.
    Dump,
    /// Replies about streams: the same, except delivery times and the idle times of consumers.
    ExceptTimes,
    /// Only the type of the reply.
    TypeOnly,
    /// A random choice of the elements of a key.
    Random(Choice),
    /// SCAN, SSCAN, HSCAN or ZSCAN: called until the cursor is 0, and the same elements in any order.
    Scan {
        pairs: bool,
    },
}

/// What a command chooses from at random.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Choice {
    /// SPOP, which also removes the chosen members.
    Pop,
    /// SRANDMEMBER
    SetMembers,
    /// HRANDFIELD
    HashFields,
    /// ZRANDMEMBER
    ZSetMembers,
    /// RANDOMKEY
    Keys,
}

/// The ends of the identifying parts of errors that continue with advice. Balas has its own advice.
pub const BEFORE_ADVICE: &[&str] = &[
    "ERR DEBUG command not allowed.",
    "ERR Invalid bitfield type.",
    "ERR MODULE command not allowed.",
    "ERR Wrong protocol type name.",
    "access frequency not tracked.",
    "before disabling tracking for this client",
    "cannot be used with replica instances.",
    "flag) is not valid",
    "idle time not tracked.",
    "meaningless in the context of XREADGROUP",
    "not configured to use an ACL file.",
    "requires the key to exist.",
    "was accumulated and the EXEC call.",
    "with the client already authenticated",
];

/// The same for the errors of a Sentinel.
const BEFORE_ADVICE_OF_SENTINEL: &[&str] = &["denied for security reasons.", " usable Sentinels."];

/// Returns a reply without the advice of its errors, at any depth.
pub fn without_advice(value: &Value) -> Value {
    match value {
        Value::List(kind, items) => Value::List(*kind, items.iter().map(without_advice).collect()),
        Value::Line(kind, text) if value.is_error() => {
            let end_of = |part: &&str| {
                let start = text.windows(part.len()).position(|window| window == part.as_bytes())?;
                Some(start + part.len())
            };
            let end = BEFORE_ADVICE.iter().chain(BEFORE_ADVICE_OF_SENTINEL).find_map(end_of);
            Value::Line(*kind, text[..end.unwrap_or(text.len())].to_vec())
        }
        other => other.clone(),
    }
}

/// Whether two replies agree as required.
pub fn agree(how: Compare, stock: &Value, balas: &Value) -> bool {
    if stock == balas || without_advice(stock) == without_advice(balas) {
        return true;
    }
    match (how, stock, balas) {
        (_, stock, balas) if stock.is_error() || balas.is_error() => false,
        (Compare::AnyOrder, Value::List(a, x), Value::List(b, y)) => a == b && sorted(x, 1) == sorted(y, 1),
        (Compare::PairsInAnyOrder, Value::List(a, x), Value::List(b, y)) => {
            a == b && sorted(x, 2) == sorted(y, 2)
        }
        (Compare::AnyOrderWithin, stock, balas) => sorted_within(stock) == sorted_within(balas),
        (Compare::Near(_), Value::List(a, x), Value::List(b, y)) => {
            a == b && x.len() == y.len() && x.iter().zip(y).all(|(stock, balas)| agree(how, stock, balas))
        }
        (Compare::Near(most), stock, balas) => match (stock.as_i64(), balas.as_i64()) {
            // A negative reply of TTL means that there is no time to live.
            (Some(a), Some(b)) => a >= 0 && b >= 0 && a.abs_diff(b) <= most.unsigned_abs(),
            _ => false,
        },
        (Compare::Dump, Value::Blob(..), Value::Blob(..)) => {
            same_contents(stock, balas)
                || !dumps_must_be_equal(stock, balas)
                || is_stream(stock) && is_stream(balas)
        }
        (Compare::ExceptTimes, stock, balas) => without_times(stock) == without_times(balas),
        (Compare::TypeOnly, stock, balas) => stock.kind() == balas.kind(),
        _ => false,
    }
}

/// Whether a reply of DUMP has a stream. Its consumers and pending entries have times.
fn is_stream(dump: &Value) -> bool {
    // RDB_TYPE_STREAM_LISTPACKS, _2 and _3.
    matches!(dump.bytes(), Some([15 | 19 | 21, ..]))
}

/// A reply of XPENDING or XINFO without its times.
pub fn without_times(value: &Value) -> Value {
    const TIMES: [&[u8]; 4] = [b"idle", b"inactive", b"seen-time", b"active-time"];
    let Value::List(kind, items) = value else { return value.clone() };
    let is_time = |pair: &&[Value]| pair[0].bytes().is_some_and(|name| TIMES.contains(&name));
    let kept: Vec<&Value> = match (items.first().and_then(Value::bytes), &items[..]) {
        (Some(b"name" | b"length"), items) => {
            items.chunks(2).filter(|pair| !is_time(pair)).flatten().collect()
        }
        // A pending entry: ID, consumer, idle time, delivery count. XINFO STREAM FULL leaves out the consumer in the
        // lists of consumers.
        (_, [id @ Value::Blob(..), name @ Value::Blob(..), Value::Line(..), count]) => vec![id, name, count],
        // An entry of XREADGROUP CLAIM: ID, fields, idle time, delivery count.
        (_, [id @ Value::Blob(..), fields @ Value::List(..), Value::Line(..), count]) => {
            vec![id, fields, count]
        }
        (_, [id @ Value::Blob(..), Value::Line(..), count]) => vec![id, count],
        (_, items) => items.iter().collect(),
    };
    Value::List(*kind, kept.into_iter().map(without_times).collect())
}

/// A reply of XINFO without these fields and their values, at any depth.
pub fn without_fields(value: &Value, names: &[&str]) -> Value {
    let Value::List(kind, items) = value else { return value.clone() };
    let is_named = |item: &Value| names.iter().any(|name| item.bytes() == Some(name.as_bytes()));
    let kept = items.chunks(2).filter(|pair| !is_named(&pair[0])).flatten();
    Value::List(*kind, kept.map(|item| without_fields(item, names)).collect())
}

/// Groups of `size` items, sorted.
pub fn sorted(items: &[Value], size: usize) -> Vec<&[Value]> {
    let mut groups: Vec<_> = items.chunks(size).collect();
    groups.sort();
    groups
}

/// A reply whose lists are sorted, at any depth.
fn sorted_within(value: &Value) -> Value {
    let Value::List(kind, items) = value else { return value.clone() };
    let mut items = Vec::from_iter(items.iter().map(sorted_within));
    items.sort();
    Value::List(*kind, items)
}
