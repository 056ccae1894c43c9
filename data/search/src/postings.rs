//! The set of documents that contain a given vector.

use roaring::RoaringBitmap;

/// Identifies a document within its index.
pub(crate) type DocId = u32;

/// A set of documents that needs no allocation in the common case of a single member.
#[derive(Clone, Default)]
pub(crate) enum SmallDocSet {
    #[default]
    Empty,
    One(DocId),
    Many(Box<RoaringBitmap>),
}

impl SmallDocSet {
    pub(crate) fn is_empty(&self) -> bool {
        matches!(self, SmallDocSet::Empty)
    }

    /// Adds `doc`, and returns the estimated number of bytes allocated. Requires: `doc` is not in the set.
    pub(crate) fn insert(&mut self, doc: DocId) -> usize {
        match self {
            SmallDocSet::Empty => {
                *self = SmallDocSet::One(doc);
                0
            }
            SmallDocSet::One(first) => {
                *self = SmallDocSet::Many(Box::new(RoaringBitmap::from_iter([*first, doc])));
                BITMAP_BYTES
            }
            SmallDocSet::Many(docs) => {
                docs.insert(doc);
                ENTRY_BYTES
            }
        }
    }

    /// Removes `doc`, and returns the estimated number of bytes freed. Requires: `doc` is in the set.
    pub(crate) fn remove(&mut self, doc: DocId) -> usize {
        let SmallDocSet::Many(docs) = self else {
            *self = SmallDocSet::Empty;
            return 0;
        };
        docs.remove(doc);
        match docs.min() {
            Some(last) if docs.max() == Some(last) => {
                *self = SmallDocSet::One(last);
                BITMAP_BYTES
            }
            _ => ENTRY_BYTES,
        }
    }

    #[inline]
    pub(crate) fn any(&self, mut test: impl FnMut(DocId) -> bool) -> bool {
        match self {
            SmallDocSet::Empty => false,
            SmallDocSet::One(doc) => test(*doc),
            SmallDocSet::Many(docs) => docs.iter().any(test),
        }
    }

    #[inline]
    pub(crate) fn for_each(&self, mut visit: impl FnMut(DocId)) {
        self.any(|doc| {
            visit(doc);
            false
        });
    }
}

const BITMAP_BYTES: usize = 160;
/// The estimated cost per member: two bytes, in an array that is three quarters full on average.
const ENTRY_BYTES: usize = 3;
