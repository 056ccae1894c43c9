//! The problems that `balas cluster check`, `balas sentinel check` and `balas top` find.

use super::command_line::Shell;
use balas_tests::cluster::Cluster;
use balas_tests::dir::TempDir;
use balas_tests::missing::needs_linux_build;
use balas_tests::output::text;
use balas_tests::resp::Client;
use balas_tests::sentinel::Group;
use balas_tests::server::{Kind, Server, both, free_ports};
use balas_tests::wait::{SOON, wait_until};
use serde_json::Value;
use std::process::{Command, Stdio};

/// Runs `balas …`, and calls `meanwhile` until it has ended.
fn run(args: &[&str], mut meanwhile: impl FnMut()) -> (Option<i32>, String) {
    let mut command = Command::new(Kind::Balas.program());
    let mut child =
        command.args(args).env_clear().stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
    wait_until("the tool ends", SOON, || {
        meanwhile();
        child.try_wait().unwrap().is_some()
    });
    text(child.wait_with_output().unwrap())
}

/// Sets directives, and saves them, because unsaved ones are a warning.
fn configure(node: &Server, settings: &str) {
    assert_eq!(node.ask_line(&format!("CONFIG SET {settings}")), "OK");
    node.ok(&["CONFIG", "REWRITE"]);
}

fn texts(list: &Value) -> Vec<String> {
    list.as_array().expect("a list").iter().map(|text| text.as_str().unwrap().to_owned()).collect()
}

/// Returns the problems and the warnings of `cluster check`.
fn check(seed: &Server, meanwhile: impl FnMut()) -> [Vec<String>; 2] {
    let (code, output) = run(&["cluster", "check", &seed.address(), "--json"], meanwhile);
    let report: Value = serde_json::from_str(&output).expect("a report");
    let [problems, mut warnings] = ["problems", "warnings"].map(|list| texts(&report[list]));
    assert_eq!(code, Some(i32::from(!problems.is_empty())), "{output}");
    warnings.retain(|text| !text.contains("authenticate"));
    [problems, warnings]
}

/// Waits until `cluster check` has no warning, and one problem, which contains these texts.
#[track_caller]
fn wait_for_one_problem(seed: &Server, parts: &[&str]) {
    wait_until(&format!("{parts:?} is the only problem"), SOON, || {
        let [problems, warnings] = check(seed, || ());
        println!("{problems:?} {warnings:?}");
        warnings.is_empty() && matches!(&problems[..], [only] if parts.iter().all(|part| only.contains(part)))
    });
}

/// Returns the overview of `top`, and its problems without the notes.
fn top(seed: &Server, meanwhile: impl FnMut()) -> (Value, Vec<String>) {
    let (_, output) = run(&["top", &seed.address(), "--json", "-i", "0.5"], meanwhile);
    let overview: Value = serde_json::from_str(&output).expect("an overview");
    let problems =
        overview["problems"].as_array().unwrap().iter().filter(|problem| problem["severity"] != "note");
    let problems = problems.map(|problem| format!("{} {}", problem["severity"], problem["text"])).collect();
    (overview, problems)
}

#[test]
fn refused_writes_are_a_problem_with_their_cause() {
    let with = |kind, code: &str, settings: &str, cause: &str| {
        let cluster = Cluster::start(&[kind], &["save 3600 1"]);
        cluster.form(1);
        let node = &cluster.nodes[0];
        node.ok(&["SET", "kept", "x"]);
        configure(node, settings);
        if code == "MISCONF" {
            // Nothing can be renamed to the name of a directory.
            std::fs::create_dir_all(node.dir.join("dump.rdb/in-the-way")).unwrap();
            node.call(&["BGSAVE"]);
            wait_until("the save has failed", SOON, || node.info("rdb_last_bgsave_status") == "err");
        }
        wait_for_one_problem(node, &[&node.address(), cause]);
        let write = || assert!(node.ask(&["SET", "a", "b"]).starts_with(&format!("-{code}")));
        write();
        let ([by_check, _], (overview, by_top)) = (check(node, write), top(node, write));
        for problems in [&by_check, &by_top] {
            let parts = ["writes are rejected", cause, &format!(" {code} errors/s")];
            assert!(
                problems.len() == 1 && parts.iter().all(|part| problems[0].contains(part)),
                "{problems:?}"
            );
        }
        assert!(
            by_top[0].contains("critical") && overview["totals"]["errors_per_s"].as_f64() > Some(0.0),
            "{overview}"
        );
    };
    std::thread::scope(|scope| {
        for kind in both() {
            for (code, settings, cause) in [
                ("OOM", "maxmemory 1 maxmemory-policy volatile-lru", "no keys with a TTL"),
                ("NOREPLICAS", "min-replicas-to-write 1", "min-replicas-to-write"),
                ("MISCONF", "stop-writes-on-bgsave-error yes", "snapshot could not be saved"),
            ] {
                scope.spawn(move || with(kind, code, settings, cause));
            }
        }
    });
}

