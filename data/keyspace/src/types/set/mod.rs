//! Sets.
//!
//! | encoding | data | used |
//! |---|---|---|
//! | `intset` | sorted integers | for integers, up to set-max-intset-entries |
//! | `listpack` | member, member … ([`FlatRecords`]) | within the set-max-listpack limits |
//! | `hashtable` | a table of members. While there are few: flat records, or a [marked](Intset::mark) intset | otherwise |
//! | as for a hash | a [hash with empty values](timed) | once any member has been given an expiry |
//!
//! The first member determines the encoding of an empty set.

mod chance;
mod timed;

pub use timed::LiveMembers;

use super::flat::{self, FlatRecords};
use super::hash::{HashValue, PairIter};
use super::number::{i64_text_len, parse_i64};
use super::packed::{self, Builder, PackedTable};
use super::pairs::check_unique;
use super::{CorruptEncoding, EncodingLimits};
use crate::defragmenter::Defragmenter;
use crate::types::bytes::PackedBytes;
use crate::types::intset::Intset;
use crate::types::listpack::{Element, Listpack, int_entry_len};
use crate::types::object::Packing;
use crate::types::value_type::{FromPack, ValueType};
use blocks::shrink::with_room;
use std::borrow::Cow;

/// The maximum number of members in an intset that has replaced a table, and is reported as `hashtable`.
const MARKED_INTSET_MAX: usize = 512;

#[derive(Clone, Debug)]
pub struct SetValue {
    repr: Repr,
}

#[derive(Clone, Debug)]
enum Repr {
    Intset(Intset),
    FlatRecords(FlatRecords<1>),
    Table(Box<PackedTable<1>>),
    /// A hash with empty values, for members with expiries. Kept after the last expiry is removed, so a large set is
    /// converted only once.
    Fields(Box<HashValue>),
}

/// A view of a set's encoded data, for writing RDB files. For `Table`, use [`SetValue::iter`] to read the members.
pub enum SetEncodingView<'a> {
    Intset(&'a Intset),
    Listpack(&'a FlatRecords<1>),
    Table,
}

impl Default for SetValue {
    fn default() -> Self {
        SetValue { repr: Repr::Intset(Intset::new()) }
    }
}

impl SetValue {
    pub fn new() -> Self {
        Self::default()
    }

    pub fn encoding(&self) -> SetEncodingView<'_> {
        match &self.repr {
            Repr::Intset(ints) if !ints.is_marked() => SetEncodingView::Intset(ints),
            Repr::FlatRecords(flat) if !flat.reports_hashtable() => SetEncodingView::Listpack(flat),
            _ => SetEncodingView::Table,
        }
    }

    pub fn len(&self) -> usize {
        match &self.repr {
            Repr::Intset(ints) => ints.len(),
            Repr::FlatRecords(flat) => flat.len(),
            Repr::Table(table) => table.len(),
            Repr::Fields(fields) => fields.len(),
        }
    }

    pub fn is_empty(&self) -> bool {
        match &self.repr {
            Repr::Intset(ints) => ints.is_empty(),
            Repr::FlatRecords(flat) => flat.is_empty(),
            Repr::Table(table) => table.is_empty(),
            Repr::Fields(fields) => fields.is_empty(),
        }
    }
}

impl ValueType for SetValue {
    const CAN_PACK: bool = true;

    #[inline]
    fn is_flat_hashtable(&self) -> bool {
        matches!(&self.repr, Repr::FlatRecords(flat) if flat.reports_hashtable())
    }

