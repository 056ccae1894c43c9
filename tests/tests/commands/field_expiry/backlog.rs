//! Many keys or fields that have expired and are still stored: commands do not pay for them, and the cycles catch up.

use super::start;
use balas_tests::resp::Client;
use balas_tests::server::Server;
use balas_tests::wait::{SOON, wait_until};

/// Runs `body`, which is Lua code, for each `n` from 1 to `count`. Time stands still meanwhile.
fn repeat(client: &mut Client, count: usize, body: &str) {
    let reply = client.call(&["EVAL", &format!("for n = 1, {count} do {body} end"), "0"]);
    assert!(!reply.is_error(), "{reply}");
}

/// Gives a hash the fields `f1`, `f2` … with the value 5, and waits until they have expired.
fn add_expired_fields(client: &mut Client, key: &str, count: usize) {
    repeat(client, count, &format!("redis.call('HSETEX', '{key}', 'PX', 5, 'FIELDS', 1, 'f' .. n, 5)"));
    wait_until("the fields have expired", SOON, || client.ask(&["HEXISTS", key, "f1"]) == "0");
}

/// Asserts the replies to commands. A null is written as -1.
#[track_caller]
fn expect(server: &Server, lines: &[(&str, &str)]) {
    for (line, reply) in lines {
        assert_eq!(server.ask_line(line).replace('\n', " ").trim(), *reply, "{line}");
    }
}

fn wait_for_same_data(master: &Server, replica: &Server) {
    // DEBUG DIGEST hides expired keys, so equal digests alone do not show that their deletions have arrived.
    replica.wait_until_in_sync(master);
    wait_until("the replica has the data of its master", SOON, || {
        replica.ask(&["DEBUG", "DIGEST"]) == master.ask(&["DEBUG", "DIGEST"])
    });
}

/// Writes to expired fields of the hash `h`, with their replies.
const WRITES: &[(&str, &str)] = &[
    ("HINCRBY h f1 1", "1"),
    ("HINCRBYFLOAT h f2 0.5", "0.5"),
    ("HSETNX h f3 1", "1"),
    ("HSET h f4 1 f4 2", "1"),
    ("HDEL h f5", "0"),
    ("HGETEX h PERSIST FIELDS 1 f6", "-1"),
    ("HGETDEL h FIELDS 1 f7", "-1"),
    ("HPERSIST h FIELDS 1 f8", "-2"),
    ("HEXPIRE h 100 FIELDS 1 f9", "-2"),
    ("HSETEX h FXX FIELDS 1 f10 1", "0"),
    ("HSETEX h KEEPTTL FIELDS 1 f11 1", "1"),
    ("HTTL h FIELDS 3 f1 f2 f11", "-1 -1 -1"),
    ("HLEN h", "6"),
];

#[test]
fn commands_hide_expired_fields_and_remove_only_those_that_they_write() {
    // A small hash, and a table.
    for count in [100, 1000] {
        let (mut master, replica) = (start(&["appendonly yes"]), start(&[]));
        replica.replicate(master.port);
        replica.wait_until_in_sync(&master);
        master.ok(&["DEBUG", "SET-ACTIVE-EXPIRE", "0"]);
        expect(&master, &[("HSET h stays 1", "1"), ("RPUSH list h", "1")]);
        add_expired_fields(&mut master.client(), "h", count);
        add_expired_fields(&mut master.client(), "gone", count);
        wait_for_same_data(&master, &replica);
        let reads = [
            ("HMGET h stays f1", "1 -1"),
            ("HLEN h", "1"),
            ("HSTRLEN h f1", "0"),
            ("HTTL h FIELDS 2 f1 stays", "-2 -1"),
            ("HGETALL h", "stays 1"),
            ("HVALS h", "1"),
            ("HSCAN h 0 COUNT 1000", "0 stays 1"),
            ("HRANDFIELD h -2", "stays stays"),
            ("HRANDFIELD h 5", "stays"),
            ("SORT_RO list BY nosort GET *->f1 GET *->stays", "-1 1"),
            ("EXISTS h gone", "1"),
            ("TTL gone", "-2"),
        ];
        expect(&master, &reads);
        expect(&replica, &reads);
        assert_eq!(master.info("expired_subkeys"), "0");
        expect(&master, WRITES);
        assert_eq!(master.info("expired_subkeys"), "11");
        expect(&master, &[("LPUSH gone element", "1")]);
        assert_eq!(master.info_number("expired_subkeys"), 11 + count as i64);
        wait_for_same_data(&master, &replica);
        master.ok(&["DEBUG", "SET-ACTIVE-EXPIRE", "1"]);
        wait_until("the cycle has removed the rest", SOON, || !master.info("db0").contains("subexpiry"));
        assert_eq!(master.info_number("expired_subkeys"), 2 * count as i64);
        wait_for_same_data(&master, &replica);
        let digest = master.ask(&["DEBUG", "DIGEST"]);
        master.terminate();
        master.restart();
        assert_eq!(master.ask(&["DEBUG", "DIGEST"]), digest);
    }
}

