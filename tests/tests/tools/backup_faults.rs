//! Backups, restores and prunes while the store, the server or the tool fails.

use super::backup::Tool;
use super::manager::balas;
use super::mock_store::{MockStore, STALL, object_lock, refusal, response, run, tool};
use balas_tests::dir::TempDir;
use balas_tests::operate::wait_for;
use balas_tests::output::assert_output;
use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, wait_until};
use std::collections::BTreeSet;
use std::sync::mpsc;

/// Gets the head of a request and a function that carries it out, and returns the reply.
type Answer = fn(&str, &dyn Fn() -> Vec<u8>) -> Vec<u8>;

const HEALTHY: Answer = |_, work| work();

/// Runs commands that send each kind of request.
fn use_store(store: &MockStore, port: u16, timeout: &str) {
    let server = Server::start(Kind::Balas, &["rdbcompression no"]);
    let (node, value) = (server.address(), "<Error><Code>SlowDown</Code></Error>");
    let run = |line: &str| run(tool(port, line).env("AWS_TIMEOUT", timeout));
    server.ok(&["SET", "key", value]);
    let backup = format!("backup {node} s3://backups/all --dated");
    assert_output(run(&backup), 0, "Saved 1 key");
    server.ok(&["FLUSHALL"]);
    assert_output(run(&format!("{backup} --keep 1")), 0, "before data loss");
    assert_output(run(&format!("restore s3://backups/all {node} --latest")), 0, "is complete");
    assert_eq!(server.ask_line("GET key"), value);
    assert_output(
        run("backup s3://backups/all --release --prune --keep 1"),
        0,
        "Deleted 1 backup and kept 1",
    );
    assert_eq!(store.keys().len(), 3, "{:?}", store.keys());
}

/// Lets the first attempt of each request fail.
fn inject(fault: Answer) {
    let (store, mut failed) = (MockStore::default(), BTreeSet::new());
    let port = store.port(move |head, work| {
        let request = head.lines().next().unwrap().to_owned();
        if !failed.remove(&request) && failed.insert(request) { fault(head, work) } else { work() }
    });
    use_store(&store, port, "45s");
}

#[test]
fn each_request_outlasts_each_passing_fault() {
    let faults: [(&str, Answer); 9] = [
        ("busy", |_, _| refusal(503, "SlowDown")),
        ("throttled", |_, _| response(429, "")),
        // A reply to HEAD has no body for the code.
        ("timeout", |head, _| refusal(if head.starts_with("HEAD") { 408 } else { 400 }, "RequestTimeout")),
        ("late error", |head, _| refusal(if head.starts_with("HEAD") { 500 } else { 200 }, "InternalError")),
        ("no HTTP", |_, _| b"noise\r\n\r\n".into()),
        ("lost request", |_, _| Vec::new()),
        ("lost reply", |_, work| work()[..0].into()),
        ("cut reply", |_, work| work().split_last_chunk::<4>().unwrap().0.into()),
        ("gateway", |_, work| {
            work();
            response(504, "<html>")
        }),
    ];
    std::thread::scope(|scope| {
        for (name, fault) in faults {
            std::thread::Builder::new().name(name.into()).spawn_scoped(scope, move || inject(fault)).unwrap();
        }
    });
}

#[test]
fn each_kind_of_request_outlasts_a_stall() {
    let (store, mut seen) = (MockStore::default(), BTreeSet::new());
    let port = store.port(move |head, work| {
        let kind = ["uploadId", "list-type", "if-none-match"].map(|word| head.contains(word));
        if seen.insert((head[..4].to_owned(), kind)) { STALL.into() } else { work() }
    });
    use_store(&store, port, "500ms");
}

#[test]
fn stores_with_other_features_need_no_options() {
    let stores: [Answer; 3] = [
        |head, work| object_lock(head).unwrap_or_else(work),
        |head, work| if head.contains("x-amz-checksum") { refusal(400, "InvalidArgument") } else { work() },
        |head, work| if head.contains("if-none-match") { refusal(501, "NotImplemented") } else { work() },
    ];
    for answer in stores {
        let store = MockStore::default();
        use_store(&store, store.port(answer), "45s");
    }
}

#[test]
fn a_refusal_is_not_repeated_and_a_lasting_fault_ends_the_command() {
    for (status, code, wait_s) in [(403, "AccessDenied", 100_000), (503, "SlowDown", 1)] {
        let port = MockStore::default().port(move |_, _| refusal(status, code));
        assert_output(run(&mut tool(port, &format!("backup --list s3://backups --wait {wait_s}"))), 1, code);
    }
}

/// Starts a command, and returns when the store has left a request with `word` unanswered.
fn stalled_at(store: &MockStore, word: &'static str, line: &str) -> Tool {
    let (sender, stalls) = mpsc::channel();
    let port = store.port(move |head, work| {
        if !head.contains(word) {
            return work();
        }
        let _ = sender.send(());
        STALL.into()
    });
    let tool = Tool::spawn(tool(port, line));
    stalls.recv_timeout(SOON).expect("the request is sent");
    tool
}

