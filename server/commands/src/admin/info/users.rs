//! The section Users, which Redis does not have: what each user consumes.

use super::{Text, safe_name};
use crate::exec::Cx;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// Writes one line per user. The threads report what they have done for a user at least once a second.
pub fn users(text: &mut Text, cx: &Cx<'_>) {
    for user in cx.server.acl.users() {
        let (usage, totals) = (&user.usage, &user.usage.totals);
        let get = |counter: &AtomicU64| counter.load(Relaxed);
        text.field(
            &format!("user_{}", safe_name(&user.name).replace(['=', ','], "_")),
            format_args!(
                "connections={},memory={},commands={},input_bytes={},output_bytes={},cpu_usec={},delayed={},delays={},\
                 refused_connections={},evicted_connections={}",
                get(&usage.connections),
                get(&usage.memory_bytes),
                get(&totals.commands),
                get(&totals.in_bytes),
                get(&totals.out_bytes),
                get(&totals.nanos) / 1000,
                get(&usage.delayed),
                get(&totals.delays),
                get(&totals.refused),
                get(&totals.evicted),
            ),
        );
    }
}
