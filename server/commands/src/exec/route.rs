//! Cluster routing: decides whether to run a command on this node, redirect it, or reject it.

use crate::exec::ServerConditions;
use crate::exec::checks::CheckContext;
use cluster::{Routing, redirect_target};
use cluster_bus::RouteNode;
use command_table::{Command, CommandSlots, DatabaseSpec, DbSlot, Flags};
use os::data_clock;
use protocol::number::parse_i64;
use protocol::{Argv, ErrorKind, ReplyError, Slot};
use session::SessionFlags;
use store::{SlotBusyError, lock_slot};

const HELD: ReplyError = ReplyError::of(ErrorKind::SlotHeld, "TRYAGAIN The slot is being handed over");

/// Returns whether a key exists on this node.
type KeyExistsFn<'a> = &'a mut dyn FnMut(&[u8]) -> bool;

/// Checks that the keys of a command are in one slot, and that this node may serve it.
#[inline]
pub(crate) fn check(routing: &Routing, c: &CheckContext<'_>) -> Result<(), ReplyError> {
    check_with_lookup(routing, c, None)
}

/// Like [`check`], but for callers that already hold slot locks, such as scripts. They supply `exists` to look up keys
/// without locking again.
pub(crate) fn check_within(
    routing: &Routing,
    c: &CheckContext<'_>,
    exists: KeyExistsFn<'_>,
) -> Result<(), ReplyError> {
    check_with_lookup(routing, c, Some(exists))
}

#[inline]
fn check_with_lookup(
    routing: &Routing,
    c: &CheckContext<'_>,
    exists: Option<KeyExistsFn<'_>>,
) -> Result<(), ReplyError> {
    let slot = match c.target {
        CommandSlots::None if !c.command.has(Flags::RUNS_QUEUE) => return Ok(()),
        CommandSlots::One(slot) => Some(slot),
        _ => one_slot(routing, c)?,
    };
    let Some(slot) = slot else { return Ok(()) };
    if routing.state_ok && routing.is_settled() && routing.is_mine(slot) {
        return Ok(());
    }
    decide(routing, c, slot, exists)
}

/// Returns the slot shared by all keys of the command or transaction. If the first key's slot is unassigned,
/// CLUSTERDOWN takes precedence over CROSSSLOT.
fn one_slot(routing: &Routing, c: &CheckContext<'_>) -> Result<Option<Slot>, ReplyError> {
    let mut slot = None;
    let mut crossed = false;
    let mut add = |this: Slot| {
        crossed |= *slot.get_or_insert(this) != this;
    };
    each_command(c, |command, argv, target| match target {
        CommandSlots::One(slot) => add(slot),
        // Ignore key extraction errors: the handler reports invalid arguments.
        _ => {
            let _ = command.spec.each_routed(argv, |pos| add(Slot::of(argv.get(pos))));
        }
    });
    match slot {
        Some(slot) if routing.owner_index(slot).is_none() => Err(ReplyError::CLUSTER_DOWN_UNBOUND),
        _ if crossed => Err(ReplyError::CROSS_SLOT),
        slot => Ok(slot),
    }
}

/// Calls `f` for the command or, if it is EXEC, for the transaction: EXEC with its conditions, and each queued command.
fn each_command(c: &CheckContext<'_>, mut f: impl FnMut(&Command, Argv<'_>, CommandSlots)) {
    if !c.command.has(Flags::RUNS_QUEUE) {
        return f(c.command, c.argv, c.target);
    }
    let Some(multi) = c.session.multi() else { return };
    if c.argv.len() > 1 && !multi.aborted() {
        f(c.command, c.argv, CommandSlots::Keys);
    }
    multi.queue().iter().for_each(|queued| f(queued.command, queued.argv, queued.target));
}

