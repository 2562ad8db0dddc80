//! The released decoder of MessagePack, without Keva's limit for the depth.

use rmp_serde::decode::Error;
use serde::Deserialize;

use crate::util::pack::is_at_end;

/// Decodes one object. Returns `None` if more bytes follow it. Strings are copied once, whereas a decoder
/// over a reader would grow them step by step.
///
/// # Errors
/// The bytes do not start with an object of this type.
pub fn unpack<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<Option<T>, Error> {
    let mut decoder = rmp_serde::Deserializer::from_read_ref(bytes);
    let value = T::deserialize(&mut decoder)?;
    if is_at_end(decoder) { Ok(Some(value)) } else { Ok(None) }
}
