//! The settings of a Sentinel, and the state that it keeps in sentinel.conf.

use recovery::Address;
use std::collections::BTreeMap;

/// An increasing counter that identifies an election, and versions the configuration produced by its winner.
pub type Epoch = u64;

/// The ID of a Sentinel: 40 hexadecimal digits.
pub type SentinelId = String;

/// Returns whether untrusted text is acceptable as a Sentinel ID: 1 to 255 printable ASCII characters, without spaces.
pub(crate) fn is_sentinel_id(text: &str) -> bool {
    (1..=255).contains(&text.len()) && text.chars().all(|c| c.is_ascii_graphic())
}

/// A Sentinel's persistent state and settings.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct SentinelConf {
    /// This Sentinel's ID, or `None` until one is generated at the first startup.
    pub my_id: Option<SentinelId>,
    pub current_epoch: Epoch,
    pub options: GlobalOptions,
    pub masters: Vec<MasterConf>,
}

/// The settings that apply to all masters.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GlobalOptions {
    /// The address announced to other Sentinels. `None` means each connection's local address.
    pub announce_ip: Option<String>,
    /// The port announced to other Sentinels. `None` means this Sentinel's listening port.
    pub announce_port: Option<u16>,
    pub deny_scripts_reconfig: bool,
    /// The user and password for connections to other Sentinels.
    pub sentinel_user: Option<String>,
    pub sentinel_pass: Option<String>,
    pub resolve_hostnames: bool,
    pub announce_hostnames: bool,
    pub tls_verify_hostnames: bool,
}

impl Default for GlobalOptions {
    fn default() -> GlobalOptions {
        GlobalOptions {
            announce_ip: None,
            announce_port: None,
            deny_scripts_reconfig: true,
            sentinel_user: None,
            sentinel_pass: None,
            resolve_hostnames: false,
            announce_hostnames: false,
            tls_verify_hostnames: false,
        }
    }
}

/// A monitored master, as it is stored in sentinel.conf.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MasterConf {
    pub name: String,
    pub address: Address,
    pub options: MasterOptions,
    /// The epoch in which the current master was elected.
    pub config_epoch: Epoch,
    /// Whether this state was saved by a Sentinel. False if there is no `config-epoch` line, as in a handwritten or
    /// templated file.
    pub is_saved: bool,
    /// The last epoch in which this Sentinel has voted.
    pub leader_epoch: Epoch,
    pub replicas: Vec<Address>,
    /// The other Sentinels that monitor this master.
    pub sentinels: BTreeMap<SentinelId, Address>,
}

impl MasterConf {
    pub fn new(name: impl Into<String>, address: Address, quorum: usize) -> MasterConf {
        MasterConf {
            name: name.into(),
            address,
            options: MasterOptions { quorum, ..MasterOptions::default() },
            config_epoch: 0,
            is_saved: false,
            leader_epoch: 0,
            replicas: Vec::new(),
            sentinels: BTreeMap::new(),
        }
    }
}

/// The settings of one master, which SENTINEL SET can change.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MasterOptions {
    /// The number of Sentinels that must agree that the master is down.
    pub quorum: usize,
    pub down_after_ms: i64,
    pub failover_timeout_ms: i64,
    /// The number of replicas that synchronize with a new master at the same time.
    pub parallel_syncs: i64,
    pub notification_script: Option<String>,
    pub client_reconfig_script: Option<String>,
    pub auth_user: Option<String>,
    pub auth_pass: Option<String>,
    /// How long a restarted master has to start serving commands before it is considered down. 0 disables this check.
    pub reboot_down_after_ms: i64,
    /// `crash-detection`, a Balas extension: whether a master whose process has exited can be replaced before
    /// `down_after_ms` elapses.
    pub crash_detection: bool,
    /// Maps uppercase original command names to the names in use on the master and its replicas.
    pub renamed_commands: BTreeMap<String, String>,
}

impl Default for MasterOptions {
    fn default() -> MasterOptions {
        MasterOptions {
            quorum: 1,
            down_after_ms: 30_000,
            failover_timeout_ms: 180_000,
            parallel_syncs: 1,
            notification_script: None,
            client_reconfig_script: None,
            auth_user: None,
            auth_pass: None,
            reboot_down_after_ms: 0,
            crash_detection: true,
            renamed_commands: BTreeMap::new(),
        }
    }
}

impl MasterOptions {
    /// Returns the name to send for `command`, applying any `rename-command`. Requires: `command` is uppercase.
    pub fn command<'a>(&'a self, command: &'a str) -> &'a str {
        self.renamed_commands.get(command).map_or(command, String::as_str)
    }
}
