//! A running cluster: a connection to each node, and each node's view of the cluster.

use client::topology::{ClusterNode, TopologyView};
use client::{Address, Client, ClientError, ConnectConfig, InfoReply, Value};
use std::collections::{BTreeMap, BTreeSet};
use survey::migration::MigrationStatus;
use survey::{DeploymentSurvey, Error, InSyncStatus, PollScope, ReplicationMode, SyncReplicationInfo};

/// The number of commands that are sent before their replies are read.
const PIPELINE_MAX: usize = 1024;

/// The number of extra connections used for SETSLOT on a Valkey node.
const LANES: usize = 32;

/// A reachable cluster node.
pub struct ConnectedNode {
    /// The node's own line in CLUSTER NODES, with the address at which it answers.
    pub node: ClusterNode,
    pub view: TopologyView,
    pub client: Client,
    /// The configuration directives that the current operation will set on this node but has not set yet. Only a new,
    /// empty master has any. They override the node's actual values, so that the plan reflects its future
    /// configuration.
    pub planned: BTreeMap<String, String>,
    /// Extra connections over which [`ConnectedNode::set_slots`] spreads its commands.
    lanes: Vec<Client>,
}

impl ConnectedNode {
    /// Connects to a node that must run in cluster mode.
    pub fn connect_checked(address: &Address, auth: &ConnectConfig) -> Result<ConnectedNode, Error> {
        let mut client = Client::open(address, auth)?;
        if !client.info()?.is_in_cluster() {
            return Err(Error::refused(
                address,
                "is not a cluster node: its redis.conf is missing 'cluster-enabled yes'",
            ));
        }
        ConnectedNode::of(client)
    }

    /// Connects to whichever node answers at `address`. The caller is responsible for checking the node ID.
    pub fn connect(address: &Address, auth: &ConnectConfig) -> Result<ConnectedNode, Error> {
        ConnectedNode::of(Client::discover(address, auth).map_err(|error| error.at(address))?)
    }

    pub fn of(mut client: Client) -> Result<ConnectedNode, Error> {
        let view = view_of(&mut client)?;
        ConnectedNode::with_view(client, view)
    }

    fn with_view(client: Client, view: TopologyView) -> Result<ConnectedNode, Error> {
        Ok(ConnectedNode {
            node: own_line(&view, client.address())?,
            view,
            client,
            planned: BTreeMap::new(),
            lanes: Vec::new(),
        })
    }

    /// Reads CLUSTER NODES again.
    pub fn refresh(&mut self) -> Result<(), Error> {
        self.view = view_of(&mut self.client)?;
        self.node = own_line(&self.view, self.client.address())?;
        Ok(())
    }

    pub fn request<A: AsRef<[u8]>>(&mut self, args: &[A]) -> Result<Value, Error> {
        Ok(self.client.request(args)?)
    }

    /// Returns INFO, which is empty if the command is renamed or forbidden.
    pub fn info_if_allowed(&mut self) -> Result<InfoReply, Error> {
        match self.client.info() {
            Err(error) if error.cause.is_unavailable() => Ok(InfoReply::default()),
            info => Ok(info?),
        }
    }

    /// Returns the synchronous replication state. A node that does not report one is treated as asynchronous.
    pub fn in_sync(&mut self) -> SyncReplicationInfo {
        let reply = self.client.call(&["INFO", "replication"]);
        reply.map(|reply| SyncReplicationInfo::of(&InfoReply::parse(&reply.text()))).unwrap_or_default()
    }

    /// Whether the node or its shard uses synchronous replication.
    pub fn is_synchronous(&mut self) -> bool {
        match self.planned.get("replication-mode") {
            Some(mode) => mode == ReplicationMode::Sync.name(),
            None => self.in_sync().is_used(),
        }
    }

    /// Returns the value of a numeric directive, or 0 if it cannot be read, for example because ACLs forbid it.
    pub fn setting(&mut self, name: &str) -> usize {
        if let Some(value) = self.planned.get(name) {
            return value.parse().unwrap_or(0);
        }
        let reply = self.request(&["CONFIG", "GET", name]).ok();
        reply.and_then(|reply| InfoReply::from_pairs(&reply).number(name)).unwrap_or(0) as usize
    }

