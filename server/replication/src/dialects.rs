//! Handles replicas that do not support all of this node's data or commands. A *dialect* is the set of formats and
//! commands that a range of Redis or Valkey versions can read.
//!
//! | the replica cannot read | what happens |
//! |---|---|
//! | a value, and has reported its version | the full sync is refused with an error that names the key |
//! | a value, and its version is unknown | it gets the snapshot. If it fails repeatedly, its retries are delayed |
//! | a command from this node's master | it is disconnected before the command, and continues with a full sync |
//! | a command in the backlog | it gets a full sync instead of a partial resync |
//! | a value, and it is a release of Balas without the [capability](Capability) | as in row 1 |
//! | an optional data type | as in row 1 if it is known to lack the type, and otherwise as in row 2 |
//! | a new key of such a type, or a new expiry of a field or member | see [`admission`](crate::admission) |
//!
//! Row 3 is needed because this node, as a replica, must forward its master's stream unchanged to preserve the offsets.
//!
//! A dialect is *present* while one of its replicas is connected or can still resume from the backlog. Commands are
//! checked for compatibility, or wrapped in scripts, only for present dialects.
//!
//! Redis' handshake has no version, so this node [asks for it](crate::inquiry). Without an answer, Redis 7.0 to 7.4 are
//! treated as Redis 7.2, and Redis 8.0 to 8.12 as Redis 8.8. The latter get a snapshot in a newer dialect only if this
//! node's data directory already uses that dialect. A snapshot that such a replica has loaded proves that it supports the
//! snapshot's contents.

use crate::log_entries::{LogEntry, all_entries, all_logged};
use crate::{ConnectedReplica, Replication, replica_label};
use command_table::table;
use crossbeam_utils::atomic::AtomicCell;
use os::{clock, log};
use parking_lot::Mutex;
use persistence::rdb::{Capability, CapabilitySet, DialectFeature, IncompatibleKey};
use persistence::{Dialect, FeatureSummary, ServerFamily};
use protocol::json_rules::{self, JsonSemantics};
use protocol::{Argv, DataType, TypeSet};
use session::{ReplicaHandshake, ReplicaProfile};
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, AtomicU64, AtomicUsize, Ordering};
use threads::ExclusiveProof;

/// The number of failed full syncs after which a replica's retries are delayed.
const FREE_ATTEMPTS: u32 = 2;
/// The initial retry delay. It doubles with each further attempt.
const FIRST_PAUSE_MS: i64 = 2_000;
const LONGEST_PAUSE_MS: i64 = 60_000;
/// How long a replica's failed attempts are remembered after the last one.
const MEMORY_MS: i64 = 5 * LONGEST_PAUSE_MS;
/// The maximum number of replica addresses for which a proof is remembered.
const PROVEN_MAX: usize = 1024;

/// Why a replica's full sync is refused or delayed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ReplicaIncompatibility {
    #[error("the {}, which {} cannot read", describe(.unfit), .dialect.server())]
    Value { unfit: IncompatibleKey, dialect: Dialect },
    #[error("the {}, which need {}, and earlier full syncs have failed", describe(.0), .0.feature.servers())]
    ProbablyValue(IncompatibleKey),
    #[error("the master of this server uses {command}, which {} cannot apply", .dialect.server())]
    Command { command: String, dialect: Dialect },
    #[error("the {}, which this replica's release of Balas lacks", describe(.0))]
    Release(IncompatibleKey),
    #[error("the {0}, which this replica lacks")]
    Module(ModuleKey),
    #[error("the {0}, and earlier full syncs have failed")]
    ProbablyModule(ModuleKey),
}

/// A key whose data type only some servers have.
#[derive(Clone, Debug, thiserror::Error)]
#[error("key '{}' needs {}", log::key(.key), .of.requirement())]
pub struct ModuleKey {
    key: Box<[u8]>,
    of: DataType,
}

fn describe(unfit: &IncompatibleKey) -> String {
    unfit.feature.describe(log::key(&unfit.key))
}

