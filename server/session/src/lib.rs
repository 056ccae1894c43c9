//! A client: its connection, its session, and the messages from other threads.
//!
//! A [`Conn`] and its [`Session`] change only through `&mut`, which these have:
//!
//! - the IO thread in whose [`IoState`] the connection is. It lends only the session to the client's commands.
//! - a thread with [`Exclusive`] access, while all IO threads stand still.
//! - before its IO thread has it: the acceptor or the link to the master, which create it, or a thread that answers BUSY for a slow script.
//!
//! Every other thread posts [`Mail`]. Only the [`Feed`] of a replica and the [flag of WATCH](Session::watch_flag) are shared.
#![warn(clippy::print_stdout, clippy::print_stderr)]

#[macro_use]
mod reader;
mod addresses;
mod debugger;
mod feed;
mod large_arguments;
mod master_link;
mod output;
mod queue;
mod receipt;
mod request;
mod subscriptions;
mod tracking;
mod uncommitted;
mod wait;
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

pub use addresses::{AddressCount, Addresses};
pub use audit::{Audit, check_audit_file};
pub use client_type::{ClientType, has_memory_limit};
pub use conn::{Conn, REPLIES_BYTES, SMALL_REPLIES_BYTES, Waiting};
pub use debugger::{Act, Debugger};
pub use feed::{Feed, FeedState};
pub use holds::{HoldOwner, Holds, PauseScope, UNTIL_RELEASED};
pub use io_state::{ExclusiveAccess, IoState};
pub use large_arguments::LargeArguments;
pub use mail::{Delivery, Invalidation, Mail, Reassignment};
pub use mailboxes::Mailboxes;
pub use memory::ClientMemory;
pub use monitor::{Monitors, append_quoted};
pub use output::{Output, SharedString};
pub use queue::{Multi, Queue, Queued};
pub use receipt::{Receipt, Receipts};
pub use request::{ReplicaHandshake, Request};
pub use session::{ClientMode, Failure, JsonEvidence, ReplyMode, Session, SessionFlags, Waiter};
pub use subscriptions::{SubscriptionKind, Subscriptions};
pub use tracking::{TrackingOpt, TrackingOptions};
pub use uncommitted::Ticket;
pub use view::{View, redirect};
pub use wait::{BlockedOn, Disks, Wait};

use std::sync::Arc;

/// What all parts of a server share. The constructor of a part keeps the handles that the part uses.
pub struct Shared {
    pub config: Arc<config::Config>,
    pub stats: Arc<stats::Stats>,
    pub gate: Arc<Gate>,
    pub mailboxes: Arc<Mailboxes>,
}

/// The mailbox of an IO thread.
pub type Mailbox = threads::Mailbox<Mail>;

/// The gate that contains the connections of the IO threads.
pub type Gate = threads::Gate<IoState>;

/// Exclusive access to the connections of all IO threads.
pub type Exclusive<'a> = threads::Exclusive<'a, IoState>;
