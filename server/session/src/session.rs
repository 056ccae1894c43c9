//! The state of a client that commands can use.

mod command_end;
mod login;
mod interests;

pub use command_end::ReplyMode;

use crate::presence::ClientPresence;
use crate::{
    BlockedOn, CommitTicket, Debugger, DeferredConnAction, InvalidationReceipt, MultiState, ReplicaHandshake,
    SharedString, Subscriptions, TrackingOptions,
};
use acl::{Acl, User, UserConnectionGuard};
use command_table::{Command, DbSlot};
use os::Socket;
use protocol::json_rules::{JsonWriteOrigin, SemanticsMark};
use protocol::{ArgVec, RespVersion};
use std::os::fd::{AsFd, AsRawFd};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Weak};

bitflags::bitflags! {
    /// Session state packed into one integer, so that a command can rule out all rare cases with a single test.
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
        /// Set together with `AOF_REPLAY` if the commands come from a slot migration's source node. Unlike commands
        /// from the AOF, they are added to the write log.
        const IMPORT = 1 << 30;
        const UNIX_SOCKET = 1 << 13;
        /// The client is subscribed to a channel or pattern.
        const SUBSCRIBED = 1 << 14;
        /// The ACL rules of the user do not allow everything.
        const RESTRICTED = 1 << 15;
        /// The client is accepted without authenticating, because the default user's password requirement was removed
        /// after the client connected.
        const ACCEPTED_WITHOUT_LOGIN = 1 << 16;
        /// CLIENT TRACKING is on.
        const TRACKING = 1 << 17;
        /// The connection is encrypted.
        const TLS = 1 << 18;
        /// The user has a rate or memory limit.
        const LIMITED = 1 << 19;
        /// With `LIMITED`: the current command is node-to-node traffic, which is exempt from the user's rate limits.
        const BETWEEN_NODES = 1 << 22;
        /// The connection was accepted above `maxclients`, and its user has not been checked yet.
        const RESERVED = 1 << 20;
        /// The client has a Sentinel-style name, and its user may change this server's role.
        const SENTINEL = 1 << 24;
        /// The client has accessed keys. Sentinels never do, so the client is not treated as a Sentinel, regardless of
        /// its name.
        const NO_SENTINEL = 1 << 26;
        /// A command has changed the cluster configuration. The change must be saved to `nodes.conf` before the reply
        /// is sent.
        const CHANGED_CLUSTER = 1 << 27;
        /// Close with a TCP reset. The client is or was a Sentinel, which would take a graceful close to mean that the
        /// process has exited.
        const RESET_ON_CLOSE = 1 << 25;
        /// SCRIPT DEBUG YES: EVAL scripts must run on a copy, not on the real dataset.
        const DEBUGS_ON_COPY = 1 << 21;
        /// CLIENT CAPA REDIRECT: a replica outside of a cluster redirects the client to its master.
        const FOLLOWS_REDIRECTS = 1 << 28;
        /// CLIENT IMPORT-SOURCE: in import mode, the client sees expired keys.
        const IMPORT_SOURCE = 1 << 29;
        /// RESTORE-STATE CLAIM: the commands of this client evict no keys.
        const RESTORES = 1 << 23;
        /// CLIENT CAPA balas-peek, for `balas memory`: reads update neither the key's LRU/LFU data nor the hit and
        /// miss counters.
        const PEEKS = 1 << 31;
    }
}

/// The [flags](SessionFlags) that other crates may [switch](Session::switch) directly, because they are independent of
/// all other session state.
#[derive(Clone, Copy)]
#[repr(u32)]
pub enum ClientMode {
    Asking = SessionFlags::ASKING.bits(),
    Readonly = SessionFlags::READONLY.bits(),
    NoTouch = SessionFlags::NO_TOUCH.bits(),
    NoEvict = SessionFlags::NO_EVICT.bits(),
    FollowsRedirects = SessionFlags::FOLLOWS_REDIRECTS.bits(),
    ImportSource = SessionFlags::IMPORT_SOURCE.bits(),
    Restores = SessionFlags::RESTORES.bits(),
    Peeks = SessionFlags::PEEKS.bits(),
    DebugsOnCopy = SessionFlags::DEBUGS_ON_COPY.bits(),
    BetweenNodes = SessionFlags::BETWEEN_NODES.bits(),
    ChangedCluster = SessionFlags::CHANGED_CLUSTER.bits(),
    ResetOnClose = SessionFlags::RESET_ON_CLOSE.bits(),
}

