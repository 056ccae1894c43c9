//! Starts the nodes in a deployment directory, for the `up`, `run` and `control` commands.
//!
//! After an error, a new deployment is stopped and removed, except for its logs. The nodes of an existing one keep running,
//! so that the user can repair it. Ctrl-C before the deployment is ready stops all nodes that this command has started.

use crate::certificates::CertificateDir;
use crate::dir::{DeploymentDir, DeploymentWording, LocalNodeRole, NodeDir};
use crate::options::{DeploymentOptions, StartCommand};
use crate::ports::ReservedPorts;
use crate::process::{self, NodeLauncher, ProcessState, SpawnedNode};
use crate::template::DeploymentTemplate;
use crate::{down, faults};
use client::{Client, ConnectConfig, ConnectionSettings, InfoReply};
use common::approval::{AllowedDataLoss, ChangePlan, ConfirmArgs};
use common::clock::pause;
use common::invocation::{self, shell_word};
use common::table::{self, plural};
use common::{Error, InterruptCounter, output, print_error, print_line};
use config::bytes_of;
use std::io::{IsTerminal, Write};
use std::path::{Path, PathBuf};
use std::process::Command;

/// The interval between updates of the status line.
const WATCH_PERIOD_MS: u64 = 1000;

/// A deployment in a directory, with the nodes that this process has started.
pub struct LocalDeployment<'a> {
    pub dir: DeploymentDir,
    pub auth: ConnectConfig,
    words: DeploymentWording,
    started: Vec<SpawnedNode>,
    pub options: &'a DeploymentOptions,
    pub interrupt: &'a InterruptCounter,
    _ports: ReservedPorts,
}

impl<'a> LocalDeployment<'a> {
    /// Finds the deployment in `dir`, or creates the directories of a new one. Returns `None` for a dry run.
    pub fn open(
        dir: &Path,
        options: &'a DeploymentOptions,
        consent: ConfirmArgs,
        interrupt: &'a InterruptCounter,
    ) -> Result<Option<Self>, Error> {
        let deployment = options.shape.deployment();
        let approve = |plan: ChangePlan| plan.approve_briefly(&AllowedDataLoss::default(), consent);
        let mut ports = ReservedPorts::default();
        launcher(options, LocalNodeRole::Server).and(launcher(options, LocalNodeRole::Sentinel))?;
        if !down::orphans(dir).is_empty() {
            let down = down_command(deployment.words().tool, dir);
            let dir = dir.display();
            return Err(Error::Usage(format!(
                "the nodes in {dir} are still running, although their files were deleted. Stop them: {down}"
            )));
        }
        let dir = if let Some(dir) = DeploymentDir::find(dir, deployment)? {
            options.require_match(&dir)?;
            if !options.data.is_empty() {
                print_error!(
                    "note: --data is not loaded because the nodes already exist. Use 'balas restore' to load it."
                );
            }
            let Some(_) = approve(plan_repair(&dir))? else { return Ok(None) };
            faults::end_all(&dir)?;
            dir
        } else {
            let blueprint = DeploymentTemplate::new(options)?;
            blueprint.print_notes();
            let nodes = blueprint.nodes(&mut ports)?;
            let paths = nodes.iter().map(|node| dir.join(node.port.to_string()));
            let steps = paths.map(|path| format!("Create a node in {} and start it.", path.display()));
            let loads = options.data.iter().map(|path| format!("Load {}.", path.display()));
            let Some(_) = approve(ChangePlan::of_steps(steps.chain(loads)))? else { return Ok(None) };
            DeploymentDir::create(dir, &nodes, &blueprint.record, options.tls)?
        };
        let mut local = LocalDeployment::new(dir, ports, options, interrupt)?;
        local.auth.password = local.auth.password.take().or_else(ConnectionSettings::password_of_environment);
        Ok(Some(local))
    }

