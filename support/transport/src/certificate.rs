//! Parses the X.509 certificate fields needed for verification.

use crate::signatures::{PublicKey, SignatureAlgorithm, UnsupportedAlgorithm, dotted};
use crate::subjects::{CaNameConstraints, DistinguishedName, ParsedGeneralName, is_host_name, text_of};
use crate::syntax::{self, Asn1Type, elements};
use pkcs8::AlgorithmIdentifierRef;
use pkcs8::der::Decode;
use pkcs8::der::asn1::{AnyRef, BitStringRef};
use rustls::pki_types::CertificateDer;
use std::ops::RangeInclusive;
use x509_parser::asn1_rs::{Any, Class, FromDer, Oid, Tag};
use x509_parser::prelude::{
    ExtendedKeyUsage, GeneralName, KeyUsage, ParsedExtension, X509Certificate, X509Extension, X509Version,
};

const SUBJECT_KEY_ID: &str = "2.5.29.14";
const AUTHORITY_KEY_ID: &str = "2.5.29.35";
const DISTRIBUTION_POINTS: &str = "2.5.29.31";
const KEY_USAGE: &str = "2.5.29.15";
const NETSCAPE_TYPE: &str = "2.16.840.1.113730.1.1";
const PROXY: &str = "1.3.6.1.5.5.7.1.14";

/// The extensions that are validated. A certificate is rejected if one of them is malformed or duplicated.
const CHECKED: [(&str, Asn1Type); 9] = [
    (SUBJECT_KEY_ID, Asn1Type::OctetString),
    (AUTHORITY_KEY_ID, syntax::AUTHORITY_KEY_ID),
    (DISTRIBUTION_POINTS, syntax::DISTRIBUTION_POINTS),
    (KEY_USAGE, Asn1Type::BitString),
    ("2.5.29.17", syntax::NAMES), // subjectAltName
    ("2.5.29.19", syntax::BASIC_CONSTRAINTS),
    ("2.5.29.30", syntax::NAME_CONSTRAINTS),
    ("2.5.29.37", syntax::PURPOSES),
    (NETSCAPE_TYPE, Asn1Type::BitString),
];
/// Extensions that are ignored even if marked critical. OpenSSL accepts them, and enforces them only if the application
/// opts in, which Redis does not.
const IGNORED: [&str; 5] = [
    "2.5.29.32",            // certificatePolicies
    "2.5.29.33",            // policyMappings
    "2.5.29.36",            // policyConstraints
    "2.5.29.54",            // inhibitAnyPolicy
    "1.3.6.1.5.5.7.48.1.5", // OCSP noCheck
];

/// Bits of the extension `nsCertType`.
const NETSCAPE_CLIENT: u16 = 1 << 0;
const NETSCAPE_SERVER: u16 = 1 << 1;
const NETSCAPE_AUTHORITY: u16 = 1 << 5;

/// The side of a connection that a certificate is used for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CertificatePurpose {
    Client,
    Server,
}

/// An extension that makes a certificate invalid. The strings are OIDs.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ExtensionError {
    #[error("has the critical extension {0}, which is not known")]
    Critical(String),
    #[error("has a damaged or repeated extension {0}")]
    Damaged(String),
    #[error("marks the key identifier {0} as critical, which is not allowed")]
    CriticalKeyId(String),
    #[error("is a proxy certificate, which is not allowed")]
    Proxy,
}

/// The authority key identifier extension, which identifies the issuer's certificate.
#[derive(Default, Debug)]
struct AuthorityKeyId {
    key_id: Option<Vec<u8>>,
    serial: Option<Vec<u8>>,
    issuer: Option<DistinguishedName>,
}

/// The trusted and rejected purposes that `openssl x509 -addtrust` and `-addreject` append to a certificate.
#[derive(Default, Debug)]
struct StoredTrust {
    trusted: Option<Vec<String>>,
    rejected: Vec<String>,
}

#[derive(Default, Debug)]
struct CertificateExtensions {
    key_id: Option<Vec<u8>>,
    issuer_hint: AuthorityKeyId,
    is_authority: Option<bool>,
    path_length: Option<u32>,
    key_usage: Option<KeyUsage>,
    purposes: Option<Vec<CertificatePurpose>>,
    netscape_type: Option<u16>,
    names: Vec<ParsedGeneralName>,
    constraints: CaNameConstraints,
    bad: Option<ExtensionError>,
}

