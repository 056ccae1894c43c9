//! The effects of a command besides its reply: statistics, commands for the write log, and notifications.
//!
//! To *log* a command is to append it to the write log, which propagates it to the AOF and replicas.

use os::ShrinkIfSparse;
use protocol::reply::write_command;
use protocol::{Argv, ReplyWriter, RespVersion, Slot};
use session::{LargeArguments, PubSubDelivery, Session, SessionFlags, reader};
use std::collections::VecDeque;
use std::ops::Range;
use write_log::{LogAudience, RangeHandling, WriteLog};

/// A log buffer larger than this is freed after use.
const KEPT_BYTES: usize = 64 * 1024;

/// What has happened to a key.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum KeyWriteKind {
    /// A command has created, changed or removed the key.
    Written,
    /// A command has changed a part of the value that no blocked client or index depends on, such as a consumer group.
    Metadata,
    /// The server itself has removed the key or some of its fields, for example because they expired.
    Removed,
}

/// A record that the running command accessed a key for writing.
pub(crate) struct KeyWriteRecord {
    pub db: usize,
    pub key: Box<[u8]>,
    /// The value of [`CommandEffects::dirty`] at the time of the access. While the two are equal, the command has counted no
    /// change since the access.
    pub dirty_before: u64,
    pub kind: KeyWriteKind,
    /// The command has set the key's LRU/LFU bits explicitly.
    pub keeps_access: bool,
}

/// A published message for the other nodes of the cluster.
pub struct PublishedMessage {
    pub channel: Box<[u8]>,
    pub message: Box<[u8]>,
    pub is_shard: bool,
}

/// The effects of one command or transaction. Each thread reuses one instance for all its commands.
#[derive(Default)]
pub struct CommandEffects {
    /// The number of changes. Save points count them, and a command without changes is not logged.
    pub(crate) dirty: u64,
    /// The running command's changes that have not yet been reported to observers such as WATCH.
    pub(crate) writes: Vec<KeyWriteRecord>,
    pub(crate) hits: u64,
    pub(crate) misses: u64,
    pub(crate) expired: u64,
    /// The size of the commands that were appended to the log.
    appended_bytes: usize,
    /// The slot that the last transaction or script has used, for CLUSTER SLOT-STATS.
    slot: Option<Slot>,
    /// Whether the last transaction's reply may depend on data in the keyspace.
    queue_shows_data: bool,
    /// Whether the running command includes a queued write or a script that may write, with or without effect.
    has_nested_write: bool,
    /// The commands to be logged, in RESP.
    stream: Vec<u8>,
    /// Ranges of `stream` meant only for the AOF or only for replicas, and the insertion points of large arguments.
    parts: Vec<(Range<usize>, RangeHandling)>,
    /// The destination of subsequently logged commands: the AOF, replicas or both.
    audience: LogAudience,
    /// The large arguments of the command, or of the transaction's commands.
    pub(crate) large: LargeArguments,
    /// The number of commands in `stream`.
    commands: usize,
    /// The range in `stream` of the last command that [`CommandEffects::follow_up`] has added.
    follow_up: Range<usize>,
    /// The databases of the first and the last command in `stream`.
    databases: Option<(usize, usize)>,
    /// Whether the original command is left out of the log, because it was rewritten or suppressed.
    rewritten: bool,
    /// Whether commands are being logged. If false, they are not even encoded.
    pub(crate) logged: bool,
    /// Pub/Sub messages and keyspace notifications. They are sent before the slots are unlocked, so that the
    /// notifications for each key stay in order.
    pub(crate) deliveries: Vec<PubSubDelivery>,
    /// On a synchronous master: Pub/Sub messages for other cluster nodes. They are sent once the command's writes are
    /// committed.
    publications: Vec<PublishedMessage>,
    /// Invalidation messages for client-side caching. Sent before the slots are unlocked, too.
    pub(crate) tracked: crate::tracking::PendingInvalidations,
    /// Changed keys that clients are blocked on, with their databases, in the order of the changes. The
    /// clients are served after the command.
    pub(crate) ready: VecDeque<(usize, Box<[u8]>)>,
    /// The search indexes that are lagging behind these changes. The client waits for them to catch up.
    pub(crate) lagging: Vec<std::sync::Weak<crate::LiveIndex>>,
    /// The user charged for indexing the changes.
    pub(crate) payer: crate::indexes::ChargedUser,
    /// Whether the written keys may be copies of existing data, because they come from another node or from RESTORE. A
    /// TEMPORARY search index that deletes only the keys written by this node's clients must spare such copies.
    pub(crate) is_copying: bool,
    /// Whether the changes come from a master or a slot migration. Such writes never wait for a search index.
    pub(crate) is_from_stream: bool,
}

