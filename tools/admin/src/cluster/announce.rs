//! `announce`: makes a local cluster redirect its clients to mapped ports, such as the random host ports that
//! Testcontainers assigns.
//!
//! The nodes keep using their internal addresses to reach each other, as do tools that later connect through the
//! deployment directory. See [`ConnectConfig::wants_internal_addresses`].

use crate::args::announce::{AnnounceArgs, PortMapping};
use client::ConnectConfig;
use common::approval::{AllowedDataLoss, ChangePlan};
use common::clock::wait_for;
use common::{Error, InterruptCounter, print_line};
use local::dir::{DeploymentDir, DeploymentKind, LocalNodeRole};
use operations::cluster::ConnectedNode;
use operations::steady::TIMEOUT_MS;
use std::collections::BTreeMap;
use std::net::Ipv4Addr;

pub(super) fn run(args: &AnnounceArgs, interrupt: &InterruptCounter) -> Result<(), Error> {
    let dir = DeploymentDir::open(&args.dir, DeploymentKind::Cluster)?;
    let host = args.client_host.as_str();
    if dir.nodes[0].role != LocalNodeRole::ClusterNode {
        return Err(Error::Usage(
            "a standalone server sends no redirects, so it needs no port mapping".into(),
        ));
    }
    let ports = mapped_ports(&dir, &args.ports)?;
    let auth = dir.auth()?;
    // Ask the nodes for their announced addresses rather than their internal ones, so that the check below sees what an
    // application would.
    let auth =
        ConnectConfig { password: args.password.or(auth.password), wants_internal_addresses: false, ..auth };
    let members = dir.nodes.iter().map(|node| ConnectedNode::connect_checked(&node.address(), &auth));
    let mut members = members.collect::<Result<Vec<_>, _>>()?;
    let steps = ports.iter().map(|(port, mapped)| format!("Announce port {port} as {host}:{mapped}."));
    let Some(_) = ChangePlan::of_steps(steps).approve_briefly(&AllowedDataLoss::default(), args.consent)?
    else {
        return Ok(());
    };

    let port_directive =
        if dir.has_tls() { "cluster-announce-client-tls-port" } else { "cluster-announce-client-port" };
    // If the host is an IPv4 address, announce it as the IP too: some clients take the IP from CLUSTER NODES and ignore
    // the hostname.
    let ip = if host.parse::<Ipv4Addr>().is_ok() { host } else { "" };
    let mut ports_by_id = BTreeMap::new();
    for member in &mut members {
        let mapped = ports[&member.client.address().port];
        ports_by_id.insert(member.node.id.clone(), mapped);
        set(
            member,
            &[
                "cluster-announce-hostname",
                host,
                "cluster-announce-client-ipv4",
                ip,
                port_directive,
                &mapped.to_string(),
            ],
        )?;
    }
    for member in &mut members {
        wait_for("all nodes to learn the new addresses", TIMEOUT_MS, interrupt, || {
            member.refresh()?;
            let is_known = |(id, &port): (&String, &u16)| {
                // Skip nodes that this member does not know. A node that was removed from the cluster still has a
                // directory, so it is in our list.
                member
                    .view
                    .by_id(id)
                    .is_none_or(|node| node.address.port == port && node.hostname.as_deref() == Some(host))
            };
            Ok(ports_by_id.iter().all(is_known).then_some(()))
        })?;
        // Prefer hostnames only once the node knows all of them, or it would redirect clients to the host "?".
        set(member, &["cluster-preferred-endpoint-type", "hostname"])?;
    }
    let addresses: Vec<String> = ports.values().map(|mapped| format!("{host}:{mapped}")).collect();
    print_line!("Clients are redirected to {}.", addresses.join(", "));
    Ok(())
}

/// Sets directives, and saves them so that they survive a restart of the node.
fn set(member: &mut ConnectedNode, pairs: &[&str]) -> Result<(), Error> {
    member.request(&[&["CONFIG", "SET"], pairs].concat())?;
    member.request(&["CONFIG", "REWRITE"]).map(drop)
}

/// Returns a map from each node's port to its mapped port. Fails unless every node is mapped exactly once.
fn mapped_ports(dir: &DeploymentDir, mappings: &[PortMapping]) -> Result<BTreeMap<u16, u16>, Error> {
    let invalid = |problem: String| {
        let all: Vec<String> = dir.nodes.iter().map(|node| node.port.to_string()).collect();
        Err(Error::Usage(format!(
            "{problem}. Pass PORT=MAPPED once for each of these ports: {}",
            all.join(", ")
        )))
    };
    let mut ports = BTreeMap::new();
    for &PortMapping { port, mapped } in mappings {
        if !dir.nodes.iter().any(|node| node.port == port) {
            return invalid(format!("no node has port {port}"));
        }
        if ports.contains_key(&port) {
            return invalid(format!("port {port} is mapped twice"));
        }
        if ports.values().any(|&other| other == mapped) {
            return invalid(format!("two nodes are mapped to port {mapped}"));
        }
        ports.insert(port, mapped);
    }
    match dir.nodes.iter().find(|node| !ports.contains_key(&node.port)) {
        Some(node) => invalid(format!("port {} is not mapped", node.port)),
        None => Ok(ports),
    }
}
