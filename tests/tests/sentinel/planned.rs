//! The planned failover, and the commands that servers refuse their Sentinels.

use balas_tests::output::{assert_output, text};
use balas_tests::process::{Process, signal};
use balas_tests::sentinel::{Group, MASTER};
use balas_tests::server::{Kind, Server, both};
use balas_tests::wait::{SOON, wait_until};
use std::process::Command;

fn tool(verb: &str, group: &Group) -> Command {
    let mut command = Command::new(Kind::Balas.program());
    command.args(["sentinel", verb, &group.sentinels[0].address()]).env_remove("REDISCLI_AUTH");
    command
}

/// Waits until `sentinel check` has this exit code and text. Returns its output.
#[track_caller]
pub(super) fn wait_for_check(group: &Group, code: i32, expected: &str) -> String {
    let mut last = (None, String::new());
    let began = balas_tests::wait::now();
    while (last.0 != Some(code) || !last.1.contains(expected)) && began.elapsed() < SOON {
        last = text(tool("check", group).output().unwrap());
    }
    assert_output(last.clone(), code, expected);
    last.1
}

fn wait_for_log(sentinel: &Server, line: &str) {
    wait_until(line, SOON, || sentinel.log().contains(line));
}

#[test]
fn each_missing_permission_is_named_by_the_check_and_the_log() {
    for kind in both() {
        let settings = ["auth-user watcher", "auth-pass secret"];
        let group = Group::start_with(
            &[kind; 2],
            &["user watcher on >secret &* +@all"],
            &[Kind::Balas; 3],
            &settings,
        );
        let set = |rule: &str| {
            group.servers.iter().for_each(|server| server.ok(&["ACL", "SETUSER", "watcher", "+@all", rule]))
        };
        for (command, code) in [
            ("multi", 1),
            ("exec", 1),
            ("config|rewrite", 1),
            ("client|kill", 1),
            ("client|pause", 0),
            ("failover", 0),
        ] {
            set(&format!("-{command}"));
            wait_for_check(&group, code, &format!("(+{command})"));
        }
        group.sentinels[0].ok(&["SENTINEL", "FAILOVER", MASTER, "COORDINATED"]);
        wait_for_log(&group.sentinels[0], "has refused FAILOVER: NOPERM");
        wait_for_check(&group, 0, "a failover is possible");
        assert_output(
            text(tool("failover", &group).arg("--dry-run").output().unwrap()),
            0,
            "cannot coordinate",
        );

        // FAILOVER stays denied, or it would do the work of SLAVEOF.
        group.servers.iter().for_each(|server| server.ok(&["ACL", "SETUSER", "watcher", "-slaveof"]));
        wait_for_check(&group, 1, "(+slaveof)");
        group.sentinels[0].ok(&["SENTINEL", "FAILOVER", MASTER]);
        wait_for_log(&group.sentinels[0], "has refused SLAVEOF: NOPERM");
    }
}

#[test]
fn a_renamed_command_needs_its_new_name_in_each_sentinel() {
    for kind in both() {
        let renames = ["rename-command CONFIG secret-name"];
        let group = Group::start_with(&[kind; 2], &renames, &[Kind::Balas; 3], &[]);
        wait_for_check(&group, 1, "CONFIG is renamed or removed, but a failover needs CONFIG REWRITE");
        for sentinel in &group.sentinels {
            sentinel.ok(&["SENTINEL", "SET", MASTER, "rename-command", "CONFIG", "wrong-name"]);
        }
        wait_for_check(&group, 0, "some failover commands could not be verified");
        // After a handover, the Sentinel may close its connections before it has read the error.
        group.servers[0].ok(&["ACL", "SETUSER", "default", "-failover"]);
        group.sentinels[0].ok(&["SENTINEL", "FAILOVER", MASTER]);
        wait_for_log(&group.sentinels[0], "has refused CONFIG REWRITE: ERR unknown command\n");
    }
}

