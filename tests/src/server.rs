//! Server processes: Balas or stock Redis, each on a free port and in a temporary directory.
//!
//! ```text
//! let mut server = Server::start(Kind::Balas, &["appendonly yes"]);
//! server.ok(&["SET", "key", "value"]);
//! server.kill();
//! server.restart();
//! assert_eq!(server.ask(&["GET", "key"]), "value");
//! ```

use crate::certificates::Authority;
use crate::dir::TempDir;
use crate::missing;
use crate::process::Process;
use crate::resp::{Client, Value};
use crate::wait::{SOON, now, wait_until};
use std::ffi::OsString;
use std::fs;
use std::io;
use std::net::Shutdown;
use std::path::PathBuf;
use std::process::{Command, Output};
use std::sync::OnceLock;
use std::time::Duration;

pub use crate::ports::{BUS_PORT_OFFSET, free_port, free_ports};
pub use crate::process::signal;

/// Lines of a server's log that a failed test prints.
const LOG_LINES_SHOWN: usize = 40;

/// The environment variables with the libraries of the modules of Redis 8.12.
pub const MODULE_VARIABLES: [&str; 2] = ["BLOOM_MODULE", "TIMESERIES_MODULE"];

/// Which program a server runs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    Balas,
    /// Redis 7.2, the specification of the commands that it has. Where that is not installed, Debian's Redis 7.0.
    Stock,
    Redis74,
    Redis8,
    Valkey9,
    Redis810,
    Redis812,
    Valkey92,
}

/// The servers that no package provides. Each runs only if its [variable](Kind::variable) has the path of its program.
pub const NEWEST: [Kind; 3] = [Kind::Redis810, Kind::Redis812, Kind::Valkey92];

/// Stock Redis and Balas, for tests that expect the same of both.
pub const BOTH: [Kind; 2] = [Kind::Stock, Kind::Balas];

/// Returns those of [`BOTH`] that are installed.
pub fn both() -> impl Iterator<Item = Kind> {
    BOTH.into_iter().filter(|kind| kind.is_installed())
}

impl Kind {
    /// Returns the path of the program. Ends the test if it is missing.
    pub fn program(self) -> PathBuf {
        self.find().unwrap_or_else(|| match self.variable() {
            Some(variable) => missing::skip_anywhere(&format!("{} in {variable}", self.name())),
            None => missing::skip(self.name()),
        })
    }

    /// The environment variable that names one of [`NEWEST`].
    pub fn variable(self) -> Option<&'static str> {
        match self {
            Kind::Redis810 => Some("REDIS810"),
            Kind::Redis812 => Some("REDIS812"),
            Kind::Valkey92 => Some("VALKEY92"),
            _ => None,
        }
    }

    pub fn is_valkey(self) -> bool {
        matches!(self, Kind::Valkey9 | Kind::Valkey92)
    }

    /// The directive with which Balas takes the place of this server.
    pub fn identity(self) -> &'static str {
        if self.is_valkey() { "server-identity valkey" } else { "server-identity redis" }
    }

    /// Balas is `BALAS_BIN`, or the one that was built with the test. Stock Redis is `REDIS_BIN`, or `redis-server` in
    /// `PATH`. The newer servers are in `BALAS_PEERS`, or in `target/peers`.
    fn find(self) -> Option<PathBuf> {
        let variable = |name| std::env::var_os(name).map(PathBuf::from);
        missing::find(&match self {
            Kind::Balas => return Some(variable("BALAS_BIN").unwrap_or_else(built)),
            Kind::Stock => variable("REDIS_BIN").unwrap_or_else(|| "redis-server".into()),
            Kind::Redis74 => peers().join("redis74/bin/redis-server"),
            Kind::Redis8 => peers().join("redis8/bin/redis-server"),
            Kind::Valkey9 => peers().join("valkey9/bin/valkey-server"),
            Kind::Redis810 | Kind::Redis812 | Kind::Valkey92 => {
                let path = variable(self.variable()?)?;
                assert!(
                    path.is_absolute() && path.is_file(),
                    "{} is no absolute path of a file",
                    path.display()
                );
                path
            }
        })
    }

    fn name(self) -> &'static str {
        match self {
            Kind::Balas => "Balas",
            Kind::Stock => "Redis 7.2",
            Kind::Redis74 => "Redis 7.4",
            Kind::Redis8 => "Redis 8.8",
            Kind::Valkey9 => "Valkey 9.1",
            Kind::Redis810 => "Redis 8.10",
            Kind::Redis812 => "Redis 8.12",
            Kind::Valkey92 => "Valkey 9.2",
        }
    }

    /// The path of the `cli` or `benchmark` that comes with a stock server.
    pub fn tool(self, name: &str) -> PathBuf {
        let fork = if self.is_valkey() { "valkey" } else { "redis" };
        self.program().with_file_name(format!("{fork}-{name}"))
    }

    /// Whether the program exists. If not, records that a part of the test is left out. [`NEWEST`] are additions, without
    /// which a test is still complete.
    pub fn is_installed(self) -> bool {
        let is_installed = self.find().is_some();
        if !is_installed && !NEWEST.contains(&self) {
            missing::leave_out(self.name());
        }
        is_installed
    }
}

