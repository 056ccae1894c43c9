//! Hides the traffic of `top`, dashboards and Sentinels, which would dominate the view of an idle deployment.

use survey::{DeploymentOverview, DetailTable};

pub(crate) fn hide(overview: &mut DeploymentOverview) {
    for node in overview.shards.iter_mut().flat_map(|shard| &mut shard.nodes) {
        node.metrics.clients = node.metrics.application_clients;
    }
    overview.totals.clients =
        overview.servers().filter_map(|node| node.metrics.clients).fold(0, u64::saturating_add);
    hide_rows(overview.commands.as_mut(), |row| row.is_monitoring);
    hide_rows(overview.clients.as_mut(), |row| row.is_monitoring);
}

fn hide_rows<Row>(part: Option<&mut DetailTable<Row>>, is_monitoring: fn(&Row) -> bool) {
    if let Some(part) = part.filter(|part| part.rows.iter().any(is_monitoring)) {
        part.rows.retain(|row| !is_monitoring(row));
        part.notes.push("Monitoring is hidden. Press m to show it.".into());
    }
}
