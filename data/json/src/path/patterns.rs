//! `PatternCache`: a per-command cache of regular expressions, each compiled on first use.
//!
//! Matching time is proportional to the text length times the number of active NFA states, which ranges from 1 to
//! 100,000. That work must be charged to the command's budget, but the matchers in `regex-automata` do not report it
//! and cannot be interrupted, so this module runs the NFA itself.

use super::budget::{BudgetCounter, BudgetExceeded};
use foldhash::HashMap;
use regex_automata::nfa::thompson::{NFA, State};
use regex_automata::util::primitives::StateID;
use regex_syntax::hir::{Hir, HirKind};

/// Maximum size of a compiled NFA, as in Redis. A pattern that exceeds it is treated as invalid.
const MAX_AUTOMATON_BYTES: usize = 10 << 20;
/// Maximum length of a pattern. `MAX_AUTOMATON_BYTES` alone is not enough, because it does not cover parsing, where a
/// few bytes can expand to a character class with thousands of ranges.
const MAX_PATTERN_BYTES: usize = 64 << 10;
const MAX_KEPT_BYTES: usize = 32 << 20;

const STEPS_PER_PATTERN: usize = 512;
const STEPS_PER_PATTERN_BYTE: usize = 32;
const STEPS_PER_FOLDED_CLASS: usize = 200_000;
const COMPILED_BYTES_PER_STEP: usize = 4;
const STATES_PER_STEP: usize = 2;
/// Active states beyond this number cost extra, so that expensive patterns (mostly nested counted repetitions) fail
/// early.
const USUAL_STATES: usize = 512;
const STEPS_PER_UNUSUAL_STATE: usize = 4;

#[derive(Default)]
pub(super) struct PatternCache {
    /// Compiled patterns by source text. `None` marks an invalid pattern.
    compiled: HashMap<Box<str>, Option<CompiledPattern>>,
    /// The total size of the cached patterns and their automata.
    kept_bytes: usize,
    matcher: NfaMatcher,
}

struct CompiledPattern {
    automaton: NFA,
    /// The length of the shortest possible match.
    min_bytes: usize,
}

impl PatternCache {
    /// Returns whether `pattern` matches `text`. An invalid pattern matches nothing.
    pub(super) fn is_match(
        &mut self,
        pattern: &str,
        text: &str,
        steps: &mut BudgetCounter,
    ) -> Result<bool, BudgetExceeded> {
        let compiled = match self.compiled.get(pattern) {
            Some(compiled) => compiled,
            None => {
                let compiled = compile(pattern, steps)?;
                if self.kept_bytes > MAX_KEPT_BYTES {
                    *self = PatternCache::default();
                }
                self.kept_bytes +=
                    pattern.len() + compiled.as_ref().map_or(0, |it| it.automaton.memory_usage());
                self.compiled.entry(pattern.into()).or_insert(compiled)
            }
        };
        compiled.as_ref().map_or(Ok(false), |compiled| self.matcher.is_match(compiled, text, steps))
    }
}

fn compile(pattern: &str, steps: &mut BudgetCounter) -> Result<Option<CompiledPattern>, BudgetExceeded> {
    if pattern.len() > MAX_PATTERN_BYTES {
        return Err(BudgetExceeded::Steps);
    }
    steps.spend(STEPS_PER_PATTERN + pattern.len() * STEPS_PER_PATTERN_BYTE)?;
    steps.spend(folded_classes(pattern) * STEPS_PER_FOLDED_CLASS)?;
    let Ok(parsed) = regex_syntax::parse(pattern).map(without_optional_start) else { return Ok(None) };
    let built = NFA::compiler()
        .configure(NFA::config().nfa_size_limit(Some(MAX_AUTOMATON_BYTES)))
        .build_from_hir(&parsed);
    let bytes = built.as_ref().map_or_else(|error| error.size_limit().unwrap_or(0), NFA::memory_usage);
    steps.spend(bytes / COMPILED_BYTES_PER_STEP)?;
    Ok(built.ok().map(|automaton| CompiledPattern {
        automaton,
        min_bytes: parsed.properties().minimum_len().unwrap_or(0),
    }))
}

