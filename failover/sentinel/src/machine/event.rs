//! The events and actions of the state machine.

use crate::hosts::HostCache;
use crate::timing::TimingConfig;
use protocol::link::{CloseKind, EndpointsDigest};
use recovery::Address;

/// The context for one call into the state machine: clocks, resolved host names, random number generator and output
/// buffer.
pub struct Cx<'a> {
    /// Monotonic time, in milliseconds since an arbitrary origin. Used for all intervals.
    pub steady_ms: i64,
    /// Unix time. Used to detect clock changes, and as the minimum epoch for SENTINEL FAILOVER … TO.
    pub unix_ms: i64,
    pub timing: &'a TimingConfig,
    pub hosts: &'a HostCache,
    pub rng: &'a mut fastrand::Rng,
    /// The actions are appended here. The caller must carry them out in this order.
    pub out: &'a mut Vec<SentinelAction>,
}

/// Identifies an outgoing connection. The state machine assigns the IDs and never reuses them.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct LinkId(pub(super) u64);

impl LinkId {
    pub fn number(self) -> u64 {
        self.0
    }
}

/// An input to the state machine. Events for closed links are ignored.
#[derive(Debug)]
pub enum SentinelInput {
    /// Runs periodic work, which Redis does every 50 to 100 ms.
    Tick,
    /// A connection is established. `local_ip` is the address of this Sentinel.
    LinkUp { link: LinkId, local_ip: String, endpoints: EndpointsDigest },
    /// A connection has closed, or a connection attempt has failed for any reason other than being refused.
    LinkDown { link: LinkId, end: CloseKind },
    /// A connection was refused. Like `LinkDown`, except that the next attempt comes sooner.
    ConnectRefused { link: LinkId },
    /// The reply to the oldest pending command on this link.
    Reply { link: LinkId, reply: InstanceReply },
    /// A message on the channel [`HelloMessage::CHANNEL`](crate::HelloMessage::CHANNEL) has arrived on a subscribed link, or another
    /// Sentinel has sent it with PUBLISH. In the second case, there is no link.
    Hello { link: Option<LinkId>, message: String },
    /// A previously unresolved host name now has an IP address in [`Cx::hosts`].
    NameResolved,
}

/// The reply to a command.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum InstanceReply {
    Status(String),
    /// An error message, without the leading `-`.
    Error(String),
    Integer(i64),
    Text(String),
    Array(Vec<InstanceReply>),
    Null,
}

impl InstanceReply {
    /// Looks up a value in a list of names and values.
    pub(super) fn field(&self, name: &str) -> Option<&str> {
        let InstanceReply::Array(items) = self else { return None };
        items.as_chunks().0.iter().find_map(|pair| match pair {
            [InstanceReply::Text(key), InstanceReply::Text(value)] if key == name => Some(value.as_str()),
            _ => None,
        })
    }
}

/// The log levels of Redis.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum LogLevel {
    Debug,
    Verbose,
    Notice,
    Warning,
}

/// What a connection is used for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LinkPurpose {
    Commands,
    /// The Pub/Sub connection, whose messages are passed to the machine as [`SentinelInput::Hello`]. It must always close with
    /// a TCP reset, even if this process is killed. A Balas master that sees a graceful close assumes that a proxy
    /// closed both ends and that this Sentinel now believes the master has exited, so it may pause writes.
    Subscription,
    /// A short connection that asks a silent server for its run ID.
    Probe,
}

/// A task for the caller, who must carry out the actions in the given order.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum SentinelAction {
    /// Write [`SentinelMachine::conf`](super::SentinelMachine::conf) to sentinel.conf and fsync it before running later actions or
    /// replying to the current command. If present, this is always the first action of a call.
    SaveConfig,
    /// Connect to an instance. Answer with [`SentinelInput::LinkUp`], [`SentinelInput::LinkDown`] or [`SentinelInput::ConnectRefused`].
    Connect {
        link: LinkId,
        address: Address,
        purpose: LinkPurpose,
    },
    Send {
        link: LinkId,
        command: Vec<String>,
    },
    /// Close the link. The caller reports no event for this.
    Close {
        link: LinkId,
    },
    /// Resolve a host name, unless it was just looked up. See [`SentinelInput::NameResolved`].
    Resolve {
        name: String,
    },
    /// Write `channel text` to the log. Unless the level is [`LogLevel::Debug`], also publish `text` on `channel`.
    Emit {
        level: LogLevel,
        channel: &'static str,
        text: String,
    },
    Log {
        level: LogLevel,
        text: String,
    },
    /// Add a user script to the [`ScriptQueue`](crate::ScriptQueue).
    RunScript {
        path: String,
        args: Vec<String>,
    },
    /// SENTINEL SIMULATE-FAILURE: exit the process immediately.
    Crash,
}
