//! Spawns a test's worker threads, and monitors them from the main thread.
//!
//! If a worker fails, the remaining workers are left running, because the process is about to exit.

use crate::clock;
use crate::error::Error;
use crate::latency::LatencyHistogram;
use crate::load::Workload;
use crate::report::{ProgressSample, TestMeasurement};
use crate::topology::Topology;
use crate::worker::{ClientAssignment, Worker};
use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread;
use std::time::{Duration, Instant};

/// The time between two progress lines.
const TICK: Duration = Duration::from_millis(250);

/// A message from a worker to the main thread.
enum WorkerMessage {
    Connected { clients: usize },
    Finished { latencies: LatencyHistogram, at: Instant },
}

pub(crate) struct WorkerPool {
    load: Arc<Workload>,
    topology: Arc<Topology>,
    messages: Receiver<Result<WorkerMessage, Error>>,
    /// One channel per worker, used to tell it to start sending requests.
    starts: Vec<Sender<()>>,
    /// The number of completed requests, and when that number last changed or the servers were last found alive.
    last_progress: (u64, Instant),
}

impl WorkerPool {
    /// Spawns the worker threads, which open their connections and then wait for the start signal.
    pub(crate) fn spawn(load: Workload, topology: Arc<Topology>) -> Result<WorkerPool, Error> {
        let (load, (sender, messages), mut starts) = (Arc::new(load), mpsc::channel(), Vec::new());
        let count = load.options.threads.clamp(1, load.options.clients);
        for first in 0..count {
            let load = load.clone();
            let topology = topology.clone();
            let sender = sender.clone();
            let (start, started) = mpsc::channel();
            let body = move || {
                let worker = Worker::new(&load, &topology, ClientAssignment { first, step: count });
                let result = worker.and_then(|worker| work(worker, load.options.is_idle, &sender, &started));
                // Ignore send errors: the main thread may already have ended the test.
                let _ = sender.send(result);
            };
            thread::Builder::new().name(format!("load-{first}")).spawn(body).map_err(Error::System)?;
            starts.push(start);
        }
        Ok(WorkerPool { load, topology, messages, starts, last_progress: (0, clock::now()) })
    }

    /// Waits until a connection fails. Calls `show` regularly with the number of connections.
    pub(crate) fn idle(self, mut show: impl FnMut(usize) -> Result<(), Error>) -> Result<Infallible, Error> {
        let mut connected = 0;
        loop {
            if let Some(WorkerMessage::Connected { clients }) = self.next_message(TICK)? {
                connected += clients;
            }
            show(connected)?;
        }
    }

    /// Runs the test. Timing starts once all connections are open. Periodically calls `show` with the previous and
    /// current samples.
    pub(crate) fn measure(
        mut self,
        mut show: impl FnMut(ProgressSample, ProgressSample) -> Result<(), Error>,
    ) -> Result<TestMeasurement, Error> {
        self.wait_until_connected()?;
        let mut previous = ProgressSample::default();
        show(previous, previous)?;
        let began = clock::now();
        let mut latencies = LatencyHistogram::new(self.load.options.precision);
        let mut ended = began;
        let mut running = self.starts.len();
        for start in &self.starts {
            // Ignore send errors: a worker that has exited reports its error through `messages`.
            let _ = start.send(());
        }
        while running > 0 {
            let end = self.load.options.duration.filter(|&end| end > previous.elapsed);
            let next_tick = began + (previous.elapsed + TICK).min(end.unwrap_or(Duration::MAX));
            match self.next_message(next_tick.saturating_duration_since(clock::now()))? {
                Some(WorkerMessage::Finished { latencies: part, at }) => {
                    latencies.add(&part);
                    ended = ended.max(at);
                    running -= 1;
                }
                _ => {
                    let current = ProgressSample { elapsed: clock::now() - began, tally: self.load.tally() };
                    if self.load.options.duration.is_some_and(|duration| current.elapsed >= duration) {
                        self.load.stop();
                    }
                    show(std::mem::replace(&mut previous, current), current)?;
                    self.check_progress()?;
                }
            }
        }
        Ok(TestMeasurement { requests: self.load.tally().requests, elapsed: ended - began, latencies })
    }

