//! The values of properties and expressions.

use keyspace::types::number::parse_double;
use std::borrow::Cow;
use std::cmp::Ordering;

/// Every integer below this is exactly representable as a double.
const EXACT_END: f64 = (1_u64 << f64::MANTISSA_DIGITS) as f64;

#[derive(Clone, Default, Debug)]
pub enum Value {
    /// The document has no such field. Missing values are omitted from replies.
    #[default]
    Missing,
    Null,
    Number(f64),
    /// A 64-bit integer too large for `Number`, stored as the nearest double plus the rounding error.
    Integer(f64, i16),
    Text(Vec<u8>),
    List(Vec<Value>),
    Map(Vec<(Vec<u8>, Value)>),
}

impl Value {
    /// Converts an integer without losing precision. Requires: its magnitude fits in 64 bits.
    fn from_integer(integer: i128) -> Value {
        let nearest = integer as f64;
        match i16::try_from(integer - nearest as i128).expect("a double lacks at most 11 bits") {
            0 if nearest.abs() < i64::MAX as f64 => Value::Number(nearest),
            rest => Value::Integer(nearest, rest),
        }
    }

    /// Parses a number, preserving the exact value of 64-bit integers.
    pub fn parse_number(text: &[u8]) -> Option<Value> {
        let number = parse_double(text)?;
        let is_large = (EXACT_END..=u64::MAX as f64).contains(&number.abs());
        let integer = is_large.then(|| str::from_utf8(text).ok()?.parse().ok()).flatten();
        Some(integer.map_or(Value::Number(number), Value::from_integer))
    }

    /// Rebuilds a value from the results of [`Value::number`] and [`Value::rest`].
    #[inline]
    pub fn from_parts(nearest: f64, rest: Option<i16>) -> Value {
        rest.map_or(Value::Number(nearest), |rest| Value::Integer(nearest, rest))
    }

    /// Returns the rounding error of a large integer: its exact value minus [`Value::number`]. Strings are parsed
    /// first.
    #[inline]
    pub fn rest(&self) -> Option<i16> {
        match self {
            Value::Integer(_, rest) => Some(*rest),
            Value::Text(text) if text.len() > f64::DIGITS as usize => Value::parse_number(text)?.rest(),
            _ => None,
        }
    }

    pub fn is_number(&self) -> bool {
        matches!(self, Value::Number(_) | Value::Integer(..))
    }

    pub fn exists(&self) -> bool {
        !matches!(self, Value::Missing | Value::Null)
    }

    pub fn is_true(&self) -> bool {
        match self {
            Value::Missing | Value::Null => false,
            Value::Number(number) | Value::Integer(number, _) => *number != 0.0,
            Value::Text(text) => !text.is_empty(),
            Value::List(items) => !items.is_empty(),
            Value::Map(pairs) => !pairs.is_empty(),
        }
    }

    /// Returns the value as a number. Strings are parsed, and the empty string is 0.
    #[inline]
    pub fn number(&self) -> Option<f64> {
        match self {
            Value::Number(number) | Value::Integer(number, _) => Some(*number),
            Value::Text(text) if text.is_empty() => Some(0.0),
            Value::Text(text) => parse_double(text),
            _ => None,
        }
    }

    pub fn text(&self) -> Option<&[u8]> {
        if let Value::Text(text) = self { Some(text) } else { None }
    }

    /// Returns the items of a list, or a one-element slice for any other value.
    pub fn items(&self) -> &[Value] {
        if let Value::List(items) = self { items } else { std::slice::from_ref(self) }
    }

