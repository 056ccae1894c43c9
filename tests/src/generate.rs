//! Random commands, made from templates.
//!
//! | in a template | in the command |
//! |---|---|
//! | `word` | the same word |
//! | `one\|two` | one of the words |
//! | `<name>` | a random value of this kind, see [`Generator::placeholder`] |
//! | `[ … ]` | the content or nothing |
//! | `( … )+` | the content, one to five times |
//!
//! One command in twelve then gets an argument too many, too few, or with a wrong value.

pub mod json;
mod modules;
mod newer;
mod newest;
pub mod scripts;

use crate::compare::{Choice, Compare};
use crate::known;

pub const DATABASES: usize = 2;

/// A random command, and how the replies of both servers must agree.
pub struct Step {
    pub argv: Vec<Vec<u8>>,
    pub compare: Compare,
    /// Whether an argument was removed, replaced or added at random.
    pub is_malformed: bool,
}

/// Templates of commands for one type. The keys of a type begin with the same letter.
struct Family {
    letter: char,
    templates: &'static [(&'static str, Compare)],
}

const EXACT: Compare = Compare::Exactly;
const ANY: Compare = Compare::AnyOrder;

const STRINGS: Family = Family {
    letter: 'k',
    templates: &[
        ("SET <key> <string>", EXACT),
        ("SET <key> <string> [ NX|XX ] [ GET ] [ EX <seconds> ]", EXACT),
        ("SET <key> <string> [ PX <ms> ] [ KEEPTTL ] [ NX|XX ]", EXACT),
        ("GET <key>", EXACT),
        ("GETSET <key> <string>", EXACT),
        ("GETDEL <key>", EXACT),
        ("GETEX <key> [ EX <seconds> ] [ PERSIST ]", EXACT),
        ("SETNX <key> <string>", EXACT),
        ("SETEX <key> <seconds> <string>", EXACT),
        ("PSETEX <key> <ms> <string>", EXACT),
        ("SET <key> <string> EXAT 5000000000 [ GET ]", EXACT),
        ("SET <key> <string> PXAT 5000000000000", EXACT),
        ("GETEX <key> EXAT <second>", EXACT),
        ("GETEX <key> PXAT <moment>", EXACT),
        ("APPEND <key> <string>", EXACT),
        ("STRLEN <key>", EXACT),
        ("INCR|DECR <key>", EXACT),
        ("INCRBY|DECRBY <key> <int>", EXACT),
        ("INCRBYFLOAT <key> <float>", EXACT),
        ("MGET ( <any> )+", EXACT),
        ("MSET ( <key> <string> )+", EXACT),
        ("MSETNX ( <key> <string> )+", EXACT),
        ("SETRANGE <key> <offset> <string>", EXACT),
        ("GETRANGE|SUBSTR <key> <int> <int>", EXACT),
        ("SETBIT <key> <offset> 0|1|1", EXACT),
        ("GETBIT <key> <offset>", EXACT),
        ("BITCOUNT <key> [ <int> <int> ]", EXACT),
        ("BITCOUNT <key> <int> <int> BIT|BYTE", EXACT),
        ("BITPOS <key> 0|1 [ <int> ]", EXACT),
        ("BITPOS <key> 0|1 <int> <int> [ BIT|BYTE ]", EXACT),
        ("BITOP AND|OR|XOR <key> ( <key> )+", EXACT),
        ("BITOP NOT <key> <key>", EXACT),
        ("BITFIELD|BITFIELD_RO <key> ( GET <width> <offset> )+", EXACT),
        ("BITFIELD <key> [ OVERFLOW WRAP|SAT|FAIL ] ( INCRBY|SET <width> <offset> <large> )+", EXACT),
        ("LCS <key> <key> [ LEN ] [ IDX ] [ WITHMATCHLEN ] [ MINMATCHLEN <count> ]", EXACT),
    ],
};

const LISTS: Family = Family {
    letter: 'l',
    templates: &[
        ("LPUSH|RPUSH <key> ( <element> )+", EXACT),
        ("LPUSH|RPUSH <key> ( <element> )+", EXACT),
        ("LPUSHX|RPUSHX <key> ( <element> )+", EXACT),
        ("LPOP|RPOP <key> [ <count> ]", EXACT),
        ("LLEN <key>", EXACT),
        ("LINDEX <key> <int>", EXACT),
        ("LSET <key> <int> <element>", EXACT),
        ("LRANGE <key> <int> <int>", EXACT),
        ("LRANGE <key> 0 -1", EXACT),
        ("LTRIM <key> <int> <int>", EXACT),
        ("LREM <key> <int> <element>", EXACT),
        ("LINSERT <key> BEFORE|AFTER <element> <element>", EXACT),
        ("LPOS <key> <element> [ RANK <int> ] [ COUNT <count> ] [ MAXLEN <count> ]", EXACT),
        ("LMOVE <key> <key> LEFT|RIGHT LEFT|RIGHT", EXACT),
        ("RPOPLPUSH <key> <key>", EXACT),
        ("LMPOP <keys> LEFT|RIGHT [ COUNT <count> ]", EXACT),
        ("BLPOP|BRPOP <key> <key> 0.001", EXACT),
        ("BLMOVE <key> <key> LEFT|RIGHT LEFT|RIGHT 0.001", EXACT),
        ("BRPOPLPUSH <key> <key> 0.001", EXACT),
        ("BLMPOP 0.001 <keys> LEFT|RIGHT [ COUNT <count> ]", EXACT),
        ("SORT|SORT_RO <key> ALPHA [ LIMIT <int> <int> ] [ ASC|DESC ]", EXACT),
        (
            "SORT <key> [ BY nosort|weight-*|h*->f1 ] [ LIMIT <int> <int> ] [ GET # ] [ GET k* ] [ DESC ] [ ALPHA ]",
            EXACT,
        ),
        ("SORT <any> ALPHA [ LIMIT <int> <int> ] [ DESC ] STORE <key>", EXACT),
        ("SORT <key> ALPHA GET # GET nothing GET h*->f STORE <key>", EXACT),
    ],
};

