//! Runs a batch on the three servers, and decides which replies differ.
//!
//! A reply differs only if the two references agree and Balas does not.
//!
//! **Invariant:** between batches, a key is equal on all servers unless Balas has a bug that is not reported yet. A key
//! that may have diverged for another reason is *unsettled*: differences on it do not count for the rest of the batch, and
//! it is then copied from the first reference. A key that cannot be copied is *abandoned*, and never compared again.

use crate::batch::{ABORTED, Batch, Replies};
use crate::reply::{self, Order, Reply, are_near};
use crate::report::{DataDifference, Example, MESSAGES, Report, Sides};
use crate::rules::Comparison;
use crate::servers::{Server, Servers, read_pushes};
use crate::traffic::{Call, Key};
use client::{ClientError, printable};
use command_table::{CommandGroup, Flags};
use common::Error;
use common::clock::{Stopwatch, unix_ms};
use protocol::Value;
use std::collections::{BTreeMap, BTreeSet, HashSet};

/// A larger key is abandoned, because copying it after each batch would take too long.
const COPIED_BYTES_MAX: i64 = 1 << 20;
const KEYS_PER_COPY: usize = 32;
/// Covers rounding, and servers that read the clock once for several commands.
const CLOCK_MARGIN_MS: u64 = 50;
const SUSPECTS_MAX: usize = 10_000;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Verdict {
    Equal,
    Different,
    NotComparable,
}

pub(crate) struct Judge<'a> {
    pub servers: Servers<'a>,
    pub report: Report,
    pub abandoned: HashSet<Key>,
    /// The numbers of the steps on which only Balas disagreed, even if that did not count.
    pub suspects: BTreeSet<u64>,
    /// The suspects of the first replay, if this is the second.
    earlier_suspects: &'a BTreeSet<u64>,
    /// How far a key's TTL can differ between the servers. A command reaches all of them within the longest batch.
    pub tolerance_ms: u64,
}