    /// Wraps a deployment directory, renewing any certificates that expire soon.
    pub fn new(
        mut dir: DeploymentDir,
        ports: ReservedPorts,
        options: &'a DeploymentOptions,
        interrupt: &'a InterruptCounter,
    ) -> Result<Self, Error> {
        let renewed = if dir.has_tls() { CertificateDir::of(&dir.path).renew() } else { Ok(()) };
        let auth = renewed.and_then(|()| dir.auth()).inspect_err(|_| dir.remove_created())?;
        let words = dir.words();
        let started = Vec::new();
        Ok(LocalDeployment { dir, auth, words, started, options, interrupt, _ports: ports })
    }

    /// Wraps a deployment that another command has started, without changing its files.
    pub fn existing(
        dir: DeploymentDir,
        options: &'a DeploymentOptions,
        interrupt: &'a InterruptCounter,
    ) -> Result<Self, Error> {
        let (auth, words, _ports) = (dir.auth()?, dir.words(), ReservedPorts::default());
        Ok(LocalDeployment { dir, auth, words, started: Vec::new(), options, interrupt, _ports })
    }

    /// Calls `start`, which starts the nodes and waits until they are ready, and cleans up if it fails.
    pub fn bring_up<T>(&mut self, start: impl FnOnce(&mut Self) -> Result<T, Error>) -> Result<T, Error> {
        let running = self.dir.nodes.iter().filter_map(process::pid_of).count();
        if running > 0 {
            let verb = if running == 1 { "was" } else { "were" };
            print_line!("{} {verb} already running.", self.words.count(running));
        }
        start(self).map_err(|error| {
            if self.dir.is_new() {
                return self.discard(error);
            }
            if self.started.is_empty() || matches!(error, Error::Interrupted) {
                let nodes: Vec<_> = self.started.iter().map(|started| started.node.clone()).collect();
                if let Err(error) = process::stop_all(&nodes, self.interrupt) {
                    print_error!("balas: {error}");
                }
                // Also kill the children directly, because `stop_all` misses a node that is in the middle of writing
                // its PID file.
                self.started.iter_mut().for_each(SpawnedNode::kill);
            } else {
                let subject = self.words.subject;
                print_line!("The nodes that started are left running so that {subject} can be repaired.");
                print_line!("Stop them: {}", self.down_command());
            }
            error
        })
    }

    /// Kills and removes new nodes after an error. Returns the error to report.
    fn discard(&mut self, mut error: Error) -> Error {
        let has_logs = !self.started.is_empty();
        self.kill(|_| true);
        if let Error::DidNotStart { .. } = error {
            error = check_ports_free(&self.dir.nodes).err().unwrap_or(error);
        }
        if has_logs && !matches!(error, Error::Interrupted | Error::PortTaken { .. }) {
            error = Error::Unhealthy(match self.dir.keep_logs() {
                Ok(path) => {
                    format!("{error}\nThe nodes' logs and settings are in {}", path.display())
                }
                Err(cause) => format!("{error}\nThe logs cannot be kept: {cause}"),
            });
        }
        self.dir.remove_created();
        error
    }

    /// Tests the replication credentials, because a replica would retry a rejected login forever.
    pub fn check_replica_login(&self) -> Result<(), Error> {
        let node = &self.dir.nodes[0];
        let setting = |name| node.setting(name).map(|value| bytes_of(&value).into_owned());
        let login = setting("masterauth").map(|password| setting("masteruser").into_iter().chain([password]));
        let Some(login) = login else { return Ok(()) };
        let command: Vec<Vec<u8>> = [b"AUTH".to_vec()].into_iter().chain(login).collect();
        let mut client = Client::open(&node.address(), &self.auth)?;
        let user = node.setting("masteruser").unwrap_or_else(|| "default".into());
        let permissions = client.call(&["ACL", "DRYRUN", &user, "PSYNC", "?", "-1"]);
        let reason = if client.call(&command).is_err_and(|error| ["WRONGPASS", "ERR"].contains(&error.code()))
        {
            "'masterauth' matches neither 'requirepass' nor the password of 'masteruser'"
        } else if permissions.is_ok_and(|reply| reply.text() != "OK") {
            "the 'masteruser' user needs +psync +replconf +ping"
        } else {
            return Ok(());
        };
        Err(Error::Usage(format!("the replicas cannot log in: {reason}")))
    }

