//! The arguments of `balas backup` and `balas restore`.

use clap::{Arg, Args, Command, ValueHint};
use client::Address;
use client::topology::SlotRange;
use common::Error;
use common::approval::ConfirmArgs;
use common::connection::SentinelLoginArgs;
use common::connection::{SeedAddressArgs, SeedFlagArgs, address_or_uri};
use common::invocation::{program, shell_word};
use records::DatabaseMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The default value of `--timeout`, in seconds.
pub const WAIT_S: u32 = 60;

/// The subcommands of `backup`, each with its description and its own options. Each also exists as a flag, such as
/// `--list`.
const VERBS: [(&str, &str, &[&str]); 4] = [
    ("list", "Lists the complete backups in the subdirectories of DIRECTORY", &["json"]),
    ("verify", "Verifies a backup without a server", &["latest", "json"]),
    (
        "prune",
        "Deletes backups not retained by --keep or --keep-for. The newest is always kept",
        &["keep", "keep_for", "dry_run", "yes", "release"],
    ),
    ("release", "Acknowledges all data loss so far, so that the backups taken before it can be pruned", &[]),
];

/// Adds the subcommands to the definition of `backup`, so that they appear in the help. They are parsed by
/// [`BackupArgs::read_words`] rather than clap, because a directory can have the same name as a subcommand.
pub fn with_verbs(backup: Command) -> Command {
    let directory = Arg::new("DIRECTORY")
        .required(true)
        .value_hint(ValueHint::DirPath)
        .help("A directory, or s3://BUCKET/PREFIX");
    let verbs = VERBS.map(|(name, about, own)| {
        let ids = [own, &["series", "wait", "instance_credentials"]].concat();
        let options = backup.get_arguments().filter(|arg| ids.contains(&arg.get_id().as_str()));
        Command::new(name).about(about).arg(&directory).args(options)
    });
    backup.subcommands(verbs)
}

#[derive(Args, Default)]
#[command(
    override_usage = "balas backup [OPTIONS] [HOST:PORT] <DIRECTORY>\n       balas backup <list|verify|prune|release> [OPTIONS] <DIRECTORY>"
)]
pub struct BackupArgs {
    /// The address or URI of any node, followed by a directory or s3://BUCKET/PREFIX. Each backup needs its own directory unless you
    /// pass --dated
    #[arg(required = true, value_name = "HOST:PORT|DIRECTORY")]
    words: Vec<PathBuf>,
    /// Set by [`BackupArgs::read_words`].
    #[arg(skip)]
    pub directory: PathBuf,
    #[command(flatten)]
    place: SeedFlagArgs,
    /// Write the backup to a new subdirectory named after the current time
    #[arg(long)]
    pub dated: bool,
    /// Same as 'backup verify'
    #[arg(long)]
    pub verify: bool,
    /// Verify the backup that 'restore --latest' would load, or the candidates it offers after data loss
    #[arg(long)]
    pub latest: bool,
    /// Same as 'backup list'
    #[arg(long)]
    pub list: bool,
    /// Print the result of list or verify as JSON
    #[arg(long)]
    pub json: bool,
    /// Same as 'backup prune'
    #[arg(long)]
    pub prune: bool,
    /// Run 'backup release' before any pruning
    #[arg(long)]
    pub release: bool,
    #[command(flatten)]
    pub retention: RetentionArgs,
    #[command(flatten)]
    pub consent: ConfirmArgs,
    /// Read from the masters, not from their replicas
    #[arg(long)]
    pub from_masters: bool,
    /// Save only this node, even if it belongs to a cluster or has lost its master
    #[arg(long)]
    pub only_node: bool,
    /// Save one shard at a time without pausing writes. The backup is then not consistent across shards
    #[arg(long)]
    pub one_by_one: bool,
    /// Read key by key with SCAN and DUMP, for a server that forbids PSYNC. Such a backup is not point-in-time
    #[arg(long)]
    pub scan: bool,
    /// With --scan: read at most this many keys per second
    #[arg(long, value_name = "KEYS", requires = "scan", value_parser = clap::value_parser!(u64).range(1..))]
    pub rate: Option<u64>,
    /// With --scan: skip functions, for a server that forbids FUNCTION LIST
    #[arg(long, requires = "scan")]
    pub keys_only: bool,
    /// The maximum time to pause writes while all shards start their snapshots
    #[arg(long, value_name = "MS", default_value_t = 1000, value_parser = clap::value_parser!(u64).range(1..=10_000))]
    pub max_pause: u64,
    /// Whether the files are a copy for another tool, which the nodes must not count as a backup.
    #[arg(skip)]
    pub(crate) is_copy: bool,
    #[command(flatten)]
    pub access: BackupAccessArgs,
}

