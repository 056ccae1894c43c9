//! The tools on a running group. `local_group.rs` tests the groups that they start.

use super::command_line::Shell;
use super::manager::balas;
use balas_tests::dir::TempDir;
use balas_tests::group::Members;
use balas_tests::output::assert_output;
use balas_tests::proxy::Proxy;
use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, wait_until};
use std::fs;

/// Words of findings and advice that apply only to separate Sentinels.
const FOREIGN: [&str; 6] =
    ["SENTINEL RESET", "SENTINEL SET", "sentinel.conf", "masterauth", "auth-pass", "CONFIG REWRITE"];

/// Starts a group whose last member is a witness.
pub(super) fn with_witness(directives: &[&str]) -> Members {
    let mut members = Members::new(3, directives);
    let witness = format!("group-witness {}", members.servers[2].address());
    members.servers.iter().for_each(|server| server.add_directives(&[&witness]));
    members.servers.iter_mut().for_each(Server::launch);
    assert_eq!(members.wait_for_master(), 0);
    members
}

/// Repeats a command until it exits with `code` and prints `text`. No run may print a [`FOREIGN`] word.
fn wait_for(line: &str, code: i32, text: &str) -> String {
    let mut output = (None, String::new());
    wait_until(&format!("'{line}' prints '{text}'"), SOON, || {
        output = balas(line);
        println!("{}", output.1);
        assert!(!FOREIGN.iter().any(|word| output.1.contains(word)));
        output.0 == Some(code) && output.1.contains(text)
    });
    output.1
}

/// Waits until the check finds a protected group, and asserts that it has nothing else to say.
fn wait_healthy(options: &str) {
    let output = wait_for(&format!("sentinel check {options}"), 0, "Protected: no single failure");
    assert!(output.contains("a failover is possible"), "{output}");
    assert!(!output.contains("WARNING") && !output.contains("note:"), "{output}");
}

#[test]
fn the_tools_take_a_voter_or_a_server_and_log_in_with_one_user() {
    let admin = "user admin on >other ~* &* +@all";
    let members = Members::start(&["requirepass secret", admin]);
    members.server(0).ok(&["SET", "b", "kept"]);
    let shell = Shell(TempDir::new());
    for port in [members.voter_port(1), members.servers[1].port] {
        let seed = format!("{port} --user admin -a other");
        wait_healthy(&seed);
        assert_eq!(shell.json(&format!("sentinel status {seed}"))["masters"][0]["group"], true);
        let top = shell.json(&format!("top {seed} -i 0.5"));
        assert_eq!(top["sentinels"].as_array().unwrap().len(), 3, "{top}");
        assert_eq!(top["problems"], serde_json::json!([]), "{top}");
        assert_output(shell.run(&format!("backup {port} saved-{port} --user admin -a other")), 0, "1 key");
        let old = members.wait_for_master();
        assert_output(shell.run(&format!("sentinel failover {seed}")), 0, "all Sentinels agree");
        assert_ne!(members.wait_for_master(), old);
    }
    let replica = members.servers[(members.wait_for_master() + 1) % 3].port;
    let saved = format!("saved-{}", members.voter_port(1));
    shell.stdout(&format!("restore {saved} {replica} --replace --yes -a secret"));
    wait_healthy(&format!("{replica} -a secret"));
    assert_eq!(shell.json(&format!("sentinel failover-test {replica} -a secret --yes"))["lost_writes"], 0);
    wait_healthy(&format!("{replica} -a secret"));
}

#[test]
fn a_member_behind_a_proxy_is_a_single_server() {
    let members = Members::start(&[]);
    let proxy = Proxy::to(members.servers[0].port);
    assert_output(balas(&format!("sentinel check {}", proxy.port)), 1, "is not a Sentinel");
    assert_eq!(Shell(TempDir::new()).json(&format!("top {} -i 0.5", proxy.port))["kind"], "standalone");
}

#[test]
fn the_voters_need_no_config_command() {
    let rules = "&__sentinel__:hello +@all -config";
    let user = format!("user voter on >own {rules}");
    let members = Members::start(&["requirepass secret", "masteruser voter", "masterauth own", &user]);
    let seed = format!("{} -a secret", members.servers[0].port);
    wait_healthy(&seed);
    members.server(1).ok(&["ACL", "SETUSER", "voter", "-multi"]);
    assert_output(balas(&format!("sentinel check {seed}")), 1, "has no permission for MULTI");
}

#[test]
fn check_explains_why_a_group_does_not_form() {
    let mut members = Members::new(3, &[]);
    members.servers[..2].iter_mut().for_each(Server::restart);
    let check = format!("sentinel check {}", members.servers[0].port);
    wait_until("the voter has a problem", SOON, || {
        let problem = members.field(0, "group-problem").unwrap_or_default();
        !problem.is_empty() && wait_for(&check, 1, "has not joined").contains(problem.trim_end_matches('.'))
    });
    let output = wait_for(&check, 1, &format!("member {} is down", members.servers[2].address()));
    assert!(!output.contains("--data-from") && output.matches("is down").count() == 1, "{output}");
    members.servers[2].restart();
    wait_healthy(&members.servers[0].port.to_string());
}

