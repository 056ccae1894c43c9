//! The audit log (`audit-log-file`): logins, denied accesses, and administrative commands, one JSON object per line.
//!
//! ```text
//!  IO threads ── lines ──▶ queue ──▶ thread `audit` ──▶ file
//!                  └─ the queue is full: the event is lost, and counted
//! ```
//!
//! A slow disk therefore never delays clients. After an overflow, the thread drains the queue, logs the number of lost
//! events, and accepts new events again.

use crate::Session;
use acl::{Acl, AclLogReason, Denial, redacted_rules};
use arc_swap::ArcSwapOption;
use command_table::Command;
use command_table::secrets::{self, REDACTED, SecretArgs};
use os::log::{self, LogFile};
use os::{clock, truncated};
use protocol::{Argv, ReplyError};
use serde_json::Value;
use std::borrow::Cow;
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use threads::ExclusiveProof;

/// The maximum size of all lines in the queue.
const QUEUE_BYTES_MAX: usize = 4 << 20;
/// The maximum total size of the arguments logged for one command. Anything beyond it is truncated.
const ARGS_BYTES_MAX: usize = 64 << 10;
/// The length at which names, keys and channels are truncated.
const TEXT_BYTES_MAX: usize = 1 << 10;
/// The maximum time that a shutdown waits for the disk.
const END_TIMEOUT: Duration = Duration::from_secs(2);
/// Only the owner and the group can read the file.
const MODE: u32 = 0o640;

#[derive(Default)]
pub struct AuditLog {
    /// `None` if the audit log is off.
    file: ArcSwapOption<LogFile>,
    queue: Arc<AuditQueueCounters>,
    /// The channel to the `audit` thread. Both are created when the audit log is first enabled.
    to_thread: OnceLock<Sender<AuditQueueMessage>>,
}

#[derive(Default)]
struct AuditQueueCounters {
    bytes: AtomicUsize,
    /// The number of events dropped since the queue overflowed. All events are dropped until this count is logged.
    lost: AtomicU64,
}

enum AuditQueueMessage {
    Line(Arc<LogFile>, String),
    /// Marks the point at which the queue overflowed, and tells the thread to log the number of dropped events.
    Lost(Arc<LogFile>),
    /// A flush request. The thread drops the sender once all earlier messages are written.
    End(Sender<()>),
}

/// An event under construction: a JSON object without its closing brace.
pub(crate) struct AuditEventBuilder(String);

impl AuditEventBuilder {
    fn new(name: &str) -> AuditEventBuilder {
        AuditEventBuilder(format!("{{\"time\":\"{}\"", log::iso_timestamp(clock::now_ms())))
            .field("event", name)
    }

    fn of_client(name: &str, session: &Session, user: &[u8]) -> AuditEventBuilder {
        let event = AuditEventBuilder::new(name).field("user", text(user)).field("client", &*session.peer);
        event.field("client_id", session.id)
    }

    fn field(mut self, name: &str, value: impl Into<Value>) -> AuditEventBuilder {
        self.0 += &format!(",\"{name}\":{}", value.into());
        self
    }

    fn line(self) -> String {
        self.0 + "}\n"
    }
}

impl AuditLog {
    /// Opens the audit log at `path`, or disables the log if `path` is empty. If the file cannot be opened, nothing
    /// changes.
    pub fn open(&self, _: ExclusiveProof<'_>, path: &str) -> io::Result<()> {
        if path.is_empty() {
            self.file.store(None);
            return Ok(());
        }
        // Make the path absolute, because the working directory may change later.
        let path = std::path::absolute(config::path_of(path))?;
        if self.file().is_some_and(|file| file.path == path) {
            return Ok(());
        }
        check_audit_file(&path)?;
        let file = LogFile::open(&path, MODE)?;
        if self.to_thread.get().is_none() {
            let (sender, receiver) = channel();
            let queue = self.queue.clone();
            let write = move || AuditFileWriter { queue, unwritten: 0, has_failed: false }.run(&receiver);
            std::thread::Builder::new().name("audit".into()).spawn(write)?;
            // This cannot fail: the caller has exclusive access, so no other thread can have set `to_thread`.
            let _ = self.to_thread.set(sender);
        }
        self.file.store(Some(Arc::new(file)));
        Ok(())
    }

