//! Read-only CLUSTER subcommands that report the cluster's topology and state.

use super::machine::{refused, require_cluster, settled_for_reading};
use crate::common::prelude::*;
use cluster::{client_kind, endpoint, preferred_endpoint};
use cluster_bus::NodeView;
use config::{Endpoint, Identity};

pub(super) fn nodes(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    let client = client_kind(cx.session);
    let text = settled_for_reading(cx)?.view(|machine| machine.nodes_text(client));
    cx.reply.verbatim("txt", text.as_bytes());
    Ok(())
}

pub(super) fn info(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    let text = settled_for_reading(cx)?.view(|machine| machine.info_text());
    cx.reply.verbatim("txt", text.as_bytes());
    Ok(())
}

pub(super) fn myid(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    let id = require_cluster(cx)?.view(|machine| machine.my_id());
    cx.reply.text(id.as_str());
    Ok(())
}

pub(super) fn myshardid(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    let id = require_cluster(cx)?.view(|machine| machine.my_shard_id());
    cx.reply.text(id.as_str());
    Ok(())
}

pub(super) fn slots(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    let ranges = settled_for_reading(cx)?.view(|machine| machine.slot_ranges());
    cx.reply.array(ranges.len());
    for range in ranges {
        cx.reply.array(3 + range.replicas.len());
        cx.reply.integer(i64::from(*range.slots.start()));
        cx.reply.integer(i64::from(*range.slots.end()));
        for node in std::iter::once(&range.master).chain(&range.replicas) {
            slots_node(cx, node);
        }
    }
    Ok(())
}

/// Replies with a node's entry in CLUSTER SLOTS: its preferred endpoint, port, ID and a map of additional metadata.
fn slots_node(cx: &mut Cx<'_>, node: &NodeView) {
    let client = client_kind(cx.session);
    let address = node.for_clients.address(node.address, client);
    let preferred = preferred_endpoint(cx.settings, cx.session);
    cx.reply.array(4);
    cx.reply.bulk_or_null(endpoint(preferred, address.ip.as_str(), &node.hostname).map(str::as_bytes));
    cx.reply.integer(i64::from(address.client_port(client.uses_tls)));
    cx.reply.text(node.id.as_str());
    let mut others = Vec::new();
    if preferred != Endpoint::Ip {
        others.push(("ip", address.ip.as_str()));
    }
    if preferred != Endpoint::Hostname && !node.hostname.is_empty() {
        others.push(("hostname", &node.hostname));
    }
    if !node.for_clients.zone.is_empty() {
        others.push(("availability-zone", &node.for_clients.zone));
    }
    cx.reply.map(others.len());
    for (name, value) in others {
        cx.reply.text(name);
        cx.reply.text(value);
    }
}

pub(super) fn shards(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    let shards = settled_for_reading(cx)?.view(|machine| machine.shards());
    cx.reply.array(shards.len());
    let has_id = cx.settings.identity == Identity::Valkey;
    for shard in shards {
        cx.reply.map(2 + usize::from(has_id));
        cx.reply.text("slots");
        cx.reply.array(shard.slots.len() * 2);
        for range in &shard.slots {
            cx.reply.integer(i64::from(*range.start()));
            cx.reply.integer(i64::from(*range.end()));
        }
        cx.reply.text("nodes");
        cx.reply.array(shard.nodes.len());
        for node in &shard.nodes {
            shard_node(cx, node);
        }
        if has_id {
            cx.reply.text("id");
            cx.reply.text(shard.id.as_str());
        }
    }
    Ok(())
}

fn shard_node(cx: &mut Cx<'_>, node: &NodeView) {
    let address = node.for_clients.address(node.address, client_kind(cx.session));
    let zone = &node.for_clients.zone;
    let has_hostname = !node.hostname.is_empty();
    let ports = [("port", address.tcp_port), ("tls-port", address.tls_port)];
    let ports = ports.into_iter().filter(|(_, port)| *port != 0);
    cx.reply.map(6 + ports.clone().count() + usize::from(has_hostname) + usize::from(!zone.is_empty()));
    cx.reply.text("id");
    cx.reply.text(node.id.as_str());
    for (name, port) in ports {
        cx.reply.text(name);
        cx.reply.integer(i64::from(port));
    }
    cx.reply.text("ip");
    cx.reply.text(address.ip.as_str());
    cx.reply.text("endpoint");
    let preferred = preferred_endpoint(cx.settings, cx.session);
    cx.reply.bulk_or_null(endpoint(preferred, address.ip.as_str(), &node.hostname).map(str::as_bytes));
    if has_hostname {
        cx.reply.text("hostname");
        cx.reply.text(&node.hostname);
    }
    cx.reply.text("role");
    cx.reply.text(if node.is_master() { "master" } else { "replica" });
    cx.reply.text("replication-offset");
    cx.reply.integer(node.repl_offset as i64);
    cx.reply.text("health");
    cx.reply.text(node.health());
    if !zone.is_empty() {
        cx.reply.text("availability-zone");
        cx.reply.text(zone);
    }
}

pub(super) fn links(cx: &mut Cx<'_>, _: &mut Args<'_>) -> HandlerResult {
    let cluster = require_cluster(cx)?;
    let links: Vec<_> = cluster
        .view(|machine| machine.links())
        .into_iter()
        .map(|link| (cluster.unsent_bytes(link.link), link))
        .collect();
    cx.reply.array(links.len());
    for (waiting, link) in links {
        cx.reply.map(6);
        cx.reply.text("direction");
        cx.reply.text(if link.link.is_incoming() { "from" } else { "to" });
        cx.reply.text("node");
        cx.reply.text(link.node.as_str());
        cx.reply.text("create-time");
        cx.reply.integer(link.created_ms);
        cx.reply.text("events");
        cx.reply.text(if waiting > 0 { "rw" } else { "r" });
        for field in ["send-buffer-allocated", "send-buffer-used"] {
            cx.reply.text(field);
            cx.reply.integer(waiting as i64);
        }
    }
    Ok(())
}

pub(super) fn replicas(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let id = args.bytes()?;
    let client = client_kind(cx.session);
    let lines = require_cluster(cx)?.view(|machine| machine.replica_lines(id, client));
    let lines = lines.map_err(refused)?;
    cx.reply.array(lines.len());
    lines.iter().for_each(|line| cx.reply.text(line));
    Ok(())
}

pub(super) fn count_failure_reports(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let id = args.bytes()?;
    let now_ms = cx.real_ms();
    let count =
        require_cluster(cx)?.with(|machine, _| machine.count_failure_reports(now_ms, id)).map_err(refused)?;
    cx.reply.integer(count as i64);
    Ok(())
}
