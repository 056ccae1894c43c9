//! Parses JSON text with `serde_json`, whose rules and error messages match Redis'.
//!
//! Children of unfinished containers are collected on one stack, so each container is allocated once, at its final
//! size.

use crate::value::{FloatType, MAX_DEPTH, Number, ShapeBuilder, Value};
use serde::de::{self, DeserializeSeed, MapAccess, SeqAccess, Visitor};
use std::fmt;

/// Maximum nesting depth of a document loaded from an RDB file or DUMP payload. It exceeds [`MAX_DEPTH`] because the
/// server that saved the document may have been configured with a higher limit.
pub(crate) const MAX_STORED_DEPTH: usize = 256;

#[derive(Debug, thiserror::Error)]
pub enum ParseError {
    #[error("Couldn't parse as UTF-8 string")]
    NotUtf8(#[from] std::str::Utf8Error),
    #[error("{0}")]
    Syntax(#[from] serde_json::Error),
}

impl ParseError {
    pub(crate) fn is_too_deep(&self) -> bool {
        // `serde_json` classifies errors raised by `ValueBuilder` as data errors. Unless `ValueBuilder` is rounding floats, the
        // only error that it raises is for excessive depth.
        matches!(self, ParseError::Syntax(error) if error.is_data())
    }
}

impl Value {
    pub fn parse(text: &[u8]) -> Result<Value, ParseError> {
        ValueBuilder::new(None, MAX_DEPTH).parse(text)
    }

    /// Parses `text`, rounding the numbers in each array to the precision given by `floats`. Rounding stops at the
    /// array's first non-numeric element.
    pub fn parse_rounded(text: &[u8], floats: Option<FloatType>) -> Result<Value, ParseError> {
        ValueBuilder::new(floats, MAX_DEPTH).parse(text)
    }

    /// Parses a value nested at most `max_depth` levels deep.
    pub(crate) fn parse_within(text: &[u8], max_depth: usize) -> Result<Value, ParseError> {
        ValueBuilder { bypasses_serde_depth_limit: true, ..ValueBuilder::new(None, max_depth) }.parse(text)
    }

    /// Parses a document from an RDB file or DUMP payload.
    pub fn parse_stored(text: &[u8]) -> Result<Value, ParseError> {
        Value::parse_within(text, MAX_STORED_DEPTH)
    }
}

struct ValueBuilder {
    values: Vec<Value>,
    names: ShapeBuilder,
    floats: Option<FloatType>,
    levels_left: usize,
    /// Whether to disable the recursion limit of `serde_json`, so that only `levels_left` limits the depth. The limit
    /// is normally left on because it produces the same error as Redis.
    bypasses_serde_depth_limit: bool,
}

impl ValueBuilder {
    fn new(floats: Option<FloatType>, max_depth: usize) -> ValueBuilder {
        ValueBuilder {
            values: Vec::new(),
            names: ShapeBuilder::default(),
            floats,
            levels_left: max_depth,
            bypasses_serde_depth_limit: false,
        }
    }

    fn parse(mut self, text: &[u8]) -> Result<Value, ParseError> {
        self.values.reserve_exact((1 + text.len() / 8).min(64));
        let mut parser = serde_json::Deserializer::from_str(str::from_utf8(text)?);
        if self.bypasses_serde_depth_limit {
            parser.disable_recursion_limit();
        }
        (&mut self).deserialize(&mut parser)?;
        parser.end()?;
        Ok(self.values.pop().unwrap_or_default())
    }

    #[inline]
    fn push<E>(&mut self, value: impl Into<Value>) -> Result<(), E> {
        self.values.push(value.into());
        Ok(())
    }

    /// Begins a container, and returns the index that its first child will have in `values`.
    #[inline]
    fn open<E: de::Error>(&mut self) -> Result<usize, E> {
        self.levels_left =
            self.levels_left.checked_sub(1).ok_or_else(|| E::custom("recursion limit exceeded"))?;
        Ok(self.values.len())
    }

    #[inline]
    fn close<E>(&mut self, first: usize, container: Value) -> Result<(), E> {
        self.levels_left += 1;
        self.values.truncate(first);
        self.push(container)
    }
}

/// Rounds the most recently parsed array element to the given precision. Returns false if the element is not a number.
fn round<E: de::Error>(last: Option<&mut Value>, floats: FloatType) -> Result<bool, E> {
    let Some((number, last)) = last.and_then(|last| Some((last.as_f64()?, last))) else { return Ok(false) };
    let rounded = floats.round(number);
    if !rounded.is_finite() {
        return Err(E::custom(format!("value out of range for {}", format!("{floats:?}").to_uppercase())));
    }
    *last = Number::Float(rounded).into();
    Ok(true)
}

/// Deserializes the next value and pushes it onto the stack.
impl<'de> DeserializeSeed<'de> for &mut ValueBuilder {
    type Value = ();

    #[inline]
    fn deserialize<D: de::Deserializer<'de>>(self, parser: D) -> Result<(), D::Error> {
        parser.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for &mut ValueBuilder {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any valid JSON value")
    }

    #[inline]
    fn visit_unit<E>(self) -> Result<(), E> {
        self.push(Value::NULL)
    }

    #[inline]
    fn visit_bool<E>(self, value: bool) -> Result<(), E> {
        self.push(value)
    }

    #[inline]
    fn visit_i64<E>(self, value: i64) -> Result<(), E> {
        self.push(Number::Int(value))
    }

    #[inline]
    fn visit_u64<E>(self, value: u64) -> Result<(), E> {
        self.push(Number::from(value))
    }

    #[inline]
    fn visit_f64<E>(self, value: f64) -> Result<(), E> {
        self.push(Number::Float(value))
    }

    #[inline]
    fn visit_str<E>(self, text: &str) -> Result<(), E> {
        self.push(text)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<(), A::Error> {
        let first = self.open()?;
        let mut floats = self.floats;
        while elements.next_element_seed(&mut *self)?.is_some() {
            if let Some(precision) = floats
                && !round(self.values.last_mut(), precision)?
            {
                floats = None;
            }
        }
        let array = Value::array(&mut self.values[first..]);
        self.close(first, array)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<(), A::Error> {
        let first = self.open()?;
        let first_name = self.names.0.len();
        self.names.0.reserve(256);
        while members.next_key_seed(MemberNameSeed(&mut self.names))?.is_some() {
            members.next_value_seed(&mut *self)?;
        }
        let object = Value::object(&self.names.0[first_name..], &mut self.values[first..]);
        self.names.0.truncate(first_name);
        self.close(first, object)
    }
}

/// Deserializes the next member name and appends it to the list.
struct MemberNameSeed<'a>(&'a mut ShapeBuilder);

impl<'de> DeserializeSeed<'de> for MemberNameSeed<'_> {
    type Value = ();

    #[inline]
    fn deserialize<D: de::Deserializer<'de>>(self, parser: D) -> Result<(), D::Error> {
        parser.deserialize_str(self)
    }
}

impl Visitor<'_> for MemberNameSeed<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string")
    }

    #[inline]
    fn visit_str<E>(self, name: &str) -> Result<(), E> {
        self.0.push(name.as_bytes());
        Ok(())
    }
}
