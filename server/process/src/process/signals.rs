//! Signals. SIGTERM and SIGINT shut the server down, SIGABRT logs a crash report, and the others are logged
//! or ignored.

use config::Settings;
use node::Server;
use os::{ShutdownCoordinator, ShutdownOptions, log};
use signal_hook::consts::{SIGABRT, SIGALRM, SIGHUP, SIGINT, SIGPIPE, SIGTERM, SIGUSR1, SIGUSR2, SIGXFSZ};
use signal_hook::iterator::Signals;
use std::io;
use std::sync::Arc;

/// Installs signal handlers that queue each signal for [`handle`].
pub(super) fn catch() -> io::Result<Signals> {
    // Signals that `handle` does not act on are effectively ignored. Catching SIGXFSZ makes a write beyond `ulimit -f`
    // return an error instead of killing the process.
    Signals::new([SIGTERM, SIGINT, SIGHUP, SIGPIPE, SIGUSR1, SIGUSR2, SIGALRM, SIGABRT, SIGXFSZ])
}

/// Spawns a thread that handles signals until the process exits.
pub(super) fn handle(mut signals: Signals, server: Arc<Server>) -> io::Result<()> {
    std::thread::Builder::new().name("signals".into()).spawn(move || {
        for signal in signals.forever() {
            match signal {
                SIGTERM | SIGINT => shut_down(&server.shutdown, &server.settings(), signal),
                SIGABRT => {
                    os::crash::by_signal(nix::sys::signal::Signal::SIGABRT);
                }
                SIGALRM => log::warning("Received SIGALRM"),
                _ => {}
            }
        }
    })?;
    Ok(())
}

fn shut_down(shutdown: &ShutdownCoordinator, settings: &Settings, signal: i32) {
    let (name, words) = match signal {
        SIGINT => ("SIGINT", &settings.shutdown_on_sigint),
        _ => ("SIGTERM", &settings.shutdown_on_sigterm),
    };
    log::warning(&format!("Received {name} scheduling shutdown..."));
    let again = shutdown.ask(ShutdownOptions::from_words(words), None);
    if again && signal == SIGINT {
        log::warning("You insist... exiting now.");
        let _ = std::fs::remove_file(os::temporary_dump());
        std::process::exit(1);
    }
}
