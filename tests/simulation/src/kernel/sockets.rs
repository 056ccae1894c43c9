//! TCP connections, and pairs of connected sockets.
//!
//! ```text
//!  write ─▶ packets on their way ─▶ received ─▶ read
//!           (latency, lost links)   (window)
//! ```

use super::poll::Ready;
use super::power::RETRANSMIT_NS;
use super::{
    Defect, Entry, Event, Filter, Kernel, Object, ObjectId, ProcessId, ProcessState, Result, SECOND,
};
use nix::errno::Errno;
use std::collections::VecDeque;
use std::net::{Ipv4Addr, SocketAddrV4};

pub(crate) type Address = SocketAddrV4;

enum Packet {
    Data(Vec<u8>),
    /// The other side writes no more.
    End,
    /// The connection is gone.
    Reset,
    /// The reply to a request for a connection.
    Accepted(ObjectId),
    Refused,
}

#[derive(PartialEq, Eq, Clone, Copy)]
enum Phase {
    Connecting,
    Connected,
    /// The other host has lost its power. This many bytes were written since.
    HalfOpen(usize),
    /// A packet of the other side said that the connection is gone.
    Broken,
}

/// One end of a connection.
pub(super) struct Stream {
    pub local: Address,
    pub remote: Address,
    phase: Phase,
    /// The other end, as long as it exists.
    peer: Option<ObjectId>,
    on_their_way: VecDeque<(u64, Packet)>,
    received: VecDeque<u8>,
    /// Nothing follows the received bytes.
    is_ended: bool,
    /// `shutdown` was called for the direction of writing.
    has_ended: bool,
    resets_at_close: bool,
    error: Option<Errno>,
    window: usize,
    /// A write found no space, so the thread waits for an event.
    wants_space: bool,
    /// Counts events, for edge-triggered polls.
    pub edges: u64,
}

impl Stream {
    fn new(local: Address, remote: Address, phase: Phase, window: usize) -> Stream {
        Stream {
            local,
            remote,
            phase,
            peer: None,
            on_their_way: VecDeque::new(),
            received: VecDeque::new(),
            is_ended: false,
            has_ended: false,
            resets_at_close: false,
            error: None,
            window,
            wants_space: false,
            edges: 0,
        }
    }

    pub(super) fn is_expecting(&self) -> bool {
        !self.on_their_way.is_empty()
    }

    /// The other end, also if its host has accepted the connection and the reply is still on its way.
    fn other_end(&self) -> Option<ObjectId> {
        match self.on_their_way.front() {
            Some(&(_, Packet::Accepted(peer))) => Some(peer),
            _ => self.peer,
        }
    }

    fn used_window(&self) -> usize {
        let sent = self.on_their_way.iter().map(|(_, packet)| match packet {
            Packet::Data(bytes) => bytes.len(),
            _ => 0,
        });
        self.received.len() + sent.sum::<usize>()
    }

    pub(super) fn is_readable(&self) -> bool {
        !self.received.is_empty() || self.is_ended || self.phase == Phase::Broken
    }
}

impl Kernel {
    pub(crate) fn socket(&mut self, process: ProcessId, nonblocking: bool) -> Result<i32> {
        self.check_defect(process, Defect::NoDescriptors)?;
        let id = self.add(process, Object::Socket(None));
        self.objects.get_mut(&id).expect("just added").nonblocking = nonblocking;
        Ok(self.open(id))
    }

    /// Returns two sockets of a process that are connected with each other.
    pub(crate) fn socket_pair(&mut self, process: ProcessId, nonblocking: bool) -> [i32; 2] {
        let nobody = Address::new(Ipv4Addr::UNSPECIFIED, 0);
        let ids = [0; 2].map(|_| {
            self.add(process, Object::Stream(Stream::new(nobody, nobody, Phase::Connected, 1 << 16)))
        });
        for (id, peer) in [(ids[0], ids[1]), (ids[1], ids[0])] {
            self.stream(id).expect("just added").peer = Some(peer);
            self.objects.get_mut(&id).expect("just added").nonblocking = nonblocking;
        }
        ids.map(|id| self.open(id))
    }

    fn stream(&mut self, id: ObjectId) -> Result<&mut Stream> {
        match self.objects.get_mut(&id) {
            Some(Entry { object: Object::Stream(stream), .. }) => Ok(stream),
            _ => Err(Errno::ENOTCONN),
        }
    }

