//! Generates [`Settings`] from the parameter table.

use crate::params::Settings;
use crate::slot_metrics::SlotMetrics;
use crate::types::{AppendFsync, Identity, PubsubDefault};
use crate::{ImpliedValues, ParamValues, PersistenceChoice};
use keyspace::access::LfuConfig;
use keyspace::compression::CompressionMode;
use std::net::IpAddr;

/// Defines `PARAMS` and `Settings`. The input begins with a list of modules, whose `rows!` macros each append their rows
/// and call this macro again. After its description, a row has one of three forms:
///
/// ```text
/// param;                    no field
/// param => name: Type;      a field of its own. Its doc comment follows the arrow
/// param => .shared.name;    a part of one of the `shared` fields, which begin with their default
/// ```
macro_rules! table {
    ([$topic:ident $(, $later:ident)*] $($rows:tt)*) => {
        $topic::rows! { [$($later),*] $($rows)* }
    };
    (
        []
        shared { $($(#[$shared_doc:meta])* $shared:ident: $shared_type:ty,)* }
        $(
            $(#[doc = $description:literal])+
            Param::$kind:ident $arguments:tt $(.$method:ident $method_arguments:tt)*
            $(=> $(#[$doc:meta])* $field:ident: $type:ty)? $(=> $(.$part:ident)+)?;
        )*
    ) => {
        /// All parameters, in the order in which CONFIG GET shows them and CONFIG REWRITE appends them.
        pub const PARAMS: &[Param] = &[$(Param::$kind $arguments $(.$method $method_arguments)*),*];

        /// The description of each row. Kept out of `PARAMS`, because it is only needed to generate the documentation.
        pub(crate) const DESCRIPTIONS: &[&str] = &[$(concat!($($description),+)),*];

        /// The name of each row's `Settings` field, or an empty string if the row has none.
        pub(crate) const FIELDS: &[&str] = &[$(concat!($(stringify!($field))? $(stringify!($($part).+))?)),*];

        /// The settings that the server reads.
        ///
        /// This type deliberately lacks `Debug`, so that passwords cannot end up in a panic message.
        #[derive(Clone)]
        pub struct Settings {
            $($(#[$shared_doc])* pub $shared: $shared_type,)*
            $($($(#[$doc])* pub $field: $type,)?)*
        }

        impl Settings {
            /// Builds the settings from one value per table row.
            pub(crate) fn from_rows(rows: &[super::ParamValue]) -> Settings {
                let mut values = rows.iter();
                $(
                    let _value = values.next().expect("one value for each row");
                    $(let $field = super::field::SettingType::of(_value);)?
                )*
                let mut settings = Settings { $($shared: Default::default(),)* $($($field,)?)* };
                let mut values = rows.iter();
                $(
                    let _value = values.next().expect("one value for each row");
                    $(settings.$($part).+ = super::field::SettingType::of(_value);)?
                )*
                settings
            }

            /// For each row, a function that stores a value in its field.
            pub(crate) const SETTERS: &[fn(&mut Settings, &super::ParamValue)] = &[$(|_settings: &mut Settings, _value: &super::ParamValue| {
                $(_settings.$field = super::field::SettingType::of(_value);)?
                $(_settings.$($part).+ = super::field::SettingType::of(_value);)?
            }),*];
        }
    };
}
pub(crate) use table;

/// Whether an address is in a range that is not routed on the internet.
fn is_private(ip: IpAddr) -> bool {
    match ip {
        // Container networks also use 100.64.0.0/10, 198.18.0.0/15 and 240.0.0.0/4.
        IpAddr::V4(ip) => {
            ip.is_private()
                || ip.is_link_local()
                || matches!(ip.octets(), [100, 64..128, ..] | [198, 18..20, ..] | [240..=255, ..])
        }
        IpAddr::V6(ip) => ip.is_unique_local() || ip.is_unicast_link_local(),
    }
}

/// The state of the *journal*: the AOF of a server whose configuration names neither `save` nor `appendonly`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum JournalState {
    #[default]
    Off,
    On,
    /// The journal cannot be written. It starts again after the next successful save.
    Suspended,
}

impl Settings {
    pub fn from_values(values: &ParamValues) -> Settings {
        let mut settings = Settings::from_rows(&values.rows);
        settings.complete(values.implied);
        settings.member_address.clone_from(&values.member_address);
        settings
    }

    /// Computes the fields that have no row.
    pub(crate) fn complete(&mut self, implied: ImpliedValues) {
        let settings = self;
        settings.client_memory_limit_bytes =
            memory_limit(settings.maxmemory_clients, settings.maxmemory_bytes);
        settings.script_memory_limit_bytes =
            memory_limit(settings.maxmemory_scripts, settings.maxmemory_bytes);
        settings.journal = match implied.persistence {
            _ if settings.save.is_empty() => JournalState::Off,
            Some(PersistenceChoice::Implied) if implied.is_journal_suspended => JournalState::Suspended,
            Some(PersistenceChoice::Implied) => JournalState::On,
            Some(PersistenceChoice::Named) | None => JournalState::Off,
        };
        settings.appendonly = settings.aof_enabled || settings.has_journal();
        settings.admits_only_private = implied.admits_only_private;
        settings.limits.compresses_streams = settings.value_compression == CompressionMode::All;
        if settings.cluster_enabled {
            settings.databases = settings.cluster_databases;
        }
        let limits = [settings.large_request_bytes, settings.large_reply_bytes];
        let limits = limits.into_iter().filter_map(|limit| usize::try_from(limit).ok());
        settings.large_command_bytes = limits.min().unwrap_or(usize::MAX);
        settings.recorded_from_bytes = if settings.counts_slots() { 0 } else { settings.large_command_bytes };
    }

    /// Returns a directive that conflicts with other settings, and the reason.
    pub fn conflict(&self) -> Option<(&'static str, &'static str)> {
        if self.requirepass.is_empty() && !self.requirepass_extra.is_empty() {
            return Some((
                "requirepass-extra",
                "requirepass-extra needs requirepass, or clients would need no password",
            ));
        }
        (self.cluster_enabled && self.cluster_bus_needs_tls && !self.tls.cluster).then_some((
            "cluster-bus-port-protected-mode",
            "cluster-bus-port-protected-mode yes needs tls-cluster yes, which authenticates the cluster bus",
        ))
    }

    /// Whether protected mode refuses this address while the `default` user has no password.
    pub fn is_protected_from(&self, ip: IpAddr) -> bool {
        let ip = ip.to_canonical();
        !ip.is_loopback() && (self.protected_mode || self.admits_only_private && !is_private(ip))
    }

    /// Returns `maxclients` plus the extra connections reserved for administrators.
    pub fn connections_max(&self) -> usize {
        /// The maximum number of extra connections. It is small because they use file descriptors that are reserved for
        /// the server itself.
        const ADMINISTRATORS_MAX: usize = 16;
        let added = if self.priority_subnets.is_empty() { self.maxclients_reserved } else { 0 };
        self.maxclients + added.min(ADMINISTRATORS_MAX)
    }

    pub fn has_journal(&self) -> bool {
        self.journal == JournalState::On
    }

    /// Whether there are save points or an AOF.
    pub fn persists(&self) -> bool {
        self.appendonly || !self.save.is_empty()
    }

    /// Returns `min-replicas-to-write`, or 0 if `min-replicas-max-lag 0` turns that check off.
    pub fn required_replicas(&self) -> usize {
        if self.min_replicas_max_lag_seconds == 0 { 0 } else { self.min_replicas_to_write }
    }

    pub fn syncs_each_write(&self) -> bool {
        self.appendonly && self.appendfsync == AppendFsync::Always
    }

    pub fn lfu_config(&self) -> LfuConfig {
        LfuConfig { log_factor: self.lfu_log_factor, decay_time_min: self.lfu_decay_minutes }
    }

    /// Returns the port that identifies this server on its host: `port`, or `tls-port` if `port` is 0.
    pub fn own_port(&self) -> u16 {
        if self.port == 0 { self.tls.port } else { self.port }
    }

    /// Returns the port on which other servers and Sentinels connect to this process.
    pub fn peer_port(&self) -> u16 {
        if self.tls.replication && self.tls.port != 0 { self.tls.port } else { self.port }
    }

    /// Returns the port that this server announces to its master.
    pub fn announced_port(&self) -> u16 {
        if self.replica_announce_port == 0 { self.peer_port() } else { self.replica_announce_port }
    }

    /// Whether commands are counted for CLUSTER SLOT-STATS.
    #[inline]
    pub fn counts_slots(&self) -> bool {
        self.slot_metrics.intersects(SlotMetrics::CPU | SlotMetrics::NET) && self.cluster_enabled
    }

    /// Whether this node acts like a Redis Cluster node, which has one database and rejects commands for any other.
    pub fn is_redis_cluster(&self) -> bool {
        self.cluster_enabled && self.databases == 1 && self.identity == Identity::Redis
    }

    /// Whether new users may use all channels.
    pub fn acl_all_channels(&self) -> bool {
        self.acl_pubsub_default == PubsubDefault::AllChannels
    }
}

/// Converts a configured limit to bytes. A negative limit is a percentage of `maxmemory`. A nonzero result is raised to
/// at least 128 KB, because a tiny client memory limit would disconnect even the client that tries to correct it.
fn memory_limit(limit: i64, maxmemory: u64) -> u64 {
    const LEAST_BYTES: u64 = 128 * 1024;
    let bytes = match u64::try_from(limit) {
        Ok(bytes) => bytes,
        Err(_) => (maxmemory as f64 * limit.unsigned_abs() as f64 / 100.0) as u64,
    };
    if bytes == 0 { 0 } else { bytes.max(LEAST_BYTES) }
}
