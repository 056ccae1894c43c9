//! A client that caches values, with CLIENT TRACKING.

use crate::kernel;
use crate::servers::wait_for;
use balas_tests::resp::{Client, Value};
use std::collections::BTreeMap;
use std::io;

pub struct Cache {
    client: Client,
    /// The reply to DUMP for each cached key. It works for values of all types.
    values: BTreeMap<String, Value>,
}

impl Cache {
    /// Requires: a new connection.
    pub fn new(mut client: Client) -> io::Result<Cache> {
        client.try_call(&["HELLO", "3"])?;
        client.try_call(&["CLIENT", "TRACKING", "ON"])?;
        Ok(Cache { client, values: BTreeMap::new() })
    }

    /// Reads a key, and caches its value.
    pub fn read(&mut self, key: &str) -> io::Result<()> {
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
    pub fn check(mut self) {
        // A key can have expired, but the server deletes it later.
        wait_for("a client has an old value in its cache", || {
            // Its connection may have been closed, and then the client forgets everything.
            if self.call(&["PING"]).is_err() {
                return Ok(());
            }
            for (key, cached) in self.values.clone() {
                let Ok(value) = self.call(&["DUMP", &key]) else { return Ok(()) };
                if value != cached && self.values.contains_key(&key) {
                    return Err(format!("{key} was {cached:?} and is {value:?}"));
                }
            }
            Ok(())
        });
        kernel::note(&format!("the cache of a client has {} current values", self.values.len()));
    }
}
