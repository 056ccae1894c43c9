//! With `replication-mode sync`, no client sees a write before the in-sync replicas have it.

use super::waiting::{has_output, sending, wait_for};
use balas_tests::server::{Kind, Server, both};
use balas_tests::wait::{SOON, wait_until};
use std::net::Shutdown;

/// Returns a master and its replica. The master needs the replica, so it waits five seconds for a paused one.
fn pair(kind: Kind, directives: &[&str]) -> (Server, Server) {
    let own = ["replication-mode sync", "min-sync-replicas 1", "enable-debug-command yes"];
    let master = Server::start_for_replication(Kind::Balas, &[&own, directives].concat());
    let replica = Server::start_for_replication(kind, directives);
    assert_eq!(master.ask_line("SET k 0"), "-NOREPLICAS Not enough good replicas to write.");
    replica.replicate(master.port);
    wait_for(&master, "in_sync_replicas", "1");
    (master, replica)
}

#[test]
fn everything_that_shows_a_write_waits_and_other_reads_do_not() {
    for threads in ["io-threads 1", "io-threads 3"] {
        let (master, replica) = pair(Kind::Balas, &[threads, "notify-keyspace-events E$"]);
        master.ok(&["MSET", "other", "1", "cached", "1", "expiring", "1"]);
        let (mut events, mut news, mut cache) = (master.client(), master.client(), master.client());
        events.call_line("SUBSCRIBE __keyevent@0__:set");
        news.call_line("SUBSCRIBE news");
        for line in ["HELLO 3", "CLIENT TRACKING on", "GET cached"] {
            cache.call_line(line);
        }
        let (popper, reader) =
            (sending(&master, &["BLPOP list 0"]), sending(&master, &["XREAD BLOCK 0 STREAMS s $"]));
        wait_for(&master, "blocked_clients", "2");
        master.ok(&["DEBUG", "SET-ACTIVE-EXPIRE", "0"]);
        master.ask_line("PEXPIRE expiring 1");

        replica.pause();
        let lines = [
            "SET k 1",
            "RPUSH list a",
            "XADD s 1-1 f v",
            "DEL cached",
            "EVAL return(redis.call('incr',KEYS[1])) 1 n",
        ];
        let mut waiting = vec![events, news, cache, popper, reader];
        waiting.extend(lines.map(|line| sending(&master, &[line])));
        waiting.push(sending(&master, &["MULTI", "INCR t", "PUBLISH news x", "EXEC"]));
        wait_for(&master, "uncommitted_clients", "11");
        waiting.push(sending(&master, &["GET expiring"]));
        wait_for(&master, "uncommitted_clients", "12");
        let reads = ["GET k", "LLEN list", "MGET other n", "KEYS k", "SCAN 0", "DBSIZE"];
        waiting.extend(reads.map(|line| sending(&master, &[line])));
        wait_for(&master, "uncommitted_clients", "18");
        assert_eq!(master.ask_line("GET other"), "1");
        assert!(master.info_number("uncommitted_bytes") > 0);
        assert_eq!(waiting.iter_mut().position(has_output), None, "{threads}");

        replica.resume();
        assert!(waiting.iter_mut().all(|client| !client.receive().is_error()));
        wait_for(&master, "uncommitted_clients", "0");
        assert_eq!((replica.ask_line("GET k"), master.info("uncommitted_errors")), ("1".into(), "0".into()));
    }
}

#[test]
fn a_write_without_enough_replicas_is_never_confirmed_and_reads_go_on() {
    for kind in both() {
        let (master, mut replica) = pair(kind, &[]);
        master.ok(&["SET", "k", "1"]);
        assert_eq!(replica.ask_line("GET k"), "1");
        let warning = if kind == Kind::Balas { "can lose writes" } else { "is not Balas" };
        wait_until(warning, SOON, || master.info("in_sync_warning").contains(warning));
        replica.pause();
        let mut writer = sending(&master, &["SET k 2", "SET k 3"]);
        wait_for(&master, "uncommitted_clients", "1");
        let mut reader = sending(&master, &["GET k"]);
        replica.kill();
        assert!(writer.receive().to_string().starts_with("-UNCOMMITTED "));
        assert!(writer.try_receive().is_err(), "the connection is closed");
        assert_eq!(reader.receive().to_string(), "3");
        assert!(master.ask_line("SET k 4").starts_with("-NOREPLICAS "));
        assert_eq!((master.ask_line("GET k"), master.info("in_sync_status")), ("3".into(), "too-few".into()));

        master.ok(&["CONFIG", "SET", "min-sync-replicas", "0"]);
        master.ok(&["SET", "k", "5"]);
        wait_until("it says so", SOON, || master.log().contains("continues alone"));
        assert_eq!(master.info("in_sync_status"), "alone");
    }
}

