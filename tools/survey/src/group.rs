//! Recognizes a *group*: servers that each run a Sentinel, their *voter*, in the same process.

use client::Address;

/// The distance from a member's port to its voter's.
pub const VOTER_PORT_OFFSET: u16 = 20_000;

/// Returns the address of a member's voter.
pub fn voter_of(member: &Address) -> Address {
    Address::new(&member.host, member.port.saturating_add(VOTER_PORT_OFFSET))
}
