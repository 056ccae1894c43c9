//! Parses query attributes: `=>{$name: value; …}`.

use super::QueryNode;
use super::parser::{ParseResult, Parser};
use crate::arguments::keyword;
use crate::error::Error;
use crate::words::is_word_byte;
use keyspace::types::number::parse_double;
use protocol::number::parse_u64;

impl Parser<'_> {
    /// Applies the attributes that follow a node, if there are any.
    pub(super) fn with_attributes(&mut self, node: Option<QueryNode>) -> ParseResult {
        let mut weight = None;
        let mut is_phonetic = None;
        let mut proximity = self.context.proximity;
        self.attributes(|parser, name, value| {
            match (keyword(name).as_str(), &node) {
                ("WEIGHT", _) => weight = Some(amount("weight", value)?),
                (_, &Some(QueryNode::Range(at))) => parser.range_option(at, name, value)?,
                ("SLOP", _) if value == b"-1" => {}
                ("SLOP", _) => proximity.slop = Some(count("slop", value, 0)?),
                ("INORDER", _) => proximity.is_in_order = flag("inorder", value)?,
                ("PHONETIC", _) => is_phonetic = Some(flag("phonetic", value)?),
                _ => return Err(Error::Attribute(name.into())),
            }
            Ok(())
        })?;
        let Some(mut node) = node else { return Ok(None) };
        if proximity != self.context.proximity {
            node.require(proximity)?;
        }
        if let Some(is_phonetic) = is_phonetic {
            node.walk(&mut |node| self.set_phonetic(node, is_phonetic))?;
        }
        Ok(Some(match weight {
            Some(weight) => QueryNode::Weighted(Box::new(node), weight),
            None => node,
        }))
    }

    fn set_phonetic(&self, node: &mut QueryNode, is_phonetic: bool) -> Result<(), Error> {
        if is_phonetic && node.text_fields().is_some_and(|fields| fields & self.phonetic == 0) {
            return Err(Error::NoPhonetics);
        }
        if !is_phonetic && let QueryNode::Or(parts) = node {
            parts.retain(|part| !matches!(part, QueryNode::Sounds { .. }));
        }
        Ok(())
    }

    pub(super) fn attributes(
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

pub(super) fn count(name: &'static str, text: &[u8], min: usize) -> Result<usize, Error> {
    let count = parse_u64(text).and_then(|count| usize::try_from(count).ok());
    count.filter(|&count| count >= min).ok_or_else(|| Error::Value(name, text.into()))
}

pub(super) fn amount(name: &'static str, text: &[u8]) -> Result<f64, Error> {
    parse_double(text).filter(|&number| number >= 0.0).ok_or_else(|| Error::Value(name, text.into()))
}

fn flag(name: &'static str, text: &[u8]) -> Result<bool, Error> {
    match keyword(text).as_str() {
        "TRUE" | "1" => Ok(true),
        "FALSE" | "0" => Ok(false),
        _ => Err(Error::Value(name, text.into())),
    }
}
