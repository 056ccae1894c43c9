//! `Number`: an exact integer or a double.

use std::cmp::Ordering;

/// A JSON number. `==` distinguishes 2 from 2.0, but [`Number::compare`] does not.
#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Number {
    Int(i64),
    /// An integer greater than `i64::MAX`.
    UInt(u64),
    /// A double that is neither infinite nor NaN.
    Float(f64),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ArithmeticOperator {
    Add,
    Multiply,
    Power,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ArithmeticError {
    #[error("ERR numeric overflow")]
    Overflow,
    #[error("ERR result is not a number")]
    NotFinite,
}

impl Number {
    /// Applies an arithmetic operator. The result is an integer if both operands are signed 64-bit integers.
    pub fn apply(self, operator: ArithmeticOperator, operand: Number) -> Result<Number, ArithmeticError> {
        if let (Number::Int(left), Number::Int(right)) = (self, operand) {
            let result = match operator {
                ArithmeticOperator::Add => left.checked_add(right),
                ArithmeticOperator::Multiply => left.checked_mul(right),
                ArithmeticOperator::Power => {
                    u32::try_from(right).ok().and_then(|exponent| left.checked_pow(exponent))
                }
            };
            return result.map(Number::Int).ok_or(ArithmeticError::Overflow);
        }
        let (left, right) = (self.as_f64(), operand.as_f64());
        let result = match operator {
            ArithmeticOperator::Add => left + right,
            ArithmeticOperator::Multiply => left * right,
            ArithmeticOperator::Power => left.powf(right),
        };
        if result.is_finite() { Ok(Number::Float(result)) } else { Err(ArithmeticError::NotFinite) }
    }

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
