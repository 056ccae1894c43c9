//! The IP address and AS number extensions (RFC 3779). If a peer's certificate claims any of these resources, every CA
//! above it must also hold them.

use crate::syntax::elements;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use x509_parser::asn1_rs::{Any, Tag};

type IpOrAsnRange = RangeInclusive<u128>;

/// A certificate's resources in one family, such as IPv4 addresses.
#[derive(Debug)]
enum IpOrAsnClaim {
    /// The same resources as in the issuer's certificate.
    Inherited,
    /// Sorted ranges that neither overlap nor touch.
    Ranges(Vec<IpOrAsnRange>),
}

/// A parsed IP address or AS number extension.
#[derive(Debug)]
pub(crate) struct IpOrAsnExtension {
    /// The claims by family. `None` if the extension is not canonical, which is an error only if the leaf has this
    /// extension too.
    claims: Option<BTreeMap<Vec<u8>, IpOrAsnClaim>>,
    /// The families to check if this is the leaf certificate.
    families: Vec<Vec<u8>>,
}

impl IpOrAsnExtension {
    /// Parses the IP address extension.
    ///
    /// Requires: `value` conforms to `syntax::ADDRESS_BLOCKS`.
    pub(crate) fn of_addresses(value: &Any<'_>) -> IpOrAsnExtension {
        let claims = address_claims(value);
        IpOrAsnExtension { families: claims.iter().flat_map(BTreeMap::keys).cloned().collect(), claims }
    }

    /// Parses the AS number extension, treating each of its two fields as a family.
    ///
    /// Requires: `value` conforms to `syntax::AS_NUMBERS`.
    pub(crate) fn of_numbers(value: &Any<'_>) -> IpOrAsnExtension {
        let claim = |field: &Any<'_>| {
            Some((vec![field.tag().0 as u8], IpOrAsnClaim::of(elements(field.data)?.first()?, number_range)?))
        };
        let claims = elements(value.data).and_then(|fields| fields.iter().map(claim).collect());
        IpOrAsnExtension { claims, families: vec![vec![0], vec![1]] }
    }

    /// Whether each certificate claims only resources that its issuer holds. The leaf is at index 0.
    pub(crate) fn are_nested(chain: &[Option<&IpOrAsnExtension>]) -> bool {
        let Some(Some(peer)) = chain.first() else { return true };
        chain.iter().flatten().all(|resources| resources.claims.is_some())
            && peer.families.iter().all(|family| is_family_nested(chain, family))
    }
}

fn is_family_nested(chain: &[Option<&IpOrAsnExtension>], family: &[u8]) -> bool {
    let (mut below, mut is_inherited): (&[IpOrAsnRange], _) = (&[], false);
    for resources in chain {
        let claim = resources.and_then(|resources| resources.claims.as_ref()?.get(family));
        match claim {
            Some(IpOrAsnClaim::Ranges(ranges)) if below.iter().all(|range| contains(ranges, range)) => {
                below = ranges
            }
            Some(IpOrAsnClaim::Inherited) => {}
            None if below.is_empty() => {}
            _ => return false,
        }
        is_inherited = matches!(claim, Some(IpOrAsnClaim::Inherited));
    }
    // Reject an inherited claim in the root, which has no issuer to inherit from.
    !is_inherited
}

fn contains(ranges: &[IpOrAsnRange], range: &IpOrAsnRange) -> bool {
    let candidate = ranges.get(ranges.partition_point(|other| other.end() < range.end()));
    candidate.is_some_and(|other| other.start() <= range.start())
}

impl IpOrAsnClaim {
    /// Parses a claim. Returns `None` if `value` is not in canonical form.
    fn of(value: &Any<'_>, range_of: impl Fn(&Any<'_>) -> Option<IpOrAsnRange>) -> Option<IpOrAsnClaim> {
        if value.tag() == Tag::Null {
            return Some(IpOrAsnClaim::Inherited);
        }
        let ranges: Vec<IpOrAsnRange> = elements(value.data)?.iter().map(range_of).collect::<Option<_>>()?;
        let is_canonical = !ranges.is_empty()
            && !ranges.iter().any(IpOrAsnRange::is_empty)
            && ranges.is_sorted_by(|one, next| one.end().saturating_add(1) < *next.start());
        is_canonical.then_some(IpOrAsnClaim::Ranges(ranges))
    }
}

fn address_claims(value: &Any<'_>) -> Option<BTreeMap<Vec<u8>, IpOrAsnClaim>> {
    let mut claims = BTreeMap::<Vec<u8>, IpOrAsnClaim>::new();
    for block in elements(value.data)? {
        let [family, addresses] = &elements(block.data)?[..] else { return None };
        let address_bytes = match family.data {
            [0, 1] | [0, 1, _] => 4,
            [0, 2] | [0, 2, _] => 16,
            [_, _] | [_, _, _] => 0,
            _ => return None,
        };
        if claims.last_key_value().is_some_and(|(last, _)| &last[..] >= family.data) {
            return None;
        }
        claims.insert(
            family.data.to_vec(),
            IpOrAsnClaim::of(addresses, |value| address_range(value, address_bytes))?,
        );
    }
    Some(claims)
}

/// Parses a prefix, or a range that cannot be written as a prefix. Addresses are left-aligned in a `u128`.
fn address_range(value: &Any<'_>, address_bytes: usize) -> Option<IpOrAsnRange> {
    let prefix = |bits: &Any<'_>| {
        let (unused, bytes) = bits.data.split_first().filter(|(_, bytes)| bytes.len() <= address_bytes)?;
        let mut address = [0; 16];
        address[..bytes.len()].copy_from_slice(bytes);
        let length = (bytes.len() as u32 * 8).saturating_sub(u32::from(*unused));
        let address = u128::from_be_bytes(address);
        let rest = u128::MAX.checked_shr(length).unwrap_or(0);
        Some(address & !rest..=address | rest)
    };
    if value.tag() == Tag::BitString {
        return prefix(value);
    }
    let [first, last] = &elements(value.data)?[..] else { return None };
    let (first, last) = (*prefix(first)?.start(), *prefix(last)?.end());
    let rest = first ^ last;
    let is_prefix = rest & rest.wrapping_add(1) == 0 && first & rest == 0;
    (!is_prefix).then_some(first..=last)
}

/// Parses a single AS number or a range of AS numbers.
fn number_range(value: &Any<'_>) -> Option<IpOrAsnRange> {
    let number = |integer: &Any<'_>| integer.as_u128().ok();
    if value.tag() == Tag::Integer {
        return number(value).map(|number| number..=number);
    }
    let [first, last] = &elements(value.data)?[..] else { return None };
    Some(number(first)?..=number(last)?)
}
