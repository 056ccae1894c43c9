//! Connections that are opened, closed or blocked at unusual moments.

use balas_tests::resp::{Client, Value};
use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, now, wait_until};
use std::io::{Read, Write};
use std::process::Command;
use std::time::Duration;

#[test]
fn commands_of_closed_connections_leave_nothing_behind() {
    let node = Server::start(Kind::Balas, &[]);
    let clients: Vec<Client> = (0..60).map(|_| node.accepted_client()).collect();
    // The server reads each command together with the end of the connection.
    node.pause();
    for (i, mut client) in clients.into_iter().enumerate() {
        match i % 3 {
            0 => client.send(&["BLPOP", "queue", "0"]),
            1 => client.send(&["SUBSCRIBE", "channel"]),
            _ => client.send(&["MULTI"]),
        }
    }
    node.resume();
    wait_until("all clients are closed", SOON, || node.info_number("connected_clients") == 1);
    assert_eq!(node.info_number("blocked_clients"), 0);
    assert_eq!(node.ask(&["PUBLISH", "channel", "message"]), "0");
    node.call(&["RPUSH", "queue", "1", "2", "3"]);
    assert_eq!(node.ask(&["LLEN", "queue"]), "3");
}

#[test]
fn a_blocked_client_that_closes_is_disconnected_however_much_it_has_sent() {
    let node = Server::start(Kind::Balas, &[]);
    let mut client = node.client();
    // The kernel keeps more than the server reads at once only for a connection that has carried much before.
    for _ in 0..3 {
        client.call(&["SET", "key", &"x".repeat(2_000_000)]);
    }
    // The server finds all of this together with the end of the connection.
    node.pause();
    client.send(&["BLPOP", "queue", "0"]);
    client.send(&["SET", "key", &"x".repeat(100_000)]);
    drop(client);
    node.resume();
    wait_until("it is disconnected", SOON, || node.info_number("connected_clients") == 1);
    assert_eq!(node.info_number("blocked_clients"), 0);
}

#[test]
fn waiting_clients_are_accepted_when_file_descriptors_are_free_again() {
    balas_tests::missing::needs_linux("prlimit");
    let node = Server::start(Kind::Balas, &[]);
    let pid = node.pid().to_string();
    let limit = |files: &str| {
        let set = Command::new("prlimit").args(["--pid", &pid, &format!("--nofile={files}:")]).status();
        assert!(set.is_ok_and(|status| status.success()), "prlimit succeeds");
    };
    let used = std::fs::read_dir(format!("/proc/{pid}/fd")).expect("the open files").count();
    limit(&(used + 2).to_string());
    let mut clients: Vec<Client> = (0..8).map(|_| node.client()).collect();
    clients.iter_mut().for_each(|client| client.send(&["PING"]));
    wait_until("there are no more file descriptors", SOON, || node.log().contains("Too many open files"));
    limit("10000");
    for client in &mut clients {
        assert_eq!(client.receive().to_string(), "PONG");
    }
}

#[test]
fn the_time_for_which_a_client_was_blocked_does_not_count_as_idle() {
    let node = Server::start(Kind::Balas, &["timeout 2"]);
    let mut client = node.client();
    let begun = now();
    client.send(&["BLPOP", "queue", "0"]);
    wait_until("it is blocked for longer than the timeout", SOON, || {
        begun.elapsed() > Duration::from_millis(2500)
    });
    node.call(&["RPUSH", "queue", "element"]);
    assert_eq!(client.receive().items().len(), 2);
    // The server closes idle clients once a second.
    let uptime = || node.info_number("uptime_in_seconds");
    let served = uptime();
    wait_until("a second has passed", SOON, || uptime() > served);
    client.call(&["PING"]);
}

#[test]
fn a_client_that_reads_a_long_reply_slowly_is_not_idle() {
    const PARTS: usize = 60;
    let node = Server::start(Kind::Balas, &[]);
    let (mut client, mut part) = (node.client(), vec![0; 1 << 20]);
    client.call(&["SETRANGE", "key", &(PARTS * part.len()).to_string(), "x"]);
    client.ok(&["CONFIG", "SET", "timeout", "3"]);
    client.send(&["GET", "key"]);
    for _ in 0..PARTS {
        client.socket().read_exact(&mut part).expect("the connection is open");
        std::thread::sleep(Duration::from_millis(100));
    }
}

