//! `balas benchmark` with one server, often beside `redis-benchmark`.

use balas_tests::certificates::Authority;
use balas_tests::dir::TempDir;
use balas_tests::missing::tool;
use balas_tests::server::{Kind, Server, free_port};
use balas_tests::wait::{SOON, wait_until};
use std::fs::{self, File};
use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpListener};
use std::process::{Child, Command, Stdio};

/// A running benchmark. It is killed when dropped.
pub(super) struct Run {
    process: Child,
    dir: TempDir,
}

/// The exit code and the output of a benchmark.
#[derive(Debug)]
pub(super) struct Ended {
    pub code: Option<i32>,
    pub out: String,
    pub errors: String,
}

impl Run {
    /// Starts `balas benchmark`. Blanks separate the arguments in `line`.
    pub(super) fn start(port: u16, line: &str) -> Run {
        Run::of(ours(), port, line, b"")
    }

    fn of(mut program: Command, port: u16, line: &str, input: &[u8]) -> Run {
        let dir = TempDir::new();
        fs::write(dir.join("in"), input).unwrap();
        let file = |name| File::create(dir.join(name)).unwrap();
        program.args(["-p", &port.to_string()]).args(line.split_whitespace());
        program.stdin(File::open(dir.join("in")).unwrap()).stdout(file("out")).stderr(file("errors"));
        Run { process: program.spawn().unwrap(), dir }
    }

    pub(super) fn out(&self) -> String {
        fs::read_to_string(self.dir.join("out")).unwrap()
    }

    pub(super) fn errors(&self) -> String {
        fs::read_to_string(self.dir.join("errors")).unwrap()
    }

    pub(super) fn end(mut self) -> Ended {
        wait_until("the end of the benchmark", SOON, || self.process.try_wait().unwrap().is_some());
        Ended { code: self.process.wait().unwrap().code(), out: self.out(), errors: self.errors() }
    }

    /// Returns the standard output of a run that must succeed.
    #[track_caller]
    pub(super) fn succeeds(self) -> String {
        let ended = self.end();
        assert_eq!(ended.code, Some(0), "{ended:?}");
        ended.out
    }

    /// Checks that the run fails with one line that begins with `expected`.
    #[track_caller]
    pub(super) fn fails_with(self, expected: &str) {
        let Ended { code, errors, .. } = self.end();
        assert!(
            code == Some(1) && errors.starts_with(expected) && errors.lines().count() == 1,
            "{code:?} {errors}"
        );
    }
}

impl Drop for Run {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

fn ours() -> Command {
    let mut command = Command::new(Kind::Balas.program());
    command.arg("benchmark");
    command
}

pub(super) fn stock(port: u16, line: &str) -> Run {
    Run::of(tool("redis-benchmark"), port, line, b"")
}

/// Returns the lines that stay on a terminal. Measured numbers become `#`, and equal lines in a row become one.
pub(super) fn layout(out: &str) -> Vec<String> {
    let is_number =
        |word: &str| word.trim_start_matches("p50=").trim_end_matches(['%', ')']).parse::<f64>().is_ok();
    let mask = |line: &str| {
        let is_measured = ["second", "\",\"", "."].iter().any(|part| line.contains(part));
        let words = line.split([' ', '"']).filter(|word| !word.is_empty());
        let masked: Vec<&str> = words.map(|word| if is_number(word) { "#" } else { word }).collect();
        if is_measured { masked.join(" ") } else { line.to_owned() }
    };
    let mut lines: Vec<String> =
        out.split('\n').map(|line| mask(line.rsplit('\r').next().unwrap())).collect();
    lines.dedup();
    lines
}

fn calls(server: &Server, command: &str) -> u64 {
    let stats = server.ask_line("INFO commandstats");
    let after = stats.split_once(&format!("cmdstat_{command}:calls="));
    after.map_or(0, |(_, rest)| rest.split(',').next().unwrap().parse().unwrap())
}

fn keys(server: &Server) -> Vec<String> {
    let mut keys = server.call(&["KEYS", "*"]).texts();
    keys.sort();
    keys
}

/// Starts a server that answers everything it reads with `reply`, or closes the connection if that is `None`.
fn fake_server(reply: fn(&[u8]) -> Option<&'static [u8]>) -> u16 {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let port = listener.local_addr().unwrap().port();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let mut request = [0; 1024];
            while let Ok(len @ 1..) = stream.read(&mut request)
                && reply(&request[..len]).is_some_and(|reply| stream.write_all(reply).is_ok())
            {}
        }
    });
    port
}

