//! Aggregations and their expressions: an error has one line, and a node understands the rows of its shards.

use keyspace::types::hash::HashValue;
use search::{AggregationPlan, Document, Error, HybridSearch, Index, IndexDefinition, RowQueue, SourceValue};
use std::cell::Cell;
use std::sync::Arc;

const SCHEMA: &str =
    "i SCHEMA text TEXT tags TAG SORTABLE n NUMERIC v VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2";
const FIELDS: [(&str, &str); 4] = [("n", "5"), ("tags", "13,52"), ("text", "red dogs"), ("v", "abcd")];
/// A pipeline can multiply its rows, so it is ended when it has asked for the time this often.
const TIMEOUT: usize = 100;

pub fn check(input: &[u8]) {
    if let Err(error) = reply(input) {
        assert!(!error.to_string().contains(['\r', '\n']));
    }
}

/// Each line of the input is an argument of FT.HYBRID or FT.AGGREGATE.
pub fn reply(input: &[u8]) -> Result<Vec<u8>, Error> {
    let definition = Arc::new(IndexDefinition::parse(&Vec::from_iter(SCHEMA.split(' ').map(str::as_bytes)))?);
    let args = Vec::from_iter(input.trim_ascii_end().split(|&byte| byte == b'\n'));
    if input.starts_with(b"SEARCH") {
        return HybridSearch::parse(&definition, &args).map(|_| Vec::new());
    }
    let aggregation = AggregationPlan::parse(&definition, &args)?;
    let calls = Cell::new(0);
    let is_late = &|| calls.replace(calls.get() + 1) > TIMEOUT;
    let shard = |fields: usize| {
        let (mut index, mut hash) = (Index::new(definition.clone(), 1), HashValue::new());
        hash.set_all(&FIELDS[..fields], &Default::default());
        let source = SourceValue::Hash { hash: &hash, now_ms: 0 };
        index.put(&[fields as u8], Document::extract(&definition, source));
        let read_key = |_: &[u8], read: &mut dyn FnMut(SourceValue<'_>, bool)| {
            read(source, fields == FIELDS.len());
            Ok(())
        };
        let rows = aggregation.scan((&definition, &index), None, &read_key, 1, is_late)?;
        Ok(RowQueue::decode(&rows.encode()).expect("rows"))
    };
    let (parts, mut out) = ((2..=FIELDS.len()).map(shard).collect::<Result<_, Error>>()?, Vec::new());
    let written =
        aggregation.finish(parts, 1, is_late).and_then(|table| table.reply(&mut out, true, is_late));
    assert_ne!(written, Err(Error::DamagedRows));
    written.map(|()| out)
}
