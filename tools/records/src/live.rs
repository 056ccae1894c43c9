//! Reads a running node's keys with SCAN and DUMP, which even managed services allow.
//!
//! The reader fetches key sizes first, so that pending replies fit in the node's free memory, as tracked by the
//! [`InfoMonitor`].

use crate::coverage::{ScanCoverage, ScanShortfall};
use crate::monitor::{InfoMonitor, unix_ms};
use crate::pace::RateLimiter;
use crate::pieces::{PieceError, PieceReader};
use crate::replies::{
    DumpReply, ReplyHeader, checked_head, head, receive_dump, receive_time_ms, unexpected, with_bulk,
};
use client::{Client, ClientError, InfoReply};
use common::Error;
use keyspace::types::EncodingLimits;
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

/// The maximum COUNT for SCAN.
const SCAN_COUNT_MAX: usize = 1000;
/// The COUNT for the first SCAN. It is small because the length of the key names is not yet known.
const FIRST_SCAN_COUNT: usize = 10;
/// The maximum number of keys in one pipeline of DUMP commands.
const WINDOW_MAX: usize = 512;
/// The limit on total key name bytes per pipeline. We send a whole pipeline before reading any replies, and a node may
/// stop reading while its replies are unsent. To avoid a deadlock, the pipeline must fit in the socket buffers.
const NAME_BYTES_MAX: usize = 32 << 10;
/// The total size of the keys in one pipeline of size queries. A node serves nobody else during a pipeline, and measuring
/// a value can take as long as reading it.
const MEASURED_BYTES_MAX: u64 = 2 << 20;
/// The approximate reply overhead per key, excluding its name and value.
const OVERHEAD_BYTES: u64 = 32;
/// The key used to test which commands we may run. It need not exist, but its name must not be empty: in Redis 7.2, the
/// read-only ACL pattern `%R~*` does not match an empty name.
const PROBE_KEY: &str = "balas:probe";
/// The number of probe keys used to test whether a node sends redirects.
const REDIRECT_PROBES: usize = 64;
const REPLICATION_INFO: [&str; 2] = ["INFO", "replication"];

/// A list of key names, stored in one contiguous buffer.
#[derive(Default)]
pub(crate) struct KeyNames {
    bytes: Vec<u8>,
    ends: Vec<usize>,
}

impl KeyNames {
    pub(crate) fn push(&mut self, name: &[u8]) {
        self.bytes.extend_from_slice(name);
        self.ends.push(self.bytes.len());
    }

    pub(crate) fn get(&self, at: usize) -> &[u8] {
        &self.bytes[at.checked_sub(1).map_or(0, |before| self.ends[before])..self.ends[at]]
    }

    pub(crate) fn len(&self) -> usize {
        self.ends.len()
    }

    /// Returns the index range of the names, beginning at `start`, that fit in one pipeline.
    fn batch_from(&self, start: usize, max_keys: usize) -> Range<usize> {
        let limit = self.ends[start] + NAME_BYTES_MAX;
        start..self.ends.partition_point(|&end| end <= limit).min(start + max_keys)
    }

    pub(crate) fn clear(&mut self) {
        self.bytes.clear();
        self.ends.clear();
    }
}

/// A callback that receives a key's index and its dump.
pub(crate) type DumpVisitor<'v> = &'v mut dyn FnMut(usize, DumpReply<'_>) -> Result<(), Error>;

/// A node's position in its replication stream at the time a batch of keys was read.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct ReplicationOffsetRange {
    /// A hash of the replication ID. `None` if it is unknown, or the node is a replica without a link to its master.
    pub history: Option<u64>,
    pub is_replica: bool,
    /// The offsets before and after the read.
    pub first: u64,
    pub last: u64,
}

impl ReplicationOffsetRange {
    fn between(before: &InfoReply, after: &InfoReply) -> ReplicationOffsetRange {
        // Detect a replica by its master link, because a proxy may omit the `role` field.
        let is_replica = after.link().is_some();
        let offset = |info: &InfoReply| if is_replica { info.replica_offset() } else { info.offset() };
        let id = after.text("master_replid");
        let first = offset(before);
        let last = offset(after);
        let is_known = !id.is_empty()
            && id == before.text("master_replid")
            && first.and(last).is_some()
            && (!is_replica || after.is_linked());
        ReplicationOffsetRange {
            history: is_known.then(|| twox_hash::XxHash3_64::oneshot(id.as_bytes())),
            is_replica,
            first: first.unwrap_or(0),
            last: last.unwrap_or(0),
        }
    }
}

