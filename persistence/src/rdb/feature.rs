//! Value features that only some dialects (groups of Redis or Valkey versions) support. The [codecs](super::types)
//! declare them, and these declarations determine the dialect used for each file and peer.

use keyspace::{Keyspace, Object, Type, ValueRef, with_type, with_value};
use std::fmt::Display;

use super::dialect::{Dialect, ServerFamily};
use super::types::ValueCodec;

/// A value feature, such as field expiry, that only some dialects support.
#[derive(Debug)]
pub struct DialectFeature {
    /// `None` if a key of any type can have the feature.
    pub(crate) of: Option<Type>,
    /// Set if some releases of Balas read one of the `dialects`, but lack the feature.
    pub(crate) capability: Option<Capability>,
    /// A description for messages, such as "fields that expire".
    pub(crate) what: &'static str,
    /// The oldest dialect of each fork that supports the feature.
    pub(crate) dialects: &'static [Dialect],
    /// If true, dialects without the feature cannot represent the value at all. If false, their servers receive the
    /// value with the feature omitted.
    pub(crate) is_essential: bool,
    /// Returns a key with this feature, if there is one. Must not scan the whole dataset.
    pub(crate) first_key: fn(&Keyspace) -> Option<Box<[u8]>>,
}

/// The protection from eviction that BLESS gives a key.
pub const BLESSED: DialectFeature = DialectFeature {
    of: None,
    capability: Some(Capability::Bless),
    what: "flags of BLESS",
    dialects: &[Dialect::Redis812],
    is_essential: true,
    first_key: Keyspace::first_blessed,
};

/// A group of features that a Balas replica announces in its handshake.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Capability {
    Bless,
    CountMin,
}

impl Capability {
    pub const ALL: [Capability; 2] = [Capability::Bless, Capability::CountMin];

    pub const fn word(self) -> &'static str {
        match self {
            Capability::Bless => "balas-bless",
            Capability::CountMin => "balas-cms-1",
        }
    }
}

/// The [capabilities](Capability) that a server has announced.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct CapabilitySet(u8);

impl CapabilitySet {
    pub const ALL: CapabilitySet = CapabilitySet((1 << Capability::ALL.len()) - 1);

    /// Adds the capability that a peer has announced with this word. Ignores other words.
    pub fn note(&mut self, word: &[u8]) {
        let named = Capability::ALL.into_iter().find(|capability| capability.word().as_bytes() == word);
        self.0 |= named.map_or(0, |capability| 1 << capability as u8);
    }

    pub const fn and(self, other: CapabilitySet) -> CapabilitySet {
        CapabilitySet(self.0 & other.0)
    }

    /// Whether a release of Balas with these capabilities has the feature.
    #[inline]
    pub fn covers(self, feature: &DialectFeature) -> bool {
        feature.capability.is_none_or(|capability| self.0 & 1 << capability as u8 != 0)
    }

    /// Returns the first key that a release of Balas with these capabilities cannot load.
    ///
    /// Requires: the caller holds no slot lock.
    pub fn first_unfit_key(self, keyspace: &Keyspace) -> Option<IncompatibleKey> {
        first_key_with(DialectFeature::all().filter(|feature| !self.covers(feature)), keyspace)
    }
}

fn first_key_with(
    mut features: impl Iterator<Item = &'static DialectFeature>,
    keyspace: &Keyspace,
) -> Option<IncompatibleKey> {
    features.find_map(|feature| Some(IncompatibleKey { key: (feature.first_key)(keyspace)?, feature }))
}

impl DialectFeature {
    pub fn of(value: &ValueRef<'_>) -> Option<&'static DialectFeature> {
        value.object().and_then(DialectFeature::of_object)
    }

    pub fn of_object(object: &Object) -> Option<&'static DialectFeature> {
        with_value!(object, value => value.feature())
    }

