//! The `http` thread, which accepts connections and serves each in a task.

use crate::connection::{self, HttpServerState};
use crate::peers::ConnectionLimiter;
use crate::router::Router;
use config::Settings;
use node::Server;
use os::{HttpListenerEvent, clock, limits, log, memory};
use parking_lot::Mutex;
use std::io;
use std::net::SocketAddr;
use std::os::fd::AsRawFd;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::task::AbortHandle;

/// The delay before another attempt if `accept` fails, for example because there are no free file descriptors.
const ACCEPT_RETRY: Duration = Duration::from_millis(50);
/// The accept loop yields after this many connections. At the connection limit, each new connection closes an older
/// one, so a flood could otherwise close connections before their tasks ever run.
const ACCEPTS_PER_TURN: u64 = 16;
/// The maximum number of threads for handlers that wait for locks or for other nodes.
const BLOCKING_THREADS_MAX: usize = 16;
/// The idle timeout for blocking threads. It exceeds typical Prometheus scrape intervals, so that scrapes reuse a
/// thread.
const BLOCKING_THREAD_IDLE_TIME: Duration = Duration::from_secs(120);

/// Starts the `http` thread if `http-port` is set and the thread is not already running.
pub fn start_if_needed(server: &Arc<Server>) -> io::Result<()> {
    static IS_STARTED: Mutex<bool> = Mutex::new(false);
    let mut is_started = IS_STARTED.lock();
    if *is_started || server.config.settings().http_port == 0 {
        return Ok(());
    }
    let mut builder = tokio::runtime::Builder::new_current_thread();
    builder.enable_all().thread_name("http-wait").max_blocking_threads(BLOCKING_THREADS_MAX);
    builder.thread_keep_alive(BLOCKING_THREAD_IDLE_TIME);
    // Looking at a node must not evict its keys, so the memory of all these threads is work in progress.
    builder.on_thread_start(memory::serve_http);
    survey::on_thread_start(memory::serve_http);
    let runtime = builder.build()?;
    let server = server.clone();
    std::thread::Builder::new().name("http".into()).spawn(move || {
        memory::serve_http();
        runtime.block_on(accept_forever(server));
    })?;
    *is_started = true;
    Ok(())
}

async fn accept_forever(server: Arc<Server>) {
    let shared = Arc::new(HttpServerState {
        router: Router::new(server.clone()),
        server,
        peers: Mutex::new(ConnectionLimiter::new()),
    });
    for id in 0..u64::MAX {
        match shared.server.http_listeners.next().await {
            Ok(HttpListenerEvent::Connection(stream, peer)) => open(&shared, id, stream, peer),
            Ok(HttpListenerEvent::Replaced) => {
                shared.peers.lock().close_all().iter().for_each(AbortHandle::abort);
                announce(&shared.server.settings());
            }
            Err(error) => {
                log::verbose(&format!("Accepting an HTTP connection: {error}"));
                tokio::time::sleep(ACCEPT_RETRY).await;
            }
        }
        if id % ACCEPTS_PER_TURN == 0 {
            tokio::task::yield_now().await;
        }
    }
}

fn announce(settings: &Settings) {
    if settings.http_port != 0 {
        let scheme = if settings.tls.covers_http() { "HTTPS" } else { "HTTP" };
        log::notice(&format!("Serving {scheme} on port {}", settings.http_port));
    }
}

fn open(shared: &Arc<HttpServerState>, id: u64, stream: TcpStream, peer: SocketAddr) {
    // The last few file descriptors are reserved for persistence. If this connection got one, close another connection
    // instead of rejecting this one, so that health probes still work.
    if limits::is_among_last_files(stream.as_raw_fd()) {
        shared.peers.lock().evict().inspect(AbortHandle::abort);
    }
    let of_task = shared.clone();
    let task = tokio::spawn(async move {
        if let Err(error) = connection::serve(&of_task, id, stream, peer).await {
            log::verbose(&format!("Closing the HTTP connection of {peer}: {error}"));
        }
        of_task.peers.lock().close(id);
    });
    shared
        .peers
        .lock()
        .open(id, peer.ip(), task.abort_handle(), clock::steady_ms())
        .inspect(AbortHandle::abort);
}
