//! Writes the syntax of a command for people, in lines that fit the page.

use commands::{ArgumentDoc, ArgumentKind, arguments_of};

const WIDTH: usize = 80;
/// Up to this length, a repeated part is written twice, as in `key [key ...]`.
const DOUBLED_MAX: usize = 24;

#[derive(Clone)]
enum Part {
    Word(String),
    Sequence(Vec<Part>),
    /// One or more choices in brackets.
    Brackets {
        open: char,
        choices: Vec<Part>,
        close: &'static str,
    },
}

pub(super) fn text_of(name: &str, syntax: &'static str) -> String {
    let mut parts = vec![Part::word(name)];
    parts.extend(arguments_of(syntax).iter().map(Part::of));
    Part::Sequence(parts).lines(WIDTH).join("\n")
}

impl Part {
    fn word(text: &str) -> Part {
        Part::Word(if text.is_empty() { "\"\"" } else { text }.into())
    }

    fn of(argument: &ArgumentDoc) -> Part {
        let mut token = argument.token.map(Part::word);
        let mut part = match &argument.kind {
            ArgumentKind::Plain("pure-token") => token.take().expect("a token"),
            ArgumentKind::Plain(_) => Part::word(argument.display.unwrap_or(argument.name)),
            ArgumentKind::Block(inner) => Part::Sequence(inner.iter().map(Part::of).collect()),
            ArgumentKind::OneOf(inner) => {
                Part::Brackets { open: '(', choices: inner.iter().map(Part::of).collect(), close: ")" }
            }
        };
        if argument.repeats_token {
            part = part.after(token.take());
        }
        if argument.is_multiple {
            part = part.repeated();
        }
        part = part.after(token);
        if argument.is_optional { part.optional() } else { part }
    }

    fn after(self, token: Option<Part>) -> Part {
        match (token, self) {
            (None, part) => part,
            (Some(token), Part::Sequence(parts)) => Part::Sequence([vec![token], parts].concat()),
            (Some(token), part) => Part::Sequence(vec![token, part]),
        }
    }

    fn repeated(self) -> Part {
        let line = self.line();
        match self {
            Part::Brackets { open, choices, close: ")" } => Part::Brackets { open, choices, close: ") ..." },
            _ if line.len() <= DOUBLED_MAX && !line.contains('[') => {
                Part::Word(format!("{line} [{line} ...]"))
            }
            part => Part::Brackets { open: '(', choices: vec![part], close: ") ..." },
        }
    }

    fn optional(self) -> Part {
        let (choices, close) = match self {
            Part::Brackets { choices, close: ")", .. } => (choices, "]"),
            Part::Brackets { choices, close: ") ...", .. } => (choices, "] ..."),
            part => (vec![part], "]"),
        };
        Part::Brackets { open: '[', choices, close }
    }

    fn line(&self) -> String {
        let join = |parts: &[Part], separator| Vec::from_iter(parts.iter().map(Part::line)).join(separator);
        match self {
            Part::Word(word) => word.clone(),
            Part::Sequence(parts) => join(parts, " "),
            Part::Brackets { open, choices, close } => format!("{open}{}{close}", join(choices, " | ")),
        }
    }

    fn lines(&self, width: usize) -> Vec<String> {
        let line = self.line();
        match self {
            Part::Sequence(parts) if line.len() > width => fill(parts, width),
            // Choices without brackets of their own can share lines.
            Part::Brackets { open, choices, close } if !line[1..].contains(['[', '(']) => {
                let words = choices.iter().enumerate().map(|(at, choice)| {
                    let start = if at == 0 { open.to_string() } else { "| ".into() };
                    let end = if at + 1 == choices.len() { close } else { "" };
                    Part::Word(format!("{start}{}{end}", choice.line()))
                });
                fill(&Vec::from_iter(words), width)
            }
            Part::Brackets { open, choices, close } if line.len() > width => {
                let mut lines = Vec::new();
                for choice in choices {
                    let mut sign = if lines.is_empty() { *open } else { '|' };
                    for line in choice.lines(width - 2) {
                        lines.push(format!("{} {line}", std::mem::replace(&mut sign, ' ')));
                    }
                }
                lines.push(close.to_string());
                lines
            }
            _ => vec![line],
        }
    }
}

/// Puts as many parts on each line as fit. A part of several lines shares none of them.
fn fill(parts: &[Part], width: usize) -> Vec<String> {
    let mut lines = parts[0].lines(width);
    let mut can_append = lines.len() == 1;
    let indent = if matches!(parts[0], Part::Brackets { .. }) { "" } else { "  " };
    for part in &parts[1..] {
        let (last, next) = (lines.last_mut().expect("a line"), part.lines(width - indent.len()));
        match &next[..] {
            [only] if can_append && last.len() + only.len() < width => *last += &format!(" {only}"),
            _ => lines.extend(next.iter().map(|line| format!("{indent}{line}"))),
        }
        can_append = next.len() == 1;
    }
    lines
}

#[test]
fn choices_and_repetitions_are_unambiguous() {
    assert_eq!(
        text_of("X", "a(B|C=c) [d(E|F)...] G=g... [H=h+...] i{j [K]}..."),
        "X (B | C c) [E | F] ... G g [g ...] [H h [H h ...]] (j [K]) ..."
    );
}
