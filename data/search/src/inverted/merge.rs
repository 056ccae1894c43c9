//! Merges segments into one, dropping removed documents. A merge runs incrementally, without access to the index.

use super::list::{END, PostingCursor, PostingList, PostingListWriter};
use super::live_segment::LiveSegment;
use super::segment::{Segment, SegmentWriter, leading_bytes};
use blocks::shared::TransientMemoryGuard;
use std::cmp::Reverse;
use std::collections::BinaryHeap;

/// Marks a term that was dropped because it has no live documents.
const DROPPED: u32 = u32::MAX;

pub(crate) struct SegmentMerge {
    pub(super) inputs: Vec<LiveSegment>,
    /// For each input, maps the index of each term merged so far to its index in the output segment.
    numbers: Vec<Vec<u32>>,
    writer: SegmentWriter,
    memory: TransientMemoryGuard,
}

pub(crate) struct MergeOutput {
    pub(super) inputs: Vec<LiveSegment>,
    pub(super) segment: Segment,
    _memory: TransientMemoryGuard,
}

fn bytes_of(parts: &[LiveSegment]) -> usize {
    parts.iter().map(|part| part.segment.memory_bytes()).sum()
}

impl SegmentMerge {
    pub(super) fn new(inputs: Vec<LiveSegment>) -> SegmentMerge {
        let bytes = bytes_of(&inputs);
        let terms = inputs.iter().map(|part| part.segment.len()).sum();
        SegmentMerge {
            memory: TransientMemoryGuard::new(bytes + 2 * terms * size_of::<u32>()),
            numbers: inputs.iter().map(|part| Vec::with_capacity(part.segment.len())).collect(),
            writer: SegmentWriter::with_capacity(bytes, terms),
            inputs,
        }
    }

    pub(crate) fn input_bytes(&self) -> usize {
        bytes_of(&self.inputs)
    }

    /// Merges about `budget` bytes, and deducts them from the budget. Returns whether all terms have been merged.
    pub(crate) fn advance(&mut self, budget: &mut usize) -> bool {
        let SegmentMerge { inputs, numbers, writer, .. } = self;
        let head = |input: usize, number: usize| {
            let segment = &inputs[input].segment;
            let (term, _) = (number < segment.len()).then(|| segment.entry(number))?;
            Some(Reverse((leading_bytes(term.text), term, input)))
        };
        let mut heads: BinaryHeap<_> =
            (0..inputs.len()).filter_map(|input| head(input, numbers[input].len())).collect();
        let mut equal = Vec::new();
        let mut cursors = Vec::new();
        while *budget > 0
            && let Some(Reverse((start, term, first))) = heads.pop()
        {
            equal.push(first);
            while heads.peek().is_some_and(|Reverse(next)| (next.0, next.1) == (start, term)) {
                equal.extend(heads.pop().map(|Reverse((.., input))| input));
            }
            let part = &inputs[first];
            let at = numbers[first].len();
            let number = if equal.len() == 1 && part.is_whole() {
                writer.add_entry(part.segment.entry_bytes(at))
            } else {
                let lists = equal.iter().map(|&input| inputs[input].entry(numbers[input].len()).1);
                cursors.clear();
                cursors.extend(lists.map(|list| (list, list.cursor())));
                interleave(&mut cursors, &mut writer.list);
                if writer.list.is_empty() { DROPPED } else { writer.add_term(term) }
            };
            for input in equal.drain(..) {
                *budget =
                    budget.saturating_sub(inputs[input].segment.entry_bytes(numbers[input].len()).len());
                numbers[input].push(number);
                heads.extend(head(input, numbers[input].len()));
            }
        }
        heads.is_empty()
    }

    /// Builds the merged segment. Requires: all terms have been merged.
    pub(crate) fn finish(mut self) -> MergeOutput {
        // Account for the temporary copy made when the result is shrunk to fit.
        let _copy = TransientMemoryGuard::new(self.input_bytes());
        for (part, numbers) in self.inputs.iter().zip(self.numbers) {
            debug_assert_eq!(numbers.len(), part.segment.len());
            for form in part.segment.forms.iter().filter(|form| numbers[form.id as usize] != DROPPED) {
                self.writer.add_form(form.key, numbers[form.id as usize]);
            }
        }
        let segment = self.writer.finish();
        self.memory.set(segment.memory_bytes());
        MergeOutput { inputs: self.inputs, segment, _memory: self.memory }
    }
}

/// Merges the live documents of all lists into `out`, in ascending ID order.
fn interleave(cursors: &mut [(PostingList<'_>, PostingCursor<'_>)], out: &mut PostingListWriter) {
    loop {
        let mut first = 0;
        let mut lowest = END;
        let mut second = END;
        for (at, (_, cursor)) in cursors.iter().enumerate() {
            second = second.min(cursor.doc.max(lowest));
            if cursor.doc < lowest {
                first = at;
                lowest = cursor.doc;
            }
        }
        if lowest == END {
            return;
        }
        // An ID can appear in several lists, because updating a document leaves its old entries in place. It is live in
        // at most one list, so the `is_live` check also removes duplicates.
        let (list, cursor) = &mut cursors[first];
        cursor.for_each_below(second.max(lowest + 1), |doc, cursor| {
            if list.is_live(doc) {
                out.push(doc, cursor.positions());
            }
        });
    }
}
