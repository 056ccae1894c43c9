//! The replica's side of replication: the thread that connects to the master.

use crate::attempt::{MasterLinkAttempt, sync_error};
use crate::full_sync::MARK_LEN;
use crate::master_check::{CAPABILITY, CAPABLE_REPLY, MasterCheckResult, READS_RDB_17};
use crate::payload::SnapshotFileError;
use crate::read_ahead::{LinkReader, REPORTS_RECEIVED, REPORTS_REPLY};
use crate::target::MasterEndpoint;
use crate::transfer::AnnouncedFullSync;
use crate::wire::keeping_alive;
use crate::{LinkState, Replication, SentinelWatchHandle};
use config::{Settings, strerror};
use os::{clock, log, supervised};
use peers::PeerConnection;
use protocol::json_rules::JsonWriteOrigin;
use recovery::{Event, Lineage, PERSISTS_NOTHING};
use session::{Conn, IoThreadMessage, LogWriter, Session, SharedLink};
use socket2::SockRef;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use threads::ExclusiveProof;

/// The delay between connection attempts.
const RETRY: Duration = Duration::from_millis(500);
/// The delay between attempts just after the link is lost. It is short so that a master that restarts without its data
/// is detected before serving clients.
const RETRY_SOON: Duration = Duration::from_millis(100);
/// The delay after a failed attempt for which the master had already created a snapshot.
const RETRY_SNAPSHOT: Duration = Duration::from_secs(5);

impl Replication {
    /// Runs the `replication` thread, which connects to the configured master whenever the link is down, and
    /// [reads ahead](crate::read_ahead) while it is up.
    pub fn run_link(self: &Arc<Self>) {
        let stats = self.stats.thread();
        loop {
            let (generation, master) = self.wait_for_work();
            let attempt = MasterLinkAttempt { replication: self, generation, master, stats: stats.clone() };
            self.link_state.store(LinkState::Connecting);
            let Err(error) = attempt.sync().map(|reader| reader.run(self)) else { continue };
            let in_snapshot = self.link_state() == LinkState::Sync;
            self.link_state.store(LinkState::Down);
            attempt.log_error(&error, in_snapshot);
            let is_file_error = error.get_ref().is_some_and(|error| error.is::<SnapshotFileError>());
            let is_in_vain = is_file_error || in_snapshot && self.master_lost_data();
            self.pause(generation, if is_in_vain { RETRY_SNAPSHOT } else { self.retry_delay() });
        }
    }

    /// Waits until a master is configured, the link is down, and any backoff has elapsed.
    fn wait_for_work(&self) -> (u64, MasterEndpoint) {
        let mut target = self.target.lock();
        loop {
            let pause = target.pause_after_failure();
            // Keep waiting while the host is empty: in a cluster, the master's address may not be known yet.
            // A member of a group follows its own address until it learns the master's.
            let own = &self.settings().member_address;
            let is_known = |master: &MasterEndpoint| {
                !master.host.is_empty()
                    && own.as_ref().is_none_or(|(host, port)| (host, *port) != (&master.host, master.port))
            };
            match target.master.clone().filter(|master| self.is_link(0) && is_known(master)) {
                Some(master) if pause.is_zero() => return (target.generation, master),
                Some(_) => target.wait_for(&self.target_changed, pause),
                None => target.wait(&self.target_changed),
            }
        }
    }

    /// Returns the delay before the next attempt. After a lost link, this is a tenth of the downtime, clamped between
    /// `RETRY_SOON` and `RETRY`.
    fn retry_delay(&self) -> Duration {
        let was_linked = self.recovery().was_linked();
        if !was_linked || self.master_lost_data() {
            return RETRY;
        }
        let down_ms = clock::steady_ms() - self.link_down_since_ms.load(Ordering::Relaxed);
        Duration::from_millis(down_ms as u64 / 10).clamp(RETRY_SOON, RETRY)
    }

