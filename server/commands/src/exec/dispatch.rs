//! Runs a command that has passed its checks: locks its slots, calls its handler, and publishes its effects. These are
//! Pub/Sub messages, invalidations, and entries in the *write log*, which feeds the AOF and replicas.
//!
//! Some commands need *exclusive access*, during which no other IO thread runs commands.

use super::admission::{ResolvedCommand, admit, pause, trim_tracked};
use super::batch::may_write;
use super::call::call_in_run;
use super::commit::hold_output;
use super::cx::BusyScriptResponder;
use super::indexes::await_indexes;
use super::serve::{UnblockContext, serve};
use super::timer::CommandTimer;
use super::{BatchContext, BatchContextArena, Cx, reply_limit};
use command_table::{Command, CommandSlots, DbSlot, Flags, collect_slots};
use keyspace::hash::hash;
use node::Server;
use os::{ShrinkIfSparse, clock};
use protocol::{Argv, ReplyWriter, Slot};
use session::{
    ExclusiveAccess, IoThreadMessage, LargeArguments, Mailboxes, PubSubDelivery, Session, SessionFlags,
    WaitCondition,
};
use stats::ThreadStats;
use std::ops::ControlFlow::{Break, Continue};
use std::sync::Arc;
use std::time::Instant;
use store::{CommandEffects, KeyspaceAccess, SlotGuards, ThreadExpiryState};

/// The maximum number of keys to prefetch: roughly as many as fit in the CPU cache.
const PREFETCHED_MAX: usize = 2048;
/// The minimum number of keys for which prefetching saves more than it costs.
const PREFETCHED_MIN: usize = 3;

/// A command as it was received.
pub struct Invocation<'a> {
    pub argv: Argv<'a>,
    /// The slot of the first argument, if it is known already.
    pub slot: Option<Slot>,
    /// Large arguments with their own allocations, which the keyspace and the write log can share without copying.
    pub large: Option<&'a LargeArguments>,
}

impl<'a> From<Argv<'a>> for Invocation<'a> {
    #[inline]
    fn from(argv: Argv<'a>) -> Invocation<'a> {
        Invocation { argv, slot: None, large: None }
    }
}

/// The replies to the commands of one client.
#[derive(Default)]
pub struct ClientReplyBuffer {
    pub bytes: Vec<u8>,
    /// Whether the replies may depend on keys, and therefore on other clients' writes.
    pub show_keys: bool,
}

/// Optional capabilities that the calling thread provides to commands that need more than slot locks.
#[derive(Default)]
pub struct ThreadCapabilities<'e, 'b> {
    pub exclusive: Option<&'e mut dyn ExclusiveAccess>,
    pub busy_server: Option<&'b mut dyn BusyScriptResponder>,
}

/// The result of [`Executor::execute`].
pub enum ExecutionOutcome {
    Done,
    /// The command must be called again with exclusive access. It has not changed anything.
    NeedsExclusive,
    /// The command runs a script and must be called again with a [`BusyScriptResponder`]. It has not changed anything.
    NeedsBusyServer,
    /// The command must be called again after its connection has moved to IO thread 0. It has not changed anything.
    NeedsFirstThread,
    /// The client must wait. Its reply comes later.
    Wait(WaitCondition),
    /// The command must be called again when the pause ends. It has not changed anything.
    Postponed,
    /// The command must be called again when the node resumes serving requests. It has not changed anything.
    Stalled,
    /// The command must be called again when this replica has applied the writes that it has reported as received. It has
    /// not changed anything.
    ReportedWrites,
    /// The command must be called again when the handover of its slot to another master completes or is aborted. It has
    /// not changed anything.
    SlotHeld,
    /// The command searches an index with pending updates, and must be called again when another thread has applied
    /// them. It has not changed anything.
    Backlog,
    /// There is not enough memory. The command must be called again when value compression has freed memory or run out
    /// of values to compress. It has not changed anything.
    Compression,
    /// Another thread is decoding the value of a command from the master. The command must be run again afterwards.
    Decoding,
}

/// Runs the commands of one thread.
pub struct Executor {
    pub server: Arc<Server>,
    pub stats: Arc<ThreadStats>,
    rng: fastrand::Rng,
    places: Vec<DbSlot>,
    /// The slots and hashes of the keys that are being prefetched.
    prefetched: Vec<(Slot, u64)>,
    pub(super) effects: CommandEffects,
    /// Push messages for the calling client, buffered so that they follow the command's reply.
    pushes: Vec<u8>,
    pub(super) timer: CommandTimer,
    batch_began: Instant,
    expiry: ThreadExpiryState,
}

impl Executor {
    pub fn new(server: Arc<Server>, seed: u64) -> Executor {
        Executor::with_stats(server.stats.thread(), server, seed)
    }

