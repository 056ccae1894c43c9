//! A master with replicas and Sentinels, as real processes.

use crate::server::{Kind, Server};
use crate::wait::{SOON, wait_until};

/// The name under which the Sentinels monitor the master.
pub const MASTER: &str = "m";

/// Servers and the Sentinels that monitor them.
pub struct Group {
    /// The first one is the master at the beginning.
    pub servers: Vec<Server>,
    pub sentinels: Vec<Server>,
}

impl Group {
    /// Starts the processes, and waits until all Sentinels know each other and the replicas. `settings` are the lines of
    /// sentinel.conf for the master, without `sentinel` and its name: `down-after-milliseconds 2000`.
    pub fn start(servers: &[Kind], sentinels: &[Kind], settings: &[&str]) -> Group {
        Group::start_with(servers, &[], sentinels, settings)
    }

    /// As [`Group::start`], with more lines for the redis.conf of all servers.
    pub fn start_with(servers: &[Kind], directives: &[&str], sentinels: &[Kind], settings: &[&str]) -> Group {
        let directives = [&["bind 127.0.0.1", "repl-diskless-sync-delay 0"], directives].concat();
        let servers = Server::start_all(servers, &directives);
        let port = servers[0].port.to_string();
        servers[1..].iter().for_each(|server| server.ok(&["REPLICAOF", "127.0.0.1", &port]));
        wait_until("the replicas have synchronized", SOON, || {
            servers[1..].iter().all(|server| server.info("master_link_status") == "up")
        });
        let quorum = sentinels.len() / 2 + 1;
        let mut directives = vec!["bind 127.0.0.1".to_owned()];
        directives.push(format!("sentinel monitor {MASTER} 127.0.0.1 {port} {quorum}"));
        for setting in settings {
            let (name, value) = setting.split_once(' ').expect("a name and a value");
            directives.push(format!("sentinel {name} {MASTER} {value}"));
        }
        let directives: Vec<&str> = directives.iter().map(String::as_str).collect();
        let mut sentinels: Vec<Server> =
            sentinels.iter().map(|&kind| Server::new(kind, &directives)).collect();
        sentinels.iter_mut().for_each(launch);
        sentinels.iter_mut().for_each(Server::wait_until_ready);
        let group = Group { servers, sentinels };
        group.wait_until_known();
        group
    }

    /// Waits until all Sentinels know each other and all replicas, and have connections to them.
    pub fn wait_until_known(&self) {
        let has = |sentinel: &Server, what: &str, count: usize| {
            let list = sentinel.call(&["SENTINEL", what, MASTER]);
            let is_connected = |item: &crate::resp::Value| !item.to_string().contains("disconnected");
            list.items().len() == count && list.items().iter().all(is_connected)
        };
        wait_until("all Sentinels know each other and the replicas", SOON, || {
            self.sentinels.iter().all(|sentinel| {
                has(sentinel, "SENTINELS", self.sentinels.len() - 1)
                    && has(sentinel, "REPLICAS", self.servers.len() - 1)
            })
        });
    }

    /// Waits until the Sentinels would replace the master early, and all servers know that they are watched. Requires: all
    /// processes are Balas. The portable build has no fast failover, so there this waits only for the servers.
    pub fn wait_for_fast_failover(&self) {
        wait_until("an early failover is possible", SOON, || {
            self.sentinels
                .iter()
                .all(|sentinel| platform::IS_PORTABLE || sentinel.log().contains("can be replaced early"))
                && self
                    .servers
                    .iter()
                    .all(|server| server.info("sentinel_watch").contains("early_failover=1"))
        });
    }

    /// Returns the port that a Sentinel names.
    pub fn named_port(sentinel: &Server) -> u16 {
        let reply = sentinel.call(&["SENTINEL", "GET-MASTER-ADDR-BY-NAME", MASTER]);
        reply.texts().get(1).and_then(|port| port.parse().ok()).expect("an address")
    }

    /// Waits until all running Sentinels name the same new master, and all running servers follow it. Returns its position.
    pub fn wait_for_master_after(&self, old: u16) -> usize {
        let mut position = None;
        wait_until("there is a new master, and all others follow it", SOON, || {
            let mut named =
                self.sentinels.iter().filter(|sentinel| sentinel.is_running()).map(Group::named_port);
            let Some(port) = named.next().filter(|port| *port != old && named.all(|other| other == *port))
            else {
                return false;
            };
            position = self.servers.iter().position(|server| server.port == port);
            let follows = |server: &Server| match server.port == port {
                true => server.info("role") == "master",
                false => {
                    server.info("master_port") == port.to_string()
                        && server.info("master_link_status") == "up"
                }
            };
            self.servers.iter().filter(|server| server.is_running()).all(follows)
        });
        position.expect("one of the servers")
    }

    /// Starts a server or Sentinel that was killed.
    pub fn start_again(&mut self, port: u16) {
        if let Some(server) = self.servers.iter_mut().find(|server| server.port == port) {
            server.restart();
        } else if let Some(sentinel) = self.sentinels.iter_mut().find(|sentinel| sentinel.port == port) {
            launch(sentinel);
            sentinel.wait_until_ready();
        }
    }
}

/// Stops a Sentinel, and starts another program on its file.
pub fn restart_as(sentinel: &mut Server, kind: Kind) {
    sentinel.terminate();
    sentinel.kind = kind;
    launch(sentinel);
    sentinel.wait_until_ready();
}

/// Starts a process as a Sentinel.
pub fn launch(sentinel: &mut Server) {
    sentinel.launch_with(&["sentinel"]);
}
