//! What the clients and the faults of a run share.

use crate::cluster_client::ClusterClient;
use crate::plan::{Kind, Plan, Promise, pick};
use crate::report::{self, lock};
use crate::servers::{Servers, call, fail};
use balas_tests::resp::Client;
use fastrand::Rng;
use std::collections::BTreeMap;
use std::io;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

pub(crate) struct Run<'p> {
    pub plan: &'p Plan,
    pub servers: Servers,
    /// The master of a group, as far as the administrator knows.
    master: AtomicUsize,
    /// For each server of a group, the last time at which it may have lost writes: by a restart, or by becoming a replica.
    last_losses: Mutex<BTreeMap<usize, Duration>>,
}

impl Run<'_> {
    pub(crate) fn new(plan: &Plan, servers: Servers) -> Run<'_> {
        Run { plan, servers, master: AtomicUsize::new(0), last_losses: Mutex::default() }
    }

    pub(crate) fn master(&self) -> usize {
        self.master.load(Ordering::Relaxed)
    }

    pub(crate) fn set_master(&self, node: usize) {
        self.master.store(node, Ordering::Relaxed);
    }

    /// Records that a server may have lost the writes that it has acknowledged so far.
    pub(crate) fn allow_loss(&self, node: usize) {
        let now = report::elapsed();
        lock(&self.last_losses).insert(node, now);
    }

    /// Whether a server has been the master of its group from a time until now.
    pub(crate) fn is_master_since(&self, node: usize, time: Duration) -> bool {
        node == self.master() && lock(&self.last_losses).get(&node).is_none_or(|&loss| loss < time)
    }

    /// Returns the name of a key. A command can use several of these. In a cluster, they are in a slot that does not
    /// move, and whose master has a replica.
    pub(crate) fn key(&self, name: &str, number: usize) -> String {
        self.tagged(&format!("{name}:{number}"))
    }

    /// Like [`Run::key`], for a name without a number.
    pub(crate) fn tagged(&self, name: &str) -> String {
        let tag = if self.plan.kind == Kind::Cluster { "{f}" } else { "" };
        format!("{tag}{name}")
    }

    /// Connects to the master of the keys of [`Run::key`].
    pub(crate) fn connect_to_master(&self) -> io::Result<Client> {
        self.connect_to_master_of(&self.key("any", 0))
    }

    pub(crate) fn connect_to_master_of(&self, key: &str) -> io::Result<Client> {
        if self.plan.kind == Kind::Group {
            return self.servers.connect(self.master());
        }
        let attempt = |node| {
            let mut client = self.servers.connect(node).ok()?;
            call(&mut client, &["EXISTS", key]).ok().and(Some(client))
        };
        self.servers.all().find_map(attempt).map_or_else(|| fail(format!("nobody serves {key}")), Ok)
    }
}

/// One client. It uses one connection after the other until the time of the run is over.
pub(crate) struct Actor<'r> {
    pub run: &'r Run<'r>,
    pub rng: Rng,
    pub number: usize,
    /// The number of its connections so far.
    pub connections: usize,
    pub end: Duration,
}

impl<'r> Actor<'r> {
    /// In a synchronous cluster, some clients give up early. So they use an old and a new master at the same time.
    pub(crate) fn cluster_client(&mut self) -> ClusterClient<'r> {
        let mut client = ClusterClient::new(&self.run.servers, self.rng.fork());
        if self.run.plan.promise == Promise::Synchronous {
            client.timeout = pick(&mut self.rng, &[Some(300), Some(300), None]).map(Duration::from_millis);
        }
        client
    }

    pub(crate) fn is_over(&self) -> bool {
        report::elapsed() >= self.end
    }

    /// Waits before the next step. Returns whether there is one.
    pub(crate) fn next_step(&mut self) -> bool {
        self.sleep_up_to(Duration::from_micros(self.run.plan.pause_us));
        !self.is_over()
    }

    pub(crate) fn sleep_up_to(&mut self, longest: Duration) {
        std::thread::sleep(longest.mul_f32(self.rng.f32()));
    }

    pub(crate) fn one_in(&mut self, count: u32) -> bool {
        self.rng.u32(0..count) == 0
    }

    /// Returns one of `count` keys.
    pub(crate) fn key(&mut self, name: &str, count: usize) -> String {
        self.run.key(name, self.rng.usize(0..count))
    }

    pub(crate) fn any_server(&mut self) -> usize {
        self.rng.usize(self.run.servers.all())
    }

    /// Connects to a master or a replica, to read from it.
    pub(crate) fn connect_to_any(&mut self) -> io::Result<Client> {
        let mut client = self.run.servers.connect(self.any_server())?;
        if self.run.plan.kind == Kind::Cluster {
            call(&mut client, &["READONLY"])?;
        }
        Ok(client)
    }

    /// Returns a text that no other step sends: `client.connection.step`.
    pub(crate) fn label(&self, step: usize) -> String {
        format!("{}.{}.{step}", self.number, self.connections)
    }
}

/// Checks that no [label](Actor::label) is there twice, and that those of each connection are in their order.
pub(crate) fn check_order(place: &str, labels: &[String]) {
    let mut last = BTreeMap::new();
    for label in labels {
        let (connection, step) = label.rsplit_once('.').expect("a label");
        let step: usize = step.parse().expect("a label");
        if last.insert(connection, step).is_some_and(|before| before >= step) {
            report::violation(&format!("{place} has {label} twice or out of order: {labels:?}"));
        }
    }
}
