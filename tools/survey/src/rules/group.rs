//! Reports what the voters of a group say about themselves.

use crate::group::VoterState;
use crate::layout::by_text;
use crate::layout::sentinel::SentinelGroup;

/// Returns each `group-problem` once, and the voters that name no master. Separate Sentinels have no such problems.
pub(super) fn problems(sentinels: &SentinelGroup) -> Vec<String> {
    let (mut reported, mut doubts) = (Vec::new(), Vec::new());
    for (address, answer) in sentinels.answers() {
        for (name, status) in answer.views.iter().filter_map(|view| Some((view.name(), view.group()?))) {
            let is_explained = sentinels.diagnosis.lacks_majority || sentinels.is_explained(address);
            let doubt = status.doubt().filter(|_| status.state == VoterState::Joining || !is_explained);
            doubts.extend(doubt.map(|doubt| format!("{name}: the voter {address} {doubt}")));
            reported.extend(status.problem.map(|problem| ((name, problem), address)));
        }
    }
    let describe = |((name, problem), voters): ((&str, String), String)| {
        format!("{name}: {} (reported by {voters})", problem.trim_end_matches('.'))
    };
    by_text(reported).map(describe).chain(doubts).collect()
}
