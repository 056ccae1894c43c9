//! The types of clients, and their limits.

use crate::{Session, SessionFlags};
use config::{BufferLimit, Settings};

/// The type of a client for CLIENT LIST TYPE and `client-output-buffer-limit`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, strum::EnumString)]
#[strum(ascii_case_insensitive)]
pub enum ClientType {
    Normal,
    #[strum(serialize = "replica", serialize = "slave")]
    Replica,
    Pubsub,
    #[strum(serialize = "master", serialize = "primary")]
    Master,
}

impl ClientType {
    pub fn named(name: &[u8]) -> Option<ClientType> {
        str::from_utf8(name).ok()?.parse().ok()
    }

    pub fn of(session: &Session) -> ClientType {
        match () {
            () if session.is(SessionFlags::MASTER) => ClientType::Master,
            () if session.is(SessionFlags::REPLICA) && !session.is(SessionFlags::MONITOR) => {
                ClientType::Replica
            }
            () if session.is(SessionFlags::SUBSCRIBED) => ClientType::Pubsub,
            () => ClientType::Normal,
        }
    }

    /// Returns the `client-output-buffer-limit` of this type.
    pub fn output_limit(self, settings: &Settings) -> &BufferLimit {
        const NONE: &BufferLimit = &BufferLimit { hard_bytes: 0, soft_bytes: 0, soft_seconds: 0 };
        match self {
            ClientType::Normal => &settings.buffer_limits.normal,
            ClientType::Replica => &settings.buffer_limits.replica,
            ClientType::Pubsub => &settings.buffer_limits.pubsub,
            ClientType::Master => NONE,
        }
    }
}

/// Whether a client can be disconnected because of the size of its output.
pub fn has_memory_limit(session: &Session, settings: &Settings) -> bool {
    let limit = ClientType::of(session).output_limit(settings);
    limit.hard_bytes > 0
        || limit.soft_bytes > 0
        || settings.client_memory_limit_bytes > 0
        || session.is(SessionFlags::LIMITED)
}
