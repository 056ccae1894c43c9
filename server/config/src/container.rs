//! The memory available to the process: the machine's RAM and the cgroup limits (v1 and v2).
//!
//! A limit covers a cgroup and all its descendants, so the process's cgroup and every visible ancestor are checked.
//! Limits can change while the process runs.

use platform::kernel_file::{CGROUPS, MOUNTS};
use std::fs::read_to_string;
use std::path::{Component, Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{LazyLock, OnceLock};

/// The control groups of a process.
pub struct ProcessCgroups {
    version: &'static CgroupFileLayout,
    /// The directories of the process's cgroup and its ancestors, innermost first.
    groups: Vec<PathBuf>,
    machine_bytes: u64,
    /// The smallest limit found by the last successful read, or 0 if there is none.
    last_limit_bytes: AtomicU64,
}

/// The memory limit and usage of one cgroup.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CgroupUsage {
    pub limit_bytes: u64,
    /// The memory used by all of the group's processes, excluding caches that the kernel reclaims before an OOM kill.
    pub occupied_bytes: u64,
}

/// The file and field names for one cgroup version.
struct CgroupFileLayout {
    /// The files that hold memory limits. The kernel kills or throttles processes that exceed one.
    limit_files: &'static [&'static str],
    usage_file: &'static str,
    /// The `memory.stat` field with the smallest limit of all ancestor cgroups, including those that are not visible
    /// from inside a container.
    inherited_limit: Option<&'static str>,
    /// The `memory.stat` fields that count reclaimable caches. These exclude tmpfs files.
    reclaimable: &'static [&'static str],
    /// The file that reports kernel memory, if `memory.stat` does not. That memory is treated as reclaimable, because
    /// most of it is the dentry cache.
    kernel_file: Option<&'static str>,
}

const V1: CgroupFileLayout = CgroupFileLayout {
    limit_files: &["memory.limit_in_bytes"],
    usage_file: "memory.usage_in_bytes",
    inherited_limit: Some("hierarchical_memory_limit"),
    reclaimable: &["total_active_file", "total_inactive_file"],
    kernel_file: Some("memory.kmem.usage_in_bytes"),
};

const V2: CgroupFileLayout = CgroupFileLayout {
    limit_files: &["memory.max", "memory.high"],
    usage_file: "memory.current",
    inherited_limit: None,
    reclaimable: &["active_file", "inactive_file", "slab_reclaimable"],
    kernel_file: None,
};

