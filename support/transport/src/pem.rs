//! Splits a PEM file into sections. As in OpenSSL, text outside the sections is ignored, regardless of its encoding.

use base64ct::{Base64, Encoding};
use thiserror::Error;

/// The data between a line `-----BEGIN label-----` and a line `-----END label-----`.
pub(crate) struct PemSection {
    pub label: String,
    /// The `DEK-Info` header, which describes the encryption of a traditional (pre-PKCS #8) key.
    pub encryption: Option<String>,
    pub der: Vec<u8>,
}

#[derive(Debug, Error)]
pub(crate) enum PemError {
    #[error("the section {0} has no END line")]
    NoEnd(String),
    #[error("the section {0} is not valid Base64")]
    NotBase64(String),
    #[error("it is not a PEM file: it is binary (DER or PKCS #12), or in UTF-16")]
    Binary,
}

/// Returns the sections whose labels satisfy `is_wanted`.
pub(crate) fn sections(file: &[u8], is_wanted: impl Fn(&str) -> bool) -> Result<Vec<PemSection>, PemError> {
    let text = String::from_utf8_lossy(file);
    // Strip a byte order mark from every line, because concatenated files can contain several.
    let mut lines = text.split(['\n', '\r']).map(|line| line.trim_start_matches('\u{feff}').trim_end());
    let mut sections = Vec::new();
    while let Some(line) = lines.next() {
        let label = line.strip_prefix("-----BEGIN ").and_then(|rest| rest.strip_suffix("-----"));
        if let Some(label) = label.filter(|label| is_wanted(label)) {
            sections.push(section(label, &mut lines)?);
        }
    }
    if sections.is_empty() && file.contains(&0) { Err(PemError::Binary) } else { Ok(sections) }
}

fn section<'a>(label: &str, lines: &mut impl Iterator<Item = &'a str>) -> Result<PemSection, PemError> {
    let end = format!("-----END {label}-----");
    let mut encryption = None;
    let mut base64 = String::new();
    for line in lines {
        if line.starts_with(&end) {
            let der = Base64::decode_vec(&base64).map_err(|_| PemError::NotBase64(label.to_owned()))?;
            return Ok(PemSection { label: label.to_owned(), encryption, der });
        }
        match line.split_once(':') {
            Some(("DEK-Info", value)) => encryption = Some(value.trim().to_owned()),
            Some(_) => {}
            None => base64.extend(line.split_ascii_whitespace()),
        }
    }
    Err(PemError::NoEnd(label.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn contents(file: &[u8]) -> Result<Vec<Vec<u8>>, PemError> {
        Ok(sections(file, |label| label == "A")?.into_iter().map(|section| section.der).collect())
    }

    #[test]
    fn only_sections_at_the_beginning_of_a_line_count() {
        let file = b"\xef\xbb\xbf-----BEGIN A-----\r\nYQ==\r\n-----END A-----\r\nM\xfcller\n\
            # -----BEGIN A-----\nYg==\n-----END A-----\n-----BEGIN B-----\n?\n-----END B-----\n\
            -----BEGIN A----- \r Y\tw== \r-----END A-----";
        assert_eq!(contents(file).unwrap(), [b"a", b"c"]);
    }

    #[test]
    fn damage_is_named() {
        assert!(matches!(contents(b"-----BEGIN A-----\nYQ==\n"), Err(PemError::NoEnd(_))));
        assert!(matches!(contents(b"-----BEGIN A-----\n?\n-----END A-----"), Err(PemError::NotBase64(_))));
        assert!(matches!(contents(b"0\x82\x01\x00"), Err(PemError::Binary)));
    }
}
