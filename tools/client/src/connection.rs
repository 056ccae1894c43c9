//! Sends commands and reads replies. A connection sends nothing on its own, not even AUTH.

use crate::address::Endpoint;
use crate::clock;
use crate::error::{ClientError, is_timeout};
use crate::socket::{ReplyLimit, Socket, SocketOptions};
use bytes::{Buf, BytesMut};
use protocol::reply::write_command;
use protocol::{DecodeLimits, Decoder, Value};
use std::io::{self, Read, Write};

/// The maximum size of one read from the socket.
const READ_BYTES: usize = 64 << 10;

pub struct Connection {
    socket: Socket,
    /// The commands that [`Connection::flush`] sends.
    queued: Vec<u8>,
    read_buffer: Box<[u8]>,
    /// The received bytes that are not decoded yet.
    received: BytesMut,
    decoder: Decoder,
    has_received: bool,
    /// The number of replies that are still due, but that nobody waits for anymore.
    late_replies: usize,
    reply_limit: Option<ReplyLimit>,
}

impl Connection {
    pub fn open(endpoint: &Endpoint, options: &SocketOptions) -> Result<Connection, ClientError> {
        Ok(Connection {
            socket: Socket::connect(endpoint, options)?,
            queued: Vec::new(),
            read_buffer: vec![0; READ_BYTES].into(),
            received: BytesMut::new(),
            decoder: Decoder::new(DecodeLimits::CLIENT),
            has_received: false,
            late_replies: 0,
            reply_limit: options.reply_limit,
        })
    }

    /// Returns the underlying socket, so that the caller can poll it, change its timeout or send raw bytes.
    pub fn socket(&mut self) -> &mut Socket {
        &mut self.socket
    }

    /// Returns the bytes received but not yet decoded. Use this to read non-RESP data, such as an RDB file.
    pub fn received(&mut self) -> &mut BytesMut {
        &mut self.received
    }

    /// Sends a command and returns its reply, which can be [`Value::Error`]. Ignores pushes.
    pub fn call<A: AsRef<[u8]>>(&mut self, args: &[A]) -> Result<Value, ClientError> {
        self.queue(args);
        Ok(self.exchange(1)?.remove(0))
    }

    /// Sends the `count` queued commands, and returns their replies. After a timeout, the missing replies are skipped
    /// when they arrive, so that they are not taken for those of later commands.
    pub fn exchange(&mut self, count: usize) -> Result<Vec<Value>, ClientError> {
        self.flush()?;
        (0..count).map(|done| self.reply().inspect_err(|_| self.late_replies += count - done)).collect()
    }

    /// Queues a command for the next [`Connection::flush`].
    pub fn queue<A: AsRef<[u8]>>(&mut self, args: &[A]) {
        write_command(&mut self.queued, args.iter().map(AsRef::as_ref));
    }

    /// Like [`Connection::queue`], but for commands that are already RESP-encoded.
    pub fn queue_encoded(&mut self, commands: &[u8]) {
        self.queued.extend_from_slice(commands);
    }

    /// Sends the queued commands. Nothing is read in the meantime, so the server must be able to buffer the replies.
    pub fn flush(&mut self) -> Result<(), ClientError> {
        let sent = self.socket.write_all(&self.queued).and_then(|()| self.socket.flush());
        self.queued.clear();
        sent.map_err(|error| self.error(error))
    }

    /// Waits for the next reply. Ignores pushes.
    pub fn reply(&mut self) -> Result<Value, ClientError> {
        if let Some(limit) = self.reply_limit {
            return self.limited_reply(limit);
        }
        loop {
            match self.receive()? {
                Value::Push(_) => {}
                reply => return Ok(reply),
            }
        }
    }

    /// Reads a reply within `limit`. Any preceding pushes count toward the limit.
    fn limited_reply(&mut self, limit: ReplyLimit) -> Result<Value, ClientError> {
        let deadline = clock::now() + limit.time;
        let mut bytes = 0;
        loop {
            match self.decode()? {
                Some(Value::Push(_)) => continue,
                Some(reply) => return Ok(reply),
                None => {}
            }
            if bytes > limit.bytes {
                let reason = format!("a reply exceeds {} bytes", limit.bytes);
                return Err(ClientError::Lost(io::Error::new(io::ErrorKind::InvalidData, reason)));
            }
            if clock::now() >= deadline {
                return Err(ClientError::NoAnswer { waited_s: limit.time.as_secs() });
            }
            let before = self.received.len();
            self.read()?;
            bytes += self.received.len() - before;
        }
    }

