//! Each subcommand that changes a deployment has `--dry-run`, which prints a plan and changes nothing. If a reply
//! is missing, the plan is the same, or the command says what it does not know.

use super::command_line::subcommands;
use super::manager::command;
use balas_tests::cluster::{Cluster, start_migration};
use balas_tests::dir::TempDir;
use balas_tests::faulty_link::{FaultyLink, LinkFault};
use balas_tests::output::{assert_output, text};
use balas_tests::resp::Client;
use balas_tests::server::{Kind, Server, free_ports};
use std::collections::BTreeSet;

/// The subcommands that only read, or change only what they have started themselves.
#[rustfmt::skip]
pub(super) const WITHOUT_PLAN: &[&str] = &[
    "backup", "check-move", "completions", "diff", "memory", "top", "cluster check", "cluster run", "cluster status",
    "cluster control", "sentinel check", "sentinel status", "backup list", "backup verify", "backup release", "man",
    "cluster logs", "sentinel logs", "record", "replay",
];

/// The subcommands that have the options of a program of Redis.
pub(super) const LIKE_REDIS: &[&str] =
    &["benchmark", "check-aof", "check-config", "check-rdb", "cli", "sentinel", "server"];

/// Returns the process of a node, its role and slots, and counters of its changes.
pub(super) fn state(port: u16) -> Vec<String> {
    let mut client = Client::connect(port).unwrap();
    let fields = [
        "run_id",
        "role",
        "db0:keys",
        "master0",
        "number_of_libraries",
        "cmdstat_set:",
        "cmdstat_flushall",
        "cmdstat_config|set",
        "cmdstat_config|rewrite",
        "cmdstat_client|pause",
        "cmdstat_cluster|meet",
        "cmdstat_cluster|reset",
        "cmdstat_cluster|forget",
        "cmdstat_cluster|setslot",
        "cmdstat_cluster|failover",
        "cmdstat_cluster|migrateslots",
        "cmdstat_cluster|replicate",
    ];
    let (info, view) = (client.ask(&["INFO", "everything"]), client.ask(&["CLUSTER", "NODES"]));
    let info = info.lines().filter(|line| fields.iter().any(|field| line.starts_with(field)));
    let slots = view.lines().filter(|line| line.contains("myself")).flat_map(|line| line.split(' ').skip(8));
    // This estimate changes by itself.
    let info = info.filter_map(|line| line.split(",avg_ttl=").next());
    info.chain(slots)
        .map(str::to_owned)
        .chain([client.ask(&["GET", "b"]), client.ask(&["ACL", "LIST"])])
        .collect()
}

/// Runs the examples in a directory, and stops what `up` has started there when it is dropped.
struct Examples {
    dir: TempDir,
    ports: Vec<u16>,
    missing: BTreeSet<String>,
    /// If set, each example also runs with each fault.
    link: Option<FaultyLink>,
    ignored: Vec<String>,
}

impl Examples {
    fn new(link: Option<FaultyLink>) -> Examples {
        Examples { dir: TempDir::new(), ports: Vec::new(), missing: subcommands(), link, ignored: Vec::new() }
    }

    /// Repeats a dry run with each reply late in turn, and without CONFIG. Describes the faults that it has ignored.
    fn ignored_faults(&self, link: &FaultyLink, line: &str) -> Vec<String> {
        let tool = || {
            let mut tool = command(Kind::Balas, line);
            tool.current_dir(&self.dir);
            tool
        };
        let requests = link.requests(&mut tool());
        assert!(!requests.is_empty() || !line.contains(':'), "'{line}' has sent nothing");
        // Sizes and durations vary, but not the words of a plan.
        let words = |text: &str| {
            BTreeSet::from_iter(text.lines().map(|line| line.replace(|c: char| c.is_ascii_digit(), "")))
        };
        let mut plan = self.run(line).1;
        let faults = requests.into_iter().chain([(LinkFault::NoConfig, "no CONFIG".into())]);
        let describe = |(fault, request): (LinkFault, String)| {
            let cause = if fault == LinkFault::NoConfig { "CONFI" } else { "answer" };
            let mut difference = None;
            // A plan can also lose a line because a warning has ended, so a difference counts only if it repeats.
            for _ in 0..3 {
                let (code, output) = text(link.apply(&mut tool(), &fault).output().unwrap());
                if output.contains(cause) || code == Some(0) && words(&output).is_superset(&words(&plan)) {
                    return None;
                }
                plan = self.run(line).1;
                difference =
                    Some(format!("'{line}' at '{request}' exits with {code:?}:\n{output}instead of\n{plan}"));
            }
            difference
        };
        faults.filter_map(describe).take(3).collect()
    }

