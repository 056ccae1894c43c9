//! `check`: reports whether all slots are covered and all nodes agree.

use super::bus_links;
use super::report::Report;
use crate::args::Inspect;
use crate::error::Error;
use crate::interrupt::Interrupt;
use crate::problems;
use crate::topology::{Node, OpenSlot, View};
use client::{Address, Auth, Client, Info};
use protocol::SLOT_COUNT;

/// A node of the cluster, with its replies or the reason why it did not reply.
pub struct Member {
    /// The node's line in the CLUSTER NODES of the first node.
    pub node: Node,
    pub answer: Result<Answer, Error>,
}

impl Member {
    pub fn info(&self) -> Option<&Info> {
        self.answer.as_ref().ok().map(|answer| &answer.info)
    }
}

/// The replies of one node to CLUSTER NODES, CLUSTER INFO and INFO.
pub struct Answer {
    pub view: View,
    pub cluster: Info,
    pub info: Info,
}

/// The state of a cluster, as reported by all its nodes.
pub struct Survey {
    /// The CLUSTER NODES of the first node.
    pub view: View,
    pub members: Vec<Member>,
}

impl Survey {
    /// Gets the list of nodes from `seed`, and then the state of each node.
    pub fn take(seed: &Address, auth: &Auth) -> Result<Survey, Error> {
        let mut client = Client::connect(seed, auth).map_err(|error| error.at(seed))?;
        let view = View::of(&mut client)?;
        let members = view
            .members()
            .map(|node| Member { node: node.clone(), answer: query(&node.address, auth) })
            .collect();
        Ok(Survey { view, members })
    }

    /// Returns the problems of the cluster as texts for the user. There are none if the cluster is healthy.
    pub fn problems(&self) -> Vec<String> {
        let mut problems = Vec::new();
        for member in &self.members {
            let address = &member.node.address;
            match &member.answer {
                Err(error) => problems.push(error.to_string()),
                Ok(answer) => answer_problems(address, answer, &self.view, &mut problems),
            }
        }
        for node in self.view.nodes.iter().filter(|node| node.is("fail") || node.is("fail?")) {
            let state = if node.is("fail") { "has failed" } else { "may have failed" };
            problems.push(format!("{} {state}, says {}", node.address, self.seed_address()));
        }
        let covered = self.view.covered();
        if covered != SLOT_COUNT {
            problems.push(format!("{} of {SLOT_COUNT} slots have no owner", SLOT_COUNT - covered));
        }
        problems
    }

    pub fn master_of(&self, replica: &Member) -> Option<&Member> {
        self.members.iter().find(|member| Some(&member.node.id) == replica.node.master.as_ref())
    }

    fn seed_address(&self) -> String {
        self.view.myself().map_or("the node asked".into(), |node| node.address.to_string())
    }
}

fn query(address: &Address, auth: &Auth) -> Result<Answer, Error> {
    let mut client = Client::connect(address, auth).map_err(|error| error.at(address))?;
    Ok(Answer { view: View::of(&mut client)?, cluster: client.cluster_info()?, info: client.info()? })
}

