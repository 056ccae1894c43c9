//! A cluster whose nodes restart and change their roles, as they do in containers.
//!
//! Each shard has a master and a replica. The faults come in rounds, and each round begins with a healthy cluster.
//! Two rules are checked:
//!
//! - A shard whose master is not disturbed accepts writes, as it does in Redis until the node timeout.
//! - No write is lost that both nodes of a shard had, because one of them keeps it.

use crate::at_rest::compare_replicas;
use crate::cluster::{compare_views, form};
use crate::cluster_client::ClusterClient;
use crate::hosts;
use crate::plan::{Address, Cause, Fault, Lost, MASTERS, Timed, partner};
use crate::report::{self, lock, note, violation};
use crate::run::{Run, check_order};
use crate::servers::{Servers, call, fail, wait_for};
use fastrand::Rng;
use std::io;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, sleep};
use std::time::Duration;

/// A list in each shard. The nodes `n` and `n + MASTERS` are shard `n`.
const LISTS: [&str; MASTERS] = ["{b}list", "{c}list", "{a}list"];
/// The longest time for a write to a healthy master.
const LONGEST_WRITE: Duration = Duration::from_millis(500);
/// The pause between two writes of a client.
const PAUSE: Duration = Duration::from_millis(50);

pub(crate) fn run(run: &Run) {
    form(run);
    let confirmed: [Mutex<Vec<String>>; MASTERS] = Default::default();
    for (number, faults) in run.plan.faults.chunk_by(|one, next| one.at_ms == next.at_ms).enumerate() {
        let is_over = AtomicBool::new(false);
        let masters: [usize; MASTERS] = std::array::from_fn(|shard| master_of(&run.servers, shard));
        thread::scope(|scope| {
            for (shard, master) in masters.into_iter().enumerate() {
                let writer =
                    Writer { run, shard, round: number, confirmed: &confirmed[shard], is_over: &is_over };
                scope.spawn(move || writer.write_and_confirm());
                if !faults.iter().any(|timed| disturbs(&timed.fault, master)) {
                    scope.spawn(move || writer.expect_service(master));
                }
            }
            sleep(4 * PAUSE);
            disturb(&run.servers, faults);
            wait_for("the cluster does not heal", || check_health(&run.servers));
            is_over.store(true, Ordering::Relaxed);
        });
        wait_for("the replicas do not catch up", || compare_replicas(run));
        (0..MASTERS).for_each(|shard| check_data(run, LISTS[shard], &lock(&confirmed[shard])));
    }
}

/// Whether a fault stops a master or takes its role.
fn disturbs(fault: &Fault, master: usize) -> bool {
    match *fault {
        Fault::Return { node, address: Address::SwappedWith(other), .. } => node == master || other == master,
        Fault::Return { node, .. } => node == master,
        Fault::Promote { node } => node % MASTERS == master % MASTERS,
        _ => true,
    }
}

/// Causes all faults at once. Returns when the nodes run again, and an administrator has added those that are new.
fn disturb(servers: &Servers, faults: &[Timed]) {
    thread::scope(|scope| {
        for Timed { fault, .. } in faults {
            note(&format!("{fault:?}"));
            scope.spawn(move || match *fault {
                Fault::Return { node, cause, lost, address, ms } => {
                    restart(servers, node, (cause, lost, address), Duration::from_millis(ms));
                }
                Fault::Promote { node } => fail_over(servers, node % MASTERS),
                _ => servers.disturb(fault),
            });
        }
    });
}

fn restart(
    servers: &Servers,
    node: usize,
    (cause, lost, address): (Cause, Lost, Address),
    downtime: Duration,
) {
    let old_id = servers.connect_when_ready(node).ask(&["CLUSTER", "MYID"]);
    servers.stop(node, cause);
    servers.remove_files(node, lost);
    match address {
        Address::Same => {}
        Address::New(number) => servers.set_ip(node, hosts::ip(servers.all().len() + number)),
        Address::SwappedWith(other) => {
            servers.stop(other, Cause::Shutdown);
            let (own, others) = (*servers.address(node).ip(), *servers.address(other).ip());
            servers.set_ip(node, others);
            servers.set_ip(other, own);
            servers.start_again(other, &[]);
        }
    }
    sleep(downtime);
    servers.start_again(node, &[]);
    if lost == Lost::Everything {
        replace(servers, node, &old_id);
    }
}

