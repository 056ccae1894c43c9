//! The state of a client that commands can use.

use crate::output::SharedString;
use crate::queue::Queue;
use crate::subscriptions::Subscriptions;
use acl::{Acl, Membership, User};
use command_table::{Command, DbSlot, Flags};
use protocol::Resp;
use std::cell::Cell;
use std::sync::Arc;
use write_log::Cursor;

bitflags::bitflags! {
    #[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
    pub struct SessionFlags: u32 {
        const AUTHENTICATED = 1 << 0;
        /// The next command may access a slot that is being imported.
        const ASKING = 1 << 1;
        /// READONLY: a replica of the slot's owner may serve reads.
        const READONLY = 1 << 2;
        /// This is the connection to the master.
        const MASTER = 1 << 3;
        /// The client is a replica.
        const REPLICA = 1 << 4;
        const CLOSE_AFTER_REPLY = 1 << 5;
        const REPLY_OFF = 1 << 6;
        const REPLY_SKIP_NEXT = 1 << 7;
        const REPLY_SKIP = 1 << 8;
        const NO_TOUCH = 1 << 9;
        const NO_EVICT = 1 << 10;
        const MONITOR = 1 << 11;
        /// The commands come from the AOF, not from a client.
        const AOF_REPLAY = 1 << 12;
        /// With `AOF_REPLAY`: they come from the source of a slot migration, so they are logged.
        const IMPORT = 1 << 30;
        const UNIX_SOCKET = 1 << 13;
        /// The client is subscribed to a channel or pattern.
        const SUBSCRIBED = 1 << 14;
        /// The ACL rules of the user do not allow everything.
        const RESTRICTED = 1 << 15;
        /// The client has not authenticated, but the default user needs no password now. It needed one when
        /// the client connected.
        const ACCEPTED_WITHOUT_LOGIN = 1 << 16;
        /// CLIENT TRACKING is on.
        const TRACKING = 1 << 17;
        /// The connection is encrypted.
        const TLS = 1 << 18;
        /// The user has a limit of a rate or of memory.
        const LIMITED = 1 << 19;
        /// With `LIMITED`: the present command is one between nodes, to which the rates of the user do not apply.
        const BETWEEN_NODES = 1 << 22;
        /// The connection was accepted above `maxclients`, and its user has not been checked yet.
        const RESERVED = 1 << 20;
        /// The client has named itself as Sentinels do, and its user may change the role of this server.
        const SENTINEL = 1 << 24;
        /// The client has used keys under the name of a Sentinel, so it is none.
        const NO_SENTINEL = 1 << 26;
        /// A command has changed the cluster. nodes.conf must have the change before the reply is sent.
        const CHANGED_CLUSTER = 1 << 27;
        /// The client is or was a Sentinel that watches this server. It takes an orderly close for the end of the process.
        const RESET_ON_CLOSE = 1 << 25;
        /// SCRIPT DEBUG YES: no script of EVAL may run on the dataset.
        const DEBUGS_ON_COPY = 1 << 21;
        /// CLIENT CAPA REDIRECT: a replica outside of a cluster redirects the client to its master.
        const FOLLOWS_REDIRECTS = 1 << 28;
        /// CLIENT IMPORT-SOURCE: in import mode, the client sees expired keys.
        const IMPORT_SOURCE = 1 << 29;
        /// RESTORE-STATE CLAIM: the commands of this client evict no keys.
        const RESTORES = 1 << 23;
    }
}

