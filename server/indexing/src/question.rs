//! What a command wants to know of an index, and the keys for which a node answers.

use crate::{Deadline, Result, Searches};
use cluster_bus::SlotSet;
use config::Settings;
use protocol::{ArgVec, Slot};
use search::{Args, Definition, Index, NodeOptions, Request};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::sync::Arc;
use store::{Access, LiveIndex};

/// The parsed arguments of a command that each shard answers for its keys.
pub trait Question: Sized + Send + 'static {
    /// The word after FT._SHARD.
    const NAME: &str;
    /// The first argument is a query, and DIALECT may follow it.
    const HAS_DIALECT: bool = false;
    /// The answer of one shard.
    type Part;

    fn parse(definition: &Definition, args: Args<'_>) -> std::result::Result<Self, search::Error>;

    /// Returns the options that follow from the settings of this node.
    fn node_options(_settings: &Settings) -> NodeOptions {
        NodeOptions::default()
    }

    /// Returns the argument of TIMEOUT.
    fn timeout_ms(&self) -> Option<u64> {
        None
    }

    /// Whether the first `count` fields of the schema are enough for the answer.
    fn needs_only(&self, _definition: &Definition, _count: usize) -> bool {
        false
    }

    /// Answers for the keys in a scope, or else for all keys of this node.
    fn answer(
        searches: &Searches,
        query: &Query<Self>,
        scope: Option<&Scope<'_>>,
        access: Access,
    ) -> Result<Self::Part>;

    /// Returns further arguments for other nodes, which tell what [`Question::decode`] understands.
    fn args_for_shards() -> Vec<Vec<u8>> {
        Vec::new()
    }

    fn encode(&self, part: &Self::Part) -> Vec<u8>;

    fn decode(&self, bytes: &[u8]) -> Option<Self::Part>;
}

/// Returns the options for the patterns in a query.
pub fn pattern_options(settings: &Settings) -> NodeOptions {
    NodeOptions {
        min_affix_bytes: settings.search_min_prefix_bytes,
        max_expansions: settings.search_max_prefix_expansions,
        ..NodeOptions::default()
    }
}

pub struct Query<Q = Request> {
    pub index: Arc<LiveIndex>,
    pub request: Q,
    /// The arguments from which `request` was parsed.
    pub args: ArgVec,
    /// The patterns of the keys that the user may read. `None` for all keys.
    pub patterns: Option<Vec<Box<[u8]>>>,
    pub deadline: Deadline,
}

impl<Q> Query<Q> {
    /// Returns another question with the same index, rights and deadline.
    pub(crate) fn other<O: Question>(&self, args: ArgVec) -> Result<Query<O>> {
        self.other_in(self.index.clone(), args)
    }

    /// Like [`Query::other`], with another definition of the index.
    pub(crate) fn other_in<O: Question>(&self, index: Arc<LiveIndex>, args: ArgVec) -> Result<Query<O>> {
        let request = O::parse(&index.definition, &args.as_argv().iter().collect::<Vec<_>>())?;
        let (patterns, deadline) = (self.patterns.clone(), self.deadline.clone());
        Ok(Query { index, request, args, patterns, deadline })
    }
}

/// Where a command reads an index.
#[derive(Clone, Copy)]
pub enum Place {
    Here(Access),
    /// With `reads_here`, a replica answers for its master, unless that master migrates or imports a slot key by key.
    AllShards {
        reads_here: bool,
    },
}

pub(crate) type KeySet = BTreeSet<Vec<u8>>;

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
    /// Whether [`Scope::accept`] would accept all documents of an index, and note none.
    pub(crate) fn covers(&self, index: &Index) -> bool {
        self.excluded.is_empty()
            && index.is_within(|slot| self.slots.contains(slot) && !self.migrating.contains(slot))
    }

    /// Whether a key that matches is in the scope.
    pub(crate) fn accept(&self, key: &[u8]) -> bool {
        let slot = Slot::of(key);
        let is_inside = self.slots.contains(slot) && !self.excluded.contains(key);
        if is_inside && self.migrating.contains(slot) {
            self.counted.borrow_mut().insert(key.to_vec());
        }
        is_inside
    }
}
