//! Clients that are blocked on streams, and generated IDs.

use balas_tests::resp::{Client, Value};
use balas_tests::server::{Kind, Server};
use balas_tests::wait::{SOON, wait_until};
use std::time::Duration;

/// Sends a command that waits, and waits until it does.
fn block(reader: &mut Client, watcher: &mut Client, args: &[&str]) {
    reader.send(args);
    for _ in 0..1000 {
        if watcher.ask(&["CLIENT", "LIST"]).contains("flags=b") {
            return;
        }
        std::thread::sleep(Duration::from_millis(1));
    }
    panic!("{args:?} does not wait");
}

/// The reply of XREAD: one entry of one stream, with one field.
fn entry(key: &str, id: &str, field: &str, value: &str) -> Value {
    let text = |text: &str| Value::Blob(b'$', text.into());
    let list = |items: &[Value]| Value::List(b'*', items.to_vec());
    let entries = list(&[list(&[text(id), list(&[text(field), text(value)])])]);
    list(&[list(&[text(key), entries])])
}

#[test]
fn xread_block_returns_only_new_entries() {
    let server = Server::start(Kind::Balas, &[]);
    let mut client = server.client();
    let mut reader = server.client();
    client.call(&["XADD", "s", "1-1", "a", "old"]);
    block(&mut reader, &mut client, &["XREAD", "BLOCK", "0", "STREAMS", "s", "other", "$", "$"]);
    // What arrives meanwhile is run afterwards.
    reader.send(&["XLEN", "s"]);
    client.call(&["XADD", "s", "2-1", "a", "new"]);
    assert_eq!(reader.receive(), entry("s", "2-1", "a", "new"));
    assert_eq!(reader.receive().to_string(), "2");
    // Nobody waits for either key any more: no reply comes uncalled for.
    client.call(&["XADD", "other", "5-1", "a", "b"]);
    assert_eq!(reader.ask(&["PING"]), "PONG");
}

#[test]
fn xreadgroup_block_returns_undelivered_entries() {
    let server = Server::start(Kind::Balas, &[]);
    let mut client = server.client();
    let (mut first, mut second) = (server.client(), server.client());
    client.call(&["XGROUP", "CREATE", "s", "g", "$", "MKSTREAM"]);
    let read = |who| ["XREADGROUP", "GROUP", "g", who, "BLOCK", "0", "STREAMS", "s", ">"];
    block(&mut first, &mut client, &read("alice"));
    client.call(&["XADD", "s", "1-1", "a", "1"]);
    assert_eq!(first.receive(), entry("s", "1-1", "a", "1"));
    block(&mut second, &mut client, &read("bob"));
    client.call(&["XADD", "s", "1-2", "a", "2"]);
    assert_eq!(second.receive(), entry("s", "1-2", "a", "2"));
    block(&mut second, &mut client, &read("bob"));
    client.call(&["XGROUP", "DESTROY", "s", "g"]);
    assert!(second.receive().to_string().starts_with("-NOGROUP No such key 's' or consumer group 'g'"));
}

#[test]
fn xread_block_ends_by_timeout_or_client_unblock() {
    let server = Server::start(Kind::Balas, &[]);
    let mut client = server.client();
    let mut reader = server.client();
    let null = Value::Line(b'*', "-1".into());
    assert_eq!(reader.call(&["XREAD", "BLOCK", "20", "STREAMS", "s", "$"]), null);
    let id = reader.ask(&["CLIENT", "ID"]);
    let error = Value::Line(b'-', "UNBLOCKED client unblocked via CLIENT UNBLOCK".into());
    for (how, reply) in [("TIMEOUT", &null), ("ERROR", &error)] {
        block(&mut reader, &mut client, &["XREAD", "BLOCK", "0", "STREAMS", "s", "$"]);
        assert_eq!(client.ask(&["CLIENT", "UNBLOCK", &id, how]), "1");
        assert_eq!(reader.receive(), *reply);
    }
    // A transaction does not wait.
    reader.call(&["MULTI"]);
    reader.call(&["XREAD", "BLOCK", "0", "STREAMS", "s", "$"]);
    assert_eq!(reader.call(&["EXEC"]).items(), [null]);
}

