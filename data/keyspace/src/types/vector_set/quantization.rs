//! The forms in which a vector set stores its vectors, bit for bit as in Redis, and their distances.
//!
//! ```text
//!  record   │ components of the normalized vector │ Q8 range (f32) │ original length (f32) │
//! ```

use multiversion::multiversion;

const TRAILER_BYTES: usize = 2 * size_of::<f32>();
const Q8_MAX: f32 = 127.0;
pub const DIMENSIONS_MAX: usize = 1 << 16;

/// The discriminants are those in RDB files.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub enum Quantization {
    Float = 0,
    /// A signed byte per component, scaled so that the largest is ±127.
    #[default]
    Q8 = 1,
    /// A bit per component, set if it is positive.
    Binary = 2,
}

impl Quantization {
    pub const ALL: [Quantization; 3] = [Quantization::Float, Quantization::Q8, Quantization::Binary];

    pub fn name(self) -> &'static str {
        match self {
            Quantization::Float => "f32",
            Quantization::Q8 => "int8",
            Quantization::Binary => "bin",
        }
    }
}

/// The parts of a record.
#[derive(Clone, Copy)]
pub struct StoredVector<'a> {
    pub components: &'a [u8],
    /// The magnitude of the largest normalized component. 0 unless the quantization is Q8.
    pub range: f32,
    /// The length of the vector before it was normalized.
    pub length: f32,
}

