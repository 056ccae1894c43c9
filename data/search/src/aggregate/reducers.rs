//! The REDUCE functions. Each reducer keeps one state per group. Shards encode their partial states as `Value`s, and
//! the coordinating node merges them.

use super::rows::{Row, work, write_value};
use super::top::{SortAndLimit, TopRows};
use crate::expression::Value;
use crate::wire::WireWriter;
use fastrand::Rng;
use keyspace::types::hyperloglog::{self, HllRegisters};
use std::collections::BTreeSet;

const SPARSE_MAX_BYTES: usize = 1000;

/// A REDUCE function. The `usize` in a variant is its input column.
pub(super) enum Reducer {
    Count,
    Sum(usize),
    Mean(usize),
    Min(usize),
    Max(usize),
    Deviation(usize),
    Quantile(usize, f64),
    CountDistinct(usize),
    EstimateDistinct(usize),
    List(usize),
    /// Keeps the top rows of a group, projected to `columns`. RANDOM_SAMPLE appends a random sort key to each row.
    Pick {
        columns: Vec<usize>,
        selection: SortAndLimit,
        shape: PickedRowsFormat,
    },
}

/// How the picked rows are converted to the reducer's result.
pub(super) enum PickedRowsFormat {
    FirstValue,
    Sample,
    /// COLLECT: each row becomes a map from these field names to the row's leading columns.
    Maps(Vec<Vec<u8>>),
}

/// Running statistics for a numeric reducer.
#[derive(Clone, Copy, Default)]
pub(super) struct RunningStats {
    count: f64,
    /// The sum (SUM, AVG and COUNT), minimum (MIN), maximum (MAX) or mean (STDDEV).
    value: f64,
    /// The sum of squared deviations from the mean.
    squares: f64,
    /// For MIN and MAX, the [rounding error](Value::rest) of `value`, so that integers too large for a double stay
    /// exact.
    rest: Option<i16>,
}

pub(super) enum ReducerState {
    RunningStats(RunningStats),
    Numbers(Vec<f64>),
    Set(BTreeSet<Value>),
    HyperLogLog(Vec<u8>),
    TopRows(TopRows),
}

impl Reducer {
    /// Returns the reducer's input columns.
    pub(super) fn columns(&self) -> &[usize] {
        use Reducer::*;
        match self {
            Count => &[],
            Sum(at)
            | Mean(at)
            | Min(at)
            | Max(at)
            | Deviation(at)
            | Quantile(at, _)
            | List(at)
            | CountDistinct(at)
            | EstimateDistinct(at) => std::slice::from_ref(at),
            Pick { columns, .. } => columns,
        }
    }

    pub(super) fn start(&self) -> ReducerState {
        match self {
            Reducer::Min(_) => {
                ReducerState::RunningStats(RunningStats { value: f64::INFINITY, ..RunningStats::default() })
            }
            Reducer::Max(_) => ReducerState::RunningStats(RunningStats {
                value: f64::NEG_INFINITY,
                ..RunningStats::default()
            }),
            Reducer::Count | Reducer::Sum(_) | Reducer::Mean(_) | Reducer::Deviation(_) => {
                ReducerState::RunningStats(RunningStats::default())
            }
            Reducer::Quantile(..) => ReducerState::Numbers(Vec::new()),
            Reducer::CountDistinct(_) | Reducer::List(_) => ReducerState::Set(BTreeSet::new()),
            Reducer::EstimateDistinct(_) => ReducerState::HyperLogLog(hyperloglog::empty()),
            Reducer::Pick { .. } => ReducerState::TopRows(TopRows::default()),
        }
    }

    /// Adds a row to a group's state. Returns the cost in work units, which the caller counts to decide when to check
    /// for a timeout.
    #[inline]
    pub(super) fn add(&self, state: &mut ReducerState, row: &[Value], rng: &mut Rng) -> usize {
        use Reducer::*;
        let values = match (self, &mut *state) {
            (Pick { columns, selection, shape }, ReducerState::TopRows(top)) => {
                let mut picked: Row = columns.iter().map(|&column| row[column].clone()).collect();
                let work = work(&picked);
                let is_sample = matches!(shape, PickedRowsFormat::Sample);
                picked.extend(is_sample.then(|| Value::Number(rng.f64())));
                if !is_sample || picked[0].exists() {
                    top.offer(selection, picked.into());
                }
                return work;
            }
            (Count | Pick { .. }, _) => &[Value::Number(1.0)],
            (CountDistinct(at) | EstimateDistinct(at), _) => std::slice::from_ref(&row[*at]),
            (Sum(at) | Mean(at) | Min(at) | Max(at) | Deviation(at) | Quantile(at, _) | List(at), _) => {
                row[*at].items()
            }
        };
        for value in values.iter().filter(|value| value.exists()) {
            self.add_value(state, value);
        }
        if let [Value::Number(_)] = values { 1 } else { work(values) }
    }

    #[inline]
    fn add_value(&self, state: &mut ReducerState, value: &Value) {
        match state {
            ReducerState::RunningStats(summary) => {
                if let Some(number) = value.number() {
                    self.combine(
                        summary,
                        RunningStats { count: 1.0, value: number, squares: 0.0, rest: value.rest() },
                    );
                }
            }
            ReducerState::Numbers(numbers) => numbers.extend(value.number()),
            ReducerState::Set(set) if !set.contains(value) => _ = set.insert(value.clone()),
            ReducerState::HyperLogLog(counter) => {
                let mut element = WireWriter::default();
                write_value(&mut element, value);
                let _ = hyperloglog::add(counter, &element.0, SPARSE_MAX_BYTES);
            }
            ReducerState::Set(_) | ReducerState::TopRows(_) => {}
        }
    }

