//! Warns when `maxmemory` does not suit the container's memory limit.

use crate::log;
use config::Config;
use config::container::{self, ProcessCgroups};
use keyspace::evict::EvictionPolicy;

/// The largest `maxmemory`, as a percentage of the container limit, that leaves room for fragmentation.
const FITTING_PERCENT: u64 = 80;

/// Warns if the container has a memory limit, and `maxmemory` is unset or too close to it.
pub fn check_maxmemory(config: &Config) {
    let settings = config.settings();
    let Some(limit_bytes) = ProcessCgroups::own().limit_bytes() else { return explain_percentage(config) };
    if let Some(warning) = warning(settings.maxmemory_bytes, settings.maxmemory_policy, limit_bytes) {
        log::warning(&warning);
    }
}

/// Warns if `maxmemory` is a percentage, but no container limit was found.
pub fn explain_percentage(config: &Config) {
    let container = ProcessCgroups::own();
    let Some(percent) = config.maxmemory_percent().filter(|_| container.last_limit_bytes().is_none()) else {
        return;
    };
    let cause = match container.has_memory_controller() {
        true => "This process's cgroups have no memory limit",
        false => "The cgroup memory controller (/sys/fs/cgroup) cannot be read",
    };
    log::warning(&format!(
        "WARNING: No container memory limit was found, so 'maxmemory {percent}%' is a share of the machine's {} bytes. {cause}.",
        container::system_memory_bytes()
    ));
}

fn warning(maxmemory_bytes: u64, policy: EvictionPolicy, limit_bytes: u64) -> Option<String> {
    let problem = match maxmemory_bytes {
        0 => format!("maxmemory is not set, but the container's memory is limited to {limit_bytes} bytes"),
        _ if u128::from(maxmemory_bytes) * 100 <= u128::from(limit_bytes) * u128::from(FITTING_PERCENT) => {
            return None;
        }
        _ => format!(
            "maxmemory ({maxmemory_bytes} bytes) leaves too little room in the container's memory limit ({limit_bytes} bytes)"
        ),
    };
    let result = match policy {
        EvictionPolicy::NoEviction => "The kernel may kill this process when the dataset grows",
        _ => "Keys will be evicted when the container is nearly full",
    };
    Some(format!("WARNING: {problem}. {result}. Consider 'maxmemory 75%'."))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_warning_is_for_a_missing_or_large_maxmemory() {
        let warning = |maxmemory_bytes| warning(maxmemory_bytes, EvictionPolicy::NoEviction, 1000);
        assert!(warning(0).is_some_and(|text| text.contains("is not set") && text.contains("may kill")));
        assert_eq!(warning(800), None);
        assert!(warning(801).is_some() && warning(u64::MAX).is_some());
    }
}
