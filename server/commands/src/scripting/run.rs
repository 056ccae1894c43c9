//! Runs scripts and functions, and checks that the script and each command it calls are allowed to run.

use crate::exec::checks::{CheckContext, check_without_dataset};
use crate::exec::writes::{self, WriteRefusal, WriteSource};
use crate::exec::{Cx, ServerConditions, call, permissions, reply_limit, route};
use crate::scripting::sandbox::Sandbox;
use crate::types::reaches_other_locks;
use acl::AclLogContext;
use command_table::{Command, CommandSlots, DbSlot, Flags, collect_slots, table};
use os::{clock, identity, log};
use protocol::{Argv, ErrorKind, ReplyError, ReplyWriter, RespVersion, Slot};
use scripting::engine::{
    self, RedisCallOutcome, ScriptControlFlow, ScriptHost, ScriptInvocation, ScriptOrFunction, ScriptOutcome,
};
use scripting::{KeyAccessScope, ScriptFlags, UNBOUNDED};
use session::{Debugger, ExclusiveAccess, SessionFlags};
use std::borrow::Cow;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use store::SlowScript;

const OTHER_SLOT: RedisCallOutcome =
    RedisCallOutcome::Refused("Script attempted to access keys that do not hash to the same slot");

/// A script or function to run, with its arguments.
pub(super) struct ScriptCall<'a> {
    pub code: ScriptOrFunction<'a>,
    pub flags: ScriptFlags,
    pub reach: KeyAccessScope,
    /// True for EVAL_RO, EVALSHA_RO and FCALL_RO.
    pub read_only: bool,
    pub argv: Argv<'a>,
    pub keys: Argv<'a>,
    pub args: Argv<'a>,
    /// Set if the script is debugged on a copy of the keys.
    pub sandbox: Option<&'a Sandbox>,
}

impl ScriptCall<'_> {
    fn is_eval(&self) -> bool {
        matches!(self.code, ScriptOrFunction::Script(_))
    }

    fn may_cross_slots(&self) -> bool {
        self.flags.intersects(ScriptFlags::COMPAT | ScriptFlags::ALLOW_CROSS_SLOT_KEYS)
    }

    /// Returns the SHA1 of a script or the name of a function.
    fn name(&self) -> Cow<'_, str> {
        String::from_utf8_lossy(self.code.name())
    }
}

/// Runs a script or function. If this returns `Ok`, the reply or the error has been written.
pub(super) fn run(cx: &mut Cx<'_>, task: &ScriptCall<'_>) -> Result<(), ReplyError> {
    if cx.exclusive.is_none() && must_run_alone(cx, task) {
        return Err(ReplyError::NEEDS_EXCLUSIVE);
    }
    check_may_run(cx, task)?;
    let db = cx.session.db();
    let resp = cx.reply.resp;
    let was_in_transaction = cx.in_transaction;
    let rules = *cx.keys.rules();
    let earlier = (cx.session.failures().len(), cx.keys.changes());
    cx.in_transaction = true;
    cx.in_script = true;
    // As in Redis, a script has its own field sets for HIMPORT.
    let field_sets = cx.session.field_sets.take();
    let mut run = ScriptRun::new(cx, task);
    if run.may_write {
        run.cx.keys.effects().note_nested_write();
    }
    if let ScriptOrFunction::Script(script) = task.code {
        run.debugger = run.cx.session.take_debugger();
        if let Some(debugger) = &mut run.debugger {
            debugger.begin(script.code());
        }
    }
    let job = ScriptInvocation { code: task.code, keys: task.keys, args: task.args };
    let server = run.cx.server;
    let ended = engine::with(&server.scripts, |engine| engine.run(&server.scripts, &mut run, &job));
    run.cx.keys.effects().note_slot(run.slot.filter(|_| !run.may_cross));
    let outcome = run.finish(ended);
    cx.select(db);
    cx.reply.resp = resp;
    cx.keys.replace_rules(rules);
    cx.in_transaction = was_in_transaction;
    cx.in_script = false;
    cx.session.field_sets = field_sets;
    let kind = if cx.session.must_obey() { settle_failures(cx, earlier) } else { ErrorKind::Refused };
    let error = |text: Vec<u8>| ReplyError::new(identity::error_text(&text)).with_kind(kind);
    match outcome {
        ScriptCommandOutcome::Done => {}
        ScriptCommandOutcome::Counted(text) => {
            cx.stats.commands[cx.command.id].failed.add(1);
            let error = error(text);
            cx.reply.error(&error);
            cx.session.note_failure(Some(cx.command), &error);
        }
        ScriptCommandOutcome::Failed(text) => return Err(error(text)),
    }
    // Propagate the commands that the script called, not the script itself.
    cx.keys.effects().keep_out_of_log();
    Ok(())
}

