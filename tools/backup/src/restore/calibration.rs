//! Asks each master how much memory the keys will need there, with [a sample of each kind](records::SampledKinds).
//!
//! Balas answers RESTORE-STATE MEASURE without storing the samples. Other servers must restore them inside a script. That
//! counts as a write and can trigger a save, so it requires an approved plan. The script reads `used_memory`, because
//! MEMORY USAGE is off by a factor of up to six in Redis.

use super::RestoreJob;
use super::clear::wait_until_freed;
use super::target::TargetMaster;
use client::{NodeError, printable};
use common::Error;
use common::approval::PlanApproval;
use keyspace::Type;
use keyspace::types::LARGE_BYTES;
use persistence::rdb::TargetServer;
use protocol::Slot;
use records::{SampledKind, ValueSample};
use std::io::Read;

const SCRIPT: &[u8] = include_bytes!("calibration.lua");
/// The largest base size of one request's values, which bounds its duration. Lists and streams load quickly, and their
/// first elements are not typical of the whole.
const PROBE_BYTES_MAX: u64 = 2 << 20;
pub(super) const LONG_PROBE_BYTES_MAX: u64 = 16 << 20;
const PROBE_BYTES_MIN: u64 = 16 << 10;
/// How often each kind is measured.
const ROUNDS: usize = 4;

/// The memory that the keys need on one master, without its key tables.
#[derive(Default)]
pub(super) struct KeyMemory {
    pub likely_bytes: u64,
    /// A lower bound. It counts only the contents of the keys that were not measured.
    pub least_bytes: u64,
    /// An upper bound. It assumes the most wasteful settings for the keys that were not measured.
    pub most_bytes: u64,
    /// Why some keys were not measured. After approval, up to a sixteenth of the keys' size causes no doubt.
    pub doubt: Option<String>,
}

/// Measures the keys, trying values with a base size of up to `limit_bytes` at a time.
pub(super) fn measure(
    master: &mut TargetMaster,
    job: &RestoreJob,
    limit_bytes: u64,
    approval: Option<&PlanApproval>,
) -> Result<KeyMemory, Error> {
    let (mut memory, mut unmeasured_bytes) = (KeyMemory::default(), 0_u64);
    for kind in &job.contents.kinds.0 {
        let bytes = kind.base_bytes_in(&master.slots);
        let ratio = if bytes == 0 || has_base_size(kind, master.recipient) {
            Ok(1.0)
        } else {
            probe(master, job, kind, limit_bytes, approval)?
        };
        let ratios = ratio.clone().map_or([1.0, kind.least_ratio(), kind.most_ratio()], |ratio| [ratio; 3]);
        let sums = [&mut memory.likely_bytes, &mut memory.least_bytes, &mut memory.most_bytes];
        for (sum, ratio) in sums.into_iter().zip(ratios) {
            *sum = sum.saturating_add((bytes as f64 * ratio) as u64);
        }
        if let Err(reason) = ratio {
            unmeasured_bytes = unmeasured_bytes.saturating_add(bytes);
            memory.doubt = Some(reason);
        }
    }
    memory.doubt.take_if(|_| approval.is_some() && unmeasured_bytes <= memory.likely_bytes / 16);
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
    approval: Option<&PlanApproval>,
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
    let mut measured = Err("that writes sample keys, which waits until the plan is approved".into());
    if master.has_state() {
        let samples =
            names.iter().zip(values.chunks(2)).flat_map(|(name, value)| [name, &value[0], &value[1]]);
        let words = [&b"RESTORE-STATE"[..], b"MEASURE"].into_iter().chain(samples.map(Vec::as_slice));
        measured = ask(master, &Vec::from_iter(words))?.or(measured);
    }
    if measured.is_err() && approval.is_some() {
        names.extend((names.len()..2 * names.len()).map(|number| name(number, 20)));
        let count = names.len().to_string();
        let words = [b"EVAL", SCRIPT, count.as_bytes()]
            .into_iter()
            .chain(names.iter().chain(&values).map(Vec::as_slice));
        measured = ask(master, &Vec::from_iter(words))?;
    }
    Ok(measured.map(|bytes| bytes as f64 / base_bytes as f64))
}

/// Returns the typical result of a command that measures samples, or the reason why there is none.
fn ask(master: &mut TargetMaster, command: &[&[u8]]) -> Result<Result<i64, String>, Error> {
    let mut results = [0; ROUNDS];
    for bytes in &mut results {
        wait_until_freed(master)?;
        match master.client.ask(command)? {
            Err(refusal) => {
                return Ok(Err(format!("it rejects the samples ({})", NodeError::from(refusal).cause)));
            }
            Ok(reply) => *bytes = reply.integer().unwrap_or(0),
        }
    }
    Ok(Ok(typical_bytes(results)))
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