/// What this node knows about the dialects of its replicas.
#[derive(Default)]
pub(crate) struct ReplicaDialects {
    /// One bit for each present dialect. Modified only while `logs` is locked.
    present: AtomicU16,
    logs: Mutex<[DialectLogState; Dialect::ALL.len()]>,
    /// The full syncs that may have failed, by replica address.
    attempts: Mutex<HashMap<String, FailedSyncs>>,
    /// What each Redis or Valkey replica supports at least, according to the last snapshot that it has loaded, by address.
    proven: Mutex<HashMap<String, ReplicaProfile>>,
    /// The optional types that some connected replica is not known to have.
    uncommon_types: AtomicCell<TypeSet>,
    /// For each type, one more than the log offset before its latest new key, or 0.
    created_at: [AtomicU64; DataType::ALL.len()],
    /// The capabilities of all connected replicas, or `None` before the first one connects.
    common_capabilities: AtomicCell<Option<CapabilitySet>>,
    /// For each capability, one more than the log offset before the latest write that needed it, or 0.
    used_at: [AtomicU64; Capability::ALL.len()],
    /// The number of live [`ValkeyReaderGuard`](crate::ValkeyReaderGuard) handles.
    pub(crate) valkey_readers: Arc<AtomicUsize>,
}

/// Tracks which part of the log is compatible with one dialect.
#[derive(Default)]
struct DialectLogState {
    /// The offset from which the dialect has been present.
    present_from: u64,
    /// The log's end offset when a replica of this dialect last disconnected.
    left_at: Option<u64>,
    /// The highest offset from which replicas of this dialect are known to be unable to resume.
    barrier: Option<u64>,
}

/// A replica's recent full syncs that failed, or may have failed.
struct FailedSyncs {
    count: u32,
    last_ms: i64,
    why: ReplicaIncompatibility,
}

/// Whether a replica is Redis or Valkey. False for Balas, and for tools that only read the stream.
pub(crate) fn is_stock(said: &ReplicaHandshake) -> bool {
    !said.is_balas && said.listening_port != 0
}

/// Whether a replica is a Balas release that reads the dialects of both forks. It can still lack optional types.
pub(crate) fn reads_all_dialects(said: &ReplicaHandshake) -> bool {
    said.is_balas && said.dialect == Some(Dialect::Redis812)
}

/// Returns the capabilities of a Balas replica, and all capabilities for other clients.
pub(crate) fn capabilities(said: &ReplicaHandshake) -> CapabilitySet {
    if said.is_balas { said.capabilities } else { CapabilitySet::ALL }
}

/// Returns the dialect of a Redis or Valkey replica that has reported its version. Valkey's handshake takes precedence,
/// because its other replies can claim to be from Redis.
pub(crate) fn exact_dialect(said: &ReplicaHandshake) -> Option<Dialect> {
    let of_valkey = said.dialect.filter(|dialect| dialect.fork() == Some(ServerFamily::Valkey));
    of_valkey.or(said.profile().map(|profile| profile.dialect))
}

impl ReplicaDialects {
    /// Returns the command dialect of the replica at an address, or `None` if it is not Redis or Valkey.
    pub(crate) fn of_stream(&self, said: &ReplicaHandshake, replica: &str) -> Option<Dialect> {
        let proven = || self.proven.lock().get(replica).map(|proof| proof.dialect);
        is_stock(said).then(|| match (exact_dialect(said), said.dialect) {
            // Redis 8.0 to 8.6 have the file formats of Redis 7.4, but most commands of Redis 8.8.
            (Some(Dialect::Redis74), Some(Dialect::Redis88)) => Dialect::Redis88,
            (Some(dialect), _) | (None, Some(dialect)) => dialect,
            (None, None) => proven().filter(|&it| it == Dialect::Redis74).unwrap_or(Dialect::Redis72),
        })
    }

    /// Returns the optional types that the replica at an address is known to have.
    pub(crate) fn known_types(&self, said: &ReplicaHandshake, replica: &str) -> TypeSet {
        if !is_stock(said) || said.profile().is_some() {
            return possible_types(said);
        }
        self.proven.lock().get(replica).map_or(TypeSet::NONE, |proof| proof.types.and(possible_types(said)))
    }