const HASHES: Family = Family {
    letter: 'h',
    templates: &[
        ("HSET <key> ( <element> <element> )+", EXACT),
        ("HSET <key> ( <element> <int> )+", EXACT),
        ("HMSET <key> ( <element> <element> )+", EXACT),
        ("HSETNX <key> <element> <element>", EXACT),
        ("HGET <key> <element>", EXACT),
        ("HMGET <key> ( <element> )+", EXACT),
        ("HGETALL <key>", Compare::PairsInAnyOrder),
        ("HKEYS|HVALS <key>", ANY),
        ("HLEN <key>", EXACT),
        ("HDEL <key> ( <element> )+", EXACT),
        ("HEXISTS|HSTRLEN <key> <element>", EXACT),
        ("HINCRBY <key> <element> <int>", EXACT),
        ("HINCRBYFLOAT <key> <element> <float>", EXACT),
        ("HSCAN <key> 0 [ MATCH <pattern> ] [ COUNT <count> ]", Compare::Scan { pairs: true }),
        ("HRANDFIELD <key>", Compare::Random(Choice::HashFields)),
        ("HRANDFIELD <key> <signed> [ WITHVALUES ]", Compare::Random(Choice::HashFields)),
    ],
};

const SETS: Family = Family {
    letter: 's',
    templates: &[
        ("SADD <key> ( <element> )+", EXACT),
        ("SADD <key> ( <int> )+", EXACT),
        ("SREM <key> ( <element> )+", EXACT),
        ("SISMEMBER <key> <element>", EXACT),
        ("SMISMEMBER <key> ( <element> )+", EXACT),
        ("SCARD <key>", EXACT),
        ("SMEMBERS <key>", ANY),
        ("SMOVE <key> <key> <element>", EXACT),
        ("SINTER|SUNION|SDIFF ( <key> )+", ANY),
        ("SINTERSTORE|SUNIONSTORE|SDIFFSTORE <key> ( <key> )+", EXACT),
        ("SINTERCARD <keys> [ LIMIT <count> ]", EXACT),
        ("SORT <key> [ ALPHA ] [ LIMIT <int> <int> ] [ DESC ]", EXACT),
        ("SORT <key> ALPHA [ BY nosort ] STORE <key>", EXACT),
        ("SSCAN <key> 0 [ MATCH <pattern> ] [ COUNT <count> ]", Compare::Scan { pairs: false }),
        ("SPOP <key>", Compare::Random(Choice::Pop)),
        ("SPOP <key> <count>", Compare::Random(Choice::Pop)),
        ("SRANDMEMBER <key>", Compare::Random(Choice::SetMembers)),
        ("SRANDMEMBER <key> <signed>", Compare::Random(Choice::SetMembers)),
    ],
};