    /// Returns `min-replicas-to-write`, or 0 if `min-replicas-max-lag` disables it.
    pub fn replicas_to_write(&mut self) -> usize {
        if self.setting("min-replicas-max-lag") > 0 { self.setting("min-replicas-to-write") } else { 0 }
    }

    /// Returns the number of replicas that this node needs to accept writes as a master.
    pub fn needed_replicas(&mut self) -> usize {
        let members = if self.is_synchronous() { self.setting("min-sync-replicas") } else { 0 };
        members.max(self.replicas_to_write())
    }

    /// Whether this master refuses writes because of `min-sync-replicas` or `min-replicas-to-write`.
    pub fn lacks_replicas(&mut self) -> bool {
        if !self.planned.is_empty() {
            return self.needed_replicas() > 0;
        }
        let Ok(reply) = self.client.call(&["INFO", "replication"]) else { return false };
        let info = InfoReply::parse(&reply.text());
        let good = info.number("min_slaves_good_slaves").filter(|_| info.is_master());
        SyncReplicationInfo::of(&info).status == InSyncStatus::TooFew
            || good.is_some_and(|good| good < self.replicas_to_write() as u64)
    }

    /// Returns the running and the recent atomic migrations. A node that cannot migrate atomically replies with an error.
    pub fn migrations(&mut self) -> Result<Vec<MigrationStatus>, Error> {
        Ok(MigrationStatus::parse_all(&self.request(&["CLUSTER", "GETSLOTMIGRATIONS"])?))
    }

    /// Sends commands without waiting for each reply. Error replies are [`Value::Error`].
    pub fn pipeline<A: AsRef<[u8]>>(
        &mut self,
        commands: impl IntoIterator<Item = impl AsRef<[A]>>,
    ) -> Result<Vec<Value>, Error> {
        let connection = self.client.connection();
        let address = &self.node.address;
        let mut commands = commands.into_iter().peekable();
        let mut replies = Vec::new();
        while commands.peek().is_some() {
            let mut count = 0;
            for command in commands.by_ref().take(PIPELINE_MAX) {
                connection.queue(command.as_ref());
                count += 1;
            }
            replies.extend(connection.exchange(count).map_err(|error| error.at(address))?);
        }
        Ok(replies)
    }

    /// Sends commands in a pipeline and returns their replies. Fails with the first error reply, if there is one.
    pub fn request_all<A: AsRef<[u8]>>(
        &mut self,
        commands: impl IntoIterator<Item = impl AsRef<[A]>>,
    ) -> Result<Vec<Value>, Error> {
        let replies = self.pipeline(commands)?;
        replies.iter().find_map(Value::error).map_or(Ok(replies), |text| Err(self.refusal(text)))
    }

    /// Sends `CLUSTER SUBCOMMAND slot REST…` for each slot.
    pub fn for_slots(&mut self, subcommand: &str, slots: &[u16], rest: &[&str]) -> Result<Vec<Value>, Error> {
        let numbers: Vec<String> = slots.iter().map(u16::to_string).collect();
        self.request_all(numbers.iter().map(|slot| [&["CLUSTER", subcommand, slot], rest].concat()))
    }

    pub fn set_slots(&mut self, slots: &[u16], state: &[&str]) -> Result<(), Error> {
        if self.lanes.is_empty() {
            return self.for_slots("SETSLOT", slots, state).map(drop);
        }
        let address = &self.node.address;
        let mut refusal = None;
        for round in slots.chunks(self.lanes.len()) {
            for (lane, slot) in self.lanes.iter_mut().zip(round) {
                lane.connection().queue(&[&["CLUSTER", "SETSLOT", &slot.to_string()], state].concat());
                lane.connection().flush().map_err(|error| error.at(address))?;
            }
            for lane in &mut self.lanes[..round.len()] {
                refusal = refusal.or(lane.connection().reply().map_err(|error| error.at(address))?.error());
            }
        }
        refusal.map_or(Ok(()), |text| Err(self.refusal(text)))
    }

