//! Writes JSON values to a reply in each of the supported formats.

use crate::common::score;
use json::{BoundedOutput, JsonValueView, Number, PrintOptions, SelectedValues};
use protocol::{ReplyError, ReplyWriter};

/// The argument of FORMAT.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum ReplyFormat {
    /// JSON text.
    Text,
    /// EXPAND1: JSON text for strings, arrays and objects, and native RESP3 types for all other values.
    NativeScalars,
    /// EXPAND: native RESP3 types for all values.
    Native,
}

impl ReplyFormat {
    /// Parses a FORMAT argument. `text` is the command's keyword for [`ReplyFormat::Text`].
    pub(super) fn named(word: &[u8], text: &str) -> Result<ReplyFormat, ReplyError> {
        let forms = [
            (text, ReplyFormat::Text),
            ("EXPAND1", ReplyFormat::NativeScalars),
            ("EXPAND", ReplyFormat::Native),
        ];
        let found = forms.into_iter().find(|(name, _)| word.eq_ignore_ascii_case(name.as_bytes()));
        found.map(|(_, form)| form).ok_or(ReplyError::fixed("ERR wrong reply format"))
    }
}

pub(super) const NEEDS_RESP3: ReplyError = ReplyError::fixed("ERR FORMAT argument is not supported on RESP2");

struct ReplyOutput<'r, 'b>(&'r mut ReplyWriter<'b>);

impl BoundedOutput for ReplyOutput<'_, '_> {
    #[inline]
    fn room_for(&mut self, bytes: usize) -> Option<&mut Vec<u8>> {
        self.0.room_for(bytes)
    }
}

/// Replies with JSON text as a bulk string.
pub(super) fn text(reply: &mut ReplyWriter<'_>, selection: &SelectedValues<'_>, format: &PrintOptions<'_>) {
    let start = reply.out.len();
    format.write(selection, &mut ReplyOutput(reply));
    let len = reply.out.len() - start;
    reply.insert_at(start, |reply| reply.bulk_head(len));
    reply.raw(b"\r\n");
}

pub(super) fn in_form(
    reply: &mut ReplyWriter<'_>,
    value: JsonValueView<'_>,
    form: ReplyFormat,
    format: &PrintOptions<'_>,
) {
    match (value, form) {
        _ if reply.overflow.is_some() => {}
        (_, ReplyFormat::Text)
        | (
            JsonValueView::String(_) | JsonValueView::Array(_) | JsonValueView::Object(_),
            ReplyFormat::NativeScalars,
        ) => {
            text(reply, &SelectedValues::One(value), format);
        }
        (JsonValueView::Null, _) => reply.null(),
        (JsonValueView::Bool(value), _) => reply.boolean(value),
        (JsonValueView::Number(value), _) => number(reply, value),
        (JsonValueView::String(text), _) => reply.bulk(text),
        (JsonValueView::Array(array), _) => {
            reply.array(array.len());
            array.iter().for_each(|element| in_form(reply, element, form, format));
        }
        (JsonValueView::Object(object), _) => {
            reply.map(object.len());
            for (name, value) in object.iter() {
                reply.bulk(name);
                in_form(reply, value, form, format);
            }
        }
    }
}

pub(super) fn number(reply: &mut ReplyWriter<'_>, number: Number) {
    match number {
        Number::Int(value) => reply.integer(value),
        _ => score(reply, number.as_f64()),
    }
}

/// Writes a value in the format of JSON.RESP, where an array or object becomes a RESP array whose first element is `[`
/// or `{`.
pub(super) fn bracketed(reply: &mut ReplyWriter<'_>, value: JsonValueView<'_>) {
    match value {
        _ if reply.overflow.is_some() => {}
        JsonValueView::Null => reply.null(),
        JsonValueView::Bool(value) => reply.simple(if value { "true" } else { "false" }),
        JsonValueView::Number(value) => number(reply, value),
        JsonValueView::String(text) => reply.bulk(text),
        JsonValueView::Array(array) => {
            reply.array(1 + array.len());
            reply.simple("[");
            array.iter().for_each(|element| bracketed(reply, element));
        }
        JsonValueView::Object(object) => {
            reply.array(1 + 2 * object.len());
            reply.simple("{");
            for (name, value) in object.iter() {
                reply.bulk(name);
                bracketed(reply, value);
            }
        }
    }
}
