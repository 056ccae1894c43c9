//! Waits for the masters to persist the restored data. `--replace` may have run FLUSHALL, which leaves an empty RDB
//! file, so a crash before the next save could lose both the old and the restored keys.

use super::target::{RestoreTarget, TargetMaster};
use crate::timeout::sleep;
use client::{InfoReply, RestoreState};
use common::clock::POLL_MS;
use common::{Error, print_error};

/// Waits until every master has saved. Redis and Valkey masters save one at a time, because a machine may have memory
/// for only one fork.
pub(super) fn wait_until_saved(target: &mut RestoreTarget) -> Result<(), Error> {
    for master in target.claimed() {
        let saved = if master.has_state() {
            wait_while(master, |info| info.restore() == Some(RestoreState::Saving) && !has_failed(info))
                .map(|info| info.restore() != Some(RestoreState::Saving))
        } else {
            save(master)
        };
        match saved {
            Ok(true) => {}
            Ok(false) => {
                return Err(Error::not_ready(master.address(), "has the keys but cannot save them"));
            }
            Err(Error::Node(error)) if error.cause.is_unavailable() => {
                print_error!("Warning: a restart before the next save can undo the restore of {error}");
            }
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

fn save(master: &mut TargetMaster) -> Result<bool, Error> {
    if master.client.config_get("save")??.is_none_or(|points| points.is_empty()) {
        return Ok(true);
    }
    wait_while(master, InfoReply::has_snapshot)?;
    // BGSAVE fails if a save point has just triggered a snapshot. In that case, wait for that snapshot instead.
    if let Err(error) = master.client.request(&["BGSAVE"])
        && master.client.info()?.text("rdb_bgsave_in_progress") != "1"
    {
        return Err(error.into());
    }
    Ok(!has_failed(&wait_while(master, InfoReply::has_snapshot)?))
}

fn has_failed(info: &InfoReply) -> bool {
    let lacks_aof =
        info.text("aof_rewrite_scheduled") == "1" && info.text("aof_last_bgrewrite_status") == "err";
    !info.has_snapshot()
        && (lacks_aof
            || [info.text("rdb_last_bgsave_status"), info.text("aof_last_write_status")].contains(&"err"))
}

fn wait_while(master: &mut TargetMaster, goes_on: impl Fn(&InfoReply) -> bool) -> Result<InfoReply, Error> {
    loop {
        match master.client.info()? {
            info if goes_on(&info) => sleep(POLL_MS),
            info => return Ok(info),
        }
    }
}
