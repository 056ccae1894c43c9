//! Raises `maxmemory` during a restore. The keys of a full server leave no room for the buffers through which they arrive.
//!
//! The checkpoint gets the normal limits before they are raised, so the run after a killed one can set them back.

use super::memory::{BUFFER_BYTES, usable_bytes, used_bytes};
use super::target::{Master, Target};
use crate::deployment::{Kind, online_replicas};
use client::{Address, Client, ClientError, Info, NodeError};
use common::print_error;
use protocol::reply::write_command;
use serde::{Deserialize, Serialize};
use survey::Error;
use survey::table::bytes;

/// The normal `maxmemory` of a master. The checkpoint has it, so that the next run sets it if this one is killed.
#[derive(Clone, Serialize, Deserialize)]
pub struct Limit {
    node: String,
    bytes: u64,
    is_percentage: bool,
    /// One of its slots, by which its successor is found.
    #[serde(default)]
    slot: Option<u16>,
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
        Headroom::left_on(master.address(), &master.info, earlier).or_else(|| {
            let bytes = master.info.number("maxmemory")?;
            let setup = Info::parse(&master.client.request(&["INFO", "setup"]).ok()?.text());
            let is_percentage = !setup.text("maxmemory_percentage").is_empty();
            let limit = Limit {
                node: master.address().to_string(),
                bytes,
                is_percentage,
                slot: master.slots.numbers().next(),
            };
            Headroom::above(limit, master.address(), &master.info)
        })
    }

    /// Returns the headroom that a killed run has left. Clients can write the checkpoint, so it must match the node.
    pub fn left_on(address: &Address, info: &Info, earlier: &[Limit]) -> Option<Headroom> {
        let limit = earlier.iter().find(|limit| limit.node == address.to_string())?;
        Headroom::above(limit.clone(), address, info).filter(|found| found.is_raised(info))
    }

    fn above(limit: Limit, address: &Address, info: &Info) -> Option<Headroom> {
        let spare = usable_bytes(info).checked_sub(limit.bytes).filter(|_| limit.bytes > 0)?;
        let raised_bytes = limit.bytes + (limit.bytes / 4 + BUFFER_BYTES).min(spare / 2);
        Some(Headroom { limit, is_required: false, raised_bytes, address: address.clone() })
    }

    fn is_raised(&self, info: &Info) -> bool {
        info.number("maxmemory") == Some(self.raised_bytes)
    }

    fn normal_value(&self, info: &Info) -> String {
        if self.limit.is_percentage {
            format!("{}%", self.limit.bytes.saturating_mul(100).div_ceil(usable_bytes(info)))
        } else {
            self.limit.bytes.to_string()
        }
    }

    pub fn normal_bytes(&self) -> u64 {
        self.limit.bytes
    }

    pub fn step(&self) -> String {
        let (address, normal, raised) = (&self.address, bytes(self.limit.bytes), bytes(self.raised_bytes));
        format!("Raises maxmemory of {address} from {normal} to {raised} until the restore has ended.")
    }

    /// Keeps a limit that somebody else has set meanwhile. Otherwise, returns the memory in use.
    fn reset(&self, target: &Target) -> Result<Option<u64>, Error> {
        let mut client = Client::open(&self.address, target.auth())?;
        let info = client.info()?;
        if !self.is_raised(&info) {
            return Ok(None);
        }
        client.request(&["CONFIG", "SET", "maxmemory", &self.normal_value(&info)])?;
        // The Sentinel that has made it a replica has saved the raised limit, with the same command.
        if target.deployment.kind == Kind::Sentinel
            && !info.is_master()
            && !info.text("config_file").is_empty()
        {
            client.request(&["CONFIG", "REWRITE"])?;
        }
        Ok(Some(used_bytes(&info)))
    }

    /// Fails if the keys need clearly more than the normal limit.
    fn lower(&self, target: &Target) -> Result<(), Error> {
        let normal = self.limit.bytes;
        let excess = self.reset(target)?.unwrap_or(0).saturating_sub(normal);
        if excess > normal / 32 + BUFFER_BYTES / 2 {
            let reason = format!(
                "needs {} more than its maxmemory, so it evicts keys or refuses writes",
                bytes(excess)
            );
            return Err(Error::not_ready(&self.address, reason));
        }
        Ok(())
    }
}