const ZSETS: Family = Family {
    letter: 'z',
    templates: &[
        ("ZADD <key> ( <score> <element> )+", EXACT),
        ("ZADD <key> ( <score> <element> )+", EXACT),
        ("ZADD <key> [ NX|XX ] [ GT|LT ] [ CH ] [ INCR ] ( <score> <element> )+", EXACT),
        ("ZADD <key> XX|GT|LT [ CH ] INCR <score> <element>", EXACT),
        ("ZADD <lexkey> ( 0 <element> )+", EXACT),
        ("ZREM <lexkey> ( <element> )+", EXACT),
        ("ZINCRBY <key> <score> <element>", EXACT),
        ("ZREM <key> ( <element> )+", EXACT),
        ("ZSCORE|ZRANK|ZREVRANK <key> <element>", EXACT),
        ("ZRANK|ZREVRANK <key> <element> WITHSCORE", EXACT),
        ("ZMSCORE <key> ( <element> )+", EXACT),
        ("ZCARD <key>", EXACT),
        ("ZCOUNT <key> <bound> <bound>", EXACT),
        ("ZLEXCOUNT <lexkey> <lexbound> <lexbound>", EXACT),
        ("ZRANGE <key> <int> <int> [ REV ] [ WITHSCORES ]", EXACT),
        ("ZRANGE <key> <bound> <bound> BYSCORE [ REV ] [ LIMIT <int> <int> ] [ WITHSCORES ]", EXACT),
        ("ZRANGE <lexkey> <lexbound> <lexbound> BYLEX [ REV ] [ LIMIT <int> <int> ]", EXACT),
        ("ZREVRANGE <key> <int> <int> [ WITHSCORES ]", EXACT),
        ("ZRANGEBYSCORE|ZREVRANGEBYSCORE <key> <bound> <bound> [ WITHSCORES ] [ LIMIT <int> <int> ]", EXACT),
        ("ZRANGEBYLEX|ZREVRANGEBYLEX <lexkey> <lexbound> <lexbound> [ LIMIT <int> <int> ]", EXACT),
        ("ZRANGESTORE <key> <key> <int> <int> [ REV ]", EXACT),
        ("ZRANGESTORE <key> <key> <bound> <bound> BYSCORE [ REV ] [ LIMIT <int> <int> ]", EXACT),
        ("ZREMRANGEBYRANK <key> <int> <int>", EXACT),
        ("ZREMRANGEBYSCORE <key> <bound> <bound>", EXACT),
        ("ZREMRANGEBYLEX <lexkey> <lexbound> <lexbound>", EXACT),
        ("ZPOPMIN|ZPOPMAX <key> [ <count> ]", EXACT),
        ("ZMPOP <keys> MIN|MAX [ COUNT <count> ]", EXACT),
        ("BZPOPMIN|BZPOPMAX <key> <key> 0.001", EXACT),
        ("BZMPOP 0.001 <keys> MIN|MAX [ COUNT <count> ]", EXACT),
        ("SORT <key> ALPHA [ LIMIT <int> <int> ] [ DESC ]", EXACT),
        ("SORT <key> BY nosort [ LIMIT <int> <int> ] [ DESC ] [ GET # ]", EXACT),
        ("ZUNION|ZINTER <keys> [ WEIGHTS <weights> ] [ AGGREGATE SUM|MIN|MAX ] [ WITHSCORES ]", EXACT),
        ("ZDIFF <keys> [ WITHSCORES ]", EXACT),
        ("ZUNIONSTORE|ZINTERSTORE <key> <keys> [ WEIGHTS <weights> ] [ AGGREGATE SUM|MIN|MAX ]", EXACT),
        ("ZDIFFSTORE <key> <keys>", EXACT),
        ("ZINTERCARD <keys> [ LIMIT <count> ]", EXACT),
        ("ZSCAN <key> 0 [ MATCH <pattern> ] [ COUNT <count> ]", Compare::Scan { pairs: true }),
        ("ZRANDMEMBER <key>", Compare::Random(Choice::ZSetMembers)),
        ("ZRANDMEMBER <key> <signed> [ WITHSCORES ]", Compare::Random(Choice::ZSetMembers)),
    ],
};

const STREAM: Compare = Compare::ExceptTimes;

const STREAMS: Family = Family {
    letter: 't',
    templates: &[
        ("XADD <key> <newid> ( <field> <element> )+", EXACT),
        ("XADD <key> <newid> a <element> b <element>", EXACT),
        ("XADD <key> <newid> a <element> b <element>", EXACT),
        ("XADD <key> [ NOMKSTREAM ] MAXLEN <trim> <newid> <field> <element>", EXACT),
        ("XADD <key> MINID [ =|~ ] <id> [ LIMIT <int> ] <newid> <field> <element>", EXACT),
        ("XTRIM <key> MAXLEN <trim>", EXACT),
        ("XTRIM <key> MINID [ =|~ ] <id> [ LIMIT <count> ]", EXACT),
        ("XDEL <key> ( <id> )+", EXACT),
        ("XLEN <key>", EXACT),
        ("XSETID <key> <nextid> [ ENTRIESADDED <offset> ] [ MAXDELETEDID <id> ]", EXACT),
        ("XSETID <key> <nextid> ENTRIESADDED|MAXDELETEDID|abc <int>|x|0", EXACT),
        ("XRANGE|XREVRANGE <key> <edge> <edge> [ COUNT <int> ]", EXACT),
        ("XRANGE <key> - + [ COUNT <int> ]", EXACT),
        ("XREAD [ COUNT <count> ] STREAMS <key> <id>", EXACT),
        ("XREAD [ COUNT <count> ] STREAMS <key> <key> <id> <id>|$", EXACT),
        ("XGROUP CREATE <key> <group> <id>|$|0 [ MKSTREAM ] [ ENTRIESREAD <count> ]", EXACT),
        ("XGROUP CREATE <key> <group> 0", EXACT),
        ("XGROUP SETID <key> <group> <id>|$|- [ ENTRIESREAD <count> ]", EXACT),
        ("XGROUP CREATECONSUMER|DELCONSUMER <key> <group> <consumer>", EXACT),
        ("XREADGROUP GROUP <group> <consumer> [ COUNT <count> ] [ NOACK ] STREAMS <key> >", EXACT),
        ("XREADGROUP GROUP <group> <consumer> COUNT <count> STREAMS <key> >", EXACT),
        ("XREADGROUP GROUP <group> <consumer> [ COUNT <count> ] STREAMS <key> <key> <id>|> >", EXACT),
        ("XREADGROUP GROUP <group> <consumer> [ COUNT <count> ] STREAMS <key> <id>", EXACT),
        ("XACK <key> <group> ( <id> )+", EXACT),
        ("XPENDING <key> <group>", EXACT),
        ("XPENDING <key> <group> [ IDLE <idle> ] <edge> <edge> <count> [ <consumer> ]", STREAM),
        ("XPENDING <key> <group> - + 100 [ <consumer> ]", STREAM),
        ("XCLAIM <key> <group> <consumer> <idle> ( <id> )+ [ JUSTID ]", EXACT),
        (
            "XCLAIM <key> <group> <consumer> <idle> ( <id> )+ [ IDLE <idle> ] [ TIME 1000 ] [ RETRYCOUNT <int> ] \
             [ FORCE ] [ JUSTID ] [ LASTID <id> ]",
            EXACT,
        ),
        ("XAUTOCLAIM <key> <group> <consumer> <idle> <edge> [ COUNT <count> ] [ JUSTID ]", EXACT),
        ("XINFO STREAM <key> [ FULL ] [ COUNT <int> ]", STREAM),
        ("XINFO GROUPS <key>", STREAM),
        ("XINFO CONSUMERS <key> <group>", STREAM),
        ("XREAD [ COUNT <count> ] BLOCK 1 STREAMS <key> <id>|$", EXACT),
        ("XREADGROUP GROUP <group> <consumer> BLOCK 1 STREAMS <key> >", EXACT),
        ("XINFO|XGROUP HELP", Compare::TypeOnly),
    ],
};

