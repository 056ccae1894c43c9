//! Integration with service managers. Status updates are sent to systemd as datagrams.

use crate::log;
use std::io;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::OnceLock;

/// The service manager, once [`detect`] has run.
static MANAGER: OnceLock<ServiceManager> = OnceLock::new();

#[derive(Clone, Copy, PartialEq, Eq, Debug, strum::IntoStaticStr)]
#[strum(const_into_str, serialize_all = "kebab-case")]
pub enum ServiceManager {
    #[strum(serialize = "no")]
    None,
    Upstart,
    Systemd,
}

pub fn manager() -> ServiceManager {
    *MANAGER.get().unwrap_or(&ServiceManager::None)
}

/// Detects the service manager from the `supervised` directive and the environment.
pub fn detect(parameter: &str) -> ServiceManager {
    let has = |name: &str| std::env::var_os(name).is_some();
    let found = match parameter {
        "upstart" | "auto" if has("UPSTART_JOB") => ServiceManager::Upstart,
        "systemd" | "auto" if has("NOTIFY_SOCKET") => ServiceManager::Systemd,
        "upstart" => {
            log::warning("Upstart supervision requested, but UPSTART_JOB not found!");
            ServiceManager::None
        }
        "systemd" => {
            log::warning("systemd supervision requested or auto-detected, but Redis is not under systemd.");
            ServiceManager::None
        }
        _ => ServiceManager::None,
    };
    *MANAGER.get_or_init(|| found)
}

/// Informs systemd that the process is loading, and logs a hint about timeouts.
pub fn begin() {
    if manager() == ServiceManager::Systemd {
        notify("STATUS=Redis is loading...\n");
        log::notice(
            "Supervised by systemd. TimeoutStartSec must cover loading the data, and TimeoutStopSec must \
             cover saving it.",
        );
    }
}

/// Sends a line such as `READY=1` to systemd, if it supervises the process.
pub fn notify(state: &str) {
    if manager() == ServiceManager::Systemd
        && let Err(error) = send(state)
    {
        log::warning(&format!("systemd supervision error: sd_notify: {error}"));
    }
}

/// Sends a datagram to the socket named by `NOTIFY_SOCKET`. A leading `@` denotes Linux's abstract socket namespace.
fn send(state: &str) -> io::Result<()> {
    let name = std::env::var("NOTIFY_SOCKET").map_err(|_| io::ErrorKind::NotFound)?;
    let address = match name.strip_prefix('@') {
        Some(name) => platform::server::abstract_address(name)?,
        None => SocketAddr::from_pathname(&name)?,
    };
    UnixDatagram::unbound()?.send_to_addr(state.as_bytes(), &address).map(|_| ())
}
