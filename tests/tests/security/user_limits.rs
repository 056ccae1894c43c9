//! The limits of users: ACL rules that begin with `limit:`, which stock servers do not have.

use balas_tests::cluster::Cluster;
use balas_tests::resp::{Client, split_line};
use balas_tests::server::{BOTH, Kind, Server};
use balas_tests::wait::{SOON, now, wait_until};
use std::time::Duration;

fn ok(client: &mut Client, line: &str) {
    client.ok(&split_line(line));
}

/// Creates the user `alice` with all permissions and these limits.
fn create_alice(server: &Server, limits: &str) {
    server.ok(&split_line(&format!("ACL SETUSER alice on >secret allkeys allchannels allcommands {limits}")));
}

fn log_in(server: &Server) -> Client {
    let mut client = server.client();
    ok(&mut client, "AUTH alice secret");
    client
}

/// A number that INFO shows for `alice`.
fn usage(server: &Server, name: &str) -> u64 {
    let fields = server.info("user_alice");
    let value = fields.split(',').find_map(|field| field.strip_prefix(name)?.strip_prefix('='));
    value.unwrap_or_else(|| panic!("{name} in {fields}")).parse().expect("a number")
}

#[test]
fn limits_are_shown_saved_and_loaded_and_users_without_them_look_as_in_stock() {
    let mut server = Server::new(Kind::Balas, &["aclfile users.acl"]);
    std::fs::write(server.dir.join("users.acl"), "").expect("an empty file");
    server.restart();
    let rules = "limit:ops=1000 limit:bytes=10mb limit:memory=64mb limit:connections=100 limit:cpu=25%";
    create_alice(&server, rules);
    let line = |server: &Server| server.call(&["ACL", "LIST"]).texts()[0].clone();
    assert!(line(&server).ends_with(&format!(" +@all {rules}")), "{}", line(&server));
    server.ok(&["ACL", "SAVE"]);
    ok(&mut server.client(), "ACL SETUSER alice limit:none");
    assert!(line(&server).ends_with(" +@all"));
    server.ok(&["ACL", "LOAD"]);
    assert!(line(&server).ends_with(rules));
    server.restart();
    assert!(line(&server).ends_with(rules));
    let user = server.call(&["ACL", "GETUSER", "alice"]);
    assert_eq!(user.items()[12..].iter().map(|item| item.to_string()).collect::<Vec<_>>(), ["limits", rules]);
    ok(&mut server.client(), "ACL SETUSER alice limit:ops=0");
    assert!(!line(&server).contains("ops"));
    ok(&mut server.client(), "ACL SETUSER alice reset");
    assert!(!line(&server).contains("limit"));
}

#[test]
fn users_without_limits_look_as_in_stock() {
    // Redis 7.0 does not show the opposite of this flag.
    let commands =
        ["ACL SETUSER alice on skip-sanitize-payload >secret ~a* +@read", "ACL SETUSER alice (%R~b* +get)"];
    let shown = BOTH.map(|kind| {
        let server = Server::start(kind, &[]);
        commands.iter().for_each(|line| server.ok(&split_line(line)));
        [server.call(&["ACL", "LIST"]).items()[0].clone(), server.call(&["ACL", "GETUSER", "alice"])]
    });
    assert_eq!(shown[0], shown[1]);
}

#[test]
fn invalid_limits_are_refused_and_change_nothing() {
    let server = Server::start(Kind::Balas, &[]);
    create_alice(&server, "limit:ops=5");
    for (rule, reason) in
        [("limit:ops=many", "The value of the limit must be"), ("limit:disk=1", "A limit must be")]
    {
        let reply = server.ask(&["ACL", "SETUSER", "alice", "limit:none", rule]);
        assert!(
            reply.starts_with(&format!("-ERR Error in ACL SETUSER modifier '{rule}': {reason}")),
            "{reply}"
        );
    }
    assert!(server.call(&["ACL", "LIST"]).texts()[0].ends_with(" limit:ops=5"));
}

