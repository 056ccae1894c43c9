//! Values, and the handles by which they refer to objects in the heap.

use std::fmt;

/// A NaN-boxed Lua value.
///
/// A number is stored as its IEEE 754 bits. Every other value is a NaN that arithmetic on numbers never produces, with
/// a tag in the upper half and a handle in the lower half. NaNs propagate through arithmetic, so a result that is not
/// NaN proves that both operands were numbers.
#[derive(Clone, Copy)]
pub struct Value(u64);

/// A [`Value`] decoded into an enum, for use with `match`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum ValueView {
    Nil,
    Bool(bool),
    Number(f64),
    Str(Str),
    Table(Table),
    Function(Function),
    Thread(Thread),
    /// A light userdata holding a null pointer, used for `cjson.null`.
    Null,
}

pub(crate) const TYPE_NAMES: [&str; 8] =
    ["nil", "boolean", "number", "string", "table", "function", "thread", "userdata"];

const FIRST_TAG: u32 = 0xFFFF_0000;
const TRUE_TAG: u32 = FIRST_TAG;
const NULL_TAG: u32 = FIRST_TAG + 1;
const STR_TAG: u32 = FIRST_TAG + 2;
const TABLE_TAG: u32 = FIRST_TAG + 3;
const FUNCTION_TAG: u32 = FIRST_TAG + 4;
const THREAD_TAG: u32 = FIRST_TAG + 5;
/// Set in the tag of a table key whose object may have been freed.
const DEAD_BIT: u64 = 0x100 << 32;

macro_rules! handle {
    ($(#[$doc:meta])* $name:ident, $tag:ident, $accessor:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
        pub struct $name(pub(crate) u32);

        impl From<$name> for Value {
            #[inline]
            fn from(handle: $name) -> Value {
                Value::tagged($tag, handle.0)
            }
        }

        impl Value {
            #[inline]
            pub fn $accessor(self) -> Option<$name> {
                if self.tag() == $tag { Some($name(self.0 as u32)) } else { None }
            }
        }
    };
}

handle!(
    /// A string. Equal strings have equal handles.
    Str,
    STR_TAG,
    as_str
);
handle!(
    /// A table.
    Table,
    TABLE_TAG,
    as_table
);
handle!(
    /// A function in Lua or in Rust.
    Function,
    FUNCTION_TAG,
    as_function
);
handle!(
    /// A coroutine.
    Thread,
    THREAD_TAG,
    as_thread
);

impl Value {
    pub const NIL: Value = Value(u64::MAX);
    pub const FALSE: Value = Value(u64::MAX - 1);
    pub const TRUE: Value = Value::tagged(TRUE_TAG, 0);
    /// A light userdata holding a null pointer, used for `cjson.null`.
    pub const NULL: Value = Value::tagged(NULL_TAG, 0);

    #[inline]
    const fn tagged(tag: u32, handle: u32) -> Value {
        Value((tag as u64) << 32 | handle as u64)
    }

    #[inline]
    fn tag(self) -> u32 {
        (self.0 >> 32) as u32
    }

    #[inline]
    pub fn view(self) -> ValueView {
        let handle = self.0 as u32;
        match self.tag() {
            ..FIRST_TAG => ValueView::Number(self.float()),
            TRUE_TAG => ValueView::Bool(true),
            NULL_TAG => ValueView::Null,
            STR_TAG => ValueView::Str(Str(handle)),
            TABLE_TAG => ValueView::Table(Table(handle)),
            FUNCTION_TAG => ValueView::Function(Function(handle)),
            THREAD_TAG => ValueView::Thread(Thread(handle)),
            _ if self.is(Value::FALSE) => ValueView::Bool(false),
            _ => ValueView::Nil,
        }
    }

    #[inline]
    pub fn is_nil(self) -> bool {
        self.is(Value::NIL)
    }

    /// Whether the value is neither nil nor false.
    #[inline]
    pub fn is_truthy(self) -> bool {
        self.0 < Value::FALSE.0
    }

    #[inline]
    pub fn as_number(self) -> Option<f64> {
        if self.tag() < FIRST_TAG { Some(self.float()) } else { None }
    }

    /// Returns the type's name, like Lua's `type`.
    pub fn type_name(self) -> &'static str {
        TYPE_NAMES[self.type_index()]
    }

    /// Returns the index of the value's type in [`TYPE_NAMES`].
    #[inline]
    pub(crate) fn type_index(self) -> usize {
        match self.view() {
            ValueView::Nil => 0,
            ValueView::Bool(_) => 1,
            ValueView::Number(_) => 2,
            ValueView::Str(_) => 3,
            ValueView::Table(_) => 4,
            ValueView::Function(_) => 5,
            ValueView::Thread(_) => 6,
            ValueView::Null => 7,
        }
    }

    /// Returns a fake address that identifies an object, or 0 for other values.
    pub fn address(self) -> u64 {
        if !self.is_object() {
            return 0;
        }
        (0x5500 + u64::from(self.tag() - FIRST_TAG)) << 32 | u64::from(self.0 as u32) << 4
    }

    /// Returns the number, or NaN if the value is of another type.
    #[inline]
    pub(crate) fn float(self) -> f64 {
        f64::from_bits(self.0)
    }

    /// Wraps a number without checking for NaN. Requires: `number` is not NaN.
    #[inline]
    pub(crate) fn ordinary(number: f64) -> Value {
        Value(number.to_bits())
    }

    #[inline]
    pub(crate) fn bits(self) -> u64 {
        self.0
    }

    /// Whether two values have identical bits. This differs from `==` only for NaN and signed zeros.
    #[inline]
    pub(crate) fn is(self, other: Value) -> bool {
        self.0 == other.0
    }

    /// Whether the value is neither nil nor NaN.
    #[inline]
    pub(crate) fn is_valid_key(self) -> bool {
        !self.is_nil() && !self.as_number().is_some_and(f64::is_nan)
    }

    /// Returns the value as an `ipairs` index, if it is a non-negative integer below `i32::MAX`.
    #[inline]
    pub(crate) fn as_index(self) -> Option<usize> {
        Some(self.to_u32()? as usize).filter(|&index| index < i32::MAX as usize)
    }

    /// Returns the value as a `u32`, if that conversion is exact.
    #[inline]
    pub(crate) fn to_u32(self) -> Option<u32> {
        /// Adding this constant to a small integer places that integer in the low bits of the sum's mantissa.
        const SHIFTER: f64 = (3u64 << 51) as f64;
        let integer = (self.float() + SHIFTER).to_bits() as u32;
        (f64::from(integer).to_bits() == self.0).then_some(integer)
    }

    /// Whether the value refers to the heap.
    #[inline]
    pub(crate) fn is_object(self) -> bool {
        (STR_TAG..=THREAD_TAG).contains(&self.tag())
    }

    /// Returns the tombstone that the garbage collector stores in place of a removed table key, whose object may be
    /// freed. The tombstone equals no live value, but still lets `next` continue a traversal from that key.
    #[inline]
    pub(crate) fn to_dead_key(self) -> Value {
        if self.is_object() { Value(self.0 | DEAD_BIT) } else { self }
    }
}

