//! Servers restart under Balas Sentinels: with their data, without it, and without a way to become a replica.

use balas_tests::sentinel::{Group, MASTER, launch};
use balas_tests::server::{Kind, Server, both};
use balas_tests::wait::{SOON, wait_until};

/// Only a fast failover can end a test in time.
const NEVER_DOWN: &str = "down-after-milliseconds 3600000";

/// Starts a master with a key, a replica and three Sentinels.
fn group(directives: &[&str]) -> Group {
    group_with_timeout(directives, NEVER_DOWN)
}

fn group_with_timeout(directives: &[&str], timeout: &str) -> Group {
    let group = Group::start_with(&[Kind::Balas; 2], directives, &[Kind::Balas; 3], &[timeout]);
    group.wait_for_fast_failover();
    let mut client = group.servers[0].client();
    client.ok(&["SET", "key", "value"]);
    assert_eq!(client.call(&["WAIT", "1", "30000"]).as_i64(), Some(1));
    group
}

#[test]
fn a_replaced_master_that_returns_accepts_no_write() {
    balas_tests::missing::needs_linux_build("fast failover");
    let mut group = group(&["appendonly yes"]);
    let old = group.servers[0].port;
    group.servers[0].kill();
    group.wait_for_master_after(old);
    group.servers[0].restart();
    // The write waits, and then the client is disconnected or finds a replica.
    if let Ok(reply) = group.servers[0].try_call(&["SET", "key", "lost"]) {
        assert!(reply.to_string().starts_with("-READONLY"), "{reply}");
    }
    assert_eq!(group.wait_for_master_after(old), 1);
}

#[test]
fn a_planned_restart_loses_no_write() {
    balas_tests::missing::needs_linux_build("fast failover");
    std::thread::scope(|scope| {
        for (how, timeout) in [
            ("shutdown-on-sigterm default", "down-after-milliseconds 4000"),
            ("shutdown-on-sigterm failover", NEVER_DOWN),
        ] {
            scope.spawn(move || {
                let mut group = group_with_timeout(&[how], timeout);
                let (old, mut client) = (group.servers[0].port, group.servers[0].client());
                client.call(&["INCR", "n"]);
                group.servers[0].signal("TERM");
                let is_confirmed =
                    |n: &i64| client.try_call(&["INCR", "n"]).is_ok_and(|reply| reply.as_i64() == Some(*n));
                let last = (2..).take_while(is_confirmed).last().unwrap_or(1);
                assert_eq!(group.servers[0].wait_for_exit(), Some(0));
                assert_eq!(group.wait_for_master_after(old), 1);
                assert_eq!(group.servers[1].ask(&["GET", "n"]), last.to_string());
                assert_eq!(group.servers[0].log().contains("FAILOVER requested"), how.ends_with("failover"));
            });
        }
    });
}

#[test]
fn a_master_hands_over_directly_after_a_restart_of_its_replica() {
    let mut group = group(&["appendonly yes"]);
    let old = group.servers[0].port;
    group.servers[1].ok(&["CONFIG", "REWRITE"]);
    group.servers[1].restart();
    wait_until("the replica is back", SOON, || group.servers[1].info("master_link_status") == "up");
    assert_eq!(group.servers[0].sigterm(), Some(0));
    assert_eq!(group.wait_for_master_after(old), 1);
    assert!(!group.servers[0].log().contains("did not promote a replica"));
    wait_until("the new master has stored its role", SOON, || {
        let conf = std::fs::read_to_string(group.servers[1].dir.join("redis.conf")).expect("its file");
        !conf.contains("replicaof")
    });
}

#[test]
fn a_master_does_not_ask_for_a_handover_without_sentinels() {
    let mut group = group(&[]);
    group.sentinels.iter_mut().for_each(Server::kill);
    wait_until("the Sentinels are gone", SOON, || {
        !group.servers[0].ask(&["CLIENT", "LIST"]).contains("name=sentinel-")
    });
    assert_eq!(group.servers[0].sigterm(), Some(0));
    assert!(!group.servers[0].log().contains("did not promote a replica"));
}

