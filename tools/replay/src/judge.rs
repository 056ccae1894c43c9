//! Runs a batch on the three servers, and decides which replies differ.
//!
//! A reply differs only if the two references agree and Balas does not.
//!
//! **Invariant:** between batches, a key is equal on all servers unless Balas has a bug that is not reported yet. A key
//! that may have diverged for another reason is *unsettled*: differences on it do not count for the rest of the batch, and
//! it is then copied from the first reference if it differs. A key that cannot be copied is *abandoned*, and never compared again.

use crate::batch::{ABORTED, Batch, Replies};
use crate::reply::{self, Reply, are_near};
use crate::report::{Cause, DataDifference, Example, Report, Sides, Verdict};
use crate::rules::EXACT;
use crate::servers::{Server, Servers, read_pushes};
use crate::traffic::{Call, Key, Request};
use client::{ClientError, printable};
use command_table::{CommandGroup, Flags};
use common::Error;
use common::clock::{Stopwatch, unix_ms};
use protocol::Value;
use std::collections::{BTreeMap, BTreeSet, HashSet};

/// A larger key is abandoned, because copying it after each batch would take too long.
const COPIED_BYTES_MAX: i64 = 1 << 20;
const KEYS_PER_COPY: usize = 32;
/// The version and checksum at the end of a DUMP payload.
const DUMP_FOOTER_BYTES: usize = 10;
/// Covers rounding, and servers that read the clock once for several commands.
const CLOCK_MARGIN_MS: u64 = 50;
const SUSPECTS_MAX: usize = 10_000;

pub(crate) struct Judge<'a> {
    pub servers: Servers<'a>,
    pub report: Report,
    pub abandoned: HashSet<Key>,
    /// The keys whose value came from the first reference, so that their equality proves nothing.
    pub copied: HashSet<Key>,
    /// For each command, the failures on the source that no failure in the replay has been matched with.
    source_failures: BTreeMap<String, u64>,
    /// The numbers of the steps on which only Balas disagreed, even if that did not count.
    pub suspects: BTreeSet<u64>,
    /// The suspects of the first replay, if this is the second.
    earlier_suspects: Option<&'a BTreeSet<u64>>,
    /// Whether a script in this batch may have changed other keys on each server.
    has_unsettled_script: bool,
    /// How far a key's TTL can differ between the servers. A command reaches all of them within the longest batch.
    pub tolerance_ms: u64,
}

impl<'a> Judge<'a> {
    pub(crate) fn new(
        servers: Servers<'a>,
        report: Report,
        source_failures: BTreeMap<String, u64>,
        earlier_suspects: Option<&'a BTreeSet<u64>>,
    ) -> Judge<'a> {
        Judge {
            servers,
            report,
            abandoned: HashSet::new(),
            copied: HashSet::new(),
            source_failures,
            suspects: BTreeSet::new(),
            earlier_suspects,
            has_unsettled_script: false,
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
        let (expired, mut changed) = self.read_events()?;
        let mut unsettled = BTreeSet::from_iter(expired.keys().cloned());
        // EXEC evaluates its conditions before the queued commands run, so it is judged before they unsettle any key.
        let mut calls = Vec::from_iter(&batch.calls);
        calls.sort_by_key(|(step, _, call)| (*step, call.name != "exec"));
        let (mut judged, mut are_messages_comparable) = (Vec::new(), true);
        for (step, first, call) in calls {
            let of_call = replies.each_ref().map(|all| &all.of_requests[*first..][..call.requests.len()]);
            let verdict = self.judge_call(*step, call, of_call, &mut unsettled)?;
            let is_equal = matches!(verdict, Verdict::Equal);
            for Request { command, comparison, .. } in &call.requests {
                if command.has(Flags::RUNS_SCRIPT) {
                    // A script can publish whatever it reads.
                    are_messages_comparable &=
                        is_equal && *comparison == EXACT && unsettled.is_empty() && self.abandoned.is_empty();
                } else if command.spec.group == CommandGroup::Pubsub {
                    are_messages_comparable &= is_equal;
                }
            }
            judged.push((call, verdict, of_call[0].last().and_then(Reply::error_code).is_some()));
        }
        self.judge_messages(&replies, are_messages_comparable);
        self.judge_expiries(batch, &expired)?;
        // A script that takes another path than on the source can change keys that the recording does not name.
        if std::mem::take(&mut self.has_unsettled_script) && !changed.is_empty() {
            let plain = batch.requests().filter(|request| request.command.has(Flags::WRITE));
            plain.flat_map(Request::keys).for_each(|key| _ = changed.remove(&key));
            unsettled.extend(changed);
        }
        let keys = Vec::from_iter(unsettled.into_iter().filter(|key| !self.abandoned.contains(key)));
        let mut copied = HashSet::new();
        keys.chunks(KEYS_PER_COPY).try_for_each(|keys| self.copy(keys, &mut copied))?;
        for (call, mut verdict, has_failed) in judged {
            let mut doubtful =
                call.requests.iter().filter(|request| request.may_hide_effect()).flat_map(Request::keys);
            if matches!(verdict, Verdict::Equal)
                && !copied.is_empty()
                && doubtful.any(|key| copied.contains(&key))
            {
                verdict = Verdict::NotCovered(Cause::Varies);
            }
            self.report.count(&call.name, call.uses_keys, verdict).errors += u64::from(has_failed);
        }
        Ok(expired.into_keys().collect())
    }

