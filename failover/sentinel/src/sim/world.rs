//! The simulated hosts, their connections, and the event queue.

use super::check::{Checker, Violation};
use super::data::{Data, Writes};
use super::network::{Network, Proxy};
use super::replaced_sentinels::reply_of;
use super::replication::Clients;
use super::server::{Dir, Server};
use crate::{
    Address, Cx, Group, HelloMessage, HostCache, InstanceReply, LinkId, LinkPurpose, MasterConf,
    MasterOptions, Membership, SentinelAction, SentinelConf, SentinelInput, SentinelMachine, SentinelMessage,
    TimingConfig,
};
use protocol::link::{CloseKind, EndpointsDigest};
use recovery::sim::SimulatedServer;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// The index of a host. The servers come first, then the Sentinels.
pub type Host = usize;

/// The name of the only master.
pub(super) const MASTER_NAME: &str = "mymaster";
const SENTINEL_PORT: u16 = 26379;
const SERVER_PORT: u16 = 6379;
/// The timeout for an unanswered connection attempt.
const CONNECT_TIMEOUT_MS: i64 = 3000;
/// The retry interval for undeliverable messages. Also the interval between server ticks and between client writes.
const RETRY_MS: i64 = 100;
pub(super) const DOWN_AFTER_MS: i64 = 5000;
/// The initial simulated time, chosen so that no timestamp is 0.
const START_MS: i64 = 1_000_000;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum HostState {
    Running,
    /// The process is suspended, as by SIGSTOP. Its connections stay open.
    Paused,
    /// The process has ended, and the host refuses connections.
    Crashed,
}

enum Process {
    Server(Box<Server>),
    Sentinel(Box<Sentinel>),
}

struct Sentinel {
    machine: SentinelMachine,
    /// Every saved version of sentinel.conf, with the current version last.
    files: Vec<String>,
    /// The offset of this host's wall clock from simulated time.
    clock_error_ms: i64,
    rng: fastrand::Rng,
}

struct Node {
    state: HostState,
    /// The number of processes that have exited on this host, which identifies the current process. Events for earlier
    /// processes are ignored.
    started: u32,
    process: Process,
}

enum Message {
    Command(Vec<String>),
    Reply(InstanceReply),
    Published(String),
    Ended(CloseKind),
}

/// A connection from a Sentinel to another host.
struct Connection {
    client: Host,
    link: LinkId,
    server: Host,
    /// The process that accepted the connection, identified by its [`Node::started`] value.
    accepted_by: Option<u32>,
    purpose: LinkPurpose,
    proxy: Proxy,
    /// The connection's endpoints as the server sees them.
    at_server: EndpointsDigest,
    /// The connection's endpoints as the client sees them.
    at_client: EndpointsDigest,
    opened_ms: i64,
    to_server: VecDeque<Message>,
    to_client: VecDeque<Message>,
}

#[derive(Clone, Copy)]
enum SimEvent {
    Tick {
        host: Host,
        started: u32,
    },
    Connect {
        connection: u64,
    },
    /// The next message has arrived, at the server or at the client.
    Arrival {
        connection: u64,
        at_server: bool,
    },
    Replicate,
    ClientWrites,
}

/// The simulated deployment: one master, its replicas, its Sentinels and clients.
pub struct World {
    pub now_ms: i64,
    pub rng: fastrand::Rng,
    pub checker: Checker,
    /// The total number of state machine calls.
    pub steps: u64,
    /// Print the events of the Sentinels.
    pub verbose: bool,
    /// Masters drop replicas without the Sentinels' confirmation.
    pub(super) skips_confirmation: bool,
    /// Pairs of hosts (from, to) whose messages do not arrive.
    pub(super) blocked: BTreeSet<(Host, Host)>,
    pub(super) network: Network,
    pub(super) writes: Writes,
    pub(super) clients: Clients,
    /// Each server's dataset at the time it last disconnected its replicas.
    pub(super) last_sent: Vec<Data>,
    /// The members, if this is a group. Their voters are the Sentinels, in the same order.
    pub(super) members: Vec<Membership>,
    nodes: Vec<Node>,
    addresses: Vec<Address>,
    /// The initial sentinel.conf of every Sentinel.
    first_conf: SentinelConf,
    servers: usize,
    connections: BTreeMap<u64, Connection>,
    links: BTreeMap<(Host, LinkId), u64>,
    queue: BTreeMap<(i64, u64), SimEvent>,
    serial: u64,
    violation: Option<Violation>,
}

