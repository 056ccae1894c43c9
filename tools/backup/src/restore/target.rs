//! The masters into which keys are restored. Commands are batched, routed by slot, and retried after a redirect, a
//! failover or a lost connection.
//!
//! A restore *claims* each master that it writes to with RESTORE-STATE CLAIM, which locks out other restores and
//! requests extra memory.

use super::checkpoint::RestoreCheckpoint;
use super::memory::MemoryAllowance;
use crate::deployment::{
    Deployment, ShardLayout, check_is_master, check_no_open_slot, online_replicas, with_short_timeout,
};
use crate::timeout::{RetryDeadline, unix_ms};
use client::topology::SlotRange;
use client::{Address, Client, ConnectConfig, InfoReply, Refusable, Value, field};
use common::Error;
use common::approval::KeySelection;
use common::parallel::in_parallel;
use operations::cluster::view_of;
use operations::restarted;
use persistence::rdb::TargetServer;
use persistence::{Dialect, ServerFamily};
use protocol::reply::write_command;
use protocol::slot_set::SlotSet;
use protocol::{SLOT_COUNT, Slot};
use records::{CHECKPOINT_KEY, CommandBatch};
use std::hash::{BuildHasher, RandomState};
use std::time::Duration;
use survey::DeploymentKind;

/// The IO timeout. It is long because a large value or FLUSHALL can be slow.
const TIMEOUT: Duration = Duration::from_secs(60);
const REPLICA_WAIT_MS: &str = "5000";

pub(super) struct TargetMaster {
    pub client: Client,
    /// The INFO reply from when the connection was opened.
    pub info: InfoReply,
    pub slots: SlotSet,
    pub recipient: TargetServer,
    /// Whether the restore writes to this master.
    pub is_claimed: bool,
    /// How far a restore may exceed this master's `maxmemory`. `None` if RESTORE-STATE is unsupported or denied.
    pub claimable_bytes: Option<u64>,
    /// The checkpoint that RESTORE-STATE GET returned when the connection was opened.
    pub checkpoint: Option<RestoreCheckpoint>,
    /// How far the master's clock is ahead of the local clock.
    ahead_ms: i64,
    db: u64,
}

impl TargetMaster {
    fn connect(address: &Address, slots: &[SlotRange], auth: &ConnectConfig) -> Result<TargetMaster, Error> {
        let mut client = Client::open(address, auth)?;
        let info = client.info()?;
        check_is_master(address, &info)?;
        let ahead_ms = client.time_us()?.map_or(0, |us| (us / 1000) as i64 - unix_ms());
        client.set_timeout(Some(TIMEOUT))?;
        // Disable client eviction, because a large value can exceed `maxmemory-clients`. The user may lack permission.
        drop(client.ask(&["CLIENT", "NO-EVICT", "ON"])?);
        let state = if info.is_balas() { client.ask(&["RESTORE-STATE", "GET"])?.ok() } else { None };
        let told = |name| field(state.as_ref()?, name);
        Ok(TargetMaster {
            is_claimed: true,
            claimable_bytes: told("claimable-bytes").and_then(Value::integer).map(i64::unsigned_abs),
            checkpoint: told("note")
                .and_then(Value::bytes)
                .map(|note| serde_json::from_slice(note).unwrap_or_default()),
            recipient: recipient(address, &info)?,
            client,
            info,
            slots: SlotSet::of(slots.iter().copied()),
            ahead_ms,
            db: 0,
        })
    }

    pub(super) fn has_state(&self) -> bool {
        self.claimable_bytes.is_some()
    }

    fn claim(&mut self, slots: &SlotSet, run: Option<&str>, room: &MemoryAllowance) -> Result<(), Error> {
        self.is_claimed = self.slots.count_common(slots) > 0;
        if let Some(run) = run.filter(|_| self.is_claimed && self.has_state()) {
            let bytes = room.spare_bytes(self).to_string();
            self.client.request(&["RESTORE-STATE", "CLAIM", run, &bytes])?;
        }
        Ok(())
    }

