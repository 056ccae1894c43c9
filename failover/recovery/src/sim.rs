//! A server without IO, for the simulators. It sends the events in the same order as the real server, and makes no
//! decision of its own. The caller owns the dataset and its files, and keeps [`Facts`] current.

use crate::{
    Address, Decision, Event, Facts, FileFacts, History, Lineage, LineageTerm, Recovery, RestartRecord, Run,
    Startup, StartupFiles,
};

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct SimulatedServer {
    /// The node ID in a cluster, and otherwise the address.
    pub name: String,
    pub facts: Facts,
    pub recovery: Recovery,
    /// The record on disk.
    pub record: Option<RestartRecord>,
    /// The position of the RDB file.
    pub dump_point: Option<LineageTerm>,
    /// Makes this server's replication IDs unique.
    seed: usize,
    ids_used: usize,
}

/// The role in which a process starts.
#[derive(Clone, Copy, Debug)]
pub enum StartAs<'a> {
    Master,
    /// A cluster replica, which learns its master after loading.
    ClusterReplica,
    ReplicaOf(&'a str),
}

impl SimulatedServer {
    /// Creates a server that is not running. `seed` must differ between servers, and `facts` has its settings.
    pub fn new(name: String, seed: usize, is_cluster: bool, facts: Facts) -> SimulatedServer {
        let recovery = Recovery { is_cluster, ..Recovery::default() };
        SimulatedServer { name, facts, recovery, record: None, dump_point: None, seed, ids_used: 0 }
    }

    fn new_id(seed: usize, ids_used: &mut usize) -> String {
        *ids_used += 1;
        format!("{seed}-{ids_used}")
    }

    pub fn step(&mut self, event: Event<'_>) -> Vec<Decision> {
        let mut new_id = || Self::new_id(self.seed, &mut self.ids_used);
        let decisions = self.recovery.step(&self.facts, event, &mut new_id);
        for decision in &decisions {
            if let Decision::DumpIsAt(point) = decision {
                self.dump_point = Some(point.clone());
            }
        }
        decisions
    }

    /// Starts a process with the record on disk.
    pub fn start(&mut self, role: StartAs<'_>, startup: &Startup, has_data: bool) {
        let parse =
            |record: &RestartRecord| RestartRecord::parse(&record.to_string()).expect("a valid record");
        let last = self.record.as_ref().map(parse).unwrap_or_default();
        let master = if let StartAs::ReplicaOf(master) = role { Some(master) } else { None };
        let Facts { now_ms, wall_ms, has_aof, has_save_points, .. } = self.facts;
        let rules = last.rules;
        let (run, has_waited) = (Run((self.seed << 32 | self.ids_used) as u64), self.recovery.is_cluster);
        self.facts =
            Facts { run, now_ms, wall_ms, has_aof, has_save_points, rules, has_waited, ..Facts::default() };
        let history = History::new(Self::new_id(self.seed, &mut self.ids_used));
        self.recovery =
            Recovery::new(history, self.recovery.is_cluster, last, master.and_then(Address::parse));
        self.dump_point = None;
        if let Some(master) = master {
            self.step(Event::Followed { master, is_successor: false, heard_ms: 0 });
        }
        self.step(Event::Loading { is_replica: !matches!(role, StartAs::Master) });
        self.facts.has_data = has_data;
        self.facts.is_logging = has_aof;
        if let Some(point) = startup.files.exact_point() {
            self.facts.offset = point.end;
            self.facts.is_logging = true;
            self.step(Event::Resumed(point));
        }
        self.step(Event::Loaded(startup));
    }

    /// Applies writes that add keys, and advance the log by `bytes`.
    pub fn write(&mut self, bytes: u64) {
        self.facts.offset += if self.facts.is_logging { bytes } else { 0 };
        self.facts.changes += bytes;
        self.facts.has_data |= bytes > 0;
    }

    /// Returns the position that the dataset had at `offset`.
    pub fn point_at(&self, offset: u64) -> Option<LineageTerm> {
        if offset == self.facts.offset {
            return self.recovery.history().point(offset, self.facts.is_logging);
        }
        let terms = self.recovery.lineage(&self.facts).terms;
        terms.into_iter().find(|term| term.end >= offset).map(|term| LineageTerm::new(term.replid, offset))
    }

    /// Returns the AOF of this process, ending at `offset`.
    pub fn aof_at(&self, offset: u64) -> StartupFiles {
        StartupFiles::Aof { point: self.point_at(offset), quiet: Some(offset..offset), is_damaged: false }
    }

    /// Does the work of the `record` thread.
    pub fn save_record(&mut self, files: FileFacts) {
        if !self.recovery.history().is_discarded() {
            self.step(Event::Tick);
            let files = FileFacts { dump_point: self.dump_point.clone(), ..files };
            self.record =
                self.recovery.is_member(&self.facts).then(|| self.recovery.record(&self.facts, files));
        }
    }

    /// Records a clean shutdown, with these replicas connected.
    pub fn stop(&mut self, has_saved: bool, replicas: Vec<Address>) {
        if self.recovery.is_member(&self.facts) && !self.recovery.history().is_discarded() {
            self.step(Event::Tick);
            let files = FileFacts { dump_point: self.dump_point.clone(), ..FileFacts::default() };
            self.record = Some(self.recovery.final_record(&self.facts, files, has_saved, replicas));
        }
    }

    /// Performs the check before a sync. Returns the master's lineage, or `None` if this replica refuses it.
    pub fn check(&mut self, master: &mut SimulatedServer) -> Option<Lineage> {
        self.step(Event::Connected);
        let replid = self.recovery.history().ids.replid.clone();
        master.step(Event::Tick);
        let report = master.recovery.report(&master.facts, &replid);
        self.step(Event::MasterReported(&report));
        let lineage = report.splitn(3, ' ').nth(2).and_then(Lineage::parse).expect("a lineage");
        self.step(Event::MasterChecked { lineage: &lineage, replid: "", run: Run::in_report(&report) });
        self.recovery.refused().is_none().then_some(lineage)
    }

    /// Whether `master` would grant a partial resync.
    pub fn can_continue(&self, master: &SimulatedServer) -> bool {
        let (own, ids) = (self.recovery.history(), &master.recovery.history().ids);
        !own.is_unknown()
            && master.facts.is_logging
            && ids.continues(own.ids.replid.as_bytes(), self.facts.offset as i64 + 1, master.facts.offset)
    }

    /// Syncs with a master that has passed the check, or was not asked. A full sync copies the dataset as of `offset`.
    pub fn sync(&mut self, master: &mut SimulatedServer, lineage: &Lineage, full_at: Option<u64>) {
        master.facts.is_logging = true;
        let may_persist = self.facts.persists();
        master.step(Event::ReplicaConnected { address: &self.name, may_persist });
        if let Some(offset) = full_at {
            self.step(Event::Discarding);
            let has_data = master.facts.has_data && (offset > 0 || master.facts.offset == 0);
            self.facts = Facts { offset, is_logging: true, has_data, ..self.facts };
        }
        let replid = &master.recovery.history().ids.replid;
        let is_full = full_at.is_some();
        self.step(Event::Synced { master: &master.name, replid, lineage, is_full, has_dump: false });
        self.step(Event::Linked);
    }
}
