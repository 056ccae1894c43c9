//! Data directories that change while the server runs, and details of configuration files.

use balas_tests::dir::TempDir;
use balas_tests::server::{Kind, Server, both};
use balas_tests::wait::{SOON, wait_until};
use std::fs;
use std::os::unix::ffi::OsStrExt;

const PROTECTED: &str = "enable-protected-configs yes";

fn start(directives: &[&str]) -> Server {
    Server::start(Kind::Balas, &[&[PROTECTED], directives].concat())
}

/// Changes the server's working directory with CONFIG SET.
fn change_dir(node: &Server) {
    let new = node.dir.join("new");
    fs::create_dir(&new).expect("a new folder");
    node.ok(&[b"CONFIG", &b"SET"[..], b"dir", new.as_os_str().as_bytes()]);
}

fn rewrite_and_restart(node: &mut Server) {
    node.ok(&["CONFIG", "REWRITE"]);
    node.restart();
}

#[test]
fn after_a_change_of_the_folder_the_aof_is_written_there() {
    let mut node = start(&["appendonly yes"]);
    node.ok(&["SET", "before", "1"]);
    change_dir(&node);
    node.ask(&["BGREWRITEAOF"]);
    wait_until("the rewrite ends", SOON, || node.info_number("aof_rewrite_in_progress") == 0);
    node.ok(&["SET", "after", "1"]);
    rewrite_and_restart(&mut node);
    assert_eq!(node.ask(&["EXISTS", "before", "after"]), "2");
}

#[test]
fn after_a_change_of_the_folder_a_cluster_node_keeps_its_id_and_slots() {
    let mut node = start(&["cluster-enabled yes"]);
    node.ok(&["CLUSTER", "ADDSLOTSRANGE", "0", "16383"]);
    let id = node.id();
    change_dir(&node);
    rewrite_and_restart(&mut node);
    assert_eq!(node.id(), id);
    assert_eq!(node.info("cluster_slots_assigned"), "16384");
}

#[test]
fn files_are_written_to_the_folder_after_it_is_renamed() {
    for aof in ["appendonly no", "appendonly yes"] {
        let mut node = start(&[aof]);
        let moved = node.dir.with_extension("moved");
        fs::rename(&node.dir, &moved).expect("renamed");
        node.ok(&["SET", "k", "v"]);
        node.ok(&["SAVE"]);
        node.ask(&["BGREWRITEAOF"]);
        wait_until("the rewrite ends", SOON, || node.info_number("aof_rewrite_in_progress") == 0);
        assert_eq!(node.info("aof_last_bgrewrite_status"), "ok");
        assert!(moved.join("dump.rdb").exists());
        assert_eq!(node.client().config("dir"), moved.display().to_string());
        node.terminate();
        fs::rename(&moved, &node.dir).expect("renamed");
        node.restart();
        assert_eq!(node.ask(&["GET", "k"]), "v");
    }
}

#[test]
fn a_removed_folder_can_be_replaced_by_one_with_the_same_path() {
    let mut node = start(&["appendonly yes"]);
    let await_rewrite = || {
        let fields = ["aof_rewrite_scheduled", "aof_rewrite_in_progress"];
        wait_until("the rewrite ends", SOON, || fields.iter().all(|field| node.info_number(field) == 0));
    };
    node.ok(&["SET", "k", "v"]);
    change_dir(&node);
    await_rewrite();
    fs::remove_dir_all(node.dir.join("new")).expect("removed");
    change_dir(&node);
    await_rewrite();
    let rewrites = node.info_number("aof_rewrites");
    node.ok(&["CONFIG", "SET", "dir", "."]);
    await_rewrite();
    assert_eq!(node.info_number("aof_rewrites"), rewrites, "the same folder keeps its AOF");
    rewrite_and_restart(&mut node);
    assert_eq!(node.ask(&["GET", "k"]), "v");
}

#[test]
fn the_paths_of_include_are_patterns_as_for_glob() {
    let dir = TempDir::new();
    fs::create_dir(dir.join("conf.d")).expect("a new folder");
    let write = |name: &str, text: &str| fs::write(dir.join(name), text).expect("a file");
    write("conf.d/10-auth.conf", "requirepass secret\n");
    write("conf.d/a1b.conf", "timeout 11\n");
    write("conf.d/.a2b.conf", "not a directive\n");
    write("conf.d/c1.conf", "maxclients 77\n");
    let patterns = ["[0-9]*.conf", "a*b*.conf", "*.conf", "c?.conf", "nothing*.conf"];
    let path = dir.display();
    let mut lines: Vec<String> =
        patterns.iter().map(|pattern| format!("include {path}/conf.d/{pattern}")).collect();
    lines.push(format!("include {path}/missing/*.conf"));
    // Relative paths begin in the directory that `dir` has set before.
    lines.extend([format!("dir {path}"), "include conf.d/c1.conf".to_owned(), "requirepass \"\"".to_owned()]);
    let lines: Vec<&str> = lines.iter().map(String::as_str).collect();
    for kind in both() {
        let server = Server::start(kind, &lines);
        let mut client = server.client();
        assert_eq!((client.config("timeout").as_str(), client.config("maxclients").as_str()), ("11", "77"));
    }
}

#[test]
fn a_password_that_is_not_utf_8_survives_config_rewrite() {
    let password = b"p\xe4ss";
    let mut node = start(&[]);
    let file = node.dir.join("redis.conf");
    let text = fs::read(&file).expect("the file");
    fs::write(&file, [&text[..], b"# caf\xe9\n"].concat()).expect("written");
    node.ok(&[&b"ACL"[..], b"SETUSER", b"other", b"on", b"~*", b"+@all", b">secret"]);
    node.ok(&[&b"CONFIG"[..], b"SET", b"requirepass", password]);
    let log_in = |node: &Server| {
        let mut client = node.client();
        client.ok(&[&b"AUTH"[..], password]);
        client
    };
    log_in(&node).ok(&["CONFIG", "REWRITE"]);
    assert!(fs::read(&file).expect("the file").windows(4).any(|bytes| bytes == b"caf\xe9"));
    node.restart();
    let shown = log_in(&node).call(&["CONFIG", "GET", "requirepass"]);
    assert_eq!(shown.items()[1].bytes(), Some(&password[..]));
}

#[test]
fn config_rewrite_does_not_copy_save_points_of_an_included_file() {
    let mut node = start(&["save 20 20"]);
    fs::write(node.dir.join("more.conf"), "save 10 10\n").expect("written");
    let file = node.dir.join("redis.conf");
    let text = fs::read_to_string(&file).expect("the file");
    fs::write(&file, format!("{text}include {}/more.conf\n", node.dir.display())).expect("written");
    node.restart();
    for _ in 0..3 {
        assert_eq!(node.client().config("save"), "20 20 10 10");
        rewrite_and_restart(&mut node);
    }
}
