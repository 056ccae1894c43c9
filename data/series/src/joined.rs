//! TS.NRANGE: one range of several series, with a row for each time that any of them has.

use crate::syntax::{Result, Words, error, parse_aggregator_list};
use crate::{Direction, RangeQuery, Rows, position_of};
use protocol::number::parse_i64;

/// A query for each series. They differ only in their aggregators.
pub struct JoinedQuery(Vec<RangeQuery>);

impl JoinedQuery {
    /// Parses `from to [option …]`, where AGGREGATION has a list of aggregators for each series. Requires: `series` is not 0.
    pub fn parse(words: Words<'_>, series: usize, direction: Direction) -> Result<JoinedQuery> {
        let Some(at) = position_of(words, "AGGREGATION").filter(|_| series > 1) else {
            return Ok(JoinedQuery(vec![RangeQuery::parse(words, direction)?; series]));
        };
        let mismatch = error!("the number of AGGREGATION arguments must be equal to numkeys");
        let lists = (1..=series).map(|index| {
            let list = words.get(at + index).filter(|word| parse_i64(word).is_none());
            parse_aggregator_list(list.ok_or(mismatch)?)
        });
        let lists = lists.collect::<Result<Vec<_>>>()?;
        let rest = &words[at + 1 + series..];
        if rest.first().is_some_and(|word| parse_aggregator_list(word).is_ok()) {
            return Err(mismatch);
        }
        let first = RangeQuery::parse(&[&words[..at + 2], rest].concat(), direction)?;
        let with_list = |list| {
            let mut query = first.clone();
            if let Some(aggregation) = &mut query.aggregation {
                aggregation.aggregators = list;
            }
            query
        };
        Ok(JoinedQuery(lists.into_iter().map(with_list).collect()))
    }

    pub fn parts(&self) -> &[RangeQuery] {
        &self.0
    }

    /// Joins the [cells](RangeQuery::cells) of the parts, and returns the number of rows. A series without a row at some time has
    /// NaN there.
    pub fn join(&self, cells: &[Vec<u64>], rows: &mut impl Rows) -> usize {
        let RangeQuery { direction, count_max, .. } = self.0[0];
        let mut parts =
            Vec::from_iter(cells.iter().zip(&self.0).map(|(cells, part)| (&cells[..], part.columns())));
        let (mut values, mut len) = (Vec::new(), 0);
        while len < count_max {
            let times = parts.iter().filter_map(|(cells, _)| cells.first().copied());
            let next = if direction == Direction::Forward { times.min() } else { times.max() };
            let Some(time) = next else { break };
            values.clear();
            for (cells, columns) in &mut parts {
                if cells.first() == Some(&time) {
                    values.extend(cells[1..=*columns].iter().map(|&bits| f64::from_bits(bits)));
                    *cells = &cells[1 + *columns..];
                } else {
                    values.resize(values.len() + *columns, f64::NAN);
                }
            }
            len += 1;
            if rows.push(time, &values).is_break() {
                break;
            }
        }
        len
    }
}
