//! Memory that nobody uses is freed, and never takes the place of keys.

use balas_tests::resp::split_line;
use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, wait_until};

fn counted_bytes(server: &Server) -> i64 {
    server.info_number("used_memory") - server.info_number("mem_not_counted_for_evict")
}

fn wait_until_counted(server: &Server, at_most_bytes: i64) {
    wait_until("the memory does not count", SOON, || counted_bytes(server) < at_most_bytes);
}

#[test]
fn the_backlog_counts_only_while_replicas_use_it() {
    let mut server = Server::start_for_replication(Kind::Balas, &["appendonly yes", "repl-backlog-size 5mb"]);
    let little_bytes = counted_bytes(&server) + (2 << 20);
    let write = |server: &Server| (0..100).for_each(|_| server.ok(&["SET", "key", &"x".repeat(50_000)]));
    for _ in 0..2 {
        write(&server);
        assert_eq!(
            ["mem_replication_backlog", "repl_backlog_active"].map(|field| server.info_number(field)),
            [0, 0]
        );
        wait_until_counted(&server, little_bytes);
        server.terminate();
        server.restart();
    }

    let mut backup = server.client();
    backup.call_line("REPLCONF rdb-only 1");
    assert!(backup.psync("?", "-1").contains("FULLRESYNC"));
    drop(backup);
    write(&server);
    wait_until_counted(&server, little_bytes);

    server.terminate();
    server.restart();
    write(&server);
    wait_until_counted(&server, little_bytes);
    let mut replica = server.client();
    let reply = replica.psync(&server.info("master_replid2"), &server.info("second_repl_offset"));
    assert!(reply.contains("CONTINUE"), "{reply}");
    wait_until("the backlog counts", SOON, || counted_bytes(&server) > little_bytes);

    drop(replica);
    server.ok(&["CONFIG", "SET", "repl-backlog-ttl", "1"]);
    wait_until("the backlog is freed", SOON, || {
        server.info_number("mem_total_replication_buffers") < 1 << 20
    });
}

#[test]
fn the_garbage_of_scripts_evicts_no_keys_and_is_freed() {
    let server = Server::start(Kind::Balas, &["io-threads 4", "maxmemory-policy allkeys-lru"]);
    server.ok(&["SET", "key", "1"]);
    server.ok(&["CONFIG", "SET", "maxmemory", &(counted_bytes(&server) + (8 << 20)).to_string()]);
    for client in &mut [(); 4].map(|()| server.client()) {
        client.call(&["EVAL", "local t = {} for i = 1, 80000 do t[i] = {i} end", "0"]);
    }
    wait_until("the garbage is freed", SOON, || server.info_number("used_memory_lua") < 4 << 20);
    assert_eq!(server.info_number("evicted_keys"), 0);
}

#[test]
fn tables_shrink_when_their_entries_are_gone() {
    let server = Server::start(Kind::Balas, &[]);
    let little_bytes = counted_bytes(&server) + (512 << 10);
    let names: String = (0..30_000).map(|number| format!(" {{a}}{number}")).collect();
    for command in ["SUBSCRIBE", "PSUBSCRIBE", "SSUBSCRIBE", "WATCH", "BLPOP"] {
        let mut client = server.client();
        client.send(&split_line(&format!("{command}{names} 0.001")));
        assert!(!client.receive().is_error(), "{command}");
        drop(client);
        wait_until_counted(&server, little_bytes);
    }
}

#[test]
fn the_zeros_of_sparse_bitmaps_take_no_resident_memory() {
    let server = Server::start(Kind::Balas, &[]);
    let before_bytes = server.info_number("used_memory_rss");
    for key in 0..50 {
        for bit in [60_000_000, 40_000_000, 20_000_000] {
            assert_eq!(server.ask_line(&format!("SETBIT {key} {bit} 1")), "0");
        }
    }
    assert!(server.info_number("used_memory_rss") < before_bytes + (64 << 20));
}

#[test]
fn a_reply_that_has_been_sent_evicts_no_keys() {
    let directives =
        ["io-threads 1", "latency-tracking no", "slowlog-log-slower-than -1", "maxmemory-policy allkeys-lru"];
    let server = Server::start(Kind::Balas, &directives);
    let mut client = server.client();
    (0..400).for_each(|_| drop(client.call(&["RPUSH", "list", &"x".repeat(1000)])));
    server.ok(&["CONFIG", "SET", "maxmemory", &(counted_bytes(&server) + 40_000).to_string()]);
    for count in [60, 400] {
        assert_eq!(client.call(&["LRANGE", "list", &format!("-{count}"), "-1"]).items().len(), count);
        assert_eq!(client.ask(&["LLEN", "list"]), "400");
    }
}

#[test]
fn the_buffer_of_the_aof_does_not_count() {
    let server = Server::start(Kind::Balas, &["appendonly yes", "appendfsync always"]);
    let before_bytes = counted_bytes(&server);
    assert_eq!(server.ask(&["RPUSH", "list", &"x".repeat(2_000_000)]), "1");
    wait_until_counted(&server, before_bytes + 3_000_000);
}
