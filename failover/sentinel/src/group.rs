//! A *group*: three or five servers with the same list of members, each of which runs a Sentinel, its *voter*.

use crate::settings::{GlobalOptions, MasterConf, SentinelConf, SentinelId};
use crate::timing::TimingConfig;
use recovery::{Address, RestartRules};
use sha1::{Digest, Sha1};
use std::fmt;

/// The distance from a member's port to its voter's.
pub const VOTER_PORT_OFFSET: u16 = 20_000;
/// The smallest `failover-timeout`, which also bounds the promotion of a replica with a slow disk.
const FAILOVER_TIMEOUT_MIN_MS: i64 = 10_000;

/// The configuration that all members share.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Group {
    name: String,
    /// In the order of the configuration.
    members: Vec<Address>,
    witness: Option<Address>,
    timeout_ms: i64,
}

/// Why the `group-` directives describe no group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum GroupError {
    Name,
    Address(String),
    Size(usize),
    Duplicate(Address),
    Port(Address),
    /// The second member's port is the first one's voter port.
    SharedPort(Address, Address),
    Witness(String),
}

impl fmt::Display for GroupError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            GroupError::Name => {
                write!(f, "A group needs a group-name that consists of letters, digits, '.', '-' and '_'")
            }
            GroupError::Address(word) => write!(f, "'{word}' in group-members is not HOST:PORT"),
            GroupError::Size(count) => write!(f, "group-members must list 3 or 5 members, but lists {count}"),
            GroupError::Duplicate(member) => write!(f, "group-members lists {member} twice"),
            GroupError::Port(member) => write!(
                f,
                "The port of {member} in group-members is too high: its voter listens {VOTER_PORT_OFFSET} above it"
            ),
            GroupError::SharedPort(member, other) => {
                write!(f, "{other} in group-members is the address of the voter of {member}")
            }
            GroupError::Witness(word) => write!(f, "group-witness '{word}' is not one of group-members"),
        }
    }
}

impl std::error::Error for GroupError {}

impl Group {
    /// Validates the values of the directives. `members` is a list separated by spaces, and `witness` may be empty.
    pub fn parse(name: &str, members: &str, witness: &str, timeout_ms: i64) -> Result<Group, GroupError> {
        if name.is_empty() || !name.chars().all(|c| c.is_ascii_alphanumeric() || ".-_".contains(c)) {
            return Err(GroupError::Name);
        }
        let address_of = |word: &str| Address::parse(&word.to_ascii_lowercase());
        let mut list = Vec::new();
        for word in members.split_ascii_whitespace() {
            let member = address_of(word).ok_or_else(|| GroupError::Address(word.to_owned()))?;
            if member.port.checked_add(VOTER_PORT_OFFSET).is_none() {
                return Err(GroupError::Port(member));
            }
            if list.contains(&member) {
                return Err(GroupError::Duplicate(member));
            }
            list.push(member);
        }
        if ![3, 5].contains(&list.len()) {
            return Err(GroupError::Size(list.len()));
        }
        if let Some(member) = list.iter().find(|member| list.contains(&Group::voter_of(member))) {
            return Err(GroupError::SharedPort(member.clone(), Group::voter_of(member)));
        }
        let listed = address_of(witness).filter(|witness| list.contains(witness));
        if listed.is_none() && !witness.is_empty() {
            return Err(GroupError::Witness(witness.to_owned()));
        }
        Ok(Group { name: name.to_owned(), members: list, witness: listed, timeout_ms })
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    pub fn members(&self) -> &[Address] {
        &self.members
    }

    /// Returns the members that store data.
    pub fn servers(&self) -> impl Iterator<Item = &Address> {
        self.members.iter().filter(|member| Some(*member) != self.witness.as_ref())
    }

    pub(crate) fn has_server(&self, address: &Address) -> bool {
        self.servers().any(|server| server == address)
    }

    pub(crate) fn timeout_ms(&self) -> i64 {
        self.timeout_ms
    }

    pub(crate) fn majority(&self) -> usize {
        self.members.len() / 2 + 1
    }

    /// Returns the address of a member's voter.
    pub fn voter_of(member: &Address) -> Address {
        Address::new(member.host.clone(), member.port + VOTER_PORT_OFFSET)
    }

    /// Returns the Sentinel ID of a member's voter.
    pub fn id_of(&self, member: &Address) -> SentinelId {
        base16ct::lower::encode_string(&Sha1::digest(format!("{} {member}", self.name)))
    }

    /// Returns the members in a form that does not depend on their order.
    pub(crate) fn members_text(&self) -> String {
        let mut members = Vec::from_iter(self.members.iter().map(Address::to_string));
        members.sort();
        members.join(" ")
    }

    pub(crate) fn witness_text(&self) -> String {
        self.witness.as_ref().map(Address::to_string).unwrap_or_default()
    }

    /// Returns the restart rules that the voters' notices will confirm.
    pub(crate) fn restart_rules(&self) -> RestartRules {
        RestartRules {
            confirmations: self.majority(),
            keeps_data: true,
            replicas: self.servers().count() - 1,
            down_after_ms: self.timeout_ms,
        }
    }

    /// Returns the intervals of a voter. TILT mode is short, because one tilted voter and one failure stop all elections.
    pub fn timing(&self) -> TimingConfig {
        let usual = TimingConfig::default();
        TimingConfig { tilt_ms: self.timeout_ms.min(usual.tilt_ms), ..usual }
    }
}

/// What a voter keeps in its file.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct VoterState {
    pub master: Address,
    pub config_epoch: u64,
    pub leader_epoch: u64,
    pub current_epoch: u64,
}

