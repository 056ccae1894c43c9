//! One thread of a test, with its share of the clients.
//!
//! Each loop iteration reads all available replies before it sends new batches, so that sending does not inflate other
//! clients' latency.

use crate::clock;
use crate::connection::{BatchResult, Connection, ReadyReason};
use crate::error::Error;
use crate::latency::LatencyHistogram;
use crate::load::{RequestRange, Workload};
use crate::node::TargetNode;
use crate::output;
use crate::topology::{Master, SharedMasterList, Topology};
use fastrand::Rng;
use mio::{Events, Poll, Token};
use protocol::tags::{self, PaddedHashTag};
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::{Duration, Instant};

const READ_BYTES: usize = 64 << 10;
const EVENTS_PER_POLL: usize = 1024;
/// The maximum number of concurrent connection attempts per thread, to avoid overflowing the server's listen backlog.
const CONCURRENT_CONNECTS: usize = 64;
/// The delay before retrying while the cluster is down.
const CLUSTER_DOWN_PAUSE: Duration = Duration::from_secs(1);
/// The delay that lets a migration progress when all of a thread's requests are refused.
const MIGRATION_PAUSE: Duration = Duration::from_millis(10);

/// How often a rate-limited thread checks whether the test has ended.
const DELAY_MAX: Duration = Duration::from_millis(20);

/// The clients assigned to a thread, by index: `first`, `first + step` and so on.
#[derive(Clone, Copy)]
pub(crate) struct ClientAssignment {
    pub first: usize,
    pub step: usize,
}

pub(crate) struct Worker<'a> {
    load: &'a Workload,
    topology: &'a Topology,
    /// The masters as of the start of this loop iteration.
    masters: SharedMasterList,
    share: ClientAssignment,
    poll: Poll,
    events: Events,
    read_buffer: Vec<u8>,
    /// The connections, indexed by poll token.
    connections: Vec<Connection<'a>>,
    /// The indexes of the connections that are ready to send a batch.
    ready: Vec<usize>,
    /// How long the next batch must wait because of `--rps`.
    delay: Option<Duration>,
    /// The number of batches awaiting replies.
    in_flight: usize,
    /// Requests to resend after a redirect or another retryable cluster error.
    retries: Vec<RequestRange>,
    /// A retryable error from this loop iteration, and the node that sent it.
    refusal: Option<(Arc<TargetNode>, Vec<u8>)>,
    /// The time of the first refusal after the last success.
    refused_since: Option<Instant>,
    slot_rng: Rng,
    latencies: LatencyHistogram,
}