    fn run(&self, line: &str) -> (Option<i32>, String) {
        text(command(Kind::Balas, line).current_dir(&self.dir).output().unwrap())
    }

    #[track_caller]
    fn check(&mut self, line: &str, step: &str) {
        let all = || {
            (
                self.ports.iter().map(|&port| state(port)).collect::<Vec<_>>(),
                self.dir.read_dir().unwrap().count(),
            )
        };
        let (before, output) = (all(), self.run(&format!("{line} --dry-run")));
        assert_output(output.clone(), 0, step);
        assert_output(output, 0, "This was a dry run");
        let ignored = self.link.as_ref().map(|link| self.ignored_faults(link, &format!("{line} --dry-run")));
        assert_eq!(all(), before, "{line}");
        self.ignored.extend(ignored.unwrap_or_default());
        self.missing.retain(|name| !format!("{line} ").starts_with(&format!("{name} ")));
    }

    fn of_local_deployments(&mut self) {
        let port = free_ports(6);
        let up = format!("cluster up --detach --port {port}");
        self.check(&up, "Create a node in");
        assert_output(self.run(&up), 0, "is ready");
        self.ports = (port..port + 6).collect();
        self.check("cluster test", "temporary keys");
        self.check("cluster failover-test", "Nothing is deleted");
        assert_output(self.run(&format!("cli -p {port} config set replication-mode async")), 0, "OK");
        self.check(
            "cluster failover-test",
            &format!(
                "May lose unreplicated writes on 127.0.0.1:{port}: keys in all databases, in slots 0-5460"
            ),
        );
        assert_output(self.run(&format!("cli -p {port} config set replication-mode auto")), 0, "OK");
        self.check(&format!("cluster failover 127.0.0.1:{port}"), "the master in place of");
        self.check(&format!("cluster failover {port}"), &format!("in place of 127.0.0.1:{port}"));
        self.check("cluster restart --command false", "[6/6] Restart the master");
        self.check("cluster rebalance --roles", "Nothing is deleted");
        let mappings = Vec::from_iter(self.ports.iter().map(|port| format!("{port}={port}"))).join(" ");
        self.check(&format!("cluster announce localhost {mappings}"), &format!("as localhost:{port}."));
        self.of_faults("cluster", port + 3);
        self.check("cluster down", &format!("Stop 127.0.0.1:{port}."));
        assert_output(self.run("cluster down"), 0, "Stopped 6");
        self.ports.clear();
        self.check(&up, &format!("Start 127.0.0.1:{port}."));
        assert_output(self.run("cluster down"), 0, "No node in");

        let port = free_ports(6);
        let up = format!("sentinel up --detach --port {port} --sentinel-port {}", port + 3);
        self.check(&up, "Create a node in");
        assert_output(self.run(&up), 0, "are ready");
        self.ports = (port..port + 6).collect();
        self.check("sentinel failover-test --dir balas-sentinel --no-pause --yes", "unreplicated writes");
        self.check("sentinel failover --dir balas-sentinel", "Replace the master");
        self.check(
            &format!("sentinel recover --dir balas-sentinel --data-from 127.0.0.1:{}", port + 1),
            "the master, without waiting",
        );
        self.check("sentinel restart --dir balas-sentinel --command false", "[6/6] Restart the master");
        self.of_faults("sentinel", port + 1);
        self.check("sentinel down", &format!("Stop 127.0.0.1:{port}."));
        assert_output(self.run("sentinel down"), 0, "Stopped 6");
    }

    fn of_faults(&mut self, tool: &str, replica: u16) {
        for name in ["kill", "pause", "isolate", "pause-replication"] {
            self.check(&format!("{tool} {name} {replica}"), &format!(" 127.0.0.1:{replica}."));
        }
        self.check(&format!("{tool} resume"), "Nothing is deleted");
        assert_output(self.run(&format!("{tool} pause-replication {replica}")), 0, "Paused replication on");
        self.check(&format!("{tool} heal"), &format!("Heal 127.0.0.1:{replica}."));
        self.check(&format!("{tool} reset"), &format!("Deletes on 127.0.0.1:{replica}: keys"));
        assert_output(self.run(&format!("{tool} heal")), 0, "Healed");
    }

