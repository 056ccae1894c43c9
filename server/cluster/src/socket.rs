//! The TCP connections of the cluster bus.
//!
//! **Invariant:** a running node always closes these connections with a reset (RST). Peers take a graceful close (FIN)
//! to mean that the node's process has exited, and immediately vote to promote its replica.

use config::Settings;
use peers::SourceAddresses;
use socket2::SockRef;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpStream, lookup_host};

/// A connection that is reset on drop. Reads return EOF only if the peer closed it gracefully.
pub(crate) struct BusSocket {
    stream: TcpStream,
    /// The errno that ended the connection. It is stored because the kernel reports it only once, and later reads would
    /// look like a graceful close.
    failure: Option<i32>,
    pub ends: SocketAddrs,
}

/// The addresses of a connection.
#[derive(Clone, Copy)]
pub(crate) struct SocketAddrs {
    pub local: SocketAddr,
    pub peer: SocketAddr,
}

impl BusSocket {
    pub(crate) fn new(stream: TcpStream) -> io::Result<BusSocket> {
        stream.set_nodelay(true)?;
        let ends = SocketAddrs { local: stream.local_addr()?, peer: stream.peer_addr()? };
        Ok(BusSocket { stream, failure: None, ends })
    }

    /// Connects to the first address of `host` that answers within the node timeout.
    pub(crate) async fn connect(host: &str, port: u16, settings: &Settings) -> io::Result<BusSocket> {
        let timeout = Duration::from_millis(settings.cluster_node_timeout_ms.max(500));
        let mut result = Err(io::ErrorKind::NotFound.into());
        let source = resolve_source(&settings.bind_source_addr).await?;
        for address in source.order(lookup_host((host, port)).await?) {
            result = tokio::time::timeout(timeout, connect_from(&source, address))
                .await
                .unwrap_or_else(|late| Err(late.into()));
            if result.is_ok() {
                break;
            }
        }
        BusSocket::new(result?)
    }

    fn watch<T>(&mut self, poll: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        // Do not record a broken pipe as a failure. Writing to a peer that has closed gracefully provokes a reset,
        // which the kernel reports as EPIPE. A reset without a preceding FIN is reported as ECONNRESET first.
        if let Poll::Ready(Err(error)) = &poll
            && error.kind() != io::ErrorKind::BrokenPipe
        {
            self.failure = self.failure.or(error.raw_os_error());
        }
        poll
    }
}

/// Resolves `bind-source-addr`. Hostnames are looked up on a blocking thread.
async fn resolve_source(text: &str) -> io::Result<SourceAddresses> {
    if let Some(source) = SourceAddresses::without_lookup(text) {
        return Ok(source);
    }
    let name = text.to_owned();
    Ok(tokio::task::spawn_blocking(move || SourceAddresses::resolve(&name)).await?.unwrap_or_default())
}

async fn connect_from(source: &SourceAddresses, address: SocketAddr) -> io::Result<TcpStream> {
    let stream = TcpStream::from_std(source.begin_to_connect(address)?)?;
    stream.writable().await?;
    stream.take_error()?.map_or(Ok(stream), Err)
}

impl Drop for BusSocket {
    fn drop(&mut self) {
        // A linger time of zero makes `close` send a reset. Setting it cannot fail on an open TCP socket.
        let _ = SockRef::from(&self.stream).set_linger(Some(Duration::ZERO));
    }
}

impl AsyncRead for BusSocket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if let Some(number) = self.failure {
            return Poll::Ready(Err(io::Error::from_raw_os_error(number)));
        }
        let poll = Pin::new(&mut self.stream).poll_read(cx, buf);
        self.watch(poll)
    }
}

impl AsyncWrite for BusSocket {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let poll = Pin::new(&mut self.stream).poll_write(cx, bytes);
        self.watch(poll)
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    /// Does nothing: a shutdown would send a FIN, and the peer would conclude that this process has exited.
    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}
