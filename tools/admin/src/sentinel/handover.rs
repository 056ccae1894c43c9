//! Orders a failover, and waits until it is complete.
//!
//! After SENTINEL FAILOVER, the old master accepts writes until the Sentinels make it a replica. This can take ten
//! seconds, and then these writes are lost. To prevent this:
//!
//! 1. CLIENT PAUSE lets the writes on the old master wait. Wait until the replicas have all earlier ones.
//! 2. SENTINEL FAILOVER. Wait until the Sentinel names the new master.
//! 3. REPLICAOF makes the old master a replica at once. The waiting writes get an error, and are not confirmed.
//!
//! A failover on command cannot be cancelled. After an error or Ctrl-C, the Sentinels complete it, and the pause ends
//! by itself.

use super::check;
use super::writer::master_address;
use client::{Address, Client};
use common::approval::{Approval, Data, Keys, Loss};
use operations::replicas;
use survey::clock::{POLL_MS, Stopwatch, wait_for, wait_until_solved};
use survey::rules::sentinel::Findings;
use survey::sentinel::address_of;
use survey::{Error, Interrupt, Logins, SentinelGroup};

/// The timeout for the whole failover, with the syncs of all replicas.
const TIMEOUT_MS: u64 = 180_000;
/// The pause ends after this time, unless it is renewed.
const PAUSE_MS: u64 = 2000;
/// The pause is not renewed after this time. It also delays the PUBLISH commands of the Sentinels, so that they could
/// consider the old master as down.
const RENEW_UNTIL_MS: u64 = 3000;

pub(super) struct Handover<'a> {
    /// The name of the master.
    pub name: &'a str,
    pub old: &'a Address,
    pub seed: &'a Address,
    pub logins: &'a Logins,
    pub pauses_writes: bool,
}

/// A failover that is complete.
pub(super) struct Done {
    pub master: Address,
    /// The time until the Sentinel named the new master.
    pub announced_ms: u64,
    /// The time until all Sentinels agreed, and all other servers were replicas of the new master.
    pub complete_ms: u64,
}

impl Handover<'_> {
    pub(super) fn run(&self, approval: &Approval, interrupt: &Interrupt) -> Result<Done, Error> {
        let mut sentinel = Client::open(self.seed, &self.logins.sentinels)?;
        let mut old = Client::open(self.old, &self.logins.servers)?;
        let watch = Stopwatch::start();
        if self.pauses_writes {
            pause_writes(&mut old)?;
            let group = survey_of(self.name, self.seed, self.logins)?;
            let replicas: Vec<Address> = group.first.views[0].replicas.iter().map(address_of).collect();
            replicas::wait_caught_up(&mut old, &replicas, &self.logins.servers, PAUSE_MS, interrupt)?;
        } else {
            approval.require(&[Loss::deletion(self.old, Data::LastWrites(Keys::all()), None)])?;
        }
        sentinel.request(&["SENTINEL", "FAILOVER", self.name])?;
        let master = wait_for("a new master", TIMEOUT_MS, interrupt, || {
            if self.pauses_writes && watch.elapsed_ms() < RENEW_UNTIL_MS {
                // This fails if the Sentinels have made it a replica already: then they disconnect its clients.
                let _ = pause_writes(&mut old);
            }
            let master = master_address(&mut sentinel, self.name)?;
            Ok((master != *self.old).then_some(master))
        })?;
        let announced_ms = watch.elapsed_ms();
        if self.pauses_writes {
            // The Sentinels can disconnect this client meanwhile.
            let demoted = || Ok(self.demote(&master).ok());
            wait_for("the old master to follow the new one", TIMEOUT_MS, interrupt, demoted)?;
        }
        wait_until_solved("the end of the failover", TIMEOUT_MS, POLL_MS, interrupt, || {
            let group = survey_of(self.name, self.seed, self.logins).map_err(|error| error.to_string())?;
            Findings::of(&group).problems.into_iter().next().map_or(Ok(()), Err)
        })?;
        Ok(Done { master, announced_ms, complete_ms: watch.elapsed_ms() })
    }

    /// Makes the old master a replica, and ends the pause.
    fn demote(&self, master: &Address) -> Result<(), Error> {
        let mut old = Client::open(self.old, &self.logins.servers)?;
        old.request(&["REPLICAOF", &master.host, &master.port.to_string()])?;
        old.request(&["CLIENT", "UNPAUSE"])?;
        // Sentinels also save the new role. This fails if the server has no configuration file.
        let _ = old.call(&["CONFIG", "REWRITE"]);
        Ok(())
    }
}

fn pause_writes(master: &mut Client) -> Result<(), Error> {
    master.request(&["CLIENT", "PAUSE", &PAUSE_MS.to_string(), "WRITE"])?;
    Ok(())
}

/// Takes a survey, and leaves out all masters except `name`.
pub(super) fn survey_of(name: &str, seed: &Address, logins: &Logins) -> Result<SentinelGroup, Error> {
    let mut group = check::survey(seed, logins)?;
    group.first.views.retain(|view| view.name() == name);
    if group.first.views.is_empty() {
        return Err(Error::refused(seed, format!("does not monitor {name} any more")));
    }
    Ok(group)
}
