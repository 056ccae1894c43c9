//! The metadata needed to check, route and run a command: its arity, flags and keys.

use crate::secrets::SecretArgs;
use protocol::{Argv, Module};

/// A function that finds keys that key specs cannot describe. It passes each key's position and flags to the callback.
pub(crate) type KeyFinder = fn(Argv<'_>, &mut dyn FnMut(usize, KeyFlags));

/// A function that computes, from a command's arguments, the actual flags of a key marked [`KeyFlags::VARIABLE_FLAGS`].
pub(crate) type KeyFlagsFn = fn(Argv<'_>) -> KeyFlags;

bitflags::bitflags! {
    /// Command flags. Pre-execution checks depend on these flags, never on a command's name. The upper 32 bits are
    /// specific to Balas, and COMMAND does not show them.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub struct Flags: u64 {
        const WRITE = 1 << 0;
        const READONLY = 1 << 1;
        const DENYOOM = 1 << 2;
        const ADMIN = 1 << 4;
        const PUBSUB = 1 << 5;
        const NOSCRIPT = 1 << 6;
        const BLOCKING = 1 << 8;
        const LOADING = 1 << 9;
        const STALE = 1 << 10;
        const SKIP_MONITOR = 1 << 11;
        const SKIP_SLOWLOG = 1 << 12;
        const ASKING = 1 << 13;
        const FAST = 1 << 14;
        const NO_AUTH = 1 << 15;
        const MAY_REPLICATE = 1 << 16;
        const SENTINEL = 1 << 17;
        const ONLY_SENTINEL = 1 << 18;
        const NO_MANDATORY_KEYS = 1 << 19;
        const PROTECTED = 1 << 20;
        const NO_ASYNC_LOADING = 1 << 23;
        const NO_MULTI = 1 << 24;
        const ALLOW_BUSY = 1 << 26;
        const TOUCHES_ARBITRARY_KEYS = 1 << 28;

        /// Needs exclusive access: no command may run on another IO thread at the same time.
        const EXCLUSIVE = 1 << 32;
        /// Reads keys that are not among its arguments, locking their slots as it goes. Inside a transaction, the
        /// command needs exclusive access: the transaction already holds slot locks, so taking more out of order could
        /// deadlock.
        const WALKS = 1 << 33;
        /// Runs immediately inside MULTI instead of being queued.
        const NOT_QUEUED = 1 << 34;
        /// Moves keys between nodes. While a slot is being migrated, both nodes accept the command.
        const MOVES_KEYS = 1 << 35;
        /// Accesses keys in a second database in addition to the selected one.
        const TWO_DATABASES = 1 << 36;
        /// Can read arbitrary keys through patterns, like SORT with BY or GET. Those keys cannot be locked in advance,
        /// so the handler requests exclusive access when it finds a pattern.
        const PATTERNS = 1 << 43;
        /// Is always propagated if it succeeds, even if it has changed nothing.
        const ALWAYS_PROPAGATED = 1 << 37;
        /// Runs the queued commands of a transaction.
        const RUNS_QUEUE = 1 << 39;
        /// Runs a script or function.
        const RUNS_SCRIPT = 1 << 40;
        /// Runs a function, whose name is the first argument.
        const RUNS_FUNCTION = 1 << 41;
        /// Runs a script, whose SHA1 is the first argument.
        const BY_SHA = 1 << 42;
        /// Is allowed for subscribed clients in RESP2.
        const WHILE_SUBSCRIBED = 1 << 38;
        /// Replies with push messages, which CLIENT REPLY does not suppress.
        const PUSHES = 1 << 44;
        /// Takes only a short time, although Redis does not mark it as FAST. As with FAST commands, consecutive calls
        /// are timed together to save clock reads.
        const BRIEF = 1 << 45;
        /// Is rejected after a failed save, as write commands are, so that monitoring tools notice the problem.
        const TELLS_OF_DISK = 1 << 46;
        /// Allows the next command to use a slot that is being imported.
        const STARTS_ASKING = 1 << 47;
        /// A preceding CLIENT CACHING stays in effect after any of this command's subcommands.
        const KEEPS_CACHING = 1 << 48;
        /// Counts the keys in all slots. Needs exclusive access inside a script, and also inside a transaction if there
        /// is more than one IO thread.
        const COUNTS_KEYS = 1 << 49;
        /// Is not denied by `-@blocking`, for compatibility with Redis 7, where the command is not in
        /// that category.
        const ALLOWED_WITHOUT_BLOCKING = 1 << 50;
        /// May promote a replica or change its master, so it waits until the replica has applied the writes that it has
        /// reported as received. Requires `EXCLUSIVE`.
        const CHANGES_ROLE = 1 << 57;
        /// Is refused inside MULTI only under Valkey's identity.
        const NO_MULTI_IN_VALKEY = 1 << 61;
        /// Can appear in the replication stream, but is not written to the AOF.
        const NOT_STORED = 1 << 63;
        /// Can appear in the AOF or the replication stream, but changes no data when replayed, like SELECT or PING.
        const LOGGED_WITHOUT_DATA = 1 << 55;
        /// An administrative command that changes nothing, so the audit log does not record it.
        const CHANGES_NOTHING = 1 << 56;
    }

    /// ACL categories.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub struct Acl: u32 {
        const KEYSPACE = 1 << 0;
        const READ = 1 << 1;
        const WRITE = 1 << 2;
        const SET = 1 << 3;
        const SORTEDSET = 1 << 4;
        const LIST = 1 << 5;
        const HASH = 1 << 6;
        const STRING = 1 << 7;
        const BITMAP = 1 << 8;
        const HYPERLOGLOG = 1 << 9;
        const GEO = 1 << 10;
        const STREAM = 1 << 11;
        const ARRAY = 1 << 28;
        const PUBSUB = 1 << 12;
        const ADMIN = 1 << 13;
        const FAST = 1 << 14;
        const SLOW = 1 << 15;
        const BLOCKING = 1 << 16;
        const DANGEROUS = 1 << 17;
        const CONNECTION = 1 << 18;
        const TRANSACTION = 1 << 19;
        const SCRIPTING = 1 << 20;
        const PATHHASH = 1 << 30;
        const JSON = 1 << 21;
        const BLOOM = 1 << 22;
        const SEARCH = 1 << 23;
        const CUCKOO = 1 << 24;
        const CMS = 1 << 25;
        const TOPK = 1 << 26;
        const TDIGEST = 1 << 27;
        const TIMESERIES = 1 << 29;
    }

    /// The way in which a command uses the keys of a key spec.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub struct KeyFlags: u16 {
        const RO = 1 << 0;
        const RW = 1 << 1;
        const OW = 1 << 2;
        const RM = 1 << 3;
        const ACCESS = 1 << 4;
        const UPDATE = 1 << 5;
        const INSERT = 1 << 6;
        const DELETE = 1 << 7;
        const NOT_KEY = 1 << 8;
        const INCOMPLETE = 1 << 9;
        const VARIABLE_FLAGS = 1 << 10;
    }
}

