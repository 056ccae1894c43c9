//! A master's view of one of its replicas.

use crate::reports::ReceivedReports;
use crate::round_trips::RoundTrips;
use persistence::Dialect;
use session::ReplicaHandshake;

/// The last bytes that a master sends in a clean shutdown. They form an incomplete command, so they do not advance the
/// offset.
pub(crate) const STOP_MARK: &[u8] = b"*0";

/// The progress of a replica's full sync. After a partial resync, it is online immediately.
#[derive(Clone, Copy, PartialEq, Eq, Debug, strum::IntoStaticStr)]
#[strum(const_into_str, serialize_all = "kebab-case")]
pub enum ReplicaSyncState {
    #[strum(serialize = "wait_bgsave")]
    WaitsForSnapshot,
    /// The snapshot is complete and is being sent.
    #[strum(serialize = "send_bulk")]
    ReceivesFile,
    Online,
}

/// Whether a connected replica can be [called](crate::calls).
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum CallState {
    Untried,
    Answered,
    Failed { reason: String, retry_ms: i64 },
}

/// The status of one of this node's replicas. Other crates receive clones.
#[derive(Clone, Debug)]
pub struct ConnectedReplica {
    pub ip: String,
    pub port: u16,
    pub state: ReplicaSyncState,
    /// The replica's node ID in a cluster, and otherwise its [numbered address](unique_name).
    pub(crate) name: String,
    pub(crate) run_id: Option<Box<[u8]>>,
    /// The acknowledged offset that counts for a [commit](super::in_sync). `None` before the first acknowledgment.
    pub(crate) safe_offset: Option<u64>,
    pub(crate) reports: ReceivedReports,
    /// False for a tool, and for a replica whose last acknowledgment says that it cannot be promoted.
    pub(crate) is_promotable: bool,
    /// False if the replica is known to have neither save points nor an AOF.
    pub(crate) persists: bool,
    /// False if the replica's disk has failed.
    pub(crate) is_writable: bool,
    pub(crate) round_trips: RoundTrips,
    /// The replica has the data up to `acked_offset`. After a full sync, this is false until it has loaded the snapshot.
    pub has_data: bool,
    pub acked_offset: u64,
    /// The replication offset up to which the replica has fsynced its AOF, or `None` if it has no AOF.
    pub on_disk_offset: Option<u64>,
    /// When the last acknowledgment arrived, as an [`os::clock::steady_ms`] timestamp.
    pub acked_ms: i64,
    /// Whether the replica sends acknowledgments. One that used SYNC instead of PSYNC does not, so it never times out.
    pub acknowledges: bool,
    /// Whether this is a tool that wants only the snapshot. INFO omits such tools, because Sentinels would remember
    /// them as replicas forever.
    pub snapshot_only: bool,
    /// The command set that the replica supports. `None` if it is not Redis or Valkey.
    pub(crate) dialect: Option<Dialect>,
    /// Whether the replica has reported its version. Otherwise, `dialect` is the oldest that it may have.
    pub(crate) has_exact_dialect: bool,
    /// The optional types that the replica is known to have.
    pub(crate) types: protocol::TypeSet,
    /// The optional types that the replica may have, which include `types`.
    pub(crate) possible_types: protocol::TypeSet,
    /// The log offset before the first write that the replica may have skipped. Its acknowledgments count only up to here.
    pub doubted_from: Option<u64>,
    /// What a Balas replica has announced. Other replicas have all capabilities, and only their dialect counts.
    pub(crate) capabilities: persistence::rdb::CapabilitySet,
    pub(crate) restores_parts: bool,
    pub(crate) is_balas: bool,
    pub(crate) call: CallState,
}

impl ConnectedReplica {
    pub fn is_online(&self) -> bool {
        self.state == ReplicaSyncState::Online
    }

    /// Returns the offset up to which the replica's copy counts for a commit. Only a synchronous master needs the writes
    /// to be applied.
    pub(crate) fn commit_offset(&self, is_synchronous: bool) -> Option<u64> {
        self.safe_offset.map(|safe| if is_synchronous { safe } else { safe.max(self.reports.offset) })
    }

    /// Returns the replica's address as `ip:port`, the same as [`replica_label`].
    pub fn address(&self) -> String {
        format!("{}:{}", self.ip, self.port)
    }
}

/// Returns the name of a new connection outside a cluster. Replicas behind NAT or a proxy can have the same address, so
/// further processes get a number, as in `10.0.0.1:6379#2`. A connection with the same run ID shares its name.
/// Otherwise, the first unused name is taken.
pub(crate) fn unique_name<'a>(
    address: &str,
    run_id: Option<&[u8]>,
    connected: impl Iterator<Item = &'a ConnectedReplica>,
) -> String {
    let (own, others): (Vec<_>, Vec<_>) = connected
        .filter(|replica| address_in(&replica.name) == address)
        .partition(|replica| run_id.is_some() && replica.run_id.as_deref() == run_id);
    let numbered = (2..).map(|number| format!("{address}#{number}"));
    let mut names =
        own.iter().map(|replica| replica.name.clone()).chain([address.to_owned()]).chain(numbered);
    names.find(|name| others.iter().all(|other| other.name != *name)).expect("the numbers do not end")
}

/// Returns a [`unique_name`] without its number.
pub(crate) fn address_in(name: &str) -> &str {
    name.rsplit_once('#').map_or(name, |(address, _)| address)
}

/// Returns the IP address that a replica announced, or else its connection's peer address.
pub(crate) fn announced_ip<'a>(handshake: Option<&'a ReplicaHandshake>, peer: &'a str) -> &'a str {
    match handshake {
        Some(said) if !said.ip_address.is_empty() => &said.ip_address,
        _ => peer.rsplit_once(':').map_or(peer, |(ip, _)| ip).trim_matches(['[', ']']),
    }
}

/// Returns the name of a replica in log lines.
pub fn replica_label(handshake: Option<&ReplicaHandshake>, peer: &str) -> String {
    format!("{}:{}", announced_ip(handshake, peer), handshake.map_or(0, |said| said.listening_port))
}
