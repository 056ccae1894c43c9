//! Count-Min sketch commands.

use crate::common::prelude::*;
use crate::common::type_commands::TypeCommands;
use crate::common::{check_sketch_depth, optional_types};
use keyspace::types::count_min::{CellSize, CountMinShape, CountMinValue};
use keyspace::types::number::parse_double;
use persistence::Dialect;
use persistence::rdb::types::count_min::EXTENSIONS;
use protocol::Argv;
use protocol::number::parse_i64;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

const NOT_FOUND: ReplyError = ReplyError::of_state("CMS: key does not exist");

/// The maximum number of counters that a client's CMS.MERGE reads, over all sources.
const MERGED_CELLS_MAX: u64 = 1 << 28;

const READS: &[KeySpec] = &[KeySpec::index(1).flags(key!(RO | ACCESS))];
const INSERTS: &[KeySpec] = &[KeySpec::index(1).flags(key!(RW | INSERT))];
/// The reply reveals part of the value.
const COUNTS: &[KeySpec] = &[KeySpec::index(1).flags(key!(RW | ACCESS | UPDATE))];
const MERGES: &[KeySpec] =
    &[KeySpec::index(1).flags(key!(RW | UPDATE)), KeySpec::index(2).keynum(0, 1, 1).flags(key!(RO | ACCESS))];

