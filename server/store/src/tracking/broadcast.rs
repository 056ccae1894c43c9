//! CLIENT TRACKING BCAST. Each thread collects the keys changed by a batch of commands, and then sends each client one
//! invalidation message per matching prefix.

use super::{ClientTracking, array};
use keyspace::types::counted;
use os::work_memory::{MemoryCharge, QUEUED};
use parking_lot::{Mutex, RwLock};
use session::{
    InvalidationMessage, InvalidationReceipt, InvalidationReceipts, IoThreadMessage, Mailboxes, Session,
    TrackingOptions,
};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::ops::Bound::{Included, Unbounded};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use threads::MAX_IO_THREADS;
use threads::sync::io_thread_index;

/// The index in `collected` for background changes made under a [`BroadcastBatch`].
const BACKGROUND_INDEX: usize = MAX_IO_THREADS;
/// The overhead per collected key: its reference counts, and its entry in a half-full B-tree node.
const ARC_BYTES: usize = 16;
const PLACE_BYTES: usize = 2 * size_of::<(Arc<[u8]>, Option<u64>)>();

thread_local! {
    static IS_BATCHING: Cell<bool> = const { Cell::new(false) };
}

/// Batches a background thread's BCAST invalidations, and sends them when dropped.
pub struct BroadcastBatch<'a> {
    tracking: &'a ClientTracking,
    mailboxes: &'a Mailboxes,
}

impl Drop for BroadcastBatch<'_> {
    fn drop(&mut self) {
        IS_BATCHING.set(false);
        self.tracking.broadcast(self.mailboxes, BACKGROUND_INDEX);
    }
}

/// A client in BCAST mode.
#[derive(Clone, Copy)]
struct BroadcastClient {
    client: u64,
    thread: usize,
    no_loop: bool,
}

/// The changes that have not been sent yet.
struct PendingBroadcast {
    /// Maps each changed key to the ID of the client that changed it, for NOLOOP. `None` if the server or several
    /// clients changed the key.
    keys: BTreeMap<Arc<[u8]>, Option<u64>>,
    receipts: Vec<Arc<InvalidationReceipt>>,
    charge: MemoryCharge,
}

impl Default for PendingBroadcast {
    fn default() -> PendingBroadcast {
        PendingBroadcast { keys: BTreeMap::new(), receipts: Vec::new(), charge: QUEUED.charge(0) }
    }
}

pub(super) struct BroadcastTracker {
    prefixes: RwLock<BTreeMap<Box<[u8]>, Vec<BroadcastClient>>>,
    prefix_count: AtomicUsize,
    /// One buffer per IO thread, plus one at [`BACKGROUND_INDEX`]. A background thread without a [`BroadcastBatch`] uses the first IO
    /// thread's buffer.
    collected: Box<[Mutex<PendingBroadcast>]>,
}

impl Default for BroadcastTracker {
    fn default() -> BroadcastTracker {
        BroadcastTracker {
            prefixes: RwLock::default(),
            prefix_count: AtomicUsize::new(0),
            collected: (0..=BACKGROUND_INDEX).map(|_| Mutex::default()).collect(),
        }
    }
}

impl BroadcastTracker {
    #[inline]
    pub(crate) fn prefix_count(&self) -> usize {
        self.prefix_count.load(Relaxed)
    }

    /// Registers a client as a listener for each of its prefixes.
    pub(super) fn join(&self, session: &Session, options: &TrackingOptions) {
        let listener =
            BroadcastClient { client: session.id(), thread: session.thread(), no_loop: options.no_loop };
        let mut prefixes = self.prefixes.write();
        for prefix in &options.prefixes {
            prefixes.entry(prefix.clone()).or_default().push(listener);
        }
        self.prefix_count.store(prefixes.len(), Relaxed);
    }

    pub(super) fn leave(&self, client: u64, options: &TrackingOptions) {
        if options.prefixes.is_empty() {
            return;
        }
        let mut prefixes = self.prefixes.write();
        for prefix in &options.prefixes {
            if let Some(listeners) = prefixes.get_mut(prefix) {
                listeners.retain(|listener| listener.client != client);
                if listeners.is_empty() {
                    prefixes.remove(prefix);
                }
            }
        }
        self.prefix_count.store(prefixes.len(), Relaxed);
    }

    /// Whether `key` matches any client's prefix.
    pub(super) fn is_wanted(&self, key: &[u8]) -> bool {
        prefixes_of(&self.prefixes.read(), key).next().is_some()
    }

