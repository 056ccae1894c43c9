//! Masters and replicas.

use crate::dataset::{assert_same, dataset};
use crate::resp::Client;
use crate::server::{Kind, Server};
use crate::wait::{SOON, wait_until};
use std::net::TcpListener;

/// An RDB file without keys.
pub const EMPTY_DUMP: &[u8] = b"REDIS0009\xff\0\0\0\0\0\0\0\0";

impl Server {
    /// Starts a server that begins full syncs without delay, and has DEBUG DIGEST.
    pub fn start_for_replication(kind: Kind, directives: &[&str]) -> Server {
        let common = ["enable-debug-command yes", "repl-diskless-sync-delay 0"];
        Server::start(kind, &[&common, directives].concat())
    }

    /// Makes this server a replica of the one on `port`. Does not wait for the link.
    pub fn replicate(&self, port: u16) {
        self.ok(&["REPLICAOF", "127.0.0.1", &port.to_string()]);
    }

    /// Makes this server a replica of the test, which sends `dump` and then `stream`. Returns the master's end of the link.
    pub fn replicate_test(&self, dump: &[u8], stream: &[u8]) -> Client {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        self.replicate(listener.local_addr().expect("the port").port());
        let mut link = listener.accept().and_then(|(socket, _)| Client::over(socket)).expect("the replica");
        loop {
            match &*link.receive().texts()[0] {
                "PING" => link.send_bytes(b"+PONG\r\n"),
                "PSYNC" => break,
                _ => link.send_bytes(b"+OK\r\n"),
            }
        }
        let head = format!("+FULLRESYNC {} 0\r\n${}\r\n", "a".repeat(40), dump.len());
        link.send_bytes(&[head.as_bytes(), dump, stream].concat());
        link
    }

    /// Whether the link of this replica to its master is up.
    pub fn is_linked(&self) -> bool {
        self.info("master_link_status") == "up"
    }

    pub fn wait_until_linked(&self) {
        wait_until("the link to the master is up", SOON, || self.is_linked());
    }

    /// Waits until this replica has applied all writes of `master`.
    #[track_caller]
    pub fn wait_until_in_sync(&self, master: &Server) {
        wait_until("the replica is in sync", SOON, || self.is_in_sync(master));
    }

    /// Whether this replica has applied all writes of `master`.
    pub fn is_in_sync(&self, master: &Server) -> bool {
        let offset = master.info_number("master_repl_offset");
        self.is_linked()
            && self.info_number("slave_repl_offset") == offset
            && master.info_number("master_repl_offset") == offset
    }

    /// How many full and partial syncs this master has done.
    pub fn syncs(&self) -> (i64, i64) {
        (self.info_number("sync_full"), self.info_number("sync_partial_ok"))
    }
}

/// Waits until the replica is in sync, and asserts that it has the same dataset.
#[track_caller]
pub fn assert_replicates(master: &Server, replica: &Server) {
    replica.wait_until_in_sync(master);
    let what = format!("{:?} and its replica {:?}", master.kind, replica.kind);
    assert_same(&what, &dataset(&mut master.client()), &dataset(&mut replica.client()));
    // This includes the other databases.
    assert_eq!(master.ask(&["DEBUG", "DIGEST"]), replica.ask(&["DEBUG", "DIGEST"]), "{what}");
}

/// Restarts a replica from an RDB file with a key that has expired, but that the master has kept. Asserts that a partial
/// resync makes both equal.
pub fn assert_resumes_with_expired_key(master: &Server, replica: &mut Server) {
    master.ok(&["SET", "first", "1"]);
    replica.wait_until_in_sync(master);
    master.ok(&["SET", "kept", "1", "PX", "2000"]);
    master.ok(&["SET", "timer", "1", "PX", "2000"]);
    replica.wait_until_in_sync(master);
    replica.ok(&["SAVE"]);
    replica.kill();
    master.call(&["PERSIST", "kept"]);
    master.ok(&["SET", "later", &"x".repeat(200)]);
    wait_until("the time to live has passed", SOON, || master.ask(&["EXISTS", "timer"]) == "0");
    let (full, partial) = master.syncs();
    replica.restart();
    replica.wait_until_in_sync(master);
    assert_eq!(replica.ask(&["DEBUG", "DIGEST"]), master.ask(&["DEBUG", "DIGEST"]));
    assert_eq!(master.syncs(), (full, partial + 1));
}
