//! Before a replica discards its data, it verifies its master's identity and determines which of the two nodes has the
//! newer data. To do so, it compares their *lineages*. A lineage is the sequence of *terms* (replication IDs with end
//! offsets) that a dataset has gone through.
//!
//! ```text
//!  replica                            master
//!  REPLCONF capa balas          ──▶   +OK balas                       other servers reply +OK
//!  REPLCONF history REPLID      ──▶   +NODE-ID REPORT                 `-` means no ID
//! ```
//!
//! [`Recovery::report`](recovery::Recovery::report) describes REPORT.
//!
//! For a Redis or Valkey master, the replica infers part of the lineage from INFO. If the replica is not permitted to
//! run INFO, the only sign of data loss is an empty snapshot.
//!
//! A replica whose data [outranks](Lineage::outranks) its master's refuses to sync, and waits to be promoted.

use crate::attempt::{MasterLinkAttempt, sync_error};
use crate::target::MasterEndpoint;
use crate::{LinkState, Replication};
use os::log;
use peers::PeerConnection;
use recovery::{Decision, Event, FileOrigin, Lineage, LineageTerm, Run};
use std::io::{self, Read};

/// The capability announced by a replica that supports REPLCONF HISTORY.
pub const CAPABILITY: &str = "balas";
/// Announced after [`CAPABILITY`] by a replica that can read Redis 8.12 snapshots.
pub const READS_RDB_17: &str = "balas-rdb-17";
/// The capability announced by a replica or a migration target that has the command RESTORE-PARTS.
pub const RESTORES_PARTS: &str = "balas-restore-parts";
/// Precedes the run ID of a replica outside a cluster, in a capability.
pub const RUN_ID_PREFIX: &str = "balas-run-";
/// The reply to REPLCONF CAPA from a master that supports [`CAPABILITY`].
pub const CAPABLE_REPLY: &str = "OK balas";
/// The maximum length, in bytes, of the master's reply to INFO or CLUSTER MYID.
const REPLY_MAX: u64 = 64 * 1024;
/// A Redis or Valkey master that has loaded no keys counts as having lost them for this long, even if it has new ones.
const YOUNG_SECONDS: u64 = 5;

/// The result of checking the master's dataset before PSYNC.
#[derive(Clone, PartialEq, Eq)]
pub(crate) enum MasterCheckResult {
    /// The master's dataset may replace this node's. The lineage is empty if the master is not Balas.
    Acceptable(Lineage),
    /// The check was inconclusive. The master's dataset is acceptable only if it has keys or continues this node's
    /// replication history.
    Unknown,
}

impl MasterCheckResult {
    /// Returns the lineage of the master, which is empty if it is unknown.
    pub(crate) fn lineage(&self) -> &Lineage {
        static UNKNOWN: Lineage =
            Lineage { terms: Vec::new(), has_keys: false, origin: FileOrigin::Own, is_blank: false };
        match self {
            MasterCheckResult::Acceptable(lineage) => lineage,
            MasterCheckResult::Unknown => &UNKNOWN,
        }
    }
}

impl Replication {
    /// Returns the reply to REPLCONF HISTORY.
    pub fn report_lineage(&self, replid: &[u8], node_id: Option<&str>) -> String {
        let replid = &String::from_utf8_lossy(replid);
        self.step(Event::Tick);
        format!("{} {}", node_id.unwrap_or("-"), self.ask(|recovery, facts| recovery.report(facts, replid)))
    }

    /// Whether this replica refuses to sync, because its data is newer than its master's.
    pub fn master_lost_data(&self) -> bool {
        self.recovery().refused().is_some()
    }

    /// Abandons a link or a connection attempt that leads to an earlier process of the master. `node_id` names the master in
    /// a cluster.
    pub fn master_runs_as(&self, node_id: Option<&str>, run: Run) {
        let mut target = self.target.lock();
        let is_own = target.master.as_ref().is_some_and(|master| master.node_id.as_deref() == node_id);
        let is_connecting = self.link_state() == LinkState::Connecting;
        if !is_own || !self.recovery.lock().master_runs_as(run, is_connecting) {
            return;
        }
        target.generation += 1;
        self.target_changed.notify_all();
        if !self.is_link(0) {
            log::notice("The master has restarted without closing its connection.");
            self.kill(self.link());
        }
    }

    /// Allows the next full sync to replace the dataset, even if the master's data is older. Does nothing if the link
    /// is up.
    pub fn accept_master(&self) {
        let mut target = self.target.lock();
        if target.master.is_none() || self.is_link_up() {
            return;
        }
        if self.step(Event::Accepted).contains(&Decision::Reconnect) {
            log::notice("Accepted the master's dataset. It replaces this replica's data.");
            target.generation += 1;
            self.target_changed.notify_all();
        }
    }
}

