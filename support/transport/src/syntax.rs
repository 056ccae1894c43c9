//! ASN.1 syntax checks for the extensions that OpenSSL always decodes (RFC 5280). The checks are needed
//! because `x509-parser` accepts extra fields, wrong tags and malformed names. As in OpenSSL, BER and trailing bytes
//! are allowed.

use Asn1Type::*;
use x509_parser::asn1_rs::{Any, Class, FromBer, Tag};

/// An ASN.1 type. Checks recurse over the type, so the input cannot cause deep recursion.
pub(crate) enum Asn1Type {
    Anything,
    /// Any content, with one of these universal tags.
    Tagged(&'static [u32]),
    Boolean,
    Integer,
    BitString,
    OctetString,
    Oid,
    Sequence(&'static [Asn1Type]),
    SequenceOf(&'static Asn1Type),
    SetOf(&'static Asn1Type),
    Choice(&'static [Asn1Type]),
    /// An optional field. Valid only directly inside a `Sequence`.
    Optional(&'static Asn1Type),
    Implicit(u32, &'static Asn1Type),
    Explicit(u32, &'static Asn1Type),
}

/// A `DirectoryString`.
const TEXT: Asn1Type = Tagged(&[12, 19, 20, 28, 30]);
/// The types that OpenSSL allows for the value of an attribute: most strings, sequences, and types that it does not know.
const ATTRIBUTE_VALUE: Asn1Type = Choice(&[TEXT, Tagged(&[3, 7, 8, 9, 10, 11, 13, 14, 15, 16, 18, 22, 29])]);
const NAME_PART: Asn1Type = SetOf(&Sequence(&[Oid, ATTRIBUTE_VALUE]));
const NAME: Asn1Type = Choice(&[
    Implicit(0, &Sequence(&[Oid, Explicit(0, &Anything)])),
    Implicit(1, &OctetString),
    Implicit(2, &OctetString),
    Implicit(3, &SequenceOf(&Anything)),
    Explicit(4, &SequenceOf(&NAME_PART)),
    Implicit(5, &Sequence(&[Optional(&Explicit(0, &TEXT)), Explicit(1, &TEXT)])),
    Implicit(6, &OctetString),
    Implicit(7, &OctetString),
    Implicit(8, &Oid),
]);
pub(crate) const NAMES: Asn1Type = SequenceOf(&NAME);

pub(crate) const AUTHORITY_KEY_ID: Asn1Type = Sequence(&[
    Optional(&Implicit(0, &OctetString)),
    Optional(&Implicit(1, &NAMES)),
    Optional(&Implicit(2, &Integer)),
]);
pub(crate) const BASIC_CONSTRAINTS: Asn1Type = Sequence(&[Optional(&Boolean), Optional(&Integer)]);
pub(crate) const PURPOSES: Asn1Type = SequenceOf(&Oid);

const SUBTREES: Asn1Type =
    SequenceOf(&Sequence(&[NAME, Optional(&Implicit(0, &Integer)), Optional(&Implicit(1, &Integer))]));
pub(crate) const NAME_CONSTRAINTS: Asn1Type =
    Sequence(&[Optional(&Implicit(0, &SUBTREES)), Optional(&Implicit(1, &SUBTREES))]);

pub(crate) const DISTRIBUTION_POINTS: Asn1Type = SequenceOf(&Sequence(&[
    Optional(&Explicit(0, &Choice(&[Implicit(0, &NAMES), Implicit(1, &NAME_PART)]))),
    Optional(&Implicit(1, &BitString)),
    Optional(&Implicit(2, &NAMES)),
]));

impl Asn1Type {
    /// Parses the first value in `bytes`, if it conforms to this type.
    pub(crate) fn parse<'a>(&self, bytes: &'a [u8]) -> Option<Any<'a>> {
        Any::from_ber(bytes).ok().map(|(_, value)| value).filter(|value| self.allows(value))
    }

    fn allows(&self, value: &Any<'_>) -> bool {
        self.allows_tag(value) && self.allows_content(value)
    }

    fn allows_tag(&self, value: &Any<'_>) -> bool {
        let expected = match self {
            Anything => return true,
            Tagged(tags) => return value.class() == Class::Universal && tags.contains(&value.tag().0),
            Choice(choices) => return choices.iter().any(|choice| choice.allows_tag(value)),
            Optional(inner) => return inner.allows_tag(value),
            Implicit(tag, _) | Explicit(tag, _) => (Class::ContextSpecific, Tag(*tag)),
            Boolean => (Class::Universal, Tag::Boolean),
            Integer => (Class::Universal, Tag::Integer),
            BitString => (Class::Universal, Tag::BitString),
            OctetString => (Class::Universal, Tag::OctetString),
            Oid => (Class::Universal, Tag::Oid),
            Sequence(_) | SequenceOf(_) => (Class::Universal, Tag::Sequence),
            SetOf(_) => (Class::Universal, Tag::Set),
        };
        (value.class(), value.tag()) == expected
    }

    fn allows_content(&self, value: &Any<'_>) -> bool {
        let bytes = value.data;
        let has_parts = value.header.is_constructed();
        match self {
            Anything | Tagged(_) => true,
            Boolean | Integer | BitString | Oid if has_parts => false,
            Sequence(_) | Explicit(..) if !has_parts => false,
            Boolean => bytes.len() == 1,
            Integer => !matches!(bytes, [] | [0, 0..0x80, ..] | [0xff, 0x80..=0xff, ..]),
            BitString => matches!(bytes, [0..8, ..]),
            OctetString => !has_parts || elements(bytes).is_some(),
            Oid => {
                let mut numbers = bytes.split_inclusive(|byte| *byte < 0x80);
                matches!(bytes, [.., 0..0x80]) && numbers.all(|number| number[0] != 0x80)
            }
            Sequence(fields) => elements(bytes).is_some_and(|values| are_fields(&values, fields)),
            SequenceOf(each) | SetOf(each) => {
                elements(bytes).is_some_and(|values| values.iter().all(|value| each.allows(value)))
            }
            Choice(choices) => choices.iter().any(|choice| choice.allows(value)),
            Optional(inner) | Implicit(_, inner) => inner.allows_content(value),
            Explicit(_, inner) => matches!(elements(bytes).as_deref(), Some([only]) if inner.allows(only)),
        }
    }
}

fn are_fields(values: &[Any<'_>], fields: &[Asn1Type]) -> bool {
    let mut values = values.iter().peekable();
    let all_fit = fields.iter().all(|field| match values.next_if(|value| field.allows_tag(value)) {
        Some(value) => field.allows_content(value),
        None => matches!(field, Optional(_)),
    });
    all_fit && values.next().is_none()
}

/// Splits the contents of a sequence or set into its elements.
pub(crate) fn elements(mut bytes: &[u8]) -> Option<Vec<Any<'_>>> {
    let mut elements = Vec::new();
    while !bytes.is_empty() {
        let (rest, element) = Any::from_ber(bytes).ok()?;
        elements.push(element);
        bytes = rest;
    }
    Some(elements)
}
