//! `recover`: makes a chosen server the master, regardless of the state of its Sentinel group, and resyncs the other
//! servers from that master.
//!
//! The command keeps no state, so it can be resumed by running it again.

use super::check;
use super::failover::select_master;
use super::writer::master_address;
use crate::args::SentinelRecoverArgs;
use crate::chosen_data::{self, COPY_TIMEOUT_MS, POLL_MAX_MS, ShardNodeInfo};
use client::{Address, Client, ClientError, ConnectConfig, InfoReply, NodeError};
use common::clock::wait_until_solved;
use common::table::plural;
use common::{DeploymentCredentials, Error, InterruptCounter, print_line};
use std::collections::BTreeSet;
use survey::SentinelGroup;
use survey::rules::sentinel::is_same;
use survey::sentinel::MonitoredMasterView;

const ATTEMPTS: usize = 8;

pub(super) fn run(args: &SentinelRecoverArgs, interrupt: &InterruptCounter) -> Result<(), Error> {
    let (seed, logins) = &args.seed.enter()?;
    let group = check::survey(seed, logins)?;
    let has_winner =
        |view: &&MonitoredMasterView| view.servers().any(|server| is_same(&server, &args.data_from));
    let of_winner = group.first.views.iter().find(has_winner).map(MonitoredMasterView::name);
    let name = &select_master(&group, args.master.as_deref().or(of_winner))?;
    if let Some(other) = of_winner.filter(|other| other != name) {
        return Err(Error::refused(&args.data_from, format!("belongs to {other}, not to {name}")));
    }
    let (winner, others) = servers(&group, name, &args.data_from, logins)?;
    let info = Client::open(&winner, &logins.servers)?.info()?;
    if info.is_in_cluster() || info.role().is_none() {
        return Err(Error::refused(&winner, "is not a server that Sentinels can monitor"));
    }
    if let Some(view) = group.first.view(name).filter(|_| group.has_voters()) {
        require_recoverable(view, group.answers().count(), &winner)?;
    }
    if let Some(master) = unknown_master(&info, &others, logins) {
        print_line!(
            "Warning: {winner} replicates {master}, which no Sentinel knows. If that server belongs to this group and remains a master, \
             send it REPLICAOF {} {}.",
            winner.host,
            winner.port
        );
    }
    if let Some(view) = group.first.view(name).filter(|view| view.sentinel_count() < view.quorum()) {
        print_line!(
            "Warning: the quorum is {}, but {} knows only {}. Run this command for each Sentinel that it does not know, and send \
             REPLICAOF {} {} to each server that is not listed below.",
            view.quorum(),
            seed,
            plural(view.sentinel_count(), "Sentinel"),
            winner.host,
            winner.port
        );
    }
    let Some(_approval) = chosen_data::approve((&winner, &info), &others, args.consent)? else {
        return Ok(());
    };
    let sentinels =
        group.answers().filter(|(_, answer)| answer.view(name).is_some()).map(|(address, _)| address.clone());
    let (sentinels, is_group) = (sentinels.collect(), group.has_voters());
    let recovery = MasterRecovery { name, winner: &winner, sentinels, is_group, others: &others, logins };
    recovery.order()?;
    wait_until_solved("the other servers", COPY_TIMEOUT_MS, POLL_MAX_MS, interrupt, || {
        recovery.unsettled().map_err(|error| error.to_string())?.map_or(Ok(()), Err)
    })?;
    chosen_data::report(&winner, &Client::open(&winner, &logins.servers)?.info()?, &others);
    Ok(())
}

/// Fails if a group of which `voters` answer could not serve clients with `winner` as its master.
fn require_recoverable(view: &MonitoredMasterView, voters: usize, winner: &Address) -> Result<(), Error> {
    if view.servers().all(|server| server != *winner) {
        return Err(Error::refused(winner, "is not a server in group-members"));
    }
    if voters < view.quorum() {
        return Err(Error::Unhealthy(format!(
            "only {voters} of {} members can be reached, and a master needs {}. Start more members, if necessary with \
             empty directories. Nothing has changed",
            view.sentinel_count(),
            view.quorum()
        )));
    }
    Ok(())
}

/// Returns the chosen server's address as the Sentinels know it, and all other servers known to any Sentinel.
fn servers(
    group: &SentinelGroup,
    name: &str,
    chosen: &Address,
    logins: &DeploymentCredentials,
) -> Result<(Address, Vec<ShardNodeInfo>), Error> {
    let run_id = Client::open(chosen, &logins.servers)?.info()?.run_id().to_owned();
    let views = group.answers().filter_map(|(_, answer)| answer.view(name));
    let holder = |address: Address| {
        let info = Client::open(&address, &logins.servers).and_then(|mut client| client.info()).ok();
        (address, info)
    };
    let is_chosen = |(address, info): &ShardNodeInfo| {
        is_same(address, chosen) || info.as_ref().is_some_and(|info| info.run_id() == run_id)
    };
    let (names, others): (Vec<ShardNodeInfo>, _) =
        BTreeSet::from_iter(views.flat_map(MonitoredMasterView::servers))
            .into_iter()
            .map(holder)
            .partition(is_chosen);
    Ok((names.into_iter().next().map_or_else(|| chosen.clone(), |(address, _)| address), others))
}