#[test]
fn sigterm_leaves_no_upload_and_no_file() {
    let (store, server, dir) = (MockStore::default(), Server::start(Kind::Balas, &[]), TempDir::new());
    server.ok(&["SET", "key", "1"]);
    let tool = stalled_at(&store, "partNumber", &format!("backup {} s3://backups/a", server.address()));
    assert_eq!(store.uploads(), 1);
    tool.signal("TERM");
    assert_output(tool.finish(), 1, "interrupted");
    assert_eq!((store.uploads(), store.keys().len()), (0, 0));

    wait_for(&server, "rdb_bgsave_in_progress", "0");
    server.ok(&["CONFIG", "SET", "rdb-key-save-delay", "600000000"]);
    let tool = Tool::start(&format!("backup {} {} --dated", server.address(), dir.display()));
    wait_for(&server, "rdb_bgsave_in_progress", "1");
    tool.signal("TERM");
    assert_output(tool.finish(), 1, "interrupted");
    assert_eq!(dir.read_dir().unwrap().count(), 0);
}

/// The first deletion is in progress when the signal arrives. If the second one begins, it hangs.
#[test]
fn sigterm_ends_pruning_after_the_current_backup_and_the_next_run_finishes() {
    let (store, server) = (MockStore::default(), Server::start(Kind::Balas, &[]));
    let healthy = store.port(HEALTHY);
    let must = |line: &str, expected| assert_output(run(&mut tool(healthy, line)), 0, expected);
    for name in ["a", "b", "c"] {
        must(&format!("backup {} s3://backups/{name}", server.address()), "Saved");
    }
    let ((announce, deletions), (release, held)) = (mpsc::channel(), mpsc::channel::<()>());
    let port = store.port(move |head, work| {
        if head.starts_with("DELETE /backups/a/") {
            let _ = (announce.send(()), held.recv());
        }
        if head.starts_with("DELETE /backups/b/") { STALL.into() } else { work() }
    });
    let prune = "backup prune s3://backups --keep 1";
    let pruning = Tool::spawn(tool(port, prune));
    deletions.recv_timeout(SOON).expect("the first deletion begins");
    pruning.signal("TERM");
    drop(release);
    let (code, output) = pruning.finish();
    assert!(
        code.is_none() && output.contains("Interrupted. Some old backups may remain"),
        "{code:?}: {output}"
    );
    assert!(!store.keys().iter().any(|key| key.starts_with("a/")), "{:?}", store.keys());
    must(prune, "Deleted 1 backup and kept 1");
}

#[test]
fn sigterm_ends_pruning_although_a_deletion_hangs() {
    let (store, server) = (MockStore::default(), Server::start(Kind::Balas, &[]));
    for name in ["a", "b"] {
        let backup = format!("backup {} s3://backups/{name}", server.address());
        assert_output(run(&mut tool(store.port(HEALTHY), &backup)), 0, "Saved");
    }
    let pruning = stalled_at(&store, "DELETE", "backup prune s3://backups --keep 1");
    pruning.signal("TERM");
    let (code, output) = pruning.finish();
    assert!(
        code.is_none() && output.contains("Interrupted. Some old backups may remain"),
        "{code:?}: {output}"
    );
}

#[test]
fn a_backup_that_was_killed_before_its_last_rename_can_be_repeated() {
    let (server, dir) = (Server::start(Kind::Balas, &[]), TempDir::new());
    let line = format!("backup {} {}", server.address(), dir.display());
    assert_output(balas(&line), 0, "Saved");
    std::fs::rename(dir.join("manifest.json"), dir.join("manifest.json.partial")).unwrap();
    assert_output(balas(&line), 0, "Saved");
    std::fs::remove_file(dir.join("manifest.json")).unwrap();
    assert_output(balas(&line), 1, "already has shard-1.rdb");
}

