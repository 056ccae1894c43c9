//! Rotates a password in two steps, without disconnecting clients or replicas. A link is a connection between nodes.
//!
//! ```text
//!  add-password     all nodes accept both ──▶ all links use the new one
//!  keep-password                              all links use the new one ──▶ all nodes accept only that
//! ```

use super::directives;
use super::nodes::{TargetNode, TargetNodes, sentinel_users};
use super::stages::{ChangeStage, NodeChangeStep, TIMEOUT_MS};
use client::{Client, ConnectConfig};
use common::clock::wait_for;
use common::{Error, InterruptCounter};
use survey::sentinel::{address_of, has_flag};
use survey::setup::rules::{self, DEFAULT_USER};
use survey::setup::{CommandArgv, SetupCategory, command};

/// Sets `password` in `auth` if `auth` logs in as user `name`. Sending a password is harmless on nodes that require
/// none. A TLS connection without credentials is left unchanged, because its client certificate may identify the user.
pub(super) fn log_in_with(auth: &mut ConnectConfig, name: &[u8], password: &[u8]) {
    let may_use_certificate = auth.command().is_none() && auth.socket.tls.is_some();
    if !may_use_certificate && auth.user.as_deref().unwrap_or(DEFAULT_USER) == name {
        auth.password = Some(password.to_vec());
    }
}

pub(super) fn add(nodes: &mut TargetNodes, name: &str, password: &[u8]) -> Result<Vec<ChangeStage>, Error> {
    let rule = rules::password_rule(password);
    let holders = holders(nodes, name)?;
    let mut stage = stage_of("Add the new password to", nodes, name, &holders);
    for &at in &holders {
        let old = nodes.all[at].user(name).unwrap_or_default();
        if rules::has(old, b"nopass") {
            let reason = "needs no password for this user. Give its clients the new one, and run 'change keep-password'";
            return Err(Error::refused(&nodes.all[at].address, reason));
        }
        let text = if rules::has(old, &rule) { "no difference" } else { "the old passwords stay valid" };
        let step =
            NodeChangeStep::new(at, text.to_owned(), vec![command(&[&"ACL", &"SETUSER", &name, &rule])]);
        let name = name.as_bytes().to_vec();
        let rule = rule.clone();
        stage.steps.push(step.until_setup(move |setup| {
            setup.get(SetupCategory::User, &name).is_some_and(|new| rules::has(new, &rule))
        }));
    }
    Ok([stage].into_iter().chain(switch_links(nodes, name, password, &holders)?).collect())
}

pub(super) fn keep(nodes: &mut TargetNodes, name: &str, password: &[u8]) -> Result<Vec<ChangeStage>, Error> {
    if let (None, Some((error, _))) = (nodes.chosen().next(), nodes.absent.first()) {
        return Err(Error::Unhealthy(format!(
            "{error}. If the nodes do not have the new password, run 'change add-password' first"
        )));
    }
    let rule = rules::password_rule(password);
    let holders = holders(nodes, name)?;
    let mut stage = stage_of("Remove the old passwords of", nodes, name, &holders);
    for &at in &holders {
        let node = &mut nodes.all[at];
        let text = match &rules::passwords(node.user(name).unwrap_or_default())[..] {
            [b"nopass"] => "clients must authenticate with the password from now on".to_owned(),
            [only] if *only == rule => "no difference".to_owned(),
            all if all.contains(&&rule[..]) => format!("1 of {} passwords stays valid", all.len()),
            _ => {
                return Err(Error::refused(
                    &node.address,
                    "does not have this password. Run 'change add-password' first",
                ));
            }
        };
        let mut commands = vec![command(&[&"ACL", &"SETUSER", &name, &"resetpass", &rule])];
        // Also set `requirepass`, or the old password would stay in the config file, where tools and users look it up.
        if name.as_bytes() == DEFAULT_USER && !node.is_sentinel() {
            commands.push(command(&[&"CONFIG", &"SET", &"requirepass", &password]));
            stage.saves = &[SetupCategory::User, SetupCategory::Directive];
        }
        let name = name.as_bytes().to_vec();
        let rule = rule.clone();
        stage.steps.push(NodeChangeStep::new(at, text, commands).until_setup(move |setup| {
            setup.get(SetupCategory::User, &name).is_some_and(|new| rules::passwords(new) == [&rule])
        }));
    }
    let links = switch_links(nodes, name, password, &holders)?;
    let has_sentinels = !nodes.masters.is_empty();
    if let Some((error, _)) = nodes.absent.first().filter(|_| links.is_some() || has_sentinels) {
        return Err(Error::Unhealthy(format!(
            "{error}. Its connections to other nodes may need the old password, so nothing has changed"
        )));
    }
    // Switching the links makes the Sentinels reconnect, but they can authenticate with the new password only once the
    // servers require one. If the user had no password, switch the links again after the servers have changed.
    let is_first =
        nodes.chosen().any(|(_, node)| node.user(name).is_some_and(|old| rules::has(old, b"nopass")));
    let again = if is_first && has_sentinels { switch_links(nodes, name, password, &holders)? } else { None };
    Ok(links.into_iter().chain([stage]).chain(again).collect())
}

