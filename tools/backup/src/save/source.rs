//! Chooses the node from which to download each shard: an up-to-date replica if there is one, otherwise the master.

use super::pause;
use crate::args::BackupArgs;
use crate::deployment::{Deployment, Shard, online_replicas, with_short_timeout};
use crate::timeout::sleep;
use client::{
    Address, Client, ConnectConfig, InfoReply, MasterLinkStatus, ReplicationPosition, RestoreState,
};
use common::clock::Stopwatch;
use common::{Error, print_line};
use operations::restarted;
use std::collections::BTreeSet;
use std::sync::Mutex;
use std::time::Duration;
use survey::DeploymentKind;

/// The maximum time that a replica may take to catch up and still be used as a source.
const LAG_MS_MAX: u64 = 250;

#[derive(Clone, Copy)]
pub(super) struct Deadline {
    watch: Stopwatch,
    limit_ms: u64,
}

impl Deadline {
    pub(super) fn after(limit_ms: u64) -> Deadline {
        Deadline { watch: Stopwatch::start(), limit_ms }
    }

    pub(super) fn elapsed_ms(&self) -> u64 {
        self.watch.elapsed_ms()
    }

    pub(super) fn is_over(&self) -> bool {
        self.elapsed_ms() >= self.limit_ms
    }

    pub(super) fn missed_by(&self, node: &Address) -> Error {
        Error::not_ready(
            node,
            format!(
                "was not ready for its snapshot within {} ms (--max-pause; --one-by-one needs no pause)",
                self.limit_ms
            ),
        )
    }
}

/// A connection that is ready for PSYNC.
pub(super) struct SyncSource {
    pub client: Client,
    info: InfoReply,
    is_replica: bool,
    /// The replication position up to which the snapshot must include all writes.
    needed: ReplicationPosition,
}

pub(super) struct SourceSelector {
    auth: ConnectConfig,
    uses_replicas: bool,
    accepts_stale: bool,
    has_sentinel: bool,
    /// The nodes whose snapshots have failed.
    avoided: Mutex<BTreeSet<Address>>,
}

pub(super) fn can_pause(client: &mut Client, info: &InfoReply) -> Result<bool, Error> {
    if !info.is_balas() {
        return Ok(false);
    }
    match client.request(&pause::END) {
        Err(error) if error.cause.code() == "ERR" => Ok(false),
        reply => Ok(reply.map(|_| true)?),
    }
}

fn refuses_backups(info: &InfoReply) -> bool {
    info.restore().is_some_and(|state| state != RestoreState::Saving)
}

impl SourceSelector {
    pub(super) fn new(deployment: &Deployment, args: &BackupArgs) -> SourceSelector {
        SourceSelector {
            auth: deployment.auth().clone(),
            uses_replicas: !args.from_masters && !args.only_node,
            accepts_stale: args.only_node,
            has_sentinel: deployment.kind == DeploymentKind::Sentinel,
            avoided: Mutex::default(),
        }
    }

    /// Runs a step of a snapshot download. If it fails because of `node`, later attempts prefer other nodes.
    pub(super) fn avoid_on_failure<T>(
        &self,
        node: Address,
        step: impl FnOnce() -> Result<T, Error>,
    ) -> Result<T, Error> {
        step().inspect_err(|error| {
            if !matches!(error, Error::Interrupted | Error::File { .. }) {
                self.avoided.lock().expect("no thread panics").insert(node);
            }
        })
    }

    /// Chooses and connects to a shard's source. `is_paused` says that writes will be paused until all snapshots have
    /// started, in which case a replica is chosen only if it can start its snapshot immediately.
    pub(super) fn source(&self, shard: &Shard, is_paused: bool) -> Result<SyncSource, Error> {
        let mut master = Client::open(&shard.master, &self.auth)?;
        let info = master.info()?;
        match restarted::require_complete(&mut master, &info, &with_short_timeout(&self.auth)) {
            Err(error) if self.accepts_stale => print_line!("Warning: {error}"),
            result => result?,
        }
        let needed = info.position();
        let mut replicas = online_replicas(&info);
        // A master refuses backups while a restore into it is unfinished. Skip its replicas then too: a replica running
        // a different version may not know about the restore, and would serve the incomplete data.
        replicas.retain(|_| self.uses_replicas && info.is_master() && !refuses_backups(&info));
        let replica =
            replicas.iter().find_map(|address| self.replica(address, &needed, is_paused).ok().flatten());
        let mut source = replica.unwrap_or(SyncSource { client: master, info, is_replica: false, needed });
        source.introduce(self)?;
        Ok(source)
    }

