//! The order of changes in a cluster, TEMPORARY indexes, and FT.CONFIG.

use super::{CREATE, found, metric, run, start};
use balas_tests::cluster::Cluster;
use balas_tests::resp::{encode, split_line};
use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, wait_until};

/// A version from a clock that is far ahead.
const FUTURE: &str = "9000000000000";

fn masters(count: usize, directives: &[&str]) -> Cluster {
    let cluster =
        Cluster::start(&vec![Kind::Balas; count], &[&["cluster-node-timeout 60000"], directives].concat());
    cluster.form(count);
    cluster
}

/// Gives one node a record, as if its sender had failed before it reached the others.
fn plant(node: &Server, record: &[&str]) {
    let mut catalog = b"*1\r\n".to_vec();
    encode(record, &mut catalog);
    node.client().ok(&[&b"FT._MERGE"[..], &catalog]);
}

/// Sends a command to each master at once, and returns the numbers of those that get OK.
fn race(cluster: &Cluster, line: &str) -> Vec<usize> {
    let mut clients: Vec<_> = cluster.nodes.iter().map(Server::client).collect();
    let line = |number: usize| line.replace('#', &number.to_string());
    for (number, client) in clients.iter_mut().enumerate() {
        client.send(&split_line(&line(number)));
    }
    let is_confirmed = |&number: &usize| {
        let mut reply = clients[number].receive();
        // On a slow machine, a master can give up waiting for its turn.
        if reply.to_string().starts_with("-TRYAGAIN") {
            reply = clients[number].call_line(&line(number));
        }
        !reply.is_error()
    };
    (0..cluster.nodes.len()).filter(is_confirmed).collect()
}

#[test]
fn concurrent_changes_get_one_order() {
    race_changes(2);
}

#[test]
fn concurrent_changes_get_one_order_in_many_rounds() {
    race_changes(10);
}

fn race_changes(rounds: usize) {
    let cluster = masters(3, &[]);
    for _ in 0..rounds {
        let [creator] = race(&cluster, "FT.CREATE idx SCHEMA first# TAG")[..] else { panic!("one must win") };
        assert_eq!(race(&cluster, "FT.ALTER idx SCHEMA ADD more# TAG").len(), 3);
        assert_eq!(race(&cluster, "FT.SYNUPDATE idx g word#").len(), 3);
        assert_eq!(race(&cluster, "FT.ALIASADD alias idx").len(), 1);
        for node in &cluster.nodes {
            let fields = metric(&mut node.client(), "alias", "attributes");
            assert!(
                [&format!("first{creator}"), "more0", "more1", "more2"]
                    .iter()
                    .all(|name| fields.contains(name))
            );
            assert_eq!(node.ask_line("FT.SYNDUMP idx"), "word0\ng\nword1\ng\nword2\ng");
        }
        assert_eq!(race(&cluster, "FT.DROPINDEX idx").len(), 1);
    }
    plant(&cluster.nodes[1], &["index", "idx", FUTURE]);
    run(&mut cluster.nodes[0].client(), CREATE);
    cluster.nodes.iter().for_each(|node| assert_eq!(node.ask_line("FT.SYNDUMP idx"), ""));
}

#[test]
fn a_turn_that_does_not_end_is_superseded() {
    let cluster = masters(2, &[]);
    let [first, second] = &cluster.nodes[..] else { panic!("two nodes") };
    run(&mut first.client(), &format!("FT._SHARD DIGEST {} BEGIN {FUTURE} x\n {CREATE}", second.id()));
    plant(first, &["index", "idx", FUTURE]);
    assert_eq!(first.ask_line(&format!("FT._SHARD DIGEST {} END {FUTURE}", second.id())), "0");
    assert_eq!(first.ask_line("FT._LIST"), "idx");
}

#[test]
fn a_transaction_makes_its_change_during_the_turn_of_another_master() {
    let cluster = masters(2, &[]);
    let (client, other) = (&mut cluster.nodes[0].client(), cluster.nodes[1].id());
    run(client, &format!("MULTI\n FT._SHARD DIGEST {other} BEGIN {FUTURE} x\n FT.DICTADD words a"));
    run(client, &format!("FT._SHARD DIGEST {other} END {FUTURE}\n FT.DICTADD words b"));
    assert!(!client.call(&["EXEC"]).items().iter().any(|reply| reply.is_error()));
    assert_eq!(client.ask(&["FT.DICTDUMP", "words"]), "a\nb");
}

#[test]
fn a_change_that_cannot_be_confirmed_is_not_made() {
    let mut cluster = masters(3, &[]);
    let client = &mut cluster.nodes[0].client();
    cluster.nodes[1].ok(&["CONFIG", "SET", "requirepass", "secret"]);
    assert!(client.call_line(CREATE).to_string().contains("refuses"));
    cluster.nodes[1..].iter_mut().for_each(Server::kill);
    assert!(client.call_line(CREATE).is_error());
    assert_eq!(client.ask(&["FT._LIST"]), "");
}

