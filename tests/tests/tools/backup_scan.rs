//! `balas backup --scan`, and RDB files that are compressed with gzip: the ways out of a managed service.

use super::backup::{LIBRARY, fill_cluster, formed};
use super::diff::{STREAMS, run};
use super::manager::balas;
use balas_tests::dataset::{assert_same, dataset, fill_server};
use balas_tests::dir::TempDir;
use balas_tests::output::assert_output;
use balas_tests::server::{Kind, Server};
use std::process::Command;

const MARK: &str = "so it is not point-in-time";

#[test]
fn a_scanned_backup_has_all_data_and_is_marked() {
    for kind in [Kind::Balas, Kind::Redis8, Kind::Valkey9].into_iter().filter(|kind| kind.is_installed()) {
        let (source, target) = (Server::start(kind, &[]), Server::start(Kind::Balas, &[]));
        let (dir, from, to) = (TempDir::new(), source.address(), target.address());
        fill_server(&mut source.client(), "data", 1);
        source.call(&["FUNCTION", "LOAD", LIBRARY]);
        source.call(&["EVAL", STREAMS, "0", "stream"]);
        run(
            &source,
            &[
                "HSET timed a 1 b 2",
                "HPEXPIREAT timed FAR FIELDS 1 a",
                "SETRANGE large 9000000 x",
                "SELECT 2",
                "SET k v",
            ],
        );
        if kind != Kind::Valkey9 {
            run(&source, &["XNACK stream g FAIL IDS 1 1-0"]);
        }
        run(&source, &["ACL SETUSER default -psync -sync -replconf -config -migrate"]);
        let backup = dir.file("backup");
        assert_output(balas(&format!("backup {from} {backup}")), 1, "--scan to back it up key by key");
        for line in [
            format!("backup {from} {backup} --scan"),
            format!("backup verify {backup}"),
            format!("backup list {}", dir.display()),
            format!("restore {backup} {to}"),
        ] {
            assert_output(balas(&line), 0, MARK);
        }
        assert_output(balas(&format!("diff {from} {to}")), 0, "equal: 18 keys, 1 function library.");
    }
}

#[test]
fn a_scanned_backup_keeps_the_summaries_of_compaction_rules() {
    let [source, target] = [(); 2].map(|()| Server::start(Kind::Balas, &[]));
    let (dir, to) = (TempDir::new(), target.address());
    run(&source, &["TS.CREATE s RETENTION 5", "TS.CREATE d", "TS.CREATERULE s d AGGREGATION min 100"]);
    run(&source, &["TS.MADD s 10 1 s 99 7 s 100 7", "TS.ALTER s RETENTION 6", "SET text balas-stream"]);
    let backup = dir.file("backup");
    assert_output(balas(&format!("backup {} {backup} --scan", source.address())), 0, MARK);
    assert_output(balas(&format!("restore {backup} {to}")), 0, MARK);
    run(&target, &["TS.ADD s 98 5"]);
    assert_eq!(["TS.GET d", "GET text"].map(|line| target.ask_line(line)), ["0\n1", "balas-stream"]);
}

#[test]
fn a_scan_that_is_refused_anything_saves_nothing() {
    let (server, dir) = (Server::start(Kind::Balas, &[]), TempDir::new());
    server.call(&["FUNCTION", "LOAD", LIBRARY]);
    run(&server, &["MSET own 1 other 1", "FT.CREATE index SCHEMA a TAG"]);
    let line = format!("backup redis://some:x@{} {} --scan", server.address(), dir.file("backup"));
    for (rules, expected) in [
        ("~own +@all", "%R~*"),
        ("%W~other", "the key 'other', which cannot be saved"),
        ("~* -function", "--keys-only"),
    ] {
        run(&server, &[&format!("ACL SETUSER some on >x {rules}")]);
        assert_output(balas(&line), 1, expected);
        assert!(!dir.join("backup/manifest.json").exists());
    }
    assert_output(
        balas(&format!("{line} --keys-only")),
        0,
        "It does not include the source's functions and search indexes",
    );
    let line = format!("diff {} {}", dir.file("backup"), server.address());
    assert_output(balas(&line), 2, "the backup was made without them");
}

#[test]
fn the_gzipped_files_of_a_cluster_are_restored_and_compared() {
    let (cluster, dir, target) = (formed(Kind::Balas, 2), TempDir::new(), Server::start(Kind::Balas, &[]));
    let (expected, to) = (fill_cluster(&cluster, 4), target.address());
    assert_output(balas(&format!("backup {} {} --scan", cluster.nodes[1].address(), dir.display())), 0, MARK);
    std::fs::remove_file(dir.join("manifest.json")).unwrap();
    let files = ["shard-1.rdb", "shard-2.rdb"].map(|name| dir.file(name));
    assert!(Command::new("gzip").args(&files).status().unwrap().success());
    assert_output(
        balas(&format!("restore {}.gz {}.gz {to}", files[0], files[1])),
        0,
        "The restore is complete",
    );
    assert_same("the keys", &expected, &dataset(&mut target.client()));
    assert_output(balas(&format!("diff {} {to}", dir.display())), 0, "A and B are equal");

    let (file, whole) = (dir.file("cut.gz"), std::fs::read(format!("{}.gz", files[0])).unwrap());
    std::fs::write(&file, &whole[..whole.len() - 4]).unwrap();
    assert_output(balas(&format!("restore {file} {to} --merge")), 1, "cannot unpack");
}
