//! The names of the files of the AOF and the journal.

use config::Settings;
use persistence::aof::AofFileNames;

/// Returns the names of the files that receive this server's writes: the journal if it has one, and otherwise the AOF.
pub fn aof_names(settings: &Settings) -> AofFileNames {
    if settings.has_journal() { journal_names(settings) } else { configured_names(settings) }
}

/// Returns the names that `appenddirname` and `appendfilename` configure.
pub(crate) fn configured_names(settings: &Settings) -> AofFileNames {
    AofFileNames {
        dir: settings.appenddirname.clone(),
        file: settings.appendfilename.clone(),
        rdb_base: settings.aof_use_rdb_preamble,
    }
}

pub(crate) fn journal_names(settings: &Settings) -> AofFileNames {
    AofFileNames {
        dir: format!("{}.journal", settings.dbfilename),
        file: "journal.aof".to_owned(),
        rdb_base: settings.aof_use_rdb_preamble,
    }
}
