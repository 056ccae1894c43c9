//! Writes JSON text as Redis does. Strings are copied as bytes, and floats have no plus sign in their exponent.

use crate::value::{ArrayRef, JsonValueView, Number, ObjectRef, Value};

/// The whitespace options of JSON.GET: INDENT, NEWLINE and SPACE.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct PrintOptions<'a> {
    pub indent: &'a [u8],
    pub newline: &'a [u8],
    pub space: &'a [u8],
}

/// Containers larger than this are written one child at a time, so that writing can stop once the output is full.
const MAX_PIECE_BYTES: usize = 256 << 10;

/// An output buffer with a size limit.
pub trait BoundedOutput {
    /// Returns the buffer to append to, or `None` if the output is full. The caller will append at least `bytes` bytes.
    fn room_for(&mut self, bytes: usize) -> Option<&mut Vec<u8>>;
}

/// Borrowed parts of a document that are printed as a single JSON value.
pub enum SelectedValues<'a> {
    One(JsonValueView<'a>),
    Array(Vec<JsonValueView<'a>>),
    Object(Vec<(&'a [u8], SelectedValues<'a>)>),
}

impl PrintOptions<'_> {
    /// Appends `selection` as JSON text, stopping early if the output is full.
    pub fn write(&self, selection: &SelectedValues<'_>, out: &mut impl BoundedOutput) {
        self.write_selection(0, selection, out);
    }

    /// Returns an upper bound on the whitespace that this format adds.
    pub fn added_bytes(&self, selection: &SelectedValues<'_>) -> usize {
        // The deepest level at which matches are printed: inside an object of arrays.
        const LEVEL: usize = 2;
        let own = 2 * self.added_bytes_at(LEVEL, JsonValueView::Null);
        match selection {
            _ if self.is_compact() => 0,
            SelectedValues::One(value) => self.added_bytes_at(LEVEL, *value),
            SelectedValues::Array(all) => {
                all.iter().map(|value| self.added_bytes_at(LEVEL, *value)).fold(own, usize::saturating_add)
            }
            SelectedValues::Object(all) => {
                all.iter().map(|(_, part)| self.added_bytes(part)).fold(own, usize::saturating_add)
            }
        }
    }

    #[inline]
    fn is_compact(&self) -> bool {
        self.indent.is_empty() && self.newline.is_empty() && self.space.is_empty()
    }

    fn added_bytes_at(&self, level: usize, value: JsonValueView<'_>) -> usize {
        let line = self.newline.len() + level * self.indent.len() + self.space.len();
        let add = |sum: usize, child| sum.saturating_add(self.added_bytes_at(level + 1, child));
        match value {
            JsonValueView::Array(array) => array.iter().fold(2 * line, add),
            JsonValueView::Object(object) => object.iter().map(|(_, child)| child).fold(2 * line, add),
            _ => line,
        }
    }

    fn write_selection(
        &self,
        level: usize,
        selection: &SelectedValues<'_>,
        out: &mut impl BoundedOutput,
    ) -> Option<()> {
        match selection {
            SelectedValues::One(value) => self.write_at(level, *value, out),
            SelectedValues::Array(all) => {
                self.write_lines(level, *b"[]", all.iter().map(|value| (None, *value)), Self::write_at, out)
            }
            SelectedValues::Object(all) => {
                let members = all.iter().map(|(name, part)| (Some(*name), part));
                self.write_lines(level, *b"{}", members, Self::write_selection, out)
            }
        }
    }

    fn write_at(&self, level: usize, value: JsonValueView<'_>, out: &mut impl BoundedOutput) -> Option<()> {
        let is_split = || !self.is_compact() || value.memory_bytes() > MAX_PIECE_BYTES;
        match value {
            JsonValueView::Array(array) if is_split() => self.write_lines(
                level,
                *b"[]",
                array.iter().map(|element| (None, element)),
                Self::write_at,
                out,
            ),
            JsonValueView::Object(object) if is_split() => {
                let members = object.iter().map(|(name, value)| (Some(name), value));
                self.write_lines(level, *b"{}", members, Self::write_at, out)
            }
            JsonValueView::String(text) => out.room_for(text.len()).map(|out| write_string(text, out)),
            _ => out.room_for(1).map(|out| value.write(out)),
        }
    }

    fn write_lines<'v, T, O: BoundedOutput>(
        &self,
        level: usize,
        [open, close]: [u8; 2],
        children: impl Iterator<Item = (Option<&'v [u8]>, T)>,
        write_child: impl Fn(&Self, usize, T, &mut O) -> Option<()>,
        out: &mut O,
    ) -> Option<()> {
        let mut separator = open;
        for (name, child) in children {
            let line = out.room_for((level + 1) * self.indent.len())?;
            line.push(std::mem::replace(&mut separator, b','));
            self.begin_line(level + 1, line);
            if let Some(name) = name {
                write_string(name, line);
                line.push(b':');
                line.extend_from_slice(self.space);
            }
            write_child(self, level + 1, child, out)?;
        }
        let line = out.room_for(1)?;
        if separator == open {
            line.push(open);
        } else {
            self.begin_line(level, line);
        }
        line.push(close);
        Some(())
    }

    #[inline]
    fn begin_line(&self, level: usize, out: &mut Vec<u8>) {
        if !self.is_compact() {
            out.extend_from_slice(self.newline);
            (0..level).for_each(|_| out.extend_from_slice(self.indent));
        }
    }
}

impl Value {
    /// Appends this value to `out` as JSON text without whitespace.
    pub fn write(&self, out: &mut Vec<u8>) {
        self.view().write(out);
    }
}