const HYPERLOGLOGS: Family = Family {
    letter: 'p',
    templates: &[
        ("PFADD <key> ( <drop> )+", EXACT),
        ("PFADD <key> ( <drop> )+", EXACT),
        ("PFADD <key> ( <drop> )+ ( <drop> )+ ( <drop> )+ ( <drop> )+ ( <drop> )+ ( <drop> )+", EXACT),
        ("PFADD <key> [ <string> ]", EXACT),
        ("PFCOUNT <key>", EXACT),
        ("PFCOUNT ( <key> )+", EXACT),
        ("PFMERGE <key> ( <key> )+", EXACT),
        ("PFDEBUG GETREG|DECODE|ENCODING|TODENSE|nothing <key>", EXACT),
        ("GET|STRLEN <key>", EXACT),
        ("DEL <key>", EXACT),
    ],
};

const PLACES: Family = Family {
    letter: 'g',
    templates: &[
        ("GEOADD <key> ( <place> <element> )+", EXACT),
        ("GEOADD <key> [ NX|XX ] [ CH ] ( <place> <element> )+", EXACT),
        ("GEODIST <key> <element> <element> [ <unit> ]", EXACT),
        ("GEOHASH|GEOPOS <key> ( <element> )+", EXACT),
        ("GEOSEARCH <key> FROMMEMBER <element> BYRADIUS <length> <unit> [ ASC|DESC ] [ WITHDIST ]", EXACT),
        (
            "GEOSEARCH <key> FROMLONLAT <place> BYRADIUS <length> <unit> [ WITHCOORD ] [ WITHDIST ] [ WITHHASH ] \
             [ COUNT <count> ] [ ANY ] [ ASC|DESC ]",
            EXACT,
        ),
        (
            "GEOSEARCH <key> FROMLONLAT <place> BYBOX <length> <length> <unit> [ WITHCOORD ] [ ASC|DESC ] \
             [ COUNT <count> ] [ ANY ] [ WITHDIST ]",
            EXACT,
        ),
        (
            "GEOSEARCH <key> [ FROMMEMBER <element> ] [ FROMLONLAT <place> ] [ BYBOX <length> <length> <unit> ] ASC|km|ANY",
            EXACT,
        ),
        (
            "GEOSEARCHSTORE <key> <key> FROMMEMBER <element> BYBOX <length> <length> <unit> [ COUNT <count> ] [ STOREDIST ]",
            EXACT,
        ),
        (
            "GEOSEARCHSTORE <key> <key> FROMLONLAT <place> BYRADIUS <length> <unit> [ STOREDIST ] [ WITHDIST ]",
            EXACT,
        ),
        (
            "GEORADIUS|GEORADIUS_RO <key> <place> <length> <unit> [ WITHCOORD ] [ WITHDIST ] [ WITHHASH ] \
             [ COUNT <count> ] [ ANY ] [ ASC|DESC ]",
            EXACT,
        ),
        ("GEORADIUS <key> <place> <length> <unit> [ COUNT <count> ] STORE|STOREDIST <key>", EXACT),
        ("GEORADIUS_RO <key> <place> <length> <unit> STORE <key>", EXACT),
        (
            "GEORADIUSBYMEMBER|GEORADIUSBYMEMBER_RO <key> <element> <length> <unit> [ WITHCOORD ] [ WITHDIST ] \
             [ COUNT <count> ] [ ANY ] [ ASC|DESC ]",
            EXACT,
        ),
        ("GEORADIUSBYMEMBER <key> <element> <length> <unit> [ WITHHASH ] STORE|STOREDIST <key>", EXACT),
        ("ZREM <key> ( <element> )+", EXACT),
    ],
};

/// Commands that corrupt HyperLogLogs. Rare, because a corrupt one stays corrupt.
const CORRUPTION: Family = Family {
    letter: 'p',
    templates: &[
        ("APPEND <key> 1|10", EXACT),
        ("SETRANGE <key> 20 5|0", EXACT),
        ("SETRANGE <key> 4 <string>", EXACT),
        ("SET <key> HYLL|HYLL0123456789012345", EXACT),
    ],
};

/// Commands that delete streams, groups and entries. Rare, so that most groups exist for long.
const DESTRUCTION: Family = Family {
    letter: 't',
    templates: &[
        ("XADD <key> 18446744073709551615-18446744073709551615 a b", EXACT),
        ("XGROUP DESTROY <key> <group>", EXACT),
        ("XDEL <key> ( <id> )+", EXACT),
        ("DEL <key>", EXACT),
    ],
};

