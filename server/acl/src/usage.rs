//! Tracks each user's resource usage, and checks it against the user's limits.
//!
//! ```text
//!  IO thread: commands, bytes, time ──spend──▶ Usage of the user ──▶ Budget per rate ──▶ how long to wait
//! ```
//!
//! A user's `UserUsage` is shared by all IO threads, and is preserved across rule changes and ACL LOAD.

use crate::limits::{LimitedResource, UserLimits};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering::Relaxed};

const NANOS_PER_MS: i64 = 1_000_000;
const NANOS_PER_SECOND: i64 = 1_000_000_000;
const NANOS_PER_PERCENT: u64 = NANOS_PER_SECOND as u64 / 100;
/// The burst allowance: unused budget accumulates for at most this long.
const BURST_NANOS: i64 = NANOS_PER_SECOND;
/// The maximum time that a user is throttled, however far a command has exceeded the budget.
const DEBT_MAX_NANOS: i64 = 60 * NANOS_PER_SECOND;

/// A token bucket for one rate limit. Its only state is the time at which all tokens spent so far will have been
/// earned, so it needs no refill timer and threads can share it without a lock.
#[derive(Default)]
struct RateBudget {
    earned_at_nanos: AtomicI64,
}

impl RateBudget {
    fn nanos_to_earn(amount: u64, per_second: u64) -> i64 {
        let nanos = u128::from(amount) * NANOS_PER_SECOND as u128 / u128::from(per_second);
        i64::try_from(nanos).unwrap_or(i64::MAX).min(DEBT_MAX_NANOS)
    }

    fn spend(&self, amount: u64, per_second: u64, now_nanos: i64) {
        self.add_debt(RateBudget::nanos_to_earn(amount, per_second), now_nanos);
    }

    fn add_debt(&self, nanos: i64, now_nanos: i64) {
        let spent = |at: i64| Some((at.max(now_nanos - BURST_NANOS) + nanos).min(now_nanos + DEBT_MAX_NANOS));
        let _ = self.earned_at_nanos.try_update(Relaxed, Relaxed, spent);
    }

    /// Returns the time until budget is available again. Zero or less means that it is available now.
    fn wait_nanos(&self, now_nanos: i64) -> i64 {
        self.earned_at_nanos.load(Relaxed) - now_nanos
    }

    /// Returns the remaining budget.
    fn left(&self, per_second: u64, now_nanos: i64) -> u64 {
        let nanos = (-self.wait_nanos(now_nanos)).clamp(0, BURST_NANOS);
        (nanos as u128 * u128::from(per_second) / NANOS_PER_SECOND as u128) as u64
    }
}

/// The resources that a thread has consumed on behalf of a user.
#[derive(Clone, Copy, Default, Debug)]
pub struct UsageDelta {
    pub commands: u64,
    pub in_bytes: u64,
    pub out_bytes: u64,
    pub nanos: u64,
}

impl UsageDelta {
    /// Returns the consumption since `before`. Saturates, because CONFIG RESETSTAT may have reset the counters.
    pub fn since(&self, before: &UsageDelta) -> UsageDelta {
        UsageDelta {
            commands: self.commands.saturating_sub(before.commands),
            in_bytes: self.in_bytes.saturating_sub(before.in_bytes),
            out_bytes: self.out_bytes.saturating_sub(before.out_bytes),
            nanos: self.nanos.saturating_sub(before.nanos),
        }
    }
}

/// A user's resource usage, limits and budgets.
#[derive(Default)]
pub struct UserUsage {
    /// The user's limits, in the order of [`LimitedResource::ALL`]. 0 means no limit.
    limits: [AtomicU64; LimitedResource::ALL.len()],
    ops: RateBudget,
    bytes: RateBudget,
    cpu: RateBudget,
    /// The moving average of the CPU time of the user's search queries, such as FT.SEARCH.
    search_nanos: AtomicU64,
    pub connections: AtomicU64,
    pub memory_bytes: AtomicU64,
    /// The number of connections that are currently delayed by a rate limit.
    pub delayed: AtomicU64,
    pub totals: UsageTotals,
}

