//! Runs searches off the IO threads, on this node or across all shards, and distributes index definitions in a cluster.
//!
//! Start with [`SearchService`], which owns the thread pools and cursors. A [`PreparedQuery`] is a parsed command together with its
//! index and deadline. Each kind of command implements [`ShardRequest`].
//!
//! ```text
//!  FT.SEARCH ─▶ a `search` thread ─▶ local ────────────────────────────────────────▶ reply via the IO thread
//!            ╰▶ a `gather` thread ─▶ shards ─┬─ local                      ─┬─ merge ─▶ reply via the IO thread
//!               (in a cluster)               ╰─ peers: FT._SHARD ─▶ local  ─╯
//! ```
//!
//! The `search` and `gather` pools are separate to prevent deadlock: searches that wait for other nodes cannot use up
//! the threads that answer those nodes' requests.
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod error;
mod memory_limit;
mod deadline;
mod pool;
mod patterns;
mod cpu;
mod shard_request;
mod local;
mod coverage;
mod messages;
mod calls;
mod catalog_sync;
mod order;
mod turns;
mod purge;
mod shards;
mod late_page;
mod vocabulary;
mod profile;
mod aggregation;
mod cursors;
mod series_lookup;
mod labeled;
mod label_list;

pub use cpu::with_cpu_nanos;
pub use cursors::{AggregateCursor, CursorOwner};
pub use deadline::Deadline;
pub use error::SearchError;
pub use label_list::LabelListQuery;
pub use labeled::SeriesQuery;
pub use memory_limit::{MemoryLimit, has_room_for};
pub use messages::write_info;
pub use profile::ProfileRequest;
pub use purge::is_quick_to_purge;
pub use shard_request::{KeyScope, PreparedQuery, ShardQuery, ShardRequest, ShardScope, pattern_options};

use cluster::Cluster;
use config::Config;
use os::{ReloadableTlsContext, Socket, clock, data_clock};
use peers::IdleConnections;
use pool::ThreadPool;
use protocol::{ReplyWriter, RespVersion};
use session::{
    CommitTicket, DeferredConnAction, IoThreadGate, IoThreadMessage, Mailboxes, Session, SharedHandles,
};
use stats::Stats;
use std::collections::BTreeSet;
use std::io;
use std::sync::{Arc, Once, Weak};
use std::time::Duration;
use store::{Dataset, IndexerLockMode, LiveIndex};

type Result<T> = std::result::Result<T, SearchError>;

/// The number of searches per index that can wait for other nodes concurrently.
const GATHER_THREADS_MAX: usize = 32;
/// How often the `indexer` thread checks all indexes for expired keys, and tries to resume index builds that stopped
/// for lack of memory.
const INDEXER_TICK: Duration = Duration::from_secs(1);
/// How long the indexer sleeps after catching up, to let changes accumulate. Without this delay, every write would have
/// to wake it.
const INDEXER_BATCH_DELAY: Duration = Duration::from_millis(1);
/// The number of steps that the indexer spends on one index before moving to the next.
const INDEXER_STEPS: usize = 32;

type ReplyJob = dyn FnOnce(&SearchService, &mut Vec<u8>) -> Result<()> + Send;

/// Runs this node's searches and background indexing.
pub struct SearchService {
    data: Arc<Dataset>,
    config: Arc<Config>,
    stats: Arc<Stats>,
    gate: Arc<IoThreadGate>,
    mailboxes: Arc<Mailboxes>,
    cluster: Option<Arc<Cluster>>,
    searching: ThreadPool,
    gathering: ThreadPool,
    /// The pool that brings lagging indexes up to date while the clients that wrote to them are blocked.
    helping: ThreadPool,
    tls: Arc<ReloadableTlsContext>,
    idle: IdleConnections<Socket>,
    claims: coverage::CoverageCache,
    cursors: cursors::CursorTable,
    sent: catalog_sync::SentChecksums,
    turns: turns::ChangeCoordinator,
    started: Once,
}

/// Whether a job runs locally or mostly waits for other nodes. This selects its thread pool.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum JobKind {
    ThisNode,
    OtherNodes,
}

impl SearchService {
    pub fn new(
        shared: &SharedHandles,
        data: Arc<Dataset>,
        tls: Arc<ReloadableTlsContext>,
        cluster: Option<Arc<Cluster>>,
    ) -> SearchService {
        SearchService {
            searching: ThreadPool::new("search", || {
                std::thread::available_parallelism().map_or(1, usize::from).max(2)
            }),
            gathering: ThreadPool::new("gather", || GATHER_THREADS_MAX),
            helping: ThreadPool::new("indexer", || 1),
            tls,
            idle: IdleConnections::new(calls::IDLE_MAX_MS),
            claims: Default::default(),
            cursors: Default::default(),
            sent: Default::default(),
            turns: turns::ChangeCoordinator::new(),
            started: Once::new(),
            data,
            config: shared.config.clone(),
            stats: shared.stats.clone(),
            gate: shared.gate.clone(),
            mailboxes: shared.mailboxes.clone(),
            cluster,
        }
    }

    /// Runs periodic maintenance. The background threads are started only once the node has an index.
    pub fn cron(self: &Arc<Self>) {
        self.expire_cursors();
        if self.data.is_replica() {
            self.turns.follow_master();
        }
        [&self.searching, &self.gathering].into_iter().for_each(ThreadPool::cron);
        if self.started.is_completed()
            || self.data.indexes().current().catalog.is_empty() && !self.data.indexes().has_loaded_graphs()
        {
            return;
        }
        self.started.call_once(|| {
            if let Err(error) = self.start_threads() {
                os::log::warning(&format!("Can't start the threads for search indexes: {error}"));
            }
        });
    }

