//! Finds and connects to the nodes that a change applies to.

use crate::args::change::ChangeTargetArgs;
use client::{Address, Client, ConnectConfig, InfoReply, ServerRole, attribute};
use common::parallel::in_parallel;
use common::{DeploymentCredentials, Error};
use std::collections::{BTreeMap, BTreeSet};
use survey::group::GroupStatus;
use survey::setup::rules::DEFAULT_USER;
use survey::setup::{NodeSetup, SetupCategory};
use survey::{DeploymentKind, DeploymentOverview, DeploymentSurvey, NodeRole};

pub(super) struct TargetNode {
    pub address: Address,
    pub role: NodeRole,
    pub auth: ConnectConfig,
    pub client: Client,
    run_id: String,
    pub is_in_cluster: bool,
    /// The node's configuration before the change.
    pub setup: NodeSetup,
}

impl TargetNode {
    /// Connects to a node. If a Sentinel rejects the Sentinel password, retries with the server password, because an
    /// earlier run may already have set that password on the Sentinel.
    fn connect(found: &survey::NodeOverview, logins: &DeploymentCredentials) -> Result<TargetNode, Error> {
        let reason = found.reason.as_deref().unwrap_or("its address is unknown");
        let address = found.target.clone().filter(|_| found.state != survey::NodeState::NoAnswer);
        let address = address.ok_or_else(|| Error::Unhealthy(format!("{}: {reason}", found.address)))?;
        let open = |auth: ConnectConfig| Client::open(&address, &auth).map(|client| (client, auth));
        let (mut client, auth) = match found.role {
            NodeRole::Sentinel => {
                open(logins.sentinels.clone()).or_else(|error| match error.cause.code() {
                    "WRONGPASS" => open(ConnectConfig {
                        password: logins.servers.password.clone(),
                        ..logins.sentinels.clone()
                    }),
                    _ => Err(error),
                })?
            }
            _ => open(logins.servers.clone())?,
        };
        let info = client.info()?;
        let setup = NodeSetup::of(&mut client)?;
        let role = match info.role() {
            Some(ServerRole::Master) => NodeRole::Master,
            Some(ServerRole::Replica) => NodeRole::Replica,
            None => found.role,
        };
        let run_id = info.run_id().to_owned();
        let is_in_cluster = info.is_in_cluster();
        Ok(TargetNode { address, role, auth, client, run_id, is_in_cluster, setup })
    }

    pub(super) fn is_sentinel(&self) -> bool {
        self.role == NodeRole::Sentinel
    }

    /// Whether this is the voter of a group. It has no users or credentials of its own.
    pub(super) fn is_voter(&self) -> bool {
        self.is_sentinel() && self.setup.is_in_group
    }

    /// Returns a Sentinel's entries of SENTINEL MASTERS.
    pub(super) fn monitored_masters(&mut self) -> Result<Vec<InfoReply>, Error> {
        Ok(survey::sentinel::entries(self.client.request(&["SENTINEL", "MASTERS"])?))
    }

    pub(super) fn user(&self, name: &str) -> Option<&[u8]> {
        self.setup.get(SetupCategory::User, name.as_bytes())
    }

    /// Whether this node authenticates to its peers as user `name`.
    pub(super) fn links_as(&self, name: &str) -> bool {
        match &self.setup.link {
            Some(link) => link.user() == name.as_bytes(),
            None => self.is_sentinel() && name.as_bytes() == DEFAULT_USER,
        }
    }
}

/// Returns the username of each Sentinel connected to `server`, keyed by Sentinel ID prefix. Sentinels do not report
/// the username themselves.
pub(super) fn sentinel_users(server: &mut Client) -> Result<BTreeMap<String, String>, Error> {
    let list = server.request(&["CLIENT", "LIST", "TYPE", "pubsub"])?.text();
    let sentinel = |line| {
        let id = attribute(line, ' ', "name")?.strip_prefix("sentinel-")?.strip_suffix("-pubsub")?;
        Some((id.to_owned(), attribute(line, ' ', "user")?.to_owned()))
    };
    Ok(list.lines().filter_map(sentinel).collect())
}

pub(super) struct TargetNodes {
    /// The reachable nodes.
    pub all: Vec<TargetNode>,
    /// For each unreachable node, the error and whether the node is a Sentinel.
    pub absent: Vec<(Error, bool)>,
    /// Whether the change applies to the Sentinels instead of the servers.
    pub is_for_sentinels: bool,
    /// The names under which the Sentinels monitor the servers.
    pub masters: Vec<String>,
    /// Whether the Sentinels also monitor servers that the change does not apply to.
    pub has_other_masters: bool,
    /// The member of a group that only votes. No command can change its users or directives.
    pub witness: Option<Address>,
}

