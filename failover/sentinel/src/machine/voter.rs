//! What distinguishes the voter of a [group](crate::Group) from a separate Sentinel.
//!
//! ```text
//!              forms the group, or learns its epochs         hears a majority
//!   joining ────────────────────────────────────────▶ doubt ◀────────────────▶ ok
//!      ▲                                                ▲
//!      └── starts without its file                      └── starts with its file
//! ```
//!
//! A joining voter only observes: it may have voted before it lost its file. Only a voter that is `ok` names a master to
//! clients. Voters learn each other's state from SENTINEL MASTER.

use super::event::{Cx, InstanceReply, LogLevel, SentinelAction};
use super::fast_failover::VOTE_BINDS_MS;
use super::formation::choose_first_master;
use super::gossip::HelloRoute;
use super::instance::MonitoredMaster;
use super::link::ExpectedReply;
use super::views::InstanceFields;
use super::{SentinelGlobals, SentinelMachine};
use crate::group::{Group, Membership, VoterState};
use crate::hello::HelloMessage;
use crate::settings::{Epoch, SentinelId};
use recovery::Address;
use std::collections::BTreeMap;

/// How often the other voters are asked while clients or a replica wait for the answer.
const QUICK_POLL_MS: i64 = 100;
/// How long a problem must last to be logged. Members rarely start at the same moment.
const PROBLEM_LOG_MS: i64 = 2000;

pub(super) struct Voter {
    pub membership: Membership,
    pub is_joining: bool,
    started_ms: i64,
    polled_ms: Option<i64>,
    peers: BTreeMap<SentinelId, PeerVoter>,
    problem: Option<Problem>,
}

struct PeerVoter {
    member: Address,
    report: Option<PeerReport>,
}

/// Another voter's answer to SENTINEL MASTER.
struct PeerReport {
    /// When the question was sent. The time of arrival would make old answers look new after a pause.
    asked_ms: i64,
    /// The error if the peer is no voter of this group.
    view: Result<PeerView, String>,
}

struct PeerView {
    members: String,
    witness: String,
    is_joining: bool,
    state: VoterState,
}

/// Why the group cannot form, or is misconfigured.
struct Problem {
    text: String,
    since_ms: i64,
    is_logged: bool,
}

/// The settings that a voter takes from its server.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct VoterSettings {
    pub user: Option<String>,
    pub password: Option<String>,
    /// Maps uppercase original command names to those on the servers. An empty name means that the command is disabled.
    pub renamed_commands: BTreeMap<String, String>,
}

impl PeerView {
    fn parse(reply: &InstanceReply) -> Option<PeerView> {
        let config_epoch = reply.field("config-epoch")?.parse().ok()?;
        Some(PeerView {
            members: reply.field("group-members")?.to_owned(),
            witness: reply.field("group-witness")?.to_owned(),
            is_joining: reply.field("group-state")? == "joining",
            state: VoterState {
                master: Address::new(reply.field("ip")?, reply.field("port")?.parse().ok()?),
                config_epoch,
                leader_epoch: config_epoch,
                current_epoch: reply.field("current-epoch")?.parse().ok()?,
            },
        })
    }

    fn describes(&self, group: &Group) -> bool {
        self.members == group.members_text() && self.witness == group.witness_text()
    }
}

impl Voter {
    fn group(&self) -> &Group {
        &self.membership.group
    }

    pub(super) fn is_peer(&self, id: &str) -> bool {
        self.peers.contains_key(id)
    }

    /// Returns the answers to questions that were sent at `since_ms` or later.
    fn views_since(&self, since_ms: i64) -> impl Iterator<Item = &PeerView> + Clone {
        let reports = self.peers.values().filter_map(|peer| peer.report.as_ref());
        reports
            .filter(move |report| report.asked_ms >= since_ms)
            .filter_map(|report| report.view.as_ref().ok())
    }

    /// Returns whether a majority, including this voter, has reported `config_epoch` or an earlier one since `since_ms`.
    /// If so, no other master had been announced by then.
    pub(super) fn is_agreed_since(&self, since_ms: i64, config_epoch: Epoch) -> bool {
        let agrees = |view: &&PeerView| !view.is_joining && view.state.config_epoch <= config_epoch;
        !self.is_joining && 1 + self.views_since(since_ms).filter(agrees).count() >= self.group().majority()
    }

    /// Returns whether the master on record may have been replaced without this voter's knowledge.
    pub(super) fn is_in_doubt(&self, now_ms: i64, config_epoch: Epoch) -> bool {
        !self.is_agreed_since(now_ms - self.group().timeout_ms(), config_epoch)
    }

