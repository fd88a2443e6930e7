//! Hashes a value as serde sees it, which is more than its JSON shows.
//!
//! The digest covers each `Some`, the type of each number, and the names of types, variants and fields. It ignores the order
//! within maps and sequences, because that of a `HashMap` or `HashSet` differs between equal values.

use serde::{Serialize, Serializer, ser};
use serde_json::Error;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Returns the digest of `value`.
pub(super) fn digest<T: Serialize + ?Sized>(value: &T) -> Result<u64, Error> {
    value.serialize(Digest(0))
}

/// A serializer that returns the digest of one value. It holds the digest of what precedes that value.
#[derive(Clone, Copy)]
struct Digest(u64);

impl Digest {
    fn bytes(self, bytes: &[u8]) -> Self {
        Self(xxh3_64_with_seed(bytes, self.0))
    }

    #[inline]
    fn text(self, text: &str) -> Self {
        self.bytes(text.as_bytes())
    }

    /// This is the finalizer of SplitMix, so the result is never a linear function of its input.
    #[inline]
    const fn mix(self, number: u64) -> Self {
        let mut bits = (self.0.rotate_left(23) ^ number).wrapping_add(0x9e37_79b9_7f4a_7c15);
        bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        Self(bits ^ (bits >> 31))
    }

    const fn tag(self, tag: Tag) -> Self {
        self.mix(tag as u64)
    }

    /// Like [`tag`](Self::tag), for a digest that is mixed again anyway. The compiler computes `salt`.
    #[inline]
    const fn salted(self, salt: Self) -> Self {
        Self(self.0 ^ salt.0)
    }

    fn variant(self, name: &str, index: u32) -> Self {
        self.tag(Tag::Variant).text(name).mix(index.into())
    }

    #[inline]
    const fn begin(self) -> Compound {
        Compound { ordered: self, unordered: 0, key: 0 }
    }
}

#[derive(Clone, Copy)]
enum Tag {
    Bool,
    Signed,
    Unsigned,
    Float,
    Char,
    String,
    Bytes,
    None,
    Some,
    Unit,
    Struct,
    Variant,
    Sequence,
    Tuple,
    Map,
}

fn to_u64(integer: impl TryInto<u64>) -> Option<u64> {
    integer.try_into().ok()
}

/// Implements the methods of `Serializer` for integers. Each width has its own digest.
macro_rules! integers {
    ($tag:ident: $($method:ident($type:ty))*) => {$(
        #[inline]
        fn $method(self, v: $type) -> Result<u64, Error> {
            let salted = self.salted(const { Self(size_of::<$type>() as u64).tag(Tag::$tag) });
            Ok(match to_u64(v) {
                Some(small) => salted.mix(small).0,
                None => salted.bytes(&v.to_le_bytes()).0,
            })
        }
    )*};
}

impl Serializer for Digest {
    type Ok = u64;
    type Error = Error;
    type SerializeSeq = Compound;
    type SerializeTuple = Compound;
    type SerializeTupleStruct = Compound;
    type SerializeTupleVariant = Compound;
    type SerializeMap = Compound;
    type SerializeStruct = Compound;
    type SerializeStructVariant = Compound;

    integers! { Signed:
        serialize_i8(i8) serialize_i16(i16) serialize_i32(i32) serialize_i64(i64) serialize_i128(i128)
    }

    integers! { Unsigned:
        serialize_u8(u8) serialize_u16(u16) serialize_u32(u32) serialize_u64(u64) serialize_u128(u128)
    }

    fn serialize_bool(self, v: bool) -> Result<u64, Error> {
        Ok(self.tag(Tag::Bool).mix(v.into()).0)
    }

    fn serialize_f32(self, v: f32) -> Result<u64, Error> {
        self.tag(Tag::Float).serialize_f64(v.into())
    }

    fn serialize_f64(self, v: f64) -> Result<u64, Error> {
        let number = if v.is_nan() { f64::NAN } else { v };
        Ok(self.tag(Tag::Float).mix(number.to_bits()).0)
    }

    fn serialize_char(self, v: char) -> Result<u64, Error> {
        Ok(self.tag(Tag::Char).mix(v.into()).0)
    }

    #[inline]
    fn serialize_str(self, v: &str) -> Result<u64, Error> {
        Ok(self.salted(const { Self(0).tag(Tag::String) }).text(v).0)
    }

