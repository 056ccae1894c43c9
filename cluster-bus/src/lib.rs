//! The Redis Cluster bus: the message format, the state machine of a node, and nodes.conf.
//!
//! * [`wire`] decodes and encodes messages, and splits byte streams into messages.
//! * [`Machine`] is the state machine of one node: it gets events and returns actions.
//! * [`RoutingTable`] contains the owners of all slots, for the threads that run commands.
//! * [`Roster`] decides which replicas a synchronous master waits for.
//! * [`NodesConf`] is the content of nodes.conf.
//! * `sim`, with the feature of that name, simulates a cluster in one thread, repeatable by seed.
//!
//! **Invariant:** this crate opens no socket or file and reads no clock.
//!
//! `docs/internals/cluster-bus.md` describes the message format and a failover.

mod flags;
mod id;
mod for_clients;
mod in_sync;
mod roster;
mod routing;
mod transfer;
mod nodes_conf;
pub mod wire;
mod machine;
#[cfg(feature = "sim")]
pub mod sim;

pub use flags::NodeFlags;
pub use for_clients::{ClientKind, ForClients};
pub use id::{Address, Epoch, ID_LEN, MigrationId, NodeId, NodeIp, ShardId};
pub use in_sync::{InSyncSet, Pledge, Stamp};
pub use machine::*;
pub use nodes_conf::{ConfError, ConfProblem, LineFor, NodeRecord, NodesConf};
pub use protocol::slot_set::{SLOT_BITMAP_LEN, SlotBitmap, SlotSet, bitmap_has, bitmap_slots};
pub use roster::{DropReason, Peer, Roster, RosterChange, Round};
pub use routing::{RouteNode, RoutingTable};
pub use transfer::{Stage, Transfer};
