//! Splits a PEM file into sections. As in OpenSSL, text outside the sections is ignored, regardless of its encoding.

use ::pem::Pem;
use thiserror::Error;

#[derive(Debug, Error)]
pub(crate) enum PemError {
    #[error("the section {0} has no END line")]
    NoEnd(String),
    #[error("the section {0} is damaged: {1}")]
    Damaged(String, ::pem::PemError),
    #[error("it is not a PEM file: it is binary (DER or PKCS #12), or in UTF-16")]
    Binary,
}

/// Returns the sections whose labels satisfy `is_wanted`.
///
/// `pem::parse_many` would also trust a certificate whose BEGIN line is commented out, and drop a truncated one silently.
pub(crate) fn sections(file: &[u8], is_wanted: impl Fn(&str) -> bool) -> Result<Vec<Pem>, PemError> {
    // Concatenated files can contain several byte order marks.
    let text = format!("\n{}", String::from_utf8_lossy(file)).replace(['\r', '\u{feff}'], "");
    let mut sections = Vec::new();
    for rest in text.split("\n-----BEGIN ").skip(1) {
        let Some((label, _)) = rest.split_once("-----").filter(|(label, _)| is_wanted(label)) else {
            continue;
        };
        sections.push(::pem::parse(format!("-----BEGIN {rest}")).map_err(|error| match error {
            ::pem::PemError::MalformedFraming => PemError::NoEnd(label.to_owned()),
            error => PemError::Damaged(label.to_owned(), error),
        })?);
    }
    if sections.is_empty() && file.contains(&0) { Err(PemError::Binary) } else { Ok(sections) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn contents(file: &[u8]) -> Result<Vec<Vec<u8>>, PemError> {
        Ok(sections(file, |label| label == "A")?.into_iter().map(Pem::into_contents).collect())
    }

    #[test]
    fn only_sections_at_the_beginning_of_a_line_count() {
        let file = b"\xef\xbb\xbf-----BEGIN A-----\r\nYQ==\r\n-----END A-----\r\nM\xfcller\n\
            # -----BEGIN A-----\nYg==\n-----END A-----\n-----BEGIN B-----\n?\n-----END B-----\n\
            -----BEGIN A----- \n Y\tw== \n-----END A-----";
        assert_eq!(contents(file).unwrap(), [b"a", b"c"]);
    }

    #[test]
    fn damage_is_named() {
        assert!(matches!(contents(b"-----BEGIN A-----\nYQ==\n"), Err(PemError::NoEnd(_))));
        assert!(matches!(contents(b"-----BEGIN A-----\n?\n-----END A-----"), Err(PemError::Damaged(..))));
        assert!(matches!(contents(b"0\x82\x01\x00"), Err(PemError::Binary)));
    }
}
