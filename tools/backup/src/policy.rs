//! The retention policy, without IO: groups backups into series (one per deployment), and decides which backups to keep
//! and which one `--latest` selects.
//!
//! A *collapse* is a large drop in key count or size between two backups. The last backup before a collapse is *held*:
//! it is exempt from pruning.
//!
//! **Invariant:** a backup is deleted only if a newer, complete backup in the same series covers all of its slots.

use crate::args::RetentionArgs;
use crate::lease;
use crate::manifest::{Manifest, ManifestFile};
use crate::storage::StorageLocation;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// The marker file of a held backup. It preserves the hold after the backups that revealed the collapse are pruned.
pub(crate) const HELD: &str = "held";
/// The marker file that records that the user has acknowledged all collapses up to the marked backup.
pub(crate) const ACCEPTED: &str = "accepted";
const HELD_MAX: usize = 3;
/// Each backup is compared with at most this many earlier backups, to bound the running time on a long series.
const COMPARED_MAX: usize = 100;
/// The smallest loss that counts as a collapse, unless no keys are left at all.
const LOST_KEYS_MIN: u128 = 10;
const LOST_BYTES_MIN: u128 = 64 << 10;
/// `--latest` automatically prefers a held backup to the newer ones only if, in each of them, the key count has shrunk
/// by this factor within `GOES_BACK_MS_MAX`. A smaller loss may be normal, and a longer-lasting one was probably
/// intended. In both cases, the user may want the newer data.
const EMPTIED_FACTOR: u64 = 10;
const GOES_BACK_MS_MAX: i64 = 7 * 24 * 3_600_000;

/// One backup in a series: a directory with a manifest.
#[derive(Default)]
pub(crate) struct BackupEntry {
    pub name: String,
    pub location: StorageLocation,
    pub manifest: Manifest,
    /// The size in bytes of each file in the directory, keyed by name.
    pub files: BTreeMap<String, u64>,
    /// Whether this is the last backup before a collapse. Set by [`group`].
    pub is_held: bool,
}

impl BackupEntry {
    /// Whether every file in the manifest exists and has the recorded size.
    pub(crate) fn is_complete(&self) -> bool {
        self.manifest.files.iter().all(|file| self.files.get(&file.name) == Some(&file.bytes))
    }

    pub(crate) fn is_in_use(&self, now_ms: i64) -> bool {
        self.files.keys().any(|name| lease::end_ms(name) > Some(now_ms))
    }

    fn time(&self) -> i64 {
        self.manifest.created_unix_ms
    }

    /// Whether this backup counts toward the number of backups to keep. It must be complete and not dated in the
    /// future, since a future date would displace backups that were actually made later.
    pub(crate) fn counts(&self, now_ms: i64) -> bool {
        self.is_complete() && self.time() <= now_ms
    }

    /// Whether this backup can stand in for an older one of its series.
    fn covers(&self, old: &BackupEntry) -> bool {
        let (new, old) = (&self.manifest, &old.manifest);
        // An unnamed series is inferred from shared replication IDs and addresses. If a replica is detached to form a
        // new deployment, its earlier backups link both deployments into one series. To keep one deployment's backups
        // from displacing the other's, require these two to share an ID or address directly.
        (new.series.is_some() || may_be_related(old, new))
            && (!new.is_during_restore() || old.is_during_restore())
            && (!new.lacks_shard() || old.lacks_shard())
            && (new.slot_count == protocol::SLOT_COUNT || old.slots().without(&new.slots()).is_empty())
    }

    /// Whether the key count has shrunk by at least `EMPTIED_FACTOR` since `old`, within `GOES_BACK_MS_MAX`.
    fn is_emptied_since(&self, old: &BackupEntry) -> bool {
        let keys = self.manifest.keys().zip(old.manifest.keys());
        keys.is_some_and(|(new, old)| new <= old / EMPTIED_FACTOR)
            && self.time().saturating_sub(old.time()) <= GOES_BACK_MS_MAX
    }

    /// Whether the data has collapsed since `old`. Each old shard is compared with all shards that now have any of its
    /// slots, so that a migration is not mistaken for a collapse.
    fn has_collapsed_since(&self, old: &BackupEntry) -> bool {
        let has_lost = |shard: &ManifestFile| {
            let overlaps =
                |new: &[u16; 2]| shard.slots.iter().any(|old| old[0] <= new[1] && new[0] <= old[1]);
            let heirs = self.manifest.files.iter().filter(|file| file.slots.iter().any(overlaps));
            is_halved(size([shard]), size(heirs))
        };
        let (new, old) = (&self.manifest, &old.manifest);
        new.keys() == Some(0) && old.keys() != Some(0)
            || is_halved(size(&old.files), size(&new.files))
            || old.files.iter().any(has_lost)
    }
}

