//! DUMP, RESTORE and MIGRATE.

use super::payload::{self, PortablePayload};
use crate::common::expiry::is_past;
use crate::common::portable::{log_blessing, log_contents};
use crate::common::prelude::*;
use command_table::KeyFlags;
use command_table::secrets::{self, SecretArgs};
use config::Sanitize;
use keyspace::table::TableItem;
use os::Socket;
use peers::{ConnectOptions, IdleConnections, PeerConnection};
use persistence::rdb::{AccessInfo, BLESSED, depends_on_reader, dump_as, with_blessing, without_blessing};
use persistence::{Dialect, DialectFeature, FeatureSummary, ServerFamily};
use protocol::Argv;
use protocol::number::parse_i64;
use protocol::reply::write_command;
use std::io::{self};
use std::sync::atomic::Ordering;
use std::time::Duration;

/// MIGRATE sends expiry times at or above this value with ABSTTL. A relative TTL could overflow when added to the
/// target's clock, which may be ahead, and Redis would then drop the key.
const VERY_LATE_MS: i64 = i64::MAX / 2;

/// The RDB dialects (the format variants of Redis and Valkey versions) to try, in order, for a value that not all
/// servers can read. The target's version is unknown, so MIGRATE retries until one is accepted.
const CANDIDATE_DIALECTS: [Dialect; 3] = [Dialect::Redis88, Dialect::Redis74, Dialect::Valkey9];

fn dump_command(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let compress = cx.settings.rdb_compression;
    let dir = cx.server.disk.saves().dialect();
    let own = dir.get(cx.settings);
    let fork = dir.fork(cx.settings);
    let is_valkey = cx.settings.identity == Identity::Valkey;
    let payload = cx.keys.get(args.key()?).map(|entry| {
        // Every Valkey reads the format of Redis 7.2, which preserves the `active-time` of consumers.
        let oldest =
            if is_valkey && entry.type_of() == Type::Stream { Dialect::Redis72 } else { Dialect::Redis70 };
        let value = entry.value();
        let features = FeatureSummary::of(&value);
        let dialect = own.form_for(features).filter(|form| form.fork().is_some());
        let dialect = dialect.unwrap_or_else(|| oldest.or_newer(features, fork)).safe_for(own, &value);
        disk::warn_if_ambiguous(entry.key(), &value, dialect.backlens());
        dump_as(value, dialect, compress)
    });
    cx.reply.bulk_or_null(payload.as_deref());
    Ok(())
}

#[derive(Default)]
struct RestoreOptions {
    replace: bool,
    absolute: bool,
    usage: AccessInfo,
}

impl RestoreOptions {
    fn parse(args: &mut Args<'_>) -> Result<RestoreOptions, ReplyError> {
        let mut o = RestoreOptions::default();
        while !args.is_empty() {
            if args.flag("REPLACE") {
                o.replace = true;
            } else if args.flag("ABSTTL") {
                o.absolute = true;
            } else if args.left() > 1 && o.usage.freq.is_none() && args.flag("IDLETIME") {
                let n = args.i64()?;
                if n < 0 {
                    return Err(ReplyError::fixed("ERR Invalid IDLETIME value, must be >= 0"));
                }
                o.usage.idle_s = Some(n as u64);
            } else if args.left() > 1 && o.usage.idle_s.is_none() && args.flag("FREQ") {
                let n = u8::try_from(args.i64()?);
                o.usage.freq = Some(
                    n.map_err(|_| ReplyError::fixed("ERR Invalid FREQ value, must be >= 0 and <= 255"))?,
                );
            } else {
                return Err(ReplyError::SYNTAX);
            }
        }
        Ok(o)
    }
}

