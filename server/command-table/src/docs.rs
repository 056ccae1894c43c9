//! Command documentation for COMMAND and COMMAND DOCS. It does not affect execution.

/// The documentation of a command.
pub struct CommandDocs {
    pub summary: &'static str,
    pub since: &'static str,
    /// `None` if the command has no meaningful time complexity.
    pub complexity: Option<&'static str>,
    /// The argument syntax. Empty if the command takes no arguments.
    pub syntax: &'static str,
    pub tips: &'static [CommandTip],
    pub deprecated: Option<Deprecation>,
    /// Whether the command is for internal use. Reported as the `syscmd` doc flag.
    pub is_internal: bool,
}

impl CommandDocs {
    /// The documentation that a new `Row` starts with. The required fields are empty and must be filled in.
    pub(crate) const BLANK: CommandDocs = CommandDocs {
        summary: "",
        since: "",
        complexity: Some(""),
        syntax: "",
        tips: &[],
        deprecated: None,
        is_internal: false,
    };
}

#[derive(Clone, Copy)]
pub struct Deprecation {
    pub since: &'static str,
    pub replaced_by: &'static str,
}

/// A command tip: how clients and proxies can spread a command over a cluster and combine its replies.
#[derive(Clone, Copy, PartialEq, Eq, Debug, strum::IntoStaticStr)]
#[strum(const_into_str)]
pub enum CommandTip {
    #[strum(serialize = "nondeterministic_output")]
    NondeterministicOutput,
    #[strum(serialize = "nondeterministic_output_order")]
    NondeterministicOrder,
    /// A client-side cache must not store the reply.
    #[strum(serialize = "dont_cache")]
    DontCache,
    #[strum(serialize = "request_policy:all_nodes")]
    ToAllNodes,
    #[strum(serialize = "request_policy:all_shards")]
    ToAllShards,
    #[strum(serialize = "request_policy:multi_shard")]
    ToShardsOfKeys,
    #[strum(serialize = "request_policy:special")]
    SpecialRequest,
    #[strum(serialize = "response_policy:all_succeeded")]
    AllMustSucceed,
    #[strum(serialize = "response_policy:one_succeeded")]
    OneMustSucceed,
    #[strum(serialize = "response_policy:agg_sum")]
    SumOfReplies,
    #[strum(serialize = "response_policy:agg_min")]
    MinOfReplies,
    #[strum(serialize = "response_policy:agg_logical_and")]
    AndOfReplies,
    #[strum(serialize = "response_policy:special")]
    SpecialResponse,
}