#[test]
fn pruning_spares_the_source_of_a_running_or_unfinished_restore() {
    let (store, server) = (MockStore::default(), Server::start(Kind::Balas, &[]));
    let (port, node) = (store.port(HEALTHY), server.address());
    let must = |line: &str, expected| assert_output(run(&mut tool(port, line)), 0, expected);
    server.ok(&["SET", "key", "1"]);
    must(&format!("backup {node} s3://backups/old"), "Saved");
    must(&format!("backup {node} s3://backups/new"), "Saved");
    let (restore, prune) =
        (format!("restore s3://backups/old {node} --replace"), "backup s3://backups --prune --keep 1");
    let read_only =
        store.port(|head, work| if head.starts_with("PUT") { refusal(403, "Denied") } else { work() });
    assert_output(run(&mut tool(read_only, &restore)), 0, "Do not prune this backup");

    let running = stalled_at(&store, "GET /backups/old/shard", &restore);
    must(prune, "Deleted 0 backups");
    drop(running);
    assert_output(run(&mut tool(port, &restore.replace(" --replace", ""))), 1, "the target has 1 key");
    must(prune, "old is the source of an unfinished restore");
    must(&restore, "is complete");
    server.ok(&["ACL", "SETUSER", "default", "-flushall", "-unlink"]);
    assert_output(run(&mut tool(port, &restore)), 1, "The restore is unfinished");
    server.ok(&["ACL", "SETUSER", "default", "+@all"]);
    must(prune, "old is the source of an unfinished restore");
    must(&restore, "is complete");
    assert_output(run(&mut tool(port, &restore.replace(" --replace", ""))), 1, "the target has 1 key");
    must(prune, "Deleted 1 backup");
    assert_eq!(store.keys().len(), 2);
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Victim {
    Tool,
    Server,
    Store,
}

/// Runs a command, and kills the victim when the store has carried out `requests` of its requests.
fn kill_during(line: &str, requests: usize, victim: Victim, store: &MockStore, server: &mut Server) {
    let ((reach, reached), (resume, resumed), mut seen) = (mpsc::channel(), mpsc::channel::<()>(), 0);
    let port = store.port(move |_, work| {
        seen += 1;
        let reply = if seen <= requests || victim == Victim::Server { work() } else { Vec::new() };
        if seen == requests && reach.send(()).is_ok() {
            let _ = resumed.recv();
        }
        if seen < requests || victim == Victim::Server { reply } else { Vec::new() }
    });
    let mut tool = Tool::spawn(tool(port, &format!("{line} --wait 0")));
    wait_until("the request is sent", SOON, || reached.try_recv().is_ok() || tool.has_ended());
    match victim {
        Victim::Tool => return drop(tool),
        Victim::Server => server.kill(),
        Victim::Store => {}
    }
    drop(resume);
    let (code, output) = tool.finish();
    assert!(matches!(code, Some(0 | 1)), "{output}");
}

/// `BALAS_KILL_SEED` and `BALAS_KILL_ROUNDS` choose other runs. Nine rounds have each victim with each command.
#[test]
fn after_any_kill_a_good_backup_remains_and_the_same_command_finishes() {
    let number = |name, default| std::env::var(name).map_or(default, |text| text.parse::<usize>().unwrap());
    let seed = number("BALAS_KILL_SEED", 1);
    let (mut rng, store) = (fastrand::Rng::with_seed(seed as u64), MockStore::default());
    // The server comes back empty, and its keys nearly fill it.
    let mut server = Server::start(
        Kind::Balas,
        &["save \"\"", "maxmemory-policy allkeys-lru", "enable-debug-command yes"],
    );
    let fill = |server: &Server| server.ok(&["DEBUG", "POPULATE", "60", "key", "100000"]);
    fill(&server);
    let limit = format!("maxmemory {}", server.info_number("used_memory") + 2_000_000);
    server.restart_with(&[&limit]);
    fill(&server);
    let state = |server: &Server| {
        let settings = server.call(&["CONFIG", "GET", "*"]).texts();
        (server.ask_line("DEBUG DIGEST"), BTreeSet::from_iter(settings.chunks(2).map(|pair| pair.join(" "))))
    };
    let (expected, port, node) = (state(&server), store.port(HEALTHY), server.address());
    let must = |line: &str, expected| assert_output(run(&mut tool(port, line)), 0, expected);
    for round in 0..number("BALAS_KILL_ROUNDS", 9) {
        let url = format!("s3://backups/{round}");
        let (backup, restore) =
            (format!("backup {node} {url} --dated"), format!("restore {url} {node} --latest --replace"));
        let commands = [
            (format!("{backup} --keep 1"), 26),
            (restore.clone(), 18),
            (format!("backup {url} --prune --keep 1"), 10),
        ];
        let (line, requests_max) = &commands[round % 3];
        let (victim, requests) =
            ([Victim::Tool, Victim::Server, Victim::Store][round / 3 % 3], rng.usize(1..=*requests_max));
        println!("seed {seed}, round {round}: {victim:?} at request {requests} of {line}");
        (0..2).for_each(|_| must(&backup, "Saved 60 keys"));
        kill_during(line, requests, victim, &store, &mut server);
        if victim == Victim::Server {
            server.restart_with(&[&limit]);
        }
        must(&format!("backup --verify --latest {url}"), "intact: 60 keys");
        must(line, "");
        if victim == Victim::Server {
            must(&restore, "is complete");
        }
        let (digest, settings) = state(&server);
        assert_eq!((&digest, settings.difference(&expected.1).next()), (&expected.0, None));
        assert!(!store.keys().concat().contains("in-use"));
    }
}