impl World {
    /// Starts servers and Sentinels. The first server is the master.
    pub fn new(seed: u64, servers: usize, sentinels: usize, quorum: usize, down_after_ms: i64) -> World {
        let port = |host| if host < servers { SERVER_PORT } else { SENTINEL_PORT };
        let address = |host: Host| Address::new(format!("10.0.0.{}", host + 1), port(host));
        let mut conf = MasterConf::new(MASTER_NAME, address(0), quorum);
        conf.options = MasterOptions { down_after_ms, failover_timeout_ms: 10_000, ..conf.options };
        let conf = SentinelConf { masters: vec![conf], ..SentinelConf::default() };
        let mut world = World {
            now_ms: START_MS,
            rng: fastrand::Rng::with_seed(seed),
            checker: Checker::new(sentinels),
            steps: 0,
            verbose: false,
            skips_confirmation: false,
            blocked: BTreeSet::new(),
            network: Network::default(),
            writes: Writes::new(),
            clients: Clients::default(),
            last_sent: vec![Data::EMPTY; servers],
            members: Vec::new(),
            nodes: Vec::new(),
            addresses: (0..servers + sentinels).map(address).collect(),
            first_conf: conf.clone(),
            servers,
            connections: BTreeMap::new(),
            links: BTreeMap::new(),
            queue: BTreeMap::new(),
            serial: 0,
            violation: None,
        };
        let master = world.address(0);
        for host in 0..servers {
            let replicates = (host != 0).then(|| master.clone());
            let mut server = Server::new(host, replicates);
            server.start(random_id(&mut world.rng), &world.address(host), START_MS, Dir::Lost, &world.writes);
            world.nodes.push(Node {
                state: HostState::Running,
                started: 0,
                process: Process::Server(Box::new(server)),
            });
        }
        for host in servers..servers + sentinels {
            let mut rng = world.rng.fork();
            let (timing, hosts) = (TimingConfig::default(), HostCache::default());
            let mut out = Vec::new();
            let (steady_ms, unix_ms) = (START_MS, START_MS);
            let mut cx =
                Cx { steady_ms, unix_ms, timing: &timing, hosts: &hosts, rng: &mut rng, out: &mut out };
            let machine = SentinelMachine::new(&mut cx, conf.clone(), SENTINEL_PORT, None);
            let sentinel =
                Sentinel { files: vec![machine.conf().rewrite("")], machine, clock_error_ms: 0, rng };
            let process = Process::Sentinel(Box::new(sentinel));
            world.nodes.push(Node { state: HostState::Running, started: 0, process });
            world.push(0, SimEvent::Tick { host, started: 0 });
        }
        world.push(0, SimEvent::Replicate);
        world.push(0, SimEvent::ClientWrites);
        world
    }

    /// Turns the Sentinels into voters. Requires: no process is running.
    pub(super) fn become_group(&mut self, members: Vec<Membership>) {
        for (voter, member) in self.sentinels().zip(&members) {
            self.addresses[voter] = Group::voter_of(&member.address);
        }
        self.members = members;
    }

    /// Returns all saved versions of a Sentinel's file.
    pub(super) fn files_mut(&mut self, host: Host) -> &mut Vec<String> {
        let Process::Sentinel(sentinel) = &mut self.nodes[host].process else {
            panic!("host {host} is not a Sentinel");
        };
        &mut sentinel.files
    }

