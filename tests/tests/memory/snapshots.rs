//! What a running snapshot keeps: it evicts no keys, refuses no writes, and has a limit.

use balas_tests::operate::wait_for;
use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, wait_until};

const MB: i64 = 1 << 20;

fn start(policy: &str) -> Server {
    let policy = format!("maxmemory-policy {policy}");
    Server::start(
        Kind::Balas,
        &[&policy, "enable-debug-command yes", "rdbcompression no", "repl-diskless-sync-delay 0"],
    )
}

/// Runs Lua code for each `i` from 1 to `count`.
fn repeat(server: &Server, count: usize, code: &str) {
    assert_eq!(server.ask(&["EVAL", &format!("for i = 1, {count} do {code} end return 1"), "0"]), "1");
}

fn limit_memory(server: &Server, free_bytes: i64) {
    server.ok(&["CONFIG", "SET", "maxmemory", &(server.info_number("used_memory") + free_bytes).to_string()]);
}

fn keys(server: &Server) -> i64 {
    server.call(&["DBSIZE"]).as_i64().expect("a number")
}

/// Starts a BGSAVE that writes nothing until [`finish_save`].
fn begin_save(server: &Server) {
    server.ok(&["CONFIG", "SET", "rdb-key-save-delay", "100000000"]);
    assert_eq!(server.ask(&["BGSAVE"]), "Background saving started");
}

/// Lets the BGSAVE end, and checks that its file has the dataset with this digest.
fn finish_save(server: &Server, digest: &str) {
    server.ok(&["CONFIG", "SET", "rdb-key-save-delay", "0", "maxmemory", "0"]);
    wait_for(server, "rdb_bgsave_in_progress", "0");
    assert_eq!(server.info("rdb_last_bgsave_status"), "ok", "{}", server.log());
    wait_for(server, "mem_snapshot_buffer", "0");
    server.ok(&["DEBUG", "RELOAD", "NOSAVE"]);
    assert_eq!(server.ask(&["DEBUG", "DIGEST"]), digest);
}

#[test]
fn a_cache_keeps_its_keys_and_the_snapshot_keeps_only_the_evicted_ones() {
    for (count, value_bytes) in [(30_000, 1000), (3000, 10_000), (300, 100_000)] {
        let server = start("allkeys-lru");
        server.ok(&["DEBUG", "POPULATE", &count.to_string(), "old", &value_bytes.to_string()]);
        let digest = server.ask(&["DEBUG", "DIGEST"]);
        limit_memory(&server, 100_000);
        begin_save(&server);
        let (mut client, value) = (server.client(), "v".repeat(value_bytes));
        (0..count / 10).for_each(|key| client.ok(&["SET", &format!("new:{key}"), &value]));
        assert!(keys(&server) > count * 97 / 100, "{} of {count} keys are left", keys(&server));
        let kept_bytes = server.info_number("mem_snapshot_buffer");
        assert!((2 * MB..6 * MB).contains(&kept_bytes), "{kept_bytes} bytes for values of {value_bytes}");
        assert!(server.info_number("mem_not_counted_for_evict") >= kept_bytes);
        finish_save(&server, &digest);
    }
}

#[test]
fn a_new_expiry_copies_no_value_and_evicting_such_keys_makes_room() {
    for (count, value_bytes) in [(4000, 8000), (320, 100_000)] {
        let server = start("allkeys-lru");
        server.ok(&["DEBUG", "POPULATE", &count.to_string(), "old", &value_bytes.to_string()]);
        let digest = server.ask(&["DEBUG", "DIGEST"]);
        limit_memory(&server, 100_000);
        begin_save(&server);
        repeat(&server, count as usize, "redis.call('EXPIRE', 'old:' .. i - 1, 1000)");
        assert!(server.info_number("mem_snapshot_buffer") < 4 * MB);
        let (mut client, value) = (server.client(), "v".repeat(value_bytes));
        for key in 0..count / 2 {
            client.ok(&["SET", &format!("new:{key}"), &value]);
            assert!(key % 10 != 0 || keys(&server) > count * 9 / 10, "{} of {count} keys", keys(&server));
        }
        finish_save(&server, &digest);
    }
}

