//! TLS session tickets, which let clients resume a session without a full handshake.

use rustls::crypto::ring::Ticketer;
use rustls::pki_types::UnixTime;
use rustls::server::ProducesTickets;
use std::sync::Arc;

/// Encrypts and decrypts session tickets. A ticket holds the whole session, so the server stores no session state. Only
/// this server has the ticket key, which is replaced when certificates are reloaded.
#[derive(Debug)]
pub(crate) struct SessionTicketer {
    ticketer: Arc<dyn ProducesTickets>,
    lifetime_seconds: u32,
}

impl SessionTicketer {
    pub(crate) fn new(lifetime_seconds: u64) -> Result<SessionTicketer, rustls::Error> {
        /// OpenSSL's default, used when the timeout is 0.
        const DEFAULT_SECONDS: u32 = 2 * 60 * 60;
        let lifetime_seconds = match lifetime_seconds {
            0 => DEFAULT_SECONDS,
            seconds => u32::try_from(seconds).unwrap_or(u32::MAX),
        };
        Ok(SessionTicketer { ticketer: Ticketer::new()?, lifetime_seconds })
    }

    fn seal(&self, session: &[u8], now_seconds: u64) -> Option<Vec<u8>> {
        let expires = now_seconds + u64::from(self.lifetime());
        self.ticketer.encrypt(&[&expires.to_be_bytes(), session].concat())
    }

    /// Decrypts a ticket. Returns `None` if it is invalid or has expired.
    fn open(&self, ticket: &[u8], now_seconds: u64) -> Option<Vec<u8>> {
        let content = self.ticketer.decrypt(ticket)?;
        let (expires, session) = content.split_first_chunk()?;
        (now_seconds <= u64::from_be_bytes(*expires)).then(|| session.to_vec())
    }
}

impl ProducesTickets for SessionTicketer {
    fn enabled(&self) -> bool {
        true
    }

    /// Returns `tls-session-cache-timeout` in seconds, capped at rustls's ticket lifetime.
    fn lifetime(&self) -> u32 {
        self.lifetime_seconds.min(self.ticketer.lifetime())
    }

    fn encrypt(&self, session: &[u8]) -> Option<Vec<u8>> {
        self.seal(session, UnixTime::now().as_secs())
    }

    fn decrypt(&self, ticket: &[u8]) -> Option<Vec<u8>> {
        self.open(ticket, UnixTime::now().as_secs())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ticket_is_refused_after_its_lifetime() {
        let tickets = SessionTicketer::new(300).unwrap();
        let ticket = tickets.seal(b"session", 1000).unwrap();
        assert_eq!(tickets.open(&ticket, 1300).unwrap(), b"session");
        assert_eq!(tickets.open(&ticket, 1301), None);
    }
}
