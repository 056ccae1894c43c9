//! Huge pages. As in Redis, the process uses them only where it asks for them, unless `disable-thp` is off.
//!
//! They make address translation faster. But the first access to one has to wait until two megabytes have
//! been cleared, which can take milliseconds. They also take more memory, because the allocator has separate
//! pages for each size of block. Values of 64 MB or more ask for them: these use whole pages, and are faster to create.

use platform::kernel_file::HUGE_PAGES;

/// Disables huge pages if the system gives them to all processes. Must be called before much memory is allocated.
pub fn disable() {
    if HUGE_PAGES.read().is_ok_and(|setting| !setting.contains("[always]")) {
        return;
    }
    if let Err(error) = platform::server::disable_huge_pages() {
        os::log::warning(&format!("Cannot do without huge pages: {error}"));
    }
}