    pub(super) fn wait_for_replicas(&mut self) {
        for host in self.servers() {
            let server = self.server_mut(host);
            server.waits_for_replicas = true;
            server.watch.set_waits_for_replicas(true);
        }
    }

    pub(super) fn servers(&self) -> std::ops::Range<Host> {
        0..self.servers
    }

    pub(super) fn sentinels(&self) -> std::ops::Range<Host> {
        self.servers..self.nodes.len()
    }

    pub(super) fn address(&self, host: Host) -> Address {
        self.addresses[host].clone()
    }

    pub(super) fn host_of(&self, address: &Address) -> Option<Host> {
        self.addresses.iter().position(|other| other == address)
    }

    /// Gives a host an address that was never used. Nothing answers at the old one.
    pub(super) fn give_new_address(&mut self, host: Host) {
        self.serial += 1;
        self.addresses[host].host = std::net::Ipv4Addr::from((11 << 24) + self.serial as u32).to_string();
    }

    pub(super) fn exchange_addresses(&mut self, a: Host, b: Host) {
        self.addresses.swap(a, b);
    }

    /// Returns the master that the Sentinels report. Requires: all Sentinels and servers agree on the master.
    pub(super) fn master(&self) -> Host {
        let machine =
            self.sentinels().find(|&host| self.is_running(host)).and_then(|host| self.machine(host));
        machine.and_then(|machine| self.host_of(machine.master_address(MASTER_NAME)?)).expect("a master")
    }

    pub(super) fn state(&self, host: Host) -> HostState {
        self.nodes[host].state
    }

    pub(super) fn is_running(&self, host: Host) -> bool {
        self.state(host) == HostState::Running
    }

    /// Returns the number of processes that have exited on a host, which identifies its current process.
    pub(super) fn started(&self, host: Host) -> u32 {
        self.nodes[host].started
    }

    pub(super) fn machine(&self, host: Host) -> Option<&SentinelMachine> {
        match &self.nodes[host].process {
            Process::Sentinel(sentinel) => Some(&sentinel.machine),
            Process::Server(_) => None,
        }
    }

    pub(super) fn server(&self, host: Host) -> &Server {
        let Process::Server(server) = &self.nodes[host].process else {
            panic!("host {host} is not a server")
        };
        server
    }

    /// Returns the processes of a replica and its master, with current facts.
    pub(super) fn pair(&mut self, host: Host, master: Host) -> [&mut SimulatedServer; 2] {
        let now_ms = self.now_ms;
        self.nodes.get_disjoint_mut([host, master]).expect("two hosts").map(|node| match &mut node.process {
            Process::Server(server) => server.at(now_ms),
            Process::Sentinel(_) => panic!("a Sentinel is no server"),
        })
    }

    pub(super) fn server_mut(&mut self, host: Host) -> &mut Server {
        let Process::Server(server) = &mut self.nodes[host].process else {
            panic!("host {host} is not a server")
        };
        server
    }

    fn push(&mut self, delay_ms: i64, event: SimEvent) {
        self.serial += 1;
        self.queue.insert((self.now_ms + delay_ms, self.serial), event);
    }

    /// Advances simulated time by `ms` milliseconds, processing all events that fall due.
    pub fn pass(&mut self, ms: i64) -> Result<(), Violation> {
        let end_ms = self.now_ms + ms;
        while let Some(entry) = self.queue.first_entry().filter(|entry| entry.key().0 <= end_ms) {
            self.now_ms = entry.key().0;
            let event = entry.remove();
            self.process(event);
            if let Some(violation) = self.violation.take() {
                return Err(violation);
            }
        }
        self.now_ms = end_ms;
        Ok(())
    }

