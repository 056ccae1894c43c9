//! The script cache, which maps SHA1 digests to script sources and is shared by all threads. Each thread compiles its
//! own copy of a script.

use crate::flags::{self, ScriptFlags};
use crate::{KeyAccessScope, names_search_command};
use foldhash::HashMap;
use parking_lot::RwLock;
use sha1::{Digest, Sha1};
use std::hash::{Hash, Hasher};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

/// The maximum number of scripts cached by EVAL rather than SCRIPT LOAD, as in Valkey 8. Without a limit, clients that
/// embed values in their scripts would exhaust memory.
const EVICTABLE_MAX: usize = 500;

/// The SHA1 of a script, as 40 hex digits in lower case.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct ScriptSha([u8; 40]);

/// Hashes only the first 16 hex digits, which provide enough entropy.
impl Hash for ScriptSha {
    fn hash<H: Hasher>(&self, state: &mut H) {
        let (first, _) = self.0.split_first_chunk::<16>().expect("40 digits");
        state.write_u128(u128::from_ne_bytes(*first));
    }
}

impl ScriptSha {
    pub fn of(body: &[u8]) -> ScriptSha {
        ScriptSha::finish(Sha1::new_with_prefix(body))
    }

    pub fn finish(hasher: Sha1) -> ScriptSha {
        let mut hex = [0; 40];
        base16ct::lower::encode(&hasher.finalize(), &mut hex).expect("two digits for each byte");
        ScriptSha(hex)
    }

    /// Parses a command argument. Returns `None` unless it is 40 bytes long.
    pub fn parse(text: &[u8]) -> Option<ScriptSha> {
        let mut hex: [u8; 40] = text.try_into().ok()?;
        hex.make_ascii_lowercase();
        Some(ScriptSha(hex))
    }

    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

pub struct Script {
    pub sha: ScriptSha,
    pub body: Box<[u8]>,
    pub flags: ScriptFlags,
    /// The length of the shebang line, or 0 if there is none.
    pub head_len: usize,
    /// Whether the script may call a search command. See [`names_search_command`].
    pub may_search: bool,
    /// The keys that the script can access. Set when it is first compiled.
    pub(crate) reach: OnceLock<KeyAccessScope>,
    /// A logical timestamp for LRU eviction, or 0 if the script was never evictable.
    last_use: AtomicU64,
}

impl Script {
    pub fn new(body: &[u8], sha: ScriptSha) -> Result<Script, Vec<u8>> {
        let (flags, head_len) = flags::flags_of_script(body)?;
        let reach = OnceLock::new();
        let may_search = names_search_command(body);
        Ok(Script { sha, body: body.into(), flags, head_len, may_search, reach, last_use: AtomicU64::new(0) })
    }

    #[inline]
    pub fn reach(&self) -> KeyAccessScope {
        self.reach.get().copied().unwrap_or(KeyAccessScope::Everything)
    }

    pub fn code(&self) -> &[u8] {
        &self.body[self.head_len..]
    }

    fn memory_bytes(&self) -> u64 {
        (size_of::<Script>() + self.body.len()) as u64
    }
}

/// How long a script stays in the cache.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum ScriptRetention {
    /// Until SCRIPT FLUSH.
    Pinned,
    /// Until evicted in LRU order, when evictable scripts exceed [`EVICTABLE_MAX`] in number or `limit_bytes` in size.
    /// A `limit_bytes` of 0 means no size limit.
    Evictable { limit_bytes: u64 },
}

#[derive(Default)]
pub struct ScriptCache {
    entries: RwLock<ScriptCacheEntries>,
    /// The logical clock for LRU eviction. It advances when an evictable script is used.
    uses: AtomicU64,
    /// Incremented by each flush. Threads then drop the scripts they have compiled.
    epoch: AtomicU64,
    bytes: AtomicU64,
    /// The number of evicted scripts, for INFO.
    pub evicted: AtomicU64,
}

#[derive(Default)]
struct ScriptCacheEntries {
    by_sha: HashMap<ScriptSha, Arc<Script>>,
    evictable: Vec<Arc<Script>>,
}

impl ScriptCache {
    /// Returns a script, and marks it as recently used.
    pub fn get(&self, sha: &ScriptSha) -> Option<Arc<Script>> {
        let script = self.entries.read().by_sha.get(sha).cloned()?;
        let last_use = script.last_use.load(Ordering::Relaxed);
        if last_use != 0 && last_use != self.uses.load(Ordering::Relaxed) {
            self.note_use(&script);
        }
        Some(script)
    }

    fn note_use(&self, script: &Script) {
        script.last_use.store(self.uses.fetch_add(1, Ordering::Relaxed) + 1, Ordering::Relaxed);
    }

    /// Returns a script without marking it as recently used.
    pub fn peek(&self, sha: &ScriptSha) -> Option<Arc<Script>> {
        self.entries.read().by_sha.get(sha).cloned()
    }

    pub fn flags_of(&self, sha: &ScriptSha) -> Option<ScriptFlags> {
        self.entries.read().by_sha.get(sha).map(|script| script.flags)
    }

    /// Adds a script. If it is already cached, the only effect is to pin it if requested.
    pub fn add(&self, script: Arc<Script>, retention: ScriptRetention) {
        let mut entries = self.entries.write();
        if entries.by_sha.contains_key(&script.sha) {
            if retention == ScriptRetention::Pinned {
                entries.evictable.retain(|other| other.sha != script.sha);
            }
            return;
        }
        if let ScriptRetention::Evictable { limit_bytes } = retention {
            let bytes_with = |others: &[Arc<Script>]| {
                others.iter().chain([&script]).map(|script| script.memory_bytes()).sum::<u64>()
            };
            while entries.evictable.len() >= EVICTABLE_MAX
                || limit_bytes > 0
                    && !entries.evictable.is_empty()
                    && bytes_with(&entries.evictable) > limit_bytes
            {
                self.evict(&mut entries);
            }
            self.note_use(&script);
            entries.evictable.push(script.clone());
        }
        self.bytes.fetch_add(script.memory_bytes(), Ordering::Relaxed);
        entries.by_sha.insert(script.sha, script);
    }

    /// Removes the evictable script that was used least recently.
    fn evict(&self, entries: &mut ScriptCacheEntries) {
        let last_use = |&at: &usize| entries.evictable[at].last_use.load(Ordering::Relaxed);
        let Some(oldest) = (0..entries.evictable.len()).min_by_key(last_use) else { return };
        let script = entries.evictable.swap_remove(oldest);
        entries.by_sha.remove(&script.sha);
        self.bytes.fetch_sub(script.memory_bytes(), Ordering::Relaxed);
        self.evicted.fetch_add(1, Ordering::Relaxed);
    }

    pub fn flush(&self) {
        let mut entries = self.entries.write();
        let flushed = std::mem::take(&mut *entries);
        self.epoch.fetch_add(1, Ordering::Release);
        self.bytes.store(0, Ordering::Relaxed);
        drop(entries);
        drop(flushed);
    }

    #[inline]
    pub fn epoch(&self) -> u64 {
        self.epoch.load(Ordering::Acquire)
    }

    pub fn len(&self) -> usize {
        self.entries.read().by_sha.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the memory used by the cached scripts, in bytes.
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }
}
