//! The query language. A parsed query has its fields resolved and its parameters filled in.

mod scanner;
mod parser;
mod conditions;
mod similarity;

pub use parser::{Context, parse};

use crate::vector::{Space, Vector};
use keyspace::types::geo::Point;
use std::ops::RangeInclusive;

/// A set of TEXT fields, with a bit for each.
pub type TextFields = u128;

/// Selects words or tags.
#[derive(Clone, Debug)]
pub enum Pattern {
    Exact(Vec<u8>),
    Prefix(Vec<u8>),
    Suffix(Vec<u8>),
    Infix(Vec<u8>),
    Fuzzy { word: Vec<char>, edits: usize },
}

/// `field` is a place in the schema.
#[derive(Clone, Debug)]
pub enum Node {
    All,
    Nothing,
    And(Vec<Node>),
    Or(Vec<Node>),
    Not(Box<Node>),
    /// Matches all documents, and adds to the score of those that match the node.
    Optional(Box<Node>),
    Weighted(Box<Node>, f64),
    Words {
        fields: TextFields,
        pattern: Pattern,
    },
    /// A word, and those with the same stem.
    Stemmed {
        fields: TextFields,
        word: Vec<u8>,
    },
    Phrase {
        fields: TextFields,
        words: Vec<Vec<u8>>,
    },
    Tags {
        field: usize,
        patterns: Vec<Pattern>,
    },
    Numbers {
        field: usize,
        range: RangeInclusive<f64>,
    },
    Circle {
        field: usize,
        center: Point,
        meters: f64,
    },
    Missing {
        field: usize,
    },
    /// The place of a VECTOR_RANGE in [`Query::ranges`].
    Range(usize),
}

/// What KNN and VECTOR_RANGE have in common.
#[derive(Clone, Debug)]
pub struct Similarity {
    pub field: usize,
    pub space: Space,
    pub vector: Vector,
    /// The name of the distance in the reply.
    pub alias: Option<Vec<u8>>,
}

#[derive(Clone, Debug)]
pub struct Knn {
    pub to: Similarity,
    pub k: usize,
    pub ef_runtime: Option<usize>,
    /// HYBRID_POLICY ADHOC_BF.
    pub is_exact: bool,
}

#[derive(Clone, Debug)]
pub struct VectorRange {
    pub to: Similarity,
    pub radius: f64,
    pub epsilon: Option<f64>,
}

#[derive(Clone, Debug)]
pub struct Query {
    pub filter: Node,
    pub knn: Option<Knn>,
    pub ranges: Vec<VectorRange>,
    /// A measure of the work for one document.
    pub clauses: usize,
}

impl Query {
    /// Returns everything that gives a hit a distance, in the order of a hit's distances. KNN is the first.
    pub fn similarities(&self) -> impl Iterator<Item = &Similarity> {
        self.knn.iter().map(|knn| &knn.to).chain(self.ranges.iter().map(|range| &range.to))
    }
}
