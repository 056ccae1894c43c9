//! Moves the keys of open (migrating or importing) slots with MIGRATE.
//!
//! MIGRATE blocks the source node and buffers every key in the command. Keys therefore move in rounds, which have a
//! byte limit and are resized according to how long they take.

use crate::cluster::{ConnectedCluster, ConnectedNode};
use crate::event::{EventCallback, OperationEvent};
use client::{Address, ConnectConfig, Value};
use common::clock::Stopwatch;
use common::{Error, InterruptCounter};
use std::time::Duration;

const ROUND_KEYS_MIN: usize = 10;
const ROUND_KEYS_MAX: usize = 2560;
/// The byte limit per round. A larger key gets its own round.
const ROUND_BYTES_MAX: u64 = 8 << 20;
/// The target duration of a round. After a slower round the key limit is halved; otherwise it is doubled.
const ROUND_MS: u64 = 20;
/// How much longer than MIGRATE's own timeout to wait for its reply.
const REPLY_MARGIN: Duration = Duration::from_secs(60);

/// What happens to a key that exists on both nodes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum KeyConflictPolicy {
    /// Fail unless the values are equal.
    Compare,
    /// Overwrite the target's value with the source's.
    Replace,
    /// Keep the value on the slot's owner, which is the value that clients see.
    KeepOwners,
}

#[derive(Clone, Copy, Debug)]
pub struct KeyMigrationOptions {
    /// The timeout of MIGRATE.
    pub timeout_ms: u64,
    /// The maximum number of keys in one MIGRATE.
    pub keys_per_command: usize,
    pub on_conflict: KeyConflictPolicy,
    /// Whether to move slots key by key even if both nodes support atomic migration.
    pub is_forced: bool,
}

impl Default for KeyMigrationOptions {
    fn default() -> KeyMigrationOptions {
        KeyMigrationOptions {
            timeout_ms: 60_000,
            keys_per_command: 500,
            on_conflict: KeyConflictPolicy::KeepOwners,
            is_forced: false,
        }
    }
}

/// Builds the start of a MIGRATE command. The caller appends any flags, `KEYS` and the key names.
pub fn migrate_command(target: &Address, db: u32, timeout_ms: u64, auth: &ConnectConfig) -> Vec<Vec<u8>> {
    let port = target.port.to_string();
    let db = db.to_string();
    let timeout = timeout_ms.to_string();
    let mut words: Vec<Vec<u8>> = ["MIGRATE", &target.host, &port, "", &db, &timeout].map(Vec::from).into();
    match (&auth.user, &auth.password) {
        (Some(user), password) => {
            words.extend([b"AUTH2".into(), user.clone(), password.clone().unwrap_or_default()])
        }
        (None, Some(password)) => words.extend([b"AUTH".into(), password.clone()]),
        (None, None) => {}
    }
    words
}

/// Returns the credentials for MIGRATE. They are empty if the target has no password, because it would reject AUTH.
pub fn login_for(target: &mut ConnectedNode, auth: &ConnectConfig) -> ConnectConfig {
    let is_refused =
        |command: Vec<&[u8]>| target.client.call(&command).is_err_and(|error| error.code() == "ERR");
    if auth.command().is_some_and(is_refused) { ConnectConfig::default() } else { auth.clone() }
}

/// Moves keys from one master to another.
pub struct KeyMover {
    source: usize,
    target: usize,
    /// The address that the source uses to reach the target.
    address: Address,
    login: ConnectConfig,
    options: KeyMigrationOptions,
    round_keys: usize,
    /// Whether the user has been told that the target lacks BLESS.
    has_warned: bool,
}

/// The source and target of a [`KeyMover`], and the database being migrated.
struct MigrationEndpoints<'a> {
    source: &'a mut ConnectedNode,
    target: &'a mut ConnectedNode,
    db: u32,
}

/// The keys for one MIGRATE command, paired with their slot's index in the list of slots being drained.
type MigrateBatch = (usize, Vec<Vec<u8>>);

