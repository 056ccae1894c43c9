//! Certificate chain verification, following OpenSSL's rules.
//!
//! ```text
//!  peer ──▶ intermediate CAs sent by the peer ──▶ trusted intermediate CAs ──▶ a trusted, self-signed root
//! ```
//!
//! Every certificate in the chain is checked, including trusted ones. `webpki` is not used, because it follows browser
//! rules: it reads only the name and key of a trust anchor, and rejects many certificates that work with Redis.

use crate::certificate::{Certificate, CertificatePurpose, ExtensionError};
use crate::signatures::UnsupportedAlgorithm;
use rustls::{CertificateError, OtherError};
use std::sync::Arc;
use thiserror::Error;

/// The maximum chain length, and the maximum number of intermediates read from a peer.
pub(crate) const LENGTH_MAX: usize = 16;

/// The reason for refusing one certificate of a chain.
#[derive(Debug, Error)]
enum RejectionReason {
    #[error("has expired")]
    Expired,
    #[error("is not yet valid")]
    NotYetValid,
    #[error("is not a root certificate, and its issuer is not in tls-ca-cert-file or tls-ca-cert-dir")]
    NoRoot,
    #[error("has signed a certificate, but is not a certificate authority")]
    NoAuthority,
    #[error("may not be used for TLS clients")]
    NotForClients,
    #[error("may not be used for TLS servers")]
    NotForServers,
    #[error("has more authorities below it than its path length allows")]
    PathLength,
    #[error("has a name that the name constraints of an authority do not allow")]
    Name,
    #[error("has a signature that does not match its issuer")]
    Signature,
    #[error("has a key or a signature that is too weak for the @SECLEVEL in tls-ciphers")]
    Weak,
    #[error("{0}")]
    Extension(ExtensionError),
    #[error("cannot be used: {0}")]
    Unsupported(UnsupportedAlgorithm),
}

#[derive(Debug, Error)]
#[error("the certificate '{title}' {flaw}")]
struct CertificateRejection {
    title: String,
    flaw: RejectionReason,
}

fn refusal(certificate: &Certificate, flaw: RejectionReason) -> CertificateError {
    CertificateError::Other(OtherError(Arc::new(CertificateRejection {
        title: certificate.title.clone(),
        flaw,
    })))
}

/// The certificates of `tls-ca-cert-file` and `tls-ca-cert-dir`.
#[derive(Debug)]
pub struct TrustStore {
    pub certificates: Vec<Certificate>,
    /// The minimum security strength of keys and signatures, in bits.
    pub strength: usize,
}

impl TrustStore {
    /// Verifies a peer's certificate. `sent` holds the intermediates that the peer sent, and `now` is in Unix seconds.
    pub fn verify(
        &self,
        peer: &Certificate,
        sent: &[Certificate],
        purpose: CertificatePurpose,
        now: i64,
    ) -> Result<(), CertificateError> {
        let chain = self.chain(peer, sent, purpose, now)?;
        // The loop below also checks validity periods, but its errors all map to a generic TLS alert. Check the leaf
        // here, so that the peer receives a specific alert.
        if now > *peer.validity.end() {
            return Err(CertificateError::Expired);
        }
        if now < *peer.validity.start() {
            return Err(CertificateError::NotValidYet);
        }
        // Verify from the root down, so that no public key is used before its own certificate has been verified.
        for at in (0..chain.len()).rev() {
            let checked = self.check_signature(chain[at], chain.get(at + 1).copied());
            let checked = checked.and_then(|()| check_use(&chain, at, purpose, now));
            checked.map_err(|flaw| refusal(chain[at], flaw))?;
        }
        Ok(())
    }

    /// Returns the trusted intermediate CAs between this server's certificate and its root.
    pub fn intermediates(&self, own: &Certificate, now: i64) -> Vec<&Certificate> {
        let issuers = std::iter::successors(self.issuer(own, now), |last| self.issuer(last, now));
        issuers.take_while(|issuer| !issuer.is_self_signed()).take(LENGTH_MAX).collect()
    }

