//! Skips values that Balas does not support, so that `redis-check-rdb` can continue past them.

use super::decode::Decoder;
use super::error::RdbError;
use super::format::kind;
use super::walk::ValueWalker;

impl Decoder<'_> {
    /// Skips the rest of a value after its type byte and module ID. Returns false if the encoding gives no way to find
    /// the end of the value.
    pub(super) fn skip_value(&mut self, kind: u8) -> Result<bool, RdbError> {
        match kind {
            kind::MODULE_2 => self.skip_module_value().map(|()| true),
            kind::MODULE_PRE_GA => Ok(false),
            // Nothing is left to skip: the bitmap decoder consumes the whole value before it reports the bitmap as
            // unsupported (too long).
            kind::BITMAP => Ok(true),
            _ => ValueWalker::new(self.input, &mut Vec::new(), 0).value(kind, self.dialect).map(|()| true),
        }
    }

    pub(super) fn skip_module_value(&mut self) -> Result<(), RdbError> {
        ValueWalker::new(self.input, &mut Vec::new(), 0).module_data()
    }
}
