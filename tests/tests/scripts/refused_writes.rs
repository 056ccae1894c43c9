//! Scripts may write only if commands may.

use balas_tests::server::{Server, both};
use balas_tests::wait::{SOON, wait_until};

#[test]
fn a_script_may_not_write_on_a_writable_replica_whose_save_has_failed() {
    for kind in both() {
        let master = Server::start(kind, &[]);
        let replica = Server::start(kind, &["replica-read-only no", "save 3600 1"]);
        // Nothing can be renamed to the name of a directory.
        std::fs::create_dir_all(replica.dir.join("dump.rdb/in-the-way")).expect("a folder");
        replica.call(&["BGSAVE"]);
        wait_until("the save has failed", SOON, || replica.info("rdb_last_bgsave_status") == "err");
        master.pause();
        replica.ok(&["REPLICAOF", "127.0.0.1", &master.port.to_string()]);
        for command in [&["SET", "key", "value"], &["EVAL", "return redis.call('SET', 'key', 'value')", "0"]]
        {
            assert!(replica.ask(command).starts_with("-MISCONF"), "{kind:?} {command:?}");
        }
        master.resume();
    }
}
