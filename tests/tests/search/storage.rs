//! Indexes in files, replicas and backups.

use super::{CREATE, found, run};
use balas_tests::dir::TempDir;
use balas_tests::operate::wait_for;
use balas_tests::output::text;
use balas_tests::server::{Kind, Server};
use persistence::rdb::{RdbReadEvent, ReadOptions, Reader};
use std::process::Command;

fn fill(server: &Server) {
    let lines = "FT.CREATE gone SCHEMA n NUMERIC\n FT.CREATE new SKIPINITIALSCAN SCHEMA n NUMERIC
        HSET doc:1 tag a n 1\n HSET old n 1\n FT.CREATE purged PREFIX 1 old SCHEMA n NUMERIC
        FT.DROPINDEX purged DD\n FT.DROPINDEX gone\n FT.ALTER idx SCHEMA ADD t TEXT\n FT.ALIASADD name idx
        HSET doc:2 t word\n FT.SYNUPDATE name g Word term\n FT.DICTADD words b c a\n FT.DICTDEL words c";
    run(&mut server.client(), &format!("{CREATE}\n{lines}"));
}

#[track_caller]
fn assert_filled(server: &Server) {
    assert_eq!(server.ask_line("FT._LIST"), "idx\nnew");
    assert_eq!(server.ask_line("FT.SYNDUMP idx"), "term\ng\nword\ng");
    assert_eq!(server.ask_line("FT.DICTDUMP words"), "a\nb");
    assert_eq!(found(&mut server.client(), "name", "word | @tag:{a}"), "2 doc:1 doc:2");
    assert_eq!(found(&mut server.client(), "new", "*"), "2 doc:1 doc:2");
}

fn balas(args: &[&str]) -> String {
    let (code, output) = text(Command::new(Kind::Balas.program()).args(args).output().unwrap());
    assert_eq!(code, Some(0), "{output}");
    output
}

#[test]
fn a_dump_has_the_indexes_and_stock_skips_them() {
    let mut server = Server::start(Kind::Balas, &[]);
    let dump = server.dir.join("dump.rdb");
    run(&mut server.client(), &format!("{CREATE}\n FT.DROPINDEX idx\n SAVE"));
    assert!(!String::from_utf8_lossy(&std::fs::read(&dump).unwrap()).contains("indexes"));
    fill(&server);
    server.ok(&["SAVE"]);
    server.restart();
    assert_filled(&server);
    assert!(
        balas(&["check-rdb", dump.to_str().unwrap()]).contains("Only Balas loads the search index 'idx'")
    );
    server.restart_as(Kind::Stock);
    assert_eq!(server.ask_line("DBSIZE"), "2");
}

#[test]
fn an_aof_has_the_indexes_and_stock_skips_them() {
    for preamble in ["aof-use-rdb-preamble yes", "aof-use-rdb-preamble no"] {
        let mut server = Server::start(Kind::Balas, &["appendonly yes", "appendfsync always", preamble]);
        fill(&server);
        server.restart();
        assert_filled(&server);
        server.call(&["BGREWRITEAOF"]);
        wait_for(&server, "aof_rewrites", "1");
        wait_for(&server, "aof_rewrite_in_progress", "0");
        server.restart();
        assert_filled(&server);
        run(&mut server.client(), "FT.ALIASDEL name");
        server.restart_as(Kind::Stock);
        assert_eq!(server.ask_line("DBSIZE"), "2");
    }
}

#[test]
fn replicas_get_the_indexes_and_lose_their_own() {
    let master = Server::start_for_replication(Kind::Balas, &[]);
    let early = [Kind::Balas, Kind::Stock].map(|kind| Server::start(kind, &[]));
    for replica in &early {
        replica.replicate(master.port);
        replica.wait_until_linked();
    }
    fill(&master);
    early.iter().for_each(|replica| replica.wait_until_in_sync(&master));
    assert_filled(&early[0]);
    assert_eq!(early[1].ask_line("DBSIZE"), "2");
    assert!(early[0].ask_line("FT.DROPINDEX idx").starts_with("-READONLY"));
    for load in ["repl-diskless-load disabled", "repl-diskless-load swapdb"] {
        let late = Server::start(Kind::Balas, &[load]);
        run(&mut late.client(), "FT.CREATE own SCHEMA n NUMERIC\n HSET doc:3 tag a");
        late.replicate(master.port);
        late.wait_until_in_sync(&master);
        assert_filled(&late);
        assert!(late.log().contains("removed the search index 'own'"));
    }
    master.ok(&["FLUSHALL"]);
    early[0].wait_until_in_sync(&master);
    assert_eq!(early[0].ask_line("FT._LIST"), "");
}

#[test]
fn a_restore_creates_the_indexes() {
    let (source, dir) = (Server::start_for_replication(Kind::Balas, &[]), TempDir::new());
    fill(&source);
    let backup = dir.join("backup");
    let backup = backup.to_str().unwrap();
    balas(&["backup", &source.address(), backup]);
    let [target, stock] = [Kind::Balas, Kind::Stock].map(|kind| Server::start(kind, &[]));
    balas(&["restore", backup, &target.address()]);
    assert_filled(&target);
    assert!(balas(&["restore", backup, &stock.address()]).contains("The search index 'idx' was not created"));
}

#[test]
fn a_restart_and_a_full_sync_keep_the_graph_and_stock_skips_it() {
    // A new graph has other random levels, and so another size.
    let saved_bytes = |server: &Server| {
        assert!(found(&mut server.client(), "idx", "*").starts_with("500 "));
        wait_for(server, "search_unlinked_vectors", "0");
        server.ok(&["SAVE"]);
        let mut reader =
            Reader::new(std::fs::File::open(server.dir.join("dump.rdb")).unwrap(), ReadOptions::default());
        let graph = (0..1000).find_map(|_| match reader.next().unwrap() {
            RdbReadEvent::Aux { name, value } if name == b"balas-graph" => Some(value.len()),
            _ => None,
        });
        graph.expect("a graph")
    };
    let mut server = Server::start(Kind::Balas, &["repl-diskless-sync-delay 0"]);
    let client = &mut server.client();
    run(client, "FT.CREATE idx SCHEMA v VECTOR HNSW 6 TYPE FLOAT16 DIM 3 DISTANCE_METRIC L2");
    (0..500).for_each(|n| run(client, &format!("HSET {n} v {:06}", n * 1999)));
    let bytes = saved_bytes(&server);
    server.restart();
    assert_eq!(saved_bytes(&server), bytes);
    for load in ["repl-diskless-load disabled", "repl-diskless-load swapdb"] {
        let replica = Server::start(Kind::Balas, &[load, &format!("replicaof 127.0.0.1 {}", server.port)]);
        wait_for(&replica, "master_link_status", "up");
        assert_eq!(saved_bytes(&replica), bytes, "{load}");
    }
    server.restart_as(Kind::Stock);
    assert_eq!(server.ask_line("DBSIZE"), "500");
}

#[test]
fn a_replica_of_stock_keeps_its_indexes() {
    let master = Server::start_for_replication(Kind::Stock, &[]);
    run(&mut master.client(), "HSET doc:1 tag a");
    for load in ["disabled", "swapdb", "flushdb"] {
        let (replica, mut client) = super::start(&[&format!("repl-diskless-load {load}")]);
        replica.replicate(master.port);
        replica.wait_until_in_sync(&master);
        assert_eq!(found(&mut client, "idx", "@tag:{a}"), "1 doc:1");
    }
}
