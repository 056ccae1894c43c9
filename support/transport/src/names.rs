//! Parses OpenSSL's protocol and cipher suite names, for `tls-protocols`, `tls-ciphers` and `tls-ciphersuites`.

use rustls::crypto::ring::cipher_suite as suite;
use rustls::version::{TLS12, TLS13};
use rustls::{SupportedCipherSuite, SupportedProtocolVersion};

/// Parses `tls-protocols`, which defaults to TLS 1.2 and 1.3. Fails if a protocol is unknown or unsupported.
pub(crate) fn protocols(text: &str) -> Result<Vec<&'static SupportedProtocolVersion>, String> {
    const NAMES: &str = "Use a combination of 'TLSv1.2' and 'TLSv1.3'.";
    let mut versions = Vec::new();
    for word in text.split([' ', ',']).filter(|word| !word.is_empty()) {
        let version = match word.to_ascii_lowercase().as_str() {
            "tlsv1.2" => &TLS12,
            "tlsv1.3" => &TLS13,
            "tlsv1" | "tlsv1.1" => return Err(format!("{word} is insecure and not supported. {NAMES}")),
            _ => return Err(format!("Invalid tls-protocols specified. {NAMES}")),
        };
        versions.push(version);
    }
    if versions.is_empty() { Ok(vec![&TLS13, &TLS12]) } else { Ok(versions) }
}

/// A TLS 1.2 cipher suite and its OpenSSL name.
struct NamedCipherSuite {
    name: &'static str,
    /// The cipher list keywords that select this suite. `RSA` and `SHA256` are absent, because in OpenSSL they mean RSA
    /// key exchange and an HMAC, which none of these suites use.
    words: &'static [&'static str],
    suite: SupportedCipherSuite,
}

/// The keywords that select every suite, because all of them are strong ECDHE suites with authenticated encryption.
const ALL: &[&str] = &["ALL", "DEFAULT", "HIGH", "TLSv1.2", "kECDHE", "kEECDH", "ECDHE", "EECDH", "ECDH"];

/// The supported TLS 1.2 suites, in OpenSSL's order of preference.
const CIPHERS: [NamedCipherSuite; 6] = [
    NamedCipherSuite {
        name: "ECDHE-ECDSA-AES256-GCM-SHA384",
        words: &["ECDSA", "aECDSA", "AES", "AES256", "AESGCM", "FIPS"],
        suite: suite::TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384,
    },
    NamedCipherSuite {
        name: "ECDHE-RSA-AES256-GCM-SHA384",
        words: &["aRSA", "AES", "AES256", "AESGCM", "FIPS"],
        suite: suite::TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384,
    },
    NamedCipherSuite {
        name: "ECDHE-ECDSA-CHACHA20-POLY1305",
        words: &["ECDSA", "aECDSA", "CHACHA20"],
        suite: suite::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256,
    },
    NamedCipherSuite {
        name: "ECDHE-RSA-CHACHA20-POLY1305",
        words: &["aRSA", "CHACHA20"],
        suite: suite::TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256,
    },
    NamedCipherSuite {
        name: "ECDHE-ECDSA-AES128-GCM-SHA256",
        words: &["ECDSA", "aECDSA", "AES", "AES128", "AESGCM", "FIPS"],
        suite: suite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,
    },
    NamedCipherSuite {
        name: "ECDHE-RSA-AES128-GCM-SHA256",
        words: &["aRSA", "AES", "AES128", "AESGCM", "FIPS"],
        suite: suite::TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,
    },
];

impl NamedCipherSuite {
    /// Whether a cipher list entry selects this suite. In `ECDHE+AESGCM`, both parts must match.
    fn is_selected_by(&self, word: &str) -> bool {
        let is_name = |part| part == self.name || Some(part) == self.suite.suite().as_str();
        word.split('+').all(|part| is_name(part) || ALL.contains(&part) || self.words.contains(&part))
    }

    fn has_short_key(&self) -> bool {
        self.words.contains(&"AES128")
    }
}

/// Splits a cipher list into entries. `!` and `@` start a new entry even without a preceding separator.
fn words(text: &str) -> Vec<String> {
    let text = text.replace('!', ":!").replace('@', ":@");
    text.split([':', ',', ';', ' ']).filter(|word| !word.is_empty()).map(str::to_owned).collect()
}

/// Returns the minimum security strength, in bits, set by `@SECLEVEL` in a cipher list. Levels below 2 count as 2.
pub(crate) fn least_strength(text: &str) -> usize {
    match words(text).iter().rev().find_map(|word| word.strip_prefix("@SECLEVEL=")) {
        Some("3") => 128,
        Some("4") => 192,
        Some("5") => 256,
        _ => 112,
    }
}

/// Parses `tls-ciphers`, an OpenSSL cipher list: `!X` removes suites permanently, `-X` removes them until they are
/// added again, and `+X` moves them to the end. Unsupported suites are ignored.
pub(crate) fn ciphers(text: &str) -> Vec<SupportedCipherSuite> {
    let text = if text.is_empty() { "DEFAULT" } else { text };
    let mut chosen: Vec<usize> = Vec::new();
    let mut banned: Vec<usize> = Vec::new();
    for word in &words(text) {
        if word == "@STRENGTH" {
            chosen.sort_by_key(|&at| CIPHERS[at].has_short_key());
        }
        let (sign, name) = match word.as_bytes()[0] {
            sign @ (b'!' | b'-' | b'+') => (sign, &word[1..]),
            _ => (b' ', word.as_str()),
        };
        let meant: Vec<usize> = (0..CIPHERS.len()).filter(|&at| CIPHERS[at].is_selected_by(name)).collect();
        let is_chosen = |at: &usize| chosen.contains(at);
        match sign {
            b' ' => {
                let new = meant.into_iter().filter(|at| !is_chosen(at) && !banned.contains(at));
                let new: Vec<usize> = new.collect();
                chosen.extend(new);
            }
            b'+' => {
                let moved: Vec<usize> = meant.into_iter().filter(is_chosen).collect();
                chosen.retain(|at| !moved.contains(at));
                chosen.extend(moved);
            }
            _ => {
                chosen.retain(|at| !meant.contains(at));
                if sign == b'!' {
                    banned.extend(meant);
                }
            }
        }
    }
    let allows_short_keys = least_strength(text) <= 128;
    let ciphers = chosen.into_iter().map(|at| &CIPHERS[at]);
    ciphers.filter(|cipher| allows_short_keys || !cipher.has_short_key()).map(|cipher| cipher.suite).collect()
}

