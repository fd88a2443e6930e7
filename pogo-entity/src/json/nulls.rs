//! Counts the values that JSON writes as `null` although they are not `None`, such as `Some(None)` and NaN.

use serde::{Serialize, Serializer, ser};
use serde_json::Error;

/// Returns the number of non-finite floats, plus the number of `Some`s that are written as `null`.
pub(super) fn count_ambiguous(value: &impl Serialize) -> Result<usize, Error> {
    value.serialize(Counter { somes: 0 })
}

/// A serializer that returns the count for one value.
struct Counter {
    /// The number of `Some`s directly around the value.
    somes: usize,
}

/// The count for the elements of a compound value so far.
struct Sum(usize);

/// Implements methods of `Serializer` that ignore their arguments.
macro_rules! constant {
    ($output:ty = $value:expr; $($method:ident($($argument:ty),*))*) => {$(
        fn $method(self, $(_: $argument),*) -> Result<$output, Error> {
            Ok($value)
        }
    )*};
}

impl Serializer for Counter {
    type Ok = usize;
    type Error = Error;
    type SerializeSeq = Sum;
    type SerializeTuple = Sum;
    type SerializeTupleStruct = Sum;
    type SerializeTupleVariant = Sum;
    type SerializeMap = Sum;
    type SerializeStruct = Sum;
    type SerializeStructVariant = Sum;

    constant! { usize = 0;
        serialize_bool(bool) serialize_char(char) serialize_str(&str) serialize_bytes(&[u8])
        serialize_i8(i8) serialize_i16(i16) serialize_i32(i32) serialize_i64(i64) serialize_i128(i128)
        serialize_u8(u8) serialize_u16(u16) serialize_u32(u32) serialize_u64(u64) serialize_u128(u128)
        serialize_unit_variant(&'static str, u32, &'static str)
    }

    constant! { Sum = Sum(0);
        serialize_seq(Option<usize>) serialize_map(Option<usize>) serialize_tuple(usize)
        serialize_struct(&'static str, usize) serialize_tuple_struct(&'static str, usize)
        serialize_tuple_variant(&'static str, u32, &'static str, usize)
        serialize_struct_variant(&'static str, u32, &'static str, usize)
    }

    fn serialize_f32(self, v: f32) -> Result<usize, Error> {
        self.serialize_f64(v.into())
    }

    fn serialize_f64(self, v: f64) -> Result<usize, Error> {
        Ok(if v.is_finite() { 0 } else { self.somes + 1 })
    }

    fn serialize_none(self) -> Result<usize, Error> {
        Ok(self.somes)
    }

    fn serialize_unit(self) -> Result<usize, Error> {
        Ok(self.somes)
    }

    fn serialize_unit_struct(self, _: &'static str) -> Result<usize, Error> {
        Ok(self.somes)
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<usize, Error> {
        value.serialize(Self { somes: self.somes + 1 })
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        value: &T,
    ) -> Result<usize, Error> {
        value.serialize(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        _: u32,
        _: &'static str,
        value: &T,
    ) -> Result<usize, Error> {
        count_ambiguous(&value)
    }
}

/// Implements a trait for compound values. Each listed method adds the count of its last argument.
macro_rules! compound {
    ($name:ident: $($method:ident($($field:ty)?))*) => {
        impl ser::$name for Sum {
            type Ok = usize;
            type Error = Error;

            $(fn $method<T: Serialize + ?Sized>(&mut self, $(_: $field,)? value: &T) -> Result<(), Error> {
                self.0 += count_ambiguous(&value)?;
                Ok(())
            })*

            fn end(self) -> Result<usize, Error> {
                Ok(self.0)
            }
        }
    };
}

compound!(SerializeSeq: serialize_element());
compound!(SerializeTuple: serialize_element());
compound!(SerializeTupleStruct: serialize_field());
compound!(SerializeTupleVariant: serialize_field());
compound!(SerializeMap: serialize_key() serialize_value());
compound!(SerializeStruct: serialize_field(&'static str));
compound!(SerializeStructVariant: serialize_field(&'static str));