#[test]
fn a_voter_without_a_majority_is_not_trusted() {
    let mut members = Members::start(&[]);
    let (shell, port) = (Shell(TempDir::new()), members.servers[0].port);
    members.servers[0].ok(&["SET", "b", "kept"]);
    members.servers[1..].iter_mut().for_each(Server::kill);
    for (command, text) in
        [("check", "1 of 3 members left to vote"), ("status", "hears no majority of the group")]
    {
        let output = wait_for(&format!("sentinel {command} {port}"), 1, text);
        assert!(!output.contains("the master 127"), "{output}");
    }
    assert_output(shell.run(&format!("backup {port} saved --timeout 1")), 1, "--only-node");
    assert_output(shell.run(&format!("backup {port} saved --only-node")), 0, "1 key");
    let recover = format!("sentinel recover {port} --data-from {port} --yes");
    assert_output(shell.run(&recover), 1, "only 1 of 3 members can be reached");
}

#[test]
fn recover_rebuilds_a_group_from_one_member_and_rewrites_no_file() {
    let mut members = Members::start(&["appendonly yes"]);
    let files = |members: &Members| {
        Vec::from_iter(members.servers.iter().map(|server| fs::read(server.dir.join("redis.conf")).unwrap()))
    };
    let before = files(&members);
    members.servers[0].ok(&["SET", "b", "kept"]);
    members.servers[2].wait_until_in_sync(&members.servers[0]);
    members.servers[..2].iter().for_each(Server::pause);
    for lost in 0..2 {
        members.servers[lost].kill();
        members.wipe(lost);
    }
    members.servers[..2].iter_mut().for_each(Server::restart);
    let [seed, survivor] = [0, 2].map(|member| members.servers[member].port);
    let stranger = Server::start(Kind::Balas, &[]);
    let recover = |source: u16| balas(&format!("sentinel recover {seed} --data-from {source} --yes"));
    assert_output(recover(stranger.port), 1, "is not a server in group-members");
    assert_output(recover(survivor), 0, "is the master");
    assert_eq!(members.wait_for_master(), 2);
    assert!(members.servers.iter().all(|server| server.ask_line("GET b") == "kept"));
    wait_healthy(&seed.to_string());
    assert!(files(&members) == before);
}

#[test]
fn change_rotates_the_password_of_servers_and_voters() {
    let mut members = Members::start(&["requirepass old"]);
    let (shell, port) = (Shell(TempDir::new()), members.servers[1].port);
    fs::write(shell.0.join("password"), "new").unwrap();
    assert_output(shell.run(&format!("change set timeout 700 {port} -a old")), 0, "done on 3 of 3 nodes");
    assert_output(
        shell.run(&format!("change delete-user a {port} -a old --sentinels")),
        1,
        "omit --sentinels",
    );
    for (step, seed) in [("add", port), ("keep", members.voter_port(2))] {
        let output =
            shell.stdout(&format!("change {step}-password default {seed} -a old --password-file password"));
        assert!(!output.contains("auth-pass") && !output.contains("Warning"), "{output}");
    }
    members.password = Some("new".into());
    assert!(members.voter(0).call(&["AUTH", "old"]).is_error());
    members.servers[0].kill();
    members.wait_for_master();
    members.servers[0].restart();
    wait_healthy(&format!("{port} -a new"));
    assert_eq!(members.server(0).call(&["CONFIG", "GET", "timeout"]).texts()[1], "700");
}

#[test]
fn change_says_what_it_cannot_save() {
    let members = Members::start(&["user default on nopass ~* &* +@all -config|rewrite"]);
    let line = format!("change set timeout 700 {}", members.voter_port(0));
    assert_output(balas(&line), 1, "pass --no-save");
    assert_output(balas(&format!("{line} --no-save")), 0, "done on 3 of 3 nodes");
}

#[test]
fn the_old_password_stays_until_the_witness_has_the_new_one() {
    let mut members = with_witness(&["requirepass old"]);
    let (shell, port) = (Shell(TempDir::new()), members.servers[0].port);
    wait_healthy(&format!("{} -a old", members.voter_port(2)));
    fs::write(shell.0.join("password"), "new").unwrap();
    let rotate = |step: &str| {
        shell.run(&format!("change {step}-password default {port} -a old --password-file password"))
    };
    assert!(!shell.stdout(&format!("change set timeout 700 {port} -a old")).contains("witness"));
    assert_output(rotate("add"), 0, &format!("the witness {} reads users", members.servers[2].address()));
    assert_output(rotate("keep"), 1, "nothing has changed");
    members.servers[2].terminate();
    members.servers[2].add_directives(&["requirepass new"]);
    members.servers[2].launch();
    members.password = Some("new".into());
    members.wait_for_master();
    assert_output(rotate("keep"), 0, "done on 2 of 2 nodes");
    wait_healthy(&format!("{port} -a new"));
}
