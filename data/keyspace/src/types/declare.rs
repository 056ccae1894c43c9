//! The macro that expands the list of value types in [`super::object`] into enums, conversions, and the `match`
//! expressions that dispatch on type.

/// Declares `Type`, `Object`, `Packing`, the conversions of `TypedValue`, and the macros `with_type!` and `with_value!`.
macro_rules! value_types {
    ($($variant:ident: $dir:ident::$value:ident $(, packed as $($packing:ident = $number:literal)|+)?;)+) => {
        /// The type of a value.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub enum Type {
            $($variant,)+
        }

        impl Type {
            pub const ALL: &[Type] = &[$(Type::$variant,)+];

            /// Returns the type's row in the table that covers all servers.
            #[inline]
            pub const fn data_type(self) -> DataType {
                match self {
                    $(Type::$variant => DataType::$variant,)+
                }
            }
        }

        /// A value of any type. Short strings are stored inline with their key instead.
        #[derive(Clone, Debug)]
        pub enum Object {
            $($variant(super::$dir::$value),)+
        }

        /// The encoding of a small collection that is stored inline with its key.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub enum Packing {
            $($($($packing = $number,)+)?)+
        }

        $($($(const _: () = assert!(matches!($number, 1..=Packing::MAX));)+)?)+

        impl Packing {
            /// The largest packing number that fits an entry's tag. 0 is reserved for plain strings, and 7 for
            /// compressed values.
            pub(crate) const MAX: u8 = 6;

            #[inline]
            pub(crate) const fn of(number: u8) -> Option<Packing> {
                match number {
                    $($($($number => Some(Packing::$packing),)+)?)+
                    _ => None,
                }
            }

            #[inline]
            pub(crate) const fn type_of(self) -> Type {
                match self {
                    $($($(Packing::$packing)|+ => Type::$variant,)?)+
                }
            }
        }

        impl Object {
            pub fn type_of(&self) -> Type {
                match self {
                    $(Object::$variant(_) => Type::$variant,)+
                }
            }

            /// Creates a collection from the result of [`Object::pack`].
            pub(crate) fn from_pack(packing: Packing, bytes: PackedBytes) -> Object {
                match packing {
                    $($($(Packing::$packing)|+ => Object::$variant(FromPack::from_pack(packing, bytes)),)?)+
                }
            }
        }

        $(impl TypedValue for super::$dir::$value {
            const TYPE: Type = Type::$variant;

            fn from_object(object: &Object) -> Option<&Self> {
                if let Object::$variant(value) = object { Some(value) } else { None }
            }

            fn from_object_mut(object: &mut Object) -> Option<&mut Self> {
                if let Object::$variant(value) = object { Some(value) } else { None }
            }

            fn take_object(object: Object) -> Option<Self> {
                if let Object::$variant(value) = object { Some(value) } else { None }
            }

            fn into_object(self) -> Object {
                Object::$variant(self)
            }
        })+

        /// Evaluates an expression with an alias bound to the Rust type that implements a [`Type`]: `with_type!(of, T
        /// => T::CAN_PACK)`.
        #[macro_export]
        macro_rules! with_type {
            ($of:expr, $alias:ident => $body:expr) => {
                match $of {
                    $($crate::Type::$variant => {
                        type $alias = $crate::types::$dir::$value;
                        $body
                    })+
                }
            };
        }

        /// Evaluates an expression with a name bound to the value inside an [`Object`]: `with_value!(object, value =>
        /// value.len())`.
        #[macro_export]
        macro_rules! with_value {
            ($object:expr, $name:ident => $body:expr) => {
                match $object {
                    $($crate::Object::$variant($name) => $body,)+
                }
            };
        }
    };
}

pub(super) use value_types;
