//! Many clients at once: the AOF must contain the dataset, and each client must get its own replies.

use balas_tests::dataset::{assert_same, databases};
use balas_tests::generate::Generator;
use balas_tests::server::{Kind, Server};

const CLIENTS: u64 = 6;
const COMMANDS: usize = 10_000;

fn send_all(server: &Server, seed: u64) {
    let mut client = server.client();
    let mut generator = Generator::new(seed);
    for _ in 0..COMMANDS {
        let steps = match generator.wants_transaction() {
            true => generator.queue(),
            false => vec![generator.step()],
        };
        let transaction = steps.len() > 1;
        let mut send = |argv: &[Vec<u8>]| {
            if let Err(error) = client.try_call(argv) {
                panic!("seed {seed}: {argv:?}: {error}");
            }
        };
        if transaction {
            send(&[b"MULTI".to_vec()]);
        }
        steps.iter().for_each(|step| send(&step.argv));
        if transaction {
            send(&[b"EXEC".to_vec()]);
        }
    }
}

#[test]
fn the_aof_of_many_clients_contains_the_dataset() {
    let seed = std::env::var("BALAS_DIFF_SEED").ok().and_then(|seed| seed.parse().ok()).unwrap_or(1u64);
    let directives = ["appendonly yes", "appendfsync no", "io-threads 4"];
    let mut server = Server::start(Kind::Balas, &directives);
    std::thread::scope(|scope| {
        for client in 0..CLIENTS {
            let server = &server;
            scope.spawn(move || send_all(server, seed * 1000 + client));
        }
    });
    let before = databases(&mut server.client());
    assert!(before.iter().any(|dataset| !dataset.is_empty()), "nothing to compare");
    server.restart();
    for (before, after) in before.iter().zip(databases(&mut server.client())) {
        assert_same(&format!("seed {seed}"), before, &after);
    }
}

/// With `appendfsync always`, replies to writes wait for the disk. They were lost if the setting changed or the AOF was
/// rewritten in the meantime.
#[test]
fn replies_that_wait_for_the_disk_are_sent_after_a_change_of_appendfsync() {
    let directives = ["appendonly yes", "appendfsync always", "io-threads 2"];
    let server = Server::start(Kind::Balas, &directives);
    let mut writers: Vec<_> = (0..8).map(|_| server.client()).collect();
    let mut administrator = server.client();
    for round in 0..40 {
        for writer in &mut writers {
            writer.send(&["INCR", "written"]);
        }
        let line =
            ["CONFIG SET appendfsync everysec", "CONFIG SET appendfsync no", "BGREWRITEAOF"][round % 3];
        administrator.call_line(line);
        for writer in &mut writers {
            let reply = writer.try_receive().unwrap_or_else(|error| panic!("after {line}: {error}"));
            assert!(reply.as_i64().is_some(), "{reply:?}");
        }
        administrator.call(&["CONFIG", "SET", "appendfsync", "always"]);
    }
    assert_eq!(administrator.ask(&["GET", "written"]), "320");
}

#[test]
fn unsent_replies_of_a_closed_connection_are_not_sent_to_other_clients() {
    let server = Server::start(Kind::Balas, &["io-threads 1"]);
    let mut other = server.client();
    let long = "x".repeat(2000);
    for round in 0..300 {
        let mut closed = server.client();
        let echo = vec!["ECHO", long.as_str()];
        let pipeline = vec![&echo; 20];
        for _ in 0..5 {
            // The server may have closed the connection already.
            let _ = closed.try_send_all(&pipeline);
        }
        drop(closed);
        for nth in 0..5 {
            let word = format!("{round}-{nth}");
            let reply = other.ask(&["ECHO", &word]);
            assert!(reply == word, "round {round}: a reply of {} bytes", reply.len());
        }
    }
}
