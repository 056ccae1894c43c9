//! Expired keys do not pile up when the thread that removes them gets no time.

use balas_tests::resp::{Client, split_line};
use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, wait_until};

const BACKLOG: i64 = 30_000;
const WRITES: i64 = 1000;

fn send(client: &mut Client, lines: impl Iterator<Item = String>) {
    let lines = Vec::from_iter(lines);
    for some in lines.chunks(500) {
        client.send_all(&Vec::from_iter(some.iter().map(|line| split_line(line))));
        assert!(some.iter().all(|_| !client.receive().is_error()));
    }
}

#[test]
fn writers_remove_as_much_as_they_write_while_expiry_is_behind() {
    let keys: fn(i64) -> String = |n| format!("SET old{n} x PX 1");
    let fields: fn(i64) -> String = |n| format!("HSETEX old{n} PX 1 FIELDS 1 a x");
    for (create, counter) in [(keys, "expired_keys"), (fields, "expired_subkeys")] {
        let server = Server::start(Kind::Balas, &["hz 500", "enable-debug-command yes"]);
        let client = &mut server.client();
        client.ok(&["DEBUG", "SET-ACTIVE-EXPIRE", "0"]);
        send(client, (0..BACKLOG).map(create));
        // The cycles get turns until they have noticed the backlog, and then no more.
        wait_until("the cycles have begun", SOON, || {
            for lines in [["DEBUG SET-ACTIVE-EXPIRE 1", "DEBUG PAUSE-CRON 0"], ["PING", "DEBUG PAUSE-CRON 1"]]
            {
                send(client, lines.map(String::from).into_iter());
                std::thread::sleep(std::time::Duration::from_millis(1));
            }
            server.info_number(counter) > 0
        });
        let mut before = 0;
        wait_until("the last turn has ended", SOON, || {
            std::mem::replace(&mut before, server.info_number(counter)) == before
        });
        send(client, (0..WRITES).map(|n| format!("SET new{n} x")));
        let owed = (before + WRITES / 2).min(BACKLOG - BACKLOG / 10);
        wait_until("the writer has helped", SOON, || server.info_number(counter) >= owed);
    }
}
