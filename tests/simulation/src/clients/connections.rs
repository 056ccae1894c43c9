//! Clients that leave, are unblocked, or read slowly.

use crate::plan::pick;
use crate::report::violation;
use crate::run::Actor;
use crate::servers::call;
use std::io::{self, Read, Write};
use std::thread::sleep;
use std::time::Duration;

/// Sends commands for which the server must remember the client, and closes the connection without waiting for replies.
pub(super) fn leave(actor: &mut Actor) -> io::Result<()> {
    let key = &*actor.run.key("nothing", 0);
    let commands: [&[&str]; 12] = [
        &["LRANGE", "list:0", "0", "-1"],
        &["BLPOP", key, "0"],
        &["XREAD", "BLOCK", "0", "STREAMS", key, "$"],
        &["SUBSCRIBE", "news:0"],
        &["SSUBSCRIBE", key],
        &["WAIT", "9", "0"],
        &["CLIENT", "TRACKING", "ON"],
        &["CLIENT", "TRACKING", "ON", "BCAST"],
        &["WATCH", key],
        &["MULTI"],
        &["MONITOR"],
        &["INFO", "clients"],
    ];
    let mut client = actor.run.servers.connect(actor.any_server())?;
    for _ in 0..actor.rng.u32(1..4) {
        client.try_send(pick(&mut actor.rng, &commands))?;
    }
    if actor.one_in(4) {
        client.socket().write_all(b"*2\r\n$3\r\nGET\r\n$100\r\nincomplete")?;
    }
    if actor.rng.bool() {
        actor.sleep_up_to(Duration::from_millis(30));
    }
    Ok(())
}

/// Ends the wait of a client with CLIENT UNBLOCK. Its next one must not end by itself.
pub(super) fn unblock(actor: &mut Actor) -> io::Result<()> {
    let (node, key) = (actor.any_server(), actor.run.key("nothing", 0));
    let (mut client, mut other) = (actor.run.servers.connect(node)?, actor.run.servers.connect(node)?);
    let id = call(&mut client, &["CLIENT", "ID"])?.to_string();
    client.try_send(&["BLPOP", &key, "0.1"])?;
    actor.sleep_up_to(Duration::from_millis(120));
    call(&mut other, &["CLIENT", "UNBLOCK", &id])?;
    client.try_receive()?;
    client.try_send(&["BLPOP", &key, "0"])?;
    client.socket().set_read_timeout(Some(Duration::from_millis(150)))?;
    let reply = client.try_receive()?;
    if !reply.is_error() {
        violation(&format!("BLPOP without a timeout has ended with {reply:?}"));
    }
    Ok(())
}

/// Reads a reply for longer than `timeout`. The client is not idle meanwhile, so it is not disconnected.
pub(super) fn read_slowly(actor: &mut Actor) -> io::Result<()> {
    const PARTS: usize = 16;
    let mut part = vec![b'x'; 32_000];
    let mut client = actor.run.connect_to_master()?;
    call(&mut client, &["CONFIG", "SET", "timeout", "1"])?;
    client.try_send(&[&b"ECHO"[..], &part.repeat(PARTS)])?;
    for _ in 0..PARTS {
        sleep(Duration::from_millis(250));
        if let Err(error) = client.socket().read_exact(&mut part) {
            violation(&format!("a client that reads slowly was disconnected: {error}"));
        }
    }
    actor.run.servers.call(actor.run.master(), &["CONFIG", "SET", "timeout", "0"]).map(drop)
}
