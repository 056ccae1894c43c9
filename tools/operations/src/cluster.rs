//! [Observes](crate::observed) a running cluster, and keeps a connection to each of its members.

use crate::observed::{AbsentNode, ClusterMember, ObservedCluster};
use client::topology::{ClusterNode, TopologyView};
use client::{Address, Client, ClientError, ConnectConfig, Value};
use common::Error;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use survey::migration::MigrationStatus;
use survey::{DeploymentSurvey, Needs, NodeSample};

/// The number of commands that are sent before their replies are read.
const PIPELINE_MAX: usize = 1024;

/// The number of extra connections used for SETSLOT on a Valkey node.
const LANES: usize = 32;

pub type ConnectedNode = ClusterMember<Client>;
pub type ConnectedCluster = ObservedCluster<Client>;

/// The replies that a node must give to count as a member.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Required {
    AllFacts,
    /// Only CLUSTER NODES, for commands that decide nothing from [`ClusterMember::facts`].
    View,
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
        ConnectedNode::of(Client::open_any(address, auth)?)
    }

    pub fn of(mut client: Client) -> Result<ConnectedNode, Error> {
        let facts = facts_of(&mut client)?;
        ConnectedNode::with_facts(client, facts, Required::AllFacts)
    }

    fn with_facts(
        client: Client,
        facts: Arc<NodeSample>,
        required: Required,
    ) -> Result<ConnectedNode, Error> {
        let has_refused = facts.error.as_ref().is_some_and(ClientError::is_refusal);
        let view = match &facts.view {
            Some(own) if has_refused && required == Required::View => own.view.clone(),
            _ => facts.complete_view(client.address())?.clone(),
        };
        let node = own_line(&view, client.address())?;
        Ok(ConnectedNode { node, view, facts, client, planned: BTreeMap::new(), lanes: Vec::new() })
    }

    /// Reads all of the node's facts again. If that fails, the earlier ones remain.
    pub fn reread(&mut self) -> Result<(), Error> {
        let facts = facts_of(&mut self.client)?;
        self.set_view(facts.complete_view(self.client.address())?.clone())?;
        self.facts = facts;
        Ok(())
    }

    /// Reads only CLUSTER NODES again.
    pub fn refresh(&mut self) -> Result<(), Error> {
        view_of(&mut self.client).and_then(|view| self.set_view(view))
    }

    fn set_view(&mut self, view: TopologyView) -> Result<(), Error> {
        (self.node, self.view) = (own_line(&view, self.client.address())?, view);
        Ok(())
    }

    pub fn request<A: AsRef<[u8]>>(&mut self, args: &[A]) -> Result<Value, Error> {
        Ok(self.client.request(args)?)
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
        for round in slots.chunks(self.lanes.len()) {
            let numbers = Vec::from_iter(round.iter().map(u16::to_string));
            let commands = numbers.iter().map(|slot| [&["CLUSTER", "SETSLOT", slot], state].concat());
            Client::request_each(self.lanes.iter_mut().zip(commands))
                .into_iter()
                .try_for_each(|reply| reply.map(drop))?;
        }
        Ok(())
    }

    /// Opens extra connections for bulk SETSLOT. Valkey blocks each SETSLOT until its replicas acknowledge it, so the
    /// commands can overlap only on separate connections.
    pub fn open_lanes(&mut self, auth: &ConnectConfig) {
        let info = &self.facts.info;
        let waits = !info.text("valkey_version").is_empty() && info.number("connected_slaves") > Some(0);
        if self.lanes.is_empty() && waits {
            self.lanes = (0..LANES).map_while(|_| Client::connect(&self.node.address, auth).ok()).collect();
        }
    }

    /// Returns the databases that have keys. With `cluster-databases`, a cluster can have several.
    pub fn databases(&mut self) -> Result<Vec<u32>, Error> {
        Ok(self.client.info_section("keyspace")?.numbered("db").map(|(db, _)| db).collect())
    }

    /// Runs `work` with a database selected.
    pub fn in_database<T>(
        &mut self,
        db: u32,
        work: impl FnOnce(&mut ConnectedNode) -> Result<T, Error>,
    ) -> Result<T, Error> {
        if db == 0 {
            return work(self);
        }
        self.request(&["SELECT", &db.to_string()])?;
        let result = work(self);
        self.request(&["SELECT", "0"])?;
        result
    }

    /// Returns the number of keys in each slot, in the selected database.
    pub fn count_selected(&mut self, slots: &[u16]) -> Result<Vec<u64>, Error> {
        let replies = self.for_slots("COUNTKEYSINSLOT", slots, &[])?;
        let counts: Option<Vec<u64>> = replies.iter().map(|reply| reply.integer()?.try_into().ok()).collect();
        counts.ok_or_else(|| Error::not_ready(&self.node.address, "did not report its key count"))
    }

    /// Returns the number of keys in each slot, in all databases.
    pub fn count_keys(&mut self, slots: &[u16]) -> Result<Vec<u64>, Error> {
        let databases = self.databases()?;
        self.count_in_databases(&databases, slots)
    }

    /// Returns the number of keys in each slot, summed over `databases`.
    pub fn count_in_databases(&mut self, databases: &[u32], slots: &[u16]) -> Result<Vec<u64>, Error> {
        let mut counts = vec![0u64; slots.len()];
        for &db in databases {
            let more = self.in_database(db, |member| member.count_selected(slots))?;
            counts.iter_mut().zip(more).for_each(|(count, more)| *count = count.saturating_add(more));
        }
        Ok(counts)
    }

    /// Converts an error reply into an error with this node's address.
    pub fn refusal(&self, text: String) -> Error {
        ClientError::Reply(text).at(&self.node.address).into()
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

fn facts_of(client: &mut Client) -> Result<Arc<NodeSample>, Error> {
    let address = client.address().clone();
    let facts = NodeSample::of_cluster_node(&address, &mut |words| client.call(words));
    Ok(Arc::new(facts.map_err(|error| error.at(&address))?))
}

fn own_line(view: &TopologyView, address: &Address) -> Result<ClusterNode, Error> {
    let node =
        view.myself().ok_or_else(|| Error::not_ready(address, "is missing from its own CLUSTER NODES"))?;
    Ok(ClusterNode { address: address.clone(), ..node.clone() })
}

impl ConnectedCluster {
    /// Connects to all nodes of a cluster, starting from a user-supplied address, which may be a load balancer.
    pub fn enter(
        address: &Address,
        auth: &ConnectConfig,
        required: Required,
    ) -> Result<ConnectedCluster, Error> {
        ConnectedCluster::load(&Client::resolve_seed(address, auth)?, auth, required)
    }

    /// Discovers and connects to the nodes that `seed` knows. The seed's view may be stale, so nodes and addresses
    /// known only to other members are added.
    pub fn load(seed: &Address, auth: &ConnectConfig, required: Required) -> Result<ConnectedCluster, Error> {
        let logins = common::DeploymentCredentials::same(auth);
        let mut survey = DeploymentSurvey::read(seed, &logins, Needs::CLUSTER | Needs::CONNECTIONS)?;
        let mut member_at = |address: &Address| match survey.take_connection(address)? {
            Some((client, facts)) => ConnectedNode::with_facts(client, facts, required),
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
                    Err(error) => cluster.absent.push(AbsentNode { node, error }),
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
        cluster.find_received_slots();
        Ok(cluster)
    }

    /// Fills in `received_slots`. A master that cannot count its keys is taken to have none, which keeps the absent
    /// target among the nodes that may have the only copy.
    fn find_received_slots(&mut self) {
        let open = Vec::from_iter(self.absent.iter().flat_map(|absent| self.migrating_to(&absent.node.id)));
        for master in self.members.iter_mut().filter(|member| member.node.is_master() && !open.is_empty()) {
            let foreign = Vec::from_iter(open.iter().copied().filter(|&slot| !master.node.owns(slot)));
            let counts = foreign.iter().zip(master.count_keys(&foreign).unwrap_or_default());
            self.received_slots.extend(counts.filter(|(_, keys)| *keys > 0).map(|(slot, _)| slot));
        }
    }

    /// Updates each absent node to its newest CLUSTER NODES entry, keeping the address that was tried.
    fn update_absent(&mut self) {
        for AbsentNode { node, .. } in &mut self.absent {
            for member in &self.members {
                if let Some(line) =
                    member.view.by_id(&node.id).filter(|line| line.config_epoch > node.config_epoch)
                {
                    *node = ClusterNode { address: node.address.clone(), ..line.clone() };
                }
            }
        }
    }

    /// Reconnects to the cluster. The new seed is the first node that answers and still has the same ID.
    pub fn reload(&mut self) -> Result<(), Error> {
        let mut known =
            self.nodes().map(|node| reach(node, |address| ConnectedNode::connect(address, &self.auth)));
        let first = known.next().expect("a cluster has its first member");
        let seed = first.or_else(|error| known.find_map(Result::ok).ok_or(error))?;
        drop(known);
        ConnectedCluster {
            members: self.members,
            absent: self.absent,
            received_slots: self.received_slots,
            ..
        } = ConnectedCluster::load(&seed.node.address, &self.auth, Required::AllFacts)?;
        Ok(())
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
