//! A client: its connection, its session, and the messages from other threads.
#![warn(unreachable_pub, clippy::print_stdout, clippy::print_stderr)]

mod addresses;
mod conn;
mod debugger;
mod feed;
mod holds;
mod large_arguments;
mod mail;
mod mailboxes;
mod memory;
mod monitor;
mod output;
mod queue;
mod receipt;
mod session;
mod subscriptions;
mod tracking;
mod uncommitted;
mod view;
mod wait;
mod audit;

pub use addresses::{AddressCount, Addresses};
pub use audit::{Audit, check_audit_file};
pub use conn::{Conn, ExclusiveAccess, IoState, MasterLink, SMALL_REPLIES_BYTES, Waiting};
pub use debugger::{Act, Debugger};
pub use feed::{Feed, FeedState};
pub use holds::{HoldOwner, Holds, PauseScope, UNTIL_RELEASED};
pub use large_arguments::LargeArguments;
pub use mail::{Mail, Reassignment};
pub use mailboxes::Mailboxes;
pub use memory::ClientMemory;
pub use monitor::{Monitors, append_quoted};
pub use output::{Output, SharedString, min_shared_bytes};
pub use queue::{Queue, Queued};
pub use receipt::Receipt;
pub use session::{Failure, Multi, ReplicaHandshake, Request, Session, SessionFlags};
pub use subscriptions::{Delivery, SubscriptionKind, Subscriptions};
pub use tracking::{Invalidation, Receipts, TrackingOptions};
pub use uncommitted::{Ticket, Uncommitted};
pub use view::{ClientType, View, has_memory_limit, redirect};
pub use wait::{BlockedOn, Disks, Wait, Waiter};

/// The mailbox of an IO thread.
pub type Mailbox = threads::Mailbox<Mail>;

/// The gate that contains the connections of the IO threads.
pub type Gate = threads::Gate<IoState>;

/// Exclusive access to the connections of all IO threads.
pub type Exclusive<'a> = threads::Exclusive<'a, IoState>;
