//! Turns the lines of a recording into steps that run one after the other on a single connection.
//!
//! MONITOR shows a script before its commands, the commands of a transaction when EXEC runs them, and a blocking command
//! when it begins to wait. The nodes of a cluster are merged by time.

use crate::recording::{self, ClientId, Line, LineReader, Manifest, client_id};
use crate::reply;
use crate::report::{Example, Report, Sides};
use crate::rules::{self, Comparison, Treatment};
use crate::scripts::{Script, Scripts};
use crate::settings::Settings;
use crate::times;

use command_table::{Command, Flags, table};
use protocol::{ArgVec, Argv};

use common::Error;
use std::collections::{BTreeMap, HashSet, VecDeque};
use std::path::Path;

/// The limit for the numbers of clients with a state, and of commands in a transaction. MONITOR does not show
/// disconnects, so nothing else limits them.
const REMEMBERED_MAX: usize = 100_000;

/// A database and a key name.
pub(crate) type Key = (u64, Vec<u8>);

pub(crate) struct Call {
    pub command: &'static Command,
    pub db: u64,
    pub args: ArgVec,
    pub comparison: Comparison,
    /// The commands that a script ran on the source.
    inner: Vec<Line>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum StepKind {
    Plain,
    /// The calls begin with MULTI and end with EXEC.
    Transaction,
    Subscription,
}

pub(crate) struct Step {
    pub kind: StepKind,
    pub is_resp3: bool,
    pub calls: Vec<Call>,
}

pub(crate) struct Traffic<'a> {
    settings: &'a Settings,
    nodes: Vec<NodeTraffic>,
    pub scripts: Scripts,
    ready: VecDeque<Step>,
}

struct NodeTraffic {
    lines: LineReader,
    resp3_clients: HashSet<ClientId>,
    /// A client's open transaction, or its blocking command. The latter is replayed just before the client's next
    /// command, when it had been served on the source.
    pending: BTreeMap<ClientId, Step>,
}

impl Call {
    /// Returns the command, and those that a script ran on the source, with their databases.
    fn commands(&self) -> impl Iterator<Item = (u64, &'static Command, Argv<'_>)> {
        let inner = self.inner.iter().map(|line| (line.db, line.args.as_argv()));
        let all = [(self.db, self.args.as_argv())].into_iter().chain(inner);
        all.filter_map(|(db, argv)| {
            Some((db, table().resolve(argv).filter(|found| found.spec.arity_fits(argv))?, argv))
        })
    }

    pub(crate) fn keys(&self) -> Vec<Key> {
        let mut keys = Vec::new();
        for (db, command, argv) in self.commands() {
            let other_db = (2..argv.len()).filter(|&at| command.spec.names_database(argv, at));
            for db in other_db.filter_map(|at| str::from_utf8(argv.get(at)).ok()?.parse().ok()).chain([db]) {
                // A call whose keys cannot be found fails without using any.
                let _ = command.spec.each_key(argv, |at, _| keys.push((db, argv.get(at).to_vec())));
            }
        }
        keys
    }

    /// Whether the call can read keys that it does not name, as KEYS does.
    pub(crate) fn reads_any_key(&self) -> bool {
        self.commands().any(|(_, command, _)| {
            command.has(Flags::PATTERNS) || command.has(Flags::READONLY) && command.spec.keys.is_empty()
        })
    }

    pub(crate) fn may_write(&self) -> bool {
        self.command.has(Flags::WRITE)
            || self.command.has(Flags::RUNS_SCRIPT) && !self.command.has(Flags::READONLY)
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.args.memory_bytes() + self.inner.iter().map(|line| line.args.memory_bytes()).sum::<usize>()
    }
}

