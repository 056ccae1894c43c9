//! Opens cluster bus links: performs the TLS handshake if `tls-cluster` is on, then the authentication handshake in
//! [`identity`].
//!
//! The start of a connection shows whether the peer authenticates. Stock nodes (Redis and Valkey) never do.
//!
//! ```text
//!  first bytes          with authentication     without (stock nodes)
//!  plain link           BALASBUS …              RCmb …
//!  inside of TLS        both offer the protocol balas-bus/2; stock nodes offer none
//! ```
//!
//! A node rejects a handshake by closing the connection. The connecting node then reconnects, and tries the next
//! authentication method that its [`SecurityPolicy`] allows.

use crate::Cluster;
use crate::identity::{self, AuthenticatedPeer, GREETING, HandshakeError, IdentityStore, OwnIdentity};
use crate::policy::{LinkSecurity, SecurityPolicy};
use crate::secrets::{BusSecret, KeyCache};
use crate::socket::{BusSocket, SocketAddrs};
use cluster_bus::{NodeId, NodeIp};
use config::Settings;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use thiserror::Error;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio_rustls::rustls::{ClientConfig, ServerConfig};
use tokio_rustls::{TlsAcceptor, TlsConnector};

/// The timeout for the TLS and authentication handshakes.
const TIME_LIMIT: Duration = Duration::from_secs(5);

/// A connected socket, with or without TLS.
pub(crate) trait LinkStream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> LinkStream for T {}

/// A link that is ready for messages.
pub(crate) struct EstablishedLink {
    pub stream: Box<dyn LinkStream>,
    pub ends: SocketAddrs,
    /// `None` for an unauthenticated peer, such as Redis or Valkey.
    pub peer: Option<AuthenticatedPeer>,
    /// The beginning of the peer's first message, which was read to find out whether the peer authenticates.
    pub first: Vec<u8>,
    pub has_tls: bool,
}

impl EstablishedLink {
    pub(crate) fn proof(&self) -> LinkSecurity {
        LinkSecurity { secret: self.peer.as_ref().map(|peer| peer.secret), has_tls: self.has_tls }
    }
}

pub(crate) type LinkResult = Result<EstablishedLink, LinkError>;

#[derive(Debug, Error)]
pub(crate) enum LinkError {
    /// The TCP connection could not be established.
    #[error("{0}")]
    Connect(io::Error),
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("{0}")]
    Handshake(#[from] HandshakeError),
    #[error("it does not authenticate, and cluster-auth requires it")]
    Unauthenticated,
    #[error("it authenticates, but this node has no cluster-secret or password")]
    NoSecret,
    #[error("TLS is not configured")]
    NoTls,
}

/// Opens and accepts links, using a snapshot of the security settings.
pub(crate) struct LinkOpener {
    identities: Arc<IdentityStore>,
    keys: KeyCache,
    own_id: NodeId,
    settings: Arc<Settings>,
    policy: SecurityPolicy,
    tls: Option<(Arc<ClientConfig>, Arc<ServerConfig>)>,
}

impl LinkOpener {
    pub(crate) fn of(cluster: &Cluster) -> LinkOpener {
        let own_id = cluster.view(|machine| machine.my_id());
        let identities = cluster.identities.clone();
        let settings = cluster.config.settings_shared();
        let context = cluster.tls.context().filter(|_| settings.tls.cluster);
        let tls = context.map(|context| (context.bus_client.clone(), context.bus_server.clone()));
        LinkOpener {
            identities,
            keys: cluster.keys.clone(),
            own_id,
            policy: cluster.update_policy(),
            settings,
            tls,
        }
    }

