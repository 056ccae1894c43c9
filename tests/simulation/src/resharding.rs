//! An administrator who moves slots between masters, as `redis-cli --cluster reshard` does, and completes interrupted
//! moves, as `redis-cli --cluster fix` does.

use crate::report::{self, lock};
use crate::servers::Servers;
use balas_tests::resp::{Client, Value};
use std::collections::BTreeMap;
use std::net::SocketAddrV4;
use std::sync::Mutex;

/// Only one slot moves at a time. `redis-cli` begins nothing while another slot is on its way.
#[derive(Default)]
pub(crate) struct Administrator {
    /// The slots that were moved, and may still be on their way, each with one of its keys.
    moved: Mutex<BTreeMap<String, String>>,
}

/// A master, and what it says about a slot.
struct Master {
    address: SocketAddrV4,
    client: Client,
    id: String,
    is_owner: bool,
    /// The ID of the master that gets the slot.
    migrating_to: Option<String>,
    /// The ID of the server that it gets the slot from.
    importing_from: Option<String>,
    has_keys: bool,
}

/// How long MIGRATE waits for the other server.
const TIMEOUT_MS: &str = "1000";
/// The keys in one MIGRATE.
const KEYS_AT_ONCE: &str = "2";

impl Administrator {
    /// Moves the slot of a key to one of the masters.
    pub(crate) fn move_slot(&self, servers: &Servers, key: &str, to: usize) -> Result<(), String> {
        let mut moved = lock(&self.moved);
        for slot in moved.keys() {
            complete(servers, slot)?;
        }
        let slot = servers.connect(0).and_then(|mut client| client.try_call(&["CLUSTER", "KEYSLOT", key]));
        let slot = slot.map_err(|error| error.to_string())?.to_string();
        let mut masters = survey(servers, &slot)?;
        let source = owner(&masters)?;
        let target = to % masters.len();
        if source == target {
            return Ok(());
        }
        moved.insert(slot.clone(), key.to_owned());
        let (source_id, target_id) = (masters[source].id.clone(), masters[target].id.clone());
        masters[target].set_slot(&slot, &["IMPORTING", &source_id])?;
        masters[source].set_slot(&slot, &["MIGRATING", &target_id])?;
        finish(&mut masters, &slot, source, target)
    }

    /// Completes all moves that were interrupted.
    pub(crate) fn complete_all(&self, servers: &Servers) -> Result<(), String> {
        let moved = lock(&self.moved);
        moved.keys().try_for_each(|slot| complete(servers, slot))
    }

    /// Whether a move of this key's slot has begun. The key's name starts with that of [`Administrator::move_slot`].
    pub(crate) fn has_moved(&self, key: &str) -> bool {
        lock(&self.moved).values().any(|moved| key.starts_with(moved))
    }
}

impl Master {
    fn call(&mut self, words: &[&str]) -> Result<Value, String> {
        let reply = self.client.try_call(words).map_err(|error| format!("{words:?}: {error}"))?;
        if reply.is_error() { Err(format!("{}: {words:?}: {reply}", self.address)) } else { Ok(reply) }
    }

    fn set_slot(&mut self, slot: &str, state: &[&str]) -> Result<(), String> {
        self.call(&[&["CLUSTER", "SETSLOT", slot], state].concat()).map(drop)
    }

    /// Whether this server has a key, in a slot that it may be importing.
    fn has(&mut self, key: &str) -> Result<bool, String> {
        self.call(&["ASKING"])?;
        let reply = self.client.try_call(&["EXISTS", key]).map_err(|error| error.to_string())?;
        Ok(reply.as_i64() == Some(1))
    }

    fn delete(&mut self, key: &str) -> Result<(), String> {
        self.call(&["ASKING"])?;
        self.call(&["DEL", key]).map(drop)
    }
}

/// Asks all servers about a slot. Returns the masters if all of them reply, and all servers agree who serves which
/// slots.
fn survey(servers: &Servers, slot: &str) -> Result<Vec<Master>, String> {
    let mut views = Views::default();
    let mut masters = Vec::new();
    for node in servers.all() {
        let ask = || {
            let mut client = servers.connect(node)?;
            let nodes = client.try_call(&["CLUSTER", "NODES"])?.to_string();
            let keys = client.try_call(&["CLUSTER", "COUNTKEYSINSLOT", slot])?;
            std::io::Result::Ok((client, nodes, keys))
        };
        let Ok((client, nodes, keys)) = ask() else { continue };
        views.add(node, &nodes);
        let lines = nodes.lines().map(|line| line.split(' ').collect::<Vec<_>>());
        let Some(me) =
            lines.into_iter().find(|words| words.get(2).is_some_and(|flags| flags.contains("myself")))
        else {
            return Err(format!("server {node} says: {nodes}"));
        };
        let moves = |arrow: &str| {
            let prefix = format!("[{slot}-{arrow}-");
            me.iter().find_map(|word| Some(word.strip_prefix(&*prefix)?.trim_end_matches(']').to_owned()))
        };
        if me[2].contains("master") {
            masters.push(Master {
                address: servers.address(node),
                client,
                id: me[0].to_owned(),
                is_owner: me[8..].iter().any(|range| contains(range, slot)),
                migrating_to: moves(">"),
                importing_from: moves("<"),
                has_keys: keys.as_i64() != Some(0),
            });
        }
    }
    let is_here = |line: &&String| masters.iter().any(|master| line.starts_with(&master.id));
    match views.agreed()?.iter().find(|line| !is_here(line)) {
        Some(missing) => Err(format!("a master does not reply: {missing}")),
        None => Ok(masters),
    }
}