    /// Records the types and capabilities of the connected replicas. Requires: the list of replicas is locked.
    pub(crate) fn note_types_of<'r>(&self, replicas: impl Iterator<Item = &'r ConnectedReplica>) {
        let all = (TypeSet::supported(), CapabilitySet::ALL);
        let (types, capabilities) =
            replicas.fold(all, |all, one| (all.0.and(one.types), all.1.and(one.capabilities)));
        self.uncommon_types.store(TypeSet::supported().without(types));
        self.common_capabilities.store(Some(capabilities));
    }

    /// Whether all connected Balas replicas have a feature.
    #[inline]
    pub(crate) fn are_capable_of(&self, feature: &DialectFeature) -> bool {
        feature.capability().is_none()
            || self.common_capabilities.load().is_none_or(|common| common.covers(feature))
    }

    /// Records that the write after the offset `log_end` may need a feature.
    #[inline]
    pub(crate) fn note_used(&self, feature: &DialectFeature, log_end: u64) {
        if let Some(capability) = feature.capability() {
            self.used_at[capability as usize].fetch_max(log_end + 1, Ordering::Relaxed);
        }
    }

    fn is_used_after(&self, feature: &DialectFeature, offset: u64) -> bool {
        feature.capability().is_some_and(|it| self.used_at[it as usize].load(Ordering::Relaxed) > offset)
    }

    /// Returns the optional types that some connected replica is not known to have.
    #[inline]
    pub(crate) fn uncommon_types(&self) -> TypeSet {
        self.uncommon_types.load()
    }

    /// Records that the write after the offset `log_end` may create a key of an optional type.
    #[inline]
    pub(crate) fn note_created(&self, of: DataType, log_end: u64) {
        self.created_at[of as usize].fetch_max(log_end + 1, Ordering::Relaxed);
    }

    /// Forgets a replica's inferred version at the start of a full sync, because a different server may now use its
    /// address.
    pub(crate) fn forget_version(&self, replica: &str) {
        self.proven.lock().remove(replica);
    }

    /// Marks a dialect as present. Requires: exclusive access, the replica is registered, and `log_end` is the end of
    /// the log.
    pub(crate) fn note_replica(&self, dialect: Option<Dialect>, log_end: u64) {
        if let Some(dialect) = dialect.filter(|&dialect| !self.is_present(dialect)) {
            let mut logs = self.logs.lock();
            logs[dialect as usize].present_from = log_end;
            self.present.fetch_or(1 << dialect as u8, Ordering::Relaxed);
        }
    }

    /// Records that a replica has disconnected.
    pub(crate) fn note_gone(&self, dialect: Option<Dialect>, log_end: u64) {
        if let Some(dialect) = dialect {
            self.logs.lock()[dialect as usize].left_at = Some(log_end);
        }
    }

    fn is_present(&self, dialect: Dialect) -> bool {
        self.present.load(Ordering::Relaxed) & 1 << dialect as u8 != 0
    }

    pub(crate) fn all_present(&self) -> impl Iterator<Item = Dialect> {
        Dialect::ALL.into_iter().filter(|&dialect| self.is_present(dialect))
    }

    #[inline]
    pub(crate) fn has_fork(&self, fork: ServerFamily) -> bool {
        self.present.load(Ordering::Relaxed) != 0
            && self.all_present().any(|dialect| dialect.fork() == Some(fork))
    }

    /// Records that a replica has loaded its snapshot.
    pub(crate) fn note_loaded(&self, loaded: &ConnectedReplica) {
        let replica = &loaded.address();
        if let Some(dialect) = loaded.dialect {
            let mut proven = self.proven.lock();
            if proven.len() >= PROVEN_MAX {
                proven.clear();
            }
            proven.insert(replica.to_owned(), ReplicaProfile { dialect, types: loaded.types });
        }
        let mut attempts = self.attempts.lock();
        if attempts
            .get(replica)
            .is_some_and(|attempts| !matches!(attempts.why, ReplicaIncompatibility::Command { .. }))
        {
            attempts.remove(replica);
        }
    }

    /// Clears all offsets, because a new replication history begins.
    pub(crate) fn forget_history(&self) {
        *self.logs.lock() = Default::default();
        self.created_at.iter().chain(&self.used_at).for_each(|offset| offset.store(0, Ordering::Relaxed));
    }

    /// Records a full sync that has failed or may fail. Returns whether it is the first such sync recorded for the
    /// replica.
    fn count(&self, replica: &str, why: ReplicaIncompatibility) -> bool {
        let mut attempts = self.attempts.lock();
        let now_ms = clock::steady_ms();
        attempts.retain(|_, attempts| now_ms - attempts.last_ms < MEMORY_MS);
        let count = attempts.get(replica).map_or(1, |attempts| attempts.count.saturating_add(1));
        attempts.insert(replica.to_owned(), FailedSyncs { count, last_ms: now_ms, why });
        count == 1
    }

    /// Fails during a replica's retry delay. `has_unfit_key` means that the dataset still has a key that the replica
    /// may not support.
    fn check_pause(&self, replica: &str, has_unfit_key: bool) -> Result<(), ReplicaIncompatibility> {
        let attempts = self.attempts.lock();
        let Some(FailedSyncs { count, last_ms, why }) = attempts.get(replica) else { return Ok(()) };
        let still_holds = match why {
            ReplicaIncompatibility::Value { .. }
            | ReplicaIncompatibility::Release(_)
            | ReplicaIncompatibility::Module(_) => false,
            ReplicaIncompatibility::ProbablyValue(_) | ReplicaIncompatibility::ProbablyModule(_) => {
                has_unfit_key
            }
            ReplicaIncompatibility::Command { .. } => true,
        };
        let pause_ms = count.checked_sub(FREE_ATTEMPTS).map_or(0, |over| FIRST_PAUSE_MS << over.min(16));
        let is_pausing = still_holds && clock::steady_ms() - last_ms < pause_ms.min(LONGEST_PAUSE_MS);
        if is_pausing { Err(why.clone()) } else { Ok(()) }
    }
}