/// How the size of a key is read.
#[derive(Clone, Copy, PartialEq, Eq)]
enum SizeQueryMethod {
    MemoryUsage,
    /// STRLEN, which works only for strings. The sizes of other types stay unknown.
    StringLength,
}

/// How the expiry time of a key is read.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ExpiryQueryMethod {
    /// PEXPIRETIME.
    Absolute,
    /// PTTL, added to the result of a TIME command sent just before it.
    ServerClock,
    /// PTTL, added to the time at which the pipeline was sent.
    LocalClock,
}

impl ExpiryQueryMethod {
    fn command(self) -> &'static str {
        if self == ExpiryQueryMethod::Absolute { "PEXPIRETIME" } else { "PTTL" }
    }
}

/// The keys to read next, as indexes into `KeyNames`.
enum ReadStep {
    Pipeline(Range<usize>),
    /// A key that may be too large for one DUMP.
    Oversized(usize),
}

/// Reads keys from one node. It is unusable after any error, except one from [`KeyReader::select`].
pub struct KeyReader {
    pub client: Client,
    /// How far the node's clock is ahead of the local clock.
    pub clock_offset_ms: i64,
    /// Whether CLIENT NO-TOUCH is on, so that reads do not update the keys' LRU or LFU data.
    pub is_untouching: bool,
    /// `None` if the node rejects both MEMORY USAGE and TYPE, so that key sizes are unknown.
    size_method: Option<SizeQueryMethod>,
    expiry_method: ExpiryQueryMethod,
    /// Whether the user's ACL rules deny some keys.
    is_restricted: bool,
    db: u64,
    /// The maximum number of keys in the next pipeline, based on the size of recent replies. This limit applies even if
    /// key sizes are unknown or underreported, as they are for compressed strings.
    window: usize,
    /// Like `window`, for the first size query of each key.
    size_window: usize,
    pub pace: Arc<RateLimiter>,
    monitor: InfoMonitor,
    /// Tracks the keys found by the current scan. `None` outside a scan.
    coverage: Option<ScanCoverage>,
}

impl KeyReader {
    /// Creates a reader, and also returns the node's INFO.
    pub fn new(mut client: Client, pace: Arc<RateLimiter>) -> Result<(KeyReader, InfoReply), Error> {
        let asked_ms = unix_ms();
        let info = client.info()?;
        // The node read its clock at some point between our request and its reply. If its time falls within that
        // interval, assume that the clocks agree. Otherwise, the offset is the distance to the nearer end of the
        // interval.
        let offset =
            |us: u64| (us / 1000) as i64 - ((us / 1000) as i64).clamp(asked_ms, unix_ms().max(asked_ms));
        let asks_time = info.is_balas() || info.number("server_time_usec").is_none();
        let time_us = asks_time.then(|| client.time_us().ok()?).flatten();
        let clock_offset_ms = time_us.or(info.number("server_time_usec")).map_or(0, offset);
        if info.is_loading() {
            return Err(Error::not_ready(client.address(), "is loading its data"));
        }
        if info.is_in_cluster() && !info.is_master() {
            client.request(&["READONLY"])?;
        }
        let mut refusal = |command: &[&str]| match client.request(command) {
            Err(error) if error.cause.is_unavailable() => Ok(true),
            // The command is allowed, but this cluster node does not serve the probe key.
            Err(error) if ["MOVED", "ASK", "CLUSTERDOWN"].contains(&error.cause.code()) => Ok(false),
            reply => reply.map(|_| false),
        };
        let is_untouching = !refusal(&["CLIENT", "NO-TOUCH", "ON"])?;
        // Fall back to PTTL if PEXPIRETIME is rejected. If PTTL is rejected too, ACLs probably deny access to the probe
        // key, so keep PEXPIRETIME unless the server is too old for it.
        let uses_pttl = refusal(&["PEXPIRETIME", PROBE_KEY])?
            && (is_before_redis_7(&info) || !refusal(&["PTTL", PROBE_KEY])?);
        let expiry_method = if !uses_pttl {
            ExpiryQueryMethod::Absolute
        } else if refusal(&["TIME"])? {
            ExpiryQueryMethod::LocalClock
        } else {
            ExpiryQueryMethod::ServerClock
        };
        let is_key_forbidden = refusal(&[expiry_method.command(), PROBE_KEY])?;
        let size_method = if is_key_forbidden || !refusal(&["MEMORY", "USAGE", PROBE_KEY, "SAMPLES", "0"])? {
            Some(SizeQueryMethod::MemoryUsage)
        } else if !refusal(&["TYPE", PROBE_KEY])? {
            Some(SizeQueryMethod::StringLength)
        } else {
            None
        };
        let monitor = InfoMonitor::new(&mut client, info.clone())?;
        let reader = KeyReader {
            client,
            clock_offset_ms,
            is_untouching,
            size_method,
            expiry_method,
            is_restricted: is_key_forbidden,
            db: 0,
            window: 1,
            size_window: 1,
            pace,
            monitor,
            coverage: None,
        };
        Ok((reader, info))
    }

