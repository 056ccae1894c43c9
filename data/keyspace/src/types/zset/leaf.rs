//! The leaves of a large sorted set's tree. Each holds up to 64 members in sort order, in one copy-on-write block:
//!
//! ```text
//!  │ tags │ stale │ bounds │ scores │ members │ unused │
//!
//!  tags      one byte of each member's hash, to find a member
//!  stale     one byte: the number of elements removed or changed since the leaf last looked for a smaller layout
//!  bounds    where each member begins, and where the last one ends: two bytes each.
//!            If all members have the same length, as many IDs do, only that length
//!  scores    0 to 8 bytes each: see `ScoreCoding`
//!  members   without the long ones
//! ```

use super::index::MemberHash;
use super::matches::Matches;
use super::scores::ScoreCoding;
use crate::defragmenter::Defragmenter;
use crate::prefetch::{CACHE_LINE, prefetch};
use crate::thin::ThinBytes;
use crate::types::{allocated, copy_text, counted};
use blocks::shrink::{Buffer, larger_capacity, smaller_capacity, with_room};
use std::ops::{Add, Range};
use triomphe::Arc;

pub(super) const MAX_MEMBERS: usize = 64;
/// The limit for the total size of a leaf's short members. A change moves up to this many bytes.
const MAX_SHORT_BYTES: usize = 8 * 1024;
/// The maximum length of a *short* member, which is stored inline. *Long* members are allocated separately, and shared
/// between copies of the leaf. Above this length, the unused capacity of a leaf would cost more than a separate block.
const MAX_SHORT_LEN: usize = 512;
/// The limit for the long members of a leaf with more than [`FEW_MEMBERS`]. This keeps defragmenting a leaf fast.
const MAX_LONG_BYTES: usize = 128 * 1024;
const FEW_MEMBERS: usize = 4;
const BOUND_BYTES: usize = size_of::<u16>();
/// The size of the header of a [`ThinBytes`] below 64 KB.
const HEADER_BYTES: usize = 3;
/// The contents of unused capacity.
static ZEROS: [u8; 2 * MAX_SHORT_BYTES] = [0; _];

/// A sorted run of members with their scores.
#[derive(Clone, Debug)]
pub(super) struct Leaf {
    block: ThinBytes,
    /// `None` if all members are short.
    long: Option<Arc<LongMembers>>,
    coding: ScoreCoding,
    len: u8,
    /// The size of a bound for each member, or 0 if the members have the same length.
    bound_width: u8,
    /// The ID of the branch that has this leaf.
    pub(super) branch: u32,
}

const _: () = assert!(size_of::<Option<Leaf>>() == 32);

#[derive(Clone, Default, Debug)]
struct LongMembers {
    /// Each long member, at its offset in the leaf.
    members: Vec<Option<LongMember>>,
    /// Their total length.
    bytes: usize,
}

#[derive(Clone, Debug)]
pub(super) struct LongMember {
    block: ThinBytes,
    /// Stored so that moving a member to another leaf does not read all its bytes.
    hash: MemberHash,
}

impl LongMember {
    /// Copies a member to its own block, if it is long.
    #[inline]
    pub(super) fn of(member: &[u8], hash: MemberHash) -> Option<LongMember> {
        (member.len() > MAX_SHORT_LEN).then(|| LongMember { block: member.into(), hash })
    }
}

/// An element on its way into a leaf.
#[derive(Clone, Copy)]
pub(super) struct Item<'a> {
    pub(super) score: f64,
    tag: u8,
    /// Empty if the member is long.
    pub(super) short: &'a [u8],
    long: Option<&'a LongMember>,
}

impl<'a> Item<'a> {
    /// Requires: if the member is long, `long` has it. `member` is then ignored.
    #[inline]
    pub(super) fn new(score: f64, hash: MemberHash, member: &'a [u8], long: Option<&'a LongMember>) -> Self {
        Item { score, tag: hash.tag(), short: if long.is_some() { &[] } else { member }, long }
    }

    #[inline]
    pub(super) fn member(&self) -> &'a [u8] {
        self.long.map_or(self.short, |long| &long.block)
    }

    #[inline]
    pub(super) fn load(&self) -> Load {
        Load {
            members: 1,
            short_bytes: self.short.len(),
            long_bytes: self.long.map_or(0, |long| long.block.len()),
        }
    }
}