    pub(super) fn address(&self) -> &Address {
        self.client.address()
    }

    /// Returns the lowest limit on command size, in bytes, and the name of the directive that sets it.
    pub(super) fn command_limit(&mut self) -> Refusable<(u64, &'static str)> {
        let mut lowest = (u64::MAX, "");
        for name in ["proto-max-bulk-len", "client-query-buffer-limit"] {
            match self.client.config_get(name)? {
                Ok(value) => {
                    lowest =
                        lowest.min((value.and_then(|value| value.parse().ok()).unwrap_or(u64::MAX), name))
                }
                Err(refusal) => return Ok(Err(refusal)),
            }
        }
        Ok(Ok(lowest))
    }

    /// Returns the Unix time according to the master's clock.
    pub(super) fn now_ms(&self) -> i64 {
        unix_ms() + self.ahead_ms
    }

    /// Selects a database. Waits for the reply, so that a failed SELECT cannot send keys to the wrong database.
    pub(super) fn select(&mut self, db: u64) -> Result<(), Error> {
        if db != self.db {
            self.client.request(&["SELECT", &db.to_string()])?;
            self.db = db;
        }
        Ok(())
    }

    pub(super) fn write(&mut self, bytes: &[u8]) -> Result<(), Error> {
        self.client.connection().write(bytes).map_err(|error| error.at(self.address()).into())
    }

    /// Runs `command` once for each key that matches `keys`, with the key as the last argument. Skips `CHECKPOINT_KEY`,
    /// which stores the restore's own progress. `take` receives the database, the key and the reply.
    pub(super) fn call_for_keys(
        &mut self,
        keys: &KeySelection,
        command: &[&[u8]],
        mut take: impl FnMut(u64, &[u8], Value),
    ) -> Result<(), Error> {
        let info = self.client.info()?;
        let pattern = keys.pattern.as_deref().unwrap_or(b"*");
        let has_keys = |db: &u64| keys.db.is_none_or(|own| own == *db) && !keys.slots.is_empty();
        for db in info.databases().map(|(db, _)| db).filter(has_keys) {
            self.select(db)?;
            let mut cursor = Some(b"0".to_vec());
            while let Some(at) = cursor {
                let reply =
                    self.client.request(&[&b"SCAN"[..], &at[..], b"MATCH", pattern, b"COUNT", b"1000"])?;
                let [next, found] = reply.items() else {
                    return Err(Error::refused(self.address(), "sent an invalid reply to SCAN"));
                };
                let mut found: Vec<&[u8]> = found.items().iter().filter_map(Value::bytes).collect();
                found.retain(|key| {
                    keys.slots.contains(&Slot::of(key).get()) && (db, *key) != (0, CHECKPOINT_KEY)
                });
                let mut commands = Vec::new();
                found
                    .iter()
                    .for_each(|key| write_command(&mut commands, [command, &[key]].concat().into_iter()));
                self.write(&commands)?;
                found.iter().try_for_each(|key| self.reply().map(|reply| take(db, key, reply)))?;
                cursor = Some(next.text().into_bytes()).filter(|next| next != b"0");
            }
        }
        Ok(())
    }

    /// Waits briefly for the replicas to catch up, so that they do not fall far enough behind to need a full sync.
    pub(super) fn wait_for_replicas(&mut self) -> Result<(), Error> {
        let count = online_replicas(&self.client.info_section("replication")?).len().to_string();
        match self.client.request(&["WAIT", &count, REPLICA_WAIT_MS]).map_err(Error::from) {
            Err(error) if !error.is_reply() => Err(error),
            _ => Ok(()),
        }
    }

    /// Reads one reply, converting an error reply to `Err`.
    pub(super) fn reply(&mut self) -> Result<Value, Error> {
        Ok(self.client.reply()?)
    }
}

