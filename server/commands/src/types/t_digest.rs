//! t-digest commands.

use crate::common::memory_check::MemoryCheck;
use crate::common::prelude::*;
use crate::common::type_commands::TypeCommands;
use crate::common::{numbers_by_name, optional_types, score};
use keyspace::ValueType;
use keyspace::object::TypedValue;
use keyspace::types::number::parse_double;
use keyspace::types::t_digest::{COMPRESSION_MAX, DigestTotals, Distribution, TDigestValue};
use protocol::number::parse_i64;
use protocol::{Argv, ReplyWriter};

const DEFAULT_COMPRESSION: u32 = 100;
const NOT_FOUND: ReplyError = ReplyError::of_state("ERR T-Digest: key does not exist");
const WRONG_KEYWORD: ReplyError = ReplyError::fixed("ERR T-Digest: wrong keyword");
const OVERFLOW: ReplyError = ReplyError::of_state("ERR T-Digest: overflow detected");
const NO_MEMORY: &str = "ERR T-Digest: allocation failed";

const READS: &[KeySpec] = &[KeySpec::index(1).flags(key!(RO | ACCESS))];
const INSERTS: &[KeySpec] = &[KeySpec::index(1).flags(key!(RW | INSERT))];
const MERGES: &[KeySpec] =
    &[KeySpec::index(1).flags(key!(RW | UPDATE)), KeySpec::index(2).keynum(0, 1, 1).flags(key!(RO | ACCESS))];

fn double(text: &[u8], error: &'static str) -> Result<f64, ReplyError> {
    parse_double(text).ok_or(ReplyError::fixed(error))
}

/// Returns the value after the first COMPRESSION in `options`, if there is one.
fn compression_in(options: Argv<'_>) -> Option<Result<u32, ReplyError>> {
    let mut rest = options.iter().skip_while(|word| !word.eq_ignore_ascii_case(b"COMPRESSION"));
    rest.next()?;
    Some(match rest.next().and_then(parse_i64) {
        None => Err(ReplyError::fixed("ERR T-Digest: error parsing compression parameter")),
        Some(..=0) => {
            Err(ReplyError::fixed("ERR T-Digest: compression parameter needs to be a positive integer"))
        }
        Some(number) => {
            u32::try_from(number).ok().filter(|n| *n <= COMPRESSION_MAX).ok_or(ReplyError::fixed(NO_MEMORY))
        }
    })
}

fn create(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    if ![1, 3].contains(&args.left()) {
        return Err(ReplyError::arity("tdigest.create"));
    }
    let key = args.key()?;
    if cx.keys.find_typed::<TDigestValue>(key)?.is_some() {
        return Err(ReplyError::of_state("ERR T-Digest: key already exists"));
    }
    let compression = if args.is_empty() {
        DEFAULT_COMPRESSION
    } else {
        compression_in(args.argv().tail(2)).ok_or(WRONG_KEYWORD)??
    };
    // A digest allocates as it fills, but must have room to become full.
    let bytes = DigestTotals::empty(compression).bytes_max();
    optional_types::create(cx, key, bytes, NO_MEMORY, || TDigestValue::empty(compression))?;
    changed(cx)
}

fn changed(cx: &mut Cx<'_>) -> HandlerResult {
    cx.keys.count_changes(1);
    cx.reply.ok();
    Ok(())
}

fn reset(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let mut digest = cx.keys.typed_mut::<TDigestValue>(args.key()?)?.ok_or(NOT_FOUND)?;
    *digest = TDigestValue::empty(digest.totals().compression);
    drop(digest);
    changed(cx)
}

fn add(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let mut digest = cx.keys.typed_mut::<TDigestValue>(args.key()?)?.ok_or(NOT_FOUND)?;
    let observations =
        parse_all(args, |text| match double(text, "ERR T-Digest: error parsing val parameter")? {
            value if value.is_finite() => Ok(value),
            _ => Err(ReplyError::fixed("ERR T-Digest: val parameter needs to be a finite number")),
        })?;
    digest.add(&observations).map_err(|_| OVERFLOW)?;
    drop(digest);
    changed(cx)
}

fn parse_all(
    args: &mut Args<'_>,
    parse: impl Fn(&[u8]) -> Result<f64, ReplyError>,
) -> Result<Vec<f64>, ReplyError> {
    let mut numbers = Vec::with_capacity(args.left());
    args.rest().try_for_each(|text| parse(text).map(|number| numbers.push(number)))?;
    Ok(numbers)
}

