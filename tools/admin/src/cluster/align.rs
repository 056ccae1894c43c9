//! Keeps the users and directives of a cluster when a node joins or restarts.

use super::change::Changer;
use client::{Address, Value};
use common::print_line;
use operations::cluster::{Cluster, Member};
use survey::Error;
use survey::setup::alignment::{self, Gap};
use survey::setup::{
    Command, Setup, Topic, bytes_of, command, differences, include_warning, rules, without_arguments,
};

fn setups(cluster: &mut Cluster) -> Result<Vec<(Address, Setup)>, Error> {
    let read = |member: &mut Member| Ok((member.node.address.clone(), Setup::of(&mut member.client)?));
    cluster.members.iter_mut().map(read).collect()
}

/// Gives a new member what most others have, unless it `keeps_own`, and warns of the rest. This precedes the plan for
/// its slots, which depends on the directives.
pub(super) fn new_member(changer: &mut Changer<'_>, new: usize, keeps_own: bool) -> Result<(), Error> {
    let all = setups(&mut changer.cluster)?;
    let mut others = Vec::from_iter(all.iter().map(|(address, setup)| (address, setup)));
    let (address, own) = others.remove(new);
    let (kept, gaps): (Vec<_>, Vec<_>) =
        alignment::gaps(own, &others).into_iter().partition(|gap| keeps_own || protects_node(gap));
    let warnings =
        kept.iter().map(|gap| format!("Warning: {address} does not get {} of the others.", gap.describe()));
    changer.plan.steps.extend(warnings);
    let extra = alignment::extra_users(own, &others);
    if !extra.is_empty() {
        changer.plan.steps.push(format!("Warning: only {address} has {}.", Topic::User.naming(&extra)));
    }
    if !own.topics.contains_key(&Topic::User) {
        changer.plan.steps.push(format!("Warning: {address} gets no users, because it refuses ACL LIST."));
    }
    let mut steps = Vec::from_iter(gaps.iter().map(|gap| (gap.topic, gap.describe(), gap.command())));
    let can_link =
        |setup: &Setup| setup.link.as_ref().map(|link| others.iter().all(|(_, other)| !other.refuses(link)));
    if !keeps_own
        && can_link(own) == Some(false)
        && let Some(model) = all.iter().position(|(_, setup)| can_link(setup) == Some(true))
    {
        let reply = changer.cluster.members[model].request(&["CONFIG", "GET", "masteruser", "masterauth"])?;
        let [user, password] = ["masteruser", "masterauth"].map(|name| bytes_of(&reply, name));
        let set = command(&[&"CONFIG", &"SET", &"masteruser", &user, &"masterauth", &password]);
        steps.push((Topic::Directive, "masteruser and masterauth".to_owned(), set));
    }
    steps.iter().for_each(|(_, what, _)| print_line!("Give {address} {what}, as the other nodes have."));
    if steps.is_empty() {
        return Ok(());
    }
    let (topics, commands): (Vec<_>, Vec<_>) = steps.into_iter().map(|(topic, _, set)| (topic, set)).unzip();
    if own.may_repeat_users(&topics) {
        print_line!("{}", include_warning(&address.to_string()));
    }
    if changer.consent.dry_run {
        print_line!("The rest of this plan is based on its present directives.");
        return Ok(());
    }
    set_and_save(&mut changer.cluster.members[new], &commands, &own.save_commands(&topics))
}

/// The memory limit of a node suits its machine, and a node must lose neither its AOF nor the need for a password.
fn protects_node(gap: &Gap<'_>) -> bool {
    match (gap.topic, gap.own) {
        (Topic::Directive, Some(own)) => match gap.name {
            b"maxmemory" => own != b"0",
            b"appendonly" => own == b"yes",
            _ => false,
        },
        (Topic::User, Some(own)) => {
            rules::has(gap.wanted, b"on") && rules::has(gap.wanted, b"nopass") && !rules::has(own, b"nopass")
        }
        _ => false,
    }
}

/// Sends all commands at once, so that an interruption does not leave the changes unsaved.
fn set_and_save(member: &mut Member, changes: &[Command], saves: &[Command]) -> Result<(), Error> {
    let replies = member.pipeline(changes.iter().chain(saves))?;
    let refusal =
        |replies: &[Value]| Some(without_arguments(&member.refusal(replies.iter().find_map(Value::error)?)));
    if let Some(error) = refusal(&replies[..changes.len()]) {
        return Err(Error::Usage(format!("{error}. To add the node as it is, give --keep-settings")));
    }
    refusal(&replies).inspect(|error| print_line!("Warning: a restart would lose this. {error}"));
    Ok(())
}

const ADVICE: &str =
    "Run 'balas change save' first. If the files have what the nodes shall get, give --allow-changes";

/// Fails if one of the nodes with these IDs reports changes that a restart would lose.
pub(super) fn require_saved(cluster: &mut Cluster, ids: &[String]) -> Result<(), Error> {
    let all = setups(cluster)?;
    let chosen = ids.iter().filter_map(|id| cluster.find(id)).map(|member| (&all[member].0, &all[member].1));
    let texts =
        Vec::from_iter(differences::unsaved(&Vec::from_iter(chosen)).into_iter().map(|(text, _)| text));
    if texts.is_empty() { Ok(()) } else { Err(Error::Usage(format!("{}. {ADVICE}", texts.join("; ")))) }
}

/// Fails if a restarted member lacks something that it had `before`, and gives that back to it.
pub(super) fn require_kept(member: &mut Member, before: &Setup) -> Result<(), Error> {
    let (address, after) = (member.node.address.clone(), Setup::of(&mut member.client)?);
    let mut gaps = alignment::gaps(&after, &[(&address, before)]);
    // The node had saved its directives, so somebody has edited its file.
    gaps.retain(|gap| gap.topic != Topic::Directive || !before.tells_unsaved());
    let mut repairs = Vec::from_iter(gaps.iter().map(|gap| (gap.describe(), gap.command())));
    if !before.tells_unsaved() {
        repairs.extend(alignment::extra_users(&after, &[(&address, before)]).into_iter().map(|name| {
            (format!("the deletion of {}", Topic::User.naming(&[name])), command(&[&"ACL", &"DELUSER", name]))
        }));
    }
    if repairs.is_empty() {
        return Ok(());
    }
    let (lost, commands): (Vec<_>, Vec<_>) = repairs.into_iter().unzip();
    let lost = lost.join(", ");
    let outcome = match member.request_all(commands) {
        Ok(_) => "has got that back until its next restart".to_owned(),
        Err(error) => format!("cannot get that back ({})", without_arguments(&error)),
    };
    Err(Error::refused(
        &address,
        format!("has lost or changed {lost} in its restart, and {outcome}. {ADVICE}"),
    ))
}