fn recipient(address: &Address, info: &InfoReply) -> Result<TargetServer, Error> {
    if info.is_balas() {
        return Ok(TargetServer::Balas);
    }
    let (fork, version) = match info.text("valkey_version") {
        "" => (ServerFamily::Redis, info.text("redis_version")),
        version => (ServerFamily::Valkey, version),
    };
    let is_recent = version.split('.').next().and_then(|major| major.parse::<u32>().ok()) >= Some(7);
    let dialect = Dialect::of_server(fork, version.as_bytes()).filter(|_| is_recent);
    dialect
        .map(TargetServer::Stock)
        .ok_or_else(|| Error::Usage(format!("{address} is not Balas, Valkey or Redis 7 or later")))
}

/// A batch that has been sent, but whose replies have not been read yet.
pub(super) struct SentBatch {
    /// For each master, the indexes of the commands sent to it.
    commands: Result<Vec<Vec<usize>>, Error>,
}

pub(super) struct RestoreTarget {
    pub deployment: Deployment,
    pub masters: Vec<TargetMaster>,
    /// For each slot, its owner's index in `masters`.
    owners: Vec<Option<usize>>,
    pub timeout: RetryDeadline,
    /// The highest replica count seen on any master during this run.
    pub replicas_seen: usize,
    pub without_slots: Vec<Address>,
    /// The slots whose masters must not have lost keys in a restart.
    guarded: SlotSet,
    /// The run IDs of the masters that are known not to have lost keys in a restart.
    complete_masters: Vec<String>,
    /// The slots being restored. Every reconnect sends their masters RESTORE-STATE CLAIM, with the ID in `run` and the
    /// allowance in `room`. `run` is `None` for a dry run.
    slots: SlotSet,
    run: Option<String>,
    pub room: MemoryAllowance,
}

impl RestoreTarget {
    /// Connects to the masters. Fails immediately if the target is not ready.
    pub(super) fn open(deployment: Deployment, wait_s: u32) -> Result<RestoreTarget, Error> {
        let mut target = RestoreTarget {
            deployment,
            masters: Vec::new(),
            owners: Vec::new(),
            timeout: RetryDeadline::new(wait_s),
            replicas_seen: 0,
            without_slots: Vec::new(),
            guarded: SlotSet::default(),
            complete_masters: Vec::new(),
            slots: SlotSet::all(),
            run: None,
            room: MemoryAllowance::default(),
        };
        target.connect()?;
        Ok(target)
    }

    /// Fails, now and at each reconnect, if a master of `slots` may have restarted without keys. A write would make its
    /// replica discard them.
    pub(super) fn guard(&mut self, slots: SlotSet) -> Result<(), Error> {
        self.guarded = slots;
        self.require_complete_masters()
    }

    /// Checks each process only once, because a master that `--replace` has emptied looks like a restarted one.
    fn require_complete_masters(&mut self) -> Result<(), Error> {
        let auth = with_short_timeout(self.auth());
        for TargetMaster { client, info, slots, .. } in &mut self.masters {
            let run_id = info.run_id().to_owned();
            if slots.count_common(&self.guarded) > 0 && !self.complete_masters.contains(&run_id) {
                restarted::require_complete(client, info, &auth)?;
                self.complete_masters.push(run_id);
            }
        }
        Ok(())
    }

    /// Claims the masters of `slots`, first waiting for any other restore to release them.
    pub(super) fn claim(&mut self, slots: SlotSet, is_dry_run: bool) -> Result<(), Error> {
        self.guard(slots.clone())?;
        let run = (!is_dry_run).then(|| RandomState::new().hash_one(unix_ms()).to_string());
        self.retry(|RestoreTarget { masters, room, .. }| {
            masters.iter_mut().try_for_each(|master| match master.claim(&slots, run.as_deref(), room) {
                Err(Error::Node(error)) if error.cause.code() == "RESTORING" => {
                    Err(Error::not_ready(master.address(), format!("is busy: {}", error.cause)))
                }
                claimed => claimed,
            })
        })?;
        self.slots = slots;
        self.run = run;
        self.reconnect()
    }