impl<'a> Traffic<'a> {
    pub(crate) fn open(directory: &Path, manifest: &Manifest, settings: &'a Settings) -> Result<Self, Error> {
        let mut nodes = Vec::new();
        for (number, node) in manifest.nodes.iter().enumerate() {
            nodes.push(NodeTraffic {
                lines: LineReader::open(recording::commands_path(directory, number), node)?,
                resp3_clients: node
                    .resp3_clients
                    .iter()
                    .map(|address| client_id(address.as_bytes()))
                    .collect(),
                pending: BTreeMap::new(),
            });
        }
        Ok(Traffic { settings, nodes, scripts: Scripts::default(), ready: VecDeque::new() })
    }

    /// Returns the number of bytes that have been read, and of all bytes.
    pub(crate) fn progress(&self) -> (u64, u64) {
        self.nodes
            .iter()
            .fold((0, 0), |(read, all), node| (read + node.lines.position(), all + node.lines.bytes))
    }

    /// Returns the next step. Commands that are not replayed are counted in `report`.
    pub(crate) fn next(&mut self, report: &mut Report) -> Result<Option<Step>, Error> {
        while self.ready.is_empty() {
            let times = self
                .nodes
                .iter()
                .enumerate()
                .filter_map(|(at, node)| Some((node.lines.next.as_ref()?.unix_us, at)));
            let Some((_, node)) = times.min() else {
                (0..self.nodes.len()).for_each(|node| self.release_pending(node, report));
                break;
            };
            let lines = &mut self.nodes[node].lines;
            let (line, mut inner) = (lines.advance()?.expect("the node has a next line"), Vec::new());
            while lines.next.as_ref().is_some_and(|next| next.client.is_none()) {
                inner.extend(lines.advance()?);
            }
            self.accept(node, line, inner, report);
        }
        Ok(self.ready.pop_front())
    }

    fn release_pending(&mut self, node: usize, report: &mut Report) {
        for step in std::mem::take(&mut self.nodes[node].pending).into_values() {
            self.release(step, report);
        }
    }

    /// Queues a pending step. A transaction that never ended is reduced to its commands.
    fn release(&mut self, mut step: Step, report: &mut Report) {
        if step.kind == StepKind::Transaction {
            report.count(&step.calls.remove(0).command.full_name).not_replayed += 1;
        }
        self.ready.push_back(Step { kind: StepKind::Plain, ..step });
    }

    /// Handles a client's command, and the commands that it ran if it is a script.
    fn accept(&mut self, node: usize, mut line: Line, inner: Vec<Line>, report: &mut Report) {
        let (client, Some(command)) = (line.client.unwrap_or(0), self.resolve(&mut line, report)) else {
            return;
        };
        let name = command.full_name.as_str();
        let mut transaction = None;
        if let Some(step) = self.nodes[node].pending.remove(&client) {
            let continues = step.kind == StepKind::Transaction && step.calls.len() < REMEMBERED_MAX;
            if continues && !["multi", "reset", "quit"].contains(&name) {
                transaction = Some(step);
            } else {
                self.release(step, report);
            }
        }
        let is_resp3 = self.nodes[node].follow_protocol(client, name, line.args.as_argv());
        let treatment = rules::treatment(command);
        let is_misplaced = match transaction {
            Some(_) => treatment == Treatment::Subscription || name == "watch",
            None => ["exec", "discard"].contains(&name),
        };
        let mut calls = Vec::new();
        if is_misplaced {
            report.count(name).not_replayed += 1;
        } else {
            self.add_calls(command, line, inner, &mut calls, report);
        }
        let step = |kind, calls| Step { kind, is_resp3, calls };
        let pending = match (transaction, name) {
            (Some(mut open), "discard") => {
                let multi = open.calls.remove(0);
                self.ready.push_back(Step { kind: StepKind::Plain, ..open });
                calls.insert(0, multi);
                return self.ready.push_back(step(StepKind::Plain, calls));
            }
            (Some(mut open), _) => {
                open.calls.append(&mut calls);
                if name == "exec" {
                    return self.ready.push_back(open);
                }
                open
            }
            (None, _) if calls.is_empty() => return,
            (None, "multi") => step(StepKind::Transaction, calls),
            (None, _) if treatment == Treatment::Blocking => step(StepKind::Plain, calls),
            (None, _) if treatment == Treatment::Subscription => {
                return self.ready.push_back(step(StepKind::Subscription, calls));
            }
            (None, _) => return self.ready.push_back(step(StepKind::Plain, calls)),
        };
        if self.nodes[node].pending.len() >= REMEMBERED_MAX {
            self.release_pending(node, report);
        }
        self.nodes[node].pending.insert(client, pending);
    }

