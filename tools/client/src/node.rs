//! An authenticated connection to one node, for tools that expect their commands to succeed.

use crate::address::{Address, Endpoint};
use crate::connection::Connection;
use crate::error::{ClientError, NodeError, Refusable, Refusal};
use crate::identity::{KnownNodes, NodeIdentity};
use crate::info::{InfoReply, field};
use crate::server_info::ServerRole;
use crate::socket::{SocketOptions, Timeouts};
use crate::tls::TlsClientConfig;
use protocol::Value;
use std::time::Duration;

/// The maximum number of connections opened to reach a specific node through a load balancer. With six nodes, the
/// chance that every attempt misses is about 1 in 100,000.
const ATTEMPTS_MAX: usize = 64;
/// The number of connections opened to detect a load balancer.
const SAMPLES: usize = 12;
/// The connect timeout for a node's alternative addresses, which may be unreachable from our network.
const DETOUR_TIMEOUT: Duration = Duration::from_secs(1);

/// How to connect and log in to the nodes of a deployment.
#[derive(Clone, Default, Debug)]
pub struct ConnectConfig {
    /// The ACL user, or `None` for the default user.
    pub user: Option<Vec<u8>>,
    pub password: Option<Vec<u8>>,
    pub socket: SocketOptions,
    /// If set, records which node answered at each address, and every later connection verifies that it has reached the
    /// same node.
    pub known_nodes: Option<KnownNodes>,
    /// Whether to ask Balas to report the addresses that nodes use among themselves. The client-facing addresses are
    /// unreachable from inside a container with mapped ports.
    pub wants_internal_addresses: bool,
}

impl ConnectConfig {
    pub fn new(password: Option<String>, tls: Option<TlsClientConfig>) -> ConnectConfig {
        ConnectConfig {
            socket: SocketOptions { tls, ..SocketOptions::default() },
            ..ConnectConfig::default()
        }
        .with_password(password)
    }

    pub fn with_user(self, user: Option<String>) -> ConnectConfig {
        ConnectConfig { user: user.map(String::into_bytes), ..self }
    }

    pub fn with_password(self, password: Option<String>) -> ConnectConfig {
        ConnectConfig { password: password.map(String::into_bytes), ..self }
    }

    /// Enables node verification for all connections made with this `ConnectConfig` or its clones.
    pub fn verifying(self) -> ConnectConfig {
        ConnectConfig { known_nodes: Some(KnownNodes::default()), ..self }
    }

    /// Returns a copy that waits at most `limit` for a connection or a reply.
    pub fn with_timeout(&self, limit: Duration) -> ConnectConfig {
        let mut auth = self.clone();
        auth.socket.timeouts = Timeouts { connect: Some(limit), io: Some(limit) };
        auth
    }

    /// Returns the AUTH command to send, if any.
    pub fn command(&self) -> Option<Vec<&[u8]>> {
        match (&self.user, &self.password) {
            (Some(user), password) => Some(vec![b"AUTH", user, password.as_deref().unwrap_or_default()]),
            (None, Some(password)) => Some(vec![b"AUTH", password]),
            (None, None) => None,
        }
    }
}

pub struct Client {
    address: Address,
    connection: Connection,
}

impl Client {
    /// Connects and authenticates. If [`ConnectConfig::known_nodes`] is set, guarantees that the connection reaches the same
    /// node as earlier connections to this address, or fails with [`ClientError::OtherNode`].
    pub fn connect(address: &Address, auth: &ConnectConfig) -> Result<Client, ClientError> {
        Client::find(address, auth)?.map_err(|_| ClientError::OtherNode)
    }

    /// Like [`Client::connect`], but if the node previously seen at this address is gone, accepts and remembers the one
    /// that answers now.
    pub fn discover(address: &Address, auth: &ConnectConfig) -> Result<Client, ClientError> {
        Ok(Client::find(address, auth)?.unwrap_or_else(|other| {
            let (client, identity) = *other;
            if let Some(known) = &auth.known_nodes {
                known.replace(address, identity.clone());
            }
            client
        }))
    }

