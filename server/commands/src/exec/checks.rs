//! Pre-execution checks. They run in the same order as in Redis, because the order determines which error a client
//! sees.
//!
//! Checks depend on a command's flags, never its name. Each check has a *trigger*: the server, session and command
//! flags under which it can fail. Most commands match no trigger, and skip all checks with a single test of the
//! combined triggers.

use crate::exec::route::check_unnamed_keys;
use crate::exec::writes::{self, WriteRefusal, WriteSource};
use crate::exec::{BatchContext, ServerConditions, permissions, queue};
use acl::AclLogContext;
use command_table::{Command, CommandSlots, Flags};
use config::{Access, Identity};
use node::Server;
use protocol::{Argv, ReplyError, RespVersion};
use scripting::{ScriptFlags, ScriptingState};
use session::{Session, SessionFlags};
use std::cell::Cell;
use store::PendingInvalidations;
use threads::LoadingMode;

/// The input of all checks.
pub(crate) struct CheckContext<'a> {
    pub server: &'a Server,
    pub batch: &'a BatchContext,
    pub session: &'a Session,
    pub command: &'static Command,
    /// The command's flags, or those of the script that it runs.
    pub flags: Flags,
    pub argv: Argv<'a>,
    pub target: CommandSlots,
    /// The previous command was ASKING.
    pub asking: bool,
    /// Invalidation messages for evicted keys.
    pub evicted: Cell<Option<Box<PendingInvalidations>>>,
    /// Set if eviction could not free enough memory. A script uses this to decide whether its writes are allowed.
    pub is_out_of_memory: Cell<bool>,
}

/// The conditions under which a check can fail. The check runs only if at least one holds.
#[derive(Clone, Copy)]
struct CheckTrigger {
    conditions: ServerConditions,
    /// Triggers the check if the session differs from [`NORMAL_SESSION`] in any of these flags.
    session: SessionFlags,
    command: Flags,
}

const NORMAL_SESSION: SessionFlags = SessionFlags::AUTHENTICATED;
const NEVER: CheckTrigger = CheckTrigger {
    conditions: ServerConditions::empty(),
    session: SessionFlags::empty(),
    command: Flags::empty(),
};

const fn server_is(conditions: ServerConditions) -> CheckTrigger {
    CheckTrigger { conditions, ..NEVER }
}

const fn session_differs_in(session: SessionFlags) -> CheckTrigger {
    CheckTrigger { session, ..NEVER }
}

const fn command_has(command: Flags) -> CheckTrigger {
    CheckTrigger { command, ..NEVER }
}

impl CheckTrigger {
    const fn or(self, other: CheckTrigger) -> CheckTrigger {
        CheckTrigger {
            conditions: self.conditions.union(other.conditions),
            session: self.session.union(other.session),
            command: self.command.union(other.command),
        }
    }

    #[inline(always)]
    fn is_present(self, batch: &BatchContext, session: &Session, command: &Command) -> bool {
        batch.is(self.conditions)
            || (session.flags() ^ NORMAL_SESSION).intersects(self.session)
            || command.spec.flags.intersects(self.command)
    }
}

/// Defines a function that runs a list of checks, and a constant that holds the union of their triggers.
macro_rules! checks {
    (fn $run:ident, const $any:ident; $($check:ident if $trigger:expr;)*) => {
        const $any: CheckTrigger = NEVER$(.or($trigger))*;

        #[inline(always)]
        fn $run(c: &CheckContext<'_>) -> Result<(), ReplyError> {
            $(if const { $trigger }.is_present(c.batch, c.session, c.command) {
                $check(c)?;
            })*
            Ok(())
        }
    };
}

// These checks apply regardless of where a command comes from.
checks! {
    fn check_access, const ACCESS;
    protected if command_has(Flags::PROTECTED);
    authenticated if session_differs_in(SessionFlags::AUTHENTICATED);
}

// The remaining checks are skipped for commands from the master or the AOF.
checks! {
    fn check_before_routing, const BEFORE_ROUTING;
    allowed_in_multi if command_has(Flags::NO_MULTI.union(Flags::NO_MULTI_IN_VALKEY));
    permitted if session_differs_in(SessionFlags::RESTRICTED).or(server_is(ServerConditions::VOTER));
}

checks! {
    fn check_routing, const ROUTING;
    served_here if server_is(ServerConditions::CLUSTER);
}

