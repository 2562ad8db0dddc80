//! MessagePack in byte slices: one object, or a list whose length can be kept up to date cheaply.

use std::fmt;
use std::io::{self, Write};
use std::marker::PhantomData;

use rmp_serde::decode::{Error, ReadRefReader};
use serde::de::{SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};

/// The depth of nesting at which decoding fails. No message, command or outcome reaches it, and deeper input would only
/// use up the stack.
const DEPTH_MAX: usize = 32;
/// The size of the length before each element of a list, a little-endian `u32`.
const LENGTH_BYTES: usize = 4;
/// The maximum number of elements for which memory is reserved in advance. A [`short_list`] usually has one element for
/// each node at most.
const RESERVED_ELEMENTS_MAX: usize = 9;

type SliceDecoder<'a> = rmp_serde::Deserializer<ReadRefReader<'a, [u8]>>;

/// Decodes one object of limited depth. Returns `None` if more bytes follow it.
///
/// One value has several encodings: for example, a struct may be a list or a map. A caller that needs the bytes
/// of [`pack`] must compare them.
pub(crate) fn unpack_compact<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<Option<T>, Error> {
    let mut decoder = shallow_decoder(bytes);
    let value = T::deserialize(&mut decoder)?;
    if is_at_end(decoder) { Ok(Some(value)) } else { Ok(None) }
}

/// Like [`unpack_compact`], but ignores the bytes after the object.
pub(crate) fn unpack_first<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, Error> {
    T::deserialize(&mut shallow_decoder(bytes))
}

fn shallow_decoder(bytes: &[u8]) -> SliceDecoder<'_> {
    let mut decoder = rmp_serde::Deserializer::from_read_ref(bytes);
    decoder.set_max_depth(DEPTH_MAX);
    decoder
}

/// Whether the decoder has consumed all input. This decoder does not expose its position. Reading `()` fails with this
/// error only at the end of the input.
fn is_at_end(mut decoder: SliceDecoder<'_>) -> bool {
    matches!(<()>::deserialize(&mut decoder), Err(Error::InvalidMarkerRead(_)))
}

/// Encodes one object.
#[must_use]
pub fn pack(value: &impl Serialize) -> Vec<u8> {
    rmp_serde::to_vec(value).expect("encoding into memory cannot fail")
}

/// Passes the bytes of [`pack`] to `visit` piece by piece, so that a large value in them is not copied.
pub(crate) fn pack_in_pieces(value: &impl Serialize, visit: impl FnMut(&[u8])) {
    struct Pieces<F>(F);
    impl<F: FnMut(&[u8])> Write for Pieces<F> {
        fn write(&mut self, piece: &[u8]) -> io::Result<usize> {
            self.0(piece);
            Ok(piece.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    rmp_serde::encode::write(&mut Pieces(visit), value).expect("a visitor cannot fail");
}

/// The bytes that an element adds to [`pack_elements`].
#[must_use]
pub(crate) fn element_len(element: &impl Serialize) -> usize {
    let mut length = LENGTH_BYTES;
    pack_in_pieces(element, |piece| length += piece.len());
    length
}

/// Encodes a list.
///
/// # Panics
/// When an element has 4 GiB or more.
pub(crate) fn pack_elements<'a, T: Serialize + 'a>(elements: impl IntoIterator<Item = &'a T>) -> Vec<u8> {
    let mut out = Vec::new();
    for element in elements {
        let bytes = pack(element);
        let length = u32::try_from(bytes.len()).expect("elements are short");
        out.extend_from_slice(&length.to_le_bytes());
        out.extend_from_slice(&bytes);
    }
    out
}

/// Decodes a list. `None` unless [`pack_elements`] writes exactly these bytes.
#[must_use]
pub(crate) fn unpack_elements<'a, T: Deserialize<'a> + Serialize>(mut bytes: &'a [u8]) -> Option<Vec<T>> {
    let mut elements = Vec::new();
    while !bytes.is_empty() {
        let (length, rest) = bytes.split_first_chunk::<LENGTH_BYTES>()?;
        let (encoded, rest) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
        let element: T = unpack_compact(encoded).ok()??;
        if pack(&element) != encoded {
            return None;
        }
        elements.push(element);
        bytes = rest;
    }
    Some(elements)
}

/// Decodes a list that has a few elements. `Vec` itself would reserve up to 1 MiB for the length that the
/// input claims.
pub(crate) fn short_list<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    deserializer: D,
) -> Result<Vec<T>, D::Error> {
    struct ShortList<T>(PhantomData<T>);
    impl<'de, T: Deserialize<'de>> Visitor<'de> for ShortList<T> {
        type Value = Vec<T>;

        fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
            formatter.write_str("a list")
        }

        fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<Vec<T>, A::Error> {
            let mut list = Vec::with_capacity(elements.size_hint().unwrap_or(0).min(RESERVED_ELEMENTS_MAX));
            while let Some(element) = elements.next_element()? {
                list.push(element);
            }
            Ok(list)
        }
    }

    deserializer.deserialize_seq(ShortList(PhantomData))
}

