//! Randomness from the operating system.

/// 128 unpredictable bits, enough to be unique.
#[must_use]
pub fn entropy() -> u128 {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes).expect("the system has random bytes");
    u128::from_ne_bytes(bytes)
}

/// A unique name, as for a temporary file.
pub(crate) fn random_name() -> String {
    format!("{:032x}", entropy())
}
