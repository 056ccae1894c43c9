//! Turns the lines of a recording into steps that run one after the other on a single connection.
//!
//! MONITOR shows a script before its commands, the commands of a transaction when EXEC runs them, and a blocking command
//! when it begins to wait. The nodes of a cluster are merged by time.
//!
//! **Invariant:** each recorded client command becomes one [`Call`], whether it is sent or not. Only the judge counts calls.

use crate::recording::{ClientId, Line, LineReader, Manifest, UNIX_CLIENTS, client_id};
use crate::reply;
use crate::report::{Cause, Example, Sides, Verdict};
use crate::rules::{self, Comparison, Treatment};
use crate::scripts::Scripts;
use crate::settings::Settings;
use crate::times;
use command_table::{Command, Flags, table};
use common::Error;
use protocol::{ArgVec, Argv};
use std::borrow::Cow;
use std::collections::{BTreeMap, HashSet, VecDeque};
use std::path::Path;

/// The limit for the numbers of clients with a state, and of commands in a transaction. MONITOR does not show
/// disconnects, so nothing else limits them.
const REMEMBERED_MAX: usize = 100_000;

/// A database and a key name.
pub(crate) type Key = (u64, Vec<u8>);

/// A recorded client command.
pub(crate) struct Call {
    pub name: Cow<'static, str>,
    pub uses_keys: bool,
    /// The requests that replay this call. A script is preceded by the TTL commands that it ran on the source. If its code
    /// is missing, the requests are all the commands that it ran.
    pub requests: Vec<Request>,
    /// The verdict, if it is known without any reply. A request that differs overrules it.
    pub verdict: Option<Verdict>,
}

pub(crate) struct Request {
    pub command: &'static Command,
    pub db: u64,
    pub args: ArgVec,
    /// The arguments that the client sent, if a script's were rewritten.
    pub recorded: Option<ArgVec>,
    pub comparison: Comparison,
    /// The commands that a script ran on the source.
    inner: Vec<(&'static Command, Line)>,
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
    /// The blocking commands of Unix socket clients, by their first key. The next write to that key serves them.
    waiting: BTreeMap<Key, Step>,
    pub has_unix_clients: bool,
}

struct NodeTraffic {
    lines: LineReader,
    resp3_clients: HashSet<ClientId>,
    /// A client's open transaction, or its blocking command. The latter is replayed just before the client's next
    /// command, when it had been served on the source.
    pending: BTreeMap<ClientId, Step>,
    /// The MULTIs that Unix socket clients sent while another of them had an open transaction.
    later_transactions: Vec<Step>,
}

impl Call {
    fn skip(&mut self) {
        self.requests.clear();
        self.verdict.get_or_insert(Verdict::NotCovered(Cause::Skipped));
    }
}

impl Request {
    fn new(command: &'static Command, Line { unix_us, db, mut args, .. }: Line) -> Request {
        times::rewrite(command, &mut args, unix_us / 1000);
        Request {
            command,
            db,
            comparison: rules::comparison(command, args.as_argv()),
            args,
            recorded: None,
            inner: Vec::new(),
        }
    }

    /// Returns the command, and those that a script ran on the source, with their databases.
    fn commands(&self) -> impl Iterator<Item = (u64, &'static Command, Argv<'_>)> {
        let inner = self.inner.iter().map(|(command, line)| (line.db, *command, line.args.as_argv()));
        let all = [(self.db, self.command, self.args.as_argv())].into_iter().chain(inner);
        all.filter(|(_, command, argv)| command.spec.arity_fits(*argv))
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

    /// Whether this is a script that can store a time or a random choice without showing it in its reply.
    pub(crate) fn may_hide_effect(&self) -> bool {
        self.comparison.varies && self.command.has(Flags::RUNS_SCRIPT) && self.may_write()
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.args.memory_bytes() + self.inner.iter().map(|(_, line)| line.args.memory_bytes()).sum::<usize>()
    }
}

impl<'a> Traffic<'a> {
    pub(crate) fn open(directory: &Path, manifest: &Manifest, settings: &'a Settings) -> Result<Self, Error> {
        let mut nodes = Vec::new();
        for (number, node) in manifest.nodes.iter().enumerate() {
            nodes.push(NodeTraffic {
                lines: LineReader::open(directory, number, node)?,
                resp3_clients: node
                    .resp3_clients
                    .iter()
                    .map(|address| client_id(address.as_bytes()))
                    .collect(),
                pending: BTreeMap::new(),
                later_transactions: Vec::new(),
            });
        }
        let (scripts, ready) = (Scripts::read(directory, manifest, settings)?, VecDeque::new());
        Ok(Traffic { settings, nodes, scripts, ready, waiting: BTreeMap::new(), has_unix_clients: false })
    }