impl<'a> StoredVector<'a> {
    #[inline]
    pub(super) fn of(record: &'a [u8]) -> StoredVector<'a> {
        let (components, trailer) = record.split_at(record.len() - TRAILER_BYTES);
        let number = |at: usize| f32::from_le_bytes(trailer.as_chunks().0[at]);
        StoredVector { components, range: number(0), length: number(1) }
    }

    pub(super) fn to_record(self) -> Vec<u8> {
        [self.components, &self.range.to_le_bytes(), &self.length.to_le_bytes()].concat()
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct VectorFormat {
    pub dimensions: usize,
    pub quantization: Quantization,
}

/// A vector in the format of a set, ready to be stored or searched for.
pub struct EncodedVector(pub(super) Vec<u8>);

impl VectorFormat {
    pub fn component_bytes(self) -> usize {
        match self.quantization {
            Quantization::Float => self.dimensions * size_of::<f32>(),
            Quantization::Q8 => self.dimensions,
            Quantization::Binary => self.dimensions.div_ceil(64) * size_of::<u64>(),
        }
    }

    pub(super) fn record_bytes(self) -> usize {
        self.component_bytes() + TRAILER_BYTES
    }

    /// Returns `None` if a component or the vector's length is not finite. Requires: it has the format's dimensions.
    pub fn encode(self, vector: &[f32]) -> Option<EncodedVector> {
        Some(self.encode_any(vector))
            .filter(|EncodedVector(record)| StoredVector::of(record).length.is_finite())
    }

    /// Like [`VectorFormat::encode`], but stores a vector that is not finite as Redis does.
    pub fn encode_any(self, vector: &[f32]) -> EncodedVector {
        // Redis adds the squares in groups of four, and the order shows in the stored bits.
        let (fours, rest) = vector.as_chunks::<4>();
        let of_fours = fours.iter().fold(0.0, |sum, [a, b, c, d]| sum + (a * a + b * b + c * c + d * d));
        let length = match rest.iter().fold(of_fours, |sum, x| sum + x * x) {
            square if f32::is_normal(square) => square.sqrt(),
            _ => vector.iter().map(|&x| f64::from(x).powi(2)).sum::<f64>().sqrt() as f32,
        };
        let length = if length == 0.0 { 1.0 } else { length };
        let normalized = vector.iter().map(|x| x / length);
        let mut range = 0.0;
        let components: Vec<u8> = match self.quantization {
            Quantization::Float => Vec::from_iter(normalized.map(f32::to_le_bytes)).into_flattened(),
            Quantization::Q8 => {
                range = normalized.clone().fold(0.0, |max: f32, x| max.max(x.abs()));
                let scale = Q8_MAX / range;
                normalized.map(|x| (x * scale).round() as i8 as u8).collect()
            }
            Quantization::Binary => {
                let bit = |x: f32| u64::from(x > 0.0 && length.is_finite());
                let word = |some: &[f32]| some.iter().rfold(0, |bits, &x| bits << 1 | bit(x));
                vector.chunks(64).map(word).flat_map(u64::to_le_bytes).collect()
            }
        };
        EncodedVector(StoredVector { components: &components, range, length }.to_record())
    }

    /// Returns an approximation of the original vector. A binary one has only the signs, as ±1.
    pub fn decode(self, StoredVector { components, range, length }: StoredVector<'_>) -> Vec<f32> {
        match self.quantization {
            Quantization::Float => {
                components.as_chunks().0.iter().map(|&x| f32::from_le_bytes(x) * length).collect()
            }
            Quantization::Q8 => {
                components.iter().map(|&x| f32::from(x as i8) * range / Q8_MAX * length).collect()
            }
            Quantization::Binary => (0..self.dimensions)
                .map(|at| if components[at / 8] >> (at % 8) & 1 == 1 { 1.0 } else { -1.0 })
                .collect(),
        }
    }

    /// Returns one minus the cosine of two records, from 0 to 2.
    #[inline]
    pub(super) fn distance(self, a: &[u8], b: &[u8]) -> f32 {
        let (a, b) = (StoredVector::of(a), StoredVector::of(b));
        let distance = match self.quantization {
            Quantization::Float => 1.0 - product_f32(a.components, b.components),
            Quantization::Q8 => {
                1.0 - product_i8(a.components, b.components) as f32
                    * ((a.range / Q8_MAX) * (b.range / Q8_MAX))
            }
            Quantization::Binary => {
                2.0 * differing_bits(a.components, b.components) as f32 / self.dimensions as f32
            }
        };
        // Redis can save vectors with NaN. They are far from everything.
        if distance < 2.0 { distance.max(0.0) } else { 2.0 }
    }
}

/// The order of the additions is fixed, so the result is the same on every CPU.
#[multiversion(targets("x86_64+avx512f", "x86_64+avx2"))]
fn product_f32(a: &[u8], b: &[u8]) -> f32 {
    const LANES: usize = 32;
    let product = |a: [u8; 4], b: [u8; 4]| f32::from_le_bytes(a) * f32::from_le_bytes(b);
    let ((a_blocks, a_rest), (b_blocks, b_rest)) =
        (a.as_chunks::<4>().0.as_chunks::<LANES>(), b.as_chunks::<4>().0.as_chunks::<LANES>());
    let mut sums = [0.0; LANES];
    for (a, b) in a_blocks.iter().zip(b_blocks) {
        for lane in 0..LANES {
            sums[lane] += product(a[lane], b[lane]);
        }
    }
    total(&sums) + a_rest.iter().zip(b_rest).map(|(&a, &b)| product(a, b)).sum::<f32>()
}

/// Never inlined, because the compiler would then use narrower registers for the caller's loop.
#[inline(never)]
fn total(sums: &[f32; 32]) -> f32 {
    let four = sums
        .as_chunks::<4>()
        .0
        .iter()
        .fold([0.0; 4], |sum, next| std::array::from_fn(|at| sum[at] + next[at]));
    (four[0] + four[2]) + (four[1] + four[3])
}

/// The sum cannot overflow with up to [`DIMENSIONS_MAX`] components.
#[multiversion(targets("x86_64+avx512f+avx512bw", "x86_64+avx2"))]
fn product_i8(a: &[u8], b: &[u8]) -> i32 {
    a.iter()
        .zip(b)
        .fold(0, |sum: i32, (&a, &b)| sum.wrapping_add(i32::from(a as i8).wrapping_mul(i32::from(b as i8))))
}

#[multiversion(targets("x86_64+avx2+popcnt", "x86_64+popcnt"))]
fn differing_bits(a: &[u8], b: &[u8]) -> u32 {
    let words = a.as_chunks().0.iter().zip(b.as_chunks().0);
    words.map(|(&a, &b)| (u64::from_le_bytes(a) ^ u64::from_le_bytes(b)).count_ones()).sum()
}