    /// Connects to the node previously seen at `address`. The inner error holds a connection to a different node that
    /// answered instead.
    fn find(
        address: &Address,
        auth: &ConnectConfig,
    ) -> Result<Result<Client, Box<(Client, NodeIdentity)>>, ClientError> {
        let Some(known) = &auth.known_nodes else { return Client::log_in(address, auth).map(Ok) };
        let (client, found) = Client::identified(address, auth, known.get(address).as_ref())?;
        let Err(bound) = known.confirm(address, &found) else { return Ok(Ok(client)) };
        // A different node answered. If it announces this address as its own, it has replaced the expected node.
        // Otherwise the address may be a load balancer, so try the expected node's other addresses, and then reconnect
        // repeatedly in the hope of being routed to it.
        if found.own_address.as_ref() != Some(address) {
            let others = known.other_addresses(&bound, address);
            if let Some(client) = others.iter().find_map(|other| Client::detour(other, auth, &bound)) {
                return Ok(Ok(Client { address: address.clone(), ..client }));
            }
            for _ in 0..ATTEMPTS_MAX {
                let (client, found) = Client::identified(address, auth, Some(&bound))?;
                if known.confirm(address, &found).is_ok() {
                    return Ok(Ok(client));
                }
            }
        }
        Ok(Err(Box::new((client, found))))
    }

    /// Connects to an alternative address, and returns the connection if it leads to `node`.
    fn detour(address: &Address, auth: &ConnectConfig, node: &NodeIdentity) -> Option<Client> {
        let mut auth = auth.clone();
        auth.socket.timeouts.connect = Some(DETOUR_TIMEOUT);
        let (client, found) = Client::identified(address, &auth, Some(node)).ok()?;
        found.is(node).then_some(client)
    }

    fn identified(
        address: &Address,
        auth: &ConnectConfig,
        bound: Option<&NodeIdentity>,
    ) -> Result<(Client, NodeIdentity), ClientError> {
        let mut client = Client::log_in(address, auth)?;
        let identity = NodeIdentity::read(&mut client.connection, bound)?;
        Ok((client, identity))
    }

