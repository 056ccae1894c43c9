//! One index for all shards.

use super::{CREATE, found, metric, run};
use balas_tests::cluster::{Cluster, start_migration};
use balas_tests::load::Router;
use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, wait_until};

/// One key for each of three shards, in their order.
const KEYS: [&str; 3] = ["doc:{b}", "doc:{c}", "doc:{a}"];
const ALL: &str = "3 doc:{a} doc:{b} doc:{c}";

fn start(directives: &[&str]) -> Cluster {
    start_with_replicas(0, directives)
}

fn start_with_replicas(replicas: usize, directives: &[&str]) -> Cluster {
    let cluster = Cluster::start(&vec![Kind::Balas; 3 + replicas], directives);
    cluster.form(3);
    run(&mut cluster.nodes[0].client(), CREATE);
    let mut router = Router::new(cluster.ports());
    for (key, n) in KEYS.into_iter().zip(["2", "3", "1"]) {
        router.call(key, &["HSET", key, "n", n]);
    }
    cluster
}

fn wait_for_indexes(node: &Server, names: &str) {
    wait_until("the node has the indexes", SOON, || node.ask_line("FT._LIST") == names);
}

#[test]
fn any_node_answers_for_all_shards() {
    let cluster = start(&["user ann on nopass ~doc:{a} ~doc:{c} +@all"]);
    for node in &cluster.nodes {
        wait_for_indexes(node, "idx");
        assert_eq!(found(&mut node.client(), "idx", "*"), ALL);
        assert_eq!(node.ask_line("FT.SEARCH idx * SORTBY n DESC LIMIT 1 1"), "3\ndoc:{b}\nn\n2");
        assert_eq!(metric(&mut node.client(), "idx", "num_docs"), "3");
    }
    let client = &mut cluster.nodes[0].client();
    run(client, "MULTI\n FT.SEARCH idx *");
    assert!(client.ask(&["EXEC"]).contains("cannot run in a transaction"));
    run(client, "AUTH ann x");
    assert_eq!(found(client, "idx", "*"), "2 doc:{a} doc:{c}");
    assert!(client.call_line("FT._SHARD INFO idx 1").to_string().starts_with("-NOPERM"));

    assert_eq!(cluster.nodes[1].ask_line("FT.DROPINDEX idx DD"), "OK");
    for node in &cluster.nodes {
        assert_eq!(node.ask_line("DBSIZE"), "0");
        wait_for_indexes(node, "");
    }
}

#[test]
fn a_missing_shard_is_an_error_and_gets_the_definitions_later() {
    let mut cluster = start(&["cluster-require-full-coverage no"]);
    wait_for_indexes(&cluster.nodes[2], "idx");
    cluster.nodes[2].ok(&["SAVE"]);
    cluster.nodes[2].kill();
    let client = &mut cluster.nodes[0].client();
    let error = found(client, "idx", "*");
    assert!(error.contains(&format!("{} does not answer", cluster.nodes[2].address())), "{error}");
    assert!(client.call_line("FT.DROPINDEX idx DD").is_error());
    assert_eq!(client.ask(&["FT._LIST"]), "idx", "the command must be repeatable");
    (0..2).for_each(|at| run(&mut cluster.nodes[at].client(), &format!("HSET {} n 1", KEYS[at])));
    run(client, "FT.DROPINDEX idx\n FT.CREATE later SCHEMA n NUMERIC");
    cluster.nodes[2].restart();
    cluster.nodes.push(Cluster::start(&[Kind::Balas], &[]).nodes.remove(0));
    client.ok(&["CLUSTER", "MEET", "127.0.0.1", &cluster.nodes[3].port.to_string()]);
    cluster.wait_until_all_have_met();
    cluster.wait_ok();
    for node in &cluster.nodes {
        wait_for_indexes(node, "later");
        assert_eq!(found(&mut node.client(), "later", "*"), ALL);
    }
}