checks! {
    fn check_after_routing, const AFTER_ROUTING;
    check_unnamed_keys if server_is(ServerConditions::HOLDS_SLOTS);
    not_redirected if session_differs_in(SessionFlags::FOLLOWS_REDIRECTS);
    enough_memory if server_is(ServerConditions::MEMORY_LIMIT);
    disk_healthy if server_is(ServerConditions::DISK_FAILED);
    writable if server_is(writes::CONDITIONS);
    allowed_while_subscribed if session_differs_in(SessionFlags::SUBSCRIBED);
    allowed_while_stale if server_is(ServerConditions::STALE);
    allowed_while_loading if server_is(ServerConditions::LOADING);
    allowed_without_dataset if server_is(ServerConditions::NO_DATASET);
    allowed_while_busy if server_is(ServerConditions::BUSY);
    allowed_for_replica_or_monitor if session_differs_in(SessionFlags::REPLICA.union(SessionFlags::MONITOR));
}

const ALL_BUT_ROUTING: CheckTrigger = ACCESS.or(BEFORE_ROUTING).or(AFTER_ROUTING);

/// Whether any check can fail, which is false for most commands. Always true for a client whose name identifies it as a
/// Sentinel: the code that runs the checks also revokes that status if the client accesses keys, which no Sentinel
/// does.
#[inline]
pub(crate) fn can_fail(batch: &BatchContext, session: &Session, command: &Command) -> bool {
    const { ALL_BUT_ROUTING.or(ROUTING).or(session_differs_in(SessionFlags::SENTINEL)) }
        .is_present(batch, session, command)
}

/// Whether routing is the only check that applies. This is the common case in cluster mode.
#[inline]
fn is_plain(c: &CheckContext<'_>) -> bool {
    const OBEYED: CheckTrigger = session_differs_in(SessionFlags::MASTER.union(SessionFlags::AOF_REPLAY));
    !const { ALL_BUT_ROUTING.or(OBEYED) }.is_present(c.batch, c.session, c.command)
}

/// Runs all checks.
#[inline]
pub(crate) fn all(c: &CheckContext<'_>) -> Result<(), ReplyError> {
    if is_plain(c) { check_routing(c) } else { check_in_order(c) }
}

#[inline(never)]
fn check_in_order(c: &CheckContext<'_>) -> Result<(), ReplyError> {
    check_access(c)?;
    if c.session.must_obey() {
        return Ok(());
    }
    check_before_routing(c)?;
    check_routing(c)?;
    check_after_routing(c)
}

/// Repeats the checks whose results may have changed while a client was blocked, except the ACL check. The caller holds
/// the command's slot locks, so it supplies `exists` to look up keys.
pub(crate) fn after_blocking(
    c: &CheckContext<'_>,
    exists: &mut dyn FnMut(&[u8]) -> bool,
) -> Result<(), ReplyError> {
    if let Some(routing) = &c.batch.routing {
        crate::exec::route::check_within(routing, c, exists)?;
    }
    // Keys cannot be evicted while slots are locked, so eviction is left to the next command.
    if c.batch.is(ServerConditions::MEMORY_LIMIT)
        && c.does(Flags::DENYOOM)
        && store::is_full(&c.server.data, &c.batch.settings)
    {
        return Err(ReplyError::OOM);
    }
    writable(c)
}

impl CheckContext<'_> {
    /// Whether the command, or one of the commands that EXEC is about to run, has this flag.
    #[inline]
    pub(crate) fn does(&self, flag: Flags) -> bool {
        self.flags.contains(flag) || queue::any_has(self.session, self.command, flag)
    }
}

fn protected(c: &CheckContext<'_>) -> Result<(), ReplyError> {
    match c.batch.settings.enable_debug {
        Access::Yes => Ok(()),
        Access::Local if c.session.is_local() => Ok(()),
        _ => Err(ReplyError::NO_PERM_DEBUG),
    }
}

#[inline]
fn authenticated(c: &CheckContext<'_>) -> Result<(), ReplyError> {
    if c.command.has(Flags::NO_AUTH) || c.session.must_obey() {
        return Ok(());
    }
    if c.server.acl.default.rules().needs_no_login() {
        return Err(ReplyError::fixed("ERR max number of connections reached for user 'default'"));
    }
    Err(ReplyError::NO_AUTH)
}

