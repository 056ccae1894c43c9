//! The heart of a Redis Sentinel: it monitors masters, agrees with other Sentinels on failures, and performs failovers.
//!
//! * [`Machine`] is the state machine of one Sentinel: it gets events and returns actions.
//! * [`Conf`] is what survives a restart.
//! * [`Info`] and [`Hello`] are the two texts from which a Sentinel learns about instances.
//! * [`Watch`] is the state machine of a monitored server, which gets [`Notice`]s and replies with its [`WatchState`].
//! * [`ScriptQueue`] decides when the scripts of the user run.
//! * `sim`, with the feature of that name, simulates Sentinels and servers in one thread, repeatable by seed.
//!
//! **Invariant:** this crate opens no socket or file, reads no clock and starts no process.
//!
//! `docs/internals/sentinel.md` describes the state machine and its differences to Redis.

mod address;
mod hosts;
mod timing;
mod settings;
mod notice;
mod watch;
mod info;
mod hello;
mod conf;
mod machine;
mod scripts;
#[cfg(feature = "sim")]
pub mod sim;

pub use address::Address;
pub use conf::{ConfError, Directive, Problem};
pub use hello::Hello;
pub use hosts::Hosts;
pub use info::{Info, Role};
pub use machine::*;
pub use notice::{Notice, RoleState, Verdict, WatchState};
pub use scripts::{PendingScript, ScriptAction, ScriptExit, ScriptId, ScriptQueue};
pub use settings::{Conf, Epoch, GlobalOptions, MasterConf, MasterOptions, SentinelId};
pub use timing::Timing;
pub use watch::{PLANNED_START_MS, RestartRules, StartRole, Watch};