impl KeyFlags {
    /// The access modes that can modify a key.
    pub const CHANGING: KeyFlags = KeyFlags::RW.union(KeyFlags::OW).union(KeyFlags::RM);
    /// The operations that need write permission.
    pub const WRITING: KeyFlags = KeyFlags::INSERT.union(KeyFlags::DELETE).union(KeyFlags::UPDATE);
}

/// The group in COMMAND DOCS.
#[derive(Clone, Copy, PartialEq, Eq, Debug, strum::IntoStaticStr)]
#[strum(const_into_str, serialize_all = "kebab-case")]
pub enum CommandGroup {
    Generic,
    String,
    List,
    Set,
    SortedSet,
    Hash,
    Pubsub,
    Transactions,
    Connection,
    Server,
    Scripting,
    Hyperloglog,
    Cluster,
    Sentinel,
    Geo,
    Stream,
    Bitmap,
    Array,
    #[strum(serialize = "pathhash")]
    PathHash,
    /// Commands that Redis and Valkey provide through the given module.
    Module(Module),
}

impl CommandGroup {
    pub fn module(self) -> Option<Module> {
        if let CommandGroup::Module(module) = self { Some(module) } else { None }
    }
}

/// The position at which the search for keys begins.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum BeginSearch {
    Index(usize),
    /// The argument after the given keyword. The keyword is searched for from the given index, or backward from the end
    /// if the index is negative.
    Keyword(&'static str, i32),
    Unknown,
}

/// Selects which arguments are keys, starting at the [`BeginSearch`] position.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FindKeys {
    /// Every `step`th argument up to `last`, which is relative to the start position, or to the end if negative. If
    /// `limit` is greater than 1, only the first `1/limit` of the remaining arguments are considered.
    Range {
        last: i32,
        step: usize,
        limit: usize,
    },
    /// The argument at `index` is the number of keys, and the keys start at `first`. Both indexes are relative to the
    /// start position.
    KeyNum {
        index: usize,
        first: usize,
        step: usize,
    },
    Unknown,
}

