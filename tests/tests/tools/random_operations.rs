//! Random operations of the tools, while nodes restart and views are old. A key may change only if the options of an
//! operation allow that, and its plan has said so.
//!
//! ```text
//!  round:  backup ─▶ new values ─▶ resizing, which a stopped node misses
//!          ─▶ any operation through that node, while another is away
//!          ─▶ repair through a master with an old view, while an owner of slots is away ─▶ restore
//! ```
//!
//! Each seed has its own cluster, and sets the choices but not the timing. `BALAS_TOOLS_SEED` is the first seed. Further
//! ones follow for `BALAS_TOOLS_SECONDS`.

use super::manager::command;
use balas_tests::cluster::Cluster;
use balas_tests::folder::TempFolder;
use balas_tests::missing::takes_long;
use balas_tests::resp::{Client, Value};
use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, now, wait_until};
use fastrand::Rng;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::process::Child;
use std::time::Duration;

const ROUNDS: usize = 2;
const DATABASES: u8 = 2;
const KEYS: usize = 300;
/// A tool that needs longer is killed, which must lose nothing either.
const PATIENCE: Duration = Duration::from_secs(10);

/// A database and a name.
type Key = (u8, String);
type Slots = BTreeSet<u16>;

fn slot_of((_, name): &Key) -> u16 {
    protocol::slot_of(name.as_bytes()).get()
}

/// Parses words such as `5` and `0-99`, up to the first other one.
fn parse_slots<'a>(words: impl Iterator<Item = &'a str>) -> Slots {
    let range = |word: &str| {
        let (first, last) = word.split_once('-').unwrap_or((word, word));
        Some(first.parse::<u16>().ok()?..=last.parse().ok()?)
    };
    words.map_while(range).flatten().collect()
}

fn slots_of(node: &Server) -> Slots {
    let own = node.view().into_iter().find(|line| line.has("myself"));
    own.map(|line| parse_slots(line.slots.iter().map(String::as_str))).unwrap_or_default()
}

/// Whether a line of a plan says that the key is deleted or overwritten.
fn declares(line: &str, key: &Key) -> bool {
    (line.starts_with("Deletes on ") || line.starts_with("Overwrites on "))
        && (line.contains("keys of all databases") || line.contains(&format!("keys of database {}", key.0)))
        && line
            .split_once(" in slots ")
            .is_none_or(|(_, slots)| parse_slots(slots.split(' ')).contains(&slot_of(key)))
}

/// A command line, and the slots whose keys it is meant to change.
struct Operation {
    line: String,
    allowed: Slots,
}

/// A running tool, whose questions are answered with yes. It is killed when dropped.
struct Tool {
    process: Child,
    folder: TempFolder,
}

impl Tool {
    fn start(line: &str) -> Tool {
        println!("$ balas {line}");
        let folder = TempFolder::new();
        fs::write(folder.join("in"), "yes\n".repeat(3)).unwrap();
        let (input, output) =
            (File::open(folder.join("in")).unwrap(), File::create(folder.join("out")).unwrap());
        let process = command(Kind::Balas, line)
            .stdin(input)
            .stdout(output.try_clone().unwrap())
            .stderr(output)
            .spawn();
        Tool { process: process.unwrap(), folder }
    }

    fn run_for(&mut self, time: Duration) {
        let begun = now();
        wait_until("the time has passed", time + SOON, || {
            begun.elapsed() >= time || self.process.try_wait().unwrap().is_some()
        });
    }

    /// Returns the output.
    fn finish(mut self) -> String {
        self.run_for(PATIENCE);
        let _ = self.process.kill();
        let status = self.process.wait().unwrap();
        let output = fs::read_to_string(self.folder.join("out")).unwrap();
        let lines: Vec<&str> = output.lines().filter(|line| !line.contains("ing slot ")).collect();
        lines[lines.len().saturating_sub(12)..].iter().for_each(|line| println!("    {line:.300}"));
        println!("    {status}");
        assert!(!output.contains("panicked") && !output.contains("unexpected argument"));
        output
    }
}

