//! The certificates that `up --tls` creates.
//!
//! ```text
//!  DIR/tls/ca.crt     signs the certificate of the nodes. Clients have to trust it
//!         /ca.key
//!         /node.crt   for the names localhost, 127.0.0.1 and ::1
//!         /node.key
//! ```
//!
//! All nodes have the same certificate. They run on one machine as one user, so whoever can read the key of one node
//! can read those of the others.
//!
//! Renewed certificates have the keys of the old ones. So a copy of an old `ca.crt` also accepts a new `node.crt`, and
//! every renewal replaces a single file.

use common::print_line;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, SerialNumber,
};
use std::fs;
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use survey::{Error, clock};
use time::{Duration, OffsetDateTime};
use transport::{TlsContext, TlsOptions};

/// The folder of the certificates inside that of the cluster.
const FOLDER: &str = "tls";
const CA_CERT: &str = "ca.crt";
const NODE_CERT: &str = "node.crt";
const NODE_KEY: &str = "node.key";
const CA_KEY: &str = "ca.key";

const NODE_DAYS: i64 = 365;
const CA_DAYS: i64 = 10 * 365;
/// A certificate is renewed if fewer days are left. Balas nodes log warnings from then on.
const RENEW_DAYS: i64 = 30;

/// Only the user can read private keys.
const PRIVATE: u32 = 0o600;
const PUBLIC: u32 = 0o644;

/// The TLS directives of the nodes. The paths are relative to the folder of a node, so that the cluster can be moved.
pub(crate) const DIRECTIVES: [(&str, &str); 3] = [
    ("tls-ca-cert-file", "../tls/ca.crt"),
    ("tls-cert-file", "../tls/node.crt"),
    ("tls-key-file", "../tls/node.key"),
];

pub(crate) struct Certificates {
    folder: PathBuf,
}

impl Certificates {
    /// The certificates of the cluster in `cluster`, which need not exist.
    pub(crate) fn of(cluster: &Path) -> Certificates {
        Certificates { folder: cluster.join(FOLDER) }
    }

    pub(crate) fn path(&self) -> &Path {
        &self.folder
    }

    /// Requires: the folder does not exist.
    pub(crate) fn create(&self) -> Result<(), Error> {
        fs::create_dir(&self.folder).map_err(|error| Error::file("create", &self.folder, error))?;
        for name in [CA_KEY, NODE_KEY] {
            let key =
                KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(|error| self.error(name, error))?;
            self.write(name, &key.serialize_pem(), PRIVATE)?;
        }
        self.sign_ca()?;
        self.sign_node()
    }

    /// Renews the certificates that expire soon. Does nothing if the cluster has certificates of another origin.
    pub(crate) fn renew(&self) -> Result<(), Error> {
        if !self.folder.join(CA_KEY).exists() {
            return Ok(());
        }
        let path = |name| self.folder.join(name).display().to_string();
        let options = TlsOptions {
            cert_file: path(NODE_CERT),
            key_file: path(NODE_KEY),
            ca_file: path(CA_CERT),
            ..TlsOptions::default()
        };
        let context = TlsContext::load(&options, true).map_err(|error| Error::Usage(error.to_string()))?;
        let now = OffsetDateTime::from(clock::now()).unix_timestamp();
        let days_left = |expires: i64| (expires - now) / Duration::DAY.whole_seconds();
        // The certificate of the nodes must not be valid for longer than the one that has signed it.
        if context.trusted_certificate.is_none_or(|ca| days_left(ca.expires) < NODE_DAYS + RENEW_DAYS) {
            self.sign_ca()?;
        }
        if context.server_certificate.is_none_or(|node| days_left(node.expires) < RENEW_DAYS) {
            self.sign_node()?;
            print_line!("Renewed the nodes' certificate for one year.");
        }
        Ok(())
    }

    fn sign_ca(&self) -> Result<(), Error> {
        let certificate = ca_params().self_signed(&self.key(CA_KEY)?);
        let certificate = certificate.map_err(|error| self.error(CA_CERT, error))?;
        self.write(CA_CERT, &certificate.pem(), PUBLIC)
    }

