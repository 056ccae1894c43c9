//! Evaluates range conditions on NUMERIC fields and radius conditions on GEO fields.

use super::batch::SearchContext;
use super::column::FieldIndex;
use crate::doc_set::DocSet;
use crate::error::Error;
use crate::postings::DocId;
use blocks::sorted::KeyedId;
use keyspace::types::geo::{Point, SearchArea, SearchShape};
use std::ops::RangeInclusive;

/// The cost of testing one document, relative to reading one entry of a range.
const TEST_COST: usize = 4;
/// The maximum radius and latitude for a search by geohash boxes. Beyond these, the boxes may not cover the whole
/// circle, so every point is tested.
const MAX_BOXED_METERS: f64 = 500_000.0;
const MAX_BOXED_LATITUDE: f64 = 75.0;

pub(super) struct RangeFilter<'a> {
    column: &'a FieldIndex,
    /// Sorted and disjoint. For a circle, these are ranges of geohash scores.
    ranges: Vec<RangeInclusive<f64>>,
    circle: Option<(Point, f64)>,
    /// The number of values in the ranges.
    pub size: usize,
}

impl<'a> RangeFilter<'a> {
    pub(super) fn new(column: &'a FieldIndex, mut ranges: Vec<RangeInclusive<f64>>) -> RangeFilter<'a> {
        ranges.sort_unstable_by(|a, b| a.start().total_cmp(b.start()));
        ranges.dedup_by(|next, kept| {
            let overlaps = next.start() <= kept.end();
            if overlaps {
                *kept = *kept.start()..=kept.end().max(*next.end());
            }
            overlaps
        });
        let size = ranges.iter().flat_map(|range| column.in_range(range)).map(<[KeyedId]>::len).sum();
        RangeFilter { column, ranges, circle: None, size }
    }

    pub(super) fn circle(column: &'a FieldIndex, center: Point, meters: f64) -> RangeFilter<'a> {
        let ranges = if meters <= MAX_BOXED_METERS && center.latitude.abs() <= MAX_BOXED_LATITUDE {
            let shape = SearchShape::Circle { radius: meters, unit_meters: 1.0 };
            SearchArea::new(center, &shape).ranges().map(|range| range.min..=range.max).collect()
        } else {
            vec![0.0..=f64::INFINITY]
        };
        RangeFilter { circle: Some((center, meters)), ..RangeFilter::new(column, ranges) }
    }

    /// Returns the number of matches, if it is known without visiting them.
    pub(super) fn count(&self) -> Option<usize> {
        (self.circle.is_none() && self.column.numbers.are_single()).then_some(self.size)
    }

    /// Returns the smallest range that contains all ranges, if this condition applies to `column`.
    pub(super) fn hull_in(&self, column: &FieldIndex) -> Option<RangeInclusive<f64>> {
        std::ptr::eq(self.column, column)
            .then_some(*self.ranges.first()?.start()..=*self.ranges.last()?.end())
    }

    pub(super) fn contains(&self, doc: DocId) -> bool {
        self.column.numbers.of(doc).iter().any(|number| {
            let next = self.ranges.get(self.ranges.partition_point(|range| range.end() < number));
            next.is_some_and(|range| range.contains(number))
                && self
                    .circle
                    .is_none_or(|(center, meters)| center.distance(&Point::from_score(*number)) <= meters)
        })
    }

    pub(super) fn find(&self, within: &DocSet, cx: SearchContext<'_>) -> Result<DocSet, Error> {
        if self.count() == Some(cx.index.len()) {
            return Ok(within.clone());
        }
        if within.work() < self.size && within.len() * TEST_COST < self.size {
            return cx.filter(within, |doc| self.contains(doc));
        }
        let mut union = cx.union();
        for piece in self.ranges.iter().flat_map(|range| self.column.in_range(range)) {
            cx.deadline.spend(piece.len())?;
            union.extend(piece.iter().map(|item| item.id));
        }
        let docs = union.finish().intersection(within);
        if self.circle.is_some() { cx.filter(&docs, |doc| self.contains(doc)) } else { Ok(docs) }
    }
}