impl CommandEffects {
    reader!(queue_shows_data: bool);
    reader!(has_nested_write: bool);

    /// Prepares for the next command.
    #[inline]
    pub fn begin(&mut self, logged: bool) {
        debug_assert!(self.stream.is_empty() && self.deliveries.is_empty() && self.ready.is_empty());
        self.dirty = 0;
        self.hits = 0;
        self.misses = 0;
        self.expired = 0;
        self.appended_bytes = 0;
        self.logged = logged;
        self.rewritten = false;
        self.has_nested_write = false;
    }

    /// Keeps the command's lookups out of the hit and miss counters.
    #[cold]
    pub fn forget_lookups(&mut self) {
        (self.hits, self.misses) = (0, 0);
    }

    #[inline]
    pub fn add_to_stats(&self, stats: &stats::ThreadStats) {
        let &CommandEffects { dirty, hits, misses, expired, .. } = self;
        if dirty > 0 {
            stats.changes.add(dirty);
        }
        if hits + misses > 0 {
            stats.hits.add(hits);
            stats.misses.add(misses);
        }
        if expired > 0 {
            stats.expired_lazily.add(expired);
            // Commands in a batch share a cached clock reading. Freeing an expired value can be slow, so make the next
            // command read the clock again.
            os::clock::note_wait();
        }
    }

    /// Selects whether subsequent commands go to the AOF and to replicas, for `redis.set_repl`.
    #[inline]
    pub fn log_for(&mut self, aof: bool, replicas: bool, is_log_active: bool) {
        self.logged = is_log_active && (aof || replicas);
        self.audience = match (aof, replicas) {
            (true, false) => LogAudience::Aof,
            (false, true) => LogAudience::Replicas,
            _ => LogAudience::All,
        };
    }

    /// Rechecks whether `log` is active, which can change with the node's role.
    #[inline]
    pub fn follow_log(&mut self, log: &WriteLog) {
        self.logged = log.is_active();
    }

    /// Resets the change count for save points, because a snapshot already includes these changes.
    #[inline]
    pub fn note_saved(&mut self) {
        self.dirty = 0;
    }

    #[inline]
    pub fn count_expired(&mut self) {
        self.expired += 1;
    }

    /// Sets the large arguments that keys and the write log may share instead of copying.
    #[inline]
    pub fn share_large_arguments(&mut self, large: Option<&LargeArguments>) {
        self.large = large.cloned().unwrap_or_default();
    }

    /// Records the origin of the next command's writes, for the search indexes.
    #[cold]
    pub fn note_writer(&mut self, session: &Session) {
        self.payer.set(session.metered_usage());
        self.is_from_stream = session.must_obey();
        self.is_copying = session.must_obey() || session.is(SessionFlags::RESTORES);
    }

    /// Records, for the search indexes, that the command writes a copy of an existing key.
    #[inline]
    pub fn note_copy(&mut self) {
        self.is_copying = true;
    }

    #[inline]
    pub fn begin_transaction(&mut self, shows_data: bool) {
        self.queue_shows_data = shows_data;
    }

    #[inline]
    pub fn note_nested_write(&mut self) {
        self.has_nested_write = true;
    }

    #[inline]
    pub fn note_slot(&mut self, slot: Option<Slot>) {
        self.slot = slot;
    }

    #[inline]
    pub fn take_slot(&mut self) -> Option<Slot> {
        self.slot.take()
    }

    #[inline]
    pub fn take_appended_bytes(&mut self) -> Option<usize> {
        (self.appended_bytes > 0).then(|| std::mem::take(&mut self.appended_bytes))
    }

    #[inline]
    pub fn take_lagging(&mut self) -> Vec<std::sync::Weak<crate::LiveIndex>> {
        std::mem::take(&mut self.lagging)
    }

    #[inline]
    pub fn publish_after_commit(&mut self, channel: &[u8], message: &[u8], is_shard: bool) {
        self.publications.push(PublishedMessage {
            channel: channel.into(),
            message: message.into(),
            is_shard,
        });
    }

