//! The operations that `--types` measures: those of the data types that Redis 8 and Valkey 9 added.
//!
//! Each group spreads a fixed number of elements over keys of [`Script::size`] elements, so it runs once on many small keys, and
//! once on a few large ones.

use crate::error::BenchError;
use crate::operations::{Group, op, random, words};
use crate::script::Script;

/// A group, and its typical numbers of elements per key.
pub struct SizedGroup {
    pub small: u64,
    pub large: u64,
    pub group: Group,
}

const ELEMENTS: u64 = 400_000;
const VECTORS: u64 = 6000;
const CALLS: u64 = 100_000;
const DIMENSIONS: usize = 128;
const FIRST_MS: u64 = 1_700_000_000_000;
const INTERVAL_MS: u64 = 10_000;
/// The distance between the elements of a sparse array.
const GAP: u64 = 5000;

const fn sized(group: Group) -> SizedGroup {
    SizedGroup { small: 200, large: 150_000, group }
}

/// Returns the number of keys that are full.
fn keys(s: &Script<'_>) -> u64 {
    ELEMENTS / s.size
}

fn key(s: &mut Script<'_>) -> u64 {
    random(s, keys(s))
}

/// Returns a random index in a key.
fn index(s: &mut Script<'_>) -> u64 {
    random(s, s.size)
}

/// Returns the first and last of up to `len` indexes at a random place in a key.
fn span(s: &mut Script<'_>, len: u64) -> (u64, u64) {
    let len = len.min(s.size);
    let first = random(s, s.size - len + 1);
    (first, first + len - 1)
}

fn indexes(s: &mut Script<'_>, len: u64) -> String {
    let (first, last) = span(s, len);
    format!("{first} {last}")
}

fn time(index: u64) -> u64 {
    FIRST_MS + index * INTERVAL_MS
}

fn times(s: &mut Script<'_>, len: u64) -> String {
    let (first, last) = span(s, len);
    format!("{} {}", time(first), time(last))
}

/// Returns a measurement with two decimals.
fn gauge(s: &mut Script<'_>) -> f64 {
    (4000 + random(s, 1500) + random(s, 1500)) as f64 / 100.0
}

fn text(s: &mut Script<'_>) -> String {
    (0..s.rng.usize(4..40)).map(|_| s.rng.lowercase()).collect()
}

/// Returns one of a million items. Few of them are frequent.
fn skewed(s: &mut Script<'_>) -> u64 {
    1_000_000 / (1 + random(s, 1_000_000))
}

fn repeated(s: &mut Script<'_>, count: u64, part: impl Fn(&mut Script<'_>, u64) -> String) -> String {
    Vec::from_iter((0..count).map(|at| part(s, at))).join(" ")
}

/// Sends `command(key)` for each key.
fn create(s: &mut Script<'_>, command: impl Fn(u64) -> String) -> Result<(), BenchError> {
    (0..=keys(s)).try_for_each(|key| s.words(&command(key)))
}

/// Returns a vector that, like an embedding, varies in far fewer directions than it has dimensions.
fn vector(s: &mut Script<'_>) -> Vec<u8> {
    let factors: [f32; 24] = std::array::from_fn(|_| s.rng.f32() - 0.5);
    let component = |at: usize| factors[at % 24] + 0.7 * factors[at * 7 % 23] + 0.1 * (s.rng.f32() - 0.5);
    (0..DIMENSIONS).map(component).flat_map(f32::to_le_bytes).collect()
}

/// Sends a command with a random vector after the key, and then the words of `rest`.
fn with_vector(s: &mut Script<'_>, command: &str, key: &str, rest: &str) -> Result<(), BenchError> {
    let vector = vector(s);
    let head = [command.as_bytes(), key.as_bytes(), b"FP32", &vector];
    s.send(&Vec::from_iter(head.into_iter().chain(rest.split(' ').map(str::as_bytes))))
}

fn add_vector(s: &mut Script<'_>, n: u64, prefix: &str, options: &str) -> Result<(), BenchError> {
    let rest = format!("e{n} {options} SETATTR {{\"year\":{}}}", 1950 + random(s, 75));
    with_vector(s, "VADD", &format!("{prefix}:{}", n / s.size), &rest)
}

