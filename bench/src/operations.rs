//! The operations that `--data` and `--interfaces` measure, with the data that they need.

use crate::documents;
use crate::error::BenchError;
use crate::lua;
use crate::records;
use crate::script::{Script, Step};

/// Operations that run one after the other on the same data, on a new server.
pub struct Group {
    /// Creates the data: the number of calls, and the function to call.
    pub fill: &'static [(u64, Step)],
    pub operations: &'static [Operation],
}

pub struct Operation {
    pub name: &'static str,
    /// How many commands are sent.
    pub times: u64,
    /// How many of them are sent before their replies are read.
    pub pipeline: usize,
    pub step: Step,
}

pub const MILLION: u64 = 1_000_000;
const HUNDRED_THOUSAND: u64 = 100_000;
const MB: usize = 1 << 20;

/// A step that sends a command of words, which are formatted like those of `format!`.
macro_rules! words {
    (|$s:ident, $n:pat_param| $($text:tt)*) => {
        |$s, $n| {
            let text = format!($($text)*);
            $s.words(&text)
        }
    };
}
pub(crate) use words;

/// An operation: its name, the number of commands, how many are sent at once, and the step.
pub(crate) const fn op(name: &'static str, times: u64, pipeline: usize, step: Step) -> Operation {
    Operation { name, times, pipeline, step }
}

/// Returns a random number less than `below`.
pub(crate) fn random(s: &mut Script<'_>, below: u64) -> u64 {
    s.rng.u64(..below)
}

fn search_ten_numbers(s: &mut Script<'_>, index: &str, keys: u64) -> Result<(), BenchError> {
    let first = random(s, keys - 10);
    s.send(&["FT.SEARCH", index, &format!("@number:[{first} {}]", first + 9)])
}

/// Asks for the scores of a hundred random members of [`BIG_ZSET`].
fn hundred_scores(s: &mut Script<'_>, _: u64) -> Result<(), BenchError> {
    let members: Vec<_> = (0..100).map(|_| format!("member:{}", random(s, MILLION))).collect();
    s.words(&format!("ZMSCORE z {}", members.join(" ")))
}

/// Sends a command with a thousand random keys.
fn thousand_keys(s: &mut Script<'_>, command: &str, with_values: bool) -> Result<(), BenchError> {
    let mut words = vec![command.to_owned()];
    for _ in 0..1000 {
        words.push(format!("key:{}", random(s, KEYS)));
        words.extend(with_values.then(|| "other value".to_owned()));
    }
    s.send(&words)
}

/// Sends a command with the names of [`SMALL_SETS`] or sorted sets.
fn all_names(s: &mut Script<'_>, command: &str, prefix: &str) -> Result<(), BenchError> {
    let names = (0..SMALL_SETS).map(|n| format!("{prefix}:{n}"));
    let words: Vec<String> = command.split(' ').map(str::to_owned).chain(names).collect();
    s.send(&words)
}

fn create_wide_hash(s: &mut Script<'_>, n: u64) -> Result<(), BenchError> {
    let fields = String::from_iter((0..400).map(|field| format!(" field:{field} {n}")));
    s.words(&format!("HSET wide:{n}{fields}"))
}

/// Loads one of 100 libraries, or calls its function.
fn replace_function(s: &mut Script<'_>, n: u64) -> Result<(), BenchError> {
    let name = format!("f{}", n / 2 % 100);
    if n % 2 == 1 {
        return s.send(&["FCALL", &name, "0"]);
    }
    let code = format!("#!lua name={name}\nredis.register_function('{name}', function() return {n} end)");
    s.send(&["FUNCTION", "LOAD", "REPLACE", &code])
}

fn store(s: &mut Script<'_>, key: &str, len: usize) -> Result<(), BenchError> {
    s.send(&[b"SET", key.as_bytes(), &vec![b'x'; len]])
}

fn toggle_token_expiry(s: &mut Script<'_>, n: u64) -> Result<(), BenchError> {
    match n % 2 {
        0 => s.words(&format!("HEXPIRE session:{} 1000 FIELDS 1 token", n / 2)),
        _ => s.words(&format!("HPERSIST session:{} FIELDS 1 token", n / 2)),
    }
}

const KEYS: u64 = 200_000;
const RECORDS: u64 = 50_000;
const SMALL_SETS: u64 = 200;

pub const STRINGS: (u64, Step) = (KEYS, words!(|s, n| "SET key:{n} value:{n}"));
pub const BIG_HASH: (u64, Step) = (MILLION, words!(|s, n| "HSET h field:{n} value:{n}"));
pub const BIG_SET: (u64, Step) = (MILLION, words!(|s, n| "SADD s member:{n}"));
pub const BIG_ZSET: (u64, Step) = (MILLION, words!(|s, n| "ZADD z {} member:{n}", n * 7919 % MILLION));
const BIG_LIST: (u64, Step) = (MILLION, words!(|s, n| "RPUSH l element:{n}"));
const BIG_STREAM: (u64, Step) = (KEYS, words!(|s, n| "XADD x {}-0 id {n} type order amount 17", n + 1));

