//! A differential run with Redis 8 or Valkey 9, and Balas under the same identity.
//!
//! ```text
//!          random commands
//!        ┌────────┴────────┐
//!      peer              Balas          replies, keyspace events and contents must agree
//!        │                 │
//!      Balas       stock servers, AOF   must have the contents of their master
//! ```
//!
//! After a difference, both sides delete the keys concerned and the run continues, so that it finds all distinct ones.

use super::contents::{Contents, Mismatch};
use super::findings::{Findings, problem_in_log};
use super::peer::{Peer, name};
use super::random::collect;
use super::{Argv, QUICK_INFO, line, words};
use crate::compare::{Choice, Compare, agree};
use crate::generate::{DATABASES, Generator, Step};
use crate::known::newer::{reason_for_events, reason_for_replies};
use crate::resp::{Client, Value};
use crate::server::{Kind, NEWEST, Server};
use crate::wait::{SOON, wait_until};

/// Commands between two comparisons of all keys.
const CHECK_EVERY: usize = 500;
/// How much expiries may differ between servers that have run the same command at different times.
const SKEW_MS: i64 = 10_000;
/// A channel that the subscribers of keyspace events hear, too.
const END_OF_EVENTS: &str = "__keyevent@0__:end";
const END_OF_REPLIES: &str = "end of replies";

/// The channel and the message of each keyspace event.
type Events = Vec<Vec<String>>;

/// Sends `commands` random commands to `peer` and to Balas. `followers` are the kinds of the replicas of Balas. Prints
/// each distinct difference, and panics at the end if there was one.
pub fn run(peer: Kind, followers: &[Kind], seed: u64, commands: usize, resp: u8) {
    let mut run = Run::start(peer, followers, seed, resp);
    let mut done = 0;
    while done < commands {
        let before = done;
        done += run.next(done < commands / 2);
        if before / CHECK_EVERY != done / CHECK_EVERY {
            run.check_contents();
        }
    }
    run.check_contents();
    run.balas.master.restart();
    let [stock, balas] = [&run.stock, &run.balas].map(|side| Contents::of(&side.master, &run.peer));
    run.findings.add_mismatches("the AOF of Balas", &stock.mismatches(&balas, SKEW_MS), &[]);
    run.findings.assert_none();
}

struct Run {
    peer: Peer,
    generator: Generator,
    findings: Findings,
    stock: Side,
    balas: Side,
}

impl Run {
    fn start(kind: Kind, followers: &[Kind], seed: u64, resp: u8) -> Run {
        let is_newest = NEWEST.contains(&kind);
        let events = if is_newest && !kind.is_valkey() { "EAnocS" } else { "EAn" };
        let events = format!("notify-keyspace-events {events}");
        let common = [events.as_str(), "hash-max-listpack-entries 6"];
        // A stock server may notice the timeout of a blocked client only in its cron.
        let of_stock = [if is_newest { "hz 500" } else { "hz 10" }];
        let own = [kind.identity(), "appendonly yes", "appendfsync no", QUICK_INFO];
        let replicas: &[Kind] = if is_newest { &[kind, Kind::Balas] } else { &[Kind::Balas] };
        let stock = Side::start(kind, &[&common[..], &of_stock].concat(), replicas, resp);
        let balas = Side::start(Kind::Balas, &[&common[..], &own].concat(), followers, resp);
        Run {
            peer: Peer::new(&stock.master, &balas.master),
            generator: Generator::new(seed).without_corruption(),
            findings: Findings::new(format!("{kind:?}, seed {seed}, RESP{resp}")),
            stock,
            balas,
        }
    }

