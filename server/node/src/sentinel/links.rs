//! The `sentinel` thread, which drives the Sentinel state machine with socket events and timer ticks. A *link* is a
//! connection to a monitored instance or another Sentinel, and goes through these states:
//!
//! ```text
//!                 lookup (a thread)        connected          handshake, if TLS is used
//!   Resolving ─────────────────▶ Connecting ────▶ Handshaking ────────────▶ Up
//!       │ unknown                     │ refused, …     │ failed              │ closed
//!       └─────────────────────────────┴────────────────┴─────────────────────┴──────▶ (removed)
//! ```

use super::Sentinel;
use super::lookups::HostResolver;
use super::replies::{self, NotResp2Error};
use super::scripts::FinishedScript;
use config::bytes_of;
use mio::event::Event as Ready;
use mio::net::TcpStream;
use mio::{Events, Interest, Poll, Token, Waker};
use os::{Socket, clock, log, random, write_some};
use peers::SourceAddresses;
use protocol::link::CloseKind;
use protocol::reply::write_command;
use sentinel::{
    Address, Cx, InstanceReply, LinkId, LinkPurpose, SentinelAction, SentinelInput, SentinelMachine,
};
use std::collections::HashMap;
use std::io::{self, ErrorKind, Write};
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc::{Receiver, Sender};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use transport::TlsSession;
use transport::rustls::ClientConfig;

/// The range of intervals between ticks. The interval is randomized so that Sentinels do not request votes at the same
/// time.
const TICK_MS: std::ops::Range<u64> = 50..100;
/// Above this number of links, the thread sleeps for `PAUSE` between polls, so that each poll handles several links.
const MANY_LINKS: usize = 200;
const PAUSE: Duration = Duration::from_millis(10);
const READ_BYTES: usize = 64 << 10;
/// The maximum size of an incomplete reply. An INFO reply is only a few kilobytes.
const RECEIVED_BYTES_MAX: usize = 4 << 20;
/// The token of the [`Waker`]. A link's token is its ID number.
const WAKE: Token = Token(usize::MAX);

/// A message from another thread.
pub(super) enum InboxMessage {
    /// A socket action that results from a SENTINEL command.
    Action(SentinelAction),
    Resolved {
        name: String,
        ips: Vec<IpAddr>,
    },
    ScriptEnded(FinishedScript),
}

/// Sends messages to the `sentinel` thread.
pub(super) struct InboxSender {
    pub inputs: Sender<InboxMessage>,
    /// Set when the thread starts.
    pub waker: OnceLock<Waker>,
}

impl InboxSender {
    pub(super) fn send(&self, input: InboxMessage) {
        // Ignore errors: sending and waking fail only while the process is exiting.
        let _ = self.inputs.send(input);
        let _ = self.waker.get().map(Waker::wake);
    }
}

enum ConnectionState {
    Resolving,
    Connecting(TcpStream),
    /// The socket during its TLS handshake, its local address, and the address of the peer.
    Handshaking(Socket, SocketAddr, SocketAddr),
    Up(Socket),
}

struct InstanceLink {
    id: LinkId,
    address: Address,
    /// The IP address that the host resolved to when the connection attempt started.
    ip: Option<IpAddr>,
    purpose: LinkPurpose,
    state: ConnectionState,
    /// A partially received reply.
    received: Vec<u8>,
    unsent: Vec<u8>,
}

/// Runs the `sentinel` thread.
pub fn run(sentinel: &Arc<Sentinel>) -> io::Result<()> {
    let inputs = sentinel.thread_end.lock().take().ok_or(ErrorKind::AlreadyExists)?;
    let poll = Poll::new()?;
    let waker = Waker::new(poll.registry(), WAKE)?;
    assert!(sentinel.inbox.waker.set(waker).is_ok(), "the thread starts once");
    let (links, lookups, unsent) = Default::default();
    let source = resolve_source(&sentinel.config.settings_shared().bind_source_addr);
    let mut links = LinkEventLoop { sentinel, poll, inputs, links, lookups, source, unsent };
    for action in sentinel.start() {
        links.perform(action);
    }
    links.serve()
}

struct LinkEventLoop<'s> {
    sentinel: &'s Arc<Sentinel>,
    poll: Poll,
    inputs: Receiver<InboxMessage>,
    /// The links, keyed by the numeric value of their `LinkId`.
    links: HashMap<usize, InstanceLink>,
    lookups: HostResolver,
    source: SourceAddresses,
    /// The keys of the links that have queued commands to send.
    unsent: Vec<usize>,
}