fn allowed_in_multi(c: &CheckContext<'_>) -> Result<(), ReplyError> {
    let identity = c.batch.settings.identity;
    if c.session.multi().is_some() && (c.command.has(Flags::NO_MULTI) || identity == Identity::Valkey) {
        return Err(not_in_transaction(identity, c.command));
    }
    Ok(())
}

pub(crate) fn not_in_transaction(identity: Identity, command: &Command) -> ReplyError {
    match identity {
        Identity::Redis => ReplyError::fixed("ERR Command not allowed inside a transaction"),
        Identity::Valkey => {
            ReplyError::new(format!("ERR Command '{}' not allowed inside a transaction", command.full_name))
        }
    }
}

#[inline]
fn permitted(c: &CheckContext<'_>) -> Result<(), ReplyError> {
    if c.batch.is(ServerConditions::VOTER) {
        return super::voter::permitted_on_voter(c);
    }
    let context = if c.session.multi().is_some() { AclLogContext::Multi } else { AclLogContext::Toplevel };
    permissions::check_permission(c.server, c.session, c.command, c.argv, context)
        .map_err(|(_, text)| acl::no_perm(&text))
}

/// In a cluster, all keys must be in one slot, and this node must serve it.
#[inline]
fn served_here(c: &CheckContext<'_>) -> Result<(), ReplyError> {
    match &c.batch.routing {
        Some(routing) => crate::exec::route::check(routing, c),
        None => Ok(()),
    }
}

/// On a non-cluster replica, redirects clients that have sent CLIENT CAPA REDIRECT to the master.
fn not_redirected(c: &CheckContext<'_>) -> Result<(), ReplyError> {
    let needs_master =
        c.does(Flags::WRITE) || c.does(Flags::READONLY) && !c.session.is(SessionFlags::READONLY);
    if !needs_master || !c.batch.role_is_replica || c.batch.is(ServerConditions::CLUSTER) {
        return Ok(());
    }
    c.server.replication.master().map_or(Ok(()), |(host, port)| Err(ReplyError::redirect(&host, port)))
}

/// Evicts keys if necessary. If memory is still over the limit, rejects commands that could increase memory usage.
#[inline]
fn enough_memory(c: &CheckContext<'_>) -> Result<(), ReplyError> {
    // Skip eviction: keys must not disappear while a slow script is running.
    if c.batch.is(ServerConditions::BUSY) {
        return Ok(());
    }
    let mut evicted = PendingInvalidations::default();
    let out_of_memory = if c.session.is(SessionFlags::RESTORES) {
        !c.server.data.has_room_for_restore(&c.batch.settings)
    } else {
        !store::make_room(&c.server.data, &c.batch.settings, c.batch.now_ms, &mut evicted)
    };
    if !evicted.is_empty() {
        c.evicted.set(Some(Box::new(evicted)));
    }
    c.is_out_of_memory.set(out_of_memory);
    if out_of_memory && c.does(Flags::DENYOOM) && !c.batch.role_is_replica {
        return Err(ReplyError::OOM);
    }
    Ok(())
}

/// Rejects PING after a disk failure, with the same error that writes get, so that monitoring tools notice the problem.
fn disk_healthy(c: &CheckContext<'_>) -> Result<(), ReplyError> {
    if c.command.has(Flags::TELLS_OF_DISK) {
        return Err(WriteRefusal::DiskFailed.error(c.server, c.batch));
    }
    Ok(())
}

#[inline]
fn writable(c: &CheckContext<'_>) -> Result<(), ReplyError> {
    if !c.does(Flags::WRITE) {
        return Ok(());
    }
    writes::check(c.server, c.batch, c.session, WriteSource::Command)
        .map_err(|refusal| refusal.error(c.server, c.batch))
}

/// Restricts a subscribed RESP2 client to a few commands, because it cannot distinguish Pub/Sub messages from replies.
#[inline]
fn allowed_while_subscribed(c: &CheckContext<'_>) -> Result<(), ReplyError> {
    if c.session.resp() != RespVersion::V2 || c.command.has(Flags::WHILE_SUBSCRIBED) {
        return Ok(());
    }
    let name = &c.command.full_name;
    Err(ReplyError::new(format!(
        "ERR Can't execute '{name}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this \
         context"
    )))
}