    /// Runs a random command or transaction on both sides. Returns the number of commands.
    fn next(&mut self, is_first_half: bool) -> usize {
        let mut steps = self.generator.newer_steps(self.peer.kind);
        // Redis has one index of labels for all databases, so only the first half of a run queries it, with one database.
        if self.peer.kind == Kind::Redis812 {
            let omitted: &[&str] = if is_first_half {
                &["select", "swapdb", "move", "copy"]
            } else {
                &["ts.querylabels", "ts.mrange", "ts.mrevrange"]
            };
            steps.retain(|step| !omitted.contains(&&*name(&step.argv)));
        }
        // Each server would pop other members.
        steps.retain(|step| self.peer.has(&step.argv) && step.compare != Compare::Random(Choice::Pop));
        for Step { argv, .. } in steps.extract_if(.., |step| !self.peer.is_in_balas(&step.argv)) {
            self.findings.add(format!("Balas lacks {}", name(&argv)), &Vec::new(), &line(&argv));
        }
        let Some(last) = steps.last() else { return 0 };
        steps.iter().for_each(|step| self.findings.remember(&step.argv));
        let (expected, expected_events) = self.stock.run(&steps);
        let (replies, events) = self.balas.run(&steps);
        // In Redis, a module's write breaks a WATCH even if it fails.
        let is_of_module = |name: String| name.contains('.') || name.starts_with('v');
        if steps.iter().zip(&expected).any(|(step, reply)| reply.is_error() && is_of_module(name(&step.argv)))
        {
            [&mut self.stock, &mut self.balas].into_iter().for_each(|side| side.client.ok(&["UNWATCH"]));
        }
        let mut has_diverged = false;
        for (step, stock, balas) in pair_replies(&steps, &expected, &replies) {
            let may_have_written = steps.len() > 1 || self.peer.is_write(&step.argv);
            has_diverged |= !self.compare_replies(step, stock, balas) && may_have_written;
        }
        if !has_diverged && events != expected_events {
            self.add_events(&steps, &expected_events, &events);
        }
        let affects_all_keys =
            |step: &Step| matches!(&*name(&step.argv), "select" | "swapdb" | "flushdb" | "flushall");
        if has_diverged && steps.iter().any(affects_all_keys) {
            self.start_afresh();
        } else if has_diverged {
            // In a malformed command, any word can take the place of a key.
            let words = steps.iter().flat_map(|step| step.argv[1..].iter().map(move |word| (step, word)));
            let keys = words.filter(|(step, word)| step.is_malformed || Generator::is_key(word));
            self.delete(keys.map(|(_, word)| word));
        } else if let (Compare::Dump, [Value::Blob(_, payload)]) = (last.compare, &expected[..]) {
            self.generator.keep_payload(payload);
        }
        steps.len()
    }

    /// Notes a difference between two replies. Returns true if they agree, or if both servers have refused the command.
    fn compare_replies(&mut self, step: &Step, stock: &Value, balas: &Value) -> bool {
        let how = match step.compare {
            // The payloads of these servers have other encodings. RESTORE gets them, and `transfers` compares them.
            Compare::Dump | Compare::Random(_) => Compare::TypeOnly,
            how => how,
        };
        if agree(how, stock, balas) {
            return true;
        }
        if let Some(reason) = reason_for_replies(self.peer.kind, step, stock, balas) {
            self.findings.add_deliberate(reason, &step.argv);
        } else {
            let title = format!("{} replies {} instead of {}", name(&step.argv), shape(balas), shape(stock));
            self.findings.add(
                title,
                &step.argv,
                &format!("{}\nstock: {stock:?}\nbalas: {balas:?}", line(&step.argv)),
            );
        }
        stock.is_error() && balas.is_error()
    }

    fn add_events(&mut self, steps: &[Step], stock: &Events, balas: &Events) {
        for Step { argv, .. } in steps {
            if let Some(reason) = reason_for_events(argv, stock, balas) {
                return self.findings.add_deliberate(reason, argv);
            }
        }
        let at = stock.iter().zip(balas).take_while(|(stock, balas)| stock == balas).count();
        let [expected, found] =
            [stock, balas].map(|events| events.get(at).map_or("nothing", |event| kind_of(event)));
        let argv = &steps[steps.len() - 1].argv;
        let lines = Vec::from_iter(steps.iter().map(|step| line(&step.argv))).join("\n");
        let title = format!("{} publishes {found} instead of {expected}", name(argv));
        self.findings.add(title, argv, &format!("{lines}\nstock: {stock:?}\nbalas: {balas:?}"));
    }

