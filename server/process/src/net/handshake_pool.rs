//! A thread pool for the cryptography of TLS handshakes. Signing with a large RSA key can take 200 ms, which would
//! otherwise block the acceptor.

use mio::{Registry, Token, Waker};
use std::io;
use std::num::NonZero;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex};

/// The pool has one thread per core, up to this limit.
const THREADS_MAX: usize = 4;

/// Threads that take jobs from one queue, and wake the acceptor for each result.
pub(super) struct HandshakePool<Job, Done> {
    jobs: Sender<Job>,
    results: Receiver<Done>,
}

impl<Job: Send + 'static, Done: Send + 'static> HandshakePool<Job, Done> {
    /// Starts the threads. Each completed job wakes the poller with an event for `token`.
    pub(super) fn start(registry: &Registry, token: Token, work: fn(Job) -> Done) -> io::Result<Self> {
        let (jobs, queue) = channel();
        let (done, results) = channel();
        let queue = Arc::new(Mutex::new(queue));
        let waker = Arc::new(Waker::new(registry, token)?);
        let cores = std::thread::available_parallelism().map_or(1, NonZero::get);
        for _ in 0..cores.min(THREADS_MAX) {
            let queue = queue.clone();
            let done = done.clone();
            let waker = waker.clone();
            std::thread::Builder::new().name("handshake".into()).spawn(move || {
                for job in std::iter::from_fn(|| queue.lock().ok()?.recv().ok()) {
                    if done.send(work(job)).is_ok() {
                        waker.wake().expect("an eventfd can be written");
                    }
                }
            })?;
        }
        Ok(HandshakePool { jobs, results })
    }

    pub(super) fn submit(&self, job: Job) {
        self.jobs.send(job).expect("the threads run as long as the pool exists");
    }

    pub(super) fn next_result(&self) -> Option<Done> {
        self.results.try_recv().ok()
    }
}
