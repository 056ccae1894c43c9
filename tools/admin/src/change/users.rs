//! `change set-user` and `change delete-user`. Both refuse changes that would lock out this tool or break connections
//! between nodes.

use super::nodes::{TargetNode, TargetNodes, sentinel_users};
use super::stages::{ChangeStage, NodeChangeStep};
use client::{ClientError, Value};
use common::Error;
use protocol::reply::write_command;
use survey::setup::rules::{self, Credentials, DEFAULT_USER};
use survey::setup::{CommandArgv, SetupCategory, command, differences, without_arguments};

/// A client that logs in as the ACL user being changed: this tool, a Sentinel or another node. After the change, the
/// client must still be able to authenticate and run its commands.
pub(super) struct DependentClient {
    who: String,
    /// The client's credentials, or `None` if they are unknown, in which case all of the user's passwords must be kept.
    login: Option<Credentials>,
    commands: &'static [&'static str],
}

#[rustfmt::skip]
const TOOL_COMMANDS: &[&str] = &[
    "INFO", "ACL LIST", "ACL WHOAMI", "ACL SETUSER a", "ACL DELUSER a", "ACL DRYRUN a PING", "ACL SAVE", "CLIENT LIST",
    "CONFIG GET a", "CONFIG REWRITE", "CLUSTER NODES", "SENTINEL MASTERS", "SENTINEL FLUSHCONFIG",
];
#[rustfmt::skip]
const LINK_COMMANDS: &[&str] = &["PING", "PSYNC ? -1", "REPLCONF", "SENTINEL IS-MASTER-DOWN-BY-ADDR a 1 1 *"];
const CLUSTER_LINK_COMMANDS: &[&str] =
    &["PING", "PSYNC ? -1", "REPLCONF", "CLUSTER SYNCSLOTS a", "FT._SHARD a", "FT._MERGE a"];
#[rustfmt::skip]
const SENTINEL_COMMANDS: &[&str] = &[
    "CONFIG REWRITE", "PING", "INFO", "MULTI", "EXEC", "SLAVEOF NO ONE", "CLIENT KILL TYPE normal", "CLIENT SETNAME a",
    "SUBSCRIBE __sentinel__:hello", "PUBLISH __sentinel__:hello a",
];
/// The voters of a group send no CONFIG REWRITE.
const VOTER_COMMANDS: &[&str] = SENTINEL_COMMANDS.split_at(1).1;

pub(super) fn set(
    nodes: &mut TargetNodes,
    name: &str,
    given: &str,
    password: &[u8],
) -> Result<ChangeStage, Error> {
    nodes.require_users()?;
    if name.is_empty() || name.contains(char::is_whitespace) {
        return Err(Error::Usage("a username must be a single word".into()));
    }
    let wanted = complete_rules(nodes, name, given, password)?;
    let links = links(nodes, name);
    let mut steps = Vec::new();
    for (at, node) in nodes.chosen_mut() {
        let clients = clients(node, name)?;
        let new = try_rules(node, name, &wanted, &Vec::from_iter(clients.iter().chain(&links)))?;
        let text = match node.user(name) {
            None => format!("+ {}", rules::shown(&new)),
            Some(old) if old == new => "no difference".to_owned(),
            Some(old) => {
                let note = if rules::passwords(old) == rules::passwords(&new) {
                    ""
                } else {
                    "\n    The passwords change."
                };
                format!("- {}\n    + {}{note}", rules::shown(old), rules::shown(&new))
            }
        };
        let name = name.as_bytes().to_vec();
        let step = NodeChangeStep::new(at, text, vec![rules::replace_user(&name, &wanted)]);
        steps.push(step.until_setup(move |setup| setup.get(SetupCategory::User, &name) == Some(&new)));
    }
    Ok(ChangeStage::new(
        format!("Set {}", SetupCategory::User.naming(&[name])),
        &[SetupCategory::User],
        Some(name),
        steps,
    ))
}

pub(super) fn delete(nodes: &mut TargetNodes, name: &str) -> Result<ChangeStage, Error> {
    nodes.require_users()?;
    let links = links(nodes, name);
    let mut steps = Vec::new();
    for (at, node) in nodes.chosen_mut() {
        if let Some(dependant) = clients(node, name)?.first().or(links.first()) {
            return Err(lockout(node, dependant, "log in"));
        }
        let text =
            node.user(name).map_or("no such user".to_owned(), |old| format!("- {}", rules::shown(old)));
        let step = NodeChangeStep::new(at, text, vec![command(&[&"ACL", &"DELUSER", &name])]);
        let name = name.to_owned();
        steps.push(step.until_setup(move |setup| setup.get(SetupCategory::User, name.as_bytes()).is_none()));
    }
    Ok(ChangeStage::new(
        format!("Delete {}", SetupCategory::User.naming(&[name])),
        &[SetupCategory::User],
        Some(name),
        steps,
    ))
}

