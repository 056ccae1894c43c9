//! The filters of CLIENT LIST and KILL, CLIENT CAPA, import mode, and the figures about clients.

use super::assert_same_replies;
use balas_tests::operate::wait_for;
use balas_tests::resp::Client;
use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, wait_until};

/// Starts Valkey, and Balas as Valkey.
fn valkey_and_balas(directives: &[&str]) -> [Server; 2] {
    let own = [directives, &["server-identity valkey"]].concat();
    [Server::start(Kind::Valkey9, directives), Server::start(Kind::Balas, &own)]
}

/// Opens the connections `asker`, `reader` and `listener`.
fn connect_three(server: &Server) -> [Client; 3] {
    let setups = [
        "CLIENT SETNAME asker;ACL SETUSER app on nopass +@all &* ~*",
        "CLIENT SETNAME reader;SELECT 3;CLIENT NO-TOUCH ON;CLIENT CAPA other redirect;CLIENT SETINFO lib-name py",
        "CLIENT SETNAME listener;AUTH app x;CLIENT SETINFO lib-ver 1;CLIENT NO-TOUCH ON;SUBSCRIBE news",
    ];
    setups.map(|lines| {
        let mut client = server.client();
        lines.split(';').for_each(|line| assert!(!client.call_line(line).is_error(), "{line}"));
        client
    })
}

/// Returns the names of the clients that CLIENT LIST shows, or its error.
fn listed(client: &mut Client, filter: &str) -> String {
    let reply = client.call_line(&format!("CLIENT LIST {filter}"));
    let text = reply.to_string();
    let names =
        text.split(' ').filter_map(|field| field.strip_prefix("name=")).filter(|name| !name.is_empty());
    if reply.is_error() { text } else { names.collect::<Vec<_>>().join(" ") }
}

#[test]
fn filters_select_the_clients_that_valkey_selects() {
    let servers = valkey_and_balas(&[]);
    let [mut stock, mut balas] = servers.each_ref().map(connect_three);
    let filters = "type pubsub;type primary;user app;name reader;name '';lib-name py;lib-name '';lib-ver 1;db 3;db 16;\
        db x;flags T;flags TP;flags N;flags '';flags q;capa r;capa x;ip 127.0.0.1;ip 127.0.0;addr x;laddr x;id 99999;\
        id 0;id x;id 99998 99999 type normal;type x;user x;skipme yes;skipme x;maxage 9999;maxage 0;maxage x;idle 9999;\
        idle 0;type pubsub type normal;flags T not-db 3;type;x y";
    for filter in filters.split(';').flat_map(|filter| [filter.to_owned(), format!("not-{filter}")]) {
        assert_eq!(listed(&mut balas[0], &filter), listed(&mut stock[0], &filter), "{filter}");
    }
    assert_eq!(listed(&mut balas[0], "flags T not-db 3"), "listener");
    let names = |client: &mut Client| -> Vec<String> {
        client
            .ask(&["CLIENT", "INFO"])
            .split(' ')
            .filter_map(|field| Some(field.split_once('=')?.0.to_owned()))
            .collect()
    };
    assert_eq!(names(&mut balas[0]), names(&mut stock[0]));
    let kills = "CLIENT KILL name asker;CLIENT KILL flags T not-user app;CLIENT KILL name reader;CLIENT KILL lib-ver 1";
    assert_same_replies(&mut stock[0], &mut balas[0], kills);
    assert!(balas[1].try_call(&["PING"]).is_err());
}

#[test]
fn client_commands_reply_as_in_redis_8() {
    let [stock, balas] = [Kind::Redis8, Kind::Balas].map(|kind| Server::start(kind, &[]));
    let lines = "CLIENT KILL MAXAGE 0;CLIENT KILL MAXAGE x;CLIENT KILL MAXAGE 9999;CLIENT KILL ID x;CLIENT KILL ID 0;\
        CLIENT LIST ID x;CLIENT LIST ID 0;CLIENT LIST ID 1 x;CLIENT TRACKING ON REDIRECT 0;CLIENT GETREDIR;READONLY";
    assert_same_replies(&mut stock.client(), &mut balas.client(), lines);
}

