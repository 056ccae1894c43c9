//! Verifies that a node lets the Sentinels run each command that a failover needs, without running any of them. Also finds
//! the users that could pose as a Sentinel.

use super::link::NodeConnection;
use client::{ClientError, InfoReply, Value, attribute, printable};
use std::collections::BTreeSet;

/// A command that the Sentinels send.
pub struct RequiredCommand {
    /// The command name, including any subcommand.
    pub name: &'static str,
    arguments: &'static [&'static str],
    /// Whether the command is needed only for SENTINEL FAILOVER … COORDINATED.
    pub is_for_handover: bool,
}

const fn need(name: &'static str, arguments: &'static [&'static str]) -> RequiredCommand {
    RequiredCommand { name, arguments, is_for_handover: false }
}

const HELLO_CHANNEL: &str = "__sentinel__:hello";
const PUBLISH_HELLO: RequiredCommand = need("PUBLISH", &[HELLO_CHANNEL, "hello"]);
const SET_ROLE: RequiredCommand = need("SLAVEOF", &["NO", "ONE"]);
const SAVE_ROLE: RequiredCommand = need("CONFIG REWRITE", &[]);
const REQUEST_VOTE: RequiredCommand = need("SENTINEL IS-MASTER-DOWN-BY-ADDR", &["host", "1", "1", "*"]);

const SERVER_COMMANDS: &[RequiredCommand] = &[
    need("PING", &[]),
    need("INFO", &[]),
    need("SUBSCRIBE", &[HELLO_CHANNEL]),
    PUBLISH_HELLO,
    need("MULTI", &[]),
    SET_ROLE,
    SAVE_ROLE,
    need("CLIENT KILL", &["TYPE", "normal"]),
    need("EXEC", &[]),
    RequiredCommand { is_for_handover: true, ..need("FAILOVER", &[]) },
    RequiredCommand { is_for_handover: true, ..need("CLIENT PAUSE", &["1", "WRITE"]) },
    RequiredCommand { is_for_handover: true, ..need("CLIENT UNPAUSE", &[]) },
];

const SENTINEL_COMMANDS: &[RequiredCommand] = &[PUBLISH_HELLO, REQUEST_VOTE];

impl RequiredCommand {
    /// Returns the command name without its subcommand, as used by `rename-command`.
    pub fn command(&self) -> &'static str {
        self.name.split(' ').next().unwrap_or(self.name)
    }

    /// Whether the voters of a group need the command too. They keep the roles in their own files.
    pub(crate) fn is_sent_by_voters(&self) -> bool {
        self.name != SAVE_ROLE.name
    }

    /// Returns the command that asks whether `user` may run this one.
    fn dry_run<'a>(&self, user: &'a str) -> Vec<&'a str> {
        let mut words = vec!["ACL", "DRYRUN", user];
        words.extend(self.name.split(' '));
        words.extend(self.arguments);
        words
    }
}

/// Why a node would refuse a command.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RejectionReason {
    /// The Sentinels' ACL user lacks permission. Contains the username.
    Denied(String),
    Removed,
    /// The node does not recognize the command, which may have been renamed.
    Renamed,
}

/// The result of checking the required commands on one node.
#[derive(Clone, Default)]
pub struct RequiredCommandReport {
    pub unmet: Vec<(&'static RequiredCommand, RejectionReason)>,
    /// Why the result is incomplete.
    pub doubt: Option<String>,
    /// The users that may publish hello messages, although they lack a Sentinel's permissions. `None` if unknown.
    pub hello_publishers: Option<Vec<String>>,
}

impl RequiredCommandReport {
    pub(crate) fn of_server(
        link: &mut NodeConnection,
        info: &InfoReply,
    ) -> Result<RequiredCommandReport, ClientError> {
        let mut needs = RequiredCommandReport::default();
        needs.find_unknown_commands(link, info)?;
        needs.hello_publishers = hello_publishers(link, &[SET_ROLE, need("REPLICAOF", &["NO", "ONE"])])?;
        let Some(clients) = needs.ask(link, &["CLIENT", "LIST", "TYPE", "pubsub"])? else { return Ok(needs) };
        let clients = clients.text();
        let mut users = users_of(&clients, |name| name.starts_with("sentinel-") && name.ends_with("-pubsub"));
        if users.is_empty() {
            // No client has a Sentinel's name, perhaps because ACLs deny the Sentinels CLIENT SETNAME. Assume that an
            // unnamed subscriber is a Sentinel if its user may not set a name but may publish on the Sentinel hello
            // channel.
            for user in users_of(&clients, str::is_empty) {
                let mut may_run = |need| needs.may_run(link, &user, &need);
                if may_run(need("CLIENT SETNAME", &["name"]))? == Some(false)
                    && may_run(PUBLISH_HELLO)? == Some(true)
                {
                    users.insert(user);
                }
            }
        }
        if users.is_empty() {
            needs.doubt.get_or_insert("no Sentinel is connected under its name".to_owned());
        }
        needs.find_denials(link, &users, SERVER_COMMANDS).map(|()| needs)
    }

    /// Checks that a Sentinel accepts the commands that other Sentinels send to it.
    pub(crate) fn of_sentinel(link: &mut NodeConnection) -> Result<RequiredCommandReport, ClientError> {
        let hello_publishers = hello_publishers(link, &[REQUEST_VOTE])?;
        let mut needs = RequiredCommandReport { hello_publishers, ..RequiredCommandReport::default() };
        let Some(clients) = needs.ask(link, &["CLIENT", "LIST"])? else { return Ok(needs) };
        let users = users_of(&clients.text(), |name| name.starts_with("sentinel-") && name.ends_with("-cmd"));
        needs.find_denials(link, &users, SENTINEL_COMMANDS).map(|()| needs)
    }

