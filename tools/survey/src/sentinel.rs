//! Queries a Sentinel and parses its replies.

use super::group::{self, GroupStatus, VoterState};
use super::link::NodeConnection;
use super::required_commands::RequiredCommandReport;
use client::{Address, Client, ClientError, InfoReply, NodeError, Value};

/// What one Sentinel knows about one master.
#[derive(Clone)]
pub struct MonitoredMasterView {
    /// The master's entry in SENTINEL MASTERS.
    pub master: InfoReply,
    pub replicas: Vec<InfoReply>,
    /// The other Sentinels.
    pub sentinels: Vec<InfoReply>,
    /// The error of SENTINEL CKQUORUM, if the Sentinels cannot start a failover.
    pub quorum_error: Option<String>,
}

impl MonitoredMasterView {
    pub fn name(&self) -> &str {
        self.master.text("name")
    }

    /// Returns the master address that this Sentinel gives to clients.
    pub fn master_address(&self) -> Address {
        address_of(&self.master)
    }

    /// Returns the addresses of the master and its replicas.
    pub fn servers(&self) -> impl Iterator<Item = Address> {
        [&self.master].into_iter().chain(&self.replicas).map(address_of)
    }

    /// Returns the number of Sentinels that count toward the majority, including this Sentinel.
    pub fn sentinel_count(&self) -> usize {
        self.sentinels.len() + 1
    }

    pub fn quorum(&self) -> usize {
        self.master.number("quorum").unwrap_or(0) as usize
    }

    /// Returns the state of the group, if this Sentinel is a voter.
    pub fn group(&self) -> Option<GroupStatus> {
        GroupStatus::of(&self.master)
    }

    /// Whether this is a voter that names no master to clients. It then flags even a running master as down.
    pub fn is_in_doubt(&self) -> bool {
        self.group().is_some_and(|group| group.state != VoterState::Ok)
    }

    /// Whether this is a voter that knows no roles. Its entries then only list the members.
    pub fn is_joining(&self) -> bool {
        self.group().is_some_and(|group| group.state == VoterState::Joining)
    }

    /// Returns the entry of another Sentinel, if this one knows it.
    pub fn sentinel(&self, id: &str) -> Option<&InfoReply> {
        self.sentinels.iter().find(|sentinel| sentinel.text("runid") == id)
    }
}

/// Returns the address in the entry of a master, a replica or a Sentinel.
pub fn address_of(entry: &InfoReply) -> Address {
    Address::new(entry.text("ip"), entry.number("port").unwrap_or(0) as u16)
}

/// Whether an entry has a flag, such as `s_down`.
pub fn has_flag(entry: &InfoReply, flag: &str) -> bool {
    entry.text("flags").split(',').any(|have| have == flag)
}

/// Whether the entry's flags show that the reporting Sentinel cannot reach the instance.
pub fn is_down(entry: &InfoReply) -> bool {
    ["s_down", "o_down", "disconnected"].into_iter().any(|flag| has_flag(entry, flag))
}

/// The replies of one Sentinel.
#[derive(Clone)]
pub struct SentinelReplies {
    pub id: String,
    pub info: InfoReply,
    /// One view for each master.
    pub views: Vec<MonitoredMasterView>,
    pub abilities: SentinelCapabilities,
}

/// A Sentinel's failover capabilities. Collected only for [`Needs::HEALTH`](crate::Needs::HEALTH).
#[derive(Clone, Default)]
pub struct SentinelCapabilities {
    /// Whether the Sentinel supports SENTINEL FAILOVER … COORDINATED.
    pub can_coordinate: bool,
    /// Whether it aborts a stalled coordinated failover after 10 seconds, rather than after `failover-timeout`.
    pub aborts_soon: bool,
    /// The commands that the Sentinel has renamed, or `None` if it does not report them.
    pub renamed_commands: Option<Vec<String>>,
    /// Whether this Sentinel accepts the commands that its peers send to it.
    pub needs: RequiredCommandReport,
}

impl SentinelCapabilities {
    pub(super) fn ask(
        link: &mut NodeConnection,
        info: &InfoReply,
    ) -> Result<SentinelCapabilities, ClientError> {
        const RENAMED: &str = "sentinel_renamed_commands";
        let valkey_major =
            info.text("valkey_version").split('.').next().and_then(|major| major.parse::<u32>().ok());
        let setup = if info.is_balas() { link.optional(&["INFO", "setup"])?.ok() } else { None };
        let setup = InfoReply::parse(&setup.map(|reply| reply.text()).unwrap_or_default());
        let renamed = setup
            .prefixed(RENAMED)
            .next()
            .map(|(_, names)| names.split_whitespace().map(str::to_owned).collect());
        // A voter accepts every user that may change the role of its server.
        let needs = if group::is_in_group(&setup) {
            Default::default()
        } else {
            RequiredCommandReport::of_sentinel(link)?
        };
        Ok(SentinelCapabilities {
            can_coordinate: info.is_balas() || valkey_major >= Some(9),
            aborts_soon: info.is_balas(),
            renamed_commands: renamed,
            needs,
        })
    }
}

impl SentinelReplies {
    /// Queries a Sentinel. `info` is its previously fetched INFO.
    pub(super) fn ask(link: &mut NodeConnection, info: &InfoReply) -> Result<SentinelReplies, ClientError> {
        let masters = entries(link.call(&["SENTINEL", "MASTERS"])?);
        Ok(SentinelReplies {
            views: masters.into_iter().map(|master| view(link, master)).collect::<Result<_, _>>()?,
            id: link.call(&["SENTINEL", "MYID"])?.text(),
            info: info.clone(),
            abilities: SentinelCapabilities::default(),
        })
    }

    /// Whether the Sentinel is in TILT mode, in which it temporarily takes no action after a clock jump.
    pub fn is_in_tilt(&self) -> bool {
        self.info.text("sentinel_tilt") == "1"
    }

    pub fn view(&self, master: &str) -> Option<&MonitoredMasterView> {
        self.views.iter().find(|view| view.name() == master)
    }

    /// Returns the IDs and addresses of this Sentinel's peers, across all monitored masters.
    pub fn others(&self) -> impl Iterator<Item = (String, Address)> {
        let entries = self.views.iter().flat_map(|view| &view.sentinels);
        entries.map(|entry| (entry.text("runid").to_owned(), address_of(entry)))
    }
}

/// Asks a Sentinel for one master's entry.
pub fn master_entry(sentinel: &mut Client, name: &str) -> Result<InfoReply, NodeError> {
    Ok(InfoReply::from_pairs(&sentinel.request(&["SENTINEL", "MASTER", name])?))
}

/// Parses the reply to SENTINEL MASTERS, REPLICAS or SENTINELS.
pub fn entries(reply: Value) -> Vec<InfoReply> {
    reply.items().iter().map(InfoReply::from_pairs).collect()
}

fn view(link: &mut NodeConnection, master: InfoReply) -> Result<MonitoredMasterView, ClientError> {
    let name = master.text("name");
    let replicas = entries(link.call(&["SENTINEL", "REPLICAS", name])?);
    let sentinels = entries(link.call(&["SENTINEL", "SENTINELS", name])?);
    let quorum_error = match link.call(&["SENTINEL", "CKQUORUM", name]) {
        Ok(_) => None,
        Err(ClientError::Reply(text)) => Some(text),
        Err(error) => return Err(error),
    };
    Ok(MonitoredMasterView { master, replicas, sentinels, quorum_error })
}