    /// Changes how far the claimed masters may exceed `maxmemory`.
    pub(super) fn allow(&mut self, room: MemoryAllowance) -> Result<(), Error> {
        self.room = room;
        self.reconnect()
    }

    pub(super) fn claimed(&mut self) -> impl Iterator<Item = &mut TargetMaster> {
        self.masters.iter_mut().filter(|master| master.is_claimed)
    }

    /// Whether the checkpoint must be stored in a key, because a master lacks RESTORE-STATE.
    pub(super) fn needs_key(&self) -> bool {
        self.masters.iter().any(|master| master.is_claimed && !master.has_state())
    }

    /// Connects to the masters. The old connections stay open until the new ones have taken over the claims, so that no
    /// other restore can start in between. If a server refuses a second connection, the old ones are closed first.
    fn connect(&mut self) -> Result<(), Error> {
        match self.connect_beside() {
            Err(Error::Node(error)) if error.cause.code() == "ERR" && !self.masters.is_empty() => {
                self.masters.clear();
                self.connect_beside()
            }
            connected => connected,
        }
    }

    fn connect_beside(&mut self) -> Result<(), Error> {
        let ShardLayout { shards, view } = self.deployment.layout()?;
        self.masters = in_parallel(&shards, |shard| {
            let mut master = TargetMaster::connect(&shard.master, &shard.slots, self.deployment.auth())?;
            master.claim(&self.slots, self.run.as_deref(), &self.room).map(|()| master)
        })?;
        let nodes = view.iter().flat_map(|view| view.members());
        self.without_slots = nodes
            .filter(|node| node.is("master") && node.slots.is_empty())
            .map(|node| node.address.clone())
            .collect();
        let replicas = self.masters.iter().map(|master| online_replicas(&master.info).len());
        self.replicas_seen = replicas.fold(self.replicas_seen, usize::max);
        self.owners = vec![None; SLOT_COUNT];
        for (number, shard) in shards.iter().enumerate() {
            shard
                .slots
                .iter()
                .flat_map(|range| range.slots())
                .for_each(|slot| self.owners[usize::from(slot)] = Some(number));
        }
        self.require_complete_masters()
    }

    /// Rediscovers the masters, reconnects, and refreshes their INFO.
    pub(super) fn reconnect(&mut self) -> Result<(), Error> {
        self.connect().or_else(|error| self.recover(error))?;
        self.timeout.renew();
        Ok(())
    }

    /// Waits and reconnects after `error`. Fails if the error is permanent or has lasted too long.
    fn recover(&mut self, mut error: Error) -> Result<(), Error> {
        loop {
            self.timeout.wait(error)?;
            match self.connect() {
                Ok(()) => return Ok(()),
                Err(next) => error = next,
            }
        }
    }

    /// Runs `step`, reconnecting and retrying after transient errors until the timeout expires.
    pub(super) fn retry<T>(
        &mut self,
        mut step: impl FnMut(&mut RestoreTarget) -> Result<T, Error>,
    ) -> Result<T, Error> {
        loop {
            match step(self) {
                Ok(result) => {
                    self.timeout.renew();
                    return Ok(result);
                }
                Err(error) => self.recover(error)?,
            }
        }
    }

    pub(super) fn owner_of(&self, slot: Slot) -> Result<usize, Error> {
        let unowned = || Error::not_ready(&self.deployment.seed, format!("knows no master for slot {slot}"));
        self.owners[slot.index()].ok_or_else(unowned)
    }

    /// Returns the Unix time of the master whose clock is furthest ahead.
    pub(super) fn now_ms(&self) -> i64 {
        self.masters.iter().map(TargetMaster::now_ms).max().unwrap_or_else(unix_ms)
    }

    /// Returns the total key count as of the last reconnect.
    pub(super) fn keys(&self) -> u64 {
        self.keys_in(None)
    }