    fn new_port(&mut self) -> u16 {
        self.next_port = self.next_port.checked_add(1).unwrap_or(32768);
        self.next_port
    }

    pub(crate) fn bind(&mut self, process: ProcessId, fd: i32, mut address: Address) -> Result<()> {
        if address.port() == 0 {
            address.set_port(self.new_port());
        }
        let id = self.id(process, fd)?;
        if self.listener(process, address.port()).is_some() {
            return Err(Errno::EADDRINUSE);
        }
        match &mut self.objects.get_mut(&id).expect("it is open").object {
            Object::Socket(bound) => *bound = Some(address),
            _ => return Err(Errno::EINVAL),
        }
        Ok(())
    }

    pub(crate) fn listen(&mut self, process: ProcessId, fd: i32) -> Result<()> {
        let entry = self.entry(process, fd)?;
        if let Object::Socket(Some(address)) = entry.object {
            entry.object = Object::Listener { address, queue: VecDeque::new(), edges: 0 };
        }
        Ok(())
    }

    fn listener(&self, process: ProcessId, port: u16) -> Option<ObjectId> {
        let listens = |entry: &Entry| {
            entry.process == process
                && matches!(&entry.object, Object::Listener { address, .. } if address.port() == port)
        };
        self.objects.iter().find(|(_, entry)| listens(entry)).map(|(&id, _)| id)
    }

    pub(crate) fn accept(
        &mut self,
        process: ProcessId,
        fd: i32,
        nonblocking: bool,
    ) -> Result<(i32, Address)> {
        self.check_defect(process, Defect::NoDescriptors)?;
        let Object::Listener { queue, .. } = &mut self.entry(process, fd)?.object else {
            return Err(Errno::EINVAL);
        };
        let id = queue.pop_front().ok_or(Errno::EAGAIN)?;
        self.objects.get_mut(&id).expect("it waits in the queue").nonblocking = nonblocking;
        let remote = self.stream(id)?.remote;
        Ok((self.open(id), remote))
    }

    /// Begins to connect. [`Kernel::connected`] tells the result.
    pub(crate) fn connect(&mut self, process: ProcessId, fd: i32, to: Address) -> Result<()> {
        let id = self.id(process, fd)?;
        let bound = match &self.objects.get(&id).expect("it is open").object {
            Object::Socket(bound) => *bound,
            Object::Stream(_) => return Err(Errno::EALREADY),
            _ => return Err(Errno::EINVAL),
        };
        let port = bound.map_or_else(|| self.new_port(), |address| address.port());
        let local = Address::new(self.processes[process].ip, port);
        let window = self.window();
        self.objects.get_mut(&id).expect("it is open").object =
            Object::Stream(Stream::new(local, to, Phase::Connecting, window));
        let at = self.now_ns + self.latency();
        self.schedule(at, Event::Connect(id, to, SECOND));
        Ok(())
    }

    /// Returns `None` while the connection is being made.
    pub(crate) fn connected(&mut self, process: ProcessId, fd: i32) -> Option<Result<()>> {
        let result = self.id(process, fd).and_then(|id| {
            let stream = self.stream(id)?;
            if let Some(error) = stream.error.take() {
                return Err(error);
            }
            Ok(stream.phase != Phase::Connecting)
        });
        match result {
            Ok(true) => Some(Ok(())),
            Ok(false) => None,
            Err(error) => Some(Err(error)),
        }
    }

    fn window(&mut self) -> usize {
        let (least, most) = self.tuning.window_bytes;
        self.rng.usize(least..=most)
    }

    fn latency(&mut self) -> u64 {
        let (least, most) = self.tuning.latency_ns;
        self.rng.u64(least..=most)
    }

    fn process_at(&self, ip: Ipv4Addr, from: ProcessId) -> Option<ProcessId> {
        if ip.is_loopback() {
            return Some(from);
        }
        self.process_of(ip)
    }

