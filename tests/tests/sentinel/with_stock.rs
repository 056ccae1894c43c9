//! Sentinels: Balas and stock ones monitor the same servers, elect each other, and continue with each other's
//! configuration file. Clients of several languages continue to write through a failover.

use balas_tests::compare::without_advice;
use balas_tests::languages::{Language, Request, run_script_with};
use balas_tests::resp::Value;
use balas_tests::sentinel::{Group, MASTER, launch};
use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, wait_until};
use redis::Commands;
use redis::sentinel::{SentinelClient, SentinelServerType};

const MIXED: [Kind; 3] = [Kind::Balas, Kind::Stock, Kind::Balas];

#[test]
fn a_mixed_group_survives_a_crash_a_hang_and_restarts() {
    let settings = ["down-after-milliseconds 2000", "failover-timeout 10000"];
    let mut group = Group::start(&MIXED, &MIXED, &settings);
    let first = group.servers[0].port;
    group.servers[0].ok(&["SET", "key", "value"]);
    assert!(group.servers[0].client().call(&["WAIT", "2", "10000"]).as_i64() == Some(2));

    // A crash.
    group.servers[0].kill();
    let second = group.wait_for_master_after(first);
    group.start_again(first);
    let second_port = group.servers[second].port;
    wait_until("the old master is a replica of the new one", SOON, || {
        group.servers[0].info("master_port") == second_port.to_string()
    });

    // A hang: the process is stopped, but its host accepts connections.
    group.servers[second].pause();
    wait_until("the Sentinels name another master", SOON, || {
        group.sentinels.iter().all(|sentinel| Group::named_port(sentinel) != second_port)
    });
    group.servers[second].resume();
    let third = group.wait_for_master_after(second_port);
    assert_eq!(group.servers[third].ask(&["GET", "key"]), "value");

    // Restarts: each program continues with the file of the other one.
    let ids: Vec<String> =
        group.sentinels.iter().map(|sentinel| sentinel.ask(&["SENTINEL", "MYID"])).collect();
    for sentinel in &mut group.sentinels {
        sentinel.terminate();
        sentinel.kind = if sentinel.kind == Kind::Balas { Kind::Stock } else { Kind::Balas };
        launch(sentinel);
        sentinel.wait_until_ready();
    }
    let third_port = group.servers[third].port;
    for (sentinel, id) in group.sentinels.iter().zip(&ids) {
        assert_eq!(&sentinel.ask(&["SENTINEL", "MYID"]), id);
        assert_eq!(Group::named_port(sentinel), third_port);
    }
    group.servers[third].kill();
    group.wait_for_master_after(third_port);
}

#[test]
fn a_crash_is_noticed_before_down_after_milliseconds() {
    balas_tests::missing::needs_linux_build("fast failover");
    let mut group = Group::start(&[Kind::Balas; 3], &[Kind::Balas; 3], &["down-after-milliseconds 3600000"]);
    group.wait_for_fast_failover();
    let old = group.servers[0].port;
    group.servers[0].kill();
    group.wait_for_master_after(old);
}

#[test]
fn without_crash_detection_a_crash_is_noticed_later() {
    let settings = ["down-after-milliseconds 3600000", "crash-detection no"];
    let mut group = Group::start(&[Kind::Balas; 2], &[Kind::Balas], &settings);
    let old = group.servers[0].port;
    group.servers[0].kill();
    wait_until("the Sentinel has lost the connection", SOON, || {
        group.sentinels[0].ask(&["SENTINEL", "MASTER", MASTER]).contains("disconnected")
    });
    let events = group.sentinels[0].log();
    assert!(!events.contains("+sdown master"), "{events}");
    assert_eq!(Group::named_port(&group.sentinels[0]), old);
}

#[test]
fn a_coordinated_failover_loses_no_write() {
    for kind in [Kind::Balas, Kind::Stock] {
        let group = Group::start(&[kind; 2], &[Kind::Balas; 3], &[]);
        let old = group.servers[0].port;
        let mut client = group.servers[0].client();
        let written = (1..=1000).take_while(|n| client.call(&["INCR", "n"]).as_i64() == Some(*n)).count();
        assert_eq!(written, 1000);
        group.sentinels[0].ok(&["SENTINEL", "FAILOVER", MASTER, "COORDINATED"]);
        // Writes are paused, so each one is either refused or done by a master that still hands over its data.
        let more = (1001..).take_while(
            |n| matches!(client.try_call(&["INCR", "n"]), Ok(reply) if reply.as_i64() == Some(*n)),
        );
        let last = 1000 + more.count();
        let new = group.wait_for_master_after(old);
        assert_eq!(group.servers[new].ask(&["GET", "n"]), last.to_string(), "{kind:?}");
    }
}

// ---- Beside a stock Sentinel -----------------------------------------------------------------------------