    fn process(&mut self, event: SimEvent) {
        match event {
            SimEvent::Tick { host, started } => {
                if self.nodes[host].started != started {
                    return;
                }
                if self.nodes[host].state == HostState::Running {
                    self.call(host, |machine, cx| machine.step(cx, SentinelInput::Tick));
                }
                let interval_ms = self.rng.i64(50..=100);
                self.push(interval_ms, event);
            }
            SimEvent::Connect { connection } => self.connect(connection),
            SimEvent::Arrival { connection, at_server } => self.arrive(connection, at_server),
            SimEvent::Replicate => {
                self.servers().for_each(|host| self.server_tick(host));
                self.push(RETRY_MS, event);
            }
            SimEvent::ClientWrites => {
                self.clients_write();
                self.push(RETRY_MS, event);
            }
        }
    }

    /// Calls the state machine of a Sentinel, checks the actions, and carries them out.
    pub(super) fn call<R>(
        &mut self,
        host: Host,
        f: impl FnOnce(&mut SentinelMachine, &mut Cx<'_>) -> R,
    ) -> R {
        let Process::Sentinel(sentinel) = &mut self.nodes[host].process else {
            panic!("host {host} is not a Sentinel");
        };
        let timing = self.members.first().map(|member| member.group.timing()).unwrap_or_default();
        let hosts = HostCache::default();
        let mut out = Vec::new();
        let unix_ms = self.now_ms + sentinel.clock_error_ms;
        let (steady_ms, rng) = (self.now_ms, &mut sentinel.rng);
        let mut cx = Cx { steady_ms, unix_ms, timing: &timing, hosts: &hosts, rng, out: &mut out };
        let result = f(&mut sentinel.machine, &mut cx);
        self.steps += 1;
        if let Err((checker, detail)) = self.checker.check_step(host, &sentinel.machine, &out) {
            self.violation.get_or_insert(Violation { checker, at_ms: self.now_ms, detail });
        }
        for action in out {
            self.perform(host, action);
        }
        result
    }

    fn perform(&mut self, host: Host, action: SentinelAction) {
        match action {
            SentinelAction::SaveConfig if !self.members.is_empty() => self.save_voter(host),
            SentinelAction::SaveConfig => {
                let Process::Sentinel(sentinel) = &mut self.nodes[host].process else { return };
                let old = sentinel.files.last().map_or("", String::as_str);
                let new = sentinel.machine.conf().rewrite(old);
                sentinel.files.push(new);
            }
            SentinelAction::Connect { link, address, purpose } => {
                self.serial += 1;
                let Some(server) = self.host_of(&address) else { return };
                let proxy = self.network.proxy_of(server);
                let (at_client, at_server) = proxy.endpoints(self.serial);
                let connection = Connection {
                    proxy,
                    at_server,
                    at_client,
                    client: host,
                    link,
                    server,
                    accepted_by: None,
                    purpose,
                    opened_ms: self.now_ms,
                    to_server: VecDeque::new(),
                    to_client: VecDeque::new(),
                };
                let id = self.serial;
                self.connections.insert(id, connection);
                self.links.insert((host, link), id);
                let delay_ms = self.delay_ms();
                self.push(delay_ms, SimEvent::Connect { connection: id });
            }
            SentinelAction::Send { link, command } => {
                if let Some(&id) = self.links.get(&(host, link)) {
                    self.send(id, true, Message::Command(command));
                }
            }
            SentinelAction::Close { link } => {
                if let Some(&id) = self.links.get(&(host, link)) {
                    self.forget(id);
                }
            }
            SentinelAction::Emit { channel, text, .. } => self.trace(host, &format!("{channel} {text}")),
            SentinelAction::Log { text, .. } => self.trace(host, &text),
            _ => {}
        }
    }

    fn save_voter(&mut self, host: Host) {
        let Some(state) = self.machine(host).and_then(SentinelMachine::voter_state) else { return };
        let (server, member) = (host - self.servers, self.members[host - self.servers].clone());
        self.files_mut(host).push(member.file_text(&state));
        if !member.is_witness() && !self.server(server).watch.is_member() {
            self.server_mut(server).watch.join(&member.group);
        }
    }

    /// Removes a connection that its client has closed or abandoned.
    fn forget(&mut self, id: u64) {
        let Some(connection) = self.connections.get(&id) else { return };
        self.links.remove(&(connection.client, connection.link));
        self.end_at_server(id, connection.proxy.passes_on(CloseKind::Broken));
        self.connections.remove(&id);
    }

    /// Closes the server side of a connection, and notifies the server process that accepted it.
    fn end_at_server(&mut self, id: u64, end: CloseKind) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        let (now_ms, host, link) = (self.now_ms, connection.server, connection.at_server);
        if connection.accepted_by.take() == Some(self.started(host)) && host < self.servers {
            self.server_mut(host).watch.link_ended(now_ms, link, end);
        }
    }

