//! Expiration of hash fields. Redis 7.2 does not have it, so the tests follow the documentation of Redis
//! 7.4.

mod backlog;

use balas_tests::resp::Client;
use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, wait_until};

const YEAR_2100_MS: &str = "4102444800000";

fn start(directives: &[&str]) -> Server {
    Server::start_for_replication(Kind::Balas, directives)
}

/// Asserts the reply to a command, which is written with its RESP type, as in `:1` and `$"text"`.
#[track_caller]
fn expect(client: &mut Client, line: &str, reply: &str) {
    assert_eq!(format!("{:?}", client.call_line(line)), reply, "{line}");
}

/// Runs a command whose reply is a list of integers.
#[track_caller]
fn numbers(client: &mut Client, line: &str) -> Vec<i64> {
    let reply = client.call_line(line);
    reply.items().iter().map(|item| item.as_i64().unwrap_or_else(|| panic!("{line}: {reply:?}"))).collect()
}

#[test]
fn with_noloop_a_client_is_notified_of_a_field_that_expires_when_it_reads_it() {
    let node = start(&[]);
    let client = &mut node.client();
    expect(client, "DEBUG SET-ACTIVE-EXPIRE 0", "+OK");
    client.call_line("HELLO 3");
    expect(client, "CLIENT TRACKING ON BCAST NOLOOP", "+OK");
    client.call_line("HSET h a 1 b 2");
    assert_eq!(numbers(client, "HPEXPIRE h 50 FIELDS 1 a"), [1]);
    wait_until("the field has expired", SOON, || format!("{:?}", client.call_line("HGET h a")) == "_");
    // The client has only read the hash, so this is not one of its own changes.
    assert_eq!(client.receive().to_string(), "invalidate\nh");
}

#[test]
fn tracking_clients_are_notified_of_fields_that_expire() {
    let node = start(&[]);
    let (writer, reader) = (&mut node.client(), &mut node.client());
    reader.call_line("HELLO 3");
    expect(reader, "CLIENT TRACKING ON", "+OK");
    writer.call_line("HSET h a 1 b 2");
    assert_eq!(numbers(writer, "HPEXPIRE h 200 FIELDS 1 a"), [1]);
    expect(reader, "HGET h b", "$\"2\"");
    // No command accesses the hash now. The expire cycle deletes the field.
    assert_eq!(reader.receive().to_string(), "invalidate\nh");
    assert_eq!(writer.call_line("HLEN h").as_i64(), Some(1));
}

#[test]
fn replies_are_as_documented_for_redis_7_4() {
    let node = start(&[]);
    let c = &mut node.client();
    c.call_line("HSET h a 1 b 2 c 3");
    assert_eq!(numbers(c, "HEXPIRE none 10 FIELDS 2 a b"), [-2, -2]);
    assert_eq!(numbers(c, "HEXPIRE h 1000 FIELDS 2 a none"), [1, -2]);
    expect(c, "OBJECT ENCODING h", "$\"listpackex\"");
    assert_eq!(numbers(c, "HTTL h FIELDS 3 a b none"), [1000, -1, -2]);
    let left = numbers(c, "HPTTL h FIELDS 1 a")[0];
    assert!((990_000..=1_000_000).contains(&left), "{left}");
    assert_eq!(numbers(c, &format!("HPEXPIREAT h {YEAR_2100_MS} FIELDS 1 b")), [1]);
    assert_eq!(numbers(c, "HEXPIRETIME h FIELDS 3 b c none"), [4_102_444_800, -1, -2]);
    assert_eq!(numbers(c, "HPEXPIRETIME h FIELDS 1 b"), [4_102_444_800_000]);
    // For GT and LT, a field that does not expire has an infinite time to live.
    assert_eq!(numbers(c, "HEXPIREAT h 4102444801 NX FIELDS 2 b c"), [0, 1]);
    assert_eq!(numbers(c, "HPERSIST h FIELDS 3 c c none"), [1, -1, -2]);
    assert_eq!(numbers(c, "HEXPIREAT h 4102444801 XX FIELDS 2 b c"), [1, 0]);
    assert_eq!(numbers(c, "HEXPIREAT h 4102444801 GT FIELDS 2 b c"), [0, 0]);
    assert_eq!(numbers(c, "HEXPIREAT h 4102444802 gt FIELDS 1 b"), [1]);
    assert_eq!(numbers(c, "HEXPIREAT h 4102444802 LT FIELDS 2 b c"), [0, 1]);
    // Overwriting a field removes its expiration, incrementing it does not.
    c.call_line("HSET h a 5");
    assert_eq!(numbers(c, "HTTL h FIELDS 1 a"), [-1]);
    c.call_line("HSET h n 5");
    c.call_line("HEXPIRE h 1000 FIELDS 1 n");
    expect(c, "HINCRBY h n 1", ":6");
    expect(c, "HINCRBYFLOAT h n 0.5", "$\"6.5\"");
    assert_eq!(numbers(c, "HTTL h FIELDS 1 n"), [1000]);
    // A time in the past deletes the field. The hash is deleted with its last field.
    assert_eq!(numbers(c, "HEXPIRE h 0 FIELDS 1 n"), [2]);
    expect(c, "HEXISTS h n", ":0");
    assert_eq!(numbers(c, "HPEXPIREAT h 1 FIELDS 3 a b c"), [2, 2, 2]);
    expect(c, "EXISTS h", ":0");
    c.call_line("HSET h a 1 b 2");
    expect(c, "HSCAN h 0 NOVALUES", "*[$\"0\", *[$\"a\", $\"b\"]]");
}

