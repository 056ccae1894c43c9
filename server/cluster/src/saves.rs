//! Schedules saves of nodes.conf, and holds back the actions that depend on them.
//!
//! **Invariant:** a vote, epoch or role change is on disk before it is announced or takes effect. A client's change is
//! in the file before the client gets its reply.
//!
//! Usually, the thread that calls the state machine saves the file immediately. With synchronous replication, blocking
//! on a slow disk would make the node look dead, so the node saves in the background instead and holds back its actions
//! until the save finishes. Messages about leases (a master's time-limited permission to serve) are still sent.

use crate::conf_file::ConfDraft;
use crate::{Cluster, LockedClusterState};
use cluster_bus::wire::ShortMessage;
use cluster_bus::{BusAction, BusStateMachine, Cx as BusCx};
use os::log;
use session::{ClientMode, Session};
use std::collections::VecDeque;
use std::io;

/// The maximum total size of the actions held back for a save. If it is exceeded, the calling thread saves the file
/// immediately.
const HELD_MAX_BYTES: usize = 8 << 20;

/// The progress of saving nodes.conf. Each version of the file is a *draft*, identified by a serial number.
#[derive(Default)]
pub(crate) struct ConfSaveState {
    drafted: u64,
    /// The serial number of the latest draft whose save has finished, successfully or not.
    ended: u64,
    /// The serial number of the first draft that includes every vote and epoch so far. New actions wait until it is
    /// saved.
    awaited: u64,
    /// The actions being held back, each with the serial number of the draft that must be saved first.
    held: VecDeque<(u64, BusAction)>,
    held_bytes: usize,
    /// Another save is needed: the state has changed since the last draft, or that draft was left without an fsync.
    is_behind: bool,
    /// The last save failed.
    is_failing: bool,
    /// Set when saving a vote or epoch fails, to the serial number of the first draft that contains it. Until that
    /// draft or a later one is saved, this node sends no messages, because a restart would make it forget what it had
    /// announced.
    unsaved_since: Option<u64>,
    /// The number of saved changes to the set of in-sync replicas.
    pub set_changes: u64,
    /// The bus thread is polling every few milliseconds, so it need not be woken.
    is_bus_polling: bool,
}

impl ConfSaveState {
    pub(crate) fn is_awaited(&self) -> bool {
        self.ended < self.awaited
    }

    pub(crate) fn forbids_messages(&self) -> bool {
        self.unsaved_since.is_some()
    }

    /// Whether an action must wait for a save.
    pub(crate) fn holds(&self, action: &BusAction) -> bool {
        self.is_awaited()
            && match action {
                BusAction::Send { frame, .. } => ShortMessage::decode(frame).is_none_or(|message| {
                    matches!(message, ShortMessage::Offset { .. } | ShortMessage::HandOver { .. })
                }),
                BusAction::Log { .. }
                | BusAction::Connect { .. }
                | BusAction::Close { .. }
                | BusAction::Resolve { .. } => false,
                _ => true,
            }
    }
}

fn bytes_of(action: &BusAction) -> usize {
    size_of::<BusAction>() + if let BusAction::Send { frame, .. } = action { frame.len() } else { 0 }
}

impl LockedClusterState {
    fn is_save_awaited(&self) -> bool {
        self.saves.is_awaited() || self.machine.set_changes() > self.saves.set_changes
    }

    pub(crate) fn draft(&mut self) -> ConfDraft {
        self.saves.drafted += 1;
        self.saves.is_behind = false;
        ConfDraft {
            serial: self.saves.drafted,
            text: self.machine.nodes_conf_text(),
            set_changes: self.machine.set_changes(),
        }
    }
}

impl Cluster {
    /// Writes nodes.conf now.
    pub fn save(&self) -> io::Result<()> {
        let draft = self.core.lock().draft();
        let result = self.conf.save(&draft);
        self.note_saved(&mut self.core.lock(), &draft, &result);
        // Call `with` only for its side effect: it tells the state machine which changes to the in-sync set have been
        // saved.
        self.with(|_, _| ());
        result
    }