#[test]
fn client_unblock_cancels_the_timeout_of_the_blocking_command() {
    let node = Server::start(Kind::Balas, &[]);
    let mut other = node.accepted_client();
    let mut client = node.client();
    let id = client.ask(&["CLIENT", "ID"]);
    // The server reads both commands together, so the timeout cannot pass between them.
    node.pause();
    client.send(&["BLPOP", "queue", "1"]);
    other.send(&["CLIENT", "UNBLOCK", &id]);
    node.resume();
    assert_eq!(other.receive().to_string(), "1");
    let begun = now();
    assert_eq!(client.receive().to_string(), "-1");
    client.send(&["BLPOP", "other", "0"]);
    wait_until("the old timeout has passed", SOON, || begun.elapsed() > Duration::from_millis(1300));
    node.call(&["RPUSH", "other", "element"]);
    assert_eq!(client.receive().items().len(), 2);
}

#[test]
fn a_client_receives_keyspace_events_in_the_order_of_the_writes() {
    let node = Server::start(Kind::Balas, &["notify-keyspace-events KEA"]);
    let [mut listener, mut writer] = [(); 2].map(|()| node.accepted_client());
    listener.call(&["HELLO", "3"]);
    listener.call(&["SUBSCRIBE", "__keyspace@0__:k"]);
    // The server reads both commands together.
    node.pause();
    writer.send(&["SET", "k", "v"]);
    listener.send(&["DEL", "k"]);
    node.resume();
    assert_eq!(listener.receive().to_string(), "1");
    assert_eq!([(); 2].map(|()| listener.receive().items()[2].to_string()), ["set", "del"]);
}

#[test]
fn a_client_that_is_not_authenticated_cannot_fill_the_memory_with_replies() {
    let node = Server::start(Kind::Balas, &[]);
    node.ok(&["CONFIG", "SET", "requirepass", "secret"]);
    let mut client = node.client();
    client.socket().set_write_timeout(Some(SOON)).expect("a timeout");
    let commands = "GET k\r\n".repeat(10_000);
    // The client reads no reply. The buffers of the sockets hold some megabytes.
    let is_closed = (0..2000).any(|_| client.socket().write_all(commands.as_bytes()).is_err());
    assert!(is_closed, "the server closes the connection");
    let mut client = node.client();
    client.ok(&["AUTH", "secret"]);
    assert_eq!(client.ask(&["PING"]), "PONG");
}

#[test]
fn a_client_that_quits_gets_all_earlier_replies() {
    const LENGTH: usize = 50_000_000;
    let node = Server::start(Kind::Balas, &[]);
    node.call(&["SETRANGE", "large", &(LENGTH - 1).to_string(), "."]);
    let mut client = node.client();
    client.socket().write_all(b"GET large\r\nQUIT\r\n").expect("sent");
    wait_until("the server has run both commands", SOON, || !node.info("cmdstat_quit").is_empty());
    let mut replies = Vec::new();
    client.socket().read_to_end(&mut replies).expect("the end of the stream");
    assert_eq!(replies.len(), format!("${LENGTH}\r\n\r\n+OK\r\n").len() + LENGTH);
    assert!(replies.ends_with(b".\r\n+OK\r\n"));
}

#[test]
fn a_client_that_writes_after_the_reply_to_quit_reads_the_end_of_the_stream() {
    let node = Server::start(Kind::Balas, &[]);
    for _ in 0..500 {
        let mut client = node.client();
        client.ok(&["QUIT"]);
        // Fails if the system knows already that the server has closed the connection.
        let _ = client.socket().write_all(b"PING\r\n");
        assert_eq!(client.socket().read(&mut [0]).expect("the end, not an error"), 0);
    }
}

#[test]
fn a_client_above_the_limit_gets_an_error_and_not_the_last_descriptor() {
    // With the first limit, the server can raise it. The second one is too low, unless the server is privileged.
    for (limit, expected) in [("ulimit -S -n 64", 100..=100), ("ulimit -n 130", 40..=100)] {
        let server = Server::start_after(limit, Kind::Balas, &["maxclients 100", "io-threads 16"]);
        let mut clients = vec![server.accepted_client()];
        wait_until("only one client is left", SOON, || {
            clients[0].call(&["INFO", "clients"]).to_string().contains("connected_clients:1\r")
        });
        loop {
            let mut client = server.client();
            let reply = client.call(&["PING"]).to_string();
            if reply != "PONG" {
                assert_eq!(reply, "-ERR max number of clients reached");
                break;
            }
            clients.push(client);
        }
        assert!(expected.contains(&clients.len()), "{limit}: {} clients", clients.len());
        assert_eq!(clients[0].call(&["SAVE"]).to_string(), "OK");
    }
}

