//! Finds out whether a master accepts a replica, without starting a sync.

use super::inspect::{CompatibilityCallbacks, MoveCheckReport, Severity};
use client::{Client, ClientError};

const CONSEQUENCE: &str = "which live migration and 'balas backup' require. Migrate the data with an RDB file or 'balas backup --scan' instead";

/// Reports anything that would prevent replication. `acl_lines` is the output of ACL LIST, and `masteruser` is the user
/// that a replica with the master's settings would authenticate as.
pub(super) fn inspect(
    client: &mut Client,
    acl_lines: &[String],
    masteruser: &str,
    abilities: CompatibilityCallbacks,
    report: &mut MoveCheckReport,
) -> Result<(), ClientError> {
    for command in ["PSYNC", "REPLCONF"] {
        // Probe without arguments, so that neither command has any effect. An arity error proves that the command
        // exists. So does NOPERM, because a server looks up the command before checking permissions.
        match client.call(&[command]) {
            Err(ClientError::Reply(text)) if text.starts_with("NOPERM") || text.contains("wrong number") => {}
            Err(ClientError::Reply(_)) => {
                report.add(Severity::Blocker, format!("it does not support {command}, {CONSEQUENCE}"));
                return Ok(());
            }
            reply => drop(reply?),
        }
    }
    let users = Vec::from_iter(
        acl_lines.iter().filter_map(|line| Some((line.strip_prefix("user ")?.split(' ').next()?, line))),
    );
    let allowed = users.iter().filter(|(_, line)| (abilities.may_replicate)(line, acl_lines));
    let allowed = Vec::from_iter(allowed.map(|&(name, _)| name));
    let masteruser = if masteruser.is_empty() { "default" } else { masteruser };
    match allowed[..] {
        // If `users` is empty, ACL LIST was rejected, which has already been reported.
        _ if users.is_empty() || allowed.contains(&masteruser) => {}
        [] => report.add(Severity::Blocker, format!("no user may run PSYNC and REPLCONF, {CONSEQUENCE}")),
        _ => {
            let text = format!(
                "the user '{masteruser}' may not run PSYNC and REPLCONF. For masteruser and 'balas backup', choose one that may: {}",
                allowed.join(", ")
            );
            report.add(Severity::Note, text);
        }
    }
    Ok(())
}
