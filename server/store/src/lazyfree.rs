//! The `lazyfree` thread, which frees large values in the background, and returns free memory to the operating system.

use keyspace::table::Table;
use keyspace::{Entry, Keyspace, SharedObject};
use os::memory;
use os::work_memory::QUEUED;
use parking_lot::Mutex;
use session::{IoThreadMessage, Mailboxes};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::mpsc::{SendError, Sender, channel};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// Values whose free effort (roughly, their number of allocations) exceeds this are freed in the background.
const MAX_FOREGROUND_EFFORT: usize = 64;
/// Even FLUSHDB ASYNC frees a database in the foreground if it has at most that effort, and this size. Waking the thread
/// would take longer.
const MAX_FOREGROUND_BYTES: usize = 64 << 10;
/// Databases whose total free effort exceeds this are freed in the background.
const MAX_DATABASE_EFFORT: usize = 10_000;

/// How much used memory may grow while frees are queued, before callers must free their values themselves.
const MAX_GROWTH_BYTES: u64 = 32 << 20;

/// Tracks the values and databases queued for the `lazyfree` thread.
static BACKLOG: Mutex<LazyFreeBackpressure> =
    Mutex::new(LazyFreeBackpressure { effort: 0, first_used_bytes: 0 });

/// Backpressure for the `lazyfree` queue. Deletions alone do not increase memory usage, so any number may be queued.
/// But clients that also create values can outpace the thread, so the queue refuses work once usage has grown by
/// `MAX_GROWTH_BYTES`.
struct LazyFreeBackpressure {
    /// The total free effort of the queued jobs.
    effort: usize,
    /// The used memory when the backlog began.
    first_used_bytes: u64,
}

impl LazyFreeBackpressure {
    /// Adds `effort` to the backlog, or returns false if the caller must free the value itself. A value whose effort
    /// exceeds the whole backlog's is always accepted.
    fn admit(&mut self, effort: usize, used_bytes: u64) -> bool {
        if self.effort == 0 {
            self.first_used_bytes = used_bytes;
        }
        let is_admitted = effort > self.effort || used_bytes <= self.first_used_bytes + MAX_GROWTH_BYTES;
        self.effort += if is_admitted { effort } else { 0 };
        is_admitted
    }
}

/// Like [`send`], but runs `free` on the calling thread if the `lazyfree` thread is falling behind.
fn send_or_free(objects: usize, effort: usize, free: impl FnOnce() + Send + 'static) {
    if !BACKLOG.lock().admit(effort, memory::used_bytes()) {
        return free();
    }
    send(objects, move || {
        free();
        BACKLOG.lock().effort -= effort;
    });
}

/// Work for the thread, and the number of objects that it frees, as INFO counts them.
type LazyFreeJob = (Box<dyn FnOnce() + Send>, usize);

/// Objects sent to the thread and not freed yet.
static PENDING: AtomicUsize = AtomicUsize::new(0);
static FREED: AtomicU64 = AtomicU64::new(0);

/// Databases sent to the thread and not freed yet.
static DATABASES: AtomicUsize = AtomicUsize::new(0);

/// A *purge*, which returns free memory to the operating system, is running or scheduled.
static IS_PURGING: AtomicBool = AtomicBool::new(false);

/// Whether a flushed database is still being freed.
pub(crate) fn is_flushing() -> bool {
    DATABASES.load(Ordering::Relaxed) > 0
}

/// Returns `lazyfree_pending_objects` of INFO.
pub fn pending_objects() -> usize {
    PENDING.load(Ordering::Relaxed)
}

/// Returns `lazyfreed_objects` of INFO.
pub fn freed_objects() -> u64 {
    FREED.load(Ordering::Relaxed)
}

/// Returns the command that propagates a deletion to the AOF and replicas: UNLINK or DEL. `lazy` is the value of the
/// applicable `lazyfree-lazy-*` directive.
pub fn deletion(lazy: bool) -> &'static [u8] {
    if lazy { b"UNLINK" } else { b"DEL" }
}

/// Resets `lazyfreed_objects`.
pub fn reset() {
    FREED.store(0, Ordering::Relaxed);
}

/// Frees an entry; a large value is freed in the background.
pub fn drop_entry(entry: Entry) {
    if let Some(object) = entry.into_object() {
        drop_object(object);
    }
}

/// Frees an object; a large one is freed in the background.
pub fn drop_object(object: SharedObject) {
    // Make this thread's next command read the clock instead of reusing the cached time, because freeing can be slow: a
    // long string is freed inline, and the `lazyfree` thread may preempt the calling thread.
    os::clock::note_wait();
    let effort = object.free_effort();
    if effort > MAX_FOREGROUND_EFFORT {
        // Exclude the queued object from the usage that counts toward `maxmemory`. If a snapshot shares the object,
        // charge nothing here, because the snapshot accounts for its memory.
        let charge = QUEUED.charge(if object.is_unique() { object.memory_bytes() } else { 0 });
        send_or_free(1, effort, move || drop((object, charge)));
    }
}

/// Frees a database's tables, in the background if the database is large.
pub fn drop_tables(tables: Vec<Table<Entry>>) {
    if !is_within(&tables, MAX_DATABASE_EFFORT, free_effort) {
        drop_tables_in_background(tables);
    }
}

/// Frees a database's tables, in the background unless the database is tiny. INFO counts the keys in either case.
pub fn drop_tables_in_background(tables: Vec<Table<Entry>>) {
    if tables.is_empty() {
        return;
    }
    let keys = tables.iter().map(Table::len).sum();
    if is_within(&tables, MAX_FOREGROUND_EFFORT, free_effort)
        && is_within(&tables, MAX_FOREGROUND_BYTES, Entry::memory_bytes)
    {
        FREED.fetch_add(keys as u64, Ordering::Relaxed);
        return;
    }
    DATABASES.fetch_add(1, Ordering::Relaxed);
    send_or_free(keys, keys.max(MAX_DATABASE_EFFORT), move || {
        tables.into_iter().for_each(Table::free);
        DATABASES.fetch_sub(1, Ordering::Relaxed);
    });
}

