//! `balas cluster …` with Redis nodes, and its error messages.

use balas_tests::dir::TempDir;
use balas_tests::missing::tool;
use balas_tests::server::{Kind, Server, free_ports, signal};
use balas_tests::wait::{SOON, wait_until};
use std::fs;
use std::io::Read;
use std::net::{Ipv4Addr, TcpListener};
use std::path::PathBuf;
use std::process::{Child, Command, Output, Stdio};
use std::time::Duration;

/// The directory and the ports of one test. When it is dropped, the nodes are stopped and the directory is removed.
struct TestEnv {
    dir: TempDir,
    /// The program of the nodes.
    server: String,
    /// The first of eight free ports.
    port: u16,
}

impl TestEnv {
    fn new() -> TestEnv {
        TestEnv {
            dir: TempDir::new(),
            server: Kind::Stock.program().display().to_string(),
            port: free_ports(8),
        }
    }

    fn cluster_dir(&self) -> PathBuf {
        self.dir.join("a cluster")
    }

    fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new(Kind::Balas.program());
        command.arg("cluster").args(args).current_dir(&self.dir).env_remove("REDISCLI_AUTH");
        command.env("TMPDIR", self.dir.file(""));
        command
    }

    fn run(&self, args: &[&str]) -> CommandOutput {
        CommandOutput::from(self.command(args).output().unwrap(), args)
    }

    /// Returns the arguments of `up` for this test.
    fn up_args<'a>(&'a self, more: &[&'a str]) -> Vec<&'a str> {
        [&["up", "--dir", "a cluster", "--server", &self.server], more].concat()
    }

    fn up(&self, more: &[&str]) -> CommandOutput {
        let port = self.port.to_string();
        self.run(&self.up_args(&[&["--port", &port], more].concat()))
    }

    /// Starts `up` without `--detach` and waits until its output contains `text`.
    fn spawn_up(&self, text: &str) -> Child {
        let port = self.port.to_string();
        let mut up = self.command(&self.up_args(&["--port", &port])).stdout(Stdio::piped()).spawn().unwrap();
        let mut output = Vec::new();
        let out = up.stdout.as_mut().unwrap();
        while !String::from_utf8_lossy(&output).contains(text) {
            let mut byte = [0];
            out.read_exact(&mut byte).expect("up must print the text before it ends");
            output.extend(byte);
        }
        up
    }

    fn address(&self, node: u16) -> String {
        format!("127.0.0.1:{}", self.port + node)
    }

    fn redis_cli(&self, args: &[&str]) -> String {
        let port = self.port.to_string();
        let output = tool("redis-cli").args(["-c", "-p", &port]).args(args).output().unwrap();
        String::from_utf8_lossy(&output.stdout).trim().to_owned()
    }

    fn assert_nothing_runs(&self) {
        for port in self.port..self.port + 6 {
            assert!(
                TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok(),
                "a process still listens on port {port}"
            );
        }
    }
}

impl Drop for TestEnv {
    fn drop(&mut self) {
        if self.cluster_dir().exists() {
            let _ = self.command(&["down", "--dir", "a cluster"]).output();
        }
    }
}

/// The output and exit code of a command.
struct CommandOutput {
    code: i32,
    out: String,
    err: String,
    args: String,
}

impl CommandOutput {
    fn from(output: Output, args: &[&str]) -> CommandOutput {
        let text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).into_owned();
        let code = output.status.code().expect("the command must not be killed");
        CommandOutput { code, out: text(output.stdout), err: text(output.stderr), args: args.join(" ") }
    }

    /// Checks that the command has succeeded and that its output contains the expected texts.
    #[track_caller]
    fn ok(self, expected: &[&str]) {
        let CommandOutput { code, out, err, args } = &self;
        assert_eq!(*code, 0, "{args}\n{out}\n{err}");
        expected.iter().for_each(|text| assert!(out.contains(text), "{args}: no {text:?} in\n{out}"));
    }

    /// Checks the result of `cluster test`, except for the latency, which depends on the machine.
    #[track_caller]
    fn passes_all_tests(self) {
        if self.out.contains("5 ms or more") {
            assert!(self.out.contains("16 passed, 1 failed"), "{}", self.out);
        } else {
            self.ok(&["17 passed, 0 failed"]);
        }
    }

    /// Checks that the command has failed and that its error message contains the expected texts.
    #[track_caller]
    fn fails(self, expected: &[&str]) {
        let CommandOutput { code, out, err, args } = &self;
        assert_eq!(*code, 1, "{args}\n{out}\n{err}");
        expected.iter().for_each(|text| assert!(err.contains(text), "{args}: no {text:?} in\n{err}"));
    }
}

