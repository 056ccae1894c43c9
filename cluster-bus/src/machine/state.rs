//! The cluster state (`cluster_state` in CLUSTER INFO), as this node sees it.
//!
//! On a master, the state also depends on its *lease*: a time-limited promise from other nodes not to replace it.

use super::node::{Node, NodeIdx};
use super::{BusStateMachine, Cx, LogLevel, log};
use crate::flags::NodeFlags;
use crate::id::NodeId;
use recovery::RestartWaitReason;

/// How long a master waits after startup before serving clients, because a replica may have replaced it.
const WRITABLE_DELAY_MS: i64 = 2000;
/// How long after startup a master that is still not serving reports the reason.
const EXPLAIN_AFTER_MS: i64 = WRITABLE_DELAY_MS + 1000;
const MIN_REJOIN_DELAY_MS: i64 = 500;
const MAX_REJOIN_DELAY_MS: i64 = 5000;

#[derive(Default)]
pub(super) struct ClusterHealth {
    pub ok: bool,
    /// The number of masters with at least one slot. Only these masters vote.
    pub size: usize,
    /// When the server finished loading its data.
    ready_ms: Option<i64>,
    /// When this node finished loading after restarting as a master. Cleared once it serves with a lease.
    restarted_ms: Option<i64>,
    /// Why this node is not serving yet.
    pub restart_wait: Option<RestartWaitReason>,
    /// This process loaded an existing nodes.conf at startup.
    pub was_restored: bool,
    /// This node was a master with slots in nodes.conf, and has not served since.
    pub is_restarted_master: bool,
    /// This node restarted as a master that may lack data. The flag stays set even after the node accepts new writes.
    pub has_lacked_data: bool,
    /// The connected replicas that have named their node ID. Each has accepted this process's data.
    pub connected_replicas: Vec<NodeId>,
    /// This process was assigned its epoch as part of creating a cluster; see [`ClusterHealth::found_cluster`].
    is_founder: bool,
    /// When this node last saw only a minority of the masters.
    in_minority_ms: Option<i64>,
    /// The monotonic time since which this master has needed a lease but not had one.
    without_lease_since_ms: Option<i64>,
    /// The addresses of the masters already logged as missing.
    logged_missing: Vec<String>,
}

impl ClusterHealth {
    /// Marks this node as a founder of a new cluster, so that it need not wait to learn whether it was replaced.
    /// Requires: it knows no other node.
    pub(super) fn found_cluster(&mut self) {
        self.is_founder = true;
        self.in_minority_ms = None;
    }

    /// Resets the state as if this node had just restarted as a master.
    pub(super) fn restart_as_master(&mut self) {
        self.ok = false;
        self.is_restarted_master = true;
        self.ready_ms = None;
    }

    /// Stops waiting for nodes that may have more data.
    pub(super) fn end_waits(&mut self, now_ms: i64) {
        self.is_restarted_master = false;
        self.has_lacked_data = false;
        self.ready_ms = Some(now_ms - WRITABLE_DELAY_MS);
    }
}

impl BusStateMachine {
    pub(super) fn update_state(&mut self, cx: &mut Cx<'_>) {
        self.todo.update_state = false;
        if self.state.is_restarted_master && !self.replication.is_starting {
            self.state.restarted_ms.get_or_insert(cx.now_ms);
        }
        self.decide_state(cx);
        let wait = self.restart_wait(cx);
        self.todo.routing |= std::mem::replace(&mut self.state.restart_wait, wait) != wait;
    }

    /// Returns why this node is still not serving after startup. Returns `None` if it is serving, or if the wait is not
    /// yet unusually long.
    fn restart_wait(&self, cx: &Cx<'_>) -> Option<RestartWaitReason> {
        let is_late = self.state.restarted_ms.is_some_and(|at_ms| cx.now_ms - at_ms >= EXPLAIN_AFTER_MS);
        match () {
            () if self.is_duplicate => Some(RestartWaitReason::DuplicateId),
            () if !is_late || self.state.ok || !self.me().is_master() => None,
            () if self.awaits_predecessor() => Some(RestartWaitReason::FormerMaster),
            () if self.awaits_loading_copy() => Some(RestartWaitReason::LoadingNode),
            () if self.waits_after_start(cx) && self.state.ready_ms.is_some() => {
                Some(RestartWaitReason::Replicas)
            }
            () => self.state.without_lease_since_ms.map(|_| RestartWaitReason::Masters),
        }
    }