    /// Returns whether a hello message speaks for the group.
    pub(super) fn accepts(&self, hello: &HelloMessage, route: HelloRoute) -> bool {
        !self.is_joining
            && route == HelloRoute::Direct
            && self.is_peer(&hello.id)
            && self.group().has_server(&hello.master)
    }

    /// Returns the fields that SENTINEL MASTER shows only on a voter.
    pub(super) fn fields(&self, is_in_doubt: bool, current_epoch: Epoch) -> InstanceFields {
        let state = match (self.is_joining, is_in_doubt) {
            (true, _) => "joining",
            (false, true) => "doubt",
            (false, false) => "ok",
        };
        vec![
            ("group-members", self.group().members_text()),
            ("group-witness", self.group().witness_text()),
            ("group-state", state.to_owned()),
            ("group-problem", self.problem.as_ref().map(|problem| problem.text.clone()).unwrap_or_default()),
            ("current-epoch", current_epoch.to_string()),
        ]
    }

    /// Describes the first peer whose answer shows a mistake in the configuration.
    fn misconfiguration(&self, since_ms: i64) -> Option<String> {
        self.peers.values().find_map(|PeerVoter { member, report }| {
            match &report.as_ref().filter(|report| report.asked_ms >= since_ms)?.view {
                Ok(view) if view.describes(self.group()) => None,
                Ok(PeerView { members, witness, .. }) => Some(format!(
                    "{member} has another configuration: group-members {members}, group-witness '{witness}'"
                )),
                Err(error) => Some(format!("{} {error}", Group::voter_of(member))),
            }
        })
    }

    /// Returns the state with which a joining voter may begin, or the reason for waiting.
    fn state_to_join(&self, cx: &Cx<'_>, master: &MonitoredMaster) -> Result<VoterState, Option<String>> {
        let group = self.group();
        let since_ms = cx.steady_ms - group.timeout_ms();
        let views = |since_ms| self.views_since(since_ms).filter(|view| view.describes(group));
        let joined = |since_ms| views(since_ms).filter(|view| !view.is_joining);
        // A vote of this voter's previous process counts only within `VOTE_BINDS_MS`, and only with those of a majority.
        let has_majority = joined(since_ms.max(self.started_ms + VOTE_BINDS_MS)).count() >= group.majority();
        if !has_majority && views(since_ms).count() < self.peers.len() {
            let is_silent =
                |peer: &&PeerVoter| peer.report.as_ref().is_none_or(|last| last.asked_ms < since_ms);
            let silent = Address::list(self.peers.values().filter(is_silent).map(|peer| &peer.member));
            return Err(
                silent.map(|members| format!("This member has no state yet, and waits for {members}"))
            );
        }
        let current_epoch = views(since_ms).map(|view| view.state.current_epoch).max().unwrap_or_default();
        if let Some(newest) = joined(since_ms).map(|view| &view.state).max_by_key(|state| state.config_epoch)
        {
            return Ok(VoterState { leader_epoch: current_epoch, current_epoch, ..newest.clone() });
        }
        let first_master = choose_first_master(cx, group, master)?;
        if group.members().iter().min() != Some(&self.membership.address) {
            return Err(None);
        }
        // The time exceeds the epochs in the files of any earlier group, and of the Sentinels that this one replaces.
        let epoch = cx.unix_ms.try_into().unwrap_or(1);
        Ok(VoterState {
            master: first_master,
            config_epoch: epoch,
            leader_epoch: epoch,
            current_epoch: epoch,
        })
    }

    fn note_problem(&mut self, cx: &mut Cx<'_>, text: Option<String>) {
        if self.problem.as_ref().map(|problem| &problem.text) != text.as_ref() {
            self.problem = text.map(|text| Problem { text, since_ms: cx.steady_ms, is_logged: false });
        }
        if let Some(problem) = &mut self.problem
            && cx.steady_ms - problem.since_ms >= PROBLEM_LOG_MS
            && !std::mem::replace(&mut problem.is_logged, true)
        {
            let text = format!("Group {}: {}", self.membership.group.name(), problem.text);
            cx.out.push(SentinelAction::Log { level: LogLevel::Warning, text });
        }
    }
}

impl SentinelGlobals {
    pub(super) fn is_joining(&self) -> bool {
        self.voter.as_ref().is_some_and(|voter| voter.is_joining)
    }
}

