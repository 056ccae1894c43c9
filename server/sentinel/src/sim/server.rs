//! A simulated Balas server: its role, its data, its directory, and its reply to INFO.

use super::data::{Data, Writes};
use super::world::Host;
use crate::{Address, MonitoredServerStatus, PLANNED_START_MS, RestartRules, SentinelWatch, StartRole};
use protocol::lineage::{Lineage, LineageTerm};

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
    Intact,
    /// The files lack this many of the most recent writes.
    Behind(u64),
    /// The directory survives but holds no dataset, because persistence is disabled.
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
    pub replid: String,
    /// The previous replication ID, and the dataset at the time the ID changed.
    pub previous: Option<(String, Data)>,
    pub lineage: Lineage,
    /// When the current term (the latest entry in `lineage`) stops being provisional.
    pub settle_ms: Option<i64>,
    /// Whether the dataset comes from this replication group, and the server has not been told to discard it.
    pub has_history: bool,
    pub master_lost_data: bool,
    pub watch: SentinelWatch,
    /// The restart rules saved in the data directory.
    pub saved: Option<RestartRules>,
    /// Whether this server was a master before a restart, and has not accepted another server as its master since.
    pub was_master: bool,
    /// The state of the data directory when this process started.
    pub dir: Dir,
    /// Whether the previous process shut down cleanly.
    pub was_stopped: bool,
    /// When this replica's master shut down cleanly.
    pub master_stopped_ms: Option<i64>,
}

fn start_role(master: &Option<Address>) -> StartRole {
    if master.is_some() { StartRole::Replica } else { StartRole::Master { candidates: None } }
}

impl Server {
    pub(super) fn new(run_id: String, master: Option<Address>, now_ms: i64) -> Server {
        let mut watch = SentinelWatch::new(None);
        watch.loaded(now_ms, start_role(&master));
        Server {
            lineage: Lineage { terms: vec![LineageTerm::new(&run_id, 0)], ..Lineage::default() },
            replid: run_id.clone(),
            run_id,
            started_ms: now_ms,
            was_master: false,
            dir: Dir::Intact,
            was_stopped: false,
            master_stopped_ms: None,
            master,
            old_masters: Vec::new(),
            link: Link::Down { since_ms: now_ms, was_in_sync: false },
            priority: 100,
            can_log_in: true,
            data: Data::EMPTY,
            previous: None,
            settle_ms: None,
            has_history: false,
            master_lost_data: false,
            watch,
            saved: None,
        }
    }

    /// Starts a new process, in the role given by `self.master`.
    pub(super) fn restart(&mut self, run_id: String, now_ms: i64, dir: Dir, writes: &Writes) {
        self.data = match dir {
            Dir::Intact => self.data,
            Dir::Behind(count) => writes.before(self.data, count),
            Dir::WithoutData | Dir::Lost => Data::EMPTY,
        };
        self.lineage = self.lineage(writes);
        if self.data == Data::EMPTY {
            (self.replid, self.previous, self.lineage) = (run_id.clone(), None, Lineage::default());
        } else if self.master.is_none() {
            self.begin_history(run_id.clone());
        }
        if self.replid == run_id {
            self.lineage.push(LineageTerm::provisional(&run_id, 0));
        }
        (self.has_history, self.settle_ms) = (self.data != Data::EMPTY, None);
        self.saved = self.saved.filter(|_| dir != Dir::Lost);
        self.was_master &= dir != Dir::Lost;
        self.dir = dir;
        self.watch = SentinelWatch::new(self.saved);
        self.watch.loaded(now_ms, start_role(&self.master));
        self.link = Link::Down { since_ms: now_ms, was_in_sync: false };
        (self.run_id, self.started_ms, self.master_lost_data) = (run_id, now_ms, false);
    }

