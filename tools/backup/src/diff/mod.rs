//! `balas diff`: compares the keys, functions and indexes of two datasets by content. The datasets are called sides A
//! and B.
//!
//! ```text
//!  servers, files ──▶ a summary of each key ──▶ pairs ──▶ rechecker: rereads unequal keys ──▶ report
//!                 ╰─▶ definitions ──────────────────────────────────────────────────────────▶
//! ```
//!
//! **Invariant:** the exit code is 0 only if every selected key was read on both sides. Anything that could not be read
//! causes an error, or is listed in the report as not compared.

mod args;
mod definitions;
mod files;
mod rechecker;
mod progress;
mod report;
mod servers;
mod side;

pub use args::DiffArgs;

use crate::scanning::ScannedNode;
use crate::timeout::sleep;
use args::SideConnectionSettings;
use common::parallel::in_parallel;
use common::{Error, output, print_error};
use files::FileDiffSide;
use progress::DiffProgress;
use protocol::slot_set::SlotSet;
use rechecker::MismatchRechecker;
use records::{ComparisonScope, DatabaseMap};
use report::{DiffOutcome, DiffReport, NAMES};
use servers::LiveDiffSide;
use side::DiffSide;
use std::os::unix::ffi::OsStrExt;
use std::process::ExitCode;
use survey::DeploymentKind;

/// The exit code after an error, or if something was not compared.
pub const ERROR_EXIT_CODE: u8 = 2;
/// The report includes a note if a node's clock differs from the local clock by at least this much.
const SKEW_MS_NOTED: u64 = 1000;
/// How long to wait for a new function or index to reach a replica.
const DEFINITIONS_LAG_MS: u64 = 300;

pub fn run(args: &DiffArgs) -> ExitCode {
    output::reserve_for_json(args.json);
    ExitCode::from(match compare(args) {
        Ok(report) => {
            let outcome = report.outcome();
            report.print(args.json);
            match outcome {
                DiffOutcome::Equal => 0,
                DiffOutcome::Different => 1,
                DiffOutcome::Incomplete => ERROR_EXIT_CODE,
            }
        }
        Err(error) => {
            print_error!("balas: {error}");
            ERROR_EXIT_CODE
        }
    })
}

fn compare(args: &DiffArgs) -> Result<DiffReport, Error> {
    let own = args.servers();
    let databases = databases(&own, args.map_db)?;
    let mut sides = open(own, databases, args)?;
    let mut outcome = compare_sides(&mut sides, databases, args);
    for side in &mut sides {
        let DiffSide::Servers(servers) = side else { continue };
        for warning in servers.finish() {
            match &mut outcome {
                Ok(report) => report.note(warning),
                Err(_) => print_error!("Warning: {warning}"),
            }
        }
    }
    outcome
}

fn compare_sides(
    sides: &mut [DiffSide; 2],
    databases: Option<[u64; 2]>,
    args: &DiffArgs,
) -> Result<DiffReport, Error> {
    let mut report = DiffReport::default();
    report.limit = args.limit;
    let slots = scope_of_slots(sides, args)?;
    let pattern = args.pattern.as_ref().map(|pattern| pattern.as_bytes().to_vec());
    let scopes = [0, 1].map(|side| ComparisonScope {
        db: databases.map(|both| both[side]),
        slots: slots.clone(),
        pattern: pattern.clone(),
    });
    let has_definitions = !args.keys_only && pattern.is_none() && databases.is_none_or(|both| both == [0, 0]);
    note_scope(&scopes, has_definitions, &mut report);

    let progress = DiffProgress::new(args.progress);
    let inventories = in_parallel(sides.iter_mut().zip(&scopes), |(side, scope)| {
        progress.abort.watch(side.read(scope, &progress))
    })?;
    // Check again, because after a failover during the scan, both sides may refer to the same node.
    check_distinct(sides, databases)?;
    report.sides = sides.each_ref().map(DiffSide::description);
    sides.iter().zip(NAMES).for_each(|(side, name)| note_servers(side, name, &slots, &mut report));

    let mut judge = MismatchRechecker { sides, report: &mut report, databases, args, progress: &progress };
    let mut queue = judge.queue();
    let identical =
        records::pair_keys([&inventories[0], &inventories[1]], &mut |key| judge.add(&mut queue, key))?;
    judge.decide(&mut queue, 0)?;
    report.equal_keys += identical;
    if report.equal_keys == 0 && report.differences() == 0 {
        report.note(
            "No keys were compared. If you expected some, check the addresses, the database and the pattern."
                .into(),
        );
    }
    if has_definitions {
        compare_definitions(sides, &mut report)?;
    }
    check_distinct(sides, databases)?;
    Ok(report)
}

/// Returns the database to compare on each side, or `None` for all. A database in just one URI applies to both sides.
fn databases(
    own: &[Option<SideConnectionSettings>; 2],
    map: Option<DatabaseMap>,
) -> Result<Option<[u64; 2]>, Error> {
    let named = |own: &Option<SideConnectionSettings>| {
        let db = own.as_ref().and_then(|own| own.access.database).map(u64::try_from).transpose();
        db.map_err(|_| Error::Usage(client::UriError::Database.to_string()))
    };
    let (a, b) = (named(&own[0])?, named(&own[1])?);
    match map {
        Some(DatabaseMap { from, to }) if a.is_some_and(|a| a != from) || b.is_some_and(|b| b != to) => {
            Err(Error::Usage("a URI and --map-db specify different databases".into()))
        }
        Some(DatabaseMap { from, to }) => Ok(Some([from, to])),
        None => Ok(a.or(b).zip(b.or(a)).map(Into::into)),
    }
}

