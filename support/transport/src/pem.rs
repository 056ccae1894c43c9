//! Splits a PEM file into sections. As in OpenSSL, text outside the sections is ignored, regardless of its encoding.

use ::pem::Pem;
use thiserror::Error;

#[derive(Debug, Error)]
pub(crate) enum PemError {
    #[error("the section {0} has no END line")]
    NoEnd(String),
    /// Omits the error of `pem`, which can quote a line of a private key.
    #[error("the section {0} is not valid Base64")]
    Damaged(String),
    #[error("it is not a PEM file: it is binary (DER or PKCS #12), or in UTF-16")]
    Binary,
}

/// Returns the sections whose labels satisfy `is_wanted`.
///
/// `pem::parse_many` would also trust a certificate whose BEGIN line is commented out, and drop a truncated one silently.
pub(crate) fn sections(file: &[u8], is_wanted: impl Fn(&str) -> bool) -> Result<Vec<Pem>, PemError> {
    // `pem` takes a blank line, and only that, for the end of the headers. Concatenated files can contain several byte
    // order marks.
    let text = String::from_utf8_lossy(file).replace('\u{feff}', "");
    let lines = text.split(['\n', '\r']).map(str::trim_end).filter(|line| !line.is_empty());
    let end_of = |line: &str| if line.starts_with("DEK-Info:") { "\n" } else { "" };
    let text = String::from_iter(lines.flat_map(|line| ["\n", line, end_of(line)]));
    let mut sections = Vec::new();
    for rest in text.split("\n-----BEGIN ").skip(1) {
        let Some((label, _)) = rest.split_once("-----").filter(|(label, _)| is_wanted(label)) else {
            continue;
        };
        sections.push(::pem::parse(format!("-----BEGIN {rest}")).map_err(|error| match error {
            ::pem::PemError::MalformedFraming => PemError::NoEnd(label.to_owned()),
            _ => PemError::Damaged(label.to_owned()),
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
    fn blank_lines_and_trailing_spaces_are_ignored() {
        assert_eq!(contents(b"-----BEGIN A-----\n\nYW\n\nJj\n\n-----END A-----").unwrap(), [b"abc"]);
        for blank in ["\n", " \n", ""] {
            let file =
                format!("-----BEGIN A-----\rProc-Type: 4 \nDEK-Info: x,1 \n{blank}YQ==\n-----END A-----");
            let section = sections(file.as_bytes(), |_| true).unwrap().remove(0);
            assert_eq!((section.headers().get("DEK-Info"), section.contents()), (Some("x,1"), &b"a"[..]));
        }
    }

    #[test]
    fn an_error_quotes_nothing_of_a_key() {
        let error = contents(b"-----BEGIN A-----\nc2VjcmV0\nDEK-Info: x\nYQ==\n-----END A-----").unwrap_err();
        assert_eq!(error.to_string(), "the section A is not valid Base64");
    }

    #[test]
    fn damage_is_named() {
        assert!(matches!(contents(b"-----BEGIN A-----\nYQ==\n"), Err(PemError::NoEnd(_))));
        assert!(matches!(contents(b"-----BEGIN A-----\n?\n-----END A-----"), Err(PemError::Damaged(..))));
        assert!(matches!(contents(b"0\x82\x01\x00"), Err(PemError::Binary)));
    }
}