#[test]
fn metadata_and_the_writes_of_neighbours_copy_no_small_value() {
    let fills = ["'SET', key, string.rep('v', 900)", "'RPUSH', key, string.rep('v', 900)"];
    for (tag, fill) in ["''", "'{tag}'"].into_iter().flat_map(|tag| fills.map(|fill| (tag, fill))) {
        let server = start("noeviction");
        let each = |call: &str| repeat(&server, 2000, &format!("local key = {tag} .. i redis.pcall({call})"));
        each(fill);
        each("'PEXPIREAT', key, 9000000000000 + i, i % 2 == 0 and 'NX' or 'XX'");
        let digest = server.ask(&["DEBUG", "DIGEST"]);
        begin_save(&server);
        each("'EXPIRE', key, 1000");
        each("'PERSIST', key");
        each("'GETEX', key, 'EX', 2000");
        each("'SET', key, 'other', 'NX'");
        each("'TOUCH', key");
        each("'SET', '{' .. key .. '}new', 'other'");
        assert_eq!(server.info_number("current_cow_size"), 0, "{tag} {fill}");
        each("i % 3 == 0 and 'DEL' or 'TOUCH', key");
        finish_save(&server, &digest);
        let check = "assert(redis.call('PEXPIRETIME', key) == (i % 2 == 0 and 9000000000000 + i or -1))";
        repeat(&server, 2000, &format!("local key = {tag} .. i {check}"));
    }
}

#[test]
fn flushed_keys_of_different_sizes_count_with_their_real_memory() {
    let server = start("noeviction");
    repeat(&server, 5000, "redis.call('SET', '{tag}' .. i, string.rep('v', i % 50 == 0 and 100000 or 10))");
    repeat(&server, 5000, "redis.call('SET', i, string.rep('v', 1800))");
    let (digest, data_bytes) = (server.ask(&["DEBUG", "DIGEST"]), server.info_number("used_memory_dataset"));
    begin_save(&server);
    server.ok(&["FLUSHDB"]);
    wait_until("the keys are measured", SOON, || {
        let counted_bytes =
            server.info_number("used_memory") - server.info_number("mem_not_counted_for_evict");
        server.info_number("mem_snapshot_buffer") > data_bytes * 9 / 10
            && (0..4 * MB).contains(&counted_bytes)
    });
    finish_save(&server, &digest);
}

#[test]
fn changes_of_a_large_value_are_not_refused_and_maxmemory_still_holds() {
    let long = "string.rep('v', 200)";
    let types = [
        (format!("redis.call('HSET', 'k', i, {long})"), "HSET k # other"),
        (format!("redis.call('SADD', 'k', i .. {long})"), "SPOP k"),
        (format!("redis.call('ZADD', 'k', i, i .. {long})"), "ZREMRANGEBYSCORE k # #"),
        (format!("redis.call('RPUSH', 'k', {long})"), "LSET k # other"),
        (format!("redis.call('XADD', 'k', i, 'f', {long})"), "XDEL k #"),
        (format!("redis.call('APPEND', 'k', {long})"), "SETRANGE k #00 other"),
    ];
    for (fill, change) in types {
        let server = start("noeviction");
        repeat(&server, 40_000, &fill);
        let digest = server.ask(&["DEBUG", "DIGEST"]);
        limit_memory(&server, MB);
        begin_save(&server);
        let mut client = server.client();
        for first in (0..39_000).step_by(1000) {
            let lines =
                (first + 1..first + 1000).step_by(4).map(|number| change.replace('#', &number.to_string()));
            let commands: Vec<Vec<String>> =
                lines.map(|line| line.split(' ').map(str::to_owned).collect()).collect();
            client.send_all(&commands);
            commands.iter().for_each(|command| assert!(!client.receive().is_error(), "{command:?}"));
            client.ok(&["SET", "small", "value"]);
        }
        wait_until("the copies are measured", SOON, || server.info_number("mem_snapshot_buffer") > 2 * MB);
        assert!(!client.call(&["SETRANGE", "large", &(8 * MB).to_string(), "v"]).is_error());
        wait_until("writes are refused", SOON, || client.ask(&["SET", "small", "value"]).contains("OOM"));
        finish_save(&server, &digest);
    }
}