    /// Runs `f` on the state machine on behalf of a client. If that changes nodes.conf, flags the session, so that
    /// `write_changes_of` writes the file before the client gets its reply.
    pub fn change_for<R>(
        &self,
        session: &mut Session,
        f: impl FnOnce(&mut BusStateMachine, &mut BusCx<'_>) -> R,
    ) -> R {
        self.with(|machine, cx| {
            let result = f(machine, cx);
            if cx.out.iter().any(|action| matches!(action, BusAction::SaveConfig { .. })) {
                session.switch(ClientMode::ChangedCluster, true);
            }
            result
        })
    }

    /// Writes a client's changes to nodes.conf, once per pipeline. The bus thread does the fsync later.
    #[cold]
    pub fn write_changes_of(&self, session: &mut Session) {
        session.switch(ClientMode::ChangedCluster, false);
        let mut core = self.core.lock();
        if !core.saves.is_behind && core.saves.ended == core.saves.drafted {
            return;
        }
        let draft = core.draft();
        core.saves.is_behind = true;
        drop(core);
        if self.conf.write(&draft).is_err() {
            // Fall back to `save`, because `write` needs hard links, which the file system may not support. `save` logs
            // its own errors.
            let _ = self.save();
        }
    }

    /// Whether nodes.conf has changes that the bus thread must save.
    pub(crate) fn is_save_due(&self) -> bool {
        self.core.lock().saves.is_behind
    }

    /// Whether an action or a change to the in-sync set is waiting for the next save.
    pub(crate) fn is_save_awaited(&self) -> bool {
        self.core.lock().is_save_awaited()
    }

    /// Returns whether the bus thread must poll the state machine, and records the result.
    pub(crate) fn decide_polling(&self) -> bool {
        let mut core = self.core.lock();
        core.saves.is_bus_polling = core.machine.wants_polling();
        core.saves.is_bus_polling
    }

    /// If any actions are waiting for a save, saves nodes.conf immediately to release them.
    pub(crate) fn finish_saves(&self) {
        if self.core.lock().saves.is_awaited() {
            // Ignore the result: `save` logs its own errors.
            let _ = self.save();
        }
    }

    /// Handles [`BusAction::SaveConfig`].
    pub(crate) fn request_save(&self, core: &mut LockedClusterState, fsync: bool) {
        if fsync {
            core.saves.awaited = core.saves.drafted + 1;
        }
        if fsync && !self.is_synchronous() {
            return self.save_locked(core);
        }
        // Do not notify the bus thread again if a save is already due and the thread is polling, unless something is
        // waiting for the save. This keeps every CLUSTER SETSLOT in a pipeline from waking the thread.
        let is_known = std::mem::replace(&mut core.saves.is_behind, true) && core.saves.is_bus_polling;
        if !is_known || core.is_save_awaited() {
            self.carry_out(core, BusAction::SaveConfig { fsync }, &mut None);
        }
    }

    pub(crate) fn hold(&self, core: &mut LockedClusterState, action: BusAction) {
        let saves = &mut core.saves;
        saves.held_bytes += bytes_of(&action);
        saves.held.push_back((saves.awaited, action));
        if saves.held_bytes > HELD_MAX_BYTES {
            self.save_locked(core);
        }
    }

    fn save_locked(&self, core: &mut LockedClusterState) {
        let draft = core.draft();
        self.note_saved(core, &draft, &self.conf.save(&draft));
    }

    fn note_saved(&self, core: &mut LockedClusterState, draft: &ConfDraft, result: &io::Result<()>) {
        let saves = &mut core.saves;
        match result {
            Ok(()) => {
                if std::mem::take(&mut saves.is_failing) {
                    log::notice("The cluster config file was saved successfully after an earlier failure.");
                }
                saves.unsaved_since = saves.unsaved_since.filter(|since| *since > draft.serial);
                saves.set_changes = saves.set_changes.max(draft.set_changes);
            }
            Err(error) => {
                saves.is_behind = true;
                if saves.is_awaited() {
                    saves.unsaved_since = saves.unsaved_since.max(Some(saves.awaited));
                }
                if !std::mem::replace(&mut saves.is_failing, true) {
                    log::warning(&error.to_string());
                    log::warning("Can't update cluster config file. Retrying until it succeeds.");
                }
            }
        }
        saves.ended = saves.ended.max(draft.serial);
        let due = saves.held.iter().take_while(|(serial, _)| *serial <= saves.ended).count();
        let mut last = None;
        for (_, action) in saves.held.drain(..due).collect::<Vec<_>>() {
            core.saves.held_bytes -= bytes_of(&action);
            self.carry_out(core, action, &mut last);
        }
    }
}
