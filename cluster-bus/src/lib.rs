//! The Redis Cluster bus: the message format, the state machine of a node, and nodes.conf.
//!
//! * [`BusStateMachine`] is the state machine of one node. Start with [`BusStateMachine::step`], which turns a [`BusEvent`] into
//!   [`BusAction`]s for the caller to execute.
//! * [`wire`] encodes and decodes messages, and splits byte streams into frames.
//! * [`RoutingTable`] is a snapshot of slot ownership, for the threads that run commands.
//! * [`NodesConf`] is the parsed content of nodes.conf.
//! * `sim`, behind the feature of the same name, is a deterministic, single-threaded cluster simulator.
//!
//! **Invariant:** this crate opens no socket or file and reads no clock.
//!
//! `docs/internals/cluster-bus.md` describes the message format and the steps of a failover.
//!
//! # Example
//!
//! After CLUSTER MEET, the next tick asks the caller to open a connection:
//!
//! ```
//! use balas_cluster_bus::{BusAction, BusConfig, Cx, BusEvent, BusStateMachine};
//!
//! let now_ms = 1_700_000_000_000;
//! let mut rng = fastrand::Rng::with_seed(1);
//! let mut actions = Vec::new();
//! let mut cx = Cx::new(now_ms, &mut rng, &mut actions);
//!
//! let mut machine = BusStateMachine::new(&mut cx, BusConfig::default());
//! machine.meet(&mut cx, "192.0.2.1", 6379, 16379).unwrap();
//! machine.step(&mut cx, BusEvent::Tick);
//!
//! assert!(actions.iter().any(|action| matches!(action, BusAction::Connect { bus_port: 16379, .. })));
//! ```

mod flags;
mod id;
mod for_clients;
mod in_sync;
mod routing;
mod transfer;
mod nodes_conf;
pub mod wire;
mod open_slot_list;
mod machine;
#[cfg(feature = "sim")]
pub mod sim;

pub use flags::NodeFlags;
pub use for_clients::{ClientConnectionKind, ClientFacingInfo};
pub use id::{Epoch, ID_LEN, MigrationId, NodeAddress, NodeId, NodeIp, ShardId};
pub use in_sync::{InSyncSet, InSyncSetVersion, VotePledge};
pub use machine::*;
pub use nodes_conf::{ConfError, NodeLineFormat, NodeRecord, NodesConf, NodesConfErrorKind};
pub use open_slot_list::{OpenSlotList, encode_open_slots, parse_open_slots};
pub use protocol::slot_set::{SLOT_BITMAP_LEN, SlotBitmap, SlotSet, bitmap_has, bitmap_slots};
pub use routing::{RouteNode, RoutingTable};
pub use transfer::{SlotTransfer, TransferStage};
