//! Models the server side of atomic slot migrations: the connection between source and target, timeouts and key
//! deletion. Slots migrate in fixed groups called *parcels*.
//!
//! ```text
//!  source ── Establish, Data…, Paused ──▶ target
//!         ◀─ RequestFailover ────────────
//!         ── Granted ───────────────────▶ waits for its replicas
//! ```

use super::net::Host;
use super::parcels::{PARCELS, Version, parcels_in, slots_of};
use super::world::World;
use crate::{MigrationId, SlotSet, SlotTransfer, TransferStage};
use std::collections::VecDeque;

/// The source gives up this long after pausing commands for the migrating slots.
const HOLD_MS: i64 = 5000;
/// Each side gives up after this time without a message.
const SILENCE_MS: i64 = 8000;
const SOURCE: usize = 0;
const TARGET: usize = 1;

#[derive(Clone, Copy)]
enum Message {
    Establish,
    Accepted,
    Data(usize, Version),
    Paused,
    RequestFailover,
    Granted,
    Closed,
}

/// One end of a migration's connection.
struct Side {
    host: Host,
    is_open: bool,
    heard_ms: i64,
    /// The messages in flight to this side, with their earliest arrival times.
    inbox: VecDeque<(i64, Message)>,
}

/// A migration, as its two servers see it.
pub(super) struct Job {
    name: MigrationId,
    slots: SlotSet,
    sides: [Side; 2],
    /// When the snapshot is complete.
    copied_ms: Option<i64>,
    sent: [Option<Version>; PARCELS],
    held_ms: Option<i64>,
    /// The number of writes in the target's log when `Granted` arrived.
    granted_writes: Option<usize>,
}

impl World {
    /// Tries to start migrating one or all of a master's parcels to a random node.
    pub(super) fn start_migration(&mut self) {
        let (first, target) = (self.rng.usize(..PARCELS), self.rng.usize(..self.nodes.len()));
        let Some(source) = (0..self.nodes.len()).find(|host| self.serves_parcel(*host, first)) else {
            return;
        };
        let takes_all = self.rng.bool();
        let is_moved = |parcel: &usize| *parcel == first || takes_all && self.serves_parcel(source, *parcel);
        let side = |host| Side { host, is_open: true, heard_ms: self.now_ms, inbox: VecDeque::new() };
        let mut job = Job {
            slots: (0..PARCELS).filter(is_moved).flat_map(slots_of).collect(),
            sides: [side(source), side(target)],
            name: MigrationId::random(&mut self.rng),
            copied_ms: None,
            sent: [None; PARCELS],
            held_ms: None,
            granted_writes: None,
        };
        if self.begin(&job, SOURCE, TransferStage::Exporting) {
            self.trace(source, &format!("sends {} to node {target}: {}", job.slots.text(","), job.name));
            self.post(&mut job, TARGET, Message::Establish);
            self.jobs.push(job);
        }
    }

    fn begin(&mut self, job: &Job, side: usize, stage: TransferStage) -> bool {
        let peer = self.nodes[job.sides[1 - side].host].id;
        let transfer =
            SlotTransfer { name: job.name, stage, peer, has_stock_peer: false, slots: job.slots.clone() };
        self.call(job.sides[side].host, |machine, cx| machine.begin_transfer(cx, transfer).is_ok())
            == Some(true)
    }

    /// Sends a message to the side `to`. Control messages are occasionally delayed by several seconds.
    fn post(&mut self, job: &mut Job, to: usize, message: Message) {
        let is_late = !matches!(message, Message::Data(..)) && self.rng.u8(..60) == 0;
        let delay_ms = if is_late { self.rng.i64(0..SILENCE_MS) } else { self.delay() };
        job.sides[to].inbox.push_back((self.now_ms + delay_ms, message));
    }

    /// Closes a server's migration connections when its role changes or its process exits. The peers see the close only
    /// if `is_noticed` is set.
    pub(super) fn close_jobs(&mut self, host: Host, is_noticed: bool) {
        for job in &mut self.jobs {
            let Some(side) = job.sides.iter().position(|side| side.host == host && side.is_open) else {
                continue;
            };
            job.sides[side].is_open = false;
            job.sides[1 - side].inbox.extend(is_noticed.then_some((self.now_ms, Message::Closed)));
        }
    }

    /// Whether the deliberate `resumes_on_timer` bug makes this source serve a paused parcel again, because `HOLD_MS`
    /// has elapsed.
    pub(super) fn has_resumed(&self, host: Host, parcel: usize) -> bool {
        let is_over = |job: &Job| {
            job.sides[SOURCE].host == host
                && job.sent[parcel].is_some()
                && job.held_ms.is_some_and(|held_ms| self.now_ms - held_ms >= HOLD_MS)
        };
        self.config.resumes_on_timer && self.jobs.iter().any(is_over)
    }

    /// Advances both sides of every migration, and cleans up after the finished ones.
    pub(super) fn drive_migrations(&mut self) {
        for mut job in std::mem::take(&mut self.jobs) {
            for side in [SOURCE, TARGET] {
                if job.sides[side].is_open
                    && self.is_awake(job.sides[side].host)
                    && !self.drive(&mut job, side)
                {
                    self.close(&mut job, side);
                }
            }
            if job.sides.iter().any(|side| side.is_open) || self.stage_at(&job, SOURCE).is_some() {
                self.jobs.push(job);
            }
        }
        for host in 0..self.nodes.len() {
            self.clean_up(host);
        }
    }

    fn stage_at(&self, job: &Job, side: usize) -> Option<(TransferStage, bool)> {
        self.machine(job.sides[side].host)?.stage_of(&job.name)
    }

