//! `balas check-move --to`, `change unset` and `change delete-preserved-data`.

use balas_tests::output::{assert_output, text};
use balas_tests::sentinel::{Group, restart_as};
use balas_tests::server::{Kind, Server, run_ours};
use balas_tests::wait::{SOON, wait_until};
use std::fs;

const TARGETS: [(Kind, &str); 7] = [
    (Kind::Stock, "redis-7.2"),
    (Kind::Redis74, "redis-7.4"),
    (Kind::Redis8, "redis-8.8"),
    (Kind::Redis810, "redis-8.10"),
    (Kind::Redis812, "redis-8.12"),
    (Kind::Valkey9, "valkey-9.1"),
    (Kind::Valkey92, "valkey-9.2"),
];

#[rustfmt::skip]
const DIRECTIVES: &[&str] = &[
    "appendonly yes", "appendonly yes", "aof-use-rdb-preamble no", "maxmemory 50%", "io-threads auto", "replication-mode auto",
    "value-compression all", "shutdown-on-sigterm failover", "shutdown-on-sigint safe", "rdb-dialect redis-8.12",
    "rdb-dialect valkey-9", "rdb-dialect redis-7.4", "server-identity valkey", "primaryauth secret", "dynamic-hz yes",
    "notify-keyspace-events KEAoc", "notify-keyspace-events Egp", "rdbcompression lz4", "hash-max-listpack-entries 4",
    "commandlog-request-larger-than 1000", "availability-zone a", "bf-error-rate 0.1", "io-threads-do-reads yes",
    "maxclients-per-address 900", "log-format logfmt", "cluster-databases 4", "user plain on >p ~a* +@read",
    "user limited on >p +@all limit:connections=9", "user newer on >p +hexpire (+@array ~x)", "user some on >p db=0 +get",
    "role reader +get", "user json on >p +@json",
];

#[rustfmt::skip]
const WRITES: &[&str] = &[
    "SET s# v", "RPUSH l# a b", "ZADD z# 1 a", "SADD t# a b", "HSET h# f v", "XADD x# 1-1 f v;XGROUP CREATE x# g 0",
    "HSET h# f v g w;HEXPIRE h# 9999 FIELDS 1 f", "HSET h# f v;HEXPIRE h# 9999 FIELDS 1 f;HPERSIST h# FIELDS 1 f",
    "SADD t# a b;SEXPIRE t# 9999 MEMBERS 1 a", "ARSET a# 0 v", "ARSET a# 0 v;DEL a#", "JSON.SET j# $ 1", "BF.ADD b# a",
    "VADD v# VALUES 2 1 2 a", "TS.ADD ts# 1 1", "PHSET p# a FIELDS 1 f v", "SET s# v;BLESS SET s# NO-EVICT",
    "SET s# v;SET s# w IFEQ v", "SET s# v;SET s# w IFNE x", "SET s# ab;SET o# c;BITOP DIFF d# s# o#", "XADD x# KEEPREF * f v",
    "XADD x# IDMP p i * f v", "XADD x# * f LONG", "MSETEX 1 s# v EX 9999", "RPUSH l# a b;LMOVEM l# m# LEFT LEFT",
    "ZADD z# 1 a;ZUNIONSTORE u# 1 z# AGGREGATE COUNT", "SELECT 3;SET s# v", "FT.CREATE i# PREFIX 1 none SCHEMA f TEXT",
    "FUNCTION LOAD REPLACE LIBRARY", "CONFIG SET min-sync-replicas 0", "ACL SETUSER late on +delex;CONFIG REWRITE", "SAVE",
    "CONFIG RESETSTAT", "CONFIG REWRITE",
];

fn tool(server: &Server, line: &str) -> (Option<i32>, String) {
    text(run_ours(&Vec::from_iter(line.split(' ').chain([server.address().as_str()]))))
}

#[track_caller]
fn change(server: &Server, line: &str) {
    assert_output(tool(server, &format!("change {line} --yes")), 0, "done on");
}

fn write(server: &Server, lines: &str) {
    let mut client = server.client();
    for line in lines.split(';') {
        let words = line.split(' ').map(|word| match word {
            "LONG" => "x".repeat(16378),
            "LIBRARY" => {
                "#!lua name=lib\nredis.register_function('f', function() return server.call('PING') end)"
                    .into()
            }
            _ => word.to_owned(),
        });
        let reply = client.call(&Vec::from_iter(words));
        assert!(!reply.is_error(), "{line}: {reply}");
    }
}

fn rewrite_aof(server: &Server) {
    let is_idle =
        || server.info("aof_rewrite_in_progress") == "0" && server.info("aof_rewrite_scheduled") == "0";
    wait_until("no rewrite runs", SOON, is_idle);
    write(server, "CONFIG RESETSTAT;BGREWRITEAOF");
    wait_until("the rewrite ends", SOON, is_idle);
}

