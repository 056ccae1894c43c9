//! `io-threads auto`, and changes of `io-threads` at run time: connections move between threads, and clients do not notice.

use balas_tests::missing::leave_out;
use balas_tests::replication::assert_replicates;
use balas_tests::resp::Client;
use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, wait_until};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

fn wait_for_threads(server: &Server, wanted: impl Fn(i64) -> bool) {
    wait_until("another number of threads", SOON, || wanted(server.info_number("io_threads_in_use")));
}

fn set_threads(server: &Server, threads: i64) {
    server.ok(&["CONFIG", "SET", "io-threads", &threads.to_string()]);
    wait_for_threads(server, |in_use| in_use == threads);
}

fn rewritten_lines(server: &Server) -> Vec<String> {
    server.ok(&["CONFIG", "REWRITE"]);
    let file = std::fs::read_to_string(server.dir.join("redis.conf")).expect("redis.conf exists");
    file.lines().filter(|line| line.starts_with("io-threads")).map(str::to_owned).collect()
}

fn cores() -> usize {
    std::thread::available_parallelism().expect("Linux knows it").get()
}

/// Sets a flag when it is dropped, so that other threads end even if the test fails.
struct SetOnDrop<'a>(&'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Relaxed);
    }
}

#[test]
fn config_get_shows_auto_as_a_number_and_config_rewrite_keeps_it() {
    let server = Server::start(Kind::Balas, &["io-threads AUTO"]);
    let mut client = server.client();
    assert_eq!(client.config("io-threads"), cores().min(128).to_string());
    assert_eq!([server.info("io_threads_auto"), server.info("io_threads_active")], ["1", "0"]);
    assert_eq!(rewritten_lines(&server), ["io-threads auto"]);
    for (value, reason) in [("0", "be between 1 and 256 inclusive"), ("many", "parsed into an integer")] {
        assert!(client.ask(&["CONFIG", "SET", "io-threads", value]).ends_with(reason), "{value}");
    }
    set_threads(&server, 3);
    assert_eq!((client.config("io-threads"), server.info("io_threads_active")), ("3".into(), "1".into()));
    assert_eq!(rewritten_lines(&server), ["io-threads 3"]);
}

#[test]
fn auto_counts_only_the_cores_that_the_process_may_use() {
    let on_one_core = "taskset -cp $(taskset -cp $$ | grep -o '[0-9]*$') $$";
    let server = Server::start_after(on_one_core, Kind::Balas, &["io-threads auto"]);
    assert_eq!(server.client().config("io-threads"), "1");
}

#[test]
fn the_default_of_the_image_is_not_written_to_the_file() {
    let server = Server::start_after("export BALAS_IO_THREADS=auto", Kind::Balas, &[]);
    assert_eq!(server.client().config("io-threads"), cores().min(128).to_string());
    assert!(rewritten_lines(&server).is_empty());
    set_threads(&server, 1);
    assert_eq!(rewritten_lines(&server), ["io-threads 1"]);
}

/// Clients in all the states that other threads or the thread's own lists know of.
struct Clients {
    name: String,
    subscriber: Client,
    monitor: Client,
    blocked: Client,
    waiting: Client,
    queueing: Client,
    caching: Client,
    redirected_to: Client,
    half_sent: Client,
    slow_reader: Client,
}

const LARGE_BYTES: usize = 8 << 20;

impl Clients {
    fn new(server: &Server, name: &str) -> Clients {
        let with = |lines: &[&str]| {
            let mut client = server.client();
            lines.iter().for_each(|line| assert!(!client.call_line(line).is_error(), "{line}"));
            client
        };
        let mut redirected_to = server.client();
        let target = redirected_to.ask(&["CLIENT", "ID"]);
        redirected_to.call(&["SUBSCRIBE", "__redis__:invalidate"]);
        let mut clients = Clients {
            name: name.to_owned(),
            subscriber: with(&[&format!("SUBSCRIBE {name}"), &format!("PSUBSCRIBE {name}*")]),
            monitor: with(&["MONITOR"]),
            blocked: server.client(),
            waiting: with(&[&format!("CLIENT SETNAME {name}")]),
            queueing: with(&[&format!("WATCH {name}:watched"), "MULTI", "PING"]),
            caching: with(&[&format!("CLIENT TRACKING ON REDIRECT {target}"), &format!("GET {name}:cached")]),
            redirected_to,
            half_sent: server.client(),
            slow_reader: server.client(),
        };
        clients.blocked.send(&["BLPOP", &format!("{name}:list"), "1000"]);
        clients.waiting.send(&["WAIT", "2", "0"]);
        clients.half_sent.send_bytes(b"*2\r\n$4\r\nECHO\r\n$5\r\nwh");
        clients.slow_reader.send(&["GET", "large"]);
        clients
    }

