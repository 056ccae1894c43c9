//! Published messages that wait in the cluster bus.

use balas_tests::cluster::Cluster;
use balas_tests::resp::Client;
use balas_tests::server::Kind;
use balas_tests::wait::{SOON, wait_until};

fn three_masters(directives: &[&str]) -> Cluster {
    let cluster = Cluster::start(&[Kind::Balas; 3], &[directives, &["cluster-node-timeout 60000"]].concat());
    cluster.form(3);
    cluster
}

fn publish(client: &mut Client, messages: &[String]) {
    for batch in messages.chunks(500) {
        client.send_all(&batch.iter().map(|message| ["PUBLISH", "news", message]).collect::<Vec<_>>());
        batch.iter().for_each(|_| assert_eq!(client.receive().as_i64(), Some(0)));
    }
}

#[test]
fn messages_for_a_hanging_node_evict_no_keys_and_all_arrive() {
    let cluster = three_masters(&["maxmemory-policy allkeys-lru"]);
    let (node, hanging) = (&cluster.nodes[0], &cluster.nodes[2]);
    let (mut client, mut subscriber) = (node.client(), hanging.client());
    subscriber.call(&["SUBSCRIBE", "news"]);
    client.ok(&["SET", "b", "1"]);
    client.ok(&["CONFIG", "SET", "maxmemory", &(node.info_number("used_memory") + 2_000_000).to_string()]);
    hanging.pause();
    let short: Vec<String> = (0..10_000).map(|number| number.to_string()).collect();
    publish(&mut client, &short);
    // With a header each, they would take more than 10 MB.
    wait_until("the messages take little memory", SOON, || node.info_number("mem_cluster_links") < 2_000_000);
    let long: Vec<String> = (1..=100).map(|number| "x".repeat(number * 1500)).collect();
    publish(&mut client, &long);
    assert!(node.info_number("mem_cluster_links") > 7_000_000);
    client.ok(&["SET", "b", "2"]);
    assert_eq!(node.info_number("evicted_keys"), 0);
    hanging.resume();
    for message in short.iter().chain(&long) {
        assert!(subscriber.receive().texts()[2] == *message, "another message than one of {}", message.len());
    }
    for node in &cluster.nodes {
        wait_until("the messages are freed", SOON, || node.info_number("mem_cluster_links") < 200_000);
    }
}

#[test]
fn a_link_is_closed_at_its_limit() {
    let cluster = three_masters(&["cluster-link-sendbuf-limit 1mb"]);
    let node = &cluster.nodes[0];
    cluster.nodes[2].pause();
    let (mut client, messages) = (node.client(), vec!["x".repeat(100_000); 5]);
    wait_until("the link is closed", SOON, || {
        publish(&mut client, &messages);
        assert!(node.info_number("mem_cluster_links") < 3_000_000);
        !client.ask(&["CLUSTER", "INFO"]).contains("total_cluster_links_buffer_limit_exceeded:0")
    });
}