impl VoterState {
    /// Extracts the state from the configuration of a voter.
    pub fn of(conf: &SentinelConf) -> Option<VoterState> {
        let MasterConf { address, config_epoch, leader_epoch, .. } = conf.masters.first()?.clone();
        Some(VoterState { master: address, config_epoch, leader_epoch, current_epoch: conf.current_epoch })
    }
}

/// A group, and the member that this process is.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Membership {
    pub group: Group,
    pub address: Address,
}

impl Membership {
    pub fn id(&self) -> SentinelId {
        self.group.id_of(&self.address)
    }

    pub fn is_witness(&self) -> bool {
        !self.group.has_server(&self.address)
    }

    /// Returns the name of the voter's file in the data directory.
    pub fn file_name(&self) -> String {
        format!("group-{}.conf", self.address.port)
    }

    /// Returns the content of the voter's file. It has the syntax of sentinel.conf, and no passwords.
    pub fn file_text(&self, state: &VoterState) -> String {
        let master = MasterConf {
            config_epoch: state.config_epoch,
            leader_epoch: state.leader_epoch,
            ..MasterConf::new(self.group.name(), state.master.clone(), self.group.majority())
        };
        let conf = SentinelConf {
            my_id: Some(self.id()),
            current_epoch: state.current_epoch,
            options: GlobalOptions { resolve_hostnames: true, ..GlobalOptions::default() },
            masters: vec![master],
        };
        conf.rewrite("")
    }

    /// Reads the voter's file. Returns `None` if it is damaged, belongs to another member or group, or names a master that
    /// is not listed. The voter must then learn its state from the others, as if it had no file.
    pub fn read_file(&self, text: &str) -> Option<VoterState> {
        let conf = SentinelConf::parse(text, |_| false).ok()?;
        let state = VoterState::of(&conf).filter(|_| conf.my_id == Some(self.id()))?;
        let is_complete = text.ends_with(&format!("sentinel current-epoch {}\n", state.current_epoch));
        (is_complete && self.group.has_server(&state.master)).then_some(state)
    }

    /// Returns the server that this member replicates at startup, or `None` if it starts as the master. `configured` is
    /// its `replicaof`. A member without a file and a master follows its own address, which means that it waits.
    pub fn first_master(&self, state: Option<&VoterState>, configured: Option<Address>) -> Option<Address> {
        match state {
            Some(state) => Some(state.master.clone()).filter(|master| *master != self.address),
            None => configured.or_else(|| Some(self.address.clone())),
        }
    }