#[test]
fn only_everything_and_the_name_of_the_section_show_users_in_info() {
    let server = Server::start(Kind::Balas, &[]);
    let shows = |words: &[&str]| server.ask(&[&["INFO"], words].concat()).contains("# Users");
    assert!([&[][..], &["all"], &["default"], &["stats"]].iter().all(|words| !shows(words)));
    assert!(shows(&["everything"]) && shows(&["users"]));
}

#[test]
fn commands_above_the_rate_are_delayed_but_none_is_lost() {
    let server = Server::start(Kind::Balas, &["io-threads 2"]);
    create_alice(&server, "limit:ops=100");
    // The two connections belong to different threads, which share one budget.
    let mut clients = [(); 2].map(|()| log_in(&server));
    let begun = now();
    let numbers: Vec<String> = (0..200).map(|n| n.to_string()).collect();
    for client in &mut clients {
        client.send_all(&numbers.iter().map(|n| ["ECHO", n]).collect::<Vec<_>>());
    }
    wait_until("both are delayed", SOON, || usage(&server, "delayed") == 2);
    for client in &mut clients {
        numbers.iter().for_each(|n| assert_eq!(client.receive().to_string(), *n));
    }
    // 100 commands may run at once, and 300 need three seconds. The threads can overdraw the budget a little.
    assert!(begun.elapsed() > Duration::from_millis(2500), "{:?}", begun.elapsed());
    // A thread counts commands after it has sent their replies.
    wait_until("all commands are counted", SOON, || usage(&server, "commands") >= 400);
    assert!(usage(&server, "delays") >= 2);
    wait_until("the budget is positive again", SOON, || usage(&server, "delayed") == 0);
}

#[test]
fn large_arguments_and_replies_of_delayed_clients_are_complete() {
    ["limit:bytes=3mb", "limit:ops=8"].into_iter().for_each(exchange_large_values);
}

fn exchange_large_values(limit: &str) {
    let server = Server::start(Kind::Balas, &[]);
    create_alice(&server, limit);
    let mut client = log_in(&server);
    let values: Vec<String> = (0..12).map(|n| format!("{n},").repeat(200_000 + n)).collect();
    for (n, value) in values.iter().enumerate() {
        client.send(&["SET", &format!("key:{n}"), value]);
        client.send(&["GET", &format!("key:{n}")]);
    }
    for value in &values {
        assert_eq!(client.receive().to_string(), "OK");
        assert!(client.receive().to_string() == *value, "a value has changed");
    }
    assert!(usage(&server, "delays") > 0);
}

/// Starts a server with a client of `alice` that would have to wait for almost a minute.
fn delayed_client() -> (Server, Client) {
    let server = Server::start(Kind::Balas, &["timeout 1"]);
    create_alice(&server, "limit:ops=1");
    let mut client = log_in(&server);
    ok(&mut client, "MULTI");
    for _ in 0..100 {
        client.call(&["INCR", "counter"]);
    }
    assert_eq!(client.call(&["EXEC"]).items().len(), 100, "a transaction runs as a whole");
    client.send(&["INCR", "counter"]);
    wait_until("it is delayed", SOON, || usage(&server, "delayed") == 1);
    (server, client)
}

#[test]
fn a_delay_ends_when_the_limit_is_removed() {
    let (server, mut client) = delayed_client();
    let uptime = || server.info_number("uptime_in_seconds");
    let begun = uptime();
    wait_until("it has been idle for longer than `timeout`", SOON, || uptime() > begun + 2);
    assert_eq!(server.ask(&["GET", "counter"]), "100");
    ok(&mut server.client(), "ACL SETUSER alice limit:none");
    assert_eq!(client.receive().to_string(), "101");
    assert_eq!(server.info_number("blocked_clients"), 0);
}

