//! The memory that the process may use: that of the machine, and the limits of its control groups (cgroups 1 and 2).
//!
//! A limit applies to a group together with all groups below it. So each group from that of the process up to the top
//! counts, as far as the mount shows them. Limits can change while the process runs.

use platform::kernel_file::{CGROUPS, MOUNTS};
use std::fs::read_to_string;
use std::path::{Component, Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{LazyLock, OnceLock};

/// The control groups of a process.
pub struct Container {
    version: &'static Version,
    /// The folder of the process's group, then those of its ancestors.
    groups: Vec<PathBuf>,
    machine_bytes: u64,
    /// The smallest limit at the last reading, or 0.
    last_limit_bytes: AtomicU64,
}

/// A group that has a limit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Group {
    pub limit_bytes: u64,
    /// What all of its processes use, without the caches that the kernel frees before it kills one.
    pub occupied_bytes: u64,
}

/// The names in a version of cgroups.
struct Version {
    /// Beyond one of these limits, the kernel kills or slows down the processes.
    limit_files: &'static [&'static str],
    usage_file: &'static str,
    /// The line of `memory.stat` with the smallest limit of all ancestors, also of those that the mount hides.
    inherited_limit: Option<&'static str>,
    /// The lines of `memory.stat` with caches. Files in a tmpfs are not among them.
    reclaimable: &'static [&'static str],
    /// The file with the kernel's memory, if `memory.stat` lacks it. Most of this is the cache of file names.
    kernel_file: Option<&'static str>,
}

const V1: Version = Version {
    limit_files: &["memory.limit_in_bytes"],
    usage_file: "memory.usage_in_bytes",
    inherited_limit: Some("hierarchical_memory_limit"),
    reclaimable: &["total_active_file", "total_inactive_file"],
    kernel_file: Some("memory.kmem.usage_in_bytes"),
};

const V2: Version = Version {
    limit_files: &["memory.max", "memory.high"],
    usage_file: "memory.current",
    inherited_limit: None,
    reclaimable: &["active_file", "inactive_file", "slab_reclaimable"],
    kernel_file: None,
};

impl Container {
    /// Returns the groups in which this process was when it first asked.
    pub fn own() -> &'static Container {
        static OWN: LazyLock<Container> = LazyLock::new(|| {
            let [memberships, mounts] = [CGROUPS, MOUNTS].map(|file| file.read().unwrap_or_default());
            Container::find(&memberships, &mounts, system_memory_bytes())
        });
        &OWN
    }

    /// `memberships` and `mounts` are the texts of `/proc/self/cgroup` and `/proc/self/mountinfo`.
    fn find(memberships: &str, mounts: &str, machine_bytes: u64) -> Container {
        let has_memory = |list: &str| list.split(',').any(|name| name == "memory");
        let group = |is_wanted: &dyn Fn(&str) -> bool| {
            let mut lines = memberships.lines().filter_map(|line| line.split_once(':')?.1.split_once(':'));
            lines.find(|(controllers, _)| is_wanted(controllers)).map(|(_, path)| path)
        };
        let in_v1 = |path| folders(path, mounts, |kind, options| kind == "cgroup" && has_memory(options));
        let in_v2 = |path| folders(path, mounts, |kind, _| kind == "cgroup2");
        // If both versions are mounted, the controller is in version 1.
        let (version, groups) = match group(&has_memory) {
            Some(path) => (&V1, in_v1(path).unwrap_or_default()),
            None => (&V2, group(&str::is_empty).and_then(in_v2).unwrap_or_default()),
        };
        Container { version, groups, machine_bytes, last_limit_bytes: AtomicU64::new(0) }
    }

    /// Reads the groups whose limit is at most the machine's memory, which lxcfs replaces with the limit. `None` if files cannot
    /// be read at the moment, for example because all file descriptors are in use.
    pub fn limited_groups(&self) -> Option<Vec<Group>> {
        let mut limited = Vec::new();
        for (depth, folder) in self.groups.iter().enumerate() {
            let own_limit = self.version.limit_files.iter().try_fold(u64::MAX, |smallest, name| {
                Some(smallest.min(read_file(folder, name)?.trim().parse().unwrap_or(u64::MAX)))
            })?;
            let inherited = self.version.inherited_limit.filter(|_| depth == 0);
            if own_limit > self.machine_bytes && inherited.is_none() {
                continue;
            }
            let stat = read_file(folder, "memory.stat")?;
            let limit_bytes =
                inherited.and_then(|name| figure(&stat, name)).unwrap_or(u64::MAX).min(own_limit);
            if limit_bytes <= self.machine_bytes {
                let number = |name| Some(read_file(folder, name)?.trim().parse::<u64>().unwrap_or(0));
                let usage = number(self.version.usage_file)?
                    .saturating_sub(self.version.kernel_file.map_or(Some(0), number)?);
                let caches = self.version.reclaimable.iter().filter_map(|name| figure(&stat, name));
                limited.push(Group { limit_bytes, occupied_bytes: caches.fold(usage, u64::saturating_sub) });
            }
        }
        let smallest = limited.iter().map(|group| group.limit_bytes).min();
        self.last_limit_bytes.store(smallest.unwrap_or(0), Relaxed);
        Some(limited)
    }

    /// Whether the process can see how much memory one of its groups uses.
    pub fn has_memory_controller(&self) -> bool {
        let is_readable = |folder: &PathBuf| read_to_string(folder.join(self.version.usage_file)).is_ok();
        self.groups.iter().any(is_readable)
    }

    /// Reads the smallest limit.
    pub fn limit_bytes(&self) -> Option<u64> {
        self.limited_groups();
        self.last_limit_bytes()
    }

    /// Returns the smallest limit at the last reading that has succeeded.
    pub fn last_limit_bytes(&self) -> Option<u64> {
        Some(self.last_limit_bytes.load(Relaxed)).filter(|&bytes| bytes > 0)
    }
}