/// The amounts for which a leaf has limits.
#[derive(Clone, Copy, Default)]
pub(super) struct Load {
    members: usize,
    short_bytes: usize,
    long_bytes: usize,
}

impl Load {
    #[inline]
    pub(super) fn fits(self) -> bool {
        self.members <= MAX_MEMBERS
            && self.short_bytes <= MAX_SHORT_BYTES
            && (self.long_bytes <= MAX_LONG_BYTES || self.members <= FEW_MEMBERS)
    }

    pub(super) fn fits_with_room(self) -> bool {
        let [members, short_bytes, long_bytes] =
            [self.members, self.short_bytes, self.long_bytes].map(with_room);
        Load { members, short_bytes, long_bytes }.fits()
    }
}

impl Add for Load {
    type Output = Load;

    #[inline]
    fn add(self, other: Load) -> Load {
        Load {
            members: self.members + other.members,
            short_bytes: self.short_bytes + other.short_bytes,
            long_bytes: self.long_bytes + other.long_bytes,
        }
    }
}

/// The positions in the block of a leaf with `len` members.
#[derive(Clone, Copy)]
struct Layout {
    len: usize,
    bound_width: usize,
    score_width: usize,
}

impl Layout {
    #[inline]
    fn bound(self, offset: usize) -> usize {
        self.len + 1 + self.bound_width * offset
    }

    #[inline]
    fn score(self, offset: usize) -> usize {
        self.bound(self.len) + BOUND_BYTES + self.score_width * offset
    }

    /// Returns the position of the bounds after the one at `offset`.
    #[inline]
    fn bounds_after(self, offset: usize) -> Range<usize> {
        self.bound(offset) + BOUND_BYTES..self.score(0)
    }

    #[inline]
    fn members(self) -> usize {
        self.score(self.len)
    }

    /// Returns the smallest size of a block. It allows reading 64 tags at once, and eight bytes at any score.
    #[inline]
    fn needed_bytes(self, short_bytes: usize) -> usize {
        (self.members() + short_bytes.max(size_of::<f64>())).max(MAX_MEMBERS)
    }
}

/// Returns a block that starts with `contents`, and fills the size class for `needed_bytes`.
fn block_with(contents: &[u8], needed_bytes: usize) -> ThinBytes {
    let capacity = larger_capacity(HEADER_BYTES + needed_bytes, 1) - HEADER_BYTES;
    ThinBytes::from_parts(&[contents, &ZEROS[contents.len()..capacity]])
}

#[inline]
fn read<const N: usize>(bytes: &[u8], at: usize) -> [u8; N] {
    *bytes[at..at + N].first_chunk().expect("the slice has this length")
}

/// Returns the length of the members, if it is the same for all.
#[inline]
fn common_len<'a>(mut members: impl Iterator<Item = &'a [u8]>) -> Option<usize> {
    let len = members.next()?.len();
    members.all(|member| member.len() == len).then_some(len)
}

/// Adds `difference` to each of the bounds in `bytes`.
#[inline]
fn move_bounds(bytes: &mut [u8], difference: i16) {
    for bound in bytes.as_chunks_mut::<BOUND_BYTES>().0 {
        *bound = u16::from_le_bytes(*bound).wrapping_add_signed(difference).to_le_bytes();
    }
}

// ---- Reading ---------------------------------------------------------------------------------------------

impl Leaf {
    #[inline]
    pub(super) fn len(&self) -> usize {
        self.len.into()
    }

    #[inline]
    fn layout(&self) -> Layout {
        Layout { len: self.len(), bound_width: self.bound_width.into(), score_width: self.coding.width() }
    }

    #[inline]
    pub(super) fn score(&self, offset: usize) -> f64 {
        self.coding.decode(read(&self.block, self.layout().score(offset)))
    }

    /// Returns the total length of the short members before `offset`.
    #[inline]
    fn bound(&self, offset: usize) -> usize {
        let stored = usize::from(u16::from_le_bytes(read(&self.block, self.layout().bound(offset))));
        if self.bound_width == 0 { stored * offset } else { stored }
    }

