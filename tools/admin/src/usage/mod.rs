//! `balas memory`: reports which keys use the most memory on running nodes, or would do so if a backup were restored.

mod files;
mod text;

use crate::args::memory::MemoryArgs;
use client::{Address, printable};
use common::{Error, print_line, progress};
use survey::DeploymentSurvey;
use survey::usage::{MemoryReport, SamplingOptions, measure};

pub(crate) fn run(args: &MemoryArgs) -> Result<(), Error> {
    let report = match &args.node {
        Some(_) if args.latest => {
            return Err(Error::Usage("--latest requires a directory of backups".into()));
        }
        Some(seed) => of_deployment(seed, args)?,
        None => files::measure(args)?,
    };
    if args.json {
        print_line!("{}", serde_json::to_string(&report).expect("a report has a form in JSON"));
    } else {
        text::print(&report);
    }
    if report.errors.is_empty() {
        return Ok(());
    }
    Err(Error::Unhealthy(format!("the result is incomplete: {}", report.errors.join("; "))))
}

fn of_deployment(seed: &Address, args: &MemoryArgs) -> Result<MemoryReport, Error> {
    let logins = args.login.load()?;
    let (mut overview, doubt) =
        DeploymentSurvey::read(seed, &logins, survey::Needs::OVERVIEW)?.into_overview();
    if let Some(name) = &args.master {
        overview.shards.retain(|shard| shard.name.as_ref() == Some(name));
        if overview.shards.is_empty() {
            return Err(Error::refused(
                seed,
                format!("does not monitor a master named '{}'", printable(name)),
            ));
        }
    }
    let options = SamplingOptions {
        samples: (!args.full).then_some(args.samples),
        separators: args.separators.clone(),
        database: args.login.servers.defaults.database.map(|db| db as u64),
        reads_values: true,
    };
    let bar = progress::of_keys("measuring", overview.totals.keys);
    let mut report = measure(&overview, &logins.servers, &options, &mut |keys| {
        bar.set_position(keys);
        Ok(())
    })?;
    report.errors.extend(doubt.map(|problem| problem.text));
    Ok(report)
}
