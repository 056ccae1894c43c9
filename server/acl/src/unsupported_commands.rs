//! Commands and categories that exist in Redis 8 or Valkey 9 but not in Balas.
//!
//! Rules may name them, so that ACL files from those servers can be loaded. Such a rule has no effect, but it is
//! preserved when the file is saved, so it survives a rollback to the other server.

use protocol::DataType;

/// Command name prefixes (the part before the dot) of the modules that ship with Redis 8 and Valkey.
const MODULES: &str = "json ft _ft search ts timeseries bf cf cms topk tdigest";

/// Unsupported commands outside those modules. Listing a command also covers its subcommands.
const COMMANDS: &str = "backup config|info";

/// Whether `name` is one of the unsupported commands or categories. A category name includes its `@`.
pub fn contains(name: &[u8]) -> bool {
    let is_in =
        |list: &str, name: &[u8]| list.split(' ').any(|known| known.as_bytes().eq_ignore_ascii_case(name));
    let module = name.iter().position(|&byte| byte == b'.').map(|dot| &name[..dot]);
    let is_of_module =
        module.is_some_and(|module| is_in(MODULES, module)) && name.iter().all(u8::is_ascii_graphic);
    let command = name.split(|&byte| byte == b'|').next().unwrap_or_default();
    let is_other = is_in(COMMANDS, name) || is_in(COMMANDS, command);
    is_other && name.iter().all(|&byte| byte.is_ascii_alphabetic() || byte == b'|')
        || (module.is_none() && DataType::missing_with(name).is_some())
        || is_of_module
}