    #[inline(always)]
    fn short_member(&self, offset: usize) -> &[u8] {
        let (bytes, layout) = (&*self.block, self.layout());
        let stored = u32::from_le_bytes(read(bytes, layout.bound(offset))) as usize;
        let (first, second) = (stored & 0xFFFF, stored >> 16);
        let (start, end) =
            if self.bound_width == 0 { (first * offset, first * (offset + 1)) } else { (first, second) };
        &bytes[layout.members() + start..layout.members() + end]
    }

    #[inline]
    pub(super) fn long_member(&self, offset: usize) -> Option<&LongMember> {
        self.long.as_ref()?.members[offset].as_ref()
    }

    #[inline(always)]
    pub(super) fn member(&self, offset: usize) -> &[u8] {
        match self.long_member(offset) {
            Some(long) => &long.block,
            None => self.short_member(offset),
        }
    }

    #[inline]
    pub(super) fn hash(&self, offset: usize) -> MemberHash {
        match self.long_member(offset) {
            Some(long) => long.hash,
            None => MemberHash::of(self.short_member(offset)),
        }
    }

    pub(super) fn items(&self, offsets: Range<usize>) -> impl Iterator<Item = Item<'_>> + Clone {
        offsets.map(|offset| Item {
            score: self.score(offset),
            tag: self.block[offset],
            short: self.short_member(offset),
            long: self.long_member(offset),
        })
    }

    /// Returns the number of long members at these offsets.
    pub(super) fn long_count(&self, offsets: Range<usize>) -> usize {
        self.long.as_ref().map_or(0, |long| long.members[offsets].iter().flatten().count())
    }

    /// Returns the total length of the long members at these offsets.
    pub(super) fn long_bytes(&self, offsets: Range<usize>) -> usize {
        let members = self.long.iter().flat_map(|long| &long.members[offsets.clone()]);
        members.flatten().map(|member| member.block.len()).sum()
    }

    #[inline]
    pub(super) fn load(&self) -> Load {
        let long_bytes = self.long.as_ref().map_or(0, |long| long.bytes);
        Load { members: self.len(), short_bytes: self.bound(self.len()), long_bytes }
    }

    /// Returns the offsets of the members that can have this hash.
    #[inline]
    pub(super) fn candidates(&self, hash: MemberHash) -> Matches {
        Matches::of_byte(self.block.first_chunk().expect("the smallest size"), self.len(), hash.tag())
    }

    /// Prefetches what [`Leaf::candidates`] and [`Leaf::prefetch_element`] read.
    #[inline]
    pub(super) fn prefetch_tags(&self) {
        self.block.prefetch(self.layout().score(0).div_ceil(CACHE_LINE) + 1);
    }

    /// Prefetches everything up to the first member.
    #[inline]
    pub(super) fn prefetch_scores(&self) {
        self.block.prefetch(self.layout().members().div_ceil(CACHE_LINE) + 1);
    }

    #[inline]
    pub(super) fn prefetch_element(&self, offset: usize) {
        let (start, layout) = (self.block.as_ptr(), self.layout());
        prefetch(start.wrapping_add(layout.score(offset)));
        prefetch(start.wrapping_add(layout.members() + self.bound(offset)));
    }
}

// ---- Changes ---------------------------------------------------------------------------------------------

