//! A blocking connection to another server's client port.

use crate::wait::{BlockingSocket, TimeoutPolicy};
use config::{Settings, bytes_of};
use os::Socket;
use protocol::{DecodeLimits, Decoder, Value};
use std::io::{self, BufRead, BufReader, ErrorKind, Read};

/// The maximum length of a single-line reply.
const LINE_MAX_BYTES: usize = 64 * 1024;
const READ_BYTES: usize = 64 * 1024;

/// Sends commands and reads replies, with timeouts set by a [`TimeoutPolicy`].
pub struct PeerConnection<'p> {
    /// The raw input stream, for reading data other than replies, such as a snapshot.
    pub input: BufReader<BlockingSocket<'p>>,
}

impl<'p> PeerConnection<'p> {
    pub fn new(socket: Socket, timeout: &'p dyn TimeoutPolicy) -> PeerConnection<'p> {
        PeerConnection { input: BufReader::with_capacity(READ_BYTES, BlockingSocket { socket, timeout }) }
    }

    pub fn socket(&self) -> &Socket {
        &self.input.get_ref().socket
    }

    /// Returns the socket, and the bytes that have arrived after the last reply.
    pub fn into_parts(self) -> (Socket, Vec<u8>) {
        let unread = self.input.buffer().to_vec();
        (self.input.into_inner().socket, unread)
    }

    pub fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.input.get_mut().send(bytes)
    }

    /// Sends a command, and returns the first line of its reply.
    pub fn ask(&mut self, words: &[&[u8]]) -> io::Result<String> {
        self.send(&command(words))?;
        self.line()
    }

    /// Authenticates with `masteruser` and `masterauth`, if a password is set. Returns the error reply if the peer
    /// rejects the credentials.
    pub fn log_in(&mut self, settings: &Settings) -> io::Result<Option<String>> {
        if settings.masterauth.is_empty() {
            return Ok(None);
        }
        self.log_in_as(&settings.masteruser, &settings.masterauth)
    }

    /// Authenticates as `user`, or as the default user if `user` is empty. Returns the error reply if the peer rejects
    /// the credentials.
    pub fn log_in_as(&mut self, user: &str, password: &str) -> io::Result<Option<String>> {
        let (user, password) = (bytes_of(user), bytes_of(password));
        let words = [&b"AUTH"[..], &user, &password].into_iter().filter(|word| !word.is_empty());
        let reply = self.ask(&Vec::from_iter(words))?;
        // A server that does not know the AUTH command echoes the arguments in its error. Strip them, because they
        // include the password.
        Ok(reply.split(", with args").next().filter(|reply| !reply.starts_with('+')).map(str::to_owned))
    }

    /// Reads a line, without its terminator. Skips empty lines, which a busy master sends as keepalives.
    pub fn line(&mut self) -> io::Result<String> {
        let mut line = Vec::new();
        while line.is_empty() {
            let len = self.input.by_ref().take(LINE_MAX_BYTES as u64).read_until(b'\n', &mut line)?;
            match line.pop() {
                Some(b'\n') => line.retain(|&byte| byte != b'\r'),
                _ if len < LINE_MAX_BYTES => return Err(ErrorKind::UnexpectedEof.into()),
                _ => return Err(io::Error::new(ErrorKind::InvalidData, "a line of the reply is too long")),
            }
        }
        Ok(String::from_utf8_lossy(&line).into_owned())
    }

    /// Reads a reply of any type. Requires: no other reply follows it.
    pub fn value(&mut self) -> io::Result<Value> {
        let mut decoder = Decoder::new(DecodeLimits::CLIENT);
        let mut bytes = Vec::new();
        loop {
            if self.input.fill_buf()?.is_empty() {
                return Err(ErrorKind::ConnectionReset.into());
            }
            bytes.extend_from_slice(self.input.buffer());
            self.input.consume(self.input.buffer().len());
            let mut rest = &bytes[..];
            if let Some(value) = decoder.decode(&mut rest).map_err(io::Error::other)? {
                return Ok(value);
            }
            bytes.drain(..bytes.len() - rest.len());
        }
    }
}

/// Encodes a command.
pub fn command(words: &[&[u8]]) -> Vec<u8> {
    let mut out = Vec::new();
    protocol::reply::write_command(&mut out, words.iter().copied());
    out
}
