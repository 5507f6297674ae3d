//! Tells `None`, `Some(None)` and `Some(())` apart, all of which MessagePack writes as nil.

use serde::ser::{self, Serialize, Serializer};
use std::fmt::{self, Write};

/// Appends `.N` for each `Some` that directly or through others wraps the value's Nth nil.
pub(super) fn describe(value: &(impl Serialize + ?Sized), text: &mut String) -> fmt::Result {
    value.serialize(&mut Walker { text, nils: 0, somes: 0 })
}

struct Walker<'a> {
    text: &'a mut String,
    nils: usize,
    /// How many `Some` wrap the current value, within its collection or struct.
    somes: usize,
}

type Name = &'static str;

macro_rules! scalars {
    ($($method:ident($($argument:ty),*))*) => {$(
        fn $method(self, $(_: $argument),*) -> fmt::Result {
            Ok(())
        }
    )*};
}

macro_rules! compounds {
    ($($kind:ident $method:ident($($argument:ty),*))*) => {$(
        type $kind = Self;

        fn $method(self, $(_: $argument),*) -> Result<Self, fmt::Error> {
            Ok(self)
        }
    )*};
}

impl Serializer for &mut Walker<'_> {
    type Ok = ();
    type Error = fmt::Error;

    scalars! {
        serialize_i8(i8) serialize_i16(i16) serialize_i32(i32) serialize_i64(i64)
        serialize_u8(u8) serialize_u16(u16) serialize_u32(u32) serialize_u64(u64)
        serialize_i128(i128) serialize_u128(u128) serialize_f32(f32) serialize_f64(f64)
        serialize_bool(bool) serialize_char(char) serialize_str(&str) serialize_bytes(&[u8])
        serialize_unit_struct(Name) serialize_unit_variant(Name, u32, Name)
    }

    compounds! {
        SerializeSeq serialize_seq(Option<usize>)
        SerializeTuple serialize_tuple(usize)
        SerializeTupleStruct serialize_tuple_struct(Name, usize)
        SerializeTupleVariant serialize_tuple_variant(Name, u32, Name, usize)
        SerializeMap serialize_map(Option<usize>)
        SerializeStruct serialize_struct(Name, usize)
        SerializeStructVariant serialize_struct_variant(Name, u32, Name, usize)
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> fmt::Result {
        self.somes += 1;
        value.serialize(self)
    }

    fn serialize_none(self) -> fmt::Result {
        self.nils += 1;
        (0..self.somes).try_for_each(|_| write!(self.text, ".{}", self.nils))
    }

    fn serialize_unit(self) -> fmt::Result {
        self.serialize_none()
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: Name, value: &T) -> fmt::Result {
        value.serialize(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: Name,
        _: u32,
        _: Name,
        value: &T,
    ) -> fmt::Result {
        self.somes = 0;
        value.serialize(self)
    }

    fn is_human_readable(&self) -> bool {
        false
    }
}

macro_rules! elements {
    ($($kind:ident: $($method:ident($($name:ty)?))*;)*) => {$(
        impl ser::$kind for &mut Walker<'_> {
            type Ok = ();
            type Error = fmt::Error;

            $(fn $method<T: Serialize + ?Sized>(&mut self, $(_: $name,)? value: &T) -> fmt::Result {
                self.somes = 0;
                value.serialize(&mut **self)
            })*

            fn end(self) -> fmt::Result {
                Ok(())
            }
        }
    )*};
}

elements! {
    SerializeSeq: serialize_element();
    SerializeTuple: serialize_element();
    SerializeTupleStruct: serialize_field();
    SerializeTupleVariant: serialize_field();
    SerializeMap: serialize_key() serialize_value();
    SerializeStruct: serialize_field(Name);
    SerializeStructVariant: serialize_field(Name);
}
