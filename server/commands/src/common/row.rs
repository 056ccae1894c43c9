//! Constructors for command table rows, one per COMMAND DOCS group.
//!
//! ```text
//! row::string("strlen", 2, flags!(READONLY | FAST), strlen)     name, arity, flags, handler
//!     .keys(&[KeySpec::index(1).flags(key!(RO))])
//!     .since("2.2.0")                                           required
//!     .summary("Returns the length of a string.")               required
//!     .complexity("O(1)")                                       required
//!     .syntax("key:key"),                                       required if there are arguments
//! ```
//!
//! See [`command_table::CommandRow`] for the other builder methods. A command is in its group's ACL category, unless the row
//! overrides that with `acl`.

use crate::exec::Cx;
use crate::exec::handlers::{CommandSpec, Handler, HandlerResult};
use command_table::{CommandGroup, DatabaseSpec, Flags};
use protocol::{Args, Module, ReplyError};

macro_rules! groups {
    ($($function:ident: $group:expr, $acl:expr;)*) => {$(
        pub(crate) const fn $function(
            name: &'static str,
            arity: i32,
            flags: Flags,
            handler: Handler,
        ) -> CommandSpec {
            CommandSpec::new($group, name, arity, flags, handler).acl($acl)
        }
    )*};
}

groups! {
    array: CommandGroup::Array, acl!(ARRAY);
    bitmap: CommandGroup::Bitmap, acl!(BITMAP);
    bloom: CommandGroup::Module(Module::Bloom), acl!(BLOOM);
    cluster: CommandGroup::Cluster, acl!();
    connection: CommandGroup::Connection, acl!(CONNECTION);
    count_min: CommandGroup::Module(Module::Bloom), acl!(CMS);
    cuckoo: CommandGroup::Module(Module::Bloom), acl!(CUCKOO);
    generic: CommandGroup::Generic, acl!(KEYSPACE);
    geo: CommandGroup::Geo, acl!(GEO);
    hash: CommandGroup::Hash, acl!(HASH);
    hyperloglog: CommandGroup::Hyperloglog, acl!(HYPERLOGLOG);
    json: CommandGroup::Module(Module::Json), acl!(JSON);
    list: CommandGroup::List, acl!(LIST);
    path_hash: CommandGroup::PathHash, acl!(PATHHASH);
    pubsub: CommandGroup::Pubsub, acl!();
    scripting: CommandGroup::Scripting, acl!(SCRIPTING);
    sentinel: CommandGroup::Sentinel, acl!();
    server: CommandGroup::Server, acl!();
    set: CommandGroup::Set, acl!(SET);
    sorted_set: CommandGroup::SortedSet, acl!(SORTEDSET);
    stream: CommandGroup::Stream, acl!(STREAM);
    string: CommandGroup::String, acl!(STRING);
    t_digest: CommandGroup::Module(Module::Bloom), acl!(TDIGEST);
    time_series: CommandGroup::Module(Module::TimeSeries), acl!(TIMESERIES);
    top_k: CommandGroup::Module(Module::Bloom), acl!(TOPK);
    vector_set: CommandGroup::Module(Module::VectorSet), acl!();
    transactions: CommandGroup::Transactions, acl!(TRANSACTION);
}

/// Creates the row for a search command. These commands count as accessing database 0, which holds all search indexes.
pub(crate) const fn search(name: &'static str, arity: i32, flags: Flags, handler: Handler) -> CommandSpec {
    CommandSpec::new(CommandGroup::Module(Module::Search), name, arity, flags, handler)
        .acl(acl!(SEARCH))
        .databases(DatabaseSpec::First)
}

/// Creates the row for a container command such as CONFIG. The container inherits the group of its subcommands, but not
/// their ACL category.
pub(crate) const fn container(
    name: &'static str,
    flags: Flags,
    subcommands: &'static [CommandSpec],
) -> CommandSpec {
    CommandSpec::new(subcommands[0].spec.group, name, -2, flags, without_subcommand)
        .subcommands(subcommands)
        .complexity("Varies by subcommand.")
}

/// The placeholder handler for container commands. It never runs, because a call without a subcommand fails the arity
/// check.
fn without_subcommand(_: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    Err(ReplyError::SYNTAX)
}
