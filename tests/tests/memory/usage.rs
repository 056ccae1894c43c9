//! The memory that the process takes from the operating system.

use balas_tests::operate::fill;
use balas_tests::server::{BOTH, Kind, Server};
use balas_tests::wait::{SOON, wait_until};
use std::fs;

/// The IO thread allocates the value, and another thread frees it.
#[test]
fn the_memory_of_a_large_hash_is_returned_after_unlink() {
    let server = Server::start(Kind::Balas, &[]);
    let mut client = server.client();
    let resident = || server.info_number("used_memory_rss");
    let empty = resident();
    for batch in 0..500 {
        let fields: String =
            (0..1000).map(|field| format!(" field:{batch}:{field} value:{field:090}")).collect();
        assert_eq!(client.call_line(&format!("HSET hash{fields}")).as_i64(), Some(1000));
    }
    let grown = resident() - empty;
    assert_eq!(client.ask(&["UNLINK", "hash"]), "1");
    wait_until("the memory is returned", SOON, || resident() - empty < grown / 3);
}

/// The peak memory usage of a server's process, in MB.
pub(crate) fn peak_megabytes(server: &Server) -> u64 {
    balas_tests::missing::needs_linux("/proc");
    let status = fs::read_to_string(format!("/proc/{}/status", server.pid())).expect("the status");
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).expect("the peak");
    line.trim().trim_end_matches(" kB").parse::<u64>().expect("a number") / 1024
}

#[test]
fn memory_stats_has_the_fields_and_types_of_stock() {
    for resp in ["2", "3"] {
        let [stock, balas] = BOTH.map(|kind| {
            let server = Server::start(kind, &[]);
            fill(&server, 10);
            let mut client = server.client();
            client.call(&["HELLO", resp]);
            let stats = client.call(&["MEMORY", "STATS"]);
            let fields = stats.items().chunks(2).map(|field| (field[0].to_string(), field[1].kind()));
            fields.collect::<Vec<_>>()
        });
        assert_eq!(balas, stock, "RESP{resp}");
    }
}

#[test]
fn a_large_value_is_not_copied() {
    // A replica that is held up also reads up to 64 MB ahead, which must be well below half of this.
    const MEGABYTES: u64 = 250;
    let value = "x".repeat(MEGABYTES as usize * 1_000_000);
    let grown = |server: &Server, command: &[&str]| {
        let before = peak_megabytes(server);
        server.ok(command);
        peak_megabytes(server) - before
    };
    for command in [&["SET", "key", &value][..], &["SETEX", "key", "1000", &value]] {
        let server = Server::start(Kind::Balas, &["appendonly yes", "repl-diskless-sync-delay 0"]);
        let replica = Server::start(Kind::Balas, &[&format!("replicaof 127.0.0.1 {}", server.port)]);
        replica.wait_until_linked();
        let replica_before = peak_megabytes(&replica);
        let of_master = grown(&server, command);
        assert!(of_master < MEGABYTES * 3 / 2, "{}: {of_master} MB", command[0]);
        wait_until("the replica has the value", SOON, || {
            replica.ask(&["STRLEN", "key"]) == value.len().to_string()
        });
        let of_replica = peak_megabytes(&replica) - replica_before;
        assert!(of_replica < MEGABYTES * 3 / 2, "{} on the replica: {of_replica} MB", command[0]);
        // The write log does not keep the value, either.
        let with_value = server.info_number("used_memory");
        assert_eq!(server.ask(&["DEL", "key"]), "1");
        let freed = MEGABYTES as i64 * 900_000;
        wait_until("the memory is freed", SOON, || server.info_number("used_memory") + freed < with_value);
    }
}

#[test]
fn a_small_database_is_freed_when_flushall_replies() {
    let server = Server::start(Kind::Balas, &["enable-debug-command yes"]);
    let mut client = server.client();
    client.call(&["DEBUG", "POPULATE", "5000", "key", "1000"]);
    let before = client.info_number("used_memory");
    client.ok(&["FLUSHALL"]);
    let freed = before - client.info_number("used_memory");
    assert!(freed > 5_000_000, "{freed} bytes were freed");
}

