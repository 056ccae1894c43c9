//! The tables of keys: their memory, slots that share one, and all keys in one slot.

use balas_tests::cluster::Cluster;
use balas_tests::resp::Client;
use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, wait_until};

/// Sends commands in one pipeline, and asserts that none of them fails.
fn run_all(client: &mut Client, lines: impl Iterator<Item = String>) {
    let commands: Vec<Vec<String>> = lines.map(|line| line.split(' ').map(String::from).collect()).collect();
    client.send_all(&commands);
    for _ in &commands {
        let reply = client.receive();
        assert!(!reply.is_error(), "{reply}");
    }
}

#[test]
fn small_databases_take_little_memory_and_give_it_back() {
    for (databases, max_bytes) in [(16, 1 << 19), (1000, 3 << 19)] {
        let server = Server::start(Kind::Balas, &[&format!("databases {databases}")]);
        let (before, mut client) = (server.info_number("used_memory"), server.client());
        for db in 0..databases {
            client.call_line(&format!("SELECT {db}"));
            run_all(&mut client, (0..8000 / databases).map(|n| format!("SET key:{n} v EX 1000")));
        }
        let grown = || server.info_number("used_memory") - before;
        assert!(grown() < max_bytes + 8000 * 100, "{} bytes", grown());
        server.ok(&["FLUSHALL"]);
        wait_until("the tables are freed", SOON, || grown() < max_bytes);
    }
}

#[test]
fn commands_can_name_several_slots_of_one_partition() {
    let server = Server::start(Kind::Balas, &["databases 1000"]);
    let (mut client, keys) = (server.client(), "a b c d e f g h i j");
    run_all(&mut client, [format!("WATCH {keys}"), format!("BLPOP {keys} 0.001")].into_iter());
    client.send_all(&[Vec::from_iter(format!("BLPOP {keys} 0").split(' '))]);
    wait_until("the client is blocked", SOON, || server.info_number("blocked_clients") == 1);
    let script = "for n = 1, 50 do redis.call('SET', n, n) end return redis.call('RPUSH', KEYS[1], 'x')";
    assert_eq!(server.ask(&["EVAL", script, "1", "j"]), "1");
    assert_eq!(client.receive().texts(), ["j", "x"]);
    assert_eq!(server.ask_line("DEL 1 2 3 4 5 6 7 8 9 10"), "10");
}

#[test]
fn trimslots_in_an_aof_deletes_only_its_slots_outside_a_cluster() {
    let mut server = Server::new(Kind::Balas, &["appendonly yes", "databases 1000"]);
    // The slots of b and f are 3300 and 3168.
    let aof = "*5 $4 MSET $1 b $1 1 $1 f $1 1 *5 $9 TRIMSLOTS $6 RANGES $1 1 $4 3300 $4 3300 ";
    std::fs::write(server.dir.join("appendonly.aof"), aof.replace(' ', "\r\n")).expect("a file");
    server.launch();
    server.wait_until_ready();
    assert_eq!(["EXISTS b", "EXISTS f"].map(|line| server.ask_line(line)), ["0", "1"]);
}

#[test]
fn threads_and_snapshots_do_not_keep_eviction_from_one_hash_tag() {
    let server =
        Server::start(Kind::Balas, &["io-threads 2", "maxmemory 4mb", "maxmemory-policy allkeys-lru"]);
    std::thread::scope(|scope| {
        for (writer, mut client) in [server.client(), server.client()].into_iter().enumerate() {
            scope.spawn(move || {
                for turn in 0..100 {
                    client.call_line("BGSAVE");
                    run_all(
                        &mut client,
                        (0..100).map(|n| format!("SET {{tag}}{writer}:{turn}:{n} {n:0500}")),
                    );
                }
            });
        }
    });
    assert!(server.info_number("evicted_keys") > 0);
}

#[test]
fn a_scan_for_a_hash_tag_visits_only_its_slot() {
    let cluster = Cluster::start(&[Kind::Balas], &[]);
    cluster.form(1);
    let mut client = cluster.nodes[0].client();
    run_all(&mut client, (0..1000).map(|n| format!("SET key:{n} v")).chain(["SET {tag}:1 v".into()]));
    let reply = client.call_line("SCAN 0 MATCH {tag}:*");
    assert_eq!(reply.items()[0].to_string(), "0");
    assert_eq!(reply.items()[1].items().len(), 1);
    assert_eq!(client.call_line("KEYS {tag}:*").items().len(), 1);
}

#[test]
fn a_key_does_not_push_its_string_into_a_much_larger_block() {
    let server = Server::start(Kind::Balas, &["enable-debug-command yes"]);
    let (mut client, key) = (server.client(), "cache:user:12345678");
    for (len, max_bytes) in [(450, 550), (500, 630), (900, 1060), (1000, 1150), (1023, 1150), (1024, 1150)] {
        let value = "v".repeat(len);
        client.ok(&["SET", key, &value, "EX", "1000"]);
        for _ in 0..2 {
            let bytes = client.call(&["MEMORY", "USAGE", key]).as_i64().unwrap();
            assert!(bytes <= max_bytes, "{bytes} bytes for {len}");
            client.ok(&["DEBUG", "RELOAD"]);
        }
        client.call(&["APPEND", key, "w"]);
        assert_eq!(client.ask(&["GET", key]), value + "w");
    }
}
