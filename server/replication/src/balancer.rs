//! Handles the period in which a load balancer still routes clients to a former master.
//!
//! A balancer learns of a failover only at its next health check. Clients disconnected by the failover reconnect
//! sooner, and many cannot recover from a READONLY error. Their writes are therefore delayed, which gives the balancer
//! time to close their connections. The same holds for the moment between a handover and the Sentinel's CLIENT KILL.

use crate::Replication;
use os::clock;
use session::PauseOwner;
use std::sync::atomic::Ordering::Relaxed;

/// The time allowed for a balancer's next health check.
const NEXT_CHECK_MS: i64 = 1000;

impl Replication {
    /// Records that a health check has just reported this server as the master.
    pub fn note_balancer(&self) {
        self.balancer_due_ms.store(clock::steady_ms() + NEXT_CHECK_MS, Relaxed);
    }

    /// Whether this server is a replica whose writers a balancer or a Sentinel is about to disconnect.
    pub fn awaits_disconnection(&self) -> bool {
        let now_ms = clock::steady_ms();
        let is_handing_over = || {
            now_ms < self.demoted_ms() + NEXT_CHECK_MS
                && self.data.holds().has(PauseOwner::ClientPause)
                && self.is_monitored()
        };
        self.is_replica() && (now_ms < self.balancer_due_ms.load(Relaxed) || is_handing_over())
    }
}