    /// Returns the file, if the audit log is on.
    pub fn file(&self) -> Option<Arc<LogFile>> {
        self.file.load_full()
    }

    /// Records the start of the server.
    pub fn started(&self) {
        self.record(|| {
            let event = AuditEventBuilder::new("start").field("pid", std::process::id());
            event.field("version", os::BALAS_VERSION)
        });
    }

    /// Records the server's shutdown, and waits until everything is written.
    pub fn stopped(&self) {
        self.record(|| AuditEventBuilder::new("stop").field("pid", std::process::id()));
        let Some(to_thread) = self.to_thread.get() else { return };
        let (done, is_done) = channel();
        if to_thread.send(AuditQueueMessage::End(done)).is_ok() {
            // Ignore the result, which is always an error: the audit thread signals completion by closing the channel.
            let _ = is_done.recv_timeout(END_TIMEOUT);
        }
    }

    /// Records that a client has authenticated as `user`, or has tried to.
    pub fn login(&self, acl: &Acl, session: &Session, argv: Argv<'_>, user: &[u8], is_ok: bool) {
        self.record(|| {
            let event = AuditEventBuilder::of_client("login", session, user)
                .field("command", vec![text(argv.name())]);
            if is_ok {
                return event.field("result", "ok");
            }
            event.field("result", "failed").field(
                "reason",
                match acl.user(user) {
                    None => "no such user",
                    Some(user) if !user.rules().is_on => "the user is disabled",
                    Some(_) => "wrong password",
                },
            )
        });
    }

    /// Records an ACL denial, as in ACL LOG. Failed logins go through `login` instead.
    pub fn denied(&self, session: &Session, command: &Command, argv: Argv<'_>, denial: &Denial) {
        debug_assert_ne!(denial.reason, AclLogReason::Auth);
        self.record(|| {
            AuditEventBuilder::of_client("denied", session, &denial.user)
                .field("command", shown_args(command, argv))
                .field("result", "denied")
                .field("reason", denial.reason.into_str())
                .field("object", text(&denial.object))
                .field("context", denial.context.into_str())
        });
    }

    /// Records an administrative command in `file`.
    pub fn administered(
        &self,
        file: &Arc<LogFile>,
        (session, user): (&Session, &[u8]),
        (command, argv): (&Command, Argv<'_>),
        result: &Result<(), ReplyError>,
    ) {
        let event = AuditEventBuilder::of_client("command", session, user)
            .field("command", shown_args(command, argv));
        let event = match result {
            Ok(()) => event.field("result", "ok"),
            // The error message might echo a password, so log only its code.
            Err(error) if !secrets::of(command, argv).is_empty() => {
                event.field("result", "failed").field("reason", text(error.code()))
            }
            Err(error) => event.field("result", "failed").field("reason", text(error.as_bytes())),
        };
        self.record_in(file, event);
    }

    fn record(&self, event: impl FnOnce() -> AuditEventBuilder) {
        if let Some(file) = self.file() {
            self.record_in(&file, event());
        }
    }

    /// Appends an event to the queue.
    fn record_in(&self, file: &Arc<LogFile>, event: AuditEventBuilder) {
        let Some(to_thread) = self.to_thread.get() else { return };
        let line = event.line();
        let queue = &*self.queue;
        let message = if queue.lost.load(Relaxed) == 0 && queue.bytes.load(Relaxed) < QUEUE_BYTES_MAX {
            queue.bytes.fetch_add(line.len(), Relaxed);
            AuditQueueMessage::Line(file.clone(), line)
        } else if queue.lost.fetch_add(1, Relaxed) == 0 {
            AuditQueueMessage::Lost(file.clone())
        } else {
            return;
        };
        // Sending cannot fail, because the audit thread never ends.
        let _ = to_thread.send(message);
    }
}

/// The thread that writes the file.
struct AuditFileWriter {
    queue: Arc<AuditQueueCounters>,
    /// The number of lost events not yet reported in the file.
    unwritten: u64,
    /// Whether the last write failed, in which case the file may end with a partial line.
    has_failed: bool,
}

impl AuditFileWriter {
    fn run(mut self, messages: &Receiver<AuditQueueMessage>) {
        for message in messages {
            match message {
                AuditQueueMessage::Line(file, line) => {
                    self.write(&file, &line, 1);
                    self.queue.bytes.fetch_sub(line.len(), Relaxed);
                }
                AuditQueueMessage::Lost(file) => {
                    self.unwritten += self.queue.lost.swap(0, Relaxed);
                    self.write(&file, "", 0);
                }
                AuditQueueMessage::End(done) => drop(done),
            }
        }
    }