impl Drop for Tool {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

struct Run {
    rng: Rng,
    /// The members and the spare nodes.
    nodes: Vec<Server>,
    /// The positions of the members, with their IDs.
    members: BTreeMap<usize, String>,
    values: BTreeMap<Key, Value>,
    folder: TempFolder,
    backups: Vec<String>,
    /// The changes that were allowed, but that no plan has named.
    undeclared: Vec<String>,
}

impl Run {
    /// No restart loses a write: each is in the AOF, and only a synchronous replica takes over.
    fn start(seed: u64) -> Run {
        let mut rng = Rng::with_seed(seed);
        let directives = [
            "appendonly yes",
            "appendfsync always",
            &format!("cluster-databases {DATABASES}"),
            if rng.bool() { "replication-mode sync" } else { "cluster-replica-no-failover yes" },
            if rng.bool() { "cluster-allow-replica-migration no" } else { "" },
        ];
        println!("BALAS_TOOLS_SEED={seed}: {directives:?}");
        let mut cluster = Cluster::start(&[Kind::Balas; 7], &directives);
        let spare = cluster.nodes.split_off(rng.usize(4..=5));
        cluster.form(3);
        let members = cluster.nodes.iter().map(Server::id).enumerate().collect();
        let nodes = cluster.nodes.into_iter().chain(spare).collect();
        Run {
            rng,
            nodes,
            members,
            values: BTreeMap::new(),
            folder: TempFolder::new(),
            backups: Vec::new(),
            undeclared: Vec::new(),
        }
    }

    fn round(&mut self, round: usize) {
        let line = self.backup(self.newest_owner());
        self.write(&format!("saved in round {round}"));
        Tool::start(&line).finish();
        self.write(&format!("written in round {round}"));

        let sleeper = self.member(|node| slots_of(node).is_empty()).filter(|_| self.rng.u8(..5) > 0);
        sleeper.inspect(|&node| self.stop(node));
        let entry = self.member(Server::is_running).unwrap();
        let operation = self.resizing(entry);
        self.perhaps_with_restart(&operation);

        let (entry, away) = (sleeper.unwrap_or(entry), self.member(Server::is_running).unwrap());
        let operation = self.any_operation(entry, away);
        self.without(away, entry, &operation);

        let away = self.newest_owner();
        let port = self.nodes[away].port;
        let entry = self.member(|node| node.port != port && node.is_master()).unwrap_or(away);
        let operation = self.repair(entry, away);
        self.without(away, entry, &operation);

        if let Some(operation) = self.restore(entry) {
            self.perhaps_with_restart(&operation);
        }
    }

    fn perhaps_with_restart(&mut self, operation: &Operation) {
        let mut tool = Tool::start(&operation.line);
        if self.rng.u8(..3) == 0 {
            tool.run_for(Duration::from_millis(self.rng.u64(..1500)));
            let node = self.rng.usize(..self.nodes.len());
            self.stop(node);
            self.start_all_after_a_while(&mut tool);
        }
        self.compare(operation, &tool.finish());
    }

    /// Begins an operation while the node `away` is stopped. `entry` is the node that the tool asks first.
    fn without(&mut self, away: usize, entry: usize, operation: &Operation) {
        let slots = slots_of(&self.nodes[away]);
        self.stop(away);
        self.start_node(entry);
        self.forget_owner(entry, &slots);
        let mut tool = Tool::start(&operation.line);
        self.start_all_after_a_while(&mut tool);
        self.compare(operation, &tool.finish());
    }

    fn member(&mut self, fits: impl Fn(&Server) -> bool) -> Option<usize> {
        let fitting: Vec<usize> =
            self.members.keys().copied().filter(|&node| fits(&self.nodes[node])).collect();
        self.rng.choice(fitting)
    }

    /// Returns the master that has got slots last.
    fn newest_owner(&self) -> usize {
        let owners = (0..self.nodes.len()).filter(|&node| !slots_of(&self.nodes[node]).is_empty());
        owners
            .max_by_key(|&node| self.nodes[node].info_number("cluster_my_epoch"))
            .expect("a master with slots")
    }

    fn stop(&mut self, node: usize) {
        let (node, is_killed) = (&mut self.nodes[node], self.rng.bool());
        println!("{} {}", if is_killed { "kill" } else { "shut down" }, node.port);
        if !is_killed {
            // A node that refuses is killed.
            let _ = node.try_call(&["SHUTDOWN", "NOW"]);
        }
        node.kill();
    }

