//! Decides which file a start loads. This module performs no IO.

use super::record::Current;
use config::{JournalState, Settings};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DataFile {
    Aof,
    Journal,
    Dump,
}

/// What the configuration asks for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Persistence {
    /// `appendonly yes`, under which Redis loads the AOF.
    Aof,
    /// Save points, with or without a journal, under which Redis loads the RDB file.
    Dump,
    None,
}

impl Persistence {
    pub(crate) fn of(settings: &Settings) -> Persistence {
        match () {
            () if settings.aof_enabled => Persistence::Aof,
            () if settings.journal != JournalState::Off || !settings.save.is_empty() => Persistence::Dump,
            () => Persistence::None,
        }
    }
}

/// What its record says about an AOF or a journal that is on disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct FoundAof {
    /// `None` unless the record knows the RDB file that is on disk.
    pub current: Option<Current>,
    /// The files are as the record's writer has left them.
    pub is_unchanged: bool,
    /// The configuration of the record's writer lacked this AOF.
    pub is_runtime: bool,
}

impl FoundAof {
    pub(crate) fn is_newer_than_dump(self) -> bool {
        matches!(self.current, Some(Current::OpenAof | Current::Aof))
    }

    /// Whether the RDB file has the same data, or a later state of it.
    pub(crate) fn is_covered_by_dump(self) -> bool {
        self.is_unchanged && matches!(self.current, Some(Current::Both | Current::Dump))
    }

    /// Whether these files have the same data as the RDB file, or a later state of it.
    pub(crate) fn covers_dump(self) -> bool {
        self.is_unchanged && (self.is_newer_than_dump() || self.current == Some(Current::Both))
    }
}

/// Picks the file that Redis would load, unless a record shows that the last run has left newer data in another.
pub(crate) fn choose(configured: Persistence, aof: Option<FoundAof>, journal: Option<FoundAof>) -> DataFile {
    let is_superseded = |aof: FoundAof| aof.is_unchanged && aof.current == Some(Current::Dump);
    match configured {
        Persistence::None => DataFile::Dump,
        Persistence::Aof if aof.is_some_and(|aof| !is_superseded(aof)) => DataFile::Aof,
        _ if journal.is_some_and(FoundAof::is_newer_than_dump) => DataFile::Journal,
        _ if aof.is_some_and(|aof| aof.is_runtime && aof.is_newer_than_dump()) => DataFile::Aof,
        _ => DataFile::Dump,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses the value of `current`, or `other-dump`, followed by `changed` and `runtime` if they apply.
    fn found(text: &str) -> Option<FoundAof> {
        let current = text.split_whitespace().next()?.parse().ok();
        Some(FoundAof {
            current,
            is_unchanged: !text.contains("changed"),
            is_runtime: text.contains("runtime"),
        })
    }

    #[test]
    fn the_configuration_picks_the_file_unless_a_record_knows_better() {
        // The results are for `appendonly yes`, and for save points.
        for (aof, journal, expected) in [
            ("", "", "dump dump"),
            ("", "open-aof", "journal journal"),
            ("", "other-dump", "dump dump"),
            ("", "dump", "dump dump"),
            ("", "unknown", "dump dump"),
            ("other-dump", "open-aof", "aof journal"),
            ("dump", "aof", "journal journal"),
            ("open-aof", "", "aof dump"),
            ("open-aof runtime", "", "aof aof"),
            ("open-aof runtime", "open-aof", "aof journal"),
            ("other-dump runtime", "", "aof dump"),
            ("both runtime", "", "aof dump"),
            ("dump", "", "dump dump"),
            ("dump changed", "", "aof dump"),
        ] {
            let loads =
                |configured| format!("{:?}", choose(configured, found(aof), found(journal))).to_lowercase();
            assert_eq!(
                [Persistence::Aof, Persistence::Dump].map(loads).join(" "),
                expected,
                "{aof}; {journal}"
            );
            assert_eq!(loads(Persistence::None), "dump");
        }
    }
}
