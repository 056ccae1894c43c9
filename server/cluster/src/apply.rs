//! Applies the cluster state machine's decisions to the dataset and the node's role, in order.
//!
//! Most decisions need *exclusive access*: the applying thread holds every IO thread's lock, so no command runs
//! elsewhere.

use crate::{Cluster, Routing, endpoint};
use cluster_bus::{BusAction, BusEvent};
use parking_lot::{Condvar, Mutex};
use protocol::Slot;
use replication::{MasterEndpoint, Replication};
use session::{ExclusiveAccess, IoThreadMessage, PauseOwner, PauseScope};
use std::collections::{BTreeSet, VecDeque};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use store::encode_syncslots;
use threads::ExclusiveProof;

/// Work that the cluster bus thread hands off because the work is slow or needs exclusive access.
pub(crate) enum DeferredAction {
    /// A change to the dataset or the node's role, requested by the state machine.
    Action(BusAction),
    /// Tells the state machine that writes are paused, and at which replication offset.
    TellPaused,
    /// On a replica, notifies the clients that watch, cache or wait for keys in these slots, which have moved to
    /// another shard.
    TellLeaving(Vec<Slot>),
}

impl DeferredAction {
    fn changes_role(&self) -> bool {
        matches!(
            self,
            DeferredAction::Action(
                BusAction::ReplicateFrom { .. } | BusAction::BecomeMaster | BusAction::ResumeAsMaster
            )
        )
    }

    /// Whether clients can run commands while this decision is applied.
    fn is_in_background(&self) -> bool {
        matches!(
            self,
            DeferredAction::Action(BusAction::DeleteSlotKeys { .. }) | DeferredAction::TellLeaving(_)
        )
    }
}

/// The queue of decisions that have not been applied yet.
///
/// **Invariant:** a thread dequeues a decision only while no other thread can have exclusive access. Decisions are
/// therefore applied one at a time and in order, either by the `cluster` thread or by a CLUSTER command, which must not
/// reply before its changes take effect.
#[derive(Default)]
pub(crate) struct DeferredActionQueue {
    queue: Mutex<VecDeque<DeferredAction>>,
    arrived: Condvar,
    /// Whether a command is about to call [`settle`], in which case the `cluster` thread need not be woken.
    will_be_settled: AtomicBool,
}

impl DeferredActionQueue {
    pub(crate) fn add(&self, decision: DeferredAction) {
        let mut queue = self.queue.lock();
        // Coalesce consecutive routing changes: the routing table is not read until the decision is applied.
        let is_routing =
            |decision: &DeferredAction| matches!(decision, DeferredAction::Action(BusAction::RoutingChanged));
        if !(is_routing(&decision) && queue.back().is_some_and(is_routing)) {
            queue.push_back(decision);
            if !self.will_be_settled.load(Relaxed) {
                self.arrived.notify_one();
            }
        }
    }

    /// Waits for a decision. Returns whether clients can run commands while it is applied.
    fn wait(&self) -> bool {
        let mut queue = self.queue.lock();
        self.arrived.wait_while(&mut queue, |queue| queue.is_empty());
        queue[0].is_in_background()
    }

    /// Whether no queued decision needs exclusive access. Background decisions are ignored.
    pub(crate) fn is_empty(&self) -> bool {
        self.queue.lock().iter().all(DeferredAction::is_in_background)
    }

    /// Whether this node is leaving its shard, and about to delete all keys.
    fn has_flush(&self) -> bool {
        self.queue.lock().iter().any(|next| matches!(next, DeferredAction::Action(BusAction::FlushData)))
    }

    /// Returns the slots whose keys will be deleted.
    pub(crate) fn slots_to_delete(&self) -> BTreeSet<Slot> {
        let mut slots = BTreeSet::new();
        for decision in self.queue.lock().iter() {
            if let DeferredAction::Action(BusAction::DeleteSlotKeys { slots: lost, .. }) = decision {
                slots.extend(lost);
            }
        }
        slots
    }

    fn take_if(&self, wanted: impl FnOnce(&DeferredAction) -> bool) -> Option<DeferredAction> {
        let mut queue = self.queue.lock();
        if queue.front().is_some_and(wanted) { queue.pop_front() } else { None }
    }

