//! Selects the directives of `--config` that the temporary servers get.
//!
//! **Invariant:** a directive is used only if it is listed here. None of these names an address or a file to write.

use command_table::{Command, table};
use common::Error;
use config::{bytes_of, path_of, quoted, text_of};
use protocol::ArgVec;
use std::collections::{BTreeSet, HashMap};
use std::path::Path;

/// The beginnings of the names of directives that affect replies, encodings or speed.
#[rustfmt::skip]
const SHARED: &[&str] = &[
    "databases", "hash-max-", "hash-min-", "list-max-", "list-compress-", "set-max-", "zset-max-", "stream-", "hll-", "array-",
    "proto-max-bulk-len", "client-query-buffer-limit", "maxmemory-policy", "lfu-", "lazyfree-", "lua-enable-", "locale-collate",
    "bf-", "cf-", "ts-retention-", "ts-duplicate-", "ts-ignore-", "ts-compaction-", "ts-encoding", "ts-chunk-",
    "search-default-dialect", "search-min-", "search-max-search-", "search-max-aggregate-", "search-max-prefix-",
];
const OF_BALAS: &[&str] = &["server-identity", "value-compression"];

#[derive(Default)]
pub(crate) struct Settings {
    pub of_reference: String,
    pub of_balas: String,
    /// The original names of renamed commands, by their new names in lowercase.
    original_names: HashMap<Vec<u8>, Vec<u8>>,
    pub unused: BTreeSet<String>,
}

impl Settings {
    pub(crate) fn read(file: &Path) -> Result<Settings, Error> {
        let mut settings = Settings::default();
        for (name, args) in local::read_directives(file)? {
            let words = [&name].into_iter().chain(&args).map(|word| quoted(word, false));
            let line = Vec::from_iter(words).join(" ") + "\n";
            match (name.as_str(), &args[..]) {
                // A module's arguments are left out, because they can be addresses or paths.
                ("loadmodule", [module, ..]) => {
                    let path = std::path::absolute(path_of(module))
                        .map_err(|error| Error::file("find", module, error))?;
                    let path = text_of(path.as_os_str().as_encoded_bytes());
                    settings.of_reference += &format!("loadmodule {}\n", quoted(&path, false));
                    settings
                        .unused
                        .extend((args.len() > 1).then(|| "the arguments of loadmodule".to_owned()));
                }
                ("rename-command", [old, new]) => {
                    settings
                        .original_names
                        .insert(bytes_of(new).to_ascii_lowercase(), bytes_of(old).into_owned());
                }
                _ if OF_BALAS.contains(&name.as_str()) => settings.of_balas += &line,
                _ if SHARED.iter().any(|start| name.starts_with(start))
                    && config::row_of(&name).is_some() =>
                {
                    settings.of_reference += &line;
                    settings.of_balas += &line;
                }
                // A line that is no directive can be a misplaced password.
                _ if config::row_of(&name).is_some() || name == "user" => drop(settings.unused.insert(name)),
                _ => drop(settings.unused.insert("unknown directives".to_owned())),
            }
        }
        Ok(settings)
    }

    /// Gives a renamed command its original name, and looks it up.
    pub(crate) fn resolve(&self, args: &mut ArgVec) -> Option<&'static Command> {
        if !self.original_names.is_empty()
            && let Some(original) = self.original_names.get(&args.as_argv().name().to_ascii_lowercase())
        {
            *args = [&original[..]].into_iter().chain(args.as_argv().iter().skip(1)).collect();
        }
        table().resolve(args.as_argv())
    }
}