    /// Finds a line's command. MONITOR shows only commands that the source has, so it is a difference if Balas lacks one.
    /// Such a command is sent to no server, because nothing is known about what it can reach.
    fn resolve(&self, line: &mut Line, report: &mut Report) -> Option<&'static Command> {
        let (renames, argv) = (&self.settings.original_names, line.args.as_argv());
        if !renames.is_empty()
            && let Some(original) = renames.get(&argv.name().to_ascii_lowercase())
        {
            line.args = [&original[..]].into_iter().chain(argv.iter().skip(1)).collect();
        }
        let argv = line.args.as_argv();
        let command = table().resolve(argv);
        if command.is_none() {
            // Only the name is shown, because any argument can be a password.
            let words = argv.head(if table().find(argv.name()).is_some() { 2 } else { 1 });
            let command = reply::show_command(words);
            report.count(&command.to_lowercase().replace(' ', "|")).add_difference(|| {
                let replies =
                    Sides { reference: "(the source ran it)".into(), balas: "(no such command)".into() };
                Example { command, db: line.db, replies }
            });
        }
        command
    }

    /// Appends the call for a command. If the code of a script is unknown, appends the commands that it ran instead.
    fn add_calls(
        &mut self,
        command: &'static Command,
        line: Line,
        mut inner: Vec<Line>,
        calls: &mut Vec<Call>,
        report: &mut Report,
    ) {
        let Line { unix_us, db, mut args, .. } = line;
        let script = self.scripts.follow(command, args.as_argv());
        if script == Script::Unknown || rules::treatment(command) == Treatment::Skip {
            report.count(&command.full_name).not_replayed += 1;
            report.unknown_script_calls += u64::from(!inner.is_empty());
            for mut line in inner {
                // No script can run the excluded commands, and they would change the state of the connection.
                let excluded = Flags::NOT_QUEUED | Flags::PUSHES;
                if let Some(command) =
                    self.resolve(&mut line, report).filter(|found| !found.spec.flags.intersects(excluded))
                {
                    self.add_calls(command, line, Vec::new(), calls, report);
                }
            }
            return;
        }
        times::rewrite(command, &mut args, unix_us / 1000);
        let comparison = match script {
            Script::Known(id) => {
                let commands = inner
                    .iter_mut()
                    .filter_map(|line| Some((self.resolve(line, report)?, line.args.as_argv())));
                let commands = Vec::from_iter(commands);
                self.scripts.comparison(id, &commands)
            }
            _ => rules::comparison(command, args.as_argv()),
        };
        calls.push(Call { command, db, args, comparison, inner });
    }
}

impl NodeTraffic {
    /// Returns whether a client uses RESP3 after this command.
    fn follow_protocol(&mut self, client: ClientId, name: &str, argv: Argv<'_>) -> bool {
        match (name, argv.iter().nth(1)) {
            ("hello", Some(b"3")) => {
                if self.resp3_clients.len() >= REMEMBERED_MAX {
                    self.resp3_clients.clear();
                }
                self.resp3_clients.insert(client);
            }
            ("hello", Some(b"2")) | ("reset" | "quit", _) => drop(self.resp3_clients.remove(&client)),
            _ => {}
        }
        self.resp3_clients.contains(&client)
    }
}