    /// Closes the connections from `clients` to `host`. Both sides see the same kind of close, `end`.
    pub(super) fn cut(&mut self, host: Host, clients: &[Host], end: CloseKind) {
        let is_cut =
            |c: &Connection| c.server == host && clients.contains(&c.client) && c.accepted_by.is_some();
        let cut = self.connections.iter().filter(|(_, connection)| is_cut(connection));
        for id in cut.map(|(id, _)| *id).collect::<Vec<u64>>() {
            self.end_at_server(id, end);
            self.send(id, false, Message::Ended(end));
        }
    }

    /// Notifies the client that the server side has closed the connection.
    fn end_at_client(&mut self, id: u64, end: CloseKind) {
        let Some(connection) = self.connections.get(&id) else { return };
        self.send(id, false, Message::Ended(connection.proxy.passes_on(end)));
    }

    fn delay_ms(&mut self) -> i64 {
        if self.rng.u8(..) == 0 { self.rng.i64(1..400) } else { self.rng.i64(1..4) }
    }

    fn send(&mut self, id: u64, to_server: bool, message: Message) {
        let delay_ms = self.delay_ms();
        let Some(connection) = self.connections.get_mut(&id) else { return };
        let queue = if to_server { &mut connection.to_server } else { &mut connection.to_client };
        queue.push_back(message);
        self.push(delay_ms, SimEvent::Arrival { connection: id, at_server: to_server });
    }

    pub(super) fn can_reach(&self, from: Host, to: Host) -> bool {
        !self.blocked.contains(&(from, to))
    }

    /// Processes a connection attempt.
    fn connect(&mut self, id: u64) {
        let Some(connection) = self.connections.get(&id) else { return };
        let (client, server, link) = (connection.client, connection.server, connection.link);
        let waited_ms = self.now_ms - connection.opened_ms;
        let endpoints = connection.at_client;
        let open =
            self.can_reach(client, server) && self.can_reach(server, client) && !self.network.drops(server);
        // Connections to a paused process still succeed, because the kernel completes the handshake.
        let refused = open && (self.state(server) == HostState::Crashed || self.network.refuses(server));
        if self.nodes[client].state == HostState::Paused || (!open && waited_ms < CONNECT_TIMEOUT_MS) {
            self.push(RETRY_MS, SimEvent::Connect { connection: id });
        } else if !open || refused {
            self.forget(id);
            let end = CloseKind::Broken;
            let event = if refused {
                SentinelInput::ConnectRefused { link }
            } else {
                SentinelInput::LinkDown { link, end }
            };
            self.call(client, |machine, cx| machine.step(cx, event));
        } else {
            if let Some(connection) = self.connections.get_mut(&id) {
                connection.accepted_by = Some(self.nodes[server].started);
            }
            let local_ip = self.address(client).host;
            self.call(client, |machine, cx| {
                machine.step(cx, SentinelInput::LinkUp { link, local_ip, endpoints })
            });
        }
    }