    /// Creates an executor that records its statistics in `stats`.
    ///
    /// Requires: no other thread updates `stats`.
    pub(super) fn with_stats(stats: Arc<ThreadStats>, server: Arc<Server>, seed: u64) -> Executor {
        Executor {
            stats,
            server,
            rng: fastrand::Rng::with_seed(seed),
            places: Vec::new(),
            prefetched: Vec::new(),
            effects: CommandEffects::default(),
            pushes: Vec::new(),
            timer: CommandTimer::start(),
            batch_began: clock::monotonic(),
            expiry: ThreadExpiryState::new(seed),
        }
    }

    /// Releases buffer capacity left over from large commands and scripts on this thread.
    pub fn shrink(&mut self) {
        self.places.shrink_if_sparse();
        self.prefetched.shrink_if_sparse();
        self.pushes.shrink_if_sparse();
        self.effects.shrink();
        self.server.scripts.tidy_thread();
    }

    /// Starts timing a batch and returns its start time. Must be called before the batch's first command.
    pub fn start_batch(&mut self) -> Instant {
        self.timer.restart();
        self.batch_began = self.timer.mark();
        self.batch_began
    }

    /// Stops timing a batch and returns the time at which its last command ended. Must be called after every batch.
    pub fn end_batch(&mut self) -> Instant {
        self.timer.end_run(&self.stats);
        self.timer.mark()
    }

    /// Removes expired keys in proportion to the batch's writes, if active expiry is falling behind.
    ///
    /// Requires: the batch has just ended.
    #[inline]
    pub fn help_expiry(&mut self, batch: &BatchContext) {
        let took = self.timer.mark().duration_since(self.batch_began);
        self.expiry.help(&self.server.data, self.stats.changes.get(), took, batch.now_ms);
    }

    /// Refreshes the time seen by subsequent commands. Must be called after reading input, because the client may have
    /// sent it after the clock was last read.
    #[inline]
    pub fn read_clock(&mut self, batch: &mut BatchContext) {
        read_clock(&self.server, &mut self.timer, batch);
    }

    /// Runs one command and appends its reply.
    #[inline(always)]
    pub fn execute(
        &mut self,
        batch: &mut BatchContext,
        session: &mut Session,
        invocation: &Invocation<'_>,
        access: ThreadCapabilities<'_, '_>,
        replies: &mut ClientReplyBuffer,
    ) -> ExecutionOutcome {
        let start = replies.bytes.len();
        let outcome = self.admit_and_run(batch, session, invocation, access, replies);
        if session.is(SessionFlags::ASKING)
            && matches!(outcome, ExecutionOutcome::Done | ExecutionOutcome::Wait(_))
        {
            session.end_asking();
        }
        if matches!(outcome, ExecutionOutcome::Done) {
            session.end_command(&mut replies.bytes, start);
        }
        if !self.pushes.is_empty() {
            replies.bytes.append(&mut self.pushes);
        }
        outcome
    }

    fn admit_and_run(
        &mut self,
        batch: &mut BatchContext,
        session: &mut Session,
        invocation: &Invocation<'_>,
        access: ThreadCapabilities<'_, '_>,
        replies: &mut ClientReplyBuffer,
    ) -> ExecutionOutcome {
        let found = match admit(self, batch, session, invocation, &access, replies) {
            Continue(found) => found,
            Break(outcome) => return outcome,
        };
        self.assert_admitted(batch, session, found.command, access.exclusive.is_some());
        if let Some(large) = invocation.large {
            self.share_large_arguments(Some(large));
        }
        let outcome = self.run(batch, session, found, invocation.argv, access, &mut replies.bytes);
        if invocation.large.is_some() {
            self.share_large_arguments(None);
        }
        if session.is(SessionFlags::TRACKING) {
            trim_tracked(&self.server, batch, session, &mut self.pushes);
        }
        outcome
    }

    /// Asserts the invariants that hold for every admitted command.
    #[inline(always)]
    fn assert_admitted(
        &self,
        batch: &BatchContext,
        session: &Session,
        command: &Command,
        is_exclusive: bool,
    ) {
        debug_assert!(is_exclusive || !command.has(Flags::EXCLUSIVE), "{} lacks access", command.full_name);
        // A role change needs exclusive access, which waits for each IO thread to finish its batch. It does not wait
        // for AOF replay, which holds no IO thread's lock, so the role can change during a replay batch.
        debug_assert!(
            session.is(SessionFlags::AOF_REPLAY) || batch.role_is_replica == self.server.data.is_replica(),
            "the role has changed during a batch"
        );
        debug_assert!(
            !session.is(SessionFlags::MASTER) || batch.role_is_replica,
            "a master runs a command of its former master"
        );
    }