fn restore_command(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let key = args.key()?;
    let ttl = args.bytes()?;
    let payload = args.bytes()?;
    let o = RestoreOptions::parse(args)?;
    if !o.replace && cx.keys.find(key).is_some() {
        return Err(ReplyError::BUSY_KEY);
    }
    let ttl_ms = parse_i64(ttl).ok_or(ReplyError::NOT_INTEGER)?;
    if ttl_ms < 0 {
        return Err(ReplyError::fixed("ERR Invalid TTL value, must be >= 0"));
    }
    if cx.settings.sanitize_dump_payload != Sanitize::No {
        cx.server.stats.checked_payloads.fetch_add(1, Ordering::Relaxed);
    }
    let unblessed = without_blessing(payload);
    let payload = unblessed.as_deref().unwrap_or(payload);
    let value = payload::decode(cx, key, payload)?;
    if unblessed.is_some() {
        crate::common::optional_types::admit_feature(cx, key, &BLESSED)?;
    }
    if let persistence::rdb::DecodedValue::Object(object) = &value {
        crate::common::optional_types::admit_value(cx, key, object)?;
    }
    let at_ms = match ttl_ms {
        0 => None,
        ttl_ms if o.absolute => Some(ttl_ms),
        // Saturate: if a key has the maximum expiry time, Redis' MIGRATE sends a TTL that would overflow here.
        ttl_ms => Some(cx.now_ms.saturating_add(ttl_ms)),
    };
    cx.keys.effects().note_copy();
    let old = cx.keys.remove(key);
    let old_type = old.as_ref().map(Entry::type_of);
    let is_blessed = unblessed.is_some() || old.as_ref().is_some_and(Entry::is_blessed);
    if let Some(old) = old {
        store::lazyfree::drop_entry(old);
    }
    if at_ms.is_some_and(|at_ms| is_past(cx, at_ms)) {
        // The restored key has already expired, so the only effect is to delete the old value.
        if old_type.is_some() {
            let word = store::lazyfree::deletion(cx.settings.lazyfree_server_del);
            cx.keys.effects().rewrite(cx.session.db(), &[word, key]);
            cx.keys.changed(key, EventClasses::GENERIC, "del");
        }
        cx.reply.ok();
        return Ok(());
    }
    let mut entry = value.into_entry(key, at_ms);
    disk::log_caveats(&entry, cx.settings.cluster_enabled);
    entry.set_access(o.usage.access(cx.settings.maxmemory_policy, cx.now_ms));
    entry.set_blessed(is_blessed);
    let logs_contents = cx.keys.is_logged() && depends_on_reader(&entry.value());
    let portable = (cx.keys.is_logged() && !logs_contents)
        .then(|| PortablePayload::of(payload, &entry, cx.settings.rdb_compression))
        .flatten();
    let new_type = entry.type_of();
    cx.keys.insert_entry(cx.session.db(), entry);
    cx.keys.event(EventClasses::NEW, "new", key);
    let at = at_ms.filter(|_| !o.absolute).map(|at_ms| at_ms.to_string());
    if logs_contents {
        log_contents(cx, key);
    } else if at.is_some() || portable.is_some() || unblessed.is_some() {
        let mut words: Vec<&[u8]> = args.argv().iter().collect();
        if let Some(at) = &at {
            words[2] = at.as_bytes();
            words.push(b"ABSTTL");
        }
        words[3] = portable.as_ref().map_or(payload, PortablePayload::payload);
        cx.keys.effects().rewrite(cx.session.db(), &words);
        if let Some(portable) = &portable {
            portable.log_rest(cx, key);
        }
        if unblessed.is_some() {
            log_blessing(cx, key);
        }
    }
    cx.keys.changed(key, EventClasses::GENERIC, "restore");
    cx.keys.replaced(cx.session.db(), key, old_type, new_type);
    cx.reply.ok();
    Ok(())
}

/// Idle connections to MIGRATE targets, kept for reuse for 10 seconds.
static CACHE: IdleConnections<(Socket, MigrateTargetState)> = IdleConnections::new(10_000);

pub(crate) fn cached_connections() -> usize {
    CACHE.close_old()
}

/// The known state of a MIGRATE target.
struct MigrateTargetState {
    db: Option<i64>,
    /// The dialect that the target is assumed to read: the first entry of [`CANDIDATE_DIALECTS`] that it has not
    /// rejected.
    dialect: Dialect,
    /// The dialect according to the target's INFO. It is queried only when sending a value whose listpack encoding
    /// differs between server versions. The wrong encoding could crash the target instead of being rejected, so trial
    /// and error is unsafe.
    reported: Option<Dialect>,
    /// Whether payloads carry the flag of BLESS. True until the target rejects such a payload.
    takes_blessing: bool,
}

struct MigrateArgs<'a> {
    host: &'a [u8],
    port: &'a [u8],
    db: i64,
    timeout: Duration,
    copy: bool,
    replace: bool,
    auth: Vec<&'a [u8]>,
    keys: Vec<&'a [u8]>,
}