/// A user's cumulative counters since startup or CONFIG RESETSTAT.
#[derive(Default)]
pub struct UsageTotals {
    pub commands: AtomicU64,
    pub in_bytes: AtomicU64,
    pub out_bytes: AtomicU64,
    pub nanos: AtomicU64,
    /// The number of times a connection was delayed by a rate limit.
    pub delays: AtomicU64,
    /// Logins refused because of the connection limit.
    pub refused: AtomicU64,
    /// Connections closed because of the memory limit.
    pub evicted: AtomicU64,
}

impl UsageTotals {
    pub fn reset(&self) {
        let sums = [&self.commands, &self.in_bytes, &self.out_bytes, &self.nanos];
        let events = [&self.delays, &self.refused, &self.evicted];
        sums.into_iter().chain(events).for_each(|counter| counter.store(0, Relaxed));
    }
}

impl UserUsage {
    pub fn limit(&self, resource: LimitedResource) -> u64 {
        self.limits[resource as usize].load(Relaxed)
    }

    pub fn limits_cpu(&self) -> bool {
        self.limit(LimitedResource::Cpu) > 0
    }

    /// Sets the limits. If any limit changes, refills all budgets, so that no client keeps waiting because of an old
    /// limit.
    pub(crate) fn set_limits(&self, limits: &UserLimits) {
        let mut is_changed = false;
        for resource in LimitedResource::ALL {
            let limit = limits.of(resource);
            is_changed |= self.limits[resource as usize].swap(limit, Relaxed) != limit;
        }
        if is_changed {
            let budgets = [&self.ops, &self.bytes, &self.cpu];
            budgets.into_iter().for_each(|budget| budget.earned_at_nanos.store(0, Relaxed));
        }
    }

    /// Whether IO threads must check this user's limits while serving its clients.
    pub fn is_limited(&self) -> bool {
        LimitedResource::ALL
            .into_iter()
            .any(|resource| resource != LimitedResource::Connections && self.limit(resource) > 0)
    }

    /// Returns, for each active rate limit, its budget, its limit per second, and a function that extracts the amount
    /// to charge.
    fn rates(&self) -> impl Iterator<Item = (&RateBudget, u64, fn(&UsageDelta) -> u64)> {
        let ops: fn(&UsageDelta) -> u64 = |work| work.commands;
        let bytes: fn(&UsageDelta) -> u64 = |work| work.in_bytes + work.out_bytes;
        let cpu: fn(&UsageDelta) -> u64 = |work| work.nanos;
        let rates = [
            (&self.ops, self.limit(LimitedResource::Ops), ops),
            (&self.bytes, self.limit(LimitedResource::Bytes), bytes),
            (&self.cpu, self.limit(LimitedResource::Cpu) * NANOS_PER_PERCENT, cpu),
        ];
        rates.into_iter().filter(|(_, per_second, _)| *per_second > 0)
    }

    /// Charges `work` to the user. `now_ms` reads a monotonic clock, and is called only if the user has a limit.
    pub fn spend(&self, work: &UsageDelta, now_ms: impl FnOnce() -> i64) {
        self.totals.commands.fetch_add(work.commands, Relaxed);
        self.totals.in_bytes.fetch_add(work.in_bytes, Relaxed);
        self.totals.out_bytes.fetch_add(work.out_bytes, Relaxed);
        self.totals.nanos.fetch_add(work.nanos, Relaxed);
        if self.is_limited() {
            let now_nanos = now_ms() * NANOS_PER_MS;
            self.rates()
                .for_each(|(budget, per_second, amount)| budget.spend(amount(work), per_second, now_nanos));
        }
    }

    /// Charges a search's expected CPU time up front. Returns a closure that corrects the charge, given the actual time
    /// in nanoseconds. If searches were charged only afterward, all of the user's connections could start one as soon
    /// as any budget was available.
    pub fn begin_search(self: Arc<Self>, now_ms: fn() -> i64) -> impl FnOnce(u64) {
        let expected = self.search_nanos.load(Relaxed);
        self.correct_cpu(0, expected, now_ms);
        move |nanos| {
            self.search_nanos.store(nanos.midpoint(self.search_nanos.load(Relaxed)), Relaxed);
            self.correct_cpu(expected, nanos, now_ms);
            self.totals.nanos.fetch_add(nanos, Relaxed);
        }
    }