/// The directory into which `tests/run` installs stock servers.
pub fn peers() -> PathBuf {
    let default = || concat!(env!("CARGO_MANIFEST_DIR"), "/../target/peers").into();
    std::env::var_os("BALAS_PEERS").map_or_else(default, PathBuf::from)
}

/// Whether [`Kind::Stock`] is Redis 7.0, whose replies differ from those of 7.2 in some details.
pub fn stock_is_7_0() -> bool {
    static IS_OLD: OnceLock<bool> = OnceLock::new();
    *IS_OLD.get_or_init(|| {
        let output =
            Kind::Stock.find().and_then(|program| Command::new(program).arg("--version").output().ok());
        output.is_some_and(|output| String::from_utf8_lossy(&output.stdout).contains(" v=7.0."))
    })
}

/// The test is in target/PROFILE/build/PACKAGE/HASH/out, and the server in target/PROFILE.
fn built() -> PathBuf {
    let test = std::env::current_exe().expect("the path of the test");
    test.ancestors().nth(5).expect("cargo's folders").join("balas")
}

/// Runs Balas until it ends by itself.
pub fn run_ours(args: &[&str]) -> Output {
    Process::run(Command::new(Kind::Balas.program()).args(args), "")
}

/// A server process. When dropped, it is killed and its directory removed; if the test has failed, it prints the end of
/// the server's log.
pub struct Server {
    pub kind: Kind,
    pub port: u16,
    /// The port for TLS, after [`Server::use_tls`].
    tls_port: Option<u16>,
    /// The working directory, with `redis.conf`, the data files, and the output in `log`.
    pub dir: TempDir,
    /// Shell commands that run in the process before it becomes the server.
    preparations: String,
    /// `None` after the process has ended.
    process: Option<Process>,
}

impl Server {
    /// Starts a server whose redis.conf has these lines, and waits until it is ready. Port and directory are added, and
    /// `save ""` unless a line sets save points.
    pub fn start(kind: Kind, directives: &[&str]) -> Server {
        Server::start_after("", kind, directives)
    }

    /// As [`Server::start`], after shell commands such as `ulimit`, which take effect in the server's process.
    pub fn start_after(preparations: &str, kind: Kind, directives: &[&str]) -> Server {
        let mut server = Server::new(kind, directives);
        server.preparations = preparations.to_owned();
        server.restart();
        server
    }

    /// Starts several servers at once.
    pub fn start_all(kinds: &[Kind], directives: &[&str]) -> Vec<Server> {
        Server::start_all_with(kinds, directives, |_| {})
    }

