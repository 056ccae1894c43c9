//! TLS handshakes of new clients. They happen on the acceptor thread, so that neither a slow client nor the
//! computation of a signature delays the IO threads.

use mio::event::Event;
use mio::net::TcpStream;
use mio::{Interest, Registry, Token};
use node::client::addresses::{AddressCount, Addresses};
use node::os::clock;
use node::os::socket::Socket;
use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use transport::TlsSession;
use transport::rustls::ServerConfig;

/// A client that has not finished its handshake after this time is disconnected.
const TIME_LIMIT: Duration = Duration::from_secs(10);
/// The first token of a handshake. Those of the listening sockets are smaller.
const FIRST_TOKEN: usize = 1 << 40;

/// The addresses of both ends of a new connection.
pub struct Ends {
    pub peer: String,
    pub local: String,
    pub ip: Option<IpAddr>,
}

/// A handshake counts for its address until this value is dropped.
pub struct Counts {
    _among_connections: Option<AddressCount>,
    _among_handshakes: AddressCount,
}

struct Handshake {
    stream: TcpStream,
    session: TlsSession,
    ends: Ends,
    deadline: Instant,
    _counts: Counts,
}

/// The clients that have not finished their handshake, in the order in which they have connected.
#[derive(Default)]
pub struct Handshakes {
    pending: BTreeMap<usize, Handshake>,
    begun: usize,
    addresses: Addresses,
}

/// A client after its handshake.
pub type Ready = (Socket, Ends);

impl Handshakes {
    /// Whether an event is about a handshake, and not about a listening socket.
    pub fn is_about(event: &Event) -> bool {
        (FIRST_TOKEN..usize::MAX).contains(&event.token().0)
    }

    pub fn len(&self) -> usize {
        self.pending.len()
    }

    /// Counts a new handshake for `maxclients-per-address`. Returns `None` if it must be refused. An address that has
    /// reached the limit and has no other handshake may have this one, so that the client can read the error.
    pub fn count(&self, connections: &Addresses, ip: Option<IpAddr>, max: usize) -> Option<Counts> {
        let among_connections = connections.connect(ip?, max);
        let among_handshakes =
            self.addresses.connect(ip?, if among_connections.is_some() { 0 } else { 1 })?;
        Some(Counts { _among_connections: among_connections, _among_handshakes: among_handshakes })
    }

    /// Begins a handshake. A client's first message has often arrived already.
    pub fn begin(
        &mut self,
        registry: &Registry,
        config: &Arc<ServerConfig>,
        mut stream: TcpStream,
        ends: Ends,
        counts: Counts,
    ) -> io::Result<Option<Ready>> {
        let token = FIRST_TOKEN + self.begun;
        self.begun += 1;
        registry.register(&mut stream, Token(token), Interest::READABLE | Interest::WRITABLE)?;
        let session = TlsSession::server(config)?;
        let deadline = clock::monotonic() + TIME_LIMIT;
        self.pending.insert(token, Handshake { stream, session, ends, deadline, _counts: counts });
        self.go_on(registry, token)
    }

    /// Continues the handshake that an event is about, if any. Returns the client when it has finished.
    pub fn handle(&mut self, registry: &Registry, event: &Event) -> io::Result<Option<Ready>> {
        self.go_on(registry, event.token().0)
    }

    fn go_on(&mut self, registry: &Registry, token: usize) -> io::Result<Option<Ready>> {
        let Some(mut handshake) = self.pending.remove(&token) else { return Ok(None) };
        let result = handshake.session.handshake(&mut handshake.stream);
        if let Ok(false) = result {
            self.pending.insert(token, handshake);
            return Ok(None);
        }
        let Handshake { mut stream, session, ends, .. } = handshake;
        registry.deregister(&mut stream)?;
        match result {
            Ok(_) => Ok(Some((Socket::tls(stream, session), ends))),
            Err(error) => Err(io::Error::new(error.kind(), format!("{error} (conn: {})", ends.peer))),
        }
    }

    /// Disconnects clients whose time is over. Returns the time until the next one.
    pub fn expire(&mut self) -> Option<Duration> {
        let now = clock::monotonic();
        while let Some(first) = self.pending.first_entry() {
            if first.get().deadline > now {
                return Some(first.get().deadline - now);
            }
            first.remove();
        }
        None
    }
}