    /// Waits for `at_most`, or until the master changes.
    fn pause(&self, generation: u64, at_most: Duration) {
        let mut target = self.target.lock();
        if target.generation == generation {
            target.wait_for(&self.target_changed, at_most);
        }
    }
}

/// What the handshake reveals about the master.
#[derive(Clone, Copy)]
struct MasterTraits {
    is_balas: bool,
    is_valkey: bool,
    log_writer: LogWriter,
    /// Whether it accepts REPLCONF RECEIVED.
    takes_reports: bool,
}

/// The master's reply to PSYNC.
enum PsyncReply {
    Continue {
        replid: Option<String>,
    },
    Full {
        replid: String,
        offset: u64,
    },
    /// The master does not support PSYNC, or does not permit it.
    Unsupported,
}

/// Tells a master the address at which this node can be reached.
pub(crate) fn announce_address(wire: &mut PeerConnection<'_>, settings: &Settings) -> io::Result<()> {
    let port = settings.announced_port().to_string();
    let answer = wire.ask(&[b"REPLCONF", b"listening-port", port.as_bytes()])?;
    if answer.starts_with('-') {
        log::notice(&format!("(Non critical) Master does not understand REPLCONF listening-port: {answer}"));
    }
    let host = settings.member_address.as_ref().map_or(&settings.replica_announce_ip, |(host, _)| host);
    if !host.is_empty() {
        wire.ask(&[b"REPLCONF", b"ip-address", host.as_bytes()])?;
    }
    Ok(())
}

