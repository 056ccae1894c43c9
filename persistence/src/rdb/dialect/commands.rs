//! Replicated commands that only some dialects (groups of Redis or Valkey versions) support.

use super::Dialect;
use super::Dialect::{Redis74, Redis88, Redis812, Valkey9, Valkey92};
use crate::rdb::{backlens_in_payload, version_of};
use protocol::number::parse_u64;

/// The condition under which a command needs a newer dialect.
enum NewerDialectCondition {
    Always,
    /// The options, which start at this position, include one of these words.
    Options(usize, &'static [&'static str]),
    /// The argument at this position is one of these words.
    Argument(usize, &'static [&'static str]),
    /// The word after the key is something other than FIELDS.
    OtherKeyword,
    /// Extra arguments follow the field list. The number is the argument count per field.
    AfterFields(u64),
    /// A field's expiry is [`LATE_MS`] or later.
    LateTime,
}

/// The smallest timestamp that Redis rejects as a field expiry.
const LATE_MS: u64 = 1 << 46;

const FIELD_EXPIRY: &[Dialect] = &[Redis74, Valkey9];
const BOTH: &[Dialect] = &[Redis88, Valkey9];
const REDIS: &[Dialect] = &[Redis88];
const VALKEY: &[Dialect] = &[Valkey9];
const REFERENCES: &[&str] = &["KEEPREF", "DELREF", "ACKED", "IDMP", "IDMPAUTO"];

/// The replicated command forms that Redis 7.0 lacks, each with the oldest dialects that support it.
const TABLE: &[(&str, NewerDialectCondition, &[Dialect])] = &[
    ("HPEXPIREAT", NewerDialectCondition::Always, FIELD_EXPIRY),
    ("HPEXPIREAT", NewerDialectCondition::AfterFields(1), REDIS),
    ("HPEXPIREAT", NewerDialectCondition::LateTime, VALKEY),
    ("HPERSIST", NewerDialectCondition::Always, FIELD_EXPIRY),
    ("HPERSIST", NewerDialectCondition::OtherKeyword, VALKEY),
    ("HSETEX", NewerDialectCondition::Always, BOTH),
    ("HSETEX", NewerDialectCondition::Options(2, &["NX", "XX"]), VALKEY),
    ("HSETEX", NewerDialectCondition::AfterFields(2), REDIS),
    ("HSETEX", NewerDialectCondition::LateTime, VALKEY),
    ("HGETDEL", NewerDialectCondition::Always, BOTH),
    ("HGETDEL", NewerDialectCondition::OtherKeyword, VALKEY),
    ("MSETEX", NewerDialectCondition::Always, BOTH),
    ("SET", NewerDialectCondition::Options(3, &["IFEQ"]), BOTH),
    ("SET", NewerDialectCondition::Options(3, &["IFNE", "IFDEQ", "IFDNE"]), REDIS),
    ("DELEX", NewerDialectCondition::Always, REDIS),
    ("BITOP", NewerDialectCondition::Argument(1, &["DIFF", "DIFF1", "ANDOR", "ONE"]), REDIS),
    ("ZUNIONSTORE", NewerDialectCondition::Options(5, &["COUNT"]), REDIS),
    ("ZINTERSTORE", NewerDialectCondition::Options(5, &["COUNT"]), REDIS),
    ("XADD", NewerDialectCondition::Options(2, REFERENCES), REDIS),
    ("XTRIM", NewerDialectCondition::Options(2, REFERENCES), REDIS),
    ("XDELEX", NewerDialectCondition::Always, REDIS),
    ("XACKDEL", NewerDialectCondition::Always, REDIS),
    ("XNACK", NewerDialectCondition::Always, REDIS),
    ("XCFGSET", NewerDialectCondition::Always, REDIS),
    ("XIDMPRECORD", NewerDialectCondition::Always, REDIS),
    ("TRIMSLOTS", NewerDialectCondition::Always, REDIS),
    ("ARSET", NewerDialectCondition::Always, REDIS),
    ("ARMSET", NewerDialectCondition::Always, REDIS),
    ("ARINSERT", NewerDialectCondition::Always, REDIS),
    ("ARRING", NewerDialectCondition::Always, REDIS),
    ("ARSEEK", NewerDialectCondition::Always, REDIS),
    ("ARDEL", NewerDialectCondition::Always, REDIS),
    ("ARDELRANGE", NewerDialectCondition::Always, REDIS),
    ("VADD", NewerDialectCondition::Always, REDIS),
    ("VREM", NewerDialectCondition::Always, REDIS),
    ("VSETATTR", NewerDialectCondition::Always, REDIS),
    ("RESTORE-PARTS", NewerDialectCondition::Always, &[]),
    ("BITCONVERT", NewerDialectCondition::Always, &[Redis812]),
    ("BITROAROP", NewerDialectCondition::Always, &[Redis812]),
    ("SADDEX", NewerDialectCondition::Always, &[Redis812]),
    ("SPEXPIREAT", NewerDialectCondition::Always, &[Redis812]),
    ("SPERSIST", NewerDialectCondition::Always, &[Redis812]),
    ("LMOVEM", NewerDialectCondition::Always, &[Redis812]),
    ("ZMOVE", NewerDialectCondition::Always, &[Redis812]),
    ("ZMOVEMEMBER", NewerDialectCondition::Always, &[Redis812]),
    ("BLESS", NewerDialectCondition::Always, &[Redis812]),
    ("CMS.INITBYDIM", NewerDialectCondition::Argument(4, &["CELL_SIZE"]), &[Redis812]),
    ("CMS.INITBYPROB", NewerDialectCondition::Argument(4, &["CELL_SIZE"]), &[Redis812]),
    ("PHSET", NewerDialectCondition::Always, &[Valkey92]),
    ("PHMSET", NewerDialectCondition::Always, &[Valkey92]),
    ("PHDEL", NewerDialectCondition::Always, &[Valkey92]),
    ("PHPATHDEL", NewerDialectCondition::Always, &[Valkey92]),
    ("MOVE", NewerDialectCondition::Argument(3, &["REPLACE"]), &[Valkey92]),
    ("GEOSEARCHSTORE", NewerDialectCondition::Options(3, &["BYPOLYGON"]), VALKEY),
    ("CLUSTER", NewerDialectCondition::Argument(1, &["FLUSHSLOT"]), VALKEY),
];