    /// Compares the masters with each other and with their replicas, and deletes the keys that differ.
    fn check_contents(&mut self) {
        let [stock, balas] = [&self.stock, &self.balas].map(|side| Contents::of(&side.master, &self.peer));
        let mut mismatches = stock.mismatches(&balas, SKEW_MS);
        self.findings.add_mismatches("the Balas master", &mismatches, &[]);
        for (side, contents) in [(&self.stock, &stock), (&self.balas, &balas)] {
            mismatches.append(&mut side.check_replicas(contents, &self.peer, &mut self.findings));
        }
        if self.stock.has_lost_replica() || self.balas.has_lost_replica() {
            self.start_afresh();
        } else {
            self.delete(mismatches.iter().map(|mismatch| &mismatch.key));
        }
    }

    fn start_afresh(&mut self) {
        self.findings.remember(&words(&["FLUSHALL"]));
        self.stock.start_afresh();
        self.balas.start_afresh();
    }

    /// Deletes keys in all databases of all servers. SET makes a master propagate that even if it lacks the key.
    fn delete<'k>(&mut self, keys: impl Iterator<Item = &'k Vec<u8>>) {
        let mut commands = Vec::new();
        for key in keys {
            let del = vec![b"DEL".to_vec(), key.clone()];
            self.findings.remember(&del);
            for db in 0..DATABASES {
                let set = vec![b"SET".to_vec(), key.clone(), Vec::new()];
                commands.extend([words(&["SELECT", &db.to_string()]), set, del.clone()]);
            }
        }
        self.stock.run_unobserved(&commands);
        self.balas.run_unobserved(&commands);
    }
}

/// Returns each step with both replies. The items in the replies to EXEC count as replies to the queued steps.
fn pair_replies<'r>(
    steps: &'r [Step],
    stock: &'r [Value],
    balas: &'r [Value],
) -> Vec<(&'r Step, &'r Value, &'r Value)> {
    let zip = |steps: Vec<&'r Step>, stock: &'r [Value], balas: &'r [Value]| {
        steps.into_iter().zip(stock).zip(balas).map(|((step, stock), balas)| (step, stock, balas))
    };
    let mut pairs = Vec::from_iter(zip(steps.iter().collect(), stock, balas));
    let is_queued = |reply: &Value| reply.bytes() == Some(b"QUEUED");
    if let [_multi, queue @ .., (_, stock, balas)] = &pairs[..] {
        if let Some(refused) = queue.iter().position(|(_, stock, balas)| is_queued(stock) != is_queued(balas))
        {
            // The other differences follow from this one.
            return vec![queue[refused]];
        }
        let queued = Vec::from_iter(queue.iter().filter(|pair| is_queued(pair.1)).map(|pair| pair.0));
        let (stock, balas) = (stock.items(), balas.items());
        if !queued.is_empty() && stock.len() == queued.len() && balas.len() == queued.len() {
            pairs.pop();
            pairs.extend(zip(queued, stock, balas));
        }
    }
    pairs
}

/// What distinguishes one difference in replies from another: the type, or an error without the arguments that it quotes.
fn shape(reply: &Value) -> String {
    let text = format!("{reply:?}");
    match reply {
        _ if reply.is_error() => {
            format!("'{}'", text.split(['\\', '[']).next().unwrap_or_default().trim_end())
        }
        Value::Line(b'$' | b'*' | b'_', _) => "a null".to_owned(),
        _ => format!("a '{}'", reply.kind()),
    }
}

/// The name of a keyspace event, or the channel's prefix for an event of fields.
fn kind_of(event: &[String]) -> &str {
    let (prefix, rest) = event[0].split_once('@').unwrap_or_default();
    if prefix == "__keyevent" { rest.split_once(':').unwrap_or_default().1 } else { prefix }
}

/// A master with its replicas.
struct Side {
    master: Server,
    replicas: Vec<Server>,
    /// The master's number of full syncs when the replicas had connected.
    full_syncs: i64,
    client: Client,
    subscriber: Client,
}

impl Side {
    fn start(kind: Kind, directives: &[&str], replicas: &[Kind], resp: u8) -> Side {
        let master = Server::start_for_replication(kind, directives);
        let (mut client, mut subscriber) = (master.client(), master.client());
        client.call(&["HELLO", &resp.to_string()]);
        subscriber.call(&["PSUBSCRIBE", "__*"]);
        let mut side = Side { master, replicas: Vec::new(), full_syncs: 0, client, subscriber };
        side.start_replicas(replicas);
        side
    }

