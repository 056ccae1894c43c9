//! The vectors of an fvecs file, and the exact neighbors of its queries.

use crate::error::BenchError;
use std::path::Path;

/// So many vectors at the end of the file are the queries.
pub(super) const QUERIES: usize = 500;
pub(super) const NEIGHBORS: usize = 10;
/// The filter matches the vectors whose number is a multiple of this.
pub(super) const GROUPS: usize = 100;

/// For each query, the numbers of its neighbors.
pub(super) type Answers = Vec<Vec<usize>>;

pub(super) struct Dataset {
    pub dimensions: usize,
    all: Vec<Vec<u8>>,
}

impl Dataset {
    /// In the file, each vector is its number of components and the components, all with 32 bits and little-endian.
    pub(super) fn read(path: &Path) -> Result<Dataset, BenchError> {
        let file = std::fs::read(path).map_err(BenchError::io(format!("reading {}", path.display())))?;
        let head = file.first_chunk().copied().unwrap_or_default();
        let dimensions = u32::from_le_bytes(head) as usize;
        let records = file.chunks_exact(4 + 4 * dimensions);
        let fewest = QUERIES + NEIGHBORS * GROUPS;
        if dimensions == 0
            || records.len() < fewest
            || !records.clone().all(|record| record.starts_with(&head))
        {
            let path = path.display();
            return Err(BenchError::Failed(format!(
                "{path} is no fvecs file with {fewest} vectors of one length"
            )));
        }
        Ok(Dataset { dimensions, all: records.map(|record| record[4..].to_vec()).collect() })
    }

    pub(super) fn vectors(&self) -> &[Vec<u8>] {
        &self.all[..self.all.len() - QUERIES]
    }

    pub(super) fn queries(&self) -> &[Vec<u8>] {
        &self.all[self.all.len() - QUERIES..]
    }

    /// Finds the neighbors among the vectors whose number is a multiple of `step`.
    pub(super) fn exact(&self, step: usize) -> Answers {
        let vectors: Vec<_> = self.vectors().iter().step_by(step).map(|bytes| normalized(bytes)).collect();
        let neighbors = |query: &Vec<u8>| {
            let query = normalized(query);
            let mut all: Vec<_> = vectors.iter().map(|vector| product(vector, &query)).enumerate().collect();
            all.select_nth_unstable_by(NEIGHBORS - 1, |a, b| b.1.total_cmp(&a.1));
            all[..NEIGHBORS].iter().map(|(at, _)| at * step).collect()
        };
        self.queries().iter().map(neighbors).collect()
    }
}

pub(super) fn recall(found: &Answers, exact: &Answers) -> f64 {
    let pairs = found.iter().zip(exact);
    let right: usize = pairs.map(|(found, exact)| exact.iter().filter(|it| found.contains(it)).count()).sum();
    right as f64 / (NEIGHBORS * exact.len()) as f64
}

/// Eight components at a time, with zeros behind the last one.
type Blocks = Vec<[f32; 8]>;

fn normalized(bytes: &[u8]) -> Blocks {
    let components: Vec<_> = bytes.as_chunks().0.iter().map(|&bytes| f32::from_le_bytes(bytes)).collect();
    let length = components.iter().map(|x| x * x).sum::<f32>().sqrt();
    let block = |block: &[f32]| std::array::from_fn(|at| block.get(at).map_or(0.0, |x| x / length));
    components.chunks(8).map(block).collect()
}

fn product(a: &Blocks, b: &Blocks) -> f32 {
    let add =
        |sums: [f32; 8], (a, b): (&[f32; 8], &[f32; 8])| std::array::from_fn(|at| sums[at] + a[at] * b[at]);
    a.iter().zip(b).fold([0.0; 8], add).iter().sum()
}