    /// Like [`DeferredActionQueue::take_if`], but takes nothing while a queued role change waits for reported writes.
    /// Earlier decisions wait too, because they would publish the routing of the new role.
    fn take_exclusively(
        &self,
        proof: ExclusiveProof<'_>,
        replication: &Replication,
        wanted: impl FnOnce(&DeferredAction) -> bool,
    ) -> Option<DeferredAction> {
        let mut queue = self.queue.lock();
        if queue.iter().any(DeferredAction::changes_role) && !replication.may_change_role(proof) {
            self.arrived.notify_one();
            return None;
        }
        queue.pop_front_if(|next| wanted(next))
    }

    fn has_role_change(&self) -> bool {
        self.queue.lock().iter().any(DeferredAction::changes_role)
    }
}

/// Runs the `cluster` thread.
pub fn run(cluster: &Cluster) {
    loop {
        if cluster.decisions.wait() {
            let _background = cluster.gate.enter_background();
            while let Some(decision) = cluster.decisions.take_if(DeferredAction::is_in_background) {
                execute_in_background(cluster, decision);
            }
        } else {
            if cluster.decisions.has_role_change() {
                cluster.replication.wait_for_reported();
            }
            let mut exclusive = cluster.gate.enter_exclusive();
            while let Some(decision) =
                cluster.decisions.take_exclusively(exclusive.proof(), &cluster.replication, |next| {
                    !next.is_in_background()
                })
            {
                execute(cluster, &mut exclusive, decision);
            }
        }
    }
}

/// Keeps new decisions from waking the `cluster` thread. That thread would pause all clients, only to find that the
/// caller has already applied the decisions.
///
/// Requires: the caller has exclusive access, and calls [`settle`] before releasing it.
pub fn promise_to_settle(cluster: &Cluster) {
    cluster.decisions.will_be_settled.store(true, Relaxed);
}

/// Applies the queued decisions on the calling thread, on behalf of a command that has exclusive access.
///
/// In a transaction or script (`in_transaction`), earlier writes are not in the replication log yet. Decisions that
/// must come after those writes, such as reporting the pause offset or deleting slots, are therefore left to the
/// `cluster` thread. So is a role change that has to wait for reported writes.
pub fn settle(cluster: &Cluster, exclusive: &mut dyn ExclusiveAccess, in_transaction: bool) {
    cluster.finish_saves();
    cluster.decisions.will_be_settled.store(false, Relaxed);
    let mut deferred = Vec::new();
    while let Some(decision) =
        cluster.decisions.take_exclusively(exclusive.proof(), &cluster.replication, |_| true)
    {
        let is_deferred =
            in_transaction && (matches!(decision, DeferredAction::TellPaused) || decision.is_in_background());
        if is_deferred { deferred.push(decision) } else { execute(cluster, exclusive, decision) }
    }
    for decision in deferred {
        cluster.decisions.add(decision);
    }
}

fn execute_in_background(cluster: &Cluster, decision: DeferredAction) {
    match decision {
        DeferredAction::Action(BusAction::DeleteSlotKeys { slots, was_postponed }) => {
            cluster.delete_slots(&slots, was_postponed)
        }
        DeferredAction::TellLeaving(slots) => {
            slots.into_iter().for_each(|slot| cluster.data.record_leaving(slot))
        }
        _ => {}
    }
}

