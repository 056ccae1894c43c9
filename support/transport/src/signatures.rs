//! Verifies certificate and handshake signatures, using `ring` for common keys and the slower RustCrypto crates for the
//! rest.

use p256::ecdsa::signature::hazmat::PrehashVerifier;
use ring::signature::{self as fast, UnparsedPublicKey, VerificationAlgorithm};
use rsa::pkcs1::DecodeRsaPublicKey;
use rustls::SignatureScheme;
use sha2::{Digest, Sha256, Sha384, Sha512};
use std::ops::RangeInclusive;
use thiserror::Error;
use x509_parser::asn1_rs::Oid;
use x509_parser::prelude::{AlgorithmIdentifier, SubjectPublicKeyInfo};
use x509_parser::signature_algorithm::RsaSsaPssParams;

const RSA_BITS: RangeInclusive<usize> = 2048..=8192;
const RSA_PSS: &str = "1.2.840.113549.1.1.10";

/// An unsupported key type or signature algorithm.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum UnsupportedAlgorithm {
    #[error("RSA keys of {0} bits are not supported, only those of 2048 to 8192 bits")]
    RsaSize(usize),
    #[error("{0} keys are not supported, only RSA, ECDSA and Ed25519")]
    Key(String),
    #[error("the curve {0} is not supported, only P-256, P-384 and P-521")]
    Curve(String),
    #[error("keys with explicit curve parameters are not supported")]
    ExplicitCurve,
    #[error("signatures with {0} are not supported")]
    Signature(String),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Curve {
    P256,
    P384,
    P521,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum HashAlgorithm {
    Sha256,
    Sha384,
    Sha512,
}

impl HashAlgorithm {
    fn bytes(self) -> usize {
        match self {
            HashAlgorithm::Sha256 => 32,
            HashAlgorithm::Sha384 => 48,
            HashAlgorithm::Sha512 => 64,
        }
    }

    fn of(self, message: &[u8]) -> Vec<u8> {
        match self {
            HashAlgorithm::Sha256 => Sha256::digest(message).to_vec(),
            HashAlgorithm::Sha384 => Sha384::digest(message).to_vec(),
            HashAlgorithm::Sha512 => Sha512::digest(message).to_vec(),
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum KeyType {
    Rsa,
    /// An RSA key that is restricted to PSS padding.
    RsaPss,
    Ecdsa(Curve),
    Ed25519,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SignatureAlgorithm {
    RsaPkcs1(HashAlgorithm),
    RsaPss { hash: HashAlgorithm, salt_bytes: usize },
    Ecdsa(HashAlgorithm),
    Ed25519,
}

impl SignatureAlgorithm {
    /// Returns the algorithm with which a certificate is signed.
    pub fn of(identifier: &AlgorithmIdentifier<'_>) -> Result<SignatureAlgorithm, UnsupportedAlgorithm> {
        Ok(match dotted(&identifier.algorithm).as_str() {
            "1.2.840.113549.1.1.11" => SignatureAlgorithm::RsaPkcs1(HashAlgorithm::Sha256),
            "1.2.840.113549.1.1.12" => SignatureAlgorithm::RsaPkcs1(HashAlgorithm::Sha384),
            "1.2.840.113549.1.1.13" => SignatureAlgorithm::RsaPkcs1(HashAlgorithm::Sha512),
            "1.2.840.10045.4.3.2" => SignatureAlgorithm::Ecdsa(HashAlgorithm::Sha256),
            "1.2.840.10045.4.3.3" => SignatureAlgorithm::Ecdsa(HashAlgorithm::Sha384),
            "1.2.840.10045.4.3.4" => SignatureAlgorithm::Ecdsa(HashAlgorithm::Sha512),
            "1.3.101.112" => SignatureAlgorithm::Ed25519,
            RSA_PSS => SignatureAlgorithm::pss(identifier)
                .ok_or_else(|| UnsupportedAlgorithm::Signature("these parameters of RSA-PSS".into()))?,
            _ => return Err(UnsupportedAlgorithm::Signature(name_of(&identifier.algorithm))),
        })
    }

    fn pss(identifier: &AlgorithmIdentifier<'_>) -> Option<SignatureAlgorithm> {
        let parameters = RsaSsaPssParams::try_from(identifier.parameters.as_ref()?).ok()?;
        let hash = match dotted(parameters.hash_algorithm_oid()).as_str() {
            "2.16.840.1.101.3.4.2.1" => HashAlgorithm::Sha256,
            "2.16.840.1.101.3.4.2.2" => HashAlgorithm::Sha384,
            "2.16.840.1.101.3.4.2.3" => HashAlgorithm::Sha512,
            _ => return None,
        };
        let salt_bytes = parameters.salt_length() as usize;
        let has_one_hash = parameters.mask_gen_algorithm().ok()?.hash == *parameters.hash_algorithm_oid();
        (has_one_hash && salt_bytes < RSA_BITS.end() / 8)
            .then_some(SignatureAlgorithm::RsaPss { hash, salt_bytes })
    }

    pub fn fits(self, key: KeyType) -> bool {
        matches!(
            (self, key),
            (SignatureAlgorithm::RsaPkcs1(_), KeyType::Rsa)
                | (SignatureAlgorithm::RsaPss { .. }, KeyType::Rsa | KeyType::RsaPss)
                | (SignatureAlgorithm::Ecdsa(_), KeyType::Ecdsa(_))
                | (SignatureAlgorithm::Ed25519, KeyType::Ed25519)
        )
    }

    /// Returns the security strength in bits, as defined by OpenSSL's security levels.
    pub fn strength(self) -> usize {
        match self {
            SignatureAlgorithm::RsaPkcs1(hash)
            | SignatureAlgorithm::RsaPss { hash, .. }
            | SignatureAlgorithm::Ecdsa(hash) => hash.bytes() * 4,
            SignatureAlgorithm::Ed25519 => 128,
        }
    }
}

/// Formats an OID as `1.2.3`. Returns a placeholder for a very long OID, because formatting takes quadratic time.
pub(crate) fn dotted(oid: &Oid<'_>) -> String {
    if oid.as_bytes().len() <= 64 { oid.to_id_string() } else { "(too long)".to_owned() }
}

/// Returns a readable name for an unsupported algorithm or curve, for error messages.
fn name_of(oid: &Oid<'_>) -> String {
    let id = dotted(oid);
    let name = match id.as_str() {
        "1.2.840.113549.1.1.4" => "MD5",
        "1.2.840.113549.1.1.5" | "1.2.840.10045.4.1" => "SHA-1",
        "1.2.840.113549.1.1.14" | "1.2.840.10045.4.3.1" => "SHA-224",
        "1.2.840.10040.4.1" | "2.16.840.1.101.3.4.3.2" => "DSA",
        "1.3.101.113" => "Ed448",
        "1.3.132.0.10" => "secp256k1",
        "1.3.132.0.33" => "P-224",
        "2.16.840.1.101.3.4.3.17" | "2.16.840.1.101.3.4.3.18" | "2.16.840.1.101.3.4.3.19" => "ML-DSA",
        id if id.starts_with("1.3.36.3.3.2.8.") => "Brainpool",
        _ => return id,
    };
    name.to_owned()
}

/// A TLS signature scheme.
pub(crate) struct SignatureSchemeSpec {
    pub name: SignatureScheme,
    algorithm: SignatureAlgorithm,
    /// The key type that TLS 1.3 requires. TLS 1.2 allows any curve.
    key: KeyType,
}

/// The schemes `rsa_pss_pss_sha256`, `…384` and `…512`, for which rustls has no names.
pub(crate) const RSA_PSS_PSS: [SignatureScheme; 3] =
    [SignatureScheme::Unknown(0x0809), SignatureScheme::Unknown(0x080a), SignatureScheme::Unknown(0x080b)];

/// The schemes offered to peers, in order of preference.
pub(crate) const SCHEMES: [SignatureSchemeSpec; 13] = {
    use SignatureScheme as Name;
    const fn scheme(name: Name, algorithm: SignatureAlgorithm, key: KeyType) -> SignatureSchemeSpec {
        SignatureSchemeSpec { name, algorithm, key }
    }
    const PSS_256: SignatureAlgorithm =
        SignatureAlgorithm::RsaPss { hash: HashAlgorithm::Sha256, salt_bytes: 32 };
    const PSS_384: SignatureAlgorithm =
        SignatureAlgorithm::RsaPss { hash: HashAlgorithm::Sha384, salt_bytes: 48 };
    const PSS_512: SignatureAlgorithm =
        SignatureAlgorithm::RsaPss { hash: HashAlgorithm::Sha512, salt_bytes: 64 };
    [
        scheme(
            Name::ECDSA_NISTP384_SHA384,
            SignatureAlgorithm::Ecdsa(HashAlgorithm::Sha384),
            KeyType::Ecdsa(Curve::P384),
        ),
        scheme(
            Name::ECDSA_NISTP256_SHA256,
            SignatureAlgorithm::Ecdsa(HashAlgorithm::Sha256),
            KeyType::Ecdsa(Curve::P256),
        ),
        scheme(
            Name::ECDSA_NISTP521_SHA512,
            SignatureAlgorithm::Ecdsa(HashAlgorithm::Sha512),
            KeyType::Ecdsa(Curve::P521),
        ),
        scheme(Name::ED25519, SignatureAlgorithm::Ed25519, KeyType::Ed25519),
        scheme(Name::RSA_PSS_SHA512, PSS_512, KeyType::Rsa),
        scheme(Name::RSA_PSS_SHA384, PSS_384, KeyType::Rsa),
        scheme(Name::RSA_PSS_SHA256, PSS_256, KeyType::Rsa),
        scheme(RSA_PSS_PSS[0], PSS_256, KeyType::RsaPss),
        scheme(RSA_PSS_PSS[1], PSS_384, KeyType::RsaPss),
        scheme(RSA_PSS_PSS[2], PSS_512, KeyType::RsaPss),
        scheme(Name::RSA_PKCS1_SHA512, SignatureAlgorithm::RsaPkcs1(HashAlgorithm::Sha512), KeyType::Rsa),
        scheme(Name::RSA_PKCS1_SHA384, SignatureAlgorithm::RsaPkcs1(HashAlgorithm::Sha384), KeyType::Rsa),
        scheme(Name::RSA_PKCS1_SHA256, SignatureAlgorithm::RsaPkcs1(HashAlgorithm::Sha256), KeyType::Rsa),
    ]
};

impl SignatureSchemeSpec {
    pub(crate) fn named(name: SignatureScheme) -> Option<&'static SignatureSchemeSpec> {
        SCHEMES.iter().find(|scheme| scheme.name == name)
    }

    pub(crate) fn is_allowed_in_tls13(&self, key: &PublicKey) -> bool {
        self.key == key.kind && !matches!(self.algorithm, SignatureAlgorithm::RsaPkcs1(_))
    }

    pub(crate) fn verifies(&self, key: &PublicKey, message: &[u8], signature: &[u8]) -> bool {
        key.verifies(self.algorithm, message, signature)
    }
}

/// The key in a certificate.
#[derive(Clone, Debug)]
pub struct PublicKey {
    pub kind: KeyType,
    /// The security strength in bits, as defined by OpenSSL's security levels.
    pub strength: usize,
    bytes: Vec<u8>,
}

impl PublicKey {
    pub fn of(info: &SubjectPublicKeyInfo<'_>) -> Result<PublicKey, UnsupportedAlgorithm> {
        let bytes = info.subject_public_key.data.to_vec();
        let (kind, strength) = match dotted(&info.algorithm.algorithm).as_str() {
            "1.2.840.113549.1.1.1" => (KeyType::Rsa, rsa_strength(&bytes)?),
            RSA_PSS => (KeyType::RsaPss, rsa_strength(&bytes)?),
            "1.3.101.112" => (KeyType::Ed25519, 128),
            "1.2.840.10045.2.1" => {
                let curve = info.algorithm.parameters.as_ref().and_then(|curve| Oid::try_from(curve).ok());
                let curve = curve.ok_or(UnsupportedAlgorithm::ExplicitCurve)?;
                match dotted(&curve).as_str() {
                    "1.2.840.10045.3.1.7" => (KeyType::Ecdsa(Curve::P256), 128),
                    "1.3.132.0.34" => (KeyType::Ecdsa(Curve::P384), 192),
                    "1.3.132.0.35" => (KeyType::Ecdsa(Curve::P521), 256),
                    _ => return Err(UnsupportedAlgorithm::Curve(name_of(&curve))),
                }
            }
            _ => return Err(UnsupportedAlgorithm::Key(name_of(&info.algorithm.algorithm))),
        };
        Ok(PublicKey { kind, strength, bytes })
    }

    /// Whether `signature` is this key's valid signature of `message`.
    pub fn verifies(&self, algorithm: SignatureAlgorithm, message: &[u8], signature: &[u8]) -> bool {
        if !algorithm.fits(self.kind) {
            return false;
        }
        if let Some(of_ring) = self.of_ring(algorithm) {
            return UnparsedPublicKey::new(of_ring, &self.bytes).verify(message, signature).is_ok();
        }
        match (algorithm, self.kind) {
            (SignatureAlgorithm::Ecdsa(hash), KeyType::Ecdsa(curve)) => {
                verify_ecdsa(curve, &self.bytes, &hash.of(message), signature).is_ok()
            }
            (SignatureAlgorithm::RsaPss { hash, salt_bytes }, _) => {
                let Ok(key) = rsa::PublicKey::from_pkcs1_der(&self.bytes) else { return false };
                let digest = &hash.of(message);
                let result = match hash {
                    HashAlgorithm::Sha256 => {
                        key.verify(rsa::Pss::<Sha256>::new_with_salt(salt_bytes), digest, signature)
                    }
                    HashAlgorithm::Sha384 => {
                        key.verify(rsa::Pss::<Sha384>::new_with_salt(salt_bytes), digest, signature)
                    }
                    HashAlgorithm::Sha512 => {
                        key.verify(rsa::Pss::<Sha512>::new_with_salt(salt_bytes), digest, signature)
                    }
                };
                result.is_ok()
            }
            _ => false,
        }
    }

    fn of_ring(&self, algorithm: SignatureAlgorithm) -> Option<&'static dyn VerificationAlgorithm> {
        const UNCOMPRESSED_POINT: u8 = 4;
        Some(match (algorithm, self.kind) {
            (SignatureAlgorithm::Ed25519, _) => &fast::ED25519,
            (SignatureAlgorithm::RsaPkcs1(HashAlgorithm::Sha256), _) => &fast::RSA_PKCS1_2048_8192_SHA256,
            (SignatureAlgorithm::RsaPkcs1(HashAlgorithm::Sha384), _) => &fast::RSA_PKCS1_2048_8192_SHA384,
            (SignatureAlgorithm::RsaPkcs1(HashAlgorithm::Sha512), _) => &fast::RSA_PKCS1_2048_8192_SHA512,
            (SignatureAlgorithm::RsaPss { hash: HashAlgorithm::Sha256, salt_bytes: 32 }, _) => {
                &fast::RSA_PSS_2048_8192_SHA256
            }
            (SignatureAlgorithm::RsaPss { hash: HashAlgorithm::Sha384, salt_bytes: 48 }, _) => {
                &fast::RSA_PSS_2048_8192_SHA384
            }
            (SignatureAlgorithm::RsaPss { hash: HashAlgorithm::Sha512, salt_bytes: 64 }, _) => {
                &fast::RSA_PSS_2048_8192_SHA512
            }
            _ if self.bytes.first() != Some(&UNCOMPRESSED_POINT) => return None,
            (SignatureAlgorithm::Ecdsa(HashAlgorithm::Sha256), KeyType::Ecdsa(Curve::P256)) => {
                &fast::ECDSA_P256_SHA256_ASN1
            }
            (SignatureAlgorithm::Ecdsa(HashAlgorithm::Sha384), KeyType::Ecdsa(Curve::P256)) => {
                &fast::ECDSA_P256_SHA384_ASN1
            }
            (SignatureAlgorithm::Ecdsa(HashAlgorithm::Sha256), KeyType::Ecdsa(Curve::P384)) => {
                &fast::ECDSA_P384_SHA256_ASN1
            }
            (SignatureAlgorithm::Ecdsa(HashAlgorithm::Sha384), KeyType::Ecdsa(Curve::P384)) => {
                &fast::ECDSA_P384_SHA384_ASN1
            }
            _ => return None,
        })
    }
}

fn rsa_strength(key: &[u8]) -> Result<usize, UnsupportedAlgorithm> {
    let key = rsa::pkcs1::RsaPublicKeyRef::try_from(key)
        .map_err(|_| UnsupportedAlgorithm::Key("damaged RSA".into()))?;
    let modulus = key.modulus.as_bytes();
    match modulus.len() * 8 - modulus.first().map_or(0, |byte| byte.leading_zeros() as usize) {
        bits if !RSA_BITS.contains(&bits) => Err(UnsupportedAlgorithm::RsaSize(bits)),
        ..3072 => Ok(112),
        3072..7680 => Ok(128),
        _ => Ok(192),
    }
}

fn verify_ecdsa(curve: Curve, key: &[u8], digest: &[u8], signature: &[u8]) -> Result<(), p256::ecdsa::Error> {
    match curve {
        Curve::P256 => p256::ecdsa::VerifyingKey::from_sec1_bytes(key)?
            .verify_prehash(digest, &p256::ecdsa::Signature::from_der(signature)?),
        Curve::P384 => p384::ecdsa::VerifyingKey::from_sec1_bytes(key)?
            .verify_prehash(digest, &p384::ecdsa::Signature::from_der(signature)?),
        Curve::P521 => p521::ecdsa::VerifyingKey::from_sec1_bytes(key)?
            .verify_prehash(digest, &p521::ecdsa::Signature::from_der(signature)?),
    }
}
