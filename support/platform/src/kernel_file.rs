//! The files in `/proc` and `/sys` that have no portable replacement. Callers must work without them: the portable build
//! never opens them, and they can be missing on Linux too.

use std::path::Path;
use std::{fmt, fs, io};

pub const CGROUPS: KernelFile = KernelFile("/proc/self/cgroup");
pub const MOUNTS: KernelFile = KernelFile("/proc/self/mountinfo");
pub const OOM_SCORE: KernelFile = KernelFile("/proc/self/oom_score_adj");
pub const OWN_MEMORY: KernelFile = KernelFile("/proc/self/mem");
pub const OWN_STAT: KernelFile = KernelFile("/proc/self/stat");
pub const OWN_STATUS: KernelFile = KernelFile("/proc/self/status");
pub const THREADS: KernelFile = KernelFile("/proc/self/task");
pub const THIS_THREAD: KernelFile = KernelFile("/proc/thread-self");
pub const MEMORY_INFO: KernelFile = KernelFile("/proc/meminfo");
pub const MAX_BACKLOG: KernelFile = KernelFile("/proc/sys/net/core/somaxconn");
pub const OVERCOMMIT: KernelFile = KernelFile("/proc/sys/vm/overcommit_memory");
pub const HUGE_PAGES: KernelFile = KernelFile("/sys/kernel/mm/transparent_hugepage/enabled");
pub const CLOCK: KernelFile = KernelFile("/sys/devices/system/clocksource/clocksource0/current_clocksource");
pub const AVAILABLE_CLOCKS: KernelFile =
    KernelFile("/sys/devices/system/clocksource/clocksource0/available_clocksource");

/// A file or directory that the Linux kernel provides.
#[derive(Clone, Copy)]
pub struct KernelFile(&'static str);

impl KernelFile {
    /// Returns the path, or an error in the portable build.
    pub fn path(self) -> io::Result<&'static Path> {
        if crate::IS_PORTABLE { Err(io::ErrorKind::Unsupported.into()) } else { Ok(Path::new(self.0)) }
    }

    pub fn read(self) -> io::Result<String> {
        Ok(String::from_utf8_lossy(&fs::read(self.path()?)?).into_owned())
    }

    pub fn write(self, text: &str) -> io::Result<()> {
        fs::write(self.path()?, text)
    }

    /// Finds the line that starts with `label`, such as `MemTotal: 1024 kB`, and returns its value in bytes.
    pub fn bytes(self, label: &str) -> Option<u64> {
        let text = self.read().ok()?;
        let rest = text.lines().find_map(|line| line.strip_prefix(label))?;
        Some(rest.trim().trim_end_matches(" kB").parse::<u64>().ok()? * 1024)
    }
}

impl fmt::Display for KernelFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0)
    }
}