/// Normalizes the rules and hashes their passwords. If they set no password, adds the passwords that the user has on
/// most nodes.
fn complete_rules(nodes: &TargetNodes, name: &str, given: &str, password: &[u8]) -> Result<Vec<u8>, Error> {
    let mut all = Vec::from_iter(rules::words(given.as_bytes()).map(|word| match word {
        [b'>', password @ ..] => rules::password_rule(password),
        _ if word.iter().all(u8::is_ascii_alphabetic) => word.to_ascii_lowercase(),
        _ => word.to_vec(),
    }));
    if !all.iter().any(|rule| rule == b"on" || rule == b"off") {
        return Err(Error::Usage(
            "the rules replace all of the user's existing rules, so they must include 'on' or 'off'".into(),
        ));
    }
    all.extend((!password.is_empty()).then(|| rules::password_rule(password)));
    if !all.iter().any(|rule| rules::is_password(rule) || rule == b"resetpass") {
        let setups = Vec::from_iter(nodes.chosen().map(|(_, node)| (&node.address, &node.setup)));
        let usual = differences::variants(&setups, SetupCategory::User, name.as_bytes())
            .into_iter()
            .find_map(|one| one.0);
        all.extend(rules::passwords(usual.unwrap_or_default()).into_iter().map(Vec::from));
    }
    Ok(all.join(&b' '))
}

pub(super) fn links(nodes: &TargetNodes, name: &str) -> Vec<DependentClient> {
    let callers = nodes.chosen().filter(|(_, node)| node.links_as(name) && nodes.have_links());
    let links = differences::grouped(
        callers.map(|(_, node)| ((&node.setup.link, node.is_in_cluster), &node.address)),
    );
    let dependants = links.into_iter().map(|((login, is_in_cluster), addresses)| DependentClient {
        who: format!("the links of {}", addresses[0]),
        login: login.clone(),
        commands: if is_in_cluster { CLUSTER_LINK_COMMANDS } else { LINK_COMMANDS },
    });
    dependants.collect()
}

/// Fails if switching to the new `masteruser` would lose a permission that connections between nodes need.
pub(super) fn require_permissions_of_link(node: &mut TargetNode, masteruser: &[u8]) -> Result<(), Error> {
    let Some(old) = node.setup.link.clone() else { return Ok(()) };
    let commands = if node.is_in_cluster { CLUSTER_LINK_COMMANDS } else { LINK_COMMANDS };
    let links = DependentClient { who: "the links".to_owned(), login: None, commands };
    let users = [old.user(), if masteruser.is_empty() { DEFAULT_USER } else { masteruser }];
    let verdicts = send_pipelined(node, &dry_runs(&[&links], users))?;
    require_permissions(node, &[&links], &verdicts)
}

/// Builds ACL DRYRUN commands that test each command of `dependants` against the old and the new user.
pub(super) fn dry_runs(dependants: &[&DependentClient], users: [&[u8]; 2]) -> Vec<CommandArgv> {
    let dry_run = |user: &[u8], line: &str| {
        [command(&[&"ACL", &"DRYRUN", &user]), line.split(' ').map(Vec::from).collect()].concat()
    };
    dependants
        .iter()
        .flat_map(|one| one.commands)
        .flat_map(|line| users.map(|user| dry_run(user, line)))
        .collect()
}

/// Fails if the new user is denied a command that the old user may run. `verdicts` are the replies to [`dry_runs`].
pub(super) fn require_permissions(
    node: &TargetNode,
    dependants: &[&DependentClient],
    verdicts: &[Value],
) -> Result<(), Error> {
    let needs = dependants.iter().flat_map(|one| one.commands.iter().map(move |line| (one, line)));
    for ((dependant, line), verdicts) in needs.zip(verdicts.as_chunks::<2>().0) {
        if verdicts[0].text() == "OK" && verdicts[1].text() != "OK" {
            let words = line.split(' ').take_while(|word| word.starts_with(char::is_uppercase)).take(2);
            return Err(lockout(node, dependant, &format!("run {}", Vec::from_iter(words).join(" "))));
        }
    }
    Ok(())
}