/// Creates a sketch with the width and depth that `dimensions` parses. It is propagated as CMS.INITBYDIM, because
/// platforms round logarithms differently.
fn create(
    cx: &mut Cx<'_>,
    args: &mut Args<'_>,
    dimensions: fn(&mut Args<'_>) -> Result<[u64; 2], ReplyError>,
) -> HandlerResult {
    if ![3, 5].contains(&args.left()) {
        return Err(ReplyError::arity(cx.name()));
    }
    let key = args.key()?;
    if cx.keys.find(key).is_some() {
        return Err(ReplyError::of_state("CMS: key already exists"));
    }
    let [width, depth] = dimensions(args)?;
    let cell_size = cell_size(args)?;
    let shape = CountMinShape::new(width, depth, cell_size)
        .ok_or(ReplyError::fixed("CMS: invalid init arguments"))?;
    check_sketch_depth(cx, "CMS", shape.depth)?;
    let is_sized = cell_size != CellSize::default();
    if is_sized {
        optional_types::admit_feature(cx, key, &EXTENSIONS)?;
    }
    let no_memory = "CMS: Insufficient memory to create the key";
    optional_types::create(cx, key, shape.bytes(), no_memory, || CountMinValue::empty(shape))?;
    let [width, depth, size] = [width, depth, cell_size as u64].map(|number| number.to_string());
    let words = [b"CMS.INITBYDIM", key, width.as_bytes(), depth.as_bytes(), b"CELL_SIZE", size.as_bytes()];
    cx.keys.rewrite(&words[..if is_sized { 6 } else { 4 }]);
    cx.keys.count_changes(1);
    cx.reply.ok();
    Ok(())
}

fn cell_size(args: &mut Args<'_>) -> Result<CellSize, ReplyError> {
    if args.is_empty() {
        return Ok(CellSize::default());
    }
    if !args.flag("CELL_SIZE") {
        return Err(ReplyError::fixed("CMS: unknown argument"));
    }
    let size = args.i64().ok().and_then(|bytes| CellSize::of(bytes as u64));
    size.ok_or(ReplyError::fixed("CMS: CELL_SIZE must be 1, 2, 4 or 8"))
}

fn initbydim(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    create(cx, args, |args| {
        let mut positive = |error| args.i64_in(1..=i64::MAX, ReplyError::fixed(error)).map(i64::unsigned_abs);
        Ok([positive("CMS: invalid width")?, positive("CMS: invalid depth")?])
    })
}

fn initbyprob(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    create(cx, args, |args| {
        let mut share = |error| {
            parse_double(args.bytes()?)
                .filter(|share| *share > 0.0 && *share < 1.0)
                .ok_or(ReplyError::fixed(error))
        };
        let (error, probability) =
            (share("CMS: invalid overestimation value")?, share("CMS: invalid prob value")?);
        // Redis calculates the depth in single precision.
        let depth = ((probability as f32).log10() / 0.5_f32.log10()).ceil();
        Ok([(2.0 / error).ceil() as u64, depth as u64])
    })
}

fn increment(text: &[u8]) -> Result<i64, ReplyError> {
    match parse_i64(text) {
        None => Err(ReplyError::fixed("CMS: Cannot parse number")),
        Some(i64::MIN) => Err(ReplyError::fixed("CMS: invalid increment")),
        Some(increment) => Ok(increment),
    }
}

fn incrby(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let key = args.key()?;
    let pairs = args.pairs().ok_or_else(|| ReplyError::arity("cms.incrby"))?;
    if pairs.clone().any(|(_, text)| text.starts_with(b"-")) {
        optional_types::admit_feature(cx, key, &EXTENSIONS)?;
    }
    let mut sketch = cx.keys.typed_mut::<CountMinValue>(key)?.ok_or(NOT_FOUND)?;
    pairs.clone().try_for_each(|(_, text)| increment(text).map(drop))?;
    let (is_sized, mut failed) = (sketch.is_sized(), Vec::new());
    cx.reply.array(pairs.len());
    for (at, (item, text)) in pairs.clone().enumerate() {
        let increment = increment(text)?;
        if let Some(count) = sketch.add(item, increment) {
            cx.reply.integer(count as i64);
            continue;
        }
        failed.push(at);
        let error = if increment < 0 { "CMS: INCRBY underflow" } else { "CMS: INCRBY overflow" };
        cx.reply.error(&ReplyError::of_state(error));
        if increment >= 0 && !is_sized && !replication::follows_redis(cx.session, args.argv()) {
            sketch.add_saturating(item, increment as u64);
        }
    }
    drop(sketch);
    if failed.is_empty() {
        cx.keys.count_changes(1);
        Ok(())
    } else {
        end_with_failures(cx, args.argv(), &failed, is_sized)
    }
}

/// Ends a CMS.INCRBY in which the items at the positions `failed` were out of range. Servers disagree about such items, so
/// none may reach a replica that has the other rule.
#[cold]
fn end_with_failures(cx: &mut Cx<'_>, argv: Argv<'_>, failed: &[usize], is_sized: bool) -> HandlerResult {
    static HAS_WARNED: AtomicBool = AtomicBool::new(false);
    let key = argv.get(1);
    let skips = is_sized || replication::follows_redis(cx.session, argv);
    let is_from_aof = cx.session.is(SessionFlags::AOF_REPLAY) && !cx.session.is(SessionFlags::IMPORT);
    if is_from_aof && !is_sized && !HAS_WARNED.swap(true, Relaxed) {
        os::log::warning(&format!(
            "A counter of the Count-Min sketch '{}' overflows in the AOF. This is replayed as in {}. If another version \
             logged it, load an RDB file of that server instead.",
            os::log::key(key),
            if skips {
                "Redis 8.12, which skips the increment"
            } else {
                "Redis 8.8, which saturates the counter"
            }
        ));
    }
    if !skips {
        cx.server.replication.stop_before(Dialect::Redis812, argv);
    } else if cx.session.is(SessionFlags::MASTER) {
        optional_types::admit_feature(cx, key, &EXTENSIONS)?;
    } else {
        let applied = argv.tail(2).pairs().enumerate().filter(|(at, _)| failed.binary_search(at).is_err());
        let mut words = vec![&b"CMS.INCRBY"[..], key];
        words.extend(applied.flat_map(|(_, (item, increment))| [item, increment]));
        if words.len() == 2 {
            cx.keys.unchanged();
            return Ok(());
        }
        cx.keys.rewrite(&words);
    }
    cx.keys.count_changes(1);
    Ok(())
}

fn query(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let sketch = cx.keys.typed::<CountMinValue>(args.key()?)?.ok_or(NOT_FOUND)?;
    cx.reply.array(args.left());
    args.rest().for_each(|item| cx.reply.integer(sketch.count(item) as i64));
    Ok(())
}

fn merge(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let key = args.key()?;
    let shape = cx.keys.find_typed::<CountMinValue>(key)?.ok_or(NOT_FOUND)?.shape();
    let count = args.i64().map_err(|_| ReplyError::fixed("CMS: invalid numkeys"))?;
    let count = usize::try_from(count).ok().filter(|count| *count > 0);
    let count = count.ok_or(ReplyError::fixed("CMS: Number of keys must be positive"))?;
    let rest = args.argv().tail(args.position());
    let weights = match rest.iter().position(|word| word.eq_ignore_ascii_case(b"WEIGHTS")) {
        None if rest.len() == count => None,
        None => return Err(ReplyError::fixed("CMS: wrong number of keys")),
        Some(at) if at == count && rest.len() == 2 * count + 1 => Some(rest.tail(at + 1)),
        Some(_) => return Err(ReplyError::fixed("CMS: wrong number of keys/weights")),
    };
    let mut sources = Vec::new();
    for (at, name) in rest.head(count).iter().enumerate() {
        let weight = weights.map_or(Some(1), |weights| parse_i64(weights.get(at)));
        let weight = weight.ok_or(ReplyError::fixed("CMS: invalid weight value"))?;
        let source = cx.keys.typed::<CountMinValue>(name)?.ok_or(NOT_FOUND)?;
        if (source.shape().width, source.shape().depth) != (shape.width, shape.depth) {
            return Err(ReplyError::of_state("CMS: width/depth is not equal"));
        }
        if source.shape().cell_size != shape.cell_size {
            return Err(ReplyError::of_state("CMS: cell size is not equal"));
        }
        // A clone shares the counters of a large sketch, so one of the destination would make the merge copy them.
        sources.push(((name != key).then(|| source.clone()), weight));
    }
    let cells = (u64::from(shape.width) * u64::from(shape.depth)).saturating_mul(count as u64);
    if cells > MERGED_CELLS_MAX && !cx.session.must_obey() {
        return Err(ReplyError::new(format!(
            "CMS: a merge is limited to {MERGED_CELLS_MAX} source counters"
        )));
    }
    let merged = cx.keys.typed_mut::<CountMinValue>(key)?.ok_or(NOT_FOUND)?.merge(&sources);
    merged.map_err(|_| ReplyError::of_state("CMS: MERGE overflow"))?;
    cx.keys.count_changes(1);
    cx.reply.ok();
    Ok(())
}

fn info(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let sketch = cx.keys.typed::<CountMinValue>(args.key()?)?.ok_or(NOT_FOUND)?;
    let CountMinShape { width, depth, cell_size } = sketch.shape();
    crate::common::numbers_by_name(
        &mut cx.reply,
        &[
            ("width", width.into()),
            ("depth", depth.into()),
            ("count", sketch.total()),
            ("cell_size", cell_size as u64),
        ],
    );
    Ok(())
}

impl TypeCommands for CountMinValue {
    const COMMANDS: &'static [&'static [CommandSpec]] = &[COMMANDS];
    const EVENTS: EventClasses = EventClasses::MODULE;
    const DIGEST_NUMBER: u32 = 5;
}

