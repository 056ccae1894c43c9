//! The state, and the questions that apply in both roles.

use crate::address::Address;
use crate::event::Facts;
use crate::history::History;
use crate::lineage::{Lineage, LineageTerm};
use crate::peers::Peers;
use crate::record::{MissingWrites, RestartRecord, ShutdownKind};
use crate::rules::PLANNED_START_MS;
use crate::run::Run;

/// What one process knows about the origin of its dataset.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct Recovery {
    pub(crate) is_cluster: bool,
    /// The previous process's record.
    pub(crate) last: RestartRecord,
    pub(crate) history: History,
    pub(crate) role: Role,
    pub(crate) loaded: LoadedFiles,
    pub(crate) last_override: OperatorOverride,
    pub(crate) peers: Peers,
    /// This node is a former master that has not accepted another master's data.
    pub(crate) was_master: bool,
    /// The Unix time at which this node last served as a master. Cleared by a sync.
    pub(crate) served_ms: Option<i64>,
    /// The Unix time at which this node last heard from a previous master. Cleared by a sync.
    pub(crate) linked_ms: Option<i64>,
    /// This process has served the slots of a cluster.
    pub(crate) has_served: bool,
    /// The latest processes that this node has known as its master, oldest first.
    pub(crate) master_runs: Vec<Run>,
    /// The last position at which this master's dataset was seen to be empty, and [`Facts::changes`] at that position.
    pub(crate) empty: Option<(LineageTerm, u64)>,
    /// The dataset is blank until [`Facts::changes`] exceeds this value.
    pub(crate) blank_until: Option<u64>,
    /// Whether any master or replica of this process may persist its data. `None` until one has connected.
    pub(crate) has_persistent_peer: Option<bool>,
    pub(crate) shares_password: bool,
}

/// The states of the diagram on the crate's front page.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Standing {
    /// A restarted master, that a replica with newer data can still refuse.
    Provisional,
    /// A master with files that an operator has chosen, and that no client or replica has used yet.
    Chosen,
    Settled,
    /// A replica that compares lineages before each sync, or that an operator has told to accept its master.
    Undecided,
    /// A replica that keeps its dataset, because it is newer than the master's.
    Refusing,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Role {
    Master(Master),
    Replica(Replica),
}

impl Default for Role {
    fn default() -> Role {
        Role::Master(Master::default())
    }
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Master {
    /// The master that this node replaced. It is forgotten after `predecessor_until_ms`, unless this node may lack data.
    pub predecessor: Option<String>,
    pub predecessor_until_ms: i64,
    /// The offset at which this node was promoted.
    pub promoted_at: u64,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Replica {
    /// `None` while a cluster replica starts.
    pub master: Option<String>,
    /// The master whose dataset this node has a copy of: the one that it synced from, or that master's successor.
    pub source: Option<String>,
    pub consent: Consent,
    /// The master's process whose dataset this node has accepted in the last comparison.
    pub accepted: Option<Run>,
    /// This process has synced with the current master, and has not discarded that dataset since.
    pub was_linked: bool,
}

impl Replica {
    /// Whether the dataset is a copy of the current master's.
    pub(crate) fn has_history(&self) -> bool {
        self.master.is_some() && self.master == self.source
    }
}

/// Whether the master's dataset may replace a replica's.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) enum Consent {
    /// The two nodes compare their lineages before each sync.
    #[default]
    Undecided,
    /// `replid` identifies a refused Redis or Valkey master.
    Refused { replid: String },
    /// An operator has accepted the master's dataset.
    Given,
}

/// The data files that were loaded at startup.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct LoadedFiles {
    pub at_ms: Option<i64>,
    /// The value of [`Facts::changes`] before the first client write.
    pub changes: u64,
    /// `None` once the dataset has been accepted as if the files had all writes.
    pub missing: MissingWrites,
    /// The files contained every write that the previous process acknowledged under synchronous replication, or an
    /// operator has declared them authoritative.
    pub is_intact: bool,
    pub claim: FileClaim,
}