    #[cold]
    fn share_large_arguments(&mut self, large: Option<&LargeArguments>) {
        self.effects.share_large_arguments(large);
    }

    /// Runs a command, writes its effects to the log, and serves the clients that were blocked on its keys.
    #[inline(always)]
    fn run(
        &mut self,
        batch: &mut BatchContext,
        session: &mut Session,
        found: ResolvedCommand,
        argv: Argv<'_>,
        ThreadCapabilities { exclusive, busy_server }: ThreadCapabilities<'_, '_>,
        out: &mut Vec<u8>,
    ) -> ExecutionOutcome {
        let ResolvedCommand { command, target, is_out_of_memory, .. } = found;
        self.timer.before(command, &self.stats);
        let writes = may_write(command);
        let (is_own, limit) = if session.is_any(reply_limit::SPECIAL) {
            (
                !session.must_obey() || session.is(SessionFlags::IMPORT),
                reply_limit::of(session, &batch.settings),
            )
        } else {
            (true, batch.reply_limit)
        };
        // A replica does not propagate the commands that it runs: its write log must be an exact copy of the master's
        // stream.
        let logged = batch.logged && is_own && !batch.role_is_replica;
        self.effects.begin(logged);
        let is_exclusive = exclusive.is_some();
        // Record which client is writing, for search indexing. With exclusive access, do so even if no index exists
        // yet, because a transaction could create one.
        if is_exclusive || self.server.data.indexes().is_any() {
            self.effects.note_writer(session);
        }
        let db = session.db();
        let locked = match target {
            _ if is_exclusive => Ok(SlotGuards::none()),
            CommandSlots::None => Ok(SlotGuards::none()),
            CommandSlots::One(slot) => SlotGuards::one(&self.server.data, (db, slot), writes),
            CommandSlots::Keys => {
                self.places.clear();
                collect_slots(command, argv, db, &mut self.places);
                if self.places.len() >= PREFETCHED_MIN {
                    self.prefetch(command, argv, db);
                }
                SlotGuards::all(&self.server.data, &mut self.places, writes)
            }
        };
        let Ok(guards) = locked else {
            if session.is(SessionFlags::MASTER) {
                // A slow script has locked the slot. The master's commands must not fail with BUSY, so retry with
                // exclusive access, which waits for the script to end.
                return ExecutionOutcome::NeedsExclusive;
            }
            return self.refuse(session, Some(command), &self.server.data.busy().refusal(), out);
        };
        // The command takes effect only once its slots are locked. If time has passed, refresh the clock and check for
        // a new pause.
        if clock::has_waited() {
            read_clock(&self.server, &mut self.timer, batch);
            if batch.writes_paused
                && let Some(outcome) = pause(&self.server, batch, session, &found)
            {
                return outcome;
            }
        }
        let (batch, rules) = (&*batch, batch.rules(session, command));
        let outcome = {
            let later_batches = &BatchContextArena::default();
            let mut cx = Cx {
                later_batches,
                server: &self.server,
                settings: &batch.settings,
                batch,
                stats: &self.stats,
                now_ms: batch.now_ms,
                reply: ReplyWriter::limited(out, session.resp(), limit),
                session,
                keys: KeyspaceAccess::new(
                    &self.server.data,
                    &mut self.rng,
                    db,
                    guards,
                    is_exclusive,
                    rules,
                    &mut self.effects,
                ),
                command,
                argv,
                // `Option::map` would not compile: the reborrow must shorten the trait object's lifetime.
                exclusive: match exclusive {
                    Some(exclusive) => Some(&mut *exclusive),
                    None => None,
                },
                wait: None,
                in_transaction: false,
                transaction_takes_strings: false,
                is_retry: false,
                in_script: false,
                frozen_time_us: None,
                is_out_of_memory,
                timer: &mut self.timer,
                busy_server: match busy_server {
                    Some(busy_server) => Some(&mut *busy_server),
                    None => None,
                },
            };
            call_in_run(&mut cx, command, argv);
            publish_effects(&mut cx, &mut self.pushes);
            if cx.session.is(SessionFlags::PEEKS) {
                cx.keys.effects().forget_lookups();
            }
            let outcome = match cx.wait {
                None => ExecutionOutcome::Done,
                Some(WaitCondition::Exclusive) => ExecutionOutcome::NeedsExclusive,
                Some(WaitCondition::Decoding) => ExecutionOutcome::Decoding,
                Some(wait) => ExecutionOutcome::Wait(wait),
            };
            if cx.keys.effects().has_ready() {
                serve_ready(cx);
            }
            outcome
        };
        self.effects.add_to_stats(&self.stats);
        outcome
    }

