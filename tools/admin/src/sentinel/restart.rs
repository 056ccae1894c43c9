//! `restart`: performs a [rolling restart](crate::restart) of the Sentinels, the replicas and then the master. In a group,
//! a voter restarts with its server, so the only separate Sentinel is the witness.
//!
//! The old master stays a replica, because the Sentinels choose the replica to promote.

use super::check;
use super::failover::select_master;
use super::handover::{self, FailoverMethod, PlannedFailover};
use crate::args::SentinelRestartArgs;
use crate::restart::{
    CommandVariables, NodeProcesses, OutageCause, RestartNode, RestartableDeployment, RollingRestart,
};
use crate::waiting::WaitReporter;
use client::{Address, Client, InfoReply};
use common::approval::{DataLoss, PlanApproval};
use common::clock::wait_until_solved;
use common::{DeploymentCredentials, Error, InterruptCounter, print_line};
use operations::{replicas, steady};
use std::collections::BTreeMap;
use survey::group::voter_of;
use survey::rules::sentinel::{SentinelFindings, is_same};
use survey::sentinel::{MonitoredMasterView, address_of, is_down};
use survey::{FailoverProtection, NodeRole, ProtectionCause, SentinelGroup};

/// The longest pause between two polls of all nodes.
const POLL_MAX_MS: u64 = 500;

/// A process of the deployment.
struct MonitoredProcess {
    address: Address,
    /// Where the process accepts commands. For a witness, this is its voter.
    contact: Address,
    /// The role when the plan was made.
    role: NodeRole,
}

struct MonitoredDeployment<'a> {
    name: String,
    seed: &'a Address,
    logins: DeploymentCredentials,
    /// All processes by ID, including those that are not restarted.
    nodes: BTreeMap<String, MonitoredProcess>,
    /// The replies of the last poll.
    state: SentinelGroup,
    /// The last connection that [`RestartableDeployment::client`] has returned.
    client: Option<Client>,
    timeout_ms: u64,
    interrupt: &'a InterruptCounter,
}

pub(super) fn run(args: &SentinelRestartArgs, interrupt: &InterruptCounter) -> Result<(), Error> {
    let (ref seed, logins) = args.seed.enter()?;
    let state = check::survey(seed, &logins)?;
    let name = select_master(&state, args.master.as_deref())?;
    let timeout_ms = args.options.timeout_ms();
    let nodes = BTreeMap::new();
    let mut deployment =
        MonitoredDeployment { name, seed, logins, nodes, state, client: None, timeout_ms, interrupt };
    deployment.wait_at_most(timeout_ms.min(steady::TIMEOUT_MS), &|_| None)?;
    deployment.nodes = processes_of(&deployment.state);
    let left = deployment.chosen(&args.only)?;
    let has_master = left.iter().any(|node| node.address == deployment.view().master_address());
    if let Some(warning) = FailoverMethod::of(&deployment.state).warning().filter(|_| has_master) {
        print_line!("{warning}");
    }
    RollingRestart { deployment: &mut deployment, left, args: &args.options, interrupt }.run()
}

fn processes_of(state: &SentinelGroup) -> BTreeMap<String, MonitoredProcess> {
    let view = &state.first.views[0];
    let process = |entry: &InfoReply, role| MonitoredProcess {
        address: address_of(entry),
        contact: address_of(entry),
        role,
    };
    let mut all = vec![process(&view.master, NodeRole::Master)];
    all.extend(view.replicas.iter().map(|entry| process(entry, NodeRole::Replica)));
    match view.group() {
        Some(group) => all.extend(group.witness.map(|address| MonitoredProcess {
            contact: voter_of(&address),
            address,
            role: NodeRole::Sentinel,
        })),
        None => all.extend(state.sentinel_entries(view).map(|entry| process(entry, NodeRole::Sentinel))),
    }
    all.into_iter().map(|process| (process.address.to_string(), process)).collect()
}

