//! Gives the changes of the catalog one order. A master changes it only during its *turn*, which the owners of slots grant.
//!
//! ```text
//! FT._SHARD DIGEST sender BEGIN version digest  ─▶ [the last version so far, the catalog if it differs]
//! FT._MERGE records                                the change, made from all these catalogs
//! FT._SHARD DIGEST sender END version           ─▶ 1, unless a later turn has begun
//! ```
//!
//! A node grants only a version above all that it knows. So if a majority answers END with 1, each later turn sees the change, and
//! each earlier one has a lower version. An earlier release answers BEGIN with its digest, and only stores the change.

use crate::spread::TIMEOUT_MS;
use crate::{Deadline, Result, SearchError, Searches, messages};
use cluster::Routing;
use cluster_bus::{NodeId, RouteNode};
use os::clock;
use parking_lot::Mutex;
use persistence::aof::wrapped;
use persistence::index_catalog::{Catalog, Edit, FIRST_CLUSTER_VERSION, Kind};
use protocol::number::parse_u64;
use protocol::{Args, Reply, ReplyError, Value};
use stats::ThreadStats;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use store::IndexSet;

/// After this time, another master may begin a turn. The first one then gets no confirmation.
const TURN_MS: i64 = 3000;
/// A change waits this long for its turn, and again for the nodes that have granted it.
const PATIENCE_MS: u64 = 5000;
const RETRY: Duration = Duration::from_millis(2);

#[derive(Default)]
pub(crate) struct Turns {
    /// Held while this node makes a change.
    own: Mutex<()>,
    last: Mutex<Grant>,
    /// Counts the changes for the save points. It is written with exclusive access.
    stats: OnceLock<Arc<ThreadStats>>,
}

#[derive(Default)]
struct Grant {
    version: u64,
    /// The master whose turn has not ended, and a time of the steady clock until which others wait for it.
    holder: Option<(NodeId, i64)>,
}

impl Grant {
    /// Returns the last version so far. The turn is granted if `version` is greater.
    fn begin(&mut self, sender: NodeId, version: u64, catalog: &Catalog) -> Result<u64> {
        let (now_ms, last) = (clock::steady_ms(), self.version.max(catalog.last_version()));
        if self.holder.is_some_and(|(holder, until_ms)| holder != sender && now_ms < until_ms) {
            return Err(SearchError::Unsettled);
        }
        if version > last {
            *self = Grant { version, holder: Some((sender, now_ms + TURN_MS)) };
        }
        Ok(last)
    }

    fn end(&mut self, version: u64) -> bool {
        self.holder.take_if(|_| self.version == version);
        self.version == version
    }
}

/// One attempt of this node.
struct Turn<'t> {
    searches: &'t Searches,
    routing: &'t Routing,
    version: u64,
    /// The number of owners that have search, or do not answer.
    voters: usize,
    /// Those that have taken part in each step so far.
    granting: Vec<&'t RouteNode>,
    of_earlier_release: Vec<&'t RouteNode>,
}

impl Searches {
    /// Returns a version above all known ones. The time only keeps versions from being used again after all nodes have lost them.
    pub fn next_version(&self) -> u64 {
        let lowest = if self.is_unattached() {
            0
        } else {
            FIRST_CLUSTER_VERSION
                .max(clock::now_ms().max(0) as u64)
                .max(self.turns.last.lock().version.saturating_add(1))
        };
        self.data.indexes.current().catalog.last_version().saturating_add(1).max(lowest)
    }