    fn sign_node(&self) -> Result<(), Error> {
        let issuer = Issuer::new(ca_params(), self.key(CA_KEY)?);
        let key = self.key(NODE_KEY)?;
        let certificate = node_params().and_then(|params| params.signed_by(&key, &issuer));
        let certificate = certificate.map_err(|error| self.error(NODE_CERT, error))?;
        self.write(NODE_CERT, &certificate.pem(), PUBLIC)
    }

    fn key(&self, name: &str) -> Result<KeyPair, Error> {
        let path = self.folder.join(name);
        let text = fs::read_to_string(&path).map_err(|error| Error::file("read", &path, error))?;
        KeyPair::from_pem(&text).map_err(|error| self.error(name, error))
    }

    fn error(&self, name: &str, error: rcgen::Error) -> Error {
        Error::file("create or use", self.folder.join(name), io::Error::other(error))
    }

    /// Writes a file, or replaces it at once, because running nodes may read it.
    fn write(&self, name: &str, text: &str, mode: u32) -> Result<(), Error> {
        let (path, new) = (self.folder.join(name), self.folder.join(format!("{name}.new")));
        let file = fs::OpenOptions::new().write(true).create(true).truncate(true).mode(mode).open(&new);
        file.and_then(|mut file| file.write_all(text.as_bytes()))
            .and_then(|()| fs::rename(&new, &path))
            .map_err(|error| Error::file("write", path, error))
    }
}

fn ca_params() -> CertificateParams {
    let mut params = params("Balas cluster CA", CA_DAYS);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

fn node_params() -> Result<CertificateParams, rcgen::Error> {
    let names = ["localhost", "127.0.0.1", "::1"].map(str::to_owned);
    let mut params = params("Balas cluster node", NODE_DAYS);
    params.subject_alt_names = CertificateParams::new(names)?.subject_alt_names;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    // Nodes are also clients of each other.
    params.extended_key_usages =
        vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    params.use_authority_key_identifier_extension = true;
    Ok(params)
}

fn params(name: &str, days: i64) -> CertificateParams {
    let now = OffsetDateTime::from(clock::now());
    let mut params = CertificateParams::default();
    params.distinguished_name = rcgen::DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    // The clock of a virtual machine may be late.
    params.not_before = now - Duration::HOUR;
    params.not_after = now + Duration::days(days);
    // Certificates of the same issuer must have different numbers.
    params.serial_number = Some(SerialNumber::from(now.unix_timestamp_nanos() as u64));
    params
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn certificates_are_renewed_before_they_expire() {
        let cluster = balas_tests::folder::TempFolder::new();
        let certificates = Certificates::of(&cluster);
        certificates.create().unwrap();
        let read = |name| fs::read_to_string(cluster.join(FOLDER).join(name)).unwrap();
        let (ca, node, key) = (read(CA_CERT), read(NODE_CERT), read(NODE_KEY));
        certificates.renew().unwrap();
        assert_eq!((read(CA_CERT), read(NODE_CERT)), (ca.clone(), node));
        // A certificate with ten days left.
        let mut old = node_params().unwrap();
        old.not_after = OffsetDateTime::from(clock::now()) + Duration::days(10);
        let issuer = Issuer::new(ca_params(), certificates.key(CA_KEY).unwrap());
        let old = old.signed_by(&certificates.key(NODE_KEY).unwrap(), &issuer).unwrap().pem();
        certificates.write(NODE_CERT, &old, PUBLIC).unwrap();
        certificates.renew().unwrap();
        assert_ne!(read(NODE_CERT), old);
        assert_eq!((read(CA_CERT), read(NODE_KEY)), (ca, key));
        for name in [CA_KEY, NODE_KEY] {
            let mode = fs::metadata(cluster.join(FOLDER).join(name)).unwrap().permissions().mode();
            assert_eq!(mode & 0o777, PRIVATE, "{name}");
        }
    }

    #[test]
    fn a_missing_file_is_named() {
        let cluster = balas_tests::folder::TempFolder::new();
        let certificates = Certificates::of(&cluster);
        certificates.create().unwrap();
        fs::remove_file(cluster.join(FOLDER).join(NODE_KEY)).unwrap();
        let error = certificates.renew().unwrap_err().to_string();
        assert!(error.contains("tls/node.key"), "{error}");
    }
}