    /// Returns the number of bytes that have been read, and of all bytes.
    pub(crate) fn progress(&self) -> (u64, u64) {
        self.nodes
            .iter()
            .fold((0, 0), |(read, all), node| (read + node.lines.position(), all + node.lines.bytes))
    }

    pub(crate) fn next(&mut self) -> Result<Option<Step>, Error> {
        while self.ready.is_empty() {
            let times = self
                .nodes
                .iter()
                .enumerate()
                .filter_map(|(at, node)| Some((node.lines.next.as_ref()?.unix_us, at)));
            let Some((_, node)) = times.min() else {
                (0..self.nodes.len()).for_each(|node| self.release_pending(node));
                break;
            };
            let lines = &mut self.nodes[node].lines;
            let (line, inner) = (lines.advance()?.expect("the node has a next line"), lines.script_lines()?);
            self.accept(node, line, inner);
        }
        let step = self.ready.pop_front();
        if let Some(step) = step.as_ref().filter(|_| !self.waiting.is_empty()) {
            let writes = step.calls.iter().flat_map(|call| &call.requests).filter(|request| {
                request.may_write() && rules::treatment(request.command) != Treatment::Blocking
            });
            self.ready.extend(writes.flat_map(Request::keys).filter_map(|key| self.waiting.remove(&key)));
        }
        Ok(step)
    }

    fn release_pending(&mut self, node: usize) {
        let NodeTraffic { pending, later_transactions, .. } = &mut self.nodes[node];
        let steps = std::mem::take(pending).into_values().chain(std::mem::take(later_transactions));
        steps.chain(std::mem::take(&mut self.waiting).into_values()).for_each(|step| self.release(step));
    }

    /// Queues a pending step. A transaction that never ended is reduced to its commands.
    fn release(&mut self, mut step: Step) {
        if step.kind == StepKind::Transaction {
            step.calls[0].skip();
        }
        self.ready.push_back(Step { kind: StepKind::Plain, ..step });
    }

    /// Puts a client's command into a step.
    fn accept(&mut self, node: usize, mut line: Line, inner: Vec<Line>) {
        let (client, command) = (line.client.unwrap_or(0), self.settings.resolve(&mut line.args));
        let name = command.map_or("", |command| command.full_name.as_str());
        let treatment = command.map_or(Treatment::Skip, rules::treatment);
        let is_resp3 = self.nodes[node].follow_protocol(client, name, line.args.as_argv());
        let step = |kind, calls| Step { kind, is_resp3, calls };
        let mut call = self.call(node, command, line, inner);

        let is_unix = client == UNIX_CLIENTS;
        self.has_unix_clients |= is_unix;
        let needs_no_transaction = treatment == Treatment::Subscription || name == "watch";
        let ends_transaction = ["multi", "reset", "quit"].contains(&name);
        let is_of_other_client =
            is_unix && (needs_no_transaction || ends_transaction || treatment == Treatment::Blocking);
        let pending = &mut self.nodes[node].pending;
        let mut transaction = None;
        if let Some(step) = if is_of_other_client { None } else { pending.remove(&client) } {
            if step.kind == StepKind::Transaction && step.calls.len() < REMEMBERED_MAX && !ends_transaction {
                transaction = Some(step);
            } else {
                self.release(step);
            }
        }
        if transaction.as_ref().map_or(["exec", "discard"].contains(&name), |_| needs_no_transaction) {
            call.skip();
        }
        if self.nodes[node].pending.len() + self.nodes[node].later_transactions.len() + self.waiting.len()
            >= REMEMBERED_MAX
        {
            self.release_pending(node);
        }
        let NodeTraffic { pending, later_transactions, .. } = &mut self.nodes[node];
        match (transaction, name) {
            (Some(mut open), "exec" | "discard") => {
                if name == "discard" {
                    // MONITOR does not show discarded commands, so any others here did run.
                    open.calls.rotate_left(1);
                    open.kind = StepKind::Plain;
                }
                open.calls.push(call);
                self.ready.push_back(open);
                pending.extend(later_transactions.pop_if(|_| is_unix).map(|next| (client, next)));
            }
            (Some(mut open), _) => {
                open.calls.push(call);
                pending.insert(client, open);
            }
            (None, "multi") if pending.contains_key(&client) => {
                later_transactions.push(step(StepKind::Transaction, vec![call]))
            }
            (None, "multi") => drop(pending.insert(client, step(StepKind::Transaction, vec![call]))),
            (None, _) if treatment == Treatment::Blocking => {
                let key = call.requests.iter().flat_map(Request::keys).next().unwrap_or_default();
                let step = step(StepKind::Plain, vec![call]);
                self.ready.extend(if is_unix {
                    self.waiting.insert(key, step)
                } else {
                    pending.insert(client, step)
                });
            }
            (None, _) if treatment == Treatment::Subscription => {
                self.ready.push_back(step(StepKind::Subscription, vec![call]))
            }
            (None, _) => self.ready.push_back(step(StepKind::Plain, vec![call])),
        }
    }

