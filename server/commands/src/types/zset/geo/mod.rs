//! The geospatial commands. A location is a geohash, stored as the score in a sorted set.

mod partial_sort;
pub(crate) mod search;

use crate::common::portable::with_decimal_numbers;
use crate::common::prelude::*;
use crate::types::zset::{self, ZaddOptions};
use keyspace::types::geo::Point;
use keyspace::types::number::{LongDouble, parse_double};
use keyspace::types::zset::ZSetValue;
use protocol::ReplyWriter;

/// Reads a longitude and a latitude.
fn point(args: &mut Args<'_>) -> Result<Point, ReplyError> {
    let mut degrees = || parse_double(args.bytes()?).ok_or(ReplyError::NOT_FLOAT);
    let (longitude, latitude) = (degrees()?, degrees()?);
    Point::new(longitude, latitude).ok_or_else(|| {
        ReplyError::new(format!("ERR invalid longitude,latitude pair {longitude:.6},{latitude:.6}"))
    })
}

/// Parses a distance unit, and returns the number of meters per unit.
fn unit_meters(args: &mut Args<'_>) -> Result<f64, ReplyError> {
    if args.flag("M") {
        Ok(1.0)
    } else if args.flag("KM") {
        Ok(1000.0)
    } else if args.flag("FT") {
        Ok(0.3048)
    } else if args.flag("MI") {
        Ok(1609.34)
    } else {
        Err(ReplyError::fixed("ERR unsupported unit provided. please use M, KM, FT, MI"))
    }
}

/// Replies with a distance, rounded to four decimals.
fn reply_distance(reply: &mut ReplyWriter<'_>, distance: f64) {
    let scaled = (distance * 10_000.0).round_ties_even();
    let scaled = if scaled.abs() < i64::MAX as f64 { scaled as i64 } else { i64::MIN };
    let sign = if scaled < 0 { "-" } else { "" };
    let scaled = scaled.unsigned_abs();
    let mut whole = itoa::Buffer::new();
    let mut decimals = itoa::Buffer::new();
    let parts = [sign, whole.format(scaled / 10_000), ".", &decimals.format(10_000 + scaled % 10_000)[1..]];
    reply.text(&parts.concat());
}

fn reply_point(reply: &mut ReplyWriter<'_>, point: Point) {
    reply.array(2);
    for degrees in [point.longitude, point.latitude] {
        reply.double_text(&LongDouble::from_f64(degrees).text());
    }
}

fn geoadd(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let key = args.key()?;
    let mut command = ZaddOptions::default();
    loop {
        if args.flag("NX") {
            command.options.nx = true;
        } else if args.flag("XX") {
            command.options.xx = true;
        } else if args.flag("CH") {
            command.changed = true;
        } else {
            break;
        }
    }
    let is_contradictory = command.options.nx && command.options.xx;
    if !args.left().is_multiple_of(3) || is_contradictory || args.is_empty() {
        return Err(ReplyError::SYNTAX);
    }
    let first = args.position();
    let mut elements = Vec::with_capacity(args.left() / 3);
    while !args.is_empty() {
        elements.push((point(args)?.score(), args.bytes()?));
    }
    let is_coordinate = |at| at >= first && (at - first) % 3 < 2;
    with_decimal_numbers(cx, args.argv(), is_coordinate, |cx| zset::add(cx, key, &command, elements))
}

fn geodist(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let key = args.key()?;
    let from = args.bytes()?;
    let to = args.bytes()?;
    let unit = match args.left() {
        0 => 1.0,
        1 => unit_meters(args)?,
        _ => return Err(ReplyError::SYNTAX),
    };
    let zset = cx.keys.typed::<ZSetValue>(key)?;
    let members = [from, to];
    let mut places = zset.iter().flat_map(|zset| zset.scores(&members)).flatten().map(Point::from_score);
    match (places.next(), places.next()) {
        (Some(from), Some(to)) => reply_distance(&mut cx.reply, from.distance(&to) / unit),
        _ => cx.reply.null(),
    }
    Ok(())
}

/// Replies with one array element per member. `show` writes each element from the member's location, which is `None`
/// for a missing member.
fn reply_each(
    cx: &mut Cx<'_>,
    args: &mut Args<'_>,
    mut show: impl FnMut(&mut ReplyWriter<'_>, Option<Point>),
) -> HandlerResult {
    let key = args.key()?;
    let (keys, reply) = (&mut cx.keys, &mut cx.reply);
    let zset = keys.typed::<ZSetValue>(key)?;
    let members: Vec<&[u8]> = args.rest().collect();
    let mut scores = zset.iter().flat_map(|zset| zset.scores(&members));
    reply.array(members.len());
    members.iter().for_each(|_| show(reply, scores.next().flatten().map(Point::from_score)));
    Ok(())
}

fn geohash(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    reply_each(cx, args, |reply, point| match point {
        Some(point) => reply.bulk(&point.text()),
        None => reply.null(),
    })
}

fn geopos(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    reply_each(cx, args, |reply, point| match point {
        Some(point) => reply_point(reply, point),
        None => reply.null_array(),
    })
}

pub(super) const COMMANDS: &[CommandSpec] = &[
    row::geo("geoadd", -5, flags!(WRITE | DENYOOM), geoadd)
        .keys(&[KeySpec::index(1).flags(key!(RW | UPDATE))])
        .since("3.2.0")
        .summary("Adds members with their coordinates to a geospatial index.")
        .complexity("O(M log N) for M members in a sorted set of N.")
        .syntax(
            "key:key [condition(NX|XX)@6.2.0] [CH=change:token@6.2.0] \
             data{longitude:double latitude:double member}...",
        ),
    row::geo("geodist", -4, flags!(READONLY), geodist)
        .keys(&[KeySpec::index(1).flags(key!(RO | ACCESS))])
        .since("3.2.0")
        .summary("Returns the distance between two members.")
        .complexity("O(1)")
        .syntax("key:key member1 member2 [unit(M|KM|FT|MI)]"),
    row::geo("geohash", -2, flags!(READONLY), geohash)
        .keys(&[KeySpec::index(1).flags(key!(RO | ACCESS))])
        .since("3.2.0")
        .summary("Returns the geohashes of members.")
        .complexity("O(M) for M members.")
        .syntax("key:key [member...]"),
    row::geo("geopos", -2, flags!(READONLY), geopos)
        .keys(&[KeySpec::index(1).flags(key!(RO | ACCESS))])
        .since("3.2.0")
        .summary("Returns the coordinates of members.")
        .complexity("O(M) for M members.")
        .syntax("key:key [member...]"),
];
