//! Random commands that Redis 7.2 does not have, or that have changed since, with older ones that make their data.

use super::{ANY, EXACT, Family, Generator, NEAR_MS, NEAR_SECONDS, Step};
use crate::compare::Compare;
use crate::server::{Kind, NEWEST};

/// Strings come from a small set, so that comparisons often hold.
const STRINGS: Family = Family {
    letter: 'k',
    templates: &[
        ("SET <key> a|123|<string> [ NX|XX ] [ GET ] [ EX <seconds> ] [ KEEPTTL ]", EXACT),
        ("SET <key> a|123 [ XX ] IFEQ a|123 [ GET ] [ PXAT <moment> ] [ KEEPTTL ]", EXACT),
        ("SET <key> a|123 IFEQ a|123 [ EX <seconds> ] [ NX|XX ]", EXACT),
        ("MSETEX 1 <key> a|123 [ NX|XX ] [ PX <ms> ] [ KEEPTTL ]", EXACT),
        ("MSETEX 3 <key> a <key> 123 <key> <string> [ EXAT 6000000000 ] [ NX|XX|KEEPTTL ]", EXACT),
        ("GETEX <key> [ PXAT <moment> ] [ PERSIST ]", EXACT),
        ("PEXPIREAT <any> <moment> [ NX|XX|GT|LT ]", EXACT),
        ("BITCOUNT <key> <int> <int> [ BIT|BYTE ]", EXACT),
        ("BITPOS <key> 0|1 <int> [ <int> ] [ BIT|BYTE ]", EXACT),
        ("DEL <any>", EXACT),
    ],
};

/// The digests are those of `a` and `123`.
const STRINGS_OF_REDIS: Family = Family {
    letter: 'k',
    templates: &[
        ("SET <key> a|123 IFNE a|123 [ GET ] [ EX <seconds> ] [ KEEPTTL ]", EXACT),
        ("SET <key> a|123 IFDEQ|IFDNE e6c632b61e964e1f|404A763B3F4C8C9A [ GET ] [ PX <ms> ]", EXACT),
        ("DELEX <key> [ IFEQ|IFNE a|123 ]", EXACT),
        ("DELEX <key> IFDEQ|IFDNE e6c632b61e964e1f|404A763B3F4C8C9A", EXACT),
        ("DIGEST <key>", EXACT),
        (
            "INCREX <key> [ BYINT <int>|<large> ] [ LBOUND <int>|<large> ] [ UBOUND <offset>|<large> ] [ SATURATE ]",
            EXACT,
        ),
        (
            "INCREX <key> BYFLOAT <float> [ UBOUND <score> ] [ LBOUND <score> ] [ SATURATE ] [ PERSIST ]",
            EXACT,
        ),
        ("INCREX <key> [ EX <seconds> ] [ PXAT <moment> ] [ ENX ] [ PERSIST ]", EXACT),
        ("BITOP DIFF|DIFF1|ANDOR|ONE|AND|OR|XOR <key> ( <key> )+", EXACT),
        ("SETRANGE <key> 1000|1020|2100 <string>", EXACT),
    ],
};

const STRINGS_OF_VALKEY: Family =
    Family { letter: 'k', templates: &[("DELIFEQ <key> a|123", EXACT), ("BITCOUNT <key> <int>", EXACT)] };

const HASHES: Family = Family {
    letter: 'h',
    templates: &[
        ("HSET <key> ( <field> <element> )+", EXACT),
        ("HSETEX <key> [ FNX|FXX ] [ EX <seconds> ] [ KEEPTTL ] FIELDS 1 <field> <element>", EXACT),
        ("HSETEX <key> [ PXAT <moment> ] [ FNX|FXX ] FIELDS 2 <field> <int> <element> <string>", EXACT),
        ("HSETEX <key> KEEPTTL FIELDS 3 <field> <int> <field> <int> <field> <int>", EXACT),
        ("HGETEX <key> [ PX <ms> ] [ PERSIST ] FIELDS 1 <field>", EXACT),
        ("HGETEX <key> [ EXAT <second> ] FIELDS 3 <field> <field> <element>", EXACT),
        ("HGETDEL <key> FIELDS 2 <field> <element>", EXACT),
        ("HEXPIRE <key> <seconds> [ NX|XX|GT|LT ] FIELDS 2 <field> <field>", EXACT),
        ("HPEXPIREAT <key> <moment> [ NX|XX|GT|LT ] FIELDS 1 <field>", EXACT),
        ("HPERSIST <key> FIELDS 2 <field> <field>", EXACT),
        ("HTTL|HEXPIRETIME <key> FIELDS 2 <field> <field>", NEAR_SECONDS),
        ("HPTTL|HPEXPIRETIME <key> FIELDS 1 <field>", NEAR_MS),
        ("HINCRBY <key> <field> <int>", EXACT),
        ("HINCRBYFLOAT <key> <field> <float>", EXACT),
        ("HKEYS <key>", ANY),
        ("RENAME|COPY <key> <key>", EXACT),
    ],
};

const HASHES_OF_REDIS: Family = Family {
    letter: 'h',
    templates: &[
        ("HSETEX <key> [ FNX ] FIELDS 1 <field> <element> [ PX <ms> ] [ KEEPTTL|FXX ]", EXACT),
        ("HGETEX <key> FIELDS 2 <field> <field> [ EX <seconds> ] [ PERSIST ]", EXACT),
        ("HPEXPIRE <key> <ms> FIELDS 1 <field> [ NX|XX|GT|LT ]", EXACT),
    ],
};

