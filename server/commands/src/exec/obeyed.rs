//! The errors of commands from the master or the AOF. Nobody reads their replies, but an error means a missing write.

/// The error for a value that is larger than the free memory of the machine or container.
pub const NO_ROOM: &str = "ERR Insufficient memory to create the value";

/// Whether an error says that this node does not understand a command, whatever its data is.
pub fn is_about_command(error: &[u8]) -> bool {
    is_about_dialect(error)
        || starts_with_any(
            error,
            &["ERR unknown command", "ERR wrong number of arguments", "ERR DB index is out of range"],
        )
}

/// Whether an error says that a known command has an option or a payload of another server.
pub fn is_about_dialect(error: &[u8]) -> bool {
    is_about_payload(error)
        || starts_with_any(error, &["ERR unknown subcommand", "ERR syntax error", "ERR Unsupported option"])
}

/// Whether an error says that a server cannot read the payload of RESTORE.
pub fn is_about_payload(error: &[u8]) -> bool {
    starts_with_any(error, &["ERR DUMP payload version", "ERR Bad data format"])
}

fn starts_with_any(error: &[u8], beginnings: &[&str]) -> bool {
    beginnings.iter().any(|beginning| error.starts_with(beginning.as_bytes()))
}

/// Returns the errors in a reply, including those in the reply to EXEC.
pub fn errors_in(mut reply: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        loop {
            let (line, rest) = reply.split_at(reply.iter().position(|byte| *byte == b'\r')?);
            let string_len = line.strip_prefix(b"$").and_then(protocol::number::parse_u64);
            reply = rest.get(string_len.map_or(2, |len| len as usize + 4)..).unwrap_or_default();
            if let Some(error) = line.strip_prefix(b"-") {
                return Some(error);
            }
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_are_found_in_arrays_but_not_in_strings() {
        let reply = b"*5\r\n+OK\r\n$6\r\n\r\n-not\r\n-ERR one\r\n*2\r\n$-1\r\n:-1\r\n-ERR two\r\n";
        assert_eq!(errors_in(reply).collect::<Vec<_>>(), [b"ERR one", b"ERR two"]);
    }
}
