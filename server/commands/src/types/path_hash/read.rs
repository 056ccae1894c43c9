//! The commands that look up paths in a path hash.

use super::{READS, field_list, option_number, path_groups};
use crate::common::element;
use crate::common::prelude::*;
use crate::types::hash::reply_field;
use keyspace::types::hash::HashValue;
use keyspace::types::path_hash::PathHashValue;
use protocol::{Argv, ReplyWriter};

/// Writes the value of each named field, or null.
#[inline]
fn reply_values(reply: &mut ReplyWriter<'_>, fields: Option<&HashValue>, names: Argv<'_>) {
    names.iter().for_each(|name| _ = reply_field(reply, fields.map(HashValue::stored), name));
}

fn reply_map(reply: &mut ReplyWriter<'_>, fields: &HashValue) {
    reply.map(fields.len());
    for (name, value) in fields.iter() {
        element(reply, name);
        element(reply, value);
    }
}

fn phget(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let (key, path, names) = (args.key()?, args.bytes()?, args.argv().tail(3));
    let value = cx.keys.typed::<PathHashValue>(key)?;
    cx.reply.array(names.len());
    reply_values(&mut cx.reply, value.as_ref().and_then(|value| value.get(path)), names);
    Ok(())
}

fn phmget(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let key = args.key()?;
    let (count, groups) = path_groups(args, 1)?;
    let value = cx.keys.typed::<PathHashValue>(key)?;
    cx.reply.array(count);
    for (path, names) in groups {
        reply_values(&mut cx.reply, value.as_ref().and_then(|value| value.get(path)), names);
    }
    Ok(())
}

fn phgetall(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let (key, path) = (args.key()?, args.bytes()?);
    let value = cx.keys.typed::<PathHashValue>(key)?;
    match value.as_ref().and_then(|value| value.get(path)) {
        Some(fields) => reply_map(&mut cx.reply, fields),
        None => cx.reply.map(0),
    }
    Ok(())
}

fn phpathexists(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let (key, path) = (args.key()?, args.bytes()?);
    let exists = cx.keys.typed::<PathHashValue>(key)?.is_some_and(|value| value.get(path).is_some());
    cx.reply.integer(exists.into());
    Ok(())
}

fn phpathcount(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let key = args.key()?;
    let prefix = if args.left() == 2 && args.flag("PREFIX") { args.bytes()? } else { b"" };
    args.finish()?;
    let count = cx.keys.typed::<PathHashValue>(key)?.map_or(0, |value| value.count(prefix));
    cx.reply.integer(count as i64);
    Ok(())
}

/// The fields that PHPREFIXES returns with each path.
#[derive(Clone, Copy)]
enum FieldSelection<'a> {
    All,
    Named(Argv<'a>),
}

#[derive(Default)]
struct PrefixOptions<'a> {
    as_lengths: bool,
    excludes_query: bool,
    selection: Option<FieldSelection<'a>>,
    count: Option<usize>,
    max_path_bytes: Option<usize>,
}

impl<'a> PrefixOptions<'a> {
    fn parse(args: &mut Args<'a>) -> Result<PrefixOptions<'a>, ReplyError> {
        let mut options = PrefixOptions::default();
        while !args.is_empty() {
            if !options.as_lengths && args.flag("LENGTHS") {
                options.as_lengths = true;
            } else if !options.excludes_query && args.flag("EXCLUDESELF") {
                options.excludes_query = true;
            } else if options.count.is_none() && args.flag("COUNT") {
                options.count = Some(option_number(args, 1)?);
            } else if options.max_path_bytes.is_none() && args.flag("MAXPATHLEN") {
                options.max_path_bytes = Some(option_number(args, 0)?);
            } else if options.selection.is_some() {
                return Err(ReplyError::SYNTAX);
            } else if args.flag("WITHVALUES") {
                options.selection = Some(FieldSelection::All);
            } else {
                options.selection = Some(FieldSelection::Named(field_list(args, 1)?));
            }
        }
        Ok(options)
    }

    /// Returns the longest path that can match `query`, if there is one.
    fn longest_match<'q>(&self, query: &'q [u8]) -> Option<&'q [u8]> {
        let len = query.len().checked_sub(self.excludes_query.into())?;
        Some(&query[..len.min(self.max_path_bytes.unwrap_or(len))])
    }

    fn reply_match(&self, reply: &mut ReplyWriter<'_>, path: &[u8], fields: &HashValue) {
        if self.selection.is_some() {
            reply.array(2);
        }
        if self.as_lengths {
            reply.integer(path.len() as i64);
        } else {
            reply.bulk(path);
        }
        match self.selection {
            Some(FieldSelection::All) => reply_map(reply, fields),
            Some(FieldSelection::Named(names)) => {
                reply.array(names.len());
                reply_values(reply, Some(fields), names);
            }
            None => {}
        }
    }
}

fn phprefixes(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let (key, query) = (args.key()?, args.bytes()?);
    let options = PrefixOptions::parse(args)?;
    let value = cx.keys.typed::<PathHashValue>(key)?;
    let matches = value.as_ref().zip(options.longest_match(query));
    let matches = matches.map_or_else(Vec::new, |(value, longest)| value.prefixes_of(longest).collect());
    let longest_first = matches.iter().rev().take(options.count.unwrap_or(usize::MAX));
    cx.reply.array(longest_first.len());
    longest_first.for_each(|&(len, fields)| options.reply_match(&mut cx.reply, &query[..len], fields));
    Ok(())
}

pub(super) const COMMANDS: &[CommandSpec] = &[
    row::path_hash("phget", -4, flags!(READONLY | FAST), phget)
        .keys(READS)
        .since("9.2.0")
        .summary("Returns the values of fields under one path of a path hash.")
        .complexity("O(L+F) for a path of L bytes and F fields.")
        .syntax("key:key path field..."),
    row::path_hash("phmget", -6, flags!(READONLY | FAST), phmget)
        .keys(READS)
        .since("9.2.0")
        .summary("Returns the values of fields under several paths of a path hash.")
        .complexity("O(L+F) for each path of L bytes and its F fields.")
        .syntax("key:key data{path FIELDS=fields{numfields:integer field...}}..."),
    row::path_hash("phgetall", 3, flags!(READONLY), phgetall)
        .keys(READS)
        .since("9.2.0")
        .summary("Returns everything that a path hash stores under one path.")
        .complexity("O(L+F) for a path of L bytes that has F fields.")
        .syntax("key:key path")
        .tips(&[CommandTip::NondeterministicOrder]),
    row::path_hash("phpathexists", 3, flags!(READONLY | FAST), phpathexists)
        .keys(READS)
        .since("9.2.0")
        .summary("Checks whether a path hash has fields under a path.")
        .complexity("O(L) for a path of L bytes.")
        .syntax("key:key path"),
    row::path_hash("phpathcount", -2, flags!(READONLY), phpathcount)
        .keys(READS)
        .since("9.2.0")
        .summary("Counts all paths of a path hash, or those with a prefix.")
        .complexity("O(L) for a prefix of L bytes.")
        .syntax("key:key [PREFIX=prefix]"),
    row::path_hash("phprefixes", -3, flags!(READONLY), phprefixes)
        .keys(READS)
        .since("9.2.0")
        .summary("Finds the paths of a path hash that a string starts with.")
        .complexity("O(L+R) for a query of L bytes and a reply of R bytes.")
        .syntax(
            "key:key query [LENGTHS] [values(WITHVALUES|FIELDS=fields{numfields:integer field...})] \
             [COUNT=count:integer] [MAXPATHLEN=max-path-bytes:integer] [EXCLUDESELF]",
        ),
];