#[test]
fn all_commands_work_from_up_to_down() {
    let test = TestEnv::new();
    test.up(&["--detach"]).ok(&["0-5460", "5461-10922", "10923-16383", "replica of", "balas cli -c -p"]);
    test.run(&["check", &test.address(5)]).ok(&["6 nodes: 3 masters, 3 replicas", "healthy"]);
    test.run(&["status", &test.address(0)]).ok(&["hit rate", "State ok, 16384 of 16384"]);
    test.run(&["test", &test.address(4)]).passes_all_tests();
    // The same command again finds the running nodes.
    test.run(&test.up_args(&["--detach"])).ok(&["6 nodes were already running"]);
    let failover = ["failover-test", "--dir", "a cluster", "--server", &test.server];
    test.run(&failover).ok(&["marked failed after", "The failover test passed"]);
    test.run(&["check", &test.address(0)]).ok(&["healthy"]);
    assert_eq!(test.redis_cli(&["SET", "kept", "1"]), "OK");
    test.run(&["down", "--dir", "a cluster"]).ok(&["Stopped 6 nodes"]);
    test.assert_nothing_runs();
    test.run(&["down", "--dir", "a cluster"]).ok(&["No node in"]);
    test.run(&["check", &test.address(0)]).fails(&["cannot connect"]);
    test.run(&test.up_args(&["--detach"])).ok(&["0-5460"]);
    assert_eq!(test.redis_cli(&["GET", "kept"]), "1");
    test.run(&test.up_args(&["--detach", "--nodes", "9"])).fails(&["holds a cluster of 6 nodes"]);
    test.run(&test.up_args(&["--detach", "--tls"])).fails(&["holds a cluster without TLS"]);
    test.run(&["check", &test.address(0), "--tls", "--insecure"]).fails(&["may not use TLS on this port"]);
}

#[test]
fn ctrl_c_stops_all_nodes_and_up_starts_them_with_their_data() {
    let test = TestEnv::new();
    for round in 0..2 {
        let mut up = test.spawn_up("Stop it: Ctrl-C");
        match round {
            0 => assert_eq!(test.redis_cli(&["SET", "kept", "1"]), "OK"),
            _ => assert_eq!(test.redis_cli(&["GET", "kept"]), "1"),
        }
        assert!(up.try_wait().unwrap().is_none(), "up must run until Ctrl-C");
        signal(up.id(), "INT");
        assert!(up.wait().unwrap().success());
        test.assert_nothing_runs();
    }
}

#[test]
fn the_folder_of_a_cluster_can_be_copied_and_renamed() {
    let test = TestEnv::new();
    const SMALL: [&str; 5] = ["--detach", "--nodes", "3", "--replicas", "0"];
    test.up(&SMALL).ok(&["A cluster of 3 nodes is ready"]);
    assert_eq!(test.redis_cli(&["SET", "k", "original"]), "OK");
    test.run(&["down", "--dir", "a cluster"]).ok(&["Stopped 3 nodes"]);
    let copy = Command::new("cp").args(["-r", "a cluster", "copy"]).current_dir(&test.dir).status();
    assert!(copy.is_ok_and(|status| status.success()));
    let up = |dir| test.run(&["up", "--dir", dir, "--server", &test.server, "--detach"]);
    up("copy").ok(&["A cluster of 3 nodes is ready"]);
    assert_eq!(test.redis_cli(&["SET", "k", "changed in the copy"]), "OK");
    test.run(&["down", "--dir", "a cluster"]).ok(&["No node in"]);
    test.run(&["down", "--dir", "copy"]).ok(&["Stopped 3 nodes"]);
    fs::rename(test.cluster_dir(), test.dir.join("renamed")).unwrap();
    up("renamed").ok(&["A cluster of 3 nodes is ready"]);
    assert_eq!(test.redis_cli(&["GET", "k"]), "original");
    test.run(&["down", "--dir", "renamed"]).ok(&["Stopped 3 nodes"]);
}

#[test]
fn up_reports_a_missing_node_and_the_others_keep_running() {
    let test = TestEnv::new();
    test.up(&["--detach", "--nodes", "3", "--replicas", "0"]).ok(&["A cluster of 3 nodes is ready"]);
    test.run(&["down", "--dir", "a cluster"]).ok(&["Stopped 3 nodes"]);
    let (node, elsewhere) = (test.cluster_dir().join((test.port + 1).to_string()), test.dir.join("node"));
    fs::rename(&node, &elsewhere).unwrap();
    test.up(&["--detach"]).fails(&[&test.address(1), "has no directory here"]);
    test.run(&["down", "--dir", "a cluster"]).ok(&["Stopped 2 nodes"]);
    fs::rename(&elsewhere, &node).unwrap();
    fs::remove_file(node.join("nodes.conf")).unwrap();
    test.up(&["--detach"]).fails(&[&test.address(1), "nodes.conf is gone"]);
    test.run(&["down", "--dir", "a cluster"]).ok(&["Stopped 3 nodes"]);
}

