//! Splits the names of keys into segments, and replaces their variable parts with `*`.

/// The maximum number of segments. The rest of a name becomes `*`.
const SEGMENTS_MAX: usize = 8;
/// Segments longer than this are reduced to their first word.
const SEGMENT_BYTES_MAX: usize = 100;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct KeyNameSegment {
    pub text: Vec<u8>,
    /// The separator that follows this segment, or `None` for the last segment.
    pub separator: Option<u8>,
}

impl KeyNameSegment {
    /// Returns a wildcard that matches the rest of a name.
    pub(super) fn rest() -> KeyNameSegment {
        KeyNameSegment { text: b"*".to_vec(), separator: None }
    }

    fn with_star(&self, head: &[u8], tail: &[u8]) -> KeyNameSegment {
        KeyNameSegment { text: [head, b"*", tail].concat(), separator: self.separator }
    }

    /// Replaces the ID, from the first to the last word containing a digit, with `*`: `job-7f3a-01.log` becomes
    /// `job-*.log`. A numbered word keeps its letters: `user42` becomes `user*`.
    pub(super) fn without_id(&self) -> KeyNameSegment {
        let text = &self.text[..];
        let (Some(first), Some(last)) =
            (text.iter().position(u8::is_ascii_digit), text.iter().rposition(u8::is_ascii_digit))
        else {
            return self.clone();
        };
        let word_end = |at: usize| at + text[at..].iter().take_while(|b| b.is_ascii_alphanumeric()).count();
        let start = first - text[..first].iter().rev().take_while(|b| b.is_ascii_alphabetic()).count();
        let is_numbered_word = text[first..word_end(first)].iter().all(u8::is_ascii_digit)
            && !text[start..first].iter().all(u8::is_ascii_hexdigit);
        self.with_star(&text[..if is_numbered_word { first } else { start }], &text[word_end(last)..])
    }

    /// Keeps only the first of several words: `session_qwerty` gives `session_*`.
    pub(super) fn first_word(&self) -> KeyNameSegment {
        let ends_word = |pair: &[u8]| pair[0].is_ascii_alphanumeric() && b"_-.#= ".contains(&pair[1]);
        let end = self.text.windows(2).take(SEGMENT_BYTES_MAX).position(ends_word);
        self.with_star(&self.text[..end.map_or(0, |at| at + 2)], b"")
    }

    pub(super) fn any(&self) -> KeyNameSegment {
        self.with_star(b"", b"")
    }
}

/// Splits a key name into segments. IDs in the last segment are replaced, or every key would become its own prefix.
pub(super) fn segments<'n>(
    name: &'n [u8],
    separators: &'n [u8],
) -> impl Iterator<Item = KeyNameSegment> + 'n {
    let mut end = 0;
    name.splitn(SEGMENTS_MAX + 1, |byte| separators.contains(byte)).enumerate().map(move |(depth, text)| {
        end += text.len() + 1;
        let kept = &text[..text.len().min(SEGMENT_BYTES_MAX)];
        let segment = KeyNameSegment { text: kept.to_vec(), separator: name.get(end - 1).copied() };
        match segment.separator {
            _ if depth == SEGMENTS_MAX => KeyNameSegment::rest(),
            _ if kept.len() < text.len() => segment.first_word(),
            Some(_) => segment,
            None => segment.without_id(),
        }
    })
}
