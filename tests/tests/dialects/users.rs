//! ACL rules and files of Redis 8 and Valkey 9.

use balas_tests::resp::Client;
use balas_tests::server::{Kind, Server};
use std::fs;

const DENIED: &str = "-NOPERM No permissions to access database";

fn logged_in(server: &Server, user: &str) -> Client {
    let mut client = server.client();
    client.ok(&["AUTH", user, "any"]);
    client
}

#[test]
fn rules_for_databases_work_as_in_valkey() {
    const COMMANDS: &str = "GET a, PING, DBSIZE, WATCH a, SELECT 0, SELECT 99, SELECT x, MULTI, SELECT 1, GET a, \
        SELECT 0, EXEC, MULTI, SELECT 2, SELECT 99, GET a, EXEC, MOVE a 0, MOVE a 1, COPY a b, SWAPDB 1 2, \
        SWAPDB 1 3, FLUSHALL, FLUSHDB, ACL DRYRUN app SELECT 3, ACL DRYRUN app FLUSHALL, ACL SETUSER b db=, \
        ACL SETUSER b db=-1, ACL SETUSER b resetdbs (db=3,1) (+get), ACL GETUSER b, ACL GETUSER app";
    if !Kind::Valkey9.is_installed() {
        return;
    }
    let servers =
        Server::start_all(&[Kind::Valkey9, Kind::Balas], &["user app on nopass ~* &* db=1,2 +@all"]);
    let [mut stock, mut balas] = [0, 1].map(|at| logged_in(&servers[at], "app"));
    for line in COMMANDS.split(", ") {
        assert_eq!(balas.call_line(line), stock.call_line(line), "{line}");
    }
    let [stock, balas] = [0, 1].map(|at| {
        let entries = servers[at].call(&["ACL", "LOG", "100"]);
        entries.items().iter().map(|entry| entry.texts()[..10].join(" ")).collect::<Vec<_>>()
    });
    assert_eq!(balas, stock);
}

/// Valkey 9.1.0 allows MOVE and COPY here.
#[test]
fn no_command_reaches_a_forbidden_database() {
    let server = Server::start(Kind::Balas, &["user app on nopass ~* db=1 +@all"]);
    let mut client = logged_in(&server, "app");
    for line in ["MOVE a 1", "COPY a b DB 1", "SCAN 0", "RANDOMKEY", "EVAL return 0"] {
        assert_eq!(client.call_line(line).to_string(), DENIED, "{line}");
    }
    client.ok(&["SELECT", "1"]);
    for line in ["COPY a b REPLACE DB 0", "COPY a b DB 1 DB 0"] {
        assert_eq!(client.call_line(line).to_string(), DENIED, "{line}");
    }
    assert!(
        client.ask(&["EVAL", "redis.call('SELECT', 0)", "0"]).contains("No permissions to access database")
    );
    // EXEC checks the rules again.
    client.ok(&["MULTI"]);
    client.call_line("SELECT 1");
    client.call_line("GET a");
    server.ok(&["ACL", "SETUSER", "app", "db=2"]);
    assert_eq!(client.call(&["EXEC"]).items().iter().filter(|reply| reply.is_error()).count(), 2);
}

#[test]
fn rules_for_what_balas_does_not_have_are_saved_again() {
    const RULES: &str = "-@all +@array -arset +vadd +@json -ft.search";
    let mut server = Server::new(Kind::Balas, &["aclfile users.acl"]);
    let path = server.dir.join("users.acl");
    fs::write(&path, format!("user app on nopass ~* alldbs {RULES}\nuser one db=1 (resetdbs)\n")).unwrap();
    server.restart();
    server.ok(&["ACL", "SAVE"]);
    let saved = fs::read_to_string(&path).unwrap();
    assert!(saved.contains(RULES) && !saved.contains("alldbs"), "{saved}");
    assert!(saved.contains("db=1 -@all (resetchannels resetdbs -@all)"), "{saved}");
    assert!(logged_in(&server, "app").ask(&["GET", "a"]).starts_with("-NOPERM"));
    assert!(server.ask_line("ACL SETUSER app -flush.all").contains("Unknown command"));
}

#[test]
fn acl_load_disconnects_only_clients_that_have_lost_their_user_or_a_channel() {
    let mut server = Server::new(Kind::Balas, &["aclfile users.acl"]);
    let path = server.dir.join("users.acl");
    let user = |name: &str, rules: &str| format!("user {name} on nopass ~* &news +@all {rules}\n");
    fs::write(&path, ["same", "changed", "deaf", "gone"].map(|name| user(name, "")).concat()).unwrap();
    server.restart();
    let [mut same, mut changed, mut deaf, mut gone] =
        ["same", "changed", "deaf", "gone"].map(|name| logged_in(&server, name));
    same.call_line("SUBSCRIBE news");
    deaf.call_line("SUBSCRIBE news");
    fs::write(&path, [user("same", ""), user("changed", "-get"), user("deaf", "resetchannels")].concat())
        .unwrap();
    changed.ok(&["ACL", "LOAD"]);
    assert!(changed.ask(&["GET", "a"]).starts_with("-NOPERM"));
    assert!(deaf.try_call(&["PING"]).is_err() && gone.try_call(&["PING"]).is_err());
    server.call(&["PUBLISH", "news", "today"]);
    assert_eq!(same.receive().texts(), ["message", "news", "today"]);
}
