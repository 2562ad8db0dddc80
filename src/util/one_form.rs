//! Decodes each struct only from the form in which it is written: a list of its fields, or a map of them.
//!
//! `rmp-serde` also takes a struct from the other form and from a byte string, and a name from a number. It
//! compiles all of that again for each type, which would add 0.4 MiB to the program.

use std::fmt;

use serde::de::{
    DeserializeSeed, EnumAccess, Error, MapAccess, SeqAccess, Unexpected, VariantAccess, Visitor,
};
use serde::{Deserialize, Deserializer};

/// Wraps a deserializer, and then each part of serde through which a nested value is decoded. With `NAMED`,
/// structs are maps. The input must be a slice, because names are borrowed from it.
pub(super) struct OneForm<T, const NAMED: bool>(pub(super) T);

/// A visitor that takes only a map if `IS_MAP`, and otherwise only a list. It is its own seed.
struct Container<V, const IS_MAP: bool, const NAMED: bool>(V);

/// The methods whose visitors are serde's own, and so are compiled only once.
macro_rules! forward {
    ($($method:ident)+) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
            self.0.$method(visitor)
        }
    )+};
}

impl<'de, D: Deserializer<'de>, const NAMED: bool> Deserializer<'de> for OneForm<D, NAMED> {
    type Error = D::Error;

    forward! {
        deserialize_any deserialize_ignored_any deserialize_unit deserialize_bool deserialize_char
        deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64 deserialize_u128
        deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64 deserialize_i128
        deserialize_f32 deserialize_f64
        deserialize_str deserialize_string deserialize_bytes deserialize_byte_buf
    }

    fn deserialize_identifier<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        visitor.visit_borrowed_str(<&str>::deserialize(self.0)?)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        self.0.deserialize_option(OneForm::<V, NAMED>(visitor))
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        Container::<V, false, NAMED>(visitor).deserialize(self.0)
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, _len: usize, visitor: V) -> Result<V::Value, D::Error> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        Container::<V, true, NAMED>(visitor).deserialize(self.0)
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        visitor: V,
    ) -> Result<V::Value, D::Error> {
        self.0.deserialize_unit_struct(name, visitor)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        visitor: V,
    ) -> Result<V::Value, D::Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        _len: usize,
        visitor: V,
    ) -> Result<V::Value, D::Error> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        _fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, D::Error> {
        Container::<V, NAMED, NAMED>(visitor).deserialize(self.0)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, D::Error> {
        self.0.deserialize_enum(name, variants, OneForm::<V, NAMED>(visitor))
    }

    fn is_human_readable(&self) -> bool {
        self.0.is_human_readable()
    }
}

impl<'de, V: Visitor<'de>, const IS_MAP: bool, const NAMED: bool> DeserializeSeed<'de>
    for Container<V, IS_MAP, NAMED>
{
    type Value = V::Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<V::Value, D::Error> {
        // The methods for lists and structs would turn a byte string into a list of numbers.
        deserializer.deserialize_any(self)
    }
}

impl<'de, V: Visitor<'de>, const IS_MAP: bool, const NAMED: bool> Visitor<'de>
    for Container<V, IS_MAP, NAMED>
{
    type Value = V::Value;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.expecting(formatter)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, elements: A) -> Result<V::Value, A::Error> {
        if IS_MAP {
            Err(Error::invalid_type(Unexpected::Seq, &self))
        } else {
            self.0.visit_seq(OneForm::<A, NAMED>(elements))
        }
    }

    fn visit_map<A: MapAccess<'de>>(self, entries: A) -> Result<V::Value, A::Error> {
        if IS_MAP {
            self.0.visit_map(OneForm::<A, NAMED>(entries))
        } else {
            Err(Error::invalid_type(Unexpected::Map, &self))
        }
    }
}

/// For options and enums.
impl<'de, V: Visitor<'de>, const NAMED: bool> Visitor<'de> for OneForm<V, NAMED> {
    type Value = V::Value;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.expecting(formatter)
    }

    fn visit_none<E: Error>(self) -> Result<V::Value, E> {
        self.0.visit_none()
    }

    fn visit_some<D: Deserializer<'de>>(self, deserializer: D) -> Result<V::Value, D::Error> {
        self.0.visit_some(OneForm::<D, NAMED>(deserializer))
    }

    fn visit_enum<A: EnumAccess<'de>>(self, variant: A) -> Result<V::Value, A::Error> {
        self.0.visit_enum(OneForm::<A, NAMED>(variant))
    }
}

impl<'de, S: DeserializeSeed<'de>, const NAMED: bool> DeserializeSeed<'de> for OneForm<S, NAMED> {
    type Value = S::Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<S::Value, D::Error> {
        self.0.deserialize(OneForm::<D, NAMED>(deserializer))
    }
}

impl<'de, A: SeqAccess<'de>, const NAMED: bool> SeqAccess<'de> for OneForm<A, NAMED> {
    type Error = A::Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, A::Error> {
        self.0.next_element_seed(OneForm::<S, NAMED>(seed))
    }

    fn size_hint(&self) -> Option<usize> {
        self.0.size_hint()
    }
}

impl<'de, A: MapAccess<'de>, const NAMED: bool> MapAccess<'de> for OneForm<A, NAMED> {
    type Error = A::Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, A::Error> {
        self.0.next_key_seed(OneForm::<S, NAMED>(seed))
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, A::Error> {
        self.0.next_value_seed(OneForm::<S, NAMED>(seed))
    }
}

impl<'de, A: EnumAccess<'de>, const NAMED: bool> EnumAccess<'de> for OneForm<A, NAMED> {
    type Error = A::Error;
    type Variant = OneForm<A::Variant, NAMED>;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self::Variant), A::Error> {
        let (name, content) = self.0.variant_seed(OneForm::<S, NAMED>(seed))?;
        Ok((name, OneForm(content)))
    }
}

impl<'de, A: VariantAccess<'de>, const NAMED: bool> VariantAccess<'de> for OneForm<A, NAMED> {
    type Error = A::Error;

    fn unit_variant(self) -> Result<(), A::Error> {
        self.0.unit_variant()
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, A::Error> {
        self.0.newtype_variant_seed(OneForm::<S, NAMED>(seed))
    }

    fn tuple_variant<V: Visitor<'de>>(self, _len: usize, visitor: V) -> Result<V::Value, A::Error> {
        self.0.newtype_variant_seed(Container::<V, false, NAMED>(visitor))
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        _fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, A::Error> {
        self.0.newtype_variant_seed(Container::<V, NAMED, NAMED>(visitor))
    }
}
