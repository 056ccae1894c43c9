//! Redis 7.4, Redis 8 and Valkey as peers, and their commands and files.

mod admission;
mod atomic_migration;
mod bless;
mod chains;
mod clients;
mod cluster;
mod configuration;
mod count_min;
mod differential;
mod dirs;
mod foreign_indexes;
mod himport;
mod wrapped;
mod identity;
mod lengths;
mod libraries;
mod live_cluster;
mod member_expiry;
mod newest_commands;
mod newest_files;
mod observation;
mod open_slots;
mod payloads;
mod replicas;
mod sample;
mod streams;
mod users;
mod values;

use balas_tests::resp::Client;

/// Sends each line to stock and to Balas, and asserts that the replies are equal. Lines are separated by `;`.
#[track_caller]
fn assert_same_replies(stock: &mut Client, balas: &mut Client, lines: &str) {
    for line in lines.split(';').map(str::trim) {
        assert_eq!(balas.call_line(line), stock.call_line(line), "{line}");
    }
}
