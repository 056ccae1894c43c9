//! Lists as queues, in a group or in one shard. Each element is pushed once, so it must be delivered at most once.

use super::promotion::WRITER;
use crate::plan::{Kind, Promise, pick};
use crate::report::{self, lock, violation};
use crate::run::{Actor, Run, check_order};
use crate::servers::{Info, accepted, call, determinate, wait_for};
use balas_tests::resp::Client;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

pub(super) const LISTS: [&str; 3] = ["list:0", "list:1", "list:2"];

/// A server that runs this value as commands makes the key `injected`.
const COMMANDS_IN_A_VALUE: &str =
    "\r\nSET injected yes\r\n*3\r\n$3\r\nSET\r\n$8\r\ninjected\r\n$3\r\nyes\r\n";

/// An acknowledged push.
struct Push {
    element: String,
    began: Duration,
    ended: Duration,
    node: usize,
    /// Changes when the server restarts.
    run_id: String,
}

#[derive(Default)]
pub(super) struct Queues {
    pushes: Mutex<Vec<Push>>,
    received: Mutex<Vec<String>>,
    /// Connections that were closed while they waited for an element. Each may have taken one.
    abandoned: AtomicUsize,
}

impl Queues {
    pub(super) fn push(&self, actor: &mut Actor) -> io::Result<()> {
        let node = actor.run.master();
        let mut client = actor.run.connect_to_master()?;
        let run_id = Info::from(call(&mut client, &["INFO", "server"])?).text("run_id").to_owned();
        let mut steps = 0..;
        while actor.next_step() && !actor.one_in(100) {
            let count = pick(&mut actor.rng, &[1, 1, 1, 5]);
            let elements: Vec<String> = steps.by_ref().take(count).map(|step| actor.label(step)).collect();
            let began = report::elapsed();
            push_all(actor, &mut client, &node.to_string(), &elements)?;
            if actor.run.plan.promise == Promise::Confirmed && !is_on_all_replicas(actor.run, &mut client)? {
                continue;
            }
            let ended = report::elapsed();
            let push = |element| Push { element, began, ended, node, run_id: run_id.clone() };
            lock(&self.pushes).extend(elements.into_iter().map(push));
        }
        Ok(())
    }

    /// Takes elements. Some connections are closed while they wait for one.
    pub(super) fn pop(&self, actor: &mut Actor) -> io::Result<()> {
        let mut client = actor.run.connect_to_master()?;
        let lists = LISTS.map(|list| actor.run.tagged(list));
        while !actor.is_over() {
            self.abandoned.fetch_add(1, Ordering::Relaxed);
            client.try_send(&["BLPOP", &lists[0], &lists[1], &lists[2], "0.05"])?;
            if actor.one_in(50) {
                break;
            }
            let reply = determinate(client.try_receive()?)?;
            self.abandoned.fetch_sub(1, Ordering::Relaxed);
            lock(&self.received).extend(accepted(reply)?.texts().pop());
        }
        Ok(())
    }

    pub(super) fn check(&self, run: &Run) {
        let mut client = match run.plan.kind {
            Kind::Group => run.servers.connect_when_ready(run.master()),
            Kind::Cluster => wait_for("the queues cannot be read", || run.connect_to_master()),
        };
        if run.plan.kind == Kind::Group && client.ask(&["EXISTS", "injected"]) != "0" {
            violation("a server has run the text of a value as a command");
        }
        let mut all = lock(&self.received).clone();
        for list in LISTS {
            let elements = client.call(&["LRANGE", &run.tagged(list), "0", "-1"]).texts();
            check_order(list, &elements);
            all.extend(elements);
        }
        let mut found = BTreeSet::new();
        if let Some(element) = all.iter().find(|&element| !found.insert(element)) {
            violation(&format!("{element} was received twice, or was received and is still in a list"));
        }
        let pushes = lock(&self.pushes);
        let lost: Vec<&Push> = pushes.iter().filter(|push| !found.contains(&push.element)).collect();
        report::note(&format!("{} acknowledged pushes, {} of them are lost", pushes.len(), lost.len()));
        let abandoned = self.abandoned.load(Ordering::Relaxed);
        let must_keep = |push: &Push| {
            run.plan.keeps_all_writes()
                || run.plan.promise == Promise::Confirmed
                || run.is_master_since(push.node, push.began) && !run.plan.deletes_any_keys()
        };
        let missing: Vec<_> =
            lost.iter().filter(|push| must_keep(push)).map(|push| (&push.element, push.ended)).collect();
        if missing.len() > abandoned {
            violation(&format!("elements are lost, and {abandoned} waits were abandoned: {missing:?}"));
        }
        if run.plan.promise == Promise::AllButTwoSeconds {
            check_lost_time(&lost);
        }
    }
}

/// Pushes elements in a pipeline.
fn push_all(actor: &mut Actor, client: &mut Client, node: &str, elements: &[String]) -> io::Result<()> {
    let [writer, value] = [WRITER, "value"].map(|key| actor.run.tagged(key));
    let lists = LISTS.map(|list| actor.run.tagged(list));
    let mut commands = vec![vec!["SET", &writer, node]];
    for element in elements {
        let list = &*lists[actor.rng.usize(0..lists.len())];
        if actor.one_in(10) {
            commands.push(vec!["SET", &value, COMMANDS_IN_A_VALUE]);
        }
        commands.push(match actor.number == 1 {
            true => vec!["EVAL", "return redis.call('RPUSH', KEYS[1], ARGV[1])", "1", list, element],
            false => vec!["RPUSH", list, element],
        });
    }
    client.try_send_all(&commands)?;
    commands.iter().try_for_each(|_| accepted(client.try_receive()?).map(drop))
}

/// Whether all replicas have the writes of this connection.
pub(super) fn is_on_all_replicas(run: &Run, client: &mut Client) -> io::Result<bool> {
    let replicas = (run.servers.all().len() - 1).to_string();
    Ok(call(client, &["WAIT", &replicas, "20"])?.to_string() == replicas)
}

/// The pushes that one process has lost were made within two seconds.
fn check_lost_time(lost: &[&Push]) {
    /// The server's timers need some time, too.
    const LONGEST: Duration = Duration::from_millis(2200);
    let mut first_ends = BTreeMap::new();
    for push in lost {
        let first = *first_ends.entry(&push.run_id).or_insert(push.ended);
        if push.began > first + LONGEST {
            violation(&format!("with everysec, the writes from {first:?} to {:?} are lost", push.began));
        }
    }
}
