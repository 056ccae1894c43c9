//! `change set-role` and `change delete-role`. Like `change set-user`, they refuse changes that would lock out this
//! tool or break connections between nodes.

use super::nodes::{TargetNode, TargetNodes};
use super::stages::{ChangeStage, NodeChangeStep};
use super::users::{self, DependentClient};
use common::Error;
use std::collections::{BTreeMap, BTreeSet};
use survey::setup::{SetupCategory, command, rules};

/// The categories to save after a role change. Roles are saved together with the users.
const SAVED: &[SetupCategory] = &[SetupCategory::Role, SetupCategory::User];

pub(super) fn set(nodes: &mut TargetNodes, name: &str, wanted: &str) -> Result<ChangeStage, Error> {
    nodes.require_users()?;
    if name.is_empty() {
        return Err(Error::Usage("a role name must be a single word".into()));
    }
    let all_members = BTreeSet::from_iter(nodes.chosen().flat_map(|(_, node)| members(node, name)));
    let links = BTreeMap::from_iter(all_members.iter().map(|user| (user, users::links(nodes, user))));
    let mut steps = Vec::new();
    for (at, node) in nodes.chosen_mut() {
        let trial = TrialRole::new(node, name, wanted.as_bytes())?;
        let new = trial.listed_rules(node)?;
        for user in members(node, name) {
            let clients = users::clients(node, &user)?;
            trial.require_permissions(node, &user, &Vec::from_iter(clients.iter().chain(&links[&user])))?;
        }
        let text = match node.setup.get(SetupCategory::Role, name.as_bytes()) {
            None => format!("+ {}", client::printable(&new)),
            Some(old) if old == new => "no difference".to_owned(),
            Some(old) => format!("- {}\n    + {}", client::printable(old), client::printable(&new)),
        };
        let name = name.as_bytes().to_vec();
        let step = NodeChangeStep::new(at, text, vec![rules::replace_role(&name, wanted.as_bytes())]);
        steps.push(step.until_setup(move |setup| setup.get(SetupCategory::Role, &name) == Some(&new)));
    }
    Ok(ChangeStage::new(format!("Set {}", SetupCategory::Role.naming(&[name])), SAVED, Some(name), steps))
}

pub(super) fn delete(nodes: &TargetNodes, name: &str) -> Result<ChangeStage, Error> {
    nodes.require_users()?;
    let mut steps = Vec::new();
    for (at, node) in nodes.chosen() {
        let members = members(node, name);
        if !members.is_empty() {
            let reason =
                format!("assigns this role to {}. Nothing has changed", SetupCategory::User.naming(&members));
            return Err(Error::refused(&node.address, reason));
        }
        let step = match node.setup.get(SetupCategory::Role, name.as_bytes()) {
            Some(old) => {
                let text = format!("- {}", client::printable(old));
                NodeChangeStep::new(at, text, vec![command(&[&"ACL", &"DELROLE", &name])])
            }
            // Send nothing, because the node may not support ACL DELROLE.
            None => NodeChangeStep::new(at, "no such role".to_owned(), Vec::new()),
        };
        let name = name.as_bytes().to_vec();
        steps.push(step.until_setup(move |setup| setup.get(SetupCategory::Role, &name).is_none()));
    }
    Ok(ChangeStage::new(format!("Delete {}", SetupCategory::Role.naming(&[name])), SAVED, Some(name), steps))
}

/// Returns the users that have `role`.
fn members(node: &TargetNode, role: &str) -> Vec<String> {
    let users = node.setup.topics.get(&SetupCategory::User).into_iter().flatten();
    users
        .filter(|(_, rules)| rules::roles(rules).any(|name| name == role.as_bytes()))
        .map(|(name, _)| String::from_utf8_lossy(name).into_owned())
        .collect()
}

/// Tests a role's new rules by creating the role on a node under a temporary name.
struct TrialRole<'a> {
    role: &'a str,
    wanted: &'a [u8],
    /// The temporary name. It ends with the real name, so that the trial fails if the real name contains invalid
    /// characters.
    temporary: String,
}

impl<'a> TrialRole<'a> {
    /// Picks the temporary name. Fails unless the node accepts ACL DELROLE, which is needed to clean up.
    fn new(node: &mut TargetNode, role: &'a str, wanted: &'a [u8]) -> Result<TrialRole<'a>, Error> {
        let temporary = format!("{}-{role}", users::trial_name());
        match node.client.request(&["ACL", "DELROLE", &temporary]) {
            Ok(_) => Ok(TrialRole { role, wanted, temporary }),
            Err(error) if error.cause.code() == "ERR" => {
                Err(Error::refused(&node.address, "does not support roles. Nothing has changed"))
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Returns the new rules as the node's ACL LIST will show them.
    fn listed_rules(&self, node: &mut TargetNode) -> Result<Vec<u8>, Error> {
        let temporary = self.temporary.as_bytes();
        let commands = [
            rules::replace_role(temporary, self.wanted),
            command(&[&"ACL", &"LIST"]),
            command(&[&"ACL", &"DELROLE", &temporary]),
        ];
        let replies = users::send_trial(node, &commands, self.wanted)?;
        Ok(rules::parse_list(&replies[1], "role").remove(temporary).unwrap_or_default())
    }

    /// Fails if `user` would lose a permission that `dependants` need. Tests this on a disabled copy of the user.
    fn require_permissions(
        &self,
        node: &mut TargetNode,
        user: &str,
        dependants: &[&DependentClient],
    ) -> Result<(), Error> {
        if dependants.is_empty() {
            return Ok(());
        }
        let temporary = self.temporary.as_bytes();
        let old = node.user(user).unwrap_or_default();
        let roles = rules::roles(old).map(|name| if name == self.role.as_bytes() { temporary } else { name });
        let copy = [&rules::permissions(old)[..], b" off role=", &Vec::from_iter(roles).join(&b',')].concat();
        let mut commands =
            vec![rules::replace_role(temporary, self.wanted), rules::replace_user(temporary, &copy)];
        commands.extend(users::dry_runs(dependants, [user.as_bytes(), temporary]));
        commands.push(command(&[&"ACL", &"DELUSER", &temporary]));
        commands.push(command(&[&"ACL", &"DELROLE", &temporary]));
        // Check that we are allowed to delete the copy before creating it.
        node.client.request(&["ACL", "DELUSER", &self.temporary])?;
        let replies = users::send_trial(node, &commands, self.wanted)?;
        users::require_permissions(node, dependants, &replies[2..])
    }
}
