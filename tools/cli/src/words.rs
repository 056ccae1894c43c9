//! Helpers for splitting, matching and parsing the words of a command.

use protocol::quoting::split_quoted;

/// Splits a line into words and unquotes them. Returns `None` if the quoting is invalid.
pub(crate) fn split(line: &[u8]) -> Option<Vec<Vec<u8>>> {
    Some(split_quoted(line)?.as_argv().iter().map(<[u8]>::to_vec).collect())
}

/// Unquotes `text`. Returns `None` unless it is exactly one valid word.
pub(crate) fn unquote(text: &[u8]) -> Option<Vec<u8>> {
    let [word] = split(text)?.try_into().ok()?;
    Some(word)
}

/// Whether `word` is one of `names`, ignoring case.
pub(crate) fn is_any(word: &[u8], names: &[&str]) -> bool {
    names.iter().any(|name| word.eq_ignore_ascii_case(name.as_bytes()))
}

/// Whether `command` starts with the words in `name`, such as "client list", ignoring case.
pub(crate) fn starts_with(command: &[Vec<u8>], name: &str) -> bool {
    let mut words = command.iter();
    name.split(' ').all(|part| words.next().is_some_and(|word| is_any(word, &[part])))
}

/// Parses the number at the start of `text` and ignores what follows it, as C's `atoi` and `atof` do.
pub(crate) fn leading_number<T: std::str::FromStr>(text: &[u8]) -> Option<T> {
    const LEN_MAX: usize = 64;
    let text = text.trim_ascii_start();
    let has_digit = |start: &&[u8]| start.iter().any(u8::is_ascii_digit);
    // Never end the prefix just before a digit, so that a number too large for `T` is rejected rather than truncated.
    let ends =
        (1..=text.len().min(LEN_MAX)).rev().filter(|&end| !text.get(end).is_some_and(u8::is_ascii_digit));
    ends.map(|end| &text[..end]).filter(has_digit).find_map(|start| str::from_utf8(start).ok()?.parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_ends_at_the_first_other_character() {
        assert_eq!(leading_number(b" 6379\r"), Some(6379));
        assert_eq!(leading_number(b"-1x"), Some(-1));
        assert_eq!(leading_number(b"0.5s"), Some(0.5));
        assert_eq!(leading_number::<u16>(b"65536"), None);
        assert_eq!(leading_number::<f64>(b"nan"), None);
        assert_eq!(leading_number::<i64>(b"x1"), None);
    }
}
