//! A node that is read key by key, for `balas diff` and `balas backup --scan`.
//!
//! SCAN returns every key that exists for the whole duration of the scan, provided that the same server process answers
//! throughout. In a cluster, the caller must also verify that no slot has moved.

use crate::deployment::{Shard, ShardLayout};
use client::{Address, Client, ConnectConfig, InfoReply, MasterLinkStatus, Refusable, Refusal, Value};
use common::Error;
use common::clock::Stopwatch;
use common::table::plural;
use protocol::slot_set::SlotSet;
use records::{KeyReader, RateLimiter};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// The maximum number of nodes or files read concurrently.
const THREADS_MAX: usize = 8;
/// A connection older than this is reopened before the scan starts, because the node may have closed it as idle.
const IDLE_MS_MAX: u64 = 500;

pub(crate) struct ScannedNode {
    pub reader: KeyReader,
    pub info: InfoReply,
    pub slots: SlotSet,
    /// The databases that [`ScannedNode::next_database`] has returned.
    begun: BTreeSet<u64>,
    pub auth: ConnectConfig,
    age: Stopwatch,
    /// The number of evictions observed on earlier connections.
    evicted_keys: u64,
}

impl ScannedNode {
    /// Connects to a shard's master. The IO timeout is at least `wait_s` seconds, because DUMP can be slow for a large
    /// value.
    pub(crate) fn open(
        shard: &Shard,
        auth: &ConnectConfig,
        pace: &Arc<RateLimiter>,
        wait_s: u32,
    ) -> Result<ScannedNode, Error> {
        let mut auth = auth.clone();
        auth.socket.timeouts.io = auth.socket.timeouts.io.max(Some(Duration::from_secs(wait_s.into())));
        let (reader, info) = KeyReader::new(Client::open(&shard.master, &auth)?, pace.clone())?;
        if info.is_syncing() {
            return Err(Error::not_ready(&shard.master, "is syncing from its master"));
        }
        let slots = SlotSet::of(shard.slots.iter().copied());
        let age = Stopwatch::start();
        Ok(ScannedNode { reader, info, slots, begun: BTreeSet::new(), auth, age, evicted_keys: 0 })
    }

    /// Opens a new connection and resets the scan state. Safe to call after an error.
    pub(crate) fn reconnect(&mut self) -> Result<(), Error> {
        self.evicted_keys += self.reader.take_evicted_keys();
        self.reader = KeyReader::new(Client::open(self.address(), &self.auth)?, self.reader.pace.clone())?.0;
        (self.begun, self.age) = (BTreeSet::new(), Stopwatch::start());
        Ok(())
    }

    pub(crate) fn address(&self) -> &Address {
        self.reader.client.address()
    }

    /// Fails if this supposedly standalone server is really one shard of a cluster, for example behind a proxy that
    /// hides cluster mode.
    pub(crate) fn require_all_keys(&mut self) -> Result<(), Error> {
        if self.reader.redirects_keys()? {
            let reason = "is only one shard of a cluster, but does not report cluster mode. Use the cluster's own endpoint";
            return Err(Error::refused(self.address(), reason));
        }
        Ok(())
    }

    /// Describes the evictions since the last call, if there were any.
    pub(crate) fn eviction_warning(&mut self) -> Option<String> {
        let keys = std::mem::take(&mut self.evicted_keys) + self.reader.take_evicted_keys();
        (keys > 0)
            .then(|| format!("{} evicted {} while it was being read.", self.address(), plural(keys, "key")))
    }

    pub(crate) fn disturbs_eviction(&self) -> bool {
        let policy = self.info.text("maxmemory_policy");
        !self.reader.is_untouching && (policy.ends_with("-lru") || policy.ends_with("-lfu"))
    }

    /// Returns warnings about the side effects and limitations of reading this node.
    pub(crate) fn warnings(&self) -> impl Iterator<Item = String> {
        let all = [
            (
                !self.reader.is_untouching,
                "does not support or allow CLIENT NO-TOUCH, so reading a key counts as an access for LRU and LFU",
            ),
            (
                self.reader.needs_memory_usage(),
                "does not support or allow MEMORY USAGE, so reading is slow, and a large value may evict keys",
            ),
            (self.info.link() == Some(MasterLinkStatus::Down), "is a replica without a link to its master"),
        ];
        all.into_iter().filter(|(applies, _)| *applies).map(|(_, text)| format!("{} {text}.", self.address()))
    }

