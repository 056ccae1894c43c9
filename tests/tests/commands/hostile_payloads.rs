//! Malicious data: RESTORE with damaged payloads, whose values must then be usable by all commands, and set members
//! that would have the same hash if the hash function had fixed seeds.

use balas_tests::dataset::databases;
use balas_tests::generate::Generator;
use balas_tests::mutate::{Mutator, corpus, with_footer};
use balas_tests::resp::Client;
use balas_tests::server::{Kind, Server};
use std::io;

/// The number of payloads, unless `BALAS_FUZZ_INPUTS` is set.
const PAYLOADS: u64 = 20_000;
/// After so many payloads, so many random commands follow.
const PAYLOADS_AT_ONCE: u64 = 20;
const COMMANDS_AT_ONCE: usize = 100;
/// More than the keys of random commands need, and much less than a wrong length could make the server allocate.
const MEMORY_MAX: i64 = 256 << 20;

fn variable(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

/// Runs a pipeline. Returns how many commands did not fail.
fn run(client: &mut Client, commands: &[Vec<Vec<u8>>]) -> io::Result<usize> {
    client.try_send_all(commands)?;
    let mut succeeded = 0;
    for _ in commands {
        succeeded += usize::from(!client.try_receive()?.is_error());
    }
    Ok(succeeded)
}

/// With the default seeds, all of the chosen members would have the same hash, and SADD would take hundreds of times
/// as long.
#[test]
fn a_client_cannot_choose_members_with_the_same_hash() {
    const MEMBERS: u64 = 20_000;
    let server = Server::start(Kind::Balas, &[]);
    let mut client = server.client();
    let mut add = |key: &str, start: u64| {
        let members = (0..MEMBERS).map(|i| [start.to_le_bytes(), i.to_le_bytes()].concat());
        let command: Vec<Vec<u8>> = [b"SADD".to_vec(), key.into()].into_iter().chain(members).collect();
        client.call(&["CONFIG", "RESETSTAT"]);
        assert_eq!(client.call(&command).as_i64(), Some(MEMBERS as i64));
        let info = client.ask(&["INFO", "commandstats"]);
        let (_, micros) = info.split_once("cmdstat_sadd:calls=1,usec=").expect("one call");
        micros.split(',').next().and_then(|micros| micros.parse::<u64>().ok()).expect("a number")
    };
    let ordinary = add("ordinary", 0);
    let chosen = add("chosen", 0x6261_6c61_732d_7263_u64.rotate_right(16));
    assert!(chosen < ordinary * 20, "{chosen} µs, {ordinary} µs for ordinary members");
}

#[test]
fn values_that_restore_accepts_are_usable_by_all_commands() {
    let first_seed = variable("BALAS_FUZZ_SEED").unwrap_or(1) << 40;
    let payloads = variable("BALAS_FUZZ_INPUTS").unwrap_or(PAYLOADS);
    let directives =
        ["enable-debug-command yes", "appendonly yes", "appendfsync no", "hash-max-listpack-entries 8"];
    let mut server = Server::start(Kind::Balas, &directives);
    let mut client = server.client();
    let corpus = corpus();
    let mut generator = Generator::new(first_seed);
    let mut accepted = 0;
    let mut batch = Vec::new();
    for seed in first_seed..first_seed + payloads {
        let mut mutator = Mutator::new(seed);
        let (base, other) = (mutator.rng.usize(..corpus.len()), mutator.rng.usize(..corpus.len()));
        let payload = with_footer(mutator.mutate(&corpus[base].1, &corpus[other].1));
        let key = Generator::any_key(&mut mutator.rng);
        batch.push(vec![b"RESTORE".to_vec(), key.into_bytes(), b"0".to_vec(), payload, b"REPLACE".to_vec()]);
        if !(seed + 1).is_multiple_of(PAYLOADS_AT_ONCE) {
            continue;
        }
        let steps: Vec<_> = (0..COMMANDS_AT_ONCE).map(|_| generator.step().argv).collect();
        let done = run(&mut client, &batch).and_then(|succeeded| {
            accepted += succeeded;
            run(&mut client, &steps)
        });
        if let Err(error) = done {
            let log = server.log();
            let report = log.find("BUG REPORT START").map_or("", |at| &log[at..]);
            panic!(
                "seeds up to {seed}: {error}\n{batch:?}\n{steps:?}\n{}",
                &report[..report.len().min(4000)]
            );
        }
        batch.clear();
    }
    let peak = server.info_number("used_memory_peak");
    println!("{payloads} payloads, {accepted} accepted, at most {peak} bytes used");
    assert!(accepted as u64 > payloads / 50, "only {accepted} of {payloads} are accepted");
    assert!(peak < MEMORY_MAX, "{peak}");

    // The accepted values can be saved and loaded, and so can the AOF with all commands.
    let before = databases(&mut client);
    client.ok(&["DEBUG", "RELOAD"]);
    assert!(databases(&mut client) == before, "the dataset differs after DEBUG RELOAD");
    server.restart();
    assert!(databases(&mut server.client()) == before, "the dataset differs after the AOF was loaded");
}