fn is_config(request: &[u8]) -> bool {
    request.starts_with(b"*3\r\n$6\r\nCONFIG")
}

#[test]
fn the_built_in_tests_send_the_commands_of_redis_benchmark() {
    let server = Server::start(Kind::Balas, &[]);
    let commands = |start: fn(u16, &str) -> Run, options: &str| {
        let mut monitor = server.client();
        monitor.ok(&["MONITOR"]);
        start(server.port, &format!("-c 1 -d 20 {options}")).succeeds();
        server.ask_line("ECHO end");
        let lines =
            std::iter::repeat_with(|| String::from_utf8(monitor.receive().bytes().unwrap().into()).unwrap());
        let commands = lines.map(|line| line.split_once("] ").unwrap().1.to_owned());
        // Redis 7.0 has no test of XADD.
        commands
            .take_while(|line| !line.contains("ECHO"))
            .filter(|line| !line.contains("XADD"))
            .collect::<Vec<_>>()
    };
    // `redis-benchmark` can fail if a pipeline exceeds the number of requests.
    for (options, count) in [("-n 1", 20), ("-n 2 -r 1 -P 2 -t ZADD,lrange_300,mset --dbnum 2", 12)] {
        let sent = commands(Run::start, options);
        assert_eq!((sent.len(), &sent), (count, &commands(stock, options)));
    }
    assert!(server.ask_line("XRANGE mystream - + COUNT 1").contains("myfield"));
}

#[test]
fn the_output_has_the_layout_of_redis_benchmark() {
    let server = Server::start(Kind::Balas, &["save 3600 1"]);
    for options in [
        "-t ping,set -d 7 -c 3",
        "-t get,lrange_100 -q",
        "-t set,mset --csv",
        "-t get --threads 2 -P 4 --precision 2",
        "-t get -k 0 -c 2 -e",
        "-t get -r 10 hset visits __rand_int__ 1",
        "--csv incr counter",
    ] {
        let [ours, stock] =
            [Run::start, stock].map(|start| start(server.port, &format!("-n 40 {options}")).end());
        assert_eq!((ours.code, layout(&ours.out)), (Some(0), layout(&stock.out)), "{options}");
        // The advice after the first three words of a warning is our own.
        let beginnings = |errors: &str| {
            Vec::from_iter(
                errors.lines().map(|line| Vec::from_iter(line.split([' ', '.', ':']).take(4)).join(" ")),
            )
        };
        assert_eq!(beginnings(&ours.errors), beginnings(&stock.errors), "{options}");
    }
}

#[test]
fn exactly_the_requested_batches_are_sent() {
    let server = Server::start(Kind::Balas, &[]);
    for (options, sent) in [
        ("-n 1", 1),
        ("-n 1000 --precision 0", 1000),
        ("-n 1001 -P 10 --threads 3", 1010),
        ("-n 10 -c 5 --threads 10", 10),
        ("-n 300 -c 150 -k 0 --threads 2", 300),
    ] {
        server.ask_line("DEL counter");
        let out = Run::start(server.port, &format!("{options} incr counter")).succeeds();
        assert_eq!(server.call(&["INCRBY", "counter", "0"]).as_i64(), Some(sent), "{options}");
        assert!(out.contains(&format!("  {sent} requests completed in ")), "{out}");
    }
}

