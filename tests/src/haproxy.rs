//! HAProxy in front of three servers.

use crate::dir::TempDir;
use crate::ports::ReservedPort;
use crate::process::Process;
use crate::wait::{SOON, wait_until};
use std::io;
use std::net::{Ipv4Addr, TcpStream};
use std::path::Path;
use std::process::Command;

/// The configuration for users.
pub const SHIPPED: &str = "configs/sentinel/haproxy.cfg";
/// The configuration that is usual for stock servers.
pub const USUAL: &str = "tests/compare/usual-haproxy.cfg";

/// A process of HAProxy. It is killed when this value is dropped.
pub struct Haproxy {
    pub port: u16,
    pub process: Process,
    _dir: TempDir,
    _reserved: [ReservedPort; 2],
}

impl Haproxy {
    /// Waits until HAProxy listens on loopback. `servers` has the port and the HTTP port of each server.
    pub fn start(config: &str, servers: [(u16, u16); 3]) -> io::Result<Haproxy> {
        Haproxy::start_with(config, servers, None)
    }

    /// As [`Haproxy::start`], and also listens on another address of this machine.
    pub fn start_with(
        config: &str,
        servers: [(u16, u16); 3],
        other: Option<Ipv4Addr>,
    ) -> io::Result<Haproxy> {
        let (reserved, dir) = ([(); 2].map(|()| ReservedPort::choose()), TempDir::new());
        let (port, log) = (reserved[0].port, dir.join("log"));
        let mut command = Command::new("haproxy");
        command.arg("-f").arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(config));
        let other = other.map(|ip| format!(",{ip}:{port}")).unwrap_or_default();
        command
            .env("LISTEN", format!("127.0.0.1:{port}{other}"))
            .env("CLOSED_PORT", reserved[1].port.to_string());
        for (number, (port, http_port)) in (1..).zip(servers) {
            command.env(format!("SERVER_{number}"), format!("127.0.0.1:{port}"));
            command.env(format!("HTTP_PORT_{number}"), http_port.to_string());
        }
        let mut process = Process::with_log(&mut command, &log)?;
        wait_until("HAProxy listens", SOON, || {
            process.status().is_some() || TcpStream::connect(("127.0.0.1", port)).is_ok()
        });
        if process.status().is_some() {
            return Err(io::Error::other(std::fs::read_to_string(log)?));
        }
        Ok(Haproxy { port, process, _dir: dir, _reserved: reserved })
    }
}
