//! Connecting to the master, and keeping the connection alive until an IO thread takes it over.

use crate::attempt::MasterLinkAttempt;
use parking_lot::Mutex;
use peers::{ConnectOptions, PeerConnection, TimeoutPolicy};
use std::io::{self, Write};
use std::sync::{Arc, mpsc};
use std::time::Duration;

/// The interval between keepalives (empty lines) sent to the master while loading.
const KEEP_ALIVE: Duration = Duration::from_millis(500);

/// Gives up after `repl-timeout` without data, or when the master changes.
impl TimeoutPolicy for MasterLinkAttempt<'_> {
    fn left(&self, silence: Duration) -> io::Result<Duration> {
        self.still_follows()?;
        Duration::from_secs(self.replication.config.settings().repl_timeout_seconds).left(silence)
    }

    fn note_read(&self, bytes: usize) {
        self.stats.repl_in_bytes.add(bytes as u64);
        self.replication.stats.transfer.note_read(bytes);
    }
}

impl MasterLinkAttempt<'_> {
    /// Connects to the master. Fails immediately if the master changes.
    ///
    /// A DNS lookup cannot be interrupted, so the connection is made on a helper thread, which is abandoned if the
    /// master changes.
    pub(crate) fn connect(&self) -> io::Result<PeerConnection<'_>> {
        let result = Arc::new(Mutex::new(None));
        let replication = self.replication.clone();
        let master = self.master.clone();
        let done = result.clone();
        let generation = self.generation;
        let stats = self.stats.clone();
        let settings = replication.settings();
        std::thread::Builder::new().name("connect".into()).spawn(move || {
            let attempt = MasterLinkAttempt { replication: &replication, generation, master, stats };
            let route = ConnectOptions::to_node(&attempt.master.host, attempt.master.port, &settings);
            let socket = route.connect(&settings, &replication.tls, &attempt);
            let _target = replication.target.lock();
            *done.lock() = Some(socket);
            replication.target_changed.notify_all();
        })?;
        loop {
            let mut target = self.lock_target()?;
            if let Some(socket) = result.lock().take() {
                return Ok(PeerConnection::new(socket?, self));
            }
            target.wait(&self.replication.target_changed);
        }
    }
}

/// Runs `load` while sending keepalives to the master. They are needed because the master's timeout starts as soon as
/// it has written the whole snapshot to its socket, which can be long before this node finishes loading.
pub(crate) fn keeping_alive<T>(
    wire: &mut PeerConnection<'_>,
    load: impl FnOnce(&mut PeerConnection<'_>) -> io::Result<T>,
) -> io::Result<T> {
    let mut socket = wire.socket().duplicate()?;
    std::thread::scope(|scope| {
        let (_loading, done) = mpsc::channel::<()>();
        std::thread::Builder::new().name("keep-alive".into()).spawn_scoped(scope, move || {
            while done.recv_timeout(KEEP_ALIVE) == Err(mpsc::RecvTimeoutError::Timeout) {
                // Ignore errors: the next read reports a failed connection.
                let _ = socket.write_all(b"\n").and_then(|()| socket.flush());
            }
        })?;
        load(wire)
    })
}
