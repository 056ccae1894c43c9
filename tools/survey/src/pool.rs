//! The threads that ask nodes.
//!
//! All surveys of a process share them, and they never end. So the limit holds however many users watch a dashboard, and
//! a server's allocator, which has a counter for each thread that has ever run, gets no new ones all the time.

use super::probe::{Probe, Query, Sample};
use crate::clock::Stopwatch;
use client::ClientError;
use std::collections::VecDeque;
use std::sync::mpsc::{self, Receiver, Sender};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// The threads for nodes that answer at once. Each stalled query adds one, because it may last until its timeout.
const THREADS: usize = 8;
const THREADS_MAX: usize = 128;

/// A query that takes longer is stalled.
pub(crate) const STALLED_MS: u64 = 50;

pub(crate) type Finished = (Box<Probe>, Result<Sample, ClientError>);

struct Job {
    probe: Box<Probe>,
    query: Query,
    sender: Arc<Sender<Finished>>,
}

struct Shared {
    jobs: VecDeque<Job>,
    /// For each thread, since when it runs its job.
    threads: Vec<Option<Stopwatch>>,
}

static SHARED: Mutex<Shared> = Mutex::new(Shared { jobs: VecDeque::new(), threads: Vec::new() });
static HAS_JOBS: Condvar = Condvar::new();

/// The access of one survey to the threads.
pub(crate) struct Pool {
    sender: Arc<Sender<Finished>>,
    receiver: Receiver<Finished>,
}

impl Pool {
    pub(crate) fn new() -> Pool {
        let (sender, receiver) = mpsc::channel();
        Pool { sender: Arc::new(sender), receiver }
    }

    pub(crate) fn push(&self, probe: Box<Probe>, query: Query, is_urgent: bool) {
        let job = Job { probe, query, sender: Arc::clone(&self.sender) };
        let jobs = &mut lock().jobs;
        if is_urgent {
            jobs.push_front(job)
        } else {
            jobs.push_back(job)
        }
        HAS_JOBS.notify_one();
    }

    /// Starts threads for the queries that would have to wait.
    pub(crate) fn grow(&self) {
        let mut shared = lock();
        let busy = || shared.threads.iter().flatten();
        let stalled = busy().filter(|since| since.elapsed_ms() >= STALLED_MS).count();
        let wanted = (busy().count() + shared.jobs.len()).min(THREADS + stalled).min(THREADS_MAX);
        for index in shared.threads.len()..wanted {
            // If the system has no thread, the queries wait for those that exist.
            if std::thread::Builder::new().name("survey".into()).spawn(move || work(index)).is_err() {
                return;
            }
            shared.threads.push(None);
        }
    }

    /// Returns the next query that has ended.
    pub(crate) fn finished(&self, wait: Duration) -> Option<Finished> {
        self.receiver.recv_timeout(wait).ok()
    }
}

impl Drop for Pool {
    /// Does not wait for the queries that have begun.
    fn drop(&mut self) {
        lock().jobs.retain(|job| !Arc::ptr_eq(&job.sender, &self.sender));
    }
}

fn work(index: usize) {
    loop {
        let mut shared = lock();
        shared.threads[index] = None;
        shared = HAS_JOBS
            .wait_while(shared, |shared| shared.jobs.is_empty())
            .unwrap_or_else(PoisonError::into_inner);
        let Some(Job { mut probe, query, sender }) = shared.jobs.pop_front() else { continue };
        shared.threads[index] = Some(Stopwatch::start());
        drop(shared);
        let outcome = probe.ask(&query);
        // This fails if the survey has ended.
        let _ = sender.send((probe, outcome));
    }
}

fn lock() -> MutexGuard<'static, Shared> {
    SHARED.lock().unwrap_or_else(PoisonError::into_inner)
}
