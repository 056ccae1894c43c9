//! Cursors for reading results page by page. A cursor exists only on the node that opened it.

use crate::memory_limit::MemoryLimit;
use crate::shard_request::{PreparedQuery, ShardScope};
use crate::{Result, SearchError, SearchService};
use os::work_memory::{MemoryCharge, QUEUED};
use os::{clock, random};
use parking_lot::Mutex;
use protocol::ArgVec;
use search::{AggregationPlan, CursorOptions, ResultTable, RoundPlan};
use std::collections::BTreeMap;
use std::sync::Arc;
use store::LiveIndex;

const DEFAULT_COUNT: usize = 1000;
/// The minimum number of keys loaded per batch, because FILTER may drop most of them.
const KEYS_MIN: usize = 32;
/// The largest cursor ID, chosen because some clients store the ID in a signed 32-bit integer.
const ID_MAX: u64 = i32::MAX as u64;

pub(crate) type CursorTable = Mutex<BTreeMap<u64, AggregateCursor>>;

/// The user that a cursor belongs to.
#[derive(Clone)]
pub struct CursorOwner {
    pub name: Vec<u8>,
    /// The memory limit for all of the user's cursors, or 0 for none.
    pub limit_bytes: u64,
}

pub struct AggregateCursor {
    /// The cursor ID, or 0 until the cursor is first stored.
    id: u64,
    index: Vec<u8>,
    user: CursorOwner,
    /// The key patterns that the user could read when the cursor was opened.
    patterns: Option<Vec<Box<[u8]>>>,
    rows: ResultTable,
    unread: Option<PendingDocuments>,
    count: usize,
    max_idle_ms: u64,
    /// When the cursor was last used, on the steady clock.
    used_ms: i64,
    memory: MemoryCharge,
}

/// The matching documents whose rows have not been loaded yet.
struct PendingDocuments {
    /// References to the documents, from the first round of a two-round aggregation (select, then load).
    documents: ResultTable,
    /// The batch being loaded. It is kept until the load succeeds, so that it can be retried.
    next: ResultTable,
    rounds: RoundPlan,
    /// The arguments of the whole aggregation.
    args: ArgVec,
    /// The minimum number of documents per load.
    batch: usize,
}

impl PendingDocuments {
    fn is_empty(&self) -> bool {
        self.documents.is_empty() && self.next.is_empty()
    }

    fn args_bytes(&self) -> usize {
        self.args.as_argv().iter().map(|arg| size_of::<&[u8]>() + arg.len()).sum()
    }

    /// Loads the rows for at least `count` more documents. If fetching them fails, they remain pending.
    fn load<Q>(
        &mut self,
        searches: &SearchService,
        query: &PreparedQuery<Q>,
        count: usize,
        is_opening: bool,
        place: ShardScope,
    ) -> Result<ResultTable> {
        let is_timed_out = &|| query.deadline.has_passed();
        self.documents.fill(&mut self.next, count.max(self.batch), is_timed_out)?;
        let documents = self.next.clone().take_keys(usize::MAX, is_timed_out)?;
        let args = self.rounds.load_args(&self.args, &documents);
        let mut rows = searches.aggregate(&query.other(args)?, place)?;
        let selected = std::mem::take(&mut self.next);
        if self.rounds.has_sorted_pages() {
            let whole = query.other::<AggregationPlan>(self.args.clone())?.request;
            rows = whole.finish_page([selected, rows], is_opening, is_timed_out)?;
        }
        // Every load parses the arguments again. To amortize that cost, size the next batch so that its rows take about
        // as many bytes as the arguments do.
        let bytes = rows.shrink().max(documents.iter().map(Vec::len).sum()).max(1);
        self.batch = KEYS_MIN.max(documents.len() * self.args_bytes() / bytes);
        // Discard this batch's result count: only the cursor's first page reports a total.
        rows.start_page();
        Ok(rows)
    }
}

impl AggregateCursor {
    pub fn new<Q>(
        query: &PreparedQuery<Q>,
        user: &CursorOwner,
        options: CursorOptions,
        rows: ResultTable,
    ) -> AggregateCursor {
        AggregateCursor {
            id: 0,
            index: query.index.definition.name().to_vec(),
            user: user.clone(),
            patterns: query.patterns.clone(),
            rows,
            unread: None,
            count: options.count.unwrap_or(DEFAULT_COUNT),
            max_idle_ms: options.max_idle_ms.unwrap_or(u64::MAX),
            used_ms: 0,
            memory: QUEUED.charge(0),
        }
    }

    fn has_expired(&self, now_ms: i64) -> bool {
        now_ms.abs_diff(self.used_ms) > self.max_idle_ms
    }

    /// Whether a user with these key patterns may still read everything that the cursor could return.
    fn is_readable_with(&self, patterns: Option<&[Box<[u8]>]>) -> bool {
        patterns.is_none_or(|now| {
            self.patterns.as_ref().is_some_and(|then| then.iter().all(|old| now.contains(old)))
        })
    }

    fn shrink(&mut self) {
        let unread_bytes = self
            .unread
            .as_mut()
            .map_or(0, |unread| unread.documents.shrink() + unread.next.shrink() + unread.args_bytes());
        self.memory.set(size_of::<AggregateCursor>() + self.rows.shrink() + unread_bytes);
    }
}

