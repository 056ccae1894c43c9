//! `control`: starts a [temporary deployment](super::temporary) and serves requests from a test over stdin and stdout.
//! Each request and each reply is one line of JSON. The Python and Node.js packages are clients of this protocol.

mod baseline;
mod clock;
mod topology;

use super::temporary::TempDeployment;
use crate::args::control::ControlArgs;
use crate::local_nodes::status::{self, node_at};
use crate::local_nodes::{actions, ready};
use baseline::DeploymentBaseline;
use client::Address;
use clock::TestClock;
use common::clock::POLL_MS;
use common::{Error, InterruptCounter, print_line};
use local::dir::{LocalNodeRole, NodeDir};
use local::options::StartCommand;
use local::process;
use local::template::DeploymentTemplate;
use nix::sys::signal::{Signal, raise};
use nix::unistd::Pid;
use protocol::{SLOT_COUNT, slot_of};
use serde::Deserialize;
use serde_json::{Value, json};
use std::io::BufRead;
use std::path::PathBuf;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

const POLL: Duration = Duration::from_millis(POLL_MS);

#[derive(Deserialize)]
#[serde(tag = "command", rename_all = "snake_case", deny_unknown_fields)]
enum Request {
    Roles,
    Entry,
    Process { port: u16 },
    MasterOf { slot: SlotOrKey },
    Kill { port: u16 },
    Pause { port: u16 },
    Resume { port: u16 },
    Restart { port: u16 },
    Isolate { port: u16 },
    PauseReplication { port: u16 },
    Heal { port: Option<u16> },
    Failover { port: Option<u16> },
    MoveSlot { slot: SlotOrKey, port: Option<u16> },
    WaitReady { timeout_ms: Option<u64> },
    AdvanceTime { ms: f64 },
    Reset(ResetOptions),
    Logs,
}

#[derive(Deserialize)]
struct ResetOptions {
    #[serde(default)]
    data_only: bool,
}

#[derive(Deserialize)]
#[serde(untagged, expecting = "a slot must be a number or a key")]
enum SlotOrKey {
    Slot(i64),
    Key(String),
    BinaryKey(Vec<u8>),
}

impl SlotOrKey {
    fn number(&self) -> Result<u16, Error> {
        match self {
            SlotOrKey::Slot(slot) if (0..SLOT_COUNT as i64).contains(slot) => Ok(*slot as u16),
            SlotOrKey::Slot(slot) => Err(Error::Usage(format!(
                "there is no slot {slot}: slots range from 0 to {}",
                SLOT_COUNT - 1
            ))),
            SlotOrKey::Key(key) => Ok(slot_of(key.as_bytes()).get()),
            SlotOrKey::BinaryKey(key) => Ok(slot_of(key).get()),
        }
    }
}

pub(super) fn run(args: &ControlArgs, interrupt: &InterruptCounter) -> Result<(), Error> {
    end_with_parent();
    let mut options = args.nodes.options(StartCommand::Control);
    let initial = InitialTestState { data: std::mem::take(&mut options.data), time_ms: args.start_time_ms };
    let blueprint = DeploymentTemplate::new(&options)?;
    let mut session = ControlSession::start(&blueprint, initial, interrupt)?;
    print_line!("{}", json!({ "result": session.description() }));
    let (sender, lines) = mpsc::sync_channel(0);
    std::thread::spawn(move || {
        std::io::stdin().lock().split(b'\n').map_while(Result::ok).try_for_each(|line| sender.send(line))
    });
    while interrupt.count() == 0 {
        match lines.recv_timeout(POLL).map(|line| session.answer(&line)) {
            Ok(Ok(result)) => print_line!("{}", json!({ "result": result })),
            Ok(Err(error)) => print_line!("{}", json!({ "error": error.to_string() })),
            Err(RecvTimeoutError::Timeout) => session.deployment.local.remove_zombies(),
            Err(RecvTimeoutError::Disconnected) => break,
        }
    }
    Ok(())
}

/// Raises SIGTERM when the parent process exits. Watching stdin is not enough, because a fork of the parent can keep it
/// open. The kernel's parent-death signal is unsuitable, because it fires when the spawning thread exits.
fn end_with_parent() {
    let parent = Pid::parent();
    std::thread::spawn(move || {
        while Pid::parent() == parent {
            std::thread::park_timeout(POLL);
        }
        raise(Signal::SIGTERM)
    });
}

/// The data and clock time that each test starts with. The clock is set before the data is loaded, because the keys may
/// already have expired in real time.
struct InitialTestState {
    data: Vec<PathBuf>,
    time_ms: Option<i64>,
}

struct ControlSession<'a> {
    initial: InitialTestState,
    deployment: TempDeployment<'a>,
    /// The recorded initial state of the nodes. `None` if the configuration forbids a command needed to record it, in
    /// which case every full reset replaces the nodes.
    baseline: Option<DeploymentBaseline>,
    /// Whether a node has been paused, isolated or made to lag since the last reset. If so, the next reset replaces the
    /// nodes: they may still match the baseline even though the fault is about to trigger a failover.
    has_had_fault: bool,
    /// The size of each node's log at the last reset.
    log_starts: Vec<u64>,
    clock: TestClock,
    /// The warnings from loading the initial data.
    data_warnings: Vec<String>,
}

impl<'a> ControlSession<'a> {
    fn start(
        blueprint: &'a DeploymentTemplate<'a>,
        initial: InitialTestState,
        interrupt: &'a InterruptCounter,
    ) -> Result<Self, Error> {
        let deployment = TempDeployment::start(blueprint, interrupt)?;
        let log_starts = vec![0; deployment.local.dir.nodes.len()];
        let mut session = ControlSession {
            initial,
            deployment,
            baseline: None,
            has_had_fault: false,
            log_starts,
            clock: TestClock::default(),
            data_warnings: Vec::new(),
        };
        session.initialize()?;
        Ok(session)
    }