impl BackupArgs {
    /// Returns the arguments for a copy that does not pause writes.
    pub(crate) fn of_copy(access: BackupAccessArgs, scan: bool) -> BackupArgs {
        BackupArgs { access, scan, one_by_one: true, is_copy: true, ..BackupArgs::default() }
    }

    /// Extracts the subcommand and directory from the positional arguments. Returns the server to connect to, as
    /// specified by the positional address or the connection options.
    pub fn read_words(&mut self) -> Result<SeedAddressArgs, Error> {
        let usage = || {
            Error::Usage(
                "expected HOST:PORT, list, verify, prune or release, followed by one directory".into(),
            )
        };
        self.directory = self.words.pop().filter(|_| self.words.len() < 2).ok_or_else(usage)?;
        let mut address = None;
        match self.words.first().map(|word| word.to_string_lossy()).as_deref() {
            Some("list") => self.list = true,
            Some("verify") => self.verify = true,
            Some("prune") => self.prune = true,
            Some("release") => self.release = true,
            Some(word) => match address_or_uri(word) {
                Ok(access) => address = Some(access),
                Err(_) if SeedAddressArgs::address_in(&self.directory).is_some() => {
                    let [node, dir] = [&*self.directory.to_string_lossy(), word]
                        .map(|word| shell_word(&client::secrets::hide(word)));
                    let command = format!("{} backup {node} {dir}", program());
                    return Err(Error::Usage(format!("the address comes before the directory: {command}")));
                }
                Err(error) if word.contains(':') => return Err(Error::Usage(error)),
                Err(_) => return Err(usage()),
            },
            None => {}
        }
        if address.is_some() && (self.list || self.verify || self.prune) {
            return Err(Error::Usage("list, verify and prune do not take an address".into()));
        }
        let place = SeedAddressArgs::new(address, self.place.clone())?;
        if self.saves() {
            self.check_destination(&place)?;
        }
        self.check(&place).map(|()| place)
    }

    /// Rejects a destination that was probably not meant as a directory, such as `-` or `HOST:PORT`. A destination
    /// named like a subcommand is accepted with a note.
    fn check_destination(&self, place: &SeedAddressArgs) -> Result<(), Error> {
        let name = self.directory.to_string_lossy();
        let is_verb = VERBS.iter().any(|(verb, ..)| *verb == name);
        if is_verb && !self.dated && !place.is_given() {
            common::print_error!(
                "note: this saves a backup in ./{name}. For the subcommand, add a directory after '{name}'."
            );
        }
        let is_address = !place.is_given() && SeedAddressArgs::address_in(&self.directory).is_some();
        if is_address && !name.contains(':') {
            common::print_error!(
                "note: this saves a backup in ./{name}. To use '{name}' as the address, add a directory after it."
            );
        }
        let fault = if self.directory == Path::new("-") {
            "a backup is a directory. 'balas cli --rdb -' writes one node to stdout"
        } else if is_address && name.contains(':') {
            "specify a directory after the address"
        } else {
            return Ok(());
        };
        Err(Error::Usage(fault.into()))
    }

    /// Whether the command makes a backup, and so needs a server.
    pub fn saves(&self) -> bool {
        self.dated || !(self.verify || self.list || self.prune || self.release)
    }

    /// Refuses options that would have no effect.
    fn check(&self, place: &SeedAddressArgs) -> Result<(), Error> {
        let has_retention = self.retention.is_given();
        let actions =
            [self.dated, self.list, self.verify, self.prune].into_iter().filter(|is_given| *is_given);
        let only_reads = self.list || self.verify || self.consent.dry_run;
        let faults = [
            (actions.count() > 1, "specify only one of --dated, list, verify and prune"),
            (self.release && only_reads, "release cannot be used with list, verify or --dry-run"),
            (self.scan && !self.saves(), "--scan cannot be used with list, verify, prune or release"),
            (self.latest && !self.verify, "--latest requires --verify"),
            (self.release && !self.dated && place.is_given(), "--release with a server requires --dated"),
            (self.json && !self.list && !self.verify, "--json requires --list or --verify"),
            (self.consent.dry_run && !self.prune, "--dry-run requires --prune"),
            (self.prune && !has_retention, "--prune requires --keep or --keep-for"),
            (has_retention && !self.prune && !self.dated, "--keep and --keep-for require --prune or --dated"),
        ];
        faults
            .into_iter()
            .find(|(applies, _)| *applies)
            .map_or(Ok(()), |(_, text)| Err(Error::Usage(text.into())))
    }
}