    /// Returns the features of all types, and [`BLESSED`].
    pub fn all() -> impl Iterator<Item = &'static DialectFeature> {
        Type::ALL.iter().flat_map(|of| with_type!(of, T => T::FEATURES)).chain([&BLESSED])
    }

    /// Returns the name of the values with this feature in INFO, such as `extended-hash`.
    pub fn type_name(&self) -> String {
        format!("extended-{}", self.owner())
    }

    /// Returns the name of the type that has the feature, or "key".
    pub(crate) fn owner(&self) -> &'static str {
        self.of.map_or("key", |of| of.name())
    }

    pub fn capability(&self) -> Option<Capability> {
        self.capability
    }

    /// Returns a description such as "fields that expire".
    pub fn what(&self) -> &'static str {
        self.what
    }

    pub fn is_in(&self, dialect: Dialect) -> bool {
        dialect.reads_any(self.dialects)
    }

    /// Whether a value with this feature can be written in `dialect`, if necessary by omitting the feature.
    pub fn fits(&self, dialect: Dialect) -> bool {
        !self.is_essential || self.is_in(dialect)
    }

    /// Formats a message such as "hash 'k' has fields that expire".
    pub fn describe(&self, key: impl Display) -> String {
        format!("{} '{key}' has {}", self.owner(), self.what)
    }

    /// Names the oldest server of each fork that has this feature: "Redis 7.4 or Valkey 9".
    pub fn servers(&self) -> String {
        self.dialects.iter().map(|dialect| dialect.server()).collect::<Vec<_>>().join(" or ")
    }
}

/// A key that a dialect cannot represent, and the feature responsible.
#[derive(Clone, Debug)]
pub struct IncompatibleKey {
    pub key: Box<[u8]>,
    pub feature: &'static DialectFeature,
}

/// The features of a value or dataset, summarized by their effect on each dialect. The default means no features.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct FeatureSummary {
    /// A bitmask of the dialects that cannot represent the data at all.
    unfit: u16,
    /// A bitmask of the dialects that lack at least one of the features, essential or not.
    lacking: u16,
}

impl FeatureSummary {
    pub fn of(value: &ValueRef<'_>) -> FeatureSummary {
        DialectFeature::of(value).into_iter().collect()
    }

    /// Returns the features used by any key. Requires: the caller holds no slot lock.
    pub fn of_dataset(keyspace: &Keyspace) -> FeatureSummary {
        DialectFeature::all().filter(|feature| (feature.first_key)(keyspace).is_some()).collect()
    }

    /// Whether `dialect` can represent the data, if necessary by omitting nonessential features.
    pub fn fit(self, dialect: Dialect) -> bool {
        self.unfit & 1 << dialect as u8 == 0
    }

    fn are_in(self, dialect: Dialect) -> bool {
        self.lacking & 1 << dialect as u8 == 0
    }
}

impl<'f> FromIterator<&'f DialectFeature> for FeatureSummary {
    fn from_iter<I: IntoIterator<Item = &'f DialectFeature>>(features: I) -> FeatureSummary {
        let mut all = FeatureSummary::default();
        for feature in features {
            for dialect in Dialect::ALL {
                all.unfit |= u16::from(!feature.fits(dialect)) << dialect as u8;
                all.lacking |= u16::from(!feature.is_in(dialect)) << dialect as u8;
            }
        }
        all
    }
}

impl Dialect {
    /// Returns the first key that this dialect cannot represent.
    ///
    /// Requires: the caller holds no slot lock.
    pub fn first_unfit_key(self, keyspace: &Keyspace) -> Option<IncompatibleKey> {
        first_key_with(DialectFeature::all().filter(|feature| !feature.fits(self)), keyspace)
    }

    /// Returns this dialect if it can represent `features`, or else the next dialect of the same fork that can. If this
    /// dialect predates the split between Redis and Valkey, `fork` selects the fork. If that fork cannot, the other one
    /// is used, and [`Dialect::FOR_MIXED_DATA`] as a last resort.
    pub fn or_newer(self, features: FeatureSummary, fork: ServerFamily) -> Dialect {
        let fork = self.fork().unwrap_or(fork);
        let newer = Dialect::ALL.into_iter().filter(|newer| newer.fork() == Some(fork) && newer.reads(self));
        std::iter::once(self)
            .chain(newer)
            .chain(Dialect::ALL)
            .find(|&dialect| features.fit(dialect))
            .unwrap_or(Dialect::FOR_MIXED_DATA)
    }