impl KeyMover {
    pub fn new(
        cluster: &mut ConnectedCluster,
        source: usize,
        target: usize,
        options: KeyMigrationOptions,
    ) -> KeyMover {
        let known = cluster.members[source].view.by_id(&cluster.node(target).id);
        let address = known.unwrap_or(cluster.as_known(target)).address.clone();
        let login = login_for(&mut cluster.members[target], &cluster.auth);
        KeyMover { source, target, address, login, options, round_keys: ROUND_KEYS_MIN, has_warned: false }
    }

    /// Moves all keys in `slots`, adding each slot's key count to `moved`. Aborts on the second interrupt signal.
    ///
    /// Requires: the slots are open on the source.
    pub fn drain(
        &mut self,
        cluster: &mut ConnectedCluster,
        slots: &[u16],
        moved: &mut [u64],
        interrupt: &InterruptCounter,
        observer: EventCallback<'_>,
    ) -> Result<(), Error> {
        let [source, target] = cluster.pair(self.source, self.target);
        let has_blessed_keys = source.client.info_section("default")?.number("blessed_keys") > Some(0);
        for db in source.databases()? {
            source.in_database(db, |source| {
                if db != 0 && source.count_selected(slots)?.iter().any(|count| *count > 0) {
                    // Check that the target has this database. MIGRATE pipelines SELECT and RESTORE, so if SELECT
                    // failed, the target would still store the keys, but in the wrong database.
                    target.in_database(db, |_| Ok(()))?;
                }
                let mut sides = MigrationEndpoints { source, target, db };
                loop {
                    let groups = self.next_round(sides.source, slots)?;
                    if groups.is_empty() {
                        return Ok(());
                    }
                    if interrupt.count() > 1 {
                        return Err(Error::Interrupted);
                    }
                    let blessed = if has_blessed_keys { blessed(sides.source, &groups)? } else { Vec::new() };
                    self.run_round(&mut sides, &groups, observer)?;
                    self.bless(&mut sides, &blessed, observer)?;
                    groups.iter().for_each(|(at, keys)| moved[*at] += keys.len() as u64);
                    observer(OperationEvent::KeysMoved(groups.iter().map(|(_, keys)| keys.len()).sum()));
                }
            })?;
        }
        Ok(())
    }

    /// Chooses the keys for the next round. Returns an empty list if the slots are empty.
    fn next_round(&self, source: &mut ConnectedNode, slots: &[u16]) -> Result<Vec<MigrateBatch>, Error> {
        let mut room = self.round_keys as u64;
        let mut wanted = Vec::new();
        for (at, count) in source.count_selected(slots)?.into_iter().enumerate() {
            if count.min(room) > 0 {
                let slot = slots[at].to_string();
                let count = count.min(room);
                wanted.push((at, ["CLUSTER".into(), "GETKEYSINSLOT".into(), slot, count.to_string()]));
                room -= count;
            }
        }
        let mut keys: Vec<(usize, Vec<u8>)> = Vec::new();
        for ((at, _), reply) in
            wanted.iter().zip(source.request_all(wanted.iter().map(|(_, command)| command))?)
        {
            keys.extend(reply.items().iter().filter_map(Value::bytes).map(|key| (*at, key.to_vec())));
        }
        keys.truncate(fitting(source, &keys)?);
        // The counted keys may all have been deleted before we listed them, while slots that did not fit into this
        // round still have keys. The caller stops at an empty result, so return at least one batch, even if it has no
        // keys.
        let mut groups: Vec<MigrateBatch> =
            wanted.first().map(|(at, _)| (*at, Vec::new())).into_iter().collect();
        for (at, key) in keys {
            match groups.last_mut() {
                Some((last, group)) if *last == at && group.len() < self.options.keys_per_command => {
                    group.push(key)
                }
                _ => groups.push((at, vec![key])),
            }
        }
        Ok(groups)
    }

