//! A client that writes continuously, finds the master through the Sentinels, and records which writes were
//! acknowledged.

use client::{Address, Client, ClientError};
use common::clock::{Stopwatch, pause};
use common::{DeploymentCredentials, Error, InterruptCounter};
use std::collections::HashSet;
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};

/// The delay between writes.
const PERIOD_MS: u64 = 1;
/// The delay before retrying after an error.
const RETRY_MS: u64 = 10;
/// The TTL of the test key, in case this process is killed before deleting it.
const KEY_SECONDS: &str = "3600";

/// Determines when a client asks the Sentinels for the master's address.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum MasterLookupPolicy {
    /// Only after an error, like redis-py.
    AfterErrors,
    /// Before every write. This approximates clients that subscribe to `+switch-master`.
    Always,
}

impl fmt::Display for MasterLookupPolicy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if *self == MasterLookupPolicy::AfterErrors { "after errors" } else { "all the time" })
    }
}

/// The Sentinels, master name and credentials that a writer uses.
pub(super) struct TestWriterConfig<'a> {
    pub sentinels: &'a [Address],
    pub master: &'a str,
    pub logins: &'a DeploymentCredentials,
}

pub(super) struct FailoverTestWriter<'a> {
    target: &'a TestWriterConfig<'a>,
    pub asks: MasterLookupPolicy,
    /// The key of a set that holds the sequence number of each write.
    key: String,
    connection: Option<Client>,
    sentinel: Option<Client>,
    next: u64,
    last_confirmed: Stopwatch,
    pub result: WriteStats,
}

/// The result of the writes.
#[derive(Default)]
pub(super) struct WriteStats {
    pub confirmed: HashSet<u64>,
    /// The number of failed write attempts.
    pub refused: usize,
    /// The longest gap between two acknowledged writes.
    pub longest_pause_ms: u64,
}

impl<'a> FailoverTestWriter<'a> {
    pub(super) fn new(target: &'a TestWriterConfig<'a>, asks: MasterLookupPolicy) -> FailoverTestWriter<'a> {
        FailoverTestWriter {
            target,
            asks,
            key: format!("balas:failover:{}:{asks:?}", std::process::id()),
            connection: None,
            sentinel: None,
            next: 0,
            last_confirmed: Stopwatch::start(),
            result: WriteStats::default(),
        }
    }

    /// Writes until `stop` is set.
    pub(super) fn run(mut self, stop: &AtomicBool) -> FailoverTestWriter<'a> {
        let never = InterruptCounter::default();
        while !stop.load(Ordering::Relaxed) {
            let wait_ms = match self.write() {
                Ok(()) => PERIOD_MS,
                Err(_) => {
                    self.result.refused += 1;
                    self.connection = None;
                    RETRY_MS
                }
            };
            // This cannot fail, because the default `InterruptCounter` never fires.
            let _ = pause(wait_ms, &never);
        }
        self
    }

    fn write(&mut self) -> Result<(), Error> {
        if self.asks == MasterLookupPolicy::Always {
            let master = self.ask()?;
            self.connection.take_if(|client| *client.address() != master);
        }
        if self.connection.is_none() {
            self.connection = Some(self.connect()?);
        }
        let client = self.connection.as_mut().expect("it was just opened");
        let number = self.next;
        self.next += 1;
        client.request(&["SADD", &self.key, &number.to_string()])?;
        if self.result.confirmed.is_empty() {
            client.request(&["EXPIRE", &self.key, KEY_SECONDS])?;
        } else {
            let pause_ms = self.last_confirmed.elapsed_ms();
            self.result.longest_pause_ms = self.result.longest_pause_ms.max(pause_ms);
        }
        self.last_confirmed = Stopwatch::start();
        self.result.confirmed.insert(number);
        Ok(())
    }

    /// Connects to the master and verifies its role, as the Sentinel client specification requires.
    fn connect(&mut self) -> Result<Client, Error> {
        let address = self.ask()?;
        let mut client = Client::open(&address, &self.target.logins.servers)?;
        let role = client.request(&["ROLE"])?;
        match role.items().first() {
            Some(role) if role.text() == "master" => Ok(client),
            _ => Err(Error::refused(&address, "is not a master")),
        }
    }

    /// Asks each Sentinel in turn for the master's address until one replies, starting with the Sentinel that replied
    /// most recently.
    fn ask(&mut self) -> Result<Address, Error> {
        if let Some(client) = &mut self.sentinel
            && let Ok(master) = master_address(client, self.target.master)
        {
            return Ok(master);
        }
        self.sentinel = None;
        let mut last_error = Error::Usage("no Sentinel is known".into());
        for address in self.target.sentinels {
            match self.ask_at(address) {
                Ok(master) => return Ok(master),
                Err(error) => last_error = error,
            }
        }
        Err(last_error)
    }

    fn ask_at(&mut self, sentinel: &Address) -> Result<Address, Error> {
        let client = self.sentinel.insert(Client::open(sentinel, &self.target.logins.sentinels)?);
        master_address(client, self.target.master)
    }

    /// Returns the number of acknowledged writes missing from the current master, and deletes the key.
    pub(super) fn count_lost(&mut self) -> Result<usize, Error> {
        let mut client = self.connect()?;
        let reply = client.request(&["SMEMBERS", &self.key])?;
        let found: HashSet<u64> = reply.items().iter().filter_map(|item| item.text().parse().ok()).collect();
        client.request(&["DEL", &self.key])?;
        Ok(self.result.confirmed.difference(&found).count())
    }
}

/// Asks a Sentinel for the address of a master.
pub(super) fn master_address(sentinel: &mut Client, master: &str) -> Result<Address, Error> {
    let reply = sentinel.request(&["SENTINEL", "GET-MASTER-ADDR-BY-NAME", master])?;
    let [ip, port] = reply.items() else {
        let unknown = ClientError::Reply(format!("ERR the Sentinel names no master for '{master}'"));
        return Err(unknown.at(sentinel.address()).into());
    };
    let port = port.text().parse().unwrap_or(0);
    Ok(Address::new(&ip.text(), port))
}
