//! The commands that promote replicas: `recover`, `restart` and `rebalance --roles`.

use balas_tests::cluster::Cluster;
use balas_tests::output::{assert_output, text};
use balas_tests::resp::Client;
use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, wait_until};
use std::io::{BufRead, BufReader, Lines, Write};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

/// A key of each of three masters.
const KEYS: [&str; 3] = ["b", "c", "a"];

/// Asks the test to restart a node, and waits for its answer.
const ASK_TEST: &str = "echo \"please restart $BALAS_PORT\"; read done";

fn command(line: &str) -> Command {
    let mut command = Command::new(Kind::Balas.program());
    command.arg("cluster").args(line.split(' ')).env_remove("REDISCLI_AUTH");
    command
}

fn balas(line: &str) -> (Option<i32>, String) {
    text(command(line).output().expect("balas runs"))
}

/// A running tool. It is killed when dropped.
pub(super) struct Tool {
    process: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Tool {
    pub(super) fn start(command: &mut Command) -> Tool {
        let mut process = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        Tool { lines: BufReader::new(process.stdout.take().unwrap()).lines(), process }
    }

    /// Returns the rest of the next line that begins with `prefix`, or `None` at the end of the output.
    pub(super) fn line(&mut self, prefix: &str) -> Option<String> {
        let mut lines = self.lines.by_ref().map(Result::unwrap).inspect(|line| println!("{line}"));
        lines.find_map(|line| Some(line.strip_prefix(prefix)?.to_owned()))
    }

    pub(super) fn answer(&mut self, line: &str) {
        writeln!(self.process.stdin.as_ref().unwrap(), "{line}").unwrap();
    }

    /// Restarts the node that the tool asks for next, and returns its index.
    fn restart_next(&mut self, cluster: &mut Cluster) -> Option<usize> {
        let port = self.line("please restart ")?;
        let index = cluster.nodes.iter().position(|node| node.port.to_string() == port).unwrap();
        assert!(!cluster.nodes[index].is_master());
        cluster.nodes[index].restart();
        self.answer("");
        Some(index)
    }

    pub(super) fn code(mut self) -> Option<i32> {
        self.process.wait().unwrap().code()
    }
}

impl Drop for Tool {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Ends the first two masters so that neither can vote for the successor of the other.
fn lose_majority(cluster: &mut Cluster) {
    cluster.nodes[..2].iter().for_each(Server::pause);
    cluster.nodes[..2].iter_mut().for_each(Server::kill);
}

fn write_replicated(master: &Server, key: &str, value: &str, replicas: i64) {
    let mut client = master.client();
    client.ok(&["SET", key, value]);
    assert!(client.call(&["WAIT", &replicas.to_string(), "30000"]).as_i64() >= Some(replicas));
}

#[test]
fn recover_promotes_the_replicas_with_the_newest_data_after_a_confirmation() {
    let mut cluster = Cluster::start(&[Kind::Balas; 7], &["cluster-node-timeout 1000"]);
    cluster.form(3);
    let [seed, stale, second, newest] = [2, 3, 4, 6].map(|node| cluster.nodes[node].address());
    assert_output(balas(&format!("recover {seed}")), 0, "nothing to recover");
    write_replicated(&cluster.nodes[0], KEYS[0], "old", 2);
    write_replicated(&cluster.nodes[1], KEYS[1], "kept", 1);
    cluster.nodes[3].ok(&["SAVE"]);
    cluster.nodes[3].kill();
    write_replicated(&cluster.nodes[0], KEYS[0], "new", 1);
    lose_majority(&mut cluster);
    cluster.nodes[3].restart();

    assert_output(balas(&format!("check {seed}")), 1, "balas cluster recover");
    let mut fix = Tool::start(&mut command(&format!("fix {seed}")));
    assert!(fix.line("Only 1 of 3 masters can vote").unwrap().contains("balas cluster recover'"));
    drop(fix);

    let recover = format!("recover {seed}");
    let unconfirmed = balas(&recover);
    assert_output(unconfirmed.clone(), 1, &format!("Promote {newest}. The shard is not synchronous"));
    assert_output(unconfirmed, 1, "nothing has changed");
    assert_output(balas(&format!("{recover} --promote {stale} --dry-run")), 0, "It is missing at least");
    assert_output(balas(&format!("{recover} --promote {stale} --promote {newest}")), 1, "names two replicas");
    let mut killed = Tool::start(&mut command(&recover));
    killed.line("Make sure").unwrap();
    drop(killed);
    assert_eq!(cluster.running().filter(|node| node.is_master()).count(), 1);

    let mut tool = Tool::start(&mut command(&recover));
    tool.answer("yes");
    assert_eq!(tool.line(&format!("{second} is the master of slots ")).unwrap(), "5462-10923.");
    assert_eq!(tool.code(), Some(0));
    assert_eq!(
        [cluster.nodes[6].ask(&["GET", KEYS[0]]), cluster.nodes[4].ask(&["GET", KEYS[1]])],
        ["new", "kept"]
    );
}

#[test]
fn recover_explains_in_sync_sets_and_promotes_an_empty_replica_only_by_name() {
    let mut cluster = Cluster::of_six(&["replication-mode sync", "cluster-node-timeout 1000"]);
    let [seed, member, empty] = [2, 3, 4].map(|node| cluster.nodes[node].address());
    wait_until("the replica is a member", SOON, || cluster.nodes[3].info("in_sync_status") == "member");
    write_replicated(&cluster.nodes[0], KEYS[0], "kept", 1);
    write_replicated(&cluster.nodes[1], KEYS[1], "lost", 1);
    lose_majority(&mut cluster);
    cluster.nodes[4].kill();
    cluster.nodes[4].restart();

    let first = balas(&format!("recover {seed} --yes"));
    assert_output(first.clone(), 1, &format!("Promote {member}. It is in the in-sync set"));
    assert_output(first, 1, "slots 5462-10923 have no master");
    assert!(cluster.nodes[3].is_master() && !cluster.nodes[4].is_master());
    let second = balas(&format!("recover {seed} --yes --promote {empty}"));
    assert_output(second, 0, "all keys of this shard are lost");
    assert_eq!(cluster.nodes[3].ask(&["GET", KEYS[0]]), "kept");
    cluster.nodes[4].ok(&["SET", KEYS[1], "again"]);
}

/// Increments a key until `stop`, and follows MOVED. Every other error is a failure. Returns the last value.
fn count(key: &str, port: u16, stop: &AtomicBool) -> i64 {
    let (mut client, mut last) = (Client::connect(port).unwrap(), 0);
    while !stop.load(Relaxed) {
        let reply = client.call(&["INCR", key]);
        if let Some(target) = reply.to_string().strip_prefix("-MOVED ") {
            client = Client::connect(target.rsplit(':').next().unwrap().parse().unwrap()).unwrap();
        } else {
            last += 1;
            assert_eq!(reply.as_i64(), Some(last), "{reply}");
            std::thread::sleep(Duration::from_millis(2));
        }
    }
    last
}

#[test]
fn restart_keeps_the_roles_and_clients_see_no_error() {
    static STOP: AtomicBool = AtomicBool::new(false);
    let mut cluster = Cluster::of_six(&[]);
    let ports = cluster.ports();
    let writers = [0, 1, 2]
        .map(|shard| (KEYS[shard], ports[shard]))
        .map(|(key, port)| std::thread::spawn(move || count(key, port, &STOP)));
    let mut tool =
        Tool::start(command(&format!("restart {} --command", cluster.nodes[0].address())).arg(ASK_TEST));
    let mut order: Vec<usize> = std::iter::from_fn(|| tool.restart_next(&mut cluster)).collect();
    assert_eq!(tool.code(), Some(0));
    STOP.store(true, Relaxed);
    order[..3].sort_unstable();
    order[3..].sort_unstable();
    assert_eq!(order, [3, 4, 5, 0, 1, 2]);
    for ((master, key), writer) in cluster.nodes.iter().zip(KEYS).zip(writers) {
        let last = writer.join().unwrap();
        assert_eq!(master.ask(&["GET", key]), last.to_string());
    }
}

#[test]
fn restart_stops_at_the_first_problem_and_continues_after_a_kill() {
    let mut cluster = Cluster::start(&[Kind::Balas; 4], &[]);
    cluster.form(3);
    let [master, replica] = [0, 3].map(|node| cluster.nodes[node].address());
    assert_output(balas(&format!("restart {master} --command true")), 1, "has no replica");
    let shard = format!("restart {master} --only {master},{replica}");
    cluster.nodes[0].ok(&["CONFIG", "SET", "min-replicas-to-write", "1"]);
    assert_output(balas(&format!("{shard} --command true")), 1, "min-replicas-to-write would make its shard");
    cluster.nodes[0].ok(&["CONFIG", "SET", "min-replicas-to-write", "0"]);
    let rest = format!("--only {},{}\n", &cluster.nodes[3].id()[..8], &cluster.nodes[0].id()[..8]);
    assert_output(balas(&format!("{shard} --command false")), 1, &rest);
    assert_output(
        balas(&format!("{shard} --command true --timeout 1")),
        1,
        &format!("{replica} has not restarted"),
    );

    write_replicated(&cluster.nodes[0], KEYS[0], "kept", 1);
    let restart =
        || Tool::start(command(&format!("restart {master} --only {master} --command")).arg(ASK_TEST));
    // The tool is killed after the handover, when its command has stopped the node.
    restart().line("please restart ").unwrap();
    cluster.nodes[0].terminate();
    assert_eq!(cluster.nodes[3].ask(&["GET", KEYS[0]]), "kept");
    let refused = balas(&format!("restart {replica} --command true --timeout 1"));
    assert_output(refused, 1, &format!("{master}: cannot connect"));
    cluster.nodes[0].restart();
    let mut tool = restart();
    assert_eq!([(); 2].map(|()| tool.restart_next(&mut cluster)), [Some(0), None]);
    assert_eq!(tool.code(), Some(0));
}

#[test]
fn check_warns_about_machines_and_rebalance_spreads_the_masters() {
    let start = |host: u8| {
        let announce = format!("cluster-announce-ip 127.0.0.{host}");
        let bind = "bind 127.0.0.1 127.0.0.2 127.0.0.3";
        let timeout = "cluster-node-timeout 2000";
        Server::start(
            Kind::Balas,
            &["cluster-enabled yes", timeout, "repl-diskless-sync-delay 0", bind, &announce],
        )
    };
    let cluster = Cluster { nodes: [1, 1, 1, 2, 3, 1].map(start).into() };
    cluster.form(3);
    let (seed, confined) = (cluster.nodes[0].address(), cluster.nodes[2].address());
    let check = balas(&format!("check {seed}"));
    assert_output(check.clone(), 0, "WARNING: 3 of 3 masters are on 127.0.0.1");
    assert_output(check, 0, &format!("WARNING: all replicas of {confined} are on the same machine"));

    let rebalance = format!("rebalance {seed} --roles");
    let masters = || cluster.nodes.iter().map(Server::is_master).collect::<Vec<_>>();
    assert_eq!(balas(&format!("{rebalance} --dry-run")).1.matches("\nMake ").count(), 2);
    assert_eq!(masters(), [true, true, true, false, false, false]);
    let mut killed = Tool::start(&mut command(&rebalance));
    killed.line("Make ").and_then(|_| killed.line("Make ")).unwrap();
    drop(killed);
    assert_output(balas(&rebalance), 0, "as evenly as");
    cluster.wait_ok();
    assert_eq!(masters(), [false, false, true, true, true, false]);
    assert!(!balas(&format!("check {seed}")).1.contains("masters are on"));
}

#[test]
fn restart_stops_when_a_stock_replica_has_lost_a_user() {
    let mut cluster = Cluster::start(&[Kind::Stock; 4], &["cluster-node-timeout 60000", "user gone on >old"]);
    cluster.form(3);
    cluster.nodes.iter().for_each(|node| assert_eq!(node.ask(&["ACL", "DELUSER", "gone"]), "1"));
    cluster.nodes.iter().for_each(|node| node.ok(&["ACL", "SETUSER", "shop", "on", ">secret"]));
    let line = format!("restart {} --allow-outage --command", cluster.nodes[0].address());
    let mut tool = Tool::start(command(&line).arg(ASK_TEST));
    assert_eq!([(); 2].map(|()| tool.restart_next(&mut cluster)), [Some(3), None]);
    assert_eq!(tool.code(), Some(1));
    cluster.nodes.iter().for_each(|node| node.ok(&["AUTH", "shop", "secret"]));
    assert!(cluster.nodes[3].call(&["AUTH", "gone", "old"]).is_error());
}