/// The names of a reply that has names and values alternately.
fn names(value: &Value) -> Vec<String> {
    value.texts().into_iter().step_by(2).collect()
}

#[test]
fn commands_reply_as_those_of_a_stock_sentinel() {
    let mut group = Group::start(&[Kind::Balas; 2], &[Kind::Stock, Kind::Balas], &[]);
    let [stock, balas] = &group.sentinels[..] else { unreachable!("there are two") };
    for command in ["MASTER", "REPLICAS", "SENTINELS"] {
        let [theirs, ours] = [stock, balas].map(|sentinel| sentinel.call(&["SENTINEL", command, MASTER]));
        let first = |list: Value| if command == "MASTER" { list } else { list.items()[0].clone() };
        assert_eq!(names(&first(ours)), names(&first(theirs)), "{command}");
    }
    let info = |sentinel: &Server, section: &str| -> Vec<String> {
        let text = sentinel.ask(&["INFO", section]);
        text.lines().map(|line| line.split(':').next().unwrap_or_default().to_owned()).collect()
    };
    let mut fields = info(stock, "sentinel");
    // Redis 8 adds this field.
    fields.insert(4, "sentinel_total_tilt".to_owned());
    assert_eq!(info(balas, "sentinel"), fields);
    assert!(info(balas, "keyspace").is_empty() && info(balas, "memory").is_empty());

    let hello = [stock, balas].map(|sentinel| names(&sentinel.call(&["HELLO"])));
    assert_eq!(hello[1], hello[0]);

    // Commands that change nothing, or the same on both.
    let lines = "\
        PING|ROLE|GET x|CONFIG GET x|PUBLISH a b|PUBLISH __sentinel__:hello nonsense|CLIENT NO-TOUCH on|MULTI|QUIT\n\
        SENTINEL|SENTINEL NONSENSE|SENTINEL MASTER|SENTINEL MASTER x|SENTINEL REPLICAS x|SENTINEL SENTINELS x\n\
        SENTINEL GET-MASTER-ADDR-BY-NAME x|SENTINEL GET-MASTER-ADDR-BY-NAME m|SENTINEL CKQUORUM x\n\
        SENTINEL CKQUORUM m|SENTINEL FAILOVER x|SENTINEL RESET x|SENTINEL REMOVE x|SENTINEL PENDING-SCRIPTS\n\
        SENTINEL MONITOR a b c d|SENTINEL MONITOR a b 1 x|SENTINEL MONITOR a nohost 1 2|SENTINEL MONITOR a 127.0.0.1 1 0\n\
        SENTINEL MONITOR m 127.0.0.1 1 1|SENTINEL SET x quorum 1|SENTINEL SET m quorum 0|SENTINEL SET m quorum x\n\
        SENTINEL SET m nonsense 1|SENTINEL SET m notification-script /x|SENTINEL SET m parallel-syncs 2\n\
        SENTINEL IS-MASTER-DOWN-BY-ADDR 127.0.0.1 1 0 *|SENTINEL IS-MASTER-DOWN-BY-ADDR 127.0.0.1 x 0 *\n\
        SENTINEL CONFIG GET a*|SENTINEL CONFIG SET x y\n\
        SENTINEL CONFIG SET resolve-hostnames maybe|SENTINEL CONFIG SET announce-port 70000\n\
        SENTINEL DEBUG|SENTINEL DEBUG nonsense 1|SENTINEL DEBUG info-period 0|SENTINEL DEBUG info-period 9000\n\
        SENTINEL SIMULATE-FAILURE HELP|SENTINEL SIMULATE-FAILURE nonsense|SENTINEL FLUSHCONFIG";
    for line in lines.split(['|', '\n']) {
        let [theirs, ours] = [stock, balas].map(|sentinel| sentinel.client().call_line(line.trim()));
        assert_eq!(without_advice(&ours), without_advice(&theirs), "{line}");
    }

    // Both are told of each other's messages, and stop without an error.
    group.sentinels.iter_mut().for_each(|sentinel| assert_eq!(sentinel.terminate(), Some(0)));
}