/// After replaying a script from the AOF or the master, discards the failures of its calls that may also have occurred
/// in the original run. Database and memory errors are kept, because they depend on this server's configuration.
///
/// Returns the error kind to use if the script itself failed. Redis before 7.0 propagates any script that has written,
/// even if it then fails. A failure after a write is therefore classified as `State`, which replay tolerates.
#[cold]
fn settle_failures(cx: &mut Cx<'_>, (earlier_failures, earlier_changes): (usize, u64)) -> ErrorKind {
    let mut failures = cx.session.take_failures(earlier_failures);
    let last = failures.last().map_or(ErrorKind::Refused, |failure| failure.error.kind());
    failures.retain(|failure| matches!(failure.error.kind(), ErrorKind::Database | ErrorKind::Memory));
    failures.iter().for_each(|failure| cx.session.note_failure(failure.command, &failure.error));
    if cx.keys.changes() > earlier_changes { ErrorKind::State } else { last }
}

/// Whether a script needs exclusive access, which stops the other IO threads. Only the slots of its declared keys are
/// locked in advance, and locking more could deadlock with another thread. The decision uses `task.reach`, a static
/// analysis of which keys the script can access.
fn must_run_alone(cx: &Cx<'_>, task: &ScriptCall<'_>) -> bool {
    match task.reach {
        // A client in a debugging session can run any command.
        _ if cx.session.debugger().is_some() => true,
        KeyAccessScope::Everything => true,
        _ if !cx.in_transaction && reaches_other_locks(cx, || [(cx.command, task.argv)].into_iter()) => true,
        // A script can run concurrently only if it declares a key, because other clients detect a slow script through
        // the slot locks that it holds.
        KeyAccessScope::DeclaredKeys if !task.keys.is_empty() => false,
        KeyAccessScope::NamedKeys if is_confined_to_slot(cx, task) => false,
        KeyAccessScope::DeclaredKeys | KeyAccessScope::NamedKeys => {
            let has_other_threads = cx.server.gate.threads() > 1;
            // The IO thread count is tuned by how often commands need exclusive access. Normally that is counted when
            // access is granted. With a single thread, this script never requests it, so count the need here.
            cx.stats.exclusive_needs.add(u64::from(!has_other_threads));
            has_other_threads
        }
    }
}

/// Whether cluster mode restricts the script to the slot of its declared keys.
fn is_confined_to_slot(cx: &Cx<'_>, task: &ScriptCall<'_>) -> bool {
    !task.may_cross_slots() && !task.keys.is_empty() && cx.batch.routing.is_some() && !cx.session.must_obey()
}