const NEAR_MS: Compare = Compare::Near(10_000);
const NEAR_SECONDS: Compare = Compare::Near(10);

const KEYS: Family = Family {
    letter: 'k',
    templates: &[
        ("DEL|UNLINK ( <any> )+", EXACT),
        ("EXISTS|TOUCH ( <any> )+", EXACT),
        ("TYPE <any>", EXACT),
        ("EXPIRE <any> <seconds> [ NX|XX ] [ GT|LT ]", EXACT),
        ("PEXPIRE <any> <ms> [ NX|XX ] [ GT|LT ]", EXACT),
        ("EXPIREAT <any> <second> [ NX|XX|GT|LT ]", EXACT),
        ("PEXPIREAT <any> <moment> [ NX|XX|GT|LT ]", EXACT),
        ("TTL|EXPIRETIME <any>", NEAR_SECONDS),
        ("PTTL|PEXPIRETIME <any>", NEAR_MS),
        ("PERSIST <any>", EXACT),
        ("KEYS <pattern>", ANY),
        ("SCAN 0 [ MATCH <pattern> ] [ COUNT <count> ] [ TYPE <type> ]", Compare::Scan { pairs: false }),
        ("SCAN abc", Compare::Scan { pairs: false }),
        ("DBSIZE", EXACT),
        ("RANDOMKEY", Compare::Random(Choice::Keys)),
        ("RENAME|RENAMENX <any> <any>", EXACT),
        ("MOVE <any> <db>", EXACT),
        ("COPY <any> <any> [ DB <db> ] [ REPLACE ]", EXACT),
        ("SWAPDB <db> <db>", EXACT),
        ("SELECT 0|1", EXACT),
        ("SELECT 0|1", EXACT),
        ("WATCH ( <any> )+", EXACT),
        ("UNWATCH", EXACT),
        ("OBJECT ENCODING|REFCOUNT|FREQ <any>", EXACT),
        ("OBJECT IDLETIME <any>", Compare::TypeOnly),
        ("OBJECT HELP", Compare::TypeOnly),
        ("DUMP <any>", Compare::Dump),
        ("DUMP <any>", Compare::Dump),
        ("RESTORE|RESTORE-ASKING <any> 0|<ttl> <payload> [ REPLACE ]", EXACT),
        ("RESTORE <any> 0 <payload> REPLACE", EXACT),
        ("RESTORE <any> <moment> <payload> ABSTTL [ REPLACE ] [ IDLETIME|FREQ <count> ]", EXACT),
        ("MEMORY USAGE <any> [ SAMPLES <count> ]", Compare::TypeOnly),
        ("WAIT 0 <count>", EXACT),
        ("PUBLISH|SPUBLISH <element> <string>", EXACT),
    ],
};

/// Rare, so that there is usually some data.
const FLUSHES: Family = Family {
    letter: 'k',
    templates: &[("FLUSHALL|FLUSHDB [ ASYNC|SYNC ]", EXACT), ("FLUSHDB nonsense", EXACT)],
};

const FAMILIES: [&Family; 12] = [
    &STRINGS,
    &LISTS,
    &HASHES,
    &SETS,
    &ZSETS,
    &ZSETS,
    &STREAMS,
    &STREAMS,
    &HYPERLOGLOGS,
    &PLACES,
    &PLACES,
    &KEYS,
];

/// The first letters of keys. Sorted sets whose keys begin with `x` are not among them: all their members have the
/// same score, which commands such as ZRANGEBYLEX require.
const LETTERS: &str = "klhsztpg";
const KEYS_PER_LETTER: usize = 4;

/// Values that replace or follow an argument in a wrong command.
const WRONG_VALUES: [&str; 12] = [
    "",
    "abc",
    "-1",
    "0",
    "1.5",
    "9223372036854775807",
    "-9223372036854775808",
    "nan",
    "(",
    "LIMIT",
    " 1",
    "COUNT",
];

pub struct Generator {
    rng: fastrand::Rng,
    letter: char,
    /// The number of keys in the last `<keys>`.
    numkeys: usize,
    /// The time in the newest ID of a stream entry.
    newest_ms: u64,
    /// Whether there is SORT … STORE.
    has_sort_store: bool,
    /// Whether there are commands that corrupt HyperLogLogs.
    has_corruption: bool,
    has_long_strings: bool,
    /// Replies of DUMP, for RESTORE.
    payloads: Vec<Vec<u8>>,
}

const PAYLOADS: usize = 40;

impl Generator {
    pub fn new(seed: u64) -> Generator {
        let rng = fastrand::Rng::with_seed(seed);
        Generator {
            rng,
            letter: 'k',
            numkeys: 0,
            newest_ms: 1_000,
            has_sort_store: true,
            has_corruption: true,
            has_long_strings: false,
            payloads: Vec::new(),
        }
    }

    /// Leaves out SORT … STORE, because stock 7.0 ignores `list-max-listpack-size` for the list that it stores.
    pub fn without_sort_store(mut self) -> Generator {
        self.has_sort_store = false;
        self
    }

    /// Leaves out commands that corrupt HyperLogLogs. PFADD and PFMERGE stop at the corrupt part, after they have
    /// changed others, and are not propagated, because they have failed.
    pub fn without_corruption(mut self) -> Generator {
        self.has_corruption = false;
        self
    }

