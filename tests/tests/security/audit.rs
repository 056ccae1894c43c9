//! The audit log: what it records, and that it never delays clients.

use balas_tests::dir::TempDir;
use balas_tests::resp::Client;
use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, wait_until};
use serde_json::{Value, json};
use std::fs;
use std::io::{BufRead, BufReader};
use std::process::Command;

const ON: &[&str] = &["audit-log-file audit.log", "enable-protected-configs yes"];

fn events_in(server: &Server, file: &str) -> Vec<Value> {
    let text = fs::read_to_string(server.dir.join(file)).unwrap_or_default();
    text.lines().map(|line| serde_json::from_str(line).expect("a JSON object per line")).collect()
}

/// Waits until the log has an event for which the condition is true, and returns it.
#[track_caller]
fn event(server: &Server, file: &str, what: &str, is_wanted: impl Fn(&Value) -> bool) -> Value {
    let mut found = None;
    wait_until(what, SOON, || {
        found = events_in(server, file).into_iter().find(|event| is_wanted(event));
        found.is_some()
    });
    found.expect("the condition holds")
}

fn is_command(event: &Value, words: &[&str]) -> bool {
    event["event"] == "command" && event["command"] == json!(words)
}

/// Runs the commands, which are separated by spaces.
fn call_all(client: &mut Client, lines: &[&str]) {
    for line in lines {
        client.call_line(line);
    }
}

#[test]
fn logins_denials_and_administrative_commands_are_recorded_without_passwords() {
    let mut server = Server::start(Kind::Balas, ON);
    let mut admin = server.client();
    admin.ok(&["CLIENT", "SETNAME", "admin"]);
    call_all(
        &mut admin,
        &[
            "ACL SETUSER alice on >Zq7a ~a* +get +publish resetchannels",
            "ACL SETUSER carol off >Zq7b (~c* +get)",
            "ACL SETUSER dave on Zq7c",
            "CONFIG SET masterauth Zq7d timeout 5",
            "CONFIG SET timeout nonsense",
            "FLUSHALL",
            "SCRIPT KILL",
            "FUNCTION FLUSH",
            "CLIENT KILL ID 12345",
            "MULTI",
            "SWAPDB 0 1",
            "EXEC",
            // These change nothing, or only keys that they name.
            "CONFIG GET timeout",
            "ACL LIST",
            "CLIENT LIST",
            "INFO",
            "KEYS *",
            "SET key value",
            "SORT key",
        ],
    );
    let mut client = server.client();
    let id = client.call(&["CLIENT", "ID"]).as_i64();
    let address = client.ask(&["CLIENT", "INFO"]);
    let address = address.split("addr=").nth(1).and_then(|rest| rest.split(' ').next()).expect("a field");
    call_all(
        &mut client,
        &[
            "AUTH alice Zq7wrong",
            "AUTH nobody Zq7wrong",
            "AUTH carol Zq7b",
            "HELLO 2 AUTH alice Zq7a",
            "GET other",
            "SET a 1",
            "PUBLISH news 1",
            "CONFIG SET requirepass Zq7e",
        ],
    );
    event(&server, "audit.log", "the last event", |event| event["object"] == "config|set");
    let events = events_in(&server, "audit.log");
    let text = fs::read_to_string(server.dir.join("audit.log")).expect("the audit log");
    assert!(!text.contains("Zq7"), "{text}");

    let names: Vec<&str> = events.iter().filter_map(|event| event["event"].as_str()).collect();
    let expected = [&["start"][..], &["command"; 10], &["login"; 4], &["denied"; 4]].concat();
    assert_eq!(names, expected, "{text}");
    let hidden = "(redacted)";
    let is_ok = |words: &[&str]| {
        let event = events.iter().find(|event| is_command(event, words));
        event.unwrap_or_else(|| panic!("no {words:?} in {text}"))["result"] == "ok"
    };
    assert!(is_ok(&["ACL", "SETUSER", "alice", "on", hidden, "~a*", "+get", "+publish", "resetchannels"]));
    assert!(is_ok(&["ACL", "SETUSER", "carol", "off", hidden, "(~c* +get)"]));
    assert!(!is_ok(&["ACL", "SETUSER", "dave", "on", hidden]));
    assert!(is_ok(&["CONFIG", "SET", "masterauth", hidden, "timeout", "5"]));
    assert!(!is_ok(&["CONFIG", "SET", "timeout", "nonsense"]));
    assert!(is_ok(&["FLUSHALL"]) && is_ok(&["SWAPDB", "0", "1"]) && !is_ok(&["SCRIPT", "KILL"]));

    let of_client: Vec<&Value> = events.iter().filter(|event| event["client_id"] == json!(id)).collect();
    assert!(of_client.len() == 8 && of_client.iter().all(|event| event["client"] == address), "{text}");
    let fields = |event: &Value, names: &[&str]| -> Vec<Value> {
        names.iter().map(|name| event[name].clone()).collect()
    };
    let logins: Vec<_> =
        of_client[..4].iter().map(|event| fields(event, &["user", "result", "reason"])).collect();
    assert_eq!(
        logins,
        [
            [json!("alice"), json!("failed"), json!("wrong password")],
            [json!("nobody"), json!("failed"), json!("no such user")],
            [json!("carol"), json!("failed"), json!("the user is disabled")],
            [json!("alice"), json!("ok"), Value::Null],
        ]
    );
    let denied: Vec<_> =
        of_client[4..].iter().map(|event| fields(event, &["user", "reason", "object"])).collect();
    assert_eq!(
        denied,
        [
            ["alice", "key", "other"],
            ["alice", "command", "set"],
            ["alice", "channel", "news"],
            ["alice", "command", "config|set"],
        ]
        .map(|row| row.map(Value::from))
    );
    assert_eq!(of_client[7]["command"], json!(["CONFIG", "SET", "requirepass", hidden]));

    // The process waits until the last event is written.
    server.terminate();
    let last = events_in(&server, "audit.log").pop().expect("events");
    assert_eq!(last["event"], "stop");
    let time = last["time"].as_str().expect("a time");
    assert!(time.len() == 24 && time.ends_with('Z') && time.contains('T'), "{time}");
}

