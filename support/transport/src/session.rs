//! A TLS session over a socket that the caller owns.
//!
//! ```text
//!  socket ──▶ incoming (part of a record) ──▶ decrypted ──▶ read()
//!  socket ◀── unsent (encrypted)  ◀──────────────────────── write()
//! ```
//!
//! An idle connection holds no buffers. The connections on a thread share scratch buffers, and each stores only its own
//! leftover bytes. Sessions work with both blocking and non-blocking sockets.

use crate::failure::fault;
use rustls::client::UnbufferedClientConnection;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::UnbufferedServerConnection;
use rustls::unbuffered::{
    ConnectionState, EncodeError, EncryptError, InsufficientSizeError, UnbufferedStatus, WriteTraffic,
};
use rustls::{ClientConfig, CommonState, InvalidMessage, ServerConfig};
use std::cell::RefCell;
use std::io::{self, Read, Write};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

/// The maximum size of one read from the socket.
const READ_BYTES: usize = 64 * 1024;
/// The maximum plaintext per write: one TLS record. It is kept small because data that the socket does not accept stays
/// in the session, where output buffer limits do not apply.
const WRITE_BYTES: usize = 16 * 1024;

thread_local! {
    /// Scratch buffers for incoming and outgoing ciphertext, in that order.
    static BUFFERS: RefCell<(Vec<u8>, Vec<u8>)> = const { RefCell::new((Vec::new(), Vec::new())) };
}

/// The result of a read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ReadOutcome {
    /// The number of plaintext bytes read, or 0 at the end of the stream.
    pub bytes: usize,
    /// Whether the caller should read again, because more data may be available without another readiness event.
    pub more: bool,
}

enum RustlsConnection {
    Client(UnbufferedClientConnection),
    Server(UnbufferedServerConnection),
}

pub struct TlsSession {
    connection: RustlsConnection,
    /// A partially received record.
    incoming: Vec<u8>,
    /// Decrypted data that did not fit into the reader's buffer.
    decrypted: Vec<u8>,
    /// Encrypted data that the socket did not accept yet.
    unsent: Vec<u8>,
    /// The peer has closed its side of the connection.
    is_ended: bool,
    /// A fatal TLS error has occurred: the peer violated the protocol or was rejected.
    has_failed: bool,
}

impl TlsSession {
    /// Creates the session for an accepted connection.
    pub fn server(config: &Arc<ServerConfig>) -> io::Result<TlsSession> {
        let connection = UnbufferedServerConnection::new(config.clone()).map_err(fault)?;
        Ok(TlsSession::new(RustlsConnection::Server(connection)))
    }

    /// Creates the session for an outgoing connection. `host` is verified only if `config` requires it.
    pub fn client(config: &Arc<ClientConfig>, host: &str) -> io::Result<TlsSession> {
        let connection = UnbufferedClientConnection::new(config.clone(), server_name(host)).map_err(fault)?;
        Ok(TlsSession::new(RustlsConnection::Client(connection)))
    }

    fn new(connection: RustlsConnection) -> TlsSession {
        let incoming = Vec::new();
        let decrypted = Vec::new();
        let unsent = Vec::new();
        TlsSession { connection, incoming, decrypted, unsent, is_ended: false, has_failed: false }
    }

    pub(crate) fn common(&self) -> &CommonState {
        match &self.connection {
            RustlsConnection::Client(client) => client,
            RustlsConnection::Server(server) => server,
        }
    }