    /// Opens extra connections for bulk SETSLOT. Valkey blocks each SETSLOT until its replicas acknowledge it, so the
    /// commands can overlap only on separate connections.
    pub fn open_lanes(&mut self, auth: &ConnectConfig) {
        let waits = |info: client::InfoReply| {
            !info.text("valkey_version").is_empty()
                && info.number("connected_slaves").is_some_and(|count| count > 0)
        };
        if self.lanes.is_empty() && self.client.info().is_ok_and(waits) {
            self.lanes = (0..LANES).map_while(|_| Client::connect(&self.node.address, auth).ok()).collect();
        }
    }

    /// Converts an error reply into an error with this node's address.
    pub fn refusal(&self, text: String) -> Error {
        ClientError::Reply(text).at(&self.node.address).into()
    }

    pub fn is_state_ok(&mut self) -> Result<bool, Error> {
        Ok(self.client.cluster_info()?.text("cluster_state") == "ok")
    }

    pub fn knows_master(&self, id: &str) -> bool {
        self.view.by_id(id).is_some_and(ClusterNode::is_master)
    }
}

/// Fails if an address leads to several nodes, as a load balancer does. An unreachable address is not an error.
pub fn require_one_node(address: &Address, auth: &ConnectConfig) -> Result<(), Error> {
    if Client::is_load_balancer(address, auth).unwrap_or(false) {
        return Err(Error::refused(
            address,
            "leads to several nodes, like a load balancer. Pass the node's own address",
        ));
    }
    Ok(())
}

/// Sends CLUSTER NODES to a node and parses the reply.
pub fn view_of(client: &mut Client) -> Result<TopologyView, Error> {
    let text = client.request(&["CLUSTER", "NODES"])?.text();
    TopologyView::parse(&text, client.address()).ok_or_else(|| Error::invalid_view(client.address()))
}

fn own_line(view: &TopologyView, address: &Address) -> Result<ClusterNode, Error> {
    let node =
        view.myself().ok_or_else(|| Error::not_ready(address, "is missing from its own CLUSTER NODES"))?;
    Ok(ClusterNode { address: address.clone(), ..node.clone() })
}

/// A known cluster node that could not be reached or queried.
pub struct UnreachableNode {
    /// The node's CLUSTER NODES entry, from whichever member reports the highest config epoch for it.
    pub node: ClusterNode,
    pub error: Error,
}

impl UnreachableNode {
    pub fn is_loading(&self) -> bool {
        matches!(&self.error, Error::Node(error) if error.cause.code() == "LOADING")
    }
}

pub struct ConnectedCluster {
    /// The reachable nodes: first the seed, then the rest in the order of the seed's CLUSTER NODES.
    pub members: Vec<ConnectedNode>,
    pub absent: Vec<UnreachableNode>,
    pub auth: ConnectConfig,
    /// Whether this is a test cluster whose data may be lost. If so, migrations skip the check that neither master has
    /// restarted without keys that another node in its shard still holds.
    pub is_disposable: bool,
    /// The node IDs in each shard when the cluster was first loaded. If a master later becomes unreachable, they
    /// identify the replica that has replaced it.
    first_shards: Vec<Vec<String>>,
}

impl ConnectedCluster {
    /// Connects to all nodes of a cluster, starting from a user-supplied address, which may be a load balancer.
    pub fn enter(address: &Address, auth: &ConnectConfig) -> Result<ConnectedCluster, Error> {
        ConnectedCluster::load(&Client::resolve_seed(address, auth)?, auth)
    }