#[test]
fn without_keep_alive_each_request_has_its_own_connection() {
    let server = Server::start(Kind::Balas, &[]);
    Run::start(server.port, "-n 50 -c 4 -k 0 --dbnum 1 quit").succeeds();
    assert_eq!(calls(&server, "quit"), 50);
    assert!(calls(&server, "select") >= 50);
}

#[test]
fn a_seed_gives_the_same_keys_with_any_number_of_threads() {
    let server = Server::start(Kind::Balas, &[]);
    let keys_of = |options: &str| {
        server.ok(&["FLUSHALL"]);
        Run::start(server.port, &format!("-t set {options}")).succeeds();
        keys(&server)
    };
    let seeded = keys_of("-n 200 -r 100000000000 --seed 7");
    assert_eq!(seeded.len(), 200);
    assert_eq!(keys_of("-n 200 -r 100000000000 --seed 7 --threads 3"), seeded);
    assert_ne!(keys_of("-n 200 -r 100000000000 --seed 8"), seeded);
    assert_ne!(keys_of("-n 200 -r 100000000000"), keys_of("-n 200 -r 100000000000"));
    assert_eq!(keys_of("-n 500 -r 10 --seed 1"), (0..10).map(|n| format!("key:{n:012}")).collect::<Vec<_>>());
}

#[test]
fn the_last_argument_can_be_any_bytes_from_the_standard_input() {
    let server = Server::start(Kind::Balas, &[]);
    Run::of(ours(), server.port, "-n 2 -r 1 -x set key", b"a\0\xff__rand_int__\n").succeeds();
    assert_eq!(server.call(&["GET", "key"]).bytes().unwrap(), b"a\0\xff000000000000\n");
}

#[test]
fn users_databases_and_pushes_work() {
    let server = Server::start(Kind::Balas, &["requirepass other", "user ada on >p@ss ~* +@all -config"]);
    let uri = format!("redis://ada:p%40ss@localhost:{}/3", server.port);
    // The script reads the key that it writes, so the clients get invalidation messages between their replies.
    let script = "redis.call('get',KEYS[1]);return(redis.call('incr',KEYS[1]))";
    let ended =
        Run::start(server.port, &format!("-u {uri} -3 --enable-tracking -n 500 -P 5 eval {script} 1 n"))
            .end();
    assert_eq!((ended.code, &*ended.errors), (Some(0), "WARNING: Could not fetch server CONFIG\n"));
    Run::start(server.port, "--user ada -a p@ss --dbnum 3 -n 7 incr n").succeeds();
    let mut client = server.client();
    client.ok(&["AUTH", "other"]);
    client.ok(&["SELECT", "3"]);
    assert_eq!(client.call(&["INCRBY", "n", "0"]).as_i64(), Some(507));
}

#[test]
fn large_requests_and_replies_pass_through_tcp_tls_and_unix_sockets() {
    let (authority, tls_port) = (Authority::new(), free_port());
    let socket = authority.dir.file("socket");
    let lines =
        [authority.directives(), vec![format!("tls-port {tls_port}"), format!("unixsocket {socket}")]]
            .concat();
    let server = Server::start(Kind::Balas, &lines.iter().map(String::as_str).collect::<Vec<_>>());
    let tls = authority.cli_options("node").join(" ");
    for (port, options) in [(server.port, ""), (tls_port, &tls), (free_port(), &format!("-s {socket}"))] {
        server.ok(&["CONFIG", "RESETSTAT"]);
        Run::start(port, &format!("{options} -t set,get -d 3000000 -n 8 -P 4 -c 2")).succeeds();
        Run::start(port, &format!("{options} -t get -r 9 -n 20 -c 4 -k 0")).succeeds();
        assert_eq!((calls(&server, "set"), calls(&server, "get")), (8, 28), "{options}");
    }
    let refused = format!("Could not connect to Redis at 127.0.0.1:{tls_port}: ");
    Run::start(tls_port, "").fails_with(&refused);
    Run::start(tls_port, &Authority::new().cli_options("node").join(" ")).fails_with(&refused);
    Run::start(tls_port, "--tls --insecure").fails_with(&refused);
}

