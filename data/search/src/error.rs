//! Errors in index definitions, queries and documents.

use std::fmt;

/// Client input quoted in an error message: truncated, and without control characters.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct InputExcerpt(Box<str>);

impl<T: AsRef<[u8]> + ?Sized> From<&T> for InputExcerpt {
    fn from(bytes: &T) -> InputExcerpt {
        const MAX_BYTES: usize = 128;
        let bytes = bytes.as_ref();
        let text = String::from_utf8_lossy(&bytes[..bytes.len().min(MAX_BYTES)]);
        InputExcerpt(text.replace(char::is_control, " ").into())
    }
}

impl fmt::Display for InputExcerpt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// A search command error. Its `Display` text is the complete error reply. As in Redis, most of these replies lack a
/// code such as `ERR`.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Error {
    #[error("Timeout limit was reached")]
    Timeout,
    #[error("ERR {0} is not supported")]
    Unsupported(InputExcerpt),
    #[error("ERR too many {what}: the limit is {limit}")]
    Limit { what: &'static str, limit: usize },
    #[error("ERR the index was altered during the search")]
    Altered,

    #[error("Unknown argument `{0}`")]
    UnknownArgument(InputExcerpt),
    #[error("Unknown argument `{0}` at position {1} for <main>")]
    UnknownOption(InputExcerpt, usize),
    #[error("Bad arguments for {0}: Expected an argument, but none provided")]
    MissingArgument(&'static str),
    #[error("Bad arguments for {0}: Could not convert argument to expected type")]
    WrongArgument(&'static str),
    #[error("Bad arguments for {0}: Value is outside acceptable bounds")]
    OutOfBounds(&'static str),

    #[error("Syntax error at offset {0} near '{1}': {2}")]
    Expression(usize, InputExcerpt, &'static str),
    #[error("Could not find the value for a parameter name, consider using EXISTS if applicable for {0}")]
    NoValue(InputExcerpt),
    #[error("Could not convert value '{0}' to a number")]
    NotANumber(InputExcerpt),
    #[error("Invalid type for argument {0} in function '{1}'")]
    ArgumentType(usize, &'static str),
    #[error("Bad format string: it can have `%%`, and `%s` once for each argument")]
    Format,
    #[error("No such reducer: {0}")]
    UnknownReducer(InputExcerpt),
    #[error("LOAD cannot be applied after projectors or reducers")]
    LoadAfterGroups,
    #[error("ERR cannot decode the rows from another node")]
    DamagedRows,

    #[error("No schema found")]
    NoSchema,
    #[error("Fields arguments are missing")]
    NoFields,
    #[error("Field `{0}` does not have a type")]
    NoFieldType(InputExcerpt),
    #[error("Invalid field type for field `{0}`")]
    FieldType(InputExcerpt),
    #[error("Duplicate field in schema - {0}")]
    DuplicateField(InputExcerpt),
    #[error("ERR the name `{0}` would be read as an option of the field before it")]
    AmbiguousField(InputExcerpt),
    #[error("Invalid JSONPath '{0}'")]
    Path(InputExcerpt),
    #[error("Tag separator must be a single character. Got `{0}`")]
    Separator(InputExcerpt),
    #[error("Missing mandatory parameter: cannot create {0} index without specifying {1} argument")]
    MissingVectorParameter(&'static str, &'static str),
    #[error("Bad arguments for algorithm {0}: {1}")]
    VectorParameter(&'static str, InputExcerpt),
    #[error("ALTER must be followed by SCHEMA")]
    AlterWithoutSchema,
    #[error("Unknown action passed to ALTER SCHEMA")]
    AlterAction,

    #[error("Syntax error at offset {0} near {1}")]
    Syntax(usize, InputExcerpt),
    #[error("Unknown field at offset {0} near {1}")]
    UnknownField(usize, InputExcerpt),
    #[error("Expected a {0} field at offset {1} near {2}")]
    ExpectedField(&'static str, usize, InputExcerpt),
    #[error("No such parameter `{0}`")]
    NoParameter(InputExcerpt),
    #[error("Duplicate parameter `{0}`")]
    DuplicateParameter(InputExcerpt),
    #[error("Parameters must be specified in PARAM VALUE pairs")]
    ParameterPairs,
    #[error("Invalid attribute {0}")]
    Attribute(InputExcerpt),
    #[error("Invalid value ({1}) for `{0}`")]
    Value(&'static str, InputExcerpt),
    #[error("'ismissing' requires field '{0}' to be defined with 'INDEXMISSING'")]
    NoIndexMissing(InputExcerpt),
    #[error("Use `INDEXEMPTY` in field creation in order to index and query for empty strings")]
    NoIndexEmpty,
    #[error("field does not support phonetics")]
    NoPhonetics,
    #[error("No such field")]
    NoSuchField,
    #[error("Not a tag field")]
    NoTagField,
    #[error("No such scorer {0}")]
    Scorer(InputExcerpt),
    #[error("EXPLAINSCORE must be accompanied with WITHSCORES")]
    ExplanationWithoutScores,
    #[error("Cannot use highlight/summarize because NOOFFSETS or NOHL was specified at index level")]
    NoHighlighting,
    #[error("Invalid GeoFilter {0}")]
    Geo(&'static str),
    #[error(
        "Error parsing vector similarity query: query vector blob size ({0}) does not match index's expected size ({1})."
    )]
    VectorSize(usize, usize),
    #[error("Error parsing vector similarity query: query vector has a component that is not finite")]
    VectorNotFinite,
    #[error("Error parsing vector similarity parameters: Invalid option `{0}`")]
    VectorOption(InputExcerpt),
    #[error("Property `{0}` already exists in schema")]
    PropertyExists(InputExcerpt),
    #[error("Property `{0}` specified more than once")]
    DuplicateProperty(InputExcerpt),
    #[error("Property `{0}` not loaded nor in schema")]
    UnknownProperty(InputExcerpt),
    #[error("{0} exceeds maximum of {1}")]
    Results(&'static str, usize),
    #[error("The `offset` of the LIMIT must be 0 when `num` is 0")]
    OffsetWithoutResults,
    #[error("DIALECT requires a non negative integer >=1 and <= 4")]
    Dialect,
}

/// The reason why a document could not be indexed. FT.INFO reports the message.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub(crate) enum DocumentError {
    #[error("Invalid numeric value: '{0}'")]
    Number(InputExcerpt),
    #[error("Invalid geo string: '{0}'")]
    Geo(InputExcerpt),
    #[error("Could not add vector with blob size {0} (expected size {1})")]
    VectorSize(usize, usize),
    #[error("Invalid vector length. Expected {1}, got {0}")]
    VectorLength(usize, usize),
    #[error("Invalid vector: a component is not finite")]
    VectorNotFinite,
    #[error("Invalid JSON type for the field `{0}`")]
    JsonType(InputExcerpt),
    #[error("Too many words in the field `{0}`")]
    Words(InputExcerpt),
}
