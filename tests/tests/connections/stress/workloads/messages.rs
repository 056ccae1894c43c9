//! Pub/Sub: each subscriber must receive all messages of each publisher once and in order.

use super::Run;
use balas_tests::resp::{Client, Value};
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::{Scope, ScopedJoinHandle};

const PUBLISHERS: usize = 3;
/// The number of subscribers of each kind.
const SUBSCRIBERS: usize = 2;
/// The last message of a publisher.
const END: &str = "end";

/// The kind of a subscription.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Subscription {
    Channel,
    Pattern,
    Shard,
}

const ALL: [Subscription; 3] = [Subscription::Channel, Subscription::Pattern, Subscription::Shard];

pub(crate) struct Messages {
    /// The number of messages that each publisher has sent.
    sent: [AtomicUsize; PUBLISHERS],
    /// The number of messages that each subscriber has received from each publisher.
    received: Mutex<Vec<(Subscription, [usize; PUBLISHERS])>>,
    subscribed: AtomicUsize,
}

impl Messages {
    pub(crate) fn new() -> Messages {
        Messages { sent: Default::default(), received: Mutex::default(), subscribed: AtomicUsize::new(0) }
    }

    pub(crate) fn start<'scope>(
        &'scope self,
        scope: &'scope Scope<'scope, '_>,
        run: &'scope Run,
    ) -> Vec<ScopedJoinHandle<'scope, ()>> {
        run.count("messages", 0);
        let mut threads = Vec::new();
        for kind in ALL {
            for number in 0..SUBSCRIBERS {
                threads.push(scope.spawn(move || self.subscribe(run, kind, number)));
            }
        }
        for number in 0..PUBLISHERS {
            threads.push(scope.spawn(move || self.publish(run, number)));
        }
        threads
    }

    fn publish(&self, run: &Run, number: usize) {
        while self.subscribed.load(Ordering::Acquire) < ALL.len() * SUBSCRIBERS {
            std::thread::yield_now();
        }
        let (mut c, mut rng) = (run.connect(), run.rng("publisher", number));
        let channel = format!("channel:{number}");
        let all = 2 * SUBSCRIBERS as i64;
        let mut sent = 0;
        while run.is_running() {
            let message = sent.to_string();
            let receivers = match rng.u8(..3) {
                0 => {
                    let commands: [&[&str]; 2] =
                        [&["PUBLISH", &channel, &message], &["SPUBLISH", &channel, &message]];
                    let replies =
                        c.transaction(&commands).expect("this client is not killed").expect("no WATCH");
                    [replies[0].as_i64(), replies[1].as_i64()]
                }
                1 => {
                    let script = "return {redis.call('PUBLISH', ARGV[1], ARGV[2]), redis.call('SPUBLISH', KEYS[1], ARGV[2])}";
                    let replies = c.script(script, &[&channel], &[&channel, &message]);
                    let replies = replies.expect("this client is not killed");
                    [replies.items()[0].as_i64(), replies.items()[1].as_i64()]
                }
                _ => [
                    Some(c.int(&["PUBLISH", &channel, &message])),
                    Some(c.int(&["SPUBLISH", &channel, &message])),
                ],
            };
            assert_eq!(receivers, [Some(all), Some(SUBSCRIBERS as i64)], "seed {}", run.seed);
            sent += 1;
            run.count("messages", 1);
        }
        self.sent[number].store(sent, Ordering::Relaxed);
        c.ask(&["PUBLISH", &channel, END]);
        c.ask(&["SPUBLISH", &channel, END]);
    }

    fn subscribe(&self, run: &Run, kind: Subscription, number: usize) {
        let mut connection = run.connect();
        if number.is_multiple_of(2) {
            connection.ask(&["HELLO", "3"]);
        }
        let client = connection.raw();
        let (command, channels): (&str, Vec<String>) = match kind {
            Subscription::Channel => ("SUBSCRIBE", (0..PUBLISHERS).map(|n| format!("channel:{n}")).collect()),
            Subscription::Pattern => ("PSUBSCRIBE", vec!["chan*:[0-9]".into()]),
            Subscription::Shard => ("SSUBSCRIBE", (0..PUBLISHERS).map(|n| format!("channel:{n}")).collect()),
        };
        let mut argv = vec![command.to_owned()];
        argv.extend(channels.iter().cloned());
        client.send(&argv);
        for _ in &channels {
            let reply = client.receive();
            assert!(reply.items()[0].to_string().ends_with("subscribe"), "{reply:?}");
        }
        self.subscribed.fetch_add(1, Ordering::Release);
        let received = receive_all(client, run.seed, kind);
        self.received.lock().expect("no thread panics").push((kind, received));
    }

    pub(crate) fn check(&self) {
        let sent = self.sent.each_ref().map(|sent| sent.load(Ordering::Relaxed));
        let received = self.received.lock().expect("no thread panics");
        assert_eq!(received.len(), ALL.len() * SUBSCRIBERS);
        assert!(received.iter().all(|(_, count)| *count == sent), "sent {sent:?}, received {received:?}");
    }
}

/// Receives messages until the last one of each publisher.
fn receive_all(client: &mut Client, seed: u64, kind: Subscription) -> [usize; PUBLISHERS] {
    let (mut next, mut ended) = ([0; PUBLISHERS], BTreeMap::new());
    while ended.len() < PUBLISHERS {
        let message = client.try_receive().unwrap_or_else(|error| panic!("seed {seed}: {kind:?}: {error}"));
        let Value::List(_, items) = &message else { panic!("seed {seed}: {message:?}") };
        let [.., channel, body] = items.as_slice() else { panic!("seed {seed}: {message:?}") };
        let publisher: usize = channel
            .to_string()
            .strip_prefix("channel:")
            .and_then(|n| n.parse().ok())
            .expect("a channel of a publisher");
        assert!(!ended.contains_key(&publisher), "seed {seed}: {message:?} after the last message");
        if body.to_string() == END {
            ended.insert(publisher, ());
            continue;
        }
        assert_eq!(body.to_string(), next[publisher].to_string(), "seed {seed}: {kind:?}: {message:?}");
        next[publisher] += 1;
    }
    next
}
