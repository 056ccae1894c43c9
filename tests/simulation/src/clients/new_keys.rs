//! Clients that create keys in a synchronous cluster, each key once, and others that hear of them. A key must exist at the
//! end if anything has shown it, and must not if its write was refused.

use crate::plan::pick;
use crate::report::{self, lock, violation};
use crate::run::{Actor, Run};
use crate::servers::{Info, accepted, call, wait_for};
use balas_tests::resp::{Client, Value};
use std::collections::BTreeMap;
use std::io;
use std::sync::Mutex;
use std::time::Duration;

/// A hash tag in each shard.
pub(crate) const TAGS: [&str; 3] = ["{b}", "{c}", "{a}"];

const CHANNEL: &str = "created";
const EVENTS: &str = "__keyevent@0__:incrby";
const CREATE: &str = "redis.call('INCR', KEYS[1]) return redis.call('PUBLISH', ARGV[1], KEYS[1])";

#[derive(Default)]
pub(super) struct NewKeys {
    /// The last key that a client has begun to create.
    latest: Mutex<Option<(&'static str, String)>>,
    /// What has shown each key first, and when.
    shown: Mutex<BTreeMap<String, (&'static str, Duration)>>,
    /// The keys whose writes have got an error.
    refused: Mutex<BTreeMap<String, Value>>,
}

fn prefix(tag: &str) -> String {
    format!("{tag}new:")
}

impl NewKeys {
    fn show(&self, key: String, by: &'static str) {
        let now = report::elapsed();
        lock(&self.shown).entry(key).or_insert((by, now));
    }

    /// Creates keys with a command, a script or a transaction. Also reads the one that another client is creating.
    pub(super) fn create(&self, actor: &mut Actor) -> io::Result<()> {
        let mut client = actor.cluster_client();
        let mut step = 0;
        while actor.next_step() {
            let latest = lock(&self.latest).clone();
            if let Some((tag, key)) = latest.filter(|_| actor.one_in(3))
                && client.call(tag, &["EXISTS", &key])?.as_i64() == Some(1)
            {
                self.show(key, "a read");
            }
            step += 1;
            let tag = if actor.rng.bool() { TAGS[0] } else { pick(&mut actor.rng, &TAGS) };
            let key = prefix(tag) + &actor.label(step);
            *lock(&self.latest) = Some((tag, key.clone()));
            let ways: [&[&[&str]]; 3] = [
                &[&["INCR", &key]],
                &[&["EVAL", CREATE, "1", &key, CHANNEL]],
                &[&["MULTI"], &["PUBLISH", CHANNEL, &key], &["INCR", &key], &["EXEC"]],
            ];
            match client.run(tag, pick(&mut actor.rng, &ways))?.replies.pop().expect("one for each command") {
                error if error.is_error() => drop(lock(&self.refused).insert(key, error)),
                _ => self.show(key, "its reply"),
            }
        }
        Ok(())
    }

    /// Listens to messages, keyspace events or invalidations on any server.
    pub(super) fn observe(&self, actor: &mut Actor) -> io::Result<()> {
        let node = if actor.rng.bool() { 0 } else { actor.any_server() };
        let mut client = actor.run.servers.connect(node)?;
        call(&mut client, &["HELLO", "3"])?;
        let prefixes = TAGS.map(prefix);
        let mut track = vec!["CLIENT", "TRACKING", "ON", "BCAST"];
        track.extend(prefixes.iter().flat_map(|prefix| ["PREFIX", prefix]));
        // Each connection has one sort, so that nothing is held back by an earlier message of another sort.
        let sorts: [(&str, &[&str]); 3] = [
            ("a message", &["SUBSCRIBE", CHANNEL]),
            ("an event", &["SUBSCRIBE", EVENTS]),
            ("an invalidation", &track),
        ];
        let (sort, words) = pick(&mut actor.rng, &sorts);
        call(&mut client, words)?;
        let mut history = None;
        while actor.next_step() {
            let mut keys = Vec::new();
            let now = receive_keys(&mut client, &mut keys);
            // Replicas and the target of a migration tell of writes that are not committed. But messages always come
            // from the master that ran the command.
            let was_master = history.is_some() && now.as_ref().is_ok_and(|now| *now == history);
            keys.retain(|key| prefixes.iter().any(|prefix| key.starts_with(prefix)));
            keys.retain(|key| words.contains(&CHANNEL) || was_master && !actor.run.plan.imports(node, key));
            keys.into_iter().for_each(|key| self.show(key, sort));
            history = now?;
        }
        Ok(())
    }

    pub(super) fn check(&self, run: &Run) {
        let (shown, refused) = (lock(&self.shown), lock(&self.refused));
        let mut found = BTreeMap::new();
        for prefix in TAGS.map(prefix) {
            let keys = shown.keys().chain(refused.keys()).filter(|key| key.starts_with(&prefix));
            let words: Vec<&str> = ["MGET"].into_iter().chain(keys.map(String::as_str)).collect();
            if words.len() > 1 {
                let read = || call(&mut run.connect_to_master_of(&prefix)?, &words);
                let values = wait_for("the new keys cannot be read", read);
                found.extend(words[1..].iter().copied().zip(values.items().iter().cloned()));
            }
        }
        for (key, (by, at)) in shown.iter() {
            let value = &found[key.as_str()];
            if value.bytes() != Some(b"1") {
                violation(&format!("a write is lost: {by} has shown {key} at {at:?}, and it is {value:?}"));
            }
        }
        if let Some((key, error)) = refused.iter().find(|(key, _)| found[key.as_str()].bytes().is_some()) {
            violation(&format!("{key} exists, although its write was refused with {error}"));
        }
        if !shown.is_empty() {
            report::note(&format!("{} new keys were shown, and {} refused", shown.len(), refused.len()));
        }
    }
}

/// Adds the keys that the server has named so far to `keys`. Returns its replication ID if it is a master.
fn receive_keys(client: &mut Client, keys: &mut Vec<String>) -> io::Result<Option<String>> {
    client.try_send(&["INFO", "replication"])?;
    loop {
        match accepted(client.try_receive()?)? {
            Value::List(b'>', message) => match message.last() {
                Some(list @ Value::List(..)) => keys.extend(list.texts()),
                last => keys.extend(last.map(Value::to_string)),
            },
            reply => {
                let info = Info::from(reply);
                return Ok((info.text("role") == "master").then(|| info.text("master_replid").to_owned()));
            }
        }
    }
}