    /// Handles SLAVEOF from a Sentinel. `replid` becomes the new replication ID if the server is promoted.
    pub(super) fn replicate(
        &mut self,
        master: Option<Address>,
        replid: String,
        now_ms: i64,
        writes: &Writes,
    ) {
        self.watch.role_was_set();
        if self.master != master {
            self.has_history |= self.master.is_none();
            self.old_masters.push(std::mem::replace(&mut self.master, master));
            (self.link, self.master_lost_data) = (Link::Down { since_ms: now_ms, was_in_sync: false }, false);
            if self.master.is_none() {
                self.lineage = self.lineage(writes);
                self.lineage.push(LineageTerm::new(&replid, 0));
                self.begin_history(replid);
            }
        }
        if self.master.is_none() || self.settle_ms.take().is_some() {
            self.lineage.settle();
        }
    }

    pub(super) fn lineage(&self, writes: &Writes) -> Lineage {
        // As in the real server, `has_keys` ignores the keys written to a master that restarted empty, as long as its
        // history is provisional.
        let has_keys = self.data != Data::EMPTY && self.lineage.terms.iter().any(|term| !term.is_provisional);
        let mut lineage = Lineage { has_keys, ..self.lineage.clone() };
        lineage.terms.last_mut().into_iter().for_each(|term| term.end = writes.offset(self.data));
        lineage
    }

    fn begin_history(&mut self, replid: String) {
        self.previous = Some((std::mem::replace(&mut self.replid, replid), self.data));
    }

    pub(super) fn is_linked(&self) -> bool {
        matches!(self.link, Link::Up { .. })
    }

    pub(super) fn accepts_writes(&self, now_ms: i64) -> bool {
        self.master.is_none() && now_ms >= self.watch.holds_until_ms()
    }

    pub(super) fn watch_state(&self, now_ms: i64, writes: &Writes) -> MonitoredServerStatus {
        let mut watch_state = self.watch.state(now_ms, self.saved);
        watch_state.allows_fast_failover &= self.can_log_in;
        watch_state.may_lack_data =
            self.master.is_none() && self.lineage.terms.iter().all(|term| term.is_provisional);
        watch_state.started_empty = watch_state.may_lack_data;
        watch_state.was_master = self.was_master && self.master.is_some();
        watch_state.may_lack_data |= watch_state.was_master && self.dir != Dir::Intact;
        watch_state.is_planned_start = self.was_stopped && now_ms - self.started_ms < PLANNED_START_MS;
        watch_state.offset = writes.offset(self.data);
        if let Link::Down { since_ms, was_in_sync: true } = self.link
            && self.master_stopped_ms.is_none_or(|at_ms| !self.watch.is_in_grace_period(now_ms - at_ms))
        {
            watch_state.stream_ended_ms = Some(now_ms - since_ms);
        }
        watch_state
    }

    pub(super) fn info(&self, now_ms: i64, writes: &Writes, replicas: &[Address]) -> String {
        let offset = writes.offset(self.data);
        let mut lines = vec![
            format!("run_id:{}", self.run_id),
            format!("uptime_in_seconds:{}", (now_ms - self.started_ms) / 1000),
            format!("role:{}", if self.master.is_none() { "master" } else { "slave" }),
            format!("master_replid:{}\nmaster_repl_offset:{offset}", self.replid),
            format!(
                "{}:{}",
                MonitoredServerStatus::FIELD,
                self.watch_state(now_ms, writes).for_sentinel(None)
            ),
            format!("db0:keys={offset}"),
            format!("waiting_replicas:{}", Address::list(self.watch.waiting(now_ms)).unwrap_or_default()),
        ];
        if let Some((replid, data)) = &self.previous {
            lines.push(format!("master_replid2:{replid}\nsecond_repl_offset:{}", writes.offset(*data) + 1));
        }
        if let Some(Address { host, port }) = &self.master {
            lines.push(format!("master_host:{host}\nmaster_port:{port}\nslave_repl_offset:{offset}"));
            lines.push(format!(
                "slave_priority:{}\nmaster_lost_data:{}",
                self.priority,
                u8::from(self.master_lost_data)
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