impl SentinelMachine {
    /// Starts the voter of a member. `state` comes from its file.
    pub fn new_voter(cx: &mut Cx<'_>, membership: Membership, state: Option<VoterState>) -> SentinelMachine {
        let group = &membership.group;
        let is_joining = state.is_none();
        let master = group.servers().next().expect("a group has servers").clone();
        let state =
            state.unwrap_or(VoterState { master, config_epoch: 0, leader_epoch: 0, current_epoch: 0 });
        let port = Group::voter_of(&membership.address).port;
        let mut machine = SentinelMachine::new(cx, membership.sentinel_conf(&state), port, None);
        let others = group.members().iter().filter(|member| **member != membership.address);
        let peer =
            |member: &Address| (group.id_of(member), PeerVoter { member: member.clone(), report: None });
        let peers = others.map(peer).collect();
        let started_ms = cx.steady_ms;
        machine.shared.voter =
            Some(Voter { membership, is_joining, started_ms, polled_ms: None, peers, problem: None });
        machine.shared.catch_up_until_ms = None;
        machine.masters.values_mut().for_each(|master| master.is_group = true);
        machine.configure_voter(cx, VoterSettings::default());
        machine
    }

    /// Applies the settings of the voter's server. Open connections stay, so that passwords can change member by member.
    /// They try the new login, and keep the old one if it is refused.
    pub fn configure_voter(&mut self, cx: &mut Cx<'_>, settings: VoterSettings) {
        let VoterSettings { user, password, mut renamed_commands } = settings;
        // A member takes its role from the voter's file, so its configuration is never rewritten.
        renamed_commands.insert("CONFIG".to_owned(), String::new());
        for master in self.masters.values_mut() {
            let options = &mut master.profile.options;
            if password.is_some() && (&options.auth_user, &options.auth_pass) != (&user, &password) {
                let words = [Some(options.command("AUTH")), user.as_deref(), password.as_deref()];
                let login = Vec::from_iter(words.into_iter().flatten());
                for server in master
                    .replicas
                    .values_mut()
                    .map(|replica| &mut replica.server)
                    .chain([&mut master.server])
                {
                    server.link.send(cx, ExpectedReply::Logged("AUTH"), &login);
                }
            }
            (options.auth_user, options.auth_pass) = (user.clone(), password.clone());
            options.renamed_commands.clone_from(&renamed_commands);
        }
        let options = &mut self.shared.options;
        (options.sentinel_user, options.sentinel_pass) = (user, password);
    }

    /// Returns the state to write to a voter's file, or `None` while it is joining.
    pub fn voter_state(&self) -> Option<VoterState> {
        VoterState::of(&self.conf()).filter(|_| !self.shared.is_joining())
    }

    /// Returns the master to name to clients.
    pub fn named_master(&self, cx: &Cx<'_>, name: &str) -> Option<&Address> {
        let master = self.masters.get(name)?;
        (!master.is_withheld(cx, &self.shared)).then(|| master.current_address())
    }

    /// Returns whether this is a voter that hears no majority.
    pub fn is_in_doubt(&self, cx: &Cx<'_>) -> bool {
        self.masters.values().any(|master| master.is_in_doubt(cx, &self.shared))
    }

    /// Polls the other voters, and joins the group once their answers allow it.
    pub(super) fn tick_voter(&mut self, cx: &mut Cx<'_>) {
        let SentinelGlobals { voter: Some(voter), peers, .. } = &mut self.shared else { return };
        let Some(master) = self.masters.values().next() else { return };
        let (now_ms, timeout_ms) = (cx.steady_ms, voter.group().timeout_ms());
        let has_stray = master
            .replicas
            .values()
            .any(|replica| replica.server.is_current() && !replica.follows(cx, master.current_address()));
        let is_urgent = has_stray || voter.is_in_doubt(now_ms, master.config_epoch);
        let period_ms = (timeout_ms / 4).min(if is_urgent { QUICK_POLL_MS } else { cx.timing.ping_ms });
        if voter.polled_ms.is_none_or(|at_ms| now_ms - at_ms >= period_ms) {
            voter.polled_ms = Some(now_ms);
            for peer in peers.values_mut().filter(|peer| !peer.link.is_congested()) {
                let question = ["SENTINEL", "MASTER", voter.group().name()];
                peer.link.send(cx, ExpectedReply::Voter { asked_ms: now_ms }, &question);
            }
        }
        let joining = voter.is_joining.then(|| voter.state_to_join(cx, master));
        let waiting = joining.clone().and_then(Result::err).flatten();
        voter.note_problem(cx, voter.misconfiguration(now_ms - timeout_ms).or(waiting));
        if let Some(Ok(state)) = joining {
            let is_founder = voter.views_since(now_ms - timeout_ms).all(|view| view.is_joining);
            self.join(cx, &state, is_founder);
        }
    }

