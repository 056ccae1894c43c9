//! Directories with several backups, the metric of the last backup, and restores into another database.

use super::backup::formed;
use super::manager::balas;
use balas_tests::dir::TempDir;
use balas_tests::http;
use balas_tests::output::assert_output;
use balas_tests::server::{Kind, Server};
use std::fs;
use std::path::Path;

const DAY_MS: i64 = 86_400_000;

fn names_in(directory: &Path) -> String {
    let names =
        fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
    let mut names: Vec<String> = names.collect();
    names.sort();
    names.join(" ")
}

/// Returns the series that `--list` shows for a backup.
fn series_of(directory: &Path, name: &str) -> String {
    let (_, table) = balas(&format!("backup --list {}", directory.display()));
    let row = table.lines().find(|row| row.split_whitespace().next() == Some(name)).expect(&table);
    row.split_whitespace().next_back().unwrap().to_owned()
}

/// Makes a backup that seems to be so many days old.
fn save(server: &Server, directory: &str, days: i64) {
    assert_output(balas(&format!("backup {} {directory}", server.address())), 0, "Saved");
    let path = format!("{directory}/manifest.json");
    let mut manifest: serde_json::Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
    manifest["created_unix_ms"] = (manifest["created_unix_ms"].as_i64().unwrap() - days * DAY_MS).into();
    fs::write(path, manifest.to_string()).unwrap();
}

#[test]
fn pruning_deletes_only_named_files_and_never_the_last_complete_backup() {
    let ([server, other], dir) = ([(); 2].map(|()| Server::start(Kind::Balas, &[])), TempDir::new());
    for (name, days) in [("a", 9), ("b", 8), ("c", 7), ("d", 5), ("e", 3), ("cut", 2), ("unfinished", 1)] {
        save(&server, &dir.file(name), days);
    }
    save(&other, &dir.file("other"), 20);
    // As after an interrupted pruning.
    fs::remove_file(dir.join("a/shard-1.rdb")).unwrap();
    // The lease of a killed restore has expired.
    fs::write(dir.join("c/in-use-ab-1000"), "").unwrap();
    fs::write(dir.join("b/notes"), "mine").unwrap();
    fs::write(dir.join("cut/shard-1.rdb"), "REDIS").unwrap();
    fs::remove_file(dir.join("unfinished/manifest.json")).unwrap();
    std::os::unix::fs::symlink("e", dir.join("link")).unwrap();
    let run = |options: &str| balas(&format!("backup {} {options}", dir.display()));
    assert_output(run("--list"), 0, "has 5 backups");
    assert_output(
        run(&format!("--verify --latest --series {}", series_of(&dir, "e"))),
        0,
        &format!("The latest backup is {}.", dir.file("e")),
    );
    save(&server, &dir.file("future"), -9);

    for wrong in ["--prune", "--prune --keep 0", "--prune --keep-for 7", "--list --keep 1"] {
        assert_output(run(wrong), 1, "--keep");
    }
    assert_output(
        run(&format!("-p {} --dated --keep 1 --dry-run", server.port)),
        1,
        "--dry-run requires --prune",
    );
    assert_output(run("--prune --keep 1 --dry-run"), 0, "Deletes d, a backup of");
    for (options, left) in [
        ("--keep 1 --keep-for 10d", "a b c cut d e"),
        ("--keep 3 --keep-for 1d", "b c cut d e"),
        ("--keep-for 6d", "b cut d e"),
        ("--keep-for 1s", "b cut e"),
    ] {
        assert_output(run(&format!("--prune {options}")), 0, "Deleted");
        assert_eq!(names_in(&dir), format!("{left} future link other unfinished"), "{options}");
    }
    assert_eq!(["b", "unfinished"].map(|name| names_in(&dir.join(name))), ["notes", "shard-1.rdb"]);
}

#[test]
fn the_backup_of_one_shard_does_not_count_for_its_cluster() {
    let (cluster, dir) = (formed(Kind::Balas, 3), TempDir::new());
    let run = |node: usize, options: &str| {
        balas(&format!(
            "backup {} {} --dated --keep 1 {options}",
            cluster.nodes[node].address(),
            dir.display()
        ))
    };
    assert_output(run(0, "--only-node"), 0, "Deleted 0 backups and kept 1");
    assert!(!cluster.nodes[0].ask(&["INFO"]).contains("last_backup_time"));
    assert_output(run(1, "--one-by-one"), 0, "Deleted 1 backup and kept 1");
    assert!(cluster.nodes.iter().all(|node| node.info_number("last_backup_time") > 0));
    assert_output(run(1, "--only-node"), 0, "Deleted 0 backups and kept 2");
    let restore = format!("restore {} {} --latest", dir.display(), cluster.nodes[0].address());
    assert_output(balas(&restore), 1, "--latest could refer to any of these");
}

