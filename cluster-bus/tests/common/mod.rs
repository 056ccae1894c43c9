//! A Balas node with real sockets, and a Redis node.
#![allow(clippy::disallowed_methods, reason = "this is the adapter that reads the clock")]

use balas_cluster_bus::wire::Deframer;
use balas_cluster_bus::{
    BusAction, BusConfig, BusEvent, BusStateMachine, Cx, DatasetOrigin, LinkId, MasterLinkState, NodeIp,
    ReplicationStatus,
};
use balas_tests::server::{Kind, Server, free_port};
use protocol::link::EndpointsDigest;
use std::collections::HashMap;
use std::io::{ErrorKind, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// The node timeout in these tests.
pub(crate) const NODE_TIMEOUT_MS: i64 = 2000;

fn now_ms() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as i64
}

/// Creates a Redis cluster node, but does not start it.
pub(crate) fn stock_node(directives: &[&str]) -> Server {
    let timeout = format!("cluster-node-timeout {NODE_TIMEOUT_MS}");
    let common = ["bind 127.0.0.1", "cluster-enabled yes", "cluster-replica-validity-factor 0", &timeout];
    Server::new(Kind::Stock, &[&common, directives].concat())
}

pub(crate) fn start_stock(directives: &[&str]) -> Server {
    let mut stock = stock_node(directives);
    stock.restart();
    stock
}

struct Connection {
    stream: TcpStream,
    deframer: Deframer,
    unsent: Vec<u8>,
}

/// A state machine with sockets. [`SocketNode::poll`] must be called regularly.
pub(crate) struct SocketNode {
    pub machine: BusStateMachine,
    pub port: u16,
    pub rng: fastrand::Rng,
    pub facts: ReplicationStatus,
    /// All actions except those for connections and messages.
    pub actions: Vec<BusAction>,
    /// All received messages.
    pub frames: Vec<Vec<u8>>,
    listener: TcpListener,
    connections: HashMap<LinkId, Connection>,
    incoming: u64,
    last_tick_ms: i64,
}

