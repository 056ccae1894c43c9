//! Estimates the memory usage of every key in a backup or in RDB files.

use crate::args::memory::MemoryArgs;
use backup::args::WAIT_S;
use backup::{RdbRecord, StorageLocation, check_value};
use client::printable;
use common::{Error, progress};
use keyspace::compression::{CompressedType, CompressionMode, SavingsEstimator};
use survey::usage::{CompressionSavings, MemoryReport, SampledKey, UsageAccumulator};

/// The memory overhead of a key's expiration time.
const EXPIRY_BYTES: u64 = 8;

pub(super) fn measure(args: &MemoryArgs) -> Result<MemoryReport, Error> {
    let sources = args.sources.iter().map(|path| StorageLocation::parse(path, args.storage, WAIT_S));
    let archive =
        backup::open(&sources.collect::<Result<Vec<_>, _>>()?, args.latest, args.series.as_deref())?;
    let mut tally = UsageAccumulator::new(&args.separators);
    let (mut strings, mut hashes) = (SavingsEstimator::default(), SavingsEstimator::default());
    let mut stream_bytes = 0;
    let bar = progress::of_bytes("reading", archive.bytes());
    for file in &archive.files {
        let source = &printable(file.path.display().to_string());
        file.read(&mut bar.wrap_read(file.whole()), |record| {
            if let RdbRecord::Key(key) = record
                && let Some(facts) = check_value(file, &key)?
            {
                let has_expiry = key.raw.expire_at_ms.is_some();
                let name = &key.raw.key;
                key.raw.with_compressible(CompressionMode::All, |layout, text| {
                    let estimator =
                        if layout.of == CompressedType::String { &mut strings } else { &mut hashes };
                    estimator.add_text((key.db, name), layout, text)
                })?;
                stream_bytes += facts.stream_saving_bytes();
                tally.add(&SampledKey {
                    name,
                    type_name: key.raw.form.value_type().map_or("other", |known| known.name()),
                    bytes: facts.memory_bytes.saturating_add(u64::from(has_expiry) * EXPIRY_BYTES),
                    has_expiry,
                    database: key.db,
                    source,
                    weight: 1.0,
                });
            }
            Ok(())
        })?;
    }
    let method = "Every key was counted, including keys that have since expired. Sizes are estimates of what Balas would use.";
    let (string_bytes, net) =
        (strings.saved_bytes(), |bytes| CompressionSavings::net_bytes(bytes, archive.files.len()));
    let compression = CompressionSavings {
        saved_bytes: 0,
        possible_saving_bytes: Some(net(string_bytes)),
        possible_saving_with_all_bytes: Some(net(string_bytes + hashes.saved_bytes()) + stream_bytes),
    };
    Ok(MemoryReport {
        notes: vec![archive.description(), method.to_owned()],
        compression,
        ..tally.finish(Some(0))
    })
}
