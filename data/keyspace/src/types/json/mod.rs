//! The JSON value type, a wrapper around a document from the `json` crate.

use super::value_type::ValueType;
use crate::defragmenter::Defragmenter;
use json::{DefragPolicy, JsonValueView, Value};

/// The typical size of one allocation in a document. `free_effort` uses it to estimate the number of allocations.
const BYTES_PER_EFFORT: usize = 256;

#[derive(Clone, Default, Debug)]
pub struct JsonValue(Value);

impl JsonValue {
    #[inline]
    pub fn root(&self) -> &Value {
        &self.0
    }

    #[inline]
    pub fn root_mut(&mut self) -> &mut Value {
        &mut self.0
    }

    /// Serializes the document as compact JSON that parses back to the same document.
    pub fn to_text(&self) -> Vec<u8> {
        let mut text = Vec::new();
        self.0.write(&mut text);
        text
    }
}

impl From<Value> for JsonValue {
    fn from(root: Value) -> JsonValue {
        JsonValue(root)
    }
}

impl ValueType for JsonValue {
    fn encoding_name(&self) -> &'static str {
        "raw"
    }

    /// Returns the number of children of the root, or 1 if the root is a scalar.
    fn len(&self) -> usize {
        match self.0.view() {
            JsonValueView::Array(array) => array.len(),
            JsonValueView::Object(object) => object.len(),
            _ => 1,
        }
    }

    /// Always returns false, so that a key that holds an empty array or object is not deleted.
    fn is_empty(&self) -> bool {
        false
    }

    fn memory_bytes(&self) -> usize {
        self.0.memory_bytes()
    }

    fn unshared_bytes(&self) -> usize {
        self.0.unshared_bytes()
    }

    fn free_effort(&self) -> usize {
        1 + self.0.memory_bytes() / BYTES_PER_EFFORT
    }

    fn defragment(&mut self, defragmenter: &mut Defragmenter) {
        defragmenter.part(|defragmenter, from| {
            self.0.defragment(defragmenter, from as usize).map(|next| next as u128)
        });
    }
}

impl DefragPolicy for Defragmenter {
    fn must_move<T>(&mut self, content: &T, block_bytes: usize) -> bool {
        Defragmenter::must_move(self, content, block_bytes)
    }

    fn is_exhausted(&self) -> bool {
        Defragmenter::is_exhausted(self)
    }
}
