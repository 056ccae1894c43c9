//! `balas sentinel …` with Balas and Redis servers, and the files in `configs/sentinel`.

use balas_tests::dir::TempDir;
use balas_tests::output::{assert_output, text};
use balas_tests::process::Process;
use balas_tests::server::{BOTH, Kind, Server, both, free_ports};
use balas_tests::wait::{SOON, wait_until};
use std::fs;
use std::path::PathBuf;
use std::process::Command;

/// The directory in which the commands run. When it is dropped, `down` stops what `up` has started there.
struct Dir {
    path: TempDir,
    /// The program of the Sentinels.
    sentinel: PathBuf,
}

impl Dir {
    /// Creates a directory for Sentinels of this kind.
    fn new(kind: Kind) -> Dir {
        let path = TempDir::new();
        // Both programs are a Sentinel if this is their name.
        let sentinel = path.join("redis-sentinel");
        std::os::unix::fs::symlink(kind.program(), &sentinel).expect("a link");
        Dir { path, sentinel }
    }

    /// Runs `balas sentinel …`. Returns the exit code, and all output.
    fn run(&self, args: &[&str]) -> (Option<i32>, String) {
        let mut command = Command::new(Kind::Balas.program());
        command.arg("sentinel").args(args).current_dir(&self.path).env_remove("REDISCLI_AUTH");
        text(command.output().expect("balas runs"))
    }

    /// Starts a master, its replicas and three Sentinels. Returns the port of the master and of the first Sentinel.
    #[track_caller]
    fn up(&self, more: &[&str]) -> (u16, u16) {
        let port = free_ports(6);
        let (master, sentinel) = (port.to_string(), (port + 3).to_string());
        let first = ["--port", &master, "--sentinel-port", &sentinel];
        assert_output(self.resume(&[&first, more].concat()), 0, "Configure clients with the Sentinels");
        (port, port + 3)
    }

    /// As [`Dir::up`], for an existing deployment.
    fn resume(&self, more: &[&str]) -> (Option<i32>, String) {
        let sentinel = self.sentinel.display().to_string();
        self.run(&[&["up", "--detach", "--sentinel", &sentinel], more].concat())
    }
}

impl Drop for Dir {
    fn drop(&mut self) {
        self.run(&["down"]);
    }
}

fn local(port: u16) -> String {
    format!("127.0.0.1:{port}")
}

#[test]
fn a_failover_is_complete_and_survives_a_restart() {
    BOTH.into_iter().for_each(fail_over_and_restart);
}