/// The state of a client that commands can use.
#[derive(Default)]
pub struct Session {
    pub(crate) id: u64,
    /// The IO thread that owns the connection.
    pub(crate) thread: usize,
    pub(crate) flags: SessionFlags,
    /// The authenticated user; `None` for the master and the AOF, which may do everything.
    pub(crate) user: Option<Arc<User>>,
    /// The [fingerprint](acl::PasswordHash::fingerprint) of the password of the last AUTH.
    password_fingerprint: Option<u32>,
    /// Includes this connection in its user's connection count. `None` before authentication.
    pub(crate) membership: Option<UserConnectionGuard>,
    pub(crate) db: usize,
    pub(crate) resp: RespVersion,
    pub(crate) name: String,
    /// Counts the client in `Stats::monitoring_clients`.
    monitoring_token: Option<Arc<()>>,
    pub(crate) lib_name: String,
    pub(crate) lib_version: String,
    /// The address of the client, as `ip:port`.
    pub(crate) peer: String,
    /// The address of this server, as `ip:port`.
    pub(crate) local: String,
    /// The file descriptor, for CLIENT LIST.
    pub(crate) fd: i32,
    pub(crate) created_ms: i64,
    pub(crate) last_used_ms: i64,
    /// When the next command stops waiting for the data files of a predecessor, on the steady clock.
    held_until_ms: Option<i64>,
    pub(crate) last_command: Option<&'static Command>,
    pub(crate) totals: ClientTotals,
    /// The kind of server that originally logged the JSON writes replayed by this session.
    json_writer: JsonWriteOrigin,
    pub json_evidence: JsonDialectEvidence,
    /// For each pending JSON write from the master, the mark to apply when propagating it to the AOF and replicas.
    /// Redis and Valkey interpret some JSON commands differently. A mark records which semantics apply, in the letter
    /// case of the command name.
    json_marks: Vec<Option<SemanticsMark>>,
    pub log_writer: LogWriter,
    /// `None` before the first HIMPORT PREPARE.
    pub field_sets: Option<Box<crate::FieldSets>>,
    pub(crate) multi: Option<Box<MultiState>>,
    /// Watched keys, with their databases.
    pub(crate) watched: Vec<(usize, Box<[u8]>)>,
    /// A watched key has changed, so EXEC will fail.
    watch_broken: Arc<AtomicBool>,
    /// `None` without subscriptions.
    pub(crate) subscriptions: Option<Box<Subscriptions>>,
    /// `None` without CLIENT TRACKING.
    pub(crate) tracking: Option<Box<TrackingOptions>>,
    /// While this receipt is alive, invalidation messages for the client's writes are still unsent, and its output
    /// waits.
    receipt: Option<Weak<InvalidationReceipt>>,
    /// Set while the client is blocked on keys.
    pub(crate) blocked: Option<Arc<BlockedCommand>>,
    /// A liveness token, with which a search on another thread detects that the client has disconnected.
    pub(crate) presence: Option<Arc<ClientPresence>>,
    /// If the current command had to [wait for search indexing](crate::WaitCondition::Backlog), identifies the keys
    /// that were awaiting indexing when it arrived. A retry waits only for those keys, not for keys written since.
    pub(crate) stale_mark: Option<u64>,
    /// Set while another thread decodes the value of the current command.
    pub decoding: Option<Box<crate::Decoding>>,
    /// The write log offset after the client's last write. Used by WAIT and to decide when delayed replies can be sent.
    pub(crate) last_write_offset: u64,
    /// The writes that replicas must acknowledge before the client's latest replies are
    /// sent.
    pub(crate) ticket: CommitTicket,
    /// The options that a replica has sent with REPLCONF.
    replica: Option<Box<ReplicaHandshake>>,
    /// Set if the next script will be debugged.
    debugger: Option<Box<Debugger>>,
    /// Work that the last command left to the IO thread because it needs access to the connection.
    request: Option<Box<DeferredConnAction>>,
    /// Earlier replies are waiting in the output buffer of the connection.
    pub(crate) has_queued_output: bool,
    /// Errors from the last command and its nested calls, for sessions whose replies are discarded. The caller must
    /// take them.
    failures: Vec<CommandFailure>,
    /// CLIENT CAPA balas-internal-addresses: redirects and CLUSTER replies use the nodes' internal addresses instead of
    /// those announced for clients.
    wants_internal_addresses: bool,
}