impl Leaf {
    /// Creates a leaf. Requires: the items are sorted, and [fit](Load::fits).
    pub(super) fn of<'a>(items: impl Iterator<Item = Item<'a>> + Clone, branch: u32) -> Leaf {
        let (mut scores, mut load) = ([0.0; MAX_MEMBERS], Load::default());
        items.clone().for_each(|item| {
            scores[load.members] = item.score;
            load = load + item.load();
        });
        let scores = &scores[..load.members];
        let coding = ScoreCoding::of(scores.iter().copied());
        let same_len = common_len(items.clone().map(|item| item.short));
        let bound_width = if same_len.is_some() { 0 } else { BOUND_BYTES };
        let layout = Layout { len: load.members, bound_width, score_width: coding.width() };
        let mut block = block_with(&[], layout.needed_bytes(load.short_bytes));
        let bytes = &mut *block;
        // Each score overwrites the unused bytes of the previous one.
        for (offset, &score) in scores.iter().enumerate() {
            bytes[layout.score(offset)..][..8].copy_from_slice(&coding.encode(score));
        }
        let mut end = 0;
        items.clone().enumerate().for_each(|(offset, item)| {
            bytes[offset] = item.tag;
            copy_text(&mut bytes[layout.members() + end..][..item.short.len()], item.short);
            end += item.short.len();
            let stored = same_len.unwrap_or(end) as u16;
            bytes[layout.bound(offset + 1)..][..BOUND_BYTES].copy_from_slice(&stored.to_le_bytes());
        });
        let long = (load.long_bytes > 0).then(|| {
            let mut members = Vec::with_capacity(load.members);
            members.extend(items.map(|item| item.long.cloned()));
            Arc::new(LongMembers { members, bytes: load.long_bytes })
        });
        Leaf { block, long, coding, len: load.members as u8, bound_width: bound_width as u8, branch }
    }

    /// Returns a copy that shares only the long members, so that a later change of either leaf needs no more memory.
    pub(super) fn copy(&self) -> Leaf {
        let long = self.long.as_deref().cloned().map(Arc::new);
        Leaf { block: ThinBytes::new(&self.block), long, ..*self }
    }

    /// Requires: the item belongs at `offset`, and [fits](Load::fits).
    pub(super) fn insert(&mut self, offset: usize, item: Item<'_>) {
        if !self.coding.covers(item.score) || self.bound_width == 0 && item.short.len() != self.bound(1) {
            let items = self.items(0..offset).chain([item]).chain(self.items(offset..self.len()));
            *self = Leaf::of(items, self.branch);
            return;
        }
        if item.long.is_some() || self.long.is_some() {
            let len = self.len();
            let empty = || Arc::new(LongMembers { members: vec![None; len], bytes: 0 });
            let long = Arc::make_mut(self.long.get_or_insert_with(empty));
            long.bytes += item.load().long_bytes;
            long.members.grow_for(1);
            long.members.insert(offset, item.long.cloned());
        }
        let (old, added) = (self.layout(), item.short.len());
        let new = Layout { len: old.len + 1, ..old };
        let (start, short_bytes) = (self.bound(offset), self.bound(old.len));
        let (used_bytes, needed_bytes) = (old.members() + short_bytes, new.needed_bytes(short_bytes + added));
        if needed_bytes > self.block.len() {
            self.block = block_with(&self.block[..used_bytes], needed_bytes);
        }
        // Open a gap in each of the four arrays, from the last to the first. The bound at `offset` is duplicated.
        let bytes = &mut *self.block;
        bytes.copy_within(old.members() + start..used_bytes, new.members() + start + added);
        bytes.copy_within(old.score(offset)..old.members() + start, new.score(offset + 1));
        bytes.copy_within(old.bound(offset)..old.score(offset), new.bound(offset + 1));
        bytes.copy_within(offset..old.bound(offset + 1), offset + 1);
        bytes[offset] = item.tag;
        move_bounds(&mut bytes[new.bounds_after(offset)], added as i16);
        bytes[new.score(offset)..][..new.score_width]
            .copy_from_slice(&self.coding.encode(item.score)[..new.score_width]);
        copy_text(&mut bytes[new.members() + start..][..added], item.short);
        self.len += 1;
    }

    /// Sets a member's score, unless that needs another coding. Returns whether it has.
    ///
    /// Requires: the new score does not change the member's position.
    pub(super) fn try_set_score(&mut self, offset: usize, score: f64) -> bool {
        let is_covered = self.coding.covers(score);
        if is_covered {
            let layout = self.layout();
            self.block[layout.score(offset)..][..layout.score_width]
                .copy_from_slice(&self.coding.encode(score)[..layout.score_width]);
            self.narrow(1);
        }
        is_covered
    }

    /// Removes the members at these offsets. Requires: at least one member stays.
    pub(super) fn remove(&mut self, Range { start: first, end: after }: Range<usize>) {
        if let Some(long) = self.long.as_mut().map(Arc::make_mut) {
            long.bytes -=
                long.members.drain(first..after).flatten().map(|long| long.block.len()).sum::<usize>();
            long.members.shrink();
            self.long.take_if(|long| long.bytes == 0);
        }
        let old = self.layout();
        let new = Layout { len: old.len - (after - first), ..old };
        let (start, end, short_bytes) = (self.bound(first), self.bound(after), self.bound(old.len));
        let bytes = &mut *self.block;
        bytes.copy_within(after..old.bound(first + 1), first);
        bytes.copy_within(old.bound(after + 1)..old.score(first), new.bound(first + 1));
        bytes.copy_within(old.score(after)..old.members() + start, new.score(first));
        bytes.copy_within(old.members() + end..old.members() + short_bytes, new.members() + start);
        move_bounds(&mut bytes[new.bounds_after(first)], -((end - start) as i16));
        self.len = new.len as u8;
        self.narrow(after - first);
        self.shrink();
    }

    /// Notes that `count` elements are gone or changed, and switches to a smaller layout if there is one. The check
    /// reads all elements, so it waits until it is paid for.
    #[inline]
    fn narrow(&mut self, count: usize) {
        let offsets = 0..self.len();
        let stale = &mut self.block[offsets.end];
        *stale += count as u8;
        if 2 * usize::from(*stale) < offsets.len() {
            return;
        }
        *stale = 0;
        if ScoreCoding::of(offsets.clone().map(|offset| self.score(offset))).width() < self.coding.width()
            || self.bound_width > 0
                && common_len(offsets.clone().map(|offset| self.short_member(offset))).is_some()
        {
            *self = Leaf::of(self.items(offsets), self.branch);
        }
    }

    #[inline]
    fn shrink(&mut self) {
        let needed_bytes = self.layout().needed_bytes(self.bound(self.len()));
        if let Some(bytes) = smaller_capacity(HEADER_BYTES + needed_bytes, HEADER_BYTES + self.block.len(), 1)
        {
            self.block = ThinBytes::new(&self.block[..bytes - HEADER_BYTES]);
        }
    }
}

