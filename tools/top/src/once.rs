//! Prints one overview as plain text or as JSON.

use crate::format;
use crate::views::{self, OutputTarget, summary};
use admin::{TopArgs, TopView};
use std::io::{self, Write};
use survey::DeploymentOverview;

pub(crate) fn print(args: &TopArgs, overview: &DeploymentOverview) -> io::Result<()> {
    let lines = if args.json { vec![serde_json::to_string(overview)?] } else { lines(args, overview) };
    let mut out = io::stdout().lock();
    lines.iter().try_for_each(|line| writeln!(out, "{}", line.trim_end()))
}

fn lines(args: &TopArgs, overview: &DeploymentOverview) -> Vec<String> {
    let mut lines = vec![format!("{}  {}", args.node, summary::deployment(overview))];
    let totals: Vec<String> =
        summary::totals(overview).iter().map(|(name, sum)| format!("{name} {sum}")).collect();
    lines.extend((!totals.is_empty()).then(|| totals.join("  ")));
    if args.view != TopView::Problems {
        lines.extend(overview.problems.iter().map(|problem| {
            format!("{} {}", summary::label(problem.severity).0, format::visible(&problem.text))
        }));
    }
    let migrations = overview.migrations.iter().map(summary::migration);
    lines.extend(migrations.map(|text| format!("{} {text}", summary::MIGRATION_LABEL)));
    lines.push(String::new());
    let table = views::table(args.view, overview, OutputTarget::Plain);
    lines.extend(table.notes.iter().map(|note| format::visible(note)));
    if !table.rows.is_empty() {
        let fit = table.fit(usize::MAX);
        lines.push(table.header(&fit).to_string());
        lines.extend(table.rows.iter().map(|row| table.line(row, &fit).to_string()));
    }
    lines
}
