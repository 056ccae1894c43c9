//! `balas replay`: runs a recording on temporary servers, and prints the report.

use crate::args::ReplayArgs;
use crate::batch::Batch;
use crate::data;
use crate::judge::Judge;
use crate::recording::{DATA, Manifest};
use crate::report::{Outcome, Report, Sides};
use crate::servers::Servers;
use crate::settings::Settings;
use crate::traffic::Traffic;
use client::{InfoReply, printable};
use common::progress::{self, counted};
use common::{Error, InterruptCounter, output, print_error};
use std::collections::BTreeSet;
use std::process::ExitCode;

const DATABASES_MIN: u64 = 16;
const UNIX_NOTE: &str = "MONITOR shows all Unix socket clients as one, so their protocol and the extent of their \
    transactions are inferred.";
const REDACTED_NOTE: &str =
    "A script with a word such as AUTH may contain a password, so its code is never recorded.";

pub fn replay(args: &ReplayArgs) -> ExitCode {
    output::reserve_for_json(args.json);
    let outcome = match compare(args) {
        Ok(report) => {
            if args.json {
                report.print_json()
            } else {
                report.print_text()
            }
            report.outcome()
        }
        Err(error) => {
            print_error!(
                "balas: {}",
                if InterruptCounter::has_happened() { Error::Interrupted } else { error }
            );
            Outcome::Incomplete
        }
    };
    ExitCode::from(outcome as u8)
}

struct Replay<'a> {
    args: &'a ReplayArgs,
    manifest: Manifest,
    settings: Settings,
    interrupt: InterruptCounter,
}

fn compare(args: &ReplayArgs) -> Result<Report, Error> {
    let replay = Replay {
        args,
        manifest: Manifest::read(&args.directory)?,
        settings: args.config.as_deref().map(Settings::read).transpose()?.unwrap_or_default(),
        interrupt: InterruptCounter::catch_signals()?,
    };
    data::check_memory(&args.directory, &replay.manifest)?;
    let (mut report, suspects) = replay.pass(None)?;
    // Within a batch, one difference can hide or cause others. A step that runs alone is repaired before the next.
    if report.outcome() == Outcome::Different || !suspects.is_empty() {
        let first = report;
        (report, _) = replay.pass(Some(&suspects))?;
        report.cpu_seconds = first.cpu_seconds;
        for (name, row) in first
            .commands
            .iter()
            .filter(|(name, _)| report.commands.get(*name).is_none_or(|row| row.different == 0))
        {
            if let Some(example) = &row.example {
                report
                    .notes
                    .push(format!("{name} differed only in the first of two replays: {}", example.command));
            }
        }
    }
    replay.add_notes(&mut report);
    Ok(report)
}

impl Replay<'_> {
    /// Replays the recording on new servers, with a batch of its own for each step in `isolated`. Also returns the
    /// [suspects](Judge::suspects).
    fn pass(&self, isolated: Option<&BTreeSet<u64>>) -> Result<(Report, BTreeSet<u64>), Error> {
        let Replay { args, manifest, settings, interrupt } = self;
        let mut traffic = Traffic::open(&args.directory, manifest, settings)?;
        let bar = progress::of_bytes(
            if isolated.is_none() { "replaying" } else { "confirming" },
            traffic.progress().1,
        );
        let mut servers =
            Servers::start(args, settings, manifest.databases.unwrap_or(0).max(DATABASES_MIN), interrupt)?;
        let mut report = Report::default();
        let [reference, balas, _] = servers.all.each_ref().map(|server| server.name.clone());
        (report.programs, report.source) = (Sides { reference, balas }, manifest.program.clone());
        report.notes = data::load(&servers, &args.directory.join(DATA), manifest.started_unix_ms)?;
        let libraries = client::libraries(&servers.all[0].tool.request(&["FUNCTION", "LIST", "WITHCODE"])?);
        traffic.scripts.libraries = libraries.into_values().flatten().collect();
        for server in &mut servers.all {
            if isolated.is_some() {
                server.report_all_changes().map_err(|error| server.error(error))?;
            }
            for code in traffic.scripts.code() {
                // If a server rejects a script, its calls show that.
                let _ = server.tool.ask(&[b"SCRIPT", &b"LOAD"[..], code])?;
            }
        }
        let before = read_info(&mut servers)?;

        let mut judge = Judge::new(servers, report, manifest.failures.clone(), isolated);
        let mut batch = Batch::default();
        for number in 0.. {
            let Some(step) = traffic.next()? else { break };
            batch.add(number, step);
            if batch.is_full()
                || isolated.is_some_and(|steps| steps.contains(&number) || steps.contains(&(number + 1)))
            {
                judge.run(&std::mem::take(&mut batch))?;
                bar.set_position(traffic.progress().0);
            }
        }
        judge.run(&batch)?;
        drop(bar);
        measure(&mut judge.report, &before, &read_info(&mut judge.servers)?);
        data::compare(&mut judge)?;
        let notes = &mut judge.report.notes;
        if !judge.abandoned.is_empty() {
            let keys = counted(judge.abandoned.len() as u64, "key was", "keys were");
            notes
                .push(format!("{keys} not compared after diverging, being too large or impossible to copy."));
        }
        notes.extend(traffic.has_unix_clients.then(|| UNIX_NOTE.to_owned()));
        notes.extend(traffic.scripts.has_redacted.then(|| REDACTED_NOTE.to_owned()));
        Ok((judge.report, judge.suspects))
    }

    fn add_notes(&self, report: &mut Report) {
        if let Some(problem) = &self.manifest.problem {
            report.notes.push(format!("The recording ended early: {}", printable(problem)));
        } else if self.manifest.nodes.iter().any(|node| node.bytes.is_none()) {
            report.notes.push("The recorder did not finish, so the last commands may be missing.".into());
        }
        report.notes.extend(self.manifest.notes.iter().map(printable));
        if let Some(source) = report.other_source() {
            let reference = &report.programs.reference;
            report.notes.push(format!(
                "The source runs {source}, whose replies may differ from {reference}. Pass its executable to --against."
            ));
        }
        if !self.settings.unused.is_empty() {
            let names = Vec::from_iter(self.settings.unused.iter().map(String::as_str));
            report.notes.push(format!("Not used from --config: {}.", names.join(", ")));
        }
    }
}

fn read_info(servers: &mut Servers<'_>) -> Result<Sides<InfoReply>, Error> {
    let [reference, balas, _] = servers.all.each_mut().map(|server| server.tool.info());
    Ok(Sides { reference: reference?, balas: balas? })
}

/// Adds the servers' own figures for time and memory to the report.
fn measure(report: &mut Report, before: &Sides<InfoReply>, after: &Sides<InfoReply>) {
    let cpu = |info: &InfoReply| -> f64 {
        ["used_cpu_user", "used_cpu_sys"].iter().flat_map(|name| info.text(name).parse::<f64>()).sum()
    };
    let (start, end) = (before.map(cpu), after.map(cpu));
    report.cpu_seconds = Sides { reference: end.reference - start.reference, balas: end.balas - start.balas };
    report.used_memory = after.map(|info| info.number("used_memory").unwrap_or(0));
}
