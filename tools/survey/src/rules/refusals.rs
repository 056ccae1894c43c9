//! Finds commands that a Sentinel failover needs but that a server or Sentinel would reject.

use crate::layout::by_text;
use crate::layout::sentinel::SentinelGroup;
use crate::required_commands::{RejectionReason, RequiredCommand, RequiredCommandReport};
use crate::sentinel::MonitoredMasterView;
use client::Address;

/// User-facing messages about failover commands that would be rejected.
#[derive(Default)]
pub struct RejectedCommandFindings {
    /// Rejections that break every failover.
    pub problems: Vec<String>,
    /// Rejections that break only SENTINEL FAILOVER … COORDINATED.
    pub of_handover: Vec<String>,
    /// Checks that could not be completed.
    pub doubts: Vec<String>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum RejectionImpact {
    Problem,
    Handover,
    Doubt,
}

impl RejectedCommandFindings {
    pub fn of(group: &SentinelGroup) -> RejectedCommandFindings {
        let mut found = Vec::new();
        let mut add = |address: Address, needs: &RequiredCommandReport| {
            let doubt = needs.doubt.iter().map(|doubt| {
                (RejectionImpact::Doubt, format!("the failover commands are not verified: {doubt}"))
            });
            let unmet =
                needs.unmet.iter().filter(|(need, _)| !group.has_voters() || need.is_sent_by_voters());
            let unmet = unmet.map(|(need, obstacle)| judge(need, obstacle, group));
            found.extend(unmet.chain(doubt).map(|finding| (finding, address.clone())));
        };
        for address in group.first.views.iter().flat_map(MonitoredMasterView::servers) {
            if let Some(Ok(sample)) = group.servers.get(&address) {
                add(address, &sample.needs);
            }
        }
        group.answers().for_each(|(address, answer)| add(address.clone(), &answer.abilities.needs));
        let mut refusals = RejectedCommandFindings::default();
        // Deduplicate, because several subcommands can produce the same message.
        found.sort();
        found.dedup();
        for ((weight, text), addresses) in by_text(found) {
            let list = match weight {
                RejectionImpact::Problem => &mut refusals.problems,
                RejectionImpact::Handover => &mut refusals.of_handover,
                RejectionImpact::Doubt => &mut refusals.doubts,
            };
            list.push(format!("{addresses}: {text}"));
        }
        refusals
    }
}

fn judge(
    need: &RequiredCommand,
    obstacle: &RejectionReason,
    group: &SentinelGroup,
) -> (RejectionImpact, String) {
    let name = need.name;
    let command = need.command();
    let (weight, failover) = if need.is_for_handover {
        (RejectionImpact::Handover, "a coordinated failover")
    } else {
        (RejectionImpact::Problem, "a failover")
    };
    let lacks_name = group.answers().any(|(_, answer)| {
        answer
            .abilities
            .renamed_commands
            .as_ref()
            .is_some_and(|names| names.iter().all(|name| name != command))
    });
    match obstacle {
        RejectionReason::Denied(user) => {
            let rule = name.to_lowercase().replace(' ', "|");
            (
                weight,
                format!(
                    "the Sentinels' user '{user}' has no permission for {name}, which {failover} needs (+{rule})"
                ),
            )
        }
        RejectionReason::Removed => {
            (weight, format!("rename-command has removed {command}, but {failover} needs {name}"))
        }
        RejectionReason::Renamed if lacks_name => (
            weight,
            format!(
                "{command} is renamed or removed, but {failover} needs {name}. Each Sentinel needs a 'sentinel rename-command' for it"
            ),
        ),
        RejectionReason::Renamed => (
            RejectionImpact::Doubt,
            format!(
                "{command} is renamed or removed, and the name that the Sentinels use is not verified. 'balas \
                 sentinel failover-test' tests it"
            ),
        ),
    }
}
