//! A cluster moves to Balas and to a stock server, node by node, while clients write.

use super::live_writer::{LIVE, Writer};
use super::sample::{Contents, LIBRARY, assert_follows, fill_common, fill_timed};
use balas_tests::certificates::Authority;
use balas_tests::cluster::Cluster;
use balas_tests::load::Router;
use balas_tests::server::{Kind, Server};
use balas_tests::wait::SOON;

const SHARDS: usize = 3;
/// No node may be taken for dead while it is replaced.
const DIRECTIVES: [&str; 2] = ["save 3600 1", "cluster-node-timeout 10000"];

/// Starts another program in the directory of a replica.
fn replace(node: &mut Server, kind: Kind) {
    // These servers get the directories of the other fork. The others return to their own.
    match kind {
        Kind::Redis8 => node.ok(&["CONFIG", "SET", "rdb-dialect", "redis-8.8"]),
        Kind::Valkey9 => node.ok(&["CONFIG", "SET", "rdb-dialect", "valkey-9"]),
        _ => {}
    }
    node.restart_as(kind);
    node.wait_until_linked();
}

/// Returns the master and the replica of each shard.
fn shards(cluster: &Cluster) -> impl Iterator<Item = (&Server, &Server)> {
    let pairs = cluster.nodes.iter().zip(&cluster.nodes[SHARDS..]);
    pairs.map(|(one, other)| if one.is_master() { (one, other) } else { (other, one) })
}

/// Replaces the replicas, promotes them, and replaces the former masters. `check_mixed` runs before and after the
/// promotions.
fn replace_all(cluster: &mut Cluster, kind: Kind, writer: &Writer, check_mixed: impl Fn(&Cluster)) {
    let (masters, replicas): (Vec<usize>, Vec<usize>) =
        (0..2 * SHARDS).partition(|&at| cluster.nodes[at].is_master());
    replicas.iter().for_each(|&at| replace(&mut cluster.nodes[at], kind));
    cluster.wait_ok();
    check_mixed(cluster);
    for &at in &replicas {
        writer.wait_for_more();
        cluster.nodes[at].ok(&["CLUSTER", "FAILOVER"]);
        cluster.wait_promoted(at, SOON);
        cluster.wait_ok();
    }
    writer.wait_for_more();
    check_mixed(cluster);
    masters.iter().for_each(|&at| replace(&mut cluster.nodes[at], kind));
    cluster.wait_ok();
}

/// Returns the contents of the masters, without the keys of the writer.
fn sample_in(cluster: &Cluster) -> Contents {
    shards(cluster)
        .map(|(master, _)| Contents::of(master))
        .fold(Contents::default(), Contents::join)
        .without(LIVE)
}

/// Forms and fills the cluster, and replaces all its nodes by each of `kinds` in turn.
fn move_through(mut cluster: Cluster, kinds: &[Kind], writer: &Writer, check_mixed: impl Fn(&Cluster)) {
    cluster.form(SHARDS);
    let ports = cluster.ports();
    let connect = || Router::new(ports.clone());
    let mut router = connect();
    fill_common(4, |key, argv| router.call(key, argv));
    fill_timed(4, |key, argv| router.call(key, argv));
    cluster.nodes[..SHARDS].iter().for_each(|node| drop(node.call(&["FUNCTION", "LOAD", LIBRARY])));
    let expected = sample_in(&cluster);
    writer.assert_nothing_lost_in(connect, || {
        for &kind in kinds {
            replace_all(&mut cluster, kind, writer, &check_mixed);
            let _held = writer.hold();
            expected.assert_same(&format!("the cluster of {kind:?}"), &sample_in(&cluster));
            shards(&cluster).for_each(|(master, replica)| assert_follows(master, replica));
        }
    });
}

#[test]
fn a_cluster_moves_through_all_forks_under_load() {
    let cluster = Cluster::start(&[Kind::Redis8; 2 * SHARDS], &DIRECTIVES);
    let kinds = [Kind::Balas, Kind::Valkey9, Kind::Balas, Kind::Redis8];
    move_through(cluster, &kinds, &Writer::for_all_forks(), |_| {});
}

fn move_and_roll_back_with_tls(kind: Kind) {
    let authority = Authority::new();
    let cluster = Cluster::start_with_tls(&[kind; 2 * SHARDS], &DIRECTIVES, &authority);
    cluster.nodes.iter().for_each(|node| node.ok(&["CONFIG", "REWRITE"]));
    let writer = Writer::for_newest(&cluster.nodes[0]);
    move_through(cluster, &[Kind::Balas, kind], &writer, |cluster| {
        shards(cluster).for_each(|(master, replica)| writer.assert_no_diff(master, replica));
    });
}

#[test]
fn newest_cluster_of_redis_8_12_moves_and_rolls_back_with_tls() {
    move_and_roll_back_with_tls(Kind::Redis812);
}

#[test]
fn newest_cluster_of_valkey_9_2_moves_and_rolls_back_with_tls() {
    move_and_roll_back_with_tls(Kind::Valkey92);
}
