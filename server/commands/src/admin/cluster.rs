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
use command_table::secrets::{self, SecretArgs};

fn help(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    let others = SUBCOMMANDS.iter().filter(|sub| sub.spec.name != "help");
    let lines: Vec<String> = others
        .flat_map(|sub| [sub.spec.name.to_ascii_uppercase(), format!("    {}", sub.docs.summary)])
        .collect();
    crate::common::help::help(cx, &Vec::from_iter(lines.iter().map(String::as_str)))
}

const SUBCOMMANDS: &[CommandSpec] = &[
    row::cluster("meet", -4, flags!(NO_ASYNC_LOADING | ADMIN | STALE), members::meet)
        .since("3.0.0")
        .summary("Introduces this node to another one, which joins their clusters.")
        .complexity("O(1)")
        .syntax("ip port:integer [cluster-bus-port:integer@4.0.0]"),
    row::cluster("nodes", 2, flags!(STALE), views::nodes)
        .since("3.0.0")
        .summary("Returns all nodes as this node sees them.")
        .complexity("O(N) for N nodes.")
        .tips(&[CommandTip::NondeterministicOutput]),
    row::cluster("info", 2, flags!(STALE), views::info)
        .since("3.0.0")
        .summary("Returns the state of the cluster, with counts of slots, nodes and messages.")
        .complexity("O(1)")
        .tips(&[CommandTip::NondeterministicOutput]),
    row::cluster("myid", 2, flags!(STALE), views::myid)
        .since("3.0.0")
        .summary("Returns the ID of this node.")
        .complexity("O(1)"),
    row::cluster("syncslots", -3, flags!(NO_ASYNC_LOADING | ADMIN | STALE), super::slot_sync::syncslots)
        .all_keys(key!(UPDATE))
        .databases(DatabaseSpec::All)
        .since("8.4.0")
        .internal()
        .summary("Carries the messages of an atomic slot migration between nodes.")
        .complexity("O(1)")
        .syntax("message...")
        .tips(&[CommandTip::NondeterministicOutput]),
    row::cluster("migrateslots", -4, flags!(NO_ASYNC_LOADING | ADMIN | STALE | EXCLUSIVE), migrations::migrateslots)
        .secrets(SecretArgs::At(|argv| secrets::after_words(argv, 2, &[("AUTH", 2)])))
        .databases(DatabaseSpec::All)
        .since("9.0.0")
        .summary("Migrates slot ranges to other masters atomically.")
        .complexity("O(S) for S slots. The keys move in the background.")
        .syntax("migration{SLOTSRANGE=range{start-slot:integer end-slot:integer}... NODE=node-id [AUTH=auth{username password}]}..."),
    row::cluster("getslotmigrations", 2, flags!(NO_ASYNC_LOADING | ADMIN | STALE | CHANGES_NOTHING), migrations::getslotmigrations)
        .since("9.0.0")
        .summary("Lists running and recent atomic slot migrations.")
        .complexity("O(N) for N migrations."),
    row::cluster("cancelslotmigrations", 2, flags!(NO_ASYNC_LOADING | ADMIN | STALE | EXCLUSIVE), migrations::cancelslotmigrations)
        .databases(DatabaseSpec::All)
        .since("9.0.0")
        .summary("Cancels this node's outgoing atomic slot migrations.")
        .complexity("O(N) for N running migrations."),
    row::cluster("migration", -4, flags!(NO_ASYNC_LOADING | ADMIN | STALE), migrations::migration)
        .databases(DatabaseSpec::All)
        .since("8.4.0")
        .summary("Starts, cancels or lists atomic slot migrations.")
        .complexity("O(S) for S slots. The keys move in the background.")
        .syntax("subcommand(IMPORT=import{start-slot:integer end-slot:integer}...|CANCEL=cancel(ID=task-id|ALL)|STATUS=status(ID=task-id|ALL))"),
    row::cluster("myshardid", 2, flags!(STALE), views::myshardid)
        .since("7.2.0")
        .summary("Returns the ID of this node's shard.")
        .complexity("O(1)")
        .tips(&[CommandTip::NondeterministicOutput]),
    row::cluster("slots", 2, flags!(LOADING | STALE), views::slots)
        .since("3.0.0")
        .deprecated("7.0.0", "`CLUSTER SHARDS`")
        .summary("Returns the slot ranges and the nodes that serve them.")
        .complexity("O(N+R) for N nodes and R slot ranges.")
        .tips(&[CommandTip::NondeterministicOutput]),
    row::cluster("shards", 2, flags!(LOADING | STALE), views::shards)
        .since("7.0.0")
        .summary("Returns the slots and the nodes of each shard.")
        .complexity("O(N+R) for N nodes and R slot ranges.")
        .tips(&[CommandTip::NondeterministicOutput]),
    row::cluster("links", 2, flags!(STALE), views::links)
        .since("7.0.0")
        .summary("Returns the cluster bus connections of this node.")
        .complexity("O(N) for N nodes.")
        .tips(&[CommandTip::NondeterministicOutput]),
    row::cluster("keyslot", 3, flags!(STALE), keys::keyslot)
        .since("3.0.0")
        .summary("Returns the hash slot of a key.")
        .complexity("O(L) for a key of L bytes.")
        .syntax("key"),
    row::cluster("countkeysinslot", 3, flags!(STALE), keys::countkeysinslot)
        .since("3.0.0")
        .summary("Returns the number of keys in a slot.")
        .complexity("O(1)")
        .syntax("slot:integer"),
    row::cluster("getkeysinslot", 4, flags!(STALE | WALKS), keys::getkeysinslot)
        .since("3.0.0")
        .summary("Returns key names from a slot.")
        .complexity("O(N) for N returned keys. Each slot has its own table.")
        .syntax("slot:integer count:integer")
        .tips(&[CommandTip::NondeterministicOutput]),
    row::cluster("flushslot", -3, flags!(WRITE | NO_ASYNC_LOADING | ADMIN | EXCLUSIVE), keys::flushslot)
        .databases(DatabaseSpec::All)
        .acl(acl!(KEYSPACE))
        .since("9.0.0")
        .summary("Deletes a slot's keys from all databases.")
        .complexity("O(N) for N keys in the slot.")
        .syntax("slot:integer [flush-type(ASYNC|SYNC)]"),
    slot_stats::SLOT_STATS,
    row::cluster("addslots", -3, flags!(NO_ASYNC_LOADING | ADMIN | STALE | EXCLUSIVE), slots::addslots)
        .since("3.0.0")
        .summary("Assigns slots to this node.")
        .complexity("O(S) for S slots.")
        .syntax("slot:integer..."),
    row::cluster(
        "addslotsrange",
        -4,
        flags!(NO_ASYNC_LOADING | ADMIN | STALE | EXCLUSIVE),
        slots::addslotsrange,
    )
    .since("7.0.0")
    .summary("Assigns slot ranges to this node.")
    .complexity("O(S) for S slots in the ranges.")
    .syntax("range{start-slot:integer end-slot:integer}..."),
    row::cluster("delslots", -3, flags!(NO_ASYNC_LOADING | ADMIN | STALE | EXCLUSIVE), slots::delslots)
        .since("3.0.0")
        .summary("Marks slots as unassigned in this node's view.")
        .complexity("O(S) for S slots.")
        .syntax("slot:integer..."),
    row::cluster(
        "delslotsrange",
        -4,
        flags!(NO_ASYNC_LOADING | ADMIN | STALE | EXCLUSIVE),
        slots::delslotsrange,
    )
    .since("7.0.0")
    .summary("Marks slot ranges as unassigned in this node's view.")
    .complexity("O(S) for S slots in the ranges.")
    .syntax("range{start-slot:integer end-slot:integer}..."),
    row::cluster("flushslots", 2, flags!(NO_ASYNC_LOADING | ADMIN | STALE | EXCLUSIVE), slots::flushslots)
        .since("3.0.0")
        .summary("Marks all slots of this node as unassigned.")
        .complexity("O(1)"),
    row::cluster("setslot", -4, flags!(NO_ASYNC_LOADING | ADMIN | STALE | EXCLUSIVE), slots::setslot)
        .since("3.0.0")
        .summary("Assigns a slot to a node, or starts or ends its migration.")
        .complexity("O(1)")
        .syntax(
            "slot:integer subcommand(IMPORTING=importing/node-id|MIGRATING=migrating/node-id|\
             NODE=node/node-id|STABLE) [TIMEOUT=timeout:integer@8.0.0]",
        ),
    row::cluster("replicate", -3, flags!(NO_ASYNC_LOADING | ADMIN | STALE | EXCLUSIVE | CHANGES_ROLE), members::replicate)
        .since("3.0.0")
        .summary("Makes this node a replica of another, or an empty master.")
        .complexity("O(1)")
        .syntax("args(node-id|no-one{NO ONE}@9.0.0)"),
    row::cluster("replicas", 3, flags!(ADMIN | STALE | CHANGES_NOTHING), views::replicas)
        .since("5.0.0")
        .summary("Returns the replicas of a master.")
        .complexity("O(N) for N nodes.")
        .syntax("node-id")
        .tips(&[CommandTip::NondeterministicOutput]),
    row::cluster("forget", 3, flags!(NO_ASYNC_LOADING | ADMIN | STALE | EXCLUSIVE), members::forget)
        .since("3.0.0")
        .summary("Removes a node from this node's view of the cluster.")
        .complexity("O(1)")
        .syntax("node-id"),
    row::cluster("reset", -2, flags!(ADMIN | STALE | NOSCRIPT | EXCLUSIVE | CHANGES_ROLE), members::reset)
        .since("3.0.0")
        .summary("Makes this node forget all other nodes and its slots.")
        .complexity("O(N) for N nodes. A replica also deletes its keys.")
        .syntax("[reset-type(HARD|SOFT)]"),
    row::cluster("failover", -2, flags!(NO_ASYNC_LOADING | ADMIN | STALE | EXCLUSIVE | CHANGES_ROLE), members::failover)
        .since("3.0.0")
        .summary("Promotes this replica in place of its master.")
        .complexity("O(1)")
        .syntax("[options(FORCE|TAKEOVER|RECOVER)]"),
    row::cluster("bumpepoch", 2, flags!(NO_ASYNC_LOADING | ADMIN | STALE | EXCLUSIVE), members::bumpepoch)
        .since("3.0.0")
        .summary("Increases this node's configuration epoch.")
        .complexity("O(1)")
        .tips(&[CommandTip::NondeterministicOutput]),
    row::cluster(
        "set-config-epoch",
        3,
        flags!(NO_ASYNC_LOADING | ADMIN | STALE | EXCLUSIVE),
        members::set_config_epoch,
    )
    .since("3.0.0")
    .summary("Sets the configuration epoch of a new node.")
    .complexity("O(1)")
    .syntax("config-epoch:integer"),
    row::cluster("saveconfig", 2, flags!(NO_ASYNC_LOADING | ADMIN | STALE), members::saveconfig)
        .since("3.0.0")
        .summary("Writes nodes.conf to disk.")
        .complexity("O(N) for N nodes."),
    row::cluster(
        "count-failure-reports",
        3,
        flags!(ADMIN | STALE | CHANGES_NOTHING),
        views::count_failure_reports,
    )
    .since("3.0.0")
    .summary("Returns the number of failure reports about a node.")
    .complexity("O(N) for N reports.")
    .syntax("node-id")
    .tips(&[CommandTip::NondeterministicOutput]),
    row::cluster("help", 2, flags!(LOADING | STALE), help)
        .since("5.0.0")
        .summary("Lists the subcommands.")
        .complexity("O(1)"),
    row::cluster("slaves", 3, flags!(ADMIN | STALE | CHANGES_NOTHING), views::replicas)
        .since("3.0.0")
        .deprecated("5.0.0", "`CLUSTER REPLICAS`")
        .summary("Returns the replicas of a master.")
        .complexity("O(N) for N nodes.")
        .syntax("node-id")
        .tips(&[CommandTip::NondeterministicOutput]),
];

pub(crate) const COMMANDS: &[CommandSpec] = &[
    row::container("cluster", flags!(), SUBCOMMANDS)
        .since("3.0.0")
        .summary("Inspects and changes the cluster."),
    scan::CLUSTERSCAN,
];
