//! `priority-subnets`: ranges of IP addresses.

use crate::field::SettingType;
use crate::value::ParamValue;
use ipnet::IpNet;
use std::net::IpAddr;

/// An address, or a range such as `10.0.0.0/8`.
#[derive(Clone, Copy)]
pub struct Subnet(IpNet);

impl Subnet {
    fn parse(text: &str) -> Option<Subnet> {
        let net: IpNet = text.parse().or_else(|_| text.parse::<IpAddr>().map(IpNet::from)).ok()?;
        let address = net.addr().to_canonical();
        // An IPv4 address that is written as IPv6 keeps its number of host bits.
        let host_bits = net.max_prefix_len() - net.prefix_len();
        let prefix_len = IpNet::from(address).max_prefix_len().saturating_sub(host_bits);
        IpNet::new(address, prefix_len).ok().map(Subnet)
    }

    pub fn contains(&self, ip: IpAddr) -> bool {
        self.0.contains(&ip.to_canonical())
    }
}

fn list(text: &str) -> Option<Vec<Subnet>> {
    text.split(',').flat_map(str::split_ascii_whitespace).map(Subnet::parse).collect()
}

pub(crate) fn parse_list(words: &[String], _old: &str) -> Result<String, String> {
    let text = words.concat();
    list(&text).and(Some(text)).ok_or_else(|| "Invalid IP address or CIDR subnet".into())
}

impl SettingType for Vec<Subnet> {
    fn of(value: &ParamValue) -> Vec<Subnet> {
        list(value.text()).expect("checked when it was set")
    }
}
