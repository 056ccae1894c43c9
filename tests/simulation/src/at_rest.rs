//! Checks of the servers when all clients and faults have ended.

use crate::plan::{Kind, Promise, Work};
use crate::report::{self, violation};
use crate::run::Run;
use crate::servers::{Info, Servers, call, fail, wait_for};
use balas_tests::dataset::{Dataset, databases};
use balas_tests::resp::{Client, Value};
use std::io;

/// The keys and values of a server.
#[derive(PartialEq)]
enum Contents {
    Digest(String),
    /// With random commands, which need a closer look.
    Databases(Vec<Dataset>),
}

impl Contents {
    fn read(run: &Run, node: usize) -> io::Result<Contents> {
        let mut client = run.servers.connect(node)?;
        let digest = call(&mut client, &["DEBUG", "DIGEST"])?;
        if !run.plan.clients.contains(&Work::RandomCommands) {
            return Ok(Contents::Digest(digest.to_string()));
        }
        let mut databases = databases(&mut client);
        for entry in databases.iter_mut().flat_map(|database| database.values_mut()) {
            // PFCOUNT stores its result in a HyperLogLog, also on a replica.
            if let Value::Blob(_, bytes) = &mut entry.value
                && bytes.starts_with(b"HYLL")
                && bytes.len() >= 16
            {
                bytes[8..16].fill(0);
            }
        }
        Ok(Contents::Databases(databases))
    }

    /// Describes the first difference.
    fn difference(&self, other: &Contents) -> Option<String> {
        let (Contents::Databases(ours), Contents::Databases(theirs)) = (self, other) else {
            return (self != other).then(|| "the digests differ".to_owned());
        };
        ours.iter().zip(theirs).enumerate().find_map(|(db, (ours, theirs))| {
            let key = ours.keys().chain(theirs.keys()).find(|&key| ours.get(key) != theirs.get(key))?;
            Some(format!("{key} in database {db} is {:?} and {:?}", ours.get(key), theirs.get(key)))
        })
    }
}

/// Succeeds if each replica has received everything from its master, and has the same keys and values.
pub(crate) fn compare_replicas(run: &Run) -> io::Result<()> {
    let servers = &run.servers;
    let infos: Vec<Info> =
        servers.all().map(|node| servers.info(node, "replication")).collect::<Result<_, _>>()?;
    let mut pairs = Vec::new();
    for (node, info) in infos.iter().enumerate().filter(|(_, info)| info.text("role") == "slave") {
        let is_master = |&other: &usize| servers.address(other).ip().to_string() == info.text("master_host");
        let master =
            servers.all().find(is_master).map_or_else(|| fail("a replica has an old address"), Ok)?;
        let is_same = |field| info.text(field) == infos[master].text(field);
        if info.text("master_link_status") != "up"
            || !is_same("master_replid")
            || !is_same("master_repl_offset")
        {
            return fail(format!("server {node} is not in sync with server {master}"));
        }
        pairs.push((master, node));
    }
    for (master, replica) in pairs {
        if let Some(difference) = Contents::read(run, master)?.difference(&Contents::read(run, replica)?) {
            return fail(format!("server {master} and its replica {replica}: {difference}"));
        }
    }
    Ok(())
}

/// Checks the logs, and that files and resources are as they should be. `at_start` has the resources of each server.
pub(crate) fn check(run: &Run, at_start: &[Resources]) {
    check_logs(run);
    for node in run.servers.all() {
        wait_for(&format!("server {node} keeps resources"), || {
            Resources::read(run, node)?.compare(&at_start[node], run.plan.further_io_threads(node))
        });
    }
    // Loading keeps a server busy, so that its replica might take over. Nothing is checked after this.
    check_files(run, run.plan.seed as usize % run.servers.all().len());
}

fn check_logs(run: &Run) {
    let timeouts = (run.plan.promise == Promise::NoDelays).then_some(["timedout", "timed out", "timeout:"]);
    // A replica logs the second one if a command of its master fails.
    let mut forbidden = ["panicked", "== CRITICAL =="].into_iter().chain(timeouts.into_iter().flatten());
    if let Some(line) = forbidden.find_map(report::find_in_logs) {
        violation(&format!("a server has logged: {line}"));
    }
}