impl Dialect {
    /// Whether a replica of this dialect can execute the given replicated command.
    pub fn applies<'a>(self, words: impl Iterator<Item = &'a [u8]> + Clone) -> bool {
        let word = |at: usize| words.clone().nth(at).unwrap_or_default();
        let reads = |payload| version_of(payload).is_some_and(|dialect| self.reads(dialect));
        let name = word(0);
        if is_one_of(name, &["RESTORE", "RESTORE-ASKING"]) {
            return reads(word(3)) && backlens_in_payload(word(3)).is_none_or(|form| form == self.backlens());
        }
        if is_one_of(name, &["FUNCTION"]) && is_one_of(word(1), &["RESTORE"]) {
            return reads(word(2));
        }
        let mut lacking =
            TABLE.iter().filter(|(row, _, have)| is_one_of(name, &[row]) && !self.reads_any(have));
        !lacking.any(|(row, new, _)| match *new {
            NewerDialectCondition::Always => true,
            NewerDialectCondition::Argument(at, new) => is_one_of(word(at), new),
            NewerDialectCondition::Options(at, new) => {
                options(row, words.clone().skip(at)).any(|word| is_one_of(word, new))
            }
            NewerDialectCondition::OtherKeyword => !is_one_of(word(2), &["FIELDS"]),
            NewerDialectCondition::AfterFields(width) => {
                let mut list = words.clone().skip(2).skip_while(|word| !is_one_of(word, &["FIELDS"])).skip(1);
                let count = list.next().and_then(parse_u64);
                count.is_some_and(|count| list.count() as u64 > count.saturating_mul(width))
            }
            // Any numeric option is an expiry in milliseconds, because masters always replicate it in that unit.
            NewerDialectCondition::LateTime => {
                options(row, words.clone().skip(2)).filter_map(parse_u64).any(|ms| ms >= LATE_MS)
            }
        })
    }
}

/// Returns the option arguments in `words`. Stops before any user-supplied fields and values, which could be mistaken
/// for options.
fn options<'a>(command: &str, words: impl Iterator<Item = &'a [u8]>) -> impl Iterator<Item = &'a [u8]> {
    let mut previous: &[u8] = b"";
    words.take_while(move |&word| {
        let is_threshold = is_one_of(std::mem::replace(&mut previous, word), &["MINID", "=", "~"]);
        match command {
            "HSETEX" | "HPEXPIREAT" => !is_one_of(word, &["FIELDS"]),
            "XADD" => is_threshold || !word.contains(&b'-'),
            _ => true,
        }
    })
}

fn is_one_of(word: &[u8], names: &[&str]) -> bool {
    names.iter().any(|name| word.eq_ignore_ascii_case(name.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the oldest dialect of each fork that applies a command.
    fn appliers(command: &str) -> Vec<Dialect> {
        let applies = |dialect: &Dialect| dialect.applies(command.split(' ').map(str::as_bytes));
        let mut all: Vec<_> = Dialect::ALL.into_iter().filter(applies).collect();
        all.dedup_by(|newer, older| newer.reads(*older));
        all
    }

    #[test]
    fn options_are_told_from_keys_and_values() {
        for old in ["SET IFEQ IFNE", "XADD s MAXLEN = 5 1-1 ACKED yes", "BITOP AND ONE DIFF", "PING"] {
            assert_eq!(appliers(old), [Dialect::Redis70], "{old}");
        }
        assert_eq!(appliers("xadd s MINID = 1-0 delref 2-1 a b"), REDIS);
        assert_eq!(appliers("SET k v IFEQ old"), BOTH);
        assert_eq!(appliers("HSETEX h FIELDS 1 NX v"), BOTH);
        assert_eq!(appliers("HSETEX h NX FIELDS 1 f v"), VALKEY);
        assert_eq!(appliers("RESTORE k 0 value\x0c\0checksum"), [Redis74]);
    }
}