    /// Drains `keys` into this thread's next broadcast. A key's flag is true if `writer` changed it.
    pub(super) fn collect(
        &self,
        mailboxes: &Mailboxes,
        keys: &mut Vec<(Arc<[u8]>, bool)>,
        writer: Option<u64>,
        receipt: Option<Arc<InvalidationReceipt>>,
    ) {
        if keys.is_empty() {
            return;
        }
        let thread = if IS_BATCHING.get() { BACKGROUND_INDEX } else { io_thread_index() };
        let mut collected = self.collected[thread].lock();
        let is_first = collected.keys.is_empty();
        let known_keys = &mut collected.keys;
        let mut added_bytes = 0;
        for (key, by_client) in keys.drain(..) {
            let writer = writer.filter(|_| by_client);
            let known = known_keys.entry(key).or_insert_with_key(|key| {
                added_bytes += counted(ARC_BYTES + key.len()) + PLACE_BYTES;
                writer
            });
            *known = writer.filter(|_| *known == writer);
        }
        collected.charge.add(added_bytes);
        if let Some(receipt) = receipt
            && !collected.receipts.last().is_some_and(|last| Arc::ptr_eq(last, &receipt))
        {
            collected.receipts.push(receipt);
        }
        drop(collected);
        if is_first && thread != BACKGROUND_INDEX {
            mailboxes.post(thread, IoThreadMessage::Broadcast);
        }
    }
}

impl ClientTracking {
    /// Batches this background thread's BCAST invalidations until the result is dropped, then sends one message per
    /// prefix.
    pub fn begin_broadcast_batch<'a>(&'a self, mailboxes: &'a Mailboxes) -> BroadcastBatch<'a> {
        IS_BATCHING.set(true);
        BroadcastBatch { tracking: self, mailboxes }
    }

    /// Sends the pending invalidations of all threads.
    pub(super) fn broadcast_all(&self, mailboxes: &Mailboxes) {
        for thread in 0..=BACKGROUND_INDEX {
            self.broadcast(mailboxes, thread);
        }
    }

    /// Sends the changed keys that a thread has collected to the clients with BCAST.
    pub fn broadcast(&self, mailboxes: &Mailboxes, thread: usize) {
        let PendingBroadcast { keys, receipts, charge: _charge } =
            std::mem::take(&mut *self.broadcasts.collected[thread].lock());
        if keys.is_empty() {
            return;
        }
        let receipts: InvalidationReceipts = Some(receipts.into());
        let prefixes = self.broadcasts.prefixes.read();
        let mut matched = BTreeMap::new();
        matched.extend(keys.keys().flat_map(|key| prefixes_of(&prefixes, key)));
        for (prefix, listeners) in matched {
            let from_prefix = keys.range::<[u8], _>((Included(prefix), Unbounded));
            let changed = from_prefix.take_while(|(key, _)| key.starts_with(prefix));
            let Some(all) = message(changed.clone().map(|(key, _)| key), &receipts) else { continue };
            for &BroadcastClient { client, thread, no_loop } in listeners {
                let invalidation = if no_loop {
                    let of_others = changed.clone().filter(|(_, writer)| **writer != Some(client));
                    message(of_others.map(|(key, _)| key), &receipts)
                } else {
                    Some(all.clone())
                };
                if let Some(invalidation) = invalidation {
                    mailboxes.post(thread, IoThreadMessage::Invalidate { client, invalidation });
                }
            }
        }
    }
}

/// Returns the entries of `prefixes` with which `key` starts, longest first.
fn prefixes_of<'a, T>(
    prefixes: &'a BTreeMap<Box<[u8]>, T>,
    key: &[u8],
) -> impl Iterator<Item = (&'a [u8], &'a T)> {
    let mut longest = Some(key);
    std::iter::from_fn(move || {
        loop {
            let start = longest?;
            let (candidate, value) = prefixes.range::<[u8], _>((Unbounded, Included(start))).next_back()?;
            let common = candidate.iter().zip(start).take_while(|(a, b)| a == b).count();
            if common == candidate.len() {
                longest = candidate.len().checked_sub(1).map(|len| &start[..len]);
                return Some((&**candidate, value));
            }
            // A longer prefix of the key would sort after the candidate.
            longest = Some(&start[..common]);
        }
    })
}

/// Builds an invalidation message for `keys`. Returns `None` if there are no keys.
fn message<'a>(
    keys: impl Iterator<Item = &'a Arc<[u8]>>,
    receipts: &InvalidationReceipts,
) -> Option<InvalidationMessage> {
    let keys: Vec<Arc<[u8]>> = keys.cloned().collect();
    let encoded = (!keys.is_empty()).then(|| array(keys.iter().map(|key| &**key)))?;
    Some(InvalidationMessage::new(Some(encoded), Some(Arc::new(keys)), receipts.clone()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_prefixes_of_a_key_are_found() {
        let mut rng = fastrand::Rng::with_seed(1);
        let mut text = || Box::from_iter((0..rng.usize(..7)).map(|_| rng.u8(..3)));
        for count in 0..200 {
            let prefixes = BTreeMap::from_iter((0..count).map(|_| (text(), ())));
            for key in (0..20).map(|_| text()) {
                let expected =
                    prefixes.keys().rev().map(|prefix| &**prefix).filter(|prefix| key.starts_with(prefix));
                assert!(
                    prefixes_of(&prefixes, &key).map(|(prefix, ())| prefix).eq(expected),
                    "{key:?} in {prefixes:?}"
                );
            }
        }
    }
}
