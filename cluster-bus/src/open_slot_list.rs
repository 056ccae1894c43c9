//! A master's open slots, and their form in the snapshot of a Valkey full sync:
//!
//! ```text
//! SLOT<SOURCE-ID,SLOT>TARGET-ID,…
//! ```

use crate::id::NodeId;
use crate::wire::MigrationDirection;
use protocol::Slot;
use std::collections::BTreeMap;

/// Slots in the MIGRATING or IMPORTING state, each with the node at the other end of its migration.
pub type OpenSlotList = BTreeMap<Slot, (MigrationDirection, NodeId)>;

/// Returns the value of the `cluster-slot-states` field.
pub fn encode_open_slots(slots: &OpenSlotList) -> String {
    let entry = |(slot, (direction, node)): (&Slot, &(MigrationDirection, NodeId))| match direction {
        MigrationDirection::Importing => format!("{slot}<{node},"),
        MigrationDirection::Migrating => format!("{slot}>{node},"),
    };
    slots.iter().map(entry).collect()
}

/// Parses the value of the `cluster-slot-states` field. Returns `None` if it is malformed.
pub fn parse_open_slots(field: &[u8]) -> Option<OpenSlotList> {
    let parse = |entry: &str| {
        let (slot, node) = entry.strip_suffix(',')?.split_once(['<', '>'])?;
        let direction =
            if entry.contains('<') { MigrationDirection::Importing } else { MigrationDirection::Migrating };
        Some((Slot::new(slot.parse().ok()?)?, (direction, NodeId::parse(node.as_bytes())?)))
    };
    str::from_utf8(field).ok()?.split_inclusive(',').map(parse).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_field_is_read_back() {
        let [source, target] = ["a", "b"].map(|digit| digit.repeat(40));
        for field in [String::new(), format!("0<{source},"), format!("7>{target},16383<{source},")] {
            assert_eq!(encode_open_slots(&parse_open_slots(field.as_bytes()).unwrap()), field);
        }
    }

    #[test]
    fn a_malformed_field_is_rejected() {
        let fields = ["1<ID", "1<ID,,", "16384<ID,", "-1<ID,", "<ID,", "1=ID,", "1<IDa,", "1<a,", "1<ID,2>"];
        for field in fields {
            assert_eq!(parse_open_slots(field.replace("ID", &"a".repeat(40)).as_bytes()), None, "{field}");
        }
        assert_eq!(parse_open_slots(b"\xff"), None);
    }
}