    /// Whether the node is short of memory and rejects MEMORY USAGE, which is needed to keep replies within its free
    /// memory.
    pub fn needs_memory_usage(&self) -> bool {
        self.size_method != Some(SizeQueryMethod::MemoryUsage) && !self.monitor.has_room_for_dataset()
    }

    pub(crate) fn is_balas(&self) -> bool {
        self.monitor.info.is_balas()
    }

    /// Returns the number of evictions that the node has reported since the last call.
    pub fn take_evicted_keys(&mut self) -> u64 {
        std::mem::take(&mut self.monitor.evicted_keys)
    }

    /// Updates the count for [`KeyReader::take_evicted_keys`].
    pub fn refresh(&mut self) -> Result<(), Error> {
        Ok(self.monitor.refresh(&mut self.client)?)
    }

    /// Whether the node rejects some keys because they belong to other shards, whatever its INFO says.
    pub fn redirects_keys(&mut self) -> Result<bool, Error> {
        for key in 0..REDIRECT_PROBES {
            self.client.connection().queue(&[self.expiry_method.command(), &format!("{PROBE_KEY}:{key}")]);
        }
        self.flush()?;
        let mut redirects = false;
        for _ in 0..REDIRECT_PROBES {
            if let ReplyHeader::Error(error) = self.receive_head()? {
                // Treat any error from a cluster node as a redirect. The node checks ACLs before slot ownership, so it
                // may reply NOPERM for a key that it would otherwise redirect.
                redirects |=
                    ["MOVED", "CLUSTERDOWN"].contains(&error.code()) || self.monitor.info.is_in_cluster();
            }
        }
        Ok(redirects)
    }

    pub fn select(&mut self, db: u64) -> Result<(), Error> {
        if db != self.db {
            self.client.request(&["SELECT", &db.to_string()])?;
            self.db = db;
        }
        Ok(())
    }

    /// Passes the selected database's key names to `visit` in batches. Names can be repeated.
    ///
    /// Filters on the client instead of using MATCH, so that [`KeyReader::finish_scan`] can count all keys.
    pub(crate) fn scan(
        &mut self,
        is_wanted: &dyn Fn(&[u8]) -> bool,
        visit: &mut dyn FnMut(&mut KeyReader, &KeyNames) -> Result<(), Error>,
    ) -> Result<(), Error> {
        self.coverage = Some(ScanCoverage::begin(self.db, &mut self.client, &mut self.monitor)?);
        let mut cursor = b"0".to_vec();
        let mut all = KeyNames::default();
        let mut wanted = KeyNames::default();
        let mut count = FIRST_SCAN_COUNT;
        loop {
            self.monitor.refresh_if_stale(&mut self.client)?;
            count = count.min(self.pace.step());
            self.client.connection().queue(&[&b"SCAN"[..], &cursor, b"COUNT", count.to_string().as_bytes()]);
            cursor = self.receive_names(&mut all).map_err(|error| self.failure(error))?;
            wanted.clear();
            for name in (0..all.len()).map(|at| all.get(at)) {
                if let Some(coverage) = &mut self.coverage {
                    coverage.add(name)?;
                }
                if is_wanted(name) {
                    wanted.push(name);
                }
            }
            visit(self, &wanted)?;
            if cursor == b"0" {
                return Ok(());
            }
            // Charge only the skipped keys to the rate limit. The others are charged when they are read.
            self.pace.take(count.saturating_sub(wanted.len()));
            let name_bytes = (all.bytes.len() / all.len().max(1)) as u64 + OVERHEAD_BYTES;
            count = ((self.monitor.pipeline_bytes() / name_bytes) as usize)
                .clamp(1, SCAN_COUNT_MAX.min(count * 2));
        }
    }

