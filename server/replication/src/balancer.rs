//! The time in which a load balancer still takes a former master for the master.
//!
//! A balancer learns of a failover only with its next check. Clients that the failover has disconnected are back sooner, and
//! many do not survive READONLY. So their writes wait, and the balancer closes their connections meanwhile.

use crate::Replication;
use os::clock;
use std::sync::atomic::Ordering::Relaxed;

/// The time that a balancer gets for its next check.
const NEXT_CHECK_MS: i64 = 1000;

impl Replication {
    /// Records that a balancer is told that this server is the master.
    pub fn note_balancer(&self) {
        self.balancer_due_ms.store(clock::steady_ms() + NEXT_CHECK_MS, Relaxed);
    }

    /// Whether this server is a replica that a balancer may still take for the master.
    pub fn awaits_balancer(&self) -> bool {
        self.is_replica() && clock::steady_ms() < self.balancer_due_ms.load(Relaxed)
    }
}
