//! The connections to the client ports of other nodes. They log in as replicas do.

use super::local::Deadline;
use super::{SearchError, messages};
use crate::config::bytes::bytes_of;
use crate::data::Dataset;
use crate::os::tls::Tls;
use crate::os::{clock, connect, log};
use cluster_bus::RouteNode;
use parking_lot::Mutex;
use protocol::Value;
use protocol::{Decoder, Limits};
use std::io::{self, ErrorKind, Read, Write};
use std::sync::Arc;
use std::time::Duration;
use transport::Stream;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// A connection that was not used for this long is closed.
const IDLE_MAX_MS: i64 = 30_000;
const READ_BYTES: usize = 16 * 1024;

/// A host and a port.
type Address = (String, u16);

pub(super) struct Peers {
    data: Arc<Dataset>,
    tls: Arc<Tls>,
    /// The idle connections, with the time of their last use.
    idle: Mutex<Vec<(Address, Stream, i64)>>,
}

/// A command that has been sent.
pub(super) struct Call<'p> {
    peers: &'p Peers,
    address: Address,
    deadline: Deadline,
    stream: io::Result<Stream>,
    /// The command, if it went to an idle connection. The other node may have closed that.
    repeatable: Option<Vec<u8>>,
}

impl Peers {
    pub fn new(data: Arc<Dataset>, tls: Arc<Tls>) -> Peers {
        Peers { data, tls, idle: Mutex::default() }
    }

    /// Sends a command that may run twice. [`Call::reply`] reports errors.
    pub fn send(&self, node: &RouteNode, command: &[u8], deadline: Deadline) -> Call<'_> {
        let address = (
            node.address.ip.as_str().to_owned(),
            node.address.client_port(self.data.settings().tls.replication),
        );
        let mut idle = self.idle.lock();
        let reused = idle.iter().rposition(|(to, ..)| *to == address).map(|at| idle.remove(at).1);
        drop(idle);
        let repeatable = reused.is_some().then(|| command.to_vec());
        let stream = reused.map_or_else(|| self.open(&address, deadline), Ok);
        let stream = stream.and_then(|mut stream| write(&mut stream, command, deadline).map(|()| stream));
        Call { peers: self, address, deadline, stream, repeatable }
    }

    fn open(&self, (host, port): &Address, deadline: Deadline) -> io::Result<Stream> {
        let settings = self.data.settings();
        let timeout = time_left(deadline).map_or(CONNECT_TIMEOUT, |left| left.min(CONNECT_TIMEOUT));
        let socket = connect::to_host(host, *port, &settings.bind_source_addr, timeout)?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(timeout))?;
        socket.set_write_timeout(Some(timeout))?;
        let mut stream = Stream::connect(socket, self.tls.client(settings.tls.replication)?.as_ref(), host)?;
        if !settings.masterauth.is_empty() {
            let (user, password) = (bytes_of(&settings.masteruser), bytes_of(&settings.masterauth));
            let words: Vec<&[u8]> =
                [&b"AUTH"[..], &user, &password].into_iter().filter(|word| !word.is_empty()).collect();
            write(&mut stream, &messages::command(&words), deadline)?;
            if read(&mut stream, deadline)?.error().is_some() {
                return Err(io::Error::other("it does not accept masteruser and masterauth"));
            }
        }
        Ok(stream)
    }

    pub fn close_idle(&self) {
        self.idle.lock().retain(|(.., used_ms)| clock::steady_ms() - used_ms < IDLE_MAX_MS);
    }
}

impl Call<'_> {
    /// Waits for the reply, and returns what `parse` makes of it.
    pub fn reply<T>(self, parse: impl FnOnce(&Value) -> Option<T>) -> Result<T, SearchError> {
        let Call { peers, address, deadline, stream, repeatable } = self;
        let receive = |mut stream| read(&mut stream, deadline).map(|value| (stream, value));
        let received = stream.and_then(receive).or_else(|error| {
            let command = repeatable.filter(|_| error.kind() != ErrorKind::TimedOut).ok_or(error)?;
            let mut stream = peers.open(&address, deadline)?;
            write(&mut stream, &command, deadline)?;
            receive(stream)
        });
        let name = format!("{}:{}", address.0, address.1);
        let (stream, value) =
            received.map_err(|error| SearchError::Silent { address: name.clone(), error })?;
        peers.idle.lock().push((address, stream, clock::steady_ms()));
        let refused = |reply| SearchError::Refused { address: name, reply };
        match value.error() {
            None => parse(&value).ok_or_else(|| refused("its reply is not understood".into())),
            Some(text) if text.starts_with("NOINDEX") => Err(SearchError::OtherIndex),
            Some(text) if text.starts_with("TRYAGAIN") || text.starts_with("READONLY") => {
                Err(SearchError::Unsettled)
            }
            Some(text) if text.starts_with("ERR unknown command") => {
                Err(refused("it has no search of Balas".into()))
            }
            Some(text) if text.starts_with("NOAUTH") => {
                Err(refused("it needs a password: set masterauth".into()))
            }
            Some(text) => Err(refused(log::error_reply(text.as_bytes()))),
        }
    }
}

fn time_left(deadline: Deadline) -> Option<Duration> {
    deadline.left_ms().map(Duration::from_millis)
}

/// A socket reports its timeout as `WouldBlock`.
fn as_timeout(error: io::Error) -> io::Error {
    if error.kind() == ErrorKind::WouldBlock { ErrorKind::TimedOut.into() } else { error }
}

fn write(stream: &mut Stream, command: &[u8], deadline: Deadline) -> io::Result<()> {
    stream.socket().set_write_timeout(time_left(deadline))?;
    stream.write_all(command).and_then(|()| stream.flush()).map_err(as_timeout)
}

fn read(stream: &mut Stream, deadline: Deadline) -> io::Result<Value> {
    let (mut decoder, mut input, mut buffer) = (Decoder::new(Limits::CLIENT), Vec::new(), [0; READ_BYTES]);
    loop {
        stream.socket().set_read_timeout(time_left(deadline))?;
        match stream.read(&mut buffer) {
            Ok(0) => return Err(ErrorKind::ConnectionReset.into()),
            Ok(len) => input.extend_from_slice(&buffer[..len]),
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return Err(as_timeout(error)),
        }
        let mut rest = &input[..];
        if let Some(value) = decoder.decode(&mut rest).map_err(|error| io::Error::other(error.to_string()))? {
            return Ok(value);
        }
        input.drain(..input.len() - rest.len());
    }
}