fn free_effort(entry: &Entry) -> usize {
    entry.object_arc().map_or(1, |object| object.free_effort())
}

/// Whether the entries' total `cost` is at most `limit`. Requires: each entry costs at least 1.
fn is_within(tables: &[Table<Entry>], limit: usize, cost: impl Fn(&Entry) -> usize) -> bool {
    let mut total = 0;
    tables.iter().map(Table::len).sum::<usize>() <= limit
        && tables.iter().flat_map(Table::iter).all(|entry| {
            total += cost(entry);
            total <= limit
        })
}

/// Frees the keys of a dataset that is being replaced, in the background. They do not count as objects in INFO.
pub(crate) fn drop_old_tables(tables: Vec<Table<Entry>>) {
    if !tables.is_empty() {
        send(0, move || tables.into_iter().for_each(Table::free));
    }
}

/// Frees the label index of a database that is about to be flushed, in the background.
pub(crate) fn drop_labels(db: &keyspace::Db) {
    if let Some(index) = db.take_labels() {
        send(0, move || drop(index));
    }
}

/// Frees a keyspace that was replaced, in the background.
pub fn drop_keyspace(keyspace: Keyspace) {
    send(0, move || drop(keyspace));
}

/// Closes deleted files in the background, because closing them frees their disk blocks, which can be slow.
pub fn close_files(files: Vec<std::fs::File>) {
    send(0, move || drop(files));
}

/// Frees a search index in the background.
pub(crate) fn drop_index(index: impl Send + 'static, bytes: usize) {
    let charge = QUEUED.charge(bytes);
    send(0, move || drop((index, charge)));
}

/// Whether a [`purge`] is in progress.
pub fn is_purging() -> bool {
    IS_PURGING.load(Ordering::Relaxed)
}

/// Returns free memory to the operating system in the background.
pub fn purge(mailboxes: &Mailboxes) {
    if !IS_PURGING.swap(true, Ordering::Relaxed) {
        let purge = Arc::new(PurgeOnDrop);
        mailboxes.post_all(|| IoThreadMessage::ReleaseMemory(purge.clone()));
    }
}

/// Waits until everything queued so far has been freed, and returns that memory to the operating system. Until then,
/// the pages belong to the IO threads' heaps, so the calling thread cannot reuse them.
///
/// Requires: the caller does not have exclusive access. That stops the IO threads, each of which must release its own
/// free pages.
pub fn finish_and_purge(mailboxes: &Mailboxes) {
    /// How long to wait for the IO threads, one of which may be in DEBUG SLEEP or stopped for a shutdown.
    const MAIL_TIMEOUT: Duration = Duration::from_secs(1);
    // Nothing is sent on these channels. Each wait ends when its sender is dropped.
    let (sender, freed) = channel::<()>();
    send(0, move || drop(sender));
    let _ = freed.recv();
    let (sender, released) = channel::<()>();
    let sender = Arc::new(sender);
    mailboxes.post_all(|| IoThreadMessage::ReleaseMemory(sender.clone()));
    drop(sender);
    let _ = released.recv_timeout(MAIL_TIMEOUT);
    memory::purge();
}

/// Starts a purge when dropped. Each IO thread holds a reference until it has released its free pages, so the purge
/// follows the last of them.
struct PurgeOnDrop;

impl Drop for PurgeOnDrop {
    fn drop(&mut self) {
        send(0, || {
            memory::purge();
            IS_PURGING.store(false, Ordering::Relaxed);
        });
    }
}

/// Queues `free` to run on the `lazyfree` thread after all earlier jobs.
fn send(objects: usize, free: impl FnOnce() + Send + 'static) {
    static HELPER: OnceLock<Option<Sender<LazyFreeJob>>> = OnceLock::new();
    // If the `lazyfree` thread could not be started, free on the calling thread.
    let Some(helper) = HELPER.get_or_init(start) else { return free() };
    PENDING.fetch_add(objects, Ordering::Relaxed);
    if let Err(SendError((free, _))) = helper.send((Box::new(free), objects)) {
        PENDING.fetch_sub(objects, Ordering::Relaxed);
        free();
    }
}

fn start() -> Option<Sender<LazyFreeJob>> {
    let (sender, receiver) = channel::<LazyFreeJob>();
    let work = move || {
        for (free, objects) in receiver {
            free();
            PENDING.fetch_sub(objects, Ordering::Relaxed);
            FREED.fetch_add(objects as u64, Ordering::Relaxed);
        }
    };
    std::thread::Builder::new().name("lazyfree".into()).spawn(work).ok()?;
    Some(sender)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_backlog_that_lets_memory_grow_is_left_to_its_producers() {
        let (mut backlog, used_bytes) = (LazyFreeBackpressure { effort: 0, first_used_bytes: 0 }, 1 << 30);
        assert!((0..1000).all(|_| backlog.admit(1000, used_bytes)));
        assert!(backlog.admit(1000, used_bytes + MAX_GROWTH_BYTES));
        assert!(!backlog.admit(1000, used_bytes + MAX_GROWTH_BYTES + 1));
        assert!(backlog.admit(5_000_000, 2 * used_bytes), "a value that is larger than the backlog");
        backlog.effort = 0;
        assert!((0..2).all(|_| backlog.admit(1000, 2 * used_bytes)));
    }
}