impl TargetNodes {
    pub(super) fn find(
        target: &ChangeTargetArgs,
        logins: &DeploymentCredentials,
    ) -> Result<TargetNodes, Error> {
        let first = complete_survey(&Client::resolve_seed(&target.node, &logins.servers)?, logins)?;
        let servers = match first.kind {
            DeploymentKind::Sentinel if target.sentinels => Vec::new(),
            DeploymentKind::Sentinel => monitored(&first, target.master.as_ref(), logins)?,
            _ if target.sentinels || target.master.is_some() => {
                return Err(Error::refused(&target.node, "is not a Sentinel"));
            }
            _ => first.servers().cloned().collect(),
        };
        let is_changed =
            |node: &survey::NodeOverview| servers.iter().any(|server| server.target == node.target);
        let shards = first.shards.iter().filter(|shard| shard.nodes.iter().any(is_changed));
        let masters = Vec::from_iter(shards.filter_map(|shard| shard.name.clone()));
        let has_other_masters = first.kind == DeploymentKind::Sentinel && masters.len() < first.shards.len();
        if has_other_masters && target.master.is_none() && !target.sentinels {
            return Err(Error::refused(&target.node, "monitors several masters: choose one with --master"));
        }
        let mut all = Vec::new();
        let mut absent = Vec::new();
        let mut run_ids = BTreeSet::new();
        let found = servers.iter().chain(&first.sentinels);
        for (role, node) in in_parallel(found, |found| Ok((found.role, TargetNode::connect(found, logins))))?
        {
            match node {
                // Deduplicate by run ID, because Sentinels and masters can know the same server under different
                // addresses.
                Ok(node) => all.extend(run_ids.insert(node.run_id.clone()).then_some(node)),
                Err(error) => absent.push((error, role == NodeRole::Sentinel)),
            }
        }
        // Change replicas first, so that a harmful change is noticed before it reaches a master.
        all.sort_by_key(|node| (node.role != NodeRole::Replica, node.is_sentinel(), node.address.clone()));
        let voter = all.iter_mut().find(|node| node.is_voter());
        if voter.is_some() && target.sentinels {
            return Err(Error::Usage(
                "omit --sentinels: the voters of a group have the users of their servers".into(),
            ));
        }
        let entries = voter.map(TargetNode::monitored_masters).transpose()?.unwrap_or_default();
        let witness = entries.first().and_then(|entry| GroupStatus::of(entry)?.witness);
        Ok(TargetNodes {
            all,
            absent,
            is_for_sentinels: target.sentinels,
            masters,
            has_other_masters,
            witness,
        })
    }

    /// Fails if a node that needs the change has joined or restarted since the nodes were found.
    pub(super) fn require_no_newcomer(
        &self,
        target: &ChangeTargetArgs,
        logins: &DeploymentCredentials,
    ) -> Result<(), Error> {
        // Ignore a discovery failure: it is no evidence of a new node, and every known node has confirmed its step.
        let Ok(now) = TargetNodes::find(target, logins) else { return Ok(()) };
        match now.chosen().find(|(_, node)| self.all.iter().all(|known| known.run_id != node.run_id)) {
            Some((_, node)) => Err(Error::refused(
                &node.address,
                "joined or restarted during the run and may be missing the change. Run the same command again",
            )),
            None => Ok(()),
        }
    }

    /// Returns the nodes to change (either the servers or the Sentinels), with their indexes in `all`.
    pub(super) fn chosen(&self) -> impl Iterator<Item = (usize, &TargetNode)> {
        self.all.iter().enumerate().filter(|(_, node)| node.is_sentinel() == self.is_for_sentinels)
    }

    pub(super) fn chosen_mut(&mut self) -> impl Iterator<Item = (usize, &mut TargetNode)> {
        self.all.iter_mut().enumerate().filter(|(_, node)| node.is_sentinel() == self.is_for_sentinels)
    }

    /// Whether the nodes to change have peers to authenticate to. Unreachable nodes count as peers.
    pub(super) fn have_links(&self) -> bool {
        self.chosen().count() + self.absent.len() > 1
    }

    /// Fails unless every node to change reports its ACL users and the credentials that it uses to connect to other
    /// nodes.
    pub(super) fn require_users(&self) -> Result<(), Error> {
        let tells = |node: &TargetNode, topic| node.setup.topics.contains_key(&topic);
        let is_silent = |node: &TargetNode| {
            !tells(node, SetupCategory::User) || !node.is_sentinel() && !tells(node, SetupCategory::Directive)
        };
        match self.chosen().find(|(_, node)| is_silent(node)) {
            Some((_, node)) => Err(Error::refused(&node.address, "rejects ACL LIST or CONFIG GET")),
            None => Ok(()),
        }
    }
}

fn complete_survey(seed: &Address, logins: &DeploymentCredentials) -> Result<DeploymentOverview, Error> {
    match DeploymentSurvey::read(seed, logins, survey::Needs::OVERVIEW)?.into_overview() {
        (overview, None) => Ok(overview),
        (_, Some(doubt)) => Err(Error::Unhealthy(doubt.text)),
    }
}

/// Returns a Sentinel-monitored master and its replicas, or the whole cluster if the master belongs to one.
fn monitored(
    sentinels: &DeploymentOverview,
    name: Option<&String>,
    logins: &DeploymentCredentials,
) -> Result<Vec<survey::NodeOverview>, Error> {
    let shard = sentinels.shards.iter().find(|shard| name.is_none() || shard.name.as_ref() == name);
    let mut known =
        shard.ok_or_else(|| Error::Usage("the Sentinels monitor no such master".into()))?.nodes.clone();
    let answering = known.iter().find(|node| node.version.is_some()).and_then(|node| node.target.as_ref());
    let Some(seed) = answering else { return Ok(known) };
    // Also ask the servers, because Sentinels take a few seconds to discover a new replica.
    let own = complete_survey(seed, &DeploymentCredentials::same(&logins.servers))?;
    known.retain(|node| {
        own.kind != DeploymentKind::Cluster && own.servers().all(|other| other.target != node.target)
    });
    Ok(own.servers().cloned().chain(known).collect())
}
