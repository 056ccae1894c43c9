//! Looks up words and tags in all segments of their fields.

use super::batch::SearchContext;
use super::column::FieldIndex;
use super::term::{FieldPostings, QueryTerm};
use super::{Index, VisibilityFilter};
use crate::deadline::TimeoutChecker;
use crate::error::Error;
use crate::inverted::{PostingList, WordForm};
use crate::query::{TermPattern, TermSource};

/// The fields in which a term is looked up.
pub(super) struct LookupFields<'a>(Vec<LookupField<'a>>);

struct LookupField<'a> {
    column: &'a FieldIndex,
    number: Option<u8>,
    weight: f64,
    is_queried: bool,
}

impl<'a> LookupField<'a> {
    fn own(&self, list: PostingList<'a>) -> FieldPostings<'a> {
        FieldPostings { list, field: self.number, weight: self.weight, is_queried: self.is_queried }
    }
}

impl<'a> LookupFields<'a> {
    /// Selects the fields specified by `of`. If `is_scored` is set, words are looked up in every TEXT field, because a
    /// word's score also depends on fields outside the query.
    pub(super) fn new(index: &'a Index, of: TermSource, is_scored: bool) -> Result<LookupFields<'a>, Error> {
        Ok(LookupFields(match of {
            TermSource::Tags(field) => {
                vec![LookupField {
                    column: index.column(field)?,
                    number: None,
                    weight: 1.0,
                    is_queried: true,
                }]
            }
            TermSource::Words(queried) => {
                let all = index.text_fields().map(|text| LookupField {
                    column: text.column,
                    number: Some(text.number),
                    weight: text.weight,
                    is_queried: queried >> text.number & 1 == 1,
                });
                all.filter(|field| field.is_queried || is_scored).collect()
            }
        }))
    }

    fn lists<I: Iterator<Item = PostingList<'a>>>(
        &self,
        find: impl Fn(&'a FieldIndex) -> I,
    ) -> Vec<FieldPostings<'a>> {
        let mut lists = Vec::new();
        self.0.iter().for_each(|field| find(field.column).for_each(|list| lists.push(field.own(list))));
        lists
    }

    pub(super) fn exact(&self, text: &[u8]) -> QueryTerm<'a> {
        QueryTerm::new(self.lists(|column| column.terms.lists(text)))
    }

    pub(super) fn with_form(&self, form: &WordForm<'_>) -> QueryTerm<'a> {
        let key = form.key();
        QueryTerm { is_disjoint: false, ..QueryTerm::new(self.lists(|column| column.terms.with_form(key))) }
    }

    /// Visits the matching terms in sorted order. Scans every term that starts with the pattern's literal prefix.
    pub(super) fn expand(
        &self,
        pattern: Option<&TermPattern>,
        deadline: &TimeoutChecker<'_>,
        mut visit: impl FnMut(&[u8], QueryTerm<'a>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        if let Some(TermPattern::TooShort(_)) = pattern {
            return Ok(());
        }
        let mut found = Vec::new();
        for field in &self.0 {
            for (text, list) in field.column.terms.with_prefix(pattern.map_or(&[], TermPattern::prefix)) {
                deadline.spend(1)?;
                if pattern.is_none_or(|pattern| pattern.matches(text)) {
                    found.push((text, field, list));
                }
            }
        }
        found.sort_by_key(|(text, ..)| *text);
        found.chunk_by(|a, b| a.0 == b.0).try_for_each(|equal| {
            visit(equal[0].0, QueryTerm::new(equal.iter().map(|&(_, field, list)| field.own(list)).collect()))
        })
    }
}

impl Index {
    pub(super) fn column(&self, field: usize) -> Result<&FieldIndex, Error> {
        self.columns.get(field).map(|column| &**column).ok_or(Error::Altered)
    }

    /// Visits each word or tag with the number of visible documents that contain it. Counting stops at `most`.
    pub(crate) fn for_each_term(
        &self,
        of: TermSource,
        pattern: Option<&TermPattern>,
        most: u64,
        is_visible: VisibilityFilter<'_>,
        deadline: &TimeoutChecker<'_>,
        visit: &mut dyn FnMut(&[u8], u64),
    ) -> Result<(), Error> {
        LookupFields::new(self, of, false)?.expand(pattern, deadline, |text, mut term| {
            let docs = term.find(&self.records.all, false, SearchContext { index: self, deadline })?;
            let mut count = 0;
            for doc in docs.iter() {
                deadline.spend(1)?;
                count +=
                    u64::from(is_visible.is_none_or(|is_visible| is_visible(&self.records.slab[doc].key)));
                if count == most {
                    break;
                }
            }
            if count > 0 {
                visit(text, count);
            }
            Ok(())
        })
    }
}
