//! Decides whether the certificate of a peer is accepted, with the rules of OpenSSL.
//!
//! ```text
//!  peer ──▶ authorities that the peer has sent ──▶ trusted authorities ──▶ a trusted root, which is self-signed
//! ```
//!
//! Every certificate of the chain is checked, also the trusted ones. `webpki` has the rules of browsers instead: it takes
//! only the name and the key of a trusted certificate, and refuses many certificates that work with Redis.

use crate::certificate::{BadExtension, Certificate, Purpose};
use crate::signatures::Unsupported;
use rustls::{CertificateError, OtherError};
use std::sync::Arc;
use thiserror::Error;

/// The maximum number of certificates in a chain, and of those that are read of a peer.
pub(crate) const LENGTH_MAX: usize = 16;

/// The reason for refusing one certificate of a chain.
#[derive(Debug, Error)]
enum Flaw {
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
    #[error(
        "claims addresses or AS numbers (RFC 3779) that are not valid, or that an authority above it does not have"
    )]
    Resources,
    #[error("has a signature that does not match its issuer")]
    Signature,
    #[error("has a key or a signature that is too weak for the @SECLEVEL in tls-ciphers")]
    Weak,
    #[error("{0}")]
    Extension(BadExtension),
    #[error("cannot be used: {0}")]
    Unsupported(Unsupported),
}

#[derive(Debug, Error)]
#[error("the certificate '{title}' {flaw}")]
struct Refusal {
    title: String,
    flaw: Flaw,
}

fn refusal(certificate: &Certificate, flaw: Flaw) -> CertificateError {
    CertificateError::Other(OtherError(Arc::new(Refusal { title: certificate.title.clone(), flaw })))
}

/// The certificates of `tls-ca-cert-file` and `tls-ca-cert-dir`.
#[derive(Debug)]
pub struct Trusted {
    pub certificates: Vec<Certificate>,
    /// The least strength of keys and signatures, in bits.
    pub strength: usize,
}

impl Trusted {
    /// Verifies the certificate of a peer. `sent` are the other certificates that it has sent. `now` is in seconds.
    pub fn verify(
        &self,
        peer: &Certificate,
        sent: &[Certificate],
        purpose: Purpose,
        now: i64,
    ) -> Result<(), CertificateError> {
        let chain = self.chain(peer, sent, purpose, now)?;
        // For these, the peer gets an alert of their own.
        if now > *peer.validity.end() {
            return Err(CertificateError::Expired);
        }
        if now < *peer.validity.start() {
            return Err(CertificateError::NotValidYet);
        }
        // From the root down, so that a key is used only after a trusted one has signed it.
        for at in (0..chain.len()).rev() {
            let checked = self.check_signature(chain[at], chain.get(at + 1).copied());
            let checked = checked.and_then(|()| check_use(&chain, at, purpose, now));
            checked.map_err(|flaw| refusal(chain[at], flaw))?;
        }
        if Certificate::have_nested_resources(&chain) { Ok(()) } else { Err(refusal(peer, Flaw::Resources)) }
    }

    /// Returns the trusted authorities between a certificate of this server and its root.
    pub fn intermediates(&self, own: &Certificate, now: i64) -> Vec<&Certificate> {
        let issuers = std::iter::successors(self.issuer(own, now), |last| self.issuer(last, now));
        issuers.take_while(|issuer| !issuer.is_self_signed()).take(LENGTH_MAX).collect()
    }

    /// Follows the issuers up to a trusted root. Trusted certificates are preferred to those that were sent.
    fn chain<'a>(
        &'a self,
        peer: &'a Certificate,
        sent: &'a [Certificate],
        purpose: Purpose,
        now: i64,
    ) -> Result<Vec<&'a Certificate>, CertificateError> {
        if peer.is_self_signed() {
            let pinned = self.certificates.iter().find(|trusted| trusted.der == peer.der);
            return pinned.map(|pinned| vec![pinned]).ok_or(CertificateError::UnknownIssuer);
        }
        let (mut chain, mut last, mut is_trusted) = (vec![peer], peer, false);
        while chain.len() < LENGTH_MAX {
            if let Some(issuer) = self.issuer(last, now) {
                chain.push(issuer);
                if issuer.is_self_signed() || issuer.stored_trust(purpose).is_some() {
                    return Ok(chain);
                }
                (last, is_trusted) = (issuer, true);
            } else if is_trusted {
                return Err(refusal(last, Flaw::NoRoot));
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

    /// Finds the trusted issuer of a certificate. While an authority is being renewed, several have its name.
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

    /// Checks the key of a certificate, and its signature unless it is the last one.
    fn check_signature(&self, certificate: &Certificate, issuer: Option<&Certificate>) -> Result<(), Flaw> {
        let mut strength = certificate.key.as_ref().map_err(|key| Flaw::Unsupported(key.clone()))?.strength;
        if let Some(issuer) = issuer {
            strength = strength.min(certificate.algorithm.clone().map_err(Flaw::Unsupported)?.strength());
            if !certificate.is_signed_by(issuer) {
                return Err(Flaw::Signature);
            }
        }
        if strength < self.strength { Err(Flaw::Weak) } else { Ok(()) }
    }
}

/// Whether a certificate is preferred to others of the same authority.
fn is_usable(issuer: &Certificate, now: i64) -> bool {
    issuer.validity.contains(&now) && issuer.bad_extension().is_none()
}

/// Checks that a certificate may be at its place in the chain. The peer's is the first.
fn check_use(chain: &[&Certificate], at: usize, purpose: Purpose, now: i64) -> Result<(), Flaw> {
    let (certificate, is_of_peer) = (chain[at], at == 0);
    if now > *certificate.validity.end() {
        return Err(Flaw::Expired);
    }
    if now < *certificate.validity.start() {
        return Err(Flaw::NotYetValid);
    }
    if let Some(extension) = certificate.bad_extension() {
        return Err(Flaw::Extension(extension.clone()));
    }
    if !is_of_peer && !certificate.is_authority(at + 1 == chain.len()) {
        return Err(Flaw::NoAuthority);
    }
    let has_purpose = certificate.allows(purpose) && (!is_of_peer || certificate.allows_handshakes(purpose));
    if !certificate.stored_trust(purpose).unwrap_or(has_purpose) {
        return Err(if purpose == Purpose::Client { Flaw::NotForClients } else { Flaw::NotForServers });
    }
    let authorities_below = chain[..at].iter().skip(1).filter(|below| !below.is_self_issued()).count();
    if certificate.path_length().is_some_and(|most| authorities_below > most as usize) {
        return Err(Flaw::PathLength);
    }
    let is_constrained = is_of_peer || !certificate.is_self_issued();
    if is_constrained && !chain[at + 1..].iter().all(|above| above.allows_names_of(certificate, is_of_peer)) {
        return Err(Flaw::Name);
    }
    Ok(())
}
