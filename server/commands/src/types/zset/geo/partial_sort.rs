//! A partial sort that orders equal elements exactly as Redis does.
//!
//! The order of equal elements is visible in replies and depends on the algorithm, so this module uses the same one as
//! Redis: the three-way quicksort from Bentley and McIlroy's "Engineering a Sort Function". Partitions that lie
//! entirely beyond the requested prefix are left unsorted.

use std::cmp::Ordering;
use std::ops::Range;

/// Partitions shorter than this are sorted with insertion sort.
const SHORT: usize = 7;
/// For partitions longer than this, the pivot is chosen from nine elements instead of three.
const LONG: usize = 40;

/// Sorts `slice` so that its first `count` elements are the smallest ones, in order.
pub(super) fn sort_front<T>(slice: &mut [T], count: usize, mut compare: impl FnMut(&T, &T) -> Ordering) {
    if count == 0 {
        return;
    }
    // Keep the unsorted partitions in a work list, because recursion could overflow the stack. They can be processed in
    // any order.
    let mut parts = Vec::from_iter([Range { start: 0, end: slice.len() }]);
    while let Some(part) = parts.pop() {
        let values = &mut slice[part.clone()];
        if values.len() < SHORT {
            insertion_sort(values, &mut compare);
            continue;
        }
        let (less, greater) = partition(values, &mut compare);
        for Range { start, end } in [less, greater] {
            if end - start > 1 && part.start + start < count {
                parts.push(part.start + start..part.start + end);
            }
        }
    }
}

fn insertion_sort<T>(values: &mut [T], compare: &mut impl FnMut(&T, &T) -> Ordering) {
    for sorted in 1..values.len() {
        let mut at = sorted;
        while at > 0 && compare(&values[at - 1], &values[at]).is_gt() {
            values.swap(at - 1, at);
            at -= 1;
        }
    }
}

/// Partitions `values` around a pivot. Returns the index ranges of the elements less than and greater than the pivot.
fn partition<T>(
    values: &mut [T],
    compare: &mut impl FnMut(&T, &T) -> Ordering,
) -> (Range<usize>, Range<usize>) {
    let len = values.len();
    let pivot = choose_pivot(values, compare);
    values.swap(0, pivot);
    // Elements equal to the pivot are collected at both ends. The elements in `next..last` have not been compared yet.
    let mut left_equals = 1;
    let mut next = 1;
    let mut right_equals = len;
    let mut last = len;
    loop {
        while next < last {
            match compare(&values[next], &values[0]) {
                Ordering::Greater => break,
                Ordering::Equal => {
                    values.swap(left_equals, next);
                    left_equals += 1;
                }
                Ordering::Less => {}
            }
            next += 1;
        }
        while next < last {
            match compare(&values[last - 1], &values[0]) {
                Ordering::Less => break,
                Ordering::Equal => {
                    right_equals -= 1;
                    values.swap(last - 1, right_equals);
                }
                Ordering::Greater => {}
            }
            last -= 1;
        }
        if next >= last {
            break;
        }
        values.swap(next, last - 1);
        next += 1;
        last -= 1;
    }
    // Move the elements equal to the pivot into the middle.
    let less = next - left_equals;
    let greater = right_equals - last;
    let moved = left_equals.min(less);
    swap_runs(values, 0, next - moved, moved);
    let moved = greater.min(len - right_equals);
    swap_runs(values, next, len - moved, moved);
    (0..less, len - greater..len)
}

fn swap_runs<T>(values: &mut [T], one: usize, other: usize, len: usize) {
    (0..len).for_each(|at| values.swap(one + at, other + at));
}

fn choose_pivot<T>(values: &[T], compare: &mut impl FnMut(&T, &T) -> Ordering) -> usize {
    let len = values.len();
    let mut median = |a: usize, b: usize, c: usize| {
        let mut is = |x: usize, y: usize, order: Ordering| compare(&values[x], &values[y]) == order;
        if is(a, b, Ordering::Less) {
            if is(b, c, Ordering::Less) {
                b
            } else if is(a, c, Ordering::Less) {
                c
            } else {
                a
            }
        } else if is(b, c, Ordering::Greater) {
            b
        } else if is(a, c, Ordering::Less) {
            a
        } else {
            c
        }
    };
    let first = 0;
    let middle = len / 2;
    let last = len - 1;
    if len <= SHORT {
        middle
    } else if len <= LONG {
        median(first, middle, last)
    } else {
        let step = len / 8;
        let first = median(first, step, 2 * step);
        let middle = median(middle - step, middle, middle + step);
        let last = median(last - 2 * step, last - step, last);
        median(first, middle, last)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_front_is_sorted_and_nothing_is_lost() {
        let mut rng = fastrand::Rng::with_seed(17);
        for round in 0..2_000 {
            let len = rng.usize(..200);
            let most = [3, 50, 1_000][round % 3];
            let values: Vec<u32> = (0..len).map(|_| rng.u32(..most)).collect();
            let count = rng.usize(..=len);
            let (mut partly, mut wholly) = (values.clone(), values);
            sort_front(&mut partly, count, u32::cmp);
            wholly.sort_unstable();
            assert_eq!(partly[..count], wholly[..count]);
            partly.sort_unstable();
            assert_eq!(partly, wholly);
        }
    }
}
