//! The state machine of the master that proposes a change to the index catalog. The master first needs a *turn*: a
//! versioned, temporary lock granted by a majority of the *owners*, the masters that own slots.

use crate::{Result, SearchError};
use cluster_bus::NodeId;
use persistence::index_catalog::IndexCatalog;
use std::collections::BTreeMap;

/// How long a change keeps trying to acquire a turn.
const TIMEOUT_MS: i64 = 5000;

/// What the master must do next. Each variant links to the method that accepts its result.
pub(crate) enum CatalogChangeAction {
    /// Find the owners of slots: [`CatalogChange::start`].
    Start,
    /// Ask an owner for the turn: [`CatalogChange::voted`].
    Begin(NodeId),
    /// Merge these catalogs into the local one: [`CatalogChange::learned`].
    Learn(Vec<IndexCatalog>),
    /// Compute the change from the merged catalog, and store it locally: [`CatalogChange::edited`].
    Edit,
    /// Send records to owners: [`CatalogChange::stored`].
    Store(Vec<(NodeId, IndexCatalog)>),
    /// Ask these owners to confirm the turn: [`CatalogChange::ended`].
    End(Vec<NodeId>),
    Finish(Result<()>),
}

/// An owner's response: the highest version it had seen before the request, and its catalog.
pub(crate) type Vote = (u64, IndexCatalog);

/// The phase of the current attempt.
///
/// ```text
///  Idle ─▶ Asking ─▶ Learning ─▶ Editing ─▶ Storing ─▶ Ending ─▶ Idle, with a result
///   ▲        ╰──────────┤           ╰── an error ───────▲
///   ╰── Yielding ◀──────╯ no turn
/// ```
#[derive(Default)]
enum CatalogChangePhase {
    #[default]
    Idle,
    /// Waiting for a vote from the last node in `unanswered`. `shortage` is the error to report if no majority
    /// responds.
    Asking {
        unanswered: Vec<NodeId>,
        shortage: SearchError,
    },
    Learning,
    Editing {
        before: IndexCatalog,
    },
    Storing,
    Ending(Result<()>),
    /// Releasing the grants without having changed anything, so that another attempt can follow.
    Yielding(SearchError),
}

/// The state of one catalog change, across all of its attempts.
#[derive(Default)]
pub(crate) struct CatalogChange {
    phase: CatalogChangePhase,
    /// The start time on the steady clock.
    began_ms: i64,
    version: u64,
    /// The highest version that this change has proposed or seen in a response.
    last_version: u64,
    /// The number of owners that count toward the quorum: all except those known not to support search.
    voters: usize,
    /// The owners that granted the turn and have responded to every step since, with their catalogs.
    granting: BTreeMap<NodeId, IndexCatalog>,
}

impl CatalogChange {
    /// Creates a change. The caller must begin by performing [`CatalogChangeAction::Start`].
    pub(crate) fn new(now_ms: i64) -> CatalogChange {
        CatalogChange { began_ms: now_ms, ..CatalogChange::default() }
    }

    pub(crate) fn version(&self) -> u64 {
        self.version
    }

    /// Begins an attempt. `owners` is the number of slot owners, and `reachable` lists those that have not failed.
    pub(crate) fn start(
        &mut self,
        owners: usize,
        mut reachable: Vec<NodeId>,
        lowest_version: u64,
    ) -> CatalogChangeAction {
        debug_assert!(matches!(self.phase, CatalogChangePhase::Idle) && reachable.len() <= owners);
        let version = self.last_version.saturating_add(1).max(lowest_version);
        *self = CatalogChange {
            version,
            last_version: version,
            voters: owners,
            ..CatalogChange::new(self.began_ms)
        };
        // All masters ask the owners in the same order. Competing masters then conflict at the first owner, and one of
        // them wins, instead of splitting the votes.
        reachable.sort_unstable_by(|a, b| b.cmp(a));
        self.ask_next(reachable, SearchError::ClusterDown)
    }

    fn ask_next(&mut self, unanswered: Vec<NodeId>, shortage: SearchError) -> CatalogChangeAction {
        if let Some(&node) = unanswered.last() {
            self.phase = CatalogChangePhase::Asking { unanswered, shortage };
            return CatalogChangeAction::Begin(node);
        }
        if !self.is_majority(self.granting.len()) {
            return self.end(CatalogChangePhase::Yielding(shortage));
        }
        self.phase = CatalogChangePhase::Learning;
        CatalogChangeAction::Learn(self.granting.values().cloned().collect())
    }

