//! The HTTP port: its limits, who may use it, health probes and metrics.

mod access;
mod health;
mod metrics;
mod port;
mod role;

use balas_tests::server::{Kind, Server, free_port};

/// Starts a server with an HTTP port, and returns both.
fn start(directives: &[&str]) -> (Server, u16) {
    let port = free_port();
    (Server::start(Kind::Balas, &[directives, &[&format!("http-port {port}")]].concat()), port)
}
