//! Discovers the shards of a deployment from the address of a server, Sentinel or cluster node.

use crate::args::BackupAccessArgs;
use client::topology::{SlotRange, TopologyView};
use client::{Address, Client, ClientError, ConnectConfig, InfoReply, printable};
use common::clock::Stopwatch;
use common::{DeploymentCredentials, Error};
use operations::cluster::view_of;
use protocol::Slot;
use std::time::Duration;
use survey::DeploymentKind;
use survey::group::{self, ExpectedSeed, GroupStatus};
use survey::sentinel::{address_of, entries, has_flag};

pub(crate) const ALL_SLOTS: SlotRange = SlotRange { first: 0, last: Slot::LAST.get() };

pub(crate) struct Deployment {
    /// The address used for discovery. This is the address that the user passed, except that a cluster's load balancer
    /// is replaced with one of the nodes behind it.
    pub seed: Address,
    pub kind: DeploymentKind,
    logins: DeploymentCredentials,
    pub master_name: Option<String>,
    /// The cluster's nodes, used as fallbacks if the seed is unreachable or has left the cluster.
    members: Vec<Address>,
    /// The most recent INFO reply from a standalone server, and the time since it was fetched.
    server: Option<(InfoReply, Stopwatch)>,
}

pub(crate) struct Shard {
    /// The address of the shard's master. For [`DeploymentKind::Standalone`], this is the seed, even if it is a replica.
    pub master: Address,
    pub slots: Vec<SlotRange>,
}

pub(crate) struct ShardLayout {
    /// The masters that own slots, sorted by their first slot.
    pub shards: Vec<Shard>,
    /// The CLUSTER NODES output that `shards` was derived from.
    pub view: Option<TopologyView>,
}

impl ShardLayout {
    fn of_server(master: Address) -> ShardLayout {
        ShardLayout { shards: vec![Shard { master, slots: vec![ALL_SLOTS] }], view: None }
    }

    /// Reads a cluster's layout. Also records its nodes in `auth.known_nodes`, so that later connections can verify
    /// that each address still leads to the same node.
    fn of_cluster(client: &mut Client, auth: &ConnectConfig) -> Result<ShardLayout, Error> {
        let mut view = view_of(client)?;
        // Use the address that we connected to, because the node may be unreachable at the address that it announces.
        for node in view.nodes.iter_mut().filter(|node| node.is("myself")) {
            node.address = client.address().clone();
        }
        if let Some(known) = &auth.known_nodes {
            known.expect(&view);
        }
        let masters = view.nodes.iter().filter(|node| !node.slots.is_empty());
        let mut shards: Vec<Shard> =
            masters.map(|node| Shard { master: node.address.clone(), slots: node.slots.clone() }).collect();
        shards.sort_by_key(|shard| shard.slots[0]);
        Ok(ShardLayout { shards, view: Some(view) })
    }
}

impl Deployment {
    /// Connects to the deployment of a node. A member of a group stands for its voter.
    pub(crate) fn find(access: &BackupAccessArgs) -> Result<Deployment, Error> {
        let mut logins = cancelable_logins(access)?;
        let seed = group::enter(&access.node, &mut logins, ExpectedSeed::AnyNode);
        Deployment::at(&seed, logins, access.master.clone())
    }

    /// Like [`Deployment::find`], but treats a member of a group as a single server.
    pub(crate) fn of_node(access: &BackupAccessArgs) -> Result<Deployment, Error> {
        Deployment::at(&access.node, cancelable_logins(access)?, access.master.clone())
    }

    /// Connects to `seed` and detects the kind of deployment. If it is a Sentinel, `master_name` selects one of its
    /// masters.
    pub(crate) fn at(
        seed: &Address,
        logins: DeploymentCredentials,
        master_name: Option<String>,
    ) -> Result<Deployment, Error> {
        let info = match Client::open(seed, &logins.servers).and_then(|mut client| client.info()) {
            Err(error)
                if matches!(error.cause, ClientError::Reply(_))
                    && logins.servers.command() != logins.sentinels.command() =>
            {
                Client::open(seed, &logins.sentinels)
                    .and_then(|mut client| client.info())
                    .map_err(|_| error)?
            }
            info => info?,
        };
        let kind = DeploymentKind::of(&info);
        if master_name.is_some() && kind != DeploymentKind::Sentinel {
            return Err(Error::Usage(format!(
                "--master requires a Sentinel address, but {seed} is not a Sentinel"
            )));
        }
        Ok(Deployment {
            seed: if kind == DeploymentKind::Cluster {
                Client::resolve_seed(seed, &logins.servers)?
            } else {
                seed.clone()
            },
            kind,
            logins,
            master_name,
            members: Vec::new(),
            server: None,
        })
    }

    /// Returns the credentials for servers, as opposed to Sentinels.
    pub(crate) fn auth(&self) -> &ConnectConfig {
        &self.logins.servers
    }

    pub(crate) fn layout(&mut self) -> Result<ShardLayout, Error> {
        match self.kind {
            DeploymentKind::Standalone | DeploymentKind::Unknown => self.server_layout(),
            DeploymentKind::Sentinel => self.monitored_layout(),
            DeploymentKind::Cluster => self.cluster_layout(),
        }
    }

    /// If the seed is a Sentinel whose master belongs to a cluster, makes that master the seed and returns its slots.
    /// For any other seed, returns all slots.
    pub(crate) fn enter_cluster(&mut self) -> Result<Vec<SlotRange>, Error> {
        if self.kind == DeploymentKind::Sentinel
            && let ShardLayout { mut shards, view: Some(_) } = self.monitored_layout()?
            && let Some(shard) = shards.pop()
        {
            self.seed = shard.master;
            self.kind = DeploymentKind::Cluster;
            return Ok(shard.slots);
        }
        Ok(vec![ALL_SLOTS])
    }