    pub(crate) fn voted(&mut self, vote: Result<Vote>) -> CatalogChangeAction {
        let CatalogChangePhase::Asking { mut unanswered, mut shortage } = std::mem::take(&mut self.phase)
        else {
            unreachable!("no owner was asked")
        };
        let node = unanswered.pop().expect("it was asked");
        match vote {
            Ok((last_version, _)) if last_version >= self.version => {
                return self.yield_to(last_version);
            }
            Ok((_, catalog)) => _ = self.granting.insert(node, catalog),
            Err(SearchError::NoSearch { .. }) => self.voters -= 1,
            Err(error @ SearchError::Silent { .. }) => shortage = error,
            Err(error) => return self.end(CatalogChangePhase::Yielding(error)),
        }
        self.ask_next(unanswered, shortage)
    }

    /// Handles the result of [`CatalogChangeAction::Learn`]: the merged catalog.
    pub(crate) fn learned(&mut self, catalog: Result<IndexCatalog>) -> CatalogChangeAction {
        debug_assert!(matches!(self.phase, CatalogChangePhase::Learning));
        match catalog {
            Ok(before) if before.last_version() >= self.version => self.yield_to(before.last_version()),
            Ok(before) => {
                self.phase = CatalogChangePhase::Editing { before };
                CatalogChangeAction::Edit
            }
            Err(error) => self.end(CatalogChangePhase::Yielding(error)),
        }
    }

    /// Handles the result of [`CatalogChangeAction::Edit`]: the new records. Each owner is also sent any older records that it
    /// lacks, because the change may depend on a record that has not reached a majority.
    pub(crate) fn edited(&mut self, records: Result<IndexCatalog>) -> CatalogChangeAction {
        let CatalogChangePhase::Editing { before } =
            std::mem::replace(&mut self.phase, CatalogChangePhase::Storing)
        else {
            unreachable!("there is no turn")
        };
        let records = match records {
            Ok(records) => records,
            Err(error) => return self.end(CatalogChangePhase::Ending(Err(error))),
        };
        debug_assert!(records.is_empty() || records.last_version() == self.version);
        let granting = self.granting.iter().map(|(&node, theirs)| {
            let mut missing = records.clone();
            if theirs.checksum() != before.checksum() {
                missing.merge(theirs.clone().merge(before.clone()));
            }
            (node, missing)
        });
        CatalogChangeAction::Store(granting.filter(|(_, records)| !records.is_empty()).collect())
    }

    /// Handles the result of [`CatalogChangeAction::Store`]: the owners that may not have stored the records.
    pub(crate) fn stored(&mut self, failures: Vec<(NodeId, SearchError)>) -> CatalogChangeAction {
        debug_assert!(matches!(self.phase, CatalogChangePhase::Storing));
        let mut result = Ok(());
        for (node, error) in failures {
            if let SearchError::Refused { .. } = error {
                result = Err(error);
            } else {
                self.granting.remove(&node);
            }
        }
        self.end(CatalogChangePhase::Ending(result))
    }

    pub(crate) fn ended(&mut self, confirmations: usize, now_ms: i64) -> CatalogChangeAction {
        debug_assert!(confirmations <= self.granting.len());
        match std::mem::take(&mut self.phase) {
            CatalogChangePhase::Yielding(SearchError::Unsettled) if now_ms - self.began_ms <= TIMEOUT_MS => {
                CatalogChangeAction::Start
            }
            CatalogChangePhase::Yielding(error) | CatalogChangePhase::Ending(Err(error)) => {
                CatalogChangeAction::Finish(Err(error))
            }
            CatalogChangePhase::Ending(Ok(())) if self.is_majority(confirmations) => {
                CatalogChangeAction::Finish(Ok(()))
            }
            CatalogChangePhase::Ending(Ok(())) => CatalogChangeAction::Finish(Err(SearchError::Unconfirmed)),
            _ => unreachable!("the turn is not ending"),
        }
    }

    fn is_majority(&self, granting: usize) -> bool {
        self.voters == 0 || 2 * granting > self.voters
    }

    fn yield_to(&mut self, later_version: u64) -> CatalogChangeAction {
        self.last_version = later_version;
        self.end(CatalogChangePhase::Yielding(SearchError::Unsettled))
    }

    fn end(&mut self, phase: CatalogChangePhase) -> CatalogChangeAction {
        self.phase = phase;
        CatalogChangeAction::End(self.granting.keys().copied().collect())
    }
}
