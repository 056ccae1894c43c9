//! Runs a planned failover and waits for it to complete.
//!
//! The preferred method is SENTINEL FAILOVER … COORDINATED: the master pauses writes, and hands over its role only
//! after the replica has caught up. The Sentinel completes or aborts this failover even if this process exits.
//!
//! Redis Sentinels support only plain SENTINEL FAILOVER, after which the old master accepts writes for up to ten
//! seconds and then loses them. That failover cannot be canceled, so this process protects the writes itself:
//!
//! 1. Block new writes on the old master with CLIENT PAUSE, and wait until the replicas have all earlier writes.
//! 2. Send SENTINEL FAILOVER. Keep renewing the pause, even after Ctrl-C, until the Sentinel reports the new master
//!    or gives up.
//! 3. Demote the old master immediately with REPLICAOF. The blocked writes fail instead of being acknowledged.

use super::check;
use super::writer::master_address;
use client::{Address, Client, printable};
use common::approval::{AffectedData, DataLoss, KeySelection, PlanApproval};
use common::clock::{POLL_MS, Stopwatch, wait_for, wait_until_solved};
use common::{DeploymentCredentials, Error, InterruptCounter, interrupt_message, print_line};
use operations::replicas;
use std::time::Duration;
use survey::SentinelGroup;
use survey::rules::refusals::RejectedCommandFindings;
use survey::rules::sentinel::SentinelFindings;
use survey::sentinel::{address_of, has_flag, master_entry};

/// The timeout for each phase of the failover, such as resyncing the replicas.
const TIMEOUT_MS: u64 = 180_000;
/// How long to keep writes paused while waiting for a plain SENTINEL FAILOVER. This exceeds the default
/// `failover-timeout`, after which a Sentinel gives up.
const FORCED_TIMEOUT_MS: u64 = 200_000;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
/// The duration of each CLIENT PAUSE. Writes resume after this time unless the pause is renewed.
const PAUSE_MS: u64 = 10_000;
/// How long to wait for the replicas to catch up once writes are paused.
const CATCH_UP_MS: u64 = 2000;
/// The maximum number of coordinated failover attempts. Retries are needed because a Sentinel can lose its election.
const ATTEMPTS_MAX: usize = 3;
/// A coordinated attempt that fails within this time is retried, because the Sentinel has probably just lost the leader
/// election. Such a short attempt cannot have paused writes for long, so repeating it barely affects clients.
const ELECTION_MS: u64 = 3000;

/// How the master is replaced.
pub(super) enum FailoverMethod {
    /// The given Sentinel coordinates the failover. If `aborts_soon` is set, it aborts a stalled failover after 10
    /// seconds, rather than after `failover-timeout`.
    Coordinated { sentinel: Address, aborts_soon: bool },
    /// This process pauses the writes. The string explains why no Sentinel can coordinate the failover.
    Paused(String),
    /// Plain SENTINEL FAILOVER without pausing writes. It loses acknowledged writes unless the Sentinel coordinates it.
    Forced,
}

impl FailoverMethod {
    /// Returns the safest method available to a group with one master.
    pub(super) fn of(group: &SentinelGroup) -> FailoverMethod {
        let able = group.answers().filter(|(_, answer)| answer.abilities.can_coordinate);
        let Some((sentinel, answer)) = able.min_by_key(|(_, answer)| !answer.abilities.aborts_soon) else {
            return FailoverMethod::Paused("no Sentinel runs Balas, or Valkey 9 or later".to_owned());
        };
        let obstacle = RejectedCommandFindings::of(group).of_handover.into_iter().next();
        obstacle.map_or_else(
            || FailoverMethod::Coordinated {
                sentinel: sentinel.clone(),
                aborts_soon: answer.abilities.aborts_soon,
            },
            FailoverMethod::Paused,
        )
    }

    /// Returns the warning to show in the plan, if this method has risks.
    pub(super) fn warning(&self) -> Option<String> {
        if let FailoverMethod::Coordinated { aborts_soon: false, .. } = self {
            let text = "Warning: no Sentinel runs Balas. If the replica stalls, writes wait until it recovers, which can \
                take as long as failover-timeout or longer.";
            return Some(text.to_owned());
        }
        let FailoverMethod::Paused(reason) = self else { return None };
        Some(format!(
            "Warning: the Sentinels cannot coordinate this failover ({reason}), so this command pauses writes \
             until the failover ends, and Ctrl-C does not stop it. If the command is killed or loses its \
             connections during that time, acknowledged writes may be lost."
        ))
    }
}

pub(super) struct PlannedFailover<'a> {
    /// The name of the master.
    pub name: &'a str,
    pub old: &'a Address,
    pub seed: &'a Address,
    pub logins: &'a DeploymentCredentials,
    pub method: FailoverMethod,
}

/// The new master and the timings of a completed failover.
pub(super) struct CompletedFailover {
    pub master: Address,
    /// The time until the Sentinel reported the new master.
    pub announced_ms: u64,
    /// The time until all Sentinels agreed, and all other servers were replicas of the new master.
    pub complete_ms: u64,
}

