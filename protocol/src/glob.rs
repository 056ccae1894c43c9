//! Glob-style patterns, for KEYS, SCAN, PSUBSCRIBE, CONFIG GET and ACL rules.
//!
//! | pattern | matches |
//! |---|---|
//! | `*` | zero or more bytes |
//! | `?` | one byte |
//! | `[abc]`, `[a-z]`, `[^a]` | one byte that is in the class, or not in it |
//! | `\x` | the character `x`, even if it is a special one |
//!
//! A class without `]` ends at the end of the pattern. A `\` at the end of the pattern matches a `\`.

/// Maximum number of `*` wildcards to process before reporting no match. This mirrors a limit in Redis, which recurses
/// once per `*`.
const STARS_MAX: usize = 1000;

/// Returns whether all of `text` matches `pattern`. Runs in `O(pattern.len() * text.len())` time.
#[inline]
pub fn matches(mut pattern: &[u8], mut text: &[u8]) -> bool {
    // Fast path: most patterns start with a literal prefix, which rejects most inputs.
    while let [byte, rest @ ..] = pattern
        && !matches!(byte, b'*' | b'?' | b'[' | b'\\')
    {
        if text.first() != Some(byte) {
            return false;
        }
        pattern = rest;
        text = &text[1..];
    }
    matches_with(pattern, text, false)
}

/// Like [`matches()`], but ignores the case of ASCII letters.
pub fn matches_any_case(pattern: &[u8], text: &[u8]) -> bool {
    matches_with(pattern, text, true)
}

fn matches_with(pattern: &[u8], text: &[u8], any_case: bool) -> bool {
    let (mut p, mut t) = (0, 0);
    // The backtracking point: the pattern position after the last star, and the end of the text that this star matches.
    // Only the last star needs retrying, because the part between two stars can always take its earliest match.
    let mut star: Option<(usize, usize)> = None;
    let mut stars = 0;
    while t < text.len() {
        if pattern.get(p) == Some(&b'*') {
            p += pattern[p..].iter().take_while(|&&b| b == b'*').count();
            if p == pattern.len() {
                return true;
            }
            star = Some((p, t));
            stars += 1;
            if stars > STARS_MAX {
                return false;
            }
            continue;
        }
        match match_byte(&pattern[p..], text[t], any_case) {
            Some(len) => {
                p += len;
                t += 1;
            }
            None => match &mut star {
                Some((after_star, star_end)) => {
                    *star_end += 1;
                    let next = pattern[*after_star];
                    if !any_case && !matches!(next, b'?' | b'[' | b'\\') {
                        *star_end += text[*star_end..].iter().take_while(|&&byte| byte != next).count();
                    }
                    p = *after_star;
                    t = *star_end;
                }
                None => return false,
            },
        }
    }
    pattern[p..].iter().all(|&b| b == b'*')
}

/// Matches one byte against the first element of `pattern`, which must not be `*`. On a match, returns the element's
/// length in the pattern.
fn match_byte(pattern: &[u8], byte: u8, any_case: bool) -> Option<usize> {
    let fold = |b: u8| if any_case { b.to_ascii_lowercase() } else { b };
    let (fits, len) = match pattern {
        [] => return None,
        [b'?', ..] => (true, 1),
        [b'[', class @ ..] => {
            let (fits, len) = in_class(class, fold(byte), fold);
            (fits, 1 + len)
        }
        [b'\\', literal, ..] => (fold(*literal) == fold(byte), 2),
        [literal, ..] => (fold(*literal) == fold(byte), 1),
    };
    fits.then_some(len)
}

/// Returns whether `byte` matches a character class, and the length of that class. `class` starts just after the `[`.
fn in_class(class: &[u8], byte: u8, fold: impl Fn(u8) -> u8) -> (bool, usize) {
    let negated = class.first() == Some(&b'^');
    let mut at = usize::from(negated);
    let mut found = false;
    loop {
        match &class[at.min(class.len())..] {
            [] => return (found != negated, class.len()),
            [b']', ..] => return (found != negated, at + 1),
            [b'\\', literal, ..] => {
                found |= fold(*literal) == byte;
                at += 2;
            }
            [low, b'-', high, ..] => {
                let (low, high) = (fold(*low).min(fold(*high)), fold(*low).max(fold(*high)));
                found |= (low..=high).contains(&byte);
                at += 3;
            }
            [literal, ..] => {
                found |= fold(*literal) == byte;
                at += 1;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_as_documented() {
        for (pattern, yes, no) in [
            ("", &[""][..], &["a"][..]),
            ("*", &["", "a", "abc"], &[]),
            ("a*b*c", &["abc", "aXbYc", "abbc", "abcbc"], &["ab", "acb", "abcd"]),
            ("a?c", &["abc"], &["ac", "abbc"]),
            ("[abc]x", &["ax", "cx"], &["x", "dx"]),
            ("[^a]", &["b"], &["a", ""]),
            ("[a-c]", &["a", "b", "c"], &["d", "-"]),
            ("[c-a]", &["a", "b", "c"], &["d"]),
            ("[]", &[], &["]", "a"]),
            ("[^]", &["]", "a"], &[""]),
            ("[\\]]", &["]"], &["\\"]),
            ("\\*", &["*"], &["a"]),
            ("a\\", &["a\\"], &["a"]),
            ("[ab", &["a", "b"], &["c", "ab"]),
            ("**a**", &["a", "bab"], &["b"]),
            ("h[ae]llo*", &["hello", "hallo world"], &["hillo"]),
        ] {
            for text in yes {
                assert!(matches(pattern.as_bytes(), text.as_bytes()), "{pattern} {text}");
            }
            for text in no {
                assert!(!matches(pattern.as_bytes(), text.as_bytes()), "{pattern} {text}");
            }
        }
        assert!(matches_any_case(b"HeL[K-M]O", b"hello"));
        assert!(!matches(b"HELLO", b"hello"));
    }

    #[test]
    fn many_stars_do_not_need_exponential_time() {
        let pattern = b"a*".repeat(200);
        assert!(!matches(&[&pattern[..], b"b"].concat(), &b"a".repeat(5000)));
        assert!(matches(&b"*?".repeat(STARS_MAX), &b"a".repeat(5000)));
        assert!(!matches(&b"*?".repeat(STARS_MAX + 1), &b"a".repeat(5000)));
    }
}