// ---- Memory ----------------------------------------------------------------------------------------------

impl Leaf {
    /// Returns the size of the leaf's blocks in bytes.
    pub(super) fn memory_bytes(&self) -> usize {
        allocated(self.block.memory_bytes())
            + self.long.as_ref().map_or(0, |long| long.bytes_with(ThinBytes::memory_bytes))
    }

    /// Like [`Leaf::memory_bytes`], excluding the blocks that are shared with other leaves.
    pub(super) fn unshared_bytes(&self) -> usize {
        let long = self.long.as_ref().filter(|long| long.is_unique());
        allocated(self.block.unshared_bytes())
            + long.map_or(0, |long| long.bytes_with(ThinBytes::unshared_bytes))
    }

    pub(super) fn defragment(&mut self, defragmenter: &mut Defragmenter) {
        self.block.defragment(defragmenter);
        if let Some(long) = self.long.as_mut().and_then(|long| defragmenter.shared(long)) {
            defragmenter.vec(&mut long.members);
            long.members.iter_mut().flatten().for_each(|long| long.block.defragment(defragmenter));
        }
    }
}

impl LongMembers {
    fn bytes_with(&self, of_block: fn(&ThinBytes) -> usize) -> usize {
        allocated(size_of::<usize>() + size_of::<LongMembers>())
            + allocated(self.members.capacity() * size_of::<Option<LongMember>>())
            + self.members.iter().flatten().map(|long| counted(of_block(&long.block))).sum::<usize>()
    }
}

#[cfg(test)]
impl Leaf {
    /// Checks all invariants, except for the order.
    pub(super) fn check(&self) {
        let items = self.items(0..self.len());
        let load = items.clone().fold(Load::default(), |load, item| load + item.load());
        assert!(load.members > 0 && load.fits());
        assert_eq!((load.short_bytes, load.long_bytes), (self.load().short_bytes, self.load().long_bytes));
        assert!(self.long.as_ref().is_none_or(|long| long.bytes > 0 && long.members.len() == self.len()));
        assert!(self.block.len() >= self.layout().needed_bytes(load.short_bytes));
        assert_eq!(HEADER_BYTES + self.block.len(), allocated(self.block.memory_bytes()));
        for (offset, item) in items.enumerate() {
            let hash = MemberHash::of(item.member());
            assert_eq!((item.tag, self.hash(offset)), (hash.tag(), hash));
            assert_eq!(item.long.is_some(), item.member().len() > MAX_SHORT_LEN);
        }
    }
}
