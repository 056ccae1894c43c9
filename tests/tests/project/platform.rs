//! Linux-only code stays in `support/platform`. `tests/macos` finds more, but is too slow to run for each change.

use super::docs::{read, root};
use super::workspace::{packages, sources};

const LINUX_ONLY: &[&str] = &[
    "\"/proc",
    "\"/sys",
    "\"/dev/shm",
    "target_os",
    "os::linux",
    "::epoll",
    "::eventfd",
    "::inotify",
    "::timerfd",
    "Boottime",
    "MADV_HUGEPAGE",
    "O_TMPFILE",
    "RUSAGE_THREAD",
    "fallocate",
    "mremap",
    "posix_fadvise",
    "prctl",
    "sched_setaffinity",
    "sync_file_range",
    "tcp_cork",
    "tcp_quickack",
    "tcp_user_timeout",
];

#[test]
fn only_the_platform_crate_has_linux_only_code() {
    let is_in = |file: &std::path::Path, dir: &str| file.starts_with(root().join(dir));
    let roots = packages().into_iter().flat_map(|package| package.roots);
    let of_program = roots.filter(|file| {
        (file.ends_with("lib.rs") || *file == root().join("main.rs"))
            && !is_in(file, "tests")
            && !is_in(file, "bench")
    });
    let (mut allowed, mut misplaced) = (Vec::new(), Vec::new());
    for file in of_program.flat_map(|file| sources(&file)) {
        let text = read(&file);
        let code: String = text.lines().filter(|line| !line.trim_start().starts_with("//")).collect();
        let list = if is_in(&file, "support/platform") { &mut allowed } else { &mut misplaced };
        let found = LINUX_ONLY.iter().filter(|word| code.contains(**word));
        list.extend(found.map(|word| format!("{}: {word}", file.display())));
    }
    assert!(allowed.len() > 5, "the search misses the known uses: {allowed:#?}");
    assert!(
        misplaced.is_empty(),
        "move these to support/platform, with a portable alternative: {misplaced:#?}"
    );
}
