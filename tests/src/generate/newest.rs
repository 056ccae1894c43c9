//! Random commands of Redis 8.10, Redis 8.12 and Valkey 9.2, mixed with all older ones.

use super::modules::{ARRAY, BLOOM, SKETCHES, VECTOR_SET};
use super::{ANY, EXACT, Family, Generator, NEAR_MS, NEAR_SECONDS, Step};
use crate::compare::Compare;
use crate::server::Kind;

const STRINGS_OF_REDIS: Family = Family {
    letter: 'k',
    templates: &[
        ("SETBIT <key> <offset> 0|1|1", EXACT),
        ("BITRANGEINTARRAY <key> <int> <int> [ BIT|BYTE ] [ ZEROS ] [ LIMIT <count> ]", EXACT),
        ("BITRANGEINTARRAY <key> <offset> <offset>|-1 [ LIMIT <int> ] [ ZEROS ] BIT", EXACT),
        ("BLESS SET|SET|CLEAR <any> NO-EVICT", EXACT),
        ("BLESS GET <any>", EXACT),
        ("BLESS SCAN 0 NO-EVICT [ COUNT <count> ]", Compare::Scan { pairs: false }),
    ],
};

const LISTS_OF_REDIS: Family = Family {
    letter: 'l',
    templates: &[
        ("RPUSH <key> ( <element> )+", EXACT),
        ("LMOVEM <key> <key> LEFT|RIGHT LEFT|RIGHT [ COUNT|EXACTLY <count> OBO|BULK ]", EXACT),
        ("BLMOVEM <key> <key> LEFT|RIGHT LEFT|RIGHT 0.001 [ COUNT|EXACTLY <count> OBO|BULK ]", EXACT),
    ],
};

const HASHES_OF_REDIS: Family = Family {
    letter: 'h',
    templates: &[
        ("HIMPORT PREPARE <fieldset> <field> <element>", EXACT),
        ("HIMPORT PREPARE <fieldset> ( <element> )+", EXACT),
        ("HIMPORT SET <key> <fieldset> <element> <string>", EXACT),
        ("HIMPORT SET <key> <fieldset> <int> <element>", EXACT),
        ("HIMPORT SET <key> <fieldset> ( <element> )+", EXACT),
        ("HIMPORT DISCARD|DISCARDALL [ <fieldset> ]", EXACT),
        ("HPEXPIREAT <key> <moment> [ NX|XX ] [ GT|LT ] FIELDS 1 <field>", EXACT),
    ],
};

const SETS_OF_REDIS: Family = Family {
    letter: 's',
    templates: &[
        ("SADD|SREM <key> ( <field> )+", EXACT),
        ("SADDEX <key> [ MNX|MXX ] [ PXAT <moment> ] [ KEEPTTL ] MEMBERS 2 <field> <element>", EXACT),
        ("SADDEX <key> [ EX <seconds> ] MEMBERS 1 <field> [ MNX|MXX ]", EXACT),
        ("SADDEX <key> EXAT <second> MEMBERS 3 <field> <field> <int>", EXACT),
        ("SEXPIRE <key> <seconds> [ NX|XX|GT|LT ] MEMBERS 2 <field> <field>", EXACT),
        ("SPEXPIRE <key> <ms> MEMBERS 1 <field> [ NX|XX|GT|LT ]", EXACT),
        ("SEXPIREAT <key> <second> [ NX|XX ] [ GT|LT ] MEMBERS 1 <field>", EXACT),
        ("SPEXPIREAT <key> <moment> [ NX|XX|GT|LT ] MEMBERS 2 <field> <element>", EXACT),
        ("SPERSIST <key> MEMBERS 2 <field> <field>", EXACT),
        ("STTL|SEXPIRETIME <key> MEMBERS 2 <field> <field>", NEAR_SECONDS),
        ("SPTTL|SPEXPIRETIME <key> MEMBERS 1 <field>", NEAR_MS),
        ("SMOVE <key> <key> <field>", EXACT),
        ("SINTERSTORE|SUNIONSTORE|SDIFFSTORE <key> ( <key> )+", EXACT),
        ("SUNIONCARD <keys> [ APPROX ] [ LIMIT <count> ]", EXACT),
        ("SDIFFCARD <keys> [ LIMIT <count> ]", EXACT),
        ("ZUNION|ZINTER|ZDIFF <keys> WITHSCORES", EXACT),
    ],
};

const SORTED_SETS_OF_REDIS: Family = Family {
    letter: 'z',
    templates: &[
        ("ZADD <key> ( <score> <field> )+", EXACT),
        ("ZMOVE <key> <key> MIN|MAX [ COUNT <count> ]", EXACT),
        ("ZMOVE <key> <key> BYSCORE <bound> <bound> [ COUNT <count> ]", EXACT),
        ("BZMOVE <key> <key> MIN|MAX 0.001 [ COUNT <count> ]", EXACT),
        ("ZMOVEMEMBER <key> <key> [ NX|XX ] MEMBERS 3 <field> <field> <element>", EXACT),
    ],
};