    fn start_threads(self: &Arc<Self>) -> io::Result<()> {
        let searches = self.clone();
        std::thread::Builder::new().name("indexer".into()).spawn(move || searches.run_indexer())?;
        let searches = self.clone();
        std::thread::Builder::new().name("catalog".into()).spawn(move || searches.run_spread())?;
        Ok(())
    }

    fn run_indexer(&self) {
        os::memory::use_own_counter();
        self.data.indexes().become_indexer();
        let mut names = BTreeSet::new();
        let mut was_busy = false;
        let mut last_tick = clock::monotonic();
        loop {
            names.extend(self.data.indexes().take_woken());
            if self.data.restore_graphs() || clock::monotonic() >= last_tick + INDEXER_TICK {
                last_tick = clock::monotonic();
                names.extend(
                    self.data.indexes().current().iter().map(|index| index.definition.name().to_vec()),
                );
            }
            names.retain(|name| {
                let index = self.data.indexes().current().get(name).cloned();
                index.is_some_and(|index| (0..INDEXER_STEPS).take_while(|_| self.work_on(&index)).count() > 0)
            });
            let has_worked = !names.is_empty();
            match (has_worked, std::mem::replace(&mut was_busy, has_worked)) {
                (true, _) => {}
                (false, true) => std::thread::sleep(INDEXER_BATCH_DELAY),
                (false, false) => std::thread::park_timeout(INDEXER_TICK),
            }
        }
    }

    /// Performs one step of background work on `index`. Returns false if there was nothing to do.
    fn work_on(&self, index: &LiveIndex) -> bool {
        self.data.merge_segments(index) | self.data.refresh_stale_keys(index) | index.apply_some(u64::MAX)
            || !self.data.lacks_memory_for(index)
                && self.data.feed_index(index, IndexerLockMode::Background, data_clock::now_ms())
            || !self.data.indexes().has_loaded_graphs() && index.update_graph()
    }

    /// Returns a request that blocks a writing client while another thread [updates](Dataset::help_indexes) the lagging
    /// indexes.
    pub fn await_indexes(
        self: &Arc<Self>,
        lagging: Vec<Weak<LiveIndex>>,
        session: &Session,
    ) -> DeferredConnAction {
        let searches = self.clone();
        let client = session.id();
        let thread = session.thread();
        let ticket = session.ticket();
        DeferredConnAction::AwaitIndexes(Box::new(move |reply| {
            let data = searches.data.clone();
            let mailboxes = searches.mailboxes.clone();
            let resume = move || {
                mailboxes.post(thread, IoThreadMessage::Unblock { client, reply, write_offset: None, ticket })
            };
            let lane = lagging.first().map_or(0, |index| index.as_ptr().addr());
            let at_once = resume.clone();
            let started = searches.helping.run(lane, move || {
                data.help_indexes(&lagging);
                resume();
            });
            if started.is_err() {
                at_once();
            }
        }))
    }

    /// Runs `job` on a pool thread to produce the client's reply. The client must block with
    /// [`WaitCondition::Search`](session::WaitCondition::Search). `lane` selects the queue, and is the address of the index if there is one.
    pub fn submit(
        self: &Arc<Self>,
        reach: JobKind,
        lane: Option<usize>,
        session: &Session,
        job: impl FnOnce(&SearchService, &mut Vec<u8>) -> Result<()> + Send + 'static,
    ) -> Result<()> {
        self.submit_boxed(reach, lane, session, Box::new(job))
    }

    /// Not generic, because there are dozens of kinds of jobs.
    fn submit_boxed(
        self: &Arc<Self>,
        reach: JobKind,
        lane: Option<usize>,
        session: &Session,
        job: Box<ReplyJob>,
    ) -> Result<()> {
        let searches = self.clone();
        let client = session.id();
        let thread = session.thread();
        let pool = if reach == JobKind::ThisNode { &self.searching } else { &self.gathering };
        // Treat a job without a lane as a write, so that a later WAIT covers it. Such jobs change the index catalog
        // or delete keys.
        let writes = lane.is_none();
        // A CPU-limited user gets separate queues, so that other users do not wait behind that user's searches.
        let user = session
            .metered_usage()
            .filter(|usage| usage.limits_cpu())
            .map_or(0, |usage| Arc::as_ptr(usage).addr());
        pool.run(lane.map_or(0, |lane| lane ^ user), move || {
            let data = &searches.data;
            let mut reply = Vec::new();
            let ticket = match job(&searches, &mut reply) {
                Ok(()) if writes => {
                    CommitTicket { confirms_write: true, ..data.commits().ticket_for_all(data.log()) }
                }
                Ok(()) => data.commits().ticket_for_reader(data.log()),
                Err(error) => {
                    let error = error.into();
                    reply.clear();
                    ReplyWriter::new(&mut reply, RespVersion::V2).error(&error);
                    searches.stats.count_error(error.code());
                    CommitTicket::default()
                }
            };
            let write_offset = (writes && data.log().is_active()).then(|| data.log().end());
            searches.mailboxes.post(thread, IoThreadMessage::Unblock { client, reply, write_offset, ticket });
        })
        .map_err(SearchError::NoThread)
    }
}
