//! Builds a compression dictionary from substrings that many strings have in common.
//!
//! A *gram* is eight consecutive bytes. A *piece* is a substring in which every gram occurs in at least [`MIN_STRINGS`]
//! strings. This threshold keeps a secret out of the dictionary if only a few keys contain it. The LZ4 crate's own
//! trainer is not used because it lacks such a threshold. Pieces are chosen greedily, by the frequency of the grams
//! that the dictionary still lacks.
//!
//! Grams are counted in every sampled string, but only some strings are kept to take pieces from. Sampling stops when
//! the gram table is full. Repetitive data fills the table slowly and so gets a larger sample, which helps because
//! missing a rare value format costs the most when data compresses well.

use crate::dictionary::{DICTIONARY_BYTES, DictionaryContent};
use std::collections::BinaryHeap;

const GRAM: usize = 8;
const MIN_STRINGS: u16 = 8;
/// Maximum total size of the training sample.
pub const TRAINING_BYTES: usize = 16 << 20;
pub(super) const TRAINING_STRINGS: usize = 8000;
/// Every string is kept until this many bytes, or `FIRST_STRINGS` strings, have been collected.
const FIRST_BYTES: usize = 1 << 20;
const FIRST_STRINGS: usize = 4000;
/// Once the first strings have been collected, a further string is kept only if it suggests a new value format: more
/// than `1 / NEW_LAYOUT_DIVISOR` of its grams have just reached a count of [`MIN_STRINGS`]. No more strings are kept
/// once they total [`KEPT_BYTES`].
const NEW_LAYOUT_DIVISOR: usize = 8;
const KEPT_BYTES: usize = FIRST_BYTES + 4 * DICTIONARY_BYTES;
/// The offset in a string up to which all of a full-size dictionary is usable. LZ4 treats the dictionary as if it
/// preceded the string, and can refer back only 64 KB, so beyond this offset the start of the dictionary is out of
/// reach.
const FULL_REACH_BYTES: u32 = (64 * 1024 - DICTIONARY_BYTES) as u32;
/// Minimum number of grams in a piece, as a guard against hash collisions. A collision can make one rare gram look
/// frequent, but seldom several in a row.
const MIN_PIECE_GRAMS: usize = 4;
const MAX_PIECE_GRAMS: usize = 256;

#[derive(Clone, Copy, Default)]
struct NgramCount {
    strings: u16,
    /// The 1-based index of the last string that contained this gram.
    last: u16,
}

struct NgramCountTable {
    by_hash: Vec<NgramCount>,
    shift: u32,
    strings: u16,
    used_cells: usize,
    frequent_cells: usize,
}

impl NgramCountTable {
    /// Counts the grams of a string, and returns how many of them have just reached a count of `MIN_STRINGS`.
    fn add(&mut self, string: &[u8]) -> usize {
        self.strings += 1;
        let number = self.strings;
        let mut used = 0;
        let mut frequent = 0;
        for gram in string.windows(GRAM) {
            let count = self.of(gram);
            let is_first = count.last != number;
            used += usize::from(count.strings == 0);
            *count = NgramCount { strings: count.strings + u16::from(is_first), last: number };
            frequent += usize::from(is_first & (count.strings == MIN_STRINGS));
        }
        self.used_cells += used;
        self.frequent_cells += frequent;
        frequent
    }

    /// Returns whether the table is so full that hash collisions would make rare grams seem frequent.
    fn is_full(&self) -> bool {
        self.used_cells > self.by_hash.len() / 8 * 7 || self.frequent_cells > self.by_hash.len() / 8
    }

    #[inline]
    fn index(&self, gram: &[u8]) -> usize {
        let word = u64::from_le_bytes(gram.try_into().expect("a gram"));
        ((word ^ word >> 29).wrapping_mul(0x9E37_79B9_7F4A_7C15) >> self.shift) as usize
    }

    #[inline]
    fn of(&mut self, gram: &[u8]) -> &mut NgramCount {
        let index = self.index(gram);
        &mut self.by_hash[index]
    }

    /// Returns the benefit of a piece per byte of dictionary space.
    fn score(&mut self, piece: &[u8]) -> u32 {
        let sum: u32 = piece.windows(GRAM).map(|gram| u32::from(self.of(gram).strings)).sum();
        sum * 16 / piece.len() as u32
    }
}

/// A substring of a kept string that is a candidate for the dictionary.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct CandidateSubstring {
    score: u32,
    string: u16,
    len: u16,
    start: u32,
}

/// Builds a dictionary from strings, which must be added in random order. Its methods regularly call `pace` with the
/// trainer's memory usage in bytes.
#[derive(Default)]
pub(super) struct DictionaryTrainer {
    kept: Vec<Vec<u8>>,
    kept_bytes: usize,
    added_bytes: usize,
    /// The gram table. It is created only after the first strings are collected, so that a small sample gets a small
    /// table.
    counts: Option<NgramCountTable>,
}

impl DictionaryTrainer {
    pub(super) fn is_empty(&self) -> bool {
        self.kept.is_empty()
    }

    pub(super) fn is_full(&self) -> bool {
        let is_full =
            |counts: &NgramCountTable| counts.is_full() || usize::from(counts.strings) >= TRAINING_STRINGS;
        self.added_bytes >= TRAINING_BYTES || self.counts.as_ref().is_some_and(is_full)
    }

    pub(super) fn memory_bytes(&self) -> usize {
        let table_bytes = self.counts.as_ref().map_or(0, |counts| size_of_val(&counts.by_hash[..]));
        self.kept_bytes + self.kept_bytes / 8 + self.kept.capacity() * size_of::<Vec<u8>>() + table_bytes
    }

