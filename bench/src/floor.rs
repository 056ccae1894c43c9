//! `balas-floor`: a server that only reads requests and writes a fixed reply to each. No real server can need less CPU time, so it
//! is the floor for `balas-bench --tests GET`.

#![forbid(unsafe_code)]

use mio::net::{TcpListener, TcpStream};
use mio::{Events, Interest, Poll, Token};
use std::collections::HashMap;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{Ipv4Addr, SocketAddr};

/// A value of the size that `balas-bench` uses by default.
const REPLY: &[u8] = b"$64\r\nxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx\r\n";
const LISTENER: Token = Token(0);

/// Takes `--port PORT`, and ignores the other arguments of a server.
fn main() -> io::Result<()> {
    let port = std::env::args().skip_while(|word| word != "--port").nth(1).and_then(|port| port.parse().ok());
    let port = port.ok_or_else(|| io::Error::other("usage: balas-floor --port PORT"))?;
    let mut listener = TcpListener::bind(SocketAddr::from((Ipv4Addr::LOCALHOST, port)))?;
    let (mut poll, mut events) = (Poll::new()?, Events::with_capacity(1024));
    poll.registry().register(&mut listener, LISTENER, Interest::READABLE)?;
    let (mut clients, mut last_token, mut buffer) = (HashMap::new(), 0, vec![0; 64 << 10]);
    loop {
        match poll.poll(&mut events, None) {
            Err(error) if error.kind() == ErrorKind::Interrupted => continue,
            polled => polled?,
        }
        for token in events.iter().map(|event| event.token()) {
            if let Some(client) = clients.get_mut(&token) {
                if answer(client, &mut buffer).is_err_and(|error| error.kind() != ErrorKind::WouldBlock) {
                    clients.remove(&token);
                }
                continue;
            }
            while let Ok((mut client, _)) = listener.accept() {
                last_token += 1;
                client.set_nodelay(true)?;
                poll.registry().register(&mut client, Token(last_token), Interest::READABLE)?;
                clients.insert(Token(last_token), client);
            }
        }
    }
}

/// Requires: a pipeline fits into the buffer, and has a `*` only at the beginning of each request.
fn answer(client: &mut TcpStream, buffer: &mut [u8]) -> io::Result<()> {
    let len = client.read(buffer)?;
    if len == 0 {
        return Err(ErrorKind::UnexpectedEof.into());
    }
    client.write_all(&REPLY.repeat(buffer[..len].iter().filter(|&&byte| byte == b'*').count()))
}