/// The outcome of a failover, as reported by the Sentinel that ran it.
enum FailoverOutcome {
    Promoted(Address),
    Aborted,
}

impl PlannedFailover<'_> {
    pub(super) fn run(
        &self,
        approval: &PlanApproval,
        interrupt: &InterruptCounter,
    ) -> Result<CompletedFailover, Error> {
        interrupt.check()?;
        let address = if let FailoverMethod::Coordinated { sentinel, .. } = &self.method {
            sentinel
        } else {
            self.seed
        };
        let sentinel = &mut Client::open(address, &self.logins.sentinels)?;
        if master_address(sentinel, self.name)? != *self.old {
            return Err(Error::refused(self.old, "is no longer the master, so no failover was requested"));
        }
        let watch = Stopwatch::start();
        let master = match self.method {
            FailoverMethod::Coordinated { .. } => self.coordinate(sentinel, interrupt)?,
            FailoverMethod::Paused(_) => self.pause_and_force(sentinel, interrupt)?,
            FailoverMethod::Forced => {
                approval.require(&[DataLoss::deletion(
                    self.old,
                    AffectedData::LastWrites(KeySelection::all()),
                    None,
                )])?;
                sentinel.request(&["SENTINEL", "FAILOVER", self.name])?;
                let outcome = wait_for("a new master", TIMEOUT_MS, interrupt, || self.outcome(sentinel))?;
                self.require_promotion(outcome, address)?
            }
        };
        let announced_ms = watch.elapsed_ms();
        interrupt_message::set(format!(
            "{master} is the master, and the Sentinels will reconfigure the other servers. 'balas sentinel check' \
             shows when they are done."
        ));
        wait_until_solved("the failover to finish", TIMEOUT_MS, POLL_MS, interrupt, || {
            let group = survey_of(self.name, self.seed, self.logins).map_err(|error| error.to_string())?;
            let named = group.first.views[0].master_address();
            let other =
                (named != master).then(|| format!("{} reports {named} instead of {master}", group.seed));
            SentinelFindings::of(&group).problems.into_iter().next().or(other).map_or(Ok(()), Err)
        })?;
        Ok(CompletedFailover { master, announced_ms, complete_ms: watch.elapsed_ms() })
    }

    fn coordinate(&self, sentinel: &mut Client, interrupt: &InterruptCounter) -> Result<Address, Error> {
        for _ in 0..ATTEMPTS_MAX {
            let watch = Stopwatch::start();
            sentinel.request(&["SENTINEL", "FAILOVER", self.name, "COORDINATED"])?;
            if let FailoverOutcome::Promoted(master) =
                wait_for("a new master", TIMEOUT_MS, interrupt, || self.outcome(sentinel))?
            {
                return Ok(master);
            }
            // A slow attempt may have paused writes for a long time, so do not repeat it if the old master has kept its
            // role. If it has not, the replica took over just as the Sentinel gave up, and another attempt makes the
            // Sentinel announce the new master.
            if watch.elapsed_ms() >= ELECTION_MS && self.stays_master(interrupt)? {
                break;
            }
        }
        Err(self.aborted(sentinel.address()))
    }

    /// Waits until the old master's FAILOVER has ended, and returns whether it has kept its role.
    fn stays_master(&self, interrupt: &InterruptCounter) -> Result<bool, Error> {
        let mut old = Client::open(self.old, &self.logins.servers)?;
        wait_for("the old master to finish its FAILOVER", TIMEOUT_MS, interrupt, || {
            let info = old.info()?;
            Ok(["", "no-failover"].contains(&info.text("master_failover_state")).then(|| info.is_master()))
        })
    }

    fn pause_and_force(&self, sentinel: &mut Client, interrupt: &InterruptCounter) -> Result<Address, Error> {
        let mut old = Client::open(self.old, &self.logins.servers)?;
        require_permissions(&mut old)?;
        let group = survey_of(self.name, self.seed, self.logins)?;
        let replicas: Vec<Address> = group.first.views[0].replicas.iter().map(address_of).collect();
        let saves_role = !group.has_voters();
        pause_writes(&mut old)?;
        let ordered =
            replicas::wait_caught_up(&mut old, &replicas, &self.logins.servers, CATCH_UP_MS, interrupt)
                .and_then(|()| pause_writes(&mut old))
                .and_then(|()| Ok(sentinel.request(&["SENTINEL", "FAILOVER", self.name])?));
        match ordered {
            // The Sentinel did not reply but may have received the request, so keep writes paused and wait for the
            // outcome.
            Err(Error::Node(error))
                if error.address == *sentinel.address() && error.cause.code().is_empty() => {}
            Err(error) => {
                interrupt_message::set(
                    "No failover was requested, and writes continue. Run the same command again.",
                );
                old.request(&["CLIENT", "UNPAUSE"])?;
                return Err(error);
            }
            Ok(_) => {}
        }
        let outcome = self.pause_until_outcome(sentinel.address(), old, interrupt)?;
        // Retry, because the Sentinels can disconnect this client when they reconfigure the server.
        wait_until_solved("the old master", TIMEOUT_MS, POLL_MS, &InterruptCounter::default(), || {
            self.release(&outcome, saves_role).map_err(|error| error.to_string())
        })?;
        self.require_promotion(outcome, sentinel.address())
    }

    /// Keeps writes paused until the failover ends. Reconnects as needed, because writes must stay paused for as long
    /// as a replica can still be promoted.
    fn pause_until_outcome(
        &self,
        sentinel: &Address,
        old: Client,
        interrupt: &InterruptCounter,
    ) -> Result<FailoverOutcome, Error> {
        let mut old = Some(old);
        let mut has_told = false;
        // Use short timeouts, so that the pause cannot expire during a request.
        let login = self.logins.sentinels.with_timeout(REQUEST_TIMEOUT);
        wait_until_solved("a new master", FORCED_TIMEOUT_MS, POLL_MS, &InterruptCounter::default(), || {
            if interrupt.count() > 0 && !std::mem::replace(&mut has_told, true) {
                print_line!(
                    "The failover cannot be canceled. Waiting for it to finish so that no writes are lost."
                );
            }
            let client = old.take().or_else(|| Client::open(self.old, &self.logins.servers).ok());
            old = client.and_then(|mut client| pause_writes(&mut client).ok().map(|()| client));
            let client = Client::open_any(sentinel, &login).map_err(Error::from);
            let outcome =
                client.and_then(|mut client| self.outcome(&mut client)).map_err(|error| error.to_string())?;
            outcome.ok_or_else(|| "the failover is in progress".to_owned())
        })
    }

    /// Demotes the old master if a replica was promoted, and then unpauses writes.
    fn release(&self, outcome: &FailoverOutcome, saves_role: bool) -> Result<(), Error> {
        let mut old = Client::open_any(self.old, &self.logins.servers)?;
        if let FailoverOutcome::Promoted(master) = outcome {
            // Renew the pause first: if REPLICAOF is rejected, writes must stay blocked until the Sentinels demote this
            // server.
            pause_writes(&mut old)?;
            if old.info()?.is_master() {
                old.request(&["REPLICAOF", &master.host, &master.port.to_string()])?;
                if saves_role {
                    // Persist the new role, as a Sentinel would. Ignore errors: the server may have no config file.
                    let _ = old.call(&["CONFIG", "REWRITE"]);
                }
            }
        }
        Ok(old.request(&["CLIENT", "UNPAUSE"]).map(drop)?)
    }

    /// Asks the Sentinel for the outcome of the failover. Returns `None` while it is in progress.
    fn outcome(&self, sentinel: &mut Client) -> Result<Option<FailoverOutcome>, Error> {
        let entry = master_entry(sentinel, self.name)?;
        // Get the address from GET-MASTER-ADDR-BY-NAME, where Redis and Valkey Sentinels report the promoted replica
        // sooner than in SENTINEL MASTER.
        let master = master_address(sentinel, self.name)?;
        if master != *self.old {
            return Ok(Some(FailoverOutcome::Promoted(master)));
        }
        Ok((!has_flag(&entry, "failover_in_progress")).then_some(FailoverOutcome::Aborted))
    }

    fn require_promotion(&self, outcome: FailoverOutcome, sentinel: &Address) -> Result<Address, Error> {
        match outcome {
            FailoverOutcome::Promoted(master) => Ok(master),
            FailoverOutcome::Aborted => Err(self.aborted(sentinel)),
        }
    }

    fn aborted(&self, sentinel: &Address) -> Error {
        interrupt_message::set("The failover was aborted. Run the same command again.");
        Error::refused(
            sentinel,
            format!("aborted the failover and still reports {}. See its log for the reason", self.old),
        )
    }
}