    fn run_round(
        &mut self,
        sides: &mut MigrationEndpoints<'_>,
        groups: &[MigrateBatch],
        observer: EventCallback<'_>,
    ) -> Result<(), Error> {
        let groups: Vec<&[Vec<u8>]> =
            groups.iter().map(|(_, keys)| &keys[..]).filter(|keys| !keys.is_empty()).collect();
        let watch = Stopwatch::start();
        let errors = self.migrate(sides, &groups, false)?;
        let size = if watch.elapsed_ms() > ROUND_MS { self.round_keys / 2 } else { self.round_keys * 2 };
        self.round_keys = size.clamp(ROUND_KEYS_MIN, ROUND_KEYS_MAX);
        for (keys, error) in groups.into_iter().zip(errors) {
            match error {
                // Search the whole message, because the source wraps the target's BUSYKEY error in its own error.
                Some(text) if text.contains("BUSYKEY") => self.resolve(sides, keys, observer)?,
                Some(text) => return Err(sides.source.refusal(text)),
                None => {}
            }
        }
        Ok(())
    }

    /// Protects moved keys from eviction again. MIGRATE carries that flag only between Balas nodes.
    fn bless(
        &mut self,
        sides: &mut MigrationEndpoints<'_>,
        keys: &[&[u8]],
        observer: EventCallback<'_>,
    ) -> Result<(), Error> {
        if keys.is_empty() {
            return Ok(());
        }
        let commands =
            keys.iter().flat_map(|&key| [vec![&b"ASKING"[..]], vec![b"BLESS", b"SET", key, b"NO-EVICT"]]);
        let replies = sides.target.in_database(sides.db, |target| target.pipeline(commands))?;
        let refusal = replies.iter().filter_map(Value::error).find(|text| text != "ERR no such key");
        if let Some(text) = refusal.filter(|_| !self.has_warned) {
            self.has_warned = true;
            let target = &sides.target.node.address;
            observer(OperationEvent::Notice(format!(
                "Warning: keys that move to {target} lose their protection from eviction, because it refuses BLESS: {text}"
            )));
        }
        Ok(())
    }

    /// Sends one MIGRATE for each group of keys, and returns their error replies.
    fn migrate(
        &self,
        sides: &mut MigrationEndpoints<'_>,
        groups: &[&[Vec<u8>]],
        replaces: bool,
    ) -> Result<Vec<Option<String>>, Error> {
        let mut head = migrate_command(&self.address, sides.db, self.options.timeout_ms, &self.login);
        head.extend(replaces.then(|| b"REPLACE".to_vec()));
        head.push(b"KEYS".to_vec());
        let usual = sides.source.client.connection().socket().timeout();
        sides
            .source
            .client
            .set_timeout(Some(Duration::from_millis(self.options.timeout_ms) + REPLY_MARGIN))?;
        let replies =
            sides.source.pipeline(groups.iter().map(|keys| head.iter().chain(*keys).collect::<Vec<_>>()))?;
        sides.source.client.set_timeout(usual)?;
        Ok(replies.iter().map(Value::error).collect())
    }

    /// Resolves a BUSYKEY conflict, in which MIGRATE left keys on the source because they also exist on the target.
    fn resolve(
        &self,
        sides: &mut MigrationEndpoints<'_>,
        keys: &[Vec<u8>],
        observer: EventCallback<'_>,
    ) -> Result<(), Error> {
        let policy = self.options.on_conflict;
        observer(OperationEvent::KeysExist { compares: policy == KeyConflictPolicy::Compare });
        let differing =
            if policy == KeyConflictPolicy::Replace { Vec::new() } else { differing(sides, keys)? };
        if policy == KeyConflictPolicy::Compare && !differing.is_empty() {
            let from = sides.source.node.address.clone();
            let to = sides.target.node.address.clone();
            return Err(Error::Conflict { from, to, keys: differing });
        }
        let target_owns = sides.target.node.owns(protocol::slot_of(&keys[0]).get());
        let keeps_target = policy == KeyConflictPolicy::KeepOwners && target_owns;
        let loser = if keeps_target { &sides.source.node.address } else { &sides.target.node.address };
        differing.iter().for_each(|key| observer(OperationEvent::Discarded { key, node: loser }));
        let error = if keeps_target {
            delete_duplicates(sides, keys)?
        } else {
            observer(OperationEvent::Replacing);
            self.migrate(sides, &[keys], true)?.pop().flatten()
        };
        error.map_or(Ok(()), |text| Err(sides.source.refusal(text)))
    }
}

