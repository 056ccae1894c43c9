//! Raises `maxmemory` during a restore. The keys of a full server leave no room for the buffers through which they arrive.

use super::memory::{BUFFER_BYTES, usable_bytes, used_bytes};
use super::target::{Master, Target};
use crate::error::Error;
use crate::table::bytes;
use client::{Address, Auth, Client, Info};
use serde::{Deserialize, Serialize};

/// The normal `maxmemory` of a master. The checkpoint has it, so that the next run sets it if this one is killed.
#[derive(Clone, Serialize, Deserialize)]
pub struct Limit {
    node: String,
    bytes: u64,
    is_percentage: bool,
}

pub struct Headroom {
    limit: Limit,
    /// The keys are not expected to arrive without it.
    pub is_required: bool,
    pub raised_bytes: u64,
    address: Address,
}

impl Headroom {
    /// Returns `None` if the master has no limit that can be raised. `earlier` are the limits in the checkpoint.
    pub fn of(master: &mut Master, earlier: &[Limit]) -> Option<Headroom> {
        Headroom::left_on(master, earlier).or_else(|| {
            let bytes = master.info.number("maxmemory")?;
            let setup = Info::parse(&master.client.request(&["INFO", "setup"]).ok()?.text());
            let is_percentage = !setup.text("maxmemory_percentage").is_empty();
            Headroom::above(Limit { node: master.address().to_string(), bytes, is_percentage }, master)
        })
    }

    /// Returns the headroom that a killed run has left. Clients can write the checkpoint, so it must match the master.
    pub fn left_on(master: &Master, earlier: &[Limit]) -> Option<Headroom> {
        let limit = earlier.iter().find(|limit| limit.node == master.address().to_string())?;
        Headroom::above(limit.clone(), master)
            .filter(|found| master.info.number("maxmemory") == Some(found.raised_bytes))
    }

    fn above(limit: Limit, master: &Master) -> Option<Headroom> {
        let spare = usable_bytes(&master.info).checked_sub(limit.bytes).filter(|_| limit.bytes > 0)?;
        let raised_bytes = limit.bytes + (limit.bytes / 4 + BUFFER_BYTES).min(spare / 2);
        Some(Headroom { limit, is_required: false, raised_bytes, address: master.address().clone() })
    }

    pub fn normal_bytes(&self) -> u64 {
        self.limit.bytes
    }

    pub fn step(&self) -> String {
        let (address, normal, raised) = (&self.address, bytes(self.limit.bytes), bytes(self.raised_bytes));
        format!("Raises maxmemory of {address} from {normal} to {raised} until the restore has ended.")
    }

    fn raise(&self, auth: &Auth) -> Result<(), Error> {
        let mut client = Client::open(&self.address, auth)?;
        match client.request(&["CONFIG", "SET", "maxmemory", &self.raised_bytes.to_string()]) {
            Err(error) if self.is_required => Err(Error::Usage(format!(
                "{error}. Raise the limit until the restore has ended, add shards, or give --no-memory-check"
            ))),
            _ => Ok(()),
        }
    }

    /// Keeps a limit that somebody else has set meanwhile. Otherwise, returns the memory in use.
    fn reset(&self, auth: &Auth) -> Result<Option<u64>, Error> {
        let (mut client, normal) = (Client::open(&self.address, auth)?, self.limit.bytes);
        let info = client.info()?;
        if info.number("maxmemory") != Some(self.raised_bytes) {
            return Ok(None);
        }
        let value = if self.limit.is_percentage {
            format!("{}%", normal.saturating_mul(100).div_ceil(usable_bytes(&info)))
        } else {
            normal.to_string()
        };
        client.request(&["CONFIG", "SET", "maxmemory", &value])?;
        Ok(Some(used_bytes(&info)))
    }

    /// Fails if the keys need clearly more than the normal limit.
    fn lower(&self, auth: &Auth) -> Result<(), Error> {
        let normal = self.limit.bytes;
        let excess = self.reset(auth)?.unwrap_or(0).saturating_sub(normal);
        if excess > normal / 32 + BUFFER_BYTES / 2 {
            let reason = format!(
                "needs {} more than its maxmemory, so it evicts keys or refuses writes",
                bytes(excess)
            );
            return Err(Error::refused(&self.address, reason));
        }
        Ok(())
    }
}

/// Returns the headrooms of the run that has written the checkpoint.
pub fn continued(target: &mut Target, earlier: &[Limit]) -> Vec<Headroom> {
    let all = target.masters.iter_mut().filter_map(|master| Headroom::of(master, earlier));
    all.filter(|one| earlier.iter().any(|limit| limit.node == one.limit.node)).collect()
}

/// Runs `work` with the normal limits. A master that fails meanwhile is left to the steps that follow.
pub fn suspended(
    target: &mut Target,
    headrooms: &[Headroom],
    work: impl FnOnce(&mut Target) -> Result<(), Error>,
) -> Result<(), Error> {
    let lowered =
        Vec::from_iter(headrooms.iter().filter(|one| matches!(one.reset(target.auth()), Ok(Some(_)))));
    work(target)?;
    lowered.iter().try_for_each(|one| match one.raise(target.auth()) {
        Err(Error::Node(_)) => Ok(()),
        raised => raised,
    })
}

pub fn limits(headrooms: &[Headroom]) -> Vec<Limit> {
    headrooms.iter().map(|headroom| headroom.limit.clone()).collect()
}

/// Runs `work` with the raised limits, and lowers them also if it fails.
pub fn during(
    target: &mut Target,
    headrooms: &[Headroom],
    work: impl FnOnce(&mut Target) -> Result<(), Error>,
) -> Result<(), Error> {
    let mut outcome =
        headrooms.iter().try_for_each(|one| one.raise(target.auth())).and_then(|()| work(target));
    for headroom in headrooms {
        match headroom.lower(target.auth()) {
            // A master that has failed starts with its normal limit.
            Err(error @ Error::Node(_)) => print_error!("Warning: maxmemory may still be raised on {error}"),
            lowered => outcome = outcome.and(lowered),
        }
    }
    outcome
}
