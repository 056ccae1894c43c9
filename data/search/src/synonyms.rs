//! The synonyms of an index. They are expanded at query time, so changing them needs no reindexing.

use std::fmt;
use std::sync::{Arc, PoisonError, RwLock};

type SynonymLookup = Box<dyn Fn(&[u8]) -> Vec<Vec<u8>> + Send + Sync>;

#[derive(Clone, Default)]
pub struct SharedSynonymLookup(Arc<RwLock<Option<SynonymLookup>>>);

impl SharedSynonymLookup {
    /// Returns the other members of the synonym groups that contain the lowercase `word`.
    pub fn of(&self, word: &[u8]) -> Vec<Vec<u8>> {
        self.0
            .read()
            .unwrap_or_else(PoisonError::into_inner)
            .as_ref()
            .map_or(Vec::new(), |lookup| lookup(word))
    }

    pub fn set(&self, lookup: impl Fn(&[u8]) -> Vec<Vec<u8>> + Send + Sync + 'static) {
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = Some(Box::new(lookup));
    }
}

impl fmt::Debug for SharedSynonymLookup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Synonyms")
    }
}