const STREAMS_OF_REDIS: Family = Family {
    letter: 't',
    templates: &[
        (
            "XREAD [ COUNT <count> ] [ MAXCOUNT <count> ] [ MAXSIZE <offset> ] STREAMS <key> <key> 0 <id>",
            EXACT,
        ),
        (
            "XREADGROUP GROUP <group> <consumer> [ MAXCOUNT <count> ] [ MAXSIZE <offset> ] STREAMS <key> <key> 0|> >",
            EXACT,
        ),
    ],
};

const COUNT_MIN: Family = Family {
    letter: 'm',
    templates: &[
        ("CMS.INITBYDIM <key> 7 2 [ CELL_SIZE 1|1|2|4|8|3 ]", EXACT),
        ("CMS.INITBYPROB <key> 0.3 0.25 CELL_SIZE 1|2|4|8", EXACT),
        ("CMS.INCRBY <key> ( <field> <int>|<offset>|<large> )+", EXACT),
        ("CMS.INCRBY <key> <field> <int>|200|-200|40000|3000000000", EXACT),
        ("CMS.MERGE <key> 2 <key> <key> [ WEIGHTS <int> <count> ]", EXACT),
        ("CMS.QUERY <key> ( <field> )+", EXACT),
        ("CMS.INFO|DEL <key>", EXACT),
    ],
};

/// `tests/compare/series` compares retention and compaction, and the aggregates in which Redis is wrong.
const TIME_SERIES: Family = Family {
    letter: 'y',
    templates: &[
        ("TS.ADD <key> <offset> <int> [ ON_DUPLICATE SUM ] [ LABELS kind a|b room <count> ]", EXACT),
        ("TS.MADD <key> <offset> <int> <key> <offset> <int>", EXACT),
        ("TS.ALTER <key> LABELS kind a|b [ floor <count> ]", EXACT),
        ("TS.DEL <key> <offset> <offset>", EXACT),
        ("TS.RANGE|TS.REVRANGE <key> <offset>|- + [ AGGREGATION sum|max|count 10 ]", EXACT),
        (
            "TS.NRANGE|TS.NREVRANGE <keys> <offset>|- <offset>|+ [ FILTER_BY_VALUE <int> 9 ] [ COUNT <count> ]",
            EXACT,
        ),
        ("TS.NRANGE|TS.NREVRANGE 2 <key> <key> - + [ ALIGN 3 ] AGGREGATION sum|min max|count 10", EXACT),
        ("TS.READ <key> <offset>|-|+ [ BLOCK 1 <count> ] [ MAX_COUNT <count> ]", EXACT),
        ("TS.QUERYLABELS LABELS [ FILTER kind=a|kind=(a,b) ]", ANY),
        ("TS.QUERYLABELS VALUES kind|room|floor [ FILTER kind=a|kind=(a,b) ]", ANY),
        (
            "TS.MRANGE|TS.MREVRANGE <offset> <offset> [ EXCLUDEEMPTY ] FILTER kind=a|kind=(a,b)",
            Compare::AnyOrderWithin,
        ),
    ],
};

const STRINGS_OF_VALKEY: Family = Family {
    letter: 'k',
    templates: &[
        ("SET <key> a|123 IFNE a|123 [ GET ] [ EX <seconds> ] [ KEEPTTL ]", EXACT),
        ("DELEX <key> IFEQ|IFNE a|123", EXACT),
        (
            "INCREX <key> [ NX|XX ] [ BYINT <int>|<large> ] [ LBOUND <int>|<large> ] [ UBOUND <offset> ] [ SATURATE ]",
            EXACT,
        ),
        ("INCREX <key> BYFLOAT <float> [ UBOUND <score> ] [ LBOUND <score> ] [ SATURATE ] [ NX|XX ]", EXACT),
        ("INCREX <key> [ NX|XX ] [ EX <seconds> ] [ PXAT <moment> ] [ ENX ] [ PERSIST ] [ XX ]", EXACT),
        ("MOVE <any> <db> [ REPLACE ]", EXACT),
    ],
};

const SETS_OF_VALKEY: Family = Family { letter: 's', templates: &[("SISMEMBER <key> <element> XX", EXACT)] };

const SORTED_SETS_OF_VALKEY: Family = Family {
    letter: 'z',
    templates: &[
        ("ZRANGE|ZREVRANGE <key> <int> <int> [ WITHSCORES ] XX", EXACT),
        ("ZRANGEBYSCORE|ZREVRANGEBYSCORE <key> <bound> <bound> XX [ LIMIT <int> <int> ]", EXACT),
        ("ZRANGEBYLEX|ZREVRANGEBYLEX <lexkey> <lexbound> <lexbound> XX", EXACT),
    ],
};

