//! Loads the recorded data with `balas restore`, and compares the final data with `balas diff`.

use crate::batch::Batch;
use crate::judge::{Judge, ask_each};
use crate::recording::{DATA, Manifest};
use crate::report::DataDifference;
use crate::servers::Servers;
use client::printable_lines;
use common::clock::unix_ms;
use common::{Error, table};
use config::container::ProcessCgroups;
use platform::kernel_file::MEMORY_INFO;
use serde::Deserialize;
use std::collections::HashSet;
use std::path::Path;
use std::process::Output;

/// The number of differences that each comparison can tell apart.
const LISTED_MAX: usize = 200_000;
const KEYS_PER_REQUEST: usize = 512;
/// A low estimate of how fast the three servers are loaded. TTLs are extended by the time that this takes.
const LOADED_BYTES_PER_MS: u64 = 5000;

/// The output of `balas diff --json`.
#[derive(Deserialize)]
struct Diff {
    equal_keys: u64,
    difference_count: usize,
    differences: Vec<Listed>,
    not_compared: Vec<Gap>,
}

#[derive(Deserialize)]
struct Listed {
    what: String,
    kind: String,
    db: Option<u64>,
    name: String,
    name_hex: String,
    text: String,
}

#[derive(Deserialize)]
struct Gap {
    text: String,
}

fn failure(action: &str, output: &Output) -> Error {
    let reason = printable_lines(&output.stderr);
    Error::Usage(format!("cannot {action}: {}", reason.trim().trim_start_matches("balas: ")))
}

fn backup_bytes(backup: &Path) -> Result<u64, Error> {
    let files =
        std::fs::read_dir(backup).map_err(|error| Error::file("read the recording", backup, error))?;
    Ok(files.flatten().filter_map(|file| Some(file.metadata().ok()?.len())).sum())
}

/// Fails if three copies of the data cannot fit, because the kernel would then kill some process, perhaps the source.
pub(crate) fn check_memory(directory: &Path, manifest: &Manifest) -> Result<(), Error> {
    let needed =
        backup_bytes(&directory.join(DATA))?.max(manifest.dataset_bytes.unwrap_or(0)).saturating_mul(3);
    let groups = ProcessCgroups::own().limited_groups().unwrap_or_default().into_iter();
    let of_groups = groups.map(|group| group.limit_bytes.saturating_sub(group.occupied_bytes));
    match of_groups.chain(MEMORY_INFO.bytes("MemAvailable:")).min() {
        Some(free) if free < needed => Err(Error::Usage(format!(
            "the replay needs at least {} of memory for three copies of the data, but only {} is free. Copy the \
             recording to a larger machine",
            table::bytes(needed),
            table::bytes(free)
        ))),
        _ => Ok(()),
    }
}

/// Loads a backup into all servers. Keys get the TTLs that they had at `saved_unix_ms`. Returns the warnings for Balas.
pub(crate) fn load(servers: &Servers<'_>, backup: &Path, saved_unix_ms: u64) -> Result<Vec<String>, Error> {
    let delay_ms =
        (unix_ms().saturating_sub(saved_unix_ms) + backup_bytes(backup)? / LOADED_BYTES_PER_MS).to_string();
    let mut warnings = Vec::new();
    for server in &servers.all {
        let address = server.tool.address().to_string();
        let output = servers.run_tool("restore", |restore| {
            restore
                .args(["--yes", "--postpone-expiry", &delay_ms])
                .arg(Path::new(".").join(backup))
                .arg(address)
        })?;
        if !output.status.success() {
            return Err(failure(&format!("load the recorded data into {}", server.name), &output));
        }
        let stderr = printable_lines(&output.stderr);
        warnings.extend(stderr.lines().filter_map(|line| line.strip_prefix("Warning: ")).map(str::to_owned));
    }
    warnings.sort();
    warnings.dedup();
    Ok(warnings)
}

/// Compares the first reference with another server.
fn diff(judge: &Judge<'_>, other: usize) -> Result<Diff, Error> {
    let addresses = [0, other].map(|at| judge.servers.all[at].tool.address().to_string());
    let output = judge.servers.run_tool("diff", |diff| {
        let limits = ["--limit", &LISTED_MAX.to_string(), "--ttl-tolerance", &judge.tolerance_ms.to_string()];
        diff.arg("--json").args(limits).args(addresses)
    })?;
    serde_json::from_slice(&output.stdout).map_err(|_| failure("compare the data", &output))
}

/// Adds the differences in the data to the report, except those that the second reference has too.
pub(crate) fn compare(judge: &mut Judge<'_>) -> Result<(), Error> {
    // A copied key that still exists is not covered, even if it is equal.
    let (mut copied, first) = (HashSet::new(), &mut judge.servers.all[0]);
    for keys in Vec::from_iter(judge.copied.drain()).chunks(KEYS_PER_REQUEST) {
        let counts = ask_each(first, keys, &["EXISTS"]).map_err(|error| first.error(error))?;
        copied.extend(
            keys.iter()
                .zip(counts)
                .filter(|(_, count)| count.integer() == Some(1))
                .map(|(key, _)| key.clone()),
        );
    }
    let (of_balas, of_second) = (diff(judge, 1)?, diff(judge, 2)?);
    let expired = judge.run(&Batch::default())?;
    let data = &mut judge.report.data;
    let key_of = |listed: &Listed| listed.db.zip(base16ct::lower::decode_vec(&listed.name_hex).ok());
    of_balas.differences.iter().filter_map(key_of).for_each(|key| _ = copied.remove(&key));
    data.not_comparable_keys = copied.len() as u64;
    data.equal_keys = of_balas.equal_keys.saturating_sub(data.not_comparable_keys);
    data.not_compared.extend(of_balas.not_compared.into_iter().map(|gap| gap.text));
    if of_second.difference_count > LISTED_MAX {
        data.not_compared
            .push(format!("the data, because the two references differ in over {LISTED_MAX} keys"));
        return Ok(());
    }
    if of_balas.difference_count > LISTED_MAX {
        data.not_compared.push(format!("the keys after the first {LISTED_MAX} that differ"));
    }
    let noise: HashSet<_> =
        of_second.differences.iter().map(|listed| (listed.db, &listed.name_hex)).collect();
    for listed in of_balas.differences {
        let key = key_of(&listed);
        let Listed { what, kind, db, name, name_hex, text } = listed;
        if noise.contains(&(db, &name_hex))
            || key.is_some_and(|key| expired.contains(&key) || judge.abandoned.contains(&key))
        {
            data.not_comparable_keys += 1;
        } else {
            data.add(DataDifference {
                what,
                db,
                name,
                kind,
                text: format!("{text} (A is the reference, B is Balas)"),
            });
        }
    }
    Ok(())
}
