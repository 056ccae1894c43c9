//! The gate: while a thread has exclusive access, no other thread may work on the keyspace.

use balas_models::gate::IoThreadGate;
use balas_models::sync::{Arc, AtomicU64, Condvar, LockTimeout, Mutex, Ordering::Relaxed, with_lock_timeout};
use balas_models::{Seen, check};
use loom::thread;

/// A keyspace that only the gate protects. With relaxed atomics, a thread sees the changes of others only because of
/// the gate.
#[derive(Default)]
struct Slots {
    working_threads: AtomicU64,
    writes: AtomicU64,
}

impl Slots {
    fn work(&self) {
        self.working_threads.fetch_add(1, Relaxed);
        self.writes.fetch_add(1, Relaxed);
        self.working_threads.fetch_sub(1, Relaxed);
    }

    /// Asserts that no other thread works. Returns the number of writes so far.
    fn assert_exclusive(&self) -> u64 {
        assert_eq!(self.working_threads.load(Relaxed), 0, "another thread is working");
        let writes = self.writes.load(Relaxed);
        // Lets other threads run, which would be an error now.
        thread::yield_now();
        assert_eq!(self.working_threads.load(Relaxed), 0, "another thread has started to work");
        assert_eq!(self.writes.load(Relaxed), writes, "another thread has written");
        writes
    }
}

struct Node {
    /// Each thread counts its batches.
    gate: IoThreadGate<u64>,
    slots: Slots,
}

impl Node {
    fn new(threads: usize) -> Arc<Node> {
        Arc::new(Node { gate: IoThreadGate::new(threads), slots: Slots::default() })
    }

    fn batch(&self, thread: usize) {
        let mut cell = self.gate.enter(thread);
        self.slots.work();
        *cell += 1;
    }

    /// Takes exclusive access and checks it. Returns the number of writes so far.
    fn check_exclusive(&self) -> u64 {
        let exclusive = self.gate.enter_exclusive();
        let writes = self.slots.assert_exclusive();
        assert_eq!(exclusive.threads.iter().map(|batches| **batches).sum::<u64>(), writes);
        writes
    }
}

/// Runs `f` in a new thread.
fn start(node: &Arc<Node>, f: impl FnOnce(&Node) + 'static) -> thread::JoinHandle<()> {
    let node = node.clone();
    thread::spawn(move || f(&node))
}

fn join(threads: impl IntoIterator<Item = thread::JoinHandle<()>>) {
    threads.into_iter().for_each(|thread| thread.join().expect("loom reports panics"));
}

/// Checks a model with both behaviours of a lock that may time out.
fn check_with_all_timeouts(model: impl Fn() + Clone + Send + Sync + 'static) {
    for timeout in [LockTimeout::Never, LockTimeout::AtOnce] {
        println!("{timeout:?}:");
        with_lock_timeout(timeout, || check(model.clone()));
    }
}

#[test]
fn io_threads_do_not_work_while_another_thread_has_exclusive_access() {
    let (before, between, after) = (Seen::default(), Seen::default(), Seen::default());
    let seen = (before.clone(), between.clone(), after.clone());
    check_with_all_timeouts(move || {
        let node = Node::new(2);
        let others =
            [start(&node, |node| (0..2).for_each(|_| node.batch(0))), start(&node, |node| node.batch(1))];
        match node.check_exclusive() {
            0 => seen.0.note(),
            3 => seen.2.note(),
            _ => seen.1.note(),
        }
        join(others);
        assert_eq!(node.check_exclusive(), 3);
    });
    assert!(before.has_happened() && between.has_happened() && after.has_happened());
}

#[test]
fn only_one_thread_at_a_time_has_exclusive_access() {
    check_with_all_timeouts(|| {
        let node = Node::new(2);
        // A command that needs exclusive access releases its thread's cell first, and takes it again afterwards.
        let command = |node: &Node, thread| {
            node.batch(thread);
            {
                let _exclusive = node.gate.enter_exclusive();
                node.slots.assert_exclusive();
                node.slots.work();
            }
            node.batch(thread);
        };
        let other = start(&node, move |node| command(node, 0));
        command(&node, 1);
        join([other]);
        assert_eq!(node.slots.assert_exclusive(), 6);
    });
}

#[test]
fn background_work_does_not_run_while_a_thread_has_exclusive_access() {
    check_with_all_timeouts(|| {
        let node = Node::new(1);
        let background = start(&node, |node| {
            let _background = node.gate.enter_background();
            node.slots.work();
        });
        let batch = start(&node, |node| node.batch(0));
        {
            let _exclusive = node.gate.enter_exclusive();
            node.slots.assert_exclusive();
        }
        join([background, batch]);
        assert_eq!(node.slots.assert_exclusive(), 2);
    });
}

/// The script of one thread ends only after another thread has served a client.
#[test]
fn a_thread_that_waits_for_exclusive_access_does_not_block_the_others() {
    let (refused, granted) = (Seen::default(), Seen::default());
    let seen = (refused.clone(), granted.clone());
    with_lock_timeout(LockTimeout::AtOnce, || {
        check(move || {
            let node = Node::new(2);
            let served = Arc::new((Mutex::new(false), Condvar::new()));
            let waits_for = served.clone();
            let script = start(&node, move |node| {
                let _cell = node.gate.enter(1);
                let mut served = waits_for.0.lock();
                while !*served {
                    waits_for.1.wait(&mut served);
                }
            });
            let client = start(&node, move |node| {
                node.batch(0);
                *served.0.lock() = true;
                served.1.notify_all();
            });
            match node.gate.try_enter_exclusive() {
                None => seen.0.note(),
                Some(_) => seen.1.note(),
            }
            assert!(node.check_exclusive() <= 1);
            join([script, client]);
        });
    });
    assert!(refused.has_happened() && granted.has_happened());
}

#[test]
fn a_parked_thread_does_not_work_before_the_exclusive_access_that_wakes_it_has_ended() {
    let (parked, in_use) = (Seen::default(), Seen::default());
    let seen = (parked.clone(), in_use.clone());
    check_with_all_timeouts(move || {
        let node = Arc::new(Node { gate: IoThreadGate::with_room(1, 2), slots: Slots::default() });
        let second = start(&node, |node| {
            let mut cell = node.gate.enter(1);
            if node.gate.threads() > 1 {
                node.slots.work();
                *cell += 1;
            }
        });
        {
            let mut exclusive = node.gate.enter_exclusive();
            node.gate.set_threads(&mut exclusive, 2);
            assert_eq!(node.slots.assert_exclusive(), 0);
        }
        join([second]);
        if node.check_exclusive() == 0 { seen.0.note() } else { seen.1.note() }
    });
    assert!(parked.has_happened() && in_use.has_happened());
}
