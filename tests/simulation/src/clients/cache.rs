//! A client that caches values, with CLIENT TRACKING.

use super::queues::LISTS;
use super::transactions::ACCOUNTS;
use super::values::EXPIRING_KEYS;
use crate::report::{self, lock};
use crate::run::Actor;
use crate::servers::{call, wait_for};
use balas_tests::generate::Generator;
use balas_tests::resp::{Client, Value};
use std::collections::BTreeMap;
use std::io;
use std::sync::Mutex;

/// The caches of clients that were connected until the end.
#[derive(Default)]
pub(super) struct Caches(Mutex<Vec<Cache>>);

impl Caches {
    /// Reads the keys of other clients from any server, and caches them.
    pub(super) fn read(&self, actor: &mut Actor) -> io::Result<()> {
        let mut cache = Cache::new(actor.connect_to_any()?)?;
        while actor.next_step() {
            let key = match actor.rng.u32(0..5) {
                0 => actor.key("account", ACCOUNTS),
                1 => actor.key("list", LISTS.len()),
                2 => actor.key("expiring", EXPIRING_KEYS),
                _ => Generator::any_key(&mut actor.rng),
            };
            // Like Redis, the server says nothing about XSETID, changes of consumer groups and PFDEBUG.
            if !key.starts_with(['t', 'p']) {
                cache.read(&key)?;
            }
        }
        lock(&self.0).push(cache);
        Ok(())
    }

    pub(super) fn check(&self) {
        lock(&self.0).drain(..).for_each(Cache::check);
    }
}

struct Cache {
    client: Client,
    /// The reply to DUMP for each cached key. It works for values of all types.
    values: BTreeMap<String, Value>,
}

impl Cache {
    /// Requires: a new connection.
    fn new(mut client: Client) -> io::Result<Cache> {
        call(&mut client, &["HELLO", "3"])?;
        call(&mut client, &["CLIENT", "TRACKING", "ON"])?;
        Ok(Cache { client, values: BTreeMap::new() })
    }

    /// Reads a key, and caches its value.
    fn read(&mut self, key: &str) -> io::Result<()> {
        let value = self.call(&["DUMP", key])?;
        if !value.is_error() {
            self.values.insert(key.to_owned(), value);
        }
        Ok(())
    }

    /// Sends a command. Drops the keys that the server has named in messages before the reply.
    fn call(&mut self, words: &[&str]) -> io::Result<Value> {
        self.client.try_send(words)?;
        loop {
            let reply = self.client.try_receive()?;
            let Value::List(b'>', message) = &reply else { return Ok(reply) };
            match message.get(1) {
                Some(keys @ Value::List(..)) => {
                    keys.texts().iter().for_each(|key| drop(self.values.remove(key)))
                }
                // All keys.
                _ => self.values.clear(),
            }
        }
    }

    /// Checks that the server has named all keys that have changed.
    ///
    /// Requires: nobody writes any more.
    fn check(mut self) {
        // A key can have expired, but the server deletes it later.
        wait_for("a client has an old value in its cache", || {
            // Its connection may have been closed, and then the client forgets everything.
            if self.call(&["PING"]).is_err() {
                return Ok(());
            }
            for (key, cached) in self.values.clone() {
                let Ok(value) = self.call(&["DUMP", &key]) else { return Ok(()) };
                if !value.is_error() && value != cached && self.values.contains_key(&key) {
                    return Err(format!("{key} was {cached:?} and is {value:?}"));
                }
            }
            Ok(())
        });
        report::note(&format!("the cache of a client has {} current values", self.values.len()));
    }
}
