//! What must be done when a parameter changes.

/// A step of CONFIG SET. It runs once, if a parameter whose row names it has changed. Steps run in this
/// order. `server/commands/src/admin/config/apply.rs` performs them.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Reaction {
    /// Reads the certificates and keys again.
    ReloadTls,
    /// Closes the listening sockets, and opens new ones.
    Listen,
    /// The same for the HTTP port.
    ListenHttp,
    SetKeepalive,
    /// Also ends the AOF in the old folder, so it needs `SwitchAof`.
    ChangeDirectory,
    RaiseOpenFiles,
    /// Starts the eviction if more memory is used than allowed.
    CheckMemory,
    SwitchCompression,
    OpenAuditLog,
    SetIdentity,
    /// Sets the level and the format of the log, and what it hides.
    ConfigureLog,
    SetTitle,
    AdjustOomScore,
    TrackLatency,
    CountGoodReplicas,
    /// Starts or ends the AOF.
    SwitchAof,
    ChangeFsync,
    /// Applies the rules of synchronous replication again.
    ReviewCommits,
    ResizeBacklog,
    /// Replaces the passwords of the default user. It is the last one, because it cannot be reverted.
    SetDefaultPassword,
}