    fn correct_cpu(&self, old_nanos: u64, new_nanos: u64, now_ms: fn() -> i64) {
        let per_second = self.limit(LimitedResource::Cpu) * NANOS_PER_PERCENT;
        if per_second > 0 {
            let [old, new] = [old_nanos, new_nanos].map(|nanos| RateBudget::nanos_to_earn(nanos, per_second));
            self.cpu.add_debt(new - old, now_ms() * NANOS_PER_MS);
        }
    }

    /// Returns how long the user's clients must wait, in milliseconds; `None` if they may continue.
    pub fn wait_ms(&self, now_ms: i64) -> Option<i64> {
        let now_nanos = now_ms * NANOS_PER_MS;
        let nanos = self.rates().map(|(budget, ..)| budget.wait_nanos(now_nanos)).max()?;
        (nanos > 0).then(|| (nanos + NANOS_PER_MS - 1) / NANOS_PER_MS)
    }

    /// Returns the number of commands left in the user's budget. Large or slow commands may still exceed the other
    /// limits, because their cost is known only after they run.
    pub fn commands_left(&self, now_ms: i64) -> u64 {
        match self.limit(LimitedResource::Ops) {
            0 => u64::MAX,
            per_second => self.ops.left(per_second, now_ms * NANOS_PER_MS),
        }
    }

    /// Returns the number of bytes to send between budget checks: the user's allowance for a tenth of a second.
    pub fn bytes_per_check(&self) -> usize {
        const LEAST: u64 = 16 * 1024;
        match self.limit(LimitedResource::Bytes) {
            0 => usize::MAX,
            per_second => (per_second / 10).max(LEAST) as usize,
        }
    }

    pub fn is_at_connection_limit(&self) -> bool {
        (1..=self.connections.load(Relaxed)).contains(&self.limit(LimitedResource::Connections))
    }

    pub fn is_over_memory(&self) -> bool {
        let limit_bytes = self.limit(LimitedResource::Memory);
        limit_bytes > 0 && self.memory_bytes.load(Relaxed) > limit_bytes
    }
}

/// Counts a connection and its memory toward the user's limits until dropped.
pub struct UserConnectionGuard {
    pub usage: Arc<UserUsage>,
    memory_bytes: u64,
}

impl UserConnectionGuard {
    /// Counts a new connection. Returns `None` if the user is at its connection limit.
    pub fn begin(usage: &Arc<UserUsage>) -> Option<UserConnectionGuard> {
        let limit = usage.limit(LimitedResource::Connections);
        let is_allowed = |count: u64| (limit == 0 || count < limit).then_some(count + 1);
        if usage.connections.try_update(Relaxed, Relaxed, is_allowed).is_err() {
            usage.totals.refused.fetch_add(1, Relaxed);
            return None;
        }
        Some(UserConnectionGuard { usage: usage.clone(), memory_bytes: 0 })
    }

    /// Records the connection's current memory usage, and updates the user's total.
    pub fn set_memory(&mut self, bytes: u64) {
        if bytes != self.memory_bytes {
            // If usage decreased, the difference wraps around, and the wrapping addition still gives the right sum.
            self.usage.memory_bytes.fetch_add(bytes.wrapping_sub(self.memory_bytes), Relaxed);
            self.memory_bytes = bytes;
        }
    }
}

impl Drop for UserConnectionGuard {
    fn drop(&mut self) {
        self.set_memory(0);
        self.usage.connections.fetch_sub(1, Relaxed);
    }
}

/// Counts a connection as delayed until dropped.
pub struct DelayedConnectionGuard(Arc<UserUsage>);

impl DelayedConnectionGuard {
    pub fn begin(usage: &Arc<UserUsage>) -> DelayedConnectionGuard {
        usage.delayed.fetch_add(1, Relaxed);
        usage.totals.delays.fetch_add(1, Relaxed);
        DelayedConnectionGuard(usage.clone())
    }
}