/// Routes a command whose slot is not stably owned by this node. Several rules can apply, so they are checked in the
/// same order as in Redis.
#[cold]
fn decide(
    routing: &Routing,
    c: &CheckContext<'_>,
    slot: Slot,
    exists: Option<KeyExistsFn<'_>>,
) -> Result<(), ReplyError> {
    let Some(owner) = routing.owner(slot) else { return Err(ReplyError::CLUSTER_DOWN_UNBOUND) };
    if !routing.state_ok {
        served_when_down(c)?;
    }
    if routing.held.contains(slot) {
        return Err(HELD);
    }
    if routing.stranded.contains(slot) {
        return Err(ReplyError::CLUSTER_DOWN_UNBOUND);
    }
    let reads_here =
        (c.session.is(SessionFlags::READONLY) || names_shard_channels(c)) && !c.does(Flags::WRITE);
    let is_served = routing.is_mine(slot) || reads_here && routing.is_in_my_shard(slot);
    // A replica without a dataset would report the keys as missing. All cluster clients follow ASK, and learn nothing
    // from it. After a MOVED to the master that it knows, redis-py before 7.2 takes that master for a replica.
    if c.batch.is(ServerConditions::NO_DATASET)
        && is_served
        && !routing.is_mine(slot)
        && !names_shard_channels(c)
    {
        return Err(redirect(c, owner, |host, port| ReplyError::ask(slot, host, port)));
    }
    // A replica may know which slots its master is migrating or importing. If so, apply the same ASK and TRYAGAIN rules
    // to the reads that it serves.
    let migrating_to = routing.migrating_to(slot).filter(|_| is_served);
    let is_importing = migrating_to.is_none()
        && routing.importing_from(slot).is_some()
        && (reads_here || !c.batch.role_is_replica);
    if c.command.has(Flags::MOVES_KEYS) && (migrating_to.is_some() || is_importing) {
        return Ok(());
    }
    if let Some(target) = migrating_to {
        return match count_keys(c, slot, exists)? {
            KeyPresence { changes_database: true, .. } => Err(ReplyError::TRY_AGAIN),
            // All keys are still here, or the command has none.
            KeyPresence { absent: 0, .. } => Ok(()),
            KeyPresence { present: 0, .. } => {
                Err(redirect(c, target, |host, port| ReplyError::ask(slot, host, port)))
            }
            _ => Err(ReplyError::TRY_AGAIN),
        };
    }
    if is_importing && (c.asking || c.command.has(Flags::ASKING)) {
        let count = count_keys(c, slot, exists)?;
        let is_split = count.absent > 0 && count.are_several || count.changes_database;
        return if is_split { Err(ReplyError::TRY_AGAIN) } else { Ok(()) };
    }
    if is_served {
        return Ok(());
    }
    Err(redirect(c, owner, |host, port| ReplyError::moved(slot, host, port)))
}

/// Delays commands that can change keys without naming them, such as FLUSHALL, while any slot is being handed over to
/// another master.
pub(crate) fn check_unnamed_keys(c: &CheckContext<'_>) -> Result<(), ReplyError> {
    let mut reaches_any = false;
    each_command(c, |command, argv, _| {
        let mut has_keys = false;
        let _ = command.spec.each_key(argv, |_, _| has_keys = true);
        reaches_any |= !has_keys && command.spec.flags.intersects(Flags::WRITE | Flags::RUNS_SCRIPT);
    });
    if reaches_any { Err(HELD) } else { Ok(()) }
}

/// Whether the command (or, for EXEC, any queued command) is routed by a shard channel.
fn names_shard_channels(c: &CheckContext<'_>) -> bool {
    let mut found = false;
    each_command(c, |command, _, _| found |= command.has(Flags::PUBSUB) && !command.spec.keys.is_empty());
    found
}