impl SearchService {
    pub fn open_cursor(
        &self,
        query: &PreparedQuery<AggregationPlan>,
        user: &CursorOwner,
        options: CursorOptions,
        place: ShardScope,
    ) -> Result<AggregateCursor> {
        let Some(rounds) = query.request.plan_pages() else {
            return Ok(AggregateCursor::new(query, user, options, self.aggregate(query, place)?));
        };
        let mut documents = self.aggregate(&query.other(rounds.select_args(&query.args))?, place)?;
        let cursor = AggregateCursor::new(query, user, options, documents.start_page());
        let unread = PendingDocuments {
            documents,
            next: ResultTable::default(),
            rounds,
            args: query.args.clone(),
            batch: KEYS_MIN,
        };
        Ok(AggregateCursor { unread: Some(unread), ..cursor })
    }

    /// Returns the next page and the cursor ID. If the page is not full, closes the cursor and returns ID 0. An error
    /// also closes the cursor, unless it is a transient cluster error that clients retry.
    pub fn read_cursor<Q>(
        &self,
        mut cursor: AggregateCursor,
        query: &PreparedQuery<Q>,
        count: Option<usize>,
        place: ShardScope,
    ) -> Result<(ResultTable, u64)> {
        let count = count.unwrap_or(cursor.count);
        let is_timed_out = &|| query.deadline.has_passed();
        let mut page = cursor.rows.start_page();
        loop {
            cursor.rows.fill(&mut page, count, is_timed_out)?;
            if page.len() == count {
                return Ok((page, self.keep_cursor(cursor)?));
            }
            let Some(unread) = cursor.unread.as_mut().filter(|unread| !unread.is_empty()) else {
                return Ok((page, 0));
            };
            match unread.load(self, query, count, cursor.id == 0, place) {
                Ok(rows) => cursor.rows = rows,
                Err(error @ (SearchError::Unsettled | SearchError::ClusterDown)) if cursor.id != 0 => {
                    cursor.rows = page;
                    return self.keep_cursor(cursor).and(Err(error));
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Stores the cursor and returns its ID. Limits are checked only if the cursor is new or has grown.
    pub fn keep_cursor(&self, mut cursor: AggregateCursor) -> Result<u64> {
        let settings = self.config.settings_shared();
        let old_bytes = cursor.memory.bytes();
        cursor.shrink();
        cursor.used_ms = clock::steady_ms();
        cursor.max_idle_ms = cursor.max_idle_ms.min(settings.search_cursor_max_idle_ms);
        let mut cursors = self.cursors.lock();
        if cursor.id == 0 {
            let others = cursors
                .values()
                .filter(|other| other.index == cursor.index && other.user.name == cursor.user.name);
            if others.count() >= settings.search_index_cursor_limit {
                return Err(SearchError::TooManyCursors(settings.search_index_cursor_limit));
            }
        }
        if cursor.memory.bytes() > old_bytes {
            let all = cursors.values().chain([&cursor]);
            let bytes = |cursor: &AggregateCursor| cursor.memory.bytes() as u64;
            let own_bytes: u64 =
                all.clone().filter(|other| other.user.name == cursor.user.name).map(bytes).sum();
            if all.map(bytes).sum::<u64>() > MemoryLimit::new(&settings, 0).all_bytes
                || (1..own_bytes).contains(&cursor.user.limit_bytes)
            {
                return Err(SearchError::NoRoomForCursor);
            }
        }
        while cursor.id == 0 || cursors.contains_key(&cursor.id) {
            cursor.id = random::seed() & ID_MAX;
        }
        Ok(cursors.entry(cursor.id).or_insert(cursor).id)
    }

    /// Returns the number of cursors that are waiting for their next read.
    pub fn idle_cursors(&self) -> usize {
        self.cursors.lock().len()
    }

    pub fn index_of_cursor(&self, id: u64) -> Option<Arc<LiveIndex>> {
        self.data.indexes().current().get(&self.cursors.lock().get(&id)?.index).cloned()
    }

    /// Removes and returns a cursor that belongs to this user and index. Discards it instead if it has expired or the
    /// user has lost key permissions.
    pub fn take_cursor<Q>(
        &self,
        query: &PreparedQuery<Q>,
        user: &CursorOwner,
        id: u64,
    ) -> Option<AggregateCursor> {
        let mut cursors = self.cursors.lock();
        cursors.get(&id).filter(|cursor| {
            cursor.user.name == user.name && cursor.index == query.index.definition.name()
        })?;
        let is_valid = |cursor: &AggregateCursor| {
            !cursor.has_expired(clock::steady_ms()) && cursor.is_readable_with(query.patterns.as_deref())
        };
        cursors.remove(&id).filter(is_valid)
    }

    /// Removes cursors that have been idle for too long or whose index no longer exists. Returns the number removed.
    pub fn expire_cursors(&self) -> usize {
        let mut cursors = self.cursors.lock();
        let indexes = self.data.indexes().current();
        let before = cursors.len();
        let now_ms = clock::steady_ms();
        cursors.retain(|_, cursor| !cursor.has_expired(now_ms) && indexes.get(&cursor.index).is_some());
        before - cursors.len()
    }
}
