//! Transparent huge pages. As in Redis, the process opts out of them unless `disable-thp` is set to `no`.
//!
//! Huge pages speed up address translation, but the first access must zero two megabytes, which can take milliseconds.
//! They also use more memory, because the allocator has separate pages for each size class. Values of 64 MB or more
//! request huge pages explicitly: they fill whole pages, and are faster to create that way.

use platform::kernel_file::HUGE_PAGES;

/// Disables huge pages for this process if the system-wide setting is `always` or cannot be read. Must be called before
/// much memory is allocated.
pub fn disable() {
    if HUGE_PAGES.read().is_ok_and(|setting| !setting.contains("[always]")) {
        return;
    }
    if let Err(error) = platform::server::disable_huge_pages() {
        os::log::warning(&format!("Cannot do without huge pages: {error}"));
    }
}