    /// Adds strings that are long enough for `value-compression`. Some need a dictionary, and some repeat themselves.
    pub fn with_long_strings(mut self) -> Generator {
        self.has_long_strings = true;
        self
    }

    /// Keeps a reply of DUMP for later RESTOREs.
    pub fn keep_payload(&mut self, payload: &[u8]) {
        if self.payloads.len() < PAYLOADS {
            return self.payloads.push(payload.to_vec());
        }
        let at = self.rng.usize(..PAYLOADS);
        self.payloads[at] = payload.to_vec();
    }

    /// Whether a word is one of the keys in random commands.
    pub fn is_key(word: &[u8]) -> bool {
        matches!(word, [b'a'..=b'z', b'0'..=b'9'])
    }

    /// One of the keys in random commands, of any type.
    pub fn any_key(rng: &mut fastrand::Rng) -> String {
        let letters: Vec<char> = LETTERS.chars().collect();
        format!("{}{}", letters[rng.usize(..letters.len())], rng.usize(..KEYS_PER_LETTER))
    }

    pub fn step(&mut self) -> Step {
        let family = match self.rng.u32(..2_000) {
            0 => &FLUSHES,
            1..20 => &DESTRUCTION,
            20..25 if self.has_corruption => &CORRUPTION,
            _ => self.pick(&FAMILIES),
        };
        self.step_of(family)
    }

    fn step_of(&mut self, family: &Family) -> Step {
        self.letter = family.letter;
        let (mut template, mut compare) = self.pick(family.templates);
        while !self.has_sort_store && template.starts_with("SORT") && template.contains("STORE") {
            (template, compare) = self.pick(family.templates);
        }
        let mut argv = Vec::new();
        let words: Vec<&str> = template.split(' ').collect();
        self.expand(&words, &mut argv);
        // A wrong argument could give the members of a `<lexkey>` different scores. And stock 7.0 accepts a last ID
        // that is smaller than those of deleted entries.
        let must_be_valid = template.contains("<lexkey>") || template.contains("<nextid>");
        let is_malformed = !must_be_valid && self.rng.u32(..12) == 0;
        if is_malformed {
            self.make_wrong(&mut argv, compare);
        }
        if self.rng.u32(..8) == 0 {
            argv[0].make_ascii_lowercase();
        }
        Step { argv, compare, is_malformed }
    }

    /// The commands of a transaction, without random choices and scans.
    pub fn queue(&mut self) -> Vec<Step> {
        let steps: Vec<Step> = (0..self.rng.usize(..8)).map(|_| self.step()).collect();
        let repeatable = |step: &Step| {
            !matches!(step.compare, Compare::Random(_) | Compare::Scan { .. }) && !known::is_newer(&step.argv)
        };
        steps.into_iter().filter(repeatable).collect()
    }

