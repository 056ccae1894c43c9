//! Recognizes a *group*: servers that each run a Sentinel, their *voter*, in the same process.

use client::{Address, Client, ClientError, ConnectConfig, InfoReply, printable};
use common::DeploymentCredentials;
use std::time::Duration;

/// The distance from a member's port to its voter's.
pub const VOTER_PORT_OFFSET: u16 = 20_000;

/// How long [`enter`] waits for a connection or a reply.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Returns the address of a member's voter.
pub fn voter_of(member: &Address) -> Address {
    Address::new(&member.host, member.port.saturating_add(VOTER_PORT_OFFSET))
}

/// Whether `INFO setup` comes from a member or a voter.
pub fn is_in_group(setup: &InfoReply) -> bool {
    !setup.text("group_name").is_empty()
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum VoterState {
    /// The voter has no file, and has not learned the master from the others.
    Joining,
    /// The voter hears no majority, so its master may have been replaced.
    Doubt,
    Ok,
}

/// What a voter reports about its group.
pub struct GroupStatus {
    pub state: VoterState,
    /// Why the group cannot form, or how it is misconfigured.
    pub problem: Option<String>,
    /// The member that only votes, as `group-members` lists it.
    pub witness: Option<Address>,
}

impl GroupStatus {
    /// Parses an entry of SENTINEL MASTERS. Returns `None` if it comes from a separate Sentinel.
    pub fn of(entry: &InfoReply) -> Option<GroupStatus> {
        let state = match entry.text("group-state") {
            "" => return None,
            "ok" => VoterState::Ok,
            "joining" => VoterState::Joining,
            _ => VoterState::Doubt,
        };
        let problem = Some(printable(entry.text("group-problem"))).filter(|text| !text.is_empty());
        Some(GroupStatus { state, problem, witness: entry.text("group-witness").parse().ok() })
    }

    /// Returns why the voter names no master to clients, phrased to follow its address.
    pub fn doubt(&self) -> Option<&'static str> {
        match self.state {
            VoterState::Joining => Some("has not joined the group, so it names no master"),
            VoterState::Doubt => Some("hears no majority of the group, so it names no master"),
            VoterState::Ok => None,
        }
    }
}

/// What a command expects at the address that the user has passed. It decides which login is tried first.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum ExpectedSeed {
    Sentinel,
    AnyNode,
}

/// Returns the address at which to discover the deployment: the voter if `seed` is a member of a group, or else `seed`.
/// For a group, also makes `logins` use the servers' login for the voters, which have the same users.
///
/// Errors are ignored, because the caller connects again and reports them.
pub fn enter(seed: &Address, logins: &mut DeploymentCredentials, expected: ExpectedSeed) -> Address {
    let DeploymentCredentials { servers, sentinels } = &*logins;
    let has_sentinel_login = servers.command() != sentinels.command()
        && (expected == ExpectedSeed::Sentinel || servers.password != sentinels.password);
    let found = match has_sentinel_login.then(|| MemberProcess::at(seed, sentinels)) {
        None | Some(Err(ClientError::Reply(_))) => MemberProcess::at(seed, servers),
        Some(found) => found,
    };
    let Ok(Some(member)) = found else { return seed.clone() };
    // Behind a proxy or a port forward, the voter's port can be closed, or belong to another group.
    let voter = voter_of(seed);
    let has_voter = voter.port == member.voter_port
        && MemberProcess::at(&voter, servers).is_ok_and(|other| other.as_ref() == Some(&member));
    logins.sentinels = logins.servers.clone();
    if has_voter { voter } else { seed.clone() }
}

/// The facts that a member's server and its voter have in common.
#[derive(PartialEq, Eq)]
struct MemberProcess {
    group_name: String,
    voter_port: u16,
    process_id: Option<u64>,
}

impl MemberProcess {
    fn at(address: &Address, auth: &ConnectConfig) -> Result<Option<MemberProcess>, ClientError> {
        let auth = ConnectConfig { known_nodes: None, ..auth.with_timeout(TIMEOUT) };
        let mut client = Client::connect(address, &auth)?;
        let mut info = |section| client.call(&["INFO", section]).map(|reply| InfoReply::parse(&reply.text()));
        let setup = info("setup")?;
        let Ok(voter_port) = setup.text("group_voter_port").parse() else { return Ok(None) };
        let group_name = setup.text("group_name").to_owned();
        Ok(Some(MemberProcess { group_name, voter_port, process_id: info("server")?.number("process_id") }))
    }
}