    fn decide_state(&mut self, cx: &mut Cx<'_>) {
        self.log_missing_masters(cx);
        // A machine's network can come up after its services, and the replicas cannot compare their data before that.
        let is_offline = self.awaits_comparison() && !self.has_heard_majority();
        if self.awaits_predecessor() || self.awaits_loading_copy() || is_offline {
            // The regular startup delay begins only after this wait.
            self.state.ready_ms = None;
        } else if !self.replication.is_starting {
            self.state.ready_ms.get_or_insert(cx.now_ms);
        }
        let is_master = self.me().is_master();
        let (size, reachable) = self.count_masters();
        self.state.size = size;
        if is_master
            && !self.state.ok
            && !self.state.is_founder
            && (self.waits_after_start(cx) || self.awaits_confirmation(cx))
        {
            return;
        }
        let mut ok = !self.config.require_full_coverage || self.is_covered();
        if reachable < self.quorum() {
            ok = false;
            // A cluster that is being created has no masters with slots yet. Do not count that as being in a minority,
            // because a master that was in a minority must wait `rejoin_delay_ms` before it serves again.
            if size > 0 || !self.state.is_founder {
                self.state.in_minority_ms = Some(cx.now_ms);
            }
        }
        if self.has_waited_too_long(cx) || self.is_duplicate {
            ok = false;
        }
        if ok == self.state.ok {
            return;
        }
        let rejoin_delay_ms = self.config.node_timeout_ms.clamp(MIN_REJOIN_DELAY_MS, MAX_REJOIN_DELAY_MS);
        let just_back = self.state.in_minority_ms.is_some_and(|at_ms| cx.now_ms - at_ms < rejoin_delay_ms);
        if ok && is_master && just_back {
            return;
        }
        let (level, word) = if ok { (LogLevel::Notice, "ok") } else { (LogLevel::Warning, "fail") };
        log(cx, level, format!("Cluster state changed: {word}"));
        self.state.ok = ok;
        self.state.is_restarted_master = false;
        self.todo.routing = true;
    }

    /// Whether this master must keep waiting after startup, because a replica may have replaced it or may have more
    /// data.
    ///
    /// The wait ends early once the master has a lease and its replicas are connected. A master that may have lost writes
    /// waits up to the node timeout for its replicas.
    fn waits_after_start(&self, cx: &Cx<'_>) -> bool {
        let Some(ready_ms) = self.state.ready_ms.filter(|_| !self.is_in_doubt()) else { return true };
        let awaits_replicas = self.awaits_replicas();
        let delay_ms = match () {
            () if !self.state.is_restarted_master => WRITABLE_DELAY_MS,
            () if self.awaits_comparison() => self.config.node_timeout_ms.max(WRITABLE_DELAY_MS),
            // This master shut down cleanly in a shard without persistence, so only a replica that kept running can
            // still have the data. Give such replicas time to make contact.
            () if self.replication.is_stopped_cache && self.shard_peers().any(|node| !node.seen_alive) => {
                WRITABLE_DELAY_MS
            }
            () if !awaits_replicas && self.is_confirmed_by_leases(cx) => 0,
            () => WRITABLE_DELAY_MS,
        };
        cx.now_ms - ready_ms < delay_ms
    }

    /// Whether this restarted master must be confirmed first. Serving without a running replica amounts to dropping it.
    fn awaits_confirmation(&self, cx: &Cx<'_>) -> bool {
        self.state.is_restarted_master
            && self.awaits_replicas()
            && self.drop_confirmation(cx.steady_ms) == roster::DropConfirmation::Pending
    }

    /// Whether this master has restarted, and waits for more than the consent of the voters.
    pub(super) fn is_restart_unfinished(&self, cx: &Cx<'_>) -> bool {
        self.state.is_restarted_master && (self.waits_after_start(cx) || !self.awaits_confirmation(cx))
    }

    /// Returns the other nodes in this master's shard, including former masters that may not have become replicas yet.
    pub(super) fn shard_peers(&self) -> impl Iterator<Item = &Node> {
        let is_peer = |(idx, node): &(NodeIdx, &Node)| {
            *idx != self.me
                && (node.master == Some(self.me) || node.shard == self.me().shard && !node.is_voter())
        };
        self.nodes.iter().filter(is_peer).map(|(_, node)| node)
    }

    /// Whether a node in this shard that `is_awaited` may have data, and has not yet connected as this master's replica.
    fn misses_peer(&self, is_awaited: impl Fn(&Node) -> bool) -> bool {
        let connected = &self.state.connected_replicas;
        let (stock, others): (Vec<_>, Vec<_>) = self
            .shard_peers()
            .filter(|node| is_awaited(node) && (node.seen_alive || !self.replication.is_stopped_cache))
            .filter(|node| !connected.contains(&node.id))
            .partition(|node| node.abilities.is_stock);
        // Redis replicas do not name their node ID.
        !others.is_empty()
            || connected.len() + stock.len() > self.replication.connected_replicas.max(connected.len())
    }

    fn awaits_replicas(&self) -> bool {
        self.misses_peer(|node| !node.has(NodeFlags::FAILING))
    }

