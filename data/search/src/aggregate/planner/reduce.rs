//! Parses the arguments of a REDUCE clause.

use super::columns::ColumnResolver;
use crate::aggregate::reducers::{PickedRowsFormat, Reducer};
use crate::aggregate::syntax::{ReduceClause, bare};
use crate::aggregate::table::ReplyColumn;
use crate::aggregate::top::{SortAndLimit, SortKey};
use crate::arguments::{ArgCursor, keyword};
use crate::error::Error;
use crate::limits;
use std::collections::BTreeSet;

/// The maximum length of a COLLECT field name. It is limited because the name is copied into every collected entry.
const COLLECTED_NAME_MAX_BYTES: usize = 256;

impl ReduceClause<'_> {
    pub(super) fn property(&self) -> Vec<u8> {
        self.name.map(Vec::from).unwrap_or_else(|| {
            let args = self.args.iter().map(|arg| bare(arg)).collect::<Vec<_>>().join(&b',');
            [b"__generated_alias", self.function, &args].concat().to_ascii_lowercase()
        })
    }

    pub(super) fn plan(&self, columns: &mut ColumnResolver<'_>) -> Result<Reducer, Error> {
        let mut cursor = ArgCursor(self.args);
        let mut column = || columns.find(bare(cursor.value("REDUCE")?));
        let reducer = match keyword(self.function).as_str() {
            "COUNT" => Reducer::Count,
            "SUM" => Reducer::Sum(column()?),
            "AVG" => Reducer::Mean(column()?),
            "MIN" => Reducer::Min(column()?),
            "MAX" => Reducer::Max(column()?),
            "STDDEV" => Reducer::Deviation(column()?),
            "QUANTILE" => Reducer::Quantile(column()?, cursor.number_in("QUANTILE", 0.0..=1.0)?),
            "COUNT_DISTINCT" => Reducer::CountDistinct(column()?),
            "COUNT_DISTINCTISH" => Reducer::EstimateDistinct(column()?),
            "TOLIST" => Reducer::List(column()?),
            "RANDOM_SAMPLE" => Reducer::Pick {
                columns: vec![column()?],
                selection: SortAndLimit::first(
                    cursor.count("RANDOM_SAMPLE")?,
                    vec![SortKey { column: 1, is_descending: false }],
                ),
                shape: PickedRowsFormat::Sample,
            },
            "FIRST_VALUE" => {
                let value = column()?;
                let by =
                    if cursor.0.len() > 1 && cursor.flag("BY") { std::mem::take(&mut cursor.0) } else { &[] };
                pick(
                    vec![value],
                    SortAndLimit::first(1, columns.sort_keys(by)?),
                    PickedRowsFormat::FirstValue,
                )
            }
            "COLLECT" => collect(&mut cursor, columns)?,
            _ => return Err(Error::UnknownReducer(self.function.into())),
        };
        cursor.next().map_or(Ok(reducer), |extra| Err(Error::UnknownArgument(extra.into())))
    }
}

/// Creates a [`Reducer::Pick`], appending the sort columns to the picked columns.
fn pick(mut columns: Vec<usize>, mut selection: SortAndLimit, shape: PickedRowsFormat) -> Reducer {
    for key in &mut selection.keys {
        columns.push(std::mem::replace(&mut key.column, columns.len()));
    }
    Reducer::Pick { columns, selection, shape }
}

fn collect(cursor: &mut ArgCursor<'_>, columns: &mut ColumnResolver<'_>) -> Result<Reducer, Error> {
    if !cursor.flag("FIELDS") {
        return Err(Error::MissingArgument("FIELDS"));
    }
    let mut seen = BTreeSet::new();
    let names: Vec<Vec<u8>> = match (!cursor.flag("*")).then(|| cursor.list("FIELDS")).transpose()? {
        None | Some([b"*"]) => columns.list.iter().filter_map(ReplyColumn::name).cloned().collect(),
        Some(names) => {
            names.iter().map(|name| bare(name)).filter(|&name| seen.insert(name)).map(Vec::from).collect()
        }
    };
    if names.iter().any(|name| name.len() > COLLECTED_NAME_MAX_BYTES) {
        return Err(Error::Limit { what: "bytes in a COLLECT name", limit: COLLECTED_NAME_MAX_BYTES });
    }
    columns.collected += names.len();
    if columns.collected > limits::PROPERTIES {
        return Err(Error::Limit { what: "fields in COLLECT", limit: limits::PROPERTIES });
    }
    let picked = names.iter().map(|name| columns.find(name)).collect::<Result<_, _>>()?;
    let mut selection = SortAndLimit::first(usize::MAX, Vec::new());
    while let Some(option) = cursor.next() {
        match keyword(option).as_str() {
            "DISTINCT" => selection.distinct_columns = Some(names.len()),
            "SORTBY" => selection.keys = columns.sort_keys(cursor.list("SORTBY")?)?,
            "LIMIT" => {
                selection.start = cursor.count("LIMIT")?;
                selection.end = selection.start + cursor.count("LIMIT")?;
            }
            _ => return Err(Error::UnknownArgument(option.into())),
        }
    }
    Ok(pick(picked, selection, PickedRowsFormat::Maps(names)))
}