    /// Writes `line`, preceded by a record of any lost events. If the write fails, adds `events` to the lost count.
    fn write(&mut self, file: &LogFile, line: &str, events: u64) {
        let lost = match self.unwritten {
            0 => String::new(),
            count => AuditEventBuilder::new("lost").field("count", count).line(),
        };
        let end_of_line = if self.has_failed { "\n" } else { "" };
        match file.write(format!("{end_of_line}{lost}{line}").as_bytes()) {
            Ok(()) => (self.unwritten, self.has_failed) = (0, false),
            Err(error) => {
                if !std::mem::replace(&mut self.has_failed, true) {
                    let error = config::strerror(&error);
                    log::warning(&format!(
                        "Can't write the audit log: {error}. Events are lost until writing succeeds again."
                    ));
                }
                self.unwritten += events;
            }
        }
    }
}

/// Truncates `bytes` at [`TEXT_BYTES_MAX`] and converts them to a string, replacing invalid UTF-8.
fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(&truncated(bytes, TEXT_BYTES_MAX)).into_owned()
}

/// Returns a command's arguments for logging, with passwords redacted.
fn shown_args(command: &Command, argv: Argv<'_>) -> Vec<String> {
    // SLOWLOG hides all arguments of user management commands, but the audit log must show which user received which
    // permissions.
    let all: Vec<&[u8]> = argv.iter().collect();
    let args: Vec<Cow<'_, [u8]>> = match command.spec.secrets {
        SecretArgs::UserRules if all.len() > 3 => {
            let (words, rules) = all.split_at(3);
            let words = words.iter().map(|&word| word.into());
            words.chain(redacted_rules(rules).into_iter().map(Cow::from)).collect()
        }
        SecretArgs::UserNames => all.into_iter().map(Cow::from).collect(),
        _ => {
            let hidden = secrets::of(command, argv);
            let shown = |(at, arg)| if hidden.contains(&at) { REDACTED } else { arg };
            all.into_iter().enumerate().map(|arg| shown(arg).into()).collect()
        }
    };
    let mut shown = Vec::new();
    let mut room = ARGS_BYTES_MAX;
    for (at, arg) in args.iter().enumerate() {
        if room == 0 {
            shown.push(format!("... ({} more arguments)", args.len() - at));
            break;
        }
        shown.push(String::from_utf8_lossy(&truncated(arg, room)).into_owned());
        // Count an extra byte per argument, so that the number of empty arguments is bounded too.
        room = room.saturating_sub(arg.len() + 1);
    }
    shown
}

/// Checks whether the file can be opened.
pub fn check_audit_file(path: &Path) -> io::Result<()> {
    // Without O_NONBLOCK, opening a named pipe with no reader would block.
    LogFile::options(MODE).custom_flags(libc::O_NONBLOCK).open(path).map(drop)
}
