//! Keeps a restart from losing users and directives.

use client::Client;
use common::Error;
use survey::setup::differences::{self, NodeSetups};
use survey::setup::{NodeSetup, SetupCategory, alignment, command, without_arguments};

const ADVICE: &str =
    "Run 'balas change save' first. If the files already contain the intended settings, pass --allow-changes";

/// Fails if one of the nodes reports changes that a restart would lose.
pub(super) fn require_saved(nodes: &NodeSetups<'_>) -> Result<(), Error> {
    let texts = Vec::from_iter(differences::unsaved(nodes).into_iter().map(|(text, _)| text));
    if texts.is_empty() { Ok(()) } else { Err(Error::Usage(format!("{}. {ADVICE}", texts.join("; ")))) }
}

/// If a restarted node has lost settings that it had `before`, restores them and returns an error.
pub(super) fn require_kept(node: &mut Client, before: &NodeSetup) -> Result<(), Error> {
    let address = node.address().clone();
    let after = NodeSetup::of(node)?;
    let mut gaps = alignment::gaps(&after, &[(&address, before)]);
    // If the node can report unsaved changes, `require_saved` confirmed before the restart that there were none. A
    // directive that differs now was therefore edited in the config file on purpose, so do not revert it.
    gaps.retain(|gap| gap.topic != SetupCategory::Directive || !before.tells_unsaved());
    let mut repairs = Vec::from_iter(gaps.iter().map(|gap| (gap.describe(), gap.command())));
    if !before.tells_unsaved() {
        repairs.extend(alignment::extra_users(&after, &[(&address, before)]).into_iter().map(|name| {
            (
                format!("the deletion of {}", SetupCategory::User.naming(&[name])),
                command(&[&"ACL", &"DELUSER", name]),
            )
        }));
    }
    if repairs.is_empty() {
        return Ok(());
    }
    let (lost, commands): (Vec<_>, Vec<_>) = repairs.into_iter().unzip();
    let lost = lost.join(", ");
    let errors = Vec::from_iter(commands.iter().filter_map(|command| node.request(command).err()));
    let outcome = match errors.first() {
        None => "has had that restored until its next restart".to_owned(),
        Some(error) => format!("that could not be restored ({})", without_arguments(error)),
    };
    Err(Error::refused(
        &address,
        format!("lost or changed {lost} when it restarted, and {outcome}. {ADVICE}"),
    ))
}