    /// The request for a connection reaches its host.
    pub(super) fn arrive(&mut self, id: ObjectId, to: Address, pause_ns: u64) {
        let Some(&Entry { process: from, .. }) = self.objects.get(&id) else { return };
        let Ok(Phase::Connecting) = self.stream(id).map(|stream| stream.phase) else { return };
        if self.is_offline(self.processes[from].ip, *to.ip()) {
            return self.schedule(self.now_ns + pause_ns, Event::Connect(id, to, 2 * pause_ns));
        }
        let host = self.process_at(*to.ip(), from);
        let filter = self.filter(self.processes[from].ip, *to.ip());
        if filter == Some(Filter::Drop) || host.is_none() {
            // It is sent again, as TCP does.
            let at = self.now_ns + SECOND;
            return self.schedule(at, Event::Connect(id, to, pause_ns));
        }
        let host = host.expect("checked above");
        let is_running = self.processes[host].state == ProcessState::Running;
        let reply = match self.listener(host, to.port()).filter(|_| is_running && filter.is_none()) {
            Some(listener) => {
                let local = self.stream(id).expect("checked above").local;
                let window = self.window();
                let mut other = Stream::new(to, local, Phase::Connected, window);
                other.peer = Some(id);
                let other = self.add(host, Object::Stream(other));
                if let Some(Entry { object: Object::Listener { queue, edges, .. }, .. }) =
                    self.objects.get_mut(&listener)
                {
                    queue.push_back(other);
                    *edges += 1;
                }
                self.woke(host);
                Packet::Accepted(other)
            }
            None => Packet::Refused,
        };
        self.send(id, reply);
    }

    /// Separates a socket from its other end, which gets no further packets.
    pub(super) fn abandon(&mut self, id: ObjectId) {
        let stream = self.stream(id).expect("a connection");
        let peer = stream.other_end();
        stream.peer = None;
        stream.on_their_way.clear();
        let Some(peer) = peer else { return };
        let Ok(other) = self.stream(peer) else { return };
        // The reply to a request for a connection still arrives.
        other.edges += u64::from(other.phase == Phase::Connecting);
        if other.phase != Phase::Broken {
            (other.phase, other.peer) = (Phase::HalfOpen(0), None);
            other.on_their_way.clear();
        }
        self.woke(self.objects[&peer].process);
    }

    /// Sends the data of a half-open socket. A host that is back replies with a reset.
    pub(super) fn retransmit(&mut self, id: ObjectId, pause_ns: u64) {
        let Ok(&mut Stream { local, remote, .. }) = self.stream(id) else { return };
        if self.is_offline(*local.ip(), *remote.ip()) {
            let next = Event::Retransmit(id, (2 * pause_ns).min(RETRANSMIT_NS.1));
            self.schedule(self.now_ns + pause_ns, next);
        } else {
            self.send(id, Packet::Reset);
        }
    }

    /// Returns what happens to the packets from one host to another one.
    fn filter(&self, from: Ipv4Addr, to: Ipv4Addr) -> Option<Filter> {
        self.filters.iter().find(|rule| (rule.0, rule.1) == (from, to)).map(|rule| rule.2)
    }

    /// Discards the packets for a socket, and resets the other end. This end notices it when the rule is removed.
    fn reject(&mut self, id: ObjectId) {
        let now = self.now_ns;
        let stream = self.stream(id).expect("it has packets");
        let is_reset = |(_, packet): &(u64, Packet)| matches!(packet, Packet::Reset | Packet::Refused);
        if stream.on_their_way.front().is_none_or(is_reset) {
            return;
        }
        let peer = stream.other_end();
        stream.on_their_way = VecDeque::from([(now, Packet::Reset)]);
        if let Some(peer) = peer {
            self.send(peer, Packet::Reset);
        }
    }

    /// Sends a packet to a socket.
    fn send(&mut self, to: ObjectId, packet: Packet) {
        let latency = self.latency();
        let now = self.now_ns;
        let Ok(stream) = self.stream(to) else { return };
        if stream.phase == Phase::Broken {
            return;
        }
        // Packets of one connection arrive in their order.
        let earliest = stream.on_their_way.back().map_or(0, |&(at, _)| at);
        let is_local = stream.remote.ip() == stream.local.ip() || stream.remote.ip().is_loopback();
        let at = (now + if is_local { latency / 20 } else { latency }).max(earliest);
        stream.on_their_way.push_back((at, packet));
        self.schedule(at, Event::Deliver(to));
    }

