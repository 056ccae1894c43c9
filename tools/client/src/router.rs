//! A cluster client: sends each command to the owner of its slot, and follows MOVED and ASK redirects.

use crate::address::Address;
use crate::error::{ClientError, NodeError};
use crate::node::{Client, ConnectConfig};
use crate::topology::TopologyView;
use protocol::{SLOT_COUNT, Slot, Value};
use std::collections::HashMap;

/// The maximum number of attempts for one command. More redirects mean that the nodes disagree about the slot.
const ATTEMPTS_MAX: usize = 5;

pub struct ClusterRouter {
    auth: ConnectConfig,
    /// The node to try when a slot's owner is unknown.
    seed: Address,
    owners: Vec<Option<Address>>,
    connections: HashMap<Address, Client>,
}

impl ClusterRouter {
    pub fn new(seed: &Address, auth: &ConnectConfig) -> ClusterRouter {
        ClusterRouter {
            auth: auth.clone(),
            seed: seed.clone(),
            owners: vec![None; SLOT_COUNT],
            connections: HashMap::new(),
        }
    }

    pub fn set_owners(&mut self, view: &TopologyView) {
        for node in &view.nodes {
            node.each_slot().for_each(|slot| self.owners[usize::from(slot)] = Some(node.address.clone()));
        }
    }

    /// Runs a command on the owner of `key`.
    pub fn call(&mut self, key: &str, args: &[&str]) -> Result<Value, NodeError> {
        let slot = Slot::of(key.as_bytes());
        let mut target = self.owners[slot.index()].clone().unwrap_or_else(|| self.seed.clone());
        let mut asking = false;
        for _ in 0..ATTEMPTS_MAX {
            match self.send(&target, args, asking) {
                Ok(value) => return Ok(value),
                Err(ClientError::Reply(text)) => match Redirect::parse(&text, &target) {
                    Some(redirect) => {
                        asking = redirect.ask;
                        if !asking {
                            self.owners[slot.index()] = Some(redirect.target.clone());
                        }
                        target = redirect.target;
                    }
                    None => return Err(ClientError::Reply(text).at(&target)),
                },
                Err(error) => {
                    self.connections.remove(&target);
                    self.owners[slot.index()] = None;
                    return Err(error.at(&target));
                }
            }
        }
        Err(ClientError::RedirectLoop(slot).at(&target))
    }

    fn send(&mut self, target: &Address, args: &[&str], asking: bool) -> Result<Value, ClientError> {
        if !self.connections.contains_key(target) {
            self.connections.insert(target.clone(), Client::connect(target, &self.auth)?);
        }
        let client = self.connections.get_mut(target).expect("the connection was just inserted");
        if asking {
            client.call(&["ASKING"])?;
        }
        client.call(args)
    }
}

/// A parsed MOVED or ASK error.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Redirect {
    pub ask: bool,
    pub slot: u16,
    pub target: Address,
}

impl Redirect {
    /// Parses an error such as `MOVED 3999 127.0.0.1:6381` or `ASK …`, sent by the node at `from`. A missing host
    /// defaults to the sender's host.
    pub fn parse(text: &str, from: &Address) -> Option<Redirect> {
        let mut words = text.split(' ');
        let ask = match words.next()? {
            "MOVED" => false,
            "ASK" => true,
            _ => return None,
        };
        let slot = words.next()?.parse().ok().filter(|&slot| usize::from(slot) < SLOT_COUNT)?;
        let (host, port) = words.next()?.rsplit_once(':')?;
        let host = if host.is_empty() || host == "?" { &from.host } else { host };
        Some(Redirect { ask, slot, target: Address::new(host, port.parse().ok()?) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn redirects_are_parsed() {
        let from = Address::new("10.0.0.1", 7000);
        let target =
            |text| Redirect::parse(text, &from).map(|redirect| (redirect.ask, redirect.target.to_string()));
        assert_eq!(target("MOVED 3999 127.0.0.1:6381"), Some((false, "127.0.0.1:6381".into())));
        assert_eq!(target("ASK 3999 ::1:6381"), Some((true, "[::1]:6381".into())));
        assert_eq!(target("MOVED 3999 :7001"), Some((false, "10.0.0.1:7001".into())));
        assert_eq!(target("CLUSTERDOWN The cluster is down"), None);
        assert_eq!(target("MOVED 3999"), None);
    }
}
