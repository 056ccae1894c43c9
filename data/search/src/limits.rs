//! Limits on index definitions and queries. Exceeding a limit is an error unless noted otherwise.

/// Fields per index.
pub const FIELDS: usize = 1024;
/// TEXT fields per index.
pub const TEXT_FIELDS: usize = 128;
/// Words or tags per document field. `FIELD_BYTES` limits their total size.
pub const WORDS: u32 = 1 << 24;
pub const FIELD_BYTES: usize = 1 << 30;
/// Dimensions per vector.
pub const DIMENSIONS: usize = 32_768;
/// The M parameter of an HNSW field.
pub const LINKS: usize = 512;
/// Nesting depth of parentheses, negations and field modifiers.
pub const NESTING: usize = 256;
/// Words, tags and other conditions per query.
pub const CLAUSES: usize = 100_000;
/// Total size of the values that an expression reads and creates for one row.
pub const EXPRESSION_BYTES: usize = 64 << 20;
/// Total length of an aggregation's expressions. A parameter counts each time it is used.
pub const PIPELINE_BYTES: usize = 1 << 20;
/// Properties per row, and steps per aggregation.
pub const PROPERTIES: usize = 4096;
/// GROUPBY, SORTBY and LIMIT steps per aggregation.
pub const STAGES: usize = 64;
/// Reducers per GROUPBY.
pub const REDUCERS: usize = 256;
/// Properties per SORTBY.
pub const SORT_KEYS: usize = 32;
/// VECTOR_RANGE conditions per query.
pub const VECTOR_RANGES: usize = 16;
/// Bytes substituted into a query from PARAMS and synonyms, counting every use.
pub const PARAMETER_BYTES: usize = 64 << 20;
/// Total number of words and tags that a query's patterns expand to.
pub const EXPANSIONS: usize = 1_000_000;
/// Characters per fuzzy word.
pub const FUZZY_CHARS: usize = 100;
/// Bytes per wildcard pattern.
pub const WILDCARD_BYTES: usize = 1024;
/// Operands of an AND that has SLOP or INORDER.
pub const NEAR_PARTS: usize = 1024;
/// The default maximum for both the offset and the count of LIMIT in FT.SEARCH.
pub const RESULTS: usize = 1_000_000;
/// Fields per RETURN clause.
pub const RETURNED_FIELDS: usize = 4096;
