//! CLIENT PAUSE.

use balas_tests::dir::TempDir;
use balas_tests::node::{Node, Reply};
use balas_tests::operate::preload;
use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, wait_until};

#[test]
fn nothing_expires_while_writes_are_paused() {
    let mut node = Node::ours(&[]);
    node.ask(&["SET", "key", "value", "PX", "1"]);
    assert_eq!(node.ask(&["CLIENT", "PAUSE", "60000", "WRITE"]).text(), "OK");
    wait_until("hidden", SOON, || node.ask(&["GET", "key"]) == Reply::Null);
    let gone_before = node.info_number("expired_keys");
    assert_eq!(node.ask(&["DBSIZE"]).text(), (1 - gone_before).to_string());
    assert_eq!(node.ask(&["CLIENT", "UNPAUSE"]).text(), "OK");
    wait_until("expired", SOON, || node.info_number("expired_keys") == 1);
}

#[test]
fn client_pause_write_delays_writes_and_not_reads() {
    let mut node = Node::ours(&[]);
    let mut writer = node.another();
    assert_eq!(node.ask(&["CLIENT", "PAUSE", "60000", "WRITE"]).text(), "OK");
    writer.send(&["SET", "key", "value"]);
    // Reads go on, and do not see the write.
    assert_eq!(node.ask(&["GET", "key"]), Reply::Null);
    assert_eq!(node.ask(&["CLIENT", "UNPAUSE"]).text(), "OK");
    assert_eq!(writer.read().text(), "OK");
    assert_eq!(node.ask(&["GET", "key"]).text(), "value");
}

/// The wall clock is a day ahead while there is a file `ahead` in the working directory.
const CLOCK_AHEAD: &str = r#"
    #define _GNU_SOURCE
    #include <sys/syscall.h>
    #include <time.h>
    #include <unistd.h>
    int clock_gettime(clockid_t clock, struct timespec *time) {
        int result = syscall(SYS_clock_gettime, clock, time);
        if (clock == CLOCK_REALTIME && !access("ahead", F_OK)) time->tv_sec += 86400;
        return result;
    }
"#;

#[test]
fn a_change_of_the_wall_clock_does_not_end_a_pause() {
    let dir = TempDir::new();
    let server = Server::start_after(&preload(&dir, CLOCK_AHEAD), Kind::Balas, &[]);
    let seconds = || server.call(&["TIME"]).items()[0].to_string().parse::<u64>().expect("a time");
    let before = seconds();
    server.ok(&["CLIENT", "PAUSE", "3600000", "WRITE"]);
    std::fs::write(server.dir.join("ahead"), "").expect("a file");
    assert!(seconds() >= before + 86400);
    let mut writer = server.client();
    writer.send(&["SET", "key", "value"]);
    wait_until("the write waits", SOON, || server.info_number("blocked_clients") == 1);
    assert_eq!(server.ask(&["EXISTS", "key"]), "0");
}