/// Returns the clients (this tool and the Sentinels) that are connected to the node as user `name`.
pub(super) fn clients(node: &mut TargetNode, name: &str) -> Result<Vec<DependentClient>, Error> {
    let mut found = Vec::new();
    if node.client.request(&["ACL", "WHOAMI"])?.text() == name {
        let has_certificate = node.auth.command().is_none() && name.as_bytes() != DEFAULT_USER;
        let hash = Some(rules::password_rule(node.auth.password.as_deref().unwrap_or_default()));
        let login = (!has_certificate).then(|| Credentials { name: name.into(), hash });
        found.push(DependentClient { who: "this command".to_owned(), login, commands: TOOL_COMMANDS });
    }
    if sentinel_users(&mut node.client)?.values().any(|user| user == name) {
        found.push(DependentClient {
            who: "the Sentinels".to_owned(),
            login: None,
            commands: if node.setup.is_in_group { VOTER_COMMANDS } else { SENTINEL_COMMANDS },
        });
    }
    Ok(found)
}

fn lockout(node: &TargetNode, dependant: &DependentClient, action: &str) -> Error {
    Error::refused(&node.address, format!("would not let {} {action}. Nothing has changed", dependant.who))
}

/// Tests the rules on a temporary, disabled user. Returns them as ACL LIST will show them.
fn try_rules(
    node: &mut TargetNode,
    name: &str,
    wanted: &[u8],
    dependants: &[&DependentClient],
) -> Result<Vec<u8>, Error> {
    let temporary = trial_name();
    let mut commands = vec![
        rules::replace_user(temporary.as_bytes(), &[wanted, b" off"].concat()),
        command(&[&"ACL", &"LIST"]),
    ];
    commands.extend(dry_runs(dependants, [name.as_bytes(), temporary.as_bytes()]));
    commands.push(command(&[&"ACL", &"DELUSER", &temporary]));
    // Check that we are allowed to delete the temporary user before creating it.
    node.client.request(&["ACL", "DELUSER", &temporary])?;
    let replies = send_trial(node, &commands, wanted)?;
    let listed = rules::parse_list(&replies[1], "user").remove(temporary.as_bytes()).unwrap_or_default();
    let state = rules::words(wanted).filter(|rule| matches!(*rule, b"on" | b"off" | b"reset")).last();
    let new = match (state, listed.strip_prefix(b"off")) {
        (Some(b"on"), Some(rest)) => [b"on", rest].concat(),
        _ => listed,
    };
    if let Some(dependant) = dependants.iter().find(|one| one.loses_login(node.user(name), &new)) {
        return Err(lockout(node, dependant, "log in"));
    }
    require_permissions(node, dependants, &replies[2..])?;
    Ok(new)
}

/// Returns a name for a temporary user or role.
pub(super) fn trial_name() -> String {
    format!("balas-trial-{:016x}", fastrand::u64(..))
}

/// Sends `commands`, the first of which sets the rules `wanted`. Fails if the rules are invalid or a command is denied.
pub(super) fn send_trial(
    node: &mut TargetNode,
    commands: &[CommandArgv],
    wanted: &[u8],
) -> Result<Vec<Value>, Error> {
    let replies = send_pipelined(node, commands)?;
    let denial = replies.iter().filter_map(Value::error).find(|text| text.starts_with("NOPERM"));
    if let Some(text) = replies[0].error().or(denial) {
        return Err(Error::Usage(without_arguments(
            &ClientError::Reply(without_secrets(text, wanted)).at(&node.address),
        )));
    }
    Ok(replies)
}

impl DependentClient {
    fn loses_login(&self, old: Option<&[u8]>, new: &[u8]) -> bool {
        match &self.login {
            Some(login) => login.fit(old) && !login.fit(Some(new)),
            None => {
                let keeps_all =
                    rules::passwords(old.unwrap_or_default()).iter().all(|rule| rules::has(new, rule));
                !rules::has(new, b"on") || !keeps_all && !rules::has(new, b"nopass")
            }
        }
    }
}

/// Sends all commands before reading any reply. The last commands often delete a temporary user or role, and must run
/// even if this process is killed.
fn send_pipelined(node: &mut TargetNode, commands: &[CommandArgv]) -> Result<Vec<Value>, Error> {
    let mut bytes = Vec::new();
    commands.iter().for_each(|command| write_command(&mut bytes, command.iter().map(Vec::as_slice)));
    Ok(node.client.pipeline(&bytes, commands.len()).map_err(|error| error.at(&node.address))?)
}

/// Replaces the rule quoted in an error with its position in `rules`, because the rule may be a password typed without
/// the leading `>`. Command rules (starting with `+` or `-`) are left as they are.
fn without_secrets(error: String, rules: &[u8]) -> String {
    let Some((start, (rule, reason))) =
        error.split_once('\'').and_then(|(a, b)| Some((a, b.rsplit_once("': ")?)))
    else {
        return error;
    };
    if rule.starts_with(['+', '-']) {
        return error;
    }
    let number = rules::words(rules).position(|word| Some(word) == rules::words(rule.as_bytes()).next());
    format!("{start}number {}: {reason}", number.unwrap_or_default() + 1)
}
