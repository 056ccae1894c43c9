//! Requests to other nodes' client ports. Connections authenticate with `masteruser` and `masterauth`, like replicas.

use crate::{Deadline, Result, SearchError, SearchService};
use cluster::Routing;
use cluster_bus::{NodeId, RouteNode};
use os::{Socket, log};
use peers::{ConnectOptions, PeerConnection, TimeoutPolicy};
use protocol::{Slot, Value};
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a pooled connection may stay idle before it is closed.
pub(crate) const IDLE_MAX_MS: i64 = 30_000;

/// The node that a call goes to.
struct RemoteNode<'p> {
    searches: &'p SearchService,
    id: NodeId,
    host: String,
    port: u16,
    /// The routing table at the start of the call.
    routing: Option<Arc<Routing>>,
    deadline: &'p Deadline,
}

/// A command that has been sent, and whose reply has not been read.
pub(crate) struct PendingCall<'p> {
    callee: RemoteNode<'p>,
    /// The node's address, as `host:port`.
    name: String,
    socket: io::Result<Socket>,
    /// A copy of the command for a retry. Set if a pooled connection was used, because the peer may have closed it.
    repeatable: Option<Vec<u8>>,
}

impl SearchService {
    /// Sends a command, which must be safe to run twice. Errors are reported by [`PendingCall::reply`].
    pub(crate) fn send<'p>(
        &'p self,
        node: &RouteNode,
        command: &[u8],
        deadline: &'p Deadline,
    ) -> PendingCall<'p> {
        let host = node.address.ip.as_str().to_owned();
        let port = node.address.client_port(self.config.settings_shared().tls.replication);
        let name = format!("{host}:{port}");
        let callee =
            RemoteNode { searches: self, id: node.id, host, port, routing: self.routing(), deadline };
        let reused = self.idle.take(&name);
        let repeatable = reused.is_some().then(|| command.to_vec());
        PendingCall { socket: callee.send(reused, command), callee, name, repeatable }
    }

    pub(crate) fn routing(&self) -> Option<Arc<Routing>> {
        self.cluster.as_ref().map(|cluster| cluster.routing())
    }
}

impl TimeoutPolicy for RemoteNode<'_> {
    fn left(&self, silence: Duration) -> io::Result<Duration> {
        if self.deadline.has_passed() || silence >= peers::TICK && self.is_lost() {
            return Ok(Duration::ZERO);
        }
        Ok(self.deadline.left_ms().map_or(Duration::MAX, Duration::from_millis))
    }
}

impl RemoteNode<'_> {
    fn open(&self) -> io::Result<PeerConnection<'_>> {
        let settings = self.searches.config.settings_shared();
        let route = ConnectOptions {
            timeout: CONNECT_TIMEOUT,
            ..ConnectOptions::to_node(&self.host, self.port, &settings)
        };
        let mut peer = PeerConnection::new(route.connect(&settings, &self.searches.tls, self)?, self);
        let refusal = peer.log_in(&settings)?;
        refusal.map_or(Ok(peer), |_| {
            Err(io::Error::new(ErrorKind::PermissionDenied, "it does not accept masteruser and masterauth"))
        })
    }

    fn send(&self, reused: Option<Socket>, command: &[u8]) -> io::Result<Socket> {
        let mut peer = reused.map_or_else(|| self.open(), |socket| Ok(PeerConnection::new(socket, self)))?;
        peer.send(command).map(|()| peer.into_parts().0)
    }

    fn receive(&self, socket: Socket) -> io::Result<(Socket, Value)> {
        let mut peer = PeerConnection::new(socket, self);
        peer.value().map(|value| (peer.into_parts().0, value))
    }

    /// Whether the node has failed, or has lost all its slots since the call began.
    fn is_lost(&self) -> bool {
        let (Some(before), Some(now)) = (&self.routing, self.searches.routing()) else { return true };
        let has_slots = |routing: &Routing| {
            Slot::all().any(|slot| routing.owner(slot).is_some_and(|node| node.id == self.id))
        };
        !now.nodes.iter().any(|node| node.id == self.id && !node.failed)
            || has_slots(before) && !has_slots(&now)
    }
}

impl PendingCall<'_> {
    /// Waits for the reply, and decodes it with `parse`.
    pub(crate) fn reply<T>(self, parse: impl FnOnce(&Value) -> Option<T>) -> Result<T> {
        let PendingCall { callee, name, socket, repeatable } = self;
        let received = socket.and_then(|socket| callee.receive(socket)).or_else(|error| {
            let command = repeatable.filter(|_| error.kind() != ErrorKind::TimedOut).ok_or(error)?;
            callee.receive(callee.send(None, &command)?)
        });
        let (socket, value) = received.map_err(|error| match error.kind() {
            ErrorKind::TimedOut if !callee.deadline.has_passed() && callee.is_lost() => {
                SearchError::Unsettled
            }
            ErrorKind::PermissionDenied => {
                SearchError::Refused { address: name.clone(), reply: error.to_string() }
            }
            _ => SearchError::Silent { address: name.clone(), error },
        })?;
        // Return the connection to the pool, except after an error other than TRYAGAIN. Reconnecting makes the next
        // call authenticate again, in case `masterauth` has been corrected.
        if value.error().is_none_or(|text| text.starts_with("TRYAGAIN")) {
            callee.searches.idle.put(&name, socket);
        }
        let refused = |reply| SearchError::Refused { address: name.clone(), reply };
        match value.error() {
            None => parse(&value).ok_or_else(|| refused("its reply is not understood".into())),
            Some(text) if *text == *SearchError::TIMEOUT.to_string() => Err(SearchError::TIMEOUT),
            Some(text) if text.starts_with("NOINDEX") => Err(SearchError::OtherIndex),
            Some(text) if text.starts_with("TRYAGAIN") || text.starts_with("READONLY") => {
                Err(SearchError::Unsettled)
            }
            Some(text) if text.starts_with("ERR unknown command") => {
                Err(SearchError::NoSearch { address: name })
            }
            Some(text) if text.starts_with("ERR syntax error") => {
                Err(refused("its release lacks this command".into()))
            }
            Some(text) if text.starts_with("NOAUTH") || text.contains("Protocol error: unauthenticated") => {
                Err(refused("it needs a password: set masterauth".into()))
            }
            Some(text) => Err(refused(log::error_reply(text.as_bytes()))),
        }
    }
}