/// Loads the AOF of a server, and then a new RDB file. Both must give the data that it had.
fn check_files(run: &Run, node: usize) {
    let has_aof = wait_for("a snapshot does not end", || finished_aof(&run.servers, node));
    let read = || wait_for("the data cannot be read", || Contents::read(run, node));
    let before = read();
    for load in has_aof.then_some("LOADAOF").into_iter().chain(["RELOAD"]) {
        run.servers.connect_when_ready(node).ok(&["DEBUG", load]);
        if let Some(difference) = before.difference(&read()) {
            violation(&format!("server {node} before and after DEBUG {load}: {difference}"));
        }
    }
}

/// Returns whether a server has an AOF. Fails while it writes a snapshot, or has to repair the AOF.
fn finished_aof(servers: &Servers, node: usize) -> io::Result<bool> {
    let info = servers.info(node, "persistence")?;
    expect_zeros(&info, &["rdb_bgsave_in_progress", "aof_rewrite_in_progress", "aof_rewrite_scheduled"])?;
    if info.number("aof_enabled") == 1 && info.text("aof_last_write_status") != "ok" {
        return fail("the AOF has an error");
    }
    Ok(info.number("aof_enabled") == 1)
}

fn expect_zeros(info: &Info, fields: &[&str]) -> io::Result<()> {
    match fields.iter().find(|field| info.number(field) != 0) {
        Some(field) => fail(format!("{field} is {}", info.number(field))),
        None => Ok(()),
    }
}

/// What a server without clients uses.
#[derive(Debug)]
pub(crate) struct Resources {
    /// Sockets and files, except the AOF, its file record and the connections that the server shows.
    open_files: i64,
    /// Without the replication backlog.
    memory_bytes: u64,
}

impl Resources {
    /// Fails if the server still knows a client.
    pub(crate) fn read(run: &Run, node: usize) -> io::Result<Resources> {
        let mut client = run.servers.connect(node)?;
        let connections = count_connections(run, &mut client)?;
        let info = Info::from(call(&mut client, &["INFO", "clients", "memory", "persistence", "stats"])?);
        expect_zeros(&info, &["blocked_clients", "total_blocking_keys", "tracking_clients"])?;
        expect_zeros(&info, &["pubsub_channels", "pubsub_patterns", "pubsubshard_channels"])?;
        // The record stays locked after the AOF is turned off.
        let records = u64::from(run.servers.dir(node).join("appendonly.aof.current").exists());
        let known =
            connections as u64 + records + info.number("aof_enabled") + info.number("migrate_cached_sockets");
        Ok(Resources {
            open_files: run.servers.host(node).open_files() as i64 - known as i64,
            memory_bytes: info.number("used_memory") - info.number("mem_replication_backlog"),
        })
    }

    /// The server may have started `further_threads` IO threads, which never end.
    fn compare(&self, at_start: &Resources, further_threads: u64) -> io::Result<()> {
        /// The data of a run, the tables of its slots, and the Lua states.
        const DATA_BYTES: u64 = 3 << 20;
        /// The buffers, counters and Lua state of an IO thread.
        const THREAD_BYTES: u64 = 512 << 10;
        /// Its epoll instance and its waker.
        const THREAD_FILES: u64 = 2;
        if self.open_files > at_start.open_files + (further_threads * THREAD_FILES) as i64
            || self.memory_bytes > at_start.memory_bytes + DATA_BYTES + further_threads * THREAD_BYTES
        {
            return fail(format!("{self:?}, but at the start {at_start:?}"));
        }
        Ok(())
    }
}

/// Counts the connections of a server, and the links of its bus. Fails if there is a client besides this one.
fn count_connections(run: &Run, client: &mut Client) -> io::Result<usize> {
    let connections = call(client, &["CLIENT", "LIST"])?.to_string();
    let from_clients = format!(" addr={}:", report::CLIENTS_IP);
    if connections.matches(&from_clients).count() > 1 {
        return fail(format!("clients that have left are still connected: {connections}"));
    }
    let links = match run.plan.kind {
        Kind::Cluster => call(client, &["CLUSTER", "LINKS"])?.items().len() + count_idle_links(client)?,
        Kind::Group => 0,
    };
    Ok(connections.lines().count() + links)
}

fn count_idle_links(client: &mut Client) -> io::Result<usize> {
    let others = Info::from(call(client, &["CLUSTER", "INFO"])?).number("cluster_known_nodes") - 1;
    let links = Info::from(call(client, &["INFO", "clients"])?).number("cluster_connections");
    Ok(links.saturating_sub(2 * others) as usize)
}
