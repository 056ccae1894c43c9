//! Builds a dictionary from the pieces that many strings have in common.
//!
//! A *gram* is eight successive bytes. A *piece* is a part of a string in which every gram occurs in at least
//! [`MIN_STRINGS`] strings. So a secret that only a few keys contain stays out of the dictionary. The trainer of the LZ4 crate
//! has no such rule. Pieces are chosen greedily, by the frequency of the grams that the dictionary still lacks.

use std::collections::BinaryHeap;

const GRAM: usize = 8;
const MIN_STRINGS: u16 = 8;
/// LZ4 looks back 64 KB at most, so the first 16 KB of a string can use the whole dictionary.
const DICTIONARY_BYTES: usize = 48 * 1024;
/// Grams are counted by their hash. A single one can seem frequent by chance, but hardly several in a row.
const MIN_PIECE_GRAMS: usize = 4;
const MAX_PIECE_GRAMS: usize = 256;

#[derive(Clone, Copy, Default)]
struct Count {
    strings: u16,
    /// The number of the last string with this gram, from 1.
    last: u16,
}

struct Counts {
    by_hash: Vec<Count>,
    shift: u32,
}

impl Counts {
    #[inline]
    fn index(&self, gram: &[u8]) -> usize {
        let word = u64::from_le_bytes(gram.try_into().expect("a gram"));
        ((word ^ word >> 29).wrapping_mul(0x9E37_79B9_7F4A_7C15) >> self.shift) as usize
    }

    #[inline]
    fn of(&mut self, gram: &[u8]) -> &mut Count {
        let index = self.index(gram);
        &mut self.by_hash[index]
    }

    /// Returns the gain of a piece for each byte that it takes.
    fn score(&mut self, piece: &[u8]) -> u32 {
        let sum: u32 = piece.windows(GRAM).map(|gram| u32::from(self.of(gram).strings)).sum();
        sum * 16 / piece.len() as u32
    }
}

/// A part of one of the strings.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Piece {
    score: u32,
    string: u16,
    len: u16,
    start: u32,
}

/// Returns a dictionary, which is empty if the strings have nothing in common. Calls `pace` often, with the memory that it uses.
///
/// Requires: fewer than 65,535 strings.
pub(super) fn train(strings: &[&[u8]], pace: &mut dyn FnMut(usize)) -> Vec<u8> {
    let cells =
        (strings.iter().map(|string| string.len()).sum::<usize>() / 2).max(1 << 12).next_power_of_two();
    let mut pace = |pieces: usize| pace(cells * size_of::<Count>() + pieces * size_of::<Piece>());
    // Memory is announced before it is allocated, or a command would evict keys for it.
    pace(0);
    let mut counts = Counts { by_hash: vec![Count::default(); cells], shift: u64::BITS - cells.ilog2() };
    for (number, string) in (1..).zip(strings) {
        pace(0);
        for gram in string.windows(GRAM) {
            let count = counts.of(gram);
            *count = Count { strings: count.strings + u16::from(count.last != number), last: number };
        }
    }
    let mut pieces = BinaryHeap::new();
    for (number, string) in (0..).zip(strings) {
        let (most, capacity) = (pieces.len() + string.len() / MIN_PIECE_GRAMS, pieces.capacity());
        let needed = if most > capacity { most.max(2 * capacity) } else { capacity };
        pace(needed);
        pieces.reserve_exact(needed - pieces.len());
        find_pieces(&mut counts, number, string, &mut pieces);
    }
    let (mut chosen, mut len) = (Vec::new(), 0);
    while let Some(piece) = pieces.pop() {
        let text = &strings[usize::from(piece.string)][piece.start as usize..][..usize::from(piece.len)];
        // Scores only fall, so a piece that is still nearly as good as it was is among the best.
        match counts.score(text) {
            0 => {}
            score if score < piece.score - piece.score / 8 => pieces.push(Piece { score, ..piece }),
            _ if len + text.len() > DICTIONARY_BYTES => break,
            _ => {
                text.windows(GRAM).for_each(|gram| counts.of(gram).strings = 0);
                len += text.len();
                chosen.push(text);
            }
        }
        if pieces.len().is_multiple_of(32) {
            pace(pieces.capacity());
        }
    }
    // The encoder remembers the last place of each hash, and long strings reach only the end of the dictionary.
    chosen.reverse();
    chosen.concat()
}

fn find_pieces(counts: &mut Counts, number: u16, string: &[u8], pieces: &mut BinaryHeap<Piece>) {
    let (mut grams, mut sum) = (0, 0);
    for at in 0..=(string.len() + 1).saturating_sub(GRAM) {
        let count = string.get(at..at + GRAM).map_or(0, |gram| counts.of(gram).strings);
        if count < MIN_STRINGS || grams == MAX_PIECE_GRAMS {
            if grams >= MIN_PIECE_GRAMS {
                let (start, len) = ((at - grams) as u32, (grams + GRAM - 1) as u16);
                pieces.push(Piece { score: sum * 16 / u32::from(len), string: number, len, start });
            }
            (grams, sum) = (0, 0);
        }
        if count >= MIN_STRINGS {
            (grams, sum) = (grams + 1, sum + u32::from(count));
        }
    }
}
