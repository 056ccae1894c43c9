//! A cluster of two masters, and the commands that move slots between them.

use crate::clock::{Stopwatch, sleep_ms};
use crate::cluster::{self, wait};
use crate::error::BenchError;
use crate::memory::{self, KEY_BYTES};
use crate::proc;
use crate::server::{Server, Setup};
use client::{Client, InfoReply};
use std::ops::RangeInclusive;
use std::path::Path;

pub(super) const MOVING_SLOTS: RangeInclusive<u16> = 0..=4095;
/// The slots that each node keeps.
const OWN_SLOTS: [RangeInclusive<u16>; 2] = [4096..=8191, 8192..=16383];
/// Without a limit for buffers, and without a timeout that a large key could exceed.
const ARGUMENTS: &str = "--cluster-node-timeout 60000 --client-query-buffer-limit 4gb";
const POLL_MS: u64 = 5;
const TIMEOUT_MS: u64 = 60_000;
/// The nodes are idle if they use less than a twentieth of this time.
const IDLE_MS: u64 = 100;

/// Returns the keys of [`memory::key`] that lie in these slots.
pub(super) fn keys_in(slots: RangeInclusive<u16>) -> impl Iterator<Item = [u8; KEY_BYTES]> {
    (0..).map(memory::key).filter(move |key| slots.contains(&protocol::slot_of(key).get()))
}

/// The commands of a server for atomic migration.
#[derive(Clone, Copy)]
enum Interface {
    /// CLUSTER MIGRATESLOTS on the source, as in Valkey.
    MigrateSlots,
    /// CLUSTER MIGRATION IMPORT on the target, as in Redis.
    Import,
}

pub(super) struct Pair {
    nodes: [Server; 2],
    /// The index of the node that has the moving slots.
    source: usize,
    interface: Interface,
}

impl Pair {
    pub(super) fn start(program: &Path) -> Result<Pair, BenchError> {
        let first = cluster::start_node(program, Setup::with(ARGUMENTS), &[])?;
        let second = cluster::start_node(program, Setup::with(ARGUMENTS), &[&first])?;
        let interface = if first.run(&["CLUSTER", "GETSLOTMIGRATIONS"]).is_ok() {
            Interface::MigrateSlots
        } else {
            first.run(&["CLUSTER", "MIGRATION", "STATUS", "ALL"])?;
            Interface::Import
        };
        let nodes = [first, second];
        for (node, slots) in nodes.iter().zip(OWN_SLOTS).chain([(&nodes[0], MOVING_SLOTS)]) {
            node.run(&["CLUSTER", "ADDSLOTSRANGE", &slots.start().to_string(), &slots.end().to_string()])?;
            node.run(&["CONFIG", "SET", "client-output-buffer-limit", "replica 0 0 0"])?;
        }
        let is_up =
            |node: &Server| node.ask(&["CLUSTER", "INFO"]).is_ok_and(|text| text.contains("state:ok"));
        wait("the cluster to form", || nodes.iter().all(is_up))?;
        Ok(Pair { nodes, source: 0, interface })
    }

    pub(super) fn source(&self) -> &Server {
        &self.nodes[self.source]
    }

    pub(super) fn target(&self) -> &Server {
        &self.nodes[1 - self.source]
    }

    /// Returns the slots that the source keeps, and those that the target has already.
    pub(super) fn own_slots(&self) -> [RangeInclusive<u16>; 2] {
        [OWN_SLOTS[self.source].clone(), OWN_SLOTS[1 - self.source].clone()]
    }

    /// Requires: the slots have just moved.
    pub(super) fn swap_roles(&mut self) {
        self.source = 1 - self.source;
    }