/// Whether a replica can apply an entry of the log.
fn applies(dialect: Dialect, entry: LogEntry<'_>) -> bool {
    let is = |name: &[u8]| entry.argv.name().eq_ignore_ascii_case(name);
    // HPEXPIREAT and HPERSIST need Redis 7.4. Allow them anyway, because a replica treated as Redis 7.2 may actually be
    // 7.4. Its acknowledgments stop counting at such a write. Inside a transaction, however, an unknown
    // command would abort the other commands too.
    let is_harmless =
        dialect == Dialect::Redis72 && !entry.in_transaction && (is(b"HPEXPIREAT") || is(b"HPERSIST"));
    let rules = if dialect.fork() == Some(ServerFamily::Valkey) {
        JsonSemantics::Valkey
    } else {
        JsonSemantics::Redis
    };
    json_rules::is_safe_for(rules, entry.argv.name())
        && (if is_harmless { Dialect::Redis74 } else { dialect }).applies(entry.argv.iter())
}

/// Whether no server of a dialect has an optional type, whatever its modules.
pub(crate) fn dialect_lacks(dialect: Dialect, of: DataType) -> bool {
    !dialect.applies([of.info().probe.as_bytes()].into_iter())
}

/// Returns the optional types that a replica may have.
pub(crate) fn possible_types(said: &ReplicaHandshake) -> TypeSet {
    if !is_stock(said) {
        return if said.is_balas { said.types } else { TypeSet::supported() };
    }
    if let Some(profile) = said.profile() {
        return profile.types;
    }
    let (dialect, mut types) = (said.dialect.unwrap_or(Dialect::Redis74), TypeSet::NONE);
    DataType::ALL.iter().filter(|&&of| !dialect_lacks(dialect, of)).for_each(|&of| types.insert(of));
    types
}

/// Whether Redis and Valkey replicas can run commands wrapped in EVAL. If `rename-command` has removed EVAL on this
/// node, it probably has on the replicas too.
fn can_wrap() -> bool {
    table().find(b"eval").is_some()
}

impl Replication {
    /// Fails if a replica of this dialect cannot read the dataset.
    pub(crate) fn check_readable(&self, dialect: Option<Dialect>) -> Result<(), ReplicaIncompatibility> {
        let Some(dialect) = dialect else { return Ok(()) };
        // Assume a version newer than 8.8 only if the data directory uses its dialect. Redis 8 does not report its
        // version, and flushes its keys before rejecting a snapshot that is too new.
        let own = self.disk.saves().dialect().get(&self.settings());
        let dialect = if dialect == Dialect::Redis88 && own.reads(dialect) { own } else { dialect };
        dialect
            .first_unfit_key(self.data.keyspace())
            .map_or(Ok(()), |unfit| Err(ReplicaIncompatibility::Value { unfit, dialect }))
    }

