//! Turns a query into a plan: looks up its words and tags, and expands its patterns and stems.

use super::Index;
use super::column::Column;
use super::plan::{Plan, TermSet};
use super::terms::{TermId, Terms};
use crate::deadline::Deadline;
use crate::error::Error;
use crate::limits;
use crate::query::{Node, Pattern, TextFields};
use crate::vector::Neighbor;
use keyspace::types::geo::{Area, Point, Shape};
use roaring::RoaringBitmap;

pub struct Planner<'a, 'd> {
    pub index: &'a Index,
    /// The documents in each VECTOR_RANGE.
    pub ranges: &'a [Vec<Neighbor>],
    pub deadline: &'d Deadline<'d>,
    pub expansions: usize,
}

impl<'a> Planner<'a, '_> {
    pub fn plan(&mut self, node: &Node) -> Result<Plan<'a>, Error> {
        Ok(match node {
            Node::And(parts) => Plan::And(self.plan_all(parts)?),
            Node::Or(parts) => Plan::any_of(self.plan_all(parts)?),
            Node::Not(node) => Plan::Not(Box::new(self.plan(node)?)),
            Node::Optional(node) => Plan::Optional(Box::new(self.plan(node)?)),
            Node::Weighted(node, weight) => Plan::Weighted(Box::new(self.plan(node)?), *weight),
            _ => return self.plan_leaf(node),
        })
    }

    fn plan_all(&mut self, nodes: &[Node]) -> Result<Vec<Plan<'a>>, Error> {
        let mut plans = Vec::with_capacity(nodes.len());
        for node in nodes {
            plans.push(self.plan(node)?);
        }
        Ok(plans)
    }

    fn plan_leaf(&mut self, node: &Node) -> Result<Plan<'a>, Error> {
        match *node {
            Node::All => Ok(Plan::All),
            Node::Nothing => Ok(Plan::any_of(Vec::new())),
            Node::Words { fields, ref pattern } => self.words(fields, pattern),
            Node::Stemmed { fields, ref word, ref stem } => self.stemmed(fields, word, stem),
            Node::Phrase { fields, ref words } => Ok(self.phrase(fields, words)),
            Node::Tags { field, ref patterns } => self.tags(field, patterns),
            Node::Numbers { field, ref range } => {
                let numbers = &self.column(field)?.numbers;
                Ok(Plan::Numbers { field, numbers, ranges: vec![range.clone()], circle: None })
            }
            Node::Circle { field, center, meters } => self.circle(field, center, meters),
            Node::Missing { field } => {
                Ok(Plan::Missing { field, docs: self.column(field)?.missing.as_ref().ok_or(Error::Altered)? })
            }
            Node::Range(place) => Ok(Plan::Neighbors(&self.ranges[place])),
            _ => Err(Error::Unsupported("this condition".into())),
        }
    }

    fn column(&self, field: usize) -> Result<&'a Column, Error> {
        self.index.columns.get(field).ok_or(Error::Altered)
    }

    fn set(&mut self, terms: &'a Terms, mut ids: Vec<TermId>) -> Result<TermSet<'a>, Error> {
        self.deadline.spend(1 + ids.len())?;
        self.expansions += ids.len();
        if self.expansions > limits::EXPANSIONS {
            return Err(Error::Limit {
                what: "words and tags match the patterns",
                limit: limits::EXPANSIONS,
            });
        }
        ids.sort_unstable();
        ids.dedup();
        Ok(TermSet { terms, ids })
    }

    fn words(&mut self, fields: TextFields, pattern: &Pattern) -> Result<Plan<'a>, Error> {
        let terms = &self.index.text.terms;
        Ok(Plan::Words { set: self.set(terms, terms.expand(pattern, self.deadline)?)?, fields })
    }

    /// The word, its stem and the other words with this stem are scored separately. So the word itself ranks highest.
    fn stemmed(&mut self, fields: TextFields, word: &[u8], stem: &[u8]) -> Result<Plan<'a>, Error> {
        let (text, stem) = (&self.index.text, stem.to_vec());
        let mut parts = vec![self.words(fields, &Pattern::Exact(word.to_vec()))?];
        let set = self.set(&text.terms, text.inflections(&stem))?;
        if stem != word {
            parts.push(self.words(fields, &Pattern::Exact(stem))?);
        }
        let mut docs = RoaringBitmap::new();
        set.postings().for_each(|postings| postings.add_to(&mut docs));
        parts.push(Plan::Inflections {
            set,
            fields: fields & text.stemmed_fields,
            doc_count: docs.len() as usize,
        });
        Ok(Plan::any_of(parts))
    }

    fn phrase(&self, fields: TextFields, words: &[Vec<u8>]) -> Plan<'a> {
        let terms = &self.index.text.terms;
        let Some(words) = words.iter().map(|word| terms.find(word)).collect::<Option<Vec<_>>>() else {
            return Plan::any_of(Vec::new());
        };
        let each = words.iter().map(|&id| Plan::Words { set: TermSet { terms, ids: vec![id] }, fields });
        Plan::Phrase { all: Box::new(Plan::And(each.collect())), words, fields }
    }

    fn tags(&mut self, field: usize, patterns: &[Pattern]) -> Result<Plan<'a>, Error> {
        let terms = &self.column(field)?.tags;
        let (mut parts, mut exact) = (Vec::new(), Vec::new());
        for pattern in patterns {
            let ids = terms.expand(pattern, self.deadline)?;
            match pattern {
                Pattern::Exact(_) => exact.extend(ids),
                _ => parts.push(Plan::Tags { field, set: self.set(terms, ids)?, are_exact: false }),
            }
        }
        parts.push(Plan::Tags { field, set: self.set(terms, exact)?, are_exact: true });
        Ok(Plan::any_of(parts))
    }

    fn circle(&self, field: usize, center: Point, meters: f64) -> Result<Plan<'a>, Error> {
        /// The boxes around a larger circle do not cover it everywhere.
        const MAX_BOXED_METERS: f64 = 500_000.0;
        const MAX_BOXED_LATITUDE: f64 = 75.0;
        let ranges = if meters <= MAX_BOXED_METERS && center.latitude.abs() <= MAX_BOXED_LATITUDE {
            let shape = Shape::Circle { radius: meters, unit_meters: 1.0 };
            Area::new(center, &shape).ranges().map(|range| range.min..=range.max).collect()
        } else {
            vec![0.0..=f64::INFINITY]
        };
        Ok(Plan::Numbers {
            field,
            numbers: &self.column(field)?.numbers,
            ranges,
            circle: Some((center, meters)),
        })
    }
}
