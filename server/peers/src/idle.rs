//! A pool of idle connections for reuse. Callers must handle connections that the peer closed while they were pooled.

use os::clock;
use parking_lot::Mutex;

pub struct IdleConnections<T> {
    /// The peer name, connection and time of last use for each entry.
    idle: Mutex<Vec<(String, T, i64)>>,
    idle_max_ms: i64,
}

impl<T> IdleConnections<T> {
    pub const fn new(idle_max_ms: i64) -> Self {
        IdleConnections { idle: Mutex::new(Vec::new()), idle_max_ms }
    }

    pub fn take(&self, name: &str) -> Option<T> {
        self.close_old();
        let mut idle = self.idle.lock();
        idle.iter().rposition(|(to, ..)| to == name).map(|at| idle.remove(at).1)
    }

    pub fn put(&self, name: &str, connection: T) {
        self.idle.lock().push((name.to_owned(), connection, clock::steady_ms()));
    }

    /// Closes connections that have been idle for too long, and returns how many remain.
    pub fn close_old(&self) -> usize {
        let mut idle = self.idle.lock();
        let now_ms = clock::steady_ms();
        idle.retain(|(.., used_ms)| now_ms - used_ms < self.idle_max_ms);
        idle.len()
    }
}
