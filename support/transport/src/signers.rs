//! Handshake signing for private keys that `ring` rejects: P-521 keys, EC keys stored without their public key, RSA
//! keys of sizes other than 2048, 3072 and 4096 bits, and RSA-PSS keys.

use crate::signatures::RSA_PSS_PSS;
use p256::ecdsa::signature::Signer as _;
use pkcs8::PrivateKeyInfoRef;
use rsa::pkcs1::DecodeRsaPrivateKey;
use rustls::crypto::ring::sign::any_supported_type;
use rustls::pki_types::PrivateKeyDer;
use rustls::sign::{Signer, SigningKey};
use rustls::{Error, SignatureAlgorithm, SignatureScheme};
use sha2::Sha256;
use std::sync::Arc;

/// Parses a private key for signing. Returns `None` if the key is malformed or of an unsupported type.
pub(crate) fn signing_key(der: &PrivateKeyDer<'_>) -> Option<Arc<dyn SigningKey>> {
    any_supported_type(der).ok().or_else(|| Some(Arc::new(SharedSignerKey(Arc::new(SignerKey::parse(der)?)))))
}

enum SignerKey {
    P256(p256::ecdsa::SigningKey),
    P384(p384::ecdsa::SigningKey),
    P521(p521::ecdsa::SigningKey),
    Rsa(rsa::PrivateKey, SignatureScheme),
}

impl SignerKey {
    fn parse(der: &PrivateKeyDer<'_>) -> Option<SignerKey> {
        match der {
            PrivateKeyDer::Pkcs1(key) => {
                SignerKey::rsa(key.secret_pkcs1_der(), SignatureScheme::RSA_PSS_SHA256)
            }
            PrivateKeyDer::Sec1(key) => SignerKey::on_curve(key.secret_sec1_der()),
            other => {
                let info = PrivateKeyInfoRef::try_from(other.secret_der()).ok()?;
                let key = info.private_key.as_bytes();
                match info.algorithm.oid {
                    rsa::pkcs1::ALGORITHM_OID => SignerKey::rsa(key, SignatureScheme::RSA_PSS_SHA256),
                    p256::elliptic_curve::ALGORITHM_OID => SignerKey::on_curve(key),
                    _ => SignerKey::rsa(key, RSA_PSS_PSS[0]),
                }
            }
        }
    }

    fn rsa(der: &[u8], scheme: SignatureScheme) -> Option<SignerKey> {
        Some(SignerKey::Rsa(rsa::PrivateKey::from_pkcs1_der(der).ok()?, scheme))
    }

    /// Parses an EC key by trying the curves from smallest to largest. The first match is the right curve, because a
    /// key is too long to be valid for any smaller one.
    fn on_curve(der: &[u8]) -> Option<SignerKey> {
        let key = p256::SecretKey::from_sec1_der(der).map(|key| SignerKey::P256(key.into()));
        let key = key.or_else(|_| p384::SecretKey::from_sec1_der(der).map(|key| SignerKey::P384(key.into())));
        key.or_else(|_| p521::SecretKey::from_sec1_der(der).map(|key| SignerKey::P521(key.into()))).ok()
    }
}

#[derive(Clone)]
struct SharedSignerKey(Arc<SignerKey>);

impl std::fmt::Debug for SharedSignerKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("SharedKey").field(&self.scheme()).finish()
    }
}

impl SigningKey for SharedSignerKey {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        offered.contains(&self.scheme()).then(|| Box::new(self.clone()) as Box<dyn Signer>)
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        match *self.0 {
            SignerKey::Rsa(..) => SignatureAlgorithm::RSA,
            _ => SignatureAlgorithm::ECDSA,
        }
    }
}

impl Signer for SharedSignerKey {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        let signature = match &*self.0 {
            SignerKey::P256(key) => {
                key.try_sign(message).ok().map(|der: p256::ecdsa::DerSignature| der.to_bytes())
            }
            SignerKey::P384(key) => {
                key.try_sign(message).ok().map(|der: p384::ecdsa::DerSignature| der.to_bytes())
            }
            SignerKey::P521(key) => {
                key.try_sign(message).ok().map(|der: p521::ecdsa::DerSignature| der.to_bytes())
            }
            SignerKey::Rsa(key, _) => key.pss_sign::<Sha256>(message).ok().map(Vec::into_boxed_slice),
        };
        signature.map(Vec::from).ok_or_else(|| Error::General("the private key cannot sign".into()))
    }

    fn scheme(&self) -> SignatureScheme {
        match *self.0 {
            SignerKey::P256(_) => SignatureScheme::ECDSA_NISTP256_SHA256,
            SignerKey::P384(_) => SignatureScheme::ECDSA_NISTP384_SHA384,
            SignerKey::P521(_) => SignatureScheme::ECDSA_NISTP521_SHA512,
            SignerKey::Rsa(_, scheme) => scheme,
        }
    }
}