impl MasterLinkAttempt<'_> {
    /// Logs a routine connection step. Uses a lower log level while this replica refuses to sync from a master that has
    /// lost data, because one warning covers all those attempts.
    fn log_step(&self, text: &str) {
        if self.replication.master_lost_data() { log::verbose(text) } else { log::notice(text) }
    }

    fn log_error(&self, error: &io::Error, in_snapshot: bool) {
        let text = match error.kind() {
            io::ErrorKind::TimedOut if in_snapshot => {
                "Timeout receiving bulk data from MASTER... If the master is only slow, raise repl-timeout."
                    .to_owned()
            }
            io::ErrorKind::TimedOut => "Timeout connecting to the MASTER...".to_owned(),
            // Log the message as is: this is not a socket error, and it already says what failed.
            io::ErrorKind::Other if error.get_ref().is_some() => error.to_string(),
            _ => format!("Error condition on socket for SYNC: {}", strerror(error)),
        };
        if self.replication.master_lost_data() {
            log::verbose(&text)
        } else {
            log::event!(Warning, "sync_failed", "{text}", master = self.master.name())
        }
    }

    fn sync(&self) -> io::Result<LinkReader> {
        let replication = self.replication;
        let was_linked = replication.recovery().was_linked();
        let doing = if was_linked { "Reconnecting" } else { "Connecting" };
        self.log_step(&format!("{doing} to MASTER {}:{}", self.master.host, self.master.port));
        self.log_step("MASTER <-> REPLICA sync started");
        let mut wire = self.connect()?;
        replication.link_state.store(LinkState::Handshake);
        self.log_step("Non blocking connect for SYNC fired the event.");
        let traits @ MasterTraits { is_balas, is_valkey, .. } = self.handshake(&mut wire)?;
        let writer = || if is_balas { JsonWriteOrigin::Balas } else { replication.stock_writer(is_valkey) };
        let verdict = self.check_master(&mut wire, is_balas)?;
        let is_at_end_of_aof = !was_linked
            && replication
                .quiet
                .lock()
                .as_ref()
                .is_some_and(|quiet| quiet.end == replication.data.log().end());
        let master_offset = if is_at_end_of_aof { self.master_offset(&mut wire, &verdict)? } else { None };
        replication.catches_up_at.store(master_offset.unwrap_or(0), Ordering::Relaxed);
        let position = match self.psync(&mut wire)? {
            PsyncReply::Continue { replid } => {
                let preserved = self.preserve_files(verdict.lineage(), None)?;
                self.continue_history(replid, &verdict, &preserved)?;
                return self.hand_over(wire, Vec::new(), writer(), traits);
            }
            PsyncReply::Full { replid, offset } => {
                let master = self.master.name();
                log::event!(
                    Notice,
                    "full_sync_started",
                    "Full resync from master: {replid}:{offset}",
                    master,
                    replid,
                    offset
                );
                Some((replid, offset))
            }
            PsyncReply::Unsupported => {
                log::notice("Retrying with SYNC...");
                wire.send(&peers::command(&[b"SYNC"]))?;
                None
            }
        };
        let offset = position.as_ref().map_or(u64::MAX, |(_, offset)| *offset);
        let preserved = keeping_alive(&mut wire, |_| self.preserve_files(verdict.lineage(), Some(offset)))?;
        replication.link_state.store(LinkState::Sync);
        // A full sync discards the dataset, so it must not overlap with a failover election in which this replica is a
        // candidate. An election sets `must_keep_data` and then reads the link state, while this thread sets the link
        // state and then reads `must_keep_data`. The fence ensures that at least one side sees the other's write and
        // backs off.
        std::sync::atomic::fence(Ordering::SeqCst);
        if replication.in_sync.must_keep_data.load(Ordering::SeqCst) {
            return Err(sync_error("This replica is a failover candidate, so it keeps its data."));
        }
        let own_indexes = self.replication.data.indexes().current().catalog.clone();
        let sync = AnnouncedFullSync { position, verdict, is_balas, own_indexes };
        let leftover = self.transfer(&mut wire, &sync, &preserved);
        self.report_lost_indexes(&sync);
        let leftover = leftover?;
        self.hand_over(wire, leftover, writer(), traits)
    }

    /// Checks that the server is the expected master, and that its dataset may replace this node's.
    fn check_master(&self, wire: &mut PeerConnection<'_>, is_balas: bool) -> io::Result<MasterCheckResult> {
        // Take exclusive access to wait for running commands. This attempt may have been triggered by REPLICAOF or
        // CLIENT KILL inside a transaction that is still appending to the log, in which case this node's offset is not
        // final yet.
        let exclusive = self.enter_exclusive()?;
        if self.replication.failover.asks_target() {
            return Ok(MasterCheckResult::Acceptable(Lineage::default()));
        }
        self.replication.note(exclusive.proof(), Event::Connected);
        drop(exclusive);
        if is_balas { self.check_balas(wire) } else { self.check_other(wire) }
    }

    /// Performs the replication handshake.
    fn handshake(&self, wire: &mut PeerConnection<'_>) -> io::Result<MasterTraits> {
        let settings = self.replication.settings();
        let pong = wire.ask(&[b"PING"])?;
        // Accept authentication errors, because AUTH has not been sent yet.
        if !pong.starts_with('+') && !pong.starts_with("-NOAUTH") && !pong.starts_with("-NOPERM") {
            return Err(sync_error(format!("Error reply to PING from master: '{pong}'")));
        }
        self.log_step("Master replied to PING, replication can continue...");
        let refusal = if pong.starts_with("-NOAUTH") && self.replication.logs_in_with_own_password(&settings)
        {
            wire.log_in_as("", &settings.requirepass)?
        } else {
            wire.log_in(&settings)?
        };
        if let Some(refusal) = refusal {
            return Err(sync_error(format!("Unable to AUTH to MASTER: {refusal}")));
        }
        announce_address(wire, &settings)?;
        let run_id = format!("{}{}", crate::RUN_ID_PREFIX, self.replication.run_id);
        let capabilities =
            ["eof", "psync2", CAPABILITY, REPORTS_RECEIVED, READS_RDB_17, crate::RESTORES_PARTS]
                .into_iter()
                .chain(persistence::rdb::Capability::ALL.map(|capability| capability.word()))
                .chain((!settings.persists()).then_some(PERSISTS_NOTHING))
                .chain(protocol::TypeSet::supported().capabilities());
        let mut words = vec!["REPLCONF"];
        words.extend(capabilities.flat_map(|name| ["capa", name]));
        if self.master.own_node_id.is_none() {
            words.extend(["capa", &run_id]);
        }
        let answer = wire.ask(&Vec::from_iter(words.into_iter().map(str::as_bytes)))?;
        let takes_reports = answer.strip_prefix('+') == Some(REPORTS_REPLY);
        let is_balas = takes_reports || answer.strip_prefix('+') == Some(CAPABLE_REPLY);
        self.replication.in_sync.has_balas_master.store(is_balas, Ordering::Relaxed);
        // Report a recent version, which Valkey requires before it sends expiring fields or path hashes. Redis rejects
        // this option, so the reply also tells the two apart.
        let is_valkey = !is_balas
            && wire.ask(&[b"REPLCONF", b"version", os::VALKEY_VERSION.as_bytes()])?.starts_with('+');
        if let Some(id) = self.master.own_node_id.as_ref().filter(|_| is_balas || is_valkey) {
            // A Balas master needs the node ID for its in-sync set. A Valkey master needs it to fail over before a
            // shutdown.
            wire.ask(&[b"REPLCONF", b"set-cluster-node-id", id.as_bytes()])?;
        }
        // Ask Redis for its version, which a partial resync does not reveal.
        let log_writer = match (is_balas, is_valkey) {
            (true, _) => LogWriter::Balas,
            (_, true) => LogWriter::Other,
            _ => match crate::inquiry::dialect_of(&crate::inquiry::hello(wire)?) {
                Some(persistence::Dialect::Redis812) => LogWriter::Redis812,
                _ => LogWriter::Other,
            },
        };
        Ok(MasterTraits { is_balas, is_valkey, log_writer, takes_reports })
    }

    fn psync(&self, wire: &mut PeerConnection<'_>) -> io::Result<PsyncReply> {
        let data = &self.replication.data;
        let (replid, offset) = if data.history().is_unknown() {
            self.check_disk()?;
            log::notice("Partial resynchronization not possible (no cached master)");
            ("?".to_owned(), "-1".to_owned())
        } else {
            let replid = data.history().ids().replid;
            let offset = data.log().end() + 1;
            log::notice(&format!("Trying a partial resynchronization (request {replid}:{offset})."));
            (replid, offset.to_string())
        };
        let failover = self.replication.failover.asks_target();
        let mut words: Vec<&[u8]> = vec![b"PSYNC", replid.as_bytes(), offset.as_bytes()];
        words.extend(failover.then_some(&b"FAILOVER"[..]));
        let answer = wire.ask(&words)?;
        if failover {
            self.failover_answered(&answer)?;
        }
        let mut words = answer.split(' ');
        match (words.next(), words.next(), words.next()) {
            (Some("+CONTINUE"), replid, _) => Ok(PsyncReply::Continue { replid: replid.map(str::to_owned) }),
            (Some("+FULLRESYNC"), Some(replid), Some(offset)) if replid.len() == MARK_LEN => {
                let offset = offset.parse().map_err(|_| sync_error(format!("bad offset in '{answer}'")))?;
                Ok(PsyncReply::Full { replid: replid.to_owned(), offset })
            }
            (Some("-NOMASTERLINK" | "-LOADING"), ..) => Err(sync_error(format!(
                "Master is currently unable to PSYNC but should be in the future: {answer}"
            ))),
            (Some("-ERR" | "-NOPERM"), ..) => {
                log::notice(&format!("Master does not support PSYNC or is in error state (reply: {answer})"));
                Ok(PsyncReply::Unsupported)
            }
            _ => Err(sync_error(format!("Unexpected reply to PSYNC from master: {answer}"))),
        }
    }

    /// Ends a failover after the target's reply to PSYNC FAILOVER.
    fn failover_answered(&self, answer: &str) -> io::Result<()> {
        if answer.starts_with("+CONTINUE") || answer.starts_with("+FULLRESYNC") {
            self.replication.end_failover();
            self.replication
                .watched()
                .filter(SentinelWatchHandle::is_watched)
                .inspect(SentinelWatchHandle::ask_for_info);
            return Ok(());
        }
        let exclusive = self.replication.gate.enter_exclusive();
        self.replication.abort_failover(exclusive.proof(), "Failover target rejected psync request");
        Err(sync_error(format!("the failover target replied '{answer}'")))
    }

    /// Handles a partial resync. If the master has a new replication ID, disconnects this node's own replicas, so that
    /// they learn the ID before they receive new data.
    fn continue_history(
        &self,
        replid: Option<String>,
        verdict: &MasterCheckResult,
        _: &disk::Preserved,
    ) -> io::Result<()> {
        let master = self.master.name();
        log::event!(
            Notice,
            "partial_sync_succeeded",
            "Successful partial resynchronization with master.",
            master
        );
        supervised::notify(
            "STATUS=MASTER <-> REPLICA sync: Partial Resynchronization accepted. Ready to accept connections in \
             read-write mode.\n",
        );
        let replication = self.replication;
        let exclusive = self.enter_exclusive()?;
        let own = replication.data.history().ids().replid;
        let replid = replid.unwrap_or_else(|| own.clone());
        if replid != own {
            log::notice(&format!("Master replication ID changed to {replid}"));
            replication.close_feeds(exclusive.proof());
        }
        self.note_synced(exclusive.proof(), &replid, verdict, false);
        log::notice("MASTER <-> REPLICA sync: Master accepted a Partial Resynchronization.");
        Ok(())
    }

    /// Records that the dataset continues the master's history, under the ID `replid`.
    pub(crate) fn note_synced(
        &self,
        proof: ExclusiveProof<'_>,
        replid: &str,
        verdict: &MasterCheckResult,
        is_full: bool,
    ) {
        let replication = self.replication;
        let lineage = verdict.lineage();
        let has_dump = lineage.is_blank && disk::has_data(&replication.settings().dbfilename);
        replication
            .note(proof, Event::Synced { master: &self.master.name(), replid, lineage, is_full, has_dump });
        let mut target = replication.target.lock();
        (target.failure, target.preserved) = (None, None);
        drop(target);
        replication.recorder.notify();
    }

    /// Gives the connection to IO thread 0, which applies the stream.
    fn hand_over(
        &self,
        wire: PeerConnection<'_>,
        mut leftover: Vec<u8>,
        writer: JsonWriteOrigin,
        MasterTraits { takes_reports, log_writer, .. }: MasterTraits,
    ) -> io::Result<LinkReader> {
        let replication = self.replication;
        let MasterEndpoint { host, port, .. } = &self.master;
        let (socket, unread) = wire.into_parts();
        leftover.extend(unread);
        let local =
            SockRef::from(&socket).local_addr()?.as_socket().map_or_else(String::new, |at| at.to_string());
        let id = replication.mailboxes.next_client_id();
        let mut session = Session::new(id, format!("{host}:{port}"), local, clock::now_ms());
        session.set_json_writer(writer);
        session.log_writer = log_writer;
        session.select(replication.data.history().stream_db());
        let link = Arc::new(SharedLink::new(replication.data.log().end(), leftover, takes_reports));
        let reader = LinkReader { client: id, link: link.clone(), socket: socket.duplicate()? };
        let mut conn = Box::new(Conn::to_master(socket, session, link.clone()));
        conn.output_mut().for_appending().extend_from_slice(&replication.acknowledgement());
        let mut target = self.lock_target()?;
        assert!(replication.is_replica(), "a master gets a link to a master");
        assert!(replication.is_link(0), "a second link could change the dataset");
        target.has_moved = false;
        replication.step(Event::Linked);
        replication.master_io_ms.store(clock::steady_ms(), Ordering::Relaxed);
        replication.shared_link.store(Some(link));
        replication.link.store(id, Ordering::Relaxed);
        replication.link_state.store(LinkState::Up);
        replication.stats.connected.fetch_add(1, Ordering::Relaxed);
        replication.mailboxes.post(0, IoThreadMessage::Connection(conn));
        drop(target);
        Ok(reader)
    }
}