    /// Chooses the dialect in which to send data to a peer of dialect `self`: the oldest one that loses none of the
    /// `features` supported by the peer. Returns `None` if the peer cannot store the data.
    pub fn form_for(self, features: FeatureSummary) -> Option<Dialect> {
        let oldest = if self == Dialect::Redis70 { self } else { Dialect::Redis72 };
        let mut forms = Dialect::ALL.into_iter().filter(|&form| form.reads(oldest) && self.reads(form));
        forms.find(|&form| features.fit(form) && (features.are_in(form) || !features.are_in(self)))
    }
}

#[cfg(test)]
mod tests {
    use super::Dialect::*;
    use super::*;
    use keyspace::NewValue;
    use keyspace::types::EncodingLimits;
    use keyspace::types::hash::HashValue;
    use protocol::Slot;

    /// Returns the features of plain data, of fields that expire, of an extended stream, and of both.
    fn samples() -> [FeatureSummary; 4] {
        let of = |types: &[Type]| {
            DialectFeature::all().filter(|feature| feature.of.is_some_and(|of| types.contains(&of))).collect()
        };
        [of(&[]), of(&[Type::Hash]), of(&[Type::Stream]), of(&[Type::Hash, Type::Stream])]
    }

    #[test]
    fn a_peer_gets_the_oldest_form_that_carries_the_data() {
        let forms = |peer: Dialect| samples().map(|features| peer.form_for(features));
        assert_eq!(forms(Redis70), [Some(Redis70), None, Some(Redis70), None]);
        assert_eq!(forms(Valkey8), [Some(Redis72), None, Some(Redis72), None]);
        assert_eq!(forms(Redis74), [Redis72, Redis74, Redis72, Redis74].map(Some));
        assert_eq!(forms(Redis88), [Redis72, Redis74, Redis88, Redis88].map(Some));
        assert_eq!(forms(Valkey9), [Redis72, Valkey9, Redis72, Valkey9].map(Some));
        for peer in Dialect::ALL {
            assert!(forms(peer).into_iter().flatten().all(|form| peer.reads(form)), "{peer:?}");
        }
    }

    #[test]
    fn a_newer_dialect_is_of_the_same_fork() {
        let [_, timed, _, both] = samples();
        assert_eq!(Redis72.or_newer(timed, ServerFamily::Redis), Redis74);
        assert_eq!(Redis72.or_newer(timed, ServerFamily::Valkey), Valkey9);
        assert_eq!(Valkey8.or_newer(timed, ServerFamily::Redis), Valkey9);
        assert_eq!(Redis88.or_newer(timed, ServerFamily::Valkey), Redis88);
        assert_eq!(Valkey9.or_newer(both, ServerFamily::Redis), Valkey9);
    }

    #[test]
    fn path_hashes_decide_the_dialect() {
        for other in [Type::String, Type::Hash, Type::Stream, Type::Set, Type::Array] {
            let features = DialectFeature::all()
                .filter(|it| [Some(Type::PathHash), Some(other)].contains(&it.of))
                .collect();
            assert_eq!(Dialect::ALL.map(|own| own.or_newer(features, ServerFamily::Redis)), [Valkey92; 9]);
        }
    }

    #[test]
    fn a_dialect_finds_the_key_that_it_cannot_hold() {
        let keyspace = Keyspace::new(2);
        let unfit = || Dialect::ALL.map(|dialect| dialect.first_unfit_key(&keyspace).is_some());
        let lock = |key: &[u8]| keyspace.db(1).unwrap().lock_write(Slot::of(key));
        lock(b"stream").note_extended_stream(b"stream");
        assert_eq!((unfit(), FeatureSummary::of_dataset(&keyspace)), ([false; 9], samples()[2]));

        let mut hash = HashValue::new();
        hash.set_expiring(b"field", b"value", 5, &EncodingLimits::default());
        lock(b"k").insert_entry(keyspace::Entry::new(b"k", NewValue::Object(Object::Hash(hash)), None));
        assert_eq!(unfit(), [true, true, false, false, false, true, false, false, false]);
        assert_eq!(FeatureSummary::of_dataset(&keyspace), samples()[3]);
        let IncompatibleKey { key, feature } = Valkey8.first_unfit_key(&keyspace).unwrap();
        assert_eq!(feature.describe(key.escape_ascii()), "hash 'k' has fields that expire");
        assert_eq!(feature.servers(), "Redis 7.4 or Valkey 9");
    }
}
