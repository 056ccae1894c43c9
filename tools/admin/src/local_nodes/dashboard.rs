//! Opens the HTTP ports of a local deployment, for its dashboard.
//!
//! Each port is enabled after startup, so that a node still starts (without a dashboard) if the port is
//! in use or the server does not support `http-port`.

use client::{Address, Client, ClientError, ConnectConfig, InfoReply};
use local::dir::{LocalNodeRole, NodeDir};
use survey::is_loopback;

/// The offset from the client port to the HTTP port, chosen to avoid the bus ports and other local clusters.
const PORT_OFFSET: u16 = 20_000;

/// Opens a node's HTTP port if necessary. Returns the dashboard URL, or `None` if HTTP is unsupported or disabled.
///
/// In a Sentinel group, only the Sentinels serve the dashboard. They see the whole group, and by default they occupy
/// the ports that the servers would use. A member of a group uses the port that a Sentinel in its voter's place would.
pub(crate) fn open(node: &NodeDir, auth: &ConnectConfig) -> Result<Option<String>, ClientError> {
    let command: &[&str] = match node.role {
        LocalNodeRole::Server => return Ok(None),
        LocalNodeRole::Sentinel => &["SENTINEL", "CONFIG", "SET", "http-port"],
        _ => &["CONFIG", "SET", "http-port"],
    };
    let mut client = Client::connect(&node.address(), auth)?;
    let section = InfoReply::parse(&client.call(&["INFO", "dashboard"])?.text());
    let bind = node.setting("bind").unwrap_or_else(|| "*".to_owned());
    let base = node.sentinel_address().map_or(node.port, |address| address.port);
    let port = match section.text("http_port").parse::<u16>() {
        Ok(0) => listen(&mut client, command, &wanted_ports(base, node.http_port(), &bind))?,
        port => port.ok(),
    };
    let has_tls = section.text("http_tls") == "1";
    Ok(port.map(|port| format!("{}://{}/", if has_tls { "https" } else { "http" }, Address::local(port))))
}

/// Tries each of `ports` as the node's HTTP port. Returns the first that works, or the last error if none does.
fn listen(client: &mut Client, command: &[&str], ports: &[u16]) -> Result<Option<u16>, ClientError> {
    let mut outcome = Ok(None);
    for &port in ports {
        outcome = client.call(&[command, &[&port.to_string()]].concat()).map(|_| Some(port));
        if outcome.is_ok() {
            break;
        }
    }
    outcome
}

/// Opens the HTTP port of every node. Returns a message with the first dashboard URL, or the reason why there is none.
pub(crate) fn open_all(nodes: &[NodeDir], auth: &ConnectConfig) -> Option<String> {
    let outcomes: Vec<_> = nodes.iter().filter_map(|node| open(node, auth).transpose()).collect();
    Some(match outcomes.iter().find(|outcome| outcome.is_ok()).or(outcomes.first())? {
        Ok(address) => format!("Dashboard: {address}"),
        Err(error) => format!("The dashboard is unavailable because no node can open its HTTP port: {error}"),
    })
}

/// Returns the HTTP ports to try. HTTP listens on the `bind` addresses, so it is enabled by default only if they are
/// loopback addresses. Otherwise, the user must opt in by configuring a port.
fn wanted_ports(port: u16, configured: Option<u16>, bind: &str) -> Vec<u16> {
    let usual = port.checked_add(PORT_OFFSET).unwrap_or_else(|| port - PORT_OFFSET);
    match configured {
        Some(0) => Vec::new(),
        Some(configured) => vec![configured, usual],
        None if is_loopback(bind) => vec![usual],
        None => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_port_is_opened_for_loopback_or_on_request() {
        assert_eq!(wanted_ports(7000, None, "127.0.0.1 -::1"), [27_000]);
        assert_eq!(wanted_ports(50_000, None, "localhost"), [30_000]);
        assert_eq!(wanted_ports(7000, Some(8080), "*"), [8080, 27_000]);
        assert!(wanted_ports(7000, None, "127.0.0.1 10.0.0.1").is_empty());
        assert!(wanted_ports(7000, Some(0), "127.0.0.1").is_empty());
    }
}
