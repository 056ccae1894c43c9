//! Returns the memory of unused numbers. Otherwise, an index that has been large would keep a third of its memory, and
//! eviction would delete all keys in vain.

use super::Index;
use super::column::Column;

/// An index is sparse if its unused numbers take more than 1/8 of its memory. So many removals lie between two compactions.
const SPARSE_DIVISOR: usize = 8;

impl Index {
    /// Whether [`Index::compact`] is worth its time.
    pub fn is_sparse(&self) -> bool {
        let of_columns: usize = self.columns.iter().map(Column::unused_bytes).sum();
        let unused = self.records.unused_bytes() + self.text.terms.slab.unused_bytes() + of_columns;
        unused * SPARSE_DIVISOR > self.memory_bytes()
    }

    /// Gives all documents, terms and vectors consecutive numbers. The time is proportional to the size of the index.
    pub fn compact(&mut self) {
        let docs = self.records.compact();
        self.ids.values_mut().for_each(|doc| docs.apply(doc));
        self.ids.shrink_to_fit();
        let terms = self.text.compact(&docs);
        for record in self.records.values_mut() {
            record.words.iter_mut().for_each(|word| terms.apply(&mut word.term));
        }
        for (field, column) in self.columns.iter_mut().enumerate() {
            column.compact(&docs, self.records.values_mut().map(|record| &mut record.cells[field]));
        }
    }
}
