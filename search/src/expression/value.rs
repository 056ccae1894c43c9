//! The values of properties and expressions.

use keyspace::types::number::parse_double;
use std::borrow::Cow;
use std::cmp::Ordering;

#[derive(Clone, Default, Debug)]
pub enum Value {
    /// The document has no such field. A reply leaves it out.
    #[default]
    Missing,
    Null,
    Number(f64),
    Text(Vec<u8>),
    List(Vec<Value>),
    Map(Vec<(Vec<u8>, Value)>),
}

impl Value {
    pub fn exists(&self) -> bool {
        !matches!(self, Value::Missing | Value::Null)
    }

    pub fn is_true(&self) -> bool {
        match self {
            Value::Missing | Value::Null => false,
            Value::Number(number) => *number != 0.0,
            Value::Text(text) => !text.is_empty(),
            Value::List(items) => !items.is_empty(),
            Value::Map(pairs) => !pairs.is_empty(),
        }
    }

    /// Also converts a text. The empty one is 0.
    #[inline]
    pub fn number(&self) -> Option<f64> {
        match self {
            Value::Number(number) => Some(*number),
            Value::Text(text) if text.is_empty() => Some(0.0),
            Value::Text(text) => parse_double(text),
            _ => None,
        }
    }

    pub fn text(&self) -> Option<&[u8]> {
        if let Value::Text(text) = self { Some(text) } else { None }
    }

    /// Returns the items of a list, or else the value itself.
    pub fn items(&self) -> &[Value] {
        if let Value::List(items) = self { items } else { std::slice::from_ref(self) }
    }

    /// Returns the value as text. Integers have all their digits, and other numbers twelve.
    pub fn shown(&self) -> Cow<'_, [u8]> {
        match *self {
            Value::Text(ref text) => text.into(),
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

    /// Returns the place of the variant. Nodes send it to each other.
    pub fn kind(&self) -> u8 {
        match self {
            Value::Missing => 0,
            Value::Null => 1,
            Value::Number(_) => 2,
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

/// Orders by kind first, and converts nothing. NaN is the greatest number.
impl Ord for Value {
    fn cmp(&self, other: &Value) -> Ordering {
        match (self, other) {
            (Value::Number(a), Value::Number(b)) => a.partial_cmp(b).unwrap_or(a.is_nan().cmp(&b.is_nan())),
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