impl LinkEventLoop<'_> {
    fn serve(mut self) -> io::Result<()> {
        let mut events = Events::with_capacity(1024);
        let mut rng = fastrand::Rng::with_seed(random::seed());
        let mut buffer = vec![0; READ_BYTES];
        let mut next_tick = clock::monotonic();
        loop {
            match self.poll.poll(&mut events, Some(next_tick.saturating_duration_since(clock::monotonic()))) {
                Err(error) if error.kind() != ErrorKind::Interrupted => return Err(error),
                _ => {}
            }
            let mut arrived = Vec::new();
            for event in events.iter().filter(|event| event.token() != WAKE) {
                self.advance(event, &mut buffer, &mut arrived);
            }
            if !arrived.is_empty() {
                self.call(|machine, cx| arrived.into_iter().for_each(|event| machine.step(cx, event)));
            }
            while let Ok(input) = self.inputs.try_recv() {
                self.process(input);
            }
            if clock::monotonic() >= next_tick {
                next_tick = self.tick(&mut rng);
            }
            self.send_all();
            if self.links.len() > MANY_LINKS {
                std::thread::sleep(PAUSE);
            }
        }
    }

    /// Does the periodic work, and returns the time of the next tick.
    fn tick(&mut self, rng: &mut fastrand::Rng) -> Instant {
        let was_in_doubt = &self.sentinel.was_in_doubt;
        self.call(|machine, cx| {
            machine.step(cx, SentinelInput::Tick);
            was_in_doubt.store(machine.is_in_doubt(cx), Relaxed);
        });
        self.lookups.refresh_if_due(self.sentinel);
        self.sentinel.retry_save();
        self.sentinel.run_scripts();
        clock::monotonic() + Duration::from_millis(rng.u64(TICK_MS))
    }

    /// Calls the state machine and carries out its actions.
    fn call(&mut self, f: impl FnOnce(&mut SentinelMachine, &mut Cx<'_>)) {
        let ((), actions) = self.sentinel.step(&mut self.sentinel.core.lock(), f);
        // Drain the inbox first, so that actions from earlier SENTINEL commands are performed before the new ones.
        let earlier: Vec<InboxMessage> = self.inputs.try_iter().collect();
        for input in earlier {
            self.process(input);
        }
        for action in actions {
            self.perform(action);
        }
    }

    fn process(&mut self, input: InboxMessage) {
        match input {
            InboxMessage::Action(action) => self.perform(action),
            InboxMessage::Resolved { name, ips } => self.resolved(&name, ips),
            InboxMessage::ScriptEnded(ended) => self.sentinel.script_ended(ended),
        }
    }

    fn perform(&mut self, action: SentinelAction) {
        match action {
            SentinelAction::Connect { link: id, address, purpose } => {
                let key = id.number() as usize;
                let host = address.host.clone();
                let state = ConnectionState::Resolving;
                let (received, unsent) = (Vec::new(), Vec::new());
                self.links
                    .insert(key, InstanceLink { id, address, ip: None, purpose, state, received, unsent });
                match host.parse() {
                    Ok(ip) => self.connect(key, ip),
                    Err(_) => self.look_up(key, &host),
                }
            }
            SentinelAction::Send { link, command } => {
                let key = link.number() as usize;
                if let Some(link) = self.links.get_mut(&key) {
                    if link.unsent.is_empty() {
                        self.unsent.push(key);
                    }
                    let words: Vec<_> = command.iter().map(|word| bytes_of(word)).collect();
                    write_command(&mut link.unsent, words.iter().map(|word| &word[..]));
                }
            }
            // Try to flush queued commands before closing: a failover closes its links right after issuing its last
            // commands.
            SentinelAction::Close { link } => {
                _ = self.links.remove(&(link.number() as usize)).map(|mut link| link.send())
            }
            SentinelAction::Resolve { name } => _ = self.lookups.start(self.sentinel, &name),
            _ => {}
        }
    }

    /// Starts a DNS lookup for a new link. The link connects immediately if the name has a cached address, and
    /// otherwise waits for the result.
    fn look_up(&mut self, key: usize, name: &str) {
        let is_running = self.lookups.start(self.sentinel, name);
        let ip = self.sentinel.core.lock().hosts.ip(name);
        match ip {
            Some(ip) => self.connect(key, ip),
            None if is_running => {}
            None => self.lost(key, &ErrorKind::NotFound.into()),
        }
    }

    /// Handles a lookup result: connects the links that were waiting for it, and closes links to an outdated address.
    /// After a failed lookup, `ips` is empty and the name keeps its last address.
    fn resolved(&mut self, name: &str, ips: Vec<IpAddr>) {
        self.lookups.ended(name);
        let ip = self.sentinel.resolved(name, ips);
        let of_name = self.links.iter().filter(|(_, link)| link.address.host == name);
        for (key, old) in of_name.map(|(key, link)| (*key, link.ip)).collect::<Vec<_>>() {
            match (old, ip) {
                (None, Some(ip)) => self.connect(key, ip),
                (Some(old), ip) if ip.is_none_or(|ip| ip == old) => {}
                _ => self.lost(key, &ErrorKind::NotFound.into()),
            }
        }
    }

    fn connect(&mut self, key: usize, ip: IpAddr) {
        let Some(link) = self.links.get_mut(&key) else { return };
        link.ip = Some(ip);
        let address = SocketAddr::new(ip, link.address.port);
        let connected =
            self.source.begin_to_connect(address).map(TcpStream::from_std).and_then(|mut stream| {
                let interest = Interest::READABLE | Interest::WRITABLE;
                self.poll.registry().register(&mut stream, Token(key), interest)?;
                Ok(stream)
            });
        match connected {
            Ok(stream) => link.state = ConnectionState::Connecting(stream),
            Err(error) => self.lost(key, &error),
        }
    }

    /// Removes a failed link and notifies the state machine.
    fn lost(&mut self, key: usize, error: &io::Error) {
        if let Some(link) = self.links.remove(&key) {
            let ended = link.ended(error);
            self.call(|machine, cx| machine.step(cx, ended));
        }
    }

    /// Handles a socket event for a link, and appends the resulting state machine events to `arrived`.
    fn advance(&mut self, event: &Ready, buffer: &mut [u8], arrived: &mut Vec<SentinelInput>) {
        let Some(link) = self.links.get_mut(&event.token().0) else { return };
        let tls = || {
            let verifies_host = self.sentinel.core.lock().machine.options().tls_verify_hostnames;
            self.sentinel
                .tls
                .client_verifying(self.sentinel.config.settings_shared().tls.replication, verifies_host)
        };
        let result = link.open(tls, arrived).and_then(|()| link.receive(event, buffer, arrived));
        let result = if event.is_writable() { result.and_then(|()| link.send()) } else { result };
        if let Err(error) = result {
            arrived.push(link.ended(&error));
            self.links.remove(&event.token().0);
        }
    }

    /// Sends the queued commands, batched per link.
    fn send_all(&mut self) {
        for key in std::mem::take(&mut self.unsent) {
            if let Some(link) = self.links.get_mut(&key)
                && let Err(error) = link.send()
            {
                self.lost(key, &error);
            }
        }
    }
}

