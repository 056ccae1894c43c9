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