#[test]
fn maxage_kills_old_clients() {
    let server = Server::start(Kind::Balas, &[]);
    let mut old = server.accepted_client();
    wait_until("the client is killed", SOON, || server.ask_line("CLIENT KILL MAXAGE 1") != "0");
    assert!(old.try_call(&["PING"]).is_err());
}

#[test]
fn a_replica_redirects_clients_that_ask_for_it() {
    let master = Server::start_for_replication(Kind::Balas, &[]);
    let servers = [Kind::Valkey9, Kind::Balas].map(|kind| Server::start(kind, &[]));
    let [mut stock, mut balas] = servers.each_ref().map(Server::client);
    assert_same_replies(&mut stock, &mut balas, "CLIENT CAPA redirect;MULTI;SET a 1");
    for server in &servers {
        let mut blocked = server.client();
        blocked.ok(&["CLIENT", "CAPA", "redirect"]);
        blocked.send(&["BLPOP", "list", "0"]);
        wait_for(server, "blocked_clients", "1");
        server.replicate(master.port);
        assert_eq!(blocked.receive().to_string(), format!("-REDIRECT {}", master.address()));
        server.wait_until_linked();
        assert_eq!(blocked.ask(&["PING"]), "PONG");
    }
    let lines = "EXEC;EXEC;GET a;SET a 1;PING;DBSIZE;PUBLISH a b;EVAL return 0;EVAL_RO return 0;MULTI;GET a;EXEC;\
        READONLY;GET a;SET a 1;MULTI;GET a;EXEC;READWRITE;GET a;RESET;GET a";
    assert_same_replies(&mut stock, &mut balas, lines);
}

#[test]
fn in_import_mode_only_writes_remove_expired_keys() {
    let servers = valkey_and_balas(&["maxmemory-policy allkeys-lru"]);
    let [mut stock, mut balas] = servers.each_ref().map(Server::client);
    let lines = "CLIENT IMPORT-SOURCE ON;CLIENT IMPORT-SOURCE OFF;CONFIG SET import-mode yes;CLIENT IMPORT-SOURCE x;\
        SET a 1 PXAT 1;SET b 1;PEXPIREAT b 1;RPUSH list x;PEXPIREAT list 1;GET a;TTL a;KEYS *;SCAN 0;DBSIZE;\
        RPUSH list y;PTTL list;CLIENT IMPORT-SOURCE ON;GET a;TTL a;INCR b;PEXPIRETIME b;KEYS a;CONFIG SET maxmemory 1;\
        SET c 1;DBSIZE;CONFIG SET maxmemory 0;CONFIG SET import-mode no;GET a";
    assert_same_replies(&mut stock, &mut balas, lines);
    wait_until("expired keys are removed again", SOON, || balas.ask(&["DBSIZE"]) == "1");
}

#[test]
fn info_counts_subscribers_and_watched_keys() {
    let server = Server::start(Kind::Balas, &[]);
    let metrics =
        || ["pubsub_clients", "watching_clients", "total_watched_keys"].map(|name| server.info_number(name));
    let [mut first, mut second] = [server.client(), server.client()];
    for line in ["WATCH a b", "WATCH b", "HELLO 3", "SUBSCRIBE x", "PSUBSCRIBE y"] {
        first.call_line(line);
    }
    second.ok(&["WATCH", "b", "c"]);
    assert_eq!(metrics(), [1, 2, 3]);
    for line in ["MULTI", "EXEC", "SSUBSCRIBE x"] {
        second.call_line(line);
    }
    assert_eq!(metrics(), [2, 1, 2]);
    drop((first, second));
    wait_until("nothing is left", SOON, || metrics() == [0; 3]);
    assert_eq!(server.info("paused_reason"), "none");
    server.ok(&["CLIENT", "PAUSE", "100000", "WRITE"]);
    assert_eq!([server.info("paused_reason"), server.info("paused_actions")], ["client_pause", "write"]);
}