    /// Decides what is sent for a command, which ran `lines` if it is a script.
    fn call(
        &mut self,
        node: usize,
        command: Option<&'static Command>,
        mut line: Line,
        lines: Vec<Line>,
    ) -> Call {
        let Some(command) = command else {
            let example = unknown_command(&line);
            let name = example.command.to_lowercase().replace(' ', "|").into();
            return Call {
                name,
                uses_keys: true,
                requests: Vec::new(),
                verdict: Some(Verdict::Different(example)),
            };
        };
        let uses_keys = !command.spec.keys.is_empty() && line.args.as_argv().len() > 1;
        let mut call =
            Call { name: command.full_name.as_str().into(), uses_keys, requests: Vec::new(), verdict: None };
        let mut inner = Vec::new();
        for mut line in lines {
            match self.settings.resolve(&mut line.args) {
                Some(command) => inner.push((command, line)),
                None => call.verdict = Some(Verdict::Different(unknown_command(&line))),
            }
        }
        // A replica gets these from its master.
        let is_of_sentinel = line.args.as_argv().iter().nth(1) == Some(b"__sentinel__:hello");
        let recorded = command.has(Flags::RUNS_SCRIPT).then(|| line.args.clone());
        match self.scripts.prepare(node, command, &mut line, &inner) {
            _ if rules::treatment(command) == Treatment::Skip || is_of_sentinel => call.skip(),
            Some(comparison) => {
                let reads_ttl = |(command, line): &&(&Command, Line)| {
                    !comparison.varies
                        && rules::comparison(command, line.args.as_argv()).ttl_unit_ms.is_some()
                };
                let probes = inner.iter().filter(reads_ttl);
                call.requests.extend(probes.map(|(command, line)| Request::new(command, line.clone())));
                call.requests.push(Request { recorded, comparison, inner, ..Request::new(command, line) });
            }
            None => {
                // No script can run the excluded commands, and they would change the state of the connection.
                let excluded = Flags::NOT_QUEUED | Flags::PUSHES;
                inner.retain(|(command, _)| {
                    !command.spec.flags.intersects(excluded) && rules::treatment(command) != Treatment::Skip
                });
                call.requests.extend(inner.into_iter().map(|(command, line)| Request::new(command, line)));
                call.verdict.get_or_insert(Verdict::NotCovered(Cause::NoCode));
            }
        }
        call
    }
}

/// MONITOR shows only commands that the source has, so it is a difference if Balas lacks one. Such a command is sent to no
/// server, because nothing is known about what it can reach. Only its name is shown, because any argument can be a password.
fn unknown_command(line: &Line) -> Box<Example> {
    let argv = line.args.as_argv();
    let command = reply::show_command(argv.head(if table().find(argv.name()).is_some() { 2 } else { 1 }));
    let replies = Sides { reference: "(the source ran it)".into(), balas: "(no such command)".into() };
    Box::new(Example { command, db: line.db, replies })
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
