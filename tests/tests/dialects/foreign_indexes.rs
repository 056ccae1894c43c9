//! The index commands in the AOF and the replication stream of Redis 8 and valkey-search. They are written from the descriptions
//! of these modules, because no test server has them.

use super::dirs::fail_to_start;
use balas_tests::replication::EMPTY_DUMP;
use balas_tests::resp::{encode, split_line};
use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, wait_until};
use std::fs;

/// Each line, and the name in its warning if it is skipped.
const LOG: &[(&str, Option<&str>)] = &[
    ("HSET book:1 title rain", None),
    ("_FT._CREATEIFNX books PREFIX 1 book: SCHEMA title TEXT", None),
    ("_ft.aliasupdate live books", None),
    ("_FT.CREATE gone PREFIX 1 book: SCHEMA title TAG", None),
    ("_FT._DROPINDEXIFX gone _FORCEKEEPDOCS", None),
    ("_FT.DROPINDEX never DD", Some("_FT.DROPINDEX for 'never'")),
    ("_FT._ALTERIFNX unknown SCHEMA ADD year NUMERIC", Some("_FT._ALTERIFNX for 'unknown'")),
    ("_FT._LATER books", Some("_FT._LATER for 'books'")),
    ("FT.INTERNAL_UPDATE shelf \x01\x02 header", Some("FT.INTERNAL_UPDATE for 'shelf'")),
    ("FT.CREATE short", Some("FT.CREATE for 'short'")),
    ("MULTI", None),
    ("FT.CREATE odd NOSUCHOPTION SCHEMA title TEXT", Some("FT.CREATE for 'odd'")),
    ("FT.INTERNAL_UPDATE queued entry header", Some("FT.INTERNAL_UPDATE for 'queued'")),
    ("HSET book:2 title snow", None),
    ("EXEC", None),
    ("SELECT 1", None),
    ("FT.CREATE other SCHEMA title TAG", Some("FT.CREATE for 'other' in database 1")),
    ("FT.DROPINDEX books", Some("FT.DROPINDEX for 'books' in database 1")),
    ("SELECT 0", None),
    ("SET last 1", None),
];

fn encoded<'a>(lines: impl IntoIterator<Item = &'a str>) -> Vec<u8> {
    let mut bytes = Vec::new();
    lines.into_iter().for_each(|line| encode(&split_line(line), &mut bytes));
    bytes
}

fn assert_applied(server: &Server) {
    assert_eq!([server.ask_line("DBSIZE"), server.ask_line("FT._LIST")], ["3", "books"]);
    wait_until("the index has both keys", SOON, || server.ask_line("FT.SEARCH live * LIMIT 0 0") == "2");
    let (log, skipped) = (server.log(), Vec::from_iter(LOG.iter().filter_map(|(_, warning)| *warning)));
    for warning in &skipped {
        assert!(log.contains(&format!("WARNING: Skipping the index command {warning}")), "{warning}");
    }
    assert_eq!(log.matches("Skipping the index command").count(), skipped.len());
}

#[test]
fn a_start_applies_or_skips_them() {
    let mut server = Server::new(Kind::Balas, &["appendonly yes"]);
    fs::write(server.dir.join("appendonly.aof"), encoded(LOG.iter().map(|(line, _)| *line))).unwrap();
    server.restart();
    assert_applied(&server);
    for line in ["_FT._CREATEIFNX new SCHEMA a TAG", "FT.INTERNAL_UPDATE a b c", "FT.CREATE short"] {
        assert!(server.client().call_line(line).is_error(), "a client may run {line}");
    }
}

#[test]
fn a_command_that_writes_keys_is_not_skipped() {
    for line in ["FT.ADD books book:1 1.0 FIELDS title rain", "_FT.SUGADD words rain NOSCORE"] {
        let mut server = Server::new(Kind::Balas, &["appendonly yes"]);
        fs::write(server.dir.join("appendonly.aof"), encoded([line])).unwrap();
        assert!(fail_to_start(&mut server).contains("Nothing was changed"), "{line}");
    }
}

#[test]
fn a_replica_keeps_its_link() {
    let (replica, log) = (Server::start(Kind::Balas, &[]), encoded(LOG.iter().map(|(line, _)| *line)));
    let _link = replica.replicate_test(EMPTY_DUMP, &log);
    wait_until("the whole stream counts", SOON, || {
        replica.info("slave_repl_offset") == log.len().to_string()
    });
    assert_applied(&replica);
    assert!(replica.is_linked() && replica.info("unexpected_error_replies") == "0");
}
