//! Computes the users, roles and directives that a node needs to match other nodes.

use super::differences::{self, NodeSetups};
use super::{CommandArgv, NodeSetup, SetupCategory, command, rules};
use client::printable;

/// The directives that cannot be changed without a restart.
const IMMUTABLE: [&[u8]; 2] = [b"databases", b"cluster-databases"];

/// A setting that is missing or different on a node.
pub struct MissingSetting<'a> {
    pub topic: SetupCategory,
    pub name: &'a [u8],
    pub own: Option<&'a [u8]>,
    pub wanted: &'a [u8],
}

/// Returns the settings in which `node` differs from most of the reference nodes in `models`.
pub fn gaps<'a>(node: &'a NodeSetup, models: &NodeSetups<'a>) -> Vec<MissingSetting<'a>> {
    let gap = |(topic, name): (SetupCategory, &'a [u8])| {
        let own = node.get(topic, name);
        let wanted = differences::variants(models, topic, name).first()?.0?;
        let can_be_set = match topic {
            SetupCategory::Role | SetupCategory::User => node.topics.contains_key(&topic),
            SetupCategory::Directive => own.is_some() && !IMMUTABLE.contains(&name),
            SetupCategory::Library | SetupCategory::Index | SetupCategory::Definition => false,
        };
        let takes_percentage =
            topic == SetupCategory::Directive && name == b"maxmemory" && node.tells_unsaved();
        let percentage = takes_percentage.then(|| percentage_of(models, wanted)).flatten();
        (can_be_set && own != Some(wanted)).then_some(MissingSetting {
            topic,
            name,
            own,
            wanted: percentage.unwrap_or(wanted),
        })
    };
    differences::items(models).into_iter().filter_map(gap).collect()
}

/// Finds a reference node whose `maxmemory` equals `bytes`, and returns the setting as a percentage if it was
/// configured that way. Copying the percentage is better, because the byte count may not suit another machine.
fn percentage_of<'a>(models: &NodeSetups<'a>, bytes: &[u8]) -> Option<&'a [u8]> {
    let (_, model) =
        models.iter().find(|(_, one)| one.get(SetupCategory::Directive, b"maxmemory") == Some(bytes))?;
    Some(model.report.text("maxmemory_percentage").as_bytes()).filter(|text| !text.is_empty())
}

/// Returns the users that exist on `node` but on none of the `models`.
pub fn extra_users<'a>(node: &'a NodeSetup, models: &NodeSetups<'_>) -> Vec<&'a Vec<u8>> {
    let names = node.topics.get(&SetupCategory::User).into_iter().flat_map(|users| users.keys());
    names
        .filter(|name| matches!(differences::variants(models, SetupCategory::User, name)[..], [(None, _)]))
        .collect()
}

impl MissingSetting<'_> {
    pub fn command(&self) -> CommandArgv {
        match self.topic {
            SetupCategory::User => rules::replace_user(self.name, self.wanted),
            SetupCategory::Role => rules::replace_role(self.name, self.wanted),
            _ => command(&[&"CONFIG", &"SET", &self.name, &self.wanted]),
        }
    }

    /// Returns a description such as `the user 'a'` or `timeout '5'`.
    pub fn describe(&self) -> String {
        match self.topic {
            SetupCategory::Directive => format!("{} '{}'", printable(self.name), printable(self.wanted)),
            topic => topic.naming(&[self.name]),
        }
    }
}
