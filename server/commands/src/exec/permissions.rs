//! Checks passwords, and whether the user of a session may run a command.

use acl::{
    AclLogContext, AclLogReason, DatabaseContext, Denial, DenialReason, PasswordHash, User, no_perm, refusal,
};
use command_table::{Command, Flags};
use config::Config;
use node::Server;
use os::clock;
use protocol::{Argv, ReplyError};
use session::{ClientView, Session, SessionFlags};
use std::net::SocketAddr;
use std::sync::Arc;

pub(crate) fn restricted_user(session: &Session) -> Option<&User> {
    session.user().filter(|_| session.is(SessionFlags::RESTRICTED)).map(|user| &**user)
}

/// The error for a failed login.
pub struct WrongPasswordError {
    /// How long to delay the error reply.
    pub delay_ms: u64,
}

/// Returns the user with this name and password. The attempt is recorded in the audit log; failures also go to the ACL
/// log. `argv` is the authenticating command.
pub fn check_password(
    server: &Server,
    session: &Session,
    argv: Argv<'_>,
    (name, password): (&[u8], &PasswordHash),
    context: AclLogContext,
) -> Result<Arc<User>, WrongPasswordError> {
    // Failed logins are delayed per IP address, to slow down password guessing. Unix socket clients have no address and
    // are not delayed: file permissions already limit who can connect.
    let address = session.peer().parse::<SocketAddr>().ok().map(|peer| peer.ip());
    let user = server.acl.authenticate(name, password);
    server.audit.login(&server.acl, session, argv, name, user.is_some());
    if let Some(user) = user {
        address.inspect(|&address| server.acl.failures.forget(address));
        return Ok(user);
    }
    let now_ms = clock::now_ms();
    let settings = server.config.settings();
    let denial = Denial {
        reason: AclLogReason::Auth,
        context,
        object: argv.name().into(),
        user: name.into(),
        client: ClientView::own(session).line(now_ms),
    };
    server.acl.log.add(settings.acllog_max_len, now_ms, denial);
    let delay = |address| server.acl.failures.add(address, clock::steady_ms(), settings.auth_delay_max_ms);
    Err(WrongPasswordError { delay_ms: address.map_or(0, delay) })
}

/// Checks whether the session's user may run a command. If not, adds an entry to the ACL log.
#[inline]
pub(crate) fn check_permission(
    server: &Server,
    session: &Session,
    command: &Command,
    argv: Argv<'_>,
    context: AclLogContext,
) -> Result<(), (DenialReason, Vec<u8>)> {
    if !session.is(SessionFlags::RESTRICTED) {
        return Ok(());
    }
    check_and_log(server, session, command, argv, context)
}

/// Checks a command against the user's current ACL rules. Unlike [`check_permission`], ignores the session's cached
/// `RESTRICTED` flag, which can be stale, for example if the rules changed while the client was blocked.
pub fn check_permission_now(
    server: &Server,
    session: &Session,
    command: &Command,
    argv: Argv<'_>,
) -> Result<(), ReplyError> {
    check_and_log(server, session, command, argv, AclLogContext::Toplevel).map_err(|(_, text)| no_perm(&text))
}

/// Returns the selected database and the database count, for the ACL check of the session's next command. Inside MULTI,
/// a queued SELECT is treated as already applied.
pub(crate) fn database_scope(config: &Config, session: &Session) -> DatabaseContext {
    let queued = session.multi().and_then(|multi| multi.selected_db());
    DatabaseContext { selected: queued.unwrap_or(session.db()), count: config.settings().databases }
}

#[cold]
fn check_and_log(
    server: &Server,
    session: &Session,
    command: &Command,
    argv: Argv<'_>,
    context: AclLogContext,
) -> Result<(), (DenialReason, Vec<u8>)> {
    let Some(user) = session.user() else { return Ok(()) };
    let mut scope = database_scope(&server.config, session);
    if command.has(Flags::RUNS_QUEUE) {
        // EXEC evaluates its conditions before any queued SELECT.
        scope.selected = session.db();
    }
    let Err(denied) = user.check(command, argv, scope) else { return Ok(()) };
    let object = match denied {
        DenialReason::Command | DenialReason::Database(None) | DenialReason::AllKeys => {
            command.full_name.as_bytes()
        }
        DenialReason::Key(at) | DenialReason::Channel(at) | DenialReason::Database(Some(at)) => argv.get(at),
        DenialReason::SentinelHello => acl::SENTINEL_HELLO_CHANNEL,
    };
    Err((denied, deny(server, session, (command, argv), context, (denied, object))))
}

/// Records a denial in the ACL log and the audit log, and returns the error text. `object` is the denied command, key,
/// channel or database.
pub(crate) fn deny(
    server: &Server,
    session: &Session,
    (command, argv): (&Command, Argv<'_>),
    context: AclLogContext,
    (denied, object): (DenialReason, &[u8]),
) -> Vec<u8> {
    let now_ms = clock::now_ms();
    let settings = server.config.settings();
    let denial = Denial {
        reason: denied.into(),
        context,
        object: object.into(),
        user: session.user_name().into(),
        client: ClientView::own(session).line(now_ms),
    };
    server.audit.denied(session, command, argv, &denial);
    server.acl.log.add(settings.acllog_max_len, now_ms, denial);
    refusal(session.user_name(), command, denied)
}
