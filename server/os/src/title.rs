//! The process's title, as `ps` shows it (`proc-title-template`).
//!
//! ```text
//!   arg_start                    arg_end
//!      │ balas\0/etc/redis.conf\0   │ environment …
//!      │ balas *:6379 [cluster]\0\0 │
//! ```
//!
//! `ps` reads the memory that holds the command line, so the title is written there through /proc/self/mem, as a
//! debugger would. The arguments have already been parsed by then.
//!
//! A title longer than the original command line is truncated. It must not overwrite the environment, which comes next
//! in memory and which libraries may read at any time.

use config::{Settings, bytes_of};
use platform::kernel_file::{OWN_MEMORY, OWN_STAT};
use std::fs::OpenOptions;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::OnceLock;

/// The original command line; `None` if it was not found.
static COMMAND_LINE: OnceLock<Option<ArgvMemory>> = OnceLock::new();

struct ArgvMemory {
    /// The name by which the process was started.
    name: String,
    /// The address of the command line, and its length.
    start: u64,
    len: usize,
}

impl ArgvMemory {
    fn find() -> Option<ArgvMemory> {
        let (start, end) = bounds(&OWN_STAT.read().ok()?)?;
        let name = std::env::args_os().next()?.to_string_lossy().into_owned();
        Some(ArgvMemory { name, start, len: usize::try_from(end.checked_sub(start)?).ok()? })
    }
}

/// Parses the command line's start and end addresses from `/proc/PID/stat` (fields 48 and 49). Parsing starts after
/// field 2, the process name in parentheses, because the name may contain spaces.
fn bounds(stat: &str) -> Option<(u64, u64)> {
    let (_, rest) = stat.rsplit_once(')')?;
    let mut fields = rest.split_ascii_whitespace().skip(48 - 3).map(|field| field.parse().ok());
    Some((fields.next()??, fields.next()??))
}

/// Sets the process title, ignoring failures.
/// `mode` is the value of [`Config::mode_name`](config::Config::mode_name).
pub fn set(settings: &Settings, mode: &str, config_file: Option<&Path>) {
    let Some(line) = COMMAND_LINE.get_or_init(ArgvMemory::find) else { return };
    let title = expand(&line.name, settings, mode, config_file);
    // Keep the last byte zero, or the kernel would treat the title as continuing into the environment.
    let mut bytes = title.into_bytes();
    bytes.truncate(line.len.saturating_sub(1));
    bytes.resize(line.len, 0);
    let _ = overwrite(line.start, &bytes);
}

/// Overwrites the arguments listed in `secrets` with asterisks, because the command line is visible to every user on
/// the machine.
pub fn hide_args(secrets: &[String]) -> io::Result<()> {
    if secrets.is_empty() {
        return Ok(());
    }
    let line = COMMAND_LINE.get_or_init(ArgvMemory::find).as_ref().ok_or(io::ErrorKind::NotFound)?;
    let mut address = line.start;
    for arg in std::env::args_os() {
        let arg = arg.as_encoded_bytes();
        if secrets.iter().any(|secret| *bytes_of(secret) == *arg) {
            overwrite(address, &vec![b'*'; arg.len()])?;
        }
        // A zero byte follows each argument.
        address += arg.len() as u64 + 1;
    }
    Ok(())
}

fn overwrite(address: u64, bytes: &[u8]) -> io::Result<()> {
    OpenOptions::new().write(true).open(OWN_MEMORY.path()?)?.write_all_at(bytes, address)
}

/// Expands the variables in `proc-title-template`. The template was validated when it was set.
fn expand(name: &str, settings: &Settings, mode: &str, config_file: Option<&Path>) -> String {
    let address = settings.bind.first().map_or("*", String::as_str);
    let listens_at = match settings.own_port() {
        0 => format!("unixsocket:{}", settings.unixsocket),
        port => format!("{address}:{port}"),
    };
    let variables = [
        ("{title}", name.to_owned()),
        ("{listen-addr}", listens_at),
        ("{server-mode}", if mode == "standalone" { String::new() } else { format!("[{mode}]") }),
        ("{port}", settings.port.to_string()),
        ("{tls-port}", settings.tls.port.to_string()),
        ("{unixsocket}", settings.unixsocket.clone()),
        ("{config-file}", config_file.map_or("-".into(), |file| file.display().to_string())),
    ];
    let expanded = variables
        .iter()
        .fold(settings.proc_title_template.clone(), |text, (variable, value)| text.replace(variable, value));
    expanded.trim_matches(' ').to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use config::ParamValues;

    #[test]
    fn names_with_spaces_and_parentheses_are_skipped() {
        let fields: Vec<String> = (3..=52).map(|n| n.to_string()).collect();
        let stat = format!("17 (a ) b) {}", fields.join(" "));
        assert_eq!(bounds(&stat), Some((48, 49)));
        assert_eq!(bounds("17 (short) S 1"), None);
    }

    #[test]
    fn the_template_is_filled_in() {
        let mut settings =
            config::Config::new(ParamValues::default(), None).settings_shared().as_ref().clone();
        assert_eq!(expand("balas", &settings, "standalone", None), "balas *:6379");
        assert_eq!(expand("balas", &settings, "cluster", None), "balas *:6379 [cluster]");
        settings.proc_title_template = "{port} {tls-port} {config-file}".into();
        assert_eq!(expand("balas", &settings, "cluster", Some(Path::new("/a/b.conf"))), "6379 0 /a/b.conf");
    }
}