/// Does what a blocker says.
fn follow(server: &Server, blocker: &str) {
    let quoted = Vec::from_iter(blocker.split('\'').skip(1).step_by(2));
    if let Some((problem, keys)) =
        blocker.split_once(". Database ").filter(|_| !blocker.contains("rdb-dialect"))
    {
        let command = match () {
            () if problem.ends_with("HPERSIST") => "HPERSIST # FIELDS 1 f",
            () if problem.ends_with("SPERSIST") => "SPERSIST # MEMBERS 1 a",
            () if problem.ends_with("BLESS CLEAR") => "BLESS CLEAR # NO-EVICT",
            () => "DEL #",
        };
        return keys.split('\'').skip(1).step_by(2).for_each(|key| write(server, &command.replace('#', key)));
    }
    let advised = Vec::from_iter(quoted.iter().filter_map(|text| Some(text.split_once("balas change ")?.1)));
    match advised[..] {
        ["set-user"] => change(server, &format!("set-user {} on", quoted[1])),
        ["delete-role"] => change(server, &format!("delete-role {}", quoted[0])),
        ["load-library"] => _ = server.ask_line("FUNCTION DELETE lib"),
        [set, unset] => {
            change(server, set);
            wait_until("it has saved", SOON, || server.ask_line("SAVE") == "OK");
            change(server, unset);
        }
        [line] => change(server, line),
        _ if blocker.ends_with("FT.DROPINDEX") => write(server, &format!("FT.DROPINDEX {}", quoted[0])),
        _ if blocker.contains("BGREWRITEAOF") => rewrite_aof(server),
        _ if blocker.contains("CONFIG RESETSTAT") => write(server, "CONFIG RESETSTAT"),
        _ => panic!("no remedy: {blocker}"),
    }
}

fn roll_back(seed: u64, kind: Kind, name: &str) {
    let mut rng = fastrand::Rng::with_seed(seed);
    let count = rng.usize(..6);
    let directives =
        std::collections::BTreeSet::from_iter(rng.choose_multiple(DIRECTIVES.iter().copied(), count));
    let mut server = Server::start(Kind::Balas, &Vec::from_iter(directives));
    for (number, lines) in rng.choose_multiple(WRITES.iter(), 1 + seed as usize % 8).into_iter().enumerate() {
        println!("{name} {seed}: {lines}");
        write(&server, &lines.replace('#', &number.to_string()));
    }
    for round in 0.. {
        let (code, report) = tool(&server, &format!("check-move --to {name} --json"));
        println!("{name} {seed}: {report}");
        if code == Some(0) {
            break;
        }
        assert!(round < 25, "the remedies do not help");
        let report: serde_json::Value = serde_json::from_str(report.lines().next().unwrap()).unwrap();
        let blockers = report["blockers"].as_array().unwrap();
        follow(&server, blockers[rng.usize(..blockers.len())]["text"].as_str().unwrap());
    }
    let users = server.ask_line("ACL USERS");
    _ = server.try_call(&["SHUTDOWN", "SAVE"]);
    server.wait_for_exit();
    let before = server.dir.file("before.rdb");
    fs::copy(server.dir.join("dump.rdb"), &before).unwrap();
    server.restart_as(kind);
    assert_eq!(server.ask_line("ACL USERS"), users);
    let (code, report) = tool(&server, &format!("diff {before}"));
    assert_eq!(code, Some(0), "{report}");
}

/// `ROLLBACK_SEEDS` sets the number of seeds for each server.
#[test]
fn the_remedies_make_the_check_pass_and_then_the_rollback_works() {
    let seeds = std::env::var("ROLLBACK_SEEDS").map_or(5, |count| count.parse().unwrap());
    for (column, (kind, name)) in (0..).zip(TARGETS).filter(|(_, (kind, _))| kind.is_installed()) {
        (0..seeds).for_each(|seed| roll_back(1000 * column + seed, kind, name));
    }
}