/// Checks whether the script may run, in the same order as Redis.
fn check_may_run(cx: &Cx<'_>, task: &ScriptCall<'_>) -> Result<(), ReplyError> {
    let has = |flag| task.flags.contains(flag);
    let batch = cx.batch;
    let stale = batch.is(ServerConditions::STALE);
    if has(ScriptFlags::COMPAT) {
        return if stale { Err(ReplyError::MASTER_DOWN) } else { Ok(()) };
    }
    let fail = |text| Err(ReplyError::fixed(text));
    if has(ScriptFlags::NO_CLUSTER) && batch.routing.is_some() {
        return fail("ERR Can not run script on cluster, 'no-cluster' flag is set.");
    }
    if stale && !has(ScriptFlags::ALLOW_STALE) {
        return fail(
            "MASTERDOWN Link with MASTER is down, replica-serve-stale-data is set to 'no' and 'allow-stale' flag is \
             not set on the script.",
        );
    }
    if !has(ScriptFlags::NO_WRITES) {
        match writes::check(cx.server, batch, cx.session, WriteSource::Script) {
            Err(WriteRefusal::ReadOnly) => {
                return fail("READONLY Can not run script with write flag on readonly replica");
            }
            Ok(()) | Err(WriteRefusal::TooFewReplicas) if task.read_only => {
                return fail("ERR Can not execute a script with write flag using *_ro command.");
            }
            Err(refusal) => return Err(refusal.error(cx.server, batch)),
            Ok(()) => {}
        }
    }
    let may_oom = has(ScriptFlags::ALLOW_OOM) || has(ScriptFlags::NO_WRITES);
    if !may_oom && cx.is_out_of_memory {
        return fail(
            "OOM allow-oom flag is not set on the script, can not run it when used memory > 'maxmemory'",
        );
    }
    Ok(())
}

enum ScriptCommandOutcome {
    Done,
    /// An error that has already been counted in the error statistics.
    Counted(Vec<u8>),
    Failed(Vec<u8>),
}

/// The reason why a run ends early.
#[derive(Clone, Copy, PartialEq, Eq)]
enum StopReason {
    Killed,
    /// The server is shutting down without saving, so the script's effects are not propagated.
    Discarded,
}

struct ScriptRun<'r, 'c> {
    cx: &'r mut Cx<'c>,
    task: &'r ScriptCall<'r>,
    may_write: bool,
    may_oom: bool,
    may_cross: bool,
    /// Whether the script has called a write command. Once it has, later commands are not refused for lack of memory,
    /// replicas or disk space.
    wrote: bool,
    /// Whether writes were being propagated when the script started. `redis.set_repl` can restrict propagation further.
    is_logged: bool,
    /// The first declared key and its slot.
    first_key: Option<(&'r [u8], Slot)>,
    /// In cluster mode, the slot that the script's keys must hash to, unless `may_cross` is set.
    slot: Option<Slot>,
    resp: RespVersion,
    reply_resp: RespVersion,
    reply_at: usize,
    started: Instant,
    slow: Option<Arc<SlowScript>>,
    /// The debugging session, if the script is being debugged.
    debugger: Option<Box<Debugger>>,
    stop_reason: Option<StopReason>,
    /// A reusable buffer for the slots of a command's keys.
    places: Vec<DbSlot>,
}

impl<'r, 'c> ScriptRun<'r, 'c> {
    fn new(cx: &'r mut Cx<'c>, task: &'r ScriptCall<'r>) -> ScriptRun<'r, 'c> {
        let has = |flag| task.flags.contains(flag);
        cx.timer.restart();
        // In cluster mode, a single locked slot must be the slot of the declared keys.
        let locked = cx.keys.only_slot().filter(|_| cx.batch.routing.is_some());
        let first_key = task.keys.iter().next().map(|key| (key, locked.unwrap_or_else(|| Slot::of(key))));
        ScriptRun {
            may_write: !task.read_only && !has(ScriptFlags::NO_WRITES),
            may_oom: has(ScriptFlags::ALLOW_OOM),
            may_cross: task.may_cross_slots(),
            wrote: false,
            is_logged: cx.keys.is_logged(),
            first_key,
            slot: first_key.map(|(_, slot)| slot),
            resp: RespVersion::V2,
            reply_resp: cx.reply.resp,
            reply_at: cx.reply.out.len(),
            started: cx.timer.mark(),
            slow: None,
            debugger: None,
            stop_reason: None,
            places: Vec::new(),
            cx,
            task,
        }
    }

