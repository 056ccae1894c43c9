//! Asks each master how much memory the keys will need there, by restoring [a sample of each kind](records::SampledKinds)
//! inside a script.
//!
//! The script reads `used_memory`, because MEMORY USAGE is off by a factor of up to six in Redis.

use super::RestoreJob;
use super::clear::wait_until_freed;
use super::target::TargetMaster;
use client::printable;
use keyspace::Type;
use keyspace::types::LARGE_BYTES;
use persistence::rdb::TargetServer;
use protocol::Slot;
use records::{SampledKind, ValueSample};
use std::io::Read;
use survey::Error;

const SCRIPT: &[u8] = include_bytes!("calibration.lua");
/// The largest base size of one script's values, which bounds its duration. Lists and streams load quickly, and their
/// first elements are not typical of the whole.
const PROBE_BYTES_MAX: u64 = 2 << 20;
pub(super) const LONG_PROBE_BYTES_MAX: u64 = 16 << 20;
const PROBE_BYTES_MIN: u64 = 16 << 10;
/// How often the script runs for each kind.
const ROUNDS: usize = 4;

/// The memory that the keys need on one master, without its key tables.
#[derive(Default)]
pub(super) struct KeyMemory {
    pub likely_bytes: u64,
    /// A lower bound. It counts only the contents of the keys that were not measured.
    pub least_bytes: u64,
    /// Why the result is rough, if more than a sixteenth of the keys' size was not measured.
    pub doubt: Option<String>,
}

/// Measures the keys, trying values with a base size of up to `limit_bytes` at a time. An error is the reason not to ask.
pub(super) fn measure(
    master: &mut TargetMaster,
    job: &RestoreJob,
    limit_bytes: Result<u64, &str>,
) -> Result<KeyMemory, Error> {
    let (mut memory, mut unmeasured_bytes) = (KeyMemory::default(), 0_u64);
    for kind in &job.contents.kinds.0 {
        let bytes = kind.base_bytes_in(&master.slots);
        let ratio = match limit_bytes {
            _ if bytes == 0 || has_base_size(kind, master.recipient) => Ok(1.0),
            Ok(limit_bytes) => probe(master, job, kind, limit_bytes)?,
            Err(reason) => Err(reason.to_owned()),
        };
        let [likely, least] = ratio.clone().map_or([1.0, kind.least_ratio()], |ratio| [ratio; 2]);
        memory.likely_bytes = memory.likely_bytes.saturating_add((bytes as f64 * likely) as u64);
        memory.least_bytes = memory.least_bytes.saturating_add((bytes as f64 * least) as u64);
        if let Err(reason) = ratio {
            unmeasured_bytes = unmeasured_bytes.saturating_add(bytes);
            memory.doubt = Some(reason);
        }
    }
    memory.doubt.take_if(|_| unmeasured_bytes <= memory.likely_bytes / 16);
    Ok(memory)
}

/// Whether no setting affects the size: a long string is one block everywhere, and Balas has one form for each module type.
fn has_base_size(kind: &SampledKind, server: TargetServer) -> bool {
    let is_string = kind.form.value_type() == Some(Type::String);
    match server {
        TargetServer::Balas => is_string || kind.form.optional_type().is_some(),
        TargetServer::Stock(_) => is_string && kind.samples[0].base_bytes >= LARGE_BYTES as u64,
    }
}

/// Returns the multiple of its base size that a kind needs, or the reason why it is unknown.
fn probe(
    master: &mut TargetMaster,
    job: &RestoreJob,
    kind: &SampledKind,
    limit_bytes: u64,
) -> Result<Result<f64, String>, Error> {
    if limit_bytes < PROBE_BYTES_MIN {
        return Ok(Err("it is full, and would evict keys".into()));
    }
    let is_long = matches!(kind.form.value_type(), Some(Type::List | Type::Stream));
    let limit_bytes = limit_bytes.min(if is_long { LONG_PROBE_BYTES_MAX } else { PROBE_BYTES_MAX });
    let tag =
        (0_u32..).map(|n| format!("{{{n:x}}}")).find(|tag| master.slots.contains(Slot::of(tag.as_bytes())));
    // A name has the length of the real one, if that leaves room for the tag and a number.
    let name = |number: usize, len: usize| {
        let start = format!("{}{number:03x}", tag.as_deref().unwrap_or(""));
        Vec::from_iter(start.bytes().chain(":balas:probe".bytes().cycle()).take(len.max(start.len())))
    };
    let (mut names, mut values, mut base_bytes) = (Vec::new(), Vec::new(), 0);
    for sample in &kind.samples {
        let Some((payload, bytes)) = payload(job, kind, sample, master.recipient, limit_bytes) else {
            continue;
        };
        names.push(name(names.len(), sample.key_len));
        values.extend([if sample.has_expiry { "86400000" } else { "0" }.into(), payload]);
        base_bytes += bytes;
        if base_bytes + sample.base_bytes > limit_bytes {
            break;
        }
    }
    if names.is_empty() {
        return Ok(Err(format!("values such as '{}' are too large to try", printable(&kind.key))));
    }
    names.extend((names.len()..2 * names.len()).map(|number| name(number, 20)));
    let command =
        [vec![b"EVAL".to_vec(), SCRIPT.to_vec(), names.len().to_string().into()], names, values].concat();
    let mut results = [0; ROUNDS];
    for bytes in &mut results {
        wait_until_freed(master)?;
        match master.client.request(&command) {
            Err(error) if !error.cause.code().is_empty() => {
                return Ok(Err(format!("it rejects the script that tries them ({})", error.cause)));
            }
            reply => *bytes = reply?.integer().unwrap_or(0),
        }
    }
    Ok(Ok(typical_bytes(results) as f64 / base_bytes as f64))
}

/// Returns the median of the rounds after the first, which also allocates the statistics of its commands. Any later
/// round can be off as well, because latency histograms grow, and other threads allocate and free memory.
fn typical_bytes([_, mut later @ ..]: [i64; ROUNDS]) -> i64 {
    later.sort_unstable();
    later[later.len() / 2].max(0)
}

/// Returns the payload and the base size of a sample, or of its first elements if it exceeds `limit_bytes`.
fn payload(
    job: &RestoreJob,
    kind: &SampledKind,
    sample: &ValueSample,
    server: TargetServer,
    limit_bytes: u64,
) -> Option<(Vec<u8>, u64)> {
    let mut value: Box<dyn Read> = match &sample.value {
        Some(value) => Box::new(&value[..]),
        None => job.archive.files[sample.file].section(sample.range.clone()),
    };
    if sample.base_bytes > limit_bytes {
        let part = kind.form.first_part(&mut value, limit_bytes / 2).filter(|_| sample.is_uniform)?;
        let bytes = part.memory_bytes() as u64;
        return server.payload(&part).filter(|_| bytes <= 2 * limit_bytes).map(|payload| (payload, bytes));
    }
    let (mut bytes, mut payload) = (Vec::new(), Vec::new());
    value.read_to_end(&mut bytes).ok()?;
    kind.form.append_payload_for(server, &mut payload, &bytes, &sample.supplement).ok()?;
    Some((payload, sample.base_bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_disturbed_round_does_not_change_the_result() {
        for round in 0..ROUNDS {
            for error in [-32_768, 32_768] {
                let mut results = [63_136, 35_872, 35_872, 35_872];
                results[round] += error;
                assert_eq!(typical_bytes(results), 35_872, "{results:?}");
            }
        }
    }
}
