//! The thread pool on which each `DeploymentSurvey` (a poller for one deployment) queries its nodes.
//!
//! All surveys in a process share the threads, so the thread limit holds for any number of dashboard users.
//!
//! The threads never exit. The dashboard runs inside the server, whose allocator keeps a counter for every thread that
//! has ever run, so repeatedly spawning threads would leak counters.

use super::probe::{NodeQuery, NodeSampler};
use super::sample::NodeSample;
use client::ClientError;
use common::clock::Stopwatch;
use std::collections::VecDeque;
use std::sync::mpsc::{self, Receiver, Sender};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

/// The base number of threads. An extra thread is allowed for each stalled query, which may block until it times out.
const THREADS: usize = 8;
const THREADS_MAX: usize = 128;

/// A query is considered stalled after running for this long.
pub(crate) const STALLED_MS: u64 = 50;

pub(crate) type FinishedQuery = (Box<NodeSampler>, Result<NodeSample, ClientError>);

struct QueryJob {
    probe: Box<NodeSampler>,
    query: NodeQuery,
    sender: Arc<Sender<FinishedQuery>>,
}

struct SharedJobQueue {
    jobs: VecDeque<QueryJob>,
    /// When each thread started its current job, or `None` if it is idle.
    threads: Vec<Option<Stopwatch>>,
}

static SHARED: Mutex<SharedJobQueue> =
    Mutex::new(SharedJobQueue { jobs: VecDeque::new(), threads: Vec::new() });
static HAS_JOBS: Condvar = Condvar::new();
static PREPARE_THREAD: OnceLock<fn()> = OnceLock::new();

/// Sets a function that each thread of the pool calls before its first query. Only the first call has an effect.
pub fn on_thread_start(prepare: fn()) {
    PREPARE_THREAD.get_or_init(|| prepare);
}

/// One survey's handle to the shared thread pool.
pub(crate) struct QueryPoolHandle {
    sender: Arc<Sender<FinishedQuery>>,
    receiver: Receiver<FinishedQuery>,
}

impl QueryPoolHandle {
    pub(crate) fn new() -> QueryPoolHandle {
        let (sender, receiver) = mpsc::channel();
        QueryPoolHandle { sender: Arc::new(sender), receiver }
    }

    pub(crate) fn push(&self, probe: Box<NodeSampler>, query: NodeQuery, is_urgent: bool) {
        let job = QueryJob { probe, query, sender: Arc::clone(&self.sender) };
        let jobs = &mut lock().jobs;
        if is_urgent {
            jobs.push_front(job)
        } else {
            jobs.push_back(job)
        }
        HAS_JOBS.notify_one();
    }

    /// Spawns threads for queued queries, up to the thread limit.
    pub(crate) fn grow(&self) {
        let mut shared = lock();
        let busy = || shared.threads.iter().flatten();
        let stalled = busy().filter(|since| since.elapsed_ms() >= STALLED_MS).count();
        let wanted = (busy().count() + shared.jobs.len()).min(THREADS + stalled).min(THREADS_MAX);
        for index in shared.threads.len()..wanted {
            // If spawning fails, queries wait for the existing threads.
            if std::thread::Builder::new().name("survey".into()).spawn(move || work(index)).is_err() {
                return;
            }
            shared.threads.push(None);
        }
    }

    /// Returns the next completed query, blocking for at most `wait`.
    pub(crate) fn finished(&self, wait: Duration) -> Option<FinishedQuery> {
        self.receiver.recv_timeout(wait).ok()
    }
}

impl Drop for QueryPoolHandle {
    /// Cancels this survey's queued queries, without waiting for running ones.
    fn drop(&mut self) {
        lock().jobs.retain(|job| !Arc::ptr_eq(&job.sender, &self.sender));
    }
}

fn work(index: usize) {
    PREPARE_THREAD.get().inspect(|prepare| prepare());
    loop {
        let mut shared = lock();
        shared.threads[index] = None;
        shared = HAS_JOBS
            .wait_while(shared, |shared| shared.jobs.is_empty())
            .unwrap_or_else(PoisonError::into_inner);
        let Some(QueryJob { mut probe, query, sender }) = shared.jobs.pop_front() else { continue };
        shared.threads[index] = Some(Stopwatch::start());
        drop(shared);
        let outcome = probe.ask(&query);
        // Ignore send errors: the survey may have been dropped.
        let _ = sender.send((probe, outcome));
    }
}

fn lock() -> MutexGuard<'static, SharedJobQueue> {
    SHARED.lock().unwrap_or_else(PoisonError::into_inner)
}
