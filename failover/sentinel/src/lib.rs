//! The Sentinel logic, without IO: monitors masters, agrees with other Sentinels on failures, and performs failovers.
//!
//! * [`SentinelMachine`] is the state machine of one Sentinel. Start there: it turns each [`SentinelInput`] into [`SentinelAction`]s for the
//!   caller to execute.
//! * [`SentinelConf`] is the persistent state in sentinel.conf.
//! * [`Group`] lists the members of a group, whose servers each run a Sentinel as their voter.
//! * [`InfoReply`] and [`HelloMessage`] are the parsed INFO replies and hello messages from which a Sentinel discovers instances.
//! * [`SentinelWatch`] is the state machine of a monitored server, which receives [`SentinelNotice`]s and replies with its
//!   [`MonitoredServerStatus`].
//! * [`ScriptQueue`] schedules notification and reconfiguration scripts.
//! * `sim`, behind the feature of the same name, is a deterministic, single-threaded simulator of Sentinels and
//!   servers.
//!
//! **Invariant:** this crate opens no socket or file, reads no clock and starts no process.
//!
//! `docs/internals/sentinel.md` describes the state machine and how it differs from Redis.

mod hosts;
mod timing;
mod settings;
mod group;
mod hello;
mod notice;
mod watch;
mod restart;
mod info;
mod conf;
mod machine;
mod scripts;
#[cfg(feature = "sim")]
pub mod sim;

pub use conf::{ConfError, ConfErrorKind, DirectiveDoc};
pub use group::{Group, GroupError, Membership, VOTER_PORT_OFFSET, VoterState};
pub use hello::HelloMessage;
pub use hosts::HostCache;
pub use info::{InfoReply, ReportedRole};
pub use machine::*;
pub use notice::{
    AssignedRole, MasterConfirmation, MonitoredServerStatus, SentinelCapability, SentinelMessage,
    SentinelNotice,
};
pub use recovery::Address;
pub use scripts::{PendingScript, ScriptAction, ScriptExit, ScriptId, ScriptQueue};
pub use settings::{Epoch, GlobalOptions, MasterConf, MasterOptions, SentinelConf, SentinelId};
pub use timing::TimingConfig;
pub use watch::{SentinelWatch, StartRole};