const STREAMS_OF_VALKEY: Family = Family {
    letter: 't',
    templates: &[
        ("XDELEX <key> [ KEEPREF|DELREF|ACKED ] IDS 3 <id> <id> <id>", EXACT),
        ("XACKDEL <key> <group> [ KEEPREF|DELREF|ACKED ] IDS 3 <id> <id> <id>", EXACT),
    ],
};

const PATH_HASHES: Family = Family {
    letter: 'a',
    templates: &[
        ("PHSET <key> <path> [ FNX|FXX ] FIELDS 2 <field> <element> <element> <string>", EXACT),
        ("PHSET <key> <path> FIELDS 1 <field> <element>", EXACT),
        ("PHMSET <key> ( <path> FIELDS 1 <field> <element> )+", EXACT),
        ("PHGET <key> <path> ( <field> )+", EXACT),
        ("PHMGET <key> ( <path> FIELDS 2 <field> <field> )+", EXACT),
        ("PHGETALL <key> <path>", Compare::PairsInAnyOrder),
        ("PHDEL <key> <path> [ <field> ] [ <element> ]", EXACT),
        ("PHPATHDEL <key> <path> [ WITHSUBPATHS ]", EXACT),
        ("PHPATHEXISTS <key> <path>", EXACT),
        ("PHPATHCOUNT <key> [ PREFIX <path> ]", EXACT),
        ("PHPATHSCAN <key> 0|0|1:61|1:612f|1:6 [ PREFIX <path> ] [ COUNT <count> ]", EXACT),
        ("PHSCAN <key> <path> 0 [ MATCH <pattern> ] [ COUNT <count> ]", Compare::Scan { pairs: true }),
        (
            "PHPREFIXES <key> <path> [ LENGTHS ] [ FIELDS 2 <field> <field> ] [ COUNT <count> ] \
             [ MAXPATHLEN <count> ] [ EXCLUDESELF ]",
            EXACT,
        ),
        ("PHPREFIXES <key> <path> WITHVALUES [ LENGTHS ] [ COUNT <count> ]", Compare::AnyOrderWithin),
        ("COPY|RENAME <key> <key>", EXACT),
        ("DUMP <key>", Compare::Dump),
        ("PEXPIREAT <key> <moment>", EXACT),
    ],
};

const CONDITIONS_OF_EXEC: Family = Family {
    letter: 'k',
    templates: &[
        ("EXEC IFEQ|IFNE <key> a|123", EXACT),
        ("EXEC [ NX|XX <any> ] [ IFNE <key> a|123 ] [ XX <key> ]", EXACT),
    ],
};

/// The families for a run with Redis. One that is named twice is chosen twice as often.
const OF_REDIS: &[&Family] = &[
    &STRINGS_OF_REDIS,
    &STRINGS_OF_REDIS,
    &LISTS_OF_REDIS,
    &HASHES_OF_REDIS,
    &SETS_OF_REDIS,
    &SETS_OF_REDIS,
    &SETS_OF_REDIS,
    &SORTED_SETS_OF_REDIS,
    &STREAMS_OF_REDIS,
    &COUNT_MIN,
    &COUNT_MIN,
    &TIME_SERIES,
    &TIME_SERIES,
    &BLOOM,
    &SKETCHES[0],
    &ARRAY,
    &VECTOR_SET,
];

/// The same for Valkey.
const OF_VALKEY: &[&Family] = &[
    &STRINGS_OF_VALKEY,
    &STRINGS_OF_VALKEY,
    &SETS_OF_VALKEY,
    &SORTED_SETS_OF_VALKEY,
    &STREAMS_OF_VALKEY,
    &PATH_HASHES,
    &PATH_HASHES,
    &PATH_HASHES,
    &PATH_HASHES,
];

impl Generator {
    /// Returns a random command, or the commands from MULTI to EXEC.
    pub(super) fn newest_steps(&mut self, peer: Kind) -> Vec<Step> {
        if !self.wants_transaction() {
            return vec![self.newest_step(peer)];
        }
        let bare = |name: &str| Step { argv: vec![name.into()], compare: EXACT, is_malformed: false };
        let mut steps = vec![bare("MULTI")];
        steps.extend((0..self.rng.usize(..6)).map(|_| self.newest_step(peer)));
        steps.retain(|step| !matches!(step.compare, Compare::Scan { .. }));
        let has_conditions = peer.is_valkey() && self.rng.u32(..4) > 0;
        steps.push(if has_conditions { self.step_of(&CONDITIONS_OF_EXEC) } else { bare("EXEC") });
        steps
    }

    fn newest_step(&mut self, peer: Kind) -> Step {
        match self.rng.u32(..5) {
            0 | 1 => self.step(),
            2 => self.newer_step(peer),
            _ => {
                let family = self.pick(if peer.is_valkey() { OF_VALKEY } else { OF_REDIS });
                self.step_of(family)
            }
        }
    }
}