impl<'a> MigrateArgs<'a> {
    fn parse(args: &mut Args<'a>) -> Result<MigrateArgs<'a>, ReplyError> {
        let host = args.bytes()?;
        let port = args.bytes()?;
        let key = args.bytes()?;
        let (db, timeout) = (args.bytes()?, args.bytes()?);
        let mut copy = false;
        let mut replace = false;
        let mut auth = Vec::new();
        let mut keys = vec![key];
        while !args.is_empty() {
            if args.flag("COPY") {
                copy = true;
            } else if args.flag("REPLACE") {
                replace = true;
            } else if args.left() > 1 && args.flag("AUTH") {
                auth = vec![args.bytes()?];
            } else if args.left() > 2 && args.flag("AUTH2") {
                auth = vec![args.bytes()?, args.bytes()?];
            } else if args.flag("KEYS") {
                if !key.is_empty() {
                    return Err(ReplyError::fixed(
                        "ERR When using MIGRATE KEYS option, the key argument must be set to the empty string",
                    ));
                }
                keys = args.rest().collect();
            } else {
                return Err(ReplyError::SYNTAX);
            }
        }
        let timeout_ms = parse_i64(timeout).ok_or(ReplyError::NOT_INTEGER)?;
        let db = parse_i64(db).ok_or(ReplyError::NOT_INTEGER)?;
        let timeout = Duration::from_millis(if timeout_ms <= 0 { 1000 } else { timeout_ms as u64 });
        Ok(MigrateArgs { host, port, db, timeout, copy, replace, auth, keys })
    }

    /// Determines the target's dialect from the version in its INFO reply. Returns `None` if the target refuses INFO.
    fn ask_dialect(&self, peer: &mut PeerConnection<'_>) -> io::Result<Option<Dialect>> {
        if !self.auth.is_empty() {
            peer.ask(&[&[&b"AUTH"[..]], &self.auth[..]].concat())?;
        }
        peer.send(&peers::command(&[b"INFO", b"server"]))?;
        let info = peer.value()?.text();
        let of = |fork, field| {
            Dialect::of_server(fork, info.lines().find_map(|line| line.strip_prefix(field))?.as_bytes())
        };
        Ok(of(ServerFamily::Valkey, "valkey_version:").or_else(|| of(ServerFamily::Redis, "redis_version:")))
    }

    /// Encodes AUTH and SELECT, if needed. Returns the bytes and the number of commands.
    fn preliminaries(&self, target: &MigrateTargetState) -> (Vec<u8>, usize) {
        let mut out = Vec::new();
        let selects = target.db != Some(self.db);
        if !self.auth.is_empty() {
            write_command(&mut out, [&[&b"AUTH"[..]], &self.auth[..]].concat().into_iter());
        }
        if selects {
            write_command(&mut out, [&b"SELECT"[..], self.db.to_string().as_bytes()].into_iter());
        }
        (out, usize::from(!self.auth.is_empty()) + usize::from(selects))
    }

    /// Appends the RESTORE command for a key. Returns `None` if the key does not exist. Otherwise, the inner option is
    /// the version-specific feature that its value needs, if any.
    fn restore(
        &self,
        cx: &mut Cx<'_>,
        key: &[u8],
        target: &MigrateTargetState,
        out: &mut Vec<u8>,
    ) -> Option<Option<&'static DialectFeature>> {
        let verb: &[u8] = if cx.settings.cluster_enabled { b"RESTORE-ASKING" } else { b"RESTORE" };
        let entry = cx.keys.peek(key)?;
        let (ttl_ms, is_absolute) = match entry.expire_at_ms() {
            None => (0, false),
            Some(at_ms @ VERY_LATE_MS..) => (at_ms, true),
            Some(at_ms) => (at_ms.saturating_sub(cx.now_ms).max(1), false),
        };
        let feature = DialectFeature::of(&entry.value());
        let reader = target.reported.unwrap_or_else(|| cx.server.disk.saves().dialect().get(cx.settings));
        let dialect =
            form_for(target.dialect, feature.into_iter().collect()).safe_for(reader, &entry.value());
        if target.reported.is_none() {
            disk::warn_if_ambiguous(key, &entry.value(), dialect.backlens());
        }
        let payload = dump_as(entry.value(), dialect, cx.settings.rdb_compression);
        let payload =
            if entry.is_blessed() && target.takes_blessing { with_blessing(&payload) } else { payload };
        let ttl = ttl_ms.to_string();
        let mut words = vec![verb, entry.key(), ttl.as_bytes(), &payload];
        if self.replace {
            words.push(b"REPLACE");
        }
        if is_absolute {
            words.push(b"ABSTTL");
        }
        write_command(out, words.into_iter());
        Some(feature)
    }
}