#[test]
fn up_stops_its_nodes_even_if_its_output_is_closed() {
    let test = TestEnv::new();
    let mut up = test.spawn_up("A cluster of 6 nodes is ready");
    drop(up.stdout.take());
    signal(up.id(), "TERM");
    assert!(up.wait().unwrap().success());
    test.assert_nothing_runs();
}

#[test]
fn ctrl_c_during_the_start_stops_all_nodes() {
    balas_tests::missing::needs_linux("/proc");
    let test = TestEnv::new();
    for delay_ms in [50, 300, 900, 2000] {
        let port = test.port.to_string();
        let mut up = test.command(&test.up_args(&["--port", &port])).stderr(Stdio::null()).spawn().unwrap();
        std::thread::sleep(Duration::from_millis(delay_ms));
        // If the tests are a background job, the tool ignores SIGINT until it has its handler.
        wait_until("SIGINT is not ignored", SOON, || {
            let status = fs::read_to_string(format!("/proc/{}/status", up.id())).unwrap();
            let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:")).unwrap();
            u64::from_str_radix(ignored.trim(), 16).unwrap() & 2 == 0
        });
        signal(up.id(), "INT");
        assert!(up.wait().unwrap().code().is_none_or(|code| code <= 1), "no panic");
        test.assert_nothing_runs();
    }
}

#[test]
fn passwords_are_written_to_redis_conf_and_used() {
    let test = TestEnv::new();
    test.up(&["--detach", "-a", "s3 \"cret"]).ok(&[" cli --dir "]);
    let seed = test.address(0);
    test.run(&["check", &seed]).fails(&["requires a password"]);
    test.run(&["check", &seed, "-a", "wrong"]).fails(&["does not accept this password"]);
    test.run(&["check", &seed, "-a", "s3 \"cret"]).ok(&["healthy"]);
    let output = test.command(&["test", &seed]).env("REDISCLI_AUTH", "s3 \"cret").output().unwrap();
    CommandOutput::from(output, &["test"]).passes_all_tests();
    test.run(&["down", "--dir", "a cluster"]).ok(&["Stopped 6 nodes"]);
    test.run(&test.up_args(&["--detach", "-a", "other"])).fails(&["a different password"]);
    // Without an argument, `up` uses the password in redis.conf.
    test.run(&test.up_args(&["--detach"])).ok(&[" cli --dir "]);
}

#[test]
fn the_commands_work_with_tls() {
    let test = TestEnv::new();
    test.up(&["--detach", "--tls"]).ok(&["-c -p", " --tls --cacert '", "a cluster/tls/ca.crt'"]);
    let seed = test.address(0);
    test.run(&["check", &seed]).fails(&["if the node uses TLS, pass --tls"]);
    test.run(&["check", &seed, "--tls", "--cacert", "a cluster/tls/ca.crt"]).ok(&["healthy"]);
    test.run(&["check", &seed, "--tls", "--insecure"]).ok(&["healthy"]);
    let verifying = ["check", &seed, "--tls", "--cacert", "a cluster/tls/ca.crt", "--verify-hostname"];
    test.run(&verifying).ok(&["healthy"]);
    test.run(&[&verifying[..], &["--sni", "localhost"]].concat()).ok(&["healthy"]);
    test.run(&[&verifying[..], &["--sni", "other.example"]].concat()).fails(&["is for a different host"]);
    test.run(&["check", &seed, "--tls", "--cacert", "no.crt"]).fails(&["--cacert 'no.crt': "]);
    let failover = ["failover-test", "--dir", "a cluster", "--server", &test.server];
    test.run(&failover).ok(&["The failover test passed"]);
    test.run(&["down", "--dir", "a cluster"]).ok(&["Stopped 6 nodes"]);
    // The cluster has its certificates and needs no option.
    test.run(&test.up_args(&["--detach"])).ok(&["0-5460", "--tls --cacert"]);
}

#[test]
fn up_creates_nothing_if_a_port_is_in_use() {
    let test = TestEnv::new();
    let taken = TcpListener::bind((Ipv4Addr::LOCALHOST, test.port + 3)).unwrap();
    test.up(&[]).fails(&[&format!("port {} is in use", test.port + 3)]);
    drop(taken);
    let bus = TcpListener::bind((Ipv4Addr::LOCALHOST, test.port + 10_002)).unwrap();
    test.up(&[]).fails(&[
        &format!("port {} is in use", test.port + 10_002),
        &format!("Node {} needs it as its cluster bus port", test.port + 2),
        "--port",
    ]);
    drop(bus);
    assert!(!test.cluster_dir().exists());
}

