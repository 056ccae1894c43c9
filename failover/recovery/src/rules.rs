//! The rules that Sentinels give a server for its restarts.

use std::fmt;

/// How long a restarted node waits for an offline node that may have replaced it. Also used in cluster mode.
pub const PLANNED_START_MS: i64 = 60_000;

/// What a monitored server does after it or its master restarts. The rules are saved in its replication state file.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct RestartRules {
    /// After starting as a master, the server holds writes until this many Sentinels confirm its role. 0 disables the
    /// hold.
    pub confirmations: usize,
    /// Whether the server, as a replica, keeps its data instead of syncing from a master that has lost data.
    pub keeps_data: bool,
    /// If the Sentinels do not confirm the role, writes are held until this many replicas have connected, or for
    /// `down_after_ms`.
    pub replicas: usize,
    pub down_after_ms: i64,
}

impl RestartRules {
    /// Parses the saved rules. Returns `None` if they are malformed.
    pub fn parse(text: &str) -> Option<RestartRules> {
        let field = |name| text.trim().split(',').find_map(|part| part.strip_prefix(name));
        let down_after_ms: i64 = field("down_after_ms=").and_then(|ms| ms.parse().ok()).unwrap_or(0);
        Some(RestartRules {
            confirmations: field("confirmations=")?.parse().ok()?,
            keeps_data: field("guard=") == Some("1"),
            replicas: field("replicas=").and_then(|count| count.parse().ok()).unwrap_or(0),
            // Adding this to a timestamp must not overflow.
            down_after_ms: down_after_ms.clamp(0, i32::MAX.into()),
        })
    }
}

impl fmt::Display for RestartRules {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "confirmations={},guard={}", self.confirmations, u8::from(self.keeps_data))?;
        writeln!(f, ",replicas={},down_after_ms={}", self.replicas, self.down_after_ms)
    }
}