/// Makes a node that has lost its ID the replica of its shard, and removes the old ID.
fn replace(servers: &Servers, node: usize, old_id: &str) {
    let master = partner(node);
    wait_for("a master that has a new ID is not replaced", || expect_master(servers, master));
    for other in servers.all().filter(|&other| other != node) {
        wait_for("a server does not forget the old ID", || {
            servers.call(other, &["CLUSTER", "FORGET", old_id])
        });
    }
    let address = servers.address(master);
    servers.connect_when_ready(node).ok(&[
        "CLUSTER",
        "MEET",
        &address.ip().to_string(),
        &address.port().to_string(),
    ]);
    let id = servers.connect_when_ready(master).ask(&["CLUSTER", "MYID"]);
    wait_for("the new node does not become a replica", || servers.call(node, &["CLUSTER", "REPLICATE", &id]));
}

/// Runs CLUSTER FAILOVER on the replica of a shard. It must succeed.
fn fail_over(servers: &Servers, shard: usize) {
    let replica = partner(master_of(servers, shard));
    servers.tell(replica, &["CLUSTER", "FAILOVER"]);
    wait_for("CLUSTER FAILOVER has given up", || expect_master(servers, replica));
}

fn expect_master(servers: &Servers, node: usize) -> io::Result<()> {
    match servers.info(node, "replication")?.text("role") {
        "master" => Ok(()),
        role => fail(format!("server {node} is a {role}")),
    }
}

fn master_of(servers: &Servers, shard: usize) -> usize {
    if expect_master(servers, shard).is_ok() { shard } else { partner(shard) }
}

/// Succeeds if all nodes know each other at their addresses, and each shard has a master and a connected replica.
fn check_health(servers: &Servers) -> io::Result<()> {
    compare_views(servers)?;
    for node in servers.all() {
        let view = servers.call(node, &["CLUSTER", "NODES"])?.to_string();
        let knows_all = servers.all().all(|other| view.contains(&format!(" {}@", servers.address(other))));
        let has_doubts = ["fail", "disconnected", "handshake"].iter().any(|word| view.contains(word));
        if !knows_all || has_doubts || view.matches("slave").count() != MASTERS {
            return fail(format!("server {node} says: {view}"));
        }
    }
    (0..MASTERS).try_for_each(|shard| {
        let replica = partner(master_of(servers, shard));
        match servers.info(replica, "replication")?.text("master_link_status") {
            "up" => Ok(()),
            _ => fail(format!("server {replica} has no link to a master")),
        }
    })
}

fn check_data(run: &Run, list: &str, confirmed: &[String]) {
    let read = || call(&mut run.connect_to_master_of(list)?, &["LRANGE", list, "0", "-1"]);
    let found = wait_for("a list cannot be read", read).texts();
    check_order(list, &found);
    if let Some(element) = confirmed.iter().find(|element| !found.contains(element)) {
        violation(&format!("{list} has lost {element}, although both nodes of its shard had it"));
    }
}

/// The clients of one shard in one round.
#[derive(Clone, Copy)]
struct Writer<'r> {
    run: &'r Run<'r>,
    shard: usize,
    round: usize,
    /// The elements that the master and its replica had.
    confirmed: &'r Mutex<Vec<String>>,
    is_over: &'r AtomicBool,
}

impl Writer<'_> {
    fn steps(&self) -> impl Iterator<Item = usize> {
        (0..).inspect(|_| sleep(PAUSE)).take_while(|_| !self.is_over.load(Ordering::Relaxed))
    }

    fn write_and_confirm(&self) {
        let mut client = ClusterClient::new(&self.run.servers, Rng::with_seed(self.run.plan.seed));
        let list = LISTS[self.shard];
        for step in self.steps() {
            let element = format!("{}.{}.{step}", self.shard, self.round);
            let Ok(answer) = client.run(list, &[&["RPUSH", list, &element], &["WAIT", "1", "50"]]) else {
                continue;
            };
            if answer.replies.iter().all(|reply| reply.as_i64() >= Some(1)) {
                lock(self.confirmed).push(element);
            }
        }
    }

    /// Writes to a healthy master for as long as Redis could not have noticed the absence of another node.
    fn expect_service(&self, master: usize) {
        let timeout_ms = self.run.plan.servers[master]["cluster-node-timeout"].parse().expect("a number");
        let end = report::elapsed() + Duration::from_millis(timeout_ms) - LONGEST_WRITE;
        let (mut client, key) =
            (self.run.servers.connect_when_ready(master), format!("{}:count", LISTS[self.shard]));
        for _ in self.steps().take_while(|_| report::elapsed() < end) {
            let began = report::elapsed();
            let reply = call(&mut client, &["INCR", &key]);
            let took = report::elapsed() - began;
            if reply.is_err() || took > LONGEST_WRITE {
                violation(&format!(
                    "the healthy master {master} replies {reply:?} after {took:?}, at {began:?}"
                ));
            }
        }
    }
}
