//! Client eviction: enforces `maxmemory-clients` and per-user memory limits.

use super::guard::BatchGuard;
use acl::{LimitedResource, UserUsage};
use node::Server;
use os::log;
use session::{ClientView, Conn, ExclusiveAccess, Session, SessionFlags};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use threads::ExclusiveProof;

/// Clients are evicted by power-of-two size class, largest first. All clients below `1 << SMALLEST_BITS` bytes share
/// one class.
const SMALLEST_BITS: u32 = 15;
/// The delay before another attempt, if disconnecting clients did not free enough memory.
const RETRY_MS: i64 = 100;

/// An IO thread's state for enforcing `maxmemory-clients` and per-user memory limits.
#[derive(Default)]
pub(super) struct ClientEvictor {
    /// The last seen value of `maxmemory-clients`. A changed limit is enforced immediately.
    bytes: u64,
    /// The earliest time to retry enforcing `maxmemory-clients`.
    retry_ms: i64,
    /// The earliest time to retry enforcing per-user limits.
    retry_users_ms: i64,
    /// Users that exceed their limit.
    over_memory: Vec<Arc<UserUsage>>,
}

impl ClientEvictor {
    /// Updates the memory accounting for a connection, if a memory limit applies to it.
    #[inline]
    pub(super) fn count(&mut self, guard: &BatchGuard<'_>, conn: &mut Conn) {
        let is_user_limited = guard.limits_user_of(conn)
            && conn.session().membership().is_some_and(|own| own.usage.limit(LimitedResource::Memory) > 0);
        if is_user_limited || guard.batch.settings.client_memory_limit_bytes > 0 {
            guard.server.client_memory.count(conn.session().thread(), conn);
        }
        if is_user_limited {
            self.note_user(conn.session());
        }
    }

    /// Records the client's user if that user is over its memory limit.
    pub(super) fn note_user(&mut self, session: &Session) {
        let Some(membership) = session.membership() else { return };
        let is_known = |usage: &Arc<UserUsage>| Arc::ptr_eq(usage, &membership.usage);
        if membership.usage.is_over_memory() && !self.over_memory.iter().any(is_known) {
            self.over_memory.push(membership.usage.clone());
        }
    }

    /// Whether `maxmemory-clients` or the memory limit of this client's user is exceeded. If so, the caller interrupts
    /// the client's pipeline so that eviction can run. The pipeline resumes afterward, unless this client was evicted.
    pub(super) fn is_reached(&mut self, guard: &BatchGuard<'_>, conn: &mut Conn) -> bool {
        self.count(guard, conn);
        let limit_bytes = guard.batch.settings.client_memory_limit_bytes;
        limit_bytes > 0 && guard.server.client_memory.is_over(limit_bytes)
            || guard.limits_user_of(conn)
                && conn.session().membership().is_some_and(|own| own.usage.is_over_memory())
    }

    /// Disconnects clients while a limit is exceeded.
    #[inline]
    pub(super) fn enforce(&mut self, guard: &mut BatchGuard<'_>) {
        let limit_bytes = guard.batch.settings.client_memory_limit_bytes;
        if limit_bytes > 0 || self.bytes > 0 {
            self.enforce_client_limit(guard, limit_bytes);
        }
        if !self.over_memory.is_empty() {
            self.enforce_user_limits(guard);
        }
    }

    /// Evicts clients of users that are over their memory limit. If a slow script prevents this, the next check
    /// retries.
    #[cold]
    fn enforce_user_limits(&mut self, guard: &mut BatchGuard<'_>) {
        let server = guard.server;
        let now_ms = guard.batch.real_ms;
        if now_ms < self.retry_users_ms {
            return self.over_memory.clear();
        }
        for usage in std::mem::take(&mut self.over_memory) {
            let is_own =
                |conn: &Conn| conn.session().membership().is_some_and(|own| Arc::ptr_eq(&own.usage, &usage));
            let is_over = || usage.is_over_memory();
            let closed = guard
                .with_exclusive(|exclusive, _| close_largest(server, exclusive, now_ms, is_own, is_over));
            usage.totals.evicted.fetch_add(closed.unwrap_or(0), Relaxed);
            if usage.is_over_memory() {
                // The remaining clients could not be evicted, for example because of CLIENT NO-EVICT, so back off.
                self.retry_users_ms = now_ms + RETRY_MS;
            }
        }
    }

    #[cold]
    fn enforce_client_limit(&mut self, guard: &mut BatchGuard<'_>, limit_bytes: u64) {
        let is_new = limit_bytes != std::mem::replace(&mut self.bytes, limit_bytes);
        let now_ms = guard.batch.real_ms;
        let is_due = guard.server.client_memory.is_over(limit_bytes) && now_ms >= self.retry_ms;
        if limit_bytes == 0 || !is_new && !is_due {
            return;
        }
        let server = guard.server;
        let is_over = || server.client_memory.is_over(limit_bytes);
        let is_done = guard.with_exclusive(|exclusive, _| {
            close_largest(server, exclusive, now_ms, |_| true, is_over);
            !is_over()
        });
        if is_done == Some(false) {
            log::warning("Over client maxmemory after evicting all evictable clients");
        }
        self.retry_ms = if is_done == Some(true) { 0 } else { now_ms + RETRY_MS };
    }
}

/// Evicts the clients selected by `counts`, largest first, until `is_over` returns false. Returns the number evicted.
fn close_largest(
    server: &Server,
    exclusive: &mut dyn ExclusiveAccess,
    now_ms: i64,
    counts: impl Fn(&Conn) -> bool,
    is_over: impl Fn() -> bool,
) -> u64 {
    let account = &server.client_memory;
    let proof = ExclusiveProof::of(&exclusive);
    let mut threads = exclusive.threads();
    let mut victims = Vec::new();
    for (thread, state) in threads.iter_mut().enumerate() {
        for (token, conn) in state.iter_mut().filter(|(_, conn)| counts(conn)) {
            account.count(thread, conn);
            if conn.counted_bytes() > 0 && !conn.session().is(SessionFlags::NO_EVICT) {
                victims.push((magnitude(conn.counted_bytes()), conn.session().id(), thread, token));
            }
        }
    }
    victims.sort_unstable_by_key(|&(magnitude, id, ..)| (std::cmp::Reverse(magnitude), id));
    let mut closed = 0;
    for (_, id, thread, _) in victims {
        if !is_over() {
            break;
        }
        let Some(conn) = threads[thread].get_mut(id) else { continue };
        log::notice(&format!("Evicting client: {}", log::client_line(&ClientView::of(conn).line(now_ms))));
        server.data.close_asap(proof, thread, conn);
        account.evict(thread, conn);
        closed += 1;
    }
    closed
}

fn magnitude(bytes: u64) -> u32 {
    (u64::BITS - bytes.leading_zeros()).max(SMALLEST_BITS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn magnitudes_are_powers_of_two_and_small_clients_are_equal() {
        assert_eq!(magnitude(0), magnitude((1 << 15) - 1));
        assert_eq!(magnitude(1 << 15), magnitude(0) + 1);
        assert_eq!(magnitude(3 << 20), magnitude(1 << 20) + 1);
    }
}
