//! Decodes MessagePack from a byte slice.

use rmp_serde::decode::Error;
use serde::Deserialize;

/// Decodes one object. Returns `None` if more bytes follow it. Strings are copied once, whereas a decoder
/// over a reader would grow them step by step.
///
/// # Errors
/// The bytes do not start with an object of this type.
pub fn unpack<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<Option<T>, Error> {
    let mut decoder = rmp_serde::Deserializer::from_read_ref(bytes);
    let value = T::deserialize(&mut decoder)?;

    // This decoder does not expose its position. Reading `()` fails with this error only at the end of the
    // input.
    let is_whole = matches!(<()>::deserialize(&mut decoder), Err(Error::InvalidMarkerRead(_)));
    if is_whole { Ok(Some(value)) } else { Ok(None) }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Even the start of a list whose elements are missing is noticed.
    #[test]
    fn any_byte_after_the_object_is_noticed() {
        assert_eq!(unpack::<u8>(&[7]).unwrap(), Some(7));
        for byte in 0..=u8::MAX {
            for rest in [&[byte][..], &[byte, 0], &[byte, 0, 1], &[byte, 0, 0, 0, 1]] {
                assert_eq!(unpack::<u8>(&[&[7], rest].concat()).unwrap(), None, "{rest:?}");
            }
        }
    }
}
