//! FT.TAGVALS and FT.SPELLCHECK. Each shard counts terms in the documents that the client may read.

use crate::arguments::{ArgCursor, Args, keyword};
use crate::deadline::TimeoutChecker;
use crate::definition::{FieldKind, IndexDefinition, SchemaField};
use crate::error::Error;
use crate::index::{Index, VisibilityFilter};
use crate::options::ParsedSearchOptions;
use crate::query::{self, QueryNode, TermPattern, TermSource, TextFieldMask};
use crate::reply::reply_to;
use crate::wire::{WireReader, WireWriter};
use keyspace::types::number::double_text;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default)]
pub struct TermCounts {
    documents: u64,
    /// Document counts, keyed by `(query word index, term)`. For FT.SPELLCHECK, the term is the query word or a
    /// possible correction. For FT.TAGVALS, the term is a tag and the index is always 0.
    terms: BTreeMap<(u64, Vec<u8>), u64>,
}

impl TermCounts {
    fn add(&mut self, term: (u64, Vec<u8>), documents: u64) {
        let sum = self.terms.entry(term).or_default();
        *sum = sum.saturating_add(documents);
    }

    fn sum(mut shards: Vec<TermCounts>) -> TermCounts {
        let mut sum = shards.pop().unwrap_or_default();
        for shard in shards {
            sum.documents = sum.documents.saturating_add(shard.documents);
            shard.terms.into_iter().for_each(|(term, documents)| sum.add(term, documents));
        }
        sum
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut out = WireWriter::default();
        out.number(self.documents);
        for ((number, term), documents) in &self.terms {
            out.number(*number);
            out.bytes(term);
            out.number(*documents);
        }
        out.0
    }

    pub fn decode(bytes: &[u8]) -> Option<TermCounts> {
        let mut input = WireReader(bytes);
        let mut counts = TermCounts { documents: input.number()?, terms: BTreeMap::new() };
        while !input.0.is_empty() {
            counts.add((input.number()?, input.bytes()?), input.number()?);
        }
        Some(counts)
    }
}

pub struct TagValsRequest {
    field: usize,
}

impl TagValsRequest {
    /// Parses the arguments after `FT.TAGVALS name`.
    pub fn parse(definition: &IndexDefinition, args: Args<'_>) -> Result<TagValsRequest, Error> {
        match definition.field(ArgCursor(args).value("the field")?) {
            Some((field, SchemaField { kind: FieldKind::Tag { .. }, .. })) => Ok(TagValsRequest { field }),
            Some(_) => Err(Error::NoTagField),
            None => Err(Error::NoSuchField),
        }
    }

    pub fn count(
        &self,
        index: &Index,
        is_visible: VisibilityFilter<'_>,
        is_timed_out: &dyn Fn() -> bool,
    ) -> Result<TermCounts, Error> {
        let mut counts = TermCounts::default();
        let add = &mut |tag: &[u8], documents| counts.add((0, tag.to_vec()), documents);
        index.for_each_term(
            TermSource::Tags(self.field),
            None,
            1,
            is_visible,
            &TimeoutChecker::new(is_timed_out),
            add,
        )?;
        Ok(counts)
    }

    pub fn reply(shards: Vec<TermCounts>, out: &mut Vec<u8>, resp3: bool) {
        let tags = TermCounts::sum(shards).terms;
        let mut reply = reply_to(out, resp3);
        reply.set(tags.len());
        tags.into_keys().for_each(|(_, tag)| reply.bulk(&tag));
    }
}

#[derive(Default)]
pub struct SpellCheckRequest {
    /// The query's distinct words, each with the fields to search and a fuzzy pattern that matches its possible
    /// corrections.
    words: Vec<(Vec<u8>, TextFieldMask, TermPattern)>,
    /// The dictionaries named by TERMS INCLUDE and TERMS EXCLUDE.
    pub included: BTreeSet<Vec<u8>>,
    pub excluded: BTreeSet<Vec<u8>>,
}