/// A problem in the replies of one node.
pub enum Finding<'a> {
    /// `cluster_state`, if it is not `ok`.
    State(&'a str),
    OtherView,
    OpenSlot(&'a OpenSlot),
    NoMasterLink,
}

/// Returns the problems of a node with this `cluster_state`, CLUSTER NODES and INFO. `agrees` says whether its view is
/// that of the others.
pub fn findings<'a>(state: &'a str, agrees: bool, view: &'a View, info: &Info) -> Vec<Finding<'a>> {
    let mut findings = Vec::new();
    if state != "ok" {
        findings.push(Finding::State(state));
    }
    if !agrees {
        findings.push(Finding::OtherView);
    }
    let Some(myself) = view.myself() else { return findings };
    findings.extend(myself.open_slots.iter().map(Finding::OpenSlot));
    if !myself.is_master() && info.text("master_link_status") != "up" {
        findings.push(Finding::NoMasterLink);
    }
    findings
}

fn answer_problems(address: &Address, answer: &Answer, seed: &View, problems: &mut Vec<String>) {
    let (state, agrees) = (answer.cluster.text("cluster_state"), answer.view.signature() == seed.signature());
    for finding in findings(state, agrees, &answer.view, &answer.info) {
        problems.push(match finding {
            Finding::State(state) => format!("{address} says the state is {state}"),
            Finding::OtherView => {
                format!("{address} has another view of nodes, roles or slots than the node asked")
            }
            Finding::OpenSlot(slot) => format!("{address} has a slot left open by a move: {slot}"),
            Finding::NoMasterLink => format!("{address} has no link to its master"),
        });
    }
}

/// Waits until the nodes belong to one healthy cluster, and each has a link to all others.
pub fn wait_healthy(
    addresses: &[Address],
    auth: &Auth,
    timeout_ms: u64,
    interrupt: &Interrupt,
) -> Result<Survey, Error> {
    problems::wait_until_none("the cluster to be healthy", timeout_ms, interrupt, || healthy(addresses, auth))
}

/// Returns the state of the cluster if it is healthy, or else its first problem.
fn healthy(addresses: &[Address], auth: &Auth) -> Result<Survey, String> {
    let survey = Survey::take(&addresses[0], auth).map_err(|error| error.to_string())?;
    if survey.members.len() < addresses.len() {
        let (have, want) = (survey.members.len(), addresses.len());
        return Err(format!("{} knows {have} of {want} nodes", addresses[0]));
    }
    let connecting = survey.members.iter().find_map(|member| {
        let other = member.answer.as_ref().ok()?.view.connecting()?;
        Some(format!("{} is still connecting to {}", member.node.address, other.address))
    });
    let problem = survey.problems().into_iter().next().or(connecting);
    problem.map_or(Ok(survey), Err)
}

/// Returns the problems of a restarted cluster that cannot disappear by waiting, because a node is missing. They are
/// texts for the user.
pub fn missing_nodes(addresses: &[Address], auth: &Auth) -> Result<Vec<String>, Error> {
    let surveys: Vec<Survey> =
        addresses.iter().map(|address| Survey::take(address, auth)).collect::<Result<_, _>>()?;
    let Some(largest) = surveys.iter().max_by_key(|survey| survey.members.len()) else {
        return Ok(Vec::new());
    };
    let mut missing = Vec::new();
    for (address, survey) in addresses.iter().zip(&surveys) {
        if survey.members.len() == 1 && largest.members.len() > 1 {
            missing.push(format!("{address} does not know the cluster: its nodes.conf is gone"));
        }
    }
    let has_folder = |node: &Node| addresses.iter().any(|address| address.port == node.address.port);
    for member in largest.members.iter().filter(|member| member.answer.is_err() && !has_folder(&member.node))
    {
        missing.push(format!(
            "{} belongs to the cluster, has no folder here and does not answer",
            member.node.address
        ));
    }
    // A node has no address if another node with a different ID has replied at its old address.
    for node in largest.view.nodes.iter().filter(|node| node.is("noaddr") && node.slot_count() > 0) {
        missing.push(format!("the owner of slots {} is gone", node.slots_text()));
    }
    Ok(missing)
}

/// Prints the problems. Returns an error if there are any.
pub fn report(problems: &[String]) -> Result<(), Error> {
    problems::report("the cluster", problems)
}

pub fn run(args: &Inspect) -> Result<(), Error> {
    let auth = &args.seed.login.auth()?;
    let survey = Survey::take(&args.seed.node, auth)?;
    if args.json {
        return Report::of(&survey, bus_links::warning(&survey, auth)).print();
    }
    let masters = survey.members.iter().filter(|member| member.node.is_master()).count();
    print_line!(
        "{} nodes: {masters} masters, {} replicas; {} of {SLOT_COUNT} slots covered",
        survey.members.len(),
        survey.members.len() - masters,
        survey.view.covered()
    );
    let result = report(&survey.problems());
    if result.is_ok() {
        print_line!("All nodes agree, the cluster is healthy.");
    }
    if let Some(warning) = bus_links::warning(&survey, auth) {
        print_line!("{warning}");
    }
    result
}