    /// Loads the files of `--data` if the nodes are new.
    pub fn load_data(&self) -> Result<(), Error> {
        if self.dir.is_new() {
            for warning in self.restore(&self.options.data)? {
                common::print_error!("Warning: {warning}");
            }
        }
        Ok(())
    }

    /// Loads a backup or RDB files, and returns the warnings. `balas restore` runs as a child process so that its output
    /// can be captured, because our stdout is reserved for the user's command or for JSON.
    pub fn restore(&self, files: &[PathBuf]) -> Result<Vec<String>, Error> {
        if files.is_empty() {
            return Ok(Vec::new());
        }
        let program = process::this_program()?;
        let mut restore = Command::new(&program);
        restore.args(["restore", "--replace", "--yes", "--dir"]).arg(&self.dir.path).arg("--").args(files);
        // Do not pass these credentials on: they are meant for a different deployment.
        restore.env_remove("BALASCLI_USER").env_remove("BALASCLI_SENTINEL_AUTH");
        let output = restore.output().map_err(|error| Error::file("start", program, error))?;
        self.interrupt.check()?;
        let stderr = String::from_utf8_lossy(&output.stderr);
        if output.status.success() {
            return Ok(stderr
                .lines()
                .filter_map(|line| line.strip_prefix("Warning: "))
                .map(str::to_owned)
                .collect());
        }
        Err(Error::Usage(format!("cannot load --data: {}", stderr.trim().trim_start_matches("balas: "))))
    }

    fn down_command(&self) -> String {
        down_command(self.words.tool, &self.dir.path)
    }

    /// Starts all stopped nodes with this role, and waits until they reply.
    pub fn start_stopped(&mut self, role: LocalNodeRole) -> Result<(), Error> {
        let stopped: Vec<_> =
            self.dir.with_role(role).filter(|node| process::pid_of(node).is_none()).cloned().collect();
        self.start(&stopped)
    }

    /// Starts nodes, and waits until they reply.
    pub fn start(&mut self, stopped: &[NodeDir]) -> Result<(), Error> {
        check_ports_free(stopped)?;
        let first = self.started.len();
        for node in stopped {
            self.started.push(launcher(self.options, node.role)?.start(node)?);
        }
        self.started[first..].iter_mut().try_for_each(|node| node.wait_ready(&self.auth, self.interrupt))
    }

    /// Kills the selected nodes. Waits for our own child processes to exit, so that their ports are free on return.
    pub fn kill(&mut self, is_selected: impl Fn(&NodeDir) -> bool) {
        for node in self.dir.nodes.iter().filter(|node| is_selected(node)) {
            // Ignore errors: the node may not be running.
            let _ = process::kill(node);
        }
        self.started
            .extract_if(.., |started| is_selected(&started.node))
            .for_each(|mut started| started.kill());
    }

    pub fn remove_zombies(&mut self) {
        for node in &mut self.started {
            node.is_running();
        }
    }

