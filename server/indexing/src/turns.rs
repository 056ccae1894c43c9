//! Runs the [catalog change protocol](crate::order), providing its networking and clocks. A master changes the catalog
//! of index definitions only during its *turn*: a versioned, temporary lock granted by a majority of the slot owners.
//!
//! ```text
//! FT._SHARD DIGEST sender BEGIN version checksum  ─▶ [the last version so far, the catalog or "" if it is equal]
//! FT._MERGE records                                  the change, made from all these catalogs
//! FT._SHARD DIGEST sender END version             ─▶ 1, unless a later turn has begun
//! ```

use crate::catalog_sync::TIMEOUT_MS;
use crate::order::{CatalogChange, CatalogChangeAction, Vote, Voter};
use crate::{Deadline, Result, SearchError, SearchService};
use cluster::Routing;
use cluster_bus::{NodeId, RouteNode};
use os::clock;
use parking_lot::Mutex;
use persistence::aof::wrapped;
use persistence::index_catalog::{CatalogEdit, FIRST_CLUSTER_VERSION, IndexCatalog};
use protocol::number::parse_u64;
use protocol::{Args, ReplyError, ReplyWriter, Value};
use stats::ThreadStats;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use store::IndexSet;

/// How long to wait for the nodes that granted a turn to answer FT._MERGE or END.
const CONFIRM_TIMEOUT_MS: u64 = 5000;
const RETRY: Duration = Duration::from_millis(2);

pub(crate) struct ChangeCoordinator {
    /// Held while this node makes a change.
    own: Mutex<()>,
    voter: Mutex<Voter>,
    /// Counts changes toward the `save` rules. Updated only with exclusive access.
    stats: OnceLock<Arc<ThreadStats>>,
}

impl ChangeCoordinator {
    pub(crate) fn new() -> ChangeCoordinator {
        ChangeCoordinator {
            own: Mutex::default(),
            voter: Mutex::new(Voter::new(clock::now_ms())),
            stats: OnceLock::new(),
        }
    }

    pub(crate) fn has_granted(&self, version: u64) -> bool {
        self.voter.lock().has_granted(version)
    }

    /// Makes this replica refuse turns for all versions up to the current time, in case it is promoted. Versions are
    /// based on the wall clock, so its master may already have granted any of them, and no version may be granted
    /// twice.
    pub(crate) fn follow_master(&self) {
        *self.voter.lock() = Voter::new(clock::now_ms());
    }
}

/// One attempt at a catalog change. Carries out the actions that the protocol's state machine returns.
struct ChangeAttempt<'a> {
    searches: &'a SearchService,
    turn: &'a mut CatalogChange,
    routing: Arc<Routing>,
    /// The indexes that the change is based on. `records` holds the change itself.
    before: Arc<IndexSet>,
    records: IndexCatalog,
}

impl SearchService {
    /// Returns a catalog version higher than any that this node has seen.
    pub fn next_version(&self) -> u64 {
        let catalog = &self.data.indexes().current().catalog;
        if self.is_unattached() {
            return catalog.last_version().saturating_add(1);
        }
        self.turns.voter.lock().next_version(catalog, clock::now_ms()).max(FIRST_CLUSTER_VERSION)
    }

    /// Calls `edit` on a catalog that includes all confirmed changes, and propagates the resulting edits to all
    /// reachable masters.
    pub fn change_catalog<T>(
        &self,
        edit: impl FnOnce(&IndexSet) -> Result<(Vec<CatalogEdit>, T)>,
    ) -> Result<T> {
        let mut turn = CatalogChange::new(clock::steady_ms());
        let own = self.turns.own.lock();
        let mut edit = Some(edit);
        let mut value = None;
        let result = loop {
            let routing = self.routing().ok_or(SearchError::ClusterDown)?;
            let before = self.data.indexes().current();
            let attempt = ChangeAttempt {
                searches: self,
                turn: &mut turn,
                routing,
                before,
                records: IndexCatalog::default(),
            };
            let result = attempt.run(|set| {
                let (edits, made) = edit.take().expect("a turn has one edit")(set)?;
                value = Some(made);
                Ok(edits)
            });
            match result {
                Some(result) => break result,
                None => std::thread::sleep(RETRY),
            }
        };
        drop(own);
        if edit.is_none() {
            self.spread_catalog();
        }
        result.map(|()| value.expect("a confirmed turn has made its edit"))
    }