#[test]
fn neither_a_stock_master_nor_a_transaction_prevents_a_change() {
    let cluster = Cluster::start(&[Kind::Balas, Kind::Balas, Kind::Stock], &["cluster-node-timeout 60000"]);
    cluster.form(3);
    run(&mut cluster.nodes[0].client(), &format!("{CREATE}\n MULTI\n FT.ALIASADD alias idx\n EXEC"));
    run(&mut cluster.nodes[1].client(), "FT.ALIASDEL alias");
}

#[test]
fn a_reused_node_does_not_change_the_indexes_of_its_new_cluster() {
    let cluster = masters(1, &[]);
    run(&mut cluster.nodes[0].client(), CREATE);
    for is_reset in [true, false] {
        let mut reused = masters(1, &["appendonly yes", "appendfsync always"]).nodes.remove(0);
        plant(&reused, &["index", "idx", FUTURE, "SCHEMA", "other", "TAG"]);
        if is_reset {
            reused.ok(&["CLUSTER", "RESET"]);
            assert_eq!(reused.ask_line("FT._LIST"), "");
            assert!(reused.call(&["FT._SHARD", "DIGEST", &cluster.nodes[0].id()]).is_error());
        } else {
            reused.kill();
            std::fs::remove_file(reused.dir.join("nodes.conf")).unwrap();
            reused.restart();
        }
        reused.ok(&["CLUSTER", "MEET", "127.0.0.1", &cluster.nodes[0].port.to_string()]);
        for _ in 0..2 {
            wait_until("the catalogs are equal", SOON, || {
                reused.ask_line("FT._SHARD DIGEST") == cluster.nodes[0].ask_line("FT._SHARD DIGEST")
            });
            assert!(metric(&mut cluster.nodes[0].client(), "idx", "attributes").contains("NUMERIC"));
            reused.restart();
        }
    }
}

#[test]
fn a_temporary_index_takes_its_keys_along() {
    let (cluster, single) = (masters(2, &[]), [Server::start(Kind::Balas, &[])]);
    for nodes in [&cluster.nodes[..], &single] {
        for (node, tag) in nodes.iter().zip(["{b}", "{a}"]) {
            run(&mut node.client(), &format!("HSET short{tag} n 1\n HSET long{tag} n 1"));
        }
        let client = &mut nodes[0].client();
        run(client, "FT.CREATE long PREFIX 1 long TEMPORARY 9999 SCHEMA n TAG");
        run(client, "FT.CREATE short PREFIX 1 short TEMPORARY 1 SCHEMA n TAG");
        wait_until("the index is gone", SOON, || client.ask(&["FT._LIST"]) == "long");
        nodes.iter().for_each(|node| assert_eq!(node.ask_line("DBSIZE"), "1"));
        run(client, "FT.DROPINDEX long");
        nodes.iter().for_each(|node| assert_eq!(node.ask_line("DBSIZE"), "0"));
    }
}

#[test]
fn a_large_index_is_dropped_with_its_keys_whatever_the_limits_of_searches() {
    const FILL: &str = "for n = 1, 4100 do redis.call('HSET', KEYS[1] .. n, 'n', n) end";
    let directives = ["search-max-memory 1mb"];
    let (cluster, single) = (masters(2, &directives), [Server::start(Kind::Balas, &directives)]);
    for nodes in [&cluster.nodes[..], &single] {
        for (node, tag) in nodes.iter().zip(["{b}", "{a}"]) {
            node.call(&["EVAL", FILL, "1", &format!("doc:{tag:x<400}")]);
            run(&mut node.client(), &format!("SET doc:{tag} other\n SAVE"));
        }
        run(&mut nodes[0].client(), &format!("{CREATE}\n FT.DROPINDEX idx DD"));
        for node in nodes {
            assert_eq!(["DBSIZE", "FT._LIST"].map(|line| node.ask_line(line)), ["1", ""]);
            assert!(node.ask_line("INFO persistence").contains("rdb_changes_since_last_save:410"));
        }
    }
}

#[test]
fn other_clients_run_while_the_keys_of_an_index_are_deleted() {
    const FILL: &str = "for n = 1, 6000 do redis.call('HSET', 'doc:' .. n, 'n', n) end";
    const REPLACE: &str = "local keys = redis.call('KEYS', '*') if #keys == 6000 then return -1 end \
        for _, key in ipairs(keys) do redis.call('SET', key, 'other') end return #keys";
    let server = Server::start(Kind::Balas, &[]);
    let (mut dropper, mut writer) = (server.client(), server.client());
    wait_until("a write has come between two steps", SOON, || {
        run(&mut dropper, CREATE);
        dropper.call(&["EVAL", FILL, "0"]);
        dropper.send(&["FT.DROPINDEX", "idx", "DD"]);
        let mut replies = std::iter::repeat_with(|| writer.ask(&["EVAL", REPLACE, "0"])).take(1000);
        let replaced = replies.find(|reply| reply != "-1").expect("the deletion begins");
        assert!(!dropper.receive().is_error());
        assert_eq!(server.ask_line("DBSIZE"), replaced, "keys that have left the index must stay");
        replaced != "0"
    });
}

