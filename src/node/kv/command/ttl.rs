//! The time to live that a write asks for, and its encoding.

use std::fmt;

use serde::de::{Error, Unexpected, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::common::limits::levels::{KEPT_TTL_LEVEL, LEVEL_FIRST};

/// How [`Ttl::Keep`] is stored.
const KEEP: &str = "keep";

/// The time to live that a write gives its key. It is stored as nil, a number, or the text `keep`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Ttl {
    /// The write names none. A put makes the key permanent. An add or an append acts as with [`Ttl::Keep`] from
    /// [`KEPT_TTL_LEVEL`] on, and like a put below that level.
    Unset,
    /// The key expires this many milliseconds of logical time after the entry's time: 1 to `TTL_MS_MAX`.
    Ms(u64),
    /// The key expires when it would have expired without this write. A new key is permanent.
    Keep,
}

impl Ttl {
    /// The new time to live in milliseconds, if the write names one.
    #[must_use]
    pub fn ms(self) -> Option<u64> {
        match self {
            Ttl::Ms(ms) => Some(ms),
            Ttl::Unset | Ttl::Keep => None,
        }
    }

    /// The format level that a cluster needs for a write with this time to live.
    pub(super) fn level(self) -> u16 {
        if self == Ttl::Keep { KEPT_TTL_LEVEL } else { LEVEL_FIRST }
    }
}

impl From<Option<u64>> for Ttl {
    fn from(ttl_ms: Option<u64>) -> Ttl {
        ttl_ms.map_or(Ttl::Unset, Ttl::Ms)
    }
}

impl Serialize for Ttl {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Ttl::Unset => serializer.serialize_none(),
            Ttl::Ms(ms) => serializer.serialize_u64(*ms),
            Ttl::Keep => serializer.serialize_str(KEEP),
        }
    }
}

impl<'de> Deserialize<'de> for Ttl {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Ttl, D::Error> {
        deserializer.deserialize_any(TtlVisitor)
    }
}

struct TtlVisitor;

impl Visitor<'_> for TtlVisitor {
    type Value = Ttl;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a time to live")
    }

    fn visit_unit<E: Error>(self) -> Result<Ttl, E> {
        Ok(Ttl::Unset)
    }

    fn visit_u64<E: Error>(self, ms: u64) -> Result<Ttl, E> {
        Ok(Ttl::Ms(ms))
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Ttl, E> {
        if text == KEEP { Ok(Ttl::Keep) } else { Err(E::invalid_value(Unexpected::Str(text), &self)) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::common::util::pack::{pack, unpack_compact};

    #[test]
    fn each_time_to_live_keeps_its_bytes() {
        let samples: [(Ttl, &[u8]); 3] =
            [(Ttl::Unset, b"\xc0"), (Ttl::Ms(300), b"\xcd\x01\x2c"), (Ttl::Keep, b"\xa4keep")];
        for (ttl, bytes) in samples {
            assert_eq!(pack(&ttl), bytes, "{ttl:?}");
            assert_eq!(unpack_compact(bytes).unwrap(), Some(ttl));
        }
    }
}
