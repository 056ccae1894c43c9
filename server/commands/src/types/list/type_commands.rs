//! The `TypeCommands` implementation for lists.

use crate::common::prelude::*;
use crate::common::type_commands::TypeCommands;
use keyspace::types::EncodingLimits;
use keyspace::types::list::{ListEncodingView, ListValue, Node};

impl TypeCommands for ListValue {
    const COMMANDS: &'static [&'static [CommandSpec]] =
        &[super::COMMANDS, super::wait::COMMANDS, super::move_many::COMMANDS];
    const EVENTS: EventClasses = EventClasses::LIST;
    const DIGEST_NUMBER: u32 = 1;

    fn debug_details(&self, limits: &EncodingLimits) -> String {
        let ListEncodingView::Quicklist(quick) = self.encoding() else { return String::new() };
        format!(
            " ql_nodes:{} ql_avg_node:{:.2} ql_listpack_max:{} ql_compressed:{} ql_uncompressed_size:{}",
            quick.nodes().len(),
            quick.len() as f64 / quick.nodes().len() as f64,
            limits.list_max_listpack_size,
            u8::from(quick.compress_depth() > 0),
            quick.nodes().iter().map(Node::uncompressed_bytes).sum::<usize>()
        )
    }
}