    /// Packets that are due reach a socket.
    pub(super) fn deliver(&mut self, id: ObjectId) {
        let Some(Entry { object: Object::Stream(stream), process, .. }) = self.objects.get(&id) else {
            return;
        };
        let process = *process;
        match self.filter(*stream.remote.ip(), *stream.local.ip()) {
            // `remove_filter` sends them again.
            Some(Filter::Drop) => return,
            Some(Filter::Reject) => return self.reject(id),
            None => {}
        }
        let now = self.now_ns;
        let stream = self.stream(id).expect("just seen");
        let mut has_news = false;
        while stream.on_their_way.front().is_some_and(|&(at, _)| at <= now) {
            has_news = true;
            match stream.on_their_way.pop_front().expect("just seen").1 {
                Packet::Data(bytes) => stream.received.extend(bytes),
                Packet::End => stream.is_ended = true,
                Packet::Accepted(peer) => {
                    stream.phase = Phase::Connected;
                    stream.peer = Some(peer);
                }
                Packet::Refused => {
                    stream.phase = Phase::Broken;
                    stream.error = Some(Errno::ECONNREFUSED);
                }
                Packet::Reset => {
                    stream.phase = Phase::Broken;
                    stream.error = Some(Errno::ECONNRESET);
                    stream.peer = None;
                    stream.on_their_way.clear();
                }
            }
        }
        if has_news {
            stream.edges += 1;
            self.woke(process);
        }
    }

    pub(crate) fn read(&mut self, process: ProcessId, fd: i32, most: usize, peek: bool) -> Result<Vec<u8>> {
        let id = self.id(process, fd)?;
        if let Object::Counter { value, .. } = &mut self.objects.get_mut(&id).expect("it is open").object {
            let count = std::mem::take(value);
            return if count == 0 { Err(Errno::EAGAIN) } else { Ok(count.to_ne_bytes().to_vec()) };
        }
        let stream = self.stream(id)?;
        if stream.received.is_empty() {
            if let Some(error) = stream.error.take() {
                return Err(error);
            }
            let is_over = stream.is_ended || stream.phase == Phase::Broken;
            return if is_over { Ok(Vec::new()) } else { Err(Errno::EAGAIN) };
        }
        let count = most.min(stream.received.len());
        if peek {
            return Ok(stream.received.iter().take(count).copied().collect());
        }
        let bytes = stream.received.drain(..count).collect();
        let (free, peer) = (stream.window.saturating_sub(stream.used_window()), stream.peer);
        let has_space = free * 3 >= stream.window;
        if has_space
            && let Some(peer) = peer
            && let Ok(writer) = self.stream(peer)
            && writer.wants_space
        {
            writer.wants_space = false;
            writer.edges += 1;
            let writer = self.objects.get(&peer).expect("just seen").process;
            self.woke(writer);
        }
        Ok(bytes)
    }

    pub(crate) fn write(&mut self, process: ProcessId, fd: i32, bytes: &[u8]) -> Result<usize> {
        let id = self.id(process, fd)?;
        if let Object::Counter { value, edges } = &mut self.objects.get_mut(&id).expect("it is open").object {
            *value += u64::from_ne_bytes(bytes.try_into().map_err(|_| Errno::EINVAL)?);
            *edges += 1;
            self.woke(process);
            return Ok(bytes.len());
        }
        let stream = self.stream(id)?;
        if let Some(error) = stream.error.take() {
            return Err(error);
        }
        if stream.has_ended || stream.phase == Phase::Broken {
            return Err(Errno::EPIPE);
        }
        if stream.phase == Phase::Connecting {
            return Err(Errno::EAGAIN);
        }
        if let Phase::HalfOpen(unacknowledged) = stream.phase {
            let count = bytes.len().min(stream.window - unacknowledged);
            stream.phase = Phase::HalfOpen(unacknowledged + count);
            if unacknowledged == 0 {
                self.retransmit(id, RETRANSMIT_NS.0);
            }
            return if count == 0 && !bytes.is_empty() { Err(Errno::EAGAIN) } else { Ok(count) };
        }
        let peer = stream.peer.filter(|&peer| self.objects.contains_key(&peer));
        let Some(peer) = peer else {
            // The other side has closed its socket, so its host replies with a reset.
            self.send(id, Packet::Reset);
            return Ok(bytes.len());
        };
        let receiver = self.stream(peer)?;
        let free = receiver.window.saturating_sub(receiver.used_window());
        let count = free.min(bytes.len());
        if count < bytes.len() {
            self.stream(id)?.wants_space = true;
        }
        if count == 0 && !bytes.is_empty() {
            return Err(Errno::EAGAIN);
        }
        let mut rest = &bytes[..count];
        while !rest.is_empty() {
            let part = self.rng.usize(1..=self.tuning.packet_bytes).min(rest.len());
            self.send(peer, Packet::Data(rest[..part].to_vec()));
            rest = &rest[part..];
        }
        Ok(count)
    }