    /// Prefetches the memory of a command's keys. Their slots are in `places`, in the same order.
    ///
    /// Each lookup incurs three cache misses. Prefetching overlaps the misses of all keys.
    fn prefetch(&mut self, command: &Command, argv: Argv<'_>, db: usize) {
        let Some(db) = self.server.data.keyspace().db(db) else { return };
        let mut slots = self.places.iter().take(PREFETCHED_MAX);
        let keys = &mut self.prefetched;
        keys.clear();
        let _ = command.spec.each_key(argv, |at, _| {
            if let Some(&(_, slot)) = slots.next() {
                keys.push((slot, hash(argv.get(at))));
            }
        });
        db.prefetch_keys(keys);
    }

    /// Serves the clients that are blocked on a key which another thread has removed, or `only` one of them.
    pub fn serve_key(&mut self, batch: &BatchContext, db: usize, key: Box<[u8]>, only: Option<u64>) {
        let logged = batch.logged && !batch.role_is_replica;
        self.effects.begin(logged);
        self.effects.wake_only([(db, key)]);
        let rules = batch.rules_for_writes();
        let guards = SlotGuards::none();
        let keys = KeyspaceAccess::new(
            &self.server.data,
            &mut self.rng,
            db,
            guards,
            false,
            rules,
            &mut self.effects,
        );
        let server = &self.server;
        let stats = &self.stats;
        let timer = &mut self.timer;
        serve(UnblockContext { server, batch, stats, timer }, keys, only);
        self.effects.add_to_stats(&self.stats);
    }
}

#[inline(never)]
fn read_clock(server: &Server, timer: &mut CommandTimer, batch: &mut BatchContext) {
    let (real_ms, valid_nanos) = clock::read_for_commands();
    timer.expire_time_in(valid_nanos);
    batch.set_time(server, real_ms);
    if batch.has_snapshot {
        clock::note_wait();
    }
}

/// Serves clients blocked on keys that the command has made ready. The command's slots are still locked.
#[inline]
fn serve_ready(cx: Cx<'_>) {
    let Cx { server, batch, stats, timer, mut keys, session, exclusive, .. } = cx;
    if session.is(SessionFlags::AOF_REPLAY) {
        // Commands replayed from the AOF wake no blocked clients.
        return keys.effects().wake_only([]);
    }
    // Begin a new batch if the command had exclusive access, because it may have changed settings or routing.
    let changed = exclusive.is_some().then(|| BatchContext::begin(server));
    let batch = changed.as_ref().unwrap_or(batch);
    serve(UnblockContext { server, batch, stats, timer }, keys, None);
}

/// Appends the writes of a command to the log, and sends its messages to other clients. Messages for the client
/// itself go to `pushes`.
#[inline(always)]
fn publish_effects(cx: &mut Cx<'_>, pushes: &mut Vec<u8>) {
    let end = cx.keys.append_to_log();
    if let Some(end) = end {
        // The batch's cached role can be outdated under exclusive access: a transaction can run REPLICAOF NO ONE and
        // then write.
        debug_assert!(
            !cx.batch.role_is_replica || cx.exclusive.is_some(),
            "a replica has logged a command of its own"
        );
        cx.session.note_write(Some(end));
    }
    if let Some(term) = cx.batch.commit_term {
        hold_output(cx, term, end);
    }
    let server = cx.server;
    let effects = cx.keys.effects();
    if !effects.deliveries().is_empty() {
        deliver(&server.mailboxes, cx.session, effects.deliveries(), pushes);
    }
    if !effects.invalidations().is_empty() {
        server.data.tracking().tell(&server.mailboxes, effects.invalidations(), cx.session, pushes);
    }
    if cx.keys.changes() > 0 {
        // A client's write on a writable replica bypasses the write log, so record that the AOF is missing it. Skip
        // read-only replicas, where clients can change only PFCOUNT's cached count.
        if cx.batch.role_is_replica && !cx.session.must_obey() && !cx.settings.replica_read_only {
            server.disk.aof().note_unlogged_write();
        }
        if server.data.indexes().is_any() {
            await_indexes(cx);
        }
    }
}

/// Posts messages to the threads of their subscribers. Messages to the client itself are appended to
/// `pushes`, after older messages from other clients.
#[cold]
fn deliver(
    mailboxes: &Mailboxes,
    session: &mut Session,
    deliveries: &mut Vec<PubSubDelivery>,
    pushes: &mut Vec<u8>,
) {
    for delivery in deliveries.drain(..) {
        let mut served = Vec::new();
        if delivery.thread == session.thread() && delivery.clients.contains(&session.id()) {
            mailboxes.deliver_posted(session, pushes);
            delivery.give(session, pushes);
            served.push(session.id());
        }
        mailboxes.post(delivery.thread, IoThreadMessage::Deliver { delivery: Box::new(delivery), served });
    }
}