    fn close(&mut self, job: &mut Job, side: usize) {
        job.sides[side].is_open = false;
        self.post(job, 1 - side, Message::Closed);
        if !matches!(self.stage_at(job, side), None | Some((TransferStage::Prepared, _))) {
            self.call(job.sides[side].host, |machine, cx| machine.give_up_transfer(cx, &job.name));
        }
    }

    /// Processes one side's incoming messages and advances its part of the migration. Returns `false` if that side
    /// should close the connection.
    fn drive(&mut self, job: &mut Job, side: usize) -> bool {
        let (from, host) = (job.sides[1 - side].host, job.sides[side].host);
        while let Some(&(at_ms, message)) = job.sides[side].inbox.front() {
            if at_ms > self.now_ms || self.network.is_blocked(from, host) {
                break;
            }
            job.sides[side].inbox.pop_front();
            job.sides[side].heard_ms = self.now_ms;
            if !self.receive(job, host, message) {
                return false;
            }
        }
        self.now_ms - job.sides[side].heard_ms < SILENCE_MS
            && if side == SOURCE { self.export(job, host) } else { self.import(job, host) }
    }

    fn receive(&mut self, job: &mut Job, host: Host, message: Message) -> bool {
        match message {
            Message::Establish if self.begin(job, TARGET, TransferStage::Importing) => {
                self.post(job, SOURCE, Message::Accepted);
            }
            Message::Accepted => job.copied_ms = Some(self.now_ms + self.rng.i64(0..200)),
            Message::Data(parcel, version)
                if matches!(self.stage_at(job, TARGET), Some((TransferStage::Importing, _))) =>
            {
                self.store(host, parcel, version);
            }
            Message::Paused => self.post(job, SOURCE, Message::RequestFailover),
            Message::RequestFailover
                if self.call(host, |machine, cx| machine.grant_slots(cx, &job.name)) == Some(true) =>
            {
                self.post(job, TARGET, Message::Granted);
            }
            Message::Granted => job.granted_writes = Some(self.nodes[host].server.writes.len()),
            _ => return false,
        }
        true
    }

    fn export(&mut self, job: &mut Job, host: Host) -> bool {
        let Some((
            stage @ (TransferStage::Exporting | TransferStage::Offered | TransferStage::Released),
            is_known,
        )) = self.stage_at(job, SOURCE)
        else {
            return false;
        };
        if let Some(held_ms) = job.held_ms {
            return self.now_ms - held_ms < HOLD_MS;
        }
        let Some(copied_ms) = job.copied_ms else { return true };
        for parcel in parcels_in(&job.slots.clone()) {
            let version = self.version_at(host, parcel);
            if job.sent[parcel].replace(version) != Some(version) {
                self.post(job, TARGET, Message::Data(parcel, version));
            }
        }
        if stage == TransferStage::Exporting && copied_ms <= self.now_ms {
            self.call(host, |machine, cx| machine.offer_slots(cx, &job.name, false));
        } else if stage == TransferStage::Offered && is_known {
            self.call(host, |machine, cx| machine.hold_slots(cx, &job.name));
            job.held_ms = Some(self.now_ms);
            self.post(job, TARGET, Message::Paused);
        }
        true
    }

    fn import(&mut self, job: &mut Job, host: Host) -> bool {
        let Some(writes) = job.granted_writes else { return true };
        let is_synchronous = self.machine(host).is_some_and(|machine| machine.commit_rule().is_some());
        if if is_synchronous { self.is_committed(host, writes) } else { self.is_replicated(host, writes) } {
            job.granted_writes = None;
            self.call(host, |machine, cx| machine.prepare_import(cx, &job.name, false));
        }
        true
    }

    /// Removes a master's completed or aborted migrations, and deletes the keys that they left in slots it does not
    /// own.
    fn clean_up(&mut self, host: Host) {
        let Some(machine) = self.machine(host).filter(|it| it.is_master() && self.is_awake(host)) else {
            return;
        };
        // Defer the cleanup: deleting keys appends to the log, which must not grow during a manual failover.
        if self.nodes[host].server.is_paused {
            return;
        }
        let is_over = |transfer: &&SlotTransfer| {
            matches!(
                machine.stage_of(&transfer.name),
                Some((
                    TransferStage::Left
                        | TransferStage::Abandoned
                        | TransferStage::Withdrawn
                        | TransferStage::Taken,
                    true
                ))
            )
        };
        for transfer in machine.transfers().filter(is_over).cloned().collect::<Vec<_>>() {
            if matches!(transfer.stage, TransferStage::Left | TransferStage::Abandoned) {
                let routes = self.nodes[host].server.routes;
                let foreign = parcels_in(&transfer.slots).filter(|parcel| !routes[*parcel].is_mine);
                self.delete_keys(host, &foreign.flat_map(slots_of).collect());
            }
            self.checker.migrations_done += usize::from(transfer.stage == TransferStage::Taken);
            self.call(host, |machine, cx| machine.end_transfer(cx, &transfer.name));
        }
    }

    /// Returns an error if a running node still has a migration in progress, or slots paused for one.
    pub(super) fn check_migrations_have_ended(&self) -> Result<(), String> {
        for host in 0..self.nodes.len() {
            let Some(machine) = self.machine(host) else { continue };
            if let Some(transfer) = machine.transfers().next() {
                return Err(format!("node {host} has the migration {transfer}"));
            }
            if self.nodes[host].server.routes.iter().any(|route| route.is_held) {
                return Err(format!("node {host} holds slots"));
            }
        }
        Ok(())
    }
}