/// Returns the oldest dialect that can encode `features` for a target that reads `dialect`. Falls back to the oldest
/// dialect that supports them at all.
fn form_for(dialect: Dialect, features: FeatureSummary) -> Dialect {
    let form = dialect.form_for(features).filter(|&form| form != Dialect::Redis72);
    form.unwrap_or_else(|| Dialect::Redis70.or_newer(features, ServerFamily::Redis))
}

/// Whether an error reply means that the target cannot read the RESTORE payload.
fn is_about_payload(error: &str) -> bool {
    error.starts_with("ERR DUMP payload version") || error.starts_with("ERR Bad data format")
}

/// A summary of the target's replies so far.
#[derive(Default)]
struct RestoreResults<'a> {
    moved: Vec<&'a [u8]>,
    /// The blessed keys that the target has accepted only without their flag.
    unblessed: Vec<&'a [u8]>,
    /// The first error.
    refusal: Option<String>,
}

impl RestoreResults<'_> {
    fn refuse(&mut self, error: &str) {
        self.refusal.get_or_insert_with(|| format!("ERR Target instance replied with error: {error}"));
    }
}

/// A failure of the connection to the target.
struct ConnectionError {
    operation: &'static str,
    kind: io::ErrorKind,
}

impl ConnectionError {
    fn reading(error: io::Error) -> ConnectionError {
        ConnectionError { operation: "reading", kind: error.kind() }
    }

    fn writing(error: io::Error) -> ConnectionError {
        ConnectionError { operation: "writing", kind: error.kind() }
    }
}

impl From<ConnectionError> for ReplyError {
    fn from(error: ConnectionError) -> ReplyError {
        ReplyError::new(format!("IOERR error or timeout {} to target instance", error.operation))
    }
}

/// Sends the keys and reads the replies. A key that the target cannot read is sent again without the flag of BLESS, or
/// else in the next dialect.
fn exchange<'a>(
    cx: &mut Cx<'_>,
    migration: &MigrateArgs<'a>,
    peer: &mut PeerConnection<'_>,
    target: &mut MigrateTargetState,
    replies: &mut RestoreResults<'a>,
) -> Result<(), ConnectionError> {
    let is_ambiguous = |key: &&[u8]| cx.keys.held(key).is_some_and(|entry| depends_on_reader(&entry.value()));
    if target.reported.is_none() && migration.keys.iter().any(is_ambiguous) {
        target.reported = migration.ask_dialect(peer).map_err(ConnectionError::reading)?;
    }
    let (mut out, mut preliminaries) = migration.preliminaries(target);
    let mut keys = migration.keys.clone();
    let mut is_ready = true;
    loop {
        let restore = |key| migration.restore(cx, key, target, &mut out).map(|feature| (key, feature));
        let sent: Vec<_> = keys.drain(..).filter_map(restore).collect();
        peer.send(&std::mem::take(&mut out)).map_err(ConnectionError::writing)?;
        for _ in 0..std::mem::take(&mut preliminaries) {
            if let Some(error) = peer.line().map_err(ConnectionError::reading)?.strip_prefix('-') {
                replies.refuse(error);
                is_ready = false;
            }
        }
        let next = CANDIDATE_DIALECTS.into_iter().skip_while(|&guess| guess != target.dialect).nth(1);
        let had_blessing = target.takes_blessing;
        for (key, feature) in sent {
            let line = peer.line().map_err(ConnectionError::reading)?;
            let is_blessed = cx.keys.held(key).is_some_and(Entry::is_blessed);
            match line.strip_prefix('-') {
                None => {
                    replies.moved.extend(is_ready.then_some(key));
                    if is_blessed && !had_blessing {
                        replies.unblessed.push(key);
                    }
                }
                Some(error) if !is_about_payload(error) => replies.refuse(error),
                Some(_) if is_blessed && had_blessing => {
                    target.takes_blessing = false;
                    keys.push(key)
                }
                Some(_) if next.zip(feature).is_some_and(|(next, feature)| feature.fits(next)) => {
                    keys.push(key)
                }
                Some(error) => match feature.filter(|feature| !feature.fits(Dialect::Redis72)) {
                    Some(feature) => {
                        let has = feature.describe(key.escape_ascii());
                        let servers = feature.servers();
                        replies.refuse(&format!("{error} (the {has}, which need {servers})"));
                    }
                    None => match cx.keys.peek(key).and_then(|entry| entry.type_of().optional()) {
                        Some(of) => {
                            let (key, needed) = (key.escape_ascii(), of.requirement());
                            replies.refuse(&format!("{error} (the key '{key}' needs {needed})"));
                        }
                        None => replies.refuse(error),
                    },
                },
            }
        }
        if keys.is_empty() {
            return Ok(());
        }
        if had_blessing == target.takes_blessing {
            target.dialect = next.unwrap_or(target.dialect);
        }
    }
}

