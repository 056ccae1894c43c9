//! The *calls* from a master without voters to its replicas. A running master calls each replica once, to prove that it
//! can, and records the address. After a crash, it asks them for writes that its files lack.
//!
//! ```text
//!  master                                      replica
//!  REPLCONF call "RUN REPLID,… LINEAGE"  ──▶   +RUN-ID OFFSET     it has writes that the master has lost
//!                                              +RUN-ID -          it has none
//!                                              -TRYAGAIN          it is closing its link to the earlier process
//!                                              -ERR, -NOPERM      it cannot provide a copy of the master's dataset
//! ```

use crate::replica::CallState;
use crate::{ConnectedReplica, Replication};
use config::{ReplicationMode, Settings, bytes_of, strerror};
use os::{clock, log};
use peers::{ConnectOptions, PeerConnection};
use protocol::ReplyError;
use recovery::{Address, Lineage, Recovery, Run, StartupFiles};
use session::Session;
use std::io::{self, ErrorKind};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

/// The timeout of one call. It is short, because TCP backs off while a booting machine has no network.
const TIMEOUT: Duration = Duration::from_secs(1);
/// How long a restarted master keeps calling a replica that does not answer.
const SILENCE_MS: i64 = 5000;
/// How long clients wait for the calls before they get LOADING.
const SLOW_ANSWER: Duration = Duration::from_millis(500);
const PAUSE: Duration = Duration::from_millis(50);
/// How long a replica that has answered a restarted master stays in its record without a connection.
const RECONNECT_MS: i64 = 60_000;
/// The delay before a running master repeats a failed call.
const CALL_AGAIN_MS: i64 = 10_000;

impl CallState {
    /// Returns the state of a replica that has logged in as this session. A replica chooses the address to call, so it
    /// must never get a password that it does not know.
    pub(crate) fn of(session: &Session, settings: &Settings) -> CallState {
        let (_, password) = login(settings);
        let knows = || session.user().is_some_and(|user| user.rules().has_only_password(&bytes_of(password)));
        if password.is_empty() || knows() {
            return CallState::Untried;
        }
        let reason = "it logs in with another password than this master's masterauth or requirepass";
        CallState::Failed { reason: reason.to_owned(), retry_ms: i64::MAX }
    }

    fn is_due(&self, now_ms: i64) -> bool {
        match self {
            CallState::Untried => true,
            CallState::Answered => false,
            CallState::Failed { retry_ms, .. } => now_ms >= *retry_ms,
        }
    }
}

/// Returns the user and the password for calls.
fn login(settings: &Settings) -> (&str, &str) {
    if settings.masterauth.is_empty() {
        ("", &settings.requirepass)
    } else {
        (&settings.masteruser, &settings.masterauth)
    }
}

/// A replica's reply to a call.
enum Answer {
    Ready { run_id: String, ahead_at: Option<u64> },
    TryAgain,
}