#[test]
fn up_shows_an_unknown_directive_and_removes_the_new_cluster() {
    let test = TestEnv::new();
    fs::write(test.dir.join("mine.conf"), "maxmemory 64mb\n\nno-such-directive 5\n").unwrap();
    test.up(&["--config", "mine.conf"]).fails(&["line 3", "no-such-directive 5"]);
    assert!(!test.cluster_dir().exists());
    test.assert_nothing_runs();
    test.up(&["--config", "nowhere.conf"]).fails(&["nowhere.conf"]);
    fs::write(test.dir.join("mine.conf"), "maxmemory 64mb\nport 1\ncluster-node-timeout 3000").unwrap();
    test.up(&["--config", "mine.conf", "--detach", "--replicas", "0", "--nodes", "3"]).ok(&["0-5460"]);
    assert_eq!(test.redis_cli(&["CONFIG", "GET", "maxmemory"]), "maxmemory\n67108864");
}

#[test]
fn create_refuses_nodes_that_cannot_form_a_cluster() {
    let test = TestEnv::new();
    let plain = Server::start(Kind::Stock, &[]);
    let nodes = Server::start_all(&[Kind::Stock; 3], &["cluster-enabled yes"]);
    let addresses: Vec<String> = nodes.iter().map(Server::address).collect();
    let [a, b, c] = [&addresses[0], &addresses[1], &addresses[2]].map(String::as_str);

    test.run(&["create", a, b]).fails(&["at least 3 masters", "Sentinel"]);
    test.run(&["create", a, b, c, "--replicas", "1"]).fails(&["at least 3 masters", "at least 6 nodes"]);
    test.run(&["create", a, b, a]).fails(&["the same node as"]);
    test.run(&["create", a, b, &plain.address()]).fails(&["cluster-enabled"]);
    test.run(&["create", a, b, "127.0.0.1:1"]).fails(&["cannot connect"]);
    test.run(&["create", a, b, "no-such-host.invalid:1"]).fails(&["no-such-host.invalid:1: cannot connect"]);
    // The failed commands have not changed the nodes.
    test.run(&["create", a, b, c]).ok(&["0-5460", "All slots are covered"]);
    test.run(&["create", a, b, c]).fails(&["is not empty: it already knows other nodes"]);
}

#[test]
fn check_fails_if_a_slot_has_no_owner() {
    let test = TestEnv::new();
    test.up(&["--detach", "--nodes", "3", "--replicas", "0"]).ok(&[]);
    let seed = test.address(0);
    assert_eq!(test.redis_cli(&["CLUSTER", "DELSLOTS", "7"]), "OK");
    for command in ["check", "status"] {
        let output = test.run(&[command, &seed]);
        assert!(output.out.contains("PROBLEM"), "{}", output.out);
        output.fails(&["the cluster has"]);
    }
    test.run(&["test", &seed]).fails(&["failed"]);
    assert_eq!(test.redis_cli(&["CLUSTER", "ADDSLOTS", "7"]), "OK");
    wait_until("all agree", Duration::from_secs(90), || test.run(&["check", &seed]).code == 0);
    // A slot in the state MIGRATING is a problem, too.
    let id = test.redis_cli(&["-p", &(test.port + 1).to_string(), "CLUSTER", "MYID"]);
    assert_eq!(test.redis_cli(&["CLUSTER", "SETSLOT", "7", "MIGRATING", &id]), "OK");
    let output = test.run(&["check", &seed]);
    assert!(output.out.contains("left open by a move"), "{}", output.out);
    output.fails(&["the cluster has a problem"]);
}

#[test]
fn invalid_arguments_return_1() {
    let test = TestEnv::new();
    test.run(&["sideways"]).fails(&["sideways"]);
    test.run(&["check", "nowhere"]).fails(&["is not HOST:PORT"]);
    test.run(&["down", "--dir", "empty"]).fails(&["holds no cluster"]);
    test.run(&["failover-test", "--dir", "empty"]).fails(&["holds no cluster"]);
    test.run(&["up", "--nodes", "4", "--shards", "5"]).fails(&["for 5 masters with"]);
    test.run(&["up", "--port", "60000"]).fails(&["ports range from 1 to 55535"]);
    test.run(&["up", "--server", "no-such-program"]).fails(&["no-such-program"]);
    test.run(&["--help"]).ok(&["failover-test"]);
}
