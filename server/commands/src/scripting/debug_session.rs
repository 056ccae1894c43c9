//! Runs EVAL under the debugger after SCRIPT DEBUG YES. The script runs in a [`Sandbox`] on a dedicated thread, so
//! other clients are still served while it is paused. The debugging client is blocked until the script ends, and is
//! disconnected after the reply.

use crate::common::prelude::*;
use crate::exec::BatchContext;
use crate::exec::timer::CommandTimer;
use crate::scripting::run::{ScriptCall, run};
use crate::scripting::sandbox::Sandbox;
use command_table::Command;
use node::Server;
use os::log;
use protocol::{ArgVec, Argv, ReplyWriter};
use scripting::Script;
use scripting::engine::ScriptOrFunction;
use session::{IoThreadMessage, Session, WaitCondition};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use store::{CommandEffects, KeyspaceAccess, SlotGuards};

/// The maximum number of concurrent debugging sessions.
const SESSIONS_MAX: usize = 16;

static SESSIONS: AtomicUsize = AtomicUsize::new(0);

/// Counts a debugging session toward `SESSIONS_MAX` until dropped.
struct DebugSessionPermit;

impl DebugSessionPermit {
    fn new() -> Option<DebugSessionPermit> {
        SESSIONS
            .try_update(Relaxed, Relaxed, |n| (n < SESSIONS_MAX).then_some(n + 1))
            .ok()
            .map(|_| DebugSessionPermit)
    }
}

impl Drop for DebugSessionPermit {
    fn drop(&mut self) {
        SESSIONS.fetch_sub(1, Relaxed);
    }
}

/// The EVAL command being debugged.
struct DebuggedEval {
    session: Session,
    command: &'static Command,
    argv: ArgVec,
    numkeys: usize,
    script: Arc<Script>,
    read_only: bool,
}

/// Starts a debugging session. On error, the script does not run.
pub(super) fn start(
    cx: &mut Cx<'_>,
    script: Arc<Script>,
    argv: Argv<'_>,
    numkeys: usize,
    read_only: bool,
) -> HandlerResult {
    const NO_RESOURCES: ReplyError = ReplyError::fixed("ERR Can't start another debugging session");
    if cx.in_transaction {
        return Err(ReplyError::fixed("ERR Scripts can't be debugged inside a transaction"));
    }
    let counted = DebugSessionPermit::new().ok_or(NO_RESOURCES)?;
    let mut session = cx.session.copy_for_commands();
    session.attach_debugger(cx.session.take_debugger().ok_or(NO_RESOURCES)?);
    let eval = DebuggedEval { session, command: cx.command, argv: argv.into(), numkeys, script, read_only };
    let server = cx.server.clone();
    let thread = cx.session.thread();
    let client = cx.session.id();
    let spawned = std::thread::Builder::new().name("debugger".into()).spawn(move || {
        log::notice("Debugging eval session started on a copy of its keys");
        let reply = eval.run_on_copy_of(&server);
        log::notice("Debugging eval session ended, its changes are discarded");
        drop(counted);
        server.mailboxes.post(thread, IoThreadMessage::unblock(client, reply));
    });
    spawned.map_err(|_| NO_RESOURCES)?;
    cx.wait = Some(WaitCondition::HandedOver);
    Ok(())
}

impl DebuggedEval {
    /// Runs the script, and returns its reply.
    fn run_on_copy_of(mut self, original: &Arc<Server>) -> Vec<u8> {
        let sandbox = Sandbox::new(original.clone());
        let server = &sandbox.server;
        let argv = self.argv.as_argv();
        let db = self.session.db();
        let names = argv.tail(3).head(self.numkeys);
        let args = argv.tail(3 + self.numkeys);
        let mut rng = fastrand::Rng::with_seed(os::random::seed());
        let mut effects = CommandEffects::default();
        let mut out = Vec::new();
        // Stop all IO threads while copying the keys. This also lets the client's IO thread finish its batch first, so
        // the replies to earlier commands are sent before any debugger output.
        let exclusive = original.gate.enter_exclusive();
        let batch = BatchContext::begin(original);
        let rules = batch.rules(&self.session, self.command);
        let mut keys =
            KeyspaceAccess::new(&server.data, &mut rng, db, SlotGuards::none(), true, rules, &mut effects);
        sandbox.copy_keys(&mut keys, db, names.iter());
        keys.unlock();
        drop(exclusive);
        let mut exclusive = server.gate.enter_exclusive();
        let mut timer = CommandTimer::start();
        let mut cx = Cx {
            server,
            settings: &batch.settings,
            batch: &batch,
            later_batches: &Default::default(),
            stats: &server.stats.thread(),
            now_ms: batch.now_ms,
            reply: ReplyWriter::new(&mut out, self.session.resp()),
            session: &mut self.session,
            keys,
            command: self.command,
            argv,
            exclusive: Some(&mut exclusive),
            wait: None,
            in_transaction: false,
            transaction_takes_strings: false,
            is_retry: false,
            in_script: false,
            frozen_time_us: None,
            is_out_of_memory: false,
            timer: &mut timer,
            busy_server: None,
        };
        let task = ScriptCall {
            code: ScriptOrFunction::Script(&self.script),
            flags: self.script.flags,
            reach: self.script.reach(),
            read_only: self.read_only,
            argv,
            keys: names,
            args,
            sandbox: Some(&sandbox),
        };
        if let Err(error) = run(&mut cx, &task) {
            cx.reply.out.clear();
            cx.reply.error(&error);
        }
        std::mem::take(cx.reply.out)
    }
}
