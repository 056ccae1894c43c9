//! The actions that apply a parameter change at runtime.

/// An action that CONFIG SET runs once if any parameter that lists it has changed. Actions run in declaration order,
/// and are implemented in `server/commands/src/admin/config/apply.rs`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum ApplyAction {
    /// Reads the certificates and keys again.
    ReloadTls,
    /// Closes the listening sockets, and opens new ones.
    Listen,
    /// Like `Listen`, for the HTTP port.
    ListenHttp,
    SetKeepalive,
    /// Also closes the AOF in the old directory, so it must be combined with `SwitchAof`.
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
    /// Enables or disables the AOF.
    SwitchAof,
    ChangeFsync,
    /// Re-evaluates the synchronous replication rules.
    ReviewCommits,
    ResizeBacklog,
    /// Replaces the default user's passwords. This runs last, because it cannot be rolled back.
    SetDefaultPassword,
}