impl InstanceLink {
    /// Advances the TCP connect and the TLS handshake as far as possible without blocking.
    fn open(
        &mut self,
        tls: impl FnOnce() -> io::Result<Option<Arc<ClientConfig>>>,
        arrived: &mut Vec<SentinelInput>,
    ) -> io::Result<()> {
        self.state = match std::mem::replace(&mut self.state, ConnectionState::Resolving) {
            ConnectionState::Connecting(stream) if is_connected(&stream)? => {
                stream.set_nodelay(true)?;
                let (local, peer) = (stream.local_addr()?, stream.peer_addr()?);
                let socket = match tls()? {
                    Some(config) => Socket::tls(stream, TlsSession::client(&config, &self.address.host)?),
                    None => Socket::Tcp(stream),
                };
                self.handshake(socket, (local, peer), arrived)?
            }
            ConnectionState::Handshaking(socket, local, peer) => {
                self.handshake(socket, (local, peer), arrived)?
            }
            state => state,
        };
        Ok(())
    }

    /// Advances the TLS handshake, if the link uses TLS. Returns the link's next state.
    fn handshake(
        &self,
        mut socket: Socket,
        (local, peer): (SocketAddr, SocketAddr),
        arrived: &mut Vec<SentinelInput>,
    ) -> io::Result<ConnectionState> {
        if !socket.handshake()? {
            return Ok(ConnectionState::Handshaking(socket, local, peer));
        }
        if self.purpose == LinkPurpose::Subscription {
            socket.reset_on_close()?;
        }
        let local_ip = local.ip().to_canonical().to_string();
        let endpoints = os::link_endpoints(local, peer);
        arrived.push(SentinelInput::LinkUp { link: self.id, local_ip, endpoints });
        Ok(ConnectionState::Up(socket))
    }