fn migrate(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let migration = MigrateArgs::parse(args)?;
    if migration.keys.iter().filter(|key| cx.keys.get(key).is_some()).count() == 0 {
        cx.reply.simple("NOKEY");
        return Ok(());
    }
    let host = String::from_utf8_lossy(migration.host).into_owned();
    let port = parse_i64(migration.port).and_then(|port| u16::try_from(port).ok());
    let port = port.ok_or(ReplyError::NOT_INTEGER)?;
    let source = &cx.settings.bind_source_addr;
    let name = format!("{host}:{port} from {source}");
    if let Some(target) = CACHE.take(&name) {
        match transfer(cx, &migration, target, &name) {
            // The target may have closed the idle connection, so retry on a new one. Do not retry after a timeout: that
            // would block clients twice as long, and the target might execute both attempts.
            Err(error) if error.kind != io::ErrorKind::TimedOut => {}
            outcome => return outcome?,
        }
    }
    let route = ConnectOptions {
        host: &host,
        port,
        is_encrypted: cx.settings.tls.cluster,
        timeout: migration.timeout,
    };
    let socket = route.connect(cx.settings, &cx.server.tls, &migration.timeout).map_err(|error| {
        // Match Redis, which uses a non-blocking connect and so reports a refused connection as a write error.
        ReplyError::fixed(match error.kind() {
            io::ErrorKind::ConnectionRefused => "IOERR error or timeout writing to target instance",
            _ => "IOERR error or timeout connecting to the client",
        })
    })?;
    let target =
        MigrateTargetState { db: None, dialect: CANDIDATE_DIALECTS[0], reported: None, takes_blessing: true };
    transfer(cx, &migration, (socket, target), &name)?
}

/// Sends the keys and reads the replies. Deletes the keys that the target has accepted, unless COPY is given.
/// The outer error means that the connection failed before any key was deleted.
fn transfer(
    cx: &mut Cx<'_>,
    migration: &MigrateArgs<'_>,
    (socket, mut target): (Socket, MigrateTargetState),
    name: &str,
) -> Result<HandlerResult, ConnectionError> {
    let mut peer = PeerConnection::new(socket, &migration.timeout);
    let mut replies = RestoreResults::default();
    let exchanged = exchange(cx, migration, &mut peer, &mut target, &mut replies);
    let RestoreResults { moved, unblessed, refusal } = replies;
    if let [first, ..] = unblessed[..] {
        let (host, port) = (migration.host.escape_ascii(), migration.port.escape_ascii());
        os::log::warning(&format!(
            "MIGRATE cannot send the flags of BLESS to {host}:{port}. Keys that can now be evicted there: {}, such as '{}'",
            unblessed.len(),
            os::log::key(first)
        ));
    }
    let connection_lost = match exchanged {
        Err(error) if moved.is_empty() => return Err(error),
        exchanged => exchanged.is_err(),
    };
    if !migration.copy && !moved.is_empty() {
        for &key in &moved {
            cx.keys.remove(key);
            cx.keys.changed(key, EventClasses::GENERIC, "del");
        }
        let words: Vec<&[u8]> = std::iter::once(&b"DEL"[..]).chain(moved.iter().copied()).collect();
        cx.keys.effects().rewrite(cx.session.db(), &words);
    } else {
        cx.keys.effects().keep_out_of_log();
    }
    if connection_lost {
        return Ok(Err(ReplyError::fixed("IOERR error or timeout reading to target instance")));
    }
    if let Some(text) = refusal {
        return Ok(Err(ReplyError::new(text)));
    }
    target.db = Some(migration.db);
    CACHE.put(name, (peer.into_parts().0, target));
    cx.reply.ok();
    Ok(Ok(()))
}