#[test]
fn waiting_replies_end_with_the_role_and_are_sent_when_the_mode_ends() {
    for (command, reply) in
        [("REPLICAOF 127.0.0.1 1", "-UNCOMMITTED "), ("CONFIG SET replication-mode async", "OK")]
    {
        let (master, replica) = pair(Kind::Balas, &[]);
        replica.pause();
        let mut writer = sending(&master, &["SET k 1"]);
        wait_for(&master, "uncommitted_clients", "1");
        assert_eq!(master.ask_line(command), "OK");
        assert!(writer.receive().to_string().starts_with(reply), "{command}");
        assert_eq!(master.info("in_sync_status"), "off");
    }
}

#[test]
fn writers_wait_at_the_limit_and_a_half_closed_client_gets_its_reply() {
    let (master, replica) = pair(Kind::Balas, &["uncommitted-buffer-limit 1000"]);
    replica.pause();
    let mut first = sending(&master, &[&format!("SET k {}", "x".repeat(2000))]);
    first.socket().shutdown(Shutdown::Write).expect("a socket");
    wait_for(&master, "uncommitted_clients", "1");
    let mut second = sending(&master, &["SET other 1"]);
    wait_for(&master, "blocked_clients", "1");
    assert_eq!(master.ask_line("EXISTS other"), "0");
    replica.resume();
    assert_eq!([first.receive().to_string(), second.receive().to_string()], ["OK", "OK"]);
    assert!(first.try_receive().is_err(), "the connection is closed");
}

#[test]
fn with_appendfsync_always_a_replica_acknowledges_after_its_sync() {
    let (master, replica) =
        pair(Kind::Balas, &["appendonly yes", "appendfsync always", "enable-debug-command yes"]);
    master.ok(&["SET", "k", "1"]);
    replica.ok(&["DEBUG", "AOF-FLUSH-SLEEP", "60000000"]);
    let mut writer = sending(&master, &["SET k 2"]);
    wait_for(&master, "uncommitted_clients", "1");
    let offset = master.info_number("master_repl_offset");
    wait_until("the replica has applied the write", SOON, || {
        replica.info_number("slave_repl_offset") >= offset
    });
    assert_eq!(master.ask_line("WAIT 1 0"), "1");
    assert!(!has_output(&mut writer));
    replica.ok(&["DEBUG", "AOF-FLUSH-SLEEP", "0"]);
    assert_eq!(writer.receive().to_string(), "OK");
}

#[test]
fn the_name_of_a_sentinel_skips_no_wait() {
    const NAME: &str = "CLIENT SETNAME sentinel-app-cmd";
    let (master, replica) = pair(Kind::Balas, &[]);
    let mut clients = [master.client(), master.client(), master.client()];
    replica.pause();
    let lines = [(&[NAME][..], "SET k 1"), (&["MULTI", "GET k", NAME], "EXEC"), (&[NAME], "FLUSHALL")];
    for (index, (before, last)) in lines.into_iter().enumerate() {
        before.iter().for_each(|line| drop(clients[index].call_line(line)));
        clients[index].send(&last.split(' ').collect::<Vec<_>>());
        wait_for(&master, "uncommitted_clients", &(index + 1).to_string());
    }
    let mut sentinel = sending(&master, &["MULTI", "CONFIG REWRITE", "EXEC"]);
    assert_eq!([(); 3].map(|()| sentinel.receive().to_string()), ["OK", "QUEUED", "OK"]);
    assert_eq!(clients.iter_mut().position(has_output), None);
    replica.resume();
    assert_eq!(clients.map(|mut client| client.receive().to_string()), ["OK", "1\nOK", "OK"]);
}

#[test]
fn readers_of_the_stream_and_replicas_that_cannot_be_promoted_are_not_awaited() {
    let (master, replica) = pair(Kind::Balas, &[]);
    let excluded = Server::start_for_replication(Kind::Balas, &["replica-priority 0"]);
    excluded.replicate(master.port);
    excluded.wait_until_in_sync(&master);
    let mut reader = master.client();
    reader.ok(&["REPLCONF", "listening-port", "1"]);
    let offset = master.info_number("master_repl_offset") + 1;
    assert!(reader.psync(&master.info("master_replid"), &offset.to_string()).contains("CONTINUE"));
    // Stay caught up for as long as it takes another replica to join.
    let late = Server::start_for_replication(Kind::Balas, &[]);
    late.replicate(master.port);
    wait_until("the late replica has joined", SOON, || {
        reader.send(&["REPLCONF", "ACK", &master.info("master_repl_offset")]);
        master.info("in_sync_set").contains(&late.address())
    });
    assert_eq!(master.info("in_sync_set"), format!("{},{}", replica.address(), late.address()));
}