/// The replica usually stops after it has acknowledged all writes. It continues when the Sentinel has given up.
#[test]
fn a_handover_to_a_frozen_replica_is_aborted() {
    let group = Group::start(&[Kind::Balas; 2], &[Kind::Balas; 3], &[]);
    let (master, replica) = (&group.servers[0], &group.servers[1]);
    wait_for_check(&group, 0, "a failover is possible");
    master.ok(&["SET", "before", "1"]);
    replica.wait_until_in_sync(master);
    replica.pause();
    group.sentinels[0].ok(&["SENTINEL", "FAILOVER", MASTER, "COORDINATED"]);
    wait_for_log(&group.sentinels[0], "-failover-abort");
    // A Sentinel that last heard the replica just before its vote suspects a promotion, and so confirms the master only after
    // `down-after-milliseconds`.
    wait_until("the master accepts writes", 3 * SOON, || {
        master.client().try_call(&["SET", "after", "1"]).is_ok_and(|reply| !reply.is_error())
    });
    replica.resume();
    wait_until("the replica follows", SOON, || replica.ask_line("EXISTS before after") == "2");
}

/// The Sentinels of Redis cannot cancel a failover, so the tool must keep the writes waiting until its end.
#[test]
fn the_plan_warns_unless_a_sentinel_of_balas_limits_the_wait() {
    for (last, is_warned) in [(Kind::Valkey9, true), (Kind::Balas, false)] {
        let group = Group::start(&[Kind::Balas; 2], &[Kind::Valkey9, Kind::Valkey9, last], &[]);
        wait_for_check(&group, 0, "All Sentinels agree");
        let (code, plan) = text(tool("failover", &group).arg("--dry-run").output().unwrap());
        assert_eq!((code, plan.contains("If the replica stalls")), (Some(0), is_warned), "{plan}");
    }
}

#[test]
fn with_stock_sentinels_the_pause_outlasts_a_signal() {
    let group = Group::start(&[Kind::Balas; 2], &[Kind::Stock; 3], &[]);
    let (master, replica, log) = (&group.servers[0], &group.servers[1], group.servers[0].dir.join("tool"));
    wait_for_check(&group, 0, "a failover is possible");
    let mut process = Process::with_log(&mut tool("failover", &group), &log).unwrap();
    let mut writer = master.client();
    let mut acknowledged = 0;
    let writes = std::thread::spawn(move || {
        while let Some(count) = writer.try_call(&["INCR", "count"]).ok().and_then(|reply| reply.as_i64()) {
            acknowledged = count;
        }
        acknowledged
    });
    wait_for_log(&group.sentinels[0], "+try-failover");
    if process.status().is_none() {
        signal(process.pid(), "TERM");
    }
    process.wait();
    assert!(std::fs::read_to_string(log).unwrap().contains("cannot coordinate"));
    assert_eq!([master.info("role"), replica.info("role")], ["slave", "master"]);
    assert!(replica.ask_line("GET count").parse::<i64>().unwrap_or(0) >= writes.join().unwrap());
}

#[test]
fn a_plain_failover_of_a_healthy_master_loses_no_write() {
    for kind in both() {
        let group = Group::start(&[kind; 2], &[Kind::Balas; 3], &[]);
        let (master, replica) = (&group.servers[0], &group.servers[1]);
        wait_for_check(&group, 0, "a failover is possible");
        let mut writer = master.client();
        let writes = std::thread::spawn(move || {
            std::iter::from_fn(|| writer.try_call(&["INCR", "count"]).ok()?.as_i64()).last()
        });
        wait_until("writes arrive", SOON, || replica.ask_line("EXISTS count") == "1");
        group.sentinels[0].ok(&["SENTINEL", "FAILOVER", MASTER]);
        assert_eq!(group.wait_for_master_after(master.port), 1);
        assert!(replica.ask_line("GET count").parse::<i64>().ok() >= writes.join().unwrap());
        assert!(master.log().contains("FAILOVER requested"));
    }
}

#[test]
fn a_plain_failover_replaces_a_master_that_refuses_the_handover() {
    for kind in both() {
        let renames = ["rename-command FAILOVER secret-name"];
        let group = Group::start_with(&[kind; 2], &renames, &[Kind::Balas; 3], &[]);
        wait_until("a failover begins", SOON, || {
            group.sentinels[0].ask(&["SENTINEL", "FAILOVER", MASTER]) == "OK"
        });
        assert_eq!(group.wait_for_master_after(group.servers[0].port), 1);
        assert!(group.sentinels[0].log().contains("has not handed over its role"));
    }
}
