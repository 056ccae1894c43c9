//! Loading an AOF with many compression dictionaries.

use super::compression::{DEBUG, ON, record};
use balas_tests::resp::encode;
use balas_tests::server::{Kind, Server};
use keyspace::compression::train;
use persistence::aof::dictionary;

const CATALOG_KEYS: u64 = 3000;
const PAGES: u64 = 40;

/// Starts a server from an AOF with a catalog, and then `deployments` sets of pages. Each set has its own layout, for
/// which a dictionary is saved after the pages. If `keeps_pages` is false, each set overwrites the previous one.
fn load(deployments: u64, keeps_pages: bool) -> Server {
    let mut aof = Vec::new();
    let dictionary_for =
        |kind| train((0..20).flat_map(|number| [record(0, number), record(kind, number)]).map(Vec::from));
    let set = |aof: &mut Vec<u8>, key: String, value: String| encode(&["SET", &key, &value], aof);
    dictionary::write(&mut aof, &dictionary_for(0));
    (0..CATALOG_KEYS).for_each(|number| set(&mut aof, format!("listing:{number}"), record(0, number)));
    for kind in 1..=deployments {
        let version = if keeps_pages { kind } else { 0 };
        (0..PAGES).for_each(|number| set(&mut aof, format!("page:{version}:{number}"), record(kind, number)));
        dictionary::write(&mut aof, &dictionary_for(kind));
    }
    let mut server = Server::new(Kind::Balas, &[ON, DEBUG, "appendonly yes", "maxmemory 64mb"]);
    std::fs::write(server.dir.join("appendonly.aof"), aof).unwrap();
    server.launch();
    server.wait_until_ready();
    server
}

fn cpu_seconds(server: &Server) -> f64 {
    ["used_cpu_user", "used_cpu_sys"].iter().map(|field| server.info(field).parse::<f64>().unwrap()).sum()
}

#[test]
fn thirty_dictionaries_cost_little_more_than_one() {
    let [(one, one_peak), (thirty, thirty_peak)] = [1, 30].map(|deployments| {
        let server = load(deployments, false);
        let cost = (cpu_seconds(&server), server.info_number("used_memory_peak"));
        let fields = ["compression_strings", "compression_dictionaries", "compression_trainings"];
        assert_eq!(fields.map(|field| server.info_number(field)), [(CATALOG_KEYS + PAGES) as i64, 1, 0]);
        cost
    });
    // Converting all keys for each dictionary costs ten times as much.
    assert!(thirty < 4.0 * one, "{thirty} s instead of {one} s");
    assert!(thirty_peak < one_peak + (1 << 20), "{thirty_peak} bytes instead of {one_peak}");
}

#[test]
fn all_keys_end_with_the_last_of_more_dictionaries_than_fit_in_memory() {
    let server = load(70, true);
    let footprint =
        || ["compression_dictionaries", "compression_stored_bytes"].map(|field| server.info_number(field));
    let replayed = footprint();
    assert_eq!(replayed[0], 1);
    assert_eq!(server.ask(&["GET", "page:33:7"]), record(33, 7));
    let last = server.call(&["MEMORY", "USAGE", "page:70:0"]).as_i64();
    assert!(last < Some(2000), "{last:?}");
    server.ok(&["DEBUG", "RELOAD"]);
    assert_eq!(footprint(), replayed);
}