impl MasterLinkAttempt<'_> {
    /// Checks a Balas master. If this node is ahead only by pings, it rewinds its log so that a partial resync is
    /// possible.
    pub(crate) fn check_balas(&self, wire: &mut PeerConnection<'_>) -> io::Result<MasterCheckResult> {
        let replid = self.replication.data.history().ids().replid;
        let reply = wire.ask(&[b"REPLCONF", b"history", replid.as_bytes()])?;
        let words: Vec<&str> = reply.strip_prefix('+').unwrap_or_default().splitn(4, ' ').collect();
        let [node_id, _loss, left_at, rest] = words[..] else {
            return Err(sync_error(format!(
                "Master is currently unable to PSYNC but should be in the future: {reply}"
            )));
        };
        self.check_node_id(Some(node_id).filter(|id| *id != "-"))?;
        self.replication.step(Event::MasterReported(&reply));
        let lineage = Lineage::parse(rest).ok_or_else(|| {
            sync_error(format!("Unexpected reply to REPLCONF history from master: {reply}"))
        })?;
        left_at.parse().map_or(Ok(()), |offset| self.go_back_to(offset))?;
        self.decide(&lineage, "", Run::in_report(rest)).map(|()| MasterCheckResult::Acceptable(lineage))
    }

    /// Checks a Redis or Valkey master, as far as the replication user's permissions allow.
    pub(crate) fn check_other(&self, wire: &mut PeerConnection<'_>) -> io::Result<MasterCheckResult> {
        if self.master.node_id.is_some()
            && let Some(id) = self.inquire(wire, "CLUSTER MYID")?
        {
            self.check_node_id(Some(id.as_str()).filter(|id| !id.starts_with('-')))?;
        }
        let own = self.replication.lineage();
        if own.origin == FileOrigin::Restored {
            self.decide(&Lineage::default(), "", None)?;
        } else if own.has_keys
            && self.replication.ask(|recovery, facts| recovery.is_member(facts) && recovery.has_history())
        {
            let info = self.inquire(wire, "INFO")?;
            match info.and_then(|info| self.lineage_in(&info)) {
                Some((lineage, replid)) => self.decide(&lineage, &replid, None)?,
                None => return Ok(MasterCheckResult::Unknown),
            }
        }
        Ok(MasterCheckResult::Acceptable(Lineage::default()))
    }

    /// Returns the master's current offset, if it is available.
    pub(crate) fn master_offset(
        &self,
        wire: &mut PeerConnection<'_>,
        verdict: &MasterCheckResult,
    ) -> io::Result<Option<u64>> {
        if let Some(term) = verdict.lineage().terms.last() {
            return Ok(Some(term.end));
        }
        let info = self.inquire(wire, "INFO")?.unwrap_or_default();
        Ok(info.lines().find_map(|line| line.strip_prefix("master_repl_offset:")?.parse().ok()))
    }

    /// Infers a server's lineage from its INFO, and also returns its replication ID. INFO does not reveal whether older
    /// files were restored on purpose, so only starting without keys counts as data loss.
    fn lineage_in(&self, info: &str) -> Option<(Lineage, String)> {
        let field = |name: &str| info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
        let number = |name: &str| field(name)?.parse::<u64>().ok();
        let replid = field("master_replid")?;
        let offset = number("master_repl_offset")?;
        let has_keys = info.lines().any(|line| line.starts_with("db") && line.contains(":keys="));
        let has_loaded_none =
            number("aof_enabled") == Some(0) && number("rdb_last_load_keys_loaded") == Some(0);
        let is_young = number("uptime_in_seconds").is_some_and(|seconds| seconds <= YOUNG_SECONDS);
        // A promoted replica, recognizable by its secondary replication ID, does not count as having started empty: it
        // may have received its keys through replication.
        let previous =
            field("master_replid2").zip(number("second_repl_offset").and_then(|at| at.checked_sub(1)));
        let has_started_empty = field("role") == Some("master")
            && previous.is_none()
            && (has_loaded_none && is_young || !has_keys);
        let is_unused = !has_keys || number("repl_backlog_active") == Some(0);
        let lineage = if self.was_refused(replid)
            || has_started_empty && self.is_new_history(replid, offset, is_unused)
        {
            empty_start_lineage(replid)
        } else {
            let terms = previous
                .map(|(id, end)| LineageTerm::new(id, end))
                .into_iter()
                .chain([LineageTerm::new(replid, offset)]);
            Lineage { terms: terms.collect(), has_keys, ..Lineage::default() }
        };
        Some((lineage, replid.to_owned()))
    }

    /// Decides whether to accept a full sync's snapshot when the earlier check returned [`MasterCheckResult::Unknown`].
    /// `has_keys` is false if the snapshot is known to be empty.
    pub(crate) fn check_snapshot(&self, replid: &str, offset: u64, has_keys: bool) -> io::Result<()> {
        let is_lost = self.was_refused(replid) || !has_keys && self.is_new_history(replid, offset, true);
        if is_lost { self.decide(&empty_start_lineage(replid), replid, None) } else { Ok(()) }
    }

    /// Whether a server with this replication ID and offset has started from scratch. A different ID is not enough: a
    /// server that only changed its ID keeps its offset, so the offset must also be lower than this node's.
    ///
    /// If both offsets are 0, the server counts as new only if `is_unused` is set, meaning that it has no keys or has
    /// never had a replica.
    fn is_new_history(&self, replid: &str, offset: u64, is_unused: bool) -> bool {
        let data = &self.replication.data;
        replid != data.history().ids().replid && (offset == 0 && is_unused || offset < data.log().end())
    }

    /// Whether this node has already refused a master with this replication ID. The refusal stands even if that master
    /// has since accepted writes and no longer looks empty.
    fn was_refused(&self, replid: &str) -> bool {
        self.replication.recovery().refused() == Some(replid)
    }

    /// Fails if this node refuses to sync because its data is newer than the master's. For a Redis or Valkey master,
    /// pass its `replid` so that the refusal is remembered: a later check may no longer show that the master started
    /// empty.
    fn decide(&self, master: &Lineage, replid: &str, run: Option<Run>) -> io::Result<()> {
        let _target = self.lock_target()?;
        let decisions = self.replication.step(Event::MasterChecked { lineage: master, replid, run });
        let [Decision::Refuse { is_new }, ..] = decisions[..] else { return Ok(()) };
        if is_new {
            self.log_refusal(master);
        }
        Err(sync_error("the master has lost data"))
    }

    fn log_refusal(&self, master: &Lineage) {
        let is_restored = self.replication.recovery().history().is_restored();
        let MasterEndpoint { host, port, .. } = &self.master;
        let command = self.master.command_to_accept();
        let why = match (is_restored, master.has_keys) {
            (true, _) => "does not have the restored backup",
            (false, _) if master.is_blank && !master.is_provisional() => "has never had a key",
            (false, true) => "has restarted without its last writes",
            (false, false) => "has restarted without its data",
        };
        log::warning(&format!(
            "The master {host}:{port} {why}. This replica keeps its {} keys, so that it can take over. To \
             replace them with the master's dataset, run on this replica: {command}",
            self.replication.data.keyspace().len()
        ));
    }

    /// In a cluster: fails unless `found` is the master's expected node ID.
    fn check_node_id(&self, found: Option<&str>) -> io::Result<()> {
        let MasterEndpoint { host, port, node_id: Some(expected), .. } = &self.master else { return Ok(()) };
        if found == Some(expected) {
            return Ok(());
        }
        let found = found.map_or("not a cluster node".to_owned(), |id| format!("node {}", id.escape_debug()));
        Err(sync_error(format!(
            "The server at {host}:{port} is {found}, but the master of this replica is {expected}."
        )))
    }

    /// Sends a command to the master and returns the bulk string reply, or the error line if cluster support is
    /// disabled there. Returns `None` if the master rejects the command, in which case it is not sent again.
    fn inquire(&self, wire: &mut PeerConnection<'_>, command: &'static str) -> io::Result<Option<String>> {
        if self.lock_target()?.denied.contains(&command) {
            return Ok(None);
        }
        let head = wire.ask(&command.split(' ').map(str::as_bytes).collect::<Vec<_>>())?;
        if head.starts_with("-ERR This instance has cluster support disabled") {
            return Ok(Some(head));
        }
        if head.starts_with("-NOPERM") || head.starts_with("-ERR") {
            self.lock_target()?.denied.push(command);
            return Ok(None);
        }
        let len =
            head.strip_prefix('$').and_then(|len| len.parse::<u64>().ok()).filter(|len| *len <= REPLY_MAX);
        let len =
            len.ok_or_else(|| sync_error(format!("Unexpected reply to {command} from master: {head}")))?;
        let mut text = vec![0; len as usize + 2];
        wire.input.read_exact(&mut text)?;
        Ok(Some(String::from_utf8_lossy(&text).trim_end().to_owned()))
    }
}

/// Returns the lineage of a server that has started without data.
fn empty_start_lineage(replid: &str) -> Lineage {
    Lineage { terms: vec![LineageTerm::provisional(replid, 0)], ..Lineage::default() }
}