    /// Returns the next unread database, including any that gained keys during the scan. Fails if a different process
    /// answers, for example behind a proxy after a failover.
    pub(crate) fn next_database(&mut self, only: Option<u64>) -> Result<Option<u64>, Error> {
        if self.begun.is_empty() && self.age.elapsed_ms() > IDLE_MS_MAX {
            self.reconnect()?;
        }
        let info = self.reader.client.info()?;
        if info.run_id() != self.info.run_id() || info.is_loading() {
            return Err(Error::not_ready(self.address(), "was replaced or is loading different data"));
        }
        // Always include database 0, because a proxy may not report its keys in INFO.
        let mut all = [0].into_iter().chain(info.databases().map(|(db, _)| db));
        Ok(all.find(|&db| only.is_none_or(|only| only == db) && self.begun.insert(db)))
    }

    /// Returns the code of each function library, keyed by name.
    pub(crate) fn libraries(&mut self) -> Refusable<BTreeMap<Vec<u8>, Vec<u8>>> {
        let reply = self.reader.client.ask(&["FUNCTION", "LIST", "WITHCODE"])?;
        Ok(match (reply, self.info.number("number_of_libraries")) {
            (Ok(reply), _) => Ok(client::libraries(&reply)),
            (Err(_), Some(0)) => Ok(BTreeMap::new()),
            (Err(_), None) if records::is_before_redis_7(&self.info) => Ok(BTreeMap::new()),
            (Err(refusal), _) => Err(refusal),
        })
    }

    /// Returns the names of the search indexes of database 0.
    pub(crate) fn index_names(&mut self) -> Result<Result<Vec<Vec<u8>>, Refusal>, Error> {
        self.reader.select(0)?;
        let refusal = match self.reader.client.ask(&["FT._LIST"])? {
            Ok(names) => {
                return Ok(Ok(names.items().iter().filter_map(Value::bytes).map(Vec::from).collect()));
            }
            Err(refusal) => refusal,
        };
        let is_unknown = refusal.code() == "ERR";
        let has_none = match Refusal::split(self.reader.client.info_section("search"))? {
            Ok(info) => info.number("search_number_of_indexes").map_or(is_unknown, |count| count == 0),
            Err(_) => is_unknown,
        };
        Ok(if has_none { Ok(Vec::new()) } else { Err(refusal) })
    }

    pub(crate) fn index_info(&mut self, name: &[u8]) -> Refusable<Value> {
        self.reader.client.ask(&[b"FT.INFO", name])
    }
}

/// A flag that cancels a job's other threads when one fails.
#[derive(Default)]
pub(crate) struct AbortFlag(AtomicBool);

impl AbortFlag {
    pub(crate) fn check(&self) -> Result<(), Error> {
        if self.0.load(Ordering::Relaxed) { Err(Error::Interrupted) } else { Ok(()) }
    }

    pub(crate) fn watch<T>(&self, outcome: Result<T, Error>) -> Result<T, Error> {
        outcome.inspect_err(|_| self.0.store(true, Ordering::Relaxed))
    }
}

/// Calls `work` for each item on a small thread pool. Returns each thread's state.
pub(crate) fn in_few_threads<T: Send, S: Default + Send>(
    items: Vec<T>,
    abort: &AbortFlag,
    work: impl Fn(&mut S, T) -> Result<(), Error> + Sync,
) -> Result<Vec<S>, Error> {
    let threads = items.len().min(THREADS_MAX);
    let items = Mutex::new(items.into_iter());
    let next = || items.lock().expect("no thread panics").next();
    common::parallel::in_parallel(0..threads, |_| {
        let mut state = S::default();
        abort.watch(std::iter::from_fn(next).try_for_each(|item| work(&mut state, item))).map(|()| state)
    })
}

/// Fails unless the nodes that were scanned are still the masters of the same slots.
pub(crate) fn check_layout(nodes: &[ScannedNode], layout: &ShardLayout, seed: &Address) -> Result<(), Error> {
    let is_same = |(node, shard): (&ScannedNode, &Shard)| {
        *node.address() == shard.master && node.slots == SlotSet::of(shard.slots.iter().copied())
    };
    if nodes.len() == layout.shards.len() && nodes.iter().zip(&layout.shards).all(is_same) {
        return Ok(());
    }
    Err(Error::not_ready(seed, "reports different masters or slots than before the scan"))
}