    /// Leaves a node as if it had not heard who has these slots. Gossip often tells a restarted node before a tool asks it.
    fn forget_owner(&self, node: usize, slots: &Slots) {
        let node = &self.nodes[node];
        // A replica can be about to take the slots over.
        if !slots.is_empty() && node.is_master() && slots_of(node).is_disjoint(slots) {
            println!("{} forgets the owner of {} slots", node.port, slots.len());
            let words = ["CLUSTER", "DELSLOTS"].map(str::to_owned).into_iter();
            node.call(&words.chain(slots.iter().map(u16::to_string)).collect::<Vec<_>>());
        }
    }

    fn start_node(&mut self, node: usize) {
        if !self.nodes[node].is_running() {
            println!("start {}", self.nodes[node].port);
            self.nodes[node].restart();
        }
    }

    fn start_all_after_a_while(&mut self, tool: &mut Tool) {
        tool.run_for(Duration::from_millis(self.rng.u64(500..4000)));
        (0..self.nodes.len()).for_each(|node| self.start_node(node));
    }

    fn one_of(&mut self, options: &[&'static str]) -> &'static str {
        options[self.rng.usize(..options.len())]
    }

    fn resizing(&mut self, entry: usize) -> Operation {
        let (seed, way) = (self.nodes[entry].address(), self.one_of(&["", "", " --key-by-key"]));
        let spare = (0..self.nodes.len()).find(|node| !self.members.contains_key(node));
        let new = self.nodes[spare.unwrap_or(entry)].address();
        let (any, master) = (self.member(|_| true).unwrap(), self.member(Server::is_master).unwrap());
        let (any, master) = (&self.members[&any], &self.members[&master]);
        let line = match self.rng.u8(..12) {
            0..4 => format!("cluster add-node {new} {seed}{way}"),
            4 => format!("cluster add-node {new} {seed} --replica"),
            5 => format!("cli --cluster add-node {new} {seed}"),
            6..8 => format!("cluster remove-node {any} {seed}{way}"),
            8 => format!("cli --cluster del-node {seed} {any}"),
            9 => format!("cluster rebalance {seed} --weight {master}={}{way}", self.rng.u8(..3)),
            10 => format!("cli --cluster rebalance {seed} --cluster-use-empty-masters"),
            _ => format!(
                "cli --cluster reshard {seed} --cluster-from all --cluster-to {master} --cluster-slots 900"
            ),
        };
        Operation { line, allowed: Slots::new() }
    }

    fn repair(&mut self, entry: usize, away: usize) -> Operation {
        let (seed, lost) = (self.nodes[entry].address(), slots_of(&self.nodes[away]));
        let (line, allowed) = match self.rng.u8(..7) {
            0..3 => (format!("cluster fix {seed}"), Slots::new()),
            3 => (format!("cli --cluster fix {seed}"), Slots::new()),
            4 => (format!("cli --cluster del-node {seed} {}", self.nodes[away].id()), Slots::new()),
            5 => (format!("cluster fix {seed} --abandon-unreachable"), lost),
            _ => (format!("cluster recover {seed}"), lost),
        };
        Operation { line, allowed }
    }

    fn backup(&mut self, entry: usize) -> String {
        let directory = self.folder.file(&self.backups.len().to_string());
        self.backups.push(directory.clone());
        format!(
            "backup {} {directory}{}",
            self.nodes[entry].address(),
            self.one_of(&["", " --from-masters", " --only-node"])
        )
    }

    /// Restores a backup, or one of its files. Returns `None` if that backup has failed.
    fn restore(&mut self, entry: usize) -> Option<Operation> {
        let mut source = self.rng.choice(&self.backups)?.clone();
        let manifest: serde_json::Value =
            serde_json::from_slice(&fs::read(format!("{source}/manifest.json")).ok()?).unwrap();
        let mut files = &manifest["files"].as_array().unwrap()[..];
        if self.rng.bool() {
            files = std::slice::from_ref(self.rng.choice(files)?);
            source = format!("{source}/{}", files[0]["name"].as_str().unwrap());
        }
        let ranges = files
            .iter()
            .flat_map(|file| serde_json::from_value::<Vec<[u16; 2]>>(file["slots"].clone()).unwrap());
        let mode = self.one_of(&[" --replace", " --replace", " --merge", " --replace --dry-run", ""]);
        let ranges = ranges.filter(|_| [" --replace", " --merge"].contains(&mode));
        let line = format!("restore {source} {}{mode}", self.nodes[entry].address());
        Some(Operation { line, allowed: ranges.flat_map(|[first, last]| first..=last).collect() })
    }

    fn any_operation(&mut self, entry: usize, away: usize) -> Operation {
        match self.rng.u8(..8) {
            0..3 => self.repair(entry, away),
            3 => self.restore(entry).unwrap_or_else(|| self.resizing(entry)),
            4 => Operation { line: self.backup(entry), allowed: Slots::new() },
            _ => self.resizing(entry),
        }
    }

    /// Sends a command for each key to all nodes. Returns `None` unless exactly one serves each, and no slot is open.
    fn try_each_key(&self, name: &str, rest: &[&str]) -> Option<BTreeMap<Key, Value>> {
        let keys: Vec<String> = (0..KEYS).map(|number| format!("key:{number}")).collect();
        let commands: Vec<Vec<&str>> = keys.iter().map(|key| [&[name, key], rest].concat()).collect();
        let mut replies = BTreeMap::new();
        for node in self.nodes.iter().filter(|node| node.is_master()) {
            if node.view().iter().flat_map(|line| &line.slots).any(|slot| slot.starts_with('[')) {
                return None;
            }
            let mut client = Client::connect(node.port).ok()?;
            for db in 0..DATABASES {
                client.try_call(&["SELECT", &db.to_string()]).ok()?;
                client.try_send_all(&commands).ok()?;
                for key in &keys {
                    let reply = client.try_receive().ok()?;
                    if !reply.is_error() && replies.insert((db, key.clone()), reply).is_some() {
                        return None;
                    }
                }
            }
        }
        (replies.len() == KEYS * usize::from(DATABASES)).then_some(replies)
    }

    /// Waits until the cluster serves all keys. If that takes long, starts all nodes and runs `fix`, as an operator would.
    fn each_key(&mut self, name: &str, rest: &[&str]) -> BTreeMap<Key, Value> {
        for _ in 0..6 {
            let begun = now();
            while begun.elapsed() < Duration::from_secs(4) {
                match self.try_each_key(name, rest) {
                    Some(replies) => return replies,
                    None => std::thread::sleep(Duration::from_millis(200)),
                }
            }
            self.fix();
        }
        let views = self.nodes.iter().map(|node| node.ask(&["CLUSTER", "NODES"]));
        panic!("some keys are not served:\n{}", views.collect::<Vec<_>>().join("\n"));
    }

    fn fix(&mut self) {
        (0..self.nodes.len()).for_each(|node| self.start_node(node));
        Tool::start(&format!("cluster fix {}", self.nodes[self.newest_owner()].address())).finish();
    }

    fn write(&mut self, value: &str) {
        self.each_key("SET", &[value]);
        self.values = self.each_key("GET", &[]);
        assert!(self.values.values().all(|found| found.to_string() == value), "a write is lost");
    }

    fn compare(&mut self, operation: &Operation, output: &str) {
        let mut values = self.each_key("GET", &[]);
        if values != self.values {
            // After an interrupted move, keys can be on a master that does not own their slot.
            self.fix();
            values = self.each_key("GET", &[]);
        }
        let changed = || values.iter().filter(|(key, value)| self.values[*key] != **value);
        let lost: Vec<_> = changed().filter(|(key, _)| !operation.allowed.contains(&slot_of(key))).collect();
        assert!(lost.is_empty(), "'{}' has lost {} keys, such as {:?}", operation.line, lost.len(), lost[0]);
        let undeclared = changed().find(|(key, _)| !output.lines().any(|line| declares(line, key)));
        self.undeclared.extend(undeclared.map(|(key, _)| format!("{key:?} by '{}'", operation.line)));
        self.values = values;
        let view = self.nodes[self.newest_owner()].view().into_iter().filter(|line| !line.has("handshake"));
        self.members = view
            .filter_map(|line| Some((self.nodes.iter().position(|node| node.port == line.port)?, line.id)))
            .collect();
    }
}

#[test]
fn no_key_changes_outside_the_declared_losses() {
    takes_long();
    let variable =
        |name, default| std::env::var(name).map_or(default, |text| text.parse().expect("a number"));
    let (begun, duration) = (now(), Duration::from_secs(variable("BALAS_TOOLS_SECONDS", 0)));
    for seed in variable("BALAS_TOOLS_SEED", 1).. {
        let mut run = Run::start(seed);
        (0..ROUNDS).for_each(|round| run.round(round));
        assert!(run.undeclared.is_empty(), "the plans lack changes: {:?}", run.undeclared);
        if begun.elapsed() >= duration {
            break;
        }
    }
}