    /// Delivers the next message in one direction of a connection. Retries later if the recipient is unreachable or
    /// paused.
    fn arrive(&mut self, id: u64, at_server: bool) {
        let Some(connection) = self.connections.get(&id) else { return };
        let (client, server, link) = (connection.client, connection.server, connection.link);
        let (from, to) = if at_server { (client, server) } else { (server, client) };
        if !self.can_reach(from, to) || self.nodes[to].state == HostState::Paused {
            return self.push(RETRY_MS, SimEvent::Arrival { connection: id, at_server });
        }
        let Some(connection) = self.connections.get_mut(&id) else { return };
        let queue = if at_server { &mut connection.to_server } else { &mut connection.to_client };
        match queue.pop_front() {
            Some(Message::Command(command)) if connection.accepted_by == Some(self.nodes[server].started) => {
                self.serve(id, server, &command);
            }
            // Drop the command: the process that accepted the connection has closed it or exited.
            Some(Message::Command(_)) => {}
            Some(Message::Reply(reply)) => {
                self.call(client, |machine, cx| machine.step(cx, SentinelInput::Reply { link, reply }));
            }
            Some(Message::Published(text)) => self.call(client, |machine, cx| {
                machine.step(cx, SentinelInput::Hello { link: Some(link), message: text.clone() });
            }),
            Some(Message::Ended(end)) => {
                self.forget(id);
                self.call(client, |machine, cx| machine.step(cx, SentinelInput::LinkDown { link, end }));
            }
            None => {}
        }
    }

    /// Runs a command on a server or on a Sentinel.
    fn serve(&mut self, id: u64, host: Host, command: &[String]) {
        let words: Vec<&str> = command.iter().map(String::as_str).collect();
        let ok = || InstanceReply::Status("OK".to_owned());
        let is_server = host < self.servers;
        let reply = match words[..] {
            ["PING"] => InstanceReply::Status("PONG".to_owned()),
            ["CLIENT", "SETNAME", _] if is_server => {
                let link = self.connections[&id].at_server;
                self.server_mut(host).watch.link_opened(link);
                ok()
            }
            ["INFO"] if is_server => {
                let replicas =
                    Vec::from_iter(self.linked_replicas(host).into_iter().map(|other| self.address(other)));
                InstanceReply::Text(self.server(host).info(self.now_ms, &replicas))
            }
            ["SLAVEOF", "NO", "ONE"] => self.set_master(host, None),
            ["SLAVEOF", master, port] => {
                self.set_master(host, Some(Address::new(master, port.parse().expect("a port"))))
            }
            ["PUBLISH", HelloMessage::CHANNEL, text] if is_server => {
                self.publish(host, self.connections[&id].at_server, text)
            }
            ["PUBLISH", HelloMessage::CHANNEL, text] => {
                self.call(host, |machine, cx| {
                    machine.step(cx, SentinelInput::Hello { link: None, message: text.into() })
                });
                InstanceReply::Integer(1)
            }
            ["CLIENT", "KILL", "TYPE", kind] => {
                let is_killed = |c: &Connection| {
                    c.server == host && (c.purpose == LinkPurpose::Subscription) == (kind == "pubsub")
                };
                let killed = self.connections.iter().filter(|(other, c)| **other != id && is_killed(c));
                for id in killed.map(|(id, _)| *id).collect::<Vec<u64>>() {
                    self.end_at_server(id, CloseKind::Broken);
                    self.end_at_client(id, CloseKind::Broken);
                }
                ok()
            }
            ["SENTINEL", "SENTINELS", _] => self.list_sentinels(host),
            ["SENTINEL", "MASTER", name] => reply_of(
                self.call(host, |machine, cx| machine.master_view(cx, name)).expect("the only master"),
            ),
            ["SENTINEL", "is-master-down-by-addr", ip, port, epoch, candidate] => {
                let address = Address::new(ip, port.parse().expect("a port"));
                let epoch = epoch.parse().expect("an epoch");
                let candidate = Some(candidate).filter(|candidate| *candidate != "*");
                let opinion =
                    self.call(host, |m, cx| m.is_master_down_by_addr(cx, &address, epoch, candidate));
                let (leader, epoch) = opinion.vote.unwrap_or_else(|| ("*".to_owned(), 0));
                let is_down = InstanceReply::Integer(i64::from(opinion.is_down));
                InstanceReply::Array(vec![
                    is_down,
                    InstanceReply::Text(leader),
                    InstanceReply::Integer(epoch as i64),
                ])
            }
            _ => ok(),
        };
        self.send(id, false, Message::Reply(reply));
    }

