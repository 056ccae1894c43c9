//! Asks the kernel whether another thread of this process is running or blocked.

use platform::kernel_file::{THIS_THREAD, THREADS};
use std::fs;

thread_local! {
    static ID: Option<u32> =
        THIS_THREAD.path().and_then(fs::read_link).ok().and_then(|path| path.file_name()?.to_str()?.parse().ok());
}

/// Returns the calling thread's kernel thread ID, or 0 if `/proc` is unavailable.
pub fn own_id() -> u32 {
    ID.with(|id| id.unwrap_or(0))
}

/// Whether a thread is blocked, for example on a lock. A thread that is only waiting for a CPU does not count.
pub fn is_asleep(id: u32) -> bool {
    let line = THREADS.path().and_then(|threads| fs::read_to_string(threads.join(format!("{id}/stat"))));
    line.is_ok_and(|line| line.rsplit_once(") ").is_some_and(|(_, fields)| fields.starts_with('S')))
}