/// The server that first ran the commands that a session replays. A few commands mean different things to different servers.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub enum LogWriter {
    #[default]
    Balas,
    /// Redis 8.12 or later.
    Redis812,
    /// Another server, or an unknown one.
    Other,
}

/// An error returned by a command that came from the AOF, the master, a replica or a slot migration's source node.
pub struct CommandFailure {
    /// `None` for an unknown command.
    pub command: Option<&'static Command>,
    pub error: protocol::ReplyError,
}

impl CommandFailure {
    /// Returns the name of the failed command. `argv` is the command as it was received.
    pub fn command_name(&self, argv: protocol::Argv<'_>) -> String {
        let received = || String::from_utf8_lossy(argv.name()).to_ascii_lowercase();
        self.command.map_or_else(received, |command| command.full_name.to_string())
    }
}

/// A client's traffic and command counters since it connected.
#[derive(Default)]
pub(crate) struct ClientTotals {
    pub in_bytes: u64,
    pub out_bytes: u64,
    pub commands: u64,
    /// The total execution time of the commands that were slow enough for the slow log.
    pub slow_micros: u64,
}

/// Evidence about which server (Redis, Valkey or Balas) wrote an AOF. These servers interpret some JSON commands
/// differently, so loading has to guess the writer. Replaying the JSON writes collects this evidence to check the
/// guess.
#[derive(Clone, Copy, Default, Debug)]
pub struct JsonDialectEvidence {
    /// Whether another server's semantics might have produced a different document.
    pub is_ambiguous: bool,
    /// Whether any write rules out the assumed server, which could never have logged it.
    pub contradicts_writer: bool,
}

impl Session {
    /// Returns whether the next command may still be held. The first call for a command starts its time.
    pub fn hold_for(&mut self, now_ms: i64, most_ms: i64) -> bool {
        self.held_until_ms.get_or_insert(now_ms + most_ms);
        self.held_until_ms.take_if(|until_ms| now_ms >= *until_ms).is_none()
    }

    reader!(id: u64);
    reader!(thread: usize);
    reader!(stale_mark: Option<u64>);
    reader!(flags: SessionFlags);
    reader!(user: Option<&Arc<User>>);
    reader!(membership: Option<&UserConnectionGuard>);
    reader!(db: usize);
    reader!(resp: RespVersion);
    reader!(name: &str);
    reader!(lib_name: &str);
    reader!(lib_version: &str);
    reader!(peer: &str);
    reader!(local: &str);
    reader!(created_ms: i64);
    reader!(last_used_ms: i64);
    reader!(last_write_offset: u64);
    reader!(ticket: CommitTicket);
    reader!(receipt: Option<&Weak<InvalidationReceipt>>);
    reader!(replica: Option<&ReplicaHandshake>);
    reader!(debugger: Option<&Debugger>);
    reader!(request: Option<&DeferredConnAction>);
    reader!(has_queued_output: bool);
    reader!(failures: &[CommandFailure]);
    reader!(wants_internal_addresses: bool);

    /// Creates a session without a user or a connection.
    pub fn new(id: u64, peer: String, local: String, now_ms: i64) -> Session {
        Session { id, peer, local, fd: -1, created_ms: now_ms, last_used_ms: now_ms, ..Session::default() }
    }

    /// Creates the session that runs the commands of the AOF.
    pub fn for_aof(now_ms: i64) -> Session {
        let flags = SessionFlags::AOF_REPLAY | SessionFlags::AUTHENTICATED;
        Session { flags, ..Session::new(u64::MAX, String::new(), String::new(), now_ms) }
    }

    /// Creates a session for applying the commands of a slot migration. `self` is the source node's session.
    pub fn for_import(&self, now_ms: i64) -> Session {
        let flags = SessionFlags::AOF_REPLAY | SessionFlags::IMPORT | SessionFlags::AUTHENTICATED;
        let session = Session::new(self.id, self.peer.clone(), self.local.clone(), now_ms);
        Session { flags, thread: self.thread, ..session }
    }

    /// Initializes the session for an accepted socket, with the default user. `is_reserved` means that `maxclients` has
    /// been reached.
    pub fn accept(&mut self, socket: &Socket, acl: &Acl, is_reserved: bool) {
        self.fd = socket.as_fd().as_raw_fd();
        self.log_out(acl);
        self.flags.set(SessionFlags::UNIX_SOCKET, matches!(socket, Socket::Unix(_)));
        self.flags.set(SessionFlags::TLS, matches!(socket, Socket::Tls(..)));
        self.flags.set(SessionFlags::RESERVED, is_reserved);
    }

