//! TLS handshakes for new clients. The acceptor polls the sockets, and a thread pool does the cryptography, so neither
//! a slow client nor a slow signature delays the IO threads or the acceptor.
//!
//! ```text
//!  accepted ──▶ waiting ── the socket is ready ──▶ in the pool ──▶ finished, or failed
//!                  ▲──────── needs the socket again ────╯
//! ```

use super::handshake_pool::HandshakePool;
use mio::event::Event;
use mio::net::TcpStream;
use mio::{Interest, Registry, Token};
use os::{Socket, clock};
use session::{AddressPermit, ConnectionsByAddress};
use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use transport::TlsSession;
use transport::rustls::ServerConfig;

/// A client that has not finished its handshake after this time is disconnected.
const TIME_LIMIT: Duration = Duration::from_secs(10);
/// The token with which the pool wakes the acceptor. Handshake tokens are larger, and TCP listener tokens are smaller.
const STEP_DONE: Token = Token(1 << 40);

/// The addresses of both ends of a new connection.
pub(super) struct ConnAddresses {
    pub peer: String,
    pub local: String,
    pub ip: Option<IpAddr>,
}

/// A guard that counts a handshake toward the limits for the client's IP address.
pub(super) struct HandshakePermit {
    _among_connections: Option<AddressPermit>,
    _among_handshakes: AddressPermit,
}

struct TlsHandshake {
    token: Token,
    stream: TcpStream,
    session: TlsSession,
    ends: ConnAddresses,
    deadline: Instant,
    _counts: HandshakePermit,
}

/// The result of `step`: the handshake, and whether it is complete.
type HandshakeStepResult = (Box<TlsHandshake>, io::Result<bool>);

/// The clients that have not finished their handshake.
#[derive(Default)]
pub(super) struct PendingHandshakes {
    /// The handshakes that are waiting for their sockets, oldest first.
    waiting: BTreeMap<Token, Box<TlsHandshake>>,
    pool: Option<HandshakePool<Box<TlsHandshake>, HandshakeStepResult>>,
    in_pool: usize,
    begun: usize,
    addresses: ConnectionsByAddress,
}

/// The socket and addresses of a client that has completed its handshake.
pub(super) type FinishedHandshake = (Socket, ConnAddresses);

impl PendingHandshakes {
    /// Whether an event belongs to a handshake rather than a listening socket.
    pub(super) fn is_about(event: &Event) -> bool {
        (STEP_DONE.0..usize::MAX).contains(&event.token().0)
    }

    pub(super) fn len(&self) -> usize {
        self.waiting.len() + self.in_pool
    }

    /// Counts a new handshake toward `maxclients-per-address`. Returns `None` if it must be refused. An address at its
    /// limit is still allowed one handshake at a time, because the error that explains the refusal can only be sent
    /// after the handshake.
    pub(super) fn count(
        &self,
        connections: &ConnectionsByAddress,
        ip: Option<IpAddr>,
        max: usize,
    ) -> Option<HandshakePermit> {
        let among_connections = connections.connect(ip?, max);
        let among_handshakes =
            self.addresses.connect(ip?, if among_connections.is_some() { 0 } else { 1 })?;
        Some(HandshakePermit { _among_connections: among_connections, _among_handshakes: among_handshakes })
    }

    /// Begins a handshake. The first call also starts the thread pool.
    pub(super) fn begin(
        &mut self,
        registry: &Registry,
        config: &Arc<ServerConfig>,
        stream: TcpStream,
        ends: ConnAddresses,
        counts: HandshakePermit,
    ) -> io::Result<()> {
        if self.pool.is_none() {
            self.pool = Some(HandshakePool::start(registry, STEP_DONE, step)?);
        }
        self.begun += 1;
        let token = Token(STEP_DONE.0 + self.begun);
        let session = TlsSession::server(config)?;
        let deadline = clock::monotonic() + TIME_LIMIT;
        self.wait(
            registry,
            Box::new(TlsHandshake { token, stream, session, ends, deadline, _counts: counts }),
        )
    }

    /// Registers a handshake's socket for the next event that it needs.
    fn wait(&mut self, registry: &Registry, mut handshake: Box<TlsHandshake>) -> io::Result<()> {
        let interest = if handshake.session.has_unsent() { Interest::WRITABLE } else { Interest::READABLE };
        registry.register(&mut handshake.stream, handshake.token, interest)?;
        self.waiting.insert(handshake.token, handshake);
        Ok(())
    }

    /// Submits the event's handshake, if any, to the pool.
    pub(super) fn handle(&mut self, registry: &Registry, event: &Event) -> io::Result<()> {
        if let (Some(pool), Some(mut handshake)) = (&self.pool, self.waiting.remove(&event.token())) {
            registry.deregister(&mut handshake.stream)?;
            pool.submit(handshake);
            self.in_pool += 1;
        }
        Ok(())
    }

    /// Takes handshakes back from the pool, and returns the next one that has finished or failed.
    pub(super) fn next_ended(&mut self, registry: &Registry) -> io::Result<Option<FinishedHandshake>> {
        while let Some((handshake, result)) = self.pool.as_ref().and_then(HandshakePool::next_result) {
            self.in_pool -= 1;
            let peer = &handshake.ends.peer;
            if result.map_err(|error| io::Error::new(error.kind(), format!("{error} (conn: {peer})")))? {
                return Ok(Some((Socket::tls(handshake.stream, handshake.session), handshake.ends)));
            }
            self.wait(registry, handshake)?;
        }
        Ok(None)
    }

    /// Disconnects clients whose handshake has timed out. Returns the time until the next deadline.
    pub(super) fn expire(&mut self) -> Option<Duration> {
        let now = clock::monotonic();
        while let Some(first) = self.waiting.first_entry() {
            if first.get().deadline > now {
                return Some(first.get().deadline - now);
            }
            first.remove();
        }
        None
    }
}

/// Continues a handshake until it must wait for its socket. Runs in the pool.
fn step(mut handshake: Box<TlsHandshake>) -> HandshakeStepResult {
    let result = match clock::monotonic() < handshake.deadline {
        true => handshake.session.handshake(&mut handshake.stream),
        false => Err(io::ErrorKind::TimedOut.into()),
    };
    (handshake, result)
}
