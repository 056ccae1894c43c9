//! The state of a client that is waiting for something other than its socket. It runs no commands in the meantime.

use super::Conn;
use crate::WaitCondition;
use acl::DelayedConnectionGuard;

/// The reason why a client waits.
pub struct WaitState {
    pub wait: WaitCondition,
    /// The deadline, as registered in the IO thread's timeout list.
    pub deadline_ms: Option<i64>,
    /// Counts the client as delayed ([`WaitCondition::Delayed`]).
    _delay: Option<DelayedConnectionGuard>,
    /// The delayed error reply to a failed login ([`WaitCondition::LoginFailed`]).
    pub late_reply: Vec<u8>,
    /// Whether the client is registered in its IO thread's wait lists.
    is_watched: bool,
}

impl WaitState {
    fn new(wait: WaitCondition, deadline_ms: Option<i64>) -> WaitState {
        WaitState { wait, deadline_ms, _delay: None, late_reply: Vec::new(), is_watched: false }
    }
}

impl Conn {
    reader!(waiting: Option<&WaitState>);

    #[inline]
    pub fn is_waiting(&self) -> bool {
        self.waiting.is_some()
    }

    #[inline]
    pub fn wait(&self) -> Option<WaitCondition> {
        self.waiting().map(|waiting| waiting.wait)
    }

    /// Starts the wait that the client's command requested.
    pub fn start_waiting(&mut self, wait: WaitCondition) {
        debug_assert!(self.waiting.is_none(), "a waiting client has run a command");
        let deadline_ms = match wait {
            WaitCondition::Keys => self.session.blocked.as_ref().and_then(|waiter| waiter.deadline_ms),
            WaitCondition::Replicas { deadline_ms, .. } => deadline_ms,
            _ => None,
        };
        self.waiting = Some(WaitState::new(wait, deadline_ms));
    }

    /// Suspends the client until its user is back within its rate limits.
    pub fn delay(&mut self, delay: DelayedConnectionGuard) {
        self.waiting =
            Some(WaitState { _delay: Some(delay), ..WaitState::new(WaitCondition::Delayed, None) });
    }

    /// Delays the reply to a failed login until `deadline_ms`.
    pub fn delay_reply(&mut self, late_reply: Vec<u8>, deadline_ms: i64) {
        self.waiting =
            Some(WaitState { late_reply, ..WaitState::new(WaitCondition::LoginFailed, Some(deadline_ms)) });
    }

    /// Records whether a waiting client is in its thread's wait lists. Returns true if this changed the flag.
    #[inline]
    pub fn note_watched(&mut self, is_watched: bool) -> bool {
        let Some(waiting) = &mut self.waiting else { return false };
        std::mem::replace(&mut waiting.is_watched, is_watched) != is_watched
    }

    /// If the client is waiting for replicas, forces that wait to time out at the next check.
    pub fn expire_wait(&mut self) {
        if let Some(WaitState { wait: WaitCondition::Replicas { deadline_ms, .. }, .. }) = &mut self.waiting {
            *deadline_ms = Some(0);
        }
    }

    /// Marks the wait as answered, for example by CLIENT UNBLOCK. The caller must then send the reply to the client's
    /// IO thread as `IoThreadMessage::Unblock`; nothing else can end the wait.
    pub fn answer_wait(&mut self) {
        if let Some(waiting) = &mut self.waiting {
            waiting.wait = WaitCondition::Answered;
        }
    }

    pub fn end_wait(&mut self) -> Option<WaitState> {
        self.waiting.take().inspect(|_| self.session.blocked = None)
    }
}
