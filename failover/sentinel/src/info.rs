//! The fields of INFO that a Sentinel uses.

use crate::notice::{MonitoredServerStatus, NameValueList};
use recovery::{Address, Lineage};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReportedRole {
    Master,
    Replica,
}

impl ReportedRole {
    /// Returns the name that Sentinel events and replies use.
    pub fn name(self) -> &'static str {
        match self {
            ReportedRole::Master => "master",
            ReportedRole::Replica => "slave",
        }
    }
}

/// A server's parsed INFO reply.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct InfoReply {
    pub run_id: Option<String>,
    pub uptime_ms: i64,
    pub role: Option<ReportedRole>,
    pub is_loading: bool,
    pub is_cluster_node: bool,
    pub has_keys: bool,
    /// The current replication ID. `offset` is the replication offset under that ID.
    pub replid: Option<String>,
    pub offset: u64,
    /// The previous replication ID. `previous_offset` is the offset at which it changed.
    pub previous_replid: Option<String>,
    pub previous_offset: u64,
    /// A master's replicas.
    pub replicas: Vec<Address>,
    /// The servers that have announced themselves to this Balas server, but are not replicating from it.
    pub waiting_replicas: Vec<Address>,
    /// The master of a replica.
    pub master: Option<Address>,
    /// `master_link_status:up`.
    pub master_link_up: bool,
    /// `master_link_down_since_seconds` in milliseconds, 0 if the link is up.
    pub master_link_down_ms: i64,
    pub replica_priority: Option<i64>,
    pub replica_offset: Option<u64>,
    /// `replica_announced`: whether SENTINEL REPLICAS should list this replica.
    pub replica_announced: Option<bool>,
    /// `master_lost_data`: a Balas replica refuses to sync, because its master lost data in a restart.
    pub master_lost_data: bool,
    /// `group_lineage`: the history of a member that has not joined its group.
    pub lineage: Option<Lineage>,
    /// Additional monitoring state, which only Balas servers report.
    pub watch_state: Option<MonitoredServerStatus>,
}

impl InfoReply {
    /// Reads the reply to INFO. Unknown fields and invalid values are ignored.
    pub fn parse(text: &str) -> InfoReply {
        let mut info = InfoReply::default();
        let mut host = None;
        let mut port = None;
        for line in text.lines() {
            let Some((field, value)) = line.split_once(':') else { continue };
            match field {
                "run_id" if value.len() == 40 => info.run_id = Some(value.to_owned()),
                "role" => {
                    info.role = match value {
                        "master" => Some(ReportedRole::Master),
                        "slave" => Some(ReportedRole::Replica),
                        _ => None,
                    }
                }
                "uptime_in_seconds" => info.uptime_ms = ms_of(value),
                "loading" => info.is_loading = value == "1",
                "cluster_enabled" => info.is_cluster_node = value == "1",
                "master_replid" => info.replid = Some(value.to_owned()),
                "master_repl_offset" => info.offset = value.parse().unwrap_or_default(),
                "master_replid2" => info.previous_replid = Some(value.to_owned()),
                // Subtract 1, because INFO reports the first offset under the current replication ID, not the last
                // under the previous ID.
                "second_repl_offset" => {
                    info.previous_offset = value.parse().unwrap_or(0u64).saturating_sub(1)
                }
                "master_lost_data" => info.master_lost_data = value == "1",
                MonitoredServerStatus::FIELD => info.watch_state = MonitoredServerStatus::parse(value),
                "group_lineage" => info.lineage = Lineage::parse(value),
                "waiting_replicas" => {
                    info.waiting_replicas = value.split(',').filter_map(Address::parse).collect()
                }
                "master_host" => host = Some(value),
                "master_port" => port = value.parse().ok(),
                "master_link_status" => info.master_link_up = value == "up",
                // The value is -1 if the replica was never connected.
                "master_link_down_since_seconds" => info.master_link_down_ms = ms_of(value),
                "slave_priority" => info.replica_priority = value.parse().ok(),
                "slave_repl_offset" => info.replica_offset = value.parse().ok(),
                "replica_announced" => info.replica_announced = Some(value != "0"),
                _ if is_numbered(field, "slave") => info.replicas.extend(replica_address(value)),
                _ if is_numbered(field, "db") => {
                    info.has_keys |= NameValueList(value).text("keys") != Some("0")
                }
                _ => {}
            }
        }
        if let (Some(host), Some(port)) = (host, port) {
            info.master = Some(Address::new(host, port));
        }
        info
    }
}

fn ms_of(seconds: &str) -> i64 {
    seconds.parse::<i64>().unwrap_or(0).saturating_mul(1000)
}

/// Returns whether `field` is `name` followed by a number, such as `slave0` or `db9`.
fn is_numbered(field: &str, name: &str) -> bool {
    field.strip_prefix(name).is_some_and(|number| number.starts_with(|c: char| c.is_ascii_digit()))
}

/// Parses `ip=127.0.0.1,port=6380,…`, or the legacy `127.0.0.1,6380,…`. Skips port 0, which indicates a tool fetching a
/// snapshot.
fn replica_address(value: &str) -> Option<Address> {
    let (host, port) = match (NameValueList(value).text("ip"), NameValueList(value).text("port")) {
        (Some(host), Some(port)) => (host, port),
        _ => {
            let mut parts = value.split(',');
            (parts.next()?, parts.next()?)
        }
    };
    Some(Address::new(host, port.parse().ok().filter(|port| *port != 0)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_a_master() {
        let run_id = "a".repeat(40);
        let text = format!(
            "# Server\r\nrun_id:{run_id}\r\n# Replication\r\nrole:master\r\nconnected_slaves:2\r\n\
             slave0:ip=10.0.0.2,port=6380,state=online,offset=14,lag=0\r\nslave1:::1,6381,online\r\n\
             slave2:ip=10.0.0.3,port=0,state=wait_bgsave,offset=0,lag=0\r\n"
        );
        let info = InfoReply::parse(&text);
        assert_eq!(info.run_id, Some(run_id));
        assert_eq!(info.role, Some(ReportedRole::Master));
        assert_eq!(info.replicas, [Address::new("10.0.0.2", 6380), Address::new("::1", 6381)]);
    }

    #[test]
    fn reads_a_replica() {
        let text = "role:slave\r\nmaster_host:10.0.0.1\r\nmaster_port:6379\r\nmaster_link_status:down\r\n\
                    slave_repl_offset:812\r\nmaster_link_down_since_seconds:7\r\nslave_priority:0\r\n\
                    replica_announced:0\r\n";
        let info = InfoReply::parse(text);
        assert_eq!(info.role, Some(ReportedRole::Replica));
        assert_eq!(info.master, Some(Address::new("10.0.0.1", 6379)));
        assert!(!info.master_link_up);
        assert_eq!((info.master_link_down_ms, info.replica_offset), (7000, Some(812)));
        assert_eq!((info.replica_priority, info.replica_announced), (Some(0), Some(false)));
    }
}