#[test]
fn a_storm_of_evictions_is_a_warning_while_it_lasts() {
    let cluster = Cluster::start(&[Kind::Balas], &["maxmemory-policy allkeys-random"]);
    cluster.form(1);
    let node = &cluster.nodes[0];
    configure(node, &format!("maxmemory {}", node.info_number("used_memory") + 2_000_000));
    let (value, mut written) = ("x".repeat(10_000), 0);
    let mut client = node.client();
    let mut write = || {
        for _ in 0..100 {
            written += 1;
            client.ok(&["SET", &written.to_string(), &value]);
        }
    };
    wait_until("there is a warning", SOON, || {
        let [problems, warnings] = check(node, &mut write);
        problems.is_empty() && warnings.iter().any(|text| text.contains("eviction rate is very high"))
    });
    assert_eq!(check(node, || ()), [[""; 0]; 2]);
}

#[test]
fn sentinel_check_finds_a_master_that_refuses_writes() {
    let group = Group::start(&[Kind::Balas; 2], &[Kind::Balas], &[]);
    group.servers[0].ok(&["CONFIG", "SET", "min-replicas-to-write", "2"]);
    let (code, output) = run(&["sentinel", "check", &group.sentinels[0].address()], || ());
    let expected = format!("PROBLEM: writes are rejected on {}: fewer replicas", group.servers[0].address());
    assert!(code == Some(1) && output.contains(&expected), "{output}");
}

#[test]
fn sentinel_check_names_recover_and_no_reset_during_an_outage() {
    let mut group = Group::start(&[Kind::Balas; 2], &[Kind::Balas; 3], &["down-after-milliseconds 1000"]);
    group.sentinels[..2].iter_mut().for_each(Server::kill);
    group.servers[0].kill();
    let sentinel = group.sentinels[2].address();
    let command = format!("balas sentinel recover {sentinel} --data-from {}", group.servers[1].address());
    wait_until("the check names the command", SOON, || {
        let (code, output) = run(&["sentinel", "check", &sentinel], || ());
        assert!(code == Some(1) && !output.contains("RESET"), "{output}");
        output.contains(&command)
    });
}

#[test]
fn each_loss_of_nodes_is_one_problem() {
    let mut cluster = Cluster::of_six(&[]);
    let at: Vec<String> = cluster.nodes.iter().map(Server::address).collect();
    cluster.kill_in_view_of_all(0);
    cluster.wait_promoted(3, SOON);
    let effect = &format!("has no replica. Restart {}, or add a replica with 'balas cluster add-node", at[0]);
    wait_for_one_problem(&cluster.nodes[1], &[&format!("former master {} is down", at[0]), effect]);
    let (overview, problems) = top(&cluster.nodes[1], || ());
    assert_eq!(problems.len(), 1, "{problems:?}");
    for event in [format!("{} has become master", at[3]), format!("{} has stopped answering", at[0])] {
        assert!(overview["events"].to_string().contains(&event), "{}", overview["events"]);
    }

    cluster.kill_in_view_of_all(3);
    let master = format!("master {} is down", at[3]);
    wait_for_one_problem(&cluster.nodes[1], &[&master, &at[0], "slots 0-5461", "CLUSTERDOWN"]);
    cluster.nodes[2].kill();
    wait_for_one_problem(
        &cluster.nodes[1],
        &["1 of 3 masters left to vote", &at[2], &at[3], "cluster recover"],
    );
}

