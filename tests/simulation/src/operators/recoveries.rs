//! Recoveries that fail or are repeated, and a slot that moves while a node is down.

use super::{BACKUP_MARK, Operator, expect_keys, files};
use crate::plan::Cause;
use crate::report::violation;
use crate::servers::wait_for;
use std::fs;
use std::thread::sleep;
use std::time::Duration;

/// A key of the shard, in another slot than all its other keys.
pub(super) const MOVED_KEY: &str = "{f}moved";
const MOVED_SLOT: &str = "3168";

impl Operator<'_, '_> {
    /// Starts a stopped node with a truncated RDB file, and waits until it exits.
    pub(super) fn fail_to_load(&mut self, node: usize) {
        files::remove_aof(&self.dir(node));
        files::write_dump(&self.dir(node), &self.shard.new_keys(), false);
        files::truncate_dump(&self.dir(node));
        if self.shard.try_start(node, Duration::ZERO) {
            violation(&format!("server {node} has started with a truncated file"));
        }
    }

    pub(super) fn abandon_restore(&mut self, node: usize, ms: u64) {
        let (_, before) = self.shard.heal("the shard is not ready");
        let marker = self.dir(node).join(BACKUP_MARK);
        self.shard.stop(node, Cause::Shutdown);
        files::touch(&marker);
        self.fail_to_load(node);
        sleep(Duration::from_millis(ms));
        fs::remove_file(self.dir(node).join("dump.rdb")).expect("own files");
        if !self.shard.try_start(node, Duration::ZERO) {
            // The server may refuse a marker without data. It may also have removed the marker itself.
            let _ = fs::remove_file(marker);
            self.shard.start(node);
        }
        let (_, found) = self.shard.heal("the shard does not serve after a failed restore");
        expect_keys(&found, &[&before], "after a failed restore");
    }

    pub(super) fn recover_twice(&mut self, number: usize, cause: Option<Cause>, writes: [bool; 2]) {
        self.shard.heal("the shard is not ready");
        let [first, second] = [number, number + 1].map(|number| self.shard.node(number));
        self.shard.nodes.iter().for_each(|node| self.shard.stop(*node, Cause::Crash));
        self.is_blank = false;
        self.recover_alone(first, writes[0]);
        match cause {
            Some(cause) => self.shard.stop(first, cause),
            None => self.shard.set_partitioned(first, true),
        }
        let keys = self.recover_alone(second, writes[1]);
        if cause.is_none() {
            self.shard.set_partitioned(first, false);
        }
        for node in self.shard.nodes.clone() {
            if !self.shard.is_running(node) {
                self.start(node);
            }
        }
        self.expect_winner(second, &keys, "after the return of the node that was chosen earlier");
    }

    /// Starts a node while the others are absent, and makes its data win. Returns its keys.
    fn recover_alone(&mut self, node: usize, writes: bool) -> files::Keys {
        self.shard.start(node);
        let mut keys = self.choose(node);
        if writes {
            keys.extend(self.shard.write());
        }
        keys
    }

    pub(super) fn move_slot_without(&mut self, node: usize, cause: Cause, fails_over: bool) {
        let (master, before) = self.shard.heal("the shard is not ready");
        let (servers, other) = (self.shard.servers, self.shard.voters.start);
        self.is_blank = false;
        servers.connect_when_ready(master).ok(&["SET", MOVED_KEY, "1"]);
        self.shard.heal("the replicas do not get the write");
        self.take_snapshots();
        self.shard.stop(node, cause);
        self.move_slot(self.shard.heal("the shard does not serve without a node").0, other);
        if wait_for("the new owner does not serve", || servers.call(other, &["DEL", MOVED_KEY])).as_i64()
            != Some(1)
        {
            violation("a key has not moved with its slot");
        }
        self.start(node);
        let (_, found) = self.shard.heal("the shard does not serve after a slot has moved");
        expect_keys(&found, &[&before], "after a slot has moved");
        self.check_kept_files();
        if fails_over {
            self.shard.fail_over();
        }
        self.move_slot(other, self.shard.heal("the shard is not ready").0);
        let (_, found) = self.shard.heal("the shard does not serve after a slot has returned");
        expect_keys(&found, &[&before], "after a slot has returned");
    }

    /// Sends the commands of `redis-cli --cluster reshard`.
    fn move_slot(&self, source: usize, target: usize) {
        let servers = self.shard.servers;
        let send =
            |node, words: &[&str]| wait_for("a slot does not move", || servers.call(node, words)).to_string();
        let [source_id, target_id] = [source, target].map(|node| send(node, &["CLUSTER", "MYID"]));
        let address = servers.address(target);
        send(target, &["CLUSTER", "SETSLOT", MOVED_SLOT, "IMPORTING", &source_id]);
        send(source, &["CLUSTER", "SETSLOT", MOVED_SLOT, "MIGRATING", &target_id]);
        send(
            source,
            &["MIGRATE", &address.ip().to_string(), &address.port().to_string(), MOVED_KEY, "0", "5000"],
        );
        for node in [target, source] {
            send(node, &["CLUSTER", "SETSLOT", MOVED_SLOT, "NODE", &target_id]);
        }
    }
}