    /// Prints the deployment's status until interrupted, then stops all nodes. If `detaches` is set, returns
    /// immediately and leaves them running.
    ///
    /// `state` builds the status text from connections to the reachable nodes. On a terminal, one line is updated in
    /// place; otherwise each change gets a new line.
    pub fn keep_running(
        &mut self,
        detaches: bool,
        state: impl Fn(&mut [(LocalNodeRole, Client)]) -> String,
    ) -> Result<(), Error> {
        let DeploymentWording { object, pronoun, it_keeps, .. } = self.words;
        if detaches {
            print_line!("{it_keeps} running. Stop {pronoun}: {}", self.down_command());
            return Ok(());
        }
        print_line!("Stop {pronoun}: Ctrl-C");
        let mut out = std::io::stdout();
        let is_terminal = out.is_terminal() && !output::is_json();
        let mut last_state = String::new();
        while pause(WATCH_PERIOD_MS, self.interrupt).is_ok() {
            self.remove_zombies();
            if output::is_json() {
                continue;
            }
            let (mut clients, load) = self.ask_nodes();
            let state = format!(
                "{}, {} of {} up",
                state(&mut clients),
                clients.len(),
                plural(self.dir.nodes.len(), "node")
            );
            // Errors are ignored: if the terminal is closed, SIGHUP ends the loop.
            if is_terminal {
                let _ = write!(out, "\r\x1b[K{state}, {load}").and_then(|()| out.flush());
            } else if state != last_state {
                print_line!("{state}");
                last_state = state;
            }
        }
        if is_terminal {
            print_line!("");
        }
        down::prepare_stop(&self.dir);
        let stopped =
            process::stop_all(&self.dir.nodes, self.interrupt)? + down::kill_orphans(&self.dir.path)?;
        print_line!("Stopped {}. Run the same command to start {object} again.", self.words.count(stopped));
        Ok(())
    }

    /// Returns connections to the reachable nodes, and a summary of the masters' key count, memory usage and command
    /// rate.
    fn ask_nodes(&self) -> (Vec<(LocalNodeRole, Client)>, String) {
        let mut clients = Vec::new();
        let mut infos = Vec::new();
        for node in self.dir.nodes.iter().filter(|node| ProcessState::of(node) != ProcessState::Paused) {
            let Ok(mut client) = Client::connect(&node.address(), &self.auth) else { continue };
            let Ok(info) = client.info() else { continue };
            clients.push((node.role, client));
            infos.extend((node.role != LocalNodeRole::Sentinel && info.is_master()).then_some(info));
        }
        let sum = |name| infos.iter().filter_map(|info| info.number(name)).sum::<u64>();
        let keys: u64 = infos.iter().map(InfoReply::keys).sum();
        let memory = table::bytes(sum("used_memory"));
        let commands = sum("instantaneous_ops_per_sec");
        (clients, format!("{}, {memory}, {commands} commands/s", plural(keys, "key")))
    }
}

/// Returns the steps that end all faults, and make every node run.
pub fn plan_repair(dir: &DeploymentDir) -> ChangePlan {
    let steps = dir.nodes.iter().flat_map(|node| {
        let process = match ProcessState::of(node) {
            ProcessState::Running => None,
            ProcessState::Paused => Some("Resume"),
            ProcessState::Stopped => Some("Start"),
        };
        let verbs = faults::has_any(node).then_some("Heal").into_iter().chain(process);
        verbs.map(|verb| format!("{verb} {}.", node.address()))
    });
    ChangePlan::of_steps(steps)
}

fn check_ports_free(nodes: &[NodeDir]) -> Result<(), Error> {
    nodes.iter().try_for_each(|node| process::check_ports_free(node.role, &node.ports()))
}

fn down_command(tool: &str, dir: &Path) -> String {
    format!("{} {tool} down --dir {}", invocation::program(), shell_word(&dir.to_string_lossy()))
}

fn launcher(options: &DeploymentOptions, role: LocalNodeRole) -> Result<NodeLauncher, Error> {
    let program = if role == LocalNodeRole::Sentinel { &options.sentinel } else { &options.server };
    let mut launcher = NodeLauncher::new(role, program.as_deref())?;
    launcher.has_test_clock = options.starter == StartCommand::Control && role != LocalNodeRole::Sentinel;
    if options.starter == StartCommand::Up { Ok(launcher) } else { launcher.tied_to_this_thread() }
}
