//! Paths and writes with the semantics of Valkey's JSON module, where these differ from Redis.
//!
//! A write has two phases. First, the [`WriteCommand`] is *planned*, which computes its [`DocumentEdit`]s and the results for the
//! reply without changing the document. Then the edits are applied. Only planning can fail.

mod compatibility;
mod edit;
mod parse;
mod pointer;
mod select;
mod syntax;
mod write;

pub use compatibility::RedisCompatibility;
pub use edit::{DocumentEdit, EditList, ReplicatedCommand};
pub use syntax::Path;
pub use write::{LimitMode, WriteCommand, WriteOperation, WritePlan};

use crate::path::BudgetExceeded;

/// A path or write error. The messages match Valkey's replies.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    TooComplex(#[from] BudgetExceeded),
    #[error("SYNTAXERR Failed to parse JSON string due to syntax error")]
    InvalidJson,
    #[error("SYNTAXERR Invalid JSON path")]
    InvalidPath,
    #[error("SYNTAXERR Invalid object member name")]
    InvalidName,
    #[error("SYNTAXERR Invalid number")]
    InvalidNumber,
    #[error("SYNTAXERR Invalid identifier")]
    InvalidWord,
    #[error("SYNTAXERR Invalid dot sequence")]
    InvalidDots,
    #[error("SYNTAXERR Expression token cannot be empty")]
    EmptyBracket,
    #[error("SYNTAXERR Array index is not a number")]
    InvalidIndex,
    #[error("SYNTAXERR Step in the slice cannot be zero")]
    ZeroStep,
    #[error("SYNTAXERR Dollar sign cannot apply to non-root element")]
    NotAtRoot,
    #[error("ERR Invalid use of wildcard")]
    WildcardOfScalar,
    #[error("NONEXISTENT JSON path does not exist")]
    NoPath,
    #[error("WRONGTYPE JSON element is not a number")]
    NotNumber,
    #[error("WRONGTYPE JSON element is not a bool")]
    NotBool,
    #[error("WRONGTYPE JSON element is not a string")]
    NotString,
    #[error("WRONGTYPE JSON element is not an object")]
    NotObject,
    #[error("WRONGTYPE JSON element is not an array")]
    NotArray,
    #[error("WRONGTYPE Value is not a number")]
    OperandNotNumber,
    #[error("WRONGTYPE Value is not a string")]
    OperandNotString,
    #[error("OVERFLOW Addition would overflow")]
    SumOverflow,
    #[error("OVERFLOW Multiplication would overflow")]
    ProductOverflow,
    #[error("OUTOFBOUNDARIES Array index is out of bounds")]
    OutOfRange,
    #[error("LIMIT Document path nesting limit is exceeded")]
    DocumentTooDeep,
    #[error("LIMIT Parser recursion depth is exceeded")]
    PathTooDeep,
    #[error("ERROR Cannot insert a member into a non-object value")]
    MemberOfNonObject,
    /// The write has an undefined result in Valkey. Occurs only when replaying a write from Valkey's AOF or replication
    /// stream.
    #[error(
        "ERR the result of this write in Valkey is undefined, because it moves an array that it also changes"
    )]
    Undefined,
}

impl Error {
    /// Returns whether the error aborts evaluation of the whole path. Other errors only abort the current branch of a
    /// wildcard, slice, filter or `..`.
    pub fn ends_search(self) -> bool {
        use Error::*;
        matches!(
            self,
            TooComplex(_)
                | InvalidPath
                | InvalidName
                | InvalidNumber
                | InvalidWord
                | EmptyBracket
                | InvalidIndex
                | ZeroStep
                | PathTooDeep
        )
    }

    /// Returns whether the same command could succeed on a different document.
    pub fn depends_on_document(self) -> bool {
        use Error::*;
        matches!(
            self,
            InvalidPath
                | WildcardOfScalar
                | NoPath
                | NotNumber
                | NotBool
                | NotString
                | NotObject
                | NotArray
                | SumOverflow
                | ProductOverflow
                | OutOfRange
                | MemberOfNonObject
        )
    }
}