    /// Assigns a new session to its first IO thread. Later moves must go through [`Mailboxes`](crate::Mailboxes), so
    /// that mail is forwarded.
    pub fn start_on(&mut self, thread: usize) {
        self.thread = thread;
    }

    pub fn use_internal_addresses(&mut self) {
        self.wants_internal_addresses = true;
    }

    /// Handles RESET. Preserves the flags for the connection type and past activity, and the effects of SCRIPT DEBUG,
    /// CLIENT CAPA and CLIENT IMPORT-SOURCE.
    ///
    /// Requires: the client has no watched keys or subscriptions, and CLIENT TRACKING and MONITOR are off.
    pub fn reset(&mut self, acl: &Acl) {
        self.flags &= SessionFlags::UNIX_SOCKET
            | SessionFlags::TLS
            | SessionFlags::NO_SENTINEL
            | SessionFlags::CHANGED_CLUSTER
            | SessionFlags::DEBUGS_ON_COPY
            | SessionFlags::FOLLOWS_REDIRECTS
            | SessionFlags::PEEKS;
        self.multi = None;
        self.field_sets = None;
        self.resp = RespVersion::V2;
        self.name.clear();
        self.monitoring_token = None;
        self.log_out(acl);
        self.ask(DeferredConnAction::UserChanged);
    }

