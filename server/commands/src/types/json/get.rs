//! JSON.GET and JSON.MGET.

use super::values::{self, Form, NEEDS_RESP3};
use super::{NO_PATH, READS, ROOT, document, error, parse_path};
use crate::common::prelude::*;
use crate::common::room::Room;
use json::{Format, Path, Value, View};
use node::command::spec::KeyFlags;
use protocol::{Argv, Reply, Resp};

struct Options<'a> {
    format: Format<'a>,
    form: Form,
    paths: Vec<&'a [u8]>,
}

impl<'a> Options<'a> {
    fn parse(args: &mut Args<'a>, resp: Resp) -> Result<Options<'a>, ReplyError> {
        let mut options = Options { format: Format::default(), form: Form::Text, paths: Vec::new() };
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
                if resp == Resp::V2 {
                    return Err(NEEDS_RESP3);
                }
                options.form = Form::named(text(args)?, "STRING")?;
            } else if !args.flag("NOESCAPE") {
                options.paths.push(args.bytes()?);
            }
        }
        Ok(options)
    }
}

fn get(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let (key, options) = (args.key()?, Options::parse(args, cx.reply.resp)?);
    let Some(document) = document(&mut cx.keys, key)? else {
        cx.reply.null();
        return Ok(());
    };
    let (root, reply, format) = (document.root(), &mut cx.reply, &options.format);
    let paths = if options.paths.is_empty() { &[ROOT] } else { &options.paths[..] };
    match paths {
        _ if options.form != Form::Text => expanded(reply, root, paths, &options),
        [path] => matches_as_text(reply, root, &parse_path(path)?, format),
        _ => as_text(reply, by_path(root, paths)?.view(), format),
    }
}

fn as_text(reply: &mut Reply<'_>, value: View<'_>, format: &Format<'_>) -> HandlerResult {
    Room::check_machine(format.added_bytes(value).saturating_add(value.memory_bytes()) as u64)?;
    values::in_form(reply, value, Form::Text, format);
    Ok(())
}

fn matches_as_text(reply: &mut Reply<'_>, root: &Value, path: &Path, format: &Format<'_>) -> HandlerResult {
    if path.is_legacy() {
        return as_text(reply, path.first(root).map_err(error)?.ok_or(NO_PATH)?, format);
    }
    let matches = path.try_select(root).map_err(error)?;
    if *format != Format::default() {
        return as_text(reply, array_of(matches).view(), format);
    }
    Room::check_machine(matches.iter().map(|value| value.memory_bytes() as u64).sum())?;
    values::written(reply, |out| {
        out.push(b'[');
        for (index, value) in matches.into_iter().enumerate() {
            out.extend((index > 0).then_some(b','));
            value.write(out);
        }
        out.push(b']');
    });
    Ok(())
}

fn array_of(matches: Vec<View<'_>>) -> Value {
    Value::array(&mut matches.into_iter().map(View::to_value).collect::<Vec<_>>())
}

/// Returns an object with a member for each path. Like stock, leaves invalid paths out.
fn by_path(root: &Value, paths: &[&[u8]]) -> Result<Value, ReplyError> {
    let is_legacy = paths.iter().all(|text| Path::is_legacy_text(text));
    let mut members = Vec::new();
    for text in paths {
        let (Ok(name), Ok(path)) = (str::from_utf8(text), Path::parse(text)) else { continue };
        let value = if is_legacy {
            path.first(root).map_err(error)?.ok_or(NO_PATH)?.to_value()
        } else {
            array_of(path.try_select(root).map_err(error)?)
        };
        members.push((name, value));
    }
    Ok(Value::from_members(members))
}

/// Replies with an array of matches for each path. Like stock, finds none for an invalid path.
fn expanded(reply: &mut Reply<'_>, root: &Value, paths: &[&[u8]], options: &Options<'_>) -> HandlerResult {
    let select =
        |text: &&[u8]| Path::parse(text).map_or(Ok(Vec::new()), |path| path.try_select(root).map_err(error));
    let all = paths.iter().map(select).collect::<Result<Vec<_>, _>>()?;
    let bytes = all
        .iter()
        .flatten()
        .map(|value| options.format.added_bytes(*value).saturating_add(value.memory_bytes()));
    Room::check_machine(bytes.fold(0, usize::saturating_add) as u64)?;
    reply.array(all.len());
    for matches in all {
        reply.array(matches.len());
        matches.into_iter().for_each(|value| values::in_form(reply, value, options.form, &options.format));
    }
    Ok(())
}

/// A key gets a null instead of any error.
fn mget(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let last = args.argv().len() - 1;
    let path = Path::parse(args.argv().get(last)).ok();
    cx.reply.array(last - 1);
    for key in args.argv().head(last).tail(1).iter() {
        let found = document(&mut cx.keys, key).ok().flatten().zip(path.as_ref());
        let replied = found.and_then(|(document, path)| {
            matches_as_text(&mut cx.reply, document.root(), path, &Format::default()).ok()
        });
        if replied.is_none() {
            cx.reply.null();
        }
    }
    Ok(())
}

/// The key specification of stock has only the first key. Locks, routing and ACL rules need all of them.
fn keys_of_mget(argv: Argv<'_>, found: &mut dyn FnMut(usize, KeyFlags)) {
    (1..argv.len().saturating_sub(1)).for_each(|position| found(position, key!(RO | ACCESS)));
}

pub const COMMANDS: &[CommandSpec] = &[
    row::json("json.get", -2, flags!(READONLY), get)
        .keys(READS)
        .since("1.0.0")
        .summary("Returns the values at paths in a JSON document.")
        .complexity(
            "O(N + M), where N is the number of values that the path visits and M is the size of the values",
        )
        .syntax("key:key [INDENT=indent] [NEWLINE=newline] [SPACE=space] [path...]"),
    row::json("json.mget", -3, flags!(READONLY), mget)
        .keys(READS)
        .finder_of_all(keys_of_mget)
        .since("1.0.0")
        .summary("Returns the values at a path in several JSON documents.")
        .complexity(
            "O(N + M), where N is the number of values that the path visits and M is the size of the values",
        )
        .syntax("key:key... path"),
];