    /// As [`Server::start_all`], and calls `prepare` for each server before it starts.
    pub fn start_all_with(kinds: &[Kind], directives: &[&str], prepare: impl Fn(&mut Server)) -> Vec<Server> {
        let mut servers: Vec<Server> = kinds.iter().map(|&kind| Server::new(kind, directives)).collect();
        servers.iter_mut().for_each(prepare);
        servers.iter_mut().for_each(Server::launch);
        servers.iter_mut().for_each(Server::wait_until_ready);
        servers
    }

    /// Creates the directory and redis.conf, but does not start the process. [`Server::restart`] does.
    pub fn new(kind: Kind, directives: &[&str]) -> Server {
        // The port stays reserved until the test ends, because the server's peers may keep connecting to it.
        Server::on_port(kind, free_port(), directives)
    }

    /// As [`Server::new`], with a port that the caller has reserved.
    pub fn on_port(kind: Kind, port: u16, directives: &[&str]) -> Server {
        let dir = TempDir::new();
        let mut lines = directives.to_vec();
        if !lines.iter().any(|line| line.starts_with("save ")) {
            lines.push("save \"\"");
        }
        let conf = format!("{}\nport {port}\ndir {}\n", lines.join("\n"), dir.display());
        fs::write(dir.join("redis.conf"), conf).expect("redis.conf is written");
        Server { kind, port, tls_port: None, dir, preparations: String::new(), process: None }
    }

    /// Appends lines to redis.conf, for all later starts.
    pub fn add_directives(&self, directives: &[&str]) {
        let path = self.dir.join("redis.conf");
        let conf = fs::read_to_string(&path).expect("redis.conf is read");
        fs::write(path, format!("{conf}{}\n", directives.join("\n"))).expect("redis.conf is written");
    }

    /// Makes the cluster bus and replication use TLS from the next start. Tests keep connecting without it.
    pub fn use_tls(&mut self, authority: &Authority) {
        self.use_tls_on(free_port(), authority);
    }

    /// As [`Server::use_tls`], with a port that the caller has reserved.
    pub fn use_tls_on(&mut self, port: u16, authority: &Authority) {
        self.tls_port = Some(port);
        let (files, port) = (authority.directives().join("\n"), format!("tls-port {port}"));
        self.add_directives(&[&files, &port, "tls-cluster yes", "tls-replication yes"]);
    }

    /// The port to which other servers connect.
    pub fn peer_port(&self) -> u16 {
        self.tls_port.unwrap_or(self.port)
    }

    /// Starts the process, and does not wait until it is ready.
    pub fn launch(&mut self) {
        self.launch_with(&[]);
    }

    /// As [`Server::launch`], with more directives for this time only. They are given on the command line.
    pub fn launch_with(&mut self, directives: &[&str]) {
        assert!(self.process.is_none(), "the server is running");
        let options = directives.iter().map(|line| format!("--{line}"));
        let mut command = Command::new("sh");
        command
            .args(["-c", &format!("{}\nexec \"$0\" \"$@\"", self.preparations)])
            .arg(self.kind.program())
            .arg(self.dir.join("redis.conf"))
            .args(options.flat_map(|line| line.split(' ').map(str::to_owned).collect::<Vec<_>>()))
            .args(self.module_options(directives))
            .current_dir(&self.dir);
        self.process = Some(Process::with_log(&mut command, &self.dir.join("log")).expect("sh runs"));
    }

    /// Returns the options that give Redis 8.12 the modules in [`MODULE_VARIABLES`], unless its file names them.
    fn module_options(&self, directives: &[&str]) -> Vec<OsString> {
        let has_modules = || {
            let conf = fs::read_to_string(self.dir.join("redis.conf")).expect("redis.conf is read");
            conf.lines().any(|line| line.starts_with("loadmodule "))
        };
        if self.kind != Kind::Redis812 || directives.contains(&"sentinel") || has_modules() {
            return Vec::new();
        }
        let libraries = MODULE_VARIABLES.into_iter().filter_map(std::env::var_os);
        libraries.flat_map(|library| ["--loadmodule".into(), library]).collect()
    }

