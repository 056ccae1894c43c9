//! The result, as `--json` and the dashboard get it. Names have no control characters, but are not escaped for HTML.

use serde::Serialize;

/// In all lists, the item with the most memory comes first.
#[derive(Default, Serialize)]
pub struct Report {
    /// Every key was counted.
    pub is_exact: bool,
    /// The size of the sample.
    pub measured_keys: u64,
    /// Every key of at least this size was counted. `None` if a key of any size can be missing.
    pub certain_bytes: Option<u64>,
    pub total: Amount,
    pub prefixes: Vec<Prefix>,
    pub types: Vec<Part>,
    pub databases: Vec<Part>,
    pub largest_keys: Vec<LargeKey>,
    /// About how many keys the user may not read. They are in no other figure.
    pub hidden_keys: u64,
    /// `None` for files, and if some keys were left out.
    pub balance: Option<Balance>,
    pub compression: Compression,
    /// Sentences about how exact the result is.
    pub notes: Vec<String>,
    /// Why the keys of some nodes are missing.
    pub errors: Vec<String>,
}

/// The memory that `value-compression` saves.
#[derive(Clone, Copy, Default, Serialize)]
pub struct Compression {
    /// On the measured nodes, as their INFO says.
    pub saved_bytes: u64,
    /// What Balas would save for the keys of files, and of nodes that do not compress. `None` if it was not estimated.
    pub possible_saving_bytes: Option<u64>,
}

#[derive(Clone, Copy, Default, Serialize)]
pub struct Amount {
    pub bytes: u64,
    /// With a probability of 95 % or more, the true number of bytes differs by at most this.
    pub margin_bytes: u64,
    pub keys: u64,
    pub bytes_without_expiry: u64,
    pub keys_without_expiry: u64,
}

#[derive(Serialize)]
pub struct Part {
    pub name: String,
    #[serde(flatten)]
    pub amount: Amount,
}

#[derive(Serialize)]
pub struct Prefix {
    /// Such as `user:*:cart`. A key belongs to only one of the prefixes of a list.
    pub name: String,
    #[serde(flatten)]
    pub amount: Amount,
    pub types: Vec<Part>,
    /// If there are any, they add up to this prefix.
    pub prefixes: Vec<Prefix>,
}

#[derive(PartialEq, Serialize)]
pub struct LargeKey {
    pub name: String,
    #[serde(rename = "type")]
    pub type_name: String,
    pub bytes: u64,
    pub has_expiry: bool,
    pub database: u64,
    /// The address of its node, or the path of its file.
    pub source: String,
}

/// What INFO of the measured nodes says, compared with the keys.
#[derive(Default, Serialize)]
pub struct Balance {
    pub used_bytes: u64,
    /// The empty server, buffers, scripts and search indexes.
    pub overhead_bytes: u64,
    /// The rest, less the keys: the tables that hold the keys, and what the sample has missed.
    pub unexplained_bytes: u64,
}