const HASHES_OF_VALKEY: Family = Family {
    letter: 'h',
    templates: &[
        ("HSETEX <key> [ NX|XX ] [ FNX|FXX ] [ PX <ms> ] [ NX|FNX ] FIELDS 1 <field> <element>", EXACT),
        ("HGETEX <key> EX <seconds> EX <seconds> FIELDS 1 <field>", EXACT),
        ("HPEXPIRE <key> <ms> NX|XX GT|LT FIELDS 1 <field>", EXACT),
    ],
};

const SORTED_SETS_OF_REDIS: Family = Family {
    letter: 'z',
    templates: &[
        // No `<score>`, which can be hexadecimal: a replica with Valkey 9 refuses that.
        ("ZADD <key> ( <int>|0.1|inf|-inf <element> )+", EXACT),
        ("ZADD <key> ( <int> <field> )+", EXACT),
        ("ZUNION|ZINTER <keys> [ WEIGHTS <weights> ] AGGREGATE COUNT WITHSCORES", EXACT),
        (
            "ZUNIONSTORE|ZINTERSTORE <key> <keys> [ WEIGHTS <weights> ] AGGREGATE COUNT [ AGGREGATE MAX ]",
            EXACT,
        ),
    ],
};

const PLACES_OF_VALKEY: Family = Family {
    letter: 'g',
    templates: &[
        ("GEOADD <key> ( <place> <element> )+", EXACT),
        (
            "GEOSEARCH <key> BYPOLYGON 3 <place> <place> <place> [ WITHCOORD ] [ WITHDIST ] [ ASC|DESC ]",
            EXACT,
        ),
        (
            "GEOSEARCH <key> BYPOLYGON 4 13 38 14 38.2 13.9 39 <place> [ COUNT <count> ] [ ANY ] [ WITHHASH ]",
            EXACT,
        ),
        (
            "GEOSEARCH <key> [ FROMMEMBER <element> ] [ BYPOLYGON 3 13 38 14 38 13 39 ] [ BYRADIUS 50 km ] ASC",
            EXACT,
        ),
        ("GEOSEARCHSTORE <key> <key> BYPOLYGON 4 <place> <place> <place> <place> [ COUNT <count> ]", EXACT),
        ("ZSCAN <key> 0 [ MATCH <pattern> ] NOSCORES", Compare::Scan { pairs: false }),
    ],
};

/// Delivery times decide only through idle times that are 0 or very long. No ID is made from the time.
const STREAMS_OF_REDIS: Family = Family {
    letter: 't',
    templates: &[
        ("XADD <key> <nextid> <field> <element>", EXACT),
        // Redis 8.8 leaves deleted entries pending when it trims with DELREF, so such trims are not compared.
        ("XADD <key> [ KEEPREF|ACKED ] [ MAXLEN <count> ] <nextid> <field> <element>", EXACT),
        ("XTRIM <key> MINID <id> KEEPREF|ACKED", EXACT),
        ("XGROUP CREATE <key> <group> 0 MKSTREAM", EXACT),
        ("XREADGROUP GROUP <group> alice COUNT <count> STREAMS <key> >", EXACT),
        ("XREADGROUP GROUP <group> alice CLAIM 100000000 [ NOACK ] STREAMS <key> >", Compare::ExceptTimes),
        ("XDELEX <key> [ KEEPREF|ACKED ] IDS 3 <id> <id> <id>", EXACT),
        ("XACKDEL <key> <group> [ KEEPREF|DELREF|ACKED ] IDS 3 <id> <id> <id>", EXACT),
        (
            "XNACK <key> <group> SILENT|FAIL|FATAL IDS 3 <id> <id> <id> [ RETRYCOUNT <count> ] [ FORCE ]",
            EXACT,
        ),
        ("XPENDING <key> <group> [ IDLE 100000000 ] - + 20", Compare::ExceptTimes),
        ("XCFGSET <key> [ IDMP-MAXSIZE <count> ] [ IDMP-DURATION <int> ]", EXACT),
        ("XREAD [ COUNT <count> ] STREAMS <key> +", EXACT),
    ],
};

/// The families for a run with Redis 8. One that is named twice is chosen twice as often.
const OF_REDIS: &[&Family] = &[
    &STRINGS,
    &STRINGS_OF_REDIS,
    &HASHES,
    &HASHES,
    &HASHES_OF_REDIS,
    &SORTED_SETS_OF_REDIS,
    &STREAMS_OF_REDIS,
    &STREAMS_OF_REDIS,
];

/// The same for Valkey 9.
const OF_VALKEY: &[&Family] =
    &[&STRINGS, &STRINGS, &STRINGS_OF_VALKEY, &HASHES, &HASHES, &HASHES_OF_VALKEY, &PLACES_OF_VALKEY];

impl Generator {
    /// Returns a random command that `peer` has, which is Redis 8 or Valkey 9. For the [`NEWEST`] servers, it can also
    /// be a transaction, from MULTI to EXEC.
    pub fn newer_steps(&mut self, peer: Kind) -> Vec<Step> {
        if NEWEST.contains(&peer) { self.newest_steps(peer) } else { vec![self.newer_step(peer)] }
    }

    pub(super) fn newer_step(&mut self, peer: Kind) -> Step {
        let family = self.pick(if peer.is_valkey() { OF_VALKEY } else { OF_REDIS });
        let step = self.step_of(family);
        // If a hash command lacks its key, the next word is the key. Valkey 9.1 takes it for an option, too.
        let lacks_key = family.letter == 'h' && step.argv.get(1).is_some_and(|key| !Generator::is_key(key));
        if lacks_key { self.newer_step(peer) } else { step }
    }
}
