//! The connections of the IO threads.

use crate::{Conn, ExclusiveGuard};
use foldhash::HashMap;
use os::ShrinkIfSparse;
use threads::ProvesExclusive;

/// The connections of one IO thread, protected by that thread's lock in the exclusive-access [`IoThreadGate`](crate::IoThreadGate).
#[derive(Default)]
pub struct ConnectionTable {
    /// The connections, indexed by token. An entry is `None` if it is free or its connection is being served.
    conns: Vec<Option<Box<Conn>>>,
    free: Vec<usize>,
    by_id: HashMap<u64, usize>,
}

impl ConnectionTable {
    /// Assigns a token to a connection. The caller must then insert the connection with [`ConnectionTable::put`].
    pub fn reserve(&mut self, conn: &mut Conn) {
        conn.token = self.free.pop().unwrap_or_else(|| {
            self.conns.push(None);
            self.conns.len() - 1
        });
        self.by_id.insert(conn.session.id, conn.token);
    }

    /// Takes a connection out of `conns` to serve it. Its token stays reserved.
    #[inline]
    pub fn take(&mut self, token: usize) -> Option<Box<Conn>> {
        self.conns.get_mut(token)?.take()
    }

    #[inline]
    pub fn put(&mut self, conn: Box<Conn>) {
        let token = conn.token;
        debug_assert!(self.conns[token].is_none(), "two connections have one token");
        self.conns[token] = Some(conn);
    }

    /// Frees the token of a connection that was removed.
    pub fn release(&mut self, conn: &Conn) {
        self.by_id.remove(&conn.session.id);
        self.free.push(conn.token);
    }

    /// Releases spare capacity if free tokens far outnumber open connections.
    pub fn shrink(&mut self) {
        if self.free.len() > 8 * self.by_id.len() {
            self.free.sort_unstable();
            while self.free.pop_if(|token| *token + 1 == self.conns.len()).is_some() {
                self.conns.pop();
            }
            // Reverse the free list, so that `pop` reuses the lowest tokens first.
            self.free.reverse();
            self.free.shrink_if_sparse();
            self.conns.shrink_if_sparse();
            self.by_id.shrink_if_sparse();
        }
    }

    pub fn get(&self, token: usize) -> Option<&Conn> {
        self.conns.get(token)?.as_deref()
    }

    pub fn get_mut(&mut self, id: u64) -> Option<&mut Conn> {
        let token = self.token_of(id)?;
        self.conns[token].as_deref_mut()
    }

    pub fn token_of(&self, id: u64) -> Option<usize> {
        self.by_id.get(&id).copied()
    }

    pub fn iter(&self) -> impl Iterator<Item = &Conn> {
        self.conns.iter().filter_map(|conn| conn.as_deref())
    }

    pub fn iter_mut(&mut self) -> impl Iterator<Item = (usize, &mut Conn)> {
        self.conns.iter_mut().enumerate().filter_map(|(token, conn)| Some((token, conn.as_deref_mut()?)))
    }

    /// Returns the number of connections, including one that is being served.
    pub fn len(&self) -> usize {
        self.by_id.len()
    }

    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }
}

/// Gives a command flagged `EXCLUSIVE` mutable access to the connections of every IO thread.
pub trait ExclusiveAccess: ProvesExclusive {
    /// Returns the connections of all IO threads.
    fn threads(&mut self) -> Vec<&mut ConnectionTable>;
}

impl ExclusiveAccess for ExclusiveGuard<'_> {
    fn threads(&mut self) -> Vec<&mut ConnectionTable> {
        self.threads.iter_mut().map(|guard| &mut **guard).collect()
    }
}
