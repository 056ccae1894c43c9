//! The results that clients read page by page. Only the node that has opened a cursor has it.

use crate::memory_limit::MemoryLimit;
use crate::question::{Place, Query};
use crate::{Result, SearchError, Searches};
use os::work_memory::{Charge, QUEUED};
use os::{clock, random};
use parking_lot::Mutex;
use protocol::ArgVec;
use search::{Aggregation, CursorOptions, Table};
use std::collections::BTreeMap;
use std::sync::Arc;
use store::LiveIndex;

const DEFAULT_COUNT: usize = 1000;
/// A cursor reads at least so many keys at once, because FILTER may drop most of them.
const KEYS_MIN: usize = 32;
/// Some clients keep the ID in a signed integer of 32 bits.
const ID_MAX: u64 = i32::MAX as u64;

pub(crate) type Cursors = Mutex<BTreeMap<u64, Cursor>>;

/// The user that a cursor belongs to.
#[derive(Clone)]
pub struct CursorOwner {
    pub name: Vec<u8>,
    /// The limit for all its cursors, or 0.
    pub limit_bytes: u64,
}

pub struct Cursor {
    /// 0 until the cursor is kept.
    id: u64,
    index: Vec<u8>,
    user: CursorOwner,
    /// The keys that the user could read when it opened the cursor.
    patterns: Option<Vec<Box<[u8]>>>,
    rows: Table,
    /// The keys whose rows follow, and the arguments of the aggregation that makes them.
    unread: Option<(Table, ArgVec)>,
    count: usize,
    max_idle_ms: u64,
    /// A time of the steady clock.
    used_ms: i64,
    memory: Charge,
}

impl Cursor {
    pub fn new<Q>(query: &Query<Q>, user: &CursorOwner, options: CursorOptions, rows: Table) -> Cursor {
        Cursor {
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

    /// Whether a user with these patterns may still read all that the cursor can have.
    fn is_readable_with(&self, patterns: Option<&[Box<[u8]>]>) -> bool {
        patterns.is_none_or(|now| {
            self.patterns.as_ref().is_some_and(|then| then.iter().all(|old| now.contains(old)))
        })
    }

    fn shrink(&mut self) {
        let unread_bytes = self.unread.as_mut().map_or(0, |(keys, args)| {
            keys.shrink() + args.as_argv().iter().map(|arg| size_of::<&[u8]>() + arg.len()).sum::<usize>()
        });
        self.memory.set(size_of::<Cursor>() + self.rows.shrink() + unread_bytes);
    }
}

impl Searches {
    pub fn open_cursor(
        &self,
        query: &Query<Aggregation>,
        user: &CursorOwner,
        options: CursorOptions,
        place: Place,
    ) -> Result<Cursor> {
        let Some(args) = &query.request.args_for_keys else {
            return Ok(Cursor::new(query, user, options, self.aggregate(query, place)?));
        };
        let mut keys = self.aggregate(&query.other(args.clone())?, place)?;
        let cursor = Cursor::new(query, user, options, keys.start_page());
        Ok(Cursor { unread: Some((keys, query.args.clone())), ..cursor })
    }

    /// Returns the next page, and the ID of the cursor. After a page that is not full, the cursor is gone and the ID is 0.
    pub fn read_cursor<Q>(
        &self,
        mut cursor: Cursor,
        query: &Query<Q>,
        count: Option<usize>,
        place: Place,
    ) -> Result<(Table, u64)> {
        let (count, is_late) = (count.unwrap_or(cursor.count), &|| query.deadline.has_passed());
        let mut page = cursor.rows.start_page();
        loop {
            cursor.rows.fill(&mut page, count, is_late)?;
            if page.len() == count {
                return Ok((page, self.keep_cursor(cursor)?));
            }
            let Some((keys, args)) = cursor.unread.as_mut().filter(|(keys, _)| !keys.is_empty()) else {
                return Ok((page, 0));
            };
            let keys = keys.take_keys(count.max(KEYS_MIN), is_late)?;
            let len = keys.len().to_string();
            let args = args
                .as_argv()
                .iter()
                .chain([b"INKEYS", len.as_bytes()])
                .chain(keys.iter().map(Vec::as_slice));
            cursor.rows = self.aggregate(&query.other(args.collect())?, place)?;
            // Only the first page has a total.
            cursor.rows.start_page();
        }
    }

    /// Returns the ID. Only a cursor that is new or has grown can be refused.
    pub fn keep_cursor(&self, mut cursor: Cursor) -> Result<u64> {
        let (settings, old_bytes) = (self.data.settings(), cursor.memory.bytes());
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
            let (all, bytes) =
                (cursors.values().chain([&cursor]), |cursor: &Cursor| cursor.memory.bytes() as u64);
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

    pub fn index_of_cursor(&self, id: u64) -> Option<Arc<LiveIndex>> {
        self.data.indexes.current().get(&self.cursors.lock().get(&id)?.index).cloned()
    }

    /// Removes a cursor of this user and index. It is not returned if the user has lost rights.
    pub fn take_cursor<Q>(&self, query: &Query<Q>, user: &CursorOwner, id: u64) -> Option<Cursor> {
        let mut cursors = self.cursors.lock();
        cursors.get(&id).filter(|cursor| {
            cursor.user.name == user.name && cursor.index == query.index.definition.name()
        })?;
        let is_valid = |cursor: &Cursor| {
            !cursor.has_expired(clock::steady_ms()) && cursor.is_readable_with(query.patterns.as_deref())
        };
        cursors.remove(&id).filter(is_valid)
    }

    /// Removes the cursors that were idle for too long or whose index is gone, and returns their number.
    pub fn expire_cursors(&self) -> usize {
        let (mut cursors, indexes) = (self.cursors.lock(), self.data.indexes.current());
        let (before, now_ms) = (cursors.len(), clock::steady_ms());
        cursors.retain(|_, cursor| !cursor.has_expired(now_ms) && indexes.get(&cursor.index).is_some());
        before - cursors.len()
    }
}