    fn wait_until_connected(&mut self) -> Result<(), Error> {
        for _ in 0..self.starts.len() {
            while self.next_message(TICK)?.is_none() {
                self.check_progress()?;
            }
        }
        Ok(())
    }

    fn next_message(&self, timeout: Duration) -> Result<Option<WorkerMessage>, Error> {
        match self.messages.recv_timeout(timeout) {
            Ok(message) => message.map(Some),
            Err(RecvTimeoutError::Timeout) => Ok(None),
            Err(RecvTimeoutError::Disconnected) => {
                Err(Error::System(io::Error::other("a thread has failed")))
            }
        }
    }

    /// Fails if no request has finished within `stall_limit` and a server also fails to answer PING. The PING check
    /// lets blocking commands such as BLPOP wait indefinitely.
    fn check_progress(&mut self) -> Result<(), Error> {
        let options = &self.load.options;
        let finished = self.load.tally().requests;
        let (known, since) = self.last_progress;
        if finished == known {
            if clock::now() - since < options.stall_limit {
                return Ok(());
            }
            let masters = self.topology.masters();
            if let Some(silent) = masters.iter().find(|master| master.node.is_silent(&options.auth)) {
                let waited_s = (clock::now() - since).as_secs();
                return Err(Error::Silent { node: silent.node.endpoint.clone(), waited_s });
            }
        }
        self.last_progress = (finished, clock::now());
        Ok(())
    }
}

/// The body of a worker thread. Returns the final message for the main thread, after closing the worker's connections.
fn work(
    mut worker: Worker<'_>,
    is_idle: bool,
    messages: &Sender<Result<WorkerMessage, Error>>,
    started: &Receiver<()>,
) -> Result<WorkerMessage, Error> {
    let _ = messages.send(Ok(WorkerMessage::Connected { clients: worker.connect()? }));
    if is_idle {
        return Err(worker.idle());
    }
    started.recv().map_err(|ended| Error::System(io::Error::other(ended)))?;
    worker.run()?;
    Ok(WorkerMessage::Finished { at: clock::now(), latencies: worker.into_latencies() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::TargetNode;
    use crate::options::BenchmarkOptions;
    use client::{Address, Endpoint};
    use std::io::{BufRead, BufReader, Write};
    use std::net::{Ipv4Addr, TcpListener};

    /// Sends one request to `listener`, with a stall limit that is over at once.
    fn measure(listener: &TcpListener, ping_timeout: Duration) -> Result<TestMeasurement, Error> {
        let endpoint = Endpoint::Tcp(Address::local(listener.local_addr().unwrap().port()));
        let mut options = BenchmarkOptions {
            clients: 1,
            requests: 1,
            stall_limit: Duration::ZERO,
            ..BenchmarkOptions::default()
        };
        options.auth.socket.timeouts.io = Some(ping_timeout);
        let node = TargetNode { endpoint, ip: Some(Ipv4Addr::LOCALHOST.into()), persistence: None };
        let load = Workload::new(Arc::new(options), b"BLPOP list 0\r\n".to_vec(), 0)?;
        WorkerPool::spawn(load, Arc::new(Topology::standalone(node)))?.measure(|_, _| Ok(()))
    }

    #[test]
    fn a_server_that_answers_nothing_ends_the_test() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        assert!(matches!(measure(&listener, Duration::from_millis(50)), Err(Error::Silent { .. })));
    }

    #[test]
    fn a_command_may_block_while_the_server_answers_pings() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let server = listener.try_clone().unwrap();
        thread::spawn(move || {
            let (mut blocked, mut pings) = (None, 0);
            for stream in server.incoming().map(Result::unwrap) {
                let mut lines = BufReader::new(&stream).lines().map(Result::unwrap);
                if lines.find(|line| !line.starts_with(['*', '$'])).is_some_and(|line| line == "PING") {
                    (&stream).write_all(b"+PONG\r\n").unwrap();
                    pings += 1;
                } else {
                    blocked = Some(stream);
                }
                if let Some(mut blocked) = blocked.as_ref().filter(|_| pings >= 2) {
                    let _ = blocked.write_all(b"*-1\r\n");
                }
            }
        });
        assert_eq!(measure(&listener, Duration::from_secs(30)).unwrap().requests, 1);
    }
}