#[test]
fn a_master_with_files_does_not_hand_over_to_a_replica_without() {
    let mut group = group(&[]);
    group.servers[0].ok(&["CONFIG", "SET", "save", "3600 1"]);
    assert_eq!(group.servers[0].sigterm(), Some(0));
    let log = group.servers[0].log();
    assert!(!log.contains("FAILOVER requested") && !log.contains("did not promote a replica"), "{log}");
}

#[test]
fn a_master_exits_if_the_others_end_during_its_handover() {
    let server = Server::start(Kind::Balas, &["shutdown-timeout 3600"]);
    let replica = Server::start(Kind::Balas, &[&format!("replicaof 127.0.0.1 {}", server.port)]);
    server.ok(&["CONFIG", "SET", "repl-diskless-sync-delay", "0"]);
    wait_until("the replica has synchronized", SOON, || replica.info("master_link_status") == "up");
    let (mut sentinel, mut server) = (server.client(), server);
    sentinel.ok(&["CLIENT", "SETNAME", "sentinel-5e1f5e1f-cmd"]);
    let notice = "balas-notice sentinel=5e1f,verdict=master,sentinels=1,votes=1,hold=1,guard=1";
    sentinel.call(&["PUBLISH", "__sentinel__:hello", notice]);
    server.signal("TERM");
    wait_until("the master asks for a successor", SOON, || {
        server.info("sentinel_watch").contains("leaving=1")
    });
    // The last command of a Sentinel that never names the new master.
    sentinel.ok(&["FAILOVER"]);
    drop(sentinel);
    assert_eq!(server.wait_for_exit(), Some(0));
}

#[test]
fn a_restarted_master_waits_for_its_sentinels_but_not_for_ever() {
    let mut group = group(&["appendonly yes"]);
    group.sentinels.iter_mut().for_each(Server::kill);
    group.servers[0].restart();
    assert_eq!(group.servers[0].ask(&["GET", "key"]), "value", "reads do not wait");
    wait_until("a write succeeds", SOON, || group.servers[0].ask_line("SET key later") == "OK");
    let log = || group.servers[0].log();
    wait_until("the log says why the write has waited", SOON, || {
        log().contains("have not confirmed the role")
    });
}

#[test]
fn a_replica_takes_over_from_a_master_that_has_lost_its_data() {
    std::thread::scope(|scope| {
        for loses_dir in [false, true] {
            scope.spawn(move || {
                let mut group = group(&[]);
                let old = group.servers[0].port;
                // The Sentinels miss the restart.
                group.sentinels.iter_mut().for_each(Server::kill);
                group.servers[0].kill();
                if loses_dir {
                    let record = group.servers[0].dir.join(format!("replication-{old}.state"));
                    std::fs::remove_file(record).expect("the master has written it");
                }
                group.servers[0].restart();
                wait_until("the replica keeps its data", SOON, || {
                    group.servers[1].info("master_lost_data") == "1"
                });
                group.sentinels.iter_mut().for_each(launch);
                group.sentinels.iter_mut().for_each(Server::wait_until_ready);
                assert_eq!(group.wait_for_master_after(old), 1);
                group.servers.iter().for_each(|server| assert_eq!(server.ask(&["GET", "key"]), "value"));
            });
        }
    });
}

#[test]
fn a_replica_that_cannot_be_promoted_follows_the_empty_master() {
    let mut group = group(&["replica-priority 0"]);
    group.servers[0].kill();
    group.servers[0].restart();
    group.servers[0].ok(&["SET", "new", "value"]);
    wait_until("the replica has synchronized", SOON, || group.servers[1].ask(&["GET", "new"]) == "value");
}