    /// Whether the next commands should be a transaction.
    pub fn wants_transaction(&mut self) -> bool {
        self.rng.u32(..40) == 0
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.rng.usize(..choices.len())]
    }

    /// Appends the words that a template or a part of it stands for.
    fn expand(&mut self, mut words: &[&str], argv: &mut Vec<Vec<u8>>) {
        while let Some((&word, rest)) = words.split_first() {
            let closing = |mark: &str| rest.iter().position(|&word| word == mark).expect("a closed group");
            match word {
                "[" => {
                    let end = closing("]");
                    if self.rng.u32(..5) < 2 {
                        self.expand(&rest[..end], argv);
                    }
                    words = &rest[end + 1..];
                }
                "(" => {
                    let end = closing(")+");
                    for _ in 0..self.rng.usize(1..=5) {
                        self.expand(&rest[..end], argv);
                    }
                    words = &rest[end + 1..];
                }
                _ => {
                    let choices: Vec<&str> = word.split('|').collect();
                    let word = self.pick(&choices);
                    match word.strip_prefix('<').and_then(|name| name.strip_suffix('>')) {
                        Some(name) => self.placeholder(name, argv),
                        None => argv.push(word.into()),
                    }
                    words = rest;
                }
            }
        }
    }

    /// Appends random words for the placeholder `<name>`.
    fn placeholder(&mut self, name: &str, argv: &mut Vec<Vec<u8>>) {
        let word = match name {
            "payload" => {
                let payload = self.payload();
                return argv.push(payload);
            }
            // One in ten is of another type.
            "key" if self.rng.u32(..10) > 0 => self.key(self.letter),
            "key" | "any" => {
                let letters: Vec<char> = LETTERS.chars().collect();
                let letter = self.pick(&letters);
                self.key(letter)
            }
            "lexkey" => self.key('x'),
            "keys" => return self.keys(argv),
            "drop" => format!("drop {}", self.rng.u32(..3_000)),
            "place" => return self.place(argv),
            "length" => match self.rng.u32(..12) {
                0 => self.pick(&["0", "-1", "1e300", "x"]).into(),
                _ => format!("{}", 10f64.powf(self.rng.f64() * 5.0) as f32),
            },
            "unit" if self.rng.u32(..20) == 0 => "yd".into(),
            "unit" => self.pick(&["m", "km", "KM", "ft", "mi"]).into(),
            "weights" => {
                for _ in 0..self.numkeys {
                    self.placeholder("score", argv);
                }
                return;
            }
            "element" => self.element(),
            "field" => self.pick(&["a", "b", "c", "", "7"]).into(),
            "path" => self.pick(&["", "a", "a/", "a/b", "a/b/c", "ab", "b", "\u{e9}"]).into(),
            "fieldset" => self.pick(&["one", "two"]).into(),
            "newid" => self.new_id(),
            "nextid" => {
                self.newest_ms += 1;
                format!("{}-0", self.newest_ms)
            }
            "id" => self.id(),
            "edge" => match self.rng.u32(..8) {
                0 => "-".into(),
                1 => "+".into(),
                2 | 3 => format!("({}", self.id()),
                _ => self.id(),
            },
            "trim" => {
                let sign = self.pick(&["", "=", "~", "~"]);
                if !sign.is_empty() {
                    argv.push(sign.into());
                }
                self.rng.u32(..30).to_string()
            }
            "group" => self.pick(&["g1", "g1", "g2"]).into(),
            "consumer" => self.pick(&["alice", "bob", "carol"]).into(),
            // So different that the duration of the test does not matter.
            "idle" => self.pick(&["0", "0", "10000000", "100000000"]).into(),
            "width" => {
                format!("{}{}", self.pick(&["i", "u"]), self.pick(&["1", "3", "8", "33", "63", "64", "65"]))
            }
            "large" => {
                let shift = self.rng.u32(..64);
                (self.rng.i64(..) >> shift).to_string()
            }
            "string" => self.string(),
            "int" => self.rng.i64(-12..=12).to_string(),
            "offset" => self.rng.u32(..80).to_string(),
            "count" => self.rng.u32(..8).to_string(),
            "signed" => self.rng.i64(-10..=15).to_string(),
            "float" => {
                self.pick(&["1.5", "-0.25", "10", "3.0e2", "0.1", "-3.3333", "1e-7", "inf", "x"]).into()
            }
            "score" => self.score(),
            "bound" => {
                let mark = self.pick(&["", "", "("]);
                format!("{mark}{}", self.score())
            }
            "lexbound" => match self.rng.u32(..6) {
                0 => "-".into(),
                1 => "+".into(),
                2 | 3 => format!("[{}", self.element()),
                _ => format!("({}", self.element()),
            },
            "pattern" => {
                self.pick(&["*", "?", "[a-m]*", "*[0-2]", "[^a]*", "l*", "z?", "\\a", "[", "nothing"]).into()
            }
            "type" => {
                self.pick(&["string", "list", "set", "zset", "hash", "stream", "nothing", "ZSET"]).into()
            }
            "db" => self.pick(&["0", "1", "1", "0", "99", "-1", "x"]).into(),
            // So long that no key expires during the test, except with a time in the past.
            "seconds" if self.rng.u32(..10) == 0 => self.pick(&["0", "-5", "9223372036854775"]).into(),
            "seconds" => self.rng.u64(10_000..100_000_000).to_string(),
            "ms" if self.rng.u32(..10) == 0 => self.pick(&["0", "-5", "9223372036854775807"]).into(),
            "ttl" if self.rng.u32(..10) == 0 => self.pick(&["0", "-5"]).into(),
            "ms" | "ttl" => self.rng.u64(10_000_000..100_000_000_000).to_string(),
            "second" => self.pick(&["1", "5000000000", "6000000000", "7000000000"]).into(),
            "moment" => self.pick(&["1", "5000000000000", "6000000000000", "7000000000001"]).into(),
            _ => unreachable!("no placeholder <{name}>"),
        };
        argv.push(word.into_bytes());
    }

    /// An ID for a new stream entry, usually greater than all before.
    fn new_id(&mut self) -> String {
        self.newest_ms += self.rng.u64(..2);
        let (ms, seq) = (self.newest_ms, self.rng.u32(..3));
        match self.rng.u32(..10) {
            0 => self.id(),
            1 => format!("{}", ms + 1),
            2..5 => format!("{ms}-{seq}"),
            _ => format!("{ms}-*"),
        }
    }

    /// An ID that an entry may have.
    fn id(&mut self) -> String {
        let ms = self.newest_ms - self.rng.u64(..60);
        match self.rng.u32(..12) {
            0 => self.pick(&["0", "0-0", "0-1"]).into(),
            1 => format!("{ms}-2"),
            2..=5 => format!("{ms}-1"),
            6 | 7 => format!("{ms}"),
            _ => format!("{ms}-0"),
        }
    }

    /// Appends a longitude and a latitude. Half of these places are close to each other.
    fn place(&mut self, argv: &mut Vec<Vec<u8>>) {
        let mut degrees = |most: f64, near: f64| match self.rng.u32(..8) {
            0..4 => near + self.rng.f64(),
            _ => (self.rng.f64() * 2.0 - 1.0) * most,
        };
        // Nearer to the poles, and at the highest coordinates, the searches of stock servers miss members.
        let (longitude, latitude) = (degrees(180.0, 13.0), degrees(44.0, 38.0));
        let (longitude, latitude) = match self.rng.u32(..40) {
            0 => (-180.0, latitude),
            1 => (-181.0, latitude),
            2 => (longitude, f64::INFINITY),
            _ => (longitude, latitude),
        };
        argv.extend([longitude, latitude].map(|degrees| format!("{degrees}").into_bytes()));
    }

    /// A reply of DUMP, damaged in one case of ten.
    fn payload(&mut self) -> Vec<u8> {
        if self.payloads.is_empty() {
            return b"\x00\x03abc".to_vec();
        }
        let at = self.rng.usize(..self.payloads.len());
        let mut payload = self.payloads[at].clone();
        if self.rng.u32(..10) == 0 {
            let at = self.rng.usize(..payload.len());
            payload[at] ^= 1 << self.rng.u32(..8);
        }
        payload
    }

    fn key(&mut self, letter: char) -> String {
        format!("{letter}{}", self.rng.usize(..KEYS_PER_LETTER))
    }

    /// Appends a number of keys, rarely a wrong one, and the keys.
    fn keys(&mut self, argv: &mut Vec<Vec<u8>>) {
        self.numkeys = self.rng.usize(1..=4);
        let numkeys = match self.rng.u32(..25) {
            0 => self.pick(&["0", "-1", "x", "99", "5"]).into(),
            _ => self.numkeys.to_string(),
        };
        argv.push(numkeys.into_bytes());
        for _ in 0..self.numkeys {
            self.placeholder("key", argv);
        }
    }

    fn element(&mut self) -> String {
        match self.rng.u32(..20) {
            0 => String::new(),
            1 => "a long element of 30 bytes ...".into(),
            2 => self.pick(&["9223372036854775807", "-9223372036854775808", "32768", "-128", "007"]).into(),
            3..8 => self.rng.i64(-3..=12).to_string(),
            _ => {
                self.pick(&["a", "b", "c", "d", "e", "f", "aa", "ab", "word", "Word", "\u{e9}", "x*y"]).into()
            }
        }
    }

    fn string(&mut self) -> String {
        if self.has_long_strings && self.rng.bool() {
            let mut shared = fastrand::Rng::with_seed(self.rng.u64(..2));
            let text = String::from_iter((0..self.rng.usize(90..400)).map(|_| shared.alphanumeric()));
            return format!("{}{}", text.repeat(self.pick(&[1, 1, 9])), self.rng.u32(..));
        }
        match self.rng.u32(..6) {
            0 => self.rng.i64(-100..20_000).to_string(),
            1 => self.pick(&["1.5", "-0.1", "9223372036854775807", "00", "3e5", " 1"]).into(),
            2 => self.element(),
            _ => (0..self.rng.usize(..60)).map(|_| self.pick(&['a', 'b', 'c', 'd', 'e'])).collect(),
        }
    }

    fn score(&mut self) -> String {
        match self.rng.u32(..10) {
            0 => self.pick(&["inf", "-inf", "+inf", "0", "-0", "1e3", "0x10", "0.1"]).into(),
            1 | 2 => format!("{}", f64::from(self.rng.i32(-40..40)) / 4.0),
            _ => self.rng.i32(-10..10).to_string(),
        }
    }

    /// Removes, replaces or adds an argument.
    fn make_wrong(&mut self, argv: &mut Vec<Vec<u8>>, compare: Compare) {
        // A huge count would use up the memory of both servers, and a cursor is valid on one server only.
        if matches!(compare, Compare::Random(_) | Compare::Scan { .. }) {
            argv.truncate(self.rng.usize(1..=argv.len()));
            return;
        }
        let at = self.rng.usize(1..=argv.len());
        let wrong = self.pick(&WRONG_VALUES).as_bytes().to_vec();
        match self.rng.u32(..3) {
            0 if at < argv.len() => drop(argv.remove(at)),
            1 if at < argv.len() => argv[at] = wrong,
            _ => argv.insert(at, wrong),
        }
        if waits_long(argv) {
            argv.truncate(1);
        }
    }
}