/// The state of a client that commands can use.
#[derive(Default)]
pub struct Session {
    pub id: u64,
    /// The IO thread that owns the connection.
    pub thread: usize,
    pub flags: SessionFlags,
    /// The authenticated user; `None` for the master and the AOF, which may do everything.
    pub user: Option<std::sync::Arc<User>>,
    /// The [fingerprint](acl::Hash::fingerprint) of the password of the last AUTH.
    pub password_fingerprint: Option<u32>,
    /// Counts the connection for its user. `None` before authentication.
    pub membership: Option<Membership>,
    pub db: usize,
    pub resp: Resp,
    pub name: String,
    pub lib_name: String,
    pub lib_version: String,
    /// The address of the client, as `ip:port`.
    pub peer: String,
    /// The address of this server, as `ip:port`.
    pub local: String,
    /// The file descriptor, for CLIENT LIST.
    pub fd: i32,
    pub created_ms: i64,
    pub last_used_ms: i64,
    pub last_command: Option<&'static Command>,
    pub totals: Totals,
    pub multi: Option<Box<Multi>>,
    /// Watched keys, with their databases.
    pub watched: Vec<(usize, Box<[u8]>)>,
    /// A watched key has changed, so EXEC will fail.
    pub watch_broken: std::sync::Arc<std::sync::atomic::AtomicBool>,
    /// `None` without subscriptions.
    pub subscriptions: Option<Box<Subscriptions>>,
    /// `None` without CLIENT TRACKING.
    pub tracking: Option<Box<crate::tracking::TrackingOptions>>,
    /// The client's output waits while this exists.
    pub receipt: Option<std::sync::Weak<crate::receipt::Receipt>>,
    /// Set while the client is blocked on keys.
    pub blocked: Option<std::sync::Arc<crate::wait::Waiter>>,
    /// Tells a search in another thread that the client still waits.
    pub presence: Option<std::sync::Arc<()>>,
    /// The offset in the write log after the client's last write, for WAIT and held replies.
    pub last_write_offset: u64,
    /// The writes that the new replies must wait for, on a synchronous master.
    pub ticket: super::uncommitted::Ticket,
    /// The options that a replica has sent with REPLCONF.
    pub replica: Option<Box<ReplicaHandshake>>,
    /// Set if the next script will be debugged.
    pub debugger: Option<Box<crate::debugger::Debugger>>,
    /// The part of the last command that needs the connection.
    pub request: Option<Box<Request>>,
    /// The errors of the last command and of those that it has called, if nobody reads the replies. The caller takes them.
    pub failures: Vec<Failure>,
}

/// The error of a command from the AOF, the master, a replica or the source of a migration.
pub struct Failure {
    /// `None` if it is unknown.
    pub command: Option<&'static Command>,
    pub error: protocol::ReplyError,
}

impl Failure {
    /// Returns the name of the failed command. `argv` is the command as it was received.
    pub fn command_name(&self, argv: protocol::Argv<'_>) -> String {
        let received = || String::from_utf8_lossy(argv.name()).to_ascii_lowercase();
        self.command.map_or_else(received, |command| command.full_name.to_string())
    }
}

/// What a client has sent, received and run since it connected.
#[derive(Default)]
pub struct Totals {
    pub in_bytes: u64,
    pub out_bytes: u64,
    pub commands: u64,
    /// The running time of the commands that were slow enough for the slow log.
    pub slow_micros: u64,
}

/// The part of a command that needs the connection.
pub enum Request {
    /// Makes the client a replica that continues at the cursor.
    Feed(Cursor),
    /// Makes the client a replica that needs a full sync. `needs_length`: the length of the snapshot must be sent
    /// before it. `expects_fullresync`: the replica has sent PSYNC, so it expects `+FULLRESYNC`.
    FullSync { needs_length: bool, expects_fullresync: bool },
    /// Handles REPLCONF ACK of a replica. Only `safe` counts for synchronous replication.
    Ack { offset: u64, on_disk: Option<u64>, safe: u64 },
    /// Handles SCRIPT DEBUG YES and SYNC.
    Debug,
    /// Gets another handle for the socket. The client must wait with [`Wait::HandedOver`](super::wait::Wait::HandedOver).
    ShareSocket(Box<dyn FnOnce(os::Socket) + Send + Sync>),
    /// Handles REPLCONF GETACK of the master, which gets a reply.
    AckMaster,
    /// The client has another user from now on.
    UserChanged,
    /// Sends large strings within the reply. Each belongs before the byte with this index in the buffer for replies.
    SendStrings(Vec<(usize, SharedString)>),
    /// Delays the reply, because the address of the client has sent too many wrong passwords.
    LoginFailed { delay_ms: u64 },
    /// Lets the client wait for the search indexes. The function gets the reply, and sends it by mail afterwards.
    AwaitIndexes(Box<dyn FnOnce(Vec<u8>) + Send + Sync>),
}

impl Request {
    /// Whether the client becomes a replica.
    pub fn is_sync(&self) -> bool {
        matches!(self, Request::Feed(_) | Request::FullSync { .. })
    }
}

