//! A thread's message queue, with a waker that interrupts its poll.
//!
//! `tests/models` checks all thread interleavings of this file with loom.

use crate::sync::{AtomicBool, Mutex, Ordering, Waker};
use std::io;

pub struct Mailbox<M> {
    queue: Mutex<Vec<M>>,
    waker: Waker,
    /// Whether the receiver will check the queue before it next sleeps, and thus needs no wakeup. Relaxed ordering is
    /// enough, because the queue's mutex provides the synchronization: senders lock it before reading this flag, and
    /// the receiver locks it after clearing the flag.
    awake: AtomicBool,
}

impl<M> Mailbox<M> {
    pub fn new(waker: Waker) -> Mailbox<M> {
        Mailbox { queue: Mutex::new(Vec::new()), waker, awake: AtomicBool::new(false) }
    }

    pub fn post(&self, mail: M) {
        self.queue.lock().push(mail);
        if !self.awake.swap(true, Ordering::Relaxed) {
            // Ignore errors: waking fails only if the receiving thread has exited.
            let _ = self.waker.wake();
        }
    }

    /// Polls for events by calling `wait`, and returns whether there may be messages. The closure is told whether it
    /// may block, and must return whether the waker fired.
    #[inline]
    pub fn wait(&self, wait: impl FnOnce(bool) -> io::Result<bool>) -> io::Result<bool> {
        // A message that is sent after this store wakes the thread. An earlier message is found in the queue.
        self.awake.store(false, Ordering::Relaxed);
        let is_empty = self.queue.lock().is_empty();
        let woken = wait(is_empty)?;
        self.awake.store(true, Ordering::Relaxed);
        Ok(woken || !is_empty)
    }

    /// Moves all messages into `into`, which must be empty.
    pub fn take(&self, into: &mut Vec<M>) {
        std::mem::swap(&mut *self.queue.lock(), into);
    }

    /// Returns messages to the front of the queue. The thread will not sleep until it has taken them again.
    pub fn put_back(&self, messages: Vec<M>) {
        self.queue.lock().splice(0..0, messages);
    }

    /// Calls `visit` for all messages in the queue, in order.
    pub fn inspect(&self, visit: impl FnMut(&mut M)) {
        self.queue.lock().iter_mut().for_each(visit);
    }

    /// Removes and returns the messages for which `wanted` returns true.
    pub fn take_where(&self, wanted: impl Fn(&M) -> bool) -> Vec<M> {
        self.queue.lock().extract_if(.., |mail| wanted(mail)).collect()
    }
}
