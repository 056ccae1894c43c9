//! Builds each view's table, and the summary lines above it.

mod details;
mod nodes;
pub(crate) mod summary;

use crate::table::Table;
use admin::TopView;
use std::collections::{HashMap, VecDeque};
use survey::{DeploymentOverview, DetailSelection};

/// The views and their names, in the order of their number keys.
pub(crate) const VIEWS: [(TopView, &str); 7] = [
    (TopView::Nodes, "Nodes"),
    (TopView::Commands, "Commands"),
    (TopView::Clients, "Clients"),
    (TopView::Slowlog, "Slow log"),
    (TopView::Slots, "Slots"),
    (TopView::Keys, "Keys"),
    (TopView::Problems, "Problems"),
];

/// The recent operations per second of each node, by node ID.
pub(crate) type OpsHistoryByNode = HashMap<String, VecDeque<Option<f64>>>;

/// Where a table is shown.
#[derive(Clone, Copy)]
pub(crate) enum OutputTarget<'a> {
    Screen {
        width: usize,
        trends: &'a OpsHistoryByNode,
    },
    /// Plain text with no width limit, readable by both people and scripts.
    Plain,
}

/// Returns the data to request from the nodes for `view`. `node` optionally restricts the details to one node ID.
pub(crate) fn request(view: TopView, node: Option<String>) -> DetailSelection {
    DetailSelection {
        p99: true,
        setup: true,
        commands: view == TopView::Commands,
        clients: view == TopView::Clients,
        slow_log: view == TopView::Slowlog,
        hot_slots: view == TopView::Slots,
        hot_keys: view == TopView::Keys,
        node,
    }
}

pub(crate) fn table(view: TopView, overview: &DeploymentOverview, medium: OutputTarget) -> Table {
    match view {
        TopView::Nodes => nodes::table(overview, medium),
        TopView::Commands => details::commands(overview),
        TopView::Clients => details::clients(overview),
        TopView::Slowlog => details::slow_log(overview),
        TopView::Slots => details::hot_slots(overview),
        TopView::Keys => details::hot_keys(overview),
        TopView::Problems => summary::problems(overview, medium),
    }
}