    /// Adds a string to the training sample. Requires: the trainer is not full.
    pub(super) fn add(&mut self, string: &[u8], pace: &mut dyn FnMut(usize)) {
        // Ignore the tail of a long string: from there, most of the dictionary is outside LZ4's 64 KB window.
        let string = &string[..string.len().min(DICTIONARY_BYTES)];
        self.added_bytes += string.len();
        let is_new = |counts: &mut NgramCountTable| counts.add(string) > string.len() / NEW_LAYOUT_DIVISOR;
        if self.counts.as_mut().is_none_or(is_new) && self.kept_bytes < KEPT_BYTES {
            self.kept_bytes += string.len();
            self.kept.push(string.to_vec());
        }
        if self.counts.is_none() && (self.kept_bytes >= FIRST_BYTES || self.kept.len() >= FIRST_STRINGS) {
            self.counts = Some(self.count_kept(pace));
        }
    }

    fn count_kept(&self, pace: &mut dyn FnMut(usize)) -> NgramCountTable {
        let cells = (self.kept_bytes.min(FIRST_BYTES) / 2).max(1 << 12).next_power_of_two();
        let memory_bytes = self.memory_bytes() + cells * size_of::<NgramCount>();
        // The server exempts the memory reported through `pace` from `maxmemory`. Report the table's size before
        // allocating it, so that the allocation cannot cause evictions.
        pace(memory_bytes);
        let by_hash = vec![NgramCount::default(); cells];
        let shift = u64::BITS - cells.ilog2();
        let mut counts = NgramCountTable { by_hash, shift, strings: 0, used_cells: 0, frequent_cells: 0 };
        for string in &self.kept {
            pace(memory_bytes);
            counts.add(string);
        }
        counts
    }

    /// Returns a dictionary, which is empty if the strings have nothing in common.
    pub(super) fn finish(mut self, pace: &mut dyn FnMut(usize)) -> DictionaryContent {
        let counts = self.counts.take().unwrap_or_else(|| self.count_kept(pace));
        let memory_bytes = self.memory_bytes() + size_of_val(&counts.by_hash[..]);
        let pace = |pieces| pace(memory_bytes + pieces * size_of::<CandidateSubstring>());
        DictionaryContent(choose_pieces(&self.kept, counts, pace).into())
    }
}

/// Trains a dictionary as a server would. Requires: the strings are in random order.
pub fn train(strings: impl IntoIterator<Item = impl AsRef<[u8]>>) -> DictionaryContent {
    let mut trainer = DictionaryTrainer::default();
    let mut strings = strings.into_iter();
    while !trainer.is_full()
        && let Some(string) = strings.next()
    {
        trainer.add(string.as_ref(), &mut |_| ());
    }
    trainer.finish(&mut |_| ())
}

/// Selects the best pieces and concatenates them into a dictionary. Regularly calls `pace` with the capacity of the
/// candidate heap, in pieces.
fn choose_pieces(strings: &[Vec<u8>], mut counts: NgramCountTable, mut pace: impl FnMut(usize)) -> Vec<u8> {
    let mut pieces = BinaryHeap::new();
    for (number, string) in (0..).zip(strings) {
        let most = pieces.len() + string.len() / MIN_PIECE_GRAMS;
        let capacity = pieces.capacity();
        let needed = if most > capacity { most.max(2 * capacity) } else { capacity };
        pace(needed);
        pieces.reserve_exact(needed - pieces.len());
        find_pieces(&mut counts, number, string, &mut pieces);
    }
    let mut chosen = Vec::new();
    let mut len = 0;
    while let Some(piece) = pieces.pop() {
        let text = &strings[usize::from(piece.string)][piece.start as usize..][..usize::from(piece.len)];
        // Rescore lazily. Choosing a piece can only lower the scores of other pieces, so the top piece is still among
        // the best if its recomputed score is close to its stored score.
        match counts.score(text) {
            0 => {}
            score if score < piece.score - piece.score / 8 => {
                pieces.push(CandidateSubstring { score, ..piece })
            }
            _ if len + text.len() > DICTIONARY_BYTES => break,
            _ => {
                text.windows(GRAM).for_each(|gram| counts.of(gram).strings = 0);
                len += text.len();
                chosen.push((piece.start, text));
            }
        }
        if pieces.len().is_multiple_of(32) {
            pace(pieces.capacity());
        }
    }
    // On a hash collision, the LZ4 encoder keeps the later dictionary position, so put the best pieces last.
    chosen.reverse();
    // Pieces that occur late in their strings go near the end of the dictionary, to stay within LZ4's window.
    chosen.sort_by_key(|(start, _)| start.saturating_sub(FULL_REACH_BYTES));
    Vec::from_iter(chosen.into_iter().map(|(_, text)| text)).concat()
}

fn find_pieces(
    counts: &mut NgramCountTable,
    number: u16,
    string: &[u8],
    pieces: &mut BinaryHeap<CandidateSubstring>,
) {
    let (mut grams, mut sum) = (0, 0);
    for at in 0..=(string.len() + 1).saturating_sub(GRAM) {
        let count = string.get(at..at + GRAM).map_or(0, |gram| counts.of(gram).strings);
        if count < MIN_STRINGS || grams == MAX_PIECE_GRAMS {
            if grams >= MIN_PIECE_GRAMS {
                let start = (at - grams) as u32;
                let len = (grams + GRAM - 1) as u16;
                pieces.push(CandidateSubstring {
                    score: sum * 16 / u32::from(len),
                    string: number,
                    len,
                    start,
                });
            }
            grams = 0;
            sum = 0;
        }
        if count >= MIN_STRINGS {
            (grams, sum) = (grams + 1, sum + u32::from(count));
        }
    }
}
