//! The context of a command handler: the client, the locked keys, the reply, and the server.

use crate::exec::timer::CommandTimer;
use crate::exec::{BatchContext, BatchContextArena, ServerConditions};
use command_table::Command;
use config::{Identity, Settings};
use node::Server;
use os::data_clock;
use protocol::{Argv, ReplyError, ReplyWriter};
use session::{ClientView, Conn, ExclusiveAccess, Session, SessionFlags, WaitCondition};
use stats::ThreadStats;
use std::sync::Arc;
use store::{AccessClock, KeyspaceAccess};
use threads::ExclusiveProof;

/// Serves other clients while a slow script runs.
pub trait BusyScriptResponder {
    /// Serves clients that have sent commands. `exclusive` must be `Some` if the script has exclusive access.
    fn attend(&mut self, exclusive: Option<&mut dyn ExclusiveAccess>);
}

/// The context of a command handler.
pub(crate) struct Cx<'a> {
    pub server: &'a Arc<Server>,
    pub settings: &'a Settings,
    pub batch: &'a BatchContext,
    pub later_batches: &'a BatchContextArena,
    pub stats: &'a ThreadStats,
    /// The time of the command, in milliseconds since the Unix epoch. It does not change while the command
    /// runs.
    pub now_ms: i64,
    pub session: &'a mut Session,
    pub keys: KeyspaceAccess<'a>,
    pub reply: ReplyWriter<'a>,
    pub command: &'static Command,
    pub argv: Argv<'a>,
    /// `Some` if the command has exclusive access, which means that no other IO thread is running commands.
    pub exclusive: Option<&'a mut (dyn ExclusiveAccess + 'a)>,
    /// Set by the handler if the client must wait for its reply.
    pub wait: Option<WaitCondition>,
    /// The command runs inside EXEC or a script, so it must not block.
    pub in_transaction: bool,
    /// The running transaction may send strings without copying them. That uses `DeferredConnAction::SendStrings`, and a
    /// session can have only one pending `DeferredConnAction`, so this is set only if no queued command may need a different
    /// one.
    pub transaction_takes_strings: bool,
    /// The command was blocked and is being retried because one of its keys may be ready.
    pub is_retry: bool,
    /// A script has called the command.
    pub in_script: bool,
    /// The time that TIME reports throughout a transaction or script, in microseconds.
    pub frozen_time_us: Option<i64>,
    /// `maxmemory` is exceeded, and eviction could not free enough memory. False for the commands of a script that may
    /// exceed the limit.
    pub is_out_of_memory: bool,
    /// Times the command and any commands that it calls.
    pub timer: &'a mut CommandTimer,
    /// Serves other clients during slow scripts. Only set for commands that run scripts.
    pub busy_server: Option<&'a mut (dyn BusyScriptResponder + 'a)>,
}

