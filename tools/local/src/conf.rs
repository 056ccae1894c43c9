//! The built-in settings of local deployments.

use crate::dir::MASTER_NAME;
use crate::directives::DirectiveList;
use crate::options::{DeploymentOptions, NodeCounts, StartCommand, TopologyKind};

/// The default cluster settings. They match `configs/developers`, minus the per-node settings.
const DEVELOPERS: &str = "\
bind 127.0.0.1
protected-mode yes

cluster-enabled yes
cluster-node-timeout 5000
cluster-require-full-coverage yes

maxmemory 256mb
maxmemory-policy allkeys-lru

appendonly yes
appendfsync everysec
save 900 1
save 300 10
save 60 10000
";

/// The default settings for a master and its replicas. They match `configs/sentinel/master.conf`, minus the port.
const MONITORED: &str = "\
bind 127.0.0.1
protected-mode yes
tcp-keepalive 300
maxclients 10000
maxmemory 512mb
maxmemory-policy noeviction
appendonly yes
appendfsync everysec
save 900 1
save 300 10
save 60 10000
min-replicas-to-write 1
min-replicas-max-lag 10
repl-diskless-sync-delay 0
repl-backlog-size 64mb
replica-priority 100
";

/// A Sentinel's per-master settings. They match `configs/sentinel/sentinel.conf`.
const SENTINEL_OPTIONS: [(&str, &str); 3] =
    [("down-after-milliseconds", "5000"), ("failover-timeout", "30000"), ("parallel-syncs", "1")];

/// The default settings for `balas cluster control`, which runs nodes for test suites. The AOF lets a killed node keep
/// its keys, while fsync and RDB saves are off so that neither writes nor FLUSHALL wait for the disk. Frequent pings
/// let nodes learn quickly that a former master has become a replica.
const CONTROLLED: &str = "\
appendonly yes
appendfsync no
save \"\"
cluster-node-timeout 5000
cluster-ping-interval 250
";

/// The `failover-timeout` for `balas cluster control`. It is short to keep tests fast: Sentinels wait this long, or
/// twice as long, before retrying a failover or reconfiguring a replica.
const CONTROLLED_FAILOVER_TIMEOUT_MS: &str = "5000";

/// Returns the default server settings, used when there is no `--config`.
pub(crate) fn of_servers(options: &DeploymentOptions, counts: NodeCounts) -> DirectiveList {
    let mut directives = DirectiveList::built_in(match (options.starter, options.shape) {
        (StartCommand::Control, _) => CONTROLLED,
        (_, TopologyKind::Cluster) => DEVELOPERS,
        _ => MONITORED,
    });
    if counts.servers <= 2 {
        // Do not require a replica for writes. With at most two servers, the new master has no replica after a
        // failover, and would reject all writes.
        directives.remove("min-replicas-to-write");
    }
    directives
}

/// Returns the settings of a Sentinel that monitors the server on port `master`.
pub(crate) fn of_sentinels(starter: StartCommand, master: u16, quorum: u16) -> DirectiveList {
    let mut directives = DirectiveList::default();
    directives
        .add("sentinel", &["monitor", MASTER_NAME, "127.0.0.1", &master.to_string(), &quorum.to_string()]);
    for (name, value) in SENTINEL_OPTIONS {
        directives.add("sentinel", &[name, MASTER_NAME, value]);
    }
    if starter == StartCommand::Control {
        directives.add("sentinel", &["failover-timeout", MASTER_NAME, CONTROLLED_FAILOVER_TIMEOUT_MS]);
    }
    directives
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_settings_are_those_of_the_developers_files() {
        let directives = |text: &str| -> Vec<String> {
            let differing = ["port", "cluster-config-file"];
            let is_common =
                |line: &&str| line.split(' ').next().is_some_and(|name| !differing.contains(&name));
            let lines = text.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
            lines.filter(is_common).map(str::to_owned).collect()
        };
        for port in 7000..7006 {
            let path = format!("{}/../../configs/developers/redis-{port}.conf", env!("CARGO_MANIFEST_DIR"));
            let file = std::fs::read_to_string(path).unwrap();
            assert_eq!(directives(&file), directives(DEVELOPERS));
            assert_eq!(DirectiveList::built_in(&file).port("port"), Some(port));
        }
    }

    #[test]
    fn settings_with_sentinels_are_those_of_the_example_files() {
        let read = |name: &str| {
            let path = format!("{}/../../configs/sentinel/{name}.conf", env!("CARGO_MANIFEST_DIR"));
            std::fs::read_to_string(path).unwrap()
        };
        let directives = |text: &str| -> Vec<String> {
            let is_common = |line: &&str| {
                !line.is_empty() && !["#", "port", "replicaof"].iter().any(|start| line.starts_with(start))
            };
            text.lines().filter(is_common).map(str::to_owned).collect()
        };
        for name in ["master", "replica"] {
            assert_eq!(directives(&read(name)), directives(MONITORED), "{name}");
        }
        let ours = of_sentinels(StartCommand::Up, 6379, 2).text();
        let lines = |text: &str| -> Vec<String> {
            text.lines().filter(|line| line.starts_with("sentinel ")).map(str::to_owned).collect()
        };
        assert_eq!(lines(&ours), lines(&read("sentinel")));
    }
}