#[test]
fn delayed_clients_can_be_killed_and_can_disconnect() {
    let (server, mut client) = delayed_client();
    let list = server.ask(&["CLIENT", "LIST"]);
    let line = list.lines().find(|line| line.contains(" user=alice ")).expect("the delayed client");
    let id = line.split(' ').next().and_then(|field| field.strip_prefix("id=")).expect("its ID");
    assert_eq!(server.ask(&["CLIENT", "UNBLOCK", id]), "0", "only blocking commands can be unblocked");
    let mut other = log_in(&server);
    other.send(&["INCR", "counter"]);
    wait_until("both are delayed", SOON, || usage(&server, "delayed") == 2);
    drop(other);
    wait_until("the client that has disconnected is forgotten", SOON, || usage(&server, "connections") == 1);
    assert_eq!(server.ask(&["CLIENT", "KILL", "ID", id]), "1");
    assert!(client.try_receive().is_err(), "the connection is closed");
    wait_until("it is forgotten", SOON, || usage(&server, "connections") == 0);
    assert_eq!((usage(&server, "delayed"), usage(&server, "memory")), (0, 0));
    assert_eq!(server.ask(&["GET", "counter"]), "100");
}

#[test]
fn a_delayed_client_loses_nothing_when_it_disconnects() {
    for mode in ["OFF", "ON"] {
        let server = Server::start(Kind::Balas, &[]);
        create_alice(&server, "limit:ops=100");
        log_in(&server).send_bytes(format!("CLIENT REPLY {mode}\r\n{}", "INCR n\r\n".repeat(130)).as_bytes());
        wait_until("all commands have run", SOON, || server.ask(&["GET", "n"]) == "130");
        wait_until("the connection is closed", SOON, || usage(&server, "connections") == 0);
    }
}

#[test]
fn removing_a_user_disconnects_its_delayed_clients() {
    let (server, mut client) = delayed_client();
    assert_eq!(server.ask(&["ACL", "DELUSER", "alice"]), "1");
    assert!(client.try_receive().is_err(), "the connection is closed");
    create_alice(&server, "limit:ops=1");
    assert_eq!(log_in(&server).ask(&["INCR", "counter"]), "101", "the new user has a new budget");
}

#[test]
fn messages_to_subscribers_count_as_bytes() {
    let server = Server::start(Kind::Balas, &[]);
    create_alice(&server, "limit:bytes=1mb");
    let mut subscriber = log_in(&server);
    subscriber.call(&["SUBSCRIBE", "channel"]);
    let (begun, text) = (now(), "x".repeat(100_000));
    let mut publisher = server.client();
    for n in 0..30 {
        assert_eq!(publisher.ask(&["PUBLISH", "channel", &format!("{n} {text}")]), "1");
    }
    for n in 0..30 {
        assert!(subscriber.receive().items()[2].to_string().starts_with(&format!("{n} ")));
    }
    // Three megabytes, of which one may be sent at once.
    assert!(begun.elapsed() > Duration::from_millis(1500), "{:?}", begun.elapsed());
}

#[test]
fn scripts_count_as_processor_time() {
    let server = Server::start(Kind::Balas, &[]);
    create_alice(&server, "limit:cpu=5%");
    let mut client = log_in(&server);
    let begun = now();
    wait_until("a script is delayed", SOON, || {
        client.call(&["EVAL", "local n = 0 for i = 1, 2e5 do n = n + i % 7 end return n", "0"]);
        usage(&server, "delays") > 0
    });
    let used = Duration::from_micros(usage(&server, "cpu_usec"));
    client.call(&["DBSIZE"]);
    let taken = begun.elapsed();
    // A second was saved before.
    assert!(taken + Duration::from_millis(1100) > used * 20, "{used:?} in {taken:?}");
}