/// Parses `tls-ciphersuites`, a list of TLS 1.3 suites. Unsupported suites are ignored. If none is supported, returns
/// the first name as the error.
pub(crate) fn ciphersuites(text: &str) -> Result<Vec<SupportedCipherSuite>, String> {
    let names = if text.is_empty() {
        "TLS_AES_256_GCM_SHA384:TLS_CHACHA20_POLY1305_SHA256:TLS_AES_128_GCM_SHA256"
    } else {
        text
    };
    let suites = names.split(':').filter(|name| !name.is_empty()).map(|name| match name {
        "TLS_AES_256_GCM_SHA384" => Ok(suite::TLS13_AES_256_GCM_SHA384),
        "TLS_AES_128_GCM_SHA256" => Ok(suite::TLS13_AES_128_GCM_SHA256),
        "TLS_CHACHA20_POLY1305_SHA256" => Ok(suite::TLS13_CHACHA20_POLY1305_SHA256),
        _ => Err(name.to_owned()),
    });
    let supported: Vec<SupportedCipherSuite> = suites.clone().flatten().collect();
    if supported.is_empty() { suites.collect() } else { Ok(supported) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(text: &str) -> Vec<&'static str> {
        let suites = ciphers(text);
        let name = |suite: &SupportedCipherSuite| {
            CIPHERS.iter().find(|cipher| cipher.suite == *suite).expect("in the table").name
        };
        suites.iter().map(name).collect()
    }

    #[test]
    fn cipher_lists_have_the_syntax_of_openssl() {
        assert_eq!(names("").len(), 6);
        assert_eq!(names("DEFAULT:!MEDIUM"), names(""));
        assert_eq!(names("HIGH:!aNULL:!MD5:@STRENGTH"), names(""));
        assert_eq!(names("ECDHE+AESGCM:!ECDSA").len(), 2);
        assert_eq!(names("ECDHE-RSA-AES128-GCM-SHA256:DHE-RSA-AES128-SHA"), ["ECDHE-RSA-AES128-GCM-SHA256"]);
        assert_eq!(names("ALL:-CHACHA20:ECDHE-RSA-CHACHA20-POLY1305").len(), 5);
        assert_eq!(names("ALL:!CHACHA20:ECDHE-RSA-CHACHA20-POLY1305").len(), 4);
        assert_eq!(names("ALL:+AES256")[4..], names("AES256")[..]);
        assert!(ciphers("AES128-SHA256").is_empty());
    }

    #[balas_tests::test]
    fn cipher_lists_select_what_they_select_in_openssl() {
        let words = "ALL HIGH MEDIUM COMPLEMENTOFDEFAULT COMPLEMENTOFALL RSA kRSA aRSA ECDSA aECDSA ECDH ECDHE EECDH \
            kECDHE kEECDH DHE DH AES AES128 AES256 AESGCM AESCCM CHACHA20 SHA SHA1 SHA256 SHA384 TLSv1 TLSv1.2 \
            SSLv3 FIPS aNULL eNULL PSK CBC ECDHE+aRSA ECDHE+RSA EECDH+AESGCM";
        let lists = words.split(' ').map(|word| format!("AES256-SHA:ALL!{word}:+AES256"));
        let others =
            ["DEFAULT@SECLEVEL=2", "AES128;AES256", "AES128:CHACHA20:AES256:@STRENGTH", "ALL:@SECLEVEL=4"];
        for list in lists.chain(others.map(str::to_owned)) {
            let output = balas_tests::missing::tool("openssl").args(["ciphers", "-s", &list]).output();
            let output = String::from_utf8(output.expect("openssl is installed").stdout).expect("ASCII");
            let is_ours = |name: &&str| CIPHERS.iter().any(|cipher| cipher.name == *name);
            assert_eq!(names(&list), output.trim().split(':').filter(is_ours).collect::<Vec<_>>(), "{list}");
        }
    }

    #[test]
    fn old_protocols_are_refused() {
        assert_eq!(protocols("").map(|all| all.len()), Ok(2));
        assert_eq!(protocols("tlsv1.3").map(|all| all.len()), Ok(1));
        assert!(protocols("TLSv1.1 TLSv1.2").is_err_and(|reason| reason.contains("TLSv1.1 is insecure")));
        assert!(protocols("SSLv3").is_err());
    }

    #[test]
    fn unknown_suites_of_tls_1_3_are_named() {
        assert_eq!(ciphersuites("TLS_AES_128_CCM_SHA256:TLS_AES_128_GCM_SHA256").map(|all| all.len()), Ok(1));
        assert_eq!(ciphersuites("TLS_AES_128_CCM_SHA256").err().as_deref(), Some("TLS_AES_128_CCM_SHA256"));
    }
}