#[test]
fn a_replica_finds_keys_that_have_moved_and_replaces_a_frozen_master() {
    let cluster = start_with_replicas(1, &["cluster-require-full-coverage no"]);
    let [source, target, other, replica] = &cluster.nodes[..] else { panic!("four nodes") };
    let slot = source.ask(&["CLUSTER", "KEYSLOT", KEYS[0]]).parse().unwrap();
    wait_for_indexes(target, "idx");
    start_migration(slot, source, target);
    source.ok(&["MIGRATE", "127.0.0.1", &target.port.to_string(), KEYS[0], "0", "5000"]);
    replica.wait_until_in_sync(source);
    let client = &mut replica.client();
    run(client, "READONLY");
    wait_until("the replica asks the target", SOON, || found(client, "idx", "*") == ALL);

    source.pause();
    let client = &mut other.client();
    client.send(&["FT.SEARCH", "idx", "*", "LIMIT", "0", "0", "TIMEOUT", "0"]);
    replica.ok(&["CLUSTER", "FAILOVER", "TAKEOVER"]);
    assert_eq!(client.receive().to_string(), "3");
}

#[test]
fn keys_count_once_if_only_the_target_has_ended_their_migration() {
    let cluster = start(&[]);
    let [source, target, _] = &cluster.nodes[..] else { panic!("three nodes") };
    let slot = source.ask(&["CLUSTER", "KEYSLOT", KEYS[0]]);
    cluster.nodes.iter().for_each(|node| wait_for_indexes(node, "idx"));
    start_migration(slot.parse().unwrap(), source, target);
    source.ok(&["MIGRATE", "127.0.0.1", &target.port.to_string(), KEYS[0], "0", "5000"]);
    target.ok(&["CLUSTER", "SETSLOT", &slot, "NODE", &target.id()]);
    wait_until("the source has lost the slot", SOON, || source.ask(&["HLEN", KEYS[0]]).starts_with("-MOVED"));
    for node in &cluster.nodes {
        assert_eq!(found(&mut node.client(), "idx", "*"), ALL);
    }
}

#[test]
fn a_password_works_as_soon_as_it_is_set() {
    let cluster = start(&[]);
    let mut clients: Vec<_> = cluster.nodes.iter().map(Server::client).collect();
    run(&mut clients[1], "CONFIG SET requirepass secret\n CLIENT KILL TYPE normal");
    assert!(found(&mut clients[0], "idx", "*").contains("set masterauth"));
    run(&mut clients[2], "CONFIG SET requirepass secret");
    run(&mut clients[0], "CONFIG SET masterauth secret");
    assert_eq!(found(&mut clients[0], "idx", "*"), ALL);
}

#[test]
fn shards_send_only_the_content_that_is_on_a_late_page() {
    let cluster = start(&["user ann on nopass ~doc:{c}* +@all"]);
    let (shard, body) = (&cluster.nodes[1], "x".repeat(10_000));
    let key = |n: usize| format!("doc:{{c}}[*\\{n}");
    let writer = &mut shard.client();
    (10..310).for_each(|n| drop(writer.call(&["HSET", &key(n), "n", &n.to_string(), "body", &body])));
    let (client, before) = (&mut cluster.nodes[0].client(), shard.info_number("total_net_output_bytes"));
    for (user, total, first) in [("default", "303", 207), ("ann", "301", 209)] {
        run(client, &format!("AUTH {user} x"));
        let hits = [first, first + 1].map(|n| format!("{}\nn\n{n}\nbody\n{body}", key(n))).join("\n");
        assert!(
            client.call_line("FT.SEARCH idx * SORTBY n LIMIT 200 2").to_string()
                == format!("{total}\n{hits}")
        );
        assert_eq!(client.call_line("FT.SEARCH idx * LIMIT 400 2").to_string(), total);
    }
    assert!(shard.info_number("total_net_output_bytes") - before < 500_000);
}

