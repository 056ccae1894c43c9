//! The groups that `sentinel up`, `cluster run` and `cluster control` start.

use super::command_line::Shell;
use super::manager::command;
use super::roles::Tool;
use balas_tests::dir::TempDir;
use balas_tests::missing::needs_linux_build;
use balas_tests::output::assert_output;
use balas_tests::ports::VOTER_PORT_OFFSET;
use balas_tests::resp::Client;
use balas_tests::server::Kind;
use balas_tests::wait::{SOON, wait_until};
use serde_json::{Value, json};

const DIR: &str = "--dir balas-sentinel";

fn port_of(node: &Value) -> u16 {
    node["port"].as_u64().unwrap() as u16
}

#[test]
fn up_starts_a_group_that_keeps_its_roles_and_keys() {
    let shell = Shell(TempDir::new());
    let up = "sentinel up --group --detach --port 0 --tls -a secret --set group-name=jobs";
    let group = shell.json(up)["masters"][0].take();
    assert_eq!(
        json!([group["name"], group["group"], group["protection"]["level"]]),
        json!(["jobs", true, "full"])
    );
    assert!(group["nodes"].as_array().unwrap().iter().all(|node| port_of(node) < 32_768), "{group}");
    assert_output(shell.run(&format!("sentinel failover {DIR}")), 0, "all Sentinels agree");
    assert_eq!(shell.stdout(&format!("cli {DIR} set b kept")), "OK\n");
    let master = || port_of(&shell.json(&format!("sentinel status {DIR}"))["masters"][0]);
    let promoted = master();
    assert_output(shell.run("sentinel down"), 0, "Stopped 3 members");
    assert_output(shell.run("sentinel up --replicas 4"), 1, "holds a group of 3 members");
    assert_output(shell.run("cluster up --dir balas-sentinel"), 1, "created by 'balas sentinel up'");
    assert_output(shell.run("sentinel up --detach"), 0, "A group of 3 members is ready");
    assert_eq!(master(), promoted);
    assert_eq!(shell.stdout(&format!("cli {DIR} get b")), "kept\n");

    // A voter's port stands for its member.
    let kill = format!("sentinel kill {}", promoted + VOTER_PORT_OFFSET);
    assert_output(shell.run(&kill), 0, &format!("Killed 127.0.0.1:{promoted}."));
    wait_until("another member has the key", SOON, || shell.run(&format!("cli {DIR} get b")).1 == "kept\n");
    assert_output(shell.run("sentinel reset"), 0, "have no keys");
}

#[test]
fn options_that_do_not_fit_a_group_are_explained() {
    let shell = Shell(TempDir::new());
    for (line, reason) in [
        ("sentinel up --group --replicas 1", "three or five members"),
        ("sentinel up --group --port 50000", "each voter port is 20000 higher"),
        ("sentinel up --group --set group-witness=a:1", "this command chooses the members"),
        ("sentinel up --set group-name=jobs", "Pass --group"),
        ("cluster run --group --sentinels 3 -- true", "cannot be used with"),
    ] {
        assert_output(shell.run(line), 1, reason);
    }
}

#[test]
fn run_passes_the_voters_of_five_members() {
    let mut run = command(Kind::Balas, "cluster run --group --replicas 4 -- sh -c");
    let output = run.arg(r#"echo $BALAS_SENTINELS; "$0" sentinel check"#).arg(Kind::Balas.program()).output();
    let (code, text) = balas_tests::output::text(output.unwrap());
    assert_eq!(text.lines().next().unwrap().split(',').count(), 5, "{text}");
    assert_output((code, text), 0, "4 replicas, 5 voters");
}

/// The process behind the test packages.
struct Control(Tool);

impl Control {
    fn result(&mut self) -> Value {
        let mut reply: Value = serde_json::from_str(&self.0.line("").unwrap()).unwrap();
        assert!(reply["error"].is_null(), "{reply}");
        reply["result"].take()
    }

    fn request(&mut self, request: Value) -> Value {
        self.0.answer(&request.to_string());
        self.result()
    }

    fn master(&mut self) -> u16 {
        self.request(json!({ "command": "wait_ready" }));
        self.request(json!({ "command": "master_of", "slot": 0 })).as_u64().unwrap() as u16
    }
}

#[test]
fn each_fault_affects_a_member_and_its_voter() {
    needs_linux_build("partitions");
    let line = "cluster control --group --set group-timeout=2000";
    let mut control = Control(Tool::start(&mut command(Kind::Balas, line)));
    let facts = control.result();
    let first = port_of(&facts["nodes"][0]);
    assert_eq!(port_of(&facts["sentinels"][0]), first + VOTER_PORT_OFFSET);
    let ask = |port: u16, words: &[&str]| Client::connect(port).unwrap().call(words);
    for (fault, repair) in [("kill", "restart"), ("pause", "resume"), ("isolate", "heal")] {
        let old = control.master();
        ask(old, &["SET", "b", fault]);
        let voter = old + VOTER_PORT_OFFSET;
        control.request(json!({ "command": fault, "port": voter }));
        let new = control.master();
        assert!(new != old && ask(new, &["GET", "b"]).to_string() == fault);
        if fault == "isolate" {
            let question = ["SENTINEL", "GET-MASTER-ADDR-BY-NAME", facts["master_name"].as_str().unwrap()];
            wait_until("the voter names no master", SOON, || ask(voter, &question).items().is_empty());
        }
        control.request(json!({ "command": repair, "port": old }));
    }
    let old = control.master();
    let new = control.request(json!({ "command": "failover" })).as_u64().unwrap() as u16;
    control.request(json!({ "command": "pause_replication", "port": old }));
    ask(new, &["SET", "b", "new", "EX", "1000"]);
    assert_eq!(ask(old, &["GET", "b"]).to_string(), "isolate");
    control.request(json!({ "command": "heal" }));
    control.request(json!({ "command": "advance_time", "ms": 1_000_000 }));
    assert_eq!(ask(old, &["DBSIZE"]).to_string(), "0");

    control.request(json!({ "command": "reset" }));
    assert_eq!(control.master(), first);
    // Without a fault, a reset keeps the processes.
    let process = json!({ "command": "process", "port": first });
    let before = control.request(process.clone());
    ask(first, &["SET", "b", "1"]);
    control.request(json!({ "command": "reset" }));
    assert_eq!((control.request(process), ask(first, &["DBSIZE"]).to_string()), (before, "0".into()));
}