fn stage_of(action: &str, nodes: &TargetNodes, name: &str, holders: &[usize]) -> ChangeStage {
    let mut stage = ChangeStage::new(
        format!("{action} {}", SetupCategory::User.naming(&[name])),
        &[SetupCategory::User],
        Some(name),
        [],
    );
    stage.needs_sentinels = holders.iter().any(|&at| nodes.all[at].is_sentinel());
    stage
}

/// Returns the indexes of the nodes to update: the selected nodes, plus any Sentinels on which user `name` has the same
/// password, unless those Sentinels also monitor other masters.
fn holders(nodes: &TargetNodes, name: &str) -> Result<Vec<usize>, Error> {
    nodes.require_users()?;
    if let Some((_, node)) = nodes.chosen().find(|(_, node)| node.user(name).is_none()) {
        return Err(Error::refused(&node.address, "has no such user. Create it with 'change set-user'"));
    }
    let is_shared = |rule: &&[u8]| {
        *rule != b"nopass"
            && nodes.chosen().any(|(_, node)| node.user(name).is_some_and(|own| rules::has(own, rule)))
    };
    let is_holder = |node: &TargetNode| {
        node.is_sentinel() == nodes.is_for_sentinels
            || !nodes.has_other_masters
                && rules::passwords(node.user(name).unwrap_or_default()).iter().any(is_shared)
    };
    Ok((0..nodes.all.len()).filter(|&at| is_holder(&nodes.all[at])).collect())
}

/// Plans the stage that switches connections between nodes to the new password. Returns `None` if none of them
/// authenticates as user `name`.
fn switch_links(
    nodes: &mut TargetNodes,
    name: &str,
    password: &[u8],
    holders: &[usize],
) -> Result<Option<ChangeStage>, Error> {
    require_known_sentinels(nodes, name)?;
    let title = "Switch connections between nodes to the new password".to_owned();
    let mut stage = ChangeStage::new(title, &[SetupCategory::Directive], Some("masterauth"), []);
    for at in 0..nodes.all.len() {
        let node = &nodes.all[at];
        if node.is_voter() {
            continue;
        }
        // Set `masterauth` even on a master that has none, provided that it has peers: it may become a replica later.
        let is_caller = match &node.setup.link {
            Some(link) if link.hash.is_none() && !nodes.have_links() => false,
            Some(link) if !link.name.is_empty() => link.name == name.as_bytes(),
            _ => node.links_as(name),
        };
        if node.is_sentinel() {
            let step = sentinel_step(nodes, at, name, password, is_caller && holders.contains(&at))?;
            stage.needs_sentinels |= step.is_some();
            stage.steps.extend(step);
        } else if is_caller {
            let set = command(&[&"CONFIG", &"SET", &"masterauth", &password]);
            let password = password.to_vec();
            let step = NodeChangeStep::new(at, "masterauth".to_owned(), vec![set]);
            stage.steps.push(
                step.until(move |node| Ok(directives::read(node, "masterauth")?.as_ref() == Some(&password))),
            );
        }
    }
    Ok(Some(stage).filter(|stage| !stage.steps.is_empty()))
}