/// The options that a replica has sent with REPLCONF before PSYNC.
#[derive(Default, Clone, Debug)]
pub struct ReplicaHandshake {
    pub listening_port: u16,
    pub ip_address: String,
    pub eof: bool,
    pub psync2: bool,
    /// The replica needs only the functions, not the keys.
    pub functions_only: bool,
    /// A tool that needs only the snapshot, not the writes after it.
    pub snapshot_only: bool,
    /// The tool also takes the snapshot of a replica that has no link to its master.
    pub accepts_stale: bool,
    /// What the replica can read. `None` for Redis 7.0 to 7.4, which cannot be told apart.
    pub dialect: Option<persistence::Dialect>,
    pub is_balas: bool,
    /// It understands the mark with which a master announces its orderly stop.
    pub knows_stop_mark: bool,
    /// It has neither save points nor an AOF.
    pub persists_nothing: bool,
    /// The modules that it has named. Only Balas does so.
    pub modules: protocol::Modules,
    /// Its ID in a cluster.
    pub node_id: Option<String>,
}

/// A transaction being queued.
pub struct Multi {
    pub queue: Queue,
    /// A buffer for EXEC, which collects the slots of all keys.
    pub places: Vec<DbSlot>,
    /// A command was refused, so EXEC will fail.
    pub aborted: bool,
    /// A queued command needs exclusive access.
    pub needs_exclusive: bool,
    /// The flags that at least one queued command has.
    pub flags: Flags,
    /// The flags that all queued commands have.
    pub common_flags: Flags,
    /// The database of the last queued SELECT.
    pub selected_db: Option<usize>,
}

impl Default for Multi {
    fn default() -> Multi {
        Multi {
            queue: Queue::default(),
            places: Vec::new(),
            aborted: false,
            needs_exclusive: false,
            flags: Flags::empty(),
            common_flags: Flags::all(),
            selected_db: None,
        }
    }
}

/// Larger buffers are freed after the transaction.
const KEPT_BYTES: usize = 16 * 1024;

thread_local! {
    /// The buffers of the last transaction, for the next one. They belong to the thread, so that idle
    /// connections need no memory for them.
    static SPARE: Cell<Option<Box<Multi>>> = const { Cell::new(None) };
}

impl Multi {
    /// Starts a transaction.
    pub fn begin() -> Box<Multi> {
        SPARE.take().unwrap_or_default()
    }

    /// Ends a transaction, and keeps its buffers.
    pub fn end(mut self: Box<Multi>) {
        if self.memory_bytes() > KEPT_BYTES {
            return;
        }
        let (mut queue, mut places) = (std::mem::take(&mut self.queue), std::mem::take(&mut self.places));
        queue.clear();
        places.clear();
        *self = Multi { queue, places, ..Multi::default() };
        SPARE.set(Some(self));
    }

    /// Returns the memory in use.
    pub fn memory_bytes(&self) -> usize {
        self.queue.memory_bytes() + self.places.capacity() * size_of::<DbSlot>()
    }
}

impl Session {
    /// Adds to [`Session::failures`], unless the client reads its replies.
    #[cold]
    pub fn note_failure(&mut self, command: Option<&'static Command>, error: &protocol::ReplyError) {
        if self.must_obey() || self.is(SessionFlags::REPLICA) {
            self.failures.push(Failure { command, error: error.clone() });
        }
    }

    pub fn new(id: u64, peer: String, local: String, now_ms: i64) -> Session {
        Session { id, peer, local, fd: -1, created_ms: now_ms, last_used_ms: now_ms, ..Session::default() }
    }

    /// Returns a copy for another thread that runs a command of this client. It contains everything that
    /// commands read, but not the state that they change.
    pub fn copy_for_commands(&self) -> Session {
        Session {
            flags: self.flags,
            user: self.user.clone(),
            tracking: self.tracking.clone(),
            last_command: self.last_command,
            db: self.db,
            resp: self.resp,
            name: self.name.clone(),
            thread: self.thread,
            ..Session::new(self.id, self.peer.clone(), self.local.clone(), self.created_ms)
        }
    }

    #[inline]
    pub fn is(&self, flag: SessionFlags) -> bool {
        self.flags.contains(flag)
    }

    /// Whether commands are accepted without checks, because they come from the master or the AOF.
    #[inline]
    pub fn must_obey(&self) -> bool {
        self.flags.intersects(SessionFlags::MASTER | SessionFlags::AOF_REPLAY)
    }

    /// Whether the client is on the same machine.
    pub fn is_local(&self) -> bool {
        let is_loopback = ["127.", "[::1]", "[::ffff:127."].iter().any(|start| self.peer.starts_with(start));
        is_loopback || self.is(SessionFlags::UNIX_SOCKET)
    }
}

/// The user of the session.
impl Session {
    pub fn user_name(&self) -> &[u8] {
        self.user.as_ref().map_or(b"(superuser)", |user| &user.name)
    }

    pub fn is_user(&self, user: &Arc<User>) -> bool {
        self.user.as_ref().is_some_and(|own| Arc::ptr_eq(own, user))
    }

