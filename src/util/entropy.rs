//! Randomness from the operating system.

use rustix::rand::{GetRandomFlags, getrandom};

/// 128 unpredictable bits, enough to be unique.
#[must_use]
pub fn entropy() -> u128 {
    let mut bytes = [0; 16];
    let filled = getrandom(&mut bytes, GetRandomFlags::empty());
    assert_eq!(filled, Ok(bytes.len()), "getrandom fills small buffers completely");
    u128::from_ne_bytes(bytes)
}

/// A unique name, as for a temporary file.
pub(crate) fn random_name() -> String {
    format!("{:032x}", entropy())
}