    /// Calls `edit` with all confirmed changes, and brings its edits to all masters that answer.
    pub fn change_catalog<T>(&self, edit: impl FnOnce(&IndexSet) -> Result<(Vec<Edit>, T)>) -> Result<T> {
        let (deadline, own, mut last_version) = (Deadline::after(PATIENCE_MS), self.turns.own.lock(), 0u64);
        loop {
            let claim = self.claims.of(self.routing().ok_or(SearchError::ClusterDown)?);
            let routing = &claim.routing;
            let mut owners: Vec<_> = claim.owners.iter().map(|&owner| routing.node(owner)).collect();
            if owners.is_empty() {
                owners.extend(routing.nodes.iter().filter(|node| node.is_master));
            }
            // All masters ask in the same order, so that one of them succeeds.
            owners.sort_by_key(|node| node.id);
            last_version = last_version.saturating_add(1).max(self.next_version());
            let mut turn = Turn {
                searches: self,
                routing,
                version: last_version,
                voters: owners.len(),
                granting: Vec::new(),
                of_earlier_release: Vec::new(),
            };
            if let Err(error) = turn.begin(&owners, &mut last_version) {
                turn.end();
                if deadline.has_passed() || !matches!(error, SearchError::Unsettled) {
                    return Err(error);
                }
                std::thread::sleep(RETRY);
                continue;
            }
            let before = self.data.indexes.current();
            let result =
                edit(&before).and_then(|(edits, value)| turn.commit(&before.catalog, edits).map(|()| value));
            let is_confirmed = turn.end();
            drop(own);
            self.spread_catalog();
            return result.and_then(|value| is_confirmed.then_some(value).ok_or(SearchError::Unconfirmed));
        }
    }

    /// Answers `FT._SHARD DIGEST [sender [question]]`. A sender must be known: after a reset, the old cluster still calls.
    pub fn answer_about_catalog(&self, args: &mut Args<'_>, reply: &mut Reply<'_>) -> Result<()> {
        let is_known = |id: &NodeId| {
            self.routing().is_some_and(|routing| {
                routing.myself().is_master && routing.nodes.iter().any(|node| node.id == *id)
            })
        };
        let sender =
            args.next_opt().map(|id| NodeId::parse(id).filter(is_known).ok_or(SearchError::Unsettled));
        match (sender.transpose()?, args.next_opt()) {
            (_, None) => reply.bulk(self.data.indexes.current().digest()),
            (Some(sender), Some(b"BEGIN")) => {
                let (version, digest, mut grant) = (args.u64()?, args.bytes()?, self.turns.last.lock());
                let set = self.data.indexes.current();
                let last_version = grant.begin(sender, version, &set.catalog)?;
                reply.array(2);
                reply.text(&last_version.to_string());
                reply.bulk(&if digest == set.digest() {
                    Catalog::default().encode()
                } else {
                    set.catalog.encode()
                });
            }
            (_, Some(b"END")) => reply.integer(self.turns.last.lock().end(args.u64()?).into()),
            (_, Some(b"IDLE")) => reply
                .integer(self.data.indexes.current().get(args.bytes()?).map_or(0, |index| index.idle_ms())),
            _ => return Err(ReplyError::SYNTAX.into()),
        }
        Ok(())
    }

    /// Counts changes for the save points. Requires: exclusive access.
    pub(crate) fn count_changes(&self, count: u64) {
        self.turns.stats.get_or_init(|| self.data.stats.thread()).changes.add(count);
    }

    /// Calls `write` with exclusive access, if this node may write. Then merges and logs the records that it returns.
    pub(crate) fn write_here(&self, write: impl FnOnce() -> Result<Catalog>) -> Result<()> {
        let exclusive = self.data.gate.enter_exclusive();
        if self.data.is_replica() || self.data.are_writes_paused() || self.data.loading.is_alone() {
            return Err(SearchError::Unsettled);
        }
        let taken = self.data.merge_indexes(write()?);
        if !taken.is_empty() {
            self.count_changes(1);
            self.data.log_own(&exclusive.proof().into(), [(0, wrapped::merge_catalog(&taken.encode()))]);
        }
        Ok(())
    }
}

impl<'t> Turn<'t> {
    fn is_other(&self, node: &RouteNode) -> bool {
        node.id != self.routing.myself().id
    }

    fn has_majority(&self) -> bool {
        self.voters == 0 || 2 * (self.granting.len() + self.of_earlier_release.len()) > self.voters
    }