/// A rule that describes the positions of keys.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct KeySpec {
    pub begin: BeginSearch,
    pub find: FindKeys,
    pub flags: KeyFlags,
}

impl KeySpec {
    const fn new(begin: BeginSearch, find: FindKeys) -> KeySpec {
        KeySpec { begin, find, flags: KeyFlags::empty() }
    }

    /// Creates a spec for a single key at position `pos`. Can be extended with [`KeySpec::range`] or
    /// [`KeySpec::keynum`].
    pub const fn index(pos: usize) -> KeySpec {
        KeySpec::new(BeginSearch::Index(pos), FindKeys::Range { last: 0, step: 1, limit: 0 })
    }

    pub const fn keyword(word: &'static str, from: i32) -> KeySpec {
        KeySpec::new(BeginSearch::Keyword(word, from), FindKeys::Range { last: 0, step: 1, limit: 0 })
    }

    /// Creates a spec for keys whose positions a key spec cannot describe.
    pub const fn unknown() -> KeySpec {
        KeySpec::new(BeginSearch::Unknown, FindKeys::Unknown)
    }

    pub const fn range(mut self, last: i32, step: usize, limit: usize) -> KeySpec {
        self.find = FindKeys::Range { last, step, limit };
        self
    }

    pub const fn keynum(mut self, index: usize, first: usize, step: usize) -> KeySpec {
        self.find = FindKeys::KeyNum { index, first, step };
        self
    }

    pub const fn flags(mut self, flags: KeyFlags) -> KeySpec {
        self.flags = flags;
        self
    }

    /// Calls `f` with the position of each key. Fails if the arguments do not match.
    #[inline]
    pub fn each(&self, argv: Argv<'_>, f: &mut impl FnMut(usize)) -> Result<(), KeySpecMismatch> {
        let argc = argv.len();
        let begin = match self.begin {
            BeginSearch::Index(pos) => pos,
            BeginSearch::Keyword(word, from) => match keyword_position(argv, word, from) {
                Some(pos) => pos + 1,
                None => return Ok(()),
            },
            BeginSearch::Unknown => return Ok(()),
        };
        let (first, last, step) = match self.find {
            FindKeys::Range { last, step, limit } => {
                let last = match last {
                    last if last >= 0 => begin + last as usize,
                    -1 if limit > 1 => begin + (argc - begin.min(argc)) / limit - 1,
                    last => argc.checked_sub(last.unsigned_abs() as usize).ok_or(KeySpecMismatch)?,
                };
                (begin, last, step)
            }
            FindKeys::KeyNum { index, first, step } => {
                if begin + index >= argc {
                    return Err(KeySpecMismatch);
                }
                let count = protocol::number::parse_i64(argv.get(begin + index))
                    .filter(|&n| n >= 0)
                    .ok_or(KeySpecMismatch)?;
                if count == 0 {
                    return Ok(());
                }
                let last =
                    (count as usize - 1).checked_mul(step).and_then(|span| span.checked_add(begin + first));
                (begin + first, last.ok_or(KeySpecMismatch)?, step)
            }
            FindKeys::Unknown => return Ok(()),
        };
        if last >= argc && first <= last {
            return Err(KeySpecMismatch);
        }
        (first..=last).step_by(step).for_each(f);
        Ok(())
    }
}

fn keyword_position(argv: Argv<'_>, word: &str, from: i32) -> Option<usize> {
    let is_word = |&i: &usize| argv.get(i).eq_ignore_ascii_case(word.as_bytes());
    match usize::try_from(from) {
        Ok(from) => (from..argv.len()).find(is_word),
        Err(_) => (1..=argv.len().checked_sub(from.unsigned_abs() as usize)?).rev().find(is_word),
    }
}

/// Describes which arguments are Pub/Sub channels, for ACL checks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ChannelSpec {
    /// If set, only the first argument is a channel. If not, every argument is.
    is_first_only: bool,
    /// The arguments are channel patterns rather than channel names.
    pub are_patterns: bool,
}

impl ChannelSpec {
    pub const FIRST: ChannelSpec = ChannelSpec { is_first_only: true, are_patterns: false };
    pub const ALL: ChannelSpec = ChannelSpec { is_first_only: false, are_patterns: false };
    pub const ALL_PATTERNS: ChannelSpec = ChannelSpec { is_first_only: false, are_patterns: true };

    pub fn positions(self, argc: usize) -> std::ops::Range<usize> {
        1..if self.is_first_only { argc.min(2) } else { argc }
    }
}