    /// Handles PUBLISH on a server's connection `link`.
    fn publish(&mut self, host: Host, link: EndpointsDigest, text: &str) -> InstanceReply {
        let (now_ms, server) = (self.now_ms, self.server_mut(host));
        match SentinelMessage::parse(text).expect("a valid message") {
            SentinelMessage::Notice(notice) => {
                let link = server.watch.notice(now_ms, notice, Some(link));
                return InstanceReply::Text(server.watch_state(now_ms).for_sentinel(link).to_string());
            }
            SentinelMessage::Capability(capability) => server.watch.capability(&capability, Some(link)),
            SentinelMessage::Hello(hello) => {
                server.watch.hello(link, hello.id);
                self.deliver(host, text);
            }
        }
        InstanceReply::Integer(1)
    }

    /// Sends a message to the subscribers of a server's hello channel.
    pub(super) fn deliver(&mut self, host: Host, text: &str) {
        let subscribers = self.connections.iter().filter(|(_, c)| {
            c.server == host && c.purpose == LinkPurpose::Subscription && c.accepted_by.is_some()
        });
        for id in subscribers.map(|(id, _)| *id).collect::<Vec<u64>>() {
            self.send(id, false, Message::Published(text.to_owned()));
        }
    }

    fn set_master(&mut self, host: Host, master: Option<Address>) -> InstanceReply {
        let now_ms = self.now_ms;
        self.last_sent[host] = self.server(host).data;
        self.server_mut(host).replicate(master, now_ms);
        self.note_writers();
        InstanceReply::Status("OK".to_owned())
    }

    pub(super) fn pause(&mut self, host: Host) {
        if self.nodes[host].state == HostState::Running {
            self.nodes[host].state = HostState::Paused;
        }
    }

    /// Resumes a paused process, or starts a new one after a crash.
    pub(super) fn repair(&mut self, host: Host, old_file: bool) {
        match self.nodes[host].state {
            HostState::Running => {}
            HostState::Paused => self.nodes[host].state = HostState::Running,
            HostState::Crashed => self.restart(host, old_file),
        }
    }

    pub(super) fn crash(&mut self, host: Host) {
        if self.nodes[host].state == HostState::Crashed {
            return;
        }
        self.nodes[host].state = HostState::Crashed;
        self.nodes[host].started += 1;
        self.trace(host, "crashes");
        self.checker.ended(host);
        if self.servers().contains(&host) {
            let now_ms = self.now_ms;
            self.server_mut(host).save_record(now_ms);
            self.last_sent[host] = self.server(host).data;
            self.servers().for_each(|replica| self.receive(replica));
        }
        let own = self.links.iter().filter(|((client, _), _)| *client == host);
        own.map(|(_, id)| *id).collect::<Vec<u64>>().into_iter().for_each(|id| self.forget(id));
        let others = self.connections.iter().filter(|(_, c)| c.server == host && c.accepted_by.is_some());
        for (id, is_read) in others.map(|(id, c)| (*id, c.to_server.is_empty())).collect::<Vec<_>>() {
            self.end_at_client(id, if is_read { CloseKind::Closed } else { CloseKind::Broken });
        }
    }