    /// Returns the peer's certificate, if it sent one.
    pub fn peer_certificate(&self) -> Option<&CertificateDer<'static>> {
        self.common().peer_certificates()?.first()
    }

    /// Continues the handshake. Returns false if a non-blocking socket must become readable or writable first.
    pub fn handshake(&mut self, socket: &mut (impl Read + Write)) -> io::Result<bool> {
        loop {
            self.exchange(socket, &mut [], SendRequest::Nothing)?;
            self.flush(socket)?;
            if self.has_unsent() {
                return Ok(false);
            }
            if !self.common().is_handshaking() {
                return Ok(true);
            }
            match self.receive(socket, &mut []) {
                Ok(_) if self.is_ended => return Err(io::ErrorKind::UnexpectedEof.into()),
                Ok(_) => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(false),
                Err(error) => return Err(error),
            }
        }
    }

    /// Reads plaintext into `buf`. If none is buffered, reads from the socket until some is available or the stream
    /// ends.
    pub fn read(&mut self, socket: &mut (impl Read + Write), buf: &mut [u8]) -> io::Result<ReadOutcome> {
        let left = self.decrypted.len().min(buf.len());
        if left > 0 {
            buf[..left].copy_from_slice(&self.decrypted[..left]);
            self.decrypted.drain(..left);
            if self.decrypted.is_empty() {
                self.decrypted = Vec::new();
            }
            return Ok(ReadOutcome { bytes: left, more: true });
        }
        loop {
            if self.is_ended {
                return Ok(ReadOutcome { bytes: 0, more: false });
            }
            let received = self.receive(socket, buf)?;
            if received.bytes > 0 {
                return Ok(received);
            }
        }
    }

    /// Reads from the socket once. This may yield no plaintext, if the record is incomplete.
    fn receive(&mut self, socket: &mut (impl Read + Write), buf: &mut [u8]) -> io::Result<ReadOutcome> {
        let mut encrypted = BUFFERS.with_borrow_mut(|(first, _)| std::mem::take(first));
        let kept = self.incoming.len();
        if encrypted.len() < kept + READ_BYTES {
            encrypted.resize(kept + READ_BYTES, 0);
        }
        let result = socket.read(&mut encrypted[kept..kept + READ_BYTES]).and_then(|received| {
            encrypted[..kept].copy_from_slice(&self.incoming);
            self.incoming.clear();
            self.is_ended |= received == 0;
            let bytes =
                self.exchange_with(socket, &mut encrypted[..kept + received], buf, SendRequest::Nothing)?;
            let more = received == READ_BYTES || !self.decrypted.is_empty() || self.is_ended;
            Ok(ReadOutcome { bytes, more })
        });
        BUFFERS.with_borrow_mut(|(first, _)| *first = encrypted);
        result
    }

    /// Encrypts and sends data, and returns the number of bytes accepted. Some may remain buffered until
    /// [`TlsSession::flush`]. Fails with `WouldBlock` if data from an earlier call is still buffered.
    pub fn write(&mut self, socket: &mut impl Write, data: &[u8]) -> io::Result<usize> {
        self.flush(socket)?;
        if self.has_unsent() {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        let data = &data[..data.len().min(WRITE_BYTES)];
        self.exchange(socket, &mut [], SendRequest::Data(data))?;
        Ok(data.len())
    }

    /// Sends `close_notify`.
    pub fn close(&mut self, socket: &mut impl Write) {
        // Ignore errors: the peer may already have closed the connection.
        let _ = self.exchange(socket, &mut [], SendRequest::End);
    }

    /// Whether encrypted data is waiting to be sent.
    pub fn has_unsent(&self) -> bool {
        !self.unsent.is_empty()
    }

    /// Sends as much buffered data as the socket accepts.
    pub fn flush(&mut self, socket: &mut impl Write) -> io::Result<()> {
        if self.has_unsent() {
            let sent = write_some(socket, &self.unsent)?;
            self.unsent.drain(..sent);
            if self.unsent.is_empty() {
                self.unsent = Vec::new();
            }
        }
        Ok(())
    }

    fn exchange(
        &mut self,
        socket: &mut impl Write,
        buf: &mut [u8],
        outgoing: SendRequest<'_>,
    ) -> io::Result<usize> {
        // rustls expects to be passed any partial record that it has already seen.
        let mut kept = std::mem::take(&mut self.incoming);
        self.exchange_with(socket, &mut kept, buf, outgoing)
    }

    /// Processes ciphertext from the socket, then sends any pending protocol messages and `outgoing`. Returns the
    /// number of plaintext bytes written to `buf`.
    fn exchange_with(
        &mut self,
        socket: &mut impl Write,
        encrypted: &mut [u8],
        buf: &mut [u8],
        outgoing: SendRequest<'_>,
    ) -> io::Result<usize> {
        if self.has_failed {
            return Err(io::ErrorKind::ConnectionAborted.into());
        }
        let to_send = BUFFERS.with_borrow_mut(|(_, second)| std::mem::take(second));
        let mut transfer =
            ExchangeBuffers { to_send, buf, filled: 0, rest: &mut self.decrypted, outgoing, is_ended: false };
        let mut at = 0;
        let result = loop {
            let (discard, next) = self.connection.step(&mut encrypted[at..], &mut transfer);
            at += discard;
            match next {
                Ok(ExchangeControlFlow::Continue) => {}
                Ok(ExchangeControlFlow::Wait) => break Ok(transfer.filled),
                Err(error) => {
                    // Run one final step to encode the alert for the peer. Skip it if the client does not speak TLS,
                    // because it would read the alert as a reply.
                    if error != rustls::Error::InvalidMessage(InvalidMessage::InvalidContentType) {
                        at += self.connection.step(&mut encrypted[at..], &mut transfer).0;
                    }
                    self.has_failed = true;
                    break Err(fault(error));
                }
            }
        };
        self.is_ended |= transfer.is_ended;
        let mut to_send = transfer.to_send;
        self.incoming.extend_from_slice(&encrypted[at..]);
        let sent = match self.unsent.is_empty() && !to_send.is_empty() {
            true => write_some(socket, &to_send),
            false => Ok(0),
        };
        self.unsent.extend_from_slice(&to_send[*sent.as_ref().unwrap_or(&0)..]);
        to_send.clear();
        BUFFERS.with_borrow_mut(|(_, second)| *second = to_send);
        let filled = result?;
        sent?;
        Ok(filled)
    }
}

/// What the caller wants to send.
enum SendRequest<'a> {
    Nothing,
    Data(&'a [u8]),
    /// The end of the stream.
    End,
}