/// Returns an error if the command may not run while the cluster is down.
fn served_when_down(c: &CheckContext<'_>) -> Result<(), ReplyError> {
    let settings = &c.batch.settings;
    let (is_allowed, reads_only) = match names_shard_channels(c) {
        true => (settings.cluster_allow_pubsubshard_when_down, true),
        false => (settings.cluster_allow_reads_when_down, !c.does(Flags::WRITE)),
    };
    match () {
        () if !is_allowed => Err(with_cause(c, ReplyError::CLUSTER_DOWN)),
        () if !reads_only => Err(with_cause(c, ReplyError::CLUSTER_DOWN_READ_ONLY)),
        () => Ok(()),
    }
}

/// If this node is still waiting to serve after a restart, appends the reason to `error`.
fn with_cause(c: &CheckContext<'_>, error: ReplyError) -> ReplyError {
    let Some(wait) = c.batch.routing.as_ref().and_then(|routing| routing.restart_wait) else { return error };
    let cause = format!(": this node {}. 'balas cluster check' shows what to do", wait.cause());
    ReplyError::new([error.as_bytes(), cause.as_bytes()].concat())
}

/// How many of a command's keys are present on this node, and how many are absent. `are_several` is true if there are
/// at least two distinct keys.
#[derive(Default)]
struct KeyPresence {
    present: usize,
    absent: usize,
    are_several: bool,
    /// The command moves or copies a key to another database, where the destination key may be on the other node of the
    /// migration.
    changes_database: bool,
}

/// Counts how many of a command's keys are present on this node. Shard channels are ignored, because they move only
/// with the whole slot.
fn count_keys(
    c: &CheckContext<'_>,
    slot: Slot,
    mut exists: Option<KeyExistsFn<'_>>,
) -> Result<KeyPresence, ReplyError> {
    // After a queued SELECT, the keys may be in a different database, so defer the check to EXEC. Valkey always does.
    let is_valkey = c.batch.settings.identity == config::Identity::Valkey;
    if !c.command.has(Flags::RUNS_QUEUE)
        && c.session.multi().is_some_and(|multi| is_valkey || multi.selected_db().is_some())
    {
        return Ok(KeyPresence::default());
    }
    let mut count = KeyPresence::default();
    let mut first = None;
    let mut db = c.session.db();
    let mut is_busy = false;
    each_command(c, |command, argv, _| {
        match other_database(c, command, argv).filter(|other| *other != db) {
            Some(selected) if command.spec.databases == DatabaseSpec::Selects => db = selected,
            Some(_) => count.changes_database = true,
            None => {}
        }
        let _ = command.spec.each_key(argv, |pos, _| {
            let key = argv.get(pos);
            count.are_several |= *first.get_or_insert_with(|| (db, key.to_vec())) != (db, key.to_vec());
            let is_present =
                exists.as_mut().map_or_else(|| is_stored(c, (db, slot), key), |exists| Ok(exists(key)));
            match is_present {
                Ok(true) => count.present += 1,
                Ok(false) => count.absent += 1,
                Err(SlotBusyError) => is_busy = true,
            }
        });
    });
    if is_busy { Err(c.server.data.busy().refusal()) } else { Ok(count) }
}

fn is_stored(c: &CheckContext<'_>, place: DbSlot, key: &[u8]) -> Result<bool, SlotBusyError> {
    let guard = lock_slot(&c.server.data, place, false)?;
    Ok(guard.get(key).is_some_and(|entry| entry.expire_at_ms().is_none_or(|at| at > data_clock::now_ms())))
}

/// Returns the database index in a command's arguments, if there is one and it is valid.
fn other_database(c: &CheckContext<'_>, command: &Command, argv: Argv<'_>) -> Option<usize> {
    let at = (1..argv.len()).rfind(|at| command.spec.names_database(argv, *at))?;
    let number = parse_i64(argv.get(at))?;
    usize::try_from(number).ok().filter(|db| *db < c.batch.settings.databases)
}

fn redirect(c: &CheckContext<'_>, to: &RouteNode, error: impl Fn(&str, u16) -> ReplyError) -> ReplyError {
    let (host, port) = redirect_target(&c.batch.settings, c.session, to);
    error(&host, port)
}