/// Repeats a check until it prints one problem, which contains these texts, and returns that problem.
#[track_caller]
fn wait_for_diagnosis(shell: &Shell, line: &str, parts: &[&str]) -> String {
    let mut problems = Vec::new();
    wait_until(&format!("'{line}' finds only {parts:?}"), SOON, || {
        let (_, output) = shell.run(line);
        println!("{output}");
        problems = output.lines().filter(|line| line.contains("PROBLEM")).map(str::to_owned).collect();
        matches!(&problems[..], [only] if parts.iter().all(|part| only.contains(part)))
    });
    problems.remove(0)
}

#[test]
fn a_partition_is_to_be_repaired_before_a_recovery() {
    needs_linux_build("partitions");
    let (shell, first) = (Shell(TempDir::new()), free_ports(6));
    shell.stdout(&format!("cluster up --detach --port {first} --set cluster-replica-no-failover=yes"));
    shell.stdout(&format!("cluster kill {first}"));
    shell.stdout(&format!("cluster isolate {}", first + 1));
    let causes = [format!("{first} is down"), format!("{} is partitioned", first + 1)];
    for seed in [first + 1, first + 2] {
        let parts = [&causes[0], &causes[1], "1 of 3 masters left to vote", "Check the network"];
        let problem = wait_for_diagnosis(&shell, &format!("cluster check {seed}"), &parts);
        assert!(!problem.contains("recover"), "{problem}");
    }
    let plan = shell.stdout(&format!("cluster recover {} --dry-run", first + 2));
    let advice =
        format!("{}.\nRepair the network first, which loses no writes. The masters can then", first + 1);
    assert!(plan.contains(&advice) && plan.contains("there is no majority"), "{plan}");
}

#[test]
fn sentinel_check_tells_a_partition_from_a_full_disk() {
    needs_linux_build("partitions");
    let (shell, master) = (Shell(TempDir::new()), free_ports(6));
    let (replica, sentinel) = (master + 1, master + 3);
    shell.stdout(&format!("sentinel up --detach --port {master} --sentinel-port {sentinel}"));
    let check = format!("sentinel check {sentinel}");
    shell.stdout(&format!("sentinel isolate {sentinel}"));
    wait_for_diagnosis(&shell, &check, &[&format!("Sentinel 127.0.0.1:{sentinel} is partitioned")]);
    shell.stdout("sentinel heal");

    let mut client = Client::connect(replica).unwrap();
    client.ok(&["CONFIG", "SET", "save", "3600 1", "stop-writes-on-bgsave-error", "yes"]);
    // Nothing can be renamed to the name of a directory.
    let dump = shell.0.join(format!("balas-sentinel/{replica}/dump.rdb"));
    let _ = std::fs::remove_file(&dump);
    std::fs::create_dir_all(dump.join("in-the-way")).unwrap();
    client.call(&["BGSAVE"]);
    let problem = wait_for_diagnosis(&shell, &check, &[&format!("{replica} cannot write to its disk")]);
    assert!(!problem.contains("firewall"), "{problem}");
    client.ok(&["CONFIG", "SET", "save", ""]);
}

#[test]
fn redirects_that_clients_cannot_follow_are_a_problem() {
    let cluster = Cluster::start(&[Kind::Stock, Kind::Balas, Kind::Balas], &[]);
    cluster.form(3);
    let [stock, second, third] = &cluster.nodes[..] else { unreachable!() };
    configure(third, "cluster-preferred-endpoint-type hostname");
    wait_for_one_problem(stock, &[r#"redirected to the host "?""#, &second.address()]);
    cluster.nodes.iter().for_each(|node| configure(node, "cluster-announce-hostname localhost"));
    wait_until("a host name is as good as its address", SOON, || check(stock, || ()) == [[""; 0]; 2]);

    // Redis does not know this directive of Valkey, so the nodes give different addresses.
    configure(third, "cluster-preferred-endpoint-type ip");
    configure(second, "cluster-announce-client-ipv4 127.0.0.2");
    wait_for_one_problem(
        stock,
        &[&format!("{} reports 127.0.0.2:{} for the master", third.address(), second.port)],
    );
}
