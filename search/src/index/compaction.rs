//! Returns the memory of unused numbers. Otherwise, an index that has been large would keep a third of its memory, and
//! eviction would delete all keys in vain.

use super::Index;
use super::column::Column;

/// Unused numbers may take one part in so many of the memory. So a compaction follows removals in proportion to its work.
const UNUSED_SHARE: usize = 8;

impl Index {
    pub(super) fn compact_if_sparse(&mut self) {
        let of_columns: usize = self.columns.iter().map(Column::unused_bytes).sum();
        let unused = self.records.unused_bytes() + self.text.terms.slab.unused_bytes() + of_columns;
        if unused > 0 && unused * UNUSED_SHARE > self.memory_bytes() {
            self.compact();
        }
    }

    fn compact(&mut self) {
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
