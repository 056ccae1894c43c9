//! Encodes steps as one pipeline, and reads a server's replies to it.

use crate::reply::{Order, Reply};
use crate::rules::{self, Treatment};
use crate::servers::{Server, read_pushes};
use crate::traffic::{Call, Request, Step, StepKind};
use client::ClientError;
use protocol::Value;
use protocol::reply::write_command;

const CALLS_MAX: usize = 512;
const BYTES_MAX: usize = 1 << 20;
/// Of a larger reply, only the digest is kept, unless the batch has a single step.
const KEPT_REPLY_BYTES: usize = 8 << 10;
/// The error that stands for the reply to a command that did not run, because of another command in its transaction.
pub(crate) const ABORTED: &[u8] = b"EXECABORT";

#[derive(Clone, Copy, PartialEq, Eq)]
enum Framing {
    Alone,
    /// The result is an element of the reply to EXEC.
    Queued,
    Exec,
}

#[derive(Default)]
pub(crate) struct Batch {
    /// Each call, with the number of its step and the index of its first reply.
    pub calls: Vec<(u64, usize, Call)>,
    /// How each request of the calls is compared.
    orders: Vec<Order>,
    /// Each command that is sent, with the index of its reply. The others set up the connection.
    sent: Vec<(Framing, Option<usize>)>,
    encoded: Vec<u8>,
    memory_bytes: usize,
    steps: usize,
    /// The state of the connection after the requests, where it is known.
    db: Option<u64>,
    is_resp3: Option<bool>,
    /// Whether the last call goes to the subscriber's connection.
    ends_with_subscription: bool,
}

pub(crate) struct Replies {
    pub of_requests: Vec<Reply>,
    /// The messages that the recorded subscriptions received.
    pub messages: Reply,
}

impl Batch {
    pub(crate) fn is_full(&self) -> bool {
        self.calls.len() >= CALLS_MAX || self.memory_bytes >= BYTES_MAX || self.ends_with_subscription
    }

    pub(crate) fn requests(&self) -> impl Iterator<Item = &Request> + Clone {
        self.calls.iter().flat_map(|(_, _, call)| &call.requests)
    }

    pub(crate) fn add(&mut self, number: u64, step: Step) {
        self.steps += 1;
        self.ends_with_subscription = step.kind == StepKind::Subscription;
        if self.is_resp3.replace(step.is_resp3) != Some(step.is_resp3) {
            self.add_own(Framing::Alone, &["HELLO", if step.is_resp3 { "3" } else { "2" }]);
        }
        let count = step.calls.len();
        for (at, call) in step.calls.into_iter().enumerate() {
            let framing = match step.kind {
                StepKind::Transaction if at + 1 == count => Framing::Exec,
                StepKind::Transaction if at > 0 => Framing::Queued,
                _ => Framing::Alone,
            };
            let first = self.orders.len();
            for request in &call.requests {
                if !self.ends_with_subscription {
                    self.add_request(framing, request);
                }
                self.orders.push(request.comparison.order);
                self.memory_bytes += request.memory_bytes();
            }
            self.calls.push((number, first, call));
        }
    }

    fn add_request(&mut self, framing: Framing, request: &Request) {
        let name = request.command.full_name.as_str();
        if !["exec", "discard"].contains(&name) && self.db.replace(request.db) != Some(request.db) {
            self.add_own(framing, &["SELECT", &request.db.to_string()]);
        }
        let would_wait =
            framing == Framing::Alone && rules::treatment(request.command) == Treatment::Blocking;
        if would_wait {
            self.add_own(Framing::Alone, &["MULTI"]);
        }
        write_command(&mut self.encoded, request.args.as_argv().iter());
        self.sent.push((if would_wait { Framing::Queued } else { framing }, Some(self.orders.len())));
        match name {
            _ if would_wait => self.add_own(Framing::Exec, &["EXEC"]),
            // Otherwise, another client's transaction could fail.
            "watch" => self.add_own(Framing::Alone, &["UNWATCH"]),
            // A transaction may have run SELECT or not.
            "select" | "exec" => self.db = None,
            _ => {}
        }
    }

    fn add_own(&mut self, framing: Framing, command: &[&str]) {
        write_command(&mut self.encoded, command.iter().map(|word| word.as_bytes()));
        self.sent.push((framing, None));
    }

    pub(crate) fn run(&self, server: &mut Server) -> Result<Replies, ClientError> {
        let mut replies: Vec<Option<Reply>> = self.orders.iter().map(|_| None).collect();
        let kept_bytes = if self.steps == 1 { usize::MAX } else { KEPT_REPLY_BYTES };
        let mut keep = |index: Option<usize>, value| {
            if let Some(at) = index {
                replies[at] = Some(Reply::new(value, self.orders[at], kept_bytes));
            }
        };
        let connection = server.recorded.connection();
        connection.write(&self.encoded)?;
        let mut queued = Vec::new();
        let mut is_any_refused = false;
        for &(framing, index) in &self.sent {
            match (framing, connection.reply()?) {
                (Framing::Alone, Value::Error(text)) if index.is_none() => {
                    return Err(ClientError::Reply(String::from_utf8_lossy(&text).into_owned()));
                }
                (Framing::Queued, Value::Status(_)) => queued.push(index),
                (Framing::Queued, refusal) => {
                    is_any_refused = true;
                    keep(index, refusal);
                }
                (Framing::Exec, Value::Array(results)) if results.len() == queued.len() => {
                    keep(index, Value::Integer(results.len() as i64));
                    queued.drain(..).zip(results).for_each(|(index, result)| keep(index, result));
                }
                (Framing::Exec, failure) => {
                    keep(index, if is_any_refused { Value::Error(ABORTED.into()) } else { failure });
                    queued.drain(..).for_each(|index| keep(index, Value::Error(ABORTED.into())));
                }
                (Framing::Alone, value) => keep(index, value),
            }
            is_any_refused &= framing != Framing::Exec;
        }

        let subscription = self.calls.last().filter(|_| self.ends_with_subscription);
        let subscription = subscription.and_then(|(_, _, call)| call.requests.last());
        if let Some(request) = subscription {
            server.subscriber.connection().queue(&Vec::from_iter(request.args.as_argv().iter()));
        }
        let (mut messages, mut confirmations) = (Vec::new(), Vec::new());
        read_pushes(server.subscriber.connection(), |push| match push.items() {
            [kind, .., channel, _] if kind.text().ends_with("message") => {
                // Keyspace notifications depend on when a key expires.
                messages.extend((!channel.text().starts_with("__key")).then_some(push));
            }
            _ => confirmations.push(push),
        })?;
        keep(subscription.map(|_| self.orders.len() - 1), Value::Array(confirmations));
        Ok(Replies {
            of_requests: replies.into_iter().map(|reply| reply.expect("each request is sent")).collect(),
            messages: Reply::new(Value::Array(messages), Order::AnyOfItems, usize::MAX),
        })
    }
}
