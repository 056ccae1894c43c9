//! The query language. A parsed query has its fields resolved and its parameters filled in.

mod pattern;
mod proximity;
mod scanner;
mod parser;
mod dialect_1;
mod text;
mod conditions;
mod similarity;
mod attributes;
mod explain;

pub(crate) use crate::definition::TextFieldMask;
pub(crate) use conditions::{circle, numbers};
pub(crate) use parser::{ParseOptions, parse};
pub(crate) use pattern::TermPattern;
pub(crate) use proximity::ProximityConstraint;

use crate::error::Error;
use crate::limits;
use crate::vector::{Vector, VectorSpace};
use keyspace::types::geo::Point;
use std::collections::BTreeSet;
use std::ops::RangeInclusive;

/// A set of fields, identified by their positions in the schema.
pub(crate) type FieldSet = BTreeSet<usize>;

/// Where to look up terms: in a set of TEXT fields, or in one TAG field.
#[derive(Clone, Copy, Debug)]
pub(crate) enum TermSource {
    Words(TextFieldMask),
    Tags(usize),
}

/// A node of the query's syntax tree. `field` is a position in the schema.
#[derive(Clone, Debug)]
pub(crate) enum QueryNode {
    All,
    Nothing,
    And(Vec<QueryNode>),
    /// An AND whose words are near each other, or in order.
    Near {
        parts: Vec<QueryNode>,
        proximity: ProximityConstraint,
    },
    Or(Vec<QueryNode>),
    Not(Box<QueryNode>),
    /// The `~` operator. Matches all documents, but those that match the child node score higher.
    Optional(Box<QueryNode>),
    Weighted(Box<QueryNode>, f64),
    Words {
        fields: TextFieldMask,
        pattern: TermPattern,
    },
    /// Matches `word` and all other words with the same stem.
    Stemmed {
        fields: TextFieldMask,
        word: Vec<u8>,
        stem: Vec<u8>,
    },
    /// All words with the given phonetic code.
    Sounds {
        fields: TextFieldMask,
        sound: Vec<u8>,
    },
    Phrase {
        fields: TextFieldMask,
        words: Vec<Vec<u8>>,
    },
    Tags {
        field: usize,
        patterns: Vec<TermPattern>,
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
    /// A VECTOR_RANGE, as an index into [`Query::ranges`].
    Range(usize),
    /// The keys listed in INKEYS, sorted and deduplicated.
    Keys(Vec<Vec<u8>>),
}

impl QueryNode {
    pub(crate) fn parts(&self) -> &[QueryNode] {
        match self {
            QueryNode::And(parts) | QueryNode::Near { parts, .. } | QueryNode::Or(parts) => parts,
            QueryNode::Not(node) | QueryNode::Optional(node) | QueryNode::Weighted(node, _) => {
                std::slice::from_ref(node)
            }
            _ => &[],
        }
    }

    /// Visits all nodes, children first.
    pub(crate) fn walk(
        &mut self,
        visit: &mut dyn FnMut(&mut QueryNode) -> Result<(), Error>,
    ) -> Result<(), Error> {
        match self {
            QueryNode::And(parts) | QueryNode::Near { parts, .. } | QueryNode::Or(parts) => {
                parts.iter_mut().try_for_each(|part| part.walk(visit))?
            }
            QueryNode::Not(node) | QueryNode::Optional(node) | QueryNode::Weighted(node, _) => {
                node.walk(visit)?
            }
            _ => {}
        }
        visit(self)
    }

    /// Returns the fields that this node searches, if it is a text condition.
    fn text_fields(&self) -> Option<TextFieldMask> {
        match *self {
            QueryNode::Words { fields, .. }
            | QueryNode::Stemmed { fields, .. }
            | QueryNode::Sounds { fields, .. }
            | QueryNode::Phrase { fields, .. } => Some(fields),
            _ => None,
        }
    }

    /// Collects the fields that decide whether a document matches: TEXT fields in `texts`, and the rest in `others`.
    pub(crate) fn add_fields(&self, others: &mut FieldSet, texts: &mut TextFieldMask) {
        match *self {
            QueryNode::Tags { field, .. }
            | QueryNode::Numbers { field, .. }
            | QueryNode::Circle { field, .. }
            | QueryNode::Missing { field } => _ = others.insert(field),
            _ => *texts |= self.text_fields().unwrap_or(0),
        }
        self.parts().iter().for_each(|part| part.add_fields(others, texts));
        // SLOP and INORDER compare word positions, which are numbered consecutively across a document's TEXT fields. A
        // position thus depends on the lengths of all earlier TEXT fields, so include those fields too.
        if let QueryNode::Near { .. } = self {
            *texts |= TextFieldMask::MAX.checked_shr(texts.leading_zeros()).unwrap_or(0);
        }
    }

    /// Applies SLOP and INORDER, if this is an AND.
    fn require(&mut self, proximity: ProximityConstraint) -> Result<(), Error> {
        if let QueryNode::And(parts) = self
            && proximity != ProximityConstraint::default()
        {
            if parts.len() > limits::NEAR_PARTS {
                return Err(Error::Limit { what: "words with SLOP or INORDER", limit: limits::NEAR_PARTS });
            }
            *self = QueryNode::Near { parts: std::mem::take(parts), proximity };
        }
        Ok(())
    }
}

/// The parameters shared by the two vector clauses, KNN and VECTOR_RANGE.
#[derive(Clone, Debug)]
pub(crate) struct VectorClause {
    pub field: usize,
    pub space: VectorSpace,
    pub vector: Vector,
    /// The name of the distance in the reply.
    pub alias: Option<Vec<u8>>,
}

#[derive(Clone, Debug)]
pub(crate) struct KnnClause {
    pub to: VectorClause,
    pub k: usize,
    pub ef_runtime: Option<usize>,
    /// Whether to use brute force instead of the HNSW graph (`HYBRID_POLICY ADHOC_BF`).
    pub is_exact: bool,
}

#[derive(Clone, Debug)]
pub(crate) struct VectorRangeClause {
    pub to: VectorClause,
    pub radius: f64,
    pub epsilon: Option<f64>,
}

#[derive(Clone, Debug)]
pub(crate) struct Query {
    pub filter: QueryNode,
    pub knn: Option<KnnClause>,
    pub ranges: Vec<VectorRangeClause>,
    /// The number of clauses, used to estimate the work per document.
    pub clauses: usize,
}

impl Query {
    /// Adds the conditions of FILTER, GEOFILTER and INKEYS.
    pub(crate) fn restrict(&mut self, mut conditions: Vec<QueryNode>) {
        if conditions.is_empty() {
            return;
        }
        self.clauses += conditions.len();
        match std::mem::replace(&mut self.filter, QueryNode::Nothing) {
            // Drop the `*` in `*=>[KNN …]`, so that it does not contribute to the score.
            QueryNode::All if self.knn.is_some() => {}
            QueryNode::And(parts) => conditions.extend(parts),
            filter => conditions.push(filter),
        }
        self.filter = QueryNode::And(conditions);
    }

    /// Returns the vector clauses in the same order as a hit's distances: KNN first, then each VECTOR_RANGE.
    pub(crate) fn similarities(&self) -> impl Iterator<Item = &VectorClause> {
        self.knn.iter().map(|knn| &knn.to).chain(self.ranges.iter().map(|range| &range.to))
    }
}
