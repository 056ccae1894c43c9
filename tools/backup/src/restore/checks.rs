//! Checks that run before a restore changes anything.

use super::target::{RestoreTarget, TargetMaster};
use super::{ExistingKeysPolicy, RestoreJob};
use crate::contents::ArchiveContents;
use client::printable;
use common::progress::counted;
use common::{Error, print_error};
use persistence::rdb::{TargetServer, library};
use protocol::Slot;
use records::CHECKPOINT_KEY;
use survey::{InSyncStatus, SyncReplicationInfo};

/// Fails if `mode` requires an empty target but the target has keys. `is_unfinished` says whether the target has an
/// unfinished restore with different files or options, which the error then mentions.
pub(super) fn no_keys(
    target: &RestoreTarget,
    db: Option<u64>,
    mode: ExistingKeysPolicy,
    is_unfinished: bool,
) -> Result<(), Error> {
    if mode != ExistingKeysPolicy::Refuse || target.keys_in(db) == 0 {
        return Ok(());
    }
    let origin =
        if is_unfinished { ", and an unfinished restore with different files or options" } else { "" };
    Err(Error::Usage(format!(
        "the target has {}{origin}. Pass --replace to delete them first, or --merge to keep those that are not in the backup",
        counted(target.keys_in(db), "key", "keys")
    )))
}

/// Checks that the target supports the slots, databases, types and sizes of the keys to restore.
pub(super) fn can_hold(target: &mut RestoreTarget, job: &RestoreJob) -> Result<(), Error> {
    let contents = &job.contents;
    if contents.other_keys > 0 && contents.keys + contents.expired_keys == 0 {
        let mut wanted = job.scope.keys_in(&job.selection.slots);
        wanted.db = job.map.map(|map| map.from).or(wanted.db);
        return Err(Error::Usage(format!(
            "the files have no {wanted}, but {} elsewhere. Each key keeps its slot and, unless you pass --map-db, its database",
            counted(contents.other_keys, "key", "keys")
        )));
    }
    target.retry(RestoreTarget::check_no_open_slots)?;
    let mut used = Slot::all().filter(|slot| contents.slots[slot.index()].keys > 0);
    used.try_for_each(|slot| target.owner_of(slot).map(drop))?;
    for master in &mut target.masters {
        if let Some(reason) = refusal(master, job)? {
            return Err(Error::Usage(format!("{} cannot load these files: {reason}", master.address())));
        }
    }
    if contents.blessed_keys > 0 && !can_bless(target) {
        common::print_error!(
            "Warning: the target or one of its replicas lacks BLESS, so {} will lose the protection from eviction.",
            counted(contents.blessed_keys, "key", "keys")
        );
    }
    if let Some(key) = contents.cross_slot_series.as_ref().filter(|_| target.is_cluster()) {
        return Err(Error::Usage(format!(
            "a compaction rule of '{}' would stop, because a cluster needs both keys in one slot. Restore into a single \
             server, give the keys a common hash tag or delete the rule, and take a new backup. Or select other keys with --match",
            printable(key)
        )));
    }
    Ok(())
}

/// Checks that the masters accept writes. Otherwise, `--replace` could empty some of them and then fail.
pub(super) fn accepts_writes(target: &mut RestoreTarget) -> Result<(), Error> {
    let may_refuse = |TargetMaster { info, .. }: &TargetMaster| {
        info.number("min_slaves_good_slaves").is_some()
            || SyncReplicationInfo::of(info).status == InSyncStatus::TooFew
            || [info.text("aof_last_write_status"), info.text("rdb_last_bgsave_status")].contains(&"err")
    };
    let is_cluster = target.is_cluster();
    let needs_key = target.needs_key();
    let is_needed = |master: &TargetMaster| {
        master.is_claimed || needs_key && master.slots.contains(Slot::of(CHECKPOINT_KEY))
    };
    for master in target.masters.iter_mut().filter(|master| is_needed(master)) {
        if is_cluster && !master.client.cluster_info()?.is_cluster_ok() {
            return Err(Error::not_ready(
                master.address(),
                "rejects writes because it considers the cluster down",
            ));
        }
        // Probe with a write that needs neither a slot nor memory. It deletes nothing, because no library has an empty
        // name.
        if may_refuse(master)
            && let Err(error) = master.client.request(&["FUNCTION", "DELETE", ""])
            && (error.cause.code() == "NOREPLICAS" || error.cause.code() == "MISCONF")
        {
            return Err(error.into());
        }
    }
    Ok(())
}