fn merge(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let key = args.key()?;
    let existing = cx.keys.find_typed::<TDigestValue>(key)?.map(|digest| digest.totals().compression);
    let count = args.i64().map_err(|_| ReplyError::fixed("ERR T-Digest: error parsing numkeys"))?;
    let count = usize::try_from(count).ok().filter(|count| *count > 0);
    let count = count.ok_or(ReplyError::fixed("ERR T-Digest: numkeys needs to be a positive integer"))?;
    let names = args.take(count).ok_or_else(|| ReplyError::arity("tdigest.merge"))?;
    let options = args.argv().tail(args.position());
    let position = |word: &[u8]| options.iter().position(|option| option.eq_ignore_ascii_case(word));
    if position(b"COMPRESSION").is_some_and(|at| at + 1 == options.len()) {
        return Err(ReplyError::arity("tdigest.merge"));
    }
    let (compression, overrides) = (compression_in(options).transpose()?, position(b"OVERRIDE").is_some());
    if !options.is_empty() && compression.is_none() && !overrides {
        return Err(WRONG_KEYWORD);
    }
    let mut largest = 0;
    for name in names.iter() {
        largest = largest.max(cx.keys.typed::<TDigestValue>(name)?.ok_or(NOT_FOUND)?.totals().compression);
    }
    if existing.is_none() {
        optional_types::admit(cx, key, Type::TDigest)?;
    }
    let kept = existing.filter(|_| !overrides);
    let compression = compression.or(kept).unwrap_or(largest);
    MemoryCheck::of(cx).check(DigestTotals::empty(compression).bytes_max())?;
    let names = kept.map(|_| key).into_iter().chain(names.iter());
    let sources = Vec::from_iter(names.filter_map(|name| cx.keys.held_typed::<TDigestValue>(name)));
    let union = TDigestValue::union(compression, sources.iter().map(|source| &**source));
    drop(sources);
    // As in Redis, the destination loses its expiry.
    cx.keys.insert(key, NewValue::Object(union.map_err(|_| OVERFLOW)?.into_object()), None);
    changed(cx)
}

fn info(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let digest = cx.keys.typed::<TDigestValue>(args.key()?)?.ok_or(NOT_FOUND)?;
    let (totals, (recent, recent_weight)) = (digest.totals(), digest.recent());
    let fields = [
        ("Compression", totals.compression.into()),
        ("Capacity", totals.capacity() as u64),
        ("Merged nodes", (digest.len() - recent) as u64),
        ("Unmerged nodes", recent as u64),
        ("Merged weight", (totals.weight - recent_weight) as u64),
        ("Unmerged weight", recent_weight as u64),
        ("Observations", totals.weight as u64),
        ("Total compressions", totals.merges),
        ("Memory usage", digest.stored_bytes() as u64),
    ];
    numbers_by_name(&mut cx.reply, &fields);
    Ok(())
}

fn extreme(cx: &mut Cx<'_>, args: &mut Args<'_>, pick: fn(&DigestTotals) -> f64) -> HandlerResult {
    let totals = *cx.keys.typed::<TDigestValue>(args.key()?)?.ok_or(NOT_FOUND)?.totals();
    score(&mut cx.reply, if totals.weight > 0.0 { pick(&totals) } else { f64::NAN });
    Ok(())
}

fn min(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    extreme(cx, args, |totals| totals.min)
}

fn max(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    extreme(cx, args, |totals| totals.max)
}

