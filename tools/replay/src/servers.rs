//! The three temporary servers: the reference, Balas, and the reference again.
//!
//! **Invariant:** every connection logs in as a user with a new random password, which only these servers have. Recorded
//! commands, and so their scripts, run as a user who cannot administer a server or reach another one.

use crate::args::ReplayArgs;
use crate::settings::Settings;
use client::{Client, ClientError, ConnectConfig, Connection};
use common::clock::{Stopwatch, pause_since};
use common::{Error, InterruptCounter};
use local::dir::{CreationRecord, DeploymentDir, LocalNodeRole, NodeSpec};
use local::ports::ReservedPorts;
use local::process::{self, NodeLauncher, SpawnedNode};
use protocol::Value;
use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::time::Duration;
use tempfile::TempDir;

const TOOL_USER: &str = "tool";
const RECORDED_USER: &str = "recorded";

/// A server's process. It is killed when this value is dropped.
struct ServerProcess(SpawnedNode);

impl Drop for ServerProcess {
    fn drop(&mut self) {
        self.0.kill_group();
    }
}

pub(crate) struct Server {
    /// The program and its version.
    pub name: String,
    pub tool: Client,
    /// Runs the recorded commands.
    pub recorded: Client,
    /// Holds the recorded subscriptions.
    pub subscriber: Client,
    /// Receives the names of keys that have expired or lost a field, or of all changed keys in a second replay.
    pub events: Client,
    process: ServerProcess,
}

pub(crate) struct Servers<'a> {
    /// Balas is in the middle, and each command runs on the servers in this order.
    pub all: [Server; 3],
    launcher: Launcher<'a>,
}

struct Launcher<'a> {
    args: &'a ReplayArgs,
    interrupt: &'a InterruptCounter,
    password: String,
    databases: u64,
    ports: ReservedPorts,
    directory: TempDir,
}

impl<'a> Servers<'a> {
    pub(crate) fn start(
        args: &'a ReplayArgs,
        settings: &Settings,
        databases: u64,
        interrupt: &'a InterruptCounter,
    ) -> Result<Servers<'a>, Error> {
        let directory = tempfile::Builder::new()
            .prefix("balas-replay-")
            .permissions(Permissions::from_mode(0o700))
            .tempdir();
        let directory =
            directory.map_err(|error| Error::file("create a directory in", std::env::temp_dir(), error))?;
        let mut secret = [0; 24];
        getrandom::fill(&mut secret)
            .map_err(|error| Error::Usage(format!("cannot create a password: {error}")))?;
        let password = base16ct::lower::encode_string(&secret);
        let mut launcher =
            Launcher { args, interrupt, password, databases, ports: ReservedPorts::default(), directory };

        let program = find_program(&args.against);
        let mut start_reference = || {
            launcher.start(Some(&program), &settings.of_reference).map_err(|error| match error {
                Error::Interrupted => error,
                _ => Error::Usage(format!(
                    "{error}\nThe reference must be Redis 7 or later, or Valkey, and accept a configuration file"
                )),
            })
        };
        let (first, second) = (start_reference()?, start_reference()?);
        let identity = if first.name.starts_with("Valkey") { "server-identity valkey\n" } else { "" };
        let balas = launcher.start(None, &format!("{identity}{}", settings.of_balas))?;
        Ok(Servers { all: [first, balas, second], launcher })
    }

    /// Runs `balas restore` or `balas diff` as a child process, which has its own output and signal handlers.
    pub(crate) fn run_tool(
        &self,
        command: &str,
        add_args: impl FnOnce(&mut Command) -> &mut Command,
    ) -> Result<Output, Error> {
        let Launcher { args, interrupt, password, directory, .. } = &self.launcher;
        let program = process::this_program()?;
        let mut tool = Command::new(&program);
        add_args(tool.args([command, "--user", TOOL_USER, "--timeout", &args.timeout.to_string()]));
        // The user's connection settings are meant for the source.
        for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_string_lossy().contains("CLI_")) {
            tool.env_remove(name);
        }
        let [stdout, stderr] = ["stdout", "stderr"].map(|name| directory.path().join(name));
        let mut spawn = || {
            let tool = tool.env("REDISCLI_AUTH", password).stdin(Stdio::null());
            tool.stdout(File::create(&stdout)?).stderr(File::create(&stderr)?).spawn()
        };
        let failed = |error| Error::file("run", &program, error);
        let (mut child, start) = (spawn().map_err(failed)?, Stopwatch::start());
        let status = loop {
            if let Some(status) = child.try_wait().map_err(failed)? {
                break status;
            }
            // Killing fails only if the process has exited.
            pause_since(start, interrupt).inspect_err(|_| drop(child.kill().and_then(|()| child.wait())))?;
        };
        interrupt.check()?;
        Ok(Output {
            status,
            stdout: fs::read(stdout).map_err(failed)?,
            stderr: fs::read(stderr).map_err(failed)?,
        })
    }
}

