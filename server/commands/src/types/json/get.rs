//! JSON.GET and JSON.MGET.

use super::valkey::read;
use super::values::{self, NEEDS_RESP3, ReplyFormat};
use super::{NO_PATH, READS, ROOT, budget, document, error, parse_path, rules};
use crate::common::prelude::*;
use command_table::KeyFlags;
use foldhash::HashSet;
use json::{EvaluationBudget, Path, PrintOptions, SelectedValues, Value};
use protocol::{Argv, ReplyWriter, RespVersion};

struct JsonGetOptions<'a> {
    format: PrintOptions<'a>,
    form: ReplyFormat,
    paths: Vec<&'a [u8]>,
}

impl<'a> JsonGetOptions<'a> {
    fn parse(args: &mut Args<'a>, resp: RespVersion) -> Result<JsonGetOptions<'a>, ReplyError> {
        let mut options =
            JsonGetOptions { format: PrintOptions::default(), form: ReplyFormat::Text, paths: Vec::new() };
        let text = |args: &mut Args<'a>| {
            let text = args.next_opt().ok_or_else(|| ReplyError::arity("json.get"))?;
            str::from_utf8(text).map(str::as_bytes).map_err(|reason| error(json::ParseError::from(reason)))
        };
        while !args.is_empty() {
            if args.flag("INDENT") {
                options.format.indent = text(args)?;
            } else if args.flag("NEWLINE") {
                options.format.newline = text(args)?;
            } else if args.flag("SPACE") {
                options.format.space = text(args)?;
            } else if args.flag("FORMAT") {
                if resp == RespVersion::V2 {
                    return Err(NEEDS_RESP3);
                }
                options.form = ReplyFormat::named(text(args)?, "STRING")?;
            } else if !args.flag("NOESCAPE") {
                options.paths.push(args.bytes()?);
            }
        }
        Ok(options)
    }
}

pub(super) fn get(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let key = args.key()?;
    let options = JsonGetOptions::parse(args, cx.reply.resp)?;
    let mut budget = budget::of(cx);
    let Some(document) = document(&mut cx.keys, key)? else {
        cx.reply.null();
        return Ok(());
    };
    let root = document.root();
    let reply = &mut cx.reply;
    let format = &options.format;
    let paths = if options.paths.is_empty() { &[ROOT] } else { &options.paths[..] };
    let budget = budget.with(root);
    let selection = match paths {
        _ if options.form != ReplyFormat::Text => return expanded(reply, root, paths, &options, budget),
        [path] => select(root, &parse_path(path)?, Path::is_legacy_text(path), budget)?.ok_or(NO_PATH)?,
        _ => by_path(root, paths, budget)?,
    };
    budget.spend_bytes(format.added_bytes(&selection)).map_err(error)?;
    values::text(reply, &selection, format);
    Ok(())
}

/// Returns all matches, or only the first for a legacy path (one that does not start with `$`).
fn select<'a>(
    root: &'a Value,
    path: &Path,
    is_legacy: bool,
    budget: &mut EvaluationBudget,
) -> Result<Option<SelectedValues<'a>>, ReplyError> {
    if is_legacy {
        return Ok(path.first(root, budget).map_err(error)?.map(SelectedValues::One));
    }
    Ok(Some(SelectedValues::Array(path.try_select(root, budget).map_err(error)?)))
}

/// Returns an object with a member for each path. As in Redis, invalid paths are omitted.
fn by_path<'a>(
    root: &'a Value,
    paths: &[&'a [u8]],
    budget: &mut EvaluationBudget,
) -> Result<SelectedValues<'a>, ReplyError> {
    let is_legacy = paths.iter().all(|text| Path::is_legacy_text(text));
    let mut members = Vec::new();
    let mut seen = HashSet::default();
    for &text in paths.iter().filter(|&text| seen.insert(text)) {
        let Ok(path) = Path::parse(text) else { continue };
        members.push((text, select(root, &path, is_legacy, budget)?.ok_or(NO_PATH)?));
    }
    Ok(SelectedValues::Object(members))
}

/// Replies with an array of matches for each path. As in Redis, an invalid path has no matches.
fn expanded(
    reply: &mut ReplyWriter<'_>,
    root: &Value,
    paths: &[&[u8]],
    options: &JsonGetOptions<'_>,
    budget: &mut EvaluationBudget,
) -> HandlerResult {
    reply.array(paths.len());
    for text in paths {
        let matches =
            Path::parse(text).map_or(Ok(Vec::new()), |path| path.try_select(root, budget)).map_err(error)?;
        reply.array(matches.len());
        for value in matches {
            budget.spend_bytes(options.format.added_bytes(&SelectedValues::One(value))).map_err(error)?;
            values::in_form(reply, value, options.form, &options.format);
        }
    }
    Ok(())
}

/// JSON.MGET. A per-key error becomes a null. The command fails only if evaluating the path exceeds its work limit
/// (`EvaluationBudget`).
fn mget(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let last = args.argv().len() - 1;
    let path = Path::parse(args.argv().get(last)).ok();
    let mut budget = budget::MultiKeyBudget::new(cx);
    cx.reply.array(last - 1);
    for key in args.argv().head(last).tail(1).iter() {
        let Some((document, path)) = document(&mut cx.keys, key).ok().flatten().zip(path.as_ref()) else {
            cx.reply.null();
            continue;
        };
        match select(document.root(), path, path.is_legacy(), budget.with(key, document.root()))? {
            Some(selection) => values::text(&mut cx.reply, &selection, &PrintOptions::default()),
            None => cx.reply.null(),
        }
    }
    Ok(())
}

/// Finds all keys of JSON.MGET, for locking, routing and ACL checks. Redis' key spec covers only the first.
fn keys_of_mget(argv: Argv<'_>, found: &mut dyn FnMut(usize, KeyFlags)) {
    (1..argv.len().saturating_sub(1)).for_each(|position| found(position, key!(RO | ACCESS)));
}

pub(super) const COMMANDS: &[CommandSpec] = &[
    row::json("json.get", -2, flags!(READONLY), |cx, args| rules::read(cx, args, get, read::get))
        .keys(READS)
        .since("1.0.0")
        .summary("Returns the values at paths in a JSON document.")
        .complexity("O(V+B) for V values that the path visits and B bytes of matched or new values.")
        .syntax(
            "key:key [INDENT=indent] [NEWLINE=newline] [SPACE=space] [NOESCAPE] \
             [FORMAT=format(STRING|EXPAND1|EXPAND)] [path...]",
        ),
    row::json("json.mget", -3, flags!(READONLY), |cx, args| rules::read(cx, args, mget, read::mget))
        .keys(READS)
        .finder_of_all(keys_of_mget)
        .since("1.0.0")
        .summary("Returns the values at a path in several JSON documents.")
        .complexity("O(V+B) for V values that the path visits and B bytes of matched or new values.")
        .syntax("key:key... path"),
];