#[derive(Debug)]
pub struct Certificate {
    pub der: CertificateDer<'static>,
    /// The name shown in error messages: the common name, or else another attribute of the subject.
    pub title: String,
    /// The validity period, in Unix seconds.
    pub validity: RangeInclusive<i64>,
    pub key: Result<PublicKey, UnsupportedAlgorithm>,
    pub algorithm: Result<SignatureAlgorithm, UnsupportedAlgorithm>,
    subject: DistinguishedName,
    issuer: DistinguishedName,
    serial: Vec<u8>,
    is_version_1: bool,
    /// The common names that look like host names, and are therefore subject to name constraints. Empty if
    /// subjectAltName contains DNS names.
    common_hosts: Vec<ParsedGeneralName>,
    signed_part: Vec<u8>,
    signature: Vec<u8>,
    extensions: CertificateExtensions,
    trust: StoredTrust,
}

impl Certificate {
    /// Parses a certificate that a peer has sent.
    pub fn parse(der: &[u8]) -> Option<Certificate> {
        Certificate::parse_first(der).and_then(|(certificate, rest)| rest.is_empty().then_some(certificate))
    }

    /// Parses a certificate read from a file. OpenSSL trust settings may follow the certificate.
    pub fn parse_stored(der: &[u8]) -> Option<Certificate> {
        let (certificate, rest) = Certificate::parse_first(der)?;
        let trust = if rest.is_empty() { StoredTrust::default() } else { StoredTrust::parse(rest)? };
        Some(Certificate { trust, ..certificate })
    }

    fn parse_first(der: &[u8]) -> Option<(Certificate, &[u8])> {
        let (rest, parsed) = X509Certificate::from_der(der).ok()?;
        let der = &der[..der.len() - rest.len()];
        if parsed.signature_algorithm != parsed.tbs_certificate.signature || !has_strict_frame(der) {
            return None;
        }
        let subject = DistinguishedName::of(parsed.subject());
        let mut extensions = CertificateExtensions::of(parsed.extensions());
        let has_hosts = extensions.names.iter().any(|name| matches!(name, ParsedGeneralName::Host(_)));
        let common_names = parsed.subject().iter_common_name().filter_map(|name| text_of(name.attr_value()));
        let emails =
            parsed.subject().iter_email().map(|email| text_of(email.attr_value()).unwrap_or_default());
        extensions.names.extend(emails.map(ParsedGeneralName::Email));
        extensions.names.extend((!subject.is_empty()).then(|| ParsedGeneralName::Directory(subject.clone())));
        let mut attributes = parsed.subject().iter_common_name().chain(parsed.subject().iter_attributes());
        let title = attributes.find_map(|attribute| text_of(attribute.attr_value()));
        let validity = parsed.validity();
        let certificate = Certificate {
            der: der.to_vec().into(),
            title: title.unwrap_or_default().chars().take(200).flat_map(char::escape_debug).collect(),
            validity: validity.not_before.timestamp()..=validity.not_after.timestamp(),
            key: PublicKey::of(parsed.public_key()),
            algorithm: SignatureAlgorithm::of(&parsed.signature_algorithm),
            subject,
            issuer: DistinguishedName::of(parsed.issuer()),
            serial: parsed.raw_serial().to_vec(),
            is_version_1: parsed.version() == X509Version::V1,
            common_hosts: common_names
                .filter(|name| !has_hosts && is_host_name(name))
                .map(ParsedGeneralName::Host)
                .collect(),
            signed_part: parsed.tbs_certificate.as_ref().to_vec(),
            signature: parsed.signature_value.data.to_vec(),
            extensions,
            trust: StoredTrust::default(),
        };
        Some((certificate, rest))
    }

    /// Whether this certificate names `other` as its issuer. The signature is not verified.
    pub fn names_as_issuer(&self, other: &Certificate) -> bool {
        fn agree<T: PartialEq>(one: Option<&T>, other: Option<&T>) -> bool {
            one.zip(other).is_none_or(|(one, other)| one == other)
        }
        let hint = &self.extensions.issuer_hint;
        let algorithm_and_key = self.algorithm.as_ref().ok().zip(other.key.as_ref().ok());
        self.issuer == other.subject
            && agree(hint.key_id.as_ref(), other.extensions.key_id.as_ref())
            && agree(hint.serial.as_ref(), Some(&other.serial))
            && agree(hint.issuer.as_ref(), Some(&other.issuer))
            && algorithm_and_key.is_none_or(|(algorithm, key)| algorithm.fits(key.kind))
    }

    pub fn is_self_signed(&self) -> bool {
        self.names_as_issuer(self)
    }