    fn assert_served(mut self, server: &Server) {
        let name = &*self.name;
        assert_eq!(server.ask(&["PUBLISH", name, "news"]), "2");
        assert_eq!(self.subscriber.receive().texts(), ["message", name, "news"]);
        assert_eq!(self.subscriber.receive().texts()[0], "pmessage");
        while !self.monitor.receive().to_string().ends_with(&format!("\"{name}\" \"news\"")) {}
        server.call(&["RPUSH", &format!("{name}:list"), "job"]);
        assert_eq!(self.blocked.receive().texts()[1], "job");
        server.ok(&["MSET", &format!("{name}:watched"), "1", &format!("{name}:cached"), "1"]);
        assert!(self.queueing.call(&["EXEC"]).items().is_empty());
        assert_eq!(self.redirected_to.receive().items()[2].to_string(), format!("{name}:cached"));
        assert_eq!(self.caching.ask(&["PING"]), "PONG");
        self.half_sent.send_bytes(b"ole\r\n");
        assert_eq!(self.half_sent.receive().to_string(), "whole");
        assert_eq!(self.slow_reader.receive().bytes().map(<[u8]>::len), Some(LARGE_BYTES));
        let list = server.ask(&["CLIENT", "LIST"]);
        let line =
            list.lines().find(|line| line.contains(&format!(" name={name} "))).expect("it is connected");
        let id = line.split(['=', ' ']).nth(1).expect("the first field");
        assert_eq!(server.ask(&["CLIENT", "UNBLOCK", id]), "1");
        assert!(self.waiting.receive().as_i64().is_some());
    }
}

#[test]
fn connections_move_in_every_state() {
    let master = Server::start_for_replication(Kind::Balas, &["io-threads 3", "hz 100"]);
    let replica = Server::start_for_replication(Kind::Balas, &["hz 100"]);
    master.call(&["SETRANGE", "large", &(LARGE_BYTES - 1).to_string(), "x"]);
    replica.replicate(master.port);
    replica.wait_until_in_sync(&master);
    let groups = ["a", "b", "c", "d"].map(|name| Clients::new(&master, name));
    wait_until("the clients to block", SOON, || master.info_number("blocked_clients") == 8);
    for (clients, threads) in groups.into_iter().zip([1, 4, 2, 1]) {
        set_threads(&master, threads);
        set_threads(&replica, 5 - threads);
        clients.assert_served(&master);
    }
    wait_until("all clients to be gone", SOON, || master.info_number("connected_clients") == 1);
    assert_eq!(master.info_number("blocked_clients"), 0);
    master.call(&["DEL", "large"]);
    assert_replicates(&master, &replica);
    assert_eq!(master.syncs(), (1, 0));
}

#[test]
fn many_connections_move_in_several_steps() {
    let server = Server::start(Kind::Balas, &["hz 100"]);
    let mut clients: Vec<Client> = (0..600).map(|_| server.accepted_client()).collect();
    for threads in [2, 1] {
        set_threads(&server, threads);
        clients.iter_mut().for_each(|client| assert_eq!(client.ask(&["PING"]), "PONG"));
    }
}

#[test]
fn a_blocked_client_times_out_on_its_new_thread() {
    let server = Server::start(Kind::Balas, &["io-threads 2", "hz 100"]);
    let mut clients = [(); 2].map(|()| server.client());
    clients.iter_mut().for_each(|client| client.send(&["BLPOP", "empty", "0.5"]));
    set_threads(&server, 1);
    clients.iter_mut().for_each(|client| assert!(client.receive().items().is_empty()));
}

