//! State shared by a test's threads: the requests to send, and counters of sent and completed requests.

use crate::error::Error;
use crate::options::BenchmarkOptions;
use crate::pace::RateLimiter;
use crate::template::{RandIntSource, RequestTemplate};
use fastrand::Rng;
use protocol::reply::write_command;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// The memory limit for all clients' batches combined.
const MAX_BATCHES_GIB: usize = 16;

/// The sequence numbers of the requests in one pipeline.
pub(crate) type RequestRange = Range<u64>;

pub(crate) struct Workload {
    pub options: Arc<BenchmarkOptions>,
    pub template: RequestTemplate,
    /// One copy of the request for each position in the pipeline.
    pub batch_bytes: Vec<u8>,
    pub setup: SetupCommands,
    pub pace: Option<RateLimiter>,
    seed: u64,
    issued: AtomicU64,
    finished: AtomicU64,
    latency_sum_us: AtomicU64,
}

/// The requests that have succeeded so far.
#[derive(Clone, Copy, Default)]
pub(crate) struct RequestTotals {
    pub requests: u64,
    pub latency_sum_us: u64,
}

impl Workload {
    pub(crate) fn new(
        options: Arc<BenchmarkOptions>,
        request: Vec<u8>,
        seed: u64,
    ) -> Result<Workload, Error> {
        let template = RequestTemplate::new(request, options.keyspace, options.is_cluster);
        // A batch without placeholders never changes, so all clients share one copy.
        let copies = if template.has_placeholders() { options.clients } else { 1 };
        if template.request().len().saturating_mul(options.pipeline).saturating_mul(copies)
            > MAX_BATCHES_GIB << 30
        {
            return Err(Error::TooLarge { limit_gib: MAX_BATCHES_GIB });
        }
        Ok(Workload {
            batch_bytes: template.request().repeat(options.pipeline),
            setup: SetupCommands::of(&options),
            pace: options.requests_per_s.map(|rate| RateLimiter::new(rate, options.pipeline as u64)),
            options,
            template,
            seed,
            issued: AtomicU64::new(0),
            finished: AtomicU64::new(0),
            latency_sum_us: AtomicU64::new(0),
        })
    }

    /// Claims the next batch. The last batch is also full-sized, even if that exceeds the requested total.
    pub(crate) fn take_batch(&self) -> Option<RequestRange> {
        let len = self.options.pipeline as u64;
        let first = self.issued.fetch_add(len, Relaxed);
        (first < self.options.requests).then(|| first..first + len)
    }

    pub(crate) fn has_batches(&self) -> bool {
        self.issued.load(Relaxed) < self.options.requests
    }

    /// Stops handing out batches, so that the test ends when those in flight complete.
    pub(crate) fn stop(&self) {
        self.issued.fetch_max(self.options.requests, Relaxed);
    }

    /// Returns the values of `__rand_int__` for the batch that begins with request `number`.
    pub(crate) fn numbers(&self, number: u64) -> RandIntSource {
        if self.options.is_sequential {
            RandIntSource::Sequential(number.wrapping_mul(self.template.numbers_per_request()))
        } else {
            RandIntSource::Random(self.rng(number))
        }
    }

    /// Returns the random number generator for the batch that begins with request `number`. It does not depend on which
    /// thread sends the batch, so the same seed always produces the same keys.
    pub(crate) fn rng(&self, number: u64) -> Rng {
        // Spread the seeds by multiplying by the golden ratio constant, because nearby seeds produce similar sequences.
        Rng::with_seed(self.seed.wrapping_add(number.wrapping_mul(0x9e37_79b9_7f4a_7c15)))
    }

    pub(crate) fn count(&self, requests: u64, latency_us: u64) {
        self.finished.fetch_add(requests, Relaxed);
        self.latency_sum_us.fetch_add(requests.wrapping_mul(latency_us), Relaxed);
    }

    pub(crate) fn tally(&self) -> RequestTotals {
        RequestTotals {
            requests: self.finished.load(Relaxed),
            latency_sum_us: self.latency_sum_us.load(Relaxed),
        }
    }
}

/// The commands sent on each new connection, such as AUTH and SELECT.
#[derive(Default)]
pub(crate) struct SetupCommands {
    pub bytes: Vec<u8>,
    pub commands: u64,
}

impl SetupCommands {
    fn of(options: &BenchmarkOptions) -> SetupCommands {
        let mut setup = SetupCommands::default();
        if let Some(command) = options.auth.command() {
            setup.add(&command);
        }
        if options.tracking {
            setup.add(&[b"CLIENT", b"TRACKING", b"on"]);
        }
        if options.database != 0 && !options.is_cluster {
            setup.add(&[b"SELECT", options.database.to_string().as_bytes()]);
        }
        if options.resp3 {
            setup.add(&[b"HELLO", b"3"]);
        }
        setup
    }

    fn add(&mut self, command: &[&[u8]]) {
        write_command(&mut self.bytes, command.iter().copied());
        self.commands += 1;
    }
}