/// Why the loaded files may be worth keeping. Each flag is false if they had no data, and is cleared by a sync.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct FileClaim {
    /// This node started as a master, or as a former master that had not accepted another master's data.
    pub as_master: bool,
    /// The files do not belong to a replication history that this node has recorded.
    pub are_foreign: bool,
    /// The files are an AOF that continues after its last seal, so the lineage does not cover all of its writes.
    pub are_open_ended: bool,
    /// Clients have written to this node since it loaded the files.
    pub have_new_writes: bool,
}

/// The last time that an operator declared this process's dataset authoritative.
///
/// A command gives the node a new epoch, so any later epoch overrides it. A restore marker has no epoch. Instead, its node
/// takes over from any master whose last override is older than the marker. Once the node is confirmed as the master, it
/// has the newest epoch.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) enum OperatorOverride {
    #[default]
    None,
    UnusedMarker(i64),
    /// A command, or a marker that is used up.
    Epoch(i64),
}

impl OperatorOverride {
    pub(crate) fn age_ms(self, facts: &Facts) -> Option<i64> {
        match self {
            OperatorOverride::None => None,
            OperatorOverride::UnusedMarker(at_ms) | OperatorOverride::Epoch(at_ms) => {
                Some(facts.now_ms - at_ms)
            }
        }
    }
}

impl Recovery {
    /// Creates the state of a new process. `replicaof` is the configured master. If it is no former peer, the server has
    /// left its replication group.
    pub fn new(
        history: History,
        is_cluster: bool,
        last: RestartRecord,
        replicaof: Option<Address>,
    ) -> Recovery {
        let stays = replicaof.map_or(last.was_master, |master| last.peers.former.contains(&master));
        Recovery {
            is_cluster,
            history,
            peers: if stays {
                Peers { replicas: Vec::new(), ..last.peers.clone() }
            } else {
                Peers::default()
            },
            was_master: last.was_master,
            blank_until: (last.lineage.is_blank || last.lineage.terms.is_empty()).then_some(0),
            shares_password: last.shares_password,
            last,
            ..Recovery::default()
        }
    }

    pub fn history(&self) -> &History {
        &self.history
    }

    pub fn peers(&self) -> &Peers {
        &self.peers
    }

    /// Returns the previous process's record.
    pub fn last(&self) -> &RestartRecord {
        &self.last
    }

    pub fn standing(&self) -> Standing {
        match &self.role {
            Role::Replica(Replica { consent: Consent::Refused { .. }, .. }) => Standing::Refusing,
            Role::Replica(_) => Standing::Undecided,
            Role::Master(_) if self.history.is_provisional => Standing::Provisional,
            Role::Master(_) if self.history.is_settled() => Standing::Settled,
            Role::Master(_) => Standing::Chosen,
        }
    }

    pub fn is_replica(&self) -> bool {
        self.replica().is_some()
    }

    pub(crate) fn replica(&self) -> Option<&Replica> {
        if let Role::Replica(replica) = &self.role { Some(replica) } else { None }
    }

    /// Returns the master that the dataset came from: a replica's source, or a master's predecessor.
    pub(crate) fn source(&mut self) -> &mut Option<String> {
        match &mut self.role {
            Role::Master(master) => &mut master.predecessor,
            Role::Replica(replica) => &mut replica.source,
        }
    }

    /// Whether this node is in a cluster, or monitored by Sentinels.
    pub fn is_member(&self, facts: &Facts) -> bool {
        self.is_cluster || facts.rules.is_some()
    }

    pub fn lineage(&self, facts: &Facts) -> Lineage {
        self.lineage_after(self.history.received_past(facts.offset), facts)
    }

    /// Returns the lineage that consists of `past` and the current term.
    pub(crate) fn lineage_after(&self, past: Lineage, facts: &Facts) -> Lineage {
        let History { is_provisional, ids, .. } = &self.history;
        let mut lineage = Lineage { is_blank: self.is_blank(facts), ..past };
        if facts.is_logging || self.is_replica() {
            lineage.push(LineageTerm {
                is_provisional: *is_provisional,
                ..LineageTerm::new(&ids.replid, facts.offset)
            });
        }
        if !is_provisional || self.is_replica() {
            lineage.has_keys = facts.has_data;
        }
        lineage
    }