impl JsonValueView<'_> {
    /// Appends this value to `out` as JSON text without whitespace.
    #[inline(always)]
    pub fn write(self, out: &mut Vec<u8>) {
        match self {
            JsonValueView::Null => out.extend_from_slice(b"null"),
            JsonValueView::Bool(true) => out.extend_from_slice(b"true"),
            JsonValueView::Bool(false) => out.extend_from_slice(b"false"),
            JsonValueView::Number(number) => write_number(number, out),
            JsonValueView::String(text) => write_string(text, out),
            JsonValueView::Array(array) => write_array(array, out),
            JsonValueView::Object(object) => write_object(object, out),
        }
    }
}

fn write_array(array: ArrayRef<'_>, out: &mut Vec<u8>) {
    out.push(b'[');
    array.for_each(|element| {
        element.write(out);
        out.push(b',');
    });
    close(b']', out);
}

fn write_object(object: ObjectRef<'_>, out: &mut Vec<u8>) {
    out.push(b'{');
    object.for_each(
        #[inline(always)]
        |name, value| {
            write_string(name, out);
            out.push(b':');
            value.write(out);
            out.push(b',');
        },
    );
    close(b'}', out);
}

/// Writes a closing bracket, replacing the trailing comma if there is one.
#[inline]
fn close(bracket: u8, out: &mut Vec<u8>) {
    match out.last_mut() {
        Some(last @ b',') => *last = bracket,
        _ => out.push(bracket),
    }
}

/// Appends bytes. Short inputs are copied as two overlapping fixed-size pieces, which avoids a call to `memcpy`.
#[inline(always)]
fn append(bytes: &[u8], out: &mut Vec<u8>) {
    #[inline(always)]
    fn in_two<const LEN: usize>(bytes: &[u8], out: &mut Vec<u8>) {
        let last = bytes.len() - LEN;
        out.extend_from_slice(&bytes[..LEN]);
        out.truncate(out.len() - LEN + last);
        out.extend_from_slice(&bytes[last..][..LEN]);
    }
    match bytes.len() {
        2..4 => in_two::<2>(bytes, out),
        4..8 => in_two::<4>(bytes, out),
        8..16 => in_two::<8>(bytes, out),
        _ => out.extend_from_slice(bytes),
    }
}

fn write_number(number: Number, out: &mut Vec<u8>) {
    match number {
        Number::Int(value) => out.extend_from_slice(itoa::Buffer::new().format(value).as_bytes()),
        Number::UInt(value) => out.extend_from_slice(itoa::Buffer::new().format(value).as_bytes()),
        Number::Float(value) => write_float(value, out),
    }
}

fn write_float(value: f64, out: &mut Vec<u8>) {
    let start = out.len();
    out.extend_from_slice(zmij::Buffer::new().format_finite(value).as_bytes());
    // Remove the plus sign from the exponent to match Redis. Only magnitudes of 1e16 or more are formatted with one.
    if value.abs() >= 1e16
        && let Some(plus) = out[start..].iter().position(|&byte| byte == b'+')
    {
        out.remove(start + plus);
    }
}

#[inline]
fn is_escaped(byte: u8) -> bool {
    (byte < b' ') | (byte == b'"') | (byte == b'\\')
}

/// Returns whether any of the eight bytes in `word` [needs escaping](is_escaped).
#[inline]
fn has_escape(word: u64) -> bool {
    const ONES: u64 = u64::MAX / 255;
    let below = |word: u64, limit: u64| word.wrapping_sub(ONES * limit) & !word;
    let found = below(word, 0x20) | below(word ^ (ONES * 0x22), 1) | below(word ^ (ONES * 0x5c), 1);
    found & (ONES * 0x80) != 0
}

#[inline(always)]
fn is_plain(text: &[u8]) -> bool {
    if let Some(last) = text.last_chunk::<8>() {
        let (words, _) = text.as_chunks::<8>();
        return !words.iter().chain([last]).any(|word| has_escape(u64::from_le_bytes(*word)));
    }
    if let (Some(first), Some(last)) = (text.first_chunk(), text.last_chunk()) {
        return !has_escape(
            u64::from(u32::from_le_bytes(*first)) << 32 | u64::from(u32::from_le_bytes(*last)),
        );
    }
    !text.iter().copied().any(is_escaped)
}

#[inline(always)]
fn write_string(text: &[u8], out: &mut Vec<u8>) {
    out.push(b'"');
    if is_plain(text) {
        append(text, out);
    } else {
        write_escaped(text, out);
    }
    out.push(b'"');
}

#[cold]
fn write_escaped(mut text: &[u8], out: &mut Vec<u8>) {
    while let Some(at) = text.iter().copied().position(is_escaped) {
        out.extend_from_slice(&text[..at]);
        match text[at] {
            byte @ (b'"' | b'\\') => out.extend_from_slice(&[b'\\', byte]),
            0x08 => out.extend_from_slice(b"\\b"),
            0x0c => out.extend_from_slice(b"\\f"),
            b'\n' => out.extend_from_slice(b"\\n"),
            b'\r' => out.extend_from_slice(b"\\r"),
            b'\t' => out.extend_from_slice(b"\\t"),
            byte => {
                out.extend_from_slice(b"\\u00");
                out.extend([byte >> 4, byte & 15].map(|digit| b"0123456789abcdef"[usize::from(digit)]));
            }
        }
        text = &text[at + 1..];
    }
    out.extend_from_slice(text);
}
