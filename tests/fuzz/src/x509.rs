//! The certificates of a peer, one after the other in DER: a chain is accepted only if a trusted key has signed it.

use rcgen::{CertificateParams, CustomExtension, DnType, Issuer, KeyPair, PKCS_ED25519};
use std::sync::LazyLock;
use transport::{Certificate, CertificatePurpose, CertificateSummary, CertificateUserField, TrustStore};
use x509_parser::prelude::{FromDer, X509Certificate, X509Extension};

/// The year 2033, in seconds.
const NOW: i64 = 2_000_000_000;

static KEY: LazyLock<KeyPair> = LazyLock::new(|| KeyPair::generate_for(&PKCS_ED25519).expect("a key"));
static OTHER_KEY: LazyLock<KeyPair> = LazyLock::new(|| KeyPair::generate_for(&PKCS_ED25519).expect("a key"));

pub fn check(input: &[u8]) {
    drop((Certificate::parse(input), Certificate::parse_stored(input)));
    let (ders, parsed): (Vec<_>, Vec<_>) = split(input).into_iter().unzip();
    for der in &ders {
        let der = (*der).into();
        drop((
            CertificateSummary::of(&der),
            CertificateUserField::CommonName.of(&der),
            CertificateUserField::Uri.of(&der),
        ));
    }
    let Some(root) = ders.last() else { return };
    is_accepted(&ders, root);
    // A change breaks a signature, and most checks follow the signatures. So the extensions are signed again.
    let (chain, other) = (signed(&parsed, &KEY), signed(&parsed[parsed.len() - 1..], &OTHER_KEY));
    is_accepted(&chain, &chain[chain.len() - 1]);
    assert!(!is_accepted(&chain, &other[0]), "a root with another key is accepted");
}

/// Whether the input is a chain whose extensions are accepted if the signatures are valid.
pub fn has_valid_extensions(input: &[u8]) -> bool {
    let (_, parsed): (Vec<_>, Vec<_>) = split(input).into_iter().unzip();
    let chain = signed(&parsed, &KEY);
    chain.last().is_some_and(|root| is_accepted(&chain, root))
}

/// Returns the certificates with which the input begins, each with its bytes.
fn split(mut input: &[u8]) -> Vec<(&[u8], X509Certificate<'_>)> {
    let mut certificates = Vec::new();
    while let Ok((rest, certificate)) = X509Certificate::from_der(input) {
        certificates.push((&input[..input.len() - rest.len()], certificate));
        input = rest;
    }
    certificates
}

fn is_accepted(chain: &[impl AsRef<[u8]>], root: &[u8]) -> bool {
    let trusted =
        TrustStore { certificates: Certificate::parse_stored(root).into_iter().collect(), strength: 112 };
    let sent: Vec<_> = chain.iter().filter_map(|der| Certificate::parse(der.as_ref())).collect();
    let Some((peer, others)) = sent.split_first() else { return false };
    [CertificatePurpose::Client, CertificatePurpose::Server]
        .into_iter()
        .any(|purpose| trusted.verify(peer, others, purpose, NOW).is_ok())
}

/// Returns a chain with the same extensions, in which one key signs everything.
fn signed(chain: &[X509Certificate<'_>], key: &KeyPair) -> Vec<Vec<u8>> {
    let named = |depth: usize| {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, depth.to_string());
        params
    };
    let sign = |(certificate, depth): (&X509Certificate<'_>, usize)| {
        let mut params = named(depth);
        params.custom_extensions = certificate.extensions().iter().filter_map(copy_of).collect();
        let issuer = Issuer::new(named(depth.saturating_sub(1)), key);
        params.signed_by(key, &issuer).expect("any extension can be signed").der().to_vec()
    };
    chain.iter().zip((0..chain.len()).rev()).map(sign).collect()
}

fn copy_of(extension: &X509Extension<'_>) -> Option<CustomExtension> {
    let oid: Vec<u64> = extension.oid.iter()?.collect();
    // `rcgen` cannot write others.
    matches!(oid[..], [0..3, 0..40, ..]).then(|| {
        let mut copy = CustomExtension::from_oid_content(&oid, extension.value.to_vec());
        copy.set_criticality(extension.critical);
        copy
    })
}
