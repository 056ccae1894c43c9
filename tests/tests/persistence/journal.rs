//! The journal of a server whose configuration names neither `save` nor `appendonly`.

use super::current_file::{choose, is_in_a_file, keys_after_crash, limit_files, start, wait_until_idle};
use balas_tests::operate::{fill, fill_with, shut_down, wait_for};
use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, wait_until};
use std::fs;

const JOURNAL: &str = "dump.rdb.journal";
const PRESERVED: &str = "replaced-data-dump.rdb";

/// Returns the names in the data directory, apart from those of the test.
fn data_files(server: &Server) -> Vec<String> {
    let names = fs::read_dir(&server.dir).expect("a directory").flatten().map(|file| file.file_name());
    let mut names = Vec::from_iter(names.map(|name| name.to_string_lossy().into_owned()));
    names.retain(|name| name != "log" && name != "redis.conf");
    names.sort();
    names
}

#[test]
fn the_journal_is_on_unless_the_configuration_chooses_and_a_rewrite_keeps_the_choice() {
    for (lines, arguments, change, status) in [
        ("", "", None, "on"),
        ("save 3600 1 300 100 60 10000", "", None, "off"),
        ("save \"\"", "", None, "off"),
        ("appendonly no", "", None, "off"),
        ("", "appendonly no", None, "off"),
        ("", "", Some(["appendonly", "no"]), "off"),
        ("", "", Some(["save", ""]), "off"),
        ("", "", Some(["appendonly", "yes"]), "off"),
    ] {
        let mut server = Server::new(Kind::Balas, &[]);
        choose(&server, lines);
        server.restart_with(&Vec::from_iter(Some(arguments).filter(|line| !line.is_empty())));
        change.inspect(|[name, value]| server.ok(&["CONFIG", "SET", name, value]));
        wait_until_idle(&server);
        server.ok(&["CONFIG", "REWRITE"]);
        let conf = fs::read_to_string(server.dir.join("redis.conf")).expect("redis.conf");
        let has_aof = change == Some(["appendonly", "yes"]);
        assert_eq!(conf.contains("appendonly yes"), has_aof, "{conf}");
        for _ in 0..2 {
            assert_eq!(server.info("journal_status"), status, "{conf}");
            assert_eq!(server.dir.join(JOURNAL).exists(), status == "on", "{conf}");
            assert_eq!(server.info("aof_enabled") == "1", has_aof, "{conf}");
            assert_eq!(server.client().config("appendonly") == "yes", has_aof, "{conf}");
            server.restart();
        }
    }
}

#[test]
fn a_clean_stop_leaves_the_files_of_redis_and_nosave_undoes_a_mistake() {
    let mut server = start("");
    fill(&server, 5);
    shut_down(&mut server, &["SHUTDOWN", "NOSAVE"]);
    assert_eq!(data_files(&server), [""; 0]);
    server.restart();
    fill(&server, 10);
    server.terminate();
    assert_eq!(data_files(&server), ["dump.rdb"]);
    server.restart();
    server.ok(&["FLUSHDB"]);
    // The start after a crash explains this step.
    assert_eq!(keys_after_crash(&mut server), "0");
    assert!(server.log().contains("run SHUTDOWN NOSAVE"), "{}", server.log());
    shut_down(&mut server, &["SHUTDOWN", "NOSAVE"]);
    server.restart();
    assert_eq!(server.ask_line("DBSIZE"), "10");
}

#[test]
fn a_replaced_or_deleted_dump_wins_and_the_journal_can_be_brought_back() {
    let mut server = start("");
    let dump = server.dir.join("dump.rdb");
    fill(&server, 10);
    server.ok(&["SAVE"]);
    let backup = fs::read(&dump).expect("a dump");
    for (replacement, keys) in [(Some(&backup), "10"), (None, "0")] {
        fill(&server, 20);
        server.ok(&["SAVE"]);
        fill_with(&server, 50, "later");
        assert_eq!(keys_after_crash(&mut server), "50");
        server.kill();
        replacement.map_or_else(|| fs::remove_file(&dump), |bytes| fs::write(&dump, bytes)).expect("a dump");
        server.restart();
        assert_eq!(keys_after_crash(&mut server), keys);
        server.kill();
        fs::write(server.dir.join(PRESERVED).join("this-backup-is-right"), "").expect("the marker");
        server.restart();
        assert_eq!(keys_after_crash(&mut server), "50");
    }
}

#[test]
fn runs_on_new_ports_leave_at_most_three_sets() {
    let mut server = Server::new(Kind::Balas, &[]);
    for _ in 0..6 {
        server.port = balas_tests::server::free_port();
        choose(&server, "");
        server.restart();
        assert_eq!(server.ask_line("DBSIZE"), "0");
        wait_until("old sets are deleted", SOON, || server.info_number("preserved_sets") <= 3);
        fill(&server, 1);
        server.kill();
        fs::remove_file(server.dir.join("dump.rdb")).expect("a dump");
    }
    assert_eq!(data_files(&server).iter().filter(|name| name.starts_with(PRESERVED)).count(), 3);
}

