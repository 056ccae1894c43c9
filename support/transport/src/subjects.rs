//! Certificate names and CA name constraints (RFC 5280, 4.2.1.10).

use crate::signatures::dotted;
use crate::syntax::elements;
use x509_parser::asn1_rs::{Any, FromDer, Tag};
use x509_parser::prelude::{GeneralName, GeneralSubtree, NameConstraints, X509Name};

/// The name of a subject or issuer. As in OpenSSL, comparisons ignore case, extra whitespace and string encoding.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct DistinguishedName(Vec<Vec<NameAttribute>>);

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct NameAttribute {
    oid: Vec<u8>,
    /// The normalized string, or the raw bytes if the value is not a string.
    value: Result<String, Vec<u8>>,
}

impl DistinguishedName {
    pub(crate) fn of(name: &X509Name<'_>) -> DistinguishedName {
        let canonical =
            |text: String| text.to_ascii_lowercase().split_ascii_whitespace().collect::<Vec<_>>().join(" ");
        let mut parts = Vec::new();
        for part in name.iter() {
            let attributes = part.iter().map(|attribute| NameAttribute {
                oid: attribute.attr_type().as_bytes().to_vec(),
                value: text_of(attribute.attr_value())
                    .map(canonical)
                    .ok_or_else(|| attribute.as_slice().to_vec()),
            });
            let mut attributes: Vec<NameAttribute> = attributes.collect();
            attributes.sort();
            parts.push(attributes);
        }
        DistinguishedName(parts)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// Decodes an ASN.1 string.
pub(crate) fn text_of(value: &Any<'_>) -> Option<String> {
    let of_width = |width: usize| {
        let number = |bytes: &[u8]| bytes.iter().fold(0, |sum, byte| sum << 8 | u32::from(*byte));
        value.data.chunks(width).map(|bytes| char::from_u32(number(bytes))).collect()
    };
    match value.tag() {
        Tag::Utf8String => String::from_utf8(value.data.to_vec()).ok(),
        Tag::PrintableString | Tag::NumericString | Tag::Ia5String | Tag::VisibleString | Tag::T61String => {
            of_width(1)
        }
        Tag::BmpString => of_width(2),
        Tag::UniversalString => of_width(4),
        _ => None,
    }
}

/// A subject name or a name constraint.
#[derive(Clone, Debug)]
pub(crate) enum ParsedGeneralName {
    Email(String),
    Host(String),
    Directory(DistinguishedName),
    Uri(String),
    /// An IP address. In a constraint, the address is followed by a netmask.
    Address(Vec<u8>),
    /// An `otherName`, identified by its type OID. Its value cannot be compared.
    Other(String),
    /// An internationalized email address, or `None` if it cannot be decoded. It is an `otherName`, but email
    /// constraints apply to it.
    Mailbox(Option<String>),
    /// A name that cannot be compared, identified by its ASN.1 tag.
    Opaque(u32),
}

/// The `otherName` type OID of a [`ParsedGeneralName::Mailbox`].
const SMTP_UTF8_MAILBOX: &str = "1.3.6.1.5.5.7.8.9";

impl ParsedGeneralName {
    pub(crate) fn of(name: &GeneralName<'_>) -> ParsedGeneralName {
        match name {
            GeneralName::RFC822Name(email) => ParsedGeneralName::Email((*email).to_owned()),
            GeneralName::DNSName(host) => ParsedGeneralName::Host((*host).to_owned()),
            GeneralName::DirectoryName(name) => ParsedGeneralName::Directory(DistinguishedName::of(name)),
            GeneralName::URI(uri) => ParsedGeneralName::Uri((*uri).to_owned()),
            GeneralName::IPAddress(address) => ParsedGeneralName::Address(address.to_vec()),
            GeneralName::OtherName(oid, value) if dotted(oid) == SMTP_UTF8_MAILBOX => {
                // Unwrap the explicit tag around the string.
                let string = Any::from_der(value).and_then(|(_, tagged)| Any::from_der(tagged.data));
                ParsedGeneralName::Mailbox(string.ok().and_then(|(_, string)| text_of(&string)))
            }
            GeneralName::OtherName(oid, _) => ParsedGeneralName::Other(dotted(oid)),
            GeneralName::X400Address(_) => ParsedGeneralName::Opaque(3),
            GeneralName::EDIPartyName(_) => ParsedGeneralName::Opaque(5),
            GeneralName::RegisteredID(_) => ParsedGeneralName::Opaque(8),
            GeneralName::Invalid(tag, _) => ParsedGeneralName::Opaque(tag.0),
        }
    }

    /// Whether `constraint` applies to this kind of name. An `otherName` constraint applies only to names with the same
    /// type OID.
    fn is_subject_to(&self, constraint: &ParsedGeneralName) -> bool {
        match (self, constraint) {
            (ParsedGeneralName::Other(own_type), ParsedGeneralName::Other(other_type)) => {
                own_type == other_type
            }
            (_, ParsedGeneralName::Mailbox(_)) => false,
            _ => self.kind() == constraint.kind(),
        }
    }

    /// Returns the ASN.1 tag for this kind of name.
    fn kind(&self) -> u32 {
        match self {
            ParsedGeneralName::Other(_) => 0,
            ParsedGeneralName::Email(_) | ParsedGeneralName::Mailbox(_) => 1,
            ParsedGeneralName::Host(_) => 2,
            ParsedGeneralName::Directory(_) => 4,
            ParsedGeneralName::Uri(_) => 6,
            ParsedGeneralName::Address(_) => 7,
            ParsedGeneralName::Opaque(kind) => *kind,
        }
    }

    /// Whether this name matches a constraint of the same kind. Returns `None` if they cannot be compared.
    fn is_within(&self, constraint: &ParsedGeneralName) -> Option<bool> {
        Some(match (self, constraint) {
            (ParsedGeneralName::Host(host), ParsedGeneralName::Host(base)) => {
                base.is_empty() || is_at(host, base) || is_at(host, &format!(".{base}"))
            }
            (ParsedGeneralName::Email(email), ParsedGeneralName::Email(base)) => {
                let (user, host) = email.rsplit_once('@')?;
                let (base_user, base) = base.rsplit_once('@').unwrap_or(("", base));
                (base_user.is_empty() || base_user == user) && is_at(host, base)
            }
            (ParsedGeneralName::Mailbox(Some(email)), ParsedGeneralName::Email(base)) => {
                // Constraints encode non-ASCII hosts in Punycode, which is not decoded here, so only ASCII hosts can be
                // compared.
                let (_, host) = email.rsplit_once('@').filter(|(_, host)| host.is_ascii())?;
                is_at(host, base)
            }
            (ParsedGeneralName::Uri(uri), ParsedGeneralName::Uri(base)) => {
                let authority = uri.split_once("://")?.1.split(['/', '?', '#']).next()?;
                let host = authority.rsplit('@').next()?.split(':').next().filter(|host| !host.is_empty())?;
                is_at(host, base)
            }
            (ParsedGeneralName::Directory(name), ParsedGeneralName::Directory(base)) => {
                name.0.starts_with(&base.0)
            }
            (ParsedGeneralName::Address(address), ParsedGeneralName::Address(base)) => {
                if ![4, 16].contains(&address.len()) || ![8, 32].contains(&base.len()) {
                    return None;
                }
                let (network, mask) = base.split_at(base.len() / 2);
                address.len() == mask.len()
                    && (0..mask.len()).all(|at| (address[at] ^ network[at]) & mask[at] == 0)
            }
            _ => return None,
        })
    }
}

/// Whether `host` equals `base`, or is a subdomain of a `base` that starts with a dot.
fn is_at(host: &str, base: &str) -> bool {
    let host = host.to_ascii_lowercase();
    let base = base.to_ascii_lowercase();
    if base.starts_with('.') { host.ends_with(&base) } else { host == base }
}

/// Whether a common name counts as a host name: it must have several labels.
pub(crate) fn is_host_name(name: &str) -> bool {
    let is_label = |label: &str| {
        !label.is_empty()
            && label.trim_matches('-') == label
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    };
    name.contains('.') && name.split('.').all(is_label)
}

/// A CA's name constraints.
#[derive(Default, Debug)]
pub(crate) struct CaNameConstraints {
    permitted: Vec<ParsedGeneralName>,
    excluded: Vec<ParsedGeneralName>,
    /// Constraints that set the `minimum` or `maximum` field of a `GeneralSubtree`, which RFC 5280 forbids. As in
    /// OpenSSL, they reject every name of their kind.
    bounded: Vec<ParsedGeneralName>,
}

impl CaNameConstraints {
    /// Extracts the constraints from `extension`. `value` is the extension's raw ASN.1, needed for fields that
    /// `x509-parser` skips.
    pub(crate) fn of(extension: &NameConstraints<'_>, value: &Any<'_>) -> CaNameConstraints {
        let names = |trees: &Option<Vec<GeneralSubtree<'_>>>| {
            trees.iter().flatten().map(|tree| ParsedGeneralName::of(&tree.base)).collect()
        };
        let if_bounded = |tree: Any<'_>| {
            let fields = elements(tree.data)?;
            let (base, bounds) = fields.split_first()?;
            let is_bounded = bounds.iter().any(|bound| bound.tag() != Tag(0) || bound.data != [0]);
            GeneralName::try_from(base.clone())
                .ok()
                .filter(|_| is_bounded)
                .map(|base| ParsedGeneralName::of(&base))
        };
        let lists = elements(value.data).unwrap_or_default();
        CaNameConstraints {
            bounded: lists
                .iter()
                .filter_map(|list| elements(list.data))
                .flatten()
                .filter_map(if_bounded)
                .collect(),
            permitted: names(&extension.permitted_subtrees),
            excluded: names(&extension.excluded_subtrees),
        }
    }