    /// Returns the keys that have expired on any server or lost a field, and the other changed keys. The value is true for
    /// a whole key.
    fn read_events(&mut self) -> Result<(BTreeMap<Key, bool>, HashSet<Key>), Error> {
        let (mut expired, mut changed) = (BTreeMap::new(), HashSet::new());
        self.on_each(|server| {
            read_pushes(server.events.connection(), |push| {
                if let [_, _, channel, Value::Bulk(key)] = push.items()
                    && let Some((db, event)) =
                        channel.text().trim_start_matches("__keyevent@").split_once("__:")
                    && let Ok(db) = db.parse()
                {
                    if event.ends_with("expired") {
                        *expired.entry((db, key.clone())).or_default() |= event == "expired";
                    } else {
                        changed.insert((db, key.clone()));
                    }
                }
            })
        })?;
        Ok((expired, changed))
    }

    /// Returns whether all replies are equal, and whether only Balas has certainly answered otherwise. `ttls` are the TTLs
    /// that a script reads, as they were just before it ran.
    fn compare(&self, request: &Request, replies: [&Reply; 3], ttls: &[Reply]) -> (bool, bool) {
        let ([first, balas, second], comparison) = (replies, request.comparison);
        let is_script = request.command.has(Flags::RUNS_SCRIPT);
        let ttls = || ttls.iter().map(|reply| reply.value.integer());
        let agree = |other: &Reply| {
            first.digest == other.digest
                || comparison.ttl_unit_ms.is_some_and(|unit_ms| {
                    let is_near =
                        |one: i64, other| one.abs_diff(other) <= self.tolerance_ms.div_ceil(unit_ms);
                    // The other numbers in a script's reply, such as a count, must be exact.
                    let is_ttl =
                        |number| !is_script || ttls().flatten().any(|ttl| ttl >= 0 && is_near(ttl, number));
                    are_near(&first.value, &other.value, &|one, other| is_near(one, other) && is_ttl(one))
                })
        };
        if agree(balas) && agree(second) {
            return (true, false);
        }
        // A script can compute anything from a running TTL. One that it has just set stands still.
        let reads_clock = is_script
            && comparison.ttl_unit_ms.is_some()
            && (ttls().len() == 0 || ttls().any(|ttl| ttl.is_none_or(|ttl| ttl >= 0)));
        let codes = replies.map(Reply::error_code);
        let differs =
            if replies.iter().any(|reply| matches!(&reply.value, Value::Error(text) if text == ABORTED)) {
                // The command that made the transaction fail is the difference.
                false
            } else if !comparison.varies && !reads_clock {
                agree(second)
            } else if is_script {
                // A script may choose its own error codes by time or chance, but a failure has the code ERR.
                codes == [None, Some(&b"ERR"[..]), None]
            } else {
                codes[0] == codes[2] && codes[0] != codes[1]
            };
        (false, differs)
    }