    /// Prepares this node for a handshake.
    async fn own_identity(&self) -> OwnIdentity<'_> {
        self.identities.save_own_key().await;
        OwnIdentity { identities: &self.identities, id: self.own_id, pins_keys: self.policy.pins_keys }
    }

    /// Restricts authentication to the preferred secrets.
    pub(crate) fn without_fallback(self) -> LinkOpener {
        LinkOpener { policy: self.policy.without_fallback(), ..self }
    }

    /// Connects to another node, trying each allowed authentication method in turn. `peer` is the node that is
    /// expected at this address.
    pub(crate) async fn connect(self, host: NodeIp, port: u16, peer: Option<NodeId>) -> LinkResult {
        let known_key = peer.and_then(|id| self.identities.known_key_of(&id));
        let mut result = Err(LinkError::Unauthenticated);
        for secret in self.policy.auth_methods(known_key) {
            let stream =
                BusSocket::connect(host.as_str(), port, &self.settings).await.map_err(LinkError::Connect)?;
            result = limited(self.connect_with(stream, secret)).await;
            if !matches!(
                result,
                Err(LinkError::Handshake(HandshakeError::Io(_) | HandshakeError::UnknownKey))
            ) {
                break;
            }
        }
        result
    }

    async fn connect_with(&self, stream: BusSocket, secret: Option<BusSecret>) -> LinkResult {
        let ends = stream.ends;
        let (mut stream, secret) = match &self.tls {
            None if self.policy.has_tls => return Err(LinkError::NoTls),
            None => (Box::new(stream) as Box<dyn LinkStream>, secret),
            Some((client, _)) => {
                let name = ends.peer.ip().into();
                let stream = TlsConnector::from(client.clone()).connect(name, stream).await;
                let stream = stream.map_err(transport::explained)?;
                let is_balas = stream.get_ref().1.alpn_protocol().is_some();
                (Box::new(stream) as Box<dyn LinkStream>, secret.filter(|_| is_balas))
            }
        };
        let mut peer = None;
        if let Some(secret) = secret {
            stream.write_all(GREETING).await?;
            let key = self.keys.key_of(secret).await?;
            peer = Some(identity::connect(self.own_identity().await, (secret, key), &mut stream).await?);
        } else if self.policy.is_auth_required {
            return Err(LinkError::Unauthenticated);
        }
        Ok(EstablishedLink { stream, ends, peer, first: Vec::new(), has_tls: self.policy.has_tls })
    }

    /// Opens a link on a socket that this node has accepted.
    pub(crate) async fn accept(&self, stream: BusSocket) -> LinkResult {
        let ends = stream.ends;
        match &self.tls {
            None if self.policy.has_tls => Err(LinkError::NoTls),
            None => limited(self.identify(Box::new(stream), ends)).await,
            Some((_, server)) => limited(self.accept_tls(stream, server.clone())).await,
        }
    }

    async fn accept_tls(&self, stream: BusSocket, config: Arc<ServerConfig>) -> LinkResult {
        let ends = stream.ends;
        let stream = TlsAcceptor::from(config).accept(stream).await.map_err(transport::explained)?;
        self.identify(Box::new(stream), ends).await
    }

    /// Detects whether the connecting node wants to authenticate, and if so performs the handshake.
    async fn identify(&self, mut stream: Box<dyn LinkStream>, ends: SocketAddrs) -> LinkResult {
        let SecurityPolicy { secrets, has_tls, is_auth_required, .. } = &self.policy;
        let mut first = vec![0; GREETING.len()];
        stream.read_exact(&mut first).await?;
        if first == GREETING {
            if secrets.is_empty() {
                return Err(LinkError::NoSecret);
            }
            let mut keys = Vec::new();
            for secret in self.policy.secrets_with(Some(self.identities.own_known_key())) {
                keys.push((secret, self.keys.key_of(secret).await?));
            }
            let peer = identity::accept(self.own_identity().await, &keys, &mut stream).await?;
            return Ok(EstablishedLink {
                stream,
                ends,
                peer: Some(peer),
                first: Vec::new(),
                has_tls: *has_tls,
            });
        }
        match is_auth_required {
            true => Err(LinkError::Unauthenticated),
            false => Ok(EstablishedLink { stream, ends, peer: None, first, has_tls: *has_tls }),
        }
    }
}

async fn limited(open: impl Future<Output = LinkResult>) -> LinkResult {
    let timed_out = |_| LinkError::Io(io::ErrorKind::TimedOut.into());
    tokio::time::timeout(TIME_LIMIT, open).await.map_err(timed_out)?
}
