//! CLUSTER and its subcommands, and CLUSTERSCAN.

pub(crate) mod arguments;
mod keys;
mod machine;
mod members;
pub(super) mod migrations;
mod scan;
mod slot_stats;
mod slots;
mod views;

use crate::common::prelude::*;
use command_table::DatabaseSpec;

fn help(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    let names: Vec<String> = SUBCOMMANDS.iter().map(|sub| sub.spec.name.to_ascii_uppercase()).collect();
    cx.reply.array(names.len() + 1);
    cx.reply.simple("CLUSTER <subcommand> [<arg> [value] [opt] ...]. Subcommands are:");
    names.iter().for_each(|name| cx.reply.simple(name));
    Ok(())
}

const SUBCOMMANDS: &[CommandSpec] = &[
    row::cluster("meet", -4, flags!(NO_ASYNC_LOADING | ADMIN | STALE), members::meet)
        .since("3.0.0")
        .summary("Joins this node with another one's cluster.")
        .complexity("O(1)")
        .syntax("ip port:integer [cluster-bus-port:integer@4.0.0]"),
    row::cluster("nodes", 2, flags!(STALE), views::nodes)
        .since("3.0.0")
        .summary("Shows the nodes as this one sees them.")
        .complexity("O(N) where N is the total number of Cluster nodes")
        .tips(&[Tip::NondeterministicOutput]),
    row::cluster("info", 2, flags!(STALE), views::info)
        .since("3.0.0")
        .summary("Shows whether the cluster is up, and counts its slots, nodes and messages.")
        .complexity("O(1)")
        .tips(&[Tip::NondeterministicOutput]),
    row::cluster("myid", 2, flags!(STALE), views::myid)
        .since("3.0.0")
        .summary("Tells the ID of this node.")
        .complexity("O(1)"),
    row::cluster("syncslots", -3, flags!(NO_ASYNC_LOADING | ADMIN | STALE), super::slot_sync::syncslots)
        .all_keys(key!(UPDATE))
        .databases(DatabaseSpec::All)
        .since("8.4.0")
        .internal()
        .summary("Carries the messages of an atomic slot migration between nodes.")
        .complexity("O(1)")
        .syntax("message...")
        .tips(&[Tip::NondeterministicOutput]),
    row::cluster("migrateslots", -4, flags!(NO_ASYNC_LOADING | ADMIN | STALE | EXCLUSIVE), migrations::migrateslots)
        .databases(DatabaseSpec::All)
        .since("9.0.0")
        .summary("Moves slots of this node to other masters, each range in one step.")
        .complexity("O(N) where N is the total number of slots in the ranges.")
        .syntax("migration{SLOTSRANGE=range{start-slot:integer end-slot:integer}... NODE=node-id}..."),
    row::cluster("getslotmigrations", 2, flags!(NO_ASYNC_LOADING | ADMIN | STALE | CHANGES_NOTHING), migrations::getslotmigrations)
        .since("9.0.0")
        .summary("Lists the running and the last atomic slot migrations.")
        .complexity("O(N) where N is the number of listed migrations."),
    row::cluster("cancelslotmigrations", 2, flags!(NO_ASYNC_LOADING | ADMIN | STALE | EXCLUSIVE), migrations::cancelslotmigrations)
        .databases(DatabaseSpec::All)
        .since("9.0.0")
        .summary("Cancels the atomic slot migrations of which this node is the source.")
        .complexity("O(N) where N is the number of running migrations."),
    row::cluster("migration", -4, flags!(NO_ASYNC_LOADING | ADMIN | STALE), migrations::migration)
        .databases(DatabaseSpec::All)
        .since("8.4.0")
        .summary("Begins, cancels or lists atomic slot migrations.")
        .complexity("O(N) where N is the total number of slots in the ranges.")
        .syntax("subcommand(IMPORT=import{start-slot:integer end-slot:integer}...|CANCEL=cancel(ID=task-id|ALL)|STATUS=status(ID=task-id|ALL))"),
    row::cluster("myshardid", 2, flags!(STALE), views::myshardid)
        .since("7.2.0")
        .summary("Tells the ID of this node's shard.")
        .complexity("O(1)")
        .tips(&[Tip::NondeterministicOutput]),
    row::cluster("slots", 2, flags!(LOADING | STALE), views::slots)
        .since("3.0.0")
        .deprecated("7.0.0", "`CLUSTER SHARDS`")
        .summary("Shows which nodes serve which slots.")
        .complexity("O(N) where N is the total number of Cluster nodes")
        .tips(&[Tip::NondeterministicOutput]),
    row::cluster("shards", 2, flags!(LOADING | STALE), views::shards)
        .since("7.0.0")
        .summary("Shows which nodes serve which slots, shard by shard.")
        .complexity("O(N) where N is the total number of cluster nodes")
        .tips(&[Tip::NondeterministicOutput]),
    row::cluster("links", 2, flags!(STALE), views::links)
        .since("7.0.0")
        .summary("Shows the links to other nodes.")
        .complexity("O(N) where N is the total number of Cluster nodes")
        .tips(&[Tip::NondeterministicOutput]),
    row::cluster("keyslot", 3, flags!(STALE), keys::keyslot)
        .since("3.0.0")
        .summary("Tells the slot of a key.")
        .complexity("O(N) where N is the number of bytes in the key")
        .syntax("key"),
    row::cluster("countkeysinslot", 3, flags!(STALE), keys::countkeysinslot)
        .since("3.0.0")
        .summary("Counts the keys of a slot.")
        .complexity("O(1)")
        .syntax("slot:integer"),
    row::cluster("getkeysinslot", 4, flags!(STALE | WALKS), keys::getkeysinslot)
        .since("3.0.0")
        .summary("Lists keys of a slot.")
        .complexity("O(N) where N is the number of requested keys")
        .syntax("slot:integer count:integer")
        .tips(&[Tip::NondeterministicOutput]),
    row::cluster("flushslot", -3, flags!(WRITE | NO_ASYNC_LOADING | ADMIN | EXCLUSIVE), keys::flushslot)
        .databases(DatabaseSpec::All)
        .acl(acl!(KEYSPACE))
        .since("9.0.0")
        .summary("Deletes the keys of a slot in all databases.")
        .complexity("O(N) where N is the number of keys in the target slot")
        .syntax("slot:integer [flush-type(ASYNC|SYNC)]"),
    slot_stats::SLOT_STATS,
    row::cluster("addslots", -3, flags!(NO_ASYNC_LOADING | ADMIN | STALE | EXCLUSIVE), slots::addslots)
        .since("3.0.0")
        .summary("Assigns slots to this node.")
        .complexity("O(N) where N is the total number of hash slot arguments")
        .syntax("slot:integer..."),
    row::cluster(
        "addslotsrange",
        -4,
        flags!(NO_ASYNC_LOADING | ADMIN | STALE | EXCLUSIVE),
        slots::addslotsrange,
    )
    .since("7.0.0")
    .summary("Assigns ranges of slots to this node.")
    .complexity(
        "O(N) where N is the total number of the slots between the start slot and end slot arguments.",
    )
    .syntax("range{start-slot:integer end-slot:integer}..."),
    row::cluster("delslots", -3, flags!(NO_ASYNC_LOADING | ADMIN | STALE | EXCLUSIVE), slots::delslots)
        .since("3.0.0")
        .summary("Takes slots from their owner, in this node's view.")
        .complexity("O(N) where N is the total number of hash slot arguments")
        .syntax("slot:integer..."),
    row::cluster(
        "delslotsrange",
        -4,
        flags!(NO_ASYNC_LOADING | ADMIN | STALE | EXCLUSIVE),
        slots::delslotsrange,
    )
    .since("7.0.0")
    .summary("Takes ranges of slots from their owner, in this node's view.")
    .complexity(
        "O(N) where N is the total number of the slots between the start slot and end slot arguments.",
    )
    .syntax("range{start-slot:integer end-slot:integer}..."),
    row::cluster("flushslots", 2, flags!(NO_ASYNC_LOADING | ADMIN | STALE | EXCLUSIVE), slots::flushslots)
        .since("3.0.0")
        .summary("Forgets all of this node's slots.")
        .complexity("O(1)"),
    row::cluster("setslot", -4, flags!(NO_ASYNC_LOADING | ADMIN | STALE | EXCLUSIVE), slots::setslot)
        .since("3.0.0")
        .summary("Binds a slot to a node, or begins or ends its migration.")
        .complexity("O(1)")
        .syntax(
            "slot:integer subcommand(IMPORTING=importing/node-id|MIGRATING=migrating/node-id|\
             NODE=node/node-id|STABLE) [TIMEOUT=timeout:integer@8.0.0]",
        ),
    row::cluster("replicate", -3, flags!(NO_ASYNC_LOADING | ADMIN | STALE | EXCLUSIVE), members::replicate)
        .since("3.0.0")
        .summary("Makes this node a replica of another, or an empty master.")
        .complexity("O(1)")
        .syntax("args(node-id|no-one{NO ONE}@9.0.0)"),
    row::cluster("replicas", 3, flags!(ADMIN | STALE | CHANGES_NOTHING), views::replicas)
        .since("5.0.0")
        .summary("Shows the replicas of a master.")
        .complexity("O(N) where N is the number of replicas.")
        .syntax("node-id")
        .tips(&[Tip::NondeterministicOutput]),
    row::cluster("forget", 3, flags!(NO_ASYNC_LOADING | ADMIN | STALE | EXCLUSIVE), members::forget)
        .since("3.0.0")
        .summary("Removes a node from the nodes known here.")
        .complexity("O(1)")
        .syntax("node-id"),
    row::cluster("reset", -2, flags!(ADMIN | STALE | NOSCRIPT | EXCLUSIVE), members::reset)
        .since("3.0.0")
        .summary("Makes this node forget the cluster.")
        .complexity(
            "O(N) where N is the number of known nodes. The command may execute a FLUSHALL as a side effect.",
        )
        .syntax("[reset-type(HARD|SOFT)]"),
    row::cluster("failover", -2, flags!(NO_ASYNC_LOADING | ADMIN | STALE | EXCLUSIVE), members::failover)
        .since("3.0.0")
        .summary("Makes this replica take its master's place.")
        .complexity("O(1)")
        .syntax("[options(FORCE|TAKEOVER|RECOVER)]"),
    row::cluster("bumpepoch", 2, flags!(NO_ASYNC_LOADING | ADMIN | STALE | EXCLUSIVE), members::bumpepoch)
        .since("3.0.0")
        .summary("Raises this node's configuration epoch.")
        .complexity("O(1)")
        .tips(&[Tip::NondeterministicOutput]),
    row::cluster(
        "set-config-epoch",
        3,
        flags!(NO_ASYNC_LOADING | ADMIN | STALE | EXCLUSIVE),
        members::set_config_epoch,
    )
    .since("3.0.0")
    .summary("Sets the epoch of a new node.")
    .complexity("O(1)")
    .syntax("config-epoch:integer"),
    row::cluster("saveconfig", 2, flags!(NO_ASYNC_LOADING | ADMIN | STALE), members::saveconfig)
        .since("3.0.0")
        .summary("Writes the cluster's configuration to disk.")
        .complexity("O(1)"),
    row::cluster(
        "count-failure-reports",
        3,
        flags!(ADMIN | STALE | CHANGES_NOTHING),
        views::count_failure_reports,
    )
    .since("3.0.0")
    .summary("Counts the reports that a node has failed.")
    .complexity("O(N) where N is the number of failure reports")
    .syntax("node-id")
    .tips(&[Tip::NondeterministicOutput]),
    row::cluster("help", 2, flags!(LOADING | STALE), help)
        .since("5.0.0")
        .summary("Explains the subcommands.")
        .complexity("O(1)"),
    row::cluster("slaves", 3, flags!(ADMIN | STALE | CHANGES_NOTHING), views::replicas)
        .since("3.0.0")
        .deprecated("5.0.0", "`CLUSTER REPLICAS`")
        .summary("Shows the replicas of a master.")
        .complexity("O(N) where N is the number of replicas.")
        .syntax("node-id")
        .tips(&[Tip::NondeterministicOutput]),
];

pub(crate) const COMMANDS: &[CommandSpec] = &[
    row::container("cluster", flags!(), SUBCOMMANDS)
        .since("3.0.0")
        .summary("The cluster and this node's part in it."),
    scan::CLUSTERSCAN,
];
