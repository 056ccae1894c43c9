//! A migration's connection, used by the job's thread. Both sides send commands, and only the handshake has replies.

use crate::JobContext;
use crate::job::{MigrationDirection, MigrationError};
use crate::memory_check::MemorySize;
use crate::stream::CommandBuffer;
use config::strerror;
use keyspace::compression::CompressionMode;
use nix::poll::PollFlags;
use os::{Socket, clock, log};
use peers::{ConnectOptions, PeerConnection, TimeoutPolicy, is_temporary};
use protocol::number::parse_u64;
use protocol::{Argv, TypeSet};
use std::io::{self, ErrorKind, Write};
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use store::encode_syncslots;

/// How often a thread that is waiting on the socket checks its job's status.
pub(crate) const TICK_MS: u16 = 50;
const ACK_INTERVAL_MS: i64 = 1000;
const READ_BYTES: usize = 128 * 1024;
/// The size limit for a partially received control message.
const MESSAGES_MAX_BYTES: usize = 64 * 1024;
/// Capability: the sender transfers slot ownership over the cluster bus. Valkey ignores it.
const HANDOVER: &[u8] = b"balas-handover";
/// Capability: the target wants the keys' [LRU/LFU data](crate::usage).
pub(crate) const USAGE: &str = "balas-usage";
/// The prefix of the CAPA argument that reports the latest version of the source's search index catalog.
pub(crate) const CATALOG: &str = "balas-catalog=";

/// The prefixes of the CAPA arguments that report the additional [`MemorySize`] of the source's lists on a target
/// without `list-compress-depth`.
pub(crate) const SAVED_LIST_PREFIXES: [&str; 2] =
    ["balas-list-saved-bytes=", "balas-list-saved-volatile-bytes="];

/// Returns the prefixes of the CAPA arguments that report the [`MemorySize`] of the source's keys on a target with this
/// `value-compression`. Values that the source has not compressed count with their plain size.
pub(crate) fn size_prefixes(mode: CompressionMode) -> [&'static str; 2] {
    match mode {
        CompressionMode::Off => ["balas-bytes=", "balas-volatile-bytes="],
        CompressionMode::Strings => ["balas-stored-bytes=", "balas-stored-volatile-bytes="],
        CompressionMode::All => ["balas-compressed-bytes=", "balas-compressed-volatile-bytes="],
    }
}

/// The subcommands of CLUSTER SYNCSLOTS that follow the handshake.
#[derive(Clone, Copy, PartialEq, Eq, Debug, strum::IntoStaticStr, strum::EnumString)]
#[strum(const_into_str, serialize_all = "SCREAMING-KEBAB-CASE", ascii_case_insensitive)]
pub(crate) enum SyncSlotsMessage {
    Ack,
    SnapshotEof,
    RequestPause,
    Paused,
    RequestFailover,
    FailoverGranted,
}

pub(crate) struct MigrationLink<'t> {
    task: &'t JobContext<'t>,
    pub socket: Socket,
    pub input: CommandBuffer,
    pub peer: PeerInfo,
    /// Keeps the write log Valkey-compatible during an export, until the target identifies itself as Balas.
    pub valkey_reader: Option<replication::ValkeyReaderGuard>,
    /// A parsed message that `next_message` has not returned yet, such as one that arrived during a write.
    unread: Option<SyncSlotsMessage>,
    /// When data last arrived from the peer, in monotonic time.
    heard_ms: i64,
    acked_ms: i64,
}

/// The capabilities and sizes that the peer has reported.
#[derive(Default)]
pub(crate) struct PeerInfo {
    pub is_balas: bool,
    /// The optional types that the peer and its replicas can store. Only Balas reports them.
    pub types: TypeSet,
    pub wants_usage: bool,
    pub restores_parts: bool,
    /// The size of the source's keys, or zero if not reported.
    pub size: MemorySize,
    /// The latest version of the source's search index catalog. Zero if it has no indexes, or did not report a version.
    pub catalog_version: u64,
}