    pub(crate) fn allow(&self, name: &ParsedGeneralName) -> bool {
        let results = |constraints: &[ParsedGeneralName]| -> Option<Vec<bool>> {
            constraints
                .iter()
                .filter(|base| name.is_subject_to(base))
                .map(|base| name.is_within(base))
                .collect()
        };
        !self.bounded.iter().any(|base| name.is_subject_to(base))
            && results(&self.permitted).is_some_and(|within| within.is_empty() || within.contains(&true))
            && results(&self.excluded).is_some_and(|within| !within.contains(&true))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_of_name_has_its_own_rule() {
        type Kind = fn(String) -> ParsedGeneralName;
        let cases: [(Kind, &str, &str, Option<bool>); 14] = [
            (ParsedGeneralName::Host, "A.example.com", "example.COM", Some(true)),
            (ParsedGeneralName::Host, "example.com", "example.com", Some(true)),
            (ParsedGeneralName::Host, "badexample.com", "example.com", Some(false)),
            (ParsedGeneralName::Host, "example.com", ".example.com", Some(false)),
            (ParsedGeneralName::Email, "a@example.com", "example.com", Some(true)),
            (ParsedGeneralName::Email, "a@b.example.com", "example.com", Some(false)),
            (ParsedGeneralName::Email, "a@b.example.com", ".example.com", Some(true)),
            (ParsedGeneralName::Email, "A@example.com", "a@example.com", Some(false)),
            (ParsedGeneralName::Email, "example.com", "example.com", None),
            (ParsedGeneralName::Uri, "spiffe://example.com:1/a", "example.com", Some(true)),
            (ParsedGeneralName::Uri, "spiffe://a.example.com", "example.com", Some(false)),
            (ParsedGeneralName::Uri, "spiffe://example.com:a@other.com", "example.com", Some(false)),
            (ParsedGeneralName::Uri, "spiffe://other.com/.example.com", ".example.com", Some(false)),
            (ParsedGeneralName::Uri, "urn:example.com", "example.com", None),
        ];
        for (kind, name, base, expected) in cases {
            assert_eq!(kind(name.into()).is_within(&kind(base.into())), expected, "{name} in {base}");
        }
    }
}
