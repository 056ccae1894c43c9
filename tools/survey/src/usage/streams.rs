//! Estimates what `value-compression all` would save on the streams of running nodes. It rebuilds a few nodes of each
//! sampled stream from their entries, with the default limits, and compresses them as a server would.

use super::peek::{SampledKeyRef, ValueReader, ValueSources, byte_pairs};
use super::sums::SampledKey;
use client::{ClientError, Value};
use keyspace::compression::{LENGTHS, ReservoirSample};
use keyspace::types::EncodingLimits;
use keyspace::types::stream::{StreamId, StreamValue, XaddIdSpec};

/// The number of streams in the sample. About as many further nodes are read from the largest of them.
const STREAMS: usize = 256;
const MAX_NODES_PER_STREAM: usize = 32;
/// A smaller stream has no interior node.
const MIN_STREAM_BYTES: u64 = 1024;

/// A sample of the streams of all nodes, weighted by size.
pub(super) struct StreamSample {
    streams: ReservoirSample<SampledKeyRef>,
    total_bytes: f64,
}

impl Default for StreamSample {
    fn default() -> StreamSample {
        StreamSample { streams: ReservoirSample::new(STREAMS), total_bytes: 0.0 }
    }
}

fn weighted_bytes(key: &SampledKeyRef) -> f64 {
    key.weight * key.bytes as f64
}

impl StreamSample {
    pub(super) fn add(&mut self, key: &SampledKey<'_>) {
        if key.bytes >= MIN_STREAM_BYTES {
            let stream = SampledKeyRef::of(key);
            self.total_bytes += weighted_bytes(&stream);
            self.streams.add((key.database, key.name), weighted_bytes(&stream), 1, || stream);
        }
    }

    /// Returns the memory that Balas would save on the streams of `sources`.
    pub(super) fn saving_bytes(&self, sources: &mut ValueSources<'_>) -> Result<u64, ClientError> {
        let keys = Vec::from_iter(self.streams.items());
        let keys_like = |key: &SampledKeyRef| key.weight / self.streams.probability(weighted_bytes(key));
        let mut saved_bytes = 0.0;
        sources.read(&keys, |reader, keys| {
            for (_, key) in keys {
                let nodes = (STREAMS as f64 * key.bytes as f64 / self.total_bytes) as usize;
                saved_bytes += keys_like(key) * saving_of(reader, key, nodes.clamp(1, MAX_NODES_PER_STREAM))?;
            }
            Ok(())
        })?;
        // The total size of all streams is known, so apply the sample's savings ratio to that total.
        let sampled_bytes: f64 = keys.iter().map(|key| keys_like(key) * key.bytes as f64).sum();
        Ok((saved_bytes * self.total_bytes / sampled_bytes.max(1.0)) as u64)
    }
}

/// Returns the bytes that one stream would save, judging by this many `nodes` at even intervals of time.
fn saving_of(reader: &mut ValueReader<'_>, key: &SampledKeyRef, nodes: usize) -> Result<f64, ClientError> {
    let len = reader.ask([[&b"XLEN"[..], &key.name]])?[0].integer().unwrap_or(0).max(0) as usize;
    if len < 3 || key.bytes / len > *LENGTHS.end() {
        return Ok(0.0);
    }
    let mut end_ms = |command: &[u8], from: &[u8], to: &[u8]| {
        let reply = reader.ask([[command, &key.name, from, to, b"COUNT", b"1"]])?;
        Ok::<_, ClientError>(reply[0].items().first().and_then(id_of).map_or(0, |id| id.ms))
    };
    let (first_ms, last_ms) = (end_ms(b"XRANGE", b"-", b"+")?, end_ms(b"XREVRANGE", b"+", b"-")?);
    let step_ms = last_ms.saturating_sub(first_ms) / nodes as u64;
    let (mut full_nodes, mut entries, mut saved_bytes) = (0, 0, 0);
    for number in 0..nodes as u64 {
        let start = StreamId { ms: first_ms + number * step_ms, seq: 0 };
        if let Some(stream) = read_node(reader, &key.name, start, key.bytes / len)? {
            full_nodes += 1;
            entries += stream.len() - 1;
            saved_bytes += stream.possible_saving_per_node_bytes();
        }
    }
    let interior_nodes = (len * full_nodes).div_ceil(entries.max(1)).saturating_sub(2);
    Ok(interior_nodes as f64 * saved_bytes as f64 / full_nodes.max(1) as f64)
}

/// Returns a stream with one full node of the entries from `start`, and one more entry. `None` if there are too few.
fn read_node(
    reader: &mut ValueReader<'_>,
    key: &[u8],
    start: StreamId,
    entry_bytes: usize,
) -> Result<Option<StreamValue>, ClientError> {
    let (mut stream, limits) = (StreamValue::new(), EncodingLimits::default());
    // Ask for about one node at a time, so that a full server evicts nothing for the reply.
    let count = (limits.stream_node_max_bytes / entry_bytes.max(1)).min(limits.stream_node_max_entries) + 1;
    let (count, mut from) = (count.to_string(), format!("{}-{}", start.ms, start.seq));
    loop {
        let reply = reader.ask([[&b"XRANGE"[..], key, from.as_bytes(), b"+", b"COUNT", count.as_bytes()]])?;
        let len_before = stream.len();
        for entry in reply[0].items() {
            let (Some(id), Some(fields)) = (id_of(entry), entry.items().get(1)) else { return Ok(None) };
            if stream.append(XaddIdSpec::Exact(id), &byte_pairs(fields), 0, &limits).is_err() {
                return Ok(None);
            }
            if stream.node_count() > 1 {
                return Ok(Some(stream));
            }
            from = format!("{}-{}", id.ms, id.seq.saturating_add(1));
        }
        if stream.len() == len_before {
            return Ok(None);
        }
    }
}

fn id_of(entry: &Value) -> Option<StreamId> {
    StreamId::parse(entry.items().first()?.bytes()?, 0)
}