    /// Reads the available replies and Pub/Sub messages, and appends them to `arrived` as events.
    fn receive(
        &mut self,
        event: &Ready,
        buffer: &mut [u8],
        arrived: &mut Vec<SentinelInput>,
    ) -> io::Result<()> {
        let ConnectionState::Up(socket) = &mut self.state else { return Ok(()) };
        loop {
            let received = match socket.receive(buffer) {
                Ok(received) if received.bytes == 0 => return Err(ErrorKind::UnexpectedEof.into()),
                Ok(received) => received,
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
                Err(error) => return Err(error),
            };
            let new = &buffer[..received.bytes];
            let is_split = !self.received.is_empty();
            if is_split {
                self.received.extend_from_slice(new);
            }
            let bytes = if is_split { &self.received[..] } else { new };
            let mut used = 0;
            while let Some((reply, len)) =
                replies::read(&bytes[used..]).map_err(|NotResp2Error| invalid_reply())?
            {
                used += len;
                arrived.push(match published(reply) {
                    Ok(message) if self.purpose == LinkPurpose::Subscription => {
                        SentinelInput::Hello { link: Some(self.id), message }
                    }
                    Ok(_) => continue,
                    Err(reply) => SentinelInput::Reply { link: self.id, reply },
                });
            }
            if bytes.len() - used > RECEIVED_BYTES_MAX {
                return Err(invalid_reply());
            }
            if is_split {
                self.received.drain(..used);
            } else {
                self.received.extend_from_slice(&new[used..]);
            }
            // If the peer has closed, keep reading until EOF: an EOF that arrives together with data gets no separate
            // event.
            if !received.more && !event.is_read_closed() {
                return Ok(());
            }
        }
    }

    /// Writes as much of the queued commands as the socket accepts.
    fn send(&mut self) -> io::Result<()> {
        let ConnectionState::Up(socket) = &mut self.state else { return Ok(()) };
        let sent = write_some(socket, &self.unsent)?;
        self.unsent.drain(..sent);
        if self.unsent.is_empty() { socket.flush() } else { Ok(()) }
    }

    /// Logs why the link was lost, and returns the corresponding state machine event.
    fn ended(&self, error: &io::Error) -> SentinelInput {
        log::debug(&format!("The link to {} has ended: {error}", self.address));
        match error.kind() {
            ErrorKind::ConnectionRefused => SentinelInput::ConnectRefused { link: self.id },
            ErrorKind::UnexpectedEof => SentinelInput::LinkDown { link: self.id, end: CloseKind::Closed },
            _ => SentinelInput::LinkDown { link: self.id, end: CloseKind::Broken },
        }
    }
}

fn is_connected(stream: &TcpStream) -> io::Result<bool> {
    stream.take_error()?.map_or(Ok(()), Err)?;
    Ok(!stream.peer_addr().is_err_and(|error| error.kind() == ErrorKind::NotConnected))
}

fn invalid_reply() -> io::Error {
    io::Error::new(ErrorKind::InvalidData, "not a valid reply")
}

/// Extracts the payload of a Pub/Sub message. Any other reply is returned as `Err`.
fn published(reply: InstanceReply) -> Result<String, InstanceReply> {
    match reply {
        InstanceReply::Array(mut items)
            if items.len() == 3 && items[0] == InstanceReply::Text("message".to_owned()) =>
        {
            match items.pop() {
                Some(InstanceReply::Text(message)) => Ok(message),
                _ => Err(InstanceReply::Null),
            }
        }
        reply => Err(reply),
    }
}

/// Resolves `bind-source-addr`, which may be a host name.
fn resolve_source(host: &str) -> SourceAddresses {
    SourceAddresses::resolve(host).unwrap_or_else(|error| {
        log::warning(&format!(
            "bind-source-addr has no effect, because '{host}' cannot be resolved: {error}"
        ));
        SourceAddresses::default()
    })
}
