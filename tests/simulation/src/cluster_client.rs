//! A client of a cluster, which finds the server of each key.

use crate::report;
use crate::servers::{Servers, determinate};
use balas_tests::resp::{Client, Value};
use fastrand::Rng;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::io;
use std::thread;
use std::time::Duration;

/// How often a client tries another server before it gives up.
const ATTEMPTS: usize = 8;

pub(crate) struct ClusterClient<'a> {
    servers: &'a Servers,
    rng: Rng,
    connections: BTreeMap<usize, Client>,
    /// The server that has served each key last.
    owners: BTreeMap<String, usize>,
    /// How long it waits for a reply, if not as long as other clients.
    pub timeout: Option<Duration>,
}

/// The last attempt to run commands.
pub(crate) struct Answer {
    /// One for each command. Commands whose reply is an error have not run.
    pub replies: Vec<Value>,
    pub node: usize,
    /// The owner of the slot has sent the client there with ASK.
    pub is_after_ask: bool,
    pub began: Duration,
}

enum Redirect {
    Moved(Option<usize>),
    Ask(Option<usize>),
}

impl ClusterClient<'_> {
    pub(crate) fn new(servers: &Servers, rng: Rng) -> ClusterClient<'_> {
        ClusterClient { servers, rng, connections: BTreeMap::new(), owners: BTreeMap::new(), timeout: None }
    }

    /// Runs a command with one key.
    pub(crate) fn call(&mut self, key: &str, words: &[&str]) -> io::Result<Value> {
        Ok(self.run(key, &[words])?.replies.remove(0))
    }

    /// Runs a command with one key, or a transaction. Follows MOVED and ASK. After an error, the commands may have run.
    pub(crate) fn run(&mut self, key: &str, commands: &[&[&str]]) -> io::Result<Answer> {
        // Another server may know of a new master first.
        if self.rng.u32(0..4) == 0 {
            self.owners.remove(key);
        }
        let mut asked = None;
        for _ in 0..ATTEMPTS {
            let owner = self.owners.get(key).copied();
            let node = asked.or(owner).unwrap_or_else(|| self.rng.usize(self.servers.all()));
            let is_after_ask = asked.take().is_some();
            let began = report::elapsed();
            let replies = match self.connection(node) {
                Ok(client) => send(client, commands, is_after_ask),
                Err(_) => {
                    self.pause(key);
                    continue;
                }
            };
            let replies = replies.inspect_err(|_| {
                self.connections.remove(&node);
                self.owners.remove(key);
            })?;
            match self.redirect(&replies) {
                Some(Redirect::Ask(Some(target))) => asked = Some(target),
                Some(Redirect::Moved(Some(owner))) => drop(self.owners.insert(key.to_owned(), owner)),
                Some(_) => self.pause(key),
                None => {
                    if replies.iter().any(Value::is_error) {
                        self.pause(key);
                    } else if !is_after_ask {
                        self.owners.insert(key.to_owned(), node);
                    }
                    return Ok(Answer { replies, node, is_after_ask, began });
                }
            }
        }
        let replies = vec![Value::Line(b'-', b"no server has run it".to_vec()); commands.len()];
        Ok(Answer { replies, node: 0, is_after_ask: false, began: report::elapsed() })
    }

    fn connection(&mut self, node: usize) -> io::Result<&mut Client> {
        Ok(match self.connections.entry(node) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => {
                let mut client = self.servers.connect(node)?;
                if self.timeout.is_some() {
                    client.socket().set_read_timeout(self.timeout)?;
                }
                entry.insert(client)
            }
        })
    }

    /// The next attempt uses any server.
    fn pause(&mut self, key: &str) {
        self.owners.remove(key);
        thread::sleep(Duration::from_millis(5));
    }

    /// Returns the first redirect among the replies.
    fn redirect(&self, replies: &[Value]) -> Option<Redirect> {
        replies.iter().filter(|reply| reply.is_error()).find_map(|reply| {
            let text = reply.to_string();
            let mut words = text.split(' ');
            let kind = words.next()?;
            let address = words.nth(1);
            let node =
                || self.servers.all().find(|&node| Some(&*self.servers.address(node).to_string()) == address);
            match kind {
                "-MOVED" => Some(Redirect::Moved(node())),
                "-ASK" => Some(Redirect::Ask(node())),
                _ => None,
            }
        })
    }
}

fn send(client: &mut Client, commands: &[&[&str]], is_after_ask: bool) -> io::Result<Vec<Value>> {
    if is_after_ask {
        client.try_call(&["ASKING"])?;
    }
    client.try_send_all(commands)?;
    commands.iter().map(|_| determinate(client.try_receive()?)).collect()
}
