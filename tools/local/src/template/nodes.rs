//! Gives each node its ports and its configuration file.

use super::DeploymentTemplate;
use crate::conf;
use crate::dir::{LOG_FILE, LocalNodeRole, MASTER_NAME, NodeSpec};
use crate::options::{StartCommand, TopologyKind};
use crate::ports::ReservedPorts;
use crate::process;
use client::Address;
use common::Error;
use common::table::plural;
use platform::tools::is_port_free;
use std::collections::BTreeSet;

/// The directives that specify a port. The first server uses the configured values, and later servers count up from
/// there.
const PORTS: [&str; 6] = [
    "port",
    "tls-port",
    "cluster-port",
    "http-port",
    "cluster-announce-client-port",
    "cluster-announce-client-tls-port",
];

/// The default offset from the master's port to the first Sentinel's port.
const SENTINEL_PORT_OFFSET: u16 = 20_000;

impl DeploymentTemplate<'_> {
    /// Assigns ports and generates each node's files. Fails if a port is in use. The first servers are the masters.
    pub fn nodes(&self, reserved: &mut ReservedPorts) -> Result<Vec<NodeSpec>, Error> {
        let count = self.counts.servers;
        let role = self.options.shape.role();
        let step = self.step();
        let mut taken = Vec::new();
        let mut further = Vec::new();
        for (name, first) in self.further_ports() {
            let ports = series(first, count, step, LocalNodeRole::Server)?;
            taken.extend(ports.iter().filter(|_| is_listening(name)));
            further.push((name, ports));
        }
        let servers = match self.first_port {
            Some(first) => series(first, count, step, role)?,
            None => reserved.choose(role, count, &taken)?,
        };
        let has_usual_bus = role != LocalNodeRole::ClusterNode || self.servers.port("cluster-port").is_none();
        let ports_of = |port: u16| if has_usual_bus { role.ports(port) } else { vec![port] };
        taken.extend(servers.iter().flat_map(|&port| ports_of(port)));
        let usual = self.first_port.filter(|_| self.options.starter == StartCommand::Up);
        let sentinels = match self
            .options
            .sentinel_port
            .or(usual.map(|port| port.saturating_add(SENTINEL_PORT_OFFSET)))
        {
            None | Some(0) => reserved.choose(LocalNodeRole::Sentinel, self.counts.sentinels, &taken)?,
            Some(first) => series(first, self.counts.sentinels, 1, LocalNodeRole::Sentinel)?,
        };
        if let Some(port) = sentinels.iter().find(|port| taken.contains(port)) {
            return Err(Error::Usage(format!(
                "port {port} is assigned to both a server and a Sentinel: pass --sentinel-port"
            )));
        }
        let mut seen = BTreeSet::new();
        if let Some(port) = taken.iter().find(|&port| !seen.insert(port)) {
            return Err(Error::Usage(format!("the settings use port {port} twice: pass a different --port")));
        }
        servers.iter().try_for_each(|&port| process::check_ports_free(role, &ports_of(port)))?;
        sentinels.iter().try_for_each(|&port| process::check_ports_free(LocalNodeRole::Sentinel, &[port]))?;
        for (name, ports) in further.iter().filter(|(name, _)| is_listening(name)) {
            if let Some(&port) = ports.iter().find(|&&port| !is_port_free(port)) {
                return Err(Error::PortTaken {
                    port,
                    advice: format!("Stop that process, or change '{name}'"),
                });
            }
        }

        let members = Vec::from_iter(servers.iter().map(|&port| Address::local(port).to_string()));
        let server = |(at, &port): (usize, &u16)| {
            let mut conf = self.servers.clone();
            conf.set(self.port_name(), &port.to_string());
            further.iter().for_each(|(name, ports)| conf.set(name, &ports[at].to_string()));
            if role == LocalNodeRole::Server && at > 0 {
                conf.add("replicaof", &["127.0.0.1", &servers[0].to_string()]);
            }
            if role == LocalNodeRole::Member {
                conf.add("group-members", &Vec::from_iter(members.iter().map(String::as_str)));
            }
            NodeSpec { role, port, conf: conf.text(), users: self.users.clone() }
        };
        let sentinels = sentinels.iter().map(|&port| self.sentinel(port, servers[0]));
        Ok(servers.iter().enumerate().map(server).chain(sentinels).collect())
    }

    fn port_name(&self) -> &'static str {
        if self.uses_tls { "tls-port" } else { "port" }
    }

    /// Returns the first server's ports other than its main client port.
    fn further_ports(&self) -> impl Iterator<Item = (&'static str, u16)> {
        // Skip `http-port` for `cluster up`, which sets it after startup so that a port conflict cannot keep a node
        // from starting.
        let opens_http =
            (self.options.starter, self.options.shape) == (StartCommand::Up, TopologyKind::Cluster);
        let names = PORTS.into_iter().filter(move |&name| !(opens_http && name == "http-port"));
        names.filter_map(|name| Some((name, self.servers.port(name)?)))
    }

    /// Returns the smallest port increment between consecutive servers that avoids collisions. For example, this is 2
    /// for `port 6379` with `tls-port 6380`.
    fn step(&self) -> u16 {
        let further = self.further_ports().filter(|(name, _)| is_listening(name)).map(|(_, port)| port);
        let firsts: Vec<u16> = further.chain(self.first_port).collect();
        let collides = |step: u16| {
            let mut gaps = firsts.iter().flat_map(|a| firsts.iter().map(|b| a.abs_diff(*b)));
            gaps.any(|gap| gap > 0 && gap.is_multiple_of(step) && gap / step < self.counts.servers)
        };
        (1..u16::MAX).find(|&step| !collides(step)).unwrap_or(1)
    }

    /// Builds a Sentinel, which shares the servers' password and certificates.
    fn sentinel(&self, port: u16, master: u16) -> NodeSpec {
        let mut conf = conf::of_sentinels(self.options.starter, master, self.counts.sentinels / 2 + 1);
        if let Some(password) = self.servers.value("requirepass") {
            conf.add("sentinel", &["auth-pass", MASTER_NAME, &password]);
        }
        for line in &self.servers.list {
            let name = line.name.as_str();
            if ["bind", "protected-mode", "requirepass"].contains(&name)
                || self.uses_tls && name.starts_with("tls-")
            {
                conf.list.push(line.clone());
            }
        }
        if !self.sentinels_share_bind {
            conf.set("bind", "127.0.0.1");
        }
        conf.list.extend(self.for_sentinels.iter().cloned());
        conf.set("logfile", LOG_FILE);
        conf.set("port", "0");
        conf.set(self.port_name(), &port.to_string());
        NodeSpec { role: LocalNodeRole::Sentinel, port, conf: conf.text(), users: None }
    }
}

fn is_listening(name: &str) -> bool {
    !name.contains("announce")
}

fn series(first: u16, count: u16, step: u16, role: LocalNodeRole) -> Result<Vec<u16>, Error> {
    let (highest, second) = match role.second_port() {
        Some((name, offset)) => (u16::MAX - offset, format!(", and each {name} is {offset} higher")),
        None => (u16::MAX, String::new()),
    };
    let ports: Vec<u16> = (first..=highest).step_by(step.into()).take(count.into()).collect();
    if ports.len() < count.into() {
        return Err(Error::Usage(format!(
            "{} starting at port {first}: ports range from 1 to {highest}{second}",
            plural(count, "node")
        )));
    }
    Ok(ports)
}