/// The key count, if known, and the size in bytes.
type BackupSize = (Option<u128>, u128);

fn size<'f>(files: impl IntoIterator<Item = &'f ManifestFile>) -> BackupSize {
    files.into_iter().fold((Some(0), 0), |(keys, bytes), file| {
        (keys.zip(file.keys).map(|(sum, keys)| sum + u128::from(keys)), bytes + u128::from(file.bytes))
    })
}

fn is_halved((old_keys, old_bytes): BackupSize, (keys, bytes): BackupSize) -> bool {
    old_keys.zip(keys).is_some_and(|(old, new)| old >= new + new.max(LOST_KEYS_MIN))
        || old_bytes >= bytes + bytes.max(LOST_BYTES_MIN)
}

/// Whether two backups share a replication ID. If `of_one_machine` is true, a shared address also counts.
fn are_related(a: &Manifest, b: &Manifest, of_one_machine: bool) -> bool {
    let is_same = |a: &ManifestFile, b: &ManifestFile| {
        a.replication_id == b.replication_id || of_one_machine && a.node == b.node
    };
    of_one_machine && a.source == b.source && a.master == b.master
        || a.files.iter().any(|a| b.files.iter().any(|b| is_same(a, b)))
}

fn may_be_related(a: &Manifest, b: &Manifest) -> bool {
    are_related(a, b, a.machine.is_none() || b.machine.is_none() || a.machine == b.machine)
}

/// The backups of one deployment, oldest first. Never empty.
pub(crate) struct BackupSeries(pub Vec<BackupEntry>);

/// Groups the backups in a directory into series, and sets `is_held` on the held backups.
pub(crate) fn group(entries: Vec<BackupEntry>, now_ms: i64) -> Vec<BackupSeries> {
    let mut groups: Vec<BackupSeries> = Vec::new();
    for entry in entries {
        let new = &entry.manifest;
        let is_same = |BackupEntry { manifest: old, .. }: &BackupEntry| {
            old.series == new.series
                && (new.series.is_some() || are_related(old, new, old.machine == new.machine))
        };
        let mut joined =
            groups.extract_if(.., |group| group.0.iter().any(is_same)).reduce(BackupSeries::join);
        joined.get_or_insert(BackupSeries(Vec::new())).0.push(entry);
        groups.extend(joined);
    }
    groups.iter_mut().for_each(|group| group.0.sort_by_key(BackupEntry::time));
    groups.sort_by_key(|group| Reverse(group.newest().time()));
    let mut all: Vec<BackupSeries> = Vec::new();
    for group in groups {
        match &mut all.iter_mut().filter(|later| later.continues(&group)).collect::<Vec<_>>()[..] {
            [heir] => drop(heir.0.splice(..0, group.0)),
            _ => all.push(group),
        }
    }
    all.iter_mut().for_each(|series| series.hold(now_ms));
    all
}

impl BackupSeries {
    fn join(mut self, other: BackupSeries) -> BackupSeries {
        self.0.extend(other.0);
        self
    }

    fn newest(&self) -> &BackupEntry {
        self.0.last().expect("a series has a backup")
    }

    /// Returns the name that selects this series with `--series`.
    pub(crate) fn name(&self) -> String {
        let Manifest { series, machine, source, master, .. } = &self.newest().manifest;
        let parts = [machine.as_deref(), Some(source.as_str()), master.as_deref()];
        series.clone().unwrap_or_else(|| Vec::from_iter(parts.into_iter().flatten()).join("/"))
    }

    /// Whether this series may be the continuation of an `earlier`, unnamed one. One deployment's backups are initially
    /// split into two series if the user starts passing `--series`, or upgrades from a release whose manifests did not
    /// record the machine.
    fn continues(&self, earlier: &BackupSeries) -> bool {
        let old = &earlier.newest().manifest;
        let follows = |new: &BackupEntry| may_be_related(old, &new.manifest);
        old.series.is_none() && old.created_unix_ms < self.0[0].time() && self.0.iter().any(follows)
    }