    /// Ends the joining, and monitors the master of `state` as after a start with that file.
    fn join(&mut self, cx: &mut Cx<'_>, state: &VoterState, is_founder: bool) {
        let Some(voter) = &mut self.shared.voter else { return };
        let Some((name, mut old)) = self.masters.pop_first() else { return };
        voter.is_joining = false;
        let did = if is_founder { "Formed" } else { "Joined" };
        let text = format!("{did} the group {name}, whose master is {}", state.master);
        cx.out.push(SentinelAction::Log { level: LogLevel::Notice, text });
        let chosen = old.replicas.get(&state.master).map_or(&old.server, |replica| &replica.server);
        let run_id = chosen.run_id.clone();
        old.reset(cx);
        let mut conf = voter.membership.sentinel_conf(state).masters.remove(0);
        conf.options = old.profile.options;
        self.shared.current_epoch = state.current_epoch;
        self.shared.save = true;
        self.add_master(cx, conf);
        if let Some(master) = self.masters.get_mut(&name).filter(|_| is_founder) {
            (master.appointed_ms, master.server.run_id) = (Some(cx.steady_ms), run_id);
        }
    }

    /// Records another voter's answer to SENTINEL MASTER, which also counts as its hello message.
    pub(super) fn voter_reported(&mut self, cx: &mut Cx<'_>, id: &str, asked_ms: i64, reply: &InstanceReply) {
        let Some(voter) = &mut self.shared.voter else { return };
        let Some(peer) = voter.peers.get_mut(id) else { return };
        let view = PeerView::parse(reply).ok_or_else(|| match reply {
            InstanceReply::Error(error) => format!("answers '{error}'. Compare its group-name and password"),
            _ => "is a Sentinel, but not a member of a group".to_owned(),
        });
        let hello = view.as_ref().ok().filter(|view| !view.is_joining).map(|view| HelloMessage {
            sentinel: Group::voter_of(&peer.member),
            id: id.to_owned(),
            current_epoch: view.state.current_epoch,
            master_name: voter.membership.group.name().to_owned(),
            master: view.state.master.clone(),
            config_epoch: view.state.config_epoch,
        });
        peer.report = Some(PeerReport { asked_ms, view });
        if let Some(hello) = hello {
            self.process_hello(cx, &hello, HelloRoute::Direct);
        }
    }
}

impl MonitoredMaster {
    pub(super) fn is_in_doubt(&self, cx: &Cx<'_>, shared: &SentinelGlobals) -> bool {
        shared.voter.as_ref().is_some_and(|voter| voter.is_in_doubt(cx.steady_ms, self.config_epoch))
    }

    /// Returns whether this is a voter that names no master. After a vote for another, it awaits the result, because the
    /// winner disconnects the old master's clients as it announces the new one.
    pub(super) fn is_withheld(&self, cx: &Cx<'_>, shared: &SentinelGlobals) -> bool {
        let awaits_result = self.vote.epoch > self.config_epoch
            && self.vote.leader.as_ref().is_some_and(|leader| *leader != shared.my_id)
            && self.voted_ms.is_some_and(|at_ms| cx.steady_ms - at_ms < VOTE_BINDS_MS);
        shared.voter.is_some() && awaits_result || self.is_in_doubt(cx, shared)
    }

    /// Returns whether the master on record has started without its voter's file, and with data that the group does not know.
    pub(super) fn has_foreign_data(&self) -> bool {
        let info = &self.server.info;
        self.is_group
            && info.master.as_ref() == Some(&self.profile.address)
            && !self.histories.contains(info.replid.as_ref())
    }

    /// Returns whether a member has no master yet, which it shows by following its own address.
    fn is_waiting(&self, address: &Address) -> bool {
        self.replicas.get(address).is_some_and(|replica| replica.reported_master.as_ref() == Some(address))
    }

    /// Returns whether this Sentinel may point a server to the master on record. A voter in doubt could undo a failover.
    pub(super) fn may_correct(&self, cx: &Cx<'_>, shared: &SentinelGlobals, address: &Address) -> bool {
        !self.is_in_doubt(cx, shared)
            || self.awaits_appointed_master(cx.steady_ms, address)
            || self.is_waiting(address)
    }

    /// Returns whether a member follows the wrong server, and no failover that this voter has missed can be the reason.
    pub(super) fn is_stray_member(&self, shared: &SentinelGlobals, address: &Address) -> bool {
        let (Some(voter), Some(replica)) = (&shared.voter, self.replicas.get(address)) else { return false };
        self.failover.is_none()
            && (self.is_waiting(address)
                || voter.is_agreed_since(replica.reported_master_since_ms, self.config_epoch))
    }

    /// Returns the ID of the voter that shares its process with the master, if this is a group.
    pub(super) fn own_voter(&self, shared: &SentinelGlobals) -> Option<SentinelId> {
        Some(shared.voter.as_ref()?.group().id_of(&self.profile.address))
    }
}
