//! A server that has lost contact with its Sentinels announces itself to its former masters and replicas.
//!
//! A Sentinel whose configuration was regenerated knows only the initial master, and discovers the other servers from
//! that master's INFO. Without these announcements, it would miss a server that is loading, follows a later master, or
//! is a master itself.
//!
//! ```text
//!  server                                  former peer
//!  REPLCONF listening-port PORT      ──▶
//!  REPLCONF present REPLID,…         ──▶   lists the server as `waiting_replicas` in INFO
//! ```
//!
//! A former peer's address may now belong to another replication group, so an announcement is accepted only if the two
//! servers have a replication ID in common. When announcing itself to its configured master, a server sends `*` instead
//! of the IDs, which skips this check.

use crate::link::announce_address;
use crate::{Replication, SentinelWatchHandle};
use peers::{ConnectOptions, PeerConnection};
use recovery::{Address, Recovery};
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

const PERIOD: Duration = Duration::from_millis(250);
const TIMEOUT: Duration = Duration::from_millis(500);
const OWN_MASTER: &str = "*";

impl Replication {
    /// Starts the `roll-call` thread if it is needed and not already running.
    pub(crate) fn start_roll_call(self: &Arc<Self>) {
        if !self.has_lost_sentinels() || self.is_in_roll_call.swap(true, Ordering::Relaxed) {
            return;
        }
        let replication = self.clone();
        let run = move || {
            while replication.has_lost_sentinels() {
                let peers = replication.recovery().peers().former.clone();
                // Ignore errors: a peer that is down, or does not support the command, is retried in the next round.
                for peer in &peers {
                    let _ = replication.report_to(peer);
                }
                std::thread::sleep(PERIOD);
            }
            replication.is_in_roll_call.store(false, Ordering::Relaxed);
        };
        if std::thread::Builder::new().name("roll-call".into()).spawn(run).is_err() {
            self.is_in_roll_call.store(false, Ordering::Relaxed);
        }
    }

    fn has_lost_sentinels(&self) -> bool {
        self.watched.as_ref().is_some_and(|watch| watch.lock().has_lost_sentinels(os::clock::steady_ms()))
    }

    fn report_to(&self, peer: &Address) -> io::Result<()> {
        let is_own = self.master().is_some_and(|(host, port)| Address::new(host, port) == *peer);
        // Skip this server's own master once loading is done, because the replication handshake then serves as the
        // announcement.
        if is_own && !self.data.is_incomplete() {
            return Ok(());
        }
        let settings = self.settings();
        let socket = ConnectOptions::to_node(&peer.host, peer.port, &settings)
            .connect(&settings, &self.tls, &TIMEOUT)?;
        let mut wire = PeerConnection::new(socket, &TIMEOUT);
        if wire.log_in(&settings)?.is_none() {
            announce_address(&mut wire, &settings)?;
            let replids =
                if is_own { OWN_MASTER.to_owned() } else { self.ask(Recovery::known_replids).join(",") };
            wire.ask(&[b"REPLCONF", b"present", replids.as_bytes()])?;
        }
        Ok(())
    }

    /// Handles REPLCONF PRESENT.
    pub fn note_present(self: &Arc<Self>, address: &str, replids: &str) {
        let is_expected = |caller| self.ask(|recovery, facts| recovery.expects(facts, &caller, replids));
        if replids == OWN_MASTER || Address::parse(address).is_some_and(is_expected) {
            self.watched()
                .filter(|watched| watched.server_waits(address))
                .inspect(SentinelWatchHandle::ask_for_info);
        }
    }
}
