//! A reply as a client receives it.

/// A reply in RESP2 or RESP3.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Value {
    Status(Vec<u8>),
    /// The error text, without the leading `-`.
    Error(Vec<u8>),
    Integer(i64),
    Bulk(Vec<u8>),
    Null,
    Array(Vec<Value>),
    Set(Vec<Value>),
    /// Alternating keys and values.
    Map(Vec<Value>),
    Push(Vec<Value>),
    /// The number as unparsed text.
    Double(Vec<u8>),
    BigNumber(Vec<u8>),
    Boolean(bool),
    /// The text, without the format prefix such as `txt:`.
    Verbatim(Vec<u8>),
}

impl Value {
    /// Returns the contents of a string or double, or `None` for other replies, including errors.
    pub fn bytes(&self) -> Option<&[u8]> {
        match self {
            Value::Status(bytes)
            | Value::Bulk(bytes)
            | Value::Double(bytes)
            | Value::BigNumber(bytes)
            | Value::Verbatim(bytes) => Some(bytes),
            _ => None,
        }
    }

    /// Returns [`Value::bytes`] as lossy UTF-8, or an empty string if that method returns `None`.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(self.bytes().unwrap_or_default()).into_owned()
    }

    pub fn integer(&self) -> Option<i64> {
        if let Value::Integer(number) = self { Some(*number) } else { None }
    }

    /// Returns the text of an error reply.
    pub fn error(&self) -> Option<String> {
        if let Value::Error(text) = self { Some(String::from_utf8_lossy(text).into_owned()) } else { None }
    }

    /// Returns the elements of an array, set, map or push message, or an empty slice for other replies.
    pub fn items(&self) -> &[Value] {
        match self {
            Value::Array(items) | Value::Set(items) | Value::Map(items) | Value::Push(items) => items,
            _ => &[],
        }
    }

    /// Like [`Value::items`], but consumes the value and returns owned elements.
    pub fn into_items(self) -> Vec<Value> {
        match self {
            Value::Array(items) | Value::Set(items) | Value::Map(items) | Value::Push(items) => items,
            _ => Vec::new(),
        }
    }
}
