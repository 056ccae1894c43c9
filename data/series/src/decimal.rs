//! Most values are *decimals*: an integer divided by a power of ten, the *scale*.

const POWERS: [f64; 10] = [1e0, 1e1, 1e2, 1e3, 1e4, 1e5, 1e6, 1e7, 1e8, 1e9];

/// Returns the scales, smallest first.
pub(crate) fn scales() -> impl Iterator<Item = u8> {
    0..POWERS.len() as u8
}

/// Returns the integer of the nearest decimal.
#[inline]
pub(crate) fn integer_of(value: f64, scale: u8) -> i64 {
    (value * POWERS[usize::from(scale)] + 0.5f64.copysign(value)) as i64
}

#[inline]
pub(crate) fn value_of(integer: i64, scale: u8) -> f64 {
    integer as f64 / POWERS[usize::from(scale)]
}

/// Returns the smallest scale whose decimals reproduce every bit of all values.
pub(crate) fn common_scale(values: impl Iterator<Item = f64> + Clone) -> Option<u8> {
    let is_exact = |value: f64, scale| value_of(integer_of(value, scale), scale).to_bits() == value.to_bits();
    scales().find(|&scale| values.clone().all(|value| is_exact(value, scale)))
}