    /// Gives new nodes their initial state.
    fn initialize(&mut self) -> Result<(), Error> {
        ready::wait(&self.deployment.local, None)?;
        self.clock.restart(self.initial.time_ms, &self.deployment.local)?;
        self.data_warnings = self.deployment.local.restore(&self.initial.data)?;
        self.take_baseline()
    }

    fn take_baseline(&mut self) -> Result<(), Error> {
        ready::wait(&self.deployment.local, None)?;
        self.baseline = DeploymentBaseline::take(&self.deployment.local).ok();
        Ok(())
    }

    fn nodes(&self) -> &[NodeDir] {
        &self.deployment.local.dir.nodes
    }

    /// Describes the deployment's fixed properties, such as its addresses.
    fn description(&self) -> Value {
        let dir = &self.deployment.local.dir;
        let describe = |address: Address| json!({ "host": address.host, "port": address.port, "url": dir.url(&address) });
        let servers = dir.nodes.iter().filter(|node| node.role != LocalNodeRole::Sentinel);
        let sentinels: Vec<Value> = dir.sentinels().map(describe).collect();
        let ca_file = dir.nodes[0].files_for_clients().into_iter().find(|(option, _)| *option == "cacert");
        json!({
            "nodes": servers.map(NodeDir::address).map(describe).collect::<Vec<_>>(),
            "sentinels": sentinels,
            "master_name": (!sentinels.is_empty()).then(|| dir.master_name()),
            "password": dir.password(),
            "ca_file": ca_file.map(|(_, path)| path),
            "notes": Vec::from_iter(self.deployment.blueprint.notes.iter().chain(&self.data_warnings)),
            "directory": dir.path.to_string_lossy(),
        })
    }

    fn answer(&mut self, line: &[u8]) -> Result<Value, Error> {
        let request = serde_json::from_slice(line)
            .map_err(|error| Error::Usage(format!("invalid request: {error}")))?;
        self.has_had_fault |= matches!(
            request,
            Request::Pause { .. } | Request::Isolate { .. } | Request::PauseReplication { .. }
        );
        let local = &mut self.deployment.local;
        Ok(match request {
            Request::Roles => json!(status::roles(local)?),
            Request::Entry => status::entry(local).into(),
            Request::Process { port } => json!(status::ProcessStatus::of(&node_at(&local.dir, port)?)),
            Request::MasterOf { slot } => status::master_of(local, slot.number()?)?.into(),
            Request::Kill { port } => actions::kill(&node_at(&local.dir, port)?, local)?.into(),
            Request::Pause { port } => actions::pause(&node_at(&local.dir, port)?, local)?.into(),
            Request::Resume { port } => {
                actions::resume(&node_at(&local.dir, port)?, local)?;
                self.clock.catch_up(local)?.into()
            }
            Request::Restart { port } => {
                actions::restart(&node_at(&local.dir, port)?, local)?;
                self.clock.catch_up(local)?.into()
            }
            Request::Isolate { port } => actions::isolate(&node_at(&local.dir, port)?, local)?.into(),
            Request::PauseReplication { port } => {
                actions::pause_replication(&node_at(&local.dir, port)?, local)?.into()
            }
            Request::Heal { port } => {
                let node = port.map(|port| node_at(&local.dir, port)).transpose()?;
                actions::heal(node.as_ref(), local)?;
                self.clock.catch_up(local)?.into()
            }
            Request::Failover { port } => topology::failover(port, local)?.into(),
            Request::MoveSlot { slot, port } => topology::move_slot(slot.number()?, port, local)?.into(),
            Request::WaitReady { timeout_ms } => {
                ready::wait(local, timeout_ms)?;
                self.clock.finish(local)?.into()
            }
            Request::AdvanceTime { ms } => self.clock.advance(ms, local)?.into(),
            Request::Reset(ResetOptions { data_only: true }) => self.reset_data()?.into(),
            Request::Reset(_) => self.reset()?.into(),
            Request::Logs => self.logs().into(),
        })
    }

    /// Empties the nodes. If a test has changed more than their data, replaces them.
    fn reset(&mut self) -> Result<(), Error> {
        let is_restored = self.baseline.as_mut().is_some_and(|baseline| baseline.restore().is_ok());
        if is_restored
            && !self.has_had_fault
            && self.clock.restart(self.initial.time_ms, &self.deployment.local).is_ok()
            && self.refill().is_ok()
        {
            self.log_starts = self.nodes().iter().map(process::log_len).collect();
            return Ok(());
        }
        self.baseline = None;
        self.has_had_fault = false;
        self.log_starts.fill(0);
        self.clock = TestClock::default();
        self.deployment.renew()?;
        self.initialize()
    }

    /// Replaces all keys with the initial data, leaving connections and the clock untouched.
    fn reset_data(&mut self) -> Result<(), Error> {
        actions::flush(&self.deployment.local)?;
        self.deployment.local.restore(&self.initial.data)?;
        self.log_starts = self.nodes().iter().map(process::log_len).collect();
        Ok(())
    }

    /// Reloads the initial data into the emptied nodes, then takes a new baseline so that the load does not count as a
    /// change.
    fn refill(&mut self) -> Result<(), Error> {
        if self.initial.data.is_empty() {
            return Ok(());
        }
        self.deployment.local.restore(&self.initial.data)?;
        self.take_baseline()
    }

    /// Returns each node's log since the last reset, followed by its process output.
    fn logs(&self) -> String {
        let logs =
            self.nodes().iter().zip(&self.log_starts).map(|(node, &start)| actions::log_of(node, start));
        Vec::from_iter(logs).join("\n")
    }
}
