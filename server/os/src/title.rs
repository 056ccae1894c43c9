//! The process's title, as `ps` shows it (`proc-title-template`).
//!
//! ```text
//!   arguments                    │ environment
//!   balas\0/etc/redis.conf\0     │ HOME=/root\0…
//!   balas 127.0.0.1:6379 [cluster]\0ME=/root\0…
//! ```
//!
//! `ps` reads the memory that holds the command line, so the title is written there through /proc/self/mem, as a
//! debugger would. The arguments have already been parsed by then.
//!
//! A longer title continues into the environment, which comes next in memory, once that has been
//! [moved](note_environment_moved). Until then, it is truncated, because libraries may read the environment at any time.

use config::{Settings, bytes_of};
use platform::kernel_file::{OWN_MEMORY, OWN_STAT};
use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// The name by which the process was started. It must be read before the title overwrites it.
static NAME: LazyLock<String> =
    LazyLock::new(|| std::env::args_os().next().unwrap_or_default().to_string_lossy().into_owned());
static IS_ENVIRONMENT_MOVED: AtomicBool = AtomicBool::new(false);

/// The addresses that the kernel records for a process, in the layout that `PR_SET_MM_MAP` expects. Each pair is a
/// start and an end.
#[repr(C)]
pub struct ProcessLayout {
    code: [u64; 2],
    data: [u64; 2],
    heap: [u64; 2],
    stack: u64,
    args: [u64; 2],
    environment: [u64; 2],
    auxiliary_vector: u64,
    auxiliary_vector_bytes: u32,
    executable: i32,
}

impl ProcessLayout {
    /// Returns the layout of this process, without the end of its heap, or `None` if `/proc` is unavailable.
    pub fn own() -> Option<ProcessLayout> {
        ProcessLayout::parse(&OWN_STAT.read().ok()?)
    }

    /// Parses `/proc/PID/stat`. Parsing starts after field 2, the process name in parentheses, because the name may
    /// contain spaces.
    fn parse(stat: &str) -> Option<ProcessLayout> {
        let fields = Vec::from_iter(stat.rsplit_once(')')?.1.split_ascii_whitespace());
        let field = |number: usize| fields.get(number - 3)?.parse::<u64>().ok();
        let pair = |first| Some([field(first)?, field(first + 1)?]);
        Some(ProcessLayout {
            code: pair(26)?,
            data: pair(45)?,
            heap: [field(47)?; 2],
            stack: field(28)?,
            args: pair(48).filter(|[start, end]| start < end)?,
            environment: pair(50)?,
            // These values tell the kernel to keep its own.
            auxiliary_vector: 0,
            auxiliary_vector_bytes: 0,
            executable: -1,
        })
    }

    fn args_bytes(&self) -> usize {
        (self.args[1] - self.args[0]) as usize
    }

    /// Returns the size of the arguments and the environment that follows them.
    pub fn room_bytes(&self) -> usize {
        let [start, end] = self.environment;
        self.args_bytes() + if start == self.args[1] { end.saturating_sub(start) as usize } else { 0 }
    }

    /// Copies the arguments and the environment to the start of a larger block, which is never freed. Returns the layout
    /// that refers to the copy. Requires: `room_bytes` is at least [`ProcessLayout::room_bytes`].
    pub fn with_room(self, room_bytes: usize, heap_end: u64) -> io::Result<ProcessLayout> {
        let mut copy = vec![0; room_bytes];
        File::open(OWN_MEMORY.path()?)?.read_exact_at(&mut copy[..self.room_bytes()], self.args[0])?;
        let start = copy.leak().as_mut_ptr().expose_provenance() as u64;
        let args_end = start + self.args_bytes() as u64;
        let environment = [args_end, start + room_bytes as u64];
        Ok(ProcessLayout { heap: [self.heap[0], heap_end], args: [start, args_end], environment, ..self })
    }
}

/// Lets titles overwrite the environment that the process was started with. Requires: nothing refers to it anymore.
pub fn note_environment_moved() {
    IS_ENVIRONMENT_MOVED.store(true, Relaxed);
}

/// Sets the process title, ignoring failures.
/// `mode` is the value of [`Config::mode_name`](config::Config::mode_name).
pub fn set(settings: &Settings, mode: &str, config_file: Option<&Path>) {
    let Some(layout) = ProcessLayout::own() else { return };
    let room_bytes =
        if IS_ENVIRONMENT_MOVED.load(Relaxed) { layout.room_bytes() } else { layout.args_bytes() };
    let mut bytes = expand(&NAME, settings, mode, config_file).into_bytes();
    bytes.truncate(room_bytes - 1);
    // If the last byte of the arguments is zero, the kernel shows all of them. Otherwise, it reads on to the next zero.
    bytes.resize(layout.args_bytes().max(bytes.len() + 1), 0);
    let _ = overwrite(layout.args[0], &bytes);
}

/// Overwrites the arguments listed in `secrets` with asterisks, because the command line is visible to every user on
/// the machine.
pub fn hide_args(secrets: &[String]) -> io::Result<()> {
    if secrets.is_empty() {
        return Ok(());
    }
    let mut address = ProcessLayout::own().ok_or(io::ErrorKind::NotFound)?.args[0];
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
        assert_eq!(ProcessLayout::parse(&stat).map(|layout| layout.args), Some([48, 49]));
        assert!(ProcessLayout::parse("17 (short) S 1").is_none());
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
