//! The voters' answer to a master that wants to stop waiting for a replica.

/// Whether the voters have confirmed a master's role since its latest request. The voters are the masters of a cluster,
/// or the Sentinels.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DropConfirmation {
    /// There are no voters, or too few of them are able to confirm.
    NotNeeded,
    Pending,
    Confirmed,
}
