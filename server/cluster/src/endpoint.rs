//! Chooses the endpoints reported in redirections, and redirects blocked clients.

use crate::Routing;
use cluster_bus::{ClientConnectionKind, RouteNode};
use command_table::Flags;
use config::{Endpoint, Settings};
use protocol::{ReplyError, Slot};
use session::{BlockedCommand, Session, SessionFlags};

/// Returns the error to unblock a client with, if it can no longer wait on this node. Blocked clients wait for a write,
/// so they are unblocked when the cluster is down, even if reads are still allowed.
pub(crate) fn refusal_of_waiter(
    routing: &Routing,
    settings: &Settings,
    waiter: &BlockedCommand,
) -> Option<ReplyError> {
    if !routing.state_ok {
        return Some(ReplyError::CLUSTER_DOWN);
    }
    let slot = Slot::of(waiter.keys.first()?);
    let Some(owner) = routing.owner(slot) else { return Some(ReplyError::CLUSTER_DOWN_UNBOUND) };
    let reads_here = waiter.session.is(SessionFlags::READONLY)
        && !waiter.command.has(Flags::WRITE)
        && routing.is_in_my_shard(slot);
    if routing.is_mine(slot) || reads_here || routing.importing_from(slot).is_some() {
        return None;
    }
    let (host, port) = redirect_target(settings, &waiter.session, owner);
    Some(ReplyError::moved(slot, &host, port))
}

/// Returns the host that clients should use for a node. `None` means the host that they are already connected to.
pub fn endpoint<'n>(preferred: Endpoint, ip: &'n str, hostname: &'n str) -> Option<&'n str> {
    match preferred {
        Endpoint::Ip => Some(ip),
        Endpoint::Hostname if hostname.is_empty() => Some("?"),
        Endpoint::Hostname => Some(hostname),
        Endpoint::Unknown => None,
    }
}

/// Returns the connection properties that determine which node addresses a client is given.
pub fn client_kind(session: &Session) -> ClientConnectionKind {
    ClientConnectionKind {
        uses_tls: session.is(SessionFlags::TLS),
        uses_ipv6: session.peer().starts_with('['),
        is_internal: session.wants_internal_addresses(),
    }
}

/// Returns which type of endpoint to report to this client.
pub fn preferred_endpoint(settings: &Settings, session: &Session) -> Endpoint {
    if session.wants_internal_addresses() { Endpoint::Ip } else { settings.cluster_preferred_endpoint }
}

/// Returns a node's host and port for MOVED and ASK.
pub fn redirect_target(settings: &Settings, session: &Session, node: &RouteNode) -> (String, u16) {
    let client = client_kind(session);
    let address = node.for_clients.address(node.address, client);
    let host = endpoint(preferred_endpoint(settings, session), address.ip.as_str(), &node.hostname);
    (host.unwrap_or("").to_owned(), address.client_port(client.uses_tls))
}