    pub(crate) fn is_blank(&self, facts: &Facts) -> bool {
        self.blank_until.is_some_and(|changes| facts.changes <= changes) && !facts.has_data
    }

    /// Whether clients have written since startup. `changes` is [`Facts::changes`].
    ///
    /// A restarted cluster master accepts functions and index definitions before it serves its slots. They do not count:
    /// a master that lost its keys would settle its term, and a replica could discard its own keys to sync with it.
    pub fn has_written(&self, changes: u64) -> bool {
        !self.awaits_replicas() && changes != self.loaded.changes
    }

    /// Whether this cluster master has yet to serve its slots after a restart.
    pub(crate) fn awaits_replicas(&self) -> bool {
        self.is_cluster && self.standing() == Standing::Provisional && !self.has_served
    }

    /// Returns the writes that this master may have lost in its restart, while its term is provisional.
    pub fn missing_writes(&self) -> MissingWrites {
        if self.standing() == Standing::Provisional { self.loaded.missing } else { MissingWrites::None }
    }

    /// Whether this master may lack more than its latest writes. Only then does it wait for other nodes without a limit.
    pub fn may_lack_data(&self) -> bool {
        self.missing_writes() == MissingWrites::Any
    }

    /// Whether this replica is a former master that has not accepted another master's data.
    pub fn is_former_master(&self) -> bool {
        self.is_replica() && self.was_master
    }

    /// Like [`Recovery::missing_writes`], but also for a former master.
    pub fn missing_own_writes(&self) -> MissingWrites {
        if self.is_former_master() { self.loaded.missing } else { self.missing_writes() }
    }

    pub fn has_intact_files(&self) -> bool {
        self.loaded.is_intact
    }

    pub fn has_unused_marker(&self) -> bool {
        matches!(self.last_override, OperatorOverride::UnusedMarker(_))
    }

    /// Whether this node was shut down cleanly and no node in its shard persists data. If so, there is no need to wait
    /// for offline nodes, because they will come back empty.
    pub fn is_stopped_cache(&self) -> bool {
        self.last.is_cache && self.last.shutdown != ShutdownKind::Open
    }

    /// Whether this node has just started after a clean shutdown that saved its data. This suggests a planned restart, in
    /// which the other nodes may be about to start too.
    pub fn is_planned_start(&self, now_ms: i64) -> bool {
        self.last.shutdown == ShutdownKind::Saved
            && self.loaded.at_ms.is_none_or(|at_ms| now_ms - at_ms < PLANNED_START_MS)
    }

    /// Whether this node's `requirepass` is also valid on its master, so that it can stand in for an unset `masterauth`.
    pub fn shares_password(&self) -> bool {
        self.shares_password
    }

    /// Returns the replication IDs that the dataset has had, including those recorded by the previous process.
    pub fn known_replids(&self, facts: &Facts) -> Vec<String> {
        let terms = self.lineage(facts).terms.into_iter().chain(self.last.lineage.terms.iter().cloned());
        terms.map(|term| term.replid).collect()
    }

    /// Whether to tell the Sentinels about a server that announces itself with these replication IDs.
    ///
    /// Once a master has seen as many replicas as before its restart, it ignores further servers, because they may be
    /// clones started from a copy of its data. It still reports an overruled peer, so that the Sentinels demote that peer.
    pub fn expects(&self, facts: &Facts, address: &Address, replids: &str) -> bool {
        let known = self.known_replids(facts);
        replids.split(',').any(|replid| known.iter().any(|own| own == replid))
            && (self.peers.overruled.contains(address) || self.is_replica() || self.misses_replica())
    }

    /// Whether fewer replicas have connected than this server had before its restart.
    pub(crate) fn misses_replica(&self) -> bool {
        self.last.rules.is_some_and(|rules| self.peers.replicas.len() < rules.replicas)
    }
}