#[test]
fn errors_are_as_in_redis_7_4() {
    let node = start(&[]);
    let c = &mut node.client();
    c.call_line("SET s 1");
    c.call_line("HSET h a 1");
    for (line, error) in [
        ("HEXPIRE s 1 FIELDS 1 a", "WRONGTYPE Operation against a key holding the wrong kind of value"),
        ("HTTL s FIELDS 1 a", "WRONGTYPE Operation against a key holding the wrong kind of value"),
        ("HEXPIRE h x FIELDS 1 a", "ERR value is not an integer or out of range"),
        ("HEXPIRE h -1 FIELDS 1 a", "ERR invalid expire time, must be >= 0"),
        ("HEXPIRE h 9223372036854775807 FIELDS 1 a", "ERR invalid expire time in 'hexpire' command"),
        ("HPEXPIREAT h 70368744177664 FIELDS 1 a", "ERR invalid expire time in 'hpexpireat' command"),
        ("HEXPIRE h 1 NX 1 a b", "ERR Mandatory argument FIELDS is missing or not at the right position"),
        ("HEXPIRE h 1 FIELDS 0 a", "ERR Parameter `numFields` should be greater than 0"),
        ("HEXPIRE h 1 FIELDS x a", "ERR Parameter `numFields` should be greater than 0"),
        ("HEXPIRE h 1 FIELDS 2 a", "ERR The `numfields` parameter must match the number of arguments"),
        ("HPERSIST h FIELDS 1 a b", "ERR The `numfields` parameter must match the number of arguments"),
        ("HEXPIRE h 1 FIELDS", "ERR wrong number of arguments for 'hexpire' command"),
    ] {
        expect(c, line, &format!("-{}", error.escape_default()));
    }
    assert_eq!(numbers(c, "HTTL h FIELDS 1 a"), [-1], "nothing has changed");
}

/// Writes a hash that is a hash table. Two fields expire long after the test.
fn write_large_hash(client: &mut Client) {
    let fields: Vec<String> = (0..600).map(|n| format!("f{n} {n}")).collect();
    client.call_line(&format!("HSET large {}", fields.join(" ")));
    client.call_line(&format!("HPEXPIREAT large {YEAR_2100_MS} FIELDS 2 f1 f2"));
}

#[test]
fn expired_fields_are_deleted_by_reads_and_by_the_expire_cycle() {
    let node = start(&[]);
    let c = &mut node.client();
    write_large_hash(c);
    expect(c, "OBJECT ENCODING large", "$\"hashtable\"");
    // Without the expire cycle.
    c.call_line("DEBUG SET-ACTIVE-EXPIRE 0");
    c.call_line("HSET h a 1 b 2");
    c.call_line("HPEXPIRE large 1 FIELDS 2 f3 f4");
    c.call_line("HPEXPIRE h 1 FIELDS 1 a");
    wait_until("the last field has expired", SOON, || node.client().call_line("HGET h a").bytes().is_none());
    expect(c, "HGETALL h", "*[$\"b\", $\"2\"]");
    expect(c, "HLEN large", ":598");
    expect(c, "HMGET large f2 f3 f5", "*[$\"2\", $-1, $\"5\"]");
    c.call_line("HPEXPIRE h 1 FIELDS 1 b");
    wait_until("the hash is deleted with its last field", SOON, || {
        node.client().call_line("EXISTS h").as_i64() == Some(0)
    });
    // With the expire cycle, and without reads.
    c.call_line("HSET h a 1");
    c.call_line("HPEXPIRE h 1 FIELDS 1 a");
    c.call_line("DEBUG SET-ACTIVE-EXPIRE 1");
    wait_until("the expire cycle has deleted the hash", SOON, || {
        node.client().call_line("DBSIZE").as_i64() == Some(1)
    });
    assert!(node.info("db0").contains("subexpiry=1"), "{}", node.info("db0"));
}

/// The dataset of [`fill`], for comparisons.
fn state(client: &mut Client) -> Vec<String> {
    [
        "HLEN large",
        "HGETALL small",
        "HPEXPIRETIME large FIELDS 3 f1 f2 f3",
        "HPEXPIRETIME small FIELDS 2 a b",
        "DEBUG DIGEST",
    ]
    .iter()
    .map(|line| format!("{:?}", client.call_line(line)))
    .collect()
}

