//! A simulated Balas server: its role, its data, its directory, and its reply to INFO.

use super::data::{Data, Writes};
use super::single_failure::Roster;
use super::world::Host;
use crate::{Address, Group, MonitoredServerStatus, SentinelWatch, StartRole};
use recovery::sim::{SimulatedServer, StartAs};
use recovery::{Event, Facts, FileFacts, Provenance, Run, Startup, StartupFiles};

/// The connection of a replica to its master.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Link {
    /// Connected to a process on `host`. `started` identifies that process by the number of earlier processes on the
    /// host.
    Up { host: Host, started: u32 },
    /// Disconnected. `was_in_sync` means that the replica had received all writes when the link went down.
    Down { since_ms: i64, was_in_sync: bool },
}

/// The state of a server's data directory at startup.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Dir {
    /// An AOF has all writes.
    Intact,
    /// An RDB file lacks this many of the most recent writes.
    Behind(u64),
    /// The directory survives but holds no dataset.
    WithoutData,
    Lost,
}

pub(super) struct Server {
    pub run_id: String,
    pub started_ms: i64,
    /// The master of this replica. `None` if this is a master.
    pub master: Option<Address>,
    /// The earlier values of `master`, for restarts with an old configuration file.
    pub old_masters: Vec<Option<Address>>,
    pub link: Link,
    pub priority: i64,
    /// Whether `masterauth` is set. Without it, this server cannot sync from a master.
    pub can_log_in: bool,
    pub data: Data,
    pub process: SimulatedServer,
    pub watch: SentinelWatch,
    /// The group that the next process belongs to from its start.
    pub group: Option<Group>,
    pub waits_for_replicas: bool,
    pub roster: Roster,
    /// When this replica's master shut down cleanly.
    pub master_stopped_ms: Option<i64>,
}

impl Server {
    pub(super) fn new(host: Host, master: Option<Address>) -> Server {
        Server {
            run_id: String::new(),
            started_ms: 0,
            master,
            old_masters: Vec::new(),
            link: Link::Down { since_ms: 0, was_in_sync: false },
            priority: 100,
            can_log_in: true,
            data: Data::EMPTY,
            process: SimulatedServer::new(
                String::new(),
                host,
                false,
                Facts { has_aof: true, ..Facts::default() },
            ),
            watch: SentinelWatch::new(None),
            group: None,
            waits_for_replicas: false,
            roster: Roster::default(),
            master_stopped_ms: None,
        }
    }

    /// Starts a new process, in the role given by `self.master`.
    pub(super) fn start(
        &mut self,
        run_id: String,
        address: &Address,
        now_ms: i64,
        dir: Dir,
        writes: &Writes,
    ) {
        self.data = match dir {
            Dir::Intact => self.data,
            Dir::Behind(count) => writes.before(self.data, count),
            Dir::WithoutData | Dir::Lost => Data::EMPTY,
        };
        let (process, offset) = (&mut self.process, writes.offset(self.data));
        let files = match dir {
            Dir::Intact => process.aof_at(offset),
            Dir::Behind(_) => {
                StartupFiles::Dump { point: process.point_at(offset), provenance: Provenance::Unknown }
            }
            Dir::WithoutData | Dir::Lost => StartupFiles::Missing,
        };
        process.record.take_if(|_| dir == Dir::Lost);
        process.name = address.to_string();
        (process.facts.now_ms, process.facts.wall_ms) = (now_ms, now_ms);
        let master = self.master.as_ref().map(Address::to_string);
        let role = master.as_deref().map_or(StartAs::Master, StartAs::ReplicaOf);
        process.start(role, &Startup { files, ..Startup::default() }, self.data != Data::EMPTY);
        process.facts.offset = offset;
        process.facts.run = Run::of(&run_id).expect("a run ID");
        self.watch = SentinelWatch::new(process.facts.rules);
        self.group.iter().for_each(|group| self.watch.join(group));
        self.watch.set_waits_for_replicas(self.waits_for_replicas);
        self.roster = Roster::default();
        self.watch.loaded(now_ms, StartRole::of(&process.recovery));
        self.link = Link::Down { since_ms: now_ms, was_in_sync: false };
        (self.run_id, self.started_ms) = (run_id, now_ms);
    }