#[test]
fn deleted_and_flushed_keys_make_room_at_once() {
    for delete in [&["DEL", "list", "hash"][..], &["UNLINK", "list", "hash"], &["FLUSHDB", "ASYNC"]] {
        let server = start("noeviction");
        repeat(&server, 20, "redis.call('HSET', 'hash', i, string.rep('v', 200000))");
        repeat(&server, 20, "redis.call('RPUSH', 'list', string.rep('v', 200000))");
        let digest = server.ask(&["DEBUG", "DIGEST"]);
        limit_memory(&server, MB / 2);
        begin_save(&server);
        assert!(server.info_number("mem_snapshot_buffer") < MB, "few large elements are not copied");
        let (mut client, value) = (server.client(), "v".repeat(100_000));
        assert!(!client.call(delete).is_error());
        (0..60).for_each(|key| client.ok(&["SET", &key.to_string(), &value]));
        finish_save(&server, &digest);
    }
}

#[test]
fn at_its_limit_a_snapshot_makes_writes_wait_and_is_completed() {
    let server = start("noeviction");
    server.ok(&["DEBUG", "POPULATE", "1000", "key", "10000"]);
    let digest = server.ask(&["DEBUG", "DIGEST"]);
    server.ok(&["CONFIG", "SET", "snapshot-buffer-limit", "1mb", "rdb-key-save-delay", "2000"]);
    wait_for(&server, "snapshot_buffer_limit", &MB.to_string());
    server.ask(&["BGSAVE"]);
    let mut client = server.client();
    for key in 0..1000 {
        client.ok(&["SET", &format!("key:{key}"), "other"]);
        assert!(key % 50 != 0 || server.info_number("mem_snapshot_buffer") < MB + MB / 8);
    }
    finish_save(&server, &digest);
}

#[test]
fn a_snapshot_that_stands_still_at_its_limit_is_given_up() {
    let server = start("noeviction");
    // More than the buffers of the sockets can take.
    server.ok(&["DEBUG", "POPULATE", "8000", "key", "10000"]);
    server.ok(&["CONFIG", "SET", "snapshot-buffer-limit", "2mb"]);
    wait_for(&server, "snapshot_buffer_limit", &(2 * MB).to_string());
    let mut replica = server.client();
    replica.ok(&["REPLCONF", "capa", "eof"]);
    assert!(replica.psync("?", "-1").starts_with("FULLRESYNC"));
    let mut client = server.client();
    (0..8000).for_each(|key| client.ok(&["SET", &format!("key:{key}"), "other"]));
    wait_for(&server, "connected_slaves", "0");
    wait_for(&server, "mem_snapshot_buffer", "0");
    assert!(server.log().contains("Giving up the snapshot"), "{}", server.log());
    let digest = server.ask(&["DEBUG", "DIGEST"]);
    begin_save(&server);
    finish_save(&server, &digest);
}

#[test]
fn a_bgsave_that_was_given_up_leaves_the_old_file_and_refuses_no_writes() {
    let server = start("noeviction");
    server.ok(&["DEBUG", "POPULATE", "400", "key", "10000"]);
    server.ok(&["SAVE"]);
    let digest = server.ask(&["DEBUG", "DIGEST"]);
    server.ok(&["CONFIG", "SET", "snapshot-buffer-limit", "1mb", "save", "3600 1"]);
    wait_for(&server, "snapshot_buffer_limit", &MB.to_string());
    begin_save(&server);
    let mut client = server.client();
    (0..400).for_each(|key| client.ok(&["SET", &format!("key:{key}"), "other"]));
    wait_for(&server, "rdb_last_bgsave_status", "err");
    client.ok(&["SET", "key", "other"]);
    server.ok(&["DEBUG", "RELOAD", "NOSAVE"]);
    assert_eq!(server.ask(&["DEBUG", "DIGEST"]), digest);
}