#[test]
fn sort_stores_the_same_on_a_replica_and_in_the_aof_if_fields_have_expired() {
    let (master, replica) = (start(&["appendonly yes"]), start(&[]));
    replica.replicate(master.port);
    replica.wait_until_in_sync(&master);
    master.ok(&["DEBUG", "SET-ACTIVE-EXPIRE", "0"]);
    expect(&master, &[("HSET h stays 1", "1"), ("HSET g f1 2 f2 2", "2"), ("RPUSH list g h", "2")]);
    add_expired_fields(&mut master.client(), "h", 100);
    expect(
        &master,
        &[("SORT list BY *->f1 STORE by", "2"), ("SORT list BY nosort GET *->f2 STORE got", "2")],
    );
    let stored = [("LRANGE by 0 -1", "h g"), ("LRANGE got 0 -1", "2")];
    expect(&master, &stored);
    wait_for_same_data(&master, &replica);
    master.ok(&["DEBUG", "LOADAOF"]);
    expect(&master, &stored);
}

#[test]
fn a_backlog_that_outlasts_a_tick_is_removed_here_and_on_the_replica() {
    // A cycle has half a millisecond in a tick.
    let (master, replica) = (start(&["hz 500"]), start(&[]));
    replica.replicate(master.port);
    replica.wait_until_in_sync(&master);
    let writes =
        "redis.call('SET', n, 1, 'PX', 5) redis.call('HSETEX', 'h' .. n, 'PX', 5, 'FIELDS', 1, 'f', 1)";
    repeat(&mut master.client(), 10_000, writes);
    wait_until("all is removed", SOON, || {
        [master.info("expired_keys"), master.info("expired_subkeys")] == ["10000", "10000"]
    });
    wait_until("the last step has ended", SOON, || master.ask(&["DBSIZE"]) == "0");
    assert!(master.info_number("expired_time_cap_reached_count") > 0);
    wait_for_same_data(&master, &replica);
    expect(&replica, &[("DBSIZE", "0")]);
}

#[test]
fn the_cycle_removes_as_many_fields_as_have_expired() {
    // A fixed number of fields for each tick would not be enough.
    let node = start(&["hz 2", "server-identity valkey"]);
    node.ask_line("HSETEX h EX 1000 FIELDS 1 stays 1");
    add_expired_fields(&mut node.client(), "h", 20_000);
    add_expired_fields(&mut node.client(), "gone", 1_000);
    wait_until("the fields are removed", SOON, || node.info("expired_fields") == "21000");
    // The cycle counts fields while it holds their slot, and the key counts follow when it unlocks. These reads wait for that.
    expect(&node, &[("HLEN h", "1"), ("EXISTS gone", "0")]);
    assert!(node.info("db0").starts_with("keys=1,expires=0,avg_ttl=0,keys_with_volatile_items=1"));
    // A time in the past counts too.
    expect(&node, &[("HEXPIRE h 0 FIELDS 2 stays missing", "2 -2"), ("HSETEX h PXAT 1 FIELDS 1 new 1", "1")]);
    assert_eq!(node.info("expired_fields"), "21002");
}

#[test]
fn keys_that_stay_do_not_delay_the_expiry_of_others() {
    let node = start(&["hz 2"]);
    let client = &mut node.client();
    repeat(client, 30_000, "redis.call('SET', n, 1, 'EX', 1000)");
    client.ok(&["SELECT", "1"]);
    repeat(client, 1_000, "redis.call('SET', n, 1, 'PX', 5)");
    wait_until("the keys of the other database are removed", SOON, || node.info("expired_keys") == "1000");
}

#[test]
fn a_higher_effort_leaves_fewer_expired_keys() {
    // With the default effort, a tick would remove about 20 keys.
    let node = start(&["hz 1", "active-expire-effort 10"]);
    repeat(&mut node.client(), 60_000, "redis.call('SET', n, 1, 'PX', n % 15 == 0 and 5 or 1000000)");
    wait_until("most expired keys are removed", SOON, || node.info_number("expired_keys") > 3_000);
}

#[test]
fn a_writable_replica_expires_its_own_fields_and_keys() {
    let (master, replica) = (start(&[]), start(&["replica-read-only no", "hz 2"]));
    replica.replicate(master.port);
    replica.wait_until_in_sync(&master);
    replica.ok(&["DEBUG", "SET-ACTIVE-EXPIRE", "0"]);
    replica.ask_line("HSET h stays 1");
    add_expired_fields(&mut replica.client(), "h", 1_000);
    expect(&replica, WRITES);
    repeat(&mut replica.client(), 10_000, "redis.call('SET', n, 1, 'PX', 5)");
    replica.ok(&["DEBUG", "SET-ACTIVE-EXPIRE", "1"]);
    wait_until("the replica has removed them", SOON, || replica.info("slave_expires_tracked_keys") == "0");
    wait_until("it has counted them", SOON, || {
        [replica.info("expired_keys"), replica.info("expired_subkeys")] == ["10000", "1000"]
    });
}
