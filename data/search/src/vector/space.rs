//! Vector element types and distance metrics. Vectors are unaligned little-endian bytes, as stored in a hash.

use half::{bf16, f16};
use keyspace::thin::SharedBytes;
use multiversion::multiversion;
use std::ops::Range;

/// The range of squared norms for which single-precision inner products are accurate.
const ORDINARY_SQUARES: Range<f64> = 1e-30..1e30;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ElementType {
    Float32,
    Float64,
    Float16,
    BFloat16,
    Int8,
    UInt8,
}

impl ElementType {
    pub(crate) const ALL: [ElementType; 6] = [
        ElementType::Float32,
        ElementType::Float64,
        ElementType::Float16,
        ElementType::BFloat16,
        ElementType::Int8,
        ElementType::UInt8,
    ];

    pub(crate) fn name(self) -> &'static str {
        match self {
            ElementType::Float32 => "FLOAT32",
            ElementType::Float64 => "FLOAT64",
            ElementType::Float16 => "FLOAT16",
            ElementType::BFloat16 => "BFLOAT16",
            ElementType::Int8 => "INT8",
            ElementType::UInt8 => "UINT8",
        }
    }

    fn size(self) -> usize {
        match self {
            ElementType::Float32 => 4,
            ElementType::Float64 => 8,
            ElementType::Float16 | ElementType::BFloat16 => 2,
            ElementType::Int8 | ElementType::UInt8 => 1,
        }
    }

    /// Converts `number` to the nearest value of this element type, and appends its bytes to `out`.
    pub(crate) fn append(self, number: f64, out: &mut Vec<u8>) {
        match self {
            ElementType::Float32 => out.extend((number as f32).to_le_bytes()),
            ElementType::Float64 => out.extend(number.to_le_bytes()),
            ElementType::Float16 => out.extend(f16::from_f64(number).to_le_bytes()),
            ElementType::BFloat16 => out.extend(bf16::from_f64(number).to_le_bytes()),
            ElementType::Int8 => out.extend((number.round() as i8).to_le_bytes()),
            ElementType::UInt8 => out.push(number.round() as u8),
        }
    }

    fn are_finite(self, bytes: &[u8]) -> bool {
        match self {
            ElementType::Float32 => bytes.as_chunks().0.iter().all(|&x| f32::from_le_bytes(x).is_finite()),
            ElementType::Float64 => bytes.as_chunks().0.iter().all(|&x| f64::from_le_bytes(x).is_finite()),
            ElementType::Float16 => bytes.as_chunks().0.iter().all(|&x| f16::from_le_bytes(x).is_finite()),
            ElementType::BFloat16 => bytes.as_chunks().0.iter().all(|&x| bf16::from_le_bytes(x).is_finite()),
            ElementType::Int8 | ElementType::UInt8 => true,
        }
    }

    /// Returns the inner product in double precision, for vectors whose norm is too large or too small for single
    /// precision.
    #[cold]
    fn wide_product(self, a: &[u8], b: &[u8]) -> f64 {
        fn sum<const SIZE: usize>(a: &[u8], b: &[u8], read: fn([u8; SIZE]) -> f32) -> f64 {
            let pairs = a.as_chunks().0.iter().zip(b.as_chunks().0);
            pairs.map(|(&a, &b)| f64::from(read(a)) * f64::from(read(b))).sum()
        }
        match self {
            ElementType::Float32 => sum(a, b, f32::from_le_bytes),
            ElementType::BFloat16 => sum(a, b, read_bf16),
            _ => self.sum::<false>(a, b, None),
        }
    }

    #[inline]
    fn sum<const L2: bool>(self, a: &[u8], b: &[u8], later: Option<&SharedBytes>) -> f64 {
        match self {
            ElementType::Float32 => sum_f32::<L2>(a, b, later).into(),
            ElementType::Float64 => sum_f64::<L2>(a, b, later),
            ElementType::Float16 => sum_f16::<L2>(a, b, later).into(),
            ElementType::BFloat16 => sum_bf16::<L2>(a, b, later).into(),
            ElementType::Int8 => sum_i8::<L2>(a, b, later).into(),
            ElementType::UInt8 => sum_u8::<L2>(a, b, later).into(),
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum DistanceMetric {
    /// The square of the Euclidean distance.
    L2,
    /// One minus the inner product.
    InnerProduct,
    /// One minus the cosine similarity. The zero vector is at distance 1 from every vector.
    Cosine,
}

impl DistanceMetric {
    pub(crate) const ALL: [DistanceMetric; 3] =
        [DistanceMetric::L2, DistanceMetric::InnerProduct, DistanceMetric::Cosine];

    pub(crate) fn name(self) -> &'static str {
        match self {
            DistanceMetric::L2 => "L2",
            DistanceMetric::InnerProduct => "IP",
            DistanceMetric::Cosine => "COSINE",
        }
    }
}

/// A vector that has been validated for a [`VectorSpace`].
#[derive(Clone, Debug)]
pub(crate) struct Vector {
    pub bytes: SharedBytes,
    /// The squared norm, cached for cosine distances. The vector cannot be normalized in place instead, because its
    /// bytes may be shared with a hash value in the keyspace.
    square: f64,
}

impl Default for Vector {
    fn default() -> Vector {
        Vector { bytes: SharedBytes::copy_of(&[]), square: 0.0 }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct VectorSpace {
    pub element: ElementType,
    pub dimensions: usize,
    pub metric: DistanceMetric,
}

impl VectorSpace {
    pub(crate) fn vector_bytes(&self) -> usize {
        self.dimensions * self.element.size()
    }

    /// Validates `bytes` as a vector in this space. Returns `None` if the length is wrong or a component is not finite.
    pub(crate) fn vector(&self, bytes: SharedBytes) -> Option<Vector> {
        if bytes.len() != self.vector_bytes() || !self.element.are_finite(&bytes) {
            return None;
        }
        let mut square = self.element.sum::<false>(&bytes, &bytes, None);
        if !ORDINARY_SQUARES.contains(&square) {
            square = self.element.wide_product(&bytes, &bytes);
        }
        Some(Vector { square, bytes })
    }

    /// Returns the distance between `a` and `b`, which is never NaN. The result is rounded to single precision unless
    /// the element type is FLOAT64.
    ///
    /// Also prefetches `later`, a vector that will be needed soon. The prefetches are spread over the computation,
    /// because fetching a whole vector at once would exceed the CPU's limit on outstanding loads.
    #[inline]
    pub(crate) fn distance(&self, a: &Vector, b: &Vector, later: Option<&SharedBytes>) -> f64 {
        let distance = match self.metric {
            DistanceMetric::L2 => self.element.sum::<true>(&a.bytes, &b.bytes, later),
            DistanceMetric::InnerProduct => 1.0 - self.element.sum::<false>(&a.bytes, &b.bytes, later),
            DistanceMetric::Cosine if a.square == 0.0 || b.square == 0.0 => 1.0,
            DistanceMetric::Cosine => {
                let product = if ORDINARY_SQUARES.contains(&a.square) && ORDINARY_SQUARES.contains(&b.square)
                {
                    self.element.sum::<false>(&a.bytes, &b.bytes, later)
                } else {
                    self.element.wide_product(&a.bytes, &b.bytes)
                };
                (1.0 - product / (a.square * b.square).sqrt()).clamp(0.0, 2.0)
            }
        };
        match self.element {
            _ if distance.is_nan() => f64::INFINITY,
            ElementType::Float64 => distance,
            _ => f64::from(distance as f32),
        }
    }
}

/// Defines a function that sums the squared differences of the components if `L2` is true, and their products
/// otherwise. It uses several accumulators, which the compiler maps to SIMD registers. The order of additions is fixed,
/// so the result is the same on every CPU.
macro_rules! sum {
    ($name:ident, $float:ty, $size:literal, $lanes:literal, $read:expr) => {
        #[multiversion(targets("x86_64+avx2"))]
        fn $name<const L2: bool>(a: &[u8], b: &[u8], later: Option<&SharedBytes>) -> $float {
            #[inline(always)]
            fn term<const L2: bool>(a: [u8; $size], b: [u8; $size]) -> $float {
                let (a, b) = ($read(a), $read(b));
                if L2 { (a - b) * (a - b) } else { a * b }
            }
            let (a_blocks, a_rest) = a.as_chunks::<$size>().0.as_chunks::<$lanes>();
            let (b_blocks, b_rest) = b.as_chunks::<$size>().0.as_chunks::<$lanes>();
            let mut sums = [0.0; $lanes];
            for (block, (a, b)) in a_blocks.iter().zip(b_blocks).enumerate() {
                if let Some(later) = later {
                    later.prefetch(block * $size * $lanes, $size * $lanes);
                }
                for lane in 0..$lanes {
                    sums[lane] += term::<L2>(a[lane], b[lane]);
                }
            }
            let rest: $float = a_rest.iter().zip(b_rest).map(|(&a, &b)| term::<L2>(a, b)).sum();
            if a_blocks.is_empty() { rest } else { total(&sums) + rest }
        }
    };
}

sum!(sum_f32, f32, 4, 32, f32::from_le_bytes);
sum!(sum_f64, f64, 8, 16, f64::from_le_bytes);
sum!(sum_f16, f32, 2, 32, read_f16);
sum!(sum_bf16, f32, 2, 32, read_bf16);
sum!(sum_i8, f32, 1, 32, read_i8);
sum!(sum_u8, f32, 1, 32, read_u8);

/// Adds up the accumulators of a `sum!` function. Never inlined, because the compiler would then use narrower SIMD
/// registers for the caller's main loop.
#[inline(never)]
fn total<T: Copy + std::ops::Add<Output = T>, const LANES: usize>(sums: &[T; LANES]) -> T {
    let mut four = [sums[0], sums[1], sums[2], sums[3]];
    for next in sums[4..].as_chunks::<4>().0 {
        four = std::array::from_fn(|lane| four[lane] + next[lane]);
    }
    (four[0] + four[2]) + (four[1] + four[3])
}

/// Converts a finite `f16`. The `half` crate's conversion has branches, which prevent vectorization.
#[inline(always)]
fn read_f16(bytes: [u8; 2]) -> f32 {
    const SMALLEST: f32 = 1.0 / (1 << 24) as f32;
    let bits = u32::from(u16::from_le_bytes(bytes));
    let magnitude = bits & 0x7fff;
    let normal = (magnitude << 13) + ((127 - 15) << 23);
    let subnormal = (magnitude as i32 as f32 * SMALLEST).to_bits();
    f32::from_bits(if magnitude < 0x400 { subnormal } else { normal } | (bits & 0x8000) << 16)
}

#[inline(always)]
fn read_bf16(bytes: [u8; 2]) -> f32 {
    f32::from_bits(u32::from(u16::from_le_bytes(bytes)) << 16)
}

#[inline(always)]
fn read_i8(bytes: [u8; 1]) -> f32 {
    i8::from_le_bytes(bytes).into()
}

#[inline(always)]
fn read_u8([byte]: [u8; 1]) -> f32 {
    byte.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_finite_halves_are_converted_exactly() {
        for number in (0..=u16::MAX).map(f16::from_bits).filter(|number| number.is_finite()) {
            assert_eq!(read_f16(number.to_le_bytes()).to_bits(), number.to_f32().to_bits());
        }
    }
}
