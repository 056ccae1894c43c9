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
mod live_sentinel;
mod live_writer;
mod member_expiry;
mod newest_commands;
mod newest_configuration;
mod newest_files;
mod observation;
mod open_slots;
mod payloads;
mod replicas;
mod sample;
mod stock_facts;
mod streams;
mod users;
mod valkey_92;
mod values;

use balas_tests::resp::Client;
use balas_tests::server::{Kind, Server};

/// Sends each line to stock and to Balas, and asserts that the replies are equal. Lines are separated by `;`.
#[track_caller]
fn assert_same_replies(stock: &mut Client, balas: &mut Client, lines: &str) {
    for line in lines.split(';').map(str::trim) {
        assert_eq!(balas.call_line(line), stock.call_line(line), "{line}");
    }
}

/// Runs each command on a new server, and asserts its reply and its keyspace events.
#[track_caller]
fn assert_events(script: &[(&str, &str, &str)]) {
    let server = Server::start(Kind::Balas, &["notify-keyspace-events EAn"]);
    let (mut client, mut listener) = (server.client(), server.client());
    listener.call(&["PSUBSCRIBE", "*"]);
    for &(line, reply, events) in script {
        values::expect(&mut client, &[(line, reply)]);
        client.call_line("PUBLISH end x");
        let messages = std::iter::repeat_with(|| listener.receive().texts());
        let event = |words: Vec<String>| Some(format!("{} {}", words[2].split_once(':')?.1, words[3]));
        assert_eq!(Vec::from_iter(messages.map_while(event)).join(", "), events, "{line}");
    }
}