#[test]
fn wrong_options_addresses_and_passwords_give_one_line() {
    let server = Server::start(Kind::Balas, &["requirepass secret"]);
    let (node, closed) = (server.address(), free_port());
    for (options, expected) in [
        ("--bogus", "Invalid option \"--bogus\" or option argument missing"),
        ("-c", "Invalid option \"-c\" or option argument missing"),
        ("-n 1e6", "Invalid value \"1e6\" for -n"),
        ("-n 0", "Invalid value \"0\" for -n"),
        ("-t hget", "Invalid value \"hget\" for -t"),
        ("-p 70000", "Invalid server port."),
        ("-u http://localhost", "Invalid URI scheme"),
        ("--tls --cacert /missing", "Could not negotiate a TLS connection: --cacert '/missing'"),
        ("-s /missing", "Could not connect to Redis at /missing: No such file or directory\n"),
        (
            &format!("-p {closed}"),
            &format!("Could not connect to Redis at 127.0.0.1:{closed}: Connection refused\n"),
        ),
        ("", &format!("Node {node} replied with error: NOAUTH")),
        ("-a wrong", &format!("Node {node} replied with error: WRONGPASS")),
        ("-a secret --cluster", &format!("Failed to fetch cluster configuration from {node}: ERR")),
        ("-a secret --dbnum 99", "Error from server: ERR DB index is out of range"),
        ("-a secret nonsense", "Error from server: ERR unknown command"),
        ("-a secret -t set -d 1000000 -P 1000000", "Error: the requests would need more than 16 GiB"),
    ] {
        Run::start(server.port, options).fails_with(expected);
    }
}

#[test]
fn a_server_that_disappears_ends_the_benchmark() {
    for (options, shown) in
        [("-l -n 20 -t set -q", "\n\n"), ("blpop list 0", "rps="), ("-I --threads 2", "clients: 50")]
    {
        let mut server = Server::start(Kind::Balas, &[]);
        let run = Run::start(server.port, options);
        wait_until("the benchmark to run", SOON, || run.out().matches(shown).count() >= 2);
        server.kill();
        run.fails_with(if options.starts_with("-l") { "" } else { "Error: " });
    }
}

#[test]
fn idle_connections_notice_that_the_server_has_too_many() {
    let server = Server::start(Kind::Balas, &["maxclients 5"]);
    Run::start(server.port, "-I -c 10").fails_with("Error from server: ERR max number of clients reached");
}

#[test]
fn a_proxy_may_close_the_connection_that_sends_config() {
    let port = fake_server(|request| (!is_config(request)).then_some(b"+PONG\r\n"));
    let ended = Run::start(port, "-t ping -n 5 -c 1").end();
    assert_eq!((ended.code, &*ended.errors), (Some(0), "WARNING: Could not fetch server CONFIG\n"));
}