    /// Discovers and connects to the nodes that `seed` knows. The seed's view may be stale, so nodes and addresses
    /// known only to other members are added.
    pub fn load(seed: &Address, auth: &ConnectConfig) -> Result<ConnectedCluster, Error> {
        let mut survey = DeploymentSurvey::of_cluster(seed, auth, PollScope::Slots)?;
        let mut member_at = |address: &Address| match survey.take_connection(address)? {
            Some((client, view)) => ConnectedNode::with_view(client, view),
            None => ConnectedNode::connect(address, auth),
        };
        let mut cluster = ConnectedCluster::from_members(vec![member_at(seed)?], auth);
        let mut tried = BTreeSet::new();
        let mut observer = 0;
        while let Some(member) = cluster.members.get(observer) {
            let mut others = member.view.nodes.clone();
            let is_trusted = observer == 0 || cluster.is_known_to(member);
            others.retain(|node| is_trusted && !node.is("handshake") && cluster.find(&node.id).is_none());
            others.retain(|node| tried.insert((node.id.clone(), node.address.clone())));
            others.sort_by_key(|node| node.position);
            for node in others {
                let mut reached = reach(&node, &mut member_at);
                if observer > 0 && reached.as_ref().is_ok_and(|member| !cluster.is_known_to(member)) {
                    if node.slots.is_empty() {
                        // Skip this node: it has left the cluster, and the member that still lists it missed the
                        // removal.
                        continue;
                    }
                    reached = Err(Error::not_ready(&node.address, "does not know this cluster"));
                }
                match reached {
                    Ok(member) => {
                        cluster.absent.retain(|absent| absent.node.id != node.id);
                        cluster.members.push(member);
                    }
                    Err(_) if cluster.nodes().any(|known| known.id == node.id) => {}
                    Err(error) => cluster.absent.push(UnreachableNode { node, error }),
                }
            }
            observer += 1;
        }
        cluster.update_absent();
        let shard = |master: &ClusterNode| {
            let replicas = cluster.nodes().filter(|node| node.master.as_ref() == Some(&master.id));
            replicas.chain([master]).map(|node| node.id.clone()).collect()
        };
        cluster.first_shards = cluster.nodes().filter(|node| node.is_master()).map(shard).collect();
        Ok(cluster)
    }

    /// Whether `member` knows any other node in this cluster. A node that was reset does not, and may have joined
    /// another cluster.
    pub fn is_known_to(&self, member: &ConnectedNode) -> bool {
        self.nodes().any(|node| node.id != member.node.id && member.view.by_id(&node.id).is_some())
    }

    /// Updates each absent node to its newest CLUSTER NODES entry, keeping the address that was tried.
    fn update_absent(&mut self) {
        for UnreachableNode { node, .. } in &mut self.absent {
            for member in &self.members {
                if let Some(line) =
                    member.view.by_id(&node.id).filter(|line| line.config_epoch > node.config_epoch)
                {
                    *node = ClusterNode { address: node.address.clone(), ..line.clone() };
                }
            }
        }
    }

    /// Returns each member's CLUSTER NODES entry for node `id`.
    pub fn lines_of<'a>(&'a self, id: &'a str) -> impl Iterator<Item = &'a ClusterNode> {
        self.members.iter().filter_map(move |member| member.view.by_id(id))
    }

    /// Builds a `ConnectedCluster` from connected nodes, which need not know each other yet.
    pub fn from_members(members: Vec<ConnectedNode>, auth: &ConnectConfig) -> ConnectedCluster {
        ConnectedCluster {
            members,
            absent: Vec::new(),
            auth: auth.clone(),
            is_disposable: false,
            first_shards: Vec::new(),
        }
    }

    /// Reconnects to the cluster. The new seed is the first node that answers and still has the same ID.
    pub fn reload(&mut self) -> Result<(), Error> {
        let mut known =
            self.nodes().map(|node| reach(node, |address| ConnectedNode::connect(address, &self.auth)));
        let first = known.next().expect("a cluster has its first member");
        let seed = first.or_else(|error| known.find_map(Result::ok).ok_or(error))?;
        drop(known);
        ConnectedCluster { members: self.members, absent: self.absent, .. } =
            ConnectedCluster::load(&seed.node.address, &self.auth)?;
        Ok(())
    }

    /// Returns the members, and then the absent nodes.
    pub fn nodes(&self) -> impl Iterator<Item = &ClusterNode> {
        self.members.iter().map(|member| &member.node).chain(self.absent.iter().map(|absent| &absent.node))
    }