    fn hold(&mut self, now_ms: i64) {
        let all = &self.0;
        let first = all.iter().rposition(|entry| entry.files.contains_key(ACCEPTED)).unwrap_or(0);
        let sound =
            (first..all.len()).filter(|&at| all[at].counts(now_ms) && !all[at].manifest.is_during_restore());
        // `recent` lists the backups since the last collapse. Compare against all of them, because data can be lost
        // gradually.
        let (mut held, mut recent) = (BTreeSet::new(), Vec::<usize>::new());
        for at in sound {
            let is_lost = |old: &usize| all[at].has_collapsed_since(&all[*old]) && all[at].covers(&all[*old]);
            while let Some(last) = recent.iter().rev().take(COMPARED_MAX).copied().find(is_lost) {
                held.insert(last);
                recent.retain(|&old| !all[last].covers(&all[old]));
            }
            held.extend(all[at].files.contains_key(HELD).then_some(at));
            recent.push(at);
        }
        // At most `HELD_MAX` backups are held. Always include the oldest and newest candidates, because either may be
        // the one that the user needs. Among the rest, prefer the largest.
        let ends = [held.first().copied(), held.last().copied()];
        let mut held = Vec::from_iter(held);
        held.sort_by_key(|&at| Reverse((ends.contains(&Some(at)), size(&all[at].manifest.files), at)));
        held.into_iter().take(HELD_MAX).for_each(|at| self.0[at].is_held = true);
    }

    /// Whether `old` should be deleted under `retention`.
    pub(crate) fn should_prune(&self, old: &BackupEntry, retention: RetentionArgs, now_ms: i64) -> bool {
        let age_ms = now_ms.saturating_sub(old.time()).max(0) as u128;
        let newer = self.0.iter().rev().take_while(|new| new.time() > old.time());
        let mut heirs = newer.filter(|new| new.counts(now_ms) && new.covers(old));
        !old.is_held
            && !old.is_in_use(now_ms)
            && retention.keep_for.is_none_or(|limit| age_ms >= limit.as_millis())
            && heirs.nth(retention.keep.unwrap_or(1) as usize - 1).is_some()
    }

    /// Returns the candidates for `--latest`. If there are several, the user must choose.
    pub(crate) fn candidates(&self) -> Vec<&BackupEntry> {
        let complete = || self.0.iter().filter(|entry| entry.is_complete());
        let hides_later = |held: &&BackupEntry| {
            let mut later = complete().filter(|new| new.time() > held.time() && new.covers(held));
            later.all(|new| new.is_emptied_since(held))
        };
        let first_held = complete().find(|entry| entry.is_held);
        let Some(best) = first_held.filter(hides_later).or_else(|| complete().next_back()) else {
            return Vec::new();
        };
        let wider = complete().rfind(|other| !best.covers(other)).unwrap_or(best);
        let is_earlier_hold = |entry: &BackupEntry| entry.is_held && entry.time() < best.time();
        complete()
            .filter(|entry| is_earlier_hold(entry) || [&best.name, &wider.name].contains(&&entry.name))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    /// `shards` has the keys of each shard, such as `9+0`. `_` is a shard that is left out, and `!` releases.
    fn entry(time: usize, shards: &str) -> BackupEntry {
        let mut entry = BackupEntry { name: time.to_string(), ..BackupEntry::default() };
        let width = 16384 / shards.split('+').count() as u16;
        for (keys, at) in shards.trim_end_matches('!').split('+').zip(0..).filter(|(keys, _)| *keys != "_") {
            let (slots, id) = (vec![[at * width, (at + 1) * width - 1]], time.to_string());
            let bytes = keys.strip_suffix("MB").map_or(0, |size| size.parse::<u64>().unwrap() << 20);
            let file = ManifestFile { keys: keys.parse().ok(), slots, bytes, ..ManifestFile::default() };
            let replication_id = id.clone() + &"+".repeat(at.into());
            entry.manifest.files.push(ManifestFile { node: id, replication_id, ..file });
            entry.manifest.slot_count += usize::from(width);
            entry.files.insert(String::new(), bytes);
        }
        entry.files.extend(shards.ends_with('!').then(|| (ACCEPTED.into(), 0)));
        entry.manifest.created_unix_ms = time as i64;
        entry
    }

    fn names<'e>(entries: impl IntoIterator<Item = &'e BackupEntry>) -> String {
        entries.into_iter().map(|entry| &*entry.name).collect()
    }

