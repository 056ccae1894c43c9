//! Builds each view's table, and the summary lines above it.

mod details;
mod nodes;
pub(crate) mod summary;

use crate::table::Table;
use admin::View;
use std::collections::{HashMap, VecDeque};
use survey::{Overview, Request};

/// The views and their names, in the order of their number keys.
pub(crate) const VIEWS: [(View, &str); 7] = [
    (View::Nodes, "Nodes"),
    (View::Commands, "Commands"),
    (View::Clients, "Clients"),
    (View::Slowlog, "Slow log"),
    (View::Slots, "Slots"),
    (View::Keys, "Keys"),
    (View::Problems, "Problems"),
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
pub(crate) fn request(view: View, node: Option<String>) -> Request {
    Request {
        p99: true,
        setup: true,
        commands: view == View::Commands,
        clients: view == View::Clients,
        slow_log: view == View::Slowlog,
        hot_slots: view == View::Slots,
        hot_keys: view == View::Keys,
        node,
    }
}

pub(crate) fn table(view: View, overview: &Overview, medium: OutputTarget) -> Table {
    match view {
        View::Nodes => nodes::table(overview, medium),
        View::Commands => details::commands(overview),
        View::Clients => details::clients(overview),
        View::Slowlog => details::slow_log(overview),
        View::Slots => details::hot_slots(overview),
        View::Keys => details::hot_keys(overview),
        View::Problems => summary::problems(overview, medium),
    }
}
