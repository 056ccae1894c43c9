//! The shutdown sequence, which runs on the main thread after a signal or SHUTDOWN.
//!
//! ```text
//!  SHUTDOWN, SIGTERM ─▶ ask ─▶ main thread: depart ─▶ stop commands ─▶ save ─▶ exit
//!                                              │ SHUTDOWN ABORT          │ failed
//!                                              └───▶ goes on serving ◀───┘
//! ```

use super::departure::{Departure, POLL_INTERVAL, wait_while};
use disk::StopFacts;
use node::Server;
use os::{SaveMode, ShutdownOptions, clock, log, supervised};
use protocol::ReplyError;
use session::IoThreadMessage;
use std::io;
use std::sync::atomic::Ordering;
use store::error_reply;
use threads::{ExclusiveProof, LoadingMode};

/// How long the shutdown waits for the initial AOF rewrite.
const FIRST_AOF_BASE_MS: i64 = 2000;

/// Handles shutdown requests until one succeeds, and returns the exit code: 1 if a forced shutdown has left writes unsaved.
/// Returns an error if one is reported through [`ShutdownCoordinator::fail`](os::ShutdownCoordinator::fail).
pub fn run(server: &Server) -> io::Result<i32> {
    loop {
        let Some(how) = server.shutdown.wait()? else {
            reply_with_failure(server);
            continue;
        };
        if let Some(saved) = (ShutdownAttempt { server, how }).run() {
            return Ok(i32::from(saved.has_failed));
        }
    }
}

/// Ends a failed or aborted shutdown, and sends an error to the clients that requested it.
fn reply_with_failure(server: &Server) {
    let error = ReplyError::fixed("ERR Errors trying to SHUTDOWN. Check logs.");
    for client in server.shutdown.give_up() {
        server.mailboxes.post_all(|| IoThreadMessage::unblock(client, error_reply(&error)));
    }
}

/// The files that have all writes.
#[derive(Clone, Copy)]
struct SavedFiles {
    aof: bool,
    dump: bool,
    /// The writes should have been saved, but are in neither file.
    has_failed: bool,
}

/// A single shutdown attempt, which stops the server's components in order.
struct ShutdownAttempt<'s> {
    server: &'s Server,
    how: ShutdownOptions,
}