/// Returns the chosen server's master if that master is not among `others`, in which case it may belong to a different
/// deployment.
fn unknown_master(
    chosen: &InfoReply,
    others: &[ShardNodeInfo],
    logins: &DeploymentCredentials,
) -> Option<Address> {
    let master = chosen.master()?;
    let Ok(info) = Client::open(&master, &logins.servers).and_then(|mut client| client.info()) else {
        return (!others.iter().any(|(address, _)| *address == master)).then_some(master);
    };
    let mut known = others.iter().filter_map(|(_, info)| info.as_ref());
    (info.is_master() && !known.any(|other| other.run_id() == info.run_id())).then_some(master)
}

struct MasterRecovery<'a> {
    name: &'a str,
    winner: &'a Address,
    sentinels: Vec<Address>,
    is_group: bool,
    others: &'a [ShardNodeInfo],
    logins: &'a DeploymentCredentials,
}

impl MasterRecovery<'_> {
    /// Reconfigures the Sentinels and servers. Only one Sentinel has to accept the new master, because its higher
    /// config epoch makes the other Sentinels follow.
    fn order(&self) -> Result<(), Error> {
        let (host, port) = (self.winner.host.as_str(), &self.winner.port.to_string());
        let auth = &self.logins.servers;
        // Check that the chosen server is still up: it may have stopped while we were waiting for confirmation.
        Client::open(self.winner, auth)?.info()?;
        let mut is_appointed = false;
        for sentinel in &self.sentinels {
            let reply = Client::open(sentinel, &self.logins.sentinels).and_then(|mut client| {
                client.request(&["SENTINEL", "FAILOVER", self.name, "TO", host, port])
            });
            match reply {
                Ok(_) => is_appointed = true,
                // Ignore ERR, because Redis and Valkey lack the TO option. Once a Sentinel has
                // accepted, ignore all errors.
                Err(error) if is_appointed || error.cause.code() == "ERR" => {}
                Err(error) => return Err(error.into()),
            }
        }
        if !is_appointed {
            let text =
                "no Sentinel accepts SENTINEL FAILOVER … TO, so nothing has changed. One must run Balas";
            return Err(Error::Unhealthy(text.into()));
        }
        match send_with_retries(self.winner, auth, &["FAILOVER", "RECOVER"]) {
            // Fall back to REPLICAOF NO ONE: Redis and Valkey lack the RECOVER option.
            Err(error) if matches!(error.cause.code(), "ERR" | "NOPERM") => {
                send_with_retries(self.winner, auth, &["REPLICAOF", "NO", "ONE"])?
            }
            result => result?,
        }
        self.save_role(self.winner);
        // Send REPLICAOF ourselves instead of leaving it to the Sentinels. To protect its data, a Balas replica may
        // refuse to sync from the new master. REPLICAOF overrides that refusal, but not when it comes from a Sentinel.
        // Ignore errors, because the Sentinels' REPLICAOF is enough in all other cases.
        for (other, _) in self.others.iter().filter(|(_, info)| info.is_some()) {
            if send_with_retries(other, auth, &["REPLICAOF", host, port]).is_ok() {
                self.save_role(other);
            }
        }
        Ok(())
    }

    /// Persists a server's role with CONFIG REWRITE, as a Sentinel would. In a group, the voter's file has the role.
    fn save_role(&self, server: &Address) {
        if !self.is_group {
            // Ignore errors: the server may have no config file.
            let _ = send_with_retries(server, &self.logins.servers, &["CONFIG", "REWRITE"]);
        }
    }

    /// Returns a reason to keep waiting, such as a Sentinel that reports a different master or a server that has not
    /// finished syncing.
    fn unsettled(&self) -> Result<Option<String>, Error> {
        let master = Client::open(self.winner, &self.logins.servers)?.info()?;
        if !master.is_master() || !master.text("restart_wait").is_empty() {
            return Ok(Some(format!("{} is not serving as the master", self.winner)));
        }
        for sentinel in &self.sentinels {
            let named = master_address(&mut Client::open(sentinel, &self.logins.sentinels)?, self.name)?;
            if !is_same(&named, self.winner) {
                return Ok(Some(format!("Sentinel {sentinel} reports {named}")));
            }
        }
        for (other, _) in self.others.iter().filter(|(_, info)| info.is_some()) {
            let info = Client::open(other, &self.logins.servers)?.info()?;
            if let Some(obstacle) = chosen_data::lacks_copy(other, &info, &master) {
                return Ok(Some(obstacle));
            }
        }
        Ok(None)
    }
}

/// Sends a command, trying up to `ATTEMPTS` times to get a reply. Retries are needed because Sentinels disconnect a
/// server's clients when changing its role.
fn send_with_retries(server: &Address, auth: &ConnectConfig, words: &[&str]) -> Result<(), NodeError> {
    let send = || Client::open(server, auth)?.request(words).map(drop);
    let is_unanswered =
        |error: &NodeError| matches!(error.cause, ClientError::Lost(_) | ClientError::NoReply(_));
    (1..ATTEMPTS)
        .map(|_| send())
        .find(|result| !result.as_ref().is_err_and(is_unanswered))
        .unwrap_or_else(send)
}