    fn replica(
        &self,
        address: &Address,
        needed: &ReplicationPosition,
        is_paused: bool,
    ) -> Result<Option<SyncSource>, Error> {
        if self.avoided.lock().expect("no thread panics").contains(address) {
            return Ok(None);
        }
        let mut client = Client::open(address, &with_short_timeout(&self.auth))?;
        let info = client.info()?;
        // Skip writable replicas, whose keys can differ from the master's.
        let is_copy = info.is_linked() && info.text("slave_read_only") != "0";
        let mut source = SyncSource { client, info, is_replica: true, needed: needed.clone() };
        // Also skip a replica that reports an unfinished restore, because it would refuse the backup. This can happen
        // even after the restore has ended, if the master runs a different version that does not tell its replicas so.
        if !is_copy
            || refuses_backups(&source.info)
            || is_paused && (source.is_busy() || !can_pause(&mut source.client, &source.info)?)
        {
            return Ok(None);
        }
        source.catch_up(needed.clone(), Deadline::after(LAG_MS_MAX))?;
        source.client.set_timeout(self.auth.socket.timeouts.io)?;
        Ok(Some(source))
    }
}

impl SyncSource {
    pub(super) fn address(&self) -> &Address {
        self.client.address()
    }

    pub(super) fn keys(&self) -> u64 {
        self.info.keys()
    }

    pub(super) fn memory_bytes(&self) -> u64 {
        self.info.number("used_memory").unwrap_or(0)
    }

    pub(super) fn is_busy(&self) -> bool {
        self.info.has_snapshot()
    }

    /// Sends the REPLCONF options that request only a snapshot, without the replication stream.
    ///
    /// The transfer is diskless, even though Redis and Valkey then wait for `repl-diskless-sync-delay`. A disk-based
    /// sync would replace their dump.rdb, and they would refuse writes if saving it failed.
    fn introduce(&mut self, choice: &SourceSelector) -> Result<(), Error> {
        // Accept a disconnected replica only if it has keys, because an empty one may never have synced.
        let is_stale =
            choice.accepts_stale && self.info.link() == Some(MasterLinkStatus::Down) && self.keys() > 0;
        if is_stale {
            print_line!("{} has no link to its master, so it may be missing recent writes.", self.address());
        }
        // A Redis or Valkey master lists this connection as a replica in INFO, and Sentinels never forget a replica
        // that they have discovered there. Announce an invalid port, so that they ignore the entry.
        let is_listed = self.info.is_master() && !self.info.is_balas();
        let hides = is_listed && (choice.has_sentinel || self.may_have_sentinel());
        // Echo Valkey's version back to it, so that it does not fall back to an older RDB format that cannot represent
        // all keys.
        let version = Some(self.info.text("valkey_version"));
        let version = version.filter(|version| !version.is_empty() && !self.info.is_balas());
        let options = [
            Some(("rdb-only", "1")),
            Some(("capa", "eof")),
            version.map(|v| ("version", v)),
            is_stale.then_some(("capa", "stale-snapshot")),
            hides.then_some(("listening-port", "-1")),
        ];
        for (name, value) in options.into_iter().flatten() {
            match self.client.request(&["REPLCONF", name, value]) {
                // Ignore ERR replies: older servers do not support every option.
                Err(error) if error.cause.code() != "ERR" => return Err(error.into()),
                _ => {}
            }
        }
        Ok(())
    }

    fn may_have_sentinel(&mut self) -> bool {
        self.info.text("pubsub_channels") != "0"
            && !self
                .client
                .request(&["PUBSUB", "CHANNELS", "__sentinel__:hello"])
                .is_ok_and(|found| found.items().is_empty())
    }

    /// Waits until the node has replicated its master's writes up to `position`.
    pub(super) fn catch_up(
        &mut self,
        position: ReplicationPosition,
        deadline: Deadline,
    ) -> Result<(), Error> {
        self.needed = position;
        self.client.set_timeout(Some(Duration::from_millis(deadline.limit_ms)))?;
        while self.is_replica {
            let reply = self.client.info_section("replication");
            if reply.as_ref().is_ok_and(|info| info.position().includes(&self.needed)) {
                break;
            }
            if deadline.is_over() {
                return Err(deadline.missed_by(self.address()));
            }
            reply?;
            sleep(1);
        }
        Ok(())
    }

    /// Fails if a snapshot at `position` lacks required writes. This can happen because Redis and Valkey may reuse a
    /// snapshot that is already in progress.
    pub(super) fn check_snapshot(&self, position: &ReplicationPosition) -> Result<(), Error> {
        // Accept a changed replication ID from a master, which generates a new one when its first replica connects.
        match position.includes(&self.needed) || !self.is_replica && position.id != self.needed.id {
            true => Ok(()),
            false => Err(Error::not_ready(self.address(), "offers a snapshot that is missing recent writes")),
        }
    }
}