#[test]
fn memory_doctor_reports_large_query_buffers() {
    let server = Server::start(Kind::Balas, &[]);
    let mut client = server.client();
    assert!(client.ask(&["MEMORY", "MALLOC-STATS"]).len() > 100);
    client.ok(&["MEMORY", "PURGE"]);
    assert!(client.ask(&["MEMORY", "DOCTOR"]).contains("nearly empty"));
    assert_eq!(client.ask(&["SETRANGE", "key", "10000000", "x"]), "10000001");
    let mut other = server.client();
    other.send_bytes(b"*2\r\n$6\r\nAPPEND\r\n$2000000\r\n");
    other.send_bytes(&vec![b'x'; 1_000_000]);
    // Clients are counted once a second.
    let mut text = String::new();
    for _ in 0..500 {
        text = client.ask(&["MEMORY", "DOCTOR"]);
        if text.contains("Client buffers are large") {
            return;
        }
        std::thread::sleep(std::time::Duration::from_millis(10));
    }
    panic!("{text}");
}

#[test]
fn free_memory_is_returned_to_the_system() {
    let server = Server::start(Kind::Balas, &[]);
    let mut client = server.client();
    let value = "x".repeat(200_000);
    for key in 0..500 {
        client.ok(&["SET", &key.to_string(), &value]);
    }
    assert!(client.info_number("used_memory_rss") >> 20 > 90);
    client.ok(&["FLUSHALL"]);
    let mut resident_mb = || client.info_number("used_memory_rss") >> 20;
    for _ in 0..1000 {
        if resident_mb() < 60 {
            return;
        }
        std::thread::sleep(std::time::Duration::from_millis(10));
    }
    panic!("{} MB", resident_mb());
}

#[test]
fn another_thread_frees_a_large_value_that_a_command_replaces() {
    let server = Server::start(Kind::Balas, &[]);
    let mut client = server.client();
    client.call(&["SADD", "small", "member"]);
    let payload = "return redis.call('RESTORE', 'large', 0, redis.call('DUMP', 'small'), 'REPLACE')";
    let commands: [&[&str]; 5] = [
        &["SET", "large", "value"],
        &["MSET", "large", "value"],
        &["SETEX", "large", "100", "value"],
        &["SUNIONSTORE", "large", "small"],
        &["EVAL", payload, "0"],
    ];
    for (command, freed) in commands.into_iter().zip(1..) {
        client.call(&["DEL", "large"]);
        client.call(&["EVAL", "for i = 1, 5000 do redis.call('SADD', 'large', 'member ' .. i) end", "0"]);
        client.call(command);
        wait_until(&format!("{command:?} has freed it"), SOON, || {
            client.info_number("lazyfreed_objects") == freed
        });
    }
}

/// The write log refers to the first value for a while.
#[test]
fn a_string_that_grows_in_long_pieces_is_stored_once() {
    let server = Server::start(Kind::Balas, &["appendonly yes", "auto-aof-rewrite-percentage 0"]);
    let (mut client, piece) = (server.client(), "v".repeat(1_100_000));
    client.ok(&["SET", "key", &piece]);
    wait_until("the string is long", SOON, || {
        client.call(&["APPEND", "key", &piece]).as_i64() > Some(40 << 20)
    });
    wait_until("it takes its own size", SOON, || server.info_number("used_memory") < 60 << 20);
}

#[test]
fn repeated_slot_ranges_are_rejected_without_expanding_them() {
    let node = Server::start(Kind::Balas, &["cluster-enabled yes"]);
    let before = peak_megabytes(&node);
    let reply = node.ask_line(&format!("CLUSTER ADDSLOTSRANGE{}", " 0 16383".repeat(10_000)));
    assert_eq!(reply, "-ERR Slot 0 specified multiple times");
    assert!(peak_megabytes(&node) < before + 100);
}
