//! Keeps the passwords in URLs out of error messages.
//!
//! An error can quote any argument, and a URL can be malformed or misplaced. The program therefore records the secret
//! parts of all arguments once, and each tool filters its stderr output through [`hide`].

use crate::text::printable;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

/// The secret substrings of the arguments, each with its replacement.
static SECRETS: OnceLock<Vec<(String, &str)>> = OnceLock::new();

pub fn note(args: impl IntoIterator<Item = String>) {
    SECRETS.get_or_init(|| args.into_iter().flat_map(|arg| secrets_of(&arg)).collect());
}

pub fn hide(text: impl ToString) -> String {
    hide_in(text.to_string(), SECRETS.get().map_or(&[], Vec::as_slice))
}

fn hide_in(text: String, secrets: &[(String, &str)]) -> String {
    secrets.iter().fold(text, |text, (secret, shown)| {
        // A message may also quote an argument in escaped form, or as a path with double slashes collapsed, so redact
        // those forms too.
        let forms =
            [secret.clone(), printable(secret), PathBuf::from_iter(Path::new(secret)).display().to_string()];
        forms.iter().fold(text, |text, form| text.replace(form, shown))
    })
}

/// Returns the secrets in `arg` and their replacements. Each includes its delimiters, so that a short password does not
/// redact unrelated text.
fn secrets_of(arg: &str) -> Vec<(String, &'static str)> {
    let Some(start) = [arg.find(':'), arg.find("//")].into_iter().flatten().min() else { return Vec::new() };
    let rest = &arg[start..];
    let mut secrets = Vec::new();
    let is_url = rest.starts_with("://");
    // The `@` in `HOST:PORT@BUS-PORT` does not indicate credentials.
    let has_only_ports = rest.bytes().all(|byte| byte.is_ascii_digit() || b":@".contains(&byte));
    let query = rest.find('?').filter(|at| is_url && rest[*at..].contains('='));
    match rest.rfind('@') {
        Some(end) if query.is_some_and(|at| at < end) => return vec![(rest.to_owned(), "://***")],
        Some(end) if !has_only_ports => {
            secrets.push((rest[..=end].to_owned(), if is_url { "://***@" } else { ":***@" }))
        }
        // Redact everything after the scheme: without an `@`, the credentials cannot be distinguished from the host.
        None if is_url && has_colon_without_port(&rest[3..query.unwrap_or(rest.len())]) => {
            return vec![(rest.to_owned(), "://***")];
        }
        _ => {}
    }
    secrets.extend(query.map(|at| (rest[at..].to_owned(), "?***")));
    secrets
}

/// Whether the text after the host's colon is something other than `PORT` or `PORT/DATABASE`.
fn has_colon_without_port(place: &str) -> bool {
    let after_ipv6 =
        place.strip_prefix('[').and_then(|rest| rest.split_once(']')).map_or(place, |(_, rest)| rest);
    after_ipv6
        .split_once(':')
        .is_some_and(|(_, rest)| rest.split_terminator('/').any(|number| number.parse::<u16>().is_err()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_secret_parts_are_hidden() {
        for (arg, shown) in [
            ("redis://ada:a b@c/@host:x", "redis://***@host:x"),
            ("--uri=redis://a@host?password=b", "--uri=redis://***@host?***"),
            ("redis://host?password=a@b", "redis://***"),
            ("redis://ada:secret", "redis://***"),
            ("ada:secret@host:1", "ada:***@host:1"),
            ("redis://host:1/2", "redis://host:1/2"),
            ("host:7000@17000", "host:7000@17000"),
        ] {
            assert_eq!(hide_in(format!("bad '{arg}'"), &secrets_of(arg)), format!("bad '{shown}'"));
        }
    }
}
