//! The part of the target that the files cover and the options select. A restore changes no keys outside this scope.

use super::target::RestoreTarget;
use crate::archive::BackupArchive;
use crate::args::RestoreArgs;
use crate::contents::ArchiveContents;
use crate::manifest::hex;
use client::topology::SlotRange;
use common::approval::KeySelection;
use protocol::SLOT_COUNT;
use protocol::slot_set::SlotSet;
use records::KeyFilter;
use sha2::{Digest, Sha256};

/// Keys hash evenly across slots, so a long run of slots without keys in the files probably belongs to a shard whose
/// file was not provided. A run counts as long if it is at least this many times the mean gap between used slots.
const GAP_FACTOR: usize = 20;

pub(super) struct RestoreScope {
    /// `None` means all databases.
    pub db: Option<u64>,
    pub slots: SlotSet,
    pub pattern: Option<Vec<u8>>,
    /// Slots that are excluded because the files probably do not cover them. This is a guess from the distribution of
    /// keys, used when no manifest lists the slots reliably.
    pub doubtful: SlotSet,
    /// Whether the files cover the whole target, including its functions, which all slots and databases share.
    pub is_whole: bool,
    /// Whether the files would cover the whole target if they turned out to cover the `doubtful` slots too.
    pub may_be_whole: bool,
}

impl RestoreScope {
    pub(super) fn new(
        archive: &BackupArchive,
        contents: &ArchiveContents,
        selection: &KeyFilter,
        args: &RestoreArgs,
        target: &RestoreTarget,
    ) -> RestoreScope {
        let claimed = archive.slots().and(&selection.slots);
        let doubtful = if !args.slots.is_empty() || !target.is_cluster() {
            SlotSet::default()
        } else {
            let shards = target.masters.iter().map(|master| &master.slots);
            foreign_slots(&contents.used_slots, shards).and(&claimed).without(&archive.certain_slots())
        };
        let has_other_db = |db| target.keys_in(db) < target.keys();
        let had_only_db_0 = archive.is_of_cluster() && contents.last_db == 0 && !target.is_cluster();
        let db = selection.db.or((had_only_db_0 && has_other_db(Some(0))).then_some(0));
        let slots = claimed.without(&doubtful);
        let pattern = selection.pattern.clone();
        let may_be_whole = claimed.is_all() && pattern.is_none() && !has_other_db(db);
        // Doubtful slots make the restore partial only with `--merge`: the other modes refuse to run if the target has
        // keys in those slots. Files without keys still count as whole, because their only purpose is to restore
        // functions.
        let is_whole = may_be_whole && (doubtful.is_empty() || !args.merge || contents.used_slots.is_empty());
        RestoreScope { db, slots, pattern, doubtful, is_whole, may_be_whole }
    }

    /// Returns a hash of the scope's database, pattern and slots.
    pub(super) fn id(&self) -> String {
        hex(&Sha256::digest(format!("{:?}", (self.db, &self.pattern, Vec::from_iter(self.slots.numbers())))))
    }

    pub(super) fn with_doubtful(&self) -> SlotSet {
        self.slots.or(&self.doubtful)
    }

    pub(super) fn has_all_keys(&self) -> bool {
        self.db.is_none() && self.pattern.is_none() && self.slots.is_all()
    }

    pub(super) fn has_db(&self, db: u64) -> bool {
        self.db.is_none_or(|own| own == db)
    }

    /// Returns a selector for the keys in `slots` that match this scope's database and pattern.
    pub(super) fn keys_in(&self, slots: &SlotSet) -> KeySelection {
        KeySelection { db: self.db, slots: slots.numbers().collect(), pattern: self.pattern.clone() }
    }
}

/// Guesses which slots the files do not cover: whole shards and long ranges without any slot in `used`.
fn foreign_slots<'s>(used: &SlotSet, shards: impl Iterator<Item = &'s SlotSet>) -> SlotSet {
    let used_count = used.len();
    let mut ranges = SlotRange::join(SlotSet::all().without(used).numbers());
    ranges.retain(|gap| gap.len() * used_count >= GAP_FACTOR * SLOT_COUNT);
    for shard in shards.filter(|shard| shard.and(used).is_empty()) {
        ranges.extend(SlotRange::join(shard.numbers()));
    }
    SlotSet::of(ranges)
}
