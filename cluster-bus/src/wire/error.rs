use std::fmt;

/// An error in a frame. Offsets are relative to the start of the frame.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WireError {
    /// The first four bytes are not `RCmb`, so the peer is not a cluster node. Close the connection.
    BadSignature,
    /// The frame is shorter than a header. Close the connection.
    TooShort { len: u32 },
    /// The length exceeds the limit. Close the connection.
    TooLong { len: u32, max: usize },
    /// A field extends past the end of the frame.
    Truncated { at: usize, need: usize, len: usize },
    /// The protocol version is not 1. Ignore the message.
    BadVersion { version: u16 },
    /// The message type is unknown. Ignore the message.
    UnknownType { message_type: u16 },
    /// The length does not match the type and the counts in the header.
    LengthMismatch { len: usize, expected: usize },
    /// A node ID is not 40 characters of `0-9a-z`.
    BadNodeId { at: usize },
    /// An address contains invalid characters.
    BadAddress { at: usize },
    /// A ping extension's length is not a multiple of eight, exceeds the frame, or is shorter than the extension
    /// header.
    BadExtension { at: usize, len: u32 },
}

impl WireError {
    /// Returns whether the connection must be closed, because the start of the next message is unknown.
    pub const fn is_fatal(&self) -> bool {
        matches!(self, WireError::BadSignature | WireError::TooShort { .. } | WireError::TooLong { .. })
    }
}

impl fmt::Display for WireError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            WireError::BadSignature => f.write_str("bad signature"),
            WireError::TooShort { len } => write!(f, "message length {len} is less than the header size"),
            WireError::TooLong { len, max } => write!(f, "message length {len} is above the limit of {max}"),
            WireError::Truncated { at, need, len } => {
                write!(f, "{need} bytes at offset {at} reach beyond the length {len}")
            }
            WireError::BadVersion { version } => write!(f, "protocol version {version}"),
            WireError::UnknownType { message_type } => write!(f, "unknown packet type: {message_type}"),
            WireError::LengthMismatch { len, expected } => {
                write!(f, "length {len} but expected length {expected}")
            }
            WireError::BadNodeId { at } => write!(f, "no node id at offset {at}"),
            WireError::BadAddress { at } => write!(f, "no address at offset {at}"),
            WireError::BadExtension { at, len } => write!(f, "ping extension at offset {at} of length {len}"),
        }
    }
}

impl std::error::Error for WireError {}
