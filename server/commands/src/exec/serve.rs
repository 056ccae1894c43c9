//! Runs the commands of blocked clients (*waiters*) whose keys have become ready. The thread that made a key ready runs
//! them, and posts each reply to the client's own thread. The wait queues are kept in [`store`].

use super::call;
use super::checks::{self, CheckContext};
use super::commit::add_awaited;
use super::timer::CommandTimer;
use crate::exec::{BatchContext, Cx, permissions};
use command_table::{CommandSlots, DbSlot};
use node::Server;
use os::data_clock;
use protocol::{ReplyError, ReplyWriter, Slot};
use session::{BlockedCommand, CommitTicket, IoThreadMessage, Session, SessionFlags};
use stats::ThreadStats;
use std::sync::Arc;
use store::{BlockedClients, KeyspaceAccess};

/// The parts of an [`Executor`](super::Executor) that this module needs.
pub(super) struct UnblockContext<'a> {
    pub server: &'a Arc<Server>,
    pub batch: &'a BatchContext,
    pub stats: &'a ThreadStats,
    pub timer: &'a mut CommandTimer,
}

/// Retries the commands of clients blocked on ready keys, including keys that those commands make ready in turn. With
/// `only`, the other clients of the first key are skipped.
///
/// Requires: the command that made the keys ready has been propagated to the AOF and replicas, and its slots are still
/// locked.
pub(super) fn serve(tools: UnblockContext<'_>, keys: KeyspaceAccess<'_>, mut only: Option<u64>) {
    let UnblockContext { server, batch, stats, mut timer } = tools;
    let mut runs = WaiterRetries::default();
    let later_batches = &super::BatchContextArena::default();
    let mut free = &mut runs.first;
    // Rebinding shortens the lifetime, so that a `Cx` can hold both `keys` and references into a `WaiterRetry`.
    let mut keys = keys;
    keys.begin_writes();
    while let Some((db, key)) = keys.effects().next_ready() {
        let (mut at, only) = (0, only.take());
        while let Some(waiter) = next(server.data.waiters(), &mut keys, (db, &key), only, &mut at) {
            let WaiterRetry { waiter, session, out, next } = WaiterRetry::push(free, waiter);
            free = next;
            keys.select(db);
            keys.replace_rules(store::LookupRules { writes: true, ..batch.rules(session, waiter.command) });
            let mut cx = Cx {
                server,
                settings: &batch.settings,
                batch,
                later_batches,
                stats,
                now_ms: batch.now_ms,
                reply: ReplyWriter::limited(
                    out,
                    session.resp(),
                    super::reply_limit::of(session, &batch.settings),
                ),
                session,
                keys,
                command: waiter.command,
                argv: waiter.argv.as_argv(),
                exclusive: None,
                wait: None,
                in_transaction: false,
                transaction_takes_strings: false,
                is_retry: true,
                in_script: false,
                frozen_time_us: None,
                is_out_of_memory: false,
                timer,
                busy_server: None,
            };
            // Refresh the time: the previous command or the wait for slot locks may have been slow.
            cx.read_clock();
            let argv = waiter.argv.as_argv();
            match check_again(&mut cx, waiter) {
                Ok(()) => call(&mut cx, waiter.command, argv),
                Err(error) => {
                    server.stats.count_error(error.code());
                    stats.error_replies.add(1);
                    stats.commands[waiter.command.id].rejected.add(1);
                    cx.reply.error(&error);
                }
            }
            let Cx { keys: keys_back, timer: timer_back, wait, reply, .. } = cx;
            keys = keys_back;
            timer = timer_back;
            let write_offset = keys.append_to_log();
            let mut ticket = CommitTicket::default();
            if let Some(term) = batch.commit_term {
                ticket = add_awaited(ticket, &server.data, &mut keys, waiter.command, term, write_offset);
            }
            server.mailboxes.deliver(std::mem::take(keys.effects().deliveries()));
            if wait.is_some() {
                reply.out.clear();
                at += 1;
                continue;
            }
            let client = waiter.session.id();
            for key in &waiter.keys {
                keys.unblock_in(db, key, client);
            }
            server.data.waiters().remove(&server.stats, client);
            let reply = std::mem::take(reply.out);
            let thread = waiter.session.thread();
            let tracked = keys.effects().invalidations();
            let receipt = (!tracked.is_empty()).then(|| server.mailboxes.new_receipt(&waiter.session));
            if let Some(receipt) = receipt.as_ref().map(Arc::downgrade) {
                server.mailboxes.post(thread, IoThreadMessage::AwaitReceipt { client, receipt });
            }
            server.mailboxes.post(thread, IoThreadMessage::Unblock { client, reply, write_offset, ticket });
            // Send invalidations after the reply, because the client may track the key that its own command changed.
            if receipt.is_some() {
                server.data.tracking().post(&server.mailboxes, tracked, receipt);
            }
        }
    }
    server.data.send_invalidations(keys.effects().invalidations());
}

