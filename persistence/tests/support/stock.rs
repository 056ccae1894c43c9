//! Starts a Redis server and connects to it.

use balas_tests::resp::Client;
use balas_tests::server::{Kind, Server};
use std::path::Path;

/// Starts a Redis server after `prepare` has written files to its directory. Returns `None` if Redis is not installed.
pub(crate) fn start_stock(directives: &[&str], prepare: impl FnOnce(&Path)) -> Option<(Server, Client)> {
    if !Kind::Stock.is_installed() {
        return None;
    }
    let mut server = Server::new(Kind::Stock, directives);
    prepare(&server.dir);
    server.restart();
    let client = server.client();
    Some((server, client))
}

/// Returns the reply of DUMP.
pub(crate) fn dump_of(client: &mut Client, key: &[u8]) -> Vec<u8> {
    let reply = client.call(&[b"DUMP", key]);
    reply.bytes().unwrap_or_else(|| panic!("no key {}", key.escape_ascii())).to_vec()
}