impl<'a> Judge<'a> {
    pub(crate) fn new(
        servers: Servers<'a>,
        report: Report,
        earlier_suspects: &'a BTreeSet<u64>,
    ) -> Judge<'a> {
        Judge {
            servers,
            report,
            abandoned: HashSet::new(),
            suspects: BTreeSet::new(),
            earlier_suspects,
            tolerance_ms: CLOCK_MARGIN_MS,
        }
    }

    /// Calls `work` for each server in turn.
    fn on_each<T>(
        &mut self,
        mut work: impl FnMut(&mut Server) -> Result<T, ClientError>,
    ) -> Result<[T; 3], Error> {
        let [first, balas, second] = &mut self.servers.all;
        let mut run = |server: &mut Server| work(server).map_err(|error| server.error(error));
        Ok([run(first)?, run(balas)?, run(second)?])
    }

    /// Judges a batch. Returns the keys that have expired since the previous one.
    pub(crate) fn run(&mut self, batch: &Batch) -> Result<BTreeSet<Key>, Error> {
        let watch = Stopwatch::start();
        let replies = self.on_each(|server| batch.run(server))?;
        self.tolerance_ms = self.tolerance_ms.max(watch.elapsed_ms() + CLOCK_MARGIN_MS);
        let expired = self.read_expiries()?;
        let mut unsettled = BTreeSet::from_iter(expired.keys().cloned());
        let mut are_messages_comparable = true;
        // EXEC evaluates its conditions before the queued commands run, so it is judged before they unsettle any key.
        let mut calls = Vec::from_iter(batch.calls.iter().enumerate());
        calls.sort_by_key(|(_, (step, call))| (*step, !call.command.has(Flags::RUNS_QUEUE)));
        for (at, (step, call)) in calls {
            let replies = replies.each_ref().map(|replies| &replies.of_calls[at]);
            require_module(call, replies[0])?;
            let is_equal = self.judge(*step, call, replies, &mut unsettled) == Verdict::Equal;
            if call.command.has(Flags::RUNS_SCRIPT) {
                // A script can publish whatever it reads.
                let is_exact = call.comparison == Comparison::Content(Order::Fixed);
                are_messages_comparable &=
                    is_equal && is_exact && unsettled.is_empty() && self.abandoned.is_empty();
            } else if call.command.spec.group == CommandGroup::Pubsub {
                are_messages_comparable &= is_equal;
            }
        }
        self.judge_messages(&replies, are_messages_comparable);
        self.judge_expiries(batch, &expired)?;
        let keys = Vec::from_iter(unsettled.into_iter().filter(|key| !self.abandoned.contains(key)));
        keys.chunks(KEYS_PER_COPY).try_for_each(|keys| self.copy(keys))?;
        Ok(expired.into_keys().collect())
    }

    /// Returns the keys that have expired on any server, or have lost a field. The value is true for a whole key.
    fn read_expiries(&mut self) -> Result<BTreeMap<Key, bool>, Error> {
        let mut expired = BTreeMap::new();
        self.on_each(|server| {
            read_pushes(server.expiries.connection(), |push| {
                if let [_, _, channel, Value::Bulk(key)] = push.items()
                    && let Some((db, event)) =
                        channel.text().trim_start_matches("__keyevent@").split_once("__:")
                    && let Ok(db) = db.parse()
                {
                    *expired.entry((db, key.clone())).or_default() |= event == "expired";
                }
            })
        })?;
        Ok(expired)
    }

    fn compare(&self, call: &Call, replies: [&Reply; 3]) -> Verdict {
        let [first, balas, second] = replies;
        let agree = |other: &Reply| match call.comparison {
            _ if first.digest == other.digest => true,
            Comparison::Expiry { unit_ms } => {
                are_near(&first.value, &other.value, self.tolerance_ms.div_ceil(unit_ms))
            }
            _ => false,
        };
        let differs = match call.comparison {
            _ if agree(balas) && agree(second) => return Verdict::Equal,
            // The command that made the transaction fail is the difference.
            _ if replies
                .iter()
                .any(|reply| matches!(&reply.value, Value::Error(text) if text == ABORTED)) =>
            {
                false
            }
            // A script may choose its own error codes by time or chance, but a failure has the code ERR.
            Comparison::Varies if call.command.has(Flags::RUNS_SCRIPT) => {
                replies.map(Reply::error_code) == [None, Some(&b"ERR"[..]), None]
            }
            Comparison::Varies => {
                first.error_code() == second.error_code() && first.error_code() != balas.error_code()
            }
            _ => agree(second),
        };
        if differs { Verdict::Different } else { Verdict::NotComparable }
    }

    fn judge(
        &mut self,
        step: u64,
        call: &Call,
        replies: [&Reply; 3],
        unsettled: &mut BTreeSet<Key>,
    ) -> Verdict {
        let mut verdict = self.compare(call, replies);
        if verdict == Verdict::Different && self.suspects.len() < SUSPECTS_MAX {
            self.suspects.insert(step);
        }
        // Chance rarely hits the same step twice. Beyond the last of too many suspects, nothing is known.
        let earlier = self.earlier_suspects;
        let is_listed = earlier.last().is_some_and(|&last| step <= last || earlier.len() < SUSPECTS_MAX);
        if verdict == Verdict::Different && is_listed && !earlier.contains(&step) {
            verdict = Verdict::NotComparable;
        }
        let has_doubts = !unsettled.is_empty() || !self.abandoned.is_empty();
        // Such a write can store a time or a random choice without showing it in its reply.
        let varies = call.comparison == Comparison::Varies && call.command.has(Flags::RUNS_SCRIPT);
        if verdict != Verdict::Equal || call.may_write() && (has_doubts || varies) {
            let keys = call.keys();

            let is_affected = has_doubts && call.reads_any_key()
                || keys.iter().any(|key| unsettled.contains(key) || self.abandoned.contains(key));
            if verdict == Verdict::Different && is_affected {
                verdict = Verdict::NotComparable;
            }
            if verdict == Verdict::Different
                || call.may_write() && (verdict != Verdict::Equal || is_affected || varies)
            {
                unsettled.extend(keys);
            }
        }
        if !call.command.spec.keys.is_empty() && call.args.as_argv().len() > 1 {
            self.report.calls_on_keys += 1;
            self.report.compared_calls_on_keys += u64::from(verdict != Verdict::NotComparable);
        }
        let row = self.report.count(&call.command.full_name);
        row.errors += u64::from(replies[0].error_code().is_some());
        match verdict {
            Verdict::Equal => row.equal += 1,
            Verdict::NotComparable => row.not_comparable += 1,
            Verdict::Different => {
                row.add_difference(|| example(reply::show_command(call.args.as_argv()), call.db, replies))
            }
        }
        verdict
    }

    fn judge_messages(&mut self, replies: &[Replies; 3], is_comparable: bool) {
        let messages @ [first, balas, second] = replies.each_ref().map(|replies| &replies.messages);
        if messages.iter().all(|reply| reply.value.items().is_empty()) {
            return;
        }
        let row = self.report.count(MESSAGES);
        match (first.digest == balas.digest, first.digest == second.digest) {
            (true, true) => row.equal += 1,
            (false, true) if is_comparable => {
                row.add_difference(|| example("published messages".into(), 0, messages))
            }
            _ => row.not_comparable += 1,
        }
    }

    /// Reports the keys that Balas expires much earlier or later than the references, before a copy hides that.
    fn judge_expiries(&mut self, batch: &Batch, expired: &BTreeMap<Key, bool>) -> Result<(), Error> {
        let writes = batch.calls.iter().map(|(_, call)| call).filter(|call| call.may_write());
        // A write can renew a key on one server just after it expired on another, and a script can write any key.
        if expired.is_empty() || writes.clone().any(|call| call.command.has(Flags::RUNS_SCRIPT)) {
            return Ok(());
        }
        let written: HashSet<Vec<u8>> = writes.flat_map(Call::keys).map(|(_, name)| name).collect();
        let is_judged =
            |key: &Key| expired[key] && !written.contains(&key.1) && !self.abandoned.contains(key);
        let keys = Vec::from_iter(expired.keys().filter(|key| is_judged(key)).cloned());
        let times = self.on_each(|server| ask_each(server, &keys, &["PEXPIRETIME"]))?;
        let now_ms = unix_ms() as i64;
        for (at, (db, name)) in keys.iter().enumerate() {
            let [first, balas, second] = times.each_ref().map(|times| match times[at].integer() {
                Some(-1) => i64::MAX,
                time => time.unwrap_or(0).max(now_ms),
            });
            if first.abs_diff(second) <= self.tolerance_ms && first.abs_diff(balas) > self.tolerance_ms {
                let text = format!("it expires {} in Balas", if balas < first { "earlier" } else { "later" });
                let (what, kind) = ("key".into(), "ttl".into());
                self.report.data.add(DataDifference {
                    what,
                    db: Some(*db),
                    name: printable(name),
                    kind,
                    text,
                });
            }
        }
        Ok(())
    }

    /// Copies keys from the first reference to the other servers, or abandons them.
    fn copy(&mut self, keys: &[Key]) -> Result<(), Error> {
        let [first, others @ ..] = &mut self.servers.all;
        let mut ask = |keys: &[Key], command: &[&str]| {
            ask_each(first, keys, command).map_err(|error| first.error(error))
        };
        let mut small = Vec::new();
        for (key, size) in keys.iter().zip(ask(keys, &["MEMORY", "USAGE"])?) {
            if size.integer() > Some(COPIED_BYTES_MAX) {
                self.abandoned.insert(key.clone());
            } else {
                small.push(key.clone());
            }
        }
        let (times, payloads) = (ask(&small, &["PEXPIRETIME"])?, ask(&small, &["DUMP"])?);
        for server in others {
            let connection = server.tool.connection();
            for (((db, name), time), payload) in small.iter().zip(&times).zip(&payloads) {
                let time = time.integer().unwrap_or(0).max(0).to_string();
                connection.queue(&["SELECT", &db.to_string()]);
                match payload.bytes() {
                    Some(payload) => connection.queue(&[
                        b"RESTORE",
                        &name[..],
                        time.as_bytes(),
                        payload,
                        b"REPLACE",
                        b"ABSTTL",
                    ]),
                    None => connection.queue(&[b"UNLINK", &name[..]]),
                }
            }
            let replies = connection.exchange(2 * small.len()).map_err(|error| server.error(error))?;
            let failed =
                small.iter().zip(replies.chunks(2)).filter(|(_, replies)| replies[1].error().is_some());
            self.abandoned.extend(failed.map(|(key, _)| key.clone()));
        }
        Ok(())
    }
}