    /// Builds the chain from `peer` up to a trusted root, preferring issuers in the trust store to those sent by the
    /// peer.
    fn chain<'a>(
        &'a self,
        peer: &'a Certificate,
        sent: &'a [Certificate],
        purpose: CertificatePurpose,
        now: i64,
    ) -> Result<Vec<&'a Certificate>, CertificateError> {
        if peer.is_self_signed() {
            let pinned = self.certificates.iter().find(|trusted| trusted.der == peer.der);
            return pinned.map(|pinned| vec![pinned]).ok_or(CertificateError::UnknownIssuer);
        }
        let mut chain = vec![peer];
        let mut last = peer;
        let mut is_trusted = false;
        while chain.len() < LENGTH_MAX {
            if let Some(issuer) = self.issuer(last, now) {
                chain.push(issuer);
                if issuer.is_self_signed() || issuer.stored_trust(purpose).is_some() {
                    return Ok(chain);
                }
                last = issuer;
                is_trusted = true;
            } else if is_trusted {
                return Err(refusal(last, RejectionReason::NoRoot));
            } else {
                let issuers =
                    sent.iter().filter(|other| last.names_as_issuer(other) && !other.is_self_signed());
                let issuer = issuers.min_by_key(|issuer| !is_usable(issuer, now));
                last = issuer.ok_or(CertificateError::UnknownIssuer)?;
                chain.push(last);
            }
        }
        Err(CertificateError::UnknownIssuer)
    }

    /// Finds a certificate's trusted issuer. Several candidates can share a name while a CA is being renewed.
    fn issuer(&self, signed: &Certificate, now: i64) -> Option<&Certificate> {
        let issuers: Vec<_> =
            self.certificates.iter().filter(|other| signed.names_as_issuer(other)).collect();
        if let [only] = issuers[..] {
            return Some(only);
        }
        issuers.into_iter().min_by_key(|issuer| {
            (!signed.is_signed_by(issuer), !is_usable(issuer, now), !issuer.is_self_signed())
        })
    }

    /// Checks a certificate's key strength and signature. The signature check is skipped for the trust anchor, which
    /// has no `issuer`.
    fn check_signature(
        &self,
        certificate: &Certificate,
        issuer: Option<&Certificate>,
    ) -> Result<(), RejectionReason> {
        let mut strength =
            certificate.key.as_ref().map_err(|key| RejectionReason::Unsupported(key.clone()))?.strength;
        if let Some(issuer) = issuer {
            strength =
                strength.min(certificate.algorithm.clone().map_err(RejectionReason::Unsupported)?.strength());
            if !certificate.is_signed_by(issuer) {
                return Err(RejectionReason::Signature);
            }
        }
        if strength < self.strength { Err(RejectionReason::Weak) } else { Ok(()) }
    }
}

/// Whether a CA certificate is currently valid and well formed. Used to choose among issuers with the same name.
fn is_usable(issuer: &Certificate, now: i64) -> bool {
    issuer.validity.contains(&now) && issuer.bad_extension().is_none()
}

/// Checks that `chain[at]` is valid for its position. The peer's certificate is at index 0.
fn check_use(
    chain: &[&Certificate],
    at: usize,
    purpose: CertificatePurpose,
    now: i64,
) -> Result<(), RejectionReason> {
    let certificate = chain[at];
    let is_of_peer = at == 0;
    if now > *certificate.validity.end() {
        return Err(RejectionReason::Expired);
    }
    if now < *certificate.validity.start() {
        return Err(RejectionReason::NotYetValid);
    }
    if let Some(extension) = certificate.bad_extension() {
        return Err(RejectionReason::Extension(extension.clone()));
    }
    if !is_of_peer && !certificate.is_authority(at + 1 == chain.len()) {
        return Err(RejectionReason::NoAuthority);
    }
    let has_purpose = certificate.allows(purpose) && (!is_of_peer || certificate.allows_handshakes(purpose));
    if !certificate.stored_trust(purpose).unwrap_or(has_purpose) {
        return Err(if purpose == CertificatePurpose::Client {
            RejectionReason::NotForClients
        } else {
            RejectionReason::NotForServers
        });
    }
    let authorities_below = chain[..at].iter().skip(1).filter(|below| !below.is_self_issued()).count();
    if certificate.path_length().is_some_and(|most| authorities_below > most as usize) {
        return Err(RejectionReason::PathLength);
    }
    let is_constrained = is_of_peer || !certificate.is_self_issued();
    if is_constrained && !chain[at + 1..].iter().all(|above| above.allows_names_of(certificate, is_of_peer)) {
        return Err(RejectionReason::Name);
    }
    Ok(())
}