/// Strips an optional prefix such as `.{0,200}`. A match can begin anywhere, so the prefix would only keep more states
/// active.
fn without_optional_start(pattern: Hir) -> Hir {
    let is_optional =
        |part: &&Hir| matches!(part.kind(), HirKind::Repetition(repetition) if repetition.min == 0);
    match pattern.kind() {
        HirKind::Concat(parts) => Hir::concat(parts.iter().skip_while(is_optional).cloned().collect()),
        _ => pattern,
    }
}

/// Returns an upper bound on the number of character classes that the parser must case-fold. Each can span a million
/// characters.
fn folded_classes(pattern: &str) -> usize {
    let has_flag =
        |rest: &str| rest.chars().take_while(|&flag| flag.is_ascii_alphabetic()).any(|flag| flag == 'i');
    let may_be_wide = !pattern.is_ascii() || pattern.contains(['\\', '^']);
    if may_be_wide && pattern.split('?').skip(1).any(has_flag) {
        ["[", "\\p", "\\P", "&&", "--", "~~"].iter().map(|mark| pattern.matches(mark).count()).sum()
    } else {
        0
    }
}

/// Simulates an NFA by tracking all active states in parallel.
#[derive(Default)]
struct NfaMatcher {
    /// Incremented for each input position, and not reset between texts.
    round: u64,
    /// The last round in which each state was active.
    active_in: Vec<u64>,
    /// The states still to visit at the current input position.
    pending: Vec<StateID>,
    /// The states to visit at the next input position.
    following: Vec<StateID>,
}

impl NfaMatcher {
    fn is_match(
        &mut self,
        compiled: &CompiledPattern,
        text: &str,
        steps: &mut BudgetCounter,
    ) -> Result<bool, BudgetExceeded> {
        let CompiledPattern { automaton, min_bytes } = compiled;
        self.active_in.resize(self.active_in.len().max(automaton.states().len()), 0);
        self.pending.clear();
        self.following.clear();
        for at in 0..=text.len() {
            if (at == 0 || !automaton.is_always_start_anchored()) && text.len() - at >= *min_bytes {
                self.pending.extend(text.is_char_boundary(at).then(|| automaton.start_anchored()));
            } else if self.pending.is_empty() {
                break;
            }
            let (is_match, visits) = self.advance(automaton, text.as_bytes(), at);
            steps.spend(
                visits.div_ceil(STATES_PER_STEP)
                    + visits.saturating_sub(USUAL_STATES) * STEPS_PER_UNUSUAL_STATE,
            )?;
            if is_match {
                return Ok(true);
            }
            std::mem::swap(&mut self.pending, &mut self.following);
        }
        Ok(false)
    }

    /// Processes the states active at position `at`. Returns whether a match ends there, and the number of states
    /// visited.
    fn advance(&mut self, automaton: &NFA, text: &[u8], at: usize) -> (bool, usize) {
        let states = automaton.states();
        let mut visits = 0;
        self.round += 1;
        while let Some(id) = self.pending.pop() {
            visits += 1;
            if std::mem::replace(&mut self.active_in[id.as_usize()], self.round) == self.round {
                continue;
            }
            match &states[id.as_usize()] {
                State::ByteRange { trans } => {
                    if text.get(at).is_some_and(|byte| (trans.start..=trans.end).contains(byte)) {
                        self.following.push(trans.next);
                    }
                }
                State::Sparse(ranges) => self.following.extend(ranges.matches(text, at)),
                State::Dense(table) => self.following.extend(table.matches(text, at)),
                State::Look { look, next } => {
                    self.pending.extend(automaton.look_matcher().matches(*look, text, at).then_some(*next));
                }
                State::Union { alternates } => self.pending.extend_from_slice(alternates),
                State::BinaryUnion { alt1, alt2 } => self.pending.extend_from_slice(&[*alt1, *alt2]),
                State::Capture { next, .. } => self.pending.push(*next),
                State::Fail => {}
                State::Match { .. } => return (true, visits),
            }
        }
        (false, visits)
    }
}
