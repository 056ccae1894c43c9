//! The PID file.

use config::Settings;
use os::log;
use std::path::PathBuf;

/// Returns the PID file's path, or `None` if no file should be written.
pub(super) fn path(settings: &Settings) -> Option<PathBuf> {
    match settings.pidfile.as_str() {
        "" if settings.daemonize => Some(PathBuf::from(format!("/var/run/{}.pid", settings.identity.name()))),
        "" => None,
        path => Some(PathBuf::from(path)),
    }
}

/// Writes the file. An error is logged, but does not prevent startup.
pub(super) fn write(settings: &Settings) {
    let Some(path) = path(settings) else { return };
    if let Err(error) = std::fs::write(path, format!("{}\n", std::process::id())) {
        log::warning(&format!("Failed to write PID file: {}", config::strerror(&error)));
    }
}