    fn judge_call(
        &mut self,
        step: u64,
        call: &Call,
        replies: [&[Reply]; 3],
        unsettled: &mut BTreeSet<Key>,
    ) -> Result<Verdict, Error> {
        let mut verdict = call.verdict.clone().unwrap_or(Verdict::Equal);
        for (at, request) in call.requests.iter().enumerate() {
            require_module(request, &replies[0][at])?;
            let own =
                self.judge_request(step, request, replies.map(|all| &all[at]), &replies[0][..at], unsettled);
            let is_decisive = matches!(own, Verdict::Different(_)) || call.verdict.is_none();
            if is_decisive && !matches!(verdict, Verdict::Different(_)) {
                verdict = own;
            }
        }
        Ok(verdict)
    }

    fn judge_request(
        &mut self,
        step: u64,
        request: &Request,
        replies: [&Reply; 3],
        ttls: &[Reply],
        unsettled: &mut BTreeSet<Key>,
    ) -> Verdict {
        let (is_equal, mut differs) = self.compare(request, replies, ttls);
        // MONITOR does not show which calls failed on the source, but INFO shows how many.
        let new_error = replies[0].error_code().filter(|_| {
            let failures = self.source_failures.get_mut(&request.command.full_name);
            failures.filter(|left| **left > 0).map(|left| *left -= 1).is_none()
        });
        // An older reference may lack what the source and Balas have.
        differs &= new_error.is_none() || self.report.other_source().is_none();
        if differs && self.suspects.len() < SUSPECTS_MAX {
            self.suspects.insert(step);
        }
        // Chance rarely hits the same step twice. Beyond the last of too many suspects, nothing is known.
        differs &= self.earlier_suspects.is_none_or(|earlier| {
            earlier.contains(&step) || earlier.len() == SUSPECTS_MAX && earlier.last() < Some(&step)
        });

        let has_doubts = !unsettled.is_empty() || !self.abandoned.is_empty();
        // The first replay assumes that an equal reply had an equal effect. If not, a difference leads to the second.
        let hides_effect = request.may_hide_effect() && self.earlier_suspects.is_some();
        let mut is_affected = false;
        if !is_equal || hides_effect || request.may_write() && has_doubts {
            let keys = request.keys();
            is_affected = has_doubts && request.reads_any_key()
                || keys.iter().any(|key| unsettled.contains(key) || self.abandoned.contains(key));
            differs &= !is_affected;
            if differs || request.may_write() && (!is_equal || is_affected || hides_effect) {
                unsettled.extend(keys);
                self.has_unsettled_script |= request.command.has(Flags::RUNS_SCRIPT);
            }
        }
        match new_error {
            _ if differs => Verdict::Different(example(
                reply::show_command(request.recorded.as_ref().unwrap_or(&request.args).as_argv()),
                request.db,
                replies,
            )),
            Some(b"NOSCRIPT") => Verdict::NotCovered(Cause::NoCode),
            Some(_) => Verdict::NotCovered(Cause::Failed),
            None if is_equal => Verdict::Equal,
            None if is_affected && !request.comparison.varies => Verdict::NotCovered(Cause::Diverged),
            None => Verdict::NotCovered(Cause::Varies),
        }
    }

    fn judge_messages(&mut self, replies: &[Replies; 3], is_comparable: bool) {
        let messages @ [first, balas, second] = replies.each_ref().map(|replies| &replies.messages);
        if messages.iter().any(|reply| !reply.value.items().is_empty()) {
            self.report.messages.add(match (first.digest == balas.digest, first.digest == second.digest) {
                (true, true) => Verdict::Equal,
                (false, true) if is_comparable => {
                    Verdict::Different(example("published messages".into(), 0, messages))
                }
                _ => Verdict::NotCovered(Cause::Varies),
            });
        }
    }

