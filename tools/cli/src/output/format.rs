//! The output formats of replies.

use super::console::Console;
use super::escape::{self, EscapeStyle};
use crate::error::Result;
use protocol::Value;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum OutputFormat {
    /// The human-readable format, with type labels, quoted strings and numbered elements.
    Standard,
    Raw,
    Csv,
    Json,
    QuotedJson,
}

#[derive(Clone, Debug)]
pub(crate) struct ReplyFormatOptions {
    pub format: OutputFormat,
    /// The separator between the elements of a raw reply.
    pub element_delimiter: Vec<u8>,
    /// The terminator after a raw reply.
    pub reply_delimiter: Vec<u8>,
}

/// A function that quotes a string and appends it to a buffer.
type QuoteFn = fn(&mut Vec<u8>, &[u8]);

impl ReplyFormatOptions {
    pub(crate) fn print(&self, console: &mut Console, value: &Value) -> Result {
        let mut out = Vec::new();
        let mut notation = EscapeStyle::Json;
        match self.format {
            OutputFormat::Raw => {
                self.print_bare(console, value)?;
                return console.print(&self.reply_delimiter);
            }
            OutputFormat::Standard => {
                notation = EscapeStyle::Hex;
                standard(&mut out, value, 0);
            }
            OutputFormat::Csv => csv(&mut out, value),
            OutputFormat::Json => json(&mut out, value, escape::json),
            OutputFormat::QuotedJson => json(&mut out, value, escape::quoted_json),
        }
        out.push(b'\n');
        console.print_with(&out, notation)
    }

    /// Prints a reply in the raw format, without the delimiter after it.
    pub(crate) fn print_bare(&self, console: &mut Console, value: &Value) -> Result {
        match value {
            Value::Null => Ok(()),
            Value::Error(text) => console.println(text),
            Value::Integer(number) => console.print(itoa::Buffer::new().format(*number)),
            Value::Boolean(is_true) => console.print(if *is_true { "(true)" } else { "(false)" }),
            Value::Status(text)
            | Value::Bulk(text)
            | Value::Verbatim(text)
            | Value::Double(text)
            | Value::BigNumber(text) => console.print(text),
            Value::Array(items) | Value::Set(items) | Value::Push(items) | Value::Map(items) => {
                for (index, item) in items.iter().enumerate() {
                    if is_map_value(value, index) {
                        console.print(" ")?;
                    } else if index > 0 {
                        console.print(&self.element_delimiter)?;
                    }
                    self.print_bare(console, item)?;
                }
                Ok(())
            }
        }
    }

    /// Prints a push message that is unrelated to Pub/Sub, such as a client-side caching invalidation.
    pub(crate) fn print_push(&self, console: &mut Console, push: &Value) -> Result {
        match push.items() {
            [Value::Bulk(kind), Value::Array(keys)]
                if self.format == OutputFormat::Standard && kind == b"invalidate" =>
            {
                let quote = |key: &Value| [b"'", key.bytes().unwrap_or_default(), b"'"].concat();
                console.print("-> invalidate: ")?;
                console.println(keys.iter().map(quote).collect::<Vec<_>>().join(&b", "[..]))
            }
            _ => self.print(console, push),
        }
    }
}

fn is_map_value(aggregate: &Value, index: usize) -> bool {
    matches!(aggregate, Value::Map(_)) && index % 2 == 1
}

fn integer(out: &mut Vec<u8>, number: i64) {
    out.extend(itoa::Buffer::new().format(number).as_bytes());
}

/// Appends a value without a trailing newline. The output must already be at column `indent`.
fn standard(out: &mut Vec<u8>, value: &Value, indent: usize) {
    match value {
        Value::Null => out.extend(b"(nil)"),
        Value::Boolean(true) => out.extend(b"(true)"),
        Value::Boolean(false) => out.extend(b"(false)"),
        Value::Status(text) | Value::Verbatim(text) => out.extend(text),
        Value::Bulk(text) => escape::quoted(out, text),
        Value::Error(text) => out.extend(b"(error) ".iter().chain(text)),
        Value::Double(text) => out.extend(b"(double) ".iter().chain(text)),
        Value::BigNumber(text) => out.extend(b"(big number) ".iter().chain(text)),
        Value::Integer(number) => {
            out.extend(b"(integer) ");
            integer(out, *number);
        }
        Value::Array(items) => numbered(out, items.chunks(1), "array", b')', indent),
        Value::Push(items) => numbered(out, items.chunks(1), "push", b')', indent),
        Value::Set(items) => numbered(out, items.chunks(1), "set", b'~', indent),
        Value::Map(items) => numbered(out, items.chunks(2), "hash", b'#', indent),
    }
}

