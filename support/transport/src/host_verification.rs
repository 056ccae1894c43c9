//! Host name verification for other servers' certificates.

use crate::subjects::text_of;
use rustls::pki_types::ServerName;
use std::net::IpAddr;
use x509_parser::prelude::{GeneralName, X509Certificate};

/// How strictly a command-line tool verifies the server's certificate.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ServerVerifyMode {
    Nothing,
    Issuer,
    IssuerAndHost,
}

#[derive(Clone, Debug)]
pub(crate) enum ExpectedHostName {
    /// `tls-expected-peer-name`. A name with a leading dot matches all its subdomains.
    OneOf(Vec<String>),
    /// The host to which the connection was opened.
    Dialed,
}

impl ExpectedHostName {
    /// Whether the certificate contains the expected name. `dialed` is `None` for an incoming connection.
    pub(crate) fn is_in(&self, certificate: &X509Certificate<'_>, dialed: Option<&ServerName<'_>>) -> bool {
        let Ok(extension) = certificate.subject_alternative_name() else { return false };
        let names = extension.map_or(&[][..], |extension| &extension.value.general_names[..]);
        let host = |name: &GeneralName<'_>| match name {
            GeneralName::DNSName(host) => Some((*host).to_owned()),
            _ => None,
        };
        let mut hosts: Vec<String> = names.iter().filter_map(host).collect();
        if hosts.is_empty() {
            hosts.extend(
                certificate.subject().iter_common_name().filter_map(|name| text_of(name.attr_value())),
            );
        }
        let has_host = |expected: &str| hosts.iter().any(|host| covers(host, expected));
        match (self, dialed) {
            (ExpectedHostName::OneOf(expected), _) => expected.iter().any(|name| has_host(name)),
            (ExpectedHostName::Dialed, Some(ServerName::DnsName(name))) => has_host(name.as_ref()),
            (ExpectedHostName::Dialed, Some(ServerName::IpAddress(ip))) => match IpAddr::from(*ip) {
                IpAddr::V4(ip) => names.contains(&GeneralName::IPAddress(&ip.octets())),
                IpAddr::V6(ip) => names.contains(&GeneralName::IPAddress(&ip.octets())),
            },
            (ExpectedHostName::Dialed, _) => false,
        }
    }
}

/// Whether a certificate's `name` matches `expected`. As in OpenSSL, `*` matches exactly one label, and must be
/// followed by at least two more.
fn covers(name: &str, expected: &str) -> bool {
    let name = name.to_ascii_lowercase();
    let expected = expected.to_ascii_lowercase();
    match expected.split_once('.') {
        Some(("", parent)) => !parent.is_empty() && name.ends_with(&expected) && !name.contains('\0'),
        Some((_, parent)) if parent.contains('.') && name.strip_prefix("*.") == Some(parent) => true,
        _ => name == expected,
    }
}