#[test]
fn only_a_complete_backup_sets_the_time_of_the_last_one() {
    let (server, dir) = (Server::start(Kind::Balas, &[]), TempDir::new());
    let run = |name: &str| balas(&format!("backup {} {} --dated", server.address(), dir.file(name)));
    fs::write(dir.join("file"), "").unwrap();
    assert_output(run("file"), 1, "cannot write to");
    assert_eq!(server.info("last_backup_time"), "0");
    assert_output(run("series"), 0, "Saved");
    let time = server.info_number("last_backup_time");
    assert_output(run("file"), 1, "cannot write to");
    let metrics = http::get(http::open_port(&server), "/metrics").body;
    assert!(
        time > 0 && metrics.contains(&format!("balas_last_backup_timestamp_seconds {time}\n")),
        "{metrics}"
    );
    server.ok(&["REPLCONF", "backup-time", &i64::MAX.to_string()]);
    assert!(server.info_number("last_backup_time") < time + 3600);
}

#[test]
fn a_restore_maps_one_database_to_another() {
    let (server, dir) = (Server::start(Kind::Balas, &[]), TempDir::new());
    let ask = |db: u8, line: &str| {
        let mut client = server.client();
        client.call_line(&format!("SELECT {db}"));
        client.call_line(line).to_string()
    };
    ask(0, "FT.CREATE index SCHEMA name TAG");
    for db in [0, 3, 5] {
        ask(db, &format!("MSET key {db} only-{db} 1"));
    }
    save(&server, &dir.file("b"), 0);
    let restore =
        |target: &str, options: &str| balas(&format!("restore {} {target} {options}", dir.file("b")));
    let own = server.address();
    assert_output(restore(&own, "--map-db 3:5"), 1, "the target has 2 keys");
    assert_output(restore(&own, "--map-db 4:5 --replace"), 1, "no keys in database 4");
    assert_output(restore(&own, "--map-db 3:99"), 1, "database 99");
    assert_output(restore(&format!("redis://{own}/1"), "--map-db 3:2"), 1, "the URL selects database 1");
    assert_output(restore(&own, "--map-db 3:5 --replace"), 0, "Restored 2 keys");
    assert_output(restore(&own, "--map-db 0:7"), 0, "Restored 2 keys");
    assert_eq!([0, 3, 5, 7].map(|db| ask(db, "GET key")), ["0", "3", "3", "0"]);
    assert_eq!([0, 3, 5, 7].map(|db| ask(db, "DBSIZE")), ["2"; 4]);

    let cluster = formed(Kind::Balas, 3);
    assert_output(restore(&cluster.nodes[0].address(), "--map-db 3:0"), 0, "The target has 2 keys");
    let owner = &cluster.nodes[cluster.owner_of("key")];
    assert_eq!(owner.ask_line("GET key"), "3");
    assert!(owner.call(&["FT._LIST"]).items().is_empty());
}

#[test]
fn the_loopback_addresses_of_two_machines_are_two_deployments() {
    let (mut server, dir) = (Server::start(Kind::Balas, &[]), TempDir::new());
    let prune = format!("backup {} {} --dated --keep 1", server.address(), dir.file("series"));
    save(&server, &dir.file("series/other"), 0);
    let path = dir.file("series/other/manifest.json");
    let text = fs::read_to_string(&path).unwrap();
    fs::write(&path, text.replace(r#""machine":""#, r#""machine":"other-"#)).unwrap();
    for expected in ["Deleted 0 backups and kept 1", "Deleted 1 backup and kept 1"] {
        server.restart();
        assert_output(balas(&prune), 0, expected);
        assert!(Path::new(&path).exists());
    }
}

#[test]
fn the_backup_from_before_a_collapse_stays_until_it_is_released() {
    let (server, dir) = (Server::start(Kind::Balas, &["enable-debug-command yes"]), TempDir::new());
    let (node, directory) = (server.address(), dir.display());
    let backup = |series| balas(&format!("backup {node} {directory} --dated --keep 1 --series {series}"));
    let restore = |options| balas(&format!("restore {directory} {node} --latest --replace{options}"));
    server.ok(&["DEBUG", "POPULATE", "100"]);
    save(&server, &dir.file("good"), 0);
    server.ok(&["FLUSHALL"]);
    (0..2).for_each(|_| assert_output(backup("shop"), 0, "good is the last backup taken before data loss"));
    assert_output(restore(""), 0, "Restored 100 keys");
    (0..2).for_each(|_| assert_output(backup("shop"), 0, "Deleted 1 backup and kept 2"));
    assert_output(restore(""), 1, "good is the last backup taken before data loss");
    let (code, text) = balas(&format!("backup --verify --latest {directory}"));
    assert_eq!((code, text.matches("intact: 100 keys").count()), (Some(0), 2), "{text}");
    assert_output(balas(&format!("backup --release {directory}")), 0, "Released 1 backup");
    assert_output(backup("shop"), 0, "Deleted 2 backups and kept 1");

    server.ok(&["SET", "more", "1"]);
    assert_output(backup("drill"), 0, "Deleted 0 backups");
    assert_output(restore(""), 1, "choose with --series");
    assert_output(restore(" --series other"), 1, "It has: drill, shop");
    assert_output(restore(" --series shop"), 0, "Restored 100 keys");
}
