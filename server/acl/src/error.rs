//! Errors in ACL rules. The messages match Redis' where Redis has the same error.

#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum RuleError {
    #[error("Syntax error")]
    Syntax,
    #[error("Unknown command or category name in ACL")]
    UnknownCommand,
    #[error(
        "Adding a pattern after the * pattern (or the 'allkeys' flag) is not valid. To restrict the keys, \
         put 'resetkeys' before the pattern"
    )]
    AllKeysAlready,
    #[error(
        "Adding a pattern after the * pattern (or the 'allchannels' flag) is not valid. Put 'resetchannels' \
         first, to start with an empty list of channels"
    )]
    AllChannelsAlready,
    #[error("The password you are trying to remove from the user does not exist")]
    NoSuchPassword,
    #[error(
        "The password hash must be exactly 64 characters and contain only lowercase hexadecimal characters"
    )]
    BadHash,
    #[error("Allowing first-arg of a subcommand is not supported")]
    FirstArgOfSubcommand,
    #[error(
        "A limit must be limit:ops=, limit:bytes=, limit:memory=, limit:connections= or limit:cpu= with a value, \
         or limit:none"
    )]
    UnknownLimit,
    #[error(
        "The value of the limit must be a number for ops and connections, a memory value such as 10mb for bytes \
         and memory, and a percentage such as 25% for cpu"
    )]
    BadLimit,
    #[error("The provided database ID is out of range")]
    DatabaseOutOfRange,
    #[error("The specified role does not exist")]
    NoSuchRole,
}
