//! The acceptor thread: accepts connections and distributes them to the IO threads.

use super::admission::{TOO_MANY_CLIENTS, admit, lacks_descriptors};
use super::handshakes::{ConnAddresses, PendingHandshakes};
use config::strerror;
use mio::{Events, Poll, Registry, Token};
use node::Server;
use os::{AcceptedConnection, AcceptedStream, Socket, clock, seconds_left};
use session::{Conn, IoThreadMessage, Session};
use std::io::{self, Write};
use std::os::fd::{AsFd, AsRawFd};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use store::error_reply;
use transport::CertificateSummary;

/// The delay before another attempt if `accept` fails, for example because there are no free file descriptors.
const ACCEPT_RETRY: Duration = Duration::from_millis(10);

/// Accepts connections until the process ends.
pub fn accept_forever(server: &Arc<Server>, mut poll: Poll) -> io::Result<()> {
    let mut acceptor = Acceptor { server, handshakes: PendingHandshakes::default(), next_thread: 0 };
    let mut events = Events::with_capacity(16);
    loop {
        let timeout = acceptor.handshakes.expire();
        if let Err(error) = poll.poll(&mut events, timeout)
            && error.kind() != io::ErrorKind::Interrupted
        {
            return Err(error);
        }
        for event in &events {
            if PendingHandshakes::is_about(event) {
                acceptor.handshakes.handle(poll.registry(), event).unwrap_or_else(log_failure);
                acceptor.finish_handshakes(poll.registry());
            } else {
                acceptor.accept_all(poll.registry(), event.token());
            }
        }
    }
}

struct Acceptor<'s> {
    server: &'s Arc<Server>,
    handshakes: PendingHandshakes,
    /// The IO thread that gets the next connection, in round-robin order.
    next_thread: usize,
}

impl Acceptor<'_> {
    /// Accepts all pending connections on a listener, because its events are edge-triggered.
    fn accept_all(&mut self, registry: &Registry, token: Token) {
        let listeners = self.server.listeners.get().expect("bound before this thread was started");
        // Limits the log to one line until `accept` succeeds again.
        let mut has_failed = false;
        loop {
            match listeners.accept(token, &self.server.config.settings().unixsocket) {
                Ok(accepted) => {
                    has_failed = false;
                    self.open(registry, accepted);
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => {
                    // The process is probably out of file descriptors. Retry until `accept` succeeds, because the
                    // pending connection will not trigger another event.
                    if !std::mem::replace(&mut has_failed, true) {
                        let reason = strerror(&error);
                        os::log::warning(&format!("Accepting client connection: accept: {reason}"));
                    }
                    std::thread::sleep(ACCEPT_RETRY);
                }
            }
        }
    }

    fn open(&mut self, registry: &Registry, accepted: AcceptedConnection) {
        let AcceptedConnection { stream, peer, local, ip } = accepted;
        let ends = ConnAddresses { peer, local, ip };
        match stream {
            AcceptedStream::Plain(socket) => self.hand_over(socket, ends),
            AcceptedStream::Tls(stream) => {
                let connected = self.server.stats.connected.load(Ordering::Relaxed) as usize;
                let settings = self.server.config.settings();
                let is_full = connected + self.handshakes.len() >= settings.connections_max()
                    || lacks_descriptors(&settings, stream.as_raw_fd());
                let counts =
                    self.handshakes.count(&self.server.addresses, ip, settings.maxclients_per_address);
                match (self.server.tls.context(), counts) {
                    (Some(tls), Some(counts)) if !is_full => {
                        let begun = self.handshakes.begin(registry, &tls.server, stream, ends, counts);
                        begun.unwrap_or_else(log_failure);
                    }
                    // Drop the connection silently: an error reply cannot be sent before the TLS handshake.
                    _ => {
                        self.server.stats.rejected_connections.fetch_add(1, Ordering::Relaxed);
                    }
                }
            }
        }
    }

    fn finish_handshakes(&mut self, registry: &Registry) {
        while let Some(ended) = self.handshakes.next_ended(registry).transpose() {
            match ended {
                Ok((socket, ends)) => self.hand_over(socket, ends),
                Err(error) => log_failure(error),
            }
        }
    }

    /// Hands a new client to an IO thread, unless the client is refused.
    fn hand_over(&mut self, socket: Socket, ends: ConnAddresses) {
        if let Some(conn) = self.open_connection(socket, ends) {
            // Skip threads beyond the `io-threads` maximum, because they are about to be deactivated.
            let threads = self.server.gate.threads().min(self.server.config.settings().io_threads.max);
            let thread = self.next_thread % threads;
            self.server.mailboxes.post(thread, IoThreadMessage::Connection(conn));
            self.next_thread = thread + 1;
        }
    }

    /// Creates the connection for a new socket. Returns `None` if the client was refused.
    fn open_connection(&self, mut socket: Socket, ends: ConnAddresses) -> Option<Box<Conn>> {
        let server = self.server;
        let ConnAddresses { peer, local, ip } = ends;
        if has_expired_certificate(&socket) {
            os::log::warning(&format!(
                "Error accepting a client connection: its certificate has expired (addr={peer})"
            ));
            return None;
        }
        let settings = server.config.settings_shared();
        let admission = match lacks_descriptors(&settings, socket.as_fd().as_raw_fd()) {
            true => Err(TOO_MANY_CLIENTS),
            false => admit(server, &settings, ip),
        };
        let admission = match admission {
            Ok(admission) => admission,
            Err(error) => {
                let _ = socket.write(&error_reply(&error));
                server.stats.rejected_connections.fetch_add(1, Ordering::Relaxed);
                return None;
            }
        };
        server.stats.connected.fetch_add(1, Ordering::Relaxed);
        let mut session = Session::new(server.mailboxes.next_client_id(), peer, local, clock::now_ms());
        session.accept(&socket, &server.acl, admission.is_reserved);
        if let Socket::Tls(_, tls) = &socket
            && let (Some(name), Some(certificate)) = (settings.tls.user_name, tls.lock().peer_certificate())
        {
            // If the certificate names no enabled user, the client remains the default user, as in Valkey.
            let mut users =
                name.of(certificate).into_iter().filter_map(|name| server.acl.user(name.as_bytes()));
            match users.find(|user| user.rules().is_on) {
                Some(user) => _ = session.log_in(user),
                None => _ = server.stats.unknown_certificates.fetch_add(1, Ordering::Relaxed),
            }
        }
        Some(Box::new(Conn::accepted(socket, session, admission.address_count)))
    }
}

fn log_failure(error: io::Error) {
    os::log::verbose(&format!("Error accepting a client connection: {error}"));
}

/// Whether the client's certificate has expired. TLS session resumption skips certificate validation and renews the
/// session, so without this check a session could outlive its certificate.
fn has_expired_certificate(socket: &Socket) -> bool {
    let Socket::Tls(_, tls) = socket else { return false };
    let summary = tls.lock().peer_certificate().and_then(CertificateSummary::of);
    summary.is_some_and(|summary| seconds_left(summary.expires) < 0)
}