    #[inline]
    pub fn take_publications(&mut self) -> Option<std::vec::Drain<'_, PublishedMessage>> {
        (!self.publications.is_empty()).then(|| self.publications.drain(..))
    }

    /// Returns the Pub/Sub messages that have yet to be sent.
    #[inline]
    pub fn deliveries(&mut self) -> &mut Vec<PubSubDelivery> {
        &mut self.deliveries
    }

    #[inline]
    pub fn invalidations(&mut self) -> &mut crate::PendingInvalidations {
        &mut self.tracked
    }

    /// Replaces the keys whose blocked clients are served after the command.
    #[inline]
    pub fn wake_only(&mut self, keys: impl IntoIterator<Item = (usize, Box<[u8]>)>) {
        self.ready.clear();
        self.ready.extend(keys);
    }

    #[inline]
    pub fn has_ready(&self) -> bool {
        !self.ready.is_empty()
    }

    #[inline]
    pub fn next_ready(&mut self) -> Option<(usize, Box<[u8]>)> {
        self.ready.pop_front()
    }

    /// Frees buffer capacity left over from large commands.
    pub fn shrink(&mut self) {
        self.stream.shrink_if_sparse();
        self.parts.shrink_if_sparse();
        self.deliveries.shrink_if_sparse();
        self.publications.shrink_if_sparse();
        self.ready.shrink_if_sparse();
        self.tracked.shrink();
    }

    /// Logs `args` instead of the command as it was sent. Can be called several times.
    pub fn rewrite(&mut self, db: usize, args: &[&[u8]]) {
        self.rewritten = true;
        self.also(db, args);
    }

    /// Like [`CommandEffects::rewrite`], for arguments that are not in a slice.
    pub fn rewrite_from<'a>(&mut self, db: usize, args: impl ExactSizeIterator<Item = &'a [u8]>) {
        self.rewritten = true;
        self.push(db, args);
    }

    /// Logs the additional command `args` in database `db`, ahead of the current command.
    pub fn also(&mut self, db: usize, args: &[&[u8]]) {
        self.push(db, args.iter().copied());
    }

    /// Like [`CommandEffects::also`], but sends the command only to replicas. The command must not depend on the selected
    /// database.
    pub fn also_for_replicas(&mut self, log: &WriteLog, db: usize, args: &[&[u8]]) {
        if self.logged && self.audience != LogAudience::Aof {
            // Keep the log's current database, because a SELECT would also reach the AOF.
            let selected = self.databases.map(|(_, last)| last).or_else(|| log.selected_db());
            let before = std::mem::replace(&mut self.audience, LogAudience::Replicas);
            self.also(selected.unwrap_or(db), args);
            self.audience = before;
        }
    }

    /// Logs a *follow-up*: a command that only completes the previous command, in the same database. For example,
    /// XREADGROUP is logged as XCLAIM, with XGROUP SETID as its follow-up. A trailing follow-up is logged outside
    /// MULTI/EXEC, so a single command plus its follow-up needs no transaction.
    pub fn follow_up(&mut self, db: usize, args: &[&[u8]]) {
        let start = self.stream.len();
        self.also(db, args);
        self.follow_up = start..self.stream.len();
    }

    /// Removes the last command if it is a follow-up whose first arguments are `head`.
    ///
    /// Requires: the log is active, and the caller then logs a command whose follow-up supersedes the removed one.
    #[inline]
    pub fn withdraw_follow_up(&mut self, db: usize, head: &[&[u8]]) {
        if !self.follow_up.is_empty() && self.ends_with_follow_up(db, head) {
            self.stream.truncate(std::mem::take(&mut self.follow_up).start);
            self.commands -= 1;
        }
    }

    #[cold]
    fn ends_with_follow_up(&self, db: usize, head: &[&[u8]]) -> bool {
        let mut encoded = Vec::new();
        for arg in head {
            ReplyWriter::new(&mut encoded, RespVersion::V2).bulk(arg);
        }
        let args = self.stream[self.follow_up.clone()].splitn(2, |&b| b == b'\n').nth(1);
        self.follow_up.end == self.stream.len()
            && self.parts.is_empty()
            && self.audience == LogAudience::All
            && self.databases.is_some_and(|(_, last)| last == db)
            && args.is_some_and(|args| args.starts_with(&encoded))
    }

    /// Prevents the current command from being logged.
    pub fn keep_out_of_log(&mut self) {
        self.rewritten = true;
    }

    /// Discards all commands not yet appended to the log. Used when the process exits without saving.
    pub fn discard(&mut self) {
        self.stream.clear();
        self.parts.clear();
        self.commands = 0;
        self.follow_up = 0..0;
        self.databases = None;
        self.rewritten = true;
    }

    /// Records write access to a key, if anything (such as WATCH or an index) observes its slot. Debug builds record
    /// and verify every access.
    #[inline]
    pub(crate) fn note_write(&mut self, is_observed: bool, db: usize, key: &[u8]) {
        if is_observed || cfg!(debug_assertions) {
            self.push_write(db, key);
        }
    }

    #[cold]
    fn push_write(&mut self, db: usize, key: &[u8]) {
        self.writes.push(KeyWriteRecord {
            db,
            key: key.into(),
            dirty_before: self.dirty,
            kind: KeyWriteKind::Written,
            keeps_access: false,
        });
    }

    /// Whether there is something to append to the log.
    pub(crate) fn has_commands(&self) -> bool {
        self.commands > 0
    }

    /// Records that clients are blocked on `key`, which has changed.
    #[cold]
    pub(crate) fn note_ready(&mut self, db: usize, key: &[u8]) {
        if !self.ready.iter().any(|(other_db, other)| *other_db == db && **other == *key) {
            self.ready.push_back((db, key.into()));
        }
    }

    /// Finishes a command, logging it verbatim if it changed something and was not rewritten.
    #[inline]
    pub fn finish_command(&mut self, db: usize, argv: Argv<'_>, changed: bool) {
        if changed && self.logged && !self.rewritten {
            self.push(db, argv.iter());
        }
        self.rewritten = false;
    }

    fn push<'a>(&mut self, db: usize, args: impl ExactSizeIterator<Item = &'a [u8]>) {
        if !self.logged {
            return;
        }
        let (first, last) = self.databases.unwrap_or((db, db));
        if last != db {
            write_command(&mut self.stream, [&b"SELECT"[..], db.to_string().as_bytes()].into_iter());
        }
        self.databases = Some((first, db));
        let start = self.stream.len();
        if self.audience != LogAudience::All {
            write_command(&mut self.stream, args);
            self.parts.push((start..self.stream.len(), RangeHandling::For(self.audience)));
        } else if self.large.is_empty() {
            write_command(&mut self.stream, args);
        } else {
            self.write_large_command(args);
        }
        self.commands += 1;
    }

    /// Encodes a command, leaving gaps for its large arguments. The log references those instead of copying them.
    #[cold]
    fn write_large_command<'a>(&mut self, args: impl ExactSizeIterator<Item = &'a [u8]>) {
        let stream = &mut self.stream;
        stream.extend_from_slice(format!("*{}\r\n", args.len()).as_bytes());
        for arg in args {
            stream.extend_from_slice(format!("${}\r\n", arg.len()).as_bytes());
            match self.large.shared(arg) {
                Some(shared) => self.parts.push((stream.len()..stream.len(), RangeHandling::Shared(shared))),
                None => stream.extend_from_slice(arg),
            }
            stream.extend_from_slice(b"\r\n");
        }
    }

    /// Appends the buffered commands to the log, wrapping multiple commands in MULTI/EXEC. Returns the log offset after
    /// them, or `None` if there were none.
    #[inline]
    pub(crate) fn append_to(&mut self, log: &WriteLog) -> Option<u64> {
        let (first, last) = self.databases.take()?;
        Some(self.append(log, first, last))
    }

    fn append(&mut self, log: &WriteLog, first: usize, last: usize) -> u64 {
        let commands = std::mem::take(&mut self.commands);
        let is_transaction = commands != 1 || first != last;
        let end = match () {
            () if !self.parts.is_empty() => self.append_parts(log, (first, last), commands),
            () if is_transaction => self.append_several(log, first, last, commands),
            () => log.append(first, first, &self.stream),
        };
        self.appended_bytes += self.stream.len() + self.large.total_bytes();
        self.stream.clear();
        if self.stream.capacity() > KEPT_BYTES {
            self.stream = Vec::new();
        }
        end
    }

    #[cold]
    fn append_parts(&mut self, log: &WriteLog, databases: (usize, usize), commands: usize) -> u64 {
        self.follow_up = 0..0;
        let unstored = self
            .parts
            .iter()
            .filter(|(_, part)| matches!(part, RangeHandling::For(LogAudience::Replicas)))
            .count();
        let audience = if unstored == commands { LogAudience::Replicas } else { LogAudience::All };
        log.append_parts(databases, (commands != 1).then_some(audience), &self.stream, self.parts.drain(..))
    }

    fn append_several(&mut self, log: &WriteLog, first: usize, last: usize, commands: usize) -> u64 {
        let follow_up = std::mem::take(&mut self.follow_up);
        if follow_up.end != self.stream.len() {
            return log.append_transaction(first, last, &self.stream);
        }
        if commands == 2 {
            return log.append(first, last, &self.stream);
        }
        log.append_transaction(first, last, &self.stream[..follow_up.start]);
        log.append(last, last, &self.stream[follow_up])
    }
}
