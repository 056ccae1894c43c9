//! How Balas presents itself: as Redis, or as Valkey.

use balas_tests::compare::without_advice;
use balas_tests::dir::TempDir;
use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, wait_until};
use std::process::Command;

/// Starts Balas under the name `valkey-server`.
fn valkey_server(directives: &[&str]) -> Server {
    Server::start_after("ln -sf \"$0\" valkey-server; exec ./valkey-server \"$@\"", Kind::Balas, directives)
}

#[test]
fn the_name_of_the_program_chooses_the_identity() {
    let dir = TempDir::new();
    for (name, start) in [("redis-server", "Redis server v=8.2."), ("valkey-server", "Valkey server v=9.2.")]
    {
        std::os::unix::fs::symlink(Kind::Balas.program(), dir.join(name)).unwrap();
        let output = Command::new(dir.join(name)).arg("-v").output().unwrap();
        assert!(output.stdout.starts_with(start.as_bytes()), "{output:?}");
    }
    let server = valkey_server(&[]);
    assert_eq!(server.info("server_name"), "valkey");
    assert_eq!(server.info("redis_mode"), "standalone");
    assert_eq!(valkey_server(&["server-identity redis"]).info("server_name"), "");
}

#[test]
fn config_rewrite_saves_only_what_differs_from_the_defaults_of_valkey() {
    let mut server = valkey_server(&[]);
    server.ok(&["CONFIG", "SET", "lazyfree-lazy-expire", "no"]);
    server.ok(&["CONFIG", "REWRITE"]);
    let file = std::fs::read_to_string(server.dir.join("redis.conf")).unwrap();
    assert!(!file.contains("identity") && !file.contains("lazy-eviction"), "{file}");
    server.restart();
    assert_eq!(server.client().config("lazyfree-lazy-expire"), "no");
    assert_eq!(server.client().config("lazyfree-lazy-eviction"), "yes");
}

#[test]
fn as_valkey_it_answers_like_valkey() {
    const FIELDS: [&str; 4] = ["redis_version", "server_name", "valkey_version", "server_mode"];
    const SCRIPT: &str = "return {server.SERVER_NAME, server.VALKEY_VERSION, server.VALKEY_VERSION_NUM, \
        server.REDIS_VERSION, redis.REDIS_VERSION_NUM, server == redis, type(os.clock()), server.pcall('nothing')}";
    const COMMANDS: &str = "MULTI, MULTI, EXEC, MULTI, WATCH a, EXEC, MULTI, SAVE, DISCARD, EVALSHA a 0, ACL SAVE, \
        SCRIPT SHOW a, ACL GETUSER default";
    if !Kind::Valkey9.is_installed() {
        return;
    }
    for compatibility in ["extended-redis-compatibility no", "extended-redis-compatibility yes"] {
        let servers = [Server::start(Kind::Valkey9, &[compatibility]), valkey_server(&[compatibility])];
        let [stock, balas] = servers.each_ref().map(|server| {
            let mut client = server.client();
            let mut replies = Vec::from(FIELDS.map(|field| server.info(field)));
            replies.extend_from_slice(&client.call(&["HELLO"]).texts()[..4]);
            replies.push(client.ask(&["EVAL", SCRIPT, "0"]));
            replies
                .extend(COMMANDS.split(", ").map(|line| without_advice(&client.call_line(line)).to_string()));
            replies
        });
        // The installed Valkey can be older than the version that Balas reports.
        let as_reported = |reply: &String| reply.replace("9.1.0", "9.2.0").replace("590080", "590336");
        assert_eq!(balas, Vec::from_iter(stock.iter().map(as_reported)));
    }
}

#[test]
fn as_valkey_the_log_speaks_of_a_primary() {
    let master = Server::start(Kind::Balas, &["repl-diskless-sync-delay 0"]);
    let replica = valkey_server(&[&format!("replicaof 127.0.0.1 {}", master.port)]);
    wait_until("it is synced", SOON, || {
        replica.log().contains("PRIMARY <-> REPLICA sync: Finished with success")
    });
    assert!(!replica.log().contains("MASTER"), "{}", replica.log());
}

#[test]
fn as_redis_a_pattern_shows_a_password_only_under_the_name_that_exporters_know() {
    let server = Server::start(Kind::Balas, &["primaryauth secret"]);
    assert_eq!(server.call(&["CONFIG", "GET", "*rauth", "primarya*"]).texts(), ["masterauth", "secret"]);
    assert_eq!(server.client().config("primaryauth"), "secret");
}

#[test]
fn as_redis_scripts_have_the_names_of_valkey_too() {
    let server = Server::start(Kind::Balas, &[]);
    let library = "#!lua name=l\nserver.register_function('f', function() return server.call('PING') end)";
    server.call(&["FUNCTION", "LOAD", library]);
    assert_eq!(server.ask_line("FCALL f 0"), "PONG");
    let script = "local names = {} for name in pairs(os) do names[#names + 1] = name end return names";
    let sha = server.ask(&["SCRIPT", "LOAD", script]);
    assert_eq!(server.ask(&["SCRIPT", "SHOW", &sha]), script);
    assert_eq!(server.ask(&["EVALSHA", &sha, "0"]), "clock");
}
