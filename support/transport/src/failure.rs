//! Readable messages for TLS failures. rustls' own messages often show only enum variant names.

use rustls::{AlertDescription, CertificateError, Error, InvalidMessage, PeerIncompatible};
use std::fmt::Debug;
use std::io;

/// A rustls error with a readable message, used as the payload of an [`io::Error`].
#[derive(Debug, thiserror::Error)]
#[error("{}", describe(.0))]
pub struct ReadableTlsError(pub Error);

pub(crate) fn fault(error: Error) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, ReadableTlsError(error))
}

/// Gives a `tokio-rustls` error a readable message, if TLS caused it.
pub fn explained(error: io::Error) -> io::Error {
    error.downcast().map_or_else(|other| other, fault)
}

pub(crate) fn describe(error: &Error) -> String {
    match error {
        Error::InvalidCertificate(reason) => format!("certificate verify failed: {}", of_certificate(reason)),
        Error::NoCertificatesPresented => "peer did not return a certificate".into(),
        Error::AlertReceived(AlertDescription::UnknownCA) => {
            "the peer does not trust the issuer of our certificate (alert: unknown ca)".into()
        }
        Error::AlertReceived(alert) => format!("the peer closed the connection (alert: {})", words(alert)),
        Error::InvalidMessage(InvalidMessage::InvalidContentType) => "the peer does not speak TLS".into(),
        Error::InvalidMessage(reason) => format!("invalid message: {}", words(reason)),
        Error::InappropriateMessage { .. } | Error::InappropriateHandshakeMessage { .. } => {
            "unexpected message".into()
        }
        Error::PeerIncompatible(reason) => of_incompatible_peer(reason),
        Error::PeerMisbehaved(reason) => format!("the peer violates the protocol: {}", words(reason)),
        other => other.to_string(),
    }
}

fn of_certificate(reason: &CertificateError) -> String {
    match reason {
        CertificateError::Expired => "certificate has expired".into(),
        CertificateError::NotValidYet => "certificate is not yet valid".into(),
        CertificateError::UnknownIssuer => "its issuer is not in tls-ca-cert-file or tls-ca-cert-dir".into(),
        CertificateError::NotValidForName => "it lacks the expected name (see tls-expected-peer-name)".into(),
        CertificateError::Other(reason) => reason.to_string(),
        other => words(other),
    }
}

fn of_incompatible_peer(reason: &PeerIncompatible) -> String {
    use PeerIncompatible as Reason;
    match reason {
        Reason::NoCipherSuitesInCommon => "no shared cipher (see tls-ciphers and tls-ciphersuites)".into(),
        Reason::NoKxGroupsInCommon => {
            "no shared key exchange group: X25519 and P-256, or those in tls-groups".into()
        }
        Reason::NoSignatureSchemesInCommon | Reason::NoCertificateRequestSignatureSchemesInCommon => {
            "no shared signature algorithm".into()
        }
        Reason::ServerDoesNotSupportTls12Or13
        | Reason::ServerTlsVersionIsDisabledByOurConfig
        | Reason::SignatureAlgorithmsExtensionRequired
        | Reason::SupportedVersionsExtensionRequired
        | Reason::Tls12NotOffered
        | Reason::Tls12NotOfferedOrEnabled => "unsupported protocol version (see tls-protocols)".into(),
        other => format!("the peer is incompatible: {}", words(other)),
    }
}

/// Returns the name of a variant as words, without its fields: `BadRecordMac` becomes `bad record mac`.
fn words(variant: &impl Debug) -> String {
    let mut text = String::new();
    let mut follows_lowercase = false;
    for letter in format!("{variant:?}").chars().take_while(char::is_ascii_alphanumeric) {
        if follows_lowercase && letter.is_ascii_uppercase() {
            text.push(' ');
        }
        follows_lowercase = !letter.is_ascii_uppercase();
        text.push(letter.to_ascii_lowercase());
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rare_errors_are_words_too() {
        let alert = Error::AlertReceived(AlertDescription::BadRecordMac);
        assert_eq!(describe(&alert), "the peer closed the connection (alert: bad record mac)");
        let message = io::Error::other(Error::InvalidMessage(InvalidMessage::MissingData("u8")));
        assert_eq!(explained(message).to_string(), "invalid message: missing data");
    }
}
