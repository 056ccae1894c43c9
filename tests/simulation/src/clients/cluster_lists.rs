//! Lists in all masters of a cluster, in slots that move. Each write also asks its server for its configuration epoch.

use crate::plan::pick;
use crate::report::{self, lock, violation};
use crate::run::{Actor, Run, check_order};
use crate::servers::{Info, call, wait_for};
use balas_tests::resp::Value;
use std::collections::BTreeMap;
use std::io;
use std::sync::Mutex;
use std::time::Duration;

/// Lists in one slot of each master.
const LISTS: [&str; 9] = ["{a}1", "{a}2", "{a}3", "{b}1", "{b}2", "{b}3", "{c}1", "{c}2", "{c}3"];

/// A write that a server has acknowledged.
struct Write {
    began: Duration,
    ended: Duration,
    /// The configuration epoch of the server that ran it.
    epoch: u64,
    node: usize,
    /// The owner of the slot has sent the client there, so its epoch counts.
    is_after_ask: bool,
    element: String,
}

#[derive(Default)]
pub(crate) struct Lists {
    writes: Mutex<BTreeMap<&'static str, Vec<Write>>>,
}

impl Lists {
    /// Appends elements to lists. Each is sent once, except after a redirect.
    pub(crate) fn push(&self, actor: &mut Actor) -> io::Result<()> {
        let mut client = actor.cluster_client();
        let mut step = 0;
        while actor.next_step() {
            step += 1;
            let (list, element) = (pick(&mut actor.rng, &LISTS), actor.label(step));
            let answer = client
                .run(list, &[&["MULTI"], &["RPUSH", list, &element], &["CLUSTER", "INFO"], &["EXEC"]])?;
            let [Value::Line(b':', _), info] = answer.replies[3].items() else { continue };
            let write = Write {
                began: answer.began,
                ended: report::elapsed(),
                epoch: Info::from(info.clone()).number("cluster_my_epoch"),
                node: answer.node,
                is_after_ask: answer.is_after_ask,
                element,
            };
            lock(&self.writes).entry(list).or_default().push(write);
        }
        Ok(())
    }

    /// Each element is there once and in order. If nothing may get lost, each acknowledged one is there.
    pub(crate) fn check(&self, run: &Run) {
        for (list, writes) in lock(&self.writes).iter() {
            let read = || call(&mut run.connect_to_master_of(list)?, &["LRANGE", list, "0", "-1"]);
            let found = wait_for("a list cannot be read", read).texts();
            check_order(list, &found);
            if run.plan.keeps_all_writes()
                && let Some(Write { element, node, ended, .. }) =
                    writes.iter().find(|write| !found.contains(&write.element))
            {
                violation(&format!("{list} has lost {element}, acknowledged by server {node} at {ended:?}"));
            }
        }
    }

    /// When a server has acknowledged a write, a server with an older epoch accepts writes for at most `overlap`.
    pub(crate) fn check_one_writer(&self, overlap: Duration, is_checked: impl Fn(&str) -> bool) {
        for (list, writes) in lock(&self.writes).iter().filter(|(list, _)| is_checked(list)) {
            let of_owners = || writes.iter().filter(|write| !write.is_after_ask);
            for new in of_owners() {
                let is_late = |old: &&Write| old.epoch < new.epoch && old.began > new.ended + overlap;
                if let Some(old) = of_owners().filter(|old| old.node != new.node).find(is_late) {
                    violation(&format!(
                        "two masters: server {} has written {list} in epoch {} at {:?}, server {} in epoch {} at {:?}",
                        new.node, new.epoch, new.ended, old.node, old.epoch, old.began
                    ));
                }
            }
        }
    }
}
