//! `change set` and `change unset`: set a directive, or restore its default.

use super::nodes::{TargetNode, TargetNodes};
use super::stages::{ChangeStage, NodeChangeStep};
use super::{users, write_rejection};
use crate::program::suggest;
use backup::usable_bytes;
use client::{InfoReply, field, printable};
use common::approval::{AffectedData, DataLoss};
use common::table::bytes;
use common::{Error, print_line};
use protocol::number::parse_bytes;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use survey::NodeRole;
use survey::compression::{CompressionMode, savings_of};
use survey::setup::rules::Credentials;
use survey::setup::{SetupCategory, command};

/// The smallest accepted `maxmemory` in bytes, roughly what an empty node uses. A lower value suggests that the user
/// forgot the unit.
const MAXMEMORY_MIN: u64 = 1_000_000;

/// Without `wanted`, each node gets its default, and the directive leaves its file.
pub(super) fn set(nodes: &mut TargetNodes, name: &str, wanted: Option<&[u8]>) -> Result<ChangeStage, Error> {
    let name = match name {
        "primaryauth" => "masterauth",
        "primaryuser" => "masteruser",
        _ => name,
    };
    require_shared(name)?;
    let login = wanted.unwrap_or_default();
    require_links_survive(nodes, name, login)?;
    if name == "masteruser" && nodes.have_links() {
        nodes.chosen_mut().try_for_each(|(_, node)| users::require_permissions_of_link(node, login))?;
    }
    let is_secret =
        name == "masterauth" || ["pas", "secret", "hash-seed"].iter().any(|part| name.contains(part));
    let mut steps = Vec::new();
    let seen = Rc::new(RefCell::new(BTreeSet::from_iter(wanted.map(Vec::from))));
    let mut losses = Vec::new();
    let mut is_known = false;
    for (at, node) in nodes.chosen_mut() {
        let old = read(node, name)?;
        is_known |= old.is_some();
        let value = &match wanted {
            None if old.is_some() => default_of(node, name)?,
            _ => login.to_vec(),
        };
        let mut text = match &old {
            None => "unknown directive".to_owned(),
            Some(old) if old == value => "no difference".to_owned(),
            Some(_) if is_secret => "the value changes (redacted)".to_owned(),
            Some(old) => format!("- {}\n    + {}", printable(old), printable(value)),
        };
        match shortage(node, name, &String::from_utf8_lossy(value))? {
            Some(MaxmemoryEffect::Evicts(loss)) => losses.push(loss),
            Some(MaxmemoryEffect::RefusesWrites) => {
                text += "\n    Warning: memory usage exceeds maxmemory, so writes will fail."
            }
            Some(MaxmemoryEffect::NeedsPlainSize(needed)) => {
                let needed = bytes(needed);
                text += &format!(
                    "\n    Warning: after a restart or a full sync, the keys need {needed}, more than maxmemory."
                );
            }
            None => {}
        }
        if let Some(warning) = write_rejection::warning(node, name, &String::from_utf8_lossy(value))? {
            text += &format!("\n    {warning}");
        }
        let set = |value: &[u8]| command(&[&"CONFIG", &"SET", &name, &value]);
        let change = wanted.map_or_else(|| command(&[&"CONFIG", &"UNSET", &name]), set);
        let mut step = NodeChangeStep::new(at, text, vec![change]);
        step.undo = old.as_deref().map(set);
        let name = name.to_owned();
        let (seen, is_set) = (seen.clone(), wanted.is_some());
        let default = value.clone();
        steps.push(step.until(move |node| {
            let Some(new) = read(node, &name)? else { return Ok(false) };
            // Print the node's value if it differs from the requested one: nodes convert units and clamp some numbers.
            if !is_set && new != default {
                print_line!("{} keeps its value until it restarts.", node.address);
            } else if is_set && !is_secret && seen.borrow_mut().insert(new.clone()) {
                print_line!("{} reports the new value as '{}'.", node.address, printable(new));
            }
            Ok(name != "appendonly" || has_complete_aof(node)?)
        }));
    }
    if !is_known && !steps.is_empty() {
        let advice =
            suggest::directive(name).map(|meant| format!(" Did you mean {meant}?")).unwrap_or_default();
        return Err(Error::Usage(format!(
            "'{name}' is not a runtime directive. Nothing has changed.{advice}"
        )));
    }
    let title = format!("{} {name}", if wanted.is_some() { "Set" } else { "Unset" });
    let mut stage = ChangeStage::new(title, &[SetupCategory::Directive], Some(name), steps);
    stage.losses = losses;
    Ok(stage)
}

fn default_of(node: &mut TargetNode, name: &str) -> Result<Vec<u8>, Error> {
    match node.client.request(&["CONFIG", "UNSET", name, "DRYRUN"]) {
        Err(error) if error.to_string().contains("unknown subcommand") => Err(Error::refused(
            &node.address,
            "cannot remove a directive. Use 'change set', and edit its file",
        )),
        reply => Ok(reply?.bytes().unwrap_or_default().to_vec()),
    }
}