/// Checks up front that our user may run the commands that finish the failover. Passes if ACL DRYRUN itself is denied.
fn require_permissions(old: &mut Client) -> Result<(), Error> {
    let Ok(user) = old.ask(&["ACL", "WHOAMI"])?.map(|user| user.text()) else { return Ok(()) };
    for command in [["REPLICAOF", "NO", "ONE"].as_slice(), &["CLIENT", "UNPAUSE"]] {
        if let Ok(verdict) = old.ask(&[&["ACL", "DRYRUN", &user], command].concat())?
            && verdict.text() != "OK"
        {
            return Err(Error::refused(
                old.address(),
                format!("would reject a later step: {}", printable(verdict.text())),
            ));
        }
    }
    Ok(())
}

fn pause_writes(master: &mut Client) -> Result<(), Error> {
    master.request(&["CLIENT", "PAUSE", &PAUSE_MS.to_string(), "WRITE"])?;
    Ok(())
}

/// Polls the Sentinels and servers, and drops all masters except `name` from the seed Sentinel's results.
pub(super) fn survey_of(
    name: &str,
    seed: &Address,
    logins: &DeploymentCredentials,
) -> Result<SentinelGroup, Error> {
    let mut group = check::survey(seed, logins)?;
    group.first.views.retain(|view| view.name() == name);
    if group.first.views.is_empty() {
        return Err(Error::refused(seed, format!("no longer monitors {name}")));
    }
    Ok(group)
}