fn fail_over_and_restart(kind: Kind) {
    let dir = Dir::new(kind);
    let (master, sentinel) = dir.up(&[]);
    let seed = local(sentinel);
    assert_output(dir.run(&["status", &seed]), 0, &format!("the master is {}", local(master)));
    assert_output(dir.run(&["check", &local(sentinel + 2)]), 0, "a failover is possible");
    assert_output(dir.run(&["failover-test", &seed]), 1, "pass --yes");
    assert_output(dir.run(&["failover-test", &seed, "--yes", "--master", "other"]), 1, "mymaster");
    let test = dir.run(&["failover-test", &seed, "--yes", "--json"]);
    assert_output(test.clone(), 0, r#""passed":true"#);
    assert_output(test, 0, &format!(" replaced {}", local(master)));
    assert_output(dir.run(&["check", &seed]), 0, "a failover is possible");

    let (_, status) = dir.run(&["status", &seed]);
    let summary = status.lines().next().expect("a line about the master").to_owned();
    assert_output(dir.run(&["down"]), 0, "Stopped 6");
    assert_output(dir.resume(&["--replicas", "5"]), 1, "3 servers");
    assert_output(dir.resume(&[]), 0, "Configure clients with the Sentinels");
    assert_output(dir.run(&["status", &seed]), 0, &summary);
}

#[test]
fn check_reports_nodes_that_are_missing() {
    let dir = Dir::new(Kind::Balas);
    let (master, sentinel) = dir.up(&[]);
    let kill = |port: u16| {
        let pid =
            fs::read_to_string(dir.path.join(format!("balas-sentinel/{port}/node.pid"))).expect("a PID");
        balas_tests::server::signal(pid.trim().parse().expect("a number"), "KILL");
    };
    kill(master + 1);
    kill(sentinel + 1);
    let seed = local(sentinel);
    let missing = [format!("Sentinel {}", local(sentinel + 1)), local(master + 1)];
    wait_until("both are reported", SOON, || {
        let (code, output) = dir.run(&["check", &seed]);
        let problems: Vec<&str> = output.lines().filter(|line| line.contains("PROBLEM")).collect();
        code == Some(1) && missing.iter().all(|text| problems.iter().any(|line| line.contains(text)))
    });
    kill(sentinel + 2);
    wait_until("the quorum is not reachable", SOON, || {
        let (code, output) = dir.run(&["status", &seed]);
        code == Some(1) && output.contains("NOQUORUM")
    });
}

#[test]
fn passwords_and_tls_are_for_servers_and_sentinels() {
    let dir = Dir::new(Kind::Balas);
    let (_, sentinel) = dir.up(&["--tls", "-a", "s3 cret"]);
    let seed = local(sentinel);
    let tls = ["--tls", "--cacert", "balas-sentinel/tls/ca.crt"];
    let check = |more: &[&str]| dir.run(&[&["check", &seed], &tls[..], more].concat());
    assert_output(dir.run(&["check", &seed]), 1, "pass --tls");
    assert_output(check(&[]), 1, "requires a password");
    assert_output(check(&["-a", "s3 cret"]), 0, "a failover is possible");
    assert_output(check(&["-a", "s3 cret", "--user", "default"]), 0, "a failover is possible");
    assert_output(check(&["-a", "other", "--sentinel-pass", "s3 cret"]), 1, "does not accept this password");
    assert_output(dir.run(&["down"]), 0, "Stopped 6");
    assert_output(dir.resume(&["-a", "other"]), 1, "a different password");
}

/// Reads a file in `configs/sentinel`, and replaces the port at the end of `directive`.
fn example(name: &str, directive: &str, port: u16) -> String {
    let path = format!("{}/configs/sentinel/{name}.conf", env!("CARGO_MANIFEST_DIR"));
    let text = fs::read_to_string(path).expect("an example");
    assert!(text.contains(directive), "{name}.conf has no {directive}");
    let (start, _) = directive.rsplit_once(' ').expect("a port at the end");
    text.replace(directive, &format!("{start} {port}"))
}

#[test]
fn the_example_files_work_with_balas_and_redis() {
    for kind in both() {
        let dir = Dir::new(kind);
        // `Server` chooses the port that the server listens on.
        let start = |text: String| Server::start(kind, &text.lines().collect::<Vec<_>>());
        let master = start(example("master", "port 6379", free_ports(1)));
        let _replica = start(example("replica", "replicaof 127.0.0.1 6379", master.port));
        let port = free_ports(1);
        let file = dir.path.join(format!("{port}.conf"));
        let text =
            example("sentinel", "port 26379", port).replace("6379 2\n", &format!("{} 2\n", master.port));
        fs::write(&file, text).expect("sentinel.conf is written");
        let mut command = Command::new(&dir.sentinel);
        let _sentinel = Process::with_log(command.arg(&file), &dir.path.join("log")).expect("Redis runs");
        wait_until("the only problem is the number of Sentinels", SOON, || {
            let (_, output) = dir.run(&["check", &local(port)]);
            let problems: Vec<&str> = output.lines().filter(|line| line.contains("PROBLEM")).collect();
            output.contains("1 replica,") && problems.iter().all(|line| line.contains("Sentinel"))
        });
    }
}
