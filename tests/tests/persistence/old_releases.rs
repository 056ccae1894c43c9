//! Folders that earlier builds have written must open whole, and their commands and directives must still exist.
//!
//! `tests/old_releases/make` has written the directories. The expected data is what stock Redis has after the same writes.

use super::current_file::is_in_a_file;
use balas_tests::cluster::Cluster;
use balas_tests::dataset::{Dataset, assert_same, cluster_dataset, dataset};
use balas_tests::dir::TempDir;
use balas_tests::output::{assert_output, text};
use balas_tests::resp::Client;
use balas_tests::sentinel;
use balas_tests::server::{BUS_PORT_OFFSET, Kind, Server, free_port, run_ours};
use balas_tests::wait::{SOON, wait_until};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

fn fixtures() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/old_releases")
}

/// The file or directory with this name of each build that has it. Older builds lack some features.
fn of_all_builds(name: &str) -> Vec<PathBuf> {
    let builds = fs::read_dir(fixtures()).expect("the fixtures").map(|entry| entry.expect("an entry").path());
    let found: Vec<PathBuf> = builds.map(|build| build.join(name)).filter(|path| path.exists()).collect();
    assert!(!found.is_empty(), "no build has {name}");
    found
}

fn read(path: impl AsRef<Path>) -> String {
    let path = path.as_ref();
    fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

fn copy_dir(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("a new folder");
    for entry in fs::read_dir(from).expect("a folder").map(|entry| entry.expect("an entry")) {
        let target = to.join(entry.file_name());
        if entry.path().is_dir() {
            copy_dir(&entry.path(), &target);
        } else {
            fs::copy(entry.path(), target).expect("copied");
        }
    }
}

/// Returns a server with a copy of a directory and a free port. It is not started.
fn server_with(dir: &Path, conf: &str) -> Server {
    let server = Server::new(Kind::Balas, &[]);
    copy_dir(dir, &server.dir);
    let text = format!("{}port {}\n", read(dir.join(conf)), server.port);
    fs::write(server.dir.join("redis.conf"), text).expect("written");
    server
}

fn replace_in(file: &Path, old: &str, new: &str) {
    let text = read(file);
    assert!(text.contains(old), "{} does not contain {old}", file.display());
    fs::write(file, text.replace(old, new)).expect("written");
}

/// The keys of stock Redis after `writes.txt`.
fn expected_keys() -> Dataset {
    let stock = Server::start(Kind::Stock, &[]);
    let mut client = stock.client();
    for line in read(fixtures().join("writes.txt")).lines() {
        assert!(!client.call_line(line).is_error(), "{line}");
    }
    dataset(&mut client)
}

/// Checks what [`dataset`] does not read: the consumer group, and the hash `session` with a field that expires.
fn assert_groups_and_field_expiry(client: &mut Client) {
    let pending = client.call_line("XPENDING stream workers - + 10");
    let [entry] = pending.items() else { panic!("pending entries: {pending:?}") };
    assert_eq!(entry.texts()[..2], ["1-1", "ada"]);
    assert_eq!(
        client.call_line("XINFO GROUPS stream").items()[0].texts()[6..8],
        ["last-delivered-id", "1-1"]
    );
    assert_eq!(client.call_line("HMGET session token name").texts(), ["x", "ada"]);
    assert_eq!(client.call_line("HPEXPIRETIME session FIELDS 2 token name").texts(), ["7258118400002", "-1"]);
}

fn assert_server_data(what: &str, server: &Server, expected: &Dataset) {
    let mut client = server.client();
    for db in ["0", "1"] {
        client.ok(&["SELECT", db]);
        let mut found = dataset(&mut client);
        found.remove("session");
        assert_same(&format!("{what}, database {db}"), expected, &found);
        assert_groups_and_field_expiry(&mut client);
        assert_eq!(client.ask(&["FCALL", &format!("function{db}"), "0"]), db, "{what}");
    }
}

#[test]
fn an_old_dump_has_all_data() {
    let expected = expected_keys();
    for dir in of_all_builds("server") {
        let mut server = server_with(&dir, "redis.conf");
        server.restart_with(&["appendonly no"]);
        assert_server_data(&dir.display().to_string(), &server, &expected);
    }
}

#[test]
fn an_old_aof_has_all_data_and_can_be_continued() {
    let expected = expected_keys();
    for dir in of_all_builds("server") {
        let mut server = server_with(&dir, "redis.conf");
        fs::remove_file(server.dir.join("dump.rdb")).expect("a dump");
        server.restart();
        let mut client = server.client();
        client.ok(&["SELECT", "2"]);
        client.ok(&["SET", "new", "text"]);
        assert_eq!(client.call_line("WAITAOF 1 0 0").texts(), ["1", "0"]);
        server.kill();
        server.restart();
        assert_server_data(&dir.display().to_string(), &server, &expected);
        assert!(server.info("db2").starts_with("keys=1,"));
    }
}

#[test]
fn an_old_rewritten_configuration_and_acl_file_have_the_same_meaning() {
    for dir in of_all_builds("server") {
        let mut server = server_with(&dir, "redis.conf");
        server.restart();
        let mut client = server.client();
        for (name, value) in [
            ("appendonly", "yes"),
            ("list-max-listpack-size", "4"),
            ("maxmemory", "104857600"),
            ("maxmemory-policy", "allkeys-lfu"),
            ("save", "60 5"),
            ("masterauth", "two words"),
            ("notify-keyspace-events", "xE"),
        ] {
            assert_eq!(client.config(name), value, "{name} of {}", dir.display());
        }
        assert!(client.ask(&["AUTH", "reader", "wrong"]).starts_with("-WRONGPASS"));
        client.ok(&["AUTH", "reader", "secret"]);
        assert_eq!(client.ask(&["GET", "string"]), "text");
        assert_eq!(client.ask(&["INCR", "counter"]), "43");
        for denied in ["GET counter", "INCR string", "DEL string"] {
            assert!(client.call_line(denied).to_string().starts_with("-NOPERM"), "{denied}");
        }
    }
}

/// The ports of the nodes in the fixtures: two masters, and a replica of the first.
const CLUSTER_PORTS: [u16; 3] = [7000, 7001, 7002];

/// Starts the nodes of an old cluster on free ports.
fn start_cluster(dir: &Path) -> Cluster {
    let address = |port: u16| format!(":{port}@{}", port + BUS_PORT_OFFSET);
    let mut nodes = CLUSTER_PORTS.map(|port| server_with(&dir.join(port.to_string()), "redis.conf"));
    for node in &nodes {
        for (old, new) in CLUSTER_PORTS.iter().zip(&nodes) {
            replace_in(&node.dir.join("nodes.conf"), &address(*old), &address(new.port));
        }
    }
    nodes.iter_mut().for_each(Server::launch);
    nodes.iter_mut().for_each(Server::wait_until_ready);
    Cluster { nodes: nodes.into() }
}

#[test]
fn an_old_cluster_keeps_its_ids_keys_slots_and_data() {
    let expected = expected_keys();
    for dir in of_all_builds("cluster") {
        let cluster = start_cluster(&dir);
        cluster.wait_ok();
        for (port, node) in CLUSTER_PORTS.iter().zip(&cluster.nodes) {
            let old = dir.join(port.to_string());
            let old_nodes = read(old.join("nodes.conf"));
            let myself = old_nodes.lines().find(|line| line.contains("myself")).expect("its own line");
            assert_eq!(node.id(), myself[..40]);
            if old.join("nodes.conf.keys").exists() {
                wait_until("all links are authenticated", SOON, || {
                    node.info("bus_links") == "4" && node.info("bus_links_unauthenticated") == "0"
                });
                assert_eq!(read(node.dir.join("nodes.conf.keys")), read(old.join("nodes.conf.keys")));
            }
        }
        let [first, second, replica] = &cluster.nodes[..] else { unreachable!() };
        for (master, slots) in [(first, "0-8191"), (second, "8192-16383")] {
            let nodes = master.ask(&["CLUSTER", "NODES"]);
            assert!(nodes.lines().any(|line| line.contains("myself") && line.ends_with(slots)), "{nodes}");
        }
        assert_same(&dir.display().to_string(), &expected, &cluster_dataset(&cluster));
        replica.wait_until_in_sync(first);
        assert_same("the replica", &dataset(&mut first.client()), &dataset(&mut replica.client()));
    }
}

#[test]
fn an_old_sentinel_keeps_its_id_its_epoch_and_what_it_knows() {
    for dir in of_all_builds("sentinel") {
        let mut server = server_with(&dir, "sentinel.conf");
        let [master, replica, other] = [6380, 6379, 26380].map(|old| {
            let new = free_port().to_string();
            let file = server.dir.join("redis.conf");
            replace_in(&file, &format!("127.0.0.1 {old}"), &format!("127.0.0.1 {new}"));
            new
        });
        sentinel::launch(&mut server);
        server.wait_until_ready();
        let old = read(dir.join("sentinel.conf"));
        assert!(old.contains(&format!("sentinel myid {}\n", server.ask_line("SENTINEL MYID"))));
        let field = |list: &str, name: &str| {
            let reply = server.call(&["SENTINEL", list, "mymaster"]);
            let fields = if list == "MASTER" { reply.texts() } else { reply.items()[0].texts() };
            fields.chunks(2).find(|pair| pair[0] == name).expect("the field")[1].clone()
        };
        assert_eq!(field("MASTER", "port"), master);
        assert_eq!(field("MASTER", "config-epoch"), "1");
        assert_eq!(field("MASTER", "quorum"), "2");
        assert_eq!(field("MASTER", "down-after-milliseconds"), "4000");
        assert_eq!(field("REPLICAS", "port"), replica);
        assert_eq!(field("SENTINELS", "port"), other);
    }
}

#[test]
fn old_commands_and_directives_still_exist() {
    let server = Server::start(Kind::Balas, &[]);
    let mut client = server.client();
    let commands = client.call(&["COMMAND", "LIST"]).texts();
    for list in of_all_builds("commands.txt") {
        for name in read(list).lines() {
            assert!(commands.iter().any(|command| command == name), "the command {name} is gone");
        }
    }
    for list in of_all_builds("directives.txt") {
        for name in read(list).lines() {
            assert!(
                !client.call(&["CONFIG", "GET", name]).items().is_empty(),
                "the directive {name} is gone"
            );
        }
    }
}

#[test]
fn old_documents_filters_and_indexes_open_from_an_aof_a_dump_and_a_backup() {
    for dir in of_all_builds("modules") {
        let [of_aof, of_dump] = ["appendonly yes", "appendonly no"].map(|directive| {
            let mut server = server_with(&dir, "redis.conf");
            server.restart_with(&[directive]);
            server
        });
        let restored = Server::start(Kind::Balas, &[]);
        let output = run_ours(&["restore", &of_aof.dir.file("backup"), &restored.address()]);
        assert!(output.status.success(), "{output:?}");
        for server in [of_aof, of_dump, restored] {
            for name in ["base", "increment"] {
                assert_eq!(
                    server.ask_line(&format!("JSON.GET {name}:1")),
                    r#"{"name":"ada","years":[1815,1852.5]}"#
                );
                assert_eq!(server.ask_line(&format!("BF.MEXISTS {name}-filter ada other")), "1\n0");
                wait_until("the index has the document", SOON, || {
                    server.ask(&["FT.SEARCH", name, "@name:{ada}", "NOCONTENT"]) == format!("1\n{name}:1")
                });
            }
        }
    }
}

#[test]
fn a_killed_server_with_other_settings_keeps_its_values() {
    for entry in of_all_builds("killed").iter().flat_map(|dir| fs::read_dir(dir).expect("a folder")) {
        let dir = entry.expect("an entry").path();
        let mut server = server_with(&dir, "redis.conf");
        let manifest = server.dir.file("appendonlydir/appendonly.aof.manifest");
        assert_output(text(run_ours(&["check-aof", &manifest])), 0, "[move] Balas: yes");
        // The second start reads what the first one has added to the AOF.
        for _ in 0..2 {
            server.restart();
            for line in read(dir.join("replies.txt")).lines() {
                let (command, reply) = line.split_once(" => ").expect("a command and its reply");
                assert_eq!(server.ask_line(command), reply, "{command} in {}", dir.display());
            }
            server.kill();
        }
    }
}

/// Copies a directory that servers have shared. Returns them with free ports, each with its old one. They are not started.
fn servers_sharing(dir: &Path, copy: &Path) -> Vec<(u16, Server)> {
    copy_dir(dir, copy);
    let old_ports = [6379, 6380].into_iter().filter(|port| dir.join(format!("{port}.conf")).exists());
    let servers = Vec::from_iter(old_ports.map(|old| (old, Server::new(Kind::Balas, &[]))));
    for (old, server) in &servers {
        let conf = read(dir.join(format!("{old}.conf")));
        fs::write(
            server.dir.join("redis.conf"),
            format!("{conf}port {}\ndir {}\n", server.port, copy.display()),
        )
        .expect("written");
        for record in ["appendonly.aof.current", "appendonly-2.aof.current"].map(|name| copy.join(name)) {
            if let Ok(text) = fs::read_to_string(&record) {
                let text = text.replace(&format!("port {old}\n"), &format!("port {}\n", server.port));
                fs::write(record, text).expect("written");
            }
        }
    }
    for line in fs::read_to_string(dir.join("times.txt")).unwrap_or_default().lines() {
        let (nanos, name) = line.split_once(' ').expect("a time and a name");
        let time = UNIX_EPOCH + Duration::from_nanos(nanos.parse().expect("a time"));
        fs::File::open(copy.join(name)).and_then(|file| file.set_modified(time)).expect("a file");
    }
    servers
}

#[test]
fn each_server_of_an_old_directory_finds_its_own_data() {
    for entry in of_all_builds("directories").iter().flat_map(|dir| fs::read_dir(dir).expect("a folder")) {
        let (dir, copy) = (entry.expect("an entry").path(), TempDir::new());
        let name = dir.file_name().expect("a name").to_string_lossy();
        let mut servers = servers_sharing(&dir, &copy);
        // Unconfigured servers with one `dbfilename` have one journal, so only the conversion keeps them apart.
        for start in 1..=if name.starts_with("one-dump") { 1 } else { 3 } {
            for (old_port, server) in &mut servers {
                server.restart();
                assert_eq!(
                    server.ask_line("MGET first owner"),
                    format!("1\n{old_port}"),
                    "{name}, start {start}"
                );
                assert_eq!(server.ask_line("INCR starts"), start.to_string(), "{name}");
            }
            // The second start follows a crash, and the third a stop.
            servers.iter_mut().filter(|_| start == 1).for_each(|(_, server)| server.kill());
        }
        assert_eq!(copy.join("appendonlydir").exists(), name.contains("aofs"), "{name}");
        let is_preserved = is_in_a_file(&copy.join("replaced-data-dump.rdb"), "the-earlier-run");
        assert_eq!(is_preserved, name.starts_with("overlapping"), "{name}");
    }
}

#[test]
fn old_backups_are_listed_restored_and_pruned_as_one_series() {
    let (server, backups) = (Server::start(Kind::Balas, &[]), of_all_builds("modules/backup"));
    let (node, series) = (server.address(), server.dir.file("series"));
    let must = |args: &[&str], expected: &str| assert_output(text(run_ours(args)), 0, expected);
    for (number, backup) in backups.iter().enumerate() {
        let copy = Path::new(&series).join(number.to_string());
        copy_dir(backup, &copy);
        // Pruning does not count a backup from the future, and the clock of this machine can be behind.
        replace_in(&copy.join("manifest.json"), r#""created_unix_ms": 1"#, r#""created_unix_ms": "#);
    }
    must(&["backup", "--list", &series], &format!("has {} backups", backups.len()));
    must(&["restore", &series, &node, "--latest"], "Restored 4 keys");
    must(&["backup", "--prune", "--keep=1", &series], "and kept 1.");
    must(&["backup", "--verify", "--latest", &series], "intact: 4 keys");
}