    fn finish(mut self, ended: ScriptOutcome) -> ScriptCommandOutcome {
        self.set_propagated(true, true);
        if let Some(debugger) = &mut self.debugger {
            debugger.end();
            if self.task.sandbox.is_none() {
                log::notice("Redis synchronous debugging eval session ended");
            }
            // Close the connection to tell the client that the debugging session has ended.
            self.cx.session.close_after_reply();
        }
        if let Some(slow) = &self.slow {
            self.cx.server.data.busy().unregister(slow);
        }
        if self.stop_reason == Some(StopReason::Discarded) {
            self.cx.keys.effects().discard();
            return ScriptCommandOutcome::Failed(b"ERR The server is shutting down".to_vec());
        }
        match ended {
            ScriptOutcome::Replied => ScriptCommandOutcome::Done,
            ScriptOutcome::Failed { text, counted: true } => ScriptCommandOutcome::Counted(text),
            ScriptOutcome::Failed { text, counted: false } => ScriptCommandOutcome::Failed(text),
            ScriptOutcome::Aborted { at } => {
                let mut text = b"ERR Script killed by user with SCRIPT KILL...".to_vec();
                if let Some(at) = at {
                    text.extend_from_slice(format!(" script: {}, on {at}.", self.task.name()).as_bytes());
                }
                ScriptCommandOutcome::Failed(text)
            }
        }
    }

    /// Returns a key's slot. The slot of the first declared key is cached, because scripts use that key most.
    fn slot_of(&self, key: &[u8]) -> Slot {
        match self.first_key {
            Some((first, slot)) if first == key => slot,
            _ => Slot::of(key),
        }
    }