    /// Reports the keys that Balas expires much earlier or later than the references, before a copy hides that.
    fn judge_expiries(&mut self, batch: &Batch, expired: &BTreeMap<Key, bool>) -> Result<(), Error> {
        let writes = batch.requests().filter(|request| request.may_write());
        // A write can renew a key on one server just after it expired on another, and a script can write any key.
        if expired.is_empty() || writes.clone().any(|request| request.command.has(Flags::RUNS_SCRIPT)) {
            return Ok(());
        }
        let written: HashSet<Vec<u8>> = writes.flat_map(Request::keys).map(|(_, name)| name).collect();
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

    /// Copies keys from the first reference to the servers on which they differ, or abandons them. Adds those that
    /// Balas got to `copied`.
    fn copy(&mut self, keys: &[Key], copied: &mut HashSet<Key>) -> Result<(), Error> {
        let first = &mut self.servers.all[0];
        let sizes = ask_each(first, keys, &["MEMORY", "USAGE"]).map_err(|error| first.error(error))?;
        let large = keys.iter().zip(sizes).filter(|(_, size)| size.integer() > Some(COPIED_BYTES_MAX));
        self.abandoned.extend(large.map(|(key, _)| key.clone()));
        let keys = Vec::from_iter(keys.iter().filter(|key| !self.abandoned.contains(*key)).cloned());
        let times = self.on_each(|server| ask_each(server, &keys, &["PEXPIRETIME"]))?;
        let payloads = self.on_each(|server| ask_each(server, &keys, &["DUMP"]))?;
        for (at, key @ (db, name)) in keys.iter().enumerate() {
            let time = |server: usize| times[server][at].integer().unwrap_or(0).max(0);
            let value = |server: usize| {
                Some(payloads[server][at].bytes()?.split_last_chunk::<DUMP_FOOTER_BYTES>()?.0)
            };
            if value(0).is_none() {
                self.copied.remove(key);
            }
            let differs = |&other: &usize| {
                value(other) != value(0) || time(other).abs_diff(time(0)) > self.tolerance_ms
            };
            for other in [1, 2].into_iter().filter(differs) {
                let (server, time) = (&mut self.servers.all[other], time(0).to_string());
                let connection = server.tool.connection();
                connection.queue(&["SELECT", &db.to_string()]);
                match payloads[0][at].bytes() {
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
                if connection.exchange(2).map_err(|error| server.error(error))?[1].error().is_some() {
                    self.abandoned.insert(key.clone());
                } else if other == 1 {
                    copied.insert(key.clone());
                    self.copied.extend(value(0).map(|_| key.clone()));
                }
            }
        }
        Ok(())
    }
}

/// Fails if the reference lacks the module of a command, because it then cannot stand for the source.
fn require_module(request: &Request, of_reference: &Reply) -> Result<(), Error> {
    match (&of_reference.value, request.command.spec.group) {
        (Value::Error(text), CommandGroup::Module(_)) if text.starts_with(b"ERR unknown command") => {
            Err(Error::Usage(format!(
                "the reference has no command {}, which the source ran. Pass --config with the source's loadmodule lines",
                request.command.full_name.to_uppercase()
            )))
        }
        _ => Ok(()),
    }
}

/// Sends a command with each key as its last argument, and returns the replies.
pub(crate) fn ask_each(
    server: &mut Server,
    keys: &[Key],
    command: &[&str],
) -> Result<Vec<Value>, ClientError> {
    let connection = server.tool.connection();
    for (db, name) in keys {
        connection.queue(&["SELECT", &db.to_string()]);
        connection.queue(&Vec::from_iter(command.iter().map(|word| word.as_bytes()).chain([&name[..]])));
    }
    Ok(connection.exchange(2 * keys.len())?.into_iter().skip(1).step_by(2).collect())
}

fn example(command: String, db: u64, [first, balas, _]: [&Reply; 3]) -> Box<Example> {
    let [reference, balas] = reply::show_difference([&first.value, &balas.value]);
    Box::new(Example { command, db, replies: Sides { reference, balas } })
}
