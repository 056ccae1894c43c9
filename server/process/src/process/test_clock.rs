//! Sets the [data clock](os::data_clock) when `balas cluster control` [requests it](config::test_clock).

use config::test_clock::{ClockShiftReport, ClockShiftRequest, VARIABLE};
use node::Server;
use os::{clock, data_clock, log};
use session::{IoThreadMessage, PauseOwner};
use signal_hook::consts::SIGUSR2;
use signal_hook::iterator::Signals;
use stats::ThreadStats;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, mpsc};
use std::time::Duration;
use std::{io, thread};

const MILLISECOND: Duration = Duration::from_millis(1);

/// Starts the thread that applies clock changes on SIGUSR2, if the environment enables the test clock.
///
/// Requires: no data is loaded, and no command is running.
pub(super) fn start(server: Arc<Server>) -> io::Result<()> {
    let Some(dir) = config::test_clock::directory() else { return Ok(()) };
    log::warning(&format!(
        "The test clock is enabled by {VARIABLE}, so tests can expire keys early. Do not use it in production."
    ));
    let mut signals = Signals::new([SIGUSR2])?;
    set_offset(ClockShiftRequest::read(&dir)?);
    // Write an initial report file to tell the controller that the SIGUSR2 handler is installed.
    ClockShiftReport::default().write(&dir)?;
    thread::Builder::new().name("test-clock".into()).spawn(move || {
        let mut stats = None;
        for _ in signals.forever() {
            let stats = stats.get_or_insert_with(|| server.stats.thread());
            if let Err(error) =
                ClockShiftRequest::read(&dir).and_then(|request| apply(&server, request, stats).write(&dir))
            {
                log::warning(&format!("Can't use the test clock in {}: {error}", dir.display()));
            }
        }
    })?;
    Ok(())
}

fn set_offset(request: ClockShiftRequest) {
    let offset_ms = request.offset_ms;
    if offset_ms != data_clock::offset_ms() {
        data_clock::set_offset_ms(offset_ms);
        let direction = if offset_ms < 0 { "behind" } else { "ahead of" };
        log::notice(&format!("The test clock is {} ms {direction} real time", offset_ms.abs()));
    }
}

fn apply(server: &Server, request: ClockShiftRequest, stats: &ThreadStats) -> ClockShiftReport {
    let Server { data, replication, .. } = server;
    // A key is still alive in the last millisecond of its TTL. Wait one more, so that advancing the clock by exactly
    // the TTL expires the key.
    thread::sleep(MILLISECOND);
    let now_ms = between_batches(server, || {
        data.limit_expire_cycles(Some(data_clock::now_ms()));
        set_offset(request);
        data_clock::now_ms()
    });
    let is_paused = data.holds().is_in_effect(PauseOwner::ClientPause);
    // Do not delete keys if the test has suspended expiry. Expired keys are then only hidden, as if real time had
    // passed.
    let is_suspended =
        is_paused || server.config.switches.expiry_paused.load(Relaxed) || server.settings().import_mode;
    let is_held = !is_suspended && expire(server, now_ms);
    data.limit_expire_cycles(None);
    data.retry_waiters(now_ms);
    replication.feed(data.log(), &server.settings(), clock::now_ms(), stats);
    let repl_offset = data.log().end();
    deliver_mail(server);
    let master = replication.master().filter(|_| !is_paused && !replication.is_link_down());
    ClockShiftReport {
        serial: request.serial,
        is_held,
        repl_offset,
        master_port: master.map_or(0, |address| address.1),
    }
}

/// Tries to delete all expired keys. Returns whether any remain.
fn expire(server: &Server, now_ms: i64) -> bool {
    let _one_broadcast = server.data.tracking().begin_broadcast_batch(&server.mailboxes);
    server.data.expire_all(now_ms)
}

/// Waits until the IO threads have tried to write all earlier events to their subscribers' sockets.
fn deliver_mail(server: &Server) {
    let (sender, all_dropped) = mpsc::channel();
    server.mailboxes.post_all(move || IoThreadMessage::Barrier(sender.clone()));
    let _ = all_dropped.recv();
    between_batches(server, || ());
}

/// Runs `f` with exclusive access. Waits for any slow script to end first, because a pending request for exclusive
/// access would block SCRIPT KILL.
fn between_batches<R>(server: &Server, f: impl FnOnce() -> R) -> R {
    let is_busy = || server.data.busy().is_any();
    loop {
        if !is_busy()
            && let Some(_exclusive) = server.gate.enter_exclusive_unless(is_busy)
        {
            return f();
        }
        thread::sleep(MILLISECOND);
    }
}