impl<'a> Cx<'a> {
    /// Returns proof of exclusive access. Panics if [`Cx::exclusive`] is `None`, which cannot happen for a command with
    /// the `EXCLUSIVE` flag.
    pub(crate) fn proof(&self) -> ExclusiveProof<'a> {
        ExclusiveProof::of(self.exclusive.as_ref().expect("the command has the flag EXCLUSIVE"))
    }

    /// Ensures a point-in-time view of all slots. If other threads may be running commands, returns an error that makes
    /// the executor rerun the command with exclusive access. Always succeeds in a transaction or script, where the need
    /// for exclusive access has already been determined from the command's flags.
    pub(crate) fn stop_other_threads(&self) -> Result<(), ReplyError> {
        let is_alone = self.exclusive.is_some() || self.server.gate.threads() == 1;
        if is_alone || !self.may_wait() { Ok(()) } else { Err(ReplyError::NEEDS_EXCLUSIVE) }
    }

    /// Calls `show` for every connection, the caller's own first.
    pub(crate) fn each_client(&mut self, proof: ExclusiveProof<'_>, mut show: impl FnMut(ClientView<'_>)) {
        show(ClientView::asking(self.session, self.argv));
        self.each_other_client(proof, |_, conn| show(ClientView::of(conn)));
    }

    /// Calls `visit` with each other connection and its thread index, skipping connections that are closing.
    pub(crate) fn each_other_client(
        &mut self,
        _: ExclusiveProof<'_>,
        mut visit: impl FnMut(usize, &mut Conn),
    ) {
        let Some(exclusive) = &mut self.exclusive else { return };
        for (thread, state) in exclusive.threads().into_iter().enumerate() {
            let alive = state.iter_mut().filter(|(_, conn)| !conn.is_closing());
            alive.for_each(|(_, conn)| visit(thread, conn));
        }
    }

    /// Returns the command's time on the wall clock. Times stored in the dataset, such as key expiry, use `now_ms`
    /// instead. That comes from the [`data_clock`], which can be offset from the wall clock.
    pub(crate) fn real_ms(&self) -> i64 {
        self.now_ms - data_clock::offset_ms()
    }

    /// Refreshes the command's time after it has waited for slot locks.
    ///
    /// Requires: the command has not accessed any key yet.
    pub(crate) fn read_clock(&mut self) {
        self.now_ms = data_clock::now_ms();
        let access = AccessClock::new(self.settings, self.now_ms);
        self.keys.replace_rules(store::LookupRules { now_ms: self.now_ms, access, ..*self.keys.rules() });
    }

    /// Makes settings changed inside a transaction apply to its remaining commands.
    pub(crate) fn follow_settings(&mut self) {
        if std::ptr::eq(self.settings, &*self.server.settings()) {
            return;
        }
        let (batch, later_batches) = self.later_batches.add(self.batch, self.server, self.now_ms);
        self.settings = &batch.settings;
        self.batch = batch;
        self.later_batches = later_batches;
        let store::LookupRules { access, tracks_modification_time, notify, .. } = batch.rules_for_writes();
        self.keys.replace_rules(store::LookupRules {
            access,
            tracks_modification_time,
            notify,
            ..*self.keys.rules()
        });
    }

    /// Selects another database for the client.
    pub(crate) fn select(&mut self, db: usize) {
        self.session.select(db);
        self.keys.select(db);
    }

    /// Whether the connection can send large strings directly (`DeferredConnAction::SendStrings`). Otherwise, they must be copied
    /// into the reply.
    pub(crate) fn can_send_directly(&self) -> bool {
        !self.in_transaction && self.takes_compressed_strings()
    }

    /// Whether the connection can send compressed strings directly, without copying them into the reply.
    ///
    /// Unlike [`Cx::can_send_directly`], this can be true in a transaction. A reply that references an uncompressed
    /// string would force a later write in the transaction to copy that string. Referencing a compressed string causes
    /// no extra copy.
    pub(crate) fn takes_compressed_strings(&self) -> bool {
        const OTHERS: SessionFlags = SessionFlags::MASTER
            .union(SessionFlags::REPLICA)
            .union(SessionFlags::AOF_REPLAY)
            .union(SessionFlags::REPLY_OFF)
            .union(SessionFlags::REPLY_SKIP);
        (!self.in_transaction || self.transaction_takes_strings)
            && !self.in_script
            && !self.batch.is(ServerConditions::BUSY)
            && !self.session.is_any(OTHERS)
    }

    /// Whether the command may block. Commands in a transaction or script, and commands from the master or the AOF,
    /// never block.
    pub(crate) fn may_wait(&self) -> bool {
        !self.in_transaction && !self.session.must_obey()
    }

    /// Whether to reject what only Valkey rejects. Never true for commands from the master or the AOF, which another
    /// server has accepted.
    pub(crate) fn checks_like_valkey(&self) -> bool {
        self.settings.identity == Identity::Valkey && !self.session.must_obey()
    }

    /// Returns the command's full name, for use in error messages.
    pub(crate) fn name(&self) -> &'static str {
        &self.command.full_name
    }
}
