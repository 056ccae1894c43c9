//! `notify-keyspace-events`: the classes of events, and the letters that name them.

use std::fmt;

bitflags::bitflags! {
    /// Which events are published, and on which channels.
    #[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
    pub struct EventClasses: u32 {
        const KEYSPACE = 1 << 0;
        const KEYEVENT = 1 << 1;
        const GENERIC = 1 << 2;
        const STRING = 1 << 3;
        const LIST = 1 << 4;
        const SET = 1 << 5;
        const HASH = 1 << 6;
        const ZSET = 1 << 7;
        const EXPIRED = 1 << 8;
        const EVICTED = 1 << 9;
        const STREAM = 1 << 10;
        const KEY_MISS = 1 << 11;
        const MODULE = 1 << 12;
        const NEW = 1 << 13;
        const OVERWRITTEN = 1 << 14;
        const TYPE_CHANGED = 1 << 15;
        const ARRAY = 1 << 16;
        const PATH_HASH = 1 << 24;
        /// This flag and the next three select the channels whose events include hash field names.
        const SUBKEYSPACE = 1 << 17;
        const SUBKEYEVENT = 1 << 18;
        const SUBKEYSPACE_ITEM = 1 << 19;
        const SUBKEYSPACE_EVENT = 1 << 20;
        /// Redis has this class for its compressed bitmaps. Here, it selects the events of the commands that write bits.
        const BITMAP = 1 << 22;
        const FIELD_CHANNELS = Self::SUBKEYSPACE.bits() | Self::SUBKEYEVENT.bits() | Self::SUBKEYSPACE_ITEM.bits()
            | Self::SUBKEYSPACE_EVENT.bits();
        /// The `A` alias: all event classes except key misses and new, overwritten and retyped keys.
        const ALL = Self::GENERIC.bits() | Self::STRING.bits() | Self::LIST.bits() | Self::SET.bits()
            | Self::HASH.bits() | Self::ZSET.bits() | Self::EXPIRED.bits() | Self::EVICTED.bits()
            | Self::STREAM.bits() | Self::MODULE.bits() | Self::ARRAY.bits() | Self::BITMAP.bits()
            | Self::PATH_HASH.bits();
    }
}

/// Each class and its letter, in the order CONFIG GET shows them.
const LETTERS: [(EventClasses, char); 23] = [
    (EventClasses::GENERIC, 'g'),
    (EventClasses::STRING, '$'),
    (EventClasses::LIST, 'l'),
    (EventClasses::SET, 's'),
    (EventClasses::HASH, 'h'),
    (EventClasses::ZSET, 'z'),
    (EventClasses::EXPIRED, 'x'),
    (EventClasses::EVICTED, 'e'),
    (EventClasses::STREAM, 't'),
    (EventClasses::MODULE, 'd'),
    (EventClasses::BITMAP, 'b'),
    (EventClasses::ARRAY, 'a'),
    (EventClasses::PATH_HASH, 'p'),
    (EventClasses::NEW, 'n'),
    (EventClasses::OVERWRITTEN, 'o'),
    (EventClasses::TYPE_CHANGED, 'c'),
    (EventClasses::KEYSPACE, 'K'),
    (EventClasses::KEYEVENT, 'E'),
    (EventClasses::KEY_MISS, 'm'),
    (EventClasses::SUBKEYSPACE, 'S'),
    (EventClasses::SUBKEYEVENT, 'T'),
    (EventClasses::SUBKEYSPACE_ITEM, 'I'),
    (EventClasses::SUBKEYSPACE_EVENT, 'V'),
];

impl EventClasses {
    /// Whether the events of hashes or sets are also published on the channels that include the names of fields or members.
    #[inline]
    pub fn names_fields(self) -> bool {
        self.intersects(EventClasses::FIELD_CHANNELS)
            && self.intersects(EventClasses::HASH | EventClasses::SET)
    }

    /// Parses a string of class letters. Returns `None` if a letter is unknown.
    pub fn parse(text: &str) -> Option<EventClasses> {
        text.chars().try_fold(EventClasses::empty(), |classes, c| {
            let class = match c {
                'A' => EventClasses::ALL,
                _ => LETTERS.iter().find(|(_, letter)| *letter == c)?.0,
            };
            Some(classes | class)
        })
    }
}

impl fmt::Display for EventClasses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut rest = *self;
        // Redis 7 shows `A` without the classes of newer types.
        if rest.contains(
            EventClasses::ALL - EventClasses::ARRAY - EventClasses::BITMAP - EventClasses::PATH_HASH,
        ) {
            f.write_str("A")?;
            rest -= EventClasses::ALL;
        }
        LETTERS
            .iter()
            .filter(|(class, _)| rest.contains(*class))
            .try_for_each(|(_, letter)| write!(f, "{letter}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn letters_round_trip() {
        for (text, canonical) in [("KEA", "AKE"), ("xKg", "gxK"), ("", ""), ("Ezm", "zEm"), ("Eab$", "$baE")]
        {
            assert_eq!(EventClasses::parse(text).unwrap().to_string(), canonical);
        }
        assert_eq!(EventClasses::parse("KQ"), None);
    }
}
