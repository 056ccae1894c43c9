//! Parses command argument syntax, for COMMAND DOCS and the manual. redis-cli uses it to show argument hints.
//!
//! Each command declares its arguments in a one-line `syntax` string, in a notation similar to the manual's:
//!
//! ```text
//!  name            an argument of type `string`   name:integer   of another type; `token` is `pure-token`
//!  NX              the word NX, named `nx`        [ … ]          optional
//!  COUNT=name      after the word COUNT           name...        one or more; `+...` repeats the word, too
//!  name(a|b|c)     one of these                   name/text      hints show `text` instead of the name
//!  name{a b c}     all of these, in this order    name#1         of key spec 1; type `key` is of key spec 0
//!  name@6.2.0      since that version             name!6.2.0     deprecated since that version
//! ```

use super::{reply_statuses, reply_texts};
use protocol::ReplyWriter;

/// Replies with the arguments described by a `syntax` string.
pub(super) fn reply(reply: &mut ReplyWriter<'_>, line: &'static str) {
    write_all(reply, &arguments_of(line));
}

/// Parses a command's `syntax` string.
pub fn arguments_of(line: &'static str) -> Vec<ArgumentDoc> {
    let mut parser = Parser { rest: line };
    let arguments = if line.is_empty() { Vec::new() } else { parser.all(' ') };
    debug_assert_eq!(parser.rest, "", "{line}");
    arguments
}

/// An argument as COMMAND DOCS describes it.
#[derive(PartialEq, Eq, Debug, Default)]
pub struct ArgumentDoc {
    pub name: &'static str,
    name_is_token: bool,
    pub token: Option<&'static str>,
    pub kind: ArgumentKind,
    pub display: Option<&'static str>,
    pub key_spec: Option<i64>,
    pub is_optional: bool,
    pub is_multiple: bool,
    pub repeats_token: bool,
    since: Option<&'static str>,
    deprecated_since: Option<&'static str>,
}

#[derive(PartialEq, Eq, Debug)]
pub enum ArgumentKind {
    /// A single token or value. Holds the type name, such as `integer` or `pure-token`.
    Plain(&'static str),
    OneOf(Vec<ArgumentDoc>),
    Block(Vec<ArgumentDoc>),
}

impl Default for ArgumentKind {
    fn default() -> ArgumentKind {
        ArgumentKind::Plain("string")
    }
}

/// The characters that end a name, a type or a number.
const ENDS: &[u8] = b":/#({+.@!] |)}";
/// The characters that end a display text, which may contain a colon.
const DISPLAY_ENDS: &[u8] = b"#+.@!] |)}";
/// The characters that end a version.
const VERSION_ENDS: &[u8] = b"!] |)}";

/// A parser for `syntax` strings.
struct Parser {
    rest: &'static str,
}

impl Parser {
    #[inline]
    fn take(&mut self, text: &str) -> bool {
        let after = self.rest.strip_prefix(text);
        self.rest = after.unwrap_or(self.rest);
        after.is_some()
    }

    /// Consumes and returns the text before the first character that is in `ends`, or all remaining text if there is
    /// none.
    #[inline(always)]
    fn until(&mut self, ends: &[u8]) -> &'static str {
        let end = self.rest.bytes().position(|byte| ends.contains(&byte));
        let (taken, rest) = self.rest.split_at(end.unwrap_or(self.rest.len()));
        self.rest = rest;
        taken
    }

    fn all(&mut self, separator: char) -> Vec<ArgumentDoc> {
        let mut arguments = vec![self.argument()];
        while self.rest.starts_with(separator) {
            self.rest = &self.rest[separator.len_utf8()..];
            arguments.push(self.argument());
        }
        arguments
    }

    fn argument(&mut self) -> ArgumentDoc {
        let is_optional = self.take("[");
        let mut argument = ArgumentDoc { is_optional, ..self.head() };
        if self.take("(") {
            argument.kind = ArgumentKind::OneOf(self.all('|'));
            self.take(")");
        } else if self.take("{") {
            argument.kind = ArgumentKind::Block(self.all(' '));
            self.take("}");
        }
        argument.repeats_token = self.take("+");
        argument.is_multiple = self.take("...");
        argument.since = self.take("@").then(|| self.until(VERSION_ENDS));
        argument.deprecated_since = self.take("!").then(|| self.until(VERSION_ENDS));
        self.take("]");
        argument
    }