    /// Decides whether a replica gets a full sync now. `peer` is the address of its connection.
    pub fn admit_full_sync(&self, said: &ReplicaHandshake, peer: &str) -> Result<(), ReplicaIncompatibility> {
        if said.functions_only {
            return Ok(());
        }
        let replica = replica_label(Some(said), peer);
        let lacked = self.first_key_beyond(possible_types(said));
        let too_new =
            || capabilities(said).first_unfit_key(self.data.keyspace()).map(ReplicaIncompatibility::Release);
        let has_modules = lacked.map(ReplicaIncompatibility::Module).or_else(too_new).map_or(Ok(()), Err);
        let dialect = exact_dialect(said).or(said.dialect).filter(|_| !reads_all_dialects(said));
        let newest = dialect.or(is_stock(said).then_some(Dialect::Redis74));
        has_modules.and_then(|()| self.check_readable(newest)).inspect_err(|why| {
            if self.dialects.count(&replica, why.clone()) {
                log::warning(&format!("Refusing the full sync of replica {replica}: {why}"));
            }
        })?;
        let oldest = is_stock(said).then(|| dialect.unwrap_or(Dialect::Redis72));
        let unfit = oldest.and_then(|dialect| dialect.first_unfit_key(self.data.keyspace()));
        let has_unknown_modules = is_stock(said) && said.profile().is_none();
        let module_key = has_unknown_modules.then(|| self.first_key_beyond(TypeSet::NONE)).flatten();
        self.dialects.check_pause(&replica, unfit.is_some() || module_key.is_some())?;
        if let Some(key) = &module_key {
            log::notice(&format!("Replica {replica} does not report its modules, and the {key}"));
        }
        if let Some(why) = unfit
            .map(ReplicaIncompatibility::ProbablyValue)
            .or(module_key.map(ReplicaIncompatibility::ProbablyModule))
            && !self.dialects.count(&replica, why.clone())
        {
            log::warning(&format!("Replica {replica} may be too old: {why}"));
        }
        Ok(())
    }

    /// Returns a key that a replica with the optional types `known` could not load. Requires: no slot is locked.
    pub(crate) fn first_key_beyond(&self, known: TypeSet) -> Option<ModuleKey> {
        let may_lack = !TypeSet::supported().without(known).is_empty();
        may_lack
            .then(|| self.data.keyspace().first_beyond(known))
            .flatten()
            .map(|(key, of)| ModuleKey { key, of })
    }

    /// Whether the dataset, or the log from `offset`, has anything that a replica is not known to support.
    ///
    /// Requires: no slot is locked.
    pub(crate) fn may_lack_data(&self, said: &ReplicaHandshake, replica: &str, offset: u64) -> bool {
        let known = self.dialects.known_types(said, replica);
        // A replica with unknown modules may have skipped a write before `offset` too.
        let offset = if known == possible_types(said) { offset } else { 0 };
        let is_created =
            |of: DataType| self.dialects.created_at[of as usize].load(Ordering::Relaxed) > offset;
        let dialect = self.dialects.of_stream(said, replica);
        let lacks = |feature: &DialectFeature| {
            !capabilities(said).covers(feature) || dialect.is_some_and(|dialect| !feature.fits(dialect))
        };
        DataType::ALL.iter().any(|&of| !known.contains(of) && is_created(of))
            || DialectFeature::all()
                .any(|feature| lacks(feature) && self.dialects.is_used_after(feature, offset))
            || self.first_key_beyond(known).is_some()
            || dialect.is_some_and(|dialect| dialect.first_unfit_key(self.data.keyspace()).is_some())
    }

    /// Whether a replica can apply the replication log starting at `offset`. Scans the entries written before the
    /// replica's dialect became present, because they have not been checked yet.
    ///
    /// Requires: exclusive access.
    pub(crate) fn can_continue(&self, dialect: Option<Dialect>, offset: u64) -> bool {
        let Some(dialect) = dialect else { return true };
        let (log, known) = (self.data.log(), &mut self.dialects.logs.lock()[dialect as usize]);
        if known.barrier.is_some_and(|barrier| offset <= barrier) {
            return false;
        }
        let is_checked = self.dialects.is_present(dialect) && can_wrap();
        let unchecked_to = if is_checked { known.present_from.min(log.end()) } else { log.end() };
        let passes = all_logged(log, offset..unchecked_to, |entry| applies(dialect, entry));
        if !passes {
            known.barrier = Some(offset);
        }
        passes
    }