fn allowed_while_stale(c: &CheckContext<'_>) -> Result<(), ReplyError> {
    let is_allowed = c.flags.contains(Flags::STALE) && queue::all_have(c.session, c.command, Flags::STALE)
        || &*c.command.name == "psync" && c.session.replica().is_some_and(|said| said.wants_stale_snapshot());
    if !is_allowed {
        return Err(ReplyError::MASTER_DOWN);
    }
    Ok(())
}

#[inline]
fn allowed_while_loading(c: &CheckContext<'_>) -> Result<(), ReplyError> {
    let is_refused = match c.batch.loading {
        LoadingMode::No => false,
        // A rolling update ends the previous process only once this one answers.
        LoadingMode::Alone
            if c.command.has(Flags::TELLS_OF_DISK) && c.server.disk.saves().loading().is_waiting() =>
        {
            false
        }
        LoadingMode::Alone => {
            !(c.flags.contains(Flags::LOADING) && queue::all_have(c.session, c.command, Flags::LOADING))
        }
        LoadingMode::Beside => c.does(Flags::NO_ASYNC_LOADING),
    };
    if is_refused { Err(os::identity::naming_server(ReplyError::LOADING)) } else { Ok(()) }
}

fn allowed_without_dataset(c: &CheckContext<'_>) -> Result<(), ReplyError> {
    let mut flags = c.flags;
    flags.set(Flags::READONLY, c.does(Flags::READONLY));
    flags.set(Flags::WRITE, c.does(Flags::WRITE));
    check_without_dataset(flags)
}

/// Rejects a command that accesses keys on a replica without a dataset, which would report them as missing. The number
/// of keys stays available, as it does in INFO.
pub(crate) fn check_without_dataset(flags: Flags) -> Result<(), ReplyError> {
    if !flags.intersects(Flags::READONLY | Flags::WRITE) || flags.contains(Flags::COUNTS_KEYS) {
        return Ok(());
    }
    let error = os::identity::naming_server(ReplyError::LOADING);
    Err(ReplyError::new([error.as_bytes(), b": this replica has not synced with its master yet"].concat()))
}

/// Rejects commands without `ALLOW_BUSY` while a slow script is running.
#[inline]
fn allowed_while_busy(c: &CheckContext<'_>) -> Result<(), ReplyError> {
    if !c.command.has(Flags::ALLOW_BUSY) {
        return Err(c.server.data.busy().refusal());
    }
    Ok(())
}

/// Replicas and monitors must not access keys.
#[inline]
fn allowed_for_replica_or_monitor(c: &CheckContext<'_>) -> Result<(), ReplyError> {
    const ACCESSES_KEYS: Flags = Flags::READONLY.union(Flags::WRITE).union(Flags::MAY_REPLICATE);
    if c.flags.intersects(ACCESSES_KEYS) {
        return Err(ReplyError::fixed("ERR Replica can't interact with the keyspace"));
    }
    Ok(())
}

/// Returns the flags to check for a script or function call: the command's own flags, adjusted by any that the script
/// declares.
pub(crate) fn effective_flags(scripts: &ScriptingState, command: &Command, argv: Argv<'_>) -> Flags {
    let flags = command.spec.flags;
    let text = argv.get(1);
    let declared = if command.has(Flags::RUNS_FUNCTION) {
        scripts.libraries.find(text).map(|(library, at)| library.functions[at].flags)
    } else if command.has(Flags::BY_SHA) {
        scripting::ScriptSha::parse(text).and_then(|sha| scripts.cache.flags_of(&sha))
    } else {
        scripting::flags_of_script(text).ok().map(|(flags, _)| flags)
    };
    let Some(declared) = declared.filter(|declared| !declared.contains(ScriptFlags::COMPAT)) else {
        return flags;
    };
    let has = |flag| declared.contains(flag);
    let mut flags = flags - (Flags::STALE | Flags::DENYOOM | Flags::WRITE | Flags::MAY_REPLICATE);
    flags.set(Flags::WRITE, !has(ScriptFlags::NO_WRITES));
    flags.set(Flags::DENYOOM, !has(ScriptFlags::NO_WRITES) && !has(ScriptFlags::ALLOW_OOM));
    flags.set(Flags::STALE, has(ScriptFlags::ALLOW_STALE));
    flags
}
