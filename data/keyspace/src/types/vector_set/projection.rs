//! `Projection`: the matrix with which REDUCE maps vectors to fewer dimensions.

use std::sync::Arc;

/// How the entries of a new matrix are rounded. The results can differ in the last bit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ScaleRounding {
    /// As in Redis.
    Once,
    /// After the root and after the division, as in logs of Balas 0.6.0.
    Twice,
}

impl ScaleRounding {
    pub fn scale(self, input_dimensions: usize) -> f32 {
        match self {
            ScaleRounding::Once => (1.0 / (input_dimensions as f64).sqrt()) as f32,
            ScaleRounding::Twice => 1.0 / (input_dimensions as f32).sqrt(),
        }
    }
}

/// A loaded matrix is kept as it is, because other versions of Redis may generate another.
#[derive(Clone, Debug)]
pub struct Projection {
    input_dimensions: usize,
    /// Little-endian floats, one row per output dimension.
    matrix: Arc<[u8]>,
}

impl Projection {
    pub fn bytes_of(input_dimensions: usize, dimensions: usize) -> u64 {
        input_dimensions as u64 * dimensions as u64 * size_of::<f32>() as u64
    }

    /// Returns the first rows of a Hadamard matrix, as Redis 8.8 does.
    pub fn new(input_dimensions: usize, dimensions: usize, rounding: ScaleRounding) -> Projection {
        let scale = rounding.scale(input_dimensions);
        let byte = |at: usize| {
            let (row, column) = (at / 4 / input_dimensions, at / 4 % input_dimensions);
            (if (row & column).count_ones() % 2 == 0 { scale } else { -scale }).to_le_bytes()[at % 4]
        };
        let matrix = (0..Projection::bytes_of(input_dimensions, dimensions) as usize).map(byte).collect();
        Projection { input_dimensions, matrix }
    }

    /// Returns `None` if the matrix has another size.
    pub fn from_matrix(input_dimensions: usize, dimensions: usize, matrix: Vec<u8>) -> Option<Projection> {
        let is_valid = (1..=super::DIMENSIONS_MAX).contains(&input_dimensions)
            && matrix.len() as u64 == Projection::bytes_of(input_dimensions, dimensions);
        is_valid.then(|| Projection { input_dimensions, matrix: matrix.into() })
    }

    pub fn input_dimensions(&self) -> usize {
        self.input_dimensions
    }

    pub fn matrix(&self) -> &[u8] {
        &self.matrix
    }

    /// Adds in the same order as Redis, so that both store the same bits. Requires: the vector has the input dimensions.
    pub fn apply(&self, vector: &[f32]) -> Vec<f32> {
        let product = |row: &[[u8; 4]]| {
            row.iter().zip(vector).fold(0.0, |sum, (&a, b)| sum + f32::from_le_bytes(a) * b)
        };
        self.matrix.as_chunks().0.chunks(self.input_dimensions).map(product).collect()
    }
}
