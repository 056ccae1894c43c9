//! A member of a group: a server whose process also runs a second [`Server`], its *voter*, in Sentinel mode.
//!
//! The voter shares the users and the TLS context. It has its own threads and locks, so it never waits for the dataset.
//! A witness is a process that runs only the voter.

use crate::sentinel::{Sentinel, StateFile};
use crate::server::{Server, new_shared};
use command_table::{sentinel_table, table};
use config::{Config, ParamValues, Settings, row_of};
use os::random;
use replication::Replication;
use sentinel::{Membership, SentinelMachine, VOTER_PORT_OFFSET, VoterSettings, VoterState};
use session::SharedHandles;
use std::sync::Arc;

/// A member as it starts.
pub struct GroupMember {
    pub membership: Membership,
    /// The content of the voter's file, if there is a valid one.
    pub state: Option<VoterState>,
}

/// The directives that do not carry over from a server to its voter.
const VOTER_VALUES: [(&str, &str); 10] = [
    ("appendonly", "no"),
    ("databases", "1"),
    ("io-threads", "1"),
    ("maxmemory", "0"),
    ("min-replicas-to-write", "0"),
    ("min-sync-replicas", "0"),
    ("replicaof", ""),
    ("replication-mode", "async"),
    ("save", ""),
    // Clients keep an idle connection to learn of failovers.
    ("timeout", "0"),
];

/// Derives the configuration of a voter from its member's. Requires: the ports leave room for the voter's.
pub fn voter_values(mut values: ParamValues) -> ParamValues {
    let settings = Settings::from_values(&values);
    let mut set = |name, text: &str| {
        values.set(row_of(name).expect("in the table"), &[text.to_owned()]).expect("a valid value");
    };
    VOTER_VALUES.iter().for_each(|(name, text)| set(name, text));
    for (name, port) in [("port", settings.port), ("tls-port", settings.tls.port)] {
        set(name, &port.checked_add(VOTER_PORT_OFFSET).filter(|_| port != 0).unwrap_or(0).to_string());
    }
    values
}

impl Server {
    /// Makes this server a member, and creates its voter. A witness becomes the voter itself.
    ///
    /// Requires: the configuration of a witness comes from [`voter_values`].
    #[inline(never)]
    pub fn join_group(&mut self, member: GroupMember) {
        self.membership = Some(Arc::new(member.membership.clone()));
        if member.membership.is_witness() {
            return self.become_voter(member, None);
        }
        self.data.commits().make_silent();
        if member.state.is_some() {
            self.replication.watched().inspect(|watched| watched.join(&member.membership.group));
        }
        let mut config = Config::new(self.values_for_voter(), self.config.file.clone());
        (config.is_sentinel, config.is_check) = (true, self.config.is_check);
        let shared = new_shared(Arc::new(config), 1);
        let mut voter = Server::standalone(&shared, self.tls.clone(), self.acl.clone(), random::hex(40), 1);
        voter.membership.clone_from(&self.membership);
        voter.become_voter(member, Some(self.replication.clone()));
        self.voter = Some(voter.into());
    }

    pub fn is_voter(&self) -> bool {
        self.membership.is_some() && self.sentinel.is_some()
    }

    /// Whether this is a master that refuses writes, because its group does not confirm its role.
    pub fn is_unconfirmed_member(&self) -> bool {
        self.voter.is_some() && self.data.commits().lacks_replicas()
    }

    /// Whether this is a master whose voter hears no majority. Never waits for the voter.
    pub fn is_lone_master(&self) -> bool {
        let sentinel = self.voter.as_ref().and_then(|voter| voter.sentinel.as_ref());
        sentinel.is_some_and(|sentinel| sentinel.was_in_doubt()) && !self.data.is_replica()
    }

    /// Passes this server's current settings on to its voter. The voter's sockets stay as they are.
    pub fn update_voter(&self) {
        let Some(voter) = &self.voter else { return };
        voter.config.replace(voter.gate.enter_exclusive().proof(), self.values_for_voter());
        voter.configure_sentinel();
    }

    fn values_for_voter(&self) -> ParamValues {
        let mut values = voter_values(self.config.values());
        values.preset("unixsocket", "");
        values.preset("http-port", "0");
        values
    }

    fn become_voter(
        &mut self,
        GroupMember { membership, state }: GroupMember,
        server: Option<Arc<Replication>>,
    ) {
        let Server { config, gate, stats, mailboxes, data, acl, tls, .. } = &*self;
        let shared = SharedHandles {
            config: config.clone(),
            gate: gate.clone(),
            stats: stats.clone(),
            mailboxes: mailboxes.clone(),
        };
        let timing = membership.group.timing();
        let file = StateFile::Voter(membership.clone(), server);
        let sentinel = Sentinel::new(&shared, data.clone(), acl.clone(), tls.clone(), file, timing, |cx| {
            SentinelMachine::new_voter(cx, membership, state)
        });
        self.sentinel = Some(Arc::new(sentinel));
        self.commands = sentinel_table();
        self.configure_sentinel();
    }

    /// Gives the voter's state machine the login that a replica would use, and the servers' names for commands.
    fn configure_sentinel(&self) {
        let settings = self.settings();
        let (user, password) = match settings.masterauth.as_str() {
            "" => ("", settings.requirepass.as_str()),
            password => (settings.masteruser.as_str(), password),
        };
        let [user, password] =
            [user, password].map(|text| Some(text.to_owned()).filter(|text| !text.is_empty()));
        let renamed = table().each().filter(|command| *command.name != *command.spec.name);
        let renamed_commands = renamed
            .map(|command| (command.spec.name.to_ascii_uppercase(), command.name.to_string()))
            .collect();
        if let Some(sentinel) = &self.sentinel {
            sentinel.call(|machine, cx| {
                machine.configure_voter(cx, VoterSettings { user, password, renamed_commands })
            });
        }
    }
}
