//! Transactions and scripts: all their writes happen or none, on masters, on replicas and after a crash.

use crate::report::violation;
use crate::run::{Actor, Run};
use crate::servers::{accepted, call, wait_for};
use balas_tests::resp::{Client, Value};
use std::io;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

pub(super) const ACCOUNTS: usize = 4;

const TRANSFER: &str = "redis.call('DECRBY', KEYS[1], ARGV[1]) redis.call('INCRBY', KEYS[2], ARGV[1]) \
                        return {redis.call('INCR', KEYS[3])}";

/// Transfers between accounts, whose sum is always zero. Each also increments a counter.
#[derive(Default)]
pub(super) struct Transfers {
    /// Those that were begun, except those that WATCH has aborted.
    attempted: AtomicI64,
    acknowledged: AtomicI64,
}

impl Transfers {
    pub(super) fn transfer(&self, actor: &mut Actor) -> io::Result<()> {
        let (mut writer, mut reader) = (actor.run.connect_to_master()?, actor.connect_to_any()?);
        while actor.next_step() {
            self.attempted.fetch_add(1, Ordering::Relaxed);
            if transfer_once(actor, &mut writer)?.items().is_empty() {
                self.attempted.fetch_sub(1, Ordering::Relaxed);
            } else {
                self.acknowledged.fetch_add(1, Ordering::Relaxed);
            }
            if check_sum(actor.run, &mut reader).is_err() {
                reader = actor.connect_to_any()?;
            }
        }
        Ok(())
    }

    pub(super) fn check(self, run: &Run) {
        let (attempted, acknowledged) = (self.attempted.into_inner(), self.acknowledged.into_inner());
        let counted = wait_for("the accounts cannot be read", || {
            let mut client = run.connect_to_master()?;
            check_sum(run, &mut client)?;
            call(&mut client, &["GET", &run.key("transfers", 0)]).map(|reply| number(&reply))
        });
        if counted > attempted || counted < acknowledged && run.plan.keeps_all_writes() {
            violation(&format!(
                "{counted} transfers are counted: {acknowledged} of {attempted} were acknowledged"
            ));
        }
    }
}

/// Transfers an amount with a script, with a transaction, or by reading and writing under WATCH.
fn transfer_once(actor: &mut Actor, client: &mut Client) -> io::Result<Value> {
    let first = actor.rng.usize(0..ACCOUNTS);
    let second = (first + actor.rng.usize(1..ACCOUNTS)) % ACCOUNTS;
    let (from, to) = (&*actor.run.key("account", first), &*actor.run.key("account", second));
    let (counter, amount) = (&*actor.run.key("transfers", 0), actor.rng.i64(1..1000));
    let text = &*amount.to_string();
    match actor.rng.u32(0..3) {
        0 => call(client, &["EVAL", TRANSFER, "3", from, to, counter, text]),
        1 => transaction(client, &[&["DECRBY", from, text], &["INCRBY", to, text], &["INCR", counter]]),
        _ => {
            call(client, &["WATCH", from, to])?;
            let less = (number(&call(client, &["GET", from])?) - amount).to_string();
            let more = (number(&call(client, &["GET", to])?) + amount).to_string();
            transaction(client, &[&["SET", from, &less], &["SET", to, &more], &["INCR", counter]])
        }
    }
}

/// Returns the reply to EXEC.
pub(super) fn transaction(client: &mut Client, commands: &[&[&str]]) -> io::Result<Value> {
    // If MULTI is refused, the commands must not run on their own.
    call(client, &["MULTI"])?;
    client.try_send_all(&[commands, &[&["EXEC"]]].concat())?;
    commands.iter().try_for_each(|_| client.try_receive().map(drop))?;
    accepted(client.try_receive()?)
}

/// The number in a key; zero if it does not exist.
fn number(reply: &Value) -> i64 {
    reply.bytes().map_or(0, |_| reply.to_string().parse().expect("a number"))
}

fn check_sum(run: &Run, client: &mut Client) -> io::Result<()> {
    let mut words = vec!["MGET".to_owned()];
    words.extend((0..ACCOUNTS).map(|account| run.key("account", account)));
    let accounts = call(client, &words)?;
    if accounts.items().iter().map(number).sum::<i64>() != 0 {
        violation(&format!("the accounts do not add up in {:?}: {accounts:?}", client.socket().peer_addr()));
    }
    Ok(())
}

/// Watches a key on any server. If EXEC succeeds, the key has not changed, not even by a full sync.
pub(super) fn watch(actor: &mut Actor) -> io::Result<()> {
    let (mut client, key) = (actor.connect_to_any()?, actor.key("watched", 2));
    call(&mut client, &["WATCH", &key])?;
    let before = call(&mut client, &["GET", &key])?;
    if actor.rng.bool() {
        call(&mut actor.run.connect_to_master()?, &["SET", &key, &actor.label(0)])?;
    }
    actor.sleep_up_to(Duration::from_millis(actor.run.plan.duration_ms / 4));
    if let [after] = transaction(&mut client, &[&["GET", &key]])?.items()
        && *after != before
    {
        let server = client.socket().peer_addr();
        violation(&format!("EXEC has succeeded in {server:?}, but {key} was {before:?} and is {after:?}"));
    }
    Ok(())
}