#[derive(Args, Clone, Copy, Default)]
pub struct RetentionArgs {
    /// With prune or --dated: keep this many of the newest backups
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
    pub keep: Option<u32>,
    /// With prune or --dated: keep backups newer than this, such as 36h or 30d
    #[arg(long, value_name = "AGE", value_parser = humantime::parse_duration)]
    pub keep_for: Option<Duration>,
}

impl RetentionArgs {
    pub fn is_given(&self) -> bool {
        self.keep.is_some() || self.keep_for.is_some()
    }
}

#[derive(Args)]
#[command(
    override_usage = "balas restore [OPTIONS] <DIRECTORY|FILE>... <HOST:PORT>\n       balas restore --abandon [OPTIONS] <HOST:PORT>"
)]
pub struct RestoreArgs {
    /// A backup directory or RDB files (plain or gzipped, local or at s3://BUCKET/PREFIX), followed by the address or URI of a
    /// master, Sentinel or cluster node. A URI can select a single database
    #[arg(required_unless_present = "abandon", value_name = "DIRECTORY|FILE")]
    pub sources: Vec<PathBuf>,
    /// Abandon an unfinished restore so that backups work again. Keys are left unchanged
    #[arg(long, conflicts_with_all = ["latest", "map_db", "replace", "merge", "pattern", "slots"])]
    pub abandon: bool,
    /// Restore the newest complete backup in the subdirectories of DIRECTORY, or the last one taken before data loss
    #[arg(long)]
    pub latest: bool,
    /// Restore only database FROM in the files, into database TO on the target
    #[arg(long, value_name = "FROM:TO", value_parser = database_map)]
    pub map_db: Option<DatabaseMap>,
    /// First delete the target's keys in the slots that the files cover. With --match, delete only matching keys
    #[arg(long)]
    pub replace: bool,
    /// Keep the target's keys, overwriting those that are also in the backup
    #[arg(long, conflicts_with = "replace")]
    pub merge: bool,
    /// Restore only the keys that match this glob-style pattern, and skip functions
    #[arg(long = "match", value_name = "PATTERN")]
    pub pattern: Option<OsString>,
    /// Restore and replace only these slots, such as 0-5460,6000 [default: the slots that the files cover]
    #[arg(long, value_name = "RANGES", value_delimiter = ',', value_parser = slot_range)]
    pub slots: Vec<SlotRange>,
    #[command(flatten)]
    pub consent: ConfirmArgs,
    /// Proceed even if the keys may not fit in free memory
    #[arg(long)]
    pub no_memory_check: bool,
    /// Add this much to each key's expiry time, for 'balas replay'
    #[arg(long, hide = true, value_name = "MS", default_value_t = 0)]
    pub postpone_expiry: i64,
    #[command(flatten)]
    pub place: SeedFlagArgs,
    #[command(flatten)]
    pub access: BackupAccessArgs,
}

pub(crate) fn slot_range(text: &str) -> Result<SlotRange, &'static str> {
    SlotRange::parse(text).ok_or("expected a slot or FIRST-LAST, from 0 to 16383")
}

pub(crate) fn database_map(text: &str) -> Result<DatabaseMap, &'static str> {
    let map = text
        .split_once(':')
        .and_then(|(from, to)| Some(DatabaseMap { from: from.parse().ok()?, to: to.parse().ok()? }));
    map.ok_or("expected two database numbers, such as 3:0")
}

#[derive(Args, Clone, Copy, Default)]
pub struct StorageArgs {
    /// For s3:// without AWS_ACCESS_KEY_ID: get credentials from the instance or container metadata service
    #[arg(long)]
    pub instance_credentials: bool,
}

/// How both commands reach the nodes and the files.
#[derive(Args, Default)]
pub struct BackupAccessArgs {
    /// Set when the arguments are parsed.
    #[arg(skip)]
    pub node: Address,
    /// The master name, if HOST:PORT is a Sentinel [default: the only one]
    #[arg(long, value_name = "NAME")]
    pub master: Option<String>,
    /// The series that a new backup belongs to, or the one to use if a directory has several [default: detected from node addresses]
    #[arg(long, value_name = "NAME", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub series: Option<String>,
    /// How long to wait for a failover, a migration, or an unresponsive node or S3 store
    #[arg(long = "timeout", visible_alias = "wait", value_name = "SECONDS", default_value_t = WAIT_S)]
    pub wait: u32,
    #[command(flatten)]
    pub storage: StorageArgs,
    #[command(flatten)]
    pub login: SentinelLoginArgs,
}