const COMMANDS: &[CommandSpec] = &[
    row::count_min("cms.initbydim", -4, flags!(WRITE | DENYOOM), initbydim)
        .acl(acl!(CMS | FAST))
        .keys(INSERTS)
        .since("2.0.0")
        .summary("Creates a Count-Min sketch of a given size.")
        .complexity("O(1)")
        .syntax("key:key width:integer depth:integer [CELL_SIZE=size:integer]"),
    row::count_min("cms.initbyprob", -4, flags!(WRITE | DENYOOM), initbyprob)
        .acl(acl!(CMS | FAST))
        .keys(INSERTS)
        .since("2.0.0")
        .summary("Creates a Count-Min sketch of a given accuracy.")
        .complexity("O(1)")
        .syntax("key:key error:double probability:double [CELL_SIZE=size:integer]"),
    row::count_min("cms.incrby", -4, flags!(WRITE | DENYOOM), incrby)
        .keys(COUNTS)
        .since("2.0.0")
        .summary("Raises or lowers the counts of items in a Count-Min sketch.")
        .complexity("O(M*D) for M items and a depth of D.")
        .syntax("key:key items{item increment:integer}..."),
    row::count_min("cms.query", -3, flags!(READONLY), query)
        .keys(READS)
        .since("2.0.0")
        .summary("Estimates the counts of items in a Count-Min sketch.")
        .complexity("O(M*D) for M items and a depth of D.")
        .syntax("key:key item..."),
    row::count_min("cms.merge", -4, flags!(WRITE | DENYOOM), merge)
        .keys(MERGES)
        .since("2.0.0")
        .summary("Overwrites a Count-Min sketch with the weighted sum of others.")
        .complexity("O(S*C) for S sources of C counters.")
        .syntax("destination:key numkeys:integer source:key... [WEIGHTS=weight:integer...]"),
    row::count_min("cms.info", 2, flags!(READONLY), info)
        .acl(acl!(CMS | FAST))
        .keys(READS)
        .tips(&[CommandTip::DontCache])
        .since("2.0.0")
        .summary("Returns the size and the total count of a Count-Min sketch.")
        .complexity("O(1)")
        .syntax("key:key"),
];