#[test]
fn a_profiled_search_is_a_use_of_a_temporary_index() {
    let server = Server::start(Kind::Balas, &[]);
    let client = &mut server.client();
    run(client, "FT.CREATE used TEMPORARY 3 SCHEMA n TAG\n FT.CREATE waiting TEMPORARY 3 SCHEMA n TAG");
    wait_until("only the unused index is gone", SOON, || {
        run(client, "FT.PROFILE used SEARCH QUERY *");
        client.ask(&["FT._LIST"]) == "used"
    });
}

#[test]
fn options_are_directives() {
    let (server, mut client) = start(&["loadmodule redisearch.so NOGC TIMEOUT 70000 MINSTEMLEN 3"]);
    assert_eq!(server.ask_line("FT.CONFIG GET timeout"), "TIMEOUT\n70000");
    run(&mut client, "FT.CONFIG SET DEFAULT_DIALECT 2\n FT.CONFIG SET MINPREFIX 1");
    assert_eq!(client.config("search-default-dialect"), "2");
    run(
        &mut client,
        "FT.CONFIG SET DEFAULT_DIALECT 3\n FT.CREATE json ON JSON SCHEMA $.n NUMERIC\n JSON.SET j $ {}",
    );
    assert_eq!(server.ask_line("FT.SEARCH json *"), "1\nj\n$\n[{}]");
    assert_eq!(server.ask_line("FT.SEARCH json * DIALECT 2"), "1\nj\n$\n{}");
    assert!(server.log().contains("no effect in Balas: search-min-stem-len"));
    assert!(client.call_line("FT.CONFIG SET DEFAULT_DIALECT 0").is_error());
    assert_eq!(server.ask_line("FT.CONFIG SET other 1"), "-Invalid option");
    for name in client.call_line("FT.CONFIG HELP *").items().iter().map(|row| row.texts().remove(2)) {
        assert!(!client.config(&name).is_empty());
    }
}

#[test]
fn deprecated_commands_read_and_delete_keys() {
    let (server, mut client) = start(&[]);
    run(&mut client, "HSET doc:1 n 1\n HSET doc:2 n 2");
    assert_eq!(server.ask_line("FT.MGET idx doc:2 doc:1"), "n\n2\nn\n1");
    assert_eq!([(); 2].map(|()| server.ask_line("FT.DEL idx doc:1")), ["1", "0"]);
    run(&mut client, &format!("FT.DROP idx KEEPDOCS\n {CREATE}"));
    assert_eq!(["DBSIZE", "FT.DROP idx", "DBSIZE"].map(|line| server.ask_line(line)), ["1", "OK", "0"]);
}

#[test]
fn wait_covers_a_change() {
    let cluster = Cluster::start(&[Kind::Balas; 3], &["cluster-node-timeout 60000"]);
    cluster.form(2);
    cluster.nodes[2].pause();
    let client = &mut cluster.nodes[0].client();
    run(client, CREATE);
    assert_eq!(client.ask(&["WAIT", "1", "50"]), "0");
    cluster.nodes[2].resume();
    assert_eq!(client.ask(&["WAIT", "1", "0"]), "1");
}

#[test]
fn an_outdated_or_foreign_definition_deletes_no_keys() {
    let cluster = masters(2, &[]);
    let [first, second] = &cluster.nodes[..] else { panic!("two nodes") };
    run(&mut first.client(), &format!("{CREATE}\n FT.ALIASADD alias idx\n HSET doc:{{b}} n 1"));
    plant(first, &["index", "alias", "1", "PREFIX", "1", "other", "SCHEMA", "n", "TAG"]);
    plant(first, &["index", "brief", "1", "TEMPORARY", "1", "SCHEMA", "n", "TAG"]);
    wait_until("it has expired", SOON, || !first.ask_line("FT._LIST").contains("brief"));
    assert_eq!(first.ask_line("FT.SEARCH alias * NOCONTENT"), "1\ndoc:{b}");
    plant(second, &["index", "idx", FUTURE, "PREFIX", "1", "other", "SCHEMA", "n", "TAG"]);
    first.ask_line("FT.DROPINDEX idx DD");
    assert_eq!(first.ask_line("DBSIZE"), "1");
}

#[test]
fn each_shard_skips_the_scan_for_new_fields() {
    let cluster = masters(2, &[]);
    let [first, second] = &mut [0, 1].map(|at| cluster.nodes[at].client());
    run(first, &format!("{CREATE}\n HSET doc:{{b}} n 1 t old m x"));
    run(second, "HSET doc:{a} n 1 t old m 1");
    run(first, "FT.ALTER idx SKIPINITIALSCAN SCHEMA ADD t TEXT SORTABLE m NUMERIC\n HSET doc:{b}2 t new m 2");
    assert_eq!(found(first, "idx", "old|new"), "1 doc:{b}2");
    for field in ["t", "m"] {
        let sorted = first.ask(&["FT.SEARCH", "idx", "*", "NOCONTENT", "SORTBY", field]);
        assert!(sorted.starts_with("3\ndoc:{b}2") && sorted.lines().count() == 4, "{sorted}");
    }
    run(first, "FT.ALTER idx SCHEMA ADD more TAG");
    assert_eq!(found(first, "idx", "old|@more:{x}"), "1 doc:{a}");
}