/// Finds MIGRATE's keys: either argument 3 or the arguments after KEYS. Skips the values of AUTH and AUTH2, which could
/// themselves be "KEYS".
fn migrated_keys(argv: Argv<'_>, f: &mut dyn FnMut(usize, KeyFlags)) {
    let flags = KeyFlags::RW | KeyFlags::ACCESS | KeyFlags::DELETE;
    let mut at = 6;
    while at < argv.len() {
        let is = |word: &str| argv.get(at).eq_ignore_ascii_case(word.as_bytes());
        if is("keys") && !argv.get(3).is_empty() {
            // Report no keys: the handler rejects a command with both a key argument and KEYS.
            return;
        } else if is("keys") {
            return (at + 1..argv.len()).for_each(|pos| f(pos, flags));
        } else if is("auth") {
            at += 2;
        } else if is("auth2") {
            at += 3;
        } else {
            at += 1;
        }
    }
    f(3, flags);
}

pub(crate) const COMMANDS: &[CommandSpec] = &[
    row::generic("dump", 2, flags!(READONLY), dump_command)
        .keys(&[KeySpec::index(1).flags(key!(RO | ACCESS))])
        .since("2.6.0")
        .summary("Returns the value of a key in serialized form.")
        .complexity("O(B) for a value of B bytes.")
        .syntax("key:key")
        .tips(&[CommandTip::NondeterministicOutput]),
    row::generic("restore", -4, flags!(WRITE | DENYOOM), restore_command)
        .keys(&[KeySpec::index(1).flags(key!(OW | UPDATE))])
        .acl(acl!(KEYSPACE | DANGEROUS))
        .since("2.6.0")
        .summary("Creates a key from DUMP output.")
        .complexity("O(B) to check and load B bytes, or O(N log N) for a sorted set of N members.")
        .syntax(
            "key:key ttl:integer serialized-value [REPLACE@3.0.0] [ABSTTL@5.0.0] \
             [IDLETIME=seconds:integer@5.0.0] [FREQ=frequency:integer@5.0.0]",
        ),
    row::server("restore-asking", -4, flags!(WRITE | DENYOOM | ASKING), restore_command)
        .keys(&[KeySpec::index(1).flags(key!(OW | UPDATE))])
        .acl(acl!(KEYSPACE | DANGEROUS))
        .since("3.0.0")
        .internal()
        .summary("Creates a key from a serialized value, in a slot that is being imported.")
        .complexity("O(B) to check and load B bytes, or O(N log N) for a sorted set of N members.")
        .syntax(
            "key:key ttl:integer serialized-value [REPLACE@3.0.0] [ABSTTL@5.0.0] \
             [IDLETIME=seconds:integer@5.0.0] [FREQ=frequency:integer@5.0.0]",
        ),
    row::generic("migrate", -6, flags!(WRITE | MOVES_KEYS), migrate)
        .keys(&[
            KeySpec::index(3).flags(key!(RW | ACCESS | DELETE)),
            KeySpec::keyword("KEYS", -2).range(-1, 1, 0).flags(key!(RW | ACCESS | DELETE | INCOMPLETE)),
        ])
        .finder_of_all(migrated_keys)
        .acl(acl!(KEYSPACE | DANGEROUS))
        .secrets(SecretArgs::At(|argv| secrets::after_words(argv, 6, &[("AUTH", 1), ("AUTH2", 2)])))
        .since("2.6.0")
        .summary("Moves keys to another server.")
        .complexity("O(B) to serialize and send B bytes, plus the wait for the target to restore them.")
        .syntax(
            "host port:integer key-selector(key:key|=empty-string:token) destination-db:integer \
             timeout:integer [COPY@3.0.0] [REPLACE@3.0.0] [authentication(AUTH=auth/password@4.0.7|\
             AUTH2=auth2{username password}@6.0.0)] [KEYS=keys:key/key#1...@3.0.6]",
        )
        .tips(&[CommandTip::NondeterministicOutput]),
];
