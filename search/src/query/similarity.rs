//! KNN, VECTOR_RANGE, and the attributes in `=>{$name: value; …}`.

use super::conditions::Named;
use super::parser::{Parsed, Parser};
use super::{Knn, Node, Similarity, VectorRange};
use crate::arguments::keyword;
use crate::definition::Kind;
use crate::error::Error;
use crate::limits;
use crate::words::is_word_byte;
use keyspace::thin::SharedBytes;
use keyspace::types::number::parse_double;
use protocol::number::parse_u64;

impl<'a> Parser<'a> {
    /// Parses what follows the arrow.
    pub fn knn(&mut self) -> Result<Knn, Error> {
        self.input.expect("[")?;
        self.input.expect("KNN")?;
        let k = count("K", self.value()?, 0)?;
        let named = self.name()?;
        let mut knn = Knn { to: self.similarity(&named)?, k, ef_runtime: None, is_exact: false };
        while !self.input.token("]") {
            let (name, value) = (self.value()?, self.value()?);
            self.knn_option(&mut knn, name, value)?;
        }
        self.attributes(|parser, name, value| parser.knn_option(&mut knn, name, value))?;
        let field = &self.definition.fields[knn.to.field];
        knn.to.alias.get_or_insert_with(|| [b"__", &field.name[..], b"_score"].concat());
        Ok(knn)
    }

    fn knn_option(&self, knn: &mut Knn, name: &[u8], value: &[u8]) -> Result<(), Error> {
        match keyword(name).as_str() {
            "AS" | "YIELD_DISTANCE_AS" => knn.to.alias = Some(value.to_vec()),
            "EF_RUNTIME" if self.has_graph(&knn.to) => knn.ef_runtime = Some(count("EF_RUNTIME", value, 1)?),
            "HYBRID_POLICY" => match keyword(value).as_str() {
                "ADHOC_BF" => knn.is_exact = true,
                "BATCHES" => knn.is_exact = false,
                _ => return Err(Error::Value("HYBRID_POLICY", value.into())),
            },
            // The graph is searched once, with the filter.
            "BATCH_SIZE" => _ = count("BATCH_SIZE", value, 1)?,
            _ => return Err(Error::VectorOption(name.into())),
        }
        Ok(())
    }

    /// Parses the rest of `@field:[VECTOR_RANGE radius $vector]`.
    pub fn vector_range(&mut self, named: &Named<'a>) -> Result<Node, Error> {
        if self.ranges.len() == limits::VECTOR_RANGES {
            return Err(Error::Limit { what: "VECTOR_RANGE conditions", limit: limits::VECTOR_RANGES });
        }
        let radius = amount("the radius of VECTOR_RANGE", self.value()?)?;
        let to = self.similarity(named)?;
        self.input.expect("]")?;
        self.ranges.push(VectorRange { to, radius, epsilon: None });
        Ok(Node::Range(self.ranges.len() - 1))
    }

    /// Reads the parameter with the vector.
    fn similarity(&mut self, named: &Named<'a>) -> Result<Similarity, Error> {
        let (field, found) = self.field(named, "VECTOR")?;
        let Kind::Vector { space, .. } = found.kind else { unreachable!("the kind was checked") };
        self.input.skip_space();
        let bytes = self.parameter()?.ok_or_else(|| self.input.syntax_error())?;
        if bytes.len() != space.vector_bytes() {
            return Err(Error::VectorSize(bytes.len(), space.vector_bytes()));
        }
        let vector = space.vector(SharedBytes::copy_of(bytes)).ok_or(Error::VectorNotFinite)?;
        Ok(Similarity { field, space, vector, alias: None })
    }

    fn has_graph(&self, to: &Similarity) -> bool {
        matches!(self.definition.fields[to.field].kind, Kind::Vector { hnsw: Some(_), .. })
    }

    /// Applies the attributes that follow a node, if there are any.
    pub fn with_attributes(&mut self, node: Option<Node>) -> Parsed {
        let mut weight = None;
        self.attributes(|parser, name, value| {
            match (keyword(name).as_str(), &node) {
                ("WEIGHT", _) => weight = Some(amount("weight", value)?),
                ("YIELD_DISTANCE_AS", &Some(Node::Range(at))) => {
                    parser.ranges[at].to.alias = Some(value.to_vec())
                }
                ("EPSILON", &Some(Node::Range(at))) if parser.has_graph(&parser.ranges[at].to) => {
                    parser.ranges[at].epsilon = Some(amount("EPSILON", value)?);
                }
                (_, Some(Node::Range(_))) => return Err(Error::VectorOption(name.into())),
                ("SLOP" | "INORDER" | "PHONETIC", _) => return Err(Error::Unsupported(name.into())),
                _ => return Err(Error::Attribute(name.into())),
            }
            Ok(())
        })?;
        Ok(match weight {
            Some(weight) => node.map(|node| Node::Weighted(Box::new(node), weight)),
            None => node,
        })
    }

    fn attributes(
        &mut self,
        mut apply: impl FnMut(&mut Self, &[u8], &[u8]) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let mut ahead = self.input;
        if !(ahead.token("=>") && ahead.token("{")) {
            return Ok(());
        }
        self.input = ahead;
        while !self.input.token("}") {
            self.input.expect("$")?;
            let name = self.input.take_while(is_word_byte);
            self.input.expect(":")?;
            let value = self.value()?;
            apply(self, name, value)?;
            if !self.input.token(";") {
                return self.input.expect("}");
            }
        }
        Ok(())
    }
}

fn count(name: &'static str, text: &[u8], min: usize) -> Result<usize, Error> {
    let count = parse_u64(text).and_then(|count| usize::try_from(count).ok());
    count.filter(|&count| count >= min).ok_or_else(|| Error::Value(name, text.into()))
}

fn amount(name: &'static str, text: &[u8]) -> Result<f64, Error> {
    parse_double(text).filter(|&number| number >= 0.0).ok_or_else(|| Error::Value(name, text.into()))
}