impl MonitoredDeployment<'_> {
    fn view(&self) -> &MonitoredMasterView {
        &self.state.first.views[0]
    }

    /// Returns the nodes that `only` names, or all nodes, in the order of their restart.
    fn chosen(&self, only: &[Address]) -> Result<Vec<RestartNode>, Error> {
        let find = |address: &Address| {
            let found = self.nodes.iter().find(|(_, node)| is_same(&node.address, address));
            found.map(|(id, _)| id).ok_or_else(|| Error::refused(address, "is not a node of this deployment"))
        };
        let only: Vec<&String> = only.iter().map(find).collect::<Result<_, _>>()?;
        let mut chosen = Vec::new();
        let sentinel = if self.state.has_voters() { "witness" } else { "Sentinel" };
        for (role, word) in
            [(NodeRole::Sentinel, sentinel), (NodeRole::Replica, "replica"), (NodeRole::Master, "master")]
        {
            let nodes = self.nodes.iter().filter(|(id, _)| only.is_empty() || only.contains(id));
            chosen.extend(nodes.filter(|(_, node)| node.role == role).map(|(id, node)| RestartNode {
                id: id.clone(),
                short_name: id.clone(),
                address: node.address.clone(),
                role: word,
            }));
        }
        Ok(chosen)
    }

    fn wait_at_most(
        &mut self,
        timeout_ms: u64,
        obstacle: &dyn Fn(&NodeProcesses) -> Option<String>,
    ) -> Result<(), Error> {
        let mut reporter = WaitReporter::start();
        wait_until_solved("the deployment to be stable", timeout_ms, POLL_MAX_MS, self.interrupt, || {
            let found = match handover::survey_of(&self.name, self.seed, &self.logins) {
                Ok(state) => {
                    self.state = state;
                    obstacle(&self.processes()).or_else(|| self.instability())
                }
                Err(error) => Some(error.to_string()),
            };
            found.inspect(|text| reporter.report(text)).map_or(Ok(()), Err)
        })
    }

    /// Returns a reason why no further node may be taken offline.
    fn instability(&self) -> Option<String> {
        if let Some(problem) = SentinelFindings::of(&self.state).problems.into_iter().next() {
            return Some(problem);
        }
        // A Sentinel that has restarted from a new file must discover the nodes again.
        let found = self.processes();
        if let Some(id) = self.nodes.keys().find(|id| !found.contains_key(*id)) {
            return Some(format!("Sentinel {} does not know {id}", self.state.seed));
        }
        // Each Sentinel must be able to promote each replica.
        let is_usable = |entry: &&InfoReply| !is_down(entry) && entry.text("master-link-status") == "ok";
        for (address, answer) in self.state.answers() {
            let usable =
                answer.view(&self.name).map_or(0, |view| view.replicas.iter().filter(is_usable).count());
            if usable < self.view().replicas.len() {
                return Some(format!("Sentinel {address} has not seen all replicas in sync"));
            }
        }
        let master = self.view().master_address();
        let protection = FailoverProtection::of(self.state.info(&master)?)?;
        matches!(protection.cause?, ProtectionCause::CatchingUp | ProtectionCause::Disconnected)
            .then(|| format!("{master}: {}", protection.reason()))
    }

    /// Returns the INFO of the Sentinel that its peers know by `address`.
    fn sentinel_info(&self, address: &Address) -> Option<&InfoReply> {
        let entry = self.state.sentinel_entries(self.view()).find(|entry| address_of(entry) == *address)?;
        let (_, answer) = self.state.answers().find(|(_, answer)| answer.id == entry.text("runid"))?;
        Some(&answer.info)
    }

    fn is_replica(&self, id: &str) -> bool {
        self.view().replicas.iter().any(|entry| address_of(entry) == self.nodes[id].address)
    }
}

impl RestartableDeployment for MonitoredDeployment<'_> {
    fn wait_until_stable(
        &mut self,
        obstacle: &dyn Fn(&NodeProcesses) -> Option<String>,
    ) -> Result<(), Error> {
        self.wait_at_most(self.timeout_ms, obstacle)
    }

    fn processes(&self) -> NodeProcesses {
        let process = |(id, node): (&String, &MonitoredProcess)| {
            let info = match node.role {
                NodeRole::Sentinel => self.sentinel_info(&node.contact)?,
                _ => self.state.info(&node.address)?,
            };
            Some((id.clone(), (node.address.clone(), info.clone())))
        };
        self.nodes.iter().filter_map(process).collect()
    }

    fn client(&mut self, id: &str) -> Result<&mut Client, Error> {
        let node = &self.nodes[id];
        let auth =
            if node.role == NodeRole::Sentinel { &self.logins.sentinels } else { &self.logins.servers };
        Ok(self.client.insert(Client::open_any(&node.contact, auth)?))
    }

    fn variables(&self, id: &str) -> Result<CommandVariables, Error> {
        let MonitoredProcess { address, contact, role } = &self.nodes[id];
        let mode =
            if *role == NodeRole::Sentinel && !self.state.has_voters() { "sentinel" } else { "server" };
        Ok(CommandVariables {
            address: address.clone(),
            hostname: None,
            client_port: contact.port,
            further: ("BALAS_MODE", mode.to_owned()),
        })
    }

    fn outage(&self, id: &str) -> Result<Option<OutageCause>, Error> {
        let address = self.view().master_address();
        let master = self.state.servers.get(&address).and_then(|answer| answer.as_ref().ok());
        let Some(master) = master.filter(|_| self.nodes[id].role != NodeRole::Sentinel) else {
            return Ok(None);
        };
        if let Err(error) = master.require_known_limits(&address) {
            return Ok(Some(OutageCause::Unknown(error)));
        }
        let needs_all = |name: &&str| master.replica_limit(name) >= self.view().replicas.len();
        Ok(master.replica_limits().into_iter().find(needs_all).map(OutageCause::TooFewReplicas))
    }

    /// The master of a stable deployment has a replica.
    fn loss(&mut self, _: &str) -> Result<Option<DataLoss>, Error> {
        Ok(None)
    }

    fn hand_over(&mut self, id: &str, _: &[RestartNode], approval: &PlanApproval) -> Result<bool, Error> {
        let old = self.view().master_address();
        if old != self.nodes[id].address {
            return Ok(false);
        }
        let method = FailoverMethod::of(&self.state);
        let failover =
            PlannedFailover { name: &self.name, old: &old, seed: self.seed, logins: &self.logins, method };
        print_line!("  {} takes over.", failover.run(approval, self.interrupt)?.master);
        self.wait_until_stable(&|_| None)?;
        if !self.is_replica(id) {
            return Err(Error::refused(&old, "has become the master again"));
        }
        Ok(true)
    }

    fn wait_caught_up(&mut self, id: &str) -> Result<(), Error> {
        if !self.is_replica(id) {
            return Ok(());
        }
        let auth = &self.logins.servers;
        let master = &mut Client::open_any(&self.view().master_address(), auth)?;
        let replica = [self.nodes[id].address.clone()];
        replicas::wait_caught_up(master, &replica, auth, self.timeout_ms, self.interrupt)
    }

    fn take_back(&mut self, _: &str) -> Result<(), Error> {
        Ok(())
    }
}