    /// Runs a command. If the node rejects it, records the reason and returns `None`.
    fn ask(&mut self, link: &mut NodeConnection, question: &[&str]) -> Result<Option<Value>, ClientError> {
        let reason = match link.optional(question) {
            Ok(Ok(reply)) => return Ok(Some(reply)),
            Ok(Err(refusal)) => refusal.reason,
            Err(error @ ClientError::Reply(_)) => error.to_string(),
            Err(error) => return Err(error),
        };
        self.doubt.get_or_insert(reason);
        Ok(None)
    }

    fn find_unknown_commands(
        &mut self,
        link: &mut NodeConnection,
        info: &InfoReply,
    ) -> Result<(), ClientError> {
        let commands =
            Vec::from_iter(BTreeSet::from_iter(SERVER_COMMANDS.iter().map(RequiredCommand::command)));
        let Some(reply) = self.ask(link, &[&["COMMAND", "INFO"], &commands[..]].concat())? else {
            return Ok(());
        };
        let unknown = commands.iter().zip(reply.items()).filter(|(_, entry)| entry.items().is_empty());
        let unknown = Vec::from_iter(unknown.map(|(command, _)| *command));
        if unknown.is_empty() {
            return Ok(());
        }
        let listed = self.ask(link, &["COMMAND", "LIST"])?;
        let listed =
            listed.map(|list| Vec::from_iter(list.items().iter().map(|name| name.text().to_uppercase())));
        for need in SERVER_COMMANDS.iter().filter(|need| unknown.contains(&need.command())) {
            // Use COMMAND LIST to tell removed commands from renamed ones. Redis lists a renamed command under its
            // original name. Balas lists the new name, with the subcommand names unchanged.
            let is_removed = listed.as_ref().is_some_and(|listed| match need.name.split_once(' ') {
                Some((_, subcommand)) => !listed.iter().any(|name| name.ends_with(&format!("|{subcommand}"))),
                None => !info.is_balas() && !listed.iter().any(|name| name == need.name),
            });
            self.unmet
                .push((need, if is_removed { RejectionReason::Removed } else { RejectionReason::Renamed }));
        }
        Ok(())
    }

    fn find_denials(
        &mut self,
        link: &mut NodeConnection,
        users: &BTreeSet<String>,
        all: &'static [RequiredCommand],
    ) -> Result<(), ClientError> {
        let known = Vec::from_iter(
            all.iter().filter(|need| self.unmet.iter().all(|(other, _)| other.name != need.name)),
        );
        for (user, need) in users.iter().flat_map(|user| known.iter().map(move |need| (user, *need))) {
            match self.may_run(link, user, need)? {
                Some(true) => {}
                Some(false) => self.unmet.push((need, RejectionReason::Denied(printable(user)))),
                None => break,
            }
        }
        // Without one of these commands, Balas denies PUBLISH too, so advice to allow PUBLISH would be misleading.
        let is_cause = |(need, reason): &(&RequiredCommand, RejectionReason)| {
            [SET_ROLE.name, REQUEST_VOTE.name].contains(&need.name)
                && matches!(reason, RejectionReason::Denied(_))
        };
        if self.unmet.iter().any(is_cause) {
            self.unmet.retain(|(need, _)| need.name != PUBLISH_HELLO.name);
        }
        Ok(())
    }

    fn may_run(
        &mut self,
        link: &mut NodeConnection,
        user: &str,
        need: &RequiredCommand,
    ) -> Result<Option<bool>, ClientError> {
        Ok(self.ask(link, &need.dry_run(user))?.map(|verdict| verdict.text() == "OK"))
    }
}

/// Returns the users that may publish hello messages, but may run none of the `privileged` commands. Returns `None` if
/// the node refuses to tell.
fn hello_publishers(
    link: &mut NodeConnection,
    privileged: &[RequiredCommand],
) -> Result<Option<Vec<String>>, ClientError> {
    let mut ask = |question: &[&str]| match link.optional(question) {
        Ok(reply) => Ok(reply.ok()),
        Err(ClientError::Reply(_)) => Ok(None),
        Err(error) => Err(error),
    };
    let Some(users) = ask(&["ACL", "USERS"])? else { return Ok(None) };
    let mut publishers = Vec::new();
    for user in users.items().iter().map(Value::text) {
        let Some(verdict) = ask(&PUBLISH_HELLO.dry_run(&user))? else { return Ok(None) };
        let mut is_exposed = verdict.text() == "OK";
        for command in privileged {
            if is_exposed {
                // A renamed command is unknown to ACL DRYRUN.
                let Some(verdict) = ask(&command.dry_run(&user))? else { return Ok(None) };
                is_exposed = verdict.text() != "OK";
            }
        }
        publishers.extend(is_exposed.then(|| printable(&user)));
    }
    Ok(Some(publishers))
}

/// Returns the usernames of the clients in CLIENT LIST whose names satisfy `has_name`.
fn users_of(clients: &str, has_name: impl Fn(&str) -> bool) -> BTreeSet<String> {
    let named = clients.lines().filter(|line| has_name(attribute(line, ' ', "name").unwrap_or_default()));
    named.filter_map(|line| attribute(line, ' ', "user")).map(str::to_owned).collect()
}