impl Default for Value {
    fn default() -> Value {
        Value::NIL
    }
}

/// Compares like `rawequal`.
impl PartialEq for Value {
    #[inline]
    fn eq(&self, other: &Value) -> bool {
        if self.tag() < FIRST_TAG { self.float() == other.float() } else { self.is(*other) }
    }
}

impl fmt::Debug for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.view().fmt(f)
    }
}

impl From<f64> for Value {
    /// Wraps a number. A NaN is canonicalized, keeping only its sign, because its payload could be mistaken for a tag.
    #[inline]
    fn from(number: f64) -> Value {
        const QUIET_NAN: u64 = 0x7FF8 << 48;
        const SIGN: u64 = 1 << 63;
        let bits = number.to_bits();
        Value(if number.is_nan() { bits & SIGN | QUIET_NAN } else { bits })
    }
}

impl From<usize> for Value {
    #[inline]
    fn from(number: usize) -> Value {
        // Convert through `i64`, because a signed conversion to `f64` takes only one instruction. The `table` library
        // also relies on this to recover negative indexes that it has cast to `usize`.
        Value::ordinary(number as i64 as f64)
    }
}

impl From<bool> for Value {
    #[inline]
    fn from(is_true: bool) -> Value {
        if is_true { Value::TRUE } else { Value::FALSE }
    }
}

/// Why Lua code or an operation did not finish.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Error {
    /// A Lua error, with its error value.
    Raised(Value),
    /// An allocation failed, or would exceed the memory limit.
    Memory,
    /// The host aborted the script. Lua code cannot catch this error.
    Interrupted,
    /// A coroutine is yielding. This propagates only from `coroutine.yield` to `coroutine.resume`.
    Yield,
}

pub type Result<T> = std::result::Result<T, Error>;

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Error::Raised(_) => "error in Lua code",
            Error::Memory => "not enough memory",
            Error::Interrupted => "interrupted",
            Error::Yield => "attempt to yield across metamethod/C-call boundary",
        })
    }
}

impl std::error::Error for Error {}
