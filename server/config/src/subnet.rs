//! `priority-subnets`: ranges of IP addresses.

use crate::field::SettingType;
use crate::value::ParamValue;
use std::net::IpAddr;

/// An address, or a range such as `10.0.0.0/8`.
#[derive(Clone, Copy)]
pub struct Subnet {
    address: IpAddr,
    host_bits: u32,
}

impl Subnet {
    fn parse(text: &str) -> Option<Subnet> {
        let Some((address, prefix)) = text.split_once('/') else {
            return Some(Subnet { address: text.parse().ok()?, host_bits: 0 });
        };
        let address: IpAddr = address.parse().ok()?;
        let bits = if address.is_ipv4() { u32::BITS } else { u128::BITS };
        Some(Subnet { address, host_bits: bits.checked_sub(prefix.parse().ok()?)? })
    }

    pub fn contains(&self, ip: IpAddr) -> bool {
        let difference = match (self.address.to_canonical(), ip.to_canonical()) {
            (IpAddr::V4(own), IpAddr::V4(ip)) => u128::from(own.to_bits() ^ ip.to_bits()),
            (IpAddr::V6(own), IpAddr::V6(ip)) => own.to_bits() ^ ip.to_bits(),
            _ => return false,
        };
        difference.unbounded_shr(self.host_bits) == 0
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
