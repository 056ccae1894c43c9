//! Clients that are delayed because their user has exceeded a rate limit.

use acl::UserUsage;
use os::clock;
use std::collections::VecDeque;
use std::sync::Arc;

/// Maximum interval between checks of a delayed user's rate limits, because raising a limit can end the delay early.
const CHECK_MS: i64 = 100;

/// An IO thread's delayed clients, grouped by user.
#[derive(Default)]
pub(super) struct DelayedClients(Vec<UserDelayQueue>);

struct UserDelayQueue {
    usage: Arc<UserUsage>,
    resume_ms: i64,
    /// The IDs of the user's delayed clients, longest-waiting first. Some may have disconnected.
    clients: VecDeque<u64>,
    /// How many more of the user's clients may resume in this round.
    left_in_round: usize,
}

impl DelayedClients {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the milliseconds until the delayed clients should next be checked, or `None` if there are none.
    pub(super) fn next_ms(&self) -> Option<u64> {
        let resume_ms = self.0.iter().map(|user| user.resume_ms).min()?;
        Some(u64::try_from(resume_ms - clock::steady_ms()).unwrap_or(0))
    }

    pub(super) fn add(&mut self, usage: &Arc<UserUsage>, client: u64) {
        match self.0.iter_mut().find(|user| Arc::ptr_eq(&user.usage, usage)) {
            Some(user) => user.clients.push_back(client),
            None => {
                let usage = usage.clone();
                let resume_ms = clock::steady_ms();
                self.0.push(UserDelayQueue { usage, resume_ms, clients: [client].into(), left_in_round: 0 });
            }
        }
    }

    /// Begins a round of `pop` calls, in which each client is resumed at most once.
    pub(super) fn begin_round(&mut self) {
        for user in &mut self.0 {
            user.left_in_round = user.clients.len();
        }
    }

    /// Removes and returns the next client whose user is back within its rate limits. Returns `None` at the end of the
    /// round.
    pub(super) fn pop(&mut self) -> Option<u64> {
        let client = self.0.iter_mut().find_map(UserDelayQueue::pop);
        if client.is_none() {
            self.0.retain(|user| !user.clients.is_empty());
        }
        client
    }
}

impl UserDelayQueue {
    fn pop(&mut self) -> Option<u64> {
        self.left_in_round = self.left_in_round.checked_sub(1)?;
        let now_ms = clock::steady_ms();
        if now_ms >= self.resume_ms {
            let Some(wait_ms) = self.usage.wait_ms(now_ms) else { return self.clients.pop_front() };
            self.resume_ms = now_ms + wait_ms.min(CHECK_MS);
        }
        self.left_in_round = 0;
        None
    }
}