/// Like `serde_bytes`, for `Arc<[u8]>`: the bytes are copied from the input straight to where they stay.
pub(crate) mod shared_bytes {
    use std::borrow::Cow;
    use std::sync::Arc;

    use serde::{Deserializer, Serializer};

    pub(crate) fn serialize<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(bytes)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Arc<[u8]>, D::Error> {
        let bytes: Cow<'de, [u8]> = serde_bytes::deserialize(deserializer)?;
        Ok(bytes.into())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[derive(PartialEq, Debug, Serialize, Deserialize)]
    struct Pair {
        number: u64,
        text: Option<String>,
    }

    #[derive(PartialEq, Debug, Serialize, Deserialize)]
    enum Shape {
        Unit,
        Newtype(Option<Pair>),
        Tuple(i64, [u8; 2]),
        Struct { pairs: Vec<Pair>, by_name: BTreeMap<String, Pair>, inner: Box<Shape> },
    }

    fn nested(depth: usize) -> Shape {
        let pair = |number| Pair { number, text: Some("é".into()) };
        let mut shape = Shape::Tuple(-1, [0, 255]);
        for _ in 0..depth {
            let by_name = BTreeMap::from([("a".into(), pair(u64::MAX))]);
            shape = Shape::Struct { pairs: vec![pair(0)], by_name, inner: Box::new(shape) };
        }
        shape
    }

    #[test]
    fn each_form_is_read_as_it_is_written() {
        let pair = Pair { number: 300, text: None };
        for shape in [Shape::Unit, Shape::Newtype(None), Shape::Newtype(Some(pair)), nested(0), nested(3)] {
            let named = rmp_serde::to_vec_named(&shape).unwrap();
            assert_eq!(unpack_compact::<Shape>(&pack(&shape)).unwrap().as_ref(), Some(&shape));
            assert_eq!(unpack_compact::<Shape>(&named).unwrap(), Some(shape));
        }
    }

    #[test]
    fn deep_input_is_refused() {
        assert!(matches!(unpack_compact::<Shape>(&pack(&nested(DEPTH_MAX))), Err(Error::DepthLimitExceeded)));
    }

    /// Later releases may add fields to a message.
    #[test]
    fn unknown_fields_are_skipped() {
        #[derive(Serialize)]
        struct Later {
            shape: Shape,
            number: u64,
        }
        let bytes = rmp_serde::to_vec_named(&Later { shape: nested(2), number: 7 }).unwrap();
        assert_eq!(unpack_compact(&bytes).unwrap(), Some(Pair { number: 7, text: None }));
    }

    /// Even the start of a list whose elements are missing is noticed.
    #[test]
    fn any_byte_after_the_object_is_noticed() {
        assert_eq!(unpack_compact::<u8>(&[7]).unwrap(), Some(7));
        for byte in 0..=u8::MAX {
            for rest in [&[byte][..], &[byte, 0], &[byte, 0, 1], &[byte, 0, 0, 0, 1]] {
                assert_eq!(unpack_compact::<u8>(&[&[7], rest].concat()).unwrap(), None, "{rest:?}");
            }
        }
    }
}