#[test]
fn any_configuration_with_persistence_loads_the_journal_and_removes_it_later() {
    for (lines, command) in [("save 3600 1", "SAVE"), ("appendonly yes", "PING")] {
        let mut server = start("");
        fill(&server, 5);
        server.kill();
        choose(&server, "save \"\"");
        assert_eq!(keys_after_crash(&mut server), "0");
        choose(&server, lines);
        assert_eq!([(); 2].map(|()| keys_after_crash(&mut server)), ["5", "5"], "{lines}");
        server.ask_line(command);
        assert!(!server.dir.join(JOURNAL).exists(), "{lines}");
        assert_eq!(keys_after_crash(&mut server), "5", "{lines}");
    }
}

#[test]
fn a_damaged_journal_is_preserved_and_the_dump_is_loaded() {
    let mut server = start("");
    fill(&server, 5);
    server.ok(&["SAVE"]);
    fill_with(&server, 20, "later");
    server.kill();
    fs::write(server.dir.join(JOURNAL).join("journal.aof.1.base.rdb"), "REDIS0011 damaged").expect("a base");
    server.restart();
    assert!(server.log().contains("dump.rdb.journal cannot be loaded"), "{}", server.log());
    assert!(is_in_a_file(&server.dir.join(PRESERVED), "later"));
    server.ok(&["SET", "new", "1"]);
    assert_eq!(keys_after_crash(&mut server), "6");
}

#[test]
fn a_journal_that_cannot_be_created_does_not_prevent_the_start() {
    let mut server = start("save 3600 1");
    fill(&server, 5);
    server.terminate();
    fs::write(server.dir.join(JOURNAL), "").expect("a file");
    choose(&server, "");
    server.restart();
    assert_eq!([server.ask_line("DBSIZE"), server.info("journal_status")], ["5", "suspended"]);
    assert!(server.log().contains("The journal dump.rdb.journal is suspended"), "{}", server.log());
    fs::remove_file(server.dir.join(JOURNAL)).expect("a file");
    server.ok(&["SAVE"]);
    wait_for(&server, "journal_status", "on");
    fill(&server, 10);
    assert_eq!(keys_after_crash(&mut server), "10");
}

#[test]
fn a_journal_that_cannot_be_written_stops_no_write() {
    let mut server = start("");
    limit_files(&server, "2048");
    for _ in 0..2 {
        server.ok(&["SET", "large", &"x".repeat(5000)]);
        wait_until_idle(&server);
        assert_eq!(server.info("journal_status"), "suspended");
    }
    limit_files(&server, "unlimited");
    server.ok(&["SAVE"]);
    wait_for(&server, "journal_status", "on");
    server.ok(&["SET", "later", "1"]);
    assert_eq!(keys_after_crash(&mut server), "2");
}

#[test]
fn the_journal_is_rewritten_early_and_that_only_delays_a_save() {
    let mut server = start("rdb-key-save-delay 100000");
    fill(&server, 100);
    (0..9).for_each(|_| server.ok(&["SET", "large", &"x".repeat(1 << 20)]));
    wait_for(&server, "aof_rewrite_in_progress", "1");
    assert_eq!(server.ask_line("BGSAVE"), "Background saving started");
    server.ok(&["CONFIG", "SET", "rdb-key-save-delay", "0"]);
    wait_for(&server, "rdb_saves", "1");
    assert_eq!(server.ask_line("WAITAOF 1 0 0"), "1\n0");
    assert_eq!(keys_after_crash(&mut server), "101");
}

#[test]
fn saved_keys_that_bypass_the_journal_survive_a_crash() {
    let mut server = start("enable-debug-command yes");
    fill(&server, 5);
    server.ok(&["DEBUG", "POPULATE", "20", "unlogged"]);
    server.ok(&["SAVE"]);
    assert_eq!(keys_after_crash(&mut server), "25");
}

#[test]
fn the_journal_moves_with_the_dump() {
    let mut server = start("enable-protected-configs yes");
    fill(&server, 5);
    fs::create_dir(server.dir.join("other")).expect("a directory");
    for (keys, name, value) in [(6, "dbfilename", "new.rdb"), (7, "dir", "other")] {
        let old = server.dir.join(format!("{}.journal", server.client().config("dbfilename")));
        server.ok(&["CONFIG", "SET", name, value]);
        server.ok(&["CONFIG", "REWRITE"]);
        wait_until_idle(&server);
        fill(&server, keys);
        assert!(!old.exists());
        assert_eq!(keys_after_crash(&mut server), keys.to_string());
    }
}

#[test]
fn the_marker_does_not_guess_between_the_dump_and_its_journal() {
    for (moved, keys) in [(JOURNAL, "5"), ("dump.rdb", "10")] {
        let mut server = start("");
        let marker = server.dir.join("this-backup-is-right");
        fill(&server, 5);
        server.ok(&["SAVE"]);
        fill(&server, 10);
        server.kill();
        fs::write(&marker, "").expect("the marker");
        server.launch();
        assert_eq!(server.wait_for_exit(), Some(1));
        assert!(server.log().contains(&format!("move {moved} elsewhere")), "{}", server.log());
        fs::rename(server.dir.join(moved), server.dir.join("elsewhere")).expect("a dataset");
        fs::write(&marker, "").expect("the marker");
        server.restart();
        assert_eq!(keys_after_crash(&mut server), keys);
    }
}