#[test]
fn each_obstacle_is_named_with_its_place() {
    let mut server =
        Server::new(Kind::Balas, &["include more.conf", "aclfile users.acl", "rename-command hexpire x"]);
    fs::write(server.dir.join("more.conf"), "\u{feff}replication-mode auto\n").unwrap();
    fs::write(server.dir.join("users.acl"), "# Users\nuser app on >hidden +hpersist\n").unwrap();
    server.restart_with(&["auth-delay-max 0"]);
    write(&server, "SELECT 2;HSETEX a EX 999 FIELDS 1 f v;HSETEX b EX 999 FIELDS 1 f v;JSON.SET j $ 1");
    let output = tool(&server, "check-move --to redis-7.2");
    for expected in [
        "does not accept replication-mode: remove it from more.conf",
        "more.conf has a byte order mark",
        "users.acl has comments",
        "does not accept auth-delay-max: remove it from the command line",
        "does not accept 'rename-command hexpire'",
        "'+hpersist' for the user 'app'",
        "HSETEX is in use",
        "HPERSIST. Database 2 has 2 keys: 'a', 'b'",
        "pass --with-module ReJSON",
    ] {
        assert_output(output.clone(), 1, expected);
    }
    assert!(!output.1.contains("hidden"), "{}", output.1);
    assert!(!tool(&server, "check-move --to redis-7.2 --with-module rejson").1.contains("JSON"));
    assert_output(tool(&server, "check-move --to redis-6"), 1, "redis-7.2");
    assert_output(tool(&server, "change unset replication-mode --yes"), 1, "more.conf");
    assert_output(tool(&server, "change unset auth-delay-max --yes"), 1, "command line");
}

#[test]
fn the_configuration_must_load_the_current_data() {
    let server = Server::start(Kind::Balas, &["enable-protected-configs yes"]);
    let check = || tool(&server, "check-move --to redis-7.2");
    write(&server, "FT._LIST");
    assert_output(check(), 0, "Nothing blocks");
    write(&server, "CONFIG SET dbfilename other.rdb");
    assert_output(check(), 1, "another dbfilename");
    server.add_directives(&["appendonly yes", "loadmodule /gone/rejson.so"]);
    assert_output(check(), 1, "this server writes no AOF");
    assert_output(check(), 1, "would load /gone/rejson.so");
}

#[test]
fn a_stock_node_passes_only_if_it_runs_the_target() {
    let server = Server::start(Kind::Valkey9, &[]);
    assert_output(tool(&server, "check-move --to valkey-9.1"), 0, "Nothing blocks");
    assert_output(tool(&server, "check-move --to redis-7.2"), 1, "NOT CHECKED: it runs Valkey 9.1");
}

#[test]
fn sentinels_are_checked_too() {
    let mut group = Group::start(&[Kind::Balas; 2], &[Kind::Balas], &["crash-detection no"]);
    let sentinel = &mut group.sentinels[0];
    assert_output(
        tool(sentinel, "check-move --to redis-7.2"),
        1,
        "does not accept 'sentinel crash-detection'",
    );
    write(sentinel, &format!("SENTINEL SET {} crash-detection yes", balas_tests::sentinel::MASTER));
    assert_output(tool(sentinel, "check-move --to redis-7.2"), 0, "Nothing blocks");
    if Kind::Stock.is_installed() {
        restart_as(sentinel, Kind::Stock);
    }
}

#[test]
fn unset_restores_the_default_and_removes_the_line() {
    let server = Server::start(Kind::Balas, &["timeout 77", "cluster-databases 2", "databases 4"]);
    let conf = || fs::read_to_string(server.dir.join("redis.conf")).unwrap();
    change(&server, "unset timeout");
    assert!(server.client().config("timeout") == "0" && !conf().contains("timeout"), "{}", conf());
    change(&server, "set timeout 5");
    assert!(conf().contains("timeout 5"), "{}", conf());
    assert_output(
        tool(&server, "change unset cluster-databases --yes"),
        0,
        "keeps its value until it restarts",
    );
    assert!(!conf().contains("cluster-databases"), "{}", conf());
    for (name, reason) in
        [("databases", "edit the file"), ("appendonly", "set a value"), ("group-name", "Go back")]
    {
        assert_output(tool(&server, &format!("change unset {name} --yes")), 1, reason);
    }
    assert!(server.ask_line("CONFIG UNSET dbfilename").contains("protected"));
}

#[test]
fn preserved_data_is_deleted_only_after_confirmation() {
    let mut server = Server::new(Kind::Balas, &[]);
    let [unique, marked] =
        ["", ".1"].map(|suffix| server.dir.join(format!("replaced-data-{}{suffix}", server.port)));
    for set in [&unique, &marked] {
        fs::create_dir(set).unwrap();
        fs::write(set.join("dump.rdb"), "data").unwrap();
    }
    server.restart();
    fs::write(marked.join("this-backup-is-right"), "").unwrap();
    let (code, listing) = tool(&server, "change delete-preserved-data");
    assert!(code != Some(0) && listing.contains("may be the only copy") && unique.exists(), "{listing}");
    assert_output(tool(&server, "change delete-preserved-data --yes"), 0, "marked for restoring");
    assert!(!unique.exists() && marked.exists());
    assert_output(tool(&server, "change delete-preserved-data"), 0, "No server has preserved data to delete");
}
