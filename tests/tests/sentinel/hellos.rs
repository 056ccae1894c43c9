//! Who may publish hello messages, which make the Sentinels send their passwords to an address.

use super::planned::wait_for_check;
use balas_tests::cluster::Cluster;
use balas_tests::resp::Client;
use balas_tests::sentinel::{Group, MASTER, launch};
use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, wait_until};
use std::net::TcpListener;

const CHANNEL: &str = "__sentinel__:hello";
const APP: &str = "user app on nopass ~* &* +@all -@admin -@dangerous";

fn client_of(server: &Server, user: &str) -> Client {
    let mut client = server.client();
    client.ok(&["AUTH", user, "any"]);
    client
}

fn subscriber(server: &Server) -> Client {
    let mut client = server.client();
    client.call(&["PSUBSCRIBE", "*"]);
    client
}

fn next_message(subscriber: &mut Client) -> String {
    subscriber.receive().texts().pop().expect("a message")
}

#[test]
fn a_server_refuses_an_applications_hello_in_every_form() {
    let server = Server::start(Kind::Balas, &[APP, "user operator on nopass &* +publish (+replicaof)"]);
    let (mut app, mut listener) = (client_of(&server, "app"), subscriber(&server));
    let publish = "redis.call('PUBLISH', '__sentinel__:hello', 'forged')";
    let library = format!("#!lua name=l\nredis.register_function('f', function() return {publish} end)");
    server.call(&["FUNCTION", "LOAD", &library]);
    for command in [&["PUBLISH", CHANNEL, "forged"][..], &["EVAL", publish, "0"], &["FCALL", "f", "0"]] {
        assert!(app.ask(command).contains("No permissions to access a channel"), "{command:?}");
    }
    let may_publish = "return redis.acl_check_cmd('PUBLISH', ARGV[1], 'forged') and 1 or 0";
    assert_eq!(app.ask(&["EVAL", may_publish, "0", CHANNEL]), "0");
    assert!(server.ask(&["ACL", "LOG"]).contains(CHANNEL));

    // The permission is checked when the command is queued, and again when it runs.
    app.ok(&["MULTI"]);
    assert!(app.call(&["PUBLISH", CHANNEL, "forged"]).is_error());
    app.ok(&["DISCARD"]);
    server.ok(&["ACL", "SETUSER", "app", "+slaveof"]);
    app.ok(&["MULTI"]);
    assert_eq!(app.ask(&["PUBLISH", CHANNEL, "forged"]), "QUEUED");
    server.ok(&["ACL", "SETUSER", "app", "-slaveof"]);
    assert!(app.ask(&["EXEC"]).contains("NOPERM"));

    assert_eq!(app.ask(&["SPUBLISH", CHANNEL, "for shard subscribers"]), "0");
    assert_eq!(client_of(&server, "operator").ask(&["PUBLISH", CHANNEL, "allowed"]), "1");
    assert_eq!(next_message(&mut listener), "allowed");
}

#[test]
fn a_hello_from_another_node_is_not_delivered() {
    let master = Server::start_for_replication(Kind::Balas, &[]);
    let replica = Server::start_for_replication(Kind::Balas, &[]);
    replica.replicate(master.port);
    replica.wait_until_linked();
    let cluster = Cluster::start(&[Kind::Balas; 2], &[]);
    cluster.form(2);
    for (from, to) in [(&master, &replica), (&cluster.nodes[0], &cluster.nodes[1])] {
        let (mut publisher, mut listener) = (from.client(), subscriber(to));
        publisher.call(&["PUBLISH", CHANNEL, "relayed"]);
        publisher.call(&["PUBLISH", "other", "last"]);
        assert_eq!(next_message(&mut listener), "last");
    }
}

#[test]
fn a_sentinel_accepts_a_hello_only_from_a_user_that_may_request_votes() {
    let master = Server::start(Kind::Balas, &[]);
    let mut sentinel = Server::new(
        Kind::Balas,
        &[
            &format!("sentinel monitor {MASTER} 127.0.0.1 {} 2", master.port),
            "user app on nopass &* +publish +sentinel|get-master-addr-by-name",
            "user peer on nopass &* +publish +sentinel|is-master-down-by-addr",
        ],
    );
    launch(&mut sentinel);
    sentinel.wait_until_ready();
    let other = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = other.local_addr().unwrap().port();
    let hello = format!("127.0.0.1,{port},{},1,{MASTER},127.0.0.1,{port},1", "a".repeat(40));
    assert!(client_of(&sentinel, "app").ask(&["PUBLISH", CHANNEL, &hello]).contains("NOPERM"));
    assert_eq!(Group::named_port(&sentinel), master.port);
    assert_eq!(client_of(&sentinel, "peer").ask(&["PUBLISH", CHANNEL, &hello]), "1");
    assert_eq!(Group::named_port(&sentinel), port);
}

#[test]
fn the_documented_permissions_are_enough_for_a_failover() {
    let page =
        std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/docs/tasks/sentinel.md")).unwrap();
    let rules = page.lines().map(str::trim).find(|line| line.starts_with("&__sentinel__:hello")).unwrap();
    let mut group = Group::start_with(
        &[Kind::Balas; 2],
        &[APP, &format!("user watcher on >secret {rules}")],
        &[Kind::Balas; 3],
        &["auth-user watcher", "auth-pass secret", "down-after-milliseconds 2000"],
    );
    assert!(!wait_for_check(&group, 0, "a failover is possible").contains(CHANNEL));
    let old = group.servers[0].port;
    group.servers[0].kill();
    group.wait_for_master_after(old);
}

#[test]
fn a_hello_on_a_stock_server_names_no_unknown_master_and_the_check_names_its_publisher() {
    if !Kind::Stock.is_installed() {
        return;
    }
    let group = Group::start_with(&[Kind::Stock; 2], &[APP], &[Kind::Balas; 3], &[]);
    wait_for_check(&group, 0, "a client logged in as 'app' may publish on __sentinel__:hello");
    let set = |rule| group.servers.iter().for_each(|server| server.ok(&["ACL", "SETUSER", "app", rule]));
    set("resetchannels");
    assert!(!wait_for_check(&group, 0, "only ACL rules protect __sentinel__:hello").contains("'app'"));

    set("allchannels");
    let other = TcpListener::bind("127.0.0.1:0").unwrap();
    let (port, id) = (other.local_addr().unwrap().port(), "a".repeat(40));
    let hello = format!("127.0.0.1,{port},{id},100,{MASTER},127.0.0.1,{port},100");
    let mut app = client_of(&group.servers[0], "app");
    for sentinel in &group.sentinels {
        wait_until("the Sentinel has read the message", SOON, || {
            app.call(&["PUBLISH", CHANNEL, &hello]);
            sentinel.ask(&["SENTINEL", "SENTINELS", MASTER]).contains(&id)
        });
        assert_eq!(Group::named_port(sentinel), group.servers[0].port);
    }
}