    /// Whether the subject equals the issuer, as in a CA key rollover.
    pub fn is_self_issued(&self) -> bool {
        self.subject == self.issuer
    }

    pub fn is_signed_by(&self, issuer: &Certificate) -> bool {
        let (Ok(algorithm), Ok(key)) = (&self.algorithm, &issuer.key) else { return false };
        key.verifies(*algorithm, &self.signed_part, &self.signature)
    }

    /// Whether this is a CA certificate. Only the last certificate in a chain may omit the basicConstraints extension.
    pub fn is_authority(&self, is_last: bool) -> bool {
        let CertificateExtensions { is_authority, key_usage, netscape_type, .. } = &self.extensions;
        let is_old_authority = || {
            self.is_version_1 && self.is_self_signed()
                || key_usage.is_some()
                || netscape_type.is_some_and(|kind| kind & NETSCAPE_AUTHORITY != 0)
        };
        key_usage.is_none_or(|usage| usage.key_cert_sign())
            && is_authority.unwrap_or_else(|| is_last && is_old_authority())
    }

    /// Whether the extended key usage allows `purpose`. This also applies to CA certificates.
    pub fn allows(&self, purpose: CertificatePurpose) -> bool {
        self.extensions.purposes.as_ref().is_none_or(|purposes| purposes.contains(&purpose))
    }

    /// Whether keyUsage and nsCertType allow this leaf certificate to be used for `purpose`.
    pub fn allows_handshakes(&self, purpose: CertificatePurpose) -> bool {
        let is_server = purpose == CertificatePurpose::Server;
        let usage_fits = |usage: KeyUsage| {
            usage.digital_signature() || usage.key_agreement() || is_server && usage.key_encipherment()
        };
        let type_fits = |kind: u16| kind & if is_server { NETSCAPE_SERVER } else { NETSCAPE_CLIENT } != 0;
        self.extensions.key_usage.is_none_or(usage_fits)
            && self.extensions.netscape_type.is_none_or(type_fits)
    }

    /// Returns whether the stored trust settings accept `purpose`, or `None` if they do not say.
    pub fn stored_trust(&self, purpose: CertificatePurpose) -> Option<bool> {
        const ANY_PURPOSE: &str = "2.5.29.37.0";
        let wanted = match purpose {
            CertificatePurpose::Server => "1.3.6.1.5.5.7.3.1",
            CertificatePurpose::Client => "1.3.6.1.5.5.7.3.2",
        };
        let is_in = |list: &Vec<String>| list.iter().any(|oid| oid == wanted || oid == ANY_PURPOSE);
        if is_in(&self.trust.rejected) { Some(false) } else { self.trust.trusted.as_ref().map(is_in) }
    }

    /// Returns the maximum number of intermediate CAs below this one.
    pub fn path_length(&self) -> Option<u32> {
        self.extensions.path_length
    }

    pub fn bad_extension(&self) -> Option<&ExtensionError> {
        self.extensions.bad.as_ref()
    }

    /// Whether this CA's name constraints allow all names in `other`, a certificate below it in the chain.
    pub fn allows_names_of(&self, other: &Certificate, is_of_peer: bool) -> bool {
        let common_hosts = other.common_hosts.iter().filter(|_| is_of_peer);
        other.extensions.names.iter().chain(common_hosts).all(|name| self.extensions.constraints.allow(name))
    }
}

/// Whether the parts of a certificate that its signature does not cover are valid DER: the outer sequence, the
/// algorithm identifier and the signature itself. `x509-parser` ignores some of their bits, so corruption there would
/// otherwise go unnoticed.
fn has_strict_frame(der: &[u8]) -> bool {
    let signature = AnyRef::from_der(der).and_then(|certificate| {
        certificate.sequence(|fields| {
            AnyRef::decode(fields)?;
            AlgorithmIdentifierRef::decode(fields)?;
            BitStringRef::decode(fields)
        })
    });
    signature.is_ok_and(|signature| signature.unused_bits() == 0)
}