    /// Moves the slots, and returns the microseconds until both nodes are done and the source has deleted its keys.
    /// Calls `sample` repeatedly meanwhile.
    pub(super) fn migrate(&self, mut sample: impl FnMut()) -> Result<u64, BenchError> {
        let keys_of = |node: &Server| node.info("keyspace").map(|info| info.keys());
        let keys = keys_of(self.source())? + keys_of(self.target())?;
        let (first, last) = (MOVING_SLOTS.start().to_string(), MOVING_SLOTS.end().to_string());
        let target_id = self.target().ask(&["CLUSTER", "MYID"])?;
        let mut clients = [self.source().client()?, self.target().client()?];
        for client in &mut clients {
            // A large key can block a node for longer than the usual timeout.
            client.connection().socket().set_timeout(None).map_err(BenchError::io("setting a timeout"))?;
        }
        let watch = Stopwatch::start();
        match self.interface {
            Interface::MigrateSlots => self.source().run(&[
                "CLUSTER",
                "MIGRATESLOTS",
                "SLOTSRANGE",
                &first,
                &last,
                "NODE",
                &target_id,
            ])?,
            Interface::Import => self.target().run(&["CLUSTER", "MIGRATION", "IMPORT", &first, &last])?,
        }
        // The target is first, because the source may not know of this migration until the target is done.
        for client in clients.iter_mut().rev() {
            while !self.is_done(client)? {
                if watch.elapsed_ms() > TIMEOUT_MS {
                    return Err(BenchError::Failed("the migration does not end".to_owned()));
                }
                sample();
                sleep_ms(POLL_MS);
            }
        }
        let elapsed_us = watch.elapsed_us();
        // Each client that waits meanwhile may have created a key.
        let (left, arrived) = (keys_of(self.source())?, keys_of(self.target())?);
        if left > 1 || left + arrived < keys {
            return Err(BenchError::Failed(format!(
                "of {keys} keys, the source has {left} and the target {arrived}"
            )));
        }
        Ok(elapsed_us)
    }

    /// Whether the node has completed its part, and frees nothing in the background.
    fn is_done(&self, client: &mut Client) -> Result<bool, BenchError> {
        let is_source = *client.address() == self.source().address;
        let mut call = |args: &[&str]| client.call(args).map_err(BenchError::client(&self.source().name));
        let (command, success, reason): (&[&str], _, _) = match self.interface {
            Interface::MigrateSlots => (&["CLUSTER", "GETSLOTMIGRATIONS"], "success", "message"),
            Interface::Import => (&["CLUSTER", "MIGRATION", "STATUS", "ALL"], "completed", "last_error"),
        };
        let jobs = call(command)?;
        let Some(newest) = jobs.items().first().map(InfoReply::from_pairs) else { return Ok(false) };
        // The node's previous migration had the other direction.
        if newest.text("operation").eq_ignore_ascii_case("import") == is_source {
            return Ok(false);
        }
        match newest.text("state") {
            "failed" => Err(BenchError::Failed(format!("the migration has failed: {}", newest.text(reason)))),
            state if state == success => {
                let info = InfoReply::parse(&call(&["INFO", "memory", "keyspace"])?.text());
                Ok(info.number("lazyfree_pending_objects").unwrap_or(0) == 0
                    && !(is_source && info.keys() > 1))
            }
            _ => Ok(false),
        }
    }

    /// Waits until both nodes are idle, and returns their CPU time so far, with that of their child processes.
    pub(super) fn cpu_when_idle_ns(&self) -> Result<u64, BenchError> {
        let sum =
            |of: fn(u32) -> Option<u64>| self.nodes.iter().map(|node| of(node.pid())).sum::<Option<u64>>();
        wait("the nodes to be idle", || {
            let before = sum(proc::cpu_ns).unwrap_or(0);
            sleep_ms(IDLE_MS);
            sum(proc::cpu_ns).unwrap_or(0).saturating_sub(before) < IDLE_MS * 1_000_000 / 20
        })?;
        sum(proc::cpu_with_children_ns)
            .ok_or_else(|| BenchError::Failed("the CPU time cannot be read".to_owned()))
    }
}