/// The databases that a command uses, for ACL checks. A command with keys always uses the selected database as well.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DatabaseSpec {
    /// The selected database, if the command reads or writes data.
    Selected,
    /// The database named by the first argument, which the command selects.
    Selects,
    /// The databases named by the arguments at the given positions.
    Arguments(&'static [usize]),
    /// The database named after each occurrence of the given keyword, searching from the given position.
    Keyword(&'static str, usize),
    /// Database 0, regardless of which one is selected.
    First,
    All,
}

/// The arguments do not match the key specs.
#[derive(Debug, PartialEq, Eq)]
pub struct KeySpecMismatch;

/// The definition of a command, without its handler and its documentation.
pub struct CommandDefinition {
    /// The lowercase name. A subcommand's name does not include its container.
    pub name: &'static str,
    /// The number of arguments, including the command name. `-N` means at least `N`.
    pub arity: i32,
    /// An option that newer Redis or Valkey versions accept beyond the fixed arity. Any other extra argument gets the
    /// arity error, as in older versions.
    pub extra_option: Option<&'static str>,
    pub flags: Flags,
    pub keys: &'static [KeySpec],
    /// Finds the keys that key specs cannot describe.
    pub finder: Option<KeyFinder>,
    /// Whether `finder` reports all of the command's keys. If so, the key specs are used only in COMMAND output.
    pub(crate) finds_all: bool,
    pub variable_flags: Option<KeyFlagsFn>,
    /// How the command accesses keys that it does not name. The user needs these permissions on all keys.
    pub all_keys: Option<KeyFlags>,
    pub channels: Option<ChannelSpec>,
    pub databases: DatabaseSpec,
    pub acl: Acl,
    pub group: CommandGroup,
    pub secrets: SecretArgs,
}

impl CommandDefinition {
    #[inline]
    pub fn arity_fits(&self, argv: Argv<'_>) -> bool {
        let count = self.arity.unsigned_abs() as usize;
        argv.len() == count || argv.len() > count && (self.arity < 0 || self.has_extra_option(argv))
    }

    #[cold]
    fn has_extra_option(&self, argv: Argv<'_>) -> bool {
        let extra = argv.tail(self.arity as usize);
        extra.len() == 1
            && self.extra_option.is_some_and(|word| extra.get(0).eq_ignore_ascii_case(word.as_bytes()))
    }

    /// Calls `f` with the position of each key.
    #[inline]
    pub fn each_key(
        &self,
        argv: Argv<'_>,
        mut f: impl FnMut(usize, KeyFlags),
    ) -> Result<(), KeySpecMismatch> {
        for spec in self.keys {
            if !spec.flags.contains(KeyFlags::NOT_KEY) && !self.finds_all {
                spec.each(argv, &mut |pos| f(pos, spec.flags))?;
            }
        }
        if let Some(finder) = self.finder {
            finder(argv, &mut f);
        }
        Ok(())
    }

    /// Like [`CommandDefinition::each_key`], including shard channels, which are routed like keys.
    pub fn each_routed(&self, argv: Argv<'_>, mut f: impl FnMut(usize)) -> Result<(), KeySpecMismatch> {
        for spec in self.keys.iter().filter(|spec| spec.flags.contains(KeyFlags::NOT_KEY)) {
            spec.each(argv, &mut |pos| f(pos))?;
        }
        self.each_key(argv, |pos, _| f(pos))
    }

    /// Whether the argument at position `at` is a database index.
    pub fn names_database(&self, argv: Argv<'_>, at: usize) -> bool {
        match self.databases {
            DatabaseSpec::Selected | DatabaseSpec::First | DatabaseSpec::All => false,
            DatabaseSpec::Selects => at == 1,
            DatabaseSpec::Arguments(positions) => positions.contains(&at),
            DatabaseSpec::Keyword(word, from) => {
                at > from && argv.get(at - 1).eq_ignore_ascii_case(word.as_bytes())
            }
        }
    }

    /// Returns a key's actual flags for the arguments `argv`. These differ from `flags` only for keys marked
    /// `VARIABLE_FLAGS`.
    pub fn flags_of_call(&self, argv: Argv<'_>, flags: KeyFlags) -> KeyFlags {
        if !flags.contains(KeyFlags::VARIABLE_FLAGS) {
            return flags;
        }
        self.variable_flags.map_or(flags, |of_call| of_call(argv))
    }

    /// Whether the command is administrative, and therefore recorded in the audit log. An administrative command
    /// changes the server itself, or all keys, functions or scripts at once. Commands with key arguments never count,
    /// even if they are in `@dangerous`.
    pub fn is_administrative(&self) -> bool {
        let categories = self.acl_categories();
        let stops_script = categories.contains(Acl::SCRIPTING) && self.flags.contains(Flags::ALLOW_BUSY);
        let may_change =
            !self.flags.intersects(Flags::READONLY | Flags::CHANGES_NOTHING) && self.keys.is_empty();
        may_change && (categories.intersects(Acl::ADMIN | Acl::DANGEROUS | Acl::WRITE) || stops_script)
    }

    /// Returns the categories for which a `-@category` rule denies the command. These can differ from `acl_categories`:
    /// for example, `-@write` denies every command that changes a search index, even those that `+@write` does not
    /// allow.
    pub fn denying_categories(&self) -> Acl {
        let mut categories = self.acl_categories();
        if self.flags.contains(Flags::WRITE) {
            categories.insert(Acl::WRITE);
        }
        if self.flags.contains(Flags::ALLOWED_WITHOUT_BLOCKING) {
            categories.remove(Acl::BLOCKING);
        }
        categories
    }

    /// Returns the ACL categories, including those that follow from the flags.
    pub fn acl_categories(&self) -> Acl {
        let mut acl = self.acl;
        // Search commands get no implied categories, because in Redis, `@read` and `@write` do not allow a user to
        // create or inspect indexes.
        if acl.contains(Acl::SEARCH) {
            return acl;
        }
        let mut add = |condition: bool, category: Acl| {
            if condition {
                acl |= category;
            }
        };
        let has = |flag| self.flags.contains(flag);
        add(has(Flags::WRITE), Acl::WRITE);
        add(has(Flags::READONLY) && !self.acl.contains(Acl::SCRIPTING), Acl::READ);
        add(has(Flags::ADMIN), Acl::ADMIN | Acl::DANGEROUS);
        add(has(Flags::PUBSUB), Acl::PUBSUB);
        // A module command is in `@fast` only if it declares that category explicitly, and is never in `@slow`.
        let is_built_in = self.group.module().is_none();
        add(has(Flags::FAST) && is_built_in, Acl::FAST);
        add(has(Flags::BLOCKING), Acl::BLOCKING);
        if !acl.contains(Acl::FAST) && is_built_in {
            acl |= Acl::SLOW;
        }
        acl
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::ArgVec;

    fn keys(spec: KeySpec, line: &str) -> Result<Vec<usize>, KeySpecMismatch> {
        let argv: ArgVec = line.split(' ').map(str::as_bytes).collect();
        let mut found = Vec::new();
        spec.each(argv.as_argv(), &mut |pos| found.push(pos))?;
        Ok(found)
    }

    #[test]
    fn each_flag_has_its_own_bit() {
        use bitflags::Flags as _;
        let one_by_one = Flags::FLAGS.iter().map(|flag| flag.value().bits().count_ones()).sum::<u32>();
        assert_eq!(one_by_one, Flags::all().bits().count_ones());
        assert_eq!(one_by_one as usize, Flags::FLAGS.len());
    }

    #[test]
    fn key_specs_find_the_keys() {
        assert_eq!(keys(KeySpec::index(1), "set k v"), Ok(vec![1]));
        assert_eq!(keys(KeySpec::index(1).range(-1, 2, 0), "mset a 1 b 2"), Ok(vec![1, 3]));
        assert_eq!(keys(KeySpec::index(1).range(-2, 1, 0), "blpop a b 0"), Ok(vec![1, 2]));
        assert_eq!(keys(KeySpec::index(1).keynum(0, 1, 1), "zunion 2 a b x"), Ok(vec![2, 3]));
        assert_eq!(keys(KeySpec::index(1).keynum(0, 1, 1), "zunion 3 a b"), Err(KeySpecMismatch));
        assert_eq!(keys(KeySpec::index(1).keynum(0, 1, 1), "zunion x a b"), Err(KeySpecMismatch));
        assert_eq!(
            keys(KeySpec::index(1).keynum(0, 1, 1), "zunion 9223372036854775807 a b"),
            Err(KeySpecMismatch)
        );
        let streams = KeySpec::keyword("STREAMS", 1).range(-1, 1, 2);
        assert_eq!(keys(streams, "xread count 1 streams a b 0 0"), Ok(vec![4, 5]));
        assert_eq!(keys(streams, "xread count 1"), Ok(vec![]));
        let migrate = KeySpec::keyword("KEYS", -2).range(-1, 1, 0);
        assert_eq!(keys(migrate, "migrate h p  0 1 keys a b"), Ok(vec![7, 8]));
    }
}
