//! The accepted differences between replies of Balas and of stock Redis 7.2, and the additional ones of Redis 7.0.

pub mod newer;

use crate::compare::{sorted, without_fields, without_times};
use crate::resp::Value;
use crate::server::stock_is_7_0;

/// Directives of Redis 7.2 that 7.0 does not have.
pub const SINCE_7_2: &[&str] = &["set-max-listpack-entries 8", "set-max-listpack-value 16"];

/// The directives whose defaults differ, because Balas defragments and hands over without being told.
pub const OTHER_DEFAULTS: &[&str] = &[
    "activedefrag",
    "active-defrag-ignore-bytes",
    "active-defrag-cycle-min",
    "active-defrag-cycle-max",
    "shutdown-on-sigterm",
];

/// Fields of a consumer group that are wrong in Redis 7.0 and 7.2 if unread entries were removed.
/// `tests/tests/commands/consumer_groups.rs` compares them with Redis 8.
const COUNTERS: [&str; 2] = ["entries-read", "lag"];

/// Whether the arguments came with Redis 7.2. In a transaction, stock 7.0 refuses such a command instead of queueing
/// it.
pub fn is_newer(argv: &[Vec<u8>]) -> bool {
    let is = |name: &str| argv[0].eq_ignore_ascii_case(name.as_bytes());
    stock_is_7_0() && (is("zrank") || is("zrevrank")) && argv.len() > 3
}

/// Whether this is BITCOUNT without an end, which only Valkey has. `differential::newer` compares it with Valkey.
pub fn is_only_in_valkey(argv: &[Vec<u8>]) -> bool {
    argv[0].eq_ignore_ascii_case(b"bitcount") && argv.len() == 3
}

/// Whether this is a command that makes a small sorted set a skiplist in all stock servers, but not in Balas.
pub fn is_sort(argv: &[Vec<u8>]) -> bool {
    argv[0].eq_ignore_ascii_case(b"sort") || argv[0].eq_ignore_ascii_case(b"sort_ro")
}

/// Whether the difference between two replies is an accepted one.
pub fn is_known(argv: &[Vec<u8>], stock: &Value, balas: &Value) -> bool {
    const SHARED: i64 = i32::MAX as i64;
    match &argv[0].to_ascii_lowercase()[..] {
        // In stock Redis, it depends on the command that stored a small integer whether the object is shared.
        b"object" if argv[1].eq_ignore_ascii_case(b"refcount") => {
            (stock.as_i64(), balas.as_i64()) == (Some(1), Some(SHARED))
        }
        b"xinfo" if comparable_info(stock) == comparable_info(balas) => true,
        _ => stock_is_7_0() && is_changed_in_7_2(argv, stock, balas),
    }
}

/// Whether BITCOUNT or BITPOS has replied for a missing key, a wrong type or a reversed range in stock Redis, and with an
/// error in Balas. Later versions check the arguments first, so they must have the same error.
pub fn is_decided_before_arguments(argv: &[Vec<u8>], stock: &Value, balas: &Value) -> bool {
    matches!(&argv[0].to_ascii_lowercase()[..], b"bitcount" | b"bitpos")
        && balas.is_error()
        && (matches!(stock.as_i64(), Some(0 | -1)) || stock.to_string().starts_with("-WRONGTYPE"))
}

/// Whether two replies of SORT … BY differ in an order that is not defined: that of a hash table, or of equal texts as weights.
/// `encoding` is that of the key.
pub fn is_open_order(argv: &[Vec<u8>], encoding: &Value, stock: &Value, balas: &Value) -> bool {
    let has = |option: &str| argv.iter().any(|word| word.eq_ignore_ascii_case(option.as_bytes()));
    let has_weights =
        argv.windows(2).any(|pair| pair[0].eq_ignore_ascii_case(b"by") && pair[1].contains(&b'*'));
    let is_open =
        if has_weights { has("alpha") } else { has("by") && encoding.bytes() == Some(b"hashtable") };
    is_open
        && matches!((stock, balas), (Value::List(_, x), Value::List(_, y)) if x.len() == y.len())
        && (has("limit") || sorted(stock.items(), 1) == sorted(balas.items(), 1))
}

fn comparable_info(reply: &Value) -> Value {
    without_fields(&without_times(reply), &COUNTERS)
}