#[test]
fn a_server_cannot_send_control_sequences_to_the_terminal() {
    let port = fake_server(|request| match request {
        b"PING\r\n" => Some(b"+PONG\r\n"),
        _ if is_config(request) => Some(b"*2\r\n+save\r\n+\x1b[2J\r\n"),
        _ => Some(b"!9\r\nERR \x1b[2J\n\r\n"),
    });
    let ended = Run::start(port, "-t ping -n 1 -c 1").end();
    assert!(ended.out.contains(r#""save": \x1b[2J"#) && !ended.out.contains('\x1b'), "{ended:?}");
    assert_eq!((ended.code, &*ended.errors), (Some(1), "Error from server: ERR \\x1b[2J\\x0a\n"));
    let port =
        fake_server(|request| Some(if is_config(request) { b"*2\r\n+a\r\n+b\r\n" } else { b"\x1b[2J" }));
    Run::start(port, "-c 1").fails_with("Error: Protocol error, got a reply that begins with \"\\x1b\"");
}

#[test]
fn a_closed_output_ends_a_loop_without_a_message() {
    let server = Server::start(Kind::Balas, &[]);
    let mut command = ours();
    command.args(["-p", &server.port.to_string(), "-l", "-n", "1", "-c", "1", "ping"]);
    let mut process = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    drop(process.stdout.take());
    wait_until("the end of the benchmark", SOON, || process.try_wait().unwrap().is_some());
    let output = process.wait_with_output().unwrap();
    assert_eq!((output.status.code(), output.stderr), (Some(141), Vec::new()));
}

#[test]
fn the_environment_names_the_default_server() {
    let server = Server::start(Kind::Balas, &["bind 127.0.0.1 127.0.0.2"]);
    let run = |port: &str, options: &[&str]| {
        let mut command = ours();
        command.env("BALASCLI_HOST", "127.0.0.2").env("BALASCLI_PORT", port);
        command.args(options).args(["-n", "1", "ping"]).output().unwrap().status.code()
    };
    let port = server.port.to_string();
    assert_eq!([run(&port, &[]), run("x", &["-p", &port]), run("x", &[])], [Some(0), Some(0), Some(1)]);
}

#[test]
fn a_password_in_the_environment_is_left_out_if_the_server_needs_none() {
    let server = Server::start(Kind::Balas, &[]);
    let mut command = ours();
    command.env("REDISCLI_AUTH", "unused");
    Run::of(command, server.port, "-n 1 ping", b"").succeeds();
}

#[test]
fn sequential_numbers_reach_each_key_equally_often() {
    let server = Server::start(Kind::Balas, &[]);
    Run::start(server.port, "-n 300 -r 100 -P 4 -c 5 --threads 2 --sequential incr __rand_int__").succeeds();
    let counts: Vec<String> = (0..100).map(|key| server.ask(&["GET", &format!("{key:012}")])).collect();
    assert_eq!(counts, ["3"; 100]);
}

#[test]
fn a_test_can_have_a_duration_a_rate_and_a_warmup_that_is_not_counted() {
    let server = Server::start(Kind::Balas, &[]);
    let began = balas_tests::wait::now();
    let out = Run::start(server.port, "--warmup 1 --duration 1 --rps 50 --threads 2 -t incr").succeeds();
    let seconds = began.elapsed().as_secs_f64();
    let counted = out.split(" requests completed").next().unwrap().rsplit(' ').next().unwrap();
    let (counted, sent) = (counted.parse::<u64>().unwrap(), calls(&server, "incr"));
    assert!(seconds >= 2.0 && 0 < counted && counted < sent, "{counted} of {sent} in {seconds} s");
    assert!(sent as f64 <= 50.0 * seconds + 2.0, "{sent} in {seconds} s");
    Run::start(server.port, "-n 5 --duration 1")
        .fails_with("Options -n and --duration are mutually exclusive.");
}

#[test]
fn the_names_of_the_stock_programs_start_it() {
    let (server, dir) = (Server::start(Kind::Balas, &[]), TempDir::new());
    for name in ["redis-benchmark", "valkey-benchmark"] {
        std::os::unix::fs::symlink(Kind::Balas.program(), dir.join(name)).unwrap();
        let out = Run::of(Command::new(dir.join(name)), server.port, "--version", b"").succeeds();
        assert!(out.starts_with(&format!("redis-benchmark {} ", server.info("redis_version"))), "{out}");
    }
}

#[test]
fn the_help_names_all_options_of_redis_benchmark() {
    let [ours, stock] = [Run::start, stock].map(|start| start(free_port(), "--help").succeeds());
    let options: Vec<&str> =
        stock.lines().filter_map(|line| line.strip_prefix(" -")?.split(' ').next()).collect();
    assert!(options.len() > 20);
    for option in options {
        let mut names =
            ours.lines().filter_map(|line| line.trim().strip_prefix('-')?.split([' ', ',']).next());
        assert!(names.any(|name| name == option), "-{option} is missing");
    }
}