#[test]
fn all_settings_survive_the_change_to_a_stock_sentinel_and_back() {
    let id = "a".repeat(40);
    let known = format!("sentinel known-sentinel first 127.0.0.1 5 {id}");
    let my_id = format!("sentinel myid {}", "5".repeat(40));
    // Nothing listens on the ports.
    let directives = [
        "# a comment",
        "bind 127.0.0.1",
        &my_id,
        "sentinel deny-scripts-reconfig no",
        "sentinel resolve-hostnames yes",
        "sentinel announce-hostnames yes",
        "sentinel monitor first 127.0.0.1 2 2",
        "sentinel down-after-milliseconds first 60000",
        "sentinel failover-timeout first 70000",
        "sentinel parallel-syncs first 3",
        "sentinel notification-script first /bin/true",
        "sentinel client-reconfig-script first /bin/true",
        "sentinel auth-user first user",
        "sentinel auth-pass first secret",
        "sentinel rename-command first CONFIG other-name",
        "sentinel config-epoch first 3",
        "sentinel leader-epoch first 4",
        "sentinel known-replica first 127.0.0.1 3",
        "sentinel known-replica first ::1 4",
        &known,
        "sentinel monitor second 127.0.0.1 6 1",
        "sentinel current-epoch 7",
        "sentinel announce-ip 127.0.0.9",
        "sentinel announce-port 8",
        "sentinel sentinel-user sentinel",
        "sentinel sentinel-pass word",
        "user alice on >secret ~* &* +@all",
    ];
    let mut server = Server::new(Kind::Balas, &directives);
    let path = server.dir.join("redis.conf");
    // Without quotes, which only stock writes around every text, and sorted, because the order of masters differs.
    let mut sentinel_lines = |kind| {
        server.kind = kind;
        launch(&mut server);
        server.wait_until_ready();
        server.ok(&["SENTINEL", "FLUSHCONFIG"]);
        assert_eq!(server.ask(&["AUTH", "alice", "secret"]), "OK");
        server.terminate();
        let text = std::fs::read_to_string(&path).expect("the file can be read");
        assert!(text.starts_with("# a comment\n"), "{text}");
        let lines = text.lines().filter(|line| line.starts_with("sentinel "));
        let mut lines: Vec<String> = lines.map(|line| line.replace('"', "")).collect();
        lines.sort();
        lines
    };
    let ours = sentinel_lines(Kind::Balas);
    assert_eq!(
        ours.len(),
        directives.iter().filter(|line| line.starts_with("sentinel ")).count() + 2,
        "{ours:#?}"
    );
    assert_eq!(sentinel_lines(Kind::Stock), ours);
    assert_eq!(sentinel_lines(Kind::Balas), ours);
}

// ---- Faults ----------------------------------------------------------------------------------------------

#[test]
fn invalid_and_unwritable_files_are_refused() {
    for (line, reason) in [
        ("sentinel monitor m 127.0.0.1 1", "Unrecognized sentinel configuration statement."),
        ("sentinel down-after-milliseconds m 1", "No such master with specified name."),
        (
            "sentinel monitor m 127.0.0.1 1 1\nsentinel notification-script m /x",
            "Notification script seems non existing",
        ),
    ] {
        let mut server = Server::new(Kind::Balas, &[line]);
        launch(&mut server);
        assert_eq!(server.wait_for_exit(), Some(1));
        let log = server.log();
        assert!(log.contains(reason) && log.contains("at line "), "{log}");
    }
    // A directory cannot be written like a file.
    let mut server = Server::new(Kind::Balas, &[]);
    let path = server.dir.join("redis.conf");
    std::fs::remove_file(&path).expect("it exists");
    std::fs::create_dir(&path).expect("the name is free");
    launch(&mut server);
    assert_eq!(server.wait_for_exit(), Some(1));
}

#[test]
fn settings_that_two_clients_change_at_once_are_all_stored() {
    let mut sentinel = Server::new(Kind::Balas, &["io-threads 4"]);
    launch(&mut sentinel);
    sentinel.wait_until_ready();
    // Connections are distributed in turn, so each client has its own IO thread.
    let clients = ["sentinel-user", "announce-port"].map(|name| (name, sentinel.client()));
    std::thread::scope(|scope| {
        for (name, mut client) in clients {
            scope.spawn(move || {
                for value in (1..=500).map(|value: u16| value.to_string()) {
                    client.ok(&["SENTINEL", "CONFIG", "SET", name, &value]);
                    let stored = client.call(&["SENTINEL", "CONFIG", "GET", name]).texts();
                    assert_eq!(stored, [name, &value]);
                }
            });
        }
    });
}

#[test]
fn a_sentinel_continues_while_its_file_cannot_be_saved() {
    let mut group = Group::start(&[Kind::Balas; 3], &[Kind::Balas], &[]);
    group.wait_for_fast_failover();
    let path = group.sentinels[0].dir.join("redis.conf");
    let other = group.sentinels[0].dir.join("moved");
    std::fs::rename(&path, &other).expect("it exists");
    std::fs::create_dir(&path).expect("the name is free");
    let reply = group.sentinels[0].ask(&["SENTINEL", "SET", MASTER, "parallel-syncs", "2"]);
    assert_eq!(reply, "-ERR Failed to save config file. Check server logs.");
    let old = group.servers[0].port;
    group.servers[0].kill();
    group.wait_for_master_after(old);
    std::fs::remove_dir(&path).expect("it is empty");
    wait_until("the file is saved again", SOON, || {
        let text = std::fs::read_to_string(&path).unwrap_or_default();
        text.contains("current-epoch 1") && text.contains("parallel-syncs m 2")
    });
    let log = group.sentinels[0].log();
    assert_eq!(log.matches("was not able to save the new configuration").count(), 1, "{log}");
}

