//! The commands of Redis 8.10, Redis 8.12 and Valkey 9.2, with the replies of these servers. A null is -1.

use super::sample::assert_follows;
use super::values::expect;
use balas_tests::resp::split_line;
use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, wait_until};

/// Asserts the replies, and that a replica without these commands gets the same data.
fn expect_with_old_replica(script: &[(&str, &str)]) {
    let [master, replica] = [Kind::Balas, Kind::Stock].map(|kind| Server::start_for_replication(kind, &[]));
    replica.replicate(master.port);
    replica.wait_until_in_sync(&master);
    expect(&mut master.client(), script);
    assert_follows(&master, &replica);
}

#[test]
fn moves_between_sorted_sets_publish_the_events_of_redis() {
    super::assert_events(&[
        ("ZADD z 1 a 2 b 3 c 4 d", "4", "new z, zadd z"),
        ("ZMOVE z y MIN", "a 1", "new y, zpopmin z, zadd y"),
        ("ZADD y 2 b 9 c", "2", "zadd y"),
        ("ZMOVE z y BYSCORE 2 2", "b 2", "zrem z"),
        ("BZMOVE z y MAX 0", "d 4", "zpopmax z, zadd y"),
        ("ZMOVEMEMBER z y MEMBERS 2 c c", "c 3", "zrem z, del z, zadd y"),
    ]);
}

#[test]
fn the_event_class_of_bitmaps_selects_writes_of_bits() {
    super::assert_events(&[
        ("CONFIG SET notify-keyspace-events Eb", "OK", ""),
        ("SET s 1", "OK", ""),
        ("SETBIT b 1 1", "0", "setbit b"),
        ("BITOP NOT c b", "1", "set c"),
    ]);
}

#[test]
fn several_elements_of_a_list_are_moved() {
    expect_with_old_replica(&[
        ("RPUSH a 1 2 3 4 5 6 7 8 9", "9"),
        ("LMOVEM a b LEFT LEFT COUNT 2 OBO", "2 1"),
        ("LMOVEM a b LEFT LEFT COUNT 2 BULK", "3 4"),
        ("LMOVEM a b RIGHT RIGHT EXACTLY 2 BULK", "8 9"),
        ("LMOVEM a b RIGHT LEFT EXACTLY 4 OBO", "-1"),
        ("BLMOVEM a b RIGHT LEFT 0 COUNT 4 OBO", "5 6 7"),
        ("LMOVEM a b LEFT LEFT", "-1"),
        ("BLMOVEM b a LEFT LEFT 0.001 EXACTLY 10 BULK", "-1"),
        ("PEXPIREAT b T NX", "1"),
        ("LMOVEM b b LEFT LEFT EXACTLY 2 OBO", "6 5"),
        ("LMOVEM b b RIGHT RIGHT COUNT 99 OBO", "9 8 1 2 4 3 7 5 6"),
        ("PEXPIRETIME b", "T"),
        ("LMOVEM b a LEFT LEFT COUNT 2", "-ERR syntax error"),
    ]);
}

#[test]
fn members_of_a_sorted_set_are_moved() {
    expect_with_old_replica(&[
        ("ZADD a -inf m 0.1 n 2 o 3 p 4 q 5 NX 6 s", "7"),
        ("ZADD b 9 m 9 q", "2"),
        ("ZMOVE a b MIN", "m -inf"),
        ("ZMOVE a b BYSCORE -inf (3", "n 0.1 o 2"),
        ("ZMOVE a a MIN", "-1"),
        ("ZMOVE a b MAX COUNT 0", "-ERR count should be greater than 0"),
        ("ZMOVEMEMBER a b NX MEMBERS 4 q NX NX none", "NX 5"),
        ("ZMOVEMEMBER a b MEMBERS 2 p q XX", "q 4"),
        ("BZMOVE a b MAX 0 COUNT 3", "s 6 p 3"),
        ("BZMOVE a a MAX 0", "-1"),
        ("BZMOVE a b MAX 0 COUNT 0", "-ERR count should be greater than 0"),
        ("ZRANGE a 0 -1 XX", "-1"),
        ("ZRANGE b 0 -1 XX", "m n o p q NX s"),
    ]);
}