#[test]
fn a_master_that_could_not_log_in_at_its_successor_is_not_replaced_early() {
    let server = Server::start(Kind::Balas, &["requirepass secret", "user watcher on >other ~* &* +@all"]);
    let (mut sentinel, mut operator) = (server.client(), server.client());
    sentinel.ok(&["AUTH", "watcher", "other"]);
    operator.ok(&["AUTH", "secret"]);
    sentinel.ok(&["CLIENT", "SETNAME", "sentinel-5e1f5e1f-cmd"]);
    let notice = "balas-notice sentinel=5e1f,verdict=master,sentinels=1,votes=1,hold=1,guard=1";
    let mut allows = |masterauth| {
        sentinel.ok(&["CONFIG", "SET", "masterauth", masterauth]);
        let reply = sentinel.ask(&["PUBLISH", "__sentinel__:hello", notice]);
        assert!(
            reply.contains("early_failover=0"),
            "a Sentinel without a direct link is never invited: {reply}"
        );
        operator.ask(&["INFO", "replication"]).contains("early_failover=1")
    };
    wait_until("the restart rules are saved", SOON, || allows("secret"));
    assert!(!allows(""));
}

#[test]
fn requirepass_stands_in_for_masterauth_only_if_the_sentinel_knows_it() {
    let directives =
        ["requirepass secret", "user watcher on >other ~* &* +@all", "repl-diskless-sync-delay 0"];
    for (login, is_linked) in [(["AUTH", "default", "secret"], true), (["AUTH", "watcher", "other"], false)] {
        let [mut old, new] = [(); 2].map(|()| Server::start(Kind::Balas, &directives));
        let mut sentinel = old.client();
        sentinel.ok(&login);
        sentinel.ok(&["CLIENT", "SETNAME", "sentinel-5e1f5e1f-cmd"]);
        let notice = "balas-notice sentinel=5e1f,verdict=replica,sentinels=1,votes=1,hold=1,guard=1";
        sentinel.call(&["PUBLISH", "__sentinel__:hello", notice]);
        sentinel.ok(&["REPLICAOF", "127.0.0.1", &new.port.to_string()]);
        sentinel.ok(&["CONFIG", "REWRITE"]);
        let outcome = if is_linked { "Trying a partial resynchronization" } else { "-NOAUTH" };
        wait_until("it has tried to connect", SOON, || old.log().contains(outcome));
        old.restart();
        let mut operator = old.client();
        operator.ok(&login);
        let refusals = old.log().matches("-NOAUTH").count();
        let mut is_up = || operator.ask(&["INFO", "replication"]).contains("master_link_status:up");
        wait_until("it has tried again", SOON, || is_up() || old.log().matches("-NOAUTH").count() > refusals);
        assert_eq!(is_up(), is_linked);
    }
}

#[test]
fn only_users_that_may_change_the_role_count_as_sentinels() {
    let server = Server::start(Kind::Balas, &["user app on nopass ~* &* +@all -slaveof"]);
    let mut client = server.client();
    client.ok(&["AUTH", "app", "any"]);
    client.ok(&["CLIENT", "SETNAME", "sentinel-5e1f5e1f-cmd"]);
    let notice = "balas-notice sentinel=5e1f,verdict=replica,sentinels=1,votes=1,hold=1,guard=1";
    assert_eq!(client.ask(&["PUBLISH", "__sentinel__:hello", notice]), "0");
    assert_eq!(server.info("sentinel_watch"), "");
}

