//! Decides which file a start loads. This module performs no IO.

use super::record::Current;
use super::survey::Finding;
use config::Settings;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DataFile {
    Aof,
    Dump,
}

/// What the configuration asks for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Persistence {
    /// `appendonly yes`, under which Redis loads the AOF.
    Aof,
    /// Save points or the implied AOF, under which Redis loads the RDB file.
    Dump,
    None,
}

impl Persistence {
    pub(crate) fn of(settings: &Settings) -> Persistence {
        match () {
            () if settings.appendonly && !settings.is_aof_implied => Persistence::Aof,
            () if settings.persists() => Persistence::Dump,
            () => Persistence::None,
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Decision {
    /// The other file has no writes of its own.
    Load(DataFile),
    /// The other file may have writes that exist nowhere else.
    LoadAndPreserve(DataFile),
    Refuse,
}

pub(crate) fn decide(finding: Finding, configured: Persistence) -> Decision {
    use DataFile::{Aof, Dump};
    use Decision::{Load, LoadAndPreserve, Refuse};
    match (finding, configured) {
        (Finding::NoAof | Finding::Recorded(Current::Dump), _) => Load(Dump),
        (Finding::Recorded(Current::OpenAof | Current::Aof), _) => Load(Aof),
        // Commands such as DEBUG RELOAD bypass the AOF, so without `appendonly yes`, prefer the RDB file as Redis does.
        (Finding::Recorded(Current::Both), Persistence::Dump) => Load(Dump),
        (Finding::AofDamaged | Finding::NoManifest { has_equal_dump: true }, Persistence::Dump) => {
            LoadAndPreserve(Dump)
        }
        (Finding::DumpCopied { is_seed: true } | Finding::DumpRemoved, Persistence::Aof) => Load(Aof),
        (Finding::DumpCopied { .. }, Persistence::Aof) => Refuse,
        (Finding::DumpCopied { .. } | Finding::DumpRemoved | Finding::DumpSavedLater, _) => {
            LoadAndPreserve(Dump)
        }
        // A cache must not bring back the same old AOF at each start.
        (_, Persistence::None) => Load(Dump),
        (Finding::NoManifest { .. }, _) => Refuse,
        (Finding::Recorded(_) | Finding::AofWrittenLater | Finding::DumpOfOtherServer, _) => Load(Aof),
        (Finding::AofChanged | Finding::AofDamaged, _) => LoadAndPreserve(Aof),
        (Finding::Unknown { .. }, Persistence::Dump) => LoadAndPreserve(Dump),
        (Finding::Unknown { may_be_copied: true }, _) => LoadAndPreserve(Aof),
        (Finding::Unknown { may_be_copied: false }, _) => Load(Aof),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_file_is_loaded_and_the_other_is_preserved_if_it_has_writes_of_its_own() {
        // The results are for `appendonly yes`, for save points, and for a cache. `+` preserves the other file.
        for (finding, expected) in [
            (Finding::NoAof, "dump dump dump"),
            (Finding::NoManifest { has_equal_dump: false }, "refuse refuse dump"),
            (Finding::NoManifest { has_equal_dump: true }, "refuse dump+ dump"),
            (Finding::AofDamaged, "aof+ dump+ dump"),
            (Finding::Recorded(Current::OpenAof), "aof aof aof"),
            (Finding::Recorded(Current::Aof), "aof aof aof"),
            (Finding::Recorded(Current::ClosedAof), "aof aof dump"),
            (Finding::Recorded(Current::Both), "aof dump dump"),
            (Finding::Recorded(Current::Dump), "dump dump dump"),
            (Finding::DumpCopied { is_seed: false }, "refuse dump+ dump+"),
            (Finding::DumpCopied { is_seed: true }, "aof dump+ dump+"),
            (Finding::DumpRemoved, "aof dump+ dump+"),
            (Finding::DumpSavedLater, "dump+ dump+ dump+"),
            (Finding::AofWrittenLater, "aof aof dump"),
            (Finding::DumpOfOtherServer, "aof aof dump"),
            (Finding::AofChanged, "aof+ aof+ dump"),
            (Finding::Unknown { may_be_copied: true }, "aof+ dump+ dump"),
            (Finding::Unknown { may_be_copied: false }, "aof dump+ dump"),
        ] {
            let decisions = [Persistence::Aof, Persistence::Dump, Persistence::None].map(|configured| {
                match decide(finding, configured) {
                    Decision::Load(file) => format!("{file:?}"),
                    Decision::LoadAndPreserve(file) => format!("{file:?}+"),
                    Decision::Refuse => "refuse".to_owned(),
                }
            });
            assert_eq!(decisions.join(" ").to_lowercase(), expected, "{finding:?}");
        }
    }
}
