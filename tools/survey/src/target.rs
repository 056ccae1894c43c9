//! The polling state of one address: its connection, latest reply and latest failure.

use super::link::WaitTimer;
use super::overview::NodeState;
use super::probe::NodeSampler;
use super::sample::NodeSample;
use client::{Address, ClientError, printable};
use common::Error;
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::sync::Arc;

/// How long a reply may take before the node is shown as unresponsive.
const LATE_MS: u64 = 900;

pub(crate) type PollTargetsByAddress = BTreeMap<Address, PollTarget>;

/// Returns the current sample of an address, or the reason why there is none.
pub(crate) fn answer<'a>(
    targets: &'a PollTargetsByAddress,
    address: &Address,
) -> Result<&'a Arc<NodeSample>, Error> {
    match targets.get(address).map(|target| (&target.failure, &target.last)) {
        Some((Some(PollFailure::Error(error)), _)) => Err(error.clone().at(address).into()),
        Some((None, Some(sample))) => Ok(sample),
        _ => Err(Error::not_ready(address, "has not answered")),
    }
}

/// Why an address has no current sample.
pub enum PollFailure {
    Late,
    Error(ClientError),
}

pub struct PollTarget {
    /// The probe that owns the connection. `None` while a query is in flight.
    pub probe: Option<Box<NodeSampler>>,
    waiting: WaitTimer,
    last: Option<Arc<NodeSample>>,
    failure: Option<PollFailure>,
    /// Whether the next query should start hot key tracking.
    starts_key_tracking: bool,
}

impl PollTarget {
    pub fn new(probe: Box<NodeSampler>) -> PollTarget {
        PollTarget {
            waiting: probe.link.waiting.clone(),
            probe: Some(probe),
            last: None,
            failure: None,
            starts_key_tracking: false,
        }
    }

    pub fn request_key_tracking(&mut self) {
        self.starts_key_tracking = self.failure.is_none();
    }

    /// Takes a pending key tracking request. It is dropped if the node is unresponsive, so that tracking cannot start
    /// long after the user asked.
    pub fn take_key_tracking(&mut self) -> bool {
        std::mem::take(&mut self.starts_key_tracking) && self.failure.is_none()
    }

    pub fn finish(&mut self, probe: Box<NodeSampler>, outcome: Result<NodeSample, ClientError>) {
        self.waiting = probe.link.waiting.clone();
        self.probe = Some(probe);
        match outcome {
            Ok(sample) => (self.last, self.failure) = (Some(Arc::new(sample)), None),
            Err(error) => self.failure = Some(PollFailure::Error(error)),
        }
    }

    /// Discards the last sample, but keeps the probe and its counters.
    pub fn forget_answer(&mut self) {
        self.last = None;
    }

    pub fn check_lateness(&mut self, now_ms: u64) {
        if self.failure.is_none() && self.waiting.for_ms(now_ms) >= LATE_MS {
            self.failure = Some(PollFailure::Late);
            self.starts_key_tracking = false;
        }
    }

    pub fn failure(&self) -> Option<&PollFailure> {
        self.failure.as_ref()
    }

    /// Returns the last sample, if the node still answers.
    pub fn current(&self) -> Option<&NodeSample> {
        self.last().filter(|_| self.failure.is_none())
    }

    pub fn last(&self) -> Option<&NodeSample> {
        self.last.as_deref()
    }

    /// Returns the node's state and an explanation if its latest query failed or is overdue.
    pub fn trouble(&self, now_ms: u64) -> Option<(NodeState, String)> {
        let silence = || match &self.last {
            Some(last) => format!("its last answer was {} s ago", now_ms.saturating_sub(last.at_ms) / 1000),
            None => "it has not answered yet".to_owned(),
        };
        let PollFailure::Error(error) = self.failure.as_ref()? else {
            return Some((NodeState::NoAnswer, silence()));
        };
        Some(match error {
            ClientError::NoAnswer { .. } => (NodeState::NoAnswer, silence()),
            // Report this as unresponsive rather than down: a paused node accepts the connection but never completes
            // the TLS handshake.
            ClientError::NoHandshake { .. } if self.last.is_some() => (NodeState::NoAnswer, silence()),
            ClientError::Unreachable(cause) if cause.kind() == ErrorKind::ConnectionRefused => {
                (NodeState::Down, "connection refused".to_owned())
            }
            ClientError::Reply(_) if error.code() == "BUSY" => {
                (NodeState::Busy, "it is running a slow script or function".to_owned())
            }
            ClientError::Reply(_) if error.code() == "NOAUTH" => {
                (NodeState::Refused, "the node requires a password".to_owned())
            }
            ClientError::Reply(_) => (NodeState::Refused, printable(error.to_string())),
            _ => (NodeState::Down, printable(error.to_string())),
        })
    }
}
