//! A connection with much work shares its IO thread with the others.
//!
//! The tests count commands and not time, so their results do not depend on the speed of the machine.

use balas_tests::resp::{Client, encode, split_line};
use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, wait_until};
use std::io::Write;

const DIRECTIVES: &[&str] = &["enable-debug-command yes", "io-threads 1"];

fn encode_lines(lines: &[&str]) -> Vec<u8> {
    let mut bytes = Vec::new();
    lines.iter().for_each(|line| encode(&split_line(line), &mut bytes));
    bytes
}

/// A client that reads the length of the list `done` again and again. It sends all commands in advance.
struct Observer(Client);

impl Observer {
    const SAMPLES: usize = 40;

    /// After each sample, the observer runs `work`, and blocks for a moment to let others run.
    fn start(mut client: Client, work: &str) -> Observer {
        client.send_bytes(&encode_lines(&["LLEN done", work, "XREAD BLOCK 1 STREAMS nothing $"]).repeat(Self::SAMPLES));
        Observer(client)
    }

    /// Returns by how much the list has grown from each sample to the next.
    fn steps(mut self) -> Vec<i64> {
        let mut sample = || [(); 3].map(|()| self.0.receive())[0].as_i64().expect("a length");
        let samples: Vec<i64> = (0..Self::SAMPLES).map(|_| sample()).collect();
        samples.windows(2).map(|pair| pair[1] - pair[0]).collect()
    }
}

#[test]
fn other_clients_are_served_during_a_mass_insertion() {
    let server = Server::start(Kind::Balas, DIRECTIVES);
    let mut writer = server.client();
    // One read has at most four of these.
    let push = encode_lines(&[&format!("RPUSH done {}", "x".repeat(16 << 10)), "DEBUG SLEEP 0.002"]);
    let writer = std::thread::spawn(move || while writer.socket().write_all(&push).is_ok() {});
    wait_until("the insertion runs", SOON, || server.ask(&["EXISTS", "done"]) == "1");
    let steps = Observer::start(server.client(), "PING").steps();
    assert!(steps.iter().all(|&step| step <= 16), "{steps:?}");
    drop(server);
    writer.join().unwrap();
}
