//! The configured names of the AOF's files.

use config::Settings;
use persistence::aof::AofFileNames;

pub fn aof_names(settings: &Settings) -> AofFileNames {
    AofFileNames {
        dir: settings.appenddirname.clone(),
        file: settings.appendfilename.clone(),
        rdb_base: settings.aof_use_rdb_preamble,
    }
}