    /// Returns a copy of the session, so that another thread can run a command on this client's behalf. The copy
    /// contains the state that commands read, but not the state that they modify.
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
            wants_internal_addresses: self.wants_internal_addresses,
            ..Session::new(self.id, self.peer.clone(), self.local.clone(), self.created_ms)
        }
    }

    #[inline]
    pub fn is(&self, flag: SessionFlags) -> bool {
        self.flags.contains(flag)
    }

    #[inline]
    pub fn is_any(&self, flags: SessionFlags) -> bool {
        self.flags.intersects(flags)
    }

    /// Returns the minimum length at which sending a [`SharedString`] is faster than copying it.
    #[inline]
    pub fn min_shared_bytes(&self) -> usize {
        // The threshold is higher with TLS, where the RESP framing around the string costs extra system calls.
        if self.is(SessionFlags::TLS) { 128 * 1024 } else { 32 * 1024 }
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

/// Options that the client sets.
impl Session {
    #[inline]
    pub fn switch(&mut self, mode: ClientMode, is_on: bool) {
        self.flags.set(SessionFlags::from_bits_retain(mode as u32), is_on);
    }

    #[inline]
    pub fn select(&mut self, db: usize) {
        self.db = db;
    }

    pub fn speak(&mut self, resp: RespVersion) {
        self.resp = resp;
    }

    /// CLIENT SETINFO, with `lib-name` or `lib-ver`.
    pub fn set_info(&mut self, attribute: &str, value: String) {
        *(if attribute == "lib-name" { &mut self.lib_name } else { &mut self.lib_version }) = value;
    }

    /// Returns the replica's handshake options, creating them on first use.
    pub fn handshake(&mut self) -> &mut ReplicaHandshake {
        self.replica.get_or_insert_default()
    }

    /// Lets the next script run in a debugger.
    pub fn attach_debugger(&mut self, debugger: Box<Debugger>) {
        self.debugger = Some(debugger);
    }

    #[inline]
    pub fn take_debugger(&mut self) -> Option<Box<Debugger>> {
        self.debugger.take()
    }
}

/// State that a command passes to the IO thread.
impl Session {
    /// Ends the connection when its output has been sent. No further command runs.
    pub fn close_after_reply(&mut self) {
        self.flags.insert(SessionFlags::CLOSE_AFTER_REPLY);
    }

    /// Leaves `request` for the IO thread to handle after the current command returns.
    pub fn ask(&mut self, request: DeferredConnAction) {
        self.request = Some(Box::new(request));
    }

    #[inline]
    pub fn take_request(&mut self) -> Option<DeferredConnAction> {
        self.request.take().map(|request| *request)
    }

    /// Queues a large string for insertion at offset `at` of the reply buffer.
    #[inline]
    pub fn send_string(&mut self, at: usize, string: SharedString) {
        match self.request.as_deref_mut() {
            Some(DeferredConnAction::SendStrings(strings)) => strings.push((at, string)),
            _ => self.ask(DeferredConnAction::SendStrings(vec![(at, string)])),
        }
    }

    /// Discards the strings queued after offset `start` of the reply buffer. Must be called when that buffer is
    /// truncated to `start`.
    pub fn discard_strings_after(&mut self, start: usize) {
        if let Some(DeferredConnAction::SendStrings(strings)) = self.request.as_deref_mut() {
            strings.truncate(strings.partition_point(|(at, _)| *at <= start));
        }
    }

    /// Returns the total length of the strings that [`Session::send_string`] has queued after offset `start` of the
    /// reply buffer.
    pub fn string_bytes_after(&self, start: usize) -> usize {
        let Some(DeferredConnAction::SendStrings(strings)) = self.request.as_deref() else { return 0 };
        strings.iter().rev().take_while(|(at, _)| *at > start).map(|(_, string)| string.range.len()).sum()
    }

    /// Records the log offset after the client's latest write. Does nothing for `None`.
    #[inline]
    pub fn note_write(&mut self, end: Option<u64>) {
        self.last_write_offset = end.unwrap_or(self.last_write_offset);
    }

    /// Delays the client's latest replies at least until the in-sync replicas have acknowledged the writes up to
    /// `ticket`.
    #[inline]
    pub fn await_commit(&mut self, ticket: CommitTicket) {
        self.ticket.add(ticket);
    }

    /// Holds the client's output until the receipt is dropped.
    pub fn await_receipt(&mut self, receipt: Weak<InvalidationReceipt>) {
        self.receipt = Some(receipt);
    }

    /// Whether invalidation messages for the client's writes have not been sent yet.
    #[inline]
    pub fn awaits_receipt(&self) -> bool {
        self.receipt().is_some_and(|receipt| receipt.strong_count() > 0)
    }

    pub fn forget_receipt(&mut self) {
        self.receipt = None;
    }

    /// Returns a reference that can be upgraded until the session ends.
    pub fn presence(&mut self) -> Weak<ClientPresence> {
        Arc::downgrade(self.presence.get_or_insert_default())
    }

    /// Records which keys must be indexed before the current command can run. Cleared when the command ends.
    pub fn set_stale_mark(&mut self, mark: u64) {
        self.stale_mark = Some(mark);
    }

    /// Records an error in [`Session::failures`] if this session's replies are discarded.
    #[cold]
    pub fn note_failure(&mut self, command: Option<&'static Command>, error: &protocol::ReplyError) {
        if self.must_obey() || self.is(SessionFlags::REPLICA) {
            self.failures.push(CommandFailure { command, error: error.clone() });
        }
    }

    #[inline]
    pub fn json_writer(&self) -> JsonWriteOrigin {
        self.json_writer
    }

    pub fn set_json_writer(&mut self, writer: JsonWriteOrigin) {
        self.json_writer = writer;
    }

    /// Records the semantics mark for a JSON write from the master. `None` leaves the command name unchanged.
    pub fn note_json_mark(&mut self, mark: Option<SemanticsMark>) {
        self.json_marks.push(mark);
    }

    /// Returns whether any recorded JSON write needs a mark. If none does, clears the list.
    #[inline]
    pub fn keeps_json_marks(&mut self) -> bool {
        if self.json_marks.iter().all(Option::is_none) {
            self.json_marks.clear();
        }
        !self.json_marks.is_empty()
    }

    pub fn take_json_marks(&mut self) -> Vec<Option<SemanticsMark>> {
        std::mem::take(&mut self.json_marks)
    }

    /// Removes and returns all but the first `kept` failures.
    #[inline]
    pub fn take_failures(&mut self, kept: usize) -> Vec<CommandFailure> {
        self.failures.split_off(kept)
    }
}

/// A blocked command.
pub struct BlockedCommand {
    /// The client that sent it.
    pub session: Session,
    pub command: &'static Command,
    pub argv: ArgVec,
    pub awaits: BlockedOn,
    /// The keys that it waits for, in database `session.db`.
    pub keys: Vec<Box<[u8]>>,
    /// The keyspace partitions that contain the command's keys, in sorted order. Each is identified by its first slot.
    pub places: Vec<DbSlot>,
    /// The time at which the command times out, if it has a timeout.
    pub deadline_ms: Option<i64>,
    /// For [`BlockedOn::Series`]: the wait has timed out, so the next run must reply.
    pub is_overdue: AtomicBool,
    /// For [`BlockedOn::Series`]: the key existed in the last run. If it is missing in the next, it was deleted.
    pub has_seen_key: AtomicBool,
}
