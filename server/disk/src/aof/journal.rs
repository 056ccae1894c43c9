//! Handles failures of the journal. Nobody has asked for it, so it must never stop writes or saves that Redis would accept.

use super::Aof;
use config::strerror;
use os::log;
use std::io;
use std::sync::atomic::Ordering;
use threads::ExclusiveProof;

impl Aof {
    /// Continues without the journal until a save succeeds. Its files stay until then, unless that save needs their space.
    /// Does nothing if the journal is not on.
    pub fn suspend_journal(&self, proof: ExclusiveProof<'_>, error: &io::Error) {
        let settings = self.config.settings_shared();
        if !settings.has_journal() {
            return;
        }
        log::warning(&format!(
            "WARNING: The journal {} is suspended until a save succeeds, so a crash loses the writes since the last save: {}",
            crate::aof_names(&settings).dir,
            strerror(error)
        ));
        self.config.adjust(proof, |values| values.suspend_journal(true));
        self.switch_off(proof);
        self.saves.has_saved.store(false, Ordering::Relaxed);
        self.saves.current.update(|state| state.is_journal_retired = true);
    }

    /// Has the `aof` thread suspend the journal, because the caller may hold locks. Replies to writes wait until then.
    pub(super) fn report_journal_error(&self, error: &io::Error) {
        self.journal_error.lock().get_or_insert_with(|| io::Error::other(strerror(error)));
        self.write_wakeup.notify();
    }

    /// Acts on a reported error, and returns whether there was one. Requires: the caller holds no lock.
    pub(super) fn handle_journal_error(&self) -> bool {
        if self.journal_error.lock().is_none() {
            return false;
        }
        let exclusive = self.gate.enter_exclusive();
        // Take the error only now, because closing the journal in the meantime has made it obsolete.
        let error = self.journal_error.lock().take();
        let had_base = self.durable_offset().is_some();
        if let Some(error) = error {
            self.suspend_journal(exclusive.proof(), &error);
            // A save frees the journal's space. Without a base, there is none to free, and the journal would fail again.
            if had_base {
                self.snapshots.start_optional_save();
            }
        }
        true
    }
}