    fn facts(&self, now_ms: i64) -> Facts {
        Facts {
            now_ms,
            wall_ms: now_ms,
            rules: self.watch.restart_rules(),
            is_confirmed: !self.watch.is_unconfirmed(),
            has_waited: self.watch.has_waited(),
            ..self.process.facts
        }
    }

    /// Returns the process, with current facts.
    pub(super) fn at(&mut self, now_ms: i64) -> &mut SimulatedServer {
        self.process.facts = self.facts(now_ms);
        &mut self.process
    }

    pub(super) fn save_record(&mut self, now_ms: i64) {
        self.at(now_ms).save_record(FileFacts::default());
    }

    /// Handles SLAVEOF from a Sentinel.
    pub(super) fn replicate(&mut self, master: Option<Address>, now_ms: i64) {
        self.watch.role_was_set();
        if self.master != master {
            let name = master.as_ref().map(Address::to_string);
            self.at(now_ms).step(match &name {
                Some(master) => Event::Followed { master, is_successor: true, heard_ms: now_ms },
                None => Event::Promoted { heard_ms: now_ms, timeout_ms: 0 },
            });
            self.old_masters.push(std::mem::replace(&mut self.master, master));
            self.link = Link::Down { since_ms: now_ms, was_in_sync: false };
        }
        if self.master.is_none() {
            self.at(now_ms).step(Event::Elected);
        }
    }

    pub(super) fn replid(&self) -> &str {
        &self.process.recovery.history().ids.replid
    }

    pub(super) fn master_lost_data(&self) -> bool {
        self.process.recovery.refused().is_some()
    }

    pub(super) fn is_linked(&self) -> bool {
        matches!(self.link, Link::Up { .. })
    }

    pub(super) fn accepts_writes(&self, now_ms: i64) -> bool {
        self.master.is_none() && now_ms >= self.watch.holds_until_ms()
    }

    pub(super) fn watch_state(&self, now_ms: i64) -> MonitoredServerStatus {
        let mut watch_state =
            self.watch.state(now_ms, self.process.record.as_ref().and_then(|record| record.rules));
        watch_state.allows_fast_failover &= self.can_log_in;
        watch_state.describe_dataset(&self.process.recovery, &self.facts(now_ms), false);
        if let Link::Down { since_ms, was_in_sync: true } = self.link
            && self.master_stopped_ms.is_none_or(|at_ms| !self.watch.is_in_grace_period(now_ms - at_ms))
        {
            watch_state.stream_ended_ms = Some(now_ms - since_ms);
        }
        watch_state
    }

    pub(super) fn info(&self, now_ms: i64, replicas: &[Address]) -> String {
        let (offset, ids) = (self.process.facts.offset, &self.process.recovery.history().ids);
        let mut lines = vec![
            format!("run_id:{}", self.run_id),
            format!("uptime_in_seconds:{}", (now_ms - self.started_ms) / 1000),
            format!("role:{}", if self.master.is_none() { "master" } else { "slave" }),
            format!("master_replid:{}\nmaster_repl_offset:{offset}", ids.replid),
            format!("master_replid2:{}\nsecond_repl_offset:{}", ids.replid2, ids.second_offset),
            format!("{}:{}", MonitoredServerStatus::FIELD, self.watch_state(now_ms).for_sentinel(None)),
            format!("group_lineage:{}", self.process.recovery.lineage(&self.facts(now_ms))),
            format!("db0:keys={offset}"),
            format!("waiting_replicas:{}", Address::list(self.watch.waiting(now_ms)).unwrap_or_default()),
        ];
        if let Some(Address { host, port }) = &self.master {
            lines.push(format!("master_host:{host}\nmaster_port:{port}\nslave_repl_offset:{offset}"));
            lines.push(format!(
                "slave_priority:{}\nmaster_lost_data:{}",
                self.priority,
                u8::from(self.master_lost_data())
            ));
            lines.push(match self.link {
                Link::Up { .. } => "master_link_status:up".to_owned(),
                Link::Down { since_ms, .. } => {
                    format!("master_link_down_since_seconds:{}", (now_ms - since_ms) / 1000)
                }
            });
        }
        for (at, Address { host, port }) in replicas.iter().enumerate() {
            lines.push(format!("slave{at}:ip={host},port={port},state=online,offset=0,lag=0"));
        }
        lines.join("\n")
    }
}
