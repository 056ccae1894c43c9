//! The standard deviation of values that may be far from zero, huge or tiny.

/// Sums of the distances from the first value, in units of the greatest distance. They neither cancel nor overflow.
#[derive(Clone, Copy, PartialEq, Default, Debug)]
pub struct Spread {
    pub origin: Option<f64>,
    /// Half of the greatest distance, which is finite for any two finite values.
    pub unit: f64,
    pub sum: f64,
    pub squares: f64,
}

impl Spread {
    /// Requires: the value is not NaN.
    #[inline]
    pub(crate) fn add(&mut self, value: f64) {
        let distance = value / 2.0 - *self.origin.get_or_insert(value) / 2.0;
        if distance.abs() > self.unit {
            let factor = self.unit / distance.abs();
            (self.unit, self.sum, self.squares) =
                (distance.abs(), self.sum * factor, self.squares * factor * factor);
        }
        if distance != 0.0 {
            let scaled = distance / self.unit;
            self.sum += scaled;
            self.squares += scaled * scaled;
        }
    }

    /// Returns the standard deviation of `count` values. `divisor` is their count, or one less for a sample.
    pub(crate) fn deviation(self, count: f64, divisor: f64) -> f64 {
        ((self.squares - self.sum * self.sum / count) / divisor).sqrt() * self.unit * 2.0
    }
}
