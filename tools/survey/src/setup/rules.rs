//! Helpers for the ACL rules of users and roles, stored as space-separated words.

use super::{CommandArgv, SettingsByName, command, digest};
use client::{Value, printable};

pub const DEFAULT_USER: &[u8] = b"default";

/// The credentials that a client sends with AUTH.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Credentials {
    /// The username. Empty for the password-only form of AUTH.
    pub name: Vec<u8>,
    /// The password hash, as an ACL [rule](password_rule). `None` if there is no password, in which case AUTH is not
    /// sent.
    pub hash: Option<Vec<u8>>,
}

impl Credentials {
    pub fn new(name: &[u8], password: &[u8]) -> Credentials {
        Credentials { name: name.to_vec(), hash: (!password.is_empty()).then(|| password_rule(password)) }
    }

    pub fn user(&self) -> &[u8] {
        if self.name.is_empty() || self.hash.is_none() { DEFAULT_USER } else { &self.name }
    }

    /// Whether these credentials would authenticate as a user with the given ACL `rules`.
    pub fn fit(&self, rules: Option<&[u8]>) -> bool {
        let has = |rule: &[u8]| has(rules.unwrap_or_default(), rule);
        has(b"on")
            && match &self.hash {
                // A `nopass` user accepts any password, but only with an explicit username: password-only AUTH is an
                // error.
                Some(hash) => has(hash) || has(b"nopass") && !self.name.is_empty(),
                None => has(b"nopass"),
            }
    }
}

/// Returns the rule that adds a password by its hash.
pub fn password_rule(password: &[u8]) -> Vec<u8> {
    [b"#", &*digest(password)].concat()
}

pub fn words(rules: &[u8]) -> impl Iterator<Item = &[u8]> {
    rules.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty())
}

pub fn has(rules: &[u8], rule: &[u8]) -> bool {
    words(rules).any(|word| word == rule)
}

pub fn is_password(rule: &[u8]) -> bool {
    rule.starts_with(b"#") || rule == b"nopass"
}

pub fn passwords(rules: &[u8]) -> Vec<&[u8]> {
    words(rules).filter(|rule| is_password(rule)).collect()
}

pub fn permissions(rules: &[u8]) -> Vec<u8> {
    Vec::from_iter(words(rules).filter(|rule| !is_password(rule))).join(&b' ')
}

/// Formats the rules for display, replacing the password hashes with a count.
pub fn shown(rules: &[u8]) -> String {
    let passwords = match passwords(rules)[..] {
        [b"nopass"] => "nopass".to_owned(),
        [_] => "1 password".to_owned(),
        ref all => format!("{} passwords", all.len()),
    };
    format!("{} ({passwords})", printable(permissions(rules)))
}

/// Returns the command that gives a user exactly these rules.
pub fn replace_user(name: &[u8], rules: &[u8]) -> CommandArgv {
    [command(&[&"ACL", &"SETUSER", &name, &"reset"]), words(rules).map(Vec::from).collect()].concat()
}

/// Returns the command that gives a role exactly these rules. A role does not accept `reset`.
pub fn replace_role(name: &[u8], rules: &[u8]) -> CommandArgv {
    let rules = words(b"clearselectors resetkeys resetchannels alldbs -@all").chain(words(rules));
    [command(&[&"ACL", &"SETROLE", &name]), rules.map(Vec::from).collect()].concat()
}

/// Returns the names of the roles that a user's rules refer to.
pub fn roles(rules: &[u8]) -> impl Iterator<Item = &[u8]> {
    words(rules)
        .filter_map(|rule| rule.strip_prefix(b"role="))
        .flat_map(|list| list.split(|&byte| byte == b','))
}

/// Parses the entries of an ACL LIST reply that start with `keyword`, which is `user` or `role`.
pub fn parse_list(list: &Value, keyword: &str) -> SettingsByName {
    let entry = |line: &Value| {
        let mut parts = line.bytes()?.splitn(3, |&byte| byte == b' ');
        parts.next().filter(|first| *first == keyword.as_bytes())?;
        Some((parts.next()?.to_vec(), canonical(parts.next().unwrap_or_default())))
    };
    list.items().iter().filter_map(entry).collect()
}

/// Normalizes rules: drops defaults that only some servers list, and sorts adjacent rules whose order does not matter.
fn canonical(rules: &[u8]) -> Vec<u8> {
    let all = Vec::from_iter(words(rules));
    // Find the end of each parenthesized selector. A trailing `)` is not enough, because a key pattern can end in `)`
    // too. ACL LIST always ends a selector with a command rule, which cannot itself contain `)`, so look for that
    // combination.
    let ends_selector = |word: &[u8]| matches!(word, [b'+' | b'-', .., b')']);
    let parts = all.chunk_by(|last, next| !ends_selector(last) && !next.starts_with(b"(")).map(|part| {
        match &part.join(&b' ')[..] {
            [b'(', selector @ .., b')'] => [b"(", &*sorted(selector), b")"].concat(),
            others => sorted(others),
        }
    });
    Vec::from_iter(parts).join(&b' ')
}

fn sorted(rules: &[u8]) -> Vec<u8> {
    let mut all =
        Vec::from_iter(words(rules).filter(|word| !matches!(*word, b"sanitize-payload" | b"alldbs")));
    let kind = |word: &[u8]| match word {
        b"+@all" | b"-@all" => None,
        [b'%', ..] => Some(b'~'),
        _ => Some(word[0]).filter(|first| b"#~&+-".contains(first)),
    };
    all.chunk_by_mut(|a, b| kind(a).is_some() && kind(a) == kind(b)).for_each(<[_]>::sort_unstable);
    all.join(&b' ')
}

#[cfg(test)]
mod tests {
    use super::canonical;

    #[test]
    fn only_the_order_that_has_an_effect_is_a_difference() {
        let rules = b"on sanitize-payload #2 #1 ~b %R~a alldbs -@all +set +get (~d ~c) alldbs -@all +ttl +del) role=r";
        assert_eq!(canonical(rules), b"on #1 #2 %R~a ~b -@all +get +set (~c) ~d -@all +del +ttl) role=r");
        assert_ne!(canonical(b"-@all +@read -get"), canonical(b"-@all -get +@read"));
    }
}