    /// Starts a process with its latest configuration file or, if `old_file` is set, a random earlier version.
    fn restart(&mut self, host: Host, old_file: bool) {
        let chosen = self.rng.usize(..);
        match &mut self.nodes[host].process {
            Process::Server(server) => {
                let old = server.old_masters.get(chosen % server.old_masters.len().max(1)).cloned();
                server.master = old.filter(|_| old_file).unwrap_or_else(|| server.master.clone());
                let dirs = [Dir::Intact, Dir::Intact, Dir::Behind(20), Dir::WithoutData, Dir::Lost];
                let dir = dirs[self.rng.usize(..dirs.len())];
                self.start_server(host, dir);
            }
            Process::Sentinel(sentinel) => {
                let last = sentinel.files.len() - 1;
                let file = if old_file { chosen % (last + 1) } else { last };
                let text = sentinel.files[file].clone();
                let conf = SentinelConf::parse(&text, |_| true).expect("a file that a Sentinel has written");
                sentinel.files.push(text);
                self.start_sentinel(host, |cx| SentinelMachine::new(cx, conf, SENTINEL_PORT, None));
            }
        }
    }

    /// Starts a Sentinel that has crashed.
    pub(super) fn start_sentinel(&mut self, host: Host, new: impl FnOnce(&mut Cx<'_>) -> SentinelMachine) {
        self.nodes[host].state = HostState::Running;
        self.call(host, |machine, cx| *machine = new(cx));
        self.push(0, SimEvent::Tick { host, started: self.started(host) });
    }

    /// Starts a server that has crashed.
    pub(super) fn start_server(&mut self, host: Host, dir: Dir) {
        self.trace(host, &format!("starts with {dir:?}"));
        self.nodes[host].state = HostState::Running;
        if let Process::Server(server) = &mut self.nodes[host].process {
            server.start(random_id(&mut self.rng), &self.addresses[host], self.now_ms, dir, &self.writes);
        }
    }

    /// Resets a crashed Sentinel's sentinel.conf to the initial version that the operator wrote.
    pub(super) fn lose_sentinel_conf(&mut self, host: Host) {
        if let Process::Sentinel(sentinel) = &mut self.nodes[host].process {
            sentinel.files = vec![self.first_conf.rewrite("").replace("sentinel config-epoch", "#")];
        }
    }

    fn trace(&self, host: Host, text: &str) {
        if self.verbose {
            println!("{:>8} {}: {text}", self.now_ms - START_MS, self.address(host));
        }
    }

    /// Shifts the wall clock of a Sentinel's host by `change_ms`.
    pub(super) fn set_clock(&mut self, host: Host, change_ms: i64) {
        if let Process::Sentinel(sentinel) = &mut self.nodes[host].process {
            sentinel.clock_error_ms += change_ms;
        }
    }

    pub(super) fn set_priority(&mut self, host: Host, priority: i64) {
        self.server_mut(host).priority = priority;
    }

    /// Returns why the hosts have not converged, or `None` if all running Sentinels report the same writable master and
    /// all other running servers replicate from it.
    pub(super) fn unsettled(&self) -> Option<String> {
        let running = |host: &Host| self.nodes[*host].state == HostState::Running;
        let mut named = BTreeSet::new();
        for machine in self.sentinels().filter(running).filter_map(|host| self.machine(host)) {
            if machine.failover_epoch(MASTER_NAME).is_some() {
                return Some(format!("{} performs a failover", machine.my_id()));
            }
            named.extend(machine.master_address(MASTER_NAME));
        }
        let [master] = named.iter().collect::<Vec<_>>()[..] else {
            return Some(format!("Sentinels name {named:?}"));
        };
        if !self.host_of(master).is_some_and(|host| self.is_running(host)) {
            return Some(format!("the master {master} is not running"));
        }
        for host in self.servers().filter(running) {
            let server = self.server(host);
            let is_master = self.address(host) == **master;
            let correct = if is_master {
                server.accepts_writes(self.now_ms)
            } else {
                server.master.as_ref() == Some(*master) && server.is_linked()
            };
            if !correct {
                return Some(format!(
                    "the master is {master}, and host {host} replicates {:?}",
                    server.master
                ));
            }
        }
        None
    }
}

fn random_id(rng: &mut fastrand::Rng) -> String {
    (0..40).map(|_| rng.digit(16)).collect()
}