    /// Handles `FT._SHARD DIGEST [sender [request]]`. Unknown senders are rejected, because a node that has been reset
    /// still receives requests from its former cluster.
    pub fn answer_about_catalog(&self, args: &mut Args<'_>, reply: &mut ReplyWriter<'_>) -> Result<()> {
        let is_known = |id: &NodeId| {
            self.routing().is_some_and(|routing| {
                routing.myself().is_master && routing.nodes.iter().any(|node| node.id == *id)
            })
        };
        let sender =
            args.next_opt().map(|id| NodeId::parse(id).filter(is_known).ok_or(SearchError::Unsettled));
        match (sender.transpose()?, args.next_opt()) {
            (_, None) => reply.bulk(self.data.indexes().current().digest()),
            (Some(sender), Some(b"BEGIN")) => {
                let version = args.u64()?;
                let checksum = args.bytes()?;
                let (last_version, catalog) = self.vote(sender, version)?;
                let is_equal = checksum == catalog.checksum().to_be_bytes();
                reply.array(2);
                reply.text(&last_version.to_string());
                reply.bulk(&if is_equal { Vec::new() } else { catalog.encode() });
            }
            (Some(sender), Some(b"END")) => {
                reply.integer(self.turns.voter.lock().end(sender, args.u64()?).into())
            }
            (_, Some(b"IDLE")) => reply
                .integer(self.data.indexes().current().get(args.bytes()?).map_or(0, |index| index.idle_ms())),
            _ => return Err(ReplyError::SYNTAX.into()),
        }
        Ok(())
    }

    /// Votes on a BEGIN request. Returns the latest version so far and this node's catalog.
    fn vote(&self, sender: NodeId, version: u64) -> Result<(u64, IndexCatalog)> {
        let mut voter = self.turns.voter.lock();
        let catalog = self.data.indexes().current().catalog.clone();
        Ok((voter.begin(sender, version, &catalog, clock::steady_ms())?, catalog))
    }

    /// Counts changes for the save points. Requires: exclusive access.
    pub(crate) fn count_changes(&self, count: u64) {
        self.turns.stats.get_or_init(|| self.stats.thread()).changes.add(count);
    }

