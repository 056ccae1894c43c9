//! The limits of definitions and queries. Exceeding one is an error, unless its comment says otherwise.

/// The fields of an index.
pub const FIELDS: usize = 1024;
/// The TEXT fields of an index.
pub const TEXT_FIELDS: usize = 128;
/// The words or tags in one field of a document, and their bytes.
pub const WORDS: u32 = 1 << 24;
pub const FIELD_BYTES: usize = 1 << 30;
/// The components of a vector.
pub const DIMENSIONS: usize = 32_768;
/// M of an HNSW field.
pub const LINKS: usize = 512;
/// Parentheses, negations and field names inside each other.
pub const NESTING: usize = 256;
/// The words, tags and other conditions of a query.
pub const CLAUSES: usize = 100_000;
/// The values that an expression reads and makes for one row, together.
pub const EXPRESSION_BYTES: usize = 64 << 20;
/// The text of all expressions of an aggregation. A parameter counts each time that it is used.
pub const PIPELINE_BYTES: usize = 1 << 20;
/// The properties of a row, and the steps of an aggregation.
pub const PROPERTIES: usize = 4096;
/// The steps with GROUPBY, SORTBY or LIMIT.
pub const STAGES: usize = 64;
/// The reducers of one GROUPBY.
pub const REDUCERS: usize = 256;
/// The properties of one SORTBY.
pub const SORT_KEYS: usize = 32;
/// The VECTOR_RANGE conditions of a query.
pub const VECTOR_RANGES: usize = 16;
/// The bytes that a query takes from PARAMS and synonyms. One counts each time that it is used.
pub const PARAMETER_BYTES: usize = 64 << 20;
/// The words and tags to which all patterns and stems of a query expand.
pub const EXPANSIONS: usize = 1_000_000;
/// The characters of a fuzzy word.
pub const FUZZY_CHARS: usize = 100;
/// The bytes of a wildcard pattern.
pub const WILDCARD_BYTES: usize = 1024;
/// The parts of an AND with SLOP or INORDER.
pub const NEAR_PARTS: usize = 1024;
/// Each of the two numbers of LIMIT in FT.SEARCH, by default.
pub const RESULTS: usize = 1_000_000;
/// The fields of RETURN.
pub const RETURNED_FIELDS: usize = 4096;
/// SORTBY compares only this many bytes of a TEXT or TAG field that is not SORTABLE.
pub const SORT_BYTES: usize = 256;
