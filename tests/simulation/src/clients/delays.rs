//! Replies and replicas are not later than the faults explain.

use super::queues::is_on_all_replicas;
use crate::plan::pick;
use crate::report::{self, violation};
use crate::run::Actor;
use crate::servers::{accepted, call};
use std::io;

/// Measures the time until a reply arrives, or the connection ends.
pub(super) fn measure(actor: &mut Actor) -> io::Result<()> {
    let (counter, nothing) = (&*actor.run.key("counter", 0), &*actor.run.key("nothing", 0));
    let commands: [&[&str]; 4] =
        [&["INCR", counter], &["GET", counter], &["BLPOP", nothing, "0.01"], &["WAIT", "9", "10"]];
    let longest = actor.run.plan.longest_delay();
    let mut client = actor.run.connect_to_master()?;
    client.socket().set_read_timeout(Some(longest))?;
    while actor.next_step() && !actor.one_in(20) {
        let (words, began) = (pick(&mut actor.rng, &commands), report::elapsed());
        let reply = client.try_call(words);
        if report::elapsed() >= began + longest {
            violation(&format!("no reply within {longest:?} to {words:?}, sent at {began:?}"));
        }
        accepted(reply?)?;
    }
    Ok(())
}

/// Reads a write from a replica as soon as the master has replied. The master has sent it to the replica first.
pub(super) fn read_replica(actor: &mut Actor) -> io::Result<()> {
    let (run, node) = (actor.run, actor.any_server());
    // With several IO threads, one applies the write while another one runs the read.
    if !run.plan.has_one_io_thread(node) {
        return Ok(());
    }
    let (mut master, mut replica) = (run.connect_to_master()?, run.servers.connect(node)?);
    let key = run.key("fresh", actor.number);
    call(&mut master, &["INCR", &key])?;
    if !is_on_all_replicas(run, &mut master)? {
        return Ok(());
    }
    while actor.next_step() && !actor.one_in(20) {
        let written = call(&mut master, &["INCR", &key])?.to_string();
        let read = call(&mut replica, &["GET", &key])?.to_string();
        if read != written {
            violation(&format!("server {node} returns {read} after the master has acknowledged {written}"));
        }
    }
    Ok(())
}
