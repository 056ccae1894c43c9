//! Estimates what each value of `value-compression` would save on running nodes.

use super::peek::{MAX_NAME_BYTES, ValueSources};
use super::report::CompressionSavings;
use super::streams::StreamSample;
use super::sums::SampledKey;
use super::texts::TextSample;
use crate::compression::{CompressionMode, mode_of};
use client::{Address, ConnectConfig, InfoReply};
use keyspace::compression::CompressedType;

/// Samples of the compressible keys of all nodes.
pub(super) struct ValueSamples {
    strings: TextSample,
    hashes: TextSample,
    streams: StreamSample,
}

impl Default for ValueSamples {
    fn default() -> ValueSamples {
        ValueSamples {
            strings: TextSample::new(CompressedType::String),
            hashes: TextSample::new(CompressedType::Hash),
            streams: StreamSample::default(),
        }
    }
}

impl ValueSamples {
    pub(super) fn add(&mut self, key: &SampledKey<'_>) {
        match key.type_name {
            _ if key.name.len() > MAX_NAME_BYTES => {}
            "string" => self.strings.add(key),
            "hash" => self.hashes.add(key),
            "stream" => self.streams.add(key),
            _ => {}
        }
    }

    /// Sets the possible savings, by reading from the `nodes` that do not compress a type yet. Returns a note if one of
    /// them is unknown. Adds the `keyspace_hits` caused by the reads to `hits`.
    pub(super) fn estimate(
        &self,
        savings: &mut CompressionSavings,
        nodes: &[(&Address, InfoReply)],
        auth: &ConnectConfig,
        hits: &mut u64,
    ) -> Result<(), String> {
        let below = |mode| Vec::from_iter(nodes.iter().filter(|(_, info)| mode_of(info) < Some(mode)));
        let new_nodes = below(CompressionMode::Strings).len();
        let sources = &mut ValueSources { nodes: below(CompressionMode::Strings), auth, hits };
        let string_bytes = (self.strings.saving_bytes(sources))
            .map_err(|error| format!("The savings from value-compression are unknown: {error}"))?;
        savings.possible_saving_bytes = Some(CompressionSavings::net_bytes(string_bytes, new_nodes));

        let unknown = |error| format!("The savings from value-compression all are unknown: {error}");
        let sources = &mut ValueSources { nodes: below(CompressionMode::All), auth, hits };
        let hash_bytes = self.hashes.saving_bytes(sources).map_err(unknown)?;
        let text_bytes = CompressionSavings::net_bytes(string_bytes + hash_bytes, new_nodes);
        let stream_bytes = self.streams.saving_bytes(sources).map_err(unknown)?;
        savings.possible_saving_with_all_bytes = Some(text_bytes + stream_bytes);
        Ok(())
    }
}