fn fill(client: &mut Client) -> Vec<String> {
    write_large_hash(client);
    client.call_line("HSET small a 1 b 2");
    client.call_line(&format!("HPEXPIREAT small {YEAR_2100_MS} FIELDS 1 a"));
    state(client)
}

#[test]
fn rdb_files_contain_the_expiration_of_fields() {
    let mut node = start(&[]);
    let before = fill(&mut node.client());
    node.ok(&["SAVE"]);
    let file = std::fs::read(node.dir.join("dump.rdb")).expect("saved");
    assert!(file.starts_with(b"REDIS0012"));
    node.kill();
    node.restart();
    assert_eq!(state(&mut node.client()), before);
    let c = &mut node.client();
    c.call_line("DEL small large");
    c.call_line("SET s 1");
    node.ok(&["SAVE"]);
    let file = std::fs::read(node.dir.join("dump.rdb")).expect("saved");
    assert!(file.starts_with(b"REDIS0011"), "version 12 is used only if fields expire");
}

#[test]
fn the_aof_contains_the_expiration_of_fields() {
    let mut node = start(&["appendonly yes", "appendfsync always"]);
    let c = &mut node.client();
    fill(c);
    c.call_line("HSET counted n 1 gone 2");
    c.call_line(&format!("HPEXPIREAT counted {YEAR_2100_MS} FIELDS 1 n"));
    c.call_line("HINCRBYFLOAT counted n 0.5");
    c.call_line("HEXPIRE counted 0 FIELDS 1 gone");
    c.call_line("HEXPIRE small 5000 FIELDS 1 b");
    let before = state(c);
    node.kill();
    node.restart();
    let c = &mut node.client();
    assert_eq!(state(c), before);
    expect(c, "HGETALL counted", "*[$\"n\", $\"1.5\"]");
    assert_eq!(numbers(c, "HPEXPIRETIME counted FIELDS 1 n"), [4_102_444_800_000]);
    // The same after a rewrite.
    assert_eq!(node.ask(&["BGREWRITEAOF"]), "Background append only file rewriting started");
    wait_until("the AOF is rewritten", SOON, || node.info("aof_rewrite_in_progress") == "0");
    node.kill();
    node.restart();
    assert_eq!(state(&mut node.client()), before);
}

#[test]
fn copy_rename_and_dump_keep_the_expiration_of_fields() {
    let node = start(&[]);
    let c = &mut node.client();
    fill(c);
    c.call_line("COPY small copied");
    c.call_line("RENAME small renamed");
    let dump = c.call_line("DUMP renamed");
    let payload = dump.bytes().expect("a payload").to_vec();
    assert_eq!(payload[payload.len() - 10..][..2], [12, 0], "the RDB version with expirations of fields");
    let restored = c.call(&[b"RESTORE", &b"restored"[..], b"0", &payload]);
    assert_eq!(restored.bytes(), Some(&b"OK"[..]));
    c.call_line("MOVE copied 1");
    for key in ["renamed", "restored"] {
        assert_eq!(numbers(c, &format!("HPEXPIRETIME {key} FIELDS 2 a b")), [4_102_444_800_000, -1]);
    }
    c.call_line("SWAPDB 0 1");
    assert_eq!(numbers(c, "HPEXPIRETIME copied FIELDS 1 a"), [4_102_444_800_000]);
    // The expire cycle finds the key in its new database.
    c.call_line("HPEXPIRE copied 1 FIELDS 1 a");
    wait_until("the field has expired", SOON, || node.client().call_line("HLEN copied").as_i64() == Some(1));
}

#[test]
fn a_replica_hides_expired_fields_until_its_master_deletes_them() {
    let (master, replica) = (start(&[]), start(&[]));
    let c = &mut master.client();
    let expected = fill(c);
    replica.replicate(master.port);
    replica.wait_until_in_sync(&master);
    let r = &mut replica.client();
    assert_eq!(state(r), expected);
    c.call_line("DEBUG SET-ACTIVE-EXPIRE 0");
    c.call_line("HSET small c 3");
    c.call_line("HPEXPIRE small 100 FIELDS 1 c");
    expect(c, "WAIT 1 10000", ":1");
    wait_until("the replica hides the field", SOON, || {
        let r = &mut replica.client();
        numbers(r, "HTTL small FIELDS 3 a b c")[2] == -2
    });
    expect(r, "HLEN small", ":2");
    expect(r, "HGET small c", "$-1");
    // This command deletes the field on the master, which replicates the deletion.
    expect(c, "HLEN small", ":2");
    replica.wait_until_in_sync(&master);
    wait_until("the replica deletes the field", SOON, || {
        replica.ask(&["DEBUG", "DIGEST"]) == master.ask(&["DEBUG", "DIGEST"])
    });
}