/// Fills the sets `s0` and `s1` with 100,000 members each. Half of them are in both.
const TWO_SETS: (u64, Step) =
    (2 * HUNDRED_THOUSAND, words!(|s, n| "SADD s{} member:{}", n % 2, n / 2 + n % 2 * 50_000));
/// The same for the sorted sets `z0` and `z1`.
const TWO_ZSETS: (u64, Step) = (
    2 * HUNDRED_THOUSAND,
    words!(|s, n| "ZADD z{} {} member:{}", n % 2, n * 7919 % MILLION, n / 2 + n % 2 * 50_000),
);

#[rustfmt::skip]
pub const GROUPS: &[Group] = &[
    Group { fill: &[STRINGS], operations: &[
        op("SET", KEYS, 16, words!(|s, n| "SET key:{n} value:{n}")),
        op("GET", KEYS, 16, words!(|s, _| "GET key:{}", random(s, KEYS))),
        op("INCR", KEYS, 16, words!(|s, n| "INCR counter:{}", n % 10_000)),
        op("EXISTS", KEYS, 16, words!(|s, _| "EXISTS key:{}", random(s, KEYS))),
        op("EXPIRE", KEYS, 16, words!(|s, _| "EXPIRE key:{} 1000", random(s, KEYS))),
        op("APPEND", KEYS, 16, words!(|s, n| "APPEND text:{} 0123456789", n % 1000)),
        op("SETBIT in 1 MB", KEYS, 16, words!(|s, _| "SETBIT bits {} 1", random(s, 8_000_000))),
        op("MGET 10", 50_000, 16, words!(|s, n| "MGET key:{n} key:1 key:2 key:3 key:4 key:5 key:6 key:7 key:8 key:9")),
        op("MGET 1000", 500, 1, |s, _| thousand_keys(s, "MGET", false)),
        op("EXISTS 1000", 300, 1, |s, _| thousand_keys(s, "EXISTS", false)),
        op("MSET 1000", 300, 1, |s, _| thousand_keys(s, "MSET", true)),
        op("SCAN of 200 k", 5, 1, |s, _| s.scan(&["SCAN"], &["COUNT", "100"])),
        op("INFO", 2000, 1, words!(|s, _| "INFO")),
        op("RANDOMKEY", HUNDRED_THOUSAND, 16, words!(|s, _| "RANDOMKEY")),
        op("MULTI, three commands, EXEC", 5 * 40_000, 50, |s, n| match n % 5 {
            0 => s.words("MULTI"),
            1 => s.words(&format!("INCR count:{}", n % 100)),
            2 => s.words(&format!("LPUSH queue:{} {n}", n % 100)),
            3 => s.words(&format!("SET key:{n} {n}")),
            _ => s.words("EXEC"),
        }),
        op("DEL 1000", 200, 1, |s, _| thousand_keys(s, "DEL", false)),
    ] },
    Group { fill: &[STRINGS], operations: &[
        op("SET IFEQ", KEYS, 16, words!(|s, n| "SET key:{n} value:{n} IFEQ value:{n}")),
        op("DIGEST", KEYS, 16, words!(|s, _| "DIGEST key:{}", random(s, KEYS))),
        op("MSETEX 3", HUNDRED_THOUSAND, 16, words!(|s, n| "MSETEX 3 {{{n}}}a x {{{n}}}b y {{{n}}}c z EX 1000")),
        op("INCREX", KEYS, 16, words!(|s, n| "INCREX counter:{} UBOUND 1000 EX 1000 ENX", n % 10_000)),
        op("INCREX XX", KEYS, 16, words!(|s, n| "INCREX counter:{} XX", n % 20_000)),
        op("MULTI, SET, EXEC IFEQ", 3 * 60_000, 48, |s, n| match n % 3 {
            0 => s.words("MULTI"),
            1 => s.words(&format!("SET key:{0} value:{0}", n / 3)),
            _ => s.words(&format!("EXEC IFEQ key:{0} value:{0}", n / 3)),
        }),
        op("CONFIG INFO", 2000, 1, words!(|s, _| "CONFIG INFO max*")),
        op("DELEX IFEQ", KEYS / 2, 16, words!(|s, n| "DELEX key:{0} IFEQ value:{0}", 2 * n)),
        op("DELIFEQ", KEYS / 2, 16, words!(|s, n| "DELIFEQ key:{0} value:{0}", 2 * n + 1)),
    ] },
    Group { fill: &[(KEYS, words!(|s, n| "SET key:{n} value")), (1, words!(|s, _| "SETRANGE bits 0 {}", "a".repeat(1000)))], operations: &[
        op("HIMPORT SET, hashes of 5", KEYS, 16, |s, n| match n {
            0 => s.words("HIMPORT PREPARE person name age city email role"),
            _ => s.words(&format!("HIMPORT SET h:{n} person ada {n} london ada@example.com admin")),
        }),
        op("BLESS SET", KEYS, 16, words!(|s, n| "BLESS SET key:{n} NO-EVICT")),
        op("BLESS GET", KEYS, 16, words!(|s, _| "BLESS GET key:{}", random(s, KEYS))),
        op("BLESS SCAN of 1 k", 1000, 1, words!(|s, _| "BLESS SCAN 0 NO-EVICT")),
        op("BLESS CLEAR", KEYS, 16, words!(|s, n| "BLESS CLEAR key:{n} NO-EVICT")),
        op("BITRANGEINTARRAY, 300 offsets", 20_000, 16, words!(|s, n| "BITRANGEINTARRAY bits {} {}", n % 900, n % 900 + 99)),
    ] },
    Group { fill: &[], operations: &[
        op("HSETEX, hashes of 5", KEYS, 16, words!(|s, n| "HSETEX h:{} EX 1000 FIELDS 1 field:{} value:{n}", n / 5, n % 5)),
        op("HGETEX, hashes of 5", KEYS, 16, words!(|s, n| "HGETEX h:{} EX 2000 FIELDS 1 field:{}", random(s, KEYS / 5), n % 5)),
        op("HGETDEL, hashes of 5", KEYS, 16, words!(|s, n| "HGETDEL h:{} FIELDS 1 field:{}", n / 5, n % 5)),
        op("HSETEX up to 200 k", KEYS, 16, words!(|s, n| "HSETEX h EX 1000 FIELDS 1 field:{n} value:{n}")),
        op("HGETEX in 200 k", KEYS, 16, words!(|s, _| "HGETEX h EX 2000 FIELDS 1 field:{}", random(s, KEYS))),
        op("HGETDEL in 200 k", KEYS, 16, words!(|s, n| "HGETDEL h FIELDS 1 field:{n}")),
    ] },
    Group { fill: &[], operations: &[
        op("SET 2 KB", HUNDRED_THOUSAND, 16, |s, n| store(s, &format!("a:{}", n % 20_000), 2000)),
        op("GET 2 KB", HUNDRED_THOUSAND, 16, words!(|s, n| "GET a:{}", n % 20_000)),
        op("SET 10 KB", 30_000, 1, |s, n| store(s, &format!("b:{}", n % 5000), 10_000)),
        op("GET 10 KB", 50_000, 1, words!(|s, n| "GET b:{}", n % 5000)),
        op("SET 1 MB", 400, 1, |s, n| store(s, &format!("c:{}", n % 50), MB)),
        op("GET 1 MB", 400, 1, words!(|s, n| "GET c:{}", n % 50)),
        op("SET 100 MB", 4, 1, |s, n| store(s, &format!("d:{}", n % 2), 100 * MB)),
        op("GET 100 MB", 4, 1, words!(|s, n| "GET d:{}", n % 2)),
        op("GETRANGE 100 bytes of 100 MB", 50_000, 16, words!(|s, n| "GETRANGE d:0 {} {}", n * 1000, n * 1000 + 99)),
        op("SETRANGE 100 bytes in 100 MB", 50_000, 16, |s, n| s.send(&[&b"SETRANGE"[..], b"d:0", (n * 1000).to_string().as_bytes(), &[b'y'; 100]])),
        op("APPEND 1 MB up to 256 MB", 256, 1, |s, _| s.send(&[&b"APPEND"[..], b"long", &vec![b'x'; MB]])),
        op("BITCOUNT 100 MB", 5, 1, words!(|s, _| "BITCOUNT d:0")),
        op("BITOP AND 100 MB", 3, 1, words!(|s, _| "BITOP AND e d:0 d:1")),
        op("BITOP NOT 100 MB", 3, 1, words!(|s, _| "BITOP NOT e d:0")),
        op("SETBIT that creates 50 MB", 3, 1, words!(|s, n| "SETBIT zeros:{n} 400000000 1")),
        op("BITPOS over 50 MB of zeros", 5, 1, words!(|s, _| "BITPOS zeros:0 1")),
        op("UNLINK 100 MB", 2, 1, words!(|s, n| "UNLINK d:{n}")),
    ] },
    Group { fill: &[BIG_HASH, (HUNDRED_THOUSAND, words!(|s, n| "HSET h1 field:{n} value:{n}")), (20, words!(|s, n| "HSET h20 field:{n} value:{n}"))], operations: &[
        op("HGET in 1 M", KEYS, 16, words!(|s, _| "HGET h field:{}", random(s, MILLION))),
        op("HSET in 1 M", KEYS, 16, words!(|s, n| "HSET h field:{} new:{n}", random(s, MILLION))),
        op("HINCRBY", KEYS, 16, words!(|s, n| "HINCRBY counts field:{} 1", n % 1000)),
        op("HGETALL 20", HUNDRED_THOUSAND, 16, words!(|s, _| "HGETALL h20")),
        op("HGETALL 100 k", 20, 1, words!(|s, _| "HGETALL h1")),
        op("HKEYS 100 k", 20, 1, words!(|s, _| "HKEYS h1")),
        op("HSCAN of 100 k", 10, 1, |s, _| s.scan(&["HSCAN", "h1"], &["COUNT", "100"])),
        op("HRANDFIELD 100 in 1 M", 2000, 1, words!(|s, _| "HRANDFIELD h 100")),
        op("DUMP, hash of 100 k", 5, 1, words!(|s, _| "DUMP h1")),
        op("COPY, hash of 100 k", 5, 1, words!(|s, _| "COPY h1 h2 REPLACE")),
        op("HDEL in 1 M", KEYS, 16, words!(|s, n| "HDEL h field:{n}")),
        op("DEL, hash of 800 k", 1, 1, words!(|s, _| "DEL h")),
    ] },
    Group { fill: &[(1000, words!(|s, n| "HSET pages page:{n} {}", "x".repeat(10_000)))], operations: &[
        op("HSET beside values of 10 KB", 20_000, 16, words!(|s, n| "HSET pages state:{} {}", random(s, 1000), ["new", "active", "completed"][n as usize % 3])),
        op("HKEYS, values of 10 KB", 200, 1, words!(|s, _| "HKEYS pages")),
        op("HSET that creates 400 fields", 1000, 1, create_wide_hash),
        op("FUNCTION LOAD, then FCALL", 4000, 16, replace_function),
    ] },
    Group { fill: &[(RECORDS, records::store_session)], operations: &[
        op("HGET, sessions", HUNDRED_THOUSAND, 16, words!(|s, _| "HGET session:{} count", random(s, RECORDS))),
        op("HSET, sessions", HUNDRED_THOUSAND, 16, words!(|s, n| "HSET session:{} state {}", random(s, RECORDS), ["new", "active", "completed"][n as usize % 3])),
        op("HINCRBY, sessions", HUNDRED_THOUSAND, 16, words!(|s, _| "HINCRBY session:{} count 1", random(s, RECORDS))),
        op("HGETALL, sessions", HUNDRED_THOUSAND, 16, words!(|s, _| "HGETALL session:{}", random(s, RECORDS))),
        op("HEXPIRE, then HPERSIST, sessions", 2 * RECORDS, 16, toggle_token_expiry),
    ] },
    Group { fill: &[(RECORDS, records::store_job)], operations: &[
        op("HGET, jobs", HUNDRED_THOUSAND, 16, words!(|s, _| "HGET job:{} count", random(s, RECORDS))),
        op("HSET, jobs", HUNDRED_THOUSAND, 16, words!(|s, n| "HSET job:{} state {}", random(s, RECORDS), ["new", "active", "completed"][n as usize % 3])),
        op("HINCRBY, jobs", HUNDRED_THOUSAND, 16, words!(|s, _| "HINCRBY job:{} count 1", random(s, RECORDS))),
        op("HGETALL, jobs", HUNDRED_THOUSAND, 16, words!(|s, _| "HGETALL job:{}", random(s, RECORDS))),
    ] },
    Group { fill: &[(RECORDS, records::store_largest)], operations: &[
        op("HGET, 32 fields and 2 KB", HUNDRED_THOUSAND, 16, words!(|s, _| "HGET largest:{} count", random(s, RECORDS))),
        op("HSET, 32 fields and 2 KB", HUNDRED_THOUSAND, 16, words!(|s, n| "HSET largest:{} state {}", random(s, RECORDS), ["new", "active", "completed"][n as usize % 3])),
        op("HINCRBY, 32 fields and 2 KB", HUNDRED_THOUSAND, 16, words!(|s, _| "HINCRBY largest:{} count 1", random(s, RECORDS))),
        op("HGETALL, 32 fields and 2 KB", HUNDRED_THOUSAND, 16, words!(|s, _| "HGETALL largest:{}", random(s, RECORDS))),
    ] },
    Group { fill: &[BIG_SET, TWO_SETS, (MILLION, words!(|s, n| "SADD ints {}", n * 7))], operations: &[
        op("SISMEMBER in 1 M", KEYS, 16, words!(|s, _| "SISMEMBER s member:{}", random(s, 2 * MILLION))),
        op("SRANDMEMBER in 1 M", HUNDRED_THOUSAND, 16, words!(|s, _| "SRANDMEMBER s")),
        op("SSCAN of 100 k", 10, 1, |s, _| s.scan(&["SSCAN", "s0"], &["COUNT", "100"])),
        op("SMEMBERS 100 k", 20, 1, words!(|s, _| "SMEMBERS s0")),
        op("SINTER 100 k", 10, 1, words!(|s, _| "SINTER s0 s1")),
        op("SUNION 100 k", 10, 1, words!(|s, _| "SUNION s0 s1")),
        op("SDIFF 100 k", 10, 1, words!(|s, _| "SDIFF s0 s1")),
        op("SINTERSTORE 100 k", 10, 1, words!(|s, _| "SINTERSTORE s2 s0 s1")),
        op("SUNIONSTORE 100 k", 10, 1, words!(|s, _| "SUNIONSTORE s2 s0 s1")),
        op("SDIFFSTORE 100 k", 10, 1, words!(|s, _| "SDIFFSTORE s2 s0 s1")),
        op("SINTERCARD 100 k", 10, 1, words!(|s, _| "SINTERCARD 2 s0 s1")),
        op("SORT ALPHA, set of 100 k", 3, 1, words!(|s, _| "SORT s0 ALPHA LIMIT 0 10")),
        op("SREM in 1 M", KEYS, 16, words!(|s, _| "SREM s member:{}", random(s, MILLION))),
        op("SPOP in 1 M", HUNDRED_THOUSAND, 16, words!(|s, _| "SPOP s")),
        op("SPOP 100 k", 1, 1, words!(|s, _| "SPOP s 100000")),
        op("DEL, set of 1 M integers", 1, 1, words!(|s, _| "DEL ints")),
    ] },
    Group { fill: &[
        (10_000, words!(|s, n| "SADD small:{} m:{} n:{} o:{}", n % SMALL_SETS, n * 31 % 50_000, n * 17 % 50_000, n * 7 % 50_000)),
        (10_000, words!(|s, n| "ZADD sorted:{} {n} m:{} {n} n:{}", n % SMALL_SETS, n * 31 % 50_000, n * 17 % 50_000)),
    ], operations: &[
        op("SUNION of 200 sets", 10, 1, |s, _| all_names(s, "SUNION", "small")),
        op("SINTER of 200 sets", 200, 1, |s, _| all_names(s, "SINTER", "small")),
        op("SDIFF of 200 sets", 100, 1, |s, _| all_names(s, "SDIFF", "small")),
        op("SUNIONSTORE of 200 sets", 10, 1, |s, _| all_names(s, "SUNIONSTORE all", "small")),
        op("ZUNION of 200 sorted sets", 10, 1, |s, _| all_names(s, "ZUNION 200", "sorted")),
        op("ZUNIONSTORE of 200 sorted sets", 10, 1, |s, _| all_names(s, "ZUNIONSTORE all 200", "sorted")),
    ] },
    Group { fill: &[BIG_ZSET, TWO_ZSETS], operations: &[
        op("ZADD in 1 M", KEYS, 16, words!(|s, _| "ZADD z {} member:{}", random(s, MILLION), random(s, MILLION))),
        op("ZINCRBY in 1 M", KEYS, 16, words!(|s, _| "ZINCRBY z 10 member:{}", random(s, MILLION))),
        op("ZSCORE in 1 M", KEYS, 16, words!(|s, _| "ZSCORE z member:{}", random(s, MILLION))),
        op("ZREVRANK in 1 M", KEYS, 16, words!(|s, _| "ZREVRANK z member:{}", random(s, MILLION))),
        op("ZCOUNT in 1 M", 50_000, 16, words!(|s, n| "ZCOUNT z {n} {}", n + 10_000)),
        op("ZRANGE 10 in 1 M", HUNDRED_THOUSAND, 16, words!(|s, n| "ZRANGE z {n} {}", n + 9)),
        op("ZREVRANGE 10 WITHSCORES in 1 M", 50_000, 16, words!(|s, n| "ZREVRANGE z {n} {} WITHSCORES", n + 9)),
        op("ZRANGEBYSCORE LIMIT 10 in 1 M", 50_000, 16, words!(|s, n| "ZRANGEBYSCORE z {n} +inf LIMIT 0 10")),
        op("ZRANGE 100 k WITHSCORES", 10, 1, words!(|s, _| "ZRANGE z0 0 -1 WITHSCORES")),
        op("ZSCAN of 100 k, no match", 10, 1, |s, _| s.scan(&["ZSCAN", "z0"], &["COUNT", "1000", "MATCH", "nothing*"])),
        op("ZUNION 100 k", 5, 1, words!(|s, _| "ZUNION 2 z0 z1")),
        op("ZINTER 100 k", 5, 1, words!(|s, _| "ZINTER 2 z0 z1 WITHSCORES")),
        op("ZDIFF 100 k", 5, 1, words!(|s, _| "ZDIFF 2 z0 z1")),
        op("ZUNIONSTORE 100 k", 5, 1, words!(|s, _| "ZUNIONSTORE z2 2 z0 z1")),
        op("ZINTERSTORE 100 k", 5, 1, words!(|s, _| "ZINTERSTORE z2 2 z0 z1")),
        op("ZRANGESTORE 100 k", 5, 1, words!(|s, _| "ZRANGESTORE z2 z0 0 -1")),
        op("ZINTERCARD 100 k", 5, 1, words!(|s, _| "ZINTERCARD 2 z0 z1")),
        op("ZMSCORE 100 in 1 M", 1000, 1, hundred_scores),
        op("SORT of a sorted set, BY nosort LIMIT 0 10", 50_000, 16, words!(|s, _| "SORT z0 BY nosort LIMIT 0 10")),
        op("DUMP, sorted set of 100 k", 10, 1, words!(|s, _| "DUMP z0")),
        op("ZREMRANGEBYSCORE of a sliding window", 5000, 16, words!(|s, n| "ZREMRANGEBYSCORE z1 -inf {}", n * 100)),
        op("ZPOPMIN 100 in 1 M", 2000, 1, words!(|s, _| "ZPOPMIN z 100")),
        op("ZPOPMIN in 800 k", HUNDRED_THOUSAND, 16, words!(|s, _| "ZPOPMIN z")),
        op("ZREMRANGEBYRANK 100 k", 1, 1, words!(|s, _| "ZREMRANGEBYRANK z 0 99999")),
        op("DEL, sorted set of 600 k", 1, 1, words!(|s, _| "DEL z")),
    ] },
    Group { fill: &[BIG_LIST, (HUNDRED_THOUSAND, words!(|s, n| "RPUSH numbers {}", n * 7919 % 100_003))], operations: &[
        op("LINDEX in 1 M", 20_000, 16, words!(|s, _| "LINDEX l {}", random(s, MILLION))),
        op("LSET in 1 M", 20_000, 16, words!(|s, n| "LSET l {} other:{n}", random(s, MILLION))),
        op("LRANGE 10 in 1 M", 20_000, 16, |s, _| { let n = random(s, MILLION); s.words(&format!("LRANGE l {n} {}", n + 9)) }),
        op("LRANGE 100", 20_000, 16, words!(|s, _| "LRANGE l 0 99")),
        op("LRANGE 600", 10_000, 16, words!(|s, _| "LRANGE l 0 599")),
        op("LRANGE 100 k", 20, 1, words!(|s, _| "LRANGE l 0 99999")),
        op("LPOS at the end of 1 M", 5, 1, words!(|s, _| "LPOS l element:999999")),
        op("LINSERT in the middle of 1 M", 20, 1, words!(|s, _| "LINSERT l BEFORE element:500001 new")),
        op("LPOP", KEYS, 16, words!(|s, _| "LPOP l")),
        op("LMOVE", KEYS, 16, words!(|s, _| "LMOVE l l LEFT RIGHT")),
        op("DUMP, list of 800 k", 3, 1, words!(|s, _| "DUMP l")),
        op("SORT 100 k", 5, 1, words!(|s, _| "SORT numbers")),
        op("SORT 100 k LIMIT 0 10", 5, 1, words!(|s, _| "SORT numbers LIMIT 0 10")),
        op("SORT BY nosort LIMIT 0 10 GET", 20_000, 16, words!(|s, _| "SORT numbers BY nosort LIMIT 0 10 GET key:*")),
        op("LTRIM 800 k to 100", 1, 1, words!(|s, _| "LTRIM l 0 99")),
    ] },
    Group { fill: &[(KEYS, words!(|s, n| "PFADD log:{} user:{n}", n % 10))], operations: &[
        op("PFADD", KEYS, 16, words!(|s, n| "PFADD log:{} user:{}", n % 10, n * 7919)),
        op("PFCOUNT", 20_000, 16, words!(|s, n| "PFCOUNT log:{}", n % 10)),
        op("PFADD, then PFCOUNT", 10_000, 16, |s, n| if n % 2 == 0 { s.words(&format!("PFADD log:1 u{n}")) } else { s.words("PFCOUNT log:1") }),
        op("PFCOUNT of 10", 1000, 10, words!(|s, _| "PFCOUNT log:0 log:1 log:2 log:3 log:4 log:5 log:6 log:7 log:8 log:9")),
        op("PFMERGE of 10", 1000, 10, words!(|s, _| "PFMERGE all log:0 log:1 log:2 log:3 log:4 log:5 log:6 log:7 log:8 log:9")),
    ] },
    Group { fill: &[(MILLION, |s, n| {
        let (lon, lat) = (s.rng.f64() * 40.0 - 10.0, s.rng.f64() * 25.0 + 35.0);
        s.words(&format!("GEOADD g {lon:.6} {lat:.6} place:{n}"))
    })], operations: &[
        op("GEOSEARCH 5 km", 10_000, 16, words!(|s, n| "GEOSEARCH g FROMLONLAT {} 50 BYRADIUS 5 km ASC COUNT 10 WITHDIST", n as f64 / 500.0)),
        op("GEOSEARCH 100 km", 300, 1, words!(|s, n| "GEOSEARCH g FROMLONLAT {} 50 BYRADIUS 100 km ASC COUNT 10", n as f64 / 20.0)),
        op("GEODIST", HUNDRED_THOUSAND, 16, words!(|s, _| "GEODIST g place:{} place:{} km", random(s, MILLION), random(s, MILLION))),
        op("GEOPOS", HUNDRED_THOUSAND, 16, words!(|s, _| "GEOPOS g place:{}", random(s, MILLION))),
    ] },
    Group { fill: &[BIG_STREAM, (1, words!(|s, _| "XGROUP CREATE x g 0"))], operations: &[
        op("XADD", KEYS, 16, words!(|s, n| "XADD y MAXLEN ~ 10000 * id {n} type order amount 17")),
        op("XRANGE 10", 50_000, 16, words!(|s, n| "XRANGE x {n} + COUNT 10")),
        op("XREAD 10", 50_000, 16, words!(|s, n| "XREAD COUNT 10 STREAMS x {n}")),
        op("XREADGROUP 10", 20_000, 16, words!(|s, n| "XREADGROUP GROUP g c{} COUNT 10 STREAMS x >", n % 100)),
        op("XACK", HUNDRED_THOUSAND, 16, words!(|s, n| "XACK x g {}-0", n + 1)),
        op("XPENDING 100", 5000, 10, words!(|s, _| "XPENDING x g - + 100")),
        op("XAUTOCLAIM 100", 2000, 10, words!(|s, n| "XAUTOCLAIM x g c1 0 {}-0 COUNT 100", 100_000 + n * 37)),
        op("XINFO STREAM", 20_000, 16, words!(|s, _| "XINFO STREAM x")),
        op("DUMP, stream of 200 k", 3, 1, words!(|s, _| "DUMP x")),
        op("XDEL", 50_000, 16, words!(|s, n| "XDEL x {}-0", n * 3 + 1)),
    ] },
    Group { fill: &[BIG_STREAM, (1, words!(|s, _| "XGROUP CREATE x g 0")), (200, words!(|s, _| "XREADGROUP GROUP g c COUNT 1000 STREAMS x >"))], operations: &[
        op("XADD IDMP", KEYS, 16, words!(|s, n| "XADD y IDMP p{} m{n} MAXLEN ~ 10000 * id {n} type order amount 17", n % 10)),
        op("XADD IDMPAUTO", KEYS, 16, words!(|s, n| "XADD y IDMPAUTO p{} MAXLEN ~ 10000 * id {n} type order amount 17", n % 10)),
        op("XADD ACKED", KEYS, 16, words!(|s, n| "XADD y ACKED MAXLEN 10000 * id {n} type order amount 17")),
        op("XNACK", HUNDRED_THOUSAND, 16, words!(|s, n| "XNACK x g FAIL IDS 1 {}-0", n + 1)),
        op("XREADGROUP CLAIM 10", 10_000, 16, words!(|s, n| "XREADGROUP GROUP g c{} COUNT 10 CLAIM 60000 STREAMS x >", n % 100)),
        op("XACKDEL ACKED", HUNDRED_THOUSAND, 16, words!(|s, n| "XACKDEL x g ACKED IDS 1 {}-0", n + 1)),
        op("XDELEX DELREF", HUNDRED_THOUSAND, 16, words!(|s, n| "XDELEX x DELREF IDS 1 {}-0", n + 100_001)),
    ] },
    Group { fill: &[STRINGS, (1, |s, _| lua::prepare(s))], operations: &[
        op("script: rate limiter", KEYS, 16, lua::limit_rate),
        op("script: release of a lock", KEYS, 16, lua::release_lock),
        op("script: job queue", 50_000, 16, lua::add_or_take_job),
        op("script: 1000 GETs", 1000, 1, lua::thousand_gets),
        op("script: cjson, 10 KB", 3000, 1, lua::recode_json),
        op("script: cmsgpack, 10 KB", 3000, 1, lua::recode_msgpack),
        op("script: 20,000 similar strings", 24, 1, lua::read_similar_strings),
        op("script: 10 M additions", 12, 1, lua::add_numbers),
        op("script: 100 k switches of coroutines", 60, 1, lua::switch_coroutines),
        op("script: CRC-32 of 10 KB with bit", 60, 1, lua::combine_bits),
        op("script: SHA-256 of 10 KB", 60, 1, lua::hash_text),
    ] },
    Group { fill: &[
        (1000, |s, n| documents::store(s, 1, n)), (100, |s, n| documents::store(s, 100, n)), (1, |s, n| documents::store(s, 10_000, n)),
    ], operations: &[
        op("JSON.SET, 1 KB", 50_000, 16, |s, n| documents::store(s, 1, n % 1000)),
        op("JSON.SET, 100 KB", 1000, 16, |s, n| documents::store(s, 100, n % 100)),
        op("JSON.GET, 1 KB", 50_000, 16, words!(|s, n| "JSON.GET 1kb:{} $", n % 1000)),
        op("JSON.GET, 100 KB", 1000, 16, words!(|s, n| "JSON.GET 100kb:{} $", n % 100)),
        op("JSON.SET of a member, 1 KB", KEYS, 16, words!(|s, n| "JSON.SET 1kb:{} $.items[{}].price {n}", n % 1000, n % 11)),
        op("JSON.SET of a member, 100 KB", KEYS, 16, words!(|s, n| "JSON.SET 100kb:{} $.items[{}].price {n}", n % 100, n % 1097)),
        op("JSON.SET of a member, 10 MB", KEYS, 16, words!(|s, n| "JSON.SET 10000kb:0 $.items[{}].price {n}", n * 7919 % 110_000)),
        op("JSON.GET of a member, 1 KB", KEYS, 16, words!(|s, n| "JSON.GET 1kb:{} $.items[{}].name", n % 1000, n % 11)),
        op("JSON.GET of a member, 100 KB", KEYS, 16, words!(|s, n| "JSON.GET 100kb:{} $.items[{}].name", n % 100, n % 1097)),
        op("JSON.NUMINCRBY, 1 KB", KEYS, 16, words!(|s, n| "JSON.NUMINCRBY 1kb:{} $.visits 1", n % 1000)),
        op("JSON.GET with a filter, 100 KB", 2000, 16, words!(|s, n| "JSON.GET 100kb:{} $.items[?(@.price>99)].id", n % 100)),
    ] },
    Group { fill: &[
        (1, words!(|s, _| "FT.CREATE small PREFIX 1 small: SCHEMA tag TAG number NUMERIC")),
        (1, words!(|s, _| "FT.CREATE large PREFIX 1 large: SCHEMA tag TAG number NUMERIC")),
        (50_000, words!(|s, n| "HSET small:{n} tag t{} number {n}", n / 10)),
        (500_000, words!(|s, n| "HSET large:{n} tag t{} number {n}", n / 10)),
        // A search waits until its index has all keys.
        (2, words!(|s, n| "FT.SEARCH {} * LIMIT 0 0", ["small", "large"][n as usize])),
    ], operations: &[
        op("FT.SEARCH by tag, 10 of 50 k", 20_000, 16, words!(|s, _| "FT.SEARCH small @tag:{{t{}}}", random(s, 5000))),
        op("FT.SEARCH by tag, 10 of 500 k", 20_000, 16, words!(|s, _| "FT.SEARCH large @tag:{{t{}}}", random(s, 50_000))),
        op("FT.SEARCH by number, 10 of 50 k", 20_000, 16, |s, _| search_ten_numbers(s, "small", 50_000)),
        op("FT.SEARCH by number, 10 of 500 k", 20_000, 16, |s, _| search_ten_numbers(s, "large", 500_000)),
    ] },
    Group { fill: &[(10, words!(|s, n| "SET key:{n} {n}"))], operations: &[
        op("KEYS * of 10", 2000, 1, words!(|s, _| "KEYS *")),
        op("SET, FLUSHDB", 2000, 1, |s, n| s.words(if n % 2 == 0 { "SET a 1" } else { "FLUSHDB" })),
        op("SET, FLUSHALL", 2000, 1, |s, n| s.words(if n % 2 == 0 { "SET a 1" } else { "FLUSHALL" })),
    ] },
    Group { fill: &[(4 * MILLION, words!(|s, n| "SET key:{n} value:{n}"))], operations: &[
        op("KEYS, 4 M keys, no match", 2, 1, words!(|s, _| "KEYS nothing*")),
        op("SCAN of 4 M keys, no match", 1, 1, |s, _| s.scan(&["SCAN"], &["COUNT", "1000", "MATCH", "nothing*"])),
        op("INFO, 4 M keys", 1000, 1, words!(|s, _| "INFO")),
        op("FLUSHALL, 4 M keys", 1, 1, words!(|s, _| "FLUSHALL")),
    ] },
];