/// The buffers used during one call to `exchange_with`.
struct ExchangeBuffers<'a> {
    to_send: Vec<u8>,
    buf: &'a mut [u8],
    filled: usize,
    /// Decrypted data that does not fit into `buf`.
    rest: &'a mut Vec<u8>,
    outgoing: SendRequest<'a>,
    is_ended: bool,
}

/// What to do after a step of the protocol.
enum ExchangeControlFlow {
    Continue,
    /// There is nothing to do without new data from the socket.
    Wait,
}

impl RustlsConnection {
    /// Advances the TLS state machine by one step. Returns the number of bytes consumed from `encrypted`, and what to
    /// do next.
    fn step(
        &mut self,
        encrypted: &mut [u8],
        transfer: &mut ExchangeBuffers<'_>,
    ) -> (usize, Result<ExchangeControlFlow, rustls::Error>) {
        match self {
            RustlsConnection::Client(client) => transfer.handle(client.process_tls_records(encrypted)),
            RustlsConnection::Server(server) => transfer.handle(server.process_tls_records(encrypted)),
        }
    }
}

impl ExchangeBuffers<'_> {
    fn handle<Data>(
        &mut self,
        status: UnbufferedStatus<'_, '_, Data>,
    ) -> (usize, Result<ExchangeControlFlow, rustls::Error>) {
        let mut discard = status.discard;
        let next = match status.state {
            Err(error) => Err(error),
            Ok(ConnectionState::ReadTraffic(mut traffic)) => loop {
                match traffic.next_record() {
                    None => break Ok(ExchangeControlFlow::Continue),
                    Some(Err(error)) => break Err(error),
                    Some(Ok(record)) => {
                        discard += record.discard;
                        self.put(record.payload);
                    }
                }
            },
            Ok(ConnectionState::EncodeTlsData(mut message)) => {
                if let Err(EncodeError::InsufficientSize(InsufficientSizeError { required_size })) =
                    message.encode(&mut [])
                {
                    let at = self.to_send.len();
                    self.to_send.resize(at + required_size, 0);
                    message.encode(&mut self.to_send[at..]).expect("there is room now");
                }
                Ok(ExchangeControlFlow::Continue)
            }
            Ok(ConnectionState::TransmitTlsData(message)) => {
                // The data is actually sent at the end of `exchange_with`.
                message.done();
                Ok(ExchangeControlFlow::Continue)
            }
            Ok(ConnectionState::PeerClosed) => {
                self.is_ended = true;
                Ok(ExchangeControlFlow::Continue)
            }
            Ok(ConnectionState::WriteTraffic(mut traffic)) => {
                self.encrypt(&mut traffic).map(|()| ExchangeControlFlow::Wait)
            }
            // The remaining states need no action: the handshake is waiting for input, or the connection is closed.
            // `ReadEarlyData` cannot occur, because 0-RTT is disabled.
            Ok(_) => Ok(ExchangeControlFlow::Wait),
        };
        (discard, next)
    }

    fn put(&mut self, decrypted: &[u8]) {
        let fitting = match self.rest.is_empty() {
            true => decrypted.len().min(self.buf.len() - self.filled),
            false => 0,
        };
        self.buf[self.filled..self.filled + fitting].copy_from_slice(&decrypted[..fitting]);
        self.filled += fitting;
        self.rest.extend_from_slice(&decrypted[fitting..]);
    }

    fn encrypt<Data>(&mut self, traffic: &mut WriteTraffic<'_, Data>) -> Result<(), rustls::Error> {
        /// An upper bound on a TLS record's overhead.
        const OVERHEAD_BYTES: usize = 128;
        let data = match std::mem::replace(&mut self.outgoing, SendRequest::Nothing) {
            SendRequest::Nothing => return Ok(()),
            SendRequest::Data(data) => Some(data),
            SendRequest::End => None,
        };
        let at = self.to_send.len();
        let len = data.map_or(0, <[u8]>::len);
        self.to_send.resize(at + len + OVERHEAD_BYTES, 0);
        let room = &mut self.to_send[at..];
        let written = match data {
            Some(data) => traffic.encrypt(data, room),
            None => traffic.queue_close_notify(room),
        };
        let written = written.map_err(|error| match error {
            EncryptError::EncryptExhausted => rustls::Error::EncryptError,
            EncryptError::InsufficientSize(_) => {
                rustls::Error::General("a record is larger than expected".into())
            }
        })?;
        self.to_send.truncate(at + written);
        Ok(())
    }
}

/// Writes as much of `bytes` as the socket accepts. Returns the number of bytes written.
pub fn write_some(socket: &mut impl Write, bytes: &[u8]) -> io::Result<usize> {
    let mut written = 0;
    while written < bytes.len() {
        match socket.write(&bytes[written..]) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(n) => written += n,
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(written)
}

fn server_name(host: &str) -> ServerName<'static> {
    let name = ServerName::try_from(host.to_owned());
    name.unwrap_or_else(|_| ServerName::IpAddress(IpAddr::V4(Ipv4Addr::UNSPECIFIED).into()))
}