    /// Finds a command that the script calls, and checks whether it may be called.
    fn check_call(&self, argv: Argv<'_>) -> Result<&'static Command, RedisCallOutcome> {
        let command = table().resolve(argv).ok_or_else(|| {
            RedisCallOutcome::Refused(identity::choose(
                "Unknown Redis command called from script",
                "Unknown command called from script",
            ))
        })?;
        if !command.spec.arity_fits(argv) {
            return Err(RedisCallOutcome::Refused(identity::choose(
                "Wrong number of args calling Redis command from script",
                "Wrong number of args calling command from script",
            )));
        }
        let refuse = |text| {
            self.cx.stats.commands[command.id].rejected.add(1);
            RedisCallOutcome::Refused(text)
        };
        let denies = || !self.cx.server.config.switches.scripts_not_denied.load(Ordering::Relaxed);
        if command.has(Flags::NOSCRIPT) && denies() {
            return Err(refuse("This Redis command is not allowed from script"));
        }
        let batch = self.cx.batch;
        if batch.is(ServerConditions::STALE) && !command.has(Flags::STALE) {
            return Err(refuse("Can not execute the command on a stale replica"));
        }
        permissions::check_permission(self.cx.server, self.cx.session, command, argv, AclLogContext::Lua)
            .map_err(|(_, text)| {
                self.cx.stats.commands[command.id].rejected.add(1);
                RedisCallOutcome::RefusedBy([b"-ERR ACL failure in script: ", &*text].concat())
            })?;
        if !self.may_write && command.spec.flags.intersects(Flags::WRITE | Flags::MAY_REPLICATE) {
            return Err(refuse("Write commands are not allowed from read-only scripts."));
        }
        if command.has(Flags::WRITE) && !self.wrote {
            writes::check(self.cx.server, batch, self.cx.session, WriteSource::Script).map_err(
                |refusal| {
                    let error = refusal.error(self.cx.server, batch);
                    self.cx.stats.commands[command.id].rejected.add(1);
                    RedisCallOutcome::RefusedBy([b"-", error.as_bytes()].concat())
                },
            )?;
        }
        if batch.is(ServerConditions::NO_DATASET) && !self.cx.session.must_obey() {
            check_without_dataset(command.spec.flags).map_err(|error| {
                self.cx.stats.commands[command.id].rejected.add(1);
                RedisCallOutcome::RefusedBy([b"-", error.as_bytes()].concat())
            })?;
        }
        if command.has(Flags::DENYOOM) && !self.wrote && self.cx.is_out_of_memory && !self.may_oom {
            return Err(refuse("-OOM command not allowed when used memory > 'maxmemory'."));
        }
        Ok(command)
    }

    /// Checks that the command's keys are served here, and locks their slots.
    fn check_and_lock_keys(
        &mut self,
        command: &'static Command,
        argv: Argv<'_>,
    ) -> Result<(), RedisCallOutcome> {
        let db = self.cx.keys.db();
        if command.one_key_first {
            let place = (db, self.slot_of(argv.get(1)));
            self.check_routing(command, argv, &[place])?;
            self.lock_slots(command, &[place])?;
            self.cx.keys.focus(Some(place.1));
            return Ok(());
        }
        let mut places = std::mem::take(&mut self.places);
        places.clear();
        collect_slots(command, argv, db, &mut places);
        let result =
            self.check_routing(command, argv, &places).and_then(|()| self.lock_slots(command, &places));
        self.places = places;
        result
    }

    /// In a cluster, checks that the command's keys are served here and are in the script's slot.
    fn check_routing(
        &mut self,
        command: &'static Command,
        argv: Argv<'_>,
        places: &[DbSlot],
    ) -> Result<(), RedisCallOutcome> {
        let batch = self.cx.batch;
        let Some(routing) = batch.routing.as_ref().filter(|_| !self.cx.session.must_obey()) else {
            return Ok(());
        };
        let in_slot = places.iter().all(|(_, slot)| Some(*slot) == self.slot);
        // Routing for the declared keys was checked before the script started. Skip a second check unless the result
        // could differ for this command.
        let is_known = routing.is_settled() && (routing.state_ok || !command.has(Flags::WRITE));
        if in_slot && is_known && !command.has(Flags::PUBSUB) {
            return Ok(());
        }
        if places.iter().any(|(_, slot)| routing.is_moving(*slot)) {
            if !in_slot && is_confined_to_slot(self.cx, self.task) {
                return Err(OTHER_SLOT);
            }
            self.lock_slots(command, places)?;
        }
        let keys = &mut self.cx.keys;
        let checked = CheckContext {
            server: self.cx.server,
            batch: self.cx.batch,
            session: self.cx.session,
            command,
            flags: command.spec.flags,
            argv,
            target: CommandSlots::Keys,
            // Assume ASKING for the declared slot: if that slot is being imported, the script could only have started
            // after ASKING.
            asking: in_slot || self.cx.session.is(SessionFlags::ASKING),
            evicted: Default::default(),
            is_out_of_memory: Default::default(),
        };
        route::check_within(routing, &checked, &mut |key| keys.exists(key)).map_err(|error| {
            let is = |other: ReplyError| error.as_bytes().starts_with(other.as_bytes());
            RedisCallOutcome::Refused(if is(ReplyError::CLUSTER_DOWN_READ_ONLY) {
                "Script attempted to execute a write command while the cluster is down and readonly"
            } else if is(ReplyError::CLUSTER_DOWN) {
                "Script attempted to execute a command while the cluster is down"
            } else {
                "Script attempted to access a non local key in a cluster node"
            })
        })?;
        let mut slot = None;
        // Ignore invalid arguments here: the command's handler reports them.
        let _ = command.spec.each_routed(argv, |pos| slot = Some(Slot::of(argv.get(pos))));
        if !self.may_cross && self.slot.is_some() && slot.is_some() && self.slot != slot {
            return Err(OTHER_SLOT);
        }
        self.slot = self.slot.or(slot);
        Ok(())
    }

    /// Locks the slots that the command needs and that are not locked yet.
    fn lock_slots(&mut self, command: &'static Command, places: &[DbSlot]) -> Result<(), RedisCallOutcome> {
        if self.cx.exclusive.is_some() {
            if command.spec.flags.intersects(UNBOUNDED) {
                // Release the slot locks, because the command takes its own. This is safe under exclusive access.
                self.cx.keys.unlock();
            }
            return Ok(());
        }
        let needs_more = places.iter().any(|&place| !self.cx.keys.is_locked(place));
        if !self.task.reach.allows_call(command.spec.flags, needs_more, self.cx.server.gate.threads()) {
            return Err(self.refuse_beyond_reach(command));
        }
        for &place in places.iter().filter(|_| needs_more) {
            if !self.cx.keys.is_locked(place) {
                self.cx.keys.lock_more(place);
            }
        }
        Ok(())
    }

    /// Refuses a call that static analysis of the script did not predict, which is a bug. The call could deadlock, or
    /// see another command's partial effects.
    #[cold]
    fn refuse_beyond_reach(&self, command: &Command) -> RedisCallOutcome {
        let script = self.task.name();
        let name = &command.full_name;
        log::warning(&format!(
            "The script {script} called '{name}' in a way that static analysis did not predict, so the call was \
             rejected. This is a bug in Balas: please report it with the script."
        ));
        debug_assert!(false, "{name} is beyond the reach of the script");
        RedisCallOutcome::Refused(
            "Script attempted a call for which the server holds no lock. See the server log",
        )
    }

    /// Registers the script as slow. From then on, other clients get replies while it runs, and it can be killed.
    #[cold]
    fn become_slow(&mut self, elapsed: Duration) {
        let task = self.task;
        let kill = if task.is_eval() { "SCRIPT KILL" } else { "FUNCTION KILL" };
        log::warning(&format!(
            "Slow script detected: still in execution after {} milliseconds. {kill} stops it, unless it has \
             written. Script name is: {}.",
            elapsed.as_millis(),
            task.name()
        ));
        let name = task.name().into_owned();
        let from_master = self.cx.session.must_obey();
        let slow =
            Arc::new(SlowScript::new(name, task.is_eval(), from_master, task.argv.into(), self.started));
        if self.wrote {
            slow.note_write();
        }
        self.cx.server.data.busy().register(slow.clone());
        self.slow = Some(slow);
    }
}

impl ScriptHost for ScriptRun<'_, '_> {
    fn call(&mut self, argv: Argv<'_>) -> RedisCallOutcome {
        if self.stop_reason.is_some() {
            return RedisCallOutcome::Abort;
        }
        let checked = self.check_call(argv).and_then(|command| {
            if let Some(sandbox) = self.task.sandbox {
                let prepared = sandbox.prepare(&mut self.cx.keys, command, argv);
                prepared.map_err(|reason| RedisCallOutcome::Refused(reason.text()))?;
            }
            self.check_and_lock_keys(command, argv)?;
            Ok(command)
        });
        let command = match checked {
            Ok(command) => command,
            Err(refused) => {
                self.count(&refused);
                return refused;
            }
        };
        let was_out_of_memory = self.cx.is_out_of_memory;
        self.cx.is_out_of_memory &= !self.wrote && !self.may_oom;
        if command.has(Flags::WRITE) && !self.wrote {
            self.wrote = true;
            if let Some(slow) = &self.slow {
                slow.note_write();
            }
        }
        let cx = &mut *self.cx;
        self.reply_at = cx.reply.out.len();
        cx.reply.resp = self.resp;
        let outer = std::mem::replace(&mut cx.command, command);
        let limit = std::mem::replace(&mut cx.reply.limit, reply_limit::in_script(self.reply_at));
        let overflow = cx.reply.overflow.take();
        call(cx, command, argv);
        cx.is_out_of_memory = was_out_of_memory;
        cx.reply.limit = limit;
        cx.reply.overflow = overflow;
        cx.keys.focus(None);
        cx.command = outer;
        cx.reply.resp = self.reply_resp;
        debug_assert!(cx.wait.is_none(), "a command waits inside a script");
        // The interpreter's periodic check does not account for time spent in commands, so also check for a slow script
        // after each command.
        let threshold_ms = self.cx.settings.busy_reply_threshold_ms;
        let elapsed = self.cx.timer.mark().duration_since(self.started);
        if threshold_ms > 0
            && elapsed > Duration::from_millis(threshold_ms)
            && self.tick() == ScriptControlFlow::Abort
        {
            self.forget_reply();
            return RedisCallOutcome::Abort;
        }
        RedisCallOutcome::Replied
    }