/// What a master does if it uses more than its `maxmemory` after the change.
enum MaxmemoryEffect {
    Evicts(DataLoss),
    RefusesWrites,
    /// The keys will exceed the limit once they are reloaded without compression. Also applies to replicas.
    NeedsPlainSize(u64),
}

/// Checks whether the keys still fit if they need `lost_bytes` more.
fn shortage_after_reload(info: &InfoReply, lost_bytes: u64) -> Option<MaxmemoryEffect> {
    let needed = lost_bytes.saturating_add(info.counted_bytes());
    let limit = info.number("maxmemory").filter(|limit| *limit > 0)?;
    (lost_bytes > 0 && needed > limit).then_some(MaxmemoryEffect::NeedsPlainSize(needed))
}

fn shortage(node: &mut TargetNode, name: &str, value: &str) -> Result<Option<MaxmemoryEffect>, Error> {
    let info = node.client.info()?;
    let (limit, policy) = match name {
        "maxmemory" => (limit_bytes(value, &info)?, info.text("maxmemory_policy")),
        "maxmemory-policy" => (info.number("maxmemory"), value),
        "value-compression" => {
            let lost_bytes = CompressionMode::named(value).map(|mode| savings_of(&info).lost_bytes(mode));
            return Ok(shortage_after_reload(&info, lost_bytes.unwrap_or(0)));
        }
        "list-compress-depth" if value == "0" => {
            return Ok(shortage_after_reload(&info, savings_of(&info).saved_list_bytes));
        }
        _ => return Ok(None),
    };
    if node.role != NodeRole::Master
        || info.keys() == 0
        || matches!(limit, None | Some(0))
        || limit >= info.number("used_memory")
    {
        return Ok(None);
    }
    if policy.eq_ignore_ascii_case("noeviction") {
        return Ok(Some(MaxmemoryEffect::RefusesWrites));
    }
    Ok(Some(MaxmemoryEffect::Evicts(DataLoss::deletion(&node.address, AffectedData::Evicted, None))))
}

/// Converts a `maxmemory` value to bytes. Returns `None` for an invalid value, which the node will reject.
fn limit_bytes(value: &str, info: &InfoReply) -> Result<Option<u64>, Error> {
    let limit = match value.strip_suffix('%') {
        Some(percent) => {
            percent.parse().ok().and_then(|percent| (usable_bytes(info) / 100).checked_mul(percent))
        }
        None => parse_bytes(value),
    };
    match limit {
        Some(0) if !value.starts_with('0') => {
            Err(Error::Usage("the maxmemory value is missing its number. To remove the limit, pass 0".into()))
        }
        Some(limit @ 1..MAXMEMORY_MIN) => Err(Error::Usage(format!(
            "a maxmemory of {} leaves no room for keys. Add a unit, as in 4gb",
            bytes(limit)
        ))),
        limit => Ok(limit),
    }
}

pub(super) fn read(node: &mut TargetNode, name: &str) -> Result<Option<Vec<u8>>, Error> {
    Ok(field(&node.client.request(&["CONFIG", "GET", name])?, name)
        .and_then(|value| value.bytes())
        .map(Vec::from))
}

/// Whether the AOF is disabled or fully written. If `appendonly yes` were saved to the configuration file before the
/// AOF is complete, a restart could lose the node's keys.
fn has_complete_aof(node: &mut TargetNode) -> Result<bool, Error> {
    let info = node.client.info()?;
    let is_writing =
        ["aof_rewrite_in_progress", "aof_rewrite_scheduled"].iter().any(|job| info.text(job) == "1");
    Ok(!info.has_aof() || !is_writing && info.text("aof_last_bgrewrite_status") == "ok")
}

fn require_shared(name: &str) -> Result<(), Error> {
    let reason = if !name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c)) {
        "pass the directive name and its value as two arguments".to_owned()
    } else if name == "requirepass" {
        "a new requirepass would lock out clients and replicas. Use 'change add-password' and 'change keep-password'"
            .to_owned()
    } else if ["port", "bind", "dir"].contains(&name) || name.contains("-announce-") {
        format!("each node needs its own {name}. Use CONFIG SET")
    } else {
        return Ok(());
    };
    Err(Error::Usage(reason))
}

fn require_links_survive(nodes: &TargetNodes, name: &str, value: &[u8]) -> Result<(), Error> {
    for (at, node) in nodes.chosen() {
        let Some(old) = &node.setup.link else { continue };
        let new = match name {
            "masterauth" => Credentials::new(&old.name, value),
            "masteruser" => Credentials { name: value.to_vec(), hash: old.hash.clone() },
            _ => return Ok(()),
        };
        let breaks = |other: &TargetNode| other.setup.refuses(&new) && !other.setup.refuses(old);
        if let Some((_, other)) = nodes.chosen().find(|(position, other)| *position != at && breaks(other)) {
            return Err(Error::refused(
                &other.address,
                format!("would reject {} with this {name}", node.address),
            ));
        }
    }
    Ok(())
}