/// Runs a query that has one result for each argument. `write` gets NaN if the digest is empty.
fn query(
    cx: &mut Cx<'_>,
    args: &mut Args<'_>,
    parse: impl Fn(&[u8]) -> Result<f64, ReplyError>,
    estimate: impl Fn(Distribution<'_>, f64) -> f64,
    write: fn(&mut ReplyWriter<'_>, f64),
) -> HandlerResult {
    let digest = cx.keys.typed::<TDigestValue>(args.key()?)?.ok_or(NOT_FOUND)?;
    let (arguments, distribution) = (parse_all(args, parse)?, digest.distribution());
    cx.reply.array(arguments.len());
    for argument in arguments {
        write(&mut cx.reply, distribution.map_or(f64::NAN, |distribution| estimate(distribution, argument)));
    }
    Ok(())
}

fn quantile(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let parse = |text: &[u8]| match double(text, "ERR T-Digest: error parsing quantile")? {
        quantile @ 0.0..=1.0 => Ok(quantile),
        _ => Err(ReplyError::fixed("ERR T-Digest: quantile should be in [0,1]")),
    };
    query(cx, args, parse, |all, quantile| all.value_at(quantile * all.weight), score)
}

fn cdf(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    query(
        cx,
        args,
        |text| double(text, "ERR T-Digest: error parsing cdf"),
        |all, value| all.share_below(value),
        score,
    )
}

fn parse_value(text: &[u8]) -> Result<f64, ReplyError> {
    double(text, "ERR T-Digest: error parsing value")
}

fn write_rank(reply: &mut ReplyWriter<'_>, rank: f64) {
    reply.integer(if rank.is_nan() { -2 } else { rank as i64 });
}

fn rank(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let rank = |all: Distribution<'_>, value: f64| {
        if value < all.min { -1.0 } else { (all.share_below(value) * all.weight - 0.5).ceil() }
    };
    query(cx, args, parse_value, rank, write_rank)
}

fn revrank(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let rank = |all: Distribution<'_>, value: f64| {
        if value > all.max { -1.0 } else { all.weight - (all.share_below(value) * all.weight).round() }
    };
    query(cx, args, parse_value, rank, write_rank)
}

fn parse_rank(text: &[u8]) -> Result<f64, ReplyError> {
    match parse_i64(text).ok_or(ReplyError::fixed("ERR T-Digest: error parsing rank"))? {
        ..0 => Err(ReplyError::fixed("ERR T-Digest: rank needs to be non negative")),
        rank => Ok(rank as f64),
    }
}

/// Returns the value at a rank. Redis converts the rank to a quantile and back, which can round it down.
fn value_at_rank(all: Distribution<'_>, rank: f64) -> f64 {
    all.value_at(rank / all.weight * all.weight)
}

fn byrank(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let value = |all: Distribution<'_>, rank: f64| {
        if rank >= all.weight { f64::INFINITY } else { value_at_rank(all, rank) }
    };
    query(cx, args, parse_rank, value, score)
}

fn byrevrank(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let value = |all: Distribution<'_>, rank: f64| match rank {
        0.0 => all.max,
        _ if rank >= all.weight => f64::NEG_INFINITY,
        _ => value_at_rank(all, all.weight - rank - 1.0),
    };
    query(cx, args, parse_rank, value, score)
}

fn trimmed_mean(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let digest = cx.keys.typed::<TDigestValue>(args.key()?)?.ok_or(NOT_FOUND)?;
    let low = double(args.bytes()?, "ERR T-Digest: error parsing low_cut_percentile")?;
    let high = double(args.bytes()?, "ERR T-Digest: error parsing high_cut_percentile")?;
    if ![low, high].iter().all(|cut| (0.0..=1.0).contains(cut)) {
        return Err(ReplyError::fixed(
            "ERR T-Digest: low_cut_percentile and high_cut_percentile should be in [0,1]",
        ));
    }
    if low >= high {
        return Err(ReplyError::fixed(
            "ERR T-Digest: low_cut_percentile should be lower than high_cut_percentile",
        ));
    }
    score(&mut cx.reply, digest.distribution().map_or(f64::NAN, |all| all.trimmed_mean(low, high)));
    Ok(())
}

impl TypeCommands for TDigestValue {
    const COMMANDS: &'static [&'static [CommandSpec]] = &[COMMANDS];
    const EVENTS: EventClasses = EventClasses::MODULE;
    const DIGEST_NUMBER: u32 = 5;
}