    pub(crate) fn shut_down(&mut self, process: ProcessId, fd: i32, read: bool, write: bool) -> Result<()> {
        let id = self.id(process, fd)?;
        let stream = self.stream(id)?;
        let peer = stream.peer;
        if read {
            stream.is_ended = true;
            stream.edges += 1;
        }
        if write
            && !std::mem::replace(&mut stream.has_ended, true)
            && let Some(peer) = peer
        {
            self.send(peer, Packet::End);
        }
        self.woke(process);
        Ok(())
    }

    /// SO_LINGER with a time of 0.
    pub(crate) fn reset_at_close(&mut self, process: ProcessId, fd: i32) -> Result<()> {
        if let Object::Stream(stream) = &mut self.entry(process, fd)?.object {
            stream.resets_at_close = true;
        }
        Ok(())
    }

    pub(super) fn close_stream(&mut self, stream: Stream) {
        let Some(peer) = stream.other_end() else { return };
        // Data that nobody has read makes the connection end with a reset, as in Linux.
        match !stream.received.is_empty() || stream.resets_at_close {
            true => self.send(peer, Packet::Reset),
            false if !stream.has_ended => self.send(peer, Packet::End),
            false => {}
        }
    }

    pub(crate) fn take_error(&mut self, process: ProcessId, fd: i32) -> Result<i32> {
        match &mut self.entry(process, fd)?.object {
            Object::Stream(stream) => Ok(stream.error.take().map_or(0, |error| error as i32)),
            _ => Ok(0),
        }
    }

    pub(crate) fn addresses(&mut self, process: ProcessId, fd: i32) -> Result<(Address, Option<Address>)> {
        let ip = self.processes[process].ip;
        match &self.entry(process, fd)?.object {
            Object::Stream(stream) => {
                let is_connected = matches!(stream.phase, Phase::Connected | Phase::HalfOpen(_));
                Ok((stream.local, is_connected.then_some(stream.remote)))
            }
            Object::Listener { address, .. } => Ok((*address, None)),
            Object::Socket(bound) => Ok((bound.unwrap_or(Address::new(ip, 0)), None)),
            _ => Err(Errno::ENOTSOCK),
        }
    }

    pub(super) fn readiness(&self, id: ObjectId) -> (Ready, u64) {
        let Some(entry) = self.objects.get(&id) else { return (Ready::empty(), 0) };
        let mut ready = Ready::empty();
        let edges = match &entry.object {
            Object::Stream(stream) => {
                ready.set(Ready::IN, stream.is_readable());
                ready.set(Ready::RDHUP, stream.is_ended || stream.phase == Phase::Broken);
                let is_over = stream.phase == Phase::Broken || stream.is_ended && stream.has_ended;
                ready.set(Ready::HUP, is_over);
                ready.set(Ready::ERR, stream.error.is_some());
                let has_space = stream.peer.and_then(|peer| self.objects.get(&peer)).is_none_or(|peer| {
                    matches!(&peer.object, Object::Stream(peer) if peer.used_window() * 3 <= peer.window * 2)
                });
                let is_stuck = [Phase::Connecting, Phase::HalfOpen(stream.window)].contains(&stream.phase);
                ready.set(Ready::OUT, !is_stuck && has_space || is_over);
                stream.edges
            }
            Object::Listener { queue, edges, .. } => {
                ready.set(Ready::IN, !queue.is_empty());
                *edges
            }
            Object::Counter { value, edges } => {
                ready.set(Ready::IN, *value > 0);
                ready.insert(Ready::OUT);
                *edges
            }
            Object::Socket(_) => {
                ready.insert(Ready::OUT | Ready::HUP);
                0
            }
            Object::Poll(_) => 0,
        };
        (ready, edges)
    }

    pub(crate) fn counter(&mut self, process: ProcessId, value: u64, nonblocking: bool) -> i32 {
        let id = self.add(process, Object::Counter { value, edges: 0 });
        self.objects.get_mut(&id).expect("just added").nonblocking = nonblocking;
        self.open(id)
    }
}