    /// Waits for the next reply or push. After a timeout, it is safe to call this again: partial input is kept.
    pub fn receive(&mut self) -> Result<Value, ClientError> {
        loop {
            if let Some(value) = self.decode()? {
                return Ok(value);
            }
            self.read()?;
        }
    }

    /// Returns the next reply or push if it has arrived completely. Does not use the socket.
    pub fn decode(&mut self) -> Result<Option<Value>, ClientError> {
        loop {
            let mut rest = &self.received[..];
            let decoded = self.decoder.decode(&mut rest);
            self.received.advance(self.received.len() - rest.len());
            match decoded.map_err(ClientError::Protocol)? {
                Some(value) if self.late_replies > 0 && !matches!(value, Value::Push(_)) => {
                    self.late_replies -= 1
                }
                value => return Ok(value),
            }
        }
    }

    /// Reads from the socket once, and appends the bytes to [`Connection::received`]. Reads nothing if a signal
    /// interrupts it. If a non-blocking socket has no data, the error is [`ClientError::NoAnswer`].
    pub fn read(&mut self) -> Result<(), ClientError> {
        match self.socket.read(&mut self.read_buffer) {
            Ok(0) => {
                Err(self.error(io::Error::new(io::ErrorKind::UnexpectedEof, "the connection was closed")))
            }
            Ok(len) => {
                self.received.extend_from_slice(&self.read_buffer[..len]);
                self.has_received = true;
                Ok(())
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => Ok(()),
            Err(error) => Err(self.error(error)),
        }
    }

    fn error(&self, error: io::Error) -> ClientError {
        if is_timeout(&error) {
            ClientError::NoAnswer { waited_s: self.socket.timeout().map_or(0, |timeout| timeout.as_secs()) }
        } else if self.has_received || self.socket.has_tls() {
            ClientError::Lost(error)
        } else {
            ClientError::NoReply(error)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::address::Address;
    use std::net::TcpListener;
    use std::time::Duration;

    /// Returns the error for a peer that sends `first`, and then repeats `more`.
    fn endless(first: &'static [u8], more: &'static [u8], limit: ReplyLimit) -> ClientError {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let endpoint = Endpoint::Tcp(Address::local(listener.local_addr().unwrap().port()));
        std::thread::spawn(move || {
            let (mut peer, _) = listener.accept().unwrap();
            [first].into_iter().chain(std::iter::repeat(more)).try_for_each(|bytes| peer.write_all(bytes))
        });
        let options = SocketOptions { reply_limit: Some(limit), ..SocketOptions::default() };
        Connection::open(&endpoint, &options).unwrap().call(&["INFO"]).unwrap_err()
    }

    #[test]
    fn a_late_reply_is_not_taken_for_that_of_the_next_command() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let endpoint = Endpoint::Tcp(Address::local(listener.local_addr().unwrap().port()));
        let mut connection = Connection::open(&endpoint, &SocketOptions::default()).unwrap();
        let (mut peer, _) = listener.accept().unwrap();
        connection.socket().set_timeout(Some(Duration::from_millis(20))).unwrap();
        peer.write_all(b":1\r\n").unwrap();
        (0..3).for_each(|_| connection.queue(&["INCR", "key"]));
        assert!(matches!(connection.exchange(3), Err(ClientError::NoAnswer { .. })));
        assert!(matches!(connection.call(&["INCR", "key"]), Err(ClientError::NoAnswer { .. })));

        connection.socket().set_timeout(None).unwrap();
        peer.write_all(b":2\r\n>1\r\n:0\r\n:3\r\n:4\r\n:5\r\n").unwrap();
        assert_eq!(connection.call(&["INCR", "key"]).unwrap().integer(), Some(5));
    }

    #[test]
    fn a_reply_is_limited_in_size_and_in_time() {
        let small = ReplyLimit { bytes: 1000, time: Duration::from_secs(60) };
        for (first, more) in
            [(&b"$99999999999\r\n"[..], &b"x"[..]), (b"*99999999\r\n", b":1\r\n"), (b"", b">1\r\n:1\r\n")]
        {
            assert!(endless(first, more, small).to_string().ends_with("exceeds 1000 bytes"));
        }
        let short = ReplyLimit { bytes: usize::MAX, time: Duration::from_millis(20) };
        assert!(matches!(endless(b"$99999999999\r\n", b"x", short), ClientError::NoAnswer { .. }));
    }
}