    /// Like [`RestoreTarget::keys`], but counts only the database `wanted`, if specified.
    pub(super) fn keys_in(&self, wanted: Option<u64>) -> u64 {
        let databases = self.masters.iter().flat_map(|master| master.info.databases());
        databases.filter(|(db, _)| wanted.is_none_or(|wanted| wanted == *db)).map(|(_, keys)| keys).sum()
    }

    pub(super) fn auth(&self) -> &ConnectConfig {
        self.deployment.auth()
    }

    pub(super) fn is_cluster(&self) -> bool {
        self.deployment.kind == DeploymentKind::Cluster
    }

    pub(super) fn run_ids(&self) -> Vec<String> {
        self.masters.iter().map(|master| master.info.run_id().to_owned()).collect()
    }

    pub(super) fn has_masters(&self, run_ids: &[String]) -> bool {
        let present = self.run_ids();
        run_ids.iter().all(|id| present.contains(id))
    }

    pub(super) fn check_no_open_slots(&mut self) -> Result<(), Error> {
        let mut masters = self.masters.iter_mut().filter(|_| self.deployment.kind == DeploymentKind::Cluster);
        masters.try_for_each(|master| {
            view_of(&mut master.client).and_then(|view| check_no_open_slot(master.address(), &view))
        })
    }

    pub(super) fn wait_for_replicas(&mut self) -> Result<(), Error> {
        self.retry(|target| in_parallel(&mut target.masters, TargetMaster::wait_for_replicas).map(drop))
    }

    /// Runs the commands and returns their replies, retrying after transient errors.
    pub(super) fn exchange(&mut self, batch: &CommandBatch) -> Result<Vec<Value>, Error> {
        let sent = self.send(batch);
        self.complete(batch, sent)
    }

    /// Sends the commands without waiting for replies. The next call must be [`RestoreTarget::complete`], which reads the
    /// replies and handles any send error.
    pub(super) fn send(&mut self, batch: &CommandBatch) -> SentBatch {
        SentBatch { commands: self.send_some(batch, 0..batch.len()) }
    }

    fn send_some(
        &mut self,
        batch: &CommandBatch,
        numbers: impl Iterator<Item = usize>,
    ) -> Result<Vec<Vec<usize>>, Error> {
        let mut by_master = vec![Vec::new(); self.masters.len()];
        for number in numbers {
            by_master[self.owner_of(batch.slot(number))?].push(number);
        }
        for (master, numbers) in
            self.masters.iter_mut().zip(&by_master).filter(|(_, numbers)| !numbers.is_empty())
        {
            master.select(batch.db)?;
            master.write(&batch.select(numbers))?;
        }
        Ok(by_master)
    }

    pub(super) fn complete(
        &mut self,
        batch: &CommandBatch,
        mut sent: SentBatch,
    ) -> Result<Vec<Value>, Error> {
        let mut replies = vec![None; batch.len()];
        while let Err(error) = sent.commands.and_then(|commands| self.receive(&commands, &mut replies)) {
            self.recover(error)?;
            let open = (0..replies.len()).filter(|&number| replies[number].is_none());
            sent = SentBatch { commands: self.send_some(batch, open) };
        }
        self.timeout.renew();
        Ok(replies.into_iter().flatten().collect())
    }

    /// Reads all replies. Stops early on a permanent error or a connection failure.
    fn receive(&mut self, commands: &[Vec<usize>], replies: &mut [Option<Value>]) -> Result<(), Error> {
        let mut outcome = Ok(());
        for (master, numbers) in self.masters.iter_mut().zip(commands) {
            for &number in numbers {
                match master.reply() {
                    Ok(reply) => {
                        replies[number] = Some(reply);
                        self.timeout.renew();
                    }
                    // The key of a BLESS has expired since its RESTORE.
                    Err(Error::Node(error)) if error.cause.is_no_such_key() => {
                        replies[number] = Some(Value::Integer(0))
                    }
                    Err(error) if error.is_reply() && error.is_temporary() => outcome = Err(error),
                    Err(error) => return Err(error),
                }
            }
        }
        outcome
    }
}