/// Reads a file of a group. It is empty if it does not exist, as for a group without the controller.
fn read_file(folder: &Path, name: &str) -> Option<String> {
    use std::io::ErrorKind::{NotFound, PermissionDenied};
    match read_to_string(folder.join(name)) {
        Err(error) if matches!(error.kind(), NotFound | PermissionDenied) => Some(String::new()),
        result => result.ok(),
    }
}

fn figure(stat: &str, name: &str) -> Option<u64> {
    stat.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok())
}

/// Returns the folders of a group and its ancestors, in the last mount that contains the group and whose file system type
/// and options fit.
fn folders(group: &str, mounts: &str, fits: impl Fn(&str, &str) -> bool) -> Option<Vec<PathBuf>> {
    mounts.lines().rev().find_map(|line| {
        let (place, system) = line.split_once(" - ")?;
        let (mut place, mut system) = (place.split(' ').skip(3).map(unescape), system.split(' '));
        if !fits(system.next()?, system.nth(1)?) {
            return None;
        }
        let (root, mount_point) = (place.next()?, PathBuf::from(place.next()?));
        let below = Path::new(group).strip_prefix(root).ok()?;
        // A group outside of the namespace of the process begins with `..`.
        let is_visible = below.components().all(|part| matches!(part, Component::Normal(_)));
        is_visible.then(|| below.ancestors().map(|group| mount_point.join(group)).collect())
    })
}

/// Decodes a path of `mountinfo`.
fn unescape(path: &str) -> String {
    path.replace("\\040", " ").replace("\\011", "\t").replace("\\012", "\n").replace("\\134", "\\")
}

/// Returns the size of the machine's memory, or 0 if `/proc` cannot be read.
pub fn system_memory_bytes() -> u64 {
    // The kernel needs longer for this file than INFO for everything else.
    static BYTES: OnceLock<u64> = OnceLock::new();
    *BYTES.get_or_init(|| platform::server::total_memory_bytes().unwrap_or(0))
}

/// Returns the container's limit, or else the size of the machine's memory.
pub fn usable_memory_bytes() -> u64 {
    Container::own().limit_bytes().unwrap_or_else(system_memory_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MACHINE_BYTES: u64 = 1_000_000;
    const NO_LIMIT_V1: &str = "9223372036854771712\n";

    /// Returns the limits and the occupied memory that a process finds. `root` is the group that is mounted.
    fn groups(memberships: &str, root: &str, system: &str, files: &[(&str, &str)]) -> Vec<(u64, u64)> {
        let folder = tempfile::Builder::new().prefix("control groups").tempdir().unwrap();
        for (name, text) in files {
            let path = folder.path().join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }
        let mount_point = folder.path().to_str().unwrap().replace(' ', "\\040");
        let mounts = format!(
            "22 1 8:1 / / rw - ext4 /dev/sda1 rw\n35 22 0:30 {root} {mount_point} ro,nosuid shared:9 - {system}\n\
             36 22 0:31 / /nowhere rw - cgroup cgroup rw,cpu\n"
        );
        let found = Container::find(memberships, &mounts, MACHINE_BYTES).limited_groups().unwrap();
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