impl PeerInfo {
    /// Processes a SYNCSLOTS command from the peer. Returns its message, or `None` if the caller need not act on it.
    pub(crate) fn process_command(
        &mut self,
        task: &JobContext<'_>,
        argv: Argv<'_>,
    ) -> Result<Option<SyncSlotsMessage>, MigrationError> {
        let is = |at: usize, word: &[u8]| at < argv.len() && argv.get(at).eq_ignore_ascii_case(word);
        if !is(0, b"CLUSTER") || !is(1, b"SYNCSLOTS") {
            return Err(MigrationError::UnexpectedMessage);
        }
        if is(2, b"CAPA") {
            self.is_balas |= (3..argv.len()).any(|at| is(at, HANDOVER));
            argv.tail(3).iter().for_each(|word| self.types.note_capability(word));
            self.restores_parts |= (3..argv.len()).any(|at| is(at, replication::RESTORES_PARTS.as_bytes()));
            self.wants_usage |= (3..argv.len()).any(|at| is(at, USAGE.as_bytes()));
            let number =
                |name: &str| argv.iter().find_map(|word| parse_u64(word.strip_prefix(name.as_bytes())?));
            self.catalog_version = number(CATALOG).unwrap_or(self.catalog_version);
            let size = |[all, volatile]: [&str; 2]| {
                Some(MemorySize { bytes: number(all)?, volatile_bytes: number(volatile)? })
            };
            // An older source reports fewer modes.
            let own = task.data.keyspace().compression().mode();
            let modes = CompressionMode::ALL.into_iter().rev().filter(|mode| *mode <= own);
            if let Some(of_keys) = modes.map(size_prefixes).find_map(size) {
                let of_lists =
                    size(SAVED_LIST_PREFIXES).filter(|_| task.settings().limits.list_compress_depth == 0);
                self.size = [of_keys].into_iter().chain(of_lists).sum();
            }
            return Ok(None);
        }
        if is(2, b"USAGE") && task.job.operation == MigrationDirection::Import {
            return task.apply_usage(argv).map(|()| None).ok_or(MigrationError::UnexpectedMessage);
        }
        if is(2, b"FAILED") && argv.len() == 4 {
            let peer = task.job.operation.peer();
            let text = log::error_reply(argv.get(3));
            return Err(MigrationError::Other(format!("The {peer} node has failed: {text}")));
        }
        let known = argv.iter().nth(2).and_then(|word| str::from_utf8(word).ok()?.parse().ok());
        let message =
            known.ok_or_else(|| MigrationError::Other("Unknown SYNCSLOTS subcommand used".to_owned()))?;
        task.job.acked_ms.store(clock::now_ms(), Relaxed);
        Ok(Some(message))
    }
}

