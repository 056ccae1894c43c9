//! Command metadata: names, arity, flags, keys and documentation. The handlers are in the `commands` crate.
//!
//! Start with [`CommandRow`], which declares one command, and its [`CommandDefinition`], which drives checks and routing. At startup, the
//! server passes all rows to [`register`]. After that, [`table()`] returns the [`CommandTable`], which looks up a
//! [`Command`] by name.
#![warn(clippy::print_stdout, clippy::print_stderr)]

/// Builds a set of flags in a const context, as in `flags!(WRITE | FAST)`. `acl!(STRING)` and `key!(RO | ACCESS)` do
/// the same for ACL categories and key flags.
#[macro_export]
macro_rules! flags {
    ($($name:ident)|*) => { $crate::Flags::empty()$(.union($crate::Flags::$name))* };
}
#[macro_export]
macro_rules! acl {
    ($($name:ident)|*) => { $crate::Acl::empty()$(.union($crate::Acl::$name))* };
}
#[macro_export]
macro_rules! key {
    ($($name:ident)|*) => { $crate::KeyFlags::empty()$(.union($crate::KeyFlags::$name))* };
}

mod docs;
mod key_slots;
mod row;
pub mod secrets;
mod spec;
mod table;

pub use docs::CommandTip;
pub use key_slots::{CommandSlots, DbSlot, collect_slots};
pub use row::CommandRow;
pub use spec::{
    Acl, BeginSearch, ChannelSpec, CommandDefinition, CommandGroup, DatabaseSpec, FindKeys, Flags, KeyFlags,
    KeySpec,
};
pub use table::{
    Command, CommandTable, ProcessMode, SHORT_NAME_MAX, check_renames, is_command, prepare, register,
    sentinel_table, table,
};