/// Whether the argument after BLOCK is not 1 ms. Stock 7.0 does not block at all if it is too large.
fn blocks_long(argv: &[Vec<u8>]) -> bool {
    let mut after = argv.iter().skip_while(|word| !word.eq_ignore_ascii_case(b"BLOCK")).skip(1);
    after.next().is_some_and(|ms| ms != b"1")
}

/// Whether a command blocks without a timeout or with a long one.
fn waits_long(argv: &[Vec<u8>]) -> bool {
    let at = match argv[0].to_ascii_uppercase().as_slice() {
        b"BLPOP" | b"BRPOP" | b"BLMOVE" | b"BRPOPLPUSH" | b"BZPOPMIN" | b"BZPOPMAX" => argv.len() - 1,
        b"BLMPOP" | b"BZMPOP" => 1,
        b"BZMOVE" => 4,
        b"BLMOVEM" => 5,
        b"XREAD" | b"XREADGROUP" | b"TS.READ" => return blocks_long(argv),
        // Stock Redis uses only 32 bits of the number of replicas.
        b"WAIT" => return argv.get(1).is_some_and(|replicas| replicas != b"0"),
        // 1 was meant as an absolute time. Without ABSTTL, the key would expire during the test. With the largest
        // time, stock drops the key.
        b"RESTORE" | b"RESTORE-ASKING" => {
            return argv.get(2).is_some_and(|ttl| ttl == b"1" || ttl == b"9223372036854775807");
        }
        _ => return false,
    };
    let timeout = argv.get(at).and_then(|text| std::str::from_utf8(text).ok()?.parse::<f64>().ok());
    timeout.is_some_and(|seconds| !(0.0001..0.1).contains(&seconds) && (0.0..1e15).contains(&seconds.abs()))
}