#[test]
fn tags_spelling_and_profiles_come_from_the_readable_keys_of_all_shards() {
    let cluster = start(&["user ann on nopass ~doc:{a} ~doc:{c} +@all"]);
    let client = &mut cluster.nodes[0].client();
    run(client, "FT.ALTER idx SCHEMA ADD t TEXT");
    for (at, word) in ["help", "hello", "hello"].into_iter().enumerate() {
        run(
            &mut cluster.nodes[at].client(),
            &format!("HSET {} tag {word} t {word},{}", KEYS[at], "x,".repeat(at)),
        );
    }
    let mut ask = |line: &str| client.call_line(line).to_string().replace('\n', " ");
    assert_eq!(ask("FT.TAGVALS idx tag"), "hello help");
    assert_eq!(
        ask("FT.SPELLCHECK idx helo|help"),
        "TERM helo 0.6666666666666666 hello 0.3333333333333333 help"
    );
    let profile = ask("FT.PROFILE idx SEARCH QUERY hello LIMIT 0 0");
    assert_eq!(
        profile.matches("Term hello Size 1 Posting lists 1 Candidates 1 Counter 1").count(),
        2,
        "{profile}"
    );
    let search = "FT.SEARCH idx hel*|x SCORER BM25STD.NORM WITHSCORES HIGHLIGHT RETURN 1 t";
    let (all, last) = (ask(search), ask(&format!("{search} LIMIT 2 1")));
    assert!(last.ends_with("<b>help</b>,") && all.ends_with(&last[2..]), "{all}\n{last}");

    ask("AUTH ann x");
    assert_eq!(ask("FT.TAGVALS idx tag"), "hello");
    assert_eq!(ask("FT.SPELLCHECK idx help DISTANCE 2"), "TERM help 1 hello");
    assert!(ask("FT.PROFILE idx SEARCH QUERY help").starts_with("-NOPERM"));
}

#[test]
fn searches_and_cursors_continue_while_fields_are_added() {
    let cluster = start(&[]);
    wait_for_indexes(&cluster.nodes[1], "idx");
    let client = &mut cluster.nodes[1].client();
    std::thread::scope(|scope| {
        let changes = scope.spawn(|| {
            let client = &mut cluster.nodes[0].client();
            (0..30).for_each(|n| run(client, &format!("FT.ALTER idx SCHEMA ADD field{n} TAG")));
        });
        while !changes.is_finished() {
            assert_eq!(found(client, "idx", "@n:[1 3]"), ALL);
            assert_eq!(metric(client, "idx", "num_docs"), "3");
            let rows = client.call_line("FT.AGGREGATE idx * LOAD * SORTBY 1 @n WITHCURSOR").to_string();
            assert_eq!(rows.replace('\n', " "), "3 n 1 n 2 n 3 0");
        }
    });
}

#[test]
fn a_cursor_outlives_an_error_that_clients_retry() {
    let cluster = start(&[]);
    let (node, mut router) = (&cluster.nodes[0], Router::new(cluster.ports()));
    (0..50).for_each(|n| _ = router.call("doc:{c}", &["HSET", &format!("doc:{{c}}{n}"), "n", "9"]));
    let client = &mut node.client();
    let id = client.call_line("FT.AGGREGATE idx * LOAD * WITHCURSOR COUNT 1").items()[1].to_string();
    let read = format!("FT.CURSOR READ idx {id} COUNT 100");
    node.ok(&["CLUSTER", "DELSLOTS", "0"]);
    wait_until("the cluster is down", SOON, || node.ask_line("CLUSTER INFO").contains("state:fail"));
    assert!(client.call_line(&read).to_string().starts_with("-CLUSTERDOWN"));
    node.ok(&["CLUSTER", "ADDSLOTS", "0"]);
    wait_until("the cluster is up", SOON, || node.ask_line("FT.SEARCH idx * LIMIT 0 0") == "53");
    assert_eq!(client.call_line(&read).items()[0].items().len(), 1 + 52);
}