/// Commands with one key, so that a script can call each of them.
#[rustfmt::skip]
pub const MAIN_COMMANDS: Group = Group {
    fill: &[
        (RECORDS, words!(|s, n| "SET key:{n} value:{n}")),
        (RECORDS, records::store_session),
        (RECORDS, words!(|s, n| "ZADD z {}.5 member:{n}", random(s, MILLION))),
        (RECORDS, words!(|s, n| "RPUSH l element:{n}")),
        (100, |s, n| store(s, &format!("page:{n}"), 30_000)),
    ],
    operations: &[
        op("SET", RECORDS, 16, words!(|s, n| "SET key:{} value:{n} EX 1000", random(s, RECORDS))),
        op("GET", RECORDS, 16, words!(|s, _| "GET key:{}", random(s, RECORDS))),
        op("GET, no pipeline", 5000, 1, words!(|s, _| "GET key:{}", random(s, RECORDS))),
        op("SET 30 KB", 3000, 4, |s, n| store(s, &format!("page:{}", n % 100), 30_000)),
        op("GET 30 KB", 3000, 4, words!(|s, _| "GET page:{}", random(s, 100))),
        op("HSET", RECORDS, 16, words!(|s, n| "HSET session:{} count {n}", random(s, RECORDS))),
        op("HGETALL", 20_000, 16, words!(|s, _| "HGETALL session:{}", random(s, RECORDS))),
        op("ZRANGE 10 WITHSCORES", 20_000, 16, words!(|s, n| "ZRANGE z {n} {} WITHSCORES", n + 9)),
        op("LRANGE 100", 5000, 16, words!(|s, _| "LRANGE l 0 99")),
        op("XADD", RECORDS, 16, words!(|s, n| "XADD x MAXLEN ~ 10000 * id {n} type order")),
    ],
};
