//! The standard deviation of values that may be far from zero, huge or tiny.

/// Sums of the distances from the first value, in units of the greatest distance. They neither cancel nor overflow.
#[derive(Clone, Copy, PartialEq, Default, Debug)]
pub struct Spread {
    origin: Option<f64>,
    /// Half of the greatest distance, which is finite for any two finite values.
    unit: f64,
    sum: f64,
    squares: f64,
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

    /// Takes out a value that was added. The unit stays.
    pub(crate) fn remove(&mut self, value: f64) {
        let distance = value / 2.0 - self.origin.unwrap_or(value) / 2.0;
        if distance != 0.0 {
            let scaled = distance / self.unit;
            self.sum -= scaled;
            self.squares -= scaled * scaled;
        }
    }

    /// Returns how many times larger the sums have been than what they yield for `count` values.
    pub(crate) fn cancellation(self, count: f64) -> f64 {
        let rest = self.squares - self.sum * self.sum / count;
        if self.unit == 0.0 { 1.0 } else { self.squares.max(1.0) / rest.abs() }
    }

    /// Returns the standard deviation of `count` values. `divisor` is their count, or one less for a sample.
    pub(crate) fn deviation(self, count: f64, divisor: f64) -> f64 {
        ((self.squares - self.sum * self.sum / count) / divisor).sqrt() * self.unit * 2.0
    }
}