/// Appends the entries of an aggregate. An entry is an element, or a key and its value.
fn numbered(out: &mut Vec<u8>, entries: std::slice::Chunks<'_, Value>, kind: &str, mark: u8, indent: usize) {
    let Some(digits) = entries.len().checked_ilog10().map(|log| log as usize + 1) else {
        return out.extend(format!("(empty {kind})").as_bytes());
    };
    let inner_indent = indent + digits + 2;
    let pad = |out: &mut Vec<u8>, len: usize| out.resize(out.len() + len, b' ');
    let mut buffer = itoa::Buffer::new();
    for (index, entry) in entries.enumerate() {
        if index > 0 {
            out.push(b'\n');
            pad(out, indent);
        }
        let number = buffer.format(index + 1);
        pad(out, digits - number.len());
        out.extend(number.as_bytes());
        out.extend([mark, b' ']);
        standard(out, &entry[0], inner_indent);
        if let Some(value) = entry.get(1) {
            out.extend(b" => ");
            if has_several_lines(value) {
                out.push(b'\n');
                pad(out, inner_indent);
            }
            standard(out, value, inner_indent);
        }
    }
}

fn has_several_lines(value: &Value) -> bool {
    match (value, value.items()) {
        (_, []) => false,
        (Value::Map(_), [_, only]) | (_, [only]) => has_several_lines(only),
        _ => true,
    }
}

fn csv(out: &mut Vec<u8>, value: &Value) {
    match value {
        Value::Null => out.extend(b"NULL"),
        Value::Boolean(is_true) => out.extend(is_true.to_string().as_bytes()),
        Value::Integer(number) => integer(out, *number),
        Value::Double(text) | Value::BigNumber(text) => out.extend(text),
        Value::Status(text) | Value::Bulk(text) | Value::Verbatim(text) => escape::quoted(out, text),
        Value::Error(text) => {
            out.extend(b"ERROR,");
            escape::quoted(out, text);
        }
        Value::Array(items) | Value::Set(items) | Value::Push(items) | Value::Map(items) => {
            for (index, item) in items.iter().enumerate() {
                out.extend((index > 0).then_some(b','));
                csv(out, item);
            }
        }
    }
}

fn json(out: &mut Vec<u8>, value: &Value, quote: QuoteFn) {
    match value {
        Value::Null => out.extend(b"null"),
        Value::Boolean(_) | Value::Integer(_) | Value::Double(_) | Value::BigNumber(_) => csv(out, value),
        Value::Status(text) | Value::Bulk(text) | Value::Verbatim(text) => quote(out, text),
        Value::Error(text) => {
            out.extend(b"error:");
            quote(out, text);
        }
        Value::Array(items) | Value::Set(items) | Value::Push(items) => {
            out.push(b'[');
            for (index, item) in items.iter().enumerate() {
                out.extend((index > 0).then_some(b','));
                json(out, item, quote);
            }
            out.push(b']');
        }
        Value::Map(items) => {
            out.push(b'{');
            for (index, pair) in items.as_chunks::<2>().0.iter().enumerate() {
                out.extend((index > 0).then_some(b','));
                json_key(out, &pair[0], quote);
                out.push(b':');
                json(out, &pair[1], quote);
            }
            out.push(b'}');
        }
    }
}

/// Appends a map key as a string, as JSON requires. In RESP3, a key can have any type.
fn json_key(out: &mut Vec<u8>, key: &Value, quote: QuoteFn) {
    if matches!(key, Value::Status(_) | Value::Bulk(_) | Value::Verbatim(_) | Value::Error(_)) {
        return json(out, key, quote);
    }
    // As in redis-cli, inner quotes are not escaped, because the escapes would double at each nesting level.
    out.push(b'"');
    json(out, key, quote);
    out.push(b'"');
}