impl SocketNode {
    pub(crate) fn start(seed: u64) -> SocketNode {
        let port = free_port();
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port + 10_000)).unwrap();
        listener.set_nonblocking(true).unwrap();
        let config = BusConfig {
            tcp_port: port,
            bus_port: port + 10_000,
            ..BusConfig::for_node_timeout(NODE_TIMEOUT_MS)
        };
        // Nodes must have different IDs, also in other test processes.
        let mut rng =
            fastrand::Rng::with_seed((u64::from(std::process::id()) << 32) + (seed << 16) + u64::from(port));
        let mut out = Vec::new();
        let machine = BusStateMachine::new(&mut Cx::new(now_ms(), &mut rng, &mut out), config);
        SocketNode {
            machine,
            port,
            rng,
            facts: ReplicationStatus::default(),
            actions: out,
            frames: Vec::new(),
            listener,
            connections: HashMap::new(),
            incoming: 0,
            last_tick_ms: 0,
        }
    }

    pub(crate) fn id(&self) -> String {
        self.machine.my_id().to_string()
    }

    /// Calls the state machine, and carries out its actions.
    pub(crate) fn call<T>(&mut self, f: impl FnOnce(&mut BusStateMachine, &mut Cx<'_>) -> T) -> T {
        let mut out = Vec::new();
        let result = f(&mut self.machine, &mut Cx::new(now_ms(), &mut self.rng, &mut out));
        out.into_iter().for_each(|action| self.carry_out(action));
        result
    }

    fn step(&mut self, event: BusEvent<'_>) {
        self.call(|machine, cx| machine.step(cx, event));
    }

    fn carry_out(&mut self, action: BusAction) {
        match action {
            BusAction::Connect { link, ip, bus_port } => self.connect(link, ip, bus_port),
            BusAction::Send { link, frame } => {
                if let Some(connection) = self.connections.get_mut(&link) {
                    connection.unsent.extend_from_slice(&frame);
                }
            }
            BusAction::Close { link } => {
                self.connections.remove(&link);
            }
            BusAction::PauseWrites { .. } => {
                let repl_offset = self.facts.repl_offset;
                self.step(BusEvent::WritesPaused { repl_offset });
            }
            BusAction::ReplicateFrom { .. } => {
                self.facts.master_link = MasterLinkState::Up { last_interaction_ms: now_ms() };
                self.facts.provenance = DatasetOrigin::Copy;
                self.actions.push(action);
            }
            other => self.actions.push(other),
        }
    }

    fn connect(&mut self, link: LinkId, ip: NodeIp, bus_port: u16) {
        let address = SocketAddr::new(ip.as_str().parse().unwrap(), bus_port);
        match TcpStream::connect_timeout(&address, Duration::from_millis(200)) {
            Ok(stream) => {
                let endpoints = EndpointsDigest::new(stream.local_addr().unwrap(), address);
                self.add_connection(link, stream);
                self.step(BusEvent::LinkUp { link, endpoints });
            }
            Err(_) => self.step(BusEvent::LinkDown { link }),
        }
    }

    fn add_connection(&mut self, link: LinkId, stream: TcpStream) {
        stream.set_nonblocking(true).unwrap();
        let connection = Connection { stream, deframer: Deframer::default(), unsent: Vec::new() };
        self.connections.insert(link, connection);
    }

    /// Returns the log of the state machine.
    pub(crate) fn log(&self) -> String {
        let line = |action: &BusAction| match action {
            BusAction::Log { level, text } => Some(format!("{level:?} {text}\n")),
            _ => None,
        };
        self.actions.iter().filter_map(line).collect()
    }

    /// Accepts connections, sends and receives messages, and ticks. Does not block.
    pub(crate) fn poll(&mut self) {
        while let Ok((stream, peer)) = self.listener.accept() {
            self.incoming += 1;
            let link = LinkId::incoming(self.incoming);
            let local = stream.local_addr().unwrap();
            self.add_connection(link, stream);
            self.step(BusEvent::IncomingOpened {
                link,
                peer_ip: peer.ip().into(),
                local_ip: local.ip().into(),
                endpoints: EndpointsDigest::new(peer, local),
            });
        }
        if now_ms() - self.last_tick_ms >= 100 {
            self.last_tick_ms = now_ms();
            if let MasterLinkState::Up { last_interaction_ms } = &mut self.facts.master_link {
                *last_interaction_ms = now_ms();
            }
            let facts = self.facts;
            self.step(BusEvent::Replication(facts));
            self.step(BusEvent::Tick);
        }
        let links: Vec<LinkId> = self.connections.keys().copied().collect();
        links.into_iter().for_each(|link| self.transfer(link));
    }

    fn transfer(&mut self, link: LinkId) {
        let Some(connection) = self.connections.get_mut(&link) else { return };
        let mut buffer = [0; 16 * 1024];
        let mut open = true;
        loop {
            match connection.stream.read(&mut buffer) {
                Ok(0) => open = false,
                Ok(n) => {
                    connection.deframer.push(&buffer[..n]);
                    continue;
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                Err(_) => open = false,
            }
            break;
        }
        let mut frames = Vec::new();
        while let Some(frame) = connection.deframer.next_frame().unwrap() {
            frames.push(frame.to_vec());
        }
        for frame in frames {
            self.step(BusEvent::Packet { link, frame: &frame });
            self.frames.push(frame);
        }
        if let Some(connection) = self.connections.get_mut(&link) {
            match connection.stream.write(&connection.unsent) {
                Ok(n) => drop(connection.unsent.drain(..n)),
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                Err(_) => open = false,
            }
        }
        if !open && self.connections.remove(&link).is_some() {
            self.step(BusEvent::LinkDown { link });
        }
    }
}

/// Polls the nodes until `done` returns true. Panics after 40 seconds.
pub(crate) fn drive_until(what: &str, nodes: &mut [SocketNode], mut done: impl FnMut(&[SocketNode]) -> bool) {
    let started = Instant::now();
    let mut checked = Instant::now();
    loop {
        nodes.iter_mut().for_each(SocketNode::poll);
        if checked.elapsed() > Duration::from_millis(50) {
            checked = Instant::now();
            if done(nodes) {
                return;
            }
        }
        if started.elapsed() > Duration::from_secs(40) {
            let views: Vec<String> =
                nodes.iter().map(|node| node.machine.nodes_text(Default::default())).collect();
            let logs: Vec<String> = nodes.iter().map(SocketNode::log).collect();
            panic!("timed out waiting until {what}\n{}\n{}", views.join("\n---\n"), logs.join("\n---\n"));
        }
        std::thread::sleep(Duration::from_millis(2));
    }
}
