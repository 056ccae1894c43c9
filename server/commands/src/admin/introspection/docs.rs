//! Builds the reply to COMMAND DOCS.

use super::{reply_statuses, reply_texts, syntax};
use command_table::Command;
use protocol::{Module, ReplyWriter};

/// Replies with the documentation of a command.
pub(super) fn reply(reply: &mut ReplyWriter<'_>, command: &Command) {
    let docs = command.docs;
    let flags = [("deprecated", docs.deprecated.is_some()), ("syscmd", docs.is_internal)];
    let flags: Vec<String> =
        flags.into_iter().filter(|(_, on)| *on).map(|(flag, _)| flag.to_owned()).collect();
    let texts = [
        ("summary", Some(docs.summary)),
        ("since", Some(docs.since)),
        ("group", Some(command.spec.group.into_str())),
        ("complexity", docs.complexity),
        ("module", command.spec.group.module().map(Module::name)),
    ];
    let later_texts = [
        ("deprecated_since", docs.deprecated.map(|deprecated| deprecated.since)),
        ("replaced_by", docs.deprecated.map(|deprecated| deprecated.replaced_by)),
    ];
    let texts_len = texts.iter().chain(&later_texts).filter(|(_, text)| text.is_some()).count();
    let others = [!flags.is_empty(), !docs.syntax.is_empty(), !command.subcommands.is_empty()];
    reply.map(texts_len + others.into_iter().filter(|is_there| *is_there).count());
    reply_texts(reply, &texts);
    if !flags.is_empty() {
        reply.text("doc_flags");
        reply_statuses(reply, &flags);
    }
    reply_texts(reply, &later_texts);
    if !docs.syntax.is_empty() {
        reply.text("arguments");
        syntax::reply(reply, docs.syntax);
    }
    if !command.subcommands.is_empty() {
        reply.text("subcommands");
        reply.map(command.subcommands.len());
        for sub in &command.subcommands {
            reply.text(&sub.full_name);
            self::reply(reply, sub);
        }
    }
}
