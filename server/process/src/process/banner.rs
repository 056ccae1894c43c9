//! The banner at the beginning of the log.

use config::{LogFormat, Settings};
use os::log;
use std::io::IsTerminal;

/// Logs the mode and port, with an ASCII logo on a terminal, or as a single line in a log file.
pub(super) fn show(settings: &Settings, mode: &str) {
    let port = settings.port;
    let is_terminal = settings.logfile.is_empty() && std::io::stdout().is_terminal();
    if !(is_terminal || settings.always_show_logo) || settings.log_format != LogFormat::Legacy {
        return log::notice(&format!("Running mode={mode}, port={port}."));
    }
    log::raw(&format!(
        "\n\
         \x20      ______________\n\
         \x20     /\\  /\\    /\\  /\\        Balas {} ({}) 64 bit\n\
         \x20    /__\\/__\\__/__\\/__\\\n\
         \x20    \\   \\  \\  /  /   /       Running in {mode} mode\n\
         \x20     \\   \\  \\/  /   /        Port: {port}\n\
         \x20      \\   \\ /\\ /   /         PID: {}\n\
         \x20       \\   \\  /   /\n\
         \x20        \\___\\/___/\n\n",
        os::BALAS_VERSION,
        os::identity::title_and_version(),
        std::process::id()
    ));
}
