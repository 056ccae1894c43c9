//! The clients. Each file has one kind of work, and the rules that this work checks.
//!
//! A function for a kind of work uses one connection. It returns at the first error, and is then called again.

mod cache;
mod cluster_lists;
mod connections;
mod delays;
mod messages;
mod new_keys;
mod promotion;
mod queues;
mod registers;
mod transactions;
mod values;

pub(crate) use new_keys::TAGS;
pub(crate) use promotion::check_promotion;
pub(crate) use values::end_expiry;

use crate::plan::{Kind, Promise, Work};
use crate::run::{Actor, Run};
use std::time::Duration;

/// What the clients have seen.
#[derive(Default)]
pub(crate) struct Clients {
    queues: queues::Queues,
    pub cluster_lists: cluster_lists::Lists,
    registers: registers::Registers,
    transfers: transactions::Transfers,
    messages: messages::Messages,
    caches: cache::Caches,
    new_keys: new_keys::NewKeys,
}

impl Clients {
    /// Runs a client until the time is over.
    pub(crate) fn run(&self, work: Work, mut actor: Actor) {
        let actor = &mut actor;
        while actor.next_step() {
            actor.connections += 1;
            let result = match work {
                Work::Push if actor.run.plan.kind == Kind::Cluster => self.cluster_lists.push(actor),
                Work::Push | Work::Enqueue => self.queues.push(actor),
                Work::Pop => self.queues.pop(actor),
                Work::Registers => self.registers.read_and_write(actor),
                Work::Transfers => self.transfers.transfer(actor),
                Work::Watch => transactions::watch(actor),
                Work::Messages => self.messages.publish_and_receive(actor),
                Work::Cache => self.caches.read(actor),
                Work::ExpiringKeys => values::use_expiring_keys(actor),
                Work::LargeValues => values::use_large_values(actor),
                Work::RandomCommands => values::run_random_commands(actor),
                Work::Leave => connections::leave(actor),
                Work::Unblock => connections::unblock(actor),
                Work::ReadSlowly => connections::read_slowly(actor),
                Work::MeasureDelays => delays::measure(actor),
                Work::ReadReplica => delays::read_replica(actor),
                Work::Create => self.new_keys.create(actor),
                Work::Observe => self.new_keys.observe(actor),
            };
            if result.is_err() {
                actor.sleep_up_to(Duration::from_millis(20));
            }
        }
    }

    /// Compares what the clients have seen with each other, and with the servers. Closes their last connections.
    ///
    /// Requires: the servers are at rest.
    pub(crate) fn check(self, run: &Run) {
        match run.plan.kind {
            Kind::Group => self.queues.check(run),
            Kind::Cluster => self.cluster_lists.check(run),
        }
        if run.plan.promise == Promise::Synchronous {
            self.new_keys.check(run);
            self.queues.check(run);
            self.registers.read_all(run);
        }
        self.registers.check();
        self.transfers.check(run);
        self.messages.check(run.plan);
        self.caches.check();
    }
}
