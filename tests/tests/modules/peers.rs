//! Peers that lack a module, and files with the data of other modules.

use balas_tests::server::{Kind, Server};
use std::process::Command;

#[test]
fn a_release_without_the_type_gets_no_full_sync() {
    let master = Server::start_for_replication(Kind::Balas, &[]);
    let sync = || {
        let mut earlier = master.client();
        earlier.call_line("REPLCONF listening-port 1 capa eof capa psync2 capa balas");
        earlier.psync("?", "-1")
    };
    master.ask_line("BF.ADD first a");
    master.ask_line("RENAME first filter");
    let refusal = sync();
    assert!(refusal.contains("the key 'filter' needs the module 'bf'"), "{refusal}");
    master.ask_line("SET filter text");
    assert!(sync().contains("FULLRESYNC"));
}

#[test]
fn a_key_that_the_target_cannot_hold_stays_and_is_named() {
    let (balas, stock) = (Server::start(Kind::Balas, &[]), Server::start(Kind::Stock, &[]));
    balas.ask_line("BF.ADD filter a");
    let reply = balas.ask_line(&format!("MIGRATE 127.0.0.1 {} filter 0 10000", stock.port));
    assert!(reply.contains("the key 'filter' needs the module 'bf'"), "{reply}");
    balas.ok(&["SAVE"]);
    let dump = balas.dir.join("dump.rdb");
    let check = Command::new(Kind::Balas.program()).arg("check-rdb").arg(dump).output().unwrap();
    let report = String::from_utf8_lossy(&check.stdout);
    for line in [
        "Balas: yes",
        "Redis 8.8: yes, if it has the modules",
        "Valkey 9: no",
        "'bf': no, keys such as 'filter'",
    ] {
        assert!(report.contains(line), "{report}");
    }
}

#[test]
fn data_of_modules_outside_keys_is_skipped() {
    let mut server = Server::new(Kind::Balas, &[]);
    // The ID, the time of saving, a number and a string; then a key, and no checksum.
    let aux = b"\xf7\x81\xb1\xc7\x6d\xca\x97\xb4\xd0\x02\x02\x01\x02\x00\x05\x01x\x00";
    let of_search = b"\xf7\x81\x7e\xdf\xe2\x9d\xd7\xb1\xd0\x19\x02\x01\x02\x00\x00";
    let file = [&b"REDIS0011"[..], aux, of_search, b"\xfe\x00\x00\x01k\x01v\xff", &[0; 8]].concat();
    std::fs::write(server.dir.join("dump.rdb"), file).unwrap();
    server.launch();
    server.wait_until_ready();
    assert_eq!(server.ask_line("GET k"), "v");
    assert!(server.log().contains("Skipping the data of the module 'scdtype00'"), "{}", server.log());
    assert!(server.log().contains("create them again with FT.CREATE"), "{}", server.log());
}
