//! Small sorted sets: member, score, member, score … in order, in one listpack.

use super::bound::{ElementBound, SearchBound};
use crate::types::listpack::{Element, EntryOffset, Listpack};
use crate::types::number::{DoubleText, double_as_i64, parse_stored_double};
use crate::types::pairs::ListpackPairIter;
use std::ops::Range;

/// Returns the score in a listpack element.
pub(super) fn score_of(element: Element<'_>) -> f64 {
    match element {
        Element::Int(value) => value as f64,
        Element::Bytes(text) => parse_stored_double(text),
    }
}

#[inline]
pub(super) fn scored<'a>((member, score): (Element<'a>, Element<'a>)) -> (Element<'a>, f64) {
    (member, score_of(score))
}

/// Returns the position of a member, and its score.
pub(super) fn find(pack: &Listpack, member: &[u8]) -> Option<(EntryOffset, f64)> {
    let pos = pack.find(member, 2)?;
    Some((pos, score_of(pack.at(pack.next(pos)?))))
}

/// Inserts a new member in sort order.
pub(super) fn insert(pack: &mut Listpack, member: &[u8], score: f64) {
    let at = ElementBound(score, member);
    let (_, mut pairs) = approach(pack, &at);
    let after = loop {
        let Some((pos, held, held_score)) = pairs.next_with_pos() else { break None };
        if !is_before(&at, (held, held_score)) {
            break Some(pos);
        }
    };
    match after {
        Some(pos) => {
            pack.insert_before(pos, Element::of(member));
            with_element(score, pack.is_marked(), |score| pack.insert_after(pos, score));
        }
        None => push(pack, member, score),
    }
}

/// Appends a new member, which must sort after all existing elements.
pub(super) fn push(pack: &mut Listpack, member: &[u8], score: f64) {
    pack.push_back(member);
    with_element(score, pack.is_marked(), |score| pack.push_back_element(score));
}

/// Encodes `score` as a listpack element and passes it to `write`. The element is an integer if that is lossless, and a
/// string otherwise. As in Redis, a listpack turns -0 into 0. One that replaces a tree must not, and sets `keeps_sign`.
fn with_element<R>(score: f64, keeps_sign: bool, write: impl FnOnce(Element<'_>) -> R) -> R {
    match double_as_i64(score) {
        Some(0) if keeps_sign && score.is_sign_negative() => write(Element::Bytes(b"-0")),
        Some(integer) => write(Element::Int(integer)),
        None => write(Element::of(&DoubleText::of(score))),
    }
}

/// Returns the number of elements before a bound.
pub(super) fn rank_of(pack: &Listpack, bound: &impl SearchBound) -> usize {
    let (skipped, rest) = approach(pack, bound);
    skipped + rest.take_while(|&pair| is_before(bound, pair)).count()
}

#[inline]
fn is_before(bound: &impl SearchBound, (member, score): (Element<'_>, Element<'_>)) -> bool {
    let mut buffer = itoa::Buffer::new();
    bound.is_before(score_of(score), || member.text(&mut buffer))
}

/// Skips most of the elements before a bound. Returns the number of skipped elements, and the others.
#[inline]
fn approach<'a>(pack: &'a Listpack, bound: &impl SearchBound) -> (usize, ListpackPairIter<'a>) {
    const STEP: usize = 8;
    let is_before = |pair| is_before(bound, pair);
    let mut rest = ListpackPairIter::of(pack);
    let mut skipped = 0;
    // Skipping an element is cheaper than parsing its score, so for a score bound, test only every `STEP`th element.
    // This does not work for a lexicographic bound: if scores differ, the members are not in lexicographic order, so
    // skipping could miss the element at which Redis' linear scan stops.
    if bound.score().is_some() && rest.clone().next().is_some_and(is_before) {
        // Scores are often timestamps, so new members and bounds tend to come last.
        if rest.clone().next_back().is_some_and(is_before) {
            return (pack.len() / 2, iter(pack, 0..0));
        }
        let mut ahead = rest.clone();
        while ahead.nth(STEP - 1).is_some_and(is_before) {
            rest = ahead.clone();
            skipped += STEP;
        }
    }
    (skipped, rest)
}

/// Returns the elements with these ranks.
pub(super) fn iter(pack: &Listpack, ranks: Range<usize>) -> ListpackPairIter<'_> {
    ListpackPairIter::over(pack.range(2 * ranks.start..2 * ranks.end))
}
