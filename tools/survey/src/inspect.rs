//! Reads one node's clients, slow log, hot slots and hot keys. The caller fills in each row's node address.

use super::details::{ClientRow, DetailSelection, DetailTable, HotKeyRow, SlotRow, SlowLogRow};
use super::link::{CLIENT_NAME, CommandRefusal, NodeConnection, count};
use client::{ClientError, InfoReply, Value, attribute, field, pairs, printable_key};
use protocol::SLOT_COUNT;
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// How long a node tracks keys after [`DeploymentSurvey::start_key_tracking`](super::DeploymentSurvey::start_key_tracking).
pub const KEY_TRACKING_S: u64 = 10;

/// The maximum number of rows in a table, both per node and in total.
pub(crate) const ROWS_MAX: usize = 500;

/// CLIENT LIST is skipped above this many clients, because it would block the node for too long.
const CLIENTS_MAX: u64 = 20_000;

/// The delay between CLIENT LIST calls, per connected client. This keeps the load on the node constant.
const PAUSE_PER_CLIENT_MS: u64 = 1;

/// The time between two requests for the counters of all slots.
const SLOTS_PAUSE_MS: u64 = 3000;

/// The number of slots per CLUSTER SLOT-STATS. It bounds the reply, which counts toward the node's `maxmemory`.
const SLOTS_PER_REQUEST: usize = 2048;

/// How long slot and command counters are retained once polls stop requesting them. A rate needs the previous counters,
/// and polls for other dashboard pages, which request different details, can come in between.
pub(crate) const UNREQUESTED_MS: u64 = 15_000;

/// The maximum length of a name, key or command.
const TEXT_BYTES_MAX: usize = 256;

type DetailResult<Row> = Result<DetailTable<Row>, ClientError>;

/// One node's details. A field is `None` if it was not requested.
#[derive(Clone, Default)]
pub struct NodeDetails {
    pub clients: Option<DetailTable<ClientRow>>,
    pub slow_log: Option<DetailTable<SlowLogRow>>,
    pub hot_slots: Option<DetailTable<SlotRow>>,
    pub hot_keys: Option<DetailTable<HotKeyRow>>,
}

/// Maps each slot to its key count and three counters: CPU time, bytes in and bytes out.
type SlotCounters = BTreeMap<u16, (u64, [Option<u64>; 3])>;

#[derive(Default)]
pub(crate) struct DetailCollector {
    clients: DetailTable<ClientRow>,
    clients_due_ms: u64,
    hot_slots: DetailTable<SlotRow>,
    slots_due_ms: u64,
    slots: Option<(u64, SlotCounters)>,
    /// Why the last HOTKEYS START has failed.
    tracking_refusal: Option<CommandRefusal>,
}

impl DetailCollector {
    pub(crate) fn read(
        &mut self,
        link: &mut NodeConnection,
        request: &DetailSelection,
        info: &InfoReply,
    ) -> Result<NodeDetails, ClientError> {
        let now_ms = link.now_ms();
        if request.clients && now_ms >= self.clients_due_ms {
            self.read_clients(link, info.number("connected_clients").unwrap_or(0))?;
        }
        let is_unwanted = !request.hot_slots && now_ms >= self.slots_due_ms + UNREQUESTED_MS;
        if is_unwanted || !info.is_master() {
            self.hot_slots = DetailTable::default();
            self.slots = None;
        } else if request.hot_slots && (self.slots.is_none() || now_ms >= self.slots_due_ms) {
            self.hot_slots = self.read_slots(link)?;
        }
        Ok(NodeDetails {
            clients: request.clients.then(|| self.clients.clone()),
            slow_log: request.slow_log.then(|| slow_log(link)).transpose()?,
            hot_slots: request.hot_slots.then(|| self.hot_slots.clone()),
            hot_keys: request.hot_keys.then(|| self.hot_keys(link)).transpose()?,
        })
    }

    /// Reads CLIENT LIST, unless `connected`, the client count from INFO, is too high. The delay until the next call is
    /// based on the number of clients in the reply instead, because `connected` is 0 if INFO is denied.
    fn read_clients(&mut self, link: &mut NodeConnection, connected: u64) -> Result<(), ClientError> {
        if connected > CLIENTS_MAX {
            self.clients = missing(format!(
                "clients are not listed when there are more than {CLIENTS_MAX}, to limit load on the node"
            ));
            return Ok(());
        }
        // Set fallback values, in case the reply is too large or never arrives.
        self.clients = missing("CLIENT LIST failed".into());
        self.clients_due_ms = link.now_ms() + CLIENTS_MAX * PAUSE_PER_CLIENT_MS;
        let list = link.optional(&["CLIENT", "LIST"])?.map(|reply| reply.text());
        let count = list.as_ref().map_or(0, |list| list.lines().count() as u64);
        self.clients_due_ms = link.now_ms() + count * PAUSE_PER_CLIENT_MS;
        self.clients =
            list.map_or_else(|refusal| missing(refusal.reason), |list| clients(&list, link.client_id));
        Ok(())
    }