    /// Formats the value. Integers are exact, and other numbers have 12 significant digits.
    pub fn shown(&self) -> Cow<'_, [u8]> {
        match *self {
            Value::Text(ref text) => text.into(),
            Value::Integer(nearest, rest) => {
                (nearest as i128).saturating_add(rest.into()).to_string().into_bytes().into()
            }
            Value::Number(number) if number.is_nan() => b"nan".into(),
            Value::Number(number) if number.fract() == 0.0 && number.abs() < i64::MAX as f64 => {
                (number as i64).to_string().into_bytes().into()
            }
            Value::Number(number) => significant(number, 12).into_bytes().into(),
            _ => b"(null)".into(),
        }
    }

    pub fn memory_bytes(&self) -> usize {
        let heap_bytes = match self {
            Value::Text(text) => text.len(),
            Value::List(items) => items.iter().map(Value::memory_bytes).sum(),
            Value::Map(pairs) => pairs.iter().map(|(name, value)| name.len() + value.memory_bytes()).sum(),
            _ => 0,
        };
        size_of::<Value>() + heap_bytes
    }

    /// Returns the sort rank of the value's type. This is also its type tag in messages between nodes.
    pub fn kind(&self) -> u8 {
        match self {
            Value::Missing => 0,
            Value::Null => 1,
            Value::Number(_) | Value::Integer(..) => 2,
            Value::Text(_) => 3,
            Value::List(_) => 4,
            Value::Map(_) => 5,
        }
    }
}

impl From<bool> for Value {
    fn from(flag: bool) -> Value {
        Value::Number(flag.into())
    }
}

/// Arrays and objects are serialized as JSON text.
impl From<json::JsonValueView<'_>> for Value {
    fn from(value: json::JsonValueView<'_>) -> Value {
        match value {
            json::JsonValueView::Null => Value::Null,
            json::JsonValueView::Bool(flag) => flag.into(),
            json::JsonValueView::Number(json::Number::Int(integer)) => Value::from_integer(integer.into()),
            json::JsonValueView::Number(json::Number::UInt(integer)) => Value::from_integer(integer.into()),
            json::JsonValueView::Number(json::Number::Float(number)) => Value::Number(number),
            json::JsonValueView::String(text) => Value::Text(text.to_vec()),
            json::JsonValueView::Array(_) | json::JsonValueView::Object(_) => {
                let mut text = Vec::new();
                value.write(&mut text);
                Value::Text(text)
            }
        }
    }
}

/// Orders by type first, without converting between strings and numbers. NaN is the greatest number.
impl Ord for Value {
    fn cmp(&self, other: &Value) -> Ordering {
        match (self, other) {
            (Value::Number(a) | Value::Integer(a, _), Value::Number(b) | Value::Integer(b, _)) => {
                let by_rest = || self.rest().unwrap_or(0).cmp(&other.rest().unwrap_or(0));
                a.partial_cmp(b).unwrap_or(a.is_nan().cmp(&b.is_nan())).then_with(by_rest)
            }
            (Value::Text(a), Value::Text(b)) => a.cmp(b),
            (Value::List(a), Value::List(b)) => a.cmp(b),
            (Value::Map(a), Value::Map(b)) => a.cmp(b),
            _ => self.kind().cmp(&other.kind()),
        }
    }
}

impl PartialOrd for Value {
    fn partial_cmp(&self, other: &Value) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Value {
    fn eq(&self, other: &Value) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Value {}

/// Formats a number like `%.{digits}g` in C.
pub fn significant(number: f64, digits: usize) -> String {
    let trimmed = |text: &str| {
        if text.contains('.') { text.trim_end_matches('0').trim_end_matches('.') } else { text }.to_owned()
    };
    let scientific = format!("{number:.*e}", digits - 1);
    let Some((mantissa, exponent)) = scientific.split_once('e') else { return scientific };
    let exponent: i32 = exponent.parse().expect("an exponent is an integer");
    if (-4..digits as i32).contains(&exponent) {
        trimmed(&format!("{number:.*}", (digits as i32 - 1 - exponent) as usize))
    } else {
        format!("{}e{exponent:+03}", trimmed(mantissa))
    }
}

#[cfg(test)]
mod tests {
    use super::significant;

    #[test]
    fn numbers_are_formatted_as_in_c() {
        let texts = [0.0, 100.0, 2.000_000_238_418_579, 1.192_092_895_507_812_5e-7, -1e12, f64::INFINITY]
            .map(|number| significant(number, 12));
        assert_eq!(texts, ["0", "100", "2.00000023842", "1.19209289551e-07", "-1e+12", "inf"]);
    }
}
