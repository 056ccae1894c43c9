//! The requests that shards answer, and the set of keys that each answer covers.

use crate::{Deadline, Result, SearchService, patterns};
use cluster_bus::SlotSet;
use config::Settings;
use protocol::{ArgVec, Slot};
use search::{Args, Index, IndexDefinition, NodeOptions, SearchRequest};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::sync::Arc;
use store::{IndexerLockMode, LiveIndex};

/// A query that all shards answer, each for its own keys.
pub trait ShardQuery {
    /// One shard's partial result.
    type Part;

    fn deadline(&self) -> &Deadline;

    fn answer_in(&self, searches: &SearchService, scope: &KeyScope<'_>) -> Result<Self::Part>;

    /// Returns the words of FT._SHARD before and after those that describe the scope.
    fn words(&self) -> (Vec<Vec<u8>>, Vec<Vec<u8>>);

    fn encode(&self, part: &Self::Part) -> Vec<u8>;

    fn decode(&self, bytes: &[u8]) -> Option<Self::Part>;
}

impl<Q: ShardRequest> ShardQuery for PreparedQuery<Q> {
    type Part = Q::Part;

    fn deadline(&self) -> &Deadline {
        &self.deadline
    }

    fn answer_in(&self, searches: &SearchService, scope: &KeyScope<'_>) -> Result<Q::Part> {
        Q::answer(searches, self, Some(scope), IndexerLockMode::Background)
    }

    fn words(&self) -> (Vec<Vec<u8>>, Vec<Vec<u8>>) {
        let head =
            vec![Q::NAME.into(), self.index.definition.name().into(), self.index.version.to_string().into()];
        let mut tail = patterns::words(self.patterns.as_deref());
        tail.extend(self.args.as_argv().iter().map(Vec::from));
        (head, tail)
    }

    fn encode(&self, part: &Q::Part) -> Vec<u8> {
        self.request.encode(part)
    }

    fn decode(&self, bytes: &[u8]) -> Option<Q::Part> {
        self.request.decode(bytes)
    }
}

/// A parsed command that each shard runs on its part of an index.
pub trait ShardRequest: Sized + Send + 'static {
    /// The FT._SHARD subcommand.
    const NAME: &str;
    /// Whether the first argument is a query string, so that the command accepts the DIALECT option.
    const HAS_DIALECT: bool = false;
    /// One shard's partial result.
    type Part;

    fn parse(definition: &IndexDefinition, args: Args<'_>) -> std::result::Result<Self, search::Error>;

    /// Returns the options derived from this node's settings.
    fn node_options(_settings: &Settings) -> NodeOptions {
        NodeOptions::default()
    }

    /// Returns the argument of TIMEOUT.
    fn timeout_ms(&self) -> Option<u64> {
        None
    }

    /// Whether the request can be answered using only the first `count` fields of the schema.
    fn needs_only(&self, _definition: &IndexDefinition, _count: usize) -> bool {
        false
    }

    /// Runs the request on the keys in `scope`, or on all local keys if there is no scope.
    fn answer(
        searches: &SearchService,
        query: &PreparedQuery<Self>,
        scope: Option<&KeyScope<'_>>,
        access: IndexerLockMode,
    ) -> Result<Self::Part>;

    fn encode(&self, part: &Self::Part) -> Vec<u8>;

    fn decode(&self, bytes: &[u8]) -> Option<Self::Part>;
}

/// Returns the configured limits for prefix, suffix and other term patterns in a query.
pub fn pattern_options(settings: &Settings) -> NodeOptions {
    NodeOptions {
        min_affix_bytes: settings.search_min_prefix_bytes,
        max_expansions: settings.search_max_prefix_expansions,
        ..NodeOptions::default()
    }
}

pub struct PreparedQuery<Q = SearchRequest> {
    pub index: Arc<LiveIndex>,
    pub request: Q,
    /// The arguments from which `request` was parsed.
    pub args: ArgVec,
    /// The ACL key patterns that the user may read, or `None` if the user may read all keys.
    pub patterns: Option<Vec<Box<[u8]>>>,
    pub deadline: Deadline,
}

impl<Q> PreparedQuery<Q> {
    /// Parses `args` into a new query with the same index, permissions and deadline.
    pub(crate) fn other<O: ShardRequest>(&self, args: ArgVec) -> Result<PreparedQuery<O>> {
        self.other_in(self.index.clone(), args)
    }

    /// Like [`PreparedQuery::other`], but uses `index` instead of this query's index.
    pub(crate) fn other_in<O: ShardRequest>(
        &self,
        index: Arc<LiveIndex>,
        args: ArgVec,
    ) -> Result<PreparedQuery<O>> {
        let request = O::parse(&index.definition, &args.as_argv().iter().collect::<Vec<_>>())?;
        let patterns = self.patterns.clone();
        let deadline = self.deadline.clone();
        Ok(PreparedQuery { index, request, args, patterns, deadline })
    }
}

/// Whether a command searches only this node or all shards.
#[derive(Clone, Copy)]
pub enum ShardScope {
    Here(IndexerLockMode),
    /// Search all shards. If `reads_here` is set, a replica searches its own data instead of querying its master,
    /// unless the master is migrating or importing a slot key by key.
    AllShards {
        reads_here: bool,
    },
}

pub(crate) type KeySet = BTreeSet<Vec<u8>>;

/// The keys that this node's part of a search covers.
pub struct KeyScope<'s> {
    pub slots: &'s SlotSet,
    /// The keys to skip because another node has already counted them.
    pub excluded: &'s KeySet,
    /// The slots that are being migrated to another node key by key.
    pub migrating: SlotSet,
    /// The keys in `migrating` slots that this search has counted, which the migration target must not count again.
    pub counted: RefCell<KeySet>,
}

impl KeyScope<'_> {
    /// Whether [`KeyScope::accept`] can be skipped, because it would accept every document and record none.
    pub(crate) fn covers(&self, index: &Index) -> bool {
        self.excluded.is_empty()
            && index.is_within(|slot| self.slots.contains(slot) && !self.migrating.contains(slot))
    }

    /// Whether a matching key is in scope. If it is, and its slot is migrating, also adds it to `counted`.
    pub(crate) fn accept(&self, key: &[u8]) -> bool {
        let slot = Slot::of(key);
        let is_inside = self.slots.contains(slot) && !self.excluded.contains(key);
        if is_inside && self.migrating.contains(slot) {
            self.counted.borrow_mut().insert(key.to_vec());
        }
        is_inside
    }
}