impl Replication {
    /// Connects to a replica, and logs in.
    pub(crate) fn connect_to_replica<'t>(
        &self,
        replica: &Address,
        timeout: &'t Duration,
    ) -> io::Result<PeerConnection<'t>> {
        let settings = self.settings();
        let socket = ConnectOptions::to_node(&replica.host, replica.port, &settings)
            .connect(&settings, &self.tls, timeout)?;
        let mut wire = PeerConnection::new(socket, timeout);
        let (user, password) = login(&settings);
        if !password.is_empty() {
            // A refusal is no error, because the replica may need no password.
            wire.log_in_as(user, password)?;
        }
        Ok(wire)
    }

    fn call(&self, replica: &Address) -> io::Result<Answer> {
        let request =
            format!("{} {} {}", self.run(), self.ask(Recovery::known_replids).join(","), self.lineage());
        let reply =
            self.connect_to_replica(replica, &TIMEOUT)?.ask(&[b"REPLCONF", b"call", request.as_bytes()])?;
        match reply.strip_prefix('+').and_then(|words| words.split_once(' ')) {
            Some((run_id, offset)) => {
                Ok(Answer::Ready { run_id: run_id.to_owned(), ahead_at: offset.parse().ok() })
            }
            None if reply.starts_with("-TRYAGAIN") => Ok(Answer::TryAgain),
            None => {
                Err(io::Error::other(log::error_reply(reply.trim_start_matches('-').as_bytes()).to_string()))
            }
        }
    }

    /// Handles REPLCONF CALL.
    pub fn answer_call(&self, request: &str) -> Result<String, ReplyError> {
        let words = Vec::from_iter(request.splitn(3, ' '));
        let [run, replids, lineage] = words[..] else { return Err(ReplyError::SYNTAX) };
        let (run, master) = run.parse::<Run>().ok().zip(Lineage::parse(lineage)).ok_or(ReplyError::SYNTAX)?;
        let settings = self.settings();
        if !settings.replica_read_only || settings.maxmemory_bytes > 0 && !settings.replica_ignore_maxmemory {
            return Err(ReplyError::fixed(
                "ERR This replica accepts writes or evicts keys, so its data may differ",
            ));
        }
        let own_replid = self.data.history().ids().replid;
        let is_from_new_master = replids.split(',').any(|replid| replid == own_replid)
            && self.recovery().accepted_run() != Some(run);
        if !is_from_new_master || self.data.is_incomplete() {
            return Ok(format!("{} -", self.run_id));
        }
        self.master_runs_as(None, run);
        if self.is_link_up() && self.recovery().accepted_run().is_some() {
            return Err(ReplyError::fixed("TRYAGAIN This replica is closing its link to the master"));
        }
        let ahead = self.ask(|recovery, facts| recovery.term_ahead_of(facts, &master, replids));
        let loaded_to = master.find(&own_replid).map(|at| master.terms[at].end);
        let ahead = ahead.filter(|_| !loaded_to.is_some_and(|offset| self.has_no_writes_after(offset)));
        Ok(format!("{} {}", self.run_id, ahead.map_or("-".to_owned(), |term| term.end.to_string())))
    }

    /// Calls the replicas that writes may wait for, unless they have answered. Returns the addresses of those that have.
    pub(crate) fn callable_replicas(&self) -> Vec<Address> {
        let is_waiting = self.settings().replication_mode != ReplicationMode::Async && !self.is_replica();
        let is_wanted = |replica: &ConnectedReplica| is_waiting && replica.is_balas && replica.is_promotable;
        let replicas = self.replicas.lock().clone();
        let mut callable = Vec::new();
        for (client, replica) in replicas.into_iter().filter(|(_, replica)| is_wanted(replica)) {
            let address = Address::new(&replica.ip, replica.port);
            let is_due = replica.call.is_due(clock::steady_ms());
            let state =
                if is_due { self.try_call(&address, replica.run_id.as_deref()) } else { replica.call };
            callable.extend((state == CallState::Answered).then_some(address));
            self.replicas.lock().entry(client).and_modify(|replica| replica.call = state);
        }
        // Another crash may come before a replica has reconnected.
        let mut answered = self.answered_at_start.lock();
        answered.retain(|(_, at_ms)| {
            is_waiting && callable.is_empty() && clock::steady_ms() - at_ms < RECONNECT_MS
        });
        callable.extend(answered.iter().map(|(replica, _)| replica.clone()));
        callable
    }

    fn try_call(&self, address: &Address, expected: Option<&[u8]>) -> CallState {
        let reason = match self.call(address) {
            Ok(Answer::Ready { run_id, .. }) if Some(run_id.as_bytes()) == expected => {
                return CallState::Answered;
            }
            Ok(_) => "another server answers at its address".to_owned(),
            Err(error) => strerror(&error).to_string(),
        };
        CallState::Failed { reason, retry_ms: clock::steady_ms() + CALL_AGAIN_MS }
    }

    /// Returns the replica that has most of the writes that this starting master has lost, if any has. Calls
    /// `admit_clients` if a replica is slow to answer.
    pub(crate) fn replica_with_lost_writes(
        &self,
        files: &StartupFiles,
        admit_clients: &dyn Fn(),
    ) -> Option<Address> {
        let replicas = self.recovery().replicas_to_call(files).to_vec();
        std::thread::scope(|scope| {
            let (calling, ended) = mpsc::channel::<()>();
            let call = |replica| {
                let (builder, calling) = (std::thread::Builder::new().name("call".into()), calling.clone());
                let run = move || {
                    let _calling = calling;
                    self.lost_writes_at(replica).zip(Some(replica))
                };
                builder.spawn_scoped(scope, run).ok()
            };
            let calls = Vec::from_iter(replicas.iter().filter_map(call));
            drop(calling);
            if ended.recv_timeout(SLOW_ANSWER) == Err(RecvTimeoutError::Timeout) {
                admit_clients();
            }
            let ahead = calls.into_iter().filter_map(|call| call.join().ok()?);
            ahead.max().map(|(_, replica)| replica.clone())
        })
    }

    /// Returns the offset of a replica that has writes that this starting master has lost.
    fn lost_writes_at(&self, replica: &Address) -> Option<u64> {
        let mut heard_ms = clock::steady_ms();
        loop {
            match self.call(replica) {
                Ok(Answer::Ready { ahead_at, .. }) => {
                    self.answered_at_start.lock().push((replica.clone(), clock::steady_ms()));
                    return ahead_at;
                }
                Ok(Answer::TryAgain) => heard_ms = clock::steady_ms(),
                Err(error)
                    if error.kind() == ErrorKind::ConnectionRefused
                        || clock::steady_ms() - heard_ms >= SILENCE_MS =>
                {
                    log::warning(&format!(
                        "Cannot ask replica {replica} for writes that this master may have lost: {}",
                        strerror(&error)
                    ));
                    return None;
                }
                Err(_) => {}
            }
            std::thread::sleep(PAUSE);
        }
    }
}