    /// Borrows two members mutably. Requires: the indexes differ.
    pub fn pair(&mut self, source: usize, target: usize) -> [&mut ConnectedNode; 2] {
        self.members.get_disjoint_mut([source, target]).expect("source and target are different members")
    }

    pub fn node(&self, member: usize) -> &ClusterNode {
        &self.members[member].node
    }

    pub fn find(&self, id: &str) -> Option<usize> {
        self.members.iter().position(|member| member.node.id.eq_ignore_ascii_case(id))
    }

    pub fn find_master(&self, id: &str) -> Option<usize> {
        self.find(id).filter(|&member| self.node(member).is_master())
    }

    pub fn masters(&self) -> Vec<usize> {
        (0..self.members.len()).filter(|&member| self.node(member).is_master()).collect()
    }

    pub fn slots_of(&self, masters: &[usize]) -> Vec<Vec<u16>> {
        masters.iter().map(|&master| self.node(master).each_slot().collect()).collect()
    }

    pub fn replicas_of(&self, id: &str) -> Vec<usize> {
        (0..self.members.len()).filter(|&member| self.node(member).master.as_deref() == Some(id)).collect()
    }

    /// Returns the member index of master `id`, or of the master that has replaced it.
    pub fn successor(&self, id: &str) -> Option<usize> {
        if let Some(member) = self.find(id) {
            return self.find_master(self.node(member).master.as_deref().unwrap_or(id));
        }
        let shard = self.first_shards.iter().find(|shard| shard.iter().any(|other| other == id))?;
        self.masters().into_iter().find(|&master| shard.contains(&self.node(master).id))
    }

    /// Returns, for each slot, the member index of a master that claims it.
    pub fn claims(&self) -> Vec<Option<usize>> {
        let mut claims = vec![None; protocol::SLOT_COUNT];
        for master in self.masters() {
            self.node(master).each_slot().for_each(|slot| claims[usize::from(slot)] = Some(master));
        }
        claims
    }

    pub fn uncovered(&self) -> Vec<u16> {
        (0..).zip(self.claims()).filter(|(_, claim)| claim.is_none()).map(|(slot, _)| slot).collect()
    }

    /// Returns the slots that are migrating or importing on any member, in ascending order.
    pub fn open_slots(&self) -> Vec<u16> {
        let open = self.members.iter().flat_map(|member| &member.node.open_slots).map(|open| open.slot);
        open.collect::<BTreeSet<u16>>().into_iter().collect()
    }

    pub fn agrees_about_slots(&self) -> bool {
        let owners = self.members[0].view.owners();
        self.members[1..].iter().all(|member| member.view.owners() == owners)
    }

    /// Returns a member's entry as other nodes list it in CLUSTER NODES. Use this to get an address that other nodes
    /// can reach: the address that we connected to, such as `localhost`, may work only from this host.
    pub fn as_known(&self, member: usize) -> &ClusterNode {
        let node = self.node(member);
        self.lines_of(&node.id).find(|line| !line.is("myself") && !line.is("noaddr")).unwrap_or(node)
    }

    pub fn refresh(&mut self) -> Result<(), Error> {
        self.members.iter_mut().try_for_each(ConnectedNode::refresh)
    }
}

/// Connects to a node by IP address, falling back to its host name.
fn reach(
    node: &ClusterNode,
    mut member_at: impl FnMut(&Address) -> Result<ConnectedNode, Error>,
) -> Result<ConnectedNode, Error> {
    if node.is("noaddr") {
        return Err(Error::Unhealthy(format!("the address of node {} is unknown", node.id)));
    }
    let mut at = |address: &Address| match member_at(address)? {
        member if member.node.id == node.id => Ok(member),
        _ => Err(Error::not_ready(address, format!("is a different node from {}", node.id))),
    };
    at(&node.address).or_else(|error| match &node.hostname {
        Some(name) => at(&Address::new(name, node.address.port)).map_err(|_| error),
        None => Err(error),
    })
}