impl ProcessCgroups {
    /// Returns this process's cgroups, as detected on the first call.
    pub fn own() -> &'static ProcessCgroups {
        static OWN: LazyLock<ProcessCgroups> = LazyLock::new(|| {
            let [memberships, mounts] = [CGROUPS, MOUNTS].map(|file| file.read().unwrap_or_default());
            ProcessCgroups::find(&memberships, &mounts, system_memory_bytes())
        });
        &OWN
    }

    /// Locates the process's cgroups, given the contents of `/proc/self/cgroup` and `/proc/self/mountinfo`.
    fn find(memberships: &str, mounts: &str, machine_bytes: u64) -> ProcessCgroups {
        let has_memory = |list: &str| list.split(',').any(|name| name == "memory");
        let group = |is_wanted: &dyn Fn(&str) -> bool| {
            let mut lines = memberships.lines().filter_map(|line| line.split_once(':')?.1.split_once(':'));
            lines.find(|(controllers, _)| is_wanted(controllers)).map(|(_, path)| path)
        };
        let in_v1 = |path| dirs(path, mounts, |kind, options| kind == "cgroup" && has_memory(options));
        let in_v2 = |path| dirs(path, mounts, |kind, _| kind == "cgroup2");
        // If both versions are mounted, prefer v1 when it has the memory controller.
        let (version, groups) = match group(&has_memory) {
            Some(path) => (&V1, in_v1(path).unwrap_or_default()),
            None => (&V2, group(&str::is_empty).and_then(in_v2).unwrap_or_default()),
        };
        ProcessCgroups { version, groups, machine_bytes, last_limit_bytes: AtomicU64::new(0) }
    }

    /// Reads the limit and usage of each cgroup whose limit does not exceed the machine's memory. A limit equal to the
    /// machine's memory counts, because lxcfs reports the container's limit as total RAM. Returns `None` on a transient
    /// error, such as running out of file descriptors.
    pub fn limited_groups(&self) -> Option<Vec<CgroupUsage>> {
        let mut limited = Vec::new();
        for (depth, dir) in self.groups.iter().enumerate() {
            let own_limit = self.version.limit_files.iter().try_fold(u64::MAX, |smallest, name| {
                Some(smallest.min(read_file(dir, name)?.trim().parse().unwrap_or(u64::MAX)))
            })?;
            let inherited = self.version.inherited_limit.filter(|_| depth == 0);
            if own_limit > self.machine_bytes && inherited.is_none() {
                continue;
            }
            let stat = read_file(dir, "memory.stat")?;
            let limit_bytes =
                inherited.and_then(|name| stat_field(&stat, name)).unwrap_or(u64::MAX).min(own_limit);
            if limit_bytes <= self.machine_bytes {
                let number = |name| Some(read_file(dir, name)?.trim().parse::<u64>().unwrap_or(0));
                let usage = number(self.version.usage_file)?
                    .saturating_sub(self.version.kernel_file.map_or(Some(0), number)?);
                let caches = self.version.reclaimable.iter().filter_map(|name| stat_field(&stat, name));
                limited.push(CgroupUsage {
                    limit_bytes,
                    occupied_bytes: caches.fold(usage, u64::saturating_sub),
                });
            }
        }
        let smallest = limited.iter().map(|group| group.limit_bytes).min();
        self.last_limit_bytes.store(smallest.unwrap_or(0), Relaxed);
        Some(limited)
    }

    /// Whether the process can read the memory usage of at least one of its cgroups.
    pub fn has_memory_controller(&self) -> bool {
        let is_readable = |dir: &PathBuf| read_to_string(dir.join(self.version.usage_file)).is_ok();
        self.groups.iter().any(is_readable)
    }

    /// Rereads the cgroup memory limits and returns the smallest.
    pub fn limit_bytes(&self) -> Option<u64> {
        self.limited_groups();
        self.last_limit_bytes()
    }

    /// Returns the smallest limit found by the last successful read.
    pub fn last_limit_bytes(&self) -> Option<u64> {
        Some(self.last_limit_bytes.load(Relaxed)).filter(|&bytes| bytes > 0)
    }
}

/// Reads a cgroup file. Returns an empty string if access is denied or the file is missing, as it is in a group without
/// a memory controller. Returns `None` on any other error.
fn read_file(dir: &Path, name: &str) -> Option<String> {
    use std::io::ErrorKind::{NotFound, PermissionDenied};
    match read_to_string(dir.join(name)) {
        Err(error) if matches!(error.kind(), NotFound | PermissionDenied) => Some(String::new()),
        result => result.ok(),
    }
}

fn stat_field(stat: &str, name: &str) -> Option<u64> {
    stat.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok())
}

/// Returns the directories of a cgroup and its ancestors. Uses the last mount that contains the group, and whose type
/// and options satisfy `fits`.
fn dirs(group: &str, mounts: &str, fits: impl Fn(&str, &str) -> bool) -> Option<Vec<PathBuf>> {
    mounts.lines().rev().find_map(|line| {
        let (place, system) = line.split_once(" - ")?;
        let mut place = place.split(' ').skip(3).map(unescape);
        let mut system = system.split(' ');
        if !fits(system.next()?, system.nth(1)?) {
            return None;
        }
        let root = place.next()?;
        let mount_point = PathBuf::from(place.next()?);
        let below = Path::new(group).strip_prefix(root).ok()?;
        // Reject a group outside the process's cgroup namespace. The path of such a group begins with `..`.
        let is_visible = below.components().all(|part| matches!(part, Component::Normal(_)));
        is_visible.then(|| below.ancestors().map(|group| mount_point.join(group)).collect())
    })
}

/// Decodes the octal escapes in a `mountinfo` path.
fn unescape(path: &str) -> String {
    path.replace("\\040", " ").replace("\\011", "\t").replace("\\012", "\n").replace("\\134", "\\")
}

/// Returns the size of the machine's memory, or 0 if `/proc` cannot be read.
pub fn system_memory_bytes() -> u64 {
    // Cached, because reading `/proc/meminfo` takes longer than the rest of the INFO command.
    static BYTES: OnceLock<u64> = OnceLock::new();
    *BYTES.get_or_init(|| platform::server::total_memory_bytes().unwrap_or(0))
}

