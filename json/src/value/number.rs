//! `Number`: an exact integer or a double.

use std::cmp::Ordering;

/// `==` tells 2 from 2.0, and [`Number::compare`] does not.
#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Number {
    Int(i64),
    /// Larger than `i64::MAX`.
    UInt(u64),
    /// Finite.
    Float(f64),
}

impl Number {
    #[inline]
    pub fn as_f64(self) -> f64 {
        match self {
            Number::Int(value) => value as f64,
            Number::UInt(value) => value as f64,
            Number::Float(value) => value,
        }
    }

    pub fn compare(self, other: Number) -> Option<Ordering> {
        match (self, other) {
            (Number::Int(left), Number::Int(right)) => Some(left.cmp(&right)),
            (Number::UInt(left), Number::UInt(right)) => Some(left.cmp(&right)),
            _ => self.as_f64().partial_cmp(&other.as_f64()),
        }
    }
}

impl From<u64> for Number {
    #[inline]
    fn from(value: u64) -> Number {
        i64::try_from(value).map_or(Number::UInt(value), Number::Int)
    }
}
