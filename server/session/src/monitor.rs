//! MONITOR: sends all commands to clients that have requested them.

use crate::{IoThreadMessage, Session, SessionFlags};
use parking_lot::RwLock;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

#[derive(Default)]
pub struct MonitorClients {
    /// The client IDs, with their threads.
    clients: RwLock<Vec<(u64, usize)>>,
    is_any: AtomicBool,
}

impl MonitorClients {
    #[inline]
    pub fn is_any(&self) -> bool {
        self.is_any.load(Relaxed)
    }

    /// Sends `line` to every monitor.
    pub fn send(&self, post: impl Fn(usize, IoThreadMessage), line: Vec<u8>) {
        let bytes: Arc<[u8]> = line.into();
        for &(client, thread) in self.clients.read().iter() {
            post(thread, IoThreadMessage::Monitored { client, bytes: bytes.clone() });
        }
    }

    pub fn add(&self, session: &mut Session) {
        if session.is(SessionFlags::MONITOR) {
            return;
        }
        session.flags.insert(SessionFlags::MONITOR);
        self.clients.write().push((session.id, session.thread));
        self.is_any.store(true, Relaxed);
    }

    pub fn remove(&self, session: &mut Session) {
        if !session.is(SessionFlags::MONITOR) {
            return;
        }
        session.flags.remove(SessionFlags::MONITOR);
        let mut clients = self.clients.write();
        clients.retain(|(client, _)| *client != session.id);
        self.is_any.store(!clients.is_empty(), Relaxed);
    }
}

/// Appends a string in double quotes, with escaped special characters.
pub fn append_quoted(out: &mut Vec<u8>, text: &[u8]) {
    out.push(b'"');
    for &byte in text {
        match byte {
            b'\\' | b'"' => out.extend_from_slice(&[b'\\', byte]),
            0x07 => out.extend_from_slice(b"\\a"),
            0x08 => out.extend_from_slice(b"\\b"),
            b' '..=b'~' => out.push(byte),
            _ => out.extend(byte.escape_ascii()),
        }
    }
    out.push(b'"');
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arguments_are_quoted() {
        let mut out = Vec::new();
        append_quoted(&mut out, b"a \"b\"\\\n\x07\x00\xff");
        assert_eq!(out, br#""a \"b\"\\\n\a\x00\xff""#);
    }
}
