//! Estimates what `value-compression` would save on running nodes, by reading some of the strings that were drawn.

use super::sums::Key;
use client::{Address, Auth, Client, ClientError, Info, Value};
use keyspace::ValueRef;
use keyspace::compression::{Estimator, LENGTHS};
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

/// The limits of what is read from all nodes together.
const MAX_STRINGS: usize = 5000;
const MAX_BYTES: u64 = 4 << 20;
/// A key with more memory cannot have one of the [`LENGTHS`].
const MAX_KEY_BYTES: u64 = 2 * *LENGTHS.end() as u64;
/// The name of a longer key may be cut off.
const MAX_NAME_BYTES: usize = 1000;
const STRINGS_PER_ROUND: usize = 50;

struct Drawn {
    name: Vec<u8>,
    database: u64,
    source: String,
    bytes: u64,
    has_expiry: bool,
}

/// A sample in which each string of the nodes has the same chance, whatever the weights of the drawn keys are.
#[derive(Default)]
pub(super) struct Strings {
    /// By a random number that is smaller for a greater weight (Efraimidis-Spirakis).
    lowest: BTreeMap<u64, Drawn>,
    lowest_bytes: u64,
    /// The number of strings that the sample stands for.
    weight: f64,
}

impl Strings {
    pub(super) fn add(&mut self, key: &Key<'_>) {
        let may_gain = (*LENGTHS.start() as u64..=MAX_KEY_BYTES).contains(&key.bytes);
        if key.type_name != "string" || !may_gain || key.name.len() > MAX_NAME_BYTES {
            return;
        }
        self.weight += key.weight;
        let mut hasher = DefaultHasher::new();
        (key.database, key.source, key.name).hash(&mut hasher);
        // Positive floats have the order of their bits.
        let rank = ((u64::MAX as f64 / hasher.finish() as f64).ln() / key.weight).to_bits();
        let Key { database, bytes, has_expiry, .. } = *key;
        let drawn = Drawn { name: key.name.into(), database, source: key.source.into(), bytes, has_expiry };
        self.lowest_bytes += bytes;
        self.lowest_bytes -= self.lowest.insert(rank, drawn).map_or(0, |again| again.bytes);
        while (self.lowest.len() > MAX_STRINGS || self.lowest_bytes > MAX_BYTES)
            && let Some((_, dropped)) = self.lowest.pop_last()
        {
            self.lowest_bytes -= dropped.bytes;
        }
    }

    /// Returns the further memory that Balas would save if all `nodes` compressed. Adds to `hits` what this adds to
    /// `keyspace_hits`.
    pub(super) fn saving(
        &self,
        nodes: &[(&Address, Info)],
        auth: &Auth,
        hits: &mut u64,
    ) -> Result<u64, ClientError> {
        let mut estimator = Estimator::new(0);
        for (address, info) in nodes.iter().filter(|(_, info)| info.number("compression_enabled") != Some(1))
        {
            let source = client::printable(address.to_string());
            let mut own = Vec::from_iter(self.lowest.values().filter(|drawn| drawn.source == source));
            if own.is_empty() {
                continue;
            }
            own.sort_by_key(|drawn| drawn.database);
            let (mut client, mut database) = (connect(address, auth, info)?, 0);
            for round in
                own.chunk_by(|a, b| a.database == b.database).flat_map(|all| all.chunks(STRINGS_PER_ROUND))
            {
                if std::mem::replace(&mut database, round[0].database) != database {
                    client.call(&["SELECT", &database.to_string()])?;
                }
                read(&mut client, round, &mut estimator)?;
                *hits += if can_peek(info) { 0 } else { round.len() as u64 };
            }
        }
        Ok((estimator.finish().saved_bytes() as f64 * self.weight / self.lowest.len().max(1) as f64) as u64)
    }
}

fn can_peek(info: &Info) -> bool {
    info.number("compression_enabled").is_some()
}

/// Returns a connection whose reads are no uses of keys, as far as the server allows.
fn connect(address: &Address, auth: &Auth, info: &Info) -> Result<Client, ClientError> {
    let mut client = Client::connect(address, auth)?;
    if info.is_in_cluster() && !info.is_master() {
        client.call(&["READONLY"])?;
    }
    let is_old = ["5.", "6.", "7.0."].iter().any(|old| info.text("redis_version").starts_with(old));
    if can_peek(info) {
        client.call(&["CLIENT", "CAPA", "balas-peek"])?;
    } else if !is_old {
        client.call(&["CLIENT", "NO-TOUCH", "ON"])?;
    }
    Ok(client)
}

fn read(client: &mut Client, keys: &[&Drawn], estimator: &mut Estimator) -> Result<(), ClientError> {
    // One byte more shows that a string is too long.
    let (connection, last) = (client.connection(), LENGTHS.end().to_string());
    keys.iter().for_each(|key| connection.queue(&[&b"GETRANGE"[..], &key.name, b"0", last.as_bytes()]));
    connection.flush()?;
    for key in keys {
        let reply: Value = connection.reply()?;
        match reply.error().map(ClientError::Reply) {
            // The key has changed or moved meanwhile.
            Some(error) if ["WRONGTYPE", "MOVED", "ASK"].contains(&error.code()) => {}
            Some(error) => return Err(error),
            None => estimator.add(
                &key.name,
                key.has_expiry,
                &ValueRef::String(reply.bytes().unwrap_or_default().into()),
            ),
        }
    }
    Ok(())
}
