//! `up` and `down`, for a cluster and for a master with Sentinels.
//!
//! After an error, `up` stops and removes a new deployment. The nodes of an existing one keep running, so that the user
//! can repair it. Ctrl-C before the deployment is ready stops all nodes that this command has started.

use crate::certificates::Certificates;
use crate::folder::{Deployment, DeploymentFolder, NewNode, NodeFolder, Role, Words};
use crate::process::{self, Launcher, Started};
use client::{Auth, Client, Info};
use common::approval::{Approval, Consent, Data, Keys, Loss, Permit, Plan};
use common::connection::Password;
use common::{print_error, print_line};
use std::io::{IsTerminal, Write};
use std::path::Path;
use survey::clock::pause;
use survey::{Error, Interrupt, table};

/// The time between two updates of the printed state.
const WATCH_PERIOD_MS: u64 = 1000;

/// A deployment in a folder, with the nodes that this process has started.
pub struct LocalDeployment<'a> {
    pub folder: DeploymentFolder,
    pub auth: Auth,
    /// The standard output is for JSON, so messages go to stderr.
    pub is_json: bool,
    words: Words,
    started: Vec<Started>,
    interrupt: &'a Interrupt,
}

impl<'a> LocalDeployment<'a> {
    /// Renews certificates that expire soon.
    pub fn new(
        mut folder: DeploymentFolder,
        password: Option<String>,
        interrupt: &'a Interrupt,
    ) -> Result<LocalDeployment<'a>, Error> {
        let renewed = if folder.has_tls() { Certificates::of(&folder.path).renew() } else { Ok(()) };
        let tls = renewed.and_then(|()| folder.tls()).inspect_err(|_| folder.remove_created())?;
        let (auth, words) = (Auth::new(password, tls), folder.deployment().words());
        Ok(LocalDeployment { folder, auth, is_json: false, words, started: Vec::new(), interrupt })
    }

    pub fn tell(&self, message: impl std::fmt::Display) {
        if self.is_json { print_error!("{message}") } else { print_line!("{message}") }
    }

    /// Calls `start`, which starts the nodes and waits until they are ready, and cleans up if it fails.
    pub fn bring_up<T>(&mut self, start: impl FnOnce(&mut Self) -> Result<T, Error>) -> Result<T, Error> {
        let running = self.folder.nodes.iter().filter_map(process::pid_of).count();
        if running > 0 {
            self.tell(format_args!("{running} {} were running already.", self.words.nodes));
        }
        start(self).inspect_err(|error| {
            if self.folder.is_new() || self.started.is_empty() || matches!(error, Error::Interrupted) {
                let nodes: Vec<_> = self.started.iter().map(|started| started.node.clone()).collect();
                if let Err(error) = process::stop_all(&nodes, self.interrupt) {
                    print_error!("balas: {error}");
                }
                // That misses a node whose PID file is empty, because it is just writing it.
                self.started.iter_mut().for_each(Started::kill);
                self.folder.remove_created();
            } else {
                let subject = self.words.subject;
                self.tell(format_args!(
                    "The nodes that have started keep running, so that {subject} can be repaired."
                ));
                self.tell(format_args!("Stop them: {}", self.down_command()));
            }
        })
    }

    fn down_command(&self) -> String {
        format!("balas {} down --dir {}", self.words.tool, self.folder.path.display())
    }

    /// Starts the nodes of a role that do not run, and waits until they reply.
    pub fn start_stopped(&mut self, launcher: &Launcher, role: Role) -> Result<(), Error> {
        let stopped: Vec<_> =
            self.folder.with_role(role).filter(|node| process::pid_of(node).is_none()).cloned().collect();
        self.start(launcher, &stopped)
    }

    /// Starts nodes, and waits until they reply.
    pub fn start(&mut self, launcher: &Launcher, stopped: &[NodeFolder]) -> Result<(), Error> {
        stopped.iter().flat_map(|node| node.role.ports(node.port)).try_for_each(process::check_port_free)?;
        let first = self.started.len();
        for node in stopped {
            self.started.push(launcher.start(node)?);
        }
        self.started[first..].iter_mut().try_for_each(|node| node.wait_ready(&self.auth, self.interrupt))
    }

    /// Kills the selected nodes. Waits for those that this process has started, so that their ports are free.
    pub fn kill(&mut self, is_selected: impl Fn(&NodeFolder) -> bool) {
        for node in self.folder.nodes.iter().filter(|node| is_selected(node)) {
            // This fails if the node does not run.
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

    /// Unless `detaches`, prints the state until the user interrupts the command, and then stops all nodes. `state` gets
    /// connections to the nodes that answer. On a terminal, one line is updated. Otherwise, each change is a line.
    pub fn keep_running(
        &mut self,
        detaches: bool,
        state: impl Fn(&mut [(Role, Client)]) -> String,
    ) -> Result<(), Error> {
        let Words { nodes, object, pronoun, it_keeps, .. } = self.words;
        if detaches {
            self.tell(format_args!("{it_keeps} running. Stop {pronoun}: {}", self.down_command()));
            return Ok(());
        }
        self.tell(format_args!("Stop {pronoun}: Ctrl-C"));
        let mut out = std::io::stdout();
        let (is_terminal, mut last_state) = (out.is_terminal() && !self.is_json, String::new());
        while pause(WATCH_PERIOD_MS, self.interrupt).is_ok() {
            self.remove_zombies();
            if self.is_json {
                continue;
            }
            let (mut clients, load) = self.ask_nodes();
            let state =
                format!("{}, {} of {} nodes up", state(&mut clients), clients.len(), self.folder.nodes.len());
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
        let stopped = process::stop_all(&self.folder.nodes, self.interrupt)?;
        self.tell(format_args!("Stopped {stopped} {nodes}. The same command starts {object} again."));
        Ok(())
    }

    /// Returns connections to the nodes that answer, and the load of the servers. The keys of replicas do not count.
    fn ask_nodes(&self) -> (Vec<(Role, Client)>, String) {
        let (mut clients, mut infos) = (Vec::new(), Vec::new());
        for node in &self.folder.nodes {
            let Ok(mut client) = Client::connect(&node.address(), &self.auth) else { continue };
            let Ok(info) = client.info() else { continue };
            clients.push((node.role, client));
            infos.extend((node.role != Role::Sentinel).then_some(info));
        }
        let sum = |name| infos.iter().filter_map(|info| info.number(name)).sum::<u64>();
        let keys: u64 = infos.iter().filter(|info| info.is_master()).map(Info::keys).sum();
        let (memory, commands) = (table::bytes(sum("used_memory")), sum("instantaneous_ops_per_sec"));
        (clients, format!("{keys} keys, {memory}, {commands} commands/s"))
    }
}

/// Returns an existing deployment, or an error if the options contradict it. `other_nodes` describes its nodes, if the
/// options ask for others.
pub fn resume(
    folder: DeploymentFolder,
    other_nodes: Option<String>,
    has_config: bool,
    password: &Password,
    has_tls: bool,
) -> Result<DeploymentFolder, Error> {
    let Words { content, has_its, pronoun, .. } = folder.deployment().words();
    let conflict = if let Some(nodes) = other_nodes {
        nodes
    } else if has_config {
        format!("{content} that {has_its} settings already")
    } else if password.given().is_some_and(|given| folder.password().as_deref() != Some(given)) {
        format!("{content} with another password")
    } else if has_tls && !folder.has_tls() {
        format!("{content} without TLS")
    } else {
        return Ok(folder);
    };
    let path = folder.path.display();
    Err(Error::Usage(format!(
        "{path} holds {conflict}; leave the option out to resume {pronoun}, or give another --dir"
    )))
}

/// The nodes that `up` starts.
pub enum Nodes<'a> {
    Existing(DeploymentFolder),
    New { dir: &'a Path, nodes: Vec<NewNode>, has_tls: bool },
}

impl Nodes<'_> {
    /// Creates the folders of new nodes. Returns `None` for a dry run.
    pub fn approve(self, consent: Consent) -> Result<Option<(DeploymentFolder, Approval)>, Error> {
        let plan = match &self {
            Nodes::Existing(folder) => {
                let stopped = folder.nodes.iter().filter(|node| process::pid_of(node).is_none());
                Plan::of_steps(stopped.map(|node| format!("Start {}.", node.address())))
            }
            Nodes::New { dir, nodes, .. } => Plan::of_steps(nodes.iter().map(|node| {
                format!("Create a node in {}, and start it.", dir.join(node.port.to_string()).display())
            })),
        };
        let Some(approval) = plan.approve_briefly(&Permit::default(), consent)? else { return Ok(None) };
        let folder = match self {
            Nodes::Existing(folder) => folder,
            Nodes::New { dir, nodes, has_tls } => DeploymentFolder::create(dir, &nodes, has_tls)?,
        };
        Ok(Some((folder, approval)))
    }
}

/// Returns the loss of its `keys` if a master stops that has neither an AOF nor save points.
pub fn loss_at_stop(client: &mut Client, keys: Keys) -> Option<Loss> {
    let info = client.info().ok().filter(|info| info.is_master() && info.keys() > 0)?;
    let mut setting =
        |name| Some(Info::from_pairs(&client.call(&["CONFIG", "GET", name]).ok()?).text(name).to_owned());
    let on_sigterm = setting("shutdown-on-sigterm")?;
    let saves =
        !on_sigterm.contains("nosave") && (on_sigterm.contains("save") || !setting("save")?.is_empty());
    (!saves && info.text("aof_enabled") != "1")
        .then(|| Loss::deletion(client.address(), Data::Keys(keys), Some(info.keys())))
}

/// A node that cannot be asked is stopped like the others.
fn plan_stop(folder: &DeploymentFolder) -> Plan {
    let (auth, mut plan) = (Auth::new(folder.password(), folder.tls().ok().flatten()), Plan::default());
    for node in folder.nodes.iter().filter(|node| process::pid_of(node).is_some()) {
        plan.steps.push(format!("Stop {}.", node.address()));
        if node.role != Role::Sentinel
            && node.setting("appendonly").as_deref() != Some("yes")
            && let Ok(mut client) = Client::connect(&node.address(), &auth)
        {
            plan.losses.extend(loss_at_stop(&mut client, Keys::all()));
        }
    }
    plan
}

/// Stops all nodes of a folder. They save their data first, if their settings say so.
pub fn down(
    dir: &Path,
    deployment: Deployment,
    consent: Consent,
    interrupt: &Interrupt,
) -> Result<(), Error> {
    let (folder, Words { nodes, no_node, .. }) =
        (DeploymentFolder::open(dir, deployment)?, deployment.words());
    let permit = Permit::to_delete([Data::Keys(Keys::all())]);
    let Some(_) = plan_stop(&folder).approve_briefly(&permit, consent)? else { return Ok(()) };
    match process::stop_all(&folder.nodes, interrupt)? {
        0 => print_line!("{no_node} {} was running.", folder.path.display()),
        stopped => print_line!("Stopped {stopped} {nodes} of {}.", folder.path.display()),
    }
    Ok(())
}