fn find_similar(s: &mut Script<'_>, prefix: &str, options: &str) -> Result<(), BenchError> {
    let key = format!("{prefix}:{}", random(s, VECTORS / s.size));
    // The CPU time of threads that have ended is not measured.
    with_vector(s, "VSIM", &key, &format!("{options} NOTHREAD"))
}

/// Returns the key and the name of a vector. Different numbers below [`VECTORS`] give different vectors.
fn scattered_vector(s: &Script<'_>, n: u64) -> String {
    let n = n * 7919 % VECTORS;
    format!("q:{} e{n}", n / s.size)
}

#[rustfmt::skip]
pub const GROUPS: &[SizedGroup] = &[
    sized(Group { fill: &[(ELEMENTS, words!(|s, n| "ARINSERT a:{} {}", n / s.size, text(s)))], operations: &[
        op("ARINSERT", CALLS, 50, words!(|s, n| "ARINSERT new:{} {}", n / s.size, text(s))),
        op("ARRING", CALLS, 50, words!(|s, n| "ARRING ring:{} {} {}", n % 10, s.size / 20, text(s))),
        op("ARGET", CALLS, 50, words!(|s, _| "ARGET a:{} {}", key(s), index(s))),
        op("ARMGET of 10", 30_000, 50, words!(|s, _| "ARMGET a:{} {}", key(s), repeated(s, 10, |s, _| index(s).to_string()))),
        op("ARSET", CALLS, 50, words!(|s, _| "ARSET a:{} {} {}", key(s), index(s), text(s))),
        op("ARSET of 50", 5000, 20, words!(|s, _| "ARSET a:{} {} {}", key(s), span(s, 50).0, repeated(s, 50, |s, _| text(s)))),
        op("ARGETRANGE of 100", 10_000, 20, words!(|s, _| "ARGETRANGE a:{} {}", key(s), indexes(s, 100))),
        op("ARLASTITEMS of 10", 30_000, 50, words!(|s, _| "ARLASTITEMS a:{} 10", key(s))),
        op("ARGREP of up to 1,000", 3000, 10, words!(|s, _| "ARGREP a:{} {} MATCH abc", key(s), indexes(s, 1000))),
        op("AROP USED of up to 5,000", 5000, 10, words!(|s, _| "AROP a:{} {} USED", key(s), indexes(s, 5000))),
        op("ARDELRANGE of 50", 3000, 50, words!(|s, _| "ARDELRANGE a:{} {}", key(s), indexes(s, 50))),
        op("ARDEL", CALLS, 50, words!(|s, _| "ARDEL a:{} {}", key(s), index(s))),
    ] }),
    sized(Group { fill: &[
        (ELEMENTS, words!(|s, n| "ARINSERT i:{} {}", n / s.size, skewed(s) + random(s, 1000))),
        (ELEMENTS, words!(|s, n| "ARINSERT f:{} {}", n / s.size, gauge(s))),
    ], operations: &[
        op("AROP SUM of up to 5,000 integers", 5000, 10, words!(|s, _| "AROP i:{} {} SUM", key(s), indexes(s, 5000))),
        op("AROP MAX of up to 5,000 integers", 5000, 10, words!(|s, _| "AROP i:{} {} MAX", key(s), indexes(s, 5000))),
        op("AROP XOR of up to 5,000 integers", 5000, 10, words!(|s, _| "AROP i:{} {} XOR", key(s), indexes(s, 5000))),
        op("AROP MATCH of up to 5,000 integers", 2000, 10, words!(|s, _| "AROP i:{} {} MATCH 77", key(s), indexes(s, 5000))),
        op("AROP SUM of up to 500 decimals", 2000, 10, words!(|s, _| "AROP f:{} {} SUM", key(s), indexes(s, 500))),
        op("AROP MIN of up to 500 decimals", 2000, 10, words!(|s, _| "AROP f:{} {} MIN", key(s), indexes(s, 500))),
        op("ARDELRANGE of 50 integers", 3000, 50, words!(|s, _| "ARDELRANGE i:{} {}", key(s), indexes(s, 50))),
    ] }),
    sized(Group { fill: &[(ELEMENTS, words!(|s, n| "ARSET a:{} {} {n}", n / s.size, n % s.size * GAP))], operations: &[
        op("ARGET, sparse", CALLS, 50, words!(|s, _| "ARGET a:{} {}", key(s), index(s) * GAP)),
        op("ARSCAN of 20, sparse", 20_000, 20, words!(|s, _| "ARSCAN a:{} {} {} LIMIT 20", key(s), index(s) * GAP, s.size * GAP)),
        op("ARSET, sparse", CALLS, 50, words!(|s, n| "ARSET a:{} {} {n}", key(s), random(s, s.size * GAP))),
    ] }),
    sized(Group { fill: &[(ELEMENTS, words!(|s, n| "PHSET p:{} /site/{} FIELDS 2 host {} port {n}", n / s.size, n % s.size, text(s)))], operations: &[
        op("PHSET of a new path", CALLS, 50, words!(|s, n| "PHSET new:{} /{}/{n} FIELDS 1 host a", n / s.size, text(s))),
        op("PHSET", CALLS, 50, words!(|s, _| "PHSET p:{} /site/{} FIELDS 1 host {}", key(s), index(s), text(s))),
        op("PHMSET of 10", 20_000, 50, words!(|s, _| "PHMSET p:{} {}", key(s), repeated(s, 10, |s, n| format!("/site/{} FIELDS 1 port {n}", index(s))))),
        op("PHGET", CALLS, 50, words!(|s, _| "PHGET p:{} /site/{} host", key(s), index(s))),
        op("PHMGET of 10", 20_000, 50, words!(|s, _| "PHMGET p:{} {}", key(s), repeated(s, 10, |s, _| format!("/site/{} FIELDS 1 host", index(s))))),
        op("PHGETALL", CALLS, 50, words!(|s, _| "PHGETALL p:{} /site/{}", key(s), index(s))),
        op("PHPATHEXISTS", CALLS, 50, words!(|s, _| "PHPATHEXISTS p:{} /site/{}", key(s), index(s))),
        op("PHPATHCOUNT PREFIX", CALLS, 50, words!(|s, _| "PHPATHCOUNT p:{} PREFIX /site/{}", key(s), index(s))),
        op("PHPREFIXES WITHVALUES", CALLS, 50, words!(|s, _| "PHPREFIXES p:{} /site/{}/page WITHVALUES", key(s), index(s))),
        op("PHSCAN", CALLS, 50, words!(|s, _| "PHSCAN p:{} /site/{} 0", key(s), index(s))),
        op("PHPATHSCAN of 10", 30_000, 50, words!(|s, _| "PHPATHSCAN p:{} 0 PREFIX /site/{}", key(s), 1 + index(s) / 100)),
        op("PHDEL", CALLS, 50, words!(|s, _| "PHDEL p:{} /site/{} port", key(s), index(s))),
        op("PHPATHDEL WITHSUBPATHS", 30_000, 50, words!(|s, _| "PHPATHDEL p:{} /site/{} WITHSUBPATHS", key(s), index(s))),
    ] }),
    sized(Group { fill: &[(1, |s, _| {
        let size = s.size;
        create(s, |key| format!("BF.RESERVE b:{key} 0.001 {size}"))?;
        create(s, |key| format!("CF.RESERVE c:{key} {size}"))?;
        create(s, |key| format!("CMS.INITBYDIM m:{key} {size} 5"))?;
        create(s, |key| format!("TOPK.RESERVE t:{key} {} {} 5 0.9", size.isqrt() / 2, size / 4))
    })], operations: &[
        op("BF.ADD", CALLS, 50, words!(|s, n| "BF.ADD b:{} item:{n}", key(s))),
        op("BF.MADD of 10", 20_000, 50, words!(|s, _| "BF.MADD b:{} {}", key(s), repeated(s, 10, |s, _| text(s)))),
        op("BF.EXISTS", CALLS, 50, words!(|s, n| "BF.EXISTS b:{} item:{n}", key(s))),
        op("CF.ADD", 2 * CALLS, 50, words!(|s, n| "CF.ADD c:{} item:{n}", n % keys(s))),
        op("CF.EXISTS", CALLS, 50, words!(|s, n| "CF.EXISTS c:{} item:{n}", key(s))),
        op("CF.DEL", CALLS, 50, words!(|s, n| "CF.DEL c:{} item:{n}", n % keys(s))),
        op("CMS.INCRBY", CALLS, 50, words!(|s, _| "CMS.INCRBY m:{} item:{} 1", key(s), skewed(s))),
        op("CMS.INCRBY up and down", CALLS, 50, words!(|s, n| "CMS.INCRBY m:{} item:{n} 1 item:{n} -1", key(s))),
        op("CMS.QUERY", CALLS, 50, words!(|s, n| "CMS.QUERY m:{} item:{n}", key(s))),
        op("CMS.MERGE", 60, 5, words!(|s, _| "CMS.MERGE m:{} 2 m:{} m:{}", keys(s), key(s), key(s))),
        op("TOPK.ADD", 2 * CALLS, 50, words!(|s, _| "TOPK.ADD t:{} item:{}", key(s), skewed(s))),
        op("TOPK.ADD of rare items", CALLS, 50, words!(|s, n| "TOPK.ADD t:{} other:{n}", key(s))),
        op("TOPK.QUERY", CALLS, 50, words!(|s, _| "TOPK.QUERY t:{} item:{}", key(s), skewed(s))),
        op("TOPK.LIST", 5000, 20, words!(|s, _| "TOPK.LIST t:{} WITHCOUNT", key(s))),
    ] }),
    sized(Group { fill: &[
        (1, |s, _| create(s, |key| format!("TDIGEST.CREATE d:{key}"))),
        (ELEMENTS / 10, words!(|s, n| "TDIGEST.ADD d:{} {}", 10 * n / s.size, repeated(s, 10, |s, _| gauge(s).to_string()))),
    ], operations: &[
        op("TDIGEST.ADD", CALLS, 50, words!(|s, _| "TDIGEST.ADD d:{} {}", key(s), gauge(s))),
        op("TDIGEST.QUANTILE", CALLS, 50, words!(|s, _| "TDIGEST.QUANTILE d:{} 0.5 0.9 0.99", key(s))),
        op("TDIGEST.CDF", CALLS, 50, words!(|s, _| "TDIGEST.CDF d:{} {}", key(s), gauge(s))),
        op("TDIGEST.TRIMMED_MEAN", 50_000, 50, words!(|s, _| "TDIGEST.TRIMMED_MEAN d:{} 0.1 0.9", key(s))),
        op("TDIGEST.ADD and QUANTILE in turn", 50_000, 50, |s, n| {
            let (key, value) = (n / 2 % keys(s), gauge(s));
            s.words(&if n % 2 == 0 { format!("TDIGEST.ADD d:{key} {value}") } else { format!("TDIGEST.QUANTILE d:{key} 0.99") })
        }),
        op("TDIGEST.MERGE of 2", 5000, 20, words!(|s, _| "TDIGEST.MERGE all 2 d:{} d:{} OVERRIDE", key(s), key(s))),
    ] }),
    sized(Group { fill: &[
        (1, |s, _| create(s, |key| format!("TS.CREATE s:{key} DUPLICATE_POLICY LAST LABELS host h{} kind k{}", key / 20, key % 4))),
        (ELEMENTS, words!(|s, n| "TS.ADD s:{} {} {}", n / s.size, time(n % s.size), gauge(s))),
    ], operations: &[
        op("TS.GET", CALLS, 50, words!(|s, _| "TS.GET s:{}", key(s))),
        op("TS.REVRANGE of the last 5", 30_000, 50, words!(|s, _| "TS.REVRANGE s:{} - + COUNT 5", key(s))),
        op("TS.RANGE of 100", 5000, 20, words!(|s, _| "TS.RANGE s:{} {}", key(s), times(s, 100))),
        op("TS.RANGE of up to 10,000, averages", 2000, 10, words!(|s, _| "TS.RANGE s:{} {} AGGREGATION avg 3600000", key(s), times(s, 10_000))),
        op("TS.RANGE of up to 10,000, maximums", 2000, 10, words!(|s, _| "TS.RANGE s:{} {} AGGREGATION max 600000", key(s), times(s, 10_000))),
        op("TS.RANGE of up to 10,000, filtered", 2000, 10, words!(|s, _| "TS.RANGE s:{} {} FILTER_BY_VALUE 69 70", key(s), times(s, 10_000))),
        op("TS.NRANGE of 2 times 100", 3000, 20, words!(|s, _| "TS.NRANGE 2 s:{} s:{} {}", key(s), key(s), times(s, 100))),
        op("TS.READ of 10", 10_000, 20, words!(|s, _| "TS.READ s:{} {} MAX_COUNT 10", key(s), time(index(s)))),
        op("TS.QUERYLABELS", 10_000, 20, words!(|s, _| "TS.QUERYLABELS VALUES kind FILTER host=h{}", key(s) / 20)),
        op("TS.MGET", 10_000, 20, words!(|s, _| "TS.MGET FILTER host=h{}", key(s) / 20)),
        op("TS.MRANGE, grouped", 1000, 10, words!(|s, _| "TS.MRANGE {} AGGREGATION sum 300000 FILTER host=h{} GROUPBY kind REDUCE max", times(s, 1000), key(s) / 20)),
        op("TS.QUERYINDEX", 10_000, 20, words!(|s, _| "TS.QUERYINDEX host=h{} kind!=k1", key(s) / 20)),
        op("TS.INFO", 10_000, 20, words!(|s, _| "TS.INFO s:{}", key(s))),
        op("TS.DEL of 3", 3000, 20, words!(|s, _| "TS.DEL s:{} {}", key(s), times(s, 3))),
        op("TS.ADD, late", 5000, 20, words!(|s, _| "TS.ADD s:{} {} {}", key(s), time(index(s)) + 500, gauge(s))),
        op("TS.ADD", 2 * CALLS, 50, words!(|s, n| "TS.ADD s:{} {} {}", n % keys(s), time(s.size + n / keys(s)), gauge(s))),
        op("TS.INCRBY", CALLS, 50, words!(|s, n| "TS.INCRBY c:{} 1 TIMESTAMP {}", n % keys(s), time(n / keys(s)))),
        op("TS.MADD of 200", 2000, 5, words!(|s, n| "TS.MADD {}", repeated(s, 200, |s, at| {
            let sample = 200 * n + at;
            format!("s:{} {} {}", sample % keys(s), time(2 * ELEMENTS + sample / keys(s)), gauge(s))
        }))),
    ] }),
    sized(Group { fill: &[(1, |s, _| {
        let retention = s.size * INTERVAL_MS / 10;
        create(s, |key| format!("TS.CREATE s:{key} RETENTION {retention}"))?;
        create(s, |key| format!("TS.CREATE minutes:{key}"))?;
        create(s, |key| format!("TS.CREATERULE s:{key} minutes:{key} AGGREGATION avg 60000"))
    })], operations: &[
        op("TS.ADD with a rule and retention", 2 * CALLS, 50, words!(|s, n| "TS.ADD s:{} {} {}", n % keys(s), time(n / keys(s)), gauge(s))),
    ] }),
    SizedGroup { small: 200, large: 4500, group: Group { fill: &[(VECTORS, |s, n| add_vector(s, n, "q", "Q8"))], operations: &[
        op("VADD", VECTORS / 2, 10, |s, n| add_vector(s, n, "new", "Q8")),
        op("VADD, floats", VECTORS / 2, 10, |s, n| add_vector(s, n, "floats", "NOQUANT")),
        op("VADD, bits", VECTORS / 2, 10, |s, n| add_vector(s, n, "bits", "BIN")),
        op("VSIM", 2000, 10, |s, _| find_similar(s, "q", "COUNT 10")),
        op("VSIM with a filter", 500, 10, |s, _| find_similar(s, "q", "COUNT 10 FILTER .year>2010")),
        op("VEMB", 5000, 20, words!(|s, n| "VEMB {}", scattered_vector(s, n))),
        op("VGETATTR", CALLS, 50, words!(|s, n| "VGETATTR {}", scattered_vector(s, n))),
        op("VREM", VECTORS / 3, 10, words!(|s, n| "VREM {}", scattered_vector(s, n))),
    ] } },
];