impl ShutdownAttempt<'_> {
    /// Runs the shutdown sequence. Returns `None` if the process must keep running.
    fn run(mut self) -> Option<SavedFiles> {
        let server = self.server;
        if !self.wait_for_cron() {
            return None;
        }
        log::notice("User requested shutdown...");
        supervised::notify("STOPPING=1\n");
        // A master that is still loading has nothing to hand over, and may be about to restore a backup.
        self.how.failover &= self.has_whole_dataset();
        let was_master = !server.replication.is_replica();
        let departure = Departure::new(server, self.how);
        if !departure.run(|| self.save_early()) {
            log::warning("Shutdown was aborted while replicas were catching up.");
            departure.cancel();
            reply_with_failure(server);
            return None;
        }
        if !self.how.force && server.settings().aof_enabled {
            self.store_unlogged_writes();
            self.wait_for_first_aof_base();
        }
        // NOSAVE is the only way to end a busy script, so it does not show that the other writes are unwanted.
        let discards = self.how.saving == SaveMode::No && !server.data.busy().is_any();
        // If nothing will be saved, slow scripts can be aborted, because their partial writes do not matter.
        server.data.busy().set_ending(self.how.saving == SaveMode::No || !self.has_whole_dataset());
        // Stop all commands. If saving fails, dropping this guard lets the IO threads continue.
        let exclusive = server.replication.enter_exclusive_for_stop();
        // Do not replace the files on disk with a partial dataset. Check again here, because a full sync may have begun
        // since the shutdown was requested.
        if !self.has_whole_dataset() {
            self.how.saving = SaveMode::No;
        }
        departure.log_lagging();
        match self.check_safety().and_then(|()| self.write_to_disk(exclusive.proof())) {
            Ok(mut saved) => {
                if self.has_whole_dataset() {
                    let keeps_journal = !saved.dump && !discards && server.settings().persists();
                    let stop =
                        StopFacts { has_aof: saved.aof, has_dump: saved.dump, discards, keeps_journal };
                    server.disk.note_stop(exclusive.proof(), stop);
                    saved.aof &= server.settings().appendonly;
                }
                let has_handed_over = was_master && server.replication.is_replica();
                server.replication.note_shutdown(exclusive.proof(), saved.aof || saved.dump, has_handed_over);
                self.finish();
                // Leak the guard, so that the other threads stay stopped until the process exits.
                std::mem::forget(exclusive);
                Some(saved)
            }
            Err(reason) => {
                log::warning(&reason);
                log::warning("Errors trying to shut down the server. It keeps running.");
                server.data.busy().set_ending(false);
                drop(exclusive);
                departure.cancel();
                reply_with_failure(server);
                None
            }
        }
    }

    /// Whether there is a complete dataset to save. False for a Sentinel, which has none.
    fn has_whole_dataset(&self) -> bool {
        self.server.data.loading().get() == LoadingMode::No
            && !self.server.data.is_incomplete()
            && self.server.sentinel.is_none()
    }

    /// Rewrites the AOF if it is missing a writable replica's local writes. Waits for at most `shutdown-timeout`.
    fn store_unlogged_writes(&self) {
        let server = self.server;
        let aof = server.disk.aof();
        if self.how.now || !aof.lacks_writes() || !self.has_whole_dataset() || server.data.busy().is_any() {
            return;
        }
        log::notice("Rewriting the AOF before shutting down, because clients have written to this replica.");
        let deadline_ms = clock::steady_ms() + server.settings().shutdown_timeout_seconds as i64 * 1000;
        let wait = || wait_while(deadline_ms, || aof.is_rewriting() || aof.is_scheduled(&server.settings()));
        // Let any running rewrite finish, then check again: it may have begun before the last write.
        wait();
        if aof.lacks_writes() {
            aof.ask_for_rewrite(false);
            wait();
        }
    }

    /// Waits briefly for the initial AOF rewrite, which runs when the AOF is enabled and after every full sync. The AOF
    /// is incomplete until that rewrite ends, so the data would be only in the RDB file.
    fn wait_for_first_aof_base(&self) {
        wait_while(clock::steady_ms() + FIRST_AOF_BASE_MS, || self.server.disk.aof().writes_first_base());
    }

    /// Delays a signal-triggered shutdown during DEBUG PAUSE-CRON, because Redis handles signals in its cron. Returns
    /// false if the shutdown is aborted in the meantime.
    fn wait_for_cron(&self) -> bool {
        let by_signal = self.server.shutdown.is_by_signal();
        while by_signal && self.server.config.switches.cron_paused.load(Ordering::Relaxed) {
            if self.server.shutdown.is_aborted() {
                reply_with_failure(self.server);
                return false;
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        true
    }

    /// Starts a background save, unless the AOF has all writes or nothing is to be saved. Requires: writes are paused.
    fn save_early(&self) {
        let has_aof = self.server.disk.aof().durable_offset().is_some();
        if self.saves_snapshot() && !has_aof && self.has_whole_dataset() {
            self.server.disk.snapshots().start_save();
        }
    }

    fn saves_snapshot(&self) -> bool {
        match self.how.saving {
            SaveMode::Yes => true,
            SaveMode::No => false,
            SaveMode::IfConfigured => !self.server.settings().save.is_empty(),
        }
    }

    /// Fails for SHUTDOWN SAFE if this node is a master with slots.
    fn check_safety(&self) -> Result<(), String> {
        const RISK: &str = "This is a voting primary. The cluster can become unavailable without it.";
        let Some(cluster) = self.server.cluster.as_ref().filter(|_| self.how.safe) else { return Ok(()) };
        if !cluster
            .view(|machine| machine.slot_ranges().iter().any(|range| range.master.id == machine.my_id()))
        {
            return Ok(());
        }
        if !self.how.force {
            return Err(format!("{RISK} Can't exit."));
        }
        log::warning(&format!("{RISK} Exit anyway."));
        Ok(())
    }

    /// Writes the AOF, the dataset and nodes.conf to disk before the process ends. The error says why it cannot end.
    fn write_to_disk(&self, proof: ExclusiveProof<'_>) -> Result<SavedFiles, String> {
        let (settings, aof) = (self.server.settings(), self.server.disk.aof());
        if aof.is_open() {
            log::notice("Calling fsync() on the AOF file.");
        }
        let is_finished = aof
            .finish_for_shutdown(proof)
            .inspect_err(|error| {
                log::warning(&format!("Error writing the append only file at exit: {error}."))
            })
            .is_ok();
        let has_aof = is_finished && aof.durable_offset().is_some() && !aof.lacks_writes();
        // If the AOF is incomplete, the RDB file takes its place, and the next start loads that.
        let lacks_aof = settings.appendonly && !has_aof && self.has_whole_dataset();
        let mut saved = SavedFiles { aof: has_aof, dump: false, has_failed: false };
        let needs_aof = lacks_aof && settings.aof_enabled;
        // As in Redis, a client must wait for the first rewrite. A signal cannot be answered, and is often followed by a kill.
        let must_wait = needs_aof && aof.writes_first_base() && !self.server.shutdown.is_by_signal();
        let mut problem = must_wait.then_some("Writing initial AOF");
        let replaces_aof = lacks_aof && self.how.saving != SaveMode::No && !self.how.force;
        if (self.saves_snapshot() || replaces_aof) && (!must_wait || self.how.force) {
            log::notice("Saving the final RDB snapshot before exiting.");
            supervised::notify("STATUS=Saving the final RDB snapshot\n");
            saved.dump = self.server.disk.save(proof).is_ok();
            problem = (!saved.dump).then_some("Error trying to save the DB");
        } else if needs_aof && !self.server.replication.is_replica() {
            problem = problem.or(Some("The AOF is incomplete"));
        }
        if let Some(problem) = problem {
            if !self.how.force {
                supervised::notify(&format!("STATUS={problem}, can't exit.\n"));
                return Err(format!("{problem}, can't exit."));
            }
            log::warning(&format!("{problem}. Exit anyway."));
            // The attempt to save may have given up the journal.
            saved.aof &= aof.is_open();
            saved.has_failed = !saved.aof;
        }
        if let Some(cluster) = &self.server.cluster
            && let Err(error) = cluster.save().and_then(|()| cluster.save_keys())
        {
            log::warning(&format!("Error saving the cluster node config: {error}."));
        }
        Ok(saved)
    }

    fn finish(&self) {
        self.server.disk.snapshots().end();
        self.server.disk.aof().end();
        let settings = self.server.settings();
        if let Some(path) = super::pidfile::path(&settings) {
            log::notice("Removing the pid file.");
            let _ = std::fs::remove_file(path);
        }
        if !settings.unixsocket.is_empty() {
            log::notice("Removing the unix socket file.");
            let _ = std::fs::remove_file(&settings.unixsocket);
        }
        // Stop listening before clients are disconnected.
        let servers = std::iter::once(self.server).chain(self.server.voter.as_deref());
        servers.filter_map(|server| server.listeners.get()).for_each(os::ClientListeners::close);
        self.server.http_listeners.close();
        self.server.audit.stopped();
        let name = if self.server.sentinel.is_some() { "Sentinel" } else { settings.identity.title() };
        log::warning(&format!("{name} is now ready to exit, bye bye..."));
    }
}