/// Returns the keys that BLESS protects from eviction.
fn blessed<'k>(source: &mut ConnectedNode, groups: &'k [MigrateBatch]) -> Result<Vec<&'k [u8]>, Error> {
    let keys = groups.iter().flat_map(|(_, keys)| keys).map(Vec::as_slice);
    let flags = source.pipeline(keys.clone().map(|key| [&b"BLESS"[..], b"GET", key]))?;
    let is_blessed = |flags: &Value| flags.items().iter().any(|flag| flag.bytes() == Some(b"NO-EVICT"));
    Ok(keys.zip(flags).filter(|(_, flags)| is_blessed(flags)).map(|(key, _)| key).collect())
}

/// Returns how many of the keys fit into a round.
fn fitting(source: &mut ConnectedNode, keys: &[(usize, Vec<u8>)]) -> Result<usize, Error> {
    let sizes = source.pipeline(keys.iter().map(|(_, key)| [&b"MEMORY"[..], b"USAGE", key]))?;
    let mut bytes = 0u64;
    let fits = |size: &&Value| {
        // Assume a large default size if MEMORY USAGE is denied or the key no longer exists.
        let size = size.integer().map_or(ROUND_BYTES_MAX / ROUND_KEYS_MIN as u64, i64::unsigned_abs);
        bytes = bytes.saturating_add(size);
        bytes <= ROUND_BYTES_MAX
    };
    Ok(sizes.iter().take_while(fits).count().max(1))
}

/// Sends ASKING followed by `command key`, and returns the reply to `command`.
fn ask(member: &mut ConnectedNode, command: &str, key: &[u8]) -> Result<Value, Error> {
    let replies = member.pipeline([&[&b"ASKING"[..]][..], &[command.as_bytes(), key]])?;
    Ok(replies.into_iter().next_back().unwrap_or(Value::Null))
}

/// Returns the keys that have different values on the two nodes.
fn differing(sides: &mut MigrationEndpoints<'_>, keys: &[Vec<u8>]) -> Result<Vec<Vec<u8>>, Error> {
    let source = &mut *sides.source;
    sides.target.in_database(sides.db, |target| {
        let mut differing = Vec::new();
        for key in keys {
            // Skip keys that have already moved, for which the source replies with a redirect.
            let Value::Bulk(ours) = ask(source, "DUMP", key)? else { continue };
            match ask(target, "DUMP", key)? {
                Value::Error(text) => return Err(target.refusal(String::from_utf8_lossy(&text).into_owned())),
                Value::Bulk(theirs) if theirs != ours && !have_same_digest(source, target, key) => {
                    differing.push(key.clone());
                }
                _ => {}
            }
        }
        Ok(differing)
    })
}

/// Compares values by digest, because equal sets and hashes can have different dumps. Returns false if DEBUG is
/// disabled, as it is on most nodes.
fn have_same_digest(source: &mut ConnectedNode, target: &mut ConnectedNode, key: &[u8]) -> bool {
    let digest = |member: &mut ConnectedNode| member.request(&[&b"DEBUG"[..], b"DIGEST-VALUE", key]).ok();
    digest(source).is_some_and(|ours| digest(target) == Some(ours))
}

/// Deletes the source's copy of each key that also exists on the target. Returns the source's first error reply, if
/// any.
fn delete_duplicates(sides: &mut MigrationEndpoints<'_>, keys: &[Vec<u8>]) -> Result<Option<String>, Error> {
    let source = &mut *sides.source;
    sides.target.in_database(sides.db, |target| {
        for key in keys {
            if target.request(&[&b"EXISTS"[..], key])? == Value::Integer(1)
                && let Some(text) = ask(source, "DEL", key)?.error()
            {
                return Ok(Some(text));
            }
        }
        Ok(None)
    })
}