    /// Forgets each dialect whose replicas have all disconnected and can no longer resume from the backlog.
    pub(crate) fn forget_absent_dialects(&self) {
        // Keep all dialects while this node is a replica: its former replicas may now follow its master, and come back
        // when this node is promoted.
        if self.is_replica() {
            return;
        }
        let promoted_at = u64::try_from(self.data.history().ids().second_offset - 1).ok();
        let replicas = self.replicas.lock();
        let logs = self.dialects.logs.lock();
        for dialect in self.dialects.all_present() {
            let is_connected = replicas.values().any(|replica| replica.dialect == Some(dialect));
            let last_offset = logs[dialect as usize].left_at.max(promoted_at);
            if !is_connected && !last_offset.is_some_and(|offset| self.data.log().reaches(offset)) {
                self.dialects.present.fetch_and(!(1 << dialect as u8), Ordering::Relaxed);
            }
        }
    }

    /// Called when a snapshot for `clients` starts. Credits the Redis and Valkey replicas among them with support for its
    /// contents, because any other replica will fail the sync and never apply the commands that follow.
    pub(crate) fn note_snapshot_for(&self, _: ExclusiveProof<'_>, clients: impl Iterator<Item = u64>) {
        let clients = Vec::from_iter(clients);
        let is_stock = |client| self.replicas.lock().get(client).is_some_and(|it| it.dialect.is_some());
        if !clients.iter().any(is_stock) {
            return;
        }
        let keyspace = self.data.keyspace();
        let features = FeatureSummary::of_dataset(keyspace);
        let types = Vec::from_iter(DataType::ALL.iter().filter(|&&of| keyspace.first_of(of).is_some()));
        let mut replicas = self.replicas.lock();
        for client in &clients {
            let Some(replica) = replicas.get_mut(client) else { continue };
            let Some(dialect) = replica.dialect else { continue };
            replica.dialect = Some(dialect.or_newer(features, ServerFamily::Redis));
            types.iter().for_each(|&&of| replica.types.insert(of));
            replica.doubted_from = None;
            self.dialects.note_replica(replica.dialect, self.data.log().end());
        }
        self.dialects.note_types_of(replicas.values());
    }

    /// Whether the commands of a feature must be propagated [in a script](persistence::aof::wrapped), so that replicas
    /// without the feature can ignore them.
    pub fn wraps(&self, feature: &DialectFeature) -> bool {
        self.dialects.all_present().any(|dialect| !feature.is_in(dialect)) && can_wrap()
    }

    /// Disconnects the replicas that cannot apply a command from this node's master, because they would skip the
    /// command but still acknowledge its offset. If the command ends a transaction, `held` contains the transaction's
    /// earlier commands.
    ///
    /// Requires: neither `held` nor the command is in the log yet.
    #[inline]
    pub(crate) fn stop_replicas_that_lack(&self, held: &[u8], argv: Argv<'_>) {
        if self.dialects.present.load(Ordering::Relaxed) == 0 {
            return;
        }
        for dialect in self.dialects.all_present() {
            let mut passes = |entry: LogEntry<'_>| {
                let passes = applies(dialect, entry);
                if !passes {
                    self.stop_before(dialect, entry.argv);
                }
                passes
            };
            if all_entries(held, &mut passes) {
                passes(LogEntry { argv, in_transaction: false });
            }
        }
    }

    /// Disconnects the replicas of a dialect, which then need a full sync. Requires: the command is not in the log yet.
    #[cold]
    pub fn stop_before(&self, dialect: Dialect, argv: Argv<'_>) {
        self.dialects.logs.lock()[dialect as usize].barrier = Some(self.data.log().end());
        let command = argv.name().escape_ascii().to_string().to_uppercase();
        let why = ReplicaIncompatibility::Command { command, dialect };
        let replicas = self.replicas.lock();
        for feed in self.feeds.load().iter() {
            if let Some(replica) =
                replicas.get(&feed.client()).filter(|replica| replica.dialect == Some(dialect))
                && feed.close_if_begun()
            {
                let replica = replica.address();
                log::warning(&format!("Replica {replica} needs a full sync: {why}"));
                self.dialects.count(&replica, why.clone());
            }
        }
    }
}