    fn encoding_name(&self) -> &'static str {
        match &self.repr {
            Repr::Intset(ints) if !ints.is_marked() => "intset",
            Repr::FlatRecords(flat) if !flat.reports_hashtable() => "listpack",
            Repr::Intset(_) | Repr::FlatRecords(_) | Repr::Table(_) => "hashtable",
            Repr::Fields(fields) => fields.encoding_name(),
        }
    }

    fn len(&self) -> usize {
        SetValue::len(self)
    }

    fn memory_bytes(&self) -> usize {
        match &self.repr {
            Repr::Intset(ints) => ints.capacity(),
            Repr::FlatRecords(flat) => flat.capacity(),
            Repr::Table(table) => table.memory_bytes(),
            Repr::Fields(fields) => size_of::<HashValue>() + fields.memory_bytes(),
        }
    }

    fn unshared_bytes(&self) -> usize {
        match &self.repr {
            Repr::Table(table) => table.unshared_bytes(),
            Repr::Fields(fields) => fields.unshared_bytes(),
            _ => self.memory_bytes(),
        }
    }

    fn free_effort(&self) -> usize {
        match &self.repr {
            Repr::Intset(_) | Repr::FlatRecords(_) => 1,
            Repr::Table(table) => table.block_count(),
            Repr::Fields(fields) => fields.free_effort(),
        }
    }

    fn defragment(&mut self, defragmenter: &mut Defragmenter) {
        match &mut self.repr {
            Repr::Intset(intset) => intset.defragment(defragmenter),
            Repr::FlatRecords(flat) => flat.defragment(defragmenter),
            Repr::Table(table) => defragmenter.boxed(table).defragment(defragmenter),
            Repr::Fields(fields) => defragmenter.boxed(fields).defragment(defragmenter),
        }
    }

    #[inline]
    fn shrink(&mut self) {
        match &mut self.repr {
            Repr::Intset(ints) => ints.shrink(),
            Repr::FlatRecords(flat) => flat.shrink(),
            Repr::Table(table) => {
                if table.take_has_shrunk()
                    && let Some(compact) = compact_form(table)
                {
                    self.repr = compact;
                }
            }
            Repr::Fields(fields) => fields.shrink(),
        }
    }

    fn pack(&self) -> Option<(Packing, Cow<'_, [u8]>)> {
        match &self.repr {
            Repr::Intset(ints) => Some((Packing::Intset, Cow::Borrowed(ints.pack_bytes()))),
            Repr::FlatRecords(flat) => Some((Packing::Set, Cow::Borrowed(flat.pack_bytes()))),
            Repr::Table(_) | Repr::Fields(_) => None,
        }
    }
}

impl FromPack for SetValue {
    fn from_pack(packing: Packing, bytes: PackedBytes) -> Self {
        let repr = match packing {
            Packing::Intset => Repr::Intset(Intset::from_valid(bytes)),
            _ => Repr::FlatRecords(FlatRecords::from_valid(bytes)),
        };
        SetValue { repr }
    }
}

// ---- Loading ---------------------------------------------------------------------------------------------

impl SetValue {
    /// Creates an empty set with an encoding suitable for loading `len` members from an RDB file.
    pub fn for_loading(len: usize, limits: &EncodingLimits) -> Self {
        if len > max_intset_entries(limits) {
            return SetValue { repr: Repr::Table(Box::default()) };
        }
        SetValue::new()
    }

    pub fn from_intset(ints: Intset, limits: &EncodingLimits) -> Self {
        let is_too_large = ints.len() > max_intset_entries(limits);
        let mut set = SetValue { repr: Repr::Intset(ints) };
        if is_too_large {
            set.convert_to_table();
        }
        set
    }

    /// Creates a set from an untrusted listpack. A duplicate member or an empty listpack is an error.
    pub fn from_listpack(pack: Listpack, limits: &EncodingLimits) -> Result<Self, CorruptEncoding> {
        check_unique(&pack, 1)?;
        let is_too_large = pack.len() > limits.set_max_listpack_entries;
        let mut set = SetValue { repr: Repr::FlatRecords(FlatRecords::from_listpack(&pack)) };
        if is_too_large {
            set.convert_to_table();
        }
        Ok(set)
    }
}

/// Builds a set in bulk. For a large set, this is faster than inserting the members one at a time.
#[derive(Default)]
pub struct SetBuilder {
    /// The members so far, as long as all are integers. Sorting them once is faster than inserting each.
    integers: Vec<i64>,
    set: SetValue,
    /// Created once `set` outgrows the intset and listpack encodings. From then on, it collects all members, including
    /// those already in `set`.
    table: Option<Builder<1>>,
}

impl SetBuilder {
    /// Adds a member. Duplicates are ignored.
    pub fn push(&mut self, member: Element<'_>, limits: &EncodingLimits) {
        if let Element::Int(value) = member
            && self.set.is_empty()
            && self.table.is_none()
            && limits.set_max_intset_entries > 0
        {
            return self.push_integer(value, limits);
        }
        if !self.integers.is_empty() {
            self.store_integers(limits);
        }
        let mut buffer = itoa::Buffer::new();
        if let Some(table) = &mut self.table {
            return table.push([member.text(&mut buffer)]);
        }
        self.set.insert(member.text(&mut buffer), limits);
        if let Repr::Table(members) = &self.set.repr {
            let table = self.table.insert(Builder::default());
            members.iter().for_each(|member| table.push(member));
        }
    }

    fn push_integer(&mut self, value: i64, limits: &EncodingLimits) {
        self.integers.push(value);
        // Keep duplicates from piling up.
        if self.integers.len() > 4 * max_intset_entries(limits) {
            self.sort_integers();
            if self.integers.len() > max_intset_entries(limits) {
                self.store_integers(limits);
            }
        }
    }

    fn sort_integers(&mut self) {
        // The stable sort merges the sorted runs that come from intsets.
        self.integers.sort();
        self.integers.dedup();
    }

