//! Read access to private fields.

/// Defines a public getter named after a field. The getter returns a shared reference, a copy, or the current value of
/// an atomic.
#[macro_export]
macro_rules! reader {
    (atomic $field:ident: $type:ty) => {
        $crate::reader!($field -> $type = $field.load(std::sync::atomic::Ordering::Relaxed));
    };
    ($field:ident: Option<&'static $type:ty>) => { $crate::reader!($field -> Option<&'static $type> = *$field); };
    ($field:ident: Option<&$type:ty>) => {
        $crate::reader!($field -> Option<&$type> = $field.as_ref().map(std::borrow::Borrow::borrow));
    };
    ($field:ident: &$type:ty) => { $crate::reader!($field -> &$type = $field); };
    ($field:ident: $type:ty) => { $crate::reader!($field -> $type = *$field); };
    ($field:ident -> $type:ty = $value:expr) => {
        #[inline]
        pub fn $field(&self) -> $type {
            let $field = &self.$field;
            $value
        }
    };
}