#[test]
fn config_set_switches_the_audit_log_and_this_is_recorded() {
    let server = Server::start(Kind::Balas, &["enable-protected-configs yes"]);
    let mut client = server.client();
    assert_eq!(client.config("audit-log-file"), "");
    client.ok(&["CONFIG", "SET", "timeout", "1"]);
    client.ok(&["CONFIG", "SET", "audit-log-file", "first"]);
    client.ok(&["CONFIG", "SET", "timeout", "2"]);
    let refused = client.ask(&["CONFIG", "SET", "audit-log-file", "absent/file"]);
    assert!(refused.contains("No such file or directory"), "{refused}");
    client.ok(&["CONFIG", "SET", "audit-log-file", "second"]);
    client.ok(&["CONFIG", "SET", "timeout", "3"]);
    client.ok(&["CONFIG", "SET", "audit-log-file", ""]);
    client.ok(&["CONFIG", "SET", "timeout", "4"]);
    let off = |event: &Value| is_command(event, &["CONFIG", "SET", "audit-log-file", ""]);
    event(&server, "second", "switching it off is recorded", off);
    let values = |file: &str| -> Vec<String> {
        let events = events_in(&server, file).into_iter();
        events.map(|event| event["command"][3].as_str().unwrap_or_default().to_owned()).collect()
    };
    assert_eq!(values("first"), ["first", "2", "absent/file", "second"]);
    assert_eq!(values("second"), ["second", "3", ""]);
}

#[test]
fn the_audit_log_is_protected_like_other_paths() {
    let server = Server::start(Kind::Balas, &["audit-log-file audit.log"]);
    let mut client = server.client();
    let refused = client.ask(&["CONFIG", "SET", "audit-log-file", ""]);
    assert!(refused.ends_with("can't set protected config"), "{refused}");
    let attempt = |event: &Value| event["result"] == "failed" && event["command"][2] == "audit-log-file";
    event(&server, "audit.log", "the attempt is recorded", attempt);
}