/// Whether all masters and their replicas may have BLESS.
pub(super) fn can_bless(target: &mut RestoreTarget) -> bool {
    let feature = persistence::rdb::BLESSED.type_name();
    target.masters.iter_mut().all(|master| {
        !master.info.text("types_missing_on_replicas").split(' ').any(|name| name == feature)
            && !lacks_command(master, "BLESS")
    })
}

/// Whether the master is known to lack a command. Returns false if COMMAND INFO is denied; missing support then only
/// shows up when the first key that needs it is restored.
fn lacks_command(master: &mut TargetMaster, name: &str) -> bool {
    let known = master.client.request(&["COMMAND", "INFO", name]);
    known.is_ok_and(|known| known.items().iter().all(|command| command.items().is_empty()))
}

fn refusal(master: &mut TargetMaster, job: &RestoreJob) -> Result<Option<String>, Error> {
    let ArchiveContents { last_db, libraries, .. } = &job.contents;
    let (len, longest) = job.contents.longest_payload(|| super::large::restores_parts(master));
    let forms = job.contents.forms();
    let unfit = forms.iter().find_map(|(form, key)| Some((key, form.refusal(master.recipient)?)));
    if let Some((key, reason)) = unfit {
        return Ok(Some(format!("the key '{}' {reason}. Use --match to select other keys", printable(key))));
    }
    for (of, key) in forms.iter().filter_map(|(form, key)| Some((form.optional_type()?, key))) {
        let on_replicas =
            master.info.text("types_missing_on_replicas").split(' ').any(|name| name == of.info().name);
        if on_replicas || lacks_command(master, of.info().probe) {
            let (key, needed) = (printable(key), of.requirement());
            let place = if on_replicas { " on the target's replicas" } else { "" };
            return Ok(Some(format!(
                "the key '{key}' requires {needed}{place}. Use --match to select other keys"
            )));
        }
    }
    for (feature, key) in forms.iter().filter_map(|(form, key)| Some((form.expiry()?, key))) {
        if master.info.text("types_missing_on_replicas").split(' ').any(|name| name == feature.type_name()) {
            return Ok(Some(format!("the {}, which a replica lacks", feature.describe(printable(key)))));
        }
    }
    if let Some((_, key)) =
        forms.iter().find(|(form, _)| form.oldest_dialect() == persistence::Dialect::Redis812)
        && master.recipient == TargetServer::Balas
        && lacks_command(master, "SPEXPIREAT")
    {
        return Ok(Some(format!("the key '{}' requires a newer release of Balas", printable(key))));
    }
    let is_redis =
        matches!(master.recipient, TargetServer::Stock(_)) && master.info.text("valkey_version").is_empty();
    let mut libraries = libraries.iter().filter(|_| is_redis && job.selection.pattern.is_none());
    if let Some((name, _)) = libraries.find(|(_, code)| library::needs_server_global(code)) {
        return Ok(Some(format!(
            "the function library '{}' requires Valkey. Pass --match '*' to skip it",
            printable(name)
        )));
    }
    // Probe with an empty payload. The server rejects it, but only after checking that RESTORE exists and is permitted.
    for key in forms.iter().map(|(_, key)| *key).chain([CHECKPOINT_KEY]) {
        if let Err(error) = master.client.request(&[&b"RESTORE"[..], key, b"0", b""])
            && (error.cause.code() == "NOPERM" || error.to_string().contains("unknown command"))
        {
            return Ok(Some(format!(
                "RESTORE of the key '{}' was rejected ({})",
                printable(key),
                error.cause
            )));
        }
    }
    match master.select(*last_db) {
        Err(error) if error.is_reply() && job.map.is_some() => {
            let directive = if master.info.is_in_cluster() { "cluster-databases" } else { "databases" };
            return Err(Error::Usage(format!(
                "cannot restore into database {last_db} ({error}). Choose another one, or raise '{directive}'"
            )));
        }
        Err(error) if error.is_reply() => {
            return Ok(Some(format!(
                "they have keys in database {last_db} ({error}). --map-db restores one database into another"
            )));
        }
        selected => selected?,
    }
    let (limit, name) = master.command_limit()?.unwrap_or_else(|refusal| {
        // No server can be set to refuse smaller values.
        if *len > 1 << 20 {
            print_error!(
                "Warning: cannot tell whether the key '{}' is too large. {refusal}",
                printable(longest)
            );
        }
        (u64::MAX, "")
    });
    Ok((limit < *len).then(|| format!("the key '{}' requires a {name} above {len}", printable(longest))))
}