#[test]
fn clients_are_listed_and_killed() {
    let server = Server::start(Kind::Balas, &["io-threads 2"]);
    let mut client = server.client();
    let mut other = server.client();
    other.ok(&["CLIENT", "SETNAME", "other"]);
    let id = other.ask(&["CLIENT", "ID"]);
    let list = client.ask(&["CLIENT", "LIST"]);
    assert_eq!(list.lines().count(), 2, "{list}");
    assert!(
        list.lines().any(|line| line.starts_with(&format!("id={id} addr=")) && line.contains(" name=other "))
    );
    assert_eq!(client.ask(&["CLIENT", "KILL", "ID", &id]), "1");
    assert!(other.is_closed());
    assert_eq!(client.ask(&["CLIENT", "KILL", "ID", &id]), "0");
}

/// Commands of one pipeline that stop it, change what comes next, or end it.
#[test]
fn a_new_client_does_not_inherit_the_close_of_a_killed_one() {
    let server = Server::start(Kind::Balas, &["io-threads 1"]);
    let [mut admin, mut killed] = [(); 2].map(|()| server.accepted_client());
    let id = killed.ask(&["CLIENT", "ID"]);
    // During the script, the kill, the close and the new connection all queue up for the next batch.
    let slow = "redis.log(redis.LOG_WARNING, 'the script runs')
        local began = os.clock()
        while os.clock() - began < 0.3 do end";
    admin.send_all(&[&["CLIENT", "KILL", "ID", &id][..], &["EVAL", slow, "0"]]);
    wait_until("the script runs", SOON, || server.log().contains("the script runs"));
    drop(killed);
    let mut client = server.client();
    // Like a slot import, a debugging session ends as soon as its client counts as closed.
    client.ok(&["SCRIPT", "DEBUG", "YES"]);
    client.call(&["EVAL", "return 7", "0"]);
    client.call(&["continue"]);
    assert_eq!(client.receive().as_i64(), Some(7));
}

#[test]
fn a_pipeline_is_answered_as_its_commands_would_be_one_by_one() {
    let server = Server::start(Kind::Balas, &[]);
    let mut client = server.client();
    let mut other = server.client();
    let pipeline: &[&[&str]] = &[
        &["SET", "key", "zero"],
        &["SELECT", "1"],
        &["SET", "key", "one"],
        &["SWAPDB", "0", "1"],
        &["GET", "key"],
        &["MULTI"],
        &["APPEND", "key", "!"],
        &["EXEC"],
        &["BLPOP", "list", "0"],
        &["GET", "key"],
        &["CLIENT", "PAUSE", "60000", "WRITE"],
        &["SET", "key", "late"],
        &["GET", "key"],
    ];
    client.send_all(pipeline);
    let replies: Vec<String> = (0..5).map(|_| client.receive().to_string()).collect();
    assert_eq!(replies, ["OK", "OK", "OK", "OK", "zero"]);
    assert_eq!([client.receive().to_string(), client.receive().to_string()], ["OK", "QUEUED"]);
    assert_eq!(client.receive().items(), [Value::Line(b':', "5".into())]);
    // It waits for an element, and then for the end of the pause.
    other.ok(&["SELECT", "1"]);
    assert_eq!(other.ask(&["RPUSH", "list", "element"]), "1");
    assert_eq!(client.receive().items().len(), 2);
    assert_eq!([client.receive().to_string(), client.receive().to_string()], ["zero!", "OK"]);
    assert_eq!(other.ask(&["GET", "key"]), "zero!");
    other.ok(&["CLIENT", "UNPAUSE"]);
    assert_eq!([client.receive().to_string(), client.receive().to_string()], ["OK", "late"]);
}

#[test]
fn a_timeout_does_not_end_early() {
    let server = Server::start(Kind::Balas, &[]);
    let (mut client, mut other) = (server.client(), server.client());
    std::thread::scope(|scope| {
        let waits = scope.spawn(|| {
            for _ in 0..100 {
                let begun = now();
                client.call(&["BLPOP", "list", "0.003"]);
                assert!(begun.elapsed() >= Duration::from_millis(3), "{:?}", begun.elapsed());
            }
        });
        // Each command makes the server look at its deadlines.
        while !waits.is_finished() {
            other.call(&["PING"]);
        }
    });
}