    /// Returns the layout of a standalone server. Fails if the address leads to a server unrelated to the one seen by
    /// the previous call, because the operation was planned for that earlier server. A restart, or a failover behind a
    /// proxy, is tolerated.
    fn server_layout(&mut self) -> Result<ShardLayout, Error> {
        let info = Client::discover_master(&self.seed, self.auth())?.info()?;
        if let Some((last, age)) = &self.server {
            let has_restarted = info.number("uptime_in_seconds") <= Some(age.elapsed_ms() / 1000 + 1);
            let histories = [info.text("master_replid"), info.text("master_replid2")];
            if info.run_id() != last.run_id()
                && !has_restarted
                && !histories.contains(&last.text("master_replid"))
            {
                return Err(Error::refused(
                    &self.seed,
                    "now leads to an unrelated server. Pass the server's own address",
                ));
            }
        }
        self.server = Some((info, Stopwatch::start()));
        Ok(ShardLayout::of_server(self.seed.clone()))
    }

    /// Returns the layout of a Sentinel-monitored master, which may be one shard of a cluster.
    fn monitored_layout(&self) -> Result<ShardLayout, Error> {
        let master = address_of(&self.monitored_master()?);
        let mut client = Client::open_any(&master, self.auth())?;
        let info = client.info()?;
        if !info.is_in_cluster() {
            return Ok(ShardLayout::of_server(master));
        }
        check_is_master(&master, &info)?;
        let mut layout = ShardLayout::of_cluster(&mut client, self.auth())?;
        layout.shards.retain(|shard| shard.master == master);
        if layout.shards.is_empty() { Err(Error::not_ready(&master, "has no slots")) } else { Ok(layout) }
    }

    /// Returns the number of replicas that the Sentinel could promote. Fails during a failover.
    pub(crate) fn monitored_replicas(&self) -> Result<usize, Error> {
        let master = self.monitored_master()?;
        if has_flag(&master, "failover_in_progress") {
            return Err(Error::not_ready(&self.seed, "is replacing the master"));
        }
        let question = ["SENTINEL", "REPLICAS", master.text("name")];
        let reply = Client::open_any(&self.seed, &self.logins.sentinels)?.request(&question)?;
        let is_able =
            |replica: &InfoReply| !has_flag(replica, "s_down") && replica.text("slave-priority") != "0";
        Ok(entries(reply).into_iter().filter(is_able).count())
    }

    fn monitored_master(&self) -> Result<InfoReply, Error> {
        let reply =
            Client::open_any(&self.seed, &self.logins.sentinels)?.request(&["SENTINEL", "MASTERS"])?;
        let masters = entries(reply);
        let is_wanted = |master: &&InfoReply| match &self.master_name {
            Some(name) => master.text("name") == name,
            None => masters.len() == 1,
        };
        let wanted = masters.iter().find(is_wanted);
        // The master that such a voter has on record may have been replaced.
        if let Some(doubt) = wanted.and_then(|master| GroupStatus::of(master)?.doubt()) {
            let advice = "Pass another member, or back up one server with --only-node";
            return Err(Error::not_ready(&self.seed, format!("{doubt}. {advice}")));
        }
        wanted.cloned().ok_or_else(|| {
            let names: Vec<String> = masters.iter().map(|master| printable(master.text("name"))).collect();
            Error::Usage(match names.is_empty() {
                true => format!("{} monitors no master", self.seed),
                false => format!("pass --master with one of these names: {}", names.join(", ")),
            })
        })
    }

    fn cluster_layout(&mut self) -> Result<ShardLayout, Error> {
        let ask = |address: &Address| {
            let layout = ShardLayout::of_cluster(&mut Client::open(address, self.auth())?, self.auth())?;
            if layout.shards.is_empty() {
                return Err(Error::Usage(format!("the cluster of {address} has no master with slots")));
            }
            Ok(layout)
        };
        let layout = ask(&self.seed)
            .or_else(|error| self.members.iter().find_map(|node| ask(node).ok()).ok_or(error))?;
        self.members =
            layout.view.iter().flat_map(TopologyView::members).map(|node| node.address.clone()).collect();
        Ok(layout)
    }
}

/// A signal must not wait for a slow or hung node, or no time would be left to remove unfinished files.
fn cancelable_logins(access: &BackupAccessArgs) -> Result<DeploymentCredentials, Error> {
    let mut logins = access.login.load()?;
    for login in [&mut logins.servers, &mut logins.sentinels] {
        login.socket.is_canceled = Some(crate::timeout::has_signal);
    }
    Ok(logins)
}

/// Returns `auth` with one-second timeouts, for nodes that the backup does not depend on.
pub(crate) fn with_short_timeout(auth: &ConnectConfig) -> ConnectConfig {
    auth.with_timeout(Duration::from_secs(1))
}

/// Fails if the node is migrating or importing a slot key by key, because that slot's keys are then split across two
/// nodes.
pub(crate) fn check_no_open_slot(address: &Address, view: &TopologyView) -> Result<(), Error> {
    match view.myself().and_then(|node| node.open_slots.first()) {
        Some(_) => Err(Error::not_ready(
            address,
            "is migrating slots key by key. If no tool is running, run 'balas cluster fix'",
        )),
        None => Ok(()),
    }
}

pub(crate) fn check_is_master(address: &Address, info: &InfoReply) -> Result<(), Error> {
    if info.is_master() { Ok(()) } else { Err(Error::not_ready(address, "is a replica")) }
}

pub(crate) fn online_replicas(info: &InfoReply) -> Vec<Address> {
    info.replicas().filter(|replica| replica.is_online).map(|replica| replica.address).collect()
}