    /// Whether this master may have lost writes in its restart, and a node that could have them has yet to compare its
    /// data. Each such node counts, because a stale one may answer first.
    fn awaits_comparison(&self) -> bool {
        let may_lack_latest = self.replication.may_lack_latest && !self.is_synchronous();
        let can_refuse = |node: &Node| !node.abilities.is_stock && !node.has(NodeFlags::NOFAILOVER);
        let may_have_more =
            |node: &Node| self.replication.may_lack_data || may_lack_latest && can_refuse(node);
        self.state.is_restarted_master && self.misses_peer(|node| !node.is_failed() && may_have_more(node))
    }

    /// Whether most masters have sent a message to this process.
    fn has_heard_majority(&self) -> bool {
        let heard =
            self.nodes.iter().filter(|(idx, node)| node.is_voter() && (node.seen_alive || *idx == self.me));
        heard.count() >= self.quorum()
    }

    /// Whether this master may have lost data that another node of its shard is loading.
    fn awaits_loading_copy(&self) -> bool {
        self.state.is_restarted_master
            && self.replication.may_lack_data
            && !self.replication.is_stopped_cache
            && self.shard_peers().any(Node::is_loading)
    }

    /// Logs the failing masters that have not replied since this node started.
    fn log_missing_masters(&mut self, cx: &mut Cx<'_>) {
        let is_missing = |node: &&Node| node.is_voter() && node.has(NodeFlags::FAILING) && !node.seen_alive;
        let address = |node: &Node| format!("{}:{}", node.address.ip, self.client_port(&node.address));
        let missing = Vec::from_iter(self.nodes.iter().map(|(_, node)| node).filter(is_missing).map(address));
        if missing.iter().any(|address| !self.state.logged_missing.contains(address)) {
            let text = format!(
                "Start these masters, which have the newest data of their slots: {}",
                missing.join(", ")
            );
            log(cx, LogLevel::Warning, text);
        }
        self.state.logged_missing = missing;
    }

    /// Whether this restarted master must wait for its predecessor, the master that it replaced shortly before the
    /// restart. It waits if it may have lost data that the predecessor has, and the predecessor could still return to
    /// compare datasets.
    fn awaits_predecessor(&self) -> bool {
        let may_lack_writes = self.state.is_restarted_master && !self.in_sync.is_confirmed;
        let Some((id, _)) = self.replication.predecessor.filter(|_| may_lack_writes) else {
            return false;
        };
        let predecessor = self.shard_peers().find(|node| node.id == id && !node.has(NodeFlags::NOADDR));
        predecessor.is_some_and(|node| node.has(NodeFlags::FAILING) || self.awaits_replicas())
    }

    /// Whether a replica must not take over, because this master's predecessor has more data.
    pub(super) fn is_behind_predecessor(&self, replica: NodeIdx) -> bool {
        let node = &self.nodes[replica];
        self.replication.predecessor.is_some_and(|(id, offset)| node.id != id && node.repl_offset < offset)
            && self.awaits_predecessor()
    }

    /// Marks the cluster as down if this master has been without a lease for too long, so that writes do not wait
    /// forever.
    pub(super) fn check_lease(&mut self, cx: &Cx<'_>) {
        let lacks_voters = self.needs_lease() && self.writes_until_ms() <= cx.steady_ms;
        let lacks_members = self.me().is_master() && self.serves_until_ms() <= cx.steady_ms;
        let lacks_lease = (lacks_voters || lacks_members) && !self.replication.is_starting;
        let since_ms = self.state.without_lease_since_ms.unwrap_or(cx.steady_ms);
        self.state.without_lease_since_ms = lacks_lease.then_some(since_ms);
        if self.state.ok && !lacks_lease {
            self.state.restarted_ms = None;
        }
        self.todo.update_state |= self.has_waited_too_long(cx);
    }

    /// Whether this master has been without a lease for longer than the node timeout. If it has not had a lease since
    /// it restarted, the limit is capped at `RestartWaitReason::TIMEOUT_MS`.
    fn has_waited_too_long(&self, cx: &Cx<'_>) -> bool {
        let timeout_ms =
            if self.state.restarted_ms.is_some() { RestartWaitReason::TIMEOUT_MS } else { i64::MAX };
        let limit_ms = self.config.node_timeout_ms.min(timeout_ms);
        self.state.without_lease_since_ms.is_some_and(|since_ms| cx.steady_ms - since_ms > limit_ms)
    }

    /// Returns the number of masters with slots, and how many of them are reachable.
    pub(super) fn count_masters(&self) -> (usize, usize) {
        self.nodes.iter().filter(|(_, node)| node.is_voter()).fold((0, 0), |(size, reachable), (_, node)| {
            (size + 1, reachable + usize::from(!node.has(NodeFlags::FAILING)))
        })
    }

    fn is_covered(&self) -> bool {
        self.slots.is_fully_covered()
            && self.nodes.iter().all(|(_, node)| node.slots.is_empty() || !node.is_failed())
    }
}
