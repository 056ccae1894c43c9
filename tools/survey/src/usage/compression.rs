//! Estimates what `value-compression` would save on running nodes, by reading some of the sampled strings.

use super::sums::SampledKey;
use client::{Address, Client, ClientError, ConnectConfig, InfoReply, Value};
use keyspace::compression::{LENGTHS, SavingsEstimator, StringMetadata};

/// Keys that use more memory than this are skipped, because their values must be longer than the compressible range,
/// [`LENGTHS`].
const MAX_KEY_BYTES: u64 = 2 * *LENGTHS.end() as u64;
/// Keys with longer names than this are skipped. `SCAN ... USAGE` truncates long names, and a key cannot be read by a
/// truncated name.
const MAX_NAME_BYTES: usize = 1000;
/// The maximum total size of the strings read in one pipeline. A larger string is read on its own. Replies that
/// overflow Redis' fixed 16 KB buffer use extra memory, which could trigger evictions before the next command.
const ROUND_BYTES: usize = 16 * 1024;

struct SampledKeyRef {
    name: Vec<u8>,
    database: u64,
    source: String,
    bytes: usize,
}

/// A sample of the strings of all nodes.
#[derive(Default)]
pub(super) struct StringSample(SavingsEstimator<SampledKeyRef>);

impl StringSample {
    pub(super) fn add(&mut self, key: &SampledKey<'_>) {
        let may_gain = (*LENGTHS.start() as u64..=MAX_KEY_BYTES).contains(&key.bytes);
        if key.type_name != "string" || !may_gain || key.name.len() > MAX_NAME_BYTES {
            return;
        }
        let database = key.database;
        let bytes = key.bytes as usize;
        let string =
            StringMetadata { key_len: key.name.len(), expires: key.has_expiry, bytes, weight: key.weight };
        let drawn = || SampledKeyRef { name: key.name.into(), database, source: key.source.into(), bytes };
        self.0.add((database, key.name), string, drawn);
    }

    /// Returns the additional memory that Balas would save if all `nodes` used compression. Adds the `keyspace_hits`
    /// caused by our reads to `hits`.
    pub(super) fn saving(
        &self,
        nodes: &[(&Address, InfoReply)],
        auth: &ConnectConfig,
        hits: &mut u64,
    ) -> Result<u64, ClientError> {
        let uncompressed =
            Vec::from_iter(nodes.iter().filter(|(_, info)| info.number("compression_enabled") != Some(1)));
        self.0.read_saved_bytes(uncompressed.len(), |keys, take| {
            for (address, info) in &uncompressed {
                let source = client::printable(address.to_string());
                let mut own =
                    Vec::from_iter(keys.iter().copied().enumerate().filter(|(_, key)| key.source == source));
                if !own.is_empty() {
                    own.sort_by_key(|(_, key)| key.database);
                    read_in_rounds(&mut connect(address, auth, info)?, &own, take)?;
                    *hits += if can_peek(info) { 0 } else { own.len() as u64 };
                }
            }
            Ok(())
        })
    }
}

fn can_peek(info: &InfoReply) -> bool {
    info.number("compression_enabled").is_some()
}

/// Opens a connection whose reads do not update the keys' LRU or LFU data, if the server supports that.
fn connect(address: &Address, auth: &ConnectConfig, info: &InfoReply) -> Result<Client, ClientError> {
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

/// Reads the strings in small pipelines, and passes each key's index and value to `take`.
fn read_in_rounds(
    client: &mut Client,
    mut keys: &[(usize, &SampledKeyRef)],
    take: &mut dyn FnMut(usize, &[u8]),
) -> Result<(), ClientError> {
    let mut database = 0;
    while let [(_, first), others @ ..] = keys {
        if std::mem::replace(&mut database, first.database) != database {
            client.call(&["SELECT", &database.to_string()])?;
        }
        let mut bytes = first.bytes;
        let fitting = others.iter().take_while(|(_, key)| {
            bytes += key.bytes;
            key.database == database && bytes <= ROUND_BYTES
        });
        let (round, rest) = keys.split_at(1 + fitting.count());
        read(client, round, take)?;
        keys = rest;
    }
    Ok(())
}

fn read(
    client: &mut Client,
    keys: &[(usize, &SampledKeyRef)],
    take: &mut dyn FnMut(usize, &[u8]),
) -> Result<(), ClientError> {
    // Read one extra byte to detect strings that are too long.
    let connection = client.connection();
    let last = LENGTHS.end().to_string();
    keys.iter().for_each(|(_, key)| connection.queue(&[&b"GETRANGE"[..], &key.name, b"0", last.as_bytes()]));
    connection.flush()?;
    for (number, _) in keys {
        let reply: Value = connection.reply()?;
        match reply.error().map(ClientError::Reply) {
            // Skip a key that changed type or moved to another node after it was sampled.
            Some(error) if ["WRONGTYPE", "MOVED", "ASK"].contains(&error.code()) => {}
            Some(error) => return Err(error),
            None => take(*number, reply.bytes().unwrap_or_default()),
        }
    }
    Ok(())
}