const COMMANDS: &[CommandSpec] = &[
    row::t_digest("tdigest.create", -2, flags!(WRITE | DENYOOM), create)
        .acl(acl!(TDIGEST | FAST))
        .keys(INSERTS)
        .since("2.4.0")
        .summary("Creates a t-digest.")
        .complexity("O(1)")
        .syntax("key:key [COMPRESSION=compression:integer]"),
    row::t_digest("tdigest.reset", 2, flags!(WRITE | DENYOOM), reset)
        .acl(acl!(TDIGEST | FAST))
        .keys(&[KeySpec::index(1).flags(key!(RW | DELETE))])
        .since("2.4.0")
        .summary("Removes all observations from a t-digest.")
        .complexity("O(1)")
        .syntax("key:key"),
    row::t_digest("tdigest.add", -3, flags!(WRITE | DENYOOM), add)
        .keys(INSERTS)
        .since("2.4.0")
        .summary("Adds observations to a t-digest.")
        .complexity("O(M*log(C)) on average, for M observations and a compression of C.")
        .syntax("key:key value:double..."),
    row::t_digest("tdigest.merge", -4, flags!(WRITE | DENYOOM), merge)
        .keys(MERGES)
        .since("2.4.0")
        .summary("Adds the observations of other t-digests to one.")
        .complexity("O(S*C*log(C)) for S sources and a compression of C.")
        .syntax("destination:key numkeys:integer source:key... [COMPRESSION=compression:integer] [OVERRIDE]"),
    row::t_digest("tdigest.info", 2, flags!(READONLY), info)
        .acl(acl!(TDIGEST | FAST))
        .keys(READS)
        .tips(&[CommandTip::DontCache])
        .since("2.4.0")
        .summary("Returns the size and the number of observations of a t-digest.")
        .complexity("O(1)")
        .syntax("key:key"),
    row::t_digest("tdigest.min", 2, flags!(READONLY), min)
        .acl(acl!(TDIGEST | FAST))
        .keys(READS)
        .since("2.4.0")
        .summary("Returns the smallest observation in a t-digest.")
        .complexity("O(1)")
        .syntax("key:key"),
    row::t_digest("tdigest.max", 2, flags!(READONLY), max)
        .acl(acl!(TDIGEST | FAST))
        .keys(READS)
        .since("2.4.0")
        .summary("Returns the largest observation in a t-digest.")
        .complexity("O(1)")
        .syntax("key:key"),
    row::t_digest("tdigest.quantile", -3, flags!(READONLY), quantile)
        .acl(acl!(TDIGEST | FAST))
        .keys(READS)
        .since("2.4.0")
        .summary("Estimates the values at given quantiles.")
        .complexity("O(M*C) for M arguments and a compression of C.")
        .syntax("key:key quantile:double..."),
    row::t_digest("tdigest.cdf", -3, flags!(READONLY), cdf)
        .acl(acl!(TDIGEST | FAST))
        .keys(READS)
        .since("2.4.0")
        .summary("Estimates the share of the observations below given values.")
        .complexity("O(M*C) for M arguments and a compression of C.")
        .syntax("key:key value:double..."),
    row::t_digest("tdigest.rank", -3, flags!(READONLY), rank)
        .acl(acl!(TDIGEST | FAST))
        .keys(READS)
        .since("2.4.0")
        .summary("Estimates the number of observations below given values.")
        .complexity("O(M*C) for M arguments and a compression of C.")
        .syntax("key:key value:double..."),
    row::t_digest("tdigest.revrank", -3, flags!(READONLY), revrank)
        .acl(acl!(TDIGEST | FAST))
        .keys(READS)
        .since("2.4.0")
        .summary("Estimates the number of observations above given values.")
        .complexity("O(M*C) for M arguments and a compression of C.")
        .syntax("key:key value:double..."),
    row::t_digest("tdigest.byrank", -3, flags!(READONLY), byrank)
        .acl(acl!(TDIGEST | FAST))
        .keys(READS)
        .since("2.4.0")
        .summary("Estimates the values at given ranks, counted from the smallest.")
        .complexity("O(M*C) for M arguments and a compression of C.")
        .syntax("key:key rank:integer..."),
    row::t_digest("tdigest.byrevrank", -3, flags!(READONLY), byrevrank)
        .acl(acl!(TDIGEST | FAST))
        .keys(READS)
        .since("2.4.0")
        .summary("Estimates the values at given ranks, counted from the largest.")
        .complexity("O(M*C) for M arguments and a compression of C.")
        .syntax("key:key rank:integer..."),
    row::t_digest("tdigest.trimmed_mean", 4, flags!(READONLY), trimmed_mean)
        .keys(READS)
        .since("2.4.0")
        .summary("Estimates the mean of the observations between two quantiles.")
        .complexity("O(C) for a compression of C.")
        .syntax("key:key low_cut_quantile:double high_cut_quantile:double"),
];
