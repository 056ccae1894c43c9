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
//! See [`command_table::Row`] for the other builder methods. A command is in its group's ACL category, unless the row
//! overrides that with `acl`.

use crate::exec::Cx;
use crate::exec::handlers::{CommandSpec, Handler, HandlerResult};
use command_table::{DatabaseSpec, Flags, Group};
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
    bitmap: Group::Bitmap, acl!(BITMAP);
    bloom: Group::Module(Module::Bloom), acl!(BLOOM);
    cluster: Group::Cluster, acl!();
    connection: Group::Connection, acl!(CONNECTION);
    generic: Group::Generic, acl!(KEYSPACE);
    geo: Group::Geo, acl!(GEO);
    hash: Group::Hash, acl!(HASH);
    hyperloglog: Group::Hyperloglog, acl!(HYPERLOGLOG);
    json: Group::Module(Module::Json), acl!(JSON);
    list: Group::List, acl!(LIST);
    pubsub: Group::Pubsub, acl!();
    scripting: Group::Scripting, acl!(SCRIPTING);
    sentinel: Group::Sentinel, acl!();
    server: Group::Server, acl!();
    set: Group::Set, acl!(SET);
    sorted_set: Group::SortedSet, acl!(SORTEDSET);
    stream: Group::Stream, acl!(STREAM);
    string: Group::String, acl!(STRING);
    transactions: Group::Transactions, acl!(TRANSACTION);
}

/// Creates the row for a search command. These commands count as accessing database 0, which holds all search indexes.
pub(crate) const fn search(name: &'static str, arity: i32, flags: Flags, handler: Handler) -> CommandSpec {
    CommandSpec::new(Group::Module(Module::Search), name, arity, flags, handler)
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
