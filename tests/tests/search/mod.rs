//! Search in a server. The tests of the crate `search` have the queries, and the details of the replies.

mod aggregations;
mod cluster;
mod commands;
mod copy_indexes;
mod definitions;
mod memory;
mod pace;
mod random;
mod storage;
mod suggestions;
mod temporary;

use balas_tests::resp::Client;
use balas_tests::server::{Kind, Server};

const CREATE: &str = "FT.CREATE idx PREFIX 1 doc: SCHEMA tag TAG n NUMERIC";

fn start(directives: &[&str]) -> (Server, Client) {
    let server = Server::start(Kind::Balas, directives);
    let mut client = server.client();
    run(&mut client, CREATE);
    (server, client)
}

/// Returns the total and the sorted keys, separated by spaces, or the error.
fn found(client: &mut Client, index: &str, query: &str) -> String {
    let reply = client.call(&["FT.SEARCH", index, query, "NOCONTENT", "LIMIT", "0", "10000", "DIALECT", "2"]);
    if reply.is_error() {
        return reply.to_string();
    }
    let mut words = reply.texts();
    words[1..].sort();
    words.join(" ")
}

/// Runs commands, one on each line, that must not fail.
#[track_caller]
fn run(client: &mut Client, lines: &str) {
    for line in lines.lines().map(str::trim) {
        let reply = client.call_line(line);
        assert!(!reply.is_error(), "{line}: {reply}");
    }
}

/// Returns a figure of FT.INFO.
fn metric(client: &mut Client, index: &str, name: &str) -> String {
    let reply = client.call(&["FT.INFO", index]);
    let pair = reply.items().chunks(2).find(|pair| pair[0].to_string() == name);
    pair.map_or(String::new(), |pair| pair[1].to_string())
}
