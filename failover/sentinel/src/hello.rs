//! Hello messages, which Sentinels use to discover each other and announce the current master.

use crate::settings::{Epoch, SentinelId, is_sentinel_id};
use recovery::Address;
use std::fmt;

/// A message on the channel `__sentinel__:hello`. `Display` returns its text:
/// `ip,port,id,current-epoch,master-name,master-ip,master-port,master-config-epoch`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct HelloMessage {
    pub sentinel: Address,
    pub id: SentinelId,
    pub current_epoch: Epoch,
    pub master_name: String,
    pub master: Address,
    pub config_epoch: Epoch,
}

impl HelloMessage {
    pub const CHANNEL: &str = "__sentinel__:hello";

    /// Parses a hello message. Returns `None` if it is malformed.
    pub fn parse(text: &str) -> Option<HelloMessage> {
        let parts: Vec<&str> = text.split(',').collect();
        let [host, port, id, current_epoch, name, master_host, master_port, config_epoch] = parts[..] else {
            return None;
        };
        Some(HelloMessage {
            sentinel: Address::new(host, port.parse().ok()?),
            id: is_sentinel_id(id).then(|| id.to_owned())?,
            current_epoch: current_epoch.parse().ok()?,
            master_name: name.to_owned(),
            master: Address::new(master_host, master_port.parse().ok()?),
            config_epoch: config_epoch.parse().ok()?,
        })
    }
}

impl fmt::Display for HelloMessage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let HelloMessage { sentinel, id, current_epoch, master_name, master, config_epoch } = self;
        write!(f, "{},{},{id},{current_epoch},", sentinel.host, sentinel.port)?;
        write!(f, "{master_name},{},{},{config_epoch}", master.host, master.port)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_and_back() {
        let text = "10.0.0.9,26379,0123abc,7,mymaster,10.0.0.1,6379,5";
        let hello = HelloMessage::parse(text).expect("a valid message");
        assert_eq!((hello.current_epoch, hello.config_epoch), (7, 5));
        assert_eq!(hello.master, Address::new("10.0.0.1", 6379));
        assert_eq!(hello.to_string(), text);
    }

    #[test]
    fn other_texts_are_refused() {
        for text in ["", "a,b", "10.0.0.9,x,0123abc,7,mymaster,10.0.0.1,6379,5", "1,2,3,4,5,6,7,8,9"] {
            assert_eq!(HelloMessage::parse(text), None, "{text}");
        }
    }
}
