//! Redacts passwords from configuration errors and from the process's command line.

use acl::redacted_rules;
use config::text_file::{begins_comment, is_false_space};
use config::{PARAMS, bytes_of, quoted, row_of, text_of};
use protocol::quoting::split_quoted;

const REDACTED: &str = "(redacted)";

/// Whether a directive's values are passwords. Unknown names that resemble a password directive count too, so that a
/// typo does not reveal a password.
pub(super) fn is_secret(name: &str) -> bool {
    const PARTS: [&str; 3] = ["pas", "auth", "secret"];
    match row_of(name) {
        Some(row) => PARAMS[row].flags.sensitive,
        None => PARTS.iter().any(|part| name.to_ascii_lowercase().contains(part)),
    }
}

/// Returns a configuration line with its passwords redacted, for use in error messages.
pub(super) fn line(line: &[u8]) -> String {
    let line = text_of(line).replace(|c| is_false_space(c) || c == '\x0b', " ");
    let line = &*bytes_of(&line);
    let shown = String::from_utf8_lossy(line).into_owned();
    let Some(name) = shown.split_ascii_whitespace().next() else { return shown };
    if row_of(shown.trim()).is_some() {
        return shown;
    }
    let has_rules = name.eq_ignore_ascii_case("user") || name.eq_ignore_ascii_case("role");
    // Check every word of a `sentinel` line: in `sentinel auth-pass …`, it is the second word that indicates a
    // password.
    let is_sentinel = name.eq_ignore_ascii_case("sentinel");
    if is_secret(name) || is_sentinel && shown.split_ascii_whitespace().any(is_secret) {
        // Truncate the name at the first separator: in a malformed line such as `requirepass=x`, the first word
        // contains the password.
        return format!("{} {REDACTED}", name.split(['=', ':', ',', ';']).next().unwrap_or_default());
    }
    if !has_rules {
        // Omit a trailing comment, or a password directive joined to this line by mistake. Either can contain a
        // password.
        let words: Vec<&str> = shown.split_ascii_whitespace().collect();
        let hides_rest = |word: &&str| begins_comment(word) || row_of(word).is_some() && is_secret(word);
        return match words.iter().position(hides_rest) {
            Some(at) if begins_comment(words[at]) => format!("{} # ...", words[..at].join(" ")),
            Some(at) => format!("{} {REDACTED}", words[..at].join(" ")),
            None => shown,
        };
    }
    let Some(words) = split_quoted(line) else { return format!("{name} {REDACTED}") };
    let words: Vec<&[u8]> = words.as_argv().iter().collect();
    let (user, rules) = words.split_at(words.len().min(2));
    let user = user.iter().map(|word| quoted(&text_of(word), false));
    let rules = redacted_rules(rules).into_iter().map(|rule| String::from_utf8_lossy(&rule).into_owned());
    user.chain(rules).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_passwords_are_hidden() {
        commands::register();
        for (given, shown) in [
            ("port 1 2", "port 1 2"),
            ("requirepass a b", "requirepass (redacted)"),
            ("RequirePas a", "RequirePas (redacted)"),
            ("requirepass=a", "requirepass (redacted)"),
            ("requirepass\u{a0}a", "requirepass (redacted)"),
            ("port 1 # the password is a", "port 1 # ..."),
            ("port 1 requirepass a", "port 1 (redacted)"),
            ("user\u{a0}alice on\u{a0}>pass", "user alice on (redacted)"),
            ("masterauth \"a", "masterauth (redacted)"),
            ("tls-key-file-pass a b", "tls-key-file-pass (redacted)"),
            ("sentinel auth-pass mymaster a \"", "sentinel (redacted)"),
            ("user alice on >pass ~a +get", "user alice on (redacted) ~a +get"),
            ("user alice on \">pass word\" &c", "user alice on (redacted) &c"),
            ("user alice on forgotten (~a +get) (>a)", "user alice on (redacted) (~a +get) (redacted)"),
            ("user alice on \">pass", "user (redacted)"),
        ] {
            assert_eq!(line(given.as_bytes()), shown, "{given}");
        }
    }
}