    /// Returns the Sentinel configuration of the voter, without credentials.
    pub(crate) fn sentinel_conf(&self, state: &VoterState) -> SentinelConf {
        let Membership { group, address } = self;
        let others = group.members.iter().filter(|member| *member != address);
        let mut master = MasterConf {
            config_epoch: state.config_epoch,
            leader_epoch: state.leader_epoch,
            is_saved: true,
            replicas: group.servers().filter(|server| **server != state.master).cloned().collect(),
            sentinels: others.map(|member| (group.id_of(member), Group::voter_of(member))).collect(),
            ..MasterConf::new(group.name(), state.master.clone(), group.majority())
        };
        master.options.down_after_ms = group.timeout_ms;
        master.options.failover_timeout_ms = FAILOVER_TIMEOUT_MIN_MS.max(group.timeout_ms.saturating_mul(2));
        // Writes are not protected until the replicas follow the new master, and the leader may be about to exit.
        master.options.parallel_syncs = master.replicas.len() as i64;
        let voter = Group::voter_of(address);
        SentinelConf {
            my_id: Some(self.id()),
            current_epoch: state.current_epoch,
            options: GlobalOptions {
                announce_ip: Some(voter.host),
                announce_port: Some(voter.port),
                resolve_hostnames: true,
                announce_hostnames: true,
                ..GlobalOptions::default()
            },
            masters: vec![master],
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(name: &str, members: &str, index: usize) -> Membership {
        let group = Group::parse(name, members, "", 5000).expect("a valid group");
        Membership { address: group.members[index].clone(), group }
    }

    #[test]
    fn each_wrong_list_has_its_error() {
        let address = |text| Address::parse(text).expect("an address");
        for (name, members, witness, error) in [
            ("", "a:1 b:1 c:1", "", GroupError::Name),
            ("a,b", "a:1 b:1 c:1", "", GroupError::Name),
            ("jobs", "", "", GroupError::Size(0)),
            ("jobs", "a:1 b:1 c:1 d:1", "", GroupError::Size(4)),
            ("jobs", "a:1 b c:1", "", GroupError::Address("b".to_owned())),
            ("jobs", "a:1,b:1,c:1", "", GroupError::Address("a:1,b:1,c:1".to_owned())),
            ("jobs", "a:1 b:1 A:1", "", GroupError::Duplicate(address("a:1"))),
            ("jobs", "a:1 b:1 c:45536", "", GroupError::Port(address("c:45536"))),
            ("jobs", "a:1 b:1 a:20001", "", GroupError::SharedPort(address("a:1"), address("a:20001"))),
            ("jobs", "a:1 b:1 c:1", "d:1", GroupError::Witness("d:1".to_owned())),
        ] {
            assert_eq!(Group::parse(name, members, witness, 5000), Err(error), "{name} {members}");
        }
    }

    #[test]
    fn a_voter_accepts_only_its_own_complete_file() {
        let own = member("jobs", "a:1 b:1 [::1]:1", 0);
        let state = VoterState {
            master: Address::new("::1", 1),
            config_epoch: 17,
            leader_epoch: 18,
            current_epoch: 19,
        };
        let text = own.file_text(&state);
        assert_eq!(own.read_file(&text), Some(state.clone()));
        assert_eq!(member("jobs", "[::1]:1 d:1 A:1", 2).read_file(&text), Some(state));
        for other in [
            member("jobs", "a:1 b:1 [::1]:1", 1),
            member("mail", "a:1 b:1 [::1]:1", 0),
            member("jobs", "a:1 b:1 c:1", 0),
        ] {
            assert_eq!(other.read_file(&text), None, "{other:?}");
        }
        let stored = "sentinel myid ID\nsentinel resolve-hostnames yes\nsentinel monitor jobs ::1 1 2\n\
                      sentinel config-epoch jobs 17\nsentinel leader-epoch jobs 18\nsentinel current-epoch 19\n";
        assert_eq!(
            own.read_file(&stored.replace("ID", "03fe38f1575e6e19292ee36c77acee835080b836")),
            own.read_file(&text)
        );
        for length in 0..text.len() {
            assert_eq!(own.read_file(&text[..length]), None, "{length} bytes");
        }
    }
}