impl<'a> Worker<'a> {
    pub(crate) fn new(
        load: &'a Workload,
        topology: &'a Topology,
        share: ClientAssignment,
    ) -> Result<Worker<'a>, Error> {
        Ok(Worker {
            load,
            topology,
            masters: topology.masters(),
            share,
            poll: Poll::new().map_err(Error::System)?,
            events: Events::with_capacity(EVENTS_PER_POLL),
            read_buffer: vec![0; READ_BYTES],
            connections: Vec::new(),
            ready: Vec::new(),
            delay: None,
            in_flight: 0,
            retries: Vec::new(),
            refusal: None,
            refused_since: None,
            slot_rng: load.rng(share.first as u64).fork(),
            latencies: LatencyHistogram::new(load.options.precision),
        })
    }

    /// Opens this thread's connections, and waits until they are ready. Returns how many were opened.
    pub(crate) fn connect(&mut self) -> Result<usize, Error> {
        let count = (self.load.options.clients - self.share.first).div_ceil(self.share.step);
        while self.ready.len() < count {
            while self.connections.len() < count.min(self.ready.len() + CONCURRENT_CONNECTS) {
                self.connections.push(self.open(self.connections.len())?);
            }
            self.receive()?;
        }
        Ok(count)
    }

    /// Keeps the connections open and idle until one fails, and returns its error.
    pub(crate) fn idle(&mut self) -> Error {
        loop {
            if let Err(error) = self.receive() {
                return error;
            }
        }
    }

    /// Sends batches until none are left and this thread has received all its replies.
    pub(crate) fn run(&mut self) -> Result<(), Error> {
        loop {
            self.follow_cluster()?;
            self.send()?;
            if self.in_flight == 0 && !self.has_work() {
                return Ok(());
            }
            self.receive()?;
        }
    }

    pub(crate) fn into_latencies(self) -> LatencyHistogram {
        self.latencies
    }

    fn has_work(&self) -> bool {
        !self.retries.is_empty() || self.load.has_batches()
    }

    fn master_of(&self, index: usize) -> &Master {
        &self.masters[(self.share.first + index * self.share.step) % self.masters.len()]
    }

    fn open(&self, index: usize) -> Result<Connection<'a>, Error> {
        Connection::open(self.load, self.master_of(index).node.clone(), self.poll.registry(), Token(index))
    }

    /// Sends a batch on each ready connection. Reopens any connection whose master has changed.
    fn send(&mut self) -> Result<(), Error> {
        let mut ready = std::mem::take(&mut self.ready);
        let mut served = 0;
        self.delay = None;
        for &index in &ready {
            if !Arc::ptr_eq(self.connections[index].node(), &self.master_of(index).node) {
                self.connections[index] = self.open(index)?;
            } else if let Some(delay) = self.wait_for_turn() {
                self.delay = Some(delay);
                break;
            } else if let Some(batch) = self.retries.pop().or_else(|| self.load.take_batch()) {
                let tag = self.random_tag(index);
                self.connections[index].send(batch, tag)?;
                self.in_flight += 1;
            } else {
                self.connections[index].retire();
            }
            served += 1;
        }
        ready.drain(..served);
        self.ready = ready;
        Ok(())
    }

    /// Applies the rate limit. Returns how long to wait, or `None` if a batch may be sent now.
    fn wait_for_turn(&self) -> Option<Duration> {
        let pace = self.load.pace.as_ref().filter(|_| self.retries.is_empty() && self.load.has_batches())?;
        pace.take_turn().err().map(|delay| delay.min(DELAY_MAX))
    }

    fn random_tag(&mut self, index: usize) -> PaddedHashTag {
        if !self.load.template.has_tags() {
            return PaddedHashTag::default();
        }
        let nth = self.slot_rng.usize(..self.master_of(index).slots.len());
        tags::of(self.master_of(index).slots[nth])
    }

    /// Waits for events, and handles them.
    fn receive(&mut self) -> Result<(), Error> {
        match self.poll.poll(&mut self.events, self.delay) {
            Err(error) if error.kind() == ErrorKind::Interrupted => return Ok(()),
            result => result.map_err(Error::System)?,
        }
        let events = std::mem::replace(&mut self.events, Events::with_capacity(0));
        for event in &events {
            let Token(index) = event.token();
            match self.connections[index].handle(event, &mut self.read_buffer)? {
                None => {}
                Some(ReadyReason::Opened) => self.ready.push(index),
                Some(ReadyReason::Answered(answer)) => {
                    self.count(index, answer);
                    if self.load.options.keep_alive {
                        self.ready.push(index);
                    } else if self.has_work() {
                        self.connections[index] = self.open(index)?;
                    } else {
                        self.connections[index].retire();
                    }
                }
            }
        }
        self.events = events;
        Ok(())
    }

    /// Records a batch's successful requests, and queues the refused ones for retry.
    fn count(&mut self, index: usize, BatchResult { mut batch, latency_us, refusal }: BatchResult) {
        self.in_flight -= 1;
        if let Some(refusal) = refusal {
            self.retries.push(batch.end - refusal.requests..batch.end);
            batch.end -= refusal.requests;
            self.refusal = Some((self.connections[index].node().clone(), refusal.text));
        }
        if !batch.is_empty() {
            self.refused_since = None;
            self.load.count(batch.end - batch.start, latency_us);
            // The last batch is always full-sized, so it can go beyond the `-n` total. Leave those extra requests out
            // of the histogram.
            self.latencies
                .record(latency_us, batch.end.min(self.load.options.requests).saturating_sub(batch.start));
        }
    }

    /// Refreshes the slot map after a redirect or another retryable error. Fails if every request has been refused for
    /// longer than `stall_limit`.
    fn follow_cluster(&mut self) -> Result<(), Error> {
        let options = &self.load.options;
        if let Some((node, text)) = self.refusal.take() {
            let now = clock::now();
            let is_down = text.starts_with(b"CLUSTERDOWN");
            let error = Error::Reply(Some(node.endpoint.clone()), text);
            let refused_for = now.duration_since(*self.refused_since.get_or_insert(now));
            if refused_for > options.stall_limit {
                return Err(error);
            }
            if is_down {
                output::complain(format_args!("{error}."));
                clock::sleep(CLUSTER_DOWN_PAUSE);
            } else if !refused_for.is_zero() {
                clock::sleep(MIGRATION_PAUSE);
            }
            if self.topology.refresh(&self.masters, &node, &options.auth)? {
                output::warn("Cluster slots configuration changed, fetching new one...");
            }
        }
        if options.is_cluster {
            self.masters = self.topology.masters();
        }
        Ok(())
    }
}