/// What the servers say about all masters, with the numbers of the servers that agree.
#[derive(Default)]
pub(crate) struct Views(BTreeMap<Vec<String>, Vec<usize>>);

impl Views {
    /// Adds a server's reply to CLUSTER NODES.
    pub(crate) fn add(&mut self, node: usize, reply: &str) {
        let lines = reply.lines().map(|line| line.split(' ').collect::<Vec<_>>());
        let masters = lines.filter(|words| words.len() > 8).map(|words| {
            // Only the server itself shows slots in square brackets: those on their way.
            let slots: Vec<&str> = words[8..].iter().copied().filter(|word| !word.starts_with('[')).collect();
            format!("{} epoch {}: {}", words[0], words[6], slots.join(" "))
        });
        let mut masters: Vec<String> = masters.collect();
        masters.sort();
        self.0.entry(masters).or_default().push(node);
    }

    /// Returns the masters if all servers agree: their IDs, epochs and slots.
    pub(crate) fn agreed(self) -> Result<Vec<String>, String> {
        if self.0.len() > 1 {
            return Err(format!("the servers disagree about the slots: {:?}", self.0));
        }
        Ok(self.0.into_keys().next().unwrap_or_default())
    }
}

/// Whether a slot is in a range such as `0-5460` or `7000`.
pub(crate) fn contains(range: &str, slot: &str) -> bool {
    let (first, last) = range.split_once('-').unwrap_or((range, range));
    let number = |text: &str| text.parse::<u16>().ok();
    number(slot)
        .zip(number(first))
        .zip(number(last))
        .is_some_and(|((slot, first), last)| (first..=last).contains(&slot))
}

fn owner(masters: &[Master]) -> Result<usize, String> {
    let mut owners = (0..masters.len()).filter(|&number| masters[number].is_owner);
    match (owners.next(), owners.next()) {
        (Some(owner), None) => Ok(owner),
        _ => Err("a slot has no single owner".to_owned()),
    }
}

/// Completes a move that was interrupted. If a change of master has made the servers forget about it, the keys return
/// to the owner of the slot.
fn complete(servers: &Servers, slot: &str) -> Result<(), String> {
    let mut masters = survey(servers, slot)?;
    let owner = owner(&masters)?;
    let owner_id = masters[owner].id.clone();
    if let Some(id) = masters[owner].migrating_to.clone() {
        if let Some(target) = masters.iter().position(|master| master.id == id) {
            report::note(&format!("the move of slot {slot} continues"));
            masters[target].set_slot(slot, &["IMPORTING", &owner_id])?;
            return finish(&mut masters, slot, owner, target);
        }
        // The owner must accept keys again.
        masters[owner].set_slot(slot, &["STABLE"])?;
    }
    for other in 0..masters.len() {
        let is_open = masters[other].importing_from.is_some() || masters[other].migrating_to.is_some();
        let has_keys = other != owner && masters[other].has_keys;
        if has_keys {
            report::note(&format!("the keys in slot {slot} return to their owner"));
            masters[other].set_slot(slot, &["IMPORTING", &owner_id])?;
            move_keys(&mut masters, slot, other, owner, owner)?;
        }
        if is_open || has_keys {
            masters[other].set_slot(slot, &["STABLE"])?;
        }
    }
    Ok(())
}

/// Moves the keys, and makes the target the owner. It must be the first to know.
fn finish(masters: &mut [Master], slot: &str, source: usize, target: usize) -> Result<(), String> {
    move_keys(masters, slot, source, target, source)?;
    let id = masters[target].id.clone();
    masters[target].set_slot(slot, &["NODE", &id])?;
    masters[source].set_slot(slot, &["NODE", &id])?;
    for other in (0..masters.len()).filter(|&other| other != source && other != target) {
        masters[other].set_slot(slot, &["NODE", &id])?;
    }
    report::note(&format!("slot {slot} has moved to {}", masters[target].address));
    Ok(())
}

/// Moves all keys of a slot. If both servers have a key, the owner's value is the current one: the other was left by a
/// MIGRATE that has timed out.
///
/// MIGRATE with REPLACE could be used instead. But if it times out, it may still arrive when clients have already
/// changed the key in its new place.
fn move_keys(masters: &mut [Master], slot: &str, from: usize, to: usize, owner: usize) -> Result<(), String> {
    let (ip, port) = (masters[to].address.ip().to_string(), masters[to].address.port().to_string());
    loop {
        let keys = masters[from].call(&["CLUSTER", "GETKEYSINSLOT", slot, KEYS_AT_ONCE])?.texts();
        if keys.is_empty() {
            return Ok(());
        }
        let mut words = vec!["MIGRATE", &*ip, &*port, "", "0", TIMEOUT_MS, "KEYS"];
        words.extend(keys.iter().map(String::as_str));
        match masters[from].call(&words) {
            Err(error) if error.contains("BUSYKEY") => {
                for key in &keys {
                    if masters[from].has(key)? && masters[to].has(key)? {
                        let other = if owner == from { to } else { from };
                        masters[other].delete(key)?;
                    }
                }
            }
            result => drop(result?),
        }
    }
}
