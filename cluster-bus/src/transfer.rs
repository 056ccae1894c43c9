//! The persistent state of an atomic slot migration. `docs/internals/slot-migration.md` describes the protocol.

use crate::id::{MigrationId, NodeId};
use protocol::slot_set::SlotSet;
use std::fmt;

/// The progress of one side of a migration. A master never enters the same stage twice.
///
/// ```text
///  source   Exporting ─▶ Offered ─▶ Released ─▶ Left
///               ╰───────────┴──────────┴──────▶ Withdrawn
///  target   Importing ─▶ Prepared ─▶ Taken
///               ╰───────────┴──────▶ Abandoned
/// ```
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TransferStage {
    Exporting,
    /// The source may release the slots at any moment. After a failover, the new master must assume that they were
    /// released.
    Offered,
    /// The target may take the slots. The source gets them back only if the target refuses them.
    Released,
    /// The slots have another owner, and their keys must be deleted.
    Left,
    /// The migration was canceled, and the source keeps the slots.
    Withdrawn,
    Importing,
    /// The target's shard has all keys and writes, and takes the slots if they are released.
    Prepared,
    Taken,
    /// The target will never take the slots, and must delete their keys.
    Abandoned,
}

impl TransferStage {
    /// Each stage with its name in nodes.conf. Bus messages encode a stage as its index in this array.
    const ALL: [(TransferStage, &'static str); 9] = [
        (TransferStage::Exporting, "exporting"),
        (TransferStage::Offered, "offered"),
        (TransferStage::Released, "released"),
        (TransferStage::Left, "left"),
        (TransferStage::Withdrawn, "withdrawn"),
        (TransferStage::Importing, "importing"),
        (TransferStage::Prepared, "prepared"),
        (TransferStage::Taken, "taken"),
        (TransferStage::Abandoned, "abandoned"),
    ];

    pub fn is_source_side(self) -> bool {
        (self as u8) < TransferStage::Importing as u8
    }

    /// Whether a master can go from this stage to `next`.
    pub(crate) fn leads_to(self, next: TransferStage) -> bool {
        use TransferStage::*;
        match self {
            Exporting => matches!(next, Offered | Withdrawn),
            // `Left` can follow directly, because a third master may claim the slots while they are offered.
            Offered => matches!(next, Released | Left | Withdrawn),
            Released => matches!(next, Left | Withdrawn),
            Importing => matches!(next, Prepared | Abandoned),
            Prepared => matches!(next, Taken | Abandoned),
            Left | Withdrawn | Taken | Abandoned => false,
        }
    }

    pub(crate) fn from_number(number: u8) -> Option<TransferStage> {
        TransferStage::ALL.get(usize::from(number)).map(|(stage, _)| *stage)
    }
}

/// One side of an atomic slot migration.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SlotTransfer {
    pub name: MigrationId,
    pub stage: TransferStage,
    /// The master on the other side of the migration.
    pub peer: NodeId,
    /// Whether the peer uses Valkey's migration protocol, in which the source cannot revoke its permission to take the
    /// slots, and no stages are exchanged on the bus.
    pub has_stock_peer: bool,
    pub slots: SlotSet,
}

impl SlotTransfer {
    pub(crate) fn advance_to(&mut self, next: TransferStage) {
        debug_assert!(self.stage.leads_to(next), "migration {self} cannot become {next:?}");
        self.stage = next;
    }

    /// Parses the [`Display`](fmt::Display) format: `name:stage:peer:balas:0-5,10-10`.
    pub fn parse(text: &str) -> Option<SlotTransfer> {
        let [name, stage, peer, kind, slots] = text.split(':').collect::<Vec<_>>()[..] else { return None };
        Some(SlotTransfer {
            name: MigrationId::parse(name.as_bytes())?,
            stage: TransferStage::ALL.iter().find(|(_, word)| *word == stage)?.0,
            peer: NodeId::parse(peer.as_bytes())?,
            has_stock_peer: kind == "stock",
            slots: SlotSet::parse(slots, ',')?,
        })
    }
}

impl fmt::Display for SlotTransfer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let stage = TransferStage::ALL[self.stage as usize].1;
        let kind = if self.has_stock_peer { "stock" } else { "balas" };
        write!(f, "{}:{stage}:{}:{kind}:{}", self.name, self.peer, self.slots.text(","))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_stage_is_read_as_it_was_written() {
        let rng = &mut fastrand::Rng::with_seed(1);
        for (number, (stage, _)) in TransferStage::ALL.into_iter().enumerate() {
            let (name, peer, slots) =
                (MigrationId::random(rng), NodeId::random(rng), SlotSet::parse("0-5,9-9", ','));
            let transfer =
                SlotTransfer { name, stage, peer, has_stock_peer: number % 2 == 0, slots: slots.unwrap() };
            assert_eq!(SlotTransfer::parse(&transfer.to_string()), Some(transfer));
            assert_eq!(TransferStage::from_number(stage as u8), Some(stage));
        }
    }
}
