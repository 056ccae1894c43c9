//! Random data goes from one server to another in each way that a migration or a rollback uses.

use super::contents::{Contents, Mismatch};
use super::findings::{Findings, problem_in_log};
use super::peer::Peer;
use super::{QUICK_INFO, words};
use crate::compare::Compare;
use crate::generate::Generator;
use crate::resp::{Client, Value};
use crate::server::{Kind, Server};
use crate::wait::{SOON, wait_until};
use std::fs;

/// Commands between two transfers.
const ROUND: usize = 1_000;
/// The small listpacks make random commands create both encodings.
const COMMON: [&str; 5] = [
    QUICK_INFO,
    "appendfsync no",
    "hash-max-listpack-entries 6",
    "set-max-listpack-entries 6",
    "zset-max-listpack-entries 6",
];

/// Sends `commands` random commands of `stock` to it and to Balas, whose replies are not compared. After each round, the
/// data of each must reach the other program unchanged: through replication, a full sync, an RDB file, an AOF and DUMP.
pub fn run(stock: Kind, seed: u64, commands: usize) {
    let directives = [&COMMON[..], &["appendonly yes"]].concat();
    let original = Server::start_for_replication(stock, &directives);
    // A stock server may notice the timeout of a blocked client only in its cron.
    original.ok(&["CONFIG", "SET", "hz", "500"]);
    // As in a migration, Balas starts in a directory of the stock server, and keeps its file format.
    let mut successor = Server::start_for_replication(stock, &directives);
    successor.restart_as(Kind::Balas);
    let peer = Peer::new(&original, &successor);
    let mut findings = Findings::new(format!("{stock:?}, seed {seed}"));
    for (source, target) in [(&original, Kind::Balas), (&successor, stock)] {
        let (mut generator, mut client) = (Generator::new(seed).without_corruption(), source.client());
        for round in 0..commands.div_ceil(ROUND) {
            let replica = replica_of(source, target);
            let control = (target == Kind::Balas).then(|| replica_of(source, stock));
            write(&mut client, &mut generator, &peer, &mut findings);
            let expected = Contents::of(source, &peer);
            let unreplicated = control.map_or_else(Vec::new, |control| {
                control.wait_until_in_sync(source);
                expected.mismatches(&Contents::of(&control, &peer), 0)
            });
            let mut transfer =
                Transfer { source, target, expected, unreplicated, peer: &peer, findings: &mut findings };
            transfer.check_replica("replication", &replica);
            transfer.check_files("an AOF", true);
            transfer.unreplicated.clear();
            transfer.check_replica("a full sync", &replica_of(source, target));
            transfer.check_payloads();
            source.ok(&["SAVE"]);
            transfer.check_files("an RDB file", false);
            // Redis cannot rewrite the types of its modules as commands.
            let can_use_commands = source.kind == Kind::Balas || stock.is_valkey();
            rewrite_aof(source, round % 2 == 1 || !can_use_commands);
        }
    }
    findings.assert_none();
}

/// Sends one round of commands.
fn write(client: &mut Client, generator: &mut Generator, peer: &Peer, findings: &mut Findings) {
    let mut sent = 0;
    while sent < ROUND {
        for step in generator.newer_steps(peer.kind) {
            if peer.has(&step.argv) && peer.is_in_balas(&step.argv) {
                findings.remember(&step.argv);
                if let (Value::Blob(_, payload), Compare::Dump) = (client.call(&step.argv), step.compare) {
                    generator.keep_payload(&payload);
                }
                sent += 1;
            }
        }
    }
}

fn replica_of(master: &Server, kind: Kind) -> Server {
    let replica = Server::start(kind, &COMMON);
    replica.replicate(master.port);
    wait_until("the full sync ends", SOON, || replica.is_linked() || problem_in_log(&replica).is_some());
    replica
}

fn rewrite_aof(server: &Server, has_preamble: bool) {
    server.ok(&["CONFIG", "SET", "aof-use-rdb-preamble", if has_preamble { "yes" } else { "no" }]);
    let rewrites = server.info_number("aof_rewrites");
    server.call(&["BGREWRITEAOF"]);
    wait_until("the AOF is rewritten", SOON, || {
        server.info_number("aof_rewrites") > rewrites && server.info("aof_rewrite_in_progress") == "0"
    });
}

/// The current data of a source, on its way to servers of another kind.
struct Transfer<'t> {
    source: &'t Server,
    target: Kind,
    expected: Contents,
    /// The keys that also differ in a stock replica of a stock source. Its commands do not reproduce them.
    unreplicated: Vec<Mismatch>,
    peer: &'t Peer,
    findings: &'t mut Findings,
}

impl Transfer<'_> {
    fn place(&self, way: &str) -> String {
        format!("{way} from {:?} to {:?}", self.source.kind, self.target)
    }

    /// Compares the contents of a server that has received the data, unless it has logged a problem.
    fn check(&mut self, way: &str, server: &Server) {
        let place = self.place(way);
        match problem_in_log(server) {
            Some(problem) => self.findings.add_problem(&place, &problem),
            None => self.findings.add_mismatches(
                &place,
                &self.expected.mismatches(&Contents::of(server, self.peer), 0),
                &self.unreplicated,
            ),
        }
    }

    fn check_replica(&mut self, way: &str, replica: &Server) {
        wait_until("the replica is in sync", SOON, || {
            replica.is_in_sync(self.source) || problem_in_log(replica).is_some()
        });
        self.check(way, replica);
    }

    /// Starts a server on a copy of the AOF or of the RDB file.
    fn check_files(&mut self, way: &str, is_aof: bool) {
        let directive = if is_aof { "appendonly yes" } else { "appendonly no" };
        let mut server = Server::new(self.target, &[&COMMON[..], &[directive]].concat());
        if is_aof {
            let [from, to] = [self.source, &server].map(|server| server.dir.join("appendonlydir"));
            fs::create_dir(&to).expect("a new directory");
            for file in fs::read_dir(from).expect("the AOF").flatten() {
                // The files that a rewrite has replaced may disappear.
                _ = fs::copy(file.path(), to.join(file.file_name()));
            }
        } else {
            fs::copy(self.source.dir.join("dump.rdb"), server.dir.join("dump.rdb"))
                .expect("the RDB file is copied");
        }
        server.launch();
        wait_until("the server loads its files", SOON, || {
            server.info("loading") == "0" || problem_in_log(&server).is_some()
        });
        self.check(way, &server);
    }

    fn check_payloads(&mut self) {
        let server = Server::start(self.target, &COMMON);
        let (mut from, mut to) = (self.source.client(), server.client());
        for (db, key) in self.expected.keys() {
            [&mut from, &mut to].into_iter().for_each(|client| client.ok(&["SELECT", &db.to_string()]));
            let at_ms = from.call(&[b"PEXPIRETIME", &key[..]]).as_i64().expect("a time").max(0).to_string();
            let payload = from.call(&[b"DUMP", &key[..]]);
            to.call(&[
                b"RESTORE",
                &key[..],
                at_ms.as_bytes(),
                payload.bytes().expect("a payload"),
                b"ABSTTL",
            ]);
            // A payload lacks this flag.
            let bless = |action: &str| [words(&["BLESS", action]), vec![key.clone()]].concat();
            if !from.call(&bless("GET")).items().is_empty() {
                to.call(&[bless("SET"), words(&["NO-EVICT"])].concat());
            }
        }
        self.check("DUMP", &server);
    }
}