#[test]
fn waiting_for_the_script_of_another_user_is_no_processor_time() {
    let server = Server::start(Kind::Balas, &["io-threads 2"]);
    create_alice(&server, "limit:cpu=200%");
    // The two clients are on different threads.
    let (mut client, mut other) = (log_in(&server), server.client());
    let begun = now();
    while begun.elapsed() < Duration::from_millis(500) {
        other.send(&["EVAL", "for i = 1, 1e6 do end redis.call('SET', KEYS[1], 1)", "1", "key"]);
        wait_until("the script has ended", SOON, || client.call(&["DEL", "key"]).to_string() == "1");
    }
    assert!(Duration::from_micros(usage(&server, "cpu_usec")) < begun.elapsed() / 4);
}

#[test]
fn a_pipeline_stops_after_a_slow_command_and_after_refused_ones() {
    for (rules, commands) in [
        ("limit:cpu=1%", "DEBUG SLEEP 0.5\r\n".to_owned()),
        ("limit:ops=1 -get", "GET key\r\n".repeat(50)),
        ("limit:ops=1", "UNKNOWN\r\n".repeat(50)),
    ] {
        let server = Server::start(Kind::Balas, &["enable-debug-command yes"]);
        create_alice(&server, rules);
        let mut client = log_in(&server);
        client.send_bytes((commands + "SET key 1\r\n").as_bytes());
        client.receive();
        assert_eq!(server.ask(&["EXISTS", "key"]), "0", "{rules}");
        ok(&mut server.client(), "ACL SETUSER alice limit:none");
        wait_until("the pipeline has run", SOON, || server.ask(&["EXISTS", "key"]) == "1");
    }
}

#[test]
fn logins_above_the_limit_of_connections_are_refused() {
    let server = Server::start(Kind::Balas, &[]);
    create_alice(&server, "limit:connections=2");
    let [first, mut second] = [(); 2].map(|()| log_in(&server));
    ok(&mut second, "AUTH alice secret");
    let mut third = server.client();
    const REFUSED: &str = "-ERR max number of connections reached for user 'alice'";
    assert_eq!(third.call_line("AUTH alice secret").to_string(), REFUSED);
    assert_eq!(third.call_line("HELLO 3 AUTH alice secret").to_string(), REFUSED);
    assert_eq!(third.ask(&["ACL", "WHOAMI"]), "default");
    drop(first);
    wait_until("there is room for it", SOON, || third.call_line("AUTH alice secret").to_string() == "OK");
    assert_eq!(second.ask(&["RESET"]), "RESET");
    wait_until("and for another one", SOON, || {
        server.client().call_line("AUTH alice secret").to_string() == "OK"
    });
    assert!(usage(&server, "refused_connections") >= 2);
}

#[test]
fn the_default_user_can_have_a_limit_of_connections() {
    let server = Server::start(Kind::Balas, &[]);
    create_alice(&server, "");
    let mut admin = log_in(&server);
    ok(&mut admin, "ACL SETUSER default limit:connections=1");
    wait_until("only one connection is left", SOON, || {
        admin.call_line("INFO users").to_string().contains("user_default:connections=0,")
    });
    let mut first = server.accepted_client();
    assert_eq!(server.ask(&["PING"]), "-ERR max number of connections reached for user 'default'");
    assert_eq!(log_in(&server).ask(&["PING"]), "PONG", "other users can still log in");
    assert_eq!(first.ask(&["PING"]), "PONG");
}

#[test]
fn the_largest_client_of_a_user_is_closed_if_its_buffers_exceed_the_limit() {
    let server = Server::start(Kind::Balas, &["io-threads 2"]);
    create_alice(&server, "limit:memory=20mb");
    server.call(&["SETRANGE", "large", "15000000", "."]);
    let [mut small, mut large] = [(); 2].map(|()| log_in(&server));
    let mut other = server.accepted_client();
    // None of them reads the replies. The sockets take only some megabytes.
    other.send_all(&[["GET", "large"]; 4]);
    large.send_all(&[["GET", "large"]; 4]);
    wait_until("a client is closed", SOON, || usage(&server, "evicted_connections") == 1);
    assert_eq!(small.ask(&["PING"]), "PONG");
    (0..4).for_each(|_| assert_eq!(other.receive().to_string().len(), 15_000_001));
    assert!((0..4).any(|_| large.try_receive().is_err()), "the connection is closed");
    assert!(usage(&server, "memory") < 1_000_000);
}

