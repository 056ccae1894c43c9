//! Pub/Sub. Each client publishes and subscribes on the same connection.

use crate::plan::{Plan, pick};
use crate::report::{lock, violation};
use crate::run::{Actor, check_order};
use crate::servers::{accepted, call};
use balas_tests::resp::Client;
use std::collections::BTreeSet;
use std::io;
use std::sync::Mutex;

/// The messages that one connection has received from the clients of its own server. Those of other servers can get
/// lost, and can overtake each other when a link is replaced.
struct Inbox {
    node: usize,
    messages: Vec<String>,
}

#[derive(Default)]
pub(super) struct Messages {
    inboxes: Mutex<Vec<Inbox>>,
}

impl Messages {
    pub(super) fn publish_and_receive(&self, actor: &mut Actor) -> io::Result<()> {
        let node = if actor.one_in(3) { actor.any_server() } else { 0 };
        let mut inbox = Inbox { node, messages: Vec::new() };
        let result = inbox.fill(actor);
        lock(&self.inboxes).push(inbox);
        result
    }

    /// The messages of each publisher are in their order. With one IO thread, all subscribers see the same order of all
    /// messages.
    pub(super) fn check(&self, plan: &Plan) {
        let inboxes = lock(&self.inboxes);
        for (number, inbox) in inboxes.iter().enumerate() {
            check_order("a subscriber", &inbox.messages);
            for other in inboxes[..number].iter().filter(|_| plan.has_one_io_thread(inbox.node)) {
                let (one, another) = (inbox.common_with(other), other.common_with(inbox));
                if one != another {
                    violation(&format!("two subscribers see different orders: {one:?} and {another:?}"));
                }
            }
        }
    }
}

impl Inbox {
    fn channel(&self) -> String {
        format!("news:{}", self.node)
    }

    fn fill(&mut self, actor: &mut Actor) -> io::Result<()> {
        let (mut client, channel) = (actor.run.servers.connect(self.node)?, self.channel());
        call(&mut client, &["HELLO", "3"])?;
        call(&mut client, &pick(&mut actor.rng, &[["SUBSCRIBE", &channel], ["PSUBSCRIBE", "*"]]))?;
        let mut step = 0;
        while actor.next_step() {
            step += 1;
            let message = actor.label(step);
            client.try_send(&["PUBLISH", &channel, &message])?;
            self.receive_until(&mut client, &message)?;
        }
        Ok(())
    }

    fn receive_until(&mut self, client: &mut Client, last: &str) -> io::Result<()> {
        while self.messages.last().is_none_or(|message| message != last) {
            if let [.., channel, message] = &accepted(client.try_receive()?)?.texts()[..]
                && *channel == self.channel()
            {
                self.messages.push(message.clone());
            }
        }
        Ok(())
    }

    fn common_with(&self, other: &Inbox) -> Vec<&String> {
        let others: BTreeSet<&String> = other.messages.iter().collect();
        self.messages.iter().filter(|message| others.contains(message)).collect()
    }
}
