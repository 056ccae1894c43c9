//! The search engine behind the FT commands. It opens no sockets, reads no clock and starts no threads.
//!
//! ```text
//!  FT.CREATE ──▶ Definition ──▶ Document::extract ──▶ Index::put
//!  FT.SEARCH ──▶ Request ──▶ Index::search ──▶ Hits ──▶ Request::page, load, reply
//! ```
//!
//! Start with [`IndexDefinition`], an index's schema and options, and [`Index`], which holds one node's documents.
//! [`SearchRequest`] is a parsed FT.SEARCH command, and [`AggregationPlan`] is a planned FT.AGGREGATE command.
//!
//! docs/internals/search.md describes the data structures.

pub mod limits;
mod error;
mod arguments;
mod node_options;
mod wire;
mod deadline;
mod small_bytes;
mod postings;
mod doc_set;
mod inverted;
mod words;
mod synonyms;
mod vector;
pub mod expression;
mod definition;
mod document;
mod query;
mod scoring;
mod highlight;
mod hits;
mod options;
mod request;
mod reply;
mod stats;
mod index;
mod aggregate;
mod vocabulary;

pub use aggregate::{AggregationPlan, CursorOptions, HybridSearch, ResultTable, RoundPlan, RowQueue};
pub use arguments::Args;
pub use blocks::shared::transient_bytes;
pub use definition::{IndexDefinition, KeyType};
pub use document::{Document, SourceValue};
pub use error::Error;
pub use hits::{Hit, SearchHits};
pub use index::{AnalyzedDocument, DocumentReader, Index, MergeScheduler, VisibilityFilter};
pub use node_options::NodeOptions;
pub use request::SearchRequest;
pub use stats::{IndexStats, info};
pub use vocabulary::{SpellCheckRequest, TagValsRequest, TermCounts};
pub use words::lower_case;