fn execute(cluster: &Cluster, exclusive: &mut dyn ExclusiveAccess, decision: DeferredAction) {
    if decision.is_in_background() {
        return execute_in_background(cluster, decision);
    }
    let proof = ExclusiveProof::of(&exclusive);
    let DeferredAction::Action(action) = decision else { return tell_paused(proof, cluster) };
    match action {
        BusAction::RoutingChanged => {
            let before = cluster.routing();
            cluster.refresh_routing(proof);
            let routing = cluster.routing();
            // Unsubscribe clients from shard channels whose slot has a new owner. As in Redis, this applies even if the
            // new owner is in the same shard, as after a failover.
            cluster.data.pubsub().drop_shard_channels(&cluster.mailboxes, |slot| {
                let owner = |routing: &Routing| routing.owner(slot).map(|node| node.id);
                routing.is_in_my_shard(slot) && owner(&before) == owner(&routing)
            });
            redirect_blocked(cluster, exclusive);
            let left = if cluster.data.is_replica() { routing.left_my_shard(&before) } else { Vec::new() };
            if !left.is_empty() {
                cluster.decisions.add(DeferredAction::TellLeaving(left));
            }
        }
        BusAction::ReplicateFrom { node, ip, port, is_successor } => {
            if !is_successor {
                // This node may be turning into a replica because its last slots have moved to another shard. Update
                // the routing before the role, so that clients blocked on those slots are redirected, as for any other
                // slot that moves.
                execute(cluster, exclusive, DeferredAction::Action(BusAction::RoutingChanged));
            }
            let own_node_id = Some(cluster.routing().myself().id.to_string());
            let master = MasterEndpoint {
                host: ip.as_str().to_owned(),
                port,
                node_id: Some(node.to_string()),
                own_node_id,
            };
            cluster.replication.follow(exclusive, master, is_successor);
            cluster.event(BusEvent::Replication(cluster.facts()));
            // Redirect blocked clients now, so that writes replicated from the new master cannot wake a blocked write
            // command.
            execute(cluster, exclusive, DeferredAction::Action(BusAction::RoutingChanged));
        }
        BusAction::BecomeMaster | BusAction::ResumeAsMaster => {
            cluster.replication.promote(proof);
            if matches!(action, BusAction::ResumeAsMaster) {
                cluster.replication.note(proof, recovery::Event::RolledBack);
            }
            finish_valkey_imports(cluster);
            if !cluster.decisions.has_flush() {
                cluster.account_for_inherited_keys();
            }
        }
        BusAction::FlushData => {
            cluster.data.empty(&proof.into());
            cluster.data.imports().replace(Default::default());
            // Write a FLUSHALL to the AOF. Without it, a restart would restore the keys, and the node would claim their
            // slots.
            cluster.data.log_own(&proof.into(), [(0, [&b"FLUSHALL"[..]])]);
            cluster.replication.replace_dump_soon();
            // A new replication ID keeps the nodes of the old shard from getting a partial resync.
            cluster.replication.note(proof, recovery::Event::HistoryReset);
        }
        BusAction::PauseWrites { until_ms } => {
            cluster.data.holds().hold(PauseOwner::Failover, PauseScope::Writes, until_ms);
            cluster.decisions.add(DeferredAction::TellPaused);
        }
        BusAction::ResumeWrites => cluster.data.holds().release(PauseOwner::Failover),
        // The remaining actions are handled by `Cluster::perform` and the bus thread.
        _ => {}
    }
}

/// After a promotion, sends CLUSTER SYNCSLOTS FINISH to the replicas for each slot import that the previous master left
/// unfinished. A Valkey replica hides the imported keys until it receives this message.
fn finish_valkey_imports(cluster: &Cluster) {
    for (name, slots) in cluster.data.imports().of_valkey() {
        // Skip imports that a Balas master began, because `Migrations::cron` starts a job that sends FINISH for them.
        if cluster.view(|machine| machine.transfers().any(|transfer| name == transfer.name.as_bytes())) {
            continue;
        }
        let routing = cluster.view(|machine| machine.routing());
        let state: &[u8] =
            if slots.iter().any(|&slot| routing.is_mine(slot)) { b"SUCCESS" } else { b"FAILED" };
        cluster.data.log().append_transient(&encode_syncslots(&[b"FINISH", b"STATE", state, b"NAME", &name]));
    }
}

/// Reports the replication offset at which writes are paused to the state machine. Requires: no transaction or script
/// is running.
fn tell_paused(_: ExclusiveProof<'_>, cluster: &Cluster) {
    // Do nothing if writes have since resumed: the state machine is no longer waiting for this event.
    if cluster.data.holds().has(PauseOwner::Failover) {
        if !cluster.data.is_replica() && cluster.replication.has_unasked_writes() {
            // Replies to the latest writes may still be waiting for the replicas'
            // acknowledgments. Request those now, so that the replies can be sent before the role changes. The request,
            // REPLCONF GETACK, is part of the replication stream, so sending it later would advance the offset past the
            // one reported below.
            cluster.replication.request_acks();
            cluster.mailboxes.post_all(|| IoThreadMessage::LogMoved);
        }
        cluster.event(BusEvent::Replication(cluster.facts()));
        cluster.event(BusEvent::WritesPaused { repl_offset: cluster.data.log().end() });
    }
}

/// Unblocks and redirects each blocked client whose keys are no longer served by this node.
fn redirect_blocked(cluster: &Cluster, exclusive: &mut dyn ExclusiveAccess) {
    let routing = cluster.routing();
    let settings = cluster.config.settings_shared();
    let stats = cluster.data.waiter_stats();
    let proof = ExclusiveProof::of(&exclusive);
    for (_, conn) in exclusive.threads().into_iter().flat_map(|state| state.iter_mut()) {
        let Some(waiter) = conn.session().blocked() else { continue };
        if let Some(error) = endpoint::refusal_of_waiter(&routing, &settings, waiter) {
            cluster.data.unblock(proof, stats, conn, Some(&error));
        }
    }
}