fn find<'h>(headrooms: &'h [Headroom], address: &Address) -> Option<&'h Headroom> {
    headrooms.iter().find(|one| one.address == *address)
}

/// Adds the present masters of the shards that are in `earlier`.
pub fn add_masters(target: &mut Target, headrooms: &mut Vec<Headroom>, earlier: &[Limit]) {
    for master in &mut target.masters {
        let is_of_shard = |limit: &Limit| {
            limit.node == master.address().to_string()
                || master.slots.numbers().any(|slot| limit.slot == Some(slot))
        };
        if find(headrooms, master.address()).is_none() && earlier.iter().any(is_of_shard) {
            headrooms.extend(Headroom::of(master, earlier));
        }
    }
}

/// Returns the headrooms that a killed run has left on masters which have become replicas.
pub fn left_on_replicas(target: &Target, earlier: &[Limit]) -> Vec<Headroom> {
    let left = |address: Address| {
        let info = Client::open(&address, target.auth()).ok()?.info().ok()?;
        Headroom::left_on(&address, &info, earlier)
    };
    let replicas = target.masters.iter().flat_map(|master| online_replicas(&master.info));
    replicas
        .filter(|address| earlier.iter().any(|limit| limit.node == address.to_string()))
        .filter_map(left)
        .collect()
}

pub fn limits(headrooms: &[Headroom]) -> Vec<Limit> {
    headrooms.iter().map(|headroom| headroom.limit.clone()).collect()
}

/// Sets each required limit to its present value, to learn before any deletion whether that is allowed.
pub fn check_allowed(target: &mut Target, headrooms: &[Headroom]) -> Result<(), Error> {
    for Master { client, info, .. } in &mut target.masters {
        if let Some(one) =
            find(headrooms, client.address()).filter(|one| one.is_required && !one.is_raised(info))
            && let Err(error) = client.request(&["CONFIG", "SET", "maxmemory", &one.normal_value(info)])
        {
            return Err(Error::Usage(format!(
                "{error}. Raise the limit until the restore has ended, add shards, or give --no-memory-check"
            )));
        }
    }
    Ok(())
}

/// Runs a command before there is a checkpoint. If the master is full, one pipeline raises the limit, repeats the command
/// and lowers the limit, so that the last step does not depend on this process.
pub fn request(master: &mut Master, headrooms: &[Headroom], command: &[&[u8]]) -> Result<(), NodeError> {
    let Err(error) = master.client.request(command) else { return Ok(()) };
    let one = find(headrooms, master.address()).filter(|_| error.cause.code() == "OOM").ok_or(error)?;
    let values = [one.raised_bytes.to_string(), one.normal_value(&master.info)];
    let [raise, lower] =
        values.each_ref().map(|value| ["CONFIG", "SET", "maxmemory", value].map(str::as_bytes));
    let mut commands = Vec::new();
    for words in [&raise[..], command, &lower[..]] {
        write_command(&mut commands, words.iter().copied());
    }
    let replies = master.client.pipeline(&commands, 3).map_err(|error| error.at(&one.address))?;
    replies[1].error().map_or(Ok(()), |text| Err(ClientError::Reply(text).at(&one.address)))
}

/// Leaves out the masters that refuse it.
pub fn raise(target: &mut Target, headrooms: &[Headroom]) -> Result<(), Error> {
    for Master { client, .. } in &mut target.masters {
        let Some(one) = find(headrooms, client.address()) else { continue };
        match client
            .request(&["CONFIG", "SET", "maxmemory", &one.raised_bytes.to_string()])
            .map_err(Error::from)
        {
            Err(error) if error.is_temporary() => return Err(error),
            _ => {}
        }
    }
    Ok(())
}

/// Sets the normal limits, before the checkpoint is deleted. A node that fails is left to [`lower`].
pub fn suspend(target: &Target, headrooms: &[Headroom]) {
    headrooms.iter().for_each(|one| drop(one.reset(target)));
}

pub fn lower(target: &Target, headrooms: &[Headroom]) -> Result<(), Error> {
    let mut outcome = Ok(());
    for headroom in headrooms {
        match headroom.lower(target) {
            // A master that has failed starts with its normal limit.
            Err(error @ Error::Node(_)) => print_error!("Warning: maxmemory may still be raised on {error}"),
            lowered => outcome = outcome.and(lowered),
        }
    }
    outcome
}