impl Drop for DelayedConnectionGuard {
    fn drop(&mut self) {
        self.0.delayed.fetch_sub(1, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_MS: i64 = 1_000_000;

    fn limited(rules: &[&str]) -> Arc<UserUsage> {
        let mut limits = UserLimits::default();
        rules.iter().for_each(|rule| limits.apply(rule.as_bytes()).unwrap());
        let usage = UserUsage::default();
        usage.set_limits(&limits);
        Arc::new(usage)
    }

    fn commands(commands: u64) -> UsageDelta {
        UsageDelta { commands, ..UsageDelta::default() }
    }

    #[test]
    fn a_second_of_commands_can_be_run_at_once_and_the_rest_waits() {
        let usage = limited(&["ops=100"]);
        assert_eq!((usage.wait_ms(NOW_MS), usage.commands_left(NOW_MS)), (None, 100));
        usage.spend(&commands(99), || NOW_MS);
        assert_eq!((usage.wait_ms(NOW_MS), usage.commands_left(NOW_MS)), (None, 1));
        usage.spend(&commands(21), || NOW_MS);
        assert_eq!((usage.wait_ms(NOW_MS), usage.commands_left(NOW_MS)), (Some(200), 0));
        assert_eq!(usage.wait_ms(NOW_MS + 199), Some(1));
        assert_eq!(usage.wait_ms(NOW_MS + 200), None);
        assert_eq!(usage.commands_left(NOW_MS + 250), 5);
        // Unused time is not saved for more than a second.
        assert_eq!(usage.commands_left(NOW_MS + 60_000), 100);
    }

    #[test]
    fn the_average_is_the_limit() {
        let usage = limited(&["ops=1000"]);
        let mut run = 0;
        for now_ms in NOW_MS..NOW_MS + 10_000 {
            while usage.wait_ms(now_ms).is_none() {
                usage.spend(&commands(7), || now_ms);
                run += 7;
            }
        }
        // Ten seconds, and the one that was saved.
        assert!((10_990..=11_010).contains(&run), "{run}");
    }

    #[test]
    fn the_longest_wait_of_all_rates_counts() {
        let usage = limited(&["bytes=1kb", "cpu=50%", "ops=1000000"]);
        let work = UsageDelta { commands: 1, in_bytes: 1024, out_bytes: 512, nanos: 1_000_000_000 };
        usage.spend(&work, || NOW_MS);
        // Half a second for the bytes, a whole one for the time.
        assert_eq!(usage.wait_ms(NOW_MS), Some(1000));
        assert_eq!(usage.wait_ms(NOW_MS + 999), Some(1));
        assert_eq!(usage.wait_ms(NOW_MS + 1000), None);
    }

    #[test]
    fn nobody_waits_for_more_than_a_minute_or_because_of_an_old_limit() {
        let usage = limited(&["cpu=1%"]);
        usage.spend(&UsageDelta { nanos: u64::MAX, ..UsageDelta::default() }, || NOW_MS);
        assert_eq!(usage.wait_ms(NOW_MS), Some(59_000));
        usage.spend(&UsageDelta { nanos: u64::MAX, ..UsageDelta::default() }, || NOW_MS);
        assert_eq!(usage.wait_ms(NOW_MS), Some(60_000));
        let mut limits = UserLimits::default();
        limits.apply(b"cpu=2%").unwrap();
        usage.set_limits(&limits);
        assert_eq!(usage.wait_ms(NOW_MS), None);
    }

    #[test]
    fn a_running_search_counts_like_the_earlier_ones() {
        let usage = limited(&["cpu=100%"]);
        usage.clone().begin_search(|| NOW_MS)(1_000_000_000);
        let end = usage.clone().begin_search(|| NOW_MS);
        assert_eq!(usage.wait_ms(NOW_MS), Some(500));
        end(100_000_000);
        assert_eq!(usage.wait_ms(NOW_MS), Some(100));
    }

    #[test]
    fn connections_and_their_memory_count_until_they_are_dropped() {
        let usage = limited(&["connections=2", "memory=1kb"]);
        let (first, mut second) =
            (UserConnectionGuard::begin(&usage), UserConnectionGuard::begin(&usage).unwrap());
        assert!(UserConnectionGuard::begin(&usage).is_none());
        second.set_memory(2000);
        assert!(usage.is_over_memory());
        second.set_memory(500);
        assert!(!usage.is_over_memory());
        drop(second);
        assert_eq!(usage.memory_bytes.load(Relaxed), 0);
        let third = UserConnectionGuard::begin(&usage);
        assert!(first.is_some() && third.is_some());
        assert_eq!((usage.connections.load(Relaxed), usage.totals.refused.load(Relaxed)), (2, 1));
    }
}