#[test]
fn scripts_are_run_with_events_and_a_hanging_one_is_killed() {
    use std::os::unix::fs::PermissionsExt;
    let dir = balas_tests::dir::TempDir::new();
    let (script, output) = (dir.join("script"), dir.join("output"));
    let text =
        format!("#!/bin/sh\necho \"$@\" >> {}\nwhile kill -0 $PPID; do sleep 1; done\n", output.display());
    std::fs::write(&script, text).expect("a script");
    std::fs::set_permissions(&script, std::fs::Permissions::from_mode(0o700)).expect("its owner");
    let setting = format!("notification-script {}", script.display());
    let mut group = Group::start(&[Kind::Balas; 2], &[Kind::Balas], &[&setting]);
    group.wait_for_fast_failover();
    let sentinel = &group.sentinels[0];
    sentinel.ok(&["SENTINEL", "DEBUG", "script-max-runtime", "1000"]);
    let mut subscriber = sentinel.client();
    subscriber.call(&["SUBSCRIBE", "-script-timeout"]);
    let old = group.servers[0].port;
    group.servers[0].kill();
    group.wait_for_master_after(old);
    let timeout = subscriber.try_receive().expect("an event").texts();
    assert!(timeout[2].starts_with(&script.display().to_string()), "{timeout:?}");
    let switched = format!("+switch-master {MASTER} 127.0.0.1 {old}");
    wait_until("the script knows the new master", SOON, || {
        std::fs::read_to_string(&output).unwrap_or_default().contains(&switched)
    });
    let pending = group.sentinels[0].call(&["SENTINEL", "PENDING-SCRIPTS"]);
    assert!(!pending.items().is_empty(), "killed scripts are repeated");
}

// ---- Clients ---------------------------------------------------------------------------------------------

/// Runs a script that has the master killed.
fn run_through_a_failover(language: Language, name: &str) {
    let mut group = Group::start(&[Kind::Balas; 3], &[Kind::Balas; 3], &["down-after-milliseconds 2000"]);
    let ports: Vec<u16> = group.sentinels.iter().map(|sentinel| sentinel.port).collect();
    run_script_with(language, name, &ports, |request, port| match request {
        Request::Kill => {
            let master = group.servers.iter_mut().find(|server| server.port == port);
            master.expect("the port of a server").kill();
        }
        Request::Start => group.start_again(port),
    });
}

#[test]
fn redis_py_continues_through_a_failover() {
    run_through_a_failover(Language::Python, "redis_py_sentinel.py");
}

#[test]
fn ioredis_continues_through_a_failover() {
    run_through_a_failover(Language::JavaScript, "ioredis_sentinel.js");
}

#[test]
fn node_redis_continues_through_a_failover() {
    run_through_a_failover(Language::JavaScript, "node_redis_sentinel.js");
}

#[test]
fn the_redis_crate_continues_through_a_failover() {
    const WRITES: usize = 300;
    let mut group = Group::start(&[Kind::Balas; 3], &[Kind::Balas; 3], &["down-after-milliseconds 2000"]);
    let urls: Vec<String> = group.sentinels.iter().map(|s| format!("redis://{}/", s.address())).collect();
    let client = SentinelClient::build(urls, MASTER.to_owned(), None, SentinelServerType::Master);
    let mut client = client.expect("valid addresses");
    let mut connection = None;
    let (mut next, mut confirmed) = (0, Vec::new());
    let mut confirm = |count: usize| {
        let least = confirmed.len() + count;
        wait_until("writes are confirmed", SOON, || {
            while confirmed.len() < least {
                next += 1;
                let Some(open) = connection.take().or_else(|| client.get_connection().ok()) else {
                    return false;
                };
                let mut open: redis::Connection = open;
                let mut write = redis::pipe();
                write.set(format!("key:{next}"), next).ignore().cmd("WAIT").arg(1).arg(500);
                let Ok((replicas,)) = write.query::<(usize,)>(&mut open) else { return false };
                connection = Some(open);
                if replicas >= 1 {
                    confirmed.push(next);
                }
            }
            true
        });
        confirmed.clone()
    };
    confirm(WRITES);
    let old = group.servers[0].port;
    group.servers[0].kill();
    let new = group.wait_for_master_after(old);
    let confirmed = confirm(WRITES);
    let url = format!("redis://{}/", group.servers[new].address());
    let mut reader = redis::Client::open(url).and_then(|client| client.get_connection()).expect("the master");
    for number in confirmed {
        assert_eq!(reader.get::<_, Option<usize>>(format!("key:{number}")).expect("a reply"), Some(number));
    }
}