    fn store_integers(&mut self, limits: &EncodingLimits) {
        self.sort_integers();
        let integers = std::mem::take(&mut self.integers);
        if integers.len() > max_intset_entries(limits) {
            let table = self.table.insert(Builder::default());
            integers.into_iter().for_each(|value| table.push([itoa::Buffer::new().format(value).as_bytes()]));
        } else {
            self.set.repr = Repr::Intset(Intset::from_sorted(&integers));
        }
    }

    pub fn build(mut self, limits: &EncodingLimits) -> SetValue {
        if !self.integers.is_empty() {
            self.store_integers(limits);
        }
        match self.table {
            Some(table) => SetValue { repr: Repr::Table(Box::new(table.build())) },
            None => self.set,
        }
    }
}

// ---- Conversions -----------------------------------------------------------------------------------------

/// Returns `set-max-intset-entries`, capped at 2^30.
fn max_intset_entries(limits: &EncodingLimits) -> usize {
    limits.set_max_intset_entries.min(1 << 30)
}

/// Returns the members of a table in a compact encoding that is still reported as `hashtable`, if they fit.
#[cold]
fn compact_form(table: &PackedTable<1>) -> Option<Repr> {
    if with_room(table.len()) <= MARKED_INTSET_MAX
        && let Some(mut values) = table.iter().map(|[member]| parse_i64(member)).collect::<Option<Vec<_>>>()
    {
        values.sort_unstable();
        let mut ints = Intset::from_sorted(&values);
        ints.mark();
        return Some(Repr::Intset(ints));
    }
    FlatRecords::<1>::can_replace_table(table.len(), table.record_bytes())
        .then(|| Repr::FlatRecords(FlatRecords::of_table(table.iter())))
}

impl SetValue {
    fn convert_to_table(&mut self) {
        let mut table = Builder::default();
        self.iter().for_each(|member| table.push([member.text(&mut itoa::Buffer::new())]));
        self.repr = Repr::Table(Box::new(table.build()));
    }

    /// Chooses the encoding of an empty set before `hint` members are added. `first` is the first of them.
    fn choose(&mut self, first: &[u8], hint: usize, limits: &EncodingLimits) {
        self.repr = if hint <= limits.set_max_intset_entries && parse_i64(first).is_some() {
            Repr::Intset(Intset::new())
        } else if hint <= limits.set_max_listpack_entries {
            Repr::FlatRecords(FlatRecords::default())
        } else {
            Repr::Table(Box::default())
        };
    }

    /// Prepares to add `count` members: converts to a table if that many would not fit the current encoding.
    fn expect(&mut self, count: usize, limits: &EncodingLimits) {
        let is_too_large = match &self.repr {
            Repr::Intset(ints) => count > limits.set_max_intset_entries && !ints.is_marked(),
            Repr::FlatRecords(flat) => flat.needs_table_for(count, limits.set_max_listpack_entries),
            Repr::Table(_) | Repr::Fields(_) => false,
        };
        if is_too_large {
            self.convert_to_table();
        }
    }

    /// Changes the encoding of an intset before a member is added that is not an integer. The result is
    /// flat records if all members may fit.
    fn leave_intset(&mut self, member: &[u8], limits: &EncodingLimits) {
        let Repr::Intset(ints) = &self.repr else { return };
        let ends = [ints.min(), ints.max()];
        let ends = ends.iter().flatten();
        let longest = ends.clone().map(|&end| i64_text_len(end)).max().unwrap_or(0).max(member.len());
        let entry_bytes = ends.map(|&end| int_entry_len(end)).max().unwrap_or(0);
        let mut flat = FlatRecords::default();
        if ints.is_marked() {
            flat.mark_as_hashtable();
        }
        let fits = ints.len() < limits.set_max_listpack_entries
            && flat.prepare_for(
                entry_bytes * ints.len() + member.len(),
                longest,
                limits.set_max_listpack_value_bytes,
            );
        if !fits {
            return self.convert_to_table();
        }
        ints.iter().for_each(|value| flat.push([Element::Int(value)]));
        self.repr = Repr::FlatRecords(flat);
    }
}

// ---- Operations ------------------------------------------------------------------------------------------

impl SetValue {
    /// Adds several members. Returns how many were new.
    pub fn insert_all<T: AsRef<[u8]>>(&mut self, members: &[T], limits: &EncodingLimits) -> usize {
        match members.first() {
            Some(first) if self.is_empty() => self.choose(first.as_ref(), members.len(), limits),
            _ => self.expect(members.len(), limits),
        }
        members.iter().filter(|member| self.insert_as_is(member.as_ref(), limits)).count()
    }

    /// Adds a member. Returns `true` if it is new.
    pub fn insert(&mut self, member: &[u8], limits: &EncodingLimits) -> bool {
        if self.is_empty() && !matches!(self.repr, Repr::Table(_)) {
            self.choose(member, 1, limits);
        }
        self.insert_as_is(member, limits)
    }

