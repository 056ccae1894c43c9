//! Decides how a command is replayed and how its replies are compared. Most of that follows from its flags and tips.

use crate::reply::Order;
use command_table::{Acl, Command, CommandGroup, CommandTip, Flags};
use protocol::Argv;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Treatment {
    /// The command administers a server, reaches another one, or changes how a connection is served.
    Skip,
    Send,
    /// Sent inside MULTI, where it does not wait.
    Blocking,
    /// Sent on the connection that holds the subscriptions of all clients.
    Subscription,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Comparison {
    pub order: Order,
    /// The unit of the TTLs or expiry times in the reply.
    pub ttl_unit_ms: Option<u64>,
    /// The reply depends on time, chance or the server's internals, so it differs only if it is an unexpected error.
    pub varies: bool,
}

pub(crate) const EXACT: Comparison = Comparison { order: Order::Fixed, ttl_unit_ms: None, varies: false };
const VARIES: Comparison = Comparison { varies: true, ..EXACT };

pub(crate) fn treatment(command: &Command) -> Treatment {
    match (command.full_name.as_str(), command.spec.group) {
        ("ping" | "echo" | "select", _) => Treatment::Send,
        ("client|setname" | "client|getname" | "client|setinfo" | "client|id" | "client|info", _) => {
            Treatment::Send
        }
        ("migrate" | "script|debug" | "script|flush", _) => Treatment::Skip,
        (_, CommandGroup::Connection | CommandGroup::Cluster | CommandGroup::Sentinel) => Treatment::Skip,
        _ if command.docs.is_internal || command.spec.acl_categories().contains(Acl::ADMIN) => {
            Treatment::Skip
        }
        _ if command.has(Flags::PUSHES) => Treatment::Subscription,
        // As in Redis, it lacks the flag.
        ("ts.read", _) => Treatment::Blocking,
        _ if command.has(Flags::BLOCKING) => Treatment::Blocking,
        _ => Treatment::Send,
    }
}

pub(crate) fn comparison(command: &Command, argv: Argv<'_>) -> Comparison {
    let has_option = |word: &str| argv.iter().skip(2).any(|arg| arg.eq_ignore_ascii_case(word.as_bytes()));
    let has_tip = |tip| command.docs.tips.contains(&tip);
    let name = command.full_name.as_str();
    match name {
        "ttl" | "expiretime" | "httl" | "hexpiretime" | "sttl" | "sexpiretime" => {
            Comparison { ttl_unit_ms: Some(1000), ..EXACT }
        }
        "pttl" | "pexpiretime" | "hpttl" | "hpexpiretime" | "spttl" | "spexpiretime" => {
            Comparison { ttl_unit_ms: Some(1), ..EXACT }
        }
        "hgetall" => Comparison { order: Order::AnyOfPairs, ..EXACT },
        // These have the tip for nondeterministic output, but `times` fixes the ID, and the summary has no idle times.
        "xadd" => EXACT,
        "xpending" if argv.len() == 3 => EXACT,
        "pubsub|channels"
        | "pubsub|shardchannels"
        | "ts.mget"
        | "ts.mrange"
        | "ts.mrevrange"
        | "ts.queryindex"
        | "ts.querylabels"
        | "ft.tagvals"
        | "ft.dictdump"
        | "json.objkeys" => Comparison { order: Order::AnyOfItems, ..EXACT },
        "client|id" | "function|dump" | "function|list" | "vinfo" | "vlinks" | "vsim" | "vrandmember" => {
            VARIES
        }
        // Without a pattern of keys, BY leaves a set in the order of its hash table.
        "sort" | "sort_ro" if has_option("BY") && !has_by_pattern(argv) => VARIES,
        "xreadgroup" if has_option("CLAIM") => VARIES,
        "ts.incrby" | "ts.decrby" if !has_option("TIMESTAMP") => VARIES,
        // GT and LT compare two readings of the clock.
        _ if name.ends_with("expire") && (has_option("GT") || has_option("LT")) => VARIES,
        _ if command.has(Flags::PUSHES) && argv.len() == 1 => VARIES,
        _ if has_tip(CommandTip::NondeterministicOutput) || describes_server(command) => VARIES,
        _ if has_tip(CommandTip::NondeterministicOrder) => Comparison { order: Order::AnyOfItems, ..EXACT },
        _ => EXACT,
    }
}

fn describes_server(command: &Command) -> bool {
    const OF_MODULES: [&str; 6] = [".info", ".debug", ".scandump", ".profile", ".explain", ".cursor"];
    let name = command.full_name.as_str();
    match command.spec.group {
        CommandGroup::Server => name != "dbsize" && !command.has(Flags::WRITE),
        CommandGroup::Module(_) => OF_MODULES.iter().any(|part| name.contains(part)),
        _ => name.ends_with("|help"),
    }
}

fn has_by_pattern(argv: Argv<'_>) -> bool {
    let mut pairs = argv.iter().zip(argv.iter().skip(1)).skip(2);
    pairs.any(|(word, next)| word.eq_ignore_ascii_case(b"BY") && next.contains(&b'*'))
}
