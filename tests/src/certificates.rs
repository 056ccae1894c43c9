//! Certificates for tests of TLS.

use crate::dir::TempDir;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use std::fs;

/// An authority that signs certificates, and the directory with all files.
pub struct Authority {
    pub dir: TempDir,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    /// Creates an authority with the certificate `ca.crt`, and a certificate `node.crt` with its key `node.key`.
    pub fn new() -> Authority {
        let (dir, key) = (TempDir::new(), KeyPair::generate().expect("a key"));
        let mut ca = named(&dir.file("ca"));
        ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let certificate = ca.self_signed(&key).expect("a certificate");
        fs::write(dir.join("ca.crt"), certificate.pem()).expect("a file");
        let authority = Authority { dir, issuer: Issuer::new(ca, key) };
        authority.issue("node", "node");
        authority
    }

    /// Creates the files `NAME.crt` and `NAME.key`.
    pub fn issue(&self, name: &str, common_name: &str) {
        self.sign(name, named(common_name));
    }

    /// As [`Authority::issue`], for a certificate that expires in the given year, at its beginning.
    pub fn issue_until(&self, name: &str, year: i32) {
        let mut certificate = named(name);
        certificate.not_after = rcgen::date_time_ymd(year, 1, 1);
        self.sign(name, certificate);
    }

    /// As [`Authority::issue`], for a certificate with these host names and IP addresses.
    pub fn issue_for(&self, name: &str, hosts: &[&str]) {
        let hosts = CertificateParams::new(hosts.iter().map(|&host| host.to_owned()).collect::<Vec<_>>());
        let mut certificate = named(name);
        certificate.subject_alt_names = hosts.expect("valid names").subject_alt_names;
        self.sign(name, certificate);
    }

    fn sign(&self, name: &str, certificate: CertificateParams) {
        let key = KeyPair::generate().expect("a key");
        let certificate = certificate.signed_by(&key, &self.issuer).expect("a certificate");
        fs::write(self.dir.join(format!("{name}.key")), key.serialize_pem()).expect("a file");
        fs::write(self.dir.join(format!("{name}.crt")), certificate.pem()).expect("a file");
    }

    /// The directives of a server that uses `node.crt` and trusts `ca.crt`.
    pub fn directives(&self) -> Vec<String> {
        let line = |(directive, file)| format!("{directive} {}", self.dir.file(file));
        [("tls-cert-file", "node.crt"), ("tls-key-file", "node.key"), ("tls-ca-cert-file", "ca.crt")]
            .map(line)
            .to_vec()
    }

    /// The options with which redis-cli connects as the owner of `NAME.crt`.
    pub fn cli_options(&self, name: &str) -> Vec<String> {
        let (certificate, key) =
            (self.dir.file(&format!("{name}.crt")), self.dir.file(&format!("{name}.key")));
        let ca = self.dir.file("ca.crt");
        ["--tls", "--cacert", &ca, "--cert", &certificate, "--key", &key].map(str::to_owned).to_vec()
    }
}

impl Default for Authority {
    fn default() -> Authority {
        Authority::new()
    }
}

fn named(common_name: &str) -> CertificateParams {
    let mut certificate = CertificateParams::default();
    certificate.distinguished_name.push(DnType::CommonName, common_name);
    certificate
}