/// Returns the container's limit, or else the size of the machine's memory.
pub fn usable_memory_bytes() -> u64 {
    ProcessCgroups::own().limit_bytes().unwrap_or_else(system_memory_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MACHINE_BYTES: u64 = 1_000_000;
    const NO_LIMIT_V1: &str = "9223372036854771712\n";

    /// Returns the limits and the occupied memory that a process finds. `root` is the group that is mounted.
    fn groups(memberships: &str, root: &str, system: &str, files: &[(&str, &str)]) -> Vec<(u64, u64)> {
        let dir = tempfile::Builder::new().prefix("control groups").tempdir().unwrap();
        for (name, text) in files {
            let path = dir.path().join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }
        let mount_point = dir.path().to_str().unwrap().replace(' ', "\\040");
        let mounts = format!(
            "22 1 8:1 / / rw - ext4 /dev/sda1 rw\n35 22 0:30 {root} {mount_point} ro,nosuid shared:9 - {system}\n\
             36 22 0:31 / /nowhere rw - cgroup cgroup rw,cpu\n"
        );
        let found = ProcessCgroups::find(memberships, &mounts, MACHINE_BYTES).limited_groups().unwrap();
        found.iter().map(|group| (group.limit_bytes, group.occupied_bytes)).collect()
    }

    #[test]
    fn version_2_has_nested_limits_and_caches_do_not_count() {
        let files = [
            ("pod/app/x:y/memory.max", "max\n"),
            ("pod/app/memory.max", "5000\n"),
            ("pod/app/memory.current", "4900\n"),
            (
                "pod/app/memory.stat",
                "file 2000\nshmem 300\ninactive_file 1000\nactive_file 700\nslab_reclaimable 50\n",
            ),
            ("pod/memory.max", "4000\n"),
            ("pod/memory.current", "3500\n"),
        ];
        let found = groups("0::/pod/app/x:y\n", "/", "cgroup2 cgroup2 rw", &files);
        assert_eq!(found, [(5000, 3150), (4000, 3500)]);
    }

    #[test]
    fn the_smaller_of_memory_high_and_memory_max_is_the_limit() {
        for (high, max, limit) in [("4000", "5000", 4000), ("4000", "max", 4000), ("max", "5000", 5000)] {
            let files = [("memory.high", high), ("memory.max", max)];
            assert_eq!(groups("0::/\n", "/", "cgroup2 cgroup2 rw", &files), [(limit, 0)]);
        }
    }

    #[test]
    fn a_container_sees_its_own_group_as_the_top() {
        let files = [("memory.max", "5000\n"), ("memory.current", "10\n")];
        assert_eq!(groups("0::/\n", "/", "cgroup2 cgroup2 rw", &files), [(5000, 10)]);
        assert_eq!(groups("0::/docker/1\n", "/docker/1", "cgroup2 cgroup2 rw", &files), [(5000, 10)]);
    }

    #[test]
    fn a_limit_can_be_shown_as_the_memory_of_the_machine() {
        assert_eq!(
            groups("0::/\n", "/", "cgroup2 cgroup2 rw", &[("memory.max", "1000000\n")]),
            [(MACHINE_BYTES, 0)]
        );
    }

    #[test]
    fn version_1_knows_the_limit_of_a_hidden_ancestor() {
        let stat =
            "active_file 1\nhierarchical_memory_limit 7000\ntotal_inactive_file 100\ntotal_active_file 20\n";
        let files = [
            ("memory.limit_in_bytes", NO_LIMIT_V1),
            ("memory.usage_in_bytes", "950\n"),
            ("memory.kmem.usage_in_bytes", "50\n"),
            ("memory.stat", stat),
        ];
        let memberships = "5:cpu:/\n4:blkio,memory:/docker/1\n0::/\n";
        assert_eq!(groups(memberships, "/docker/1", "cgroup cgroup rw,blkio,memory", &files), [(7000, 780)]);
    }

    #[test]
    fn other_groups_large_limits_and_nonsense_are_no_limit() {
        let limited = [("memory.max", "5000\n")];
        for (memberships, root) in
            [("0::/../other\n", "/"), ("0::/other\n", "/docker/1"), ("", "/"), ("nonsense", "/")]
        {
            assert_eq!(groups(memberships, root, "cgroup2 cgroup2 rw", &limited), [], "{memberships}");
        }
        for limit in ["1000001\n", "-1\n", ""] {
            assert_eq!(groups("0::/\n", "/", "cgroup2 cgroup2 rw", &[("memory.max", limit)]), [], "{limit}");
        }
    }
}