    fn reply(&self) -> &[u8] {
        &self.cx.reply.out[self.reply_at..]
    }

    fn forget_reply(&mut self) {
        self.cx.reply.out.truncate(self.reply_at);
    }

    fn debugger(&mut self) -> Option<&mut Debugger> {
        self.debugger.as_deref_mut()
    }

    fn tick(&mut self) -> ScriptControlFlow {
        if self.stop_reason.is_some() {
            return ScriptControlFlow::Abort;
        }
        if let (Some(debugger), Some(_)) = (&mut self.debugger, self.task.sandbox) {
            // A sandboxed script blocks no other client and cannot be stopped with SCRIPT KILL, so break into the
            // debugger if it runs too long.
            debugger.stop_if_slow(self.cx.settings.busy_reply_threshold_ms);
            if debugger.is_disconnected() {
                self.stop_reason = Some(StopReason::Killed);
                return ScriptControlFlow::Abort;
            }
            return ScriptControlFlow::Continue;
        }
        if let Some(debugger) = &mut self.debugger
            && self.cx.server.shutdown.is_asked()
        {
            debugger.leave();
        }
        if self.cx.server.data.busy().is_ending() {
            self.stop_reason = Some(StopReason::Discarded);
            return ScriptControlFlow::Abort;
        }
        self.serve_others();
        if self.slow.as_ref().is_some_and(|slow| slow.is_killed()) {
            log::notice("Lua script killed by user with SCRIPT KILL.");
            self.stop_reason = Some(StopReason::Killed);
            return ScriptControlFlow::Abort;
        }
        ScriptControlFlow::Continue
    }

