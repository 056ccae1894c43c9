//! Connections that read the values of sampled keys without affecting eviction.

use super::sums::SampledKey;
use crate::compression::mode_of;
use client::{Address, Client, ClientError, ConnectConfig, InfoReply, Value};

/// Keys with longer names than this are skipped. `SCAN ... USAGE` truncates long names, and a key cannot be read by a
/// truncated name.
pub(super) const MAX_NAME_BYTES: usize = 1000;

pub(super) struct SampledKeyRef {
    pub name: Vec<u8>,
    pub database: u64,
    source: String,
    pub bytes: usize,
    pub weight: f64,
}

impl SampledKeyRef {
    pub(super) fn of(key: &SampledKey<'_>) -> SampledKeyRef {
        let SampledKey { name, database, source, bytes, weight, .. } = *key;
        SampledKeyRef { name: name.into(), database, source: source.into(), bytes: bytes as usize, weight }
    }
}

/// Sampled keys, each with its index in the sample.
pub(super) type NumberedKeys<'k> = [(usize, &'k SampledKeyRef)];

/// The nodes whose values of one type are read.
pub(super) struct ValueSources<'a> {
    pub nodes: Vec<&'a (&'a Address, InfoReply)>,
    pub auth: &'a ConnectConfig,
    /// The `keyspace_hits` that the reads have caused.
    pub hits: &'a mut u64,
}

impl ValueSources<'_> {
    /// Calls `read` with the keys of each node and database. Skips the keys of other nodes.
    pub(super) fn read(
        &mut self,
        keys: &[&SampledKeyRef],
        mut read: impl FnMut(&mut ValueReader<'_>, &NumberedKeys<'_>) -> Result<(), ClientError>,
    ) -> Result<(), ClientError> {
        for (address, info) in &self.nodes {
            let source = client::printable(address.to_string());
            let mut own =
                Vec::from_iter(keys.iter().copied().enumerate().filter(|(_, key)| key.source == source));
            if own.is_empty() {
                continue;
            }
            own.sort_by_key(|(_, key)| key.database);
            let can_peek = mode_of(info).is_some();
            let client = connect(address, self.auth, info, can_peek)?;
            let mut reader = ValueReader { client, info, hits: (!can_peek).then_some(&mut *self.hits) };
            for keys in own.chunk_by(|(_, one), (_, next)| one.database == next.database) {
                if keys[0].1.database != 0 {
                    reader.client.call(&["SELECT", &keys[0].1.database.to_string()])?;
                }
                read(&mut reader, keys)?;
            }
        }
        Ok(())
    }
}

/// Opens a connection whose reads do not update the keys' LRU or LFU data, if the server supports that.
fn connect(
    address: &Address,
    auth: &ConnectConfig,
    info: &InfoReply,
    can_peek: bool,
) -> Result<Client, ClientError> {
    let mut client = Client::connect(address, auth)?;
    if info.is_in_cluster() && !info.is_master() {
        client.call(&["READONLY"])?;
    }
    let is_old = ["5.", "6.", "7.0."].iter().any(|old| info.text("redis_version").starts_with(old));
    if can_peek {
        client.call(&["CLIENT", "CAPA", "balas-peek"])?;
    } else if !is_old {
        client.call(&["CLIENT", "NO-TOUCH", "ON"])?;
    }
    Ok(client)
}

pub(super) struct ValueReader<'a> {
    client: Client,
    pub info: &'a InfoReply,
    /// Where to count the reads, if the node counts them as hits.
    hits: Option<&'a mut u64>,
}

impl ValueReader<'_> {
    /// Sends the commands in one pipeline. The reply is null for a key that changed type or moved to another node after
    /// it was sampled.
    pub(super) fn ask<'w, C: AsRef<[&'w [u8]]>>(
        &mut self,
        commands: impl IntoIterator<Item = C>,
    ) -> Result<Vec<Value>, ClientError> {
        let connection = self.client.connection();
        let mut count = 0;
        for command in commands {
            connection.queue(command.as_ref());
            count += 1;
        }
        connection.flush()?;
        self.hits.iter_mut().for_each(|hits| **hits += count);
        let receive = |_| {
            let reply = connection.reply()?;
            match reply.error().map(ClientError::Reply) {
                Some(error) if ["WRONGTYPE", "MOVED", "ASK"].contains(&error.code()) => Ok(Value::Null),
                Some(error) => Err(error),
                None => Ok(reply),
            }
        };
        (0..count).map(receive).collect()
    }
}

/// Returns the fields and values of a hash or a stream entry.
pub(super) fn byte_pairs(reply: &Value) -> Vec<(&[u8], &[u8])> {
    client::pairs(reply).filter_map(|(name, value)| name.bytes().zip(value.bytes())).collect()
}
