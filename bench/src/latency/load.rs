//! Clients that send one SET for three GETs, either on a schedule or as fast as the server replies.

use crate::clock::Stopwatch;
use hdrhistogram::Histogram;
use mio::net::TcpStream;
use mio::{Events, Interest, Poll, Token};
use protocol::reply::write_command;
use protocol::{ReplySkipper, SkippedReply};
use std::collections::VecDeque;
use std::io::{self, ErrorKind, Read, Write};
use std::net::Ipv4Addr;
use std::time::Duration;

pub(super) const KEYS: u64 = 1_000_000;
/// The sizes are spread evenly up to this one.
pub(super) const VALUE_BYTES_MAX: usize = 800;
/// How long the last replies may take.
const TIMEOUT_US: u64 = 60_000_000;

pub(super) struct Clients {
    connections: Vec<Connection>,
    poll: Poll,
    events: Events,
    rng: fastrand::Rng,
    buffer: Vec<u8>,
    watch: Stopwatch,
    waits_us: Histogram<u64>,
}

struct Connection {
    socket: TcpStream,
    unsent: Vec<u8>,
    unread: Vec<u8>,
    skipper: ReplySkipper,
    /// When each request without a reply was due.
    due_us: VecDeque<u64>,
}

impl Clients {
    pub(super) fn connect(port: u16, count: u32, seed: u64) -> io::Result<Clients> {
        let poll = Poll::new()?;
        let connect = |index| {
            let socket = std::net::TcpStream::connect((Ipv4Addr::LOCALHOST, port))?;
            socket.set_nodelay(true)?;
            socket.set_nonblocking(true)?;
            let mut socket = TcpStream::from_std(socket);
            poll.registry().register(&mut socket, Token(index), Interest::READABLE | Interest::WRITABLE)?;
            let (unsent, unread, skipper, due_us) = Default::default();
            Ok(Connection { socket, unsent, unread, skipper, due_us })
        };
        Ok(Clients {
            connections: (0..count.max(1) as usize).map(connect).collect::<io::Result<_>>()?,
            poll,
            events: Events::with_capacity(1024),
            rng: fastrand::Rng::with_seed(seed),
            buffer: vec![0; 64 << 10],
            watch: Stopwatch::start(),
            waits_us: Histogram::new_with_max(TIMEOUT_US, 3).map_err(io::Error::other)?,
        })
    }

    /// Returns the requests per second if each client sends the next one when it has its reply.
    pub(super) fn greatest_rate(mut self, duration_ms: u64) -> io::Result<u64> {
        while self.watch.elapsed_ms() < duration_ms {
            for index in 0..self.connections.len() {
                if self.connections[index].due_us.is_empty() {
                    self.send(index, self.watch.elapsed_us())?;
                }
            }
            self.receive()?;
        }
        Ok(self.waits_us.len() * 1000 / duration_ms)
    }

    /// Sends `rate` requests per second, whether replies arrive or not. Returns the microseconds from the time when each one
    /// was due to its reply, so a pause counts for all requests that it delays.
    pub(super) fn follow_schedule(mut self, rate: u64, duration_ms: u64) -> io::Result<Histogram<u64>> {
        let (total, mut sent) = (rate * duration_ms / 1000, 0);
        while self.waits_us.len() < total {
            let now_us = self.watch.elapsed_us();
            if now_us > duration_ms * 1000 + TIMEOUT_US {
                return Err(ErrorKind::TimedOut.into());
            }
            while sent < total && sent * 1_000_000 / rate <= now_us {
                self.send(sent as usize % self.connections.len(), sent * 1_000_000 / rate)?;
                sent += 1;
            }
            self.receive()?;
        }
        Ok(self.waits_us)
    }

    fn send(&mut self, index: usize, due_us: u64) -> io::Result<()> {
        let key = format!("key:{:012}", self.rng.u64(..KEYS));
        let value = &[b'v'; VALUE_BYTES_MAX][..self.rng.usize(1..=VALUE_BYTES_MAX)];
        let command: &[&[u8]] = match self.rng.u8(..4) {
            0 => &[b"SET", key.as_bytes(), value, b"EX", b"20"],
            _ => &[b"GET", key.as_bytes()],
        };
        let connection = &mut self.connections[index];
        write_command(&mut connection.unsent, command.iter().copied());
        connection.due_us.push_back(due_us);
        connection.flush()
    }

    /// Does not wait, because waking up would take longer than most replies.
    fn receive(&mut self) -> io::Result<()> {
        self.poll.poll(&mut self.events, Some(Duration::ZERO))?;
        for event in &self.events {
            let connection = &mut self.connections[event.token().0];
            connection.flush()?;
            let replies = connection.read_replies(&mut self.buffer)?;
            for due_us in connection.due_us.drain(..replies.min(connection.due_us.len())) {
                self.waits_us.saturating_record(self.watch.elapsed_us() - due_us);
            }
        }
        Ok(())
    }
}

impl Connection {
    fn flush(&mut self) -> io::Result<()> {
        while !self.unsent.is_empty() {
            match self.socket.write(&self.unsent) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                written => drop(self.unsent.drain(..written?)),
            }
        }
        Ok(())
    }

    /// Returns the number of complete replies. An error reply is an error.
    fn read_replies(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            let len = match self.socket.read(buffer) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
                read => read?,
            };
            self.unread.extend_from_slice(&buffer[..len]);
            if len < buffer.len() {
                break;
            }
        }
        let (mut input, mut replies) = (&self.unread[..], 0);
        while let Some(reply) = self.skipper.skip(&mut input).map_err(io::Error::other)? {
            if let SkippedReply::Error(text) = reply {
                return Err(io::Error::other(String::from_utf8_lossy(text)));
            }
            replies += 1;
        }
        self.unread.drain(..self.unread.len() - input.len());
        Ok(replies)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::BufReader;
    use std::net::TcpListener;

    #[test]
    fn a_pause_counts_for_all_requests_that_it_delays() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let clients = Clients::connect(listener.local_addr().unwrap().port(), 1, 0).unwrap();
        // Replies only when it has all requests.
        let server = std::thread::spawn(move || {
            let (mut socket, _) = listener.accept().unwrap();
            BufReader::new(&socket).bytes().map(Result::unwrap).filter(|&byte| byte == b'*').nth(99).unwrap();
            socket.write_all(&b"+OK\r\n".repeat(100)).unwrap();
            socket
        });
        let waits_us = clients.follow_schedule(1000, 100).unwrap();
        server.join().unwrap();
        assert_eq!(waits_us.len(), 100);
        assert!(waits_us.value_at_percentile(50.0) >= 49_000 && waits_us.max() >= 99_000);
    }
}