    /// Parses an argument's token, name, type, display text and key spec, stopping before nested arguments and
    /// suffixes.
    fn head(&mut self) -> ArgumentDoc {
        let mut argument = ArgumentDoc::default();
        let word = self.until(ENDS);
        (argument.token, argument.name) = match word.rsplit_once('=') {
            Some((token, name)) => (Some(token), name),
            None if word.starts_with(|c: char| c.is_ascii_uppercase()) => {
                argument.name_is_token = true;
                argument.kind = ArgumentKind::Plain("pure-token");
                (Some(word), word)
            }
            None => (None, word),
        };
        if self.take(":") {
            let kind = self.until(ENDS);
            argument.kind = ArgumentKind::Plain(if kind == "token" { "pure-token" } else { kind });
            argument.key_spec = (kind == "key").then_some(0);
        }
        argument.display = self.take("/").then(|| self.until(DISPLAY_ENDS));
        if self.take("#") {
            argument.key_spec = self.until(ENDS).parse().ok();
        }
        argument
    }
}

fn write_all(reply: &mut ReplyWriter<'_>, arguments: &[ArgumentDoc]) {
    reply.array(arguments.len());
    arguments.iter().for_each(|argument| write(reply, argument));
}

fn write(reply: &mut ReplyWriter<'_>, argument: &ArgumentDoc) {
    let lowered = argument.name_is_token.then(|| argument.name.to_ascii_lowercase());
    let name = lowered.as_deref().unwrap_or(argument.name);
    let (kind, inner) = match &argument.kind {
        ArgumentKind::Plain(kind) => (*kind, None),
        ArgumentKind::OneOf(inner) => ("oneof", Some(inner)),
        ArgumentKind::Block(inner) => ("block", Some(inner)),
    };
    let display = inner.is_none().then(|| argument.display.unwrap_or(name));
    let flags = [
        ("optional", argument.is_optional),
        ("multiple", argument.is_multiple),
        ("multiple_token", argument.repeats_token),
    ];
    let flags = Vec::from_iter(flags.into_iter().filter_map(|(flag, is_set)| is_set.then_some(flag)));
    let texts = [("name", Some(name)), ("type", Some(kind)), ("display_text", display)];
    let later_texts = [
        ("token", argument.token),
        ("since", argument.since),
        ("deprecated_since", argument.deprecated_since),
    ];
    let texts_len = texts.iter().chain(&later_texts).filter(|(_, text)| text.is_some()).count();
    let others = [argument.key_spec.is_some(), !flags.is_empty(), inner.is_some()];
    reply.map(texts_len + others.into_iter().filter(|is_there| *is_there).count());
    reply_texts(reply, &texts);
    if let Some(key_spec) = argument.key_spec {
        reply.text("key_spec_index");
        reply.integer(key_spec);
    }
    reply_texts(reply, &later_texts);
    if !flags.is_empty() {
        reply.text("flags");
        reply_statuses(reply, &flags);
    }
    if let Some(inner) = inner {
        reply.text("arguments");
        write_all(reply, inner);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_marks_are_parsed() {
        let line = "==equal:token [GET=by/x#1+...@6.2.0] at{a:key [B!1.0]}...";
        let read = arguments_of(line);
        let [equal, by, at] = &read[..] else { panic!("{read:?}") };
        assert_eq!(
            (equal.token, equal.name, &equal.kind),
            (Some("="), "equal", &ArgumentKind::Plain("pure-token"))
        );
        assert_eq!((by.token, by.name, by.display, by.key_spec), (Some("GET"), "by", Some("x"), Some(1)));
        assert!(by.is_optional && by.is_multiple && by.repeats_token && by.since == Some("6.2.0"));
        let ArgumentKind::Block(inner) = &at.kind else { panic!("{at:?}") };
        assert!(at.is_multiple && inner[0].key_spec == Some(0) && inner[1].deprecated_since == Some("1.0"));
    }
}