#[test]
fn limits_of_a_user_delay_neither_sentinels_nor_probes() {
    let server = Server::start(Kind::Balas, &["user admin on nopass ~* &* +@all"]);
    let mut admin = server.client();
    admin.ok(&["AUTH", "admin", "any"]);
    admin.ok(&["ACL", "SETUSER", "default", "limit:ops=10"]);
    // The default user has to wait for a minute.
    let mut client = server.client();
    client.call(&["EVAL", "for i = 1, 1000 do redis.call('INCR', 'n') end", "0"]);
    client.send_all(&[["GET", "n"]]);
    let mut is_delayed = || admin.ask(&["INFO", "users"]).contains("delayed=1,");
    wait_until("the client is delayed", SOON, &mut is_delayed);

    let mut probe = server.client();
    (0..2).for_each(|_| assert_eq!(probe.ask(&["PING"]), "PONG"));
    let mut sentinel = server.client();
    sentinel.ok(&["CLIENT", "SETNAME", "sentinel-5e1f5e1f-cmd"]);
    (0..20).for_each(|_| assert!(sentinel.ask(&["INFO"]).contains("role:master")));
    assert!(is_delayed());
}

#[test]
fn a_sentinel_knows_its_master_by_every_name_and_runs_scripts_of_its_folder() {
    use std::os::unix::fs::PermissionsExt;
    let master = Server::start(Kind::Balas, &["bind 127.0.0.1"]);
    let monitor = format!("sentinel monitor {MASTER} 127.0.0.1 {} 2", master.port);
    let script = format!("sentinel notification-script {MASTER} notify");
    let directives = ["sentinel resolve-hostnames yes", &monitor, &script];
    let mut sentinel = Server::new(Kind::Balas, &directives);
    let path = sentinel.dir.join("notify");
    std::fs::write(&path, "#!/bin/sh\necho $1 >> called\n").expect("a script");
    std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o700)).expect("its owner");
    launch(&mut sentinel);
    sentinel.wait_until_ready();
    wait_until("the script has run", SOON, || sentinel.dir.join("called").exists());
    // A Sentinel only votes about a master that it knows.
    let question = format!("SENTINEL IS-MASTER-DOWN-BY-ADDR localhost {} 1 candidate", master.port);
    wait_until("it votes", SOON, || sentinel.ask_line(&question).contains("candidate"));
}

#[test]
fn a_sentinel_starts_again_with_any_bytes_in_its_settings() {
    let mut sentinel = Server::new(Kind::Balas, &[]);
    launch(&mut sentinel);
    sentinel.wait_until_ready();
    let texts: [&[u8]; 5] =
        [b"a b", b"\"'\\#", b"x\nsentinel auth-user m y\r", b"caf\xe9\0", "\u{a0}\u{feff}".as_bytes()];
    for text in texts {
        sentinel.ok(&[&b"SENTINEL"[..], b"MONITOR", text, b"127.0.0.1", b"0", b"1"]);
        sentinel.ok(&[&b"SENTINEL"[..], b"CONFIG", b"SET", b"sentinel-pass", text]);
        let state = |sentinel: &Server| {
            [sentinel.call(&["ROLE"]), sentinel.call(&["SENTINEL", "CONFIG", "GET", "*"])]
        };
        let before = state(&sentinel);
        sentinel.kill();
        launch(&mut sentinel);
        sentinel.wait_until_ready();
        assert_eq!(state(&sentinel), before);
        sentinel.ok(&[&b"SENTINEL"[..], b"SET", text, b"quorum", b"2"]);
    }
}

#[test]
fn a_restarted_sentinel_names_the_master_that_was_elected_meanwhile() {
    for kind in both() {
        let mut group = Group::start(&[Kind::Balas; 2], &[Kind::Balas, kind, kind], &[]);
        let (old, absent) = (group.servers[0].port, group.sentinels[0].port);
        group.sentinels[0].terminate();
        wait_until("the failover begins", SOON, || {
            group.sentinels[1].ask(&["SENTINEL", "FAILOVER", MASTER]) == "OK"
        });
        let new = group.wait_for_master_after(old);
        wait_until("the failover has ended", SOON, || group.sentinels[1].log().contains("+failover-end"));
        group.start_again(absent);
        assert_eq!(Group::named_port(&group.sentinels[0]), group.servers[new].port);
    }
}