impl CertificateExtensions {
    fn of(all: &[X509Extension<'_>]) -> CertificateExtensions {
        let mut extensions = CertificateExtensions::default();
        let mut seen = Vec::new();
        for extension in all {
            let oid = dotted(&extension.oid);
            let Some((known, syntax)) = CHECKED.iter().find(|(known, _)| *known == oid) else {
                if oid == PROXY {
                    extensions.bad = Some(ExtensionError::Proxy);
                } else if extension.critical && !IGNORED.contains(&oid.as_str()) {
                    extensions.bad = Some(ExtensionError::Critical(oid));
                }
                continue;
            };
            let value = syntax.parse(extension.value).filter(|_| !seen.contains(known));
            if !value.is_some_and(|value| extensions.add(known, &value, extension.parsed_extension())) {
                extensions.bad = Some(ExtensionError::Damaged(oid));
            } else if extension.critical && matches!(*known, SUBJECT_KEY_ID | AUTHORITY_KEY_ID) {
                extensions.bad = Some(ExtensionError::CriticalKeyId(oid));
            }
            seen.push(known);
        }
        extensions
    }

    /// Records an extension, or returns false if it is malformed. Requires: `value` has passed the ASN.1 syntax check.
    fn add(&mut self, oid: &str, value: &Any<'_>, parsed: &ParsedExtension<'_>) -> bool {
        match parsed {
            ParsedExtension::SubjectKeyIdentifier(id) => self.key_id = Some(id.0.to_vec()),
            ParsedExtension::AuthorityKeyIdentifier(hint) => {
                let directory = |name: &GeneralName<'_>| match name {
                    GeneralName::DirectoryName(name) => Some(DistinguishedName::of(name)),
                    _ => None,
                };
                self.issuer_hint = AuthorityKeyId {
                    key_id: hint.key_identifier.as_ref().map(|id| id.0.to_vec()),
                    serial: hint.authority_cert_serial.map(<[u8]>::to_vec),
                    issuer: hint.authority_cert_issuer.iter().flatten().find_map(directory),
                };
            }
            ParsedExtension::BasicConstraints(basic) => {
                self.is_authority = Some(basic.ca);
                self.path_length = basic.path_len_constraint;
            }
            ParsedExtension::ExtendedKeyUsage(usage) => self.purposes = Some(purposes(usage)),
            ParsedExtension::SubjectAlternativeName(names) => {
                self.names = names.general_names.iter().map(ParsedGeneralName::of).collect();
            }
            ParsedExtension::NameConstraints(constraints) => {
                self.constraints = CaNameConstraints::of(constraints, value)
            }
            _ if oid == KEY_USAGE => self.key_usage = Some(KeyUsage { flags: flags_of(value) }),
            _ if oid == NETSCAPE_TYPE => self.netscape_type = Some(flags_of(value)),
            _ if oid == DISTRIBUTION_POINTS => {
                return elements(value.data).is_some_and(|points| points.iter().all(names_a_source));
            }
            _ => return false,
        }
        true
    }
}

/// Returns the first 16 bits of a bit string, with the first bit least significant. As in OpenSSL, padding bits are
/// ignored.
fn flags_of(bits: &Any<'_>) -> u16 {
    let Some((padding, bytes)) = bits.data.split_first() else { return 0 };
    let length = (bytes.len() * 8).saturating_sub(usize::from(*padding)).min(16);
    (0..length).filter(|at| bytes[at / 8] & (0x80 >> (at % 8)) != 0).map(|at| 1 << at).sum()
}

/// Whether a distribution point has a name, or names the issuer of the revocation list.
fn names_a_source(point: &Any<'_>) -> bool {
    let is_source =
        |field: &Any<'_>| field.tag() == Tag(0) || field.tag() == Tag(2) && !field.data.is_empty();
    elements(point.data).is_some_and(|fields| fields.iter().any(is_source))
}

/// Returns the purposes that the extension allows. As in OpenSSL, `anyExtendedKeyUsage` allows none.
fn purposes(usage: &ExtendedKeyUsage<'_>) -> Vec<CertificatePurpose> {
    let purposes = [
        usage.client_auth.then_some(CertificatePurpose::Client),
        usage.server_auth.then_some(CertificatePurpose::Server),
    ];
    purposes.into_iter().flatten().collect()
}

impl StoredTrust {
    /// Parses `SEQUENCE { trust SEQUENCE OF OID OPTIONAL, reject [0] SEQUENCE OF OID OPTIONAL, … }`.
    fn parse(der: &[u8]) -> Option<StoredTrust> {
        let oids = |list: &Any<'_>| -> Option<Vec<String>> {
            elements(list.data)?.iter().map(|oid| Some(dotted(&Oid::try_from(oid).ok()?))).collect()
        };
        let mut trust = StoredTrust::default();
        for field in elements(elements(der)?.first()?.data)? {
            match (field.class(), field.tag()) {
                (Class::Universal, Tag::Sequence) => trust.trusted = Some(oids(&field)?),
                (Class::ContextSpecific, Tag(0)) => trust.rejected = oids(&field)?,
                _ => {}
            }
        }
        Some(trust)
    }
}