    /// Waits until the server accepts connections and has loaded its dataset. It may require a password.
    pub fn wait_until_ready(&mut self) {
        let begun = now();
        loop {
            if self.is_ready().unwrap_or(false) {
                return;
            }
            let process = self.process.as_mut().expect("the server is running");
            if let Some(status) = process.status() {
                panic!("{:?} ended with {status}:\n{}", self.kind, self.log());
            }
            assert!(begun.elapsed() < SOON, "{:?} on port {} does not answer", self.kind, self.port);
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    /// Asks on a new connection, and waits until the server has closed it, so that no test finds it among the clients.
    fn is_ready(&self) -> io::Result<bool> {
        let mut client = Client::connect(self.port)?;
        let reply = client.try_call(&["PING"])?;
        // Dropping it is not enough: a process that another test is starting has a copy of the socket.
        client.socket().shutdown(Shutdown::Write)?;
        while client.try_receive().is_ok() {}
        Ok(!reply.is_error() || reply.to_string().starts_with("-NOAUTH"))
    }

    /// Starts the server again in the same directory and on the same port, and waits until it is ready. A server that is
    /// running is terminated first.
    pub fn restart(&mut self) {
        self.restart_with(&[]);
    }

    /// As [`Server::restart`], with more directives for this time only.
    pub fn restart_with(&mut self, directives: &[&str]) {
        if self.is_running() {
            self.terminate();
        }
        self.launch_with(directives);
        self.wait_until_ready();
    }

    /// As [`Server::restart`], with the other program.
    pub fn restart_as(&mut self, kind: Kind) {
        self.kind = kind;
        self.restart();
    }

    /// Kills the process with SIGKILL.
    pub fn kill(&mut self) {
        self.process = None;
    }

    /// Kills a master so that the other masters see an orderly close, as a fast failover needs. The kernel resets
    /// connections with unread data, so they are stopped meanwhile. A replica must not be: it would not take over.
    pub fn kill_in_view_of<'s>(&mut self, masters: impl Iterator<Item = &'s Server>) {
        crate::missing::needs_linux_build("fast failover");
        let masters: Vec<_> = masters.inspect(|master| master.pause()).collect();
        wait_until("it has read all that has arrived", SOON, || !self.has_unread_data());
        self.kill();
        masters.iter().for_each(|master| master.resume());
    }

    fn has_unread_data(&self) -> bool {
        let files = fs::read_dir(format!("/proc/{}/fd", self.pid())).expect("the open files");
        let files: Vec<_> = files.flatten().filter_map(|file| fs::read_link(file.path()).ok()).collect();
        fs::read_to_string("/proc/net/tcp").expect("the sockets").lines().skip(1).any(|line| {
            let fields: Vec<_> = line.split_whitespace().collect();
            let (queues, inode) = (fields[4], fields[9]);
            !queues.ends_with(":00000000") && files.contains(&format!("socket:[{inode}]").into())
        })
    }

    /// Stops the server cleanly, and returns its exit code. A master keeps its role, because this sends SIGINT.
    pub fn terminate(&mut self) -> Option<i32> {
        self.stop_with("INT")
    }

    /// Repeats the signal whenever a stock server has refused it, as it does during the AOF rewrite after a full sync.
    fn stop_with(&mut self, signal: &str) -> Option<i32> {
        let refusals = |server: &Server| match server.kind {
            Kind::Balas => 0,
            _ => server.log().matches("Errors trying to shut down").count(),
        };
        let mut seen = refusals(self);
        self.signal(signal);
        wait_until("the process ends", SOON, || {
            let count = refusals(self);
            if std::mem::replace(&mut seen, count) < count {
                self.signal(signal);
            }
            self.process.as_mut().expect("the server is running").status().is_some()
        });
        self.wait_for_exit()
    }

    /// As [`Server::terminate`], with SIGTERM. By default, a Balas master then hands over to a replica.
    pub fn sigterm(&mut self) -> Option<i32> {
        self.stop_with("TERM")
    }

    /// Waits until the process has ended. Returns its exit code, or `None` if a signal has killed it.
    pub fn wait_for_exit(&mut self) -> Option<i32> {
        self.process.take().expect("the server is running").wait().code()
    }

    /// Whether the process was started, and neither killed nor awaited since.
    pub fn is_running(&self) -> bool {
        self.process.is_some()
    }

    pub fn pid(&self) -> u32 {
        self.process.as_ref().expect("the server is running").pid()
    }

    /// Sends a signal by its name, such as `TERM`.
    pub fn signal(&self, name: &str) {
        signal(self.pid(), name);
    }

    /// Stops the process with SIGSTOP. Its connections stay open.
    pub fn pause(&self) {
        self.signal("STOP");
        // `kill` returns before all threads have stopped.
        wait_until("all threads have stopped", SOON, || self.is_paused());
    }

    fn is_paused(&self) -> bool {
        platform::tools::is_paused(nix::unistd::Pid::from_raw(self.pid().cast_signed()))
    }

    /// Continues the process after [`Server::pause`].
    pub fn resume(&self) {
        self.signal("CONT");
    }

    /// The output of the process: its log, unless `logfile` is set.
    pub fn log(&self) -> String {
        String::from_utf8_lossy(&fs::read(self.dir.join("log")).unwrap_or_default()).into_owned()
    }

    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    /// Opens a connection.
    pub fn client(&self) -> Client {
        Client::connect(self.port).unwrap_or_else(|error| panic!("{:?} on {}: {error}", self.kind, self.port))
    }

    /// Opens a connection, and waits until the server has accepted it. Needed before [`Server::pause`].
    pub fn accepted_client(&self) -> Client {
        let mut client = self.client();
        client.call(&["PING"]);
        client
    }

    /// Runs a command on a new connection.
    pub fn try_call<T: AsRef<[u8]>>(&self, argv: &[T]) -> io::Result<Value> {
        Client::connect(self.port)?.try_call(argv)
    }

    /// Runs a command on a new connection. Panics if the connection fails.
    pub fn call<T: AsRef<[u8]>>(&self, argv: &[T]) -> Value {
        self.client().call(argv)
    }

    /// As [`Server::call`], with the reply as text.
    pub fn ask<T: AsRef<[u8]>>(&self, argv: &[T]) -> String {
        self.client().ask(argv)
    }

    /// As [`Server::ask`], for a command in one line.
    pub fn ask_line(&self, line: &str) -> String {
        self.client().call_line(line).to_string()
    }

    /// Runs a command that must be answered with OK.
    #[track_caller]
    pub fn ok<T: AsRef<[u8]>>(&self, argv: &[T]) {
        self.client().ok(argv);
    }

    /// A field of INFO or, if its name begins with `cluster_`, of CLUSTER INFO. Empty if there is no such field or no
    /// reply.
    pub fn info(&self, field: &str) -> String {
        let command =
            if field.starts_with("cluster_") { ["CLUSTER", "INFO"] } else { ["INFO", "everything"] };
        let info = self.try_call(&command).map(|reply| reply.to_string()).unwrap_or_default();
        let line = info.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':'));
        line.unwrap_or_default().to_owned()
    }

    /// As [`Server::info`], for a number; -1 if the field is none.
    pub fn info_number(&self, field: &str) -> i64 {
        self.info(field).parse().unwrap_or(-1)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.kill();
        if std::thread::panicking() {
            let log = self.log();
            let lines: Vec<&str> = log.lines().collect();
            let end = lines[lines.len().saturating_sub(LOG_LINES_SHOWN)..].join("\n    ");
            eprintln!("The log of {:?} on port {} ends with\n    {end}", self.kind, self.port);
        }
    }
}
