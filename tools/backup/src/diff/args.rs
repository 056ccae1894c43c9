//! The arguments of `balas diff`.

use crate::args::{StorageArgs, WAIT_S, database_map, slot_range};
use clap::ValueHint;
use client::topology::SlotRange;
use client::{ConnectionSettings, TlsFlags};
use common::connection::SentinelLoginArgs;
use records::DatabaseMap;
use std::ffi::OsString;
use std::path::PathBuf;

#[derive(clap::Args)]
#[command(
    after_help = "Exit codes: 0 if A and B are equal, 1 if they differ, 2 on error or if something was not compared."
)]
pub struct DiffArgs {
    /// The address or URI of a server, Sentinel or cluster node, or a backup, RDB file or directory of RDB files (plain or gzipped,
    /// local or at s3://BUCKET/PREFIX). A URI can select a single database
    #[arg(value_name = "A", value_hint = ValueHint::AnyPath)]
    pub(super) first: PathBuf,
    /// The other side, in the same formats
    #[arg(value_name = "B", value_hint = ValueHint::AnyPath)]
    pub(super) second: PathBuf,
    /// Compare only the keys that match this glob-style pattern, and skip functions and indexes
    #[arg(long = "match", value_name = "PATTERN")]
    pub(super) pattern: Option<OsString>,
    /// Compare only the keys in these slots, such as 0-5460,6000
    #[arg(long, value_name = "RANGES", value_delimiter = ',', value_parser = slot_range)]
    pub(super) slots: Vec<SlotRange>,
    /// Compare only database FROM in A with database TO in B
    #[arg(long, value_name = "FROM:TO", value_parser = database_map)]
    pub(super) map_db: Option<DatabaseMap>,
    /// Skip functions and search indexes
    #[arg(long)]
    pub(super) keys_only: bool,
    /// For a cluster node, compare only that node and its shard's slots, even if it is a replica
    #[arg(long)]
    pub(super) only_node: bool,
    /// For a directory of backups, use the one that 'restore --latest' would load
    #[arg(long)]
    pub(super) latest: bool,
    /// With --latest: the series to use if a directory has several
    #[arg(long, value_name = "NAME", requires = "latest")]
    pub(super) series: Option<String>,
    /// Treat expiration times as equal if they differ by at most this much
    #[arg(long, value_name = "MS", default_value_t = 500)]
    pub(super) ttl_tolerance: u64,
    /// Read at most this many keys per second from each server or cluster
    #[arg(long, value_name = "KEYS", value_parser = clap::value_parser!(u64).range(1..))]
    pub(super) rate: Option<u64>,
    /// How long to reread keys that keep changing, or wait for a lagging replica
    #[arg(long, value_name = "SECONDS", default_value_t = 10)]
    pub(super) recheck: u32,
    /// List at most this many differences. All are counted
    #[arg(long, value_name = "COUNT", default_value_t = 100)]
    pub(super) limit: usize,
    /// Print progress to stderr every second, even without a terminal
    #[arg(long)]
    pub(super) progress: bool,
    /// Print one line of JSON
    #[arg(long)]
    pub(super) json: bool,
    /// How long to wait for a failover, a migration, or an unresponsive node or S3 store
    #[arg(long = "timeout", visible_alias = "wait", value_name = "SECONDS", default_value_t = WAIT_S)]
    pub(super) wait: u32,
    /// The master name, for each side that is a Sentinel [default: the only one]
    #[arg(long, value_name = "NAME")]
    pub(super) master: Option<String>,
    #[command(flatten)]
    pub(super) storage: StorageArgs,
    #[command(flatten)]
    of_a: SideAOptions,
    #[command(flatten)]
    of_b: SideBOptions,
    #[command(flatten)]
    pub(super) login: SentinelLoginArgs,
}

/// The settings for one side of the comparison. They override its URI and the shared options.
pub(super) struct SideConnectionSettings {
    pub access: ConnectionSettings,
    pub master: Option<String>,
    pub sentinel_password: Option<String>,
}

macro_rules! side_options {
    ($name:ident, $prefix:literal, $side:literal) => {
        #[derive(clap::Args)]
        #[command(next_help_heading = concat!("Only for ", $side))]
        struct $name {
            #[arg(id = concat!($prefix, "user"), long = concat!($prefix, "user"), value_name = "NAME")]
            #[arg(help = "Overrides --user")]
            user: Option<String>,
            #[arg(id = concat!($prefix, "pass"), long = concat!($prefix, "pass"), value_name = "PASSWORD")]
            #[arg(help = concat!("Overrides --pass [default: BALASCLI_", $side, "_AUTH]"))]
            password: Option<String>,
            #[arg(id = concat!($prefix, "sentinel-pass"), long = concat!($prefix, "sentinel-pass"))]
            #[arg(value_name = "PASSWORD", help = "Overrides --sentinel-pass")]
            sentinel_password: Option<String>,
            #[arg(id = concat!($prefix, "master"), long = concat!($prefix, "master"), value_name = "NAME")]
            #[arg(help = "Overrides --master")]
            master: Option<String>,
            #[arg(id = concat!($prefix, "cacert"), long = concat!($prefix, "cacert"), value_name = "FILE")]
            #[arg(help = "Overrides --cacert and enables TLS")]
            cacert: Option<String>,
            #[arg(id = concat!($prefix, "cert"), long = concat!($prefix, "cert"), value_name = "FILE")]
            #[arg(requires = concat!($prefix, "key"), help = "Overrides --cert and enables TLS")]
            cert: Option<String>,
            #[arg(id = concat!($prefix, "key"), long = concat!($prefix, "key"), value_name = "FILE")]
            #[arg(requires = concat!($prefix, "cert"), help = "Overrides --key")]
            key: Option<String>,
            #[arg(id = concat!($prefix, "sni"), long = concat!($prefix, "sni"), value_name = "HOST")]
            #[arg(help = "Overrides --sni and enables TLS")]
            sni: Option<String>,
        }

        impl $name {
            fn over(&self, uri: ConnectionSettings) -> SideConnectionSettings {
                let text = |option: &Option<String>| option.clone().unwrap_or_default();
                let cacert = text(&self.cacert);
                let cert = text(&self.cert);
                let key = text(&self.key);
                let tls = TlsFlags { cacert, cert, key, sni: self.sni.clone(), ..TlsFlags::default() };
                let variable =
                    std::env::var(concat!("BALASCLI_", $side, "_AUTH")).ok().filter(|text| !text.is_empty());
                let password = self.password.clone().map(String::into_bytes).or(uri.password);
                let access = ConnectionSettings {
                    user: self.user.clone().map(String::into_bytes).or(uri.user),
                    password: password.or(variable.map(String::into_bytes)),
                    has_tls: (tls != TlsFlags::default()).then_some(true).or(uri.has_tls),
                    tls,
                    ..uri
                };
                SideConnectionSettings {
                    access,
                    master: self.master.clone(),
                    sentinel_password: self.sentinel_password.clone(),
                }
            }
        }
    };
}

side_options!(SideAOptions, "a-", "A");
side_options!(SideBOptions, "b-", "B");

impl DiffArgs {
    /// Returns the settings for A and B, with `None` for a side that is a path rather than a server address.
    pub(super) fn servers(&self) -> [Option<SideConnectionSettings>; 2] {
        let [a, b] =
            [&self.first, &self.second].map(|path| common::connection::SeedAddressArgs::address_in(path));
        [a.map(|uri| self.of_a.over(uri)), b.map(|uri| self.of_b.over(uri))]
    }
}