/// The publisher also writes, so it moves while its replies wait for the AOF.
#[test]
fn no_message_is_lost_or_repeated_while_subscribers_move() {
    const BATCH: usize = 20;
    let server = Server::start(Kind::Balas, &["hz 200", "appendonly yes", "appendfsync always"]);
    let mut subscribers = [(); 5].map(|()| server.client());
    subscribers.iter_mut().for_each(|client| drop(client.call(&["SUBSCRIBE", "numbers"])));
    let (mut publisher, has_ended) = (server.client(), AtomicBool::new(false));
    std::thread::scope(|scope| {
        for subscriber in &mut subscribers {
            scope.spawn(|| {
                let messages = std::iter::repeat_with(|| subscriber.receive().texts().remove(2));
                for (number, message) in messages.take_while(|message| message != "end").enumerate() {
                    assert_eq!(message, number.to_string());
                }
            });
        }
        scope.spawn(|| {
            for first in (0..).step_by(BATCH).take_while(|_| !has_ended.load(Relaxed)) {
                for number in first..first + BATCH {
                    publisher.send(&["PUBLISH", "numbers", &number.to_string()]);
                }
                publisher.send(&["INCRBY", "published", &BATCH.to_string()]);
                (0..BATCH).for_each(|_| assert_eq!(publisher.receive().as_i64(), Some(5)));
                assert_eq!(publisher.receive().to_string(), (first + BATCH).to_string());
            }
            publisher.call(&["PUBLISH", "numbers", "end"]);
        });
        let _end = SetOnDrop(&has_ended);
        [3, 1, 4, 2].into_iter().cycle().take(20).for_each(|threads| set_threads(&server, threads));
    });
}

#[test]
fn auto_spreads_open_connections_under_load_and_gathers_them_afterwards() {
    if cores() < 2 {
        return leave_out("a second core");
    }
    let server = Server::start(Kind::Balas, &["io-threads auto"]);
    let mut pool = [(); 4].map(|()| server.client());
    assert_eq!(server.info_number("io_threads_in_use"), 1);
    let has_ended = AtomicBool::new(false);
    std::thread::scope(|scope| {
        for (number, client) in pool.iter_mut().enumerate() {
            let (key, has_ended) = (number.to_string(), &has_ended);
            scope.spawn(move || {
                client.ok(&["SET", &key, &"x".repeat(1000)]);
                // Slow commands keep the server busy even if this thread rarely runs.
                let commands = [["LCS", &key, &key, "LEN"]; 50];
                while !has_ended.load(Relaxed) {
                    client.send_all(&commands);
                    commands.iter().for_each(|_| assert_eq!(client.receive().as_i64(), Some(1000)));
                }
            });
        }
        let _end = SetOnDrop(&has_ended);
        wait_for_threads(&server, |in_use| in_use > 1);
    });
    wait_for_threads(&server, |in_use| in_use == 1);
    pool.iter_mut().for_each(|client| assert_eq!(client.ask(&["PING"]), "PONG"));
}

#[test]
fn a_script_that_has_written_gets_an_undeclared_key_that_another_thread_holds() {
    ["2", "auto"].into_iter().for_each(reach_locked_key);
}

fn reach_locked_key(io_threads: &str) {
    const SCRIPT: &str = "redis.call('SET', KEYS[1], 'a') redis.call('SET', ARGV[1], 'b') return 'done'";
    let server = Server::start(Kind::Balas, &["io-threads 2", "enable-debug-command yes"]);
    // They get different threads.
    let (mut client, mut other) = (server.client(), server.client());
    assert_eq!(client.ask(&["EVAL", SCRIPT, "1", "declared", "declared"]), "done");
    other.ok(&["SET", "undeclared", "0"]);
    // Both threads stay in use.
    client.ok(&["DEBUG", "PAUSE-CRON", "1"]);
    client.ok(&["CONFIG", "SET", "io-threads", io_threads]);
    // MIGRATE keeps the key's slot locked while it waits for a target that does not reply.
    let target = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
    let port = target.local_addr().expect("it is bound").port().to_string();
    other.send(&["MIGRATE", "127.0.0.1", &port, "undeclared", "0", "700"]);
    let _connection = target.accept().expect("MIGRATE connects");
    assert_eq!(client.ask(&["EVAL", SCRIPT, "1", "declared", "undeclared"]), "done");
    assert_eq!(server.info_number("io_threads_in_use"), 2);
}
