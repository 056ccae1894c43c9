//! Per-client state: connections, sessions, and the messages that other threads send to them.
//!
//! Start with [`Session`], the state that commands use (user, database, transaction, subscriptions), and [`Conn`],
//! which adds the socket and buffers. The crate also implements command pauses ([`PauseHolds`]), client memory accounting
//! ([`ClientMemory`]) and the audit log ([`AuditLog`]).
//!
//! A [`Conn`] and its [`Session`] are modified only through `&mut`, by one of the following:
//!
//! - The IO thread whose [`ConnectionTable`] contains the connection. Commands get access only to the session.
//! - A thread with [`ExclusiveGuard`] access, while all IO threads are stopped.
//! - Before an IO thread takes it over: the acceptor or replication thread that created it, or a thread that replies
//!   BUSY during a slow script.
//!
//! All other threads post [`IoThreadMessage`]. Only a replica's [`ReplicaFeed`] and the [WATCH flag](Session::watch_flag) are shared.
#![warn(clippy::print_stdout, clippy::print_stderr)]

#[macro_use]
mod reader;
mod addresses;
mod debugger;
mod decoding;
mod feed;
mod field_sets;
mod large_arguments;
mod shared_link;
mod master_link;
mod output;
mod queue;
mod receipt;
mod request;
mod subscriptions;
mod tracking;
mod uncommitted;
mod wait;
mod presence;
mod session;
mod audit;
mod client_type;
mod conn;
mod io_state;
mod mail;
mod mailboxes;
mod holds;
mod memory;
mod monitor;
mod view;

pub use addresses::{AddressPermit, ConnectionsByAddress};
pub use audit::{AuditLog, check_audit_file};
pub use client_type::{ClientType, has_memory_limit};
pub use conn::{Conn, REPLIES_BYTES, SMALL_REPLIES_BYTES, WaitState};
pub use debugger::{Debugger, DebuggerAction};
pub use decoding::Decoding;
pub use feed::{ReplicaFeed, ReplicaFeedState};
pub use field_sets::{FieldSet, FieldSets};
pub use holds::{PauseHolds, PauseOwner, PauseScope, UNTIL_RELEASED};
pub use io_state::{ConnectionTable, ExclusiveAccess};
pub use large_arguments::LargeArguments;
pub use mail::{InvalidationMessage, IoThreadMessage, PubSubDelivery, ReassignmentRequest};
pub use mailboxes::Mailboxes;
pub use memory::ClientMemory;
pub use monitor::MonitorClients;
pub use output::{OutputBuffer, SharedString};
pub use presence::ClientPresence;
pub use queue::{CommandQueue, MultiState, QueuedCommand};
pub use receipt::{InvalidationReceipt, InvalidationReceipts};
pub use request::{DeferredConnAction, ReceivedReport, ReplicaAck, ReplicaHandshake, ReplicaProfile};
pub use session::{
    BlockedCommand, ClientMode, CommandFailure, JsonDialectEvidence, LogWriter, ReplyMode, Session,
    SessionFlags,
};
pub use shared_link::{SharedLink, SharedLinkStatus};
pub use subscriptions::{SubscriptionKind, Subscriptions};
pub use tracking::{CachingMode, TrackingOptions};
pub use uncommitted::CommitTicket;
pub use view::{ClientView, redirect};
pub use wait::{AofRequirement, BlockedOn, WaitCondition};

use std::sync::Arc;

/// Handles shared by all server components. Each component's constructor clones the ones that it needs.
pub struct SharedHandles {
    pub config: Arc<config::Config>,
    pub stats: Arc<stats::Stats>,
    pub gate: Arc<IoThreadGate>,
    pub mailboxes: Arc<Mailboxes>,
}

/// The mailbox of an IO thread.
pub type Mailbox = threads::Mailbox<IoThreadMessage>;

/// One lock per IO thread, each protecting that thread's connections. Holding all of them gives exclusive access.
pub type IoThreadGate = threads::IoThreadGate<ConnectionTable>;

/// Exclusive access to the connections of all IO threads.
pub type ExclusiveGuard<'a> = threads::ExclusiveGuard<'a, ConnectionTable>;
