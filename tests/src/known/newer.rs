//! The deliberate differences between Balas and Redis 8 or Valkey 9, each with its reason.

use super::{is_open_order, is_sort};
use crate::compare::{without_fields, without_times};
use crate::generate::Step;
use crate::resp::Value;
use crate::server::{Kind, NEWEST};

/// Fields of XINFO STREAM that describe the stock data structure, or that Balas has only for streams that use IDMP or XNACK.
const OPTIONAL_STREAM_FIELDS: [&str; 9] = [
    "radix-tree-keys",
    "radix-tree-nodes",
    "idmp-duration",
    "idmp-maxsize",
    "pids-tracked",
    "iids-tracked",
    "iids-added",
    "iids-duplicates",
    "nacked-count",
];

const STILL_ACCEPTED: &str = "Balas accepts the odd syntax that Redis 8.8 or Valkey 9.1 accepts";

/// Commands that report errors for single items, and are replicated nevertheless. Each replica logs these errors.
pub const PARTLY_FAILING: [&str; 6] =
    ["cms.incrby", "ts.madd", "bf.madd", "bf.insert", "cf.insert", "cf.insertnx"];

/// Returns why two replies may differ.
pub fn reason_for_replies(peer: Kind, step: &Step, stock: &Value, balas: &Value) -> Option<&'static str> {
    let argv = &step.argv;
    let has = |word: &str| argv.iter().any(|other| other.eq_ignore_ascii_case(word.as_bytes()));
    let begins = |reply: &Value, start: &str| reply.to_string().starts_with(start);
    let both_begin = |start: &str| begins(stock, start) && begins(balas, start);
    let stream_info = |reply: &Value| without_fields(&without_times(reply), &OPTIONAL_STREAM_FIELDS);
    let hashtable = Value::Blob(b'$', b"hashtable".to_vec());
    Some(match &argv[0].to_ascii_lowercase()[..] {
        b"xread" if !peer.is_valkey() && both_begin("-ERR Unbalanced") => {
            "XREAD has the error text of Redis 7.2 and Valkey"
        }
        b"hexpire" | b"hpexpire" | b"hpexpireat" if !peer.is_valkey() && both_begin("-") => {
            "the HEXPIRE family has the error texts of Redis 7.4"
        }
        b"httl" | b"hpttl" | b"hexpiretime" | b"hpexpiretime" | b"hpersist" | b"hgetdel"
            if peer == Kind::Valkey9 && !has("fields") && begins(balas, "-ERR syntax") =>
        {
            "as in Valkey 9.2, no other word can replace FIELDS"
        }
        _ if !NEWEST.contains(&peer) => return None,
        _ if step.is_malformed && both_begin("-") => {
            "both refuse a malformed command, and each version checks and words that in its own way"
        }
        b"delex" | b"sismember" | b"move" | b"cms.initbydim" | b"cms.initbyprob"
            if step.is_malformed && (begins(stock, "QUEUED") || begins(balas, "QUEUED")) =>
        {
            "the arity differs between versions, so one refuses a malformed command before EXEC and the other in it"
        }
        b"object" if (has("encoding") || has("refcount")) && stock.kind() == balas.kind() => {
            "encodings and reference counts are internal"
        }
        b"xinfo" if stream_info(stock) == stream_info(balas) => {
            "XINFO STREAM has the fields of Redis 8 only for streams that use its features"
        }
        b"xinfo" if differ_in_counters(&stream_info(stock), &stream_info(balas)) => {
            "the lag is 0 whenever a group has no entries left to read, and never negative"
        }
        b"hexpire" | b"hpexpire" | b"hpexpireat" if begins(stock, "-ERR Multiple condition") => {
            "the HEXPIRE family accepts Valkey's pairs of conditions under both identities"
        }
        b"copy" if begins(stock, "-ERR not supported for this module key") => "COPY works for all types",
        b"geopos"
        | b"geosearch"
        | b"georadius"
        | b"georadius_ro"
        | b"georadiusbymember"
        | b"georadiusbymember_ro"
            if is_rounded(stock, balas) =>
        {
            "coordinates have 17 decimal places, as in Redis 7.2"
        }
        b"wait" if stock.kind() == balas.kind() => {
            "the number of replicas that have caught up depends on timing"
        }
        b"xread" | b"xreadgroup" if has("maxsize") && !stock.is_error() && !balas.is_error() => {
            "MAXSIZE is a soft limit, at which Redis can also list a stream without entries"
        }
        b"set" if has("ifeq") && (has("nx") || has("xx")) && begins(stock, "-ERR syntax") => STILL_ACCEPTED,
        b"hpersist" | b"hgetdel" | b"delex" if step.is_malformed && begins(stock, "-ERR syntax") => {
            STILL_ACCEPTED
        }
        _ if is_sort(argv) && begins(stock, "-ERR One or more scores") && !balas.is_error() => {
            "SORT takes an empty string for 0, as in Redis 7.2"
        }
        _ if is_sort(argv) && is_open_order(argv, &hashtable, stock, balas) => {
            "SORT BY leaves the order of equal weights and of hash tables open"
        }
        _ => return None,
    })
}

/// Whether two replies of XINFO are equal, apart from the counters of groups whose lag is 0 in Balas, or negative in stock.
fn differ_in_counters(stock: &Value, balas: &Value) -> bool {
    let (Value::List(_, x), Value::List(_, y)) = (stock, balas) else { return stock == balas };
    let lag = |items: &[Value]| {
        items.as_chunks::<2>().0.iter().find(|pair| pair[0].bytes() == Some(b"lag"))?[1]
            .to_string()
            .parse::<i64>()
            .ok()
    };
    if lag(y) == Some(0) || lag(x).is_some_and(i64::is_negative) {
        return without_fields(stock, &super::COUNTERS) == without_fields(balas, &super::COUNTERS);
    }
    x.len() == y.len() && x.iter().zip(y).all(|(x, y)| differ_in_counters(x, y))
}

/// Whether two replies are equal, apart from the last digits of numbers.
fn is_rounded(stock: &Value, balas: &Value) -> bool {
    if let (Value::List(_, x), Value::List(_, y)) = (stock, balas) {
        return x.len() == y.len() && x.iter().zip(y).all(|(x, y)| is_rounded(x, y));
    }
    let [x, y] = [stock, balas].map(|reply| reply.to_string().parse::<f64>().ok());
    stock == balas || x.zip(y).is_some_and(|(x, y)| (x - y).abs() < 1e-13)
}

/// Returns why the keyspace events of a command may differ. An event is a channel and a message.
pub fn reason_for_events(
    argv: &[Vec<u8>],
    stock: &[Vec<String>],
    balas: &[Vec<String>],
) -> Option<&'static str> {
    let differ_only_in = |name: &str| {
        let is_other = |event: &&Vec<String>| !event[0].ends_with(&format!("__:{name}"));
        stock.iter().filter(is_other).eq(balas.iter().filter(is_other))
    };
    Some(match &argv[0].to_ascii_lowercase()[..] {
        b"vrem" if differ_only_in("del") => "removing the last member of a vector set publishes `del`",
        b"ts.add" if stock.len() > balas.len() && differ_only_in("ts.add") => {
            "Redis publishes `ts.add` also if the command fails"
        }
        _ => return None,
    })
}
