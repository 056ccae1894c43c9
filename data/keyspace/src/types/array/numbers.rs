//! Array elements as numbers, with the precision and the text that AROP has in Redis.

use crate::types::listpack::Element;
use crate::types::number::{LongDouble, double_text, parse_double};

/// Returns the text of an element that Redis stores as a double, such as `1.0` or `0.25`.
pub fn text_of_double(value: f64) -> Vec<u8> {
    let mut text = double_text(value);
    if text.iter().all(|byte| byte.is_ascii_digit() || *byte == b'-') {
        text.extend_from_slice(b".0");
    }
    text
}

/// An 80-bit float. Integers, which it represents exactly, have a faster form.
#[derive(Clone, Copy, Debug)]
pub enum ElementNumber {
    Int(i64),
    Float(LongDouble),
    /// The sum of opposite infinities. No element has this value.
    NotANumber,
}

impl ElementNumber {
    /// Returns `None` if the element is not a number.
    #[inline]
    pub fn of(element: Element<'_>) -> Option<ElementNumber> {
        match element {
            Element::Int(value) => Some(ElementNumber::Int(value)),
            Element::Bytes(text) => parse(text).map(ElementNumber::Float),
        }
    }

    #[inline]
    fn float(self) -> Option<LongDouble> {
        match self {
            ElementNumber::Int(value) => Some(LongDouble::from_i64(value)),
            ElementNumber::Float(value) => Some(value),
            ElementNumber::NotANumber => None,
        }
    }

    fn plus(self, other: ElementNumber) -> ElementNumber {
        let sum = self.float().zip(other.float()).and_then(|(left, right)| left.checked_add(right));
        sum.map_or(ElementNumber::NotANumber, ElementNumber::Float)
    }

    fn is_below(self, other: ElementNumber) -> bool {
        let difference =
            self.float().zip(other.float()).and_then(|(left, right)| left.checked_add(right.negated()));
        difference.is_some_and(|difference| difference.is_below_zero())
    }

    /// Rounds toward zero. Returns `None` if the result is out of range.
    #[inline]
    pub fn truncated(self) -> Option<i64> {
        match self {
            ElementNumber::Int(value) => Some(value),
            other => other.float()?.truncated(),
        }
    }

    pub fn text(self) -> String {
        self.float().map_or_else(|| "nan".to_owned(), |value| value.general_text())
    }
}

/// A way to combine numbers.
#[derive(Clone, Copy)]
pub enum Reduction {
    Sum,
    Min,
    Max,
}

impl Reduction {
    /// Combines the elements that are numbers, in their order.
    pub fn of<'a>(self, elements: impl Iterator<Item = Element<'a>>) -> Option<ElementNumber> {
        match self {
            Reduction::Sum => self.run(elements, i64::checked_add),
            Reduction::Min => self.run(elements, |min, it| Some(min.min(it))),
            Reduction::Max => self.run(elements, |max, it| Some(max.max(it))),
        }
    }

    /// The result is updated in place. Copying it for each integer would take three times as long.
    fn run<'a>(
        self,
        elements: impl Iterator<Item = Element<'a>>,
        of_integers: impl Fn(i64, i64) -> Option<i64>,
    ) -> Option<ElementNumber> {
        let mut result = None;
        elements.for_each(|element| {
            if let (Some(ElementNumber::Int(all)), Element::Int(next)) = (&mut result, element)
                && let Some(combined) = of_integers(*all, next)
            {
                *all = combined;
            } else {
                self.include(&mut result, element);
            }
        });
        result
    }

    #[inline(never)]
    fn include(self, result: &mut Option<ElementNumber>, element: Element<'_>) {
        let Some(next) = ElementNumber::of(element) else { return };
        match (self, result) {
            (Reduction::Sum, Some(sum)) => *sum = sum.plus(next),
            (Reduction::Min, Some(min)) if !next.is_below(*min) => {}
            (Reduction::Max, Some(max)) if !max.is_below(next) => {}
            (_, result) => *result = Some(next),
        }
    }
}

/// Redis keeps an element as a double if the two lowest bits are 0 and the text can be restored. Such an element enters a sum
/// with that precision, which shows in the last digit.
fn parse(text: &[u8]) -> Option<LongDouble> {
    match parse_double(text) {
        Some(value) if value.to_bits() & 3 == 0 && !text.contains(&b'e') && text_of_double(value) == text => {
            Some(LongDouble::from_f64(value))
        }
        _ => LongDouble::parse(text),
    }
}