    /// Asks each owner, and takes the records that this node lacks. Raises `last_version` if an owner knows a later one.
    fn begin(&mut self, owners: &[&'t RouteNode], last_version: &mut u64) -> Result<()> {
        let mut shortage = SearchError::ClusterDown;
        for &node in owners.iter().filter(|node| !node.failed) {
            match self.ask(node) {
                Ok(Some((last, _))) if last >= self.version => {
                    *last_version = last;
                    return Err(SearchError::Unsettled);
                }
                Ok(Some((_, catalog))) => {
                    self.granting.push(node);
                    if !catalog.is_empty() {
                        self.searches.write_here(|| Ok(catalog))?;
                    }
                }
                Ok(None) => self.of_earlier_release.push(node),
                Err(SearchError::NoSearch { .. }) => self.voters -= 1,
                Err(error @ SearchError::Silent { .. }) => shortage = error,
                Err(error) => return Err(error),
            }
        }
        if self.has_majority() { Ok(()) } else { Err(shortage) }
    }

    /// Returns the answer to BEGIN, or `None` from an earlier release.
    fn ask(&self, node: &RouteNode) -> Result<Option<(u64, Catalog)>> {
        let (searches, version) = (self.searches, self.version.to_string());
        let set = searches.data.indexes.current();
        if !self.is_other(node) {
            return Ok(Some((
                searches.turns.last.lock().begin(node.id, self.version, &set.catalog)?,
                Catalog::default(),
            )));
        }
        let deadline = Deadline::after(2 * TIMEOUT_MS);
        searches.ask_about_catalog(node, &[b"BEGIN", version.as_bytes(), set.digest()], &deadline).reply(
            |value| match value.items() {
                [last, catalog] => {
                    Some(Some((parse_u64(last.bytes()?)?, Catalog::decode(catalog.bytes()?)?)))
                }
                _ => value.bytes().map(|_| None),
            },
        )
    }

    /// Stores the edits, unless an owner could not search with them.
    fn commit(&mut self, before: &Catalog, edits: Vec<Edit>) -> Result<()> {
        let records = Catalog::of_edits(edits, self.version);
        if let Some(node) = self.of_earlier_release.first()
            && records.iter(Kind::Synonyms).next().is_some()
        {
            return Err(SearchError::Outdated(node.id));
        }
        self.store(&records)?;
        // Only the node itself can tell whether its release has all options of a definition.
        let (set, deadline) = (self.searches.data.indexes.current(), Deadline::after(PATIENCE_MS));
        for index in records.iter(Kind::Index).filter_map(|(name, _)| set.get(name)) {
            let ask =
                |node| self.searches.send(node, &messages::ask_info(index), &deadline).reply(|_| Some(()));
            if let Some(&node) =
                self.of_earlier_release.iter().find(|node| matches!(ask(node), Err(SearchError::OtherIndex)))
            {
                self.store(&before.with_version(&records, self.version.saturating_add(1)))?;
                return Err(SearchError::Outdated(node.id));
            }
        }
        Ok(())
    }

    fn store(&mut self, records: &Catalog) -> Result<()> {
        if records.is_empty() {
            return Ok(());
        }
        let searches = self.searches;
        searches.write_here(|| Ok(records.clone()))?;
        let (command, deadline) =
            (peers::command(&[b"FT._MERGE", &records.encode()]), Deadline::after(PATIENCE_MS));
        let others = self.granting.iter().chain(&self.of_earlier_release).filter(|node| self.is_other(node));
        let calls: Vec<_> = others.map(|node| (node.id, searches.send(node, &command, &deadline))).collect();
        let mut result = Ok(());
        for (id, call) in calls {
            match call.reply(|_| Some(())) {
                Ok(()) => {}
                Err(error @ SearchError::Refused { .. }) => result = Err(error),
                Err(_) => {
                    self.granting.retain(|node| node.id != id);
                    self.of_earlier_release.retain(|node| node.id != id);
                }
            }
        }
        result
    }

    /// Returns whether a majority has confirmed the turn.
    fn end(mut self) -> bool {
        let (searches, version, deadline) =
            (self.searches, self.version.to_string(), Deadline::after(PATIENCE_MS));
        let ask = |node| searches.ask_about_catalog(node, &[b"END", version.as_bytes()], &deadline);
        let calls: Vec<_> =
            self.granting.iter().map(|&node| (node, self.is_other(node).then(|| ask(node)))).collect();
        self.granting.clear();
        for (node, call) in calls {
            let is_confirmed = match call {
                Some(call) => matches!(call.reply(Value::integer), Ok(1)),
                None => searches.turns.last.lock().end(self.version),
            };
            self.granting.extend(is_confirmed.then_some(node));
        }
        self.has_majority()
    }
}