impl SpellCheckRequest {
    /// Parses the arguments after `FT.SPELLCHECK name`.
    pub fn parse(definition: &IndexDefinition, args: Args<'_>) -> Result<SpellCheckRequest, Error> {
        let mut cursor = ArgCursor(args);
        let mut check = SpellCheckRequest::default();
        let mut edits = 1;
        let text = cursor.value("the query")?;
        let mut options = vec![&b"VERBATIM"[..]];
        while let Some(option) = cursor.next() {
            match keyword(option).as_str() {
                "DISTANCE" => edits = cursor.count_in("DISTANCE", 1..=4)?,
                "TERMS" if cursor.flag("INCLUDE") => {
                    _ = check.included.insert(cursor.value("TERMS")?.to_vec())
                }
                "TERMS" if cursor.flag("EXCLUDE") => {
                    _ = check.excluded.insert(cursor.value("TERMS")?.to_vec())
                }
                "DIALECT" => options.extend([option, cursor.value("DIALECT")?]),
                _ => return Err(Error::UnknownArgument(option.into())),
            }
        }
        let mut query =
            query::parse(text, definition, &ParsedSearchOptions::parse(definition, &options)?.context)?;
        let mut seen = BTreeSet::new();
        query.filter.walk(&mut |node| {
            let (fields, words) = match &*node {
                QueryNode::Words { fields, pattern: TermPattern::Exact(word) } => {
                    (*fields, std::slice::from_ref(word))
                }
                QueryNode::Phrase { fields, words } => (*fields, &words[..]),
                _ => return Ok(()),
            };
            for word in words.iter().filter(|word| !word.is_empty() && seen.insert(word.to_vec())) {
                check.words.push((word.clone(), fields, TermPattern::fuzzy(word, edits)?));
            }
            Ok(())
        })?;
        Ok(check)
    }

    pub fn count(
        &self,
        index: &Index,
        is_visible: VisibilityFilter<'_>,
        is_timed_out: &dyn Fn() -> bool,
    ) -> Result<TermCounts, Error> {
        let deadline = &TimeoutChecker::new(is_timed_out);
        let mut counts = TermCounts { documents: index.len() as u64, terms: BTreeMap::new() };
        if let Some(is_visible) = is_visible {
            let add = |sum, key| deadline.spend(1).map(|()| sum + u64::from(is_visible(key)));
            counts.documents = index.keys().try_fold(0, add)?;
        }
        for (number, (word, fields, corrections)) in (0..).zip(&self.words) {
            let exact = TermPattern::Exact(word.clone());
            for (fields, pattern, most) in [(TextFieldMask::MAX, &exact, 1), (*fields, corrections, u64::MAX)]
            {
                if !counts.terms.contains_key(&(number, word.clone())) {
                    let add = &mut |term: &[u8], documents| counts.add((number, term.to_vec()), documents);
                    index.for_each_term(
                        TermSource::Words(fields),
                        Some(pattern),
                        most,
                        is_visible,
                        deadline,
                        add,
                    )?;
                }
            }
        }
        Ok(counts)
    }

    /// Appends the reply. `included` lists the terms in the INCLUDE dictionaries, and `is_excluded` tests whether a
    /// term is in an EXCLUDE dictionary.
    pub fn reply(
        &self,
        shards: Vec<TermCounts>,
        included: &[&[u8]],
        is_excluded: &dyn Fn(&[u8]) -> bool,
        is_timed_out: &dyn Fn() -> bool,
        out: &mut Vec<u8>,
        resp3: bool,
    ) -> Result<(), Error> {
        let mut counts = TermCounts::sum(shards);
        let deadline = TimeoutChecker::new(is_timed_out);
        let mut wrong = Vec::from_iter((0..).zip(&self.words));
        wrong.retain(|&(number, (word, ..))| {
            !counts.terms.contains_key(&(number, word.clone())) && !is_excluded(word)
        });
        let reply = &mut reply_to(out, resp3);
        if resp3 {
            reply.map(1);
            reply.simple("results");
            reply.map(wrong.len());
        } else {
            reply.array(wrong.len());
        }
        for (number, (word, _, corrections)) in wrong {
            for term in included {
                deadline.spend(1)?;
                if corrections.matches(term) {
                    counts.add((number, term.to_vec()), 0);
                }
            }
            let mut found =
                Vec::from_iter(counts.terms.range((number, Vec::new())..(number + 1, Vec::new())));
            found.sort_by_key(|&(_, documents)| Reverse(documents));
            if !resp3 {
                reply.array(3);
                reply.bulk(b"TERM");
            }
            reply.bulk(word);
            reply.array(found.len());
            for ((_, term), &documents) in found {
                let score = double_text(documents as f64 / counts.documents.max(1) as f64);
                reply.map(1);
                if resp3 {
                    reply.bulk(term);
                    reply.double_text(&score);
                } else {
                    reply.bulk(&score);
                    reply.bulk(term);
                }
            }
        }
        Ok(())
    }
}