    /// Whether connections to an address reach different nodes. Does not detect a load balancer with sticky sessions.
    pub fn is_load_balancer(address: &Address, auth: &ConnectConfig) -> Result<bool, ClientError> {
        let (_, first) = Client::identified(address, auth, None)?;
        if first.own_address.as_ref() == Some(address) || !first.is_known() {
            return Ok(false);
        }
        for _ in 0..SAMPLES {
            if !Client::identified(address, auth, Some(&first))?.1.is(&first) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns the seed address to use for a cluster. A load balancer is replaced by the address of one of its nodes,
    /// so that plans and reports name that node. Any other address is kept, because it may be a port forward.
    pub fn resolve_seed(address: &Address, auth: &ConnectConfig) -> Result<Address, NodeError> {
        let node = match Client::identified(address, auth, None) {
            Ok((_, node)) => node,
            // On an error reply, keep the address unchanged instead of failing: the caller may try other credentials,
            // or wait for the node.
            Err(ClientError::Reply(_)) => NodeIdentity::default(),
            Err(error) => return Err(error.at(address)),
        };
        let is_better = |own: &Address| {
            own != address
                && Client::is_load_balancer(address, auth).unwrap_or(false)
                && Client::detour(own, auth, &node).is_some()
        };
        Ok(node.own_address.clone().filter(is_better).unwrap_or_else(|| address.clone()))
    }

    /// Connects to a master. If `address` is a load balancer that also routes to replicas, reconnects until a master
    /// answers and binds the address to that master. Falls back to a replica if no master is found.
    pub fn discover_master(address: &Address, auth: &ConnectConfig) -> Result<Client, NodeError> {
        let mut first = Client::open_any(address, auth)?;
        let Some(known) = &auth.known_nodes else { return Ok(first) };
        let is_replica =
            Refusal::split(first.info())?.is_ok_and(|info| info.role() == Some(ServerRole::Replica));
        if is_replica && Client::is_load_balancer(address, auth).unwrap_or(false) {
            for _ in 0..ATTEMPTS_MAX {
                let (mut client, found) =
                    Client::identified(address, auth, None).map_err(|error| error.at(address))?;
                if client.info()?.is_master() {
                    known.replace(address, found);
                    return Ok(client);
                }
            }
        }
        Ok(first)
    }

    /// Connects and authenticates. The password is ignored if the node requires none, so that `REDISCLI_AUTH` can stay
    /// set. A failed login as a named user is always an error, so that no command runs as a different user.
    fn log_in(address: &Address, auth: &ConnectConfig) -> Result<Client, ClientError> {
        let connection = Connection::open(&Endpoint::Tcp(address.clone()), &auth.socket)?;
        let mut client = Client { address: address.clone(), connection };
        if let Some(command) = auth.command() {
            match client.call(&command) {
                Err(error)
                    if auth.user.is_none() && error.code() == "ERR" && !error.is_too_many_clients() => {}
                other => drop(other?),
            }
        }
        if auth.wants_internal_addresses {
            // Ignore an error reply: the node then keeps reporting its client-facing addresses.
            client.connection.call(&["CLIENT", "CAPA", "balas-internal-addresses"])?;
        }
        Ok(client)
    }

    /// Like [`Client::discover`], but errors contain the address of the node.
    pub fn open_any(address: &Address, auth: &ConnectConfig) -> Result<Client, NodeError> {
        Client::discover(address, auth).map_err(|error| error.at(address))
    }

    /// Like [`Client::connect`], but errors contain the address of the node.
    pub fn open(address: &Address, auth: &ConnectConfig) -> Result<Client, NodeError> {
        Client::connect(address, auth).map_err(|error| error.at(address))
    }

    pub fn address(&self) -> &Address {
        &self.address
    }

    pub fn connection(&mut self) -> &mut Connection {
        &mut self.connection
    }

    pub fn into_connection(self) -> Connection {
        self.connection
    }

    /// Sets the time to wait for each reply. `None` means no limit.
    pub fn set_timeout(&mut self, timeout: Option<Duration>) -> Result<(), NodeError> {
        let set = self.connection.socket().set_timeout(timeout);
        set.map_err(|error| ClientError::Lost(error).at(&self.address))
    }

    /// Sends a command and returns its reply. An error reply is an `Err`.
    pub fn call<A: AsRef<[u8]>>(&mut self, args: &[A]) -> Result<Value, ClientError> {
        self.connection.call(args).and_then(without_error)
    }

    /// Pipelines `count` RESP-encoded commands and returns their replies. Error replies are [`Value::Error`].
    ///
    /// Requires: the replies are short. They are read only after all commands are sent.
    pub fn pipeline(&mut self, commands: &[u8], count: usize) -> Result<Vec<Value>, ClientError> {
        self.connection.queue_encoded(commands);
        self.connection.exchange(count)
    }

    /// Like [`Client::call`], but errors contain the address of the node.
    pub fn request<A: AsRef<[u8]>>(&mut self, args: &[A]) -> Result<Value, NodeError> {
        self.call(args).map_err(|error| error.at(&self.address))
    }

    /// Sends a command that the node may lack or forbid.
    pub fn ask<A: AsRef<[u8]>>(&mut self, args: &[A]) -> Refusable<Value> {
        Refusal::split(self.request(args))
    }

    /// Sends each client its command before reading any reply, so that the commands run at the same time. Reads all
    /// replies, even after an error.
    pub fn request_each<'c, A: AsRef<[u8]>>(
        requests: impl IntoIterator<Item = (&'c mut Client, impl AsRef<[A]>)>,
    ) -> Vec<Result<Value, NodeError>> {
        let sent = Vec::from_iter(requests.into_iter().map(|(client, command)| {
            client.connection.queue(command.as_ref());
            (client.connection.flush().map_err(|error| error.at(&client.address)), client)
        }));
        sent.into_iter().map(|(sent, client)| sent.and_then(|()| client.reply())).collect()
    }

    /// Reads the reply to a command that was sent through [`Client::connection`]. An error reply is an `Err`.
    pub fn reply(&mut self) -> Result<Value, NodeError> {
        self.connection.reply().and_then(without_error).map_err(|error| error.at(&self.address))
    }

    /// Returns the value of a directive, or `None` if the server has no such directive.
    pub fn config_get(&mut self, name: &str) -> Refusable<Option<String>> {
        Ok(self.ask(&["CONFIG", "GET", name])?.map(|reply| field(&reply, name).map(Value::text)))
    }

    /// Returns the default sections of INFO.
    pub fn info(&mut self) -> Result<InfoReply, NodeError> {
        Ok(InfoReply::parse(&self.request(&["INFO"])?.text()))
    }

    /// Returns one section of INFO.
    pub fn info_section(&mut self, section: &str) -> Result<InfoReply, NodeError> {
        Ok(InfoReply::parse(&self.request(&["INFO", section])?.text()))
    }

    /// Returns the server's TIME in microseconds, or `None` if the reply is malformed. Unlike the time in INFO, this
    /// reflects clock adjustments made by tests.
    pub fn time_us(&mut self) -> Result<Option<u64>, NodeError> {
        let time = self.request(&["TIME"])?;
        let part = |at: usize| time.items().get(at)?.text().parse::<u64>().ok();
        Ok(part(0).zip(part(1)).and_then(|(seconds, us)| seconds.checked_mul(1_000_000)?.checked_add(us)))
    }

    /// Returns CLUSTER INFO, which has the same format as INFO.
    pub fn cluster_info(&mut self) -> Result<InfoReply, NodeError> {
        Ok(InfoReply::parse(&self.request(&["CLUSTER", "INFO"])?.text()))
    }
}

fn without_error(reply: Value) -> Result<Value, ClientError> {
    reply.error().map_or(Ok(reply), |text| Err(ClientError::Reply(text)))
}
