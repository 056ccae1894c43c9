//! The actions that apply a parameter change at runtime.

/// A side effect of changing a parameter. CONFIG SET runs each action once, however many of the changed parameters
/// require it. Actions run in declaration order, and are implemented in `server/commands/src/admin/config/apply.rs`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum ApplyAction {
    /// Reads the certificates and keys again.
    ReloadTls,
    /// Closes the listening sockets, and opens new ones.
    Listen,
    /// Closes the HTTP port's listening sockets, and opens new ones.
    ListenHttp,
    SetKeepalive,
    /// Changes the working directory. This closes the AOF in the old directory, so it must be combined with
    /// `SwitchAof`, which starts an AOF in the new one.
    ChangeDirectory,
    RaiseOpenFiles,
    /// Starts eviction if memory usage exceeds the limit.
    CheckMemory,
    SwitchCompression,
    OpenAuditLog,
    SetIdentity,
    /// Applies the log level, format and redaction settings.
    ConfigureLog,
    SetTitle,
    AdjustOomScore,
    TrackLatency,
    CountGoodReplicas,
    /// Starts, ends or moves the AOF or the journal.
    SwitchAof,
    ChangeFsync,
    /// Re-evaluates which replicas a master waits for.
    ReviewCommits,
    ResizeBacklog,
    /// Replaces the default user's passwords. This runs last, because it cannot be rolled back.
    SetDefaultPassword,
}
