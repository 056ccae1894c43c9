//! Compares and prints replies.

use protocol::{Argv, Value};
use std::fmt::Write;
use twox_hash::XxHash3_64;

/// The length at which an argument or a reply is cut in the report.
const SHOWN_CHARS: usize = 160;
const SHOWN_ARGS: usize = 12;

/// Which order of elements is significant. RESP3 sets and maps never have one.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Order {
    Fixed,
    AnyOfItems,
    /// Any order of alternating names and values.
    AnyOfPairs,
    AnyAtEachLevel,
}

pub(crate) struct Reply {
    /// A hash that is equal for equivalent replies. Only the code of an error counts.
    pub digest: u64,
    /// The reply, or its description if it was too large to keep.
    pub value: Value,
}

impl Reply {
    pub(crate) fn new(value: Value, order: Order, kept_bytes: usize) -> Reply {
        let mut bytes = 0;
        let digest = digest(&value, order, &mut bytes);
        let description =
            || Value::Status(format!("(a large reply with the hash {digest:016x})").into_bytes());
        Reply {
            digest,
            value: if bytes <= kept_bytes || matches!(value, Value::Error(_)) {
                value
            } else {
                description()
            },
        }
    }

    pub(crate) fn error_code(&self) -> Option<&[u8]> {
        if let Value::Error(text) = &self.value { Some(code_of(text)) } else { None }
    }
}

fn code_of(error: &[u8]) -> &[u8] {
    error.split(|&byte| byte == b' ').next().unwrap_or_default()
}

/// Hashes a value, and adds the memory that it takes to `bytes`.
fn digest(value: &Value, order: Order, bytes: &mut usize) -> u64 {
    let hash = XxHash3_64::oneshot_with_seed;
    *bytes += size_of::<Value>() + value.bytes().map_or(0, <[u8]>::len);
    let (kind, unit) = match (value, order) {
        (Value::Status(text), _) => return hash(1, text),
        (Value::Error(text), _) => return hash(2, code_of(text)),
        (Value::Integer(number), _) => return hash(3, &number.to_le_bytes()),
        (Value::Bulk(text), _) => return hash(4, text),
        (Value::Null, _) => return hash(5, b""),
        (Value::Double(text), _) => return hash(6, text),
        (Value::BigNumber(text), _) => return hash(7, text),
        (Value::Boolean(is_true), _) => return hash(8, &[u8::from(*is_true)]),
        (Value::Verbatim(text), _) => return hash(9, text),
        (Value::Set(_), _) => (10, 1),
        (Value::Map(_), _) => (11, 2),
        (Value::Push(_), _) => (12, usize::MAX),
        (Value::Array(_), Order::Fixed) => (13, usize::MAX),
        (Value::Array(_), Order::AnyOfPairs) => (13, 2),
        (Value::Array(_), Order::AnyOfItems | Order::AnyAtEachLevel) => (13, 1),
    };
    // The hashes of the elements are chained within a unit, and the hashes of the units are summed.
    let inner = if order == Order::AnyAtEachLevel { order } else { Order::Fixed };
    let mut chain = |unit: &[Value]| {
        unit.iter().fold(0, |seed, item| hash(seed, &digest(item, inner, bytes).to_le_bytes()))
    };
    hash(
        kind,
        &value.items().chunks(unit).fold(0, |sum: u64, unit| sum.wrapping_add(chain(unit))).to_le_bytes(),
    )
}

/// Whether two replies are equal, except for pairs of integers that `is_same_ttl` accepts.
pub(crate) fn are_near(one: &Value, other: &Value, is_same_ttl: &impl Fn(i64, i64) -> bool) -> bool {
    match (one, other) {
        (Value::Integer(one @ 0..), Value::Integer(other @ 0..)) if is_same_ttl(*one, *other) => true,
        (Value::Array(one), Value::Array(other)) => {
            one.len() == other.len()
                && one.iter().zip(other).all(|(one, other)| are_near(one, other, is_same_ttl))
        }
        _ => one == other,
    }
}

fn write_value(out: &mut String, value: &Value) -> std::fmt::Result {
    let text = value.bytes().unwrap_or_default().escape_ascii();
    let kind = match value {
        Value::Status(_) => return write!(out, "{text}"),
        Value::Error(text) => return write!(out, "(error) {}", client::printable(text)),
        Value::Integer(number) => return write!(out, "{number}"),
        Value::Bulk(_) => return write!(out, "\"{text}\""),
        Value::Null => return write!(out, "(nil)"),
        Value::Double(_) => return write!(out, "(double) {text}"),
        Value::BigNumber(_) => return write!(out, "(big number) {text}"),
        Value::Boolean(is_true) => return write!(out, "({is_true})"),
        Value::Verbatim(_) => return write!(out, "(text) \"{text}\""),
        Value::Set(_) => "(set) ",
        Value::Map(_) => "(map) ",
        Value::Array(_) | Value::Push(_) => "",
    };
    write!(out, "{kind}[")?;
    for (at, item) in value.items().iter().enumerate() {
        out.push_str(if at == 0 { "" } else { ", " });
        write_value(out, item)?;
    }
    write!(out, "]")
}

fn excerpt(text: &str, skipped: usize) -> String {
    let mut rest = text.chars().skip(skipped);
    let shown: String = rest.by_ref().take(SHOWN_CHARS).collect();
    format!("{}{shown}{}", if skipped > 0 { "…" } else { "" }, if rest.next().is_some() { "…" } else { "" })
}

/// Formats two replies, and cuts long ones around their first difference.
pub(crate) fn show_difference(values: [&Value; 2]) -> [String; 2] {
    let texts = values.map(|value| {
        let mut text = String::new();
        write_value(&mut text, value).expect("writing to a string does not fail");
        text
    });
    let common = texts[0].chars().zip(texts[1].chars()).take_while(|(one, other)| one == other).count();
    texts.map(|text| excerpt(&text, common.saturating_sub(SHOWN_CHARS / 2)))
}

pub(crate) fn show_command(argv: Argv<'_>) -> String {
    let show = |arg: &[u8]| {
        let text = excerpt(&arg[..arg.len().min(SHOWN_CHARS + 1)].escape_ascii().to_string(), 0);
        if text.is_empty() || text.contains([' ', '\\']) { format!("\"{text}\"") } else { text }
    };
    let more = (argv.len() > SHOWN_ARGS).then(|| "…".to_owned());
    argv.iter().take(SHOWN_ARGS).map(show).chain(more).collect::<Vec<_>>().join(" ")
}
