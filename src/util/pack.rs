//! MessagePack that lies in memory as a whole.

use rmp_serde::decode::Error;
use serde::Deserialize;

/// Reads the object that `bytes` hold. `None`: more bytes follow it. Strings are copied once, where a decoder over a reader
/// would let them grow step by step.
///
/// # Errors
/// When they do not begin with such an object.
pub fn unpack<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<Option<T>, Error> {
    let mut decoder = rmp_serde::Deserializer::from_read_ref(bytes);
    let value = T::deserialize(&mut decoder)?;
    // This decoder does not tell its position. Reading `()` fails in this way only if there is no next byte.
    let is_whole = matches!(<()>::deserialize(&mut decoder), Err(Error::InvalidMarkerRead(_)));
    Ok(is_whole.then_some(value))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Also the beginning of a list whose elements are missing.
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
