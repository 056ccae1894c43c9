//! Text summaries of a deployment: its size, totals, problems and recent events.

use super::OutputTarget;
use crate::format;
use crate::table::{Cell, Column, Row, Table};
use common::table::plural;
use ratatui::style::Style;
use survey::{DeploymentKind, DeploymentOverview, NodeOverview, ReplicationMode, RunningMigration, Severity};

/// The width of the longest severity label.
pub(crate) const LABEL_WIDTH: usize = "CRITICAL".len();

/// Describes the deployment, for example `cluster: 3 shards, 6 nodes` or `standalone: 2 nodes, sync`.
pub(crate) fn deployment(overview: &DeploymentOverview) -> String {
    let is_sync =
        |node: &NodeOverview| node.in_sync.as_ref().is_some_and(|own| own.mode == ReplicationMode::Sync);
    let answering = || overview.servers().filter(|node| node.metrics.keys.is_some());
    let mode = if !answering().any(is_sync) {
        ""
    } else if answering().all(is_sync) {
        ", sync"
    } else {
        ", partly sync"
    };
    size(overview) + mode
}

fn size(overview: &DeploymentOverview) -> String {
    let shards = overview.shards.len();
    let servers = overview.servers().count();
    let nodes = plural(servers, "node");
    match overview.kind {
        DeploymentKind::Unknown => "no answer yet".to_owned(),
        DeploymentKind::Standalone => format!("standalone: {nodes}"),
        DeploymentKind::Cluster => {
            let with_slots = overview.shards.iter().filter(|shard| !shard.slots.is_empty()).count();
            match with_slots {
                0 => format!("cluster: {nodes}"),
                _ => format!("cluster: {}, {nodes}", plural(with_slots, "shard")),
            }
        }
        DeploymentKind::Sentinel => {
            let sentinels = plural(overview.sentinels.len(), "Sentinel");
            format!("{sentinels}: {}, {nodes}", plural(shards, "group"))
        }
    }
}

/// Returns the totals as (name, value) pairs, most important first. Empty if no node reports metrics.
pub(crate) fn totals(overview: &DeploymentOverview) -> Vec<(&'static str, String)> {
    if overview.servers().all(|node| node.metrics.memory_bytes.is_none()) {
        return Vec::new();
    }
    let totals = &overview.totals;
    // Append `+?` if some master's metrics are missing. Otherwise, the drop in keys and memory would look like data
    // loss.
    let at_least = |sum: String| if totals.is_partial { format!("{sum}+?") } else { sum };
    let mut all = vec![
        ("ops/s", format::count(totals.master_ops_per_s())),
        ("err/s", format::count(totals.errors_per_s)),
        ("keys", at_least(format::count(totals.keys as f64))),
        ("mem", at_least(format::bytes(totals.memory_bytes as f64))),
    ];
    if let Some(share) = totals.memory_share {
        all.push(("used", format::percent(share)));
    }
    if totals.memory_share.is_some() || totals.evictions_per_s > 0.0 {
        all.push(("evic/s", format::count(totals.evictions_per_s)));
    }
    all.extend([
        ("hit", totals.hit_rate.map_or("-".to_owned(), format::percent)),
        ("p99", totals.p99_us.map_or("-".to_owned(), |us| format::micros(us as f64))),
        ("net/s", format::bytes(totals.net_in_bytes_per_s + totals.net_out_bytes_per_s)),
        ("conns", format::count(totals.clients as f64)),
        ("cpu", totals.cpu.map_or("-".to_owned(), format::percent)),
    ]);
    all.extend(totals.replica_ops_per_s.map(|ops| ("replica ops/s", format::count(ops))));
    all.extend(totals.lag_bytes.map(|bytes| ("lag", format::bytes(bytes as f64))));
    all
}

pub(crate) const MIGRATION_LABEL: &str = "MOVING";

/// Describes a migration, such as `60.0%, 387k keys/s, 52.0M/s, 9 slots from a:1 to b:2, snapshotting`. Progress comes
/// first, because narrow screens truncate the line.
pub(crate) fn migration(migration: &RunningMigration) -> String {
    let RunningMigration { source, target, slots, state, .. } = migration;
    let keys = || migration.keys.map(|keys| plural(format::count(keys as f64), "key"));
    let parts = [
        migration.done().map(format::percent).or_else(keys),
        migration.keys_per_s.map(|speed| format!("{} keys/s", format::count(speed))),
        migration.bytes_per_s.map(|speed| format!("{}/s", format::bytes(speed))),
        Some(format!("{} from {source} to {target}, {state}", plural(*slots, "slot"))),
    ];
    format::visible(&parts.into_iter().flatten().collect::<Vec<_>>().join(", "))
}

pub(crate) fn label(severity: Severity) -> (&'static str, Style) {
    match severity {
        Severity::Critical => ("CRITICAL", Style::new().red().bold()),
        Severity::Warning => ("WARNING", Style::new().yellow().bold()),
        Severity::Note => ("NOTE", Style::new().cyan()),
    }
}

/// Builds the Problems view: all problems, followed by timestamped events.
pub(crate) fn problems(overview: &DeploymentOverview, medium: OutputTarget) -> Table {
    let room = match medium {
        OutputTarget::Screen { width, .. } => width.saturating_sub(LABEL_WIDTH + 1),
        OutputTarget::Plain => usize::MAX,
    };
    let problems = overview.problems.iter().map(|problem| {
        let (label, style) = label(problem.severity);
        (Cell::text(label).styled(style), &problem.text)
    });
    let events =
        overview.events.iter().map(|e| (Cell::text(&format::time_of_day(e.unix_ms / 1000)), &e.text));
    let mut rows = Vec::new();
    for (mut label, text) in problems.chain(events) {
        for (at, line) in format::wrap(&format::visible(text), room).iter().enumerate() {
            let cells = vec![std::mem::take(&mut label), Cell::text(line)];
            rows.push(Row { cells, is_attached: at > 0, ..Row::default() });
        }
    }
    let notes = rows.is_empty().then(|| "No problems or changes.".to_owned());
    let columns = [Column::text("LEVEL"), Column::text("PROBLEMS AND CHANGES")];
    Table { notes: notes.into_iter().collect(), ..Table::new(&columns, rows.into_iter()) }
}