/// Uses up a minute of the `limit:ops=1` of `alice`.
fn overdraw(server: &Server) {
    log_in(server).call(&["EVAL", "for i = 1, 100 do redis.call('PING') end", "0"]);
}

#[test]
fn searches_and_migrations_do_not_wait_for_the_limits_of_masteruser() {
    let cluster = Cluster::start(
        &[Kind::Balas; 2],
        &["user alice on >secret ~* +@all", "masteruser alice", "masterauth secret"],
    );
    cluster.form(2);
    for node in &cluster.nodes {
        create_alice(node, "limit:ops=1");
        overdraw(node);
    }
    let [first, second] = [&cluster.nodes[0], &cluster.nodes[1]];
    assert_eq!(first.ask_line("FT.CREATE idx SCHEMA t TEXT"), "OK");
    second.call(&["HSET", "a", "t", "word"]);
    let query = format!("word|{}", "x".repeat(600));
    wait_until("the key is found", SOON, || {
        first.call(&["FT.SEARCH", "idx", &query, "NOCONTENT"]).items().len() == 2
    });
    first.ok(&["CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", "0", "0", "NODE", &second.id()]);
    wait_until("the slot has moved", SOON, || {
        first.ask_line("CLUSTER GETSLOTMIGRATIONS").contains("success")
    });
}

#[test]
fn a_command_between_nodes_exempts_no_other_command_and_no_other_user() {
    for (rules, commands) in
        [("", "REPLCONF capa eof\r\nGET key\r\n"), ("", "INFO\r\n"), ("-psync", "REPLCONF capa eof\r\n")]
    {
        let server = Server::start(Kind::Balas, &[]);
        create_alice(&server, &format!("limit:ops=1 {rules}"));
        overdraw(&server);
        let mut client = log_in(&server);
        client.send_bytes(commands.as_bytes());
        wait_until(commands, SOON, || usage(&server, "delayed") == 1);
    }
}

#[test]
fn replicas_are_not_limited() {
    let master = Server::start(Kind::Balas, &[]);
    create_alice(&master, "limit:bytes=1kb limit:ops=1 limit:memory=100kb limit:cpu=1%");
    overdraw(&master);
    let port = master.port.to_string();
    let mut replica = Server::new(
        Kind::Balas,
        &["masteruser alice", "masterauth secret", &format!("replicaof 127.0.0.1 {port}")],
    );
    replica.restart();
    wait_until("the replica is connected", SOON, || replica.info("master_link_status") == "up");
    let syncs = master.info_number("sync_full");
    let value = "x".repeat(1_000_000);
    let mut writer = master.client();
    (0..20).for_each(|n| writer.ok(&["SET", &format!("key:{n}"), &value]));
    assert_eq!(writer.ask(&["WAIT", "1", "30000"]), "1");
    assert_eq!(replica.ask(&["DBSIZE"]), "20");
    assert_eq!((master.info_number("sync_full"), master.info_number("sync_partial_ok")), (syncs, 0));
}

#[test]
fn a_command_that_arrives_during_a_delay_runs_after_a_blocking_command() {
    let server = Server::start(Kind::Balas, &["io-threads 1"]);
    create_alice(&server, "limit:ops=100");
    let mut client = log_in(&server);
    client.send_bytes(("PING\r\n".repeat(200) + "BLPOP nothing 0.01\r\n").as_bytes());
    client.receive();
    client.send(&["INCR", "late"]);
    wait_until("the command has run", SOON, || server.ask(&["EXISTS", "late"]) == "1");
}