    #[test]
    fn a_schedule_keeps_the_backup_from_before_a_collapse() {
        let by_age = RetentionArgs { keep: None, keep_for: Some(Duration::from_millis(2)) };
        for (case, history, kept, latest) in [
            ("ordinary changes", "100 130 80 90 60", "34", "4"),
            ("few keys", "5+1 2+0 1+0 1+0", "23", "3"),
            ("an empty server", "1 1 0 0 0", "134", "1"),
            ("a few new keys", "900 3 40 0 5 6", "0245", "0"),
            ("one shard", "50+50+50+50 50+0+50+50 60+1+60+60 70+2+70+70", "023", "03"),
            ("a migration", "80+80 40+40+40+40 160 80+80", "23", "3"),
            ("a refill", "100 0 60 100 120", "034", "04"),
            ("a gradual loss", "100 70 49 40 35", "034", "04"),
            ("a peak of a queue", "300 900 300 400 350", "134", "14"),
            ("repeated collapses", "50 0 90 0 60 0 70 0 0 0", "02689", "0269"),
            ("a release", "100 0 0 0! 0", "34", "4"),
            ("a collapse after a release", "100 40! 0 0 0", "134", "1"),
            ("unknown keys", "9MB 1MB 1MB 1MB", "023", "03"),
            ("a missing shard", "50+50 50+_ 50+_ 50+_", "023", "03"),
            ("one shard before a collapse", "50+50 50+_ 0+0 0+0 0+0", "0134", "0"),
        ] {
            for retention in [RetentionArgs { keep: Some(2), keep_for: None }, by_age] {
                let mut series = BackupSeries(Vec::new());
                for (time, shards) in history.split(' ').enumerate() {
                    for held in series.0.iter_mut().filter(|entry| entry.is_held) {
                        held.files.insert(HELD.into(), 0);
                        held.is_held = false;
                    }
                    series.0.push(entry(time, shards));
                    series = group(series.0, time as i64).remove(0);
                    let old =
                        names(series.0.iter().filter(|old| series.should_prune(old, retention, time as i64)));
                    series.0.retain(|entry| !old.contains(&entry.name));
                }
                assert_eq!([names(&series.0), names(series.candidates())], [kept, latest], "{case}");
            }
        }
    }

    #[test]
    fn latest_does_not_go_far_back_by_itself() {
        for (age_ms, candidates) in [(GOES_BACK_MS_MAX, 1), (GOES_BACK_MS_MAX + 1, 2)] {
            let all = group(vec![entry(0, "100"), entry(age_ms as usize, "0")], age_ms);
            assert_eq!(all[0].candidates().len(), candidates);
        }
    }

    #[test]
    fn a_former_replica_does_not_displace_the_backups_of_its_master() {
        let mut entries = Vec::from_iter((0..3).map(|time| entry(time, "1")));
        entries[1].manifest.source = "master".into();
        entries[1].manifest.files[0].replication_id = "0".into();
        let (series, one) = (&group(entries, 9)[0], RetentionArgs { keep: Some(1), keep_for: None });
        assert!(!series.should_prune(&series.0[1], one, 9));
        assert_eq!(names(series.candidates()), "12");
    }

    #[test]
    fn each_backup_belongs_to_one_series() {
        // A letter each for the source, the machine, the name and the replication ID.
        for (case, backups, expected) in [
            ("two addresses", "a--- b--- a---", "02 1"),
            ("two nodes of a cluster", "a--- b--r a--r b---", "0123"),
            ("two machines", "a--- am-- an--", "2 1 0"),
            ("two upgrades", "a--- am-- amp-", "012"),
            ("a move", "a-p- b-p-", "01"),
            ("two namespaces", "a--- a-pr a-qr a-p-", "13 2 0"),
            ("one of two is upgraded", "a--- a-p- a--- a-p-", "13 02"),
        ] {
            let entries = backups.split(' ').enumerate().map(|(time, text)| {
                let field = |at| Some(text[at..=at].to_owned()).filter(|letter| letter != "-");
                let mut entry = entry(time, "1");
                let Manifest { source, machine, series, files, .. } = &mut entry.manifest;
                (*source, *machine, *series) = (field(0).unwrap(), field(1), field(2));
                files[0].replication_id = field(3).unwrap_or(time.to_string());
                entry
            });
            let found = Vec::from_iter(group(entries.collect(), 9).iter().map(|series| names(&series.0)));
            assert_eq!(found.join(" "), expected, "{case}");
        }
    }
}