/// Fails if a Sentinel that is not in `nodes` authenticates as user `name`.
fn require_known_sentinels(nodes: &mut TargetNodes, name: &str) -> Result<(), Error> {
    let absent = nodes.absent.iter().filter(|(_, is_sentinel)| *is_sentinel).count();
    let known = absent + nodes.all.iter().filter(|node| node.is_sentinel()).count();
    for (_, node) in nodes.chosen_mut() {
        if sentinel_users(&mut node.client)?.values().filter(|user| *user == name).count() > known {
            let reason =
                "has Sentinels that need this password. Pass the address of one that knows all the others";
            return Err(Error::refused(&node.address, reason));
        }
    }
    Ok(())
}

fn sentinel_step(
    nodes: &mut TargetNodes,
    at: usize,
    name: &str,
    password: &[u8],
    is_caller: bool,
) -> Result<Option<NodeChangeStep>, Error> {
    let (mut masters, mut changes) = (Vec::new(), Vec::<(String, CommandArgv)>::new());
    // `user_for_master` connects to a server, so skip it if any server is unreachable. The incomplete step is never
    // applied, because an unreachable server makes the command fail before this stage.
    let has_all_servers = nodes.absent.iter().all(|(_, is_sentinel)| *is_sentinel);
    for master in nodes.masters.clone() {
        if has_all_servers && user_for_master(nodes, at, &master)?.as_deref() == Some(name) {
            let set = command(&[&"SENTINEL", &"SET", &master, &"auth-pass", &password]);
            changes.push((format!("auth-pass of {master}"), set));
            masters.push(master);
        }
    }
    if is_caller {
        changes.push((
            "sentinel-pass".to_owned(),
            command(&[&"SENTINEL", &"CONFIG", &"SET", &"sentinel-pass", &password]),
        ));
    }
    let (texts, commands): (Vec<_>, Vec<_>) = changes.into_iter().unzip();
    // Wait for this Sentinel to reconnect before changing the next one, so that failover remains possible.
    let step = NodeChangeStep::new(at, texts.join(", "), commands).until(move |node| {
        let entries = node.monitored_masters()?;
        let mut changed =
            entries.iter().filter(|entry| masters.iter().any(|name| name == entry.text("name")));
        Ok(!changed.any(|entry| has_flag(entry, "disconnected")))
    });
    Ok((!texts.is_empty()).then_some(step))
}

/// Returns the username that a Sentinel uses for `master`, or `None` if it does not monitor that master.
fn user_for_master(nodes: &mut TargetNodes, sentinel: usize, master: &str) -> Result<Option<String>, Error> {
    let Some(auth) = nodes.chosen().next().map(|(_, server)| server.auth.clone()) else { return Ok(None) };
    let sentinel = &mut nodes.all[sentinel];
    let Some(entry) = sentinel.monitored_masters()?.into_iter().find(|entry| entry.text("name") == master)
    else {
        return Ok(None);
    };
    let id = sentinel.client.request(&["SENTINEL", "MYID"])?.text();
    let mut server = Client::open(&address_of(&entry), &auth)?;
    let condition =
        format!("{} to log in to {master}. If its password is wrong, use SENTINEL SET", sentinel.address);
    wait_for(&condition, TIMEOUT_MS, &InterruptCounter::default(), || {
        Ok(sentinel_users(&mut server)?
            .into_iter()
            .find(|(start, _)| id.starts_with(start))
            .map(|(_, user)| Some(user)))
    })
}
