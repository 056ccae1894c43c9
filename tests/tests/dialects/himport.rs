//! HIMPORT and BITRANGEINTARRAY. The expected replies are those of Redis 8.12.

use super::values::expect;
use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, wait_until};

#[test]
fn imported_hashes_reach_any_replica() {
    let master = Server::start_for_replication(Kind::Balas, &[]);
    let replica = Server::start_for_replication(Kind::Stock, &[]);
    replica.replicate(master.port);
    replica.wait_until_in_sync(&master);
    let script = [
        ("HIMPORT PREPARE f zz b aaa", "OK"),
        ("HSET h old 1", "1"),
        ("EXPIRE h 9999", "1"),
        ("HIMPORT SET h f 1 2 3", "OK"),
        ("HGETALL h", "b 2 zz 1 aaa 3"),
        ("TTL h", "-1"),
        ("HIMPORT SET h f 1", "-ERR value count does not match fieldset field count"),
        ("HIMPORT PREPARE f a b a", "-ERR duplicate field name in fieldset"),
        (&format!("HIMPORT SET long f 1 2 {}", "x".repeat(16_378)), "OK"),
        ("SET k v", "OK"),
        ("HIMPORT SET k g 1", "-WRONGTYPE Operation against a key holding the wrong kind of value"),
        ("EVAL return(redis.pcall('HIMPORT','SET','h','f',1,2,3)) 1 h", "-ERR no such fieldset"),
        ("EVAL return(redis.call('HIMPORT','PREPARE','g','a')) 0", "OK"),
        ("HIMPORT DISCARD g", "0"),
        ("HIMPORT DISCARD f", "1"),
        ("HIMPORT PREPARE f a", "OK"),
        ("HIMPORT PREPARE g a", "OK"),
        ("HIMPORT DISCARDALL", "2"),
        ("HIMPORT PREPARE f a", "OK"),
        ("RESET", "RESET"),
        ("HIMPORT SET h f 1", "-ERR no such fieldset"),
    ];
    expect(&mut master.client(), &script);
    replica.wait_until_in_sync(&master);
    assert_eq!(replica.ask_line("DEBUG DIGEST"), master.ask_line("DEBUG DIGEST"));
}

#[test]
fn field_sets_count_toward_the_memory_limit_of_clients() {
    let server = Server::start(Kind::Balas, &["maxmemory-clients 1mb"]);
    let (mut client, field) = (server.client(), "f".repeat(10_000));
    (0..200).for_each(|_| client.ok(&["HIMPORT", "PREPARE", "same", &field]));
    let mut names = 0..;
    wait_until("the client is evicted", SOON, || {
        let mut prepare = |name: u32| client.try_call(&["HIMPORT", "PREPARE", &name.to_string(), &field]);
        names.by_ref().take(120).any(|name| prepare(name).is_err())
    });
    assert_eq!(server.info_number("evicted_clients"), 1);
}

#[test]
fn the_offsets_of_bits_are_listed() {
    let script = [
        ("SET b ab0", "OK"),
        ("BITRANGEINTARRAY b 0 9 BIT BYTE", "1 2 7 9 10 14 18 19"),
        ("BITRANGEINTARRAY b 2 9 BIT", "2 7 9"),
        ("BITRANGEINTARRAY b 0 9 LIMIT 2 ZEROS BIT", "0 3"),
        ("BITRANGEINTARRAY b 0 -1 LIMIT 3", "1 2 7"),
        ("BITRANGEINTARRAY b 0 -1 LIMIT 4", "1 2 7 9 10 14"),
        ("BITRANGEINTARRAY b -20 -10", "1 2 7"),
        ("BITRANGEINTARRAY b -10 -20", ""),
        ("BITRANGEINTARRAY b 0 -1 LIMIT 0", ""),
        ("BITRANGEINTARRAY missing 0 0 ZEROS", ""),
        ("BITRANGEINTARRAY b 0 0 LIMIT -1", "-ERR LIMIT can't be negative"),
        ("BITRANGEINTARRAY b 0 0 LIMIT", "-ERR syntax error"),
        // A change to a long shared string splits it into pieces.
        ("SETBIT long 80000000 1", "0"),
        ("COPY long copy", "1"),
        ("SETBIT long 40000003 1", "0"),
        ("BITRANGEINTARRAY long 9 -1 BIT", "40000003 80000000"),
    ];
    let server = Server::start(Kind::Balas, &[]);
    expect(&mut server.client(), &script);
}