    /// Gives the session a user. Returns false if the user must not have more connections. Then nothing changes.
    pub fn log_in(&mut self, user: Arc<User>) -> bool {
        if !self.join(&user) {
            return false;
        }
        self.flags.remove(SessionFlags::ACCEPTED_WITHOUT_LOGIN);
        self.flags.insert(SessionFlags::AUTHENTICATED);
        self.flags.set(SessionFlags::RESTRICTED, !user.rules().is_unrestricted());
        self.user = Some(user);
        self.recognize_sentinel();
        true
    }

    /// Whether a new connection with the same credentials would be refused.
    pub fn has_outdated_login(&self) -> bool {
        let Some(user) = &self.user else { return false };
        let rules = user.rules();
        let is_accepted = match self.password_fingerprint {
            Some(own) => rules.passwords.iter().any(|hash| hash.fingerprint() == own),
            // Without AUTH, only a certificate leads to another user.
            None => *user.name != *b"default",
        };
        !(rules.is_on && (rules.needs_no_password || is_accepted))
    }

    /// Updates [`SessionFlags::SENTINEL`] after a change of the name, the user or its rules.
    pub fn recognize_sentinel(&mut self) {
        let has_name = self.name.starts_with("sentinel-")
            && (self.name.ends_with("-cmd") || self.name.ends_with("-pubsub"));
        let is_sentinel = has_name
            && !self.is(SessionFlags::NO_SENTINEL)
            && self.user.as_ref().is_some_and(|user| user.may_set_role());
        self.flags.set(SessionFlags::SENTINEL, is_sentinel);
    }

    /// Returns how this server sees a connection that it has accepted. `None` for a Unix socket.
    pub fn endpoints(&self) -> Option<protocol::link::Endpoints> {
        Some(protocol::link::Endpoints::new(self.peer.parse().ok()?, self.local.parse().ok()?))
    }

    /// Returns the usage for which the present command counts.
    #[inline]
    pub fn metered_usage(&self) -> Option<&std::sync::Arc<acl::Usage>> {
        let is_exempt = self.is(SessionFlags::LIMITED.union(SessionFlags::BETWEEN_NODES));
        self.membership.as_ref().filter(|_| !is_exempt).map(|membership| &membership.usage)
    }

    /// Counts the connection for a user instead of its present one. Returns false if the user must not have more
    /// connections.
    fn join(&mut self, user: &User) -> bool {
        if !self.membership.as_ref().is_some_and(|own| Arc::ptr_eq(&own.usage, &user.usage)) {
            let Some(membership) = Membership::begin(&user.usage) else { return false };
            self.membership = Some(membership);
        }
        self.flags.set(SessionFlags::LIMITED, user.usage.is_limited());
        true
    }

    /// Gives a client that has not authenticated the rights of the default user, if that needs no password and may have
    /// another connection.
    fn join_default(&mut self, acl: &Acl) -> bool {
        let is_open = acl.default.rules().needs_no_login() && self.join(&acl.default);
        if !is_open {
            self.membership = None;
            self.flags.remove(SessionFlags::LIMITED);
        }
        is_open
    }

    /// Resets the session to that of a client that has not authenticated.
    pub fn log_out(&mut self, acl: &Acl) {
        let rules = acl.default.rules();
        self.flags.remove(SessionFlags::ACCEPTED_WITHOUT_LOGIN | SessionFlags::SENTINEL);
        let is_open = self.join_default(acl);
        self.flags.set(SessionFlags::AUTHENTICATED, is_open);
        self.flags.set(SessionFlags::RESTRICTED, !rules.is_unrestricted());
        self.user = Some(acl.default.clone());
    }

    /// Updates the flags after a change of ACL rules.
    pub fn refresh_rights(&mut self, acl: &Acl) {
        let Some(user) = self.user.clone() else { return };
        self.flags.set(SessionFlags::RESTRICTED, !user.rules().is_unrestricted());
        self.recognize_sentinel();
        // A client that has not authenticated is accepted as long as the default user needs no password.
        if self.is(SessionFlags::ACCEPTED_WITHOUT_LOGIN) || !self.is(SessionFlags::AUTHENTICATED) {
            let is_open = self.join_default(acl);
            self.flags.set(SessionFlags::ACCEPTED_WITHOUT_LOGIN | SessionFlags::AUTHENTICATED, is_open);
        } else {
            self.flags.set(SessionFlags::LIMITED, user.usage.is_limited());
        }
    }
}