    fn serve_others(&mut self) {
        if self.slow.is_none() {
            let threshold_ms = self.cx.settings.busy_reply_threshold_ms;
            let elapsed = clock::monotonic().duration_since(self.started);
            if threshold_ms == 0
                || elapsed < Duration::from_millis(threshold_ms)
                || self.task.sandbox.is_some()
            {
                return;
            }
            self.become_slow(elapsed);
        }
        if let Some(busy_server) = &mut self.cx.busy_server {
            let exclusive: Option<&mut dyn ExclusiveAccess> = match &mut self.cx.exclusive {
                Some(exclusive) => Some(&mut **exclusive),
                None => None,
            };
            busy_server.attend(exclusive);
        }
        // As in Redis, unfreeze TIME once other clients are being served. Otherwise, a script that waits for a certain
        // time would never end.
        self.cx.frozen_time_us = None;
    }

    fn writer(&mut self) -> ReplyWriter<'_> {
        ReplyWriter::new(self.cx.reply.out, self.reply_resp)
    }

    fn has_room_for(&mut self, bytes: usize) -> bool {
        self.cx.reply.room_for(bytes).is_some()
    }

    fn set_resp(&mut self, resp: RespVersion) {
        self.resp = resp;
    }

    fn resp(&self) -> RespVersion {
        self.resp
    }

    fn set_propagated(&mut self, aof: bool, replicas: bool) {
        self.cx.keys.effects().log_for(aof, replicas, self.is_logged);
    }

    fn may_call(&mut self, argv: Argv<'_>) -> Option<bool> {
        let command = table().resolve(argv)?;
        let scope = permissions::database_scope(&self.cx.server.config, self.cx.session);
        Some(self.cx.session.user().is_none_or(|user| user.check(command, argv, scope).is_ok()))
    }

    fn count_errors(&mut self, uncounted: Vec<ReplyError>) {
        self.cx.stats.commands[self.cx.command.id].failed.add(1);
        for error in uncounted {
            self.cx.server.stats.count_error(error.code());
            self.cx.stats.error_replies.add(1);
        }
    }
}

impl ScriptRun<'_, '_> {
    fn count(&self, refused: &RedisCallOutcome) {
        let code: &[u8] = match refused {
            RedisCallOutcome::Refused(text) if !text.starts_with('-') => b"ERR",
            RedisCallOutcome::Refused(text) => text[1..].split(' ').next().unwrap_or("ERR").as_bytes(),
            RedisCallOutcome::RefusedBy(text) => {
                text.split(|&b| b == b' ').next().unwrap_or_default().trim_ascii()
            }
            _ => return,
        };
        self.cx.server.stats.count_error(code.strip_prefix(b"-").unwrap_or(code));
        self.cx.stats.error_replies.add(1);
    }
}