    pub(crate) fn start_key_tracking(&mut self, link: &mut NodeConnection) -> Result<(), ClientError> {
        let seconds = KEY_TRACKING_S.to_string();
        let command = ["HOTKEYS", "START", "METRICS", "2", "CPU", "NET", "COUNT", "20", "DURATION", &seconds];
        self.tracking_refusal = match link.call(&command) {
            Ok(_) => None,
            Err(error @ ClientError::Reply(_)) => Some(CommandRefusal::of(&command, &error)),
            Err(error) => return Err(error),
        };
        Ok(())
    }

    /// Reads the hot slots. Counters are cumulative, so a newly hot slot shows up only in the deltas between polls.
    fn read_slots(&mut self, link: &mut NodeConnection) -> DetailResult<SlotRow> {
        let mut counters = SlotCounters::new();
        for start in (0..SLOT_COUNT).step_by(SLOTS_PER_REQUEST) {
            let [first, last] = [start, start + SLOTS_PER_REQUEST - 1].map(|slot| slot.to_string());
            match link.optional(&["CLUSTER", "SLOT-STATS", "SLOTSRANGE", &first, &last])? {
                Ok(reply) => counters.extend(slot_counters(&reply)),
                Err(refusal) => return Ok(missing(refusal.reason)),
            }
        }
        let now_ms = link.now_ms();
        let mut part =
            DetailTable { rows: slot_rows(&counters, now_ms, self.slots.as_ref()), notes: Vec::new() };
        if !counters.is_empty() && counters.values().all(|(_, work)| *work == [None; 3]) {
            part.notes.push(
                "only keys are counted. For more, run CONFIG SET cluster-slot-stats-enabled yes".into(),
            );
        }
        // Rates need two samples, so shorten the delay after the first sample.
        self.slots_due_ms = now_ms + if self.slots.is_some() { SLOTS_PAUSE_MS } else { SLOTS_PAUSE_MS / 10 };
        self.slots = Some((now_ms, counters));
        Ok(part)
    }

    fn hot_keys(&self, link: &mut NodeConnection) -> DetailResult<HotKeyRow> {
        let reply = match link.optional(&["HOTKEYS", "GET"])? {
            Ok(reply) => reply,
            Err(refusal) => return Ok(missing(refusal.reason)),
        };
        let Some(run) = reply.items().first() else {
            let reason = self.tracking_refusal.as_ref().map(|refusal| refusal.reason.clone());
            return Ok(missing(reason.unwrap_or_else(|| "no keys have been tracked".into())));
        };
        let mut rows: BTreeMap<Option<&[u8]>, HotKeyRow> = BTreeMap::new();
        for (key, time) in field(run, "by-cpu-time-us").into_iter().flat_map(pairs) {
            rows.entry(key.bytes()).or_default().cpu_us = count(time);
        }
        for (key, bytes) in field(run, "by-net-bytes").into_iter().flat_map(pairs) {
            rows.entry(key.bytes()).or_default().net_bytes = count(bytes);
        }
        let started_unix_ms = field(run, "collection-start-time-unix-ms").and_then(count);
        let rows = rows.into_iter().map(|(key, row)| HotKeyRow {
            key: text(key.unwrap_or_default()),
            started_unix_ms,
            ..row
        });
        let is_active = field(run, "tracking-active").and_then(count) == Some(1);
        let state = if is_active { "keys are being tracked" } else { "tracking has ended" };
        let refusal = self.tracking_refusal.iter().filter(|refusal| refusal.is_denied);
        let notes = refusal.map(|refusal| refusal.reason.clone()).chain([state.to_owned()]);
        Ok(DetailTable { rows: rows.take(ROWS_MAX).collect(), notes: notes.collect() })
    }
}

fn missing<Row>(reason: String) -> DetailTable<Row> {
    DetailTable { rows: Vec::new(), notes: vec![reason] }
}

fn text(bytes: &[u8]) -> String {
    match bytes.get(..TEXT_BYTES_MAX) {
        Some(beginning) if bytes.len() > TEXT_BYTES_MAX => printable_key(beginning) + "...",
        _ => printable_key(bytes),
    }
}