fn open(
    own: [Option<SideConnectionSettings>; 2],
    databases: Option<[u64; 2]>,
    args: &DiffArgs,
) -> Result<[DiffSide; 2], Error> {
    let has_tls = own.iter().flatten().any(|own| own.access.uses_tls());
    let open = |own: Option<SideConnectionSettings>, path| {
        Ok::<_, Error>(match own {
            Some(own) => DiffSide::Servers(Box::new(LiveDiffSide::find(own, has_tls, args)?)),
            None => DiffSide::Files(Box::new(FileDiffSide::open(path, args)?)),
        })
    };
    let [a, b] = own;
    let mut sides = [open(a, &args.first)?, open(b, &args.second)?];
    // If both addresses are in the same cluster, compare just those two nodes (such as a master and its replica),
    // rather than the cluster with itself.
    if let [DiffSide::Servers(a), DiffSide::Servers(b)] = &mut sides
        && databases.is_none_or(|[a, b]| a == b)
        && !a.retry(|a| a.members())?.is_disjoint(&b.retry(|b| b.members())?)
    {
        for servers in [a, b] {
            servers.only_node = true;
            servers.nodes.clear();
        }
    }
    for side in &mut sides {
        if let DiffSide::Servers(servers) = side {
            servers.retry(|_| Ok(()))?;
            // Warn early, so that the user can still cancel.
            if let Some(node) = servers.nodes.iter().find(|node| node.disturbs_eviction()) {
                print_error!("Warning: reading {} changes which keys it evicts next.", node.address());
            }
            if let Some(node) = servers.nodes.iter().find(|node| node.reader.needs_memory_usage()) {
                print_error!(
                    "Warning: allow MEMORY USAGE on {} to read it quickly and safely.",
                    node.address()
                );
            }
        }
    }
    check_distinct(&sides, databases).map(|()| sides)
}

/// Fails if a node would be compared with itself.
fn check_distinct(sides: &[DiffSide; 2], databases: Option<[u64; 2]>) -> Result<(), Error> {
    let [Some(a), Some(b)] = sides.each_ref().map(DiffSide::servers) else { return Ok(()) };
    let is_same = |a: &ScannedNode, b: &ScannedNode| match a.info.run_id() {
        "" => a.address() == b.address(),
        run_id => run_id == b.info.run_id(),
    };
    match a.nodes.iter().find(|a| b.nodes.iter().any(|b| is_same(a, b))) {
        Some(node) if databases.is_none_or(|[a, b]| a == b) => {
            Err(Error::Usage(format!("A and B are the same server: {}", node.address())))
        }
        _ => Ok(()),
    }
}

/// Returns the slots to compare. If a side is a single cluster node, even one found through a Sentinel, only the slots
/// of that node's shard are compared.
fn scope_of_slots(sides: &[DiffSide; 2], args: &DiffArgs) -> Result<SlotSet, Error> {
    let given = if args.slots.is_empty() { SlotSet::all() } else { SlotSet::of(args.slots.iter().copied()) };
    let servers = sides.iter().filter_map(DiffSide::servers);
    let shards =
        servers.filter(|servers| servers.only_node || servers.deployment.kind == DeploymentKind::Sentinel);
    let slots = shards.fold(given, |slots, shard| slots.and(&shard.slots()));
    if slots.is_empty() {
        return Err(Error::Usage(
            "A and B have no slots in common. Within one cluster, specify two nodes of the same shard".into(),
        ));
    }
    Ok(slots)
}

fn note_scope([a, b]: &[ComparisonScope; 2], has_definitions: bool, report: &mut DiffReport) {
    match a.db.zip(b.db) {
        Some((a, b)) if a == b => report.note(format!("Only database {a} is compared.")),
        Some((a, b)) => report.note(format!("Only database {a} of A is compared, with database {b} of B.")),
        None => {}
    }
    if !a.slots.is_all() {
        report.note(format!("Only slots {} are compared.", a.slots.text(",")));
    }
    if let Some(pattern) = &a.pattern {
        report.note(format!("Only the keys that match '{}' are compared.", client::printable(pattern)));
    }
    if !has_definitions {
        report.note("Functions and search indexes are not compared.".into());
    }
}

fn note_servers(side: &DiffSide, name: &str, slots: &SlotSet, report: &mut DiffReport) {
    let Some(servers) = side.servers() else { return };
    let uncovered = slots.without(&servers.slots());
    if !uncovered.is_empty() {
        report.gap(format!("the slots {}, which have no master in {name}", uncovered.text(",")));
    }
    servers.gaps.iter().for_each(|(db, reason)| report.gap(format!("database {db} of {name}: {reason}")));
    for node in &servers.nodes {
        node.warnings().for_each(|warning| report.note(warning));
        let offset_ms = node.reader.clock_offset_ms;
        if offset_ms.unsigned_abs() >= SKEW_MS_NOTED {
            let seconds = offset_ms.abs() as f64 / 1000.0;
            let way = if offset_ms > 0 { "ahead of" } else { "behind" };
            report.note(format!("The clock on {} is {seconds:.1} s {way} the local clock.", node.address()));
        }
    }
}

fn compare_definitions(sides: &mut [DiffSide; 2], report: &mut DiffReport) -> Result<(), Error> {
    let is_live = sides.iter().any(|side| side.servers().is_some());
    let mut read = || in_parallel(sides.iter_mut(), DiffSide::definitions);
    let mut found = read()?;
    let mut trial = DiffReport::default();
    definitions::compare([&found[0], &found[1]], &mut trial);
    if is_live && trial.differences() > 0 {
        sleep(DEFINITIONS_LAG_MS);
        found = read()?;
    }
    definitions::compare([&found[0], &found[1]], report);
    Ok(())
}