    fn of_changes(&mut self) {
        let server = Server::start(Kind::Balas, &["user shop on >a >b", "role reader +get"]);
        std::fs::create_dir(server.dir.join(format!("replaced-data-{}", server.port))).unwrap();
        self.ports = vec![server.port];
        std::fs::write(self.dir.join("password"), "b").unwrap();
        std::fs::write(self.dir.join("library"), "#!lua name=new").unwrap();
        for (line, step) in [
            ("set timeout 900", "+ 900"),
            ("unset timeout", "no difference"),
            ("delete-preserved-data", "may be the only copy"),
            ("set-user shop off", "+ off"),
            ("delete-user shop", "(2 passwords)"),
            ("set-role reader +ttl", "-@all +ttl"),
            ("delete-role reader", "-@all +get"),
            ("add-password shop --password-file library", "stay valid"),
            ("keep-password shop --password-file password", "1 of 2 passwords"),
            ("load-library library", "is new"),
            ("save", "Save the users"),
        ] {
            self.check(&format!("change {line} {}", server.address()), step);
        }
    }

    fn of_running_nodes(&mut self) {
        let mut cluster = Cluster::start(
            &[Kind::Balas; 5],
            &["cluster-replica-no-failover yes", "cluster-require-full-coverage no"],
        );
        self.ports = cluster.ports();
        let [master, other, seed, replica, new] = [0, 1, 2, 3, 4].map(|node| cluster.nodes[node].address());
        self.check(&format!("cluster create {master} {other} {seed}"), "Assign slots 0-5460 to");
        let spare = cluster.nodes.pop().unwrap();
        spare.call(&["FUNCTION", "LOAD", "#!lua name=own\nredis.register_function('f', function() end)"]);
        cluster.form(3);
        cluster.nodes[0].ok(&["SET", "b", "saved"]);
        assert_output(self.run(&format!("backup {seed} saved")), 0, "");
        cluster.nodes[0].ok(&["SET", "b", "kept"]);
        cluster.nodes[1].ok(&["SET", "c", "kept"]);
        cluster.nodes[3].wait_until_in_sync(&cluster.nodes[0]);
        self.check("backup prune saved --keep 1", "");
        self.check(&format!("copy-indexes {master} {new}"), "The source has no index");
        self.check(&format!("restore saved {seed} --replace"), &format!("Deletes on {other}: keys"));
        self.check(
            &format!("cluster restart {seed} --command false --allow-outage"),
            &format!("Deletes on {other}: keys in all databases, in slots 5462-10923 (up to 1)"),
        );

        start_migration(16000, &cluster.nodes[2], &cluster.nodes[1]);
        self.check(&format!("cluster fix {seed}"), "Finish moving 1 slot");
        self.check(&format!("cluster add-node {new} {seed}"), &format!("from {master} to {new}"));
        self.check(&format!("cluster add-node {new} {seed} --replica"), "the function library 'own'");
        self.check(
            &format!("cluster remove-node {master}"),
            &format!("Move its replica {replica} to another"),
        );
        self.check(&format!("cluster remove-node {replica}"), "its copy of a master's keys (up to 1)");
        self.check(&format!("cluster rebalance {seed} --weight {master}=0"), &format!("from {master} to"));

        cluster.nodes[0].kill();
        self.ports.remove(0);
        self.check(
            &format!("cluster recover {seed} --yes"),
            &format!("May lose unreplicated writes on {master}"),
        );
        cluster.nodes[3].kill();
        self.ports.remove(2);
        self.check(
            &format!("cluster fix {seed} --abandon-unreachable"),
            &format!("Deletes on {master}: keys in all databases, in slots 0-5461\n"),
        );
    }
}

impl Drop for Examples {
    fn drop(&mut self) {
        self.run("cluster down");
        self.run("sentinel down");
    }
}

#[test]
fn each_subcommand_that_changes_a_deployment_has_a_dry_run() {
    let mut examples = Examples::new(None);
    for name in WITHOUT_PLAN.iter().chain(LIKE_REDIS) {
        assert!(examples.missing.remove(*name), "'{name}' is not in {:?}", examples.missing);
    }
    examples.of_local_deployments();
    examples.of_running_nodes();
    examples.of_changes();
    assert!(examples.missing.is_empty(), "these subcommands have no example: {:?}", examples.missing);
}

#[test]
fn no_plan_for_a_local_deployment_takes_a_missing_reply_for_an_answer() {
    let mut examples = Examples::new(Some(FaultyLink::build()));
    examples.of_local_deployments();
    assert!(examples.ignored.is_empty(), "{}", examples.ignored.join("\n"));
}

#[test]
fn no_plan_for_running_nodes_takes_a_missing_reply_for_an_answer() {
    let mut examples = Examples::new(Some(FaultyLink::build()));
    examples.of_running_nodes();
    examples.of_changes();
    assert!(examples.ignored.is_empty(), "{}", examples.ignored.join("\n"));
}