/// Parses CLIENT LIST, omitting our own connection.
fn clients(list: &str, own_id: Option<u64>) -> DetailTable<ClientRow> {
    let number = |line, name| attribute(line, ' ', name).and_then(|n| n.parse::<u64>().ok()).unwrap_or(0);
    let mut lines: Vec<&str> = list.lines().filter(|line| Some(number(line, "id")) != own_id).collect();
    lines.sort_by_cached_key(|line| (Reverse(number(line, "tot-mem")), number(line, "idle")));
    let rows = lines.into_iter().take(ROWS_MAX).map(|line| {
        let word = |name| text(attribute(line, ' ', name).unwrap_or_default().as_bytes());
        ClientRow {
            node: String::new(),
            id: number(line, "id"),
            address: word("addr"),
            name: word("name"),
            is_monitoring: is_monitoring(&word("name")),
            user: word("user"),
            library: format!("{} {}", word("lib-name"), word("lib-ver")).trim().to_owned(),
            flags: word("flags"),
            last_command: Some(word("cmd")).filter(|command| command != "NULL").unwrap_or_default(),
            age_s: number(line, "age"),
            idle_s: number(line, "idle"),
            memory_bytes: number(line, "tot-mem"),
            output_bytes: number(line, "omem"),
        }
    });
    DetailTable { rows: rows.collect(), notes: Vec::new() }
}

fn is_monitoring(client_name: &str) -> bool {
    let is_sentinel = client_name.starts_with("sentinel-")
        && (client_name.ends_with("-cmd") || client_name.ends_with("-pubsub"));
    is_sentinel || client_name == CLIENT_NAME
}

fn slow_log(link: &mut NodeConnection) -> DetailResult<SlowLogRow> {
    let row = |entry: &Value| {
        let [id, unix_s, duration_us, args, client @ ..] = entry.items() else { return None };
        let args: Vec<&[u8]> = args.items().iter().filter_map(Value::bytes).collect();
        let client_text = |at: usize| client.get(at).and_then(Value::bytes).map(text).unwrap_or_default();
        Some(SlowLogRow {
            node: String::new(),
            id: count(id)?,
            unix_s: count(unix_s)?,
            duration_us: count(duration_us)?,
            command: text(&args.join(&b' ')),
            client_address: client_text(0),
            client_name: client_text(1),
        })
    };
    Ok(match link.optional(&["SLOWLOG", "GET", "64"])? {
        Ok(reply) => DetailTable { rows: reply.items().iter().filter_map(row).collect(), notes: Vec::new() },
        Err(refusal) => missing(refusal.reason),
    })
}

fn slot_counters(reply: &Value) -> SlotCounters {
    let parse = |entry: &Value| {
        let [slot, counters] = entry.items() else { return None };
        let number = |name| field(counters, name).and_then(count);
        let work = ["cpu-usec", "network-bytes-in", "network-bytes-out"].map(number);
        Some((u16::try_from(count(slot)?).ok()?, (number("key-count")?, work)))
    };
    reply.items().iter().filter_map(parse).collect()
}

/// Returns the hottest slots, without those that are empty and unused.
fn slot_rows(counters: &SlotCounters, now_ms: u64, earlier: Option<&(u64, SlotCounters)>) -> Vec<SlotRow> {
    let row = |(slot, (keys, work)): (&u16, &(u64, [Option<u64>; 3]))| {
        let rate = |at: usize| {
            let (then_ms, before) = earlier.filter(|(then_ms, _)| *then_ms < now_ms)?;
            let increase = work[at]?.checked_sub(before.get(slot)?.1[at]?)?;
            Some(increase as f64 * 1000.0 / (now_ms - then_ms) as f64)
        };
        SlotRow {
            node: String::new(),
            slot: *slot,
            keys: *keys,
            cpu: rate(0).map(|us_per_s| us_per_s / 1e6),
            net_in_bytes_per_s: rate(1),
            net_out_bytes_per_s: rate(2),
        }
    };
    let mut rows: Vec<SlotRow> = counters.iter().map(row).filter(|row| heat(row) > (0, 0, 0)).collect();
    rows.sort_by_cached_key(|row| Reverse(heat(row)));
    rows.truncate(ROWS_MAX);
    rows.shrink_to_fit();
    rows
}

/// Returns the sort key for hot slots: CPU time, then traffic, then key count.
pub(crate) fn heat(row: &SlotRow) -> (u64, u64, u64) {
    let traffic = row.net_in_bytes_per_s.unwrap_or(0.0) + row.net_out_bytes_per_s.unwrap_or(0.0);
    ((row.cpu.unwrap_or(0.0) * 1e9) as u64, traffic as u64, row.keys)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hottest_slot_is_the_one_with_the_most_recent_work() {
        let counters = |cpu: [u64; 3]| (0..).zip(cpu.map(|us| (0, [Some(us), None, None]))).collect();
        // Slot 0 was hot earlier, and the counter of slot 2 was reset.
        let earlier = (1000, counters([9_000_000, 0, 700]));
        let rows = slot_rows(&counters([9_002_000, 1_000_000, 5]), 3000, Some(&earlier));
        let found: Vec<_> = rows.iter().map(|row| (row.slot, row.cpu)).collect();
        assert_eq!(found, [(1, Some(0.5)), (0, Some(0.001))]);
    }

    #[test]
    fn long_texts_are_cut() {
        assert_eq!(text(&[b'a'; 9000]), "a".repeat(TEXT_BYTES_MAX) + "...");
        assert_eq!(text(b"\x1b[2J\xff"), r"\x1b[2J\xff");
    }
}
