//! Verification of the certificates of clients and of other nodes.
//!
//! As in Redis, a certificate must chain to a trusted CA. Its names are checked only if an expected name is configured.

use crate::certificate::{Certificate, CertificatePurpose};
use crate::chain::{LENGTH_MAX, TrustStore};
use crate::host_verification::ExpectedHostName;
use crate::signatures::{PublicKey, SCHEMES, SignatureSchemeSpec};
use crate::subjects::text_of;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, PeerMisbehaved,
    ProtocolVersion, SignatureScheme,
};
use std::sync::Arc;
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate};

/// The part of a client's certificate that names its user, for `tls-auth-clients-user`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CertificateUserField {
    CommonName,
    Uri,
}

impl CertificateUserField {
    /// Returns the certificate's candidate user names: all URIs, or only the first common name, as in Valkey.
    pub fn of(self, certificate: &CertificateDer<'_>) -> Vec<String> {
        let Some(certificate) = parse(certificate) else { return Vec::new() };
        match self {
            CertificateUserField::CommonName => {
                let names = certificate.subject().iter_common_name().take(1);
                names.filter_map(|name| text_of(name.attr_value())).collect()
            }
            CertificateUserField::Uri => {
                let Ok(Some(names)) = certificate.subject_alternative_name() else { return Vec::new() };
                let uri = |name: &GeneralName<'_>| match name {
                    GeneralName::URI(uri) => Some((*uri).to_owned()),
                    _ => None,
                };
                names.value.general_names.iter().filter_map(uri).collect()
            }
        }
    }
}

fn parse<'a>(certificate: &'a CertificateDer<'_>) -> Option<X509Certificate<'a>> {
    X509Certificate::from_der(certificate).ok().map(|(_, certificate)| certificate)
}

/// A certificate's serial number and expiry time, for INFO.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CertificateSummary {
    /// The serial number, in hexadecimal.
    pub serial: String,
    /// The expiry time, in Unix seconds.
    pub expires: i64,
}

impl CertificateSummary {
    pub fn of(certificate: &CertificateDer<'_>) -> Option<CertificateSummary> {
        let certificate = parse(certificate)?;
        // Strip the leading zero byte that DER adds when the top bit is set.
        let raw = certificate.raw_serial();
        let digits = raw.strip_prefix(&[0]).filter(|rest| !rest.is_empty()).unwrap_or(raw);
        let serial = digits.iter().map(|byte| format!("{byte:02X}")).collect();
        Some(CertificateSummary { serial, expires: certificate.validity().not_after.timestamp() })
    }
}

/// Verifies a peer's certificate against the trusted CAs.
#[derive(Debug)]
pub(crate) struct PeerVerifier {
    /// The trusted CAs. If `None`, any certificate is accepted, as long as the peer holds the matching private key.
    pub trusted: Option<Arc<TrustStore>>,
    /// Whether a client must have a certificate.
    pub is_mandatory: bool,
    pub expected: Option<ExpectedHostName>,
}

impl PeerVerifier {
    fn verify(
        &self,
        certificate: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        now: UnixTime,
        purpose: CertificatePurpose,
        dialed: Option<&ServerName<'_>>,
    ) -> Result<(), CertificateError> {
        let Some(trusted) = &self.trusted else { return Ok(()) };
        if let Some(expected) = &self.expected
            && !parse(certificate).is_some_and(|certificate| expected.is_in(&certificate, dialed))
        {
            return Err(CertificateError::NotValidForName);
        }
        let certificate = Certificate::parse(certificate).ok_or(CertificateError::BadEncoding)?;
        let others: Vec<_> =
            others.iter().take(LENGTH_MAX).filter_map(|der| Certificate::parse(der)).collect();
        trusted.verify(&certificate, &others, purpose, now.as_secs().cast_signed())
    }
}

/// Verifies the handshake signature, which proves that the peer holds its certificate's private key.
fn verify_handshake(
    version: ProtocolVersion,
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
) -> Result<HandshakeSignatureValid, Error> {
    let key = PublicKey::of(parse(certificate).ok_or(CertificateError::BadEncoding)?.public_key());
    let key = key.map_err(|unsupported| CertificateError::Other(OtherError(Arc::new(unsupported))))?;
    let scheme = SignatureSchemeSpec::named(signed.scheme)
        .filter(|scheme| version == ProtocolVersion::TLSv1_2 || scheme.is_allowed_in_tls13(&key))
        .ok_or(PeerMisbehaved::SignedHandshakeWithUnadvertisedSigScheme)?;
    match scheme.verifies(&key, message, signed.signature()) {
        true => Ok(HandshakeSignatureValid::assertion()),
        false => Err(CertificateError::BadSignature.into()),
    }
}

impl ClientCertVerifier for PeerVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.is_mandatory
    }

    /// Sends no CA names, like Redis. The names from a large CA file would not fit in the handshake message.
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.verify(certificate, intermediates, now, CertificatePurpose::Client, None)?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_handshake(ProtocolVersion::TLSv1_2, message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_handshake(ProtocolVersion::TLSv1_3, message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        SCHEMES.map(|scheme| scheme.name).to_vec()
    }
}

impl ServerCertVerifier for PeerVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.verify(certificate, intermediates, now, CertificatePurpose::Server, Some(name))?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_handshake(ProtocolVersion::TLSv1_2, message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_handshake(ProtocolVersion::TLSv1_3, message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        SCHEMES.map(|scheme| scheme.name).to_vec()
    }
}