    /// Compares the number of keys found by the last scan with the node's own count. Requires: the keys' values have
    /// been read.
    pub(crate) fn finish_scan(&mut self) -> Result<Option<ScanShortfall>, Error> {
        self.coverage.take().map_or(Ok(None), |coverage| {
            coverage.finish(&mut self.client, &mut self.monitor, self.is_restricted)
        })
    }

    /// Whether the user's key permissions cover a glob pattern, judging by a name with the pattern's literal prefix.
    pub(crate) fn may_read_matches(&mut self, pattern: &[u8]) -> Result<bool, Error> {
        let prefix = pattern.split(|byte| b"*?[\\".contains(byte)).next().unwrap_or_default();
        let name = if prefix == pattern { prefix.to_vec() } else { [prefix, PROBE_KEY.as_bytes()].concat() };
        match self.client.request(&[self.expiry_method.command().as_bytes(), &name]) {
            Err(error) if matches!(error.cause, ClientError::Reply(_)) => Ok(error.cause.code() != "NOPERM"),
            reply => Ok(reply.map(|_| true)?),
        }
    }

    /// Reads a SCAN reply into `names`, and returns the next cursor.
    fn receive_names(&mut self, names: &mut KeyNames) -> Result<Vec<u8>, ClientError> {
        let connection = self.client.connection();
        connection.flush()?;
        let ReplyHeader::Array(2) = checked_head(connection)? else { return Err(unexpected()) };
        let cursor = with_bulk(connection, <[u8]>::to_vec)?;
        let ReplyHeader::Array(count) = checked_head(connection)? else { return Err(unexpected()) };
        names.clear();
        for _ in 0..count {
            with_bulk(connection, |name| names.push(name))?;
        }
        Ok(cursor)
    }

