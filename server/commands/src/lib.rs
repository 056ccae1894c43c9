//! Command handlers, and the executor that checks and runs them.
//!
//! Start with [`Executor::execute`]. Each IO thread has an [`Executor`], which takes an [`Invocation`], runs it against
//! the server state captured in a [`BatchContext`], and returns an [`ExecutionOutcome`]. [`DataDirLoader`] loads the AOF or RDB file at
//! startup, and [`Metrics`] holds the values reported by INFO and to Prometheus. Call [`register`] before using any of
//! them.
//!
//! Handlers are in the `types`, `keys`, `clients`, `scripting`, `search` and `admin` modules. Each file ends with a
//! table that declares its commands; see `common::row`.

#[macro_use]
extern crate command_table;

mod exec;
mod common;
mod types;
mod scripting;
mod keys;
mod search;
mod clients;
mod metrics;
mod admin;

pub use admin::introspection::all_docs;
pub use admin::introspection::syntax::{ArgumentDoc, ArgumentKind, arguments_of};
pub use exec::cx::BusyScriptResponder;
pub use exec::permissions::{WrongPasswordError, check_password, check_permission_now};
pub use exec::replay::DataDirLoader;
pub use exec::reply_limit::note_disconnection;
pub use exec::usage::CommandSizes;
pub use exec::writes::{WriteRefusal, check_now as check_writes};
pub use exec::{
    BatchContext, ClientReplyBuffer, ExecutionOutcome, Executor, Invocation, ServerConditions,
    ThreadCapabilities,
};
pub use metrics::Metrics;
pub use metrics::declare::{
    AnonymousView, InfoExposure, MetricDescriptor, MetricGroup, MetricKind, MetricValue, MetricVisitor,
    PrometheusExposure,
};
pub use metrics::values::CallTotals;

use crate::common::type_commands::TypeCommands;
use crate::exec::handlers::CommandSpec;
use keyspace::{Type, with_type};

/// The command tables that do not belong to a data type.
const FAMILIES: &[&[CommandSpec]] = &[
    admin::acl::COMMANDS,
    admin::cluster::COMMANDS,
    admin::commandlog::COMMANDS,
    admin::config::COMMANDS,
    admin::config::search::COMMANDS,
    admin::debug::COMMANDS,
    admin::hotkeys::COMMANDS,
    admin::introspection::COMMANDS,
    admin::latency::COMMANDS,
    admin::memory::COMMANDS,
    admin::move_check::COMMANDS,
    admin::persistence::COMMANDS,
    admin::preserved_data::COMMANDS,
    admin::restore_state::COMMANDS,
    admin::replication::COMMANDS,
    admin::sentinel::COMMANDS,
    admin::server::COMMANDS,
    admin::slot_sync::COMMANDS,
    clients::client::COMMANDS,
    clients::connection::COMMANDS,
    clients::pubsub::COMMANDS,
    clients::transactions::COMMANDS,
    keys::COMMANDS,
    keys::bless::COMMANDS,
    keys::database::COMMANDS,
    keys::expire::COMMANDS,
    keys::migrate::COMMANDS,
    keys::restore_parts::COMMANDS,
    keys::object::COMMANDS,
    keys::scan::COMMANDS,
    keys::sort::COMMANDS,
    scripting::eval::COMMANDS,
    scripting::function::COMMANDS,
    search::aggregations::COMMANDS,
    search::between_nodes::COMMANDS,
    search::definitions::COMMANDS,
    search::documents::COMMANDS,
    search::suggestions::COMMANDS,
    search::word_lists::COMMANDS,
    search::queries::COMMANDS,
];

const fn families_of(of: Type) -> &'static [&'static [CommandSpec]] {
    with_type!(of, T => T::COMMANDS)
}

// Checks at compile time that every command declaration has all its required parts.
const _: () = {
    const fn assert_complete(mut families: &[&[CommandSpec]]) {
        while let [family, rest @ ..] = families {
            CommandSpec::assert_complete(family);
            families = rest;
        }
    }
    assert_complete(FAMILIES);
    let mut types = Type::ALL;
    while let [of, rest @ ..] = types {
        assert_complete(families_of(*of));
        types = rest;
    }
};

/// Registers all commands. Must be called before anything else.
pub fn register() {
    let of_types = Type::ALL.iter().flat_map(|&of| families_of(of));
    crate::exec::handlers::register(&FAMILIES.iter().chain(of_types).copied().collect::<Vec<_>>());
}