#[test]
fn unions_and_differences_are_counted() {
    expect_with_old_replica(&[
        ("SADD a 1 2 3", "3"),
        ("SADD b 3 x", "2"),
        ("SUNIONCARD 3 a none b APPROX", "4"),
        ("SUNIONCARD 2 a b LIMIT 9", "4"),
        ("SUNIONCARD 2 a b LIMIT 3", "3"),
        ("SDIFFCARD 3 a none b", "2"),
        ("SDIFFCARD 2 a b LIMIT 1", "1"),
        ("SDIFFCARD 2 none b LIMIT 1", "0"),
        ("SISMEMBER a 4 XX", "0"),
        ("SISMEMBER none 4 XX", "-1"),
    ]);
}

#[test]
fn a_moved_key_replaces_another() {
    expect_with_old_replica(&[
        ("SET k old", "OK"),
        ("SELECT 1", "OK"),
        ("MOVE k 0 REPLACE", "0"),
        ("SET k new", "OK"),
        ("MOVE k 0 REPLACE", "1"),
        ("SELECT 0", "OK"),
        ("GET k", "new"),
    ]);
}

#[test]
fn reads_of_streams_have_a_total_limit() {
    expect_with_old_replica(&[
        ("XADD a 1 f v", "1-0"),
        ("XADD a 2 f v", "2-0"),
        ("XADD b 3 f v", "3-0"),
        ("XADD b 4 f v", "4-0"),
        ("XREAD MAXCOUNT 3 STREAMS a b 0 0", "a 1-0 f v 2-0 f v b 3-0 f v"),
        ("XREAD MAXSIZE 1 STREAMS a b 2 0", "b 3-0 f v"),
        ("XREAD MAXSIZE 60 STREAMS a b 0 0", "a 1-0 f v 2-0 f v"),
        ("XREAD MAXCOUNT 1 COUNT 2 STREAMS a 0", "-ERR MAXCOUNT must be greater than or equal to COUNT"),
        ("XGROUP CREATE a g 0", "OK"),
        ("XGROUP CREATE b g 0", "OK"),
        ("XREADGROUP GROUP g c MAXSIZE 30 STREAMS a b > >", "a 1-0 f v"),
        ("XREADGROUP GROUP g c MAXCOUNT 2 STREAMS a b > >", "a 2-0 f v b 3-0 f v"),
        ("XREADGROUP GROUP g c MAXSIZE 30 STREAMS a b 0 0", "a 1-0 f v"),
        ("XCLAIM a g c 0 1 2 TIME 1 JUSTID", "1-0 2-0"),
        ("EVAL redis.call(unpack(ARGV)) 0 XREADGROUP GROUP g d MAXSIZE 30 CLAIM 0 STREAMS a >", "-1"),
        ("XPENDING a g", "2 1-0 2-0 c 1 d 1"),
    ]);
}

#[test]
fn a_client_that_waits_for_more_elements_holds_up_no_other() {
    let server = Server::start(Kind::Balas, &[]);
    let (mut of_list, mut of_zset) = (server.client(), server.client());
    of_list.send(&split_line("BLMOVEM a b LEFT RIGHT 0 EXACTLY 3 BULK"));
    of_zset.send(&split_line("BZMOVE y z MIN 0 COUNT 9"));
    wait_until("both wait", SOON, || server.info_number("blocked_clients") == 2);
    expect(
        &mut server.client(),
        &[
            ("RPUSH a 1 2", "2"),
            ("RPUSH other x", "1"),
            ("BLPOP a other 0", "a 1"),
            ("RPUSH a 3 4 5", "4"),
            ("ZADD y 1 m", "1"),
        ],
    );
    assert_eq!(of_list.receive().texts(), ["2", "3", "4"]);
    assert_eq!(of_zset.receive().items()[0].texts(), ["m", "1"]);
}
