//! Finds the keys that block a move: those of unsupported types, module values that Balas cannot decode, and time series whose
//! compaction rules would stop. Only module values are read.

use super::costs::BITMAP_TYPE;
use client::{Client, ClientError};
use common::Error;
use keyspace::Type;
use protocol::reply::write_command;
use protocol::{DataType, Slot};
use records::{KeyReader, RateLimiter, read_rules, read_summaries};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The SCAN batch size, kept small so that other clients are barely delayed.
const KEYS_PER_STEP: &str = "500";

const SHOWN_KEY_CHARS: usize = 100;

/// The number of keys with each problem, and one of them.
#[derive(Default)]
pub(super) struct KeyProblems(pub BTreeMap<String, (u64, String)>);

impl KeyProblems {
    fn add(&mut self, problem: String, key: &[u8]) {
        let shown = || String::from_utf8_lossy(key).chars().take(SHOWN_KEY_CHARS).collect();
        self.0.entry(problem).or_insert_with(|| (0, shown())).0 += 1;
    }
}

/// What to look for.
#[derive(Clone, Copy)]
pub(super) struct KeyChecks {
    /// The server is Redis or Valkey.
    pub is_stock: bool,
    pub to_cluster: bool,
}

pub(super) struct KeyInspector<'c> {
    checks: KeyChecks,
    /// Opens the connection for values, when the first is found.
    connect: &'c dyn Fn() -> Result<Client, ClientError>,
    reader: Option<KeyReader>,
}

impl<'c> KeyInspector<'c> {
    pub(super) fn new(checks: KeyChecks, connect: &'c dyn Fn() -> Result<Client, ClientError>) -> Self {
        KeyInspector { checks, connect, reader: None }
    }

    pub(super) fn inspect(&mut self, client: &mut Client, db: u64) -> Result<KeyProblems, ClientError> {
        client.call(&["SELECT", &db.to_string()])?;
        let (mut problems, mut cursor) = (KeyProblems::default(), "0".to_owned());
        loop {
            let page = client.call(&["SCAN", &cursor, "COUNT", KEYS_PER_STEP])?;
            let [next, keys] = page.items() else {
                return Err(ClientError::Reply("invalid reply to SCAN".into()));
            };
            let keys = Vec::from_iter(keys.items().iter().map(|key| key.bytes().unwrap_or_default()));
            let typed = supported(client, &keys, &mut problems)?;
            let having = |is_meant: fn(Type) -> bool| {
                Vec::from_iter(typed.iter().filter(|(_, of)| is_meant(*of)).map(|(key, _)| *key))
            };
            if self.checks.is_stock {
                self.decode(db, &having(|of| of.data_type().info().module.is_some()), &mut problems)?;
            }
            if self.checks.to_cluster {
                check_rules(client, &having(|of| of == Type::TimeSeries), &mut problems)?;
            }
            cursor = next.text();
            if cursor == "0" {
                return Ok(problems);
            }
        }
    }

    fn decode(&mut self, db: u64, keys: &[&[u8]], problems: &mut KeyProblems) -> Result<(), ClientError> {
        if keys.is_empty() {
            return Ok(());
        }
        let unread = |error: Error| ClientError::Reply(error.to_string());
        let reader = match &mut self.reader {
            Some(reader) => reader,
            none => {
                let pace = Arc::new(RateLimiter::new(None, || false));
                none.insert(KeyReader::new((self.connect)()?, pace).map_err(unread)?.0)
            }
        };
        reader.select(db).map_err(unread)?;
        for (key, observation) in keys.iter().zip(read_summaries(reader, keys).map_err(unread)?) {
            let Some(summary) = observation.summary else { continue };
            if let Some(reason) = summary.problem() {
                problems.add(format!("keys that Balas could not load, because {reason}"), key);
            } else if summary.is_opaque() {
                let name = summary.type_name().unwrap_or_default();
                problems.add(format!("keys in an unsupported version of the type '{name}'"), key);
            }
        }
        Ok(())
    }
}

/// Returns the keys of supported types with their types, and adds the others to `problems`.
fn supported<'k>(
    client: &mut Client,
    keys: &[&'k [u8]],
    problems: &mut KeyProblems,
) -> Result<Vec<(&'k [u8], Type)>, ClientError> {
    let (mut commands, mut typed) = (Vec::new(), Vec::new());
    keys.iter().for_each(|key| write_command(&mut commands, [b"TYPE", *key].into_iter()));
    for (&key, reply) in keys.iter().zip(client.pipeline(&commands, keys.len())?) {
        if let Some(error) = reply.error() {
            return Err(ClientError::Reply(error));
        }
        let name = reply.text();
        match (Type::ALL.iter().find(|known| known.name() == name), DataType::named(&name)) {
            (Some(&of), _) => typed.push((key, of)),
            (None, Some(known)) => problems.add(known.info().title.into(), key),
            (None, None) if name != "none" && name != BITMAP_TYPE => {
                problems.add(format!("keys of type '{name}'"), key)
            }
            (None, None) => {}
        }
    }
    Ok(typed)
}

fn check_rules(client: &mut Client, series: &[&[u8]], problems: &mut KeyProblems) -> Result<(), ClientError> {
    for (key, rules) in series.iter().zip(read_rules(client, series)?) {
        if rules.map_err(ClientError::Reply)?.iter().any(|rule| Slot::of(&rule.destination) != Slot::of(key))
        {
            let problem =
                "time series whose compaction rules would stop, because both keys need the same hash tag";
            problems.add(problem.into(), key);
        }
    }
    Ok(())
}
