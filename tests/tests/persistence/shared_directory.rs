//! Several servers, or overlapping runs of one, in the same data directory.

use super::current_file::{choose, is_in_a_file, keys_after_crash, start, wait_until_idle};
use balas_tests::operate::{fill, fill_with, wait_for};
use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, wait_until};

fn beside(first: &Server, lines: &str) -> Server {
    let server = Server::new(Kind::Balas, &[]);
    choose(&server, &format!("dir {}\n{lines}", first.dir.display()));
    server
}

#[test]
fn a_second_run_with_the_same_port_is_ready_but_serves_only_after_the_first_has_exited() {
    balas_tests::missing::needs_linux("a second loopback address");
    for (lines, is_killed) in [("", false), ("", true), ("appendonly yes", false), ("appendonly yes", true)] {
        let mut old = start(&format!("bind 127.0.0.1\n{lines}"));
        fill(&old, 10);
        old.ok(&["CONFIG", "SET", "bind", "127.0.0.2"]);
        let mut new = beside(&old, &format!("port {}\nbind 127.0.0.1\n{lines}", old.port));
        new.port = old.port;
        new.restart();
        assert!(new.ask_line("DBSIZE").starts_with("-LOADING"));
        if is_killed {
            old.kill();
        } else {
            old.terminate();
        }
        wait_for(&new, "loading", "0");
        new.ok(&["SET", "new", "1"]);
        assert_eq!(keys_after_crash(&mut new), "11", "{lines}");
    }
}

#[test]
fn servers_with_their_own_file_names_keep_their_own_data() {
    for lines in ["", "appendonly yes"] {
        let mut first = start(lines);
        let mut second = beside(&first, &format!("{lines}\ndbfilename other.rdb\nappendfilename other.aof"));
        second.restart();
        fill(&first, 1);
        fill(&second, 2);
        first.kill();
        assert_eq!([&mut second, &mut first].map(keys_after_crash), ["2", "1"], "{lines}");
    }
}

#[test]
fn a_server_that_has_ended_its_journal_does_not_delete_the_dump_of_the_next() {
    let mut first = start("");
    first.ok(&["CONFIG", "SET", "save", ""]);
    let mut second = beside(&first, "");
    second.restart();
    first.terminate();
    fill(&second, 3);
    assert_eq!(keys_after_crash(&mut second), "3");
}

#[test]
fn a_server_with_another_port_writes_no_locked_file() {
    let mut first = start("");
    fill(&first, 3);
    let mut second = beside(&first, "");
    second.restart();
    assert_eq!([second.ask_line("DBSIZE"), second.info("journal_status")], ["0", "suspended"]);
    fill(&second, 10);
    assert_eq!(keys_after_crash(&mut first), "3");

    first.ok(&["CONFIG", "SET", "appendonly", "yes"]);
    assert!(second.ask_line("CONFIG SET appendonly yes").starts_with("-ERR"));
    second.kill();
    second.launch_with(&["appendonly yes"]);
    assert_eq!(second.wait_for_exit(), Some(1));
    assert!(second.log().contains("its own 'dir' or 'appendfilename'"), "{}", second.log());
}

#[test]
fn a_test_server_leaves_the_aof_of_a_stopped_server_alone() {
    for lines in ["", "save \"\""] {
        let mut server = start("appendonly yes");
        fill(&server, 1);
        server.ok(&["SAVE"]);
        fill(&server, 10);
        server.kill();
        let mut scratch = beside(&server, lines);
        for _ in 0..2 {
            scratch.restart();
            scratch.ok(&["FLUSHALL"]);
        }
        // It does not keep the lock either.
        assert_eq!(keys_after_crash(&mut server), "10", "{lines}");
    }
}

#[test]
fn an_aof_that_was_not_loaded_is_named_and_preserved_before_it_is_replaced() {
    for command in ["CONFIG SET appendonly yes", "BGREWRITEAOF"] {
        let mut server = start("appendonly yes");
        fill_with(&server, 5, "only in the AOF");
        server.kill();
        choose(&server, "save 3600 1");
        assert_eq!(keys_after_crash(&mut server), "0");
        assert!(server.log().contains("appendonlydir has an AOF that may be newer"), "{}", server.log());
        assert!(!server.ask_line(command).starts_with('-'));
        wait_until_idle(&server);
        wait_until("the AOF is replaced", SOON, || {
            !is_in_a_file(&server.dir.join("appendonlydir"), "only in")
        });
        assert!(is_in_a_file(&server.dir.join("replaced-data-dump.rdb"), "only in"), "{command}");
    }
}