/// Fails if the reference lacks the module of a command, because it then cannot stand for the source.
fn require_module(call: &Call, of_reference: &Reply) -> Result<(), Error> {
    match (&of_reference.value, call.command.spec.group) {
        (Value::Error(text), CommandGroup::Module(_)) if text.starts_with(b"ERR unknown command") => {
            Err(Error::Usage(format!(
                "the reference has no command {}, which the source ran. Pass --config with the source's loadmodule lines",
                call.command.full_name.to_uppercase()
            )))
        }
        _ => Ok(()),
    }
}

/// Sends a command with each key as its last argument, and returns the replies.
fn ask_each(server: &mut Server, keys: &[Key], command: &[&str]) -> Result<Vec<Value>, ClientError> {
    let connection = server.tool.connection();
    for (db, name) in keys {
        connection.queue(&["SELECT", &db.to_string()]);
        connection.queue(&Vec::from_iter(command.iter().map(|word| word.as_bytes()).chain([&name[..]])));
    }
    Ok(connection.exchange(2 * keys.len())?.into_iter().skip(1).step_by(2).collect())
}

fn example(command: String, db: u64, [first, balas, _]: [&Reply; 3]) -> Example {
    let [reference, balas] = reply::show_difference([&first.value, &balas.value]);
    Example { command, db, replies: Sides { reference, balas } }
}
