//! `ExpiringFields`: hashes and sets, whose elements can expire. Both store such elements as hash fields, so in the expiry code
//! "field" also means a set member.

use super::EncodingLimits;
use super::hash::HashValue;
use super::object::TypedValue;

/// A collection with per-field expiry. These methods treat expired fields like any others.
pub trait ExpiringFields: TypedValue {
    /// Returns the underlying hash, or `None` if no field has an expiry.
    fn timed_fields(&self) -> Option<&HashValue>;

    /// Returns a field's expiry time: `None` if the field does not exist, or `Some(None)` if it has no expiry.
    fn expiry_of(&self, name: &[u8]) -> Option<Option<i64>>;

    /// Sets or removes the expiry of a field, if it exists. Returns the previous [`ExpiringFields::expiry_of`].
    fn set_expiry(&mut self, name: &[u8], at_ms: Option<i64>, limits: &EncodingLimits)
    -> Option<Option<i64>>;

    /// Removes the named fields. On return, `names` lists only the fields that were actually removed.
    fn remove_fields(&mut self, names: &mut Vec<Box<[u8]>>);

    fn remove_field(&mut self, name: &[u8]) -> bool;
}

impl ExpiringFields for HashValue {
    #[inline]
    fn timed_fields(&self) -> Option<&HashValue> {
        self.expires().then_some(self)
    }

    #[inline]
    fn expiry_of(&self, name: &[u8]) -> Option<Option<i64>> {
        Some(self.stored().get_with_expiry(name)?.1)
    }

    #[inline]
    fn set_expiry(
        &mut self,
        name: &[u8],
        at_ms: Option<i64>,
        limits: &EncodingLimits,
    ) -> Option<Option<i64>> {
        let previous = self.replace_expiry(name, at_ms);
        self.note_limits(limits);
        previous
    }

    fn remove_fields(&mut self, names: &mut Vec<Box<[u8]>>) {
        self.prefetch(names.iter().map(|name| &**name));
        self.remove_all(names);
    }

    fn remove_field(&mut self, name: &[u8]) -> bool {
        self.remove(name)
    }
}
