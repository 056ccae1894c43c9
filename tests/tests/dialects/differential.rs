//! Random commands on Balas and on Redis 8 or Valkey 9, with replicas on both sides, and their data in both directions.

use balas_tests::differential::{newer, transfers};
use balas_tests::server::Kind;

/// Commands of one run, unless `BALAS_DIFF_COMMANDS` says otherwise.
const COMMANDS: usize = 3_000;
/// The same for the newest servers, which CI lacks. Each has two runs.
const COMMANDS_OF_NEWEST: usize = 50_000;
const COMMANDS_OF_TRANSFERS: usize = 10_000;

fn variable(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

fn run(peer: Kind, followers: &[Kind], resp: u8) {
    if !peer.is_installed() || !followers.iter().all(|kind| kind.is_installed()) {
        return;
    }
    newer::run(peer, followers, seed(resp), commands(COMMANDS), resp);
}

fn run_with_newest(peer: Kind, resp: u8) {
    newer::run(peer, &[peer], seed(resp), commands(COMMANDS_OF_NEWEST), resp);
}

fn transfer(peer: Kind) {
    transfers::run(peer, seed(0), commands(COMMANDS_OF_TRANSFERS));
}

fn commands(default: usize) -> usize {
    variable("BALAS_DIFF_COMMANDS").map_or(default, |commands| commands as usize / 4)
}

fn seed(offset: u8) -> u64 {
    variable("BALAS_DIFF_SEED").unwrap_or(0) * 4 + u64::from(offset)
}

#[test]
fn commands_of_redis_8_in_resp2_with_a_replica_of_redis_7_4() {
    run(Kind::Redis8, &[Kind::Redis74], 2);
}

#[test]
fn commands_of_redis_8_in_resp3_with_a_replica_of_valkey() {
    run(Kind::Redis8, &[Kind::Valkey9], 3);
}

#[test]
fn commands_of_valkey_9_in_resp2_with_a_replica_of_valkey() {
    run(Kind::Valkey9, &[Kind::Valkey9], 2);
}

#[test]
fn commands_of_valkey_9_in_resp3_with_a_replica_of_balas() {
    run(Kind::Valkey9, &[Kind::Balas], 3);
}

#[test]
fn newest_commands_of_redis_8_12_in_resp2() {
    run_with_newest(Kind::Redis812, 2);
}

#[test]
fn newest_commands_of_redis_8_12_in_resp3() {
    run_with_newest(Kind::Redis812, 3);
}

#[test]
fn newest_commands_of_valkey_9_2_in_resp2() {
    run_with_newest(Kind::Valkey92, 2);
}

#[test]
fn newest_commands_of_valkey_9_2_in_resp3() {
    run_with_newest(Kind::Valkey92, 3);
}

#[test]
fn newest_files_and_replication_of_redis_8_10() {
    transfer(Kind::Redis810);
}

#[test]
fn newest_files_and_replication_of_redis_8_12() {
    transfer(Kind::Redis812);
}

#[test]
fn newest_files_and_replication_of_valkey_9_2() {
    transfer(Kind::Valkey92);
}