#[test]
fn a_blocked_reader_that_disconnects_is_unblocked() {
    let server = Server::start(Kind::Balas, &[]);
    let mut client = server.client();
    let mut reader = server.client();
    block(&mut reader, &mut client, &["XREAD", "BLOCK", "0", "STREAMS", "s", "$"]);
    drop(reader);
    wait_until("no client is blocked", SOON, || {
        let info = client.ask(&["INFO", "clients"]);
        info.contains("blocked_clients:0") && info.contains("total_blocking_keys:0")
    });
}

#[test]
fn generated_ids_follow_the_clock_and_always_increase() {
    let server = Server::start(Kind::Balas, &[]);
    let mut client = server.client();
    let parse = |id: String| {
        let (ms, seq) = id.split_once('-').expect("two parts");
        (ms.parse::<u64>().expect("a time"), seq.parse::<u64>().expect("a number"))
    };
    let mut last = (1_000_000_000_000, 0);
    for _ in 0..100 {
        let id = parse(client.ask(&["XADD", "s", "*", "a", "b"]));
        assert!(id > last, "{id:?} after {last:?}");
        last = id;
    }
    // Behind an entry of the far future they go on from there.
    client.call(&["XADD", "s", "99999999999999-7", "a", "b"]);
    assert_eq!(client.ask(&["XADD", "s", "*", "a", "b"]), "99999999999999-8");
}

#[test]
fn each_change_of_a_consumer_group_breaks_the_watch_of_others_and_invalidates_caches() {
    let server = Server::start(Kind::Balas, &[]);
    let changes = [
        "XGROUP CREATE s other 0",
        "XGROUP SETID s g 0",
        "XGROUP DESTROY s g",
        "XGROUP CREATECONSUMER s g bob",
        "XGROUP DELCONSUMER s g ann",
        "XREADGROUP GROUP g ann STREAMS s >",
        "XREADGROUP GROUP g ann STREAMS s 0",
        "XREADGROUP GROUP g bob STREAMS s 0",
        "XACK s g 1-0",
        "XCLAIM s g ann 0 1-0",
        "XAUTOCLAIM s g ann 0 0",
        "XSETID s 9-0",
    ];
    let others = [
        "XREADGROUP GROUP g ann STREAMS s 1-0",
        "XACK s g 2-0",
        "XCLAIM s g ann 0 2-0",
        "XGROUP CREATECONSUMER s g ann",
    ];
    for line in changes.into_iter().chain(others) {
        let setup = ["DEL s", "XADD s 1-0 f v", "XADD s 2-0 f v", "XGROUP CREATE s g 0"];
        for step in setup.into_iter().chain(["XREADGROUP GROUP g ann COUNT 1 STREAMS s >"]) {
            assert!(!server.call(&Vec::from_iter(step.split(' '))).is_error(), "{step}");
        }
        let (mut watcher, mut cache) = (server.client(), server.client());
        watcher.ok(&["WATCH", "s"]);
        watcher.ok(&["MULTI"]);
        watcher.call_line("PING");
        for step in ["HELLO 3", "CLIENT TRACKING on", "XPENDING s g"] {
            cache.call_line(step);
        }
        let mut author = server.client();
        author.ok(&["WATCH", "s"]);
        assert!(!author.call_line(line).is_error(), "{line}");
        author.ok(&["MULTI"]);
        author.call_line("PING");
        assert!(author.ask(&["EXEC"]).contains("PONG"), "{line}");
        let is_change = changes.contains(&line);
        assert_eq!(watcher.ask(&["EXEC"]).contains("PONG"), !is_change, "{line}");
        let next = if is_change { cache.receive() } else { cache.call_line("PING") };
        assert_eq!(next.to_string().contains("invalidate"), is_change, "{line}");
    }
}

#[test]
fn a_client_with_noloop_learns_that_its_own_read_from_a_group_ends_the_tracking() {
    let server = Server::start(Kind::Balas, &[]);
    let mut client = server.client();
    for line in
        ["HELLO 3", "CLIENT TRACKING on NOLOOP", "XGROUP CREATE s g 0 MKSTREAM", "XADD s * f v", "XLEN s"]
    {
        assert!(!client.call_line(line).is_error(), "{line}");
    }
    client.call_line("XREADGROUP GROUP g ann STREAMS s >");
    assert!(client.receive().to_string().contains("invalidate"));
}