impl<'t> MigrationLink<'t> {
    pub(crate) fn new(task: &'t JobContext<'t>, socket: Socket) -> MigrationLink<'t> {
        let now_ms = clock::steady_ms();
        let input = CommandBuffer::default();
        let peer = PeerInfo::default();
        MigrationLink {
            task,
            socket,
            input,
            peer,
            valkey_reader: None,
            unread: None,
            heard_ms: now_ms,
            acked_ms: now_ms,
        }
    }

    /// Connects to the peer, authenticates, and sends CLUSTER SYNCSLOTS followed by `head` and the job's name and
    /// slots.
    pub(crate) fn open(
        task: &'t JobContext<'t>,
        head: &[&[u8]],
    ) -> Result<MigrationLink<'t>, MigrationError> {
        let job = task.job;
        let other = job.operation.peer();
        let failed = |step: &str, reply: &str| {
            MigrationError::Other(format!("{step}: {}", log::error_reply(reply.as_bytes())))
        };
        let lost = |error: io::Error| match error.kind() {
            ErrorKind::TimedOut => MigrationError::Silence,
            ErrorKind::InvalidData => MigrationError::UnexpectedMessage,
            _ => MigrationError::Disconnected(other),
        };
        let unreachable =
            |error| MigrationError::Other(format!("Unable to connect to {other} node: {}", strerror(&error)));
        let mut peer = PeerConnection::new(connect_to_peer(task).map_err(unreachable)?, task);
        let login = job.login.lock().take();
        let refusal = match login {
            Some((user, password)) => peer.log_in_as(&user, &password),
            None => peer.log_in(&task.settings()),
        };
        if let Some(refusal) = refusal.map_err(lost)? {
            return Err(failed(&format!("Failed to AUTH to {other} node"), &refusal));
        }
        let mut words =
            [&[&b"CLUSTER"[..], b"SYNCSLOTS"], head, &[b"NAME", job.name.as_bytes(), b"SLOTSRANGE"]].concat();
        words.extend(job.ranges.split([' ', '-']).map(str::as_bytes));
        let reply = peer.ask(&words).map_err(lost)?;
        if !reply.starts_with('+') {
            return Err(failed(&format!("Received error during handshake to {other}"), &reply));
        }
        let (socket, unread) = peer.into_parts();
        let mut link = MigrationLink::new(task, socket);
        link.input.read_from(&unread[..], unread.len()).map_err(lost)?;
        Ok(link)
    }

    /// Reads into the input buffer, waiting at most `wait_ms`. Returns whether any data arrived.
    pub(crate) fn receive(&mut self, wait_ms: u16) -> Result<bool, MigrationError> {
        for may_wait in [wait_ms > 0, false] {
            match self.input.read_from(&mut self.socket, READ_BYTES) {
                Ok(0) => return Err(self.disconnected()),
                Ok(bytes) => {
                    self.heard_ms = clock::steady_ms();
                    self.task.stats.repl_in_bytes.add(bytes as u64);
                    self.count(bytes);
                    return Ok(true);
                }
                Err(error) if !is_temporary(&error) => return Err(self.disconnected()),
                Err(_) if may_wait => self.wait_for(PollFlags::POLLIN, wait_ms),
                Err(_) => break,
            }
        }
        self.check_silence().map(|()| false)
    }

    fn check_silence(&self) -> Result<(), MigrationError> {
        let timeout_ms = self.task.config.settings().repl_timeout_seconds as i64 * 1000;
        if clock::steady_ms() - self.heard_ms > timeout_ms { Err(MigrationError::Silence) } else { Ok(()) }
    }

    /// Returns the next message other than ACK, if one has arrived.
    pub(crate) fn next_message(&mut self) -> Result<Option<SyncSlotsMessage>, MigrationError> {
        self.parse_messages().map(|()| self.unread.take())
    }

    /// Parses all buffered messages. At most one non-ACK message may be pending, because the peer must wait for a
    /// response to each.
    fn parse_messages(&mut self) -> Result<(), MigrationError> {
        while let Some((argv, _)) = self.input.next().map_err(|_| MigrationError::UnexpectedMessage)? {
            if let Some(message) = self
                .peer
                .process_command(self.task, argv)?
                .filter(|message| *message != SyncSlotsMessage::Ack)
                && self.unread.replace(message).is_some()
            {
                return Err(MigrationError::UnexpectedMessage);
            }
        }
        self.valkey_reader.take_if(|_| self.peer.is_balas);
        if self.input.len() > MESSAGES_MAX_BYTES { Err(MigrationError::UnexpectedMessage) } else { Ok(()) }
    }

    pub(crate) fn send(&mut self, message: SyncSlotsMessage) -> Result<(), MigrationError> {
        self.write_unchecked(&encode_syncslots(&[message.into_str().as_bytes()]))
    }

    /// Sends CAPA to identify this node as Balas and list the types that its shard can store. The peer ignores unknown capabilities.
    pub(crate) fn introduce(&mut self, more: &[&str]) -> Result<(), MigrationError> {
        let mut words: Vec<&[u8]> = vec![&b"CAPA"[..], HANDOVER, replication::RESTORES_PARTS.as_bytes()];
        words.extend(self.task.replication.common_types().capabilities().map(|word| word.as_bytes()));
        words.extend(more.iter().copied().map(str::as_bytes));
        self.write_unchecked(&encode_syncslots(&words))
    }

    /// Sends a keepalive ACK, at most once per second. Requires: no command is partially sent.
    pub(crate) fn keep_alive(&mut self) -> Result<(), MigrationError> {
        if clock::steady_ms() - self.acked_ms < ACK_INTERVAL_MS {
            return Ok(());
        }
        self.acked_ms = clock::steady_ms();
        self.send(SyncSlotsMessage::Ack)
    }

    pub(crate) fn write_unchecked(&mut self, bytes: &[u8]) -> Result<(), MigrationError> {
        self.write(bytes, &mut || Ok(()))
    }

    /// Sends all of `bytes`. While the socket's send buffer is full, calls `check` periodically and aborts if it fails.
    pub(crate) fn write(
        &mut self,
        mut bytes: &[u8],
        check: &mut dyn FnMut() -> Result<(), MigrationError>,
    ) -> Result<(), MigrationError> {
        self.count(bytes.len());
        self.task.stats.repl_out_bytes.add(bytes.len() as u64);
        // The source also reads while writing. Otherwise, the target's ACKs would pile up during a long snapshot.
        let mut events = PollFlags::POLLOUT;
        events.set(PollFlags::POLLIN, self.task.job.operation == MigrationDirection::Export);
        while !bytes.is_empty() || self.socket.has_unsent() {
            if events.contains(PollFlags::POLLIN) {
                self.receive(0).and_then(|_| self.parse_messages())?;
            }
            let result =
                if bytes.is_empty() { self.socket.flush().map(|()| 0) } else { self.socket.write(bytes) };
            match result {
                Ok(sent) if sent > 0 => bytes = &bytes[sent..],
                Ok(_) if bytes.is_empty() && !self.socket.has_unsent() => {}
                Err(error) if !is_temporary(&error) => return Err(self.disconnected()),
                _ => {
                    self.check_silence()?;
                    self.wait_for(events, TICK_MS / 10);
                    self.task.job.failure().map_or_else(&mut *check, Err)?;
                }
            }
        }
        Ok(())
    }

    /// Reports a failure to a Balas peer, if this is possible without blocking.
    pub(crate) fn tell_failure(&mut self, failure: &MigrationError) {
        if self.peer.is_balas && !matches!(failure, MigrationError::Disconnected(_) | MigrationError::Silence)
        {
            let text = if matches!(failure, MigrationError::Cancelled) {
                "cancelled".to_owned()
            } else {
                failure.to_string()
            };
            let command = encode_syncslots(&[b"FAILED", text.as_bytes()]);
            let _ = self.socket.write(&command).and_then(|_| self.socket.flush());
        }
    }

    /// Returns the error that the target reported before closing the connection, if any.
    pub(crate) fn read_final_error(&mut self) -> Option<MigrationError> {
        let _ = self.input.read_from(&mut self.socket, MESSAGES_MAX_BYTES);
        self.parse_messages().err()
    }

    fn disconnected(&self) -> MigrationError {
        MigrationError::Disconnected(self.task.job.operation.peer())
    }

    fn count(&self, bytes: usize) {
        self.task.job.bytes.fetch_add(bytes as u64, Relaxed);
        self.task.migrations.totals.lock().bytes += bytes as u64;
    }

    fn wait_for(&self, event: PollFlags, timeout_ms: u16) {
        peers::wait_for(&self.socket, event, Duration::from_millis(timeout_ms.into()));
    }
}

/// Gives up after `repl-timeout` without data, or when the job has failed.
impl TimeoutPolicy for JobContext<'_> {
    fn left(&self, silence: Duration) -> io::Result<Duration> {
        self.job.failure().map_or(Ok(()), |_| Err(ErrorKind::ConnectionAborted))?;
        Duration::from_secs(self.config.settings().repl_timeout_seconds).left(silence)
    }
}

fn connect_to_peer(task: &JobContext<'_>) -> io::Result<Socket> {
    let settings = task.settings();
    let routing = task.cluster.routing();
    let node = routing.nodes.iter().find(|node| node.id == task.job.peer()).ok_or(ErrorKind::NotFound)?;
    let host = node.address.ip.as_str();
    let port = node.address.client_port(settings.tls.replication);
    ConnectOptions::to_node(host, port, &settings).connect(&settings, &task.migrations.tls, task)
}
