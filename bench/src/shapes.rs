//! `--shapes`: measures the resident memory of data of different types, sizes and histories.

use crate::data::{is_chosen, is_unsupported};
use crate::documents;
use crate::error::BenchError;
use crate::operations::{self, MILLION};
use crate::proc;
use crate::records;
use crate::script::{Script, Step};
use crate::server::Server;
use crate::table;
use std::path::Path;

struct Shape {
    name: &'static str,
    /// The number of steps. Each adds or replaces an element.
    count: u64,
    add: Step,
}

#[rustfmt::skip]
const SHAPES: &[Shape] = &[
    Shape { name: "hash of 1 M fields", count: MILLION, add: operations::BIG_HASH.1 },
    Shape { name: "set of 1 M strings", count: MILLION, add: operations::BIG_SET.1 },
    Shape { name: "sorted set of 1 M", count: MILLION, add: operations::BIG_ZSET.1 },
    Shape { name: "list of 1 M", count: MILLION, add: |s, n| s.words(&format!("RPUSH l element:{n}")) },
    Shape { name: "stream of 1 M entries", count: MILLION, add: |s, n| s.words(&format!("XADD x {}-1 user {n} action click", n + 1)) },
    Shape { name: "stream of 1 M short entries, in bursts", count: MILLION, add: |s, n| s.words(&format!("XADD x {}-{} n {}", n / 20 + 1, n % 20, n % 100)) },
    Shape { name: "1 M counters", count: MILLION, add: |s, n| s.words(&format!("INCRBY hits:{n} {}", n % 5000)) },
    Shape { name: "set of 1 M integers", count: MILLION, add: |s, n| s.words(&format!("SADD s {}", n * 7919)) },
    Shape { name: "100 k hashes of 20 fields", count: 2 * MILLION, add: |s, n| s.words(&format!("HSET hash:{} field:{} value:{n}", n / 20, n % 20)) },
    Shape { name: "300 k hashes of 10 fields", count: 3 * MILLION, add: |s, n| s.words(&format!("HSET hash:{} field:{} value:{n}", n / 10, n % 10)) },
    Shape { name: "200 k session hashes", count: 200_000, add: records::store_session },
    Shape { name: "200 k job hashes", count: 200_000, add: records::store_job },
    Shape { name: "50 k hashes of 32 fields and 2 KB", count: 50_000, add: records::store_largest },
    Shape { name: "500 k sets of 5 strings", count: 2_500_000, add: |s, n| s.words(&format!("SADD set:{} member:{n}", n / 5)) },
    Shape { name: "500 k sets of 5 integers", count: 2_500_000, add: |s, n| s.words(&format!("SADD set:{} {n}", n / 5)) },
    Shape { name: "10 k sorted sets of 300", count: 3 * MILLION, add: |s, n| s.words(&format!("ZADD zset:{} {} member:{}", n / 300, n * 31 % 300, n % 300)) },
    Shape { name: "2 k sorted sets of 500 fractions", count: MILLION, add: |s, n| s.words(&format!("ZADD zset:{} {} member:{n}", n / 500, fastrand::Rng::with_seed(n).f64())) },
    Shape { name: "40 k sets of 100 integers", count: 4 * MILLION, add: |s, n| s.words(&format!("SADD set:{} {n}", n / 100)) },
    Shape { name: "40 k sets of 100 integers, grown in turns", count: 4 * MILLION, add: |s, n| s.words(&format!("SADD set:{} {n}", n % 40_000)) },
    Shape { name: "10 k lists capped at 100", count: 1_500_000, add: |s, n| push_capped(s, n % 10_000, 20) },
    Shape { name: "8 k sets of 100 integers", count: 800_000, add: |s, n| s.words(&format!("SADD set:{} {n}", n / 100)) },
    Shape { name: "2 k lists capped at 100, of 20 B", count: 300_000, add: |s, n| push_capped(s, n / 150, 20) },
    Shape { name: "2 k lists capped at 100, of 1 to 54 B", count: 600_000, add: |s, n| push_capped(s, n / 300, fastrand::Rng::with_seed(n).usize(1..=54)) },
    // The lists get different numbers of elements, so that their outer nodes are filled to all degrees.
    Shape { name: "2 k lists capped at 100, of 100 B", count: 400_000, add: |s, n| push_capped(s, (20 * n + MILLION).isqrt(), 100) },
    Shape { name: "20 k strings of 30 APPENDs of 100 B", count: 600_000, add: |s, n| append(s, n % 20_000) },
    Shape { name: "1 k strings of 700 APPENDs of 100 B", count: 700_000, add: |s, n| append(s, n % 1000) },
    Shape { name: "300 strings of 3000 APPENDs of 100 B", count: 900_000, add: |s, n| append(s, n % 300) },
    Shape { name: "5 k streams with 100 pending entries", count: 500_000, add: add_pending },
    Shape { name: "50 k emptied streams with a group", count: 50_000, add: add_and_consume },
    Shape { name: "100 streams of 10 entries of 100 KB", count: 1000, add: |s, n| s.words(&format!("XADD files:{} * data {}", n % 100, "x".repeat(100_000))) },
    Shape { name: "100 strings of 1 MB, overwritten", count: 1000, add: overwrite_megabyte },
    Shape { name: "array of 1 M integers", count: MILLION, add: |s, n| s.words(&format!("ARINSERT a {}", n * 7919)) },
    Shape { name: "array of 1 M strings", count: MILLION, add: |s, n| s.words(&format!("ARINSERT a value:{n:014}")) },
    Shape { name: "array of 1 M, scattered", count: MILLION, add: |s, n| s.words(&format!("ARSET a {} {n}", n * 7919 % MILLION * 5000)) },
    Shape { name: "200 k arrays of 5", count: MILLION, add: |s, n| s.words(&format!("ARINSERT a:{} {n}", n / 5)) },
    Shape { name: "path hash of 1 M paths", count: MILLION, add: |s, n| s.words(&format!("PHSET p /site/{} FIELDS 1 host {n}", n * 7919)) },
    Shape { name: "200 k path hashes of 5", count: MILLION, add: |s, n| s.words(&format!("PHSET p:{} /site/{} FIELDS 1 host {n}", n / 5, n % 5)) },
    Shape { name: "20 k Cuckoo filters", count: 20_000, add: |s, n| s.words(&format!("CF.ADD c:{n} item")) },
    Shape { name: "5 k Count-Min sketches", count: 5000, add: |s, n| s.words(&format!("CMS.INITBYDIM m:{n} 500 5")) },
    Shape { name: "20 k Top-K lists", count: 20_000, add: |s, n| s.words(&format!("TOPK.RESERVE t:{n} 10")) },
    Shape { name: "50 k empty t-digests", count: 50_000, add: |s, n| s.words(&format!("TDIGEST.CREATE d:{n}")) },
    Shape { name: "50 k JSON documents of 1 KB", count: 50_000, add: |s, n| documents::store(s, 1, n) },
    Shape { name: "500 JSON documents of 100 KB", count: 500, add: |s, n| documents::store(s, 100, n) },
    Shape { name: "10 k JSON documents with 768 floats", count: 10_000, add: documents::store_embedding },
];

