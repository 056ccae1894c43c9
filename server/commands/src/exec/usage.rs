//! Records each command's resource usage for CLUSTER SLOT-STATS, HOTKEYS and COMMANDLOG.

use super::{BatchContext, Cx, ExecutionOutcome, Executor, Invocation};
use command_table::{Command, Flags};
use config::{Identity, Settings};
use node::Server;
use os::clock;
use protocol::reply::command_len;
use protocol::{Argv, Slot};
use session::{BlockedCommand, DeferredConnAction, Session, WaitCondition};
use stats::CommandLogKind;
use stats::hotkeys::CpuAndNetUsage;

/// The size of a MULTI request. MULTI has no slot, so these bytes are attributed to the slot of its EXEC.
const MULTI_BYTES: usize = b"*1\r\n$5\r\nMULTI\r\n".len();

/// The sizes of a request and its reply, in bytes.
#[derive(Clone, Copy)]
pub struct CommandSizes {
    pub request: usize,
    pub reply: usize,
}

impl CommandSizes {
    #[inline]
    pub fn total(self) -> usize {
        self.request + self.reply
    }

    /// Adds the size of large strings that the connection sends directly, bypassing the reply buffer.
    fn with_sent_strings(mut self, session: &Session) -> CommandSizes {
        if let Some(DeferredConnAction::SendStrings(strings)) = session.request() {
            self.reply += strings.iter().map(|(_, string)| string.range.len()).sum::<usize>();
        }
        self
    }
}

impl Executor {
    /// Records a client command that has just been executed. Only needed if its request and reply sizes reach
    /// [`Settings::recorded_from_bytes`](config::Settings::recorded_from_bytes).
    ///
    /// Requires: the session has no pending [`DeferredConnAction`], and is not the master link.
    #[inline(always)]
    pub fn record(
        &mut self,
        batch: &BatchContext,
        session: &Session,
        invocation: &Invocation<'_>,
        sizes: CommandSizes,
        outcome: &ExecutionOutcome,
    ) {
        match (outcome, invocation.slot, session.last_command()) {
            // Fast path for a single-key command that is too small for COMMANDLOG. There is no need to check that slot
            // statistics are enabled: if they were not, `recorded_from_bytes` would exclude such a command.
            (ExecutionOutcome::Done, Some(slot), Some(command))
                if command.one_key_first && sizes.total() < batch.settings.large_command_bytes =>
            {
                self.count_for_slot(slot, sizes)
            }
            _ => self.record_any(batch, session, invocation.argv, sizes, outcome),
        }
    }

    /// Records any command that has just been executed. Unlike [`Executor::record`], also handles the master link and
    /// sessions with a pending `DeferredConnAction`.
    #[inline(never)]
    pub fn record_any(
        &mut self,
        batch: &BatchContext,
        session: &Session,
        argv: Argv<'_>,
        sizes: CommandSizes,
        outcome: &ExecutionOutcome,
    ) {
        let mut sizes = sizes.with_sent_strings(session);
        // Skip commands that are blocked or will be retried: they are recorded when they complete.
        let has_ended = matches!(
            outcome,
            ExecutionOutcome::Done | ExecutionOutcome::Wait(WaitCondition::Replicas { .. })
        );
        let command = session.last_command().filter(|_| has_ended);
        if session.must_obey() {
            // The master gets no reply.
            sizes.reply = 0;
        } else if let Some(command) = command.filter(|_| sizes.total() >= batch.settings.large_command_bytes)
        {
            log_if_large(&self.server, session, (command, argv), sizes);
        }
        if !batch.settings.counts_slots() {
            return;
        }
        let used = self.effects.take_slot();
        match command.and_then(|command| first_slot(command, argv).or(used)) {
            Some(slot) => {
                if command.is_some_and(|command| command.has(Flags::RUNS_QUEUE)) {
                    sizes.request += MULTI_BYTES;
                }
                self.count_for_slot(slot, sizes);
            }
            None => self.timer.assign_to_no_slot(),
        }
    }

    /// Records a blocked command that has completed.
    pub fn record_unblocked(&self, batch: &BatchContext, waiter: &BlockedCommand, reply_bytes: usize) {
        let argv = waiter.argv.as_argv();
        let sizes = CommandSizes { request: command_len(argv.iter()), reply: reply_bytes };
        if sizes.total() >= batch.settings.large_command_bytes {
            log_if_large(&self.server, &waiter.session, (waiter.command, argv), sizes);
        }
        if let Some((_, slot)) = waiter.places.first().filter(|_| batch.settings.counts_slots()) {
            self.stats.slots()[slot.index()].add_traffic(sizes.request, sizes.reply);
        }
    }

    /// Attributes the last command's time and traffic to `slot`, including the bytes sent to replicas.
    #[inline(always)]
    fn count_for_slot(&mut self, slot: Slot, CommandSizes { request, mut reply }: CommandSizes) {
        if let Some(bytes) = self.effects.take_appended_bytes() {
            reply += bytes * self.server.replication.replica_count();
        }
        let counters = &self.stats.slots()[slot.index()];
        counters.add_traffic(request, reply);
        self.timer.assign(slot, counters);
    }
}

/// Returns the slot of a command's first key or shard channel.
pub(crate) fn first_slot(command: &Command, argv: Argv<'_>) -> Option<Slot> {
    let mut slot = None;
    // Ignore key extraction errors: a command with invalid arguments has no slot.
    let _ = command.spec.each_routed(argv, |at| slot = slot.or_else(|| Some(Slot::of(argv.get(at)))));
    slot
}

/// Whether a command can appear in COMMANDLOG. Valkey logs EXEC in addition to its commands, and Redis does not.
pub(super) fn may_log(settings: &Settings, command: &Command) -> bool {
    !command.has(Flags::SKIP_SLOWLOG)
        || command.has(Flags::RUNS_QUEUE) && settings.identity == Identity::Valkey
}

/// Adds a command to COMMANDLOG's large-request and large-reply logs if it reaches their thresholds.
#[cold]
pub(crate) fn log_if_large(
    server: &Server,
    session: &Session,
    command: (&'static Command, Argv<'_>),
    sizes: CommandSizes,
) {
    // Reread the settings: this command may be a CONFIG SET that just changed the thresholds.
    let settings = server.settings();
    let logs = [
        (CommandLogKind::LargeRequest, sizes.request, settings.large_request_bytes),
        (CommandLogKind::LargeReply, sizes.reply, settings.large_reply_bytes),
    ];
    for (kind, bytes, limit) in logs {
        let is_large = usize::try_from(limit).is_ok_and(|limit| bytes >= limit.max(1));
        if is_large && may_log(&settings, command.0) {
            let client = (session.peer(), session.name());
            server.stats.commandlog.note(&settings, clock::now_ms(), command, client, (kind, bytes as u64));
        }
    }
}

/// Records a call for HOTKEYS. Its reply begins at `start`. Commands called by a script are attributed to the script's
/// declared keys.
#[cold]
pub(super) fn note_keys(cx: &Cx<'_>, command: &Command, argv: Argv<'_>, start: usize, nanos: u64) {
    let mut keys = Vec::new();
    if cx.in_script
        || command.spec.each_key(argv, |at, _| keys.push(argv.get(at))).is_err()
        || keys.is_empty()
    {
        return;
    }
    let sizes =
        CommandSizes { request: command_len(argv.iter()), reply: cx.reply.out.len().saturating_sub(start) };
    let bytes = sizes.with_sent_strings(cx.session).total() as u64;
    cx.server.stats.hotkeys.note(cx.real_ms(), &keys, CpuAndNetUsage { nanos, bytes });
}