    /// Adds a member. Keeps the encoding if possible.
    fn insert_as_is(&mut self, member: &[u8], limits: &EncodingLimits) -> bool {
        if let Repr::Intset(ints) = &mut self.repr {
            if let Some(value) = parse_i64(member) {
                let is_new = ints.insert(value);
                if ints.len() > if ints.is_marked() { MARKED_INTSET_MAX } else { max_intset_entries(limits) }
                {
                    self.convert_to_table();
                }
                return is_new;
            }
            self.leave_intset(member, limits);
        }
        if let Repr::FlatRecords(flat) = &mut self.repr {
            if flat.contains(member) {
                return false;
            }
            if flat.prepare_for(member.len(), member.len(), limits.set_max_listpack_value_bytes) {
                flat.push([Element::of(member)]);
                if flat.needs_table(limits.set_max_listpack_entries) {
                    self.convert_to_table();
                }
                return true;
            }
            self.convert_to_table();
        }
        match &mut self.repr {
            Repr::Table(table) => insert_in_table(table, member),
            Repr::Fields(fields) => {
                !fields.contains(member) && fields.set(member, b"", &timed::of_fields(limits))
            }
            _ => false,
        }
    }

    pub fn contains(&self, member: &[u8]) -> bool {
        match &self.repr {
            Repr::Intset(ints) => parse_i64(member).is_some_and(|value| ints.contains(value)),
            Repr::FlatRecords(flat) => flat.contains(member),
            Repr::Table(table) => table.find(member).is_some(),
            Repr::Fields(fields) => fields.contains(member),
        }
    }

    /// Like [`contains`](Self::contains), for a member of another set.
    pub fn contains_element(&self, member: Element<'_>) -> bool {
        match (&self.repr, member) {
            (Repr::Intset(ints), Element::Int(value)) => ints.contains(value),
            _ => self.contains(member.text(&mut itoa::Buffer::new())),
        }
    }

    /// Prefetches the buckets needed to look up `members`.
    pub fn prefetch<'m>(&self, members: impl Iterator<Item = Element<'m>>) {
        if let Repr::Table(table) = &self.repr {
            table.prefetch(members.map(|member| crate::hash::hash(member.text(&mut itoa::Buffer::new()))));
        }
    }

    /// Removes a member. Returns `false` if it does not exist.
    pub fn remove(&mut self, member: &[u8]) -> bool {
        match &mut self.repr {
            Repr::Intset(ints) => parse_i64(member).is_some_and(|value| ints.remove(value)),
            Repr::FlatRecords(flat) => flat.remove(member),
            Repr::Table(table) => table.remove(member),
            Repr::Fields(fields) => fields.remove(member),
        }
    }

    pub fn iter(&self) -> MemberIter<'_> {
        MemberIter(match &self.repr {
            Repr::Intset(ints) => MemberIterRepr::Intset(ints, 0),
            Repr::FlatRecords(flat) => MemberIterRepr::FlatRecords(flat.iter()),
            Repr::Table(table) => MemberIterRepr::Table(table.iter()),
            Repr::Fields(fields) => MemberIterRepr::Fields(fields.iter()),
        })
    }

    /// Visits the next batch of members for SSCAN. Returns the next cursor, or 0 at the end.
    pub fn scan(&self, cursor: u64, mut visit: impl FnMut(Element<'_>)) -> u64 {
        match &self.repr {
            Repr::Table(table) => table.scan(cursor, |[member]| visit(Element::Bytes(member))),
            Repr::Fields(fields) => fields.stored().scan(cursor, |member, _| visit(member)),
            _ => {
                self.iter().for_each(visit);
                0
            }
        }
    }
}

/// An iterator over the members of a set.
pub struct MemberIter<'a>(MemberIterRepr<'a>);

enum MemberIterRepr<'a> {
    Intset(&'a Intset, usize),
    FlatRecords(flat::Iter<'a, 1>),
    Table(packed::Iter<'a, 1>),
    Fields(PairIter<'a>),
}

impl<'a> Iterator for MemberIter<'a> {
    type Item = Element<'a>;

    fn next(&mut self) -> Option<Element<'a>> {
        match &mut self.0 {
            MemberIterRepr::Intset(ints, index) => {
                *index += 1;
                ints.get(*index - 1).map(Element::Int)
            }
            MemberIterRepr::FlatRecords(iter) => iter.next().map(|[member]| member),
            MemberIterRepr::Table(iter) => iter.next().map(|[member]| Element::Bytes(member)),
            MemberIterRepr::Fields(iter) => iter.next().map(|(member, _)| member),
        }
    }
}

/// Adds a member to a table. Returns `false` if the member was already present.
fn insert_in_table(table: &mut PackedTable<1>, member: &[u8]) -> bool {
    table.find(member).is_none() && table.insert([member])
}

#[cfg(test)]
mod tests;
