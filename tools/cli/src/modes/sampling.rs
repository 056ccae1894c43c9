//! Runs commands for the monitoring modes, which keep going across server restarts.

use crate::clock;
use crate::error::{Error, Result};
use crate::link::ServerConnection;
use crate::output::{self, Console};
use client::ClientError;
use protocol::Value;
use std::time::Duration;

const CLEAR_LINE: &str = "\r\x1b[0K";

/// Runs `command`, and returns its reply and round-trip time. If the connection is lost and standard output is a
/// terminal, tries to reconnect once per second.
pub(super) fn sample(
    link: &mut ServerConnection,
    console: &mut Console,
    command: &str,
) -> Result<(Value, Duration)> {
    let mut attempt = 0_u64;
    loop {
        attempt += 1;
        if let Ok(connection) = link.connection() {
            let start = clock::now();
            match connection.call(&[command]) {
                Ok(Value::Error(text)) if text.starts_with(b"NOAUTH ") || text.starts_with(b"NOPERM ") => {
                    let reply = String::from_utf8_lossy(&text).into_owned();
                    return Err(Error::Refused { context: "ERROR", reply });
                }
                Err(error) if !output::is_terminal() => return Err(error.into()),
                Ok(reply) => {
                    console.control(if attempt > 1 { CLEAR_LINE } else { "" });
                    return Ok((reply, clock::now() - start));
                }
                Err(error @ ClientError::Protocol(_)) => return Err(error.into()),
                Err(_) => {}
            }
        }
        console.control(&format!("{CLEAR_LINE}Reconnecting... {attempt}\r"));
        console.flush()?;
        std::thread::sleep(Duration::from_secs(1));
        match link.connect(console) {
            Ok(()) | Err(Error::Connect { .. } | Error::Connection(_)) => {}
            Err(error) => return Err(error),
        }
    }
}
