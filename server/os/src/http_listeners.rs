//! The listening sockets for `http-port`. CONFIG SET can replace them while the `http` thread is accepting connections.

use crate::listen::bind_each;
use config::Settings;
use parking_lot::Mutex;
use std::io;
use std::net::SocketAddr;
use std::task::{Context, Poll, Waker};
use tokio::net::{TcpListener, TcpStream};

#[derive(Default)]
pub struct HttpListeners(Mutex<HttpSockets>);

#[derive(Default)]
struct HttpSockets {
    /// New sockets, waiting for the `http` thread to register them with its runtime.
    new: Option<Vec<std::net::TcpListener>>,
    registered: Vec<TcpListener>,
    waker: Option<Waker>,
    /// The number of accepted connections. Used to poll the sockets round-robin, so that a busy one cannot starve the
    /// others.
    accepted: usize,
}

/// An event reported by the HTTP listeners.
pub enum HttpListenerEvent {
    Connection(TcpStream, SocketAddr),
    /// The port or the addresses have changed, so the existing connections must be closed.
    Replaced,
}

impl HttpListeners {
    /// Rebinds the sockets according to `http-port` and `bind`. After an error, no socket is open.
    pub fn listen_to(&self, settings: &Settings) -> io::Result<()> {
        let mut sockets = self.0.lock();
        // The old sockets are closed first, because the new addresses may overlap with them.
        sockets.registered.clear();
        sockets.new = Some(Vec::new());
        if let Some(waker) = &sockets.waker {
            waker.wake_by_ref();
        }
        if settings.http_port != 0 {
            sockets.new = Some(bind_each(settings, settings.http_port, "http", settings.tcp_backlog)?);
        }
        Ok(())
    }

    /// Closes the sockets before exit, so that a new process can bind the port immediately. Left open, they would be
    /// released only after the kernel had freed all of this process's memory.
    pub fn close(&self) {
        let mut sockets = self.0.lock();
        sockets.registered.clear();
        sockets.new = None;
    }

    /// Waits for the next event.
    ///
    /// Requires: called from a tokio runtime, by only one task.
    pub async fn next(&self) -> io::Result<HttpListenerEvent> {
        std::future::poll_fn(|cx| self.0.lock().poll(cx)).await
    }
}

impl HttpSockets {
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<HttpListenerEvent>> {
        if let Some(new) = self.new.take() {
            self.registered = new.into_iter().map(TcpListener::from_std).collect::<io::Result<_>>()?;
            return Poll::Ready(Ok(HttpListenerEvent::Replaced));
        }
        self.waker = Some(cx.waker().clone());
        for turn in 0..self.registered.len() {
            let listener = &self.registered[(self.accepted + turn) % self.registered.len()];
            if let Poll::Ready((stream, peer)) = listener.poll_accept(cx)? {
                self.accepted += 1;
                return Poll::Ready(Ok(HttpListenerEvent::Connection(stream, peer)));
            }
        }
        Poll::Pending
    }
}
