//! Loads the recorded data with `balas restore`, and compares the final data with `balas diff`.

use crate::batch::Batch;
use crate::judge::Judge;
use crate::report::DataDifference;
use crate::servers::Servers;
use client::printable_lines;
use common::Error;
use common::clock::unix_ms;
use serde::Deserialize;
use std::collections::HashSet;
use std::path::Path;
use std::process::Output;

/// The number of differences that each comparison can tell apart.
const LISTED_MAX: usize = 200_000;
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

/// Loads a backup into all servers. Keys get the TTLs that they had at `saved_unix_ms`. Returns the warnings for Balas.
pub(crate) fn load(servers: &Servers<'_>, backup: &Path, saved_unix_ms: u64) -> Result<Vec<String>, Error> {
    let files =
        std::fs::read_dir(backup).map_err(|error| Error::file("read the recording", backup, error))?;
    let bytes: u64 = files.flatten().filter_map(|file| Some(file.metadata().ok()?.len())).sum();
    let delay_ms = (unix_ms().saturating_sub(saved_unix_ms) + bytes / LOADED_BYTES_PER_MS).to_string();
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
    let (of_balas, of_second) = (diff(judge, 1)?, diff(judge, 2)?);
    let expired = judge.run(&Batch::default())?;
    let data = &mut judge.report.data;
    data.equal_keys = of_balas.equal_keys;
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
    for Listed { what, kind, db, name, name_hex, text } in of_balas.differences {
        let key = db.zip(base16ct::lower::decode_vec(&name_hex).ok());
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