    /// Calls `write` with exclusive access, merges the returned records into the catalog, and propagates them to the
    /// AOF and replicas. Fails if this node cannot currently accept writes.
    pub(crate) fn write_here(&self, write: impl FnOnce() -> Result<IndexCatalog>) -> Result<()> {
        let exclusive = self.gate.enter_exclusive();
        if self.data.is_replica() || self.data.are_writes_paused() || self.data.loading().is_alone() {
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

impl ChangeAttempt<'_> {
    /// Runs the attempt and returns its result, or `None` if the caller must retry.
    fn run(mut self, mut edit: impl FnMut(&IndexSet) -> Result<Vec<CatalogEdit>>) -> Option<Result<()>> {
        let mut action = self.start();
        loop {
            action = match action {
                CatalogChangeAction::Begin(node) => self.turn.voted(self.ask(node)),
                CatalogChangeAction::Learn(catalogs) => self.learn(catalogs),
                CatalogChangeAction::Edit => {
                    let records = edit(&self.before).and_then(|edits| self.store_here(edits));
                    self.turn.edited(records)
                }
                CatalogChangeAction::Store(parts) => self.store(&parts),
                CatalogChangeAction::End(nodes) => self.end(&nodes),
                CatalogChangeAction::Start => return None,
                CatalogChangeAction::Finish(result) => return Some(result),
            };
        }
    }

    /// Looks up another node. Returns `None` for this node's own ID.
    fn other(&self, id: NodeId) -> Option<&RouteNode> {
        self.routing.nodes.iter().find(|node| node.id == id && id != self.routing.myself().id)
    }

    fn start(&mut self) -> CatalogChangeAction {
        let claim = self.searches.claims.of(self.routing.clone());
        let mut owners: Vec<_> = claim.owners.iter().map(|&owner| self.routing.node(owner)).collect();
        if owners.is_empty() {
            owners.extend(self.routing.nodes.iter().filter(|node| node.is_master));
        }
        let reachable = owners.iter().filter(|node| !node.failed).map(|node| node.id).collect();
        self.turn.start(owners.len(), reachable, self.searches.next_version())
    }

    fn ask(&self, id: NodeId) -> Result<Vote> {
        let searches = self.searches;
        let version = self.turn.version();
        let own = &self.before.catalog;
        let Some(node) = self.other(id) else {
            return searches.vote(id, version);
        };
        let version = version.to_string();
        let checksum = own.checksum().to_be_bytes();
        let deadline = Deadline::after(2 * TIMEOUT_MS);
        searches.ask_about_catalog(node, &[b"BEGIN", version.as_bytes(), &checksum], &deadline).reply(
            |value| {
                let [last, catalog] = value.items() else { return None };
                let catalog = match catalog.bytes()? {
                    b"" => own.clone(),
                    bytes => IndexCatalog::decode(bytes)?,
                };
                Some((parse_u64(last.bytes()?)?, catalog))
            },
        )
    }

    fn learn(&mut self, catalogs: Vec<IndexCatalog>) -> CatalogChangeAction {
        let indexes = self.searches.data.indexes();
        let mut others =
            catalogs.into_iter().filter(|other| other.checksum() != indexes.current().catalog.checksum());
        let result = others.try_for_each(|other| self.searches.write_here(|| Ok(other)));
        self.before = indexes.current();
        self.turn.learned(result.map(|()| self.before.catalog.clone()))
    }

    fn store_here(&mut self, edits: Vec<CatalogEdit>) -> Result<IndexCatalog> {
        self.records = IndexCatalog::of_edits(edits, self.turn.version());
        if !self.records.is_empty() {
            self.searches.write_here(|| Ok(self.records.clone()))?;
        }
        Ok(self.records.clone())
    }

    fn store(&mut self, parts: &[(NodeId, IndexCatalog)]) -> CatalogChangeAction {
        let failures = self.send_records(parts);
        let mut after = self.before.catalog.clone();
        after.merge(self.records.clone());
        let complete = parts.iter().filter(|(id, _)| failures.iter().all(|(failed, _)| failed != id));
        self.searches.sent.lock().extend(complete.map(|(id, _)| (*id, after.checksum())));
        self.turn.stored(failures)
    }

    /// Sends each owner its records, and returns the failures.
    fn send_records(&self, parts: &[(NodeId, IndexCatalog)]) -> Vec<(NodeId, SearchError)> {
        let deadline = Deadline::after(CONFIRM_TIMEOUT_MS);
        let send = |(id, records): &(NodeId, IndexCatalog)| {
            let node = self.other(*id)?;
            Some((
                *id,
                self.searches.send(node, &peers::command(&[b"FT._MERGE", &records.encode()]), &deadline),
            ))
        };
        let calls: Vec<_> = parts.iter().filter_map(send).collect();
        calls.into_iter().filter_map(|(id, call)| Some((id, call.reply(|_| Some(())).err()?))).collect()
    }

    fn end(&mut self, nodes: &[NodeId]) -> CatalogChangeAction {
        let searches = self.searches;
        let version = self.turn.version();
        let deadline = Deadline::after(CONFIRM_TIMEOUT_MS);
        let ask =
            |node| searches.ask_about_catalog(node, &[b"END", version.to_string().as_bytes()], &deadline);
        let calls: Vec<_> = nodes.iter().map(|&id| (id, self.other(id).map(ask))).collect();
        let answers = calls.into_iter().map(|(id, call)| match call {
            Some(call) => matches!(call.reply(Value::integer), Ok(1)),
            None => searches.turns.voter.lock().end(id, version),
        });
        self.turn.ended(answers.map(usize::from).sum(), clock::steady_ms())
    }
}