#[test]
fn a_server_without_its_audit_log_does_not_start() {
    let dir = TempDir::new();
    let output = Command::new(Kind::Balas.program())
        .args(["--audit-log-file", "absent/file", "--port", "0"])
        .current_dir(&dir)
        .output()
        .expect("the server runs");
    let text = String::from_utf8_lossy(&output.stderr);
    assert!(text.contains("Can't open the audit log file: No such file or directory"), "{text}");
    assert_eq!(output.status.code(), Some(1));
}

#[test]
fn a_renamed_file_is_replaced_by_a_new_one() {
    let server = Server::start(Kind::Balas, ON);
    let mut client = server.client();
    client.ok(&["CONFIG", "SET", "timeout", "1"]);
    let set =
        |value: &'static str| move |event: &Value| is_command(event, &["CONFIG", "SET", "timeout", value]);
    event(&server, "audit.log", "the first event", set("1"));
    fs::rename(server.dir.join("audit.log"), server.dir.join("audit.log.1")).expect("it exists");
    client.ok(&["CONFIG", "SET", "timeout", "2"]);
    event(&server, "audit.log", "the second event", set("2"));
    assert_eq!(events_in(&server, "audit.log").len(), 1);
}

#[test]
fn a_replica_does_not_record_the_commands_of_its_master() {
    let master = Server::start(Kind::Balas, ON);
    let replicaof = format!("replicaof 127.0.0.1 {}", master.port);
    let replica = Server::start(Kind::Balas, &[ON, &[&replicaof]].concat());
    wait_until("the replica is connected", SOON, || replica.info("master_link_status") == "up");
    master.ok(&["FLUSHALL"]);
    master.ok(&["SET", "key", "value"]);
    wait_until("the replica has the key", SOON, || replica.ask(&["EXISTS", "key"]) == "1");
    replica.ok(&["CONFIG", "SET", "timeout", "1"]);
    event(&replica, "audit.log", "a command of a client", |event| event["event"] == "command");
    assert_eq!(events_in(&replica, "audit.log").len(), 2, "start and CONFIG SET");
    event(&master, "audit.log", "the master records it", |event| is_command(event, &["FLUSHALL"]));
}

/// A named pipe that nobody reads is like a disk that does not answer.
#[test]
fn a_slow_disk_delays_no_client_and_lost_events_are_counted() {
    let dir = TempDir::new();
    let pipe = dir.file("pipe");
    assert!(Command::new("mkfifo").arg(&pipe).status().expect("mkfifo runs").success());
    // Opening it only for reading would wait for the server.
    let reader = fs::File::options().read(true).write(true).open(&pipe).expect("a pipe");
    let server = Server::start(Kind::Balas, &[&format!("audit-log-file {pipe}")]);
    let mut client = server.client();
    // Together these events are larger than the pipe and the queue.
    let rule = format!("~{}", "x".repeat(60_000));
    let sent = 200;
    for _ in 0..sent {
        client.ok(&["ACL", "SETUSER", "alice", "reset", &rule]);
    }
    // They are lost until the queue is written.
    client.ok(&["ACL", "SETUSER", "alice", "on"]);

    let mut lines = BufReader::new(reader).lines();
    let mut next = || -> Value {
        serde_json::from_str(&lines.next().expect("a line").expect("text")).expect("a JSON object")
    };
    assert_eq!(next()["event"], "start");
    let mut written = 0;
    let lost = loop {
        let event = next();
        match event["event"].as_str() {
            Some("command") => written += 1,
            Some("lost") => break event["count"].as_u64().expect("a number"),
            other => panic!("{other:?}"),
        }
    };
    assert!(written > 50 && lost > 50, "{written} written, {lost} lost");
    assert_eq!(written + lost, sent + 1);
    client.ok(&["ACL", "SETUSER", "alice", "off"]);
    assert_eq!(next()["command"], json!(["ACL", "SETUSER", "alice", "off"]), "events are recorded again");
}