/// Looks up a bare name in PATH, unless the current directory has such a file.
fn find_program(program: &Path) -> PathBuf {
    let path = std::env::var_os("PATH").filter(|_| program.components().count() == 1 && !program.is_file());
    let found = std::env::split_paths(&path.unwrap_or_default())
        .map(|dir| dir.join(program))
        .find(|file| file.is_file());
    found.unwrap_or_else(|| program.to_owned())
}

impl Launcher<'_> {
    fn start(&mut self, program: Option<&Path>, directives: &str) -> Result<Server, Error> {
        let role = LocalNodeRole::Standalone;
        let port = self.ports.choose(role, 1, &[])?[0];
        let Launcher { password, databases, .. } = &self;
        let conf = format!(
            "port {port}\nbind 127.0.0.1\nsave \"\"\nappendonly no\ndatabases {databases}\n{directives}\
             notify-keyspace-events Exh\nclient-output-buffer-limit pubsub 0 0 0\nuser default off\n\
             user {TOOL_USER} on >{password} ~* &* +@all\nuser {RECORDED_USER} on >{password} ~* &* +@all -@admin -migrate\n"
        );
        let record = CreationRecord { masters: 1, settings: Vec::new() };
        let path = self.directory.path().join(port.to_string());
        let dir =
            DeploymentDir::create(&path, &[NodeSpec { role, port, conf, users: None }], &record, false)?;
        let node = &dir.nodes[0];
        let mut process =
            ServerProcess(NodeLauncher::new(role, program)?.tied_to_this_thread()?.start(node)?);

        let mut auth = ConnectConfig::new(Some(password.clone()), None);
        auth = auth.with_timeout(Duration::from_secs(self.args.timeout.into()));
        auth.socket.is_canceled = Some(InterruptCounter::has_happened);
        let [of_tool, of_recorded] =
            [TOOL_USER, RECORDED_USER].map(|user| auth.clone().with_user(Some(user.into())));
        process.0.wait_ready(&of_tool, self.interrupt).map_err(|error| match error {
            Error::Refused { address, .. } => {
                Error::refused(&address, "does not have the users of its configuration file")
            }
            error => error,
        })?;
        let open = |auth| Client::open(&node.address(), auth);
        let (mut tool, mut subscriber, mut events) = (open(&of_tool)?, open(&of_recorded)?, open(&of_tool)?);
        subscriber.request(&["HELLO", "3"])?;
        events.request(&["HELLO", "3"])?;
        events.connection().queue(&["PSUBSCRIBE", "__keyevent@*__:*expired"]);
        read_pushes(events.connection(), drop).map_err(|error| error.at(&node.address()))?;
        // Older servers lack this command, and others that the replay needs.
        tool.request(&["PEXPIRETIME", ""])?;
        let name = tool.info()?.program().unwrap_or_else(|| "the reference".into());
        Ok(Server { name, tool, recorded: open(&of_recorded)?, subscriber, events, process })
    }
}

/// Sends the queued commands, and passes each push or error to `take` until the server has nothing more to send.
pub(crate) fn read_pushes(
    connection: &mut Connection,
    mut take: impl FnMut(Value),
) -> Result<(), ClientError> {
    connection.queue(&["ECHO", ""]);
    connection.flush()?;
    loop {
        match connection.decode()? {
            Some(Value::Bulk(_)) => return Ok(()),
            Some(value) => take(value),
            None => connection.read()?,
        }
    }
}

impl Server {
    pub(crate) fn report_all_changes(&mut self) -> Result<(), ClientError> {
        self.tool.call(&["CONFIG", "SET", "notify-keyspace-events", "EA"])?;
        self.events.connection().queue(&["PUNSUBSCRIBE"]);
        self.events.connection().queue(&["PSUBSCRIBE", "__keyevent@*"]);
        read_pushes(self.events.connection(), drop)
    }

    /// Explains a failure, with the end of the server's log if it has exited.
    pub(crate) fn error(&mut self, error: impl std::fmt::Display) -> Error {
        let node = &mut self.process.0;
        let log =
            if node.is_running() { String::new() } else { format!("\nIt has exited:\n{}", node.output()) };
        Error::Unhealthy(format!("{} failed during the replay: {error}{log}", self.name))
    }
}
