//! Waits for a test's in-flight commands to finish, so that none of them runs after a reset.

use super::status::TIMEOUT_MS;
use client::{Client, InfoReply, attribute};
use common::clock::wait_for;
use common::{Error, InterruptCounter};
use std::collections::BTreeMap;

/// The client name that distinguishes this process's connections from the test's connections.
pub(crate) const CONNECTION_NAME: &str = "balas-control";

/// One of the test's connections, parsed from CLIENT LIST.
struct TestClient {
    id: String,
    /// Whether the client is blocked, subscribed, monitoring or in a transaction.
    is_waiting: bool,
    has_input: bool,
}

impl TestClient {
    /// Parses a line of CLIENT LIST. Returns `None` if the connection belongs to another node or to this process.
    fn parse(line: &str) -> Option<TestClient> {
        let field = |name| attribute(line, ' ', name).unwrap_or_default();
        let is_node = field("flags").contains(['M', 'S']) || field("name").starts_with("sentinel-");
        (!is_node && field("name") != CONNECTION_NAME).then(|| TestClient {
            id: field("id").to_owned(),
            is_waiting: field("flags").contains(['b', 'P', 'O', 'x']),
            has_input: field("qbuf") != "0",
        })
    }
}

/// Waits until the node has run all commands sent to it, such as a pipeline whose replies the test never read. Then
/// returns the IDs of the clients that are blocked, subscribed, monitoring or in a transaction.
///
/// Requires: the connection is named [`CONNECTION_NAME`].
pub(crate) fn wait_until_idle(node: &mut Client) -> Result<Vec<String>, Error> {
    let clients = wait_for("the test's last commands", TIMEOUT_MS, &InterruptCounter::default(), || {
        let before = test_calls(node)?;
        let clients = test_clients(node)?;
        let after = test_calls(node)?;
        let is_quiet = before == after && clients.iter().all(|client| client.is_waiting || !client.has_input);
        Ok(is_quiet.then_some(clients))
    })?;
    Ok(clients.into_iter().filter(|client| client.is_waiting).map(|client| client.id).collect())
}

/// Returns the command statistics, excluding the commands that this process uses to inspect the node.
fn test_calls(node: &mut Client) -> Result<BTreeMap<String, String>, Error> {
    let calls = InfoReply::parse(&node.request(&["INFO", "commandstats"])?.text());
    let others = calls.prefixed("cmdstat_").filter(|(name, _)| !["info", "client|list"].contains(name));
    Ok(others.map(|(name, counts)| (name.to_owned(), counts.to_owned())).collect())
}

fn test_clients(node: &mut Client) -> Result<Vec<TestClient>, Error> {
    Ok(node.request(&["CLIENT", "LIST"])?.text().lines().filter_map(TestClient::parse).collect())
}