    /// Reads keys from the selected database, in the order in which `names` lists them.
    pub(crate) fn read(&mut self, names: &KeyNames, visit: DumpVisitor<'_>) -> Result<(), Error> {
        let sizes = self.sizes(names)?;
        let mut absent = Vec::new();
        let mut visit = |at, dump: DumpReply<'_>| {
            if matches!(dump, DumpReply::Absent) {
                absent.push(at);
            }
            visit(at, dump)
        };
        let mut next = 0;
        while let Some(step) = self.next_step(names, &sizes, &mut next)? {
            match step {
                ReadStep::Pipeline(numbers) => self.read_pipeline(names, numbers, &mut visit)?,
                ReadStep::Oversized(at) => self.read_oversized(names, at, sizes[at], &mut visit)?,
            }
        }
        match &mut self.coverage {
            Some(coverage) => absent.into_iter().try_for_each(|at| coverage.add_absent(names.get(at))),
            None => Ok(()),
        }
    }

    /// Returns the indexes of the names whose keys BLESS protects from eviction, in order. DUMP omits that flag.
    pub(crate) fn blessed(&mut self, names: &KeyNames) -> Result<Vec<usize>, Error> {
        let mut blessed = Vec::new();
        self.monitor.refresh_if_stale(&mut self.client)?;
        let mut next = if self.monitor.info.number("blessed_keys") > Some(0) { 0 } else { names.len() };
        while next < names.len() {
            let numbers = names.batch_from(next, WINDOW_MAX);
            next = numbers.end;
            numbers
                .clone()
                .for_each(|at| self.client.connection().queue(&[&b"BLESS"[..], b"GET", names.get(at)]));
            self.flush()?;
            for at in numbers {
                let flags = match self.receive_head()? {
                    ReplyHeader::Array(flags) => flags,
                    ReplyHeader::Error(error) if error.is_no_such_key() => 0,
                    ReplyHeader::Error(error) => return Err(self.failure(error)),
                    _ => return Err(self.failure(unexpected())),
                };
                for _ in 0..flags {
                    let is_flag = with_bulk(self.client.connection(), |flag| flag == b"NO-EVICT");
                    blessed.extend(is_flag.map_err(|error| self.failure(error))?.then_some(at));
                }
            }
        }
        Ok(blessed)
    }

    /// Like [`KeyReader::read`], but also returns the replication position at which each key was read.
    pub(crate) fn read_with_positions(
        &mut self,
        names: &KeyNames,
        visit: DumpVisitor<'_>,
    ) -> Result<Vec<ReplicationOffsetRange>, Error> {
        let sizes = self.sizes(names)?;
        let mut positions = Vec::new();
        let mut next = 0;
        while let Some(step) = self.next_step(names, &sizes, &mut next)? {
            self.client.connection().queue(&REPLICATION_INFO);
            let before;
            match step {
                ReadStep::Pipeline(numbers) => {
                    let sent_ms = self.queue_pipeline(names, numbers.clone());
                    self.client.connection().queue(&REPLICATION_INFO);
                    before = self.receive_info()?;
                    self.receive_pipeline(numbers, sent_ms, visit)?;
                }
                ReadStep::Oversized(at) => {
                    before = self.receive_info()?;
                    self.read_oversized(names, at, sizes[at], visit)?;
                    self.client.connection().queue(&REPLICATION_INFO);
                }
            }
            positions.resize(next, ReplicationOffsetRange::between(&before, &self.receive_info()?));
        }
        Ok(positions)
    }

    fn receive_info(&mut self) -> Result<InfoReply, Error> {
        self.flush()?;
        let info =
            with_bulk(self.client.connection(), |text| InfoReply::parse(&String::from_utf8_lossy(text)));
        info.map_err(|error| self.failure(error))
    }

    /// Returns the approximate size of each key's payload, if the node reports it.
    ///
    /// By default, MEMORY USAGE extrapolates from a few elements, which is quick but overlooks large ones. If the node is short
    /// of memory, a second round measures all elements, in pipelines that the first round has sized.
    fn sizes(&mut self, names: &KeyNames) -> Result<Vec<Option<u64>>, Error> {
        let mut sizes = vec![None; names.len()];
        let command: &[&[u8]] = match self.size_method {
            Some(SizeQueryMethod::MemoryUsage) => &[b"MEMORY", b"USAGE"],
            Some(SizeQueryMethod::StringLength) => &[b"STRLEN"],
            None => return Ok(sizes),
        };
        let max_keys = (self.monitor.pipeline_bytes() / OVERHEAD_BYTES) as usize;
        let mut next = 0;
        while next < names.len() {
            let numbers = names.batch_from(next, self.size_window.min(max_keys));
            next = numbers.end;
            self.ask_sizes(names, numbers.clone(), command, &[], &mut sizes)?;
            let bytes =
                sizes[numbers.clone()].iter().flatten().fold(1, |sum: u64, size| sum.saturating_add(*size));
            let fitting = numbers.len() as u64 * MEASURED_BYTES_MAX / bytes;
            self.size_window = (fitting as usize).clamp(1, max_keys.min(self.size_window * 2));
        }
        let needs_exact_sizes =
            self.size_method == Some(SizeQueryMethod::MemoryUsage) && !self.monitor.has_room_for_dataset();
        next = 0;
        while needs_exact_sizes && next < names.len() {
            let count = count_fitting(names.batch_from(next, max_keys), MEASURED_BYTES_MAX, |at| {
                sizes[at].unwrap_or(0)
            });
            self.ask_sizes(names, next..next + count, command, &[b"SAMPLES", b"0"], &mut sizes)?;
            next += count;
        }
        Ok(sizes)
    }

    /// Sends one pipeline of size queries, in which each key stands between `command` and `options`.
    fn ask_sizes(
        &mut self,
        names: &KeyNames,
        numbers: Range<usize>,
        command: &[&[u8]],
        options: &[&[u8]],
        sizes: &mut [Option<u64>],
    ) -> Result<(), Error> {
        let mut words = [command, &[b""], options].concat();
        for at in numbers.clone() {
            words[command.len()] = names.get(at);
            self.client.connection().queue(&words);
        }
        self.flush()?;
        for at in numbers {
            sizes[at] = match self.receive_head()? {
                ReplyHeader::Integer(bytes) => u64::try_from(bytes).ok(),
                ReplyHeader::Null => Some(0),
                ReplyHeader::Error(error) if error.is_unavailable() || error.code() == "WRONGTYPE" => None,
                ReplyHeader::Error(error) => return Err(self.failure(error)),
                ReplyHeader::Bulk(_) | ReplyHeader::Array(_) => return Err(self.failure(unexpected())),
            };
        }
        Ok(())
    }

    /// Chooses the next batch of keys, starting at `next`, whose replies fit in the node's free memory. Advances `next`
    /// past the batch.
    fn next_step(
        &mut self,
        names: &KeyNames,
        sizes: &[Option<u64>],
        next: &mut usize,
    ) -> Result<Option<ReadStep>, Error> {
        let start = *next;
        if start == names.len() {
            return Ok(None);
        }
        self.monitor.refresh_if_stale(&mut self.client)?;
        let unknown_size = if self.monitor.has_room_for_dataset() { 0 } else { u64::MAX };
        let size = |at: usize| sizes[at].unwrap_or(unknown_size).saturating_add(OVERHEAD_BYTES);
        let candidates = names.batch_from(start, self.window.min(self.pace.step()));
        let count = count_fitting(candidates, self.monitor.pipeline_bytes(), size);
        self.pace.take(count);
        *next += count;
        let is_oversized = size(start) > self.monitor.dump_bytes();
        Ok(Some(if is_oversized { ReadStep::Oversized(start) } else { ReadStep::Pipeline(start..*next) }))
    }

    fn read_pipeline(
        &mut self,
        names: &KeyNames,
        numbers: Range<usize>,
        visit: DumpVisitor<'_>,
    ) -> Result<(), Error> {
        let sent_ms = self.queue_pipeline(names, numbers.clone());
        self.flush()?;
        self.receive_pipeline(numbers, sent_ms, visit)
    }

    /// Queues the TTL and DUMP commands for the given keys. Returns the current time on the node's clock.
    fn queue_pipeline(&mut self, names: &KeyNames, numbers: Range<usize>) -> i64 {
        // Without TIME, expiration times are computed as send time plus PTTL. Queue all PTTL commands first, so that a
        // slow DUMP cannot skew the results.
        let ttls_come_first = self.expiry_method == ExpiryQueryMethod::LocalClock;
        if ttls_come_first {
            numbers.clone().for_each(|at| self.queue_expiry(names.get(at)));
        }
        for name in numbers.map(|at| names.get(at)) {
            if !ttls_come_first {
                self.queue_expiry(name);
            }
            self.client.connection().queue(&[b"DUMP", name]);
        }
        self.now_ms()
    }

    fn receive_pipeline(
        &mut self,
        numbers: Range<usize>,
        sent_ms: i64,
        visit: DumpVisitor<'_>,
    ) -> Result<(), Error> {
        let mut early_expiries = VecDeque::new();
        if self.expiry_method == ExpiryQueryMethod::LocalClock {
            early_expiries =
                numbers.clone().map(|_| self.receive_expiry(sent_ms)).collect::<Result<_, _>>()?;
        }
        let count = numbers.len() as u64;
        let mut bytes = 1;
        for number in numbers {
            let expiry = match early_expiries.pop_front() {
                Some(expiry) => expiry,
                None => self.receive_expiry(sent_ms)?,
            };
            let mut outcome = Ok(());
            let len =
                receive_dump(self.client.connection(), expiry, &mut |dump| outcome = visit(number, dump));
            bytes += len.map_err(|error| self.failure(error))?;
            outcome?;
        }
        let fitting = (count * self.monitor.pipeline_bytes() / bytes) as usize;
        self.window = fitting.clamp(1, WINDOW_MAX.min(self.window * 2));
        Ok(())
    }

    fn queue_expiry(&mut self, name: &[u8]) {
        if self.expiry_method == ExpiryQueryMethod::ServerClock {
            self.client.connection().queue(&["TIME"]);
        }
        self.client.connection().queue(&[self.expiry_method.command().as_bytes(), name]);
    }

    /// Reads a key's expiration time, converting a PTTL reply to the equivalent PEXPIRETIME reply.
    fn receive_expiry(&mut self, sent_ms: i64) -> Result<ReplyHeader, Error> {
        let base_ms = match self.expiry_method {
            ExpiryQueryMethod::Absolute => 0,
            ExpiryQueryMethod::ServerClock => {
                receive_time_ms(self.client.connection()).map_err(|error| self.failure(error))?
            }
            ExpiryQueryMethod::LocalClock => sent_ms,
        };
        Ok(match self.receive_head()? {
            ReplyHeader::Integer(time_ms @ 0..) => ReplyHeader::Integer(base_ms.saturating_add(time_ms)),
            other => other,
        })
    }

    /// Reads a key in pieces. If that is impossible or unnecessary, uses DUMP, unless the key is known to be too large.
    fn read_oversized(
        &mut self,
        names: &KeyNames,
        at: usize,
        size: Option<u64>,
        visit: DumpVisitor<'_>,
    ) -> Result<(), Error> {
        if self.size_method.is_none() {
            return self.read_pipeline(names, at..at + 1, visit);
        }
        let key = names.get(at);
        let size = size.unwrap_or(0);
        let KeyReader { client, monitor, .. } = self;
        let mut pieces = PieceReader {
            client,
            monitor,
            key,
            size,
            has_changed: false,
            clock_offset_ms: self.clock_offset_ms,
            limits: EncodingLimits::default(),
        };
        let outcome = pieces.read();
        let size = pieces.size;
        let payload = match outcome {
            Ok(Some(payload)) => payload,
            Ok(None) => return visit(at, DumpReply::Absent),
            Err(PieceError::Node(error)) => return Err(self.failure(error)),
            Err(_) if size <= self.monitor.indivisible_bytes() => {
                return self.read_pipeline(names, at..at + 1, visit);
            }
            Err(reason) => {
                let alternative = match self.monitor.info.link() {
                    None => "read from a replica",
                    Some(_) => "set replica-ignore-maxmemory yes and allow CONFIG GET",
                };
                let reason = format!(
                    "the value is too large for the server's free memory, and {reason}. Raise maxmemory, or {alternative}"
                );
                return visit(at, DumpReply::Unreadable(reason));
            }
        };
        self.queue_expiry(key);
        self.flush()?;
        let dump = match self.receive_expiry(self.now_ms())? {
            ReplyHeader::Integer(..=-2) => DumpReply::Absent,
            ReplyHeader::Integer(at_ms) => {
                DumpReply::Small { expire_at_ms: (at_ms >= 0).then_some(at_ms), payload: &payload }
            }
            ReplyHeader::Error(error) if error.is_unavailable() => DumpReply::refused(&error),
            ReplyHeader::Error(error) => return Err(self.failure(error)),
            _ => return Err(self.failure(unexpected())),
        };
        visit(at, dump)
    }

    fn now_ms(&self) -> i64 {
        unix_ms() + self.clock_offset_ms
    }

    fn flush(&mut self) -> Result<(), Error> {
        self.client.connection().flush().map_err(|error| self.failure(error))
    }

    fn receive_head(&mut self) -> Result<ReplyHeader, Error> {
        head(self.client.connection()).map_err(|error| self.failure(error))
    }

    fn failure(&self, error: ClientError) -> Error {
        error.at(self.client.address()).into()
    }
}

/// Returns how many of the first keys fit in `limit_bytes` together, but at least one.
fn count_fitting(numbers: Range<usize>, limit_bytes: u64, size: impl Fn(usize) -> u64) -> usize {
    let mut total = 0_u64;
    let fitting = numbers.take_while(|&at| {
        total = total.saturating_add(size(at));
        total <= limit_bytes
    });
    fitting.count().max(1)
}

/// Whether the node is too old for PEXPIRETIME and functions.
pub fn is_before_redis_7(info: &InfoReply) -> bool {
    info.text("redis_version")
        .split('.')
        .next()
        .and_then(|major| major.parse().ok())
        .is_some_and(|major: u32| major < 7)
}