    fn serialize_bytes(self, v: &[u8]) -> Result<u64, Error> {
        Ok(self.tag(Tag::Bytes).bytes(v).0)
    }

    fn serialize_none(self) -> Result<u64, Error> {
        Ok(self.tag(Tag::None).0)
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<u64, Error> {
        value.serialize(self.tag(Tag::Some))
    }

    fn serialize_unit(self) -> Result<u64, Error> {
        Ok(self.tag(Tag::Unit).0)
    }

    fn serialize_unit_struct(self, name: &'static str) -> Result<u64, Error> {
        Ok(self.salted(const { Self(0).tag(Tag::Struct) }).text(name).0)
    }

    fn serialize_unit_variant(
        self,
        name: &'static str,
        variant_index: u32,
        variant: &'static str,
    ) -> Result<u64, Error> {
        Ok(self.variant(name, variant_index).text(variant).0)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        self,
        name: &'static str,
        value: &T,
    ) -> Result<u64, Error> {
        value.serialize(self.salted(const { Self(0).tag(Tag::Struct) }).text(name))
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        name: &'static str,
        variant_index: u32,
        _: &'static str,
        value: &T,
    ) -> Result<u64, Error> {
        value.serialize(self.variant(name, variant_index))
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<Compound, Error> {
        Ok(self.tag(Tag::Sequence).begin())
    }

    fn serialize_tuple(self, _: usize) -> Result<Compound, Error> {
        Ok(self.tag(Tag::Tuple).begin())
    }

    fn serialize_tuple_struct(self, name: &'static str, _: usize) -> Result<Compound, Error> {
        Ok(self.salted(const { Self(0).tag(Tag::Struct) }).text(name).begin())
    }

    fn serialize_tuple_variant(
        self,
        name: &'static str,
        variant_index: u32,
        _: &'static str,
        _: usize,
    ) -> Result<Compound, Error> {
        Ok(self.variant(name, variant_index).begin())
    }

    fn serialize_map(self, _: Option<usize>) -> Result<Compound, Error> {
        Ok(self.tag(Tag::Map).begin())
    }

    #[inline]
    fn serialize_struct(self, name: &'static str, _: usize) -> Result<Compound, Error> {
        Ok(self.salted(const { Self(0).tag(Tag::Struct) }).text(name).begin())
    }

    fn serialize_struct_variant(
        self,
        name: &'static str,
        variant_index: u32,
        _: &'static str,
        _: usize,
    ) -> Result<Compound, Error> {
        Ok(self.variant(name, variant_index).begin())
    }
}

/// The digest of the parts of a compound value so far.
struct Compound {
    ordered: Digest,
    /// The sum of the digests of the elements or entries.
    unordered: u64,
    /// The digest of the key whose value comes next.
    key: u64,
}

impl Compound {
    #[inline]
    const fn finish(self) -> u64 {
        self.ordered.mix(self.unordered).0
    }
}

/// Implements the traits for values whose parts have a fixed order.
macro_rules! ordered {
    ($($name:ident::$method:ident($($key:ident)?))*) => {$(
        impl ser::$name for Compound {
            type Ok = u64;
            type Error = Error;

            fn $method<T: Serialize + ?Sized>(&mut self, $($key: &'static str,)? value: &T) -> Result<(), Error> {
                self.ordered = Digest(value.serialize(self.ordered$(.text($key))?)?);
                Ok(())
            }

            fn end(self) -> Result<u64, Error> {
                Ok(self.finish())
            }
        }
    )*};
}

ordered! {
    SerializeTuple::serialize_element()
    SerializeTupleStruct::serialize_field()
    SerializeTupleVariant::serialize_field()
    SerializeStruct::serialize_field(key)
    SerializeStructVariant::serialize_field(key)
}

impl ser::SerializeSeq for Compound {
    type Ok = u64;
    type Error = Error;

    fn serialize_element<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
        self.unordered = self.unordered.wrapping_add(digest(value)?);
        Ok(())
    }

    fn end(self) -> Result<u64, Error> {
        Ok(self.finish())
    }
}

impl ser::SerializeMap for Compound {
    type Ok = u64;
    type Error = Error;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<(), Error> {
        self.key = digest(key)?;
        Ok(())
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
        self.unordered = self.unordered.wrapping_add(value.serialize(Digest(self.key))?);
        Ok(())
    }

    fn end(self) -> Result<u64, Error> {
        Ok(self.finish())
    }
}