    #[inline]
    fn combine(&self, summary: &mut RunningStats, other: RunningStats) {
        let count = summary.count + other.count;
        match self {
            Reducer::Min(_) | Reducer::Max(_) => {
                let [old, new] = [*summary, other].map(|own| (own.value, own.rest.unwrap_or(0)));
                let is_better = if let Reducer::Min(_) = self { new < old } else { new > old };
                if is_better {
                    *summary = other;
                }
            }
            // Use the parallel form of Welford's algorithm. Unlike a plain sum of squares, it stays accurate for large
            // numbers that are close together.
            Reducer::Deviation(_) => {
                let distance = other.value - summary.value;
                let share = other.count / count.max(1.0);
                summary.squares += other.squares + summary.count * share * distance * distance;
                summary.value += distance * share;
            }
            _ => summary.value += other.value,
        }
        summary.count = count;
    }

    /// Encodes a shard's partial state as a `Value` that [`Reducer::merge`] accepts.
    pub(super) fn part(&self, state: ReducerState) -> Value {
        let packed =
            |numbers: &[f64]| Value::Text(numbers.iter().flat_map(|number| number.to_le_bytes()).collect());
        match state {
            ReducerState::RunningStats(RunningStats { count, value, squares, rest: None }) => {
                packed(&[count, value, squares])
            }
            ReducerState::RunningStats(RunningStats { count, value, squares, rest: Some(rest) }) => {
                packed(&[count, value, squares, rest.into()])
            }
            ReducerState::Numbers(numbers) => packed(&numbers),
            ReducerState::Set(set) => Value::List(set.into_iter().collect()),
            ReducerState::HyperLogLog(counter) => Value::Text(counter),
            ReducerState::TopRows(top) => {
                Value::List(top.into_sorted(self.picks().0).map(Value::List).collect())
            }
        }
    }

    /// Merges in another shard's state. Returns `None` if `part` is not a valid state for this reducer.
    pub(super) fn merge(&self, state: &mut ReducerState, part: Value) -> Option<()> {
        match (state, part) {
            (ReducerState::RunningStats(summary), Value::Text(bytes)) => {
                let mut numbers = unpacked(&bytes);
                let count = numbers.next()?;
                let value = numbers.next()?;
                let squares = numbers.next()?;
                let rest = numbers.next().map(|rest| rest as i16);
                self.combine(summary, RunningStats { count, value, squares, rest });
            }
            (ReducerState::Numbers(numbers), Value::Text(bytes)) => numbers.extend(unpacked(&bytes)),
            (ReducerState::Set(set), Value::List(values)) => set.extend(values),
            (ReducerState::HyperLogLog(counter), Value::Text(other)) => {
                hyperloglog::encoding(&other)?;
                let own = std::mem::replace(counter, other);
                if own != hyperloglog::empty() {
                    let mut registers = HllRegisters::new();
                    registers.merge(&own).and(registers.merge(counter)).ok()?;
                    registers.write_to(counter, SPARSE_MAX_BYTES).ok()?;
                }
            }
            (ReducerState::TopRows(top), Value::List(rows)) => {
                let Reducer::Pick { columns, selection, shape } = self else { return None };
                let width = columns.len() + usize::from(matches!(shape, PickedRowsFormat::Sample));
                for row in &rows {
                    top.offer(selection, row.items().get(..width)?.into());
                }
            }
            _ => return None,
        }
        Some(())
    }

    pub(super) fn result(&self, state: ReducerState) -> Value {
        Value::Number(match (self, state) {
            (Reducer::Mean(_), ReducerState::RunningStats(summary)) => summary.value / summary.count,
            (Reducer::Deviation(_), ReducerState::RunningStats(summary)) => {
                (summary.squares / (summary.count - 1.0).max(1.0)).sqrt()
            }
            (_, ReducerState::RunningStats(summary)) => {
                return Value::from_parts(summary.value, summary.rest);
            }
            (Reducer::Quantile(_, share), ReducerState::Numbers(mut numbers)) if !numbers.is_empty() => {
                let rank = ((share * numbers.len() as f64).ceil() as usize).max(1);
                *numbers.select_nth_unstable_by(rank - 1, f64::total_cmp).1
            }
            (_, ReducerState::Numbers(_)) => f64::NAN,
            (Reducer::List(_), state) => return self.part(state),
            (_, ReducerState::Set(set)) => set.len() as f64,
            (_, ReducerState::HyperLogLog(counter)) => hyperloglog::cardinality(&counter).unwrap_or(0) as f64,
            (_, ReducerState::TopRows(top)) => {
                let (selection, shape) = self.picks();
                return shape.of(top.into_sorted(selection).skip(selection.start));
            }
        })
    }

    fn picks(&self) -> (&SortAndLimit, &PickedRowsFormat) {
        let Reducer::Pick { selection, shape, .. } = self else {
            unreachable!("no other reducer keeps rows")
        };
        (selection, shape)
    }
}

impl PickedRowsFormat {
    fn of(&self, rows: impl Iterator<Item = Row>) -> Value {
        let first = |mut row: Row| row.swap_remove(0);
        match self {
            PickedRowsFormat::FirstValue => rows.map(first).find(Value::exists).unwrap_or(Value::Null),
            PickedRowsFormat::Sample => Value::List(rows.map(first).collect()),
            PickedRowsFormat::Maps(names) => {
                let pairs =
                    |row| names.iter().cloned().zip(row).filter(|(_, value)| *value != Value::Missing);
                Value::List(rows.map(|row| Value::Map(pairs(row).collect())).collect())
            }
        }
    }
}

fn unpacked(bytes: &[u8]) -> impl Iterator<Item = f64> {
    bytes.as_chunks().0.iter().copied().map(f64::from_le_bytes)
}
