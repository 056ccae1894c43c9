//! The command groups and usage examples shown in the help.

use super::{full_name, walk};
use clap::Command;

/// A command's name (without `balas`) and the arguments of each of its examples.
type CommandExamples = (&'static str, &'static [&'static str]);

#[rustfmt::skip]
const GROUPS: &[(&str, &[CommandExamples])] = &[
    ("Get started", &[
        ("server", &["--port 6380 --maxmemory 1gb", "/etc/balas/redis.conf --loglevel verbose"]),
        ("cluster up", &["--detach", "--nodes 9 --replicas 2 --config redis.conf"]),
        ("cluster status", &["", "10.0.0.1:6379 --json"]),
        ("cli", &["--dir balas-cluster set greeting hello", "-h 10.0.0.1 -c", "--scan --pattern 'user:*'", "--dir balas-cluster --all-masters dbsize"]),
        ("top", &["10.0.0.1:6379", "--dir balas-cluster --view commands"]),
        ("cluster down", &["", "--dir other-cluster"]),
    ]),
    ("Inspect", &[
        ("cluster check", &["10.0.0.1:6379"]),
        ("memory", &["10.0.0.1:6379", "dump.rdb --json"]),
        ("diff", &["10.0.0.1:6379 10.0.1.1:6379", "backup-monday 10.0.0.1:6379 --match 'user:*' --json"]),
        ("check-config", &["/etc/balas/redis.conf", "redis.conf --load-data", "sentinel.conf --sentinel"]),
        ("check-rdb", &["dump.rdb"]),
        ("check-aof", &["--fix appendonlydir/appendonly.aof.manifest"]),
    ]),
    ("Test", &[
        ("cluster run", &["-- pytest", "--tls --sync -- npm test"]),
        ("cluster control", &["--standalone --set maxmemory=100mb"]),
        ("cluster announce", &["localhost 7000=32768 7001=32769 7002=32770 7003=32771 7004=32772 7005=32773"]),
        ("cluster test", &["10.0.0.1:6379"]),
        ("cluster failover-test", &["--yes", "--failure isolate --master-of user:1 --json"]),
        ("sentinel failover-test", &["--dir balas-sentinel --yes"]),
        ("benchmark", &["--dir balas-cluster -t set,get -q", "-p 6379 -r 10000 incr page:__rand_int__"]),
    ]),
    ("Inject faults into local nodes", &[
        ("cluster kill", &["7000", "--master-of user:1"]),
        ("cluster pause", &["7000"]),
        ("cluster resume", &["", "7000"]),
        ("cluster isolate", &["7000", "--master-of user:1"]),
        ("cluster pause-replication", &["7003"]),
        ("cluster heal", &["", "7000"]),
        ("cluster logs", &["", "7000"]),
        ("cluster reset", &["--yes"]),
        ("sentinel kill", &["6379", "--master-of user:1"]),
        ("sentinel pause", &["6379"]),
        ("sentinel resume", &["", "6379"]),
        ("sentinel isolate", &["6379", "--master-of user:1"]),
        ("sentinel pause-replication", &["6380"]),
        ("sentinel heal", &["", "6379"]),
        ("sentinel logs", &["", "6379"]),
        ("sentinel reset", &["--yes"]),
    ]),
    ("Operate a cluster", &[
        ("cluster create", &["10.0.0.1:6379 10.0.0.2:6379 10.0.0.3:6379"]),
        ("cluster add-node", &["10.0.0.7:6379 10.0.0.1:6379", "10.0.0.8:6379 10.0.0.1:6379 --replica"]),
        ("cluster remove-node", &["10.0.0.7:6379 --dry-run"]),
        ("cluster rebalance", &["10.0.0.1:6379 --by memory", "10.0.0.1:6379 --roles"]),
        ("cluster failover", &["10.0.0.4:6379", "127.0.0.1:7000 --dir balas-cluster"]),
        ("cluster restart", &["10.0.0.1:6379 --command 'ssh $BALAS_HOST sudo systemctl restart balas'"]),
        ("cluster fix", &["10.0.0.1:6379 --dry-run"]),
        ("cluster recover", &["10.0.0.4:6379 --dry-run", "10.0.0.4:6379 --data-from 10.0.0.4:6379"]),
    ]),
    ("Operate Sentinels", &[
        ("sentinel", &["/etc/balas/sentinel.conf", "up --detach"]),
        ("sentinel up", &["--detach", "--group --detach", "--replicas 1 --port 6400"]),
        ("sentinel status", &["", "10.0.0.1:26379 --json"]),
        ("sentinel check", &["10.0.0.1:26379"]),
        ("sentinel failover", &["10.0.0.1:26379 --master mymaster"]),
        ("sentinel restart", &["10.0.0.1:26379 --command 'ssh $BALAS_HOST sudo systemctl restart balas@$BALAS_PORT'"]),
        ("sentinel recover", &["10.0.0.1:26379 --data-from 10.0.0.2:6379 --dry-run"]),
        ("sentinel down", &[""]),
    ]),
    ("Change settings and users", &[
        ("change set", &["maxmemory 4gb 10.0.0.1:6379"]),
        ("change unset", &["value-compression 10.0.0.1:6379"]),
        ("change delete-preserved-data", &["10.0.0.1:6379"]),
        ("change set-user", &["shop 'on ~shop:* +@all -@dangerous' 10.0.0.1:6379 --password-file shop.password"]),
        ("change delete-user", &["shop 10.0.0.1:6379"]),
        ("change set-role", &["reader '~shop:* +@read' 10.0.0.1:6379"]),
        ("change delete-role", &["reader 10.0.0.1:6379"]),
        ("change add-password", &["default 10.0.0.1:6379 --password-file new.password"]),
        ("change keep-password", &["default 10.0.0.1:6379 --password-file new.password"]),
        ("change load-library", &["limits.lua 10.0.0.1:6379"]),
        ("change save", &["10.0.0.1:6379"]),
    ]),
    ("Back up and restore", &[
        ("backup", &["10.0.0.1:6379 backup-monday", "10.0.0.1:6379 s3://backups/cache --dated --keep 7"]),
        ("backup list", &["s3://backups/cache"]),
        ("backup verify", &["backup-monday", "s3://backups/cache --latest"]),
        ("backup prune", &["s3://backups/cache --keep 7 --keep-for 30d --dry-run"]),
        ("backup release", &["s3://backups/cache"]),
        ("restore", &["backup-monday 10.0.0.1:6379", "dump.rdb --dir balas-cluster --merge"]),
    ]),
    ("Migrate from Redis or Valkey", &[
        ("record", &["10.0.0.1:6379 traffic", "10.0.0.1:26379 traffic --for 1h --replicas"]),
        ("replay", &["traffic --against /usr/bin/redis-server", "traffic --against valkey-server --config valkey.conf --json"]),
        ("check-move", &["10.0.0.1:6379", "10.0.0.1:6379 --to-cluster", "10.0.0.1:6379 --to redis-7.2"]),
        ("copy-indexes", &["10.0.0.1:6379 10.0.1.1:6379"]),
    ]),
    ("Set up your shell", &[
        ("completions", &["bash > ~/.local/share/bash-completion/completions/balas"]),
        ("man", &["~/.local/share/man/man1"]),
    ]),
];

/// Examples for the commands that group subcommands.
#[rustfmt::skip]
const PARENTS: &[CommandExamples] = &[
    ("", &["--port 6380", "cluster up --detach", "cli --dir balas-cluster set greeting hello", "help cluster up"]),
    ("cluster", &["up --detach", "status 10.0.0.1:6379"]),
    ("change", &["set maxmemory 4gb 10.0.0.1:6379 --dry-run"]),
];

fn is_for((name, _): &CommandExamples, command: &Command) -> bool {
    full_name(command).trim_start_matches("balas").trim_start() == *name
}

/// Returns the subcommands of `parent` at any depth, grouped under their help headings.
pub(super) fn groups(parent: &Command) -> Vec<(&'static str, Vec<&Command>)> {
    let below = &walk(parent)[1..];
    let find = |entry| below.iter().copied().find(|command| is_for(entry, command));
    let groups =
        GROUPS.iter().map(|(title, entries)| (*title, Vec::from_iter(entries.iter().filter_map(find))));
    groups.filter(|(_, commands)| !commands.is_empty()).collect()
}

/// Returns a command's examples as complete command lines.
pub(super) fn examples(command: &Command) -> Vec<String> {
    let entries = GROUPS.iter().flat_map(|(_, entries)| *entries).chain(PARENTS);
    let examples = entries.filter(|entry| is_for(entry, command)).flat_map(|(_, examples)| *examples);
    examples.map(|args| format!("{} {args}", full_name(command)).trim_end().to_owned()).collect()
}