    fn start_replicas(&mut self, kinds: &[Kind]) {
        self.replicas.clear();
        self.replicas =
            Server::start_all(kinds, &[&format!("replicaof 127.0.0.1 {}", self.master.port), QUICK_INFO]);
        self.replicas.iter().for_each(Server::wait_until_linked);
        self.full_syncs = self.master.syncs().0;
    }

    /// Deletes all keys, selects database 0, and replaces the replicas.
    fn start_afresh(&mut self) {
        self.client.ok(&["SELECT", "0"]);
        self.run_unobserved(&[words(&["FLUSHALL"])]);
        self.start_replicas(&Vec::from_iter(self.replicas.iter().map(|replica| replica.kind)));
    }

    /// Returns the reply to each command, and the events that they have caused. A scan runs to its end.
    fn run(&mut self, steps: &[Step]) -> (Vec<Value>, Events) {
        let end = [words(&["PUBLISH", END_OF_EVENTS, ""]), words(&["ECHO", END_OF_REPLIES])];
        self.client.send_all(&Vec::from_iter(steps.iter().map(|step| &step.argv).chain(&end)));
        let replies = std::iter::repeat_with(|| self.client.receive());
        let mut replies =
            Vec::from_iter(replies.take_while(|reply| reply.bytes() != Some(END_OF_REPLIES.as_bytes())));
        replies.pop();
        // Redis 8.8 sends two replies to SET with GET and an invalid digest.
        replies.drain(..replies.len() - steps.len());
        if let [Step { argv, compare: Compare::Scan { pairs }, .. }] = steps {
            replies = vec![collect(&mut self.client, argv, replies.remove(0), *pairs)];
        }
        let events = std::iter::repeat_with(|| self.subscriber.receive().texts().split_off(2));
        (replies, events.take_while(|event| event[0] != END_OF_EVENTS).collect())
    }

    /// Runs commands on another connection, and discards their events.
    fn run_unobserved(&mut self, commands: &[Argv]) {
        let mut client = self.master.client();
        client.send_all(commands);
        commands.iter().for_each(|_| _ = client.receive());
        self.run(&[]);
    }

    /// Whether a replica has failed to apply a command. It then disconnects, asks for another full sync, or logs that.
    fn is_lost(&self, replica: &Server) -> bool {
        // Redis replicates some commands that have failed, and its own replica logs each of them.
        let is_all_stock = replica.kind == self.master.kind && replica.kind != Kind::Balas;
        !replica.is_linked()
            || self.master.syncs().0 != self.full_syncs
            || !is_all_stock && problem_in_log(replica).is_some()
    }

    fn has_lost_replica(&self) -> bool {
        self.replicas.iter().any(|replica| self.is_lost(replica))
    }

    /// Notes and returns the keys in which a replica differs from `contents`, which are those of the master. A stock
    /// replica of a stock master comes first, and shows which changes are not replicated at all.
    fn check_replicas(&self, contents: &Contents, peer: &Peer, findings: &mut Findings) -> Vec<Mismatch> {
        let (mut all, mut unreplicated) = (Vec::new(), Vec::new());
        for replica in &self.replicas {
            let place = format!("the {:?} replica of {:?}", replica.kind, self.master.kind);
            wait_until("the replica is in sync", SOON, || {
                replica.is_in_sync(&self.master) || self.is_lost(replica)
            });
            if self.is_lost(replica) {
                let problem = problem_in_log(replica).unwrap_or_else(|| "it has lost its link".to_owned());
                findings.add_problem(&place, &problem);
                continue;
            }
            let mut mismatches = contents.mismatches(&Contents::of(replica, peer), 0);
            if replica.kind == peer.kind && self.master.kind == peer.kind {
                unreplicated = mismatches;
            } else {
                findings.add_mismatches(&place, &mismatches, &unreplicated);
                all.append(&mut mismatches);
            }
        }
        all.into_iter().chain(unreplicated).collect()
    }
}
