//! The arguments of a command, and the hint that shows which of them can follow the words typed so far.

use crate::words::leading_number;

pub(super) struct ArgumentSpec {
    /// The placeholder for the value, such as `seconds`.
    pub name: String,
    /// The keyword before the value, such as `EX`.
    pub token: Option<String>,
    pub kind: ArgumentKind,
    pub is_optional: bool,
    pub is_multiple: bool,
    /// Whether `token` is repeated before each value.
    pub repeats_token: bool,
}

pub(super) enum ArgumentKind {
    Text,
    Integer,
    Double,
    /// A keyword without a value.
    Token,
    OneOf(Vec<ArgumentSpec>),
    Block(Vec<ArgumentSpec>),
}

/// The result of matching arguments against the leading words of a line.
struct SyntaxMatch {
    words: usize,
    /// The syntax of the part of these arguments that can still be typed. Empty if they are complete.
    hint: String,
}

/// Returns the syntax of the arguments that can follow `words`, or an empty string if `words` do not match `arguments`.
pub(super) fn hint(arguments: &[ArgumentSpec], words: &[Vec<u8>]) -> String {
    let found = match_sequence(arguments, words).filter(|found| found.words == words.len());
    found.map(|found| found.hint).unwrap_or_default()
}

fn match_sequence(arguments: &[ArgumentSpec], words: &[Vec<u8>]) -> Option<SyntaxMatch> {
    let mut used = 0;
    let mut hints = Vec::new();
    for group in arguments.chunk_by(|a, b| a.is_optional && b.is_optional) {
        let rest = &words[used..];
        let found = match group {
            [required] if !required.is_optional && rest.is_empty() => {
                SyntaxMatch { words: 0, hint: required.syntax() }
            }
            [required] if !required.is_optional => required.match_all(rest)?,
            options => match_options(options, rest),
        };
        used += found.words;
        // Once a later word has been typed, this group no longer contributes to the hint.
        if used == words.len() {
            hints.push(found.hint);
        }
    }
    Some(SyntaxMatch { words: used, hint: join(hints, " ") })
}

/// Matches consecutive optional arguments, which may be typed in any order.
fn match_options(options: &[ArgumentSpec], words: &[Vec<u8>]) -> SyntaxMatch {
    let mut unused: Vec<&ArgumentSpec> = options.iter().collect();
    let mut last = SyntaxMatch { words: 0, hint: String::new() };
    while let Some((index, found)) = unused
        .iter()
        .enumerate()
        .find_map(|(index, option)| Some((index, option.match_all(&words[last.words..])?)))
    {
        unused.remove(index);
        last = SyntaxMatch { words: last.words + found.words, hint: found.hint };
    }
    let hints = [last.hint].into_iter().chain(unused.into_iter().map(ArgumentSpec::syntax));
    SyntaxMatch { words: last.words, hint: join(hints, " ") }
}

impl ArgumentSpec {
    /// Matches this argument and its repetitions. A successful match consumes at least one word.
    fn match_all(&self, words: &[Vec<u8>]) -> Option<SyntaxMatch> {
        let mut found = self.match_once(words)?;
        if !self.is_multiple {
            return Some(found);
        }
        while found.hint.is_empty() {
            let rest = &words[found.words..];
            let next = if self.repeats_token { self.match_once(rest) } else { self.match_value(rest) };
            let Some(next) = next else { break };
            found = SyntaxMatch { words: found.words + next.words, hint: next.hint };
        }
        // Keep the closing bracket of a partly typed optional list, to match redis-cli.
        let end = if self.is_optional { "]" } else { "" };
        Some(SyntaxMatch { words: found.words, hint: join([found.hint, self.repetition()], " ") + end })
    }

    fn match_once(&self, words: &[Vec<u8>]) -> Option<SyntaxMatch> {
        let Some(token) = &self.token else { return self.match_value(words) };
        let (first, rest) = words.split_first()?;
        if !first.eq_ignore_ascii_case(token.as_bytes()) {
            return None;
        }
        if rest.is_empty() || matches!(self.kind, ArgumentKind::Token) {
            return Some(SyntaxMatch { words: 1, hint: self.value_syntax() });
        }
        self.match_value(rest).map(|found| SyntaxMatch { words: found.words + 1, hint: found.hint })
    }

    fn match_value(&self, words: &[Vec<u8>]) -> Option<SyntaxMatch> {
        let word = words.first()?;
        let fits = match &self.kind {
            ArgumentKind::OneOf(choices) => return choices.iter().find_map(|choice| choice.match_all(words)),
            ArgumentKind::Block(parts) => {
                return match_sequence(parts, words).filter(|found| found.words > 0);
            }
            ArgumentKind::Text => true,
            ArgumentKind::Integer => leading_number::<i128>(word).is_some(),
            ArgumentKind::Double => leading_number::<f64>(word).is_some() || word.ends_with(b"inf"),
            ArgumentKind::Token => false,
        };
        fits.then(|| SyntaxMatch { words: 1, hint: String::new() })
    }

    fn syntax(&self) -> String {
        let repetition = if self.is_multiple { self.repetition() } else { String::new() };
        let text = join([self.token_syntax(), self.value_syntax(), repetition], " ");
        if self.is_optional { format!("[{text}]") } else { text }
    }

    fn repetition(&self) -> String {
        let token = if self.repeats_token { self.token_syntax() } else { String::new() };
        format!("[{} ...]", join([token, self.value_syntax()], " "))
    }

    fn token_syntax(&self) -> String {
        self.token.as_deref().map(visible).unwrap_or_default()
    }

    fn value_syntax(&self) -> String {
        match &self.kind {
            ArgumentKind::OneOf(choices) => join(choices.iter().map(ArgumentSpec::syntax), "|"),
            ArgumentKind::Block(parts) => join(parts.iter().map(ArgumentSpec::syntax), " "),
            ArgumentKind::Token => String::new(),
            ArgumentKind::Text | ArgumentKind::Integer | ArgumentKind::Double => visible(&self.name),
        }
    }
}

fn visible(word: &str) -> String {
    if word.is_empty() { "\"\"" } else { word }.to_owned()
}

fn join(parts: impl IntoIterator<Item = String>, separator: &str) -> String {
    parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(separator)
}