fn push_capped(s: &mut Script<'_>, list: u64, bytes: usize) -> Result<(), BenchError> {
    s.words(&format!("LPUSH recent:{list} {}", "x".repeat(bytes)))?;
    s.words(&format!("LTRIM recent:{list} 0 99"))
}

fn append(s: &mut Script<'_>, string: u64) -> Result<(), BenchError> {
    s.words(&format!("APPEND text:{string} {}", "x".repeat(100)))
}

fn add_pending(s: &mut Script<'_>, n: u64) -> Result<(), BenchError> {
    let (key, entry) = (format!("jobs:{}", n / 100), n % 100);
    s.words(&format!("XADD {key} {}-0 user {n} action click", 1_700_000_000_000 + n))?;
    if entry == 99 {
        s.words(&format!("XGROUP CREATE {key} workers 0"))?;
        s.words(&format!("XREADGROUP GROUP workers first STREAMS {key} >"))?;
    }
    Ok(())
}

fn add_and_consume(s: &mut Script<'_>, n: u64) -> Result<(), BenchError> {
    s.words(&format!("XADD jobs:{n} 1-0 user {n}"))?;
    s.words(&format!("XGROUP CREATE jobs:{n} workers 0"))?;
    s.words(&format!("XREADGROUP GROUP workers first STREAMS jobs:{n} >"))?;
    s.words(&format!("XACK jobs:{n} workers 1-0"))?;
    s.words(&format!("XDEL jobs:{n} 1-0"))
}

fn overwrite_megabyte(s: &mut Script<'_>, n: u64) -> Result<(), BenchError> {
    s.send(&[b"SET", format!("blob:{}", n % 100).as_bytes(), &vec![b'x'; 1 << 20][..]])
}

/// Prints by how much each shape lets a new server grow, and the ratio of the first program to the best other one.
pub fn compare(programs: &[&Path], only: &[String]) -> Result<(), BenchError> {
    println!("\nResident memory, MB");
    let (mut rows, mut head) = (Vec::new(), Vec::new());
    for shape in SHAPES.iter().filter(|shape| is_chosen(shape.name, only)) {
        head = vec!["values".to_owned()];
        let mut measured = Vec::new();
        for program in programs {
            let server = Server::start(program)?;
            head.push(server.name.clone());
            measured.push(grown_mb(&server, shape)?);
            eprint!(".");
        }
        let cells = measured.iter().map(|&mb| table::number(mb, 1)).chain([table::first_to_best(&measured)]);
        rows.push([shape.name.to_owned()].into_iter().chain(cells).collect());
    }
    eprintln!();
    head.push("first / best other".to_owned());
    table::print(&head, &rows);
    Ok(())
}

fn grown_mb(server: &Server, shape: &Shape) -> Result<Option<f64>, BenchError> {
    // The first commands also cause the allocation of tables and buffers, so they do not count.
    let mut script = Script::new(server)?;
    script.repeat((500, operations::STRINGS.1))?;
    let before = proc::rss_bytes(server.pid());
    match script.repeat((shape.count, shape.add)) {
        Err(BenchError::Failed(text)) if is_unsupported(&text) => return Ok(None),
        other => other?,
    }
    let grown = proc::rss_bytes(server.pid()).zip(before).map(|(after, before)| after.saturating_sub(before));
    Ok(grown.map(|bytes| bytes as f64 / f64::from(1 << 20)))
}