/// Whether the difference between two replies is one between Redis 7.0 and 7.2.
fn is_changed_in_7_2(argv: &[Vec<u8>], stock: &Value, balas: &Value) -> bool {
    match &argv[0].to_ascii_lowercase()[..] {
        // XREADGROUP without new entries creates the consumer since 7.2.
        b"xgroup" if argv.get(1).is_some_and(|sub| sub.eq_ignore_ascii_case(b"createconsumer")) => {
            (stock.as_i64(), balas.as_i64()) == (Some(1), Some(0))
        }
        // The error names the command since 7.2.
        b"xread" | b"xreadgroup" => both_begin(stock, balas, b"-ERR Unbalanced "),
        // With two errors in the arguments, 7.2 reports the other one.
        b"xsetid" => both_begin(stock, balas, b"-ERR The ID specified in XSETID is smaller than "),
        b"xinfo" => {
            without_idle_consumers(&comparable_info(stock)) == without_idle_consumers(&comparable_info(balas))
        }
        // Small lists and sets are listpacks since 7.2.
        b"object" => {
            balas.bytes() == Some(b"listpack") && matches!(stock.bytes(), Some(b"quicklist" | b"hashtable"))
        }
        _ if is_newer(argv) => stock.is_error(),
        // 7.2 has different errors for a timeout that is too large and a negative one.
        name if (name.starts_with(b"b") || name.starts_with(b"x"))
            && both_begin(stock, balas, b"-ERR timeout is ") =>
        {
            true
        }
        // 7.2 refuses a timeout that is too large. 7.0 replies at once.
        b"wait" => stock.as_i64().is_some() && format!("{balas:?}") == "-ERR timeout is out of range",
        // 7.2 formats scores with as few digits as possible, 7.0 with 17.
        name if name.starts_with(b"z") || name.starts_with(b"bz") => equal_as_numbers(stock, balas),
        // 7.0 accepts the smallest 64-bit integer as a rank.
        b"lpos" => balas.bytes().is_none() && format!("{balas:?}").contains("-9223372036854775807"),
        _ => false,
    }
}

/// Whether two replies of DUMP must have the same contents ([`same_contents`]). They may differ for
///
/// * hash tables, whose order differs,
/// * sets that are listpacks, and streams: Balas writes the older RDB types, which 7.0 can read,
/// * sorted sets that are listpacks: 7.0 stores scores with 17 digits.
pub fn dumps_must_be_equal(stock: &Value, balas: &Value) -> bool {
    let kind = |reply: &Value| reply.bytes().and_then(|payload| payload.first().copied());
    match kind(stock).zip(kind(balas)) {
        Some((rdb::SET | rdb::SET_LISTPACK, rdb::SET) | (rdb::HASH, rdb::HASH)) => false,
        Some((rdb::STREAM_3, rdb::STREAM_2)) => false,
        Some((rdb::ZSET_LISTPACK, rdb::ZSET_LISTPACK)) => !stock_is_7_0(),
        _ => true,
    }
}

/// Whether two replies of DUMP are equal up to their RDB version and checksum. Balas names the oldest version that has the
/// type.
pub fn same_contents(stock: &Value, balas: &Value) -> bool {
    const FOOTER_BYTES: usize = 10;
    fn contents(reply: &Value) -> Option<&[u8]> {
        reply.bytes()?.split_last_chunk::<FOOTER_BYTES>().map(|(contents, _)| contents)
    }
    stock == balas || contents(stock).is_some_and(|of_stock| Some(of_stock) == contents(balas))
}

/// RDB types, the first byte of a reply of DUMP.
mod rdb {
    pub(super) const SET: u8 = 2;
    pub(super) const HASH: u8 = 4;
    pub(super) const ZSET_LISTPACK: u8 = 17;
    pub(super) const STREAM_2: u8 = 19;
    pub(super) const SET_LISTPACK: u8 = 20;
    pub(super) const STREAM_3: u8 = 21;
}

fn both_begin(stock: &Value, balas: &Value, start: &[u8]) -> bool {
    let (kind, start) = (start[0], &start[1..]);
    [stock, balas]
        .iter()
        .all(|reply| matches!(reply, Value::Line(k, text) if *k == kind && text.starts_with(start)))
}

/// A reply of XINFO without the consumers that have no pending entries, and without the number of consumers. Maps
/// become arrays, because their length changes.
fn without_idle_consumers(value: &Value) -> Value {
    let Value::List(kind, items) = value else { return value.clone() };
    let kind = if *kind == b'%' { b'*' } else { *kind };
    let is_idle = |item: &Value| {
        let pairs = item.items().as_chunks::<2>().0.iter();
        let is_consumer = pairs.len() > 0 && item.items().len() <= 6;
        is_consumer && { pairs }.any(|pair| {
            matches!(pair[0].bytes(), Some(b"pending" | b"pel-count")) && pair[1].as_i64() == Some(0)
        })
    };
    let mut kept = Vec::new();
    let mut items = items.iter().peekable();
    while let Some(item) = items.next() {
        let is_number = items.peek().is_some_and(|next| next.as_i64().is_some());
        if item.bytes() == Some(b"consumers") && is_number {
            items.next();
        } else if !is_idle(item) {
            kept.push(without_idle_consumers(item));
        }
    }
    Value::List(kind, kept)
}

/// Whether two replies are equal if strings are compared as numbers where both are numbers.
fn equal_as_numbers(stock: &Value, balas: &Value) -> bool {
    match (stock, balas) {
        (Value::List(a, x), Value::List(b, y)) => {
            a == b && x.len() == y.len() && x.iter().zip(y).all(|(x, y)| equal_as_numbers(x, y))
        }
        (Value::Line(b',', _), Value::Line(b',', _)) | (Value::Blob(..), Value::Blob(..)) => {
            stock == balas || same_double(stock, balas).unwrap_or(false)
        }
        _ => stock == balas,
    }
}

fn same_double(stock: &Value, balas: &Value) -> Option<bool> {
    let parse = |value: &Value| std::str::from_utf8(value.bytes()?).ok()?.parse::<f64>().ok();
    Some(parse(stock)? == parse(balas)?)
}
