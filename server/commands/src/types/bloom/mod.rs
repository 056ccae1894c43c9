//! Bloom filter commands. The commands that query a filter are in this file.

mod add;
mod chunks;
mod type_commands;

use crate::common::prelude::*;
use keyspace::types::bloom::BloomValue;
use keyspace::types::number::general_text;
use protocol::RespVersion;

const NOT_FOUND: ReplyError = ReplyError::of_state("ERR not found");

const READS: &[KeySpec] = &[KeySpec::index(1).flags(key!(RO | ACCESS))];
const WRITES: &[KeySpec] = &[KeySpec::index(1).flags(key!(RW | INSERT))];

/// The overhead that BF.INFO adds to the bitmap size, matching Redis.
const FILTER_BYTES: u64 = 32;
const LAYER_BYTES: u64 = 64;

/// BF.EXISTS. A key of another type is treated as an empty filter.
fn exists(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let filter = cx.keys.typed::<BloomValue>(args.key()?).ok().flatten();
    for item in args.rest() {
        cx.reply.boolean(filter.as_ref().is_some_and(|filter| filter.contains(item)));
    }
    Ok(())
}

fn mexists(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    cx.reply.array(args.left() - 1);
    exists(cx, args)
}

fn card(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let count = cx.keys.typed::<BloomValue>(args.key()?)?.map_or(0, |filter| filter.count());
    cx.reply.integer(count as i64);
    Ok(())
}

fn info(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    if args.left() > 2 {
        return Err(ReplyError::arity("bf.info"));
    }
    let filter = cx.keys.typed::<BloomValue>(args.key()?)?.ok_or(NOT_FOUND)?;
    let reply = &mut cx.reply;
    let layers = filter.layers().len() as u64;
    let growth = filter.growth();
    let all = [
        ("CAPACITY", "Capacity", Some(filter.capacity())),
        ("SIZE", "Size", Some(FILTER_BYTES + layers * LAYER_BYTES + filter.bytes())),
        ("FILTERS", "Number of filters", Some(layers)),
        ("ITEMS", "Number of items inserted", Some(filter.count())),
        ("EXPANSION", "Expansion rate", growth.is_scaling.then_some(growth.expansion.into())),
    ];
    let fields = if args.is_empty() {
        &all[..]
    } else {
        let field = all.iter().find(|(word, ..)| args.flag(word));
        std::slice::from_ref(field.ok_or(ReplyError::fixed("Invalid information value"))?)
    };
    let has_names = fields.len() > 1 || reply.resp == RespVersion::V3;
    if has_names {
        reply.map(fields.len());
    } else {
        reply.array(1);
    }
    for (_, name, value) in fields {
        if has_names {
            reply.simple(name);
        }
        match *value {
            Some(value) => reply.integer(value.try_into().unwrap_or(i64::MAX)),
            None => reply.null(),
        }
    }
    Ok(())
}

fn debug(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let filter = cx.keys.typed::<BloomValue>(args.key()?)?.ok_or(NOT_FOUND)?;
    cx.reply.array(1 + filter.layers().len());
    cx.reply.text(&format!("size:{}", filter.count()));
    for layer in filter.layers() {
        let shape = layer.shape();
        cx.reply.text(&format!(
            "bytes:{} bits:{} hashes:{} hashwidth:64 capacity:{} size:{} ratio:{}",
            shape.bytes(),
            shape.bits,
            shape.hashes,
            shape.capacity,
            layer.count(),
            general_text(shape.error_rate, 6)
        ));
    }
    Ok(())
}

const COMMANDS: &[CommandSpec] = &[
    row::bloom("bf.exists", 3, flags!(READONLY | FAST), exists)
        .keys(READS)
        .since("1.0.0")
        .summary("Checks whether an item was probably added to a Bloom filter.")
        .complexity("O(H*L) for H hash functions and L layers.")
        .syntax("key:key item"),
    row::bloom("bf.mexists", -3, flags!(READONLY | FAST), mexists)
        .keys(READS)
        .since("1.0.0")
        .summary("Checks which items were probably added to a Bloom filter.")
        .complexity("O(M*H*L) for M items, H hash functions and L layers.")
        .syntax("key:key item..."),
    row::bloom("bf.card", 2, flags!(READONLY | FAST), card)
        .acl(acl!(BLOOM | FAST))
        .keys(READS)
        .since("2.4.4")
        .summary("Returns the number of items that were added to a Bloom filter.")
        .complexity("O(1)")
        .syntax("key:key"),
    row::bloom("bf.info", -2, flags!(READONLY | FAST), info)
        .acl(acl!(BLOOM | FAST))
        .keys(READS)
        .tips(&[CommandTip::DontCache])
        .since("1.0.0")
        .summary("Returns the capacity and size of a Bloom filter.")
        .complexity("O(1)")
        .syntax("key:key [single_value(CAPACITY|SIZE|FILTERS|ITEMS|EXPANSION)]"),
    row::bloom("bf.debug", 2, flags!(READONLY | FAST), debug)
        .keys(READS)
        .tips(&[CommandTip::DontCache])
        .since("1.0.0")
        .summary("Returns the layers of a Bloom filter.")
        .complexity("O(1)")
        .syntax("key:key"),
];
