//! Reads the CPU time and memory of a process from `/proc`, and the kind of machine.

use std::fs;
use std::path::Path;

/// The unit of utime and stime. It is the same on all architectures.
const TICKS_PER_SECOND: u64 = 100;

/// Returns the CPU time of all threads in nanoseconds.
///
/// Uses `schedstat`, which does not include threads that have ended. If the kernel does not provide it, uses `stat`,
/// whose unit is 10 ms.
pub fn cpu_ns(pid: u32) -> Option<u64> {
    threads_ns(pid).or_else(|| ticks_ns(pid))
}

fn threads_ns(pid: u32) -> Option<u64> {
    let tasks = fs::read_dir(format!("/proc/{pid}/task")).ok()?;
    let of = |path: &Path| -> Option<u64> {
        fs::read_to_string(path.join("schedstat")).ok()?.split(' ').next()?.parse().ok()
    };
    tasks.map(|task| of(&task.ok()?.path())).sum()
}

/// Returns the CPU time of a process, including its threads and children that have ended. The unit of the kernel is 10 ms.
pub fn cpu_with_children_ns(pid: u32) -> Option<u64> {
    // cutime and cstime follow utime and stime.
    sum_of_ticks_ns(pid, 4)
}

fn ticks_ns(pid: u32) -> Option<u64> {
    sum_of_ticks_ns(pid, 2)
}

fn sum_of_ticks_ns(pid: u32, count: usize) -> Option<u64> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let fields = fields_after_name(&stat)?;
    // utime and stime are fields 14 and 15, and `fields` begins with field 3.
    let ticks: u64 =
        fields.get(11..11 + count)?.iter().map(|field| field.parse::<u64>().ok()).sum::<Option<_>>()?;
    Some(ticks * (1_000_000_000 / TICKS_PER_SECOND))
}

/// Returns the fields from the third one on. The second one is the program's name in parentheses, which can contain
/// blanks and parentheses.
fn fields_after_name(stat: &str) -> Option<Vec<&str>> {
    Some(stat.rsplit_once(')')?.1.split_ascii_whitespace().collect())
}

/// Returns the resident memory of a process.
pub fn rss_bytes(pid: u32) -> Option<u64> {
    kib_line(&fs::read_to_string(format!("/proc/{pid}/status")).ok()?, "VmRSS:")
}

/// Returns the largest resident memory that a process has had.
pub fn peak_rss_bytes(pid: u32) -> Option<u64> {
    kib_line(&fs::read_to_string(format!("/proc/{pid}/status")).ok()?, "VmHWM:")
}

/// Lets the peak of [`peak_rss_bytes`] begin again at the present value.
pub fn reset_peak_rss(pid: u32) -> std::io::Result<()> {
    fs::write(format!("/proc/{pid}/clear_refs"), "5")
}

/// Returns the resident memory of a process and its children. Shared pages count only once, so the result shows how
/// much memory a fork needs.
pub fn bytes_with_children(pid: u32) -> Option<u64> {
    let pss = |pid: u32| kib_line(&fs::read_to_string(format!("/proc/{pid}/smaps_rollup")).ok()?, "Pss:");
    // In this order, no page counts twice if a child starts or ends meanwhile.
    let (children, own) = (children(pid), pss(pid)?);
    Some(own + children.into_iter().filter_map(pss).sum::<u64>())
}

fn children(pid: u32) -> Vec<u32> {
    let parent_of = |pid: u32| -> Option<u32> {
        let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
        fields_after_name(&stat)?.get(1)?.parse().ok()
    };
    let Ok(entries) = fs::read_dir("/proc") else { return Vec::new() };
    let pids = entries.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse::<u32>().ok());
    pids.filter(|&child| parent_of(child) == Some(pid)).collect()
}

/// Describes the processor, the memory and the kernel.
pub fn machine() -> String {
    let read = |file| fs::read_to_string(format!("/proc/{file}")).unwrap_or_default();
    let cpus = read("cpuinfo");
    let model = cpus.lines().find_map(|line| line.strip_prefix("model name")?.split_once(": "));
    let cores = cpus.lines().filter(|line| line.starts_with("processor")).count();
    let kind = if cpus.contains(" hypervisor") { "virtual cores" } else { "cores" };
    let gib = kib_line(&read("meminfo"), "MemTotal:").unwrap_or(0).div_ceil(1 << 30);
    let release = read("sys/kernel/osrelease");
    let version = release.trim().split('-').next().unwrap_or_default();
    format!(
        "{}, {cores} {kind}, {gib} GiB, Linux {version}",
        model.map_or(std::env::consts::ARCH, |(_, name)| name)
    )
}

/// Returns the bytes in a line such as `VmRSS:   1234 kB`.
fn kib_line(text: &str, name: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix(name))?;
    Some(line.trim().strip_suffix("kB")?.trim().parse::<u64>().ok()? * 1024)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn program_names_can_contain_parentheses() {
        let stat = "7 (a) b (c) S 1 7 7 0 -1 4194304 1 2 3 4 55 66 0 0 20 0 1";
        let fields = fields_after_name(stat).unwrap();
        assert_eq!((fields[0], fields[1], fields[11], fields[12]), ("S", "1", "55", "66"));
    }

    #[test]
    fn this_process_has_used_memory_and_time() {
        let pid = std::process::id();
        assert!(cpu_ns(pid).is_some() && ticks_ns(pid).is_some());
        assert!(rss_bytes(pid).unwrap() > 100_000);
        assert!(bytes_with_children(pid).unwrap() > 10_000);
    }
}