/// Repeats the pre-execution checks for a blocked command. While it was blocked, ACL rules and settings may have
/// changed, and its keys may have moved to another node.
fn check_again(cx: &mut Cx<'_>, waiter: &BlockedCommand) -> Result<(), ReplyError> {
    let command = cx.command;
    let argv = cx.argv;
    permissions::check_permission_now(cx.server, cx.session, command, argv)?;
    if cx.batch.conditions.is_empty() {
        return Ok(());
    }
    let checked = CheckContext {
        server: cx.server,
        batch: cx.batch,
        session: cx.session,
        command,
        flags: command.spec.flags,
        argv,
        target: match waiter.places[..] {
            [(_, slot)] => CommandSlots::One(slot),
            _ => CommandSlots::Keys,
        },
        asking: cx.session.is(SessionFlags::ASKING),
        evicted: Default::default(),
        is_out_of_memory: Default::default(),
    };
    checks::after_blocking(&checked, &mut |key| cx.keys.exists(key))
}

/// Returns the first waiter at or after index `at` that accepts the key's current type, and locks all slots that its
/// command needs.
fn next(
    waiters: &BlockedClients,
    keys: &mut KeyspaceAccess<'_>,
    (db, key): (usize, &[u8]),
    only: Option<u64>,
    at: &mut usize,
) -> Option<Arc<BlockedCommand>> {
    let place: DbSlot = (db, Slot::of(key));
    loop {
        if !keys.lock_also(&[place]) {
            *at = 0;
        }
        if keys.waiting_for(db, key).len() <= *at {
            return None;
        }
        let found = keys.type_in(db, key, data_clock::now_ms());
        // There can be thousands of waiters, so search them in a single call.
        let mut clients = keys.waiting_for(db, key).get(*at..)?;
        if let Some(only) = only {
            let index = clients.iter().position(|&client| client == only)?;
            clients = &clients[index..=index];
            *at += index;
        }
        let (skipped, waiter) = waiters.first_met_by(clients, found)?;
        *at += skipped;
        if keys.lock_also(&waiter.places) {
            return Some(waiter);
        }
        // Taking the extra locks briefly released all slots, so other threads may have served waiters. Restart from the
        // head of the queue.
        *at = 0;
    }
}

/// A blocked command that is being retried, with everything that its [`Cx`] borrows.
///
/// One `KeyspaceAccess` value holds the slot locks and moves from each `Cx` to the next, which gives them all the same lifetime.
/// The borrowed values must therefore live until all waiters are served. They are kept in a linked list because, unlike
/// a `Vec`, it can grow while its elements are borrowed.
struct WaiterRetry {
    waiter: Arc<BlockedCommand>,
    session: Session,
    out: Vec<u8>,
    next: Option<Box<WaiterRetry>>,
}

impl WaiterRetry {
    fn push(free: &mut Option<Box<WaiterRetry>>, waiter: Arc<BlockedCommand>) -> &mut WaiterRetry {
        let session = waiter.session.copy_for_commands();
        free.insert(Box::new(WaiterRetry { waiter, session, out: Vec::new(), next: None }))
    }
}

#[derive(Default)]
struct WaiterRetries {
    first: Option<Box<WaiterRetry>>,
}

/// Drops the list in a loop, because recursion could exhaust the stack.
impl Drop for WaiterRetries {
    fn drop(&mut self) {
        let mut first = self.first.take();
        while let Some(mut stage) = first {
            first = stage.next.take();
        }
    }
}
