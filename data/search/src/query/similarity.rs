//! Parses the vector clauses of a query: KNN and VECTOR_RANGE.

use super::attributes::{amount, count};
use super::conditions::FieldRef;
use super::parser::Parser;
use super::{KnnClause, QueryNode, VectorClause, VectorRangeClause};
use crate::arguments::keyword;
use crate::definition::FieldKind;
use crate::error::Error;
use crate::limits;
use keyspace::thin::SharedBytes;

impl<'a> Parser<'a> {
    /// Parses the `[KNN …]` clause after `=>`.
    pub(super) fn knn(&mut self) -> Result<KnnClause, Error> {
        self.input.expect("[")?;
        self.input.expect("KNN")?;
        let k = count("K", self.value()?, 0)?;
        let named = self.name()?;
        let mut knn = KnnClause { to: self.similarity(&named)?, k, ef_runtime: None, is_exact: false };
        while !self.input.token("]") {
            let name = self.value()?;
            let value = self.value()?;
            self.knn_option(&mut knn, name, value)?;
        }
        self.attributes(|parser, name, value| parser.knn_option(&mut knn, name, value))?;
        let field = &self.definition.fields[knn.to.field];
        knn.to.alias.get_or_insert_with(|| [b"__", &field.name[..], b"_score"].concat());
        Ok(knn)
    }

    fn knn_option(&self, knn: &mut KnnClause, name: &[u8], value: &[u8]) -> Result<(), Error> {
        match keyword(name).as_str() {
            "AS" | "YIELD_DISTANCE_AS" => knn.to.alias = Some(value.to_vec()),
            "EF_RUNTIME" | "SEARCH_WINDOW_SIZE" if self.has_graph(&knn.to) => {
                knn.ef_runtime = Some(count("EF_RUNTIME", value, 1)?)
            }
            "HYBRID_POLICY" => match keyword(value).as_str() {
                "ADHOC_BF" => knn.is_exact = true,
                "BATCHES" => knn.is_exact = false,
                _ => return Err(Error::Value("HYBRID_POLICY", value.into())),
            },
            // Redis fetches neighbors in batches and filters them afterward. Here the filter is applied during a single
            // graph search, so the batch size is ignored.
            "BATCH_SIZE" => _ = count("BATCH_SIZE", value, 1)?,
            // These tuning options are ignored: each shard always returns K hits, and vectors are not compressed.
            "SHARD_K_RATIO" => _ = amount("SHARD_K_RATIO", value)?,
            "SEARCH_BUFFER_CAPACITY" | "USE_SEARCH_HISTORY" if self.has_graph(&knn.to) => {}
            _ => return Err(Error::VectorOption(name.into())),
        }
        Ok(())
    }

    /// Parses the rest of `@field:[VECTOR_RANGE radius $vector]`.
    pub(super) fn vector_range(&mut self, named: &FieldRef<'a>) -> Result<QueryNode, Error> {
        if self.ranges.len() == limits::VECTOR_RANGES {
            return Err(Error::Limit { what: "VECTOR_RANGE conditions", limit: limits::VECTOR_RANGES });
        }
        let radius = amount("the radius of VECTOR_RANGE", self.value()?)?;
        let to = self.similarity(named)?;
        self.input.expect("]")?;
        self.ranges.push(VectorRangeClause { to, radius, epsilon: None });
        Ok(QueryNode::Range(self.ranges.len() - 1))
    }

    /// Reads the `$parameter` that holds the query vector, and validates the vector for the named field.
    fn similarity(&mut self, named: &FieldRef<'a>) -> Result<VectorClause, Error> {
        let (field, found) = self.field(named, "VECTOR")?;
        let FieldKind::Vector { space, .. } = found.kind else { unreachable!("the kind was checked") };
        self.input.skip_space();
        let bytes = self.parameter()?.ok_or_else(|| self.input.syntax_error())?;
        if bytes.len() != space.vector_bytes() {
            return Err(Error::VectorSize(bytes.len(), space.vector_bytes()));
        }
        let vector = space.vector(SharedBytes::copy_of(bytes)).ok_or(Error::VectorNotFinite)?;
        Ok(VectorClause { field, space, vector, alias: None })
    }

    fn has_graph(&self, to: &VectorClause) -> bool {
        matches!(self.definition.fields[to.field].kind, FieldKind::Vector { hnsw: Some(_), .. })
    }

    /// Applies an attribute to the VECTOR_RANGE with index `at`.
    pub(super) fn range_option(&mut self, at: usize, name: &[u8], value: &[u8]) -> Result<(), Error> {
        match keyword(name).as_str() {
            "YIELD_DISTANCE_AS" => self.ranges[at].to.alias = Some(value.to_vec()),
            "EPSILON" if self.has_graph(&self.ranges[at].to) => {
                self.ranges[at].epsilon = Some(amount("EPSILON", value)?)
            }
            _ => return Err(Error::VectorOption(name.into())),
        }
        Ok(())
    }
}
