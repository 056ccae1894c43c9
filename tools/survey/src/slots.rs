//! Formats slot ranges for problem messages.

use client::topology::SlotRange;

/// The maximum number of ranges to list. Beyond this, only counts are shown.
const RANGES_MAX: usize = 4;

/// Returns `slot 7`, `slots 0-99, 200`, or `900 slots in 5 ranges`.
pub(crate) fn named(ranges: &[SlotRange]) -> String {
    let texts = || ranges.iter().map(SlotRange::to_string).collect::<Vec<_>>().join(", ");
    match count(ranges) {
        1 => format!("slot {}", texts()),
        _ if ranges.len() <= RANGES_MAX => format!("slots {}", texts()),
        count => format!("{count} slots in {} ranges", ranges.len()),
    }
}

/// Like [`named`], but appends the singular or plural form of a verb.
pub(crate) fn subject(ranges: &[SlotRange], [one, several]: [&str; 2]) -> String {
    format!("{} {}", named(ranges), if count(ranges) == 1 { one } else { several })
}

fn count(ranges: &[SlotRange]) -> usize {
    ranges.iter().map(|range| range.len()).sum()
}
