//! Certificates and private keys in PEM files.

use crate::certificate::Certificate;
use crate::encrypted_keys;
use crate::error::TlsError;
use crate::pem;
use ::pem::Pem;
use rustls::pki_types::PrivateKeyDer;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

fn sections(directive: &'static str, path: &str, is_wanted: fn(&str) -> bool) -> Result<Vec<Pem>, TlsError> {
    let file = fs::read(path).map_err(|error| TlsError::file(directive, path, error.to_string()))?;
    pem::sections(&file, is_wanted).map_err(|error| TlsError::file(directive, path, error.to_string()))
}

/// Reads all certificates in a file. Fails if there are none.
pub(crate) fn certificates(directive: &'static str, path: &str) -> Result<Vec<Certificate>, TlsError> {
    let unreadable = |reason: String| TlsError::file(directive, path, reason);
    let is_certificate =
        |label: &str| ["CERTIFICATE", "X509 CERTIFICATE", "TRUSTED CERTIFICATE"].contains(&label);
    let mut found = Vec::new();
    for section in sections(directive, path, is_certificate)? {
        let damaged = || unreadable(format!("certificate number {} is damaged", found.len() + 1));
        found.push(Certificate::parse_stored(section.contents()).ok_or_else(damaged)?);
    }
    if found.is_empty() { Err(unreadable("it contains no certificate".into())) } else { Ok(found) }
}

/// Reads the certificates in a directory prepared with `openssl rehash`. As in OpenSSL, only files with hashed names
/// are read, and errors do not prevent startup. Errors are added to `skipped`.
pub(crate) fn certificates_in(
    directive: &'static str,
    path: &str,
    skipped: &mut Vec<TlsError>,
) -> Vec<Certificate> {
    let files =
        hashed_files(path).map_err(|error| error.to_string()).and_then(|files| match files.is_empty() {
            true => Err("no file has a hashed name. Run 'openssl rehash' on it".into()),
            false => Ok(files),
        });
    let files =
        files.map_err(|reason| skipped.push(TlsError::file(directive, path, reason))).unwrap_or_default();
    let read = |file: &PathBuf| {
        certificates(directive, &file.to_string_lossy()).map_err(|error| skipped.push(error))
    };
    files.iter().flat_map(read).flatten().collect()
}

fn hashed_files(dir: &str) -> io::Result<Vec<PathBuf>> {
    let entries = fs::read_dir(dir)?.flatten();
    let hashed = entries.filter(|entry| is_hash_name(&entry.file_name().to_string_lossy()));
    let mut files: Vec<PathBuf> = hashed.map(|entry| entry.path()).collect();
    files.sort();
    Ok(files)
}

/// Reads the certificates that this system trusts.
pub(crate) fn system_certificates() -> Vec<Certificate> {
    rustls_native_certs::load_native_certs().certs.iter().filter_map(|der| Certificate::parse(der)).collect()
}

/// Whether `name` has the format that `openssl rehash` generates, such as `5ad8a5d6.0`.
fn is_hash_name(name: &str) -> bool {
    name.split_once('.').is_some_and(|(hash, number)| {
        hash.len() == 8
            && hash.bytes().all(|byte| byte.is_ascii_hexdigit())
            && !number.is_empty()
            && number.bytes().all(|byte| byte.is_ascii_digit())
    })
}

/// Reads the first private key in a file, which may be encrypted with a password.
pub(crate) fn private_key(
    directive: &'static str,
    path: &str,
    password: &str,
) -> Result<PrivateKeyDer<'static>, TlsError> {
    let unreadable = |reason: String| TlsError::file(directive, path, reason);
    let first = sections(directive, path, |label| label.ends_with("PRIVATE KEY"))?.into_iter().next();
    let section = first.ok_or_else(|| unreadable("it contains no private key".into()))?;
    let (label, der) = (section.tag(), section.contents().to_vec());
    let der = match section.headers().get("DEK-Info") {
        Some(info) => encrypted_keys::traditional(&der, info, password),
        None if label == "ENCRYPTED PRIVATE KEY" => encrypted_keys::pkcs8(&der, password),
        None => Ok(der),
    };
    let der = der.map_err(|error| unreadable(error.to_string()))?;
    PrivateKeyDer::try_from(der).map_err(|_| unreadable(format!("its {label} is damaged, or not supported")))
}

/// File metadata that changes whenever the file is written or replaced. The mtime alone is not enough, because `cp -p`,
/// archives and container images can set it to any value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FileStamp {
    inode: (u64, u64),
    bytes: u64,
    /// The mtime and ctime, each as seconds and nanoseconds.
    times: [(i64, i64); 2],
}

impl FileStamp {
    /// Returns `None` if the file does not exist.
    pub(crate) fn of(path: impl AsRef<Path>) -> Option<FileStamp> {
        let file = fs::metadata(path).ok()?;
        let times = [(file.mtime(), file.mtime_nsec()), (file.ctime(), file.ctime_nsec())];
        Some(FileStamp { inode: (file.dev(), file.ino()), bytes: file.len(), times })
    }

    /// Returns the stamps of the files that [`certificates_in`] reads.
    pub(crate) fn of_dir(path: &str) -> impl Iterator<Item = Option<FileStamp>> {
        hashed_files(path).unwrap_or_default().into_iter().map(FileStamp::of)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_of_hashes_count_in_a_folder() {
        assert!(is_hash_name("5ad8a5d6.0") && is_hash_name("5AD8A5D6.12"));
        assert!(!is_hash_name("ca.crt") && !is_hash_name("5ad8a5d6.") && !is_hash_name("5ad8a5d6.r0"));
    }
}
