//! Skips the values that Balas does not support, so that `redis-check-rdb` can go on after them.

use std::io::Read;

use super::error::RdbError;
use super::format::kind;
use super::input::Input;
use super::walk::Walk;

impl<R: Read> Input<R> {
    /// Skips the rest of a value whose type and module ID were read. Returns false if its end cannot be found.
    pub(super) fn skip_value(&mut self, kind: u8) -> Result<bool, RdbError> {
        match kind {
            kind::MODULE_2 => self.skip_module_value().map(|()| true),
            kind::ARRAY => Walk::new(self, &mut Vec::new(), 0).array().map(|()| true),
            _ => Ok(false),
        }
    }

    pub(super) fn skip_module_value(&mut self) -> Result<(), RdbError> {
        Walk::new(self, &mut Vec::new(), 0).module_data()
    }
}
