//! A search in the keys of this node.

use super::{SearchError, Searches};
use crate::data::indexes::{Access, LiveIndex, with_source};
use crate::os::clock;
use cluster_bus::SlotSet;
use protocol::{ArgVec, Slot, glob};
use search::{Document, Hit, Hits, Index, Request, Source, Stats};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::sync::Arc;

/// A search is repeated this often if one of its hits changes before it is read.
const REPETITIONS: usize = 2;
/// So many hits are read with one lock of the gate.
const STEP_HITS: usize = 64;
/// FT.INFO waits this long for pending changes.
const STATS_PATIENCE_MS: i64 = 100;

/// A time of the steady clock, or none.
#[derive(Clone, Copy)]
pub struct Deadline(Option<i64>);

impl Deadline {
    /// 0 means no deadline.
    pub fn after(timeout_ms: u64) -> Deadline {
        let timeout_ms = i64::try_from(timeout_ms).ok().filter(|&ms| ms > 0);
        Deadline(timeout_ms.map(|ms| clock::steady_ms().saturating_add(ms)))
    }

    pub fn has_passed(self) -> bool {
        self.0.is_some_and(|at_ms| clock::steady_ms() > at_ms)
    }

    /// Returns at least 1, or `None` without a deadline.
    pub fn left_ms(self) -> Option<u64> {
        self.0.map(|at_ms| (at_ms - clock::steady_ms()).max(1) as u64)
    }
}

pub struct Query {
    pub index: Arc<LiveIndex>,
    pub request: Request,
    /// The arguments of FT.SEARCH after the name of the index.
    pub args: ArgVec,
    /// The patterns of the keys that the user may read. `None` for all keys.
    pub patterns: Option<Vec<Box<[u8]>>>,
    pub deadline: Deadline,
}

/// Which hits a search returns.
#[derive(Clone, Copy)]
pub enum Part<'s> {
    /// The page that the client has asked for.
    Page,
    /// All in a scope that can be on the page.
    Shard(&'s Scope<'s>),
}

pub type KeySet = BTreeSet<Vec<u8>>;

/// The keys for which a node answers.
pub struct Scope<'s> {
    pub slots: &'s SlotSet,
    /// The keys that another node has counted.
    pub excluded: &'s KeySet,
    /// The slots whose keys are moving to another node one by one.
    pub migrating: SlotSet,
    /// The keys in those slots that the search has counted.
    pub counted: RefCell<KeySet>,
}

impl Scope<'_> {
    /// Whether a key that matches is in the scope.
    fn accept(&self, key: &[u8]) -> bool {
        let slot = Slot::of(key);
        let is_inside = self.slots.contains(slot) && !self.excluded.contains(key);
        if is_inside && self.migrating.contains(slot) {
            self.counted.borrow_mut().insert(key.to_vec());
        }
        is_inside
    }
}

/// Whether a found key still matches the query when its content is read.
#[derive(PartialEq)]
enum Fate {
    Matches,
    Gone,
}

impl Searches {
    /// Searches an index, and reads the content of the hits. Each hit matches the query with the content that it has.
    pub fn search_here(&self, query: &Query, part: Part<'_>, access: Access) -> Result<Hits, SearchError> {
        let is_late = || query.deadline.has_passed();
        let is_visible = |key: &[u8]| {
            query.patterns.as_ref().is_none_or(|all| all.iter().any(|pattern| glob::matches(pattern, key)))
                && !matches!(part, Part::Shard(scope) if !scope.accept(key))
        };
        let is_filtered = query.patterns.is_some() || matches!(part, Part::Shard(_));
        let mut repetitions = 0..REPETITIONS;
        loop {
            if let Part::Shard(scope) = part {
                scope.counted.take();
            }
            let changes = self.data.catch_up(&query.index, access, &is_late).ok_or(SearchError::TIMEOUT)?;
            let index = query.index.read(&is_late).ok_or(SearchError::TIMEOUT)?;
            let mut hits = index.search(&query.request, is_filtered.then_some(&is_visible), &is_late)?;
            drop(index);
            if let Part::Page = part {
                hits = query.request.page(vec![hits]);
            }
            if !query.request.wants_content() {
                return Ok(hits);
            }
            let mut fates = self.load(query, &mut hits.hits, changes, access)?.into_iter();
            let found = hits.hits.len();
            for gone in hits.hits.extract_if(.., |_| fates.next() != Some(Fate::Matches)) {
                if let Part::Shard(scope) = part {
                    scope.counted.borrow_mut().remove(gone.key());
                }
            }
            if hits.hits.len() == found || repetitions.next().is_none() {
                hits.total = hits.total.saturating_sub((found - hits.hits.len()) as u64);
                return Ok(hits);
            }
        }
    }

    /// Reads the content of hits that were found after so many `changes` of the index.
    fn load(
        &self,
        query: &Query,
        hits: &mut [Hit],
        changes: u64,
        access: Access,
    ) -> Result<Vec<Fate>, SearchError> {
        let (definition, now_ms) = (&query.index.definition, clock::now_ms());
        let mut fates = Vec::with_capacity(hits.len());
        while fates.len() < hits.len() {
            if query.deadline.has_passed() {
                return Err(SearchError::TIMEOUT);
            }
            let mut changed = Vec::new();
            self.data.beside_commands(access, || {
                for hit in hits[fates.len()..].iter_mut().take(STEP_HITS) {
                    let Some(slot) = self.data.lock_indexed(Slot::of(hit.key())) else { break };
                    let entry = slot.get(hit.key());
                    let read = |source: Source<'_>| {
                        query.request.load(hit, source);
                        if query.index.may_have_changed(hit.key(), changes) {
                            changed.push((fates.len(), Document::extract(definition, source)));
                        }
                    };
                    let exists =
                        entry.and_then(|entry| with_source(definition, entry, now_ms, read)).is_some();
                    fates.push(if exists { Fate::Matches } else { Fate::Gone });
                }
            });
            for (at, document) in changed {
                let mut alone = Index::new(definition.clone(), 0);
                alone.put(hits[at].key(), document);
                if alone.search(&query.request, None, &|| false)?.total == 0 {
                    fates[at] = Fate::Gone;
                }
            }
        }
        Ok(fates)
    }

    /// Returns the figures of an index, and the share of the existing keys that it has.
    pub fn stats_here(&self, live: &LiveIndex, access: Access) -> (Stats, f64) {
        let deadline = Deadline::after(STATS_PATIENCE_MS as u64);
        self.data.catch_up(live, access, &|| deadline.has_passed());
        (live.read(&|| false).map(|index| index.stats()).unwrap_or_default(), live.scanned())
    }

    /// Returns all keys in an index.
    ///
    /// Requires: exclusive access, and no slot is locked.
    pub fn indexed_keys(&self, live: &LiveIndex) -> Vec<Box<[u8]>> {
        self.data.catch_up(live, Access::Exclusive, &|| false);
        live.read(&|| false).map(|index| index.keys().map(Box::from).collect()).unwrap_or_default()
    }
}
