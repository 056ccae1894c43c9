//! CONFIG INFO.

use crate::common::prelude::*;
use config::{PARAMS, Param, ParamKind};
use protocol::ReplyWriter;

pub(super) fn config_info(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let mut found = super::matching(cx, args);
    found.sort_unstable();
    cx.reply.array(found.len());
    for (name, row) in found {
        describe(&mut cx.reply, &PARAMS[row], name);
    }
    Ok(())
}

/// Describes a parameter under the name or alias by which it was found.
fn describe(reply: &mut ReplyWriter<'_>, param: &Param, found_as: &[u8]) {
    let found_alias = param.alias.filter(|alias| alias.as_bytes().eq_ignore_ascii_case(found_as));
    let other_name = if found_alias.is_some() { Some(param.name) } else { param.alias };
    let (type_name, allowed) = type_of(param.kind);
    reply.map(3 + usize::from(other_name.is_some()) + usize::from(allowed.is_some()));
    for word in ["name", found_alias.unwrap_or(param.name), "type", type_name] {
        reply.text(word);
    }
    let flags = [
        (param.flags.immutable, "immutable"),
        (param.flags.sensitive, "sensitive"),
        (param.flags.multi, "multi-arg"),
        (param.flags.hidden, "hidden"),
        (param.flags.protected, "protected"),
        (param.flags.not_while_loading, "deny-loading"),
        (found_alias.is_some(), "alias"),
        (param.flags.rereads_files, "volatile"),
    ];
    let flags = flags.into_iter().filter_map(|(is_set, flag)| is_set.then_some(flag));
    reply_list(reply, "flags", &Vec::from_iter(flags));
    if let Some(other_name) = other_name {
        reply.text("alias");
        reply.text(other_name);
    }
    if let Some((field, words)) = allowed {
        reply_list(reply, field, &words);
    }
}

/// Returns Valkey's name for a type, and the field that lists its range or keywords.
fn type_of(kind: ParamKind) -> (&'static str, Option<(&'static str, Vec<String>)>) {
    let numeric = |min: String, max: String| ("numeric", Some(("range", vec![min, max])));
    let keywords =
        |words: &[&str]| ("enum", Some(("values", words.iter().map(ToString::to_string).collect())));
    match kind {
        ParamKind::Bool([]) => ("bool", None),
        ParamKind::Bool(others) => keywords(&[&["no", "yes"], others].concat()),
        ParamKind::Choice(choices) => keywords(choices),
        ParamKind::Int(min, max)
        | ParamKind::Memory(min, max)
        | ParamKind::MemoryOrPercent(min, max)
        | ParamKind::Octal(min, max) => numeric(min.to_string(), max.to_string()),
        ParamKind::Bytes | ParamKind::BytesOrShare => numeric("0".into(), u64::MAX.to_string()),
        ParamKind::Text => ("string", None),
        ParamKind::Custom(_) => ("special", None),
    }
}

fn reply_list(reply: &mut ReplyWriter<'_>, field: &str, words: &[impl AsRef<str>]) {
    reply.text(field);
    reply.array(words.len());
    words.iter().for_each(|word| reply.text(word.as_ref()));
}
